//! Reads and writes GUID partition tables, to move one encrypted partition to a larger disk image.
//!
//! A table is used only if its checksums are valid. Partitions keep their number, type, id, name and flags, so that
//! boot loaders and `/etc/fstab` still find them. The format is defined in the UEFI specification, section 5.3. Other
//! kinds of tables are not supported.
//!
//! `sfdisk` cannot replace this, because it assumes sectors of 512 bytes in plain files, and continues with the
//! second copy of a damaged table.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// Possible sector sizes of disks.
const SECTORS: [u64; 2] = [512, 4096];

const MAGIC: &[u8] = b"EFI PART";

/// Maximum length of the list of partitions. Usual tables have 128 entries of 128 bytes.
const MAX_BYTES: u64 = 1 << 20;

/// Partitions start at multiples of this many bytes.
const ALIGNMENT: u64 = 1 << 20;

/// Types of partitions that can contain a Linux system, as stored on the disk.
const LINUX: [[u8; 16]; 3] = [
    // 4f68bce3-e8cd-4db1-96e7-fbcaf984b709, the root of an x86-64 system
    *b"\xe3\xbc\x68\x4f\xcd\xe8\xb1\x4d\x96\xe7\xfb\xca\xf9\x84\xb7\x09",
    // b921b045-1df0-41c3-af44-4c6f280d3fae, the root of an ARM64 system
    *b"\x45\xb0\x21\xb9\xf0\x1d\xc3\x41\xaf\x44\x4c\x6f\x28\x0d\x3f\xae",
    // 0fc63daf-8483-4772-8e79-3d69d8477de4, any Linux file system
    *b"\xaf\x3d\xc6\x0f\x83\x84\x72\x47\x8e\x79\x3d\x69\xd8\x47\x7d\xe4",
];

