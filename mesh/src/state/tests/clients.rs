//! Tests of the clients of gateways and of the attributes that gateways store with keys.

use std::collections::BTreeSet;

use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, NamespaceId, StatementId};
use keymesh_wire::time::WallTime;

use super::approvals::raise_level;
use super::blocks::{agree_on_block, now, settle_after, with_first_block};
use super::document_builder::*;
use crate::state::tenant::Client;

/// A tenant at level 3 with a keyring in each of the namespaces `payments` and `other`.
struct Fixture {
    builder: DocumentBuilder,
    payments: NamespaceId,
    other: NamespaceId,
    ours: KeyringId,
    theirs: KeyringId,
}

impl Fixture {
    fn new(endorsements: u8) -> Self {
        let mut builder = with_first_block(endorsements);
        raise_level(&mut builder, 2);
        let [payments, other] = ["payments", "other"].map(|name| builder.namespace("ann", None, name));
        let ours = builder.keyring("ann", payments, "ours");
        let theirs = builder.keyring("ann", other, "theirs");
        Self { builder, payments, other, ours, theirs }
    }

    /// Returns the names of the clients in force in `ours`.
    fn clients(&self) -> BTreeSet<String> {
        now(&self.builder).clients.get(&self.ours).map(|known| known.keys().cloned().collect()).unwrap_or_default()
    }

    /// Grants these people one role each.
    fn grant_roles(&mut self) {
        let (payments, other) = (Scope::Namespace(self.payments), Scope::Namespace(self.other));
        for (name, role, scope) in [
            ("tenant-wide", Role::NamespaceAdmin, Scope::Tenant),
            ("namespace-admin", Role::NamespaceAdmin, payments),
            ("keyring-admin", Role::NamespaceAdmin, Scope::Keyring(self.ours)),
            ("key-maker", Role::KeyMaker, payments),
            ("keyring-key-maker", Role::KeyMaker, Scope::Keyring(self.ours)),
            ("keyring-maker", Role::KeyringMaker, payments),
            ("policy-maker", Role::PolicyMaker, payments),
            ("delegator", Role::Delegator, payments),
            ("approver", Role::Approver, payments),
            ("auditor", Role::Auditor, payments),
            ("launcher", Role::Launcher, payments),
            ("others-admin", Role::NamespaceAdmin, other),
            ("others-keyring-admin", Role::NamespaceAdmin, Scope::Keyring(self.theirs)),
            ("others-key-maker", Role::KeyMaker, other),
        ] {
            self.builder.sign("ann", &grant(name, role, scope));
        }
        agree_on_block(&mut self.builder, 3);
    }
}

/// All people of [`Fixture::grant_roles`], an admin, a node, and somebody without any role.
const EVERYONE: [&str; 17] = [
    "tenant-wide",
    "namespace-admin",
    "keyring-admin",
    "key-maker",
    "keyring-key-maker",
    "keyring-maker",
    "policy-maker",
    "delegator",
    "approver",
    "auditor",
    "launcher",
    "others-admin",
    "others-keyring-admin",
    "others-key-maker",
    "ann",
    "n1",
    "eve",
];
/// Those of them who manage the clients of `ours`.
const MANAGERS: [&str; 4] = ["tenant-wide", "namespace-admin", "keyring-admin", "ann"];

pub(super) fn client(keyring: KeyringId, name: &str, gateway: &str) -> NewClient {
    NewClient {
        keyring,
        name: name.into(),
        protocol: ClientProtocol::Kmip,
        credentials: Vec::new(),
        gateways: vec![who(gateway)],
        keys: Vec::new(),
        operations: vec![ClientOperation::Read],
        hourly: 100,
        until: None,
        index: None,
    }
}

fn add(keyring: KeyringId, name: &str) -> Body {
    Body::AddClient(client(keyring, name, "gateway"))
}

fn remove(keyring: KeyringId, name: &str, machine: Option<&str>) -> Body {
    Body::RevokeClient(ClientRevocation { keyring, name: name.into(), machine: machine.map(Into::into) })
}

fn describe(keyring: KeyringId, key: KeyId, record: &str) -> Body {
    Body::SetAttributes(NewAttributes { key, keyring, record: blob(record) })
}

