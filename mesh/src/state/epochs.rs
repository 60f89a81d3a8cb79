//! The epochs of a root: the statements about each one, and the epochs that were agreed on.
//!
//! Key generation creates epoch 0. Each later epoch needs a certificate by the custodians of the previous one (see
//! [`crate::agreement`]). A certificate stays valid even if the proposal later loses its authority or the
//! voters lose their roles: the shares have moved, and undoing this would leave neither sharing usable. Honest
//! custodians check the proposal's authority before they vote (I2), and every quorum contains enough of them.
//!
//! If the custodians are lost, recovery holders deal instead, and the *new* custodians agree on the epoch. Nobody of the
//! previous epoch checks the proposal then, so such a certificate counts only while the proposal is in effect.
//!
//! Lost custodians lower the number of votes that a certificate needs, until too few are left. From level 5 on, it also counts
//! if its votes were enough after an earlier loss ([`EarlierLosses`]), so that no later loss or restore undoes it (I11).
//!
//! The result depends only on the set of statements (I3). This module counts votes; the voters do the curve arithmetic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, EpochMessage, EpochRef, HolderSharing, RecoveryDeal, Transcript};
use keymesh_wire::ids::{BlobHash, NodeId, RootId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::TenantState;
use super::graph::{Entry, Graph, Index};
use crate::agreement::{Agreement, Ballot, Proposal};

/// An earlier sharing that was replaced, as long as its shares may be in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PastSharing {
    /// Its epoch.
    pub epoch: u32,
    /// The committee that held it.
    pub spec: CommitteeSpec,
    /// Its public key package.
    pub public: Vec<u8>,
    /// Custodians that erased their share or permanently lost it. With n − t + 1 + f of them, the epoch is closed and
    /// no longer listed.
    pub erased: BTreeSet<NodeId>,
}

/// The facts that keep earlier votes valid after later losses. Empty below level 5.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EarlierLosses {
    /// The lost custodians after each declaration, in order.
    pub stages: Vec<BTreeSet<NodeId>>,
    /// Votes of nodes that a restore replaced, which its backup did not have.
    pub void_votes: BTreeSet<StatementId>,
}

/// The author of a statement, the statement that it refers to, and its content.
pub(crate) type EpochRecord<'g> = (NodeId, StatementId, &'g [u8]);

/// The statements about one epoch.
#[derive(Debug, Clone, Default)]
pub struct EpochLog<'g> {
    /// Proposals with their new committee, or `None` for a refresh with the same one.
    pub changes: BTreeMap<StatementId, Option<&'g CommitteeSpec>>,
    /// The times of proposals and offers, by their authors' clocks.
    pub times: BTreeMap<StatementId, WallTime>,
    /// The heights of the statements in the document. A later statement of an author has a greater height, whatever its
    /// clock shows.
    pub heights: BTreeMap<StatementId, u64>,
    /// The recipients' one-time keys, each for a change.
    pub offers: BTreeMap<StatementId, EpochRecord<'g>>,
    /// Calls for deals, each for a change, with the offers whose keys the deals must use.
    pub calls: BTreeMap<StatementId, (NodeId, StatementId, &'g [StatementId])>,
    /// Deals, each for a call.
    pub deals: BTreeMap<StatementId, EpochRecord<'g>>,
    /// Complaints about deals.
    pub complaints: BTreeMap<StatementId, EpochRecord<'g>>,
    /// The transcripts that leaders proposed, by id.
    pub transcripts: BTreeMap<BlobHash, &'g Transcript>,
    /// Recipients that are able to take their shares, by transcript.
    pub ready: BTreeMap<BlobHash, BTreeSet<NodeId>>,
    /// Custodians that reported having their share of this epoch.
    pub held: BTreeSet<NodeId>,
    /// Custodians that reported having erased it.
    pub erased: BTreeSet<NodeId>,
    /// Custodians whose shares are permanently lost.
    pub lost: BTreeSet<NodeId>,
    /// The proposals in effect in which recovery holders deal, with their sharing.
    pub recoveries: BTreeMap<StatementId, &'g HolderSharing>,
    /// The latest time in a signed commit. Its author may have chosen it freely; see [`EpochLog::committed_by`].
    pub committed: Option<WallTime>,
    /// See [`EarlierLosses::stages`].
    lost_earlier: Vec<BTreeSet<NodeId>>,
    commit_times: Vec<WallTime>,
    /// The earliest time in each author's statements about the epoch.
    first_times: BTreeMap<NodeId, WallTime>,
    proposals: Vec<(NodeId, Ballot, Proposal<BlobHash>)>,
    prepares: Vec<(NodeId, Ballot, BlobHash)>,
    commits: Vec<(NodeId, Ballot, BlobHash)>,
}

