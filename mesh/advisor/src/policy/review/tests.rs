use std::collections::BTreeMap;

use keymesh_documents::{facts, grant, policy, who};
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::policy::{Action, PolicyRequest, ScopeHeads, evaluate};
use keymesh_mesh::state::DocumentState;
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::body::Role;
use keymesh_wire::ids::{KeyringId, StatementId};
use proptest::prelude::*;

use super::*;
use crate::outlook::may_have;
use crate::policy::weakens;
use crate::test_tenant::{TestTenant, folded};

/// Returns a tenant with an enrolled instance in `aws/eu-west-1a`, the launcher `deploy` and the key
/// `dev/volumes/disk`.
fn tenant(text: &str) -> (TestTenant, Arc<TenantView>) {
    let mut fixture = TestTenant::new();
    fixture.tenant.sign("ann", &grant("deploy", Role::Launcher, Scope::Tenant));
    fixture.tenant.sign("ann", &policy(text));
    let view = fixture.view();
    (fixture, view)
}

const ALL: &str = "permit (principal, action, resource);";
const NONE: &str = "";

fn reviewed(text: &str) -> Review {
    let (_, view) = tenant(ALL);
    review(
        &view,
        Scope::Tenant,
        text,
        &Policy::parse(text).unwrap_or_else(|error| panic!("{error}: {text}")),
        WallTime(0),
        &ApprovalLogs::default(),
    )
}

fn findings(text: &str) -> Vec<String> {
    reviewed(text).findings.iter().map(ToString::to_string).collect()
}

fn when(condition: &str) -> String {
    format!("permit (principal, action == Action::\"release\", resource)\nwhen {{ {condition} }};")
}

#[test]
fn a_policy_that_fits_has_no_findings_and_changes_nothing() {
    let text = when("context.zone == \"aws/eu-west-1a\" && context.launched_by == \"deploy\"");
    let review = reviewed(&text);
    assert!(review.findings.is_empty() && review.loses.is_empty() && review.gains.is_empty(), "{review:?}");
    assert!(review.loses_without_receipt.is_empty() && review.complete && review.tried == 1, "{review:?}");
}

#[test]
fn an_empty_policy_is_reported_with_the_instances_that_lose_access() {
    let review = reviewed("// nothing yet\n");
    assert_eq!(review.findings, [Finding::Empty]);
    assert!(review.findings[0].is_serious());
    let (fixture, _) = tenant(ALL);
    assert_eq!(review.loses, [Access { instance: "i-1".into(), agent: who("agent"), keys: vec![fixture.key] }]);
    assert!(review.gains.is_empty());
}

#[test]
fn instances_that_gain_access_are_listed() {
    let (fixture, view) = tenant(NONE);
    let review = review(
        &view,
        Scope::Tenant,
        ALL,
        &Policy::parse(ALL).expect("a policy"),
        WallTime(0),
        &ApprovalLogs::default(),
    );
    assert_eq!(review.gains, [Access { instance: "i-1".into(), agent: who("agent"), keys: vec![fixture.key] }]);
    assert!(review.loses.is_empty() && review.findings.is_empty());
}

#[test]
fn a_zone_without_its_provider_is_reported_with_a_correction() {
    assert_snapshot!("zone-without-provider", findings(&when("context.zone == \"eu-west-1a\"")).join("\n"));
    assert!(
        findings(&when("[\"aws/eu-west-1a\", \"us-east-1b\"].contains(context.zone)"))[0].contains("`aws/us-east-1b`?")
    );
}

#[test]
fn a_pattern_that_matches_no_zone_is_reported() {
    assert!(findings(&when("context.zone like \"eu-west-1*\""))[0].contains("`aws/eu-west-1*`"));
    for possible in ["aws/eu*", "*", "*-1a", "a*"] {
        assert_eq!(findings(&when(&format!("context.zone like \"{possible}\""))), [""; 0], "{possible}");
    }
}

#[test]
fn a_zone_of_an_unknown_provider_gets_no_suggestion() {
    assert_snapshot!("zone-of-unknown-provider", findings(&when("context.zone == \"ovh/z-n3\"")).join("\n"));
}

#[test]
fn names_that_the_tenant_lacks_are_reported() {
    let of = |condition: &str| findings(&when(condition)).join("\n");
    assert_snapshot!(
        "unknown-names-in-policies",
        of("context.launched_by == \"deploi\""),
        of(&format!("context.launched_by == \"{}\"", who("deploy"))),
        of("context.zone == \"aws/us-east-1a\""),
        of("context.image == \"ami-2\"")
    );
    let (fixture, _) = tenant(ALL);
    let text = "permit (principal, action, resource in Keyring::\"dev/volumes\");";
    assert!(findings(text)[0].ends_with(&format!("did you mean `{}`?", fixture.keyring)), "{:?}", findings(text));
    let other = KeyringId::from_bytes([9; 32]);
    let text = format!("permit (principal, action, resource in Keyring::\"{other}\");");
    assert!(findings(&text)[0].contains(&format!("names Keyring `{other}`, but the tenant has none")));
}

