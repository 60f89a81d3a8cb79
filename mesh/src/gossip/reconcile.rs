//! Anti-entropy: digests, range-based set reconciliation, and the resulting transfers.
//!
//! 1. A node sends a peer a [`Summary`] of each document that they share, when they connect and later whenever it is
//!    that peer's turn ([`super::sync_schedule`]).
//! 2. If the ids differ, the side that holds more opens a session. If both hold the same number, the lower node id
//!    does. The other side answers with its own summary, so that exactly one of them starts. Both wait a little if they
//!    are about to get the same statements from other peers ([`super::active_syncs`]).
//! 3. Each side contributes half of a salt ([`Salted`]). They exchange ranges, the oldest statements first, until the
//!    initiator knows both differences.
//! 4. The initiator closes with the salted ids that it lacks. Each side streams what the other lacks in causal order,
//!    one chunk per credit. The receiver grants credit as fast as it can verify signatures.
//! 5. When a stream ends, the summaries are compared again, both the ids and the folded state. If only a few statements of a
//!    changing document were missing, that waits for the peer's next turn, because the summaries would differ again.
//!
//! A session compares the sets as they were at its start. Later statements are pushed, or found by the next session.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::time::{BootTime, Millis};
use negentropy::{Id, Negentropy};
use rand_core::CryptoRng;
use sha2::{Digest, Sha256};

use super::Gossip;
use super::action::{Action, Misbehaviour};
use super::causal_order::causal_order;
use super::comparison::{Comparison, Part};
use super::inventory::Inventory;
use super::message::{DocumentSummary, LACKING, LIST, Message, SaltedId, Summary};
use super::peer::{Digests, Lag, Peer, QUIET};
use super::push::IN_FLIGHT;
use super::salted::{SaltHalf, Salted, Sides};
use super::session::{Credit, Flow, Rest, Session, Stream};
use super::step::Step;
use crate::mutant::{self, Mutant};

/// The maximum number of concurrent sessions that one peer can make this node answer, and that this node starts with
/// one peer.
const SESSIONS_PER_PEER: usize = 2;
/// Number of times that this time doubles for a peer that holds no more than before, although it was sent what it
/// lacks. It may be full, or dishonest, or its operators have yet to give it the whole document.
const DOUBLINGS: u32 = 5;
/// Time for which a peer's offer of a document is valid that this node does not hold. Peers repeat it while the node is
/// placed.
const OFFERED: Millis = Millis::seconds(300);
/// Time for which a session waits if the limit is reached.
const BUSY: Millis = Millis(100);
/// The number of ids that cost as much to salt as one signature costs to verify.
const IDS_PER_CHECK: u64 = 64;
/// The number of ids whose fingerprints cost as much to add up as one signature costs to verify.
const SUMS_PER_CHECK: u64 = 4096;

impl Summary {
    /// The summary of a document that is not held.
    pub const NOTHING: Self = Self { ids: [0; 32], count: 0, state: [0; 32] };
}

impl Gossip {
    /// Returns the summary of a document. Ids are hashed again only if the replica's digest has changed.
    pub(super) fn summary(&mut self, document: &DocumentId, digests: Digests, inventory: &impl Inventory) -> Summary {
        if !inventory.holds(document) {
            self.summaries.remove(document);
            return Summary::NOTHING;
        }
        if digests == Digests::ByBucket {
            return inventory.summary(document);
        }
        let state = inventory.digest(document);
        if let Some(summary) = self.summaries.get(document).filter(|summary| summary.state == state) {
            return *summary;
        }
        let ids = inventory.ids(document);
        let mut hash = Sha256::new();
        ids.iter().for_each(|id| hash.update(id.as_bytes()));
        let summary = Summary { ids: hash.finalize().into(), count: ids.len() as u64, state };
        self.summaries.insert(*document, summary);
        summary
    }

    /// Sends a peer the summaries of documents that it may hold.
    pub(super) fn send_summaries(
        &mut self,
        peer: NodeId,
        documents: &[DocumentId],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let digests = self.digests_with(&peer);
        for documents in documents.chunks(LIST) {
            let summary = |document: &DocumentId| self.summary(document, digests, step.inventory);
            let summaries: Vec<DocumentSummary> = documents
                .iter()
                .map(summary)
                .zip(documents)
                .map(|(summary, document)| DocumentSummary { document: *document, summary })
                .collect();
            match digests {
                Digests::Whole => step.send(peer, &Message::Digests { summaries }),
                Digests::ByBucket => step.compare(peer, &Comparison::Held { summaries }),
            }
        }
    }

