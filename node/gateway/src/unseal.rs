//! Opens the agent's sealed key as root, and passes it to the service in memory. So the service needs no access to the TPM.

use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;
use std::{fs, io};

use keymesh_agent::prompts::clone_check;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::keyfile::{self, KeyKind, sealed};

use crate::config::{self, Config};
use crate::gateway::GatewayError;

/// Writes the key to the service's runtime directory, or removes an earlier one if the agent's key is plain.
///
/// # Errors
/// [`GatewayError`].
pub fn run(config: &Config) -> Result<(), GatewayError> {
    config::unsealed_folder().map_or(Ok(()), |folder| copy(&config.original_identity, &folder))
}

fn copy(original: &Path, folder: &Path) -> Result<(), GatewayError> {
    let (key, unwritten) =
        (folder.join(config::CREDENTIAL), |source| GatewayError::File { path: folder.to_owned(), source });
    let record = key.with_extension(clone_check::ENDING);
    [&key, &record].into_iter().filter(|file| file.exists()).try_for_each(fs::remove_file).map_err(unwritten)?;
    if !sealed::exists(original) {
        return Ok(());
    }
    let write = |file: &Path, content: &[u8]| -> io::Result<()> {
        let (draft, owner) = (AtomicFile::private(file, content)?, folder.metadata()?);
        lchown(draft.path(), Some(owner.uid()), Some(owner.gid()))?;
        draft.replace()
    };
    let plain = keyfile::encode(KeyKind::Agent, &keyfile::load(original, KeyKind::Agent)?);
    write(&record, clone_check::instance(original).unwrap_or_default().as_bytes()).map_err(unwritten)?;
    write(&key, plain.expose_secret()).map_err(unwritten)
}
