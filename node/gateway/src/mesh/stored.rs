//! An object, made of its key and its record.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_client::system::wall;
use keymesh_wire::body::KeyState;
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::VersionId;
use keymesh_wire::time::Millis;

use super::records::Record;
use super::survey::{SurveyedKey, SurveyedVersion};
use crate::service::{Object, ObjectVersion};
use keymesh_wire::gateway::names::{has_hash, suffix};

/// Time for which a version without a record can belong to a change in progress.
const CHANGE_TIME: Millis = Millis(3000);

/// An object with what only the gateway needs.
#[derive(Debug, Clone)]
pub struct Stored {
    pub object: Arc<Object>,
    /// The versions with their roots, in the same order.
    pub versions: Vec<SurveyedVersion>,
    /// Versions that encrypt nothing new.
    pub late: BTreeSet<VersionId>,
    /// Absent for a key that users created, and if it is lost.
    pub record: Option<Record>,
}

impl Stored {
    /// Combines an object's key with its record; `None` if a client has deleted the object, or if it is erased. A
    /// [reserved](Stored::is_reserved) one does not exist for clients either.
    pub fn new(surveyed: SurveyedKey, record: Option<Record>) -> Option<Self> {
        // If the record is lost, only the key's name is left.
        let is_usable = |name: &&String| *name != INDEX_KEY && (surveyed.gaps.attributes || !has_hash(name));
        let name = record.as_ref().map(|record| &record.name).or(surveyed.names.iter().find(is_usable))?;
        let suffix = record.as_ref().and_then(|record| suffix(&surveyed.names, &record.name));
        let SurveyedVersion { time: created, is_generated, .. } = *surveyed.versions.first()?;
        let is_of_client = !is_generated && (record.is_some() || surveyed.gaps.attributes);
        let version = |known: &SurveyedVersion| ObjectVersion {
            version: known.version,
            created: known.time,
            is_foreign: is_of_client && known.is_generated,
        };
        let object = Object {
            key: surveyed.key,
            name: format!("{name}{}", suffix.as_deref().unwrap_or_default()),
            suffix,
            state: surveyed.state,
            created,
            versions: surveyed.versions.iter().map(version).collect(),
            attributes: record.as_ref().map(|record| record.attributes.clone()).unwrap_or_default(),
            gaps: surveyed.gaps,
        };
        // A deletion deactivates the key, too. Admins undo only that, because they cannot write records.
        let is_deleted =
            surveyed.state >= KeyState::Deactivated && record.as_ref().is_some_and(|record| record.is_hidden);
        let is_gone = is_deleted || (surveyed.state == KeyState::Destroyed && surveyed.is_erased);
        (!is_gone).then(|| Self { object: Arc::new(object), versions: surveyed.versions, late: surveyed.late, record })
    }

    /// Returns true if admins have destroyed the object, and may still cancel that. Another one with its name would then hide it.
    pub fn is_reserved(&self) -> bool {
        self.object.state == KeyState::Destroyed
    }

    /// Returns the newest version.
    pub fn newest(&self) -> SurveyedVersion {
        *self.versions.last().expect("an object has a version")
    }

    /// Returns a version, or the newest that is not foreign.
    pub fn version(&self, wanted: Option<VersionId>) -> Option<SurveyedVersion> {
        let is_wanted = |known: &ObjectVersion| wanted.map_or(!known.is_foreign, |wanted| wanted == known.version);
        self.object.versions.iter().rposition(is_wanted).and_then(|place| self.versions.get(place)).copied()
    }

    /// Returns the newest version that no gateway may still withdraw.
    pub(crate) fn newest_settled(&self) -> SurveyedVersion {
        let settled = self.record.as_ref().filter(|_| self.is_in_progress());
        let settled = settled.and_then(|record| self.versions.iter().find(|known| known.version == record.version));
        settled.copied().unwrap_or_else(|| self.newest())
    }