/// An error that prevents using a partition table.
#[derive(Debug, thiserror::Error)]
pub enum GptError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A checksum or length is invalid.
    #[error("its partition table is damaged: {0}; run `sgdisk --verify` for details")]
    Damaged(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partition {
    /// The number, starting at 1.
    pub number: u32,
    /// The start, in bytes.
    pub start: u64,
    /// The length, in bytes.
    pub length: u64,
    /// True if the type can contain a Linux system.
    pub is_linux: bool,
}

/// The partition table of a disk.
#[derive(Debug, Clone)]
pub struct Table {
    sector: u64,
    /// The header, without the unused rest of its sector.
    header: Vec<u8>,
    entries: Vec<u8>,
    entry_size: usize,
}

impl Table {
    /// Reads the table of `disk`. Returns `None` if there is none.
    ///
    /// # Errors
    /// [`GptError`].
    pub fn read(disk: &File) -> Result<Option<Self>, GptError> {
        for sector in SECTORS {
            let mut header = vec![0; 92];
            match disk.read_exact_at(&mut header, sector) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            }
            if header.starts_with(MAGIC) {
                return Self::parse(disk, sector, header).map(Some);
            }
        }
        Ok(None)
    }

    fn parse(disk: &File, sector: u64, mut header: Vec<u8>) -> Result<Self, GptError> {
        let size = u64::from(number32(&header, 12));
        if !(92..=sector).contains(&size) {
            return Err(GptError::Damaged("invalid header length"));
        }
        header.resize(size as usize, 0);
        disk.read_exact_at(&mut header, sector)?;
        let stored = number32(&header, 16);
        if stored != header_checksum(&header) {
            return Err(GptError::Damaged("invalid header checksum"));
        }
        let (count, entry_size) = (u64::from(number32(&header, 80)), u64::from(number32(&header, 84)));
        let length = count.checked_mul(entry_size).filter(|length| *length <= MAX_BYTES && entry_size >= 128);
        let length = length.ok_or(GptError::Damaged("invalid length of the partition list"))?;
        let mut entries = vec![0; length as usize];
        disk.read_exact_at(&mut entries, number64(&header, 72).saturating_mul(sector))?;
        if number32(&header, 88) != crc32(&entries) {
            return Err(GptError::Damaged("invalid checksum of the partition list"));
        }
        Ok(Self { sector, header, entries, entry_size: entry_size as usize })
    }

    /// Returns the partitions, by number.
    pub fn partitions(&self) -> Vec<Partition> {
        let entries = (1..).zip(self.entries.chunks_exact(self.entry_size));
        let used = entries.filter(|(_, entry)| entry[..16] != [0; 16]);
        let parse = |(number, entry): (u32, &[u8])| {
            let (first, last) = (number64(entry, 32), number64(entry, 40));
            let sectors = last.saturating_add(1).saturating_sub(first);
            Partition {
                number,
                start: first.saturating_mul(self.sector),
                length: sectors.saturating_mul(self.sector),
                is_linux: LINUX.iter().any(|kind| entry[..16] == *kind),
            }
        };
        used.map(parse).collect()
    }

    /// Returns the table as firmware measures it: the header, the number of partitions, and their entries.
    pub(super) fn measured(&self) -> Vec<u8> {
        let used: Vec<&[u8]> =
            self.entries.chunks_exact(self.entry_size).filter(|entry| entry[..16] != [0; 16]).collect();
        [&self.header[..92], &(used.len() as u64).to_le_bytes(), &used.concat()].concat()
    }

    /// Sets the length of partition `number`. The partition keeps its start if it is the last one, and moves behind all
    /// others if not. Returns its start and the disk size that this needs, in bytes.
    pub fn enlarge(&mut self, number: u32, length: u64) -> Option<(u64, u64)> {
        let all = self.partitions();
        let partition = *all.iter().find(|partition| partition.number == number)?;
        let end = all.iter().map(|partition| partition.start + partition.length).max()?;
        let is_last = partition.start + partition.length == end;
        let start = if is_last { partition.start } else { end.next_multiple_of(ALIGNMENT) };
        let entry = &mut self.entries[(number as usize - 1) * self.entry_size..][..self.entry_size];
        let (first, sectors) = (start / self.sector, length.div_ceil(self.sector));
        entry[32..40].copy_from_slice(&first.to_le_bytes());
        entry[40..48].copy_from_slice(&(first + sectors - 1).to_le_bytes());
        let disk = ((first + sectors + self.list_sectors() + 1) * self.sector).next_multiple_of(ALIGNMENT);
        Some((start, disk))
    }

    /// Writes both copies of the table to `disk`, which has `size` bytes, and updates the protective entry for older
    /// systems.
    ///
    /// # Errors
    /// I/O errors of writing.
    pub fn write(&self, disk: &File, size: u64) -> io::Result<()> {
        let (sectors, list) = (size / self.sector, self.list_sectors());
        let (front, back) = (1, sectors - 1);
        let front_list = number64(&self.header, 72);
        for (own, other, own_list) in [(back, front, back - list), (front, back, front_list)] {
            let mut header = self.header.clone();
            header[24..32].copy_from_slice(&own.to_le_bytes());
            header[32..40].copy_from_slice(&other.to_le_bytes());
            header[48..56].copy_from_slice(&(back - list - 1).to_le_bytes());
            header[72..80].copy_from_slice(&own_list.to_le_bytes());
            header[88..92].copy_from_slice(&crc32(&self.entries).to_le_bytes());
            let checksum = header_checksum(&header);
            header[16..20].copy_from_slice(&checksum.to_le_bytes());
            header.resize(self.sector as usize, 0);
            disk.write_all_at(&self.entries, own_list * self.sector)?;
            disk.write_all_at(&header, own * self.sector)?;
        }
        // One partition of this type covers the disk, so that programs that do not know GPT leave it alone.
        const PROTECTIVE: u8 = 0xee;
        let mut old = [0; 64];
        disk.read_exact_at(&mut old, 446)?;
        for entry in old.chunks_mut(16).filter(|entry| entry[4] == PROTECTIVE) {
            let covered = u32::try_from(sectors - 1).unwrap_or(u32::MAX);
            entry[12..].copy_from_slice(&covered.to_le_bytes());
        }
        disk.write_all_at(&old, 446)
    }

    fn list_sectors(&self) -> u64 {
        (self.entries.len() as u64).div_ceil(self.sector)
    }
}

