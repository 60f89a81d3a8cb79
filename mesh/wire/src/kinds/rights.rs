//! Who may sign a statement, and what remains of it when its author loses that right.

use crate::body::{
    EpochRef, EvidenceRoot, HolderDeal, NewKey, Reshare, Role, RoleRevocation, RootReplacement, RootSpec, Scope,
};
use crate::ids::{KeyringId, NodeId, PrincipalId, RootId, StatementId};

/// The rules about the author of a kind of statement.
#[derive(Debug, Clone, Copy)]
pub struct Rights<'b> {
    pub signer: Signer<'b>,
    /// The weakest denial of its author that voids the statement, if any does. Stronger denials void it, too.
    pub voided_by: Option<Denial>,
    /// True if it is kept when its author had the right, but has lost it before the statement became final. A disk may
    /// depend on what it created, and a revocation must not get lost.
    pub is_kept_late: bool,
    /// True if `keymesh tenant check` examines which of today's admins support it. Everyday work is not examined, nor are
    /// decisions on which later statements depend only through the tenant's state.
    pub is_examined: bool,
    pub condition: Condition<'b>,
}

/// The principals that may sign a statement. Admins of the mesh are called operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signer<'b> {
    /// The admins that the statement itself names. It is the first one of its document.
    Founder,
    /// An admin of the document.
    Admin,
    /// An admin of the document, even a suspended one. So one admin cannot silence all others.
    AnyAdmin,
    /// An admin of the mesh.
    Operator,
    /// An admin of the tenant.
    TenantAdmin,
    /// An admin of the tenant, or the holder of a role. With the role, no other admin has to endorse the statement.
    TenantAdminOr(RoleRule<'b>),
    /// A principal with the role `approver` in this keyring. Admins need the role, too.
    Approver(KeyringId),
    /// An admin who can support this proposal.
    Endorser(StatementId),
    /// The author of this proposal or endorsement.
    Withdrawer(StatementId),
    /// A node of the tenant.
    Node,
    /// A node that may lease keyrings.
    Lessee,
    /// A node that is a member of any committee.
    Custodian,
    /// A custodian that may vote for machines.
    Enroller,
    /// A node of the document, or a voter on its blocks.
    Voter,
    /// A node that may have a share of this committee.
    ShareHolder(EpochRef),
    /// Such a node, or an admin of the tenant.
    ShareHolderOrAdmin(EpochRef),
    /// An admin of the tenant, or a holder of the role `proposer`. The role gives no vote.
    Proposer,
}

/// The role that permits a statement to principals who are no admins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleRule<'b> {
    /// This role in this scope, which must exist.
    Holder(Role, Scope),
    /// The role `policy-maker` in this scope. Only admins decide about the whole tenant.
    PolicyMaker(Scope),
    /// The role `delegator` and all of these roles in this scope, which must exist.
    Delegator(&'b [Role], Scope),
    /// The role `certificate-renewer`, if the tenant trusts a certificate of the same signer.
    Renewer(&'b EvidenceRoot),
    /// No role: the author must have granted what the statement revokes.
    Grantor(&'b RoleRevocation),
}

/// What must be true for a statement in addition to its author's right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition<'b> {
    Always,
    /// This is another admin.
    OtherAdmin(PrincipalId),
    /// If the key has an owner, the author is its launcher in the key's keyring, or an admin.
    OwnMachine(&'b NewKey),
    /// These nodes belong to the mesh.
    Members(&'b [NodeId]),
    /// The admins agreed on this root.
    Root(RootId),
    /// The root is in effect or, from level 7 on, proposed.
    ProposedRoot(RootId),
    /// The admins agreed on this committee.
    Committee(EpochRef),
    /// The admins named these recovery holders.
    Holders(StatementId),
    /// The admins named these recovery holders for the root.
    HolderDeal(&'b HolderDeal),
    /// All custodians of the new root are nodes of the tenant, and no provider could open it alone, unless the admins
    /// accepted that.
    NewRoot(&'b RootSpec),
    /// The same is true after a change of custodians.
    NewCustodians(&'b Reshare),
    /// The admins agreed on both roots. From level 7 on, the new one may still be proposed.
    Replacement(RootReplacement),
    /// Another root replaced this one.
    ReplacedRoot(RootId),
    /// The tenant needs only one endorsement, or its rules let one admin rename anyway.
    OneAdminRenames,
    /// Below level 7, this principal is no admin, not even a suspended one, and has no role.
    WithoutRights(PrincipalId),
    /// The statement begins a change, or continues one whose earlier steps are valid. The place of a step exists.
    Linked,
}

/// A decision that ends a principal's rights, from the strongest to the weakest. It voids what the principal signed
/// without having seen it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    /// The removal of an admin.
    Removal,
    /// The suspension of an admin.
    Suspension,
    /// The displacement of a node. It needs fewer admins than a removal, so it must not void what an admin signed.
    Displacement,
}
