//! The interface of the core: inputs, batches and effects, and their order.
//!
//! Effects (messages, replies, views) are only accessible with a [`Durable`], which exists only after the batch of the
//! same step has been written (I7, I8). So the types enforce that the caller persists before it sends.

use std::sync::Arc;

use keymesh_wire::api::Submitted;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{CustodianAccusation, EpochRef, GenerationRef, HardwareRef, NodeCard};
use keymesh_wire::error::WireError;
use keymesh_wire::header_copy::StoreHeaderCopy;
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, PrincipalId, StatementId, TenantId};
use keymesh_wire::receipt::Fork;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Level;
use keymesh_wire::time::Now;
use keymesh_wire::token::KeysByAddress;
use rand_core::CryptoRng;

use crate::custody::message::CustodyMessage;
use crate::custody::voting::Vote;
use crate::state::authority::ChainLink;
use crate::view::View;
use crate::warning::Warning;

/// The caller's id for a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyTo(pub u64);

/// An event for the core.
#[derive(Debug)]
pub enum Input {
    /// A client submits statements with the ciphertexts that they name.
    Submit {
        /// The envelopes.
        statements: Vec<Vec<u8>>,
        blobs: Vec<Vec<u8>>,
        /// The id for the reply.
        reply: ReplyTo,
    },
    /// An admitted peer has connected.
    PeerUp(NodeId),
    /// A peer has disconnected.
    PeerDown(NodeId),
    /// A frame has arrived on the gossip channel.
    Spread { from: NodeId, frame: Vec<u8> },
    /// A message has arrived on the custody channel that the core handles itself: ceremonies, answers to its own lease
    /// requests.
    Custody { from: NodeId, message: CustodyMessage },
    /// A frame has arrived on the channel for repairs with one-time keys.
    Repair { from: NodeId, frame: Vec<u8> },
    /// A release needs a lease.
    WantLease { tenant: TenantId, generation: GenerationRef },
    /// This custodian has decided to vote for an enrolment.
    Vote {
        tenant: TenantId,
        vote: Vote,
        /// The id for the reply.
        reply: ReplyTo,
    },
    /// An agent or another client with a proof accuses a custodian.
    Accuse {
        tenant: TenantId,
        accusation: Box<CustodianAccusation>,
        /// The id for the reply.
        reply: ReplyTo,
    },
    /// An agent that may use a key stores or removes the copy of a volume's header.
    CopyHeader {
        asked: Box<StoreHeaderCopy>,
        /// The id for the reply.
        reply: ReplyTo,
    },
    /// An agent's receipts show that two machines use its key.
    ReportFork { tenant: TenantId, fork: Box<Fork> },
    /// This node has used the key of a hardware term.
    ServeHardware { tenant: TenantId, term: HardwareRef },
    /// A ciphertext that the cold store listed cannot be read, so it must be fetched from peers.
    CiphertextLost { document: DocumentId, hash: BlobHash },
    /// An operator authenticated the history of the mesh. The reply contains the first block if this node follows that
    /// history.
    PinFirstBlock {
        /// The statement that proposed the first block.
        block: StatementId,
        /// The restores that the mesh followed, in order.
        restores: Vec<StatementId>,
        /// The id for the reply.
        reply: ReplyTo,
    },
    /// A peer has announced the level of its software.
    Level { peer: NodeId, level: Level },
    /// This node has fetched issuers' keys. They replace all earlier ones.
    IssuerKeys(Arc<KeysByAddress>),
    /// Time has passed.
    Tick,
}

/// One write of a batch.
#[derive(Debug)]
pub enum Write {
    Statement {
        document: DocumentId,
        id: StatementId,
        bytes: Vec<u8>,
    },
    /// Deletes a statement without effect.
    EraseStatement {
        document: DocumentId,
        id: StatementId,
    },
    Blob {
        document: DocumentId,
        hash: BlobHash,
        bytes: Arc<[u8]>,
    },
    /// Erases a ciphertext.
    EraseBlob {
        /// The document that it belonged to.
        document: DocumentId,
        hash: BlobHash,
    },
    /// A root share, or a one-time key for a new epoch, for a sealed slot outside the database.
    Share {
        slot: String,
        share: SecretBytes,
    },
    /// Erases a slot.
    EraseShare {
        slot: String,
    },
    Audit(Box<AuditRecord>),
    /// The first block of the mesh that an operator authenticated. It replaces an earlier one.
    FirstBlock(StatementId),
    /// A block or restore that a document followed. It does so again after each start. The link replaces an earlier one after
    /// the same block or restore.
    ChainLink {
        document: DocumentId,
        link: ChainLink,
    },
}

