//! A key in a PKCS#11 token, such as an HSM.
//!
//! For a node's key file, the only operation is HMAC-SHA-256 under a secret key, which all common tokens support. The module
//! is loaded at run time, and closed after each use, so no idle session can expire while a node runs. [`crate::hardware`]
//! uses private keys in the same way of access.

use std::path::PathBuf;

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};
use cryptoki::types::AuthPin;
use keymesh_wire::secret::{Secret32, SecretBytes};
use serde::{Deserialize, Serialize};

use super::protection::MissingKey;

/// The location of a key in a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenKey {
    /// The library of the token's vendor.
    pub module: PathBuf,
    /// The token's label.
    pub token: String,
    /// The key's label.
    pub key: String,
}

/// An error of a PKCS#11 token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot use the PKCS#11 module {module}: {what}; check its path and configuration")]
    Module { module: PathBuf, what: String },
    #[error(
        "no PKCS#11 token is called {token} (found: {found}); connect it, or check the configuration of its module"
    )]
    NoToken { token: String, found: String },
    #[error("several PKCS#11 tokens are called {token}; give each its own label")]
    SameLabel { token: String },
    #[error("token {token} rejected the PIN")]
    PinRejected { token: String },
    #[error("token {token} is locked after too many wrong PINs; unlock it with the vendor's tool")]
    Locked { token: String },
    /// The token would be locked after one more wrong PIN.
    #[error(
        "token {token} would lock after one more wrong PIN, so keymesh does not log in; log in once with the vendor's tool"
    )]
    LastAttempt { token: String },
    #[error(
        "token {token} has no secret key {key}; connect the token that protects this node, or one with a copy of its key"
    )]
    NoKey { token: String, key: String },
    #[error("token {token} has several secret keys called {key}; give each its own label")]
    SameKeys { token: String, key: String },
    /// The key of a hardware term is missing.
    #[error(
        "token {token} has no private key {key}; connect the right token, or create the key with `keymesh node hardware`"
    )]
    NoPrivateKey { token: String, key: String },
    /// Only the private half of a key pair has the right label.
    #[error("token {token} has no public key {key} next to the private one; export it with the vendor's tool")]
    NoPublicKey { token: String, key: String },
    /// The connection to the token was lost.
    #[error("token {token} does not answer ({what}); check its connection and the service of its vendor")]
    Lost { token: String, what: String },
    #[error("token {token} cannot {doing}: {what}")]
    Failed { token: String, doing: &'static str, what: String },
}

impl TokenKey {
    /// Returns the HMAC-SHA-256 of `message` under this key.
    ///
    /// # Errors
    /// [`TokenError`]. A PIN is tried once.
    pub(crate) fn mac(&self, pin: &[u8], message: &[u8], if_missing: MissingKey) -> Result<Secret32, TokenError> {
        match self.try_mac(pin, message, if_missing) {
            // Some modules lose the connection when idle, and find it again only after they were closed.
            Err(TokenError::Lost { .. }) => self.try_mac(pin, message, if_missing),
            done => done,
        }
    }

