//! The ballot of an agreement that a node is in, and its timeout.
//!
//! If a ballot fails, the next one starts with another leader and more time.
//!
//! **The pace of blocks.** A block needs a quorum in one ballot at the same time, but voters start at different times.
//! Three rules bring them together ([`BallotTimer::paced`]):
//!
//! 1. A voter that is behind moves to the ballot in which more than f have voted.
//! 2. A voter that has voted ahead of these waits.
//! 3. Once a quorum has entered a voter's ballot, that ballot starts again, and ends after its full time.
//!
//! Voters refuse an old proposal, so votes alone do not show their arrival. Two groups of f could then pass each other
//! indefinitely. For the third rule, each voter therefore announces its ballot.
//!
//! A dishonest voter can announce another ballot to each peer, so announcements count only as a quorum. If a quorum is
//! honest, every quorum has more than f honest members, and their votes bring the others along.

use std::collections::BTreeMap;

use keymesh_wire::time::{BootTime, Millis};

use crate::agreement::{Agreement, Ballot};
use crate::mutant::{self, Mutant};

/// Duration of the first ballot. Each later one lasts twice as long, up to 2^[`DOUBLINGS`] times this.
const BALLOT: Millis = Millis(3_000);
/// See [`BALLOT`].
const DOUBLINGS: u32 = 6;
/// The same for blocks, because changes wait for them.
const DOUBLINGS_OF_BLOCKS: u32 = 3;

/// The ballot that a node is in, and when it entered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BallotTimer {
    ballot: Ballot,
    begun: BootTime,
    doublings: u32,
    /// True if a quorum had entered the ballot at `begun`.
    has_quorum: bool,
}

impl BallotTimer {
    /// Returns the ballot that is current after the agreement has been in progress for `age`.
    pub fn after(age: Millis, now: BootTime) -> Self {
        let (ballot, left) = ballot_after(age);
        Self { ballot, begun: BootTime(now.0.saturating_sub(left.0)), doublings: DOUBLINGS, has_quorum: false }
    }

    /// Starts the first ballot of the agreement on a block.
    pub fn of_block(now: BootTime) -> Self {
        Self { ballot: 0, begun: now, doublings: DOUBLINGS_OF_BLOCKS, has_quorum: false }
    }

    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// Returns the time at which the ballot ends.
    pub fn ends(&self) -> BootTime {
        self.begun.plus(Millis(span(self.ballot, self.doublings)))
    }

    /// Starts the time of the ballot again.
    pub fn restart(&mut self, now: BootTime) {
        self.begun = now;
    }

    /// Moves to the ballot that results from own votes, others' votes and time. Returns true if that is another one.
    pub fn follow<M: Copy + Ord, V: Copy + Ord>(&mut self, agreement: &Agreement<M, V>, me: M, now: BootTime) -> bool {
        let next = if now >= self.ends() { self.ballot.saturating_add(1) } else { self.ballot };
        let ballot = next.max(agreement.latest_ballot(me).unwrap_or(0)).max(agreement.reached().unwrap_or(0));
        let is_new = ballot != self.ballot;
        if is_new {
            *self = Self { ballot, begun: now, has_quorum: false, ..*self };
        }
        is_new
    }

    /// Returns the timer of a block's voter at `now`. `announced` has the ballots that other voters claim to be in.
    #[must_use]
    pub fn paced<M: Copy + Ord, V: Copy + Ord>(
        mut self,
        agreement: &Agreement<M, V>,
        me: M,
        announced: &BTreeMap<M, Ballot>,
        now: BootTime,
    ) -> Self {
        if now >= self.ends() && !self.has_quorum && agreement.has_to_wait(me, self.ballot) {
            self.restart(now);
        }
        self.follow(agreement, me, now);
        let entered = |member| match member == me {
            true => Some(self.ballot),
            false => announced.get(&member).copied().filter(|_| !mutant::is(Mutant::AnnouncementsIgnored)),
        };
        match !self.has_quorum && agreement.has_quorum_in(self.ballot, entered) {
            true => Self { begun: now, has_quorum: true, ..self },
            false => self,
        }
    }

    /// Returns the ballot that a voter announces after its timer has changed from `before`.
    ///
    /// A voter that waits repeats it, because frames can be lost. Most blocks need only the first ballot, and no announcement.
    pub fn to_announce(&self, before: &Self) -> Option<Ballot> {
        (self != before && self.ballot > 0).then_some(self.ballot)
    }
}

/// Returns the ballot that is current after `age`, and how long it has lasted.
fn ballot_after(age: Millis) -> (Ballot, Millis) {
    let (mut ballot, mut left) = (0, age.0);
    while ballot < DOUBLINGS && left >= span(ballot, DOUBLINGS) {
        left -= span(ballot, DOUBLINGS);
        ballot += 1;
    }
    let last = span(DOUBLINGS, DOUBLINGS);
    if ballot == DOUBLINGS {
        ballot = ballot.saturating_add(Ballot::try_from(left / last).unwrap_or(Ballot::MAX));
        left %= last;
    }
    (ballot, Millis(left))
}

/// Returns the duration of a ballot in milliseconds.
fn span(ballot: Ballot, doublings: u32) -> u64 {
    BALLOT.0 << ballot.min(doublings)
}
