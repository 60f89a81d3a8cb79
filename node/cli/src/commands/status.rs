//! `keymesh status` and `keymesh digest`: compare the state that every node reports.

use clap::{Args, ValueEnum};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::status::DigestReport;
use keymesh_admin::session::env::Env;
use keymesh_admin::status::{self, Requirement};

use crate::output::Output;

/// Arguments of `keymesh status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh status
  keymesh status --all --json
  keymesh status --check            # exit status 1 unless machines get their keys
  keymesh status --check=warnings   # also if there is a warning
  keymesh status --dismiss eve      # eve left on good terms, so her keys need no rotation

A terminal shows a summary; files and pipes get the details, too. With more than 12 nodes, the output shows zones instead,
and lists only the nodes that need attention.

Exits with 4 if no node answers. Without --check, it otherwise exits with 0, whatever it finds.")]
pub(crate) struct Show {
    /// Show connections, leases and digests, every node, and every document at every node, even where all agree
    #[arg(long)]
    all: bool,
    /// Exit with status 1 unless the machines of all tenants with a root get their keys
    #[arg(long, value_enum, value_name = "WHAT", num_args = 0..=1, require_equals = true, default_missing_value = "keys")]
    check: Option<Check>,
    /// Stop this computer's warnings about redundancy and backups that you gave up on purpose, for all tenants; later losses still warn
    #[arg(long, conflicts_with = "check")]
    accept_losses: bool,
    /// Stop listing an item of open work on this computer, or all items of a person or node; repeatable
    #[arg(long, value_name = "NAME[/TOPIC]", conflicts_with_all = ["check", "accept_losses"])]
    dismiss: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Check {
    /// Fail only if machines do not get their keys
    Keys,
    /// Also fail for each warning, but not for a note
    Warnings,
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
    let required = show.check.map(|check| match check {
        Check::Keys => Requirement::Keys,
        Check::Warnings => Requirement::NoWarnings,
    });
    let report = if show.accept_losses {
        status::accept_losses(env)?
    } else if show.dismiss.is_empty() {
        status::read(env, required)?
    } else {
        status::dismiss(env, &show.dismiss)?
    };
    Ok(Output::summary_unless(&report, show.all))
}

/// Runs `keymesh digest`.
pub fn digest(env: &Env, compare: &Compare) -> Result<Output, AdminError> {
    Ok(Output::summary(&DigestReport { check: compare.check, ..status::digest(env)? }))
}
