//! Agreement on one value by the members of one or several committees: how votes are counted, and which votes an honest
//! member may cast.
//!
//! The protocol is the single-decree core of Tendermint (Buchman, Kwon and Milosevic, "The latest gossip on BFT
//! consensus", 2018) over statements that reach every member. A quorum is q = ⌊(n+f)/2⌋ + 1 members, or more
//! ([`Agreement::with_min_votes`]), instead of 2f + 1. In each numbered *ballot* the leader proposes a value and each
//! member votes at most twice:
//!
//! ```text
//! leader proposes v ─▶ Prepare(b, v) by q members: v is prepared in b ─▶ Commit(b, v) by q members: the certificate
//! ```
//!
//! A member that commits is *locked* on that value. In later ballots it prepares another value only if that value was
//! prepared in a ballot no earlier than its lock.
//!
//! **Safety.** Any two sets of q members share an honest one as long as at most f are dishonest (2q − n > f), so at
//! most one value is prepared in each ballot. If (b, v) has a certificate, q − f honest members are locked on v from
//! ballot b on. Consider the first later ballot in which another value is prepared. One of the locked members must have
//! prepared that value there, so it must already have been prepared in an earlier ballot from b on. In b only v is
//! prepared, and a later one would contradict the choice of the first. So at most one value ever gets a certificate,
//! without any assumption about time. A member only needs its own earlier votes for this, and they are durable before
//! any other node receives them.
//!
//! **Progress** needs q members that are up and reach each other within a ballot, an honest leader among them, and
//! ballots that grow longer ([`crate::custody::ballots`]). Among the values that may be committed, a leader proposes the
//! one that was prepared last. Every honest member may prepare it, because each lock is on such a value, prepared no
//! later. A value that may be committed (enough recipients are ready) stays so. With more than n − q members away, the
//! epoch stalls, but nothing else does.
//!
//! **Several committees** ([`Agreement::with_committee`]) decide together: each step needs a quorum of each of them. For safety,
//! one committee with at most f dishonest members is enough, because the argument above applies to it alone.
//!
//! **Lost members** ([`Agreement::without`]): if some members are permanently lost, all others together are enough,
//! provided that each former quorum shares an honest member with them. That takes n − q + 1 + f remaining members.
//! Admins declare who is lost, and they must be right: a member that still runs elsewhere could agree on something else
//! with others.
//!
//! Votes are sets that only grow. Repeated, late and reordered votes change nothing (I3), and a member that votes for
//! two values is counted for both, which the bound on f accounts for. More than f dishonest members can create two
//! certificates. Then no node picks one, and custody is frozen until admins intervene.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::quorum::Quorum;

use crate::mutant::{self, Mutant};

/// The number of an attempt to agree, from 0.
pub type Ballot = u32;

/// A leader's proposal in one ballot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal<V> {
    pub value: V,
    /// The earlier ballot in which the leader claims that this value was prepared. The votes show whether that is true.
    pub prepared: Option<Ballot>,
}

/// A set of members whose votes are needed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Committee<M> {
    members: Vec<M>,
    faults: usize,
    least: usize,
    /// All remaining members, if some are lost and the remaining ones are enough.
    rest: Option<BTreeSet<M>>,
    /// True if any remaining members are enough.
    any_rest: bool,
}

impl<M: Copy + Ord> Committee<M> {
    /// Creates a committee of `members`, up to `faults` of them dishonest, that needs at least `least` votes. Members
    /// in `lost` are permanently gone.
    pub fn new(members: Vec<M>, faults: usize, least: usize, lost: &BTreeSet<M>) -> Self {
        let mut committee = Self { members, faults, least, rest: None, any_rest: false };
        committee.lose(lost);
        committee
    }

    fn lose(&mut self, lost: &BTreeSet<M>) {
        let rest: BTreeSet<M> = self.members.iter().filter(|member| !lost.contains(member)).copied().collect();
        let shared = self.numbers().to_survey().max(self.least);
        let enough = if self.any_rest { 1 } else { shared };
        self.rest = Some(rest).filter(|rest| rest.len() < self.members.len() && rest.len() >= enough);
    }

    /// Returns all remaining members, if some are lost and the remaining ones are enough.
    pub fn rest(&self) -> Option<&BTreeSet<M>> {
        self.rest.as_ref()
    }

