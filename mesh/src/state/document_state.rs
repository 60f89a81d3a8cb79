//! The folded state of a document, of either kind.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::VerifiedBackup;
use keymesh_wire::ids::{NodeId, PrincipalId};
use serde::Serialize;

use super::admins::Admin;
use super::mesh::MeshState;
use super::tenant::TenantState;

/// The result of folding a document's statements.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DocumentState {
    /// The mesh's document.
    Mesh(MeshState),
    /// A tenant's document.
    Tenant(TenantState),
}

impl DocumentState {
    /// Returns the nodes that vote on blocks or epochs, or did before.
    pub(super) fn custodians(&self) -> BTreeSet<NodeId> {
        match self {
            Self::Mesh(mesh) => mesh.nodes.keys().chain(&mesh.voters).copied().collect(),
            Self::Tenant(tenant) => {
                let specs =
                    tenant.roots.values().flat_map(|root| &root.committees).flat_map(|committee| &committee.specs);
                tenant.nodes.keys().chain(specs.flat_map(|spec| &spec.members)).copied().collect()
            }
        }
    }

    /// Returns the nodes that have to support a level before the document can have it.
    pub fn serving_nodes(&self) -> BTreeSet<NodeId> {
        match self {
            Self::Mesh(mesh) => mesh.nodes.keys().copied().collect(),
            Self::Tenant(tenant) => tenant.nodes.keys().copied().filter(|node| !tenant.lost.contains(node)).collect(),
        }
    }

    /// Returns the newest backup that an admin opened completely.
    pub fn backup(&self) -> Option<VerifiedBackup> {
        match self {
            Self::Mesh(mesh) => mesh.backup,
            Self::Tenant(tenant) => tenant.backup,
        }
    }

    /// Returns the admins of the document.
    pub fn admins(&self) -> &BTreeMap<PrincipalId, Admin> {
        match self {
            Self::Mesh(mesh) => &mesh.admins,
            Self::Tenant(tenant) => &tenant.admins,
        }
    }
}
