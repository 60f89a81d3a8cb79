//! Generates the life of a root with masks: custodians change, fail, lose secrets and are recovered, while keys are created.
//!
//! After every event, all keys must open for their agent, and a [`thief`] with a quantum computer must open none of them with
//! fewer custodians' secrets than the state claims. The checks of [`crate::world`] run, too.

mod thief;

use std::collections::BTreeSet;

use keymesh_mesh::recovery::RecoveryCall;
use keymesh_mesh::replica::Rises;
use keymesh_mesh::state::layout::lone_provider;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, MaskScope, Reshare};
use keymesh_wire::ids::{KeyId, KeyringId, RootId, StatementId};
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::Millis;

use crate::agents::{Agent, Instance};
use crate::disk::{Reach, Rot};
use crate::fixture::Fixture;
use crate::people::Creator;
use crate::world::{Plan, World};
use crate::{draw, holders};
use thief::Thief;

const NODES: usize = 9;
/// Members, threshold and faults of the committees to choose from.
const SIZES: [(usize, u8, u8); 5] = [(3, 2, 0), (4, 2, 0), (4, 3, 0), (5, 3, 1), (6, 3, 1)];
/// Virtual time in which everything has to settle, in milliseconds.
const PATIENCE: u64 = 120_000;

/// Something that happens to the custodians.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Other custodians take over, while one of them crashes in a write.
    Reshare,
    Refresh,
    /// A custodian loses a slot with its share or with set secrets.
    LoseSlot,
    /// A custodian is away while keys are created.
    Absence,
    RestartAll,
    /// All custodians are destroyed, and recovery holders give the root to others.
    Disaster,
}

/// A tenant with masks, and the keys that it has created.
#[derive(Debug)]
pub struct Company {
    pub fixture: Fixture,
    pub root: RootId,
    /// The statement that named the recovery holders.
    pub holders: StatementId,
    pub leased: KeyringId,
    pub quorum: KeyringId,
    agent: Agent,
    keys: Vec<(KeyringId, KeyId, [u8; 32])>,
    /// The nodes that no disaster has destroyed.
    alive: Vec<usize>,
    thief: Thief,
}

/// Runs the events of a seed, and returns them.
///
/// # Panics
/// Panics if a key does not open, if the thief opens one, or if an invariant is violated.
pub fn run(seed: u64, events: usize) -> Vec<Event> {
    use Event::*;
    let mut company = Company::new(seed);
    company.protect(MaskScope::All);
    let mut happened = Vec::new();
    for _ in 0..events {
        let can_recover = company.alive.len() == NODES;
        let choices =
            [Reshare, Reshare, Refresh, LoseSlot, Absence, RestartAll, if can_recover { Disaster } else { Reshare }];
        let event = choices[draw::place(&mut company.fixture.world.rng, choices.len())];
        company.live_through(event);
        happened.push(event);
    }
    happened
}

impl Company {
    /// Creates a tenant with 3 of 5 custodians, recovery holders, and keys without masks.
    ///
    /// # Panics
    /// Panics if that fails.
    pub fn new(seed: u64) -> Self {
        let mut world = World::new(seed, Plan::calm(NODES));
        world.rises = Rises::Alone;
        let mut fixture = Fixture::found(world);
        let root = fixture.propose_root(&[0, 1, 2, 3, 4], 3, 1);
        fixture.await_root(root);
        fixture.set_up();
        fixture.await_level_3();
        fixture.admins_submit(0, &Body::AdoptLevel(LEVEL));
        let (leased, quorum) =
            (fixture.leased_keyring(0, "disks", Millis::seconds(2), None), fixture.quorum_keyring(0, "vault"));
        let agent = Agent::new(Instance::A1, &mut fixture.world.rng);
        assert!(fixture.world.enrol_now(0, fixture.tenant, &agent, &fixture.launcher));
        let (holders, alive) = (root.into(), (0..NODES).collect());
        let mut company =
            Self { fixture, root, holders, leased, quorum, agent, keys: Vec::new(), alive, thief: Thief::default() };
        company.wait("the level has not risen", |tenant| tenant.level == Some(LEVEL));
        company.holders = company.submit(&Body::NameHolders(holders::hybrid_set(root)));
        let holders = company.holders;
        company.wait("the holders have no shares", |tenant| {
            tenant.recovery_sets.contains_key(&holders) && tenant.unrecoverable_roots().is_empty()
        });
        company.create_keys();
        company
    }

    /// Lets the admins turn masks on, and waits for the first edition.
    pub fn protect(&mut self, scope: MaskScope) {
        self.submit(&Body::UseMasks(scope));
        self.wait("masks are off", |tenant| tenant.masks.covers(scope));
        self.settle();
    }

