//! Hybrid sealing to a public key, which a later quantum computer cannot open.
//!
//! Guarantees: the same as [`super::seal_to`], as long as either ML-KEM-768 (FIPS 203) or X25519 is secure. The
//! module implements HPKE in base mode with X-Wing (KEM 0x647A), HKDF-SHA256 and AES-256-GCM with the `hpke` crate. The
//! caller provides all randomness, and the same randomness gives the same bytes.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use hpke::aead::AesGcm256;
use hpke::kdf::HkdfSha256;
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use keymesh_kem::xwing::{Private, XWing};
use rand_core::CryptoRng;
use sha2::{Digest as _, Sha256};

use super::{MAX_INFO, SealError, SealingPublic};
use crate::secret::{Secret32, SecretBytes, wipe_deep_stack_after};

/// Length of a public key, in bytes: the ML-KEM-768 key, then the X25519 key.
pub const PUBLIC: usize = keymesh_kem::xwing::PUBLIC;

/// Length of an encapsulated key, in bytes.
pub const ENCAPSULATED: usize = keymesh_kem::xwing::CIPHERTEXT;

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

/// Writes the key as base64url without padding.
impl fmt::Display for HybridPublic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64URL_NOPAD.encode(self.as_bytes()))
    }
}

impl FromStr for HybridPublic {
    type Err = SealError;

    fn from_str(text: &str) -> Result<Self, SealError> {
        Self::from_bytes(&BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| SealError::HybridKey)?)
    }
}

impl serde::Serialize for HybridPublic {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for HybridPublic {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        <std::borrow::Cow<'de, str>>::deserialize(d)?.parse().map_err(serde::de::Error::custom)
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
        let public =
            wipe_deep_stack_after(|| XWing::sk_to_pk(&Private::expand(seed.expose_secret(), None)).to_bytes().into());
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

    /// Runs `work` with the expanded key, which is wiped afterwards. Expanding takes as long as opening.
    pub(super) fn with_expanded<T>(&self, work: impl FnOnce(&Private) -> T) -> T {
        wipe_deep_stack_after(|| work(&Private::expand(self.seed.expose_secret(), self.public.0.last_chunk().copied())))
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
    secret.with_expanded(|key| open_expanded(key, info, aad, sealed))
}

/// Does the same as [`open_with`] with an expanded key.
pub(super) fn open_expanded(key: &Private, info: &[u8], aad: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
    let (encapsulated, ciphertext) = sealed.split_at_checked(ENCAPSULATED).ok_or(SealError::Refused)?;
    if info.len() > MAX_INFO {
        return Err(SealError::Refused);
    }
    let open = || {
        let encapsulated = <XWing as Kem>::EncappedKey::from_bytes(encapsulated)?;
        let mut context =
            hpke::setup_receiver::<AesGcm256, HkdfSha256, XWing>(&OpModeR::Base, key, &encapsulated, info)?;
        context.open(ciphertext, aad).map(SecretBytes::from_vec)
    };
    wipe_deep_stack_after(open).map_err(|_| SealError::Refused)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use rand_chacha::ChaCha20Rng;
    use rand_core::{SeedableRng, TryCryptoRng, TryRng};

    use super::*;
    use crate::sealing::TAG;

    fn hex(text: &str) -> Vec<u8> {
        HEXLOWER.decode(text.as_bytes()).expect("hex")
    }

    /// Returns the randomness of a test vector.
    struct Given(Vec<u8>);

    impl TryRng for Given {
        type Error = Infallible;

        fn try_next_u32(&mut self) -> Result<u32, Infallible> {
            unreachable!("X-Wing draws bytes")
        }

        fn try_next_u64(&mut self) -> Result<u64, Infallible> {
            unreachable!("X-Wing draws bytes")
        }

        fn try_fill_bytes(&mut self, to: &mut [u8]) -> Result<(), Infallible> {
            to.copy_from_slice(&self.0);
            Ok(())
        }
    }

    impl TryCryptoRng for Given {}

    /// The first vector of draft-connolly-cfrg-xwing-kem, with the SHA-256 of its public key and ciphertext.
    #[test]
    fn the_published_vector_is_reproduced() {
        let seed = hex("7f9c2ba4e88f827d616045507605853ed73b8093f6efbc88eb1a6eacfa66ef26");
        let randomness = [
            hex("3cb1eea988004b93103cfb0aeefd2a686e01fa4a58e8a3639ca8a1e3f9ae57e2"),
            hex("35b8cc873c23dc62b8d260169afa2f75ab916a58d974918835d25e6a435085b2"),
        ];
        let secret = HybridSecret::from_secret(Secret32::build(|bytes| bytes.copy_from_slice(&seed)));
        assert_eq!(secret.public().hash()[..], hex("2e816deebcd76c5c80d0cd2d174478871658e8e2ff42bc9d4a6e486372e856bb"));
        let sealed = seal_to(secret.public(), b"", b"", b"", &mut Given(randomness.concat()));
        let encapsulated = &sealed[..ENCAPSULATED];
        assert_eq!(
            Sha256::digest(encapsulated)[..],
            hex("17cd532d657e44c897ca6583e548a5424fc70bf54f99515a4d2bcf99e3469f33")
        );
        let encapsulated = <XWing as Kem>::EncappedKey::from_bytes(encapsulated).expect("its length");
        let shared = secret.with_expanded(|key| XWing::decap(key, None, &encapsulated)).expect("a secret");
        assert_eq!(shared.0[..], hex("d2df0522128f09dd8e2c92b1e905c793d8f57a54c3da25861f10bf4ca613e384"));
    }

    #[test]
    fn sealed_data_opens_only_unaltered_and_for_its_recipient_and_context() {
        let mut rng = ChaCha20Rng::seed_from_u64(203);
        let (secret, other) = (HybridSecret::random(&mut rng), HybridSecret::random(&mut rng));
        let sealed = seal_to(secret.public(), b"info", b"aad", b"key", &mut rng);
        assert_eq!(sealed.len(), ENCAPSULATED + 3 + TAG);
        assert_eq!(open_with(&secret, b"info", b"aad", &sealed).expect("its own").expose_secret(), b"key");
        assert_eq!(open_with(&other, b"info", b"aad", &sealed).err(), Some(SealError::Refused));
        assert!(open_with(&secret, b"inf", b"aad", &sealed).is_err());
        assert!(open_with(&secret, b"info", b"aa", &sealed).is_err());
        // Both ends of the ML-KEM ciphertext, of the X25519 key and of the rest.
        for place in [0, 1087, 1088, ENCAPSULATED - 1, ENCAPSULATED, sealed.len() - 1] {
            let mut altered = sealed.clone();
            altered[place] ^= 0x80;
            assert!(open_with(&secret, b"info", b"aad", &altered).is_err(), "byte {place}");
            assert!(open_with(&secret, b"info", b"aad", &sealed[..place]).is_err(), "{place} bytes");
        }
    }

    #[test]
    fn both_halves_of_a_public_key_are_checked() {
        let key = HybridSecret::random(&mut ChaCha20Rng::seed_from_u64(1)).public().clone();
        assert_eq!(key.to_string().parse(), Ok(key.clone()));
        let bytes = key.as_bytes();
        let unreduced = [&[0xff; 2], &bytes[2..]].concat();
        let small_order = [&bytes[..PUBLIC - 32], &[0; 32]].concat();
        for invalid in [&unreduced, &small_order, &bytes[1..], &[]] {
            assert_eq!(HybridPublic::from_bytes(invalid), Err(SealError::HybridKey));
        }
    }
}
