//! The operation that a decision would stop, and the step that has to come first. Guards refuse with this.

use keymesh_wire::body::Body;
use keymesh_wire::ids::RootId;

use super::{Goal, Member, Operation, Part, Situation, Step};
use crate::words::short;

/// A group of nodes that would become too small.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The custodians of a root, with the first step that frees the nodes from it.
    Custodians {
        root: RootId,
        first: Box<Step>,
    },
    /// The nodes with the key of this hardware term.
    Token(String),
    Lessees,
}

impl Stop {
    /// Returns the first group that has enough nodes for one of these operations `before` the decisions, but not after them.
    pub fn by(before: &Situation, decisions: &[Body], operations: impl IntoIterator<Item = Operation>) -> Option<Self> {
        let after = before.after(decisions);
        operations.into_iter().find_map(|operation| match after.new_shortfall(before, operation)?.part {
            Part::Committee(root, place) => {
                let (root, leaving) = (root.id?, root.committees[place].nodes(Member::has_left));
                let first = Box::new(before.next(Goal::Replace { root, place, leaving: &leaving })?);
                Some(Self::Custodians { root, first })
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

    /// Returns the step that has to come first. `tenant` is the option that selects the tenant, with a leading space, if commands need it.
    pub fn remedy(&self, tenant: &str) -> String {
        match self {
            Self::Custodians { first, .. } => format!("first {}", first.words(tenant)),
            Self::Token(_) => "first give another node the same key: keymesh node hardware --help".to_owned(),
            Self::Lessees => format!("first let another node lease: keymesh tenant place NODE{tenant}"),
        }
    }
}