impl<'g> EpochLog<'g> {
    /// Collects the statements about every epoch of every root, if no custodian is lost.
    pub fn from_graph(graph: &'g Graph) -> BTreeMap<EpochRef, Self> {
        Self::among(
            graph,
            (&BTreeSet::new(), &EarlierLosses::default()),
            &BTreeSet::new(),
            graph.frame().iter().copied(),
        )
    }

    /// Like [`EpochLog::from_graph`], with what the tenant's admins decided about lost custodians.
    pub fn in_tenant(graph: &'g Graph, tenant: &TenantState) -> BTreeMap<EpochRef, Self> {
        Self::among(graph, (&tenant.lost, &tenant.earlier_losses), &tenant.recoveries, graph.frame().iter().copied())
    }

    /// Collects the statements about epochs among `counting`. The custodians in `lost` have permanently lost their shares, and
    /// `recoveries` are the proposals in effect in which recovery holders deal.
    pub fn among(
        graph: &'g Graph,
        (lost, earlier): (&BTreeSet<NodeId>, &EarlierLosses),
        recoveries: &BTreeSet<StatementId>,
        counting: impl Iterator<Item = Index>,
    ) -> BTreeMap<EpochRef, Self> {
        let mut all: BTreeMap<EpochRef, Self> = BTreeMap::new();
        let mut submitted: Vec<(StatementId, NodeId, &RecoveryDeal)> = Vec::new();
        for entry in counting.map(|index| &graph.entries()[index]) {
            let (id, author) = (entry.statement.id(), entry.statement.author());
            match entry.statement.body() {
                Some(Body::RefreshShares(sharing)) => {
                    let log = all.entry(*sharing).or_default();
                    log.add_times(entry);
                    log.changes.insert(id, None);
                    log.times.insert(id, entry.statement.time());
                }
                Some(Body::ReshareRoot(change)) => {
                    let log = all.entry(change.sharing).or_default();
                    log.add_times(entry);
                    log.changes.insert(id, Some(&change.spec));
                    log.times.insert(id, entry.statement.time());
                    let recovery = change.recovery.as_ref().filter(|_| recoveries.contains(&id));
                    log.recoveries.extend(recovery.map(|recovery| (id, recovery)));
                }
                Some(Body::Sharing(message)) if !earlier.void_votes.contains(&id) => {
                    let log = all.entry(message.sharing).or_default();
                    log.add_times(entry);
                    log.add_message(id, author, &message.act, entry.statement.time());
                }
                Some(Body::DealForRecovery(new)) => submitted.push((id, author, new)),
                _ => {}
            }
        }
        for (id, author, new) in submitted {
            // The deal proves itself, so it does not matter who submitted it. For other changes, custodians deal with a
            // statement that nodes of every version can read.
            if let Some(log) = all.get_mut(&new.sharing).filter(|log| log.is_for_recovery(&new.call)) {
                log.deals.insert(id, (author, new.call, &new.deal));
            }
        }
        if !lost.is_empty() {
            all.values_mut().for_each(|log| (log.lost, log.lost_earlier) = (lost.clone(), earlier.stages.clone()));
        }
        all
    }

    /// Returns true if a call asks recovery holders for deals.
    fn is_for_recovery(&self, call: &StatementId) -> bool {
        self.calls.get(call).is_some_and(|(_, change, _)| self.recoveries.contains_key(change))
    }

    fn add_times(&mut self, entry: &Entry) {
        let (statement, time) = (&entry.statement, entry.statement.time());
        self.heights.insert(statement.id(), entry.height());
        self.first_times.entry(statement.author()).and_modify(|first| *first = time.min(*first)).or_insert(time);
    }

    fn add_message(&mut self, id: StatementId, author: NodeId, act: &'g EpochMessage, time: WallTime) {
        if let Some(transcript) = act.ready_for() {
            self.ready.entry(transcript).or_default().insert(author);
        }
        match act {
            EpochMessage::OfferKey { change, key } => {
                self.offers.insert(id, (author, *change, key));
                self.times.insert(id, time);
            }
            EpochMessage::CallDeals { change, offers } => {
                self.calls.insert(id, (author, *change, offers));
            }
            EpochMessage::Deal { call, deal } => {
                self.deals.insert(id, (author, *call, deal));
            }
            EpochMessage::Complain { deal, complaint } => {
                self.complaints.insert(id, (author, *deal, complaint));
            }
            EpochMessage::Propose { ballot, transcript, prepared } => {
                let value = transcript.id();
                self.transcripts.insert(value, transcript);
                self.proposals.push((author, *ballot, Proposal { value, prepared: *prepared }));
            }
            EpochMessage::Prepare { ballot, transcript, .. } => self.prepares.push((author, *ballot, *transcript)),
            EpochMessage::Ready { .. } => {}
            EpochMessage::Commit { ballot, transcript } => {
                self.commits.push((author, *ballot, *transcript));
                self.committed = self.committed.max(Some(time));
                self.commit_times.push(time);
            }
            EpochMessage::Hold => {
                self.held.insert(author);
            }
            EpochMessage::Erase => {
                self.erased.insert(author);
            }
        }
    }

