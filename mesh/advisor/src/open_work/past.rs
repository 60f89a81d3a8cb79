//! Reads from a tenant's history who has left, and what they had.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{BackupRequirement, Body, Credential, Role};
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, RootId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::present_roots;
use crate::decisions;
use crate::names::of_all_nodes;
use crate::proposal::list::Proposal;
use crate::situation::earlier::{self, Survived};
use crate::words::short;

/// The facts that a tenant's document lacks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Outside {
    pub(super) members: BTreeSet<NodeId>,
    /// The nodes that operators removed from the mesh, with the time.
    pub(super) removed: BTreeMap<NodeId, WallTime>,
    names: BTreeMap<NodeId, String>,
    /// The recipients of the nodes' continuous backups, as far as they are known.
    pub recipients: BTreeSet<BlobHash>,
}

impl Outside {
    /// Reads the mesh's document.
    pub fn of(mesh: &Document) -> Self {
        let Some(state) = mesh.mesh() else { return Self::default() };
        let mut removed = BTreeMap::new();
        for (statement, body) in decisions::in_order(mesh, |body| matches!(body, Body::RemoveNode(_))) {
            if let Body::RemoveNode(node) = body
                && !state.nodes.contains_key(node)
            {
                removed.insert(*node, statement.time());
            }
        }
        let members = state.nodes.keys().copied().collect();
        Self { members, removed, names: of_all_nodes(mesh), recipients: BTreeSet::new() }
    }
}

/// The part of a tenant's history that its state does not show.
#[derive(Debug, Clone, Default)]
pub struct Past {
    /// The losses that the tenant once survived.
    pub survived: Survived,
    /// All people and nodes that the tenant has or had.
    pub(super) parties: BTreeMap<PrincipalId, Departure>,
    /// The person who generated each secret of a client.
    pub(super) secrets: BTreeMap<Credential, PrincipalId>,
    /// The backups that admins have required, the oldest first.
    pub(super) required_backups: Vec<BackupRequirement>,
    pub(super) outside: Outside,
}

