//! The disk of `join`: finds its device, and decides what formatting may overwrite there.
//!
//! Random bytes can be a new encrypted disk of a cloud, or a volume whose header was destroyed. No machine can prove which. So
//! they are formatted only if the user has declared the disk as new, and only until this machine first completes a volume on it.

use std::path::{self, Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use data_encoding::HEXLOWER;
use keymesh_agent::device::Fill;
use keymesh_agent::device::cloud::CloudDisks;
use keymesh_agent::volume::Terms;
use keymesh_client::disks::DiskName;
use keymesh_wire::disks::{FormatNotice, Wish};
use keymesh_wire::ids::KeyId;
use keymesh_wire::reason::Reason;
use sha2::{Digest as _, Sha256};

use crate::commands::failure::{Failure, Status};
use crate::commands::files;
use crate::commands::fleet::succession::{self, Waiting};
use crate::commands::options::Common;
use crate::commands::report::{path, print_stderr};
use crate::commands::settings::Settings;

/// Polling interval for a disk that is not attached yet.
const INTERVAL: Duration = Duration::from_millis(200);

/// A disk, with what the user has declared about it.
#[derive(Debug, Clone)]
pub struct Target {
    pub name: DiskName,
    /// The size of a new file.
    pub size: u64,
    /// True if the cloud creates it empty.
    pub is_new: bool,
    /// True if it may lose its data when the machine stops.
    pub may_be_temporary: bool,
    pub purpose: Purpose,
    /// True if the machine only asks to borrow the key of a volume that it finds there.
    pub is_loan: bool,
}

/// The reason for which a disk is prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The user only wants a volume.
    Volume,
    /// The disk is declared, so a new volume gets a file system.
    Mount,
    /// Like `Mount`, and a person has confirmed that the disk has no data.
    Replacement,
}

/// The device of a [`Target`].
#[derive(Debug)]
pub struct Attached {
    pub device: PathBuf,
    /// True if the disk loses its data when the machine stops, as far as it shows that or the user says so.
    pub is_temporary: bool,
}

impl Target {
    /// Returns the device, or `None` if it is not attached yet. A missing file counts as attached, because it can be created.
    pub fn find(&self) -> Result<Option<Attached>, Failure> {
        let (disks, name) = (CloudDisks::read(), &self.name);
        let (device, is_temporary) = match (name.path(), &disks.named(name)[..]) {
            (Some(path), _) if is_device(path) && !path.exists() => return Ok(None),
            (Some(path), _) => (path.to_owned(), disks.containing(path).and_then(|disk| disk.is_temporary)),
            (None, [disk]) if disk.device.exists() => (disk.device.clone(), disk.is_temporary),
            (None, [] | [_]) => return Ok(None),
            (None, _) => {
                let text = format!("several disks have the name {name}; {}; detach all but one", disks.describe());
                return Err(Failure::new(Status::Refused, text));
            }
        };
        if is_temporary == Some(true) && !self.may_be_temporary {
            return Err(Failure::new(Status::Refused, name.warn_of_loss()));
        }
        Ok(Some(Attached { device, is_temporary: is_temporary.unwrap_or(self.may_be_temporary) }))
    }

    /// Waits for the device. Clouds often attach a disk after the machine has started.
    pub fn wait(&self, wait: Duration) -> Result<Attached, Failure> {
        let (until, mut has_said) = (Instant::now() + wait, false);
        loop {
            match self.find()? {
                Some(attached) => return Ok(attached),
                None if Instant::now() >= until => return Err(self.absence()),
                None if has_said => thread::sleep(INTERVAL),
                None => {
                    print_stderr(&format!("{} does not exist yet; waiting for up to {} s", self.name, wait.as_secs()));
                    has_said = true;
                }
            }
        }
    }

    /// Asks for the key of the volume on this disk, which the mesh has refused.
    pub(in crate::commands) fn claim(&self, common: &Common, device: &Path) -> Option<Waiting> {
        succession::claim(common, device, if self.is_loan { Wish::Borrow } else { Wish::Own })
    }

