//! The admins that a recovery holder learns at drills, so that a former admin cannot request a recovery (I2).
//!
//! A request proves its admins from the tenant's genesis, but its author can leave out later changes. So the holder keeps
//! the admins in a file, and accepts only changes that more than half of them signed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use keymesh_admin::error::AdminError;
use keymesh_admin::session::holder_exchange::{read, write};
use keymesh_client::committee_proof::KnownAdmins;
use keymesh_wire::ids::TenantId;
use serde::{Deserialize, Serialize};

const MAX_BYTES: usize = 4 * 1024 * 1024;

/// The file of one holder.
#[derive(Debug)]
pub struct AdminsFile {
    pub path: PathBuf,
    content: Content,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Content {
    tenants: BTreeMap<TenantId, KnownAdmins>,
}

impl AdminsFile {
    /// Reads the `named` file, or the one next to the holder's key. Returns `None` if the key is not in a file.
    pub fn open(named: Option<&Path>, key: Option<&Path>) -> Result<Option<Self>, AdminError> {
        let next_to_key =
            key.filter(|key| key.is_file() && !key.starts_with("/dev")).map(|key| key.with_extension("admins"));
        let Some(path) = named.map(Path::to_owned).or(next_to_key) else { return Ok(None) };
        let content = match path.exists() {
            true => read(&path, MAX_BYTES, "a holder's list of admins")?,
            false => Content::default(),
        };
        Ok(Some(Self { path, content }))
    }

    pub fn of(&self, tenant: &TenantId) -> Option<&KnownAdmins> {
        self.content.tenants.get(tenant)
    }

    /// Stores the admins of a tenant.
    pub fn store(&mut self, tenant: TenantId, admins: &KnownAdmins) -> Result<(), AdminError> {
        match self.content.tenants.insert(tenant, admins.clone()) {
            Some(before) if before == *admins => Ok(()),
            _ => write(&self.path, &self.content, true),
        }
    }
}
