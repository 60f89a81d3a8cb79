//! Identities: Ed25519 keys of admins, launchers, nodes and agents.
//!
//! The public key is the principal's id. Signatures are verified with `verify_strict` (RFC 8032, rejecting small-order
//! and non-canonical keys), so that all nodes agree on which ones are valid.

use std::sync::Arc;

use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use ed25519_dalek::{Signature, VerifyingKey};
use hkdf::Hkdf;
use rand_core::CryptoRng;
use sha2::{Sha256, Sha512};

use crate::codec;
use crate::evidence::{Challenge, Processor};
use crate::ids::PrincipalId;
use crate::proof::{InstanceProof, Prover};
use crate::sealing::SealingSecret;
use crate::secret::{Secret32, wipe_stack_after};

/// A signature's length in bytes.
pub const SIGNATURE_BYTES: usize = 64;

/// A principal's private half: a 32-byte seed in locked memory, from which the signing key is derived, and normally the
/// sealing key, too.
#[derive(Debug)]
pub struct Identity {
    seed: Secret32,
    /// The public half that belongs to the seed. Signing with any other one would reveal the secret.
    public: VerifyingKey,
    /// A sealing key that is independent of the seed.
    sealing: Option<Secret32>,
    /// The processor that confirms each request, for the agent of a confidential machine.
    processor: Option<Arc<dyn Processor>>,
    /// Proves the instance with each request, for the agent of a fleet's member.
    prover: Option<Arc<dyn Prover>>,
}

impl Identity {
    /// Creates the identity that belongs to `seed`.
    pub fn from_seed(seed: Secret32) -> Self {
        let public = VerifyingKey::from(&ExpandedSecretKey::from(seed.expose_secret()));
        Self { seed, public, sealing: None, processor: None, prover: None }
    }

    /// Creates the identity that belongs to `seed`, with its own sealing key. Someone who learns the seed can then sign,
    /// but cannot open what others have sealed to this principal.
    pub fn with_sealing(seed: Secret32, sealing: Secret32) -> Self {
        Self { sealing: Some(sealing), ..Self::from_seed(seed) }
    }

    /// Returns the identity of a confidential machine, whose requests count only with a quote of this processor.
    pub fn with_processor(self, processor: Arc<dyn Processor>) -> Self {
        Self { processor: Some(processor), ..self }
    }

    /// Returns a copy of an agent's identity whose requests also prove the machine's instance.
    pub fn with_prover(&self, prover: Arc<dyn Prover>) -> Self {
        let seed = Secret32::build(|bytes| bytes.copy_from_slice(self.expose_seed()));
        Self { seed, public: self.public, sealing: None, processor: self.processor.clone(), prover: Some(prover) }
    }

    /// Generates a new identity.
    pub fn generate(rng: &mut impl CryptoRng) -> Self {
        Self::from_seed(Secret32::random(rng))
    }

    /// Returns the principal whose id verifies these signatures.
    pub fn principal(&self) -> PrincipalId {
        PrincipalId::from_bytes(self.public.to_bytes())
    }

    /// Returns the seed, for writing a key file or for a transport that needs the Ed25519 secret.
    pub fn expose_seed(&self) -> &[u8; 32] {
        self.seed.expose_secret()
    }

    /// Signs `message` (RFC 8032 Ed25519, deterministic). It reuses the public half, because computing that again would
    /// take as long as signing.
    pub fn sign(&self, message: &[u8]) -> [u8; SIGNATURE_BYTES] {
        let secret = ExpandedSecretKey::from(self.seed.expose_secret());
        raw_sign::<Sha512>(&secret, message, &self.public).to_bytes()
    }

    /// Returns the X25519 key to which others seal messages for this principal.
    pub fn sealing(&self) -> SealingSecret {
        SealingSecret::from_secret(match &self.sealing {
            Some(sealing) => Secret32::build(|bytes| bytes.copy_from_slice(sealing.expose_secret())),
            None => self.derive(b"keymesh identity sealing v1"),
        })
    }

    /// Derives another secret of this principal, separated by `label` (HKDF-SHA256).
    pub fn derive(&self, label: &[u8]) -> Secret32 {
        Secret32::build(|bytes| {
            let expanded =
                wipe_stack_after(|| Hkdf::<Sha256>::new(None, self.seed.expose_secret()).expand(label, bytes));
            assert!(expanded.is_ok(), "HKDF can expand to 32 bytes");
        })
    }
}

/// A signer whose key may be outside this process.
pub trait Signer: std::fmt::Debug + Send + Sync {
    /// Returns the principal whose id verifies these signatures.
    fn principal(&self) -> PrincipalId;

    /// Signs `message` (Ed25519).
    ///
    /// # Errors
    /// [`SigningError`] if the key is in another program or device that refuses to sign.
    fn signature(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], SigningError>;

    /// Returns the encoded [`crate::evidence::Piece`] that has to accompany a request with this challenge, if the signer
    /// is a confidential machine. A fleet's member returns an [`InstanceProof`] instead.
    ///
    /// # Errors
    /// [`SigningError`] if its processor makes no quote.
    fn quote(&self, _challenge: &Challenge) -> Result<Option<Vec<u8>>, SigningError> {
        Ok(None)
    }
}

/// The reason why a signer did not sign.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SigningError(pub String);

