use keymesh_documents::who;
use keymesh_mesh::agreement;
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::quorum::Quorum;

use super::Hindrance::{
    Cloned, Displaced, Fenced, Gone, Lost, NotServing, Removed, Silent, TooOld, WithoutData, WithoutShare,
};
use super::*;

type State = Option<Hindrance>;

const STATES: [State; 12] = [
    None,
    Some(Silent),
    Some(Gone),
    Some(Displaced),
    Some(Removed),
    Some(TooOld),
    Some(NotServing),
    Some(WithoutData),
    Some(Fenced),
    Some(Cloned),
    Some(Lost),
    Some(WithoutShare),
];
const ROOT: RootId = RootId::from_bytes([2; 32]);

fn members(states: &[State]) -> Vec<Member> {
    let member = |(at, hindrance): (usize, &State)| Member {
        hindrance: *hindrance,
        is_lost: *hindrance == Some(Lost),
        ..Member::new(NodeId::from_bytes([at as u8 + 1; 32]), format!("n{}", at + 1), None)
    };
    states.iter().enumerate().map(member).collect()
}

/// Returns a tenant with recovery holders, whose only nodes are these custodians.
fn tenant(states: &[State], threshold: usize, faults: usize) -> Situation {
    let mut tenant =
        Situation::of_layout(&[Committee { members: members(states), threshold, faults, is_frozen: false }]);
    (tenant.roots[0].id, tenant.roots[0].holder_set) = (Some(ROOT), Some(StatementId::from_bytes([5; 32])));
    tenant
}

fn next(tenant: &Situation, leaving: &BTreeSet<NodeId>) -> Option<Step> {
    tenant.next(Goal::Replace { root: ROOT, place: 0, leaving })
}

/// Returns all combinations of states. The planner ignores the order of members, so each appears in one order.
fn combinations(nodes: usize, states: &[State]) -> Vec<Vec<State>> {
    if nodes == 0 {
        return vec![Vec::new()];
    }
    let starting = |first: usize| {
        combinations(nodes - 1, &states[first..]).into_iter().map(move |rest| [vec![states[first]], rest].concat())
    };
    (0..states.len()).flat_map(starting).collect()
}

/// Returns true if a reshare completes under the custodians' own rules, after `lost` were declared lost.
fn completes(committee: &Committee, lost: &BTreeSet<NodeId>) -> bool {
    let lost = lost | &committee.nodes(|member| member.hindrance == Some(Lost));
    let (all, voters) =
        (committee.nodes(|_| true), committee.nodes(|one| matches!(one.hindrance, None | Some(Displaced))));
    let rules = agreement::Committee::new(Vec::from_iter(all), committee.faults, committee.threshold, &lost);
    rules.agrees(&voters) && committee.nodes(|member| member.hindrance.is_none()).len() >= committee.threshold
}

/// Follows the advice until nothing is left to do, or only a recovery.
fn follow(mut tenant: Situation, mut leaving: BTreeSet<NodeId>, do_nodes_return: bool) {
    let start = tenant.roots[0].committees[0].clone();
    for _ in 0..4 {
        let Some(step) = next(&tenant, &leaving) else {
            assert!(leaving.is_empty() && tenant.roots[0].committees[0].able() == start.members.len(), "{start:?}");
            return;
        };
        let committee = &mut tenant.roots[0].committees[0];
        let action = match step.action {
            // Nodes that run can always be repaired.
            Action::BringBack { nodes, otherwise } if !do_nodes_return => {
                let running = &nodes & &committee.nodes(|member| !member.is_out() && member.hindrance != Some(Silent));
                match otherwise.filter(|_| running.is_empty()) {
                    Some(otherwise) => *otherwise,
                    None if running.is_empty() => panic!("no advice for absent nodes: {committee:?}"),
                    None => Action::BringBack { nodes: running, otherwise: None },
                }
            }
            action => action,
        };
        let repaired = match action {
            Action::BringBack { nodes, .. } => {
                let can_return = committee.nodes(|one| !matches!(one.hindrance, None | Some(Cloned | Lost)));
                assert!(nodes.is_subset(&can_return), "{committee:?}");
                nodes
            }
            Action::Reshare { lost, leaving: replaced } => {
                assert!(completes(committee, &lost), "it would stall: {committee:?}");
                assert!(lost.is_empty() || !completes(committee, &BTreeSet::new()), "a needless loss: {committee:?}");
                let documented = committee.clone().assuming_all_run();
                assert!(lost.is_empty() || documented.declaring(&lost).can_reshare(), "it is refused: {committee:?}");
                let ready = committee.nodes(|member| member.hindrance.is_none() || replaced.contains(&member.node));
                assert!(ready.len() >= committee.quorum().to_open_safely(), "too few take shares: {committee:?}");
                assert!(lost.is_subset(&replaced) && std::mem::take(&mut leaving).is_subset(&replaced));
                replaced
            }
            Action::Restore => {
                let absent = committee.nodes(|member| !matches!(member.hindrance, None | Some(Displaced)));
                return assert!(!completes(committee, &absent), "a needless recovery: {committee:?}");
            }
            other => panic!("{other:?} for {committee:?}"),
        };
        for member in committee.members.iter_mut().filter(|member| repaired.contains(&member.node)) {
            (member.hindrance, member.is_lost) = (None, false);
        }
    }
    panic!("the advice does not end for {start:?}");
}

