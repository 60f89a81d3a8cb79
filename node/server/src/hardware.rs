//! The key of a hardware term in a PKCS#11 token next to this node. A preview.
//!
//! The node keeps one session, because opening one takes up to a second with some tokens. It reopens a lost session once. A
//! PIN that the token rejected is not tried again ([`crate::node_key::rejected_pins`]), and after any other failure the node
//! waits before its next attempt. Calls into the module block, so they run on threads for blocking work, one at a time.

pub mod token;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::passphrase_input::without_line_end;
use keymesh_custody::hardware::{TermKey, TermQuestion, TermValue};
use tokio::sync::Semaphore;

use self::token::OpenKey;
use crate::config::{Config, HardwareKey};
use crate::node_key::rejected_pins::try_pin;
use crate::node_key::{NodeKeyError, TokenError, TokenKey};

/// Maximum number of questions that wait for the token.
const MAX_WAITING: usize = 64;
/// Time limit for an answer, like that for partials.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between a failure and the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A key in a token.
#[derive(Debug)]
pub struct Hardware {
    place: HardwareKey,
    /// The list of rejected PINs is next to this file, which need not exist.
    file: PathBuf,
    token: Mutex<Token>,
    waiting: Arc<Semaphore>,
    /// The reason why the last question got no answer.
    trouble: Mutex<Option<String>>,
}

/// The session, if it is open, and the last failure.
#[derive(Debug, Default)]
struct Token {
    key: Option<OpenKey>,
    failed: Option<(Instant, String)>,
}

impl Hardware {
    /// Prepares the use of the key that the configuration names, if there is one. The token may be missing.
    pub fn new(config: &Config) -> Option<Arc<Self>> {
        let place = config.hardware.clone()?;
        Some(Arc::new(Self {
            place,
            file: file_of_pins(&config.key_file),
            token: Mutex::default(),
            waiting: Arc::new(Semaphore::new(MAX_WAITING)),
            trouble: Mutex::default(),
        }))
    }

    /// Lets the token compute a value.
    ///
    /// # Errors
    /// The reason, for operators.
    pub async fn answer(self: &Arc<Self>, question: TermQuestion) -> Result<TermValue, String> {
        let answer = self.ask(question).await;
        *lock(&self.trouble) = answer.as_ref().err().cloned();
        answer
    }

    /// Returns why the token computes nothing at the moment.
    pub(crate) fn trouble(&self) -> Option<String> {
        lock(&self.trouble).clone()
    }

    async fn ask(self: &Arc<Self>, question: TermQuestion) -> Result<TermValue, String> {
        let token = &self.place.key.token;
        let Ok(permit) = self.waiting.clone().try_acquire_owned() else {
            return Err(format!("too many requests wait for token {token}"));
        };
        let this = self.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            this.answer_now(&question)
        });
        match tokio::time::timeout(TIMEOUT, asked).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(format!("the module of token {token} failed; see this node's log")),
            Err(_) => Err(format!("token {token} does not answer; check its connection")),
        }
    }

    fn answer_now(&self, question: &TermQuestion) -> Result<TermValue, String> {
        let mut token = lock(&self.token);
        if let Some((_, why)) = token.failed.as_ref().filter(|(at, _)| at.elapsed() < RETRY_DELAY) {
            return Err(why.clone());
        }
        let answer = self.try_answer(&mut token.key, question);
        let answer = answer.map_err(|error| error.to_string());
        if let Err(why) = &answer {
            // The next attempt begins with a new session.
            token.key.take().into_iter().for_each(OpenKey::close);
            token.failed = Some((Instant::now(), why.clone()));
        } else {
            token.failed = None;
        }
        answer
    }

    fn try_answer(&self, key: &mut Option<OpenKey>, question: &TermQuestion) -> Result<TermValue, NodeKeyError> {
        let place = &self.place.key;
        if let Some(known) = key {
            match known.answer(place, question) {
                // Some modules lose the connection when idle, and find it again only after they were closed.
                Err(TokenError::Lost { .. }) => key.take().into_iter().for_each(OpenKey::close),
                answered => return Ok(answered?),
            }
        }
        Ok(key.insert(self.open()?).answer(place, question)?)
    }

    fn open(&self) -> Result<OpenKey, NodeKeyError> {
        log_in(&self.place, &self.file, OpenKey::open)
    }
}

/// Returns the public key of the pair in the token, and generates the pair if there is none. Also returns true in that case.
/// `key_file` is the node's.
///
/// # Errors
/// [`NodeKeyError`]. The PIN is tried once.
pub fn public_key(place: &HardwareKey, key_file: &Path) -> Result<(TermKey, bool), NodeKeyError> {
    log_in(place, &file_of_pins(key_file), token::public_key)
}

/// Returns the path next to which the rejected PINs are listed. The token of the node's own key file has another list.
fn file_of_pins(key_file: &Path) -> PathBuf {
    let mut file = OsString::from(key_file);
    file.push(".hardware");
    file.into()
}

/// Reads the PIN and lets `act` use it, unless the token has rejected it before.
fn log_in<T>(
    place: &HardwareKey,
    file: &Path,
    act: impl FnOnce(&TokenKey, &[u8]) -> Result<T, TokenError>,
) -> Result<T, NodeKeyError> {
    let HardwareKey { key, pin: from } = place;
    let pin = from.read()?;
    let pin = without_line_end(pin.expose_secret());
    if pin.is_empty() {
        return Err(NodeKeyError::NoPassphrase { from: from.clone() });
    }
    try_pin(file, &key.token, pin, from, |pin| act(key, pin))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use keymesh_client::system::randomness;
    use keymesh_custody::hardware::SoftwareKey;
    use keymesh_wire::ids::MeshId;

    use super::*;
    use crate::config::Addresses;
    use crate::node_key::SecretSource;

    #[tokio::test]
    async fn a_missing_module_is_reported_and_not_loaded_again_at_once() {
        let folder = tempfile::tempdir().expect("a folder");
        let pin = folder.path().join("pin");
        crate::keyfile::create_with(&pin, b"1234\n").expect("written");
        let address = "127.0.0.1:1".parse().expect("an address");
        let (zone, listen) = ("own/a".parse().expect("a zone"), Addresses { mesh: address, door: address });
        let mut config = Config::new(folder.path(), MeshId::from_bytes([1; 32]), "c1".to_owned(), zone, listen);
        assert!(Hardware::new(&config).is_none());
        let key = TokenKey { module: folder.path().join("none.so"), token: "hsm".to_owned(), key: "bank".to_owned() };
        config.hardware = Some(HardwareKey { key, pin: SecretSource::File(pin.clone()) });
        let hardware = Hardware::new(&config).expect("configured");
        let (question, _) = SoftwareKey::generate(&mut randomness()).public().test(&mut randomness());
        let why = hardware.answer(question.clone()).await.expect_err("no module");
        assert!(why.contains("none.so"), "{why}");
        assert_eq!(hardware.trouble(), Some(why.clone()));
        std::fs::remove_file(pin).expect("removed");
        // The failure stays recent, however slow this machine is.
        if let Some((at, _)) = &mut lock(&hardware.token).failed {
            *at = Instant::now() + RETRY_DELAY;
        }
        assert_eq!(hardware.answer(question).await.expect_err("too early"), why);
    }
}
