//! Writes files that all users may read, despite this process's umask.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;

use super::failure::Failure;
use super::report::path;

/// Replaces a file and keeps its mode, or creates one that all users may read.
pub fn write_public(file: &Path, text: &str) -> io::Result<()> {
    file.parent().map(create_public_folder).transpose()?;
    let target = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let mode = fs::metadata(&target).map_or_else(|_| Permissions::from_mode(0o644), |known| known.permissions());
    let (draft, mut out) = AtomicFile::create(&target)?;
    out.set_permissions(mode)?;
    out.write_all(text.as_bytes())?;
    draft.replace()
}

/// Creates the missing parts of a path so that all users can enter them.
pub fn create_public_folder(folder: &Path) -> io::Result<()> {
    let is_missing = |part: &&Path| !part.as_os_str().is_empty() && !part.exists();
    let missing: Vec<&Path> = folder.ancestors().take_while(is_missing).collect();
    fs::create_dir_all(folder)?;
    missing.into_iter().try_for_each(|part| fs::set_permissions(part, Permissions::from_mode(0o755)))
}

/// Gives a file this text, unless it has it. Returns true if it has changed.
pub fn update(file: &Path, text: &str) -> Result<bool, Failure> {
    if fs::read(file).is_ok_and(|before| before == text.as_bytes()) {
        return Ok(false);
    }
    write_public(file, text).map(|()| true).map_err(|error| unwritable(file, &error))
}

/// Removes a file, if it exists. When this returns, that is on the disk.
pub fn remove(file: &Path) -> Result<(), Failure> {
    if file.symlink_metadata().is_err() {
        return Ok(());
    }
    let sync = |folder: &Path| fs::File::open(Path::new(".").join(folder))?.sync_all();
    fs::remove_file(file).and_then(|()| file.parent().map_or(Ok(()), sync)).map_err(|error| unwritable(file, &error))
}

/// Returns the paths in a directory, or none if it cannot be read.
pub fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

pub fn unwritable(file: &Path, error: &io::Error) -> Failure {
    let advice = if error.kind() == io::ErrorKind::PermissionDenied { "; run this as root" } else { "" };
    Failure::other(format!("cannot write {}: {error}{advice}", path(file)))
}
