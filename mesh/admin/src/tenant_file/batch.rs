//! Sends many steps of one sort together, if they are not a part of a change. Their commands would ask nothing, and would each read
//! and fold the tenant.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, NewNamespace, NewRoles, Quota, RoleRevocation, Scope};
use keymesh_wire::ids::NamespaceId;

use super::operation::Operation;
use super::setup::Present;
use crate::error::AdminError;
use crate::report::outcome::SentReport;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::{new_name, principal_names};
use crate::session::partial_tenant::PartialTenant;
use crate::session::root_lookup;
use crate::{keyring, role};

/// The operations that can share a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    Places,
    Quotas,
    Grants,
    Revocations,
}

impl Sort {
    pub(super) fn of(operation: &Operation) -> Option<Self> {
        match operation {
            Operation::CreateNamespace(_) | Operation::CreateKeyring { lease: None, .. } => Some(Self::Places),
            // Each lessee attests a new leased keyring with a statement. Hundreds of these at once would stall the nodes.
            Operation::CreateKeyring { lease: Some(_), .. } => None,
            Operation::SetQuota { .. } => Some(Self::Quotas),
            Operation::Grant { .. } => Some(Self::Grants),
            Operation::RevokeRole { .. } => Some(Self::Revocations),
            Operation::SetPolicy { .. }
            | Operation::Trust { .. }
            | Operation::TrustIssuer(_)
            | Operation::SetFleet { .. }
            | Operation::SetClient { .. }
            | Operation::Distrust(_)
            | Operation::DistrustIssuer(_)
            | Operation::RevokeFleet(_)
            | Operation::RevokeClient(_) => None,
        }
    }
}

/// Signed statements for operations of one sort.
pub(super) struct Batch {
    changes: ChangeSet<PartialTenant>,
    /// The place of each statement's operation.
    order: Vec<usize>,
}

impl Batch {
    /// Signs all operations. Returns `None` if one cannot be signed; its own command then names the obstacle.
    pub(super) fn sign(env: &Env, present: Present, sort: Sort, operations: &[&Operation]) -> Option<Self> {
        if sort == Sort::Places {
            // The custodians of a partial tenant would have to agree on each keyring's root.
            return present.is_whole().then(|| Self::of_places(env, present, operations))?;
        }
        let bodies: Option<Vec<Body>> = operations.iter().map(|one| decision(env, &present, one)).collect();
        let mut changes = ChangeSet::on_part(env, present.part).ok()?;
        changes.add_all(env, &bodies?).ok()?;
        Some(Self { changes, order: (0..operations.len()).collect() })
    }

    /// Signs one level of paths after another, because a namespace has an id only once it is signed.
    fn of_places(env: &Env, present: Present, operations: &[&Operation]) -> Option<Self> {
        let mut levels: BTreeMap<usize, Vec<(usize, &str)>> = BTreeMap::new();
        let mut namespaces: BTreeMap<&str, NamespaceId> = BTreeMap::new();
        for (place, operation) in operations.iter().enumerate() {
            let path = operation.created().filter(|path| present.scope(path).is_none())?;
            levels.entry(path.matches('/').count()).or_default().push((place, path));
            if let Some((parent, _)) = path.rsplit_once('/')
                && let Some(Scope::Namespace(id)) = present.scope(parent)
            {
                namespaces.insert(parent, id);
            }
        }
        let root = root_lookup::for_new_keyring(present.tenant(), &principal_names(env, present.tenant()))
            .ok()
            .map(|root| root.id);
        let (mut changes, mut order) = (ChangeSet::on_part(env, present.part).ok()?.raced(), Vec::new());
        for level in levels.into_values() {
            let creation = |(place, path): &(usize, &str)| {
                let (parent, name) = match path.rsplit_once('/') {
                    Some((parent, name)) => (Some(*namespaces.get(parent)?), new_name(name).ok()?),
                    None => (None, new_name(path).ok()?),
                };
                let Operation::CreateKeyring { lease, .. } = operations[*place] else {
                    return Some(Body::CreateNamespace(NewNamespace { parent, name }));
                };
                let (_, new) = keyring::prepare(env, &mut changes, (parent?, name), root?, *lease).ok()?;
                Some(Body::CreateKeyring(new))
            };
            let bodies: Option<Vec<Body>> = level.iter().map(creation).collect();
            for ((place, path), id) in level.into_iter().zip(changes.add_all(env, &bodies?).ok()?) {
                order.push(place);
                if let Operation::CreateNamespace(_) = operations[place] {
                    namespaces.insert(path, id.into());
                }
            }
        }
        Some(Self { changes, order })
    }

    /// Sends the statements, and returns a report for each operation.
    ///
    /// # Errors
    /// If no node accepts all of them. Nodes may have the first ones nevertheless.
    pub(super) fn send(self, env: &Env) -> Result<Vec<SentReport>, AdminError> {
        let mut all = self.changes.send(env, NodeSelection::All)?.report();
        let statements: BTreeMap<usize, _> = self.order.into_iter().zip(std::mem::take(&mut all.statements)).collect();
        Ok(statements.into_values().map(|one| SentReport { statements: vec![one], ..all.clone() }).collect())
    }
}

fn decision(env: &Env, present: &Present, operation: &Operation) -> Option<Body> {
    match operation {
        Operation::SetQuota { scope, keys } => {
            Some(Body::SetQuota(Quota { scope: present.scope(scope)?, keys: Some(*keys) }))
        }
        Operation::Grant { person, roles, scope, until } => {
            let (principal, name, scope) = (person.principal, person.name.clone(), present.scope(scope)?);
            let new = NewRoles { principal, name, scope, roles: roles.clone(), until: *until };
            role::statement(env, present.tenant(), env.signer().ok()?.principal(), new).ok()
        }
        // Only a fold shows whether the signer still has the right to the later ones.
        Operation::RevokeRole { holder, .. } if !present.is_whole() && *holder == env.signer().ok()?.principal() => {
            None
        }
        Operation::RevokeRole { holder, role, scope } => {
            Some(Body::RevokeGrant(RoleRevocation { principal: *holder, role: *role, scope: present.scope(scope)? }))
        }
        _ => None,
    }
}
