use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions;
use keymesh_advisor::fleets::Obstacle;
use keymesh_advisor::outlook::{ApprovalLogs, outlook};
use keymesh_advisor::situation::Surroundings;
use keymesh_clouds::{KeyType, Signer};
use keymesh_documents::{NODES, grant, who};
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames, NameQuery};
use keymesh_entries::{instances, keys, overview};
use keymesh_mesh::release::RefusalReason;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::view::TenantView;
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{
    Body, EvidenceKind, EvidenceRoot, FleetCloud, Issuer, NewFleet, Role, Scope, Subject, VerifiedBackup,
};
use keymesh_wire::entries::{InstanceQuery, KeyQuery};
use keymesh_wire::ids::{BlobHash, RequestId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};

use super::definition::InForce;
use super::*;
use crate::fleet::test_fleet::{ROLE, TestFleet, day, issuer, member};
use crate::report::backup::Outdated;
use crate::session::equal_proposal;
use crate::session::freshness;
use crate::text::Render;
use crate::text::format::to_json;
use crate::text::view::{Detail, View};

const AZURE: &str = "azure:8d10da13-8125-4ba9-a717-bf7490507b3d";

fn options(account: &str, claims: &[(&str, &str)]) -> FleetOptions {
    let claims = claims.iter().map(|(claim, value)| format!("{claim}={value}")).collect();
    FleetOptions { account: Some(account.parse().expect("an account")), claims, ..FleetOptions::default() }
}

fn changed(tenant: &TenantState, options: &FleetOptions) -> Result<NewFleet, AdminError> {
    InForce::of(tenant, "web").changed(tenant, options, tenant.fleets["web"].definition.keyring)
}

/// Returns the details of a condition, if it applies.
fn condition(fleet: &TestFleet, code: &str, now: WallTime) -> Option<String> {
    let (tenant, around) = (fleet.state(), Surroundings { now, ..Surroundings::default() });
    let mut found = conditions::of_tenant(&tenant, &around).into_iter().chain(conditions::of_keys(&tenant, &around));
    found.find(|finding| finding.condition.code == code).map(|finding| finding.details)
}

/// Returns the tenant as a client has it who read the overview and the keys.
fn as_read(tenant: &TenantState) -> TenantState {
    let mut read = overview::state(overview::of(tenant), []);
    keys::page(tenant, &KeyQuery::default())
        .expect("a page")
        .entries
        .into_iter()
        .for_each(|key| keys::put(&mut read, key));
    read
}

#[test]
fn a_role_can_be_in_every_partition_of_aws() {
    let tenant = TestFleet::new().state();
    for partition in ["aws-cn", "aws-us-gov", "aws-eusc", "aws-iso", "aws-iso-b", "aws-iso-e", "aws-iso-f"] {
        let role = format!("arn:{partition}:iam::123456789012:role/web");
        let fleet = changed(&tenant, &options("aws:123456789012", &[("sub", &role)])).expect(partition);
        assert!(matches!(fleet.cloud, FleetCloud::Aws(rule) if rule.claims["sub"] == role));
    }
}

#[test]
fn definitions_that_a_cloud_cannot_prove_are_refused() {
    let (tenant, aws, gcp) = (TestFleet::new().state(), "aws:123456789012", "gcp:my-project");
    let wrong = [
        options(aws, &[("sub", ROLE), ("request_tags", "web")]),
        options(aws, &[("sub", "arn:aws:iam::123456789012:role/*")]),
        options(aws, &[("sub", "arn:aws:iam::123456789012:instance-profile/web")]),
        options("aws:210987654321", &[]),
        options(gcp, &[("sub", "web@my-project.iam.gserviceaccount.com")]),
        options(gcp, &[("sub", "4711"), ("google", "web")]),
        options(AZURE, &[]),
        FleetOptions { whole_subscription: true, ..options(AZURE, &[("sub", "web")]) },
        FleetOptions { whole_subscription: true, ..FleetOptions::default() },
        FleetOptions { hourly: Some(0), ..FleetOptions::default() },
        FleetOptions { term: Some(Millis(day(367).0)), ..FleetOptions::default() },
    ];
    let google = changed(&tenant, &options(gcp, &[("sub", "4711")])).expect("valid").cloud;
    let not_google = rule::ensure_fitting_issuer(&google, &issuer("sts")).expect_err("refused");
    let errors = wrong.iter().map(|options| changed(&tenant, options).expect_err("refused")).chain([not_google]);
    assert_snapshot!("fleet-refusals", errors.map(|error| error.to_string()).collect::<Vec<_>>().join("\n"));
    assert!(
        rule::ensure_fitting_issuer(&google, &Issuer { iss: "https://accounts.google.com".into(), ..issuer("g") })
            .is_ok()
    );
    let confirmed = FleetOptions { whole_subscription: true, ..options(&AZURE.to_uppercase(), &[]) };
    assert_eq!(changed(&tenant, &confirmed).expect("valid").cloud, FleetCloud::Azure);
    for text in ["", ":", "123456789012", "aws:1234", "aws:123456789012:i-1", "azure:prod", "join:web", "gcp:"] {
        assert!(text.parse::<Account>().is_err(), "{text}");
    }
}

