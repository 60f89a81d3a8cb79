//! Seats: any number of keys on P-256 that t custodians can use together, without a key generation or storage for each.
//!
//! This is the pseudorandom secret sharing of Cramer, Damgård and Ishai ("Share Conversion, Pseudorandom Secret-Sharing
//! and Applications to Secure Computation", 2005). Each custodian has a *seat*, a number from 1 to n. Every set A of
//! n−t+1 seats shares a secret seed r_A. For any label, with a pseudorandom function PRF to scalars:
//!
//! ```text
//! key    k  = Σ PRF(r_A, label)          over all sets; no process computes it
//! share  sᵢ = Σ PRF(r_A, label)·f_A(i)   over the sets that contain seat i
//! ```
//!
//! f_A is the polynomial of degree t−1 with f_A(0) = 1 and f_A(j) = 0 for the t−1 seats j outside A. So the shares lie
//! on one polynomial of degree t−1, whose value at zero is k.
//!
//! Guarantees:
//! - t−1 custodians learn nothing about k, because the set of all other seats has a seed that they lack. Keys of
//!   different labels are independent.
//! - [`Seat::exchange`] multiplies any point by k, as the clients of Tang need it. The proof in each partial shows that
//!   the value belongs to the partial's public share. A result is returned only if these shares add up to a key that
//!   the caller expects, so a wrong partial never changes it.
//! - [`combine_public`] finds the key of a label despite f false shares.
//!
//! The caller
//! - derives the seeds from a root (see [`derive_partial`](crate::derive_partial)), and gives a custodian only those of
//!   its own seat, and never a second seat. Seeds do not change with the root's epoch;
//! - keeps the [`SeatPlan`] of a root, because other sets mean other keys;
//! - uses each label for one purpose, because a recipient who may exchange points can use the key for anything;
//! - compares the seat in each share with that of the custodian that sent it.

#[cfg(test)]
pub(crate) use combine::{Combined, combine_exchange_with_culprits, combine_public_with_culprits};
use std::fmt;

use hkdf::Hkdf;
use rand_core::CryptoRng;
use sha2::Sha512;
use zeroize::Zeroizing;

use crate::secret::SecretScalar;
use crate::suite::{self, P256, Scalar, Suite};

mod combine;
mod shares;
#[cfg(test)]
mod vectors;

pub use combine::{combine_exchange, combine_public};
pub use shares::{ExchangePartial, PublicShare};

/// Length of a compressed point, in bytes.
pub const POINT_BYTES: usize = 33;
/// Maximum number of seats. Each has one bit in the number of a set.
pub const MAX_SEATS: usize = 63;
/// Maximum number of seeds for one seat.
pub(crate) const MAX_SEEDS: usize = 128;

const PRF_SALT: &[u8] = b"keymesh-custody-v1 seat seed";

/// The reason why a point cannot be exchanged, or why shares cannot be combined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExchangeError {
    /// The caller's point is invalid or the identity.
    #[error("the point is not the compressed encoding of a point on P-256")]
    Point,
    /// There are too few usable shares. More custodians can help.
    #[error("{have} usable shares; {need} are needed")]
    NotEnough {
        have: usize,
        need: usize,
        /// Shares with an invalid proof or seat, by their index in the caller's list.
        culprits: Vec<usize>,
    },
    /// There are enough usable shares, but too few of them belong to the same key, or to the expected one. More
    /// custodians can help.
    #[error("of {have} usable shares, fewer than {need} belong to the expected key")]
    Disagreement {
        have: usize,
        need: usize,
        /// Shares with an invalid proof or seat, by their index in the caller's list.
        culprits: Vec<usize>,
    },
    /// A computed point is the identity, which does not happen with real seeds.
    #[error("a computed point is the identity")]
    Degenerate,
}

/// The seats of a committee, and the sets of seats that share a seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeatPlan {
    threshold: u8,
    seats: u8,
}

impl SeatPlan {
    /// Creates the plan of a committee with this threshold and number of seats. Returns `None` for a threshold below 2
    /// or above the number of seats, for more than [`MAX_SEATS`], and if a seat would need more than [`MAX_SEEDS`].
    pub fn new(threshold: usize, seats: usize) -> Option<Self> {
        if !(2..=seats).contains(&threshold) || seats > MAX_SEATS {
            return None;
        }
        // The number of sets that contain a given seat: the t−1 seats outside a set are chosen from the n−1 others.
        let sets = (1..threshold as u128).fold(1, |sets, i| sets * (seats as u128 - i) / i);
        (sets <= MAX_SEEDS as u128).then_some(SeatPlan { threshold: threshold as u8, seats: seats as u8 })
    }

