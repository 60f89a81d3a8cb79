//! Encrypts a volume's data with a new key, and continues after an interruption at any point.
//!
//! `cryptsetup` records the last rewritten part first, and ends the reencryption in a second write. If it stops between the two, 2.6 takes
//! the header for one that has not begun. `--resume-only` then encrypts the data a second time, and erases the key that could undo
//! that. So in this state, the agent makes the second write itself.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::header::Metadata;
use super::{Credential, Cryptsetup, LuksError};

/// The progress of a change from one key to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reencryption {
    /// Each part of the data is under one of the keys.
    Resumable,
    /// The program was stopped while it rewrote a part.
    NeedsRepair,
    /// All data is under the new key.
    Rewritten,
}

impl Reencryption {
    pub(super) fn of(json: &Value) -> Option<Self> {
        entries(&json["keyslots"]).find(|(_, slot)| slot["type"] == "reencrypt" && slot["mode"] == "reencrypt")?;
        let (_, digest) = new_digest(json)?;
        // Only the record of the old key stays with another digest, unless the key does not change.
        let others = Vec::from_iter(entries(&json["segments"]).filter(|(number, _)| !has(&digest["segments"], number)));
        Some(if entries(&json["segments"]).any(|(_, segment)| has(&segment["flags"], "in-reencryption")) {
            Self::NeedsRepair
        } else if matches!(others[..], [(_, old)] if has(&old["flags"], "backup-previous")) {
            Self::Rewritten
        } else {
            Self::Resumable
        })
    }
}

impl Cryptsetup {
    /// Prepares to encrypt a volume with a new key. `passphrases` has one line for each key slot, in the order of their numbers. `open`
    /// is the volume's name while it is open.
    pub(crate) fn begin_reencryption(
        &self,
        volume: &Path,
        open: Option<&str>,
        passphrases: &[Credential<'_>],
    ) -> Result<(), LuksError> {
        let lines = passphrases.iter().flat_map(|passphrase| passphrase.0.iter().copied().chain([&b"\n"[..]]));
        let mut command = self.reencryption(volume, open, &["--init-only"]);
        self.run("reencrypt", volume, &mut command, Some(&Credential(lines.collect()))).map(drop)
    }

    /// Encrypts the rest of a volume with its new key. This can be interrupted at any time and called again. Afterwards, the process
    /// ignores requests to end.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn finish_reencryption(&self, volume: &Path, open: Option<&str>, by: &Credential<'_>) -> Result<(), LuksError> {
        if self.header(volume)?.reencryption == Some(Reencryption::NeedsRepair) {
            let mut command = self.command("repair");
            command.args(["--batch-mode", "--key-file=-", "--"]).arg(volume);
            self.run("repair", volume, &mut command, Some(by))?;
            // The repair of the last part also ends the reencryption.
            if self.header(volume)?.reencryption.is_none() {
                return Ok(());
            }
        }
        let unreadable = |source| LuksError::Header { volume: volume.to_owned(), source };
        let metadata = Metadata::newest(volume).map_err(unreadable)?;
        let json = metadata.json().map_err(unreadable)?;
        if Reencryption::of(&json) == Some(Reencryption::Rewritten) {
            return metadata
                .write(volume, &ended(json))
                .map_err(|source| LuksError::Run { doing: "reencrypt", source });
        }
        let mut command = self.reencryption(volume, open, &["--resume-only", "--key-file=-"]);
        outlast_signals();
        let ran = self.run("reencrypt", volume, &mut command, Some(by));
        // The program also fails if a signal arrives during the last part, which it completes.
        if self.header(volume)?.reencryption.is_none() { Ok(()) } else { ran.map(drop) }
    }

    #[allow(unsafe_code)] // The standard library has no call for this.
    fn reencryption(&self, volume: &Path, open: Option<&str>, options: &[&str]) -> Command {
        let mut command = self.command("reencrypt");
        command.arg("--batch-mode").args(options);
        match open {
            Some(name) => command.arg(format!("--active-name={name}")),
            // Only for a device can the program see that it is not in use.
            None => command.args(volume.is_file().then_some("--force-offline-reencrypt")).arg("--").arg(volume),
        };
        // An open volume hangs if the program stops within a part. It cleans up only after Ctrl-C and SIGTERM, and has to do that
        // although the agent no longer reads its messages.
        // SAFETY: `signal` is async-signal-safe, and the closure uses no memory of the parent.
        unsafe {
            command.pre_exec(|| {
                for signal in [libc::SIGPIPE, libc::SIGHUP, libc::SIGQUIT, libc::SIGTSTP] {
                    libc::signal(signal, libc::SIG_IGN);
                }
                io::Result::Ok(())
            });
        }
        command
    }
}