    /// Returns the kind of digests to use with a peer.
    fn digests_with(&self, peer: &NodeId) -> Digests {
        let compares = self.peers.get(peer).is_some_and(|peer| peer.compares);
        if compares { Digests::ByBucket } else { Digests::Whole }
    }

    /// Sends the digests that are due, and rechecks documents that differed after a session.
    pub(super) fn compare_due(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let busy = self.syncs.is_busy(step.now);
        for peer in self.schedule.due(step.now, busy, &self.limits, step.rng) {
            let mut documents = step.inventory.documents();
            documents.retain(|document| step.inventory.shares(document, &peer));
            self.send_summaries(peer, &documents, step);
            self.syncs.retain(|document| step.inventory.holds(document) || step.inventory.is_incoming(document));
            if let Some(entry) = self.peers.get_mut(&peer) {
                entry.lag.retain(|document, _| step.inventory.holds(document));
            }
        }
        let due: Vec<_> = self.checks.iter().filter(|(_, at)| **at <= step.now).map(|(key, _)| *key).collect();
        let mut tell: BTreeMap<NodeId, Vec<DocumentId>> = BTreeMap::new();
        for (peer, document) in due {
            self.checks.remove(&(peer, document));
            if step.inventory.holds(&document) && step.inventory.shares(&document, &peer) {
                tell.entry(peer).or_default().push(document);
            }
        }
        for (peer, documents) in tell {
            self.send_summaries(peer, &documents, step);
        }
    }

    /// Handles a peer's summaries.
    pub(super) fn on_summaries(
        &mut self,
        from: NodeId,
        summaries: &[DocumentSummary],
        digests: Digests,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let mut reply = BTreeSet::new();
        for DocumentSummary { document, summary: theirs } in summaries {
            if !step.inventory.holds(document) {
                if theirs.count > 0 {
                    self.note_offer(from, *document, step.now);
                    reply.insert(*document);
                }
                continue;
            }
            let (shares, accepts) =
                (step.inventory.shares(document, &from), step.inventory.accepts_from(document, &from));
            if !shares && !accepts {
                continue;
            }
            let ours = self.summary(document, digests, step.inventory);
            let quiet_until = self.record_summary(from, *document, *theirs, digests, step.now);
            if ours.ids == theirs.ids {
                self.syncs.same(document, &from);
                if ours.state != theirs.state {
                    self.diverged(from, *document, &ours, theirs, step);
                }
                continue;
            }
            let key = (from, *document);
            if self.sessions.contains_key(&key) || self.streams.contains_key(&key) {
                continue;
            }
            if let Some(at) = self.syncs.wait(document, &from, step.now) {
                self.checks.insert(key, at);
                continue;
            }
            let mine = ours.count > theirs.count || (ours.count == theirs.count && self.me < from);
            if !mine {
                // Do not count this as an active sync. The peer may be waiting for others, too, and then other peers
                // would wait here without effect.
                reply.insert(*document);
            } else if shares {
                if quiet_until > step.now {
                    self.checks.insert(key, quiet_until);
                } else if !self.send_tail(from, *document, step) {
                    self.open(from, *document, step);
                }
            }
        }
        if !reply.is_empty() {
            let reply: Vec<_> = reply.into_iter().collect();
            self.send_summaries(from, &reply, step);
        }
    }

    /// Records that a peer holds a document and expects this node to hold it, too.
    fn note_offer(&mut self, peer: NodeId, document: DocumentId, now: BootTime) {
        let Some(peer) = self.peers.get_mut(&peer) else { return };
        peer.offered.retain(|_, at| now.since(*at) < OFFERED);
        if peer.offered.len() < LIST || peer.offered.contains_key(&document) {
            peer.offered.insert(document, now);
        }
    }

    fn record_summary(
        &mut self,
        peer: NodeId,
        document: DocumentId,
        summary: Summary,
        digests: Digests,
        now: BootTime,
    ) -> BootTime {
        let Some(entry) = self.peers.get_mut(&peer) else { return now };
        let lag = entry.lag.entry(document).or_insert_with(|| Lag::new(summary, digests, now));
        (lag.summary, lag.digests) = (summary, digests);
        lag.at = now;
        lag.quiet_until
    }

