//! The result of an import, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use keymesh_wire::printable::printable;
use serde::{Serialize, Serializer};

use super::Import;

/// The result for a secret or key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// This run wrote it or a part of it, and then found it equal.
    Copied,
    /// The gateway had it already.
    Equal,
    /// A real run would copy it or a part of it.
    Missing,
    /// The gateway has something else under its name.
    Differs,
    Unsupported,
    Failed,
}

impl Status {
    const ALL: [Self; 6] = [Self::Copied, Self::Equal, Self::Missing, Self::Differs, Self::Unsupported, Self::Failed];
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Copied => "copied",
            Self::Equal => "equal",
            Self::Missing => "missing",
            Self::Differs => "differs",
            Self::Unsupported => "unsupported",
            Self::Failed => "failed",
        })
    }
}

impl Serialize for Status {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A secret, a key, or a directory that cannot be listed.
#[derive(Debug, Serialize)]
pub struct Entry {
    pub name: String,
    pub status: Status,
    /// The reason why it is not copied.
    pub reason: Option<String>,
    /// The ways in which the copy deviates from the original.
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Report {
    from_mount: String,
    to_mount: String,
    dry_run: bool,
    /// The number of selected entries, including those that the run did not reach.
    total: usize,
    counts: BTreeMap<Status, usize>,
    /// The reason why the run ended early.
    pub stopped: Option<String>,
    pub entries: Vec<Entry>,
}

impl Report {
    pub(super) fn new(import: &Import, total: usize) -> Self {
        Self {
            from_mount: import.from_mount.clone(),
            to_mount: import.to_mount.clone(),
            dry_run: import.is_dry_run,
            total,
            counts: Status::ALL.map(|status| (status, 0)).into(),
            stopped: None,
            entries: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, entry: Entry) {
        *self.counts.entry(entry.status).or_default() += 1;
        self.entries.push(entry);
    }

    /// Returns true if an entry cannot be copied.
    pub fn has_problems(&self) -> bool {
        self.entries.iter().any(|entry| entry.reason.is_some())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = |text: String| writeln!(f, "{}", printable(&text));
        for Entry { name, status, reason, notes } in &self.entries {
            match reason {
                Some(reason) => line(format!("{status}: {name}: {reason}"))?,
                None => notes.iter().try_for_each(|note| line(format!("note: {name}: {note}")))?,
            }
        }
        let counts = self.counts.iter().filter(|(_, count)| **count > 0);
        let mut counts: Vec<String> = counts.map(|(status, count)| format!("{status} {count}")).collect();
        if let Some(reason) = &self.stopped {
            line(format!("stopped {reason}; repeat the command to continue"))?;
            counts.push(format!("not finished {}", self.total - self.entries.len()));
        }
        let counts = if counts.is_empty() { "the mount is empty".to_owned() } else { counts.join(", ") };
        let kind = if self.dry_run { " (dry run)" } else { "" };
        line(format!("{}/ to {}/{kind}: {counts}", self.from_mount, self.to_mount))
    }
}