impl Signer for Identity {
    fn principal(&self) -> PrincipalId {
        Self::principal(self)
    }

    fn signature(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], SigningError> {
        Ok(self.sign(message))
    }

    fn quote(&self, challenge: &Challenge) -> Result<Option<Vec<u8>>, SigningError> {
        let quote = self.processor.as_ref().map(|processor| processor.quote(challenge)).transpose()?;
        Ok(match self.prover.as_ref().and_then(|prover| prover.prove(challenge)) {
            Some(proof) => Some(codec::encode(&InstanceProof { quote, ..proof })),
            None => quote.as_ref().map(codec::encode),
        })
    }
}

/// Returns true if `signature` is the signer's valid signature over `message`.
pub fn verify(signer: &PrincipalId, message: &[u8], signature: &[u8]) -> bool {
    let Ok(signature) = <[u8; SIGNATURE_BYTES]>::try_from(signature) else { return false };
    signature_cache::or_verify(signer, message, &signature, || is_valid(signer, message, &signature))
}

fn is_valid(signer: &PrincipalId, message: &[u8], signature: &[u8; SIGNATURE_BYTES]) -> bool {
    let Ok(key) = VerifyingKey::from_bytes(signer.as_bytes()) else { return false };
    key.verify_strict(message, &Signature::from_bytes(signature)).is_ok()
}

pub mod signature_cache {
    //! A cache of valid signatures for simulations, active only within a [`scope`].
    //!
    //! A simulation runs many nodes in one process, and each verifies the same signatures. The cache avoids the
    //! repeated arithmetic and changes no result. Nodes and agents never open a scope, so they verify every signature.
    //! This is not a cargo feature, because the node would then be compiled twice: once for the workspace's tests and
    //! once to run.

    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use sha2::{Digest, Sha256};

    use super::{PrincipalId, SIGNATURE_BYTES};

    thread_local! {
        static KNOWN: RefCell<Option<BTreeSet<[u8; 32]>>> = const { RefCell::new(None) };
    }

    /// Clears the cache when dropped.
    #[derive(Debug)]
    pub struct Scope(());

    impl Drop for Scope {
        fn drop(&mut self) {
            KNOWN.set(None);
        }
    }

    /// Caches the valid signatures of this thread until the returned scope is dropped.
    #[must_use]
    pub fn scope() -> Scope {
        KNOWN.set(Some(BTreeSet::new()));
        Scope(())
    }

    pub(super) fn or_verify(
        signer: &PrincipalId,
        message: &[u8],
        signature: &[u8; SIGNATURE_BYTES],
        verify: impl FnOnce() -> bool,
    ) -> bool {
        if KNOWN.with_borrow(Option::is_none) {
            return verify();
        }
        let mut hash = Sha256::new();
        hash.update(signer.as_bytes());
        hash.update(signature);
        hash.update(message);
        let name: [u8; 32] = hash.finalize().into();
        if KNOWN.with_borrow(|known| known.as_ref().is_some_and(|known| known.contains(&name))) {
            return true;
        }
        let is_valid = verify();
        if is_valid {
            KNOWN.with_borrow_mut(|known| known.as_mut().map(|known| known.insert(name)));
        }
        is_valid
    }

    #[cfg(test)]
    mod tests {
        use super::super::{Identity, verify};
        use super::*;
        use crate::secret::Secret32;

        #[test]
        fn only_valid_signatures_are_cached() {
            let identity = Identity::from_seed(Secret32::from_array(&mut [7; 32]));
            let other = Identity::from_seed(Secret32::from_array(&mut [8; 32]));
            let signature = identity.sign(b"message");
            let scope = scope();
            for _ in 0..2 {
                assert!(verify(&identity.principal(), b"message", &signature));
                assert!(!verify(&identity.principal(), b"massage", &signature));
                assert!(!verify(&other.principal(), b"message", &signature));
                let mut altered = signature;
                altered[0] ^= 1;
                assert!(!verify(&identity.principal(), b"message", &altered));
            }
            drop(scope);
            assert!(KNOWN.with_borrow(Option::is_none));
        }
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    /// RFC 8032, section 7.1, test 2.
    #[test]
    fn signatures_match_the_rfc() {
        let bytes = |hex: &str| HEXLOWER.decode(hex.as_bytes()).unwrap();
        let mut seed: [u8; 32] =
            bytes("4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb").try_into().unwrap();
        let identity = Identity::from_seed(Secret32::from_array(&mut seed));
        let public = "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c";
        assert_eq!(identity.principal().as_bytes().to_vec(), bytes(public));
        let signature = "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da\
                         085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00";
        assert_eq!(identity.sign(&[0x72]).to_vec(), bytes(signature));
        assert!(verify(&identity.principal(), &[0x72], &bytes(signature)));
    }

    #[test]
    fn a_separate_sealing_key_changes_nothing_else() {
        let secret = |byte| Secret32::build(|out| out.fill(byte));
        let (derived, separate) = (Identity::from_seed(secret(1)), Identity::with_sealing(secret(1), secret(2)));
        assert_eq!(derived.principal(), separate.principal());
        assert!(derived.derive(b"label").ct_eq(&separate.derive(b"label")));
        assert_ne!(derived.sealing().public(), separate.sealing().public());
        assert_eq!(separate.sealing().public(), SealingSecret::from_secret(secret(2)).public());
    }
}
