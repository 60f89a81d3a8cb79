//! Public keys as JSON Web Keys (RFC 7517), and the verification of the tokens that they signed.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use data_encoding::BASE64URL_NOPAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::{EvidenceError, clip};
use super::jws::Token;

/// Maximum length of a person's ID token in bytes. It can list hundreds of groups.
const ID_TOKEN_LIMIT: usize = 128 * 1024;

/// The relevant fields of a JSON Web Key. Statements contain them in this order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct JsonWebKey {
    kty: String,
    #[serde(default)]
    pub(super) kid: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    crv: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    x: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    y: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    n: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    e: String,
}

/// A public key in the form that verifies signatures.
enum Verifier {
    P256(Vec<u8>),
    P384(Vec<u8>),
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
}

impl JsonWebKey {
    /// Returns true if the key has a supported type and size.
    pub fn is_usable(&self) -> bool {
        self.verifier().is_some()
    }

    /// Returns true if this key signed a token with its own algorithm, and the token names no other key.
    pub(super) fn has_signed(&self, token: &Token<'_>) -> bool {
        let is_named = token.key.as_ref().is_none_or(|kid| *kid == self.kid);
        is_named && self.verifier().is_some_and(|key| key.has_signed(token))
    }

    fn verifier(&self) -> Option<Verifier> {
        let bytes = |text: &str| BASE64URL_NOPAD.decode(text.as_bytes()).ok();
        // An uncompressed point (SEC 1).
        let point = |size: usize| {
            let (x, y) = (bytes(&self.x)?, bytes(&self.y)?);
            (x.len() == size && y.len() == size).then(|| [&[4], &x[..], &y].concat())
        };
        match (self.kty.as_str(), self.crv.as_str()) {
            ("EC", "P-256") => Some(Verifier::P256(point(32)?)),
            ("EC", "P-384") => Some(Verifier::P384(point(48)?)),
            ("RSA", _) => {
                let (n, e) = (bytes(&self.n)?, bytes(&self.e)?);
                let fits = (256..=1024).contains(&n.len()) && e.len() >= 3;
                fits.then_some(Verifier::Rsa(RsaPublicKeyComponents { n, e }))
            }
            _ => None,
        }
    }
}

impl Verifier {
    fn has_signed(&self, token: &Token<'_>) -> bool {
        match (self, token.algorithm.as_str()) {
            (Self::P256(key), "ES256") => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key).verify(token.message, &token.signature).is_ok()
            }
            (Self::P384(key), "ES384") => {
                UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, key).verify(token.message, &token.signature).is_ok()
            }
            (Self::Rsa(key), "RS256") => {
                key.verify(&RSA_PKCS1_2048_8192_SHA256, token.message, &token.signature).is_ok()
            }
            _ => false,
        }
    }
}

/// Refuses tokens that are signed with another algorithm than ES256, ES384 or RS256.
pub(super) fn check_algorithm(token: &Token<'_>) -> Result<(), EvidenceError> {
    match token.algorithm.as_str() {
        "ES256" | "ES384" | "RS256" => Ok(()),
        other => Err(EvidenceError::Algorithm { name: clip(other) }),
    }
}

/// Returns the claims of a person's ID token that one of these keys signed.
///
/// # Errors
/// [`EvidenceError`] if the token is malformed or none of the keys signed it.
pub fn verified_claims<T: DeserializeOwned>(token: &[u8], keys: &[JsonWebKey]) -> Result<T, EvidenceError> {
    let token = Token::parse_within(token, ID_TOKEN_LIMIT)?;
    check_algorithm(&token)?;
    match keys.iter().any(|key| key.has_signed(&token)) {
        true => token.claims(),
        false => Err(EvidenceError::UnknownKey { trusted: keys.len(), ended: 0 }),
    }
}
