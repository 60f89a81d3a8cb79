//! Messages of the native client API: JSON over HTTPS, with ids as strings and bytes as base64url.
//!
//! | method and path | request | response |
//! |---|---|---|
//! | `GET /healthz` | | `200` if the node serves agents, otherwise `503` with a reason |
//! | `GET /livez` | | `503` when a restart may help |
//! | `GET /v1/node` | | [`NodeInfo`] |
//! | `GET /v1/membership` | [`HistoryQuery`](crate::membership::HistoryQuery) | [`Membership`]: signed statements that admit nodes, and the nodes' current addresses |
//! | `POST /v1/first-block` | [`FirstBlock`] | [`Submitted`] with the block, or with nothing if the node lacks it |
//! | `POST /v1/addresses` | [`Addresses`] | [`Addresses`]: every record this node knows |
//! | `POST /v1/session` | [`SessionOpen`] | [`SessionOpened`] |
//! | `POST /v1/session/resume` | [`SessionResume`] | [`SessionResumed`] |
//! | `POST /v1/enrol` | [`Enrol`] | [`Enrolled`] |
//! | `POST /v1/check-evidence` | [`CheckEvidence`] | [`EvidenceAccepted`] |
//! | `GET /v1/sealing-keys` | | [`crate::fleet::SealingKeys`] |
//! | `POST /v1/release` | [`Release`] | [`Released`] |
//! | `POST /v1/renew` | [`Renew`], [`RenewQuery`] | [`Renewed`] |
//! | `POST /v1/header-copies` | [`crate::header_copy::StoreHeaderCopy`] | [`Submitted`] |
//! | `POST /v1/header-copies/find` | [`crate::header_copy::FindHeaderCopies`] | [`crate::header_copy::HeaderCopies`] |
//! | `POST /v1/quorum-release` | [`QuorumRelease`] | [`QuorumReleased`] |
//! | `POST /v1/confirm-backup` | [`crate::backup::confirmation::ConfirmBackup`] | [`crate::backup::confirmation::BackupConfirmed`] |
//! | `POST /v1/accusations` | [`Accuse`] | [`Accused`] (requires a session of an enrolled agent) |
//! | `POST /v1/statements` | [`Submit`] | [`Submitted`] |
//! | `GET /v1/documents/{document}` | | [`DocumentStatements`] (requires a session of a principal with a right to read) |
//! | `GET /v1/documents/{document}/blobs/{blob}` | | [`Blob`] (likewise) |
//! | `GET /v1/documents/{document}/…` | | parts of a tenant: [`crate::entries`] (likewise) |
//! | `GET /v1/status` | | [`Status`] |
//! | `GET /v1/audit` | [`AuditQuery`] | [`AuditPage`] (likewise) |
//! | `GET /v1/audit/copies` | [`AuditQuery`] | [`AuditCopies`] (likewise) |
//! | `POST /v1/console` | [`OpenConsole`] | [`ConsoleLink`] (requires a session of a principal that may see something) |
//!
//! Clients name their level in the header [`LEVEL_HEADER`] when they read a document. Nodes refuse a document whose rules
//! the client does not know, because it would show an incomplete answer.
//!
//! Every error is a [`crate::error::WireError`]. With status 429, the header `Retry-After` contains the number of
//! seconds to wait before the next attempt.

use serde::{Deserialize, Serialize};

use crate::audit::{AuditKind, AuditRecord, Outcome};
use crate::body::{EpochRef, HardwareTerm, InstanceFacts, NodeCard, Scope, VerifiedBackup};
use crate::codec::{base64, base64_list};
use crate::error::{Code, WireError};
use crate::ids::{
    BlobHash, DocumentId, KeyId, KeyringId, MeshId, NodeId, PrincipalId, RequestId, RootId, StatementId, TenantId,
    VersionId,
};
use crate::request::Receipt;
use crate::right::{AccessStatus, AccessTerms};
use crate::suite::Level;
use crate::time::{Millis, WallTime};

