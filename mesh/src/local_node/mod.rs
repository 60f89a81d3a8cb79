//! The node itself, as the protocols see it: its documents, gossip, shares and views.
//!
//! A protocol changes the state of the mesh only by signing a statement with [`LocalNode::author`]. Its own fields are
//! in its own type, and [`crate::replica::Replica`] calls it.
//!
//! `accounts` limits what authors and tenants store, and `key_changes` refuses changes of keys before they are stored.
//! `incoming` receives the document of a tenant that newly placed this node, and `header_copies` publishes for agents.

mod accounts;
mod accuse;
mod assignments;
mod config;
mod document_store;
mod envelopes;
mod fence;
mod hardware;
mod header_copies;
mod incoming;
mod ingest;
mod key_changes;
mod nesting;
mod new_tenants;
mod open_changes;
mod partial_uploads;
mod views;
mod votes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, NodeId, PrincipalId, RootId, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

use crate::custody::slot::Slot;
use crate::gossip::{Action, Gossip, GossipLimits, is_comparison};
use crate::rate_limit::RateLimit;
use crate::state::{Document, TenantState};
use crate::step::{Channel, Context, Effect, Write};
use crate::view::{HeldShare, SetSecrets};
use crate::warning::{Misconduct, Warning};

use fence::Fences;
use partial_uploads::PartialUploads;
use views::Views;

pub use accounts::{Limit, LimitStatus, TenantLimits};
pub(crate) use accuse::Culprit;
pub use config::{ReplicaConfig, Rises, TenantCreators};
pub(crate) use document_store::{DocumentStore, InsertOutcome};

/// The maximum number of warnings about one peer's custody messages within [`WARNING_WINDOW`]. Each is a line in a log,
/// and a peer can send thousands of messages per second.
const MAX_WARNINGS: u32 = 20;
/// See [`MAX_WARNINGS`].
const WARNING_WINDOW: Millis = Millis::seconds(10);

/// This node's data that more than one protocol uses.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) config: ReplicaConfig,
    pub(crate) me: NodeId,
    pub(crate) document_store: DocumentStore,
    uploads: PartialUploads,
    pub(crate) gossip: Gossip,
    /// Shares of roots, of all epochs that are in use.
    pub(crate) shares: BTreeMap<Slot, Arc<HeldShare>>,
    pub(crate) set_secrets: BTreeMap<RootId, SetSecrets>,
    pub(crate) fences: Fences,
    /// Removed nodes that still vote on the mesh's blocks.
    pub(crate) former: BTreeMap<NodeId, NodeCard>,
    pub(crate) views: Views,
    /// Documents whose state may have changed since the replica last reacted to it.
    pub(crate) refolded: BTreeSet<DocumentId>,
    pub(crate) last_step: Now,
    /// Warnings to operators about each peer.
    warnings: RateLimit<NodeId>,
    /// Changes of the copies of headers by each agent.
    header_changes: RateLimit<PrincipalId>,
    /// The same for marks of disks.
    marks: RateLimit<PrincipalId>,
    /// This node's votes for each key and successor.
    transfer_votes: RateLimit<(KeyId, PrincipalId)>,
    /// The transfers for which it has voted.
    voted_transfers: RateLimit<BlobHash>,
}

impl LocalNode {
    /// Creates a node without any documents.
    pub(crate) fn new(config: ReplicaConfig, now: Now) -> Self {
        let me = config.identity.principal();
        Self {
            me,
            document_store: DocumentStore::new(me, config.mesh),
            uploads: PartialUploads::default(),
            gossip: Gossip::new(me, GossipLimits::default()),
            shares: BTreeMap::new(),
            set_secrets: BTreeMap::new(),
            fences: Fences::default(),
            former: BTreeMap::new(),
            views: Views::new(me, &config),
            refolded: BTreeSet::new(),
            last_step: now,
            warnings: RateLimit::default(),
            header_changes: RateLimit::default(),
            marks: RateLimit::default(),
            transfer_votes: RateLimit::default(),
            voted_transfers: RateLimit::default(),
            config,
        }
    }

    /// Returns the state of a tenant whose document this node holds.
    pub(crate) fn tenant_state(&self, tenant: &TenantId) -> Option<&TenantState> {
        self.document_store.document(&(*tenant).into()).and_then(Document::tenant)
    }

    /// Updates the states of changed documents.
    pub(crate) fn refold_now(&mut self) {
        for id in self.document_store.refold() {
            self.refolded.insert(id);
        }
    }

    /// Returns true if this node must not act as a custodian of a tenant now.
    pub(crate) fn is_fenced(&self, tenant: &TenantId) -> bool {
        self.fences.is_closed(tenant)
    }

    /// Returns true if the mesh has admitted a node and the tenant has placed it.
    pub(crate) fn counts(&self, tenant: &TenantState, node: &NodeId) -> bool {
        self.views.members.contains_key(node) && tenant.nodes.contains_key(node)
    }

    /// Signs and inserts a statement of this node.
    pub(crate) fn author(&mut self, document: DocumentId, body: &Body, cx: &mut Context<'_>) -> Option<StatementId> {
        self.author_at(document, body, cx.now.wall, cx)
    }

    /// Like [`LocalNode::author`], with another time than that of this node's clock.
    pub(crate) fn author_at(
        &mut self,
        document: DocumentId,
        body: &Body,
        time: WallTime,
        cx: &mut Context<'_>,
    ) -> Option<StatementId> {
        let parents = self.document_store.document(&document)?.graph().parents_for_saying(&self.me, body);
        let statement =
            CheckedStatement::sign(body, Some(document), parents, time, &self.config.identity.clone()).ok()?;
        let id = statement.id();
        self.admit(statement, cx).ok()?;
        Some(id)
    }

