//! Compares plans with a model that enumerates failures one by one, and the search with all possible layouts.

use std::collections::BTreeSet;

use keymesh_snapshots::assert_snapshot;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::situation::Operation;

/// A committee as a set of nodes, written as bits.
struct Model {
    members: u32,
    threshold: u32,
    faults: u32,
}

impl Model {
    fn of(plan: &Plan, committee: &PlannedCommittee) -> Self {
        let members = bits(plan, |node| committee.nodes.contains(&node.name));
        Self { members, threshold: committee.threshold.into(), faults: committee.faults }
    }

    /// Returns true if enough members are up, by the definitions of the quorums instead of their formulas.
    fn allows(&self, operation: Operation, up: u32) -> bool {
        let (n, up) = (self.members.count_ones(), (self.members & up).count_ones());
        // Any two sets of this size share more members than may be dishonest.
        let is_quorum = 2 * up > n + self.faults;
        match operation {
            Operation::LeasedRelease | Operation::BlindRelease => up >= self.threshold,
            Operation::Enrolment => is_quorum,
            Operation::RightsChange | Operation::ShareChange => is_quorum && up >= self.threshold,
            // Even with the dishonest ones, too few members do not know of it.
            Operation::Revocation => n - up + self.faults < self.threshold,
            other => unreachable!("a layout does not decide {other:?}"),
        }
    }
}

/// Returns the nodes for which `is_in` holds, as bits.
fn bits(plan: &Plan, is_in: impl Fn(&PlannedNode) -> bool) -> u32 {
    (0..).zip(&plan.nodes).filter(|(_, node)| is_in(node)).fold(0, |bits, (place, _): (u32, _)| bits | 1 << place)
}

fn opens(plan: &Plan, down: &BTreeSet<&str>) -> bool {
    plan.situation().without(|node| down.contains(&*node.name)).shortfall(Operation::BlindRelease).is_none()
}

fn works(committees: &[Model], operation: Operation, up: u32) -> bool {
    let allows = |committee: &Model| committee.allows(operation, up);
    match operation {
        Operation::Revocation => committees.iter().any(allows),
        _ => committees.iter().all(allows),
    }
}

fn zones(provider: &str, count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("{provider}/{number}")).collect()
}