#[test]
fn omitted_options_keep_the_values_on_which_all_definitions_agree() {
    let mut fleet = TestFleet::new();
    let (wide, heads) = (NewFleet { scope: Scope::Tenant, ..fleet.web.clone() }, fleet.builder.heads());
    assert_eq!(changed(&fleet.state(), &FleetOptions::default()).expect("valid"), fleet.web);
    let rivals =
        [("ann", 5), ("bob", 6)].map(|(admin, hourly)| (admin, Body::SetFleet(NewFleet { hourly, ..wide.clone() })));
    rivals.iter().for_each(|(admin, body)| _ = fleet.builder.sign_after(admin, &heads, body));
    fleet.continue_on(0);
    let tenant = fleet.state();
    assert!(changed(&tenant, &FleetOptions::default()).is_err_and(|error| error.message.contains("--hourly")));
    assert_eq!(changed(&tenant, &FleetOptions { hourly: Some(2), ..FleetOptions::default() }).expect("valid"), wide);
    // Repeating one of them has to end the conflict.
    assert!(rivals.iter().all(|(_, body)| equal_proposal::done(&fleet.document(), body).is_none()));
    let mut status = FleetStatus::all(&tenant, day(0)).remove(0);
    assert!(status.obstacles.contains(&Obstacle::Conflict));
    status.fleet.issuers.clear();
    assert_eq!(serde_json::from_value::<FleetStatus>(to_json(&status)).expect("valid"), status);
    (status.fleet.definition, status.fleet.conflicts) = (fleet.web.clone(), vec![wide]);
    assert_snapshot!("fleet-show", FleetReport::of(&tenant, status).text(&View { width: None, detail: Detail::All }));
    fleet.decide(&rivals[0].1);
    assert!(equal_proposal::done(&fleet.document(), &rivals[0].1).is_some());
}

#[test]
fn a_fleet_is_closed_until_admins_trust_its_issuer_and_its_cloud() {
    let mut fleet = TestFleet::new();
    let obstacles = |fleet: &TestFleet| Obstacle::of_definition(&fleet.state(), &fleet.web);
    assert_eq!(obstacles(&fleet), [Obstacle::NoIssuer { issuer: "sts".into() }, Obstacle::NoRoots]);
    fleet.decide(&Body::TrustEvidence(issuer("sts").to_trusted()));
    fleet.decide(&grant("ray", Role::CertificateRenewer, Scope::Tenant));
    let [old, new] = [(); 2].map(|()| Signer::root("aws", KeyType::Rsa).der().to_vec());
    let trust =
        |certificate| Body::TrustEvidence(EvidenceRoot { kind: EvidenceKind::AwsInstanceIdentity, certificate });
    let (distrust, root) = (Body::DistrustEvidence(BlobHash::of(&old)), trust(new));
    fleet.decide(&trust(old));
    fleet.builder.sign("ray", &root);
    fleet.continue_on(0);
    fleet.decide(&distrust);
    assert_eq!(obstacles(&fleet), [Obstacle::UnendorsedRoots]);
    assert_eq!(as_read(&fleet.state()).unendorsed_roots.len(), 1);
    assert!(
        condition(&fleet, "closed-fleet", day(0)).is_some() && equal_proposal::done(&fleet.document(), &root).is_none()
    );
    fleet.decide(&root);
    assert_eq!(obstacles(&fleet), []);
    // Admins retire a fleet by revoking it.
    fleet.revoke(Subject::Fleet("web".into()));
    assert_eq!((obstacles(&fleet).len(), condition(&fleet, "closed-fleet", day(0))), (1, None));
}

#[test]
fn terminated_machines_raise_no_alarm_while_another_one_renews() {
    let mut fleet = TestFleet::new();
    fleet.join("i-1");
    fleet.vote("i-2", &NODES[..1]);
    assert_eq!(condition(&fleet, "full-fleet", day(0)), None, "one custodian may be dishonest");
    fleet.join("i-2");
    assert!(condition(&fleet, "full-fleet", day(0)).is_some() && condition(&fleet, "full-fleet", day(1)).is_none());
    assert_eq!([5, 7, 10].map(|now| condition(&fleet, "overdue-renewals", day(now)).is_some()), [false, true, false]);
    fleet.continue_on(5);
    fleet.vote("i-2", &NODES);
    assert_eq!(condition(&fleet, "overdue-renewals", day(7)), None);
    let counts = |now| FleetStatus::all(&fleet.state(), day(now)).pop().map(|status| (status.members, status.overdue));
    assert_eq!([7, 10].map(counts), [Some((2, 1)), Some((1, 0))]);
}

