//! The proposals that wait. A single proposal is a change with one step, so a reader of this list cannot overlook steps.

use std::collections::BTreeMap;

use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::document::Pending;
use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::body::{Body, NewPolicy, NewRoles, Role, Scope};
use keymesh_wire::ids::{BlobHash, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

/// A proposal that waits for admins or for a block. Of equal changes, the first one stands for all.
#[derive(Debug, Clone, Copy)]
pub struct Proposal<'d> {
    document: &'d Document,
    pub statement: &'d CheckedStatement,
    pub support: &'d Pending,
}

impl<'d> Proposal<'d> {
    /// Returns the proposals of a mesh or tenant, ordered by id.
    pub fn all(document: &'d Document) -> impl Iterator<Item = Self> + Clone {
        raw(document).iter().filter_map(move |support| Self::new(document, support))
    }

    /// Finds a proposal, also by the id of an equal change.
    pub fn find(document: &'d Document, id: &StatementId) -> Option<Self> {
        let all = raw(document);
        let place = |id: &StatementId| all.binary_search_by_key(id, |one| one.statement).ok();
        Self::new(document, &all[place(id).or_else(|| place(&document.listed_as(id)))?])
    }

    /// Returns each decision that waits, with its proposal.
    pub fn all_decisions(document: &'d Document) -> impl Iterator<Item = (Self, &'d Body)> {
        Self::all(document).flat_map(|proposal| proposal.decisions().into_iter().map(move |body| (proposal, body)))
    }

    fn new(document: &'d Document, support: &'d Pending) -> Option<Self> {
        Some(Self { document, statement: document.graph().get(&support.statement)?, support })
    }

    pub fn id(&self) -> StatementId {
        self.support.statement
    }

    pub fn decisions(&self) -> Vec<&'d Body> {
        decisions_of(self.document, &self.id())
    }

    pub fn lacks_endorsements(&self) -> bool {
        self.support.persons.len() < self.support.required
    }

    /// Returns true if its author computed the end `until` from this duration.
    pub fn lasts(&self, until: WallTime, duration: Millis) -> bool {
        until.distance(self.statement.time().plus(duration)) < Millis::seconds(60)
    }

    /// Returns the open changes with the same steps, including this one. Returns nothing for a single proposal.
    pub fn equal_changes(&self) -> Vec<StatementId> {
        self.equal_in(&self.document.authority())
    }

    fn equal_in(&self, authority: &Authority<'_>) -> Vec<StatementId> {
        let graph = self.document.graph();
        let equal = graph.index(&self.id()).into_iter().flat_map(|index| authority.equal_changes(index));
        equal.map(|index| graph.entries().id(*index)).collect()
    }

    /// Returns the signers whose later files do not ask for this change. A [mark](abandonment) ends when its author signs the change.
    pub fn abandoned_by(&self) -> Vec<PrincipalId> {
        self.abandoned_in(&self.document.authority())
    }

    pub(super) fn abandoned_in(&self, authority: &Authority<'_>) -> Vec<PrincipalId> {
        let graph = self.document.graph();
        let marks: Vec<Body> = self.equal_in(authority).iter().map(abandonment).collect();
        let Some(proposal) = graph.index(&self.id()).filter(|_| !marks.is_empty()) else { return Vec::new() };
        let author = |index: &usize| {
            let step = Some(&graph.entries()[*index].statement).filter(|one| one.is_step())?;
            let signatures = || authority.signatures_under_change(proposal, &step.author());
            (marks.contains(step.body()?)
                && authority.is_valid(*index)
                && !signatures().into_iter().any(|signature| graph.precedes(*index, signature)))
            .then(|| step.author())
        };
        let mut authors: Vec<PrincipalId> = graph.frame().iter().filter_map(author).collect();
        authors.sort_unstable();
        authors.dedup();
        authors
    }
}

/// The signatures under the proposals of a mesh or tenant, for callers that have only its state.
#[derive(Debug, Clone, Copy)]
pub struct Tally<'s> {
    all: &'s [Pending],
    admins: &'s BTreeMap<PrincipalId, Admin>,
}

impl<'s> Tally<'s> {
    pub fn of_mesh(mesh: &'s MeshState) -> Self {
        Self { all: &mesh.pending, admins: &mesh.admins }
    }

