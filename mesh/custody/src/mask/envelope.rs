//! Envelopes: an author's ciphertexts to X-Wing keys, which serve many capsules or versions.
//!
//! An envelope consists of the suite 2, the id of the keys, and one ciphertext for each key. The keys are those of all sets
//! of a root, or the single one of a leased keyring's generation.

use std::fmt;

use curve25519_dalek::Scalar;
use keymesh_kem::xwing::{self, CIPHERTEXT, decapsulate, encapsulate_to};
use rand_core::CryptoRng;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::cipher::{COMMITTING, Cipher, NONCE};
use super::plan::MAX_SETS;
use super::{MaskContext, with_envelope};
use crate::capsule::CapsuleError;
use crate::hardware::{StoredCapsule, TermKey};
use crate::hash::FramedHash;
use crate::share::RootPublic;
use crate::suite::Ristretto;

const SUITE: u8 = 2;

/// 32 bytes that are wiped when dropped.
pub type Secret = Zeroizing<[u8; 32]>;

/// Generates the secret of a set. It is a scalar, so that recovery holders can have shares of it.
pub fn set_secret(rng: &mut (impl CryptoRng + ?Sized)) -> Secret {
    let mut wide = Zeroizing::new([0; 64]);
    rng.fill_bytes(&mut *wide);
    Zeroizing::new(Zeroizing::new(Scalar::from_bytes_mod_order_wide(&wide)).to_bytes())
}

/// Returns the X-Wing key of a set, or `None` if [`set_secret`] cannot have generated the secret.
pub fn public_key(secret: &[u8; 32]) -> Option<Vec<u8>> {
    let is_scalar = Scalar::from_canonical_bytes(*secret).is_some();
    bool::from(is_scalar).then(|| xwing::public_key(secret))
}

/// An envelope whose form is valid.
#[derive(Debug, Clone, Copy)]
pub struct Envelope<'b> {
    keys: &'b [u8; 32],
    ciphertexts: &'b [[u8; CIPHERTEXT]],
}

impl<'b> Envelope<'b> {
    pub fn from_bytes(bytes: &'b [u8]) -> Option<Self> {
        let (keys, rest) = bytes.strip_prefix(&[SUITE])?.split_first_chunk()?;
        let (ciphertexts, left) = rest.as_chunks();
        (left.is_empty() && (1..=MAX_SETS).contains(&ciphertexts.len())).then_some(Self { keys, ciphertexts })
    }

    /// Returns the id of the keys that the author used.
    pub fn keys(&self) -> &'b [u8; 32] {
        self.keys
    }

    /// Returns the number of its ciphertexts.
    pub fn sets(&self) -> usize {
        self.ciphertexts.len()
    }

    /// Returns the secret that the author encapsulated to a set, whose secret is `seed`. A false seed or ciphertext gives
    /// a random result.
    pub fn open(&self, set: u8, seed: &[u8; 32]) -> Option<Secret> {
        decapsulate(seed, self.ciphertexts.get(usize::from(set))?)
    }
}

/// An envelope with the secrets in it.
pub struct Author {
    envelope: Vec<u8>,
    hash: [u8; 32],
    secrets: Vec<Secret>,
}

impl Author {
    /// Creates an envelope for X-Wing keys that the caller has authenticated, and that have this id. Returns `None` if one
    /// is invalid, or if there are none or too many.
    pub fn new(id: &[u8; 32], keys: &[&[u8]], rng: &mut (impl CryptoRng + ?Sized)) -> Option<Self> {
        let mut envelope = [&[SUITE][..], id].concat();
        let mut secrets = Vec::with_capacity(keys.len());
        for key in keys {
            let mut randomness = Zeroizing::new([0; 64]);
            rng.fill_bytes(&mut *randomness);
            let (ciphertext, secret) = encapsulate_to(key, &randomness)?;
            envelope.extend(ciphertext);
            secrets.push(secret);
        }
        Envelope::from_bytes(&envelope)?;
        Some(Self { hash: Sha256::digest(&envelope).into(), envelope, secrets })
    }

    pub fn envelope(&self) -> &[u8] {
        &self.envelope
    }

    /// Returns the SHA-256 of the envelope.
    pub fn hash(&self) -> &[u8; 32] {
        &self.hash
    }

    /// Seals a payload like [`StoredCapsule::seal`], under a mask. It becomes 49 bytes longer.
    ///
    /// # Errors
    /// The errors of [`StoredCapsule::seal`].
    pub fn seal(
        &self,
        label: &[u8],
        publics: &[RootPublic<Ristretto>],
        terms: &[TermKey],
        payload: &[u8],
        rng: &mut (impl CryptoRng + ?Sized),
    ) -> Result<StoredCapsule, CapsuleError> {
        let label = with_envelope(label, &self.hash);
        let context = MaskContext::new(&label, publics);
        let mut mask = Zeroizing::new(Vec::with_capacity(32 * self.secrets.len()));
        self.secrets.iter().for_each(|secret| mask.extend_from_slice(&*context.value(secret)));
        let masked = Cipher::<COMMITTING>::new(&mask, context.0).encrypt(payload);
        // Recipients learn from the first byte how many values they need.
        let inner = [&[self.secrets.len() as u8][..], &masked].concat();
        StoredCapsule::seal(&label, publics, terms, &inner, rng)
    }

    /// Encrypts a version of a leased key, with an envelope for its generation. It becomes 28 bytes longer.
    pub fn seal_version(&self, label: &[u8], version: &[u8]) -> Vec<u8> {
        version_cipher(&self.secrets[0], label, &self.hash).encrypt(version)
    }
}

impl fmt::Debug for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Author")
    }
}

/// Opens the output of [`Author::seal_version`] with the secret in the envelope that has this hash.
pub fn open_version(
    secret: &[u8; 32],
    label: &[u8],
    envelope: &[u8; 32],
    ciphertext: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    version_cipher(secret, label, envelope).decrypt(ciphertext)
}

fn version_cipher(secret: &[u8; 32], label: &[u8], envelope: &[u8; 32]) -> Cipher<NONCE> {
    Cipher::new(secret, FramedHash::<Sha256>::new::<Ristretto>("version context").part(label).part(envelope).digest())
}
