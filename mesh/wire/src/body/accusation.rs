//! A custodian's signed contribution to opening a capsule, and the accusation if it is invalid (I5).
//!
//! A custodian signs the hash of its partial, everything that the partial is bound to, and the head of the capsule. The
//! head does not contain the ciphertext, because accusations are kept indefinitely and ciphertexts must not be (I10).
//! The signature is sealed to the recipient's one-time key together with the partial. A node that forwards the response
//! therefore cannot remove the signature, or attribute another partial to the custodian, without the recipient
//! noticing. A recipient of an invalid partial has a proof that convinces every party that knows the public half of the
//! sharing. The proof reveals neither the one-time key nor any other partial.
//!
//! The signature covers the hash instead of the partial, so that nothing stored or compared in transit contains key
//! material. Only an accusation contains the partial itself.
//!
//! `keymesh_mesh::accusation` checks whether the partial is invalid, which requires the sharing.

use minicbor::{Decode, Encode};
use rand_core::CryptoRng;

use crate::envelope::{EnvelopeError, Signable, Verified};
use crate::ids::{BlobHash, PrincipalId};
use crate::label::PartialBinding;
use crate::limits;
use crate::sealing::SealError;
use crate::sealing::recipient::{Open, Seal};
use crate::secret::SecretBytes;
use crate::sign::{Identity, SIGNATURE_BYTES};

/// A custodian's signed confirmation that it made this partial for this purpose.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartialClaim {
    /// The purpose of the partial, which also names the custodian.
    #[n(0)]
    pub binding: PartialBinding,
    /// The SHA-256 of the partial's bytes.
    #[n(1)]
    pub partial: BlobHash,
    /// The head of the capsule, encoded by the custody crate in at most [`limits::CAPSULE_HEAD_BYTES`] bytes.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    pub head: Vec<u8>,
}

impl Signable for PartialClaim {
    const DOMAIN: &'static str = "keymesh partial v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.binding.custodian
    }
}

impl PartialClaim {
    /// Creates the claim for these bytes.
    pub fn new(binding: PartialBinding, head: &[u8], partial: &[u8]) -> Self {
        Self { binding, partial: BlobHash::of(partial), head: head.to_vec() }
    }
}

/// The content that a recipient unseals: a partial, and a signature that has not been verified.
///
/// A valid partial needs no signature, so the signature is verified only for an accusation.
#[derive(Debug)]
pub struct Contribution {
    plaintext: SecretBytes,
}

impl Contribution {
    /// Signs `partial`, made for `binding` and the capsule with this head, and seals both to the recipient.
    ///
    /// # Panics
    /// If the identity is not that of the custodian in the binding.
    pub fn seal(
        recipient: &impl Seal,
        binding: &PartialBinding,
        head: &[u8],
        partial: &[u8],
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Vec<u8> {
        let claim = Verified::sign(PartialClaim::new(binding.clone(), head, partial), identity);
        let plaintext = SecretBytes::from_vec([claim.signature().as_slice(), partial].concat());
        recipient.seal(&binding.bytes(), plaintext.expose_secret(), rng)
    }

    /// Opens a contribution that was sealed for exactly this binding.
    ///
    /// # Errors
    /// [`SealError::Refused`] if it was sealed for another binding, or its length is out of range.
    pub fn open(secret: &impl Open, binding: &PartialBinding, sealed: &[u8]) -> Result<Self, SealError> {
        let plaintext = secret.open(&binding.bytes(), sealed)?;
        let fits = SIGNATURE_BYTES..=SIGNATURE_BYTES + limits::PARTIAL_BYTES;
        if !fits.contains(&plaintext.expose_secret().len()) {
            return Err(SealError::Refused);
        }
        Ok(Self { plaintext })
    }

    /// Returns the partial's bytes.
    pub fn partial(&self) -> &[u8] {
        &self.plaintext.expose_secret()[SIGNATURE_BYTES..]
    }

    /// Returns the custodian's claim, if the custodian signed this partial for the capsule with this head. The
    /// recipient must take the head from its own capsule, not from another party; otherwise the claim proves nothing to
    /// others.
    pub fn claim(&self, binding: &PartialBinding, head: &[u8]) -> Option<Verified<PartialClaim>> {
        let signature = self.plaintext.expose_secret().first_chunk::<SIGNATURE_BYTES>()?;
        Verified::from_parts(PartialClaim::new(binding.clone(), head, self.partial()), signature).ok()
    }

    /// Creates an accusation from a partial that the recipient found invalid; `None` if the custodian did not sign it.
    pub fn accuse(&self, binding: &PartialBinding, head: &[u8]) -> Option<CustodianAccusation> {
        let claim = self.claim(binding, head)?.bytes().to_vec();
        let accusation = CustodianAccusation { claim, partial: self.partial().to_vec() };
        accusation.claim().is_ok().then_some(accusation)
    }
}

/// Evidence that a custodian sent an invalid partial.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CustodianAccusation {
    /// The envelope of the custodian's [`PartialClaim`].
    #[n(0)]
    #[cbor(with = "minicbor::bytes")]
    pub claim: Vec<u8>,
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub partial: Vec<u8>,
}

/// The reason why an accusation is invalid, independent of the sharing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccusationError {
    /// The custodian did not sign the claim.
    #[error("the custodian's signature: {0}")]
    Claim(#[from] EnvelopeError),
    #[error("the partial is not the one that the custodian signed")]
    OtherPartial,
    /// A part exceeds its limit.
    #[error("the {what} is longer than {limit} bytes")]
    TooLong { what: &'static str, limit: usize },
}

impl CustodianAccusation {
    /// Returns the custodian's claim, after checking that it refers to exactly this partial.
    ///
    /// # Errors
    /// [`AccusationError`].
    pub fn claim(&self) -> Result<Verified<PartialClaim>, AccusationError> {
        let fits = |what, bytes: &[u8], limit| match bytes.len() > limit {
            true => Err(AccusationError::TooLong { what, limit }),
            false => Ok(()),
        };
        fits("partial", &self.partial, limits::PARTIAL_BYTES)?;
        let claim = Verified::<PartialClaim>::from_bytes(&self.claim)?;
        fits("head of the capsule", &claim.head, limits::CAPSULE_HEAD_BYTES)?;
        if claim.partial != BlobHash::of(&self.partial) {
            return Err(AccusationError::OtherPartial);
        }
        Ok(claim)
    }
}
