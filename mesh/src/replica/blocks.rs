//! Blocks: this node's votes when the voters of a document agree on which statements are final.
//!
//! The leader of a ballot proposes all statements that it has, and the others vote by the rules of
//! [`crate::agreement`]. A block is made at once if a change or a restriction waits for it or if many statements
//! are open, and otherwise after some time. Without new statements, there is no block.
//!
//! Voters do not trust the leader. They refuse a block that is not due, that has a false time, or that leaves out what
//! they have held for a while. What stops an erasure has to be in its final block, however briefly they have held it. After some
//! seconds, the next voter leads.
//!
//! **Levels.** The first block, and one that raises the document's level, wait while a node of the document announces a
//! lower level. A node that is down does not prevent a rise to [`BASE_LEVEL`], because every supported version has that.
//! Each voter decides for itself, so a quorum of them must agree. A first block must contain everything that a voter knows,
//! because statements outside of it are evaluated by the rights that it makes final.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::api::FinalityConditions;
use keymesh_wire::body::{BlockMessage, BlockStatement, Body, CommitteeSpec};
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::suite::{BASE_LEVEL, LEVEL, Level};
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};

use super::announcement::Announcement;
use crate::agreement::{Agreement, Ballot};
use crate::custody::ballots::BallotTimer;
use crate::local_node::{LocalNode, Rises};
use crate::mutant::{self, Mutant};
use crate::state::authority::{EVERY_DOCUMENT, Rule};
use crate::state::{Document, TenantState};
use crate::step::{Channel, Context, Effect};

/// The first level with blocks, in tenants with a root.
const KNOWS_BLOCKS: Level = Level(2);
/// Minimum time between two blocks of a document.
const MIN_INTERVAL: Millis = Millis(100);
/// Time after which a block is made even if nothing waits for its statements.
const MAX_DELAY: Millis = Millis::seconds(600);
/// Minimum time between two blocks that only end roles or approvals, or advance erasures. Many such times can follow each other.
const MIN_END_INTERVAL: Millis = Millis::seconds(10);
/// Maximum time until a node computes again when a right ends, because wall clocks can be changed.
const MAX_SLEEP: Millis = Millis::seconds(3600);
/// Number of open statements for which a block is made at once.
const FULL_BLOCK: usize = 1024;
/// Statements younger than this may be missing from the first block, because some voters may not have them yet.
const IN_FLIGHT: Millis = Millis::seconds(60);
/// Time after which a voter refuses a block that leaves out a change or a restriction that it holds.
const OMISSION_TOLERANCE: Millis = Millis::seconds(5);
/// Time after which a node that was never reached does not delay the first block.
const SILENT_NODE_TIMEOUT: Millis = Millis::seconds(10);
/// Number of blocks of one document within [`FAST_WINDOW`] that are made at once. Each block costs every node some
/// kilobytes, and anyone with a role can make blocks urgent.
const FAST_BLOCKS: u32 = 300;
/// See [`FAST_BLOCKS`].
const FAST_WINDOW: Millis = Millis::seconds(600);
/// Time between urgent blocks beyond [`FAST_BLOCKS`].
const SLOW_INTERVAL: Millis = Millis::seconds(10);

/// This node's part in the agreement on one block.
#[derive(Debug)]
struct BlockSession {
    number: u32,
    /// The time at which the previous block was settled or this node learned of the document.
    since: BootTime,
    /// The ballot, once there is something to vote on.
    timer: Option<BallotTimer>,
    /// The ballot that each other voter announced last.
    announced: BTreeMap<NodeId, Ballot>,
    wake: Option<BootTime>,
    /// The statements that wait for this block, with the time at which this node first had them.
    awaited: BTreeMap<StatementId, BootTime>,
}

impl BlockSession {
    fn new(number: u32, now: BootTime) -> Self {
        Self { number, since: now, timer: None, announced: BTreeMap::new(), wake: None, awaited: BTreeMap::new() }
    }

