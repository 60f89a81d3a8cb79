//! What reports need to know about the requests of a period. Its size depends on the machines and keys, and not on their requests.

use std::collections::BTreeMap;

use keymesh_advisor::requests::Delivery;
use keymesh_wire::time::WallTime;

use super::html::{Event, Mark};
use super::request_log::{Request, ensure_fits};
use super::unusual::UsualZones;
use crate::error::AdminError;

/// Number of marks from which the timeline's resolution is halved.
const MAX_MARKS: usize = 10_000;

/// The sums of the requests in a period.
#[derive(Debug, Default)]
pub struct Totals {
    /// Requests without their times and versions.
    groups: BTreeMap<Request, Total>,
    pub(super) zones: UsualZones,
    /// The marks by their kind, and by their time without its lowest `coarseness` bits.
    marks: BTreeMap<(u64, Event), Mark>,
    coarseness: u32,
}

/// The number and the times of equal requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Total {
    pub count: u64,
    pub first: WallTime,
    pub last: WallTime,
}

impl Totals {
    /// Adds a request. One before `since` only makes its zone usual.
    pub(super) fn add(&mut self, request: Request, since: WallTime) -> Result<(), AdminError> {
        let time = request.time;
        if time < since {
            self.zones.add_earlier(&request);
            return Ok(());
        }
        self.zones.add(&request);
        match request.delivery {
            Delivery::Released => self.mark(Mark { time, event: Event::Released, count: 1 }),
            Delivery::Refused => self.mark(Mark { time, event: Event::Refused, count: 1 }),
            Delivery::Uncertain | Delivery::Failed => {}
        }
        let group = self.groups.entry(Request { time: WallTime(0), version: None, ..request });
        let total = group.or_insert(Total { count: 0, first: time, last: time });
        *total = Total { count: total.count + 1, first: total.first.min(time), last: total.last.max(time) };
        ensure_fits(self.groups.len())
    }

    fn mark(&mut self, new: Mark) {
        let known = self.marks.entry((new.time.0 >> self.coarseness, new.event)).or_insert(Mark { count: 0, ..new });
        (known.time, known.count) = (known.time.min(new.time), known.count + new.count);
        if self.marks.len() > MAX_MARKS {
            self.coarseness += 1;
            std::mem::take(&mut self.marks).into_values().for_each(|mark| self.mark(mark));
        }
    }

    /// Returns each kind of request with its total, ordered by its last time.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&Request, &Total)> {
        let mut groups = Vec::from_iter(&self.groups);
        groups.sort_by_key(|(_, total)| total.last);
        groups.into_iter()
    }

    /// Returns the releases and refusals as events on the timeline.
    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.marks.values().copied()
    }
}