    /// Returns the latest time of a commit that is not after `now`. Without this limit, a commit with a time in the
    /// future would make the sharing look new indefinitely.
    pub(crate) fn committed_by(&self, now: WallTime) -> Option<WallTime> {
        self.commit_times.iter().filter(|time| **time <= now).max().copied()
    }

    /// Returns the time by which more than f custodians of the previous epoch `before` had made a statement about this
    /// one, by their clocks. At least one of them is honest, so no single false time moves the result far.
    pub(crate) fn in_progress_since(&self, before: &CommitteeSpec) -> Option<WallTime> {
        let mut times: Vec<WallTime> =
            before.members.iter().filter_map(|member| self.first_times.get(member)).copied().collect();
        times.sort_unstable();
        times.get(usize::from(before.faults)).copied()
    }

    /// Returns the state of the agreement among the custodians of the previous epoch, from their votes.
    pub fn agreement(&self, before: &CommitteeSpec) -> Agreement<NodeId, BlobHash> {
        self.agreement_on(before, None, &self.lost)
    }

    /// Returns the state of the agreement among the new custodians of a recovery, from their votes on its transcripts.
    pub fn recovery_agreement(&self, change: &StatementId, spec: &CommitteeSpec) -> Agreement<NodeId, BlobHash> {
        self.agreement_on(spec, Some(change), &self.lost)
    }

    /// Counts the votes of a committee without its `lost` members. With a `recovery`, only those on its transcripts count.
    fn agreement_on(
        &self,
        voters: &CommitteeSpec,
        recovery: Option<&StatementId>,
        lost: &BTreeSet<NodeId>,
    ) -> Agreement<NodeId, BlobHash> {
        let change_of = |value: &BlobHash| self.change_of(self.transcripts.get(value)?);
        let counts = |value: &BlobHash| recovery.is_none_or(|change| change_of(value) == Some(*change));
        let agreement = Agreement::new(voters.members.clone(), usize::from(voters.faults));
        let mut agreement = agreement.with_min_votes(usize::from(voters.threshold)).without(lost);
        for (member, ballot, proposal) in self.proposals.iter().filter(|(.., proposal)| counts(&proposal.value)) {
            agreement.propose(*member, *ballot, *proposal);
        }
        for (member, ballot, value) in self.prepares.iter().filter(|(.., value)| counts(value)) {
            agreement.prepare(*member, *ballot, *value);
        }
        for (member, ballot, value) in self.commits.iter().filter(|(.., value)| counts(value)) {
            agreement.commit(*member, *ballot, *value);
        }
        agreement
    }

    /// Returns the transcripts with a certificate. Former custodians cannot undo a recovery, so their certificates count
    /// only without one by new custodians. If the admins chose new custodians repeatedly, the last ones with a certificate
    /// count, in the order of [`crate::resharing::requests`].
    pub fn certified(&self, before: &CommitteeSpec) -> BTreeSet<BlobHash> {
        let certified = |voters: &CommitteeSpec, recovery: Option<&StatementId>| -> BTreeSet<BlobHash> {
            let stages =
                self.lost_earlier.iter().filter(|lost| voters.members.iter().any(|member| lost.contains(member)));
            stages.chain([&self.lost]).flat_map(|lost| self.agreement_on(voters, recovery, lost).certified()).collect()
        };
        let mut recoveries: Vec<StatementId> = self.recoveries.keys().copied().collect();
        recoveries.sort_by_key(|change| Reverse((self.heights.get(change).copied(), *change)));
        let recovered = recoveries.iter().find_map(|change| {
            let spec = (*self.changes.get(change)?)?;
            Some(certified(spec, Some(change))).filter(|certified| !certified.is_empty())
        });
        recovered.unwrap_or_else(|| certified(before, None))
    }

    /// Returns the custodians that voted for a transcript in any ballot.
    pub fn voters(&self, transcript: &BlobHash) -> BTreeSet<NodeId> {
        let votes = self.prepares.iter().chain(&self.commits);
        votes.filter(|(.., value)| value == transcript).map(|(member, ..)| *member).collect()
    }

