//! Manages LUKS2 volumes through `cryptsetup`.
//!
//! A key reaches `cryptsetup` only through a pipe, never as an argument, in the environment or in a file (I10).
//! Programs are searched in fixed system directories and in `PATH`, and run without a shell. Their error messages are
//! passed on.
//!
//! Keys are random, so the key derivation that protects weak passphrases is set to its minimum (PBKDF2, 1000 rounds).
//! Opening a volume then takes milliseconds and little memory.
//!
//! This works with `cryptsetup` 2.1 and later. Headers are read directly from the disk ([`header`]).

mod error;
pub mod header;
pub mod layout;
pub mod marks;
mod pipes;
pub mod reencryption;

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use keymesh_client::data_key::DataKey;
use keymesh_client::{programs, recovery};
use keymesh_wire::secret::SecretBytes;
use serde_json::Value;

use crate::passphrase::Passphrase;
use crate::space;
use crate::volume::{first_use, roles, sectors};
pub use error::LuksError;
use header::Header;
use marks::Purpose;

/// The Debian package that contains the program.
pub(crate) const PACKAGE: &str = "cryptsetup-bin";

/// Exit status of `cryptsetup` if the key opens no key slot.
const NO_SLOT_OPENS: i32 = 2;

/// Options for a fast key derivation, for passphrases that are random keys.
const QUICK: [&str; 2] = ["--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"];

/// The actions that need more space in a volume's file.
const NEED_SPACE: [&str; 3] = ["luksFormat", "luksAddKey", "reencrypt"];

/// A disk with fewer free bytes counts as full.
const FULL: u64 = 1 << 20;

/// The header's `subsystem` field while a volume is being created.
const UNFINISHED: &str = "keymesh-unfinished";

/// Offset of the header's second copy in volumes that `cryptsetup` creates by default.
const SECOND_HEADER: u64 = 16 * 1024;

/// Offset of the `subsystem` field in a LUKS2 header.
const SUBSYSTEM: usize = 208;

/// A secret that opens key slots: a data key, its text form, or a passphrase.
#[derive(Clone)]
pub struct Credential<'a>(Vec<&'a [u8]>);

impl<'a> Credential<'a> {
    /// Creates a credential of exactly these bytes.
    pub fn from_bytes(bytes: &'a [u8]) -> Self {
        Self(vec![bytes])
    }
}

impl<'a> From<&'a DataKey> for Credential<'a> {
    fn from(key: &'a DataKey) -> Self {
        Self(vec![key.expose_secret()])
    }
}

impl<'a> From<&'a Passphrase> for Credential<'a> {
    fn from(text: &'a Passphrase) -> Self {
        Self(text.expose_secret().collect())
    }
}

impl<'a> From<&'a recovery::Passphrase> for Credential<'a> {
    fn from(passphrase: &'a recovery::Passphrase) -> Self {
        Self::from_bytes(passphrase.expose_secret())
    }
}

impl<'a> From<&'a SecretBytes> for Credential<'a> {
    fn from(bytes: &'a SecretBytes) -> Self {
        Self(vec![bytes.expose_secret()])
    }
}

/// Options for opening a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activation {
    /// Opens the volume read-only.
    pub read_only: bool,
    /// Tells the disk which blocks are unused, which reveals how full the volume is.
    pub discard: bool,
}

impl Activation {
    fn options(self) -> impl Iterator<Item = &'static str> {
        [self.read_only.then_some("--readonly"), self.discard.then_some("--allow-discards")].into_iter().flatten()
    }
}

/// The `cryptsetup` of this machine.
#[derive(Debug, Clone)]
pub struct Cryptsetup {
    program: PathBuf,
}

impl Cryptsetup {
    /// Finds the program.
    ///
    /// # Errors
    /// [`LuksError::Missing`].
    pub fn find() -> Result<Self, LuksError> {
        programs::find("cryptsetup").map(|program| Self { program }).ok_or(LuksError::Missing)
    }

    /// Path of the program.
    pub(crate) fn program(&self) -> &Path {
        &self.program
    }

