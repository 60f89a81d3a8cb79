//! The machines that wait for a decision about a disk, from the answers of all nodes. The inbox and the console show these.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::custody::succession::{ExaminedClaim, MAX_GAP, ReportTally, examine, member};
use keymesh_mesh::state::tenant::Claim;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, InstanceFacts, Owner, OwnerChange, fleet_of_launcher};
use keymesh_wire::disks::{DiskReport, DiskRequests, SeenApplicant, SeenClaim, Sighting, Wish};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{KeyId, NodeId, PrincipalId, StatementId};
use keymesh_wire::printable::{list_words, printable};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::conditions::WantedErasure;
use crate::paths::key_path;
use crate::proposal::list::Proposal;
use crate::words::{machine, moment};

/// The time after which a signed claim no longer counts, whatever a node says.
const MAX_AGE: Millis = Millis::seconds(3600);

/// A machine that waits for a decision.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct DiskRequest {
    pub wants: Want,
    /// The facts of the machine that asks; for [`Want::Resumption`], those of the key's owner.
    pub machine: InstanceFacts,
    pub agent: PrincipalId,
    /// The paths of the keys.
    pub keys: BTreeMap<KeyId, String>,
    since: Option<WallTime>,
    /// The machine or agent that has the keys now.
    pub owner: Option<PresentOwner>,
    /// The reasons why it has to be decided alone.
    pub doubts: Vec<String>,
    /// The time from which the fleet's rule grants it, if the owner stays silent. Absent if only admins can.
    inherits_at: Option<WallTime>,
    /// True if a node knows the disk to be a copy.
    is_copy: bool,
    /// The pending proposal that grants it.
    #[serde(skip)]
    proposal: Option<StatementId>,
}

/// The decision that a machine asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Want {
    /// It has another machine's disk, and wants to own its key.
    Key,
    /// It has a copy, and wants to open it for a while.
    Loan,
    /// It has a new system disk, and so a new agent.
    NewAgent,
    /// It needs a key whose destruction has stopped.
    Resumption,
}

#[derive(Debug, Clone, Serialize)]
pub struct PresentOwner {
    pub facts: InstanceFacts,
    pub agent: PrincipalId,
    /// The latest contact with any node since that node started.
    last_seen: Option<WallTime>,
}

/// The requests in all nodes' answers.
#[derive(Debug, Default)]
pub struct Requests {
    all: Vec<DiskRequest>,
    unrequested: Vec<Note>,
    pub erasures: Vec<WantedErasure>,
}

/// A text for the endorsers of a proposal.
#[derive(Debug)]
pub struct Note {
    pub proposal: StatementId,
    /// The machine that it is about.
    pub instance: String,
    pub text: String,
}

impl Requests {
    /// Returns the requests of the new agents on an instance.
    pub fn of_new_agents(&self, instance: &str) -> impl Iterator<Item = &DiskRequest> {
        self.all.iter().filter(move |request| request.wants == Want::NewAgent && request.concerns(instance))
    }

    /// Returns the doubts about the requests that these proposals grant.
    pub fn checks_of(&self, proposals: &[StatementId]) -> Vec<String> {
        let granted = self.all.iter().filter(|request| request.proposal.is_some_and(|id| proposals.contains(&id)));
        granted.flat_map(DiskRequest::checks).collect()
    }

    pub fn for_key(self, key: &KeyId) -> Vec<DiskRequest> {
        self.all.into_iter().filter(|request| request.keys.contains_key(key)).collect()
    }

    /// Returns the requests that no proposal grants yet, and what the endorsers of each proposal have to know.
    pub fn split(self) -> (Vec<DiskRequest>, Vec<Note>) {
        let (open, covered): (Vec<_>, Vec<_>) = self.all.into_iter().partition(|request| request.proposal.is_none());
        let notes = covered.iter().filter_map(|request| {
            Some(Note {
                proposal: request.proposal?,
                instance: request.machine.instance.clone(),
                text: request.describe(),
            })
        });
        (open, notes.chain(self.unrequested).collect())
    }
}

/// A verified claim, with the times of the first request and of the last one.
struct Heard {
    claim: ExaminedClaim,
    agent: PrincipalId,
    since: WallTime,
    last: WallTime,
    /// The nodes that know the disk to be a copy.
    copy_at: BTreeSet<NodeId>,
    /// The time until each node votes by the rule.
    waits: BTreeMap<NodeId, Millis>,
}

