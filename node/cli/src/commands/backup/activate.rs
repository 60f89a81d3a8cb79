//! `keymesh backup activate`: lets the mesh and its tenants continue on restored nodes.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::activate::activate;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::output::Output;

/// The restored nodes.
#[derive(Debug, Args)]
pub(crate) struct Activate {
    /// Invites of all restored nodes, as written by `keymesh backup restore`
    #[arg(required = true, value_name = "INVITE")]
    invites: Vec<PathBuf>,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &mut Env, command: &Activate) -> Result<Output, AdminError> {
    let procedure = activate(env, &command.invites)?;
    command.consent.follow(env, procedure)
}
