//! Reads the superblock of an ext2, ext3, ext4 or XFS file system, and grows one.

use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::partition::{LoopDevice, run};

/// The properties of a file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSystem {
    /// The file system's id, as printed by `blkid`.
    pub uuid: String,
    /// The size of the part of its device that it uses, in bytes.
    pub bytes: u64,
    /// True if its journal must be replayed: it is mounted for writing, or was when the machine lost power or was
    /// hibernated. The superblock of XFS does not show this.
    pub is_dirty: bool,
}

impl FileSystem {
    /// Reads the superblock on the device or in the file at `path`. Returns `None` unless it is ext2, ext3 or ext4.
    ///
    /// # Errors
    /// I/O errors of reading it.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        Ok(Self::read_with_kind(path)?.filter(|(_, kind)| *kind == Kind::Ext).map(|(found, _)| found))
    }

    /// Like [`FileSystem::read`], but also accepts XFS.
    pub(super) fn read_with_kind(path: &Path) -> io::Result<Option<(Self, Kind)>> {
        let mut blocks = [[0; 1024]; 2];
        match File::open(path)?.read_exact_at(blocks.as_flattened_mut(), 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            read => {
                read.map(|()| parse_xfs(&blocks[0]).zip(Some(Kind::Xfs)).or(parse(&blocks[1]).zip(Some(Kind::Ext))))
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Ext,
    /// Cannot be shrunk.
    Xfs,
}

/// Returns the label of an ext4 or XFS file system. It is empty for any other content.
///
/// # Errors
/// I/O errors of reading it.
pub fn label(device: &Path) -> io::Result<Vec<u8>> {
    let (at, mut bytes) = match FileSystem::read_with_kind(device)? {
        Some((_, Kind::Ext)) => (1024 + 120, vec![0; 16]),
        Some((_, Kind::Xfs)) => (108, vec![0; 12]),
        None => return Ok(Vec::new()),
    };
    File::open(device)?.read_exact_at(&mut bytes, at)?;
    Ok(bytes.into_iter().take_while(|byte| *byte != 0).collect())
}

/// Lets the file system on `device`, which is mounted at `place`, use all of that device. Returns false if it did already.
///
/// # Errors
/// The error, as text. The file system stays usable.
pub fn grow(device: &Path, place: &Path) -> Result<bool, String> {
    /// A file system leaves out a last group that is too small for its metadata.
    const UNUSABLE: u64 = 8 << 20;
    let unread = |error| format!("cannot read {}: {error}", device.display());
    let size = File::open(device).and_then(|mut file| file.seek(SeekFrom::End(0))).map_err(unread)?;
    match FileSystem::read_with_kind(device).map_err(unread)?.ok_or("it is neither ext4 nor XFS")? {
        (found, _) if size < found.bytes + UNUSABLE => Ok(false),
        (_, Kind::Ext) => run("resize2fs", &[&device.to_string_lossy()], "").map(|_| true),
        (_, Kind::Xfs) => run("xfs_growfs", &[&place.to_string_lossy()], "").map(|_| true),
    }
}

/// Checks that the log of an XFS file system is empty. Otherwise, the kernel refuses to mount it from a read-only device.
pub(super) fn ensure_xfs_is_clean(device: &Path) -> Result<(), String> {
    const PLACE: &str = "/run/keymesh-root";
    fs::create_dir_all(PLACE).map_err(|error| format!("cannot create {PLACE}: {error}"))?;
    let read_only = LoopDevice::attach(&["-r"], device)?;
    run("mount", &["-t", "xfs", "-o", "ro", &read_only.path, PLACE], "")
        .map_err(|error| format!("the machine may have lost power or been hibernated, because {error}"))?;
    run("umount", &[PLACE], "").map(drop)
}

/// Parses the fields of `struct xfs_dsb` in Linux.
fn parse_xfs(block: &[u8; 1024]) -> Option<FileSystem> {
    let block_bytes = u32::from_be_bytes(*block.strip_prefix(b"XFSB")?.first_chunk()?);
    let bytes = u64::from_be_bytes(*block[8..].first_chunk()?).checked_mul(block_bytes.into())?;
    Some(FileSystem { uuid: uuid_text(block[32..].first_chunk()?), bytes, is_dirty: false })
}

/// Returns an id as `blkid` prints it.
pub fn uuid_text(bytes: &[u8; 16]) -> String {
    let digits = data_encoding::HEXLOWER.encode(bytes);
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

/// Parses the fields of `struct ext4_super_block` in Linux.
fn parse(block: &[u8; 1024]) -> Option<FileSystem> {
    /// The journal has to be replayed.
    const RECOVER: u32 = 0x4;
    /// The number of blocks has more than 32 bits.
    const LARGE: u32 = 0x80;
    let number = |at: usize| u32::from_le_bytes(block[at..at + 4].try_into().expect("four bytes"));
    let features = number(96);
    let high = if features & LARGE == 0 { 0 } else { u64::from(number(336)) << 32 };
    let bytes = (high + u64::from(number(4))).checked_mul(1024_u64.checked_shl(number(24))?)?;
    let uuid = uuid_text(block[104..].first_chunk()?);
    (block[56..58] == [0x53, 0xef]).then_some(FileSystem { uuid, bytes, is_dirty: features & RECOVER != 0 })
}
