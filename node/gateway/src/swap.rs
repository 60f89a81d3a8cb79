//! Keeps this process out of swap, because it has its clients' keys in ordinary memory while it serves them (I10).

use std::path::Path;
use std::{env, fs};

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};

/// Accepts the risk, for tests.
const ALLOW_SWAP: &str = "KEYMESH_ALLOW_SWAP";

/// Locks all present and later memory. If that is not permitted, returns an error unless the process cannot swap anyway.
pub fn prevent() -> Result<(), String> {
    let has_swap = || fs::read_to_string("/proc/swaps").is_ok_and(|swaps| swaps.lines().count() > 1);
    if lock_all().is_ok()
        || !has_swap()
        || is_forbidden_by_cgroup()
        || env::var_os(ALLOW_SWAP).is_some_and(|value| value == "1")
    {
        return Ok(());
    }
    Err(format!(
        "this machine has swap, which clients' keys could reach; give the process `LimitMEMLOCK=infinity` or the capability \
         IPC_LOCK, or turn swap off. For a test, set {ALLOW_SWAP}=1"
    ))
}

/// Fails under a limit on locked memory, because later allocations would otherwise fail at that limit.
fn lock_all() -> nix::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_MEMLOCK)?;
    let is_unlimited = hard == RLIM_INFINITY;
    // With a limit of zero, only a process succeeds to which no limit applies.
    setrlimit(Resource::RLIMIT_MEMLOCK, if is_unlimited { hard } else { 0 }, hard)?;
    let on_fault = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    let locked = mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault);
    if is_unlimited { locked } else { setrlimit(Resource::RLIMIT_MEMLOCK, soft, hard).and(locked) }
}

/// Returns true if the process has `MemorySwapMax=0`, as containers in Kubernetes have by default.
fn is_forbidden_by_cgroup() -> bool {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let own =
        groups.lines().find_map(|line| line.strip_prefix("0::/")).map(|group| Path::new("/sys/fs/cgroup").join(group));
    let limit = |group: &Path| fs::read_to_string(group.join("memory.swap.max")).unwrap_or_default();
    own.is_some_and(|own| own.ancestors().any(|group| limit(group).trim() == "0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_locked_exactly_if_that_is_reported() {
        let limits = getrlimit(Resource::RLIMIT_MEMLOCK);
        let is_reported = lock_all().is_ok();
        let status = fs::read_to_string("/proc/self/status").expect("the status");
        nix::sys::mman::munlockall().expect("unlocked");
        let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:")).expect("the line");
        assert_eq!(locked.trim() != "0 kB", is_reported, "{locked}");
        assert_eq!(getrlimit(Resource::RLIMIT_MEMLOCK), limits);
    }
}
