//! Entry point and command line.

mod import_vault;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, Parser, Subcommand};
use keymesh_client::known_history::Fingerprint;
use keymesh_gateway::config::{self, Config, LogLevel};
use keymesh_gateway::gateway::{self, GatewayError};
use keymesh_gateway::{swap, wiping};
use keymesh_manual::guesses::Guesses;
use keymesh_manual::{Shell, version};
use keymesh_wire::suite::LEVEL;

#[global_allocator]
static ALLOCATOR: wiping::Wiping = wiping::Wiping;

const STATUSES: &str = "\
Exit status:
  0  done
  2  the configuration, or a file that it names, cannot be used
  4  custodians do not serve this gateway
  5  any other error

Examples:
  keymesh-gateway check
  keymesh-gateway --config /etc/keymesh/gateway.toml

The gateway runs until it receives SIGTERM or SIGINT.";

const GUESSES: Guesses = Guesses {
    meanings: &[
        ("status, health, test, validate, verify", "check"),
        ("run, start, serve", "--config FILE"),
        ("import, migrate, copy", "import-vault"),
        ("version", "--version"),
    ],
    destructive: &[],
};

/// The text of `keymesh-gateway --version`.
static VERSION: LazyLock<String> =
    LazyLock::new(|| version::long(&[("level", u64::from(LEVEL.0)), ("configuration", u64::from(config::VERSION))]));

/// Serve clients of Kubernetes KMS, KMIP, Vault, Tang and AWS XKS with keys from a keymesh
#[derive(Debug, Parser)]
#[command(name = "keymesh-gateway", version = version::short(), long_version = VERSION.as_str(), after_help = STATUSES)]
struct Cli {
    /// Read this configuration file
    #[arg(long, global = true, value_name = "FILE", default_value = config::PATH)]
    config: PathBuf,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check the configuration, and whether custodians serve this gateway
    #[command(after_help = "Example:\n  keymesh-gateway check --config /etc/keymesh/gateway.toml")]
    Check,
    /// Accept a history of the tenant that contradicts the admins or roots that this gateway remembers
    #[command(after_help = "\
Example:
  keymesh-gateway confirm --fingerprint 51f0-9c2e-77ab-03d4-e816-4b5a-c09f-2d31

Ask two admins for the fingerprint; `keymesh tenant confirm` shows it to them. The gateway then forgets what it knew, and
seals new keys to the roots of that history.")]
    Confirm {
        /// Accept the history that the nodes show, if it has this fingerprint
        #[arg(long)]
        fingerprint: Fingerprint,
    },
    /// Copy secrets or transit keys from a Vault server to a gateway, and compare them
    #[command(after_help = import_vault::HELP)]
    ImportVault(Box<import_vault::ImportVault>),
    /// Print the script with which a shell completes commands and options
    #[command(after_help = "Example:\n  source <(keymesh-gateway completions bash)")]
    Completions {
        /// Complete commands in this shell
        shell: Shell,
    },
    /// Open the agent's sealed key for the service, which cannot use the TPM
    #[command(hide = true)]
    Unseal,
    /// Write the man pages and completions that packages contain
    #[command(hide = true)]
    Man {
        /// Create the files in this directory
        folder: PathBuf,
    },
}

fn main() -> ExitCode {
    let Cli { config, command } = Cli::try_parse().unwrap_or_else(|error| GUESSES.exit(Cli::command(), &error));
    if matches!(command, None | Some(Command::ImportVault(_)))
        && let Err(error) = swap::prevent()
    {
        return fail(2, &error);
    }
    let (is_check, fingerprint) = match command {
        Some(Command::Completions { shell }) => return print(&keymesh_manual::completions(&Cli::command(), shell)),
        Some(Command::Man { folder }) => {
            return match keymesh_manual::write(&Cli::command(), &folder) {
                Ok(pages) => print(&format!("wrote {pages} man pages to {}\n", folder.display())),
                Err(error) => fail(5, &error),
            };
        }
        Some(Command::ImportVault(import)) => return import.run(),
        Some(Command::Unseal) => {
            let _ = keymesh_wire::hardening::harden();
            return match Config::read(&config) {
                Ok(config) => {
                    keymesh_gateway::unseal::run(&config).map_or_else(|error| fail(2, &error), |()| ExitCode::SUCCESS)
                }
                Err(error) => fail(2, &error),
            };
        }
        Some(Command::Check) => (true, None),
        Some(Command::Confirm { fingerprint }) => (true, Some(fingerprint)),
        None => (false, None),
    };
    let hardening = keymesh_wire::hardening::harden();
    let config = match Config::read(&config) {
        Ok(config) => config,
        Err(error) => return fail(2, &error),
    };
    start_log(log_level(config.log, is_check));
    if hardening.is_complete() {
        tracing::debug!("{hardening}");
    } else {
        tracing::warn!("this process is not fully protected: {hardening}");
    }
    // A reader such as `head` may close the pipe early.
    let show = |summary: String| drop(writeln!(io::stdout(), "{summary}"));
    let done = match fingerprint {
        Some(fingerprint) => gateway::confirm(&config, fingerprint).map(show),
        None if is_check => gateway::check(&config).map(show),
        None => gateway::run(&config, hardening.open_files.unwrap_or(1024)),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ GatewayError::NotServed(_)) => fail(4, &error),
        Err(error) => fail(if error.is_configuration() { 2 } else { 5 }, &error),
    }
}

fn print(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => fail(5, &error),
        Ok(()) | Err(_) => ExitCode::SUCCESS,
    }
}

fn fail(status: u8, error: &dyn std::fmt::Display) -> ExitCode {
    // If standard error is closed, the status still reports the failure.
    let _ = writeln!(io::stderr(), "error: {error}");
    ExitCode::from(status)
}

fn log_level(configured: LogLevel, is_check: bool) -> tracing::Level {
    match configured {
        LogLevel::Error => tracing::Level::ERROR,
        LogLevel::Warn => tracing::Level::WARN,
        // A check works in a temporary directory, so events such as a new certificate say nothing about the gateway.
        LogLevel::Info if is_check => tracing::Level::WARN,
        LogLevel::Info => tracing::Level::INFO,
        LogLevel::Debug => tracing::Level::DEBUG,
        LogLevel::Trace => tracing::Level::TRACE,
    }
}

fn start_log(level: tracing::Level) {
    tracing_subscriber::fmt().with_max_level(level).with_writer(io::stderr).with_ansi(false).init();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_of_the_command_line_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_check_logs_no_events_of_its_temporary_directory() {
        assert_eq!(log_level(LogLevel::default(), true), tracing::Level::WARN);
        assert_eq!(log_level(LogLevel::default(), false), tracing::Level::INFO);
    }
}
