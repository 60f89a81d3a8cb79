//! Creates a separate partition for `/boot`, on machines whose kernels are on the root, as in most cloud images.
//!
//! The boot loader cannot read an encrypted root, so `/boot` moves first:
//!
//! | step | a machine that loses power after it |
//! |---|---|
//! | 1. create a partition in free space | boots as before |
//! | 2. create a file system on it, with a copy of `/boot` | boots as before; the next run starts here |
//! | 3. mount it at `/boot`, and add it to `/etc/fstab` | boots from the old files; the next run continues from here |
//! | 4. reinstall GRUB, so that it reads the new partition | boots from the new files |
//!
//! The old files remain on the root, hidden below the new ones. Only the new `/boot` contains the initramfs that
//! encrypts the root, so if GRUB still reads the old one, the root is not changed.
//!
//! Step 4 is what GRUB does in each of its updates: its program outside of file systems is overwritten in place.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::programs;
use serde::Deserialize;

use super::file_system::FileSystem;
use super::fstab;
use super::partition::{Partition, RESERVED, run};

/// Size of the partition, enough for three or four kernels with their initramfs.
pub(super) const SIZE: u64 = 512 << 20;

/// Maximum size of the files in `/boot`, so that there is space for more.
const MAX_USED: u64 = 256 << 20;

/// Partitions start at multiples of this many bytes.
pub(super) const STEP: u64 = 1 << 20;

/// Name of the partition in the partition table, by which the next run finds it.
const NAME: &str = "keymesh-boot";

/// The mount point of the new partition while `/boot` is copied to it.
const PLACE: &str = "/run/keymesh/new-boot";

/// A file that marks the new partition until GRUB reads it.
const UNREAD: &str = "/boot/keymesh-boot.unread";

/// Maximum time until the kernel shows a new partition.
const DEVICE_WAIT: Duration = Duration::from_secs(10);

/// GRUB's name for the BIOS platform.
const BIOS: &str = "i386-pc";

/// Platforms for which GRUB is reinstalled, if it is installed for them.
const PLATFORMS: [&str; 3] = [BIOS, "x86_64-efi", "arm64-efi"];

/// The start of each refusal, to follow "cannot encrypt the root:".
const WHY: &str = "/boot is on it, where the boot loader cannot read the kernel after encryption; /boot needs its own \
    partition, but";

/// Free space for a partition, or the partition that an interrupted run has created there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Space {
    disk: PathBuf,
    /// The offset of its first byte on the disk.
    pub start: u64,
    is_made: bool,
}

impl Space {
    /// Finds space on a disk of this many bytes.
    ///
    /// # Errors
    /// The reason why `/boot` cannot move there, and what to do.
    pub fn find(disk: &Path, bytes: u64) -> Result<Self, String> {
        let table = table_if_movable(disk)?;
        table.space(bytes).map(|(start, is_made)| Self { disk: disk.to_owned(), start, is_made }).map_err(|most| {
            format!(
                "{WHY} {disk} has only {} MB of contiguous free space instead of {} MB; enlarge the disk by 1 GB while \
                 the machine runs, and run this again before a restart, because most images give new space to the root \
                 when they boot",
                most / 1_000_000,
                SIZE.div_ceil(1_000_000),
                disk = disk.display(),
            )
        })
    }

    /// Creates the partition and makes the machine boot from it. Returns the id and the type of its file system.
    ///
    /// # Errors
    /// A message that names the failed step. The machine still boots as before, and calling this again continues.
    pub fn create(&self) -> Result<(String, String), String> {
        self.add_to_table()?;
        let device = Table::read(&self.disk)?.device(&self.disk)?;
        let device = device.display().to_string();
        fill(&device)?;
        run("mount", &["-t", "ext4", &device, "/boot"], "")?;
        let id = FileSystem::read(Path::new(&device)).ok().flatten().ok_or("the new file system cannot be read")?.uuid;
        set_up_grub(&self.disk, &id)?;
        Ok((id, "ext4".to_owned()))
    }

    fn add_to_table(&self) -> Result<(), String> {
        if !self.is_made {
            let line = format!("start={}KiB, size={}KiB, name={NAME}\n", self.start / 1024, SIZE / 1024);
            let disk = self.disk.display().to_string();
            run("sfdisk", &["--quiet", "--no-reread", "--no-tell-kernel", "--force", "--append", &disk], &line)?;
        }
        Ok(())
    }
}

/// Returns true if `/boot` could move if the root's disk had free space.
pub(super) fn lacks_only_space(root: &Partition) -> bool {
    table_if_movable(&root.disk).is_ok_and(|table| table.space(root.disk_bytes).is_err())
}

/// Adds the empty partition to the table of the root's disk, where [`Space::find`] finds it later.
pub(super) fn reserve(root: &Partition) -> Result<(), String> {
    let (start, is_made) =
        Table::read(&root.disk)?.space(root.disk_bytes).map_err(|_| "its disk has no space for /boot")?;
    Space { disk: root.disk.clone(), start, is_made }.add_to_table()
}