#[test]
fn a_client_ends_with_its_registration_or_its_last_certificate() {
    let certificate = |until| Credential::Certificate { key: blob("certificate"), until: WallTime(until) };
    let end = |credentials: Vec<Credential>, until: Option<u64>| {
        let new = client(KeyringId::from_bytes([1; 32]), "db", "gateway");
        let new = NewClient { credentials, until: until.map(WallTime), ..new };
        Client { statement: StatementId::from_bytes([2; 32]), new, revoked_machines: BTreeSet::new() }.end()
    };
    assert_eq!(end(Vec::new(), None), None);
    assert_eq!(end(vec![certificate(5), certificate(9)], None), Some(WallTime(9)));
    assert_eq!(end(vec![certificate(5), certificate(9)], Some(7)), Some(WallTime(7)));
    assert_eq!(end(vec![certificate(5), Credential::Secret(who("db"))], None), None);
}

#[test]
fn admins_and_the_namespace_admins_of_a_keyring_register_its_clients() {
    let mut fixture = Fixture::new(1);
    fixture.grant_roles();
    for name in EVERYONE {
        fixture.builder.sign(name, &add(fixture.ours, name));
    }
    assert!(fixture.clients().is_empty(), "they wait for a block");
    agree_on_block(&mut fixture.builder, 4);
    assert_eq!(fixture.clients(), names(&MANAGERS));
    fixture.builder.sign("ann", &add(KeyringId::from_bytes([9; 32]), "nowhere"));
    agree_on_block(&mut fixture.builder, 5);
    assert_eq!(now(&fixture.builder).clients.len(), 1, "there is no such keyring");
}

#[test]
fn those_who_register_clients_revoke_them_alone_and_at_once() {
    let mut fixture = Fixture::new(1);
    fixture.grant_roles();
    for name in EVERYONE {
        fixture.builder.sign("ann", &add(fixture.ours, name));
    }
    agree_on_block(&mut fixture.builder, 4);
    assert_eq!(fixture.clients(), names(&EVERYONE));
    for name in EVERYONE {
        fixture.builder.sign(name, &remove(fixture.ours, name, None));
    }
    let left: Vec<&str> = EVERYONE.into_iter().filter(|name| !MANAGERS.contains(name)).collect();
    assert_eq!(fixture.clients(), names(&left));
}

#[test]
fn key_makers_set_attributes() {
    let mut fixture = Fixture::new(1);
    fixture.grant_roles();
    let keys = EVERYONE.map(|name| (name, fixture.builder.key("ann", fixture.ours, name)));
    for (name, key) in keys {
        fixture.builder.sign(name, &describe(fixture.ours, key, name));
    }
    let state = now(&fixture.builder);
    let described = keys.iter().filter(|(name, key)| state.keys[key].attributes == Some(blob(name)));
    let described: BTreeSet<String> = described.map(|(name, _)| (*name).to_owned()).collect();
    let makers = ["key-maker", "keyring-key-maker"];
    assert_eq!(described, names(&[&MANAGERS[..], &makers].concat()));
    let [(_, key), ..] = keys;
    fixture.builder.sign("others-key-maker", &describe(fixture.theirs, key, "another keyring"));
    assert_eq!(now(&fixture.builder).keys[&key].attributes, state.keys[&key].attributes);
}

#[test]
fn an_admin_needs_endorsements_to_register_a_client() {
    let mut fixture = Fixture::new(2);
    let scope = Scope::Namespace(fixture.payments);
    fixture.builder.propose_and_endorse(&["ann", "bob"], &grant("eve", Role::NamespaceAdmin, scope));
    agree_on_block(&mut fixture.builder, 3);
    let proposal = fixture.builder.sign("ann", &add(fixture.ours, "endorsed"));
    fixture.builder.sign("eve", &add(fixture.ours, "alone"));
    agree_on_block(&mut fixture.builder, 4);
    assert_eq!(fixture.clients(), names(&["alone"]));
    fixture.builder.endorse("bob", proposal);
    agree_on_block(&mut fixture.builder, 5);
    assert_eq!(fixture.clients(), names(&["alone", "endorsed"]));
}

#[test]
fn clients_and_attributes_need_level_3() {
    let mut builder = with_first_block(1);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    let key = builder.key("ann", keyring, "boot");
    builder.sign("ann", &add(keyring, "db"));
    builder.sign("ann", &describe(keyring, key, "early"));
    agree_on_block(&mut builder, 2);
    let state = now(&builder);
    assert!(state.clients.is_empty() && state.keys[&key].attributes.is_none());
}

#[test]
fn a_revocation_prevails_over_registrations_that_have_not_seen_it() {
    let mut fixture = Fixture::new(1);
    let ours = fixture.ours;
    fixture.builder.sign("ann", &add(ours, "db"));
    agree_on_block(&mut fixture.builder, 3);
    let apart = fixture.builder.heads();
    fixture.builder.sign_after("bob", &apart, &remove(ours, "db", None));
    fixture.builder.sign_after("ann", &apart, &add(ours, "db"));
    agree_on_block(&mut fixture.builder, 4);
    assert!(fixture.clients().is_empty());
    fixture.builder.sign("ann", &add(ours, "db"));
    agree_on_block(&mut fixture.builder, 5);
    assert_eq!(fixture.clients(), names(&["db"]));
}

