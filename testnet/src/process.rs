//! Child processes that do not outlive their parent.
//!
//! The kernel kills the children when the supervising thread ends for any reason, also through a panic, a signal or
//! `kill -9` of the whole process. A dropped [`Process`] is killed and reaped. Signals go only to processes that were
//! started here, by their ids. Their output goes to a file, whose last lines explain an unexpected end.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, OpenOptions};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use keymesh_agent::metadata::NO_DEFAULT_ADDRESSES;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};
use nix::unistd::Pid;

use crate::error::TestnetError;

const TAIL_LINES: usize = 12;

/// Lets the machines of tests, which have no TPM, enrol with plain keys.
const WITHOUT_TPM: &str = "KEYMESH_WITHOUT_TPM";

/// Children that are not reaped yet.
static RUNNING: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// Sets [`NO_DEFAULT_ADDRESSES`] for this program and all that it starts. Call this first in `main`, because it restarts
/// the program if the variable is missing: a process cannot change its own environment safely.
///
/// # Errors
/// [`TestnetError::Io`] if the program cannot be restarted.
pub fn forbid_default_addresses() -> Result<(), TestnetError> {
    if [NO_DEFAULT_ADDRESSES, WITHOUT_TPM].iter().all(|name| env::var_os(name).is_some()) {
        return Ok(());
    }
    let program = env::current_exe().map_err(TestnetError::io("find", "this program"))?;
    let error = Command::new(&program)
        .args(env::args_os().skip(1))
        .envs([(NO_DEFAULT_ADDRESSES, "1"), (WITHOUT_TPM, "1"), ("KEYMESH_ALLOW_SWAP", "1")])
        .exec();
    Err(TestnetError::io("restart", &program)(error))
}

/// Kills every child and waits until it has ended. For a process that is about to end without unwinding.
pub fn kill_all() {
    let running = running();
    running.iter().for_each(|pid| send(*pid, Signal::SIGKILL));
    for pid in running.iter().filter_map(|pid| i32::try_from(*pid).ok()) {
        // Fails only if another thread has just reaped it.
        let _ = waitpid(Pid::from_raw(pid), None);
    }
}

fn running() -> MutexGuard<'static, BTreeSet<u32>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn send(pid: u32, signal: Signal) {
    if let Ok(pid) = i32::try_from(pid) {
        // If the child has just ended, nothing is left to do.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// A running child.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    held: bool,
}

impl Process {
    /// Starts `command` with its output appended to `log`.
    ///
    /// # Errors
    /// [`TestnetError::Io`] if the program or the log cannot be opened.
    pub fn spawn(name: &str, mut command: Command, log: &Path) -> Result<Self, TestnetError> {
        let open = || OpenOptions::new().create(true).append(true).open(log);
        let out = open().map_err(TestnetError::io("open", log))?;
        let err = open().map_err(TestnetError::io("open", log))?;
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        die_with_parent(&mut command);
        // Its own group: a signal from a terminal reaches the supervisor, which decides what to do with its children.
        command.process_group(0);
        let child = command.spawn().map_err(TestnetError::io("start", command.get_program()))?;
        running().insert(child.id());
        Ok(Self { name: name.to_owned(), child, log: log.to_owned(), held: false })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Returns its exit status if it ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        // Keep the list locked: an id in it is not reaped yet, so the kernel cannot have reused it.
        let mut running = running();
        let status = self.child.try_wait().ok().flatten();
        if status.is_some() {
            running.remove(&self.child.id());
        }
        status
    }

    /// Returns an error if the process has ended.
    ///
    /// # Errors
    /// [`TestnetError::Ended`] with the last lines of its log.
    pub fn expect_running(&mut self) -> Result<(), TestnetError> {
        match self.ended() {
            None => Ok(()),
            Some(status) => Err(TestnetError::Ended {
                name: self.name.clone(),
                status: describe(status),
                log: self.log.clone(),
                tail: tail(&self.log),
            }),
        }
    }

    /// Sends `SIGKILL` and does not wait.
    pub(crate) fn begin_kill(&mut self) {
        self.signal(Signal::SIGKILL);
    }

    /// Ends it as a power failure would (`SIGKILL`), and reaps it.
    pub fn kill(&mut self) {
        // Fails only if the child is already reaped.
        let _ = self.child.kill();
        let mut running = running();
        let _ = self.child.wait();
        running.remove(&self.child.id());
    }

