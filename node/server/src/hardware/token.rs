//! A P-256 key pair in a PKCS#11 token. The private key can compute ECDH, and never leaves the token.

use std::fmt;

use cryptoki::context::Pkcs11;
use cryptoki::error::Error;
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::elliptic_curve::{EcKdf, Ecdh1DeriveParams};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use keymesh_custody::hardware::{TermKey, TermQuestion, TermValue};
use keymesh_wire::secret::SecretBytes;

use crate::node_key::{TokenError, TokenKey};

/// The object identifier of P-256, in DER.
const P256: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

/// A private key with an open session.
pub(crate) struct OpenKey {
    session: Session,
    key: ObjectHandle,
    context: Pkcs11,
}

impl OpenKey {
    /// Opens a session. The PIN is tried once.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn open(place: &TokenKey, pin: &[u8]) -> Result<Self, TokenError> {
        let (context, _) = place.load_module()?;
        match find_private(place, &context, pin) {
            Ok((session, key)) => Ok(Self { session, key, context }),
            Err(error) => {
                close(context);
                Err(error)
            }
        }
    }

    /// Lets the token compute a value.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn answer(&self, place: &TokenKey, question: &TermQuestion) -> Result<TermValue, TokenError> {
        let template = [
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::GENERIC_SECRET),
            Attribute::ValueLen(32.into()),
            Attribute::Token(false),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Sign(true),
        ];
        let ecdh = Mechanism::Ecdh1Derive(Ecdh1DeriveParams::new(EcKdf::null(), &question.point));
        let shared = self.session.derive_key(&ecdh, self.key, &template);
        let shared = shared.map_err(|error| place.failed("compute ECDH on P-256", &error))?;
        let mac = self.session.sign(&Mechanism::Sha256Hmac, shared, &question.context);
        // It ends with the session in any case.
        let _ = self.session.destroy_object(shared);
        let failed = |error: &Error| place.failed("compute an HMAC under a key from ECDH", error);
        let mac = SecretBytes::from_vec(mac.map_err(|error| failed(&error))?);
        TermValue::from_bytes(mac.expose_secret()).ok_or_else(|| failed(&Error::InvalidValue))
    }

    /// Closes the session and the module, so that the next one finds a token that was disconnected.
    pub fn close(self) {
        drop(self.session);
        close(self.context);
    }
}

impl fmt::Debug for OpenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OpenKey")
    }
}

fn find_private(place: &TokenKey, context: &Pkcs11, pin: &[u8]) -> Result<(Session, ObjectHandle), TokenError> {
    let session = place.open_session(context, pin)?;
    match place.find_key(&session, ObjectClass::PRIVATE_KEY)? {
        Some(key) => Ok((session, key)),
        None => Err(TokenError::NoPrivateKey { token: place.token.clone(), key: place.key.clone() }),
    }
}

fn close(context: Pkcs11) {
    // There is nothing left to do if this fails.
    let _ = context.finalize();
}

/// Returns the public key of the pair, and generates the pair if the token has none. Also returns true in that case.
///
/// # Errors
/// [`TokenError`]. The PIN is tried once.
pub fn public_key(place: &TokenKey, pin: &[u8]) -> Result<(TermKey, bool), TokenError> {
    let (context, _) = place.load_module()?;
    let public = read_or_generate(place, &context, pin);
    close(context);
    public
}

fn read_or_generate(place: &TokenKey, context: &Pkcs11, pin: &[u8]) -> Result<(TermKey, bool), TokenError> {
    let session = place.open_session(context, pin)?;
    let has_private = place.find_key(&session, ObjectClass::PRIVATE_KEY)?.is_some();
    let public = match place.find_key(&session, ObjectClass::PUBLIC_KEY)? {
        Some(public) => public,
        None if has_private => {
            return Err(TokenError::NoPublicKey { token: place.token.clone(), key: place.key.clone() });
        }
        None => generate(place, &session)?,
    };
    let unreadable = |error: &Error| place.failed("return the public key", error);
    let attributes = session.get_attributes(public, &[AttributeType::EcPoint]).map_err(|error| unreadable(&error))?;
    let point = attributes.iter().find_map(|attribute| match attribute {
        Attribute::EcPoint(point) => Some(point.as_slice()),
        _ => None,
    });
    let point = point.ok_or_else(|| unreadable(&Error::InvalidValue))?;
    // Most tokens return the point as an octet string in DER.
    let point = point.strip_prefix(&[0x04, 65]).filter(|point| point.len() == 65).unwrap_or(point);
    let key = TermKey::from_bytes(point).map_err(|_| unreadable(&Error::InvalidValue))?;
    Ok((key, !has_private))
}

fn generate(place: &TokenKey, session: &Session) -> Result<ObjectHandle, TokenError> {
    let public = [place.label(), Attribute::Token(true), Attribute::EcParams(P256.to_vec())];
    let private = [
        place.label(),
        Attribute::Token(true),
        Attribute::Private(true),
        Attribute::Sensitive(true),
        Attribute::Extractable(false),
        Attribute::Derive(true),
    ];
    let generated = session.generate_key_pair(&Mechanism::EccKeyPairGen, &public, &private);
    generated.map(|(public, _)| public).map_err(|error| {
        place.failed("generate a key pair (create one for ECDH on P-256 with the vendor's tool)", &error)
    })
}