/// Checks everything that moving `/boot` needs, except for space.
fn table_if_movable(disk: &Path) -> Result<Table, String> {
    if fstab::mounts(&read_fstab()?, "/boot") {
        return Err("/etc/fstab has a file system for /boot that is not mounted; mount /boot".to_owned());
    }
    if platforms().is_empty() {
        return Err(format!(
            "{WHY} the agent can create it only with the GRUB of Debian and Ubuntu; use an image that has this \
             partition, or keep the data on a second disk: keymesh-agent volume format --file DEVICE --key KEY"
        ));
    }
    for (program, package) in [
        ("sfdisk", "fdisk"),
        ("mke2fs", "e2fsprogs"),
        ("grub-install", "grub2-common"),
        ("update-grub", "grub2-common"),
    ] {
        if programs::find(program).is_none() {
            return Err(format!("{WHY} `{program}` is missing: apt-get install {package}"));
        }
    }
    let used = run("du", &["--summarize", "--one-file-system", "--block-size=1", "/boot"], "")?;
    let used: u64 = used.split_whitespace().next().and_then(|used| used.parse().ok()).unwrap_or_default();
    if used > MAX_USED {
        return Err(format!(
            "{WHY} /boot uses {} MB, which is too much for it; remove old kernels: apt-get autoremove",
            used / 1_000_000
        ));
    }
    let table = Table::read(disk)?;
    if table.label != "gpt" {
        return Err(format!(
            "{WHY} {} has a partition table of the type {}, and the agent adds partitions only to a GUID partition \
             table; create the partition manually, and mount it at /boot",
            disk.display(),
            table.label
        ));
    }
    Ok(table)
}

/// Returns true if a run was interrupted after it mounted the new `/boot` and before GRUB was set up to read it.
pub(crate) fn needs_grub_setup() -> bool {
    Path::new(UNREAD).exists()
}

/// Makes the machine boot from the file system `id` on `disk`, which is mounted at `/boot`.
///
/// # Errors
/// A message that names the failed step. It is safe to try again.
pub(crate) fn set_up_grub(disk: &Path, id: &str) -> Result<(), String> {
    let before = read_fstab()?;
    if !fstab::mounts(&before, "/boot") {
        fstab::replace(Path::new(fstab::PATH), &fstab::with_boot(&before, id)).map_err(unwritten)?;
    }
    // The new /boot hides everything that was mounted below the old one, so mount that again.
    let device = |path: &str| fs::metadata(path).map(|facts| facts.dev()).ok();
    for place in fstab::below_boot(&before) {
        fs::create_dir_all(&place).map_err(|error| format!("cannot create {place}: {error}"))?;
        if device(&place) == device("/boot") {
            run("mount", &[&place], "")?;
        }
    }
    let disk = disk.display().to_string();
    let known = run("grub-install", &["--help"], "")?;
    for platform in platforms() {
        let mut arguments = vec!["--target", platform];
        if platform == BIOS {
            arguments.push(&disk);
        } else {
            // Do the same as Debian's cloud images: firmware without stored boot entries starts the file at the path
            // for removable disks.
            arguments.push("--no-nvram");
            arguments.extend(["--force-extra-removable"].iter().filter(|option| known.contains(**option)));
        }
        run("grub-install", &arguments, "")?;
    }
    run("update-grub", &[], "")?;
    fs::remove_file(UNREAD).and_then(|()| File::open("/boot")?.sync_all()).map_err(unwritten)
}

/// Returns the platforms for which GRUB is installed.
fn platforms() -> Vec<&'static str> {
    PLATFORMS.into_iter().filter(|platform| Path::new("/boot/grub").join(platform).is_dir()).collect()
}

fn read_fstab() -> Result<String, String> {
    match fs::read_to_string(fstab::PATH) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| format!("cannot read {}: {error}", fstab::PATH)),
    }
}

fn unwritten(error: io::Error) -> String {
    format!("cannot change /boot and {}: {error}", fstab::PATH)
}

/// Creates a file system with a copy of `/boot`, and with the mark that GRUB does not read it yet.
fn fill(device: &str) -> Result<(), String> {
    // An interrupted run may have left it mounted.
    let _ = run("umount", &[PLACE], "");
    // Some versions of GRUB do not support this feature.
    run("mke2fs", &["-q", "-F", "-t", "ext4", "-O", "^metadata_csum_seed", device], "")?;
    fs::create_dir_all(PLACE).map_err(|error| format!("cannot create {PLACE}: {error}"))?;
    run("mount", &["-t", "ext4", device, PLACE], "")?;
    let copied = run("cp", &["--archive", "--one-file-system", "/boot/.", PLACE], "").and_then(|_| {
        let mark = Path::new(PLACE).join(Path::new(UNREAD).file_name().unwrap_or_default());
        // Close the file, because an open one would prevent unmounting.
        File::create(mark).map(drop).map_err(unwritten)
    });
    // This also writes everything to the disk.
    let unmounted = run("umount", &[PLACE], "");
    copied.and(unmounted.map(drop))
}

