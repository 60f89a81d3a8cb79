//! The operating system's randomness and clocks.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use getrandom::SysRng;
use keymesh_wire::time::{BootTime, Now, WallTime};
use rand_core::UnwrapErr;

/// If this environment variable is set, as in tests, no program asks a metadata service, or uses the machine's own TPM.
pub const NO_DEFAULT_ADDRESSES: &str = "KEYMESH_NO_DEFAULT_ADDRESSES";

/// Returns the operating system's random number generator. If it fails, the process ends, because nothing works without
/// it.
pub fn randomness() -> UnwrapErr<SysRng> {
    UnwrapErr(SysRng)
}

/// Returns `N` random bytes for public values, such as ids and nonces.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand_core::Rng::fill_bytes(&mut randomness(), &mut bytes);
    bytes
}

/// Returns a random number from 0 (inclusive) to 1 (exclusive).
pub fn random_fraction() -> f64 {
    f64::from(u32::from_le_bytes(random_bytes())) / (f64::from(u32::MAX) + 1.0)
}

/// Reads both clocks.
pub fn now() -> Now {
    Now { wall: wall(), boot: boot() }
}

/// Reads the clock that starts at boot and continues while the machine is suspended, in steps of 10 ms.
pub fn boot() -> BootTime {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let uptime = std::fs::read_to_string("/proc/uptime").ok();
    let seconds = uptime.and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    // Without /proc/uptime, use a clock that stops while the machine is suspended.
    let seconds = seconds.unwrap_or_else(|| START.elapsed().as_secs_f64());
    BootTime((seconds * 1000.0) as u64)
}

/// Reads the wall clock. A time before 1970 becomes 1970; nodes then report the clock difference.
pub fn wall() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
