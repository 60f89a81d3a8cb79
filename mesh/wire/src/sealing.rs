//! Sealing: to a public key, within a session, and at rest.
//!
//! Guarantees: sealed data opens only with the right key and exactly the same `info` and `aad`. All failures return the
//! same error, so opening is no oracle. The caller provides all randomness. The module implements RFC 9180 (HPKE, base
//! mode, DHKEM(X25519, HKDF-SHA256), HKDF-SHA256, AES-256-GCM) with the `hpke` crate and the curve arithmetic of aws-lc
//! in `kem`. For data on disk it uses AES-256-GCM with a random 96-bit nonce (NIST SP 800-38D, 8.2.2). It serves I1 and
//! I10: shares and keys cross a boundary only when sealed.
//!
//! A later quantum computer can open what was sealed to an X25519 key, but not what [`hybrid`] seals.
//!
//! Base mode does not authenticate the sender; [`crate::sign`] provides signatures. The caller defines `info`, `aad`
//! and the encoding of the plaintext.

use std::fmt;
use std::str::FromStr;

use aes_gcm::aead::{Aead as _, KeyInit as _, Payload};
use aes_gcm::{Aes256Gcm, Nonce};
use data_encoding::HEXLOWER;
use hpke::aead::{AeadCtxR, AeadCtxS, AesGcm256};
use hpke::kdf::HkdfSha256;
use hpke::{Deserializable as _, Kem, OpModeR, OpModeS, Serializable as _};
use keymesh_kem::dhkem::{self, Dhkem, Private};
use rand_core::CryptoRng;

use crate::secret::{Secret32, SecretBytes, wipe_stack_after};

pub mod hybrid;
mod known;
pub mod recipient;

use known::SecretCache;

/// Length of an encapsulated key, in bytes.
pub const ENCAPSULATED: usize = 32;

/// Length of an authentication tag, in bytes.
pub const TAG: usize = 16;

/// Maximum length of `info`, in bytes. RFC 9180 leaves the limit to the key derivation, which uses a 16-bit length.
pub(crate) const MAX_INFO: usize = 65_000;

/// First byte of the output of [`seal_at_rest`]. It stands for AES-256-GCM with the 96-bit nonce before the ciphertext.
const AT_REST: u8 = 1;
const NONCE: usize = 12;

/// The reason why data was not sealed or opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// Altered, truncated, sealed to another key, or opened with another `info` or `aad`. These cases are deliberately
    /// indistinguishable.
    #[error("the sealed bytes do not open with this key in this context")]
    Refused,
    /// The bytes are not a valid public key.
    #[error("not an X25519 public key in canonical form, or a point of small order")]
    PublicKey,
    /// The session has used all its sequence numbers.
    #[error("the sealing session has reached its limit of messages")]
    Exhausted,
    /// The bytes are not a valid hybrid public key.
    #[error("not an X-Wing public key of {} bytes in canonical form", hybrid::PUBLIC)]
    HybridKey,
}

/// An X25519 public key to seal to. It is checked once to be canonical and not of small order, so that sealing cannot
/// fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SealingPublic([u8; 32]);

impl SealingPublic {
    /// Checks `bytes` as a public key.
    ///
    /// # Errors
    /// [`SealError::PublicKey`] for a non-canonical encoding (which RFC 7748 would reduce) and for points whose shared
    /// secret is zero with every key.
    pub fn from_bytes(bytes: [u8; 32]) -> Result<Self, SealError> {
        let canonical = bytes[31] < 0x7f || (bytes[31] == 0x7f && (bytes[1..31] != [0xff; 30] || bytes[0] < 0xed));
        if !canonical || SMALL_ORDER.contains(&bytes) {
            return Err(SealError::PublicKey);
        }
        Ok(Self(bytes))
    }

    /// Returns the key's bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    fn key(&self) -> <Dhkem as Kem>::PublicKey {
        <Dhkem as Kem>::PublicKey::from_bytes(&self.0).expect("32 bytes")
    }
}

/// The canonical encodings of the points of small order on the curve and its twist: 0, 1, −1 and two of order eight.
const SMALL_ORDER: [[u8; 32]; 5] = [
    [0; 32],
    {
        let mut one = [0; 32];
        one[0] = 1;
        one
    },
    {
        let mut minus_one = [0xff; 32];
        minus_one[0] = 0xec;
        minus_one[31] = 0x7f;
        minus_one
    },
    [
        0xe0, 0xeb, 0x7a, 0x7c, 0x3b, 0x41, 0xb8, 0xae, 0x16, 0x56, 0xe3, 0xfa, 0xf1, 0x9f, 0xc4, 0x6a, 0xda, 0x09,
        0x8d, 0xeb, 0x9c, 0x32, 0xb1, 0xfd, 0x86, 0x62, 0x05, 0x16, 0x5f, 0x49, 0xb8, 0x00,
    ],
    [
        0x5f, 0x9c, 0x95, 0xbc, 0xa3, 0x50, 0x8c, 0x24, 0xb1, 0xd0, 0xb1, 0x55, 0x9c, 0x83, 0xef, 0x5b, 0x04, 0x44,
        0x5c, 0xc4, 0x58, 0x1c, 0x8e, 0x86, 0xd8, 0x22, 0x4e, 0xdd, 0xd0, 0x9f, 0x11, 0x57,
    ],
];