    fn diverged(
        &mut self,
        peer: NodeId,
        document: DocumentId,
        ours: &Summary,
        theirs: &Summary,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let digests = (ours.state, theirs.state);
        let Some(Peer { lag, meter, .. }) = self.peers.get_mut(&peer) else { return };
        let Some(lag) = lag.get_mut(&document) else { return };
        // Limit the reports, because a peer may send a different state each time.
        if lag.reported != Some(digests) && meter.reports.take(1, step.now) {
            lag.reported = Some(digests);
            let (count, ours, theirs) = (ours.count, ours.state, theirs.state);
            step.misbehaved(peer, Misbehaviour::Diverged { document, count, ours, theirs });
        }
    }

    fn open(&mut self, peer: NodeId, document: DocumentId, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let mine = self.sessions.iter().filter(|(_, session)| session.is_mine());
        let with_peer = mine.clone().filter(|((of, _), _)| *of == peer).count();
        if mine.count() >= self.limits.sessions || with_peer >= SESSIONS_PER_PEER {
            self.checks.insert((peer, document), step.now.plus(BUSY));
            return;
        }
        let mut half = [0; 16];
        step.rng.fill_bytes(&mut half);
        let session = step.rng.next_u64();
        let deadline = step.now.plus(self.limits.session_timeout);
        let hashes = match self.digests_with(&peer) {
            Digests::Whole => Vec::new(),
            Digests::ByBucket => step.inventory.bucket_hashes(&document, 0),
        };
        self.sessions.insert((peer, document), Session::Opening { session, half, buckets: hashes.len(), deadline });
        self.syncs.progress(document, peer, step.now);
        if hashes.is_empty() {
            step.send(peer, &Message::Open { document, session, salt: half });
        } else {
            let hashes = hashes.concat().into();
            step.compare(peer, &Comparison::Open { document, session, salt: half, hashes });
        }
    }

    /// Handles the start of a session by a peer, about a part of the document or all of it.
    pub(super) fn on_open(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        half: SaltHalf,
        part: Option<Part>,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        if step.inventory.holds(&document) && !step.inventory.accepts_from(&document, &from) {
            step.misbehaved(from, Misbehaviour::Foreign(document));
            return;
        }
        // If both sides started a session at the same time, that of the lower id continues.
        let key = (from, document);
        if self.sessions.get(&key).is_some_and(Session::is_mine) && self.me < from {
            return;
        }
        let answering = self
            .sessions
            .iter()
            .filter(|((of, document), session)| *of == from && *document != key.1 && !session.is_mine());
        if answering.count() >= SESSIONS_PER_PEER || !self.may_salt(&from, &document, part.as_ref(), step) {
            return;
        }
        if self.syncs.wait(&document, &from, step.now).is_some() {
            step.send(from, &Message::Close { document, session, lacking: Vec::new() });
            return;
        }
        let mut own = [0; 16];
        step.rng.fill_bytes(&mut own);
        let sides = Sides { initiator: from, initiator_half: half, responder: self.me, responder_half: own };
        let deadline = step.now.plus(self.limits.session_timeout);
        let set = salted(&sides, &document, part.as_ref(), step);
        self.sessions.insert(key, Session::Answering { session, set, rounds: 0, deadline });
        self.syncs.progress(document, from, step.now);
        match part {
            None => step.send(from, &Message::Accept { document, session, salt: own }),
            Some(Part { buckets: differing, .. }) => {
                step.compare(from, &Comparison::Accept { document, session, salt: own, differing });
            }
        }
    }

    /// Returns true if the peer's quota covers salting a document's ids. Peers can cause this work, so it counts like
    /// verifying statements.
    fn may_salt(
        &mut self,
        peer: &NodeId,
        document: &DocumentId,
        part: Option<&Part>,
        step: &Step<'_, impl Inventory, impl CryptoRng>,
    ) -> bool {
        let all = step.inventory.count(document);
        let count = part.map_or(all, |part| all * part.buckets.len() as u64 / part.of as u64);
        self.may_work(peer, 1 + count / IDS_PER_CHECK, step.now)
    }

    fn may_work(&mut self, peer: &NodeId, checks: u64, now: BootTime) -> bool {
        self.peers.get_mut(peer).is_some_and(|peer| peer.meter.checks.take(checks, now))
    }

