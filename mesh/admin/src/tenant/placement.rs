//! Places tenants on nodes.

use keymesh_wire::body::{NodeCard, Placement};

use crate::error::AdminError;
use crate::session::change_set::{ChangeSet, SubmitReport};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;

/// Sends statements that place nodes. Nodes that hold the tenant's data forward it to the new ones. A node of an
/// earlier version accepts the data only from a command that runs after its placement took effect.
pub(crate) fn send_placements(
    env: &Env,
    mut changes: ChangeSet,
    cards: &[NodeCard],
) -> Result<SubmitReport, AdminError> {
    let placed: Vec<&NodeCard> =
        cards.iter().filter(|card| changes.held.tenant().nodes.contains_key(&card.node)).collect();
    if placed.is_empty() {
        return changes.send(env, NodeSelection::All);
    }
    changes.also_to(placed.into_iter().flat_map(connect::doors_of));
    changes.send_everything(env)
}

/// Returns a node's placement, with the facts that the mesh has about the node.
pub fn placement(card: &NodeCard, lessee: bool) -> Placement {
    Placement {
        node: card.node,
        sealing: card.sealing,
        zone: card.zone.clone(),
        provider: card.provider.clone(),
        lessee,
        own: false,
    }
}
