//! Blocks: which statements of a document are final, and since when.
//!
//! A block consists of one statement, its *proposal*, and all ancestors of it. The document's [voters](super::voters)
//! agree on blocks one after another, in the same way as on epochs ([`crate::agreement`]). Who the voters are
//! for a block follows from the state after the previous one. All votes are statements, so the set of statements alone
//! determines which of them are final (I3).
//!
//! **Levels.** A block can raise the document's level ([`super::levels`]). From then on, the rules of that level apply, and
//! nodes of earlier versions do not serve the document.
//!
//! **The first block.** Nothing is final before it, so the holder of an old key could invent another history with its
//! own voters and first block. Therefore each node states once which first block it has, and trusts its own statement
//! from then on. Others trust the statements of nodes that they know ([`Blocks::trust_first_block`]). Without any such
//! statement, the first block is the one that the voters agreed on.
//!
//! When proposals take effect is in [`effect`], and what the admins can decide without voters that are lost is in
//! [`lost`]. [`transfers`] counts the votes for the successors of machines, and [`erasures`] finds when an erasure is final.

mod chain;
mod effect;
mod erasures;
mod lost;
mod outcomes;
pub(in crate::state) mod transfers;
mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use imbl::OrdMap;
use keymesh_wire::body::{BlockMessage, BlockStatement, Body, CommitteeSpec, Delegation, NewRoles};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::kinds::Object;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;

use super::changes::withdrawn_change;
use super::levels::FIRST_LEVEL;
use super::remembered_chain::RememberedChain;
use super::restores::Restores;
use super::rosters::Rosters;
use super::{Authority, Rule, Viewpoint};
use crate::archive::{Changes, DocumentArchive, Table, record};
use crate::state::TenantState;
use crate::state::epochs::EpochLog;
use crate::state::graph::{Graph, Index};
use crate::state::tenant::Root;
use chain::Chain;
pub(super) use effect::FRESH;
pub use erasures::{DESTROY_DELAY, ERASURE_NOTICE};
use outcomes::{Outcome, Outcomes};
use transfers::Transfers;
use votes::Votes;

/// The block number of statements that are in no block.
const OPEN: u32 = u32::MAX;

/// A block that the custodians agreed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// The statement that proposed it. The block consists of this statement and all its ancestors.
    pub proposal: StatementId,
    /// The time in the proposal.
    pub time: WallTime,
}

record!(Block { proposal, time });

/// The parties that decide for this replica which block of a document is the first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirstBlockTrust {
    /// The block that an operator authenticated for this node. It decides alone.
    pub pinned: Option<StatementId>,
    /// This node. Its own statement decides, once there is one.
    pub me: Option<NodeId>,
    /// Other nodes. The block counts that more than half of their statements name.
    pub others: Vec<NodeId>,
}

/// The blocks of one document, and what follows from them.
#[derive(Debug, Clone, Default)]
pub struct Blocks {
    trust: FirstBlockTrust,
    /// The level whose rules apply, once a block has raised it.
    level: Option<Level>,
    /// The time of the block since which [`Rule::BLOCKS_DECIDE_ERASURES`] applies.
    decides_erasures_since: Option<WallTime>,
    chain: Chain,
    /// The number of the block that is being settled.
    settling: Option<u32>,
    pub(super) outcomes: Outcomes,
    /// Final proposals that can still take effect.
    pub(super) waiting: BTreeSet<Index>,
    /// The committees that agree on the next block.
    voters: Vec<CommitteeSpec>,
    /// The committees that also can, because all members of a committee were declared lost.
    substitutes: Option<Vec<CommitteeSpec>>,
    /// The nodes that may vote for machines: the custodians of all roots after the last block.
    enrollers: BTreeSet<NodeId>,
    /// Statements by which nodes confirm that they hold the document.
    joins: Vec<(Index, NodeId)>,
    /// The highest level that each node confirmed.
    joined_level: BTreeMap<NodeId, Level>,
    /// The members and voters of the mesh.
    rosters: Rosters,
    /// Restrictions in no block. They are made final soon, so that no denial of their author can undo them. So are withdrawals
    /// from changes, votes for transfers and reports of need, because a block counts only final ones.
    urgent: BTreeSet<Index>,
    /// The admins after the last block. The value is true for suspended ones.
    admins: BTreeMap<PrincipalId, bool>,
    votes: BTreeMap<u32, Votes>,
    /// The number of statements in no block, except those about blocks.
    open: usize,
    /// The times at which roles, approvals, and signatures under proposals that replace voters end.
    ends: BTreeSet<WallTime>,
    /// True if a change has all its signatures and waits only for a block.
    is_awaited: bool,
    /// Custodians that were declared lost. The others can agree on the next block without them.
    lost: BTreeSet<NodeId>,
    transfers: Transfers,
    pub(super) restores: Restores,
    pub(super) remembered: RememberedChain,
}

