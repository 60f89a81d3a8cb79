use keymesh_documents::{DocumentBuilder, blob, grant, revoke_grant, version, who};
use keymesh_wire::body::{BackupRequirement, Body, NewVersion, Role, Scope, VerifiedBackup};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::time::Millis;

use super::*;
use crate::test_tenant::{TestTenant, folded};

fn work(builder: &DocumentBuilder, outside: Outside) -> Vec<Work> {
    let document = folded(builder);
    let work = Past::of(&document, outside).open_work(document.tenant().expect("a tenant"));
    work.into_iter().map(|item| item.work).collect()
}

fn topics(builder: &DocumentBuilder) -> Vec<&'static str> {
    work(builder, Outside::default()).iter().map(Work::topic).collect()
}

/// Returns a tenant of three admins with a quorum keyring.
fn team() -> (DocumentBuilder, KeyringId) {
    let mut tenant = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
    tenant.root(&["ann", "bob"], 3, 1);
    let namespace = tenant.namespace("bob", None, "dev");
    let keyring = tenant.keyring("bob", namespace, "keys");
    (tenant, keyring)
}

fn remove_ann(tenant: &mut DocumentBuilder) {
    tenant.propose_and_endorse(&["bob", "cem"], &Body::RemoveAdmin(who("ann")));
}

#[test]
fn a_key_stays_until_it_is_rotated() {
    let (mut tenant, keyring) = team();
    let key = tenant.key("ann", keyring, "disk");
    tenant.key("bob", keyring, "other");
    assert!(topics(&tenant).is_empty());
    remove_ann(&mut tenant);
    let keys = Named { first: vec!["dev/keys/disk".to_owned()], total: 1 };
    assert_eq!(work(&tenant, Outside::default()), [Work::Keys(keys), Work::Review]);
    tenant.wait(Millis(10));
    tenant.sign("bob", &Body::AddVersion(NewVersion { key, keyring, version: version("new") }));
    assert_eq!(topics(&tenant), ["review"]);
}

#[test]
fn a_suspension_counts_only_with_a_proposed_removal_and_an_auditor_leaves_nothing() {
    let (mut tenant, _) = team();
    tenant.sign("bob", &grant("dan", Role::Auditor, Scope::Tenant));
    tenant.sign("bob", &revoke_grant("dan", Role::Auditor, Scope::Tenant));
    tenant.sign("bob", &Body::SuspendAdmin(who("ann")));
    assert!(topics(&tenant).is_empty());
    tenant.sign("bob", &Body::RemoveAdmin(who("ann")));
    assert_eq!(topics(&tenant), ["review"]);
}

/// Returns the work after a change of the past and the state.
fn past_with(tenant: &DocumentBuilder, change: impl FnOnce(&mut Past, &mut TenantState)) -> Vec<Work> {
    let document = folded(tenant);
    let (mut past, mut state) = (Past::of(&document, Outside::default()), document.tenant().expect("a tenant").clone());
    change(&mut past, &mut state);
    past.open_work(&state).into_iter().map(|item| item.work).filter(|work| *work != Work::Review).collect()
}

#[test]
fn a_backup_key_stays_until_admins_require_another_and_no_node_uses_the_old_one() {
    let (mut tenant, _) = team();
    remove_ann(&mut tenant);
    let required = |name: &str| BackupRequirement { committee: 0, name: name.to_owned(), recipient: blob(name) };
    let step = |now: Option<&str>, used: &[&str], verified: u64| {
        past_with(&tenant, |past, state| {
            let Some(Party::Person(ann)) = past.parties.get_mut(&who("ann")).map(|ann| &mut ann.party) else { return };
            (ann.had_backup_key, ann.required_backups) = (true, Some(1));
            past.required_backups = vec![required("safe"), required("new")];
            past.outside.recipients = used.iter().map(|name| blob(name)).collect();
            state.required_backup = now.map(required);
            state.backup = Some(VerifiedBackup { created: WallTime(verified), tenants: 1 });
        })
    };
    assert_eq!(step(Some("safe"), &["safe"], u64::MAX), [Work::BackupKey(BackupStep::Require)]);
    assert_eq!(step(Some("new"), &["safe", "new"], 0), [Work::BackupKey(BackupStep::Remove("safe".to_owned()))]);
    assert_eq!(step(Some("new"), &["new"], 0), []);
    assert_eq!(step(None, &[], 0), [Work::BackupKey(BackupStep::Verify)]);
    assert_eq!(step(None, &[], u64::MAX), []);
}

#[test]
fn a_node_that_leaves_with_its_share_needs_a_replacement_and_enough_of_them_a_new_root() {
    let TestTenant { mut tenant, .. } = TestTenant::new();
    let document = folded(&tenant);
    let foreseen = Past::of(&document, Outside::default()).work_after(document.tenant().expect("a tenant"), &who("n1"));
    assert!(foreseen.iter().any(|item| item.work == Work::Replacement), "{foreseen:?}");
    let mut outside = Outside::default();
    outside.removed.insert(who("n1"), WallTime(1));
    assert_eq!(work(&tenant, outside), [Work::Removal, Work::Replacement]);
    for node in ["n1", "n2"] {
        tenant.sign("ann", &Body::DisplaceNode(who(node)));
    }
    assert_eq!(topics(&tenant), ["replacement"; 2]);
    tenant.sign("ann", &Body::DisplaceNode(who("n3")));
    assert_eq!(topics(&tenant), ["replacement", "root"].repeat(3));
}

#[test]
fn names_stay_single_words_in_commands() {
    let client = ExposedClient { keyring: "a/b".to_owned(), name: "x; reboot".to_owned(), has_new: true };
    let commands = Work::ClientSecrets(Named { first: vec![client], total: 1 }).commands(("ann", ""), "acme");
    assert_eq!(commands, ["keymesh client add a/b 'x; reboot' --drop-old --tenant acme"]);
}
