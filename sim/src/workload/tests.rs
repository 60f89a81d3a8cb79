//! Tests that rare acts take effect. Random scenarios contain too few of them to show that.

use keymesh_wire::body::Body;
use keymesh_wire::ids::NodeId;
use keymesh_wire::suite::LEVEL;

use super::Run;
use crate::network::NetworkConditions;
use crate::run::Options;
use crate::scenario::{CommitteePlan, Disaster, Pins, Scenario};

/// Returns a run without acts or faults, whose tenant has the newest rules.
pub(super) fn calm_run() -> Run {
    let pins = Pins { nodes: Some(5), providers: Some(3), tenants: Some(1), byzantine: Some(0), ..Pins::default() };
    // A scenario with a disaster gets the newest rules. These tests end before it.
    let (conditions, disasters) = (NetworkConditions::CALM, vec![Disaster::UseMasks]);
    let mut scenario =
        Scenario { span: 0, late: 0, skew: 0, conditions, disasters, fleets: false, ..Scenario::draw(0, &pins) };
    let members: Vec<usize> = (0..5).collect();
    scenario.tenants[0].placed.clone_from(&members);
    scenario.tenants[0].committees = vec![CommitteePlan { members, threshold: 3, faults: 1 }];
    let mut run = Run::begin(scenario, Options::default());
    let is_raised = |run: &Run| (0..5).all(|node| run.state(node, 0).is_some_and(|state| state.level == Some(LEVEL)));
    repeat_until(&mut run, "block with the newest rules", is_raised, |run| run.pass(5_000));
    run
}

fn repeat_until(run: &mut Run, what: &str, is_done: impl Fn(&Run) -> bool, act: impl Fn(&mut Run)) {
    for _ in 0..40 {
        if is_done(run) {
            return;
        }
        act(run);
        run.pass(1_000);
    }
    panic!("no {what}: {:#?}", run.world.violations());
}

#[test]
fn editions_are_distrusted_and_openings_are_repeated() {
    let _remembered = keymesh_wire::sign::signature_cache::scope();
    let mut run = calm_run();
    let has = |what: &'static str| move |run: &Run| run.world.monitor.coverage.of(what) > 0;
    let what = "editions distrusted";
    repeat_until(&mut run, what, has(what), |run| run.change_editions(0, 0));

    let keyrings = run.tenants[0].approved_keyrings();
    let has_key = |run: &Run| run.tenants[0].keys.iter().any(|key| !key.leased && keyrings.contains(&key.keyring));
    repeat_until(&mut run, "quorum key that needs approvals", has_key, |run| run.create_key(0, 0));
    let what = "openings refused by another process";
    repeat_until(&mut run, what, has(what), |run| run.open_and_repeat(0, 0));
    run.acts();
    assert!(has("openings refused minutes later")(&run), "{:#?}", run.world.violations());

    // Neither a declaration about an unknown node nor a proposal without endorsements has an effect.
    run.decide(0, run.document(), &Body::DeclareLost(vec![NodeId::from_bytes([7; 32])])).expect("a calm network");
    run.world.submit_signed(0, run.document(), &[&run.tenants[0].admins[0]], &Body::SetEndorsements(1));
    run.pass(1_000);
    let kinds = run.world.monitor.model.kinds_in_effect(0, &run.document());
    for (kind, has_effect) in [("Approve", true), ("DeclareLost", false), ("SetEndorsements", false)] {
        assert!(run.world.monitor.coverage.of(&format!("statements {kind}")) > 0, "{kind}");
        assert_eq!(kinds.contains(kind), has_effect, "{kind}");
    }

    // This compares the nodes with the oracle.
    run.recover();
    assert!(run.world.violations().is_empty(), "{:#?}", run.world.violations());
}