    fn numbers(&self) -> Quorum {
        Quorum { members: self.members.len(), threshold: self.least, faults: self.faults }
    }

    fn quorum(&self) -> usize {
        self.numbers().to_agree()
    }

    /// Returns true if these voters are enough.
    pub fn agrees(&self, voters: &BTreeSet<M>) -> bool {
        self.members.iter().filter(|member| voters.contains(member)).count() >= self.quorum()
            || self.rest.as_ref().is_some_and(|rest| rest.is_subset(voters))
    }
}

/// All proposals and votes on one decision.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Agreement<M, V> {
    /// All voters, in the order in which they lead.
    members: Vec<M>,
    /// The position of the member that leads ballot 0.
    first_leader: u32,
    committees: Vec<Committee<M>>,
    proposals: BTreeMap<Ballot, BTreeSet<Proposal<V>>>,
    prepares: BTreeMap<(Ballot, V), BTreeSet<M>>,
    commits: BTreeMap<(Ballot, V), BTreeSet<M>>,
}

impl<M: Copy + Ord, V: Copy + Ord> Agreement<M, V> {
    /// Starts without any votes, among `members` in order, up to `faults` of them dishonest.
    pub fn new(members: Vec<M>, faults: usize) -> Self {
        let (proposals, prepares, commits) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let committees = vec![Committee::new(members.clone(), faults, 0, &BTreeSet::new())];
        Self { members, first_leader: 0, committees, proposals, prepares, commits }
    }

    /// Requires the votes of another committee as well.
    pub(crate) fn with_committee(mut self, members: Vec<M>, faults: usize) -> Self {
        let others = members.iter().filter(|member| !self.members.contains(member)).copied().collect::<Vec<M>>();
        self.members.extend(others);
        self.committees.push(Committee::new(members, faults, 0, &BTreeSet::new()));
        self
    }

    /// Requires at least this many votes of the last committee, for decisions that members must know of even if they
    /// did not vote. With t votes, every n − t + 1 + f members, who can keep the root closed (I6), include an honest
    /// one that agreed.
    pub fn with_min_votes(mut self, votes: usize) -> Self {
        if let Some(last) = self.committees.last_mut() {
            last.least = votes;
        }
        self
    }

    /// Lets any remaining members decide if others are permanently lost. This is safe only if those who declare them
    /// lost are trusted to be right, and if the members have no shares that old ones of them could still use.
    pub(crate) fn with_any_rest(mut self) -> Self {
        self.committees.iter_mut().for_each(|committee| committee.any_rest = true);
        self
    }

    /// Lets the member at this position lead ballot 0; the others follow in order.
    pub(crate) fn led_from(mut self, position: u32) -> Self {
        self.first_leader = position;
        self
    }

    /// Continues without members that are permanently lost, if the others are enough.
    pub fn without(mut self, lost: &BTreeSet<M>) -> Self {
        if !lost.is_empty() {
            self.committees.iter_mut().for_each(|committee| committee.lose(lost));
        }
        self
    }

    /// Returns the number of votes needed in the first committee. Any two sets of this size share an honest member.
    pub fn quorum(&self) -> usize {
        let votes = |committee: &Committee<M>| committee.rest().map_or(committee.quorum(), BTreeSet::len);
        self.committees.first().map_or(0, votes)
    }

    /// Returns true if these voters are enough in every committee.
    fn suffice(&self, voters: &BTreeSet<M>) -> bool {
        self.committees.iter().all(|committee| committee.agrees(voters))
    }

    /// Returns the member that leads a ballot. Members take turns.
    pub fn leader(&self, ballot: Ballot) -> Option<M> {
        let turn = u64::from(ballot) + u64::from(self.first_leader);
        let place = usize::try_from(turn).ok()?.checked_rem(self.members.len())?;
        self.members.get(place).copied()
    }

    /// Records a proposal. It is ignored unless `member` leads the ballot.
    pub fn propose(&mut self, member: M, ballot: Ballot, proposal: Proposal<V>) {
        if self.leader(ballot) == Some(member) {
            self.proposals.entry(ballot).or_default().insert(proposal);
        }
    }

