//! The facts about nodes that no document has, and the reasons why a node does nothing for a tenant.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_wire::ids::{NodeId, RootId, TenantId};
use keymesh_wire::printable::list_words;
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::Member;
use crate::conditions::BackupProgress;
use crate::names::Names;
use crate::words::short;

/// The reason why a node does not act as a custodian or lessee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Hindrance {
    Silent,
    /// It is silent, and starting it would not help, for example after a restore.
    Gone,
    Displaced,
    /// It has left the mesh.
    Removed,
    /// Its software does not know the tenant's rules.
    TooOld,
    /// It is not admitted yet, or its `/healthz` fails.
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
    /// Returns true if starting or repairing the node does not end it.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Gone | Self::Displaced | Self::Removed | Self::Cloned | Self::Lost)
    }

    /// Names the hindered nodes after their hindrance, in one text for each kind.
    pub(crate) fn name_all<'m>(nodes: impl IntoIterator<Item = &'m Member>) -> Vec<String> {
        let mut kinds: BTreeMap<Self, BTreeSet<String>> = BTreeMap::new();
        for (hindrance, node) in nodes.into_iter().filter_map(|node| Some((node.hindrance?, node))) {
            kinds.entry(hindrance).or_default().insert(node.name.clone());
        }
        kinds
            .into_iter()
            .map(|(kind, names)| format!("{}: {}", kind.label(), list_words(&Vec::from_iter(names))))
            .collect()
    }

    /// Returns the words before the names of such nodes.
    fn label(self) -> &'static str {
        match self {
            Self::Silent => "missing",
            Self::Gone => "no longer in the tenant, so starting them is not enough",
            Self::Displaced => "displaced from the tenant",
            Self::Removed => "removed from the mesh, so starting them is not enough",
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

/// The facts that the state of a document does not contain.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    pub now: WallTime,
    /// The nodes that answer, directly or through others.
    pub up: BTreeSet<NodeId>,
    /// True if no one has asked these nodes. Nothing then relies on those that are declared lost.
    pub is_assumed: bool,
    /// The names of the mesh's nodes.
    pub names: BTreeMap<NodeId, String>,
    /// The known reasons why nodes do not answer.
    pub reasons: BTreeMap<NodeId, String>,
    /// Custodians that lack their share of a root, as far as that is known.
    pub without_share: BTreeSet<(NodeId, RootId)>,
    /// Nodes that cannot use their key of a hardware term, as far as that is known.
    pub without_token: BTreeSet<NodeId>,
    /// Tenants for which a release on this node got no lease or too few partials. Only nodes know that.
    pub without_lease: BTreeSet<TenantId>,
    /// Tenants whose policies refused machines at this node that got the same keys before. Only nodes know that.
    pub locked_out: BTreeSet<TenantId>,
    /// The time up to which a continuous backup has everything of each node, as far as that is known.
    pub backed_up: BTreeMap<NodeId, WallTime>,
    /// The levels of the software of nodes that answer, as far as they are known.
    pub levels: BTreeMap<NodeId, Level>,
    /// Nodes that answer but do nothing for the tenant that is checked, as far as that is known.
    pub hindered: BTreeMap<NodeId, Hindrance>,
    /// Nodes that have left the mesh. A tenant's document does not show this.
    pub removed: BTreeSet<NodeId>,
}

/// The facts about nodes that only the client which asked them knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observations {
    /// The continuous backups of the nodes that answered.
    pub backups: BTreeMap<NodeId, Vec<BackupProgress>>,
    /// Nodes that did not answer a query. Their peers need some seconds to notice a failure.
    pub doubtful: BTreeSet<NodeId>,
}

impl Surroundings {
    /// Assumes that these nodes run and have no trouble.
    pub fn all_running<'n>(nodes: impl IntoIterator<Item = &'n NodeId>, names: &Names) -> Self {
        let up: BTreeSet<NodeId> = nodes.into_iter().copied().collect();
        let removed = up.iter().copied().filter(|node| names.is_removed(node)).collect();
        let names = up.iter().map(|node| (*node, names.name(node))).collect();
        Self { names, up, is_assumed: true, removed, ..Self::default() }
    }

    /// Assumes that all nodes and custodians of a tenant run.
    pub fn of_document(tenant: &TenantState, names: &Names) -> Self {
        let custodians = tenant.roots.values().flat_map(|root| &root.committees).flat_map(|one| &one.spec.members);
        Self::all_running(tenant.nodes.keys().chain(custodians), names)
    }

    /// Returns the name of a node, or the start of its id.
    pub(crate) fn name(&self, node: &NodeId) -> String {
        self.names.get(node).cloned().unwrap_or_else(|| short(node))
    }

    /// Returns the names of nodes as a list.
    pub fn name_all<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> String {
        let mut names: Vec<String> = nodes.into_iter().map(|node| self.name(node)).collect();
        names.sort();
        list_words(&names)
    }

    /// Returns true if a node is known to run software that cannot serve the tenant.
    pub fn is_too_old(&self, state: &TenantState, node: &NodeId) -> bool {
        self.levels.get(node).is_some_and(|level| Some(*level) < state.level)
    }

    /// Returns true if a node can release the tenant's leased keys, provided that it has a lease.
    pub fn can_lease(&self, state: &TenantState, node: &NodeId) -> bool {
        let member = Member::of_tenant(node, state, self);
        member.is_lessee && member.serves()
    }

    /// Returns the reason why a node contributes nothing to the tenant's releases, regardless of its shares and tokens. Lasting
    /// reasons come first, so that no advice says to start such a node.
    pub(super) fn of_node(&self, state: &TenantState, node: &NodeId) -> Option<Hindrance> {
        let (is_placed, is_up) = (state.nodes.contains_key(node), self.up.contains(node));
        let reasons = [
            (state.cloned.contains(node), Hindrance::Cloned),
            (!is_placed && !is_up, Hindrance::Gone),
            (self.removed.contains(node), Hindrance::Removed),
            (!is_placed, Hindrance::Displaced),
            (self.is_too_old(state, node), Hindrance::TooOld),
            (!is_up, Hindrance::Silent),
        ];
        let first = reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason));
        first.or_else(|| self.hindered.get(node).copied())
    }

    /// Returns the reason why a node cannot contribute as a custodian, regardless of its shares.
    pub(super) fn of_custodian(&self, state: &TenantState, node: &NodeId) -> Option<Hindrance> {
        let (of_node, lost) = (self.of_node(state, node), state.lost.contains(node).then_some(Hindrance::Lost));
        of_node.filter(|hindrance| hindrance.is_lasting()).or(lost).or(of_node)
    }
}