    /// Like [`Process::kill`], but also kills the processes that it started, unless they left its group.
    pub fn kill_with_children(&mut self) {
        // The group has the id of the child, which the kernel can reuse once the child is reaped.
        if let (None, Ok(group)) = (self.ended(), i32::try_from(self.child.id())) {
            let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
        self.kill();
    }

    /// Sends `SIGTERM` and waits; kills the process after `within`. Returns true if it ended in time.
    pub fn stop(&mut self, within: Duration) -> bool {
        self.resume();
        self.signal(Signal::SIGTERM);
        let is_in_time = self.ended().is_some() || ends_within(&self.child, within);
        self.kill();
        is_in_time
    }

    /// Pauses it (`SIGSTOP`) until [`Process::resume`].
    pub fn pause(&mut self) {
        self.signal(Signal::SIGSTOP);
        self.held = true;
    }

    /// Resumes it if it is paused.
    pub fn resume(&mut self) {
        if self.held {
            self.signal(Signal::SIGCONT);
            self.held = false;
        }
    }

    fn signal(&mut self, signal: Signal) {
        if self.ended().is_none() {
            send(self.child.id(), signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.ended().is_none() {
            self.kill();
        }
    }
}

/// Waits until a child has ended, and returns false if it still runs after `within`. The child must not be reaped yet, and
/// the caller has to reap it.
pub(crate) fn ends_within(child: &Child, within: Duration) -> bool {
    let Ok(pid) = i32::try_from(child.id()) else { return false };
    let (ended, has_ended) = mpsc::channel();
    thread::spawn(move || {
        let wait = || waitid(Id::Pid(Pid::from_raw(pid)), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
        while wait() == Err(Errno::EINTR) {}
        let _ = ended.send(());
    });
    has_ended.recv_timeout(within).is_ok()
}

/// Describes how a process ended.
pub fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "an unknown status".to_owned(),
    }
}

/// Returns the last lines of a log.
pub fn tail(log: &Path) -> String {
    let text = fs::read(log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

#[allow(unsafe_code)]
fn die_with_parent(command: &mut Command) {
    // SAFETY: between fork and exec, only `prctl` is called, which is async-signal-safe and allocates nothing.
    unsafe {
        command.pre_exec(|| {
            nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testnet::TIMEOUT;

    fn sleeper(folder: &Path) -> Process {
        let mut command = Command::new("sleep");
        command.arg("1000");
        Process::spawn("sleeper", command, &folder.join("sleeper.log")).expect("started")
    }

    fn runs(pid: u32) -> bool {
        let state = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        state.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
    }

    fn eventually(condition: impl Fn() -> bool) -> bool {
        crate::wait::until("the condition", TIMEOUT, || Ok(condition().then_some(()).ok_or_else(String::new))).is_ok()
    }

    #[test]
    fn a_dropped_process_is_gone() {
        let folder = tempfile::tempdir().expect("a directory");
        let process = sleeper(folder.path());
        let pid = process.pid();
        assert!(runs(pid));
        drop(process);
        assert!(!runs(pid));
    }

    #[test]
    fn a_process_dies_with_its_supervising_thread_even_if_it_is_not_dropped() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().to_owned();
        let thread = thread::spawn(move || {
            let process = std::mem::ManuallyDrop::new(sleeper(&path));
            assert!(runs(process.pid()));
            process.pid()
        });
        let pid = thread.join().expect("a pid");
        assert!(eventually(|| !runs(pid)));
    }

    #[test]
    fn a_process_can_be_killed_with_its_children() {
        let folder = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("sh");
        command.args(["-c", &format!("sleep {} & echo $!; wait", 2 * TIMEOUT.as_secs())]);
        let mut parent = Process::spawn("parent", command, &folder.path().join("log")).expect("started");
        assert!(eventually(|| !tail(parent.log()).is_empty()));
        let child = tail(parent.log()).parse().expect("a pid");
        assert!(runs(child));
        parent.kill_with_children();
        assert!(eventually(|| !runs(child)));
    }

    #[test]
    fn a_paused_process_can_be_stopped() {
        let folder = tempfile::tempdir().expect("a directory");
        let mut process = sleeper(folder.path());
        process.pause();
        assert!(process.stop(TIMEOUT));
    }

    #[test]
    fn an_unexpected_end_is_reported_with_the_last_lines_of_the_log() {
        let folder = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("sh");
        command.args(["-c", "echo the disk is full; exit 7"]);
        let mut process = Process::spawn("writer", command, &folder.path().join("writer.log")).expect("started");
        process.child.wait().expect("its end");
        let error = process.expect_running().expect_err("ended").to_string();
        assert!(error.contains("exit status 7") && error.contains("the disk is full"), "{error}");
    }
}
