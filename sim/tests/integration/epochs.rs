//! New epochs between real cores: refreshes and reshares while custodians are away, crash, misbehave or are
//! partitioned.

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::custody::slot::Slot;
use keymesh_mesh::warning::OLD_DISK;
use keymesh_sim::agents::{Agent, Instance};
use keymesh_sim::fixture::Fixture;
use keymesh_sim::node::EPOCH;
use keymesh_sim::world::{Pause, Plan, World};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Reshare, Revocation, Subject};
use keymesh_wire::ids::{KeyId, Nonce, RootId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

/// A root that 3 of 5 custodians open with f = 1, a key under it, and an authorised agent.
struct Vault {
    fixture: Fixture,
    root: RootId,
    agent: Agent,
    key: KeyId,
    data: [u8; 32],
}

impl Vault {
    fn new(seed: u64, nodes: usize) -> Self {
        Self::of(seed, nodes, 3, 1)
    }

    /// Creates a root with five custodians.
    fn of(seed: u64, nodes: usize, threshold: u8, faults: u8) -> Self {
        let mut fixture = Fixture::new(seed, Plan::calm(nodes));
        let root = fixture.propose_root(&[0, 1, 2, 3, 4], threshold, faults);
        fixture.await_root(root);
        fixture.set_up();
        let keyring = fixture.quorum_keyring(0, "vault");
        let (key, data) = fixture.key(0, keyring, "seal");
        let agent = Agent::new(Instance::A1, &mut fixture.world.rng);
        assert!(fixture.world.enrol_now(0, fixture.tenant, &agent, &fixture.launcher));
        assert!(fixture.converge());
        Self { fixture, root, agent, key, data }
    }

    /// Returns true if the agent can open its key through a node.
    fn opens(&mut self, node: usize) -> bool {
        let world = &mut self.fixture.world;
        let question = self.agent.quorum_request(self.fixture.tenant, self.key, world.at(), &mut world.rng);
        let handle = world.ask(node, &question);
        world.run(1_000);
        world.open(node, &question, None, handle, 64).as_deref() == Ok(&self.data[..])
    }

    fn comes_right(mut self) {
        self.fixture.finish();
        assert_eq!(self.fixture.world.violations(), [] as [String; 0]);
    }
}

fn next(fixture: &Fixture, root: RootId) -> EpochRef {
    EpochRef { root, committee: 0, epoch: fixture.state(0).roots[&root].committees[0].epoch + 1 }
}

fn refresh(fixture: &mut Fixture, root: RootId) -> EpochRef {
    let sharing = next(fixture, root);
    fixture.admin_submits(0, &Body::RefreshShares(sharing));
    sharing
}

fn reshare(fixture: &mut Fixture, root: RootId, members: &[usize], threshold: u8, faults: u8) -> EpochRef {
    let sharing = next(fixture, root);
    let members = members.iter().map(|node| fixture.world.node(*node).id()).collect();
    let spec = CommitteeSpec { members, threshold, faults };
    fixture.admins_submit(0, &Body::ReshareRoot(Reshare { sharing, spec, recovery: None }));
    sharing
}

/// Returns true if all of these nodes see the epoch as current, with all members holding their shares and no earlier
/// epoch in use.
fn is_made(fixture: &Fixture, sharing: EpochRef, at: &[usize]) -> bool {
    at.iter().all(|node| {
        let Some(state) = fixture.world.tenant(*node, fixture.tenant) else { return false };
        let committee = &state.roots[&sharing.root].committees[0];
        let all = committee.holders.len() == committee.spec.members.len();
        committee.epoch == sharing.epoch && all && committee.past.is_empty() && !committee.frozen
    })
}

fn await_epoch(fixture: &mut Fixture, sharing: EpochRef, within: u64, at: &[usize]) -> u64 {
    let begun = fixture.world.at();
    for _ in 0..within / 50 {
        fixture.world.run(50);
        if is_made(fixture, sharing, at) {
            return fixture.world.at() - begun;
        }
    }
    let committee = &fixture.state(at[0]).roots[&sharing.root].committees[0];
    panic!("no epoch {} within {within} ms: {committee:?}", sharing.epoch);
}

fn public(fixture: &Fixture, root: RootId) -> keymesh_custody::RootPublic<keymesh_custody::Ristretto> {
    let public = fixture.state(0).roots[&root].committees[0].public.clone().expect("live");
    keymesh_custody::RootPublic::from_bytes(&public).expect("readable")
}

#[test]
fn a_refresh_replaces_all_shares_of_the_same_root() {
    let mut vault = Vault::new(1, 5);
    let root = vault.root;
    let before = public(&vault.fixture, root);
    for epoch in 1..=3 {
        let sharing = refresh(&mut vault.fixture, root);
        assert_eq!(sharing.epoch, epoch);
        let took = await_epoch(&mut vault.fixture, sharing, 20_000, &[0, 1, 2, 3, 4]);
        assert!(took < 2_500, "one ballot should suffice without faults, but it took {took} ms");
        let after = public(&vault.fixture, root);
        assert_eq!(after.group_key(), before.group_key());
        assert_ne!(after.hash(), before.hash());
        for node in 0..5 {
            let slots: Vec<&str> = vault.fixture.world.node(node).disk.slots().collect();
            assert_eq!(slots, [Slot::Epoch { root, committee: 0, epoch }.to_string()], "only the new share is left");
        }
        assert!(vault.opens(1));
    }
    vault.comes_right();
}

/// Returns the nodes that published a message of this kind about an epoch.
fn said(fixture: &Fixture, sharing: EpochRef, kind: &str) -> Vec<usize> {
    let statements = || fixture.world.monitor.statements.values();
    let says_so = |node: &usize| {
        let id = fixture.world.node(*node).id();
        statements().filter(|statement| statement.author() == id).any(|statement| {
            matches!(statement.body(), Some(Body::Sharing(word)) if word.sharing == sharing && word.act.kind() == kind)
        })
    };
    (0..5).filter(says_so).collect()
}

#[test]
fn only_the_needed_custodians_deal_and_others_replace_missing_ones() {
    let mut vault = Vault::new(12, 5);
    let sharing = refresh(&mut vault.fixture, vault.root);
    await_epoch(&mut vault.fixture, sharing, 20_000, &[0, 1, 2, 3, 4]);
    assert_eq!(said(&vault.fixture, sharing, "deal-shares").len(), 3);
    assert_eq!(said(&vault.fixture, sharing, "ready-for-epoch"), [0; 0], "all reported it with their votes");
    let sharing = refresh(&mut vault.fixture, vault.root);
    while said(&vault.fixture, sharing, "call-deals").is_empty() {
        vault.fixture.world.run(1);
    }
    // The member after the leader offered a key and is asked for a deal, but crashes before it receives the call.
    let members = vault.fixture.state(0).roots[&vault.root].committees[0].spec.members.clone();
    let place = |node: usize| members.iter().position(|member| *member == vault.fixture.world.node(node).id());
    let leader = said(&vault.fixture, sharing, "call-deals")[0];
    let second = (0..5).find(|node| place(*node) == place(leader).map(|place| (place + 1) % 5)).expect("a member");
    vault.fixture.world.crash(second);
    let (begun, tenant, seen_by) = (vault.fixture.world.at(), vault.fixture.tenant, leader);
    let is_current = |world: &World| {
        world
            .tenant(seen_by, tenant)
            .is_some_and(|state| state.roots[&sharing.root].committees[0].epoch == sharing.epoch)
    };
    assert!(vault.fixture.world.run_until(20_000, is_current));
    assert!(vault.fixture.world.at() < begun + 2_500, "in the first ballot");
    let dealt = said(&vault.fixture, sharing, "deal-shares");
    assert!(dealt.len() == 4 && !dealt.contains(&second), "{dealt:?}");
    vault.fixture.world.start(second);
    assert!(vault.fixture.converge());
    vault.comes_right();
}

#[test]
fn a_reshare_moves_the_root_to_other_custodians_while_some_old_ones_are_away() {
    let mut vault = Vault::new(2, 9);
    let root = vault.root;
    let group = public(&vault.fixture, root);
    let sharing = reshare(&mut vault.fixture, root, &[3, 4, 5, 6, 7, 8], 4, 1);
    await_epoch(&mut vault.fixture, sharing, 30_000, &[0, 3, 4, 5, 6, 7, 8]);
    let after = public(&vault.fixture, root);
    assert_eq!((after.group_key(), after.threshold().t(), after.threshold().n()), (group.group_key(), 4, 6));
    for node in [0, 1, 2] {
        assert_eq!(vault.fixture.world.node(node).disk.slots().count(), 0, "n{} still has a share", node + 1);
    }
    assert!(vault.opens(0), "a node without a share forwards the request");
    vault.fixture.world.cut(&[0, 1, 2]);
    vault.fixture.world.run(4_000);
    assert!(vault.opens(4), "the old custodians are not needed");
    vault.fixture.world.heal();
    // One of the six is away: with f = 1, 4 of 6 can agree, and 5 recipients suffice.
    vault.fixture.world.crash(8);
    let sharing = reshare(&mut vault.fixture, root, &[0, 1, 2, 3, 4], 3, 1);
    await_epoch(&mut vault.fixture, sharing, 60_000, &[0, 1, 2, 3, 4]);
    vault.fixture.world.start(8);
    assert!(vault.fixture.converge());
    assert!(vault.opens(8));
    vault.comes_right();
}

#[test]
fn a_custodian_restored_from_a_stale_backup_stays_silent_until_it_recovers_its_statements() {
    let mut vault = Vault::new(3, 5);
    let root = vault.root;
    vault.fixture.world.back_up(4);
    let agent = Agent::new(Instance::A2, &mut vault.fixture.world.rng);
    assert!(vault.fixture.world.enrol_now(4, vault.fixture.tenant, &agent, &vault.fixture.launcher));
    assert!(vault.fixture.converge());
    // Without its peers, it contributes to nothing, although it holds a share and sees no denial.
    vault.fixture.world.cut(&[4]);
    vault.fixture.world.run(4_000);
    assert!(vault.fixture.world.restore_backup(4));
    vault.fixture.world.run(10_000);
    let view = vault.fixture.world.node(4).view().expect("running").clone();
    assert!(view.fenced.contains(&vault.fixture.tenant));
    assert!(vault.opens(0), "the other four suffice");
    let told = |vault: &Vault| {
        let warnings = &vault.fixture.world.node(4).warnings;
        warnings.iter().filter(|what| what.contains(OLD_DISK)).count()
    };
    assert_eq!(told(&vault), 0);
    vault.fixture.world.heal();
    assert!(vault.fixture.converge());
    let tenant = vault.fixture.tenant;
    let speaks = vault
        .fixture
        .world
        .run_until(10_000, |world| world.node(4).view().is_some_and(|view| !view.fenced.contains(&tenant)));
    assert!(speaks, "the node did not recover its own statements");
    assert_eq!(told(&vault), 1, "exactly one warning, whether statements or tips arrived first");
    let sharing = refresh(&mut vault.fixture, root);
    await_epoch(&mut vault.fixture, sharing, 30_000, &[0, 1, 2, 3, 4]);
    assert!(vault.opens(4));
    vault.comes_right();
}

/// Old frames can be replayed, including responses from before the restart that said the node was up to date.
#[test]
fn responses_to_an_earlier_run_do_not_open_the_fence() {
    let mut vault = Vault::new(6, 5);
    let tenant = vault.fixture.tenant;
    vault.fixture.world.cut(&[4]);
    vault.fixture.world.crash(4);
    vault.fixture.world.start(4);
    for from in 0..4 {
        let old = CustodyMessage::Tips(tenant, Nonce::from_bytes([7; 16]), Vec::new());
        vault.fixture.world.send_custody(from, 4, old);
    }
    vault.fixture.world.run(5_000);
    let is_fenced = |vault: &Vault| vault.fixture.world.node(4).view().expect("running").fenced.contains(&tenant);
    assert!(is_fenced(&vault));
    vault.fixture.world.heal();
    vault.fixture.world.run(5_000);
    assert!(!is_fenced(&vault), "the new responses did not open the fence");
    vault.comes_right();
}

#[test]
fn two_machines_with_one_identity_are_detected_and_fenced() {
    let mut vault = Vault::new(4, 6);
    let root = vault.root;
    let twin = vault.fixture.world.clone_node(4);
    // Each machine reaches some peers, so both attest a denial.
    vault.fixture.world.flip_clone(twin, &[0, 1]);
    vault.fixture.world.run(3_000);
    let agent = Agent::new(Instance::A2, &mut vault.fixture.world.rng);
    vault.fixture.revoke(0, &agent);
    vault.fixture.world.run(10_000);
    let id = vault.fixture.world.node(4).id();
    for node in [0, 1, 2, 3, 5] {
        assert!(vault.fixture.state(node).cloned.contains(&id), "n{} knows", node + 1);
    }
    for machine in [4, twin] {
        let view = vault.fixture.world.node(machine).view().expect("running").clone();
        assert!(view.fenced.contains(&vault.fixture.tenant));
    }
    assert!(vault.opens(0), "four custodians are enough");
    vault.fixture.world.retire_clone(twin);
    assert!(vault.fixture.converge());
    let view = vault.fixture.world.node(4).view().expect("running").clone();
    assert!(view.fenced.contains(&vault.fixture.tenant), "the fence must be permanent");
    // Another node replaces it; the four others are a quorum.
    let sharing = reshare(&mut vault.fixture, root, &[0, 1, 2, 3, 5], 3, 1);
    await_epoch(&mut vault.fixture, sharing, 60_000, &[0, 1, 2, 3, 5]);
    assert!(vault.opens(5));
}

/// Regression test (seed 254): the clones continued to offer keys, because only members of a committee were recognised
/// as cloned.
#[test]
fn a_cloned_node_is_fenced_before_it_becomes_a_custodian() {
    let mut vault = Vault::new(5, 6);
    let root = vault.root;
    let (id, tenant) = (vault.fixture.world.node(5).id(), vault.fixture.tenant);
    let twin = vault.fixture.world.clone_node(5);
    vault.fixture.world.flip_clone(twin, &[0, 1]);
    // Without the fourth and fifth node, no leader completes the first ballot, so both machines have time to publish
    // statements.
    [3, 4].into_iter().for_each(|node| vault.fixture.world.crash(node));
    reshare(&mut vault.fixture, root, &[0, 1, 2, 3, 5], 3, 1);
    vault.fixture.world.run(10_000);
    for node in [0, 1, 2] {
        assert!(vault.fixture.state(node).cloned.contains(&id), "n{} knows", node + 1);
    }
    for machine in [5, twin] {
        let view = vault.fixture.world.node(machine).view().expect("running").clone();
        assert!(view.fenced.contains(&tenant));
    }
}

/// Regression test (seed 67): a key generation that had begun before the fence closed went on, and the clone attested its root.
#[test]
fn a_cloned_custodian_leaves_its_key_generation() {
    let mut vault = Vault::new(4, 6);
    let id = vault.fixture.world.node(4).id();
    vault.fixture.world.crash(5);
    let root = vault.fixture.propose_root(&[0, 1, 2, 3, 4, 5], 3, 1);
    vault.fixture.world.run(3_000);
    let twin = vault.fixture.world.clone_node(4);
    vault.fixture.world.flip_clone(twin, &[0, 1]);
    vault.fixture.world.run(3_000);
    let agent = Agent::new(Instance::A2, &mut vault.fixture.world.rng);
    vault.fixture.revoke(0, &agent);
    vault.fixture.world.run(10_000);
    assert!(vault.fixture.state(4).cloned.contains(&id));
    vault.fixture.world.retire_clone(twin);
    vault.fixture.world.start(5);
    vault.fixture.world.run(60_000);
    assert!(!vault.fixture.state(0).roots[&root].committees[0].attested.contains(&id));
    assert_eq!(vault.fixture.world.violations(), [] as [String; 0]);
}

/// A long pause closes the fences only briefly.
#[test]
fn a_key_generation_begins_again_after_a_pause() {
    let mut fixture = Fixture::new(4, Plan::calm(3));
    fixture.world.crash(2);
    let root = fixture.propose_root(&[0, 1, 2], 2, 0);
    fixture.world.run(3_000);
    [0, 1].into_iter().for_each(|node| fixture.world.pause(node, 70_000, Pause::Suspended));
    fixture.world.run(71_000);
    fixture.world.start(2);
    fixture.await_root(root);
}

/// Seed 68: the threat model states this limit, and how to end it.
#[test]
fn a_reshare_can_give_a_rival_agent_enough_votes_until_it_is_revoked() {
    let Vault { mut fixture, root, .. } = Vault::of(4, 5, 3, 0);
    let [agent, rival] = [(); 2].map(|()| Agent::new(Instance::A2, &mut fixture.world.rng));
    let holder = |fixture: &Fixture| Some(fixture.state(0).enrolments[&Instance::A2.name()].holder()?.agent);
    fixture.world.cut(&[3, 4]);
    fixture.world.run(4_000);
    fixture.world.enrol(0, fixture.tenant, &agent, &fixture.launcher);
    fixture.world.enrol(3, fixture.tenant, &rival, &fixture.launcher);
    fixture.world.run(10_000);
    fixture.world.heal();
    assert!(fixture.converge());
    assert_eq!(holder(&fixture), Some(agent.id()));

    let sharing = reshare(&mut fixture, root, &[2, 3, 4], 2, 0);
    await_epoch(&mut fixture, sharing, 60_000, &[2, 3, 4]);
    assert!(fixture.converge());
    assert_eq!(holder(&fixture), None);

    let revocation = Revocation { subject: Subject::Agent(rival.id()), reason: "never enrolled".into() };
    fixture.admin_submits(0, &Body::Revoke(revocation));
    assert!(fixture.converge());
    assert_eq!(holder(&fixture), Some(agent.id()));
}

/// Regression test: the core requested a wake-up after every tick, because a change that waits behind the fence was
/// always due.
#[test]
fn a_fenced_custodian_does_not_request_endless_wake_ups() {
    let mut vault = Vault::new(5, 5);
    let root = vault.root;
    [3, 4].into_iter().for_each(|node| vault.fixture.world.crash(node));
    let sharing = refresh(&mut vault.fixture, root);
    vault.fixture.world.run(2_000);
    vault.fixture.world.cut(&[2]);
    vault.fixture.world.pause(2, 60_000, Pause::Suspended);
    vault.fixture.world.run(90_000);
    vault.fixture.world.heal();
    [3, 4].into_iter().for_each(|node| vault.fixture.world.start(node));
    await_epoch(&mut vault.fixture, sharing, 400_000, &[0, 1, 2, 3, 4]);
    vault.comes_right();
}

/// Regression test: the returning leader called for deals at once, in a ballot that others had started long before, and
/// left itself out.
#[test]
fn a_leader_that_returns_during_its_ballot_waits_for_offers() {
    let mut vault = Vault::new(6, 5);
    let root = vault.root;
    [3, 4].into_iter().for_each(|node| vault.fixture.world.crash(node));
    let sharing = refresh(&mut vault.fixture, root);
    // Ballot 4, which the fifth member leads, lasts from 45 s to 93 s.
    vault.fixture.world.run(60_000);
    [3, 4].into_iter().for_each(|node| vault.fixture.world.start(node));
    await_epoch(&mut vault.fixture, sharing, 20_000, &[0, 1, 2, 3, 4]);
    vault.comes_right();
}

/// Refreshing without the absent custodian would leave fewer holders of the new shares than there are of the old ones.
#[test]
fn old_shares_are_refreshed_once_all_custodians_are_present() {
    let mut vault = Vault::new(5, 5);
    let root = vault.root;
    for node in 0..5 {
        vault.fixture.world.crash(node);
    }
    vault.fixture.world.refresh_after = Some(Millis::seconds(600));
    for node in 1..5 {
        vault.fixture.world.start(node);
    }
    vault.fixture.world.run(850_000);
    assert_eq!(vault.fixture.state(1).roots[&root].committees[0].epoch, 0, "the first custodian's turn passes");
    vault.fixture.world.run(300_000);
    let sharing = EpochRef { root, committee: 0, epoch: 1 };
    assert_eq!(
        (vault.fixture.state(1).roots[&root].committees[0].epoch, said(&vault.fixture, sharing, "offer-epoch-key")),
        (0, vec![1, 2, 3, 4]),
        "a refresh was requested"
    );
    vault.fixture.world.start(0);
    await_epoch(&mut vault.fixture, sharing, 400_000, &[0, 1, 2, 3, 4]);
    assert!(vault.opens(0));
    vault.comes_right();
}

/// Regression test: a custodian that had only its old share was left alone with it, and the loss of another disk made
/// the root unusable.
#[test]
fn losing_a_disk_after_a_reshare_that_one_custodian_missed_loses_no_key() {
    let mut vault = Vault::of(13, 5, 4, 0);
    let root = vault.root;
    vault.fixture.world.crash(4);
    let sharing = reshare(&mut vault.fixture, root, &[0, 1, 2, 3, 4], 4, 0);
    let tenant = vault.fixture.tenant;
    let held = |world: &World| {
        world.tenant(0, tenant).is_some_and(|state| {
            let committee = &state.roots[&root].committees[0];
            committee.epoch == sharing.epoch && committee.holders.len() == 4
        })
    };
    assert!(vault.fixture.world.run_until(60_000, held));
    vault.fixture.world.run(5_000);
    for node in 0..4 {
        let slots = vault.fixture.world.node(node).disk.slots();
        let shares = slots.filter(|slot| !matches!(slot.parse(), Ok(Slot::Key(_)))).count();
        assert_eq!(shares, 2, "n{} must keep its old share", node + 1);
    }
    vault.fixture.world.crash(3);
    vault.fixture.world.start(4);
    vault.fixture.world.run(10_000);
    assert!(vault.opens(0), "the old shares of the three others and of the absent one should suffice");
    vault.fixture.world.start(3);
    await_epoch(&mut vault.fixture, sharing, 60_000, &[0, 1, 2, 3, 4]);
    vault.comes_right();
}

/// Regression test: a custodian that was about to be replaced kept requesting refreshes, and each took the epoch of the
/// reshare.
#[test]
fn a_custodian_cannot_prevent_its_replacement_by_requesting_refreshes() {
    let mut vault = Vault::new(14, 6);
    let root = vault.root;
    let ask = |vault: &mut Vault| {
        let sharing = next(&vault.fixture, root);
        let world = &mut vault.fixture.world;
        let (document, parents) = (vault.fixture.tenant.into(), world.heads(4, vault.fixture.tenant.into()));
        let (time, identity) = (WallTime(EPOCH + world.at()), &world.node(4).identity);
        let wish = CheckedStatement::sign(&Body::RefreshShares(sharing), Some(document), parents, time, identity);
        world.submit(0, &[wish.expect("sound")], Vec::new());
        sharing
    };
    let sharing = ask(&mut vault);
    vault.fixture.world.run(20_000);
    assert_eq!(said(&vault.fixture, sharing, "offer-epoch-key"), [0; 0], "the shares are young");
    let moved = reshare(&mut vault.fixture, root, &[0, 1, 2, 3, 5], 3, 1);
    ask(&mut vault);
    await_epoch(&mut vault.fixture, moved, 30_000, &[0, 1, 2, 3, 5]);
    let members = &vault.fixture.state(0).roots[&root].committees[0].spec.members;
    assert!(!members.contains(&vault.fixture.world.node(4).id()));
    vault.comes_right();
}

/// Regression test (seed 262): a member that is ready and never takes its share keeps both sharings in use. The
/// replaced custodians continue to attest denials while their shares can open anything, and the next reshare ends this
/// state.
#[test]
fn denials_take_effect_while_a_recipient_is_missing_and_the_next_reshare_replaces_it() {
    let mut vault = Vault::new(10, 7);
    let (root, tenant) = (vault.root, vault.fixture.tenant);
    reshare(&mut vault.fixture, root, &[2, 3, 4, 5, 6], 4, 1);
    let commits = |vault: &Vault| {
        let said = vault.fixture.world.monitor.statements.values();
        said.filter(|s| matches!(s.body(), Some(Body::Sharing(word)) if word.act.kind() == "commit-epoch")).count()
    };
    while commits(&vault) == 0 {
        vault.fixture.world.run(1);
    }
    vault.fixture.world.crash(5);
    let held = |world: &World| world.tenant(2, tenant).map(|state| state.roots[&root].committees[0].holders.len());
    assert!(vault.fixture.world.run_until(30_000, |world| held(world) == Some(4)));
    let denial = vault.fixture.revoke(0, &vault.agent);
    vault.fixture.world.run(90_000);
    let committee = &vault.fixture.state(2).roots[&root].committees[0];
    assert_eq!((committee.epoch, committee.past.len(), committee.holders.len()), (1, 1, 4), "both must be in use");
    assert!(vault.fixture.state(2).denials[&denial].effective, "the old custodians must hold it, too");
    let sharing = reshare(&mut vault.fixture, root, &[0, 1, 2, 3, 4], 3, 1);
    await_epoch(&mut vault.fixture, sharing, 60_000, &[0, 1, 2, 3, 4, 6]);
    vault.fixture.world.run(2_000);
    assert!(vault.fixture.state(2).denials[&denial].effective);
    vault.fixture.world.start(5);
    assert!(vault.fixture.converge());
    vault.comes_right();
}

/// If enough old custodians hold a denial, those that agree on the new ones know it. With 4 of 5, two custodians can
/// block the root, so the three others must not move it to nodes that do not know the denial.
#[test]
fn a_root_is_not_moved_to_custodians_that_do_not_know_an_effective_denial() {
    let mut vault = Vault::of(7, 7, 4, 0);
    let root = vault.root;
    reshare(&mut vault.fixture, root, &[2, 3, 4, 5, 6], 3, 1);
    let dealt = |vault: &Vault| {
        let said = vault.fixture.world.monitor.statements.values();
        said.filter(|s| matches!(s.body(), Some(Body::Sharing(word)) if word.act.kind() == "deal-shares")).count()
    };
    while dealt(&vault) < 4 {
        vault.fixture.world.run(5);
    }
    vault.fixture.world.cut(&[0, 1]);
    let denial = vault.fixture.revoke(0, &vault.agent);
    vault.fixture.world.run(90_000);
    assert_eq!(vault.fixture.state(2).roots[&root].committees[0].epoch, 0, "three custodians must not move the root");
    assert!(vault.fixture.state(0).denials[&denial].effective, "two of five hold it");
    assert!(!vault.opens(4), "no quorum may open the key");
    assert_eq!(vault.fixture.world.violations(), [] as [String; 0]);
    vault.fixture.world.heal();
    assert!(vault.fixture.converge());
    vault.comes_right();
}

#[test]
fn a_new_committee_votes_within_seconds_even_if_the_tenant_keeps_all_custodians() {
    let mut fixture = Fixture::at_level_3(1, Plan::calm(5), 3, 1);
    let first = fixture.state(0).live_root().expect("a root").id;
    let second = fixture.propose_root(&[0, 1, 2, 3, 4], 3, 1);
    fixture.await_root(second);
    let sharing = reshare(&mut fixture, first, &[0, 1, 2], 2, 0);
    await_epoch(&mut fixture, sharing, 20_000, &[0]);
    fixture.world.run(5_000);
    let blocks = fixture.world.document(0, fixture.tenant.into()).expect("the tenant").blocks();
    assert_eq!(blocks.voters(), fixture.state(0).roots[&first].specs());
}