fn any_answers() -> impl Strategy<Value = Answers> {
    let wish = || select(FailureDomain::ALL.to_vec());
    let places = (0..=2_usize, 0..=2_usize, 0..=2_usize, 0..=3_usize, 0..=3_usize);
    (places, wish(), wish(), 0..=2_u32).prop_map(|(places, releases_survive, changes_survive, dishonest_nodes)| {
        let (aws, gcp, azure, own, hoster) = places;
        Answers {
            clouds: [zones("aws", aws), zones("gcp", gcp), zones("azure", azure)].concat(),
            own: zones("bank", own),
            service_provider: zones("hoster", hoster),
            releases_survive,
            changes_survive,
            dishonest_nodes,
            ..Answers::default()
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 150,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(8),
        ..ProptestConfig::default()
    })]

    #[test]
    fn claims_agree_with_an_enumeration_of_failures(answers in any_answers()) {
        let plan = match Plan::of(&answers) {
            Ok(plan) => plan,
            Err(PlanError::Answer(_)) => return Ok(()),
            Err(PlanError::Impossible { nearest, .. }) => Plan::of(&nearest).expect("the nearest wishes are possible"),
        };
        let committees: Vec<Model> = plan.committees.iter().map(|committee| Model::of(&plan, committee)).collect();
        let all = bits(&plan, |_| true);
        let custodians = committees.iter().fold(0, |all, committee| all | committee.members);
        for claimed in plan.tolerances() {
            let works = |down: u32| works(&committees, claimed.operation, all & !down);
            for node in &plan.nodes {
                let zone = bits(&plan, |other| other.zone == node.zone);
                prop_assert_eq!(works(zone), !claimed.stopped_by_zones.contains(&node.zone), "{:?}", claimed);
                let provider = bits(&plan, |other| other.provider == node.provider);
                prop_assert_eq!(works(provider), !claimed.stopped_by_providers.contains(&node.provider));
            }
            // All sets of custodians, unless there are too many.
            if custodians.count_ones() <= 12 {
                let mut smallest = u32::MAX;
                let mut down = custodians;
                while down > 0 {
                    if !works(down) {
                        smallest = smallest.min(down.count_ones());
                    }
                    down = (down - 1) & custodians;
                }
                prop_assert_eq!(u32::try_from(claimed.nodes).expect("few") + 1, smallest, "{:?}", claimed);
            }
        }
    }

    #[test]
    fn plans_fulfil_their_wishes_and_name_a_provider_that_opens_the_root(answers in any_answers()) {
        let Ok(plan) = Plan::of(&answers) else { return Ok(()) };
        let committees: Vec<Model> = plan.committees.iter().map(|committee| Model::of(&plan, committee)).collect();
        let all = bits(&plan, |_| true);
        let lost = |node: &PlannedNode, domain| match domain {
            FailureDomain::Node => bits(&plan, |other| other.name == node.name),
            FailureDomain::Zone => bits(&plan, |other| other.zone == node.zone),
            FailureDomain::Provider => bits(&plan, |other| other.provider == node.provider),
        };
        for node in &plan.nodes {
            for operation in Operation::OF_LAYOUT {
                let wish = match operation {
                    Operation::LeasedRelease | Operation::BlindRelease => answers.releases_survive,
                    _ => answers.changes_survive,
                };
                prop_assert!(works(&committees, operation, all & !lost(node, wish)), "{:?} without {}", operation, node.name);
            }
            let provider = bits(&plan, |other| other.provider == node.provider && !other.own);
            let opens = works(&committees, Operation::BlindRelease, provider);
            prop_assert_eq!(opens, provider == all, "only a provider with all nodes opens the root: {}", node.provider);
            prop_assert_eq!(opens, plan.accepted_provider.as_ref() == Some(&node.provider));
        }
        let names: BTreeSet<&String> = plan.nodes.iter().map(|node| &node.name).collect();
        prop_assert_eq!(names.len(), plan.nodes.len());
        for zone in answers.clouds.iter().chain(&answers.own).chain(&answers.service_provider) {
            prop_assert!(plan.nodes.iter().any(|node| node.zone == *zone), "{} has no node", zone);
        }
    }

    #[test]
    fn releases_stop_exactly_at_the_breaking_point(answers in any_answers()) {
        let Ok(plan) = Plan::of(&answers) else { return Ok(()) };
        for failure in plan.survived_failures() {
            let down: BTreeSet<&str> = failure.nodes.iter().map(String::as_str).collect();
            prop_assert!(opens(&plan, &down), "{:?}", failure);
        }
        let BreakingPoint { survived, one_more } = plan.breaking_point();
        let down: BTreeSet<&str> = survived.iter().chain([&one_more]).map(String::as_str).collect();
        prop_assert_eq!(down.len(), survived.len() + 1);
        prop_assert!(!opens(&plan, &down));
    }
}

/// Returns true if some committee fulfils the wishes, by trying every number of custodians in every zone.
fn is_possible(answers: &Answers) -> bool {
    let zones: Vec<(&str, bool)> = answers
        .clouds
        .iter()
        .map(|zone| (&**zone, false))
        .chain(answers.own.iter().map(|zone| (&**zone, true)))
        .collect();
    let provider = |zone: &str| zone.split('/').next().unwrap_or_default().to_owned();
    (0..4_usize.pow(u32::try_from(zones.len()).expect("few"))).any(|code| {
        let held: Vec<usize> = (0..zones.len()).map(|place| code / 4_usize.pow(place as u32) % 4).collect();
        let count: usize = held.iter().sum();
        let at = |name: &str| -> usize {
            zones.iter().zip(&held).filter(|((zone, _), _)| provider(zone) == name).map(|(_, held)| held).sum()
        };
        let lost = |domain| match domain {
            FailureDomain::Node => 1,
            FailureDomain::Zone => held.iter().copied().max().unwrap_or_default(),
            FailureDomain::Provider => zones.iter().map(|(zone, _)| at(&provider(zone))).max().unwrap_or_default(),
        };
        (2..=count).any(|threshold| {
            let model = |up: usize, operation| {
                let members = (1 << count) - 1;
                let model = Model { members, threshold: threshold as u32, faults: answers.dishonest_nodes };
                model.allows(operation, (1 << up) - 1)
            };
            let changes = [Operation::Enrolment, Operation::RightsChange, Operation::Revocation];
            zones.iter().all(|(zone, own)| *own || at(&provider(zone)) < threshold)
                && model(count - lost(answers.releases_survive), Operation::BlindRelease)
                && changes.into_iter().all(|change| model(count - lost(answers.changes_survive), change))
        })
    })
}

