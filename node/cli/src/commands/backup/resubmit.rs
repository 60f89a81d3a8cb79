//! `keymesh backup resubmit`: signs denials again that a restored mesh lacks, because they are newer than its backup.

use clap::Args;
use keymesh_admin::backup::resubmit::resubmit;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::output::Output;

/// Denials to sign again.
#[derive(Debug, Args)]
pub(crate) struct Resubmit {
    /// Also propose to release keys without the newer denials of this admin, who cannot run the command; repeatable
    #[arg(long, value_name = "NAME|ID")]
    waive: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, command: &Resubmit) -> Result<Output, AdminError> {
    command.consent.apply(env, resubmit(env, &command.waive)?)
}
