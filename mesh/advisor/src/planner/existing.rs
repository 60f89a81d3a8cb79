//! Chooses custodians among nodes that exist already, for `keymesh root create` without arguments.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{CommitteeSpec, Placement};

use super::answers::{Answers, FailureDomain, MAX_ZONES};
use super::layout::{self, Power, Zone};

/// What may fail while keys are released, and how many custodians may be dishonest, the best first. Changes survive the loss
/// of any one node.
const WISHES: [(FailureDomain, u8); 5] = [
    (FailureDomain::Provider, 1),
    (FailureDomain::Zone, 1),
    (FailureDomain::Zone, 0),
    (FailureDomain::Node, 1),
    (FailureDomain::Node, 0),
];

/// Returns the smallest committee among these nodes that fulfils the first possible of the wishes, or `None` if none
/// survives the loss of a node.
///
/// An `accepted` provider gets enough shares to open the root only if there is no other way. In each zone, earlier nodes are
/// preferred.
pub fn committee_among(nodes: &[&Placement], accepted: &BTreeSet<String>) -> Option<CommitteeSpec> {
    let groups = groups(nodes);
    let none = BTreeSet::new();
    let mut attempts = [&none, accepted].into_iter().flat_map(|accepted| WISHES.map(|wish| (accepted, wish)));
    attempts.find_map(|(accepted, (releases_survive, faults))| {
        let zone = |nodes: &Vec<&Placement>| Zone {
            name: nodes[0].zone.clone(),
            provider: nodes[0].provider.clone(),
            own: nodes.iter().all(|node| node.own),
            is_accepted: accepted.contains(&nodes[0].provider),
            nodes: Some(nodes.len()),
        };
        let wishes = Answers { releases_survive, dishonest_nodes: faults.into(), ..Answers::default() };
        let choice = layout::choose(&groups.iter().map(zone).collect::<Vec<_>>(), Power::Alone, &wishes)?;
        let chosen = groups.iter().zip(choice.custodians).flat_map(|(nodes, count)| &nodes[..count]);
        Some(CommitteeSpec { members: chosen.map(|placed| placed.node).collect(), threshold: choice.threshold, faults })
    })
}

/// Groups the nodes by zone. Of too many zones, keeps the first ones of each provider.
fn groups<'n>(nodes: &[&'n Placement]) -> Vec<Vec<&'n Placement>> {
    let mut providers: BTreeMap<&str, BTreeMap<&str, Vec<&Placement>>> = BTreeMap::new();
    for node in nodes {
        providers.entry(&node.provider).or_default().entry(&node.zone).or_default().push(node);
    }
    let mut zones: Vec<_> = providers.into_values().flat_map(|zones| zones.into_values().enumerate()).collect();
    zones.sort_by_key(|(place, _)| *place);
    zones.truncate(MAX_ZONES);
    zones.sort_by_key(|(_, nodes)| (nodes[0].provider.clone(), nodes[0].zone.clone()));
    zones.into_iter().map(|(_, nodes)| nodes).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::NodeId;

    use super::*;

    /// Returns the threshold, the faults and the custodians' places among nodes in these zones. `own/` is the tenant's.
    fn chosen(zones: &str, accepted: &[&str]) -> Option<(u8, u8, Vec<u8>)> {
        let placement = |(number, zone): (u8, &str)| Placement {
            node: NodeId::from_bytes([number; 32]),
            sealing: [0; 32],
            zone: zone.to_owned(),
            provider: zone.split('/').next().unwrap_or_default().to_owned(),
            lessee: true,
            own: zone.starts_with("own/"),
        };
        let nodes: Vec<Placement> = (0..).zip(zones.split(' ')).map(placement).collect();
        let accepted = accepted.iter().map(|name| (*name).to_owned()).collect();
        let spec = committee_among(&nodes.iter().collect::<Vec<_>>(), &accepted)?;
        Some((spec.threshold, spec.faults, spec.members.iter().map(|node| node.as_bytes()[0]).collect()))
    }

    #[test]
    fn usual_nodes_get_the_usual_committees() {
        assert_eq!(chosen("a/1 b/1 c/1", &[]), Some((2, 0, vec![0, 1, 2])));
        assert_eq!(chosen("a/1 a/1 b/1 b/1 c/1", &[]), Some((3, 1, vec![0, 1, 2, 3, 4])));
        assert_eq!(chosen("a/1 a/2 b/1 b/2 c/1", &[]), Some((3, 1, vec![0, 1, 2, 3, 4])), "any provider may fail");
        assert_eq!(chosen("a/1 a/1 b/1 b/1", &[]), Some((3, 1, vec![0, 1, 2, 3])));
        assert_eq!(chosen("a/1 a/1 b/1 c/1", &[]), Some((2, 0, vec![0, 2, 3])), "any zone may fail");
        assert_eq!(chosen("own/1 own/1 own/1", &[]), Some((2, 0, vec![0, 1, 2])));
        assert_eq!(chosen("a/1 b/1", &[]), None, "no node could fail");
    }

    #[test]
    fn a_provider_opens_alone_only_if_it_is_accepted_and_nothing_else_is_possible() {
        assert_eq!(chosen("a/1 a/2 a/3", &[]), None);
        assert_eq!(chosen("a/1 a/2 a/3", &["b"]), None);
        assert_eq!(chosen("a/1 a/2 a/3", &["a"]), Some((2, 0, vec![0, 1, 2])));
        assert_eq!(chosen("a/1 a/1 a/1 a/2 a/3", &["a"]), Some((2, 0, vec![0, 3, 4])));
        assert_eq!(chosen("a/1 a/2 a/3 a/4 b/1 c/1", &["a"]), chosen("a/1 a/2 a/3 a/4 b/1 c/1", &[]));
    }

    #[test]
    fn many_zones_of_one_provider_do_not_hide_the_others() {
        let zones: Vec<String> = (0..40).map(|zone| format!("a/{zone}")).chain(["b/1".into(), "c/1".into()]).collect();
        let (_, _, members) = chosen(&zones.join(" "), &[]).expect("possible");
        assert!(members.ends_with(&[40, 41]), "{members:?}");
    }
}
