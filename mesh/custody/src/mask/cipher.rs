//! Encryption without a random nonce, so that a cloned machine cannot repeat one.
//!
//! A ciphertext begins with an HMAC of its plaintext, whose first bytes are the nonce of AES-256-GCM. With all 32 bytes, it
//! also commits to the key: a second key that opens it would be a collision of HMAC-SHA-256.

use aes_gcm::aead::{Aead, KeyInit, Payload};
use aes_gcm::{Aes256Gcm, Nonce};
use hkdf::Hkdf;
use sha2::Sha256;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::hardware::mac;

/// Length of the HMAC in a ciphertext that commits to its key.
pub(super) const COMMITTING: usize = 32;
/// Length of the HMAC in a ciphertext for which there is only one possible key.
pub(super) const NONCE: usize = 12;

const SALT: &[u8] = b"keymesh-custody-v1 mask key schedule";

/// The keys for one context. Ciphertexts begin with `HEAD` bytes of the HMAC.
pub(super) struct Cipher<const HEAD: usize> {
    keys: Zeroizing<[[u8; 32]; 2]>,
    context: [u8; 32],
}

impl<const HEAD: usize> Cipher<HEAD> {
    pub(super) fn new(secret: &[u8], context: [u8; 32]) -> Self {
        let mut keys = Zeroizing::new([[0; 32]; 2]);
        if Hkdf::<Sha256>::new(Some(SALT), secret).expand(&context, keys.as_flattened_mut()).is_err() {
            unreachable!("64 bytes are within HKDF's bound");
        }
        Self { keys, context }
    }

    pub(super) fn encrypt(&self, plaintext: &[u8]) -> Vec<u8> {
        let head = mac(&self.keys[1], plaintext);
        let payload = Payload { msg: plaintext, aad: &self.context };
        match Aes256Gcm::new((&self.keys[0]).into()).encrypt(&nonce(&*head), payload) {
            Ok(ciphertext) => [&head[..HEAD], &ciphertext].concat(),
            Err(_) => unreachable!("the payload is far below AES-GCM's bound"),
        }
    }

    pub(super) fn decrypt(&self, ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (head, rest) = ciphertext.split_at_checked(HEAD)?;
        let payload = Payload { msg: rest, aad: &self.context };
        let plaintext = Zeroizing::new(Aes256Gcm::new((&self.keys[0]).into()).decrypt(&nonce(head), payload).ok()?);
        bool::from(mac(&self.keys[1], &plaintext)[..HEAD].ct_eq(head)).then_some(plaintext)
    }
}

fn nonce(head: &[u8]) -> Nonce<aes_gcm::aead::consts::U12> {
    Nonce::from(std::array::from_fn::<u8, NONCE, _>(|place| head[place]))
}
