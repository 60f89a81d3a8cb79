//! `keymesh apply` and `keymesh export`: keep a tenant in a file.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::tenant_file::{self, Extras};

use crate::input::confirm::Consent;
use crate::output::Output;

/// The options of `keymesh apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh apply tenant.toml --check
  keymesh apply tenant.toml --as ci.key

It never destroys a key, undoes a revocation, or changes admins or roots. The exit status is 0 if everything is in effect, 7 if
something waits or --check finds a difference, and 1 if a step failed or needs another command.")]
pub struct Apply {
    /// The tenant's file; `keymesh export` writes a first one
    file: PathBuf,
    /// Show the differences, and change nothing
    #[arg(long)]
    check: bool,
    /// Also remove the roles, permits, evidence, issuers, fleets and clients that the file lacks
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    consent: Consent,
}

pub fn apply(env: &Env, Apply { file, check, prune, consent }: &Apply) -> Result<Output, AdminError> {
    let difference = tenant_file::compare(env, file, if *prune { Extras::Prune } else { Extras::Keep })?;
    let mut result = difference.describe();
    if !check && difference.has_operations() {
        consent.ask(env, || result.lines())?;
        result = difference.apply(env, |plan| consent.agree(env, plan));
    }
    Ok(Output { is_pending: result.is_pending(), ..Output::summary(&result) })
}

pub fn export(env: &Env) -> Result<Output, AdminError> {
    Ok(Output::summary(&tenant_file::export(env)?))
}
