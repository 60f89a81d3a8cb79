//! Leases of a node that lacks restrictions that the custodians know, and of one that should use a false copy.

use keymesh_custody::{Capsule, Ristretto, seal};
use keymesh_wire::body::{CommitteeSpec, Generation, NewGeneration, RootAttestation, RootReplacement, RootSpec, Scope};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::label::CapsuleLabel;
use keymesh_wire::suite::Suite;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::refusals::LASTING;
use super::request::ASK_TIMEOUT;
use super::*;
use crate::custody::message::{LeaseRequest, PartialReply};
use crate::custody::partial::{decide_lease, generation_purpose, refusal};
use crate::custody::test_mesh::{CUSTODIANS, LEASE, NOW, TestMesh, hash};
use crate::release::Recorded;
use crate::replica::{Input, Replica, ReplyTo};
use crate::state::tests::document_builder::*;

/// Returns a time after a request that the node may have made on its own at the start.
fn after(span: u64) -> Now {
    let span = Millis(ASK_TIMEOUT.0 + span);
    Now { wall: NOW.wall.plus(span), boot: NOW.boot.plus(span) }
}

/// A node without a share, which receives only what a test passes on.
struct Lessee {
    replica: Replica,
    rng: ChaCha20Rng,
}

impl Lessee {
    fn new(mesh: &TestMesh) -> Self {
        Self { replica: mesh.node("n2"), rng: ChaCha20Rng::seed_from_u64(5) }
    }

    fn effects(&mut self, now: Now, input: Input) -> Vec<Effect> {
        let step = self.replica.step(now, &mut self.rng, input);
        let durable = step.batch.persist(|_| Ok::<_, ()>(())).expect("written");
        step.effects.release(&durable)
    }

    /// Handles an input. Returns the lease request that the node sends, if there is one.
    fn step(&mut self, now: Now, input: Input) -> Option<Verified<LeaseRequest>> {
        let envelope = self.effects(now, input).into_iter().find_map(|effect| match effect {
            Effect::Send { channel: Channel::Custody, frame, .. } => match CustodyMessage::from_frame(&frame) {
                Ok(CustodyMessage::LeaseAsk(envelope, _)) => Some(envelope),
                _ => None,
            },
            _ => None,
        });
        envelope.map(|envelope| Verified::from_bytes(&envelope).expect("signed"))
    }

    fn lease(&self, mesh: &TestMesh) -> Option<Arc<Lease>> {
        self.replica.view().leases.get(&(mesh.tenant_id(), mesh.generation())).cloned()
    }

    /// Requests a lease, or the renewal of the present one.
    fn ask(&mut self, mesh: &TestMesh, now: Now) -> Verified<LeaseRequest> {
        let input = match self.lease(mesh) {
            Some(lease) => {
                lease.used.store(true, Ordering::Relaxed);
                Input::Tick
            }
            None => Input::WantLease { tenant: mesh.tenant_id(), generation: mesh.generation() },
        };
        self.step(now, input).expect("a request")
    }

    fn take(&mut self, now: Now, custodian: &str, asked: &Verified<LeaseRequest>, part: PartialReply) {
        let message = CustodyMessage::Answer(Answer { request: asked.request, verdict: Verdict::Partial(part) });
        self.step(now, Input::Custody { from: who(custodian), message });
    }

    /// Receives the refusal of a custodian that lacks the keyring. Returns the number of warnings for operators.
    fn refuse(&mut self, now: Now, custodian: &str, asked: &Verified<LeaseRequest>) -> usize {
        let verdict = Verdict::No(refusal(RefusalCode::NotReady, "no such keyring here"));
        let message = CustodyMessage::Answer(Answer { request: asked.request, verdict });
        let effects = self.effects(now, Input::Custody { from: who(custodian), message });
        effects.iter().filter(|effect| matches!(effect, Effect::Warn(_))).count()
    }

    /// Receives the first `count` statements about the tenant.
    fn learn(&mut self, mesh: &TestMesh, now: Now, count: usize) {
        let graph = self.replica.document(&mesh.tenant.document()).expect("held").graph();
        let new = mesh.tenant.statements()[..count].iter().filter(|statement| !graph.contains(&statement.id()));
        let statements = new.map(|statement| statement.bytes().to_vec()).collect();
        self.step(now, Input::Submit { statements, blobs: Vec::new(), reply: ReplyTo(1) });
    }
}

/// Returns the answer of a custodian that has all statements so far.
fn answer(mesh: &TestMesh, now: Now, custodian: &str, asked: &Verified<LeaseRequest>) -> PartialReply {
    let view = mesh.node(custodian).view().clone();
    let grant = decide_lease(&view, asked, None, now).0.expect("given");
    let mut rng = ChaCha20Rng::seed_from_u64(6);
    let parts = grant
        .contribute(&Recorded::danger_unwritten(1), &view, now.wall, &identity(custodian), &mut rng)
        .expect("made");
    parts.into_iter().next().expect("a share")
}

