//! The files in which a disk is declared. They are in the directory `disks` next to the configuration, named after the volume.
//!
//! | ending | contents |
//! |---|---|
//! | `json` | the options of `join --mount` |
//! | `join` | a copy of the join file, which only root can read |
//! | `joined` | the hash of the join file with which the machine last enrolled |

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::disks::{DiskName, FileSystem, MountPoint, ServiceName};
use keymesh_wire::text;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::commands::failure::{Failure, Status};
use crate::commands::files;
use crate::commands::fleet::options::JoinEvidence;
use crate::commands::join::target::{History, Purpose, Target};
use crate::commands::options::Common;
use crate::commands::report::path;
use crate::commands::settings::Settings;

const MAX_BYTES: usize = 64 * 1024;

/// A disk that the machine mounts at every boot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Declaration {
    pub disk: DiskName,
    pub mount: MountPoint,
    /// The services that need the mount.
    pub services: Vec<ServiceName>,
    /// The file system of a new volume.
    pub file_system: FileSystem,
    pub new_disk: bool,
    pub temporary_disk: bool,
    /// True if the machine only asks to borrow the key of another machine's disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loan: bool,
    /// True if a new file system gets the files that the mount would hide.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy_files: bool,
    /// True if the file system follows the size of its disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grow: bool,
    pub evidence: JoinEvidence,
    pub metadata: Option<SocketAddr>,
    pub zone: Option<String>,
}

impl Declaration {
    /// Returns all declarations, or the errors of reading them.
    pub(super) fn all(common: &Common) -> Vec<Result<Self, Failure>> {
        let entries = files::entries(&folder(common));
        let mut found: Vec<PathBuf> =
            entries.filter(|file| file.extension().is_some_and(|end| end == "json")).collect();
        found.sort();
        found.iter().map(|file| Self::read(file)).collect()
    }

    pub(super) fn of(common: &Common, mount: &MountPoint) -> Result<Self, Failure> {
        let found = file(common, &mount.volume(), "json").exists().then(|| Self::named(common, &mount.volume()));
        found.transpose()?.filter(|found| found.mount == *mount).ok_or_else(|| {
            Failure::new(Status::Usage, format!("no disk is declared for {mount}; `keymesh-agent status` lists them"))
        })
    }

    pub(super) fn named(common: &Common, volume: &str) -> Result<Self, Failure> {
        Self::read(&file(common, volume, "json"))
    }

    fn read(file: &Path) -> Result<Self, Failure> {
        serde_json::from_str(&text::read(file, MAX_BYTES).map_err(Failure::other)?).map_err(|error| {
            Failure::other(format!(
                "{} is damaged: {error}; repeat `keymesh-agent join --mount` to write it again",
                path(file)
            ))
        })
    }

    /// Writes the declaration with a copy of the join file. Returns true if one of them has changed.
    pub(super) fn write(&self, common: &Common, join_file: &[u8]) -> Result<bool, Failure> {
        let copy = self.join_file(common);
        let is_new = !fs::read(&copy).is_ok_and(|before| before == join_file);
        if is_new {
            let written = files::create_public_folder(&folder(common))
                .and_then(|()| AtomicFile::private(&copy, join_file)?.replace());
            written.map_err(|error| files::unwritable(&copy, &error))?;
        }
        let text = serde_json::to_string_pretty(self).map_err(Failure::other)? + "\n";
        Ok(files::update(&self.file(common, "json"), &text)? || is_new)
    }

    pub(super) fn remove(&self, common: &Common) -> Result<(), Failure> {
        ["copied", "joined", "join", "json"]
            .into_iter()
            .try_for_each(|ending| files::remove(&self.file(common, ending)))
    }

    pub(super) fn join_file(&self, common: &Common) -> PathBuf {
        self.file(common, "join")
    }

    /// Returns the file that names the volume with a copy of the directory's files, until their originals are deleted.
    pub(super) fn copy_note(&self, common: &Common) -> PathBuf {
        self.file(common, "copied")
    }

    /// Returns true if the machine has enrolled with this content of the join file.
    pub(super) fn has_joined(&self, common: &Common, join_file: &[u8]) -> bool {
        fs::read_to_string(self.file(common, "joined")).is_ok_and(|known| known == hash(join_file))
    }

    pub(super) fn note_joined(&self, common: &Common, join_file: &[u8]) -> Result<(), Failure> {
        files::update(&self.file(common, "joined"), &hash(join_file)).map(drop)
    }

    /// Returns the options that differ from the defaults, as users write them. The machine saves those for evidence elsewhere.
    pub(super) fn chosen_options(&self) -> Vec<String> {
        let flags = [
            (self.new_disk, "--new-disk"),
            (self.temporary_disk, "--temporary-disk"),
            (self.loan, "--loan"),
            (self.copy_files, "--copy-files"),
            (self.grow, "--grow"),
            (self.metadata.is_some(), "--metadata"),
            (self.zone.is_some(), "--zone"),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_owned());
        let kind = (self.file_system != FileSystem::default()).then(|| format!("--file-system {}", self.file_system));
        self.services.iter().map(|service| format!("--service {service}")).chain(kind).chain(flags).collect()
    }

    /// Returns the histories of the disk and of its mount point. The second one outlasts a change of the disk's name.
    pub(super) fn histories(&self, settings: &Settings) -> Result<[History; 2], Failure> {
        Ok([History::of(settings, &self.target())?, History::named(settings, format!("mount:{}", self.mount))])
    }

    /// Notes that the disk is no longer declared under this name. It may get data under another one.
    pub(super) fn give_up_name(&self, common: &Common) -> Result<(), Failure> {
        let Ok(settings) = Settings::read(common) else { return Ok(()) };
        let [of_disk, of_mount] = self.histories(&settings)?;
        of_disk.stop_formatting()?;
        // Agents of 0.4.0 keep no history of the mount point.
        if of_disk.was_completed() { of_mount.complete() } else { Ok(()) }
    }

    pub fn target(&self) -> Target {
        let (name, is_new, may_be_temporary) = (self.disk.clone(), self.new_disk, self.temporary_disk);
        Target { name, size: 0, is_new, may_be_temporary, purpose: Purpose::Mount, is_loan: self.loan }
    }

    /// Adds the options that `join --mount` had to those of another command.
    pub(super) fn options(&self, common: &Common) -> Common {
        let (metadata, zone) = (common.metadata.or(self.metadata), common.zone.clone().or(self.zone.clone()));
        Common { metadata, zone, ..common.clone() }
    }

    fn file(&self, common: &Common, ending: &str) -> PathBuf {
        file(common, &self.mount.volume(), ending)
    }
}

fn folder(common: &Common) -> PathBuf {
    common.config_path().with_file_name("disks")
}

fn file(common: &Common, volume: &str, ending: &str) -> PathBuf {
    folder(common).join(format!("{volume}.{ending}"))
}

fn hash(content: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(content))
}
