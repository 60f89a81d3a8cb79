//! Verifies OIDC tokens with a tenant's issuers and the keys that this node fetched.

use keymesh_wire::body::TokenRule;
use keymesh_wire::time::{Millis, WallTime};
use keymesh_wire::token::{Claims, TokenError, Verifier};

use super::{TenantView, View};

impl View {
    /// Returns the claims of a token that matches a rule. After a [temporary](TokenError::is_temporary) error, the node
    /// fetches the issuer's keys again.
    pub(crate) fn verify_token(
        &self,
        tenant: &TenantView,
        rule: &TokenRule,
        token: &[u8],
        audience: &str,
        max_age: Millis,
        now: WallTime,
    ) -> Result<Claims, TokenError> {
        let issuer = tenant.tenant().issuer(&rule.issuer);
        Verifier { issuer: issuer.as_ref(), fetched: &self.issuer_keys, now, tolerance: self.clock_tolerance }
            .verify(rule, token, audience, max_age)
    }
}
