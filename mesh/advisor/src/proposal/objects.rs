//! The objects that each kind of decision writes and relies on.

use keymesh_mesh::state::Document;
use keymesh_wire::body::{
    Body, ClientOperation, CommitteeSpec, Delegation, EpochRef, Forgetting, KeyState, MaskScope, Named, NewRoles,
    Owner, Role, RoleRevocation, Scope, Subject, Target, TokenRule, fleet_of_launcher,
};
use keymesh_wire::ids::{KeyId, NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;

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
    LostNode(NodeId),
    /// The list of a tenant's roots.
    Roots,
    /// The root that replaces this one.
    Successor(RootId),
    /// The fact that a root replaces another one. It is then in use, even if it was replaced before.
    InUse(RootId),
    Retirement(RootId),
    Holders(RootId),
    Custodians(EpochRef),
    /// The fact that a document has a higher level than this one.
    PassedLevel(Level),
    MasksForAll,
    Name(Named),
    Loan(KeyId, Owner),
    /// The fact that admins have assigned or lent a key to a machine.
    Wanted(KeyId),
    /// The transfer of a key to a successor. Machines cause it, so no destruction relies on it.
    Transfer(KeyId),
    /// The agent of an instance.
    Agent(String),
    /// The receipts of an agent that count.
    History(PrincipalId),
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
    /// True if it cannot correct a decision that still waits. It is then outdated when that one takes effect, regardless of its author.
    pub needs_settled_state: bool,
}

impl Touched {
    fn writing(objects: impl IntoIterator<Item = Object>) -> Self {
        Self { writes: objects.into_iter().collect(), ..Self::default() }
    }

    /// Describes a decision that replaces the values which its author has read.
    fn replacing(objects: impl IntoIterator<Item = Object>) -> Self {
        let writes: Vec<Object> = objects.into_iter().collect();
        Self { relies_on: writes.clone(), writes, ..Self::default() }
    }

    fn relying_on(mut self, objects: impl IntoIterator<Item = Object>) -> Self {
        self.relies_on.extend(objects);
        self
    }

    fn also_writing(mut self, objects: impl IntoIterator<Item = Object>) -> Self {
        self.writes.extend(objects);
        self
    }

    fn in_settled_state(self) -> Self {
        Self { needs_settled_state: true, ..self }
    }
}

