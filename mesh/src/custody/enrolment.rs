//! Enrolment: each custodian binds an instance to an agent's key, after its own checks (I5, I9).
//!
//! A custodian verifies the evidence against the certificates that its own replica trusts, and the ticket against the
//! launchers registered there. Both must describe the same launch. It votes for one key per instance. A request with
//! another key is refused and recorded as an alarm until an admin revokes the first key. After that, a ticket that
//! names the instance and is newer than the revocation can bind another key. A key that belongs to another instance is
//! refused. The same key for the same instance again is a reboot, and passes if the evidence shows the same facts.
//!
//! Policies use the facts of the first enrolment. A custodian never replaces them automatically, because a thief of the
//! machine has its key, too. It refuses changed facts and records an alarm. The machine enrols with a new key after an
//! admin has revoked the old one. The measurements of a confidential machine may change, because each of its requests
//! proves them again.
//!
//! The facts also name the scope in which the launcher has its role, because the machine gets no keys outside of it. It
//! stays as it was at the enrolment.
//!
//! The machines of fleets have no tickets; `fleet` has their rules.

mod fleet;
mod reasons;

use std::collections::BTreeSet;

use keymesh_wire::api::{CheckEvidence, EvidenceAccepted};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{CustodyClass, EnrolmentVote, FurtherFacts, InstanceFacts, Role, Scope};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::{BlobHash, KeyringId, NodeId, PrincipalId};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::ticket::{Ticket, Voucher};
use keymesh_wire::time::{Millis, Now, WallTime};

use super::memory::CustodianMemory;
use super::message::{Refusal, RefusalCode};
use super::voting::{Refused, because, check_own_seat, finish, note_facts, refused, tenant_of};
use crate::evidence::{Evidence, EvidenceError, EvidenceExpectation, TicketMismatch, fits_ticket};
use crate::policy::facts::further_of;
use crate::state::authority::Rule;
use crate::state::tenant::{BindingStatus, GrantedRole, TenantState, is_same_instance};
use crate::view::{TenantView, View};

pub(crate) use fleet::complete_vote;

/// The tolerated difference between the clocks of a launcher and a provider.
const LAUNCH_SKEW: Millis = Millis::seconds(300);

/// A custodian's decision about an enrolment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EnrolmentDecision {
    /// Publish this vote, unless this custodian has already done so.
    Vote(Box<EnrolmentVote>),
    /// This custodian has already voted for exactly this, or the binding is already final.
    Known(InstanceFacts),
}

/// Decides about an enrolment, based on this custodian's own replica. The reason of a refusal is the code of a
/// [`Reason`], or empty; the audit record contains the full reason.
pub(crate) fn decide_enrolment(
    memory: &CustodianMemory,
    view: &View,
    request: &Verified<EnrolmentRequest>,
    now: Now,
) -> (Result<EnrolmentDecision, Refusal>, AuditRecord) {
    let mut record = AuditRecord::new(AuditKind::Enrolment, Outcome::Refused, now.wall, view.me, request.request);
    record.tenant = Some(request.tenant);
    record.asker = Some(request.agent);
    finish(enrol(memory, view, request, now, &mut record), record)
}

/// Verifies evidence like that of a new machine. The client has proved no key, so the result must not depend on which
/// machines are enrolled or revoked.
///
/// # Errors
/// [`Code::EvidenceInvalid`], with the hint that an enrolment would get.
pub fn check_evidence(
    tenant: &TenantView,
    request: &CheckEvidence,
    tolerance: Millis,
    now: WallTime,
) -> Result<EvidenceAccepted, WireError> {
    let invalid = |reason| WireError::because(Code::EvidenceInvalid, reason);
    let evidence = decode_evidence(&request.evidence).map_err(|refused| invalid(refused.cause))?;
    let expected = tenant.expectation(Challenge::new(&request.tenant, None, &request.agent), now, tolerance);
    let facts = evidence.verify(&tenant.evidence, &expected).map_err(|error| invalid(reasons::of_evidence(&error)))?;
    Ok(EvidenceAccepted { instance: facts.instance })
}

