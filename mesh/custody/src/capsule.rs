//! Capsules: ciphertexts to one or more roots, bound to a label that states their purpose.
//!
//! The scheme is TDH2 of Shoup and Gennaro ("Securing threshold cryptosystems against chosen ciphertext attack", 2002),
//! with one point R = r·G for all required committees. The key is derived from every r·Yᵢ, in order, so a capsule opens
//! only if every committee takes part. Public keys are never summed, so no committee can cancel another's.
//!
//! Guarantees:
//! - The proof shows that the sealer knew r (R and R̄ = r·H have the same logarithm). It covers the label, all Yᵢ, R,
//!   R̄ and the payload ciphertext. A capsule assembled from parts of another does not verify, so a custodian that acts
//!   only on a [`VerifiedCapsule`] is no oracle for chosen points.
//! - A capsule opens to at most one payload. AES-GCM does not commit to its key: a sealer that colludes with a
//!   custodian could make one ciphertext that opens under both a right and a wrong combination. The key schedule
//!   therefore also yields a commitment to the key. It is stored in the capsule and compared before anything is
//!   decrypted.
//! - The randomness is hedged: r and the proof's nonce are hashed from random bytes and all sealed input. A generator
//!   that repeats itself (a cloned machine) produces equal capsules for equal input, and does no other harm.
//!
//! The caller authenticates the public keys and defines the label (see `docs/internals/wire-format.md`). The capsule
//! does not contain the label, because the party that opens it knows the purpose.

use std::fmt;

use minicbor::{Decode, Encode};
use rand_core::CryptoRng;
use sha2::{Sha256, Sha512};
use zeroize::Zeroizing;

use crate::codec::{self, DecodeError};
use crate::hash::FramedHash;
use crate::proof::Proof;
use crate::rng;
use crate::schedule::{KeySchedule, TAG_LEN};
use crate::secret::{SecretPoint, SecretScalar};
use crate::share::RootPublic;
use crate::suite::{self, Element, MAX_POINT_LEN, MAX_SCALAR_LEN, Scalar, Suite};

/// Longest payload, in bytes.
pub const MAX_PAYLOAD: usize = 64 * 1024 + 128;
/// Longest label, in bytes.
pub(crate) const MAX_LABEL: usize = 4 * 1024;
/// Maximum number of committees that one capsule can require.
pub(crate) const MAX_COMMITTEES: usize = 16;

const KDF_SALT: &[u8] = b"keymesh-custody-v1 TDH2 key schedule";

/// An error in the arguments of [`seal`], or in a capsule that is verified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CapsuleError {
    #[error("the payload has {len} bytes; the limit is {MAX_PAYLOAD}")]
    PayloadTooLong { len: usize },
    #[error("the label has {len} bytes; the limit is {MAX_LABEL}")]
    LabelTooLong { len: usize },
    /// No committee, or more than [`MAX_COMMITTEES`].
    #[error("{count} committees given; a capsule takes 1 to {MAX_COMMITTEES}")]
    CommitteeCount { count: usize },
    /// The same root twice, which would count as two required committees.
    #[error("committees {first} and {second} have the same root")]
    DuplicateRoot {
        /// The first position, counted from 0.
        first: usize,
        second: usize,
    },
    /// The capsule was made for another label, other roots or other points, or its payload was replaced.
    #[error("the capsule's proof is invalid for this label and these roots")]
    ProofRefused,
    /// An intermediate value is the identity, which does not happen with honest input.
    #[error("a computed point is the identity")]
    Degenerate,
}

/// A ciphertext to one or more roots. It cannot be used before [`Capsule::verify`].
#[derive(Clone, PartialEq, Eq)]
pub struct Capsule<C: Suite> {
    r: Element<C>,
    r_bar: Element<C>,
    /// The encodings of both points, which take long to compute.
    points: [Vec<u8>; 2],
    proof: Proof<C>,
    commitment: [u8; 32],
    ciphertext: Vec<u8>,
}

#[derive(Encode, Decode)]
struct RawCapsule {
    #[n(0)]
    suite: u16,
    #[cbor(n(1), with = "minicbor::bytes")]
    r: Vec<u8>,
    #[cbor(n(2), with = "minicbor::bytes")]
    r_bar: Vec<u8>,
    #[cbor(n(3), with = "minicbor::bytes")]
    challenge: Vec<u8>,
    #[cbor(n(4), with = "minicbor::bytes")]
    response: Vec<u8>,
    #[cbor(n(5), with = "minicbor::bytes")]
    commitment: Vec<u8>,
    #[cbor(n(6), with = "minicbor::bytes")]
    ciphertext: Vec<u8>,
}

