//! Computes who could open a root: refuses unsafe layouts before a root is proposed, and provides the numbers for trust
//! reports.
//!
//! Implements the layout part of I1: a root that one provider could open alone is refused, unless that provider holds
//! fewer shares than the threshold in another required committee, or the admins accepted it. The tenant's own hardware does
//! not count as a provider's. All functions are pure and work on a proposed or existing layout.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::words;
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, CommitteeSpec, Placement};
use keymesh_wire::ids::NodeId;
use keymesh_wire::limits;
use keymesh_wire::quorum::{ImpossibleCommittee, Quorum};

use super::fault_tolerance::SMALLEST;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::list_words;
use crate::text::names::Names;

/// The zone and provider of displaced custodians, which a tenant's state lacks. No provider can have this name.
const UNKNOWN: &str = "(unknown)";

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

/// A committee with the known facts about its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committee {
    /// Members in the order of their shares.
    pub members: Vec<Member>,
    /// The number of members that have to act.
    pub threshold: usize,
    /// The number of members that may be faulty.
    pub faults: usize,
}

/// A custodian with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub node: NodeId,
    pub name: String,
    pub zone: String,
    pub provider: String,
    /// True if the hardware belongs to the tenant itself.
    pub own: bool,
    /// True if it is still a node of both the tenant and the mesh. Otherwise its share cannot be used.
    pub placed: bool,
    /// True if two machines used its identity.
    pub fenced: bool,
}

impl Member {
    /// Returns true if the custodian can use its share and vote, provided that it runs.
    pub(crate) fn can_contribute(&self) -> bool {
        self.obstacle().is_none()
    }

    /// Says why the custodian cannot contribute.
    pub(crate) fn obstacle(&self) -> Option<&'static str> {
        match (self.fenced, self.placed) {
            (true, _) => Some("permanently fenced"),
            (false, false) => Some("displaced or removed"),
            (false, true) => None,
        }
    }

    /// Returns true if the provider can read what the custodian stores.
    pub(crate) fn is_exposed_to(&self, provider: &str) -> bool {
        !self.own && self.provider == provider
    }
}

impl Committee {
    /// Creates a committee from its proposal and the tenant's records of its members. Only a whole state shows which of them are
    /// fenced.
    pub fn in_tenant(spec: &CommitteeSpec, tenant: &PartialState, names: &Names) -> Self {
        let mut committee = Self::of(spec, tenant.nodes(), |node| names.name(node));
        for member in &mut committee.members {
            member.placed &= !names.is_removed(&member.node);
            member.fenced = tenant.whole().is_some_and(|whole| whole.cloned.contains(&member.node));
        }
        committee
    }

    /// Adds the last locations of displaced members, because their providers may still have their disks.
    pub(crate) fn with_former_locations(mut self, document: &Document) -> Self {
        let (graph, authority) = (document.graph(), document.authority());
        for member in self.members.iter_mut().filter(|member| member.provider == UNKNOWN) {
            let effective = graph.frame().iter().filter(|index| authority.is_effective(**index));
            let mut placements = effective.flat_map(|index| match graph.entries()[*index].statement.body() {
                Some(Body::TenantGenesis(genesis)) => genesis.nodes.as_slice(),
                Some(Body::PlaceNode(placement)) => std::slice::from_ref(placement),
                _ => &[],
            });
            if let Some(last) = placements.rfind(|placement| placement.node == member.node) {
                (member.zone, member.provider, member.own) = (last.zone.clone(), last.provider.clone(), last.own);
            }
        }
        self
    }

    fn of(spec: &CommitteeSpec, nodes: &BTreeMap<NodeId, Placement>, name: impl Fn(&NodeId) -> String) -> Self {
        let member = |node: &NodeId| {
            let facts = nodes.get(node);
            let unknown = || UNKNOWN.to_owned();
            Member {
                node: *node,
                name: name(node),
                zone: facts.map_or_else(unknown, |facts| facts.zone.clone()),
                provider: facts.map_or_else(unknown, |facts| facts.provider.clone()),
                own: facts.is_some_and(|facts| facts.own),
                placed: facts.is_some(),
                fenced: false,
            }
        };
        Self {
            members: spec.members.iter().map(member).collect(),
            threshold: usize::from(spec.threshold),
            faults: usize::from(spec.faults),
        }
    }

    /// Groups the shares by a property of their holders, for example by provider.
    pub(crate) fn shares_by(&self, of: impl Fn(&Member) -> &str) -> BTreeMap<String, Vec<String>> {
        let mut shares: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &self.members {
            shares.entry(of(member).to_owned()).or_default().push(member.name.clone());
        }
        shares
    }

    /// Returns the names of the members whose shares a provider can read.
    pub(crate) fn exposed_to(&self, provider: &str) -> Vec<String> {
        let exposed = self.members.iter().filter(|member| member.is_exposed_to(provider));
        exposed.map(|member| member.name.clone()).collect()
    }

