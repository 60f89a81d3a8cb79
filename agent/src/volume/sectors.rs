//! Fits the size of a device to the sectors of its volume.
//!
//! The kernel opens and resizes a volume only if its data is a whole number of sectors. `cryptsetup` prefers sectors of
//! 4,096 bytes, but `growpart` and `parted` end a partition at any multiple of 512. The incomplete sector at the end never
//! contains data of the volume, because the kernel could not map it.
//!
//! systemd opens volumes without a size, so the agent shortens the kernel's view of a partition at every boot. It
//! leaves the partition table alone: a power cut could damage it, and the next `growpart` would undo the change.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use super::disk;
use super::error::VolumeError;
use crate::luks::header::Header;
use crate::luks::layout::{Layout, SECTOR};
use crate::luks::{Activation, LuksError};
use crate::shell;

/// Refuses a volume that the kernel would not open with the present size of its device. Changes nothing.
///
/// # Errors
/// [`VolumeError::Unfit`].
pub fn check(volume: &Path) -> Result<(), VolumeError> {
    let Some(misfit) = Misfit::of(volume, volume) else { return Ok(()) };
    let remedy = match volume.is_file() || Partition::at(volume).is_some() {
        true => format!("run: keymesh-agent volume grow --file {}", shell::path(volume)),
        false => misfit.without_repair(),
    };
    Err(misfit.error(&remedy))
}

/// Gives a volume's device a size that the kernel accepts. It rounds up a file, unless that is opened read-only. It rounds
/// down the kernel's view of a partition, which lasts until a restart, and then returns a warning.
///
/// # Errors
/// [`VolumeError`], with a remedy, if the size is still wrong.
pub fn fit(volume: &Path, how: Activation) -> Result<Option<String>, VolumeError> {
    fit_to_header(volume, volume, how)
}

/// Like [`fit`], for a volume whose header is in the file `header`.
pub(super) fn fit_to_header(volume: &Path, header: &Path, how: Activation) -> Result<Option<String>, VolumeError> {
    let Some(misfit) = Misfit::of(volume, header) else { return Ok(None) };
    if let Some(partition) = Partition::at(volume) {
        partition.resize(misfit.usable).map_err(|error| {
            let command = partition.resize_command(misfit.usable);
            misfit.error(&format!("the agent cannot change that ({error}), so run as root: {command}"))
        })?;
        return Ok(Some(format!(
            "{} ends within a sector of its volume, so the agent hides that unusable part from the kernel at every start; \
             `cryptsetup` alone cannot open it",
            volume.display()
        )));
    }
    if !volume.is_file() || how.read_only {
        return Err(misfit.error(&misfit.without_repair()));
    }
    // A RAID's superblock has to stay at the end, and zeros there would hide that data is missing.
    disk::refuse_raid_member(volume)?;
    let read = Header::read(header).map_err(|source| LuksError::Header { volume: volume.to_owned(), source })?;
    disk::refuse_short(volume, &read)?;
    let size = misfit.usable + misfit.sector;
    let enlarge = |file: File| file.set_len(size).and_then(|()| file.sync_all());
    File::options().write(true).open(volume).and_then(enlarge).map(|()| None).map_err(|error| {
        let command = format!("truncate --size '>{size}' {}", shell::path(volume));
        misfit.error(&format!("the agent cannot enlarge it ({error}), so run: {command}"))
    })
}

/// Returns the smallest size of at least `bytes` that fits the sectors of a volume.
pub fn round_up(volume: &Path, bytes: u64) -> u64 {
    // The data starts at a multiple of the sector size.
    sector_size(volume).and_then(|sector| bytes.checked_next_multiple_of(sector)).unwrap_or(bytes)
}

/// Returns the sector size for a new volume on a partition: the unit in which that can grow. For other devices and for
/// files, `cryptsetup` chooses.
pub(crate) fn for_new_volume(device: &Path) -> Option<u64> {
    Partition::at(device).map(|partition| partition.disk_sector)
}

/// Returns the sector size of a volume that fills its device, if the kernel supports it and not every device fits it.
fn sector_size(header: &Path) -> Option<u64> {
    let layout = Layout::read(header).ok()??;
    Some(layout.sector_size).filter(|sector| [1024, 2048, 4096].contains(sector) && layout.data_offset % sector == 0)
}

