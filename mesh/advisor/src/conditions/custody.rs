//! The conditions of custodians, lessees and tokens. They put the [`Situation`] into words.

use std::collections::BTreeSet;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::layout::providers_that_open_alone;
use keymesh_mesh::state::tenant::{EditionDelay, Root};
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::count;

use super::tenant::some_of;
use crate::situation::{Committee, Custody, Hindrance, Need, Operation, Part, RootFacts, Situation, Surroundings};

/// Returns the first committee that has too few custodians for an operation. A frozen one has its own condition.
fn short_committee(situation: &Situation, operation: Operation) -> Option<(&RootFacts, usize, Need<'_>)> {
    situation.needs(operation).into_iter().find_map(|need| match need.part {
        Part::Committee(root, place) if need.spare().is_none() && !root.committees[place].is_frozen => {
            Some((root, place, need))
        }
        _ => None,
    })
}

/// Too few custodians answer to open keys.
pub(super) fn too_few(_: &TenantState, situation: &Situation) -> Option<String> {
    let (root, _, need) = short_committee(situation, Operation::BlindRelease)?;
    let numbers = describe(situation, &need);
    Some(match root.id.filter(|_| situation.roots().len() > 1) {
        Some(root) => format!("for root_{}…, {numbers}", root.short()),
        None => numbers,
    })
}

/// Keys open only because custodians run that are declared lost.
pub(super) fn returned(_: &TenantState, situation: &Situation) -> Option<String> {
    let depends = |committee: &&Committee| committee.spare(Operation::BlindRelease).is_none();
    let members = situation.committees().filter(depends).flat_map(|committee| &committee.members);
    let names = BTreeSet::from_iter(members.filter(|member| member.has_returned).map(|member| member.name.clone()));
    some_of(names.into_iter().collect()).filter(|_| situation.shortfall(Operation::BlindRelease).is_none())
}

/// Too few custodians answer to open the older versions under a retired root.
pub(super) fn closed_old_versions(_: &TenantState, situation: &Situation) -> Option<String> {
    situation.shortfall(Operation::OldRelease).map(|need| describe(situation, &need))
}

/// Keys open, but too few custodians answer to count approvals.
pub(super) fn uncounted_approvals(_: &TenantState, situation: &Situation) -> Option<String> {
    let is_relevant = situation.keys.need_approvals && situation.shortfall(Operation::BlindRelease).is_none();
    situation.shortfall(Operation::ApprovedRelease).filter(|_| is_relevant).map(|need| describe(situation, &need))
}

/// The keys of a hardware term are out of reach.
pub(super) fn no_hardware_term(_: &TenantState, situation: &Situation) -> Option<String> {
    let is_lacking = |need: &Need<'_>| matches!(need.part, Part::Token(..)) && need.spare().is_none();
    situation.needs(Operation::BlindRelease).into_iter().find(is_lacking).map(|need| describe(situation, &need))
}

/// A release got no lease or too few partials although enough custodians are connected.
pub(super) fn no_lease(state: &TenantState, around: &Surroundings) -> Option<String> {
    let is_unexplained = || too_few(state, &Situation::of_tenant(state, around)).is_none();
    (around.without_lease.contains(&state.tenant) && is_unexplained()).then(String::new)
}

/// The tenant has leased keys, and no node can release them.
pub(super) fn no_lessee(_: &TenantState, situation: &Situation) -> Option<String> {
    let is_lacking =
        |need: &Need<'_>| situation.keys.has_leased && need.part == Part::Lessees && need.spare().is_none();
    situation.needs(Operation::LeasedRelease).into_iter().find(is_lacking).map(|need| describe(situation, &need))
}

/// Too few custodians answer to agree on changes, although keys are released.
pub(super) fn stuck_changes(_: &TenantState, situation: &Situation) -> Option<String> {
    situation.needs(Operation::RightsChange).into_iter().find_map(|need| match need.part {
        Part::Committee(root, place)
            if need.spare().is_none() && root.committees[place].spare(Operation::BlindRelease).is_some() =>
        {
            Some(describe(situation, &need))
        }
        _ => None,
    })
}

