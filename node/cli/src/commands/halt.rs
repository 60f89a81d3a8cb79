//! `keymesh halt`: stops key releases in an emergency, shows halts and lifts them.

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::halt;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::input::confirm::apply;
use crate::output::Output;

/// Stop key releases.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "\
Examples:
  keymesh halt --reason \"intrusion at aws\" --as ann.key                 # all keys of the tenant
  keymesh halt --scope payments/volumes --reason \"key stolen\" --as ann.key
  keymesh halt --mesh --reason \"flaw in this version\" --as ann.key      # all tenants

No machine gets a key, so volumes do not open after a restart. Open volumes stay open. One admin halts releases for an
hour. If a second admin runs the same command in this time, the halt stays until more than half of the admins lift it. With
--mesh, it has no effect until a second operator runs the command."
)]
pub(crate) struct Halt {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    place: Place,
    /// Record this reason, for admins and the audit log
    #[arg(long, required = true)]
    reason: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// The keys that a halt concerns.
#[derive(Debug, Args)]
struct Place {
    /// Select the scope: `/` for the whole tenant, or a namespace or keyring by path or id
    #[arg(long, value_name = "SCOPE-PATH", default_value = "/", conflicts_with = "mesh")]
    scope: String,
    /// Select all tenants of the mesh; needs operators instead of admins
    #[arg(long)]
    mesh: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show active halts, and the nodes that do not have them yet
    #[command(after_help = "\
Examples:
  keymesh halt status --tenant acme
  keymesh halt status --mesh                       # without a tenant")]
    Status {
        /// Show only the halt of all tenants
        #[arg(long)]
        mesh: bool,
    },
    /// Propose to lift the halts of a scope and of everything in it
    #[command(after_help = "\
Examples:
  keymesh halt lift --as ann.key
  keymesh halt lift --scope payments --as ann.key
  keymesh halt lift --mesh --as ann.key

More than half of the admins have to agree, or of the operators with --mesh.")]
    Lift {
        #[command(flatten)]
        place: Place,
    },
}

/// Runs the command.
pub fn run(env: &Env, halt: Halt) -> Result<Output, AdminError> {
    let Halt { command, place, reason, consent } = halt;
    let reason = reason.unwrap_or_default();
    match command {
        Some(Command::Status { mesh: true }) => Ok(Output::summary(&halt::status_of_mesh(env)?)),
        Some(Command::Status { mesh: false }) => Ok(Output::summary(&halt::status(env)?)),
        Some(Command::Lift { place: Place { mesh: true, .. } }) => apply(env, halt::lift_in_mesh(env)?),
        Some(Command::Lift { place }) => apply(env, halt::lift(env, &place.scope)?),
        None if place.mesh => consent.apply(env, halt::mesh(env, reason)?),
        None => consent.apply(env, halt::scope(env, &place.scope, reason)?),
    }
}
