//! Which agent's key each instance is bound to, by the votes of custodians.
//!
//! Guarantees, all from the set of valid statements alone (I3):
//!
//! - The keys of a root go only to instances that the root's *own* custodians bound (I5). Custodians of another root,
//!   which may need fewer votes, cannot bind an instance for them.
//! - A binding remains, whichever roots exist, are live or have the lowest id. The votes of custodians in all epochs
//!   count, even if they were displaced since.
//! - A new root adopts the bindings that the admins who support it had seen, so that instances get its keys without
//!   enrolling again. If it replaces another root, it also adopts those that the admins behind this decision had seen.
//! - After a stop and start, an instance has another launch time. Votes from before and after add up.
//! - The votes for a machine of a fleet end. It is a member for as long as enough of them last, and stays bound afterwards.
//! - Two keys can have enough votes for one instance if more custodians are dishonest than a root tolerates, or if the
//!   minority that voted for the second key is a quorum of a later committee. The instance then belongs to neither, until
//!   an admin revokes one of them. A revoked key keeps an instance only as long as no other key is bound to it. The same
//!   holds for a key whose revocation was lifted.
//!
//! The first release counted only votes for the live root with the lowest id, separately for each launch time. The
//! fields that the state digest covers still contain that result, so that nodes of all versions have the same digest.
//! Nothing else uses it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{EnrolmentVote, FurtherFacts, InstanceFacts, Subject, VoteTerm};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::{ByRoot, RootCommittee, TenantState, remaining_electors};
use crate::mutant::{self, Mutant};
use crate::state::authority::Authority;
use crate::state::graph::{AncestorSet, Graph, Index};

/// A vote with its position in the graph and its author.
pub(super) type CastVote<'v> = (Index, NodeId, &'v EnrolmentVote);

/// The end of the votes for a machine that has a ticket.
const NEVER: WallTime = WallTime(u64::MAX);

/// The votes on one instance. Its fields usually contain the same claim, which they share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Enrolment {
    /// The claims as the first release counted them, only for the state digest.
    #[serde(rename = "claims")]
    pub(in crate::state) digest_claims: Vec<Arc<Claim>>,
    /// The index of the claim that this count bound, only for the state digest.
    #[serde(rename = "bound")]
    pub(in crate::state) digest_bound: Option<usize>,
    /// Each claim with the custodians of any root who voted for it.
    #[serde(skip)]
    pub claims: Vec<Arc<Claim>>,
    /// For the keys of each live root, the claim that is bound.
    #[serde(skip)]
    pub holders: ByRoot<Arc<Claim>>,
}

/// A claim that an agent's key belongs to an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Claim {
    /// The agent's key.
    pub agent: PrincipalId,
    /// The facts that custodians verified.
    pub facts: InstanceFacts,
    /// The custodians who voted for it.
    pub votes: BTreeSet<NodeId>,
    /// For a machine of a fleet, the end of each custodian's last vote, and when it last counted the machine as new.
    #[serde(skip)]
    pub terms: BTreeMap<NodeId, VoteTerm>,
    /// The end of its membership, once it is bound.
    #[serde(skip)]
    pub until: Option<WallTime>,
    /// True if it is a member that has to prove its instance with each request.
    #[serde(skip)]
    pub must_prove: bool,
}

impl Claim {
    /// Creates a claim whose votes never end.
    pub fn new(agent: PrincipalId, facts: InstanceFacts, votes: BTreeSet<NodeId>) -> Self {
        Self { agent, facts, votes, terms: BTreeMap::new(), until: None, must_prove: false }
    }
}

impl Enrolment {
    /// Returns the bound claim, unless custodians of different roots bound different keys.
    pub fn holder(&self) -> Option<&Claim> {
        let first = self.holders.values().next()?;
        self.holders.values().all(|claim| claim.agent == first.agent).then_some(&**first)
    }

    /// Returns true if the instance is bound to this agent's key for the keys of any root.
    pub fn is_held_by(&self, agent: &PrincipalId) -> bool {
        self.holders.values().any(|claim| claim.agent == *agent)
    }
}

/// Whether a custodian may vote to bind an agent's key to an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BindingStatus {
    /// It may vote. All other keys of the instance were revoked, the last one at this time.
    Open {
        /// The time that the revocation states.
        revoked: Option<WallTime>,
    },
    /// The agent's key is bound to the instance already, for all roots of this custodian.
    Bound(Arc<Claim>),
    /// This custodian voted for the key, but too few others have.
    Voted(Vec<Arc<Claim>>),
    /// The instance is bound to another key, or this custodian voted for one.
    Taken(PrincipalId),
}