/// Seals `payload` (at most [`MAX_PAYLOAD`] bytes) so that it opens only under `label` and with t members of every
/// committee in `publics`, whose order matters. The caller has authenticated `publics`.
///
/// # Errors
/// If a size or the list of committees is out of bounds.
pub fn seal<C: Suite>(
    label: &[u8],
    publics: &[RootPublic<C>],
    payload: &[u8],
    rng: &mut (impl CryptoRng + ?Sized),
) -> Result<Capsule<C>, CapsuleError> {
    if payload.len() > MAX_PAYLOAD {
        return Err(CapsuleError::PayloadTooLong { len: payload.len() });
    }
    let context = Context::new(label, publics)?;
    let seed = rng::seed(rng);
    let hedge = |name| {
        SecretScalar::<C>::new(
            FramedHash::<Sha512>::new::<C>(name).part(&*seed).part(&context.digest).part(payload).scalar::<C>(),
        )
    };
    let (secret, nonce) = (hedge("capsule r"), hedge("capsule nonce"));
    let shared: Vec<SecretPoint<C>> =
        publics.iter().map(|public| SecretPoint::new(public.group() * *secret.expose())).collect();
    let r = C::generator_times(secret.expose());
    let r_bytes = suite::point_bytes::<C>(&r).ok_or(CapsuleError::Degenerate)?;
    let keys = context.keys_for(&r_bytes, &shared)?;
    let ciphertext = keys.encrypt(&context.digest, payload);
    Capsule::prove(&context, &secret, &nonce, keys.commitment(), ciphertext)
}

impl<C: Suite> Capsule<C> {
    /// Longest encoding, in bytes.
    pub const MAX_BYTES: usize = 128 + 2 * (MAX_POINT_LEN + MAX_SCALAR_LEN) + MAX_PAYLOAD + TAG_LEN;

    /// Checks the proof against the label and the ordered roots that the caller expects. The caller takes both from its
    /// own replica, never from the sender of the capsule.
    ///
    /// # Errors
    /// [`CapsuleError::ProofRefused`] if any part was replaced; the other variants for invalid arguments.
    pub fn verify(self, label: &[u8], publics: &[RootPublic<C>]) -> Result<VerifiedCapsule<C>, CapsuleError> {
        let context = Context::new(label, publics)?;
        let challenge = |nonces: &[_]| context.challenge::<C>(&self.points, nonces, &self.commitment, &self.ciphertext);
        if !self.proof.holds(self.r, &[(C::second_generator(), self.r_bar)], challenge) {
            return Err(CapsuleError::ProofRefused);
        }
        let head = CapsuleHead { hash: self.hash(), r: self.r, r_bytes: self.points[0].clone() };
        Ok(VerifiedCapsule { capsule: self, context, head })
    }

    /// Returns the length of the payload, which is not secret.
    pub(crate) fn payload_len(&self) -> usize {
        self.ciphertext.len() - TAG_LEN
    }