    /// Checks, before anything is written, that the program supports everything that creating a volume needs.
    ///
    /// # Errors
    /// [`LuksError::TooOld`] if it cannot, [`LuksError::Run`] if it does not start.
    pub fn check(&self) -> Result<(), LuksError> {
        let mut command = Command::new(&self.program);
        command.arg("--help").env("LC_ALL", "C").stdin(Stdio::null());
        let output = command.output().map_err(|source| LuksError::Run { doing: "--help", source })?;
        let help = String::from_utf8_lossy(&output.stdout);
        // Its help lists the actions on tokens: `token <add|remove|import|export>`.
        let can_import = help.lines().any(|line| line.trim_start().starts_with("token <") && line.contains("import"));
        if can_import { Ok(()) } else { Err(LuksError::TooOld) }
    }

    /// Formats `volume` as a LUKS2 volume that `key` opens (AES-XTS, 512 bits). Its previous content is lost. The
    /// header marks the volume as unfinished until [`Cryptsetup::finish`].
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn format(&self, volume: &Path, key: &DataKey) -> Result<(), LuksError> {
        self.format_in(UNFINISHED, volume, key)
    }

    /// Like [`Cryptsetup::format`], without the mark. Use it only for a header that is written to its disk later.
    pub(crate) fn format_finished(&self, volume: &Path, key: &DataKey) -> Result<(), LuksError> {
        self.format_in("", volume, key)
    }

    fn format_in(&self, subsystem: &str, volume: &Path, key: &DataKey) -> Result<(), LuksError> {
        let subsystem = format!("--subsystem={subsystem}");
        let mut command = self.command("luksFormat");
        command.arg(subsystem).args(["--batch-mode", "--type=luks2", "--cipher=aes-xts-plain64", "--key-size=512"]);
        command.args(sectors::for_new_volume(volume).map(|bytes| format!("--sector-size={bytes}")));
        command.args(QUICK).args(["--key-file=-", "--"]).arg(volume);
        self.run("luksFormat", volume, &mut command, Some(&key.into()))?;
        Ok(())
    }

