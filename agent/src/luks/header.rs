//! Reads a LUKS2 header from the disk: its key slots, its tokens, and the space for more.
//!
//! It does not use `cryptsetup`, so the result does not depend on a version, and reading takes a fraction of a
//! millisecond for each of many devices. Like `cryptsetup`, it uses the newer copy of the metadata whose checksum is
//! valid. The format is defined in `lib/luks2/luks2.h` in cryptsetup's sources. Only `cryptsetup` creates and changes headers,
//! with [one exception](super::reencryption).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::marks::{Purpose, RECOVERY_ROUNDS};
use super::reencryption::Reencryption;

/// Size of the binary part of a header, which precedes its JSON.
const BINARY: usize = 4096;

/// The magic numbers of the first and the second copy.
const MAGICS: [&[u8; 6]; 2] = [b"LUKS\xba\xbe", b"SKUL\xba\xbe"];

/// Sizes of one copy as powers of two, from 16 KiB to 4 MiB. The second copy starts where the first ends.
const SIZES: std::ops::RangeInclusive<u32> = 14..=22;

/// Key slots and tokens are numbered from 0 to 31.
const MAX_NUMBERS: u8 = 32;

/// An error that prevents reading a header.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("is not a LUKS volume; if it was one, do not format it, and try `keymesh-agent volume header restore`")]
    NotLuks,
    /// LUKS1 headers cannot contain tokens.
    #[error(
        "is a LUKS1 volume, which cannot hold tokens; close it, back up its header, and run `cryptsetup convert --type luks2`"
    )]
    Luks1,
    /// Both copies are damaged.
    #[error(
        "has two damaged copies of its LUKS2 header ({0}); do not format it. `keymesh-agent volume header restore` \
         rebuilds the header if the mesh has a copy, and `cryptsetup luksHeaderRestore` restores a backup of your own"
    )]
    Damaged(String),
}

/// A header's metadata.
#[derive(Debug, Clone, PartialEq)]
pub struct Header {
    /// The volume's id, as printed by `blkid` and used in `/etc/crypttab`.
    pub uuid: String,
    /// The used key slots, by number.
    pub slots: BTreeMap<u8, KeySlot>,
    pub tokens: BTreeMap<u8, Value>,
    /// Start of the data, in bytes from the start of the device; 0 if the data is on another device.
    pub data_offset: u64,
    /// Bytes that are not encrypted yet, if a file system is being encrypted in place.
    pub unencrypted: u64,
    /// Features that a program must support before it may change the volume, such as an unfinished re-encryption.
    pub requirements: Vec<String>,
    /// Present while the data changes to a new key. Each passphrase then needs two key slots.
    pub reencryption: Option<Reencryption>,
    /// Free space for the JSON, in bytes.
    pub token_room: usize,
    /// Number of key slots that can be added.
    pub slot_room: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySlot {
    /// The key derivation, such as `argon2id`; empty for slots of other types.
    pub derivation: String,
    /// True if deriving the key takes milliseconds, which is enough for random keys.
    pub is_quick: bool,
    /// True if `cryptsetup` tries this slot before others.
    pub is_preferred: bool,
    /// The purpose for which the agent added the slot, if it has a mark.
    pub purpose: Option<Purpose>,
    /// Offset and length of the slot's area.
    area: (u64, u64),
}

impl Header {
    /// Reads the header of the device or file at `path`.
    ///
    /// # Errors
    /// [`HeaderError`].
    pub fn read(path: &Path) -> Result<Self, HeaderError> {
        Metadata::newest(path)?.parse()
    }

    /// Returns the lowest free key slot number.
    pub(crate) fn free_slot(&self) -> Option<u8> {
        (0..MAX_NUMBERS).find(|number| !self.slots.contains_key(number))
    }

    /// Returns the lowest free token number.
    pub(crate) fn free_token(&self) -> Option<u8> {
        (0..MAX_NUMBERS).find(|number| !self.tokens.contains_key(number))
    }

    /// Returns the length of the used part of the header, in bytes from its start.
    pub fn used(&self) -> u64 {
        self.slots.values().map(|slot| slot.area.0 + slot.area.1).max().unwrap_or_default()
    }

