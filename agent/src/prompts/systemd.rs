//! Answers systemd's passphrase prompts as a password agent (<https://systemd.io/PASSWORD_AGENTS/>).
//!
//! A program that needs a passphrase writes `/run/systemd/ask-password/ask.*` and waits at a socket that the file
//! names. An answer is one datagram of `+` and the passphrase. Several agents can watch for prompts, and the first
//! answer counts, so the prompt on the console remains usable.
//!
//! For the volumes of `/etc/crypttab`, systemd uses an id of `cryptsetup:` and the device. The agent ignores other
//! prompts.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use keymesh_wire::secret::SecretBytes;

use super::watch::Watch;
use super::{Answer, Prompt, Prompts};
use crate::passphrase::Passphrase;

/// The directory of the prompts.
pub const FOLDER: &str = "/run/systemd/ask-password";

/// Interval between checks of the directory if the kernel cannot report changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Larger prompt files are ignored.
const MAX_BYTES: u64 = 64 * 1024;

/// The prompts in one directory.
#[derive(Debug)]
pub struct PasswordAgent {
    folder: PathBuf,
    watch: Option<Watch>,
}

/// The content of a prompt file.
#[derive(Debug, Default, PartialEq, Eq)]
struct Question {
    pid: Option<u32>,
    socket: PathBuf,
    volume: PathBuf,
}

impl PasswordAgent {
    /// Watches `folder`, and creates it if there was no prompt yet.
    pub fn new(folder: &Path) -> Self {
        // Use the mode that systemd uses, regardless of this process's umask.
        let made = fs::DirBuilder::new().recursive(true).mode(0o755).create(folder);
        if made.is_ok() && fs::metadata(folder).is_ok_and(|facts| facts.permissions().mode() & 0o777 == 0o700) {
            let _ = fs::set_permissions(folder, fs::Permissions::from_mode(0o755));
        }
        Self { folder: folder.to_owned(), watch: Watch::new(folder).ok() }
    }

    fn question(&self, serial: &str) -> Option<Question> {
        let path = self.folder.join(serial);
        let small = fs::metadata(&path).is_ok_and(|facts| facts.is_file() && facts.len() <= MAX_BYTES);
        small.then(|| fs::read(&path).ok())?.and_then(|bytes| parse(&String::from_utf8_lossy(&bytes)))
    }
}

impl Prompts for PasswordAgent {
    fn open(&mut self) -> Vec<Prompt> {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut prompts: Vec<Prompt> = names
            .filter(|name| name.starts_with("ask."))
            .filter_map(|serial| {
                let question = self.question(&serial)?;
                // A program that was killed leaves its prompt file behind.
                let asks = question.pid.is_none_or(|pid| Path::new("/proc").join(pid.to_string()).exists());
                asks.then_some(Prompt { serial, volume: question.volume })
            })
            .collect();
        prompts.sort_by(|a, b| a.serial.cmp(&b.serial));
        prompts
    }

    fn wait(&mut self, within: Duration) {
        match &self.watch {
            Some(watch) => watch.wait(within),
            None => thread::sleep(within.min(POLL_INTERVAL)),
        }
    }

    fn answer(&mut self, prompt: &Prompt, passphrase: &Passphrase) -> Answer {
        let Some(question) = self.question(&prompt.serial) else { return Answer::Gone };
        let pieces: Vec<&[u8]> = passphrase.expose_secret().collect();
        let len = 1 + pieces.iter().map(|piece| piece.len()).sum::<usize>();
        let datagram = SecretBytes::build(len, |out| {
            out[0] = b'+';
            let mut at = 1;
            for piece in &pieces {
                out[at..at + piece.len()].copy_from_slice(piece);
                at += piece.len();
            }
        });
        let sent =
            UnixDatagram::unbound().and_then(|socket| socket.send_to(datagram.expose_secret(), &question.socket));
        match sent {
            Ok(_) => Answer::Given,
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                Answer::Gone
            }
            Err(error) => Answer::Failed(error),
        }
    }
}

/// Parses a prompt for the passphrase of a volume. Returns `None` if it is for something else.
fn parse(text: &str) -> Option<Question> {
    let mut question = Question::default();
    let mut is_ask = false;
    for line in text.lines() {
        match line.split_once('=') {
            None if line.starts_with('[') => is_ask = line == "[Ask]",
            Some(("PID", pid)) if is_ask => question.pid = pid.parse().ok(),
            Some(("Socket", socket)) if is_ask => question.socket = socket.into(),
            Some(("Id", id)) if is_ask => question.volume = unescape(id.strip_prefix("cryptsetup:")?).into(),
            _ => {}
        }
    }
    (!question.socket.as_os_str().is_empty() && question.volume.is_absolute()).then_some(question)
}

