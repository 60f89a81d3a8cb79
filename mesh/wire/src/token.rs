//! Signed tokens (JWT), and their verification for a trusted issuer and a rule.
//!
//! Guarantees: [`Verifier::verify`] is a pure function, and the only source of [`Claims`]. The key decides the algorithm,
//! which is asymmetric. Keys and addresses in a token's header are ignored. No error contains the token's signature, and
//! only a token with a valid signature gets an error about its claims.

mod claims;
mod error;
mod jwk;
mod jws;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use claims::Claims;
pub use error::{TokenError, clip};
pub use jwk::{JsonWebKey, KeySetError, read_key_set};
pub use jws::{FormError, Token};

use crate::body::{Issuer, IssuerKeys, KeyAddress, TokenRule};
use crate::time::{Millis, WallTime};

/// Time for which fetched keys are used if no later fetch succeeds, except for enrolled machines.
pub const KEYS_LIFETIME: Millis = Millis::seconds(24 * 3600);

/// The keys that one custodian or gateway has fetched.
pub type KeysByAddress = BTreeMap<KeyAddress, Arc<FetchedKeys>>;

/// The result of one fetch of an issuer's keys.
#[derive(Debug)]
pub struct FetchedKeys {
    keys: Vec<JsonWebKey>,
    at: WallTime,
    has_missed: AtomicBool,
}

impl FetchedKeys {
    pub fn new(keys: Vec<JsonWebKey>, at: WallTime) -> Self {
        Self { keys, at, has_missed: AtomicBool::new(false) }
    }

    /// Returns the keys, and the time of their fetch.
    pub fn content(&self) -> (&[JsonWebKey], WallTime) {
        (&self.keys, self.at)
    }

    /// Returns true if a token named an unknown key, or found the keys too old. They should then be fetched again.
    pub fn has_missed(&self) -> bool {
        self.has_missed.load(Ordering::Relaxed)
    }
}

/// What a custodian or gateway knows when it verifies a token.
#[derive(Debug, Clone, Copy)]
pub struct Verifier<'v> {
    /// The trusted issuer with the name in the rule, if there is one.
    pub issuer: Option<&'v Issuer>,
    pub fetched: &'v KeysByAddress,
    /// The maximum age of fetched keys, if there is one.
    pub keys_last: Option<Millis>,
    pub now: WallTime,
    /// The maximum difference from the issuer's clock.
    pub tolerance: Millis,
}

impl Verifier<'_> {
    /// Returns the claims of a token that matches a rule, is for `audience`, and was issued at most `max_age` ago.
    pub fn verify(
        &self,
        rule: &TokenRule,
        token: &[u8],
        audience: &str,
        max_age: Millis,
    ) -> Result<Claims, TokenError> {
        let token = Token::parse(token)?;
        token.check_algorithm()?;
        let issuer = self.issuer.filter(|issuer| issuer.name == rule.issuer);
        let issuer = issuer.ok_or_else(|| TokenError::Untrusted { issuer: rule.issuer.clone() })?;
        self.verify_signature(issuer, &token)?;
        let claims = Claims::of(&token)?;
        claims.expect("iss", &issuer.iss)?;
        claims.expect_audience(audience)?;
        claims.expect_time(self.now, self.tolerance, max_age)?;
        rule.claims.iter().try_for_each(|(claim, value)| claims.expect(claim, value))?;
        Ok(claims)
    }

    fn verify_signature(&self, issuer: &Issuer, token: &Token<'_>) -> Result<(), TokenError> {
        let no_keys = || TokenError::NoKeys { issuer: issuer.name.clone() };
        let fetched = match &issuer.keys {
            IssuerKeys::Endorsed(keys) => return verify_with(keys, issuer, token),
            IssuerKeys::Published(address) => self.fetched.get(address).ok_or_else(no_keys)?,
        };
        let is_current = self.keys_last.is_none_or(|age| self.now.distance(fetched.at) < age);
        let result = if is_current { verify_with(&fetched.keys, issuer, token) } else { Err(no_keys()) };
        if result.as_ref().is_err_and(TokenError::is_temporary) {
            fetched.has_missed.store(true, Ordering::Relaxed);
        }
        result
    }
}

fn verify_with(keys: &[JsonWebKey], issuer: &Issuer, token: &Token<'_>) -> Result<(), TokenError> {
    if keys.iter().any(|key| key.has_signed(token)) {
        return Ok(());
    }
    Err(match token.key.as_ref().filter(|kid| keys.iter().all(|key| key.kid != **kid)) {
        Some(kid) => TokenError::UnknownKey {
            issuer: issuer.name.clone(),
            kid: clip(kid),
            is_fetched: issuer.address().is_some(),
        },
        None => TokenError::Signature { issuer: issuer.name.clone() },
    })
}

#[cfg(test)]
mod tests;
