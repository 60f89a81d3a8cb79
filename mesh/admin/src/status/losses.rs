//! The table of the losses that the mesh survives. A missing row is a note, unless the mesh once had it.

use keymesh_advisor::conditions::list::LOST_REDUNDANCY;
use keymesh_advisor::conditions::{Condition, Finding, Subject};
use keymesh_advisor::situation::earlier::Survived;
use keymesh_advisor::situation::losses::{self, CANNOT_KNOW, Loss, Row, Survives};
use keymesh_advisor::situation::{Observations, Situation};
use keymesh_wire::ids::DocumentId;
use serde::Serialize;

use super::accepted::Accepted;
use crate::text::format::count;
use crate::text::table::Table;
use crate::text::view::View;

/// The rows of one document, now and in its history.
#[derive(Debug)]
pub(super) struct DocumentRows {
    id: DocumentId,
    subject: Subject,
    rows: Vec<Row>,
    /// The rows to compare with the history. That has no backups, so those about nodes ignore them here.
    comparable: Vec<Row>,
    survived: Survived,
}

#[derive(Debug, Serialize)]
pub(super) struct Losses {
    rows: Vec<Row>,
    cannot_know: &'static str,
    /// The number of tenants that the rows leave out.
    unread_tenants: usize,
}

impl Losses {
    pub fn new(documents: &[DocumentRows], unread_tenants: usize) -> Self {
        let rows: Vec<Row> = documents.iter().flat_map(|document| &document.rows).cloned().collect();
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

impl DocumentRows {
    pub fn new(
        (id, subject): (DocumentId, Subject),
        situation: &Situation,
        seen: &Observations,
        survived: Survived,
    ) -> Self {
        let rows = situation.clone().observing(seen).rows();
        let without_backups = Observations { doubtful: seen.doubtful.clone(), ..Observations::default() };
        let mut comparable = situation.clone().observing(&without_backups).rows();
        comparable.retain(|row| !is_about_backups(row));
        Self { id, subject, rows, comparable, survived }
    }

    /// Returns the finding if the document once survived more, and the user has not accepted that. Notes the rows that it has now.
    pub fn compare(&self, accepted: &mut Accepted) -> Option<Finding> {
        let known = accepted.of(self.id);
        for row in self.comparable.iter().filter(|row| row.survives == Survives::Yes) {
            known.losses.remove(&row.loss);
        }
        let backups = || self.rows.iter().filter(|row| is_about_backups(row));
        let is_had = |row: &&Row| row.survives == Survives::Yes || stops_only_pruning(row);
        known.seen_backups.extend(backups().filter(is_had).map(|row| row.loss));
        let is_lost =
            |row: &&Row| self.survived.get(&row.loss).is_some_and(|by| known.losses.get(&row.loss) != Some(by));
        let of_backups = backups().filter(|row| known.seen_backups.contains(&row.loss) && !stops_only_pruning(row));
        let details = weaknesses(self.comparable.iter().filter(is_lost).chain(of_backups))?;
        Some(Finding::new(Condition::with_code(LOST_REDUNDANCY)?, self.subject.clone(), details))
    }

    /// Accepts the losses that the document no longer survives. Rows that are unknown now stay.
    pub fn accept(&self, accepted: &mut Accepted) {
        let known = accepted.of(self.id);
        for row in self.comparable.iter().filter(|row| row.survives.is_weak()) {
            known.losses.extend(self.survived.get(&row.loss).map(|by| (row.loss, *by)));
        }
        known.seen_backups.retain(|loss| !self.rows.iter().any(|row| row.loss == *loss && row.survives.is_weak()));
    }
}

fn is_about_backups(row: &Row) -> bool {
    matches!(row.loss, Loss::Destination | Loss::Recipient)
}

/// Returns true if another key still opens the backups. That is worth a note, but no warning.
fn stops_only_pruning(row: &Row) -> bool {
    (row.loss, row.survives) == (Loss::Recipient, Survives::Partly)
}

/// Names the losses that would stop something, if there are any.
fn weaknesses<'r>(rows: impl Iterator<Item = &'r Row>) -> Option<String> {
    let nouns: Vec<&str> = rows.filter(|row| row.survives.is_weak()).map(|row| row.loss.noun()).collect();
    Some(match nouns.split_last()? {
        (only, []) => format!("one {only}"),
        (last, others) => format!("one {} or {last}", others.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::situation::{Surroundings, earlier};
    use keymesh_wire::body::Body;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn a_computer_that_never_saw_three_operators_warns_until_its_user_accepts_the_loss() {
        let rows = |mesh: &TestDocument| {
            let (document, seen) = (&mesh.document, Observations::default());
            let situation = Situation::of(document.state(), &Surroundings::default());
            DocumentRows::new((document.id(), Subject::Mesh), &situation, &seen, earlier::survived(document))
        };
        let mut mesh = TestDocument::mesh();
        assert!(rows(&mesh).compare(&mut Accepted::default()).is_none());
        let removal = mesh.sign("bob", &Body::RemoveAdmin(key_of("ann").principal()));
        mesh.sign("cem", &Body::Endorse(removal));
        let mut accepted = Accepted::default();
        assert_eq!(rows(&mesh).compare(&mut accepted).map(|found| found.details).as_deref(), Some("one operator"));
        rows(&mesh).accept(&mut accepted);
        assert!(rows(&mesh).compare(&mut accepted).is_none());
    }
}
