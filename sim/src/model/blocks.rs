//! Blocks: the statements that a document's voters made final, derived from the documented rules with plain sets.
//!
//! A block consists of one statement and all its ancestors. Statements in a block are evaluated by earlier blocks and
//! by what their authors had seen. What widens rights takes effect in a block and needs the admins of that time.
//!
//! A block can raise the document to level 3, and to a higher one if its admins adopted that. Its own statements are still
//! evaluated by the earlier rules.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{BlockMessage, Body, CommitteeSpec};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::kinds::Object;
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;

use super::epochs::is_agreed;
use super::facts::{Facts, Root};
use super::restores::{self, Restored};
use super::rights::{Memory, Rights, widens};
use super::statement_log::{Set, StatementLog};

/// Time for which a signature counts for a pending change: 30 days.
const FRESH: u64 = 30 * 24 * 3600 * 1000;
/// The same for a change that replaces voters: 7 days.
const RECENT: u64 = 7 * 24 * 3600 * 1000;

/// The combined result of all blocks up to one.
#[derive(Debug, Clone, Default)]
pub struct Settled {
    /// All final statements.
    pub finals: Set,
    /// The number of the block that made each statement final.
    pub since: BTreeMap<usize, usize>,
    /// The valid statements. The value is true for late ones.
    pub counting: BTreeMap<usize, bool>,
    /// Statements that were valid, or would have been without a denial.
    pub ever: BTreeSet<usize>,
    /// For each proposal in effect, the number of the block in which it took effect.
    pub effect: BTreeMap<usize, usize>,
    /// Proposals that can take effect in a later block.
    pub waiting: BTreeSet<usize>,
    /// The admins. The value is true for suspended ones.
    pub admins: BTreeMap<PrincipalId, bool>,
    /// True if a block has raised the document to level 3.
    pub is_at_level_3: bool,
    /// The same for level 4.
    pub is_at_level_4: bool,
    pub is_at_level_5: bool,
    pub is_at_level_6: bool,
    pub is_at_level_7: bool,
    /// The number of the block that raised the document to level 7.
    pub raised_to_level_7: Option<usize>,
    /// The number of the last block that was settled below level 6.
    pub raised_to_level_6: usize,
    /// The committees that agree on the next block.
    pub voters: Vec<CommitteeSpec>,
    /// The custodians of all roots, who vote for machines.
    pub enrollers: BTreeSet<NodeId>,
    /// The committees of all live roots after each block that has votes for a transfer.
    pub(super) transferrers: BTreeMap<usize, Vec<CommitteeSpec>>,
    pub restored: Option<Restored>,
    /// The proposal of each block, with its time.
    blocks: Vec<(usize, WallTime)>,
    /// The time that ends signatures under changes that replace voters: that of the last block, or of the one before while a
    /// block is settled.
    clock: WallTime,
}

impl Settled {
    /// Returns the number of blocks.
    pub fn number(&self) -> usize {
        self.blocks.len()
    }

    /// Returns the proposal of the last block.
    pub fn proposal(&self) -> Option<usize> {
        self.blocks.last().map(|(proposal, _)| *proposal)
    }

    /// Returns the number of the block that a statement proposed.
    pub(crate) fn number_of(&self, proposal: usize) -> Option<usize> {
        Some(self.blocks.iter().position(|(place, _)| *place == proposal)? + 1)
    }

    /// Returns true if the last block is the next one after those of `before`.
    pub(crate) fn follows(&self, before: &Self) -> bool {
        self.blocks.split_last().is_some_and(|(_, earlier)| earlier == before.blocks)
    }

    /// Returns the time of the last of the first `blocks` blocks, or of all.
    pub(crate) fn time_after(&self, blocks: Option<usize>) -> WallTime {
        let last = blocks.unwrap_or(self.blocks.len()).checked_sub(1);
        last.map_or(WallTime(0), |last| self.blocks[last].1)
    }

    /// Returns the time of the block that confirmed a proposal. The first block confirms none.
    pub(crate) fn confirmed(&self, place: usize) -> Option<WallTime> {
        self.effect.get(&place).filter(|block| **block > 1).map(|block| self.time_after(Some(*block)))
    }

