//! The sealed record of an object: its exact name and the attributes of its protocol.
//!
//! ```text
//! sealed  = 1 ‖ version of the index key (16) ‖ nonce (12) ‖ AES-256-GCM(K, nonce, key id; record)
//! K ‖ K′  = HKDF-SHA-256(secret: the value of the index key, info ("keymesh attributes v1", key id)), 64 bytes
//! nonce   = first bytes of HMAC-SHA-256(K′, record)
//! ```
//!
//! Every gateway of a keyring can open its records and create new ones, and so can the thief of a former gateway. So a record
//! counts only if enough custodians return it ([`super::survey`]). Of several, the one that was written last counts. Times
//! that are far ahead of the clock do not matter, because only a thief writes them.

use std::fmt;
use std::sync::Arc;

use keymesh_wire::codec;
use keymesh_wire::gateway::{RECORD_FORMAT, index_version};
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::secret::Secret32;
use keymesh_wire::time::{Millis, WallTime};
use minicbor::{Decode, Encode};

use crate::cipher::{SyntheticNonceKeys, decrypt, encrypt};
use crate::service::{ATTRIBUTE_BYTES, OBJECT_NAME_BYTES};

const NONCE_BYTES: usize = 12;
const INFO: &[u8] = b"keymesh attributes v1";
/// The maximum size of an encoded record.
const RECORD_BYTES: usize = ATTRIBUTE_BYTES + OBJECT_NAME_BYTES + 128;
/// The maximum difference between the clocks of two gateways.
const MAX_SKEW: Millis = Millis::seconds(3600);

/// The record of an object.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Record {
    /// The object's exact name.
    #[n(0)]
    pub name: String,
    /// The signed time of the statement that set the record.
    #[n(1)]
    pub time: WallTime,
    /// The newest version of the object's value at that time.
    #[n(2)]
    pub version: VersionId,
    /// True if the object no longer exists for clients.
    #[n(3)]
    pub is_hidden: bool,
    #[n(4)]
    #[cbor(with = "minicbor::bytes")]
    pub attributes: Vec<u8>,
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record").field("time", &self.time).field("version", &self.version).finish_non_exhaustive()
    }
}

/// A version of a keyring's index key.
#[derive(Debug)]
pub(crate) struct IndexKey {
    pub version: VersionId,
    pub value: Arc<Secret32>,
}

impl Record {
    /// Encrypts the record of an object.
    pub fn seal(&self, key: &KeyId, index: &IndexKey) -> Vec<u8> {
        let plaintext = codec::encode(self);
        let keys = record_keys(index, key);
        let nonce = keys.nonce(&[&plaintext]);
        let ciphertext = encrypt(keys.encryption(), nonce, key.as_bytes(), &plaintext);
        [&[RECORD_FORMAT][..], index.version.as_bytes(), &nonce, &ciphertext].concat()
    }

    /// Decrypts the record of an object; `None` if it belongs to another object or was not made with this index key.
    pub fn open(sealed: &[u8], key: &KeyId, index: &IndexKey) -> Option<Self> {
        if index_version(sealed)? != index.version {
            return None;
        }
        let (nonce, ciphertext) = sealed.get(1 + VersionId::LEN..)?.split_first_chunk::<NONCE_BYTES>()?;
        let plaintext = decrypt(record_keys(index, key).encryption(), *nonce, key.as_bytes(), ciphertext)?;
        codec::decode(plaintext.expose_secret(), RECORD_BYTES).ok()
    }

    /// Returns the time at which the record was written; `None` if that is far ahead of the clock.
    pub fn written(&self, now: WallTime) -> Option<WallTime> {
        Some(self.time).filter(|time| *time <= now.plus(MAX_SKEW))
    }

    /// Returns the time for the next record of an object whose last one was written at `last`. It is later than that, even
    /// if this gateway's clock is behind.
    pub(crate) fn next_time(last: Option<WallTime>, now: WallTime) -> WallTime {
        last.map_or(now, |last| now.max(last.plus(Millis(1))))
    }
}

/// Returns the keys K and K′ of one object.
fn record_keys(index: &IndexKey, key: &KeyId) -> SyntheticNonceKeys {
    SyntheticNonceKeys::derive(&[], index.value.expose_secret(), &[INFO, key.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: KeyId = KeyId::from_bytes([1; 32]);

    fn index(byte: u8) -> IndexKey {
        IndexKey { version: VersionId::from_bytes([byte; 16]), value: Arc::new(Secret32::build(|out| out.fill(byte))) }
    }

    fn record(attributes: &[u8]) -> Record {
        Record {
            name: "Disk 1".to_owned(),
            time: WallTime(5),
            version: VersionId::from_bytes([3; 16]),
            is_hidden: false,
            attributes: attributes.to_vec(),
        }
    }

    #[test]
    fn a_record_opens_only_for_its_object_and_index_key() {
        for record in [record(b""), record(&[7; ATTRIBUTE_BYTES])] {
            let sealed = record.seal(&KEY, &index(2));
            assert_eq!(Record::open(&sealed, &KEY, &index(2)), Some(record));
            assert_eq!(index_version(&sealed), Some(index(2).version));
            assert_eq!(Record::open(&sealed, &KeyId::from_bytes([9; 32]), &index(2)), None);
            assert_eq!(Record::open(&sealed, &KEY, &index(4)), None);
            let false_key = IndexKey { version: index(2).version, value: index(4).value };
            assert_eq!(Record::open(&sealed, &KEY, &false_key), None);
        }
    }

    #[test]
    fn no_altered_or_truncated_record_opens() {
        let sealed = record(b"attributes").seal(&KEY, &index(2));
        for bit in 0..sealed.len() * 8 {
            let mut altered = sealed.clone();
            altered[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Record::open(&altered, &KEY, &index(2)), None, "bit {bit}");
        }
        for len in 0..sealed.len() {
            assert_eq!(Record::open(&sealed[..len], &KEY, &index(2)), None, "{len} bytes");
        }
    }

    #[test]
    fn the_next_record_is_later_unless_the_last_one_is_far_ahead_of_the_clock() {
        let next = |time: u64, now: u64| {
            let last = Record { time: WallTime(time), ..record(b"") };
            Record::next_time(last.written(WallTime(now)), WallTime(now)).0
        };
        assert_eq!((next(5, 9), next(9, 9), next(12, 9)), (9, 10, 13));
        assert_eq!((next(9 + MAX_SKEW.0, 9), next(10 + MAX_SKEW.0, 9), next(u64::MAX, 9)), (10 + MAX_SKEW.0, 9, 9));
    }

    #[test]
    fn the_largest_record_fits() {
        let largest = Record { name: "n".repeat(OBJECT_NAME_BYTES), ..record(&[7; ATTRIBUTE_BYTES]) };
        assert_eq!(Record::open(&largest.seal(&KEY, &index(2)), &KEY, &index(2)), Some(largest));
    }
}
