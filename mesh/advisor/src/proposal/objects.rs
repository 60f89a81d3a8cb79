//! The objects that each kind of decision writes and relies on.

use keymesh_wire::body::{
    Body, ClientOperation, Delegation, Forgetting, KeyState, Named, NewRoles, Owner, Role, RoleRevocation, Scope,
    Subject, Target, TokenRule,
};
use keymesh_wire::ids::{KeyId, NodeId, PrincipalId, StatementId};

/// A fact of a mesh or tenant. Additions do not conflict with each other, so the end of a right is a separate object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Object {
    /// The value of something that steps can change.
    Value(Target),
    /// Its revocation, or the date on which it ends.
    End(Target),
    /// The fact that a client needs this role of a gateway.
    Need(Target),
    Admin(PrincipalId),
    RemovedAdmin(PrincipalId),
    Suspension(PrincipalId),
    /// A node's admission to the mesh, or its placement in a tenant.
    Node(NodeId),
    RemovedNode(NodeId),
    Name(Named),
    Loan(KeyId, Owner),
    Waiver(Subject),
    Inheritance(String),
    MaxAge(Scope),
    /// The cancellation of a statement. Every proposal relies on its own.
    Lift(StatementId),
    Endorsements,
    Voters,
    BackupRequirement,
    BackupWaiver,
    Forgetting,
    Halt,
    Restore,
}

#[derive(Debug, Default)]
pub(crate) struct Touched {
    pub writes: Vec<Object>,
    /// If another decision writes one of these, the order of the two matters.
    pub relies_on: Vec<Object>,
}

impl Touched {
    fn writing(objects: impl IntoIterator<Item = Object>) -> Self {
        Self { writes: objects.into_iter().collect(), relies_on: Vec::new() }
    }

    /// Describes a decision that replaces the values which its author has read.
    fn replacing(objects: impl IntoIterator<Item = Object>) -> Self {
        let writes: Vec<Object> = objects.into_iter().collect();
        Self { relies_on: writes.clone(), writes }
    }

    fn relying_on(mut self, objects: impl IntoIterator<Item = Object>) -> Self {
        self.relies_on.extend(objects);
        self
    }
}