/// The header with the level of a client. Versions up to level 3 do not send it.
pub const LEVEL_HEADER: &str = "Keymesh-Level";

/// The header with the [hybrid one-time key](crate::sealing::recipient) of a request to custodians, as base64url. It is not
/// in the body, because nodes of earlier versions refuse unknown fields there.
pub const HYBRID_KEY_HEADER: &str = "Keymesh-Hybrid-Key";

/// Information that a node gives to clients that have not authenticated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub mesh: MeshId,
    pub node: NodeId,
    pub level: Level,
    /// The node's wall clock.
    pub time: WallTime,
    /// The software version.
    pub version: String,
}

/// Statements of the mesh document from which a client verifies the members of the mesh (see [`crate::membership`]).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    /// Envelopes of the genesis, admissions, endorsements and removals.
    #[serde(with = "base64_list")]
    pub statements: Vec<Vec<u8>>,
    /// Envelopes of [`crate::addresses::AddressRecord`] for nodes whose addresses have changed since their admission.
    #[serde(default, with = "base64_list", skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<Vec<u8>>,
    /// The members as the mesh's voters confirmed them, oldest first. Without `since` in the query, at most the newest.
    /// With `since=BLOCK`, those that a client needs if it remembers the roster of that block, and with `since=0`, those
    /// that lead there from the founders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rosters: Vec<SignedRoster>,
    /// The operators as the mesh's voters confirmed them, if operators replaced lost voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operators: Vec<SignedOperators>,
    /// Envelopes of the statements by which operators replaced lost voters.
    #[serde(default, with = "base64_list", skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<Vec<u8>>,
}

/// The members and voters of the mesh after a block, and who confirmed them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRoster {
    /// The encoded [`crate::membership::Roster`].
    #[serde(with = "base64")]
    pub roster: Vec<u8>,
    /// Envelopes of statements with [`crate::body::BlockMessage::Members`].
    #[serde(with = "base64_list")]
    pub confirmations: Vec<Vec<u8>>,
}

/// The operators of the mesh after a block, and the nodes that confirmed them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedOperators {
    /// The encoded [`crate::membership::OperatorList`].
    #[serde(with = "base64")]
    pub operators: Vec<u8>,
    /// Envelopes of statements with [`crate::body::BlockMessage::Members`].
    #[serde(with = "base64_list")]
    pub confirmations: Vec<Vec<u8>>,
}

/// Authenticates the history of the mesh for a node that does not know the mesh yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirstBlock {
    /// The statement that proposed the first block.
    pub block: StatementId,
    /// The restores that the mesh followed, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<StatementId>,
    /// The proof, made with the secret in the node's invite ([`crate::invite::prove_first_block`]).
    #[serde(with = "base64")]
    pub proof: Vec<u8>,
}

/// Current addresses of nodes, each signed by its node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Addresses {
    /// Envelopes of [`crate::addresses::AddressRecord`].
    #[serde(with = "base64_list")]
    pub records: Vec<Vec<u8>>,
}

/// Opens a session by proving the agent's key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionOpen {
    /// The envelope of a [`crate::request::SessionProof`].
    #[serde(with = "base64")]
    pub proof: Vec<u8>,
    /// The quote of a confidential machine for this proof: see [`crate::sign::Signer::quote`].
    #[serde(default, with = "crate::codec::base64_option", skip_serializing_if = "Option::is_none")]
    pub quote: Option<Vec<u8>>,
}

/// The response to [`SessionOpen`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionOpened {
    /// The encapsulated key from which the agent creates the HPKE context that decrypts this session's releases.
    #[serde(with = "base64")]
    pub encapsulated: Vec<u8>,
    /// The secret for [`SessionResume`] at this node. Earlier versions send none.
    #[serde(default, with = "crate::codec::base64_option", skip_serializing_if = "Option::is_none")]
    pub pass: Option<Vec<u8>>,
}

/// Opens a session that only reads, without a new signature.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionResume {
    /// The pass from this node's [`SessionOpened`].
    #[serde(with = "base64")]
    pub pass: Vec<u8>,
    pub tenant: TenantId,
}

