//! Pushing, announcing and pulling statements.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::Body;
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::{CheckedStatement, StatementError};
use keymesh_wire::time::{BootTime, Millis};
use minicbor::bytes::ByteVec;
use rand_core::CryptoRng;

use super::Gossip;
use super::action::{Action, Flood, Misbehaviour};
use super::causal_order::causal_order;
use super::fetch_queue::{FetchReason, choose};
use super::inventory::{Inventory, NeededBy};
use super::message::{LIST, Message};
use super::peek::{Peeked, peek};
use super::refused::RefusedUntil;
use super::step::Step;

/// The maximum number of ids in one pull.
const PULL: usize = 1024;
/// The maximum number of ids to announce individually. Of more, only the heads are announced, whose hashes cover the others.
const NEWS: usize = 4;
/// The most statements that are usually in flight between two nodes. After a partition heals there are more, and the peer is
/// most likely reconciling them, too. Then a digest is shorter than their heads and costs nothing extra.
pub(super) const IN_FLIGHT: usize = 128;
/// The longest delay between two tries, in multiples of the first.
const BACKOFF: u64 = 4;

/// Returns the ciphertext that a statement names and that is sent with it.
pub(super) fn named_blob(statement: &CheckedStatement) -> Option<BlobHash> {
    statement.body()?.references().ciphertext
}

/// Returns the statements among `ids` on which none of the others builds.
fn heads(mut ids: Vec<StatementId>, document: &DocumentId, inventory: &impl Inventory) -> Vec<StatementId> {
    let parents: BTreeSet<&StatementId> =
        ids.iter().filter_map(|id| inventory.parents(document, id)).flatten().collect();
    ids.retain(|id| !parents.contains(id));
    ids
}

/// The new content in a list of statements from a peer.
#[derive(Debug, Default)]
pub(super) struct PushOutcome {
    /// The number of new statements.
    pub(super) fresh: u64,
    /// The ciphertexts that the new statements name.
    pub(super) named: BTreeSet<BlobHash>,
}

/// The statements that arrive together. One of them may be the reason for storing another one.
struct Frame<'f> {
    peeked: &'f [Option<Peeked>],
    /// The parents of those whose authors have room, once they are needed.
    named: Option<BTreeSet<StatementId>>,
    /// Principals that may sign statements because of the previous ones.
    introduced: BTreeSet<PrincipalId>,
}

impl Frame<'_> {
    /// Returns true if a statement in the frame is the reason for storing this one.
    fn needs(&mut self, seen: &Peeked, has_room: impl Fn(&PrincipalId) -> bool) -> bool {
        let named = self.named.get_or_insert_with(|| {
            let mut rooms: BTreeMap<PrincipalId, bool> = BTreeMap::new();
            let others = self.peeked.iter().flatten();
            let others = others.filter(|other| *rooms.entry(other.author).or_insert_with(|| has_room(&other.author)));
            others.flat_map(|other| &other.parents).copied().collect()
        });
        named.contains(&seen.id) || self.introduced.contains(&seen.author)
    }
}

