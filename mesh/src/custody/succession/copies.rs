//! Finds the machines that have only a copy of a disk: its owner still listed the disk after they had proved it.
//!
//! One such report is not enough, because the last one of a terminated owner can arrive late.

use std::collections::BTreeMap;

use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::time::{BootTime, Millis, WallTime};

/// The maximum number of proofs of one tenant.
const MAX_PROOFS: usize = 4096;
/// An agent signs its report again for each node that it tries, so reports count as two only if they are this far apart.
const BETWEEN_REPORTS: Millis = Millis::seconds(20);

/// The proofs of one tenant. They outlast their claims, because a machine with a copy can pause.
#[derive(Debug, Default)]
pub(super) struct Copies(BTreeMap<(KeyId, PrincipalId), Proved>);

#[derive(Debug)]
struct Proved {
    secret: PrincipalId,
    last: BootTime,
    /// The signed time of the owner's first report with this key since the first proof.
    listed: Option<WallTime>,
    is_copy: bool,
}

impl Copies {
    /// Notes that an agent has proved a secret. Another secret than before is on another disk.
    pub(super) fn note_proof(&mut self, key: KeyId, agent: PrincipalId, secret: PrincipalId, now: BootTime) {
        let known = self.0.remove(&(key, agent)).filter(|known| known.secret == secret);
        if self.0.len() >= MAX_PROOFS {
            let oldest = self.0.iter().min_by_key(|(_, proved)| proved.last).map(|(of, _)| *of);
            self.0.retain(|of, _| Some(*of) != oldest);
        }
        let (listed, is_copy) = known.map_or((None, false), |known| (known.listed, known.is_copy));
        self.0.insert((key, agent), Proved { secret, last: now, listed, is_copy });
    }

    /// Notes that the owner of a key had its disk at the time `signed`.
    pub(super) fn note_owner(&mut self, key: KeyId, owner: PrincipalId, signed: WallTime) {
        self.0.remove(&(key, owner));
        let [first, last] = [0, u8::MAX].map(|byte| (key, PrincipalId::from_bytes([byte; 32])));
        for (_, proved) in self.0.range_mut(first..=last) {
            proved.is_copy |= proved.listed.get_or_insert(signed).plus(BETWEEN_REPORTS) <= signed;
        }
    }

    pub(super) fn contains(&self, key: KeyId, agent: PrincipalId) -> bool {
        self.0.get(&(key, agent)).is_some_and(|proved| proved.is_copy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_proof_is_forgotten_at_the_limit() {
        let (agent, mut copies) = (PrincipalId::from_bytes([1; 32]), Copies::default());
        let key = |number: usize| KeyId::from_bytes(std::array::from_fn(|place| number.to_le_bytes()[place % 4]));
        (0..=MAX_PROOFS).for_each(|number| copies.note_proof(key(number), agent, agent, BootTime(number as u64)));
        assert_eq!((copies.0.len(), copies.0.contains_key(&(key(0), agent))), (MAX_PROOFS, false));
    }
}
