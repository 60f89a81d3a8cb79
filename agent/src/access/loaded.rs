//! Records of the keys that services of this machine have in the kernel's keyring, one file each. They tell the agent's
//! service which keys to renew.
//!
//! The files contain no secrets. They are in `/run`, which is emptied at boot like the keyrings.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};
use keymesh_wire::time::Millis;
use serde::{Deserialize, Serialize};

/// The directory of the files.
pub const FOLDER: &str = "/run/keymesh/keys";

/// Maximum number of loaded keys on one machine.
pub const MAX_KEYS: usize = 256;

const MAX_BYTES: u64 = 4096;

/// A key in a user's keyring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loaded {
    /// The key's serial number in the kernel.
    pub serial: i32,
    /// The key's name in the keyring.
    pub name: String,
    /// The id of the user whose keyring contains the key.
    pub user: u32,
    /// The mesh that released it.
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub key: KeyId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionId>,
    /// Lifetime after the mesh last confirmed access to the key.
    #[serde(rename = "limit_ms")]
    pub limit: Millis,
}

impl Loaded {
    fn path(&self, folder: &Path) -> PathBuf {
        folder.join(format!("{}.json", self.serial))
    }

    /// Writes the key's file atomically.
    ///
    /// # Errors
    /// I/O errors of writing.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        make_open_folder(folder)?;
        AtomicFile::ordinary(&self.path(folder), &serde_json::to_vec(self)?)?.replace()
    }

    /// Removes the key's file. A missing file is not an error.
    pub fn forget(&self, folder: &Path) {
        // A file that remains is removed at the next renewal, because its key no longer exists.
        let _ = fs::remove_file(self.path(folder));
    }
}

/// Returns all loaded keys, by user and name. Files that cannot be read are ignored.
pub fn read(folder: &Path) -> Vec<Loaded> {
    let read = |path: PathBuf| {
        let mut text = String::new();
        File::open(path).ok()?.take(MAX_BYTES).read_to_string(&mut text).ok()?;
        serde_json::from_str::<Loaded>(&text).ok()
    };
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = paths.filter(|path| path.extension().is_some_and(|extension| extension == "json"));
    let mut all: Vec<Loaded> = files.take(MAX_KEYS).filter_map(read).collect();
    all.sort_by(|a, b| (a.user, &a.name, a.serial).cmp(&(b.user, &b.name, b.serial)));
    all
}

/// Creates a directory that every user can read, as `keymesh-agent status` needs, regardless of this process's umask.
pub(super) fn make_open_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), make_open_folder)?;
    match fs::create_dir(path) {
        // The service and a command may create it at the same time.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => fs::set_permissions(path, fs::Permissions::from_mode(0o755)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_records_can_be_read_until_they_are_removed() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("keys");
        assert!(read(&path).is_empty());
        let key = |serial, name: &str| Loaded {
            version: None,
            serial,
            name: name.to_owned(),
            user: 996,
            mesh: MeshId::from_bytes([1; 32]),
            tenant: TenantId::from_bytes([2; 32]),
            key: KeyId::from_bytes([3; 32]),
            limit: Millis::seconds(600),
        };
        let (one, other) = (key(7, "web"), key(8, "db"));
        one.write(&path).expect("written");
        other.write(&path).expect("written");
        fs::write(path.join("9.json"), "broken").expect("written");
        assert_eq!(read(&path), [other.clone(), one.clone()]);
        one.forget(&path);
        one.forget(&path);
        assert_eq!(read(&path), [other]);
    }
}
