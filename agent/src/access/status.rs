//! The state of the access enforcer. It is written after each run, and read by a restarted service and by
//! `keymesh-agent status`.
//!
//! It contains no secrets. It is in `/run`, which is emptied at boot, and its times are relative to that boot.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::{KeyId, MeshId, TenantId};
use keymesh_wire::right::{AccessTerms, WhenRevoked};
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use serde::{Deserialize, Serialize};

use super::heartbeat::KeyAccess;
use super::loaded::{Loaded, make_open_folder};

/// The path of the state.
pub const PATH: &str = "/run/keymesh/right.json";

const VERSION: u16 = 1;
const MAX_BYTES: u64 = 4 * 1024 * 1024;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The format's version.
    pub version: u16,
    /// Identifies the boot that the times refer to.
    pub boot: String,
    /// The last contact with the mesh.
    pub contact: Option<Contact>,
    /// The open volumes.
    pub volumes: Vec<VolumeStatus>,
    /// The keys that services have in the kernel's keyring.
    #[serde(default)]
    pub keys: Vec<Loaded>,
    /// Access to the keys of all of them.
    pub rights: Vec<Right>,
    /// The last events, newest last.
    #[serde(default)]
    pub events: Vec<Event>,
}

/// A time on both clocks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Contact {
    /// Milliseconds since the machine started.
    pub boot: u64,
    /// The wall clock.
    pub wall: WallTime,
}

/// An event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    pub time: WallTime,
    /// The message, as in the log.
    pub text: String,
}

/// An open volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VolumeStatus {
    /// The id in the volume's header.
    pub uuid: String,
    /// The volume's name under `/dev/mapper`.
    pub name: String,
    /// The device or file that contains the volume.
    pub device: PathBuf,
    /// Its key.
    pub key: KeyId,
    /// The action that was taken because access to its key had ended.
    #[serde(default)]
    pub act: Option<Enforcement>,
    /// A description of what happens next.
    pub next: String,
}

/// An action that was taken or tried because access had ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Enforcement {
    /// The action that the policy demands.
    pub action: WhenRevoked,
    /// The reason why access has ended.
    pub why: String,
    /// When this was first tried, in milliseconds since the machine started.
    pub since: u64,
    /// When this was last tried.
    pub tried: u64,
    /// True if there is nothing left to do.
    pub is_done: bool,
    /// True if this action suspended the volume.
    pub is_suspended: bool,
    /// The result, as text.
    pub result: String,
}

/// Access to one key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Right {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub key: KeyId,
    /// When it was last confirmed, in milliseconds since the machine started.
    pub confirmed: u64,
    /// The policies' terms, if nodes have sent them.
    pub demand: Option<AccessTerms>,
    /// The time of the first refusal, if the mesh refuses access.
    pub refused: Option<u64>,
}

impl Right {
    pub(super) fn new(mesh: MeshId, tenant: TenantId, key: KeyId, standing: &KeyAccess) -> Self {
        let KeyAccess { confirmed, demand, refused } = *standing;
        Self { mesh, tenant, key, confirmed: confirmed.0, demand, refused: refused.map(|since| since.0) }
    }

    pub(super) fn standing(&self) -> KeyAccess {
        KeyAccess { confirmed: BootTime(self.confirmed), demand: self.demand, refused: self.refused.map(BootTime) }
    }
}

/// Describes what happens next to a volume.
pub(super) fn advice(standing: &KeyAccess, now: Now) -> String {
    if standing.end(now.boot).is_some() {
        return format!("access to its key has ended; the policy says `{}`", standing.action());
    }
    let Some(demand) = standing.demand else {
        return "stays open, because no policy for it is known yet".to_owned();
    };
    let ends = match standing.lasts_until() {
        Some(end) => format!("; without contact to the mesh, access ends in {}", format_duration(end.since(now.boot))),
        None => String::new(),
    };
    format!("when access ends: {}{ends}", demand.when_revoked)
}

/// Formats a duration with suitable units.
pub(super) fn format_duration(span: Millis) -> String {
    match span.0 / 60_000 {
        0 => format!("{} s", span.0 / 1000),
        minutes @ 1..60 => format!("{minutes} min"),
        minutes @ 60..2880 => format!("{} h {} min", minutes / 60, minutes % 60),
        minutes => format!("{} days", minutes / 1440),
    }
}

