//! `keymesh backup create`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::create::{self, NewBackup};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::snapshot::Source;

use crate::commands::node::protect::PassphraseArgs;
use crate::output::Output;

/// A backup to create.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Write the backup to this new file, or to a file in this directory whose name contains the time
    #[arg(value_name = "FILE|DIR")]
    file: PathBuf,
    /// Encrypt it to the recovery holder with this card; repeatable
    #[arg(long, value_name = "HOLDER", required = true)]
    to: Vec<PathBuf>,
    /// Back up all tenants that the node with --config stores, with the node's own key
    #[arg(long, requires = "config")]
    all_tenants: bool,
    /// Leave out this tenant, which the next backups do not have to contain either; repeatable
    #[arg(long, value_name = "NAME|ID")]
    without: Vec<String>,
    /// Read the node's key and address from its configuration
    #[arg(long, value_name = "FILE", requires = "all_tenants")]
    config: Option<PathBuf>,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

pub fn run(env: &Env, command: Create) -> Result<Output, AdminError> {
    let Create { file, to, without, config, passphrase, .. } = command;
    let backup = NewBackup { file, to, without, config };
    let source = || match &backup.config {
        Some(config) => passphrase.own_node(env, config),
        None => Source::all_nodes(env),
    };
    Ok(Output::summary(&create::write(env, &backup, source)?))
}
