//! Finds the machines with a volume whose data is still encrypted under a key that an earlier version has revealed.
//!
//! The record of a header is named after the data's key. `volume rotate` changes that record, and `volume reencrypt` removes it and
//! begins another one. An agent that stores no copies leaves a removal for each of the two keys. Its volume is known by its
//! receipts, or else by one earlier removal.

use keymesh_mesh::state::tenant::{Key, StoredHeader};
use keymesh_wire::ids::VersionId;
use keymesh_wire::time::WallTime;

/// The evidence about one machine's volumes with one key.
#[derive(Debug, Default)]
pub struct Volumes {
    pub records: Vec<Record>,
    /// True if the machine has sent a receipt for the key, which only a volume has.
    pub has_receipts: bool,
}

/// The record of a header.
#[derive(Debug, Clone, Copy)]
pub struct Record {
    first: WallTime,
    last: WallTime,
    has_copy: bool,
}

impl From<&StoredHeader> for Record {
    fn from(stored: &StoredHeader) -> Self {
        Self { first: stored.since, last: stored.change.time, has_copy: stored.change.ciphertext.is_some() }
    }
}

/// The time in which a version was the newest one of its key.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    pub from: WallTime,
    pub until: Option<WallTime>,
}

impl Period {
    /// Returns the period of a version. The first has no start, because the clocks of machines can be late.
    pub fn of(key: &Key, id: VersionId) -> Option<Self> {
        let time =
            key.versions.iter().filter(|version| version.wrapped.version == id).map(|version| version.time).max()?;
        let times = key.versions.iter().map(|version| version.time);
        let from = if times.clone().any(|other| other < time) { time } else { WallTime(0) };
        Some(Self { from, until: times.filter(|other| time < *other).min() })
    }

    fn ends_before(self, record: &Record) -> bool {
        self.until.is_some_and(|until| until <= record.first)
    }
}

impl Record {
    /// Returns true if the volume still has a copy of its header, and this version has opened its data's key.
    pub(super) fn is_exposed_by(&self, version: Period) -> bool {
        self.has_copy && !version.ends_before(self) && version.from <= self.last
    }
}

impl Volumes {
    /// Returns true if a version reveals the data's key of one of them. `was_released` is true if the machine got that version.
    pub fn are_exposed_by(&self, version: Period, was_released: bool) -> bool {
        // A first record can be later than its volume, so it shows a new key only next to the removal of another one.
        // A copy is stored before that removal.
        let replaces_another = |place: usize, new: &Record| {
            let is_replaced = |old: &Record| !old.has_copy && (!new.has_copy || new.first <= old.last);
            self.records.iter().enumerate().any(|(other, old)| other != place && is_replaced(old))
        };
        let has_new_key = self
            .records
            .iter()
            .enumerate()
            .any(|(place, new)| version.ends_before(new) && replaces_another(place, new));
        let exist = self.has_receipts || !self.records.is_empty();
        self.records.iter().any(|record| record.is_exposed_by(version)) || exist && was_released && !has_new_key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_key_for_the_data_ends_the_exposure() {
        let record = |first, last, has_copy| Record { first: WallTime(first), last: WallTime(last), has_copy };
        let known = Period { from: WallTime(10), until: Some(WallTime(20)) };
        for (history, records, is_exposed) in [
            ("rotated", vec![record(11, 21, true)], true),
            ("rotated, without a copy", vec![], true),
            ("the copy was stored after the rotation", vec![record(21, 21, true)], true),
            ("the copy was removed", vec![record(11, 21, false)], true),
            ("a late copy was removed", vec![record(21, 22, false)], true),
            ("encrypted again before the rotation", vec![record(11, 12, false), record(12, 21, true)], true),
            ("the same without copies", vec![record(12, 12, false), record(13, 13, false)], true),
            ("one of two volumes", vec![record(11, 21, true), record(11, 22, false), record(22, 22, true)], true),
            ("a new volume after a removal", vec![record(11, 21, false), record(22, 22, true)], true),
            ("encrypted again", vec![record(11, 22, false), record(22, 22, true)], false),
            ("the same without copies", vec![record(21, 21, false), record(22, 22, false)], false),
        ] {
            let volumes = Volumes { records, has_receipts: true };
            assert_eq!(volumes.are_exposed_by(known, true), is_exposed, "{history}");
        }
        assert!(!Volumes::default().are_exposed_by(known, true), "a service has no volume");
        let later = Volumes { records: vec![record(21, 21, true)], has_receipts: true };
        assert!(!later.are_exposed_by(known, false), "the machine never got that version");
    }
}
