//! `keymesh mesh`: creates and shows a mesh, and decides which nodes vote on its changes.

mod voters;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::mesh::{self, NewMesh};
use keymesh_admin::session::env::Env;
use keymesh_admin::upgrade;
use keymesh_wire::name::new_name;

use crate::input::confirm::Consent;
use crate::output::Output;

/// Manage the mesh.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a mesh: sign its genesis file, whose hash is the mesh's id
    #[command(after_help = "\
Example:
  keymesh mesh found --name demo --founder ann=ann.key --founder bob=who_51f0… --endorsements 2 --as ann.key --out mesh.genesis

Every node needs the genesis file (`keymesh node init --genesis`). It is not secret. The context saves mesh and key.")]
    Found(Found),
    /// Show the mesh's nodes, zones, operators and pending proposals
    #[command(after_help = "Example:\n  keymesh mesh show")]
    Show,
    /// Show which nodes vote on changes of the mesh, or name others
    Voters(voters::Voters),
    /// Declare voters permanently lost, so that the others decide without them
    Lost(voters::Lost),
    /// Propose to raise a mesh of an earlier version to the rules of this one
    #[command(after_help = "\
Example:
  keymesh mesh upgrade --as ann.key

More than half of the operators have to agree. Until then, they can change nodes, but not add operators.
Each tenant has its own rules: see `keymesh tenant upgrade`.")]
    Upgrade(Consent),
}

/// A mesh to create.
#[derive(Debug, Args)]
pub(crate) struct Found {
    /// Name the mesh
    #[arg(long, value_parser = new_name)]
    name: String,
    /// Add an operator, as NAME=ID or NAME=KEYFILE; repeatable; the signer must be one of them
    #[arg(long = "founder", value_name = "NAME=ID", required = true)]
    founders: Vec<String>,
    /// Require this many operators for a guarded change, including the proposer
    #[arg(long, value_name = "M")]
    endorsements: u8,
    /// Write the genesis to this file
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Create it even if the mesh in the context has this name
    #[arg(long)]
    allow_same_name: bool,
}

/// Runs the subcommand.
pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Found(Found { name, founders, endorsements, out, allow_same_name }) => {
            let procedure = mesh::found(env, NewMesh { name, founders, endorsements, out, allow_same_name })?;
            Consent::GIVEN.follow(env, procedure)
        }
        Command::Show => Ok(Output::summary(&mesh::show(env)?)),
        Command::Voters(command) => voters::run(env, &command),
        Command::Lost(command) => voters::declare_lost(env, &command),
        Command::Upgrade(consent) => consent.apply(env, upgrade::mesh(env)?),
    }
}