fn enrol(
    memory: &CustodianMemory,
    view: &View,
    request: &Verified<EnrolmentRequest>,
    now: Now,
    record: &mut AuditRecord,
) -> Result<EnrolmentDecision, Refused> {
    let tenant = tenant_of(view, &request.tenant, request.issued, now)?;
    if let Some(application) = &request.fleet {
        return fleet::enrol(memory, (view, tenant), request, application, now, record);
    }
    let state = tenant.tenant();
    let mut facts = verify_evidence(request, tenant, view.clock_tolerance, now.wall)?;
    note_facts(record, &facts);
    check_own_seat(view, state)?;

    let checked = |revoked| check_ticket(state, request, (&facts.instance, facts.pending), view, revoked, now);
    if let Some(denial) = state.denial_of(&request.agent, &facts.instance) {
        // Identity documents are not secret. Without a valid ticket, one must not reveal who was revoked.
        let has_hint = checked(None).is_ok();
        return Err(Refused { has_hint, ..Refused::by(&denial) });
    }
    let standing = state.binding_status(&request.agent, &facts.instance, &view.me);
    if let BindingStatus::Bound(claim) = &standing
        && claim.facts.fleet().is_some()
    {
        return Err(other_launcher(&claim.facts));
    }
    if let Some(changes) = changes_since_binding(state, &request.agent, &facts) {
        let reason = format!("alarm: the instance has changed since it enrolled: {changes}");
        return Err(refused(RefusalCode::AlreadyBound, Reason::FactsChanged, reason));
    }
    let revoked = match &standing {
        BindingStatus::Taken(other) => return Err(other_key(other)),
        BindingStatus::Bound(claim) => {
            record.launched_by = Some(claim.facts.launched_by.clone());
            return Ok(EnrolmentDecision::Known(claim.facts.clone()));
        }
        BindingStatus::Open { revoked } => *revoked,
        BindingStatus::Voted(_) => None,
    };
    check_single_instance(state, &request.agent, &facts.instance, &view.me)?;
    let (ticket, launcher) = match (checked(revoked), &standing) {
        (Ok(good), _) => good,
        // This custodian has already voted for it. So this is a retry, and its ticket was valid then.
        (Err(_), BindingStatus::Voted(claims)) => {
            record.launched_by = Some(claims[0].facts.launched_by.clone());
            return Ok(EnrolmentDecision::Known(claims[0].facts.clone()));
        }
        (Err(refusal), _) => return Err(refusal),
    };
    record.launched_by = Some(launcher.name.clone());
    let is_held = state.enrolment(&facts.instance).is_some_and(|known| known.is_held_by(&request.agent));
    if !is_held && !state.agents_to_replace(&facts.instance).is_empty() {
        return Err(because(RefusalCode::TicketInvalid, Reason::NeedsReplacement));
    }
    set_launcher(&mut facts, launcher, state.has(Rule::LAUNCHER_SCOPE_IN_VOTES));
    if let Some(keyring) = ticket.keyring {
        check_own_keyring(state, launcher, keyring)?;
        facts.further = Some(FurtherFacts { own_keyring: Some(keyring), ..further_of(&facts) });
    }
    // Votes for different facts do not add up. If too few votes came together for the earlier facts, for example under
    // another launcher's ticket, this custodian also votes for the current ones.
    if let BindingStatus::Voted(claims) = &standing
        && claims.iter().any(|claim| is_same_instance(&claim.facts, &facts))
    {
        return Ok(EnrolmentDecision::Known(facts));
    }
    Ok(EnrolmentDecision::Vote(Box::new(EnrolmentVote {
        agent: request.agent,
        facts,
        evidence: BlobHash::of(&request.evidence),
        ticket: ticket.nonce,
        launcher: ticket.launcher,
        term: None,
    })))
}

fn other_key(bound: &PrincipalId) -> Refused {
    let reason = format!("alarm: the instance is bound to {bound}, but another key requests it");
    refused(RefusalCode::AlreadyBound, Reason::OtherKey, reason)
}

