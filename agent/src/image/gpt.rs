//! Reads and writes GUID partition tables, to move one encrypted partition to a larger disk image.
//!
//! A table is used only if its checksums are valid. Partitions keep their number, type, id, name and flags, so that
//! boot loaders and `/etc/fstab` still find them. The format is defined in the UEFI specification, section 5.3. Other
//! kinds of tables are not supported.
//!
//! `sfdisk` and `gptman::GPT` continue with the second copy of a damaged table, so this module reads the first one only.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use gptman::{GPTHeader, GPTPartitionEntry};

/// Possible sector sizes of disks.
const SECTORS: [u64; 2] = [512, 4096];

const MAGIC: &[u8] = b"EFI PART";

/// The sizes of the header and of a partition's entry, in bytes.
const HEADER_BYTES: usize = 92;
const ENTRY_BYTES: usize = 128;

/// Maximum number of entries. Usual tables have 128.
const MAX_ENTRIES: u32 = 8192;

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
    Damaged(String),
}

impl From<gptman::Error> for GptError {
    fn from(error: gptman::Error) -> Self {
        match error {
            gptman::Error::Io(error) => Self::Io(error),
            other => Self::Damaged(other.to_string()),
        }
    }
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
    header: GPTHeader,
    entries: Vec<GPTPartitionEntry>,
}

impl Table {
    /// Reads the table of `disk`. Returns `None` if there is none.
    ///
    /// # Errors
    /// [`GptError`].
    pub fn read(disk: &File) -> Result<Option<Self>, GptError> {
        for sector in SECTORS {
            let mut start = [0; MAGIC.len()];
            match disk.read_exact_at(&mut start, sector) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            }
            if start == MAGIC {
                return Self::parse(disk, sector).map(Some);
            }
        }
        Ok(None)
    }

    fn parse(mut disk: &File, sector: u64) -> Result<Self, GptError> {
        disk.seek(SeekFrom::Start(sector))?;
        let header = GPTHeader::read_from(&mut disk)?;
        // The library panics for other sizes, and allocates any number of entries.
        let is_usual = header.size_of_partition_entry as usize == ENTRY_BYTES
            && header.number_of_partition_entries <= MAX_ENTRIES
            && header.primary_lba == 1
            && header.partition_entry_lba.saturating_mul(sector) <= ALIGNMENT * 16;
        if !is_usual {
            return Err(GptError::Damaged("invalid place or length of the partition list".to_owned()));
        }
        Ok(Self { sector, entries: header.read_partitions(&mut disk, sector)?, header })
    }

    /// Returns the partitions, by number.
    pub(crate) fn partitions(&self) -> Vec<Partition> {
        let used = (1..).zip(&self.entries).filter(|(_, entry)| entry.is_used());
        used.map(|(number, entry)| Partition {
            number,
            start: entry.starting_lba.saturating_mul(self.sector),
            length: entry.ending_lba.saturating_add(1).saturating_sub(entry.starting_lba).saturating_mul(self.sector),
            is_linux: LINUX.contains(&entry.partition_type_guid),
        })
        .collect()
    }

    /// Returns the table as firmware measures it: the header, the number of partitions, and their entries.
    pub(super) fn measured(&self) -> Vec<u8> {
        let mut disk = io::Cursor::new(Vec::new());
        self.header.clone().write_into(&mut disk, self.sector, &self.entries).expect("memory accepts all bytes");
        let from = |sector: u64| disk.get_ref().get((sector * self.sector) as usize..).unwrap_or_default();
        let entries = from(self.header.partition_entry_lba).chunks(ENTRY_BYTES).zip(&self.entries);
        let used: Vec<&[u8]> = entries.filter(|(_, entry)| entry.is_used()).map(|(bytes, _)| bytes).collect();
        [&from(1)[..HEADER_BYTES], &(used.len() as u64).to_le_bytes(), &used.concat()].concat()
    }

    /// Sets the length of partition `number`. The partition keeps its start if it is the last one, and moves behind all
    /// others if not. Returns its start and the disk size that this needs, in bytes.
    pub fn enlarge(&mut self, number: u32, length: u64) -> Option<(u64, u64)> {
        let all = self.partitions();
        let partition = *all.iter().find(|partition| partition.number == number)?;
        let end = all.iter().map(|partition| partition.start + partition.length).max()?;
        let is_last = partition.start + partition.length == end;
        let start = if is_last { partition.start } else { end.next_multiple_of(ALIGNMENT) };
        let entry = &mut self.entries[number as usize - 1];
        let (first, sectors) = (start / self.sector, length.div_ceil(self.sector));
        (entry.starting_lba, entry.ending_lba) = (first, first + sectors - 1);
        let disk = ((first + sectors + self.list_sectors() + 1) * self.sector).next_multiple_of(ALIGNMENT);
        Some((start, disk))
    }

    /// Writes both copies of the table to `disk`, which has `size` bytes, and updates the protective entry for older
    /// systems.
    ///
    /// # Errors
    /// I/O errors of writing.
    pub fn write(&self, mut disk: &File, size: u64) -> io::Result<()> {
        let (sectors, list) = (size / self.sector, self.list_sectors());
        let (front, back) = (1, sectors - 1);
        for (own, other, own_list) in [(back, front, back - list), (front, back, self.header.partition_entry_lba)] {
            let mut header = GPTHeader {
                primary_lba: own,
                backup_lba: other,
                last_usable_lba: back - list - 1,
                partition_entry_lba: own_list,
                ..self.header.clone()
            };
            // The rest of the header's sector must be empty.
            disk.write_all_at(&vec![0; self.sector as usize], own * self.sector)?;
            header.write_into(&mut disk, self.sector, &self.entries).map_err(|error| match error {
                gptman::Error::Io(error) => error,
                other => io::Error::other(other),
            })?;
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
        ((self.entries.len() * ENTRY_BYTES) as u64).div_ceil(self.sector)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::device;

    /// Creates a table with partitions of this start, length and type (true for Linux).
    pub fn table(partitions: &[(u64, u64, bool)]) -> Table {
        let header = GPTHeader::new_from(&mut io::Cursor::new(vec![0; 1 << 16]), 512, [0; 16]).expect("a header");
        let mut entries = vec![GPTPartitionEntry::empty(); 128];
        for (entry, (start, length, is_linux)) in entries.iter_mut().zip(partitions) {
            entry.partition_type_guid = if *is_linux { LINUX[2] } else { [7; 16] };
            entry.unique_partition_guid = [9; 16];
            (entry.starting_lba, entry.ending_lba) = (start / 512, (start + length) / 512 - 1);
        }
        Table { sector: 512, header, entries }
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
        let mut stored = vec![0; 1024 + 2 * ENTRY_BYTES];
        disk.read_exact_at(&mut stored, 0).expect("read");
        assert_eq!(read.measured(), [&stored[512..][..HEADER_BYTES], &2_u64.to_le_bytes(), &stored[1024..]].concat());
        let found = || device::contents(&path).expect("read").expect("something");
        assert!(found().contains("gpt"));
        disk.write_all_at(&[0; 512], 512).expect("damaged");
        assert!(found().contains("gpt"));
        read.write(&disk, size).expect("written");
        disk.write_all_at(b"x", 1024 + 300).expect("damaged");
        assert!(matches!(Table::read(&disk), Err(GptError::Damaged(_))));
        read.write(&disk, size).expect("written");
        disk.write_all_at(b"x", 512 + 60).expect("damaged");
        assert!(matches!(Table::read(&disk), Err(GptError::Damaged(_))), "the second copy must not count");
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
