//! Messages on the custody channel between nodes.

use keymesh_opening::SealedAnswer;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{EpochRef, GenerationRef};
use keymesh_wire::codec::{self, CodecError};
use keymesh_wire::envelope::Signable;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{
    BlobHash, KeyId, KeyringId, NodeId, Nonce, PrincipalId, RequestId, RootId, StatementId, TenantId,
};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::suite::{Level, Suite};
use keymesh_wire::time::WallTime;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::record_copies::{CopyAck, RecordCopies};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CustodyMessage {
    /// Identifies the sender. Sent on connecting and every few seconds.
    #[n(0)]
    Hello(#[n(0)] Hello),
    /// A step of a key generation: the envelope of a [`CeremonyMessage`].
    #[n(1)]
    Ceremony(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// Requests a partial for a lease: the envelope of a [`LeaseRequest`], and its hybrid one-time key. Such keys are only sent
    /// within tenants whose nodes can all read them ([`super::request::key_to_forward`]).
    #[n(2)]
    LeaseAsk(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
        #[n(1)] Option<HybridPublic>,
    ),
    /// Forwards an agent's quorum request: the envelope of a [`keymesh_wire::request::QuorumRequest`], its hybrid
    /// one-time key, and the quote of a confidential machine.
    #[n(3)]
    QuorumAsk(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
        #[n(1)] Option<HybridPublic>,
        #[n(2)] Option<ByteVec>,
    ),
    /// Forwards an enrolment: the envelope of a [`keymesh_wire::request::EnrolmentRequest`].
    #[n(4)]
    EnrolAsk(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// Answers any request to a custodian.
    #[n(5)]
    Answer(#[n(0)] Answer),
    /// Sent by a custodian that has restarted, to learn which of its own statements the others hold: see
    /// `crate::replica`. The nonce identifies this start.
    #[n(6)]
    TipsAsk(#[n(0)] TenantId, #[n(1)] Nonce),
    /// The newest statements of the custodian that sent `TipsAsk`, at most [`limits::PARENTS`], with its nonce.
    #[n(7)]
    Tips(#[n(0)] TenantId, #[n(1)] Nonce, #[n(2)] Vec<StatementId>),
    /// A step of a repair with long-term keys, which nodes ignore. 0.5.0 can try one in a tenant without blocks, and then uses
    /// [`crate::repair::RepairFrame`]s again.
    #[n(8)]
    Repair(#[n(0)] Vec<ByteVec>),
    /// Audit records for the receiver to keep. Like the answer, only for nodes of level 2 or higher.
    #[n(9)]
    Copies(#[n(0)] RecordCopies),
    /// The result for a `Copies` message.
    #[n(10)]
    Kept(#[n(0)] CopyAck),
    /// The statement that an agent signed with its receipt when it got a key: see [`super::receipts`]. Nodes of level 1
    /// cannot read this.
    #[n(11)]
    ReceiptSeen(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// Forwards a gateway's request: the envelope of a [`keymesh_wire::gateway::GatewayRequest`], its hybrid
    /// one-time key, and the quote of a confidential machine.
    #[n(12)]
    GatewayAsk(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
        #[n(1)] Option<HybridPublic>,
        #[n(2)] Option<ByteVec>,
    ),
    /// Requests the seeds of the sender's seat: the envelope of a [`SeedRequest`].
    #[n(13)]
    SeedAsk(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// Requests to count an opening: see [`super::openings`].
    #[n(14)]
    CountAsk(#[n(0)] CountRequest),
    /// Requests the sender's set secrets of an edition: see [`crate::masks`].
    #[n(15)]
    SecretsAsk(#[n(0)] SecretsOf, #[n(1)] HybridPublic),
    /// Set secrets, sealed to the one-time key of a `SecretsAsk`.
    #[n(16)]
    Secrets(#[n(0)] SecretsOf, #[n(1)] ByteVec),
    /// Forwards the envelope of a [`keymesh_wire::fleet::VersionRequest`], and the quote of a confidential machine.
    #[n(17)]
    VersionAsk(#[n(0)] ByteVec, #[n(1)] Option<ByteVec>),
    /// Forwards the envelope of a [`keymesh_wire::disks::DiskReport`]. True asks for a vote on its claim.
    #[n(18)]
    DiskAsk(#[n(0)] ByteVec, #[n(1)] bool),
}

impl CustodyMessage {
    /// Encodes the message as a frame.
    pub fn to_frame(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a frame.
    pub fn from_frame(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, limits::STATEMENT_BYTES * 2)
    }
}

/// The sender's level, clock and audit log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Hello {
    #[n(0)]
    pub level: Level,
    /// Its wall-clock time.
    #[n(1)]
    pub time: WallTime,
    /// The newest record of its audit log, for other nodes to witness.
    #[n(2)]
    pub audit: Option<AuditHead>,
}

/// The newest record of a node's audit log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AuditHead {
    #[n(0)]
    pub sequence: u64,
    /// The hash of the chain up to this record.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub chain: [u8; 32],
}

/// A custodian's answer to a request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Answer {
    #[n(0)]
    pub request: RequestId,
    #[n(1)]
    pub verdict: Verdict,
}

/// A custodian's decision.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Verdict {
    /// Its sealed partial.
    #[n(0)]
    Partial(#[n(0)] PartialReply),
    /// It voted for the enrolment or version, or had done so before.
    #[n(1)]
    Voted,
    /// A refusal. The reason is for the operators of the requesting node, and empty for agents.
    #[n(2)]
    No(#[n(0)] Refusal),
    /// What the custodian counted for each approval in a [`CustodyMessage::CountAsk`].
    #[n(3)]
    Counted(#[n(0)] Vec<CountedNumbers>),
}

/// A refusal between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Refusal {
    /// The stable code.
    #[n(0)]
    pub code: RefusalCode,
    /// For operators, at most [`limits::TEXT_BYTES`].
    #[n(1)]
    pub reason: String,
    /// The reason for this node's own audit record, if `code` does not show it. It is never sent.
    #[cbor(skip)]
    pub cause: Option<Reason>,
}

impl Refusal {
    /// Returns the hint in the refusal of an enrolment, if this version knows it.
    pub fn hint(&self) -> Option<Reason> {
        Reason::from_code(&self.reason)
    }

    /// Writes this refusal into an audit record.
    pub(crate) fn record_in(&self, record: &mut AuditRecord) {
        record.refuse(self.cause.unwrap_or(self.code.cause()), self.reason.clone());
    }
}

/// The reason why a custodian contributes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum RefusalCode {
    /// Not permitted.
    #[n(0)]
    Refused,
    /// The requesting node knows other denials than the custodian. It should synchronise and retry.
    #[n(1)]
    DenialsDiffer,
    /// The clocks differ too much.
    #[n(2)]
    ClockDifference,
    /// The custodian lacks something that it needs: a share, a capsule or a statement.
    #[n(3)]
    NotReady,
    /// The request is too old or was already used.
    #[n(4)]
    Stale,
    /// The evidence is invalid.
    #[n(5)]
    EvidenceInvalid,
    /// The ticket is invalid.
    #[n(6)]
    TicketInvalid,
    /// The instance is bound to another key.
    #[n(7)]
    AlreadyBound,
    /// The gateway's client has used up its hourly limit at this custodian.
    #[n(8)]
    Throttled,
}

impl RefusalCode {
    /// Returns true if the custodian is temporarily unable to respond, which is not a decision about the requester and
    /// is not recorded.
    pub fn is_temporary(self) -> bool {
        matches!(self, Self::NotReady | Self::DenialsDiffer | Self::Throttled)
    }

    /// Returns the reason for a refusal that names no other.
    pub(super) fn cause(self) -> Reason {
        match self {
            Self::DenialsDiffer | Self::NotReady => Reason::NotReady,
            Self::ClockDifference => Reason::ClockDifference,
            Self::Throttled => Reason::HourlyLimit,
            Self::Refused | Self::Stale | Self::EvidenceInvalid | Self::TicketInvalid | Self::AlreadyBound => {
                Reason::InvalidRequest
            }
        }
    }

    /// Returns the code for clients.
    pub(crate) fn wire(self) -> Code {
        match self {
            Self::Refused => Code::Refused,
            Self::DenialsDiffer | Self::NotReady => Code::QuorumUnavailable,
            Self::ClockDifference => Code::ClockDifference,
            Self::Stale => Code::Stale,
            Self::EvidenceInvalid => Code::EvidenceInvalid,
            Self::TicketInvalid => Code::TicketInvalid,
            Self::AlreadyBound => Code::AlreadyBound,
            Self::Throttled => Code::Throttled,
        }
    }
}

/// A custodian's sealed partial, with the fields from which the recipient rebuilds its binding.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartialReply {
    /// The committee's index in the root, from 0.
    #[n(0)]
    pub committee: u8,
    /// The epoch of the share.
    #[n(1)]
    pub epoch: u32,
    /// The time after which it must not be used.
    #[n(2)]
    pub expires: WallTime,
    /// The partial, sealed with HPKE to the request's one-time key, with the binding as info.
    #[n(3)]
    #[cbor(with = "minicbor::bytes")]
    pub sealed: Vec<u8>,
    /// The sequence number of the custodian's audit record.
    #[n(4)]
    pub audit: u64,
    /// What a lessee must know before it uses the partial. Only for tenants from level 3 on.
    #[n(5)]
    pub prerequisites: Option<Prerequisites>,
}

impl PartialReply {
    /// Returns the sealed part as the answer of this custodian.
    pub fn from_custodian(&self, custodian: NodeId) -> SealedAnswer<'_> {
        let Self { committee, epoch, expires, sealed, .. } = self;
        SealedAnswer { custodian, committee: *committee, epoch: *epoch, expires: *expires, sealed }
    }
}

/// The restrictions that a custodian knew when it contributed to a lease.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Prerequisites {
    /// The proposal of its last block.
    #[n(0)]
    pub block: StatementId,
    /// Restrictions in no block, at most [`Prerequisites::MAX_PENDING`]. Their ancestors can contain others.
    #[n(1)]
    pub pending: Vec<StatementId>,
}

impl Prerequisites {
    /// The maximum number of restrictions that a custodian names.
    pub(crate) const MAX_PENDING: usize = 64;
}

/// One step of a key generation, signed by its member.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CeremonyMessage {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub root: RootId,
    /// The committee's index in the root, from 0.
    #[n(3)]
    pub committee: u8,
    /// The attempt; a higher one replaces lower ones.
    #[n(4)]
    pub attempt: u32,
    /// The member that signs.
    #[n(5)]
    pub member: NodeId,
    #[n(6)]
    pub content: CeremonyContent,
}

/// The content of a member's message during key generation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CeremonyContent {
    /// The custody crate's broadcast, identical for every member.
    #[n(0)]
    Broadcast(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// A sub-share, sealed to one member.
    #[n(1)]
    SubShare {
        /// The member it is for.
        #[n(0)]
        to: NodeId,
        /// The sub-share, sealed with HPKE.
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        sealed: Vec<u8>,
    },
    /// The member's share is on disk, and this is its transcript.
    #[n(2)]
    Finished(#[n(0)] BlobHash),
}

impl Signable for CeremonyMessage {
    const DOMAIN: &'static str = "keymesh key generation v1";
    const LIMIT: usize = 32 * 1024;

    fn signer(&self) -> PrincipalId {
        self.member
    }
}

/// One step of a repair, signed by its sender: see [`crate::repair`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RepairMessage {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub sharing: EpochRef,
    /// The member whose share is missing.
    #[n(3)]
    pub member: NodeId,
    /// The random id of the member's attempt.
    #[n(4)]
    pub attempt: RequestId,
    /// The node that signs.
    #[n(5)]
    pub author: NodeId,
    #[n(6)]
    pub content: RepairContent,
}

/// The content of a repair message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RepairContent {
    /// From the member to all others: asks who has a share and can help.
    #[n(0)]
    Ask,
    /// From a custodian to the member: offers help.
    #[n(1)]
    Willing,
    /// From the member to t custodians that offered help: names the helpers.
    #[n(2)]
    Choose(#[n(0)] Vec<NodeId>),
    /// From a helper to the member, which forwards it to all helpers: the custody crate's commitment.
    #[n(3)]
    Commitment(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// From a helper through the member to one helper (possibly itself): a summand of the sender's weighted share.
    #[n(4)]
    Delta {
        /// The helper it is for.
        #[n(0)]
        to: NodeId,
        /// The summand, sealed with HPKE.
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        sealed: Vec<u8>,
    },
    /// From the member to each helper: announces all commitments and the deltas for this helper, which follow.
    #[n(5)]
    Gather(#[n(0)] Vec<NodeId>),
    /// From a helper to the member: the sum of the deltas, a summand of the member's share.
    #[n(6)]
    Sigma(
        #[n(0)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
    /// From a helper to the member: refuses to continue, because the contribution of this helper is invalid.
    #[n(7)]
    Blame(#[n(0)] NodeId),
}

impl Signable for RepairMessage {
    const DOMAIN: &'static str = "keymesh repair v1";
    const LIMIT: usize = 32 * 1024;

    fn signer(&self) -> PrincipalId {
        self.author
    }
}

/// A node's request to the custodians to open a keyring's generation to it for a limited time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LeaseRequest {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub request: RequestId,
    /// The node that requests the lease.
    #[n(3)]
    pub lessee: NodeId,
    /// The time of the request, by the lessee's wall clock.
    #[n(4)]
    pub issued: WallTime,
    #[n(5)]
    pub keyring: KeyringId,
    #[n(6)]
    pub generation: u32,
    /// The lessee's one-time X25519 key for this request.
    #[n(7)]
    #[cbor(with = "minicbor::bytes")]
    pub recipient: [u8; 32],
    /// Digest of the denials that the lessee knows. A custodian that knows others does not contribute, unless it can name
    /// what the lessee must know ([`Prerequisites`]).
    #[n(8)]
    #[cbor(with = "minicbor::bytes")]
    pub denials: [u8; 32],
    /// The statement that opened the generation; absent for the keyring's first.
    #[n(9)]
    pub opened: Option<StatementId>,
}

impl LeaseRequest {
    /// Returns the requested generation.
    pub fn wanted(&self) -> GenerationRef {
        GenerationRef { keyring: self.keyring, number: self.generation, opened: self.opened }
    }
}

impl Signable for LeaseRequest {
    const DOMAIN: &'static str = "keymesh lease request v1";
    const LIMIT: usize = 1024;

    fn signer(&self) -> PrincipalId {
        self.lessee
    }
}

/// Identifies an edition of set secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct SecretsOf {
    #[n(0)]
    pub tenant: TenantId,
    #[n(1)]
    pub root: RootId,
    #[n(2)]
    pub edition: BlobHash,
}

/// A node's request to count an opening for which a machine uses approvals.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CountRequest {
    /// Identifies the request, not the agent's.
    #[n(0)]
    pub request: RequestId,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub agent: PrincipalId,
    #[n(3)]
    pub key: KeyId,
    /// Identifies the opening. It stays the same when the machine repeats its request.
    #[n(4)]
    pub opening: BlobHash,
    /// The epochs of the root's committees that the node knows.
    #[n(5)]
    pub epochs: Vec<u32>,
    #[n(6)]
    pub approvals: Vec<WantedNumber>,
}

/// An approval for which an opening is to be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct WantedNumber {
    #[n(0)]
    pub approval: StatementId,
    /// The number that the opening is to get. Absent to learn first which ones are free.
    #[n(1)]
    pub number: Option<u32>,
}

/// The numbers of openings that a custodian gave for one approval.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct CountedNumbers {
    /// Those of the opening in the request.
    #[n(0)]
    pub own: Vec<u32>,
    /// Those of other openings.
    #[n(1)]
    pub others: Vec<u32>,
}

impl CountRequest {
    /// The maximum number of approvals in a request.
    pub(crate) const MAX_APPROVALS: usize = 8;
}

/// A custodian's request for the seeds of its seat, from which it computes its shares of Tang keys: see
/// [`super::seeds`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SeedRequest {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub request: RequestId,
    /// The custodian that needs the seeds.
    #[n(3)]
    pub custodian: NodeId,
    /// The time of the request, by the custodian's wall clock.
    #[n(4)]
    pub issued: WallTime,
    #[n(5)]
    pub root: RootId,
    /// The custodian's one-time X25519 key for this request.
    #[n(6)]
    #[cbor(with = "minicbor::bytes")]
    pub recipient: [u8; 32],
}

impl Signable for SeedRequest {
    const DOMAIN: &'static str = "keymesh seed request v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.custodian
    }
}