fn other_launcher(bound: &InstanceFacts) -> Refused {
    let reason = format!("the machine has enrolled through {}", bound.launched_by);
    refused(RefusalCode::AlreadyBound, Reason::OtherLauncher, reason)
}

fn invalid_evidence(error: &EvidenceError) -> Refused {
    refused(RefusalCode::EvidenceInvalid, reasons::of_evidence(error), format!("evidence: {error}"))
}

/// Refuses one key on two machines. It means that a machine was copied, until an admin has checked it (I9).
fn check_single_instance(state: &TenantState, agent: &PrincipalId, instance: &str, me: &NodeId) -> Result<(), Refused> {
    let Some(other) = state.other_instance_of(agent, instance, me) else { return Ok(()) };
    let reason = format!("alarm: the agent's key belongs to instance {other}, but another instance presents it");
    Err(refused(RefusalCode::AlreadyBound, Reason::OtherInstance, reason))
}

/// Checks that a launcher may let its machine create keys in a keyring.
fn check_own_keyring(state: &TenantState, launcher: &GrantedRole, keyring: KeyringId) -> Result<(), Refused> {
    let is_permitted = state.has(Rule::KEYS_HAVE_OWNERS)
        && state.keyrings.get(&keyring).is_some_and(|known| known.class == CustodyClass::Quorum)
        && state.covers(&launcher.scope, &Scope::Keyring(keyring))
        && state.may(&launcher.principal, Role::KeyMaker, Scope::Keyring(keyring));
    if is_permitted { Ok(()) } else { Err(because(RefusalCode::TicketInvalid, Reason::NoOwnKeys)) }
}

fn decode_evidence(bytes: &[u8]) -> Result<Evidence, Refused> {
    codec::decode(bytes, limits::EVIDENCE_BYTES + 64).map_err(|error| {
        refused(RefusalCode::EvidenceInvalid, Reason::EvidenceUnreadable, format!("evidence: {error}"))
    })
}

/// Verifies the evidence of a request. Returns the facts that it shows, still without the launcher.
fn verify_evidence(
    request: &EnrolmentRequest,
    tenant: &TenantView,
    tolerance: Millis,
    now: WallTime,
) -> Result<InstanceFacts, Refused> {
    let evidence = decode_evidence(&request.evidence)?;
    // The ticket is checked later, but the provider's signature must cover it in any case.
    let ticket = Verified::<Ticket>::from_bytes(&request.ticket).ok();
    let challenge = Challenge::new(&request.tenant, ticket.as_ref().map(|ticket| &ticket.nonce), &request.agent);
    let tpm = ticket.as_ref().and_then(|ticket| ticket.tpm);
    // A bound key can only confirm the instance and the facts that it has.
    let is_enrolled = tenant.agents.get(&request.agent).is_some();
    let expected = EvidenceExpectation { tpm, is_enrolled, ..tenant.expectation(challenge, now, tolerance) };
    let shown = evidence.verify(&tenant.evidence, &expected).map_err(|error| {
        let invalid = invalid_evidence(&error);
        let is_damaged = invalid.cause == Reason::EvidenceElsewhere && ticket.is_none() && !request.ticket.is_empty();
        if is_damaged { Refused { cause: Reason::TicketUnreadable, ..invalid } } else { invalid }
    })?;
    Ok(shown.into())
}

/// Adds the launcher to the facts, and from level 3 on the scope of its role, unless this is the whole tenant.
fn set_launcher(facts: &mut InstanceFacts, launcher: &GrantedRole, with_scope: bool) {
    facts.launched_by.clone_from(&launcher.name);
    if with_scope && launcher.scope != Scope::Tenant {
        facts.further = Some(FurtherFacts { launcher_scope: Some(launcher.scope), ..further_of(facts) });
    }
}

