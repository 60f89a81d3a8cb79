//! `keymesh person revoke`: ends all rights of a person, and rotates the keys that the person could have known.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::person::revoke;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::output::Output;

/// The person whose rights end.
#[derive(Debug, Args)]
pub struct Revoke {
    /// The person, by name or id, or a key file
    #[arg(value_name = "NAME|ID|KEYFILE")]
    pub who: String,
    /// Show what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub consent: Consent,
}

/// Examples for the help.
pub(crate) const HELP: &str = "\
Examples:
  keymesh person revoke eve --dry-run          # shows everything that would end
  keymesh person revoke eve --as ann.key       # suspends eve at once, and proposes her removal
  keymesh person revoke eve --as bob.key       # agrees, and rotates the keys that she could have known

Every admin can repeat the command: it continues where the last one stopped, and says what waits for whom. With --tenant, it
covers only the mesh and this tenant. The person need not be online. Machines that the person launched keep their access; the
output shows how to revoke them.";

/// Runs the command.
pub fn run(env: &Env, command: &Revoke) -> Result<Output, AdminError> {
    match command.dry_run {
        true => Ok(Output::summary(&revoke::preview(env, &command.who)?)),
        false => command.consent.apply(env, revoke::plan(env, &command.who)?),
    }
}