    /// Updates the statements that wait for this block.
    fn update_awaited(&mut self, document: &Document, now: BootTime) {
        let awaited: BTreeSet<StatementId> = document.awaited().into_iter().collect();
        self.awaited.retain(|id, _| awaited.contains(id));
        awaited.into_iter().for_each(|id| {
            self.awaited.entry(id).or_insert(now);
        });
    }
}

/// The number of blocks of a document since a time.
type Recent = (u32, BootTime);

/// The blocks that this node helps to make.
#[derive(Debug)]
pub(crate) struct Blocks {
    /// The levels that peers announced.
    levels: BTreeMap<NodeId, Level>,
    sessions: BTreeMap<DocumentId, BlockSession>,
    recent: BTreeMap<DocumentId, Recent>,
    started: BootTime,
}

impl Blocks {
    pub(crate) fn new(now: BootTime) -> Self {
        Self { levels: BTreeMap::new(), sessions: BTreeMap::new(), recent: BTreeMap::new(), started: now }
    }

    /// Records the level that a peer announced.
    pub(crate) fn on_peer_level(&mut self, node: &mut LocalNode, peer: NodeId, level: Level) {
        self.levels.insert(peer, level);
        if node.config.rises != Rises::Never {
            node.refolded.extend(node.document_store.all().map(Document::id));
        }
    }

    /// Records the ballot that a voter announced for the next block.
    pub(crate) fn on_announcement(
        &mut self,
        node: &LocalNode,
        from: NodeId,
        announcement: Announcement,
        now: BootTime,
    ) {
        let Announcement { document, number, ballot } = announcement;
        let Some(session) = self.sessions.get_mut(&document).filter(|session| session.number == number) else { return };
        let voters = node.document_store.document(&document).map(Document::voters).unwrap_or_default();
        if voters.iter().any(|committee| committee.members.contains(&from)) {
            session.announced.insert(from, ballot);
            // The delay limits the work that many announcements cause.
            session.wake = session.wake.map(|wake| wake.min(now.plus(MIN_INTERVAL)));
        }
    }

