//! Public keys as JSON Web Keys (RFC 7517), and the verification of the tokens that they signed.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use data_encoding::BASE64URL_NOPAD;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::jws::Token;
use crate::limits;
use crate::text;

/// The relevant fields of a JSON Web Key. Statements contain them in this order.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct JsonWebKey {
    #[n(0)]
    kty: String,
    #[serde(default)]
    #[n(1)]
    pub kid: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[n(2)]
    crv: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[n(3)]
    x: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[n(4)]
    y: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[n(5)]
    n: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[n(6)]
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
    pub fn has_signed(&self, token: &Token<'_>) -> bool {
        let is_named = token.key.as_ref().is_none_or(|kid| *kid == self.kid);
        is_named && self.verifier().is_some_and(|key| key.has_signed(token))
    }

    /// Writes the numbers as RFC 7518 demands. Some issuers pad their base64, or add a zero byte for the sign.
    fn normalised(mut self) -> Self {
        let size = if self.crv == "P-384" { 48 } else { 32 };
        for (text, size) in [(&mut self.n, 0), (&mut self.e, 0), (&mut self.x, size), (&mut self.y, size)] {
            if let Some(bytes) = text::from_base64(text).filter(|bytes| !bytes.is_empty()) {
                let digits = without_zeros(&bytes);
                *text = BASE64URL_NOPAD.encode(&[&vec![0; usize::saturating_sub(size, digits.len())], digits].concat());
            }
        }
        self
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
                // Earlier versions endorsed keys with leading zeros.
                let [n, e] = [n, e].map(|number| without_zeros(&number).to_vec());
                fits.then_some(Verifier::Rsa(RsaPublicKeyComponents { n, e }))
            }
            _ => None,
        }
    }
}

fn without_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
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

/// The reason why a text is not a usable JSON Web Key Set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("it is not a JSON Web Key Set, which has a list `keys`")]
    Malformed,
    #[error("it is a discovery document; use the address in its field `jwks_uri`")]
    Discovery,
    #[error("it has more than {} keys", limits::ISSUER_KEYS)]
    TooMany,
}

/// Returns the usable keys for signatures in a JSON Web Key Set. There can be none.
pub fn read_key_set(json: &[u8]) -> Result<Vec<JsonWebKey>, KeySetError> {
    let set: serde_json::Value = serde_json::from_slice(json).map_err(|_| KeySetError::Malformed)?;
    let other = if set["jwks_uri"].is_string() { KeySetError::Discovery } else { KeySetError::Malformed };
    let signing = set["keys"].as_array().ok_or(other)?.iter().filter(|key| key["use"].is_null() || key["use"] == "sig");
    // Keys of other types may have other fields.
    let keys: Vec<_> = signing
        .filter_map(|key| JsonWebKey::deserialize(key).ok())
        .map(JsonWebKey::normalised)
        .filter(JsonWebKey::is_usable)
        .collect();
    if keys.len() > limits::ISSUER_KEYS { Err(KeySetError::TooMany) } else { Ok(keys) }
}
