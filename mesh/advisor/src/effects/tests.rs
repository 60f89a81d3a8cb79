use keymesh_documents::*;
use keymesh_wire::body::{NewPolicy, Quota};

use super::*;
use crate::test_tenant::{NOW, TestTenant, folded};

fn effects(tenant: &TestTenant, steps: &[Body]) -> Effects {
    Preview::of(&folded(&tenant.tenant), steps.to_vec())
        .and_then(|preview| preview.effects(NOW, &mut Views::default()))
        .expect("steps")
}

#[test]
fn a_misspelt_policy_names_the_machines_that_it_locks_out() {
    let tenant = TestTenant::new();
    let found =
        effects(&tenant, &[policy("permit(principal, action, resource) when { context.provider == \"asw\" };")]);
    assert_eq!((found.loses.len(), &found.loses[0].keys, found.complete), (1, &vec![tenant.key], true));
    assert_eq!(found.lines()[0], "WARNING: would lose keys: i-1 (dev/volumes/disk)");
    let json = serde_json::to_value(&found).expect("JSON");
    assert_eq!(json["warnings"][0]["kind"], "policy-mistake");
    assert!(json["warnings"][0]["message"].as_str().is_some_and(|message| message.contains("`asw`")), "{json}");
}

#[test]
fn steps_are_judged_together() {
    let tenant = TestTenant::new();
    let text = "permit(principal, action, resource);".to_owned();
    let moved = [policy(""), Body::SetPolicy(NewPolicy { scope: Scope::Keyring(tenant.keyring), text })];
    assert_eq!(effects(&tenant, &moved[..1]).loses.len(), 1);
    assert_eq!(effects(&tenant, &moved).lines(), ["no enrolled machine would lose or gain a key"]);
}

#[test]
fn a_removed_forbid_shows_who_gains() {
    let mut tenant = TestTenant::new();
    let scope = Scope::Keyring(tenant.keyring);
    tenant
        .tenant
        .sign("ann", &Body::SetPolicy(NewPolicy { scope, text: "forbid(principal, action, resource);".into() }));
    let steps =
        [Body::SetPolicy(NewPolicy { scope, text: String::new() }), Body::SetQuota(Quota { scope, keys: None })];
    let found = effects(&tenant, &steps);
    assert!(found.gains.len() == 1 && matches!(found.warnings[..], [Warning::ForbidRemoved { .. }]), "{found:?}");
}

#[test]
fn only_steps_have_a_preview() {
    assert!(Preview::of(&folded(&TestTenant::new().tenant), vec![Body::RemoveAdmin(who("bob"))]).is_none());
}
