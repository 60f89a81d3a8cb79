//! The kinds of statements. The core and the command line derive from two tables how they treat each kind: what it is
//! ([`Body::properties`]), and who may sign it ([`Body::rights`]).
//!
//! # Add a statement kind
//!
//! Start with the first two steps. The compiler then names the other places, except those marked "by hand".
//!
//! 1. Add a variant with a new number to [`Body`], and limits for its content to `mesh/wire/src/body/check.rs`.
//! 2. Add a row to each table here. If a release has the level in [`crate::suite`], raise that first, because released
//!    nodes reject unknown kinds of their own level.
//! 3. Give it an effect in `mesh/src/state/tenant/update.rs`, and by hand in `fold.rs` there and in
//!    `mesh/src/state/tenant.rs`. Skip a new field in JSON while it is empty, because nodes compare this JSON.
//! 4. By hand, in the same directory: list a new map of single objects in `archiving.rs`. If `keymesh tenant check`
//!    examines the kind, add it to `decisions.rs`; a test finds missing kinds.
//! 5. Describe it for `keymesh pending` in `mesh/advisor/src/proposal.rs` and `mesh/admin/src/report/proposal.rs`. By
//!    hand, write the command that signs it.
//! 6. For tests, add a sample to `mesh/wire/tests/formats/samples.rs`, a generator to `sim/src/workload/` with its line
//!    in `sim/src/kinds.rs`, and the rules to the oracle in `sim/src/model/`.
//!
//! The document's level decides when statements of a new kind count. A new rule for earlier kinds gets a name and a
//! level in `mesh/src/state/authority/levels.rs`.

mod properties;
mod rights;

use crate::body::{
    BlockMessage, Body, ChangeProposal, CustodyClass, DenialWaiver, EnvelopeRef, EpochMessage, EvidenceKind, KeyState,
    NewKey, NewKeyring, NewVersion, OwnKey, Role, Scope,
};
use crate::ids::{BlobHash, KeyId, PrincipalId, StatementId};
use crate::suite::Level;

pub(crate) use properties::Properties;
pub use properties::{EndorsementRule, Object, Order, TakesEffect};
pub use rights::{Condition, Denial, Rights, RoleRule, Signer};

impl Body {
    /// Returns the properties of this statement's kind.
    #[rustfmt::skip]
    pub fn properties(&self) -> Properties<'_> {
        use EndorsementRule::{Endorsed, Majority, Single};
        use Object::*;
        use Order::{Chained, Free, Pivotal};
        use TakesEffect::{AtOnce, Restricts, WhenFinal};

