//! Lets all users of a backup directory use what a node has created in it.
//!
//! A node's files are private by default. But other nodes write to the same directory of the mesh, and another machine prunes it.

use std::path::Path;

use rustix::fs::{self, FileType, Gid, Mode, OFlags, RawMode};

/// The permissions that directories and objects inherit. The service may not set the bit that passes on the group.
const OF_DIRECTORIES: RawMode = 0o1777;
const OF_OBJECTS: RawMode = 0o444;

/// Gives an object and the directories above it the group and the permissions of `root`, as far as this user may.
pub(super) fn share(root: &Path, name: &str) -> rustix::io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let mut file = fs::open(root, flags, Mode::empty())?;
    let model = fs::fstat(&file)?;
    for part in name.split('/') {
        // Another node could have put a link to this node's own files here.
        file = fs::openat(&file, part, flags | OFlags::NOFOLLOW, Mode::empty())?;
        let own = fs::fstat(&file)?;
        let inherited = if FileType::from_raw_mode(own.st_mode).is_dir() { OF_DIRECTORIES } else { OF_OBJECTS };
        let wanted = model.st_mode & inherited;
        // Both fail for the directories of other users, and on file systems without owners.
        if own.st_gid != model.st_gid {
            let _ = fs::fchown(&file, None, Some(Gid::from_raw(model.st_gid)));
        }
        if own.st_mode & wanted != wanted {
            let _ = fs::fchmod(&file, Mode::from_raw_mode((own.st_mode & OF_DIRECTORIES) | wanted));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::share;

    #[test]
    fn objects_inherit_permissions_but_the_targets_of_links_do_not() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = |name: &str| folder.path().join(name);
        for (name, mode) in [("nas", 0o770), ("nas/mesh", 0o700), ("node", 0o700)] {
            fs::create_dir(path(name)).and_then(|()| fs::write(path(name).join("1"), "")).expect("created");
            fs::set_permissions(path(name), Permissions::from_mode(mode)).expect("changed");
            fs::set_permissions(path(name).join("1"), Permissions::from_mode(0o600)).expect("changed");
        }
        symlink(path("node"), path("nas/link")).expect("linked");
        assert!(share(&path("nas"), "mesh/1").is_ok() && share(&path("nas"), "link/1").is_err());
        let mode = |name| path(name).metadata().expect("it exists").permissions().mode() & 0o777;
        assert_eq!(["nas/mesh", "nas/mesh/1", "node", "node/1"].map(mode), [0o770, 0o640, 0o700, 0o600]);
    }
}
