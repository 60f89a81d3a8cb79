//! Searches a whole device for data, although its start has no signature.
//!
//! A lost partition table or a discard leaves the start blank and the data intact. Any byte other than zero counts as
//! data. Signatures only help to describe it.
//!
//! A small device is read completely. On a large one, the search reads about 200 MiB: both ends, the places where
//! partitions usually start and where file systems keep backup superblocks, and blocks at even distances.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{Probe, WITHOUT_SIGNATURE, signature};

const MIB: u64 = 1 << 20;

/// Signatures start at multiples of this many bytes.
pub(super) const SECTOR: usize = 512;

/// Size of the largest device that is read completely.
const SMALL: u64 = 256 * MIB;

/// Length of the area that is read at each end. Partition tables, RAID, ZFS and NTFS keep copies at the last one.
const END: u64 = 8 * MIB;

/// Length of a block of the search. It includes the superblock of btrfs, which is at 64 KiB.
const BLOCK: u64 = 68 * 1024;

/// A block is read at each MiB up to this one. That covers partitions behind `/boot`, the first mirror of a btrfs
/// superblock, and five backups of an ext4 superblock.
const ALIGNED: u64 = 1200;

/// Number of blocks that are read at even distances.
const SAMPLES: u64 = 1024;

/// The usual starts of a first partition: sector 63 in old tables, and 1 MiB.
const FIRST_PARTITIONS: [u64; 2] = [63 * SECTOR as u64, MIB];

/// Describes data on `device` at or behind the offset `from`, with its place. Returns `None` if the search finds none.
pub(super) fn find(device: &Path, from: u64) -> io::Result<Option<String>> {
    let mut file = File::open(device)?;
    let size = file.seek(SeekFrom::End(0))?;
    let (mut bytes, blank) = (vec![0; MIB as usize], vec![0; MIB as usize]);
    let mut first = None;
    for area in areas(from, size) {
        let bytes = &mut bytes[..(area.end - area.start) as usize];
        file.read_exact_at(bytes, area.start)?;
        if *bytes == blank[..bytes.len()] {
            continue;
        }
        let sectors = (area.start..).step_by(SECTOR).zip(bytes.chunks(SECTOR));
        for (at, sector) in sectors.filter(|(_, sector)| **sector != blank[..sector.len()]) {
            if first.is_none()
                && let Some(found) = lost_partition(device, from, at)
            {
                return Ok(Some(found));
            }
            first = first.or(Some(at));
            if let Some(what) = superblock(sector) {
                return Ok(Some(format!("{what} at byte {at}")));
            }
        }
    }
    Ok(first.map(|at| format!("{WITHOUT_SIGNATURE}, at byte {at}")))
}

/// Returns the areas to read, in order and without overlaps. None is longer than 1 MiB.
pub(super) fn areas(from: u64, size: u64) -> Vec<Range<u64>> {
    let front = if size <= SMALL { 0..size } else { from..from + END };
    let mut wanted = vec![front, size.saturating_sub(END)..size];
    let samples = (0..SAMPLES).map(|number| size / SAMPLES * number);
    wanted.extend((0..ALIGNED).map(|number| number * MIB).chain(samples).map(|at| at..at + BLOCK));
    // XFS has a superblock at each quarter, or at each TiB, and btrfs has one at 256 GiB. A partition shifts them.
    let copies = [size / 4, size / 2, size / 4 * 3, 1 << 40, 1 << 38];
    wanted.extend(copies.map(|at| at.saturating_sub(2 * MIB)..at + 2 * MIB));
    wanted.sort_unstable_by_key(|area| area.start);
    let (mut areas, mut done) = (Vec::new(), from);
    for area in wanted {
        let start = done.max(area.start - area.start % SECTOR as u64);
        let end = area.end.next_multiple_of(SECTOR as u64).min(size);
        areas.extend((start..end).step_by(MIB as usize).map(|at| at..end.min(at + MIB)));
        done = done.max(end);
    }
    areas
}

/// Describes what `blkid` finds where a partition could start, if the first data is at `data`.
fn lost_partition(device: &Path, from: u64, data: u64) -> Option<String> {
    let starts = FIRST_PARTITIONS.into_iter().chain([data - data % MIB]);
    starts.filter(|start| *start >= from).find_map(|start| match signature(device, start) {
        Probe::Found(what) => Some(format!("{what} at byte {start}")),
        Probe::Nothing | Probe::Unusable => None,
    })
}

/// Names the superblock, or the copy of one, that starts with this sector.
fn superblock(sector: &[u8]) -> Option<&'static str> {
    let has = |at: usize, magic: &[u8]| sector.get(at..at + magic.len()) == Some(magic);
    [
        (has(0, b"EFI PART"), "a copy of a partition table (gpt)"),
        (has(0, b"LUKS\xba\xbe") || has(0, b"SKUL\xba\xbe"), "the header of a LUKS volume"),
        (has(0, b"XFSB\0"), "a superblock of a file system (xfs)"),
        (has(64, b"_BHRfS_M"), "a superblock of a file system (btrfs)"),
        (has(3, b"NTFS    "), "a boot sector of a file system (ntfs)"),
        // This magic number has only two bytes, so check the upper bytes of the block size and the revision, too.
        (
            has(56, b"\x53\xef") && has(25, &[0; 3]) && has(77, &[0; 3]),
            "a superblock of a file system (ext2, ext3 or ext4)",
        ),
    ]
    .into_iter()
    .find_map(|(is_there, what)| is_there.then_some(what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_is_limited_and_covers_a_small_device_completely() {
        let total = |areas: &[Range<u64>]| areas.iter().map(|area| area.end - area.start).sum::<u64>();
        for size in [0, 1, 17 * MIB + 3, SMALL, SMALL + 512, 10 << 30, 64 << 40] {
            for from in [0, 16 * MIB] {
                let areas = areas(from, size);
                assert!(areas.is_sorted_by(|one, next| one.end <= next.start), "{size}");
                assert!(
                    areas.iter().all(|area| from <= area.start && area.end <= size.min(area.start + MIB)),
                    "{size}"
                );
                assert!(
                    total(&areas) <= SMALL && (size > SMALL || total(&areas) == size.saturating_sub(from)),
                    "{size}"
                );
            }
        }
    }

    #[test]
    fn finds_single_superblocks_and_large_areas_of_data_on_a_large_device() {
        const SIZE: u64 = 300 << 30;
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("disk");
        let found = |at: u64, bytes: &[u8]| {
            let file = File::create(&path).expect("a file");
            file.set_len(SIZE).and_then(|()| file.write_all_at(bytes, at)).expect("written");
            find(&path, 0).expect("read")
        };
        assert_eq!(found(0, &[0]), None);
        for (start, at, magic, kind) in [
            (SIZE - 4096, 0, &b"EFI PART"[..], "gpt"),
            (64 * MIB, 64, b"_BHRfS_M", "btrfs"),
            ((256 << 30) + MIB, 64, b"_BHRfS_M", "btrfs"),
            (SIZE / 4 + 3 * MIB / 4, 0, b"XFSB", "xfs"),
            (3 * 128 * MIB + 63 * 512, 56, b"\x53\xef", "ext4"),
            (SIZE / SAMPLES * 777, 100, b"rows", WITHOUT_SIGNATURE),
        ] {
            let found = found(start + at, magic).unwrap_or_default();
            assert!(found.contains(kind) && found.ends_with(&format!(" {start}")), "{kind} at {start}: {found}");
        }
    }
}