#[test]
fn a_revoked_machine_stays_revoked_when_its_client_is_registered_again() {
    let mut fixture = Fixture::new(1);
    let ours = fixture.ours;
    fixture.builder.sign("ann", &add(ours, "disks"));
    agree_on_block(&mut fixture.builder, 3);
    fixture.builder.sign("bob", &remove(ours, "disks", Some("laptop")));
    let machines =
        |fixture: &Fixture| now(&fixture.builder).client(&ours, "disks").expect("a client").revoked_machines.clone();
    assert_eq!(machines(&fixture), names(&["laptop"]));
    fixture.builder.sign("ann", &add(ours, "disks"));
    agree_on_block(&mut fixture.builder, 4);
    assert_eq!(machines(&fixture), names(&["laptop"]));
}

#[test]
fn a_later_registration_replaces_all_earlier_ones() {
    let mut fixture = Fixture::new(1);
    let ours = fixture.ours;
    let apart = fixture.builder.heads();
    let first = fixture.builder.sign_after("ann", &apart, &add(ours, "db"));
    let second = fixture.builder.sign_after("bob", &apart, &Body::AddClient(client(ours, "db", "standby")));
    agree_on_block(&mut fixture.builder, 3);
    let in_force = |fixture: &Fixture| now(&fixture.builder).client(&ours, "db").map(|client| client.statement);
    assert_eq!(in_force(&fixture), Some(first.max(second)));
    let third = fixture.builder.sign("ann", &add(ours, "db"));
    agree_on_block(&mut fixture.builder, 4);
    assert_eq!(in_force(&fixture), Some(third));
}

#[test]
fn replaced_attributes_are_kept_until_the_newer_ones_are_final() {
    let mut fixture = Fixture::new(1);
    let key = fixture.builder.key("ann", fixture.ours, "disk");
    fixture.builder.sign("ann", &describe(fixture.ours, key, "old"));
    agree_on_block(&mut fixture.builder, 3);
    fixture.builder.sign("ann", &describe(fixture.ours, key, "new"));
    let before = now(&fixture.builder);
    assert_eq!(before.keys[&key].attributes, Some(blob("new")));
    assert!(before.wants_blob(&blob("old")) && before.wants_blob(&blob("new")));
    agree_on_block(&mut fixture.builder, 4);
    let after = now(&fixture.builder);
    assert!(!after.wants_blob(&blob("old")) && after.wants_blob(&blob("new")));
    assert_eq!(after.obsolete_since(Some(&before)), BTreeSet::from([blob("old")]));
    let ciphertexts: BTreeSet<BlobHash> = after.keys[&key].ciphertexts().collect();
    assert_eq!(ciphertexts, BTreeSet::from(["disk", "old", "new"].map(blob)));
}

#[test]
fn attributes_by_a_concurrently_removed_admin_replace_no_others() {
    let mut fixture = Fixture::new(1);
    let key = fixture.builder.key("ann", fixture.ours, "disk");
    fixture.builder.sign("ann", &describe(fixture.ours, key, "ours"));
    agree_on_block(&mut fixture.builder, 3);
    let apart = fixture.builder.heads();
    let (_, removed) = fixture.builder.together_after(&["ann", "cem"], &apart, &Body::RemoveAdmin(who("bob")));
    fixture.builder.sign_after("bob", &apart, &describe(fixture.ours, key, "late"));
    for number in [4, 5] {
        assert_eq!(now(&fixture.builder).keys[&key].attributes, Some(blob("ours")));
        let heads = if number == 4 { vec![removed] } else { fixture.builder.heads() };
        settle_after(&mut fixture.builder, number, &heads);
    }
    assert_eq!(now(&fixture.builder).keys[&key].attributes, Some(blob("ours")));
}

#[test]
fn attributes_are_erased_with_their_key() {
    let mut fixture = Fixture::new(1);
    let (keyring, key) = (fixture.ours, fixture.builder.key("ann", fixture.ours, "disk"));
    fixture.builder.sign("ann", &describe(keyring, key, "attributes"));
    assert!(now(&fixture.builder).wants_blob(&blob("attributes")));
    fixture
        .builder
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    agree_on_block(&mut fixture.builder, 3);
    let state = now(&fixture.builder);
    assert!(!state.wants_blob(&blob("attributes")) && !state.wants_blob(&blob("disk")));
    let (_, destroyed) = state.destroyed().next().expect("a destroyed key");
    assert!(destroyed.ciphertexts().any(|hash| hash == blob("attributes")));
}

