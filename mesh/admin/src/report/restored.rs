//! Documents that continue on restored nodes.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::RootId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use super::merged::Cutoff;
use super::outcome::{SentReport, StatementStatus};
use super::recovery_sets::UnrecoverableRoot;
use super::resubmitted::ResubmitReport;
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::ids::short;
use crate::text::view::View;

/// The result of `keymesh backup activate`.
#[derive(Debug, Serialize)]
pub struct ActivationReport {
    /// The names of the new nodes.
    pub nodes: Vec<String>,
    /// The mesh and the tenants for which the key signed.
    pub documents: Vec<ContinuedDocument>,
    /// Tenants that do not continue, with the reason.
    pub failed: BTreeMap<String, String>,
    /// Roots that are lost with the previous nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unrecoverable: Vec<UnrecoverableRoot>,
    /// Tenants whose roots this key may not check.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
    /// Explanations of the tenants that get the rules of this version with the restore.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upgraded: Vec<String>,
}

/// A document that continues on the new nodes, once enough admins have signed.
#[derive(Debug, Serialize)]
pub struct ContinuedDocument {
    pub name: String,
    #[serde(flatten)]
    pub sent: SentReport,
}

impl ContinuedDocument {
    /// Returns true if it needs no further signature.
    fn is_agreed(&self) -> bool {
        self.sent
            .statements
            .iter()
            .all(|one| matches!(one.status, StatementStatus::Agreed | StatementStatus::Effective))
    }
}

impl ActivationReport {
    /// Returns a report without any document.
    pub fn new(cards: &[NodeCard]) -> Self {
        let nodes = cards.iter().map(|card| card.name.clone()).collect();
        let (unrecoverable, unchecked, upgraded) = Default::default();
        Self { nodes, documents: Vec::new(), failed: BTreeMap::new(), unrecoverable, unchecked, upgraded }
    }

    /// Returns true if the key signed for some documents, and all of these continue on the new nodes.
    pub fn is_complete(&self) -> bool {
        !self.documents.is_empty() && self.failed.is_empty() && self.documents.iter().all(|one| one.sent.is_effective())
    }

    /// Describes the result for each document.
    fn results(&self) -> Vec<String> {
        let nodes = list_words(&self.nodes);
        let mut parts: Vec<String> = (self.documents.iter())
            .map(|document| {
                let (name, sent) = (&document.name, &document.sent);
                match sent.statements.iter().map(|one| one.status.missing_endorsements()).max() {
                    // The usual lines would advise commands that do not reach the new nodes.
                    Some(missing @ 1..) => {
                        let missing = crate::text::format::count(missing, "endorsement");
                        let what = format!("{name} is proposed to continue on {nodes}; {missing} missing");
                        [vec![what], sent.unreached()].concat().join("\n")
                    }
                    _ if sent.is_effective() => sent.below(&format!("{name} continues on {nodes}")),
                    _ => sent.below(&format!("{name} is proposed to continue on {nodes}")),
                }
            })
            .collect();
        parts.extend(self.failed.iter().map(|(tenant, why)| format!("WARNING: {tenant} does not continue: {why}")));
        if !self.unchecked.is_empty() {
            let tenants = list_words(&self.unchecked);
            parts.push(format!(
                "NOTE: only its admins can check whether recovery holders can recover the root of {tenants}"
            ));
        }
        parts
    }
}

impl Render for ActivationReport {
    fn text(&self, _: &View) -> String {
        let mut parts = self.results();
        parts.push(match self.documents.as_slice() {
            [] => "this key belongs to no operator or admin, so it changed nothing".to_owned(),
            documents if documents.iter().all(|document| document.sent.is_effective()) => {
                "Next: each admin runs `keymesh backup resubmit`. Other users, such as auditors and approvers, need a new \
                 invitation: `keymesh context invite`"
                    .to_owned()
            }
            documents if documents.iter().all(ContinuedDocument::is_agreed) => {
                "Next: the new nodes have not confirmed this yet. Check that they run and reach each other, and repeat this command"
                    .to_owned()
            }
            _ => "Next: the other operators and admins run the same command. Until then, `keymesh approve` does not reach \
                  the new nodes from their computers"
                .to_owned(),
        });
        parts.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.failed.is_empty()
    }
}

/// The result of `keymesh restore`.
#[derive(Debug, Serialize)]
pub struct RestoreReport {
    pub activation: ActivationReport,
    /// Absent until the documents continue on the new nodes.
    pub resubmitted: Option<ResubmitReport>,
    /// Empty unless the user named the sources.
    pub cutoffs: Vec<Cutoff>,
    /// The operators and admins for whose denials releases wait.
    pub awaited: BTreeSet<String>,
    /// The tenants that wait for their admins, and that this run left out because they have not moved or are not selected.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unfinished_tenants: BTreeSet<String>,
    /// The roots that have no custodians yet.
    pub roots: Vec<RootProgress>,
    /// The roots whose recovery this command worked on.
    #[serde(skip)]
    pub(crate) requests: Vec<(RootId, RootStage)>,
    /// Descriptions of the holders' answers that were submitted.
    pub answers: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct RootProgress {
    pub tenant: String,
    pub root: RootId,
    #[serde(flatten)]
    pub stage: RootStage,
}

/// What the recovery of a root waits for.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "stage", rename_all = "kebab-case")]
pub enum RootStage {
    /// The user is no admin of its tenant, or has to select that tenant for `--to`.
    NotBegun,
    Admins,
    Holders {
        request: String,
        holders: Vec<String>,
        threshold: u8,
    },
    /// It cannot be recovered.
    NoHolders,
}

impl RestoreReport {
    pub(crate) fn new(activation: ActivationReport) -> Self {
        let (awaited, unfinished_tenants, roots, requests, answers) = Default::default();
        Self {
            activation,
            resubmitted: None,
            cutoffs: Vec::new(),
            awaited,
            unfinished_tenants,
            roots,
            requests,
            answers,
        }
    }

