//! Refuses unsafe layouts before a root is proposed, and describes layouts.
//!
//! A root that one provider could open alone is refused, unless the admins accepted that provider (I1).

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::situation::parties::providers_that_open_alone;
use keymesh_advisor::situation::{Committee, Member, UNKNOWN_PLACE};
use keymesh_advisor::words;
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::limits;
use keymesh_wire::quorum::ImpossibleCommittee;

use crate::error::{AdminError, ErrorKind};
use crate::text::format::list_words;

/// The smallest layouts that no provider can open alone and that survive the loss of one node.
pub(crate) const SMALLEST: &str = "\
The smallest layouts that survive the loss of any one node:
  three providers  2 of 3, one node at each; any one provider can be lost
  two providers    3 of 4, two nodes at each; releases need both providers
  one provider     2 of 3, only if the admins accept that it could open the root alone
  own hardware     2 of 3, once you declare it: keymesh tenant place NODE --own";

/// The reason why a layout is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    /// An impossible threshold.
    #[error("a threshold of {threshold} is impossible with {}", custodians(*members))]
    Threshold {
        threshold: u8,
        /// The number of custodians.
        members: usize,
    },
    /// At least as many faults as the threshold.
    #[error("{faults} faulty custodians are too many for a threshold of {threshold}; use at most {}", threshold - 1)]
    Faults { faults: u8, threshold: u8 },
    /// A custodian is named twice.
    #[error("custodian {0} is named twice; each holds one share")]
    Twice(String),
    /// More committees than a root may have.
    #[error("{committees} committees are too many; a root has at most {}", limits::COMMITTEES)]
    TooMany { committees: usize },
    /// One provider could open the root (I1).
    #[error(
        "provider {provider} would hold {}, so it could open the root alone. {}\n{}",
        held_words(.held), way_out(.held), how_to_accept(.provider)
    )]
    OneProvider {
        provider: String,
        /// The shares that it would hold of each committee, in order.
        held: Vec<ProviderShares>,
    },
}

impl From<LayoutError> for AdminError {
    fn from(error: LayoutError) -> Self {
        Self::new(ErrorKind::Layout, error)
    }
}

/// The shares of one committee that a provider would hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderShares {
    /// The custodians there.
    pub custodians: Vec<String>,
    /// The number of custodians that open.
    pub threshold: usize,
}

/// Counts custodians and says which thresholds they allow.
fn custodians(members: usize) -> String {
    match members {
        0 | 1 => "fewer than 2 custodians; name at least 2, or better 3".to_owned(),
        2 => "2 custodians; use 2, or name more custodians".to_owned(),
        members => format!("{members} custodians; use 2 to {members}"),
    }
}

fn held_words(held: &[ProviderShares]) -> String {
    let what = |held: &ProviderShares| {
        format!("{} shares ({}) where {}", held.custodians.len(), held.custodians.join(", "), held.threshold)
    };
    match held {
        [only] => format!("{} are enough", what(only)),
        several => {
            let each = (1..)
                .zip(several)
                .map(|(place, held): (usize, _)| format!("{} are enough for committee {place}", what(held)));
            list_words(&each.collect::<Vec<_>>())
        }
    }
}

fn way_out(held: &[ProviderShares]) -> String {
    match held {
        [only] => format!("Choose custodians so that every provider holds at most {}. {SMALLEST}", only.threshold - 1),
        several => {
            let each = (1..).zip(several);
            let most =
                each.map(|(place, held): (usize, _)| format!("at most {} of committee {place}", held.threshold - 1));
            format!("Choose custodians so that every provider holds {}", most.collect::<Vec<_>>().join(" or "))
        }
    }
}

/// Says how admins permit that a provider could open a root alone.
pub(crate) fn how_to_accept(provider: &str) -> String {
    format!("If you trust {provider} with all your keys: keymesh root accept-provider {provider}")
}

/// Says what a provider can do that has enough shares of a root.
pub fn provider_power(provider: &str) -> String {
    format!(
        "{provider} could read the shares in its nodes' memory, open the root key alone, and decrypt every key under it, of \
         both classes, without a record in the audit log."
    )
}