impl Heard {
    fn doubt_of_copy(&self) -> Option<String> {
        let doubt = "this machine has shown a copy, because the owner still had the disk afterwards; with \
                     `keymesh key lend`, both machines get the key";
        (!self.copy_at.is_empty()).then(|| doubt.to_owned())
    }
}

/// Returns the requests, and for each pending proposal the moves in fleets that no machine has asked for.
pub fn all(
    document: &Document,
    tenant: &TenantState,
    answers: &BTreeMap<NodeId, DiskRequests>,
    now: WallTime,
) -> Requests {
    let applicants = applicants(tenant, answers);
    let known = Known { tenant, answers, claims: claims(tenant, answers, &applicants, now), applicants, now };
    let of_members = known.claims.iter().filter(|heard| !known.applicants.contains_key(&heard.agent));
    let mut all: Vec<DiskRequest> = of_members.map(|heard| known.of_claim(heard)).collect();
    all.extend(known.applicants.values().filter_map(|seen| known.of_applicant(seen)));
    for request in
        all.iter_mut().filter(|request| request.wants == Want::NewAgent && was_enrolled(document, request.agent))
    {
        request.doubts.push("this is an earlier agent of the machine, which the present one has replaced".to_owned());
    }
    all.extend(tenant.keys_needed_again().filter_map(|key| known.of_needed(key)));
    let mut unrequested = Vec::new();
    for (proposal, decisions) in Proposal::all(document).map(|proposal| (proposal.id(), proposal.decisions())) {
        for body in decisions {
            let covered = all.iter_mut().filter(|request| request.is_covered_by(body, document));
            if covered.map(|request| request.proposal = Some(proposal)).count() == 0
                && let Body::SetOwner(OwnerChange { key, owner: Some(next) }) = body
                && fleet_of_launcher(&next.launcher).is_some()
            {
                let check = format!("CHECK:   {} has not asked for {}", machine(&next.instance), key_path(tenant, key));
                unrequested.push(Note { proposal, instance: next.instance.clone(), text: printable(&check) });
            }
        }
    }
    all.sort_by_cached_key(|request| (request.machine.instance.clone(), request.wants));
    Requests { all, unrequested, erasures: WantedErasure::all(tenant, answers.values(), now) }
}

fn was_enrolled(document: &Document, agent: PrincipalId) -> bool {
    let mut bodies = document.graph().entries().iter().filter_map(|entry| entry.statement.body());
    bodies.any(|body| matches!(body, Body::VoteEnrolment(vote) if vote.agent == agent))
}

/// Returns the new agents whose evidence an honest custodian has verified.
fn applicants(tenant: &TenantState, answers: &BTreeMap<NodeId, DiskRequests>) -> BTreeMap<PrincipalId, SeenApplicant> {
    let mut witnesses: BTreeMap<(PrincipalId, String), (&SeenApplicant, BTreeSet<NodeId>)> = BTreeMap::new();
    for (node, seen) in answers.iter().flat_map(|(node, answer)| answer.applicants.iter().map(move |seen| (node, seen)))
    {
        let facts = serde_json::to_string(&seen.facts).unwrap_or_default();
        let (latest, nodes) = witnesses.entry((seen.agent, facts)).or_insert((seen, BTreeSet::new()));
        *latest = std::cmp::max_by_key(*latest, seen, |seen| seen.last);
        nodes.insert(*node);
    }
    let vouched = witnesses
        .into_values()
        .filter(|(seen, nodes)| is_vouched(tenant, nodes) && member(tenant, &seen.agent).is_none());
    vouched.map(|(seen, _)| (seen.agent, seen.clone())).collect()
}

/// Returns true if one of these nodes is an honest custodian.
fn is_vouched(tenant: &TenantState, nodes: &BTreeSet<NodeId>) -> bool {
    let mut committees = tenant.live_roots().flat_map(|root| &root.committees).map(|committee| &committee.spec);
    committees.any(|spec| spec.members.iter().filter(|node| nodes.contains(node)).count() >= spec.quorum().to_vouch())
}

