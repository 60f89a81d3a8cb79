//! One key signs random statements, and gains or destroys no more than the report says.

use keymesh_wire::body::{
    Body, ClientOperation, ClientProtocol, KeyState, KeyStateChange, Named, NewClient, NewPolicy, NewRoles, NewVersion,
    Owner, OwnerChange, Renaming, ReplacedAgents,
};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::suite::LEVEL;
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::*;
use crate::testing::document::{TestDocument, key_of, version};

const ROLES: [Role; 7] = [
    Role::NamespaceAdmin,
    Role::Launcher,
    Role::Auditor,
    Role::KeyringMaker,
    Role::KeyMaker,
    Role::PolicyMaker,
    Role::Delegator,
];

fn roles(name: &str, scope: Scope, roles: Vec<Role>) -> Body {
    Body::AssignRoles(NewRoles { principal: key_of(name).principal(), name: name.into(), scope, roles, until: None })
}

fn statement(below: &mut impl FnMut(usize) -> usize, scopes: [Scope; 3], (keyring, key): (KeyringId, KeyId)) -> Body {
    let renaming = Renaming { object: [Named::Key(key), Named::Keyring(keyring)][below(2)], name: "other".into() };
    match below(9) {
        0 => {
            Body::SetPolicy(NewPolicy { scope: scopes[below(3)], text: "permit (principal, action, resource);".into() })
        }
        1 => roles("fay", scopes[below(3)], vec![ROLES[below(ROLES.len())]]),
        2 => Body::Rename(renaming),
        3 => Body::SetName(renaming),
        4 => Body::AddVersion(NewVersion { key, keyring, version: version(below(90) as u8) }),
        5 => Body::SetOwner(OwnerChange {
            key,
            owner: Some(Owner { instance: "join:x".into(), launcher: "eve".into() }),
        }),
        6 => Body::ReplaceAgents(ReplacedAgents::new("join:x", [key_of("x").principal()])),
        7 => Body::AddClient(NewClient {
            keyring,
            name: "etcd".into(),
            protocol: ClientProtocol::KmsV2,
            credentials: Vec::new(),
            gateways: vec![key_of("gw").principal()],
            keys: vec![key],
            operations: vec![ClientOperation::Decrypt],
            hourly: 5,
            until: None,
            index: None,
        }),
        _ => {
            let state = [KeyState::Suspended, KeyState::Deactivated, KeyState::Destroyed][below(3)];
            Body::SetKeyState(KeyStateChange { key, keyring, state, is_unused: false })
        }
    }
}

/// Returns the powers that explain a change of the state.
fn used(before: &TenantState, after: &TenantState, (keyring, key): (KeyringId, KeyId)) -> BTreeSet<Power> {
    let texts = |state: &TenantState| state.policies.values().flatten().filter(|head| !head.waits).count();
    let (old, new) = (&before.keys[&key], &after.keys[&key]);
    let changes = [
        (Power::ChangePolicies, texts(before) != texts(after) || old.owner != new.owner),
        (Power::AddClients, before.clients != after.clients),
        (Power::Rename, old.names != new.names || before.keyrings[&keyring].names != after.keyrings[&keyring].names),
        (Power::AddVersions, old.versions != new.versions),
        (Power::Deactivate, old.state != new.state),
        (Power::Destroy, new.state == KeyState::Destroyed),
        (Power::Delegate, !after.grants.is_subset(&before.grants)),
    ];
    changes.into_iter().filter_map(|(power, is_used)| is_used.then_some(power)).collect()
}

#[test]
fn one_key_gains_and_destroys_no_more_than_the_report_says() {
    let mut seen = BTreeSet::new();
    for seed in 0..48 {
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let mut below = |end: usize| rng.next_u32() as usize % end;
        let mut tenant = TestDocument::tenant(1 + below(2) as u8);
        if below(4) > 0 {
            tenant.sign("ann", &Body::AdoptLevel(LEVEL));
        }
        let keyring = tenant.keyring();
        let objects = (keyring, tenant.key("ann", keyring, "db"));
        tenant.make_block();
        let scopes =
            [Scope::Tenant, Scope::Namespace(tenant.state().keyrings[&keyring].namespace), Scope::Keyring(keyring)];
        let signer = ["eve", "eve", "cem"][below(3)];
        for _ in 0..4 {
            let grant = tenant.sign("ann", &roles(signer, scopes[below(3)], vec![ROLES[below(ROLES.len())]]));
            tenant.sign("bob", &Body::Endorse(grant));
        }
        tenant.make_block();

        let (before, who) = (tenant.state().clone(), key_of(signer).principal());
        let applies = |key: &SingleKey| key.principal.map_or(before.is_admin(&who), |holder| holder == who);
        let reported = SingleKey::all(&before, &Names::default()).into_iter().filter(applies);
        let reported: BTreeSet<Power> = reported.flat_map(|key| key.powers).collect();
        for _ in 0..2 {
            for _ in 0..10 {
                let signed = tenant.sign(signer, &statement(&mut below, scopes, objects));
                tenant.sign(signer, &Body::Endorse(signed));
            }
            tenant.make_block();
        }
        let used = used(&before, tenant.state(), objects);
        assert!(used.is_subset(&reported), "seed {seed}: {signer} used {used:?}, but the report says {reported:?}");
        seen.extend(used);
    }
    assert_eq!(seen.len(), 7, "only {seen:?} were used");
}
