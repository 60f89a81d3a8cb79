//! The core of a node: one replica of everything that the node holds.
//!
//! Contract: one thread calls [`Replica::step_all`] with the pending [`Input`]s, the current time and randomness. It
//! writes the step's batch and only then carries out its effects, which the types enforce. It calls with
//! [`Input::Tick`] at [`Replica::next_wake`] or earlier. The same inputs with the same times and random numbers give
//! the same steps, because the core reads no clock and no socket, and makes no system calls (I3).
//!
//! Releases do not pass through the core: workers decide on the published [`View`] (see [`crate::release`]).
//!
//! [`Input`], [`Write`] and [`Effect`] list everything that the core reacts to and does. `Replica::handle` passes an
//! input to its protocol. `Replica::converge` then folds the changed documents and lets each protocol react, until
//! nothing changes any more.
//!
//! `reactions` has what the core does without a request, `blocks` this node's votes, and `erasure` the end of destroyed
//! keys.

mod announcement;
mod blocks;
mod erasure;
mod reactions;
mod restore;
mod witness;

use std::sync::Arc;

use keymesh_wire::api::{DocumentStatus, HaltStatus, LeaseStatus, Submitted};
use keymesh_wire::body::{EpochRef, Scope};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, StatementId, TenantId};
use keymesh_wire::membership::{ConfirmedOperators, ConfirmedRoster, MemberHistory};
use keymesh_wire::time::{BootTime, Now, WallTime};
use rand_core::CryptoRng;

use crate::gossip::{self, Digests, Inventory, Message};
use crate::keygen::KeyGeneration;
use crate::leases::{Attestations, GenerationCopies, Leases};
use crate::local_node::LocalNode;
use crate::masks::Editions;
use crate::mutant::{self, Mutant};
use crate::repair::{Repairs, missing_shares};
use crate::resharing::Resharing;
use crate::state::halts::Halt;
use crate::state::{Document, DocumentState, Fold};
use crate::step::Context;
use crate::view::View;

use announcement::Announcement;
use blocks::Blocks;
use erasure::Erasures;
use witness::Witness;

#[cfg(test)]
pub(crate) use crate::local_node::DocumentStore;
pub use crate::local_node::{Limit, LimitStatus, ReplicaConfig, Rises, TenantCreators, TenantLimits};
pub use crate::step::{Batch, Channel, Durable, Effect, Input, ReplyTo, Step, Write};
pub use restore::{RestoreError, Stored};

/// The recipient of a reply, and the result.
type Reply = (ReplyTo, Result<Submitted, WireError>);

/// One replica of everything a node holds. It passes inputs to the protocols, each of which owns its data, and reacts
/// to changes of the state.
#[derive(Debug)]
pub struct Replica {
    node: LocalNode,
    keygen: KeyGeneration,
    resharing: Resharing,
    repairs: Repairs,
    editions: Editions,
    leases: Leases,
    attestations: Attestations,
    generation_copies: GenerationCopies,
    witness: Witness,
    erasures: Erasures,
    blocks: Blocks,
    /// Writes that the mutant `ack-before-fsync` delays until the next step; always empty without it.
    late_writes: Vec<Write>,
}

impl Replica {
    /// Sets how tenants' states are updated.
    pub fn set_fold(&mut self, fold: Fold) {
        self.node.document_store.set_fold(fold);
    }

    /// Sets other limits for what tenants contain than the default ones.
    pub fn set_limits(&mut self, limits: TenantLimits) {
        self.node.set_limits(limits);
    }

    /// Returns the limits of tenants that are nearly used up.
    pub fn limit_status(&self, now: WallTime) -> LimitStatus {
        self.node.limit_status(now)
    }

    /// Handles one input.
    pub fn step(&mut self, now: Now, rng: &mut impl CryptoRng, input: Input) -> Step {
        self.step_all(now, rng, [input])
    }

    /// Handles inputs that arrived together and reacts to all of them once. If a hundred statements about one epoch
    /// were processed separately, ninety-nine of the resulting folds would be wasted.
    pub fn step_all(&mut self, now: Now, rng: &mut impl CryptoRng, inputs: impl IntoIterator<Item = Input>) -> Step {
        self.node.document_store.on_durable();
        let mut step = Step::default();
        let mut cx = Context { now, rng, step: &mut step };
        let last = std::mem::replace(&mut self.node.last_step, now);
        self.node.views.is_changed |= self.node.fences.close_after_gap(last, &mut cx);
        cx.step.batch.writes.append(&mut self.late_writes);
        let mut replies = Vec::new();
        for input in inputs {
            replies.extend(self.handle(input, &mut cx));
        }
        self.converge(&mut cx);
        if mutant::is(Mutant::AckBeforeFsync) && !replies.is_empty() {
            self.late_writes.append(&mut step.batch.writes);
        }
        // Reply after publishing the view, so that clients read their own writes.
        for (to, result) in replies {
            step.effects.push(Effect::Reply { to, result });
        }
        step
    }

