//! Partial openings: one custodian's contribution to opening one capsule for one purpose.
//!
//! Guarantees: a partial can be made only for a [`VerifiedCapsule`], so a share is never multiplied with an arbitrary
//! point from outside. Its proof (Chaum and Pedersen 1992, made non-interactive; the decryption share of TDH2) shows
//! that the value is sᵢ·R for the sᵢ behind the member's verifying share. The proof covers the capsule, the committee,
//! the index and the caller's binding: a partial replayed for another request, recipient or expiry does not verify.
//!
//! Nonces are hashed from the share, fresh random bytes and the whole statement. If a generator repeats itself, as on a
//! cloned or restored machine (I9), a nonce is repeated only for the same statement and reveals no share.
//!
//! The caller decides whether the requester may open this capsule now (I5), and defines the binding (request, nonce,
//! recipient's key, share epoch, custodian, purpose, expiry). It seals the value to the recipient, because t values
//! open the capsule and each is therefore secret. It also compares the partial's index with the member that signed the
//! message.

use std::fmt;

use minicbor::{Decode, Encode};
use rand_core::CryptoRng;
use sha2::Sha512;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use crate::capsule::{CapsuleHead, MAX_COMMITTEES, VerifiedCapsule};
use crate::codec::{self, DecodeError};
use crate::hash::FramedHash;
use crate::proof::Proof;
use crate::rng;
use crate::secret::{SecretPoint, SecretScalar};
use crate::share::{KeyShare, RootPublic};
use crate::suite::{self, MAX_POINT_LEN, MAX_SCALAR_LEN, Scalar, Suite};
use crate::threshold::MemberIndex;

/// The reason why a partial cannot be made or is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartialError {
    /// The capsule is not sealed to the root of this share.
    #[error("the capsule is not sealed to this share's root")]
    ForeignRoot,
    #[error("the committee has no member {index}")]
    NoSuchMember { index: MemberIndex },
    /// The partial is for another position among the capsule's committees.
    #[error("the partial is for committee {got}, not {want}")]
    OtherCommittee {
        /// The position that the partial names, counted from 0.
        got: usize,
        /// The position of the root that it was checked against.
        want: usize,
    },
    /// Made with another share, capsule, member or binding, or with an invented value.
    #[error("the proof of member {index} is invalid")]
    ProofRefused { index: MemberIndex },
    /// A computed point is the identity, which does not happen with a real share.
    #[error("a computed point is the identity")]
    Degenerate,
}

/// The value sᵢ·R of one member, with its proof. It is key material: t of them open the capsule.
pub struct Partial<C: Suite> {
    committee: u8,
    index: MemberIndex,
    value: SecretPoint<C>,
    /// The only encoding of the value, which takes a field inversion to compute.
    value_bytes: Zeroizing<Vec<u8>>,
    proof: Proof<C>,
}

#[derive(Encode, Decode, Zeroize, ZeroizeOnDrop)]
struct RawPartial {
    #[n(0)]
    suite: u16,
    #[n(1)]
    committee: u8,
    #[n(2)]
    index: u8,
    #[cbor(n(3), with = "minicbor::bytes")]
    value: Vec<u8>,
    #[cbor(n(4), with = "minicbor::bytes")]
    challenge: Vec<u8>,
    #[cbor(n(5), with = "minicbor::bytes")]
    response: Vec<u8>,
}

/// Uses `share` to make a partial opening of `capsule`, for exactly the purpose that `binding` describes.
///
/// # Errors
/// [`PartialError::ForeignRoot`] if the capsule is not sealed to the share's root.
pub fn open_partial<C: Suite>(
    share: &KeyShare<C>,
    capsule: &VerifiedCapsule<C>,
    binding: &[u8],
    rng: &mut (impl CryptoRng + ?Sized),
) -> Result<Partial<C>, PartialError> {
    let position = capsule.position(share.group_key()).ok_or(PartialError::ForeignRoot)?;
    let committee = u8::try_from(position).map_err(|_| PartialError::ForeignRoot)?;
    let head = capsule.head();
    let value = SecretPoint::new(head.r() * *share.secret().expose());
    let value_bytes = value.expose_bytes().ok_or(PartialError::Degenerate)?;
    let statement = Statement {
        head,
        group_keys: capsule.group_keys(),
        committee,
        index: share.index(),
        verifying: share.verifying_bytes(),
        value: &value_bytes,
        binding,
    };
    let seed = rng::seed(rng);
    let nonce = SecretScalar::<C>::new(
        statement.hash("partial nonce").part(&share.secret().expose_bytes()).part(&*seed).scalar::<C>(),
    );
    let proof = Proof::new(&[head.r()], share.secret(), &nonce, |nonces| statement.challenge(nonces));
    Ok(Partial { committee, index: share.index(), value, value_bytes, proof: proof.ok_or(PartialError::Degenerate)? })
}

