//! A machine's two clocks and their faults.
//!
//! The wall clock can be wrong, drift and jump. The boot clock counts from the start of the machine and continues
//! during a suspension, like `CLOCK_BOOTTIME`. Both use the same oscillator and drift together. The boot clock stops
//! only when the machine is frozen from outside, for example by a snapshot that is resumed later, and it never goes
//! back.

use keymesh_wire::time::{BootTime, Now, WallTime};

/// The boot clock's reading when the machine starts, which is never zero.
const FIRST: u64 = 1_000;

/// The clocks of one machine, read at virtual milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clocks {
    /// Virtual time of the readings below.
    since: u64,
    wall: u64,
    boot: u64,
    /// Drift of both clocks in parts per million; positive values are fast.
    ppm: i64,
    /// True if the boot clock is stopped.
    stands: bool,
}

impl Clocks {
    /// Creates the clocks of a machine that starts at virtual millisecond 0, when its wall clock shows `wall`.
    pub fn new(wall: WallTime) -> Self {
        Self { since: 0, wall: wall.0, boot: FIRST, ppm: 0, stands: false }
    }

    /// Returns the readings of both clocks.
    pub fn now(&self, at: u64) -> Now {
        let passed = self.scaled(at - self.since);
        let boot = if self.stands { self.boot } else { self.boot + passed };
        Now { wall: WallTime(self.wall + passed), boot: BootTime(boot) }
    }

    /// Returns the first virtual millisecond, from `at` on, at which the boot clock shows `boot` if its rate does not
    /// change. A stopped clock is assumed to resume at once.
    pub(crate) fn when(&self, boot: BootTime, at: u64) -> u64 {
        let from = if self.stands { at } else { self.since };
        let left = u128::from(boot.0.saturating_sub(self.boot));
        let span = (left * 1_000_000).div_ceil((1_000_000 + self.ppm) as u128);
        at.max(from + span as u64)
    }

    /// Starts the machine: resets the boot clock and leaves the wall clock unchanged.
    pub fn start(&mut self, at: u64) {
        self.advance_to(at);
        self.boot = FIRST;
        self.stands = false;
    }

    /// Changes the wall clock by `by` milliseconds.
    pub(crate) fn jump(&mut self, at: u64, by: i64) {
        self.advance_to(at);
        self.wall = self.wall.saturating_add_signed(by);
    }

    /// Sets the drift of both clocks in parts per million; negative values are slow.
    pub(crate) fn drift(&mut self, at: u64, ppm: i64) {
        debug_assert!(ppm.abs() < 500_000);
        self.advance_to(at);
        self.ppm = ppm;
    }

    /// Stops the boot clock or lets it continue.
    pub(crate) fn set_stopped(&mut self, at: u64, still: bool) {
        self.advance_to(at);
        self.stands = still;
    }

    fn advance_to(&mut self, at: u64) {
        let Now { wall, boot } = self.now(at);
        (self.since, self.wall, self.boot) = (at, wall.0, boot.0);
    }

    fn scaled(&self, span: u64) -> u64 {
        (i128::from(span) * i128::from(1_000_000 + self.ppm) / 1_000_000) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clocks() -> Clocks {
        Clocks::new(WallTime(50_000))
    }

    fn read(clocks: &Clocks, at: u64) -> (u64, u64) {
        let now = clocks.now(at);
        (now.wall.0, now.boot.0)
    }

    #[test]
    fn a_start_resets_the_boot_clock_only() {
        let mut clocks = clocks();
        assert_eq!(read(&clocks, 70), (50_070, 1_070));
        clocks.start(100);
        assert_eq!(read(&clocks, 150), (50_150, 1_050));
    }

    #[test]
    fn a_jump_changes_the_wall_clock_only() {
        let mut clocks = clocks();
        clocks.jump(10, -1_000);
        assert_eq!(read(&clocks, 20), (49_020, 1_020));
    }

    #[test]
    fn a_stopped_boot_clock_resumes_where_it_stopped() {
        let mut clocks = clocks();
        clocks.set_stopped(100, true);
        assert_eq!(read(&clocks, 5_100), (55_100, 1_100));
        clocks.set_stopped(5_100, false);
        assert_eq!(read(&clocks, 5_200), (55_200, 1_200));
    }

    #[test]
    fn both_clocks_drift_together_and_never_go_back() {
        let mut clocks = clocks();
        clocks.drift(0, 100_000);
        assert_eq!(read(&clocks, 1_000), (51_100, 2_100));
        clocks.drift(1_000, -100_000);
        assert_eq!(read(&clocks, 2_000), (52_000, 3_000));
    }

    #[test]
    fn when_returns_the_first_millisecond_that_shows_the_boot_time() {
        for ppm in [-90_000, -37, 0, 37, 90_000] {
            let mut clocks = clocks();
            clocks.drift(17, ppm);
            for ahead in [0, 1, 10, 999, 123_457] {
                let boot = BootTime(clocks.now(40).boot.0 + ahead);
                let when = clocks.when(boot, 40);
                assert!(
                    clocks.now(when).boot >= boot && (when == 40 || clocks.now(when - 1).boot < boot),
                    "{ppm} {ahead}"
                );
            }
        }
    }
}