impl Status {
    /// Reads the state, if there is one of this boot.
    pub fn read(path: &Path) -> Option<Self> {
        let mut text = String::new();
        File::open(path).ok()?.take(MAX_BYTES).read_to_string(&mut text).ok()?;
        let status: Self = serde_json::from_str(&text).ok()?;
        (status.version == VERSION && status.boot == this_boot()).then_some(status)
    }

    /// Writes the state atomically.
    ///
    /// # Errors
    /// I/O errors of writing.
    pub fn write(&mut self, path: &Path) -> io::Result<()> {
        self.boot = this_boot();
        if let Some(folder) = path.parent() {
            make_open_folder(folder)?;
        }
        let (draft, mut file) = AtomicFile::create(path)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        // Every user may run `keymesh-agent status`, so set the mode regardless of this process's umask.
        file.set_permissions(fs::Permissions::from_mode(0o644))?;
        draft.replace()
    }

    /// Describes the last contact, and each volume and key on a line of its own.
    pub fn lines(&self, now: Now) -> Vec<String> {
        let contact = match &self.contact {
            _ if self.volumes.is_empty() && self.keys.is_empty() => "no volume of the mesh is open".to_owned(),
            None => "no node has been reached yet".to_owned(),
            Some(contact) => format!("last contact {} ago", format_duration(now.boot.since(BootTime(contact.boot)))),
        };
        let volumes = self.volumes.iter().map(|volume| {
            let what = match &volume.act {
                Some(act) => format!("{}: {}", act.why, act.result),
                None => volume.next.clone(),
            };
            format!("  {:<12} {what}", volume.name)
        });
        let keys = self.keys.iter().map(|key| {
            format!(
                "  {:<12} in the keyring of user {}, until {} after a contact",
                key.name,
                key.user,
                format_duration(key.limit)
            )
        });
        [format!("this machine's access to its keys: {contact}")].into_iter().chain(volumes).chain(keys).collect()
    }
}

/// Identifies this boot.
fn this_boot() -> String {
    // If this cannot be read, all boots look the same, but `/run` is emptied anyway.
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn reads_the_state_only_of_the_same_boot() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("keymesh/right.json");
        assert_eq!(Status::read(&path), None);
        let demand = AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: Some(Millis::seconds(43_200)) };
        let standing = KeyAccess { confirmed: BootTime(1000), demand: Some(demand), refused: None };
        let [mesh, tenant, key] = [1, 2, 3].map(|byte| [byte; 32]);
        let right =
            Right::new(MeshId::from_bytes(mesh), TenantId::from_bytes(tenant), KeyId::from_bytes(key), &standing);
        assert_eq!(right.standing(), standing);
        let mut status = Status {
            version: VERSION,
            boot: String::new(),
            contact: Some(Contact { boot: 1000, wall: WallTime(5) }),
            volumes: Vec::new(),
            keys: Vec::new(),
            rights: vec![right],
            events: vec![Event { time: WallTime(5), text: "x".to_owned() }],
        };
        status.write(&path).expect("written");
        assert_eq!(Status::read(&path), Some(status.clone()));
        assert_eq!(fs::metadata(&path).expect("a file").permissions().mode() & 0o777, 0o644);
        let text = fs::read_to_string(&path).expect("text").replace(&status.boot, "another");
        fs::write(&path, text).expect("written");
        assert_eq!(Status::read(&path), None);
    }

    #[test]
    fn describes_what_happens_next() {
        let now = Now { boot: BootTime(61_000), wall: WallTime(0) };
        let demand = AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: Some(Millis::seconds(43_200)) };
        let standing = KeyAccess { confirmed: BootTime(1000), demand: Some(demand), refused: None };
        let refused = KeyAccess { refused: Some(BootTime(2000)), ..standing };
        let unconditional = KeyAccess { demand: None, ..standing };
        assert_snapshot!("access-advice", advice(&standing, now), advice(&refused, now), advice(&unconditional, now));
    }
}
