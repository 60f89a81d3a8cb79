//! The files of a node's audit log, as `keymesh audit verify` and `keymesh audit archive` find them.

use keymesh_admin::text::Render;
use keymesh_admin::text::format::count;
use keymesh_admin::text::view::View;
use keymesh_server::disk::DiskError;
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::Millis;
use serde::Serialize;

/// The result of `keymesh audit verify`.
#[derive(Debug, Serialize)]
pub(crate) struct StoredLog {
    /// The directory of the log.
    pub log: String,
    pub node: NodeId,
    /// Number of verified records.
    pub records: u64,
    /// The number of the last record.
    pub head: u64,
    /// The hash at that record, in hex.
    pub chain: String,
    /// Number of records that newer software wrote.
    pub unreadable: u64,
    /// An incomplete write at the end.
    pub torn_tail: Option<String>,
    /// True if there are records and every requested file was verified.
    pub verified: bool,
    /// The last archived record, if the archive was not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archived: Option<u64>,
    /// The copies of other nodes' records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<StoredCopies>,
    /// The reason if the log is not verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<LogDamage>,
    /// The error at which the verification stopped, with advice.
    #[serde(skip)]
    pub chain_error: Option<String>,
}

/// The reason why a log is not verified.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum LogDamage {
    /// A record was altered, removed or reordered.
    Altered { file: String, sequence: u64, offset: u64, what: String },
    /// Records are missing at the end.
    Truncated { file: String, found: u64, expected: u64, what: &'static str },
    /// A file cannot be read, the archive is wrong, or there are no records.
    Other { what: String },
}

impl LogDamage {
    pub fn of(error: DiskError) -> Self {
        match error {
            DiskError::AuditTampered { file, seq, offset, what } => {
                Self::Altered { file: file.display().to_string(), sequence: seq, offset, what }
            }
            DiskError::AuditTruncated { path, found, expected } => Self::Truncated {
                file: path.display().to_string(),
                found,
                expected,
                what: "records are missing at the end",
            },
            other => Self::Other { what: other.to_string() },
        }
    }
}

/// The copies of other nodes' records.
#[derive(Debug, Serialize)]
pub(crate) struct StoredCopies {
    /// The directory of the copies.
    pub log: String,
    /// Number of different records.
    pub records: u64,
    /// The nodes that wrote the records.
    pub nodes: Vec<NodeId>,
    /// Nodes that have had more than one log.
    pub replaced: Vec<Contradiction>,
    /// The reason if the copies are not verified.
    pub damage: Option<String>,
    /// Number of copies that newer software wrote.
    pub unreadable: u64,
    /// The last archived copy, if the archive was not read.
    #[serde(skip)]
    pub archived: Option<u64>,
    /// The error at which the verification stopped.
    #[serde(skip)]
    pub chain_error: Option<String>,
    /// The reason why the archived copies were not verified.
    #[serde(skip)]
    pub archive_error: Option<String>,
}

/// A node whose copied records contradict each other.
#[derive(Debug, Serialize)]
pub(crate) struct Contradiction {
    pub node: NodeId,
    /// The number of the first such record.
    pub sequence: u64,
}

/// The result of `keymesh audit archive`.
#[derive(Debug, Serialize)]
pub(crate) struct ArchivedFiles {
    /// The directory of the log.
    pub log: String,
    pub archive: String,
    /// Number of moved files.
    pub files: u32,
    /// Their total size.
    pub bytes: u64,
    /// The last record in the archive.
    pub upto: u64,
    /// Number of moved files with copies of other nodes' records.
    pub files_of_copies: u32,
    /// The minimum age of the records.
    #[serde(skip)]
    pub older_than: Millis,
}

impl Render for StoredLog {
    fn text(&self, _: &View) -> String {
        let Self { log, records, head, chain, .. } = self;
        let copies = self.copies.as_ref().map(|copies| format!("\n{}", copies.lines().join("\n"))).unwrap_or_default();
        if let Some(error) = &self.chain_error {
            return format!("{log}: {records} verified, then: {error}{copies}");
        }
        let mut lines = Vec::new();
        if *records > 0 {
            let verified = count(usize::try_from(*records).unwrap_or(usize::MAX), "record");
            lines.push(format!("{log}: verified {verified}, up to record {head} with chain hash {chain}"));
        }
        if let Some(archived) = self.archived {
            lines.push(format!(
                "records up to {archived} are in an archive; verify them, too, with --archive DIRECTORY"
            ));
        }
        if let Some(torn) = &self.torn_tail {
            lines.push(format!("after them is an incomplete write from a crash, which was never acknowledged: {torn}"));
        }
        if self.unreadable > 0 {
            lines.push(format!("{} of them were written by newer software", self.unreadable));
        }
        if let Some(damage) = &self.damage {
            let state = if *records > 0 { "THE ARCHIVE WAS NOT VERIFIED" } else { "NOTHING WAS VERIFIED" };
            lines.push(format!("{state}: {}", damage.what()));
        }
        lines.join("\n") + &copies
    }

