//! The seeds of this node's seats, from which it computes its shares of Tang keys.
//!
//! They are in locked memory, for an hour after the node got them, and nowhere else (I10).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_mesh::custody::seats::{SeatRef, SeatSeeds};
use keymesh_wire::time::{BootTime, Millis};

/// Time for which seeds are kept.
const SEEDS_LIFETIME: Millis = Millis::seconds(3600);
/// Time after a failed attempt in which there is no other.
const RETRY_DELAY: Millis = Millis::seconds(1);
/// Maximum number of seats. Beyond that, the one that was not used for the longest time is forgotten.
const MAX_SEATS: usize = 1024;

/// The last attempt to get the seeds of a seat.
#[derive(Debug)]
pub(crate) struct Attempt {
    ended: BootTime,
    result: Result<Arc<SeatSeeds>, String>,
}

impl Attempt {
    fn is_over(&self, now: BootTime) -> bool {
        let lasts = if self.result.is_ok() { SEEDS_LIFETIME } else { RETRY_DELAY };
        now.since(self.ended) >= lasts
    }
}

/// One seat. It is locked during an attempt, so that simultaneous requests wait for the same one.
#[derive(Debug, Default, Clone)]
pub(crate) struct SeatSlot(Arc<tokio::sync::Mutex<Option<Attempt>>>);

impl SeatSlot {
    /// Returns the seeds, or the reason why there are none. Makes an attempt if the last one is over.
    pub(crate) async fn get(
        &self,
        now: impl Fn() -> BootTime,
        attempt: impl Future<Output = Result<Arc<SeatSeeds>, String>>,
    ) -> Result<Arc<SeatSeeds>, String> {
        let mut last = self.0.lock().await;
        if let Some(last) = last.as_ref().filter(|last| !last.is_over(now())) {
            return last.result.clone();
        }
        let result = attempt.await;
        *last = Some(Attempt { ended: now(), result: result.clone() });
        result
    }

    /// Returns true if the slot is not in use, and has no seeds or only old ones.
    fn is_over(&self, now: BootTime) -> bool {
        let last = self.0.try_lock();
        last.is_ok_and(|last| last.as_ref().is_none_or(|last| last.is_over(now)))
    }
}

/// The seats that were used in the last hour, with the time of their last use.
#[derive(Debug, Default)]
pub(crate) struct Seats(Mutex<HashMap<SeatRef, (BootTime, SeatSlot)>>);

impl Seats {
    pub(crate) fn slot(&self, seat: SeatRef, now: BootTime) -> SeatSlot {
        let mut slots = self.lock();
        if slots.len() >= MAX_SEATS && !slots.contains_key(&seat) {
            let oldest = slots.iter().min_by_key(|(_, (used, _))| *used).map(|(seat, _)| *seat);
            if let Some(oldest) = oldest {
                slots.remove(&oldest);
            }
        }
        let (used, slot) = slots.entry(seat).or_insert_with(|| (now, SeatSlot::default()));
        *used = now;
        slot.clone()
    }

    /// Wipes the seeds whose time is over.
    pub(crate) fn wipe_old(&self, now: BootTime) {
        self.lock().retain(|_, (_, slot)| !slot.is_over(now));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SeatRef, (BootTime, SeatSlot)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use keymesh_wire::ids::{RootId, TenantId};

    use super::*;

    fn seat(number: u8) -> SeatRef {
        SeatRef { tenant: TenantId::from_bytes([1; 32]), root: RootId::from_bytes([2; 32]), seat: number }
    }

    #[tokio::test]
    async fn simultaneous_requests_wait_for_one_attempt() {
        let (seats, attempts) = (Seats::default(), AtomicU32::new(0));
        let ask = |now: u64| {
            let (slot, attempts) = (seats.slot(seat(1), BootTime(now)), &attempts);
            async move {
                let attempt = async {
                    attempts.fetch_add(1, Ordering::Relaxed);
                    tokio::task::yield_now().await;
                    Err("nobody answers".to_owned())
                };
                slot.get(|| BootTime(now), attempt).await.expect_err("no seeds")
            }
        };
        let (first, second) = tokio::join!(ask(0), ask(0));
        assert_eq!((first.as_str(), second.as_str()), ("nobody answers", "nobody answers"));
        assert_eq!(attempts.load(Ordering::Relaxed), 1);
        ask(RETRY_DELAY.0).await;
        assert_eq!(attempts.load(Ordering::Relaxed), 2, "after a pause, there is another attempt");
    }

    #[test]
    fn the_seats_that_were_not_used_for_the_longest_time_are_forgotten() {
        let seats = Seats::default();
        for root in 0..=MAX_SEATS {
            let mut id = [0; 32];
            id[..8].copy_from_slice(&root.to_be_bytes());
            seats.slot(SeatRef { root: RootId::from_bytes(id), ..seat(1) }, BootTime(root as u64));
        }
        let first = SeatRef { root: RootId::from_bytes([0; 32]), ..seat(1) };
        let known: Vec<SeatRef> = seats.lock().keys().copied().collect();
        assert_eq!((known.len(), known.contains(&first)), (MAX_SEATS, false));
        seats.wipe_old(BootTime(0));
        assert!(seats.lock().is_empty(), "none has seeds");
    }
}