    /// Returns the time of the block in which a proposal took effect.
    pub(crate) fn took_effect(&self, place: usize) -> Option<WallTime> {
        self.effect.get(&place).map(|block| self.time_after(Some(*block)))
    }

    /// Returns the deadline of an erasure at level 7, or once a block has announced it, the time from which it can be final.
    pub(crate) fn next_step_of_erasure(&self, order: usize) -> Option<WallTime> {
        const HOUR: u64 = 3_600_000;
        let deadline = self.took_effect(order)?.0 + 24 * HOUR;
        let mut times = self.blocks[self.raised_to_level_7? - 1..].iter().map(|(_, time)| time.0);
        Some(WallTime(times.find(|time| *time >= deadline).map_or(deadline, |announced| announced + HOUR)))
    }

    /// Returns the members of all committees that agree on the next block.
    pub fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.voters.iter().flat_map(|committee| &committee.members)
    }

    /// Returns true if a node votes on the next block.
    pub fn votes(&self, node: &NodeId) -> bool {
        self.members().any(|member| member == node)
    }

    /// Returns the nodes that a restore replaced.
    pub(crate) fn left_behind(&self) -> impl Iterator<Item = &NodeId> {
        self.restored.iter().flat_map(|restored| &restored.left_behind)
    }

    /// Returns the height of the signature with which more than half of the admins support a change that replaces voters.
    pub(super) fn majority_since(&self, log: &StatementLog, known: &Set, place: usize) -> Option<u64> {
        let is_withdrawn = |place: usize| log.withdrawals(place).any(|w| self.counting.contains_key(&w));
        let is_active = |place: usize| self.admins.get(&log.author(place)) == Some(&false);
        if is_withdrawn(place) || (self.is_at_level_4 && !is_active(place)) {
            return None;
        }
        let voices = log.endorsements(place).filter(|voice| known.has(*voice)).chain([place]);
        let mut voices: Vec<usize> =
            voices.filter(|voice| self.is_recent(log, *voice) && !is_withdrawn(*voice) && is_active(*voice)).collect();
        voices.sort_by_key(|voice| log.height(*voice));
        let mut behind = BTreeSet::new();
        let last = voices.into_iter().find(|voice| {
            behind.insert(log.author(*voice));
            2 * behind.len() > self.admins.len()
        });
        last.map(|voice| log.height(voice))
    }

    /// Returns the voters that the next block does not need: first those that blocks and restores name, and then also those
    /// of each further declaration that more than half of the admins support.
    fn losses(&self, log: &StatementLog, known: &Set) -> Vec<BTreeSet<NodeId>> {
        let (settled, open): (Vec<usize>, Vec<usize>) = log
            .of_kind("declare-lost")
            .filter(|place| known.has(*place))
            .partition(|place| self.effect.contains_key(place));
        let first = settled.into_iter().flat_map(|place| declared(log, place)).chain(self.left_behind());
        let agreed =
            open.into_iter().filter_map(|place| Some((self.majority_since(log, known, place)?, log.id(place), place)));
        let agreed: BTreeSet<(u64, StatementId, usize)> = agreed.collect();
        growing(log, first.copied().collect(), agreed.into_iter().map(|(.., place)| place))
    }

    /// Returns the last of [`Settled::losses`].
    fn lost(&self, log: &StatementLog, known: &Set) -> BTreeSet<NodeId> {
        self.losses(log, known).pop().unwrap_or_default()
    }

    /// Returns the committees that could agree on the next block, as its proposal shows them: the usual ones, and those that
    /// replace lost ones.
    pub(crate) fn possible_voters(&self, log: &StatementLog, proposal: usize) -> [Vec<CommitteeSpec>; 2] {
        let lost = self.lost(log, log.ancestors(proposal));
        [self.voters.clone(), present_voters(log, self, &lost)]
    }

    /// Returns true if a signature is recent enough for a pending change.
    pub(crate) fn is_fresh(&self, place: usize) -> bool {
        let (Some(block), Some((_, last))) = (self.since.get(&place), self.blocks.last()) else { return true };
        last.0 - self.time_after(Some(*block)).0.min(last.0) <= FRESH
    }

    /// Returns true if a signature is recent enough for a change that replaces voters.
    pub(crate) fn is_recent(&self, log: &StatementLog, place: usize) -> bool {
        !self.is_at_level_3 || self.clock < self.end_of_signature(log, place)
    }

    /// Returns when a signature under a change that replaces voters ends. It was made at the time that it claims, or at that
    /// of its block, whichever is earlier.
    pub(crate) fn end_of_signature(&self, log: &StatementLog, place: usize) -> WallTime {
        let claimed = log.at(place).time();
        let signed = self.since.get(&place).map_or(claimed, |block| self.time_after(Some(*block)).min(claimed));
        WallTime(signed.0.saturating_add(RECENT))
    }
}

