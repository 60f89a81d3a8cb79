//! Encrypts the root of a running machine in place.
//!
//! The running system prepares a plan: a LUKS header in a file, and the key that opens it. In the initramfs of the next
//! boot, the header is written in front of the file system, which takes a moment, and the boot continues. The running
//! system then encrypts the data behind it, which takes as long as reading and writing the whole disk once.
//!
//! | file | job |
//! |---|---|
//! | [`plan`] | the plan, with the recovery passphrase sealed for the mesh's key |
//! | [`survey`] | checks whether the root can be encrypted, and where to get the space |
//! | [`partition`] | the partition that contains the root |
//! | [`file_system`] | the size of the file system |
//! | [`shrink`] | in the initramfs: shrinks the file system if there is no free space |
//! | [`room`] | in an earlier initramfs: shrinks a root that leaves no space for `/boot` |
//! | `snapshot`, `blocks` | let both shrinks survive a power cut |
//! | [`install_header`] | in the initramfs: writes the header in front of the file system |
//! | [`boot_partition`] | creates a partition for `/boot`, if that is on the root |
//! | [`fstab`] | changes lines of `/etc/fstab` |
//! | [`dracut`] | lets dracut's images open the volume |
//! | [`restart`] | notices a restart without progress |
//!
//! A machine may lose power at any time. Its next boot continues where it was, and the volume can always be opened with
//! the mesh's key and with the recovery passphrase. If anything in the initramfs does not match the plan, the root is
//! not changed, and the machine boots as before.
//!
//! While `cryptsetup` encrypts a volume, its header cannot hold a second key slot or a token. The only slot is
//! therefore that of the recovery passphrase, and the plan contains that passphrase, sealed under the mesh's key.

use std::fs::{self, File};
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use crate::luks::header::Header;
use crate::volume::machine::Machine;
use file_system::{FileSystem, Kind};
pub use install_header::{HEADER, ROOM};
use plan::{Plan, Stage};

mod blocks;
pub(crate) mod boot_partition;
pub mod dracut;
pub mod file_system;
pub mod fstab;
pub(crate) mod install_header;
pub mod partition;
pub mod plan;
pub mod restart;
pub mod room;
pub mod shrink;
mod snapshot;
pub mod survey;
mod swap;

/// Starts to encrypt the partition `device` as planned, or completes that. Afterwards it is a LUKS volume. `folder`
/// contains the plan.
///
/// # Errors
/// The reason why the root is not changed, to follow "the root is not encrypted:".
pub fn start_encryption(plan: &Plan, folder: &Path, device: &Path) -> Result<(), String> {
    let unusable = |error: std::io::Error| format!("{}: {error}", device.display());
    // Open it exclusively, so that this fails if anything is mounted from it.
    let disk = File::options().read(true).write(true).custom_flags(libc::O_EXCL).open(device);
    let size = disk.as_ref().map_or(Ok(0), |mut disk| disk.seek(SeekFrom::End(0)));
    let (disk, size) = (disk.map_err(unusable)?, size.map_err(unusable)?);
    if !install_header::is_interrupted(&disk, size, &plan.uuid).map_err(unusable)? {
        if Header::read(device).is_ok_and(|header| header.uuid == plan.uuid) {
            return Ok(());
        }
        if size != plan.bytes {
            return Err(format!("its partition has {size} bytes instead of the planned {}", plan.bytes));
        }
        let read = || match FileSystem::read_with_kind(device).map_err(unusable)? {
            Some((found, kind)) if found.uuid == plan.file_system => Ok((found, kind)),
            _ => Err("its partition contains another file system than planned".to_owned()),
        };
        let (found, kind) = read()?;
        if found.is_dirty {
            return Err("the machine lost power or was hibernated; the next restart will encrypt it".to_owned());
        }
        if kind == Kind::Xfs {
            if found.bytes > size - ROOM {
                return Err("its file system has grown into the space for the header, and XFS cannot shrink".to_owned());
            }
            file_system::ensure_xfs_is_clean(device)?;
        } else if found.bytes > size - ROOM {
            drop(disk);
            shrink::shrink(device, size, size - ROOM, &plan.boot)?;
            if read()?.0.bytes > size - ROOM {
                return Err("its file system could not be shrunk".to_owned());
            }
            return start_encryption(plan, folder, device);
        }
    }
    let header = fs::read(folder.join(plan::HEADER)).map_err(|error| format!("cannot read its new header: {error}"))?;
    install_header::install_header(&disk, size, &plan.uuid, &header).map_err(unusable)
}

/// Describes the progress of encrypting the root, to follow "the root". Returns `None` if there is no plan for it.
pub fn progress(folder: &Path) -> Option<String> {
    let plan = match Plan::read(folder) {
        Ok(None) if room::Request::read(folder).is_some() => {
            return Some(
                "is not encrypted yet; `keymesh-agent join --encrypt-root` has to make room for /boot first".to_owned(),
            );
        }
        Ok(plan) => plan?,
        Err(error) => return Some(format!("should be encrypted, but {error}")),
    };
    if let Some(failure) = restart::failure(folder) {
        return Some(format!("{failure}; {}", restart::REMEDY));
    }
    if Machine::default().with_uuid(&plan.uuid).is_none() {
        let waits = match plan.stage {
            Stage::Prepared => {
                "will be encrypted at the next restart; `keymesh-agent volume encrypt-root --undo` cancels that"
            }
            Stage::Preparing => {
                "is not ready to be encrypted, because `keymesh-agent volume encrypt-root` was interrupted; run it \
                 again"
            }
            Stage::Withdrawn => {
                "may be encrypted at the next restart, because `keymesh-agent volume encrypt-root --undo` was \
                 interrupted; run it again"
            }
        };
        return Some(waits.to_owned());
    }
    let header = Header::read(&plan.device()).ok()?;
    let all = plan.bytes.saturating_sub(ROOM).max(1);
    let percent = 100 * all.saturating_sub(header.unencrypted) / all;
    Some(format!("is being encrypted while the machine runs: {percent} % done"))
}

#[cfg(test)]
mod tests;
