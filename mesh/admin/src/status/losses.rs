//! The table of the losses that the mesh survives. A missing row is a note, unless this computer has seen the mesh with it.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::list::LOST_REDUNDANCY;
use keymesh_advisor::conditions::{Condition, Finding, Subject};
use keymesh_advisor::situation::losses::{self, CANNOT_KNOW, Loss, Row, Survives};
use keymesh_wire::ids::DocumentId;
use serde::Serialize;

use crate::error::AdminError;
use crate::session::env::Env;
use crate::session::holder_exchange::{read, write};
use crate::text::format::count;
use crate::text::table::Table;
use crate::text::view::View;

/// The extension of the file next to the context with the losses that each document once survived.
const NOTE: &str = "survived";
const MAX_NOTE_BYTES: usize = 4 * 1024 * 1024;

type Survived = BTreeMap<DocumentId, BTreeSet<Loss>>;

#[derive(Debug, Serialize)]
pub(super) struct Losses {
    rows: Vec<Row>,
    cannot_know: &'static str,
    /// The number of tenants that the rows leave out.
    unread_tenants: usize,
}

impl Losses {
    pub fn new(documents: &[(DocumentId, Vec<Row>)], unread_tenants: usize) -> Self {
        let rows: Vec<Row> = documents.iter().flat_map(|(_, rows)| rows).cloned().collect();
        Self { rows: losses::table(&rows), cannot_know: CANNOT_KNOW, unread_tenants }
    }

    pub fn text(&self, view: &View) -> String {
        let mut table = Table::new(["LOSS OF ONE", "SURVIVED", "REASON"]);
        for row in &self.rows {
            table.row([row.loss.noun().to_owned(), row.survives.name().to_owned(), row.explanation()]);
        }
        let mut lines = vec![table.text(view, ""), format!("NOTE: {}", self.cannot_know)];
        if self.unread_tenants > 0 {
            lines.push(format!(
                "the table leaves out {} that this command could not read",
                count(self.unread_tenants, "tenant")
            ));
        }
        if let Some(weak) = weaknesses(self.rows.iter()) {
            lines.push(format!("NOTE: the mesh cannot spare {weak}; see losses.md"));
        }
        lines.join("\n")
    }
}

/// Remembers the losses that the documents survive, and returns a finding for each document that once survived more.
pub(super) fn compare_with_earlier(env: &Env, documents: &[(DocumentId, Vec<Row>)]) -> Vec<Finding> {
    let (Ok(context), Ok(mesh)) = (env.context_path(), env.mesh()) else { return Vec::new() };
    let path = context.with_extension(NOTE);
    let earlier: Survived = read(&path, MAX_NOTE_BYTES, "a note").unwrap_or_default();
    let mut survived = earlier.clone();
    for (document, rows) in documents {
        for row in rows.iter().filter(|row| row.survives == Survives::Yes || stops_only_pruning(row)) {
            survived.entry(*document).or_default().insert(row.loss);
        }
    }
    if survived != earlier {
        // A context may be read-only.
        let _ = write(&path, &survived, true);
    }
    let finding = |(document, rows): &(DocumentId, Vec<Row>)| {
        let had = earlier.get(document)?;
        let details = weaknesses(rows.iter().filter(|row| had.contains(&row.loss) && !stops_only_pruning(row)))?;
        let subject = if *document == mesh.into() { Subject::Mesh } else { Subject::Tenant((*document).into()) };
        Some(Finding::new(Condition::with_code(LOST_REDUNDANCY)?, subject, details))
    };
    documents.iter().filter_map(finding).collect()
}

/// Returns true if another key still opens the backups. That is worth a note, but no warning.
fn stops_only_pruning(row: &Row) -> bool {
    (row.loss, row.survives) == (Loss::Recipient, Survives::Partly)
}

/// Forgets the losses that these documents no longer survive. Rows that are unknown now stay.
pub(super) fn forget_lost(env: &Env, documents: &[(DocumentId, Vec<Row>)]) -> Result<(), AdminError> {
    let path = env.context_path()?.with_extension(NOTE);
    let mut survived: Survived = read(&path, MAX_NOTE_BYTES, "a note").unwrap_or_default();
    for (document, rows) in documents {
        if let Some(had) = survived.get_mut(document) {
            had.retain(|loss| !rows.iter().any(|row| row.loss == *loss && row.survives.is_weak()));
        }
    }
    write(&path, &survived, true)
}

/// Names the losses that would stop something, if there are any.
fn weaknesses<'r>(rows: impl Iterator<Item = &'r Row>) -> Option<String> {
    let nouns: Vec<&str> = rows.filter(|row| row.survives.is_weak()).map(|row| row.loss.noun()).collect();
    Some(match nouns.split_last()? {
        (only, []) => format!("one {only}"),
        (last, others) => format!("one {} or {last}", others.join(", ")),
    })
}
