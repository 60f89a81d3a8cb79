//! Makes encrypted disk images from plain ones.
//!
//! The plain image is only read. The encrypted image is written under a temporary name and renamed only after the
//! mesh's key and the recovery passphrase have both opened it. Nothing needs root privileges, loop devices or
//! device-mapper, because `cryptsetup` encrypts plain files.
//!
//! An image is a file system, or a disk with a GUID partition table ([`gpt`]). On a disk, one partition is encrypted
//! and grows by the size of the header; the others are not changed. `cryptsetup` cannot work on partitions inside a
//! file, so the partition is copied to a separate file. This needs up to twice the partition's size in addition to
//! the plain image.

pub mod gpt;
pub mod measure;
mod pe;

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::data_key::DataKey;
use keymesh_client::programs;
use keymesh_client::recovery;

use crate::luks::Cryptsetup;
use crate::volume::key_slots::KeySlotEditor;
use crate::volume::{Token, VolumeError, complete_volume, disk};
use crate::{device, shell, space};
use gpt::{GptError, Partition, Table};

/// Growth of the encrypted part: `cryptsetup` needs twice the 16 MiB of the header while it moves the data.
const GROWTH: u64 = 32 << 20;

/// Size of the pieces in which files are copied. Pieces of zeros become holes.
const PIECE: usize = 1 << 20;

/// The first bytes of unsupported image formats, with their names in `qemu-img`.
const OTHER_FORMATS: [(&[u8], &str); 4] =
    [(b"QFI\xfb", "qcow2"), (b"KDMV", "vmdk"), (b"vhdxfile", "vhdx"), (b"# Disk DescriptorFile", "vmdk")];

/// An image whose content is copied to a file and ready to be encrypted.
#[derive(Debug)]
pub struct Image {
    disk: Option<Disk>,
    /// The file system to encrypt, with space for the header.
    part: AtomicFile,
    /// The type of the file system, such as `ext4`, if known.
    pub file_system: Option<String>,
    /// The size of the file system in bytes, without the header.
    pub size: u64,
}

#[derive(Debug)]
struct Disk {
    file: File,
    table: Table,
    partition: Partition,
}

impl Image {
    /// Copies the content to encrypt from the image at `plain` to a temporary file next to `target`: the partition of
    /// this number, or the largest one for Linux. Call this before requesting a key, so that a mistake causes no
    /// release.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn prepare(plain: &Path, target: &Path, number: Option<u32>) -> Result<Self, VolumeError> {
        let io = |doing| move |source| VolumeError::Io { volume: plain.to_owned(), doing, source };
        let unfit = |what: String| VolumeError::Unfit { volume: plain.to_owned(), what: what.into() };
        let mut file = File::open(plain).map_err(io("open"))?;
        let mut start = Vec::new();
        (&file).take(32).read_to_end(&mut start).map_err(io("read"))?;
        if let Some((_, format)) = OTHER_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(unfit(format!(
                "is an image in {format} format; convert it first: qemu-img convert -O raw {} disk.img",
                shell::quoted(plain)
            )));
        }
        let size = file.seek(SeekFrom::End(0)).map_err(io("read"))?;
        let table = Table::read(&file).map_err(|error| match error {
            GptError::Io(source) => io("read")(source),
            GptError::Damaged(_) => unfit(format!("cannot be encrypted, because {error}")),
        })?;
        let disk = match table {
            Some(table) => {
                let partition = choose(&table.partitions(), number).map_err(unfit)?;
                Some(Disk { file: file.try_clone().map_err(io("read"))?, table, partition })
            }
            None if device::partition_table(plain).as_deref() == Some("dos")
                && device::file_system(plain).is_none() =>
            {
                return Err(unfit(
                    "has a DOS partition table (MBR), but only GUID partition tables are supported; build the image \
                     with one, or convert a copy with `sgdisk --mbrtogpt` and install its boot loader again"
                        .into(),
                ));
            }
            None if number.is_some() => {
                return Err(unfit("has no GUID partition table, so --partition cannot be used".into()));
            }
            None => None,
        };
        let (at, size) = disk.as_ref().map_or((0, size), |disk| (disk.partition.start, disk.partition.length));

        let write = |source| VolumeError::Io { volume: target.to_owned(), doing: "write", source };
        let (part, copy) = AtomicFile::create(target).map_err(write)?;
        // Encrypted data has no holes. A partition exists twice until it is copied into its disk.
        let needed = (size + GROWTH / 2).saturating_mul(if disk.is_some() { 2 } else { 1 });
        if let Some(what) = space::lacking(part.path(), needed) {
            return Err(VolumeError::Unfit { volume: target.to_owned(), what: what.into() });
        }
        copy_range(&file, at, &copy, 0, size).map_err(write)?;
        let file_system = device::file_system(part.path());
        if file_system.is_none() {
            let found = device::contents(part.path()).map_err(write)?.unwrap_or_else(|| "nothing".to_owned());
            let place = disk.as_ref().map_or("it".to_owned(), |disk| format!("partition {}", disk.partition.number));
            return Err(unfit(format!(
                "cannot be encrypted: {place} contains {found}, but must contain a file system"
            )));
        }
        if disk.is_some() && has_kernel(part.path()) {
            return Err(unfit(
                "has its kernel in the partition that would be encrypted, where the boot loader could not read it; \
                 build the image with a separate partition for /boot"
                    .into(),
            ));
        }
        copy.set_len(size + GROWTH).map_err(write)?;
        Ok(Self { disk, part, file_system, size })
    }

    /// Returns the number of the partition to encrypt, if the image is a disk with partitions.
    pub fn partition(&self) -> Option<u32> {
        self.disk.as_ref().map(|disk| disk.partition.number)
    }

    /// Encrypts the image, and writes it to `target` after `hand_over` has shown or saved the recovery passphrase.
    /// `uuid` becomes the id of the encrypted volume.
    ///
    /// # Errors
    /// [`VolumeError`], or the error of `hand_over`; `target` then does not exist.
    #[allow(clippy::disallowed_methods)] // Only `key_use` leads here.
    pub fn encrypt<E: From<VolumeError>>(
        self,
        cryptsetup: &Cryptsetup,
        key: &DataKey,
        token: &Token,
        uuid: Option<&str>,
        target: &Path,
        hand_over: impl FnOnce(&recovery::Passphrase) -> Result<(), E>,
    ) -> Result<(), E> {
        let (part, with_path) = (self.part.path(), |error: VolumeError| error.with_path(target));
        let make = || -> Result<recovery::Passphrase, VolumeError> {
            cryptsetup.encrypt(part, key, uuid)?;
            complete_volume(cryptsetup, part, key, token)?;
            disk::record_size(cryptsetup, part);
            let change = KeySlotEditor::begin(cryptsetup, part)?;
            let passphrase = recovery::Passphrase::random(&mut keymesh_client::system::randomness());
            let slot = change.add_recovery(&key.into(), &passphrase)?;
            change.record_recovery(&key.into(), slot)?;
            Ok(passphrase)
        };
        let passphrase = make().map_err(with_path)?;
        let write = |source| VolumeError::Io { volume: target.to_owned(), doing: "write", source };
        let complete = match self.disk {
            Some(disk) => disk.with(&self.part, target).map_err(write)?,
            None => self.part,
        };
        // A full disk may be reported only now. The passphrase must not be shown for an image that will not exist.
        File::open(complete.path()).and_then(|file| file.sync_all()).map_err(write)?;
        hand_over(&passphrase)?;
        Ok(complete.place().map_err(write)?)
    }
}

