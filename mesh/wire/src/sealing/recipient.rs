//! Recipients that have a hybrid key, or only an X25519 key because they are of an earlier version.
//!
//! A request to custodians has [`Suite::HYBRID`] if its signer has a hybrid one-time key. The request's id is then the
//! beginning of that key's hash, and the key itself is sent along. So every signature over the id also covers the key,
//! while nodes of earlier versions can still read the request, and seal to the X25519 key in it.

use keymesh_kem::xwing;
use rand_core::CryptoRng;

use super::hybrid::{self, HybridPublic, HybridSecret};
use super::{SealError, SealingPublic, SealingSecret};
use crate::ids::RequestId;
use crate::secret::SecretBytes;
use crate::suite::Suite;

/// A public key to seal to.
pub trait Seal {
    /// Seals like [`super::seal_to`], without associated data.
    fn seal(&self, info: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8>;
}

/// A private key that opens what was sealed to its public half.
pub trait Open {
    /// Opens the output of [`Seal::seal`].
    ///
    /// # Errors
    /// [`SealError::Refused`] for every cause.
    fn open(&self, info: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError>;

    /// Runs `work` with a form of this key that opens several messages faster.
    fn with_prepared<T>(&self, work: impl FnOnce(&dyn Open) -> T) -> T
    where
        Self: Sized,
    {
        work(self)
    }
}

impl Open for &dyn Open {
    fn open(&self, info: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
        (**self).open(info, sealed)
    }
}

impl Seal for SealingPublic {
    fn seal(&self, info: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8> {
        super::seal_to(self, info, &[], plaintext, rng)
    }
}

impl Open for SealingSecret {
    fn open(&self, info: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
        super::open_with(self, info, &[], sealed)
    }
}

/// The key of a recipient that a sender has chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecipientKey {
    /// X25519, which a later quantum computer can break.
    Classical(SealingPublic),
    Hybrid(HybridPublic),
}

impl Seal for RecipientKey {
    fn seal(&self, info: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8> {
        match self {
            Self::Classical(key) => key.seal(info, plaintext, rng),
            Self::Hybrid(key) => hybrid::seal_to(key, info, &[], plaintext, rng),
        }
    }
}

/// The id and the one-time keys of a request to custodians.
#[derive(Debug)]
pub struct OneTimeKeys {
    request: RequestId,
    classical: SealingSecret,
    hybrid: Option<HybridSecret>,
}

impl OneTimeKeys {
    /// Generates a hybrid key, and an X25519 key for custodians of earlier versions.
    pub fn hybrid(rng: &mut impl CryptoRng) -> Self {
        let (classical, hybrid) = (SealingSecret::random(rng), HybridSecret::random(rng));
        Self { request: request_id(hybrid.public()), classical, hybrid: Some(hybrid) }
    }

    /// Like [`OneTimeKeys::hybrid`], with a given key for custodians of earlier versions.
    pub fn with_classical(classical: SealingSecret, rng: &mut impl CryptoRng) -> Self {
        Self { classical, ..Self::hybrid(rng) }
    }

    /// Generates only an X25519 key.
    pub fn classical(rng: &mut impl CryptoRng) -> Self {
        let mut request = [0; RequestId::LEN];
        rng.fill_bytes(&mut request);
        Self { request: RequestId::from_bytes(request), classical: SealingSecret::random(rng), hybrid: None }
    }

    /// Returns the suite that the request must have.
    pub fn suite(&self) -> Suite {
        if self.hybrid.is_some() { Suite::HYBRID } else { Suite::V1 }
    }

    /// Returns the id that the request must have.
    pub fn request(&self) -> RequestId {
        self.request
    }

    /// Returns the X25519 key, for the request's field `recipient`.
    pub fn recipient(&self) -> [u8; 32] {
        *self.classical.public().as_bytes()
    }

    /// Returns the key to send along with the request.
    pub fn hybrid_key(&self) -> Option<&HybridPublic> {
        self.hybrid.as_ref().map(HybridSecret::public)
    }

    /// Returns the private keys' bytes, for tests that search for them.
    pub fn danger_secrets(&self) -> impl Iterator<Item = &[u8; 32]> {
        let hybrid = self.hybrid.as_ref().map(HybridSecret::expose_secret);
        hybrid.into_iter().chain([self.classical.expose_secret()]).map(|secret| secret.expose_secret())
    }
}

impl Open for OneTimeKeys {
    fn open(&self, info: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
        self.with_prepared(|keys| keys.open(info, sealed))
    }

    fn with_prepared<T>(&self, work: impl FnOnce(&dyn Open) -> T) -> T {
        match &self.hybrid {
            Some(secret) => secret.with_expanded(|hybrid| work(&PreparedKeys { hybrid, classical: &self.classical })),
            None => work(&self.classical),
        }
    }
}

/// Both one-time keys. The hybrid one is expanded.
struct PreparedKeys<'k> {
    hybrid: &'k xwing::Private,
    classical: &'k SealingSecret,
}

impl Open for PreparedKeys<'_> {
    /// Accepts either key. The sender decides which one is safe to use, because only the sender can prevent a leak.
    fn open(&self, info: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
        hybrid::open_expanded(self.hybrid, info, &[], sealed).or_else(|_| self.classical.open(info, sealed))
    }
}

/// Returns the id of the request that has this hybrid one-time key.
pub fn request_id(key: &HybridPublic) -> RequestId {
    let hash = key.hash();
    RequestId::from_bytes(std::array::from_fn(|byte| hash[byte]))
}