impl std::fmt::Debug for SessionResume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SessionResume").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}

/// The response to [`SessionResume`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionResumed {}

/// Requests the enrolment of an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Enrol {
    /// The envelope of a [`crate::request::EnrolmentRequest`].
    #[serde(with = "base64")]
    pub request: Vec<u8>,
}

/// Confirms that the instance is bound to the agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Enrolled {
    /// The facts that the custodians verified.
    pub facts: InstanceFacts,
    /// Number of custodians that voted.
    pub votes: usize,
    /// Absent for a machine that enrolled with a ticket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership: Option<crate::fleet::FleetMembership>,
}

/// Asks one node whether evidence is valid for a tenant. It is not signed, so that no node can replay it as an enrolment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckEvidence {
    pub tenant: TenantId,
    /// The key in the evidence's challenge, which covers no ticket.
    pub agent: PrincipalId,
    /// The evidence, encoded as in an enrolment.
    #[serde(with = "base64")]
    pub evidence: Vec<u8>,
}

/// Confirms that evidence is valid. It says nothing about revocations, bindings or policies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EvidenceAccepted {
    /// The instance that the evidence identifies.
    pub instance: String,
}

/// Requests a key of a leased keyring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Release {
    pub tenant: TenantId,
    pub key: KeyId,
    /// Absent for the newest version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionId>,
    /// A retry has the same id.
    pub request: RequestId,
    /// Position of this request in the agent's history.
    #[serde(default)]
    pub receipt: Receipt,
    /// Trace id of the request, at most 64 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
}

/// The response to [`Release`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Released {
    pub key: KeyId,
    pub version: VersionId,
    /// The data key, sealed in the session's HPKE context with the request id as associated data.
    #[serde(with = "base64")]
    pub sealed: Vec<u8>,
    /// The audit record, which was on disk before this response was sent.
    pub audit: AuditRef,
}

/// Asks whether an agent still has the right to the keys that it uses. Does not release a key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    pub tenant: TenantId,
    /// At most [`crate::limits::RENEWAL_KEYS`] keys.
    pub keys: Vec<KeyId>,
}

/// The query of a [`Renew`]. It names the versions of those keys that the machine uses, so that they do not end for lack of use.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RenewQuery {
    /// At most [`crate::limits::RENEWAL_VERSIONS`] ids, separated by commas.
    versions: Option<String>,
}

impl RenewQuery {
    /// Returns the path of a renewal that names these versions.
    pub fn path(versions: &[VersionId]) -> String {
        let ids = versions.iter().take(crate::limits::RENEWAL_VERSIONS).map(VersionId::to_string);
        match versions {
            [] => "/v1/renew".to_owned(),
            _ => format!("/v1/renew?versions={}", ids.collect::<Vec<_>>().join(",")),
        }
    }

    /// Returns the versions.
    ///
    /// # Errors
    /// [`Code::Malformed`] for an invalid id, and [`Code::TooLarge`] for too many.
    pub fn versions(&self) -> Result<Vec<VersionId>, WireError> {
        let (ids, most) = (self.versions.iter().flat_map(|all| all.split(',')), crate::limits::RENEWAL_VERSIONS);
        if ids.clone().count() > most {
            return Err(WireError::new(Code::TooLarge, format!("a renewal may name at most {most} versions")));
        }
        let parsed = ids.map(VersionId::from_text).collect::<Result<_, _>>();
        parsed.map_err(|error| WireError::new(Code::Malformed, format!("the query's versions: {error}")))
    }
}

/// The agent's access to each requested key, as this node evaluates it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Renewed {
    /// For each key, in the order of the request: the terms that its policies set for the end of access, or `null` if
    /// the agent has no access.
    pub rights: Vec<Option<AccessTerms>>,
    /// For each key without access: the terms of the policies that would permit it if the instance, the agent or the
    /// key were not revoked, or `null`. An unknown key, a forbidden key and an unknown agent give the same result.
    /// Absent if all entries are `null`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<Option<AccessTerms>>,
}

