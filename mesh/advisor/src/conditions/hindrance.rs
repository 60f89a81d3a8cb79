//! The reasons why a node does nothing for a tenant.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::RootCommittee;
use keymesh_wire::ids::{NodeId, RootId};
use serde::{Deserialize, Serialize};

use super::Surroundings;

/// The reason why a node does not act as a custodian or lessee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hindrance {
    Silent,
    /// It is silent, and starting it would not help, for example after a restore.
    Gone,
    Displaced,
    /// Its software does not know the tenant's rules.
    TooOld,
    /// It is not in the mesh, or its `/healthz` fails.
    NotServing,
    WithoutData,
    /// It may be behind, and so does not act as a custodian. It can still lease.
    Fenced,
    /// Two machines used its identity.
    Cloned,
    Lost,
    WithoutShare,
}

impl Hindrance {
    /// Returns the words before the names of such nodes.
    fn label(self) -> &'static str {
        match self {
            Self::Silent => "missing",
            Self::Gone => "no longer in the tenant, so starting them is not enough",
            Self::Displaced => "displaced, which `keymesh tenant place` undoes",
            Self::TooOld => "in need of an upgrade",
            Self::NotServing => "serving no agents",
            Self::WithoutData => "without the tenant's data",
            Self::Fenced => "fenced until other custodians confirm their data",
            Self::Cloned => "fenced, because two machines used their identity",
            Self::Lost => "declared lost",
            Self::WithoutShare => "without a share",
        }
    }
}

impl Surroundings {
    /// Returns true if a node is known to run software that cannot serve the tenant.
    pub fn is_too_old(&self, state: &TenantState, node: &NodeId) -> bool {
        self.levels.get(node).is_some_and(|level| Some(*level) < state.level)
    }

    /// Returns true if a node can release the tenant's leased keys, provided that it has a lease.
    pub fn can_lease(&self, state: &TenantState, node: &NodeId) -> bool {
        state.nodes.get(node).is_some_and(|placed| placed.lessee) && self.of_lessee(state, node).is_none()
    }

    /// Returns the reason why a node contributes nothing to the tenant's releases, whichever shares and tokens it has.
    pub(super) fn of_node(&self, state: &TenantState, node: &NodeId) -> Option<Hindrance> {
        if self.is_too_old(state, node) {
            Some(Hindrance::TooOld)
        } else if !self.up.contains(node) {
            Some(if state.nodes.contains_key(node) { Hindrance::Silent } else { Hindrance::Gone })
        } else if !state.nodes.contains_key(node) {
            Some(Hindrance::Displaced)
        } else if state.cloned.contains(node) {
            Some(Hindrance::Cloned)
        } else {
            self.hindered.get(node).copied()
        }
    }

    pub(crate) fn of_lessee(&self, state: &TenantState, node: &NodeId) -> Option<Hindrance> {
        self.of_node(state, node).filter(|hindrance| *hindrance != Hindrance::Fenced)
    }

    /// Returns the reason why a member of a root's committee cannot contribute.
    pub(crate) fn of_custodian(
        &self,
        state: &TenantState,
        (root, committee): (RootId, &RootCommittee),
        node: &NodeId,
    ) -> Option<Hindrance> {
        // While a new epoch begins, custodians still have their earlier shares.
        let had_share = committee.past.iter().any(|past| past.spec.members.contains(node));
        let lacks_share = self.without_share.contains(&(*node, root)) && !had_share;
        self.of_node(state, node)
            .or(state.lost.contains(node).then_some(Hindrance::Lost))
            .or(lacks_share.then_some(Hindrance::WithoutShare))
    }

    /// Names nodes after their hindrance, in one text for each kind.
    pub(super) fn name_hindered(&self, nodes: impl Iterator<Item = (Hindrance, NodeId)>) -> Vec<String> {
        let mut kinds: BTreeMap<Hindrance, BTreeSet<NodeId>> = BTreeMap::new();
        for (hindrance, node) in nodes {
            kinds.entry(hindrance).or_default().insert(node);
        }
        kinds.iter().map(|(hindrance, nodes)| format!("{}: {}", hindrance.label(), self.name_all(nodes))).collect()
    }
}