/// A device that ends within a sector of its volume.
struct Misfit<'a> {
    volume: &'a Path,
    sector: u64,
    /// The size of the device without that sector, in bytes.
    usable: u64,
}

impl<'a> Misfit<'a> {
    /// Also returns `None` if the volume cannot be read, which the callers' next steps report.
    fn of(volume: &'a Path, header: &Path) -> Option<Self> {
        let (sector, size) = (sector_size(header)?, disk::size(volume)?);
        // A loop device omits less than 512 bytes at the end of its file.
        (size % sector >= SECTOR).then_some(Self { volume, sector, usable: size - size % sector })
    }

    fn error(&self, remedy: &str) -> VolumeError {
        let what = format!(
            "does not open, because its size is not a multiple of its volume's sectors of {} bytes; {remedy}",
            self.sector
        );
        VolumeError::Unfit { volume: self.volume.to_owned(), what: what.into() }
    }

    fn without_repair(&self) -> String {
        format!(
            "enlarge it to such a size, or open the device that this command prints: losetup --find --show --sizelimit {} {}",
            self.usable,
            shell::path(self.volume)
        )
    }
}

/// A partition as the kernel sees it.
struct Partition {
    disk: PathBuf,
    /// The disk's major and minor number, as `MAJOR:MINOR`.
    disk_number: String,
    /// The disk's logical sector size, in bytes.
    disk_sector: u64,
    number: u64,
    /// The offset of its first byte on the disk.
    start: u64,
}

impl Partition {
    fn at(device: &Path) -> Option<Self> {
        let at = Path::new("/sys/dev/block").join(device_number(&fs::metadata(device).ok()?)?).canonicalize().ok()?;
        let text = |name: &str| Some(fs::read_to_string(at.join(name)).ok()?.trim().to_owned());
        let number = |name: &str| text(name)?.parse::<u64>().ok();
        Some(Self {
            number: number("partition")?,
            start: number("start")? * SECTOR,
            // sysfs replaces slashes in device names.
            disk: Path::new("/dev").join(at.parent()?.file_name()?.to_str()?.replace('!', "/")),
            disk_number: text("../dev")?,
            disk_sector: number("../queue/logical_block_size")?,
        })
    }

    fn resize_command(&self, bytes: u64) -> String {
        format!("resizepart {} {} {}", shell::path(&self.disk), self.number, bytes / SECTOR)
    }

    /// Does the same as that command, which an initramfs lacks. The partition may be in use.
    fn resize(&self, bytes: u64) -> io::Result<()> {
        // After a program had the disk open for writing, udev would make the kernel read the partition table again.
        let disk = File::open(&self.disk)?;
        if device_number(&disk.metadata()?).as_ref() != Some(&self.disk_number) {
            return Err(io::Error::other(format!("{} is another device", self.disk.display())));
        }
        calls::resize_partition(&disk, self.number, self.start, bytes)
    }
}

fn device_number(facts: &fs::Metadata) -> Option<String> {
    let number = facts.rdev();
    facts.file_type().is_block_device().then(|| format!("{}:{}", libc::major(number), libc::minor(number)))
}

#[allow(unsafe_code)] // The standard library has no call for partitions.
mod calls {
    use std::fs::File;
    use std::io;
    use std::os::fd::AsRawFd as _;

    const BLKPG: libc::Ioctl = 0x1269;
    const RESIZE_PARTITION: libc::c_int = 3;

    /// The kernel's `blkpg_ioctl_arg`.
    #[repr(C)]
    struct Request {
        operation: libc::c_int,
        flags: libc::c_int,
        length: libc::c_int,
        partition: *const Extent,
    }

    /// The kernel's `blkpg_partition`.
    #[repr(C)]
    struct Extent {
        start: u64,
        bytes: u64,
        number: libc::c_int,
        unused_names: [u8; 128],
    }

    pub(super) fn resize_partition(disk: &File, number: u64, start: u64, bytes: u64) -> io::Result<()> {
        let extent =
            Extent { start, bytes, number: number.try_into().map_err(io::Error::other)?, unused_names: [0; 128] };
        let length = size_of::<Extent>() as libc::c_int;
        let request = Request { operation: RESIZE_PARTITION, flags: 0, length, partition: &raw const extent };
        // SAFETY: both structures have the kernel's layout and outlive the call, which only reads them.
        let done = unsafe { libc::ioctl(disk.as_raw_fd(), BLKPG, &raw const request) };
        if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}
