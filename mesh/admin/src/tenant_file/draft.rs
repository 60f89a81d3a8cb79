//! Turns the operations of a file into one [`Change`], without asking a node.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::evidence::is_needed;
use keymesh_mesh::state::{Document, DocumentState};
use keymesh_wire::body::{
    Body, ClientRevocation, EvidenceRoot, NewPolicy, NewRoles, Quota, Revocation, RoleRevocation, Scope, Subject,
};
use keymesh_wire::ids::{KeyringId, PrincipalId};
use keymesh_wire::time::WallTime;

use super::difference::Step;
use super::operation::{Operation, REMOVED, options_of};
use super::setup::Present;
use crate::change::Change;
use crate::client::gateways;
use crate::error::{AdminError, ErrorKind};
use crate::session::change_set::BaseState as _;
use crate::session::names::parent_and_name;
use crate::session::partial_tenant::excerpts;
use crate::volumes;
use crate::{fleet, role};

/// The change for some differences, as far as it can be built.
#[derive(Debug)]
pub(super) struct Draft {
    pub change: Change,
    /// The differences that the change lacks, by their subjects.
    pub left_out: BTreeMap<String, Obstacle>,
    /// The keys that clients need before the change can be signed, by the path of their keyring.
    pub missing_keys: BTreeMap<String, BTreeSet<String>>,
}

/// The reason why a change lacks a difference.
#[derive(Debug)]
pub(super) enum Obstacle {
    /// The namespace or keyring with this path does not exist yet.
    NoPlace(String),
    /// A key that the client needs does not exist yet.
    NoKey,
    Invalid(AdminError),
}

impl From<AdminError> for Obstacle {
    fn from(error: AdminError) -> Self {
        Self::Invalid(error)
    }
}

impl Draft {
    /// Builds the change. Returns `None` if the signer's roles hide a part of the tenant.
    pub(super) fn of(present: &mut Present, steps: &[&Step], signer: PrincipalId, now: WallTime) -> Option<Self> {
        let mut builder = Builder { present, signer, now, missing_keys: BTreeMap::new() };
        let (mut left_out, mut decisions) = (BTreeMap::new(), Vec::new());
        for (subject, operation) in steps.iter().filter_map(|step| Some((&step.subject, step.operation()?))) {
            match builder.decisions(operation) {
                Ok(bodies) => decisions.extend(bodies.into_iter().map(|body| (subject, body))),
                Err(obstacle) => _ = left_out.insert(subject.clone(), obstacle),
            }
        }
        let missing_keys = builder.missing_keys;
        let document = present.part.whole_document()?;
        let following = match consequences(document, &decisions) {
            Ok(following) => following,
            Err((subject, error)) => {
                left_out.insert(subject.clone(), error.into());
                Vec::new()
            }
        };
        // The file's own decision about a gateway's role comes last, so that it counts.
        let change = Change::new(document, following.into_iter().chain(decisions.into_iter().map(|(_, body)| body)));
        Some(Self { change, left_out, missing_keys })
    }

    /// Returns the draft without any step.
    pub(super) fn emptied(mut self) -> Self {
        self.change.steps.clear();
        self
    }
}

/// Returns the roles that gateways gain and lose with their clients. Fails for a fleet that would not fit the other decisions.
fn consequences<'s>(
    document: &Document,
    decisions: &[(&'s String, Body)],
) -> Result<Vec<Body>, (&'s String, AdminError)> {
    let depends =
        |(_, body): &&(&String, Body)| matches!(body, Body::SetFleet(_) | Body::AddClient(_) | Body::RevokeClient(_));
    let Some((first, _)) = decisions.iter().find(depends) else { return Ok(Vec::new()) };
    let steps = Change::new(document, decisions.iter().map(|(_, body)| body.clone())).steps;
    let after = document.after(&steps).map_err(|error| (*first, error.into()))?;
    let (Some(before), DocumentState::Tenant(after)) = (document.tenant(), &*after) else { return Ok(Vec::new()) };
    let mut following = Vec::new();
    for (subject, body) in decisions {
        match body {
            Body::SetFleet(new) => fleet::ensure_usable(after, new).map_err(|error| (*subject, error))?,
            Body::AddClient(new) => {
                let neighbours = after.clients.get(&new.keyring).into_iter().flat_map(|all| all.values());
                volumes::check_neighbours(new, neighbours.map(|other| &other.new))
                    .map_err(|error| (*subject, error))?;
                following.extend(gateways::assignments(after, new));
                following.extend(gateways::replaced(before, new).iter().flat_map(|old| gateways::removals(after, old)));
            }
            Body::RevokeClient(gone) => {
                following.extend(
                    before
                        .client(&gone.keyring, &gone.name)
                        .into_iter()
                        .flat_map(|old| gateways::removals(after, &old.new)),
                );
            }
            _ => {}
        }
    }
    Ok(following)
}

struct Builder<'p> {
    present: &'p mut Present,
    signer: PrincipalId,
    now: WallTime,
    missing_keys: BTreeMap<String, BTreeSet<String>>,
}