#[test]
fn the_search_finds_a_plan_whenever_one_exists() {
    let mut impossible = 0;
    for (aws, gcp, own) in [(1, 1, 0), (2, 1, 0), (2, 2, 0), (1, 0, 1), (1, 0, 2), (0, 0, 2), (0, 0, 3), (1, 1, 1)] {
        for (releases_survive, changes_survive, dishonest_nodes) in
            FailureDomain::ALL.into_iter().flat_map(|releases| {
                FailureDomain::ALL
                    .into_iter()
                    .flat_map(move |changes| (0..=1).map(move |faults| (releases, changes, faults)))
            })
        {
            let answers = Answers {
                clouds: [zones("aws", aws), zones("gcp", gcp)].concat(),
                own: zones("bank", own),
                releases_survive,
                changes_survive,
                dishonest_nodes,
                ..Answers::default()
            };
            let found = Plan::of(&answers);
            assert_eq!(found.is_ok(), is_possible(&answers), "{answers:?}: {found:?}");
            impossible += usize::from(found.is_err());
        }
    }
    assert!(impossible > 20, "{impossible}");
}

fn planned(answers: &Answers) -> Vec<String> {
    let plan = Plan::of(answers).expect("possible");
    plan.committees.iter().map(ToString::to_string).collect()
}

#[test]
fn usual_meshes_have_the_usual_committees() {
    let clouds = [zones("aws", 1), zones("gcp", 1), zones("azure", 1)].concat();
    let three = Answers { clouds, ..Answers::default() };
    assert_eq!(planned(&three), ["3 of aws-1 aws-2 gcp-1 gcp-2 azure-1, faults 1"]);
    assert_eq!(planned(&Answers { dishonest_nodes: 0, ..three.clone() }), ["2 of aws-1 gcp-1 azure-1, faults 0"]);
    let two = Answers { clouds: [zones("aws", 2), zones("gcp", 2)].concat(), ..three.clone() };
    assert_eq!(planned(&two), ["3 of aws-1 aws-2 gcp-1 gcp-2, faults 1"]);
    let own = Answers { clouds: zones("aws", 1), own: zones("bank", 3), dishonest_nodes: 0, ..three.clone() };
    assert_eq!(planned(&own), ["2 of bank-1 bank-2 bank-3, faults 0"]);
    assert_eq!(Plan::of(&own).expect("possible").nodes.len(), 4, "a node without a share serves the cloud");
    let hosted = Answers { clouds: Vec::new(), service_provider: zones("hoster", 3), ..own };
    assert_eq!(planned(&hosted), ["2 of hoster-1 hoster-2 hoster-3, faults 0", "2 of bank-1 bank-2 bank-3, faults 0"]);
}

#[test]
fn suggested_answers_lead_every_company_to_a_plan() {
    for (aws, gcp, own, hoster) in (1..81).map(|code| (code % 3, code / 3 % 3, code / 9 % 3, code / 27)) {
        let answers = Answers {
            clouds: [zones("aws", aws), zones("gcp", gcp)].concat(),
            own: zones("bank", own),
            service_provider: zones("hoster", hoster),
            admins: 1,
            ..Answers::default()
        };
        assert!(Plan::of(&answers.clone().adapted(&["admins"])).is_ok(), "{answers:?}");
    }
    let two_zones = Answers { clouds: [zones("aws", 1), zones("gcp", 1)].concat(), ..Answers::default() };
    assert_eq!(two_zones.clone().adapted(&["releases_survive"]), two_zones, "a given wish is not lowered");
}

#[test]
fn impossible_wishes_name_the_nearest_possible_ones() {
    let halls = Answers { own: zones("bank", 2), changes_survive: FailureDomain::Zone, ..Answers::default() };
    let clouds = Answers { clouds: [zones("aws", 3), zones("gcp", 1)].concat(), ..Answers::default() };
    assert_snapshot!(
        "impossible-wishes",
        Plan::of(&halls).expect_err("impossible").to_string(),
        Plan::of(&clouds).expect_err("impossible").to_string()
    );
}

#[test]
fn releases_wait_for_the_last_needed_custodian() {
    let clouds = [zones("aws", 2), zones("gcp", 1), zones("azure", 1)].concat();
    let answers = Answers { clouds, dishonest_nodes: 0, machines: 5_000, keys: 1_000_000, ..Answers::default() };
    let plan = Plan::of(&answers).expect("possible");
    let trips: Vec<Distance> = plan.round_trips().into_iter().map(|trip| trip.custodians).collect();
    // 2 of aws-1, gcp-1 and azure-1. The second zone of aws has a node without a share.
    assert_eq!(trips, [Distance::OtherProvider; 4]);
    assert_eq!(plan.node_size(), NodeSize { processors: 2, memory_gb: 8, used_mb: 2_480, restart_s: 9 });
}