/// Creates a tenant at level 3, and a lessee that has all of its statements.
fn at_level_3() -> (TestMesh, Lessee) {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let lessee = Lessee::new(&mesh);
    (mesh, lessee)
}

#[test]
fn leases_are_given_and_renewed_while_a_policy_changes_in_every_step() {
    let (mut mesh, mut lessee) = at_level_3();
    let mut end = BootTime(0);
    for round in 0..4 {
        let now = after(round * LEASE.0 / 2);
        let asked = lessee.ask(&mesh, now);
        for custodian in ["n1", "n3"] {
            mesh.tenant.sign("ann", &policy("permit(principal, action, resource);"));
            lessee.take(now, custodian, &asked, answer(&mesh, now, custodian, &asked));
        }
        assert!(lessee.lease(&mesh).is_none_or(|lease| lease.expires == end), "it lacks both policies");
        // The lessee is always one change behind.
        let known = mesh.tenant.statements().len();
        mesh.tenant.sign("ann", &policy("permit(principal, action, resource);"));
        lessee.learn(&mesh, now, known);
        let lease = lessee.lease(&mesh).expect("a lease");
        assert_eq!(lease.expires, now.boot.plus(LEASE));
        end = lease.expires;
    }
}

#[test]
fn a_lessee_that_lacks_a_revocation_uses_no_lease_given_after_it() {
    let (mut mesh, mut lessee) = at_level_3();
    let now = after(0);
    let asked = lessee.ask(&mesh, now);
    mesh.tenant.sign("ann", &revoke("i-1"));
    for custodian in CUSTODIANS {
        lessee.take(now, custodian, &asked, answer(&mesh, now, custodian, &asked));
    }
    assert!(lessee.lease(&mesh).is_none());
    lessee.learn(&mesh, now, mesh.tenant.statements().len());
    assert!(lessee.lease(&mesh).is_some());
    let tenant = lessee.replica.view().tenant(&mesh.tenant_id()).expect("held").clone();
    assert_eq!(tenant.tenant().denials.len(), 1, "the view with the lease contains the revocation");
}

#[test]
fn a_lessee_that_lacks_a_vote_for_a_block_uses_no_lease_given_after_it() {
    let (mut mesh, mut lessee) = at_level_3();
    let now = after(0);
    let asked = lessee.ask(&mesh, now);
    mesh.tenant.sign("ann", &revoke("i-1"));
    mesh.agree_on_block(2);
    for custodian in ["n1", "n3"] {
        lessee.take(now, custodian, &asked, answer(&mesh, now, custodian, &asked));
    }
    let all = mesh.tenant.statements().len();
    lessee.learn(&mesh, now, all - 1);
    assert!(lessee.lease(&mesh).is_none());
    lessee.learn(&mesh, now, all);
    assert!(lessee.lease(&mesh).is_some());
}

#[test]
fn a_custodian_that_names_something_false_delays_a_lease_only_until_others_answer() {
    let (mesh, mut lessee) = at_level_3();
    let now = after(0);
    let asked = lessee.ask(&mesh, now);
    let lie = |now: Now, asked: &Verified<LeaseRequest>| {
        let mut part = answer(&mesh, now, "n1", asked);
        part.prerequisites.as_mut().expect("at level 3").pending = vec![StatementId::from_bytes([9; 32])];
        part
    };
    lessee.take(now, "n1", &asked, lie(now, &asked));
    lessee.take(now, "n3", &asked, answer(&mesh, now, "n3", &asked));
    assert!(lessee.lease(&mesh).is_none());
    let now = after(ASK_TIMEOUT.0);
    let again = lessee.step(now, Input::Tick).expect("another request");
    assert_ne!(again.request, asked.request);
    lessee.take(now, "n1", &again, lie(now, &again));
    for custodian in ["n3", "n5"] {
        lessee.take(now, custodian, &again, answer(&mesh, now, custodian, &again));
    }
    let lease = lessee.lease(&mesh).expect("two honest custodians are enough");
    assert!(lease.custodians.len() == 2 && !lease.custodians.contains(&who("n1")));
}

#[test]
fn a_lessee_drops_its_lease_during_a_halt_and_requests_none() {
    let (mut mesh, mut lessee) = at_level_3();
    let now = after(0);
    let asked = lessee.ask(&mesh, now);
    for custodian in ["n1", "n3"] {
        lessee.take(now, custodian, &asked, answer(&mesh, now, custodian, &asked));
    }
    assert!(lessee.lease(&mesh).is_some());
    mesh.tenant.sign("ann", &halt(Scope::Keyring(mesh.keyring)));
    lessee.learn(&mesh, now, mesh.tenant.statements().len());
    let generation = mesh.generation();
    let now = after(1);
    assert!(lessee.step(now, Input::WantLease { tenant: mesh.tenant_id(), generation }).is_none());
    assert!(lessee.lease(&mesh).is_none());
}

