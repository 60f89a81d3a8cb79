//! The values of which a mask consists, and how a recipient finds the right ones.

use std::collections::VecDeque;
use std::fmt;

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::cipher::{COMMITTING, Cipher};
use super::plan::{MAX_SETS, Sets, each};
use super::{MaskContext, Secret};
use crate::hardware::mac;

/// Maximum number of selections of answers that a recipient tries. It is enough for three false answers among 14.
const MAX_TRIES: usize = 512;

/// 32 secret bytes for each of some sets: their values for one capsule, or their secrets.
#[derive(Default)]
pub struct SetValues {
    sets: Sets,
    /// In the order of the sets.
    values: Zeroizing<Vec<[u8; 32]>>,
}

impl SetValues {
    /// Collects the values of these sets. Returns `None` if one is missing.
    pub fn collect(sets: Sets, mut value: impl FnMut(u8) -> Option<Secret>) -> Option<Self> {
        let mut values = Zeroizing::new(Vec::with_capacity(sets.count_ones() as usize));
        for set in each(sets) {
            values.push(*value(set)?);
        }
        Some(Self { sets, values })
    }

    pub fn iter(&self) -> impl Iterator<Item = (u8, &[u8; 32])> {
        each(self.sets).zip(self.values.iter())
    }

    fn get(&self, set: u8) -> Option<&[u8; 32]> {
        self.iter().find_map(|(known, value)| (known == set).then_some(value))
    }

    /// Returns the encoding followed by `rest`, to be sealed by the caller.
    pub fn expose_before(&self, rest: &[u8]) -> Zeroizing<Vec<u8>> {
        Zeroizing::new([&self.sets.to_be_bytes(), self.values.as_flattened(), rest].concat())
    }

    /// Parses the output of [`SetValues::expose_before`].
    pub fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (sets, rest) = bytes.split_first_chunk()?;
        let sets = Some(Sets::from_be_bytes(*sets)).filter(|sets| sets >> MAX_SETS == 0)?;
        let (values, rest) = rest.split_at_checked(32 * sets.count_ones() as usize)?;
        Some((Self { sets, values: Zeroizing::new(values.as_chunks().0.to_vec()) }, rest))
    }
}

impl fmt::Debug for SetValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SetValues({:#x})", self.sets)
    }
}

/// A payload without its mask.
pub struct Unmasked {
    pub payload: Zeroizing<Vec<u8>>,
    /// The answers with other values than those that opened it, by their place. This proves nothing about a custodian,
    /// because the author can have agreed on false values with another one.
    pub differing: Vec<usize>,
}

impl MaskContext {
    /// Returns the value of a set, from the secret that the envelope has for it.
    pub fn value(&self, secret: &[u8; 32]) -> Secret {
        mac(secret, &self.0)
    }

    /// Removes the mask from the content of a capsule. Leaves out no answer, then each one, then each pair, and so on.
    /// Returns `None` if values are missing or false, or if the author was dishonest.
    pub fn unmask(&self, inner: &[u8], answers: &[&SetValues]) -> Option<Unmasked> {
        let (count, masked) =
            inner.split_first().filter(|(count, _)| (1..=MAX_SETS).contains(&usize::from(**count)))?;
        let mut tries: VecDeque<Vec<usize>> = VecDeque::from([Vec::new()]);
        for _ in 0..MAX_TRIES {
            let left_out = tries.pop_front()?;
            let used = || answers.iter().enumerate().filter(|(place, _)| !left_out.contains(place));
            let first = |set| used().find_map(|(_, answer)| answer.get(set)).map(|value| Zeroizing::new(*value));
            // Without even more answers, a missing set stays missing.
            let Some(mask) = SetValues::collect((1 << count) - 1, first) else { continue };
            if let Some(payload) = Cipher::<COMMITTING>::new(mask.values.as_flattened(), self.0).decrypt(masked) {
                let is_right =
                    |(set, value): (u8, &[u8; 32])| mask.get(set).is_some_and(|right| right.ct_eq(value).into());
                let differing = (0..answers.len()).filter(|place| !answers[*place].iter().all(is_right)).collect();
                return Some(Unmasked { payload, differing });
            }
            let later = left_out.last().map_or(0, |last| last + 1)..answers.len();
            let room = MAX_TRIES.saturating_sub(tries.len());
            tries.extend(later.take(room).map(|next| [&left_out[..], &[next]].concat()));
        }
        None
    }
}