impl From<Vec<AccessStatus>> for Renewed {
    fn from(rights: Vec<AccessStatus>) -> Self {
        let ended = |right: &AccessStatus| match right {
            AccessStatus::Holds(_) => None,
            AccessStatus::Ended(demand) => *demand,
        };
        let holds = |right: &AccessStatus| match right {
            AccessStatus::Holds(demand) => Some(*demand),
            AccessStatus::Ended(_) => None,
        };
        let has_ended = rights.iter().any(|right| ended(right).is_some());
        Self {
            ended: if has_ended { rights.iter().map(ended).collect() } else { Vec::new() },
            rights: rights.iter().map(holds).collect(),
        }
    }
}

impl From<Renewed> for Vec<AccessStatus> {
    fn from(renewed: Renewed) -> Self {
        let ended = renewed.ended.into_iter().chain(std::iter::repeat(None));
        renewed
            .rights
            .into_iter()
            .zip(ended)
            .map(|(holds, ended)| holds.map_or(AccessStatus::Ended(ended), AccessStatus::Holds))
            .collect()
    }
}

/// The location of an audit record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRef {
    /// The node that wrote the record.
    pub node: NodeId,
    /// The sequence number in that node's log.
    pub sequence: u64,
}

/// Requests a key of a quorum keyring from the custodians.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct QuorumRelease {
    /// The envelope of a [`crate::request::QuorumRequest`].
    #[serde(with = "base64")]
    pub request: Vec<u8>,
    /// Custodians to skip, because their earlier responses could not be used. This field needs no signature: the node
    /// that forwards the request could skip custodians anyway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<NodeId>,
    /// The quote of a confidential machine for this request: see [`crate::sign::Signer::quote`].
    #[serde(default, with = "crate::codec::base64_option", skip_serializing_if = "Option::is_none")]
    pub quote: Option<Vec<u8>>,
}

/// The custodians' responses, which only the agent's one-time key opens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct QuorumReleased {
    pub key: KeyId,
    pub version: VersionId,
    /// The keyring. The agent builds the [`crate::label::CapsuleLabel`] itself from this and the request.
    pub keyring: KeyringId,
    pub root: RootId,
    #[serde(with = "base64")]
    pub capsule: Vec<u8>,
    /// The public key packages of the root's committees in order, encoded by the custody crate.
    #[serde(with = "base64_list")]
    pub committees: Vec<Vec<u8>>,
    /// The root's hardware terms in order. Their values are among the partials, as those of further committees.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hardware: Vec<HardwareTerm>,
    /// The hash of the capsule's envelope, if it has a mask. The capsule's label covers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub envelope: Option<BlobHash>,
    pub partials: Vec<SealedPartial>,
}

/// One custodian's sealed partial.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedPartial {
    pub custodian: NodeId,
    /// Index of the root's committee, from 0. Hardware terms follow the committees.
    pub committee: u8,
    /// The epoch of the custodian's share; 0 for a hardware term.
    pub epoch: u32,
    /// The time after which the partial must not be used.
    pub expires: WallTime,
    /// Sealed by HPKE to the request's one-time key, with the bytes of its [`crate::label::PartialBinding`] as info.
    #[serde(with = "base64")]
    pub sealed: Vec<u8>,
    /// The custodian's audit record.
    pub audit: AuditRef,
}

/// Reports an invalid partial, with the custodian's signature as proof.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Accuse {
    pub tenant: TenantId,
    /// An encoded [`crate::body::CustodianAccusation`].
    #[serde(with = "base64")]
    pub accusation: Vec<u8>,
}

/// Confirms that the accusation is valid; the node publishes it to the tenant's other nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Accused {
    /// The custodian that sent the partial.
    pub custodian: NodeId,
    /// The statement with the proof: this accusation, or an earlier one that proves the same.
    pub statement: StatementId,
}

/// Submits statements with the ciphertexts that they refer to.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Submit {
    /// Envelopes, parents before children.
    #[serde(with = "base64_list")]
    pub statements: Vec<Vec<u8>>,
    #[serde(with = "base64_list", default)]
    pub blobs: Vec<Vec<u8>>,
}

