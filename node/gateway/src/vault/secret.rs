//! A secret of KV version 2, with its numbered versions.
//!
//! The mesh identifies versions by random ids and can add one that no client was told about, for example after a request
//! that timed out. So the attributes assign each number to one id, and only versions after the last known one get new
//! numbers. A number thus never changes its value. Random bytes that an admin added get no number.
//!
//! Versions beyond a secret's limit stay in the attributes, and return when the limit rises. Their time of deletion marks them as hidden,
//! because gateways of 0.5.0 refuse further fields.

use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};
use serde_json::{Value, json};

use super::answer::Failure;
use super::record::{self, Record, Settings, ValueRef, Versioned};
use crate::service::{Object, ObjectVersion};

/// The default and largest number of versions to keep, because attributes are limited.
pub(super) const MAX_VERSIONS: u32 = 100;
/// The time of deletion of a hidden version.
const HIDDEN: WallTime = WallTime(0);
/// The same for one that returns as deleted.
const HIDDEN_AND_DELETED: WallTime = WallTime(1);

pub(super) struct Secret {
    pub(super) key: KeyId,
    pub(super) created: WallTime,
    pub(super) updated: WallTime,
    pub(super) settings: Settings,
    /// The number of the newest version, or 0.
    pub(super) latest: u32,
    /// The newest version of the object's value.
    pub(super) newest: VersionId,
    /// The versions that are kept, oldest first. Version 0 is a placeholder.
    versions: Vec<NumberedVersion>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NumberedVersion {
    pub(super) number: u32,
    pub(super) value: VersionId,
    created: WallTime,
    /// The time of its deletion, which can be in the future.
    pub(super) deleted: Option<WallTime>,
    pub(super) destroyed: bool,
}

impl Secret {
    /// Reads the secret that an object contains.
    pub(super) fn of(object: &Object) -> Result<Self, Failure> {
        // If the attributes are lost, all versions count as new ones.
        let lost =
            Versioned { latest: 0, versions: Vec::new(), settings: Settings::default(), updated: object.created };
        let record = if object.gaps.attributes { Record::Versioned(lost) } else { Record::of(object)? };
        let Record::Versioned(stored) = record else { return Err(record::wrong_kind(object)) };
        let Some(newest) = object.versions.last() else { return Err(record::wrong_kind(object)) };
        let place = |id: VersionId| object.versions.iter().position(|known| known.version == id);
        let mut versions = Vec::new();
        let count = u32::try_from(stored.versions.len()).unwrap_or(u32::MAX);
        let first = stored.latest.saturating_add(1).saturating_sub(count);
        // The position after the last known version, and that version's number.
        let (mut next, mut latest) = (0, first.saturating_sub(1));
        for (number, version) in (first..).zip(&stored.versions) {
            let at = match version.value {
                ValueRef::Is(id) => place(id),
                // The previous version may be lost.
                ValueRef::After(id) => place(id).map(|at| at + 1).or((object.gaps.versions > 0).then_some(next)),
                ValueRef::First => Some(0),
            };
            // A version can arrive later than the attributes that mention it.
            let Some((at, known)) = at.and_then(|at| Some((at, object.versions.get(at)?))) else { continue };
            (next, latest) = (at + 1, number);
            let (deleted, destroyed) = (version.deleted, version.destroyed);
            versions.push(NumberedVersion { number, value: known.version, created: known.created, deleted, destroyed });
        }
        for known in object.versions[next..].iter().filter(|known| !known.is_foreign) {
            latest += 1;
            let (value, created) = (known.version, known.created);
            versions.push(NumberedVersion { number: latest, value, created, deleted: None, destroyed: false });
        }
        let oldest = versions.first().and_then(|oldest| Some((oldest.number, place(oldest.value)?)));
        if let Some((number, at)) = oldest.filter(|_| object.gaps.versions == 0) {
            let room = (MAX_VERSIONS as usize).saturating_sub(stored.versions.len());
            versions.splice(..0, unlisted(&object.versions[..at], number, room));
        }
        let Versioned { settings, updated, .. } = stored;
        let (key, created, newest) = (object.key, object.created, newest.version);
        Ok(Self { key, created, updated, settings, latest, newest, versions })
    }

