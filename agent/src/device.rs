//! Detects what a block device or file contains and what uses it, before a volume is created there.
//!
//! [`contents`] finds every signature that `blkid` knows, among them partition tables, swap space, members of RAID and
//! LVM, and LUKS volumes whose first header is damaged. If there is none, it searches the whole device for data
//! (`remains`), which also works without a usable `blkid`. [`Fill`] recognises random bytes, and [`cloud`] finds a disk by its
//! name in a cloud.

pub mod cloud;
mod fill;
mod remains;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use keymesh_client::programs;

pub use self::fill::Fill;
use crate::shell;

/// The Debian package that contains `blkid`.
const PACKAGE: &str = "util-linux";

/// Exit status of `blkid -p` if it finds no signature.
const NOTHING_FOUND: i32 = 2;
/// Exit status of `blkid -p` if it finds several signatures and cannot decide between them.
const AMBIVALENT: i32 = 8;

/// Length of the area at the start of a device where formats without a signature have their first data.
const START: u64 = 32 * 1024;

/// Describes data that `blkid` does not recognise.
const WITHOUT_SIGNATURE: &str =
    "data without a signature, such as a raw database, plain dm-crypt or the remains of a wiped file system";

/// Describes the content of `device`, to follow "holds". Returns `None` if it is empty.
///
/// # Errors
/// I/O errors of reading the device.
pub fn contents(device: &Path) -> io::Result<Option<String>> {
    match signature(device, 0) {
        Probe::Found(what) => Ok(Some(what)),
        Probe::Nothing if !starts_blank(device)? => Ok(Some(WITHOUT_SIGNATURE.to_owned())),
        Probe::Nothing => remains::find(device, 0),
        Probe::Unusable => Ok(remains::find(device, 0)?.map(|found| {
            format!("{found} (`blkid` may identify it, but is missing; on Debian: apt-get install {PACKAGE})")
        })),
    }
}

/// Describes the content of `device` like [`contents`], but only what is at or behind the offset `from`.
///
/// # Errors
/// I/O errors of reading the device.
pub(crate) fn contents_from(device: &Path, from: u64) -> io::Result<Option<String>> {
    remains::find(device, from)
}

/// Returns the kind of RAID that a device or file is a member of, as named by `blkid`: `linux_raid_member` and so on.
pub(crate) fn raid_member(device: &Path) -> Option<String> {
    format(device).filter(|kind| kind.ends_with("_raid_member"))
}

/// Returns the type of the partition table of a device or file, such as `dos`.
pub(crate) fn partition_table(device: &Path) -> Option<String> {
    let printed = String::from_utf8_lossy(&probe(device, 0)?.stdout).into_owned();
    printed.lines().find_map(|line| line.strip_prefix("ID_PART_TABLE_TYPE=")).map(str::to_owned)
}

/// Returns the type of the file system in a device or file, such as `ext4`. Returns `None` if there is none or if it is
/// unknown.
pub fn file_system(device: &Path) -> Option<String> {
    let output = probe(device, 0)?;
    let printed = String::from_utf8_lossy(&output.stdout);
    format_of(&printed).filter(|_| printed.lines().any(|line| line == "ID_FS_USAGE=filesystem"))
}

/// Returns the type of the content of a device or file, as named by `blkid`: a file system, `LVM2_member`, `swap` and
/// so on.
pub fn format(device: &Path) -> Option<String> {
    format_of(&String::from_utf8_lossy(&probe(device, 0)?.stdout))
}

fn format_of(printed: &str) -> Option<String> {
    printed.lines().find_map(|line| line.strip_prefix("ID_FS_TYPE=")).map(str::to_owned)
}

enum Probe {
    Found(String),
    Nothing,
    /// `blkid` is missing or cannot probe, such as BusyBox's.
    Unusable,
}

/// Runs `blkid` on what starts at this offset of a device or file.
fn probe(device: &Path, offset: u64) -> Option<Output> {
    let mut command = Command::new(programs::find("blkid")?);
    command.args((offset > 0).then(|| format!("--offset={offset}")));
    command.args(["-p", "-o", "udev", "--"]).arg(device).stdin(Stdio::null()).stderr(Stdio::null());
    command.output().ok()
}

