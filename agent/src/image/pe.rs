//! Reads programs for UEFI, in Microsoft's format PE32+: their sections, and the digest that firmware measures.

use std::borrow::Cow;
use std::ops::Range;

use sha2::{Digest as _, Sha384};

/// Maximum length of a section in memory.
const MAX_SECTION: usize = 1 << 30;

/// A program whose headers and sections are within its file.
pub(super) struct Program<'f> {
    file: &'f [u8],
    /// The start of the optional header.
    optional: usize,
    /// The length of all headers.
    headers: usize,
    /// The length of the signatures at the end of the file.
    signatures: usize,
    sections: Vec<Section<'f>>,
}

struct Section<'f> {
    name: &'f [u8],
    /// The length in memory.
    length: usize,
    stored: Range<usize>,
}

/// Offsets in the optional header.
const HEADERS_LENGTH: usize = 60;
const CHECKSUM: usize = 64;
const DIRECTORIES: usize = 108;
const SIGNATURES: usize = 144;

impl<'f> Program<'f> {
    pub fn parse(file: &'f [u8]) -> Option<Self> {
        let number = |at: usize, length: usize| {
            Some(file.get(at..at + length)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
        };
        let start = number(0x3c, 4)
            .filter(|start| file.starts_with(b"MZ") && file.get(*start..start + 4) == Some(b"PE\0\0"))?;
        let optional = start + 24;
        if number(optional, 2)? != 0x20b || number(optional + DIRECTORIES, 4)? < 5 {
            return None;
        }
        let table = optional + number(start + 20, 2)?;
        let section = |index: usize| {
            let at = table + 40 * index;
            let (length, size, from) = (number(at + 8, 4)?, number(at + 16, 4)?, number(at + 20, 4)?);
            let name = file.get(at..at + 8)?.split(|byte| *byte == 0).next()?;
            (length <= MAX_SECTION && from + size <= file.len()).then_some(Section {
                name,
                length,
                stored: from..from + size,
            })
        };
        let sections = (0..number(start + 6, 2)?).map(section).collect::<Option<_>>()?;
        let headers = number(optional + HEADERS_LENGTH, 4)?;
        let signatures = number(optional + SIGNATURES + 4, 4)?;
        let fits = (optional + SIGNATURES + 8..=file.len()).contains(&headers) && signatures <= file.len();
        fits.then_some(Self { file, optional, headers, signatures, sections })
    }

    /// Returns the content of a section as it is in memory.
    pub(crate) fn section(&self, name: &str) -> Option<Cow<'f, [u8]>> {
        let section = self.sections.iter().find(|section| section.name == name.as_bytes())?;
        let stored = &self.file[section.stored.clone()];
        Some(match stored.get(..section.length) {
            Some(content) => content.into(),
            None => [stored, &vec![0; section.length - stored.len()]].concat().into(),
        })
    }

    /// Returns the Authenticode digest, which covers everything but the checksum and the signatures.
    pub fn digest(&self) -> [u8; 48] {
        let (checksum, signatures) = (self.optional + CHECKSUM, self.optional + SIGNATURES);
        let mut sections: Vec<Range<usize>> = self.sections.iter().map(|section| section.stored.clone()).collect();
        sections.sort_by_key(|stored| stored.start);
        let covered = self.headers + sections.iter().map(Range::len).sum::<usize>();
        let headers = [0..checksum, checksum + 4..signatures, signatures + 8..self.headers];
        let mut hash = Sha384::new();
        for part in headers.into_iter().chain(sections) {
            hash.update(&self.file[part]);
        }
        hash.update(self.file.get(covered..self.file.len() - self.signatures).unwrap_or_default());
        hash.finalize().into()
    }
}