/// Returns the objects that a decision writes and relies on. It has no wildcard, so that each new kind needs a row.
pub(crate) fn touched(body: &Body) -> Touched {
    let each = |object: fn(Target) -> Object| body.targets().into_iter().map(object);
    let issuer = |rule: &TokenRule| Object::End(Target::Issuer(rule.issuer.clone()));
    match body {
        Body::SetPolicy(_) | Body::SetQuota(_) | Body::SetOwner(_) => Touched::replacing(each(Object::Value)),
        Body::Grant(new) => {
            Touched::default().relying_on(each(Object::End)).relying_on([Object::RemovedAdmin(new.principal)])
        }
        Body::AssignRoles(NewRoles { principal, until, .. }) | Body::Delegate(Delegation { principal, until, .. }) => {
            Touched::writing(each(Object::End).filter(|_| until.is_some()))
                .relying_on(each(Object::End))
                .relying_on([Object::RemovedAdmin(*principal)])
        }
        Body::RevokeGrant(_) => Touched::writing(each(Object::End)).relying_on(each(Object::Need)),
        Body::TrustEvidence(_) => {
            let issuer = body.targets().into_iter().filter(|target| matches!(target, Target::Issuer(_)));
            Touched::replacing(issuer.map(Object::Value)).relying_on(each(Object::End))
        }
        Body::DistrustEvidence(_) | Body::Revoke(_) => Touched::writing(each(Object::End)),
        Body::SetFleet(new) => Touched::replacing(each(Object::Value))
            .relying_on(each(Object::End))
            .relying_on(new.cloud.rule().map(issuer)),
        Body::AddClient(new) => {
            let writes =
                new.operations.iter().any(|one| matches!(one, ClientOperation::Write | ClientOperation::Destroy));
            let (role, scope) = (Role::KeyMaker, Scope::Keyring(new.keyring));
            let roles = new
                .gateways
                .iter()
                .filter(|_| writes)
                .flat_map(|agent| Body::RevokeGrant(RoleRevocation { principal: *agent, role, scope }).targets());
            let mut touched = Touched::replacing(each(Object::Value)).relying_on(each(Object::End));
            touched.writes.extend(roles.clone().map(Object::Need));
            touched.relying_on(roles.map(Object::End)).relying_on(new.login().map(|rule| issuer(&rule.tokens)))
        }
        Body::RevokeClient(gone) => Touched::writing([Object::End(Target::Client(gone.keyring, gone.name.clone()))]),
        Body::AddAdmin(new) => {
            Touched::writing([Object::Admin(new.principal)]).relying_on([Object::RemovedAdmin(new.principal)])
        }
        Body::RemoveAdmin(who) => Touched::writing([Object::RemovedAdmin(*who)]).relying_on([Object::Admin(*who)]),
        Body::SuspendAdmin(who) => Touched::writing([Object::Suspension(*who)]),
        Body::LiftSuspension(who) => Touched::default().relying_on([Object::Suspension(*who)]),
        Body::AdmitNode(new) => {
            Touched::replacing([Object::Node(new.node)]).relying_on([Object::RemovedNode(new.node)])
        }
        Body::PlaceNode(new) => {
            Touched::replacing([Object::Node(new.node)]).relying_on([Object::RemovedNode(new.node)])
        }
        Body::RemoveNode(node) | Body::DisplaceNode(node) => {
            Touched::writing([Object::RemovedNode(*node)]).relying_on([Object::Node(*node)])
        }
        Body::SetName(new) => Touched::replacing([Object::Name(new.object)]),
        Body::Rename(new) => Touched::writing([Object::Name(new.object)]),
        Body::LendKey(loan) => Touched::replacing([Object::Loan(loan.key, loan.machine.clone())]),
        Body::WaiveProof(waiver) => Touched::replacing([Object::Waiver(waiver.subject.clone())]),
        Body::SetInheritance(rule) => Touched::replacing([Object::Inheritance(rule.fleet.clone())]),
        Body::SetMaxAge(limit) => Touched::replacing([Object::MaxAge(limit.scope)]),
        Body::SetEndorsements(_) => Touched::replacing([Object::Endorsements]),
        Body::NameVoters(_) => Touched::replacing([Object::Voters]),
        Body::RequireBackup(_) => Touched::replacing([Object::BackupRequirement]),
        Body::WaiveBackup(_) => Touched::replacing([Object::BackupWaiver]),
        Body::ForgetInstances(what) => {
            Touched::replacing(matches!(what, Forgetting::After(_)).then_some(Object::Forgetting))
        }
        Body::Halt(_) => Touched::writing([Object::Halt]),
        Body::Resume(_) => Touched::default().relying_on([Object::Halt]),
        Body::Restore(_) => Touched::writing([Object::Restore]),
        // A destruction from before a restore only suspends its key.
        Body::SetKeyState(new) => {
            Touched::default().relying_on((new.state == KeyState::Destroyed).then_some(Object::Restore))
        }
        Body::EndVersion(_) => Touched::default().relying_on([Object::Restore]),
        Body::Lift(targets) => Touched::writing(targets.iter().copied().map(Object::Lift)),
        Body::Step(step) => touched(&step.body),
        // These only add something, or the fold itself checks what they rely on.
        Body::AdoptLevel(_)
        | Body::ProposeRoot(_)
        | Body::ReshareRoot(_)
        | Body::AcceptProvider(_)
        | Body::UseMasks(_)
        | Body::NameHolders(_)
        | Body::ReplaceRoot(_)
        | Body::RetireRoot(_)
        | Body::DeclareLost(_)
        | Body::WaiveDenials(_)
        | Body::ProposeChange(_)
        | Body::ReplaceAgents(_)
        | Body::UndoDeactivations(_)
        | Body::BeginHistory(_)
        | Body::MeshGenesis(_)
        | Body::TenantGenesis(_)
        | Body::Endorse(_)
        | Body::Withdraw(_)
        | Body::VerifyBackup(_)
        | Body::Resubmitted(_)
        | Body::CountAdditions(_)
        | Body::Edit(_)
        | Body::AttestRoot(_)
        | Body::CreateNamespace(_)
        | Body::CreateKeyring(_)
        | Body::OpenGeneration(_)
        | Body::AttestGeneration(_)
        | Body::AccuseGeneration(_)
        | Body::CreateKey(_)
        | Body::AddVersion(_)
        | Body::VoteEnrolment(_)
        | Body::VoteKey(_)
        | Body::Witness(_)
        | Body::RefreshShares(_)
        | Body::Sharing(_)
        | Body::AccuseCustodian(_)
        | Body::Approve(_)
        | Body::ReportFork(_)
        | Body::CopyHeader(_)
        | Body::MarkDisk(_)
        | Body::VoteTransfer(_)
        | Body::DeclareUnused(_)
        | Body::ReportNeed(_)
        | Body::ReportUse(_)
        | Body::SetExpiry(_)
        | Body::ConfirmErasure(_)
        | Body::DealToHolders(_)
        | Body::PassDrill(_)
        | Body::DealForRecovery(_)
        | Body::SetSecrets(_)
        | Body::SendSetShares(_)
        | Body::ServeHardware(_)
        | Body::CopyGeneration(_)
        | Body::SetAttributes(_)
        | Body::Block(_) => Touched::default(),
    }
}
