//! The points from which questions about authority are asked.

use keymesh_wire::time::WallTime;

use crate::state::graph::{Index, PivotalAncestors};

/// The statements that are taken into account to answer a question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::state) enum Viewpoint<'p> {
    /// The ancestors of this statement.
    Before(Index),
    /// The ancestors of a statement that is not in the graph yet.
    With(&'p PivotalAncestors),
    /// The same, to evaluate that statement itself, which claims this time. Denials that its author had not seen apply.
    New(&'p PivotalAncestors, WallTime),
    /// All statements.
    End,
}