    /// Returns the attributes of a new object whose value is version `number`; 0 for a placeholder.
    pub(super) fn first_record(number: u32, settings: Settings, now: WallTime) -> Versioned {
        let version = record::Version { value: ValueRef::First, deleted: deletion(&settings, now), destroyed: false };
        Versioned { latest: number, versions: vec![version], settings, updated: now }
    }

    /// Returns the attributes after changes of the versions or settings.
    pub(super) fn record(&self, now: WallTime) -> Versioned {
        let stored = |version: &NumberedVersion| record::Version {
            value: ValueRef::Is(version.value),
            deleted: version.deleted,
            destroyed: version.destroyed,
        };
        // The place in the list determines the number, so a lost version keeps its place.
        let lost =
            record::Version { value: ValueRef::Is(VersionId::from_bytes([0; 16])), deleted: None, destroyed: true };
        let numbers = self.versions.first().into_iter().flat_map(|oldest| oldest.number..=self.latest);
        let kept = |number| self.versions.iter().find(|version| version.number == number);
        let versions = numbers.map(|number| kept(number).map_or_else(|| lost.clone(), stored)).collect();
        Versioned { latest: self.latest, versions, settings: self.settings.clone(), updated: now }
    }

    /// Returns the attributes to store together with a new version after [`Secret::newest`].
    pub(super) fn record_with_new_version(&self, now: WallTime) -> Versioned {
        let mut record = self.record(now);
        let deleted = deletion(&self.settings, now);
        record.latest = record.latest.saturating_add(1);
        record.versions.push(record::Version { value: ValueRef::After(self.newest), deleted, destroyed: false });
        record.versions.drain(..record.versions.len().saturating_sub(MAX_VERSIONS as usize));
        for version in record.versions.iter_mut().rev().skip(self.limit()) {
            version.deleted = Some(version.deleted.map_or(HIDDEN, |time| time.min(HIDDEN_AND_DELETED)));
        }
        record
    }

    /// Brings back the hidden versions that the present limit allows.
    pub(super) fn restore_hidden(&mut self) {
        let limit = self.limit();
        for version in self.versions.iter_mut().rev().take(limit).filter(|version| version.is_hidden()) {
            version.deleted = (version.deleted == Some(HIDDEN_AND_DELETED)).then_some(version.created);
        }
    }

    fn limit(&self) -> usize {
        Some(self.settings.max_versions).filter(|set| *set > 0).unwrap_or(MAX_VERSIONS) as usize
    }

    /// Returns the versions that have data, oldest first.
    pub(super) fn versions(&self) -> impl Iterator<Item = &NumberedVersion> {
        self.versions.iter().filter(|version| version.number > 0 && !version.is_hidden())
    }

    /// Returns a version; 0 means the newest.
    pub(super) fn version(&self, number: u32) -> Option<&NumberedVersion> {
        let number = if number == 0 { self.latest } else { number };
        self.versions().find(|version| version.number == number)
    }

    pub(super) fn version_mut(&mut self, number: u32) -> Option<&mut NumberedVersion> {
        self.versions.iter_mut().find(|version| version.number == number && number > 0 && !version.is_hidden())
    }

    /// Describes a version as responses about it do.
    pub(super) fn describe(&self, version: &NumberedVersion) -> Value {
        let mut description = version.describe();
        description["version"] = version.number.into();
        description["custom_metadata"] = self.custom_metadata();
        description
    }

    /// Describes the whole secret.
    pub(super) fn describe_all(&self) -> Value {
        let oldest = self.versions().next().map_or(0, |version| version.number);
        let versions = self.versions().map(|version| (version.number.to_string(), version.describe()));
        json!({
            "versions": versions.collect::<serde_json::Map<_, _>>(),
            "current_version": self.latest,
            "oldest_version": if oldest > 1 { oldest } else { 0 },
            "created_time": timestamp(self.created),
            "updated_time": timestamp(self.updated),
            "max_versions": self.settings.max_versions,
            "cas_required": self.settings.cas_required,
            "delete_version_after": duration(self.settings.delete_after),
            "custom_metadata": self.custom_metadata(),
        })
    }

