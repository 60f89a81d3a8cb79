//! Denials that were signed again after a restore.

use keymesh_wire::ids::PrincipalId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use super::outcome::SentReport;
use super::pending::Gap;
use crate::text::Render;
use crate::text::format::{count, printable};
use crate::text::view::View;

/// The result of `keymesh backup resubmit`.
#[derive(Debug, Serialize)]
pub struct ResubmitReport {
    /// The number of denials that this machine recorded for the key.
    pub recorded: usize,
    /// The documents that lacked some of them.
    pub documents: Vec<ResubmittedDenials>,
    /// The nodes and tenants that could not be read.
    pub unread: Vec<Gap>,
    /// The recorded denials in tenants that could not be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
}

/// The denials that a document lacked.
#[derive(Debug, Default, Serialize)]
pub struct ResubmittedDenials {
    /// The document's name.
    pub name: String,
    /// Descriptions of the denials that were signed again.
    pub again: Vec<String>,
    /// The number of assignments of keys and definitions of fleets in `again`.
    #[serde(skip)]
    pub changes: usize,
    /// The number of denials that have no effect there, because they are about something newer than the backup.
    pub without_effect: usize,
    /// Descriptions of the missing denials that the key has no right to sign there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_signed: Vec<String>,
    /// The owners and fleets whose changes cannot be signed again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_repeated: Vec<String>,
    /// Descriptions of the policies, clients and other rules that were signed on this machine after the backup, and that are not in effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_rules: Vec<String>,
    /// Descriptions of the lifts of denials that were signed again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lifted: Vec<String>,
    /// The number of lifts and other proposals that the key has signed again, now or before, and that lack endorsements.
    pub waiting: usize,
    /// Descriptions of the proposals that the key withdraws, because others replace them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<String>,
    /// Descriptions of the new admins whom the key proposed again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proposed: Vec<String>,
    /// The admins who joined after the backup, and whom the document lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub later_admins: Vec<LaterAdmin>,
    /// The removed and suspended admins for whom releases wait.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_admins: Vec<String>,
    /// The keys that are suspended instead of destroyed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_destroyed: Vec<SuspendedKey>,
    /// True if the key confirmed to a restored tenant that it has all denials of this machine.
    pub confirmed: bool,
    /// Admins whose newer denials the key waived.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waived: Vec<String>,
    #[serde(flatten)]
    pub sent: SentReport,
}

/// A key that is suspended instead of destroyed.
#[derive(Debug, Serialize)]
pub struct SuspendedKey {
    /// Its path.
    pub key: String,
    /// True if a node that answered has its ciphertexts.
    pub is_stored: bool,
}

/// An admin who joined after the backup.
#[derive(Debug, Serialize)]
pub struct LaterAdmin {
    pub name: String,
    pub principal: PrincipalId,
    /// True if no keys are released without this person's denials.
    pub is_awaited: bool,
}

impl ResubmittedDenials {
    /// Returns an empty list for the document with this name.
    pub fn of(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    /// Returns true if the key signs anything.
    pub(crate) fn has_statements(&self) -> bool {
        self.confirmed
            || [&self.again, &self.lifted, &self.proposed, &self.withdrawn, &self.waived]
                .iter()
                .any(|all| !all.is_empty())
    }

    /// Returns true if there is nothing to report.
    pub fn is_empty(&self) -> bool {
        !self.has_statements()
            && self.without_effect == 0
            && self.waiting == 0
            && self.not_signed.is_empty()
            && self.not_repeated.is_empty()
            && self.lost_rules.is_empty()
            && self.later_admins.is_empty()
            && self.removed_admins.is_empty()
    }

    /// Describes what is signed.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let confirmed = "confirm that nothing else is missing; has the key also been used on other machines?";
        let confirmed = self.confirmed.then(|| confirmed.to_owned());
        let waived = self.waived.iter().map(|admin| risk(admin));
        let again = self.again.iter().chain(&self.lifted).chain(&self.proposed).cloned();
        let withdrawn = self.withdrawn.iter().map(|what| format!("withdraw the obsolete proposal to {what}"));
        again.chain(withdrawn).chain(confirmed).chain(waived).map(|what| format!("{}: {what}", self.name))
    }
}