impl Gossip {
    /// Accepts the new `statements`. Those without all parents are kept as orphans, and the missing parents are
    /// requested. Drops those that this node does not store, before it verifies their signatures.
    pub(super) fn receive_statements(
        &mut self,
        from: NodeId,
        document: DocumentId,
        statements: &[ByteVec],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) -> PushOutcome {
        let holds = step.inventory.holds(&document) || step.inventory.is_incoming(&document);
        let welcome = !holds || step.inventory.accepts_from(&document, &from);
        let mut taken = BTreeSet::new();
        let mut brought = PushOutcome::default();
        let peeked: Vec<Option<Peeked>> = statements.iter().map(|bytes| peek(bytes)).collect();
        let mut frame = Frame { peeked: &peeked, named: None, introduced: BTreeSet::new() };
        for (bytes, seen) in statements.iter().zip(&peeked) {
            let Some(seen) = seen.as_ref().filter(|seen| seen.document == document) else {
                step.misbehaved(from, Misbehaviour::NoStatement(document));
                return brought;
            };
            self.peer_has(&from, &document, &seen.id);
            if taken.contains(&seen.id) || step.inventory.contains(&document, &seen.id) {
                continue;
            }
            if self.orphans.contains(&seen.id) {
                self.want_parents(&seen.parents, document, from, &taken, step);
                continue;
            }
            let begins = seen.parents.is_empty();
            // For an unknown document, accept only the first statement, and keep the others until that is inserted.
            let known = holds || begins || taken.contains(&StatementId::from(document));
            if !welcome || !known {
                continue;
            }
            if holds && !self.is_stored(seen, bytes.len(), &mut frame, step) {
                self.refuse(seen, from, RefusedUntil::Room, step.now);
                continue;
            }
            if !self.peers.get_mut(&from).is_some_and(|peer| peer.meter.checks.take(1, step.now)) {
                self.flood(from, Flood::Checks, step);
                return brought;
            }
            let statement = match CheckedStatement::from_bytes(bytes) {
                // Others build on it, and could not be read without it.
                Err(StatementError::Body(_)) if self.needed_by(seen, &mut frame, step) != NeededBy::Nothing => {
                    CheckedStatement::from_history(bytes)
                }
                read => read,
            };
            let statement = match statement {
                Ok(statement) => statement,
                Err(error) => {
                    let is_body = matches!(error, StatementError::Body(_));
                    step.misbehaved(from, Misbehaviour::BadStatement { document, error });
                    if is_body {
                        // The peer may have stored it before it could read the body, so the others can still be good.
                        self.refuse(seen, from, RefusedUntil::Needed, step.now);
                        continue;
                    }
                    return brought;
                }
            };
            self.fetches.remove(&document, &seen.id);
            let references = statement.body().map(Body::references).unwrap_or_default();
            frame.introduced.extend(references.empowers);
            let named = references.ciphertext;
            let here = |id: &StatementId| taken.contains(id) || step.inventory.contains(&document, id);
            let fits = statement.parents().iter().all(here);
            if begins || (holds && fits) {
                taken.insert(seen.id);
                step.actions.push(Action::Take(from, statement));
            } else if self.keep_orphan(statement, from, step) {
                self.want_parents(&seen.parents, document, from, &taken, step);
            } else {
                if !self.is_behind(&from, &document, step) {
                    self.flood(from, Flood::Waiting, step);
                }
                continue;
            }
            brought.fresh += 1;
            brought.named.extend(named);
        }
        brought
    }

    /// Returns true if this node is still getting a document, or has less of it than a peer says it has. Then even an honest
    /// peer sends many statements before their parents.
    fn is_behind(&self, peer: &NodeId, document: &DocumentId, step: &Step<'_, impl Inventory, impl CryptoRng>) -> bool {
        let theirs = self.peers.get(peer).and_then(|peer| peer.lag.get(document));
        !step.inventory.holds(document)
            || self.syncs.partner(document, step.now).is_some()
            || theirs.is_some_and(|lag| lag.summary.count > step.inventory.count(document))
    }

    /// Returns what waits for a statement: others in the same frame, or orphans.
    fn needed_by(
        &self,
        seen: &Peeked,
        frame: &mut Frame<'_>,
        step: &Step<'_, impl Inventory, impl CryptoRng>,
    ) -> NeededBy {
        let inventory = step.inventory;
        let has_room = |author: &PrincipalId| inventory.has_room(&seen.document, author, 0, NeededBy::Nothing);
        if self.orphans.has_late_votes(&seen.document, step.now) {
            NeededBy::Vote
        } else if self.orphans.is_parent(&seen.id, has_room) || frame.needs(seen, has_room) {
            NeededBy::Child
        } else {
            NeededBy::Nothing
        }
    }

    /// Returns true if this node stores a statement, as far as its unverified fields show.
    fn is_stored(
        &self,
        seen: &Peeked,
        bytes: usize,
        frame: &mut Frame<'_>,
        step: &Step<'_, impl Inventory, impl CryptoRng>,
    ) -> bool {
        let inventory = step.inventory;
        let has_room = |by| inventory.has_room(&seen.document, &seen.author, bytes, by);
        if has_room(NeededBy::Nothing) && !self.refused.bars(&seen.document, &seen.id, inventory) {
            return true;
        }
        match self.needed_by(seen, frame, step) {
            NeededBy::Nothing => false,
            by => has_room(by),
        }
    }

