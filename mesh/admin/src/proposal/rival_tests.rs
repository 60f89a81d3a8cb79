//! Proposals that wait while other decisions take effect.

use keymesh_advisor::proposal::details;
use keymesh_advisor::proposal::fate::{Closed, Fate};
use keymesh_entries::excerpts::inbox::InboxExcerpt;
use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::time::{Millis, WallTime};

use crate::evidence::published::Cloud;
use crate::session::equal_proposal;
use crate::testing::document::{TestDocument, person};
use crate::text::names::Names;

pub(crate) fn tenant() -> TestDocument {
    let mut tenant = TestDocument::tenant(2);
    let adoption = tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    complete(&mut tenant, adoption);
    tenant
}

/// Lets a proposal of Ann take effect.
fn complete(tenant: &mut TestDocument, proposal: StatementId) {
    tenant.sign("bob", &Body::Endorse(proposal));
    tenant.make_block();
    assert!(tenant.document.is_in_effect(&proposal));
}

pub(crate) fn decide(tenant: &mut TestDocument, body: &Body) {
    let proposal = tenant.sign("ann", body);
    complete(tenant, proposal);
}

/// Lets Ann propose a change.
pub(crate) fn change(tenant: &mut TestDocument, mut steps: Vec<Body>) -> StatementId {
    steps.sort_by_key(Body::step_target);
    let mut last = tenant.document.blocks().last().expect("a block").proposal;
    let mut parents = [tenant.heads(), vec![last]].concat();
    for step in steps {
        last = tenant.sign_after("ann", &parents, &Body::Step(Step::new(last, step)));
        parents = vec![last];
    }
    tenant.sign_after("ann", &parents, &Body::ProposeChange(ChangeProposal::new(last, None)))
}

pub(crate) fn policy(effect: &str) -> Body {
    Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: format!("{effect} (principal, action, resource);") })
}

/// Returns true if a proposal is outdated, after checking that its details and the nodes agree.
fn is_outdated(tenant: &TestDocument, id: StatementId) -> bool {
    let is_outdated = Fate::of(&tenant.document, &id).outdated().is_some();
    assert_eq!(details(&tenant.document, &id, None, &Names::default()).json.contains_key("outdated"), is_outdated);
    assert!(!is_outdated || InboxExcerpt::limited(&tenant.document).is_err());
    is_outdated
}

#[test]
fn a_proposal_does_not_replace_what_only_waited_when_it_was_written() {
    for (is_change, author, expected) in
        [(true, "ann", true), (true, "cem", true), (false, "cem", true), (false, "ann", false)]
    {
        let (mut tenant, forbid, permit) = (tenant(), policy("forbid"), policy("permit"));
        let first = if is_change { change(&mut tenant, vec![forbid]) } else { tenant.sign("ann", &forbid) };
        let second = tenant.sign(author, &permit);
        assert!(!is_outdated(&tenant, second));
        complete(&mut tenant, first);
        assert_eq!(is_outdated(&tenant, second), expected, "{is_change}, {author}");
        assert_eq!(equal_proposal::find(&tenant.document, &person("bob").principal, &permit).is_none(), expected);
        let repeated = tenant.sign(author, &permit);
        tenant.sign("cem", &Body::Endorse(first));
        assert!(!is_outdated(&tenant, repeated), "a late endorsement changes nothing");
    }
}

#[test]
fn a_change_is_outdated_exactly_if_a_step_would_do_nothing() {
    for name in ["cem", "eve"] {
        let (mut tenant, Person { principal, name }) = (tenant(), person(name));
        let role = NewRoles { principal, name, scope: Scope::Tenant, roles: vec![Role::Approver], until: None };
        let proposal = change(&mut tenant, vec![policy("permit"), Body::AssignRoles(role)]);
        decide(&mut tenant, &Body::RemoveAdmin(person("cem").principal));
        let was_outdated = is_outdated(&tenant, proposal);
        complete(&mut tenant, proposal);
        assert_eq!([was_outdated, tenant.state().grants.is_empty()], [principal == person("cem").principal; 2]);
    }
}

#[test]
fn only_the_distrust_of_its_own_issuer_outdates_a_rotation() {
    let issuer = |url: &str| {
        let keys = IssuerKeys::Published(KeyAddress { url: format!("https://127.0.0.1/{url}"), authority: None });
        Issuer { name: "ci".into(), iss: "ci".into(), keys }
    };
    let (mut tenant, rotation) = (tenant(), Body::TrustEvidence(issuer("new").to_trusted()));
    decide(&mut tenant, &Body::TrustEvidence(issuer("old").to_trusted()));
    let waiting = [tenant.sign("cem", &rotation), change(&mut tenant, vec![rotation])];
    for (gone, expected) in [(BlobHash::of(b"other"), false), (issuer("old").fingerprint(), true)] {
        tenant.sign("bob", &Body::DistrustEvidence(gone));
        assert_eq!(waiting.map(|id| is_outdated(&tenant, id)), [expected; 2]);
    }
}

