//! The roles and certificates that were revoked, so that commands do not give them again unnoticed.
//!
//! No statement is void because of this: whoever may assign a role could also give it to a new key of the same person.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, Credential, NewClient, Role, Scope};
use keymesh_wire::entries::RevokedRight;
use keymesh_wire::ids::{BlobHash, KeyringId, PrincipalId};

use super::TenantState;
use crate::state::graph::{Graph, Index};

/// A holder, with the role that a statement gives, if it is about one.
type Given = (BlobHash, Option<Role>, Scope);

impl TenantState {
    /// Returns a revocation that this statement would undo. If a person has no rights left, any role undoes their revocation.
    pub fn undone_by(&self, body: &Body) -> Option<&RevokedRight> {
        self.undone(body, |given, revoked| self.covers(given, revoked) || self.covers(revoked, given))
    }

    /// Like [`TenantState::undone_by`], but for a new namespace or keyring inside the statement's scope.
    pub fn undone_in_new_scope(&self, body: &Body) -> Option<&RevokedRight> {
        self.undone(body, |around, revoked| self.covers(revoked, around))
    }

    fn undone(&self, body: &Body, overlaps: impl Fn(&Scope, &Scope) -> bool) -> Option<&RevokedRight> {
        let given = given_by(body);
        let has_rights = |holder: &BlobHash| {
            self.grants
                .iter()
                .map(|grant| &grant.principal)
                .chain(self.admins.keys())
                .any(|who| of_person(who) == *holder)
        };
        let is_undone = |revoked: &&RevokedRight| {
            given.iter().filter(|(holder, ..)| *holder == revoked.holder).any(|(holder, role, scope)| {
                *role == revoked.role && overlaps(scope, &revoked.scope) || !has_rights(holder)
            })
        };
        self.revoked.iter().find(is_undone)
    }

    pub(super) fn fold_revoked_rights(&mut self, graph: &Graph, valid: &[Index]) {
        let bodies = || valid.iter().filter_map(|index| Some((*index, graph.entries()[*index].statement.body()?)));
        let mut given: BTreeMap<BlobHash, Vec<(Index, Given)>> = BTreeMap::new();
        let mut clients: BTreeMap<(KeyringId, &str), Vec<(Index, &NewClient)>> = BTreeMap::new();
        for (index, body) in bodies() {
            given_by(body).into_iter().for_each(|right| given.entry(right.0).or_default().push((index, right)));
            if let Body::AddClient(new) = body {
                clients.entry((new.keyring, &new.name)).or_default().push((index, new));
            }
        }
        self.revoked.clear();
        // A tenant's file may bring back what a change removed.
        for (index, body) in bodies().filter(|(index, _)| !graph.entries()[*index].statement.is_step()) {
            let ended: Vec<Given> = match body {
                Body::RevokeGrant(gone) => vec![(of_person(&gone.principal), Some(gone.role), gone.scope)],
                Body::RemoveAdmin(who) => vec![(of_person(who), None, Scope::Tenant)],
                Body::RevokeClient(gone) if gone.machine.is_none() => {
                    let registrations = clients.get(&(gone.keyring, gone.name.as_str())).into_iter().flatten();
                    let earlier = registrations.filter(|(added, _)| !graph.precedes(index, *added));
                    earlier.flat_map(|(_, client)| certificates(client)).collect()
                }
                _ => continue,
            };
            let by = graph.entries()[index].statement.author();
            for (holder, role, scope) in ended {
                let mut later = given.get(&holder).into_iter().flatten().filter(|(at, _)| graph.precedes(index, *at));
                if !later.any(|(_, (_, new, _))| role.is_none() || *new == role) {
                    self.revoked.insert(RevokedRight { holder, role, scope, by });
                }
            }
        }
    }
}

fn given_by(body: &Body) -> Vec<Given> {
    let roles = |who, roles: &[Role], scope| roles.iter().map(|role| (of_person(who), Some(*role), scope)).collect();
    match body {
        Body::Grant(new) => roles(&new.principal, &[new.role], new.scope),
        Body::Delegate(new) => roles(&new.principal, &new.roles, Scope::Namespace(new.namespace)),
        Body::AssignRoles(new) => roles(&new.principal, &new.roles, new.scope),
        Body::AddAdmin(new) => vec![(of_person(&new.principal), None, Scope::Tenant)],
        Body::AddClient(new) => certificates(new).collect(),
        _ => Vec::new(),
    }
}

fn certificates(client: &NewClient) -> impl Iterator<Item = Given> {
    client.credentials.iter().filter_map(|credential| match credential {
        Credential::Certificate { key, .. } => Some((*key, None, Scope::Keyring(client.keyring))),
        _ => None,
    })
}

fn of_person(who: &PrincipalId) -> BlobHash {
    BlobHash::from_bytes(*who.as_bytes())
}
