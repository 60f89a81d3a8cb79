//! Signed tokens: JSON Web Signatures in compact form (RFC 7515).
//!
//! Guarantees: the parts are strict base64url, and a header that requires an extension (`crit`) is refused. The caller
//! chooses the algorithm for a key, never the token.

use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::error::{EvidenceError, clip};

/// Maximum length of a token in bytes. Real ones have about 1,500.
pub(super) const TOKEN_LIMIT: usize = 8 * 1024;

/// A token whose signature is not verified yet.
pub(super) struct Token<'t> {
    /// The algorithm that its header names.
    pub(super) algorithm: String,
    /// The id of the key that its header names.
    pub(super) key: Option<String>,
    /// The signed bytes.
    pub(super) message: &'t [u8],
    pub(super) signature: Vec<u8>,
    claims: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

impl<'t> Token<'t> {
    /// Splits a token into its parts.
    pub(super) fn parse(token: &'t [u8]) -> Result<Self, EvidenceError> {
        Self::parse_within(token, TOKEN_LIMIT)
    }

    /// Like [`Token::parse`], for a token of at most `limit` bytes.
    pub(super) fn parse_within(token: &'t [u8], limit: usize) -> Result<Self, EvidenceError> {
        if token.len() > limit {
            return Err(EvidenceError::TooLarge { size: token.len(), limit });
        }
        let malformed = |part| move |_| EvidenceError::Malformed { part };
        let parts: Vec<&[u8]> = token.split(|byte| *byte == b'.').collect();
        let [header, claims, signature] = parts.as_slice() else {
            return Err(EvidenceError::Malformed { part: "the token" });
        };
        let header = BASE64URL_NOPAD.decode(header).map_err(malformed("the token's header"))?;
        let header: Header =
            serde_json::from_slice(&header).map_err(|_| EvidenceError::Malformed { part: "the token's header" })?;
        if header.crit.is_some() {
            return Err(EvidenceError::Unexpected { part: "crit" });
        }
        Ok(Self {
            algorithm: header.alg,
            key: header.kid,
            message: &token[..token.len() - signature.len() - 1],
            claims: BASE64URL_NOPAD.decode(claims).map_err(malformed("the token's claims"))?,
            signature: BASE64URL_NOPAD.decode(signature).map_err(malformed("the token's signature"))?,
        })
    }

    /// Returns the claims. Call this only after verifying the signature.
    pub(super) fn claims<T: DeserializeOwned>(&self) -> Result<T, EvidenceError> {
        serde_json::from_slice(&self.claims).map_err(|error| EvidenceError::Fields(clip(&error.to_string())))
    }
}
