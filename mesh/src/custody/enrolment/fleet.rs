//! Enrolments in a fleet, and renewals. Both need fresh evidence for the fleet's present rule.
//!
//! A renewal repeats the facts of the first enrolment, so that an update of the machine cannot end its membership. Custodians
//! vote for it only after half of the term, so that a machine cannot fill the document with votes. The exception is the one
//! renewal in which a member from before level 7 promises to prove its instance.
//!
//! A new machine has to ask within an hour of its launch, so that a later intruder cannot enrol an instance that never ran an
//! agent. The key that asked in time may then wait for as long as it takes.
//!
//! A machine never changes its launcher or its agent's key here. It would otherwise escape the revocation of its fleet, or
//! give its keys to another program. A new agent waits until admins or the fleet's rule let it replace the old one.

use std::collections::BTreeSet;

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{
    CommitteeSpec, EnrolmentVote, FurtherFacts, InstanceFacts, NewFleet, OwnKey, Owner, Scope, VoteTerm,
    launcher_of_fleet,
};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::Application;
use keymesh_wire::ids::{BlobHash, NodeId, Nonce, PrincipalId};
use keymesh_wire::proof::Promise;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, Now, WallTime};

use super::{EnrolmentDecision, check_single_instance, decode_evidence, invalid_evidence, other_key, other_launcher};
use crate::custody::memory::CustodianMemory;
use crate::custody::message::RefusalCode;
use crate::custody::voting::{Refused, because, check_own_seat, note_facts, refused};
use crate::custody::waiting_machines::Applicant;
use crate::evidence::EvidenceExpectation;
use crate::evidence::fleet::FleetEvidence;
use crate::mutant::{self, Mutant};
use crate::policy::facts::further_of;
use crate::state::authority::Rule;
use crate::state::tenant::{BindingStatus, Claim, TenantState, is_same_instance};
use crate::view::{TenantView, View};

/// The time after its launch in which a machine has to ask for its first enrolment.
const FIRST_ENROLMENT: Millis = Millis::seconds(3600);

pub(super) fn enrol(
    memory: &CustodianMemory,
    (view, tenant): (&View, &TenantView),
    request: &EnrolmentRequest,
    application: &Application,
    now: Now,
    record: &mut AuditRecord,
) -> Result<EnrolmentDecision, Refused> {
    let state = tenant.tenant();
    let known = state.fleets.get(&application.fleet).ok_or_else(|| because(RefusalCode::Refused, Reason::NoFleet))?;
    let (fleet, launched_by) = (&known.definition, launcher_of_fleet(&application.fleet));
    record.launched_by = Some(launched_by.clone());
    check_own_seat(view, state)?;
    let challenge = Challenge::of_fleet(&request.tenant, application, &request.agent);
    let bound =
        state.claim_of(&request.agent).cloned().or_else(|| state.former_claim_of(&request.agent).as_deref().cloned());
    let expected = tenant.expectation(challenge, now.wall, view.clock_tolerance);
    let expected =
        EvidenceExpectation { is_enrolled: bound.as_ref().is_some_and(|claim| !claim.is_inherited()), ..expected };
    // The agent has proved its key, so a failed renewal is recorded for its machine.
    bound.iter().for_each(|claim| note_facts(record, &claim.facts));
    let shown = verify_evidence((view, tenant), &request.evidence, fleet, &expected)?;
    note_facts(record, &shown);
    if (shown.provider.as_str(), &shown.account) != (fleet.cloud.provider(), &fleet.account) {
        let reason = format!("the fleet is in {}:{}", fleet.cloud.provider(), fleet.account);
        return Err(refused(RefusalCode::EvidenceInvalid, Reason::FleetAccount, reason));
    }
    let launcher_scope = Some(fleet.scope).filter(|scope| *scope != Scope::Tenant);
    let further = FurtherFacts { launcher_scope, own_keyring: Some(fleet.keyring), ..further_of(&shown) };
    let vote = EnrolmentVote {
        agent: request.agent,
        facts: InstanceFacts { launched_by, further: Some(further), ..shown },
        evidence: BlobHash::of(&request.evidence),
        ticket: Nonce::from_bytes([0; 16]),
        launcher: PrincipalId::from_bytes([0; 32]),
        term: Some(VoteTerm { promise: application.promise, ..VoteTerm::until(request.issued.plus(fleet.term)) }),
    };
    if let Some(old) = replaced_agent(state, &vote).filter(|_| bound.is_none()) {
        let sightings = &mut memory.lock().sightings;
        sightings.end_application(state.tenant, old);
        sightings.note_applicant(state.tenant, vote.agent, vote.facts, now);
        return Err(Refused { cause: Reason::Reinstalled, ..other_key(&old) });
    }
    complete_vote(state, &view.me, Some(memory), vote, now.wall)
}

