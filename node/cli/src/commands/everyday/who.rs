//! `keymesh who`: shows which machine got which key.

use std::ffi::OsStr;

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::session::subject::{self, Spelling};

use super::call;
use crate::output::Output;

/// Arguments of `keymesh who`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh who
  keymesh who web-1 --since 7d

If a key and a machine have the name, it means the key; the machine is then join:NAME. For every single request, see `keymesh
audit`; for who could get a key, `keymesh report access`.")]
pub struct Who {
    /// Show only this key or machine
    #[arg(value_name = "KEY|MACHINE")]
    key_or_machine: Option<String>,
    /// Show only requests since this day or time, or in this duration, such as 2026-05-01 or 7d [default: 90d]
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
}

/// Runs the command.
pub fn run(env: &mut Env, who: &Who) -> Result<Output, AdminError> {
    let find = |text: &str| partial_tenant::with(env, NodeSelection::First, |mut part| filter(&mut part, text));
    let filter = who.key_or_machine.as_deref().map(find).transpose()?;
    let since = who.since.as_ref().map(|since| format!("--since={since}"));
    let mut words: Vec<&dyn AsRef<OsStr>> = vec![&"report", &"instances"];
    words.extend(filter.iter().chain(&since).map(|word| word as &dyn AsRef<OsStr>));
    call(env, &words)
}

/// Returns the argument of `keymesh report instances` for a key or machine.
fn filter(part: &mut PartialTenant, text: &str) -> Result<String, AdminError> {
    let no_key = match part.find_key(text) {
        Ok(key) => return Ok(format!("--key={key}")),
        Err(error @ AdminError { kind: ErrorKind::NotFound | ErrorKind::Usage, .. }) => error,
        Err(error) => return Err(error),
    };
    subject::machine_if_any(part, text, Spelling::Start)?.ok_or_else(|| match text.contains('/') {
        true => no_key,
        false => AdminError::not_found("key or machine", text, format!("tenant {}", part.tenant().name))
            .hint("see `keymesh key list` and `keymesh machine list`"),
    })
}
