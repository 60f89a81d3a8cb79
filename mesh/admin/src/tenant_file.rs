//! Keeps a tenant in a file: `keymesh apply` and `keymesh export`.
//!
//! [`format`] is the syntax. The file and the tenant both become a [`setup::Setup`], and [`difference`] compares the two.
//! Each step of the result is an ordinary operation of this library ([`operation`]), so a file gives its user no further right.

mod difference;
mod export;
mod format;
mod operation;
mod read;
mod report;
mod setup;

use std::path::Path;

pub use self::difference::Extras;
use self::difference::{Action, Step};
pub use self::export::{Exported, export};
use self::report::Entry;
pub use self::report::{Applied, State};
use self::setup::Present;
use crate::error::{AdminError, ErrorKind};
use crate::plan::Plan;
use crate::report::outcome::SentReport;
use crate::session::crossed_proposals;
use crate::session::env::Env;

/// The steps that bring a tenant to what a file says. Nothing is signed yet.
#[derive(Debug)]
#[must_use = "a difference changes nothing until it is applied"]
pub struct Difference {
    tenant: String,
    steps: Vec<Step>,
}

/// Compares a file with the selected tenant.
///
/// # Errors
/// [`ErrorKind::Content`] with the line of a fault in the file.
pub fn compare(env: &Env, path: &Path, extras: Extras) -> Result<Difference, AdminError> {
    let file = read::file(path)?;
    let mut present = Present::read(env)?;
    let tenant = present.tenant().name.clone();
    let wanted = file.for_tenant(env, &mut present)?;
    Ok(Difference { tenant, steps: difference::between(&wanted, &present, extras, env.now()) })
}

impl Difference {
    /// Returns true if [`Difference::apply`] would try to change something.
    pub fn has_operations(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Run(_)))
    }

    /// Describes the steps without carrying them out.
    pub fn describe(&self) -> Applied {
        Applied::new(&self.tenant, self.steps.iter().map(report::planned).collect())
    }

    /// Carries out the steps in their order, each after `agree` has accepted its plan. Skips those that the signer may not take.
    /// Stops at any other error, because a later step could give a right that the failed one should have limited.
    pub fn apply(self, env: &Env, mut agree: impl FnMut(&mut Plan<SentReport>) -> Result<(), AdminError>) -> Applied {
        let (mut has_failed, mut uncreated) = (false, Vec::<String>::new());
        let take = |step: Step| {
            let entry = report::planned(&step);
            let Action::Run(operation) = step.action else { return entry };
            if has_failed {
                return entry.ended(State::Failed, "not tried, because an earlier step failed");
            }
            // Commands complete a short path, and could find another place than the one that is missing.
            let is_needed = |path: &&String| operation.places().iter().any(|place| setup::contains(path, place));
            if let Some(path) = uncreated.iter().find(is_needed) {
                return entry.ended(State::WaitsForAdmins, format!("{path} does not exist yet"));
            }
            let sent = operation.clone().plan(env).and_then(|mut plan| agree(&mut plan).and_then(|()| plan.apply(env)));
            match sent {
                Ok(sent) => entry.sent(sent),
                Err(error) if matches!(error.kind, ErrorKind::NotEntitled | ErrorKind::Hidden) => {
                    uncreated.extend(operation.created().map(str::to_owned));
                    entry.ended(State::WaitsForAdmins, error.message)
                }
                Err(_) if operation.is_overtaken(env) => entry.ended(State::InEffect, "another command created it"),
                Err(error) => {
                    has_failed = true;
                    entry.ended(State::Failed, error)
                }
            }
        };
        let mut entries: Vec<Entry> = self.steps.into_iter().map(take).collect();
        // An endorsement is safe after a failed step, too, because the signer has proposed the same already.
        if let Err(error) = crossed_proposals::settle(env, entries.iter_mut().flat_map(Entry::statements)) {
            env.progress(format_args!("note: cannot combine the proposals with equal ones of other admins: {error}"));
        }
        Applied::new(&self.tenant, entries.into_iter().map(Entry::updated).collect())
    }
}

#[cfg(test)]
mod tests;
