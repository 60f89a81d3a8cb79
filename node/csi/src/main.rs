//! Entry point and command line.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use keymesh_csi::commands::{Report, check, header, move_keys, setup};
use keymesh_csi::config::{self, Config};
use keymesh_csi::failure::{Failure, Kind, Result};
use keymesh_csi::server;
use keymesh_csi::volume::Worker;
use keymesh_gateway::{swap, wiping};
use keymesh_manual::version;
use keymesh_wire::printable::printable;
use tokio::runtime::Runtime;

#[global_allocator]
static ALLOCATOR: wiping::Wiping = wiping::Wiping;

const STATUSES: &str = "\
Without a command, it serves kubelet until it receives SIGTERM. The manual's page is kubernetes-volumes.md.

Exit status:
  0  done
  1  the output names problems
  2  an option, a file or the cluster is not as the command needs it
  5  any other error";

/// Encrypt the volumes of Kubernetes with keys from a keymesh
#[derive(Debug, Parser)]
#[command(name = "keymesh-csi", version = version::short(), after_help = STATUSES)]
struct Cli {
    /// Read this configuration file, which `setup` writes
    #[arg(long, global = true, value_name = "FILE", default_value = config::PATH)]
    config: PathBuf,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write the manifests for the cluster in kubectl's context, with scripts that install and remove them
    #[command(after_help = "\
Example:
  keymesh-csi setup hcloud-volumes --gateway https://gw-1:8200 https://gw-2:8200 --authority gw-1.pem gw-2.pem \\
      --keyring 'prod/volumes/{namespace}' --image registry.example.com/keymesh-csi:VERSION")]
    Setup(Box<setup::Setup>),
    /// Check the set-up of the cluster, or of a worker
    #[command(after_help = "Example:\n  keymesh-csi check --config keymesh-volumes/csi.toml --namespace shop")]
    Check(check::Check),
    /// Store the keys of all volumes under their keyring's present root, after `keymesh root replace`
    #[command(after_help = "\
Example:
  keymesh-csi move-keys --config keymesh-volumes/csi.toml

The keys stay the same, and do not reach this computer. First run `keymesh key rotate --due`.")]
    MoveKeys(move_keys::MoveKeys),
    /// Repair the LUKS header of a volume
    #[command(subcommand)]
    Header(Header),
}

#[derive(Debug, Subcommand)]
enum Header {
    /// Rebuild a destroyed header from the volume's secret, which comes as JSON on standard input
    #[command(after_help = "\
Example:
  keymesh-csi header restore /dev/sdb --keyring prod/volumes/shop --secret csi.hetzner.cloud/4711 < secret.json

It writes only if the secret decrypts data on the disk.")]
    Restore(header::Restore),
}

fn main() -> ExitCode {
    let Cli { config, command } = Cli::parse();
    // A reader such as `head` may close the pipe early.
    match run(&config, command) {
        Ok(Report { lines, has_problems }) => {
            lines.iter().for_each(|line| _ = writeln!(io::stdout(), "{}", printable(line)));
            ExitCode::from(u8::from(has_problems))
        }
        Err(Failure { kind, text }) => {
            let _ = writeln!(io::stderr(), "error: {}", printable(&text));
            ExitCode::from(if kind == Kind::Refused { 2 } else { 5 })
        }
    }
}

fn run(config: &Path, command: Option<Command>) -> Result<Report> {
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let worker = || Worker::new(Config::read(config)?, runtime.handle().clone());
    match command {
        Some(Command::Setup(setup)) => setup.run(),
        Some(Command::Check(check)) => check.run(&worker()?),
        Some(Command::MoveKeys(keys)) => keys.run(&worker()?),
        Some(Command::Header(Header::Restore(restore))) => {
            let _ = keymesh_wire::hardening::harden();
            restore.run()
        }
        None => {
            swap::prevent().map_err(Failure::refused)?;
            tracing_subscriber::fmt()
                .with_max_level(tracing::Level::INFO)
                .with_writer(io::stderr)
                .with_ansi(false)
                .init();
            let hardening = keymesh_wire::hardening::harden();
            if !hardening.is_complete() {
                tracing::warn!("this process is not fully protected: {hardening}");
            }
            let served = runtime.block_on(server::run(Config::read(config)?));
            // A thread may wait for a disk that hangs.
            runtime.shutdown_background();
            served.map(|()| Report::default())
        }
    }
}
