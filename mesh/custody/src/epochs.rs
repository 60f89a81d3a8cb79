//! Resharing: other shares of the same root, without assembling the root (I1).
//!
//! A root keeps its group key permanently and has numbered sharing epochs. Two protocols produce shares:
//!
//! - **Refresh and reshare** are one primitive, verifiable secret redistribution (Desmedt and Jajodia 1997; Wong, Wang
//!   and Wing 2002). Members may keep or change their indexes, and n and t may differ; the protocol is the same.
//! - **Repair** ([`repair`]) gives one member its share of the current epoch (Laing and Stinson 2018), if it lost the
//!   share or was absent during the resharing.
//!
//! Members can also deal to recovery holders ([`holder`]), who then have a sharing of their own, and keep their shares.
//!
//! ```text
//! new member j   EpochSecret::generate ── EpochKey Eⱼ = eⱼ·G with proof ─▶ all
//! all            Change::new(old, t′ of n′, keys, context)                  one session digest, equal for all
//! old member i   deal: fᵢ of degree t′−1 with fᵢ(0) = sᵢ ── Deal ─▶ all      commitments, fᵢ(j) encrypted to Eⱼ
//! all            Deal::verify                                               the public part
//! new member j   VerifiedDeal::check ── nothing, or a Complaint ─▶ all       all members can evaluate it
//! (elsewhere)    agreement on a set D of at least t dealers
//! all            redistribute(D)                                            the new RootPublic, one transcript hash
//! new member j   take(D)                                                    its new share
//! ```
//!
//! # Guarantees
//!
//! - The new [`RootPublic`](crate::RootPublic) has the old group key and a polynomial of degree exactly t′−1. It
//!   depends only on the deals in D; members that use different sets get different transcript hashes.
//! - If a deal passes [`Deal::verify`] and no recipient has a justified complaint, it gives every recipient the value
//!   that its commitments promise. Every member can evaluate a complaint, which blames exactly one party and never an
//!   honest dealer or complainer.
//! - Deals, complaints and keys are bound to the session: the caller's context, the old sharing, t′ of n′ and every
//!   recipient's key. Those of another resharing, epoch or attempt are rejected.
//! - Old deals become unreadable when the recipients' [`EpochSecret`]s are erased, which the caller does as soon as the
//!   resharing is complete or abandoned.
//! - Randomness is hedged: every random value is hashed from random bytes, the session and its maker's secret. A
//!   generator that repeats itself (a cloned machine, I9) therefore repeats values only within the same resharing.
//!
//! # Responsibilities of the caller
//!
//! - Authorise the resharing. As soon as there are t deals, t′ of their recipients can compute the root, whether or not
//!   the resharing is ever completed. Deal only to members that may have a share.
//! - Ensure that enough recipients have checked the deals. Commitments alone do not prove what the ciphertexts contain;
//!   if t′ honest recipients do not complain, every deal's polynomial is known to match its commitments.
//! - Agree on the keys and on D, sign everything that is sent, and check that the signer of a deal or complaint is the
//!   member that it names. A dealer stores its deal durably before sending it.
//! - Erase old shares and epoch secrets: t old shares reveal the root indefinitely, and so do t′ epoch secrets with t
//!   deals.

mod change;
mod complaint;
pub mod danger;
mod deal;
pub mod holder;
mod key;
mod redistribute;
pub mod repair;

pub use change::{Change, ChangeError};
pub use complaint::{Complaint, Fault};
pub use deal::{CheckError, Deal, DealError, SubShare, VerifiedDeal, deal};
pub use key::{EpochKey, EpochSecret};
pub use redistribute::{RedistributeError, Redistributed, TakeError, redistribute, take};
#[cfg(test)]
pub(crate) use {complaint::ForeignComplaint, deal::DealingError};