#[test]
fn an_agreed_rival_outdates_a_change_and_an_end_date_an_earlier_grant() {
    let (mut tenant, Person { principal, name }) = (tenant(), person("eve"));
    let role = NewRoles { principal, name, scope: Scope::Tenant, roles: vec![Role::Approver], until: None };
    let unlimited = Body::AssignRoles(role.clone());
    let waiting = [tenant.sign("cem", &unlimited), change(&mut tenant, vec![unlimited])];
    let limited = tenant.sign("ann", &Body::AssignRoles(NewRoles { until: Some(WallTime(1_000_000)), ..role }));
    assert_eq!(waiting.map(|id| is_outdated(&tenant, id)), [false; 2]);
    tenant.sign("bob", &Body::Endorse(limited));
    assert_eq!(waiting.map(|id| is_outdated(&tenant, id)), [true; 2]);
}

#[test]
fn a_restore_closes_a_change() {
    let mut tenant = tenant();
    let waiting = change(&mut tenant, vec![policy("permit")]);
    let block = tenant.document.blocks().last().expect("a block").proposal;
    decide(&mut tenant, &Body::Restore(Restore { block, nodes: vec![person("n1").principal], heads: None }));
    assert_eq!(Fate::of(&tenant.document, &waiting), Fate::Closed(Closed::Restored));
}

#[test]
fn no_later_decision_blocks_a_removal() {
    let mut tenant = tenant();
    let removal = tenant.sign("bob", &Body::RemoveAdmin(person("cem").principal));
    decide(&mut tenant, &Body::AddAdmin(person("cem")));
    assert!(!is_outdated(&tenant, removal));
}

#[test]
fn a_single_proposal_has_the_effects_of_the_same_change() {
    let mut tenant = tenant();
    let keyring = tenant.keyring();
    let fleet = |digit: u8| {
        let (name, account) = ("web".to_owned(), format!("11111111-2222-4333-8444-55555555555{digit}"));
        let (scope, term) = (Scope::Tenant, Millis::seconds(86_400));
        Body::SetFleet(NewFleet { name, cloud: FleetCloud::Azure, account, keyring, scope, hourly: 1, term })
    };
    for (old, new, warning) in
        [(policy("forbid"), policy("permit"), "forbid-removed"), (fleet(1), fleet(2), "fleet-leaves-account")]
    {
        decide(&mut tenant, &old);
        let ids = [tenant.sign("cem", &new), change(&mut tenant, vec![new])];
        let [single, whole] =
            ids.map(|id| details(&tenant.document, &id, None, &Names::default()).json["effects"].to_string());
        assert!(single == whole && single.contains(warning), "{single}\n{whole}");
    }
}

#[test]
fn a_foreign_certificate_stands_alone_among_built_in_ones() {
    let (mut tenant, aws) = (tenant(), "aws".parse::<Cloud>().expect("a cloud"));
    let mut roots = std::collections::BTreeSet::from_iter(aws.certificates().into_iter().map(|(_, root)| root));
    let mut foreign = roots.first().expect("a certificate").clone();
    *foreign.last_mut().expect("a signature") ^= 1;
    roots.insert(foreign);
    let steps = roots.into_iter().map(|certificate| Body::TrustEvidence(EvidenceRoot { kind: aws.kind, certificate }));
    let id = change(&mut tenant, steps.collect());
    let lines = details(&tenant.document, &id, None, &Names::default()).lines.texts();
    assert!(
        lines[0].starts_with("WARNING") && lines.iter().filter(|line| line.starts_with("step ")).count() == 1,
        "{lines:#?}"
    );
}

#[test]
fn fewer_endorsements_name_the_proposals_that_they_complete() {
    let mut tenant = tenant();
    let (quota, addition) =
        (Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) }), Body::AddAdmin(person("dan")));
    let waiting =
        [tenant.sign("cem", &policy("permit")), change(&mut tenant, vec![quota]), tenant.sign("cem", &addition)];
    let lowering = tenant.sign("ann", &Body::SetEndorsements(1));
    let warnings = details(&tenant.document, &lowering, None, &Names::default()).json["warnings"].to_string();
    assert!(InboxExcerpt::limited(&tenant.document).is_err(), "approvers have to read the document");
    complete(&mut tenant, lowering);
    tenant.make_block();
    assert_eq!(waiting.map(|id| tenant.document.is_in_effect(&id)), [true, true, false]);
    assert_eq!(waiting.map(|id| warnings.contains(&id.to_string())), [true, true, false]);
}
