//! Capsules that also need a key in a hardware security module (HSM). A preview: the format can still change.
//!
//! An HSM cannot hold a share, because PKCS#11 knows neither ristretto255 nor arithmetic with scalars. But every HSM can
//! compute ECDH on P-256. A root can therefore have *hardware terms*, each the public key H of a key pair in a token:
//!
//! ```text
//! sealer   R' = r'·G', z = x(r'·H), K = HMAC(z, context), context = hash of label, group keys, all H, R'
//! capsule  R', a commitment HMAC(K, constant) for each term, and a capsule of the committees
//! token    z = ECDH(R') inside, K = HMAC(z, context) inside: K comes out, z does not
//! ```
//!
//! The payload is encrypted under all K, and the result is the payload of an ordinary [`Capsule`]. Its label covers R' and
//! the commitments, so its proof does, too.
//!
//! Guarantees:
//! - A payload opens only with a threshold of every committee **and** every K. Either side alone learns nothing.
//! - K is for one capsule. If R' is copied into a capsule with another label or for another root, its token computes
//!   another K.
//! - A recipient recognises a false K by the commitment, before it uses it.
//!
//! The caller verifies the capsule before it asks a token, decides whether the recipient may have K (I5), and seals K.

use std::fmt;

use hkdf::Hkdf;
use minicbor::{Decode, Encode};
use p256::elliptic_curve::point::AffineCoordinates;
use p256::elliptic_curve::sec1::ToEncodedPoint;
use p256::{NonZeroScalar, PublicKey};
use rand_core::CryptoRng;
use sha2::{Sha256, Sha512};
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, Zeroizing};

use crate::capsule::{Capsule, CapsuleError, MAX_PAYLOAD, VerifiedCapsule, seal};
use crate::codec::{self, DecodeError};
use crate::combine::CombineError;
use crate::hash::FramedHash;
use crate::rng::{self, HedgedRng};
use crate::schedule::{KeySchedule, TAG_LEN};
use crate::share::RootPublic;
use crate::suite::Ristretto;

/// Length of a public key, compressed, in bytes.
pub(crate) const KEY_LEN: usize = 33;
/// Maximum number of hardware terms that one capsule can require.
pub(crate) const MAX_TERMS: usize = 4;

/// Identifies the encoding. Numbers from 0x8000 are previews, which later versions need not read.
const PREVIEW_FORMAT: u16 = 0x8001;
const LABEL: &[u8] = b"keymesh hardware terms, preview 1";
const COMMITMENT: &[u8] = b"keymesh hardware commitment";
const KDF_SALT: &[u8] = b"keymesh-custody-v1 hardware key schedule";

/// The public key of a hardware term, on P-256.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TermKey(PublicKey);

impl TermKey {
    /// Parses a point in the encoding of SEC 1, compressed or not.
    ///
    /// # Errors
    /// [`DecodeError::Point`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        PublicKey::from_sec1_bytes(bytes).map(Self).map_err(|_| DecodeError::Point { field: "hardware key" })
    }

    /// Returns the compressed point.
    pub fn to_bytes(&self) -> [u8; KEY_LEN] {
        let mut bytes = [0; KEY_LEN];
        bytes.copy_from_slice(self.0.to_encoded_point(true).as_bytes());
        bytes
    }

    /// Returns the point without compression, as key files and tokens use it.
    pub fn to_uncompressed(&self) -> [u8; 65] {
        let mut bytes = [0; 65];
        bytes.copy_from_slice(self.0.to_encoded_point(false).as_bytes());
        bytes
    }

    /// Returns a question that belongs to no capsule, with its answer, to test whether a token has the private key.
    pub fn test(&self, rng: &mut (impl CryptoRng + ?Sized)) -> (TermQuestion, TermValue) {
        let secret = hedged(FramedHash::<Sha512>::new::<Ristretto>("hardware test").part(&*rng::seed(rng)));
        let question = TermQuestion::new(&Self(PublicKey::from_secret_scalar(&secret)), [0; 32]);
        let value = TermValue::new(&secret, &self.0, &question.context);
        (question, value)
    }
}

