//! `keymesh status` and `keymesh digest`: compare the state that every node reports.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::report::status::DigestReport;
use keymesh_admin::session::env::Env;
use keymesh_admin::status;

use crate::output::Output;

/// Arguments of `keymesh status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh status
  keymesh status --all --json

A terminal shows a summary; files and pipes get the details, too. With more than 12 nodes, the output shows zones instead,
and lists only the nodes that need attention.")]
pub struct Show {
    /// Show connections, leases and digests, every node, and every document at every node, even where all agree
    #[arg(long)]
    all: bool,
}

/// Arguments of `keymesh digest`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  keymesh digest\n  keymesh digest --check       # exit status 1 unless all nodes agree"
)]
pub struct Compare {
    /// Exit with status 1 if nodes differ or do not answer
    #[arg(long)]
    check: bool,
}

/// Runs `keymesh status`.
pub fn run(env: &Env, show: &Show) -> Result<Output, AdminError> {
    Ok(Output::summary_unless(&status::read(env)?, show.all))
}

/// Runs `keymesh digest`.
pub fn digest(env: &Env, compare: &Compare) -> Result<Output, AdminError> {
    Ok(Output::summary(&DigestReport { check: compare.check, ..status::digest(env)? }))
}