/// Returns the objects that a decision writes and relies on. It has no wildcard, so that each new kind needs a row.
pub(crate) fn touched(document: &Document, body: &Body) -> Touched {
    let each = |object: fn(Target) -> Object| body.targets().into_iter().map(object);
    let issuer = |rule: &TokenRule| Object::End(Target::Issuer(rule.issuer.clone()));
    let fleet =
        |machine: &Owner| fleet_of_launcher(&machine.launcher).map(|name| Object::End(Target::Fleet(name.to_owned())));
    match body {
        Body::SetPolicy(_) | Body::SetQuota(_) => Touched::replacing(each(Object::Value)),
        Body::SetOwner(new) => match &new.owner {
            Some(owner) => Touched::replacing(each(Object::Value))
                .also_writing([Object::Wanted(new.key)])
                .relying_on([Object::Transfer(new.key)])
                .relying_on(fleet(owner)),
            None => Touched::replacing(each(Object::Value)),
        },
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
            Touched::replacing(each(Object::Value))
                .also_writing(roles.clone().map(Object::Need))
                .relying_on(each(Object::End))
                .relying_on(roles.map(Object::End))
                .relying_on(new.login().map(|rule| issuer(&rule.tokens)))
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
        Body::LendKey(loan) if loan.until.0 == 0 => Touched::replacing([Object::Loan(loan.key, loan.machine.clone())]),
        Body::LendKey(loan) => Touched::replacing([Object::Loan(loan.key, loan.machine.clone())])
            .also_writing([Object::Wanted(loan.key)])
            .relying_on([Object::Value(Target::Owner(loan.key)), Object::Transfer(loan.key)])
            .relying_on(fleet(&loan.machine)),
        Body::ReplaceAgents(old) => Touched::replacing([Object::Agent(old.instance.clone())]),
        Body::VoteTransfer(vote) if vote.replaces_agent() => {
            Touched::writing([Object::Agent(vote.to.machine.instance.clone())])
        }
        Body::VoteTransfer(vote) => Touched::writing([Object::Transfer(vote.key)]),
        Body::BeginHistory(new) => Touched::replacing([Object::History(new.agent)]),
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
        Body::WaiveDenials(_) => Touched::default().relying_on([Object::Restore]),
        // A destruction from before a restore only suspends its key.
        Body::SetKeyState(new) if new.state == KeyState::Destroyed => {
            Touched::default().relying_on([Object::Restore, Object::Wanted(new.key)]).in_settled_state()
        }
        Body::EndVersion(end) => {
            let root = document.tenant().and_then(|tenant| {
                let key = tenant.keys.get(&end.key)?;
                let version = key.versions.iter().find(|one| one.wrapped.version == end.version)?;
                tenant.keyrings.get(&key.keyring)?.root_of(&version.wrapped.sealed_to(key.keyring))
            });
            Touched::default().relying_on([Object::Restore]).relying_on(root.map(Object::InUse)).in_settled_state()
        }
        // Each names the statements that it undoes, so it leaves every later one in effect.
        Body::Lift(targets) => Touched::writing(targets.iter().copied().map(Object::Lift)),
        Body::UndoDeactivations(undone) => Touched::writing(undone.statements.iter().copied().map(Object::Lift)),
        Body::AdoptLevel(level) => Touched::writing((0..level.0).map(|lower| Object::PassedLevel(Level(lower))))
            .relying_on([Object::PassedLevel(*level)]),
        Body::UseMasks(MaskScope::All) => Touched::writing([Object::MasksForAll]),
        Body::UseMasks(MaskScope::Leased) => Touched::default().relying_on([Object::MasksForAll]),
        Body::DeclareLost(nodes) => Touched::writing(nodes.iter().copied().map(Object::LostNode)),
        Body::AcceptProvider(_) => Touched::default().relying_on([Object::Roots]),
        Body::ProposeRoot(spec) => Touched::replacing([Object::Roots]).relying_on(members(document, &spec.committees)),
        Body::ReshareRoot(new) => Touched::replacing([Object::Custodians(new.sharing)])
            .relying_on(members(document, std::slice::from_ref(&new.spec))),
        Body::NameHolders(set) => Touched::replacing([Object::Holders(set.root)])
            .relying_on([Object::Successor(set.root), Object::Retirement(set.root)]),
        Body::ReplaceRoot(new) => Touched::replacing([Object::Successor(new.root)])
            .also_writing([Object::InUse(new.by)])
            .relying_on([Object::InUse(new.root), Object::Successor(new.by), Object::Retirement(new.by)])
            .relying_on(custodians(document, new.by))
            .in_settled_state(),
        Body::RetireRoot(new) => {
            let successor = document.tenant().and_then(|tenant| tenant.roots.get(&new.root)?.replaced_by);
            Touched::writing([Object::Retirement(new.root)])
                .relying_on([Object::Successor(new.root), Object::InUse(new.root)])
                .relying_on(successor.into_iter().flat_map(|root| custodians(document, root)))
                .in_settled_state()
        }
        Body::RetireTenant => Touched::default().relying_on([Object::Roots, Object::Restore]),
        Body::Step(step) => touched(document, &step.body),
        // Each of its steps has a row.
        Body::ProposeChange(_) => Touched::default(),
        // These are no proposals, and no proposal relies on them.
        Body::SetKeyState(_)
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
        | Body::Block(_) => {
            debug_assert_eq!(body.endorsement_rule(), EndorsementRule::Single, "a proposal needs its own row");
            Touched::default()
        }
    }
}

/// Returns the objects whose change takes a custodian from a root, which may only be proposed.
fn custodians(document: &Document, root: RootId) -> Vec<Object> {
    let known = document.tenant().and_then(|tenant| tenant.roots.get(&root));
    match (known, document.graph().get(&root.into()).and_then(CheckedStatement::body)) {
        (Some(known), _) => members(document, &known.specs()),
        (None, Some(Body::ProposeRoot(spec))) => members(document, &spec.committees),
        (None, _) => Vec::new(),
    }
}

/// Returns the objects whose change takes a member from these committees.
fn members(document: &Document, committees: &[CommitteeSpec]) -> Vec<Object> {
    let nodes = committees.iter().flat_map(|committee| &committee.members);
    // A restore names only the nodes that continue.
    let has_lost = document.tenant().is_some_and(|tenant| nodes.clone().any(|node| tenant.lost.contains(node)));
    let own = nodes.flat_map(|node| [Object::LostNode(*node), Object::RemovedNode(*node)]);
    own.chain(has_lost.then_some(Object::Restore)).collect()
}