/// Refuses committees with impossible numbers, and layouts that one provider could open alone, unless it is `accepted`.
pub fn check(
    specs: &[CommitteeSpec],
    committees: &[Committee],
    accepted: &BTreeSet<String>,
) -> Result<(), LayoutError> {
    if specs.len() > limits::COMMITTEES {
        return Err(LayoutError::TooMany { committees: specs.len() });
    }
    for (spec, committee) in specs.iter().zip(committees) {
        let CommitteeSpec { threshold, faults, .. } = *spec;
        spec.quorum().check().map_err(|error| match error {
            ImpossibleCommittee::Threshold => LayoutError::Threshold { threshold, members: committee.members.len() },
            ImpossibleCommittee::Faults => LayoutError::Faults { faults, threshold },
        })?;
        let mut seen = BTreeSet::new();
        if let Some(twice) = committee.members.iter().find(|member| !seen.insert(member.node)) {
            return Err(LayoutError::Twice(twice.name.clone()));
        }
    }
    match providers_that_open_alone(committees).into_iter().find(|provider| !accepted.contains(provider)) {
        Some(provider) => {
            let held = committees.iter().map(|committee| ProviderShares {
                custodians: committee.exposed_to(&provider),
                threshold: committee.threshold,
            });
            Err(LayoutError::OneProvider { held: held.collect(), provider })
        }
        None => Ok(()),
    }
}

/// Says that these providers can open a root alone. `root` names it.
pub(crate) fn open_alone_words(providers: &[String], root: &str) -> String {
    let known = Vec::from_iter(providers.iter().filter(|provider| *provider != UNKNOWN_PLACE).cloned());
    match known.is_empty() {
        true => {
            format!("it is not known whether one provider can open {root} alone, because its custodians were displaced")
        }
        false => format!("{} can open {root} alone", list_words(&known)),
    }
}

/// Lists custodians that cannot contribute with the reasons: `n2 and n3 (permanently fenced)`.
pub(crate) fn with_obstacles<'m>(members: impl IntoIterator<Item = &'m Member>) -> String {
    let mut names: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in members.into_iter().filter(|member| member.is_out()) {
        let obstacle = match (member.is_cloned(), member.has_left()) {
            (true, _) => "permanently fenced",
            (false, true) => "displaced or removed",
            (false, false) => "declared lost",
        };
        names.entry(obstacle).or_default().push(member.name.clone());
    }
    list_words(&Vec::from_iter(names.iter().map(|(obstacle, names)| format!("{} ({obstacle})", list_words(names)))))
}

/// Describes what opens a root: `3 of the 5 of aws AND 2 of the 3 of own`.
pub fn phrase(committees: &[Committee]) -> String {
    words::all_committees(
        &committees.iter().map(|committee| (committee.phrase(), committee.names())).collect::<Vec<_>>(),
    )
}

