//! `keymesh mesh voters` and `keymesh mesh lost`: the nodes that vote on changes of the mesh.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::mesh::voters;
use keymesh_admin::session::env::Env;

use crate::input::confirm::{Consent, apply};
use crate::output::Output;

/// Show the voters, or name others.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh mesh voters                                  # who votes, and who does not answer
  keymesh mesh voters n1 n2 n5 --as ann.key            # propose these instead
  keymesh mesh voters --auto --as ann.key              # let the mesh choose again

More than half of the operators have to agree. Choose nodes in different zones; three voters can spare one, seven two.")]
pub(crate) struct Voters {
    /// Propose that only these nodes vote, at most seven
    #[arg(value_name = "NODE", conflicts_with = "auto")]
    nodes: Vec<String>,
    /// Propose that the mesh chooses up to seven nodes from different zones
    #[arg(long)]
    auto: bool,
}

/// Declare voters lost.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  keymesh mesh lost n2 n3 --as ann.key

Use this only if so many voters are destroyed that the others are not enough. More than half of the operators have to
agree; then all remaining voters decide without the lost ones. This must be true: if a lost node still runs somewhere, two
groups of nodes can make different decisions.")]
pub(crate) struct Lost {
    /// Voters whose machines are destroyed or switched off permanently
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, command: &Voters) -> Result<Output, AdminError> {
    if command.nodes.is_empty() && !command.auto {
        return Ok(Output::summary(&voters::list(env)?));
    }
    apply(env, voters::propose(env, &command.nodes)?)
}

pub(crate) fn declare_lost(env: &Env, command: &Lost) -> Result<Output, AdminError> {
    command.consent.apply(env, voters::declare_lost(env, &command.nodes)?)
}