fn signature(device: &Path, offset: u64) -> Probe {
    let Some(output) = probe(device, offset) else { return Probe::Unusable };
    match output.status.code() {
        // blkid also reports an empty partition, because of its entry in the partition table.
        Some(0) => describe(&String::from_utf8_lossy(&output.stdout)).map_or(Probe::Nothing, Probe::Found),
        Some(NOTHING_FOUND) => Probe::Nothing,
        Some(AMBIVALENT) => Probe::Found("the signatures of several formats (`wipefs` lists them)".to_owned()),
        _ => Probe::Unusable,
    }
}

/// Describes the output of `blkid -o udev`.
fn describe(printed: &str) -> Option<String> {
    let value = |key: &str| {
        let mut lines = printed.lines().filter_map(|line| line.split_once('='));
        lines.find(|(name, _)| *name == key).map(|(_, value)| value).filter(|value| !value.is_empty())
    };
    let label = value("ID_FS_LABEL").map_or_else(String::new, |label| format!(" labelled `{label}`"));
    match (value("ID_FS_TYPE"), value("ID_FS_USAGE"), value("ID_PART_TABLE_TYPE")) {
        (Some("crypto_LUKS"), ..) => Some(format!("a LUKS volume{label}")),
        (Some("swap"), ..) => Some(format!("swap space{label}")),
        (Some("swsuspend"), ..) => Some("the memory of a hibernated system".to_owned()),
        (Some(kind), Some("filesystem"), _) => Some(format!("a file system ({kind}){label}")),
        (Some(kind), Some("raid"), _) => Some(format!("a part of a RAID or volume group ({kind}){label}")),
        (Some(kind), ..) => Some(format!("data of the kind {kind}{label}")),
        (None, _, Some(kind)) => Some(format!("a partition table ({kind})")),
        (None, Some(_), None) | (None, None, None) => None,
    }
}

fn starts_blank(device: &Path) -> io::Result<bool> {
    let mut bytes = Vec::new();
    File::open(device)?.take(START).read_to_end(&mut bytes)?;
    Ok(bytes.iter().all(|byte| *byte == 0))
}

/// Returns what uses the block device or file at `path` and how to end that, to follow "is in use:". Returns `None` if
/// it can be written to.
///
/// # Errors
/// I/O errors of opening it for writing.
pub fn in_use(path: &Path) -> io::Result<Option<String>> {
    // For a block device, O_EXCL fails if a mount, swap, device mapper, RAID or a program has claimed it. For a file it
    // has no effect here.
    let opened = OpenOptions::new().read(true).write(true).custom_flags(libc::O_EXCL | libc::O_NONBLOCK).open(path);
    match opened {
        Ok(file) if file.metadata()?.is_file() => Ok(file_user(path)),
        Ok(_) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            let found = number(path).and_then(|number| device_user(number).or_else(|| partition_user(number)));
            Ok(Some(found.unwrap_or_else(|| {
                "a program, or a mount in another container, has claimed it exclusively; end that first".to_owned()
            })))
        }
        Err(error) => Err(error),
    }
}

/// Major and minor number of a block device.
type Number = (u32, u32);

fn number(path: &Path) -> Option<Number> {
    let facts = fs::metadata(path).ok().filter(|facts| facts.file_type().is_block_device())?;
    Some((libc::major(facts.rdev()), libc::minor(facts.rdev())))
}

fn device_user(device: Number) -> Option<String> {
    if let Some(place) = mounted_at(device) {
        return Some(format!("it is mounted at {place}; unmount it first: umount {}", shell::quoted(&place)));
    }
    if let Some(path) = swaps().into_iter().find(|path| number(path) == Some(device)) {
        return Some(format!("the system swaps to it; end that first: swapoff {}", shell::quoted(path)));
    }
    let holders = fs::read_dir(sysfs(device).join("holders")).ok()?;
    let holders: Vec<String> = holders.flatten().map(|holder| holder_name(&holder.path())).collect();
    (!holders.is_empty()).then(|| format!("{} is built on it; remove that first", holders.join(", ")))
}

