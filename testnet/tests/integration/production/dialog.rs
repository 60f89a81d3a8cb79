//! A person who answers a command at a terminal.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// The time after which a silent command counts as stuck, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(600);

/// A running command. Dropping it closes its terminal.
pub struct Dialog {
    terminal: Child,
    output: Receiver<Vec<u8>>,
    /// Everything that the terminal has shown.
    pub screen: String,
    /// The length of the screen's part that was matched already.
    seen: usize,
}

impl Dialog {
    /// Starts a line of the shell. `shell` has its directory and its environment, and is a command for `script`.
    pub fn start(mut shell: Command, line: &str) -> Self {
        shell.args(["-qec", &format!("echo $$; exec {line}"), "/dev/null"]);
        let mut terminal = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a terminal");
        let (mut shown, (sender, output)) = (terminal.stdout.take().expect("a pipe"), mpsc::channel());
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = shown.read(&mut buffer) {
                let _ = sender.send(buffer[..length].to_vec());
            }
        });
        Self { terminal, output, screen: String::new(), seen: 0 }
    }

    /// Waits for the first of these texts to appear, and returns it. Returns `None` if the command ends first.
    pub fn next<'t>(&mut self, texts: &[&'t str]) -> Option<&'t str> {
        loop {
            let found = texts.iter().filter_map(|text| Some((self.screen[self.seen..].find(text)?, *text))).min();
            if let Some((at, text)) = found {
                self.seen += at + text.len();
                return Some(text);
            }
            match self.output.recv_timeout(PATIENCE) {
                Ok(bytes) => self.screen.push_str(&String::from_utf8_lossy(&bytes).replace('\r', "")),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => panic!("the command is stuck:\n{}", self.screen),
            }
        }
    }

    /// Returns the text from the last match up to `end`.
    pub fn up_to(&mut self, end: &str) -> String {
        let start = self.seen;
        assert!(self.next(&[end]).is_some(), "`{end}` is missing:\n{}", self.screen);
        self.screen[start..self.seen - end.len()].to_owned()
    }

    pub fn enter(&mut self, answer: &str) {
        writeln!(self.terminal.stdin.as_mut().expect("a pipe"), "{answer}").expect("the command reads");
    }

    /// Kills the command, which gets no chance to clean up.
    pub fn kill(mut self) {
        kill(self.screen.lines().next().expect("the shell has printed its id"));
        self.next(&[]);
    }

    /// Returns the screen of a command that has to succeed.
    pub fn finish(mut self) -> String {
        self.next(&[]);
        assert!(self.terminal.wait().expect("it ends").success(), "the command failed:\n{}", self.screen);
        std::mem::take(&mut self.screen)
    }
}

/// Kills a process, unless it has ended.
pub fn kill(pid: &str) {
    let _ = Command::new("sh").args(["-c", "kill -9 $0 2> /dev/null", pid.trim()]).status();
}

impl Drop for Dialog {
    fn drop(&mut self) {
        let _ = self.terminal.kill().and_then(|()| self.terminal.wait());
    }
}
