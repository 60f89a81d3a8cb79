//! Hybrid sealing to a public key, which a later quantum computer cannot open.
//!
//! Guarantees: those of [`super::seal_to`], as long as either ML-KEM-768 (FIPS 203) or X25519 is secure. The module
//! implements HPKE in base mode with X-Wing (KEM 0x647A), HKDF-SHA256 and AES-256-GCM with the `hpke` crate. The caller
//! provides all randomness, and the same randomness gives the same bytes.

use std::fmt;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use hpke::aead::AesGcm256;
use hpke::kdf::HkdfSha256;
use hpke::kem::XWing;
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use rand_core::CryptoRng;
use sha2::{Digest as _, Sha256};

use super::{MAX_INFO, SealError, SealingPublic};
use crate::codec::base64;
use crate::secret::{Secret32, SecretBytes, wipe_deep_stack_after};

/// Length of a public key, in bytes: the ML-KEM-768 key, then the X25519 key.
pub const PUBLIC: usize = 1216;

/// Length of an encapsulated key, in bytes.
pub const ENCAPSULATED: usize = 1120;

/// An X-Wing public key to seal to. It is checked once, so that sealing cannot fail.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HybridPublic(Arc<[u8; PUBLIC]>);

impl HybridPublic {
    /// Checks `bytes` as a public key.
    ///
    /// # Errors
    /// [`SealError::HybridKey`] for another length, an ML-KEM key that fails the check of FIPS 203, section 7.2, or an
    /// X25519 key that [`SealingPublic`] rejects.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SealError> {
        let bytes: [u8; PUBLIC] = bytes.try_into().map_err(|_| SealError::HybridKey)?;
        let is_valid = bytes.last_chunk().is_some_and(|curve| SealingPublic::from_bytes(*curve).is_ok())
            && <XWing as Kem>::PublicKey::from_bytes(&bytes).is_ok();
        is_valid.then(|| Self(Arc::new(bytes))).ok_or(SealError::HybridKey)
    }

    /// Returns the key's bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0[..]
    }

    /// Returns the SHA-256 of the key's bytes.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.as_bytes()).into()
    }
}

impl fmt::Debug for HybridPublic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HybridPublic({}…)", HEXLOWER.encode(&self.hash()[..4]))
    }
}

impl serde::Serialize for HybridPublic {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        base64::serialize(self.as_bytes(), s)
    }
}

impl<'de> serde::Deserialize<'de> for HybridPublic {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Self::from_bytes(&base64::deserialize(d)?).map_err(serde::de::Error::custom)
    }
}

impl<C> minicbor::Encode<C> for HybridPublic {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        e.bytes(self.as_bytes())?.ok()
    }
}

impl<'b, C> minicbor::Decode<'b, C> for HybridPublic {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        Self::from_bytes(d.bytes()?).map_err(minicbor::decode::Error::custom)
    }
}

/// The seed of an X-Wing key pair, in locked memory, together with the public half.
#[derive(Debug)]
pub struct HybridSecret {
    seed: Secret32,
    public: HybridPublic,
}

impl HybridSecret {
    /// Generates a key pair.
    pub fn random(rng: &mut impl CryptoRng) -> Self {
        Self::from_secret(Secret32::random(rng))
    }

    /// Creates a key pair from its seed, which is X-Wing's private key. All 32-byte values are valid.
    pub fn from_secret(seed: Secret32) -> Self {
        let public = wipe_deep_stack_after(|| XWing::sk_to_pk(&private(&seed)).to_bytes().into());
        Self { seed, public: HybridPublic(Arc::new(public)) }
    }

    /// Returns the public half.
    pub const fn public(&self) -> &HybridPublic {
        &self.public
    }

    /// Returns the seed, to be sealed by the caller.
    pub fn expose_secret(&self) -> &Secret32 {
        &self.seed
    }
}

/// Seals `plaintext` like [`super::seal_to`]. The result is [`ENCAPSULATED`] + [`super::TAG`] bytes longer than the
/// plaintext.
///
/// # Panics
/// If `info` is longer than [`MAX_INFO`].
pub fn seal_to(public: &HybridPublic, info: &[u8], aad: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8> {
    assert!(info.len() <= MAX_INFO, "an info of {} bytes", info.len());
    let key = <XWing as Kem>::PublicKey::from_bytes(public.as_bytes()).expect("a checked public key");
    wipe_deep_stack_after(|| {
        let (encapsulated, mut context) =
            hpke::setup_sender_with_rng::<AesGcm256, HkdfSha256, XWing>(&OpModeS::Base, &key, info, rng)
                .expect("X-Wing encapsulates to every key");
        let ciphertext = context.seal(plaintext, aad).expect("the first message of a session");
        [&encapsulated.to_bytes()[..], &ciphertext].concat()
    })
}

/// Opens the output of [`seal_to`].
///
/// # Errors
/// [`SealError::Refused`] for every cause.
pub fn open_with(secret: &HybridSecret, info: &[u8], aad: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
    let (encapsulated, ciphertext) = sealed.split_at_checked(ENCAPSULATED).ok_or(SealError::Refused)?;
    if info.len() > MAX_INFO {
        return Err(SealError::Refused);
    }
    let open = || {
        let encapsulated = <XWing as Kem>::EncappedKey::from_bytes(encapsulated)?;
        let key = private(&secret.seed);
        let mut context =
            hpke::setup_receiver::<AesGcm256, HkdfSha256, XWing>(&OpModeR::Base, &key, &encapsulated, info)?;
        context.open(ciphertext, aad).map(SecretBytes::from_vec)
    };
    wipe_deep_stack_after(open).map_err(|_| SealError::Refused)
}

fn private(seed: &Secret32) -> <XWing as Kem>::PrivateKey {
    <XWing as Kem>::PrivateKey::from_bytes(seed.expose_secret()).expect("32 bytes")
}
