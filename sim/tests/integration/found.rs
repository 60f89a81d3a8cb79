//! Regression tests for bugs that random scenarios found. Each test fails without its fix.

use std::collections::BTreeSet;

use keymesh_mesh::custody::slot::Slot;
use keymesh_mesh::replica::Rises;
use keymesh_sim::agents::{Agent, Instance};
use keymesh_sim::fixture::{Fixture, is_live};
use keymesh_sim::network_conditions::{Latency, NetworkConditions};
use keymesh_sim::people::Signer;
use keymesh_sim::world::{Plan, World};
use keymesh_wire::body::{Body, CommitteeSpec, NewNamespace, Quota, Role, RoleGrant, RootSpec, Scope, TenantGenesis};
use keymesh_wire::ids::{NodeId, Nonce, RootId, TenantId};
use keymesh_wire::time::Millis;

/// Seed 1: a copied document with keys was rejected because the copy contained no ciphertexts, and those of destroyed
/// keys no longer exist.
#[test]
fn a_tenant_with_keys_can_be_copied_to_an_empty_node() {
    let mut fixture = Fixture::with_root(1, Plan::calm(4), 3, 0);
    let keyring = fixture.leased_keyring(0, "volumes", Millis::seconds(20), None);
    fixture.key(0, keyring, "disk");
    assert!(fixture.converge());
    fixture.world.cut(&[3]);
    fixture.world.run(4_000);
    fixture.world.replace_disk(3, 0);
    fixture.world.run(1_000);
    assert!(fixture.world.tenant(3, fixture.tenant).is_none(), "the node is disconnected and has no copy yet");
    let document = fixture.document();
    fixture.world.copy_document(document, 0, 3);
    assert!(fixture.world.tenant(3, fixture.tenant).is_some(), "it must accept the document without its ciphertexts");
    fixture.world.heal();
    assert!(fixture.converge(), "the ciphertexts come from peers");
    let replica = fixture.world.node(3).replica().expect("running");
    let held = replica.document(&document).and_then(|held| held.tenant()).expect("held");
    assert!(!held.wanted_blobs().is_empty());
    assert!(held.wanted_blobs().iter().all(|hash| replica.blob(&document, hash).is_some()));
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// Seed 26: if a root needed two committees, only the votes of the first one were checked. A custodian of the second
/// did not see its own vote and voted again, for a clone.
#[test]
fn a_binding_needs_every_committee_and_each_custodian_votes_once() {
    let mut fixture = Fixture::new(2, Plan::calm(6));
    let root = fixture.propose_committees(&[(&[0, 1, 2], 2, 0), (&[3, 4, 5], 2, 0)]);
    fixture.await_root(root);
    fixture.set_up();
    let first = Agent::new(Instance::A1, &mut fixture.world.rng);
    // Without the second committee, no number of votes in the first one binds an agent.
    fixture.world.cut(&[3, 4, 5]);
    fixture.world.run(4_000);
    fixture.world.enrol(0, fixture.tenant, &first, &fixture.launcher);
    fixture.world.run(3_000);
    assert!(fixture.state(0).claim_of(&first.id()).is_none(), "one committee alone must not bind an agent");
    fixture.world.heal();
    assert!(fixture.converge());
    assert!(fixture.world.enrol_now(0, fixture.tenant, &first, &fixture.launcher));
    let copy = Agent::new(Instance::A1, &mut fixture.world.rng);
    for node in [0, 3] {
        fixture.world.enrol(node, fixture.tenant, &copy, &fixture.launcher);
        fixture.world.run(3_000);
    }
    assert_eq!(
        fixture.state(0).enrolments[&Instance::A1.name()].claims.len(),
        1,
        "no custodian may vote for the clone"
    );
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// Seed 148: a node placed in a tenant with more statements than fit into one request never got its document.
#[test]
fn a_document_larger_than_one_request_is_copied_in_parts() {
    let mut fixture = Fixture::new(4, Plan::calm(4));
    let genesis = Body::TenantGenesis(TenantGenesis {
        mesh: fixture.mesh,
        name: "beta".into(),
        admins: fixture.admins.iter().map(Signer::person).collect(),
        endorsements: 2,
        nodes: (0..3).map(|node| fixture.world.node(node).placement()).collect(),
        salt: Nonce::from_bytes([9; 16]),
    });
    let genesis = fixture.admins[0].sign(None, Vec::new(), fixture.world.at(), &genesis);
    let (document, tenant) = (genesis.document(), TenantId::from(genesis.id()));
    let mut said = vec![genesis];
    for number in 0..1_100 {
        let body = Body::CreateNamespace(NewNamespace { parent: None, name: format!("n{number}") });
        let last = said.last().map(|last| last.id()).into_iter().collect();
        said.push(fixture.admins[0].sign(Some(document), last, fixture.world.at(), &body));
    }
    for part in said.chunks(1_000) {
        assert!(matches!(fixture.world.submit_now(0, part, Vec::new()), Some(Ok(_))));
    }
    let placement = Body::PlaceNode(fixture.world.node(3).placement());
    let together = [&fixture.admins[0], &fixture.admins[1]];
    fixture.world.submit_signed(0, document, &together, &placement);
    fixture.world.copy_document(document, 0, 3);
    let namespaces = fixture.world.tenant(3, tenant).expect("handed over").namespaces.len();
    assert_eq!(namespaces, 1_100);
    let has_all = |world: &World, node| world.tenant(node, tenant).is_some_and(|held| held.namespaces.len() == 1_100);
    assert!(fixture.world.run_until(60_000, |world| (0..4).all(|node| has_all(world, node))));
    assert!(fixture.converge());
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// Seed 196: a displaced custodian voted for an instance although its vote does not count.
#[test]
fn a_displaced_custodian_does_not_vote() {
    let mut fixture = Fixture::with_root(3, Plan::calm(5), 3, 1);
    let displaced = fixture.world.node(2).id();
    // Submit the displacement to the custodian itself, because the others no longer send anything to it.
    fixture.admins_submit(2, &Body::DisplaceNode(displaced));
    assert!(fixture.converge());
    let agent = Agent::new(Instance::A1, &mut fixture.world.rng);
    fixture.world.enrol(0, fixture.tenant, &agent, &fixture.launcher);
    fixture.world.run(5_000);
    assert!(fixture.state(0).claim_of(&agent.id()).is_some(), "four others are enough");
    let document = fixture.document();
    let voters = |node: usize| -> BTreeSet<NodeId> {
        let replica = fixture.world.node(node).replica().expect("running");
        let entries = replica.document(&document).expect("held").graph().entries();
        let votes = entries.iter().filter(|entry| matches!(entry.statement.body(), Some(Body::VoteEnrolment(_))));
        votes.map(|entry| entry.statement.author()).collect()
    };
    assert_eq!(voters(0).len(), 4);
    assert!(!voters(0).contains(&displaced) && !voters(2).contains(&displaced));
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// Seed 419: peers were connected to the clone of a custodian when a root was created, and the check searched for the
/// share on the original's disk.
#[test]
fn a_root_created_with_a_cloned_custodian_has_its_shares_on_disk() {
    let mut fixture = Fixture::new(3, Plan::calm(4));
    let twin = fixture.world.clone_node(1);
    fixture.world.flip_clone(twin, &[0, 2, 3]);
    let root = fixture.propose_root(&[0, 1, 2, 3], 3, 0);
    fixture.world.run(20_000);
    let attempt = fixture.state(0).roots[&root].committees[0].attempt.expect("live");
    let shares =
        |node: usize| fixture.world.node(node).disk.has_share(&Slot::Made { root, committee: 0, attempt }.to_string());
    assert!(shares(twin) && !shares(1), "the copy took part");
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// Seed 7000002: a keyring was created at a disconnected node, which was then displaced. The other nodes received the
/// statement from it later, but requested the ciphertext only from nodes that still hosted the tenant, so the keys were
/// lost.
#[test]
fn ciphertexts_are_fetched_from_a_displaced_node_if_only_it_has_them() {
    let mut fixture = Fixture::with_root(4, Plan::calm(5), 3, 0);
    let last = 4;
    fixture.world.cut(&[last]);
    fixture.world.run(4_000);
    fixture.leased_keyring(last, "volumes", Millis::seconds(20), None);
    let displaced = fixture.world.node(last).id();
    fixture.admins_submit(last, &Body::DisplaceNode(displaced));
    fixture.world.heal();
    fixture.world.run(60_000);
    let document = fixture.document();
    for node in 0..last {
        let replica = fixture.world.node(node).replica().expect("running");
        let held = replica.document(&document).and_then(|held| held.tenant()).expect("held");
        assert!(!held.keyrings.is_empty() && !held.nodes.contains_key(&displaced));
        assert!(held.wanted_blobs().iter().all(|hash| replica.blob(&document, hash).is_some()), "n{}", node + 1);
    }
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// Seed 330: custodians attested a root while the first block was made without it. The root took effect in a later block,
/// and their attestations never counted.
#[test]
fn a_root_proposed_while_the_first_block_is_made_becomes_live() {
    let conditions = NetworkConditions { latency: Latency::even(10, 20), ..NetworkConditions::CALM };
    let mut world = World::new(5, Plan { conditions, ..Plan::calm(4) });
    world.rises = Rises::Alone;
    let mut fixture = Fixture::found(world);
    let mut roots = Vec::new();
    // The delay decides which of the statements are in the first block.
    for delay in (0..120).step_by(5) {
        let genesis = Body::TenantGenesis(TenantGenesis {
            mesh: fixture.mesh,
            name: format!("after{delay}"),
            admins: fixture.admins.iter().map(Signer::person).collect(),
            endorsements: 2,
            nodes: (0..4).map(|node| fixture.world.node(node).placement()).collect(),
            salt: Nonce::from_bytes([7; 16]),
        });
        let genesis = fixture.admins[0].sign(None, Vec::new(), fixture.world.at(), &genesis);
        assert!(matches!(fixture.world.submit_now(0, std::slice::from_ref(&genesis), Vec::new()), Some(Ok(_))));
        fixture.world.run(delay);
        let members = (0..4).map(|node| fixture.world.node(node).id()).collect();
        let spec = RootSpec::from(vec![CommitteeSpec { members, threshold: 3, faults: 0 }]);
        let together = [&fixture.admins[0], &fixture.admins[1]];
        let root = fixture.world.submit_signed(0, genesis.document(), &together, &Body::ProposeRoot(spec));
        roots.push((delay, TenantId::from(genesis.id()), RootId::from(root)));
    }
    fixture.world.run(20_000);
    let missing = roots.iter().filter(|(_, tenant, root)| !is_live(&fixture.world, *tenant, *root));
    assert_eq!(missing.map(|(delay, ..)| delay).collect::<Vec<_>>(), [] as [&u64; 0]);
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// A voter that was alone for some minutes stayed several ballots ahead of the others. With another one away, there was no
/// further block.
#[test]
fn voters_agree_again_after_one_of_them_was_alone() {
    let mut fixture = Fixture::at_level_3(6, Plan::calm(4), 3, 1);
    (1..4).for_each(|node| fixture.world.crash(node));
    fixture.admins_submit(0, &Body::SetQuota(Quota { scope: Scope::Tenant, keys: Some(9) }));
    fixture.world.run(300_000);
    assert!(!fixture.state(0).quotas.contains_key(&Scope::Tenant), "one voter is not enough");
    (1..3).for_each(|node| fixture.world.start(node));
    let tenant = fixture.tenant;
    let has_quota =
        |world: &World, node| world.tenant(node, tenant).is_some_and(|state| state.quotas.contains_key(&Scope::Tenant));
    assert!(fixture.world.run_until(300_000, |world| (0..3).all(|node| has_quota(world, node))));
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

/// The block that added an admin again also revived that admin's signature under a removal. Voters refused the next block,
/// because it had no new statement, so clients kept counting the removed admin.
#[test]
fn a_removal_that_a_block_completes_becomes_final() {
    let Fixture { mut world, tenant, admins: [ann, bob], .. } = Fixture::at_level_3(1, Plan::calm(3), 2, 0);
    let [cem, dan, eve] = ["cem", "dan", "eve"].map(|name| Signer::new(name, &mut world.rng));
    let mut sign = |signers: &[&Signer], body: Body| {
        let id = world.submit_signed(0, tenant.into(), signers, &body);
        world.run(5_000);
        id
    };
    sign(&[&ann, &bob], Body::AddAdmin(cem.person()));
    sign(&[&ann, &bob], Body::AddAdmin(dan.person()));
    sign(&[&ann, &bob, &dan], Body::AddAdmin(eve.person()));
    let removal = sign(&[&ann, &cem], Body::RemoveAdmin(dan.person().principal));
    sign(&[&ann, &bob, &dan], Body::RemoveAdmin(cem.person().principal));
    sign(&[&bob], Body::Endorse(removal));
    sign(&[&ann, &bob, &eve], Body::AddAdmin(cem.person()));
    let document = world.document(0, tenant.into()).expect("held");
    let block = document.authority().block_of_effect(document.graph().index(&removal).expect("held"));
    assert_eq!(block, Some(document.blocks().number()));
}

/// Seeds 388 and 410: voters that had been cut off stayed some ballots ahead of the others, which needed their votes.
#[test]
fn voters_that_were_cut_off_agree_on_a_block_with_exactly_a_quorum() {
    // The distance between the two decides in which ballots they lead.
    for first in 0..7 {
        let [one, other, down, also_down, up] = [0, 3, 1, 5, 2].map(|place| (first + place) % 7);
        let mut fixture = Fixture::at_level_3(3, Plan::calm(7), 4, 2);
        fixture.world.cut(&[one, other]);
        let principal = Signer::new("eve", &mut fixture.world.rng).identity.principal();
        let role = RoleGrant { principal, name: "eve".into(), role: Role::Auditor, scope: Scope::Tenant };
        fixture.admins_submit(one, &Body::Grant(role));
        fixture.world.run(130_000);
        fixture.world.crash(down);
        fixture.world.crash(also_down);
        fixture.world.heal();
        let tenant = fixture.tenant;
        let has_role = |world: &World| {
            world.tenant(up, tenant).is_some_and(|state| state.grants.iter().any(|grant| grant.principal == principal))
        };
        assert!(fixture.world.run_until(200_000, has_role), "no block after nodes {one} and {other} were cut off");
    }
}

/// With 3 of 5 and two faults, two pairs of voters passed each other indefinitely, because neither has more than f members.
#[test]
fn two_pairs_of_voters_that_start_at_different_times_agree_on_a_block() {
    // The places decide in which ballots the pairs lead.
    for first in 0..5 {
        let mut fixture = Fixture::at_level_3(3, Plan::calm(5), 3, 2);
        let [late, also_late, early, _, down] = [0, 1, 2, 3, 4].map(|place| (first + place) % 5);
        [late, also_late, down].into_iter().for_each(|node| fixture.world.crash(node));
        let principal = Signer::new("eve", &mut fixture.world.rng).identity.principal();
        let role = RoleGrant { principal, name: "eve".into(), role: Role::Auditor, scope: Scope::Tenant };
        fixture.admins_submit(early, &Body::Grant(role));
        // After a lead of 110 seconds or less, the pairs also meet without announcements.
        fixture.world.run(160_000);
        [late, also_late].into_iter().for_each(|node| fixture.world.start(node));
        let tenant = fixture.tenant;
        let has_role = |world: &World| {
            world.tenant(early, tenant).is_some_and(|state| state.grants.iter().any(|one| one.principal == principal))
        };
        assert!(fixture.world.run_until(120_000, has_role), "no block after nodes {late} and {also_late} returned");
    }
}

#[cfg(feature = "mutants")]
#[test]
fn voters_that_ignore_announcements_are_detected() {
    use keymesh_mesh::mutant::{Mutant, with};
    let test = two_pairs_of_voters_that_start_at_different_times_agree_on_a_block;
    assert!(std::panic::catch_unwind(|| with(Some(Mutant::AnnouncementsIgnored), test)).is_err());
}