impl Committee {
    /// Returns what the guard of `--lost` sees, which knows only the documents.
    fn assuming_all_run(mut self) -> Self {
        for member in &mut self.members {
            member.hindrance =
                member.hindrance.filter(|it| it.is_lasting()).map(|it| if it == Gone { Displaced } else { it });
        }
        self
    }
}

#[test]
fn the_advice_always_ends_with_a_working_committee_or_a_necessary_recovery() {
    let mut followed = 0;
    for (members, threshold, faults) in [(3, 2, 0), (3, 2, 1), (4, 3, 1), (5, 2, 1), (5, 3, 1), (5, 3, 2), (5, 4, 1)] {
        Quorum { members, threshold, faults }.check().expect("a possible layout");
        for states in combinations(members, &STATES) {
            let tenant = tenant(&states, threshold, faults);
            let nodes = Vec::from_iter(tenant.nodes().map(|member| member.node));
            for leaving in [vec![], vec![nodes[0]], vec![nodes[members - 1]]] {
                follow(tenant.clone(), BTreeSet::from_iter(leaving.clone()), true);
                follow(tenant.clone(), BTreeSet::from_iter(leaving), false);
            }
            followed += 1;
        }
    }
    assert_eq!(followed, 2 * 364 + 1_365 + 4 * 4_368);
}

#[test]
fn nodes_that_were_sent_away_return_only_if_the_others_are_too_few() {
    let returning = |states: &[State]| match next(&tenant(states, 3, 1), &BTreeSet::new()).expect("a step").action {
        Action::BringBack { nodes, .. } => nodes.len(),
        _ => 0,
    };
    assert_eq!(returning(&[None, None, None, Some(Silent), Some(Removed)]), 1);
    assert_eq!(returning(&[None, None, None, Some(Removed), Some(Removed)]), 2);
    assert_eq!(returning(&[None, None, None, Some(Displaced), Some(Displaced)]), 0, "they still vote");
}

#[test]
fn custodians_that_are_fenced_by_the_losses_of_another_root_are_not_given_up() {
    let mut both = tenant(&[None, None, Some(Fenced), Some(Fenced), Some(Silent)], 3, 1);
    let step = both.next(Goal::Repair(Operation::BlindRelease)).expect("a step").words("");
    assert!(!step.contains("--lost") && !step.contains("restore"), "{step}");
    let old = tenant(&[None, None, Some(Silent), Some(Silent), Some(Silent)], 3, 1).roots.remove(0);
    both.roots.push(RootFacts { id: Some(RootId::from_bytes([3; 32])), purpose: Purpose::Nothing, ..old });
    let step = both.next(Goal::Repair(Operation::BlindRelease)).expect("a step").words("");
    assert!(step.starts_with("start n3, n4 and n5;"), "{step}");
}

#[test]
fn each_step_has_its_command() {
    let words = |tenant: &Situation| next(tenant, &BTreeSet::new()).expect("a step").words(" --tenant acme");
    let five = |states: [State; 3], faults| tenant(&[&[None, None], &states[..]].concat(), 3, faults);
    let closed = five([Some(Silent), Some(Silent), Some(Lost)], 1);
    let [mut with_other_node, mut without_holders, mut frozen, mut replaced] = [(); 4].map(|()| closed.clone());
    with_other_node.nodes.insert(who("n6"), Member::new(who("n6"), "n6".into(), None));
    assert!(words(&with_other_node).contains("keymesh restore"), "one node is no committee");
    with_other_node.nodes.insert(who("n7"), Member::new(who("n7"), "n7".into(), None));
    let mut stopped = with_other_node.clone();
    stopped.roots[0].committees[0].members[..2].iter_mut().for_each(|member| member.hindrance = Some(Silent));
    assert!(words(&stopped).contains("lost, recover the root"), "no custodian has to be stopped");
    without_holders.roots[0].holder_set = None;
    (frozen.roots[0].committees[0].is_frozen, frozen.roots[0].has_others) = (true, true);
    replaced.roots[0] = RootFacts {
        is_replaced: true,
        purpose: Purpose::Nothing,
        ..five([None, None, Some(Removed)], 1).roots.remove(0)
    };
    assert_snapshot!(
        "next-steps",
        words(&five([None, None, Some(Silent)], 1)),
        words(&five([None, None, Some(Cloned)], 2)),
        words(&five([None, Some(Silent), Some(Cloned)], 1)),
        words(&five([None, Some(Gone), Some(Removed)], 1)),
        words(&five([Some(TooOld), Some(Fenced), Some(WithoutShare)], 1)),
        words(&closed),
        words(&with_other_node),
        words(&without_holders),
        words(&frozen),
        words(&replaced)
    );
}