    /// Proves that the machine has this disk, if its enrolment failed because it was reinstalled. Returns the failure with the result.
    pub(in crate::commands) fn show_to_mesh(&self, common: &Common, mut failure: Failure) -> Failure {
        let disk = (failure.reason == Some(Reason::Reinstalled)).then(|| self.find().ok().flatten()).flatten();
        let waiting = disk.and_then(|disk| self.claim(common, &disk.device));
        if waiting.is_some_and(|waiting| waiting.reason() == Reason::AwaitsSilence) {
            failure.text += "
The rule applies once the earlier agent has been silent for the fleet's period";
        }
        failure
    }

    pub fn absence(&self) -> Failure {
        let others =
            self.name.path().map_or_else(|| format!(" ({})", CloudDisks::read().describe()), |_| String::new());
        Failure::other(format!("{} does not exist{others}; attach the disk, or correct its name", self.name))
    }

    /// Returns the name under which the machine remembers this disk.
    pub fn id(&self) -> Result<String, Failure> {
        let absolute = self.name.path().map(path::absolute).transpose().map_err(Failure::other)?;
        Ok(absolute.map_or_else(|| self.name.to_string(), |absolute| path(&absolute)))
    }

    /// Returns what formatting may overwrite. The disks of a machine that `is_reinstalled` are older than its records.
    pub fn terms(&self, attached: &Attached, history: &History, is_reinstalled: bool) -> Terms {
        let mut terms = Terms::default();
        let is_first = self.is_new && !history.was_completed();
        let is_erased = self.may_be_temporary && attached.is_temporary;
        terms.erase = match self.purpose {
            Purpose::Replacement => Some(Fill::Mixed),
            Purpose::Volume | Purpose::Mount => (!is_reinstalled && (is_first || is_erased)).then_some(Fill::Random),
        };
        terms.is_resumed = history.is_formatting();
        terms.needs_file_system = self.purpose != Purpose::Volume;
        terms
    }
}

/// Returns true for the path of a device or a link, where no new file belongs.
fn is_device(path: &Path) -> bool {
    path.is_symlink() || (path.starts_with("/dev") && !path.starts_with("/dev/shm"))
}

/// The steps that this machine has taken on one disk. Each fact is a file next to the agent's key, so that disks need no common lock.
#[derive(Debug)]
pub struct History {
    disk: String,
    formatting: PathBuf,
    completed: PathBuf,
}

impl History {
    pub(in crate::commands) fn of(settings: &Settings, target: &Target) -> Result<Self, Failure> {
        Ok(Self::named(settings, target.id()?))
    }

    pub(in crate::commands) fn named(settings: &Settings, name: String) -> Self {
        Self::in_folder(&settings.config.identity_file().0.with_extension("disks"), name)
    }

    fn in_folder(folder: &Path, disk: String) -> Self {
        let file = folder.join(HEXLOWER.encode(&Sha256::digest(&disk)[..16]));
        Self { disk, formatting: file.with_extension("formatting"), completed: file.with_extension("completed") }
    }

    /// Returns true if the machine has begun a volume, which has no data yet.
    pub fn is_formatting(&self) -> bool {
        self.formatting.exists()
    }

    /// Returns true if the disk may have had data. An error counts as yes.
    pub fn was_completed(&self) -> bool {
        self.completed.try_exists().unwrap_or(true)
    }

    /// Returns true if the disk's key has no completed volume, so that another attempt can use it.
    pub fn has_unused_key(&self) -> bool {
        self.unused_key().exists() || self.is_formatting()
    }

    pub fn note_unused_key(&self) -> Result<(), Failure> {
        files::update(&self.unused_key(), &self.disk).map(drop)
    }

    pub fn note_used_key(&self) -> Result<(), Failure> {
        files::remove(&self.unused_key())
    }