/// Describes how `shown` differs from the facts with which `agent` is bound to the instance for the keys of any root, or
/// returns None if it does not. The launcher is not compared, because a later ticket may name another one.
fn changes_since_binding(state: &TenantState, agent: &PrincipalId, shown: &InstanceFacts) -> Option<String> {
    let enrolment = state.enrolments.get(&shown.instance)?;
    let mut bound = enrolment.holders.values().filter(|claim| claim.agent == *agent).map(|claim| &claim.facts);
    bound.find(|bound| has_changed(bound, shown)).map(|bound| changes(bound, shown))
}

/// Returns true if the evidence shows other facts than those that the instance is bound with.
fn has_changed(bound: &InstanceFacts, shown: &InstanceFacts) -> bool {
    let lasting = |facts: &InstanceFacts| {
        // The evidence shows nothing of the launcher.
        let mut further = FurtherFacts { launcher_scope: None, own_keyring: None, ..further_of(facts) };
        // systemd extends register 11 in each phase of a boot. Its other contents are also part of register 4.
        further.measured.retain(|register| !register.starts_with("pcr11:"));
        if facts.confidential_kind().is_some() {
            further.measured.clear();
        }
        InstanceFacts { launched_by: String::new(), further: Some(further), ..facts.clone() }
    };
    !is_same_instance(&lasting(bound), &lasting(shown))
}

/// Lists the facts that differ, for the audit log.
fn changes(old: &InstanceFacts, new: &InstanceFacts) -> String {
    let single = [
        ("provider", &old.provider, &new.provider),
        ("account", &old.account, &new.account),
        ("region", &old.region, &new.region),
        ("zone", &old.zone, &new.zone),
        ("image", &old.image, &new.image),
    ];
    let single = single.into_iter().filter(|(_, old, new)| old != new);
    let mut changes: Vec<String> = single.map(|(name, old, new)| format!("{name} {old} is now {new}")).collect();
    let further = |facts: &InstanceFacts| -> BTreeSet<String> {
        let further = further_of(facts);
        let kinds = further.attested_by.iter().map(|kind| format!("evidence {kind}"));
        let spiffe_id = further.spiffe_id.iter().map(|id| format!("SPIFFE id {id}"));
        further.measured.iter().cloned().chain(kinds).chain(spiffe_id).collect()
    };
    let (old, new) = (further(old), further(new));
    changes.extend(old.difference(&new).map(|fact| format!("{fact} is gone")));
    changes.extend(new.difference(&old).map(|fact| format!("{fact} is new")));
    changes.join("; ")
}

/// Checks that the agent's key may use the ticket: the ticket is for that key, or its one-time key vouches for it. A
/// node that only forwarded the ticket has neither.
fn check_holder(request: &EnrolmentRequest, ticket: &Ticket) -> Result<(), String> {
    let meant = ticket.agent.ok_or("the ticket names no key that may use it")?;
    if meant == request.agent {
        return Ok(());
    }
    let Some(voucher) = &request.voucher else { return Err(format!("the ticket is for agent {meant}")) };
    let voucher = Verified::<Voucher>::from_bytes(voucher).map_err(|error| format!("voucher: {error}"))?;
    let fits = voucher.bearer == meant
        && voucher.tenant == ticket.tenant
        && voucher.ticket == ticket.nonce
        && voucher.agent == request.agent;
    if fits { Ok(()) } else { Err("the voucher is for another ticket or another agent".to_owned()) }
}

