//! `keymesh backup merge`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::merge::{self, Purpose, Source};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use super::sources::{Reading, destination, source};
use crate::output::Output;

/// Sources to merge.
#[derive(Debug, Args)]
pub(crate) struct Merge {
    /// Read these buckets and directories with continuous backups, backup files, and directories of nodes
    #[arg(required = true, value_name = "SOURCE")]
    sources: Vec<PathBuf>,
    /// Write the backup to this new file
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    reading: Reading,
    /// Also encrypt it to the holder with this card; repeatable
    #[arg(long, value_name = "HOLDER")]
    to: Vec<PathBuf>,
    /// Write the audit records of the continuous backups to this new file, as lines of JSON
    #[arg(long, value_name = "FILE")]
    audit: Option<PathBuf>,
    /// Do not read the nodes that still run
    #[arg(long)]
    offline: bool,
    /// Test only these destinations: ignore a file server's snapshots, and do not name other destinations; not for a restore
    #[arg(long, requires = "offline")]
    alone: bool,
}

pub fn run(env: &Env, command: Merge) -> Result<Output, AdminError> {
    let Merge { sources, out, reading, to, audit, offline, alone } = command;
    let open = |text: &PathBuf| if alone { destination(text).map(Source::Segments) } else { source(text) };
    let mut sources: Vec<Source> = sources.iter().map(open).collect::<Result<_, _>>()?;
    sources.extend((!offline && env.mesh().is_ok() && env.key_file().is_ok()).then_some(Source::RunningNodes));
    let merge = merge::Merge { sources, secrets: reading.secrets()?, to, choices: reading.choices(), audit };
    let purpose = if alone { Purpose::TestAlone } else { Purpose::Restore };
    Ok(Output::summary(&merge::write_checked(env, &merge, &out, purpose)?))
}
