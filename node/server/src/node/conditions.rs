//! The conditions of a node at this moment, and what they are computed from.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::list::{NO_LEASE, NOT_SERVING};
use keymesh_advisor::conditions::{self, Finding, NodeFacts, PublicCondition};
use keymesh_advisor::situation::Surroundings;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::view::View;
use keymesh_wire::ids::NodeId;

use super::Node;
use crate::clock;

/// Returns the conditions for a status. Those that decide about releases are computed now: alerts wait until a condition has
/// lasted, but a script that has just stopped a node must not be told that machines get their keys.
pub fn present(node: &Node, view: &View) -> Vec<PublicCondition> {
    let around = surroundings(node, view);
    // No restore places a retired tenant on the new nodes, which still have to say that it needs none.
    let ended =
        view.tenants.keys().filter_map(|id| Some(view.tenant(id)?.tenant())).filter(|tenant| tenant.has_ended());
    let tenants = served_tenants(view).filter(|tenant| !tenant.has_ended()).chain(ended);
    let mut found: Vec<Finding> = tenants.flat_map(|tenant| conditions::of_releases(tenant, &around)).collect();
    let of_node = conditions::of_node(&NodeFacts { not_serving: node.not_serving_reason(), ..NodeFacts::default() });
    found.extend(of_node.into_iter().filter(|finding| finding.condition.code == NOT_SERVING));
    let mut all = Vec::clone(&node.health.conditions());
    all.retain(|lasting| !conditions::decides_releases(lasting.condition) && lasting.condition.code != NOT_SERVING);
    all.retain(|lasting| lasting.condition.code != NO_LEASE || !around.without_lease.is_empty());
    all.extend(conditions::public(&found));
    all.sort_by_key(|one| one.condition.place());
    all
}

/// Returns the tenants that this node can read, and for which it counts.
pub(crate) fn served_tenants(view: &View) -> impl Iterator<Item = &TenantState> {
    let readable = view.tenants.values().filter(|held| held.above.is_none() && view.members.contains_key(&view.me));
    readable.map(|held| held.tenant()).filter(|tenant| view.counts(tenant, &view.me))
}

/// Returns the [served tenants](served_tenants) whose keys need ciphertexts that this node lacks.
pub(crate) fn lacking_ciphertexts(view: &View) -> impl Iterator<Item = &TenantState> {
    served_tenants(view)
        .filter(|tenant| view.tenant(&tenant.tenant).is_some_and(|held| held.missing_ciphertexts().next().is_some()))
}

/// Returns what this node knows besides the state of documents.
pub(crate) fn surroundings(node: &Node, view: &View) -> Surroundings {
    let up: BTreeSet<NodeId> = node.peers.up().into_iter().chain(node.relayed()).chain([node.me]).collect();
    let placed = view.tenants.values().flat_map(|held| held.tenant().nodes.keys());
    let removed = up.iter().chain(placed).copied().filter(|id| !view.members.contains_key(id)).collect();
    let boot = clock::now().boot;
    Surroundings {
        is_assumed: false,
        now: clock::wall(),
        hindered: BTreeMap::new(),
        removed,
        backed_up: node.backups.reach().map(|reach| (node.me, reach)).into_iter().collect(),
        levels: node.peers.levels(),
        up,
        names: view.members.iter().map(|(node, card)| (*node, card.name.clone())).collect(),
        reasons: BTreeMap::new(),
        without_share: BTreeSet::new(),
        without_token: token_trouble(node).map(|_| node.me).into_iter().collect(),
        without_lease: &node.health.missed_leases.tenants(boot) | &node.health.missed_quorums.tenants(boot),
        locked_out: node.audit.lockouts.tenants(view, clock::wall()),
    }
}

pub(crate) fn token_trouble(node: &Node) -> Option<String> {
    node.hardware.as_ref().and_then(|token| token.trouble())
}
