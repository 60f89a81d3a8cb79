//! `keymesh lift`: undoes a revocation, a suspension, or the destruction of a key.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::lift_by_name;
use keymesh_admin::session::env::Env;

use super::Steps;
use crate::input::confirm::apply;
use crate::output::Output;

/// Arguments of `keymesh lift`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh lift db-1                    # a revoked machine
  keymesh lift fleet:web               # a revoked fleet
  keymesh lift carol                   # a suspended admin or operator
  keymesh lift payments/disks/web-1    # a suspended key, or one that is about to be destroyed

Other admins may have to agree. Removed admins and revoked roles do not return: use `keymesh invite`. For an emergency stop:
keymesh halt lift")]
pub(crate) struct Lift {
    /// The machine, agent, person or key, by name or id
    #[arg(value_name = "MACHINE|PERSON|KEY")]
    key_or_machine: String,
}

/// Runs the command.
pub fn run(env: &Env, lift: &Lift) -> Result<Output, AdminError> {
    let (mut steps, mut lifted) = (Steps::default(), Vec::new());
    for restriction in lift_by_name::find(env, &lift.key_or_machine)? {
        let output = restriction.lift(env).and_then(|plan| apply(env, plan)).map_err(|error| steps.before(error))?;
        steps.say(output.text);
        lifted.push(output.json);
    }
    steps.record("lifted", lifted);
    Ok(steps.output())
}
