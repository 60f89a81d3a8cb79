//! Hardens the node's process before it reads a secret, and distributes its file descriptors.
//!
//! The protections themselves are in [`keymesh_wire::hardening`], which the agent uses too. They include raising the limit
//! on open files to the highest value that the process may have.

use nix::sys::resource::{Resource, getrlimit};

pub use keymesh_wire::hardening::harden;

/// Descriptors reserved for the disk, listening sockets and the asynchronous runtime.
const DISK_DESCRIPTORS: u64 = 64;
/// Descriptors reserved for connections with other nodes: two each for 64 of them.
const PEER_DESCRIPTORS: u64 = 128;
/// Descriptors reserved for connections that have not yet proved that they come from another node.
const UNPROVEN_DESCRIPTORS: u64 = 128;

/// The number of connections that the process can afford while it can still open files. A node that cannot open a file
/// cannot store a statement, and ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Descriptors {
    /// The limit on open files.
    pub limit: u64,
    /// Connections at the door.
    pub door: usize,
    /// Connections to the mesh port whose other end is not authenticated yet.
    pub unproven: u32,
}

impl Descriptors {
    /// Distributes the descriptors that this process may currently open.
    pub(crate) fn of_this_process() -> Self {
        // Linux always returns this limit. If it did not, assume the usual one.
        Self::share(getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft))
    }

    fn share(limit: u64) -> Self {
        // With a very low limit, each purpose gets a part of it, and the disk the largest.
        let door = limit.saturating_sub(DISK_DESCRIPTORS + PEER_DESCRIPTORS + UNPROVEN_DESCRIPTORS).max(limit / 4);
        let unproven = UNPROVEN_DESCRIPTORS.min(limit / 8).max(1);
        Self {
            limit,
            door: usize::try_from(door).unwrap_or(usize::MAX),
            unproven: u32::try_from(unproven).unwrap_or(u32::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_reserved_whatever_the_limit() {
        assert_eq!(Descriptors::share(1024), Descriptors { limit: 1024, door: 704, unproven: 128 });
        assert!(Descriptors::share(524_288).door > 100_000);
        for limit in [64, 128, 256, 512, 1024, 4096] {
            let shared = Descriptors::share(limit);
            let left = limit - shared.door as u64 - u64::from(shared.unproven);
            assert!(left >= DISK_DESCRIPTORS.min(limit / 2), "{shared:?}");
        }
    }
}