/// Leaves the signals of a terminal to `cryptsetup`. If that completes its work, the volume still needs a key slot and a new copy.
#[allow(unsafe_code)] // The standard library has no call for this.
fn outlast_signals() {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: ignoring a signal installs no handler.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}

/// Returns the metadata without the old key and the records of the reencryption. The removed slots' areas cannot be opened without
/// their salts.
fn ended(mut json: Value) -> Value {
    let (number, mut digest) = new_digest(&json).map(|(number, one)| (number.clone(), one.clone())).unwrap_or_default();
    let keep = |all: &mut Value, is_kept: &dyn Fn(&str, &Value) -> bool| match all {
        Value::Object(all) => all.retain(|number, one| is_kept(number, one)),
        Value::Array(all) => all.retain(|one| is_kept(one.as_str().unwrap_or_default(), one)),
        _ => {}
    };
    keep(&mut json["segments"], &|_, segment| !is_backup(segment));
    keep(&mut digest["segments"], &|number, _| json["segments"].get(number).is_some());
    let is_new = |number: &str, _: &Value| has(&digest["keyslots"], number);
    keep(&mut json["keyslots"], &is_new);
    for token in json["tokens"].as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        keep(&mut token["keyslots"], &is_new);
    }
    keep(&mut json["config"], &|name, _| name != "requirements");
    json["digests"] = json!({ number: digest });
    json
}

/// Returns the digest of the new key, with its number.
fn new_digest(json: &Value) -> Option<(&String, &Value)> {
    let (last, _) = entries(&json["segments"]).find(|(_, segment)| has(&segment["flags"], "backup-final"))?;
    entries(&json["digests"]).find(|(_, digest)| has(&digest["segments"], last))
}

fn is_backup(segment: &Value) -> bool {
    segment["flags"].as_array().into_iter().flatten().filter_map(Value::as_str).any(|flag| flag.starts_with("backup-"))
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn has(list: &Value, text: &str) -> bool {
    list.as_array().is_some_and(|all| all.iter().any(|one| one == text))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::luks::header::Header;

    #[test]
    fn rewritten_data_is_not_encrypted_a_second_time() {
        let (folder, cryptsetup) = (tempfile::tempdir().expect("a directory"), Cryptsetup::find().expect("cryptsetup"));
        let (volume, key) = (folder.path().join("volume"), Credential(vec![b"secret"]));
        fs::File::create(&volume).and_then(|file| file.set_len(17 << 20)).expect("a file");
        let mut format = cryptsetup.command("luksFormat");
        format.args(["--batch-mode", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", "--key-file=-"]).arg(&volume);
        cryptsetup.run("luksFormat", &volume, &mut format, Some(&key)).expect("formatted");
        cryptsetup.begin_reencryption(&volume, None, &[Credential(vec![b"secret"])]).expect("begun");
        let stage = || Header::read(&volume).expect("a header").reencryption;
        assert_eq!(stage(), Some(Reencryption::Resumable));

        // This is the header after the last part: the only segment of data has moved to the new key.
        let metadata = Metadata::newest(&volume).expect("a header");
        let mut json = metadata.json().expect("JSON");
        (json["digests"]["0"]["segments"], json["digests"]["1"]["segments"]) = (json!(["1"]), json!(["0", "2"]));
        metadata.write(&volume, &json).expect("written");
        assert_eq!(stage(), Some(Reencryption::Rewritten));
        let slot = cryptsetup.slot_of(&volume, &key, Some(0));
        assert!(slot.is_ok(), "it opens during the reencryption: {slot:?}");

        cryptsetup.finish_reencryption(&volume, None, &key).expect("ended");
        assert!(fs::read(&volume).expect("a volume")[16 << 20..].iter().all(|byte| *byte == 0), "the data has changed");
        let header = Header::read(&volume).expect("a header");
        assert_eq!((header.requirements.len(), Vec::from_iter(header.slots.into_keys())), (0, vec![1]));
        assert_eq!(cryptsetup.slot_of(&volume, &key, None).expect("it opens"), 1);
    }
}
