//! `keymesh-agent volume`: manages volumes that the mesh opens.

mod adopt;
mod check;
pub(super) mod encrypt_root;
pub(super) mod format;
mod grow;
mod header;
pub(super) mod occupied;
mod open_checked;
pub(super) mod opener;
pub(super) mod opening;
pub(super) mod recovery;
mod reencrypt;
mod rotate;
mod status;

use std::path::PathBuf;

use clap::Subcommand;
use keymesh_access::RootPin;
use keymesh_agent::luks::Activation;

use crate::commands::options::{Common, NewVolumeKey, size};
use crate::commands::report::CommandResult;
use occupied::Overwrite;
use opening::OpenVolume;

/// The commands of `keymesh-agent volume`.
#[derive(Debug, Subcommand)]
pub enum Volume {
    /// Create a LUKS2 volume that a key of the mesh opens
    Format {
        /// Create the volume in this file or block device; name a disk by its link in /dev/disk/by-id
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        #[command(flatten)]
        key: NewVolumeKey,
        /// Set the size of a new file, in bytes or with K, M, G
        #[arg(long, default_value = "64M", value_parser = size)]
        size: u64,
        /// Format it even if it contains data, which is lost; a device in use is always refused
        #[arg(long)]
        overwrite: bool,
    },
    /// Let a key of the mesh open a LUKS2 volume that has a passphrase; keeps its data
    Adopt {
        /// Adopt the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        #[command(flatten)]
        key: NewVolumeKey,
        /// Read a passphrase that opens the volume from this file, or from standard input if it is - [default: prompt
        /// for it]
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Remove the passphrase's key slot after testing that the mesh's key opens the volume
        #[arg(long)]
        remove_old: bool,
        /// Replace another key of the mesh by this one
        #[arg(long)]
        replace: bool,
    },
    /// Prepare this machine so that its root is encrypted from the next restart
    EncryptRoot(encrypt_root::EncryptRoot),
    /// Change a volume to the newest version of its key, and remove the older version
    ///
    /// A machine that creates its own keys generates a new version if the volume already has the newest one.
    Rotate {
        /// Update the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        /// Accept another root with this public hash, after it replaced the root of the volume (quorum)
        #[arg(long, value_name = "HASH")]
        root_public: Option<RootPin>,
    },
    /// Encrypt a volume's data with a new key, because a person who knew an earlier version can have kept the old one
    ///
    /// This rotates the volume first, and keeps all key slots. The volume may be in use.
    Reencrypt {
        /// Encrypt the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        /// Read the recovery passphrase, or another one of the volume, from this file; repeat it for each [default: prompt
        /// for them]
        #[arg(long, value_name = "FILE")]
        key_file: Vec<PathBuf>,
    },
    /// Add a recovery passphrase that opens the volume without the mesh
    Recovery {
        /// Change the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        /// Write the passphrase to this new file, readable only by its owner, instead of showing it
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
        /// Read a passphrase that opens the volume from this file, or from standard input if it is - [default: get the
        /// key from the mesh]
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Replace the existing recovery passphrase by a new one
        #[arg(long)]
        replace: bool,
    },
    /// Store a volume's header in the mesh, or rebuild a destroyed one from there
    #[command(subcommand)]
    Header(header::Header),
    /// List the mesh's volumes on this machine; works offline
    List,
    /// Show what each key slot is for; works offline
    Status {
        /// Show the volume in this file or block device; repeat it for more [default: all that `list` finds]
        #[arg(long = "file", value_name = "PATH")]
        files: Vec<PathBuf>,
        /// Test whether the key slots have the real and newest key of the mesh, and whether the device's size fits; the
        /// audit log records the releases
        #[arg(long)]
        check: bool,
        /// Accept only quorum keys under the root with this public hash, from `keymesh root status`
        #[arg(long, value_name = "HASH", requires = "check")]
        root_public: Option<RootPin>,
    },
    /// Open a volume with its key from the nearest node
    Open {
        /// Open the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        /// Name the open volume like this under /dev/mapper
        name: String,
        /// Open the volume read-only
        #[arg(long)]
        read_only: bool,
        /// Tell the disk which blocks are unused, which reveals how full the volume is
        #[arg(long)]
        discard: bool,
    },
    /// Open a volume on a confidential machine, whose host may have changed the header
    OpenChecked(open_checked::OpenChecked),
    /// Close a volume
    Close {
        #[command(flatten)]
        which: OpenVolume,
    },
    /// Block all access to a volume and forget its key until `resume`; refused if the machine would hang
    Suspend {
        #[command(flatten)]
        which: OpenVolume,
    },
    /// Get a suspended volume's key again and allow access
    Resume {
        #[command(flatten)]
        which: OpenVolume,
    },
    /// Extend a volume after its device has grown
    Grow {
        #[command(flatten)]
        which: OpenVolume,
        /// First enlarge the volume's file to this size, in bytes or with K, M, G; rounded up to whole sectors
        #[arg(long, value_parser = size)]
        size: Option<u64>,
    },
    /// Open a volume with its key from the nearest node, or test whether that works
    Unlock {
        /// Open the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
        /// Name the open volume like this under /dev/mapper
        #[arg(required_unless_present = "test")]
        name: Option<String>,
        /// Only test whether the key opens the volume
        #[arg(long, conflicts_with = "name")]
        test: bool,
    },
    /// Show the content of a volume's token; works offline
    Show {
        /// Show the volume in this file or block device
        #[arg(long, alias = "disk", value_name = "PATH")]
        file: PathBuf,
    },
}

pub fn run(common: &Common, command: Volume) -> CommandResult {
    match command {
        Volume::Format { file, key, size, overwrite } => {
            let overwrite = if overwrite { Overwrite::Requested } else { Overwrite::Possible };
            format::format(common, &file, key.named().as_ref(), size, overwrite)
        }
        Volume::Adopt { file, key, key_file, remove_old, replace } => {
            let options = adopt::Options { key_file, remove_old, replace };
            adopt::adopt(common, &file, key.named(), &options)
        }
        Volume::EncryptRoot(how) => encrypt_root::run(common, how),
        Volume::Rotate { file, root_public } => rotate::rotate(common, &file, root_public),
        Volume::Reencrypt { file, key_file } => reencrypt::reencrypt(common, &file, &key_file),
        Volume::Recovery { file, save, key_file, replace } => {
            recovery::recovery(common, &file, &recovery::Options { save, key_file, replace })
        }
        Volume::Header(command) => header::run(common, command),
        Volume::List => status::list(common),
        Volume::Status { files, check, root_public } => status::status(common, &files, check, root_public),
        Volume::Open { file, name, read_only, discard } => {
            opening::open(common, &file, &name, Activation { read_only, discard })
        }
        Volume::OpenChecked(how) => open_checked::run(common, how),
        Volume::Close { which } => opening::close(common, &which),
        Volume::Suspend { which } => opening::suspend(common, &which),
        Volume::Resume { which } => opening::resume(common, &which),
        Volume::Grow { which, size } => grow::grow(common, &which, size),
        Volume::Unlock { file, name, .. } => opening::unlock(common, &file, name.as_deref()),
        Volume::Show { file } => status::show(common, &file),
    }
}