impl fmt::Display for SealingPublic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for SealingPublic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealingPublic({}…)", HEXLOWER.encode(&self.0[..4]))
    }
}

impl FromStr for SealingPublic {
    type Err = SealError;

    fn from_str(text: &str) -> Result<Self, SealError> {
        let bytes = HEXLOWER.decode(text.as_bytes()).map_err(|_| SealError::PublicKey)?;
        Self::from_bytes(bytes.try_into().map_err(|_| SealError::PublicKey)?)
    }
}

impl serde::Serialize for SealingPublic {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for SealingPublic {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(d)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

impl<C> minicbor::Encode<C> for SealingPublic {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        e.bytes(&self.0)?.ok()
    }
}

impl<'b, C> minicbor::Decode<'b, C> for SealingPublic {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        let bytes =
            d.bytes()?.try_into().map_err(|_| minicbor::decode::Error::message("public key of wrong length"))?;
        Self::from_bytes(bytes).map_err(minicbor::decode::Error::custom)
    }
}

/// The private half of a sealing key pair, in locked memory, together with the public half.
#[derive(Debug)]
pub struct SealingSecret {
    scalar: Secret32,
    public: SealingPublic,
    cache: SecretCache,
}

impl SealingSecret {
    /// Generates a key pair.
    pub fn random(rng: &mut impl CryptoRng) -> Self {
        Self::from_secret(Secret32::random(rng))
    }

    /// Creates a private key from its bytes. All 32-byte values are valid, because X25519 clamps them when they are
    /// used.
    pub fn from_secret(scalar: Secret32) -> Self {
        // A clamped scalar times the base point is never of small order and always has a canonical encoding.
        let public = SealingPublic(dhkem::public_half(scalar.expose_secret()));
        Self { scalar, public, cache: SecretCache::default() }
    }

    /// Returns the public half.
    pub const fn public(&self) -> SealingPublic {
        self.public
    }

    /// Returns the private key's bytes, to be sealed by the caller.
    pub fn expose_secret(&self) -> &Secret32 {
        &self.scalar
    }

    fn key(&self) -> Private {
        Private::with_public(self.scalar.expose_secret(), self.public.0)
    }
}

/// Seals `plaintext` to the holder of the private half of `public`. Returns the encapsulated key followed by the
/// ciphertext, which together are [`ENCAPSULATED`] + [`TAG`] bytes longer than the plaintext.
///
/// `info` separates purposes (the key is derived from it); `aad` binds data that is sent along with the ciphertext.
///
/// # Panics
/// If `info` is longer than [`MAX_INFO`].
pub fn seal_to(public: &SealingPublic, info: &[u8], aad: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8> {
    let (mut session, encapsulated) = SessionSealer::new(public, info, rng);
    let ciphertext = session.seal(aad, plaintext).expect("the first message of a session");
    [&encapsulated[..], &ciphertext].concat()
}

/// Opens the output of [`seal_to`].
///
/// # Errors
/// [`SealError::Refused`] for every cause.
pub fn open_with(secret: &SealingSecret, info: &[u8], aad: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
    let (encapsulated, ciphertext) = sealed.split_first_chunk().ok_or(SealError::Refused)?;
    SessionOpener::new(secret, encapsulated, info)?.open(aad, ciphertext)
}

/// Opens data like [`open_with`], but remembers the shared secret for data that will probably be opened again with the
/// same private key. This saves the curve arithmetic, nine tenths of the work. All checks are repeated each time.
///
/// # Errors
/// [`SealError::Refused`] for every cause.
pub fn open_again_with(
    secret: &SealingSecret,
    info: &[u8],
    aad: &[u8],
    sealed: &[u8],
) -> Result<SecretBytes, SealError> {
    let (encapsulated, ciphertext) = sealed.split_first_chunk().ok_or(SealError::Refused)?;
    let (shared, is_new) = match secret.cache.get(encapsulated) {
        Some(shared) => (shared, false),
        None => (secret.key().shared_with(encapsulated).ok_or(SealError::Refused)?, true),
    };
    let key = secret.key().knowing(*encapsulated, shared.clone());
    let opened = SessionOpener::start(&key, encapsulated, info)?.open(aad, ciphertext)?;
    if is_new {
        secret.cache.put(*encapsulated, &shared);
    }
    Ok(opened)
}

/// The sending end of an HPKE context, which seals many messages under one encapsulated key and numbers them
/// implicitly.
///
/// All releases of a connection share one context, which saves two scalar multiplications for each. So they cannot be
/// pipelined or multiplexed.
pub struct SessionSealer {
    context: AeadCtxS<AesGcm256, HkdfSha256, Dhkem>,
}

impl SessionSealer {
    /// Starts a session to `public`. The second value is the encapsulated key, which the receiver needs.
    ///
    /// # Panics
    /// If `info` is longer than [`MAX_INFO`].
    pub fn new(public: &SealingPublic, info: &[u8], rng: &mut impl CryptoRng) -> (Self, [u8; ENCAPSULATED]) {
        assert!(info.len() <= MAX_INFO, "an info of {} bytes", info.len());
        let (encapsulated, context) = hpke::setup_sender_with_rng(&OpModeS::Base, &public.key(), info, rng)
            .expect("a checked public key gives a shared secret");
        (Self { context }, encapsulated.to_bytes().into())
    }

    /// Seals the next message, which becomes [`TAG`] bytes longer.
    ///
    /// # Errors
    /// [`SealError::Exhausted`] after 2^96 messages.
    pub fn seal(&mut self, aad: &[u8], plaintext: &[u8]) -> Result<Vec<u8>, SealError> {
        wipe_stack_after(|| self.context.seal(plaintext, aad)).map_err(|_| SealError::Exhausted)
    }
}

impl fmt::Debug for SessionSealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionSealer")
    }
}

