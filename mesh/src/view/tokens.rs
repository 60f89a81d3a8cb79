//! Verifies OIDC tokens with a tenant's issuers and the keys that this node fetched.

use keymesh_wire::body::TokenRule;
use keymesh_wire::token::{Claims, KEYS_LIFETIME, TokenError, Verifier};

use super::{TenantView, View};
use crate::evidence::EvidenceExpectation;
use crate::evidence::fleet::MAX_AGE;

impl View {
    /// Returns the claims of a machine's token that matches a rule. After a [temporary](TokenError::is_temporary) error, the node
    /// fetches the issuer's keys again.
    ///
    /// Enrolled machines have to boot while the issuer is unreachable, so fetched keys expire only for new ones.
    pub(crate) fn verify_token(
        &self,
        tenant: &TenantView,
        rule: &TokenRule,
        token: &[u8],
        expected: &EvidenceExpectation,
    ) -> Result<Claims, TokenError> {
        let (issuer, keys_last) =
            (tenant.tenant().issuer(&rule.issuer), (!expected.is_enrolled).then_some(KEYS_LIFETIME));
        let (fetched, now, tolerance) = (&*self.issuer_keys, expected.now, self.clock_tolerance);
        Verifier { issuer: issuer.as_ref(), fetched, keys_last, now, tolerance }.verify(
            rule,
            token,
            &expected.challenge.audience(),
            MAX_AGE,
        )
    }
}
