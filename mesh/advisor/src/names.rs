//! Names of persons and nodes, for output.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{Document, MeshState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, PrincipalId};

use crate::natural_order::natural_key;
use crate::partial_state::PartialState;
use crate::words::short;

/// Returns the name under which a gateway gets a role for its clients.
pub fn gateway_name(agent: &PrincipalId) -> String {
    format!("gateway-{}", agent.short())
}

/// Names of principals, from documents.
#[derive(Debug, Clone, Default)]
pub struct Names {
    by_id: BTreeMap<PrincipalId, String>,
    /// The nodes that have left the mesh. A tenant's document does not show this, just as it lacks their names.
    removed_nodes: BTreeSet<NodeId>,
}

impl Names {
    /// Returns the names of the mesh's operators and nodes.
    pub fn of_mesh(mesh: &MeshState) -> Self {
        Self::default().with_mesh(mesh)
    }

    /// Adds the names of the mesh's operators and nodes.
    pub fn with_mesh(mut self, mesh: &MeshState) -> Self {
        self.by_id.extend(mesh.admins.iter().map(|(id, admin)| (*id, admin.person.name.clone())));
        self.by_id.extend(mesh.nodes.iter().map(|(id, card)| (*id, card.name.clone())));
        self
    }

    /// Returns the names of a document's admins.
    pub fn of_admins(admins: &BTreeMap<PrincipalId, Admin>) -> Self {
        Self { by_id: admins.iter().map(|(id, admin)| (*id, admin.person.name.clone())).collect(), ..Self::default() }
    }

    /// Adds the names of a tenant's admins and holders of roles.
    pub fn with_tenant(mut self, tenant: &PartialState) -> Self {
        self.by_id.extend(tenant.grants().iter().map(|grant| (grant.principal, grant.name.clone())));
        self.by_id.extend(tenant.admins().iter().map(|(id, admin)| (*id, admin.person.name.clone())));
        self
    }

    /// Adds one name, unless the principal has one.
    pub fn with(mut self, id: PrincipalId, name: String) -> Self {
        self.by_id.entry(id).or_insert(name);
        self
    }

    /// Adds nodes that have left the mesh.
    pub fn with_removed_nodes(mut self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        self.removed_nodes.extend(nodes);
        self
    }

    /// Returns true if the node is known to have left the mesh.
    pub fn is_removed(&self, node: &NodeId) -> bool {
        self.removed_nodes.contains(node)
    }

    /// Returns the name, or a prefix of the id if there is none.
    pub fn name(&self, id: &PrincipalId) -> String {
        self.by_id.get(id).filter(|name| !name.is_empty()).cloned().unwrap_or_else(|| short(id))
    }

    /// Returns the name with the full id. Use it where a name alone could mislead, because the proposer chooses it.
    pub fn with_id(&self, id: &PrincipalId) -> String {
        self.by_id
            .get(id)
            .filter(|name| !name.is_empty())
            .map_or_else(|| id.to_string(), |name| format!("{name} ({id})"))
    }

    /// Returns all principals with this name.
    pub fn called<'n>(&'n self, name: &'n str) -> impl Iterator<Item = PrincipalId> + 'n {
        self.by_id.iter().filter(move |(_, known)| *known == name).map(|(id, _)| *id)
    }

    /// Returns several names in natural order.
    pub fn sorted<'a>(&self, ids: impl IntoIterator<Item = &'a PrincipalId>) -> Vec<String> {
        let mut names = self.list(ids);
        names.sort_by_cached_key(|name| natural_key(name.as_str()));
        names
    }

    /// Returns several names in the given order.
    pub fn list<'a>(&self, ids: impl IntoIterator<Item = &'a PrincipalId>) -> Vec<String> {
        ids.into_iter().map(|id| self.name(id)).collect()
    }
}

/// Returns the names of a mesh's present and removed nodes.
pub fn of_all_nodes(mesh: &Document) -> BTreeMap<NodeId, String> {
    let (graph, authority) = (mesh.graph(), mesh.authority());
    let effective = graph.frame().iter().filter(|index| authority.is_effective(**index));
    let admitted = effective.filter_map(|index| match graph.entries()[*index].statement.body()? {
        Body::AdmitNode(card) => Some(card),
        _ => None,
    });
    let known = mesh.mesh().into_iter().flat_map(|mesh| mesh.replaced.values().chain(mesh.nodes.values()));
    admitted.chain(known).map(|card| (card.node, card.name.clone())).collect()
}
