//! Repair of lost shares between real cores: which nodes get their shares back, which ones help, and which ones get
//! nothing.

use keymesh_mesh::custody::message::{CustodyMessage, RepairContent, RepairMessage};
use keymesh_mesh::custody::slot::Slot;
use keymesh_mesh::repair::{RepairFrame, RepairKey};
use keymesh_mesh::replica::Channel;
use keymesh_sim::byzantine::Attack;
use keymesh_sim::disk::Rot;
use keymesh_sim::fixture::Fixture;
use keymesh_sim::world::{Plan, World};
use keymesh_wire::audit::AuditKind;
use keymesh_wire::body::{Body, CommitteeSpec, EpochMessage, EpochRef, Reshare};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{NodeId, RequestId, RootId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use minicbor::bytes::ByteVec;

const LOSER: usize = 4;

fn with_root(seed: u64, nodes: usize) -> (Fixture, RootId) {
    let mut fixture = Fixture::found(World::new(seed, Plan::calm(nodes)));
    let root = fixture.propose_root(&[0, 1, 2, 3, 4], 3, 1);
    fixture.await_root(root);
    fixture.set_up();
    assert!(fixture.converge());
    (fixture, root)
}

fn sharing(fixture: &Fixture, root: RootId) -> EpochRef {
    EpochRef { root, committee: 0, epoch: fixture.state(0).roots[&root].committees[0].epoch }
}

fn refresh(fixture: &mut Fixture, root: RootId, at: &[usize]) {
    let epoch = sharing(fixture, root).epoch + 1;
    fixture.admin_submits(0, &Body::RefreshShares(EpochRef { root, committee: 0, epoch }));
    let tenant = fixture.tenant;
    let made = fixture.world.run_until(60_000, |world| {
        at.iter().all(|node| {
            let committee = world.tenant(*node, tenant).map(|state| &state.roots[&root].committees[0]);
            committee.is_some_and(|committee| committee.epoch == epoch && committee.past.is_empty())
        })
    });
    assert!(made, "no epoch {epoch}");
}

/// Destroys a share of a node and restarts it.
fn lose(fixture: &mut Fixture, node: usize) {
    assert!(fixture.world.rot(node, Rot::Share));
    fixture.world.start(node);
}

fn share(fixture: &Fixture, node: usize) -> Option<Vec<u8>> {
    let shares = fixture.world.node(node).disk.stored().shares;
    shares.into_iter().next().map(|(_, share)| share.expose_secret().to_vec())
}

fn repaired(fixture: &mut Fixture, within: u64) -> bool {
    fixture.world.run_until(within, |world| world.missing_shares().is_empty())
}

fn helps(fixture: &Fixture, node: usize) -> usize {
    fixture.world.node(node).disk.audit().iter().filter(|record| record.kind == AuditKind::ShareRepair).count()
}

fn comes_right(mut fixture: Fixture) {
    assert!(fixture.converge());
    fixture.finish();
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

#[test]
fn a_lost_share_is_restored_and_each_helper_has_a_record() {
    for epochs in 0..2 {
        let (mut fixture, root) = with_root(1, 5);
        for _ in 0..epochs {
            refresh(&mut fixture, root, &[0, 1, 2, 3, 4]);
        }
        let before = share(&fixture, LOSER).expect("a share");
        lose(&mut fixture, LOSER);
        assert_eq!(share(&fixture, LOSER), None);
        assert!(repaired(&mut fixture, 5_000), "{:?}", fixture.world.missing_shares());
        fixture.world.run(1_000);
        assert_eq!(share(&fixture, LOSER), Some(before));
        assert_eq!((0..LOSER).map(|node| helps(&fixture, node)).sum::<usize>(), 3);
        comes_right(fixture);
    }
}

#[test]
fn a_replaced_disk_gets_its_share_of_an_epoch_that_the_node_missed() {
    let (mut fixture, root) = with_root(2, 5);
    fixture.world.crash(LOSER);
    // Use a reshare, because a refresh would wait for the missing node.
    let (tenant, members) = (fixture.tenant, fixture.state(0).roots[&root].committees[0].spec.members.clone());
    let (sharing, spec) =
        (EpochRef { root, committee: 0, epoch: 1 }, CommitteeSpec { members, threshold: 3, faults: 1 });
    fixture.admins_submit(0, &Body::ReshareRoot(Reshare { sharing, spec, recovery: None }));
    let held = fixture.world.run_until(60_000, |world| {
        world.tenant(0, tenant).is_some_and(|state| {
            let committee = &state.roots[&root].committees[0];
            committee.epoch == 1 && committee.holders.len() == 4
        })
    });
    assert!(held);
    fixture.world.replace_disk(LOSER, 0);
    fixture.world.run(1_000);
    assert!(repaired(&mut fixture, 20_000), "{:?}", fixture.world.missing_shares());
    assert!(fixture.converge());
    let slots: Vec<&str> = fixture.world.node(LOSER).disk.slots().collect();
    assert_eq!(slots, [Slot::Epoch { root, committee: 0, epoch: 1 }.to_string()]);
    let committee = &fixture.state(0).roots[&root].committees[0];
    assert_eq!(committee.holders.len(), 5, "the node did not report its share: {committee:?}");
    refresh(&mut fixture, root, &[0, 1, 2, 3, 4]);
    comes_right(fixture);
}

/// Regression test (seed 279): the node asked its peers for help although it still had the one-time key under which it
/// had received the share. With a high threshold and one of them away, they could not help.
#[test]
fn a_share_lost_before_its_one_time_key_is_restored_from_the_deals() {
    let mut fixture = Fixture::new(4, Plan::calm(5));
    let root = fixture.propose_root(&[0, 1, 2, 3, 4], 4, 1);
    fixture.await_root(root);
    fixture.set_up();
    let (tenant, of) = (fixture.tenant, EpochRef { root, committee: 0, epoch: 1 });
    fixture.admin_submits(1, &Body::RefreshShares(of));
    let away = fixture.world.node(0).id();
    let commits = |statement: &CheckedStatement| match statement.body() {
        Some(Body::Sharing(word)) => matches!(word.act, EpochMessage::Commit { .. }) && statement.author() != away,
        _ => false,
    };
    while !fixture.world.monitor.statements.values().any(commits) {
        fixture.world.run(1);
    }
    // One-time keys and old shares are erased only when all five hold their new shares. The first node crashes before
    // it takes its own.
    fixture.world.crash(0);
    let slot = Slot::Epoch { root, committee: 0, epoch: 1 };
    let held = |fixture: &Fixture| -> Option<Vec<u8>> {
        let shares = fixture.world.node(LOSER).disk.stored().shares;
        shares.into_iter().find(|(name, _)| *name == slot.to_string()).map(|(_, share)| share.expose_secret().to_vec())
    };
    let committee = |fixture: &Fixture| fixture.state(1).roots[&root].committees[0].clone();
    fixture.world.run_until(30_000, |world| {
        world.tenant(1, tenant).is_some_and(|state| state.roots[&root].committees[0].holders.len() == 4)
    });
    assert_eq!((committee(&fixture).epoch, committee(&fixture).past.len()), (1, 1), "{:?}", committee(&fixture));
    let before = held(&fixture).expect("a share");
    assert!(fixture.world.rot(LOSER, Rot::Slot(slot)));
    assert_eq!(held(&fixture), None);
    fixture.world.start(LOSER);
    fixture.world.run(2_000);
    assert_eq!(held(&fixture), Some(before));
    assert_eq!((0..5).map(|node| helps(&fixture, node)).sum::<usize>(), 0, "no helper should be needed");
    fixture.world.start(0);
    comes_right(fixture);
}

#[test]
fn a_byzantine_helper_is_named_and_the_others_suffice() {
    let lies = [
        (Attack::FalseRepairCommitments, "a commitment to a share other than its own"),
        (Attack::FalseDeltas, "one of the two sends false data"),
        (Attack::FalseSigmas, "an invalid part of the share"),
        (Attack::FalseBlame, "one of the two sends false data"),
        (Attack::SilentInRepair, ""),
    ];
    for (lie, said) in lies {
        let mut named = 0;
        // The helpers are drawn at random; in some of the runs, the Byzantine node is one of them.
        for seed in 0..4 {
            let (mut fixture, _) = with_root(seed, 5);
            fixture.world.corrupt(1, vec![lie]);
            let before = share(&fixture, LOSER);
            lose(&mut fixture, LOSER);
            assert!(repaired(&mut fixture, 30_000), "{lie:?} {seed}");
            fixture.world.run(1_000);
            assert_eq!(share(&fixture, LOSER), before);
            let liar = fixture.world.node(1).id().to_string();
            let says = |what: &String| what.contains(said) && what.contains(&liar);
            named += usize::from(fixture.world.node(LOSER).warnings.iter().any(says));
            comes_right(fixture);
        }
        assert_eq!(named > 0, !said.is_empty(), "{lie:?}");
    }
}

#[test]
fn a_displaced_custodian_that_does_not_know_it_does_not_delay_repairs() {
    for seed in 10..18 {
        let (mut fixture, _) = with_root(seed, 5);
        let displaced = fixture.world.node(1).id();
        fixture.world.cut(&[1]);
        fixture.admins_submit(0, &Body::DisplaceNode(displaced));
        fixture.world.run(2_000);
        fixture.world.heal();
        fixture.world.run(2_000);
        assert!(fixture.state(1).nodes.contains_key(&displaced), "the displaced node must not know it yet");
        let before = share(&fixture, LOSER).expect("a share");
        lose(&mut fixture, LOSER);
        // One of the first two attempts must succeed, because the others do not ask the displaced node for help.
        assert!(repaired(&mut fixture, 1_500), "{seed}: {:?}", fixture.world.missing_shares());
        fixture.world.run(1_000);
        assert_eq!((share(&fixture, LOSER), helps(&fixture, 1)), (Some(before), 0));
    }
}

#[test]
fn a_repair_waits_until_there_are_enough_helpers() {
    let (mut fixture, _) = with_root(4, 5);
    fixture.world.crash(0);
    fixture.world.crash(1);
    lose(&mut fixture, LOSER);
    fixture.world.run(120_000);
    assert_eq!(share(&fixture, LOSER), None);
    assert_eq!((0..LOSER).map(|node| helps(&fixture, node)).sum::<usize>(), 0, "no node may contribute");
    fixture.world.start(0);
    assert!(repaired(&mut fixture, 40_000), "{:?}", fixture.world.missing_shares());
    fixture.world.start(1);
    comes_right(fixture);
}

/// Creates a repair message that a node signs in its own name, with one-time keys of the first three nodes and of itself.
fn step(fixture: &Fixture, from: usize, member: NodeId, sharing: EpochRef, content: RepairContent) -> RepairFrame {
    let identity = &fixture.world.node(from).identity;
    let message = RepairMessage {
        suite: Suite::V1,
        tenant: fixture.tenant,
        sharing,
        member,
        attempt: RequestId::from_bytes([7; 16]),
        author: identity.principal(),
        content,
    };
    let secret = fixture.world.node(from).identity.sealing();
    let keys =
        [0, 1, 2, from].map(|node| RepairKey::sign(&message, &secret, &fixture.world.node(node).identity)).into();
    RepairFrame { envelopes: vec![ByteVec::from(Verified::sign(message, identity).bytes().to_vec())], keys }
}

/// Returns the number of responses of node 1 to the three requests of a repair by node `from`.
fn answers(fixture: &mut Fixture, from: usize, member: NodeId, sharing: EpochRef) -> u64 {
    let helpers: Vec<NodeId> = (0..3).map(|node| fixture.world.node(node).id()).collect();
    let steps = |fixture: &Fixture| fixture.world.monitor.coverage.of("steps of repairs");
    let before = steps(fixture);
    for content in [RepairContent::Ask, RepairContent::Choose(helpers.clone()), RepairContent::Gather(helpers)] {
        let message = step(fixture, from, member, sharing, content);
        fixture.world.deliver(from, 0, Channel::Repair, message.to_bytes());
    }
    fixture.world.run(500);
    steps(fixture) - before - 3
}

#[test]
fn only_current_custodians_get_help_in_repairs() {
    let (mut fixture, root) = with_root(5, 7);
    let id = |fixture: &Fixture, node: usize| fixture.world.node(node).id();
    let now = sharing(&fixture, root);
    let member = id(&fixture, LOSER);
    assert_eq!(answers(&mut fixture, LOSER, member, now), 2, "expected an offer to help and a commitment");
    // A placed node that is not a custodian, under its own name and under a custodian's.
    let stranger = id(&fixture, 5);
    assert_eq!(answers(&mut fixture, 5, stranger, now), 0);
    assert_eq!(answers(&mut fixture, 5, member, now), 0);
    // An epoch that is not the current one.
    let next = EpochRef { epoch: now.epoch + 1, ..now };
    assert_eq!(answers(&mut fixture, LOSER, member, next), 0);
    refresh(&mut fixture, root, &[0, 1, 2, 3, 4]);
    assert_eq!(answers(&mut fixture, LOSER, member, now), 0);
    assert_eq!(answers(&mut fixture, LOSER, member, next), 2);
    // A node that was a custodian only in earlier epochs.
    let epoch = next.epoch + 1;
    let members = [0, 1, 2, 3, 5].map(|node| id(&fixture, node)).to_vec();
    let spec = CommitteeSpec { members, threshold: 3, faults: 1 };
    let reshared = EpochRef { epoch, ..next };
    fixture.admins_submit(0, &Body::ReshareRoot(Reshare { sharing: reshared, spec, recovery: None }));
    let tenant = fixture.tenant;
    let made = fixture.world.run_until(60_000, |world| {
        world.tenant(0, tenant).is_some_and(|state| {
            let committee = &state.roots[&root].committees[0];
            committee.epoch == epoch && committee.holders.len() == 5
        })
    });
    assert!(made && fixture.converge());
    assert_eq!(answers(&mut fixture, LOSER, member, reshared), 0);
    assert_eq!(answers(&mut fixture, 5, stranger, reshared), 2);
    // A custodian that the tenant has displaced.
    fixture.admins_submit(0, &Body::DisplaceNode(stranger));
    assert!(fixture.converge());
    assert_eq!(answers(&mut fixture, 5, stranger, reshared), 0);
    assert_eq!(fixture.world.violations(), [] as [String; 0]);
}

#[test]
fn responses_to_one_member_are_rate_limited() {
    let (mut fixture, root) = with_root(6, 5);
    let now = sharing(&fixture, root);
    let member = fixture.world.node(LOSER).id();
    let given: u64 = (0..40).map(|_| answers(&mut fixture, LOSER, member, now)).sum();
    assert!((15..=30).contains(&given), "{given}");
}

/// Otherwise, a custodian could make the others seal to long-term keys that an attacker may steal later.
#[test]
fn custodians_do_not_seal_to_long_term_keys() {
    let (mut fixture, root) = with_root(8, 5);
    let (member, now) = (fixture.world.node(LOSER).id(), sharing(&fixture, root));
    let (ask, steps) = (step(&fixture, LOSER, member, now, RepairContent::Ask), "steps of repairs");
    let before = fixture.world.monitor.coverage.of(steps);
    fixture.world.send_custody(LOSER, 0, CustodyMessage::Repair(ask.envelopes.clone()));
    fixture.world.deliver(LOSER, 0, Channel::Repair, RepairFrame { keys: Vec::new(), ..ask }.to_bytes());
    fixture.world.run(500);
    assert_eq!(fixture.world.monitor.coverage.of(steps), before + 1, "only the request itself");
}
