//! `keymesh revocation`: shows and lifts revocations.

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::{lift, machine};

use crate::input::confirm::Consent;
use crate::input::confirm::apply;
use crate::output::Output;

/// Manage revocations.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show whether revocations are effective, and which custodians do not have them yet
    #[command(after_help = "\
Examples:
  keymesh revocation status --tenant acme
  keymesh revocation status --node 10.0.0.5:7401       # as one side of a partition sees it")]
    Status,
    /// Propose to lift the revocation of an instance or agent, or everything that one person revoked
    #[command(after_help = "\
Examples:
  keymesh revocation lift i-0abc1234def567890 --as ann.key
  keymesh revocation lift stm_51f0a2c4 --as ann.key
  keymesh revocation lift --by eve --as ann.key              # after eve's key was stolen
  keymesh revocation lift --by eve --deactivations           # after her removal

If another agent has enrolled for the instance since, that agent keeps it. --by also lifts the person's suspensions of
keys. Suspend or remove the person first; otherwise, more revocations can follow.")]
    Lift {
        /// Instance or agent, or id of the revocation
        #[arg(value_name = "ID", required_unless_present = "by", conflicts_with = "by")]
        what: Option<String>,
        /// Lift all revocations and all suspensions of keys by this person, who need not be an admin any more
        #[arg(long, value_name = "NAME|ID")]
        by: Option<String>,
        /// Instead, turn this person's or gateway's deactivations of keys into suspensions; needs more than half of the admins
        #[arg(long, requires = "by", conflicts_with = "what")]
        deactivations: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Lift { by: Some(author), deactivations: true, consent, .. } => {
            consent.apply(env, lift::deactivations::by_author(env, &author)?)
        }
        Command::Lift { by: Some(author), consent, .. } => consent.apply(env, lift::by_author(env, &author)?),
        Command::Lift { what, .. } => apply(env, lift::revocation(env, &what.unwrap_or_default())?),
        Command::Status => Ok(Output::summary(&machine::revoke::status(env)?)),
    }
}