/// The loss of one more custodian stops releases, although the committee was planned to survive it.
pub(super) fn no_spare(state: &TenantState, around: &Surroundings) -> Option<String> {
    let situation = Situation::of_tenant(state, around);
    if too_few(state, &situation).is_some() {
        return None;
    }
    situation.needs(Operation::BlindRelease).into_iter().find_map(|need| {
        let Part::Committee(facts, place) = need.part else { return None };
        let (root, committee) = (state.roots.get(&facts.id?)?, &facts.committees[place]);
        // The share of an earlier epoch is no reserve.
        let lacks_share =
            |node| !root.committees[place].holders.contains(&node) || around.without_share.contains(&(node, root.id));
        let able = committee.without(|member| lacks_share(member.node)).able_for(Operation::BlindRelease);
        let need = Need { able, ..need };
        let is_planned =
            committee.members.len() > need.needed && !committee.is_frozen && facts.custody != Custody::Lost;
        (is_planned && need.able <= need.needed).then(|| describe(&situation, &need))
    })
}

/// The failure of one zone stops key releases that work while all nodes run.
pub(super) fn one_zone(state: &TenantState, _: &Surroundings) -> Option<String> {
    let situation = Situation::of_tenant(state, &Surroundings::of_document(state, &Default::default()));
    // Without enough custodians, as after a restore, no zone is the cause.
    let working = situation.releases().filter(|release| situation.shortfall(*release).is_none());
    let zones = BTreeSet::from_iter(working.flat_map(|release| situation.tolerance(release).stopped_by_zones));
    some_of(zones.into_iter().collect())
}

/// A provider has enough shares to open a root alone. Without the admins' acceptance, that happens only if they place a
/// custodian again with other facts.
pub(super) fn one_provider(state: &TenantState, _: &Surroundings) -> Option<String> {
    let of_root = |root: &Root| {
        let committees: Vec<_> = root.committees.iter().map(|committee| &committee.spec).collect();
        // A displaced custodian's disk stays with its provider, which the state no longer shows.
        let may_open = |provider: &&String| {
            let may_have =
                |node: &&NodeId| state.nodes.get(*node).is_none_or(|at| !at.own && at.provider == **provider);
            committees.iter().all(|spec| spec.members.iter().filter(may_have).count() >= spec.threshold.into())
        };
        let accepted = state.accepted_providers.iter().filter(may_open).map(String::as_str);
        Vec::from_iter(providers_that_open_alone(&committees, &state.nodes).into_iter().chain(accepted))
    };
    let providers: BTreeSet<&str> = state.live_roots().flat_map(of_root).collect();
    let describe = |provider: &str| match state.accepted_providers.contains(provider) {
        true => format!("{provider}, which the admins accepted"),
        false => format!("{provider}, which the admins did not accept"),
    };
    some_of(providers.into_iter().map(describe).collect())
}

/// Custodians have not taken over set secrets, or not created those of their own edition.
pub(super) fn missing_set_secrets(state: &TenantState, around: &Surroundings) -> Option<String> {
    let of_root = |root: &Root| {
        let mut awaited = state.custodians_without_used_secrets(root);
        match state.edition_delay(&root.id) {
            Some(EditionDelay::HolderCards) => return Some("the recovery holders need new cards".to_owned()),
            Some(EditionDelay::Custodians(more)) => awaited.extend(more),
            None => {}
        }
        (!awaited.is_empty()).then(|| format!("waiting for {}", around.name_all(&awaited)))
    };
    some_of(state.kept_roots().filter_map(of_root).collect())
}

/// Describes how many nodes of a group can contribute, and names the others with their reasons.
pub(super) fn describe(situation: &Situation, Need { part, able, needed }: &Need<'_>) -> String {
    match *part {
        Part::Committee(root, place) => {
            let members = count(root.committees[place].members.len(), "custodian");
            let hindered = Hindrance::name_all(root.committees.iter().flat_map(|committee| &committee.members));
            [vec![format!("{able} of {members} can contribute, and {needed} are needed")], hindered].concat().join("; ")
        }
        Part::Token(_, name) => format!("hardware term {name}"),
        Part::Lessees => Hindrance::name_all(situation.nodes().filter(|node| node.is_lessee)).join("; "),
        Part::Voters | Part::Writers => format!("{able} can contribute, and {needed} are needed"),
    }
}
