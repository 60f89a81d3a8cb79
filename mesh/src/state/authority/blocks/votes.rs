//! The votes on a document's next block, and the block on which the voters agreed.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use keymesh_wire::body::{BlockMessage, BlockStatement, Body, CommitteeSpec};
use keymesh_wire::ids::{NodeId, StatementId};

use super::Blocks;
use crate::agreement::{Agreement, Ballot, Committee, Proposal};
use crate::archive::record;
use crate::mutant::{self, Mutant};
use crate::state::authority::{Authority, Rule, Viewpoint};
use crate::state::graph::Index;

/// The statements about one block.
#[derive(Debug, Clone, Default)]
pub(super) struct Votes {
    proposals: Vec<(NodeId, Ballot, Proposal<StatementId>)>,
    prepares: Vec<(NodeId, Ballot, StatementId)>,
    commits: Vec<(NodeId, Ballot, StatementId)>,
    /// The first block that each node states to have.
    pub(super) holds: BTreeMap<NodeId, StatementId>,
}

record!(Votes { proposals, prepares, commits, holds });
record!(Proposal<StatementId> { value, prepared });

impl Votes {
    pub(super) fn record(&mut self, id: StatementId, author: NodeId, act: &BlockMessage) {
        match act {
            BlockMessage::Propose { ballot, block, prepared } => {
                let proposal = Proposal { value: block.unwrap_or(id), prepared: *prepared };
                self.proposals.push((author, *ballot, proposal));
            }
            BlockMessage::Prepare { ballot, block } => self.prepares.push((author, *ballot, *block)),
            BlockMessage::Commit { ballot, block } => self.commits.push((author, *ballot, *block)),
            BlockMessage::Hold { block } => {
                // A node states this once. If a dishonest one makes several statements, the lowest id counts
                // everywhere.
                self.holds.entry(author).and_modify(|held| *held = *block.min(held)).or_insert(*block);
            }
            BlockMessage::Raise { ballot, .. } => {
                self.proposals.push((author, *ballot, Proposal { value: id, prepared: None }));
            }
            BlockMessage::Join { .. } | BlockMessage::Members { .. } => {}
        }
    }

    fn agreement(
        &self,
        committees: &[CommitteeSpec],
        lost: &BTreeSet<NodeId>,
        turn: u32,
    ) -> Option<Agreement<NodeId, StatementId>> {
        let (first, others) = committees.split_first()?;
        let agreement = Agreement::new(first.members.clone(), usize::from(first.faults));
        let agreement = agreement.with_min_votes(usize::from(first.threshold));
        let agreement = others.iter().fold(agreement, |agreement, spec| {
            let agreement = agreement.with_committee(spec.members.clone(), usize::from(spec.faults));
            agreement.with_min_votes(usize::from(spec.threshold))
        });
        // Voters without shares can be replaced at any time, so any that remain are enough.
        let agreement = if first.threshold == 0 { agreement.with_any_rest() } else { agreement };
        let mut agreement = agreement.without(lost).led_from(turn);
        for (member, ballot, proposal) in &self.proposals {
            agreement.propose(*member, *ballot, *proposal);
        }
        for (member, ballot, block) in &self.prepares {
            agreement.prepare(*member, *ballot, *block);
        }
        for (member, ballot, block) in &self.commits {
            agreement.commit(*member, *ballot, *block);
        }
        Some(agreement)
    }
}

impl Blocks {
    /// Returns the votes on the next block, evaluated for these committees.
    pub fn agreement(&self, voters: &[CommitteeSpec]) -> Option<Agreement<NodeId, StatementId>> {
        let none = Votes::default();
        let votes = self.votes.get(&(self.number() + 1)).unwrap_or(&none);
        votes.agreement(voters, &self.lost, self.turn())
    }

    /// Returns the proposals of the next block on which these committees have agreed. Two mean that more voters are
    /// dishonest than assumed.
    pub(super) fn certified(&self, voters: &[CommitteeSpec]) -> BTreeSet<StatementId> {
        let votes = self.votes.get(&(self.number() + 1));
        let agreement = votes.and_then(|votes| votes.agreement(voters, &self.lost, self.turn()));
        agreement.map(|agreement| agreement.certified()).unwrap_or_default()
    }

