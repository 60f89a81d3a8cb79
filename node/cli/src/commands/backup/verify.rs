//! `keymesh backup verify`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::verify::verify;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use crate::input::confirm::apply;
use crate::input::holder;
use crate::output::Output;

/// A backup to check.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Check this backup
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Open it with the holder's key in this file, or - for standard input [default: ask for the written key]
    #[arg(long, value_name = "FILE")]
    holder: Option<PathBuf>,
}

pub fn run(env: &Env, command: &Verify) -> Result<Output, AdminError> {
    let secret = holder::read_secret(command.holder.as_deref())?;
    apply(env, verify(env, &command.file, &secret)?)
}
