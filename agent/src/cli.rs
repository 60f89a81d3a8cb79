//! The list of commands. Runs one of them, and prints its result.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, Parser, Subcommand};
use keymesh_agent::config;
use keymesh_agent::volume::token;
use keymesh_manual::{Shell, version};
use keymesh_wire::suite::LEVEL;

use crate::commands::boot::{self, Boot};
use crate::commands::evidence::EvidenceArgs;
use crate::commands::failure::Status;
use crate::commands::identity::{self, IdentityCommand};
use crate::commands::image::{self, Image};
use crate::commands::key::{self, Key};
use crate::commands::options::Common;
use crate::commands::report::print_stderr;
use crate::commands::volume::{self, Volume};
use crate::commands::{manual, serve, status};

const STATUSES: &str = "\
Exit status:
  0  done
  1  refused: by the mesh, or because it would overwrite or reveal something
  2  the command line or the configuration is wrong
  3  a program is missing; the message names its package
  4  no node could be reached
  5  any other error

Examples:
  keymesh-agent identity new
  keymesh-agent enrol --ticket launch.ticket --wait 120
  keymesh-agent volume format --file data.img --key key_4be1... --size 1G
  keymesh-agent volume adopt --file /dev/disk/by-uuid/1f0c... --key key_4be1...
  keymesh-agent volume open --file /dev/disk/by-uuid/1f0c... data
  keymesh-agent volume status
  keymesh-agent key get key_4be1... --out-fd 1 | program-that-reads-a-key

Mesh, tenant and nodes come from /etc/keymesh/agent.toml; flags override them.";

/// The text of `keymesh-agent --version`.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    version::long(&[
        ("level", u64::from(LEVEL.0)),
        ("configuration", u64::from(config::VERSION)),
        ("volume token", u64::from(token::VERSION)),
    ])
});

/// Get this instance's volume keys from the nearest node of a keymesh
#[derive(Debug, Parser)]
#[command(
    name = "keymesh-agent",
    version = version::short(),
    long_version = VERSION.as_str(),
    after_help = STATUSES,
    arg_required_else_help = true
)]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create or show the agent's key
    #[command(subcommand)]
    Identity(IdentityCommand),
    /// Bind this instance to its agent's key, once
    Enrol {
        /// Read the launch ticket from this file, as the launcher wrote it
        #[arg(long, value_name = "FILE")]
        ticket: PathBuf,
        #[command(flatten)]
        evidence: EvidenceArgs,
    },
    /// Get a key and pass it to another program
    #[command(subcommand)]
    Key(Key),
    /// Manage volumes that the mesh opens
    #[command(subcommand)]
    Volume(Volume),
    /// Encrypt disk images
    #[command(subcommand)]
    Image(Image),
    /// Have volumes opened while the system boots
    #[command(subcommand)]
    Boot(Boot),
    /// Run the service that answers the passphrase prompts of volumes
    Serve,
    /// Query every node and show how long each took to respond
    Status,
    /// Print the script with which a shell completes commands and options
    Completions {
        /// Complete commands in this shell
        shell: Shell,
    },
    /// Write the man pages and completions that packages contain
    #[command(hide = true)]
    Man {
        /// Create the files in this directory
        folder: PathBuf,
    },
}

/// Runs the command line of this process.
pub fn run() -> ExitCode {
    let Cli { common, command } = Cli::parse();
    let json = common.json;
    let done = match command {
        Command::Identity(command) => identity::run(&common, command),
        Command::Enrol { ticket, evidence } => identity::enrol(&common, &ticket, &evidence),
        Command::Key(command) => key::run(&common, command),
        Command::Volume(command) => volume::run(&common, command),
        Command::Image(command) => image::run(&common, command),
        Command::Boot(command) => boot::run(&common, command),
        Command::Serve => serve::run(&common),
        Command::Status => status::nodes(&common),
        Command::Completions { shell } => manual::completions(&Cli::command(), shell),
        Command::Man { folder } => manual::write(&Cli::command(), &folder),
    };
    if let Some(warning) = keymesh_wire::secret::arena::take_warning() {
        print_stderr(&format!("warning: {warning}"));
    }
    match done {
        Ok(report) => {
            for warning in &report.warnings {
                print_stderr(&format!("warning: {warning}"));
            }
            let printed = if json { print(&report.json.to_string()) } else { print(report.text.trim_end()) };
            match printed {
                // A reader such as `head` may close the pipe early; that is not a failure.
                Err(error) if report.needed || error.kind() != io::ErrorKind::BrokenPipe => {
                    let done = if report.needed { "" } else { "; the command itself succeeded" };
                    print_stderr(&format!("error: cannot print the result: {error}{done}"));
                    Status::Other.into()
                }
                _ => report.status.into(),
            }
        }
        Err(failure) => {
            if json {
                // If this fails, the exit status and standard error still report the failure.
                let _ = print(&failure.json().to_string());
            }
            print_stderr(&format!("error: {}", failure.text));
            failure.status.into()
        }
    }
}

/// Prints a result to standard output, unless it is empty.
fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if !text.is_empty() {
        writeln!(out, "{text}")?;
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_key_has_exactly_one_destination() {
        let key = format!("key_{}", "0".repeat(64));
        let parse = |rest: &[&str]| {
            let line = ["keymesh-agent", "key", "get", &key].iter().chain(rest).copied().collect::<Vec<_>>();
            Cli::try_parse_from(line)
        };
        assert!(parse(&[]).is_err());
        assert!(parse(&["--reveal", "--out-fd", "3"]).is_err());
        assert!(parse(&["--out-fd", "3"]).is_ok());
        assert!(parse(&["--to-keyring"]).is_ok());
        assert!(parse(&["--out-fd", "-1"]).is_err());
    }

    #[test]
    fn loading_a_key_needs_a_name_and_a_valid_limit() {
        let key = format!("key_{}", "0".repeat(64));
        let parse = |rest: &[&str]| {
            let line = ["keymesh-agent", "key", "load", &key].iter().chain(rest).copied().collect::<Vec<_>>();
            Cli::try_parse_from(line)
        };
        let refuses = |rest: &[&str], kind, argument| {
            let error = parse(rest).expect_err("a refusal");
            assert!(error.kind() == kind && error.to_string().contains(argument), "{error}");
        };
        assert!(parse(&["db", "--user", "0", "--limit", "1h"]).is_ok());
        refuses(&[], ErrorKind::MissingRequiredArgument, "<NAME>");
        refuses(&["db", "--limit", "1min"], ErrorKind::ValueValidation, "--limit");
        refuses(&["db\n"], ErrorKind::ValueValidation, "<NAME>");
        refuses(&["db", "--user", "nobody-here"], ErrorKind::ValueValidation, "--user");
    }
}
