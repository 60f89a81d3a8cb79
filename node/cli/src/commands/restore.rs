//! `keymesh restore`: continues a lost mesh on new nodes, and recovers its roots.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::merge::Merge;
use keymesh_admin::backup::restore::{Restoring, restore};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use super::backup::sources::{Reading, source};
use crate::input::confirm::Consent;
use crate::output::Output;

/// The restored nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh restore r1/invite.json r2/invite.json r3/invite.json
  keymesh restore r1/invite.json r2/invite.json r3/invite.json --from /mnt/backups --holder safe.holder-key --waive-absent

First set up the new nodes with `keymesh backup merge` and `keymesh backup restore`, and start them. This command then excludes all
previous nodes permanently, signs your newer revocations again, and lets the recovery holders give the roots to the new nodes.

Every operator and admin runs it with the same invites, on the usual computer. It does what your key may do, and prints who is next.
Repeat it until it prints `is restored`; before that, it exits with 1. To test a backup, use `keymesh backup test`.")]
pub(crate) struct Restore {
    /// Invites of all restored nodes, as written by `keymesh backup restore`
    #[arg(required = true, value_name = "INVITE")]
    invites: Vec<PathBuf>,
    /// Propose to release keys without the newer denials of this admin, who cannot run the command; repeatable
    #[arg(long, value_name = "NAME|ID")]
    waive: Vec<String>,
    /// Show up to when these continuous backups have every revocation; repeatable
    #[arg(long, value_name = "SOURCE")]
    from: Vec<PathBuf>,
    /// Propose to release keys without everyone who has not signed the restore. Their revocations after that cutoff are lost
    #[arg(long, requires = "from")]
    waive_absent: bool,
    #[command(flatten)]
    reading: Reading,
    /// Give the roots to these custodians, as in "2 of r1 r2 r3"; repeat it for each committee [default: as `root create` chooses]
    #[arg(long, value_name = "T of NODE ...")]
    to: Vec<CommitteeText>,
    /// Wait at most this long for the new custodians
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_span)]
    wait: Millis,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &mut Env, command: Restore) -> Result<Output, AdminError> {
    let Restore { invites, waive, from, waive_absent, reading, to, wait, consent } = command;
    let sources: Vec<_> = from.iter().map(|text| source(text)).collect::<Result<_, _>>()?;
    let sources = match sources.is_empty() {
        true => None,
        false => Some(Merge { sources, secrets: reading.secrets()?, choices: reading.choices(), ..Merge::default() }),
    };
    let procedure = restore(env, Restoring { invites, waive, sources, waives_absent: waive_absent, to, wait })?;
    consent.follow(env, procedure)
}
