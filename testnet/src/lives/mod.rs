//! Lives: several people do random steps of the manual on real processes, and a model checks the mesh after each.
//!
//! A seed chooses the steps, and prefers those that meet unfinished ones. Real processes differ in their timing, so a
//! failure that depends on it may need several runs.
//!
//! | question | place |
//! |---|---|
//! | Which steps exist, and how do I add one? | `steps` |
//! | What do the people expect of the mesh? | `model` |
//! | What is checked after each step? | `checks` |
//! | How do people run commands, and follow their advice? | `commands`, `advice` |
//! | What exists before the first step? | `founding`, and `steps::production` for even seeds |

mod advice;
mod checks;
mod commands;
mod fault;
mod founding;
mod gateway;
mod life;
mod model;
mod script;
mod shrink;
mod steps;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use fault::Fault;
pub use script::Script;

use self::life::Life;
use self::model::Model;
use self::script::Action;
use crate::binaries::Binaries;
use crate::error::TestnetError;
use crate::packages;

/// The maximum number of lives that shorten one failure.
const SHRINKING_LIVES: usize = 20;

/// How lives run.
#[derive(Debug, Clone)]
pub struct Settings {
    pub binaries: Binaries,
    /// The time for which a failing command or check is repeated before it counts.
    pub patience: Duration,
    /// A new or empty directory for all files; `None` means a temporary one, which only a failure keeps.
    pub dir: Option<PathBuf>,
    /// Receives each temporary directory, for example to remove it on an interrupt.
    pub on_directory: fn(&Path),
}

/// A life that ended with a fault.
#[derive(Debug)]
pub struct Failure {
    pub fault: Fault,
    /// The steps up to the one that failed.
    pub script: Script,
    /// The same steps, each with its commands.
    pub story: Vec<String>,
    /// The directory of the life that failed first.
    pub dir: PathBuf,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = self.script.last_step().unwrap_or("founding");
        writeln!(f, "FAILED at step {} `{step}`: {}", self.script.0.len(), self.fault)?;
        write!(f, "Logs, commands and data are in {}", self.dir.display())
    }
}

/// Runs and prints the life of a seed. Returns its failure, if it has one.
///
/// # Errors
/// [`TestnetError`] if a program is missing, or the directory cannot be used.
pub fn run(settings: &Settings, seed: u64, steps: usize) -> Result<Option<Failure>, TestnetError> {
    live(settings, Role::First, seed.is_multiple_of(2), |model, done| Action::next(seed, steps, model, done))
}

/// Runs and prints a script, without the steps that are impossible at their turn.
///
/// # Errors
/// As [`run`].
pub fn replay(settings: &Settings, script: &Script) -> Result<Option<Failure>, TestnetError> {
    live(settings, Role::First, script.begins_in_production(), script.player())
}

/// Removes steps from a failure's script while the same check fails at the same kind of step.
///
/// # Errors
/// As [`run`].
pub fn shrink(settings: &Settings, failure: Failure) -> Result<Failure, TestnetError> {
    let settings = Settings { dir: None, ..settings.clone() };
    let mut shortest = failure;
    shrink::shorten(shortest.script.0.clone(), SHRINKING_LIVES, |actions| {
        println!("trying {} of {} steps", actions.len(), shortest.script.0.len());
        let script = Script(actions.to_vec());
        let found = live(&settings, Role::Shrinking, script.begins_in_production(), script.player())?;
        let sign = |failure: &Failure| (failure.fault.check, failure.script.last_step());
        let Some(same) = found.filter(|found| sign(found) == sign(&shortest)) else { return Ok(None) };
        shortest = Failure { dir: shortest.dir.clone(), ..same };
        Ok::<_, TestnetError>(Some(shortest.script.0.clone()))
    })?;
    Ok(shortest)
}

/// The reason for running a life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It prints its steps, and keeps its directory after a failure.
    First,
    /// It only shows whether a shorter script fails.
    Shrinking,
}

fn live(
    settings: &Settings,
    role: Role,
    begins_in_production: bool,
    mut next: impl FnMut(&Model, &Script) -> Option<Action>,
) -> Result<Option<Failure>, TestnetError> {
    packages::ensure("cryptsetup", "cryptsetup-bin")?;
    packages::ensure("faketime", "faketime")?;
    let mut life = Life::new(settings, role)?;
    let mut script = Script::default();
    life.model.is_disposable = !begins_in_production;
    let mut result = founding::found(&mut life).and_then(|()| checks::all(&mut life));
    while result.is_ok() && !life.model.has_ended {
        let Some(action) = next(&life.model, &script) else { break };
        script.0.push(action);
        life.begin(script.0.len(), action);
        result = (action.step.run)(&mut life).and_then(|()| checks::all(&mut life));
    }
    let Err(fault) = result else { return Ok(None) };
    if role == Role::First {
        life.net.keep_folder();
    }
    Ok(Some(Failure { fault, script, story: life.story.clone(), dir: life.net.dir.clone() }))
}
