//! `keymesh who`: shows which machine got which key.

use clap::Args;
use keymesh_admin::audit::reports::{self, Topic};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::period::{Bound, Period};

use crate::output::Output;

/// Arguments of `keymesh who`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh who
  keymesh who web-1 --since 7d

If a key and a machine have the name, it means the key; the machine is then join:NAME. For every single request, see `keymesh
audit`; for who could get a key, `keymesh report access`.")]
pub(crate) struct Who {
    /// Show only this key or machine
    #[arg(value_name = "KEY|MACHINE")]
    key_or_machine: Option<String>,
    /// Show only requests since this day or time, or in this duration, such as 2026-05-01 or 7d [default: 90d]
    #[arg(long, value_name = "TIME")]
    since: Option<Bound>,
}

/// Runs the command.
pub fn run(env: &Env, who: &Who) -> Result<Output, AdminError> {
    let topic = Topic::instances(env, who.key_or_machine.as_deref())?;
    Ok(Output::summary(&reports::create(env, topic, &Period { since: who.since, until: None }, None)?))
}
