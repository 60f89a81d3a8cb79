//! The parts of join files that later commands need. They are stored next to the agent's key, and contain no secret.

use std::io::{self, Write as _};
use std::path::PathBuf;

use keymesh_access::{NewVersion, OwnVersion, OwnedKey, RootPin, enrol};
use keymesh_agent::metadata::Sts;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::fleet::FleetToJoin;
use keymesh_wire::ids::KeyringId;
use keymesh_wire::request::Receipt;
use keymesh_wire::time::WallTime;
use keymesh_wire::{limits, text};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::failure::{Failure, Status};
use super::key::for_new_slot;
use super::report::path;
use super::settings::Settings;

const MAX_BYTES: usize = 64 * 1024;

/// A file of JSON next to the agent's key.
pub(super) trait Record: Serialize + DeserializeOwned + Default {
    const EXTENSION: &str;

    fn path(settings: &Settings) -> PathBuf {
        settings.config.identity_file().0.with_extension(Self::EXTENSION)
    }

    /// Reads the file, or returns the default if it does not exist.
    fn read(settings: &Settings) -> Result<Self, Failure> {
        let file = Self::path(settings);
        if !file.exists() {
            return Ok(Self::default());
        }
        serde_json::from_str(&text::read(&file, MAX_BYTES).map_err(Failure::other)?).map_err(|error| {
            Failure::other(format!(
                "{} is damaged: {error}; repeat `keymesh-agent join` to write it again",
                path(&file)
            ))
        })
    }

    fn write(&self, settings: &Settings) -> Result<(), Failure> {
        let file = Self::path(settings);
        let write = || -> io::Result<()> {
            let (draft, mut out) = AtomicFile::create(&file)?;
            out.write_all(&serde_json::to_vec_pretty(self)?)?;
            draft.replace()
        };
        write().map_err(|error| Failure::other(format!("cannot write {}: {error}", path(&file))))
    }
}

/// The record that only `join` writes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Joined {
    pub fleet: Option<Fleet>,
    pub keyring: Option<OwnKeyring>,
    /// The disk for each of the machine's own keys, in the order of their numbers.
    disks: Vec<String>,
    /// True if another agent has been this member before, so that its disks may have volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reinstalled: bool,
}

impl Record for Joined {
    const EXTENSION: &str = "joined";
}

/// A fleet, with the options for its evidence.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Fleet {
    #[serde(flatten)]
    pub named: FleetToJoin,
    /// Further kinds of evidence.
    pub evidence: Vec<String>,
    pub intermediate: Vec<PathBuf>,
    pub sts: Sts,
}

/// The keyring in which the machine creates keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OwnKeyring {
    pub id: KeyringId,
    pub path: String,
    pub root: RootPin,
    /// The time of the join file.
    pub written: WallTime,
}

impl Joined {
    pub fn as_reinstalled(&self) -> Self {
        Self { is_reinstalled: true, ..self.clone() }
    }

    /// Takes the keyring of a join file, unless the file is older: a boot script may still have the one with a replaced root.
    pub fn update_keyring(&mut self, new: Option<OwnKeyring>) {
        self.keyring = self.keyring.take().into_iter().chain(new).max_by_key(|keyring| keyring.written);
    }

    pub fn has_number(&self, disk: &str) -> bool {
        self.disks.iter().any(|known| known == disk)
    }

    /// Returns the number of a disk's key, which is the next one if the disk has none.
    pub fn reserve_number(&mut self, disk: &str) -> Result<u8, Failure> {
        let disk = disk.to_owned();
        if !self.disks.contains(&disk) && self.disks.len() < limits::OWN_KEYS.into() {
            self.disks.push(disk.clone());
        }
        let found = (1..=limits::OWN_KEYS).zip(&self.disks).find(|(_, known)| **known == disk);
        found.map(|(number, _)| number).ok_or_else(|| {
            let text = format!(
                "this machine can create no further key, and volumes never share one; replace it. The limit is {}, or {} until \
                 admins run `keymesh tenant upgrade`",
                limits::OWN_KEYS,
                limits::OWN_KEYS_AT_LEVEL_6
            );
            Failure::new(Status::Refused, text)
        })
    }

    /// Leaves a disk's key to its earlier volume, so that the next one gets another key.
    pub fn abandon_key(&mut self, disk: &str) {
        self.disks.iter_mut().filter(|known| *known == disk).for_each(String::clear);
    }

    /// Leaves a number from [`Joined::reserve_number`] unused, so that its disk gets the next one.
    pub fn give_up_number(&mut self, number: u8) {
        self.disks[usize::from(number) - 1].clear();
    }
}

impl OwnKeyring {
    pub(super) fn add_version(
        &self,
        settings: &mut Settings,
        key: OwnedKey<'_>,
        receipt: Receipt,
    ) -> Result<OwnVersion, Failure> {
        let (mesh, tenant) = (settings.mesh()?, settings.tenant()?);
        let new = NewVersion { mesh, tenant, keyring: self.id, root: self.root, key, receipt: for_new_slot(receipt) };
        Ok(settings.agent(enrol::WAIT)?.add_version(&new, &settings.known(tenant)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_disk_keeps_its_number() {
        let mut joined = Joined::default();
        let mut reserve = |disk: u8| joined.reserve_number(&format!("/dev/vd{disk}")).ok();
        assert!((1..=64).all(|disk| reserve(disk) == Some(disk)));
        assert_eq!((reserve(65), reserve(3)), (None, Some(3)));
    }

    #[test]
    fn each_new_volume_gets_the_next_key_until_none_is_left() {
        let mut joined = Joined::default();
        let mut next = || {
            joined.abandon_key("sdf");
            joined.reserve_number("sdf").ok()
        };
        assert!((1..=64).all(|number| next() == Some(number)));
        assert_eq!(next(), None, "no volume gets the key of another one");
    }
}