    fn refuse(&mut self, seen: &Peeked, from: NodeId, until: RefusedUntil, now: BootTime) {
        let key = (seen.document, seen.id);
        // If orphans wait for it, they are dropped after the usual number of tries.
        if self.fetches.get(&key.0, &key.1).is_some_and(|fetch| fetch.why == FetchReason::Announced) {
            self.fetches.remove(&key.0, &key.1);
        }
        self.refused.add(key, seen.author, Some(from), until, now);
    }

    fn keep_orphan(
        &mut self,
        statement: CheckedStatement,
        from: NodeId,
        step: &Step<'_, impl Inventory, impl CryptoRng>,
    ) -> bool {
        let is_vote = matches!(statement.body(), Some(Body::Block(_)))
            && step.inventory.is_voter(&statement.document(), &statement.author());
        self.orphans.put(statement, from, is_vote.then_some(step.now), &self.limits)
    }

    /// Requests the refused statements of authors who get a right through this one.
    pub(super) fn recall(&mut self, statement: &CheckedStatement, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        if self.refused.is_empty() {
            return;
        }
        let document = statement.document();
        let authors = statement.body().map(|body| body.references().empowers).unwrap_or_default();
        for (id, from) in self.refused.by(&document, &authors) {
            self.fetches.add((document, id), FetchReason::Announced, Some(from), step.now, &self.limits);
        }
    }

    fn want_parents(
        &mut self,
        parents: &[StatementId],
        document: DocumentId,
        from: NodeId,
        taken: &BTreeSet<StatementId>,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        for parent in parents {
            let here =
                taken.contains(parent) || self.orphans.contains(parent) || step.inventory.contains(&document, parent);
            if !here {
                self.fetches.add((document, *parent), FetchReason::Parent, Some(from), step.now, &self.limits);
            }
        }
        self.scan_at = self.scan_at.min(step.now.plus(self.limits.retry));
    }

    /// Handles a peer's announcement that it holds statements.
    pub(super) fn on_announce(
        &mut self,
        from: NodeId,
        document: DocumentId,
        ids: &[StatementId],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        if !step.inventory.holds(&document) || !step.inventory.accepts_from(&document, &from) {
            return;
        }
        for id in ids {
            self.peer_has(&from, &document, id);
            let is_here = step.inventory.contains(&document, id) || self.orphans.contains(id);
            if !is_here && !self.refused.bars(&document, id, step.inventory) {
                self.fetches.add((document, *id), FetchReason::Announced, Some(from), step.now, &self.limits);
                self.awaited.entry((from, document)).or_insert((*id, step.now.plus(self.limits.retry)));
            }
        }
        self.pull_due(step);
    }

    /// Compares documents in which an announced statement is still missing, because pulls get only one generation of its
    /// ancestors in each round trip.
    pub(super) fn check_awaited(&mut self, step: &Step<'_, impl Inventory, impl CryptoRng>) {
        self.awaited.retain(|(peer, document), (id, due)| {
            if *due <= step.now && !step.inventory.contains(document, id) {
                self.checks.entry((*peer, *document)).or_insert(step.now);
            }
            *due > step.now
        });
    }

    /// Answers a peer's request for statements.
    pub(super) fn on_pull(
        &mut self,
        from: NodeId,
        document: DocumentId,
        ids: &[StatementId],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        if !step.inventory.holds(&document) {
            return;
        }
        if !step.inventory.shares(&document, &from) {
            step.misbehaved(from, Misbehaviour::Foreign(document));
            return;
        }
        let mut room = self.limits.answer_bytes;
        let mut chosen = BTreeSet::new();
        for id in ids {
            let Some(bytes) = step.inventory.bytes(&document, id) else { continue };
            let Some(left) = room.checked_sub(bytes.len()) else { break };
            if chosen.insert(*id) {
                room = left;
            }
        }
        if !self.may_serve(&from, self.limits.answer_bytes - room, step.now) {
            return;
        }
        let mut rest = causal_order(chosen, &document, step.inventory).into_iter().peekable();
        while rest.peek().is_some() {
            let statements = self.pack(&mut rest, &document, step.inventory);
            step.send(from, &Message::Push { document, statements, blobs: Vec::new() });
        }
    }

