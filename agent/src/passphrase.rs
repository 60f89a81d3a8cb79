//! A data key as text, for prompts that accept only text.
//!
//! Boot programs prompt for a passphrase, which is a line of text. Volumes that they open therefore have two key slots:
//! one for the data key's bytes, and one for the same key in base64. The text is the same secret and equally strong. It
//! exists only in locked memory (I10).

use data_encoding::BASE64URL_NOPAD;
use keymesh_client::data_key::DataKey;
use keymesh_wire::secret::{Secret64, SecretBytes, wipe_deep_stack_after};
use sha2::{Digest as _, Sha256};

/// Number of key bytes whose text fills one piece of locked memory: 48 bytes become 64 characters.
const PIECE: usize = 48;

/// A data key as text, in one or two pieces that are written in order.
pub struct Passphrase {
    pieces: Vec<(Secret64, usize)>,
}

impl Passphrase {
    /// Encodes `key` as base64url without padding, which has 43 or 86 characters.
    pub fn of(key: &DataKey) -> Self {
        let piece = |bytes: &[u8]| {
            let len = BASE64URL_NOPAD.encode_len(bytes.len());
            (Secret64::build(|out| BASE64URL_NOPAD.encode_mut(bytes, &mut out[..len])), len)
        };
        Self { pieces: key.expose_secret().chunks(PIECE).map(piece).collect() }
    }

    /// Uses this text unchanged.
    pub fn from_text(text: &SecretBytes) -> Self {
        let piece = |text: &[u8]| {
            let fill = |out: &mut [u8; 64]| {
                out.fill(0);
                out[..text.len()].copy_from_slice(text);
            };
            (Secret64::build(fill), text.len())
        };
        Self { pieces: text.expose_secret().chunks(64).map(piece).collect() }
    }

    /// Returns a hash by which the text can be recognised after it was wiped.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        wipe_deep_stack_after(|| self.expose_secret().fold(Sha256::new(), Sha256::chain_update).finalize().into())
    }

    /// Returns the pieces of the text in order. The caller is responsible for every copy.
    pub fn expose_secret(&self) -> impl Iterator<Item = &[u8]> {
        self.pieces.iter().map(|(letters, len)| &letters.expose_secret()[..*len])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_pieces_are_the_base64_of_the_whole_key() {
        for len in [32, 64] {
            let bytes: Vec<u8> = (0..len).map(|byte| byte * 3).collect();
            let key = DataKey::new(&SecretBytes::from_vec(bytes.clone())).expect("a key");
            let text = Passphrase::of(&key).expose_secret().collect::<Vec<_>>().concat();
            assert_eq!(String::from_utf8(text), Ok(BASE64URL_NOPAD.encode(&bytes)));
        }
    }
}