impl ResubmitReport {
    /// Returns true if the report names decisions that have not returned.
    pub(super) fn lacks_decisions(&self) -> bool {
        self.is_bad() || self.documents.iter().any(|one| one.waiting > 0 || !one.lost_rules.is_empty())
    }

    /// Returns true if the report advises all admins to repeat the command.
    pub(super) fn needs_another_round(&self) -> bool {
        self.documents.iter().any(|one| one.waiting > 0 && one.has_statements())
    }

    /// Returns true if something was signed, is missing, or could not be checked.
    pub(super) fn has_news(&self) -> bool {
        !self.documents.is_empty() || !self.unread.is_empty() || !self.unchecked.is_empty()
    }
}

impl Render for ResubmitReport {
    fn text(&self, _: &View) -> String {
        let mut parts: Vec<String> = self.documents.iter().map(describe).collect();
        if parts.is_empty() {
            parts.extend(match self.recorded {
                0 => {
                    Some("this machine recorded no denials of this key; run the command where the key was used".into())
                }
                _ if !self.unchecked.is_empty() => None,
                recorded => {
                    Some(format!("nothing is missing: the nodes have the {}", count(recorded, "recorded denial")))
                }
            });
        }
        if !self.unchecked.is_empty() {
            parts.push(format!(
                "WARNING: tenants that this key cannot read may lack these denials: {}. If it got its rights there after the \
                 backup, let their admins give them again, and repeat this command",
                self.unchecked.join("; ")
            ));
        }
        parts.extend(self.unread.iter().map(|gap| format!("WARNING: {gap}")));
        parts.join("\n")
    }

    /// Returns true if denials are missing that this key cannot sign.
    fn is_bad(&self) -> bool {
        self.documents.iter().any(|document| !document.not_signed.is_empty() || !document.not_repeated.is_empty())
    }
}

