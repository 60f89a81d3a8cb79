//! Issuers of OIDC tokens, and rules for their tokens. [`crate::token`] verifies tokens against both.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{BodyError, EvidenceKind, EvidenceRoot};
use crate::ids::BlobHash;
use crate::printable::{count, printable};
use crate::time::Millis;
use crate::token::JsonWebKey;
use crate::{codec, limits, name};

/// An issuer that a tenant trusts. It is the content of `trust-evidence` for [`EvidenceKind::OidcToken`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Issuer {
    /// The name by which rules refer to it. They cannot use `iss`, because many clusters share one.
    #[n(0)]
    pub name: String,
    /// The exact value of the claim `iss` in its tokens.
    #[n(1)]
    pub iss: String,
    #[n(2)]
    pub keys: IssuerKeys,
}

/// The source of an issuer's public keys.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IssuerKeys {
    /// Admins endorsed the keys themselves.
    #[n(0)]
    Endorsed(#[n(0)] Vec<JsonWebKey>),
    /// Each custodian and gateway fetches them.
    #[n(1)]
    Published(#[n(0)] KeyAddress),
}

/// The place where an issuer publishes its keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct KeyAddress {
    /// The HTTPS address of a JSON Web Key Set.
    #[n(0)]
    pub url: String,
    /// The certificate in DER of the only authority for that server. Without one, those of the system apply.
    #[cbor(n(1), with = "minicbor::bytes")]
    #[serde(default, with = "crate::codec::base64_option")]
    pub authority: Option<Vec<u8>>,
}

impl Issuer {
    /// Reads an issuer from a tenant's trusted files. Returns `None` for other kinds of evidence.
    pub fn from_trusted(kind: EvidenceKind, file: &[u8]) -> Option<Self> {
        (kind == EvidenceKind::OidcToken).then(|| codec::decode(file, limits::ISSUER_BYTES).ok())?
    }

    /// Returns the name in an encoded issuer without decoding its keys.
    pub fn name_in(file: &[u8]) -> Option<&str> {
        let mut decoder = minicbor::Decoder::new(file);
        decoder.array().and_then(|_| decoder.str()).ok()
    }

    /// Returns the content of the statement that trusts it.
    pub fn to_trusted(&self) -> EvidenceRoot {
        EvidenceRoot { kind: EvidenceKind::OidcToken, certificate: codec::encode(self) }
    }

    /// Returns the hash by which `distrust-evidence` names it.
    pub fn fingerprint(&self) -> BlobHash {
        BlobHash::of(&codec::encode(self))
    }

    /// Returns the address of its keys, unless they are endorsed.
    pub fn address(&self) -> Option<&KeyAddress> {
        match &self.keys {
            IssuerKeys::Endorsed(_) => None,
            IssuerKeys::Published(address) => Some(address),
        }
    }

    pub(super) fn check(root: &EvidenceRoot) -> Result<(), BodyError> {
        let invalid = BodyError::Range { field: "issuer", range: "well-formed and at most 32 KiB" };
        let issuer = Self::from_trusted(root.kind, &root.certificate).ok_or(invalid)?;
        if !name::is_valid(&issuer.name) {
            return Err(BodyError::Name);
        }
        claim_text("iss", &issuer.iss)?;
        match &issuer.keys {
            IssuerKeys::Endorsed(keys) if (1..=limits::ISSUER_KEYS).contains(&keys.len()) => Ok(()),
            IssuerKeys::Endorsed(_) => Err(BodyError::List { field: "keys", limit: limits::ISSUER_KEYS }),
            IssuerKeys::Published(address) if address.url.starts_with("https://") => {
                claim_text("address", &address.url)
            }
            IssuerKeys::Published(_) => Err(BodyError::Range { field: "address", range: "an https:// address" }),
        }
    }
}

impl fmt::Display for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "issuer {} ({}, {})", printable(&self.name), printable(&self.iss), self.keys)
    }
}

impl fmt::Display for IssuerKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Endorsed(keys) => f.write_str(&count(keys.len(), "endorsed key")),
            Self::Published(KeyAddress { url, authority }) => {
                write!(
                    f,
                    "keys at {}{}",
                    printable(url),
                    if authority.is_some() { " under its own authority" } else { "" }
                )
            }
        }
    }
}

/// The tokens that a fleet or a client accepts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct TokenRule {
    /// The name of a trusted [`Issuer`].
    #[n(0)]
    pub issuer: String,
    /// Exact values of claims at the top level of the token. Nested claims include AWS's tags, which callers can set.
    #[n(1)]
    pub claims: BTreeMap<String, String>,
}

impl TokenRule {
    /// The claims that identify a workload. A rule needs one, because public issuers sign tokens for all their customers.
    pub(crate) const IDENTIFYING: [&str; 3] = ["sub", "repository_id", "project_id"];

    /// Checks every limit that needs no state.
    pub fn check(&self) -> Result<(), BodyError> {
        if !name::is_valid(&self.issuer) {
            return Err(BodyError::Name);
        }
        if self.claims.len() > limits::RULE_CLAIMS {
            return Err(BodyError::List { field: "claims", limit: limits::RULE_CLAIMS });
        }
        if !Self::IDENTIFYING.iter().any(|claim| self.claims.contains_key(*claim)) {
            return Err(BodyError::Range { field: "one of the claims", range: "sub, repository_id or project_id" });
        }
        self.claims.iter().flat_map(|(claim, value)| [claim, value]).try_for_each(|text| claim_text("claim", text))
    }
}

impl fmt::Display for TokenRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claims: Vec<String> = self.claims.iter().map(|(claim, value)| format!("{claim}={value}")).collect();
        write!(f, "tokens of {} with {}", self.issuer, printable(&claims.join(" and ")))
    }
}

/// The tokens with which a client logs in at its gateways.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct LoginRule {
    #[n(0)]
    pub tokens: TokenRule,
    /// A value that the claim `aud` must contain.
    #[n(1)]
    pub audience: String,
    /// The time after `iat` for which a token is accepted, unless it expires earlier.
    #[n(2)]
    pub max_age: Millis,
}

impl LoginRule {
    /// Checks every limit that needs no state.
    pub fn check(&self) -> Result<(), BodyError> {
        if !(Millis::seconds(60)..=Millis::seconds(366 * 86_400)).contains(&self.max_age) {
            return Err(BodyError::Range { field: "maximum age", range: "1 minute to 366 days" });
        }
        claim_text("audience", &self.audience)?;
        self.tokens.check()
    }
}

impl fmt::Display for LoginRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, for the audience {}, at most {} old", self.tokens, printable(&self.audience), self.max_age)
    }
}

fn claim_text(field: &'static str, text: &str) -> Result<(), BodyError> {
    if text.len() > limits::CLAIM_BYTES {
        return Err(BodyError::Text { field, limit: limits::CLAIM_BYTES });
    }
    if text.is_empty() || text.contains(char::is_control) {
        return Err(BodyError::Range { field, range: "one line of text that is not empty" });
    }
    Ok(())
}
