//! The operation that a decision would stop, and the step that has to come first. Guards refuse with this.

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::Body;
use keymesh_wire::ids::RootId;

use super::{Operation, Part, Situation};
use crate::root_options;
use crate::words::short;

/// A group of nodes that would become too small.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The custodians of a root. `options` select their committee in commands.
    Custodians {
        root: RootId,
        is_replaced: bool,
        options: String,
    },
    /// The nodes with the key of this hardware term.
    Token(String),
    Lessees,
}

impl Stop {
    /// Returns the first group that has enough nodes for one of these operations `before` the decisions, but not after them.
    pub fn by(
        tenant: &TenantState,
        before: &Situation,
        decisions: &[Body],
        operations: impl IntoIterator<Item = Operation>,
    ) -> Option<Self> {
        let after = before.after(decisions);
        operations.into_iter().find_map(|operation| match after.new_shortfall(before, operation)?.part {
            Part::Committee(root, place) => {
                let root = tenant.roots.get(&root.id?)?;
                let (is_replaced, options) = (root.replaced_by.is_some(), root_options::of(tenant, root, place));
                Some(Self::Custodians { root: root.id, is_replaced, options })
            }
            Part::Token(_, term) => Some(Self::Token(term.to_owned())),
            Part::Lessees => Some(Self::Lessees),
            Part::Voters | Part::Writers => None,
        })
    }

    /// Names the kind of nodes, in the plural.
    pub fn nodes(&self) -> &'static str {
        match self {
            Self::Custodians { .. } => "custodians",
            Self::Token(_) => "nodes with a hardware key",
            Self::Lessees => "lessees",
        }
    }

    pub fn effect(&self) -> String {
        match self {
            Self::Custodians { root, .. } => {
                format!("too few custodians would be left to open the keys under {}", short(root))
            }
            Self::Token(term) => {
                format!("no node could use the key of hardware term {term}, so no keys would be released")
            }
            Self::Lessees => "no node would release leased keys".to_owned(),
        }
    }

    /// Says what to do first. `tenant` is the option that selects the tenant, with a leading space, if commands need it.
    pub fn remedy(&self, tenant: &str) -> String {
        match self {
            Self::Custodians { is_replaced: true, .. } => {
                format!("a replaced root still needs them: keymesh root replace --status{tenant}")
            }
            Self::Custodians { options, .. } => {
                format!("first give the root to other nodes: keymesh root reshare{tenant}{options}")
            }
            Self::Token(_) => "first give another node the same key: keymesh node hardware --help".to_owned(),
            Self::Lessees => format!("first let another node lease: keymesh tenant place NODE{tenant}"),
        }
    }
}
