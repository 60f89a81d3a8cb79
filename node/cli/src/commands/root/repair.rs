//! `keymesh root repair`: shows which custodians lack their shares of a tenant's roots, and waits until they have them.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::repair;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::output::Output;

/// Arguments of `keymesh root repair`.
#[derive(Debug, Args)]
pub struct Repair {
    /// Wait at most this long until every custodian that answers has its share
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = parse_span)]
    wait: Option<Millis>,
}

pub fn run(env: &Env, command: &Repair) -> Result<Output, AdminError> {
    Ok(Output::summary(&repair::status(env, command.wait)?))
}
