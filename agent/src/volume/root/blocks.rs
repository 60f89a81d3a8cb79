//! The free blocks and the groups of an ext4 file system, as `dumpe2fs` prints them.

use std::ops::Range;
use std::path::Path;

use super::partition::run;

#[derive(Debug)]
pub(crate) struct Blocks {
    group_bytes: u64,
    group_inodes: u64,
    /// The unused bytes, in ascending order. No two ranges touch.
    free: Vec<Range<u64>>,
}

impl Blocks {
    /// Reads a file system. Its free blocks are reliable only if it was checked, and has not been mounted since.
    pub fn read(device: &Path) -> Result<Self, String> {
        Self::dump(&[&device.to_string_lossy()])
    }

    /// Reads only the sizes of the groups, which also works while the file system is in use.
    pub(crate) fn read_groups(device: &Path) -> Result<Self, String> {
        Self::dump(&["-h", &device.to_string_lossy()])
    }

    fn dump(arguments: &[&str]) -> Result<Self, String> {
        Self::parse(&run("dumpe2fs", arguments, "")?)
            .ok_or_else(|| "cannot understand what `dumpe2fs` prints".to_owned())
    }

    fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        let (block, mut free) = (field("Block size:")?, Vec::<Range<u64>>::new());
        // The line without an indent has their number.
        let lists = text.lines().filter_map(|line| line.strip_prefix("  Free blocks:"));
        for item in lists.flat_map(|list| list.split(',')).map(str::trim).filter(|item| !item.is_empty()) {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            let range = first.parse::<u64>().ok()? * block..(last.parse::<u64>().ok()? + 1) * block;
            match free.last_mut() {
                Some(previous) if previous.end > range.start => return None,
                Some(previous) if previous.end == range.start => previous.end = range.end,
                _ => free.push(range),
            }
        }
        Some(Self { group_bytes: field("Blocks per group:")? * block, group_inodes: field("Inodes per group:")?, free })
    }

    /// Returns the free parts of an area, reduced to multiples of `unit`.
    pub(crate) fn free_in(&self, area: Range<u64>, unit: u64) -> impl Iterator<Item = Range<u64>> {
        let reduced = move |free: &Range<u64>| {
            free.start.max(area.start).next_multiple_of(unit)..free.end.min(area.end) / unit * unit
        };
        self.free.iter().map(reduced).filter(|part| !part.is_empty())
    }

    /// Returns the highest inode that certainly keeps its number if the file system shrinks to `bytes`.
    pub(crate) fn last_inode_within(&self, bytes: u64) -> u64 {
        bytes / self.group_bytes * self.group_inodes
    }
}
