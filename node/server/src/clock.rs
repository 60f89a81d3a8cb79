//! The two clocks that the core gets with every step and decision.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use keymesh_wire::time::{BootTime, Now, WallTime};
use nix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const BOOT_CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// On macOS, this clock also counts during sleep.
#[cfg(target_os = "macos")]
const BOOT_CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

/// Deliberate error of the wall clock, in milliseconds.
static OFFSET: AtomicI64 = AtomicI64::new(0);

/// Makes this process's wall clock wrong, for test networks (`testing.clock_offset_ms`). The boot clock stays correct.
pub(crate) fn set_offset(milliseconds: i64) {
    OFFSET.store(milliseconds, Ordering::Relaxed);
}

/// Reads both clocks in immediate succession. The boot clock (`CLOCK_BOOTTIME`) also counts while the machine is
/// suspended.
///
/// # Panics
/// If the kernel has no boot clock, because leases could then not be limited in time.
pub fn now() -> Now {
    let boot = clock_gettime(BOOT_CLOCK).expect("the kernel has a boot clock");
    let boot = boot.tv_sec().unsigned_abs() * 1000 + boot.tv_nsec().unsigned_abs() / 1_000_000;
    Now { wall: wall(), boot: BootTime(boot) }
}

/// Reads the wall clock. A time before 1970 reads as 1970, which other nodes reject as a clock difference.
pub fn wall() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let since = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    WallTime(since.saturating_add_signed(OFFSET.load(Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_boot_clock_goes_forward() {
        let before = now();
        std::thread::sleep(std::time::Duration::from_millis(5));
        let after = now();
        assert!(after.boot.since(before.boot).0 >= 4, "{before:?} {after:?}");
    }
}
