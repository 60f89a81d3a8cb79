//! The result of `keymesh apply`, and its plan.

use std::fmt::Display;

use serde::Serialize;

use super::difference::{Action, Direction, Step};
use crate::report::outcome::{SentReport, SentStatement, StatementStatus};
use crate::text::Render;
use crate::text::format::{count, printable};
use crate::text::view::View;

/// The state of a step. That of the whole file is the last one in this list that any step has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Only the tenant has the object, and it stays.
    Kept,
    InEffect,
    /// Enough admins agreed, but the nodes have not confirmed it yet.
    WaitsForNodes,
    /// It is proposed, or the signer may not see or change it.
    WaitsForAdmins,
    /// It differs, and nothing was tried yet.
    Differs,
    /// A file cannot make this change.
    Blocked,
    Failed,
}

/// The differences between a file and its tenant, each with its result.
#[derive(Debug, Serialize)]
pub struct Applied {
    tenant: String,
    pub state: State,
    steps: Vec<Entry>,
}

#[derive(Debug, Serialize)]
pub(super) struct Entry {
    subject: String,
    change: Direction,
    details: Vec<String>,
    state: State,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(flatten)]
    sent: Option<SentReport>,
}

/// Describes a step before it is taken.
pub(super) fn planned(Step { subject, direction, details, action }: &Step) -> Entry {
    let (state, reason) = match action {
        Action::Run(_) => (State::Differs, None),
        Action::Blocked(why) => (State::Blocked, Some(why.clone())),
        Action::Hidden => (State::WaitsForAdmins, Some("not compared, because your roles do not show it".to_owned())),
        Action::Keep(why) => (State::Kept, Some((*why).to_owned())),
    };
    Entry { subject: subject.clone(), change: *direction, details: details.clone(), state, reason, sent: None }
}

impl Entry {
    pub(super) fn ended(self, state: State, reason: impl Display) -> Self {
        Self { state, reason: Some(reason.to_string()), ..self }
    }

    pub(super) fn sent(self, sent: SentReport) -> Self {
        let missing = sent.statements.iter().map(|one| one.status.missing_endorsements()).max().unwrap_or(0);
        let (state, reason) = match (missing, sent.unconfirmed) {
            _ if sent.statements.iter().any(|one| one.status == StatementStatus::Void) => {
                (State::Failed, Some("it has no effect, because rights changed at the same time".to_owned()))
            }
            (1.., _) => {
                (State::WaitsForAdmins, Some(format!("proposed; needs {}", count(missing, "more endorsement"))))
            }
            (0, None) if sent.is_effective() => (State::InEffect, None),
            (0, unconfirmed) => (State::WaitsForNodes, unconfirmed.map(|unconfirmed| unconfirmed.to_string())),
        };
        Self { state, reason, sent: Some(sent), ..self }
    }

    pub(super) fn statements(&mut self) -> impl Iterator<Item = &mut SentStatement> {
        self.sent.iter_mut().flat_map(|sent| &mut sent.statements)
    }

    /// Derives the state again, after the status of its statements has changed.
    pub(super) fn updated(mut self) -> Self {
        self.sent.take().into_iter().fold(self, Self::sent)
    }

    fn lines(&self) -> Vec<String> {
        let sign = match self.change {
            _ if self.state == State::Kept => '=',
            Direction::Add => '+',
            Direction::Change => '~',
            Direction::Remove => '-',
            Direction::Unknown => '?',
        };
        let state = match self.state {
            State::Kept => Some("not in the file, and kept"),
            State::InEffect => Some("in effect"),
            State::WaitsForNodes => Some("waits for the nodes"),
            State::WaitsForAdmins => Some("waits for admins"),
            State::Differs => None,
            State::Blocked => Some("BLOCKED"),
            State::Failed => Some("FAILED"),
        };
        let status: Vec<&str> = [Some(&*self.subject), state, self.reason.as_deref()].into_iter().flatten().collect();
        let details = self.details.iter().map(|line| format!("    {line}"));
        [format!("{sign} {}", status.join(": "))].into_iter().chain(details).map(|line| printable(&line)).collect()
    }
}

impl Applied {
    pub(super) fn new(tenant: &str, steps: Vec<Entry>) -> Self {
        let state = steps.iter().map(|step| step.state).fold(State::InEffect, State::max);
        Self { tenant: tenant.to_owned(), state, steps }
    }

    /// Returns the plan as lines.
    pub fn lines(&self) -> Vec<String> {
        self.steps.iter().flat_map(Entry::lines).collect()
    }

    /// Returns true if a step is neither finished nor impossible.
    pub fn is_pending(&self) -> bool {
        matches!(self.state, State::WaitsForNodes | State::WaitsForAdmins | State::Differs)
    }
}

impl Render for Applied {
    fn text(&self, _: &View) -> String {
        let tenant = &self.tenant;
        let mut lines = self.lines();
        lines.push(match self.state {
            State::Kept | State::InEffect => format!("everything in the file is in effect in tenant {tenant}"),
            State::WaitsForNodes => format!("tenant {tenant} waits for its nodes; see `keymesh status`"),
            State::WaitsForAdmins => {
                format!("tenant {tenant} waits for admins, who continue by applying the same file")
            }
            State::Differs => format!("tenant {tenant} differs from the file; nothing was changed"),
            State::Blocked => format!("tenant {tenant} differs from the file in ways that `apply` does not change"),
            State::Failed => {
                format!("a step failed in tenant {tenant}, and the earlier ones remain; correct the cause, and repeat the command")
            }
        });
        if self.steps.iter().any(|step| step.state == State::WaitsForAdmins && step.sent.is_some()) {
            lines.push("other admins can agree to the proposals with: keymesh approve".to_owned());
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.state >= State::Blocked
    }
}