    /// Lets an event happen while keys are created, and checks the result.
    ///
    /// # Panics
    /// Panics like [`run`].
    pub fn live_through(&mut self, event: Event) {
        self.fixture.world.trace.note(self.fixture.world.at(), format!("{event:?}"));
        let next =
            EpochRef { root: self.root, committee: 0, epoch: self.state().roots[&self.root].committees[0].epoch + 1 };
        let custodians = self.custodians();
        let others: Vec<usize> = custodians.iter().copied().filter(|node| *node != self.alive[0]).collect();
        let victim = others[draw::place(&mut self.fixture.world.rng, others.len())];
        match event {
            Event::Reshare => {
                let spec = self.draw_committee();
                let last = spec.members.iter().filter_map(|id| self.fixture.world.index_of(id)).max().unwrap_or(victim);
                let reach = Reach::ALL[draw::place(&mut self.fixture.world.rng, Reach::ALL.len())];
                self.submit(&Body::ReshareRoot(Reshare { sharing: next, spec, recovery: None }));
                self.create_keys();
                self.fixture.world.crash_at_share(last, reach);
                self.await_epoch(next);
                self.fixture.world.cancel_crash(last);
            }
            Event::Refresh => {
                let node = self.alive[0];
                self.fixture.admin_submits(node, &Body::RefreshShares(next));
                self.create_keys();
                self.await_epoch(next);
            }
            Event::LoseSlot => {
                assert!(self.fixture.world.rot(victim, Rot::Share));
                self.fixture.world.start(victim);
                self.create_keys();
            }
            Event::Absence => {
                self.fixture.world.crash(victim);
                self.create_keys();
                self.fixture.world.start(victim);
            }
            Event::RestartAll => {
                self.alive.iter().for_each(|node| self.fixture.world.crash(*node));
                self.alive.iter().for_each(|node| self.fixture.world.start(*node));
            }
            Event::Disaster => self.recover(&custodians, next),
        }
        self.settle();
    }

    /// Returns the tenant as the first node sees it that is alive.
    pub fn state(&self) -> &TenantState {
        self.fixture.state(self.alive[0])
    }

    /// Returns the tenant's document on that node.
    ///
    /// # Panics
    /// Panics if the node is down.
    pub fn document(&self) -> &Document {
        let replica = self.fixture.world.node(self.alive[0]).replica().expect("a running node");
        replica.document(&self.fixture.document()).expect("a node of the tenant")
    }

    /// Signs a statement with both admins.
    pub fn submit(&mut self, body: &Body) -> StatementId {
        self.fixture.admins_submit(self.alive[0], body)
    }

    /// Waits until all nodes that are alive see something.
    ///
    /// # Panics
    /// Panics with the `problem` if they do not.
    pub fn wait(&mut self, problem: &str, is_done: impl Fn(&TenantState) -> bool) {
        let (tenant, alive) = (self.fixture.tenant, &self.alive);
        let everywhere = |world: &World| alive.iter().all(|node| world.tenant(*node, tenant).is_some_and(&is_done));
        let is_done = self.fixture.world.run_until(PATIENCE, everywhere);
        assert!(
            is_done,
            "{problem}: {:#?}",
            self.state().masks.roots.get(&self.root).map(|masks| (&masks.next, &masks.editions))
        );
    }

    fn custodians(&self) -> Vec<usize> {
        self.state().roots[&self.root].custodians().iter().filter_map(|id| self.fixture.world.index_of(id)).collect()
    }

    /// Returns another committee of nodes that are alive, which no provider can open alone.
    fn draw_committee(&mut self) -> CommitteeSpec {
        for _ in 0..1_000 {
            let world = &mut self.fixture.world;
            let (size, threshold, faults) = SIZES[draw::place(&mut world.rng, SIZES.len())];
            let mut nodes = self.alive.clone();
            while nodes.len() > size {
                nodes.remove(draw::place(&mut world.rng, nodes.len()));
            }
            let spec =
                CommitteeSpec { members: nodes.iter().map(|node| world.node(*node).id()).collect(), threshold, faults };
            let state = self.state();
            let is_sound = lone_provider(&vec![spec.clone()].into(), &state.nodes, &state.accepted_providers).is_none();
            if nodes.len() == size && is_sound && spec != state.roots[&self.root].committees[0].spec {
                return spec;
            }
        }
        self.state().roots[&self.root].committees[0].spec.clone()
    }

    fn await_epoch(&mut self, epoch: EpochRef) {
        self.wait("the epoch is not complete", |tenant| {
            let committee = &tenant.roots[&epoch.root].committees[0];
            committee.epoch >= epoch.epoch && committee.holders.len() == committee.spec.members.len()
        });
    }