        // level:   the lowest software level that understands the kind; level 1 is release 0.1.0
        // support: only the author (Single), as many admins as the document requires (Endorsed), or more than half
        // effect:  at once; at once, because it takes something away (Restricts); or when custodians have made it final
        // order:   others' authority can depend on it (Pivotal), custodians' nodes sign it (Chained), or neither (Free)
        let (name, level, endorsements, takes_effect, order, object) = match self {
            // kind                       name                level  support   effect     order    object
            Self::MeshGenesis(_)      => ("mesh-genesis",         1, Single,   AtOnce,    Pivotal, Mesh),
            Self::AdmitNode(_)        => ("admit-node",           1, Endorsed, WhenFinal, Pivotal, Mesh),
            Self::RemoveNode(_)       => ("remove-node",          1, Endorsed, Restricts, Pivotal, Mesh),
            Self::Endorse(_)          => ("endorse",              1, Single,   AtOnce,    Pivotal, Proposal),
            Self::AddAdmin(_)         => ("add-admin",            1, Majority, WhenFinal, Pivotal, Admins),
            Self::RemoveAdmin(_)      => ("remove-admin",         1, Majority, Restricts, Pivotal, Admins),
            Self::SuspendAdmin(_)     => ("suspend-admin",        1, Single,   Restricts, Pivotal, Admins),
            Self::LiftSuspension(_)   => ("lift-suspension",      1, Majority, WhenFinal, Pivotal, Admins),
            Self::SetEndorsements(_)  => ("set-endorsements",     2, Majority, WhenFinal, Pivotal, Admins),
            Self::Edit(_)             => ("edit",                 1, Single,   AtOnce,    Pivotal, Description),

            Self::TenantGenesis(_)    => ("tenant-genesis",       1, Single,   AtOnce,    Pivotal, Tenant),
            Self::PlaceNode(_)        => ("place-node",           1, Endorsed, WhenFinal, Pivotal, Placement),
            Self::DisplaceNode(_)     => ("displace-node",        1, Endorsed, Restricts, Pivotal, Placement),
            Self::Grant(_)            => ("grant",                1, Endorsed, WhenFinal, Pivotal, Roles),
            Self::RevokeGrant(_)      => ("revoke-grant",         1, Single,   Restricts, Pivotal, Roles),
            Self::Delegate(_)         => ("delegate",             2, Endorsed, WhenFinal, Pivotal, Roles),
            Self::SetQuota(_)         => ("set-quota",            2, Endorsed, WhenFinal, Pivotal, Quota),
            Self::SetPolicy(_)        => ("set-policy",           1, Endorsed, WhenFinal, Pivotal, Policy),
            Self::TrustEvidence(_)    => ("trust-evidence",       1, Endorsed, WhenFinal, Pivotal, Evidence),
            Self::DistrustEvidence(_) => ("distrust-evidence",    1, Single,   Restricts, Pivotal, Evidence),

            Self::ProposeRoot(_)      => ("propose-root",         1, Majority, WhenFinal, Pivotal, Root),
            Self::AttestRoot(_)       => ("attest-root",          1, Single,   AtOnce,    Chained, Root),
            Self::RefreshShares(_)    => ("refresh-shares",       1, Single,   AtOnce,    Free,    Root),
            Self::ReshareRoot(_)      => ("reshare-root",         1, Majority, WhenFinal, Pivotal, Root),
            Self::Sharing(message)    => (message.act.kind(),     1, Single,   AtOnce,    Chained, Root),
            Self::DeclareLost(_)      => ("declare-lost",         2, Majority, AtOnce,    Pivotal, Root),
            Self::AccuseCustodian(_)  => ("accuse-custodian",     1, Single,   AtOnce,    Free,    Custodian),
            Self::Block(message)      => (message.act.kind(),     2, Single,   AtOnce,    Chained, Block),

            Self::CreateNamespace(_)  => ("create-namespace",     1, Single,   AtOnce,    Pivotal, Namespace),
            Self::CreateKeyring(_)    => ("create-keyring",       1, Single,   AtOnce,    Pivotal, Keyring),
            Self::OpenGeneration(_)   => ("open-generation",      1, Single,   AtOnce,    Pivotal, Keyring),
            Self::AttestGeneration(_) => ("attest-generation",    1, Single,   AtOnce,    Free,    Keyring),
            Self::AccuseGeneration(_) => ("accuse-generation",    1, Single,   AtOnce,    Free,    Keyring),
            Self::Rename(new)         => ("rename",               1, Single,   AtOnce,    Pivotal, new.object.into()),
            Self::CreateKey(new)      => ("create-key",           1, Single,   AtOnce,    Free,    NewKey(&new.nonce)),
            Self::AddVersion(new)     => ("add-version",          1, Single,   AtOnce,    Free,    Key(new.key)),
            Self::SetKeyState(new) if new.state == KeyState::Destroyed
                                      => ("set-key-state",        1, Endorsed, WhenFinal, Pivotal, Key(new.key)),
            Self::SetKeyState(new)    => ("set-key-state",        1, Single,   Restricts, Free,    Key(new.key)),
            Self::SetOwner(new)       => ("set-owner",            5, Endorsed, WhenFinal, Pivotal, Key(new.key)),
            Self::Approve(approval)   => ("approve",              2, Single,   AtOnce,    Free,    Approval(approval)),

            Self::VoteEnrolment(vote) => ("vote-enrolment",       1, Single,   AtOnce,    Chained, Enrolment(vote)),
            Self::Revoke(_)           => ("revoke",               1, Single,   Restricts, Free,    Revocation),
            Self::Witness(targets)    => ("witness",              1, Single,   AtOnce,    Chained, Witnessed(targets)),
            Self::Lift(targets)       => ("lift",                 2, Endorsed, WhenFinal, Pivotal, Lifted(targets)),
            Self::ReportFork(fork)    => ("report-fork",          2, Single,   AtOnce,    Free,    History(fork.agent)),
            Self::BeginHistory(new)   => ("begin-history",        2, Endorsed, WhenFinal, Pivotal, History(new.agent)),

            Self::AssignRoles(_)      => ("assign-roles",         3, Endorsed, WhenFinal, Pivotal, Roles),
            Self::Withdraw(_)         => ("withdraw",             3, Single,   AtOnce,    Pivotal, Proposal),
            Self::ForgetInstances(_)  => ("forget-instances",     3, Endorsed, WhenFinal, Pivotal, Instances),
            Self::NameVoters(_)       => ("name-voters",          3, Majority, WhenFinal, Pivotal, Mesh),
            Self::Halt(_)             => ("halt",                 3, Single,   Restricts, Pivotal, Halts),
            Self::Resume(_)           => ("resume",               3, Majority, WhenFinal, Pivotal, Halts),
            Self::VerifyBackup(_)     => ("verify-backup",        3, Single,   AtOnce,    Pivotal, Description),
            Self::Restore(_)          => ("restore",              3, Majority, AtOnce,    Pivotal, Root),
            Self::Resubmitted(_)      => ("resubmitted",          3, Single,   AtOnce,    Pivotal, Description),
            Self::NameHolders(_)      => ("name-holders",         3, Majority, WhenFinal, Pivotal, Root),
            Self::DealToHolders(_)    => ("deal-to-holders",      3, Single,   AtOnce,    Chained, Root),
            Self::PassDrill(_)        => ("pass-drill",           3, Single,   AtOnce,    Free,    Root),
            Self::DealForRecovery(_)  => ("deal-for-recovery",    3, Single,   AtOnce,    Free,    Root),
            Self::SetMaxAge(_)        => ("set-max-age",          3, Endorsed, WhenFinal, Pivotal, Quota),
            Self::SetExpiry(expiry)   => ("set-expiry",           3, Single,   Restricts, Free,    Expiry(expiry)),
            Self::ConfirmErasure(keys)
                                      => ("confirm-erasure",      3, Single,   AtOnce,    Free,    Erased(keys)),
            Self::ServeHardware(_)    => ("serve-hardware",       3, Single,   AtOnce,    Free,    Root),
            Self::ReplaceRoot(_)      => ("replace-root",         3, Majority, WhenFinal, Pivotal, Root),
            Self::CopyGeneration(_)   => ("copy-generation",      3, Single,   AtOnce,    Free,    Keyring),
            Self::RetireRoot(_)       => ("retire-root",          3, Majority, WhenFinal, Pivotal, Root),
            Self::AddClient(_)        => ("add-client",           3, Endorsed, WhenFinal, Pivotal, Client),
            Self::RevokeClient(_)     => ("revoke-client",        3, Single,   Restricts, Pivotal, Client),
            Self::SetAttributes(new)  => ("set-attributes",       3, Single,   AtOnce,    Free,    Key(new.key)),
            Self::WaiveDenials(_)     => ("waive-denials",        4, Majority, WhenFinal, Pivotal, Description),
            Self::CopyHeader(signed)  => ("copy-header",          4, Single,   AtOnce,    Free,    Header(&signed.change)),
            Self::AcceptProvider(_)   => ("accept-provider",      4, Majority, WhenFinal, Pivotal, Root),
            Self::UseMasks(_)         => ("use-masks",            4, Majority, WhenFinal, Pivotal, Rules),
            Self::SetSecrets(_)       => ("set-secrets",          4, Single,   AtOnce,    Chained, Root),
            Self::SendSetShares(_)    => ("send-set-shares",      4, Single,   AtOnce,    Free,    Root),

            Self::AdoptLevel(_)       => ("adopt-level",          4, Majority, WhenFinal, Pivotal, Rules),
            Self::SetFleet(_)         => ("set-fleet",            5, Endorsed, WhenFinal, Pivotal, Instances),
            Self::VoteKey(vote)       => ("vote-key",             5, Single,   AtOnce,    Chained, Key(vote.key)),

            Self::SetName(new)        => ("set-name",             6, Endorsed, WhenFinal, Pivotal, new.object.into()),
            Self::ReplaceAgents(old)  => ("replace-agents",       6, Endorsed, WhenFinal, Pivotal, Machine(&old.instance)),
            Self::UndoDeactivations(undone)
                                      => ("undo-deactivations",   6, Majority, WhenFinal, Pivotal, Lifted(&undone.statements)),
            Self::CountAdditions(_)   => ("count-additions",      6, Single,   AtOnce,    Free,    Description),
            Self::Step(step)          => ("step",                 6, Endorsed, WhenFinal, Pivotal, step.body.properties().object),
            Self::ProposeChange(_)    => (ChangeProposal::KIND,   6, Endorsed, WhenFinal, Pivotal, Change),
            Self::RequireBackup(_)    => ("require-backup",       6, Endorsed, WhenFinal, Pivotal, Rules),
            Self::SetInheritance(_)   => ("set-inheritance",      6, Endorsed, WhenFinal, Pivotal, Instances),
            Self::MarkDisk(signed)    => ("mark-disk",            6, Single,   AtOnce,    Free,    Key(signed.mark.key)),
            Self::VoteTransfer(vote) if vote.replaces_agent()
                                      => ("vote-transfer",        6, Single,   AtOnce,    Chained, Machine(&vote.to.machine.instance)),
            Self::VoteTransfer(vote)  => ("vote-transfer",        6, Single,   AtOnce,    Chained, Key(vote.key)),
            Self::LendKey(loan)       => ("lend-key",             6, Endorsed, WhenFinal, Pivotal, Key(loan.key)),
            Self::DeclareUnused(all)  => ("declare-unused",       6, Single,   AtOnce,    Free,    Lifted(all)),
            Self::ReportNeed(one)     => ("report-need",          6, Single,   AtOnce,    Free,    Lifted(std::slice::from_ref(one))),
            Self::ReportUse(key)      => ("report-use",           6, Single,   AtOnce,    Free,    Key(*key)),

            Self::WaiveProof(waiver) if waiver.until.is_none()
                                      => ("waive-proof",          7, Single,   Restricts, Pivotal, Instances),
            Self::WaiveProof(_)       => ("waive-proof",          7, Endorsed, AtOnce,    Pivotal, Instances),
            Self::WaiveBackup(None)   => ("waive-backup",         7, Single,   Restricts, Pivotal, Rules),
            Self::WaiveBackup(_)      => ("waive-backup",         7, Endorsed, AtOnce,    Pivotal, Rules),
            Self::EndVersion(end)     => ("end-version",          7, Endorsed, WhenFinal, Pivotal, Key(end.key)),
            Self::RetireTenant        => ("retire-tenant",        7, Majority, WhenFinal, Pivotal, Root),
        };
        Properties { name, level: Level(level), endorsements, takes_effect, order, object }
    }

    /// Returns who may sign this statement, and what remains of it when its author loses that right.
    #[rustfmt::skip]
    pub fn rights(&self) -> Rights<'_> {
        use Condition::*;
        use Role::{KeyMaker, KeyringMaker, NamespaceAdmin};
        use RoleRule::{Delegator, Grantor, Holder, PolicyMaker, Renewer};
        use Scope::Namespace;
        use Signer::*;

        // voided: the weakest denial of the author that voids the statement, if any does
        // late:   whether the statement ends if its author has lost the right before it became final, or stays
        // check:  whether `keymesh tenant check` examines who supports it
        let never = None;
        let [removed, suspended, displaced] = [Denial::Removal, Denial::Suspension, Denial::Displacement].map(Some);
        let (ends, stays) = (false, true);
        let (no, yes) = (false, true);
        let in_document = |scope| if scope == Scope::Tenant { Admin } else { TenantAdmin };
        let holder = |role, scope| TenantAdminOr(Holder(role, scope));
        let in_namespace = |role, namespace| holder(role, Namespace(namespace));
        let in_keyring = |role, keyring| holder(role, Scope::Keyring(keyring));
        let delegator = |roles, scope| TenantAdminOr(Delegator(roles, scope));

        let (voided_by, is_kept_late, is_examined, signer, condition) = match self {
            // kind                        voided     late   check signer, and what else must be true
            Self::MeshGenesis(_)       => (suspended, ends,  no,  Founder, Always),
            Self::AdmitNode(_)         => (suspended, ends,  no,  Operator, Always),
            Self::RemoveNode(_)        => (suspended, ends,  no,  Operator, Always),
            Self::Endorse(proposal)    => (suspended, ends,  no,  Endorser(*proposal), Always),
            Self::AddAdmin(_)          => (suspended, ends,  yes, Admin, Always),
            Self::RemoveAdmin(_)       => (never,     ends,  yes, AnyAdmin, Always),
            Self::SuspendAdmin(who)    => (removed,   ends,  yes, Admin, OtherAdmin(*who)),
            Self::LiftSuspension(_)    => (suspended, ends,  no,  Admin, Always),
            Self::SetEndorsements(_)   => (suspended, ends,  no,  TenantAdmin, Always),
            Self::Edit(_)              => (suspended, ends,  no,  Admin, Always),

            Self::TenantGenesis(_)     => (suspended, ends,  no,  Founder, Always),
            Self::PlaceNode(_)         => (suspended, ends,  yes, TenantAdmin, Always),
            Self::DisplaceNode(_)      => (suspended, ends,  yes, TenantAdmin, Always),
            Self::Grant(_)             => (suspended, ends,  yes, TenantAdmin, Always),
            Self::RevokeGrant(gone)    => (suspended, ends,  yes, TenantAdminOr(Grantor(gone)), Always),
            Self::Delegate(to)         => (suspended, ends,  yes, delegator(&to.roles, Namespace(to.namespace)), Always),
            Self::SetQuota(_)          => (suspended, ends,  no,  TenantAdmin, Always),
            Self::SetPolicy(new)       => (suspended, ends,  yes, TenantAdminOr(PolicyMaker(new.scope)), Always),
            Self::TrustEvidence(new)   => (suspended, ends,  yes, TenantAdminOr(Renewer(new)), Always),
            Self::DistrustEvidence(_)  => (suspended, ends,  no,  TenantAdmin, Always),

            Self::ProposeRoot(spec)    => (suspended, ends,  yes, TenantAdmin, NewRoot(spec)),
            Self::AttestRoot(_)        => (suspended, ends,  no,  Custodian, Always),
            Self::RefreshShares(old)   => (suspended, ends,  no,  ShareHolderOrAdmin(*old), Committee(*old)),
            Self::ReshareRoot(change)  => (suspended, ends,  no,  TenantAdmin, NewCustodians(change)),
            Self::Sharing(message)     => (suspended, ends,  no,  ShareHolder(message.sharing), Always),
            Self::DeclareLost(_)       => (never,     ends,  no,  Admin, Always),
            Self::AccuseCustodian(_)   => (suspended, ends,  no,  Node, Always),
            Self::Block(_)             => (suspended, ends,  no,  Voter, Always),

            Self::CreateNamespace(new) => (suspended, stays, no,  holder(KeyringMaker, new.parent.into()), Always),
            Self::CreateKeyring(new)   => (suspended, stays, no,  in_namespace(KeyringMaker, new.namespace), Always),
            Self::OpenGeneration(new)  => (suspended, stays, no,  in_keyring(KeyringMaker, new.keyring), Always),
            Self::AttestGeneration(_)  => (displaced, stays, no,  Lessee, Always),
            Self::AccuseGeneration(_)  => (displaced, ends,  no,  Lessee, Always),
            Self::Rename(_)            => (suspended, ends,  no,  TenantAdmin, OneAdminRenames),
            Self::CreateKey(new)       => (suspended, stays, no,  in_keyring(KeyMaker, new.keyring), OwnMachine(new)),
            Self::AddVersion(new)      => (suspended, stays, no,  in_keyring(KeyMaker, new.keyring), Always),
            Self::SetKeyState(new) if new.state == KeyState::Destroyed
                                       => (suspended, ends,  no,  TenantAdmin, Always),
            Self::SetKeyState(new)     => (suspended, ends,  no,  in_keyring(KeyMaker, new.keyring), Always),
            Self::SetOwner(_)          => (suspended, ends,  yes, TenantAdmin, Always),
            Self::Approve(new)         => (suspended, ends,  no,  Approver(new.keyring), Always),

            Self::VoteEnrolment(_)     => (displaced, ends,  no,  Enroller, Always),
            Self::Revoke(_)            => (suspended, stays, no,  TenantAdmin, Always),
            Self::Witness(_)           => (displaced, ends,  no,  Custodian, Always),
            Self::Lift(_)              => (suspended, ends,  no,  TenantAdmin, Always),
            Self::ReportFork(_)        => (suspended, ends,  no,  Node, Always),
            Self::BeginHistory(_)      => (suspended, ends,  no,  TenantAdmin, Always),

            Self::AssignRoles(new)     => (suspended, ends,  yes, delegator(&new.roles, new.scope), Always),
            Self::Withdraw(signature)  => (suspended, ends,  no,  Withdrawer(*signature), Always),
            Self::ForgetInstances(_)   => (suspended, ends,  no,  TenantAdmin, Always),
            Self::NameVoters(nodes)    => (suspended, ends,  no,  Operator, Members(nodes)),
            Self::Halt(new)            => (suspended, ends,  no,  in_document(new.scope), Always),
            Self::Resume(scope)        => (suspended, ends,  no,  in_document(*scope), Always),
            Self::VerifyBackup(_)      => (suspended, ends,  no,  Admin, Always),
            Self::Restore(_)           => (suspended, ends,  no,  Admin, Always),
            Self::Resubmitted(_)       => (suspended, ends,  no,  Admin, Always),
            Self::NameHolders(new)     => (suspended, ends,  yes, TenantAdmin, ProposedRoot(new.root)),
            Self::DealToHolders(new)   => (suspended, ends,  no,  ShareHolder(new.sharing), HolderDeal(new)),
            Self::PassDrill(passed)    => (suspended, ends,  no,  TenantAdmin, Holders(passed.set)),
            Self::DealForRecovery(new) => (suspended, ends,  no,  TenantAdmin, Committee(new.sharing)),
            Self::SetMaxAge(_)         => (suspended, ends,  no,  TenantAdmin, Always),
            Self::SetExpiry(expiry)    => (suspended, ends,  no,  in_keyring(KeyMaker, expiry.keyring), Always),
            Self::ConfirmErasure(_)    => (suspended, ends,  no,  Node, Always),
            Self::ServeHardware(of)    => (suspended, ends,  no,  Node, Root(of.root)),
            Self::ReplaceRoot(new)     => (suspended, ends,  yes, TenantAdmin, Replacement(*new)),
            Self::CopyGeneration(_)    => (displaced, stays, no,  Lessee, Always),
            Self::RetireRoot(new)      => (suspended, ends,  yes, TenantAdmin, ReplacedRoot(new.root)),
            Self::AddClient(new)       => (suspended, ends,  yes, in_keyring(NamespaceAdmin, new.keyring), Always),
            Self::RevokeClient(gone)   => (suspended, ends,  no,  in_keyring(NamespaceAdmin, gone.keyring), Always),
            Self::SetAttributes(new)   => (suspended, stays, no,  in_keyring(KeyMaker, new.keyring), Always),
            Self::WaiveDenials(_)      => (suspended, ends,  no,  Admin, Always),
            Self::CopyHeader(_)        => (never,     stays, no,  Node, Always),
            Self::AcceptProvider(_)    => (suspended, ends,  yes, TenantAdmin, Always),
            Self::UseMasks(_)          => (suspended, ends,  no,  TenantAdmin, Always),
            Self::SetSecrets(_)        => (suspended, ends,  no,  Custodian, Always),
            Self::SendSetShares(_)     => (suspended, ends,  no,  TenantAdmin, Always),

            Self::AdoptLevel(_)        => (suspended, ends,  no,  Admin, Always),
            Self::SetFleet(_)          => (suspended, ends,  yes, TenantAdmin, Always),
            Self::VoteKey(_)           => (displaced, stays, no,  Enroller, Always),

            Self::SetName(_)           => (suspended, ends,  no,  TenantAdmin, Always),
            Self::ReplaceAgents(_)     => (suspended, ends,  no,  TenantAdmin, Always),
            Self::UndoDeactivations(undone)
                                       => (suspended, ends,  no,  TenantAdmin, WithoutRights(undone.author)),
            Self::CountAdditions(_)    => (never,     ends,  no,  AnyAdmin, Always),
            Self::Step(_)              => (suspended, ends,  no,  Proposer, Linked),
            Self::ProposeChange(_)     => (suspended, ends,  no,  Proposer, Linked),
            Self::RequireBackup(_)     => (suspended, ends,  no,  TenantAdmin, Always),
            Self::SetInheritance(_)    => (suspended, ends,  no,  TenantAdmin, Always),
            Self::MarkDisk(_)          => (never,     stays, no,  Node, Always),
            Self::VoteTransfer(_)      => (displaced, ends,  no,  Enroller, Always),
            Self::LendKey(_)           => (suspended, ends,  no,  TenantAdmin, Always),
            Self::DeclareUnused(_)     => (never,     stays, no,  TenantAdmin, Always),
            Self::ReportNeed(_)        => (never,     ends,  no,  Node, Always),
            Self::ReportUse(_)         => (never,     stays, no,  Node, Always),

            Self::WaiveProof(_)        => (suspended, ends,  no,  TenantAdmin, Always),
            Self::WaiveBackup(_)       => (suspended, ends,  no,  TenantAdmin, Always),
            Self::EndVersion(_)        => (suspended, ends,  no,  TenantAdmin, Always),
            Self::RetireTenant         => (suspended, ends,  yes, TenantAdmin, Always),
        };
        Rights { signer, voided_by, is_kept_late, is_examined, condition }
    }

    /// Returns the body as versions of this level read it. They accept kinds of evidence that they do not know. All versions
    /// must judge such a statement equally, so these kinds stay unknown in it, and prove nothing.
    pub(crate) fn read_at(mut self, level: Level) -> Self {
        let kinds = match &mut self {
            Self::TrustEvidence(root) => std::slice::from_mut(&mut root.kind),
            Self::VoteEnrolment(vote) => vote.facts.further.as_mut().map_or(&mut [][..], |all| &mut all.attested_by),
            _ => &mut [],
        };
        let is_unknown = |kind: EvidenceKind| {
            level < Level(4) && kind.is_confidential() || level < Level(5) && kind == EvidenceKind::OidcToken
        };
        for kind in kinds.iter_mut().filter(|kind| is_unknown(**kind)) {
            *kind = EvidenceKind::Other(kind.number());
        }
        self
    }

    /// Returns the lowest software level that understands this statement: that of its kind, or a higher one if it
    /// contains a value that a later version added to the kind.
    pub fn level(&self) -> Level {
        let of_role = |role: &Role| match role {
            role if *role <= Role::Auditor => Level(1),
            role if *role <= Role::Approver => Level(2),
            _ => Level(3),
        };
        let of_values = match self {
            Self::Grant(new) => of_role(&new.role),
            Self::RevokeGrant(gone) => of_role(&gone.role),
            Self::TrustEvidence(root) if root.kind == EvidenceKind::OidcToken => Level(5),
            Self::TrustEvidence(root) if root.kind.is_confidential() => Level(4),
            Self::TrustEvidence(root) if root.kind > EvidenceKind::AwsInstanceIdentity => Level(2),
            Self::VoteEnrolment(vote) if vote.term.is_some_and(|term| term.promise.is_some()) => Level(7),
            Self::VoteEnrolment(vote) if vote.term.is_some() || vote.facts.own_keyring().is_some() => Level(5),
            Self::Revoke(revocation) if matches!(revocation.subject, crate::body::Subject::Fleet(_)) => Level(5),
            // Earlier nodes would release keys to this machine without a fresh quote.
            Self::VoteEnrolment(vote) if vote.facts.confidential_kind().is_some() => Level(4),
            Self::VoteEnrolment(vote) => match &vote.facts.further {
                Some(further) if further.launcher_scope.is_some() => Level(3),
                Some(_) => Level(2),
                None => Level(1),
            },
            Self::Approve(approval) if approval.request.is_some() => Level(3),
            Self::CreateKey(new) if new.owner.is_some() => Level(5),
            Self::SetKeyState(change) if change.is_unused => Level(7),
            Self::VoteKey(vote) if vote.own.as_ref().is_some_and(OwnKey::needs_level_7) => Level(7),
            _ if self.envelope().is_some() => Level(4),
            Self::NameHolders(set) if set.holders.iter().any(|holder| holder.card.is_some()) => Level(6),
            Self::NameHolders(set) if set.holders.iter().any(|holder| holder.hybrid.is_some()) => Level(4),
            Self::CreateKey(NewKey { version, .. }) | Self::AddVersion(NewVersion { version, .. })
                if version.origin.is_some() =>
            {
                Level(3)
            }
            Self::PlaceNode(placed) if placed.own => Level(3),
            Self::ProposeRoot(spec) if !spec.hardware.is_empty() => Level(3),
            Self::TenantGenesis(genesis) if genesis.nodes.iter().any(|placed| placed.own) => Level(3),
            Self::ReshareRoot(change) if change.recovery.is_some() => Level(3),
            Self::OpenGeneration(new) if new.root.is_some() => Level(3),
            Self::AddClient(new) if new.login().is_some() => Level(5),
            Self::AddClient(new) if new.index.is_some() => Level(4),
            Self::Block(message) => match message.act {
                // Nodes below the level notice that they cannot serve the document if they cannot read these statements of
                // the other nodes.
                BlockMessage::Join { level } => level.max(Level(3)),
                BlockMessage::Raise { .. } | BlockMessage::Members { .. } => Level(3),
                BlockMessage::Propose { .. }
                | BlockMessage::Prepare { .. }
                | BlockMessage::Commit { .. }
                | BlockMessage::Hold { .. } => Level(2),
            },
            Self::Restore(restore) if restore.heads.is_some() => Level(5),
            Self::AdoptLevel(level) => *level,
            _ => Level(1),
        };
        self.properties().level.max(of_values)
    }

    /// Returns the envelope that the statement's ciphertext needs. Other statements can name it, too.
    pub fn envelope(&self) -> Option<EnvelopeRef> {
        match self {
            Self::CreateKey(NewKey { version, .. }) | Self::AddVersion(NewVersion { version, .. }) => version.envelope,
            Self::VoteKey(vote) => vote.version.envelope,
            Self::OpenGeneration(new) | Self::CopyGeneration(new) => new.generation.envelope(),
            Self::CreateKeyring(NewKeyring { class: CustodyClass::Leased { generation, .. }, .. }) => {
                generation.envelope()
            }
            _ => None,
        }
    }

    /// Returns the statement's ciphertext and its envelope.
    pub fn ciphertexts(&self) -> impl Iterator<Item = BlobHash> + use<> {
        self.references().ciphertext.into_iter().chain(self.envelope().map(|envelope| envelope.hash))
    }

    /// Returns the name of the kind, for display and logs.
    pub fn kind(&self) -> &'static str {
        self.properties().name
    }

    /// Returns the number of admins that must support the statement.
    pub fn endorsement_rule(&self) -> EndorsementRule {
        self.properties().endorsements
    }

    /// Returns true if the statement widens rights or cannot be undone, so that it takes effect in a block once the
    /// tenant has blocks.
    pub fn waits_for_block(&self) -> bool {
        self.properties().takes_effect == TakesEffect::WhenFinal
    }

    /// Returns true if the statement takes something away at once.
    pub fn restricts(&self) -> bool {
        self.properties().takes_effect == TakesEffect::Restricts
    }

    /// Returns true if the voters make the statement final soon.
    pub fn is_urgent(&self) -> bool {
        self.restricts() || matches!(self, Self::VoteTransfer(_) | Self::DeclareUnused(_) | Self::ReportNeed(_))
    }

    /// Returns the key that the statement destroys, or whose version it ends.
    pub fn erased_key(&self) -> Option<KeyId> {
        match self {
            Self::SetKeyState(change) if change.state == KeyState::Destroyed => Some(change.key),
            Self::EndVersion(end) => Some(end.key),
            _ => None,
        }
    }

    /// Returns true if the statement destroys a key or ends a version only for lack of use.
    pub fn is_for_lack_of_use(&self) -> bool {
        match self {
            Self::SetKeyState(change) => change.state == KeyState::Destroyed && change.is_unused,
            Self::EndVersion(end) => end.is_unused,
            _ => false,
        }
    }

    /// Returns true if the statement assigns or lends a key to a machine.
    pub fn gives_key(&self) -> bool {
        match self {
            Self::SetOwner(change) => change.owner.is_some(),
            Self::LendKey(loan) => loan.until.0 > 0,
            _ => false,
        }
    }

    /// Returns true if suspended admins can support the statement.
    pub fn is_open_to_suspended(&self) -> bool {
        self.rights().signer == Signer::AnyAdmin
    }

    /// Returns true if a role can be enough to propose the statement. It then needs no endorsement.
    pub fn can_be_proposed_by_role(&self) -> bool {
        self.endorsement_rule() != EndorsementRule::Single && matches!(self.rights().signer, Signer::TenantAdminOr(_))
    }

    /// Returns true if the statement can take votes from nodes that did not agree to it. Signatures under such a proposal
    /// count only for a short time.
    pub fn replaces_voters(&self) -> bool {
        matches!(self, Self::DeclareLost(_) | Self::Restore(_))
    }

    /// Returns true if those who support the statement can withdraw from it while it is pending.
    pub fn can_be_withdrawn(&self) -> bool {
        self.waits_for_block() || self.replaces_voters()
    }

    /// Returns true if the statement only serves to agree on a block.
    pub fn is_block_vote(&self) -> bool {
        let Self::Block(message) = self else { return false };
        !matches!(message.act, BlockMessage::Hold { .. } | BlockMessage::Join { .. })
    }

    /// Returns true if a statement of this kind creates a document.
    pub fn begins_document(&self) -> bool {
        matches!(self, Self::MeshGenesis(_) | Self::TenantGenesis(_))
    }

    /// Returns true if the statement is about one key, instance, revocation or block, and not about the rest of the
    /// document. There can be millions of these. Proposals do not count, because admins see everything that waits.
    pub fn is_about_one_object(&self) -> bool {
        let kind = self.properties();
        kind.endorsements == EndorsementRule::Single && kind.object.is_one_of_many()
    }
}

