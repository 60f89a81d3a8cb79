//! `keymesh person history`: shows everything that a person did.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::person::history;
use keymesh_admin::session::env::Env;

use crate::input::period::PeriodArgs;
use crate::output::Output;

/// A person, and the period to cover.
#[derive(Debug, Args)]
pub(crate) struct History {
    /// The person, by name or id, or a key file
    #[arg(value_name = "NAME|ID|KEYFILE")]
    who: String,
    #[command(flatten)]
    period: PeriodArgs,
}

/// Examples for the help.
pub(crate) const HELP: &str = "\
Examples:
  keymesh person history eve                       # in the mesh and in all tenants that you may read
  keymesh person history eve --since 2026-05-01 --tenant acme
  keymesh person history who_51f0a2c4 --json

Times are as signed: the owner of a key can backdate a statement. After a theft, also look at what was signed before.";

/// Runs the command.
pub fn run(env: &Env, command: &History) -> Result<Output, AdminError> {
    Ok(Output::summary(&history::read(env, &command.who, &command.period.into())?))
}