    fn unused_key(&self) -> PathBuf {
        self.completed.with_extension("unused-key")
    }

    /// Returns the key that an unfinished attempt may have created for this disk.
    pub fn attempted_key(&self) -> Option<KeyId> {
        fs::read_to_string(self.attempt()).ok()?.parse().ok()
    }

    pub fn note_attempted_key(&self, key: KeyId) -> Result<(), Failure> {
        files::update(&self.attempt(), &key.to_string()).map(drop)
    }

    pub fn forget_attempted_key(&self) -> Result<(), Failure> {
        files::remove(&self.attempt())
    }

    fn attempt(&self) -> PathBuf {
        self.completed.with_extension("attempted-key")
    }

    /// Reports to the mesh that the machine refuses to format the disk.
    pub(in crate::commands) fn report_refusal(&self, common: &Common) {
        // Without this file, the warning only ends later.
        let _ = files::update(&self.refusal(), &self.disk);
        succession::notify(common, FormatNotice::refused(&self.disk));
    }

    /// Withdraws that report, if there was one.
    pub(in crate::commands) fn withdraw_refusal(&self, common: &Common) {
        if self.refusal().exists() {
            succession::notify(common, FormatNotice::settled(&self.disk));
            let _ = files::remove(&self.refusal());
        }
    }

    fn refusal(&self) -> PathBuf {
        self.completed.with_extension("refused")
    }

    pub fn begin(&self) -> Result<(), Failure> {
        files::update(&self.formatting, &self.disk).map(drop)
    }

    pub fn stop_formatting(&self) -> Result<(), Failure> {
        self.note_used_key()?;
        files::remove(&self.formatting)
    }

    /// Notes that the disk has a volume that can be used. Call this before it gets data.
    pub fn complete(&self) -> Result<(), Failure> {
        // In the other order, a power cut would make a first disk look like a replacement.
        self.stop_formatting()?;
        files::update(&self.completed, &self.disk).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(path: &Path) -> Target {
        let name = DiskName::try_from(path.to_owned()).expect("a name");
        Target { name, size: 0, is_new: false, may_be_temporary: false, purpose: Purpose::Mount, is_loan: false }
    }

    #[test]
    fn waits_for_a_late_disk_but_not_for_a_new_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let [link, disk] = ["by-id", "disk"].map(|name| folder.path().join(name));
        target(&disk).wait(Duration::ZERO).expect("a new file");
        std::os::unix::fs::symlink(&disk, &link).expect("a link");
        assert!(target(&link).wait(Duration::ZERO).is_err());
        let cloud = thread::spawn(move || {
            thread::sleep(INTERVAL);
            fs::write(disk, "").expect("attached");
        });
        target(&link).wait(Duration::from_secs(60)).expect("it appears");
        cloud.join().expect("it ends");
    }

    #[test]
    fn random_bytes_are_formatted_once_unless_the_disk_is_temporary() {
        let folder = tempfile::tempdir().expect("a folder");
        let (history, plain) = (History::in_folder(folder.path(), "aws:sdf".to_owned()), target(Path::new("aws:sdf")));
        let (new, temporary) =
            (Target { is_new: true, ..plain.clone() }, Target { may_be_temporary: true, ..plain.clone() });
        let erases = |target: &Target, is_temporary, is_reinstalled| {
            target.terms(&Attached { device: PathBuf::new(), is_temporary }, &history, is_reinstalled).erase.is_some()
        };
        assert!(!erases(&plain, false, false) && !erases(&plain, true, false));
        assert!(erases(&new, false, false) && !erases(&new, false, true));
        history.begin().expect("written");
        assert!(erases(&new, false, false), "an interrupted attempt is repeated");
        for step in [History::complete, History::begin] {
            step(&history).expect("written");
            assert!(!erases(&new, false, false));
        }
        assert!(erases(&temporary, true, false) && !erases(&temporary, true, true));
        assert!(!erases(&temporary, false, false), "the disk shows that it keeps its data");
    }
}