    /// Returns true if the voters have certified two proposals of the next block, so that nothing more becomes final.
    pub fn has_rivals(&self) -> bool {
        self.certified(&self.voters).len() > 1
    }

    /// Returns the position of the voter that leads the next block's first ballot. Voters take turns, so that none of
    /// them decides for long what is in a block.
    fn turn(&self) -> u32 {
        if self.has(Rule::LEADERS_TAKE_TURNS) && !mutant::is(Mutant::LeaderNeverChanges) {
            self.number() + 1
        } else {
            0
        }
    }

    /// Returns the first block according to the trusted parties.
    pub(super) fn trusted_first(&self) -> Option<StatementId> {
        if self.trust.pinned.is_some() {
            return self.trust.pinned;
        }
        let holds = &self.votes.get(&1)?.holds;
        if let Some(own) = self.trust.me.and_then(|me| holds.get(&me)) {
            return Some(*own);
        }
        let held_blocks = || self.trust.others.iter().filter_map(|node| holds.get(node));
        let count = |block: &StatementId| held_blocks().filter(|held| *held == block).count();
        held_blocks().find(|block| 2 * count(block) > held_blocks().count()).copied()
    }
}

impl Authority<'_> {
    /// Returns the proposal of the next block, if the custodians have agreed on one.
    pub(in crate::state::authority) fn next_block(&self) -> Option<Index> {
        let number = self.blocks.number() + 1;
        let agreed = if number == 1 {
            self.blocks.trusted_first().or_else(|| self.agreed_first())
        } else {
            let by_substitutes = || self.choose(self.blocks.certified(self.blocks.substitutes.as_ref()?));
            self.choose(self.blocks.certified(&self.blocks.voters)).or_else(by_substitutes)
        };
        let proposal = self.graph.index(&agreed?)?;
        let is_next = matches!(
            self.graph.entries()[proposal].statement.body(),
            Some(Body::Block(BlockStatement { number: of, act })) if *of == number && act.is_new_block()
        );
        is_next.then_some(proposal)
    }

    /// Returns the certified block. Of several, only one on which a trusted restore builds counts. If there is none,
    /// nothing more becomes final.
    fn choose(&self, certified: BTreeSet<StatementId>) -> Option<StatementId> {
        let is_only = certified.len() == 1;
        certified.into_iter().find(|block| is_only || self.leads_to_restore(block))
    }

    /// Returns the first block for a node that trusts no statement about it: the one on which every committee of a live
    /// root agreed. The members of any epoch of a committee can decide for it. A block that raises the level can also
    /// be agreed on by the voters of a document without a root.
    fn agreed_first(&self) -> Option<StatementId> {
        let votes = self.blocks.votes.get(&1).filter(|_| self.blocks.is_empty())?;
        let mut voters: BTreeMap<(Ballot, StatementId), BTreeSet<NodeId>> = BTreeMap::new();
        for (member, ballot, block) in &votes.commits {
            voters.entry((*ballot, *block)).or_default().insert(*member);
        }
        if voters.is_empty() {
            return None;
        }
        let roots = if self.placed.is_empty() { OrdMap::new() } else { self.roots() };
        let agree = |voters: &BTreeSet<NodeId>, spec: &CommitteeSpec| {
            let (faults, least) = (usize::from(spec.faults), usize::from(spec.threshold));
            Committee::new(spec.members.clone(), faults, least, &self.blocks.lost).agrees(voters)
        };
        let is_agreed = |voters: &BTreeSet<NodeId>| {
            let mut live = roots.values().filter(|root| root.live);
            live.any(|root| root.committees.iter().all(|part| part.specs.iter().any(|spec| agree(voters, spec))))
        };
        let is_agreed_without_root = |voters: &BTreeSet<NodeId>, block: &StatementId| {
            let Some(proposal) = self.graph.index(block) else { return false };
            let body = self.graph.entries()[proposal].statement.body();
            let raises = matches!(body, Some(Body::Block(BlockStatement { act: BlockMessage::Raise { .. }, .. })));
            raises && agree(voters, &self.first_voters(Viewpoint::Before(proposal)))
        };
        let agreed: BTreeSet<StatementId> = voters
            .iter()
            .filter(|((_, block), voters)| is_agreed(voters) || is_agreed_without_root(voters, block))
            .map(|((_, block), _)| *block)
            .collect();
        agreed.first().copied().filter(|_| agreed.len() == 1)
    }
}