#[test]
fn ended_machines_leave_the_lists_but_can_be_named_and_explained() {
    let mut fleet = TestFleet::new();
    let (key, id) = (fleet.join("i-1"), member("i-1").instance);
    let refusal = |fleet: &TestFleet, now| {
        let view = TenantView::build(fleet.document().state(), None, Default::default(), &mut BTreeMap::new());
        let machine = MachineExcerpt::of(&view.expect("a tenant"), &id);
        let view = machine.view_in(as_read(&fleet.state())).expect("a tenant").into();
        let mut outlook = outlook(&view, who("i-1"), key, day(now), &ApprovalLogs::default());
        machine.holders[0].add_exclusion(&mut outlook, day(now));
        outlook.refused.as_ref().map(RefusalReason::cause)
    };
    assert_ne!(refusal(&fleet, 9), Some(Reason::MembershipEnded));
    assert_eq!(refusal(&fleet, 10), Some(Reason::MembershipEnded));
    fleet.decide(&grant("kim", Role::KeyMaker, fleet.web.scope));
    fleet.continue_on(11);
    assert_eq!(refusal(&fleet, 11), Some(Reason::MembershipEnded));
    let (tenant, named) =
        (fleet.state(), |text: &str| InstanceQuery { named: Some(text.into()), ..InstanceQuery::default() });
    let found =
        |tenant: &TenantState, query: InstanceQuery| instances::page(tenant, &query).expect("a page").entries.len();
    let of_agent = InstanceQuery { agent: Some(who("i-1").to_string()), ..InstanceQuery::default() };
    let queries = [InstanceQuery::default(), named("i-1"), named(&id), named("i-2"), of_agent];
    assert_eq!(queries.map(|query| found(&tenant, query)), [0, 1, 1, 0, 1]);
    assert_eq!(found(&tenant.visible_to(&who("kim")).expect("a part"), named(&id)), 0, "key-makers see no machines");
    assert!(MachineNames::of(&tenant, &NameQuery { named: "i-1".into(), revoked: false }).enrolled.contains(&id));
    fleet.revoke(Subject::Fleet("web".into()));
    assert_eq!(refusal(&fleet, 11), Some(Reason::FleetRevoked));
}

#[test]
fn clients_see_an_own_key_as_due_only_after_its_agent_is_revoked() {
    let mut fleet = TestFleet::new();
    let key = fleet.join("i-1");
    assert!(as_read(&fleet.state()).due(&key, |_| true).is_none());
    fleet.revoke(Subject::Agent(who("i-1")));
    assert!(as_read(&fleet.state()).due(&key, |_| true).is_some());
}

#[test]
fn own_keys_count_until_a_backup_has_them() {
    let mut fleet = TestFleet::new();
    fleet.join("i-1");
    fleet.continue_on(2);
    let saved: BTreeSet<_> = fleet.document().graph().ids().collect();
    fleet.join("i-2");
    assert_eq!(condition(&fleet, "keys-without-backup", day(2)).as_deref(), Some("2 keys"));
    fleet.decide(&Body::VerifyBackup(VerifiedBackup { created: day(1), tenants: 1 }));
    assert_eq!(condition(&fleet, "keys-without-backup", day(2)).as_deref(), Some("1 key"));
    assert!(matches!(freshness::of_backup(&saved, day(3), &fleet.document()), Some(Outdated::Lacks { .. })));
}

#[test]
fn refusals_are_grouped_and_end_with_a_later_success() {
    let record = |agent: &str, request: u8, time: u64, reason: Option<Reason>| {
        let request = RequestId::from_bytes([request; 16]);
        let mut record = AuditRecord::new(AuditKind::Enrolment, Outcome::Allowed, WallTime(time), who("n1"), request);
        record.asker = Some(who(agent));
        if let Some(reason) = reason {
            record.outcome = Outcome::Refused;
            record.refuse(reason, format!("of {agent}"));
        }
        record
    };
    let (claim, limit) = (Some(Reason::TokenClaim), Some(Reason::FleetLimit));
    let records = [("a", 1, 1, claim), ("b", 2, 2, claim), ("b", 2, 3, None), ("c", 3, 4, limit), ("c", 4, 5, None)];
    let found = to_json(&why::unresolved(
        records.map(|(agent, request, time, reason)| record(agent, request, time, reason)).into(),
    ));
    assert!(found[0]["agents"] == 2 && found[0]["reason"] == "of b" && found[1].is_null(), "{found}");
}
