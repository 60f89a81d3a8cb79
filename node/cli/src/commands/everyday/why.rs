//! `keymesh why`: explains why a machine gets no key.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::fleet;
use keymesh_admin::machine::why;
use keymesh_admin::policy::evaluation_context::DraftSource;
use keymesh_admin::policy::explain;
use keymesh_admin::session::env::Env;
use keymesh_wire::body::fleet_of_launcher;

use crate::commands::policy::arguments::DraftFlags;
use crate::output::Output;

/// Arguments of `keymesh why`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh why                # the machine that was refused last
  keymesh why db-1
  keymesh why fleet:web      # the refusals in a fleet, also of machines that never enrolled
  keymesh why i-0abc web-1   # would it get this key?
  keymesh why db-1 db-1.data --policy draft.cedar --scope payments

Exits with 1 if the machine does not get the key, because it is refused or because the nodes cannot release the key now.
With --client or --policy, only the tenant's rules count, and not the state of the nodes.")]
pub(crate) struct Why {
    /// The machine, by name, id or the start of its id [default: the one that was refused last]
    #[arg(value_name = "MACHINE")]
    machine: Option<String>,
    /// The key [default: the one that the machine was last refused, or else requested last]
    #[arg(value_name = "KEY")]
    key: Option<String>,
    /// The registered client for which the machine asks, if it is a gateway
    #[arg(long, value_name = "NAME", requires = "machine")]
    client: Option<String>,
    #[command(flatten)]
    draft: DraftFlags,
}

/// Runs the command.
pub fn run(env: &Env, asked: Why) -> Result<Output, AdminError> {
    let draft = DraftSource::from(asked.draft);
    if asked.client.is_some() || draft.policy.is_some() {
        let (machine, key) = asked.machine.zip(asked.key).ok_or_else(|| {
            AdminError::usage("--policy and --client need a machine and a key")
                .hint("run `keymesh why MACHINE KEY` with them")
        })?;
        return Ok(Output::summary(&explain::access(env, &machine, Some(&key), asked.client, &draft)?));
    }
    match (asked.machine.as_deref().and_then(fleet_of_launcher), asked.key.as_deref()) {
        (Some(name), None) => Ok(Output::summary(&fleet::why::read(env, name)?)),
        (Some(_), Some(_)) => Err(AdminError::usage("policies decide about a key for each machine")
            .hint("name one from `keymesh machine list`")),
        (None, key) => Ok(Output::summary(&why::read(env, asked.machine.as_deref(), key)?)),
    }
}