/// Decodes the escapes of C in a prompt's id: `\\` for a backslash, `\303\274` for `ü`, and `\x20`.
fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    let number = |digits: &[u8], radix| u8::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok();
    while let [first, tail @ ..] = rest {
        let escaped = match rest {
            [b'\\', letter @ (b'\\' | b'\'' | b'"'), ..] => Some((*letter, 2)),
            [b'\\', b'x', high, low, ..] => number(&[*high, *low], 16).zip(Some(4)),
            [b'\\', high, middle, low, ..] => number(&[*high, *middle, *low], 8).zip(Some(4)),
            _ => None,
        };
        bytes.push(escaped.map_or(*first, |(byte, _)| byte));
        rest = escaped.map_or(tail, |(_, length)| &rest[length..]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use keymesh_client::data_key::DataKey;

    use super::*;

    fn passphrase() -> Passphrase {
        Passphrase::of(&DataKey::new(&SecretBytes::from_vec(vec![0; 64])).expect("a key"))
    }

    fn ask(folder: &Path, name: &str, pid: u32, id: &str) -> UnixDatagram {
        let path = folder.join(format!("sck.{name}"));
        let socket = UnixDatagram::bind(&path).expect("a socket");
        socket.set_read_timeout(Some(Duration::from_secs(10))).expect("set");
        let text = format!(
            "[Ask]\nPID={pid}\nSocket={}\nAcceptCached=0\nEcho=0\nNotAfter=0\nSilent=0\nMessage=Please enter passphrase for \
             disk data=1:\nIcon=drive-harddisk\nId={id}\n",
            path.display()
        );
        let draft = folder.join("draft");
        fs::write(&draft, text).expect("written");
        fs::rename(draft, folder.join(format!("ask.{name}"))).expect("renamed");
        socket
    }

    #[test]
    fn decodes_spaces_and_umlauts_in_the_ids_of_prompts() {
        assert_eq!(unescape(r"/srv/Daten S\303\274d\'s.img"), "/srv/Daten Süd's.img");
        assert_eq!(unescape(r"/dev/disk/by-label/my\\x20disk"), r"/dev/disk/by-label/my\x20disk");
    }

    #[test]
    fn answers_a_volumes_prompt_with_one_datagram() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut agent = PasswordAgent::new(&folder.path().join("made/here"));
        let folder = agent.folder.clone();
        let started = Instant::now();
        let socket = ask(&folder, "a", std::process::id(), r"cryptsetup:/dev/disk/by-id/a\x20b");
        agent.wait(Duration::from_secs(60));
        assert!(started.elapsed() < Duration::from_secs(30), "a new prompt must wake the agent");
        let prompts = agent.open();
        assert_eq!(prompts, [Prompt { serial: "ask.a".into(), volume: "/dev/disk/by-id/a b".into() }]);
        assert!(matches!(agent.answer(&prompts[0], &passphrase()), Answer::Given));
        let mut got = [0; 200];
        let len = socket.recv(&mut got).expect("an answer");
        assert_eq!(got[..len], [&b"+"[..], &[b'A'; 86]].concat());
    }

    #[test]
    fn ignores_other_prompts_and_those_of_dead_programs() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut agent = PasswordAgent::new(folder.path());
        let _sockets = [
            ask(folder.path(), "a", std::process::id(), "ssh:key"),
            ask(folder.path(), "b", u32::MAX, "cryptsetup:/dev/vda"),
            ask(folder.path(), "c", std::process::id(), "cryptsetup:relative"),
        ];
        fs::write(folder.path().join("ask.d"), [0xff, 0xfe]).expect("written");
        fs::create_dir(folder.path().join("ask.e")).expect("a folder");
        assert_eq!(agent.open(), []);
    }

    #[test]
    fn detects_a_prompt_that_was_answered_by_hand() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut agent = PasswordAgent::new(folder.path());
        drop(ask(folder.path(), "a", std::process::id(), "cryptsetup:/dev/vda"));
        let prompts = agent.open();
        assert!(matches!(agent.answer(&prompts[0], &passphrase()), Answer::Gone), "the socket is closed");
        fs::remove_file(folder.path().join("ask.a")).expect("removed");
        assert!(matches!(agent.answer(&prompts[0], &passphrase()), Answer::Gone), "the prompt file is gone");
    }
}