#[test]
fn only_rules_that_can_never_apply_are_reported_as_such() {
    let never = |text: &str| reviewed(text).findings.iter().any(|finding| matches!(finding, Finding::Never { .. }));
    let impossible = [
        "context.zone == \"aws/eu-west-1a\" && context.zone == \"aws/eu-west-1b\"",
        "context.zone == \"aws/eu-west-1a\" && context.region == \"us-east-1\"",
        "context.pending > 10 && context.pending < 5",
        "context.launched_by == \"deploy\" && !(context.launched_by == \"deploy\" || context.image == \"ami-1\")",
        "resource.class == \"leased\" && resource.class == \"quorum\"",
        "principal == Instance::\"aws:123456789012:i-0a\" && context.account == \"210987654321\"",
    ];
    for condition in impossible {
        assert!(never(&when(condition)), "{condition}");
        assert!(never(&when(condition).replace("permit", "forbid")), "{condition}");
    }
    let possible = [
        "context.zone == \"aws/eu-west-1a\" || context.zone == \"aws/eu-west-1b\"",
        "context.zone == \"aws/us-west-2-lax-1a\" && context.region == \"us-west-2\"",
        "context.pending > 5 && context.pending < 10",
        "context.launched_by != \"deploy\"",
        "resource.class == \"quorum\"",
        "context.zone like \"aws/eu-*\"",
        "context.pending - 5 > 9",
        "context.zone == context.image",
        "principal == Instance::\"aws:123456789012:i-0a\" && context.account == \"123456789012\"",
    ];
    for condition in possible {
        assert!(!never(&when(condition)), "{condition}");
    }
}

#[test]
fn names_that_may_be_registered_later_are_not_serious() {
    let document = folded(&TestTenant::new().tenant);
    let mut state = document.tenant().expect("a tenant's").clone();
    state.enrolments.clear();
    let state = Arc::new(DocumentState::Tenant(state));
    let view = TenantView::build(&state, None, Ciphertexts::default(), &mut BTreeMap::new()).expect("a tenant's");
    let text = when("context.launched_by == \"deploy\" && context.image == \"ami-7\"");
    let review = review(
        &Arc::new(view),
        Scope::Tenant,
        &text,
        &Policy::parse(&text).expect("a policy"),
        WallTime(0),
        &ApprovalLogs::default(),
    );
    assert_eq!(review.findings.len(), 2, "{:?}", review.findings);
    assert!(review.findings.iter().all(|finding| !finding.is_serious()), "{:?}", review.findings);
}

/// A condition over facts that is small enough to be tried exhaustively.
fn condition() -> impl Strategy<Value = String> {
    let value = |values: &'static [&'static str]| proptest::sample::select(values);
    let leaf = prop_oneof![
        value(&["aws/eu-west-1a", "aws/eu-west-1b", "aws/us-east-1a"])
            .prop_map(|zone| format!("context.zone == \"{zone}\"")),
        value(&["eu-west-1", "us-east-1"]).prop_map(|region| format!("context.region != \"{region}\"")),
        value(&["deploy", "ci"]).prop_map(|name| format!("[\"{name}\", \"root\"].contains(context.launched_by)")),
        (0i64..4).prop_map(|at| format!("context.pending < {at}")),
    ];
    leaf.prop_recursive(4, 12, 2, |inner| {
        prop_oneof![
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a} && {b})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a} || {b})")),
            inner.prop_map(|a| format!("!{a}")),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: proptest::test_runner::RngSeed::Fixed(8),
        ..ProptestConfig::default()
    })]

    /// Uses the decision as the oracle: a rule that ever permits a request must not be reported as impossible.
    #[test]
    fn a_rule_reported_as_impossible_never_permits(condition in condition(), zone in 0usize..3, launcher in 0usize..3, at in 0u64..5) {
        let text = when(&condition);
        let Ok(policy) = Policy::parse(&text) else { return Ok(()) };
        let (fixture, view) = tenant(ALL);
        prop_assert_eq!(weakens(&policy, &policy), Vec::<String>::new());
        let review = review(&view, Scope::Tenant, &text, &policy, WallTime(0), &ApprovalLogs::default());
        let zones = [("eu-west-1", "aws/eu-west-1a"), ("eu-west-1", "aws/eu-west-1b"), ("us-east-1", "aws/us-east-1a")];
        let mut facts = facts("aws:123456789012:i-0a");
        facts.region = zones[zone].0.to_owned();
        facts.zone = zones[zone].1.to_owned();
        facts.launched_by = ["deploy", "ci", "ann"][launcher].to_owned();
        facts.pending = keymesh_wire::time::WallTime(at);
        let request = PolicyRequest {
            action: Action::Release,
            facts: &facts,
            key: fixture.key,
            key_name: "disk",
            keyring: fixture.keyring,
            keyring_name: "volumes",
            namespaces: &[],
            tenant: fixture.tenant.document().into(),
            class: "leased",
            now: WallTime(0),
            approvals: 0,
            receipt: true,
            client: None, is_owner: false, is_reserved: false,
        };
        let heads = [(StatementId::from_bytes([1; 32]), Arc::new(policy))];
        let verdict = evaluate(&[ScopeHeads { scope: Scope::Tenant, heads: &heads }], &request);
        let never = review.findings.iter().any(|finding| matches!(finding, Finding::Never { .. }));
        prop_assert!(!(verdict.allowed && never), "{}", text);
        // The preview must agree with the decision about the enrolled instance.
        let (_, after) = tenant(&text);
        let lost = !may_have(&after, who("agent"), fixture.key, WallTime(0), &ApprovalLogs::default());
        prop_assert_eq!(lost, !review.loses.is_empty());
    }
}

