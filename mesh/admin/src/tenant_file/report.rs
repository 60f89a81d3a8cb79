//! The result of `keymesh apply`, and its plan.

use std::fmt::Display;

use keymesh_advisor::effects::{Effects, Warning, warning_lines, with_messages};
use keymesh_advisor::partial_state::PartialState;
use serde::Serialize;

use super::difference::{Action, Direction, Step};
use super::proposals::{Obsolete, OtherProposal, ProposalState};
use super::singly::NOT_TRIED;
use crate::change::Change;
use crate::report::outcome::{SentReport, SentStatement, StatementStatus};
use crate::text::Render;
use crate::text::format::{count, list_words, printable};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::view::View;

/// The number of steps in the text that failed for the same reason.
const MAX_FAILED: usize = 20;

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
    #[serde(flatten)]
    review: Review,
    /// The proposals in the file's scope that it does not ask for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_proposals: Vec<OtherProposal>,
}

/// The effects of a file and its approvers. It covers the whole file, including the steps that the signer may not take.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Review {
    /// The decisions of the file, before they are signed. Absent while some of them cannot be built.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// The warnings that the effects do not contain.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "with_messages")]
    pub warnings: Vec<Warning>,
    #[serde(flatten)]
    pub obsolete: Obsolete,
    #[serde(skip)]
    pub prunes: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effects: Option<Effects>,
    /// True if the effects are unknown, because the signer's roles hide a part of the tenant.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub effects_hidden: bool,
    /// The subjects of the steps that the effects do not cover, mostly because their places do not exist yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_in_effects: Vec<String>,
    /// Set if the steps become one change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approvers: Option<Approvers>,
    /// True if the file only revokes, and the signer does that without other admins.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub revokes_at_once: bool,
    /// True if the role `proposer` would let the signer propose what it may not do.
    #[serde(skip)]
    pub could_propose: bool,
}

/// The admins who decide about a change.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Approvers {
    required: usize,
    admins: Vec<String>,
}

impl Approvers {
    pub(super) fn of(tenant: &PartialState) -> Self {
        let active = tenant.admins().keys().filter(|admin| tenant.is_admin(admin));
        let required = usize::from(tenant.endorsements()).min(tenant.admins().len()).max(1);
        Self { required, admins: Names::of_admins(tenant.admins()).sorted(active) }
    }
}

impl Review {
    /// Describes the effects. The approvers matter only while a step `is_open`.
    fn lines(&self, is_open: bool) -> Vec<String> {
        let mut lines = warning_lines(&self.warnings).texts();
        lines.extend(self.effects.iter().flat_map(Effects::lines));
        let Obsolete { abandons, fulfilled } = &self.obsolete;
        lines.extend(abandons.iter().map(|id| {
            format!("applying the file tells the approvers of {} that it does not ask for that change", short(id))
        }));
        lines.extend(fulfilled.iter().map(|id| {
            format!("applying the file withdraws your proposal {}, because a change has done the same", short(id))
        }));
        if self.effects_hidden {
            lines.push(
                "your roles do not show which machines lose or gain keys; that needs the role auditor".to_owned(),
            );
        }
        if let [first, others @ ..] = &self.not_in_effects[..] {
            let others =
                if others.is_empty() { String::new() } else { format!(" and {}", count(others.len(), "other step")) };
            lines.push(printable(&format!("note: the effects leave out {first}{others}")));
        }
        if self.revokes_at_once {
            lines.push("the revocations act at once, without another admin, and no file undoes them".to_owned());
        }
        lines.extend(self.approvers.iter().filter(|_| is_open).map(|Approvers { required, admins }| {
            format!(
                "the proposed steps take effect together, with the agreement of {required} of these admins: {}",
                list_words(admins)
            )
        }));
        let title = (!lines.is_empty()).then(|| "effects of the file:".to_owned());
        title.into_iter().chain(lines.into_iter().map(|line| format!("  {line}"))).collect()
    }
}

