//! Recovery of a root by its holders after the loss of all custodians, between real cores.

use std::collections::BTreeSet;

use keymesh_mesh::recovery::RecoveryCall;
use keymesh_mesh::replica::Rises;
use keymesh_mesh::state::Document;
use keymesh_sim::agents::{Agent, Instance};
use keymesh_sim::disk::Reach;
use keymesh_sim::fixture::Fixture;
use keymesh_sim::holders;
use keymesh_sim::world::{Plan, World};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Reshare};
use keymesh_wire::ids::{KeyId, NodeId, RootId, StatementId};

/// The first custodians.
const FORMER: [usize; 5] = [0, 1, 2, 3, 4];
/// The nodes that replace them.
const OTHERS: [usize; 3] = [5, 6, 7];

/// A tenant whose root has recovery holders, with a key under it and an authorised agent.
struct Vault {
    fixture: Fixture,
    root: RootId,
    set: StatementId,
    agent: Agent,
    key: KeyId,
    data: [u8; 32],
}

impl Vault {
    fn new(seed: u64) -> Self {
        let mut world = World::new(seed, Plan::calm(8));
        world.rises = Rises::Alone;
        let mut fixture = Fixture::found(world);
        let root = fixture.propose_root(&FORMER, 3, 1);
        fixture.await_root(root);
        fixture.set_up();
        fixture.await_level_3();
        let keyring = fixture.quorum_keyring(0, "vault");
        let (key, data) = fixture.key(0, keyring, "seal");
        let agent = Agent::new(Instance::A1, &mut fixture.world.rng);
        assert!(fixture.world.enrol_now(0, fixture.tenant, &agent, &fixture.launcher));
        let set = fixture.admins_submit(0, &Body::NameHolders(holders::set(root)));
        let mut vault = Self { fixture, root, set, agent, key, data };
        vault.wait("the custodians did not deal", |document| {
            let named = document.tenant().and_then(|tenant| tenant.recovery_sets.get(&set));
            named.is_some_and(|named| named.dealt_by(0).any(|dealt| dealt.is_complete()))
        });
        assert!(vault.fixture.converge());
        vault
    }

    fn document(&self) -> &Document {
        let replica = self.fixture.world.node(OTHERS[0]).replica().expect("a running node");
        replica.document(&self.fixture.document()).expect("a node of the tenant")
    }

    /// Waits until a node that was not a custodian sees something in the tenant's document.
    fn wait(&mut self, problem: &str, is_done: impl Fn(&Document) -> bool) {
        for _ in 0..240 {
            if is_done(self.document()) {
                return;
            }
            self.fixture.world.run(500);
        }
        panic!("{problem}: {:?}", self.fixture.state(OTHERS[0]).roots);
    }

    /// Destroys all custodians, and lets the admins choose others that get their shares from recovery holders.
    fn lose_custodians(&mut self) -> StatementId {
        FORMER.into_iter().for_each(|node| self.fixture.world.crash(node));
        let id = |node: usize| self.fixture.world.node(node).id();
        let (lost, members): (Vec<NodeId>, Vec<NodeId>) = (FORMER.map(id).to_vec(), OTHERS.map(id).to_vec());
        self.fixture.admins_submit(OTHERS[0], &Body::DeclareLost(lost));
        self.wait("the loss is not in a block", |document| {
            document.tenant().is_some_and(|tenant| tenant.lost.len() == FORMER.len())
        });
        let epoch = self.fixture.state(OTHERS[0]).roots[&self.root].committees[0].epoch + 1;
        let next =
            (EpochRef { root: self.root, committee: 0, epoch }, CommitteeSpec { members, threshold: 2, faults: 0 });
        let reshare = holders::recovery(self.document(), &self.set, next, &BTreeSet::new()).expect("enough deals");
        self.fixture.admins_submit(OTHERS[0], &Body::ReshareRoot(reshare))
    }

    /// Submits the answers of these holders to a call.
    fn answer(&mut self, call: &RecoveryCall, holders: &[u8]) {
        let mut rng = self.fixture.world.rng.clone();
        let answers = holders::answers(self.document(), call, holders, &mut rng).expect("a valid call");
        self.fixture.world.rng = rng;
        for body in answers {
            self.fixture.admin_submits(OTHERS[0], &body);
        }
    }