/// Returns true if two sets of facts differ only in what a stop and start changes: the launch time and the number of
/// boots.
pub fn is_same_instance(one: &InstanceFacts, other: &InstanceFacts) -> bool {
    // Destructure all fields, so that a new one cannot be forgotten here.
    let InstanceFacts { instance, provider, account, region, zone, image, pending: _, launched_by, further } = one;
    let lasting =
        |further: &Option<FurtherFacts>| further.clone().map(|further| FurtherFacts { boot_count: None, ..further });
    (instance, provider, account, region, zone, image, launched_by)
        == (
            &other.instance,
            &other.provider,
            &other.account,
            &other.region,
            &other.zone,
            &other.image,
            &other.launched_by,
        )
        && (*further == other.further || lasting(further) == lasting(&other.further))
}

/// The votes for one claim.
#[derive(Debug)]
struct Ballot<'g> {
    agent: PrincipalId,
    facts: &'g InstanceFacts,
    /// The voters, each with the launch time that it saw.
    votes: BTreeMap<NodeId, WallTime>,
    /// The votes that the admins who support a later root had seen, by the root's index, with their ends.
    seen: BTreeMap<(usize, NodeId), WallTime>,
    terms: BTreeMap<NodeId, VoteTerm>,
    /// The custodians who cast a vote without a promise.
    unpromised: BTreeSet<NodeId>,
}

impl Ballot<'_> {
    fn add(&mut self, (index, voter, vote): CastVote<'_>, roots: &[EnrolmentVoters]) {
        let launched = self.votes.entry(voter).or_default();
        *launched = vote.facts.pending.max(*launched);
        // A dishonest custodian must not end the enrolment of a machine that has a ticket.
        let term = vote.term.filter(|_| vote.facts.fleet().is_some()).unwrap_or(VoteTerm::until(NEVER));
        let known = self.terms.entry(voter).or_insert(term);
        *known = VoteTerm {
            until: known.until.max(term.until),
            admitted: known.admitted.max(term.admitted),
            promise: known.promise.max(term.promise),
        };
        self.unpromised.extend(term.promise.is_none().then_some(voter));
        for (place, _) in roots.iter().enumerate().filter(|(_, root)| root.seen.contains(&index)) {
            let end = self.seen.entry((place, voter)).or_default();
            *end = term.until.max(*end);
        }
    }

    /// Returns true if an honest custodian has recorded a promise, or if the machine was never bound without one. So a dishonest
    /// custodian can neither lock out an older agent nor exempt a new one.
    fn must_prove(&self, roots: &[EnrolmentVoters]) -> bool {
        let promised = self.terms.values().filter(|term| term.promise.is_some()).count();
        let binds = |counts: &dyn Fn(&NodeId) -> bool| roots.iter().any(|root| root.is_enough(counts));
        let needs_promises =
            || binds(&|node| self.votes.contains_key(node)) && !binds(&|node| self.unpromised.contains(node));
        promised > 0 && (roots.iter().all(|root| promised > root.faults) || needs_promises())
    }

    fn claim(&self, roots: &[EnrolmentVoters], pending: WallTime, until: Option<WallTime>) -> Claim {
        let terms = self.terms.iter().filter(|(_, term)| term.until != NEVER).map(|(voter, term)| (*voter, *term));
        let (facts, votes) = (InstanceFacts { pending, ..self.facts.clone() }, self.votes.keys().copied().collect());
        Claim { agent: self.agent, facts, votes, terms: terms.collect(), until, must_prove: self.must_prove(roots) }
    }

    fn order(&self) -> (PrincipalId, [&str; 6], &Option<FurtherFacts>) {
        let InstanceFacts { provider, account, region, zone, image, launched_by, further, .. } = self.facts;
        (self.agent, [launched_by, image, zone, region, account, provider], further)
    }
}

/// The custodians whose votes bind instances for the keys of one root.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct EnrolmentVoters {
    pub(super) root: RootId,
    /// False for a root that nothing can open any more. Others still adopt its bindings.
    is_live: bool,
    /// For each committee and epoch, the custodians and the number of their votes that bind.
    committees: Vec<Vec<(BTreeSet<NodeId>, usize)>>,
    /// The number of votes that may be false.
    faults: usize,
    /// Indexes of the roots that were proposed before this one, or that it replaced.
    older: Vec<usize>,
    /// The proposal of this root, the decisions by which it replaced others, and their endorsements. Empty if there are no
    /// older roots.
    behind: Vec<Index>,
    /// All statements that the admins who support this root had seen.
    seen: Arc<AncestorSet>,
}