/// The input from which a token computes a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TermQuestion {
    /// The point R', uncompressed, because not every token accepts compressed points.
    pub point: [u8; 65],
    /// The message for the HMAC under the x-coordinate of the shared point.
    pub context: [u8; 32],
}

impl TermQuestion {
    /// Returns a question that belongs to no capsule, to test whether a token answers.
    pub fn random(rng: &mut (impl CryptoRng + ?Sized)) -> Self {
        let secret = hedged(FramedHash::<Sha512>::new::<Ristretto>("hardware question").part(&*rng::seed(rng)));
        Self::new(&TermKey(PublicKey::from_secret_scalar(&secret)), [0; 32])
    }

    fn new(point: &TermKey, context: [u8; 32]) -> Self {
        Self { point: point.to_uncompressed(), context }
    }
}

/// The value K of a hardware term for one capsule. It is key material.
pub struct TermValue(Zeroizing<[u8; 32]>);

impl TermValue {
    fn new(secret: &NonZeroScalar, point: &PublicKey, context: &[u8; 32]) -> Self {
        let mut shared = (point.to_projective() * **secret).to_affine();
        let x = Zeroizing::new(<[u8; 32]>::from(shared.x()));
        shared.zeroize();
        Self(mac(&x, context))
    }

    /// Takes the value that a token computed; `None` for a wrong length.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        <[u8; 32]>::try_from(bytes).ok().map(|value| Self(Zeroizing::new(value)))
    }

    /// Returns the bytes, to be sealed to the recipient.
    pub fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// Compares two values in constant time.
    pub fn is_equal(&self, other: &Self) -> bool {
        self.0.ct_eq(&*other.0).into()
    }

    fn commitment(&self) -> [u8; 32] {
        *mac(&self.0, COMMITMENT)
    }
}

impl fmt::Debug for TermValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TermValue")
    }
}

/// A capsule with or without hardware terms. Without any, it has the encoding of a [`Capsule`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredCapsule {
    capsule: Capsule<Ristretto>,
    part: Option<HardwarePart>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct HardwarePart {
    point: TermKey,
    /// One for each term, in their order.
    commitments: Vec<[u8; 32]>,
}

#[derive(Encode, Decode)]
struct RawStoredCapsule {
    #[n(0)]
    format: u16,
    #[cbor(n(1), with = "minicbor::bytes")]
    point: Vec<u8>,
    #[cbor(n(2), with = "minicbor::bytes")]
    commitments: Vec<u8>,
    #[cbor(n(3), with = "minicbor::bytes")]
    capsule: Vec<u8>,
}

impl StoredCapsule {
    /// Longest encoding, in bytes.
    pub const MAX_BYTES: usize = Capsule::<Ristretto>::MAX_BYTES + 64 + KEY_LEN + 32 * MAX_TERMS;

    /// Like [`seal`], but opening also needs the private key of each of `terms`, which are distinct.
    ///
    /// # Errors
    /// The errors of [`seal`].
    pub fn seal(
        label: &[u8],
        publics: &[RootPublic<Ristretto>],
        terms: &[TermKey],
        payload: &[u8],
        rng: &mut (impl CryptoRng + ?Sized),
    ) -> Result<Self, CapsuleError> {
        if terms.is_empty() {
            return Ok(Self { capsule: seal(label, publics, payload, rng)?, part: None });
        }
        if payload.len() > MAX_PAYLOAD - TAG_LEN {
            return Err(CapsuleError::PayloadTooLong { len: payload.len() });
        }
        let seed = rng::seed(rng);
        let hash = FramedHash::<Sha512>::new::<Ristretto>("hardware secret").part(&*seed).part(label).part(payload);
        let secret = hedged(hash);
        let point = TermKey(PublicKey::from_secret_scalar(&secret));
        let context = context(label, publics, terms, &point);
        let values: Vec<TermValue> = terms.iter().map(|term| TermValue::new(&secret, &term.0, &context)).collect();
        let commitments: Vec<[u8; 32]> = values.iter().map(TermValue::commitment).collect();
        let inner = key_schedule(&values.iter().collect::<Vec<_>>(), &context).encrypt(&context, payload);
        let capsule = seal(&inner_label(&context, &commitments), publics, &inner, rng)?;
        Ok(Self { capsule, part: Some(HardwarePart { point, commitments }) })
    }

