//! Takes the steps of a file one by one, each as its own command would. This is for tenants below level 6, for signers whose roles
//! let them act alone, for files that only revoke, and for new namespaces and keyrings.
//!
//! So every check exists once, and a delegated key gets as far as its roles go. Such a run is not atomic: it stops at
//! the first failure, and the next run continues.

use std::time::Duration;

use keymesh_wire::error::Code;

use super::batch::{Batch, Sort};
use super::difference::{Action, Direction, Step};
use super::operation::Operation;
use super::report::{self, Entry, State};
use super::setup::{Present, contains};
use crate::error::{AdminError, ErrorKind};
use crate::plan::Plan;
use crate::report::outcome::SentReport;
use crate::session::crossed_proposals;
use crate::session::env::Env;
use crate::warning::WarningKind;

/// Decides whether a plan may be applied.
pub(super) type Agree<'a> = &'a mut dyn FnMut(&mut Plan<SentReport>) -> Result<(), AdminError>;

/// An operation with the place of its step.
type Due<'a> = (usize, &'a Operation);

/// The attempts to send a batch while other runs create the same places, and the pause between them.
const BATCH_ATTEMPTS: usize = 10;
const BATCH_PAUSE: Duration = Duration::from_secs(1);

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
        let mut entries: Vec<Entry> = steps.iter().map(|step| report::planned(step)).collect();
        let mut due: Vec<Due<'_>> =
            steps.iter().enumerate().filter_map(|(place, step)| Some((place, step.operation()?))).collect();
        // Leased keyrings would divide the batch of the other places.
        due.sort_by_key(|(_, operation)| Sort::of(operation) != Some(Sort::Places));
        for alike in due.chunk_by(|(_, one), (_, next)| Sort::of(one) == Sort::of(next)) {
            let mut left = alike.to_vec();
            for (place, entry) in self.take_together(steps, &mut left) {
                entries[place] = entry;
            }
            left.into_iter().for_each(|(place, _)| entries[place] = self.take(steps[place]));
        }
        // An endorsement is safe after a failed step, too, because the signer has proposed the same already.
        if let Err(error) = crossed_proposals::settle(self.env, entries.iter_mut().flat_map(Entry::statements)) {
            self.env.warn(
                WarningKind::Conflict,
                format_args!("cannot combine the proposals with equal ones of other admins: {error}"),
            );
        }
        let entries: Vec<Entry> = entries.into_iter().map(Entry::updated).collect();
        self.has_failed |= entries.iter().any(|entry| entry.state() == State::Failed);
        entries
    }

    /// Takes steps of one sort as a batch, and returns their results. Those that remain in `due` have to be taken one by one.
    fn take_together(&mut self, steps: &[&Step], due: &mut Vec<Due<'_>>) -> Vec<(usize, Entry)> {
        let (env, mut results) = (self.env, Vec::new());
        let planned = |(place, _): Due<'_>| (place, report::planned(steps[place]));
        let Some(sort) = Sort::of(due[0].1).filter(|_| due.len() > 1 && !self.has_failed) else { return results };
        for _ in 0..BATCH_ATTEMPTS {
            let Ok(present) = Present::read(env) else { break };
            let done = due.extract_if(.., |(_, operation)| operation.is_done_in(&present)).map(planned);
            results.extend(done.map(|(place, entry)| (place, entry.ended(State::InEffect, "it exists by now"))));
            let operations: Vec<&Operation> = due.iter().map(|(_, operation)| *operation).collect();
            let Some(batch) = (!due.is_empty()).then(|| Batch::sign(env, present, sort, &operations)).flatten() else {
                break;
            };
            match batch.send(env) {
                Ok(sent) => {
                    results.extend(
                        due.drain(..).map(planned).zip(sent).map(|((place, entry), sent)| (place, entry.sent(sent))),
                    );
                    break;
                }
                // Another run was faster with one of the steps, and may be sending the others.
                Err(error) if error.answers.contains(&Some(Code::Ambiguous)) => env.platform.sleep(BATCH_PAUSE),
                Err(error) => {
                    self.has_failed = true;
                    let reason =
                        format!("it was sent with other steps, and the nodes may have only some of them: {error}");
                    results.extend(
                        due.drain(..).map(planned).map(|(place, entry)| (place, entry.ended(State::Failed, &reason))),
                    );
                    break;
                }
            }
        }
        results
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
