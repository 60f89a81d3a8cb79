//! `keymesh audit`: shows the records of all nodes about a tenant, filtered and merged by time. Also verifies and
//! archives one node's log from its files.

pub(super) mod export;
mod filter;
mod follow;
mod offline;
mod stored_log;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use filter::FilterArgs;
use keymesh_admin::audit::{history, save};
use keymesh_admin::backup::audit_records;
use keymesh_admin::backup::merge::{Merge, Source};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use super::backup::sources::{Reading, source};
use crate::output::Output;

/// Search the audit logs.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  keymesh audit --tenant acme --instance i-0abc0abc0abc0abc0
  keymesh audit --since 7d --decision refused
  keymesh audit --key payments/disks/web --zone aws/eu-west-1a
  keymesh audit --client vcenter --keyring payments/vmware
  keymesh audit --follow
  keymesh audit --since 2026-05-01 --until 2026-06-01 --format ocsf > may.jsonl
  keymesh audit verify --dir /var/lib/keymesh/node"
)]
pub(crate) struct Audit {
    #[command(subcommand)]
    offline: Option<Offline>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Follow the log until ctrl-c; without --since, show only new records
    #[arg(long)]
    follow: bool,
    /// Select the format: a table, one JSON object per line, or one OCSF event (API Activity) per line for a SIEM
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The output format of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Table, for reading
    #[default]
    Table,
    /// One JSON object per line
    Jsonl,
    /// One OCSF event per line
    Ocsf,
}

/// The subcommands that work on files.
#[derive(Debug, Subcommand)]
enum Offline {
    /// Save the audit log of a removed node while it still runs, so that reports stay complete
    #[command(after_help = "\
Example:
  keymesh audit save n5 --tenant acme

The command writes the tenant's records to a directory next to your context, such as context.audit for context.toml.
`keymesh audit` and `keymesh report` read all logs there.")]
    Save {
        /// Node, by name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Let reports read the audit records in continuous backups, such as those from before a restore
    #[command(after_help = "\
Example:
  keymesh audit import /mnt/backups --holder safe.holder-key

The command adds the tenant's records to a directory next to your context, such as context.audit for context.toml.
`keymesh who`, `keymesh audit` and `keymesh report` read all records there.")]
    Import {
        /// Read these buckets and directories with continuous backups
        #[arg(required = true, value_name = "SOURCE")]
        sources: Vec<PathBuf>,
        #[command(flatten)]
        reading: Reading,
    },
    /// Verify a node's audit log from its files, without the node
    #[command(after_help = "\
Examples:
  keymesh audit verify --dir /var/lib/keymesh/node
  keymesh audit verify --dir /var/lib/keymesh/node --archive /mnt/archive/n1")]
    Verify {
        /// Node's directory (with node.toml), or the data directory inside it
        #[arg(long, value_name = "DATA_DIR")]
        dir: PathBuf,
        /// Read the node's configuration from this file, if it is not in or next to that directory
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Also verify the files that were archived to this directory
        #[arg(long, value_name = "FOLDER")]
        archive: Option<PathBuf>,
    },
    /// Move the oldest files of a node's audit log to another directory; the node may keep running
    #[command(after_help = "\
Example:
  keymesh audit archive --dir /var/lib/keymesh/node --to /mnt/archive/n1 --older-than 180d

A file is moved once all of its records are old enough; the current file always stays. `keymesh audit` and
`keymesh report` do not read archived records. To restore them, stop the node, copy the files back into its audit
directory and remove archived.json there. Also do this before you downgrade to a version without this command.")]
    Archive {
        /// Node's directory (with node.toml), or the data directory inside it
        #[arg(long, value_name = "DATA_DIR")]
        dir: PathBuf,
        /// Read the node's configuration from this file, if it is not in or next to that directory
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Move the files to this directory; each node needs its own
        #[arg(long, value_name = "FOLDER")]
        to: PathBuf,
        /// Move only files in which every record is at least this old; the minimum is a day
        #[arg(long, value_name = "TIME", value_parser = parse_span)]
        older_than: Millis,
    },
}

/// Runs the subcommand.
pub fn run(env: &Env, audit: Audit) -> Result<Output, AdminError> {
    match audit.offline {
        Some(Offline::Save { name }) => return Ok(Output::summary(&save::save(env, &name)?)),
        Some(Offline::Import { sources, reading }) => {
            let segments = |text: &PathBuf| match source(text)? {
                segments @ Source::Segments(_) => Ok(segments),
                _ => Err(AdminError::usage(format!("{} is no destination of continuous backups", text.display()))
                    .hint("only those have audit records; name their bucket or directory")),
            };
            let sources = sources.iter().map(segments).collect::<Result<_, _>>()?;
            let merge = Merge { sources, secrets: reading.secrets()?, choices: reading.choices(), ..Merge::default() };
            return Ok(Output::summary(&audit_records::import(env, &merge)?));
        }
        Some(Offline::Verify { dir, config, archive }) => {
            return offline::verify(&dir, config.as_deref(), archive.as_deref());
        }
        Some(Offline::Archive { dir, config, to, older_than }) => {
            return offline::archive(env.now(), &dir, config.as_deref(), &to, older_than);
        }
        None => {}
    }
    if env.is_json() && (audit.format != Format::Table || audit.follow) {
        let what = "--json prints one value at the end; for one object per line, use --format jsonl";
        return Err(AdminError::usage(what));
    }
    let filter = audit.filter.into();
    match (audit.follow, audit.format) {
        (true, format) => follow::run(env, &filter, format),
        (false, Format::Table) => Ok(Output::summary(&history::show(env, &filter)?)),
        (false, format) => export::run(env, &filter, format),
    }
}
