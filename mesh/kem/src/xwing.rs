//! X-Wing (draft-connolly-cfrg-xwing-kem), from ML-KEM-768 of the `ml-kem` crate and X25519 of aws-lc.
//!
//! Guarantees: the tests confirm that the `hpke` crate gives the same results, and private keys are wiped.
//! This second implementation exists because that one generates the key pair twice for each ciphertext that it opens.

use hpke::kem::{SharedSecret, XWing as Reference};
use hpke::{Deserializable, HpkeError, Kem, Serializable};
use ml_kem::ml_kem_768::{DecapsulationKey, EncapsulationKey};
use ml_kem::{Decapsulate as _, KeyExport as _, TryKeyInit as _};
use rand_core::CryptoRng;
use sha3::{Digest as _, Sha3_256};
use shake::{ExtendableOutput as _, Shake256, Update, XofReader as _};
use subtle::{Choice, ConstantTimeEq};
use zeroize::Zeroizing;

use crate::dhkem::{product, public_half};

type Encapsulated = <Reference as Kem>::EncappedKey;

/// The length of a public key.
pub const PUBLIC: usize = 1216;

/// The length of a ciphertext.
pub const CIPHERTEXT: usize = 1120;

/// The end of the combiner's input.
const LABEL: &[u8] = br"\.//^\";

/// The mechanism.
#[derive(Debug)]
pub struct XWing;

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Public {
    lattice: EncapsulationKey,
    curve: [u8; 32],
}

/// A seed with both private keys that follow from it.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "it is secret")]
pub struct Private {
    seed: Zeroizing<[u8; 32]>,
    lattice: DecapsulationKey,
    scalar: Zeroizing<[u8; 32]>,
    /// The public half of `scalar`.
    curve: [u8; 32],
}

impl Private {
    /// Expands a seed. `curve` is the end of its public key, if that is known.
    pub fn expand(seed: &[u8; 32], curve: Option<[u8; 32]>) -> Self {
        let mut expanded = Update::chain(Shake256::default(), seed).finalize_xof();
        let (mut lattice_seed, mut scalar) = (Zeroizing::new([0; 64]), Zeroizing::new([0; 32]));
        expanded.read(&mut *lattice_seed);
        expanded.read(&mut *scalar);
        let lattice = DecapsulationKey::from_seed((*lattice_seed).into());
        Self { seed: Zeroizing::new(*seed), lattice, curve: curve.unwrap_or_else(|| public_half(&scalar)), scalar }
    }
}

impl ConstantTimeEq for Private {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.seed.ct_eq(&*other.seed)
    }
}

impl Serializable for Private {
    type OutputSize = <<Reference as Kem>::PrivateKey as Serializable>::OutputSize;

    fn write_exact(&self, to: &mut [u8]) {
        to.copy_from_slice(&*self.seed);
    }
}

impl Deserializable for Private {
    fn from_bytes(bytes: &[u8]) -> Result<Self, HpkeError> {
        let seed = bytes.try_into().map_err(|_| HpkeError::IncorrectInputLength(32, bytes.len()))?;
        Ok(Self::expand(seed, None))
    }
}

impl Serializable for Public {
    type OutputSize = <<Reference as Kem>::PublicKey as Serializable>::OutputSize;

    fn write_exact(&self, to: &mut [u8]) {
        to.copy_from_slice(&[&self.lattice.to_bytes()[..], &self.curve].concat());
    }
}

impl Deserializable for Public {
    fn from_bytes(bytes: &[u8]) -> Result<Self, HpkeError> {
        let (lattice, curve) = bytes.split_last_chunk().ok_or(HpkeError::ValidationError)?;
        let lattice = EncapsulationKey::new_from_slice(lattice).map_err(|_| HpkeError::ValidationError)?;
        Ok(Self { lattice, curve: *curve })
    }
}

/// Computes the shared secret from that of ML-KEM and from X25519(`scalar`, `peer`), bound to both X25519 keys.
fn combine(
    lattice: &[u8],
    (scalar, peer): (&[u8; 32], &[u8; 32]),
    [sender, recipient]: [&[u8; 32]; 2],
) -> SharedSecret<XWing> {
    // X-Wing accepts a product of zero, because ML-KEM still protects the secret.
    let curve = product(scalar, peer).unwrap_or_default();
    let parts = [lattice, &*curve, sender, recipient, LABEL];
    SharedSecret(parts.iter().fold(Sha3_256::new(), |hash, part| hash.chain_update(part)).finalize())
}

/// Encapsulates with the given randomness for ML-KEM and for X25519. It is not generic, so that this crate compiles it.
fn encapsulate(
    recipient: &Public,
    [message, scalar]: &[[u8; 32]; 2],
) -> Result<(SharedSecret<XWing>, Encapsulated), HpkeError> {
    let (ciphertext, lattice) = recipient.lattice.encapsulate_deterministic(message.into());
    let sender = public_half(scalar);
    let shared = combine(&lattice, (scalar, &recipient.curve), [&sender, &recipient.curve]);
    Ok((shared, Encapsulated::from_bytes(&[&ciphertext[..], &sender].concat())?))
}

