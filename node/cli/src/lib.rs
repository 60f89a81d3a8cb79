//! The command line: `keymesh NOUN VERB`, and the node itself as `keymesh run`.
//!
//! Guarantees:
//!
//! - Admins' keys are used here only; nodes never see them (`docs/reference/threat-model.md`).
//! - No single node is trusted: the documents that nodes show are folded here from signed statements (I2).
//! - Every command has `--help` with an example, prints text or with `--json` one value with stable keys, and exits
//!   with a documented status.
//!
//! This crate parses, confirms and prints; [`keymesh_admin`] does the work. Each of these modules uses only those before it:
//!
//! - `output` prints results; `node/cli/tests/golden/` has examples.
//! - `input` has shared flags, and asks the user.
//! - `commands` has a file for each noun.
//!
//! `help` has the order of `--help`. Commands that set up or restore a node use the server's code, so they are here.

mod commands;
mod help;
mod input;
mod node_error;
mod output;
#[cfg(test)]
#[path = "../../../mesh/admin/src/testing/mod.rs"]
mod testing;
#[cfg(test)]
mod tests;

use std::error::Error as _;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches, Parser};
use keymesh_admin::error::{self, AdminError};
use keymesh_admin::warning::Warning;
use keymesh_wire::name::NameError;
use serde_json::json;

use crate::commands::Command;
use crate::input::flags::Flags;
use crate::output::Output;

/// Time that a stopping node gives the reader of its output.
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);

const STATUSES: &str = "\
Exit status:
  0  done
  1  refused or failed; the message says why
  2  the command line, the context or the content of a file is wrong
  3  a program is missing; the message names its package
  4  no node could be reached
  5  any other error, such as a missing file
  6  a token rejected the PIN and could lock; do not repeat this automatically
  7  sent, but too few nodes have it; or the tenant is not yet what the file of `apply` says

From nothing to an encrypted disk:
  keymesh init ann
  keymesh node join mesh.genesis --name n1 --zone aws/eu-west-1a --listen 10.0.0.1   # on 3 nodes
  keymesh node add n1/invite.json n2/invite.json n3/invite.json
  keymesh tenant create acme --disposable
  keymesh root create
  keymesh machine add db-1
  keymesh-agent join db-1.join --disk aws:sdf --mount /srv/data     # on the machine";

/// Manage keys for encrypted volumes that no single party holds, and run nodes
#[derive(Debug, Parser)]
#[command(
    name = "keymesh",
    version = keymesh_manual::version::short(),
    long_version = commands::version::LONG.as_str(),
    after_help = STATUSES,
    arg_required_else_help = true,
    subcommand_required = true,
    max_term_width = 130
)]
pub(crate) struct Cli {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: Command,
}

/// Parses the command line, runs the command, and prints its result.
pub fn main() -> ExitCode {
    let cli = match parse_arguments() {
        Ok(cli) => cli,
        Err(error) => return refuse(&error),
    };
    output::fit_tables();
    let (as_json, is_node) = (cli.flags.json, matches!(cli.command, Command::Run(_)));
    let mut warnings = Vec::new();
    let result = commands::run(cli.flags, cli.command, &mut warnings);
    if !is_node {
        return print(result, &warnings, as_json);
    }
    // A node has to end even if the reader of its output is stuck.
    let status = exit_code(&result);
    let (done, printed) = mpsc::channel();
    thread::spawn(move || done.send(print(result, &warnings, as_json)));
    printed.recv_timeout(PRINT_TIMEOUT).unwrap_or(status)
}

/// Returns the definition of the command line, whose help fits every terminal.
fn definition() -> clap::Command {
    keymesh_manual::help::by_use(help::with_whole_paragraphs(Cli::command()), help::GROUPS)
}

/// Returns the definition for `keymesh -h`, whose help has only the first commands.
fn short_definition() -> clap::Command {
    keymesh_manual::help::shortened(definition(), &help::GROUPS[..2])
}

fn parse_arguments() -> Result<Cli, clap::Error> {
    // Preparing the help takes longer than many commands, so it is done only for a help page or an error.
    if let Ok(cli) = Cli::try_parse() {
        return Ok(cli);
    }
    let mut command = if std::env::args_os().skip(1).eq(["-h"]) { short_definition() } else { definition() };
    let mut matches = command.try_get_matches_from_mut(std::env::args_os())?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Reports a command line that cannot be parsed. An invalid name has the exit status of a refused statement everywhere,
/// because scripts written for the first release rely on it.
fn refuse(error: &clap::Error) -> ExitCode {
    let name = error.source().and_then(|source| source.downcast_ref::<NameError>());
    let Some(name) = name else { help::GUESSES.exit(definition(), error) };
    let name = AdminError::from(name.clone());
    print_error(&name, &[], std::env::args_os().any(|argument| argument == "--json"));
    name.exit_code()
}

fn print_error(error: &AdminError, warnings: &[Warning], as_json: bool) {
    let (text, kind) = (error.to_string(), error.kind);
    output::print_error(
        &text,
        &json!({"kind": kind.name(), "message": text, "status": kind.status()}),
        warnings,
        as_json,
    );
}

fn exit_code(result: &Result<Output, AdminError>) -> ExitCode {
    match result {
        Ok(Output { bad: true, .. }) => ExitCode::from(error::status::FAILED),
        Ok(Output { is_pending: true, .. }) => ExitCode::from(error::status::PENDING),
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => error.exit_code(),
    }
}

/// Prints a command's result or error, and returns the exit status.
fn print(result: Result<Output, AdminError>, warnings: &[Warning], as_json: bool) -> ExitCode {
    let status = exit_code(&result);
    let printed = result.and_then(|output| {
        output
            .with_warnings(warnings, as_json)
            .print(as_json)
            .map_err(|source| AdminError::file("standard output", "write", source))
    });
    match printed {
        Ok(()) => status,
        Err(error) => {
            print_error(&error, warnings, as_json);
            error.exit_code()
        }
    }
}