// Only tenants have checkpoints, and they have no rosters.
record!(Blocks {
    level, decides_erasures_since, chain, settling, outcomes, waiting, voters, substitutes, enrollers, joins, joined_level,
    urgent, admins, votes, open, ends, is_awaited, lost, transfers, restores, remembered,
} without { trust, rosters });

impl Blocks {
    /// Returns the number of the last block, or 0 if there is none.
    pub fn number(&self) -> u32 {
        self.chain.number()
    }

    /// Returns the first block.
    pub fn first(&self) -> Option<&Block> {
        self.chain.first()
    }

    /// Returns the last block.
    pub fn last(&self) -> Option<&Block> {
        self.chain.last()
    }

    /// Returns true if this statement proposed a block of the document.
    pub(super) fn has_block(&self, proposal: &CheckedStatement) -> bool {
        let Some(Body::Block(BlockStatement { number, .. })) = proposal.body() else { return false };
        self.chain.block(*number).is_some_and(|block| block.proposal == proposal.id())
    }

    /// Returns the time of the last block before the one with this number, or zero if there is none.
    pub(super) fn time_before(&self, number: u32) -> WallTime {
        self.chain.block(number.saturating_sub(1).min(self.number())).map_or(WallTime(0), |block| block.time)
    }

    /// Returns the restores that the document followed.
    pub fn restores(&self) -> &Restores {
        &self.restores
    }

    /// Returns the level whose rules apply to the document.
    pub fn level(&self) -> Level {
        self.level.unwrap_or(FIRST_LEVEL)
    }

    /// Returns the committees that agree on the next block. Before the first one, the document's state determines them.
    pub fn voters(&self) -> &[CommitteeSpec] {
        self.substitutes.as_ref().unwrap_or(&self.voters)
    }

    /// Applies the rules of this level, unless the document has a higher one.
    pub(super) fn raise(&mut self, level: Option<Level>) {
        self.level = self.level.max(level);
        if self.has(Rule::BLOCKS_DECIDE_ERASURES) && self.decides_erasures_since.is_none() {
            self.decides_erasures_since = self.last().map(|last| last.time);
        }
    }

    pub(super) fn set_voters(&mut self, voters: Vec<CommitteeSpec>) {
        (self.voters, self.substitutes) = (voters, None);
    }

    pub(super) fn set_substitutes(&mut self, substitutes: Option<Vec<CommitteeSpec>>) {
        self.substitutes = substitutes;
    }

    /// Considers only final statements, or all again.
    pub(super) fn consider_only_final(&mut self, is_set: bool) {
        self.settling = is_set.then(|| self.number());
    }

    /// Returns the nodes that may vote for machines.
    pub fn enrollers(&self) -> &BTreeSet<NodeId> {
        &self.enrollers
    }

    /// Returns the nodes that have confirmed, in a block, that they hold the document.
    pub(super) fn joined(&self) -> BTreeSet<NodeId> {
        let joins = self.joins.iter().filter(|(index, _)| self.is_final(*index) && self.is_considered(*index));
        joins.map(|(_, node)| *node).collect()
    }

    /// Returns the admins after the last block who are not suspended.
    pub(super) fn active_admins(&self) -> impl Iterator<Item = PrincipalId> {
        self.admins.iter().filter(|(_, is_suspended)| !**is_suspended).map(|(admin, _)| *admin)
    }

    /// Returns true if `who` was an admin after the last block, and not suspended.
    pub(super) fn is_active_admin(&self, who: &PrincipalId) -> bool {
        self.admins.get(who) == Some(&false)
    }

    /// Returns the number of statements in no block, except those about blocks.
    pub fn open_statements(&self) -> usize {
        self.open
    }

    /// Returns true if a change has all its signatures and waits only for a block.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns the admins after the last block, including suspended ones.
    pub(super) fn admins(&self) -> impl Iterator<Item = &PrincipalId> {
        self.admins.keys()
    }