    /// Returns the committee of the epoch after a change. For a refresh, this is the previous one, `before`.
    pub fn recipients<'a>(&self, change: &StatementId, before: &'a CommitteeSpec) -> Option<&'a CommitteeSpec>
    where
        'g: 'a,
    {
        self.changes.get(change).map(|spec| spec.unwrap_or(before))
    }

    /// Returns the custodians that committed to a transcript with another committee than `before`.
    fn moving(&self, before: &CommitteeSpec) -> BTreeSet<NodeId> {
        let moves = |value: &BlobHash| {
            let change = self.transcripts.get(value).and_then(|transcript| self.change_of(transcript));
            change.and_then(|change| self.recipients(&change, before)).is_none_or(|spec| spec != before)
        };
        self.commits.iter().filter(|(.., value)| moves(value)).map(|(member, ..)| *member).collect()
    }

    /// Returns the change that a transcript carries out.
    pub fn change_of(&self, transcript: &Transcript) -> Option<StatementId> {
        self.calls.get(&transcript.call).map(|(_, change, _)| *change)
    }
}

/// The epochs of one committee: the current one and those that are still in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommitteeEpochs {
    /// The current epoch.
    pub epoch: u32,
    pub spec: CommitteeSpec,
    /// Its public key package.
    pub public: Vec<u8>,
    /// The time when it was agreed on, by the latest clock of those who committed.
    pub since: Option<WallTime>,
    /// Earlier epochs that are not closed.
    pub past: Vec<PastSharing>,
    /// The committee that agreed on the current epoch, and the public key package of the sharing from which it was
    /// dealt. Both are those of the previous epoch, whether closed or not, except after a recovery.
    pub before: Option<(CommitteeSpec, Vec<u8>)>,
    /// The distinct committees of all epochs.
    pub specs: Vec<CommitteeSpec>,
    /// The committees that others took over from, each with the time of that.
    pub handovers: Vec<(CommitteeSpec, WallTime)>,
    /// Custodians that committed to another committee for the next epoch, which has no certificate yet.
    pub moving: BTreeSet<NodeId>,
    /// True if two certificates for one epoch exist, which takes more dishonest custodians than the committee
    /// tolerates.
    pub frozen: bool,
}

impl CommitteeEpochs {
    /// Follows the certificates from the sharing that key generation created, and passes every epoch to `on_epoch`.
    pub fn follow(
        all: &BTreeMap<EpochRef, EpochLog<'_>>,
        root: RootId,
        committee: u8,
        spec: &CommitteeSpec,
        public: &[u8],
        mut on_epoch: impl FnMut(u32, &CommitteeSpec, &[u8]),
    ) -> Self {
        on_epoch(0, spec, public);
        let at = |epoch: u32| all.get(&EpochRef { root, committee, epoch });
        let mut chain = Self {
            epoch: 0,
            spec: spec.clone(),
            public: public.to_vec(),
            since: None,
            past: Vec::new(),
            before: None,
            specs: vec![spec.clone()],
            handovers: Vec::new(),
            moving: BTreeSet::new(),
            frozen: false,
        };
        while let Some(log) = chain.epoch.checked_add(1).and_then(at) {
            let certified = log.certified(&chain.spec);
            chain.frozen = certified.len() > 1;
            let Some(transcript) = certified.first().filter(|_| !chain.frozen).and_then(|id| log.transcripts.get(id))
            else {
                chain.moving = log.moving(&chain.spec);
                break;
            };
            let change = log.change_of(transcript);
            let Some(next) = change.and_then(|change| log.recipients(&change, &chain.spec)).cloned() else { break };
            let erased = at(chain.epoch).map(|log| log.erased.clone()).unwrap_or_default();
            let gone = erased.into_iter().chain(log.lost.iter().copied());
            let erased: BTreeSet<NodeId> = gone.filter(|node| chain.spec.members.contains(node)).collect();
            let is_closed = erased.len() >= chain.spec.quorum().to_close();
            let spec = std::mem::replace(&mut chain.spec, next);
            let public = std::mem::replace(&mut chain.public, transcript.public.clone());
            chain.before = Some(match change.and_then(|change| log.recoveries.get(&change)) {
                Some(recovery) => (chain.spec.clone(), recovery.public.clone()),
                None => (spec.clone(), public.clone()),
            });
            // A custodian can postdate its commit, but not beyond those of later epochs.
            let committed = log.committed.unwrap_or_default();
            chain.handovers.iter_mut().for_each(|(_, time)| *time = committed.min(*time));
            if spec != chain.spec {
                chain.handovers.push((spec.clone(), committed));
            }
            if !is_closed {
                chain.past.push(PastSharing { epoch: chain.epoch, spec, public, erased });
            }
            if !chain.specs.contains(&chain.spec) {
                chain.specs.push(chain.spec.clone());
            }
            chain.since = log.committed;
            chain.epoch += 1;
            on_epoch(chain.epoch, &chain.spec, &chain.public);
        }
        chain
    }
}
