//! The marks keep exactly the access that the rise would end.

use keymesh_wire::body::Owner;
use keymesh_wire::suite::Level;

use super::*;
use crate::test_tenant::{NOW, TestTenant, folded};

/// Returns a tenant of level 6 that permits everything, and whose key belongs to `instance`.
fn with_owner(instance: &str) -> TenantState {
    let made = TestTenant::new();
    let DocumentState::Tenant(mut tenant) = (**folded(&made.tenant).state()).clone() else { panic!("no tenant") };
    tenant.level = Some(Level(6));
    let facts = tenant.enrolment("i-1").unwrap().holders.values().next().unwrap().facts.clone();
    let mut key = (*tenant.keys[&made.key]).clone();
    key.owner = Some(Box::new(Owner { instance: instance.into(), ..Owner::of(&facts) }));
    key.is_reserved = true;
    tenant.put_key(made.key, Some(key));
    tenant
}

#[test]
fn a_machine_that_gets_anothers_key_is_listed_and_its_permit_is_marked() {
    let sharing = Sharing::of(&with_owner("i-2"), NOW);
    let [lost] = &sharing.loses[..] else { panic!("{sharing:?}") };
    assert_eq!((lost.instance.as_str(), &lost.paths[..]), ("i-1", &["dev/volumes/disk".to_owned()][..]));
    let [marked] = &sharing.marked[..] else { panic!("{sharing:?}") };
    assert_eq!(marked.text, "@shared permit(principal, action, resource);");
    assert!(sharing.complete && sharing.still_loses.is_empty());
}

#[test]
fn a_permit_that_serves_only_the_owner_stays_unmarked() {
    let sharing = Sharing::of(&with_owner("i-1"), NOW);
    assert!(sharing.complete && sharing.loses.is_empty() && sharing.marked.is_empty(), "{sharing:?}");
}