    /// Returns true if repeating the command would restore nothing more.
    fn is_done(&self) -> bool {
        let is_lost = |root: &RootProgress| matches!(root.stage, RootStage::NoHolders);
        self.resubmitted.as_ref().is_some_and(|resubmitted| !resubmitted.needs_another_round())
            && self.unfinished_tenants.is_empty()
            && self.awaited.is_empty()
            && self.roots.iter().all(is_lost)
    }
}

impl RootProgress {
    fn next_step(&self) -> String {
        let (tenant, root) = (shell_word(&self.tenant), short(&self.root));
        printable(&match &self.stage {
            RootStage::NotBegun => format!("Next: the admins of {tenant} run this command with --tenant {tenant}"),
            RootStage::Admins => {
                format!("Next: the other admins of {tenant} run this command, to agree on new custodians for {root}")
            }
            RootStage::Holders { request, holders, threshold } => format!(
                "Next: {threshold} of {} run `keymesh holder open {request}` offline. Put their answers into this directory, and \
                 repeat this command",
                list_words(holders)
            ),
            RootStage::NoHolders => {
                format!(
                    "WARNING: {root} of {tenant} has no recovery holders with shares, so its keys are lost unless an earlier \
                     root also opens them"
                )
            }
        })
    }
}

impl Render for RestoreReport {
    fn text(&self, view: &View) -> String {
        let mut lines: Vec<String> = self.cutoffs.iter().map(Cutoff::text).collect();
        let Some(resubmitted) = &self.resubmitted else {
            return [lines, vec![self.activation.text(view)]].concat().join("\n");
        };
        lines.extend(self.activation.results());
        // Later rounds would only repeat that nothing is missing.
        lines.extend(resubmitted.has_news().then(|| resubmitted.text(view)));
        lines.extend(self.answers.iter().cloned());
        if !self.awaited.is_empty() {
            let people = printable(&list_words(&Vec::from_iter(self.awaited.iter().cloned())));
            lines.push(format!(
                "Next: no keys are released until this command has been run after the move by {people}, or most admins waive them"
            ));
        }
        lines.extend(self.roots.iter().map(RootProgress::next_step));
        lines.extend(self.unfinished_tenants.iter().map(|name| {
            let name = printable(&shell_word(name));
            format!("Next: tenant {name} is not restored yet; its admins run this command with --tenant {name}, or without --tenant")
        }));
        if self.is_done() {
            let is_all = self.roots.is_empty() && !resubmitted.lacks_decisions();
            let what = if is_all { "everything" } else { "everything else" };
            lines.push(format!(
                "{what} that your key may read is restored. Machines and gateways follow if the nodes' names or addresses stayed. \
                 Next: see \"After a restore\" in recovery.md"
            ));
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.is_done() || !self.roots.is_empty() || self.resubmitted.as_ref().is_some_and(Render::is_bad)
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::report::outcome::SentStatement;
    use crate::report::resubmitted::ResubmittedDenials;
    use crate::text::view::Detail;

    #[test]
    fn the_advice_names_other_operators_only_if_signatures_are_missing() {
        let asks_others = |status| {
            let statement = StatementId::from_bytes([1; 32]);
            let statements =
                vec![SentStatement { statement, kind: "restore", status, provisional: false, supported: None }];
            let documents =
                vec![ContinuedDocument { name: "mesh".into(), sent: SentReport { statements, ..Default::default() } }];
            let report = ActivationReport { documents, ..ActivationReport::new(&[]) };
            report.text(&View { width: None, detail: Detail::Summary }).contains("other operators")
        };
        assert!(asks_others(StatementStatus::Waits { have: 1, required: 2 }));
        assert!(!asks_others(StatementStatus::Agreed));
    }

    #[test]
    fn a_restore_is_not_done_while_it_advises_another_round() {
        let is_done = |lifts, waiting| {
            let documents =
                vec![ResubmittedDenials { lifted: vec![String::new(); lifts], waiting, ..Default::default() }];
            let resubmitted =
                Some(ResubmitReport { recorded: 1, documents, unread: Vec::new(), unchecked: Vec::new() });
            RestoreReport { resubmitted, ..RestoreReport::new(ActivationReport::new(&[])) }.is_done()
        };
        assert_eq!([is_done(1, 1), is_done(1, 0), is_done(0, 1)], [false, true, true]);
    }
}
