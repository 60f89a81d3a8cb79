//! Keeps the directory of a declared disk empty while nothing is mounted, so that no data lands on the system's disk unencrypted.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use keymesh_client::disks::MountPoint;

use crate::commands::failure::{Failure, Status};
use crate::commands::report::path;
use crate::commands::{files, programs};

/// `FS_IMMUTABLE_FL` in `linux/fs.h`. Not even root can create a file in such a directory.
const IMMUTABLE: libc::c_int = 0x10;

/// Returns true if the volume of this mount point is mounted there.
pub(super) fn is_mounted(mount: &MountPoint) -> bool {
    source(mount).is_some_and(|source| source == format!("/dev/mapper/{}", mount.volume()))
}

/// Returns the device that is mounted at a directory.
fn source(mount: &MountPoint) -> Option<String> {
    let table = fs::read("/proc/self/mounts").ok()?;
    let at_it = |line: &str| {
        let (source, rest) = line.split_once(' ')?;
        (Path::new(rest.split(' ').next()?) == mount.path()).then(|| source.to_owned())
    };
    String::from_utf8_lossy(&table).lines().rev().find_map(at_it)
}

/// Refuses a path at which systemd cannot mount the disk.
pub(super) fn check(mount: &MountPoint) -> Result<(), Failure> {
    let existing = mount.path().ancestors().find(|part| part.symlink_metadata().is_ok()).unwrap_or(Path::new("/"));
    let text = match source(mount) {
        Some(other) if !is_mounted(mount) => {
            format!("{other} is mounted at {mount}; unmount it, or choose another directory")
        }
        _ if !existing.canonicalize().is_ok_and(|real| real == existing) => {
            format!("{mount} contains a symbolic link, which systemd does not follow; name the directory itself")
        }
        _ if !existing.is_dir() => format!("{} is not a directory; choose another one", path(existing)),
        _ => return Ok(()),
    };
    Err(Failure::new(Status::Refused, text))
}

/// Returns true if files on this machine have labels of SELinux.
pub(super) fn has_labels() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

/// Creates the directory and makes it immutable. Returns a warning if it stays writable.
pub(super) fn protect(mount: &MountPoint) -> Result<Option<String>, Failure> {
    let is_new = !mount.path().exists();
    files::create_public_folder(mount.path()).map_err(|error| files::unwritable(mount.path(), &error))?;
    if is_new && has_labels() {
        // If this fails, the directory keeps the label of its parent.
        let _ = programs::run("restorecon", "policycoreutils", &[&mount.to_string()]);
    }
    Ok(set_immutable(mount.path(), true).err().map(|error| {
        format!("programs can write to {mount} while it is not mounted: cannot make it immutable: {error}")
    }))
}

/// Makes the directory writable again.
pub(super) fn release(mount: &MountPoint) -> Result<(), Failure> {
    match set_immutable(mount.path(), false) {
        // A directory that is missing, or whose file system has no flags, is not immutable.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(files::unwritable(mount.path(), &error)),
        _ => Ok(()),
    }
}

/// Changes a directory unless it is the root of a mount, which systemd may make it at any time.
#[allow(unsafe_code)] // The standard library has no `ioctl`.
pub(super) fn set_immutable(folder: &Path, is_wanted: bool) -> io::Result<()> {
    let file = File::open(folder)?;
    if file.metadata()?.dev() != fs::metadata(folder.join(".."))?.dev() {
        return Ok(());
    }
    let call = |request, flags: &mut libc::c_int| {
        // SAFETY: both requests take a pointer to an integer, which outlives the call.
        let done = unsafe { libc::ioctl(file.as_raw_fd(), request, std::ptr::from_mut(flags)) };
        if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    };
    let mut flags = 0;
    call(libc::FS_IOC_GETFLAGS, &mut flags)?;
    if (flags & IMMUTABLE != 0) == is_wanted {
        return Ok(());
    }
    call(libc::FS_IOC_SETFLAGS, &mut (flags ^ IMMUTABLE))?;
    file.sync_all()
}
