//! Remembers which tenants the last backup of each key contained, so that the next one reports a missing tenant.
//!
//! Nodes refuse a tenant in the same way to a key that lost its rights and to one that never had any. Without this record, a
//! nightly backup could lose a tenant unnoticed. The file is next to the context or the node's configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use keymesh_wire::ids::{PrincipalId, TenantId};

use crate::error::AdminError;
use crate::session::holder_exchange::{read, write};

/// Maximum size of the file.
const MAX_BYTES: usize = 4 * 1024 * 1024;

/// Tenants, with their names as far as they are known.
pub type Tenants = BTreeMap<TenantId, String>;

/// The tenants in the last backup of each key.
#[derive(Debug)]
pub(crate) struct LastBackups {
    path: PathBuf,
    by_key: BTreeMap<PrincipalId, Tenants>,
}

impl LastBackups {
    /// Reads the record that belongs to a context or to a node's configuration.
    ///
    /// # Errors
    /// If it exists but cannot be read.
    pub fn beside(file: &Path) -> Result<Self, AdminError> {
        let path = file.with_extension("backups");
        if !path.exists() {
            return Ok(Self { path, by_key: BTreeMap::new() });
        }
        match read(&path, MAX_BYTES, "the record of earlier backups") {
            Ok(by_key) => Ok(Self { path, by_key }),
            Err(error) => Err(error.hint("delete the file if the newest backup contains all tenants")),
        }
    }

    /// Returns the tenants in the last backup with this key.
    pub fn of(&self, key: &PrincipalId) -> Tenants {
        self.by_key.get(key).cloned().unwrap_or_default()
    }

    /// Records the tenants that the next backup with this key should contain.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(mut self, key: PrincipalId, tenants: Tenants) -> Result<(), AdminError> {
        let before = self.by_key.insert(key, tenants);
        if before.as_ref() == self.by_key.get(&key) { Ok(()) } else { write(&self.path, &self.by_key, true) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_tenants() {
        let folder = tempfile::tempdir().expect("a folder");
        let context = folder.path().join("context.toml");
        let [ann, bob] = [1, 2].map(|byte| PrincipalId::from_bytes([byte; 32]));
        let tenants = |byte| Tenants::from([(TenantId::from_bytes([byte; 32]), "acme".to_owned())]);
        let known = || LastBackups::beside(&context).expect("a record");
        assert!(known().of(&ann).is_empty());
        known().save(ann, tenants(3)).expect("saved");
        known().save(bob, tenants(4)).expect("saved");
        assert_eq!((known().of(&ann), known().of(&bob)), (tenants(3), tenants(4)));
        std::fs::write(folder.path().join("context.backups"), "{").expect("written");
        assert!(LastBackups::beside(&context).is_err(), "a damaged record could hide a missing tenant");
    }
}
