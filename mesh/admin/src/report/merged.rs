//! Merged and pruned backups.

use keymesh_wire::ids::{DocumentId, VersionId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::backup::BackupReport;
use crate::text::Render;
use crate::text::format::{abridged, count, printable};
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::View;

/// The result of `keymesh backup merge`.
#[derive(Debug, Serialize)]
pub struct MergeReport {
    pub sources: Vec<SourceReport>,
    /// Empty without continuous backups.
    pub cutoffs: Vec<Cutoff>,
    /// The problems that may hide intact data.
    pub failures: Vec<String>,
    /// Damage, gaps, and data that was left out.
    #[serde(rename = "source_warnings")]
    pub warnings: Vec<String>,
    /// The file with the audit records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<String>,
    #[serde(flatten)]
    pub backup: BackupReport,
}

/// A merge, with what a restore of it would lose.
#[derive(Debug, Serialize)]
pub struct CheckedMerge {
    #[serde(flatten)]
    pub(crate) merged: MergeReport,
    /// The number of key versions that recovery holders may be unable to open.
    unrecoverable_versions: usize,
    /// The first of them.
    unrecoverable_examples: Vec<VersionId>,
}

impl CheckedMerge {
    const MAX_EXAMPLES: usize = 1000;

    pub(crate) fn new(merged: MergeReport, mut lost: Vec<VersionId>) -> Self {
        let unrecoverable_versions = lost.len();
        lost.truncate(Self::MAX_EXAMPLES);
        Self { merged, unrecoverable_versions, unrecoverable_examples: lost }
    }
}

impl Render for CheckedMerge {
    fn text(&self, view: &View) -> String {
        let (mut text, versions) = (self.merged.text(view), count(self.unrecoverable_versions, "key version"));
        if self.is_bad() {
            text.push_str(
                "\nNOTE: if the nodes are lost and nothing more can be read, restore a merge of all sources even if it is \
                 incomplete, because a damaged source can have the only copy of a key",
            );
        }
        match self.unrecoverable_versions {
            0 => text,
            _ => {
                format!("WARNING: recovery holders may be unable to open {versions} with this file; see --json\n{text}")
            }
        }
    }

    fn is_bad(&self) -> bool {
        self.merged.is_bad()
    }
}

/// The data of one node in one source.
#[derive(Debug, Serialize)]
pub struct SourceReport {
    pub source: String,
    /// The node that signed the segments. Other sources prove no node.
    pub node: Option<String>,
    /// The time up to which it has everything that its node had, if that is known.
    pub reach: Option<WallTime>,
}

/// The time before which the sources have everything that was effective in a document.
#[derive(Debug, Clone, Serialize)]
pub struct Cutoff {
    pub document: DocumentId,
    pub name: String,
    /// Absent if too few nodes have complete runs.
    pub time: Option<WallTime>,
    /// The highest number of further nodes whose runs a committee needs.
    pub missing_nodes: usize,
}

impl Cutoff {
    pub fn text(&self) -> String {
        let name = printable(&self.name);
        match self.time {
            Some(time) => format!(
                "cutoff of {name}: everything that was effective before {} applies; later revocations may be missing",
                moment(time)
            ),
            None => format!(
                "{name} has no cutoff, because that needs the continuous backups of {}",
                count(self.missing_nodes, "more node")
            ),
        }
    }
}

impl MergeReport {
    /// Describes how far the sources reach, and their problems.
    pub fn sources_text(&self, view: &View) -> String {
        let mut table = Table::new(["SOURCE", "NODE", "COMPLETE UP TO"]);
        for SourceReport { source, node, reach } in &self.sources {
            let unknown = if node.is_some() { "no complete run" } else { "unknown" };
            let reach = reach.map_or_else(|| unknown.to_owned(), moment);
            table.row([printable(source), printable(node.as_deref().unwrap_or("-")), reach]);
        }
        let lines = self.cutoffs.iter().map(Cutoff::text).chain(warning_lines(&self.failures, &self.warnings));
        [table.text(view, "no sources")].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
    }
}

impl Render for MergeReport {
    fn text(&self, view: &View) -> String {
        let audit =
            self.audit.as_ref().map(|file| format!("the audit records are in {file}, which is not encrypted\n"));
        format!("{}\n\n{}{}", self.sources_text(view), audit.unwrap_or_default(), self.backup.text(view))
    }

    fn is_bad(&self) -> bool {
        self.backup.is_bad()
    }
}

/// The result of `keymesh backup prune`.
#[derive(Debug, Serialize)]
pub struct PruneReport {
    pub source: String,
    /// The runs with statements and ciphertexts, the newest first.
    pub runs: Vec<RunReport>,
    /// The number of objects that were deleted.
    pub deleted: usize,
    pub dry_run: bool,
    /// The destroyed keys that the remaining runs still have.
    pub destroyed_keys: Vec<String>,
    /// The problems that kept objects from being examined.
    pub failures: Vec<String>,
    #[serde(rename = "source_warnings")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct RunReport {
    pub node: String,
    pub started: WallTime,
    pub reach: Option<WallTime>,
    pub objects: usize,
    pub fate: RunFate,
}

/// The decision about a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunFate {
    /// It stays, because its node is in the mesh and has no later complete run.
    Newest,
    /// It stays, because later runs lack a part of it.
    Needed,
    /// Later runs have its contents.
    Covered,
}

impl Render for PruneReport {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["NODE", "RUN BEGAN", "COMPLETE UP TO", "OBJECTS", ""]);
        for RunReport { node, started, reach, objects, fate } in &self.runs {
            let fate = match fate {
                RunFate::Newest => "kept: no later complete run",
                RunFate::Needed => "kept: later runs lack a part of it",
                RunFate::Covered if self.dry_run => "would be deleted",
                RunFate::Covered => "deleted",
            };
            let reach = reach.map_or_else(|| "-".to_owned(), moment);
            table.row([printable(node), moment(*started), reach, objects.to_string(), fate.to_owned()]);
        }
        let mut lines = vec![table.text(view, "no runs")];
        lines.extend(warning_lines(&self.failures, &self.warnings));
        if !self.destroyed_keys.is_empty() {
            let (keys, paths) = (count(self.destroyed_keys.len(), "destroyed key"), abridged(&self.destroyed_keys));
            lines.push(printable(&format!(
                "NOTE: the remaining runs still have {keys}: {paths}. After their erasure, restart the nodes in turn, and prune again"
            )));
        }
        if self.runs.iter().any(|run| run.fate == RunFate::Covered) {
            lines.push(
                "NOTE: this command cannot see whether the destination keeps deleted objects in versions, snapshots or soft deletion. \
                 Destroyed keys stay there until those end"
                    .to_owned(),
            );
        }
        lines.push(match self.dry_run {
            true => "nothing was deleted, because of --check".to_owned(),
            false => format!("deleted {} in {}", count(self.deleted, "object"), printable(&self.source)),
        });
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.failures.is_empty()
    }
}

fn warning_lines<'l>(failures: &'l [String], warnings: &'l [String]) -> impl Iterator<Item = String> + 'l {
    failures.iter().chain(warnings).map(|line| format!("WARNING: {}", printable(line)))
}
