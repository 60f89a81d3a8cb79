//! `keymesh tenant post-quantum`: shows the protection against later quantum computers, or proposes it.

use clap::{Args, ValueEnum};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::tenant::post_quantum;
use keymesh_wire::body::MaskScope;

use crate::input::confirm::Consent;
use crate::output::Output;

#[derive(Debug, Args)]
pub(crate) struct PostQuantum {
    /// Propose to protect the new keys in these keyrings
    #[arg(long, value_name = "KEYRINGS")]
    protect: Option<Keyrings>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Keyrings {
    /// Leased keyrings; agents need no update
    Leased,
    /// Quorum keyrings, too; update all agents and gateways first
    All,
}

pub fn run(env: &Env, command: &PostQuantum) -> Result<Output, AdminError> {
    let scope = match command.protect {
        None => return Ok(Output::summary(&post_quantum::report(env)?)),
        Some(Keyrings::Leased) => MaskScope::Leased,
        Some(Keyrings::All) => MaskScope::All,
    };
    command.consent.apply(env, post_quantum::protect(env, scope)?)
}