    /// Returns the canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let [r, r_bar] = self.points.clone();
        codec::encode(&RawCapsule {
            suite: C::SUITE_ID,
            r,
            r_bar,
            challenge: suite::scalar_bytes::<C>(&self.proof.challenge),
            response: suite::scalar_bytes::<C>(&self.proof.response),
            commitment: self.commitment.to_vec(),
            ciphertext: self.ciphertext.clone(),
        })
    }

    /// Parses a capsule without verifying its proof.
    ///
    /// # Errors
    /// If the bytes are not canonical or exceed a limit.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let raw: RawCapsule = codec::decode(bytes, Self::MAX_BYTES)?;
        codec::check_suite::<C>(raw.suite)?;
        if !(TAG_LEN..=MAX_PAYLOAD + TAG_LEN).contains(&raw.ciphertext.len()) {
            return Err(DecodeError::Length { field: "ciphertext", got: raw.ciphertext.len() });
        }
        Ok(Capsule {
            r: codec::point::<C>("R", &raw.r)?,
            r_bar: codec::point::<C>("R-bar", &raw.r_bar)?,
            points: [raw.r, raw.r_bar],
            proof: codec::proof::<C>(&raw.challenge, &raw.response)?,
            commitment: codec::array32("commitment", &raw.commitment)?,
            ciphertext: raw.ciphertext,
        })
    }

    /// Returns a digest of the canonical bytes, to which partials are bound.
    pub fn hash(&self) -> [u8; 32] {
        FramedHash::<Sha256>::new::<C>("capsule").part(&self.to_bytes()).digest()
    }

    /// Assembles the capsule of `secret` from a ciphertext that was made with its key.
    fn prove(
        context: &Context,
        secret: &SecretScalar<C>,
        nonce: &SecretScalar<C>,
        commitment: [u8; 32],
        ciphertext: Vec<u8>,
    ) -> Result<Self, CapsuleError> {
        let base = C::second_generator();
        let (r, r_bar) = (C::generator_times(secret.expose()), base * *secret.expose());
        let bytes = |point| suite::point_bytes::<C>(point).ok_or(CapsuleError::Degenerate);
        let points = [bytes(&r)?, bytes(&r_bar)?];
        let challenge = |nonces: &[_]| context.challenge::<C>(&points, nonces, &commitment, &ciphertext);
        let proof = Proof::new(&[base], secret, nonce, challenge).ok_or(CapsuleError::Degenerate)?;
        Ok(Capsule { r, r_bar, points, proof, commitment, ciphertext })
    }

    /// Makes a capsule with a valid proof but an arbitrary commitment and ciphertext, as a dishonest sealer could.
    #[cfg(test)]
    pub(crate) fn danger_seal_wrongly(
        label: &[u8],
        publics: &[RootPublic<C>],
        r: Scalar<C>,
        commitment: [u8; 32],
        ciphertext: Vec<u8>,
    ) -> Result<Self, CapsuleError> {
        let nonce = SecretScalar::new(r + suite::one::<C>());
        Self::prove(&Context::new(label, publics)?, &SecretScalar::new(r), &nonce, commitment, ciphertext)
    }
}

impl<C: Suite> fmt::Debug for Capsule<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Capsule({} bytes sealed)", self.ciphertext.len().saturating_sub(TAG_LEN))
    }
}

/// A capsule whose proof is valid for one label and one ordered list of roots.
#[derive(Clone)]
pub struct VerifiedCapsule<C: Suite> {
    capsule: Capsule<C>,
    context: Context,
    head: CapsuleHead<C>,
}

/// The part of a capsule that its partials refer to: the capsule's hash and its point R.
///
/// It suffices to verify a partial but not to open anything, because it lacks the ciphertext. It can therefore remain
/// where the capsule has been erased. It does not prove that R belongs to a valid capsule.
#[derive(Clone, PartialEq, Eq)]
pub struct CapsuleHead<C: Suite> {
    hash: [u8; 32],
    r: Element<C>,
    r_bytes: Vec<u8>,
}

#[derive(Encode, Decode)]
struct RawHead {
    #[n(0)]
    suite: u16,
    #[cbor(n(1), with = "minicbor::bytes")]
    hash: Vec<u8>,
    #[cbor(n(2), with = "minicbor::bytes")]
    r: Vec<u8>,
}

impl<C: Suite> CapsuleHead<C> {
    /// Longest encoding, in bytes.
    pub const MAX_BYTES: usize = 16 + 32 + MAX_POINT_LEN;

    pub(crate) fn hash(&self) -> [u8; 32] {
        self.hash
    }

    pub(crate) fn r(&self) -> Element<C> {
        self.r
    }

    pub(crate) fn r_bytes(&self) -> &[u8] {
        &self.r_bytes
    }

    /// Returns the canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&RawHead { suite: C::SUITE_ID, hash: self.hash.to_vec(), r: self.r_bytes.clone() })
    }

    /// Parses a head.
    ///
    /// # Errors
    /// If the bytes are not canonical; this includes the identity and points outside the group.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let raw: RawHead = codec::decode(bytes, Self::MAX_BYTES)?;
        codec::check_suite::<C>(raw.suite)?;
        let (hash, r) = (codec::array32("hash", &raw.hash)?, codec::point::<C>("R", &raw.r)?);
        Ok(Self { hash, r, r_bytes: raw.r })
    }
}