/// Returns the nodes that a statement declares lost.
pub(super) fn declared(log: &StatementLog, place: usize) -> &[NodeId] {
    match log.body(place) {
        Some(Body::DeclareLost(nodes)) => nodes,
        _ => &[],
    }
}

/// Returns the nodes that are lost at `first`, and after each of these declarations.
pub(super) fn growing(
    log: &StatementLog,
    first: BTreeSet<NodeId>,
    declarations: impl Iterator<Item = usize>,
) -> Vec<BTreeSet<NodeId>> {
    let mut losses = vec![first];
    for place in declarations {
        losses.push(losses.iter().flatten().chain(declared(log, place)).copied().collect());
    }
    losses
}

/// Returns true for changes that take votes from nodes without a block.
pub(crate) fn replaces_voters(body: &Body) -> bool {
    matches!(body, Body::DeclareLost(_) | Body::Restore(_))
}

/// The authority that decides which block is the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Trust {
    /// The node whose state it is, if any. Its own statement decides.
    pub me: Option<NodeId>,
    /// The first block of the mesh that an operator authenticated. It prevails over all statements.
    pub authentic: Option<StatementId>,
}

/// Returns the result of all blocks that follow from the `known` statements. `before` caches earlier results.
pub fn last(log: &StatementLog, before: &RefCell<Memory>, known: &Set, trust: Trust) -> Option<Arc<Settled>> {
    let mut last: Option<Arc<Settled>> = None;
    while let Some(block) = next(log, before, known, last.as_ref(), trust) {
        let number = last.as_ref().map_or(0, |last| last.number()) + 1;
        let cached = |step: usize, make: &dyn Fn() -> Settled| {
            let remembered = before.borrow().settled(number, step);
            remembered.unwrap_or_else(|| {
                let next = Arc::new(make());
                before.borrow_mut().remember(number, step, next.clone());
                next
            })
        };
        let next = cached(block, &|| settle(log, block, last.as_ref()));
        last = Some(match restores::due(log, known, &next) {
            Some(restore) => cached(restore.0, &|| restores::follow(log, &next, restore)),
            None => next,
        });
    }
    last
}

/// Returns the proposal of the block after `last`, if there is one.
fn next(
    log: &StatementLog,
    before: &RefCell<Memory>,
    known: &Set,
    last: Option<&Arc<Settled>>,
    trust: Trust,
) -> Option<usize> {
    let number = last.map_or(0, |last| last.number()) as u32 + 1;
    let said = log.about_block(number).filter(|place| known.has(*place));
    let said: Vec<(NodeId, BlockMessage)> = said
        .filter_map(|place| match log.body(place) {
            Some(Body::Block(word)) => Some((log.author(place), word.act)),
            _ => None,
        })
        .collect();
    let held = if number == 1 { first_held(log, &said, trust) } else { None };
    let block = held.or_else(|| agreed(log, before, known, last, &said))?;
    let is_one = |place: &usize| match log.body(*place) {
        Some(Body::Block(word)) => word.number == number && word.act.is_new_block(),
        _ => false,
    };
    log.place(&block).filter(|place| known.has(*place)).filter(is_one)
}

