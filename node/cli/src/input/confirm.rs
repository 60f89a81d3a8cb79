//! Confirmation of changes that are hard to undo. Only a user who types the command at a terminal is asked.

use std::io::{self, BufRead as _, Read as _, Write as _};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::holders;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::subject::Spelling;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::printable;
use keymesh_admin::text::format::{count, to_json};
use keymesh_admin::text::view::Detail;
use keymesh_admin::{Consequences, Plan, Procedure, proposal};
use keymesh_client::passphrase_input::is_interactive;

use crate::output::Output;

/// Maximum length of an answer, in bytes.
const MAX_ANSWER: u64 = 4096;

/// Asks a yes-or-no question if a user can answer it.
///
/// # Errors
/// `ErrorKind::Declined` for every answer except yes.
pub fn ask(env: &Env, question: &str) -> Result<(), AdminError> {
    if !is_asked(env) {
        return Ok(());
    }
    if is_yes(&answer(&format!("{question} [y/N]"))?) { Ok(()) } else { Err(AdminError::declined()) }
}

/// Asks a user, who has to be at the terminal, for a line.
///
/// # Errors
/// `ErrorKind::Declined` for an empty one.
pub fn answer(question: &str) -> Result<String, AdminError> {
    read_line(question).filter(|line| !line.is_empty()).ok_or_else(AdminError::declined)
}

/// Waits until a user, who has to be at the terminal, presses Enter.
///
/// # Errors
/// `ErrorKind::Declined` at the end of the input.
pub(crate) fn pause(request: &str) -> Result<(), AdminError> {
    read_line(request).map(drop).ok_or_else(AdminError::declined)
}

fn read_line(prompt: &str) -> Option<String> {
    let mut line = String::new();
    let read =
        write!(io::stderr(), "{prompt} ").and_then(|()| io::stdin().lock().take(MAX_ANSWER).read_line(&mut line));
    (read.ok()? > 0).then(|| line.trim().to_owned())
}

/// Returns true if a user typed the command and can answer.
pub(crate) fn is_asked(env: &Env) -> bool {
    !env.is_json() && is_interactive()
}

/// Returns the spelling for a command that shows a machine to the user and asks.
pub(crate) fn spelling(env: &Env) -> Spelling {
    if is_asked(env) { Spelling::Start } else { Spelling::Whole }
}

/// The flag to skip the confirmation of commands that show what will be lost.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Consent {
    /// Do not ask for confirmation; keymesh asks only at a terminal
    #[arg(long)]
    yes: bool,
}

impl Consent {
    /// For a step of a command that has asked already.
    pub(crate) const GIVEN: Self = Self { yes: true };

    /// Returns true if [`Consent::ask`] asks.
    pub(crate) fn is_asked(self, env: &Env) -> bool {
        !self.yes && is_asked(env)
    }

    /// Shows the impact of a plan, asks if it has one, and applies it. The JSON of the result contains the plan.
    pub(crate) fn apply<T: Render>(self, env: &Env, mut plan: Plan<T>) -> Result<Output, AdminError> {
        self.agree(env, &mut plan)?;
        let consequences = plan.consequences().clone();
        Ok(planned_output(&plan.apply(env)?, &consequences))
    }

    /// Like [`Consent::apply`], for each step of a procedure. The JSON contains the changes of all steps.
    pub(crate) fn follow<T: Render>(self, env: &mut Env, procedure: Procedure<T>) -> Result<Output, AdminError> {
        self.finish(env, procedure).map(|(result, all)| planned_output(&result, &all))
    }

    /// Like [`Consent::follow`], for a command that continues with the result.
    pub(crate) fn finish<T>(self, env: &mut Env, procedure: Procedure<T>) -> Result<(T, Consequences), AdminError> {
        let mut all = Consequences::default();
        let result = procedure.finish(env, |env, step| {
            let plan = step.plan();
            all.changes.extend_from_slice(&plan.consequences().changes);
            all.impact.extend_from_slice(&plan.consequences().impact);
            all.tolerance = plan.consequences().tolerance.clone().or(all.tolerance.take());
            self.agree(env, plan)
        })?;
        Ok((result, all))
    }

    /// Shows the impact of a plan, and asks if it has one.
    pub(crate) fn agree<T>(self, env: &Env, plan: &mut Plan<T>) -> Result<(), AdminError> {
        let mut lines = Vec::new();
        if let Some(tolerance) = &plan.consequences().tolerance {
            env.progress(tolerance.table());
            lines.extend(tolerance.warnings.iter().map(|warning| format!("WARNING: {warning}.")));
        }
        if self.is_asked(env) {
            lines.extend(plan.impact(env));
        }
        if lines.is_empty() {
            return Ok(());
        }
        let waiting = plan.consequences().changes.iter().filter(|change| change.missing_endorsements > 0);
        lines.extend(waiting.map(|change| {
            format!("Waits for {}: {}", count(change.missing_endorsements, "more endorsement"), change.summary)
        }));
        self.ask(env, || lines)
    }

    /// Lets a user confirm each recovery holder in these proposals, because their author chose the names.
    pub(crate) fn confirm_holders(self, env: &Env, proposals: &[String]) -> Result<(), AdminError> {
        if !self.is_asked(env) {
            return Ok(());
        }
        for set in proposal::holder_sets(env, proposals)? {
            for (place, holder) in set.holders.iter().enumerate() {
                let question =
                    format!("Enter the card's file or the fingerprint that {} gave you personally:", holder.name);
                holders::confirm(&set, place, &answer(&printable(&question))?)?;
            }
        }
        Ok(())
    }

    /// Shows where and what will be lost, and asks whether to continue. Calls `losses` only if there is a user to ask.
    ///
    /// # Errors
    /// `ErrorKind::Declined` for every answer except yes.
    pub fn ask(self, env: &Env, losses: impl FnOnce() -> Vec<String>) -> Result<(), AdminError> {
        if !self.is_asked(env) {
            return Ok(());
        }
        let place = env.changed_place().map(|place| format!("In {place}:"));
        env.progress(place.into_iter().chain(losses()).collect::<Vec<_>>().join("\n"));
        ask(env, "Continue?")
    }
}

/// Applies a plan of a command that never asks.
pub(crate) fn apply<T: Render>(env: &Env, plan: Plan<T>) -> Result<Output, AdminError> {
    Consent::GIVEN.apply(env, plan)
}

/// Renders a result, with its plan in the JSON.
pub(crate) fn planned_output(result: &impl Render, consequences: &Consequences) -> Output {
    let mut output = Output::of(result, Detail::Summary);
    if let Some(fields) = output.json.as_object_mut() {
        fields.insert("plan".to_owned(), to_json(consequences));
    }
    output
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_is_yes() {
        assert!(is_yes("y\n") && is_yes(" YES \r\n"));
        for no in ["", "\n", "n", "yes please", "keymesh status\n"] {
            assert!(!is_yes(no), "{no}");
        }
    }
}