    /// Returns the next time at which this node must act on a block without receiving a statement.
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        self.sessions.values().filter_map(|session| session.wake).min()
    }

    /// Continues the blocks that are due.
    pub(crate) fn tick(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        let due = self.sessions.iter_mut().filter(|(_, session)| session.wake.is_some_and(|wake| cx.now.boot >= wake));
        let due = due.map(|(id, session)| {
            session.wake = None;
            *id
        });
        for id in due.collect::<Vec<_>>() {
            self.make_block(node, id, cx);
        }
    }

    /// Publishes this node's next statement about the next block, if there is one. Every new statement about blocks
    /// leads to another call.
    pub(crate) fn make_block(&mut self, node: &mut LocalNode, id: DocumentId, cx: &mut Context<'_>) {
        let Some(document) = node.document_store.document(&id) else { return };
        if document.above().is_some() || document.awaits_first_block() || node.is_fenced(&id.into()) {
            return;
        }
        let number = document.blocks().number() + 1;
        if let Some(confirmation) = document.unconfirmed(&node.me) {
            node.author(id, &Body::Block(confirmation), cx);
            return;
        }
        let voters = document.voters();
        if !voters.iter().any(|committee| committee.members.contains(&node.me)) {
            self.sessions.remove(&id);
            return;
        }
        let session = self.sessions.entry(id).or_insert_with(|| BlockSession::new(number, cx.now.boot));
        if session.number != number {
            *session = BlockSession::new(number, cx.now.boot);
            let recent = self.recent.entry(id).or_insert((0, cx.now.boot));
            if cx.now.boot.since(recent.1) >= FAST_WINDOW {
                *recent = (0, cx.now.boot);
            }
            recent.0 += 1;
        }
        session.update_awaited(document, cx.now.boot);
        let since = session.since;
        let Some(agreement) = document.blocks().agreement(&voters) else { return };
        let (due, raise) = self.block_due(node, document, since, cx.now.boot);
        // A right ends, and an erasure advances, with the first block after its time.
        let until = |end: WallTime| cx.now.boot.plus(Millis(end.0.saturating_sub(cx.now.wall.0)));
        let end = document.next_timed_block().map(|end| until(end).max(since.plus(MIN_END_INTERVAL)));
        let at = due.into_iter().chain(end).min();
        let Some(session) = self.sessions.get_mut(&id) else { return };
        // Each voter must allow the first block itself. For later ones, it joins when another voter has proposed one that
        // it accepts. Otherwise, a proposal without reason would keep all voters busy.
        let is_due = at.is_some_and(|at| cx.now.boot >= at);
        let vote = VoteContext { document, session, agreement: &agreement, raise, now: cx.now };
        let has_voted = agreement.latest_ballot(node.me).is_some();
        let has_begun = number > 1 && (has_voted || agreement.proposed().iter().any(|block| vote.accepts(node, block)));
        if !is_due && !has_begun {
            session.wake = at.map(|at| at.min(cx.now.boot.plus(MAX_SLEEP)));
            return;
        }
        let before = session.timer.unwrap_or_else(|| BallotTimer::of_block(cx.now.boot));
        let timer = before.paced(&agreement, node.me, &session.announced, cx.now.boot);
        (session.timer, session.wake) = (Some(timer), Some(timer.ends()));
        if let Some(ballot) = timer.to_announce(&before) {
            announce(Announcement { document: id, number, ballot }, &voters, node.me, cx);
        }
        let ballot = timer.ballot();
        let vote = VoteContext { document, session, agreement: &agreement, raise, now: cx.now };
        if let Some(act) = vote.next_message(node, ballot) {
            // A block must be later than the previous one, even if that had a time ahead of this node's clock.
            let last = document.blocks().last().map_or(WallTime(0), |last| last.time);
            let time = if act.is_new_block() { cx.now.wall.max(last.plus(Millis(1))) } else { cx.now.wall };
            node.author_at(id, &Body::Block(BlockStatement { number, act }), time, cx);
        }
    }

    /// Returns the conditions under which this node agrees to a block that needs software of this level.
    fn readiness(&self, node: &LocalNode, document: &Document, level: Level) -> Readiness {
        let is_adopted = document.authority().adopted_level() > EVERY_DOCUMENT;
        if node.config.rises == Rises::Never || node.config.rises == Rises::WhenAdopted && !is_adopted {
            return Readiness::Never;
        }
        let learned = self.sessions.get(&document.id()).map_or(node.last_step.boot, |session| session.since);
        let (mut since, mut missing) = (self.started, Vec::new());
        for other in document.state().serving_nodes().into_iter().filter(|other| *other != node.me) {
            match self.levels.get(&other) {
                Some(known) if *known >= level => {}
                None if level <= BASE_LEVEL && document.blocks().number() > 0 => {}
                // It may have statements that belong into the first block.
                None if level <= BASE_LEVEL => since = learned.plus(SILENT_NODE_TIMEOUT),
                Some(_) | None => missing.push(other),
            }
        }
        if missing.is_empty() { Readiness::At(since) } else { Readiness::Missing(missing) }
    }

    /// Returns the time from which on this node agrees to such a block, unless it waits for other nodes.
    fn ready_at(&self, node: &LocalNode, document: &Document, level: Level) -> Option<BootTime> {
        match self.readiness(node, document, level) {
            Readiness::At(at) => Some(at),
            Readiness::Never | Readiness::Missing(_) => None,
        }
    }

    /// Returns the conditions that must be met before the rights in a document become final, or `None` if they are
    /// final.
    pub(crate) fn awaited_rights(&self, node: &LocalNode, document: &Document) -> Option<FinalityConditions> {
        if document.blocks().number() > 0 {
            return None;
        }
        let is_with_root = document.tenant().is_some_and(|tenant| tenant.live_root().is_some());
        let readiness = match self.readiness(node, document, EVERY_DOCUMENT) {
            Readiness::Missing(_) if is_with_root => self.readiness(node, document, KNOWS_BLOCKS),
            other => other,
        };
        Some(match readiness {
            Readiness::Never => FinalityConditions::default(),
            Readiness::Missing(missing) => FinalityConditions { missing, at: None },
            Readiness::At(at) => {
                let Now { wall, boot } = node.last_step;
                FinalityConditions { missing: Vec::new(), at: Some(wall.plus(Millis(at.0.saturating_sub(boot.0)))) }
            }
        })
    }

    /// Returns when the next block is due, and the highest level to which it can raise the document.
    fn block_due(
        &self,
        node: &LocalNode,
        document: &Document,
        since: BootTime,
        now: BootTime,
    ) -> (Option<BootTime>, Option<Level>) {
        let blocks = document.blocks();
        let is_first = blocks.number() == 0;
        let next = Level(blocks.level().0 + 1).max(EVERY_DOCUMENT);
        let levels = (next.0..=LEVEL.min(document.authority().adopted_level()).0).map(Level);
        let ready: Vec<(BootTime, Level)> =
            levels.filter_map(|level| Some((self.ready_at(node, document, level)?, level))).collect();
        let raised_at = ready.iter().map(|(at, _)| *at).min();
        let raise = ready.iter().filter(|(at, _)| now >= *at).map(|(_, level)| *level).max();
        if is_first {
            let has_root = document.tenant().is_some_and(|tenant| tenant.live_root().is_some());
            let plain = || has_root.then(|| self.ready_at(node, document, KNOWS_BLOCKS)).flatten();
            return (raised_at.or_else(plain), raise);
        }
        let pace = match self.recent.get(&document.id()) {
            Some((count, from)) if *count > FAST_BLOCKS && now.since(*from) < FAST_WINDOW => SLOW_INTERVAL,
            _ => MIN_INTERVAL,
        };
        let is_urgent = blocks.is_awaited()
            || document.authority().has_late_restriction()
            || document.tenant().is_some_and(|tenant| moves_custody(document, tenant));
        let after = match document.open_statements() {
            _ if is_urgent => Some(pace),
            0 => None,
            many if many >= FULL_BLOCK => Some(pace),
            _ => Some(MAX_DELAY),
        };
        let due = after.map(|after| since.plus(after));
        (due.into_iter().chain(raised_at.map(|at| at.max(since.plus(MIN_INTERVAL)))).min(), raise)
    }
}