/// Computes a header's checksum, in which its own field counts as zero.
fn header_checksum(header: &[u8]) -> u32 {
    let mut header = header.to_vec();
    header[16..20].fill(0);
    crc32(&header)
}

/// Computes CRC-32 as in Ethernet and zip. The input has only a few kilobytes, so a lookup table is not worth it.
fn crc32(bytes: &[u8]) -> u32 {
    let mut sum = u32::MAX;
    for byte in bytes {
        sum ^= u32::from(*byte);
        for _ in 0..8 {
            sum = (sum >> 1) ^ if sum & 1 == 0 { 0 } else { 0xedb8_8320 };
        }
    }
    !sum
}

fn number32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn number64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::device;

    /// Creates a table with partitions of this start, length and type (true for Linux).
    pub fn table(partitions: &[(u64, u64, bool)]) -> Table {
        let mut header = vec![0; 92];
        header[..8].copy_from_slice(MAGIC);
        for (at, value) in [(8, 0x1_0000_u32), (12, 92), (40, 34), (72, 2), (80, 128), (84, 128)] {
            header[at..at + 4].copy_from_slice(&value.to_le_bytes());
        }
        let mut entries = vec![0; 128 * 128];
        for (entry, (start, length, is_linux)) in entries.chunks_mut(128).zip(partitions) {
            entry[..16].copy_from_slice(if *is_linux { &LINUX[2] } else { &[7; 16] });
            entry[16..32].fill(9);
            entry[32..40].copy_from_slice(&(start / 512).to_le_bytes());
            entry[40..48].copy_from_slice(&((start + length) / 512 - 1).to_le_bytes());
        }
        Table { sector: 512, header, entries, entry_size: 128 }
    }

    #[test]
    fn a_written_table_can_be_read_and_blkid_accepts_both_copies() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("disk");
        let disk = File::options().read(true).write(true).create_new(true).open(&path).expect("a file");
        let size = 64 << 20;
        disk.set_len(size).expect("a size");
        assert!(Table::read(&disk).expect("read").is_none());
        // The protective entry for older systems, as partitioning programs write it.
        disk.write_all_at(&[0, 0, 2, 0, 0xee, 0xff, 0xff, 0xff, 1, 0, 0, 0, 1, 0, 0, 0], 446).expect("written");
        disk.write_all_at(&[0x55, 0xaa], 510).expect("written");
        let written = table(&[(1 << 20, 4 << 20, false), (5 << 20, 8 << 20, true)]);
        written.write(&disk, size).expect("written");
        let read = Table::read(&disk).expect("read").expect("a table");
        assert_eq!(read.partitions(), written.partitions());
        let found = || device::contents(&path).expect("read").expect("something");
        assert!(found().contains("gpt"));
        disk.write_all_at(&[0; 512], 512).expect("damaged");
        assert!(found().contains("gpt"));
        read.write(&disk, size).expect("written");
        disk.write_all_at(b"x", 1024 + 300).expect("damaged");
        assert!(matches!(Table::read(&disk), Err(GptError::Damaged(_))));
    }

    #[test]
    fn a_partition_grows_in_place_or_moves_behind_the_others() {
        let partitions = [(1 << 20, 4 << 20, true), (5 << 20, 8 << 20, true)];
        let mut last = table(&partitions);
        assert_eq!(last.enlarge(2, 40 << 20), Some((5 << 20, 46 << 20)));
        assert_eq!(last.partitions()[1].length, 40 << 20);
        let mut first = table(&partitions);
        assert_eq!(first.enlarge(1, 36 << 20), Some((13 << 20, 50 << 20)));
        assert_eq!(first.partitions()[0].start, 13 << 20);
        assert_eq!(first.partitions()[1], table(&partitions).partitions()[1]);
        assert_eq!(first.enlarge(3, 1), None);
    }
}
