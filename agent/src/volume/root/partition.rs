//! The partition that contains the root, and free space behind it.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use keymesh_client::programs;

/// The kernel counts in sectors of this size, regardless of the disk's own sector size.
pub(super) const SECTOR: u64 = 512;

/// Size of the area at the end of a disk that contains the second copy of a partition table.
pub(super) const RESERVED: u64 = 1 << 20;

/// The reason for refusing an encrypted root. A power cut may have deleted its recovery passphrase from `/run`.
const ENCRYPTED: &str = "is encrypted already; if you do not have its recovery passphrase, create a new one with \
    `keymesh-agent volume recovery --replace`";

/// A partition of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    pub device: PathBuf,
    /// The partition's id in the partition table, as in `/dev/disk/by-partuuid`.
    pub id: String,
    /// The offset of its first byte on the disk.
    pub start: u64,
    /// The partition's size in bytes.
    pub bytes: u64,
    /// Free space behind it, in bytes.
    pub free: u64,
    pub disk: PathBuf,
    /// The disk's size in bytes.
    pub disk_bytes: u64,
    number: u32,
}

impl Partition {
    /// Returns the partition that contains the directory at `place`.
    ///
    /// # Errors
    /// The reason why there is none, to follow "the root".
    pub fn holding(place: &Path) -> Result<Self, String> {
        let unread = |error: io::Error| format!("cannot be examined: {error}");
        let number = fs::metadata(place).map_err(unread)?.dev();
        let at = in_sysfs(number).map_err(|_| "is not on one block device (btrfs, overlay or network)".to_owned())?;
        if at.join("dm/uuid").exists() {
            let kind = fs::read_to_string(at.join("dm/uuid")).unwrap_or_default();
            let is_encrypted = kind.starts_with("CRYPT-");
            return Err(if is_encrypted { ENCRYPTED } else { "is on LVM or another device mapper" }.to_owned());
        }
        if !at.join("partition").exists() {
            return Err("is not on a partition of a disk".to_owned());
        }
        Self::read(&at)
            .ok_or_else(|| "is on a partition that has no id, or that the kernel does not describe".to_owned())
    }

    /// Returns the partition with this id in its table.
    ///
    /// # Errors
    /// If the kernel shows none.
    pub fn with_id(id: &str) -> Result<Self, String> {
        let at = fs::metadata(Path::new("/dev/disk/by-partuuid").join(id)).and_then(|facts| in_sysfs(facts.rdev()));
        at.ok().and_then(|at| Self::read(&at)).ok_or_else(|| format!("the partition {id} does not exist"))
    }

    fn read(at: &Path) -> Option<Self> {
        let number = |at: &Path, name: &str| fs::read_to_string(at.join(name)).ok()?.trim().parse::<u64>().ok();
        let device = Path::new("/dev").join(at.file_name()?);
        let disk = at.parent()?;
        let (start, size, disk_size) = (number(at, "start")?, number(at, "size")?, number(disk, "size")?);
        let others = fs::read_dir(disk).ok()?.flatten().filter(|entry| entry.path().join("partition").exists());
        let next = others.filter_map(|entry| number(&entry.path(), "start")).filter(|other| *other > start).min();
        let end = next.unwrap_or(disk_size.saturating_sub(RESERVED / SECTOR));
        let links = fs::read_dir("/dev/disk/by-partuuid").ok()?.flatten();
        let id = links.into_iter().find(|link| link.path().canonicalize().is_ok_and(|real| real == device))?;
        let (id, number) = (id.file_name().into_string().ok()?, number(at, "partition")?.try_into().ok()?);
        let end = if is_logical(&id, number) { 0 } else { end };
        Some(Self {
            id,
            start: start * SECTOR,
            bytes: size * SECTOR,
            free: end.saturating_sub(start + size) * SECTOR,
            disk: Path::new("/dev").join(disk.file_name()?),
            disk_bytes: disk_size * SECTOR,
            number,
            device,
        })
    }