    /// Encrypts the file system in the file `volume` in place with `key` (AES-XTS, 512 bits). The last 32 MiB of the
    /// file must be unused; half of them become part of the decrypted device. The volume gets the id `uuid`, or a
    /// random one. Use this only on a copy, because an interruption can make the file unreadable.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn encrypt(&self, volume: &Path, key: &DataKey, uuid: Option<&str>) -> Result<(), LuksError> {
        let mut command = self.encryption(volume, uuid)?;
        self.run("reencrypt", volume, &mut command, Some(&key.into()))?;
        Ok(())
    }

    /// Writes a header to the start of the file `blank`, which must be as large as the device to encrypt. It is the
    /// header that volume `uuid` has when the encryption of that device has just started. `by` opens it.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn begin_encryption(&self, blank: &Path, by: &Credential<'_>, uuid: &str) -> Result<(), LuksError> {
        self.run("reencrypt", blank, self.encryption(blank, Some(uuid))?.arg("--init-only"), Some(by))?;
        Ok(())
    }

    /// Continues to encrypt the volume that is open as `/dev/mapper/NAME`, while it is in use. This can be interrupted
    /// at any time and called again.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn resume_encryption(&self, name: &str, by: &Credential<'_>) -> Result<(), LuksError> {
        let mut command = self.command("reencrypt");
        command.args(["--batch-mode", "--resume-only", "--key-file=-"]).arg(format!("--active-name={name}"));
        self.run("reencrypt", Path::new(name), &mut command, Some(by))?;
        Ok(())
    }

    fn encryption(&self, file: &Path, uuid: Option<&str>) -> Result<Command, LuksError> {
        let file = std::path::absolute(file).map_err(|source| LuksError::Run { doing: "reencrypt", source })?;
        // The program creates a temporary file in its working directory, and fails if an interrupted run has left it.
        let folder = file.parent().unwrap_or(Path::new("/"));
        if let Some(uuid) = uuid {
            let _ = fs::remove_file(folder.join(format!("LUKS2-temp-{uuid}.new")));
        }
        let mut command = self.command("reencrypt");
        // These sectors fit every file system, and every size to which a partition grows.
        command.args(["--encrypt", "--reduce-device-size=32M", "--sector-size=512"]);
        command.args(["--batch-mode", "--type=luks2", "--cipher=aes-xts-plain64", "--key-size=512"]);
        // Otherwise it is slower, and needs root for a lock against concurrent runs.
        command.args(["--resilience=none", "--disable-locks"]).args(QUICK).arg("--key-file=-");
        command.args(uuid.map(|uuid| format!("--uuid={uuid}"))).arg(&file).current_dir(folder);
        Ok(command)
    }

    /// Removes the unfinished mark from the header.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn finish(&self, volume: &Path) -> Result<(), LuksError> {
        let mut command = self.command("config");
        command.args(["--subsystem=", "--"]).arg(volume);
        self.run("config", volume, &mut command, None)?;
        Ok(())
    }

    /// Returns true if creating this volume was interrupted: its header is marked as unfinished, and no token names the
    /// key that opens it. Such a volume cannot contain data.
    ///
    /// # Errors
    /// I/O errors of reading it.
    pub(crate) fn is_unfinished(&self, volume: &Path) -> io::Result<bool> {
        // A header that cannot be read was never complete.
        let opens_nothing = |header: Header| {
            header.tokens_of(roles::TYPE).chain(header.tokens_of(first_use::TYPE)).count() == header.tokens.len()
        };
        Ok(is_marked_unfinished(volume)? && self.header(volume).map_or(true, opens_nothing))
    }

    /// Reads the volume's header.
    ///
    /// # Errors
    /// [`LuksError::Header`].
    pub fn header(&self, volume: &Path) -> Result<Header, LuksError> {
        Header::read(volume).map_err(|source| LuksError::Header { volume: volume.to_owned(), source })
    }

    /// Returns the tokens in the volume's header, with their numbers.
    ///
    /// # Errors
    /// [`LuksError::Header`].
    pub fn tokens(&self, volume: &Path) -> Result<Vec<(String, Value)>, LuksError> {
        let tokens = self.header(volume)?.tokens;
        Ok(tokens.into_iter().map(|(number, token)| (number.to_string(), token)).collect())
    }

    /// Adds a token to the volume's header under a free number.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn import_token(&self, volume: &Path, token: &Value) -> Result<(), LuksError> {
        self.import_token_as(volume, None, token)
    }

    /// Adds a token like [`Cryptsetup::import_token`], under this number, which must be free.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn import_token_as(&self, volume: &Path, number: Option<u8>, token: &Value) -> Result<(), LuksError> {
        self.write_token(volume, number.map(|number| format!("--token-id={number}")).as_slice(), token)
    }

    /// Replaces the token of this number in one write. This needs version 2.5.
    pub(crate) fn replace_token(&self, volume: &Path, number: u8, token: &Value) -> Result<(), LuksError> {
        self.write_token(volume, &["--token-replace".to_owned(), format!("--token-id={number}")], token)
    }

    fn write_token(&self, volume: &Path, options: &[String], token: &Value) -> Result<(), LuksError> {
        let mut command = self.command("token");
        command.args(["import", "--json-file=-"]).args(options).arg("--").arg(volume);
        let json = token.to_string();
        self.run("token import", volume, &mut command, Some(&Credential(vec![json.as_bytes()])))?;
        Ok(())
    }

    /// Removes a token from the volume's header. Key slots are not changed.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn remove_token(&self, volume: &Path, number: u8) -> Result<(), LuksError> {
        let mut command = self.command("token");
        command.arg("remove").arg(format!("--token-id={number}")).arg("--").arg(volume);
        self.run("token remove", volume, &mut command, None)?;
        Ok(())
    }

    /// Adds key slot `number`, which `new` opens. `by` must already open the volume.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn add_slot(
        &self,
        volume: &Path,
        number: u8,
        by: &Credential<'_>,
        new: &Credential<'_>,
    ) -> Result<(), LuksError> {
        self.add_slot_with(&QUICK.map(str::to_owned), volume, number, by, new)
    }

    /// Adds a key slot like [`Cryptsetup::add_slot`], with the mark of this purpose.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn add_slot_for(
        &self,
        purpose: Purpose,
        volume: &Path,
        number: u8,
        by: &Credential<'_>,
        new: &Credential<'_>,
    ) -> Result<(), LuksError> {
        self.add_slot_with(&purpose.options(), volume, number, by, new)
    }

    fn add_slot_with(
        &self,
        options: &[String],
        volume: &Path,
        number: u8,
        by: &Credential<'_>,
        new: &Credential<'_>,
    ) -> Result<(), LuksError> {
        let mut command = self.command("luksAddKey");
        // Given as files, both are read from pipes, and the key of `by` is derived once instead of twice.
        command.args(["--batch-mode", "--key-file=/proc/self/fd/0"]).args(options);
        command.arg(format!("--key-slot={number}")).arg("--").arg(volume);
        let run = |source| LuksError::Run { doing: "luksAddKey", source };
        let pipe = pipes::filled(&new.0).map_err(run)?;
        let name = pipes::hand_down(&mut command, &pipe);
        command.arg(name);
        self.run("luksAddKey", volume, &mut command, Some(by))?;
        Ok(())
    }

    /// Permanently removes key slot `number`, if `by` opens another one.
    ///
    /// # Errors
    /// [`LuksError::WrongKey`] if it does not; the slot then remains.
    pub fn remove_slot(&self, volume: &Path, number: u8, by: &Credential<'_>) -> Result<(), LuksError> {
        let mut command = self.command("luksKillSlot");
        command.args(["--batch-mode", "--key-file=-", "--"]).arg(volume).arg(number.to_string());
        self.run("luksKillSlot", volume, &mut command, Some(by))?;
        Ok(())
    }

    /// Makes `cryptsetup` try key slot `number` before others, whose key derivation may take seconds.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn prefer_slot(&self, volume: &Path, number: u8) -> Result<(), LuksError> {
        let mut command = self.command("config");
        command.arg("--priority=prefer").arg(format!("--key-slot={number}")).arg("--").arg(volume);
        self.run("config", volume, &mut command, None)?;
        Ok(())
    }

    /// Returns the key slot that `credential` opens: `slot` if given, otherwise any.
    ///
    /// # Errors
    /// [`LuksError::WrongKey`] if it opens none, other errors if that cannot be determined.
    pub fn slot_of(&self, volume: &Path, credential: &Credential<'_>, slot: Option<u8>) -> Result<u8, LuksError> {
        let header = self.header(volume)?;
        let slot = slot.filter(|_| header.reencryption.is_none());
        // Naming a token that does not exist makes `cryptsetup` try the credential and not, say, a TPM. In combination
        // with a key slot, version 2.7 crashes on that. One of our tokens has the same effect, because `cryptsetup`
        // cannot use it.
        let token = match slot {
            None => header.free_token(),
            Some(_) => header.tokens_of(roles::TYPE).next().map(|(number, _)| number),
        };
        let mut command = self.opening(token.map(|number| number.to_string()).as_deref(), slot);
        command.args(["--test-passphrase", "--verbose", "--"]).arg(volume);
        let output = self.run("open --test-passphrase", volume, &mut command, Some(credential))?;
        let printed = String::from_utf8_lossy(&output.stdout);
        // "Key slot 1 unlocked."
        let number = printed.lines().find_map(|line| line.strip_prefix("Key slot ")?.split(' ').next()?.parse().ok());
        number.or(slot).ok_or_else(|| LuksError::Failed {
            volume: volume.to_owned(),
            doing: "open --test-passphrase",
            status: 0,
            said: format!("cannot tell which key slot was opened: {printed}"),
        })
    }

    /// Tests whether `key` opens the volume, without opening it. `token` is the number of the token that names the
    /// key's slot. Only the key is tried, so that no other token, such as one for a TPM, can open the volume instead.
    ///
    /// # Errors
    /// [`LuksError::WrongKey`] if it does not, other errors if that cannot be determined.
    pub fn test(&self, volume: &Path, key: &DataKey, token: &str) -> Result<(), LuksError> {
        let mut command = self.opening(Some(token), self.slot_named(volume, token)?);
        command.args(["--test-passphrase", "--"]).arg(volume);
        self.run("open --test-passphrase", volume, &mut command, Some(&key.into()))?;
        Ok(())
    }

    /// Opens the volume as `/dev/mapper/NAME`, only with `key` as in [`Cryptsetup::test`].
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn open(&self, volume: &Path, name: &str, key: &DataKey, token: &str) -> Result<(), LuksError> {
        self.open_with(volume, name, key, token, Activation::default())
    }

    /// Opens the volume like [`Cryptsetup::open`], with options.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn open_with(
        &self,
        volume: &Path,
        name: &str,
        key: &DataKey,
        token: &str,
        how: Activation,
    ) -> Result<(), LuksError> {
        self.activate(volume, name, &key.into(), (token, self.slot_named(volume, token)?), how)
    }

    /// Opens the volume like [`Cryptsetup::open_with`], with the given key slot instead of the one that the token
    /// names.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn open_slot(
        &self,
        volume: &Path,
        name: &str,
        credential: &Credential<'_>,
        (token, slot): (&str, u8),
        how: Activation,
    ) -> Result<(), LuksError> {
        // A volume that is being encrypted again has two keys, each in a separate slot.
        let slot = self.header(volume)?.reencryption.is_none().then_some(slot);
        self.activate(volume, name, credential, (token, slot), how)
    }

    fn activate(
        &self,
        volume: &Path,
        name: &str,
        credential: &Credential<'_>,
        (token, slot): (&str, Option<u8>),
        how: Activation,
    ) -> Result<(), LuksError> {
        let mut command = self.opening(Some(token), slot);
        command.args(how.options());
        command.arg("--").arg(volume).arg(name);
        self.run("open", volume, &mut command, Some(credential))?;
        Ok(())
    }

    /// Opens the volume with the header in another file, so that `cryptsetup` reads none from the volume. Without a name,
    /// only tests the key.
    pub(crate) fn open_with_header(
        &self,
        volume: &Path,
        header: &Path,
        name: Option<&str>,
        key: &DataKey,
    ) -> Result<(), LuksError> {
        let mut command = self.opening(None, None);
        command.arg("--header").arg(header).args(name.is_none().then_some("--test-passphrase"));
        command.arg("--").arg(volume).args(name);
        self.run("open", volume, &mut command, Some(&key.into())).map(drop)
    }

    /// Like [`Cryptsetup::open_with_header`]. The key stays in the mapping's table, where a later resize finds it.
    pub(crate) fn open_without_keyring(
        &self,
        volume: &Path,
        header: &Path,
        name: &str,
        key: &DataKey,
        how: Activation,
    ) -> Result<(), LuksError> {
        let mut command = self.opening(None, None);
        command.arg("--disable-keyring").args(how.options()).arg("--header").arg(header);
        command.arg("--").arg(volume).arg(name);
        self.run("open", volume, &mut command, Some(&key.into())).map(drop)
    }

    /// Extends a volume that [`Cryptsetup::open_without_keyring`] has opened.
    pub(crate) fn resize_without_keyring(&self, header: &Path, name: &str) -> Result<(), LuksError> {
        let mut command = self.command("resize");
        command.args(["--disable-keyring", "--header"]).arg(header).arg("--").arg(name);
        self.run("resize", Path::new(name), &mut command, None).map(drop)
    }

    /// Returns a header's metadata as `cryptsetup` reads it. This needs version 2.4.
    pub(crate) fn metadata(&self, volume: &Path) -> Result<Value, LuksError> {
        let mut command = self.command("luksDump");
        command.args(["--type=luks2", "--dump-json-metadata", "--"]).arg(volume);
        let printed = self.run("luksDump", volume, &mut command, None)?.stdout;
        let damaged = |error: serde_json::Error| header::HeaderError::Damaged(error.to_string());
        serde_json::from_slice(&printed)
            .map_err(|error| LuksError::Header { volume: volume.to_owned(), source: damaged(error) })
    }

    /// Closes `/dev/mapper/NAME`.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn close(&self, name: &str) -> Result<(), LuksError> {
        let mut command = self.command("close");
        command.arg("--").arg(name);
        self.run("close", Path::new(name), &mut command, None)?;
        Ok(())
    }

    /// Blocks all access to `/dev/mapper/NAME` and deletes its key from the kernel. Programs that access the volume
    /// wait until [`Cryptsetup::resume`]. Use [`crate::volume::machine::Machine::suspend`], which checks that the
    /// system can run without it.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn suspend(&self, name: &str) -> Result<(), LuksError> {
        let mut command = self.command("luksSuspend");
        command.arg("--").arg(name);
        self.run("luksSuspend", Path::new(name), &mut command, None)?;
        Ok(())
    }

    /// Resumes a suspended volume.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn resume(&self, name: &str, key: &DataKey) -> Result<(), LuksError> {
        self.with_either_form("luksResume", name, key)
    }

    /// Extends `/dev/mapper/NAME` to the size of its device. The kernel needs the key again for that.
    ///
    /// # Errors
    /// [`LuksError`].
    pub fn resize(&self, name: &str, key: &DataKey) -> Result<(), LuksError> {
        self.with_either_form("resize", name, key)
    }

    /// Runs an action on `/dev/mapper/NAME` that needs its key. Passes the key as bytes, or as text if that key slot is
    /// damaged.
    fn with_either_form(&self, action: &'static str, name: &str, key: &DataKey) -> Result<(), LuksError> {
        let attempt = |credential: &Credential<'_>| {
            let mut command = self.command(action);
            command.args(["--key-file=-", "--"]).arg(name);
            self.run(action, Path::new(name), &mut command, Some(credential)).map(drop)
        };
        match attempt(&key.into()) {
            Err(LuksError::WrongKey { .. }) => attempt(&(&Passphrase::of(key)).into()),
            done => done,
        }
    }

    /// Returns the command for opening a volume.
    ///
    /// Without `token`, `cryptsetup` tries all tokens before it reads a key. It cannot use a token of ours, so if that
    /// is named, it continues with the key. From version 2.4, `--token-type` would have the same effect.
    ///
    /// Without `slot`, it tries all key slots, and those of passphrases take seconds.
    fn opening(&self, token: Option<&str>, slot: Option<u8>) -> Command {
        let mut command = self.command("open");
        command.args(["--type=luks2", "--key-file=-"]).args(token.map(|token| format!("--token-id={token}")));
        command.args(slot.map(|slot| format!("--key-slot={slot}")));
        command
    }

    /// Returns the key slot that a token names.
    pub(crate) fn slot_named(&self, volume: &Path, token: &str) -> Result<Option<u8>, LuksError> {
        let header = self.header(volume)?;
        let token = token.parse::<u8>().ok().and_then(|number| header.tokens.get(&number));
        Ok(token.and_then(|token| header::slots_of(token).first().copied()))
    }

    fn command(&self, action: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(action);
        command
    }

    fn run(
        &self,
        doing: &'static str,
        volume: &Path,
        command: &mut Command,
        input: Option<&Credential<'_>>,
    ) -> Result<Output, LuksError> {
        let fail = |source: io::Error| LuksError::Run { doing, source };
        let stdin = if input.is_some() { Stdio::piped() } else { Stdio::null() };
        // Its messages are shown to users, so request the English ones that are found in manuals.
        command.env("LC_ALL", "C").stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(fail)?;
        if let (Some(mut pipe), Some(input)) = (child.stdin.take(), input) {
            // If the program exits without reading everything, its own error explains why.
            match pipes::fill(&mut pipe, &input.0) {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(fail(error)),
                _ => drop(pipe),
            }
        }
        let output = child.wait_with_output().map_err(fail)?;
        if output.status.success() {
            return Ok(output);
        }
        let status = output.status.code().unwrap_or_else(|| -signal(&output));
        if status == NO_SLOT_OPENS && input.is_some() {
            return Err(LuksError::WrongKey { volume: volume.to_owned() });
        }
        // Its own messages, such as "Cannot wipe header", do not mention the space.
        if NEED_SPACE.contains(&doing) && space::free(volume).is_some_and(|free| free < FULL) {
            return Err(LuksError::NoSpace { volume: volume.to_owned() });
        }
        let printed: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(1000).collect();
        Err(LuksError::Failed { volume: volume.to_owned(), doing, status, said: printed })
    }
}

/// Returns true if a header of the volume marks it as unfinished, regardless of its other content.
///
/// # Errors
/// I/O errors of reading it.
pub(crate) fn is_marked_unfinished(volume: &Path) -> io::Result<bool> {
    let mut file = File::open(volume)?;
    for (at, magic) in [(0, b"LUKS\xba\xbe"), (SECOND_HEADER, b"SKUL\xba\xbe")] {
        let mut header = [0; SUBSYSTEM + UNFINISHED.len() + 1];
        file.seek(SeekFrom::Start(at))?;
        match file.read_exact(&mut header) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            read => read?,
        }
        if header.starts_with(magic) && header[SUBSYSTEM..].strip_suffix(&[0]) == Some(UNFINISHED.as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn signal(output: &Output) -> i32 {
    use std::os::unix::process::ExitStatusExt as _;
    output.status.signal().unwrap_or_default()
}