    /// Returns the time at which the next role, approval or signature ends. It ends only with a block after that time.
    pub fn next_end(&self) -> Option<WallTime> {
        let last = self.last()?.time;
        self.ends.range(last..).find(|end| **end > last).copied()
    }

    /// Returns the members and voters of the mesh after the last blocks that changed them.
    pub(in crate::state) fn rosters(&self) -> &Rosters {
        &self.rosters
    }

    /// Returns what `node` has to confirm and has not confirmed yet: the first block, or the document's level.
    pub fn unconfirmed(&self, node: &NodeId) -> Option<BlockMessage> {
        let has_stated = self.votes.get(&1).is_some_and(|votes| votes.holds.contains_key(node));
        let first = self.chain.first().filter(|_| !has_stated);
        let has_joined = self.level.is_none_or(|level| self.joined_level.get(node) >= Some(&level));
        match (first, self.level) {
            (Some(first), _) => Some(BlockMessage::Hold { block: first.proposal }),
            (None, Some(level)) if !has_joined => Some(BlockMessage::Join { level }),
            _ => None,
        }
    }

    /// Returns true if statements wait for a block that a new vote or confirmation can make due.
    pub(super) fn may_be_awaited(&self) -> bool {
        !self.urgent.is_empty() || self.joins.iter().any(|(index, _)| !self.is_final(*index))
    }

    /// Returns the voters that were declared lost.
    pub fn lost(&self) -> &BTreeSet<NodeId> {
        &self.lost
    }

    /// Returns the number of the block in which a proposal took effect.
    pub(super) fn took_effect_in(&self, index: Index) -> Option<u32> {
        self.outcomes.recent(index).or_else(|| Some(self.outcome(index)?.block))
    }

    /// Returns true if a proposal has taken effect in a block.
    pub(super) fn is_in_effect(&self, index: Index) -> bool {
        self.took_effect_in(index).is_some()
    }

    /// Returns how a statement took effect, if it is a proposal that did so before the last archiving.
    pub(super) fn outcome(&self, index: Index) -> Option<Outcome> {
        self.outcomes.kept(index).or_else(|| self.chain.archive_of(index)?.get(Table::Outcomes.at(&index)))
    }

    /// Returns the archived endorsements of a proposal. Only a proposal in effect has any.
    pub(super) fn archived_endorsements(&self, proposal: Index) -> impl Iterator<Item = Index> + use<> {
        let archive = self.chain.archive().filter(|_| self.is_in_effect(proposal));
        archive.map(|archive| archive.keys(Table::Endorsements.at(&proposal))).into_iter().flatten()
    }

    /// Returns true if the statement is final.
    pub fn is_final(&self, index: Index) -> bool {
        self.chain.finals().contains(&index)
    }

    /// Returns the number of final statements.
    pub(in crate::state) fn final_statements(&self) -> usize {
        self.chain.finals().count()
    }

    /// Returns the time of the block that made a statement final.
    pub fn time_of(&self, index: Index) -> Option<WallTime> {
        self.chain.block(self.since(index)).map(|block| block.time)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.number() == 0
    }

    /// Sets who decides which block is the first.
    pub(super) fn trust_first_block(&mut self, trust: FirstBlockTrust) {
        self.trust = trust;
    }

    pub(in crate::state) fn trust(&self) -> &FirstBlockTrust {
        &self.trust
    }

    /// Returns the number of the block that made a statement final. For a statement in no block, it is higher than all
    /// others.
    pub(in crate::state) fn since(&self, index: Index) -> u32 {
        self.chain.since(index)
    }

    /// Returns true if a statement counts now. While a block is settled, only statements in it or in earlier blocks do.
    pub(super) fn is_considered(&self, index: Index) -> bool {
        // The block that is being settled is the last one.
        self.settling.is_none() || self.is_final(index)
    }

    /// Returns true if statements that widen rights wait for a block, which they do after the first one.
    fn widening_needs_block(&self) -> bool {
        self.settling.map_or(!self.is_empty(), |block| block > 1)
    }

    /// Records the votes on blocks among new statements, and the times at which new roles and approvals end.
    pub(super) fn record(&mut self, graph: &Graph, new: Range<Index>) {
        for index in new {
            let statement = &graph.entries()[index].statement;
            if statement.signed_body().is_some_and(Body::is_urgent) || withdrawn_change(graph, index).is_some() {
                self.urgent.insert(index);
            }
            match statement.body() {
                Some(Body::Block(block)) => {
                    self.record_message(index, statement, block);
                    continue;
                }
                Some(Body::Delegate(Delegation { until, .. }) | Body::AssignRoles(NewRoles { until, .. })) => {
                    self.ends.extend(*until);
                }
                Some(Body::Approve(approval)) => {
                    self.ends.insert(approval.until);
                }
                _ => {}
            }
            self.open += 1;
        }
    }

