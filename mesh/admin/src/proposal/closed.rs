//! Tells authors why their changes no longer wait.

use std::collections::BTreeSet;
use std::fmt;

use keymesh_advisor::proposal::fate::{Closed, Fate, Fates};
use keymesh_advisor::proposal::list::decisions_of;
use keymesh_advisor::proposal::summary::describe;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::session::change_set::name_of;
use crate::text::format::printable;
use crate::text::ids::short;
use crate::text::names::Names;

/// The age up to which a change is reported. That includes a week after it has expired.
const MAX_AGE: Millis = Millis::seconds(37 * 24 * 3600);
/// The number of an author's latest changes that are examined.
const MAX_CHANGES: usize = 50;

/// A change that closed without effect.
#[derive(Debug, Serialize)]
pub struct ClosedChange {
    pub(crate) statement: StatementId,
    place: String,
    what: String,
    #[serde(flatten)]
    reason: Closed,
}

impl ClosedChange {
    /// Returns the changes that their author has neither withdrawn nor made again.
    pub fn of_author(document: &Document, author: &PrincipalId, names: &Names, now: WallTime) -> Vec<Self> {
        let (graph, fates) = (document.graph(), Fates::of(document));
        let is_recent = |one: &&CheckedStatement| {
            matches!(one.body(), Some(Body::ProposeChange(_)))
                && one.author() == *author
                && now < one.time().plus(MAX_AGE)
        };
        let newest = graph.frame().iter().rev().map(|index| &graph.entries()[*index].statement).filter(is_recent);
        let (mut later, mut closed) = (BTreeSet::new(), Vec::new());
        for statement in newest.take(MAX_CHANGES).map(CheckedStatement::id) {
            let objects = Vec::from_iter(decisions_of(document, &statement).into_iter().map(Body::step_target));
            if !objects.iter().any(|object| later.contains(object))
                && let Fate::Closed(reason) = fates.fate(&statement)
                && reason != Closed::Withdrawn
            {
                closed.push(Self {
                    statement,
                    place: name_of(document),
                    what: describe(document, &statement, names),
                    reason,
                });
            }
            later.extend(objects);
        }
        closed
    }
}

impl fmt::Display for ClosedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { statement, place, what, reason } = self;
        f.write_str(&printable(&format!("your change {} in {place} {reason}: {what}", short(statement))))
    }
}