/// Returns the latest claim of each agent for each key, if it still needs a decision.
fn claims(
    tenant: &TenantState,
    answers: &BTreeMap<NodeId, DiskRequests>,
    applicants: &BTreeMap<PrincipalId, SeenApplicant>,
    now: WallTime,
) -> Vec<Heard> {
    let mut latest: BTreeMap<_, (DiskReport, BTreeMap<NodeId, &SeenClaim>)> = BTreeMap::new();
    for (node, seen) in answers.iter().flat_map(|(node, answer)| answer.claims.iter().map(move |seen| (node, seen))) {
        let Ok(report) = Verified::<DiskReport>::from_bytes(&seen.report).map(Verified::into_payload) else { continue };
        let is_current = report.tenant == tenant.tenant && report.issued.distance(now) <= MAX_AGE;
        let Some(key) = report.claim().filter(|_| is_current).map(|claim| claim.key) else { continue };
        let (known, by_node) = latest.entry((report.agent, key)).or_insert_with(|| (report.clone(), BTreeMap::new()));
        by_node.insert(*node, seen);
        if report.issued > known.issued {
            *known = report;
        }
    }
    let examined = latest.into_values().filter_map(|(report, by_node)| {
        let claim = examine(tenant, &report, applicants.get(&report.agent).map(|seen| &seen.facts), now)?;
        Some(Heard {
            claim,
            agent: report.agent,
            since: by_node.values().map(|seen| seen.since).min()?,
            last: report.issued,
            copy_at: by_node.iter().filter(|(_, seen)| seen.is_copy).map(|(node, _)| *node).collect(),
            waits: by_node.iter().filter_map(|(node, seen)| Some((*node, seen.inherits_in?))).collect(),
        })
    });
    examined.collect()
}

/// All that the nodes have reported.
struct Known<'k> {
    tenant: &'k TenantState,
    answers: &'k BTreeMap<NodeId, DiskRequests>,
    claims: Vec<Heard>,
    applicants: BTreeMap<PrincipalId, SeenApplicant>,
    now: WallTime,
}

