//! Decides which restored nodes may lease keyrings. A provider that the admins had excluded stays excluded.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, NodeCard, Placement};
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::shell_word;

use crate::session::connect::FetchedDocument;
use crate::session::env::Env;
use crate::text::format::printable;
use crate::warning::WarningKind;

/// Returns the new nodes that must not lease.
pub(super) fn without_leases(document: &Document, cards: &[NodeCard]) -> BTreeSet<NodeId> {
    let Some(tenant) = document.tenant() else { return BTreeSet::new() };
    let previous: Vec<&Placement> = tenant.nodes.values().collect();
    // After the restore, the previous nodes are gone, but a placement may still need endorsements.
    let proposed = Proposal::all_decisions(document).filter_map(|(_, decision)| match decision {
        Body::PlaceNode(placement) if !placement.lessee => Some(placement.node),
        _ => None,
    });
    let excluded = cards.iter().filter(|card| is_excluded(&previous, &card.zone, &card.provider));
    excluded.map(|card| card.node).chain(proposed).collect()
}

/// Returns true if the previous nodes in this zone, or else at this provider, included no lessee.
fn is_excluded(previous: &[&Placement], zone: &str, provider: &str) -> bool {
    let in_zone = previous.iter().filter(|one| one.zone == zone).map(|one| one.lessee).max();
    let at_provider = previous.iter().filter(|one| one.provider == provider).map(|one| one.lessee).max();
    in_zone.or(at_provider) == Some(false)
}

/// Tells the admin of a tenant with exclusions which new nodes will lease.
pub(super) fn note_nodes_without_leases(env: &Env, held: &FetchedDocument, cards: &[NodeCard]) {
    let (tenant, excluded) = (held.tenant(), without_leases(&held.document, cards));
    for card in cards {
        let place = format!("keymesh tenant place {} --tenant {}", shell_word(&card.name), shell_word(&tenant.name));
        let (name, zone) = (&card.name, &card.zone);
        if excluded.contains(&card.node) {
            env.warn(WarningKind::LimitedEffect, printable(&format!(
                "{name} in {zone} will lease no keyrings, like the previous nodes there; to change that later: {place}"
            )));
        } else if tenant.nodes.values().any(|one| !one.lessee)
            && tenant.nodes.values().all(|one| one.provider != card.provider)
        {
            let what = format!(
                "{name} is at a new provider, and will lease keyrings; to prevent that before the root is recovered: {place} --no-lease"
            );
            env.warn(WarningKind::WiderAccess, printable(&what));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_leases_unless_its_zone_or_provider_was_excluded() {
        let previous = [("aws/a", false), ("gcp/a", true), ("gcp/b", false)].map(|(zone, lessee)| {
            let (node, provider) = (NodeId::from_bytes([1; 32]), zone[..3].to_owned());
            Placement { node, sealing: [1; 32], zone: zone.into(), provider, lessee, own: false }
        });
        let excluded = ["aws/a", "aws/z", "gcp/a", "gcp/b", "gcp/z", "ovh/a"]
            .map(|zone| is_excluded(&previous.each_ref(), zone, &zone[..3]));
        assert_eq!(excluded, [true, true, false, true, false, false]);
    }
}