/// The receiving end of an HPKE context, which opens messages only in the order in which they were sealed.
pub struct SessionOpener {
    context: AeadCtxR<AesGcm256, HkdfSha256, Dhkem>,
}

impl SessionOpener {
    /// Starts a session with the sender's encapsulated key.
    ///
    /// # Errors
    /// [`SealError::Refused`] for an encapsulated key of small order or an overlong `info`.
    pub fn new(secret: &SealingSecret, encapsulated: &[u8; ENCAPSULATED], info: &[u8]) -> Result<Self, SealError> {
        Self::start(&secret.key(), encapsulated, info)
    }

    fn start(key: &Private, encapsulated: &[u8; ENCAPSULATED], info: &[u8]) -> Result<Self, SealError> {
        if info.len() > MAX_INFO {
            return Err(SealError::Refused);
        }
        let encapsulated = <Dhkem as Kem>::EncappedKey::from_bytes(encapsulated).expect("32 bytes");
        hpke::setup_receiver(&OpModeR::Base, key, &encapsulated, info)
            .map(|context| Self { context })
            .map_err(|_| SealError::Refused)
    }

    /// Opens the next message. A rejected message does not count: the right one can still be opened afterwards.
    ///
    /// # Errors
    /// [`SealError::Refused`] if the ciphertext is not the next message or was sealed with another `aad`.
    pub fn open(&mut self, aad: &[u8], ciphertext: &[u8]) -> Result<SecretBytes, SealError> {
        let opened = wipe_stack_after(|| self.context.open(ciphertext, aad).map(SecretBytes::from_vec));
        opened.map_err(|_| SealError::Refused)
    }
}

impl fmt::Debug for SessionOpener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionOpener")
    }
}

/// Seals `plaintext` with a symmetric key for storage. The output is the suite byte, nonce, ciphertext and tag.
///
/// `aad` names the storage location, so that the data cannot be opened at another one. The nonce is random: use one key
/// for at most 2^32 calls, because nonces may repeat beyond that.
pub fn seal_at_rest(key: &Secret32, aad: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8> {
    let mut nonce = [0; NONCE];
    rng.fill_bytes(&mut nonce);
    let seal =
        || Aes256Gcm::new(key.expose_secret().into()).encrypt(&Nonce::from(nonce), Payload { msg: plaintext, aad });
    let ciphertext = wipe_stack_after(seal).expect("shorter than the 64 GiB limit of AES-GCM");
    [&[AT_REST][..], &nonce, &ciphertext].concat()
}

/// Opens the output of [`seal_at_rest`].
///
/// # Errors
/// [`SealError::Refused`] for an unknown suite, another key, another `aad`, or altered bytes.
pub fn open_at_rest(key: &Secret32, aad: &[u8], sealed: &[u8]) -> Result<SecretBytes, SealError> {
    let body = sealed.strip_prefix(&[AT_REST]).ok_or(SealError::Refused)?;
    let (nonce, ciphertext) = body.split_first_chunk::<NONCE>().ok_or(SealError::Refused)?;
    let open = || {
        let opened =
            Aes256Gcm::new(key.expose_secret().into()).decrypt(&Nonce::from(*nonce), Payload { msg: ciphertext, aad });
        opened.map(SecretBytes::from_vec)
    };
    wipe_stack_after(open).map_err(|_| SealError::Refused)
}

#[cfg(test)]
mod tests;