    /// Returns the sets that contain this seat, in ascending order; none if there is no such seat. A set is a number in
    /// which seat 1 has the lowest bit.
    pub fn sets_of(self, seat: u8) -> Vec<u64> {
        let bit = self.bit(seat);
        self.sets(self.seats - self.threshold + 1).filter(|set| set & bit != 0).collect()
    }

    /// Returns all sets of `size` seats, in ascending order.
    fn sets(self, size: u8) -> impl Iterator<Item = u64> {
        let next = |set: &u64| {
            // In the lowest run of ones, the highest bit moves up by one place and the others move to the bottom.
            let lowest = set & set.wrapping_neg();
            let carried = set.checked_add(lowest)?;
            Some(carried | (((set ^ carried) / lowest) >> 2))
        };
        std::iter::successors(Some((1u64 << size) - 1), next).take_while(move |set| set >> self.seats == 0)
    }

    /// Returns the bit of a seat, or 0 if there is no such seat.
    fn bit(self, seat: u8) -> u64 {
        if (1..=self.seats).contains(&seat) { 1 << (seat - 1) } else { 0 }
    }

    /// Returns f_A(seat) for each set A: the product of (j − seat) / j over the seats j outside A. All are expanded to the
    /// denominator n!, because inversions are slow.
    fn weights(self, sets: impl Iterator<Item = u64>, seat: u8) -> Option<Vec<Scalar<P256>>> {
        let small = suite::small::<P256>;
        let inverse = suite::invert::<P256>(&(1..=self.seats).map(small).product())?;
        let factor =
            |set: u64, other: u8| if set & self.bit(other) == 0 { small(other) - small(seat) } else { small(other) };
        Some(sets.map(|set| (1..=self.seats).fold(inverse, |weight, other| weight * factor(set, other))).collect())
    }
}

/// One custodian's seat, with its seeds.
pub struct Seat {
    number: u8,
    /// For each set that contains the seat.
    seeds: Vec<(u64, Zeroizing<[u8; 32]>)>,
    /// f_A(number) for each of them.
    weights: Vec<Scalar<P256>>,
}

impl Seat {
    /// Creates a seat from the seeds of exactly the sets that contain it ([`SeatPlan::sets_of`]), in any order;
    /// otherwise returns `None`.
    pub fn new(plan: SeatPlan, seat: u8, seeds: Vec<(u64, Zeroizing<[u8; 32]>)>) -> Option<Self> {
        let mut sets: Vec<u64> = seeds.iter().map(|(set, _)| *set).collect();
        sets.sort_unstable();
        if sets.is_empty() || sets != plan.sets_of(seat) {
            return None;
        }
        let weights = plan.weights(seeds.iter().map(|(set, _)| *set), seat)?;
        Some(Seat { number: seat, seeds, weights })
    }

    /// Returns the public half of this seat's share of the key with this label.
    pub fn public_share(&self, label: &[u8]) -> PublicShare {
        PublicShare::new(self.number, &self.share(label))
    }

    /// Multiplies `point` by this seat's share of the key with this label, for exactly the purpose that `binding`
    /// describes.
    ///
    /// # Errors
    /// [`ExchangeError::Point`] if the point is invalid.
    pub fn exchange(
        &self,
        label: &[u8],
        point: &[u8; POINT_BYTES],
        binding: &[u8],
        rng: &mut (impl CryptoRng + ?Sized),
    ) -> Result<ExchangePartial, ExchangeError> {
        ExchangePartial::new(self.number, &self.share(label), point, binding, rng)
    }

    fn share(&self, label: &[u8]) -> SecretScalar<P256> {
        let summands = self.seeds.iter().zip(&self.weights).map(|((_, seed), weight)| summand(seed, label) * *weight);
        SecretScalar::new(summands.fold(suite::zero::<P256>(), |sum, summand| sum + summand))
    }
}

impl fmt::Debug for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Seat({})", self.number)
    }
}

/// Returns what a seed adds to the key with this label: PRF(r_A, label).
pub(crate) fn summand(seed: &[u8; 32], label: &[u8]) -> Scalar<P256> {
    let mut wide = Zeroizing::new([0u8; 64]);
    if Hkdf::<Sha512>::new(Some(PRF_SALT), seed).expand(label, &mut *wide).is_err() {
        unreachable!("64 bytes are within HKDF's bound");
    }
    P256::scalar_from_wide(&wide)
}