impl Known<'_> {
    fn of_claim(&self, heard: &Heard) -> DiskRequest {
        let (claim, is_loan) = (&heard.claim, heard.claim.wish == Wish::Borrow);
        let mut doubts = Vec::from_iter(claim.transfer.as_ref().err().map(ToString::to_string));
        // The owner keeps a key that it lends.
        if !is_loan {
            doubts.extend(claim.owner.iter().filter_map(|owner| self.doubt_of_silence(owner.agent)));
            doubts.extend(self.rivals(heard.agent, claim.id).into_iter().chain(heard.doubt_of_copy()));
            doubts.extend(self.doubt_of_shared_key(claim));
        }
        doubts.extend(self.doubt_of_age(heard.last));
        DiskRequest {
            wants: if is_loan { Want::Loan } else { Want::Key },
            machine: claim.successor.clone(),
            agent: heard.agent,
            keys: self.paths([claim.id]),
            since: Some(heard.since),
            owner: claim.owner.as_deref().map(|owner| self.owner(owner)),
            doubts,
            inherits_at: self.inherits_at(heard),
            is_copy: !heard.copy_at.is_empty(),
            proposal: None,
        }
    }

    fn of_applicant(&self, seen: &SeenApplicant) -> Option<DiskRequest> {
        let (instance, enrolment) = (&seen.facts.instance, self.tenant.enrolment(&seen.facts.instance)?);
        let old = enrolment.holder().filter(|old| Owner::of(&old.facts).is(&seen.facts))?;
        if self.tenant.denial_of(&seen.agent, instance).is_some() {
            return None;
        }
        let keys = self.paths(self.tenant.owned_keys().filter(|(_, owner)| owner.is(&seen.facts)).map(|(key, _)| key));
        let mut doubts =
            Vec::from_iter(keys.is_empty().then(|| "the machine owns no key, so no disk proves anything".to_owned()));
        for (key, path) in &keys {
            let heard = self.claims.iter().find(|heard| (heard.agent, heard.claim.id) == (seen.agent, *key));
            doubts.extend(match heard.map(|heard| &heard.claim.transfer) {
                None => Some(format!("the new agent has not shown the disk of {path}")),
                Some(transfer) => transfer.as_ref().err().map(ToString::to_string),
            });
            doubts.extend(self.rivals(seen.agent, *key).into_iter().chain(heard.and_then(Heard::doubt_of_copy)));
        }
        let is_rival = |other: &SeenApplicant| other.agent != seen.agent && other.facts.instance == *instance;
        doubts.extend(
            self.applicants.values().any(is_rival).then(|| "another new agent asks on the same machine".to_owned()),
        );
        doubts.extend(self.doubt_of_silence(old.agent).into_iter().chain(self.doubt_of_age(seen.last)));
        doubts.dedup();
        let (machine, agent, since) = (seen.facts.clone(), seen.agent, Some(seen.since));
        Some(DiskRequest {
            wants: Want::NewAgent,
            machine,
            agent,
            keys,
            since,
            owner: Some(self.owner(old)),
            is_copy: false,
            doubts,
            inherits_at: self
                .claims
                .iter()
                .find(|heard| heard.agent == agent)
                .and_then(|heard| self.inherits_at(heard)),
            proposal: None,
        })
    }

    fn of_needed(&self, key: KeyId) -> Option<DiskRequest> {
        let enrolment = self.tenant.enrolment(&self.tenant.keys.get(&key)?.owner.as_ref()?.instance)?;
        let (holder, keys) = (enrolment.holder()?, self.paths([key]));
        let (machine, agent) = (holder.facts.clone(), holder.agent);
        Some(DiskRequest {
            wants: Want::Resumption,
            machine,
            agent,
            keys,
            since: None,
            owner: None,
            doubts: Vec::new(),
            inherits_at: None,
            is_copy: false,
            proposal: None,
        })
    }

    fn paths(&self, keys: impl IntoIterator<Item = KeyId>) -> BTreeMap<KeyId, String> {
        keys.into_iter().map(|key| (key, key_path(self.tenant, &key))).collect()
    }

    fn sightings(&self, agent: PrincipalId) -> impl Iterator<Item = (NodeId, &Sighting)> {
        self.answers.iter().filter_map(move |(node, answer)| Some((*node, answer.owners.get(&agent)?)))
    }

    fn owner(&self, owner: &Claim) -> PresentOwner {
        let last_seen = self.sightings(owner.agent).filter_map(|(_, news)| news.last_seen).max();
        PresentOwner { facts: owner.facts.clone(), agent: owner.agent, last_seen }
    }

    /// An owner is silent if enough custodians for a transfer confirm that, and no node has heard of it.
    fn doubt_of_silence(&self, owner: PrincipalId) -> Option<String> {
        let silent: BTreeSet<NodeId> =
            self.sightings(owner).filter(|(_, news)| news.is_silent()).map(|(node, _)| node).collect();
        if self.sightings(owner).any(|(_, news)| news.last_seen.is_some() && !news.is_silent()) {
            return Some("the present owner was running within the last five minutes".to_owned());
        }
        let is_confirmed = ReportTally::new(self.tenant).is_quorum(&silent);
        (!is_confirmed)
            .then(|| "too few custodians have listened for five minutes to tell whether the owner is silent".to_owned())
    }

    /// Returns the time at which enough custodians will vote, as they report it.
    fn inherits_at(&self, heard: &Heard) -> Option<WallTime> {
        let tally = ReportTally::new(self.tenant);
        let ready_after =
            |time: Millis| heard.waits.iter().filter(|(_, own)| **own <= time).map(|(node, _)| *node).collect();
        let wait = heard.waits.values().copied().filter(|time| tally.is_quorum(&ready_after(*time))).min()?;
        heard.claim.transfer.is_ok().then(|| self.now.plus(wait))
    }

    fn doubt_of_shared_key(&self, claim: &ExaminedClaim) -> Option<String> {
        let (owner, next) = (machine(&claim.owner.as_ref()?.facts.instance), machine(&claim.successor.instance));
        self.tenant.has_several_volumes(claim.id).then(|| {
            format!(
                "if several volumes still exist, both machines are affected: {owner} can no longer open its other volumes with \
                 this key, and {next} can open copies of them. To separate them, first let {owner} join with a further disk. \
                 Move their data there, and run `keymesh-agent volume header remove` for them"
            )
        })
    }

    fn doubt_of_age(&self, last: WallTime) -> Option<String> {
        (last.plus(Sighting::SILENCE) < self.now).then(|| format!("the machine has not asked since {}", moment(last)))
    }

    /// Names the others that still ask with a proof of the same disk, unless they are known to have copies.
    fn rivals(&self, agent: PrincipalId, key: KeyId) -> Option<String> {
        let others = self.claims.iter().filter(|other| other.agent != agent && other.claim.id == key);
        let others =
            others.filter(|other| self.now <= other.last.plus(MAX_GAP) && !is_vouched(self.tenant, &other.copy_at));
        let rivals = others.map(|other| &other.claim).filter(|claim| claim.has_proof && claim.wish == Wish::Own);
        let rivals: Vec<String> = rivals.map(|claim| machine(&claim.successor.instance).to_string()).collect();
        (!rivals.is_empty()).then(|| format!("the disk or a copy is also on {}", list_words(&rivals)))
    }
}

