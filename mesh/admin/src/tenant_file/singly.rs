//! Takes the steps of a file one by one, each as its own command would. This is for tenants below level 6, for signers whose roles
//! let them act alone, for files that only revoke, and for new namespaces and keyrings.

use super::difference::{Action, Direction, Step};
use super::report::{self, Entry, State};
use super::setup::contains;
use crate::error::{AdminError, ErrorKind};
use crate::plan::Plan;
use crate::report::outcome::SentReport;
use crate::session::crossed_proposals;
use crate::session::env::Env;

/// Decides whether a plan may be applied.
pub(super) type Agree<'a> = &'a mut dyn FnMut(&mut Plan<SentReport>) -> Result<(), AdminError>;

pub(super) const NOT_TRIED: &str = "not tried, because another step failed";
pub(super) const REMOVAL_WAITS: &str =
    "nothing is removed until the rest of the file is in effect; then apply it again";

/// Takes the steps in their order. Skips those that the signer may not take. Stops at any other error, because a later step could
/// give a right that the failed one should have limited. Removals wait for the rest, because they may need their successors.
pub(super) fn apply<'s>(env: &Env, steps: impl IntoIterator<Item = &'s Step>, agree: Agree<'_>) -> Vec<Entry> {
    let (removals, others): (Vec<&Step>, Vec<&Step>) =
        steps.into_iter().partition(|step| step.direction == Direction::Remove);
    let mut run = Run { env, agree, has_failed: false, uncreated: Vec::new(), untrusted: Vec::new() };
    let mut entries = run.take_all(&others);
    // What the signer's roles hide never counts as in effect.
    let shown = others.iter().zip(&entries).filter(|(step, _)| !matches!(step.action, Action::Hidden));
    let rest = shown.map(|(_, entry)| entry.state()).fold(State::InEffect, State::max);
    if matches!(rest, State::InEffect | State::Failed) {
        entries.extend(run.take_all(&removals));
    } else {
        entries.extend(removals.into_iter().map(|step| held_back(step, rest)));
    }
    entries
}

/// Describes a removal that waits for other steps, which are in this state.
pub(super) fn held_back(step: &Step, rest: State) -> Entry {
    let entry = report::planned(step);
    if step.operation().is_some() { entry.ended(rest.min(State::WaitsForAdmins), REMOVAL_WAITS) } else { entry }
}

struct Run<'a> {
    env: &'a Env,
    agree: Agree<'a>,
    has_failed: bool,
    /// The paths of the namespaces and keyrings that the signer may not create.
    uncreated: Vec<&'a str>,
    /// The issuers that the signer may not trust.
    untrusted: Vec<&'a str>,
}

impl<'a> Run<'a> {
    fn take_all(&mut self, steps: &[&'a Step]) -> Vec<Entry> {
        let mut entries: Vec<Entry> = steps.iter().map(|step| self.take(step)).collect();
        // An endorsement is safe after a failed step, too, because the signer has proposed the same already.
        if let Err(error) = crossed_proposals::settle(self.env, entries.iter_mut().flat_map(Entry::statements)) {
            self.env
                .progress(format_args!("note: cannot combine the proposals with equal ones of other admins: {error}"));
        }
        let entries: Vec<Entry> = entries.into_iter().map(Entry::updated).collect();
        self.has_failed |= entries.iter().any(|entry| entry.state() == State::Failed);
        entries
    }

    fn take(&mut self, step: &'a Step) -> Entry {
        let (env, entry) = (self.env, report::planned(step));
        let Some(operation) = step.operation() else { return entry };
        if self.has_failed {
            return entry.ended(State::Failed, NOT_TRIED);
        }
        // Commands complete a short path, and could find another place than the one that is missing.
        let is_needed = |path: &&&str| operation.places().iter().any(|place| contains(path, place));
        if let Some(path) = self.uncreated.iter().find(is_needed) {
            return entry.ended(State::WaitsForAdmins, format!("{path} does not exist yet"));
        }
        if let Some(issuer) = operation.needed_issuer().filter(|issuer| self.untrusted.contains(issuer)) {
            return entry.ended(State::WaitsForAdmins, format!("issuer {issuer} is not trusted like this yet"));
        }
        let sent =
            operation.clone().plan(env).and_then(|mut plan| (self.agree)(&mut plan).and_then(|()| plan.apply(env)));
        match sent {
            Ok(sent) => entry.sent(sent),
            Err(error) if matches!(error.kind, ErrorKind::NotEntitled | ErrorKind::Hidden) => {
                self.uncreated.extend(operation.created());
                self.untrusted.extend(operation.trusted_issuer());
                entry.ended(State::WaitsForAdmins, error.message)
            }
            Err(_) if operation.is_overtaken(env) => entry.ended(State::InEffect, "another command created it"),
            Err(error) => {
                self.has_failed = true;
                entry.ended(State::Failed, error)
            }
        }
    }
}