/// Returns the number of ways to choose `k` of `n`.
pub fn choose(n: usize, k: usize) -> u128 {
    if k > n {
        return 0;
    }
    (0..k.min(n - k)).fold(1, |ways: u128, step| ways.saturating_mul((n - step) as u128) / (step as u128 + 1))
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::parties::*;
    use keymesh_advisor::situation::{Hindrance, Operation, Situation};
    use keymesh_mesh::state::layout::lone_provider;
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{Placement, RootSpec};
    use keymesh_wire::ids::NodeId;

    use super::*;
    use crate::testing::reports::{committee, named};

    fn spec(committee: &Committee) -> CommitteeSpec {
        CommitteeSpec {
            members: committee.members.iter().map(|member| member.node).collect(),
            threshold: u8::try_from(committee.threshold).expect("small"),
            faults: u8::try_from(committee.faults).expect("small"),
        }
    }

    fn checked(committees: &[Committee]) -> Result<(), LayoutError> {
        check(&committees.iter().map(spec).collect::<Vec<_>>(), committees, &BTreeSet::new())
    }

    fn zones(layout: &[Committee], operation: Operation) -> Vec<String> {
        Situation::of_layout(layout).tolerance(operation).stopped_by_zones
    }

    fn providers_that_stop_opening(layout: &[Committee]) -> Vec<String> {
        Situation::of_layout(layout).tolerance(Operation::BlindRelease).stopped_by_providers
    }

    const DEMO: [&str; 5] = ["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"];

    #[test]
    fn three_of_five_over_three_clouds_survives_the_loss_of_any_zone() {
        let demo = [committee(&DEMO, 3, 1)];
        assert_eq!(checked(&demo), Ok(()));
        assert_eq!(zones(&demo, Operation::BlindRelease), Vec::<String>::new());
        assert_eq!(zones(&demo, Operation::Enrolment), Vec::<String>::new());
        assert_eq!(zones(&demo, Operation::Revocation), Vec::<String>::new());
        let sets = provider_sets_that_open(&demo);
        assert_eq!(sets, [["aws", "azure"], ["aws", "gcp"], ["azure", "gcp"]]);
    }

    #[test]
    fn a_provider_with_a_threshold_of_shares_is_refused_by_name() {
        let layout = [committee(&["aws/a", "aws/b", "aws/c", "gcp/a", "azure/a"], 3, 1)];
        assert_snapshot!("lone-provider", checked(&layout).expect_err("refused"));
    }

    #[test]
    fn a_second_required_committee_elsewhere_makes_such_a_layout_sound() {
        let provider = committee(&["aws/a", "aws/b", "aws/c"], 2, 0);
        let customer = committee(&["own/a", "own/b", "own/c"], 2, 0);
        assert!(checked(std::slice::from_ref(&provider)).is_err());
        assert_eq!(checked(&[provider.clone(), customer.clone()]), Ok(()));
        assert_snapshot!(
            "committees-in-words",
            phrase(&[provider.clone(), customer]),
            phrase(&[provider.clone(), provider, committee(&DEMO, 3, 1)])
        );
    }

    #[test]
    fn a_provider_with_the_thresholds_of_all_committees_is_refused_with_what_it_holds_of_each() {
        let first = committee(&["aws/a", "aws/b", "aws/c", "gcp/a", "gcp/b"], 3, 0);
        let second = committee(&["aws/a", "aws/b", "own/a"], 2, 0);
        assert_snapshot!("lone-provider-of-all-committees", checked(&[first, second]).expect_err("refused"));
    }

    #[test]
    fn the_tenants_own_hardware_may_open_alone() {
        let mut layout = [committee(&["dc/a", "dc/b", "dc/c"], 2, 0)];
        assert!(checked(&layout).is_err() && own_custodians_that_open_alone(&layout).is_none());
        layout[0].members.iter_mut().for_each(|member| member.own = true);
        assert_eq!(checked(&layout), Ok(()));
        assert_eq!(own_custodians_that_open_alone(&layout), Some(vec!["n1".into(), "n2".into(), "n3".into()]));
        layout[0].members[0].own = false;
        assert_eq!(checked(&layout), Ok(()), "dc holds one share");
    }

    #[test]
    fn every_committees_zones_count_for_enrolments() {
        // The first committee can lose any zone, the second none, and enrolments need votes of both.
        let first = committee(&["aws/a", "aws/b", "aws/c", "aws/d", "aws/e"], 3, 0);
        let second = committee(&["own/a", "own/b", "own/c"], 2, 1);
        assert_eq!(zones(std::slice::from_ref(&first), Operation::Enrolment), Vec::<String>::new());
        assert_eq!(zones(&[first.clone(), second.clone()], Operation::Enrolment), ["own/a", "own/b", "own/c"]);
        assert_eq!(providers_that_stop_opening(&[first, second]), ["aws", "own"]);
    }

    #[test]
    fn a_custodian_of_two_committees_is_named() {
        let first = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let mut second = named("c", &["own/a", "own/b", "own/c"], 2, 0);
        second.members[0] = first.members[1].clone();
        assert_eq!(custodians_of_several(&[first, second]), ["n2"]);
    }

    #[test]
    fn impossible_numbers_are_refused() {
        let mut layout = committee(&DEMO, 1, 0);
        assert!(matches!(checked(&[layout.clone()]), Err(LayoutError::Threshold { threshold: 1, members: 5 })));
        layout.threshold = 6;
        let error = checked(&[layout.clone()]).expect_err("too high").to_string();
        let single = LayoutError::Threshold { threshold: 1, members: 1 };
        assert_snapshot!("impossible-thresholds", error, single);
        (layout.threshold, layout.faults) = (3, 3);
        assert!(matches!(checked(&[layout.clone()]), Err(LayoutError::Faults { faults: 3, threshold: 3 })));
        layout.faults = 1;
        layout.members[1].node = layout.members[0].node;
        assert!(matches!(checked(&[layout]), Err(LayoutError::Twice(name)) if name == "n2"));
    }

    #[test]
    fn a_zone_with_too_many_shares_is_named() {
        let layout = [committee(&["aws/a", "aws/a", "gcp/a", "azure/a"], 3, 1)];
        assert_eq!(zones(&layout, Operation::BlindRelease), ["aws/a"]);
        assert_eq!(zones(&layout, Operation::Revocation), ["aws/a"]);
    }

    #[test]
    fn a_fenced_or_displaced_custodian_does_not_help_to_survive_a_loss() {
        let whole = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let (mut fenced, mut displaced) = (whole.clone(), whole.clone());
        fenced.members[2].hindrance = Some(Hindrance::Cloned);
        displaced.members[2].hindrance = Some(Hindrance::Displaced);
        assert_eq!(zones(&[whole], Operation::BlindRelease), Vec::<String>::new());
        for layout in [[fenced], [displaced]] {
            assert_eq!(zones(&layout, Operation::BlindRelease), ["aws/a", "gcp/a"]);
            assert_eq!(zones(&layout, Operation::Enrolment), ["aws/a", "gcp/a"]);
            assert_eq!(zones(&layout, Operation::Revocation), ["aws/a", "gcp/a"]);
            assert_eq!(providers_that_stop_opening(&layout), ["aws", "gcp"]);
        }
    }

    #[test]
    fn the_command_line_and_the_nodes_refuse_the_same_layouts() {
        let node = |number: usize| NodeId::from_bytes([u8::try_from(number).expect("small"); 32]);
        let mut refused = 0;
        for (own, assigned) in [None, Some(0)].into_iter().flat_map(|own| (0..3_usize.pow(6)).map(move |at| (own, at)))
        {
            let provider =
                |number: usize| ["a", "b", "c"][assigned / 3_usize.pow(u32::try_from(number).expect("small")) % 3];
            let placement = |number: usize| Placement {
                node: node(number),
                sealing: [0; 32],
                zone: format!("{}/z", provider(number)),
                provider: provider(number).to_owned(),
                lessee: true,
                own: own == Some(number),
            };
            let placed: BTreeMap<NodeId, Placement> = (0..6).map(|number| (node(number), placement(number))).collect();
            // One committee, two disjoint ones, and two that share a custodian.
            for layout in [&[&[0, 1, 2, 3, 4][..]][..], &[&[0, 1, 2], &[3, 4, 5]], &[&[0, 1, 2], &[2, 3, 4]]] {
                let spec = |members: &&[usize]| CommitteeSpec {
                    members: members.iter().map(|number| node(*number)).collect(),
                    threshold: 2,
                    faults: 0,
                };
                let specs: Vec<CommitteeSpec> = layout.iter().map(spec).collect();
                let committees: Vec<Committee> = specs
                    .iter()
                    .map(|spec| Committee::of(spec, |id| Member::new(*id, id.to_string(), placed.get(id))))
                    .collect();
                let accepted = own.iter().map(|_| "b".to_owned()).collect();
                let by_nodes = lone_provider(&RootSpec::from(specs.clone()), &placed, &accepted);
                let by_us = match check(&specs, &committees, &accepted) {
                    Err(LayoutError::OneProvider { provider, .. }) => Some(provider),
                    other => other.map(|()| None).expect("sound numbers"),
                };
                refused += usize::from(by_us.is_some());
                assert_eq!(by_us, by_nodes.map(|lone| lone.provider), "{committees:?}");
            }
        }
        assert!(refused > 0);
    }

    #[test]
    fn ways_to_choose_are_counted() {
        assert_eq!((choose(5, 3), choose(5, 2), choose(5, 5), choose(3, 4)), (10, 10, 1, 0));
        assert_eq!(choose(63, 31), 916_312_070_471_295_267);
    }
}