impl DiskRequest {
    /// Returns true if one decision can cover it with others: it has a valid proof, a silent owner and no rival.
    pub fn is_clear(&self) -> bool {
        matches!(self.wants, Want::Key | Want::NewAgent) && self.doubts.is_empty()
    }

    /// Returns true if this machine waits for the decision.
    pub fn concerns(&self, instance: &str) -> bool {
        self.wants == Want::Resumption || self.machine.instance == instance
    }

    /// Returns a line for each doubt.
    pub fn checks(&self) -> impl Iterator<Item = String> {
        self.doubts.iter().map(|doubt| printable(&format!("CHECK {}: {doubt}", machine(&self.machine.instance))))
    }

    /// Names the decision that grants it, with its command.
    pub fn next_step(&self) -> String {
        match self.proposal {
            Some(proposal) => format!("the proposal that waits: keymesh approve {proposal}"),
            None if self.is_copy && self.wants == Want::Key => {
                let (path, name) =
                    (self.keys.values().next().map_or("KEY", String::as_str), machine(&self.machine.instance));
                printable(&format!(
                    "a loan, because an approval would take the key from its owner: keymesh key lend {path} {name}"
                ))
            }
            None => printable(&format!("a decision of admins: keymesh approve {}", machine(&self.machine.instance))),
        }
    }

    /// Returns true if a proposal grants this request.
    fn is_covered_by(&self, body: &Body, document: &Document) -> bool {
        let is_about = |key: &KeyId, machine: &Owner| self.keys.contains_key(key) && machine.is(&self.machine);
        match (self.wants, body) {
            (Want::Key, Body::SetOwner(change)) => {
                change.owner.as_ref().is_some_and(|next| is_about(&change.key, next))
            }
            (Want::Loan, Body::LendKey(loan)) => is_about(&loan.key, &loan.machine),
            (Want::NewAgent, Body::ReplaceAgents(old)) => old.successor == Some(self.agent),
            (Want::Resumption, Body::Lift(targets)) => {
                let mut lifted = targets.iter().filter_map(|target| document.graph().get(target)?.body());
                lifted.any(|body| matches!(body, Body::SetKeyState(change) if self.keys.contains_key(&change.key)))
            }
            _ => false,
        }
    }

    /// Describes it in a sentence, and both machines below that.
    pub fn describe(&self) -> String {
        let (name, paths) =
            (machine(&self.machine.instance), list_words(&self.keys.values().cloned().collect::<Vec<_>>()));
        let what = match self.wants {
            Want::Key => format!("{name} wants to own {paths}, for a disk of another machine"),
            Want::Loan => format!("{name} wants to borrow {paths}, for a copy of a disk"),
            Want::NewAgent if self.keys.is_empty() => {
                format!("{name} has a new agent, which wants to replace the present one")
            }
            Want::NewAgent => format!("{name} has a new agent, which wants to replace the present one and get {paths}"),
            Want::Resumption => {
                format!(
                    "the destruction of {paths} has stopped, because {name} runs, a machine asks for the key, or an admin \
                     proposed to lend or assign it"
                )
            }
        };
        let since = self.since.map(|since| format!("; asks since {}", moment(since))).unwrap_or_default();
        let owner = self.owner.iter().map(|owner| {
            let seen = owner.last_seen.map_or_else(
                || "not seen since the nodes started".to_owned(),
                |at| format!("last seen {}", moment(at)),
            );
            format!("owner:   {}; {seen}", facts(&owner.facts))
        });
        let doubts = self.doubts.iter().map(|doubt| format!("CHECK:   {doubt}"));
        let decides = match self.inherits_at {
            Some(time) => {
                format!("decides: the fleet's rule at {} if the owner stays silent, or admins earlier", moment(time))
            }
            None => "decides: only admins".to_owned(),
        };
        let lines = [what, format!("machine: {}{since}", facts(&self.machine))].into_iter().chain(owner);
        let lines = lines.chain([decides]).chain(doubts);
        lines.map(|line| printable(&line)).collect::<Vec<_>>().join("\n       ")
    }
}

/// Describes a machine. Some evidence has no zone, image or launch time.
fn facts(facts: &InstanceFacts) -> String {
    let named = [("zone", &facts.zone), ("image", &facts.image)].into_iter().filter(|(_, value)| !value.is_empty());
    let launched = (facts.provider != "azure" && facts.pending != WallTime(0))
        .then(|| format!("launched {}", moment(facts.pending)));
    let all = [facts.instance.clone()].into_iter().chain(named.map(|(name, value)| format!("{name} {value}")));
    all.chain(launched).collect::<Vec<_>>().join(", ")
}
