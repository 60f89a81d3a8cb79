//! The issuers of OIDC tokens that a tenant trusts.
//!
//! An issuer replaces the earlier ones with its name, so that keys can change without an outage. Those stay replaced if it is
//! distrusted. Concurrent issuers with one name that differ count as none.
//!
//! Sessions are bound to the issuer's fingerprint, so distrusting a stolen key ends its sessions.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use keymesh_wire::body::{Body, Issuer, LoginRule};
use keymesh_wire::gateway::LoginTerms;
use keymesh_wire::ids::{BlobHash, PrincipalId};

use super::TenantState;
use crate::state::graph::{Graph, Index};

impl TenantState {
    /// Returns the trusted issuer with this name, unless there are several.
    pub fn issuer(&self, name: &str) -> Option<Issuer> {
        let named = self.evidence_roots.values().filter(|(_, file)| Issuer::name_in(file) == Some(name));
        named.filter_map(|(kind, file)| Issuer::from_trusted(*kind, file)).exactly_one().ok()
    }

    /// Returns the terms for the sessions that these gateways certified under a rule.
    pub fn login_terms(&self, rule: &LoginRule, gateways: &[PrincipalId]) -> LoginTerms {
        // The revocation of a forgotten machine no longer names its agent.
        let is_enrolled =
            |gateway: &PrincipalId| self.claim_of(gateway).is_some_and(|claim| !claim.has_ended(self.last_block));
        LoginTerms {
            issuer: self.issuer(&rule.tokens.issuer).map(|issuer| issuer.fingerprint()),
            gateways: gateways
                .iter()
                .copied()
                .filter(|gateway| is_enrolled(gateway) && !self.is_revoked(gateway))
                .collect(),
        }
    }

    /// Returns all trusted issuers with their fingerprints, including those that share a name.
    pub fn issuers(&self) -> impl Iterator<Item = (BlobHash, Issuer)> {
        self.evidence_roots.iter().filter_map(|(hash, (kind, file))| Some((*hash, Issuer::from_trusted(*kind, file)?)))
    }
}

/// Returns the statements among `valid` whose issuer a later one replaces.
pub(super) fn replaced<'i>(graph: &Graph, valid: impl IntoIterator<Item = &'i Index>) -> BTreeSet<Index> {
    let mut by_name: BTreeMap<String, Vec<Index>> = BTreeMap::new();
    for index in valid {
        if let Some(Body::TrustEvidence(root)) = graph.entries()[*index].statement.body()
            && let Some(issuer) = Issuer::from_trusted(root.kind, &root.certificate)
        {
            by_name.entry(issuer.name).or_default().push(*index);
        }
    }
    let earlier = |all: Vec<Index>| {
        let newest = graph.newest(all.clone(), |index| *index);
        all.into_iter().filter(move |index| !newest.contains(index))
    };
    by_name.into_values().flat_map(earlier).collect()
}