/// Returns the request's ticket and its launcher's role, if the ticket is for this launch and still valid. `revoked` is
/// when the instance's earlier key was revoked, if it had one.
fn check_ticket<'s>(
    state: &'s TenantState,
    request: &EnrolmentRequest,
    (instance, launched): (&str, WallTime),
    view: &View,
    revoked: Option<WallTime>,
    now: Now,
) -> Result<(Verified<Ticket>, &'s GrantedRole), Refused> {
    let invalid = |hint: Reason, reason: String| refused(RefusalCode::TicketInvalid, hint, reason);
    let ticket = Verified::<Ticket>::from_bytes(&request.ticket)
        .map_err(|error| invalid(Reason::TicketUnreadable, format!("ticket: {error}")))?;
    if ticket.tenant != request.tenant {
        return Err(invalid(Reason::TicketTenant, format!("the ticket is for tenant {}", ticket.tenant)));
    }
    let launcher = state
        .launcher(&ticket.launcher)
        .ok_or_else(|| invalid(Reason::TicketLauncher, format!("{} is not a registered launcher", ticket.launcher)))?;
    if let Some(meant) = ticket.instance.as_deref().filter(|meant| *meant != instance) {
        return Err(invalid(Reason::TicketInstance, format!("the ticket is for instance {meant}")));
    }
    check_holder(request, &ticket).map_err(|reason| invalid(Reason::TicketAgent, reason))?;
    if now.wall > ticket.expires {
        return Err(invalid(Reason::TicketExpired, "the ticket has expired".to_owned()));
    }
    if state.ticket_used_by_another(&ticket.nonce, instance, &view.me) {
        return Err(invalid(Reason::TicketUsed, "the ticket was used by another instance".to_owned()));
    }
    if let Some(revoked) = revoked {
        // A thief of the first key may have its ticket, too. Ignore revocations that are dated ahead of all clocks.
        let is_older = ticket.issued < revoked && revoked <= now.wall.plus(view.clock_tolerance);
        if ticket.instance.is_none() || is_older {
            let reason = "the instance's earlier key was revoked, and the ticket is older than the revocation or names no instance";
            return Err(invalid(Reason::NeedsNewTicket, reason.to_owned()));
        }
    }
    match fits_ticket(launched, ticket.issued, ticket.expires, LAUNCH_SKEW) {
        Ok(()) => {}
        // A launcher that names the instance knows it, so its age does not matter.
        Err(TicketMismatch::LaunchedBefore { .. }) if ticket.instance.is_some() => {}
        Err(mismatch) => {
            let hint = match mismatch {
                TicketMismatch::LaunchedBefore { .. } => Reason::TicketTooLate,
                TicketMismatch::LaunchedAfter { .. } => Reason::TicketTooEarly,
            };
            return Err(refused(RefusalCode::EvidenceInvalid, hint, mismatch.to_string()));
        }
    }
    Ok((ticket, launcher))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot, Revocation, Role, Subject};
    use keymesh_wire::ids::RequestId;
    use keymesh_wire::suite::{Level, Suite};

    use super::*;
    use crate::cold_store::Ciphertexts;
    use crate::custody::message::Verdict;
    use crate::custody::test_mesh::{CUSTODIANS, NOW, TestMesh, copy};
    use crate::custody::voting::vote_response;
    use crate::evidence::join;
    use crate::policy::facts::facts_of;
    use crate::state::DocumentState;
    use crate::state::tests::document_builder::{Folded, grant, identity, nonce, who};

    #[test]
    fn a_copy_that_enrols_with_its_original_is_not_told_to_revoke_it() {
        let error = WireError::because(Code::AlreadyBound, Reason::OtherInstance);
        let Verdict::No(refusal) = vote_response(&Err(error)) else { panic!("a vote") };
        assert_eq!(refusal.hint(), Some(Reason::OtherInstance));
    }

    fn view_at(fixture: &TestMesh, level: Option<Level>) -> View {
        let mut state = fixture.tenant.tenant_now();
        state.level = level;
        let document = Arc::new(DocumentState::Tenant(state));
        let held =
            TenantView::build(&document, None, Ciphertexts::default(), &mut BTreeMap::new()).expect("a tenant's");
        let tenants = [(fixture.tenant_id(), Arc::new(held))].into_iter().collect();
        View { tenants, ..copy(fixture.node("n1").view()) }
    }

    fn decided(fixture: &TestMesh, level: Option<Level>) -> Result<EnrolmentDecision, Refusal> {
        with_ticket(fixture, level, |_| {}).0
    }

    /// Lets a custodian decide about the enrolment of the machine `rack-1`, with a ticket by the launcher `deploy`.
    fn with_ticket(
        fixture: &TestMesh,
        level: Option<Level>,
        change: impl FnOnce(&mut Ticket),
    ) -> (Result<EnrolmentDecision, Refusal>, AuditRecord) {
        let (tenant, agent, view) = (fixture.tenant_id(), identity("new-agent"), view_at(fixture, level));
        let mut ticket = Ticket {
            suite: Suite::V1,
            tenant,
            launcher: who("deploy"),
            nonce: nonce("ticket"),
            instance: Some("join:rack-1".to_owned()),
            agent: Some(agent.principal()),
            issued: NOW.wall,
            expires: NOW.wall.plus(Millis::seconds(600)),
            tpm: None,
            keyring: None,
        };
        change(&mut ticket);
        let request = EnrolmentRequest {
            suite: Suite::V1,
            tenant,
            request: RequestId::from_bytes([1; 16]),
            agent: agent.principal(),
            issued: NOW.wall,
            evidence: codec::encode(&Evidence::Join { name: "rack-1".to_owned() }),
            ticket: Verified::sign(ticket, &identity("deploy")).bytes().to_vec(),
            voucher: None,
            fleet: None,
        };
        decide_enrolment(&CustodianMemory::new(Millis(0)), &view, &Verified::sign(request, &agent), NOW)
    }

    #[test]
    fn a_code_is_stored_only_if_no_node_of_an_earlier_version_has_to_decode_it() {
        let fixture = TestMesh::new();
        let (_, record) = with_ticket(&fixture, None, |_| {});
        let stored = |level| {
            let payload = view_at(&fixture, Some(level)).audit_payload(&record);
            codec::decode::<AuditRecord>(&payload, AuditRecord::LIMIT).expect("a record")
        };
        assert!(record.reason_code.is_some() && stored(Level(5)) == record);
        assert_eq!(stored(Level(4)), AuditRecord { reason_code: None, ..record.clone() });
    }

    #[test]
    fn a_refusal_has_the_same_reason_with_and_without_its_code() {
        let mut fixture = TestMesh::new();
        let check = |fixture: &TestMesh, reason: Reason, change: &dyn Fn(&mut Ticket)| {
            let (decision, record) = with_ticket(fixture, None, change);
            assert_eq!(record.reason_code.as_deref(), Some(reason.code()));
            assert_eq!(AuditRecord { reason_code: None, ..record }.cause(), Some(reason));
            decision.expect_err("refused").hint()
        };
        check(&fixture, Reason::NoJoins, &|_| {});
        let joins = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
        fixture.tenant.sign("ann", &Body::TrustEvidence(joins));
        check(&fixture, Reason::TicketLauncher, &|_| {});
        fixture.tenant.sign("ann", &grant("deploy", Role::Launcher, Scope::Tenant));
        for name in ["web-2", "fire-alarm", "game-launcher"] {
            let hint =
                check(&fixture, Reason::TicketInstance, &|ticket| ticket.instance = Some(format!("join:{name}")));
            assert_eq!(hint, Some(Reason::TicketInstance));
        }
        check(&fixture, Reason::TicketAgent, &|ticket| ticket.agent = Some(who("other")));
        let expire = |ticket: &mut Ticket| (ticket.issued, ticket.expires) = (WallTime(1), WallTime(2));
        check(&fixture, Reason::TicketExpired, &expire);

        let subject = Subject::Instance("join:rack-1".to_owned());
        fixture.tenant.sign("ann", &Body::Revoke(Revocation { subject, reason: "the ticket has expired".to_owned() }));
        assert_eq!(check(&fixture, Reason::Revoked, &|_| {}), Some(Reason::Revoked));
        assert_eq!(check(&fixture, Reason::Revoked, &expire), None, "only a valid ticket shows who was revoked");
    }

    #[test]
    fn a_vote_contains_the_scope_of_the_launcher_from_level_3_on() {
        let mut fixture = TestMesh::new();
        let dev = Scope::Namespace(fixture.tenant.tenant_now().keyrings[&fixture.keyring].namespace);
        let joins = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
        fixture.tenant.sign("ann", &Body::TrustEvidence(joins));
        fixture.tenant.sign("ann", &grant("deploy", Role::Launcher, Scope::Keyring(fixture.keyring)));
        fixture.tenant.sign("ann", &grant("deploy", Role::Launcher, dev));
        let vote = |fixture: &TestMesh, level| match decided(fixture, level) {
            Ok(EnrolmentDecision::Vote(vote)) => *vote,
            other => panic!("{other:?}"),
        };
        let (before, scoped) = (vote(&fixture, None), vote(&fixture, Some(Level(3))));
        assert_eq!(before.facts.further, None);
        let further = scoped.facts.further.as_ref().expect("further facts");
        assert_eq!(further.launcher_scope, Some(dev), "the widest one");
        assert_eq!(facts_of(&before.facts), facts_of(&scoped.facts), "policies see no difference");

        // Once it is bound, later changes of the role matter neither to the machine nor to its next enrolment.
        for custodian in CUSTODIANS {
            fixture.tenant.sign(custodian, &Body::VoteEnrolment(scoped.clone()));
        }
        fixture.tenant.sign("ann", &grant("deploy", Role::Launcher, Scope::Tenant));
        assert_eq!(decided(&fixture, Some(Level(3))), Ok(EnrolmentDecision::Known(scoped.facts)));

        let mut fixture = TestMesh::new();
        let joins = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
        fixture.tenant.sign("ann", &Body::TrustEvidence(joins));
        fixture.tenant.sign("ann", &grant("deploy", Role::Launcher, Scope::Tenant));
        assert_eq!(vote(&fixture, Some(Level(3))).facts.further, None, "the whole tenant");
    }

    #[test]
    fn the_audit_log_lists_the_changed_facts_of_an_instance() {
        let old = InstanceFacts {
            instance: "aws:1:i-1".to_owned(),
            provider: "aws".to_owned(),
            account: "1".to_owned(),
            region: "eu-west-1".to_owned(),
            zone: "aws/eu-west-1a".to_owned(),
            image: "ami-1".to_owned(),
            pending: WallTime(1),
            launched_by: "deploy".to_owned(),
            further: Some(FurtherFacts {
                attested_by: vec![EvidenceKind::TpmQuote],
                measured: vec!["pcr4:aa".to_owned(), "pcr7:bb".to_owned()],
                boot_count: Some(1),
                spiffe_id: None,
                launcher_scope: None,
                own_keyring: None,
            }),
        };
        let mut new = InstanceFacts { zone: "aws/eu-west-1b".to_owned(), ..old.clone() };
        let further = new.further.as_mut().expect("further facts");
        further.measured[1] = "pcr7:cc".to_owned();
        further.spiffe_id = Some("spiffe://a/b".to_owned());
        let without = InstanceFacts { further: None, ..old.clone() };
        assert_snapshot!("changed-facts", changes(&old, &new), changes(&old, &without));
        assert!(has_changed(&old, &new));
        let mut later = InstanceFacts { pending: WallTime(2), launched_by: "other".to_owned(), ..old.clone() };
        later.further.as_mut().expect("further facts").measured.push("pcr11:dd".to_owned());
        assert!(!has_changed(&old, &later), "a restart, and a later phase of the boot");

        let confidential = |facts: &InstanceFacts, measured: &str| {
            let (attested_by, measured) = (vec![EvidenceKind::TdxQuote], vec![measured.to_owned()]);
            InstanceFacts {
                further: Some(FurtherFacts { attested_by, measured, ..FurtherFacts::default() }),
                ..facts.clone()
            }
        };
        let bound = confidential(&old, "mrtd:aa");
        assert!(!has_changed(&bound, &confidential(&old, "mrtd:bb")), "each request proves its measurements");
        assert!(has_changed(&bound, &without) && has_changed(&bound, &confidential(&new, "mrtd:aa")));
    }
}