/// Returns the present agent of a member whose evidence another one shows, if a decision could replace it.
fn replaced_agent(state: &TenantState, vote: &EnrolmentVote) -> Option<PrincipalId> {
    let enrolment = state.enrolment(&vote.facts.instance).filter(|_| state.has(Rule::DISKS_HAVE_SUCCESSORS))?;
    let is_open =
        state.denial_of(&vote.agent, &vote.facts.instance).is_none() && state.open_fleet(vote.facts.fleet()?).is_ok();
    let holder = enrolment.holder().filter(|holder| is_open && holder.facts.launched_by == vote.facts.launched_by)?;
    Some(holder.agent)
}

/// Decides about the vote for a machine whose evidence is valid, and completes it as a first one or a renewal. The core repeats
/// this before it signs, without a `memory`, because other requests may have come first.
pub(crate) fn complete_vote(
    state: &TenantState,
    me: &NodeId,
    memory: Option<&CustodianMemory>,
    mut vote: EnrolmentVote,
    now: WallTime,
) -> Result<EnrolmentDecision, Refused> {
    let fleet = state.open_fleet(vote.facts.fleet().unwrap_or_default());
    let fleet = fleet.map_err(|reason| because(RefusalCode::Refused, reason))?;
    check_binding(state, me, &vote)?;
    let enrolment = state.enrolment(&vote.facts.instance);
    let of_agent = |claim: &&Claim| claim.agent == vote.agent;
    let bound: Vec<&Claim> =
        enrolment.iter().flat_map(|known| known.holders.values()).map(|claim| &**claim).filter(of_agent).collect();
    let claims = enrolment.iter().flat_map(|known| &known.claims).map(|claim| &**claim).filter(of_agent);
    let mine: Vec<&Claim> = claims.filter(|claim| claim.votes.contains(me)).collect();
    if let Some(other) = bound.iter().chain(&mine).find(|claim| claim.facts.launched_by != vote.facts.launched_by) {
        return Err(other_launcher(&other.facts));
    }
    // The custodians of another root may be fewer, so their facts are not repeated.
    let guarded = state.live_roots().filter(|root| root.has_custodian(me));
    let guarded: Vec<Option<&Claim>> =
        guarded.map(|root| Some(&**enrolment.as_ref()?.holders.get(&root.id)?)).collect();
    if let Some(first) = guarded.iter().flatten().find(|claim| !claim.is_inherited()) {
        vote.facts = first.facts.clone();
    }
    let until = vote.term.map_or(now, |term| term.until);
    let requested = WallTime(until.0.saturating_sub(fleet.term.0));
    let lasts = |end: WallTime| requested < fleet.renewal_from(end);
    let own =
        mine.iter().find(|claim| is_same_instance(&claim.facts, &vote.facts)).and_then(|claim| claim.terms.get(me));
    let knows_proofs = state.has(Rule::MEMBERS_PROVE_INSTANCES);
    let promises = knows_proofs && vote.term.is_some_and(|term| term.promise.is_some());
    let is_current = |claim: &Claim| claim.until.is_some_and(lasts) && (claim.must_prove || !promises);
    let is_member = !guarded.is_empty() && guarded.iter().all(|claim| claim.is_some_and(is_current));
    if is_member || own.is_some_and(|term| lasts(term.until) && (term.promise.is_some() || !promises)) {
        return Ok(EnrolmentDecision::Known(vote.facts));
    }
    let is_new = bound.is_empty() && !has_created_keys(state, &vote)?;
    if is_new {
        check_in_time(state, me, memory, &vote, now)?;
        check_limit(state, me, fleet, now)?;
    }
    let is_reinstalled = !bound.is_empty() && bound.iter().all(|claim| claim.is_inherited());
    let must_prove =
        promises || knows_proofs && (is_new || is_reinstalled || bound.iter().any(|claim| claim.must_prove));
    let promise = must_prove.then_some(Promise::ProvesInstance);
    vote.term = Some(VoteTerm { until, admitted: is_new.then_some(now), promise });
    Ok(EnrolmentDecision::Vote(Box::new(vote)))
}

/// Refuses revoked machines, and every other pair of instance and key than the first.
fn check_binding(state: &TenantState, me: &NodeId, vote: &EnrolmentVote) -> Result<(), Refused> {
    let (agent, instance) = (&vote.agent, &vote.facts.instance);
    if let Some(denial) = state.denial_of(agent, instance) {
        return Err(Refused::by(&denial));
    }
    match state.binding_status(agent, instance, me) {
        BindingStatus::Taken(other) => Err(other_key(&other)),
        BindingStatus::Open { revoked: Some(_) } => Err(because(RefusalCode::AlreadyBound, Reason::NeedsNewTicket)),
        BindingStatus::Open { revoked: None } | BindingStatus::Voted(_) | BindingStatus::Bound(_) => {
            check_single_instance(state, agent, instance, me)
        }
    }
}

