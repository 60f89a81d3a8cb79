//! The operations of a change, as programs and scripts see them.

use keymesh_wire::body::{
    Body, ClientRevocation, EvidenceRoot, NewClient, NewFleet, NewPolicy, NewRoles, OwnerChange, Quota, Revocation,
    RoleRevocation,
};
use keymesh_wire::ids::BlobHash;
use serde::Serialize;

/// A decision about one object. In JSON, it is named like the kind of its statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Operation {
    /// An empty text removes the policy.
    SetPolicy(NewPolicy),
    SetQuota(Quota),
    AssignRoles(NewRoles),
    RevokeGrant(RoleRevocation),
    /// Trusts a certificate or an issuer.
    TrustEvidence(EvidenceRoot),
    DistrustEvidence(BlobHash),
    SetFleet(NewFleet),
    /// Revokes a fleet.
    Revoke(Revocation),
    AddClient(NewClient),
    RevokeClient(ClientRevocation),
    SetOwner(OwnerChange),
}

impl Operation {
    /// Returns `None` for a statement that no change can contain, such as a decision about admins or a machine's revocation.
    pub(super) fn of(body: &Body) -> Option<Self> {
        let operation = match body.clone() {
            Body::SetPolicy(new) => Self::SetPolicy(new),
            Body::SetQuota(new) => Self::SetQuota(new),
            Body::AssignRoles(new) => Self::AssignRoles(new),
            Body::RevokeGrant(gone) => Self::RevokeGrant(gone),
            Body::TrustEvidence(new) => Self::TrustEvidence(new),
            Body::DistrustEvidence(gone) => Self::DistrustEvidence(gone),
            Body::SetFleet(new) => Self::SetFleet(new),
            Body::Revoke(gone) => Self::Revoke(gone),
            Body::AddClient(new) => Self::AddClient(new),
            Body::RevokeClient(gone) => Self::RevokeClient(gone),
            Body::SetOwner(new) => Self::SetOwner(new),
            _ => return None,
        };
        (!body.targets().is_empty()).then_some(operation)
    }
}
