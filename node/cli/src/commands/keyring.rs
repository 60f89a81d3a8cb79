//! `keymesh keyring`: manages groups of keys with one custody class. A keyring never changes its namespace.

use clap::{Args, Subcommand, ValueEnum};
use keymesh_admin::error::AdminError;
use keymesh_admin::key::expire;
use keymesh_admin::keyring;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_age;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use super::key::End;
use crate::input::confirm::apply;
use crate::output::Output;

/// Manage keyrings.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a keyring; its custody class cannot be changed later
    #[command(after_help = "\
Examples:
  keymesh keyring create payments/vault
  keymesh keyring create payments/volumes --class leased --lease 60s --as ann.key

quorum: no node ever sees a key; custodians open each version directly to the agent.
leased: a node releases keys alone while its lease lasts, which is faster and survives a partition, but it can read them.

A name alone is in the namespace `default`. The command creates that one, and a tenant's first namespace, if it is missing.

With several live roots, the new keyring uses the root of the tenant's existing keyrings; --root selects another one.")]
    Create(Create),
    /// Show a keyring with its generations and the readers of each
    #[command(after_help = "Example:\n  keymesh keyring show payments/volumes")]
    Show(Target),
    /// Open a new generation of a leased keyring
    #[command(after_help = "\
Example:
  keymesh keyring renew payments/volumes --as ann.key

New versions are sealed to it once a lessee has attested it; existing versions do not change. After a reader was
expelled, `keymesh key rotate --due` opens new generations automatically.")]
    Renew(Target),
    /// Open a new generation in every leased keyring whose newest one is too old
    #[command(after_help = "\
Examples:
  keymesh keyring rotate --older-than 365d --dry-run
  keymesh keyring rotate --older-than 365d --namespace payments --as ann.key

Existing versions of keys do not change; `keymesh key rotate --older-than` adds new ones. You can interrupt and repeat the
command.")]
    Rotate(Rotate),
    /// Stop releasing the keys of a keyring from a given time on
    #[command(after_help = "\
Examples:
  keymesh keyring expire payments/volumes --on 2027-06-30 --as ann.key
  keymesh keyring expire payments/volumes --never

An earlier end applies at once. A later one, or none, needs endorsements. Machines that have a key keep it.")]
    Expire {
        /// The keyring, by path or id
        keyring: String,
        #[command(flatten)]
        end: End,
    },
    /// List keyrings
    #[command(after_help = "Example:\n  keymesh keyring list --tenant acme")]
    List,
}

/// A keyring.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The keyring, by path or id
    keyring: String,
}

/// A keyring to create.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Namespace and name, such as payments/volumes
    path: String,
    /// Select the custody class of its keys
    #[arg(long, default_value = "quorum")]
    class: Class,
    /// Set the duration of a lease, for a leased keyring; revocations take at most this long [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    lease: Option<Millis>,
    /// Select the root that guards it permanently, by id; see `keymesh root status` [default: the only live root, or
    /// the one that guards the tenant's other keyrings]
    #[arg(long, value_name = "ID")]
    root: Option<String>,
}

/// The keyrings to rotate.
#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// Rotate keyrings whose newest generation is older than this, such as 365d
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    older_than: Millis,
    /// Rotate only keyrings in or below this namespace, by path or id
    #[arg(long, value_name = "PATH|ID")]
    namespace: Option<String>,
    /// Show what would be done, without doing it
    #[arg(long)]
    dry_run: bool,
}

/// The custody class of a keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Class {
    /// Opened by a quorum once per lease.
    Leased,
    /// Opened by a quorum for each release.
    Quorum,
}

const DEFAULT_LEASE: Millis = Millis::seconds(600);

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create(Create { class: Class::Quorum, lease: Some(_), .. }) => {
            Err(AdminError::usage("--lease is for leased keyrings; keys of a quorum keyring are never leased")
                .hint("add --class leased, if nodes may read its keys"))
        }
        Command::Create(Create { path, class, lease, root }) => {
            let lease = (class == Class::Leased).then(|| lease.unwrap_or(DEFAULT_LEASE));
            apply(env, keyring::create(env, &path, lease, root.as_deref())?)
        }
        Command::Show(target) => Ok(Output::summary(&keyring::show(env, &target.keyring)?)),
        Command::Renew(target) => apply(env, keyring::renew(env, &target.keyring)?),
        Command::Rotate(Rotate { older_than, namespace, dry_run: true }) => {
            Ok(Output::summary(&keyring::rotate::dry_run(env, older_than, namespace.as_deref())?))
        }
        Command::Rotate(Rotate { older_than, namespace, dry_run: false }) => {
            apply(env, keyring::rotate::older_than(env, older_than, namespace.as_deref())?)
        }
        Command::Expire { keyring, end } => apply(env, expire::keyring(env, &keyring, end.time(env)?)?),
        Command::List => Ok(Output::summary(&keyring::list(env)?)),
    }
}