    /// Returns its members' names, in the order of their shares.
    pub fn names(&self) -> Vec<String> {
        self.members.iter().map(|member| member.name.clone()).collect()
    }

    /// Describes its members by the owners of their hardware: `the 5 of aws`, `5 at aws, azure and gcp`.
    pub fn whose(&self) -> String {
        words::whose(self.members.iter().map(|member| member.provider.as_str()))
    }

    /// Describes what opens it: `3 of the 5 of aws`, `3 of 5 at aws, azure and gcp`.
    pub(crate) fn phrase(&self) -> String {
        format!("{} of {}", self.threshold, self.whose())
    }

    /// Returns how many of its members are enough for each purpose.
    pub fn quorum(&self) -> Quorum {
        Quorum { members: self.members.len(), threshold: self.threshold, faults: self.faults }
    }

    /// Counts the members that still contribute if these have failed.
    fn without(&self, has_failed: impl Fn(&Member) -> bool) -> usize {
        self.members.iter().filter(|member| member.can_contribute() && !has_failed(member)).count()
    }

    fn without_zone(&self, zone: &str) -> usize {
        self.without(|member| member.zone == zone)
    }

    fn held_by(&self, providers: &BTreeSet<&str>) -> usize {
        self.members.iter().filter(|member| providers.contains(member.provider.as_str())).count()
    }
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

/// Returns the providers that hold a threshold of every committee.
pub fn providers_that_open_alone(committees: &[Committee]) -> Vec<String> {
    let opens = |provider: &&str| {
        committees.iter().all(|committee| committee.exposed_to(provider).len() >= committee.threshold)
    };
    providers(committees).into_iter().filter(opens).map(str::to_owned).collect()
}

/// Says that these providers can open a root alone. `root` names it.
pub(crate) fn open_alone_words(providers: &[String], root: &str) -> String {
    let known = Vec::from_iter(providers.iter().filter(|provider| *provider != UNKNOWN).cloned());
    match known.is_empty() {
        true => {
            format!("it is not known whether one provider can open {root} alone, because its custodians were displaced")
        }
        false => format!("{} can open {root} alone", list_words(&known)),
    }
}

/// Returns the custodians on the tenant's own hardware, if they hold a threshold of every committee.
pub(crate) fn own_custodians_that_open_alone(committees: &[Committee]) -> Option<Vec<String>> {
    let own = |committee: &Committee| -> Vec<String> {
        committee.members.iter().filter(|member| member.own).map(|member| member.name.clone()).collect()
    };
    let opens =
        !committees.is_empty() && committees.iter().all(|committee| own(committee).len() >= committee.threshold);
    opens.then(|| {
        let mut names: Vec<String> = committees.iter().flat_map(own).collect();
        names.sort();
        names.dedup();
        names
    })
}

/// Returns the smallest sets of providers that together hold a threshold of every committee. Considers at most 12
/// providers.
pub fn provider_sets_that_open(committees: &[Committee]) -> Vec<Vec<String>> {
    let all: Vec<&str> = providers(committees).into_iter().take(12).collect();
    let mut minimal: Vec<BTreeSet<&str>> = Vec::new();
    let mut sets: Vec<BTreeSet<&str>> = (1u32..1 << all.len())
        .map(|bits| {
            all.iter().enumerate().filter(|(place, _)| bits & (1 << place) != 0).map(|(_, name)| *name).collect()
        })
        .collect();
    sets.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    for set in sets {
        if opens(committees, &set) && !minimal.iter().any(|smaller| smaller.is_subset(&set)) {
            minimal.push(set);
        }
    }
    minimal.into_iter().map(|set| set.into_iter().map(str::to_owned).collect()).collect()
}

/// Returns the zones whose loss leaves fewer custodians than the threshold in a committee.
pub(crate) fn zones_that_stop_opening(committees: &[Committee]) -> Vec<String> {
    zones(committees, |committee, zone| committee.without_zone(zone) < committee.threshold)
}

/// Returns the zones whose loss leaves too few custodians in a committee to fix an enrolment.
pub(crate) fn zones_that_stop_enrolment(committees: &[Committee]) -> Vec<String> {
    zones(committees, |committee, zone| committee.without_zone(zone) < committee.quorum().to_enrol())
}

/// Returns the providers whose loss leaves fewer custodians than the threshold in a committee.
pub(crate) fn providers_that_stop_opening(committees: &[Committee]) -> Vec<String> {
    let stops = |provider: &&str| {
        committees
            .iter()
            .any(|committee| committee.without(|member| member.provider == *provider) < committee.threshold)
    };
    providers(committees).into_iter().filter(stops).map(str::to_owned).collect()
}

/// Returns the sorted names of the custodians that meet a condition.
pub(crate) fn members_that(committees: &[Committee], meets: impl Fn(&Member) -> bool) -> Vec<String> {
    let members = committees.iter().flat_map(|committee| &committee.members);
    let names: BTreeSet<&String> = members.filter(|member| meets(member)).map(|member| &member.name).collect();
    names.into_iter().cloned().collect()
}

/// Lists custodians that cannot contribute with the reasons: `n2 and n3 (permanently fenced)`.
pub(crate) fn with_obstacles<'m>(members: impl IntoIterator<Item = &'m Member>) -> String {
    let mut names: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (member, obstacle) in members.into_iter().filter_map(|member| Some((member, member.obstacle()?))) {
        names.entry(obstacle).or_default().push(member.name.clone());
    }
    list_words(&Vec::from_iter(names.iter().map(|(obstacle, names)| format!("{} ({obstacle})", list_words(names)))))
}