fn describe(denials: &ResubmittedDenials) -> String {
    let is_lacking = !denials.not_signed.is_empty() || !denials.not_repeated.is_empty();
    let changes = || format!("{} of owners or fleets", count(denials.changes, "change"));
    let what = match (denials.again.len() - denials.changes, denials.changes) {
        (0, 0) if !denials.has_statements() && (is_lacking || denials.waiting > 0) => "signed nothing".to_owned(),
        (0, 0) if is_lacking => "signed no denial again".to_owned(),
        (0, 0) => "no denial was missing".to_owned(),
        (again, 0) => format!("signed {} again", count(again, "denial")),
        (0, _) => format!("signed {} again", changes()),
        (again, _) => format!("signed {} and {} again", count(again, "denial"), changes()),
    };
    let (what, sent) = (format!("{}: {what}", denials.name), &denials.sent);
    let mut text = if denials.waiting > 0 { sent.below_without_advice(&what) } else { sent.below(&what) };
    if !denials.lifted.is_empty() {
        let lifts = count(denials.lifted.len(), "lift");
        text.push_str(&format!("\n  signed {lifts} of denials again; each needs the same endorsements as before"));
    }
    if !denials.withdrawn.is_empty() {
        text.push_str(&format!("\n  withdrew {}", count(denials.withdrawn.len(), "obsolete proposal")));
    }
    if denials.waiting > 0 {
        let advice = match denials.has_statements() {
            true => {
                "Let all admins run this command in turn until it signs nothing more. Until then, approve none of these by hand, \
                 because some may be outdated"
            }
            false => {
                "If this command signs nothing for the other admins either, they can decide by hand: keymesh inbox"
            }
        };
        let proposals = count(denials.waiting, "proposal");
        text.push_str(&format!("\n  still open: {proposals}. {advice}"));
    }
    for LaterAdmin { name, is_awaited, .. } in &denials.later_admins {
        let until = match is_awaited {
            true => format!("Otherwise add `--waive {name}`; no keys are released until you do one of these"),
            false => "Releases do not wait for this".to_owned(),
        };
        text.push_str(&format!(
            "\n  WARNING: you signed a proposal to make {name} an admin after the backup. If that took effect, {name} may have \
             signed denials: endorse it again (`keymesh pending`), and let {name} run this command. {until}"
        ));
    }
    for name in &denials.removed_admins {
        text.push_str(&format!(
            "\n  releases wait for {name}, who is no active admin and cannot run this command; add `--waive {name}`"
        ));
    }
    let tenant =
        denials.name.strip_prefix("tenant ").map(|name| format!(" --tenant {}", shell_word(name))).unwrap_or_default();
    for SuspendedKey { key, is_stored } in &denials.not_destroyed {
        text.push_str(&format!("\n  key {key} is suspended instead of destroyed"));
        text.push_str(&match is_stored {
            true => format!("; decide again: keymesh key destroy {key}{tenant}, or keymesh key resume {key}{tenant}"),
            false => format!(
                ", but no node that answered has its ciphertext. If it was not in the backup, new backups are incomplete until \
                 you run: keymesh key destroy {key}{tenant}"
            ),
        });
    }
    if !denials.not_signed.is_empty() {
        text.push_str(&format!(
            "\n  WARNING: this key has no right to sign these missing denials: {}. Ask an admin to repeat them, or to give \
             this key its rights again",
            denials.not_signed.join("; ")
        ));
    }
    for what in &denials.lost_rules {
        text.push_str(&format!(
            "\n  WARNING: the backup lacks your proposal to {}. The earlier rule applies again, and may allow more; \
             repeat the proposal if you still want it",
            printable(what)
        ));
    }
    for what in &denials.not_repeated {
        text.push_str(&format!(
            "\n  WARNING: your change of {what} has not returned, so an earlier one applies. A later proposal waits, or its \
             keyring is lost. Repeat this command after all admins have run it. If this warning stays, decide again with \
             `keymesh key assign{tenant}` or `keymesh fleet add{tenant}`"
        ));
    }
    for admin in &denials.waived {
        text.push_str(&format!("\n  {}", risk(admin)));
    }
    if denials.without_effect > 0 {
        let skipped = count(denials.without_effect, "denial");
        text.push_str(&format!("\n  skipped {skipped} of objects that are newer than the backup"));
    }
    text
}

/// Names the risk of a waiver.
fn risk(admin: &str) -> String {
    format!(
        "does not wait for {admin}; machines and people that {admin} excluded after the backup can get access again"
    )
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::report::outcome::{SentStatement, StatementStatus};

    #[test]
    fn proposals_that_wait_are_left_to_the_command_while_it_signs_anything() {
        let waits = |byte| SentStatement {
            statement: StatementId::from_bytes([byte; 32]),
            kind: "lift",
            status: StatementStatus::Waits { have: 1, required: 2 },
            provisional: false,
            supported: None,
        };
        let last = ResubmittedDenials { waiting: 2, ..ResubmittedDenials::of("tenant acme".into()) };
        let first = ResubmittedDenials {
            lifted: vec![String::new(); 2],
            sent: SentReport { statements: vec![waits(1), waits(2)], ..SentReport::default() },
            waiting: 2,
            ..ResubmittedDenials::of("tenant acme".into())
        };
        let first = describe(&first);
        assert!(!first.contains("keymesh approve") && !first.contains("keymesh endorse"), "{first}");
        let dropped = ResubmittedDenials {
            not_repeated: vec!["the definition of fleet web".into()],
            ..ResubmittedDenials::of("tenant acme".into())
        };
        let changed = ResubmittedDenials {
            again: vec![String::new(); 3],
            changes: 2,
            ..ResubmittedDenials::of("tenant acme".into())
        };
        assert_snapshot!("resubmitted-proposals", first, describe(&last), describe(&dropped), describe(&changed));
    }
}
