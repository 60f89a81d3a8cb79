//! The seats of custodians, from which they compute their shares of Tang keys.
//!
//! Each machine that uses Tang has a key of its own, which nobody generates or stores. A root has one seat for each
//! member of its first committee, and every set of n − t + 1 seats shares a seed. A custodian computes its share of any
//! machine's key from the seeds of its seat ([`keymesh_custody::seats`]), and gets these from the other custodians
//! ([`super::seeds`]).
//!
//! A machine's key must never change, so neither do the number of seats and the threshold, whatever a reshare changes.
//! Members that stay keep their seat, and new ones take the free seats in order. No node ever gets a second seat of a
//! root, because it would then know the seeds of both.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::seats::{Seat, SeatPlan};
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::codec;
use keymesh_wire::ids::{KeyId, NodeId, RootId, TenantId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::suite::Suite;
use minicbor::Encode;
use zeroize::Zeroizing;

use crate::state::tenant::Root;

/// One seat of a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeatRef {
    pub tenant: TenantId,
    pub root: RootId,
    /// Its number, from 1.
    pub seat: u8,
}

/// The seats of a root, and the custodians that have them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeatTable {
    threshold: u8,
    holders: Vec<Option<NodeId>>,
}

impl SeatTable {
    /// Returns the present seats of a root. Returns `None` for a root without Tang keys: one with several committees or
    /// with hardware terms, or with too many custodians.
    pub fn from_root(root: &Root) -> Option<Self> {
        let [committee] = root.committees.as_slice() else { return None };
        let table = Self::new(&committee.specs, &committee.spec)?;
        (root.hardware.is_empty() && table.plan().is_some()).then_some(table)
    }

    /// Assigns the seats to the members of a committee. `specs` are the distinct committees of all epochs, oldest first.
    fn new(specs: &[CommitteeSpec], committee: &CommitteeSpec) -> Option<Self> {
        let first = specs.first()?;
        let count = first.members.len();
        // Also contains former members, because they know the seeds of their seat.
        let mut seats: BTreeMap<NodeId, usize> = BTreeMap::new();
        for spec in specs {
            let taken: BTreeSet<usize> = spec.members.iter().filter_map(|member| seats.get(member)).copied().collect();
            let free = (0..count).filter(|seat| !taken.contains(seat));
            let new = spec.members.iter().filter(|member| !seats.contains_key(*member)).copied();
            let assigned: Vec<(NodeId, usize)> = new.zip(free).collect();
            seats.extend(assigned);
        }
        let holder = |seat: usize| committee.members.iter().find(|member| seats.get(*member) == Some(&seat)).copied();
        Some(Self { threshold: first.threshold, holders: (0..count).map(holder).collect() })
    }

    /// Returns the number of seats that use a Tang key together.
    pub fn threshold(&self) -> u8 {
        self.threshold
    }

    /// Returns the custodian of each seat.
    pub fn holders(&self) -> &[Option<NodeId>] {
        &self.holders
    }

    /// Returns the number of a custodian's seat, from 1.
    pub(crate) fn seat_of(&self, node: &NodeId) -> Option<u8> {
        let seat = self.holders.iter().position(|holder| holder.as_ref() == Some(node))?;
        u8::try_from(seat + 1).ok()
    }

    /// Returns the sets that contain a seat, each of which has a seed. Bit 0 stands for seat 1.
    pub(super) fn sets_of(&self, seat: u8) -> Vec<u64> {
        self.plan().map(|plan| plan.sets_of(seat)).unwrap_or_default()
    }

    fn plan(&self) -> Option<SeatPlan> {
        SeatPlan::new(usize::from(self.threshold), self.holders.len())
    }
}

/// The seeds of one seat, in locked memory.
#[derive(Debug)]
pub struct SeatSeeds {
    table: SeatTable,
    seat: u8,
    /// By the set of seats that share them.
    pub(super) seeds: Vec<(u64, Secret32)>,
}

impl SeatSeeds {
    pub(super) fn new(table: SeatTable, seat: u8, seeds: Vec<(u64, Secret32)>) -> Self {
        Self { table, seat, seeds }
    }

