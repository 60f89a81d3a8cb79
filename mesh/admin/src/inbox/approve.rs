//! Finds one thing that waits, and approves the requests of a machine. For proposals, see [`crate::proposal`].

use keymesh_wire::text::trim_copied;
use serde::Serialize;

use super::{Change, Inbox, Proposal, WaitingMachine};
use crate::approval::{self, DEFAULT_DURATION, DecisionRequest, Effect};
use crate::disk::DiskRequest;
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::outcome::ChangeOutcome;
use crate::session::env::Env;
use crate::session::names;
use crate::session::subject::{self, Spelling};
use crate::text::Render;
use crate::text::view::View;

/// Something to agree to.
#[derive(Debug)]
pub enum Choice<'i> {
    /// Requests of one machine.
    Machine(Vec<&'i WaitingMachine>),
    Change(Change<'i>),
    /// Requests of one machine for disks.
    Disks(Vec<&'i DiskRequest>),
}

/// Finds an entry by its number in the list, or like [`named`].
pub fn numbered<'i>(inbox: &'i Inbox, answer: &str, spelling: Spelling) -> Result<Choice<'i>, AdminError> {
    let machines = inbox.machines.iter().map(|request| Choice::Machine(vec![request]));
    let disks = inbox.disks.iter().map(|request| Choice::Disks(vec![request]));
    let mut all = machines.chain(disks).chain(inbox.changes().into_iter().map(Choice::Change));
    let number = answer.parse::<usize>().ok().and_then(|number| all.nth(number.checked_sub(1)?));
    number.map_or_else(|| named(inbox, answer, spelling), Ok)
}

/// Finds a machine, or a change by its name or id.
pub fn named<'i>(inbox: &'i Inbox, text: &str, spelling: Spelling) -> Result<Choice<'i>, AdminError> {
    let text = trim_copied(text);
    let instances = inbox.machines.iter().map(|one| one.request.facts.instance.clone());
    let instances = instances.chain(inbox.disks.iter().map(|one| one.machine.instance.clone()));
    let instance = subject::among(instances, text, spelling)?;
    // A machine that waits for a key is meant before a change about it.
    let is_about = |id: &String| instance.is_none() && subject::is_called(id, text);
    let is_meant = |one: &&Proposal| {
        one.name == text
            || one.step_names.iter().any(|name| name == text)
            || one.machines.iter().any(is_about)
            || names::is_id_prefix(&one.pending.statement.to_string(), "stm_", text)
    };
    let mut changes = inbox.changes();
    changes.retain(|change| change.proposals().iter().any(is_meant));
    match (instance.clone(), changes.as_slice()) {
        (Some(id), []) if inbox.machines.iter().all(|one| one.request.facts.instance != id) => {
            Ok(Choice::Disks(inbox.disks.iter().filter(|one| one.machine.instance == id).collect()))
        }
        (Some(id), []) => {
            Ok(Choice::Machine(inbox.machines.iter().filter(|one| one.request.facts.instance == id).collect()))
        }
        (None, [_]) => Ok(Choice::Change(changes.remove(0))),
        (None, []) if inbox.for_others.iter().chain(&inbox.agreed).any(|one| is_meant(&one)) => Err(AdminError::new(
            ErrorKind::NotPending,
            format!("`{text}` waits for others; you have agreed already, or may not"),
        )),
        (None, []) => {
            let missing =
                AdminError::not_found("machine or change", text, "what waits for you").hint("see `keymesh inbox`");
            Err(inbox.unread.iter().fold(missing, AdminError::hint))
        }
        (instance, changes) => {
            let ids = instance.into_iter().chain(changes.iter().map(|one| one.proposals()[0].change.to_string()));
            Err(AdminError::ambiguous("machine or change", text, ids.collect()))
        }
    }
}

/// The requests of one machine that the user may approve; at least one.
#[derive(Debug)]
pub struct Approvable<'i>(Vec<&'i WaitingMachine>);

/// The approvals of a machine's requests, one for each key.
#[derive(Debug, Default, Serialize)]
pub struct Approvals {
    approvals: Vec<ChangeOutcome>,
}

impl<'i> Approvable<'i> {
    /// Selects among the requests of one machine.
    ///
    /// # Errors
    /// [`ErrorKind::NotEntitled`] if the user may approve none.
    pub fn of(inbox: &Inbox, mut requests: Vec<&'i WaitingMachine>) -> Result<Self, AdminError> {
        if requests.iter().all(|one| one.launched_by_you) {
            return Err(AdminError::new(ErrorKind::Refused, super::LAUNCHED_BY_YOU).hint("see `keymesh role list`"));
        }
        requests.retain(|one| one.may_approve);
        if requests.is_empty() {
            return Err(AdminError::new(ErrorKind::NotEntitled, inbox.missing_role.as_deref().unwrap_or_default()));
        }
        Ok(Self(requests))
    }

    pub fn instance(&self) -> &str {
        &self.0[0].request.facts.instance
    }

    /// Returns the paths of the keys.
    pub fn paths(&self) -> Vec<&str> {
        self.0.iter().map(|one| one.request.path.as_str()).collect()
    }

    /// Approves each of these requests, but none that the machine has made since for another key.
    pub fn approve(&self, env: &Env) -> Result<Plan<Approvals>, AdminError> {
        let request = |one: &&WaitingMachine| DecisionRequest {
            instance: self.instance().to_owned(),
            key: Some(one.request.key.to_string()),
            lasts: DEFAULT_DURATION,
            uses: None,
        };
        let first = approval::decide(env, &request(&self.0[0]), Effect::Approve)?;
        let others: Vec<DecisionRequest> = self.0[1..].iter().map(request).collect();
        let later = |path| PlannedChange::later("approve", format!("approve {path} for {}", self.instance()), 0);
        let changes = first.consequences().changes.iter().cloned().chain(self.paths().into_iter().skip(1).map(later));
        let changes: Vec<PlannedChange> = changes.collect();
        Ok(Draft::with(first).changes(changes).then(move |env, first| {
            let mut done = Approvals { approvals: vec![first.apply(env)?] };
            for request in others {
                let approved = approval::decide(env, &request, Effect::Approve).and_then(|plan| plan.apply(env));
                let approved = approved.map_err(|error| error.hint(format!("done so far:\n{}", done.lines())))?;
                done.approvals.push(approved);
            }
            Ok(done)
        }))
    }
}

impl Approvals {
    fn lines(&self) -> String {
        self.approvals.iter().map(ChangeOutcome::as_text).collect::<Vec<_>>().join("\n")
    }
}

impl Render for Approvals {
    fn text(&self, _: &View) -> String {
        self.lines()
    }

    fn is_bad(&self) -> bool {
        self.approvals.iter().any(Render::is_bad)
    }
}