/// Returns what uses one of the device's partitions.
fn partition_user(device: Number) -> Option<String> {
    let entries = fs::read_dir(sysfs(device)).ok()?;
    let partitions = entries.flatten().filter(|entry| entry.path().join("partition").exists());
    partitions.into_iter().find_map(|partition| {
        let text = fs::read_to_string(partition.path().join("dev")).ok()?;
        let (major, minor) = text.trim().split_once(':')?;
        let user = device_user((major.parse().ok()?, minor.parse().ok()?))?;
        Some(format!("its partition {} is in use: {user}", partition.file_name().to_string_lossy()))
    })
}

fn sysfs((major, minor): Number) -> PathBuf {
    PathBuf::from(format!("/sys/dev/block/{major}:{minor}"))
}

/// Returns the usual name of a device that is built on others.
fn holder_name(holder: &Path) -> String {
    let mapped = fs::read_to_string(holder.join("dm/name")).ok();
    let kernel = || holder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    mapped.map_or_else(kernel, |name| format!("/dev/mapper/{}", name.trim()))
}

fn mounted_at((major, minor): Number) -> Option<String> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    mounts.lines().find_map(|line| {
        // Fields: id, parent, MAJOR:MINOR, root, mount point, …, `-`, type, source. btrfs shows a number of its own
        // there, so check the source, too.
        let mut fields = line.split(' ');
        let (at, place) = (fields.nth(2)?, fields.nth(1)?);
        let source = || line.split_once(" - ")?.1.split(' ').nth(1).map(|source| PathBuf::from(unescape(source)));
        let same =
            at == format!("{major}:{minor}") || source().and_then(|source| number(&source)) == Some((major, minor));
        same.then(|| unescape(place))
    })
}

/// Returns the devices and files that the system swaps to.
pub(crate) fn swaps() -> Vec<PathBuf> {
    let table = fs::read_to_string("/proc/swaps").unwrap_or_default();
    table.lines().skip(1).filter_map(|line| line.split_whitespace().next()).map(unescape).map(PathBuf::from).collect()
}

/// Returns what uses a file like a device.
fn file_user(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    if swaps().contains(&path) {
        return Some(format!("the system swaps to it; end that first: swapoff {}", shell::quoted(path)));
    }
    let devices = fs::read_dir("/sys/block").ok()?;
    devices.flatten().find_map(|device| {
        let backing = fs::read(device.path().join("loop/backing_file")).ok()?;
        let name = device.file_name().to_string_lossy().into_owned();
        let same = backing.strip_suffix(b"\n").unwrap_or(&backing) == path.as_os_str().as_encoded_bytes();
        same.then(|| format!("/dev/{name} is a loop device on it; detach it first: losetup -d /dev/{name}"))
    })
}

/// Decodes the octal escapes in the kernel's tables (`\040` for a space).
pub fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        let escaped = tail
            .get(..3)
            .filter(|_| *first == b'\\')
            .and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &tail[3..] } else { tail };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn describes_the_output_of_blkid() {
        let described = |text: &str| describe(text).unwrap_or_default();
        let ext4 = "ID_FS_LABEL=payroll\nID_FS_UUID=1\nID_FS_TYPE=ext4\nID_FS_USAGE=filesystem\n";
        assert_snapshot!(
            "contents-of-devices",
            described(ext4),
            described("ID_FS_TYPE=swap\nID_FS_USAGE=other\n"),
            described("ID_FS_TYPE=LVM2_member\nID_FS_USAGE=raid\n"),
            described("ID_PART_TABLE_TYPE=gpt\n"),
        );
        assert_eq!(described("ID_PART_ENTRY_SCHEME=gpt\nID_PART_ENTRY_SIZE=40960\n"), "", "an empty partition");
    }

    #[test]
    fn decodes_names_in_the_kernels_tables() {
        assert_eq!(unescape(r"/mnt/my\040disk"), "/mnt/my disk");
        assert_eq!(unescape(r"/mnt/\134x\"), r"/mnt/\x\");
    }

    #[test]
    fn only_a_blank_file_counts_as_empty_without_a_signature() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("disk");
        File::create(&path).and_then(|file| file.set_len(64 << 20)).expect("a file");
        assert_eq!(contents(&path).expect("read"), None);
        fs::write(&path, [7; 4096]).expect("written");
        assert_eq!(contents(&path).expect("read").as_deref(), Some(WITHOUT_SIGNATURE));
    }
}
