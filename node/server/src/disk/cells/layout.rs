//! The positions of cells in a document's file.
//!
//! A cell begins at a multiple of [`UNIT`] bytes and takes as many units as it needs:
//!
//! ```text
//! 2 bytes  marker
//! 2 bytes  length of the ciphertext, big-endian
//! 32 bytes SHA-256 of the ciphertext: its name and its checksum
//!          the ciphertext, zeros up to the end of the last unit
//! ```
//!
//! Units without a cell are zeros, so a file needs no index: [`scan`] finds every cell. Anything that is neither a
//! whole cell nor zeros is damaged, or was being written or erased when the power failed, and has to be overwritten.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use keymesh_wire::ids::BlobHash;

use super::medium::Medium;

/// The largest ciphertext in a cell, in bytes.
pub(crate) const LARGEST: usize = 512;
/// Bytes of a unit. One version of a key takes two or three units, including its frame.
pub(super) const UNIT: usize = 64;
/// Maximum number of bytes of a cell.
pub(super) const MAX_CELL: usize = (FRAME + LARGEST).next_multiple_of(UNIT);

const MARKER: [u8; 2] = [0xCE, 0x11];
const FRAME: usize = 2 + 2 + 32;
/// Bytes read at a time by [`scan`].
const WINDOW: usize = 1 << 20;

/// Adjacent units of a file that hold one cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    first: u32,
    units: u8,
}

impl Place {
    pub(super) fn offset(self) -> u64 {
        u64::from(self.first) * UNIT as u64
    }

    pub(super) fn len(self) -> usize {
        usize::from(self.units) * UNIT
    }
}

/// The cells of one file, and its free units.
#[derive(Debug, Default)]
pub(super) struct Places {
    cells: BTreeMap<BlobHash, Place>,
    /// Free places by their number of units, so that finding one needs no search.
    free: [Vec<u32>; MAX_CELL / UNIT + 1],
    /// The first unit after all cells and free places.
    end: u32,
}

impl Places {
    pub(super) fn get(&self, hash: &BlobHash) -> Option<Place> {
        self.cells.get(hash).copied()
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = BlobHash> {
        self.cells.keys().copied()
    }

    pub(super) fn insert(&mut self, hash: BlobHash, place: Place) {
        self.cells.insert(hash, place);
    }

    pub(super) fn remove(&mut self, hash: &BlobHash) -> Option<Place> {
        self.cells.remove(hash)
    }

    /// Reserves a place for a ciphertext of `len` bytes, at the end of the file if no free one is large enough. Returns
    /// `None` if the file has no unit numbers left.
    pub(super) fn take(&mut self, len: usize) -> Option<Place> {
        let units = (FRAME + len).div_ceil(UNIT);
        for size in units..self.free.len() {
            if let Some(first) = self.free[size].pop() {
                let used = units as u32;
                self.give_back(first + used..first + size as u32);
                return Some(Place { first, units: units as u8 });
            }
        }
        let first = self.end;
        self.end = first.checked_add(units as u32)?;
        Some(Place { first, units: units as u8 })
    }

    /// Marks units as free. They must contain zeros.
    pub(super) fn give_back(&mut self, units: Range<u32>) {
        let most = (self.free.len() - 1) as u32;
        let mut first = units.start;
        while first < units.end {
            let size = most.min(units.end - first);
            self.free[size as usize].push(first);
            first += size;
        }
    }

    pub(super) fn free(&mut self, place: Place) {
        self.give_back(place.first..place.first + u32::from(place.units));
    }
}

/// Returns the bytes of a cell, padded to the end of its last unit.
pub(super) fn encode(hash: &BlobHash, bytes: &[u8]) -> Vec<u8> {
    let mut cell = Vec::with_capacity((FRAME + bytes.len()).next_multiple_of(UNIT));
    cell.extend_from_slice(&MARKER);
    cell.extend_from_slice(&(bytes.len() as u16).to_be_bytes());
    cell.extend_from_slice(hash.as_bytes());
    cell.extend_from_slice(bytes);
    cell.resize(cell.len().next_multiple_of(UNIT), 0);
    cell
}

/// Returns the ciphertext of the cell at the start of `bytes`, if that cell is whole.
pub(super) fn decode(bytes: &[u8]) -> Option<(BlobHash, &[u8])> {
    let (marker, rest) = bytes.split_first_chunk::<2>()?;
    let (len, rest) = rest.split_first_chunk::<2>()?;
    let (name, rest) = rest.split_first_chunk::<32>()?;
    let len = usize::from(u16::from_be_bytes(*len));
    let ciphertext = rest.get(..len).filter(|_| *marker == MARKER && len <= LARGEST)?;
    let hash = BlobHash::from_bytes(*name);
    (BlobHash::of(ciphertext) == hash).then_some((hash, ciphertext))
}

/// The contents of a file.
#[derive(Debug, Default)]
pub(super) struct Scanned {
    pub(super) places: Places,
    /// Units that contain neither a whole cell nor zeros.
    pub(super) rubbish: Vec<Range<u32>>,
}

/// Reads a file from end to end.
pub(super) fn scan(medium: &dyn Medium) -> io::Result<Scanned> {
    let mut scanned = Scanned::default();
    let mut window = vec![0; WINDOW + MAX_CELL];
    let (mut unit, mut filled, mut at) = (0u32, 0, 0);
    let mut offset = 0;
    let mut free: Option<u32> = None;
    loop {
        // A cell may extend beyond the bytes read so far.
        if filled - at < MAX_CELL {
            window.copy_within(at..filled, 0);
            filled -= at;
            at = 0;
            let read = medium.read_at(&mut window[filled..], offset)?;
            offset += read as u64;
            filled += read;
            if filled == 0 {
                break;
            }
        }
        let rest = &window[at..filled];
        let cell = decode(rest).filter(|(hash, _)| !scanned.places.cells.contains_key(hash));
        let units = match cell {
            Some((hash, ciphertext)) => {
                let units = (FRAME + ciphertext.len()).div_ceil(UNIT);
                scanned.places.insert(hash, Place { first: unit, units: units as u8 });
                units
            }
            None => 1,
        };
        let is_blank = cell.is_none() && rest.iter().take(UNIT).all(|byte| *byte == 0);
        match (is_blank, free) {
            (true, None) => free = Some(unit),
            (false, Some(from)) => {
                scanned.places.give_back(from..unit);
                free = None;
            }
            (true, Some(_)) | (false, None) => {}
        }
        if cell.is_none() && !is_blank {
            match scanned.rubbish.last_mut() {
                Some(last) if last.end == unit => last.end += 1,
                _ => scanned.rubbish.push(unit..unit + 1),
            }
        }
        let too_long = || io::Error::new(io::ErrorKind::InvalidData, "the file is longer than a file of cells can be");
        unit = unit.checked_add(units as u32).ok_or_else(too_long)?;
        at = filled.min(at + units * UNIT);
    }
    // Blank units at the end are free, too.
    if let Some(from) = free {
        scanned.places.give_back(from..unit);
    }
    scanned.places.end = unit;
    Ok(scanned)
}
