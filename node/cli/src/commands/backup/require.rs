//! `keymesh backup require`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::require::require;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use crate::input::confirm::apply;
use crate::output::Output;

/// The backup that new key slots wait for.
#[derive(Debug, Args)]
pub(crate) struct Require {
    /// Card of a recipient that the nodes name in the section `backup` of node.toml
    #[arg(required_unless_present = "off", value_name = "CARD")]
    card: Option<PathBuf>,
    /// Let the custodians of this committee confirm, if the root has several
    #[arg(long, value_name = "NUMBER")]
    committee: Option<u8>,
    /// Wait for no backup
    #[arg(long, conflicts_with_all = ["card", "committee"])]
    off: bool,
}

pub fn run(env: &Env, command: &Require) -> Result<Output, AdminError> {
    apply(env, require(env, command.card.as_deref(), command.committee)?)
}
