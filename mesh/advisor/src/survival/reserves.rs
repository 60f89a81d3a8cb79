//! The facts of a document that decide which losses it survives, and the decisions that change them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::{Admin, Root};
use keymesh_mesh::state::{DocumentState, MeshState, TenantState};
use keymesh_wire::body::{BackupRequirement, Body, CommitteeSpec, CustodyClass};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};
use keymesh_wire::limits::VOTERS;
use serde::{Deserialize, Serialize};

use super::Loss;
use crate::conditions::custody::has_leased_keys;
use crate::conditions::{Surroundings, is_given_up};

/// The signers, holders and nodes that a mesh or tenant has, and the numbers that it needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserves {
    pub(super) subject: String,
    /// The kind of its signers.
    pub(super) role: Loss,
    pub(super) signers: BTreeSet<PrincipalId>,
    pub(super) suspended: BTreeSet<PrincipalId>,
    pub(super) endorsements: u8,
    pub(super) nodes: BTreeMap<NodeId, Member>,
    /// Empty in a tenant, where the custodians vote.
    pub(super) voters: BTreeSet<NodeId>,
    pub(super) roots: Vec<RootReserves>,
    pub(super) has_leased_keys: bool,
    /// True if it has keyrings, and all are leased.
    #[serde(default)]
    pub(super) leases_all_keys: bool,
    pub(super) has_backup_file: bool,
    pub(super) required_backup: Option<BackupRequirement>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    pub provider: String,
    pub works: bool,
    pub is_lessee: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RootReserves {
    /// Absent for a proposed root.
    pub id: Option<RootId>,
    pub committees: Vec<CommitteeSpec>,
    /// Custodians that cannot contribute.
    pub hindered: BTreeSet<NodeId>,
    /// The nodes that can use the key of each hardware term.
    pub terms: Vec<BTreeSet<NodeId>>,
    /// True if its custodians only open keys.
    pub is_retired: bool,
    /// The number of its newest holders and their threshold, if it can be recovered.
    pub holders: Option<(usize, usize)>,
}

/// The facts that a command needs to find the rows that a decision loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    Document,
    /// Also the answers of the nodes. Revocations never wait for these.
    Nodes,
}

impl Basis {
    /// Returns `None` for a decision that changes no row.
    pub fn of(decision: &Body) -> Option<Self> {
        match decision {
            Body::AddAdmin(_)
            | Body::RemoveAdmin(_)
            | Body::SuspendAdmin(_)
            | Body::LiftSuspension(_)
            | Body::SetEndorsements(_)
            | Body::NameHolders(_)
            | Body::ProposeRoot(_)
            | Body::AdmitNode(_)
            | Body::PlaceNode(_) => Some(Self::Document),
            Body::RemoveNode(_)
            | Body::DisplaceNode(_)
            | Body::NameVoters(_)
            | Body::ReshareRoot(_)
            | Body::RequireBackup(Some(_)) => Some(Self::Nodes),
            _ => None,
        }
    }
}

impl Reserves {
    pub fn of(state: &DocumentState, around: &Surroundings) -> Self {
        match state {
            DocumentState::Mesh(mesh) => Self::of_mesh(mesh, around),
            DocumentState::Tenant(tenant) => Self::of_tenant(tenant, around),
        }
    }

    pub fn of_mesh(mesh: &MeshState, around: &Surroundings) -> Self {
        let nodes = mesh.nodes.iter().chain(&mesh.former).map(|(node, card)| {
            (*node, Member { provider: card.provider.clone(), works: around.up.contains(node), is_lessee: false })
        });
        Self {
            subject: format!("mesh {}", mesh.name),
            role: Loss::Operator,
            signers: mesh.admins.keys().copied().collect(),
            suspended: suspended(&mesh.admins),
            endorsements: mesh.endorsements,
            nodes: nodes.collect(),
            voters: mesh.voters.clone(),
            roots: Vec::new(),
            has_leased_keys: false,
            leases_all_keys: false,
            has_backup_file: mesh.backup.is_some(),
            required_backup: None,
        }
    }