    /// Returns the seat with a copy of its seeds, for one use.
    pub(super) fn open(&self) -> Option<Seat> {
        let seeds = self.seeds.iter().map(|(set, seed)| (*set, Zeroizing::new(*seed.expose_secret())));
        Seat::new(self.table.plan()?, self.seat, seeds.collect())
    }
}

/// The label of a machine's Tang key. The key follows from it, so it must never change.
#[derive(Debug, Encode)]
struct TangLabel {
    #[n(0)]
    suite: Suite,
    #[n(1)]
    tenant: TenantId,
    #[n(2)]
    root: RootId,
    /// The key of the Tang client.
    #[n(3)]
    key: KeyId,
    /// The machine's name in the URL.
    #[n(4)]
    machine: String,
}

/// Returns the label from which custodians compute their shares of a machine's Tang key.
pub(super) fn tang_label(tenant: TenantId, root: RootId, key: KeyId, machine: &str) -> Vec<u8> {
    let label = TangLabel { suite: Suite::V1, tenant, root, key, machine: machine.to_owned() };
    [b"keymesh tang key v1".to_vec(), codec::encode(&label)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::document_builder::*;

    fn spec(members: &[&str], threshold: u8) -> CommitteeSpec {
        CommitteeSpec { members: members.iter().map(|name| who(name)).collect(), threshold, faults: 1 }
    }

    /// Returns the names of the seats' custodians after these committees.
    fn holders(committees: &[&[&'static str]]) -> Vec<Option<&'static str>> {
        let specs: Vec<CommitteeSpec> = committees.iter().map(|members| spec(members, 2)).collect();
        let mut distinct: Vec<CommitteeSpec> = Vec::new();
        for spec in &specs {
            if !distinct.contains(spec) {
                distinct.push(spec.clone());
            }
        }
        let table = SeatTable::new(&distinct, specs.last().expect("one")).expect("a first committee");
        let name = |node: &NodeId| committees.iter().copied().flatten().copied().find(|name| who(name) == *node);
        table.holders().iter().map(|holder| holder.as_ref().and_then(name)).collect()
    }

    #[test]
    fn members_keep_their_seats_and_new_ones_take_the_free_seats_in_order() {
        assert_eq!(holders(&[&["a", "b", "c"]]), [Some("a"), Some("b"), Some("c")]);
        assert_eq!(holders(&[&["a", "b", "c"], &["d", "c", "e"]]), [Some("d"), Some("e"), Some("c")]);
        assert_eq!(holders(&[&["a", "b", "c"], &["c", "b"]]), [None, Some("b"), Some("c")]);
        let more: &[&str] = &["a", "b", "c", "d"];
        assert_eq!(holders(&[&["a", "b", "c"], more]), [Some("a"), Some("b"), Some("c")], "no seat is free");
    }

    #[test]
    fn a_node_never_gets_a_second_seat() {
        let back = holders(&[&["a", "b", "c"], &["d", "b", "c"], &["a", "c", "d"]]);
        assert_eq!(back, [Some("a"), None, Some("c")], "a and d know the seeds of the first seat only");
        assert_eq!(holders(&[&["a", "b"], &["b", "c"], &["a", "b"]]), [Some("a"), Some("b")]);
    }

    #[test]
    fn the_threshold_of_tang_keys_stays_that_of_the_first_committee() {
        let specs = [spec(&["a", "b", "c"], 2), spec(&["a", "b", "c", "d"], 3)];
        let table = SeatTable::new(&specs, &specs[1]).expect("a first committee");
        assert_eq!((table.threshold(), table.holders().len()), (2, 3));
        assert_eq!((table.seat_of(&who("c")), table.seat_of(&who("d"))), (Some(3), None));
    }

    #[test]
    fn the_label_of_a_tang_key_never_changes() {
        let id = |byte| [byte; 32];
        let label =
            tang_label(TenantId::from_bytes(id(1)), RootId::from_bytes(id(2)), KeyId::from_bytes(id(3)), "web-1");
        let bytes = |byte: u8| [vec![0x58, 0x20], vec![byte; 32]].concat();
        let expected = [b"keymesh tang key v1\x85\x01".to_vec(), bytes(1), bytes(2), bytes(3), b"\x65web-1".to_vec()];
        assert_eq!(label, expected.concat());
    }
}