    /// Returns true if a gateway has probably added a version and not written its record yet.
    pub(crate) fn is_in_progress(&self) -> bool {
        let newest = self.newest();
        self.record.as_ref().is_some_and(|record| record.version != newest.version)
            && wall().distance(newest.time) < CHANGE_TIME
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::KeyId;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::service::Gaps;
    use keymesh_wire::gateway::names::{key_name, key_names};

    fn version(number: u8, time: WallTime) -> SurveyedVersion {
        let (height, version) = (u64::from(number), VersionId::from_bytes([number; 16]));
        SurveyedVersion {
            time,
            height,
            version,
            root: None,
            is_generated: false,
            capsule: keymesh_wire::ids::BlobHash::from_bytes([0; 32]),
        }
    }

    fn key(versions: &[SurveyedVersion]) -> SurveyedKey {
        SurveyedKey {
            key: KeyId::from_bytes([3; 32]),
            names: ["orders".into()].into(),
            state: KeyState::Active,
            is_erased: false,
            versions: versions.to_vec(),
            late: BTreeSet::new(),
            records: BTreeSet::new(),
            gaps: Gaps::default(),
        }
    }

    fn stored(versions: &[SurveyedVersion], recorded: Option<&SurveyedVersion>) -> Stored {
        let record = recorded.map(|recorded| Record {
            name: "orders".into(),
            time: WallTime(1),
            version: recorded.version,
            is_hidden: false,
            attributes: Vec::new(),
        });
        Stored::new(key(versions), record).expect("it exists")
    }

    #[test]
    fn a_version_that_may_still_be_withdrawn_is_not_settled() {
        let (first, new, old) = (version(1, WallTime(1)), version(2, wall()), version(2, WallTime(2)));
        let settled = |second, recorded| stored(&[first, second], recorded).newest_settled();
        assert_eq!(settled(new, Some(&first)), first, "another gateway is just adding the second version");
        assert_eq!(settled(new, Some(&new)), new, "its record is written");
        assert_eq!(settled(old, Some(&first)), old, "an admin added it long ago");
        assert_eq!(settled(new, None), new, "a key without a record is changed only by admins");
    }

    #[test]
    fn random_bytes_of_an_admin_do_not_replace_the_value_of_a_client() {
        let (own, rotated) =
            (version(1, WallTime(1)), SurveyedVersion { is_generated: true, ..version(2, WallTime(2)) });
        let of_client = stored(&[own, rotated], Some(&own));
        assert_eq!(of_client.version(None), Some(own));
        assert_eq!(of_client.version(Some(rotated.version)), Some(rotated), "it may have encrypted data");
        assert_eq!(stored(&[own, rotated], None).version(None), Some(rotated), "an admin imported this key");
    }

    #[test]
    fn a_name_is_free_once_its_client_has_deleted_it_or_it_is_erased() {
        let first = version(1, WallTime(1));
        for (state, is_hidden, is_erased, is_reserved) in [
            (KeyState::Destroyed, false, false, Some(true)),
            (KeyState::Destroyed, false, true, None),
            (KeyState::Destroyed, true, false, None),
            (KeyState::Deactivated, true, false, None),
            (KeyState::Deactivated, false, false, Some(false)),
            // Admins have brought it back.
            (KeyState::Suspended, true, false, Some(false)),
            (KeyState::Active, true, false, Some(false)),
        ] {
            let record = stored(&[first], Some(&first)).record.map(|record| Record { is_hidden, ..record });
            let found = Stored::new(SurveyedKey { state, is_erased, ..key(&[first]) }, record);
            assert_eq!(found.as_ref().map(Stored::is_reserved), is_reserved, "{state:?} {is_hidden} {is_erased}");
        }
    }

    #[test]
    fn an_object_is_found_under_the_name_that_admins_gave_it() {
        let first = version(1, WallTime(1));
        for (name, recorded, shown) in [
            ("restored-1", "kv/Disk", "kv/Disk.restored-1"),
            ("restored-1", "kv/Disk.restored-1", "kv/Disk.restored-1"),
            ("restored-1", "restored-1", "restored-1"),
            (&key_name("Restored-1"), "Restored-1", "Restored-1"),
        ] {
            let record = stored(&[first], Some(&first)).record.map(|record| Record { name: recorded.into(), ..record });
            let found = Stored::new(SurveyedKey { names: [name.to_owned()].into(), ..key(&[first]) }, record);
            assert_eq!(found.expect("it exists").object.name, shown);
            assert!(key_names(shown).any(|asked| asked == name), "{shown}");
        }
    }

    #[test]
    fn an_object_whose_record_is_lost_still_exists() {
        let hashed = SurveyedKey { names: [key_name("Disk 1")].into(), ..key(&[version(1, WallTime(1))]) };
        assert!(Stored::new(hashed.clone(), None).is_none(), "its first record has not arrived yet");
        let gaps = Gaps { attributes: true, versions: 0 };
        assert_eq!(Stored::new(SurveyedKey { gaps, ..hashed }, None).expect("it exists").object.gaps, gaps);
    }
}
