//! `keymesh admin`: manages the admins of a tenant, or with `--mesh` the operators of the mesh.

use clap::{Args, Subcommand};
use keymesh_admin::admins;
use keymesh_admin::error::AdminError;
use keymesh_admin::rules::lockout::Role;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::input::confirm::apply;
use crate::input::grantee;
use crate::output::Output;

/// Manage admins of a tenant or operators of the mesh.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose a new admin; takes effect once more than half of all admins have agreed
    #[command(after_help = "Example:\n  keymesh admin add carol=who_51f0… --tenant acme --as ann.key")]
    Add {
        /// The person, as NAME=ID or NAME=KEYFILE; at a terminal also a known name
        #[arg(value_name = "NAME=ID")]
        person: String,
        /// Add the person even if an admin has the same name, for example with a new key for the same person
        #[arg(long)]
        allow_same_name: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Propose to remove an admin; takes effect once more than half of all admins have agreed
    #[command(after_help = "\
Examples:
  keymesh admin remove bob --tenant acme --as ann.key
  keymesh admin remove bob --mesh --as ann.key

Suspended admins may also propose and endorse removals. With two admins, both have to agree.")]
    Remove(Target),
    /// Suspend an admin at once; to lift the suspension, more than half of all admins have to agree
    #[command(after_help = "\
Example:
  keymesh admin suspend bob --tenant acme --as ann.key

A suspended admin can only propose and endorse removals of admins. With fewer than three admins, a suspension cannot be
lifted.")]
    Suspend(Suspension),
    /// Propose to lift the suspensions of an admin
    #[command(alias = "unsuspend", after_help = "Example:\n  keymesh admin restore bob --tenant acme --as ann.key")]
    Restore(Target),
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The admin, by name or id
    #[arg(value_name = "NAME|ID")]
    who: String,
    #[command(flatten)]
    place: Place,
}

/// An admin to suspend.
#[derive(Debug, Args)]
pub(crate) struct Suspension {
    /// The admin, by name or id
    #[arg(value_name = "NAME|ID")]
    who: String,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    consent: Consent,
}

/// Selects a tenant or the mesh.
#[derive(Debug, Args)]
pub struct Place {
    /// Manage an operator of the mesh instead of an admin of the tenant
    #[arg(long)]
    mesh: bool,
}

impl Place {
    fn role(&self) -> Role {
        if self.mesh { Role::Operator } else { Role::Admin }
    }
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Add { person, place, allow_same_name } => Consent::default()
            .apply(env, admins::add(env, place.role(), &grantee::find(env, &person)?, allow_same_name)?),
        Command::Remove(Target { who, place }) => apply(env, admins::remove(env, place.role(), &who)?),
        Command::Suspend(Suspension { who, place, consent }) => {
            consent.apply(env, admins::suspend(env, place.role(), &who)?)
        }
        Command::Restore(Target { who, place }) => {
            Consent::default().apply(env, admins::restore(env, place.role(), &who)?)
        }
    }
}
