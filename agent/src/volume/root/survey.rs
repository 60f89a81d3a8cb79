//! Checks whether a running machine's root can be encrypted in place, without changing anything.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use keymesh_client::programs;

use super::boot_partition::{self, Space};
use super::file_system::{FileSystem, Kind};
use super::partition::{Partition, run};
use super::{ROOM, shrink};
use crate::device::unescape;

/// The root of a running machine.
#[derive(Debug)]
pub struct Root {
    pub partition: Partition,
    pub file_system: FileSystem,
    /// The source of the space for the header.
    pub room: HeaderSpace,
    /// The location of `/boot`.
    pub boot: Boot,
    /// The swap space that would stay unencrypted.
    pub plain_swap: Vec<PathBuf>,
}

/// The source of the 32 MiB that the header needs while data is moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeaderSpace {
    /// The file system does not fill its partition.
    Unused,
    /// There is free space behind the partition.
    Behind,
    /// The file system must be shrunk.
    Inside,
}

/// The location of the kernels that the boot loader reads. It cannot read an encrypted root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Boot {
    /// A separate partition, with the id and the type of its file system.
    Apart(String, String),
    /// The same, created by an interrupted run: the boot loader may not read it yet.
    Unread(String, String),
    /// On the root. There is space for a partition.
    Inside(Space),
}

impl Boot {
    /// Makes the machine boot from a separate partition. Returns the id and the type of the file system there.
    ///
    /// # Errors
    /// The error, as text. The machine still boots, and it is safe to try again.
    pub fn separate_boot(&self, root: &Partition) -> Result<(String, String), String> {
        match self {
            Self::Apart(id, kind) => Ok((id.clone(), kind.clone())),
            Self::Unread(id, kind) => boot_partition::set_up_grub(&root.disk, id).map(|()| (id.clone(), kind.clone())),
            Self::Inside(space) => space.create(),
        }
    }
}

impl Root {
    /// Examines this machine.
    ///
    /// # Errors
    /// The reason why its root cannot be encrypted in place, and what to do.
    pub fn survey() -> Result<Self, String> {
        let partition = Partition::holding(Path::new("/")).map_err(|why| format!("it {why}"))?;
        let file_system =
            FileSystem::read_with_kind(&partition.device).map_err(|error| format!("it cannot be read: {error}"))?;
        let (file_system, kind) =
            file_system.ok_or("its file system is neither ext4 nor XFS, and no other is supported")?;
        let boot = boot(&partition)?;
        let free = match &boot {
            Boot::Inside(space) if space.start > partition.start => {
                partition.free.min(space.start.saturating_sub(partition.start + partition.bytes))
            }
            _ => partition.free,
        };
        let room = if file_system.bytes + ROOM <= partition.bytes {
            HeaderSpace::Unused
        } else if free >= ROOM {
            HeaderSpace::Behind
        } else if kind == Kind::Xfs {
            return Err(format!(
                "XFS cannot shrink, so the header needs 32 MiB of free space directly behind {}; if that is the last \
                 partition, enlarge the disk by 1 GB while the machine runs, and run this again before a restart, because \
                 most images give new space to the root when they boot",
                partition.device.display()
            ));
        } else {
            can_shrink(&boot)?;
            HeaderSpace::Inside
        };
        let plain_swap = super::swap::plain();
        Ok(Self { partition, file_system, room, boot, plain_swap })
    }
}

/// Returns true if `/boot` is a directory of the root's file system.
pub(super) fn has_boot_inside() -> bool {
    let number = |path: &str| fs::metadata(path).map(|facts| facts.dev()).ok();
    number("/boot") == number("/")
}

fn boot(root: &Partition) -> Result<Boot, String> {
    if has_boot_inside() {
        return Space::find(&root.disk, root.disk_bytes).map(Boot::Inside);
    }
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mount = mounts
        .lines()
        .rev()
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .find(|mount| mount.get(1) == Some(&"/boot"));
    let unknown = "/boot is not mounted from a device with an id";
    let mount = mount.ok_or(unknown)?;
    let device = fs::canonicalize(unescape(mount[0])).map_err(|_| unknown)?;
    let links = fs::read_dir("/dev/disk/by-uuid").map_err(|_| unknown)?.flatten();
    let id =
        links.into_iter().find(|link| link.path().canonicalize().is_ok_and(|real| real == device)).ok_or(unknown)?;
    let (id, kind) = (id.file_name().to_string_lossy().into_owned(), mount[2].to_owned());
    Ok(if boot_partition::needs_grub_setup() { Boot::Unread(id, kind) } else { Boot::Apart(id, kind) })
}

/// Checks that the file system can be shrunk at the next restart.
fn can_shrink(boot: &Boot) -> Result<(), String> {
    let why = "there is no free space behind its partition, so its file system must shrink by 32 MiB, but";
    // A new partition for /boot has enough space.
    let in_boot = (!matches!(boot, Boot::Inside(_))).then_some(("/boot", shrink::CHANGES + (16 << 20)));
    ensure_shrinkable(why, &[&[("/", 4 * ROOM)], in_boot.as_slice()].concat())
}

/// Checks the programs for a shrink, and the free bytes that it needs in some directories. `why` is the start of the error.
pub(super) fn ensure_shrinkable(why: &str, needs: &[(&str, u64)]) -> Result<(), String> {
    for (program, package) in
        [("resize2fs", "e2fsprogs"), ("e2fsck", "e2fsprogs"), ("losetup", "mount"), ("dmsetup", "dmsetup")]
    {
        if programs::find(program).is_none() {
            return Err(format!("{why} `{program}` is missing; install it (in Debian, the package {package})"));
        }
    }
    for &(place, least) in needs {
        let free = run("df", &["--block-size=1", "--output=avail", place], "")?;
        let free: u64 = free.lines().last().and_then(|line| line.trim().parse().ok()).unwrap_or_default();
        if free < least {
            return Err(format!(
                "{why} that needs {} MiB of free space in {place}, and there are {} MiB",
                least >> 20,
                free >> 20
            ));
        }
    }
    Ok(())
}
