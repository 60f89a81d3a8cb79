//! Loads the key that signs for a user. `--as` names one of these files:
//!
//! | | |
//! |---|---|
//! | a keymesh key file | contains the key without protection |
//! | an OpenSSH private key | may have a passphrase, which each command asks for once |
//! | an OpenSSH public key | an SSH agent has the private key, perhaps on a hardware token, and signs |

mod openssh;
mod ssh_agent;

use std::fs::OpenOptions;
use std::io::{BufReader, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use keymesh_client::passphrase_input::{self, PassphraseError};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::{Identity, Signer};
use keymesh_wire::text;

use super::new_passphrase;
use crate::error::CliError;
use keymesh_server::keyfile::{self, KeyFileError, KeyKind};
use keymesh_server::node_key;

/// Maximum size of a public key file in a supported format.
const PUBLIC_BYTES: usize = 4096;

/// Number of attempts to type a passphrase.
const TRIES: usize = 3;

enum Form {
    Keymesh,
    Private(SecretBytes),
    Public(PrincipalId),
}

/// Loads the signer for the key in a file.
///
/// # Errors
/// `ErrorKind::KeyFile`, `ErrorKind::Content`, and `ErrorKind::Usage` if there is no way to ask for a passphrase.
pub fn load(path: &Path) -> Result<Arc<dyn Signer>, CliError> {
    Ok(match form(path)? {
        Form::Keymesh => Arc::new(keyfile::load(path, KeyKind::Person)?),
        Form::Private(text) => Arc::new(openssh::open(path, &text, ask(path))?),
        Form::Public(principal) => Arc::new(ssh_agent::Key::new(principal)?),
    })
}

/// Returns true if loading the key in a file may ask for a passphrase.
pub fn may_ask(path: &Path) -> bool {
    matches!(form(path), Ok(Form::Private(_)))
}

/// Returns the kind and the principal of the key in a file. Does not ask for a passphrase.
///
/// # Errors
/// Like [`load`].
pub fn whose(path: &Path) -> Result<(KeyKind, PrincipalId), CliError> {
    match form(path)? {
        Form::Private(text) => Ok((KeyKind::Person, openssh::principal(path, &text)?)),
        Form::Public(principal) => Ok((KeyKind::Person, principal)),
        Form::Keymesh => match keyfile::load(path, KeyKind::Person) {
            Ok(identity) => Ok((KeyKind::Person, identity.principal())),
            Err(KeyFileError::Kind { found, .. }) => Ok((found, keyfile::load(path, found)?.principal())),
            Err(KeyFileError::Protected { .. }) => Ok((KeyKind::Node, node_key::inspect(path)?.0)),
            Err(error) => Err(error.into()),
        },
    }
}

/// Loads the identity in a keymesh key file, to protect it with a passphrase.
///
/// # Errors
/// `ErrorKind::Usage` for a key in another format.
pub fn plain(path: &Path) -> Result<Identity, CliError> {
    match form(path)? {
        Form::Keymesh => Ok(keyfile::load(path, KeyKind::Person)?),
        Form::Private(_) => Err(CliError::usage(format!("{} is an OpenSSH key", path.display()))
            .hint(format!("to set a passphrase, run `ssh-keygen -p -f {}`", path.display()))),
        Form::Public(_) => {
            Err(CliError::usage(format!("{} is a public key, which needs no passphrase", path.display())))
        }
    }
}

/// Asks twice for a new passphrase. Returns the private key in OpenSSH format, encrypted with it, and the public key as
/// a line.
///
/// # Errors
/// `ErrorKind::Usage` if there is no way to ask, or the passphrase is too short.
pub fn protect(identity: &Identity, name: &str) -> Result<(SecretBytes, String), CliError> {
    openssh::seal(identity, name, &new_passphrase::ask()?)
}

fn form(path: &Path) -> Result<Form, CliError> {
    // These bytes are enough to distinguish the formats and contain no secret. Errors are reported by the functions
    // that read the whole file.
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path);
    let is_blank = |byte: &u8| byte.is_ascii_whitespace() || b"\"'`".contains(byte);
    let file = opened.into_iter().map(|file| BufReader::with_capacity(40, file.take(1024)));
    let head = file.flat_map(|file| file.bytes().map_while(Result::ok));
    let head: Vec<u8> = head.filter(|byte| !is_blank(byte)).take(40).collect();
    let letters: Vec<u8> = head.into_iter().filter(u8::is_ascii_graphic).collect();
    let begins = |word: &str| letters.starts_with(word.as_bytes());
    if begins("-----BEGINOPENSSH") {
        let text = text::decode_secret(&keyfile::read(path)?);
        return Ok(Form::Private(text.map_err(|_| KeyFileError::NotAKeyFile { path: path.to_owned() })?));
    }
    if begins("ssh-") || begins("sk-") || begins("ecdsa-") {
        return Ok(Form::Public(openssh::public(path, &text::read(path, PUBLIC_BYTES)?)?));
    }
    Ok(Form::Keymesh)
}

fn ask(path: &Path) -> impl FnMut(usize) -> Result<SecretBytes, CliError> {
    move |tries| {
        let again = if tries == 0 { "" } else { "Wrong. " };
        passphrase_input::at_terminal(&format!("{again}Passphrase of {}", path.display())).map_err(|error| {
            let path = path.display();
            CliError::usage(match error {
                PassphraseError::NoTerminal => format!(
                    "{path} has a passphrase, but there is no terminal to ask for it; let an SSH agent sign: ssh-add \
                     {path}, then pass the public key (--as {path}.pub)"
                ),
                other => other.to_string(),
            })
        })
    }
}
