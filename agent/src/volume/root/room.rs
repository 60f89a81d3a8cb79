//! Makes room for `/boot` behind an ext4 root that fills its disk. Debian's images grow the root before any user data runs.
//!
//! The running system writes a [`Request`], and the next initramfs shrinks the file system and its partition. As in [`shrink`],
//! `resize2fs` works on a snapshot, so that a power cut does no harm. But there is no other file system yet:
//!
//! - The snapshot's store is in free blocks of the part that is cut off, which neither the old nor the new file system uses. A mark
//!   in front of it says that the changes are complete.
//! - GRUB has to read the kernel and the initramfs from a root that is half merged. So writes to free blocks bypass the snapshot.
//!   Each block that moves then exists in both places before the merge begins, and the old and the new inode of a file are both
//!   valid. This fails only for an inode that moves, so [`Request::needed`] refuses those in `/boot`.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::system;
use serde::{Deserialize, Serialize};

use super::blocks::Blocks;
use super::boot_partition::{self, STEP};
use super::file_system::FileSystem;
use super::partition::{Partition, RESERVED, SECTOR, let_udev_probe, run};
use super::shrink::{self, CHANGES};
use super::snapshot::{CHUNK, Changes, Mapping};
use super::{ROOM, survey};

/// The request's file, in the directory of the plan.
const FILE: &str = "room.json";

/// The free space that the root keeps.
const SPARE: u64 = 256 << 20;

/// The pause before a step is repeated, if the boot must not continue without it.
const PAUSE: Duration = Duration::from_secs(3);

/// A request to the initramfs to shrink the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The ids of the root's partition and file system.
    partition: String,
    file_system: String,
    /// The partition's size before and after.
    from: u64,
    to: u64,
    /// A part of the mark, so that no user's file can look like one.
    nonce: [u8; 16],
}

impl Request {
    /// Returns a request if this machine's `/boot` could move once the root has shrunk. Changes nothing.
    ///
    /// # Errors
    /// The reason why it cannot shrink. Other obstacles are left to [`survey::Root::survey`].
    pub fn needed() -> Result<Option<Self>, String> {
        let Ok(root) = Partition::holding(Path::new("/")) else { return Ok(None) };
        let Ok(Some(file_system)) = FileSystem::read(&root.device) else { return Ok(None) };
        if !survey::has_boot_inside() || !boot_partition::lacks_only_space(&root) {
            return Ok(None);
        }
        let end = (root.start + root.bytes + root.free).min(root.disk_bytes - RESERVED) / STEP * STEP;
        // The part that is cut off has to hold the store.
        let to = end.saturating_sub(root.start + boot_partition::SIZE + ROOM);
        let to = to.min(root.bytes.saturating_sub(boot_partition::SIZE)) / STEP * STEP;
        let why = "its file system has to shrink, so that /boot gets its own partition, but";
        survey::ensure_shrinkable(why, &[("/", file_system.bytes.saturating_sub(to) + SPARE)])?;
        let last = Blocks::read_groups(&root.device)?.last_inode_within(to);
        let moving = run("find", &["/boot", "-xdev", "-inum", &format!("+{last}"), "-print", "-quit"], "")?;
        if !moving.is_empty() {
            return Err(format!("{why} {moving} would move, and a power cut could then keep the machine from booting"));
        }
        let nonce = system::random_bytes();
        Ok(Some(Self { partition: root.id, file_system: file_system.uuid, from: root.bytes, to, nonce }))
    }

    /// Returns the request's file in the directory of the plan.
    pub fn file(folder: &Path) -> PathBuf {
        folder.join(FILE)
    }

