//! The keys that recovery holders keep offline.

use std::path::Path;

use keymesh_admin::error::AdminError;
use keymesh_client::holder::HolderSecret;
use keymesh_client::keyfile::{self, KeyFileError};
use keymesh_client::passphrase_input::{self, PassphraseError};
use keymesh_wire::carried::CarriedText;

/// Reads a holder's key from a file, or from standard input for `-`. Without a file, asks for the written key.
pub(crate) fn read_secret(file: Option<&Path>) -> Result<HolderSecret, AdminError> {
    file.filter(|path| *path != Path::new("-")).map_or(Ok(()), ensure_private)?;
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
    let text = CarriedText::decode(typed.expose_secret()).map_err(|error| wrong(error.to_string()))?;
    HolderSecret::parse(text.expose_str()).map_err(|error| wrong(error.to_string()))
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
        // Pipes are private, and other errors are reported when the key is read.
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use keymesh_admin::error::ErrorKind;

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
