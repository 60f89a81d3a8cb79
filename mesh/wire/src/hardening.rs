//! Hardens a process before it holds any keys (I10).
//!
//! If the report confirms them, these guarantees apply: the process writes no core dump; other processes of the same
//! user cannot trace it or read its memory; it and its children gain no privilege from set-user-id programs; only the
//! owner can access the files that it creates; it may open as many files as its hard limit allows. No failure is fatal:
//! a container that forbids one of the calls still gets the other protections, and the log names the missing one.
//!
//! [`crate::secret::arena`] locks memory. Nothing here protects against root. macOS cannot refuse new privileges.

use std::fmt;
use std::io;

/// The result of [`harden`].
#[derive(Debug)]
#[must_use = "a protection that failed belongs in the log"]
pub struct Hardening {
    /// Core dumps are disabled: the soft and hard limits are zero.
    pub no_core_dumps: io::Result<()>,
    /// Other processes of the same user can neither trace the process nor read its memory.
    pub not_dumpable: io::Result<()>,
    /// The process cannot gain privileges through `execve`.
    pub no_new_privileges: io::Result<()>,
    /// The new limit on open files.
    pub open_files: io::Result<u64>,
}

impl Hardening {
    /// Returns true if every protection is active.
    pub fn is_complete(&self) -> bool {
        self.no_core_dumps.is_ok()
            && self.not_dumpable.is_ok()
            && self.no_new_privileges.is_ok()
            && self.open_files.is_ok()
    }
}

impl fmt::Display for Hardening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut part = |name: &str, result: Result<(), &io::Error>| match result {
            Ok(()) => write!(f, "{name}: yes, "),
            Err(error) => write!(f, "{name}: NO ({error}), "),
        };
        part("no core dumps", self.no_core_dumps.as_ref().copied())?;
        part("not traceable", self.not_dumpable.as_ref().copied())?;
        part("no new privileges", self.no_new_privileges.as_ref().copied())?;
        match &self.open_files {
            Ok(count) => write!(f, "open files: {count}"),
            Err(error) => write!(f, "open files: unchanged ({error})"),
        }
    }
}

/// Hardens this process. Call it once, before the first secret is read and before any thread is started: the refusal of
/// new privileges applies only to the calling thread and threads that it starts later.
///
/// The process's umask becomes 077. Afterwards, a process that is not root cannot open its own `/proc/self/fd/N`;
/// programs that it starts can open theirs.
pub fn harden() -> Hardening {
    calls::set_umask(0o077);
    Hardening {
        no_core_dumps: calls::set_limit(calls::Resource::Core, 0, 0),
        not_dumpable: calls::refuse_tracing(),
        no_new_privileges: calls::set_no_new_privileges(),
        open_files: calls::limit(calls::Resource::OpenFiles).and_then(|(soft, hard)| {
            // macOS reports no hard limit, but may refuse a soft one above its `OPEN_MAX`.
            let raised = if cfg!(target_os = "macos") { hard.min(10_240).max(soft) } else { hard };
            calls::set_limit(calls::Resource::OpenFiles, raised, hard).map(|()| raised)
        }),
    }
}

#[allow(unsafe_code)] // Process attributes are set by system calls only; none of these touches memory beyond its arguments.
mod calls {
    use std::io;

    #[derive(Clone, Copy)]
    pub(super) enum Resource {
        Core,
        OpenFiles,
    }

    fn check(returned: libc::c_int) -> io::Result<()> {
        if returned == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    #[cfg(target_os = "linux")]
    type ResourceNumber = libc::__rlimit_resource_t;
    #[cfg(target_os = "macos")]
    type ResourceNumber = libc::c_int;

    fn number(resource: Resource) -> ResourceNumber {
        match resource {
            Resource::Core => libc::RLIMIT_CORE,
            Resource::OpenFiles => libc::RLIMIT_NOFILE,
        }
    }

    pub(super) fn set_umask(mask: libc::mode_t) {
        // SAFETY: takes and returns a number, cannot fail.
        unsafe { libc::umask(mask) };
    }

    pub(super) fn limit(resource: Resource) -> io::Result<(u64, u64)> {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: `limit` is valid memory for the result.
        check(unsafe { libc::getrlimit(number(resource), &mut limit) })?;
        Ok((limit.rlim_cur, limit.rlim_max))
    }

    pub(super) fn set_limit(resource: Resource, soft: u64, hard: u64) -> io::Result<()> {
        let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
        // SAFETY: `limit` outlives the call, which only reads it.
        check(unsafe { libc::setrlimit(number(resource), &limit) })
    }

    #[cfg(target_os = "linux")]
    pub(super) fn refuse_tracing() -> io::Result<()> {
        // SAFETY: takes numbers only; the unused arguments are passed as zero as prctl(2) asks.
        check(unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0_u64, 0_u64, 0_u64, 0_u64) })
    }

    #[cfg(target_os = "macos")]
    pub(super) fn refuse_tracing() -> io::Result<()> {
        // SAFETY: this request ignores its other arguments.
        check(unsafe { libc::ptrace(libc::PT_DENY_ATTACH, 0, std::ptr::null_mut(), 0) })
    }

    #[cfg(target_os = "macos")]
    pub(super) fn set_no_new_privileges() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    #[cfg(target_os = "linux")]
    pub(super) fn set_no_new_privileges() -> io::Result<()> {
        // SAFETY: takes numbers only; prctl(2) demands zero for the unused ones.
        check(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) })
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    // This must be one test, because it changes the whole process and therefore affects all tests of this binary.
    #[test]
    fn a_hardened_process_writes_no_dump_and_reports_its_protections() {
        let report = harden();
        assert!(report.is_complete(), "{report}");
        assert_eq!(calls::limit(calls::Resource::Core).expect("a limit"), (0, 0));
        let (soft, hard) = calls::limit(calls::Resource::OpenFiles).expect("a limit");
        assert_eq!(soft, hard);
        let status = std::fs::read_to_string("/proc/thread-self/status").expect("this thread's own status");
        assert!(status.contains("NoNewPrivs:\t1"), "{status}");
        assert!(status.contains("Umask:\t0077"), "{status}");
        assert!(report.to_string().starts_with("no core dumps: yes, not traceable: yes"), "{report}");
    }

    #[test]
    fn a_failed_protection_is_reported_in_capitals() {
        let report = Hardening {
            no_core_dumps: Ok(()),
            not_dumpable: Err(io::ErrorKind::PermissionDenied.into()),
            no_new_privileges: Ok(()),
            open_files: Ok(20_000),
        };
        assert!(!report.is_complete());
        assert_snapshot!("hardening", report);
    }
}
