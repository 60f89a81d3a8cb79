//! `keymesh key assign`: proposes another owner for a key.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::key::assign::{self, NextOwner};
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::output::Output;

/// A key and its next owner.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh key assign payments/disks/db-1 db-2                 # db-2 got the disk of db-1; for a drill, see `key lend`
  keymesh key assign payments/disks/db-1 db-3 --launcher ci   # db-3 enrols later
  keymesh key assign payments/disks/db-1 --none

Policies read context.owns, which is true for the owner alone. The previous owner loses the key as soon as enough admins agree,
and the next one gets it when the nodes have confirmed that. If the keyring has no permit for owners, the command adds it.")]
pub(crate) struct Assignment {
    /// The key, by path or id
    key: String,
    /// The machine, by name or id
    #[arg(required_unless_present = "none")]
    machine: Option<String>,
    /// Name the launcher of a machine that has not enrolled yet
    #[arg(long, value_name = "NAME")]
    launcher: Option<String>,
    /// Add the permit for owners even if a person wrote a policy for the key; all owners in the keyring then bypass its
    /// conditions
    #[arg(long)]
    permit: bool,
    /// Leave the key without an owner
    #[arg(long, conflicts_with_all = ["machine", "launcher", "permit"])]
    none: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the command.
pub fn run(
    env: &Env,
    Assignment { key, machine, launcher, permit, none, consent }: Assignment,
) -> Result<Output, AdminError> {
    let next = machine.filter(|_| !none).map(|machine| NextOwner { machine, launcher, permit });
    consent.apply(env, assign::to(env, &key, next.as_ref())?)
}