    /// Verifies the capsule like [`Capsule::verify`], for exactly these hardware terms.
    ///
    /// # Errors
    /// The errors of [`Capsule::verify`].
    pub fn verify(
        self,
        label: &[u8],
        publics: &[RootPublic<Ristretto>],
        terms: &[TermKey],
    ) -> Result<(VerifiedCapsule<Ristretto>, HardwareTerms), CapsuleError> {
        // Otherwise, a sealer could leave out the terms that the admins require.
        if self.part.as_ref().map_or(0, |part| part.commitments.len()) != terms.len() {
            return Err(CapsuleError::ProofRefused);
        }
        let Some(part) = self.part else {
            return Ok((self.capsule.verify(label, publics)?, HardwareTerms::default()));
        };
        let context = context(label, publics, terms, &part.point);
        let capsule = self.capsule.verify(&inner_label(&context, &part.commitments), publics)?;
        let question = Some(TermQuestion::new(&part.point, context));
        Ok((capsule, HardwareTerms { question, commitments: part.commitments }))
    }

    /// Returns the length of the payload, which is not secret. It includes [`crate::mask::CAPSULE_OVERHEAD`] if the capsule
    /// has a mask.
    pub fn payload_len(&self) -> usize {
        self.capsule.payload_len().saturating_sub(if self.part.is_some() { TAG_LEN } else { 0 })
    }

    /// Returns the canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let capsule = self.capsule.to_bytes();
        let Some(part) = &self.part else { return capsule };
        codec::encode(&RawStoredCapsule {
            format: PREVIEW_FORMAT,
            point: part.point.to_bytes().to_vec(),
            commitments: part.commitments.as_flattened().to_vec(),
            capsule,
        })
    }

    /// Parses a capsule of a root with or without hardware terms, and does not verify it.
    ///
    /// # Errors
    /// If the bytes are not canonical or exceed a limit.
    pub fn from_bytes(bytes: &[u8], has_terms: bool) -> Result<Self, DecodeError> {
        if !has_terms {
            return Ok(Self { capsule: Capsule::from_bytes(bytes)?, part: None });
        }
        let raw: RawStoredCapsule = codec::decode(bytes, Self::MAX_BYTES)?;
        if raw.format != PREVIEW_FORMAT {
            return Err(DecodeError::Range { field: "format" });
        }
        let (commitments, rest) = raw.commitments.as_chunks::<32>();
        if !rest.is_empty() || !(1..=MAX_TERMS).contains(&commitments.len()) {
            return Err(DecodeError::Length { field: "commitments", got: raw.commitments.len() });
        }
        let point = TermKey::from_bytes(&raw.point)?;
        if point.to_bytes().as_slice() != raw.point {
            return Err(DecodeError::NotCanonical);
        }
        let part = HardwarePart { point, commitments: commitments.to_vec() };
        Ok(Self { capsule: Capsule::from_bytes(&raw.capsule)?, part: Some(part) })
    }
}

/// The hardware terms of a verified capsule; none for most capsules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HardwareTerms {
    question: Option<TermQuestion>,
    commitments: Vec<[u8; 32]>,
}

impl HardwareTerms {
    /// Returns the number of terms.
    pub fn count(&self) -> usize {
        self.commitments.len()
    }

    /// Returns what to ask the tokens, which is the same for all terms; `None` without terms.
    pub fn question(&self) -> Option<&TermQuestion> {
        self.question.as_ref()
    }

    /// Returns true if `value` is that of the term with this index.
    pub fn accepts(&self, term: usize, value: &TermValue) -> bool {
        self.commitments.get(term).is_some_and(|commitment| value.commitment().ct_eq(commitment).into())
    }

