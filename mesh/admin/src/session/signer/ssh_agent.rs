//! Signs with keys in an SSH agent, perhaps on a hardware token. The agent never reveals the private key.
//!
//! The protocol is that of `draft-ietf-sshm-ssh-agent`; only two requests are needed. The signed messages are
//! COSE structures, which no SSH server accepts for a login.

use std::env;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use keymesh_wire::ids::PrincipalId;
use keymesh_wire::sign::{self, SIGNATURE_BYTES, Signer, SigningError};

use crate::error::AdminError;

const LIST_REQUEST: u8 = 11;
const LIST_RESPONSE: u8 = 12;
const SIGN_REQUEST: u8 = 13;
const SIGN_RESPONSE: u8 = 14;
const ALGORITHM: &[u8] = b"ssh-ed25519";

/// Maximum size of a response. Signatures of this kind are smaller.
const ANSWER_BYTES: usize = 1024;

/// Maximum size of the list of keys, as in OpenSSH.
const LIST_BYTES: usize = 256 * 1024;

/// Time for the list of keys, which needs no user.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for the user to find a token and touch it.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A key in the SSH agent of this session.
#[derive(Debug)]
pub(super) struct Key {
    principal: PrincipalId,
    socket: PathBuf,
}

impl Key {
    pub(super) fn new(principal: PrincipalId) -> Result<Self, AdminError> {
        match env::var_os("SSH_AUTH_SOCK") {
            Some(socket) if !socket.is_empty() => Ok(Self { principal, socket: socket.into() }),
            _ => Err(AdminError::usage(
                "signing with a public key needs an SSH agent, and none is running (SSH_AUTH_SOCK is not set); start \
                 one: eval $(ssh-agent); ssh-add KEYFILE",
            )),
        }
    }

    /// Returns the key if an agent is running and has it.
    pub(super) fn find(principal: PrincipalId) -> Option<Self> {
        let key = Self::new(principal).ok()?;
        let answer = key.exchange(&[LIST_REQUEST], LIST_BYTES, LIST_TIMEOUT).ok()?;
        is_listed(&answer, &key.blob()).then_some(key)
    }

    fn blob(&self) -> Vec<u8> {
        [string(ALGORITHM), string(self.principal.as_bytes())].concat()
    }

    fn ask(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let no_flags = [0; 4];
        let request = [&[SIGN_REQUEST][..], &string(&self.blob()), &string(message), &no_flags].concat();
        self.exchange(&request, ANSWER_BYTES, TIMEOUT)
    }

    fn exchange(&self, request: &[u8], max_bytes: usize, timeout: Duration) -> io::Result<Vec<u8>> {
        let mut agent = UnixStream::connect(&self.socket)?;
        agent.set_read_timeout(Some(timeout))?;
        agent.set_write_timeout(Some(timeout))?;
        agent.write_all(&string(request))?;
        let mut length = [0; 4];
        agent.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > max_bytes {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its answer is too long"));
        }
        let mut answer = vec![0; length];
        agent.read_exact(&mut answer)?;
        Ok(answer)
    }
}

impl Signer for Key {
    fn principal(&self) -> PrincipalId {
        self.principal
    }

    fn signature(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], SigningError> {
        let failed = |what: String| SigningError(format!("the SSH agent at {} {what}", self.socket.display()));
        let answer = self.ask(message).map_err(|error| failed(format!("does not answer: {error}")))?;
        let signature = signature(&answer).filter(|signature| sign::verify(&self.principal, message, signature));
        signature.ok_or_else(|| {
            failed("does not sign with this key; `ssh-add -L` lists its keys, and `ssh-add KEYFILE` adds one. To sign with a private \
                 key file instead, unset SSH_AUTH_SOCK".into())
        })
    }
}

/// Prefixes bytes with their length.
fn string(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), bytes].concat()
}

/// Returns true if a response lists this key. After their number, keys and their comments alternate.
fn is_listed(answer: &[u8], blob: &[u8]) -> bool {
    let Some(([LIST_RESPONSE, ..], mut rest)) = answer.split_first_chunk::<5>() else { return false };
    let strings = std::iter::from_fn(|| {
        let (length, tail) = rest.split_first_chunk()?;
        let (string, tail) = tail.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        rest = tail;
        Some(string)
    });
    strings.step_by(2).any(|listed| listed == blob)
}

/// Extracts the signature from a response.
fn signature(answer: &[u8]) -> Option<[u8; SIGNATURE_BYTES]> {
    let signature = string(&[string(ALGORITHM), string(&[0; SIGNATURE_BYTES])].concat());
    let (head, last) = answer.split_at_checked(answer.len().checked_sub(SIGNATURE_BYTES)?)?;
    let expected = [&[SIGN_RESPONSE], &signature[..signature.len() - SIGNATURE_BYTES]].concat();
    (head == expected).then(|| last.try_into().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;
    use std::thread;

    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;

    use super::*;

    /// Signs a message with a simulated agent that answers once.
    fn asked(answer: impl FnOnce(&Identity, &[u8]) -> Vec<u8> + Send + 'static) -> Result<[u8; 64], SigningError> {
        let folder = tempfile::tempdir().expect("a folder");
        let socket = folder.path().join("agent");
        let listener = UnixListener::bind(&socket).expect("bound");
        let identity = Identity::from_seed(Secret32::from_array(&mut [7; 32]));
        let key = Key { principal: identity.principal(), socket };
        let agent = thread::spawn(move || {
            let (mut client, _) = listener.accept().expect("a client");
            let mut length = [0; 4];
            client.read_exact(&mut length).expect("a length");
            let mut request = vec![0; u32::from_be_bytes(length) as usize];
            client.read_exact(&mut request).expect("a request");
            let head =
                [&[SIGN_REQUEST][..], &string(&[string(ALGORITHM), string(identity.principal().as_bytes())].concat())];
            let rest = request.strip_prefix(&head.concat()[..]).expect("for this key");
            client.write_all(&string(&answer(&identity, &rest[4..rest.len() - 4]))).expect("answered");
        });
        let signature = key.signature(b"message");
        agent.join().expect("ended");
        signature
    }

    fn signed(signature: &[u8]) -> Vec<u8> {
        [&[SIGN_RESPONSE][..], &string(&[string(ALGORITHM), string(signature)].concat())].concat()
    }

    #[test]
    fn an_agent_signs_what_it_is_given() {
        let signature = asked(|identity, message| signed(&identity.sign(message))).expect("signed");
        assert_eq!(signature, Identity::from_seed(Secret32::from_array(&mut [7; 32])).sign(b"message"));
    }

    #[test]
    fn only_whole_keys_in_the_list_count() {
        let strings = ["first", "ann", "second", ""].map(|text| string(text.as_bytes())).concat();
        let answer = [&[LIST_RESPONSE, 0, 0, 0, 2][..], &strings].concat();
        assert!(is_listed(&answer, b"first") && is_listed(&answer, b"second") && !is_listed(&answer, b"ann"));
        assert!((0..answer.len() - 4).all(|length| !is_listed(&answer[..length], b"second")));
    }

    #[test]
    fn refusals_and_wrong_signatures_are_explained() {
        for answer in [vec![5], vec![], signed(&[1; 64]), signed(&[1; 63])] {
            let error = asked(move |_, _| answer).expect_err("none").to_string();
            assert!(error.contains("ssh-add -L"), "{error}");
        }
        let error = asked(|_, _| vec![0; 4096]).expect_err("none").to_string();
        assert!(error.contains("too long"), "{error}");
    }
}