/// Returns the first block according to an operator, or to the nodes that have one: `me`, or else more than half of the
/// others. A node that has no first block of the mesh does not know yet whom to trust.
fn first_held(log: &StatementLog, said: &[(NodeId, BlockMessage)], trust: Trust) -> Option<StatementId> {
    let (is_mesh, me) = (matches!(log.body(0), Some(Body::MeshGenesis(_))), trust.me);
    if is_mesh && trust.authentic.is_some() {
        return trust.authentic;
    }
    let mut holds: BTreeMap<NodeId, StatementId> = BTreeMap::new();
    for (node, act) in said {
        if let BlockMessage::Hold { block } = act {
            let first = holds.entry(*node).or_insert(*block);
            *first = (*first).min(*block);
        }
    }
    let mine = me.and_then(|me| holds.get(&me)).copied();
    if mine.is_some() || (me.is_some() && is_mesh) {
        return mine;
    }
    let count = |block: &StatementId| holds.values().filter(|held| *held == block).count();
    holds.values().find(|block| 2 * count(block) > holds.len()).copied()
}

/// Returns the block after `last` on which the voters agreed. More than one means that too many of them are dishonest.
fn agreed(
    log: &StatementLog,
    before: &RefCell<Memory>,
    known: &Set,
    last: Option<&Arc<Settled>>,
    said: &[(NodeId, BlockMessage)],
) -> Option<StatementId> {
    let mut votes: BTreeMap<(u32, StatementId), BTreeSet<NodeId>> = BTreeMap::new();
    for (node, act) in said {
        if let BlockMessage::Commit { ballot, block } = act {
            votes.entry((*ballot, *block)).or_default().insert(*node);
        }
    }
    if votes.is_empty() {
        return None;
    }
    let blocks: BTreeSet<StatementId> = match last {
        Some(last) => {
            // A later loss undoes nothing that the voters agreed on before it.
            let mut each = last.losses(log, known).into_iter().map(|lost| {
                let agreed_by = |voters: &[CommitteeSpec]| -> BTreeSet<StatementId> {
                    let agree = |nodes: &BTreeSet<NodeId>| voters.iter().all(|spec| decides(spec, nodes, &lost));
                    let agreed = votes.iter().filter(|(_, nodes)| !voters.is_empty() && agree(nodes));
                    agreed.map(|((_, block), _)| *block).collect()
                };
                let usual = agreed_by(&last.voters);
                if usual.len() == 1 { usual } else { agreed_by(&present_voters(log, last, &lost)) }
            });
            each.find(|blocks| blocks.len() == 1).unwrap_or_default()
        }
        None => {
            let rights = Rights::on(log, before, known, None);
            let (roots, lost) = (Facts::roots_of(log, &rights), rights.lost());
            let by_root = |nodes: &BTreeSet<NodeId>| {
                let enough = |spec: &CommitteeSpec| is_agreed(spec, spec.threshold, nodes, &lost);
                let mut live = roots.values().filter(|root| root.live);
                live.any(|root| root.committees.iter().all(|committee| committee.sharings.iter().any(enough)))
            };
            // Without a root, the first block also raises the level.
            let by_first_nodes = |block: &StatementId, nodes: &BTreeSet<NodeId>| {
                let raise = log.place(block).filter(|place| known.has(*place) && raised(log, *place).is_some());
                raise.is_some_and(|place| is_agreed(&rights.first_voters(place), 0, nodes, &lost))
            };
            let agreed = votes.iter().filter(|((_, block), nodes)| by_root(nodes) || by_first_nodes(block, nodes));
            agreed.map(|((_, block), _)| *block).collect()
        }
    };
    blocks.first().copied().filter(|_| blocks.len() == 1)
}