/// Sends an announcement to the other voters.
fn announce(announcement: Announcement, voters: &[CommitteeSpec], me: NodeId, cx: &mut Context<'_>) {
    let voters: BTreeSet<NodeId> = voters.iter().flat_map(|committee| &committee.members).copied().collect();
    for to in voters.into_iter().filter(|voter| *voter != me) {
        cx.step.effects.push(Effect::Send { to, channel: Channel::Ballots, frame: announcement.to_frame() });
    }
}

/// The conditions under which this node agrees to a block that changes which software can serve a document.
enum Readiness {
    /// It is configured to agree to none.
    Never,
    /// These nodes must first run software that supports it.
    Missing(Vec<NodeId>),
    /// It agrees from this time on.
    At(BootTime),
}

/// What a voter considers before it proposes a block or votes for one.
struct VoteContext<'v> {
    document: &'v Document,
    session: &'v BlockSession,
    agreement: &'v Agreement<NodeId, StatementId>,
    /// The level to which this node would raise the document.
    raise: Option<Level>,
    now: Now,
}

impl VoteContext<'_> {
    /// Returns what this node signs next in its ballot, if anything: a proposal if it leads the ballot, otherwise a
    /// vote.
    fn next_message(&self, node: &LocalNode, ballot: Ballot) -> Option<BlockMessage> {
        if self.agreement.leader(ballot) == Some(node.me) && !self.agreement.has_proposed(ballot) {
            return Some(self.proposal(ballot));
        }
        self.agreement.open_ballots(node.me, ballot).find_map(|ballot| {
            let block = self.agreement.may_prepare(node.me, ballot).filter(|block| self.accepts(node, block));
            let prepare = block.map(|block| BlockMessage::Prepare { ballot, block });
            let commit =
                || self.agreement.may_commit(node.me, ballot).map(|block| BlockMessage::Commit { ballot, block });
            prepare.or_else(commit)
        })
    }

    /// Returns the leader's proposal: a block that was prepared in an earlier ballot, or else a new one.
    fn proposal(&self, ballot: Ballot) -> BlockMessage {
        match (self.agreement.to_propose(None, |_| true), self.raise) {
            (Some(earlier), _) => {
                BlockMessage::Propose { ballot, block: Some(earlier.value), prepared: earlier.prepared }
            }
            (None, Some(level)) => BlockMessage::Raise { ballot, level },
            (None, None) => BlockMessage::Propose { ballot, block: None, prepared: None },
        }
    }

    /// Returns true if an honest voter may vote for this block.
    fn accepts(&self, node: &LocalNode, block: &StatementId) -> bool {
        let Some(proposal) = self.document.graph().get(block) else { return false };
        let Some(Body::Block(BlockStatement { number, act })) = proposal.body() else { return false };
        if *number != self.session.number || !act.is_new_block() {
            return false;
        }
        // A quorum has already accepted a block that was prepared. If it became too old meanwhile, refusing it now could
        // stop all voters that are locked on it.
        if self.agreement.highest_prepared(|value| value == *block).is_some() {
            return true;
        }
        let raises_rightly = match act {
            BlockMessage::Raise { level, .. } => self.raise.is_some_and(|mine| *level <= mine),
            _ => true,
        };
        let last = self.document.blocks().last();
        let next = last.map(|last| last.time.plus(Millis(1)));
        let is_later = next.is_none_or(|next| proposal.time() >= next);
        let tolerance = node.config.clock_tolerance;
        let is_timely = proposal.time().distance(self.now.wall) <= tolerance || Some(proposal.time()) == next;
        raises_rightly && is_later && is_timely && self.is_complete(block, proposal.time())
    }

    /// Returns true if the block contains what it must contain, and is not made for nothing.
    fn is_complete(&self, block: &StatementId, time: WallTime) -> bool {
        if self.session.number == 1 {
            return !self.document.leaves_out(block, WallTime(time.0.saturating_sub(IN_FLIGHT.0)));
        }
        let held = self.session.awaited.iter().filter(|(_, since)| self.now.boot.since(**since) >= OMISSION_TOLERANCE);
        let held: Vec<StatementId> = held.map(|(id, _)| *id).collect();
        let is_timed = self.document.next_timed_block().is_some_and(|due| due <= time);
        // The last block itself can have completed a proposal, by adding an admin who had signed it, or by lowering the endorsements.
        let settles = || {
            let authority = self.document.authority();
            authority.has_late_restriction() || self.document.open_statements() == 0 && authority.has_late_agreement()
        };
        let is_needed = self.raise.is_some() || is_timed || self.document.adds_to_blocks(block) || settles();
        let has_all = || self.document.contains_all(block, &held) && !self.document.omits_objection(block, time);
        is_needed && (has_all() || mutant::is(Mutant::OmissionAccepted))
    }
}

/// Returns true if the custodians are not those after the last block, so that new ones cannot vote yet.
fn moves_custody(document: &Document, tenant: &TenantState) -> bool {
    let specs = tenant.roots.values().flat_map(|root| &root.committees).map(|committee| &committee.spec);
    let members = |spec: &CommitteeSpec| spec.members.clone();
    let custodians: BTreeSet<NodeId> = specs.flat_map(members).collect();
    // A reshare keeps that set if it changes only the threshold, or if another root has the same nodes.
    let has_former_voters = || document.authority().has_former_voters(tenant) && document.open_statements() > 0;
    document.blocks().has(Rule::ENROLLERS_VOTE) && (custodians != *document.blocks().enrollers() || has_former_voters())
}
