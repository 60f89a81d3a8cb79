//! Encryption of clients' data. Custodians take part in it, but never see the data.
//!
//! Every key that encrypts data follows from two secrets: the version's value, which only gateways of the client have, and
//! a value that the custodians release or derive for this data alone. The first one without the second opens nothing. The
//! second one without the first neither opens nor forges anything, so destroying a version's value destroys its data.
//!
//! [`sealed`] is for data whose ciphertext may grow, [`fixed`] for external key stores, whose fields have a fixed size.

pub mod fixed;
pub mod sealed;
#[cfg(test)]
mod traces;

use aes_gcm::aead::{Aead as _, KeyInit as _, Payload};
use aes_gcm::{Aes256Gcm, Nonce};
use hkdf::Hkdf;
use keymesh_wire::mac::hmac;
use keymesh_wire::secret::{Secret64, SecretBytes, wipe_stack_after};
use sha2::{Digest as _, Sha256};

/// The number of bytes by which AES-GCM extends data.
const TAG_BYTES: usize = 16;

/// Returns the SHA-256 of a secret, and wipes the copy that the hash keeps of its last block.
pub(crate) fn hash(secret: &[u8]) -> [u8; 32] {
    wipe_stack_after(|| Sha256::digest(secret).into())
}

/// Writes the HMAC-SHA-256 of `parts` to `out`. Each part is preceded by its length, so no two lists of parts are equal.
pub(crate) fn mac(key: &[u8], parts: &[&[u8]], out: &mut [u8; 32]) {
    let lengths: Vec<_> = parts.iter().map(|part| (part.len() as u64).to_be_bytes()).collect();
    hmac(key, lengths.iter().zip(parts).flat_map(|(length, part)| [&length[..], *part]), out);
}

/// Derives key material for the use that `info` describes (HKDF-SHA-256).
pub(crate) fn derive(salt: &[u8], secret: &[u8], info: &[&[u8]], out: &mut [u8]) {
    let mut framed = Vec::new();
    for part in info {
        framed.extend((part.len() as u64).to_be_bytes());
        framed.extend_from_slice(part);
    }
    let expanded = wipe_stack_after(|| Hkdf::<Sha256>::new(Some(salt), secret).expand(&framed, out));
    assert!(expanded.is_ok(), "HKDF can expand to a few keys");
}

/// The keys K and K′ for encryption whose nonce follows from the data. So a generator that repeats itself never
/// encrypts different data under one key and nonce.
#[derive(Debug)]
pub(crate) struct SyntheticNonceKeys(Secret64);

impl SyntheticNonceKeys {
    /// Derives the keys like [`derive`].
    pub fn derive(salt: &[u8], secret: &[u8], info: &[&[u8]]) -> Self {
        Self(Secret64::build(|out| derive(salt, secret, info, out)))
    }

    /// Returns K, which encrypts.
    pub(crate) fn encryption(&self) -> &[u8; 32] {
        &self.halves()[0]
    }

    /// Returns the nonce for data that consists of these parts: the first bytes of their HMAC under K′.
    pub fn nonce(&self, parts: &[&[u8]]) -> [u8; 12] {
        let mut hash = [0; 32];
        mac(&self.halves()[1], parts, &mut hash);
        std::array::from_fn(|place| hash[place])
    }

    fn halves(&self) -> &[[u8; 32]] {
        self.0.expose_secret().as_chunks::<32>().0
    }
}

/// Encrypts data with AES-256-GCM; the tag follows the ciphertext.
pub(crate) fn encrypt(key: &[u8; 32], nonce: [u8; 12], additional: &[u8], data: &[u8]) -> Vec<u8> {
    let payload = Payload { msg: data, aad: additional };
    let encrypted = wipe_stack_after(|| Aes256Gcm::new(key.into()).encrypt(&Nonce::from(nonce), payload));
    encrypted.expect("shorter than the 64 GiB limit of AES-GCM")
}

/// Decrypts the output of [`encrypt`]; `None` for another key or altered data.
pub(crate) fn decrypt(key: &[u8; 32], nonce: [u8; 12], additional: &[u8], ciphertext: &[u8]) -> Option<SecretBytes> {
    let payload = Payload { msg: ciphertext, aad: additional };
    let decrypted = wipe_stack_after(|| Aes256Gcm::new(key.into()).decrypt(&Nonce::from(nonce), payload));
    decrypted.ok().map(SecretBytes::from_vec)
}