    /// Returns the tokens of one type, with their numbers.
    pub fn tokens_of(&self, kind: &str) -> impl Iterator<Item = (u8, &Value)> {
        let is = move |token: &Value| token.get("type").is_some_and(|found| found == kind);
        self.tokens.iter().filter(move |(_, token)| is(token)).map(|(number, token)| (*number, token))
    }
}

/// Returns the existing key slots that a token names. `cryptsetup` deletes removed slots from every token.
pub(crate) fn slots_of(token: &Value) -> Vec<u8> {
    let named = token.get("keyslots").and_then(Value::as_array).into_iter().flatten();
    named.filter_map(|slot| slot.as_str()?.parse().ok()).collect()
}

/// One of the two copies of a header, with a valid checksum.
pub(super) struct Metadata {
    size: u64,
    sequence: u64,
    pub(super) uuid: String,
    pub(super) label: String,
    binary: Vec<u8>,
    json: Vec<u8>,
}

impl Metadata {
    /// Reads the newer copy whose checksum is valid.
    pub(super) fn newest(path: &Path) -> Result<Self, HeaderError> {
        let mut file = File::open(path)?;
        let first = match Self::read(&mut file, 0) {
            Err(error @ (HeaderError::Luks1 | HeaderError::Io(_))) => return Err(error),
            first => first,
        };
        let second = match &first {
            Ok(first) => Self::read(&mut file, first.size),
            // If the first copy is damaged, its size is unknown, so try all possible positions.
            Err(_) => SIZES
                .map(|bits| Self::read(&mut file, 1 << bits))
                .min_by_key(|copy| (copy.is_err(), !matches!(copy, Err(HeaderError::Damaged(_)))))
                .unwrap_or(Err(HeaderError::NotLuks)),
        };
        Ok(match (first, second) {
            (Ok(first), Ok(second)) if second.sequence > first.sequence => second,
            (Ok(first), _) => first,
            (Err(_), Ok(second)) => second,
            (Err(HeaderError::NotLuks), Err(error @ HeaderError::Damaged(_))) | (Err(error), Err(_)) => {
                return Err(error);
            }
        })
    }

    fn read(file: &mut File, at: u64) -> Result<Self, HeaderError> {
        let mut bytes = vec![0; BINARY];
        file.seek(SeekFrom::Start(at))?;
        match file.read_exact(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(HeaderError::NotLuks),
            read => read?,
        }
        if !bytes.starts_with(MAGICS[usize::from(at > 0)]) {
            return Err(HeaderError::NotLuks);
        }
        match u16::from_be_bytes(field(&bytes, 6)) {
            1 if at == 0 => return Err(HeaderError::Luks1),
            2 => {}
            other => return Err(HeaderError::Damaged(format!("version {other}"))),
        }
        let (size, sequence) = (u64::from_be_bytes(field(&bytes, 8)), u64::from_be_bytes(field(&bytes, 16)));
        if !SIZES.map(|bits| 1 << bits).any(|possible: u64| possible == size) {
            return Err(HeaderError::Damaged(format!("size {size}")));
        }
        let uuid = text(&bytes[168..208]);
        let algorithm = text(&bytes[72..104]);
        if algorithm != "sha256" {
            return Err(HeaderError::Damaged(format!("checksum `{algorithm}`")));
        }
        let checksum: [u8; 32] = field(&bytes, 448);
        bytes[448..512].fill(0);
        file.take(size - BINARY as u64).read_to_end(&mut bytes)?;
        if bytes.len() as u64 != size || Sha256::digest(&bytes)[..] != checksum {
            return Err(HeaderError::Damaged("invalid checksum".to_owned()));
        }
        let json = bytes.split_off(BINARY);
        Ok(Self { size, sequence, uuid, label: text(&bytes[24..72]), binary: bytes, json })
    }

