//! Destructions of keys and ends of versions: when they are final, and what stops them.

use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, VersionId};

use super::Reading;

/// An hour in milliseconds.
const HOUR: u64 = 3_600_000;

/// The source of the decision that an erasure is final.
enum Decided {
    /// Each node's clock, at this time.
    ByClocks(u64),
    /// The block with this number, once there is one.
    ByBlock(Option<usize>),
}

impl Reading<'_, '_> {
    /// Goes through the blocks after an order. One announces the erasure a day later, and one makes it final an hour after that.
    fn decided(&self, order: usize) -> Decided {
        let endorsing = self.log.endorsements(order).filter(|voice| self.rights.is_counted(*voice));
        let signed = endorsing.chain([order]).map(|voice| self.log.at(voice).time().0);
        let by_clocks = signed.chain(self.rights.confirmed(order).map(|at| at.0)).max().unwrap_or(0) + 24 * HOUR;
        let Some((settled, rise)) = self.rights.settled.as_ref().and_then(|all| Some((all, all.raised_to_level_7?)))
        else {
            return Decided::ByClocks(by_clocks);
        };
        let Some(ordered) = self.rights.in_effect_since(order) else { return Decided::ByBlock(None) };
        let time = |block: usize| settled.time_after(Some(block)).0;
        if by_clocks <= time(rise) {
            return Decided::ByClocks(by_clocks);
        }
        let mut later = rise..=settled.number();
        let announced = later.find(|block| time(*block) >= time(ordered) + 24 * HOUR);
        Decided::ByBlock(announced.and_then(|announced| later.find(|block| time(*block) >= time(announced) + HOUR)))
    }

    /// Returns true if the statements in the block with this number can stop an erasure.
    pub(super) fn is_in_time(&self, order: usize, block: Option<usize>) -> bool {
        block.zip(self.rights.settled.as_ref()).is_some_and(|(block, settled)| match self.decided(order) {
            Decided::ByClocks(after) => settled.time_after(Some(block)).0 + HOUR <= after,
            Decided::ByBlock(last) => last.is_none_or(|last| block <= last),
        })
    }

    /// Returns true if the blocks up to this time show that an erasure is final.
    fn is_final_at(&self, order: usize, time: u64) -> bool {
        match (self.decided(order), &self.rights.settled) {
            (Decided::ByClocks(after), _) => after <= time,
            (Decided::ByBlock(Some(last)), Some(settled)) => settled.time_after(Some(last)).0 <= time,
            (Decided::ByBlock(_), _) => false,
        }
    }

    /// Returns true if an erasure still waited in a restored backup, which may lack its cancellation.
    pub(super) fn is_interrupted(&self, order: usize) -> bool {
        let restored = self.rights.restored().filter(|restored| !self.saw(order, restored.place));
        restored.and_then(|restored| restored.returned_to).is_some_and(|time| !self.is_final_at(order, time.0))
    }

    /// Returns true if an erasure is for lack of use, and a block has a sign of need in time.
    pub(super) fn has_stopped(&self, order: usize) -> bool {
        let (id, block_of) =
            (self.log.id(order), |place: usize| self.rights.settled.as_ref()?.since.get(&place).copied());
        let is_in_time = |place: &usize| self.is_in_time(order, block_of(*place));
        let declares = |place: &usize| {
            matches!(self.log.body(*place), Some(Body::DeclareUnused(all)) if all.contains(&id))
                && self.log.author(*place) == self.log.author(order)
        };
        let reports = |place: &usize| self.log.body(*place) == Some(&Body::ReportNeed(id));
        let is_reported = || self.counting("report-need").iter().any(|place| reports(place) && is_in_time(place));
        let is_given = |key: KeyId| {
            let mut all = self.rights.known_of("set-owner").chain(self.rights.known_of("lend-key"));
            all.any(|place| {
                let gives = match self.log.body(place) {
                    Some(Body::SetOwner(new)) => new.key == key && new.owner.is_some(),
                    Some(Body::LendKey(loan)) => loan.key == key && loan.until.0 > 0,
                    _ => false,
                };
                let applied = self.rights.in_effect_since(place).filter(|block| Some(*block) >= block_of(order));
                let is_newer = !self.saw(order, place) || block_of(order).is_some() && self.is_in_time(order, applied);
                gives && self.rights.is_counted(place) && is_in_time(&place) && is_newer
            })
        };
        match self.log.body(order) {
            Some(Body::EndVersion(end)) => end.is_unused && (is_reported() || is_given(end.key)),
            Some(Body::SetKeyState(change)) if change.is_unused => is_reported() || is_given(change.key),
            _ => {
                self.counting("declare-unused").iter().any(|place| declares(place) && is_in_time(place))
                    && is_reported()
            }
        }
    }

    /// Returns the erasures of this kind that blocks have made final.
    fn final_erasures(&self, kind: &'static str) -> impl Iterator<Item = &Body> {
        let last = self.rights.settled.as_ref().filter(|settled| settled.is_at_level_7);
        let is_final = move |place: &usize| {
            last.is_some_and(|settled| self.is_final_at(*place, settled.time_after(None).0))
                && !(self.was_undone(*place) || self.is_interrupted(*place) || self.has_stopped(*place))
        };
        let orders =
            self.counting(kind).into_iter().filter(|place| self.log.body(*place).and_then(Body::erased_key).is_some());
        orders.filter(is_final).filter_map(|place| self.log.body(place))
    }

    /// Returns the keys whose erasure a block has made final.
    pub(super) fn erased_keys(&self) -> Vec<KeyId> {
        let keys = self.final_erasures("set-key-state").filter_map(|body| match body {
            Body::SetKeyState(change) if change.state == KeyState::Destroyed => Some(change.key),
            _ => None,
        });
        keys.collect()
    }

    /// Returns the versions that have ended one by one.
    pub(super) fn ended_versions(&self) -> Vec<(KeyId, VersionId)> {
        let ends = self.final_erasures("end-version").filter_map(|body| match body {
            Body::EndVersion(end) => Some((end.key, end.version)),
            _ => None,
        });
        ends.collect()
    }
}
