//! Declared disks: the machine encrypts and mounts them at every boot, without a person (`docs/guide/disks.md`).
//!
//! | file | job |
//! |---|---|
//! | `declaration` | the files in which a disk is declared |
//! | `declare` | `join --mount`, and `disk forget`, which undoes it |
//! | `units` | the lines and drop-ins with which systemd opens and mounts the volume |
//! | `mount_point` | keeps the directory empty while nothing is mounted |
//! | `prepare` | the service that enrols the machine, and formats and finds the disk |
//! | `file_system` | makes the file system in a new volume |
//! | `first_files` | gives it the label and the files of its directory |
//! | `services` | the units that a declared service groups |
//! | `state` | the reason why a disk is not mounted |

mod declaration;
pub(super) mod declare;
mod file_system;
mod first_files;
mod mount_point;
mod prepare;
mod services;
pub(super) mod state;
mod units;

use clap::Subcommand;
use keymesh_client::disks::MountPoint;

pub(super) use self::declaration::Declaration;
use super::options::Common;
use super::report::CommandResult;

/// The commands of `keymesh-agent disk`.
#[derive(Debug, Subcommand)]
pub enum Disk {
    /// Format a declared disk that reads as random bytes, such as a replacement
    ///
    /// A volume whose header was destroyed reads like this, too, and its data would be lost permanently. A disk with a header or
    /// any other recognisable content is always refused.
    Format {
        /// The directory at which the disk is to be mounted
        mount: MountPoint,
        /// Confirm that the disk has no data
        #[arg(long)]
        yes: bool,
    },
    /// Stop mounting a declared disk; keeps the volume and its data
    Forget {
        /// The directory at which the disk is mounted
        mount: MountPoint,
    },
    /// Run the service that prepares a declared disk
    #[command(hide = true)]
    Prepare {
        /// The name of the disk's volume
        volume: String,
    },
}

pub fn run(common: &Common, command: Disk) -> CommandResult {
    match command {
        Disk::Format { mount, yes } => prepare::replace(common, &Declaration::of(common, &mount)?, yes),
        Disk::Forget { mount } => declare::forget(common, &Declaration::of(common, &mount)?),
        Disk::Prepare { volume } => prepare::serve(common, &volume),
    }
}