    /// Inserts a statement and carries out the resulting actions.
    pub(crate) fn admit(&mut self, statement: CheckedStatement, cx: &mut Context<'_>) -> Result<(), WireError> {
        let id = statement.id();
        match self.document_store.insert(statement.clone()) {
            InsertOutcome::New => {
                let actions = self.inserted(&statement, None, cx);
                self.carry_out(actions, cx);
                Ok(())
            }
            InsertOutcome::Known => Ok(()),
            InsertOutcome::Orphan => Err(WireError::new(
                Code::Malformed,
                format!("a parent of {id} is missing here; submit its parents first"),
            )),
            InsertOutcome::NotHosted | InsertOutcome::Incoming => {
                let what = format!(
                    "{id} belongs to a document that this node does not hold, or starts one that does not place this node or \
                     that none of its admins signed"
                );
                Err(WireError::new(Code::NotServedHere, what))
            }
        }
    }

    /// Writes a new statement, and returns the resulting actions of gossip.
    fn inserted(&mut self, statement: &CheckedStatement, from: Option<NodeId>, cx: &mut Context<'_>) -> Vec<Action> {
        cx.step.batch.writes.push(write_of(statement));
        self.gossip.inserted(statement, from, &self.document_store, cx.now.boot, &mut cx.rng)
    }

    /// Carries out the actions of gossip. Resulting actions are queued, so that a long chain of statements that waited
    /// for one parent does not become a deep recursion.
    pub(crate) fn carry_out(&mut self, actions: Vec<Action>, cx: &mut Context<'_>) {
        let mut queue = VecDeque::from(actions);
        while let Some(action) = queue.pop_front() {
            match action {
                Action::Send { to, frame } => {
                    let channel = if is_comparison(&frame) { Channel::Compare } else { Channel::Spread };
                    cx.step.effects.push(Effect::Send { to, channel, frame });
                }
                // If a peer's statement cannot be inserted here, that is not its fault. Gossip requests what is
                // missing.
                Action::Take(from, statement) => {
                    match self.document_store.insert_from(from, statement.clone(), cx.now.boot) {
                        InsertOutcome::New => {
                            self.fences.on_own_statement(&statement, &self.document_store, self.me, cx);
                            queue.extend(self.inserted(&statement, Some(from), cx));
                        }
                        InsertOutcome::Incoming => {
                            queue.extend(self.gossip.inserted(
                                &statement,
                                Some(from),
                                &self.document_store,
                                cx.now.boot,
                                &mut cx.rng,
                            ));
                        }
                        InsertOutcome::Known | InsertOutcome::Orphan | InsertOutcome::NotHosted => {}
                    }
                }
                Action::TakeBlob { document, hash, bytes, from } => {
                    self.refold_now();
                    queue.extend(self.keep_blob(document, hash, bytes.into(), Some(from), cx));
                }
                Action::Misbehaved { peer, what } => {
                    let text = format!("{peer} {what}");
                    let warning = match what.is_bad_message() {
                        true => Warning::accusing(peer, Misconduct::BadMessage, text),
                        false => text.into(),
                    };
                    cx.step.effects.push(Effect::Warn(warning));
                }
            }
        }
    }

    pub(crate) fn keep_blob(
        &mut self,
        document: DocumentId,
        hash: BlobHash,
        bytes: Arc<[u8]>,
        from: Option<NodeId>,
        cx: &mut Context<'_>,
    ) -> Vec<Action> {
        if !self.document_store.insert_wanted_blob(document, hash, bytes.clone()) {
            return Vec::new();
        }
        cx.step.batch.writes.push(Write::Blob { document, hash, bytes });
        self.gossip.blob_inserted(document, hash, from, &self.document_store, cx.now.boot, &mut cx.rng)
    }

    /// Adopts a document that places this node. All of it is written before any statement that waited for a part of it,
    /// because parents must precede their children on disk.
    pub(crate) fn adopt(&mut self, document: Document, cx: &mut Context<'_>) {
        cx.step.batch.writes.extend(document.graph().entries().iter().map(|entry| write_of(&entry.statement)));
        self.document_store.adopt_new(document);
    }

    /// Adopts documents from peers that place this node, or that are proven to do so when they are complete.
    pub(crate) fn adopt_placed(&mut self, cx: &mut Context<'_>) {
        for document in self.document_store.take_placed(|id| self.gossip.offering(id), cx.now.boot) {
            let id = document.id();
            self.adopt(document, cx);
            self.gossip.adopted(id, cx.now.boot);
        }
    }

    /// Returns true unless there were many warnings about a peer, and counts this one.
    pub(crate) fn may_warn_about(&mut self, about: NodeId, now: BootTime) -> bool {
        self.warnings.allows(about, MAX_WARNINGS, WARNING_WINDOW, now)
    }

    /// Warns operators about a peer, unless there were many warnings about it.
    pub(crate) fn warn_about(&mut self, about: NodeId, warning: impl Into<Warning>, cx: &mut Context<'_>) {
        if self.may_warn_about(about, cx.now.boot) {
            cx.step.effects.push(Effect::Warn(warning.into()));
        }
    }
}

fn write_of(statement: &CheckedStatement) -> Write {
    Write::Statement { document: statement.document(), id: statement.id(), bytes: statement.bytes().to_vec() }
}