/// Returns the committees that agree on the block after `last` if these nodes are `lost`. A committee does not vote if all
/// its members are lost; below level 3, this holds only for those without shares. If there is no other one, others replace
/// them, chosen by final statements alone.
fn present_voters(log: &StatementLog, last: &Settled, lost: &BTreeSet<NodeId>) -> Vec<CommitteeSpec> {
    let votes = |spec: &&CommitteeSpec| {
        let can_replace = spec.threshold == 0 || last.is_at_level_3;
        !can_replace || spec.members.is_empty() || spec.members.iter().any(|node| !lost.contains(node))
    };
    let voters: Vec<CommitteeSpec> = last.voters.iter().filter(votes).cloned().collect();
    let Some(first) = last.voters.first().filter(|_| voters.is_empty()) else { return voters };
    let has_shares = first.threshold > 0;
    let others =
        after(
            log,
            last,
            |rights| if has_shares { rights.remaining_nodes(lost) } else { rights.next_voters(last, lost) },
        );
    vec![others]
}

/// Returns true if votes decide for a committee. Voters without shares can be replaced at any time, so all that are left
/// are enough.
fn decides(spec: &CommitteeSpec, votes: &BTreeSet<NodeId>, lost: &BTreeSet<NodeId>) -> bool {
    let mut left = spec.members.iter().filter(|member| !lost.contains(*member)).peekable();
    let are_fewer = spec.members.iter().any(|member| lost.contains(member));
    is_agreed(spec, spec.threshold, votes, lost)
        || (spec.threshold == 0 && are_fewer && left.peek().is_some() && left.all(|member| votes.contains(member)))
}

/// Returns the level to which a block raises the document.
fn raised(log: &StatementLog, block: usize) -> Option<Level> {
    match log.body(block) {
        Some(Body::Block(word)) => match word.act {
            BlockMessage::Raise { level, .. } => Some(level),
            _ => None,
        },
        _ => None,
    }
}

