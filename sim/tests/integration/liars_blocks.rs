//! Attacks on documents at level 3, by voters and by people who have lost their rights or abuse them. They achieve nothing:
//! nodes stay admitted, revocations stay in force, blocks continue, and so do leases.

use std::collections::BTreeSet;

use crate::ready_mesh::ReadyMesh;
use keymesh_mesh::state::authority::FirstBlockTrust;
use keymesh_mesh::state::{Document, MeshState};
use keymesh_sim::agents::{Agent, Instance};
use keymesh_sim::byzantine::{Attack, people};
use keymesh_sim::fixture::{Fixture, POLICY};
use keymesh_sim::people::Signer;
use keymesh_sim::world::{Denied, Plan, World};
use keymesh_wire::body::{Body, NewPolicy, NewRoles, Revocation, Role, RoleRevocation, Scope, Subject};
use keymesh_wire::ids::{DocumentId, MeshId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

const LIAR: usize = 4;
/// Time within which a change takes effect, whoever leads, in virtual milliseconds.
const SOON: u64 = 20_000;

/// Creates five voters, of whom four have to agree and the last one may be dishonest.
fn calm(seed: u64) -> ReadyMesh {
    ReadyMesh::on(Fixture::at_level_3(seed, Plan::calm(5), 3, 1), Millis::seconds(4))
}

fn role(who: &Signer, role: Role, scope: Scope) -> Body {
    let (principal, name) = (who.identity.principal(), who.name.to_owned());
    Body::AssignRoles(NewRoles { principal, name, scope, roles: vec![role], until: None })
}

impl ReadyMesh {
    fn mesh_document(&self) -> DocumentId {
        self.fixture.mesh.into()
    }

    fn mesh(&self, node: usize) -> &MeshState {
        let replica = self.fixture.world.node(node).replica().expect("running");
        replica.document(&self.mesh_document()).and_then(Document::mesh).expect("held")
    }

    fn person(&mut self, name: &'static str) -> Signer {
        Signer::new(name, &mut self.fixture.world.rng)
    }

    /// Gives a new person a role, which must take effect soon at all honest nodes.
    fn check_blocks(&mut self) {
        let person = self.person("new");
        self.fixture.admins_submit(0, &role(&person, Role::Auditor, Scope::Tenant));
        let (tenant, who) = (self.fixture.tenant, person.identity.principal());
        let took_effect = self.fixture.world.run_until(SOON, |world| {
            let mut states = world.honest().filter_map(|node| world.tenant(node, tenant));
            states.all(|state| state.grants.iter().any(|grant| grant.principal == who))
        });
        assert!(took_effect, "a role still waits for a block after {SOON} ms");
    }

    /// Removes the founders of the mesh. Returns the two people who operate it now.
    fn replace_founders(&mut self) -> [Signer; 2] {
        let new = ["hal", "ida"].map(|name| self.person(name));
        let Fixture { world, mesh, founders, .. } = &mut self.fixture;
        let ([fay, gus], [hal, ida]) = (&*founders, &new);
        for person in &new {
            let who = person.identity.principal();
            operators_do(world, *mesh, &[fay, gus], &Body::AddAdmin(person.person()), |mesh| {
                mesh.admins.contains_key(&who)
            });
        }
        for (founder, others) in [(fay, &[gus, hal, ida][..]), (gus, &[hal, ida][..])] {
            let who = founder.identity.principal();
            operators_do(world, *mesh, others, &Body::RemoveAdmin(who), |mesh| !mesh.admins.contains_key(&who));
        }
        new
    }

    fn serves_all(&mut self) {
        for node in 0..LIAR {
            assert_eq!(self.release(node).as_deref(), Ok(&self.leased.data[..]), "n{}", node + 1);
        }
    }
}

/// Lets operators sign something about the mesh, which must take effect soon.
fn operators_do(
    world: &mut World,
    mesh: MeshId,
    operators: &[&Signer],
    body: &Body,
    has_effect: impl Fn(&MeshState) -> bool,
) {
    let mesh = DocumentId::from(mesh);
    world.submit_signed(0, mesh, operators, body);
    let is_done = world.run_until(SOON, |world| {
        let mut replicas = world.honest().map(|node| world.node(node).replica());
        replicas.all(|replica| {
            let held = replica.and_then(|replica| replica.document(&mesh));
            held.and_then(Document::mesh).is_some_and(&has_effect)
        })
    });
    assert!(is_done, "{} had no effect after {SOON} ms", body.kind());
}

#[test]
fn a_voter_that_leads_badly_delays_changes_by_some_seconds() {
    for (seed, attack) in (40..).zip(Attack::IN_BLOCKS) {
        let mut setup = calm(seed);
        setup.fixture.world.corrupt(LIAR, vec![attack]);
        // Every voter leads at least once.
        for _ in 0..7 {
            setup.fixture.world.run(2_000);
            setup.check_blocks();
        }
        setup.serves_all();
        assert!(setup.fixture.converge(), "{attack:?}");
        setup.assert_sound();
    }
}

#[test]
fn an_idle_document_gets_no_blocks() {
    let mut setup = calm(44);
    setup.fixture.world.corrupt(LIAR, vec![Attack::EmptyBlocks]);
    let number = |setup: &ReadyMesh| (setup.fixture.state(0).block, setup.mesh(0).block);
    setup.fixture.world.run(10_000);
    let before = number(&setup);
    setup.fixture.world.run(60_000);
    assert_eq!(number(&setup), before);
    setup.assert_sound();
}

#[test]
fn no_leader_can_leave_out_a_revocation_that_waited_during_a_partition() {
    let mut setup = calm(45);
    setup.fixture.world.corrupt(LIAR, vec![Attack::OmitsFromBlocks]);
    let agent = Agent::new(Instance::A2, &mut setup.fixture.world.rng);
    assert!(setup.fixture.world.enrol_now(0, setup.fixture.tenant, &agent, &setup.fixture.launcher));
    for round in 0..5 {
        // Neither side has the four votes that a block needs.
        setup.fixture.world.cut(&[0, 1]);
        setup.fixture.world.run(4_000);
        let subject = if round == 0 { agent.id() } else { setup.person("gone").identity.principal() };
        let denial = Body::Revoke(Revocation { subject: Subject::Agent(subject), reason: "stolen".into() });
        setup.fixture.admin_submits(1, &denial);
        setup.fixture.world.run(15_000);
        setup.fixture.world.heal();
        setup.fixture.world.run(15_000);
        setup.check_blocks();
    }
    assert_eq!(setup.fixture.state(2).whole().denials.len(), 5);
    assert!(setup.fixture.converge());
    setup.assert_sound();
}

#[test]
fn former_operators_change_nothing_in_the_mesh() {
    let mut setup = calm(46);
    let mesh = setup.mesh_document();
    let seen = setup.fixture.world.heads(0, mesh);
    let [hal, ida] = setup.replace_founders();
    let mut rng = ChaCha20Rng::seed_from_u64(46);
    for (node, former) in [(1, 0), (2, 1)] {
        let Fixture { world, founders, .. } = &setup.fixture;
        let statements = people::former(world, node, mesh, &founders[former], &seen, &mut rng);
        assert!(matches!(setup.fixture.world.submit_now(node, &statements, Vec::new()), Some(Err(_))));
    }
    assert!(setup.fixture.converge());
    let operators = [&hal, &ida].map(|person| person.identity.principal());
    for node in 0..5 {
        let mesh = setup.mesh(node);
        assert_eq!((mesh.nodes.len(), mesh.voters.len()), (5, 5));
        assert_eq!(mesh.admins.keys().copied().collect::<BTreeSet<_>>(), BTreeSet::from(operators));
        assert!(mesh.admins.values().all(|operator| !operator.suspended));
    }
    let more = setup.person("jon");
    let who = more.identity.principal();
    let Fixture { world, mesh, .. } = &mut setup.fixture;
    operators_do(world, *mesh, &[&hal, &ida], &Body::AddAdmin(more.person()), |mesh| mesh.admins.contains_key(&who));
    setup.serves_all();
    setup.assert_sound();
}

#[test]
fn a_former_role_holder_changes_nothing_in_the_tenant() {
    let mut setup = calm(47);
    let document = setup.fixture.document();
    let lea = setup.person("lea");
    setup.fixture.admins_submit(0, &role(&lea, Role::NamespaceAdmin, Scope::Tenant));
    setup.check_blocks();
    let seen = setup.fixture.world.heads(0, document);
    let (principal, scope) = (lea.identity.principal(), Scope::Tenant);
    setup.fixture.admin_submits(0, &Body::RevokeGrant(RoleRevocation { principal, role: Role::NamespaceAdmin, scope }));
    setup.check_blocks();
    let before = setup.fixture.state(0).clone();
    let mut rng = ChaCha20Rng::seed_from_u64(47);
    let statements = people::former(&setup.fixture.world, 1, document, &lea, &seen, &mut rng);
    assert!(matches!(setup.fixture.world.submit_now(1, &statements, Vec::new()), Some(Err(_))));
    assert!(setup.fixture.converge());
    let after = setup.fixture.state(0);
    assert_eq!((&after.admins, &after.nodes, &after.grants), (&before.admins, &before.nodes, &before.grants));
    assert_eq!(after.policies, before.policies);
    // What she claims to have created in time is kept, because a disk may depend on it, but it has no name.
    let named = after.namespaces.values().filter(|namespace| !namespace.names.is_empty()).count();
    assert_eq!(named, before.namespaces.len());
    setup.check_blocks();
    setup.serves_all();
    setup.assert_sound();
}

#[test]
fn suspending_its_author_does_not_undo_a_revocation() {
    let mut setup = calm(48);
    let (document, tenant) = (setup.fixture.document(), setup.fixture.tenant);
    let stolen = Agent::new(Instance::A2, &mut setup.fixture.world.rng);
    assert!(setup.fixture.world.enrol_now(0, tenant, &stolen, &setup.fixture.launcher));
    let seen = setup.fixture.world.heads(0, document);
    let denial = setup.fixture.revoke(0, &stolen);
    setup.fixture.world.run(2_000);
    let Fixture { world, admins, .. } = &setup.fixture;
    let statements = people::undoes_revocations(world, 1, tenant, &admins[1], &seen);
    assert_eq!(statements.len(), 1, "one other admin revoked something");
    assert!(matches!(setup.fixture.world.submit_now(1, &statements, Vec::new()), Some(Ok(_))));
    assert!(setup.fixture.converge());
    assert!(setup.fixture.state(0).admins.values().any(|admin| admin.suspended), "the suspension itself counts");
    for node in 0..LIAR {
        assert!(setup.fixture.state(node).denials.contains_key(&denial));
        let asked = setup.fixture.world.release_now(node, tenant, &stolen, setup.leased.id);
        assert!(matches!(asked, Err(Denied::Refused(_))), "n{}: {asked:?}", node + 1);
    }
    setup.serves_all();
    setup.assert_sound();
}

#[test]
fn a_removed_admin_and_a_dishonest_custodian_revoke_no_machine() {
    let mut setup = calm(49);
    let document = setup.fixture.document();
    let cem = setup.person("cem");
    setup.fixture.admins_submit(0, &Body::AddAdmin(cem.person()));
    setup.check_blocks();
    let seen = setup.fixture.world.heads(0, document);
    setup.fixture.admins_submit(0, &Body::RemoveAdmin(cem.identity.principal()));
    setup.check_blocks();
    setup.fixture.world.corrupt(LIAR, vec![Attack::FalseWitness]);
    let revoke = |subject: Subject| {
        let body = Body::Revoke(Revocation { subject, reason: "because".into() });
        cem.sign(Some(document), seen.clone(), setup.fixture.world.at(), &body)
    };
    let statements = [revoke(Subject::Agent(setup.agent.id())), revoke(Subject::Instance(Instance::A1.name()))];
    let _ = setup.fixture.world.submit_now(1, &statements, Vec::new());
    setup.fixture.world.run(30_000);
    assert!(setup.fixture.converge());
    assert!(setup.fixture.state(0).whole().denials.is_empty());
    setup.serves_all();
    setup.assert_sound();
}

#[test]
fn twenty_policies_per_second_do_not_keep_anyone_from_a_key() {
    let mut setup = calm(50);
    let document = setup.fixture.document();
    let namespace = Scope::Namespace(setup.fixture.namespace.expect("a namespace"));
    let lea = setup.person("lea");
    setup.fixture.admins_submit(0, &role(&lea, Role::PolicyMaker, namespace));
    setup.check_blocks();
    let policy = Body::SetPolicy(NewPolicy { scope: namespace, text: POLICY.to_owned() });
    for round in 0..200 {
        let statements = setup.fixture.world.sign_together(0, document, &[&lea], &policy);
        setup.fixture.world.submit(0, &statements, Vec::new());
        setup.fixture.world.run(50);
        // Leases last four seconds, so each node has to renew its lease several times.
        if round % 20 == 19 {
            setup.serves_all();
        }
    }
    setup.check_blocks();
    assert!(setup.fixture.converge());
    setup.assert_sound();
}

#[test]
fn a_new_node_accepts_only_the_history_that_its_invite_names() {
    let mut setup = calm(51);
    let mesh = setup.mesh_document();
    setup.replace_founders();
    assert!(setup.fixture.converge());
    let Fixture { world, founders, .. } = &setup.fixture;
    let mut rng = ChaCha20Rng::seed_from_u64(51);
    let (other, forged) = people::other_history(world, setup.fixture.mesh, &[&founders[0], &founders[1]], &mut rng);
    let replica = world.node(0).replica().expect("running");
    let first = replica.document(&mesh).and_then(|held| held.blocks().first().copied()).expect("a block").proposal;
    let genuine = replica.statements(&mesh).expect("held");
    let genuine: Vec<CheckedStatement> =
        genuine.iter().map(|bytes| CheckedStatement::from_bytes(bytes).expect("genuine")).collect();
    let blocks = |document: &Document| document.blocks().first().map(|first| first.proposal);
    let pinned = |block: StatementId| FirstBlockTrust { pinned: Some(block), ..FirstBlockTrust::default() };
    let mut document = Document::begin(genuine[0].clone()).expect("a genesis");
    let add = |document: &mut Document, statements: &[CheckedStatement]| {
        statements.iter().for_each(|statement| drop(document.insert(statement.clone())));
        document.refold();
    };
    // Without the proof in an invite, a node believes the first history that it gets.
    add(&mut document, &forged);
    assert_eq!(blocks(&document), Some(other));
    add(&mut document, &genuine[1..]);
    document.trust_first_block(pinned(first));
    document.refold();
    assert_eq!(blocks(&document), Some(first));
    let (known, held) = (document.mesh().expect("a mesh"), setup.mesh(0));
    assert_eq!((&known.nodes, &known.admins, &known.voters), (&held.nodes, &held.admins, &held.voters));
}

/// Random scenarios hardly ever contain this attack.
#[cfg(feature = "mutants")]
#[test]
fn a_single_witness_of_a_late_revocation_is_detected() {
    use keymesh_mesh::mutant::{Mutant, with};
    let test = a_removed_admin_and_a_dishonest_custodian_revoke_no_machine;
    assert!(std::panic::catch_unwind(|| with(Some(Mutant::OneWitnessEnough), test)).is_err());
}