    fn is_bad(&self) -> bool {
        !self.verified || self.copies.as_ref().is_some_and(|copies| copies.damage.is_some())
    }
}

impl LogDamage {
    fn what(&self) -> &str {
        match self {
            Self::Altered { what, .. } | Self::Other { what } => what,
            Self::Truncated { what, .. } => what,
        }
    }
}

impl StoredCopies {
    fn lines(&self) -> Vec<String> {
        let records = count(usize::try_from(self.records).unwrap_or(usize::MAX), "record");
        let mut first = format!("{}: copies of {records} of {}", self.log, count(self.nodes.len(), "other node"));
        if self.unreadable > 0 {
            first.push_str(&format!("; {} more were written by newer software", self.unreadable));
        }
        if let Some(archived) = self.archived {
            first.push_str(&format!("; the first {archived} are in an archive and were not read"));
        }
        let replaced = self.replaced.iter().map(|Contradiction { node, sequence }| {
            format!(
                "NOTE: from record {sequence} on, the copies of {node}'s log contradict each other, so it has had more \
                 than one log. Unless its disk was lost, its log was altered"
            )
        });
        let damaged = self
            .chain_error
            .iter()
            .map(|error| format!("THE COPIES ARE DAMAGED, so only those before the damage were read: {error}"));
        let unread = self.archive_error.iter().map(|why| format!("THE ARCHIVED COPIES WERE NOT VERIFIED: {why}"));
        std::iter::once(first).chain(replaced).chain(damaged).chain(unread).collect()
    }
}

impl Render for ArchivedFiles {
    fn text(&self, _: &View) -> String {
        let Self { log, archive, files, bytes, upto, files_of_copies, older_than } = self;
        let mut text = match files {
            0 => format!("nothing to archive: no complete file of {log} has only records older than {older_than}"),
            _ => format!(
                "moved {} ({} MB) from {log} to {archive}: records up to {upto}",
                count(*files as usize, "file"),
                bytes / 1_000_000
            ),
        };
        if *files_of_copies > 0 {
            let files = count(*files_of_copies as usize, "file");
            text.push_str(&format!("\nmoved {files} with copies of other nodes' records"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    fn log() -> StoredLog {
        StoredLog {
            log: "/n1/audit".into(),
            node: NodeId::from_bytes([1; 32]),
            records: 400,
            head: 403,
            chain: "5f0a".repeat(16),
            unreadable: 0,
            torn_tail: None,
            verified: true,
            archived: None,
            copies: None,
            damage: None,
            chain_error: None,
        }
    }

    #[test]
    fn a_verified_log() {
        assert_matches("audit-verify", &log());
        let copies = StoredCopies {
            log: "/n1/copies".into(),
            records: 7,
            nodes: vec![NodeId::from_bytes([2; 32])],
            replaced: vec![Contradiction { node: NodeId::from_bytes([2; 32]), sequence: 5 }],
            damage: None,
            unreadable: 1,
            archived: Some(3),
            chain_error: None,
            archive_error: None,
        };
        let torn_tail = Some("/n1/audit/0002.log at 17: half a record".into());
        let log = StoredLog { archived: Some(3), copies: Some(copies), torn_tail, unreadable: 2, ..log() };
        assert!(!log.is_bad());
        assert_matches("audit-verify-copies", &log);
    }

    #[test]
    fn damaged_logs() {
        let damaged = |error: DiskError| StoredLog {
            verified: false,
            chain_error: Some(error.to_string()),
            damage: Some(LogDamage::of(error)),
            ..log()
        };
        let file = || "/n1/audit/0002.log".into();
        let altered = DiskError::AuditTampered { file: file(), seq: 401, offset: 17, what: "wrong hash".into() };
        assert_matches("audit-verify-altered", &damaged(altered));
        assert_matches(
            "audit-verify-truncated",
            &damaged(DiskError::AuditTruncated { path: file(), found: 403, expected: 405 }),
        );
        let damage = Some(LogDamage::Other { what: "/n1/audit has no records".into() });
        let empty = StoredLog { records: 0, head: 0, verified: false, damage, ..log() };
        assert!(empty.is_bad());
        assert_matches("audit-verify-empty", &empty);
    }

    #[test]
    fn archived_files() {
        let files = ArchivedFiles {
            log: "/n1/audit".into(),
            archive: "/mnt/archive/n1".into(),
            files: 2,
            bytes: 128_000_000,
            upto: 400,
            files_of_copies: 1,
            older_than: Millis::seconds(180 * 24 * 3600),
        };
        assert_matches("audit-archive", &files);
    }
}
