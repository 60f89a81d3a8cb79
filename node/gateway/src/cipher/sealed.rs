//! Sealed data: what Kubernetes, Vault's transit engine and KMIP's Encrypt store.
//!
//! ```text
//! sealed  = 1 ‖ version (16) ‖ capsule (222) ‖ AES-256-GCM(K, nonce 0, additional data; data)
//! capsule = the item secret κ, sealed to the root for this key and version
//! κ       = HMAC-SHA-256(σ, "seal", 32 random bytes, context, additional data, data)
//! K       = HKDF-SHA-256(salt σ, secret κ, info ("keymesh sealed data v1", version, context))
//! ```
//!
//! σ is the version's value. A gateway that has it encrypts alone, and custodians open only the capsule. Anyone can create
//! capsules, because the root's public key is no secret, but without σ nobody can create data that a gateway accepts.
//!
//! κ also depends on the data, so a generator that repeats itself, as on a cloned machine, never encrypts different data
//! under one key.

use keymesh_wire::ids::VersionId;
use keymesh_wire::secret::{Secret32, SecretBytes};

use super::{TAG_BYTES, decrypt, derive, encrypt, mac};
use crate::service::Item;

/// The length of a capsule that contains an item secret.
pub(crate) const CAPSULE_BYTES: usize = 222;
/// The number of bytes by which sealing extends data.
pub(crate) const OVERHEAD_BYTES: usize = 1 + VersionId::LEN + CAPSULE_BYTES + TAG_BYTES;

const FORMAT: u8 = 1;
const INFO: &[u8] = b"keymesh sealed data v1";

/// The parts of sealed data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SealedData<'d> {
    /// The version of the key that encrypted it.
    pub version: VersionId,
    pub capsule: &'d [u8],
    ciphertext: &'d [u8],
}

impl<'d> SealedData<'d> {
    /// Separates the parts; `None` if these bytes are not sealed data.
    pub fn from_bytes(bytes: &'d [u8]) -> Option<Self> {
        let (&FORMAT, rest) = bytes.split_first()? else { return None };
        let (version, rest) = rest.split_first_chunk()?;
        let (capsule, ciphertext) = rest.split_at_checked(CAPSULE_BYTES)?;
        (ciphertext.len() >= TAG_BYTES).then_some(Self {
            version: VersionId::from_bytes(*version),
            capsule,
            ciphertext,
        })
    }

    /// Decrypts the data of `item`, whose context and additional data must be those of the encryption. `item_secret` is the
    /// content of the capsule. Returns `None` if anything differs.
    pub fn open(&self, value: &Secret32, item_secret: &[u8], item: &Item) -> Option<SecretBytes> {
        let key = data_key(value, item_secret, &self.version, &item.context);
        decrypt(key.expose_secret(), [0; 12], &item.additional, self.ciphertext)
    }
}

/// Encrypts an item under a version with this value. `random` are 32 new random bytes, and `capsule` seals the item secret
/// to the root.
///
/// # Errors
/// The error of `capsule`.
pub fn seal<E>(
    value: &Secret32,
    version: &VersionId,
    item: &Item,
    random: &[u8; 32],
    capsule: impl FnOnce(&[u8; 32]) -> Result<Vec<u8>, E>,
) -> Result<Vec<u8>, E> {
    let data = item.data.expose_secret();
    let parts: [&[u8]; 5] = [b"seal", random, &item.context, &item.additional, data];
    let item_secret = Secret32::build(|out| mac(value.expose_secret(), &parts, out));
    let capsule = capsule(item_secret.expose_secret())?;
    assert_eq!(capsule.len(), CAPSULE_BYTES, "a capsule of 32 bytes has one length");
    let key = data_key(value, item_secret.expose_secret(), version, &item.context);
    let ciphertext = encrypt(key.expose_secret(), [0; 12], &item.additional, data);
    Ok([&[FORMAT][..], version.as_bytes(), &capsule, &ciphertext].concat())
}

fn data_key(value: &Secret32, item_secret: &[u8], version: &VersionId, context: &[u8]) -> Secret32 {
    Secret32::build(|out| derive(value.expose_secret(), item_secret, &[INFO, version.as_bytes(), context], out))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    const VERSION: VersionId = VersionId::from_bytes([5; 16]);

    fn value(byte: u8) -> Secret32 {
        Secret32::build(|out| out.fill(byte))
    }

    fn item(context: &str, additional: &str, data: &[u8]) -> Item {
        let data = SecretBytes::from_vec(data.to_vec());
        Item { context: context.into(), additional: additional.into(), data }
    }

    /// Seals with a capsule that shows its content.
    fn sealed(value: &Secret32, item: &Item, random: u8) -> Vec<u8> {
        let capsule = |secret: &[u8; 32]| Ok::<_, Infallible>([secret.as_slice(), &[0; CAPSULE_BYTES - 32]].concat());
        let Ok(sealed) = seal(value, &VERSION, item, &[random; 32], capsule);
        sealed
    }

    fn opened(value: &Secret32, sealed: &[u8], item: &Item) -> Option<Vec<u8>> {
        let parts = SealedData::from_bytes(sealed)?;
        parts.open(value, &parts.capsule[..32], item).map(|data| data.expose_secret().to_vec())
    }

    #[test]
    fn sealed_data_opens_only_with_the_same_value_context_and_additional_data() {
        for data in [&b""[..], b"seed", &[7; 3000]] {
            let sealed = sealed(&value(1), &item("ctx", "aad", data), 9);
            assert_eq!(sealed.len(), data.len() + OVERHEAD_BYTES);
            assert_eq!(SealedData::from_bytes(&sealed).map(|parts| parts.version), Some(VERSION));
            assert_eq!(opened(&value(1), &sealed, &item("ctx", "aad", b"")).as_deref(), Some(data));
            assert_eq!(opened(&value(2), &sealed, &item("ctx", "aad", b"")), None);
            assert_eq!(opened(&value(1), &sealed, &item("ctxa", "ad", b"")), None);
            assert_eq!(opened(&value(1), &sealed, &item("ctx", "", b"")), None);
        }
    }

    #[test]
    fn no_altered_or_truncated_data_opens() {
        let plain = item("", "aad", b"seed");
        let sealed = sealed(&value(1), &plain, 9);
        // The rest of this capsule means nothing here. Custodians verify a real one as a whole.
        let unused = 1 + VersionId::LEN + 32..1 + VersionId::LEN + CAPSULE_BYTES;
        for bit in (0..sealed.len() * 8).filter(|bit| !unused.contains(&(bit / 8))) {
            let mut altered = sealed.clone();
            altered[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(opened(&value(1), &altered, &plain), None, "bit {bit}");
        }
        for len in 0..sealed.len() {
            assert_eq!(opened(&value(1), &sealed[..len], &plain), None, "{len} bytes");
        }
    }

    #[test]
    fn a_repeated_random_value_never_repeats_a_key_for_other_data() {
        let secret = |data: &[u8]| sealed(&value(1), &item("", "", data), 9)[17..49].to_vec();
        assert_eq!(secret(b"one"), secret(b"one"));
        assert_ne!(secret(b"one"), secret(b"two"));
    }
}
