//! Masks: a second layer inside a capsule, which a quantum computer does not break.
//!
//! Every *set* of n−q+1 custodians shares the seed of an X-Wing key pair, the *set secret*. Any q custodians include a
//! member of each set, and q−1 miss one ([`plan`]; Naor, Pinkas and Reingold, 1999).
//!
//! ```text
//! author     encapsulates a secret v to each set; these ciphertexts are its envelope
//! mask       HMAC(v, context) of all sets, concatenated; the context is a hash of label, envelope and group keys
//! capsule    an ordinary one, whose payload is encrypted under the mask
//! custodian  adds HMAC(v, context) for each of its sets to its partial
//! ```
//!
//! Guarantees:
//! - A payload opens only with a threshold of partials **and** the values of all sets. An attacker who knows the root still
//!   needs the secrets of q custodians, as long as ML-KEM-768 or X25519 is secure.
//! - The values are for one label. They open no other capsule with the same envelope.
//! - False values never change a payload, because the ciphertext commits to its key. The values are concatenated and not
//!   added, so that two false ones cannot cancel out.
//!
//! The caller verifies the capsule, decides whether the recipient may have the values (I5), and seals them to a hybrid key.

pub mod backup;
mod cipher;
mod envelope;
pub mod plan;
mod values;

use sha2::Sha256;

use crate::capsule::{CapsuleError, VerifiedCapsule};
use crate::hardware::{HardwareTerms, StoredCapsule, TermKey};
use crate::hash::FramedHash;
use crate::schedule::TAG_LEN;
use crate::share::RootPublic;
use crate::suite::Ristretto;

pub use envelope::{Author, Envelope, Secret, open_version, public_key, set_secret};
pub use values::SetValues;

/// Number of bytes that [`Author::seal`] adds to a payload.
pub const CAPSULE_OVERHEAD: usize = 1 + cipher::COMMITTING + TAG_LEN;
/// Number of bytes that [`Author::seal_version`] adds to a version.
pub const VERSION_OVERHEAD: usize = cipher::NONCE + TAG_LEN;

/// The digest to which the values for one capsule are bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MaskContext([u8; 32]);

impl MaskContext {
    /// Creates the context for a label that names its envelope.
    fn new(label: &[u8], publics: &[RootPublic<Ristretto>]) -> Self {
        let groups: Vec<&[u8]> = publics.iter().map(RootPublic::group_key).collect();
        Self(FramedHash::<Sha256>::new::<Ristretto>("mask context").part(label).list(&groups).digest())
    }
}

/// A verified capsule, with everything else that its payload needs.
#[derive(Debug)]
pub struct Layers {
    pub capsule: VerifiedCapsule<Ristretto>,
    pub hardware: HardwareTerms,
    /// `None` for a capsule without a mask.
    pub mask: Option<MaskContext>,
}

impl StoredCapsule {
    /// Verifies the capsule like [`StoredCapsule::verify`]. `envelope` is the hash of its envelope, if it has a mask.
    ///
    /// # Errors
    /// The errors of [`StoredCapsule::verify`] for the first label, if the capsule has none of `labels`.
    pub fn verify_layers(
        &self,
        labels: &[Vec<u8>],
        envelope: Option<&[u8; 32]>,
        publics: &[RootPublic<Ristretto>],
        terms: &[TermKey],
    ) -> Result<Layers, CapsuleError> {
        let mut results = labels.iter().map(|label| {
            let label = envelope.map_or_else(|| label.clone(), |envelope| with_envelope(label, envelope));
            let (capsule, hardware) = self.clone().verify(&label, publics, terms)?;
            Ok(Layers { capsule, hardware, mask: envelope.map(|_| MaskContext::new(&label, publics)) })
        });
        let first = results.next().unwrap_or(Err(CapsuleError::ProofRefused));
        first.or_else(|error| results.find_map(Result::ok).ok_or(error))
    }
}

/// Returns the label of a ciphertext with an envelope. Its beginning differs from that of all other labels.
fn with_envelope(label: &[u8], envelope: &[u8; 32]) -> Vec<u8> {
    [b"keymesh envelope v1", &envelope[..], label].concat()
}
