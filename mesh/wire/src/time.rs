//! Types for time, which is always passed as an argument.
//!
//! Wall time determines expiry and time windows, which must match people's clocks. Boot time (`CLOCK_BOOTTIME`, which
//! also counts while the machine is suspended) determines leases, because it cannot be turned back without a restart.
//! Wall time can end leases earlier, because it continues while a machine is frozen from outside. The core never reads
//! a clock.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Milliseconds since 1970-01-01T00:00:00Z, according to the node's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct WallTime(#[n(0)] pub u64);

/// Milliseconds of `CLOCK_BOOTTIME` on this machine, which cannot be compared between machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BootTime(pub u64);

/// A duration in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct Millis(#[n(0)] pub u64);

/// The values of both clocks at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    pub wall: WallTime,
    pub boot: BootTime,
}

/// Time between the order of an erasure and its deadline.
pub const DESTROY_DELAY: Millis = Millis::seconds(24 * 3600);
/// Time that nodes get to learn of a cancellation before they erase.
pub const ERASURE_NOTICE: Millis = Millis::seconds(3600);

impl WallTime {
    /// Returns the time `span` later.
    pub fn plus(self, span: Millis) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    /// Returns the difference between two times, independent of their order.
    pub fn distance(self, other: Self) -> Millis {
        Millis(self.0.abs_diff(other.0))
    }
}

impl BootTime {
    /// Returns the time `span` later.
    pub fn plus(self, span: Millis) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    /// Returns the duration since `earlier`, or zero if that is in the future.
    pub fn since(self, earlier: Self) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

impl Millis {
    /// Creates a duration from whole seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self(seconds * 1000)
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ms if ms < 10_000 => write!(f, "{ms} ms"),
            ms if ms < 600_000 => write!(f, "{} s", ms / 1000),
            ms if ms < 172_800_000 => write!(f, "{} min", ms / 60_000),
            ms => write!(f, "{} days", ms / 86_400_000),
        }
    }
}