    fn record_message(&mut self, index: Index, statement: &CheckedStatement, block: &BlockStatement) {
        let (id, author, number) = (statement.id(), statement.author(), block.number);
        match &block.act {
            BlockMessage::Hold { block: restore } if number > 1 => self.restores.confirm(author, *restore),
            BlockMessage::Hold { .. } => self.joins.push((index, author)),
            BlockMessage::Join { level } => {
                self.joins.push((index, author));
                let known = self.joined_level.entry(author).or_insert(*level);
                *known = (*known).max(*level);
            }
            BlockMessage::Members { roster } => self.rosters.record(number, author, *roster, id),
            BlockMessage::Propose { .. }
            | BlockMessage::Prepare { .. }
            | BlockMessage::Commit { .. }
            | BlockMessage::Raise { .. } => {}
        }
        if number > self.number() || number == 1 {
            self.votes.entry(number).or_default().record(id, author, &block.act);
        }
    }

    /// Returns the trusted nodes that have stated their first block.
    pub(super) fn trusted_holders(&self) -> impl Iterator<Item = &NodeId> {
        let holds = self.votes.get(&1).map(|votes| &votes.holds);
        self.trust.others.iter().filter(move |node| holds.is_some_and(|holds| holds.contains_key(*node)))
    }

    /// Returns the block or restore that this node followed next in an earlier evaluation.
    pub(super) fn remembered_next(&self) -> Option<StatementId> {
        let next = self.remembered.following()?;
        // If an operator authenticated another first block, the node leaves the chain.
        let is_left = self.is_empty() && self.trust.pinned.is_some_and(|pinned| pinned != next);
        (!is_left).then_some(next)
    }

    /// Moves old blocks to the archive, with what is known about the `moved` statements. The document has `len` statements.
    pub(super) fn move_to(&mut self, len: usize, moved: &BTreeSet<Index>, changes: &mut Changes) {
        self.chain.move_to(len, moved, changes);
        self.remembered.forget_followed();
        self.ends = self.ends.split_off(&self.time_before(OPEN));
    }

    /// Reads archived blocks from here.
    pub(super) fn read_from(&mut self, archive: &DocumentArchive) {
        self.chain.read_from(archive);
    }

    /// Returns true if the first block was decided earlier or by the trusted nodes, and it is here, but not settled yet.
    pub(super) fn is_first_known(&self, graph: &Graph) -> bool {
        let first = || self.remembered_next().or_else(|| self.trusted_first());
        self.is_empty() && first().is_some_and(|first| graph.contains(&first))
    }
}