    /// Loads the module. Also returns true if another part of this process uses it.
    pub(crate) fn load_module(&self) -> Result<(Pkcs11, bool), TokenError> {
        let unusable = |error: Error| TokenError::Module { module: self.module.clone(), what: text(&error) };
        let context = Pkcs11::new(&self.module).map_err(unusable)?;
        match context.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
            Ok(()) => Ok((context, false)),
            Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => Ok((context, true)),
            Err(error) => Err(unusable(error)),
        }
    }

    /// Logs in to the token. A PIN is tried once.
    pub(crate) fn open_session(&self, context: &Pkcs11, pin: &[u8]) -> Result<Session, TokenError> {
        let slot = self.find_token(context)?;
        // Some tokens refuse sessions that are read-only.
        let session = context.open_rw_session(slot).map_err(|error| self.failed("open a session", &error))?;
        self.log_in(&session, pin)?;
        Ok(session)
    }

    fn try_mac(&self, pin: &[u8], message: &[u8], if_missing: MissingKey) -> Result<Secret32, TokenError> {
        let (context, is_shared) = self.load_module()?;
        let result = self.mac_in(&context, pin, message, if_missing);
        if !is_shared || matches!(result, Err(TokenError::Lost { .. })) {
            // The result is known already, so an error here changes nothing.
            let _ = context.finalize();
        }
        result
    }

    fn mac_in(
        &self,
        context: &Pkcs11,
        pin: &[u8],
        message: &[u8],
        if_missing: MissingKey,
    ) -> Result<Secret32, TokenError> {
        let session = self.open_session(context, pin)?;
        let key = match self.find_key(&session, ObjectClass::SECRET_KEY)? {
            Some(key) => key,
            None if if_missing == MissingKey::Generate => self.generate(&session)?,
            None => return Err(TokenError::NoKey { token: self.token.clone(), key: self.key.clone() }),
        };
        let mac = session.sign(&Mechanism::Sha256Hmac, key, message);
        let mac = SecretBytes::from_vec(mac.map_err(|error| self.failed("compute an HMAC", &error))?);
        Secret32::from_secret_bytes(&mac).ok_or_else(|| TokenError::Failed {
            token: self.token.clone(),
            doing: "compute an HMAC",
            what: format!("the result has {} bytes instead of 32", mac.len()),
        })
    }

    fn find_token(&self, context: &Pkcs11) -> Result<Slot, TokenError> {
        let slots = context.get_slots_with_token().map_err(|error| self.failed("be found", &error))?;
        let with_info = slots.into_iter().filter_map(|slot| Some((slot, context.get_token_info(slot).ok()?)));
        let tokens: Vec<(Slot, TokenInfo)> = with_info.collect();
        let mut named = tokens.iter().filter(|(_, info)| info.label().trim() == self.token);
        let token = self.token.clone();
        match (named.next(), named.next()) {
            (Some((_, info)), None) if info.user_pin_locked() => Err(TokenError::Locked { token }),
            (Some((_, info)), None) if info.user_pin_final_try() => Err(TokenError::LastAttempt { token }),
            (Some((slot, _)), None) => Ok(*slot),
            (Some(_), Some(_)) => Err(TokenError::SameLabel { token }),
            (None, _) => {
                let labels = tokens.iter().map(|(_, info)| info.label().trim()).filter(|label| !label.is_empty());
                let found = labels.collect::<Vec<_>>().join(", ");
                Err(TokenError::NoToken { token, found: if found.is_empty() { "none".to_owned() } else { found } })
            }
        }
    }

    fn log_in(&self, session: &Session, pin: &[u8]) -> Result<(), TokenError> {
        let token = self.token.clone();
        let Ok(pin) = std::str::from_utf8(pin) else {
            return Err(TokenError::Failed { token, doing: "log in", what: "the PIN is not text".to_owned() });
        };
        match session.login(UserType::User, Some(&AuthPin::new(pin.into()))) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
            Err(Error::Pkcs11(RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange, _)) => {
                Err(TokenError::PinRejected { token })
            }
            Err(Error::Pkcs11(RvError::PinLocked, _)) => Err(TokenError::Locked { token }),
            // The token may have counted the attempt, so never treat this as a lost connection, which is tried again.
            Err(error) => Err(TokenError::Failed { token, doing: "log in", what: text(&error) }),
        }
    }

    pub(crate) fn find_key(&self, session: &Session, class: ObjectClass) -> Result<Option<ObjectHandle>, TokenError> {
        let template = [Attribute::Class(class), self.label()];
        let found = session.find_objects(&template).map_err(|error| self.failed("list its keys", &error))?;
        match found[..] {
            [] => Ok(None),
            [key] => Ok(Some(key)),
            _ => Err(TokenError::SameKeys { token: self.token.clone(), key: self.key.clone() }),
        }
    }

    fn generate(&self, session: &Session) -> Result<ObjectHandle, TokenError> {
        let template = [
            self.label(),
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::ValueLen(32.into()),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Sign(true),
        ];
        session.generate_key(&Mechanism::GenericSecretKeyGen, &template).map_err(|error| {
            self.failed("generate a secret key (create one that may sign with the vendor's tool)", &error)
        })
    }

    pub(crate) fn label(&self) -> Attribute {
        Attribute::Label(self.key.clone().into_bytes())
    }

    pub(crate) fn failed(&self, doing: &'static str, error: &Error) -> TokenError {
        let (token, what) = (self.token.clone(), text(error));
        let is_lost = matches!(
            error,
            Error::Pkcs11(
                RvError::SessionHandleInvalid
                    | RvError::SessionClosed
                    | RvError::DeviceError
                    | RvError::DeviceRemoved
                    | RvError::TokenNotPresent
                    | RvError::CryptokiNotInitialized,
                _
            )
        );
        if is_lost { TokenError::Lost { token, what } } else { TokenError::Failed { token, doing, what } }
    }
}

/// Describes an error. The texts of the standard's codes are paragraphs, so use their names instead.
fn text(error: &Error) -> String {
    match error {
        Error::Pkcs11(code, _) => format!("{code:?}"),
        other => other.to_string(),
    }
}