impl OtherProposal {
    fn line(&self) -> String {
        let (id, by, what) = (short(&self.statement), &self.author_name, &self.what);
        printable(&match self.state {
            ProposalState::Waits => {
                format!("note: proposal {id} of {by} also waits, and the file does not ask for it: {what}")
            }
            ProposalState::Replaced => {
                format!("applying the file withdraws your signature under the earlier change {id}: {what}")
            }
            ProposalState::Withdrawn => format!("withdrew your signature under the earlier change {id}: {what}"),
            ProposalState::WithdrawalNotFinal => format!(
                "WARNING: you withdrew from the earlier change {id}, but it can take effect until the nodes confirm that: {what}"
            ),
        })
    }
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
    pub(super) fn state(&self) -> State {
        self.state
    }

    /// Takes over the result of another entry.
    pub(super) fn like(self, other: &Self) -> Self {
        Self { state: other.state, reason: other.reason.clone(), sent: other.sent.clone(), ..self }
    }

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
        Self { tenant: tenant.to_owned(), state, steps, review: Review::default(), other_proposals: Vec::new() }
    }

    pub(super) fn with(self, review: Review, other_proposals: Vec<OtherProposal>) -> Self {
        let of_proposal = |proposal: &OtherProposal| match proposal.state {
            ProposalState::Waits | ProposalState::Withdrawn => State::InEffect,
            ProposalState::WithdrawalNotFinal => State::WaitsForNodes,
            ProposalState::Replaced => State::Differs,
        };
        let state = other_proposals.iter().map(of_proposal).fold(self.state, State::max);
        Self { state, review, other_proposals, ..self }
    }

    /// Returns the steps, their effects and the other proposals as lines.
    pub fn lines(&self) -> Vec<String> {
        let fail_alike = |one: &Entry, next: &Entry| one.state == State::Failed && one.reason == next.reason;
        let steps = self.steps.chunk_by(fail_alike).flat_map(|alike| {
            let more = (alike.len() > MAX_FAILED)
                .then(|| format!("{} failed for the same reason", count(alike.len() - MAX_FAILED, "more step")));
            alike.iter().take(MAX_FAILED).flat_map(Entry::lines).chain(more)
        });
        let is_open = self.steps.iter().any(|step| matches!(step.state, State::Differs | State::WaitsForAdmins));
        steps.chain(self.review.lines(is_open)).chain(self.other_proposals.iter().map(OtherProposal::line)).collect()
    }

    /// Returns the effects that the comparison found, unless the signer's roles hide them or nothing differs.
    pub fn effects(&self) -> Option<&Effects> {
        self.review.effects.as_ref()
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
                let prune = if self.review.prunes { " with --prune" } else { "" };
format!("tenant {tenant} waits for admins, who continue by applying the same file{prune}")
            }
            State::Differs => format!("tenant {tenant} differs from the file; nothing was changed"),
            State::Blocked => format!("tenant {tenant} differs from the file in ways that `apply` does not change"),
            State::Failed => {
                // Among thousands of steps, the cause would be hard to find.
                let failed = self.steps.iter().filter(|step| step.state == State::Failed);
                let cause = failed.filter_map(|step| step.reason.as_deref()).find(|reason| *reason != NOT_TRIED);
                let cause = cause.map(|cause| format!("cause: {}\n", printable(cause))).unwrap_or_default();
                format!("{cause}a step failed in tenant {tenant}, and the earlier ones remain; correct the cause, and repeat the command")
            }
        });
        if self.steps.iter().any(|step| step.state == State::WaitsForAdmins && step.sent.is_some()) {
            lines.push("admins can agree with: keymesh approve".to_owned());
        }
        if self.review.could_propose
            && self.steps.iter().any(|step| step.state == State::WaitsForAdmins && step.sent.is_none())
        {
            lines.push(
                "the admins' inbox does not have the steps that your key may not take; it would with the roles proposer and auditor"
                    .to_owned(),
            );
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.state >= State::Blocked
    }
}
