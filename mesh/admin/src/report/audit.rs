//! Audit records of all nodes, and the state of each node's log.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::api::AuditEntry;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::NodeId;
use serde::Serialize;

use crate::text::Render;
use crate::text::format::{count, printable};
use crate::text::table::{Table, cell};
use crate::text::time::moment;
use crate::text::view::View;

/// The result of `keymesh audit`.
#[derive(Debug, Serialize)]
pub struct AuditReport {
    /// Sorted by time.
    pub records: Vec<RecordReport>,
    #[serde(flatten)]
    pub logs: LogsReport,
    /// Notes on the filter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An audit record with the names of its node and key.
#[derive(Debug, Clone, Serialize)]
pub struct RecordReport {
    pub node_name: String,
    pub sequence: u64,
    pub key_path: Option<String>,
    /// The nodes that have a copy, if the record is missing in its node's log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copied_on: Vec<String>,
    #[serde(flatten)]
    pub record: AuditRecord,
}

impl RecordReport {
    pub fn of(entry: &AuditEntry, node_name: String, key_path: Option<String>, copied_on: Vec<String>) -> Self {
        Self { node_name, sequence: entry.sequence, key_path, copied_on, record: entry.record.clone() }
    }
}

/// The state of the logs from which records were read.
#[derive(Debug, Clone, Serialize)]
pub struct LogsReport {
    pub chains: Vec<ChainReport>,
    /// Nodes that did not answer, and why.
    pub not_reached: BTreeMap<String, String>,
    /// Nodes whose records come from copies.
    #[serde(skip)]
    pub copied: Vec<CopiedLog>,
    /// Nodes whose log of copies is damaged, and where.
    #[serde(skip)]
    pub damaged: Vec<(String, String)>,
}

impl LogsReport {
    /// Adds the state in which the logs were for a later part of the period. Every gap remains.
    #[must_use]
    pub(crate) fn followed_by(mut self, later: Self) -> Self {
        for new in later.chains {
            match self.chains.iter_mut().find(|known| known.node == new.node) {
                Some(known) if known.verified => *known = new,
                Some(_) => {}
                None => self.chains.push(new),
            }
        }
        for new in later.copied {
            match self.copied.iter_mut().find(|known| (&known.name, known.answers) == (&new.name, new.answers)) {
                Some(known) => {
                    known.records += new.records;
                    known.keepers = Vec::from_iter(BTreeSet::from_iter(known.keepers.drain(..).chain(new.keepers)));
                }
                None => self.copied.push(new),
            }
        }
        self.not_reached.extend(later.not_reached);
        self.damaged = Vec::from_iter(BTreeMap::from_iter(later.damaged.into_iter().chain(self.damaged)));
        self
    }

    /// Returns true if any log is broken.
    pub fn is_broken(&self) -> bool {
        self.chains.iter().any(|chain| !chain.verified) || !self.damaged.is_empty()
    }
}

/// The hash chain of one node's log.
#[derive(Debug, Clone, Serialize)]
pub struct ChainReport {
    pub node: NodeId,
    pub name: String,
    /// The number of the last record.
    pub head: u64,
    /// The hash at that record, in hex.
    pub chain: String,
    /// True if the whole chain is valid.
    pub verified: bool,
    /// The position at which it breaks, if the node reports one.
    pub broken: Option<String>,
    /// The last archived record. Archived records were not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archived: Option<u64>,
}

/// Records of a node that were read from copies.
#[derive(Debug, Clone)]
pub struct CopiedLog {
    pub name: String,
    pub records: usize,
    pub keepers: Vec<String>,
    /// True if the node answers, so that the records are missing in its log.
    pub answers: bool,
}

/// The titles of the columns about clients of gateways. Nobody verifies the origin.
const CLIENT_TITLES: &[&str] = &["CLIENT", "TASK", "ORIGIN (CLAIMED)"];

impl Render for AuditReport {
    fn text(&self, view: &View) -> String {
        let has_clients = self.records.iter().any(|record| record.record.client.is_some());
        let of_clients = if has_clients { CLIENT_TITLES } else { &[] };
        let titles = ["TIME", "NODE", "SEQ", "KIND", "OUTCOME", "INSTANCE", "KEY", "REASON"];
        let mut table = Table::with_titles(titles.iter().chain(of_clients).map(|title| (*title).to_owned()).collect());
        for record in &self.records {
            let name = &record.node_name;
            let name = if record.copied_on.is_empty() { name.clone() } else { format!("{name} (copy)") };
            table.row(record.cells(name).into_iter().chain(record.client_cells().take(of_clients.len())));
        }
        let mut lines = vec![table.text(view, "no records"), String::new()];
        lines.extend(if view.is_full() { self.logs.lines() } else { self.logs.summary() });
        lines.extend(self.notes.iter().cloned());
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.logs.is_broken()
    }
}

impl RecordReport {
    /// Returns the cells of a table row.
    pub fn cells(&self, node: String) -> [String; 8] {
        let record = &self.record;
        [
            moment(record.time),
            node,
            self.sequence.to_string(),
            kind(record.kind).to_owned(),
            outcome(record.outcome).to_owned(),
            cell(record.instance.as_ref()),
            cell(self.key_path.as_ref()),
            record.reason.clone().unwrap_or_default(),
        ]
    }