#[test]
fn operators_are_warned_only_of_a_custodian_that_keeps_refusing() {
    let (mesh, mut lessee) = at_level_3();
    // n1 receives a new keyring later than the others. In the third round, its contribution is too late to be counted.
    let rounds = [(true, 0), (true, 1), (false, 0), (true, 0), (true, 1)];
    for (round, (refuses, warnings)) in (0..).zip(rounds) {
        let now = after(round * LEASE.0 / 2);
        let asked = lessee.ask(&mesh, now);
        if refuses {
            assert_eq!(lessee.refuse(now, "n1", &asked), warnings, "round {round}");
        }
        for custodian in ["n3", "n5"] {
            lessee.take(now, custodian, &asked, answer(&mesh, now, custodian, &asked));
        }
        assert_eq!(lessee.lease(&mesh).expect("a lease").expires, now.boot.plus(LEASE));
    }

    // Several refusals within a few seconds are normal, too.
    let (mesh, mut lessee) = at_level_3();
    for (span, warnings) in [(0, 0), (ASK_TIMEOUT.0, 0), (LASTING.0, 1)] {
        let now = after(span);
        let input = Input::WantLease { tenant: mesh.tenant_id(), generation: mesh.generation() };
        let asked = lessee.step(now, input).expect("a request");
        assert_eq!(lessee.refuse(now, "n1", &asked), warnings, "after {span} ms");
    }
}

/// Replaces the root, and lets n4 and n5 confirm a copy of the generation with a capsule that `forge` returns. Before that, n2
/// read the original.
fn with_false_copy(forge: impl Fn(&TestMesh, &Generation) -> Vec<u8>) -> (TestMesh, GenerationRef) {
    let mut mesh = TestMesh::new();
    let original = mesh.generation();
    mesh.tenant.sign("n2", &Body::AttestGeneration(original));
    mesh.agree_on_block(1);
    let members = CUSTODIANS.iter().map(|node| who(node)).collect();
    let spec = RootSpec::from(vec![CommitteeSpec { members, threshold: 2, faults: 1 }]);
    let root: RootId = mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::ProposeRoot(spec)).0.into();
    mesh.agree_on_block(2);
    for node in CUSTODIANS {
        let (transcript, public) = (blob("transcript"), mesh.public.to_bytes());
        let attestation = RootAttestation { root, committee: 0, attempt: 0, epoch: 0, transcript, public };
        mesh.tenant.sign(node, &Body::AttestRoot(attestation));
    }
    let replacement = RootReplacement { root: mesh.root, by: root };
    mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::ReplaceRoot(replacement));
    mesh.agree_on_block(3);
    mesh.root = root;
    let known = mesh.tenant.tenant_now().keyrings[&mesh.keyring].generations[0].generation.clone();
    let capsule = forge(&mesh, &known);
    let generation = Generation { capsule: hash(&capsule), ..known };
    mesh.blobs.push((hash(&capsule), capsule));
    let copy = NewGeneration { keyring: mesh.keyring, generation, root: Some(root) };
    let opened = Some(mesh.tenant.sign("n4", &Body::CopyGeneration(copy)));
    let copy = GenerationRef { opened, ..original };
    mesh.tenant.sign("n5", &Body::AttestGeneration(copy));
    assert_eq!(mesh.tenant.tenant_now().to_lease(&original), copy);
    (mesh, copy)
}

/// Returns the generation that a node leases for the key.
fn leased(lessee: &Lessee, mesh: &TestMesh) -> GenerationRef {
    let view = lessee.replica.view();
    view.tenant(&mesh.tenant_id()).expect("held").tenant().to_lease(&mesh.generation())
}

#[test]
fn a_lessee_that_read_the_original_exposes_a_copy_of_another_secret() {
    let (mesh, copy) = with_false_copy(|mesh, known| {
        let label = CapsuleLabel {
            suite: Suite::V1,
            mesh: mesh.mesh_id(),
            tenant: mesh.tenant_id(),
            root: mesh.root,
            keyring: mesh.keyring,
            purpose: generation_purpose(known),
        };
        let (publics, mut rng) = ([mesh.public.clone()], ChaCha20Rng::seed_from_u64(7));
        let capsule: Capsule<Ristretto> = seal(&label.bytes(), &publics, &[7; 32], &mut rng).expect("within limits");
        capsule.to_bytes()
    });
    let mut lessee = Lessee::new(&mesh);
    let now = after(0);
    let asked = lessee.step(now, Input::Tick).expect("a request without a release");
    assert_eq!((asked.wanted(), leased(&lessee, &mesh)), (copy, copy));
    for custodian in ["n1", "n3"] {
        lessee.take(now, custodian, &asked, answer(&mesh, now, custodian, &asked));
    }
    assert_eq!(leased(&lessee, &mesh), mesh.generation());
}

#[test]
fn a_lessee_exposes_a_copy_without_a_capsule_and_leases_the_original() {
    let (mesh, _) = with_false_copy(|_, _| b"no capsule".to_vec());
    let mut lessee = Lessee::new(&mesh);
    lessee.step(after(0), Input::Tick);
    assert_eq!(leased(&lessee, &mesh), mesh.generation());
}
