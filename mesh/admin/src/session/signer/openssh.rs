//! Ed25519 keys in OpenSSH formats, as created by `ssh-keygen -t ed25519`.

use std::path::Path;

use keymesh_client::passphrase_input::spellings;
use keymesh_client::system::randomness;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use keymesh_wire::text::trim_copied;
use ssh_key::private::{Ed25519Keypair, KeypairData};
use ssh_key::public::{Ed25519PublicKey, KeyData};
use ssh_key::{LineEnding, PrivateKey, PublicKey};

use super::TRIES;
use crate::error::AdminError;

const PRIVATE: &str = "an OpenSSH private key";
const PUBLIC: &str = "an OpenSSH public key";

/// Opens a private key. If it has a passphrase, calls `ask` with the number of wrong attempts.
pub(super) fn open(
    path: &Path,
    text: &SecretBytes,
    mut ask: impl FnMut(usize) -> Result<SecretBytes, AdminError>,
) -> Result<Identity, AdminError> {
    let mut key = read(path, text)?;
    ed25519(path, key.public_key().key_data())?;
    for tries in 0..TRIES {
        if !key.is_encrypted() {
            break;
        }
        let spellings = spellings(&ask(tries)?);
        if let Some(open) = spellings.iter().find_map(|passphrase| key.decrypt(passphrase.expose_secret()).ok()) {
            key = open;
        }
    }
    let Some(pair) = key.key_data().ed25519() else {
        return Err(AdminError::usage(format!("the passphrase of {} was wrong {TRIES} times", path.display())));
    };
    let identity = Identity::from_seed(Secret32::build(|out| out.copy_from_slice(pair.private.as_ref())));
    if identity.principal().as_bytes() != &pair.public.0 {
        let what = "its public and private key do not match; restore it from a copy".to_owned();
        return Err(AdminError::content(path, PRIVATE, what));
    }
    Ok(identity)
}

/// Returns the principal of a private key. Needs no passphrase, because the public key is not encrypted.
pub(super) fn principal(path: &Path, text: &SecretBytes) -> Result<PrincipalId, AdminError> {
    ed25519(path, read(path, text)?.public_key().key_data())
}

/// Returns the principal of a private key that has a passphrase.
pub(super) fn encrypted_principal(path: &Path, text: &SecretBytes) -> Option<PrincipalId> {
    let key = read(path, text).ok().filter(PrivateKey::is_encrypted)?;
    ed25519(path, key.public_key().key_data()).ok()
}

/// Returns true if a text starts with the type of a public key.
pub(super) fn starts_with_type(text: &str) -> bool {
    ["ssh-", "sk-", "ecdsa-"].iter().any(|start| text.starts_with(start))
}

/// Returns the principal of the public key in a file.
pub(super) fn public(path: &Path, text: &str) -> Result<PrincipalId, AdminError> {
    let lines = text.lines().map(trim_copied).filter(|line| !line.starts_with('#'));
    let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
    // The base64 of every key starts with the zeros of a length.
    let keys = words.windows(2).filter(|pair| starts_with_type(pair[0]) && pair[1].starts_with("AAAA")).count();
    if keys > 1 {
        let what = format!("it has {keys} keys; save the right one in a separate file");
        return Err(AdminError::content(path, PUBLIC, what));
    }
    // Mail programs wrap the line, so only the parser knows where the key ends and its comment starts.
    let mut line = format!("{} ", words.first().copied().unwrap_or_default());
    let mut key = PublicKey::from_openssh(&line);
    for word in words.iter().skip(1) {
        line.push_str(word);
        key = PublicKey::from_openssh(&line);
        if matches!(key, Ok(_) | Err(ssh_key::Error::AlgorithmUnknown)) {
            break;
        }
    }
    ed25519(path, key.map_err(|error| unreadable(path, PUBLIC, error))?.key_data())
}

/// Encrypts a private key with a passphrase. Returns it with its public key as a line.
pub(super) fn seal(
    identity: &Identity,
    name: &str,
    passphrase: &SecretBytes,
) -> Result<(SecretBytes, String), AdminError> {
    let failed = |error| AdminError::usage(format!("cannot protect the key: {error}"));
    let pair = Ed25519Keypair {
        public: Ed25519PublicKey(*identity.principal().as_bytes()),
        private: identity.expose_seed().as_slice().try_into().map_err(failed)?,
    };
    let key = PrivateKey::new(KeypairData::Ed25519(pair), name).map_err(failed)?;
    let key = key.encrypt(&mut randomness(), passphrase.expose_secret()).map_err(failed)?;
    let text = key.to_openssh(LineEnding::LF).map_err(failed)?;
    let public = PublicKey::new(key.public_key().key_data().clone(), name).to_openssh().map_err(failed)?;
    Ok((SecretBytes::copy_of(text.as_bytes()), public + "\n"))
}

fn read(path: &Path, text: &SecretBytes) -> Result<PrivateKey, AdminError> {
    let text = rewrapped(text).ok_or_else(|| {
        AdminError::content(path, PRIVATE, format!("its last line, {END}, is missing; copy the whole file again"))
    })?;
    PrivateKey::from_openssh(text.expose_secret()).map_err(|error| unreadable(path, PRIVATE, error))
}

const BEGIN: &str = "-----BEGIN OPENSSH PRIVATE KEY-----";
const END: &str = "-----END OPENSSH PRIVATE KEY-----";
/// The line length that OpenSSH writes. The library accepts no other.
const WIDTH: usize = 70;

