//! New passphrases, and their minimum length. Thieves of an encrypted key file can try passphrases on their own computers.

use keymesh_admin::error::AdminError;
use keymesh_client::passphrase_input::{self, PassphraseError, without_line_end};
use keymesh_wire::secret::SecretBytes;

const MIN_CHARACTERS: usize = 12;

/// Asks twice for a new passphrase.
///
/// # Errors
/// `ErrorKind::Usage` if there is no way to ask, or the passphrase is too short.
pub fn ask() -> Result<SecretBytes, AdminError> {
    repeated(passphrase_input::at_terminal("New passphrase").map_err(unanswered)?)
}

/// Asks twice for a new passphrase. Returns `None` if the user only presses Enter.
///
/// # Errors
/// As [`ask`].
pub(crate) fn ask_for_optional(question: &str) -> Result<Option<SecretBytes>, AdminError> {
    passphrase_input::optional_at_terminal(question).map_err(unanswered)?.map(repeated).transpose()
}

fn repeated(passphrase: SecretBytes) -> Result<SecretBytes, AdminError> {
    ensure_long(&passphrase)?;
    if !passphrase_input::at_terminal("Repeat the passphrase").map_err(unanswered)?.ct_eq(&passphrase) {
        return Err(AdminError::usage("the two passphrases differ; nothing was written"));
    }
    Ok(passphrase)
}

fn unanswered(error: PassphraseError) -> AdminError {
    AdminError::usage(match error {
        PassphraseError::NoTerminal => {
            "cannot ask for a new passphrase, because there is no terminal; run this command in one".to_owned()
        }
        other => other.to_string(),
    })
}

/// Returns an error if a new passphrase is too short.
///
/// # Errors
/// `ErrorKind::Usage`.
pub(crate) fn ensure_long(passphrase: &SecretBytes) -> Result<(), AdminError> {
    let line = without_line_end(passphrase.expose_secret());
    let length = std::str::from_utf8(line).map_or(line.len(), |text| text.chars().count());
    if length >= MIN_CHARACTERS {
        return Ok(());
    }
    Err(AdminError::usage(format!(
        "the passphrase has only {length} characters, but needs at least {MIN_CHARACTERS}, because \
         thieves of the key file can try many"
    ))
    .hint("`openssl rand -base64 24` creates a good one"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_terminal_no_flag_is_advised_that_these_commands_lack() {
        let error = unanswered(PassphraseError::NoTerminal).to_string();
        assert!(error.contains("terminal") && !error.contains("--key-file"), "{error}");
    }

    #[test]
    fn short_passphrases_are_refused() {
        let check = |text: &str| ensure_long(&SecretBytes::from_vec(text.into()));
        let error = check("correct hor\r\n").expect_err("eleven characters").to_string();
        assert!(error.contains("11 characters"), "{error}");
        assert!(check("äöüäöü\n").is_err(), "six letters in twelve bytes");
        assert!(check("correct hors\n").is_ok());
    }
}
