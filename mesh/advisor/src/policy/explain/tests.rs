use std::sync::Arc;

use keymesh_mesh::policy::Action;
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId, TenantId};
use keymesh_wire::time::WallTime;

use super::*;

const NAMESPACES: [(NamespaceId, &str); 1] = [(NamespaceId::from_bytes([3; 32]), "payments")];

fn facts() -> InstanceFacts {
    InstanceFacts {
        instance: "aws:123456789012:i-0abc".into(),
        provider: "aws".into(),
        account: "123456789012".into(),
        region: "eu-west-1".into(),
        zone: "aws/eu-west-1a".into(),
        image: "ami-1".into(),
        pending: WallTime(1_700_000_000_000),
        launched_by: "deploy".into(),
        further: None,
    }
}

fn id(place: usize) -> StatementId {
    StatementId::from_bytes([u8::try_from(place).expect("few"); 32])
}

/// Runs `ask` with the default request and these policies of the tenant.
fn asked<T>(texts: &[&str], ask: impl FnOnce(&[ScopeHeads<'_>], &PolicyRequest<'_>) -> T) -> T {
    let facts = facts();
    let request = PolicyRequest {
        action: Action::Release,
        facts: &facts,
        key: KeyId::from_bytes([1; 32]),
        key_name: "disk",
        keyring: KeyringId::from_bytes([2; 32]),
        keyring_name: "volumes",
        namespaces: &NAMESPACES,
        tenant: TenantId::from_bytes([5; 32]),
        class: "leased",
        now: WallTime(0),
        approvals: 0,
        receipt: true,
        client: None,
        is_owner: false,
        is_reserved: false,
    };
    let parse = |text: &str| Arc::new(Policy::parse(text).unwrap_or_else(Policy::unreadable));
    let heads: Vec<_> = texts.iter().enumerate().map(|(place, text)| (id(place), parse(text))).collect();
    ask(&[ScopeHeads { scope: Scope::Tenant, heads: &heads }], &request)
}

fn explainer(texts: &[&str]) -> Explainer {
    Explainer::new(texts.iter().enumerate().map(|(place, text)| (id(place), (*text).to_owned())))
}

fn explained(texts: &[&str]) -> Explanation {
    asked(texts, |scopes, request| explainer(texts).explain(scopes, request))
}

/// Returns the conditions that keep the nearest permit from applying, with their lines and facts.
fn missed(explanation: &Explanation) -> Vec<String> {
    let nearest = explanation.nearest();
    let conditions = nearest.iter().flat_map(|(_, rule)| rule.false_conditions());
    let fact = |fact: &Fact| format!("{}={}", fact.name, fact.value);
    let line = |one: &Condition| {
        format!("{}: {} [{}]", one.line, one.text, one.facts.iter().map(fact).collect::<Vec<_>>().join(" "))
    };
    conditions.map(line).collect()
}

fn ways(text: &str) -> Vec<String> {
    let change = |change: &Change| format!("{}={}", change.fact, change.to.as_deref().unwrap_or("another"));
    let ways = asked(&[text], |scopes, request| explainer(&[text]).counterfactuals(scopes, request));
    ways.iter().map(|way| way.iter().map(change).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_false_condition_is_reported_with_its_line_and_fact() {
    let text = "// Web machines.\npermit (principal, action == Action::\"release\", resource)\nwhen {\n  context.launched_by == \
                \"deploy\" &&\n  context.zone == \"aws/eu-west-1b\"\n};";
    let explanation = explained(&[text]);
    assert!(!explanation.allowed);
    assert_eq!(missed(&explanation), ["5: context.zone == \"aws/eu-west-1b\" [zone=aws/eu-west-1a]"]);
    assert_eq!(ways(text), ["zone=aws/eu-west-1b"]);
    let rule = &explanation.policies[0].rules[0];
    assert_eq!((rule.name.as_str(), rule.line, rule.conditions.len()), ("permit 1", 2, 2));
}

#[test]
fn unless_clauses_and_the_scope_of_a_rule_are_conditions() {
    let other = KeyringId::from_bytes([9; 32]);
    let text = format!(
        "permit (principal, action, resource in Keyring::\"{other}\")\nunless {{ context.image == \"ami-1\" || context.image == \
         \"ami-2\" }};"
    );
    let explanation = explained(&[&text]);
    assert_eq!(
        missed(&explanation),
        [
            format!("1: resource in Keyring::\"{other}\" [resource=payments/volumes/disk]"),
            "2: !(context.image == \"ami-1\") [image=ami-1]".to_owned(),
        ]
    );
    assert!(ways(&text).is_empty(), "no machine would get the key");
}

#[test]
fn a_forbid_is_reported_with_the_change_that_avoids_it() {
    let text = "permit (principal, action, resource);\n@id(\"old images\")\nforbid (principal, action, resource)\nwhen { \
                [\"ami-7\", \"ami-1\"].contains(context.image) };";
    let explanation = explained(&[text]);
    assert_eq!(explanation.policies[0].says, PolicyAnswer::Forbids);
    let rule = explanation.policies[0].rules.iter().find(|rule| rule.applies && !rule.permits).expect("a forbid");
    assert_eq!((rule.name.as_str(), rule.line), ("forbid `old images`", 2));
    assert_eq!(ways(text), ["image=another"]);
}

#[test]
fn claims_that_a_forbid_reads_are_shown() {
    let text = "permit (principal, action, resource);\nforbid (principal, action, resource) when { context.claimed.key == \
                \"disk\" };";
    let explanation = explained(&[text]);
    let rule = &explanation.policies[0].rules[1];
    assert!(rule.applies && rule.conditions[0].holds);
    assert_eq!(rule.conditions[0].facts, [Fact { name: "claimed.key".into(), value: "disk".into() }]);
}

#[test]
fn failing_and_unreadable_policies_are_reported() {
    let fails = "permit(principal, action, resource) when { 9223372036854775807 + context.pending > 0 };";
    assert!(
        matches!(&explained(&[fails]).policies[0].says, PolicyAnswer::Fails(why) if why.starts_with("permit 1: integer overflow"))
    );
    assert!(matches!(explained(&["permit (principal"]).policies[0].says, PolicyAnswer::Unreadable(_)));
}

/// The conditions together must give the same answer as the whole rule.
#[test]
fn a_rule_applies_if_and_only_if_all_its_conditions_are_true() {
    let conditions = [
        "context.zone == \"aws/eu-west-1a\" && context.region != \"eu-west-1\"",
        "(context.zone == \"x\" || context.image == \"ami-1\") && !(context.launched_by == \"eve\")",
        "!(context.zone == \"x\" || context.image == \"ami-1\")",
        "if context.region == \"eu-west-1\" then context.pending > 5 else false",
        "context.zone like \"aws/eu-*\" && resource.class == \"leased\"",
        "context.pending < 5",
        "principal == Instance::\"aws:123456789012:i-0abc\"",
    ];
    for condition in conditions {
        for kind in ["when", "unless"] {
            for effect in ["permit", "forbid"] {
                let text = format!("{effect} (principal is Instance, action, resource) {kind} {{ {condition} }};");
                let explanation = explained(&[&text]);
                let [rule] = explanation.policies[0].rules.as_slice() else { panic!("one rule: {text}") };
                assert!(!rule.conditions.is_empty(), "{text}");
                assert_eq!(rule.applies, rule.false_conditions().next().is_none(), "{text}");
                let expected = match (rule.applies, effect) {
                    (true, "permit") => PolicyAnswer::Permits,
                    (true, _) => PolicyAnswer::Forbids,
                    (false, _) => PolicyAnswer::Nothing,
                };
                assert_eq!(explanation.policies[0].says, expected, "{text}");
            }
        }
    }
}

#[test]
fn an_open_fact_is_reported_if_the_answer_depends_on_it() {
    let text = "permit (principal, action, resource) when { context.image == \"ami-7\" && context.account == \
                \"210987654321\" && context.zone like \"aws/eu-*\" };";
    let open = |facts: &[&str]| {
        let change = asked(&[text], |scopes, request| explainer(&[text]).change_of_open_facts(scopes, request, facts))?;
        Some(change.iter().map(|change| change.fact).collect::<Vec<_>>())
    };
    assert_eq!(open(&["image"]), None, "the account refuses in any case");
    assert_eq!(open(&["image", "account", "pending"]), Some(vec!["account", "image"]));
    let late = "permit (principal, action, resource) when { context.pending < 5 };";
    let change =
        asked(&[late], |scopes, request| explainer(&[late]).change_of_open_facts(scopes, request, &["pending"]));
    assert_eq!(change, Some(vec![Change { fact: "pending", to: None }]));
}

#[test]
fn missing_evidence_is_suggested_as_a_change() {
    let when = |condition: &str| format!("permit (principal, action, resource) when {{ {condition} }};");
    let tpm = when("context.attested_by.contains(\"aws-nitro-tpm\")");
    assert_eq!(
        missed(&explained(&[&tpm])),
        ["1: context.attested_by.contains(\"aws-nitro-tpm\") [attested_by=[aws-instance-identity]]"]
    );
    assert_eq!(ways(&tpm), ["attested_by=aws-nitro-tpm"]);
    assert_eq!(ways(&when("context.memory_encrypted")), ["attested_by=tdx-quote"]);
    assert_eq!(ways(&when("context.measured.contains(\"pcr7:00\")")), ["measured=pcr7:00"]);
}