impl<C: Suite> Partial<C> {
    /// Longest encoding, in bytes.
    pub const MAX_BYTES: usize = 32 + MAX_POINT_LEN + 2 * MAX_SCALAR_LEN;

    /// Returns the position of the committee, counted from 0, among those that the capsule requires.
    pub fn committee(&self) -> usize {
        self.committee.into()
    }

    /// Returns the alleged member.
    pub fn index(&self) -> MemberIndex {
        self.index
    }

    pub(crate) fn value(&self) -> &SecretPoint<C> {
        &self.value
    }

    /// Verifies that the value is sᵢ·R of the member with this index in `public`, made for `capsule` and `binding`.
    ///
    /// # Errors
    /// If any of these does not match.
    pub fn verify(
        &self,
        public: &RootPublic<C>,
        capsule: &VerifiedCapsule<C>,
        binding: &[u8],
    ) -> Result<(), PartialError> {
        self.verify_of(public, capsule.head(), capsule.group_keys(), binding)
    }

    /// Verifies the partial without the capsule, from its head and the ordered group keys that it is sealed to. The
    /// signer of the head vouches that it belongs to a valid capsule.
    ///
    /// # Errors
    /// The errors of [`Partial::verify`].
    pub fn verify_of(
        &self,
        public: &RootPublic<C>,
        head: &CapsuleHead<C>,
        group_keys: &[Vec<u8>],
        binding: &[u8],
    ) -> Result<(), PartialError> {
        let want = group_keys.iter().position(|key| key == public.group_key()).ok_or(PartialError::ForeignRoot)?;
        if want != self.committee() {
            return Err(PartialError::OtherCommittee { got: self.committee(), want });
        }
        let index = self.index;
        let (Some(share), Some(verifying)) = (public.share(index), public.verifying_share(index)) else {
            return Err(PartialError::NoSuchMember { index });
        };
        let committee = self.committee;
        let statement = Statement { head, group_keys, committee, index, verifying, value: &self.value_bytes, binding };
        if self.proof.holds_for_secret(share, (head.r(), &self.value), |nonces| statement.challenge(nonces)) {
            Ok(())
        } else {
            Err(PartialError::ProofRefused { index })
        }
    }

    /// Returns the canonical bytes, to be sealed to the recipient.
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(codec::encode(&RawPartial {
            suite: C::SUITE_ID,
            committee: self.committee,
            index: self.index.get(),
            value: self.value_bytes.to_vec(),
            challenge: suite::scalar_bytes::<C>(&self.proof.challenge),
            response: suite::scalar_bytes::<C>(&self.proof.response),
        }))
    }

    /// Parses a partial without checking its proof.
    ///
    /// # Errors
    /// If the bytes are not canonical; this includes the identity, points outside the group and unreduced scalars.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let raw: RawPartial = codec::decode(bytes, Self::MAX_BYTES)?;
        codec::check_suite::<C>(raw.suite)?;
        if usize::from(raw.committee) >= MAX_COMMITTEES {
            return Err(DecodeError::Range { field: "committee" });
        }
        Ok(Partial {
            committee: raw.committee,
            index: codec::index("index", raw.index)?,
            value: SecretPoint::new(codec::point::<C>("value", &raw.value)?),
            value_bytes: Zeroizing::new(raw.value.clone()),
            proof: codec::proof::<C>(&raw.challenge, &raw.response)?,
        })
    }
}

impl<C: Suite> fmt::Debug for Partial<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partial(committee {}, member {})", self.committee, self.index)
    }
}

/// The statement that a partial's proof covers.
struct Statement<'a, C: Suite> {
    head: &'a CapsuleHead<C>,
    group_keys: &'a [Vec<u8>],
    committee: u8,
    index: MemberIndex,
    verifying: &'a [u8],
    value: &'a [u8],
    binding: &'a [u8],
}

impl<C: Suite> Statement<'_, C> {
    fn hash(&self, purpose: &str) -> FramedHash<Sha512> {
        FramedHash::new::<C>(purpose)
            .part(&self.head.hash())
            .part(&[self.committee, self.index.get()])
            .list(self.group_keys)
            .part(self.verifying)
            .part(self.head.r_bytes())
            .part(self.value)
            .part(self.binding)
    }

    fn challenge(&self, nonces: &[Vec<u8>]) -> Scalar<C> {
        nonces.iter().fold(self.hash("partial proof"), |hash, nonce| hash.part(nonce)).scalar::<C>()
    }
}