impl Authority<'_> {
    /// Returns the statements that are in no block.
    pub(in crate::state) fn open(&self) -> Vec<Index> {
        self.blocks.chain.finals().missing(self.graph.len())
    }

    /// Returns the statements before `until` whose results can still change: statements in no block, pending
    /// proposals, and their steps.
    pub(super) fn unsettled(&self, until: Index) -> Vec<Index> {
        let open = self.blocks.chain.finals().missing(until);
        let steps = self.index.changes.current().filter(|index| self.blocks.is_final(*index));
        open.into_iter().chain(self.blocks.waiting.iter().copied()).chain(steps).collect()
    }

    /// Returns the tenant's roots according to all statements that count now.
    pub(super) fn roots(&self) -> OrdMap<RootId, Root> {
        self.roots_if(self.blocks.level(), self.lost())
    }

    /// Like [`Authority::roots`], under the rules of this level and with these lost custodians.
    pub(super) fn roots_if(&self, level: Level, lost: BTreeSet<NodeId>) -> OrdMap<RootId, Root> {
        let considered = self.index.about_roots.iter().copied().filter(|index| self.blocks.is_considered(*index));
        let counting: Vec<Index> = considered.clone().filter(|index| self.is_effective(*index)).collect();
        let logs = EpochLog::among(self.graph, (&lost, &self.earlier_losses(level)), &self.recoveries(), considered);
        TenantState::roots_by(self.graph, &counting, &logs, &self.succession(), (level, lost))
    }

    /// Makes the statements of a block final, evaluates them, and lets proposals take effect.
    pub(super) fn settle(&mut self, proposal: Index) {
        let new = self.make_final(proposal);
        let number = self.blocks.number();
        self.held.to_mut().index.note_final(self.graph, number, &new);
        self.evaluate_open(&new, &new);
        self.take_effect(number, &new);
        self.confirm_transfers(number, &new);
        // The block's statements were evaluated by the rules of its time. Only later ones follow those of a new level.
        let body = |index: Index| self.graph.entries()[index].statement.body();
        let raised = match body(proposal) {
            Some(Body::Block(BlockStatement { act: BlockMessage::Raise { level, .. }, .. })) => {
                Some(*level.min(&self.adopted_level()))
            }
            _ => None,
        };
        let moves_custody = new.iter().any(|index| body(*index).is_some_and(is_about_custody));
        self.held.to_mut().blocks.raise(raised);
        self.add_ends_of_signatures();
        if moves_custody || raised.is_some() || self.placed.is_empty() {
            self.update_voters();
        }
        let blocks = &mut self.held.to_mut().blocks;
        blocks.urgent.retain(|index| !blocks.chain.finals().contains(index));
        blocks.settling = None;
        blocks.votes.retain(|of, _| *of > number || *of == 1);
        self.update_lost();
    }

    /// Adds a block, and makes its statements final. Returns those that were not final before.
    fn make_final(&mut self, proposal: Index) -> Vec<Index> {
        let (graph, blocks) = (self.graph, &mut self.held.to_mut().blocks);
        let id = graph.entries()[proposal].statement.id();
        if let Some(substitutes) = blocks.substitutes.take()
            && !blocks.certified(&blocks.voters).contains(&id)
        {
            blocks.voters = substitutes;
        }
        let new = blocks.chain.push(graph, proposal);
        let is_about_blocks = |index: &Index| matches!(graph.entries()[*index].statement.body(), Some(Body::Block(_)));
        let others = new.iter().filter(|index| !is_about_blocks(index)).count();
        blocks.open = blocks.open.saturating_sub(others);
        blocks.settling = Some(blocks.number());
        blocks.remembered.follow(id);
        new
    }

    /// Determines who agrees on the next block, and who votes for machines.
    fn update_voters(&mut self) {
        let (voters, enrollers) = (self.next_voters(self.blocks.level()), self.custodians_of_all_roots());
        let number = self.blocks.number();
        let roster = self.new_roster(number, &voters);
        let operators = self.new_operators(number, roster.as_ref());
        let blocks = &mut self.held.to_mut().blocks;
        blocks.rosters.push(roster, operators);
        (blocks.voters, blocks.enrollers) = (voters, enrollers);
    }

    fn custodians_of_all_roots(&self) -> BTreeSet<NodeId> {
        let roots = if self.placed.is_empty() { OrdMap::new() } else { self.roots() };
        let committees = roots.values().flat_map(|root| &root.committees);
        committees.flat_map(|committee| committee.spec.members.clone()).collect()
    }

    /// Returns the time of the last block, which decides whether a right has ended.
    pub fn now(&self) -> WallTime {
        self.time_at(Viewpoint::End)
    }

    /// Returns the time that decides at `at` whether a right has ended: that of the last block before it, or the time
    /// that the statement claims.
    pub(super) fn time_at(&self, at: Viewpoint<'_>) -> WallTime {
        match at {
            Viewpoint::Before(later) if self.as_claimed => self.graph.entries()[later].statement.time(),
            Viewpoint::Before(later) => self.blocks.time_before(self.blocks.since(later)),
            Viewpoint::New(_, claimed) if self.as_claimed => claimed,
            Viewpoint::With(_) | Viewpoint::New(..) | Viewpoint::End => self.blocks.time_before(OPEN),
        }
    }

    /// Returns true if a statement is kept although its author has lost the right to it: it creates or revokes
    /// something, and its author had the right according to its ancestors.
    pub(super) fn is_late_work(&self, statement: &CheckedStatement, body: &Body, at: Viewpoint<'_>) -> bool {
        if !body.rights().is_kept_late || !self.blocks.widening_needs_block() {
            return false;
        }
        let claimed = Authority { as_claimed: true, ..Authority::made(self.graph, &self.held) };
        claimed.entitled(statement, body, at)
    }
}

/// Returns true if statements of this kind can change who the custodians are.
fn is_about_custody(body: &Body) -> bool {
    matches!(body.properties().object, Object::Root | Object::Proposal)
}
