//! `keymesh namespace` and `keymesh rename`: manage namespaces, their quotas, and the names of objects.

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::namespace;
use keymesh_admin::session::env::Env;
use keymesh_wire::name::new_name;
use keymesh_wire::text::trim_copied;

use crate::input::confirm::apply;
use crate::output::Output;

/// Manage namespaces.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a namespace; its parent must exist
    #[command(
        after_help = "Examples:\n  keymesh namespace create payments --tenant acme --as ann.key\n  keymesh namespace create payments/dev"
    )]
    Create {
        /// Path of the namespace, such as payments/dev
        path: String,
    },
    /// Propose a limit on the number of keys in a namespace, including everything below it
    #[command(after_help = "\
Examples:
  keymesh namespace quota payments 1000 --as ann.key
  keymesh namespace quota payments none
  keymesh namespace quota / 100000          # the whole tenant")]
    Quota {
        /// Scope of the limit: `/`, a namespace or a keyring, by path or id
        #[arg(value_name = "SCOPE-PATH")]
        scope: String,
        /// Maximum number of keys, not counting destroyed ones, or `none`
        #[arg(value_parser = quota_value)]
        keys: QuotaValue,
    },
    /// List namespaces
    #[command(after_help = "Example:\n  keymesh namespace list --tenant acme")]
    List,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create { path } => apply(env, namespace::create(env, &path)?),
        Command::Quota { scope, keys: QuotaValue(keys) } => apply(env, namespace::set_quota(env, &scope, keys)?),
        Command::List => Ok(Output::summary(&namespace::list(env)?)),
    }
}

/// A maximum number of keys, or no limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QuotaValue(Option<u64>);

fn quota_value(text: &str) -> Result<QuotaValue, String> {
    match trim_copied(text).to_lowercase().as_str() {
        "none" => Ok(QuotaValue(None)),
        text => text.parse().map(|keys| QuotaValue(Some(keys))).map_err(|_| "write a number, or `none`".to_owned()),
    }
}

/// An object to rename, and its new name.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh rename payments/volumes/web-1 web-primary --as ann.key
  keymesh rename ring_51f0… volumes-b          # resolves an ambiguous name")]
pub(crate) struct Rename {
    /// Namespace, keyring or key, by path or id
    object: String,
    /// New name
    #[arg(value_parser = new_name)]
    name: String,
    /// Rename it even if clients of gateways find it by its name
    #[arg(long)]
    force: bool,
}

/// Renames a namespace, keyring or key.
pub fn rename(env: &Env, rename: &Rename) -> Result<Output, AdminError> {
    apply(env, namespace::rename(env, &rename.object, &rename.name, rename.force)?)
}