/// Other statements, principals and ciphertexts that a statement names and that nodes treat specially.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    /// Statements that must be among its ancestors, because its author's right depends on them.
    pub needs: Vec<StatementId>,
    /// Principals that may sign statements in the document once it is in effect.
    pub empowers: Vec<PrincipalId>,
    /// The ciphertext that is sent with it.
    pub ciphertext: Option<BlobHash>,
}

impl Body {
    /// Returns what the statement refers to.
    pub fn references(&self) -> References {
        let needs = |needs: Vec<StatementId>| References { needs, ..References::default() };
        let empowers = |empowers: Vec<PrincipalId>| References { empowers, ..References::default() };
        let ciphertext = |hash: BlobHash| References { ciphertext: Some(hash), ..References::default() };
        match self {
            Self::MeshGenesis(genesis) => empowers(genesis.founders.iter().map(|founder| founder.principal).collect()),
            Self::TenantGenesis(genesis) => {
                let admins = genesis.admins.iter().map(|admin| admin.principal);
                empowers(admins.chain(genesis.nodes.iter().map(|placed| placed.node)).collect())
            }
            Self::AdmitNode(card) => empowers(vec![card.node]),
            Self::AddAdmin(person) => empowers(vec![person.principal]),
            Self::PlaceNode(placement) => empowers(vec![placement.node]),
            Self::Grant(new) => empowers(vec![new.principal]),
            Self::Delegate(new) => {
                References { needs: vec![new.namespace.into()], empowers: vec![new.principal], ciphertext: None }
            }
            Self::AssignRoles(new) => References {
                needs: match new.scope {
                    Scope::Namespace(namespace) => vec![namespace.into()],
                    Scope::Tenant | Scope::Keyring(_) => Vec::new(),
                },
                empowers: vec![new.principal],
                ciphertext: None,
            },
            Self::Endorse(target) | Self::Withdraw(target) => needs(vec![*target]),
            Self::Step(step) => {
                let mut references = step.body.references();
                references.needs.push(step.follows);
                references
            }
            Self::ProposeChange(proposal) => needs(vec![proposal.follows]),
            Self::Restore(restore) => needs(restore.heads.iter().flatten().copied().chain([restore.block]).collect()),
            Self::Resubmitted(block) | Self::WaiveDenials(DenialWaiver { block, .. }) => needs(vec![*block]),
            Self::AttestRoot(attestation) => needs(vec![attestation.root.into()]),
            Self::ServeHardware(of) => needs(vec![of.root.into()]),
            Self::RefreshShares(sharing) => needs(vec![sharing.root.into()]),
            Self::ReshareRoot(change) => {
                let root: StatementId = change.sharing.root.into();
                let set = change.recovery.as_ref().map(|recovery| recovery.set);
                needs([root].into_iter().chain(set).collect())
            }
            Self::NameHolders(new) => needs(vec![new.root.into()]),
            Self::DealToHolders(new) => needs(vec![new.sharing.root.into(), new.set]),
            Self::PassDrill(passed) => needs(vec![passed.set]),
            Self::DealForRecovery(new) => needs(vec![new.sharing.root.into()]),
            Self::ReplaceRoot(new) => needs(vec![new.root.into(), new.by.into()]),
            Self::SetSecrets(statement) => needs(vec![statement.root.into()]),
            Self::SendSetShares(shares) => needs(vec![shares.change]),
            Self::RetireRoot(new) => needs(vec![new.root.into()]),
            Self::Sharing(message) => {
                let root = message.sharing.root.into();
                match &message.act {
                    EpochMessage::OfferKey { change, .. } | EpochMessage::CallDeals { change, .. } => {
                        needs(vec![root, *change])
                    }
                    EpochMessage::Deal { .. }
                    | EpochMessage::Complain { .. }
                    | EpochMessage::Propose { .. }
                    | EpochMessage::Prepare { .. }
                    | EpochMessage::Ready { .. }
                    | EpochMessage::Commit { .. }
                    | EpochMessage::Hold
                    | EpochMessage::Erase => needs(vec![root]),
                }
            }
            Self::Block(message) => needs(message.act.block().into_iter().collect()),
            Self::CreateNamespace(new) => needs(new.parent.into_iter().map(StatementId::from).collect()),
            Self::CreateKeyring(new) => References {
                needs: vec![new.namespace.into()],
                empowers: Vec::new(),
                ciphertext: match &new.class {
                    CustodyClass::Leased { generation, .. } => Some(generation.capsule),
                    CustodyClass::Quorum => None,
                },
            },
            Self::OpenGeneration(new) | Self::CopyGeneration(new) => ciphertext(new.generation.capsule),
            Self::CreateKey(new) => ciphertext(new.version.ciphertext),
            Self::AddVersion(new) => ciphertext(new.version.ciphertext),
            Self::VoteKey(vote) => ciphertext(vote.version.ciphertext),
            Self::SetAttributes(new) => ciphertext(new.record),
            Self::CopyHeader(signed) => signed.change.ciphertext.map(ciphertext).unwrap_or_default(),
            Self::RemoveNode(_)
            | Self::RemoveAdmin(_)
            | Self::SuspendAdmin(_)
            | Self::LiftSuspension(_)
            | Self::Edit(_)
            | Self::DisplaceNode(_)
            | Self::ProposeRoot(_)
            | Self::RevokeGrant(_)
            | Self::AttestGeneration(_)
            | Self::AccuseGeneration(_)
            | Self::SetKeyState(_)
            | Self::SetOwner(_)
            | Self::SetPolicy(_)
            | Self::TrustEvidence(_)
            | Self::DistrustEvidence(_)
            | Self::VoteEnrolment(_)
            | Self::SetFleet(_)
            | Self::Revoke(_)
            | Self::Witness(_)
            | Self::Rename(_)
            | Self::SetName(_)
            | Self::ReplaceAgents(_)
            | Self::UndoDeactivations(_)
            | Self::CountAdditions(_)
            | Self::AccuseCustodian(_)
            | Self::DeclareLost(_)
            | Self::Lift(_)
            | Self::SetEndorsements(_)
            | Self::SetQuota(_)
            | Self::Approve(_)
            | Self::ReportFork(_)
            | Self::BeginHistory(_)
            | Self::ForgetInstances(_)
            | Self::NameVoters(_)
            | Self::Halt(_)
            | Self::Resume(_)
            | Self::SetMaxAge(_)
            | Self::RequireBackup(_)
            | Self::SetInheritance(_)
            | Self::MarkDisk(_)
            | Self::VoteTransfer(_)
            | Self::LendKey(_)
            | Self::DeclareUnused(_)
            | Self::ReportNeed(_)
            | Self::ReportUse(_)
            | Self::WaiveProof(_)
            | Self::WaiveBackup(_)
            | Self::EndVersion(_)
            | Self::RetireTenant
            | Self::SetExpiry(_)
            | Self::ConfirmErasure(_)
            | Self::VerifyBackup(_)
            | Self::AddClient(_)
            | Self::RevokeClient(_)
            | Self::AcceptProvider(_)
            | Self::UseMasks(_)
            | Self::AdoptLevel(_) => References::default(),
        }
    }
}