fn settle(log: &StatementLog, block: usize, last: Option<&Arc<Settled>>) -> Settled {
    let mut finals = log.ancestors(block).clone();
    finals.insert(block);
    let mut next = last.map(|last| (**last).clone()).unwrap_or_default();
    let number = next.number() + 1;
    finals.add(&next.finals);
    let memory = RefCell::new(Memory::default());
    let new: Vec<usize> = finals.places().filter(|place| !next.finals.has(*place)).collect();
    {
        let rights = Rights::on(log, &memory, &finals, last.cloned());
        for place in &new {
            next.since.insert(*place, number);
            if rights.is_rightful(*place) {
                next.counting.insert(*place, rights.is_late(*place));
            }
            if rights.was_ever_rightful(*place) {
                next.ever.insert(*place);
            }
            if rights.is_proposal(*place) && rights.is_rightful(*place) {
                if number == 1 && rights.counts(*place) {
                    next.effect.insert(*place, number);
                } else {
                    next.waiting.insert(*place);
                }
            }
        }
    }
    next.blocks.push((block, log.at(block).time()));
    next.finals = finals;
    if number == 1 {
        next.admins = after(log, &next, |rights| rights.admins());
    } else {
        let mut widening = false;
        loop {
            let due: Vec<usize> = after(log, &next, |rights| {
                let is_due = |place: &usize| {
                    !log.is_of_change(*place)
                        && log.body(*place).is_some_and(|body| widens(body) == widening)
                        && rights.has_enough(*place)
                };
                next.waiting.iter().copied().filter(is_due).collect()
            });
            for place in &due {
                next.waiting.remove(place);
                next.effect.insert(*place, number);
            }
            next.admins = after(log, &next, |rights| rights.admins());
            if widening {
                break;
            }
            // With fewer admins, the support for another removal can be enough.
            widening = due.is_empty();
        }
    }
    apply_changes(log, &mut next);
    let fresh = next.waiting.iter().copied().filter(|place| next.is_fresh(*place));
    next.waiting = fresh.collect();
    next.is_at_level_3 |= raised(log, block) >= Some(Level(3));
    // Above level 3, the admins decide.
    next.is_at_level_4 |=
        raised(log, block) >= Some(Level(4)) && after(log, &next, |rights| rights.has_adopted(Level(4)));
    next.is_at_level_5 |=
        raised(log, block) >= Some(Level(5)) && after(log, &next, |rights| rights.has_adopted(Level(5)));
    next.is_at_level_6 |=
        raised(log, block) >= Some(Level(6)) && after(log, &next, |rights| rights.has_adopted(Level(6)));
    next.is_at_level_7 |=
        raised(log, block) >= Some(Level(7)) && after(log, &next, |rights| rights.has_adopted(Level(7)));
    next.raised_to_level_7 = next.raised_to_level_7.or(next.is_at_level_7.then_some(number));
    if new.iter().any(|place| matches!(log.body(*place), Some(Body::VoteTransfer(_)))) {
        let roots = after(log, &next, |rights| Facts::roots_of(log, rights));
        let committees = roots.values().filter(|root| root.live).flat_map(|root| &root.committees);
        next.transferrers.insert(number, committees.map(|committee| committee.spec().clone()).collect());
    }
    let place = |root: RootId| log.place(&StatementId::from(root)).and_then(|place| next.since.get(&place));
    let (voters, enrollers): (Vec<CommitteeSpec>, _) = after(log, &next, |rights| {
        let roots = Facts::roots_of(log, rights);
        let is_left_behind = |root: &Root| {
            root.committees.iter().map(|committee| committee.spec()).any(|spec| {
                let left = spec.members.iter().filter(|member| !next.left_behind().any(|gone| gone == *member));
                left.count() < usize::from(spec.threshold)
            })
        };
        let live = roots.iter().filter(|(_, root)| root.live && !is_left_behind(root));
        let first = live.min_by_key(|(id, root)| (root.decided.retired, place(**id), **id));
        let voters = match first {
            Some((_, root)) => root.committees.iter().map(|committee| committee.spec().clone()).collect(),
            None if !next.is_at_level_3 => next.voters.clone(),
            None => vec![rights.next_voters(&next, &next.lost(log, &next.finals))],
        };
        let committees = roots.values().flat_map(|root| &root.committees);
        (voters, committees.flat_map(|committee| committee.spec().members.clone()).collect())
    });
    // Nodes that voted instead of a lost committee keep their seats until a block has a statement about custody.
    let is_about_custody = |body: &Body| matches!(body.properties().object, Object::Root | Object::Proposal);
    let moves_custody = new.iter().filter_map(|place| log.body(*place)).any(is_about_custody);
    let lost = next.lost(log, &next.finals);
    let is_lost = |spec: &CommitteeSpec| spec.threshold > 0 && spec.members.iter().all(|node| lost.contains(node));
    let keep_seats = !moves_custody && raised(log, block).is_none() && voters.iter().any(is_lost);
    next.voters = last.filter(|_| keep_seats).map_or(voters, |last| present_voters(log, last, &lost));
    next.enrollers = enrollers;
    next.clock = log.at(block).time();
    next
}

/// Applies the changes that enough admins support, one after another, and forgets the closed ones.
fn apply_changes(log: &StatementLog, next: &mut Settled) {
    let number = next.number();
    if !next.is_at_level_6 {
        next.raised_to_level_6 = number;
    }
    let mut changes: Vec<usize> = next.waiting.iter().copied().filter(|place| log.is_of_change(*place)).collect();
    changes.sort_by_key(|place| log.id(*place));
    for proposal in changes.iter().copied() {
        let applied = after(log, next, |rights| match rights.is_agreed_change(proposal) {
            true => [rights.steps_of(proposal), rights.equal_changes(proposal)].concat(),
            false => Vec::new(),
        });
        next.effect.extend(applied.into_iter().map(|place| (place, number)));
    }
    for proposal in changes {
        if !after(log, next, |rights| rights.is_open_change(proposal)) {
            next.waiting.remove(&proposal);
        }
    }
}

/// Calls `ask` as if only the final statements were known.
pub(super) fn after<T>(log: &StatementLog, settled: &Settled, ask: impl FnOnce(&Rights<'_>) -> T) -> T {
    let (memory, settled) = (RefCell::new(Memory::default()), Arc::new(settled.clone()));
    let known = settled.finals.clone();
    ask(&Rights::on(log, &memory, &known, Some(settled)))
}