/// Confirms that the statements are on this node's disk and are being sent to other nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Submitted {
    /// The ids of the statements, in order.
    pub statements: Vec<StatementId>,
}

/// All statements of a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DocumentStatements {
    pub document: DocumentId,
    /// Envelopes, parents before children.
    #[serde(with = "base64_list")]
    pub statements: Vec<Vec<u8>>,
}

/// A ciphertext.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Blob {
    #[serde(with = "base64")]
    pub bytes: Vec<u8>,
}

/// A node's status and its view of the mesh.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The node's card as admitted; absent before admission.
    pub card: Option<NodeCard>,
    pub node: NodeId,
    pub mesh: MeshId,
    pub level: Level,
    /// The software version.
    pub version: String,
    /// The node's wall clock.
    pub time: WallTime,
    pub uptime: Millis,
    /// The other admitted nodes, as seen by this node.
    pub peers: Vec<PeerStatus>,
    /// The documents that the node stores.
    pub documents: Vec<DocumentStatus>,
    /// The leases that the node holds.
    pub leases: Vec<LeaseStatus>,
    /// The sequence number of the newest audit record.
    pub audit_sequence: u64,
    /// Problems that an operator should check.
    pub warnings: Vec<String>,
    /// The conditions that need attention.
    pub conditions: Vec<ConditionStatus>,
}

/// A condition that needs attention, without names from tenants, because every client can read a node's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionStatus {
    /// Its name in the manual, in metrics and in alerts.
    pub code: String,
    /// `critical`, `warning` or `info`.
    pub severity: String,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub remedy: String,
    /// The tenants that it is about; empty for the node and the mesh.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<TenantId>,
}

/// A peer, as seen by this node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub node: NodeId,
    pub name: String,
    pub zone: String,
    /// True if there is a connection.
    pub reachable: bool,
    /// True if there is no connection, but other nodes pass on messages between custodians.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relayed: bool,
    /// The last measured round-trip time, in microseconds.
    pub round_trip_us: Option<u64>,
    /// The difference between its wall clock and ours; positive if its clock is ahead.
    pub clock_difference_ms: Option<i64>,
    /// Number of documents whose last announced digest differs from ours.
    pub lagging: usize,
}

/// A document, as stored by this node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DocumentStatus {
    pub document: DocumentId,
    /// The name of the mesh or tenant.
    pub name: String,
    /// Number of statements.
    pub statements: usize,
    /// SHA-256 over the sorted statement ids and the folded state, as hex.
    pub digest: String,
    /// The newest statements.
    pub heads: Vec<StatementId>,
    /// Number of statements that wait for their parents.
    pub waiting: usize,
    /// Shares of current epochs that the node should hold but does not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking: Vec<EpochRef>,
    /// True if the node does not act as a custodian of the tenant, because it may be behind or a copy. Nodes of earlier
    /// versions do not report that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced: bool,
    /// The number of the last block, up to which the tenant's rights are final; 0 if there is none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub block: u32,
    /// The reason why the tenant's rights are not final yet. Absent once they are final, and from nodes of earlier
    /// versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_rights: Option<FinalityConditions>,
    /// The halts of key releases that the node knows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub halts: Vec<HaltStatus>,
    /// The newest backup of the document that an admin opened completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<VerifiedBackup>,
    /// Nodes outside the mesh that vote on changes of the document or have shares of its root.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_removed: Vec<NodeId>,
}

/// A halt of key releases, as a node knows it. The reason is missing, because every client can read a node's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HaltStatus {
    pub scope: Scope,
    /// The statement that determines how long the halt lasts.
    pub statement: StatementId,
    /// The end, if only one admin halted the scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
}

