//! Finds programs of the operating system, and runs those that access a TPM in a private directory for their files.

use std::env;
use std::fs::{self, Permissions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// Timeout of a program. A slow TPM takes up to a minute to create an RSA key.
const LIMIT: Duration = Duration::from_secs(120);

/// Interval between checks whether a program has ended.
const POLL: Duration = Duration::from_millis(5);

/// A program that accesses the TPM failed.
#[derive(Debug, thiserror::Error)]
#[error("`{program}` failed: {reason}")]
pub struct ProgramError {
    pub program: &'static str,
    /// The problem, and what to do.
    pub reason: String,
}

/// Searches `program` in the directories of administration programs, which users' paths often lack, and then in `PATH`.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from);
    let own = env::split_paths(&path).filter(|folder| folder.is_absolute());
    system.into_iter().chain(own).map(|folder| folder.join(program)).find(|program| program.is_file())
}

/// A package of programs, and a directory for their files that only this user can read. Dropping this deletes the
/// directory.
#[derive(Debug)]
pub struct Programs {
    package: &'static str,
    folder: TempDir,
}

impl Programs {
    /// Creates the directory.
    ///
    /// # Errors
    /// [`ProgramError`].
    pub fn new(package: &'static str) -> Result<Self, ProgramError> {
        let made = tempfile::Builder::new().prefix("keymesh-").permissions(Permissions::from_mode(0o700)).tempdir();
        let folder = made.map_err(|error| failed(package, format!("cannot create a directory: {error}")))?;
        Ok(Self { package, folder })
    }

    /// Writes a file in the directory.
    ///
    /// # Errors
    /// [`ProgramError`].
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<(), ProgramError> {
        fs::write(self.path(name), bytes)
            .map_err(|error| failed(self.package, format!("cannot write {}: {error}", self.path(name).display())))
    }

    /// Reads a file that a program wrote to the directory.
    ///
    /// # Errors
    /// [`ProgramError`].
    pub fn read(&self, name: &str) -> Result<Vec<u8>, ProgramError> {
        fs::read(self.path(name))
            .map_err(|error| failed(self.package, format!("cannot read {}: {error}", self.path(name).display())))
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs a program in the directory with `input` on standard input, and returns its output.
    ///
    /// # Errors
    /// [`ProgramError`] if it is not installed or fails.
    pub fn run(&self, program: &'static str, arguments: &[&str], input: &[u8]) -> Result<Vec<u8>, ProgramError> {
        let path = find(program)
            .ok_or_else(|| failed(program, format!("it is not installed; install the package `{}`", self.package)))?;
        let done = run(&path, self.folder.path(), arguments, input, LIMIT)
            .map_err(|error| failed(program, error.to_string()))?;
        if !done.status.success() {
            let printed = String::from_utf8_lossy(&done.stderr);
            let mut lines = printed.lines().map(str::trim);
            let line = lines.clone().find(|line| line.starts_with("ERROR")).or_else(|| lines.next());
            return Err(failed(program, format!("{}: {}", done.status, line.unwrap_or_default())));
        }
        Ok(done.stdout)
    }
}

/// Runs a program, and kills it after `limit`.
fn run(program: &Path, folder: &Path, arguments: &[&str], input: &[u8], limit: Duration) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(folder).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program does not read its input, its own error explains why.
        let _ = stdin.write_all(input);
    }
    let (stdout, stderr) = (collect(child.stdout.take()), collect(child.stderr.take()));
    let until = Instant::now() + limit;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() > until {
            child.kill()?;
            child.wait()?;
            let text = format!("it did not end within {} s; check whether the TPM responds", limit.as_secs());
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        thread::sleep(POLL);
    };
    let read = |output: JoinHandle<Vec<u8>>| output.join().unwrap_or_default();
    Ok(Output { status, stdout: read(stdout), stderr: read(stderr) })
}

/// Reads a program's output while it runs, because the program would block on a full pipe.
fn collect(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        // After a read error, the output so far is enough to explain the problem.
        let _ = pipe.map(|mut pipe| pipe.read_to_end(&mut bytes));
        bytes
    })
}

pub fn failed(program: &'static str, reason: String) -> ProgramError {
    ProgramError { program, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kills_a_program_that_hangs_but_not_one_with_much_output() {
        let run = |script: &str, limit| run(Path::new("/bin/sh"), Path::new("/"), &["-c", script], b"input", limit);
        let started = Instant::now();
        let error = run("exec sleep 60", Duration::from_millis(100)).expect_err("it hangs");
        assert!(started.elapsed() < Duration::from_secs(30) && error.kind() == io::ErrorKind::TimedOut, "{error}");
        let output = run("cat; head -c 200000 /dev/zero; echo why >&2; exit 3", LIMIT).expect("it ends");
        assert_eq!(
            (output.stdout.len(), output.stderr.as_slice(), output.status.code()),
            (200_005, &b"why\n"[..], Some(3))
        );
    }
}