    /// Returns the next envelopes of `ids` that fit into one frame, at least one.
    pub(super) fn pack(
        &self,
        ids: &mut std::iter::Peekable<impl Iterator<Item = StatementId>>,
        document: &DocumentId,
        inventory: &impl Inventory,
    ) -> Vec<ByteVec> {
        let mut bytes = 0;
        let mut packed = Vec::new();
        while packed.len() < self.limits.chunk_statements.clamp(1, LIST)
            && let Some(id) = ids.peek()
        {
            if let Some(envelope) = inventory.bytes(document, id) {
                if !packed.is_empty() && bytes + envelope.len() > self.limits.chunk_bytes {
                    break;
                }
                bytes += envelope.len();
                packed.push(ByteVec::from(envelope.to_vec()));
            }
            ids.next();
        }
        packed
    }

    /// Requests every missing statement that is due, and gives up on those that no peer provided.
    pub(super) fn pull_due(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let mut pulls: BTreeMap<(NodeId, DocumentId), Vec<StatementId>> = BTreeMap::new();
        let mut sharers: BTreeMap<DocumentId, Vec<NodeId>> = BTreeMap::new();
        for (document, id) in self.fetches.due(step.now) {
            if step.inventory.contains(&document, &id) || self.orphans.contains(&id) {
                self.fetches.remove(&document, &id);
                continue;
            }
            let others = sharers.entry(document).or_insert_with(|| self.sharers(&document, step.inventory));
            let peers = &self.peers;
            let up = |peer: &NodeId| peers.get(peer).is_some_and(|peer| peer.up);
            let Some(want) = self.fetches.get(&document, &id) else { continue };
            if want.tries >= self.limits.tries {
                let why = want.why;
                self.fetches.remove(&document, &id);
                if why == FetchReason::Parent {
                    self.give_up(document, id, step);
                }
                continue;
            }
            if let Some(peer) = choose(want, others, up) {
                pulls.entry((peer, document)).or_default().push(id);
            }
            self.fetches.record_request(&document, &id, step.now, self.limits.retry, BACKOFF);
        }
        for ((peer, document), ids) in pulls {
            for ids in ids.chunks(PULL) {
                step.send(peer, &Message::Pull { document, ids: ids.to_vec() });
            }
        }
    }

    fn give_up(
        &mut self,
        document: DocumentId,
        parent: StatementId,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let mut dropped: BTreeMap<NodeId, usize> = BTreeMap::new();
        for orphan in self.orphans.remove_descendants(&parent) {
            *dropped.entry(orphan.from).or_default() += 1;
        }
        for (peer, dropped) in dropped {
            step.misbehaved(peer, Misbehaviour::WithheldParents { document, parent, dropped });
        }
    }

    /// Handles orphans whose parents are not being requested, because a peer's quota was used up or the replica did not
    /// insert a statement.
    pub(super) fn scan_waiting(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        if step.now < self.scan_at {
            return;
        }
        let mut unwanted = Vec::new();
        let mut came = Vec::new();
        for (parent, orphan) in self.orphans.parents() {
            let document = orphan.statement.document();
            if !step.inventory.holds(&document) && !step.inventory.is_incoming(&document) {
                unwanted.push(parent);
            } else if step.inventory.contains(&document, &parent) {
                came.push((document, parent));
            } else if !self.orphans.contains(&parent) && !self.fetches.contains(&document, &parent) {
                self.fetches.add((document, parent), FetchReason::Parent, Some(orphan.from), step.now, &self.limits);
            }
        }
        for parent in unwanted {
            self.orphans.remove_descendants(&parent);
        }
        for (document, parent) in came {
            self.release_children(document, &parent, step);
        }
        self.scan_at = if self.orphans.is_empty() {
            BootTime(u64::MAX)
        } else {
            step.now.plus(Millis(self.limits.retry.0 * BACKOFF))
        };
    }

    /// Accepts the orphans that waited for `statement` and now have all their parents.
    pub(super) fn release(
        &mut self,
        statement: &CheckedStatement,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let (document, id) = (statement.document(), statement.id());
        self.fetches.remove(&document, &id);
        self.orphans.remove(&id);
        self.release_children(document, &id, step);
    }

