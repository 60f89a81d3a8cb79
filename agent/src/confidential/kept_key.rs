//! Keeps the agent's key across restarts on a partition without a file system.
//!
//! The host can read and change the partition. That is harmless, because the key gets nothing without a fresh quote. A file
//! system there would let the host feed the kernel's parsers, and choose the files next to the key.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;

/// The start of the partition. The key's seed follows.
const MARK: &[u8; 32] = b"keymesh agent key, version 1\n\0\0\0";

/// Number of bytes that must be zero before a key is written. Common file systems have their superblock within them.
const CHECKED: usize = 128 * 1024;

/// An error of using the partition.
#[derive(Debug, thiserror::Error)]
pub enum KeptKeyError {
    #[error("cannot use {path}: {source}; name a writable partition of at least 128 KiB")]
    Io { path: PathBuf, source: io::Error },
    #[error("{0} is not empty, and contains no agent's key; name an empty partition")]
    InUse(PathBuf),
}

/// Returns the key on a partition, or `None` if that is empty.
///
/// # Errors
/// [`KeptKeyError`].
pub fn read(path: &Path) -> Result<Option<Identity>, KeptKeyError> {
    let failed = |source| KeptKeyError::Io { path: path.to_owned(), source };
    let mut file = File::open(path).map_err(failed)?;
    let mut start = [0; MARK.len()];
    file.read_exact(&mut start).map_err(failed)?;
    if start == *MARK {
        return Ok(Some(Identity::from_seed(Secret32::try_build(|seed| file.read_exact(seed)).map_err(failed)?)));
    }
    let mut rest = vec![0; CHECKED - MARK.len()];
    file.read_exact(&mut rest).map_err(failed)?;
    if start.iter().chain(&rest).all(|byte| *byte == 0) { Ok(None) } else { Err(KeptKeyError::InUse(path.to_owned())) }
}

/// Writes a key to a partition that [`read`] found empty.
///
/// # Errors
/// [`KeptKeyError::Io`].
pub fn write(path: &Path, identity: &Identity) -> Result<(), KeptKeyError> {
    // One write within one sector, so that a power failure leaves all of it or nothing.
    let bytes = SecretBytes::from_vec([*MARK, *identity.expose_seed()].concat());
    let file = File::options().write(true).open(path);
    let written = file.and_then(|file| file.write_all_at(bytes.expose_secret(), 0).and_then(|()| file.sync_all()));
    written.map_err(|source| KeptKeyError::Io { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fake::identity;

    #[test]
    fn a_key_is_kept_only_on_an_empty_partition() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("partition");
        let mut bytes = vec![0; CHECKED];
        fs::write(&path, &bytes).expect("written");
        assert!(read(&path).expect("read").is_none());
        write(&path, &identity(5)).expect("written");
        assert_eq!(read(&path).expect("read").map(|kept| kept.principal()), Some(identity(5).principal()));
        fs::write(&path, &bytes[1..]).expect("written");
        assert!(matches!(read(&path), Err(KeptKeyError::Io { .. })));
        bytes[CHECKED - 1] = 1;
        fs::write(&path, &bytes).expect("written");
        assert!(matches!(read(&path), Err(KeptKeyError::InUse(_))));
    }
}
