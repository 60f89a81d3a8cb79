//! Runs commands as a user would, and reads their JSON.

use std::ffi::{OsStr, OsString};
use std::fs::OpenOptions;
use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_wire::printable::shell_word;
use serde_json::Value;

use crate::error::TestnetError;
use crate::packages;
use crate::process::{describe, ends_within};

/// Default time limit of a command. It is longer than the time for which commands retry.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A program with the options that every call shares.
#[derive(Debug, Clone)]
pub struct Tool {
    program: PathBuf,
    options: Vec<OsString>,
    transcript: PathBuf,
    within: Duration,
    /// The first directory in its search path for other programs.
    folder: Option<PathBuf>,
    /// Its working directory; `None` means the caller's.
    directory: Option<PathBuf>,
    /// Additional environment variables.
    settings: Vec<(&'static str, String)>,
}

/// The result of a command.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The command line, as text.
    pub command: String,
    /// Its exit status; `None` if a signal ended it.
    pub status: Option<i32>,
    pub stdout: Vec<u8>,
    pub stderr: String,
    pub took: Duration,
    ended: String,
}

impl Tool {
    /// Creates a tool for a program and appends its command lines to `transcript`.
    pub fn new(program: &Path, transcript: &Path) -> Self {
        Self {
            program: program.to_owned(),
            options: Vec::new(),
            transcript: transcript.to_owned(),
            within: TIMEOUT,
            folder: None,
            directory: None,
            settings: Vec::new(),
        }
    }

    /// Returns the same tool with more options on every call.
    pub fn with<S: AsRef<OsStr>>(&self, options: impl IntoIterator<Item = S>) -> Self {
        let mut tool = self.clone();
        tool.options.extend(options.into_iter().map(|option| option.as_ref().to_owned()));
        tool
    }

    /// Returns the same tool with another time limit.
    pub fn within(&self, within: Duration) -> Self {
        Self { within, ..self.clone() }
    }

    /// Returns the same tool with this directory first in its search path.
    pub fn looking_in(&self, folder: &Path) -> Self {
        Self { folder: Some(folder.to_owned()), ..self.clone() }
    }

    /// Returns the same tool with this working directory.
    pub fn working_in(&self, directory: &Path) -> Self {
        Self { directory: Some(directory.to_owned()), ..self.clone() }
    }

