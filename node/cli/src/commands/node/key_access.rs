//! Lets root use a node's key: it reads the file as its owner, and the TPM as itself.
//!
//! The package's service cannot reach the TPM. So root runs `keymesh node unseal` before each start, and the node deletes its result.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use keymesh_admin::error::AdminError;
use keymesh_server::config::Config;
use keymesh_server::keyfile;
use keymesh_server::node_key::{self, NodeKey, Protection, SecretSource};
use keymesh_wire::secret::SecretBytes;
use nix::unistd::{geteuid, seteuid};

use crate::node_error::failed;
use crate::output::Output;

/// Lets root act as the owner of a file until this is dropped, so that the node can read what the command reads and writes.
pub(super) struct AsOwner(bool);

impl AsOwner {
    pub fn of(file: &Path) -> Self {
        let owner = file.metadata().ok().filter(|_| geteuid().is_root());
        Self(owner.is_some_and(|owner| seteuid(owner.uid().into()).is_ok()))
    }
}

impl Drop for AsOwner {
    fn drop(&mut self) {
        let _ = self.0.then(|| seteuid(0.into()));
    }
}

pub(super) fn protection(key: &Path) -> Result<Option<Protection>, AdminError> {
    let _owner = AsOwner::of(key);
    Ok(node_key::inspect(key).map_err(failed)?.1)
}

/// Returns the passphrase of a key that is sealed to the TPM.
pub(super) fn unsealed(key: &Path) -> Result<Option<SecretBytes>, AdminError> {
    match protection(key)?.as_ref().and_then(Protection::source) {
        Some(sealed @ SecretSource::Tpm(_)) => sealed.read().map(Some).map_err(failed),
        _ => Ok(None),
    }
}

/// Like [`node_key::open`], also for root.
pub(super) fn open(key: &Path, given: Option<SecretBytes>) -> Result<NodeKey, AdminError> {
    let secret = given.map_or_else(|| unsealed(key), |given| Ok(Some(given)))?;
    let _owner = AsOwner::of(key);
    node_key::open(key, secret.as_ref()).map_err(failed)
}

/// Runs `keymesh node unseal`.
pub(super) fn hand_over(config: &Path, out: &Path) -> Result<Output, AdminError> {
    let config = {
        let _owner = AsOwner::of(config);
        Config::load(config).map_err(failed)?
    };
    let secret = unsealed(&config.key_file)?;
    if let (Some(secret), Some(folder)) = (&secret, out.parent()) {
        let _owner = AsOwner::of(folder);
        keyfile::create_with(out, secret.expose_secret())?;
    }
    Ok(Output::new("", serde_json::json!({ "sealed": secret.is_some() })))
}
