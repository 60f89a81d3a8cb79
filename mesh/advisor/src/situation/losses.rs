//! The losses that a mesh survives: of one operator, admin, holder, node, provider, destination or recipient.
//!
//! [`Situation::rows`] answers this for one document. `keymesh status` and the console show the [`table`] of several documents, and
//! commands warn of the rows that their decisions would [lose](Situation::lost_by).

use keymesh_wire::body::Body;
use keymesh_wire::printable::count;
use keymesh_wire::quorum::majority;
use serde::{Deserialize, Serialize};

use super::{Signers, Situation};

/// The limits of every table, as a sentence.
pub const CANNOT_KNOW: &str = "the mesh cannot know whether each key still exists and is stored separately, or whether \
                               providers and destinations fail independently";

/// The kind of person or part that is lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    Operator,
    #[default]
    Admin,
    Holder,
    Node,
    Provider,
    Destination,
    Recipient,
}

impl Loss {
    const ALL: [Self; 7] =
        [Self::Operator, Self::Admin, Self::Holder, Self::Node, Self::Provider, Self::Destination, Self::Recipient];

    pub fn noun(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Holder => "recovery holder",
            Self::Node => "node",
            Self::Provider => "provider",
            Self::Destination => "backup destination",
            Self::Recipient => "backup recipient",
        }
    }
}

/// The result of a loss. Later variants are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Survives {
    Yes,
    Unknown,
    /// Machines still get their keys, but changes, new disks or the pruning of backups wait.
    Partly,
    No,
}

impl Survives {
    pub fn name(self) -> &'static str {
        match self {
            Self::Yes => "yes",
            Self::Unknown => "unknown",
            Self::Partly => "partly",
            Self::No => "no",
        }
    }

    /// Returns true if the loss is known to stop something.
    pub fn is_weak(self) -> bool {
        self >= Self::Partly
    }
}

/// The result of the worst loss of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    pub loss: Loss,
    pub survives: Survives,
    /// The mesh or tenant that the reason is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    pub reason: String,
}

impl Row {
    /// Returns the reason, after the subject if the row has a weakness.
    pub fn explanation(&self) -> String {
        match self.subject.as_ref().filter(|_| self.survives != Survives::Yes) {
            Some(subject) => format!("{subject}: {}", self.reason),
            None => self.reason.clone(),
        }
    }
}

/// A result with its reason.
pub(super) type Finding = (Survives, String);

impl Situation {
    /// Returns the rows that apply to this document.
    pub fn rows(&self) -> Vec<Row> {
        Loss::ALL.into_iter().filter_map(|loss| self.row(loss)).collect()
    }

    pub(super) fn row(&self, loss: Loss) -> Option<Row> {
        let (survives, reason) = match loss {
            Loss::Operator | Loss::Admin => (loss == self.signers.role).then(|| self.signers.without_one()),
            Loss::Holder => self.without_holder(),
            Loss::Node => self.without_node(),
            Loss::Provider => self.without_provider(),
            Loss::Destination => Some(self.without_destination()),
            Loss::Recipient => Some(self.without_recipient()),
        }?;
        Some(Row { loss, survives, subject: Some(self.subject.clone()), reason })
    }

    /// Returns the rows that are worse once all these decisions are in effect.
    pub fn lost_by(mut self, decisions: &[&Body]) -> Vec<Row> {
        // The author of a revocation suspends the person at once. Its approvers need the same warning.
        for decision in decisions {
            if let Body::RemoveAdmin(who) = decision {
                self.signers.suspended.remove(who);
            }
        }
        // A row that is unknown before and after the decisions would hide their effect.
        self.seen.doubtful.clear();
        let (before, after) = (self.rows(), self.after(decisions.iter().copied()));
        let was_better = |new: &Row| before.iter().any(|old| old.loss == new.loss && old.survives < new.survives);
        // A row that was lost already gets worse if something stops at once.
        let worse = |new: Row| {
            let stop = match new.loss {
                Loss::Node => after.outage_since(&self).map(|(_, reason)| reason),
                Loss::Operator | Loss::Admin => after.signers.lack().filter(|_| self.signers.lack().is_none()),
                Loss::Holder | Loss::Provider | Loss::Destination | Loss::Recipient => None,
            };
            match stop {
                Some(reason) => Some(Row { reason, ..new }),
                None => (new.survives.is_weak() && was_better(&new)).then_some(new),
            }
        };
        after.rows().into_iter().filter_map(worse).collect()
    }

    fn without_holder(&self) -> Option<Finding> {
        let findings = self.roots.iter().map(|root| match root.holders {
            None => (Survives::No, "no holders can recover a root yet".to_owned()),
            Some((all, needed)) => {
                let survives = if all > needed { Survives::Yes } else { Survives::No };
                (survives, format!("a recovery needs {needed} of {}", count(all, "holder")))
            }
        });
        findings.max()
    }
}

impl Signers {
    /// Returns the number that can sign, and the number that a change needs.
    fn numbers(&self) -> (usize, usize) {
        (self.all.difference(&self.suspended).count(), usize::from(self.endorsements).min(self.all.len()))
    }

    fn lack(&self) -> Option<String> {
        let (active, needed) = self.numbers();
        (active < needed)
            .then(|| format!("changes stop AT ONCE, because they need {needed}, and only {active} can sign"))
    }

    fn without_one(&self) -> Finding {
        let ((active, to_change), to_replace) = (self.numbers(), majority(self.all.len()));
        let can_sign = format!("{} can sign", count(active, self.role.noun()));
        if active > to_replace && active <= to_change {
            return (Survives::Partly, format!("{can_sign}, and changes need {to_change} until a lost one is removed"));
        }
        let survives = if active > to_replace { Survives::Yes } else { Survives::No };
        (survives, format!("{can_sign}, and replacing one needs {to_replace}"))
    }
}

/// Returns the worst row for each loss. Among equal ones, the last counts, so pass the mesh's rows first.
pub fn table(rows: &[Row]) -> Vec<Row> {
    let has = |loss| rows.iter().any(|row| row.loss == loss);
    let worst = |loss| {
        let gap = match loss {
            Loss::Operator => (!has(loss)).then_some("the mesh's document was not read"),
            _ if !has(Loss::Admin) => Some("no tenant was read"),
            Loss::Holder | Loss::Node | Loss::Provider => (!has(Loss::Holder)).then_some("there is no root key yet"),
            Loss::Admin | Loss::Destination | Loss::Recipient => None,
        };
        let gap = gap.map(|gap| Row { loss, survives: Survives::Unknown, subject: None, reason: gap.to_owned() });
        // Nodes that did not answer can stop one tenant's releases, so `partly` of another would promise too much.
        let hidden = if matches!(loss, Loss::Node | Loss::Provider) { Survives::Partly } else { Survives::Unknown };
        let rank = |row: &&Row| match row.survives {
            Survives::Unknown => (hidden, true),
            known => (known, false),
        };
        let worst = rows.iter().filter(|row| row.loss == loss).max_by_key(rank);
        worst.cloned().into_iter().chain(gap).max_by_key(|row| row.survives)
    };
    Loss::ALL.into_iter().filter_map(worst).collect()
}