/// The conditions under which a node agrees to make a tenant's rights final. If both fields are empty, it never does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalityConditions {
    /// The tenant's nodes that this node has not heard from, or whose version does not support final rights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<NodeId>,
    /// The time from which the node agrees, if no node is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<WallTime>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks by reference")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A lease that a node holds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LeaseStatus {
    pub tenant: TenantId,
    pub keyring: KeyringId,
    /// The keyring's name.
    pub name: String,
    pub generation: u32,
    /// The remaining time.
    pub remaining: Millis,
}

/// Selects audit records. A record must match every field that is set.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    pub tenant: Option<TenantId>,
    #[serde(default)]
    pub instance: Option<String>,
    /// Selects records with a higher sequence number.
    #[serde(default)]
    pub after: Option<u64>,
    /// Selects records from this time on.
    #[serde(default)]
    pub since: Option<WallTime>,
    /// Selects records before this time.
    #[serde(default)]
    pub until: Option<WallTime>,
    /// Selects records about instances in this zone.
    #[serde(default)]
    pub zone: Option<String>,
    /// Selects records about instances that this launcher started.
    #[serde(default)]
    pub launcher: Option<String>,
    /// Selects records about instances of this image.
    #[serde(default)]
    pub image: Option<String>,
    #[serde(default)]
    pub key: Option<KeyId>,
    #[serde(default)]
    pub keyring: Option<KeyringId>,
    #[serde(default)]
    pub outcome: Option<Outcome>,
    #[serde(default)]
    pub kind: Option<AuditKind>,
    /// Selects records about requests for this client of gateways.
    #[serde(default)]
    pub client: Option<String>,
}

impl AuditQuery {
    /// Returns true if a record matches. It ignores `after`, which refers to the position in the log.
    ///
    /// Records of counted openings and of consoles' queries match only queries for their kind, because earlier clients
    /// cannot read them.
    pub fn wants(&self, record: &AuditRecord) -> bool {
        fn fits<T: PartialEq>(wanted: &Option<T>, found: &Option<T>) -> bool {
            wanted.is_none() || wanted == found
        }
        let is_known_to_all = !matches!(record.kind, AuditKind::ApprovalUse | AuditKind::ConsoleQuery);
        fits(&self.tenant, &record.tenant)
            && fits(&self.instance, &record.instance)
            && fits(&self.zone, &record.zone)
            && fits(&self.launcher, &record.launched_by)
            && fits(&self.image, &record.image)
            && fits(&self.key, &record.key)
            && fits(&self.keyring, &record.keyring)
            && self.outcome.is_none_or(|outcome| outcome == record.outcome)
            && self.kind.map_or(is_known_to_all, |kind| kind == record.kind)
            && fits(&self.client, &record.client)
            && self.since.is_none_or(|since| record.time >= since)
            && self.until.is_none_or(|until| record.time < until)
    }
}

/// A page of audit records of one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AuditPage {
    /// The node that wrote the log.
    pub node: NodeId,
    pub records: Vec<AuditEntry>,
    /// The highest sequence number in the log.
    pub head: u64,
    /// The hash of the chain at `head`, as hex.
    pub chain: String,
    /// True if the node has read the whole chain, it is valid, and none of its files has changed since.
    pub verified: bool,
    /// A description of where the chain is invalid.
    pub broken: Option<String>,
    /// Records up to this number were moved to an archive, which this node does not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived: Option<u64>,
}

/// A node's copies of other nodes' audit records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AuditCopies {
    /// The node that keeps the copies.
    pub node: NodeId,
    /// The records, each with its sequence number in the original log.
    pub records: Vec<AuditEntry>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
    /// A description of where the copies are invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken: Option<String>,
}

/// An audit record with its sequence number.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AuditEntry {
    pub sequence: u64,
    #[serde(with = "crate::audit::with_code")]
    pub record: AuditRecord,
}

/// Requests a link to the node's web console.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenConsole {}

/// A link with which the caller signs in to the node's web console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleLink {
    /// The address with a secret that works once.
    pub url: String,
    /// The time within which the link must be used.
    pub valid: Millis,
    /// The SHA-256 of the console's certificate, as hex, if the node created the certificate itself. Browsers warn
    /// about such a certificate and show this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}