    /// Handles an input. Returns the reply, if it needs one.
    fn handle(&mut self, input: Input, cx: &mut Context<'_>) -> Option<Reply> {
        // Gossip only appends statements. All other input is evaluated against the state, so fold the pending
        // statements first.
        if !matches!(&input, Input::Spread { frame, .. } if Message::is_for_the_graph(frame)) {
            self.node.refold_now();
        }
        match input {
            Input::Submit { statements, blobs, reply } => {
                return Some((reply, self.node.submit(&statements, blobs, cx)));
            }
            Input::PeerUp(peer) => {
                self.node.gossip.peer_up(peer, cx.now.boot);
                self.node.fences.retry_now(cx.now.boot);
                self.repairs.greet(peer, cx);
                let frame = gossip::greeting();
                cx.step.effects.push(Effect::Send { to: peer, channel: Channel::Compare, frame });
            }
            Input::PeerDown(peer) => {
                self.node.gossip.peer_down(peer);
            }
            Input::Repair { from, frame } => self.repairs.receive(&mut self.node, from, &frame, cx),
            Input::Spread { from, frame } => {
                if let Some(announcement) = Announcement::from_frame(&frame) {
                    self.blocks.on_announcement(&self.node, from, announcement, cx.now.boot);
                    return None;
                }
                let actions =
                    self.node.gossip.receive(from, &frame, &self.node.document_store, cx.now.boot, &mut cx.rng);
                self.node.carry_out(actions, cx);
            }
            Input::Custody { from, message } => self.on_custody_message(from, message, cx),
            Input::WantLease { tenant, generation } => {
                self.leases.want((tenant, generation), cx.now.boot);
                self.leases.retry_attempts(&self.node, cx);
            }
            Input::Vote { tenant, vote, reply } => {
                return Some((reply, self.node.vote(tenant, vote, cx)));
            }
            Input::Accuse { tenant, accusation, reply } => {
                return Some((reply, self.node.accuse(tenant, *accusation, cx)));
            }
            Input::CopyHeader { asked, reply } => return Some((reply, self.node.copy_header(*asked, cx))),
            Input::PinFirstBlock { block, restores, reply } => {
                return Some((reply, Ok(self.node.pin_first_block(block, &restores, cx))));
            }
            Input::ReportFork { tenant, fork } => self.node.report_fork(tenant, *fork, cx),
            Input::ServeHardware { tenant, term } => self.node.serve_hardware(tenant, term, cx),
            Input::CiphertextLost { document, hash } => self.node.document_store.lose_blob(document, hash),
            Input::Level { peer, level } => self.blocks.on_peer_level(&mut self.node, peer, level),
            Input::IssuerKeys(keys) => self.node.views.set_issuer_keys(keys),
            Input::Tick => self.tick(cx),
        }
        None
    }

    /// Returns the latest time for the next [`Input::Tick`].
    pub fn next_wake(&self) -> Option<BootTime> {
        let protocols = [
            self.keygen.next_wake(),
            self.resharing.next_wake(),
            self.repairs.next_wake(),
            self.editions.next_wake(),
            self.leases.next_wake(&self.node),
            self.attestations.next_wake(),
            self.generation_copies.next_wake(),
            self.blocks.next_wake(),
            self.witness.next_wake(&self.node),
            self.node.fences.next_wake(),
            self.node.gossip.next_wake(),
        ];
        protocols.into_iter().flatten().min()
    }

    /// Returns true if messages of peers may wait briefly for the next ones, to be handled together. That is useful
    /// while several epochs are in progress, because all custodians send many messages in a short time.
    pub fn is_batching(&self) -> bool {
        self.resharing.is_batching()
    }

    /// Returns the envelopes of a document's statements, parents before children.
    pub fn statements(&self, document: &DocumentId) -> Option<Vec<Vec<u8>>> {
        self.statements_from(document, 0)?.collect()
    }

    /// Returns the envelopes of a document's statements after the first `known`, parents before children. Some are read
    /// from disk during the iteration; an envelope that cannot be read is None.
    pub fn statements_from(
        &self,
        document: &DocumentId,
        known: usize,
    ) -> Option<impl Iterator<Item = Option<Vec<u8>>>> {
        self.node.document_store.envelopes(document, known)
    }

    /// Returns a document that this node holds.
    pub fn document(&self, document: &DocumentId) -> Option<&Document> {
        self.node.document_store.document(document)
    }

    /// Returns all documents that this node holds.
    pub fn held(&self) -> impl Iterator<Item = &Document> {
        self.node.document_store.all()
    }

    /// Returns how the members of the mesh changed. `required` are the statements from which clients verify the founders'
    /// choice ([`keymesh_wire::membership::required_statements`]).
    pub fn member_history(&self, required: &[Vec<u8>]) -> MemberHistory {
        let store = &self.node.document_store;
        let mesh = self.node.config.mesh;
        let Some(document) = store.document(&mesh.into()) else { return MemberHistory::default() };
        let envelope = |id: &StatementId| Some(store.bytes(&mesh.into(), id)?.into_owned());
        let confirmation = |id: &StatementId| Some((document.graph().get(id)?.author(), envelope(id)?));
        let rosters = document.rosters().map(|(roster, by)| ConfirmedRoster {
            roster,
            confirmations: by.iter().filter_map(confirmation).collect(),
        });
        let operators = document
            .operator_lists()
            .map(|(list, by)| ConfirmedOperators { list, confirmations: by.iter().filter_map(confirmation).collect() });
        let decisions = document.replacements_of_nodes().iter().filter_map(envelope).collect();
        MemberHistory::new(mesh, required, rosters.collect(), operators.collect(), decisions)
    }

