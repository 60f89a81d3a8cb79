//! Distinguishes zeros, random bytes and other data, sector by sector.
//!
//! The unwritten blocks of an encrypted cloud disk read as random bytes, and so does a volume without its header. No test
//! can distinguish these two. Headers and superblocks are never random, because most of their fields are small numbers. A
//! signature in a random sector is therefore chance: one random disk in 65,536 has the magic number of ext4.
//!
//! No cloud's API shows all earlier attachments of a disk either. So the agent formats random bytes only if the user
//! declares the disk new with `--new-disk`, and only until it has first completed that disk.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::remains::{SECTOR, areas};

/// A random sector has 221 different values on average, with a standard deviation below 5.
const MIN_VALUES: usize = 170;

/// A value occurs twice in a random sector on average. One sector in 10^16 has a value that occurs more often than this.
const MAX_REPEATS: u16 = 24;

/// The kind of bytes in a part of a device. Each is more likely to be in use than the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fill {
    Zeros,
    Random,
    /// Some sectors have zeros and the others random bytes, as in a partly used volume without its header.
    Mixed,
    /// At least one sector has something else.
    Data,
}

impl Fill {
    /// Examines the sectors in `range` that the search for data reads.
    ///
    /// # Errors
    /// I/O errors of reading the device.
    pub fn of(device: &Path, range: Range<u64>) -> io::Result<Self> {
        let mut file = File::open(device)?;
        let (end, mut found) = (file.seek(SeekFrom::End(0))?.min(range.end), None);
        let mut bytes = Vec::new();
        for area in areas(range.start, end) {
            bytes.resize((area.end - area.start) as usize, 0);
            file.read_exact_at(&mut bytes, area.start)?;
            found = bytes.chunks(SECTOR).map(Self::of_sector).chain(found).reduce(Self::with);
            if found == Some(Self::Data) {
                break;
            }
        }
        Ok(found.unwrap_or(Self::Zeros))
    }

    /// Returns the kind of both parts together.
    pub(crate) fn with(self, other: Self) -> Self {
        match (self, other) {
            (Self::Data, _) | (_, Self::Data) => Self::Data,
            _ if self == other => self,
            _ => Self::Mixed,
        }
    }

    fn of_sector(sector: &[u8]) -> Self {
        if *sector == [0; SECTOR][..sector.len()] {
            return Self::Zeros;
        }
        let (mut counts, mut values) = ([0; 256], 0);
        for byte in sector {
            let count = &mut counts[*byte as usize];
            values += (*count == 0) as usize;
            *count += 1;
            if *count > MAX_REPEATS {
                return Self::Data;
            }
        }
        if values >= MIN_VALUES { Self::Random } else { Self::Data }
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn one_structured_sector_among_random_ones_is_data() {
        let (folder, mut random) = (tempfile::tempdir().expect("a folder"), vec![0; 2 << 20]);
        ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut random);
        let fill = |at: usize, bytes: &[u8]| {
            let (path, mut content) = (folder.path().join("disk"), random.clone());
            content[at..at + bytes.len()].copy_from_slice(bytes);
            std::fs::write(&path, content).expect("written");
            Fill::of(&path, 0..u64::MAX).expect("read")
        };
        assert_eq!(fill(1080, b"\x53\xef"), Fill::Random, "the magic number of ext4, by chance");
        assert_eq!(fill(0, &[0; 4096]), Fill::Mixed);
        assert_eq!(fill(0, &vec![0; 2 << 20]), Fill::Zeros);
        assert_eq!(fill(1 << 20, &[0; 40]), Fill::Data);
        let base64 = data_encoding::BASE64.encode(&random[..384]);
        assert_eq!(fill(512, base64.as_bytes()), Fill::Data);
    }
}