    fn release_children(
        &mut self,
        document: DocumentId,
        parent: &StatementId,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let inventory = step.inventory;
        let ready =
            |statement: &CheckedStatement| statement.parents().iter().all(|id| inventory.contains(&document, id));
        for orphan in self.orphans.release(parent, ready) {
            if inventory.accepts_from(&document, &orphan.from) {
                step.actions.push(Action::Take(orphan.from, orphan.statement));
            }
        }
    }

    /// Forwards a statement. If it was submitted here and is small, it is pushed to all peers, because all of them lack
    /// it and would pull it from here. A larger one is pushed to a few, and its id sent to the others. For a statement
    /// from a peer, the id goes to a few peers a little later, together with others, because many arrive when a
    /// partition heals.
    pub(super) fn forward(
        &mut self,
        statement: &CheckedStatement,
        from: Option<NodeId>,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let (document, id) = (statement.document(), statement.id());
        let named = named_blob(statement);
        // Envelopes are not pushed with each statement that names them.
        if statement
            .body()
            .into_iter()
            .flat_map(Body::ciphertexts)
            .any(|hash| !step.inventory.has_blob(&document, &hash))
        {
            self.bare.insert(document);
            self.bare_at = self.bare_at.min(step.now.plus(self.limits.announce_delay));
        }
        if from.is_some() {
            self.news.entry((document, id)).or_default().extend(from);
            self.announce_at = self.announce_at.min(step.now.plus(self.limits.announce_delay));
            return;
        }
        let blob = named.and_then(|hash| step.inventory.blob(&document, &hash));
        let blobs: Vec<_> = blob.into_iter().map(|blob| ByteVec::from(blob.to_vec())).collect();
        let size = statement.bytes().len() + blobs.iter().map(|blob| blob.len()).sum::<usize>();
        let mut peers = self.sharers(&document, step.inventory);
        step.shuffle(&mut peers);
        if !blobs.is_empty() {
            // The others get its id and pull the statement alone.
            peers.sort_by_key(|peer| !step.inventory.shares_ciphertexts(&document, peer));
        }
        let entitled =
            peers.iter().take_while(|peer| blobs.is_empty() || step.inventory.shares_ciphertexts(&document, peer));
        let entitled = entitled.count();
        let few = if size <= self.limits.push_small { peers.len() } else { self.limits.push_fanout };
        let (push, announce) = peers.split_at(few.min(entitled));
        let message = Message::Push { document, statements: vec![ByteVec::from(statement.bytes().to_vec())], blobs };
        push.iter().for_each(|peer| step.send(*peer, &message));
        let message = Message::Announce { document, ids: vec![id] };
        announce.iter().for_each(|peer| step.send(*peer, &message));
    }

    /// Announces the collected statements to a few peers.
    pub(super) fn flush_announces(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        if step.now < self.announce_at {
            return;
        }
        self.announce_at = BootTime(u64::MAX);
        let mut documents: BTreeMap<DocumentId, Vec<(StatementId, BTreeSet<NodeId>)>> = BTreeMap::new();
        for ((document, id), known) in std::mem::take(&mut self.news) {
            documents.entry(document).or_default().push((id, known));
        }
        for (document, news) in documents {
            let mut peers = self.sharers(&document, step.inventory);
            // Skip peers that are known to have all of them.
            peers.retain(|peer| news.iter().any(|(_, known)| !known.contains(peer)));
            step.shuffle(&mut peers);
            for peer in peers.into_iter().take(self.limits.announce_fanout) {
                let ids: Vec<_> = news.iter().filter(|(_, known)| !known.contains(&peer)).map(|(id, _)| *id).collect();
                if ids.len() > IN_FLIGHT {
                    self.send_summaries(peer, &[document], step);
                } else {
                    let ids = if ids.len() > NEWS { heads(ids, &document, step.inventory) } else { ids };
                    step.send(peer, &Message::Announce { document, ids });
                }
            }
        }
    }

    /// Records that a peer holds a statement, so that it gets no announcement of it.
    fn peer_has(&mut self, peer: &NodeId, document: &DocumentId, id: &StatementId) {
        if let Some(known) = self.news.get_mut(&(*document, *id)) {
            known.insert(*peer);
        }
    }
}