    /// Records a first vote.
    pub fn prepare(&mut self, member: M, ballot: Ballot, value: V) {
        if self.members.contains(&member) {
            self.prepares.entry((ballot, value)).or_default().insert(member);
        }
    }

    /// Records a second vote.
    pub fn commit(&mut self, member: M, ballot: Ballot, value: V) {
        if self.members.contains(&member) {
            self.commits.entry((ballot, value)).or_default().insert(member);
        }
    }

    /// Returns the proposal of a ballot's leader, or None if the leader proposed two, which no honest leader does.
    pub fn proposal(&self, ballot: Ballot) -> Option<Proposal<V>> {
        let proposals = self.proposals.get(&ballot)?;
        proposals.first().copied().filter(|_| proposals.len() == 1)
    }

    /// Returns true if the leader of a ballot has made a proposal.
    pub fn has_proposed(&self, ballot: Ballot) -> bool {
        self.proposals.contains_key(&ballot)
    }

    /// Returns the proposed values.
    pub fn proposed(&self) -> BTreeSet<V> {
        self.proposals.values().flatten().map(|proposal| proposal.value).collect()
    }

    /// Returns true if any leader has proposed this value.
    pub fn is_proposed(&self, value: V) -> bool {
        self.proposals.values().flatten().any(|proposal| proposal.value == value)
    }

    /// Returns true if a quorum prepared this value in this ballot.
    pub fn is_prepared(&self, ballot: Ballot, value: V) -> bool {
        self.prepares.get(&(ballot, value)).is_some_and(|voters| self.suffice(voters))
    }

    /// Returns the latest ballot in which a value accepted by `these` was prepared, and the value.
    pub fn highest_prepared(&self, these: impl Fn(V) -> bool) -> Option<(Ballot, V)> {
        let mut latest_first = self.prepares.keys().rev();
        latest_first.find(|(ballot, value)| these(*value) && self.is_prepared(*ballot, *value)).copied()
    }

    /// Returns the values with a certificate: q commits in one ballot. There can be several only with more than f
    /// dishonest members.
    pub fn certified(&self) -> BTreeSet<V> {
        let enough = self.commits.iter().filter(|(_, voters)| self.suffice(voters));
        enough.map(|((_, value), _)| *value).collect()
    }

    /// Returns the numbers of first and second votes for a value, each in the ballot with the most, to show the
    /// progress of an epoch.
    pub fn support(&self, value: V) -> (usize, usize) {
        let most = |votes: &BTreeMap<(Ballot, V), BTreeSet<M>>| {
            votes.iter().filter(|((_, of), _)| *of == value).map(|(_, voters)| voters.len()).max().unwrap_or_default()
        };
        (most(&self.prepares), most(&self.commits))
    }

    /// Returns the latest ballot in which `member` voted.
    pub fn latest_ballot(&self, member: M) -> Option<Ballot> {
        let of = |votes: &BTreeMap<(Ballot, V), BTreeSet<M>>| {
            votes.iter().rev().find(|(_, voters)| voters.contains(&member)).map(|((ballot, _), _)| *ballot)
        };
        of(&self.prepares).max(of(&self.commits))
    }

    /// Returns the latest ballot in which `member` voted or proposed. A proposal counts without a vote, because a leader can
    /// find its own one outdated.
    fn shown_ballot(&self, member: M) -> Option<Ballot> {
        let led = self.proposals.keys().rev().copied().find(|ballot| self.leader(*ballot) == Some(member));
        self.latest_ballot(member).max(led)
    }

    /// Returns the latest ballot that more than f members of a committee have reached, or all that remain of it. At least one
    /// of them is honest, so members that are behind may move there.
    pub fn reached(&self) -> Option<Ballot> {
        let shown = |member: &M| self.shown_ballot(*member);
        let by = |committee: &Committee<M>| {
            let mut latest: Vec<Ballot> = committee.members.iter().filter_map(shown).collect();
            latest.sort_unstable_by(|a, b| b.cmp(a));
            let by_rest = committee.rest().and_then(|rest| rest.iter().map(shown).min()?);
            latest.get(committee.faults).copied().max(by_rest)
        };
        self.committees.iter().filter_map(by).max()
    }

