//! The keys that recovery holders keep offline.

use std::env;
use std::path::{Path, PathBuf};

use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::holder::protected::ProtectedKey;
use keymesh_client::holder::HolderSecret;
use keymesh_client::keyfile::{self, KeyFileError};
use keymesh_client::passphrase_input::{self, PassphraseError, without_line_end};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::secret::SecretBytes;

use super::new_passphrase;

/// The environment variable that names a file with the passphrase of holders' keys, for commands without a terminal.
const PASSPHRASE_FILE: &str = "KEYMESH_HOLDER_PASSPHRASE_FILE";

/// Number of attempts to type a passphrase.
const TRIES: usize = 3;

/// The content of a holder's key file.
pub(crate) enum StoredKey {
    Plain(HolderSecret),
    Protected(ProtectedKey),
}

/// Reads a holder's key from a file, or from standard input for `-`. Without a file, asks for the written key. Asks for its
/// passphrase if it has one.
pub(crate) fn read_secret(file: Option<&Path>) -> Result<HolderSecret, AdminError> {
    match read_stored(file)? {
        StoredKey::Plain(secret) => Ok(secret),
        StoredKey::Protected(key) => unlock(&key, file.unwrap_or(Path::new("-"))),
    }
}

/// Opens the key from `path` with the passphrase that the environment names, or else with one that the user types.
pub(crate) fn unlock(key: &ProtectedKey, path: &Path) -> Result<HolderSecret, AdminError> {
    let name = if path == Path::new("-") { "the holder's key".to_owned() } else { path.display().to_string() };
    if let Some(file) = passphrase_file() {
        let wrong = || format!("{} does not contain the passphrase of {name}", file.display());
        let hint = format!("name the right file in {PASSPHRASE_FILE}, or unset that to type the passphrase");
        return key
            .open(&read_passphrase(&file)?)
            .ok_or_else(|| AdminError::new(ErrorKind::KeyFile, wrong()).hint(hint));
    }
    for tries in 0..TRIES {
        let again = if tries == 0 { "" } else { "Wrong. " };
        let typed = passphrase_input::at_terminal(&format!("{again}Passphrase of {name}"));
        let typed = typed.map_err(|error| match error {
            PassphraseError::NoTerminal => {
                AdminError::usage(format!("{name} has a passphrase, but there is no terminal to ask for it"))
                    .hint(format!("name a file that contains it in the environment variable {PASSPHRASE_FILE}"))
            }
            other => AdminError::usage(other),
        })?;
        if let Some(secret) = key.open(&typed) {
            return Ok(secret);
        }
    }
    Err(AdminError::new(ErrorKind::KeyFile, format!("the passphrase of {name} was wrong {TRIES} times")))
}

/// Returns the passphrase for a key that has none yet: the one that the environment names, or else one that the user types.
pub(crate) fn first_passphrase() -> Result<SecretBytes, AdminError> {
    let Some(file) = passphrase_file() else { return new_passphrase::ask() };
    let passphrase = read_passphrase(&file)?;
    new_passphrase::ensure_long(&passphrase)?;
    Ok(passphrase)
}

fn passphrase_file() -> Option<PathBuf> {
    env::var_os(PASSPHRASE_FILE).filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Reads a passphrase as a user would type it, without the file's encoding and line end.
fn read_passphrase(file: &Path) -> Result<SecretBytes, AdminError> {
    let read = passphrase_input::from_file(file);
    let read = read.map_err(|error| AdminError::usage(error).hint(format!("check {PASSPHRASE_FILE}")))?;
    let text =
        keymesh_wire::text::decode_secret(&read).map_err(|error| AdminError::content(file, "a passphrase", error))?;
    let line = without_line_end(text.expose_secret());
    if line.contains(&b'\n') {
        return Err(AdminError::content(file, "a passphrase", "it has several lines; keep only the passphrase"));
    }
    Ok(SecretBytes::copy_of(line))
}

/// Reads a key like [`read_secret`], without opening it.
pub(crate) fn read_stored(file: Option<&Path>) -> Result<StoredKey, AdminError> {
    // Pipes are private, and opening a named one twice would end its writer.
    file.filter(|path| *path != Path::new("-") && path.is_file()).map_or(Ok(()), ensure_private)?;
    let typed = match file {
        Some(path) => passphrase_input::from_file(path),
        None => passphrase_input::at_terminal("Key of the recovery holder"),
    };
    let path = file.unwrap_or(Path::new("this")).to_owned();
    let wrong = |what: String| AdminError::content(&path, "the key of a recovery holder", what);
    let typed = typed.map_err(|error| match error {
        PassphraseError::Io { source, .. } => AdminError::file(&path, "read", source),
        PassphraseError::Empty { .. } => wrong("it is empty".to_owned()),
        PassphraseError::NoTerminal => AdminError::usage("there is no terminal at which to type the holder's key")
            .hint("name its file with --holder, or - for standard input"),
        PassphraseError::Cancelled => AdminError::usage("no key was given"),
    })?;
    if [&b"age-encryption.org/"[..], b"-----BEGIN AGE"].iter().any(|start| typed.expose_secret().starts_with(start)) {
        return Err(wrong("it is encrypted with age".to_owned())
            .hint("decrypt it into a pipe; see \"Hardware tokens with age\" in personal-keys.md"));
    }
    let text = CarriedText::decode(typed.expose_secret()).map_err(|error| wrong(error.to_string()))?;
    if let Some(key) = ProtectedKey::parse(&path, text.expose_str())? {
        return Ok(StoredKey::Protected(key));
    }
    HolderSecret::parse(text.expose_str()).map(StoredKey::Plain).map_err(|error| wrong(error.to_string()))
}

/// Returns an error if other users can read the holder's key, as for all key files.
fn ensure_private(path: &Path) -> Result<(), AdminError> {
    match keyfile::read(path) {
        Err(
            error @ (KeyFileError::Exposed { .. }
            | KeyFileError::ExposedMount { .. }
            | KeyFileError::ExposedVolume { .. }
            | KeyFileError::Owner { .. }),
        ) => Err(error.into()),
        // Other errors are reported when the key is read.
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_holders_key_that_others_can_read_is_refused() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("ann.holder-key");
        fs::write(&path, "any text").expect("written");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("changed");
        assert_eq!(read_secret(Some(&path)).expect_err("exposed").kind, ErrorKind::KeyFile);
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("changed");
        assert_eq!(read_secret(Some(&path)).expect_err("not a key").kind, ErrorKind::Content);
    }
}