/// Restores the line breaks that OpenSSH writes. Editors add indentation and empty lines, and tools for secrets put the
/// whole key on one line, with `\n` for each line break. Returns `None` if the first or last line is missing.
fn rewrapped(text: &SecretBytes) -> Option<SecretBytes> {
    let (_, body) = text.expose_str()?.split_once(BEGIN)?;
    let (body, _) = body.split_once(END)?;
    let digits = || {
        let mut is_escaped = false;
        body.bytes().filter(move |byte| {
            let is_digit = !is_escaped && (byte.is_ascii_alphanumeric() || b"+/=".contains(byte));
            is_escaped = !is_escaped && *byte == b'\\';
            is_digit
        })
    };
    let count = digits().count();
    let length = BEGIN.len() + 1 + count + count.div_ceil(WIDTH) + END.len() + 1;
    Some(SecretBytes::build(length, |out| {
        let (begin, rest) = out.split_at_mut(BEGIN.len());
        begin.copy_from_slice(BEGIN.as_bytes());
        let (lines, end) = rest.split_at_mut(rest.len() - END.len() - 1);
        lines.fill(b'\n');
        digits().enumerate().for_each(|(place, digit)| lines[1 + place + place / WIDTH] = digit);
        end[..END.len()].copy_from_slice(END.as_bytes());
        end[END.len()] = b'\n';
    }))
}

fn ed25519(path: &Path, key: &KeyData) -> Result<PrincipalId, AdminError> {
    match key {
        KeyData::Ed25519(key) => Ok(PrincipalId::from_bytes(key.0)),
        other => Err(other_kind(path, other.algorithm().as_str())),
    }
}

fn unreadable(path: &Path, expected: &'static str, error: ssh_key::Error) -> AdminError {
    match error {
        ssh_key::Error::AlgorithmUnknown => other_kind(path, "another"),
        error => {
            let what = format!("it is damaged or cut short ({error}); copy the whole file again");
            AdminError::content(path, expected, what)
        }
    }
}

fn other_kind(path: &Path, kind: &str) -> AdminError {
    let what = format!(
        "its type is {kind}; create an Ed25519 key with `ssh-keygen -t ed25519`. A hardware token needs a key that \
         `ssh-add -L` lists as ssh-ed25519, as on an OpenPGP card; FIDO keys do not work. See personal-keys.md"
    );
    AdminError::content(path, "an Ed25519 key", what)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn identity() -> Identity {
        Identity::from_seed(Secret32::from_array(&mut [7; 32]))
    }

    #[test]
    fn a_protected_key_opens_only_with_its_passphrase() {
        let (path, passphrase) = (Path::new("ann.key"), SecretBytes::from_string("correct horse".to_owned()));
        let (text, public) = seal(&identity(), "ann", &passphrase).expect("sealed");
        assert!(text.expose_str().expect("text").starts_with("-----BEGIN OPENSSH PRIVATE KEY-----\n"));
        let id = identity().principal();
        assert_eq!(principal(path, &text).expect("whose"), id);
        assert_eq!(super::public(path, &public).expect("whose"), id);
        assert!(public.starts_with("ssh-ed25519 ") && public.ends_with(" ann\n"), "{public}");

        let asked = Cell::new(0);
        let second_time = |tries| {
            asked.set(asked.get() + 1);
            Ok(SecretBytes::from_string(if tries == 0 { "wrong" } else { "correct\u{a0}horse" }.to_owned()))
        };
        assert_eq!(open(path, &text, second_time).expect("open").principal(), id);
        assert_eq!(asked.get(), 2);
        let never = |_| Ok(SecretBytes::from_string("wrong".to_owned()));
        let error = open(path, &text, never).expect_err("refused").to_string();
        assert!(error.contains("ann.key") && error.contains("3 times"), "{error}");
    }

    #[test]
    fn a_key_with_changed_line_breaks_is_read() {
        let (path, passphrase) = (Path::new("ann.key"), SecretBytes::from_string("correct horse".to_owned()));
        let (text, public) = seal(&identity(), "ann", &passphrase).expect("sealed");
        let text = text.expose_str().expect("text");
        for saved in [
            text.to_owned() + "\n\n",
            text.replace('\n', "\n    "),
            text.replace('\n', "\n\n"),
            text.replace('\n', "\\n"),
            text.replace('\n', " "),
        ] {
            let found = principal(path, &SecretBytes::from_string(saved.clone())).expect(&saved);
            assert_eq!(found, identity().principal());
        }
        let cut = SecretBytes::from_string(text[..text.len() - 40].to_owned());
        let error = principal(path, &cut).expect_err("refused").to_string();
        assert!(error.contains("END OPENSSH PRIVATE KEY"), "{error}");
        assert_eq!(super::public(path, &format!("# ann\n  {public}\n\n")).expect("whose"), identity().principal());
        let wrapped = format!("{}\n{}", &public[..72], &public[72..]).replace(' ', "\n");
        assert_eq!(super::public(path, &wrapped).expect("whose"), identity().principal());
        let error = super::public(path, &public.repeat(2)).expect_err("refused").to_string();
        assert!(error.contains("2 keys"), "{error}");
    }

    #[test]
    fn keys_of_other_kinds_are_refused_with_what_to_make() {
        let token = "sk-ssh-ed25519@openssh.com AAAAGnNrLXNzaC1lZDI1NTE5QG9wZW5zc2guY29tAAAAICFo/k5LU8863u66YC9eUO2170QduohPURkQnbLa/dczAAAABHNzaDo= ann";
        let error = public(Path::new("id.pub"), token).expect_err("refused").to_string();
        assert!(error.contains("sk-ssh-ed25519") && error.contains("ssh-keygen -t ed25519"), "{error}");
        assert!(error.contains("OpenPGP card"), "{error}");
    }
}
