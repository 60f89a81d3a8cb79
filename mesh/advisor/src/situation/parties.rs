//! Who could open a root: the layout half of I1.
//!
//! A party needs a threshold of every committee. The tenant's own hardware does not count as a provider's.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::RootCommittee;
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::ids::NodeId;

use super::{Committee, Member};

/// Returns the providers that hold a threshold of every committee.
pub fn providers_that_open_alone(committees: &[Committee]) -> Vec<String> {
    providers_with_any_sharing(&Vec::from_iter(committees.iter().map(|committee| vec![committee])))
}

/// Returns the providers that open a root alone, given all sharings of each committee that may still exist. A capsule needs
/// shares from one epoch of each committee, but the committees' epochs may differ.
pub fn providers_with_any_sharing(sharings: &[Vec<&Committee>]) -> Vec<String> {
    let opens = |provider: &&str| {
        sharings.iter().all(|ways| ways.iter().any(|one| one.exposed_to(provider).len() >= one.threshold))
    };
    providers(sharings.iter().flatten().copied()).into_iter().filter(opens).map(str::to_owned).collect()
}

/// Returns the earlier committees whose shares may be on the disks of lost custodians. These never confirm an erasure, but the
/// document counts their epoch as closed.
pub fn on_lost_disks<'c>(tenant: &TenantState, committee: &'c RootCommittee) -> Vec<&'c CommitteeSpec> {
    let is_listed =
        |spec: &CommitteeSpec| *spec == committee.spec || committee.past.iter().any(|past| past.spec == *spec);
    let lost = |spec: &CommitteeSpec| spec.members.iter().filter(|node| tenant.lost.contains(node)).count();
    committee.specs.iter().filter(|spec| !is_listed(spec) && lost(spec) >= spec.quorum().to_open()).collect()
}

/// Returns the custodians on the tenant's own hardware, if they hold a threshold of every committee.
pub fn own_custodians_that_open_alone(committees: &[Committee]) -> Option<Vec<String>> {
    let opens =
        |committee: &Committee| committee.members.iter().filter(|member| member.own).count() >= committee.threshold;
    (!committees.is_empty() && committees.iter().all(opens)).then(|| members_that(committees, |member| member.own))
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
        let held = |committee: &Committee| committee.members.iter().filter(|one| set.contains(&*one.provider)).count();
        let opens = committees.iter().all(|committee| held(committee) >= committee.threshold);
        if opens && !minimal.iter().any(|smaller| smaller.is_subset(&set)) {
            minimal.push(set);
        }
    }
    minimal.into_iter().map(|set| set.into_iter().map(str::to_owned).collect()).collect()
}

/// Returns the custodians that hold shares of more than one committee.
pub fn custodians_of_several(committees: &[Committee]) -> Vec<String> {
    let mut seats: BTreeMap<NodeId, usize> = BTreeMap::new();
    for member in committees.iter().flat_map(|committee| &committee.members) {
        *seats.entry(member.node).or_default() += 1;
    }
    members_that(committees, |member| seats[&member.node] > 1)
}

/// Returns the sorted names of the custodians that meet a condition.
pub fn members_that(committees: &[Committee], meets: impl Fn(&Member) -> bool) -> Vec<String> {
    let members = committees.iter().flat_map(|committee| &committee.members);
    let names: BTreeSet<&String> = members.filter(|member| meets(member)).map(|member| &member.name).collect();
    names.into_iter().cloned().collect()
}

/// Returns the providers of all custodians.
pub fn providers<'c>(committees: impl IntoIterator<Item = &'c Committee>) -> BTreeSet<&'c str> {
    committees.into_iter().flat_map(|committee| &committee.members).map(|member| member.provider.as_str()).collect()
}
