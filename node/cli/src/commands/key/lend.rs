//! `keymesh key lend`: lets a machine open a copy of another one's disk for a limited time.

use clap::Args;
use keymesh_admin::disk::{self, DEFAULT_LOAN};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_age;
use keymesh_wire::time::Millis;

use crate::input::confirm::Consent;
use crate::output::Output;

/// A key and its borrower.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh key lend payments/disks/db-1 drill-1 --for 2d
  keymesh key lend payments/disks/db-1 drill-1 --end

The owner keeps the key. Policies treat the borrower like the owner, but it adds no versions, and never inherits the key.")]
pub(crate) struct Lending {
    /// The key, by path or id
    key: String,
    /// The machine, by name or id
    machine: String,
    /// Lend it for this long from now [default: 8h]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_age)]
    lasts: Option<Millis>,
    /// End the loan now
    #[arg(long, conflicts_with = "lasts")]
    end: bool,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the command.
pub fn run(env: &Env, Lending { key, machine, lasts, end, consent }: Lending) -> Result<Output, AdminError> {
    consent.apply(env, disk::lend(env, &key, &machine, if end { Millis(0) } else { lasts.unwrap_or(DEFAULT_LOAN) })?)
}