impl<C: Suite> fmt::Debug for CapsuleHead<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CapsuleHead")
    }
}

impl<C: Suite> VerifiedCapsule<C> {
    pub fn capsule(&self) -> &Capsule<C> {
        &self.capsule
    }

    /// Returns [`Capsule::hash`], which is computed only once.
    pub fn hash(&self) -> [u8; 32] {
        self.head.hash
    }

    /// Returns the part of the capsule that its partials refer to.
    pub fn head(&self) -> &CapsuleHead<C> {
        &self.head
    }

    /// Returns the position, counted from 0, of the required root with this group key.
    pub fn position(&self, group_key: &[u8]) -> Option<usize> {
        self.context.keys.iter().position(|key| key == group_key)
    }

    /// Returns the group keys of the required roots, in order.
    pub(crate) fn group_keys(&self) -> &[Vec<u8>] {
        &self.context.keys
    }

    /// Opens the capsule with one combined r·Yᵢ per committee.
    pub(crate) fn open(&self, shared: &[SecretPoint<C>]) -> Result<Zeroizing<Vec<u8>>, OpenFailure> {
        let keys = self.context.keys_for(&self.head.r_bytes, shared).map_err(|_| OpenFailure::WrongKey)?;
        if !keys.is_committed_to_by(&self.capsule.commitment) {
            return Err(OpenFailure::WrongKey);
        }
        keys.decrypt(&self.context.digest, &self.capsule.ciphertext).ok_or(OpenFailure::BadCiphertext)
    }
}

impl<C: Suite> fmt::Debug for VerifiedCapsule<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("VerifiedCapsule").field(&self.capsule).finish()
    }
}

/// The reason why combined points do not open a capsule.
pub(crate) enum OpenFailure {
    /// The points are not r·Yᵢ, or the sealer stored a false commitment.
    WrongKey,
    /// The points are right, but the ciphertext was not made with this key: the sealer is dishonest.
    BadCiphertext,
}

/// The purpose of a capsule: the ordered group keys, and one digest over them and the label.
#[derive(Clone)]
struct Context {
    keys: Vec<Vec<u8>>,
    digest: [u8; 32],
}

impl Context {
    fn new<C: Suite>(label: &[u8], publics: &[RootPublic<C>]) -> Result<Self, CapsuleError> {
        if label.len() > MAX_LABEL {
            return Err(CapsuleError::LabelTooLong { len: label.len() });
        }
        if publics.is_empty() || publics.len() > MAX_COMMITTEES {
            return Err(CapsuleError::CommitteeCount { count: publics.len() });
        }
        let keys: Vec<Vec<u8>> = publics.iter().map(|public| public.group_key().to_vec()).collect();
        for (second, key) in keys.iter().enumerate() {
            if let Some(first) = keys[..second].iter().position(|earlier| earlier == key) {
                return Err(CapsuleError::DuplicateRoot { first, second });
            }
        }
        let digest = FramedHash::<Sha256>::new::<C>("capsule context").part(label).list(&keys).digest();
        Ok(Context { keys, digest })
    }

    fn challenge<C: Suite>(
        &self,
        points: &[Vec<u8>; 2],
        nonces: &[Vec<u8>],
        commitment: &[u8; 32],
        ciphertext: &[u8],
    ) -> Scalar<C> {
        let hash = FramedHash::<Sha512>::new::<C>("capsule proof").part(&self.digest);
        let hash = points.iter().chain(nonces).fold(hash, |hash, point| hash.part(point));
        hash.part(commitment).part(ciphertext).scalar::<C>()
    }

    /// Derives the keys. The secret input is every r·Yᵢ in order (lengths are fixed, so concatenation is unambiguous);
    /// the info is the digest and R.
    fn keys_for<C: Suite>(&self, r_bytes: &[u8], shared: &[SecretPoint<C>]) -> Result<KeySchedule, CapsuleError> {
        let mut input = Zeroizing::new(Vec::with_capacity(shared.len() * C::POINT_LEN));
        for point in shared {
            input.extend_from_slice(&point.expose_bytes().ok_or(CapsuleError::Degenerate)?);
        }
        let info = FramedHash::<Sha256>::new::<C>("capsule key").part(&self.digest).part(r_bytes).digest();
        Ok(KeySchedule::derive(KDF_SALT, &input, &info))
    }
}
