//! The nodes on which a tenant was placed before. They may have its audit records and ciphertexts.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CustodyClass, Placement};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::changes::endorsements;
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::natural_order::natural_key;
use crate::text::time::moment;

/// A former node whose log was not read, and the period in which it could release the tenant's keys.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct MissingLog {
    node: NodeId,
    name: String,
    since: WallTime,
    until: WallTime,
}

/// The time from a node's first placement to its last displacement.
#[derive(Default)]
struct Stay {
    since: WallTime,
    left: WallTime,
    could_lease: bool,
    is_displaced: bool,
}

/// Returns the former nodes, with the time at which they left.
pub fn of(document: &Document, tenant: &TenantState) -> BTreeMap<NodeId, WallTime> {
    stays(document, tenant).into_iter().map(|(node, stay)| (node, stay.left)).collect()
}

fn stays(document: &Document, tenant: &TenantState) -> BTreeMap<NodeId, Stay> {
    let (mut stays, mut restores) = (BTreeMap::<NodeId, Stay>::new(), BTreeSet::new());
    let endorsed = endorsements(document, &Names::default());
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    for statement in statements.filter(|statement| !document.is_invalid(&statement.id())) {
        let (id, time) = (statement.id(), statement.time());
        let mut place = |placed: &Placement| {
            let stay = stays.entry(placed.node).or_insert(Stay { since: time, ..Stay::default() });
            (stay.could_lease, stay.is_displaced) = (stay.could_lease || placed.lessee, false);
        };
        match statement.body() {
            Some(Body::TenantGenesis(genesis)) => genesis.nodes.iter().for_each(place),
            Some(Body::PlaceNode(placed)) => place(placed),
            Some(Body::DisplaceNode(node)) => {
                // A node without a placement came with a restore.
                let since = restores.first().copied().unwrap_or_default();
                let stay = stays.entry(*node).or_insert(Stay { since, could_lease: true, ..Stay::default() });
                // It serves until enough admins have agreed.
                let agreed = endorsed.get(&id).into_iter().flatten().map(|endorsement| endorsement.time);
                (stay.left, stay.is_displaced) = (agreed.fold(time.max(stay.left), WallTime::max), true);
            }
            Some(Body::Restore(_)) => _ = restores.insert(time),
            _ => {}
        }
    }
    stays.retain(|node, _| !tenant.nodes.contains_key(node));
    // A restore replaces all nodes without displacing them.
    for stay in stays.values_mut().filter(|stay| !stay.is_displaced) {
        stay.left = stay.left.max(restores.last().copied().unwrap_or_default());
    }
    stays
}

/// Returns the nodes that could release keys in this period and whose log was not read.
pub(crate) fn without_log(
    document: &Document,
    tenant: &TenantState,
    names: &Names,
    (since, until): (WallTime, Option<WallTime>),
    has_log: impl Fn(&NodeId) -> bool,
) -> Vec<MissingLog> {
    // A node may not learn that it has left, and then uses its leases until they end.
    let leases = tenant.keyrings.values().filter_map(|keyring| {
        if let CustodyClass::Leased { lease, .. } = &keyring.class { Some(*lease) } else { None }
    });
    let lease = leases.max().unwrap_or(Millis(0));
    let log = |(node, stay): (NodeId, Stay)| {
        let until = if stay.could_lease { stay.left.plus(lease) } else { stay.left };
        MissingLog { node, name: names.name(&node), since: stay.since, until }
    };
    let mut missing: Vec<MissingLog> = stays(document, tenant).into_iter().map(log).collect();
    missing.retain(|log| {
        log.until >= since.max(log.since) && until.is_none_or(|until| log.since < until) && !has_log(&log.node)
    });
    missing.sort_by_cached_key(|log| natural_key(log.name.as_str()));
    missing
}

/// Returns the note that records of these nodes may be missing.
pub fn note(logs: &[MissingLog]) -> Option<String> {
    let period = |log: &MissingLog| format!("{} from {} to {}", log.name, moment(log.since), moment(log.until));
    (!logs.is_empty()).then(|| {
        format!(
            "records of former nodes are missing unless another node has a copy: {}; see `keymesh audit save --help`",
            list_words(&logs.iter().map(period).collect::<Vec<_>>())
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenant::placement::placement;
    use crate::testing::document::TestDocument;
    use crate::testing::values::node_card;

    #[test]
    fn a_log_is_missing_from_the_placement_until_admins_agreed_to_the_displacement() {
        let (mut tenant, card) = (TestDocument::tenant(2), node_card(9));
        for (time, body) in [(1000, Body::PlaceNode(placement(&card, true))), (2000, Body::DisplaceNode(card.node))] {
            let proposed = tenant.sign_at("ann", time, &body);
            tenant.sign_at("bob", time + 500, &Body::Endorse(proposed));
        }
        let missing = |since, until| {
            let period = (WallTime(since), Some(WallTime(until)));
            let logs = without_log(&tenant.document, tenant.state(), &Names::default(), period, |_| false);
            logs.first().map(|log| (log.since.0, log.until.0))
        };
        assert_eq!([missing(0, 1001), missing(2400, 9000)], [Some((1000, 2500)); 2]);
        assert_eq!([missing(0, 1000), missing(2501, 9000)], [None; 2]);
    }
}
