//! Loads the key that signs for a user. `--as` names one of these files:
//!
//! | | |
//! |---|---|
//! | a keymesh key file | contains the key without protection |
//! | an OpenSSH private key | may have a passphrase, which each command asks for once, unless an SSH agent has the key |
//! | an OpenSSH public key | an SSH agent has the private key, perhaps on a hardware token, and signs |

mod openssh;
mod ssh_agent;

use std::fs::OpenOptions;
use std::io::{BufReader, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use keymesh_client::keyfile::{self, KeyFileError, KeyKind};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::{Identity, Signer};
use keymesh_wire::text;

use super::env::User;
use crate::error::AdminError;

/// Maximum size of a public key file in a supported format.
const PUBLIC_BYTES: usize = 4096;

/// Maximum size of the encrypted key file of a node.
const PROTECTED_BYTES: usize = 64 * 1024;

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
pub fn load(path: &Path, user: &dyn User) -> Result<Arc<dyn Signer>, AdminError> {
    Ok(match form(path)? {
        Form::Keymesh => Arc::new(keyfile::load(path, KeyKind::Person)?),
        Form::Private(text) => match openssh::encrypted_principal(path, &text).and_then(ssh_agent::Key::find) {
            Some(key) => Arc::new(key),
            None => Arc::new(openssh::open(path, &text, |tries| user.passphrase(path, tries))?),
        },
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
pub fn whose(path: &Path) -> Result<(KeyKind, PrincipalId), AdminError> {
    match form(path)? {
        Form::Private(text) => Ok((KeyKind::Person, openssh::principal(path, &text)?)),
        Form::Public(principal) => Ok((KeyKind::Person, principal)),
        Form::Keymesh => match keyfile::load(path, KeyKind::Person) {
            Ok(identity) => Ok((KeyKind::Person, identity.principal())),
            Err(KeyFileError::Kind { found, .. }) => Ok((found, keyfile::load(path, found)?.principal())),
            Err(KeyFileError::Protected { .. }) => Ok((KeyKind::Node, protected_node(path)?)),
            Err(error) => Err(error.into()),
        },
    }
}

/// Loads the identity in a keymesh key file, to protect it with a passphrase.
///
/// # Errors
/// `ErrorKind::Usage` for a key in another format.
pub fn plain(path: &Path) -> Result<Identity, AdminError> {
    match form(path)? {
        Form::Keymesh => Ok(keyfile::load(path, KeyKind::Person)?),
        Form::Private(_) => Err(AdminError::usage(format!("{} is an OpenSSH key", path.display()))
            .hint(format!("to set a passphrase, run `ssh-keygen -p -f {}`", path.display()))),
        Form::Public(_) => {
            Err(AdminError::usage(format!("{} is a public key, which needs no passphrase", path.display())))
        }
    }
}

/// Returns the private key in OpenSSH format, encrypted with a passphrase, and the public key as a line.
pub fn protect(identity: &Identity, name: &str, passphrase: &SecretBytes) -> Result<(SecretBytes, String), AdminError> {
    openssh::seal(identity, name, passphrase)
}

fn form(path: &Path) -> Result<Form, AdminError> {
    // These bytes are enough to distinguish the formats and contain no secret. Errors are reported by the functions
    // that read the whole file.
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path);
    let file = opened.into_iter().map(|file| BufReader::with_capacity(40, file.take(1024)));
    let bytes = file.flat_map(|file| file.bytes().map_while(Result::ok));
    let mut letters = 0;
    let head = bytes.filter(|byte| byte.is_ascii_graphic() || b"\r\n".contains(byte)).take_while(|byte| {
        letters += usize::from(byte.is_ascii_graphic());
        letters <= 60
    });
    let Ok(head) = CarriedText::decode(&head.collect::<Vec<u8>>()) else { return Ok(Form::Keymesh) };
    let head = head.expose_str().trim_start();
    if head.starts_with("-----BEGINOPENSSH") {
        let text = CarriedText::decode(keyfile::read(path)?.expose_secret());
        return Ok(Form::Private(text.map_err(|_| KeyFileError::NotAKeyFile { path: path.to_owned() })?.into_secret()));
    }
    if openssh::starts_with_type(head) {
        return Ok(Form::Public(openssh::public(path, CarriedText::read(path, PUBLIC_BYTES)?.expose_str())?));
    }
    Ok(Form::Keymesh)
}

/// Returns the error for a key file with a passphrase that the user cannot type.
pub fn cannot_ask(path: &Path) -> AdminError {
    let path = path.display();
    AdminError::usage(format!(
        "{path} has a passphrase, but there is no terminal to ask for it; let an SSH agent sign: ssh-add {path}"
    ))
}

/// Returns the id in the encrypted key file of a node, whose second line is JSON.
fn protected_node(path: &Path) -> Result<PrincipalId, AdminError> {
    #[derive(serde::Deserialize)]
    struct Body {
        node: PrincipalId,
    }

    let text = text::read(path, PROTECTED_BYTES)?;
    let body = text.lines().filter(|line| !line.trim().is_empty()).nth(1).unwrap_or_default();
    let body: Body = serde_json::from_str(body)
        .map_err(|error| AdminError::content(path, "a node's key file", text::json_error_without_values(&error)))?;
    Ok(body.node)
}