    pub fn of_tenant(tenant: &TenantState, around: &Surroundings) -> Self {
        let nodes = tenant.nodes.iter().map(|(node, placed)| {
            let works = around.of_lessee(tenant, node).is_none();
            (*node, Member { provider: placed.provider.clone(), works, is_lessee: placed.lessee })
        });
        let roots = tenant.kept_roots().filter(|root| !is_given_up(tenant, &root.id));
        Self {
            subject: format!("tenant {}", tenant.name),
            role: Loss::Admin,
            signers: tenant.admins.keys().copied().collect(),
            suspended: suspended(&tenant.admins),
            endorsements: tenant.endorsements,
            nodes: nodes.collect(),
            voters: BTreeSet::new(),
            roots: roots.map(|root| RootReserves::of(tenant, root, around)).collect(),
            has_leased_keys: has_leased_keys(tenant),
            leases_all_keys: !tenant.keyrings.is_empty()
                && tenant.keyrings.values().all(|keyring| keyring.class != CustodyClass::Quorum),
            has_backup_file: tenant.backup.is_some(),
            required_backup: tenant.required_backup.clone().filter(|_| tenant.awaits_backups(around.now)),
        }
    }

    /// Applies a decision, as if the nodes had completed it. The core previews only the steps of tenant files.
    pub(super) fn apply(&mut self, decision: &Body) {
        match decision {
            Body::AddAdmin(person) => _ = self.signers.insert(person.principal),
            Body::RemoveAdmin(who) => _ = self.signers.remove(who),
            Body::SuspendAdmin(who) => _ = self.suspended.insert(*who),
            Body::LiftSuspension(who) => _ = self.suspended.remove(who),
            Body::SetEndorsements(number) => self.endorsements = *number,
            Body::RequireBackup(required) => self.required_backup.clone_from(required),
            Body::NameVoters(voters) => self.voters = voters.iter().copied().collect(),
            Body::PlaceNode(placed) => self.add_node(placed.node, &placed.provider, placed.lessee),
            Body::AdmitNode(card) => {
                if self.voters.len() == self.nodes.len() && self.voters.len() < VOTERS {
                    self.voters.insert(card.node);
                }
                self.add_node(card.node, &card.provider, false);
            }
            Body::RemoveNode(node) | Body::DisplaceNode(node) => {
                self.nodes.remove(node);
                self.voters.remove(node);
            }
            Body::ProposeRoot(spec) => {
                self.roots.push(RootReserves { committees: spec.committees.clone(), ..RootReserves::default() });
            }
            Body::NameHolders(set) => {
                if let Some(root) = self.root(set.root) {
                    root.holders = Some((set.holders.len(), set.threshold.into()));
                }
            }
            Body::ReshareRoot(reshare) => {
                if let Some(root) = self.root(reshare.sharing.root)
                    && let Some(committee) = root.committees.get_mut(usize::from(reshare.sharing.committee))
                {
                    committee.clone_from(&reshare.spec);
                    root.hindered.retain(|node| !reshare.spec.members.contains(node));
                }
            }
            _ => {}
        }
    }

    fn add_node(&mut self, node: NodeId, provider: &str, is_lessee: bool) {
        let works = self.nodes.get(&node).is_none_or(|known| known.works);
        self.nodes.insert(node, Member { provider: provider.to_owned(), works, is_lessee });
    }

    fn root(&mut self, id: RootId) -> Option<&mut RootReserves> {
        self.roots.iter_mut().find(|root| root.id == Some(id))
    }

    pub(super) fn working(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes.iter().filter(|(_, member)| member.works).map(|(node, _)| node)
    }
}

impl RootReserves {
    fn of(tenant: &TenantState, root: &Root, around: &Surroundings) -> Self {
        let hindered = root.committees.iter().flat_map(|committee| {
            let members = committee.spec.members.iter().copied();
            members.filter(move |node| {
                committee.frozen || around.of_custodian(tenant, (root.id, committee), node).is_some()
            })
        });
        let set = tenant.newest_recovery_set(&root.id).filter(|_| !tenant.unrecoverable_roots().contains_key(&root.id));
        Self {
            id: Some(root.id),
            committees: root.specs(),
            hindered: hindered.collect(),
            terms: root.hardware.iter().map(|term| &tenant.servers_of(term) - &around.without_token).collect(),
            is_retired: root.retired,
            holders: set.map(|(_, set)| (set.holders.holders.len(), set.holders.threshold.into())),
        }
    }
}

fn suspended(admins: &BTreeMap<PrincipalId, Admin>) -> BTreeSet<PrincipalId> {
    admins.iter().filter(|(_, admin)| admin.suspended).map(|(id, _)| *id).collect()
}