impl Disk {
    /// Returns the disk with the encrypted partition instead of the plain one.
    fn with(mut self, part: &AtomicFile, target: &Path) -> io::Result<AtomicFile> {
        let missing = || io::Error::other("the partition is gone");
        let mut encrypted = File::open(part.path())?;
        let length = encrypted.seek(SeekFrom::End(0))?;
        let others: Vec<Partition> = self.table.partitions();
        let (start, size) = self.table.enlarge(self.partition.number, length).ok_or_else(missing)?;
        let (draft, file) = AtomicFile::create(target)?;
        file.set_len(size)?;
        // Boot loaders are stored before the first partition and between partitions. After the last one there is only
        // the second copy of the table, which is rewritten.
        let end = others.iter().map(|other| other.start + other.length).max().unwrap_or_default();
        let after = self.partition.start + self.partition.length;
        copy_range(&self.file, 0, &file, 0, self.partition.start)?;
        copy_range(&self.file, after, &file, after, end - after)?;
        copy_range(&encrypted, 0, &file, start, length)?;
        self.table.write(&file, size)?;
        Ok(draft)
    }
}

/// Returns the partition of this number, or the largest one for Linux.
fn choose(partitions: &[Partition], number: Option<u32>) -> Result<Partition, String> {
    let all = || partitions.iter().map(|partition| partition.number.to_string()).collect::<Vec<_>>().join(", ");
    match number {
        Some(number) => {
            let found = partitions.iter().find(|partition| partition.number == number);
            found.copied().ok_or_else(|| format!("has no partition {number}; it has {}", all()))
        }
        None => {
            let linux = partitions.iter().filter(|partition| partition.is_linux);
            let largest = linux.max_by_key(|partition| partition.length).copied();
            largest.ok_or_else(|| format!("has no partition for Linux; select one with --partition: {}", all()))
        }
    }
}

/// Returns true if an ext file system has a kernel in `/boot`. Other file systems cannot be read without root
/// privileges.
fn has_kernel(part: &Path) -> bool {
    let Some(debugfs) = programs::find("debugfs") else { return false };
    let output = Command::new(debugfs).args(["-R", "ls -p /boot"]).arg(part).stdin(Stdio::null()).output();
    // The format of a line is /INODE/MODE/OWNER/GROUP/NAME/SIZE/.
    let names = |line: &str| line.split('/').nth(5).is_some_and(|name| name.starts_with("vmlinu"));
    output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).lines().any(names))
}

/// Copies a range of one file into another, whose range must be a hole.
fn copy_range(mut from: &File, at: u64, mut to: &File, to_at: u64, length: u64) -> io::Result<()> {
    from.seek(SeekFrom::Start(at))?;
    let (mut from, mut piece, mut done) = (from.take(length), Vec::with_capacity(PIECE), 0);
    loop {
        piece.clear();
        if from.by_ref().take(PIECE as u64).read_to_end(&mut piece)? == 0 {
            break;
        }
        if piece.iter().any(|byte| *byte != 0) {
            to.seek(SeekFrom::Start(to_at + done))?;
            to.write_all(&piece)?;
        }
        done += piece.len() as u64;
    }
    // Extend the file if the range ends with a hole.
    let end = to_at + length;
    if to.metadata()?.len() < end { to.set_len(end) } else { Ok(()) }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