impl Builder<'_> {
    /// Returns the decisions that an operation consists of. Namespaces and keyrings have none, because they are created first.
    fn decisions(&mut self, operation: &Operation) -> Result<Vec<Body>, Obstacle> {
        let bodies = match operation {
            Operation::CreateNamespace(_) | Operation::CreateKeyring { .. } => Vec::new(),
            Operation::SetQuota { scope, keys } => {
                vec![Body::SetQuota(Quota { scope: self.scope(scope)?, keys: Some(*keys) })]
            }
            Operation::SetPolicy { scope, text } => {
                vec![Body::SetPolicy(NewPolicy { scope: self.scope(scope)?, text: text.clone() })]
            }
            Operation::Grant { person, roles, scope, until } => {
                let (principal, name, scope) = (person.principal, person.name.clone(), self.scope(scope)?);
                let new = NewRoles { principal, name, scope, roles: roles.clone(), until: *until };
                vec![role::assignment(self.tenant(), self.signer, new)?]
            }
            Operation::Trust { kind, roots, .. } => {
                let of_kind = self.tenant().evidence_roots().values().filter(|(of, _)| of == kind);
                let mut known: Vec<Vec<u8>> = of_kind.map(|(_, root)| root.clone()).collect();
                let before = known.len();
                // An entry can need an earlier one, which verifies it.
                for root in roots {
                    let is_needed = is_needed(*kind, &known, root, self.now);
                    if is_needed.map_err(|problem| AdminError::new(ErrorKind::Certificate, problem.to_string()))? {
                        known.push(root.clone());
                    }
                }
                known
                    .drain(before..)
                    .map(|certificate| Body::TrustEvidence(EvidenceRoot { kind: *kind, certificate }))
                    .collect()
            }
            Operation::TrustIssuer(issuer) => vec![Body::TrustEvidence(issuer.to_trusted())],
            Operation::SetFleet { name, fleet } => {
                let keyring = self.scope(&fleet.scope).and_then(|_| self.keyring(&fleet.keyring))?;
                let tenant = excerpts::whole(self.tenant())?;
                vec![Body::SetFleet(fleet::declared(tenant, name, &options_of(fleet.clone())?, keyring)?)]
            }
            Operation::SetClient { path, client } => {
                let (place, name) = parent_and_name(path)?;
                let keyring = self.keyring(place)?;
                let registration = client.registration(&mut self.present.part, keyring, name)?;
                if !registration.missing_keys.is_empty() {
                    self.missing_keys.entry(place.to_owned()).or_default().extend(registration.missing_keys);
                }
                vec![Body::AddClient(registration.client.ok_or(Obstacle::NoKey)?)]
            }
            Operation::RevokeRole { holder, role, scope } => {
                vec![Body::RevokeGrant(RoleRevocation { principal: *holder, role: *role, scope: self.scope(scope)? })]
            }
            Operation::Distrust(hash) => vec![Body::DistrustEvidence(*hash)],
            Operation::DistrustIssuer(name) => {
                let named = self.tenant().issuers().filter(|(_, issuer)| issuer.name == *name);
                named.map(|(hash, _)| Body::DistrustEvidence(hash)).collect()
            }
            Operation::RevokeFleet(name) => {
                vec![Body::Revoke(Revocation { subject: Subject::Fleet(name.clone()), reason: REMOVED.to_owned() })]
            }
            Operation::RevokeClient(path) => {
                let (place, name) = parent_and_name(path)?;
                vec![Body::RevokeClient(ClientRevocation {
                    keyring: self.keyring(place)?,
                    name: name.to_owned(),
                    machine: None,
                })]
            }
        };
        bodies.iter().try_for_each(Body::check).map_err(AdminError::usage)?;
        Ok(bodies)
    }

    fn tenant(&self) -> &PartialState {
        self.present.tenant()
    }

    fn scope(&self, path: &str) -> Result<Scope, Obstacle> {
        self.present.scope(path).ok_or_else(|| Obstacle::NoPlace(path.to_owned()))
    }

    fn keyring(&self, path: &str) -> Result<KeyringId, Obstacle> {
        match self.scope(path)? {
            Scope::Keyring(keyring) => Ok(keyring),
            Scope::Tenant | Scope::Namespace(_) => Err(AdminError::usage(format!("{path} is no keyring")).into()),
        }
    }
}