    /// Lets holders answer each new call until the new custodians have their shares.
    fn recover(&mut self, change: StatementId, holders: &[u8]) {
        let mut answered = None;
        for _ in 0..240 {
            let committee = &self.fixture.state(OTHERS[0]).roots[&self.root].committees[0];
            if committee.epoch > 0 && committee.holders.len() == OTHERS.len() {
                return;
            }
            let call = RecoveryCall::newest(self.document(), &change);
            if let Some(call) = call.filter(|call| answered.as_ref() != Some(call)) {
                self.answer(&call, holders);
                answered = Some(call);
            }
            self.fixture.world.run(500);
        }
        panic!("not recovered: {:?}", self.fixture.state(OTHERS[0]).roots);
    }

    /// Returns true if the agent can open its key through the new custodians.
    fn opens(&mut self) -> bool {
        let world = &mut self.fixture.world;
        let question = self.agent.quorum_request(self.fixture.tenant, self.key, world.at(), &mut world.rng);
        let handle = world.ask(OTHERS[0], &question);
        world.run(1_000);
        world.open(OTHERS[0], &question, None, handle, 64).as_deref() == Ok(&self.data[..])
    }
}

#[test]
fn two_of_three_holders_recover_a_root_without_its_custodians() {
    let mut vault = Vault::new(1);
    let before = vault.fixture.state(0).roots[&vault.root].committees[0].public.clone();
    let change = vault.lose_custodians();
    assert!(!vault.opens(), "no custodian is left");
    vault.recover(change, &[1, 3]);
    let after = vault.fixture.state(OTHERS[0]).roots[&vault.root].committees[0].public.clone();
    let group = |public: Option<Vec<u8>>| {
        let public = keymesh_custody::RootPublic::<keymesh_custody::Ristretto>::from_bytes(&public.expect("live"));
        public.expect("readable").group_key().to_vec()
    };
    assert_eq!(group(after), group(before), "the root is the same");
    assert!(vault.opens());
    assert_eq!(vault.fixture.world.violations(), [] as [String; 0]);
}

#[test]
fn one_holder_is_not_enough() {
    let mut vault = Vault::new(2);
    let change = vault.lose_custodians();
    vault.wait("no call", |document| RecoveryCall::newest(document, &change).is_some());
    let call = RecoveryCall::newest(vault.document(), &change).expect("a call");
    vault.answer(&call, &[2]);
    vault.fixture.world.run(60_000);
    assert_eq!(vault.fixture.state(OTHERS[0]).roots[&vault.root].committees[0].epoch, 0);
    // It continues as soon as another holder answers.
    vault.recover(change, &[2, 3]);
    assert!(vault.opens());
}

#[test]
fn a_recovery_survives_crashes_of_the_new_custodians_at_every_write() {
    for (seed, reach) in (10..).zip(Reach::ALL) {
        let mut vault = Vault::new(seed);
        let change = vault.lose_custodians();
        vault.fixture.world.crash_at_epoch_message(OTHERS[1], reach);
        vault.fixture.world.crash_at_share(OTHERS[2], reach);
        vault.recover(change, &[1, 2]);
        assert!(vault.opens(), "{reach:?}");
        assert_eq!(vault.fixture.world.violations(), [] as [String; 0], "{reach:?}");
    }
}

#[test]
fn holders_keep_their_shares_when_the_custodians_change() {
    let mut vault = Vault::new(3);
    let members = OTHERS.map(|node| vault.fixture.world.node(node).id()).to_vec();
    let sharing = EpochRef { root: vault.root, committee: 0, epoch: 1 };
    let spec = CommitteeSpec { members, threshold: 2, faults: 0 };
    vault.fixture.admins_submit(0, &Body::ReshareRoot(Reshare { sharing, spec, recovery: None }));
    let root = vault.root;
    vault.wait("no new epoch", |document| {
        document.tenant().is_some_and(|tenant| tenant.roots[&root].committees[0].epoch == 1)
    });
    assert!(vault.fixture.converge());
    let set = vault.set;
    let dealt = vault.fixture.state(0).recovery_sets[&set].dealt.len();
    assert_eq!(dealt, 1, "new custodians do not deal again");
    let mut rng = vault.fixture.world.rng.clone();
    let drill = holders::drill(vault.document(), &set, &[2, 3], &mut rng).expect("enough deals");
    assert!(drill.passed.is_some() && drill.false_deals.is_empty());
}
