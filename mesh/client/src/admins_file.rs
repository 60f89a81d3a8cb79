//! The file in which a client remembers the admins of its tenants, so that removed ones cannot show it another history
//! ([`crate::committee_proof`]). Recovery holders, gateways and the command line each have one.
//!
//! An entry only advances, even if several processes write the file. A damaged file is an error, because the client would
//! otherwise trust removed admins again.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use keymesh_wire::ids::TenantId;
use keymesh_wire::text::{self, TextFileError};
use serde::{Deserialize, Serialize};

use crate::atomic_file::{self, AtomicFile};
use crate::committee_proof::KnownAdmins;

const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The file, which need not exist. It has no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminsFile {
    path: PathBuf,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Content {
    tenants: BTreeMap<TenantId, KnownAdmins>,
}

/// An error of an [`AdminsFile`].
#[derive(Debug, thiserror::Error)]
pub enum AdminsFileError {
    #[error("cannot read the list of admins in {}: {source}; correct its permissions, or delete it", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is not a list of admins; delete it if it is a damaged one", .path.display())]
    Damaged { path: PathBuf },
    #[error("cannot write the list of admins to {}: {source}", .path.display())]
    Write { path: PathBuf, source: io::Error },
}

impl AdminsFile {
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the admins of a tenant, if the file has them.
    ///
    /// # Errors
    /// [`AdminsFileError::Read`], [`AdminsFileError::Damaged`].
    pub fn read(&self, tenant: &TenantId) -> Result<Option<KnownAdmins>, AdminsFileError> {
        Ok(self.content()?.tenants.remove(tenant))
    }

    /// Stores the admins of a tenant, unless the file knows of something that they do not.
    ///
    /// # Errors
    /// [`AdminsFileError`].
    pub fn advance(&self, tenant: TenantId, admins: &KnownAdmins) -> Result<(), AdminsFileError> {
        // On a file system without locks, a parallel change can be lost until the next call.
        let folder = File::open(atomic_file::folder(&self.path));
        let _lock = folder.and_then(|folder| folder.lock().map(|()| folder)).ok();
        let mut content = self.content()?;
        if content.tenants.get(&tenant).is_some_and(|stored| !admins.is_later_than(stored)) {
            return Ok(());
        }
        content.tenants.insert(tenant, admins.clone());
        self.replace(&content).map_err(|source| AdminsFileError::Write { path: self.path.clone(), source })
    }

    fn content(&self) -> Result<Content, AdminsFileError> {
        let damaged = || AdminsFileError::Damaged { path: self.path.clone() };
        match text::read(&self.path, MAX_BYTES) {
            Ok(text) => serde_json::from_str(&text).map_err(|_| damaged()),
            Err(error) if error.is_missing() => Ok(Content::default()),
            Err(TextFileError::Io { path, source }) => Err(AdminsFileError::Read { path, source }),
            Err(_) => Err(damaged()),
        }
    }

    fn replace(&self, content: &Content) -> io::Result<()> {
        let (draft, mut file) = AtomicFile::create(&self.path)?;
        // A command under sudo must not lock the user out. Some file systems of removable media have no permissions.
        let _ = file.set_permissions(Permissions::from_mode(0o644));
        file.write_all(format!("{}\n", serde_json::to_string_pretty(content)?).as_bytes())?;
        draft.replace()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use keymesh_wire::ids::StatementId;
    use serde_json::json;

    use super::*;

    /// Returns the admins after this many changes.
    fn after(changes: u8) -> KnownAdmins {
        let changes: Vec<StatementId> = (0..changes).map(|byte| StatementId::from_bytes([byte; 32])).collect();
        serde_json::from_value(json!({ "admins": {}, "changes": changes })).expect("admins")
    }

    #[test]
    fn parallel_writers_keep_the_latest_admins_of_every_tenant() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = &AdminsFile::new(folder.path().join("context.known-admins"));
        let tenants = [1, 2, 3].map(|byte| TenantId::from_bytes([byte; 32]));
        assert_eq!(file.read(&tenants[0]).expect("no file"), None);
        thread::scope(|scope| {
            for (tenant, changes) in tenants.iter().flat_map(|tenant| [2, 3, 1].map(|changes| (*tenant, changes))) {
                scope.spawn(move || file.advance(tenant, &after(changes)).expect("written"));
            }
        });
        file.advance(tenants[0], &after(2)).expect("ignored");
        for tenant in tenants {
            assert_eq!(file.read(&tenant).expect("read"), Some(after(3)));
        }
    }

    #[test]
    fn a_damaged_file_is_an_error_and_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, tenant) = (AdminsFile::new(folder.path().join("ann.admins")), TenantId::from_bytes([1; 32]));
        for damaged in ["", "{\"tenants\":", "\0\0\0"] {
            fs::write(file.path(), damaged).expect("written");
            assert!(matches!(file.read(&tenant), Err(AdminsFileError::Damaged { .. })));
            assert!(matches!(file.advance(tenant, &after(1)), Err(AdminsFileError::Damaged { .. })));
        }
    }
}
