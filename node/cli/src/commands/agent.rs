//! `keymesh agent`: configures agents and revokes their keys.

use std::path::PathBuf;

use clap::Subcommand;
use keymesh_admin::agent;
use keymesh_admin::error::AdminError;
use keymesh_admin::machine::{replace, revoke};
use keymesh_admin::session::env::Env;
use keymesh_wire::ids::PrincipalId;

use crate::input::confirm::{Consent, apply};
use crate::output::Output;

/// Manage agents.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write the configuration that agents of the tenant need
    #[command(
        after_help = "Example:\n  keymesh agent config --tenant acme --out agent.toml --key payments/volumes/web-1"
    )]
    Config {
        /// Write the configuration to this file
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Use the metadata service at this address instead of the usual one
        #[arg(long, value_name = "IP:PORT")]
        metadata: Option<String>,
        /// Let agents name this key by its path instead of its id; repeatable
        #[arg(long = "key", value_name = "PATH|ID")]
        keys: Vec<String>,
    },
    /// Revoke an agent's key, whatever instance uses it, until the revocation is lifted
    #[command(
        hide = true,
        after_help = "Example:\n  keymesh agent revoke who_51f0a2c4 --reason \"key copied\" --as ann.key"
    )]
    Revoke {
        /// The agent: its id, a prefix of it as in `keymesh instance list`, or its key file
        agent: String,
        /// Record this reason, for operators
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Propose that a new agent takes the place of a machine's earlier one, and gets all its keys
    #[command(after_help = "\
Examples:
  keymesh agent replace db-1 --with who_51f0a2c451f0a2c451f0a2c451f0a2c451f0a2c451f0a2c451f0a2c451f0a2c4
  keymesh agent replace db-1 --as ann.key

Without --with, the earlier agent has to be revoked, and the new one needs a ticket. Only tenants with several endorsements need that,
and `keymesh machine add --replace` includes it.")]
    Replace {
        /// The machine, by name or id
        machine: String,
        /// Change to this sealed key, which `keymesh-agent identity seal` printed on the running machine
        #[arg(long = "with", value_name = "AGENT")]
        successor: Option<PrincipalId>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Config { out, metadata, keys } => {
            Ok(Output::summary(&agent::configure(env, &out, metadata.as_deref(), &keys)?))
        }
        Command::Replace { machine, successor: None, .. } => apply(env, replace::agents(env, &machine)?),
        Command::Replace { machine, successor: Some(successor), consent } => {
            consent.apply(env, replace::with_successor(env, &machine, successor)?)
        }
        Command::Revoke { agent, reason, consent } => {
            consent.apply(env, revoke::agent(env, &agent, &reason)?.and_then(|env, revoked| Ok(revoked.checked(env))))
        }
    }
}