    /// Returns the sealed payload. `payload` is that of the committees' capsule, as [`combine`](crate::combine) returned
    /// it, and `value` returns the value of a term by its index.
    ///
    /// # Errors
    /// [`CombineError::MissingTerm`] for a missing or false value, [`CombineError::CapsuleUnsound`] if the sealer was
    /// dishonest.
    pub fn open<'v>(
        &self,
        payload: Zeroizing<Vec<u8>>,
        value: impl Fn(usize) -> Option<&'v TermValue>,
    ) -> Result<Zeroizing<Vec<u8>>, CombineError> {
        let Some(question) = &self.question else { return Ok(payload) };
        let accepted = |term| value(term).filter(|value| self.accepts(term, value));
        let values: Result<Vec<&TermValue>, CombineError> =
            (0..self.count()).map(|term| accepted(term).ok_or(CombineError::MissingTerm { term })).collect();
        let opened = key_schedule(&values?, &question.context).decrypt(&question.context, &payload);
        opened.ok_or_else(|| CombineError::CapsuleUnsound { culprits: Vec::new() })
    }
}

/// The private key of a hardware term in memory instead of a token, for tests.
pub struct SoftwareKey(Zeroizing<NonZeroScalar>);

impl SoftwareKey {
    pub fn generate(rng: &mut (impl CryptoRng + ?Sized)) -> Self {
        Self(hedged(FramedHash::<Sha512>::new::<Ristretto>("hardware software key").part(&*rng::seed(rng))))
    }

    pub fn public(&self) -> TermKey {
        TermKey(PublicKey::from_secret_scalar(&self.0))
    }

    /// Computes what a token would.
    ///
    /// # Errors
    /// [`DecodeError::Point`] if the question has no valid point.
    pub fn answer(&self, question: &TermQuestion) -> Result<TermValue, DecodeError> {
        let point = TermKey::from_bytes(&question.point)?;
        Ok(TermValue::new(&self.0, &point.0, &question.context))
    }
}

impl fmt::Debug for SoftwareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SoftwareKey")
    }
}

/// Returns a secret scalar from a hash that covers a seed and what the scalar is for.
fn hedged(hash: FramedHash<Sha512>) -> Zeroizing<NonZeroScalar> {
    Zeroizing::new(NonZeroScalar::random(&mut HedgedRng::<Ristretto>::new(hash)))
}

/// Returns the HMAC-SHA-256 of `message`. This is the first step of HKDF (RFC 5869, section 2.2).
pub(crate) fn mac(key: &[u8; 32], message: &[u8]) -> Zeroizing<[u8; 32]> {
    let (mac, _) = Hkdf::<Sha256>::extract(Some(key.as_slice()), message);
    let mut out = Zeroizing::new([0; 32]);
    out.copy_from_slice(&mac);
    out
}

/// Returns the digest to which the values of one capsule are bound.
fn context(label: &[u8], publics: &[RootPublic<Ristretto>], terms: &[TermKey], point: &TermKey) -> [u8; 32] {
    let groups: Vec<&[u8]> = publics.iter().map(RootPublic::group_key).collect();
    let terms: Vec<[u8; KEY_LEN]> = terms.iter().map(TermKey::to_bytes).collect();
    let hash = FramedHash::<Sha256>::new::<Ristretto>("hardware context").part(label).list(&groups).list(&terms);
    hash.part(&point.to_bytes()).digest()
}

fn inner_label(context: &[u8; 32], commitments: &[[u8; 32]]) -> Vec<u8> {
    [LABEL, context.as_slice(), commitments.as_flattened()].concat()
}

/// Derives the key of the payload. The values have a fixed length, so their concatenation is unambiguous.
fn key_schedule(values: &[&TermValue], context: &[u8; 32]) -> KeySchedule {
    let mut input = Zeroizing::new(Vec::with_capacity(values.len() * 32));
    values.iter().for_each(|value| input.extend_from_slice(value.expose()));
    KeySchedule::derive(KDF_SALT, &input, context)
}