impl EnrolmentVoters {
    /// Returns the voters for each root. Reuses parts of `before`, the previous result.
    pub(super) fn of(state: &TenantState, graph: &Graph, authority: &Authority<'_>, before: &[Self]) -> Vec<Self> {
        let made: Vec<_> = state.roots.values().filter(|root| root.is_made()).collect();
        let proposal = |root: &RootId| graph.index(&(*root).into());
        let electorate = |root: &&super::Root| {
            // If a root has several committees, none of them relies on another's votes.
            let epochs = |committee: &RootCommittee| electors(committee, state).collect();
            let older = made.iter().enumerate().filter(|(_, other)| {
                let both = proposal(&other.id).zip(proposal(&root.id));
                let is_earlier = both.is_some_and(|(earlier, later)| graph.precedes(earlier, later));
                is_earlier || other.replaced_by == Some(root.id)
            });
            let older: Vec<usize> = older.map(|(place, _)| place).collect();
            let decisions = proposal(&root.id).into_iter().chain(authority.replacements_by(&root.id));
            let behind = decisions.filter(|_| !older.is_empty());
            let behind = behind.flat_map(|index| authority.endorsements_of(index).chain([index]));
            let behind: Vec<Index> = behind.collect();
            let known = before.iter().find(|known| known.root == root.id && known.behind == behind);
            let seen = known.map(|known| known.seen.clone()).unwrap_or_else(|| {
                let mut seen = AncestorSet::default();
                behind.iter().for_each(|index| graph.add_past(*index, &mut seen));
                Arc::new(seen)
            });
            Self {
                root: root.id,
                is_live: root.live,
                committees: root.committees.iter().map(epochs).collect(),
                faults: root.committees.iter().map(|committee| usize::from(committee.spec.faults)).max().unwrap_or(0),
                older,
                behind,
                seen,
            }
        };
        made.iter().map(electorate).collect()
    }

    /// Returns true if these votes are enough to bind an instance.
    pub(super) fn is_enough(&self, voted: impl Fn(&NodeId) -> bool) -> bool {
        let enough = |(members, quorum): &(BTreeSet<NodeId>, usize)| {
            members.iter().filter(|member| voted(member)).count() >= *quorum
        };
        self.committees.iter().all(|epochs| epochs.iter().any(enough))
    }

    /// Returns the time until which a ballot has enough votes for this root, if it ever had.
    fn lasts(&self, place: usize, all: &[Self], ballot: &Ballot<'_>) -> Option<WallTime> {
        let ends: BTreeSet<WallTime> =
            ballot.terms.values().map(|term| term.until).chain(ballot.seen.values().copied()).collect();
        ends.into_iter().rfind(|end| {
            let end = if mutant::is(Mutant::OneVoteRenews) { &WallTime(0) } else { end };
            let taken_over =
                |older: &usize| all[*older].is_enough(|node| ballot.seen.get(&(place, *node)) >= Some(end));
            self.is_enough(|node| ballot.terms.get(node).is_some_and(|term| term.until >= *end))
                || self.older.iter().any(taken_over)
        })
    }

    /// Returns the claim that is bound for the keys of this root.
    fn holder(
        &self,
        place: usize,
        all: &[Self],
        ballots: &[Ballot<'_>],
        status_of: impl Fn(PrincipalId) -> RevocationStatus,
    ) -> Option<Claim> {
        let fixed = ballots.iter().filter_map(|ballot| Some((ballot, self.lasts(place, all, ballot)?)));
        let fixed: Vec<(&Ballot<'_>, WallTime)> = fixed.collect();
        let agents: BTreeSet<(RevocationStatus, PrincipalId)> =
            fixed.iter().map(|(ballot, _)| (status_of(ballot.agent), ballot.agent)).collect();
        let best = agents.first().map(|(status, _)| *status);
        let mut holding = agents.into_iter().filter(|(status, _)| Some(*status) == best).map(|(_, agent)| agent);
        let (Some(agent), None) = (holding.next(), holding.next()) else { return None };
        let (ballot, end) =
            fixed.into_iter().filter(|(ballot, _)| ballot.agent == agent).min_by_key(|(_, end)| Reverse(*end))?;
        // The latest launch time that at least one honest custodian saw.
        let mut launches: Vec<WallTime> = ballot.votes.values().copied().collect();
        launches.sort_unstable_by(|one, other| other.cmp(one));
        let pending = launches.get(self.faults).or(launches.last()).copied().unwrap_or(ballot.facts.pending);
        Some(ballot.claim(all, pending, Some(end).filter(|end| *end != NEVER)))
    }
}

/// The revocation status of an agent's key. If several keys of an instance have enough votes, the first in this order
/// is bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RevocationStatus {
    /// It was never revoked.
    Good,
    /// Its revocation was lifted. Another key may have been bound in the meantime.
    Lifted,
    /// It is revoked.
    Revoked,
}

/// Returns the custodians of all epochs of a committee, each with the number of votes that bind. If custodians are
/// lost, also returns the groups that were left after each loss, all of which must vote.
fn electors<'c>(
    committee: &'c RootCommittee,
    state: &'c TenantState,
) -> impl Iterator<Item = (BTreeSet<NodeId>, usize)> + 'c {
    let all = committee.specs.iter().map(|spec| (spec.members.iter().copied().collect(), spec.quorum().to_enrol()));
    let losses = state.earlier_losses.stages.iter().chain([&state.lost]).filter(|lost| !lost.is_empty());
    let others = losses.flat_map(|lost| committee.specs.iter().filter_map(|spec| remaining_electors(spec, lost)));
    all.chain(others.map(|left| (left.clone(), left.len())))
}