    /// Replaces both copies by their successors, sequentially. `json` must not be longer than the present one.
    pub(super) fn write(&self, path: &Path, json: &Value) -> io::Result<()> {
        let file = File::options().write(true).open(path)?;
        let mut bytes = [self.binary.clone(), serde_json::to_vec(json)?].concat();
        bytes.resize(BINARY + self.json.len(), 0);
        bytes[16..24].copy_from_slice(&(self.sequence + 1).to_be_bytes());
        for (at, magic) in [0, self.size].into_iter().zip(MAGICS) {
            bytes[..6].copy_from_slice(magic);
            bytes[256..264].copy_from_slice(&at.to_be_bytes());
            bytes[448..512].fill(0);
            let checksum = Sha256::digest(&bytes);
            bytes[448..480].copy_from_slice(&checksum);
            file.write_all_at(&bytes, at)?;
            file.sync_data()?;
        }
        Ok(())
    }

    pub(super) fn json(&self) -> Result<Value, HeaderError> {
        serde_json::from_slice(&self.json[..self.json_length()])
            .map_err(|error| HeaderError::Damaged(error.to_string()))
    }

    fn json_length(&self) -> usize {
        self.json.iter().position(|byte| *byte == 0).unwrap_or(self.json.len())
    }

    fn parse(self) -> Result<Header, HeaderError> {
        let (json, end) = (self.json()?, self.json_length());
        let slots = numbered(&json["keyslots"]).map(|(number, slot)| (number, KeySlot::parse(slot))).collect();
        let offsets = json["segments"].as_object().into_iter().flatten().map(|(_, segment)| number(&segment["offset"]));
        let plain = json["segments"].as_object().into_iter().flatten().map(|(_, segment)| segment);
        let plain = plain.filter(|segment| segment["type"] == "linear" && segment.get("flags").is_none());
        let mandatory = json["config"]["requirements"]["mandatory"].as_array().into_iter().flatten();
        let area = (2 * self.size, 2 * self.size + number(&json["config"]["keyslots_size"]));
        Ok(Header {
            uuid: self.uuid,
            slot_room: slot_room(&slots, area),
            slots,
            tokens: numbered(&json["tokens"]).map(|(number, token)| (number, token.clone())).collect(),
            data_offset: offsets.min().unwrap_or_default(),
            unencrypted: plain.map(|segment| number(&segment["size"])).sum(),
            requirements: mandatory.filter_map(|name| name.as_str().map(str::to_owned)).collect(),
            reencryption: Reencryption::of(&json),
            token_room: (self.json.len() - end).saturating_sub(1),
        })
    }
}

impl KeySlot {
    fn parse(slot: &Value) -> Self {
        let derivation = slot["kdf"]["type"].as_str().unwrap_or_default().to_owned();
        let rounds = slot["kdf"]["iterations"].as_u64();
        Self {
            is_quick: derivation == "pbkdf2" && rounds.is_some_and(|rounds| rounds <= RECOVERY_ROUNDS),
            derivation,
            is_preferred: slot["priority"] == 2,
            purpose: Purpose::of(slot),
            area: (number(&slot["area"]["offset"]), number(&slot["area"]["size"])),
        }
    }
}

/// Returns how many more slots fit between `from` and `to`, limited by free numbers and by the gaps between existing
/// areas.
fn slot_room(slots: &BTreeMap<u8, KeySlot>, (from, to): (u64, u64)) -> usize {
    let numbers = usize::from(MAX_NUMBERS).saturating_sub(slots.len());
    let Some(size) = slots.values().map(|slot| slot.area.1).filter(|size| *size > 0).min() else { return numbers };
    let mut areas: Vec<_> = slots.values().map(|slot| slot.area).chain([(to, 0)]).collect();
    areas.sort_unstable();
    let (mut free, mut end) = (0, from);
    for (at, length) in areas {
        free += at.saturating_sub(end) / size;
        end = end.max(at + length);
    }
    numbers.min(usize::try_from(free).unwrap_or(usize::MAX))
}

fn numbered(json: &Value) -> impl Iterator<Item = (u8, &Value)> {
    json.as_object().into_iter().flatten().filter_map(|(number, value)| Some((number.parse().ok()?, value)))
}

/// Parses a number that the format stores as a string, because it can exceed a JSON number.
pub(super) fn number(json: &Value) -> u64 {
    json.as_str().and_then(|digits| digits.parse().ok()).unwrap_or_default()
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a field of this length")
}

fn text(bytes: &[u8]) -> String {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    String::from_utf8_lossy(&bytes[..end]).into_owned()
}

#[cfg(test)]
#[path = "header_tests.rs"]
mod tests;