    pub fn of_tenant(tenant: &'s TenantState) -> Self {
        Self { all: &tenant.pending, admins: &tenant.admins }
    }

    /// Returns an entry for each proposal, ordered by id. A change has the kind `propose-change`, whatever its steps are.
    pub fn entries(self) -> &'s [Pending] {
        self.all
    }

    /// Returns true if a single proposal of this kind waits.
    pub fn has(self, kind: &str) -> bool {
        self.all.iter().any(|one| one.kind == kind)
    }

    /// Returns the proposals that need more endorsements. The others wait only for a block.
    pub fn lacking(self) -> impl Iterator<Item = &'s Pending> {
        self.all.iter().filter(|one| one.persons.len() < one.required)
    }

    /// Returns the proposals whose authors still have the right to them.
    pub fn with_right(self) -> impl Iterator<Item = &'s Pending> {
        self.all.iter().filter(move |one| one.lost_right(self.admins).is_none())
    }

    /// Returns the proposals that admins should decide about.
    pub fn undecided(self) -> impl Iterator<Item = &'s Pending> {
        self.lacking().filter(move |one| one.lost_right(self.admins).is_none())
    }
}

fn raw(document: &Document) -> &[Pending] {
    match (document.mesh(), document.tenant()) {
        (Some(mesh), _) => &mesh.pending,
        (_, Some(tenant)) => &tenant.pending,
        (None, None) => &[],
    }
}

/// Returns the steps of a change, or the only decision of another statement.
pub fn decisions_of<'d>(document: &'d Document, id: &StatementId) -> Vec<&'d Body> {
    match document.graph().get(id).and_then(CheckedStatement::body) {
        Some(Body::ProposeChange(_)) => document.steps_of(id).into_iter().filter_map(CheckedStatement::body).collect(),
        single => single.into_iter().collect(),
    }
}

/// Returns the scope of the file from which a change comes. `signature` is the change or an endorsement of it.
pub fn file_of(document: &Document, signature: &StatementId) -> Option<Scope> {
    match document.graph().get(signature)?.body()? {
        Body::Endorse(proposal) => file_of(document, proposal),
        Body::ProposeChange(proposal) => proposal.file,
        _ => None,
    }
}

/// Returns the step that marks a change as abandoned. It belongs to no proposal and names no certificate, so it never acts.
///
/// Only its author can close a change, because a stolen key of a CI could otherwise block the admins.
pub fn abandonment(change: &StatementId) -> Body {
    Body::DistrustEvidence(BlobHash::from_bytes(*change.as_bytes()))
}

/// Returns the change that a step [marks](abandonment).
pub(crate) fn marked_change(document: &Document, step: &Body) -> Option<StatementId> {
    let Body::DistrustEvidence(hash) = step else { return None };
    let id = StatementId::from_bytes(*hash.as_bytes());
    matches!(document.graph().get(&id)?.body()?, Body::ProposeChange(_)).then_some(id)
}

/// Returns a decision in the form that equal ones share. An assignment of several roles is split, because a step has one object.
pub fn as_steps(decision: Body) -> Vec<Body> {
    match decision {
        Body::AssignRoles(new) => {
            new.roles.iter().map(|role| Body::AssignRoles(NewRoles { roles: vec![*role], ..new.clone() })).collect()
        }
        Body::SetPolicy(new) => vec![Body::SetPolicy(NewPolicy { text: comparable(&new.text), ..new })],
        other => vec![other],
    }
}

/// Returns the roles that a decision gives, each with its holder.
pub fn given_roles(decision: &Body) -> impl Iterator<Item = (PrincipalId, Role, Scope)> {
    let given = match decision {
        Body::Grant(new) => Some((new.principal, std::slice::from_ref(&new.role), new.scope)),
        Body::Delegate(new) => Some((new.principal, &new.roles[..], Scope::Namespace(new.namespace))),
        Body::AssignRoles(new) => Some((new.principal, &new.roles[..], new.scope)),
        _ => None,
    };
    given.into_iter().flat_map(|(who, roles, scope)| roles.iter().map(move |role| (who, *role, scope)))
}

/// Returns a policy without the differences that editors and git cause.
pub fn comparable(policy: &str) -> String {
    policy.replace("\r\n", "\n").trim().to_owned()
}
