//! The version of a key that this machine's services use. They get other bytes only after `key switch`, because a service that has
//! encrypted data cannot open it with the next version.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::receipt::NewUse;
use keymesh_wire::text;

use crate::commands::failure::Failure;
use crate::commands::report::path;

const MAX_BYTES: usize = 1024;

/// The file with the version's id, in a directory next to the agent's key.
pub(super) struct KeptVersion(PathBuf);

impl KeptVersion {
    pub fn of(identity: &Path, key: KeyId) -> Self {
        Self(identity.with_extension("versions").join(key.to_string()))
    }

    /// Returns the version, or `None` if no service has got the key here.
    pub fn read(&self) -> Result<Option<VersionId>, Failure> {
        if !self.0.try_exists().map_err(|error| Failure::other(format!("cannot read {}: {error}", path(&self.0))))? {
            return Ok(None);
        }
        text::read(&self.0, MAX_BYTES).map_err(Failure::other)?.trim().parse().map(Some).map_err(|_| {
            Failure::other(format!(
                "{} does not name a version; set the one that your service uses with `keymesh-agent key switch KEY --key-version \
                 VERSION`",
                path(&self.0)
            ))
        })
    }

    /// Returns the use for which a `named` version, or else the newest, has to be in a backup. Data already depends on the kept one.
    pub fn use_of(&self, named: Option<VersionId>) -> Option<NewUse> {
        let is_kept = named.is_some() && self.read().is_ok_and(|kept| kept == named);
        (!is_kept).then_some(NewUse::Service)
    }

    pub fn write(&self, version: VersionId) -> Result<(), Failure> {
        let write = || -> io::Result<()> {
            self.0.parent().map(fs::create_dir_all).transpose()?;
            AtomicFile::ordinary(&self.0, format!("{version}\n").as_bytes())?.replace()
        };
        write().map_err(|error| {
            Failure::other(format!(
                "cannot record the key's version in {}, so a rotation would change the key: {error}; make that place writable, or \
                 pass --key-version {version}",
                path(&self.0)
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_kept_version_waits_for_no_backup() {
        let dir = tempfile::tempdir().expect("a directory");
        let kept = KeptVersion::of(&dir.path().join("agent.key"), KeyId::from_bytes([1; 32]));
        let [first, second] = [1, 2].map(|byte| VersionId::from_bytes([byte; 16]));
        let waits = || [Some(first), Some(second), None].map(|named| kept.use_of(named).is_some());
        assert_eq!(waits(), [true; 3]);
        assert!(kept.write(first).is_ok());
        assert_eq!(waits(), [false, true, true]);
    }
}
