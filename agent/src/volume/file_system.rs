//! Makes the file system in a new volume.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use keymesh_client::disks::FileSystem;

use super::root::partition::run;

/// The type and the permissions that `mkfs` gives to the root.
const USUAL_MODE: u32 = libc::S_IFDIR | 0o755;

/// Makes a file system in the volume `opened`, with further `options` for `mkfs`. Its root gets the owner and the mode of the mount
/// point, which a service may depend on. `folder` is for temporary files. When this returns, the file system is on the disk.
///
/// # Errors
/// The error, as text.
pub fn make(
    kind: FileSystem,
    opened: &Path,
    options: &[&str],
    mount_point: &Path,
    folder: &Path,
) -> Result<(), String> {
    let (user, group, mode) =
        fs::metadata(mount_point).map_or((0, 0, USUAL_MODE), |facts| (facts.uid(), facts.gid(), facts.mode()));
    let (prototype, device) = (folder.join("prototype"), opened.to_string_lossy());
    let run_maker = |own: &[&str]| run(kind.maker().0, &[own, options, &[&device]].concat(), "");
    if kind == FileSystem::Xfs {
        // Only a prototype file sets them. Its first two lines are unused.
        let text = format!("-\n0 0\nd--{:03o} {user} {group}\n$\n", mode & 0o777);
        fs::write(&prototype, text).map_err(|error| format!("cannot write {}: {error}", prototype.display()))?;
        run_maker(&["-q", "-f", "-p", &prototype.to_string_lossy()])?;
    } else {
        run_maker(&["-q", "-F", "-E", &format!("root_owner={user}:{group}")])?;
        if mode != USUAL_MODE {
            run("debugfs", &["-w", "-R", &format!("set_inode_field / mode 0{mode:o}"), &device], "")?;
        }
    }
    sync(opened)
}

/// Waits until all that was written to a volume is on its disk.
///
/// # Errors
/// The error, as text.
pub fn sync(opened: &Path) -> Result<(), String> {
    let synced = File::open(opened).and_then(|file| file.sync_all());
    synced.map_err(|error| format!("cannot write {}: {error}", opened.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_private_directory_stays_private() {
        let folder = tempfile::tempdir().expect("a folder");
        let (folder, volume) = (folder.path(), folder.path().join("volume"));
        fs::set_permissions(folder, fs::Permissions::from_mode(0o710)).expect("changed");
        File::create(&volume).and_then(|file| file.set_len(8 << 20)).expect("a file");
        make(FileSystem::Ext4, &volume, &[], folder, folder).expect("a file system");
        let shown = run("debugfs", &["-R", "stat /", &volume.to_string_lossy()], "").expect("it runs");
        assert!(shown.contains("Type: directory") && shown.contains("Mode:  0710"), "{shown}");
    }
}
