//! What a custodian computes for a permitted request, and to whom it seals the result.
//!
//! A share of a root is never multiplied with a point from outside. The custodian opens a capsule only once it is
//! verified for the label from its own replica, and hashes the input of a derived value to a point itself. Tang's points
//! are arbitrary, but the key for them is independent of the root ([`super::seats`]).

use std::fmt::Display;
use std::sync::Arc;

use keymesh_custody::derive::derive_partial;
use keymesh_custody::hardware::TermValue;
use keymesh_custody::{Capsule, KeyShare, Ristretto, RootPublic, VerifiedCapsule, open_partial};
use keymesh_wire::body::Contribution;
use keymesh_wire::gateway::{GatewayAnswers, SignedShare};
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::recipient::Seal;
use keymesh_wire::sign::Identity;
use minicbor::bytes::ByteVec;
use rand_core::CryptoRng;

use super::message::{Refusal, RefusalCode};
use super::partial::refusal;
use super::seats::{SeatRef, SeatSeeds};

/// The number of items that a custodian answers at once, without delaying others.
const FEW_ITEMS: usize = 8;

/// What a custodian computes.
#[derive(Debug)]
pub(super) enum Work {
    /// A partial of a capsule, signed so that an invalid one is a proof against the custodian.
    Partial(VerifiedCapsule<Ristretto>),
    /// A partial of a capsule, for a gateway.
    Open(VerifiedCapsule<Ristretto>),
    /// Partials of the capsules of sealed data.
    Unseal(SealedItems),
    /// Partials of derived values, by their inputs.
    Derive(Vec<Vec<u8>>),
    /// A use of a Tang key.
    Tang(TangWork),
}

/// Capsules that a gateway sent, and what they must be sealed to.
#[derive(Debug)]
pub(super) struct SealedItems {
    pub(super) capsules: Vec<ByteVec>,
    pub(super) label: Vec<u8>,
    pub(super) publics: Vec<RootPublic<Ristretto>>,
}

/// A use of a machine's Tang key.
#[derive(Debug)]
pub(super) struct TangWork {
    pub(super) seat: SeatRef,
    /// Identifies the machine's key.
    pub(super) label: Vec<u8>,
    /// The point to multiply; `None` for the public share of the key.
    pub(super) point: Option<[u8; 33]>,
    /// The seeds of the seat, or the reason why there are none.
    pub(super) seeds: Result<Arc<SeatSeeds>, String>,
}

impl Work {
    pub(super) fn takes_long(&self) -> bool {
        match self {
            Self::Partial(_) | Self::Open(_) | Self::Tang(_) => false,
            Self::Unseal(items) => items.capsules.len() > FEW_ITEMS,
            Self::Derive(inputs) => inputs.len() > FEW_ITEMS,
        }
    }

    /// Computes the part of one share, and seals it to the recipient.
    pub(super) fn use_share(
        &self,
        share: &KeyShare<Ristretto>,
        recipient: &impl Seal,
        binding: &PartialBinding,
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Result<Vec<u8>, Refusal> {
        let answers = match self {
            Self::Partial(capsule) => {
                let partial = open_partial(share, capsule, &binding.bytes(), rng).map_err(not_computed)?;
                let (head, partial) = (capsule.head().to_bytes(), partial.to_bytes());
                return Ok(Contribution::seal(recipient, binding, &head, &partial, identity, rng));
            }
            Self::Open(capsule) => vec![open_item(share, capsule, binding, 0, rng)?],
            Self::Unseal(items) => items.open(share, binding, rng)?,
            Self::Derive(inputs) => {
                let mut answers = Vec::with_capacity(inputs.len());
                for (item, input) in (0u32..).zip(inputs) {
                    let bound = binding.item_bytes(item);
                    let partial = derive_partial(share, binding.committee, input, &bound, rng).map_err(not_computed)?;
                    answers.push(partial.to_bytes().to_vec().into());
                }
                answers
            }
            Self::Tang(work) => vec![work.answer(binding, identity, rng)?],
        };
        Ok(GatewayAnswers(answers).seal(recipient, binding, rng))
    }

    /// Seals the value of a hardware term to the recipient.
    pub(super) fn seal_value(
        &self,
        value: &TermValue,
        recipient: &impl Seal,
        binding: &PartialBinding,
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Vec<u8> {
        match self {
            Self::Partial(capsule) => {
                let head = capsule.head().to_bytes();
                Contribution::seal(recipient, binding, &head, value.expose(), identity, rng)
            }
            Self::Open(_) | Self::Unseal(_) | Self::Derive(_) | Self::Tang(_) => {
                GatewayAnswers(vec![value.expose().to_vec().into()]).seal(recipient, binding, rng)
            }
        }
    }
}

impl SealedItems {
    /// Opens each capsule that is valid for the label, with an empty answer for the others. One damaged ciphertext does
    /// not prevent a client from reading the rest.
    fn open(
        &self,
        share: &KeyShare<Ristretto>,
        binding: &PartialBinding,
        rng: &mut impl CryptoRng,
    ) -> Result<Vec<ByteVec>, Refusal> {
        let mut answers = Vec::with_capacity(self.capsules.len());
        for (item, capsule) in (0u32..).zip(&self.capsules) {
            let capsule = Capsule::<Ristretto>::from_bytes(capsule).ok();
            let verified = capsule.and_then(|capsule| capsule.verify(&self.label, &self.publics).ok());
            answers.push(match verified {
                Some(capsule) => open_item(share, &capsule, binding, item, rng)?,
                None => ByteVec::from(Vec::<u8>::new()),
            });
        }
        Ok(answers)
    }
}

impl TangWork {
    fn answer(
        &self,
        binding: &PartialBinding,
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Result<ByteVec, Refusal> {
        let missing =
            |why: &str| refusal(RefusalCode::NotReady, format!("this node has no seeds for Tang keys: {why}"));
        let seeds = self.seeds.as_ref().map_err(|why| missing(why))?;
        let seat = seeds.open().ok_or_else(|| missing("they do not fit the seat"))?;
        let Some(point) = &self.point else {
            let share = seat.public_share(&self.label).to_bytes();
            return Ok(SignedShare::answer(binding, &share, identity).into());
        };
        let partial = seat.exchange(&self.label, point, &binding.item_bytes(0), rng);
        let partial = partial.map_err(|error| refusal(RefusalCode::Refused, error.to_string()))?;
        Ok(partial.to_bytes().to_vec().into())
    }
}

fn open_item(
    share: &KeyShare<Ristretto>,
    capsule: &VerifiedCapsule<Ristretto>,
    binding: &PartialBinding,
    item: u32,
    rng: &mut impl CryptoRng,
) -> Result<ByteVec, Refusal> {
    let partial = open_partial(share, capsule, &binding.item_bytes(item), rng).map_err(not_computed)?;
    Ok(partial.to_bytes().to_vec().into())
}

fn not_computed(error: impl Display) -> Refusal {
    refusal(RefusalCode::NotReady, error.to_string())
}