/// Returns the custodians that hold shares of more than one committee.
pub(crate) fn custodians_of_several(committees: &[Committee]) -> Vec<String> {
    let mut seats: BTreeMap<NodeId, (usize, &str)> = BTreeMap::new();
    for member in committees.iter().flat_map(|committee| &committee.members) {
        seats.entry(member.node).or_insert((0, &member.name)).0 += 1;
    }
    let mut names: Vec<String> =
        seats.values().filter(|(seats, _)| *seats > 1).map(|(_, name)| (*name).to_owned()).collect();
    names.sort();
    names
}

/// Describes what opens a root: `3 of the 5 of aws AND 2 of the 3 of own`.
pub fn phrase(committees: &[Committee]) -> String {
    words::all_committees(
        &committees.iter().map(|committee| (committee.phrase(), committee.names())).collect::<Vec<_>>(),
    )
}

/// Returns the zones whose loss leaves too few custodians in every committee to make a revocation effective.
pub(crate) fn zones_that_delay_revocation(committees: &[Committee]) -> Vec<String> {
    let names: BTreeSet<&str> = committees.iter().flat_map(|committee| &committee.members).map(|m| &*m.zone).collect();
    let delayed =
        |zone: &&str| committees.iter().all(|committee| committee.without_zone(zone) < committee.quorum().to_deny());
    names.into_iter().filter(delayed).map(str::to_owned).collect()
}

fn zones(committees: &[Committee], stops: impl Fn(&Committee, &str) -> bool) -> Vec<String> {
    let names: BTreeSet<&str> = committees.iter().flat_map(|committee| &committee.members).map(|m| &*m.zone).collect();
    let stopped = |zone: &&str| committees.iter().any(|committee| stops(committee, zone));
    names.into_iter().filter(stopped).map(str::to_owned).collect()
}

fn providers(committees: &[Committee]) -> BTreeSet<&str> {
    committees.iter().flat_map(|committee| &committee.members).map(|member| member.provider.as_str()).collect()
}

fn opens(committees: &[Committee], providers: &BTreeSet<&str>) -> bool {
    !committees.is_empty() && committees.iter().all(|committee| committee.held_by(providers) >= committee.threshold)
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
    use keymesh_mesh::state::layout::lone_provider;
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::RootSpec;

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

    const DEMO: [&str; 5] = ["aws/a", "aws/b", "gcp/a", "gcp/b", "azure/a"];

    #[test]
    fn three_of_five_over_three_clouds_survives_the_loss_of_any_zone() {
        let demo = [committee(&DEMO, 3, 1)];
        assert_eq!(checked(&demo), Ok(()));
        assert_eq!(zones_that_stop_opening(&demo), Vec::<String>::new());
        assert_eq!(zones_that_stop_enrolment(&demo), Vec::<String>::new());
        assert_eq!(zones_that_delay_revocation(&demo), Vec::<String>::new());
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
        assert_eq!(zones_that_stop_enrolment(std::slice::from_ref(&first)), Vec::<String>::new());
        assert_eq!(zones_that_stop_enrolment(&[first.clone(), second.clone()]), ["own/a", "own/b", "own/c"]);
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
        assert_eq!(zones_that_stop_opening(&layout), ["aws/a"]);
        assert_eq!(zones_that_delay_revocation(&layout), ["aws/a"]);
    }

    #[test]
    fn a_fenced_or_displaced_custodian_does_not_help_to_survive_a_loss() {
        let whole = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let (mut fenced, mut displaced) = (whole.clone(), whole.clone());
        (fenced.members[2].fenced, displaced.members[2].placed) = (true, false);
        assert_eq!(zones_that_stop_opening(&[whole]), Vec::<String>::new());
        for layout in [[fenced], [displaced]] {
            assert_eq!(zones_that_stop_opening(&layout), ["aws/a", "gcp/a"]);
            assert_eq!(zones_that_stop_enrolment(&layout), ["aws/a", "gcp/a"]);
            assert_eq!(zones_that_delay_revocation(&layout), ["aws/a", "gcp/a"]);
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
                let committees: Vec<Committee> =
                    specs.iter().map(|spec| Committee::of(spec, &placed, ToString::to_string)).collect();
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