    /// Extends the partition by `more` bytes, which must be free. It may be in use.
    ///
    /// # Errors
    /// The error, as text.
    pub fn grow(&self, more: u64) -> Result<(), String> {
        self.resize(self.bytes + more)?;
        let at = Path::new("/sys/class/block").join(self.device.file_name().unwrap_or_default()).canonicalize();
        let now = at.ok().and_then(|at| Self::read(&at)).map(|now| now.bytes);
        if now == Some(self.bytes + more) {
            return Ok(());
        }
        Err(format!(
            "the kernel does not see the new size of {}; restart the machine, then run this again",
            self.device.display()
        ))
    }

    /// Changes the size in the partition table, and tells the kernel.
    pub(super) fn resize(&self, bytes: u64) -> Result<(), String> {
        let (disk, number) = (self.disk.display().to_string(), self.number.to_string());
        let size = format!("size={}KiB\n", bytes / 1024);
        // udev removes a partition's link in `by-partuuid` if it finds that the table and the kernel disagree. This lock holds it off.
        let lock = File::open(&self.disk).and_then(|file| file.lock().map(|()| file));
        run("sfdisk", &["--quiet", "--no-reread", "--no-tell-kernel", "--force", "--partno", &number, &disk], &size)?;
        run("partx", &["--update", "--nr", &number, &disk], "")?;
        drop(lock);
        let_udev_probe();
        Ok(())
    }
}

/// Makes udev create the links of changed partitions, and waits for that. A chroot has no udev, so errors are ignored.
pub(super) fn let_udev_probe() {
    if Path::new("/run/udev/control").exists() {
        let _ = run("udevadm", &["trigger", "--action=change", "--subsystem-match=block"], "");
        let _ = run("udevadm", &["settle"], "");
    }
}

/// Returns true for a logical partition of a DOS table, whose ids look like `1a2b3c4d-05`. It cannot grow, because the
/// extended partition around it would have to grow, too.
fn is_logical(id: &str, number: u32) -> bool {
    id.split('-').count() == 2 && number > 4
}

/// Returns the sysfs directory of a block device.
fn in_sysfs(number: u64) -> io::Result<PathBuf> {
    PathBuf::from(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number))).canonicalize()
}

/// A loop device, which is detached when this is dropped.
pub(super) struct LoopDevice {
    pub path: String,
}

impl LoopDevice {
    pub fn attach(options: &[&str], file: &Path) -> Result<Self, String> {
        // This form also works with BusyBox, which returns 1 if it has found a device.
        let path = run_accepting(&[0, 1], "losetup", &["-f"], "")?;
        run("losetup", &[options, &[&path, &file.to_string_lossy()]].concat(), "")?;
        Ok(Self { path })
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        let _ = run("losetup", &["-d", &self.path], "");
    }
}

/// Runs a program with this input. Errors include its own messages.
pub fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    run_accepting(&[0], program, arguments, input)
}

/// Runs a program like [`run`], and accepts any of these exit statuses as success.
pub(super) fn run_accepting(good: &[i32], program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let fail = |what: String| format!("`{program} {}` failed: {what}", arguments.join(" "));
    let path = programs::find(program).ok_or_else(|| format!("the program `{program}` is missing"))?;
    let mut command = Command::new(path);
    command.args(arguments).env("LC_ALL", "C").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| fail(error.to_string()))?;
    if let Some(mut pipe) = child.stdin.take() {
        // If the program exits without reading its input, its own error explains why.
        let _ = pipe.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(|error| fail(error.to_string()))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.code().is_some_and(|code| good.contains(&code)) {
        return Ok(text(&output.stdout));
    }
    Err(fail(format!("{} {} ({})", text(&output.stdout), text(&output.stderr), output.status)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dos_tables_have_logical_partitions() {
        assert!(is_logical("1a2b3c4d-05", 5));
        assert!(!is_logical("1a2b3c4d-04", 4) && !is_logical("0e8b6c3a-6a52-4e0c-9a0c-6f1d1f4c2b11", 5));
    }
}