    pub fn read(folder: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(Self::file(folder)).ok()?).ok()
    }

    /// Writes the request for the next initramfs.
    ///
    /// # Errors
    /// I/O errors of writing.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        AtomicFile::private(&Self::file(folder), &serde_json::to_vec(self)?)?.replace()
    }

    /// In an initramfs: shrinks the root, or completes that, and adds the partition for `/boot`. It does not return while the root
    /// must not be mounted, and passes the reason to `say`.
    ///
    /// # Errors
    /// The reason why there is no room. The machine can boot as before.
    pub fn carry_out(&self, say: fn(&str)) -> Result<(), String> {
        let root = insist(say, || Partition::with_id(&self.partition).inspect_err(|_| let_udev_probe()));
        if root.bytes == self.to {
            return Ok(());
        }
        if root.bytes != self.from {
            return Err(format!("its partition has {} bytes instead of the planned {}", root.bytes, self.from));
        }
        insist(say, || self.merge(&root.device, say));
        // Without one of them, the last step would wait indefinitely.
        ["sfdisk", "partx"].iter().try_for_each(|program| run(program, &["--version"], "").map(drop))?;
        if self.size_of_file_system(&root.device)? > self.to {
            say("shrinking the root, to make room for /boot");
            // The mark may be on the disk even if writing it has failed.
            let staged = self.stage(&root.device);
            insist(say, || self.merge(&root.device, say));
            staged?;
        }
        if self.size_of_file_system(&root.device)? > self.to {
            return Err("its file system could not be shrunk".to_owned());
        }
        // With the old size, the running system would grow the file system beyond the partition's new end.
        insist(say, || {
            root.resize(self.to)?;
            let size = File::open(&root.device).and_then(|mut file| file.seek(SeekFrom::End(0)));
            size.is_ok_and(|size| size == self.to)
                .then_some(())
                .ok_or("the kernel does not see the root's new size".to_owned())
        });
        // Google's images ignore `NO_GROWTH`, and would give free space back to the root.
        let added = boot_partition::reserve(&root);
        // udev makes the kernel read a changed table, during which the partitions disappear.
        let_udev_probe();
        added
    }

    fn size_of_file_system(&self, device: &Path) -> Result<u64, String> {
        match FileSystem::read(device).map_err(unusable(device))?.filter(|found| found.uuid == self.file_system) {
            Some(found) if found.is_dirty => Err("the machine lost power or was hibernated".to_owned()),
            Some(found) => Ok(found.bytes),
            None => Err("its partition contains another file system than planned".to_owned()),
        }
    }

    /// Shrinks a snapshot, and then writes the mark. Except for the check, this changes only free blocks.
    fn stage(&self, device: &Path) -> Result<(), String> {
        shrink::check(&device.to_string_lossy())?;
        let blocks = Blocks::read(device)?;
        let at = self.place_of_mark(&blocks).ok_or("the end of its file system has too little free space")?;
        write(device, &[0; CHUNK as usize], at + STEP)?;
        let store = store_behind(device, at)?;
        let snapshot = Changes { device, size: self.from, store: &store.path() }.snapshot()?;
        let table = self.table(&blocks, &device.to_string_lossy(), &snapshot.path());
        let view = Mapping::new("keymesh-view", &table)?;
        shrink::resize(&view, self.to)?;
        [view, snapshot, store].into_iter().try_for_each(Mapping::end)?;
        write(device, &self.mark(), at)
    }

    fn place_of_mark(&self, blocks: &Blocks) -> Option<u64> {
        let is_enough = |free: &Range<u64>| free.end - free.start >= STEP + CHANGES;
        blocks.free_in(self.to..self.from, STEP).find(is_enough).map(|free| free.start)
    }

    /// Returns the table of a view that has the remaining free blocks on `device`, and all others on `snapshot`.
    fn table(&self, blocks: &Blocks, device: &str, snapshot: &str) -> String {
        let (mut table, mut at) = (String::new(), 0);
        let mut extend_to = |end: u64, target: &str| {
            if at < end {
                let _ = writeln!(table, "{0} {1} linear {target} {0}", at / SECTOR, (end - at) / SECTOR);
                at = end;
            }
        };
        for free in blocks.free_in(0..self.to, CHUNK) {
            extend_to(free.start, snapshot);
            extend_to(free.end, device);
        }
        extend_to(self.from, snapshot);
        table
    }

    /// Merges the changes and removes their mark, if there is one.
    fn merge(&self, device: &Path, say: fn(&str)) -> Result<(), String> {
        let Some(at) = self.find_mark(device).map_err(unusable(device))? else { return Ok(()) };
        let store = store_behind(device, at)?;
        say("writing the shrunk root");
        Changes { device, size: self.from, store: &store.path() }.merge()?;
        store.end()?;
        write(device, &[0; SECTOR as usize], at)
    }

    /// Searches all possible places, because a half merged file system cannot show which blocks were free.
    fn find_mark(&self, device: &Path) -> io::Result<Option<u64>> {
        let (disk, mark) = (File::open(device)?, self.mark());
        let mut found = vec![0; mark.len()];
        for at in (self.to..self.from - CHANGES).step_by(STEP as usize) {
            disk.read_exact_at(&mut found, at)?;
            if found == mark {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    fn mark(&self) -> Vec<u8> {
        [&b"keymesh: the changes that shrink this file system follow "[..], &self.nonce].concat()
    }
}

fn store_behind(device: &Path, mark: u64) -> Result<Mapping, String> {
    let table = format!("0 {} linear {} {}\n", CHANGES / SECTOR, device.display(), (mark + STEP) / SECTOR);
    Mapping::new("keymesh-changes", &table)
}

/// Writes to the disk, after all earlier writes and before all later ones.
fn write(device: &Path, bytes: &[u8], at: u64) -> Result<(), String> {
    let disk = File::options().write(true).open(device).map_err(unusable(device))?;
    disk.sync_all().and_then(|()| disk.write_all_at(bytes, at)).and_then(|()| disk.sync_all()).map_err(unusable(device))
}

fn unusable(device: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", device.display())
}

/// Repeats a step until it succeeds.
fn insist<T>(say: fn(&str), step: impl Fn() -> Result<T, String>) -> T {
    let mut said = String::new();
    loop {
        match step() {
            Ok(result) => return result,
            Err(why) if why == said => {}
            Err(why) => {
                say(&format!("the boot waits, because the root may be half shrunk: {why}; retrying"));
                said = why;
            }
        }
        thread::sleep(PAUSE);
    }
}

#[cfg(test)]
#[path = "room_tests.rs"]
mod tests;