/// All writes of one or several steps, which must be on stable storage before their effects.
#[derive(Debug, Default)]
pub struct Batch {
    /// The writes, in order.
    pub writes: Vec<Write>,
}

/// Proof that a batch was written.
#[derive(Debug)]
pub struct Durable(());

impl Batch {
    /// Writes the batch with `write` and returns proof of it. An empty batch needs no write.
    pub fn persist<E>(self, write: impl FnOnce(Vec<Write>) -> Result<(), E>) -> Result<Durable, E> {
        if !self.writes.is_empty() {
            write(self.writes)?;
        }
        Ok(Durable(()))
    }
}

/// A stream of the transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Statements and ciphertexts.
    Spread,
    /// Ceremonies, leases, releases, enrolments.
    Custody,
    /// Repairs of shares with one-time keys.
    Repair,
    /// Comparisons of documents by bucket, which the core accepts as [`Input::Spread`].
    Compare,
    /// Messages that a common peer passes on, which the caller handles itself: see [`crate::relay`]. Peers of earlier
    /// versions do not support it.
    Relay,
    /// The ballots that voters announce, which the core accepts as [`Input::Spread`].
    Ballots,
}

/// An action for the caller.
#[derive(Debug)]
pub enum Effect {
    /// Send a frame to a peer. A frame to the node itself is delivered as if a peer had sent it.
    Send { to: NodeId, channel: Channel, frame: Vec<u8> },
    /// Answer a client.
    Reply {
        /// The id for the reply.
        to: ReplyTo,
        result: Result<Submitted, WireError>,
    },
    /// Use this view for all further decisions.
    Publish(Arc<View>),
    /// The admitted nodes: connect to them and to no others.
    Peers(Vec<NodeCard>),
    /// An event, as a warning to operators.
    Warn(Warning),
    /// A lasting condition, as a warning to operators, with its cause.
    WarnWhile(Cause, String),
}

/// The cause of a warning. The warning no longer applies when its cause has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The node does not act as a custodian of this tenant.
    Fenced(TenantId),
    /// An agent's key is held until an admin decides.
    Held(TenantId, PrincipalId),
    /// The node lacks its share of this committee and epoch.
    NoShare(TenantId, EpochRef),
}

impl Cause {
    /// Returns true if this still applies.
    pub fn lasts(&self, view: &View) -> bool {
        match self {
            Self::Fenced(tenant) => view.fenced.contains(tenant),
            Self::Held(tenant, agent) => view.tenants.get(tenant).is_some_and(|held| held.tenant().is_held(agent)),
            Self::NoShare(tenant, EpochRef { root, committee, epoch }) => {
                let state = view.tenants.get(tenant).and_then(|held| held.tenant().roots.get(root));
                let current = state.and_then(|root| root.committees.get(usize::from(*committee)));
                let is_current = current.is_some_and(|current| current.epoch == *epoch && !current.frozen);
                is_current && !view.held(tenant, *root, *committee).iter().any(|share| share.epoch == *epoch)
            }
        }
    }
}

/// Effects that must wait until their batch is durable.
#[derive(Debug, Default)]
pub struct PendingEffects(Vec<Effect>);

impl PendingEffects {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    /// Inserts an effect before all others of its step.
    pub(crate) fn push_first(&mut self, effect: Effect) {
        self.0.insert(0, effect);
    }

    /// Returns the effects, after their batch has been written.
    pub fn release(self, _durable: &Durable) -> Vec<Effect> {
        self.0
    }
}

/// The result of a step.
#[derive(Debug, Default)]
pub struct Step {
    /// The writes, which come first.
    pub batch: Batch,
    /// The effects, which follow.
    pub effects: PendingEffects,
}

/// The context of a step, which all functions of the core pass on: the current time, the source of randomness, and the
/// writes and effects so far.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) rng: &'a mut dyn CryptoRng,
    pub(crate) step: &'a mut Step,
}