/// A partition table, as printed by `sfdisk --json`.
#[derive(Debug, Deserialize)]
struct Table {
    label: String,
    #[serde(default = "usual_sector", rename = "sectorsize")]
    sector: u64,
    #[serde(default)]
    partitions: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
struct Entry {
    node: PathBuf,
    start: u64,
    size: u64,
    name: Option<String>,
}

fn usual_sector() -> u64 {
    512
}

impl Table {
    fn read(disk: &Path) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Answer {
            partitiontable: Table,
        }
        let text = run("sfdisk", &["--json", &disk.display().to_string()], "")?;
        let answer: Answer = serde_json::from_str(&text)
            .map_err(|error| format!("cannot read the partition table of {}: {error}", disk.display()))?;
        Ok(answer.partitiontable)
    }

    fn ours(&self) -> Option<&Entry> {
        self.partitions.iter().find(|entry| entry.name.as_deref() == Some(NAME))
    }

    /// Returns where the partition starts, and true if it already exists. A new one takes the end of the last free
    /// space that is large enough, so that the root can still grow. If there is none, the error is the size of the
    /// largest free space.
    fn space(&self, disk: u64) -> Result<(u64, bool), u64> {
        if let Some(entry) = self.ours() {
            return Ok((entry.start * self.sector, true));
        }
        let end = disk.saturating_sub(RESERVED);
        let mut taken: Vec<_> = self
            .partitions
            .iter()
            .map(|entry| [entry.start, entry.start + entry.size].map(|at| at * self.sector))
            .collect();
        taken.extend([[0, STEP], [end, end]]);
        taken.sort_unstable();
        let (mut from, mut most, mut found) = (0, 0, None);
        for [start, end] in taken {
            let free = (start / STEP * STEP).saturating_sub(from);
            most = free.max(most);
            if free >= SIZE {
                found = Some(start / STEP * STEP - SIZE);
            }
            from = from.max(end.next_multiple_of(STEP));
        }
        found.map(|start| (start, false)).ok_or(most)
    }

    /// Returns the device of the new partition, once the kernel shows it.
    fn device(&self, disk: &Path) -> Result<PathBuf, String> {
        let device = &self.ours().ok_or("the new partition is not in the partition table")?.node;
        let (path, disk) = (device.display().to_string(), disk.display().to_string());
        if !device.exists() {
            let number = path.trim_start_matches(&*disk).trim_start_matches('p');
            run("partx", &["--update", "--nr", number, &disk], "")?;
        }
        let until = Instant::now() + DEVICE_WAIT;
        while !device.exists() {
            if Instant::now() > until {
                return Err(format!(
                    "the kernel does not see the new partition {path}; restart the machine, then run this again"
                ));
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(device.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1 << 30;

    /// Returns a table as in Debian's cloud images, where the root comes last and has the number 1.
    fn table(more: &str) -> Table {
        let text = format!(
            r#"{{"label": "gpt", "id": "1", "device": "/dev/vda", "unit": "sectors", "firstlba": 2048, "lastlba": 4194270, "sectorsize": 512,
                "partitions": [
                    {{"node": "/dev/vda1", "start": 262144, "size": 3932127, "type": "L", "uuid": "2"}}{more},
                    {{"node": "/dev/vda14", "start": 2048, "size": 6144, "type": "B", "uuid": "3"}},
                    {{"node": "/dev/vda15", "start": 8192, "size": 253952, "type": "U", "uuid": "4", "name": "EFI"}}]}}"#
        );
        serde_json::from_str(&text).expect("a table")
    }

    #[test]
    fn uses_the_end_of_a_disk_that_was_enlarged() {
        assert_eq!(table("").space(3 * GB), Ok((3 * GB - RESERVED - SIZE, false)));
    }

    #[test]
    fn a_disk_that_the_root_fills_has_no_space() {
        assert_eq!(table("").space(2 * GB), Err(0));
        assert_eq!(table("").space(2 * GB + 100 * STEP), Err(99 * STEP), "the table's second copy needs the end");
    }

    #[test]
    fn finds_the_partition_of_an_interrupted_run() {
        let made = format!(r#", {{"node": "/dev/vda2", "start": 5242880, "size": 1048576, "name": "{NAME}"}}"#);
        assert_eq!(table(&made).space(3 * GB), Ok((5_242_880 * 512, true)));
    }

    #[test]
    fn uses_a_gap_between_partitions() {
        let behind = r#", {"node": "/dev/vda2", "start": 8388608, "size": 2097152}"#;
        assert_eq!(table(behind).space(5 * GB + RESERVED), Ok((4 * GB - SIZE, false)));
    }
}