    /// Handles the peer's acceptance of a session that this node started.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        theirs: SaltHalf,
        differing: Option<Vec<u16>>,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let key = (from, document);
        let (half, of) = match self.sessions.get(&key) {
            Some(Session::Opening { session: mine, half, buckets, .. }) if *mine == session => (*half, *buckets),
            Some(_) | None => return,
        };
        // The peer must answer by buckets if and only if it was asked about buckets.
        let part = differing.map(|buckets| Part { of, buckets });
        let fits = |part: &Part| part.buckets.last().is_none_or(|last| usize::from(*last) < part.of);
        if part.as_ref().map_or(of != 0, |part| of == 0 || !fits(part)) {
            return;
        }
        self.sessions.remove(&key);
        if !step.inventory.holds(&document) || !step.inventory.shares(&document, &from) {
            return;
        }
        if !self.may_salt(&from, &document, part.as_ref(), step) {
            return;
        }
        let sides = Sides { initiator: self.me, initiator_half: half, responder: from, responder_half: theirs };
        let refused = self.refused.barred(&document, step.inventory);
        let set = salted(&sides, &document, part.as_ref(), step).without(&refused);
        let first = Negentropy::borrowed(&set, self.limits.reconcile_bytes).and_then(|mut side| side.initiate());
        let Ok(ranges) = first else { return };
        let deadline = step.now.plus(self.limits.session_timeout);
        let (have, lack) = (BTreeSet::new(), BTreeSet::new());
        self.sessions.insert(key, Session::Asking { session, set, rounds: 0, have, lack, deadline });
        step.send(from, &Message::Ask { document, session, ranges });
    }

    /// Handles the initiator's ranges.
    pub(super) fn on_ask(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        ranges: &[u8],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let key = (from, document);
        let Some(Session::Answering { session: theirs, set, rounds, deadline }) = self.sessions.get_mut(&key) else {
            return;
        };
        let cost = 1 + set.len() as u64 / SUMS_PER_CHECK;
        let may = self.peers.get_mut(&from).is_some_and(|peer| peer.meter.checks.take(cost, step.now));
        if *theirs != session || !may {
            return;
        }
        *rounds += 1;
        *deadline = step.now.plus(self.limits.session_timeout);
        self.syncs.progress(document, from, step.now);
        if *rounds > self.limits.rounds {
            self.sessions.remove(&key);
            return;
        }
        let answer =
            Negentropy::borrowed(&*set, self.limits.reconcile_bytes).and_then(|mut side| side.reconcile(ranges));
        match answer {
            Ok(ranges) => step.send(from, &Message::Answer { document, session, ranges }),
            Err(error) => {
                self.sessions.remove(&key);
                step.misbehaved(from, Misbehaviour::Ranges { document, what: error.to_string() });
            }
        }
    }

    /// Handles the responder's ranges.
    pub(super) fn on_answer(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        ranges: &[u8],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let key = (from, document);
        let Some(Session::Asking { session: mine, set, rounds, have, lack, deadline }) = self.sessions.get_mut(&key)
        else {
            return;
        };
        if *mine != session {
            return;
        }
        let (mut have_now, mut lack_now) = (Vec::new(), Vec::new());
        let next = Negentropy::borrowed(&*set, self.limits.reconcile_bytes).and_then(|mut side| {
            side.set_initiator();
            side.reconcile_with_ids(ranges, &mut have_now, &mut lack_now)
        });
        if mutant::is(Mutant::ReconciliationEndsEarly) && matches!(next, Ok(None)) {
            (have_now, lack_now) = (Vec::new(), Vec::new());
        }
        have.extend(have_now);
        lack_now.retain(|id| !set.is_unwanted(id));
        lack.extend(lack_now.into_iter().map(|id| SaltedId(id.to_bytes())).take(LACKING + 1));
        // One id above the limit is enough to know that the list is too long.
        while lack.len() > LACKING + 1 {
            lack.pop_last();
        }
        *rounds += 1;
        *deadline = step.now.plus(self.limits.session_timeout);
        self.syncs.progress(document, from, step.now);
        match next {
            Ok(Some(ranges)) if *rounds < self.limits.rounds => {
                step.send(from, &Message::Ask { document, session, ranges });
            }
            Ok(_) => self.close(from, document, session, step),
            Err(error) => {
                self.sessions.remove(&key);
                step.misbehaved(from, Misbehaviour::Ranges { document, what: error.to_string() });
            }
        }
    }

    /// Closes a session: both differences are known, or as much of them as the maximum number of rounds allowed.
    fn close(
        &mut self,
        peer: NodeId,
        document: DocumentId,
        session: u64,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let key = (peer, document);
        let Some(Session::Asking { set, have, lack, .. }) = self.sessions.remove(&key) else { return };
        // An incomplete part of a large difference would arrive without its ancestors, so request nothing. Once the
        // peer has what it lacks, it holds more, starts a session itself and streams everything in order. But a peer that
        // refuses statements never holds more. Then request another part each time.
        let is_unchanged = |peer: &Peer| peer.lag.get(&document).is_some_and(|lag| lag.unchanged > 0);
        let difference = have.len() + lack.len();
        let is_too_much = lack.len() > LACKING && !self.peers.get(&peer).is_some_and(is_unchanged);
        let lacking: Vec<_> = if is_too_much { Vec::new() } else { lack.into_iter().take(LACKING).collect() };
        step.send(peer, &Message::Close { document, session, lacking });
        if let Some(lag) = self.peers.get_mut(&peer).and_then(|peer| peer.lag.get_mut(&document)) {
            let given = (!have.is_empty()).then_some(lag.summary.count);
            let same = given.is_some() && lag.given == given;
            lag.unchanged = if same { (lag.unchanged + 1).min(DOUBLINGS) } else { 0 };
            lag.given = given;
            lag.quiet_until = step.now.plus(Millis(QUIET.0 << lag.unchanged));
        }
        let have = set.originals(&have);
        self.stream((peer, document), session, have, difference, step);
    }

    /// Handles the end of a session. If the peer initiated it, this side now streams what the peer lacks. If this side
    /// initiated it, the peer declines for now, because it is about to get the same statements from another peer.
    pub(super) fn on_close(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        lacking: &[SaltedId],
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let key = (from, document);
        let set = match self.sessions.get(&key) {
            Some(Session::Answering { session: theirs, set, .. }) if *theirs == session => set,
            Some(Session::Opening { session: mine, .. }) if *mine == session => {
                self.sessions.remove(&key);
                self.syncs.ended(&document, &from);
                self.checks.insert(key, step.now.plus(QUIET));
                return;
            }
            Some(_) | None => return,
        };
        let ids = set.originals(&lacking.iter().map(|SaltedId(id)| Id::from_byte_array(*id)).collect());
        self.sessions.remove(&key);
        if ids.is_empty() || !step.inventory.holds(&document) || !step.inventory.shares(&document, &from) {
            return;
        }
        if self.may_work(&from, 1 + ids.len() as u64 / IDS_PER_CHECK, step.now) {
            let difference = ids.len();
            self.stream(key, session, ids, difference, step);
        }
    }

    /// Starts to send the statements `ids`. `difference` is the number of statements that either side is known to lack.
    fn stream(
        &mut self,
        (peer, document): (NodeId, DocumentId),
        session: u64,
        ids: BTreeSet<StatementId>,
        difference: usize,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let rest = Rest::Listed(causal_order(ids, &document, step.inventory).into_iter().peekable());
        let rechecks = difference > IN_FLIGHT || !self.syncs.is_changing(&document, step.now);
        self.streams.insert((peer, document), Stream { session, rest, state: Flow::Ready(step.now), rechecks });
        self.send_chunk(peer, document, step);
    }

    /// Sends the next chunk of a stream, or a summary after the last one.
    pub(super) fn send_chunk(
        &mut self,
        peer: NodeId,
        document: DocumentId,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let Some(mut stream) = self.streams.remove(&(peer, document)) else { return };
        if !step.inventory.holds(&document) || !step.inventory.shares(&document, &peer) {
            return;
        }
        if stream.rest.is_empty(step.inventory.count(&document)) {
            if stream.rechecks {
                self.send_summaries(peer, &[document], step);
            }
            return;
        }
        if self.may_serve(&peer, self.limits.chunk_bytes, step.now) {
            let statements = match &mut stream.rest {
                Rest::Listed(ids) => self.pack(ids, &document, step.inventory),
                Rest::Tail { next, .. } => {
                    let mut read = *next;
                    let ids = (*next..).map_while(|position| step.inventory.id_at(&document, position));
                    let mut ids = ids.inspect(|_| read += 1).peekable();
                    let statements = self.pack(&mut ids, &document, step.inventory);
                    let unsent = u64::from(ids.peek().is_some());
                    *next = read - unsent;
                    statements
                }
            };
            step.send(peer, &Message::Chunk { document, session: stream.session, statements });
            stream.state = Flow::Sent(step.now.plus(self.limits.session_timeout));
        } else {
            stream.state = Flow::Ready(step.now.plus(BUSY));
        }
        self.streams.insert((peer, document), stream);
    }

    /// Grants credit for the next chunk, as soon as its signatures may be verified. Half of the peer's burst stays free for
    /// its other messages, and its streams take turns. A turn depends on the size of the last chunk.
    pub(super) fn grant_credit(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        fresh: u64,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let is_kept = step.inventory.holds(&document) || step.inventory.is_incoming(&document);
        if is_kept {
            self.syncs.progress(document, from, step.now);
        }
        let statements = self.limits.chunk_statements as u64;
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let checks = &mut peer.meter.checks;
        let others = self.credits.iter().filter(|((of, other), _)| *of == from && *other != document);
        let turn = others.map(|(_, credit)| credit.due.plus(checks.time_for(credit.fresh))).max();
        let pause = checks.until(statements + checks.burst() / 2, step.now);
        // A stream that timed out would start again at the end of the queue.
        let longest = Millis(self.limits.session_timeout.0 / 2);
        let pause = turn.map_or(pause, |turn| pause.max(turn.since(step.now).min(longest)));
        let begins = |action: &Action| matches!(action, Action::Take(_, taken) if taken.document() == document);
        if pause == Millis(0) {
            step.send(from, &Message::Credit { document, session, fresh });
        } else if is_kept || step.actions.iter().any(begins) {
            self.credits.insert((from, document), Credit { session, fresh, due: step.now.plus(pause) });
        }
    }

    /// Grants the credits that are due.
    pub(super) fn send_credits(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let now = step.now;
        self.credits.retain(|(peer, document), Credit { session, fresh, due }| {
            let wait = *due > now;
            if !wait {
                step.send(*peer, &Message::Credit { document: *document, session: *session, fresh: *fresh });
            }
            wait
        });
    }

    /// Handles credit from a peer, which is ready for the next chunk. If the last one contained nothing new, the peer
    /// is getting the same statements from another node. Then the stream ends, and digests are compared again a little
    /// later.
    pub(super) fn on_credit(
        &mut self,
        from: NodeId,
        document: DocumentId,
        session: u64,
        fresh: u64,
        step: &mut Step<'_, impl Inventory, impl CryptoRng>,
    ) {
        let key = (from, document);
        let Some(stream) = self.streams.get_mut(&key) else { return };
        if stream.session != session || !matches!(stream.state, Flow::Sent(_)) {
            return;
        }
        if fresh == 0 && !stream.rest.is_empty(step.inventory.count(&document)) && !stream.rest.overlaps() {
            self.streams.remove(&key);
            self.checks.insert(key, step.now.plus(QUIET));
        } else {
            self.send_chunk(from, document, step);
        }
    }

    /// Continues streams that waited for their rate, and drops those whose peer does not answer.
    pub(super) fn send_streams(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let due: Vec<_> = self
            .streams
            .iter()
            .filter(|(_, stream)| stream.wake() <= step.now)
            .map(|(key, s)| (*key, s.state))
            .collect();
        for ((peer, document), state) in due {
            match state {
                Flow::Ready(_) => self.send_chunk(peer, document, step),
                Flow::Sent(_) => self.retry((peer, document), step.now),
            }
        }
    }

    /// Drops sessions whose peer does not answer.
    pub(super) fn expire_sessions(&mut self, step: &mut Step<'_, impl Inventory, impl CryptoRng>) {
        let due: Vec<_> =
            self.sessions.iter().filter(|(_, session)| session.deadline() <= step.now).map(|(key, _)| *key).collect();
        for key in due {
            self.retry(key, step.now);
        }
    }

    /// Drops the session and stream of a document with a peer, and compares digests again.
    fn retry(&mut self, key: (NodeId, DocumentId), now: BootTime) {
        self.streams.remove(&key);
        self.sessions.remove(&key);
        self.checks.insert(key, now);
    }
}

/// Returns the ids of a part of a document, or of all of it, hashed with a session's salt.
fn salted(
    sides: &Sides,
    document: &DocumentId,
    part: Option<&Part>,
    step: &Step<'_, impl Inventory, impl CryptoRng>,
) -> Salted {
    let ids = part.map_or_else(|| step.inventory.ids(document), |part| part.ids(document, step.inventory));
    Salted::new(sides, &ids, |id| step.inventory.height(document, id))
}