impl Enrolment {
    /// Folds the votes on one instance, which must be in effect and in the order of their ids. `roots` contains the
    /// voters of all roots, in the order of the roots' ids.
    pub(super) fn fold(
        votes: &[CastVote<'_>],
        roots: &[EnrolmentVoters],
        status_of: impl Fn(PrincipalId) -> RevocationStatus,
    ) -> Option<Self> {
        let mut ballots: Vec<Ballot<'_>> = Vec::new();
        for vote @ (.., EnrolmentVote { agent, facts, .. }) in votes.iter().copied() {
            let known = ballots.iter().position(|known| known.agent == *agent && is_same_instance(known.facts, facts));
            let place = known.unwrap_or_else(|| {
                let (votes, seen, terms, unpromised) = Default::default();
                ballots.push(Ballot { agent: *agent, facts, votes, seen, terms, unpromised });
                ballots.len() - 1
            });
            ballots[place].add(vote, roots);
        }
        if ballots.is_empty() {
            return None;
        }
        ballots.sort_by(|one, other| one.order().cmp(&other.order()));
        let (digest_claims, digest_bound) = as_first_release(votes, roots.iter().find(|root| root.is_live));
        let holders = roots
            .iter()
            .enumerate()
            .filter(|(_, root)| root.is_live)
            .filter_map(|(place, root)| Some((root.root, root.holder(place, roots, &ballots, &status_of)?)));
        let holders: Vec<(RootId, Claim)> = holders.collect();
        let claims = ballots.iter().map(|ballot| {
            let pending = ballot.votes.values().max().copied().unwrap_or(ballot.facts.pending);
            let bound = holders
                .iter()
                .filter(|(_, held)| held.agent == ballot.agent && is_same_instance(&held.facts, ballot.facts));
            Arc::new(ballot.claim(roots, pending, bound.filter_map(|(_, held)| held.until).max()))
        });
        let claims: Vec<Arc<Claim>> = claims.collect();
        // The claims are sorted by agent.
        let shared = |claim: Claim, is_equal: fn(&Claim, &Claim) -> bool| {
            let first = claims.get(claims.partition_point(|known| known.agent < claim.agent));
            first.filter(|known| is_equal(known, &claim)).cloned().unwrap_or_else(|| Arc::new(claim))
        };
        let holders = holders.into_iter().map(|(root, claim)| (root, shared(claim, Claim::eq))).collect();
        let has_same_digest = |a: &Claim, b: &Claim| (a.agent, &a.facts, &a.votes) == (b.agent, &b.facts, &b.votes);
        let mut digest_claims: Vec<Arc<Claim>> =
            digest_claims.into_iter().map(|claim| shared(claim, has_same_digest)).collect();
        digest_claims.shrink_to_fit();
        Some(Self { digest_claims, digest_bound, claims, holders })
    }
}

/// Counts votes as the first release did; see the module's documentation. This must never change.
fn as_first_release(votes: &[CastVote<'_>], root: Option<&EnrolmentVoters>) -> (Vec<Claim>, Option<usize>) {
    let committees = root.map(|root| root.committees.as_slice()).unwrap_or_default();
    let mut claims: Vec<Claim> = Vec::new();
    for (_, author, EnrolmentVote { agent, facts, .. }) in votes {
        let known = claims.iter().position(|claim| claim.agent == *agent && claim.facts == *facts);
        let place = known.unwrap_or_else(|| {
            claims.push(Claim::new(*agent, facts.clone(), BTreeSet::new()));
            claims.len() - 1
        });
        if committees.iter().flatten().any(|(members, _)| members.contains(author)) {
            claims[place].votes.insert(*author);
        }
    }
    claims.sort_by(|a, b| (a.agent, &a.facts.launched_by).cmp(&(b.agent, &b.facts.launched_by)));
    let quorate = |claim: &Claim| {
        let enough =
            |(members, quorum): &(BTreeSet<NodeId>, usize)| claim.votes.intersection(members).count() >= *quorum;
        !committees.is_empty() && committees.iter().all(|epochs| epochs.iter().any(enough))
    };
    let mut fixed = claims.iter().enumerate().filter(|(_, claim)| quorate(claim));
    let bound = match (fixed.next().map(|(place, _)| place), fixed.next()) {
        (Some(place), None) => Some(place),
        _ => None,
    };
    (claims, bound)
}

impl TenantState {
    /// Returns whether `custodian` may vote to bind `agent` to `instance`.
    ///
    /// A custodian votes for one key of an instance. It votes for another one only after an admin has revoked the
    /// first.
    pub fn binding_status(&self, agent: &PrincipalId, instance: &str, custodian: &NodeId) -> BindingStatus {
        let Some(enrolment) = self.enrolment(instance) else { return BindingStatus::Open { revoked: None } };
        let mine = || enrolment.claims.iter().filter(|claim| claim.votes.contains(custodian));
        let mut revoked = None;
        for other in enrolment.holders.values().chain(mine()).filter(|claim| claim.agent != *agent) {
            let Some(since) = self.agent_revoked_at(&other.agent) else { return BindingStatus::Taken(other.agent) };
            revoked = revoked.max(Some(since));
        }
        let guarded = self.live_roots().filter(|root| root.has_custodian(custodian));
        let holding: Vec<_> = guarded.map(|root| enrolment.holders.get(&root.id)).collect();
        if let Some(Some(first)) = holding.first()
            && holding.iter().flatten().filter(|claim| claim.agent == *agent).count() == holding.len()
        {
            return BindingStatus::Bound(Arc::clone(first));
        }
        let voted: Vec<Arc<Claim>> = mine().filter(|claim| claim.agent == *agent).cloned().collect();
        if voted.is_empty() { BindingStatus::Open { revoked } } else { BindingStatus::Voted(voted) }
    }

    pub(super) fn revocation_status(&self, agent: PrincipalId) -> RevocationStatus {
        let agent = Subject::Agent(agent);
        match self.denials_of(&agent).next() {
            Some(_) => RevocationStatus::Revoked,
            None if self.indexes.is_lifted(&agent) => RevocationStatus::Lifted,
            None => RevocationStatus::Good,
        }
    }

    /// Returns the time of the first revocation of an agent's key, as its author stated it.
    fn agent_revoked_at(&self, agent: &PrincipalId) -> Option<WallTime> {
        let subject = Subject::Agent(*agent);
        self.denials_of(&subject).filter_map(|id| self.denial(&id)).map(|denial| denial.time).min()
    }

    /// Returns another instance to which the agent's key is bound, or for which `custodian` voted while no key is bound
    /// there. An identity belongs to one machine (I9).
    pub(crate) fn other_instance_of(&self, agent: &PrincipalId, instance: &str, custodian: &NodeId) -> Option<String> {
        let others = self.enrolments_of(agent).filter(|(name, _)| *name != instance);
        let mut held = others.filter(|(_, enrolment)| {
            let mine = |claim: &Arc<Claim>| claim.agent == *agent && claim.votes.contains(custodian);
            enrolment.is_held_by(agent) || enrolment.holders.is_empty() && enrolment.claims.iter().any(mine)
        });
        let former = || Some(self.former_claim_of(agent)?.facts.instance.clone()).filter(|name| name != instance);
        held.next().map(|(name, _)| name.to_owned()).or_else(former)
    }

    /// Returns the claim that binds an agent's key to an instance.
    pub fn claim_of(&self, agent: &PrincipalId) -> Option<&Claim> {
        let mut holders = self.enrolments_of(agent).flat_map(|(_, enrolment)| enrolment.holders.values());
        holders.find(|claim| claim.agent == *agent).map(Arc::as_ref)
    }

    /// Returns the instances for which an agent's key has votes, by name.
    pub fn enrolments_of(&self, agent: &PrincipalId) -> impl Iterator<Item = (&str, &Arc<Enrolment>)> {
        let instances = self.indexes.instances_of(agent);
        instances.filter_map(|instance| Some((instance.as_str(), self.enrolments.get(instance)?)))
    }
}
