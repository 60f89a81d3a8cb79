//! Data of external key stores: the ciphertext is as long as the data, and everything else has a fixed size.
//!
//! ```text
//! metadata (20) = 1 ‖ first 4 bytes of the version ‖ selector, 15 random bytes
//! K ‖ K′        = HKDF-SHA-256(salt σ, secret Z, info input), 64 bytes
//! IV (12)       = first bytes of HMAC-SHA-256(K′, authenticated data, data)
//! tag (16)      = from AES-256-GCM(K, IV, authenticated data; data)
//! authenticated = length (2) ‖ additional data ‖ length (1) ‖ metadata
//! ```
//!
//! σ is the version's value, and Z what the custodians derive from the `input`, which names key, version and selector.

use keymesh_wire::gateway::SELECTOR_BYTES;
use keymesh_wire::ids::VersionId;
use keymesh_wire::secret::{Secret32, SecretBytes};

use super::{SyntheticNonceKeys, TAG_BYTES, decrypt, encrypt};
use crate::service::FixedSize;

/// The largest additional data, because its length has two bytes.
pub(crate) const ADDITIONAL_BYTES: usize = u16::MAX as usize;

const FORMAT: u8 = 1;
const VERSION_BYTES: usize = 4;

/// The random bytes that select one key of a version.
pub(crate) type Selector = [u8; SELECTOR_BYTES];

/// The content of the metadata: which key encrypted the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    version: [u8; VERSION_BYTES],
    pub selector: Selector,
}

impl Metadata {
    pub fn new(version: &VersionId, selector: Selector) -> Self {
        Self { version: start_of(version), selector }
    }

    /// Reads the metadata; `None` if it has another format.
    pub fn from_bytes(bytes: &[u8; 20]) -> Option<Self> {
        let (&FORMAT, rest) = bytes.split_first()? else { return None };
        let (version, selector) = rest.split_first_chunk()?;
        Some(Self { version: *version, selector: selector.try_into().ok()? })
    }

    /// Returns true if this version may have encrypted the data.
    pub(crate) fn is_of(&self, version: &VersionId) -> bool {
        self.version == start_of(version)
    }

    fn to_bytes(self) -> [u8; 20] {
        let mut bytes = [FORMAT; 20];
        bytes[1..=VERSION_BYTES].copy_from_slice(&self.version);
        bytes[1 + VERSION_BYTES..].copy_from_slice(&self.selector);
        bytes
    }
}

/// Returns the part of a version's id that the metadata contains.
fn start_of(version: &VersionId) -> [u8; VERSION_BYTES] {
    let [a, b, c, d, ..] = *version.as_bytes();
    [a, b, c, d]
}

/// The keys K and K′ of one selector.
#[derive(Debug)]
pub(crate) struct SelectedKey(SyntheticNonceKeys);

impl SelectedKey {
    /// Derives the keys from the version's value and from what custodians derived from `input`.
    pub fn new(value: &Secret32, derived: &[u8], input: &[u8]) -> Self {
        Self(SyntheticNonceKeys::derive(value.expose_secret(), derived, &[input]))
    }

    /// Encrypts data with at most [`ADDITIONAL_BYTES`] of additional data. `metadata` names this key.
    pub fn encrypt(&self, metadata: Metadata, additional: &[u8], data: &SecretBytes) -> FixedSize {
        let metadata = metadata.to_bytes();
        let authenticated = authenticated(additional, &metadata);
        let iv = self.0.nonce(&[&authenticated, data.expose_secret()]);
        let mut ciphertext = encrypt(self.0.encryption(), iv, &authenticated, data.expose_secret());
        let mut tag = [0; TAG_BYTES];
        tag.copy_from_slice(&ciphertext.split_off(data.len()));
        FixedSize { ciphertext, iv, tag, metadata }
    }

    /// Decrypts data; `None` if it was altered, or encrypted under another key.
    pub fn decrypt(&self, additional: &[u8], data: &FixedSize) -> Option<SecretBytes> {
        let authenticated = authenticated(additional, &data.metadata);
        let ciphertext = [data.ciphertext.as_slice(), &data.tag].concat();
        decrypt(self.0.encryption(), data.iv, &authenticated, &ciphertext)
    }
}

fn authenticated(additional: &[u8], metadata: &[u8; 20]) -> Vec<u8> {
    let len = u16::try_from(additional.len()).expect("callers limit the additional data");
    [&len.to_be_bytes()[..], additional, &[metadata.len() as u8], metadata].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: VersionId = VersionId::from_bytes([5; 16]);

    fn key(derived: u8) -> SelectedKey {
        SelectedKey::new(&Secret32::build(|out| out.fill(1)), &[derived; 64], b"input")
    }

    fn opened(key: &SelectedKey, additional: &[u8], data: &FixedSize) -> Option<Vec<u8>> {
        key.decrypt(additional, data).map(|data| data.expose_secret().to_vec())
    }

    #[test]
    fn data_opens_only_with_the_same_key_and_additional_data() {
        let metadata = Metadata::new(&VERSION, [7; SELECTOR_BYTES]);
        for plain in [&b""[..], b"data key", &[9; 4300]] {
            let data = key(2).encrypt(metadata, b"aad", &SecretBytes::from_vec(plain.to_vec()));
            assert_eq!(data.ciphertext.len(), plain.len());
            assert_eq!(Metadata::from_bytes(&data.metadata), Some(metadata));
            assert_eq!(opened(&key(2), b"aad", &data).as_deref(), Some(plain));
            assert_eq!(opened(&key(3), b"aad", &data), None);
            assert_eq!(opened(&key(2), b"aa", &data), None);
        }
        assert!(metadata.is_of(&VERSION) && !metadata.is_of(&VersionId::from_bytes([6; 16])));
    }

    #[test]
    fn no_altered_data_opens() {
        let plain = SecretBytes::from_vec(b"data key".to_vec());
        let data = key(2).encrypt(Metadata::new(&VERSION, [7; SELECTOR_BYTES]), b"", &plain);
        let parts = [data.ciphertext.len(), 12, 16, 20];
        for (part, len) in parts.into_iter().enumerate() {
            for bit in 0..len * 8 {
                let mut altered = data.clone();
                let bytes: [&mut [u8]; 4] =
                    [&mut altered.ciphertext, &mut altered.iv, &mut altered.tag, &mut altered.metadata];
                bytes.into_iter().nth(part).expect("a part")[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(opened(&key(2), b"", &altered), None, "part {part}, bit {bit}");
            }
        }
    }

    #[test]
    fn equal_selectors_never_repeat_an_iv_for_other_data() {
        let metadata = Metadata::new(&VERSION, [7; SELECTOR_BYTES]);
        let iv = |data: &[u8]| key(2).encrypt(metadata, b"", &SecretBytes::from_vec(data.to_vec())).iv;
        assert_ne!(iv(b"one"), iv(b"two"));
        assert_eq!(iv(b"one"), iv(b"one"));
    }
}
