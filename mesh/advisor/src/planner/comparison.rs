//! Compares the failures that a root survives before and after a change of its custodians.
//!
//! Both layouts count with all their custodians. So a layout that replaces a damaged one is compared with what the admins
//! had before the damage.

use std::collections::BTreeMap;

use keymesh_wire::body::{CommitteeSpec, Placement};
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::{count, list_words};

use crate::situation::{Committee, Member, Operation, Situation, Tolerance};

/// The operations that need different numbers of custodians, each with the effect of its failure.
const COMPARED: [(Operation, &str); 4] = [
    (Operation::BlindRelease, "releases stop"),
    (Operation::Enrolment, "enrolment stops"),
    (Operation::ShareChange, "changes stop"),
    (Operation::Revocation, "revocations stay pending"),
];

/// The failures that two layouts survive. Both lists have the same operations in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutChange {
    pub before: Vec<Tolerance>,
    pub after: Vec<Tolerance>,
}

impl LayoutChange {
    /// Compares the committees of two layouts on a tenant's nodes.
    pub fn of(before: &[CommitteeSpec], after: &[CommitteeSpec], placed: &BTreeMap<NodeId, Placement>) -> Self {
        Self { before: tolerances(before, placed), after: tolerances(after, placed) }
    }

    /// Describes the failures that only the earlier layout survives. A zone or provider that takes the place of another one
    /// is no weakness.
    pub fn weaknesses(&self) -> Vec<String> {
        let mut effects: Vec<(String, Vec<(Operation, &str)>)> = Vec::new();
        for ((before, after), effect) in self.before.iter().zip(&self.after).zip(COMPARED) {
            for failure in new_failures(before, after) {
                match effects.iter_mut().find(|(known, _)| *known == failure) {
                    Some((_, known)) => known.push(effect),
                    None => effects.push((failure, vec![effect])),
                }
            }
        }
        let describe = |(failure, effects): (String, Vec<(Operation, &str)>)| {
            let ends_root = effects.iter().any(|(operation, _)| *operation == Operation::BlindRelease);
            let effects: Vec<String> = effects.into_iter().map(|(_, effect)| effect.to_owned()).collect();
            let loss = if ends_root { "; if the disks are lost, so is the root" } else { "" };
            format!("without {failure}, {}{loss}", list_words(&effects))
        };
        effects.into_iter().map(describe).collect()
    }
}

/// Names the failures that stop an operation only after the change.
fn new_failures(before: &Tolerance, after: &Tolerance) -> Vec<String> {
    let added = |kind: &str, before: &[String], after: &[String]| -> Vec<String> {
        let new = after.iter().filter(|name| after.len() > before.len() && !before.contains(name));
        new.map(|name| format!("{kind} {name}")).collect()
    };
    if after.nodes < before.nodes && after.nodes == 0 {
        // Then the zones and providers of the custodians stop it, too.
        return vec![count(1, "custodian")];
    }
    let mut failures = added("provider", &before.stopped_by_providers, &after.stopped_by_providers);
    failures.extend(added("zone", &before.stopped_by_zones, &after.stopped_by_zones));
    failures.extend((after.nodes < before.nodes).then(|| count(after.nodes + 1, "custodian")));
    failures
}

fn tolerances(committees: &[CommitteeSpec], placed: &BTreeMap<NodeId, Placement>) -> Vec<Tolerance> {
    let member = |id: &NodeId| {
        let member = Member::new(*id, String::new(), placed.get(id));
        // The tenant does not record where a displaced custodian was, so it counts as the only one there.
        let unknown = format!("of who_{}…", id.short());
        if placed.contains_key(id) { member } else { Member { zone: unknown.clone(), provider: unknown, ..member } }
    };
    let situation = Situation::of_layout(&Vec::from_iter(committees.iter().map(|spec| Committee::of(spec, member))));
    COMPARED.map(|(operation, _)| situation.tolerance(operation)).into()
}

#[cfg(test)]
pub(super) mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    pub fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// Places the nodes 1, 2, … in these zones.
    pub fn placed(zones: &str) -> BTreeMap<NodeId, Placement> {
        let place = |(number, zone): (u8, &str)| {
            let (node, provider) = (node(number), zone.split('/').next().unwrap_or_default().to_owned());
            (node, Placement { node, sealing: [0; 32], zone: zone.to_owned(), provider, lessee: true, own: false })
        };
        (1..).zip(zones.split(' ')).map(place).collect()
    }

    pub fn spec(threshold: u8, members: &[u8]) -> CommitteeSpec {
        let faults = u8::from(members.len() > 3);
        CommitteeSpec { members: members.iter().copied().map(node).collect(), threshold, faults }
    }

    fn weaknesses(before: CommitteeSpec, after: CommitteeSpec) -> Vec<String> {
        let placed = placed("aws/1 gcp/1 azure/1 azure/2 ovh/1 aws/2 gcp/2");
        LayoutChange::of(&[before], &[after], &placed).weaknesses()
    }

    #[test]
    fn a_layout_is_weaker_if_more_failures_stop_it() {
        let second_at_azure = weaknesses(spec(2, &[1, 2, 3]), spec(3, &[1, 2, 3, 4]));
        let smaller = weaknesses(spec(3, &[1, 2, 3, 4, 5]), spec(2, &[1, 2, 3]));
        let without_spare = weaknesses(spec(2, &[1, 2, 3]), spec(2, &[1, 2]));
        assert_eq!([second_at_azure.len(), smaller.len(), without_spare.len()], [1, 1, 1]);
        assert_snapshot!("weaker-layouts", second_at_azure[0], smaller[0], without_spare[0]);
    }

    #[test]
    fn equal_and_stronger_layouts_have_no_weakness() {
        for (before, after) in [
            (spec(2, &[1, 2, 3]), spec(2, &[1, 2, 5])),
            (spec(2, &[1, 2, 3]), spec(3, &[1, 2, 3, 5])),
            (spec(3, &[1, 6, 3, 4]), spec(3, &[1, 6, 2, 7])),
            (spec(2, &[1, 2, 9]), spec(2, &[1, 2, 3])),
        ] {
            assert_eq!(weaknesses(before, after.clone()), Vec::<String>::new(), "{after:?}");
        }
    }
}