/// Returns the public key of a seed.
pub fn public_key(seed: &[u8; 32]) -> Vec<u8> {
    XWing::sk_to_pk(&Private::expand(seed, None)).to_bytes().to_vec()
}

/// Returns a ciphertext and its secret, which both follow from `randomness`, or `None` for an invalid key.
pub fn encapsulate_to(key: &[u8], randomness: &[u8; 64]) -> Option<(Vec<u8>, Zeroizing<[u8; 32]>)> {
    let halves = randomness.as_chunks().0.try_into().ok()?;
    let (shared, ciphertext) = encapsulate(&Public::from_bytes(key).ok()?, halves).ok()?;
    Some((ciphertext.to_bytes().to_vec(), Zeroizing::new(shared.0.0)))
}

/// Returns the secret in a ciphertext. A false seed or ciphertext gives a random one.
pub fn decapsulate(seed: &[u8; 32], ciphertext: &[u8; CIPHERTEXT]) -> Option<Zeroizing<[u8; 32]>> {
    let shared = XWing::decap(&Private::expand(seed, None), None, &Encapsulated::from_bytes(ciphertext).ok()?).ok()?;
    Some(Zeroizing::new(shared.0.0))
}

impl Kem for XWing {
    type PublicKey = Public;
    type PrivateKey = Private;
    type EncappedKey = Encapsulated;
    type NSecret = <Reference as Kem>::NSecret;
    const KEM_ID: u16 = Reference::KEM_ID;

    fn sk_to_pk(private: &Private) -> Public {
        Public { lattice: private.lattice.encapsulation_key().clone(), curve: private.curve }
    }

    fn derive_keypair(ikm: &[u8]) -> (Private, Public) {
        let seed = Zeroizing::new(<[u8; 32]>::from(Reference::derive_keypair(ikm).0.to_bytes()));
        let private = Private::expand(&seed, None);
        let public = Self::sk_to_pk(&private);
        (private, public)
    }

    fn decap(
        recipient: &Private,
        sender: Option<&Public>,
        encapsulated: &Encapsulated,
    ) -> Result<SharedSecret<Self>, HpkeError> {
        let bytes = encapsulated.to_bytes();
        // X-Wing has no authenticated mode.
        let (ciphertext, peer) = bytes.split_last_chunk().filter(|_| sender.is_none()).ok_or(HpkeError::DecapError)?;
        let lattice = recipient.lattice.decapsulate_slice(ciphertext).map_err(|_| HpkeError::DecapError)?;
        Ok(combine(&lattice, (&recipient.scalar, peer), [peer, &recipient.curve]))
    }

    fn encap_with_rng(
        recipient: &Public,
        sender: Option<(&Private, &Public)>,
        rng: &mut impl CryptoRng,
    ) -> Result<(SharedSecret<Self>, Encapsulated), HpkeError> {
        if sender.is_some() {
            return Err(HpkeError::EncapError);
        }
        let mut randomness = Zeroizing::new([[0; 32]; 2]);
        rng.fill_bytes(randomness.as_flattened_mut());
        encapsulate(recipient, &randomness)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    proptest! {
        #[test]
        fn the_hpke_crate_gives_the_same_keys_and_ciphertexts(ikm: [u8; 32], seed: u64) {
            let ((ours, our_public), (_, their_public)) = (XWing::derive_keypair(&ikm), Reference::derive_keypair(&ikm));
            prop_assert_eq!(our_public.to_bytes(), their_public.to_bytes());
            prop_assert_eq!(Public::from_bytes(&their_public.to_bytes()).ok(), Some(our_public.clone()));
            let rng = || ChaCha20Rng::seed_from_u64(seed);
            let our = XWing::encap_with_rng(&our_public, None, &mut rng()).expect("a good key");
            let their = Reference::encap_with_rng(&their_public, None, &mut rng()).expect("a good key");
            prop_assert_eq!((our.0.0, our.1.to_bytes()), (their.0.0, their.1.to_bytes()));
            prop_assert_eq!(XWing::decap(&ours, None, &their.1).expect("a secret").0, their.0.0);
        }

        /// This includes an X25519 key of zero, which has small order.
        #[test]
        fn false_ciphertexts_give_the_same_secret(seed: [u8; 32], byte: u8, point in prop_oneof![any::<[u8; 32]>(), Just([0; 32])]) {
            let key = Encapsulated::from_bytes(&[&[byte; 1088][..], &point].concat()).expect("its length");
            let theirs = <Reference as Kem>::PrivateKey::from_bytes(&seed).expect("32 bytes");
            let our = XWing::decap(&Private::expand(&seed, None), None, &key).expect("a secret");
            prop_assert_eq!(our.0, Reference::decap(&theirs, None, &key).expect("a secret").0);
        }
    }
}
