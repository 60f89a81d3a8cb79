//! When an erasure is final, and which statements come in time to stop it (I11).
//!
//! Admins order an erasure: they destroy a key, end a version or retire a root. Its *deadline* is a day after the block with that
//! order. The first block at or after the deadline *announces* the erasure, and the first one at least an hour later makes it *final*.
//! Cancellations and reports of need count up to and including that block. So an outage delays the erasure, and afterwards nodes have
//! an hour to exchange the statements that they received during it.
//!
//! Below [`Rule::BLOCKS_DECIDE_ERASURES`](crate::state::authority::Rule), each node erases at the deadline by its own clock, so a
//! statement has to be in a block an hour earlier. Erasures that were due at the rise keep that rule.

use keymesh_wire::time::WallTime;
pub use keymesh_wire::time::{DESTROY_DELAY, ERASURE_NOTICE};

use super::Blocks;
use crate::state::authority::Authority;
use crate::state::graph::Index;

/// The time of an erasure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::state) enum ErasureTime {
    /// Each node erases when its clock shows this time.
    ByClocks(WallTime),
    /// The erasure is final if the last block has at least this time. A late announcement postpones it.
    ByBlocks(WallTime),
}

impl ErasureTime {
    /// Returns the earliest time of the erasure.
    pub(in crate::state) fn after(self) -> WallTime {
        let (Self::ByClocks(after) | Self::ByBlocks(after)) = self;
        after
    }
}

impl Blocks {
    /// Returns the time of the block that raised the document to the level at which blocks decide erasures.
    pub(in crate::state) fn decides_erasures_since(&self) -> Option<WallTime> {
        self.decides_erasures_since
    }

    /// Returns the time of an erasure that the block at `ordered` has confirmed, if one has. Clocks would erase at `by_clocks`.
    pub(in crate::state) fn erasure_time(&self, ordered: Option<WallTime>, by_clocks: WallTime) -> ErasureTime {
        let Some(rise) = self.decides_erasures_since.filter(|rise| ordered.is_none() || by_clocks > *rise) else {
            return ErasureTime::ByClocks(by_clocks);
        };
        let deadline = ordered.map_or(WallTime(u64::MAX), |ordered| ordered.plus(DESTROY_DELAY).max(rise));
        ErasureTime::ByBlocks(self.first_time_from(deadline).unwrap_or(deadline).plus(ERASURE_NOTICE))
    }

    /// Returns true if the statements of the block with this number can stop an erasure.
    pub(in crate::state) fn is_before_erasure(&self, number: u32, erasure: ErasureTime) -> bool {
        self.chain.block(number).is_some_and(|block| match erasure {
            ErasureTime::ByClocks(after) => block.time.plus(ERASURE_NOTICE) <= after,
            ErasureTime::ByBlocks(after) => self.time_before(number) < after,
        })
    }

    /// Returns the time of the first block that is not earlier than `time`. Voters accept only rising times.
    fn first_time_from(&self, time: WallTime) -> Option<WallTime> {
        let mut found = self.last().map(|last| last.time).filter(|last| *last >= time)?;
        let (mut low, mut high) = (1, self.number());
        while low < high {
            let middle = low.midpoint(high);
            match self.chain.block(middle).filter(|block| block.time >= time) {
                Some(block) => (high, found) = (middle, block.time),
                None => low = middle + 1,
            }
        }
        Some(found)
    }
}

impl Authority<'_> {
    /// Returns the time at which a key's destruction or a version's end becomes final. For clocks, the latest time among the
    /// signatures counts, and that of the block that confirmed it, so not even all admins together can avoid the delay by backdating.
    pub(in crate::state) fn erasure_time(&self, order: Index) -> ErasureTime {
        let signatures = self.endorsements_of(order).chain([order]);
        let signed = signatures.map(|index| self.graph.entries()[index].statement.time());
        let by_clocks = signed.chain(self.confirmed(order)).max().unwrap_or_default().plus(DESTROY_DELAY);
        self.blocks.erasure_time(self.took_effect(order), by_clocks)
    }
}