#[test]
fn a_permit_for_encrypted_memory_has_to_name_the_firmware_and_the_image() {
    let value = |register: &str| format!("\"{register}:{}\"", "5f".repeat(48));
    let has = |register: &str| format!("context.measured.contains({})", value(register));
    let (firmware, kernel, rest) = (format!("{} && {}", has("mrtd"), has("rtmr0")), has("rtmr1"), has("rtmr2"));
    let lacking = |text: &str| match reviewed(text).findings.as_slice() {
        [] => String::new(),
        [finding @ Finding::Unmeasured { registers, .. }] if finding.is_serious() => registers.join(" "),
        [Finding::OnlyFirmware { .. }] => "a kernel".to_owned(),
        other => panic!("{text}: {other:?}"),
    };
    let (encrypted, all) = ("context.memory_encrypted", "mrtd rtmr0 rtmr1 rtmr2");
    let set = |method: &str, one, other| format!("context.measured.{method}([{}, {}])", value(one), value(other));
    for (condition, expected) in [
        (encrypted.to_owned(), all),
        (format!("{encrypted} == true"), all),
        ("context.attested_by.contains(\"tdx-quote\")".to_owned(), all),
        (format!("{encrypted} && {firmware}"), "rtmr1 rtmr2"),
        (format!("{kernel} && {rest}"), "mrtd rtmr0"),
        (format!("context.provider == \"aws\" && {}", has("launch")), "a kernel"),
        (format!("context.provider != \"aws\" && {}", has("launch")), ""),
        (format!("{encrypted} && {firmware} && ({kernel} || {rest})"), "rtmr1"),
        (format!("{encrypted} && {firmware} && {kernel} && !{rest}"), "rtmr2"),
        (format!("{encrypted} && {firmware} && {}", set("containsAny", "rtmr1", "rtmr2")), "rtmr1"),
        (format!("{encrypted} || {firmware} && {kernel} && {rest}"), all),
        (format!("{encrypted} && {firmware} && {kernel} && {rest}"), ""),
        (format!("{} && {}", set("containsAny", "mrtd", "mrtd"), set("containsAll", "rtmr1", "rtmr2")), "rtmr0"),
        (format!("{firmware} && ({kernel} && {rest} || {rest} && {kernel}) && {encrypted}"), ""),
        (format!("if {encrypted} then {firmware} && {kernel} && {rest} else false"), ""),
        (format!("!{encrypted}"), ""),
        ("context.attested_by.contains(\"snp-report\")".to_owned(), all),
        (format!("{encrypted} && ({} || {firmware} && {kernel} && {rest})", has("launch")), ""),
        (has("paravisor-pcr4"), "paravisor paravisor-pcr9 paravisor-pcr12"),
        (format!("{encrypted} && {}", has("pcr4")), all),
        (
            format!(
                "{} && {}",
                set("containsAll", "paravisor", "paravisor-pcr4"),
                set("containsAll", "paravisor-pcr9", "paravisor-pcr12")
            ),
            "",
        ),
        (has("pcr4"), ""),
    ] {
        assert_eq!(lacking(&when(&condition)), expected, "{condition}");
    }
    assert_eq!(lacking(&format!("permit (principal, action, resource) unless {{ !{encrypted} }};")), all);
    assert_eq!(lacking(&format!("forbid (principal, action, resource) when {{ {encrypted} }};")), "");
    let short = findings(&when(&format!("{firmware} && {kernel} && context.measured.contains(\"rtmr2:5f3c\")")));
    assert!(matches!(short.as_slice(), [finding] if finding.contains("96 digits")), "{short:?}");
}
