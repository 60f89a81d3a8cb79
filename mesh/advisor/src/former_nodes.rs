//! The nodes on which a tenant was placed before. They may have its audit records and ciphertexts.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CustodyClass, Placement};
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::list_words;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::names::Names;
use crate::natural_order::natural_key;
use crate::words::moment;

/// A former node whose log was not read, and the period in which it could release the tenant's keys.
#[derive(Debug, Clone, Serialize)]
pub struct MissingLog {
    pub node: NodeId,
    name: String,
    since: WallTime,
    pub until: WallTime,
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
    let frame = document.graph().frame().iter().map(|index| &document.graph().entries()[*index].statement);
    let statements = Vec::from_iter(frame.filter(|statement| !document.is_invalid(&statement.id())));
    let mut endorsed = BTreeMap::new();
    for statement in &statements {
        if let Some(Body::Endorse(target)) = statement.body() {
            endorsed.entry((*target, statement.author())).or_insert(statement.time());
        }
    }
    for statement in statements {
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
                let agreed = endorsed.iter().filter(|((target, _), _)| *target == id).map(|(_, time)| *time);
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
pub fn without_log(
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
    let note = |nodes| {
        format!(
            "records of former nodes are missing unless another node or an imported backup has a copy: {nodes}; see \
             `keymesh audit save --help` and `keymesh audit import --help`"
        )
    };
    periods(logs).map(note)
}

/// Names these nodes with their periods, unless there are none.
pub fn periods(logs: &[MissingLog]) -> Option<String> {
    let period = |log: &MissingLog| format!("{} from {} to {}", log.name, moment(log.since), moment(log.until));
    (!logs.is_empty()).then(|| list_words(&Vec::from_iter(logs.iter().map(period))))
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{DocumentBuilder, placement, who};

    use super::*;
    use crate::test_tenant::folded;

    #[test]
    fn a_log_is_missing_from_the_placement_until_admins_agreed_to_the_displacement() {
        let (mut builder, mut times) = (DocumentBuilder::tenant(&["ann", "bob"], 2), Vec::new());
        for body in [Body::PlaceNode(placement("n9")), Body::DisplaceNode(who("n9"))] {
            let proposed = builder.sign("ann", &body);
            builder.wait(Millis(500));
            let endorsed = builder.sign("bob", &Body::Endorse(proposed));
            times.extend([proposed, endorsed].map(|id| folded(&builder).graph().get(&id).expect("signed").time().0));
        }
        let (document, (placed, left)) = (folded(&builder), (times[0], times[3]));
        let missing = |since, until| {
            let (tenant, period) = (document.tenant().expect("a tenant"), (WallTime(since), Some(WallTime(until))));
            let logs = without_log(&document, tenant, &Names::default(), period, |_| false);
            logs.first().map(|log| (log.since.0, log.until.0))
        };
        assert_eq!([missing(0, placed + 1), missing(left - 100, 90_000)], [Some((placed, left)); 2]);
        assert_eq!([missing(0, placed), missing(left + 1, 90_000)], [None; 2]);
    }
}
