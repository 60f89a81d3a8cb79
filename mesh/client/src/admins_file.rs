//! The file in which a client remembers the admins and roots of its tenants ([`crate::known_history`]). Recovery holders,
//! gateways and the command line each have one.
//!
//! A slow process never overwrites what a faster one has learned. A damaged file is an error, because the client would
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
use crate::known_history::KnownHistory;

const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The file, which need not exist. It has no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminsFile {
    path: PathBuf,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Content {
    tenants: BTreeMap<TenantId, KnownHistory>,
}

/// An error of an [`AdminsFile`].
#[derive(Debug, thiserror::Error)]
pub enum AdminsFileError {
    #[error("cannot read the list of admins in {}: {source}; correct its permissions", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is not a list of admins; if it is a damaged one, move it away, and confirm the admins as `keymesh tenant confirm --help` describes", .path.display())]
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
        Ok(self.history(tenant)?.map(|history| history.admins))
    }

    /// Like [`AdminsFile::read`], with the roots.
    pub fn history(&self, tenant: &TenantId) -> Result<Option<KnownHistory>, AdminsFileError> {
        Ok(self.content()?.tenants.remove(tenant))
    }

    /// Stores the admins of a tenant, unless the file knows of something that they do not.
    ///
    /// # Errors
    /// [`AdminsFileError`].
    pub fn advance(&self, tenant: TenantId, admins: &KnownAdmins) -> Result<(), AdminsFileError> {
        self.update(tenant, |stored| match stored.cloned() {
            Some(mut history) => (*admins == history.admins || admins.is_later_than(&history.admins)).then(|| {
                history.recoveries.clear();
                history.admins = admins.clone();
                history
            }),
            None => Some(admins.clone().into()),
        })
    }

    /// Stores a history that was counted from `before`, unless another process has stored a different one since.
    pub fn follow(
        &self,
        tenant: TenantId,
        before: Option<&KnownHistory>,
        after: &KnownHistory,
    ) -> Result<(), AdminsFileError> {
        self.update(tenant, |stored| (stored.is_none() || stored == before).then(|| after.clone()))
    }

    /// Stores a history that a person has confirmed, even an older one.
    pub fn overrule(&self, tenant: TenantId, history: &KnownHistory) -> Result<(), AdminsFileError> {
        self.update(tenant, |_| Some(history.clone()))
    }

    fn update(
        &self,
        tenant: TenantId,
        change: impl FnOnce(Option<&KnownHistory>) -> Option<KnownHistory>,
    ) -> Result<(), AdminsFileError> {
        // On a file system without locks, a parallel change can be lost until the next call.
        let folder = File::open(atomic_file::folder(&self.path));
        let _lock = folder.and_then(|folder| folder.lock().map(|()| folder)).ok();
        let mut content = self.content()?;
        let stored = content.tenants.get(&tenant);
        let Some(new) = change(stored).filter(|new| Some(new) != stored) else { return Ok(()) };
        content.tenants.insert(tenant, new);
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
    fn only_a_confirmation_overwrites_what_another_process_has_learned() {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, tenant) = (AdminsFile::new(folder.path().join("ann.admins")), TenantId::from_bytes([1; 32]));
        let [first, slow, fast] = [1, 2, 3].map(|changes| KnownHistory::from(after(changes)));
        for (before, new) in [(None, &first), (Some(&first), &fast), (Some(&first), &slow), (None, &slow)] {
            file.follow(tenant, before, new).expect("written or ignored");
        }
        assert_eq!(file.history(&tenant).expect("read"), Some(fast));
        file.overrule(tenant, &first).expect("written");
        assert_eq!(file.history(&tenant).expect("read"), Some(first));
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
