//! The parts of JOSE that clevis uses: keys on P-256 (RFC 7518), their thumbprints (RFC 7638) and signatures (RFC 7515).
//!
//! The JSON has the members and the order that the program `jose` writes. So one key always has the same text.

use aws_lc_rs::digest::{self, Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use data_encoding::BASE64URL_NOPAD;
use p256::ecdsa::signature::Signer as _;
use p256::ecdsa::{Signature, SigningKey};
use p256::elliptic_curve::sec1::ToEncodedPoint as _;
use p256::{EncodedPoint, FieldBytes, PublicKey};
use serde::Deserialize;

/// The header of an advertisement's signature.
const HEADER: &str = r#"{"alg":"ES256","cty":"jwk-set+json"}"#;

/// A compressed point.
pub(crate) type Point = [u8; 33];

/// A public key, or a point that a client exchanges. It is on P-256 and not the identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Jwk(PublicKey);

/// The purpose of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyUse {
    Verify,
    Exchange,
}

/// The reason why a client's point cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwkError {
    #[error("the body is not a JSON Web Key with `kty`, `crv`, `x` and `y`")]
    Syntax,
    #[error("the key must have the type EC, the curve P-256, and the algorithm ECMR or none")]
    Kind,
    #[error("`x` and `y` are not a point on P-256")]
    Point,
}

/// The members of a key that matter here.
#[derive(Deserialize)]
struct Members {
    kty: String,
    crv: String,
    x: String,
    y: String,
    alg: Option<String>,
}

impl Jwk {
    /// Parses a point that a client wants to exchange.
    pub(crate) fn from_json(json: &[u8]) -> Result<Self, JwkError> {
        let members: Members = serde_json::from_slice(json).map_err(|_| JwkError::Syntax)?;
        if members.kty != "EC" || members.crv != "P-256" || members.alg.is_some_and(|algorithm| algorithm != "ECMR") {
            return Err(JwkError::Kind);
        }
        let coordinate = |text: &str| -> Option<FieldBytes> {
            let bytes: [u8; 32] = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?.try_into().ok()?;
            Some(bytes.into())
        };
        let (x, y) = coordinate(&members.x).zip(coordinate(&members.y)).ok_or(JwkError::Point)?;
        let point = EncodedPoint::from_affine_coordinates(&x, &y, false);
        PublicKey::try_from(&point).map(Self).map_err(|_| JwkError::Point)
    }

    /// Parses a compressed point.
    pub(crate) fn from_point(point: &Point) -> Option<Self> {
        PublicKey::from_sec1_bytes(point).ok().map(Self)
    }

    /// Returns the compressed point.
    pub(crate) fn point(self) -> Point {
        let mut point = [0; 33];
        point.copy_from_slice(self.0.to_encoded_point(true).as_bytes());
        point
    }

    /// Returns the key in JSON.
    pub(crate) fn to_json(self, key_use: KeyUse) -> String {
        let (algorithm, operation) = match key_use {
            KeyUse::Verify => ("ES256", "verify"),
            KeyUse::Exchange => ("ECMR", "deriveKey"),
        };
        let (x, y) = self.coordinates();
        format!(r#"{{"alg":"{algorithm}","crv":"P-256","key_ops":["{operation}"],"kty":"EC","x":"{x}","y":"{y}"}}"#)
    }

    fn coordinates(self) -> (String, String) {
        let point = self.0.to_encoded_point(false);
        // The first byte is the format.
        let (x, y) = point.as_bytes()[1..].split_at(32);
        (BASE64URL_NOPAD.encode(x), BASE64URL_NOPAD.encode(y))
    }
}

impl From<PublicKey> for Jwk {
    fn from(key: PublicKey) -> Self {
        Self(key)
    }
}

/// The thumbprint of a public key. URLs name keys by it.
#[derive(Debug, Clone)]
pub(crate) struct Thumbprint {
    algorithm: &'static Algorithm,
    hash: Vec<u8>,
}

impl Thumbprint {
    /// Parses a thumbprint with SHA-256, or with SHA-1 as in bindings by old versions of clevis.
    pub fn parse(text: &str) -> Option<Self> {
        let hash = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?;
        let algorithm =
            [&SHA256, &SHA1_FOR_LEGACY_USE_ONLY].into_iter().find(|known| known.output_len == hash.len())?;
        Some(Self { algorithm, hash })
    }

    /// Returns true if the key has this thumbprint.
    pub(crate) fn is_of(&self, key: Jwk) -> bool {
        let (x, y) = key.coordinates();
        self.is_hash_of(&format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#))
    }

    /// Hashes a key's required members, in the order of their names.
    fn is_hash_of(&self, members: &str) -> bool {
        digest::digest(self.algorithm, members.as_bytes()).as_ref() == self.hash
    }
}

/// Signs a set of keys. The same key and set always have the same signature.
pub fn sign(keys: &str, signer: &SigningKey) -> String {
    let (header, payload) = (BASE64URL_NOPAD.encode(HEADER.as_bytes()), BASE64URL_NOPAD.encode(keys.as_bytes()));
    let signature: Signature = signer.sign(format!("{header}.{payload}").as_bytes());
    let signature = BASE64URL_NOPAD.encode(&signature.to_bytes());
    format!(r#"{{"payload":"{payload}","protected":"{header}","signature":"{signature}"}}"#)
}

#[cfg(test)]
pub mod tests;