/// A person or node as it left, or would leave now.
#[derive(Debug, Clone)]
pub(super) struct Departure {
    pub name: String,
    pub has_left: bool,
    pub since: WallTime,
    pub party: Party,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Party {
    Person(FormerPerson),
    /// A replacement moves a node's shares first. So a node that left with a share was stolen, or has failed.
    Node {
        had_share: bool,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FormerPerson {
    pub names: BTreeSet<String>,
    /// True unless the person could only read.
    pub could_act_alone: bool,
    pub had_backup_key: bool,
    /// The number of [`Past::required_backups`] at the last end of one of the person's rights, if one has ended.
    pub required_backups: Option<usize>,
}

impl Past {
    /// Reads the statements about a tenant as a whole.
    pub fn of(document: &Document, outside: Outside) -> Self {
        let mut past = Self { survived: earlier::survived(document), outside, ..Self::default() };
        if let Some(tenant) = document.tenant() {
            past.add_people(document, tenant);
            past.add_nodes(document, tenant);
        }
        past
    }

    fn add_people(&mut self, document: &Document, tenant: &TenantState) {
        let is_selected = |body: &Body| {
            matches!(
                body,
                Body::TenantGenesis(_)
                    | Body::AddAdmin(_)
                    | Body::Grant(_)
                    | Body::Delegate(_)
                    | Body::AssignRoles(_)
                    | Body::RemoveAdmin(_)
                    | Body::SuspendAdmin(_)
                    | Body::RevokeGrant(_)
                    | Body::VerifyBackup(_)
                    | Body::RequireBackup(_)
                    | Body::AddClient(_)
            )
        };
        for (statement, body) in decisions::in_order(document, is_selected) {
            self.read(statement, body);
        }
        let removals = Proposal::all_decisions(document).filter_map(|(_, decision)| match decision {
            Body::RemoveAdmin(who) => Some(*who),
            _ => None,
        });
        let (removals, with_roles): (BTreeSet<_>, BTreeSet<_>) =
            (removals.collect(), tenant.grants.iter().map(|grant| grant.principal).collect());
        // Gateways have roles, too. The revocation of a machine says what is left to do for it.
        self.parties.retain(|who, _| !tenant.gateways.values().any(|gateways| gateways.contains(who)));
        for (who, departure) in &mut self.parties {
            let stays = tenant.admins.get(who).is_some_and(|admin| !admin.suspended || !removals.contains(who));
            departure.has_left &= !stays && !with_roles.contains(who);
        }
    }

    fn read(&mut self, statement: &CheckedStatement, body: &Body) {
        let acts = |roles: &[Role]| roles.iter().any(|role| *role != Role::Auditor);
        match body {
            Body::TenantGenesis(genesis) => {
                genesis.admins.iter().for_each(|admin| self.empower(admin.principal, &admin.name, true));
            }
            Body::AddAdmin(admin) => self.empower(admin.principal, &admin.name, true),
            Body::Grant(new) => self.empower(new.principal, &new.name, acts(&[new.role])),
            Body::Delegate(new) => self.empower(new.principal, &new.name, acts(&new.roles)),
            Body::AssignRoles(new) => self.empower(new.principal, &new.name, acts(&new.roles)),
            Body::RemoveAdmin(who) | Body::SuspendAdmin(who) => self.end_right(who, statement.time()),
            Body::RevokeGrant(gone) => self.end_right(&gone.principal, statement.time()),
            Body::VerifyBackup(_) => {
                if let Some(Departure { party: Party::Person(person), .. }) = self.parties.get_mut(&statement.author())
                {
                    person.had_backup_key = true;
                }
            }
            Body::RequireBackup(required) => self.required_backups.extend(required.clone()),
            // A registration repeats the earlier credentials, whose secrets its author has not seen.
            Body::AddClient(client) => {
                for secret in client.credentials.iter().filter(|credential| is_secret(credential)) {
                    self.secrets.entry(secret.clone()).or_insert(statement.author());
                }
            }
            _ => {}
        }
    }

    fn empower(&mut self, who: PrincipalId, name: &str, can_act: bool) {
        let party = Party::Person(FormerPerson::default());
        let new = Departure { name: name.to_owned(), has_left: false, since: WallTime(0), party };
        if let Party::Person(person) = &mut self.parties.entry(who).or_insert(new).party {
            person.names.insert(name.to_owned());
            person.could_act_alone |= can_act;
        }
    }

    fn end_right(&mut self, who: &PrincipalId, time: WallTime) {
        if let Some(Departure { has_left, since, party: Party::Person(person), .. }) = self.parties.get_mut(who) {
            (*has_left, *since, person.required_backups) = (true, time, Some(self.required_backups.len()));
        }
    }

    fn add_nodes(&mut self, document: &Document, tenant: &TenantState) {
        let roots: BTreeSet<RootId> = present_roots(tenant).map(|root| root.id).collect();
        let mut committees: BTreeMap<(RootId, usize), &Vec<NodeId>> = BTreeMap::new();
        let (mut displaced, mut with_share) = (BTreeMap::new(), BTreeSet::<NodeId>::new());
        let is_selected =
            |body: &Body| matches!(body, Body::ProposeRoot(_) | Body::ReshareRoot(_) | Body::DisplaceNode(_));
        for (statement, body) in decisions::in_order(document, is_selected) {
            match body {
                Body::ProposeRoot(spec) if roots.contains(&RootId::from(statement.id())) => {
                    let specs = spec.committees.iter().enumerate();
                    committees.extend(specs.map(|(place, spec)| ((statement.id().into(), place), &spec.members)));
                }
                Body::ReshareRoot(reshare) if roots.contains(&reshare.sharing.root) => {
                    let place = (reshare.sharing.root, reshare.sharing.committee.into());
                    // Only times compare the statements of two documents.
                    let was_removed =
                        |node: &&NodeId| self.outside.removed.get(*node).is_some_and(|time| *time < statement.time());
                    let earlier = committees.insert(place, &reshare.spec.members);
                    with_share.extend(earlier.into_iter().flatten().filter(was_removed));
                }
                Body::DisplaceNode(node) if !tenant.nodes.contains_key(node) => {
                    displaced.insert(*node, statement.time());
                    with_share.extend(committees.values().any(|members| members.contains(node)).then_some(*node));
                }
                _ => {}
            }
        }
        // Admins declare a node lost only if its disks are destroyed.
        for node in tenant.nodes.keys().chain(displaced.keys()).filter(|node| !tenant.lost.contains(node)) {
            let left = displaced.get(node).into_iter().chain(self.outside.removed.get(node)).min().copied();
            let had_share = with_share.contains(node) || present_roots(tenant).any(|root| root.has_custodian(node));
            let name = self.outside.names.get(node).cloned().unwrap_or_else(|| short(node));
            let (has_left, since) = (left.is_some(), left.unwrap_or_default());
            self.parties.insert(*node, Departure { name, has_left, since, party: Party::Node { had_share } });
        }
    }
}

/// Returns true if the command that creates such a credential shows its secret.
fn is_secret(credential: &Credential) -> bool {
    match credential {
        Credential::Secret(_) | Credential::AccessKey { .. } | Credential::Token(_) => true,
        Credential::Certificate { .. } | Credential::Login(_) => false,
    }
}
