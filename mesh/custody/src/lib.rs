//! Threshold cryptography of keymesh: distributed key generation, capsules, partial openings, their combination, and
//! resharing.
//!
//! # Threat model
//!
//! A root is a secret polynomial of degree t−1 over a prime-order group. Each of n members holds one of its values; its
//! value at zero is never computed (I1). The adversary
//! - corrupts up to t−1 members of a committee, chosen before the run (*static* corruption), reads their shares and
//!   controls their messages. During a resharing it corrupts up to t−1 old and t′−1 new members, some of which may be
//!   the same;
//! - may *move*: corrupt other members in the next sharing epoch, as long as it has at most t−1 in each. A member
//!   counts in every epoch whose share, or whose [`EpochSecret`](epochs::EpochSecret), it has not erased;
//! - is *rushing*: it sees the broadcasts of honest members before its own members send theirs;
//! - may stop any member at any time (*abort*), and transports, delays, repeats and reorders all messages;
//! - chooses labels, capsules, points and bindings freely and can open every capsule that policy permits.
//!
//! It cannot forge the caller's signatures or read what the caller seals to an honest member.
//!
//! **Guarantees** (under computational Diffie–Hellman for secrecy, Shoup and Gennaro 2002, with random oracles):
//! payloads remain hidden unless honest custodians open their capsules for the adversary, also under chosen ciphertexts
//! (*TDH2*). A capsule presented under another label, for other roots, or with a point or payload of another capsule is
//! rejected before any share is used. A custodian that sends a wrong partial is named and cannot make a recipient
//! accept a wrong payload, even if it colludes with the sealer. A payload sealed to several committees needs t members
//! of each.
//!
//! In a resharing (Desmedt and Jajodia 1997; Wong, Wang and Wing 2002) the group key does not change, t dealers
//! suffice, and wrong deals can be proved to all members without blaming an honest one. The view of a static adversary
//! can be simulated from public keys and its own shares. Sub-shares are encrypted with signed hashed ElGamal. Its
//! security under chosen ciphertexts is proved in the algebraic group model with random oracles (Fuchsbauer, Plouviez
//! and Seurin 2020), and is not expected to be provable in the random oracle model alone (Bernhard, Fischlin and
//! Warinschi 2016). Here one nonce serves several recipients and complaints reveal Diffie–Hellman values; for this,
//! `docs/internals/custody.md` gives an argument but no published proof.
//!
//! **Limits**:
//! - There is no proof for adaptive corruption.
//! - Shares of different epochs add up for a moving adversary unless they are refreshed and erased; the caller must
//!   erase them.
//! - Any one member can abort a first DKG. By aborting or by sending last it can bias the group key, which is harmless
//!   for decryption.
//! - A resharing stalls if there are too few dealers or recipients. A dealer that sends last can bias the new
//!   polynomial, but not its value at zero.
//! - A recipient of t partials can open the capsule again later. Giving t deals to t′ recipients gives them the root.
//! - An attacker that can compute logarithms knows the root. Only a [`mask`] then still protects a payload.
//! - This crate does not check whether a party may open a capsule or change a committee; the caller does (I5).
//!
//! # Overview
//!
//! [`Committee`] and [`Threshold`] describe the members. [`Dkg`] generates a [`RootPublic`] and [`KeyShare`]s. [`seal`]
//! creates a [`Capsule`], and [`Capsule::verify`] turns it into a [`VerifiedCapsule`]. Only that can be opened: each
//! custodian calls [`open_partial`], and the recipient calls [`combine`]. Refresh, reshare and repair are in
//! [`epochs`], and capsules that also need a hardware security module in [`hardware`]. A root also yields
//! pseudorandom values ([`derive_partial`]), from which custodians share further keys ([`seats`]). Everything else is
//! generic over a [`Suite`]; [`Ristretto`] is that of roots.
//!
//! The crate reads no clock or OS randomness and does no I/O; callers pass generators as arguments.

mod capsule;
mod codec;
mod combine;
mod committee;
pub mod derive;
mod dkg;
pub mod epochs;
pub mod hardware;
mod hash;
pub mod mask;
mod partial;
mod proof;
mod public_hash;
mod rng;
mod schedule;
pub mod seats;
mod secret;
mod share;
mod suite;
mod threshold;

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use capsule::MAX_LABEL;
pub use capsule::{Capsule, CapsuleError, CapsuleHead, MAX_PAYLOAD, VerifiedCapsule, seal};
pub use codec::DecodeError;
pub use combine::{BoundPartial, CombineError, Culprit, Opened, combine};
pub use committee::Committee;
pub use derive::{Derived, DerivedPartial, combine_derived, derive_partial};
#[cfg(test)]
pub(crate) use dkg::{Abort, DkgError, MessageKind};
pub use dkg::{Broadcast, Disagreement, Dkg, DkgMessage, Echo, Outcome, Output, Round1, SubShare};
pub use partial::{Partial, PartialError, open_partial};
pub use public_hash::public_hash;
pub use seats::{ExchangeError, ExchangePartial, PublicShare, Seat, SeatPlan, combine_exchange, combine_public};
pub use share::{KeyShare, RootPublic};
pub use suite::{Ristretto, Suite};
pub use threshold::{CommitteeError, MemberIndex, Threshold};