    fn custom_metadata(&self) -> Value {
        let custom = &self.settings.custom;
        if custom.is_empty() { Value::Null } else { json!(custom) }
    }
}

impl NumberedVersion {
    /// Returns true if clients cannot read the version.
    pub(super) fn is_gone(&self, now: WallTime) -> bool {
        self.destroyed || self.deleted.is_some_and(|deleted| deleted <= now)
    }

    fn is_hidden(&self) -> bool {
        self.deleted.is_some_and(|time| time <= HIDDEN_AND_DELETED)
    }

    fn describe(&self) -> Value {
        json!({
            "created_time": timestamp(self.created),
            "deletion_time": self.deleted.map(timestamp).unwrap_or_default(),
            "destroyed": self.destroyed,
        })
    }
}

/// Returns the last `room` of the versions that 0.5.0 has removed from the attributes, if their numbers are certain. They are the
/// `earlier` ones before the version `next`. Nothing shows which of them were deleted, so they return as deleted.
fn unlisted(earlier: &[ObjectVersion], next: u32, room: usize) -> Vec<NumberedVersion> {
    let own = Vec::from_iter(earlier.iter().filter(|known| !known.is_foreign));
    let hidden = |(number, known): (u32, &&ObjectVersion)| NumberedVersion {
        number,
        value: known.version,
        created: known.created,
        deleted: Some(HIDDEN_AND_DELETED),
        destroyed: false,
    };
    let is_certain = own.len() + 1 == next as usize;
    (1..).zip(&own).filter(|_| is_certain).skip(own.len().saturating_sub(room)).map(hidden).collect()
}

/// Returns the time at which a version of this moment is deleted automatically.
pub(super) fn deletion(settings: &Settings, now: WallTime) -> Option<WallTime> {
    (settings.delete_after > 0).then(|| now.plus(Millis(settings.delete_after.saturating_mul(1000))))
}

/// Formats a time with milliseconds.
pub(super) fn timestamp(time: WallTime) -> String {
    let seconds = rfc3339::format(time);
    format!("{}.{:03}Z", seconds.trim_end_matches('Z'), time.0 % 1000)
}

/// Formats a duration as Go does.
fn duration(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds}s"),
        (0, minutes, seconds) => format!("{minutes}m{seconds}s"),
        (hours, minutes, seconds) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::KeyState;

    use super::*;

    const NOW: WallTime = WallTime(1_700_000_000_123);

    fn object(values: &[u8], record: Versioned) -> Object {
        let version =
            |byte: &u8| ObjectVersion { version: VersionId::from_bytes([*byte; 16]), created: NOW, is_foreign: false };
        Object {
            key: KeyId::from_bytes([0; 32]),
            name: "kv/secret/app".to_owned(),
            suffix: None,
            state: KeyState::Active,
            created: NOW,
            versions: values.iter().map(version).collect(),
            attributes: Record::Versioned(record).to_bytes().expect("short attributes"),
            gaps: Default::default(),
        }
    }

    fn secret(object: &Object) -> Secret {
        Secret::of(object).unwrap_or_else(|failure| panic!("{failure:?}"))
    }

    /// Returns the number and value of each version.
    fn numbers(secret: &Secret) -> Vec<(u32, u8)> {
        secret.versions().map(|version| (version.number, version.value.as_bytes()[0])).collect()
    }

    #[test]
    fn a_number_keeps_its_value_when_an_unknown_version_appears() {
        let record = Secret::first_record(1, Settings::default(), NOW);
        let record = secret(&object(&[1], record)).record_with_new_version(NOW);
        let record = secret(&object(&[1, 2], record)).record_with_new_version(NOW);
        // The client that sent version 9 never got an answer.
        let found = secret(&object(&[1, 9, 2, 3], record.clone()));
        assert_eq!((numbers(&found), found.latest), (vec![(1, 1), (2, 2), (3, 3)], 3));
        let found = secret(&object(&[1, 2, 3, 9], found.record(NOW)));
        assert_eq!((numbers(&found), found.latest), (vec![(1, 1), (2, 2), (3, 3), (4, 9)], 4));
        // The third version has not arrived yet.
        let early = secret(&object(&[1, 2], record));
        assert_eq!((numbers(&early), early.latest), (vec![(1, 1), (2, 2)], 2));
        assert_eq!(numbers(&secret(&object(&[1, 2, 3], early.record(NOW)))), vec![(1, 1), (2, 2), (3, 3)]);
    }

