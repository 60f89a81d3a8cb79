//! The scheduling priority of the core's thread relative to releases.
//!
//! Releases come first, in two ways that do not starve statements. If both need one processor for a long time, releases
//! get nine tenths of it and statements one, because the thread is *nice* (`NICE`). In addition, a release that wakes
//! up need not wait until the thread has used up its time slice, and is not interrupted when the thread wakes up. This
//! is because the thread uses the batch policy with long time slices (`TIME_SLICE_NS`), and threads with shorter ones may
//! interrupt it (since Linux 6.12; earlier versions ignore the setting).
//!
//! `SCHED_IDLE` would leave even more to releases, but a large number of them could then delay a denial for seconds.

use std::io;

/// Nice value of the core's thread.
#[cfg(target_os = "linux")]
const NICE: i32 = 10;
/// Length of its time slices in nanoseconds: the maximum that Linux accepts.
#[cfg(target_os = "linux")]
const TIME_SLICE_NS: u64 = 100_000_000;

/// Lowers the priority of the calling thread, and of no other.
///
/// # Errors
/// The kernel's error.
#[cfg(target_os = "linux")]
#[allow(unsafe_code)] // None of our dependencies supports time slices.
pub(crate) fn lower_priority() -> io::Result<()> {
    let wanted = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_BATCH as u32,
        sched_flags: 0,
        sched_nice: NICE,
        sched_priority: 0,
        sched_runtime: TIME_SLICE_NS,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `size` bytes of `wanted`, which are there; 0 is the calling thread.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn lower_priority() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    /// Returns the nice value of the calling thread and its scheduling policy: fields 19 and 41 of proc_pid_stat(5).
    fn own() -> (i32, i32) {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("this thread");
        let fields: Vec<&str> = stat.rsplit(')').next().expect("fields").split_whitespace().collect();
        let field = |number: usize| fields[number - 3].parse().expect("a number");
        (field(19), field(41))
    }

    #[test]
    fn only_the_calling_thread_gets_a_lower_priority() {
        let before = own();
        let other = std::thread::spawn(|| {
            super::lower_priority().expect("allowed without privileges");
            own()
        });
        assert_eq!(other.join().expect("a thread"), (super::NICE, libc::SCHED_BATCH));
        assert_eq!(own(), before);
    }
}