    /// Returns true if this ballot is a whole round of leaders after the one that the others have [reached](Self::reached).
    pub fn is_ahead(&self, ballot: Ballot) -> bool {
        let round = Ballot::try_from(self.members.len()).unwrap_or(Ballot::MAX);
        ballot >= self.reached().map_or(round.saturating_sub(1), |reached| reached.saturating_add(round))
    }

    /// Returns true if `member` has to stay in `ballot` until the others catch up.
    ///
    /// A vote ends all earlier ballots for its author. A member that kept its lead would therefore always have left a ballot
    /// when the others arrive. They follow only more than f members, so a smaller group waits for them instead.
    ///
    /// If members propose whenever they lead, at most f of a committee wait, and the others reach them within one round.
    pub fn has_to_wait(&self, member: M, ballot: Ballot) -> bool {
        self.shown_ballot(member) > self.reached() || self.is_ahead(ballot)
    }

    /// Returns true if a quorum has entered `ballot` or a later one, according to its votes or to what it has `announced`.
    pub(crate) fn has_quorum_in(&self, ballot: Ballot, announced: impl Fn(M) -> Option<Ballot>) -> bool {
        let has_entered = |member: &M| announced(*member) >= Some(ballot) || self.shown_ballot(*member) >= Some(ballot);
        let entered: BTreeSet<M> = self.members.iter().copied().filter(has_entered).collect();
        self.suffice(&entered) || mutant::is(Mutant::OneAnnouncementEnough) && entered.len() > 1
    }

    /// Returns the ballots in which `member` can still vote once it has reached `current`, latest first: those with a
    /// proposal since its last vote. The ballots of some members can start earlier than those of others by a whole one,
    /// permanently. They would never agree if each voted only in its own.
    pub fn open_ballots(&self, member: M, current: Ballot) -> impl Iterator<Item = Ballot> {
        let since = self.latest_ballot(member).unwrap_or(0).min(current);
        self.proposals.range(since..=current).rev().map(|(ballot, _)| *ballot)
    }

    /// Returns the lock of `member`: the ballot and value of its latest commit.
    pub fn lock(&self, member: M) -> Option<(Ballot, V)> {
        let mine = self.commits.iter().rev().find(|(_, voters)| voters.contains(&member));
        mine.map(|(vote, _)| *vote)
    }

    /// Returns the proposal of the leader of `ballot` if an honest `member` may prepare it.
    pub fn may_prepare(&self, member: M, ballot: Ballot) -> Option<V> {
        let Proposal { value, prepared } = self.proposal(ballot)?;
        let voted = |votes: &BTreeMap<(Ballot, V), BTreeSet<M>>| {
            votes.iter().any(|((at, _), voters)| *at >= ballot && voters.contains(&member))
        };
        if voted(&self.prepares) || voted(&self.commits) {
            return None;
        }
        let Some((locked_at, locked)) = self.lock(member) else { return Some(value) };
        let since = prepared.filter(|at| *at < ballot && *at >= locked_at && self.is_prepared(*at, value));
        (locked == value || since.is_some()).then_some(value)
    }

    /// Returns the value that an honest `member` may commit in `ballot`. It must be prepared there, and the member must
    /// not have voted in a later ballot or already committed in this one.
    pub fn may_commit(&self, member: M, ballot: Ballot) -> Option<V> {
        let later = self.latest_ballot(member).is_some_and(|latest| latest > ballot);
        let voted = self.commits.iter().any(|((at, _), voters)| *at == ballot && voters.contains(&member));
        let in_ballot = self.prepares.keys().filter(|(at, _)| *at == ballot);
        let prepared = in_ballot.map(|(_, value)| *value).find(|value| self.is_prepared(ballot, *value));
        prepared.filter(|_| !later && !voted)
    }

    /// Returns the proposal of an honest leader: among the prepared values that may be committed, the one prepared
    /// last, or else its `own`. No honest member is locked on any other value, and proposing one of those again might
    /// never succeed.
    pub fn to_propose(&self, own: Option<V>, may_be_committed: impl Fn(V) -> bool) -> Option<Proposal<V>> {
        match self.highest_prepared(may_be_committed) {
            Some((at, value)) => Some(Proposal { value, prepared: Some(at) }),
            None => own.map(|value| Proposal { value, prepared: None }),
        }
    }
}

#[cfg(test)]
mod tests;