    #[test]
    fn random_bytes_of_an_admin_are_no_version() {
        let mut rotated = object(&[1, 9], Secret::first_record(1, Settings::default(), NOW));
        rotated.versions[1].is_foreign = true;
        let found = secret(&rotated);
        assert_eq!((numbers(&found), found.latest), (vec![(1, 1)], 1));
        assert_eq!(numbers(&secret(&object(&[1, 9, 2], found.record_with_new_version(NOW)))), vec![(1, 1), (2, 2)]);
    }

    #[test]
    fn the_other_versions_keep_their_numbers_if_one_is_lost() {
        let record = Secret::first_record(1, Settings::default(), NOW);
        let record = secret(&object(&[1, 2], record)).record_with_new_version(NOW);
        let mut damaged = object(&[1, 3], record);
        damaged.gaps.versions = 1;
        let found = secret(&damaged);
        assert_eq!(numbers(&found), vec![(1, 1), (3, 3)]);
        let written = object(&[1, 3, 4], found.record_with_new_version(NOW));
        assert_eq!(numbers(&secret(&written)), vec![(1, 1), (3, 3), (4, 4)]);
    }

    #[test]
    fn all_versions_can_be_read_if_the_attributes_are_lost() {
        let mut damaged = object(&[1, 2], Secret::first_record(1, Settings::default(), NOW));
        (damaged.attributes, damaged.gaps.attributes) = (Vec::new(), true);
        assert_eq!(numbers(&secret(&damaged)), vec![(1, 1), (2, 2)]);
    }

    #[test]
    fn a_placeholder_is_no_version() {
        let record = Secret::first_record(0, Settings { max_versions: 2, ..Settings::default() }, NOW);
        let mut values = vec![1];
        let mut found = secret(&object(&values, record));
        assert!(numbers(&found).is_empty() && found.version(0).is_none() && found.version_mut(0).is_none());
        for value in 2..6 {
            values.push(value);
            found = secret(&object(&values, found.record_with_new_version(NOW)));
        }
        assert_eq!((numbers(&found), found.latest), (vec![(3, 4), (4, 5)], 4));
    }

    #[test]
    fn a_higher_limit_brings_versions_back_as_they_were() {
        let record = Secret::first_record(1, Settings { max_versions: 2, ..Settings::default() }, NOW);
        let mut found = secret(&object(&[1], record));
        for last in 2..=5 {
            found.version_mut(2).into_iter().for_each(|version| version.destroyed = true);
            found.version_mut(3).into_iter().for_each(|version| version.deleted = Some(NOW));
            found = secret(&object(&Vec::from_iter(1..=last), found.record_with_new_version(NOW)));
        }
        assert_eq!(numbers(&found), vec![(4, 4), (5, 5)]);
        let mut shortened = found.record(NOW);
        shortened.versions.drain(..3);
        let raised = |mut secret: Secret| {
            secret.settings.max_versions = 5;
            secret.restore_hidden();
            Vec::from_iter(secret.versions().map(|version| (version.value.as_bytes()[0], version.is_gone(NOW))))
        };
        assert_eq!(raised(found), [(1, false), (2, true), (3, true), (4, false), (5, false)]);

        // These are the attributes of 0.5.0. With a version from a write that timed out, the numbers are unknown.
        let of_release = |values: &[u8]| raised(secret(&object(values, shortened.clone())));
        assert_eq!(of_release(&[1, 2, 3, 4, 5]), [(1, true), (2, true), (3, true), (4, false), (5, false)]);
        assert_eq!(of_release(&[1, 9, 2, 3, 4, 5]), [(4, false), (5, false)]);
    }

    #[test]
    fn times_have_the_format_of_go_programs() {
        assert_eq!(timestamp(NOW), "2023-11-14T22:13:20.123Z");
        for (seconds, text) in [(0, "0s"), (59, "59s"), (60, "1m0s"), (12_319, "3h25m19s"), (90_000, "25h0m0s")] {
            assert_eq!(duration(seconds), text);
        }
    }
}