/// Returns a tenant with three clients and the enrolled machines `gateway` and `standby`.
fn with_gateways() -> Fixture {
    let mut fixture = Fixture::new(1);
    let (ours, theirs) = (fixture.ours, fixture.theirs);
    for (agent, instance) in [("gateway", "i-1"), ("standby", "i-2")] {
        for node in &NODES[..4] {
            fixture.builder.sign(node, &vote(agent, instance));
        }
    }
    for new in [client(ours, "db", "gateway"), client(ours, "web", "standby"), client(theirs, "ci", "stranger")] {
        fixture.builder.sign("ann", &Body::AddClient(new));
    }
    fixture.builder.sign("ann", &policy("permit(principal, action, resource);"));
    fixture.grant_roles();
    fixture
}

#[test]
fn a_gateway_sees_its_clients_and_their_keyrings_only() {
    let mut fixture = with_gateways();
    let state = now(&fixture.builder);
    let gateway = who("gateway");
    assert!(!state.may_read_document(&gateway) && state.readable_scopes(&gateway).is_empty());
    assert_eq!(state.clients_of(&gateway).map(|client| client.new.name.as_str()).collect::<Vec<_>>(), ["db"]);
    let seen = state.visible_to(&gateway).expect("a part");
    assert!(seen.keyrings.keys().eq([&fixture.ours]) && seen.namespaces.keys().eq([&fixture.payments]));
    assert!(seen.policies.is_empty() && seen.grants.is_empty() && seen.enrolments.is_empty());
    assert!(seen.client(&fixture.ours, "db").is_some() && seen.client(&fixture.ours, "web").is_none());
    assert!(state.visible_to(&who("stranger")).is_none(), "it has not enrolled");

    fixture.builder.sign("bob", &remove(fixture.ours, "db", None));
    fixture.builder.sign("bob", &revoke("i-2"));
    let state = now(&fixture.builder);
    assert!(state.visible_to(&gateway).is_none(), "it has no clients any more");
    assert!(state.visible_to(&who("standby")).is_none(), "it is revoked");
}

#[test]
fn only_those_who_read_the_audit_log_of_a_keyring_see_all_its_clients() {
    let fixture = with_gateways();
    let state = now(&fixture.builder);
    let seen = |name| {
        let clients = state.clients_visible_to(&who(name));
        clients.values().flat_map(|clients| clients.keys().cloned()).collect::<BTreeSet<String>>()
    };
    for name in ["ann", "n1", "tenant-wide"] {
        assert_eq!(seen(name), names(&["ci", "db", "web"]), "{name}");
    }
    for name in ["namespace-admin", "keyring-admin", "auditor"] {
        assert_eq!(seen(name), names(&["db", "web"]), "{name}");
    }
    assert_eq!(seen("others-admin"), names(&["ci"]));
    for name in ["key-maker", "policy-maker", "approver", "eve"] {
        assert!(seen(name).is_empty(), "{name}");
    }
}

#[test]
fn a_revoked_role_or_certificate_is_remembered_until_it_is_given_again() {
    let Fixture { mut builder, payments, other, ours, theirs } = Fixture::new(1);
    let role = |role, namespace| grant("eve", role, Scope::Namespace(namespace));
    let credentials = vec![Credential::Certificate { key: blob("stolen"), until: WallTime(u64::MAX / 4) }];
    let with_it =
        |keyring, name| Body::AddClient(NewClient { credentials: credentials.clone(), ..client(keyring, name, "gw") });
    let rights = [role(Role::KeyMaker, payments), with_it(ours, "array")];
    let undoes = |builder: &DocumentBuilder, body: &Body| now(builder).undone_by(body).map(|revoked| revoked.by);
    rights.iter().for_each(|body| _ = builder.sign("ann", body));
    agree_on_block(&mut builder, 3);
    assert_eq!(undoes(&builder, &rights[0]), None);

    builder.sign("bob", &revoke_grant("eve", Role::KeyMaker, Scope::Namespace(payments)));
    builder.sign("bob", &remove(ours, "array", None));
    for body in rights.iter().chain(&[role(Role::Auditor, other), with_it(theirs, "another")]) {
        assert_eq!(undoes(&builder, body), Some(who("bob")), "{body:?}");
    }
    rights.iter().for_each(|body| _ = builder.sign("ann", body));
    agree_on_block(&mut builder, 4);
    assert!(now(&builder).revoked.is_empty());
}
