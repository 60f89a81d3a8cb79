//! The list of commands. Runs one of them, and prints its result.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches as _, Parser, Subcommand};
use keymesh_agent::config;
use keymesh_agent::volume::token;
use keymesh_manual::{Shell, version};
use keymesh_wire::suite::LEVEL;

use crate::commands::boot::{self, Boot};
use crate::commands::disk::{self, Disk};
use crate::commands::doctor::{self, Doctor};
use crate::commands::evidence::EvidenceArgs;
use crate::commands::failure::Status;
use crate::commands::identity::{self, IdentityCommand};
use crate::commands::image::{self, Image};
use crate::commands::join::{self, Join};
use crate::commands::key::{self, Key};
use crate::commands::options::Common;
use crate::commands::report::print_stderr;
use crate::commands::volume::{self, Volume};
use crate::commands::{fleet, manual, serve, status};
use crate::help::{self, GUESSES};

const STATUSES: &str = "\
Exit status:
  0  done
  1  refused: by the mesh, or because it would overwrite or reveal something
  2  the command line or the configuration is wrong
  3  a program is missing; the message names its package
  4  no node could be reached
  5  any other error
  7  too few nodes acknowledged a header's copy, or its removal

Examples:
  keymesh-agent join db-1.join --disk /dev/disk/by-id/virtio-data --mount /srv/data
  keymesh-agent status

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
    /// Set up this machine and encrypt its disk, with a join file
    Join(Join),
    /// Create or show the agent's key
    #[command(subcommand)]
    Identity(IdentityCommand),
    /// Bind this instance to its agent's key, once
    Enrol {
        /// Read the launch ticket from this file, as the launcher wrote it
        #[arg(long, value_name = "FILE", required_unless_present = "ticket_from_metadata")]
        ticket: Option<PathBuf>,
        /// Read the launch ticket from the instance's attribute `keymesh-ticket` on Google Cloud
        #[arg(long, conflicts_with = "ticket")]
        ticket_from_metadata: bool,
        #[command(flatten)]
        evidence: EvidenceArgs,
    },
    /// Renew this machine's membership in its fleet, if that is due
    Renew,
    /// Take the nodes and pins from new files, and keep all other settings
    UpdateNodes {
        /// Read this file from `keymesh agent config`, and the pins next to it
        file: PathBuf,
    },
    /// Get a key and pass it to another program
    #[command(subcommand)]
    Key(Key),
    /// Manage volumes that the mesh opens
    #[command(subcommand)]
    Volume(Volume),
    /// Manage the disks that `join --mount` has declared
    #[command(subcommand)]
    Disk(Disk),
    /// Encrypt and measure disk images
    #[command(subcommand)]
    Image(Image),
    /// Have volumes opened while the system boots
    #[command(subcommand)]
    Boot(Boot),
    /// Run the service that answers the passphrase prompts of volumes
    Serve,
    /// Show how long each node takes to respond, and which disks are mounted
    Status,
    /// Check this machine's cloud, network, clock and boot, and say how to fix each fault
    Doctor(Doctor),
    /// Print the script with which a shell completes commands and options
    Completions {
        /// Complete commands in this shell
        shell: Shell,
    },
    /// Print the names that fit the last word, for completion scripts
    #[command(hide = true)]
    Complete { words: Vec<String> },
    /// Write the man pages and completions that packages contain
    #[command(hide = true)]
    Man {
        /// Create the files in this directory
        folder: PathBuf,
    },
}

fn definition() -> clap::Command {
    help::with_help(Cli::command())
}

/// Runs the command line of this process.
pub fn run() -> ExitCode {
    let parsed = definition().try_get_matches().and_then(|matches| Cli::from_arg_matches(&matches));
    let Cli { common, command } = parsed.unwrap_or_else(|error| GUESSES.exit(definition(), &error));
    let json = common.json;
    let done = match command {
        Command::Join(how) => join::run(&common, how),
        Command::Identity(command) => identity::run(&common, command),
        Command::Enrol { ticket, evidence, .. } => identity::enrol(&common, ticket.as_deref(), &evidence),
        Command::UpdateNodes { file } => join::update::run(&common, &file),
        Command::Renew => fleet::renew(&common),
        Command::Key(command) => key::run(&common, command),
        Command::Volume(command) => volume::run(&common, command),
        Command::Disk(command) => disk::run(&common, command),
        Command::Image(command) => image::run(&common, command),
        Command::Boot(command) => boot::run(&common, command),
        Command::Serve => serve::run(&common),
        Command::Doctor(how) => doctor::run(&common, how),
        Command::Status => status::run(&common),
        Command::Completions { shell } => manual::completions(&definition(), shell),
        Command::Complete { words } => manual::complete(definition(), &words),
        Command::Man { folder } => manual::write(&definition(), &folder),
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
            if json && !failure.is_of_argument {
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
        definition().debug_assert();
    }

    #[test]
    fn every_page_has_examples_that_are_accepted() {
        let mut commands = vec![definition()];
        while let Some(command) = commands.pop() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let examples: Vec<&str> = help.lines().filter(|line| line.starts_with("  keymesh-agent ")).collect();
            assert!(command.has_subcommands() || !examples.is_empty(), "{} has no example", command.get_name());
            for example in examples {
                // The parser looks users up, and only root exists on every machine.
                let example = example.replace("--user postgres", "--user root");
                let words = example.split_whitespace().take_while(|word| !["|", ">", "#"].contains(word));
                assert!(Cli::try_parse_from(words).is_ok(), "{example}");
            }
            commands.extend(command.get_subcommands().filter(|inner| !inner.is_hide_set()).cloned());
        }
    }

    #[test]
    fn guesses_lead_to_commands_that_exist() {
        let program = definition();
        for (guesses, meaning) in GUESSES.meanings {
            let path = meaning.split(" --").next().filter(|path| !path.starts_with("--"));
            assert!(path.is_none_or(|path| keymesh_manual::help::find(&program, path).is_some()), "{meaning}");
            for guess in guesses.split(", ") {
                assert!(keymesh_manual::help::find(&program, guess).is_none(), "{guess} exists");
            }
        }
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
