//! What a client remembers about the operators, so that it can follow a restore whose backup is older than its roster.
//!
//! Such a backup has nothing that the remembered voters confirmed. So the client keeps the newest list of operators itself, and follows
//! a restore that more than half of them signed. The numbers of blocks cannot order restores, so the times of these signatures do.
//!
//! The time at which a majority had signed counts, so one operator's wrong clock cannot advance it.

use minicbor::{Decode, Encode};

use super::operators::{ConfirmedOperators, OperatorList};
use crate::time::{Millis, WallTime};

/// A restore's signatures may precede the confirmation of an earlier restore's operators by this much. Clocks differ, and
/// operators can sign a correction while the earlier restore takes effect.
const OVERLAP: Millis = Millis::seconds(3600);

/// The newest operators that a client has verified, and the last restore that it has followed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OperatorMemory {
    #[n(0)]
    list: Option<OperatorList>,
    /// The time at which voters confirmed the list.
    #[n(1)]
    confirmed: WallTime,
    /// Lists of earlier blocks count no longer. A restore begins another history, and sets this to 0.
    #[n(2)]
    block: u32,
    /// The time of the signatures under the last restore.
    #[n(3)]
    restored: WallTime,
}

impl OperatorMemory {
    /// Returns the block of the newest list since the last restore, or 0.
    pub fn block(&self) -> u32 {
        self.block
    }

    /// Returns the time of the last restore that the client has followed, or 0.
    pub fn restored(&self) -> WallTime {
        self.restored
    }

    /// Returns these lists and the remembered one, each with the time after which its operators must have signed a restore.
    pub(super) fn deciders<'l>(
        &'l self,
        shown: impl Iterator<Item = &'l ConfirmedOperators>,
    ) -> impl Iterator<Item = (&'l OperatorList, WallTime)> {
        let all =
            shown.map(|known| (&known.list, known.time())).chain(self.list.iter().map(|list| (list, self.confirmed)));
        all.map(|(list, confirmed)| match list.restores.is_empty() {
            true => (list, self.restored),
            // The client may not have seen the signatures of the list's last restore, whose backup may lack an earlier one.
            false => (list, self.restored.max(WallTime(confirmed.0.saturating_sub(OVERLAP.0)))),
        })
    }

    /// Notes a restore. The operators stay until the new voters have confirmed theirs.
    pub(super) fn follow_restore(&mut self, signed: WallTime) {
        (self.restored, self.block) = (signed, 0);
    }

    /// Takes a list that the present voters confirmed, if it is newer.
    pub(super) fn update(&mut self, known: &ConfirmedOperators) {
        if known.list.block > self.block {
            (self.list, self.confirmed, self.block) = (Some(known.list.clone()), known.time(), known.list.block);
        }
    }
}
