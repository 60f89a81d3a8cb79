//! Lists the objects in a directory, which a file server may have filled with snapshots and recycle bins.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use keymesh_advisor::conditions::FailureCause;

use super::error::BucketError;

/// Returns true for a path in a directory that a file server or a file system adds, such as `.snapshot` and `#recycle`.
fn is_added(name: &str) -> bool {
    name.split('/').any(|part| part.starts_with(['.', '#', '@', '~']) || part == "lost+found")
}

/// Passes the names of all files to `take`, until that fails. Returns the first error that may hide a node's own objects.
pub(super) fn walk(
    root: &Path,
    with_snapshots: bool,
    mut take: impl FnMut(String) -> Result<(), BucketError>,
) -> Result<(), BucketError> {
    let (mut open, mut links, mut result) = (vec![String::new()], BTreeSet::new(), Ok(()));
    while let Some(directory) = open.pop() {
        let path = root.join(&directory);
        let mut note = |error: io::Error| {
            let cause = match error.kind() {
                // It was pruned in the meantime.
                io::ErrorKind::NotFound if !directory.is_empty() => return,
                io::ErrorKind::PermissionDenied => FailureCause::Permissions,
                _ => FailureCause::Other,
            };
            if result.is_ok() && !is_added(&directory) {
                result = Err(BucketError::new(cause, format!("{error}: {}", path.display())));
            }
        };
        for entry in fs::read_dir(&path).map_err(&mut note).into_iter().flatten() {
            let Ok(entry) = entry.map_err(&mut note) else { break };
            let name = format!("{directory}{}", entry.file_name().display());
            if !with_snapshots && is_added(&name) {
                continue;
            }
            match fs::metadata(entry.path()) {
                Ok(found) if found.is_file() => take(name)?,
                // Links can form a cycle.
                Ok(found)
                    if found.is_dir() && (!entry.path().is_symlink() || links.insert((found.dev(), found.ino()))) =>
                {
                    open.push(name + "/");
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound && !is_added(&name) => note(error),
                _ => {}
            }
        }
    }
    result
}