/// Returns true if the agent has created keys as this machine, and fails if another one has. A key can outlast the votes of its
/// enrolment, if their authors were displaced at that time. Its disk must still open (I11), and for no other agent.
fn has_created_keys(state: &TenantState, vote: &EnrolmentVote) -> Result<bool, Refused> {
    let owner = Owner::of(&vote.facts);
    let mut keys =
        OwnKey::all(&owner).filter_map(|own| state.keys.get(&own.id(&state.tenant, &vote.facts.own_keyring()?)));
    match keys.find_map(|key| key.versions.iter().find(|version| version.is_own)?.author) {
        Some(creator) if creator != vote.agent => Err(other_key(&creator)),
        creator => Ok(creator.is_some()),
    }
}

/// Refuses a new machine whose agent did not ask in the first hour. Remembers the others, because they may have to wait.
fn check_in_time(
    state: &TenantState,
    me: &NodeId,
    memory: Option<&CustodianMemory>,
    vote: &EnrolmentVote,
    now: WallTime,
) -> Result<(), Refused> {
    let facts = &vote.facts;
    let applicant = Applicant::new(state.tenant, &facts.launched_by, &facts.instance, vote.agent);
    let is_checked = vote.term.is_some_and(|term| term.admitted.is_some());
    let is_in_time = is_checked
        || now <= facts.pending.plus(FIRST_ENROLMENT)
        || memory.is_some_and(|memory| memory.lock().waiting.has_place(applicant, now))
        || has_honest_vote(state, me, vote);
    if !is_in_time {
        let reason = format!("the machine was launched at {}, more than an hour ago", rfc3339::format(facts.pending));
        return Err(refused(RefusalCode::EvidenceInvalid, Reason::FleetTooLate, reason));
    }
    if let Some(memory) = memory {
        memory.lock().waiting.note(applicant, now);
    }
    Ok(())
}

/// Returns true if an honest custodian has voted for this agent and machine, and so found it in time. This one may have been
/// down during the first hour.
fn has_honest_vote(state: &TenantState, me: &NodeId, vote: &EnrolmentVote) -> bool {
    let enrolment = state.enrolment(&vote.facts.instance);
    let claims = enrolment.iter().flat_map(|known| &known.claims);
    let claims = claims.filter(|claim| claim.agent == vote.agent && claim.facts.launched_by == vote.facts.launched_by);
    let voters: BTreeSet<&NodeId> = claims.flat_map(|claim| &claim.votes).collect();
    let guarded = state.live_roots().filter(|root| root.has_custodian(me));
    let mut committees = guarded.flat_map(|root| &root.committees).map(|committee| &committee.spec).peekable();
    let vouches = |spec: &CommitteeSpec| {
        spec.members.iter().filter(|member| voters.contains(member)).count() >= spec.quorum().to_vouch()
    };
    voters.contains(me) || committees.peek().is_some() && committees.all(vouches)
}

fn check_limit(state: &TenantState, me: &NodeId, fleet: &NewFleet, now: WallTime) -> Result<(), Refused> {
    if state.has_reached_limit(me, fleet, now) && !mutant::is(Mutant::HourlyLimitIgnored) {
        let reason = format!("fleet {} has reached its hourly limit of {}", fleet.name, fleet.hourly);
        return Err(refused(RefusalCode::Throttled, Reason::FleetLimit, reason));
    }
    Ok(())
}

/// Returns the facts that the evidence shows, still without the fleet.
fn verify_evidence(
    (view, tenant): (&View, &TenantView),
    bytes: &[u8],
    fleet: &NewFleet,
    expected: &EvidenceExpectation,
) -> Result<InstanceFacts, Refused> {
    let lacking = || because(RefusalCode::EvidenceInvalid, Reason::FleetEvidence);
    let evidence = decode_evidence(bytes)?;
    let evidence = FleetEvidence::of(&evidence, &fleet.cloud).ok_or_else(lacking)?;
    let claims = fleet.cloud.rule().map(|rule| {
        let claims = view.verify_token(tenant, rule, evidence.token(), expected);
        claims.and_then(|claims| claims.read()).map_err(|error| {
            let code = if error.is_temporary() { RefusalCode::NotReady } else { RefusalCode::EvidenceInvalid };
            refused(code, error.reason(), format!("token: {error}"))
        })
    });
    Ok(evidence
        .verify(claims.transpose()?, &tenant.endorsed_evidence, expected)
        .map_err(|error| invalid_evidence(&error))?
        .into())
}

#[cfg(test)]
mod proof_tests;
#[cfg(test)]
mod tests;