    /// Returns a ciphertext that this node holds.
    pub fn blob(&self, document: &DocumentId, hash: &BlobHash) -> Option<Arc<[u8]>> {
        self.node.document_store.blob(document, hash)
    }

    /// Returns the status of all documents on this node.
    pub fn documents(&self) -> Vec<DocumentStatus> {
        let status = |document: &Document| DocumentStatus {
            document: document.id(),
            name: match &**document.state() {
                DocumentState::Mesh(mesh) => mesh.name.clone(),
                DocumentState::Tenant(tenant) => tenant.name.clone(),
            },
            statements: document.graph().len(),
            digest: data_encoding::HEXLOWER.encode(&document.shown_digest()),
            heads: document.graph().heads().copied().collect(),
            waiting: self.waiting(&document.id()),
            lacking: document.tenant().map(|tenant| missing_shares(&self.node, tenant)).unwrap_or_default(),
            fenced: document.tenant().is_some_and(|tenant| self.node.is_fenced(&tenant.tenant)),
            block: document.blocks().number(),
            awaited_rights: self.blocks.awaited_rights(&self.node, document),
            halts: halts(document),
            backup: document.state().backup(),
            needs_removed: self.removed_nodes_needed_by(document),
        };
        self.node.document_store.all().map(status).collect()
    }

    /// Returns the nodes outside the mesh that vote on changes of a document or have shares of its root.
    fn removed_nodes_needed_by(&self, document: &Document) -> Vec<NodeId> {
        let members = &self.node.views.published.members;
        document.needed_nodes().into_iter().filter(|node| !members.contains_key(node)).collect()
    }

    /// Returns the leases of this node.
    pub fn leases(&self, now: Now) -> Vec<LeaseStatus> {
        self.leases.statuses(&self.node, now)
    }

    /// Returns the number of documents for which a peer's last announced digest differs from this node's.
    pub fn lag(&self, peer: &NodeId) -> usize {
        let differs = |document: &&Document| {
            let lag = self.node.gossip.peer_lag(peer, &document.id());
            lag.is_some_and(|lag| match lag.digests {
                Digests::Whole => lag.summary.state != document.digest(),
                Digests::ByBucket => lag.summary.state != document.fingerprint(),
            })
        };
        self.node.document_store.all().filter(differs).count()
    }

    /// Returns the number of documents for which one of these peers announced more statements than this node holds,
    /// including documents that this node does not hold at all.
    pub fn behind(&self, peers: &[NodeId]) -> usize {
        let is_behind = |document: &&DocumentId| {
            // Peers can have statements that this node does not store.
            let refused = self.node.gossip.refused(document, &self.node.document_store);
            let held = self.node.document_store.document(document).map_or(0, |held| held.graph().len());
            let held = (held + refused) as u64;
            let announced = |peer| self.node.gossip.peer_lag(peer, document).map_or(0, |lag| lag.summary.count);
            peers.iter().any(|peer| announced(peer) > held)
        };
        let missing =
            self.node.gossip.offered(peers).into_iter().filter(|document| !self.node.document_store.holds(document));
        self.node.document_store.documents().iter().filter(is_behind).count() + missing.count()
    }

    /// Returns the view on which decisions are based.
    pub fn view(&self) -> &Arc<View> {
        &self.node.views.published
    }

    /// Returns the shares of current epochs that this node should hold but lacks. It is requesting them.
    pub fn lacking(&self) -> Vec<(TenantId, EpochRef)> {
        let tenants = self.node.views.tenants.values().map(|view| view.tenant());
        tenants
            .flat_map(|tenant| missing_shares(&self.node, tenant).into_iter().map(|of| (tenant.tenant, of)))
            .collect()
    }

    fn waiting(&self, document: &DocumentId) -> usize {
        let members = self.node.views.published.members.keys();
        members.filter_map(|peer| self.node.gossip.peer_lag(peer, document)).map(|lag| lag.waiting).sum()
    }
}

/// Returns the halts of a document, for the node's status.
fn halts(document: &Document) -> Vec<HaltStatus> {
    let status = |scope, halt: &Halt| HaltStatus { scope, statement: halt.statement, until: halt.until };
    match &**document.state() {
        DocumentState::Mesh(mesh) => mesh.halt.iter().map(|halt| status(Scope::Tenant, halt)).collect(),
        DocumentState::Tenant(tenant) => tenant.halts.iter().map(|(scope, halt)| status(*scope, halt)).collect(),
    }
}

#[cfg(test)]
mod header_copy_tests;
#[cfg(test)]
mod tests;