    /// Destroys all custodians, and lets two holders give their shares to others.
    fn recover(&mut self, custodians: &[usize], sharing: EpochRef) {
        custodians.iter().for_each(|node| self.fixture.world.crash(*node));
        self.alive.retain(|node| !custodians.contains(node));
        let lost = self.state().roots[&self.root].committees[0].spec.members.clone();
        self.submit(&Body::DeclareLost(lost));
        self.wait("the loss is not in a block", |tenant| !tenant.lost.is_empty());
        let mut spec = self.draw_committee();
        if spec == self.state().roots[&self.root].committees[0].spec {
            let members: Vec<_> = self.alive.iter().map(|node| self.fixture.world.node(*node).id()).collect();
            spec = CommitteeSpec { threshold: members.len() as u8, members, faults: 0 };
        }
        let reshare = holders::recovery(self.document(), &self.holders, (sharing, spec), &BTreeSet::new());
        let change = self.submit(&Body::ReshareRoot(reshare.expect("enough deals")));
        let mut rng = self.fixture.world.rng.clone();
        let answers = (0..PATIENCE / 500).find_map(|_| {
            self.fixture.world.run(500);
            holders::answers(self.document(), &RecoveryCall::newest(self.document(), &change)?, &[3, 1], &mut rng)
        });
        self.fixture.world.rng = rng;
        for body in answers.expect("the new custodians call for shares") {
            self.fixture.admin_submits(self.alive[0], &body);
        }
        self.await_epoch(sharing);
    }

    /// Creates a key in each keyring.
    pub fn create_keys(&mut self) {
        for keyring in [self.leased, self.quorum] {
            let (key, data) = self.fixture.key(self.alive[0], keyring, &format!("key-{}", self.keys.len()));
            self.keys.push((keyring, key, data));
        }
    }

    /// Opens a new generation, and waits until new keys are sealed to it.
    fn renew(&mut self) {
        let Fixture { world, admins, mesh, tenant, .. } = &mut self.fixture;
        let (node, keyring) = (self.alive[0], self.leased);
        let view = world.node(node).view().expect("a running node").clone();
        let number = view.tenants[tenant].tenant().keyrings[&keyring].next_number();
        let creator = Creator { signer: &admins[0], mesh: *mesh, tenant: *tenant, root: self.root };
        let creation = creator.generation(&view, keyring, &mut world.rng);
        world.plant_creation(&creation);
        world.submit_signed_with(node, (*tenant).into(), &[&admins[0]], &creation.body, creation.blobs);
        self.wait("no lessee attests the generation", |tenant| {
            tenant.keyrings[&keyring].current(|_| true).is_some_and(|current| current.id.number == number)
        });
    }

    /// Waits until the present custodians have all secrets and an edition of their own. Then creates keys, and checks all.
    fn settle(&mut self) {
        let root = self.root;
        self.wait("the set secrets are incomplete", |tenant| {
            tenant.edition_delay(&root).is_none()
                && tenant.custodians_without_set_secrets(&tenant.roots[&root]).is_empty()
                && tenant.unrecoverable_roots().is_empty()
        });
        let threshold = self.state().roots[&root].committees[0].spec.threshold;
        let keyring = &self.state().keyrings[&self.leased];
        assert_eq!(self.state().best_protection(keyring), threshold, "q is the threshold in small committees");
        if keyring
            .current(|_| true)
            .is_none_or(|current| self.state().protection_of_generation(keyring, current) < threshold)
        {
            self.renew();
        }
        self.create_keys();
        // Leases end, and lost slots are repaired.
        self.fixture.world.run(15_000);
        self.open_all();
        let (world, tenant, custodians) = (&self.fixture.world, self.fixture.tenant, self.custodians());
        self.thief.copy_disks(world);
        self.keys.iter().for_each(|(_, key, _)| self.thief.attack(world, (tenant, root), &custodians, key));
        for node in self.alive.iter().filter(|node| !custodians.contains(node)) {
            assert!(
                !world.node(*node).disk.slots().any(|slot| slot.ends_with("-sets")),
                "n{} kept set secrets",
                node + 1
            );
        }
        self.fixture.world.check_secrets();
        assert_eq!(self.fixture.world.violations(), [] as [String; 0]);
    }

    /// Requests every key. Exactly a threshold of answers must open a key of the quorum keyring.
    fn open_all(&mut self) {
        let threshold = usize::from(self.state().roots[&self.root].committees[0].spec.threshold);
        let (world, tenant, node) = (&mut self.fixture.world, self.fixture.tenant, self.alive[0]);
        for (keyring, key, data) in &self.keys {
            let opened = if *keyring == self.leased {
                let released = world.release_now(node, tenant, &self.agent, *key);
                released.map(|key| key.expose_secret().to_vec()).map_err(|denied| format!("{denied:?}"))
            } else {
                let question = self.agent.quorum_request(tenant, *key, world.at(), &mut world.rng);
                let handle = world.ask(node, &question);
                world.run(500);
                world.open(node, &question, None, handle, threshold)
            };
            assert_eq!(opened.as_deref(), Ok(&data[..]), "{key}");
        }
    }
}