    /// Returns the cells about the client of a gateway, for `CLIENT_TITLES`.
    pub fn client_cells(&self) -> impl Iterator<Item = String> {
        let AuditRecord { client, task, items, origin, .. } = &self.record;
        let task = task.as_ref().map(|task| match items {
            Some(items) if *items > 1 => format!("{task} {items}"),
            _ => task.clone(),
        });
        [client.clone(), task, origin.clone()].into_iter().map(cell)
    }
}

impl LogsReport {
    /// Returns a line about each node's log.
    pub fn lines(&self) -> Vec<String> {
        self.chains.iter().flat_map(ChainReport::lines).chain(self.gaps()).collect()
    }

    /// Like [`LogsReport::lines`], with one line for all valid logs.
    fn summary(&self) -> Vec<String> {
        let valid = self.chains.iter().filter(|chain| chain.verified).count();
        let broken = self.chains.iter().filter(|chain| !chain.verified).flat_map(ChainReport::lines);
        let mut lines: Vec<String> = broken.map(|line| format!("WARNING: {line}")).collect();
        lines.push(format!("{} with a valid hash chain", count(valid, "log")));
        let archived = self.chains.iter().filter(|chain| chain.verified).filter_map(ChainReport::archive);
        lines.into_iter().chain(archived).chain(self.gaps()).collect()
    }

    /// Returns a line for each log that was not read, was read from copies, or contains damaged copies.
    fn gaps(&self) -> Vec<String> {
        let silent = self.not_reached.iter().map(|(name, why)| format!("{name}: does not answer: {why}"));
        let copied = self.copied.iter().map(|log| {
            let why = if log.answers { "no longer in its log and " } else { "" };
            format!(
                "{}: {} {why}shown from copies on {}",
                log.name,
                count(log.records, "record"),
                log.keepers.join(", ")
            )
        });
        let damaged = self
            .damaged
            .iter()
            .map(|(name, what)| format!("{name}: ITS COPIES OF OTHER NODES' RECORDS ARE DAMAGED: {}", printable(what)));
        silent.chain(copied).chain(damaged).collect()
    }
}

impl ChainReport {
    fn lines(&self) -> Vec<String> {
        let (name, head) = (&self.name, self.head);
        let broken = self.broken.as_deref().unwrap_or("the node does not report where");
        let state = match self.verified {
            true => format!(
                "{name}: chain verifies up to record {head} ({})",
                self.chain.chars().take(16).collect::<String>()
            ),
            false => format!("{name}: CHAIN BROKEN: {}", printable(broken)),
        };
        std::iter::once(state).chain(self.archive()).collect()
    }

    fn archive(&self) -> Option<String> {
        let archived = self.archived?;
        Some(format!("{}: records up to {archived} are in an archive and were not read", self.name))
    }
}

/// Returns the name of a kind.
fn kind(kind: AuditKind) -> &'static str {
    match kind {
        AuditKind::Release => "release",
        AuditKind::QuorumPartial => "quorum-partial",
        AuditKind::LeasePartial => "lease-partial",
        AuditKind::Enrolment => "enrolment",
        AuditKind::LeaseOpened => "lease-opened",
        AuditKind::Start => "start",
        AuditKind::ShareRepair => "share-repair",
        AuditKind::TangSeed => "tang-seed",
        AuditKind::ApprovalUse => "approval-use",
        AuditKind::ConsoleQuery => "console-query",
        AuditKind::KeyVote => "key-vote",
        AuditKind::Transfer => "transfer",
    }
}

/// Returns the name of an outcome. Refusals are in capitals, to stand out.
fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Allowed => "allowed",
        Outcome::Refused => "REFUSED",
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyId, RequestId};

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::{NOW, before, facts, words};

    #[test]
    fn audit() {
        let node = NodeId::from_bytes([1; 32]);
        let mut record =
            AuditRecord::new(AuditKind::Release, Outcome::Allowed, before(5), node, RequestId::from_bytes([6; 16]));
        record.instance = Some(facts("i-0abc").instance);
        record.key = Some(KeyId::from_bytes([7; 32]));
        let mut refused = record.clone();
        (refused.outcome, refused.reason) = (Outcome::Refused, Some("no policy permits it".into()));
        let key = || Some("payments/disks/web".to_owned());
        let report = |sequence, record, copied_on| {
            RecordReport::of(&AuditEntry { sequence, record }, "n1".into(), key(), copied_on)
        };
        let chain = |name: &str, broken: Option<String>, archived| ChainReport {
            node,
            name: name.into(),
            head: 18,
            chain: "5f0a".repeat(16),
            verified: broken.is_none(),
            broken,
            archived,
        };
        let logs = LogsReport {
            chains: vec![chain("n1", None, Some(3)), chain("n2", Some("record 7".into()), None)],
            not_reached: BTreeMap::from([("n3".into(), "connection refused".into())]),
            copied: vec![CopiedLog { name: "n1".into(), records: 1, keepers: words(&["n2"]), answers: true }],
            damaged: Vec::new(),
        };
        let records = vec![report(17, record, Vec::new()), report(18, refused, words(&["n2"]))];
        assert_matches("audit", &AuditReport { records, logs, notes: Vec::new() });
    }

    #[test]
    fn audit_records_name_the_client_and_its_task() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([6; 16]));
        let mut record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Allowed, NOW, node, request);
        (record.client, record.task, record.items) = (Some("web".into()), Some("unseal".into()), Some(3));
        let report = RecordReport::of(&AuditEntry { sequence: 1, record }, "n1".into(), None, Vec::new());
        assert_eq!(report.client_cells().collect::<Vec<_>>(), ["web", "unseal 3", "-"]);
    }
}
