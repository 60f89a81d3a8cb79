//! Which transfers of keys a block confirms.
//!
//! A block confirms a transfer if it completes the equal votes of a quorum of each present committee, soon after the claim. The
//! key's own fold then compares its tenure and mark (`state::tenant::tenures`), so at most one successor wins.
//!
//! A voter may not have known of a revocation that another side of a partition made. So the block checks the recent ones again. An
//! older one was known to an honest voter, because the quorums of blocks and transfers intersect.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, Inheritance, Party, Subject, Transfer, fleet_of_launcher};
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, StatementId};
use keymesh_wire::time::{Millis, WallTime};

use crate::archive::record;
use crate::mutant::{self, Mutant};
use crate::state::authority::{Authority, Rule};
use crate::state::graph::Index;

/// The time for which a final revocation prevents transfers, even if it is lifted. It is far above the tolerance of clocks.
const RECENT: Millis = Millis::seconds(3600);

/// The recent events that decide about the transfers in the next blocks.
#[derive(Debug, Clone, Default)]
pub(super) struct Transfers {
    /// The time of each claim that has final votes, and the voters. They are absent once a block has confirmed it.
    ballots: BTreeMap<BlobHash, (WallTime, Option<BTreeSet<NodeId>>)>,
    /// The times of the blocks with recent revocations.
    revoked: BTreeMap<Subject, WallTime>,
    /// The times of the blocks in which agents recently lost a key, or with true their instance. Keys and instances have separate folds.
    succeeded: BTreeMap<(PrincipalId, bool), WallTime>,
}

record!(Transfers { ballots, revoked, succeeded });

impl Transfers {
    /// Returns true if another successor of the same agent has just won. Each of an agent's keys can still have its own.
    fn has_rival(&self, transfer: &Transfer) -> bool {
        let has_lost = |instance: bool| self.succeeded.contains_key(&(transfer.from.agent, instance));
        (has_lost(true) || transfer.replaces_agent() && has_lost(false)) && !mutant::is(Mutant::RivalSuccessorsWin)
    }

    fn is_revoked(&self, Party { machine, agent, .. }: &Party) -> bool {
        let fleet = fleet_of_launcher(&machine.launcher).map(|fleet| Subject::Fleet(fleet.to_owned()));
        let mut subjects =
            [Subject::Instance(machine.instance.clone()), Subject::Agent(*agent)].into_iter().chain(fleet);
        subjects.any(|subject| self.revoked.contains_key(&subject)) && !mutant::is(Mutant::BlockIgnoresRevocation)
    }
}

/// Returns the id of a transfer, which also orders those of one block.
pub(crate) fn id_of(transfer: &Transfer) -> BlobHash {
    BlobHash::of(&codec::encode(transfer))
}

impl<'g> Authority<'g> {
    /// Confirms the transfers whose votes this block completes. One of the `new` votes for each then has the block as its effect.
    pub(super) fn confirm_transfers(&mut self, number: u32, new: &[Index]) {
        if !self.has(Rule::DISKS_HAVE_SUCCESSORS) {
            return;
        }
        let voted = self.count_transfers(new);
        if voted.is_empty() {
            return;
        }
        let (graph, now, roots) = (self.graph, self.now(), self.roots());
        let live = roots.values().filter(|root| root.live);
        let committees: Vec<&CommitteeSpec> = live.flat_map(|root| &root.committees).map(|one| &one.spec).collect();
        let restore = self.last_restore();
        for (id, (vote, transfer)) in voted {
            let transfers = &mut self.held.to_mut().blocks.transfers;
            let is_allowed = (transfer.tenure.restore == restore || mutant::is(Mutant::MarkSurvivesRestore))
                && !transfers.has_rival(transfer)
                && !transfers.is_revoked(&transfer.from)
                && !transfers.is_revoked(&transfer.to);
            let Some((_, voters)) = transfers.ballots.get_mut(&id).filter(|_| is_allowed) else { continue };
            if voters.take_if(|voters| is_transfer_quorum(&committees, voters)).is_some() {
                transfers.succeeded.insert((transfer.from.agent, transfer.replaces_agent()), now);
                self.blocks.outcomes.insert(vote, number);
                self.index.changes.note_transfer(graph, transfer.key, (number, now));
            }
        }
    }

    /// Notes the agents that admins have replaced by these proposals, so that no votes still give their keys to others.
    pub(in crate::state::authority) fn note_replacements(&mut self, agreed: &[Index], now: WallTime) {
        let graph = self.graph;
        for index in agreed {
            if let Some(Body::ReplaceAgents(old)) = graph.entries()[*index].statement.body() {
                let succeeded = &mut self.held.to_mut().blocks.transfers.succeeded;
                succeeded.extend(old.agents.iter().map(|agent| ((*agent, true), now)));
            }
        }
    }

    /// Returns the restore that the tenant followed last.
    pub(in crate::state) fn last_restore(&self) -> Option<StatementId> {
        self.blocks.restores.followed().last().map(|index| self.graph.entries()[*index].statement.id())
    }

    /// Notes the votes and revocations in a block, and forgets old ones. Returns each claim with new votes, and the first of them.
    fn count_transfers(&mut self, new: &[Index]) -> BTreeMap<BlobHash, (Index, &'g Transfer)> {
        let (graph, now) = (self.graph, self.now());
        let statement = |index: Index| &graph.entries()[index].statement;
        let is_current = |time: WallTime| {
            (now <= time.plus(Transfer::LIFE) || mutant::is(Mutant::OldVotesTransfer)) && time <= now.plus(RECENT)
        };
        let valid: Vec<Index> = new.iter().copied().filter(|index| self.valid[*index]).collect();
        let transfers = &mut self.held.to_mut().blocks.transfers;
        transfers.ballots.retain(|_, (time, _)| is_current(*time));
        transfers.revoked.retain(|_, time| now < time.plus(RECENT));
        transfers.succeeded.retain(|_, time| now < time.plus(Inheritance::SHORTEST));
        let mut voted = BTreeMap::new();
        for index in valid {
            match statement(index).body() {
                Some(Body::Revoke(revocation)) => drop(transfers.revoked.insert(revocation.subject.clone(), now)),
                Some(Body::VoteTransfer(transfer)) if is_current(transfer.time) => {
                    let id = id_of(transfer);
                    let (_, voters) = transfers.ballots.entry(id).or_insert((transfer.time, Some(BTreeSet::new())));
                    voters.iter_mut().for_each(|voters| _ = voters.insert(statement(index).author()));
                    let (first, _) = voted.entry(id).or_insert((index, &**transfer));
                    *first = std::cmp::min_by_key(*first, index, |vote| statement(*vote).id());
                }
                _ => {}
            }
        }
        voted
    }
}

/// Returns true if these nodes can give a key away. `committees` are those of all live roots, so that a weak root decides nothing
/// about the keys of a stronger one.
pub(crate) fn is_transfer_quorum(committees: &[&CommitteeSpec], nodes: &BTreeSet<NodeId>) -> bool {
    let has_quorum = |spec: &&CommitteeSpec| {
        let needed = if mutant::is(Mutant::OneVoteTransfers) { 1 } else { spec.quorum().to_agree() };
        spec.members.iter().filter(|member| nodes.contains(member)).count() >= needed
    };
    !committees.is_empty() && committees.iter().all(has_quorum)
}