    /// Returns the same tool with these additional environment variables.
    pub fn settings(&self, variables: &[(&'static str, String)]) -> Self {
        variables.iter().fold(self.clone(), |tool, (name, value)| tool.setting(name, value))
    }

    /// Returns the same tool with an additional environment variable.
    pub fn setting(&self, name: &'static str, value: &str) -> Self {
        let mut tool = self.clone();
        tool.settings.push((name, value.to_owned()));
        tool
    }

    /// Runs the program and returns its result.
    ///
    /// # Errors
    /// [`TestnetError`] if it cannot be started or exceeds the time limit.
    pub fn run<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Result<Answer, TestnetError> {
        let arguments: Vec<OsString> = arguments.into_iter().map(|argument| argument.as_ref().to_owned()).collect();
        let mut command = Command::new(&self.program);
        command.args(&self.options).args(&arguments).envs(self.settings.iter().cloned());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        if let Some(folder) = &self.folder {
            let system = std::env::var_os("PATH").unwrap_or_default();
            let folders = std::iter::once(folder.clone()).chain(std::env::split_paths(&system));
            command.env("PATH", std::env::join_paths(folders).unwrap_or(system.clone()));
        }
        let name = self.program.file_name().unwrap_or_default().to_owned();
        let words = std::iter::once(&name).chain(&self.options).chain(&arguments);
        let line = words.map(|word| shell_word(&word.to_string_lossy())).collect::<Vec<_>>().join(" ");
        let started = Instant::now();
        let mut child = command.spawn().map_err(TestnetError::io("start", &self.program))?;
        let (out, err) = (child.stdout.take(), child.stderr.take());
        let (out, err) = (thread::spawn(move || drain(out)), thread::spawn(move || drain(err)));
        if !ends_within(&child, self.within) {
            let _ = child.kill();
            let _ = child.wait();
            return Err(TestnetError::Endless { command: line, seconds: self.within.as_secs() });
        }
        let status = child.wait().map_err(TestnetError::io("wait for", &self.program))?;
        let took = started.elapsed();
        let stdout = out.join().unwrap_or_default();
        let stderr = String::from_utf8_lossy(&err.join().unwrap_or_default()).trim().to_owned();
        let ended = describe(status);
        self.note(&line, &ended, took);
        Ok(Answer { command: line, status: status.code(), stdout, stderr, took, ended })
    }

    /// Runs the program at a terminal with this many columns, where a user types `typed`. Standard output and standard
    /// error are one text, which includes what was typed.
    ///
    /// # Errors
    /// As [`Tool::run`]; also if the program `script` is missing and cannot be installed.
    pub fn at_terminal<S: AsRef<OsStr>>(
        &self,
        columns: u16,
        typed: &str,
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<Answer, TestnetError> {
        packages::ensure("script", "bsdutils")?;
        let arguments = arguments.into_iter().map(|argument| argument.as_ref().to_owned());
        let words = [self.program.clone().into_os_string()].into_iter().chain(self.options.clone()).chain(arguments);
        let line = words.map(|word| shell_word(&word.to_string_lossy())).collect::<Vec<_>>().join(" ");
        let session = shell_word(&format!("stty cols {columns} rows 50; exec {line}"));
        let whole = format!("printf {} | script -qec {session} /dev/null", shell_word(typed));
        let shell = Self { program: "/bin/sh".into(), options: Vec::new(), ..self.clone() };
        shell.run(["-c", &whole])
    }

    /// Runs the program, which must succeed, and parses the JSON that it prints.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it fails.
    pub fn json<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Result<Json, TestnetError> {
        self.run(arguments)?.done()
    }

    /// Runs the program, which must succeed, and returns what it prints.
    pub(crate) fn text<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Result<String, TestnetError> {
        let answer = self.run(arguments)?;
        if answer.succeeded() {
            Ok(String::from_utf8_lossy(&answer.stdout).trim().to_owned())
        } else {
            Err(answer.failed())
        }
    }

    /// Returns the program and its options as a line for a shell.
    pub(crate) fn line(&self) -> String {
        let words = std::iter::once(self.program.as_os_str()).chain(self.options.iter().map(OsString::as_os_str));
        Vec::from_iter(words.map(|word| shell_word(&word.to_string_lossy()))).join(" ")
    }

    // The transcript is a convenience, so ignore errors.
    fn note(&self, line: &str, ended: &str, took: Duration) {
        if let Ok(mut file) = OpenOptions::new().create(true).append(true).open(&self.transcript) {
            let _ = writeln!(file, "{line}\n  # {ended}, {} ms", took.as_millis());
        }
    }
}

fn drain(from: Option<impl Read>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(mut from) = from {
        let _ = from.read_to_end(&mut bytes);
    }
    bytes
}

impl Answer {
    /// Returns true if the exit status is 0.
    pub fn succeeded(&self) -> bool {
        self.status == Some(0)
    }

    /// Returns the JSON that it printed, even if it failed.
    pub fn printed(&self) -> Json {
        let value = serde_json::from_slice(&self.stdout).unwrap_or(Value::Null);
        Json { command: self.command.clone(), value }
    }

    /// Returns the error that `keymesh --json` prints to standard error: its kind and message.
    pub fn error(&self) -> Value {
        let value: Value = serde_json::from_str(&self.stderr).unwrap_or_default();
        value["error"].clone()
    }

    /// Returns true if it succeeded, or has sent a change that too few nodes have, as in an outage that a test has caused.
    pub fn was_sent(&self) -> bool {
        self.succeeded() || self.status == Some(7) && !self.command.split(' ').any(|word| word == "apply")
    }

    /// Returns the JSON that it printed.
    ///
    /// # Errors
    /// [`TestnetError::Command`] unless it [was sent](Self::was_sent).
    pub fn done(self) -> Result<Json, TestnetError> {
        if self.was_sent() { Ok(self.printed()) } else { Err(self.failed()) }
    }

    /// Returns the failure as an error.
    pub fn failed(&self) -> TestnetError {
        let said = match self.stderr.is_empty() {
            true => String::from_utf8_lossy(&self.stdout).trim().to_owned(),
            false => self.stderr.clone(),
        };
        TestnetError::Command { command: self.command.clone(), status: self.ended.clone(), said }
    }
}

/// A command's JSON output, with the command line for error messages.
#[derive(Debug, Clone)]
pub struct Json {
    command: String,
    pub value: Value,
}

impl Json {
    /// Returns the string at a JSON pointer.
    ///
    /// # Errors
    /// [`TestnetError::Answer`] if there is none.
    pub fn text(&self, pointer: &str) -> Result<String, TestnetError> {
        self.value.pointer(pointer).and_then(Value::as_str).map(str::to_owned).ok_or_else(|| self.lacks(pointer))
    }

    /// Returns the number at a JSON pointer.
    ///
    /// # Errors
    /// [`TestnetError::Answer`] if there is none.
    pub fn number(&self, pointer: &str) -> Result<u64, TestnetError> {
        self.value.pointer(pointer).and_then(Value::as_u64).ok_or_else(|| self.lacks(pointer))
    }

    /// Returns the boolean at a JSON pointer.
    ///
    /// # Errors
    /// [`TestnetError::Answer`] if there is none.
    pub fn truth(&self, pointer: &str) -> Result<bool, TestnetError> {
        self.value.pointer(pointer).and_then(Value::as_bool).ok_or_else(|| self.lacks(pointer))
    }

    /// Returns the array at a JSON pointer.
    ///
    /// # Errors
    /// [`TestnetError::Answer`] if there is none.
    pub fn list(&self, pointer: &str) -> Result<&[Value], TestnetError> {
        self.value.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).ok_or_else(|| self.lacks(pointer))
    }

    fn lacks(&self, pointer: &str) -> TestnetError {
        let answer = self.value.to_string().chars().take(400).collect();
        TestnetError::Answer { command: self.command.clone(), field: pointer.to_owned(), answer }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(folder: &Path) -> Tool {
        Tool::new(Path::new("/bin/sh"), &folder.join("commands.log")).with(["-c"])
    }

    #[test]
    fn an_error_contains_the_command_and_its_output() {
        let folder = tempfile::tempdir().expect("a directory");
        let error = shell(folder.path()).json(["echo no such key >&2; exit 1"]).expect_err("failed").to_string();
        assert!(error.contains("exit status 1") && error.ends_with("no such key"), "{error}");
        let transcript = std::fs::read_to_string(folder.path().join("commands.log")).expect("a transcript");
        assert!(transcript.starts_with("sh -c 'echo no such key >&2; exit 1'\n  # exit status 1, "), "{transcript}");
    }

    #[test]
    fn json_is_read_by_pointer_and_errors_name_the_missing_field() {
        let folder = tempfile::tempdir().expect("a directory");
        let answer = shell(folder.path()).json([r#"echo '{"nodes":[{"name":"n1","lag":3}]}'"#]).expect("an answer");
        assert_eq!(answer.text("/nodes/0/name").expect("a text"), "n1");
        assert_eq!(answer.number("/nodes/0/lag").expect("a number"), 3);
        assert!(answer.truth("/ok").expect_err("none").to_string().contains("`/ok`"));
    }

    #[test]
    fn a_command_is_killed_after_its_time_limit() {
        let folder = tempfile::tempdir().expect("a directory");
        let tool = shell(folder.path()).within(Duration::from_millis(100));
        assert!(matches!(tool.run(["sleep 100 >/dev/null 2>&1"]), Err(TestnetError::Endless { .. })));
    }
}
