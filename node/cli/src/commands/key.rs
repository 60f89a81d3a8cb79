//! `keymesh key`: creates keys and new versions, changes their states, and lists them.

mod assign;
mod lend;
mod max_age;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::key::deleted::Selection;
use keymesh_admin::key::rotate::Which;
use keymesh_admin::session::clock;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::generation::Caution;
use keymesh_admin::session::sealing::{KeyBytes, Material};
use keymesh_admin::text::time::parse_age;
use keymesh_admin::{key, lift};
use keymesh_wire::body::KeyState;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::time::{Millis, WallTime};

use crate::input::confirm::{Consent, apply};
use crate::input::key_bytes;
use crate::input::key_material::{self, Encoding};
use crate::input::paging::PageArgs;
use crate::output::Output;

/// Manage keys.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a key with its first version
    #[command(after_help = "\
Examples:
  keymesh key create web-1                        # in the keyring default/keys
  keymesh key create payments/volumes/web-1 --as ann.key

In a tenant without keyrings, the command creates the keyring, of class quorum: no node can read its keys.")]
    Create {
        /// Keyring and name, such as payments/volumes/web-1; the keyring may be given by id: ring_51f0…/web-1
        path: String,
        /// Generate a data key of this length, in bytes
        #[arg(long, default_value = "32", value_parser = key_bytes::parser())]
        bytes: KeyBytes,
        /// Seal to an unattested generation if there is no attested one
        #[arg(long)]
        unattested: bool,
    },
    /// Create a key from material that you have
    #[command(after_help = "\
Examples:
  keymesh key import payments/volumes/web-1 --from web-1.hex --as ann.key
  openssl rand 32 | keymesh key import payments/volumes/web-1 --from - --as ann.key

The key has 32 or 64 bytes, as raw bytes, hex or base64. It is encrypted on this machine, before a node receives it. Delete the
file afterwards. To add a version to an existing key, use `keymesh key rotate KEY --import FILE`.")]
    Import {
        /// Keyring and name, such as payments/volumes/web-1; the keyring may be given by id: ring_51f0…/web-1
        path: String,
        /// Read the key from this file, or from standard input
        #[arg(long, value_name = "FILE|-")]
        from: PathBuf,
        /// Set the encoding of the file, if it is ambiguous
        #[arg(long)]
        encoding: Option<Encoding>,
        /// Seal to an unattested generation if there is no attested one
        #[arg(long)]
        unattested: bool,
    },
    /// Add a version; releases then return it instead of older ones
    #[command(after_help = "\
Examples:
  keymesh key rotate payments/volumes/web-1 --as ann.key
  keymesh key rotate payments/volumes/web-1 --import web-1.hex --as ann.key
  keymesh key rotate --due --dry-run
  keymesh key rotate --due --namespace payments --as ann.key
  keymesh key rotate --older-than 90d --as ann.key

--due rotates every key that has reached its maximum age (`keymesh key max-age`), and every key that an expelled node or
person could read: a node that was displaced, left the mesh or lost the right to lease, or an admin who was removed. If
necessary, it first opens a new generation and waits until a lessee has attested it. You can interrupt and repeat it. It only
lists imported keys, keys that clients of gateways stored, and keys of Tang clients whose root was replaced.

Old versions remain, and volumes and services keep using theirs. A service changes to the new one after `keymesh-agent key switch`
on its machine. A machine that has never read the key gets the new version.")]
    Rotate(Rotate),
    /// Propose a maximum age of keys; reports, metrics and `keymesh status` name keys that reach it
    #[command(after_help = "\
Examples:
  keymesh key max-age 90d --scope payments --as ann.key
  keymesh key max-age none --scope payments

Of several scopes around a key, the lowest age counts. Nodes cannot create versions, so rotate old keys regularly:
keymesh key rotate --due --as ann.key")]
    MaxAge(max_age::Limit),
    /// Propose another machine as the owner of a key
    Assign(assign::Assignment),
    /// Propose that another machine gets a key for a limited time, as in a drill
    Lend(lend::Lending),
    /// Stop releasing a key from a given time on
    #[command(after_help = "\
Examples:
  keymesh key expire payments/volumes/web-1 --on 2027-06-30 --as ann.key
  keymesh key expire payments/volumes/web-1 --never

An earlier end applies at once. A later one, or none, needs endorsements. Machines that have the key keep it, so open volumes
stay open.")]
    Expire {
        /// The key, by path or id
        key: String,
        #[command(flatten)]
        end: End,
    },
    /// Stop releasing a key until it is resumed
    #[command(after_help = "Example:\n  keymesh key suspend payments/volumes/web-1 --as ann.key")]
    Suspend(Ending),
    /// Propose to resume releases of a suspended key, or to bring back one that a client deleted
    #[command(
        alias = "unsuspend",
        after_help = "\
Examples:
  keymesh key resume payments/volumes/web-1 --as ann.key
  keymesh key resume key_3f9a… --as ann.key     # `keymesh key destroy --deleted 0s --dry-run --json` lists deleted keys

A deleted key needs more than half of the admins. If its client has reused the name, the command names a new one."
    )]
    Resume(Target),
    /// Retire a key permanently; its ciphertexts remain
    #[command(after_help = "Example:\n  keymesh key deactivate payments/volumes/web-1 --as ann.key")]
    Deactivate(Ending),
    /// Mark a key as compromised and stop releasing it; only more than half of the admins can undo this
    #[command(after_help = "Example:\n  keymesh key compromised payments/volumes/web-1 --as ann.key")]
    Compromised(Ending),
    /// Propose to erase a key's ciphertexts on all nodes
    #[command(after_help = "\
Examples:
  keymesh key destroy payments/volumes/web-1 --as ann.key
  keymesh key destroy payments/volumes/web-1 --as ann.key --yes     # do not ask
  keymesh key destroy payments/volumes/web-1 --as ann.key --cancel  # until its erasure is final
  keymesh key destroy payments/volumes/web-1 --status               # the nodes that have erased it
  keymesh key destroy payments/volumes/web-1 --key-version ver_5b1e07c9  # one that keeps a replaced root in use
  keymesh key destroy --orphaned 90d --dry-run                      # the keys of machines that are gone
  keymesh key destroy --deleted 7d --as ann.key                     # those that clients deleted a week ago or earlier

This needs endorsements. About 25 hours after the last one, nodes erase the ciphertexts and confirm it, and all data encrypted
with the key is lost. An outage delays that.")]
    Destroy {
        /// The key, by path or id
        #[arg(required_unless_present_any = ["orphaned", "deleted"])]
        key: Option<String>,
        /// End only this older version, which keeps a replaced root in use
        #[arg(long, value_name = "VERSION", requires = "key", conflicts_with_all = ["cancel", "status"])]
        key_version: Option<String>,
        /// Destroy the keys whose owners have been ended or revoked for this long, and that no other machine ever received
        #[arg(long, value_name = "TIME", value_parser = parse_age, conflicts_with_all = ["key", "cancel", "status"])]
        orphaned: Option<Millis>,
        /// Destroy the keys that clients of gateways deleted at least this long ago; 0s for all
        #[arg(long, value_name = "TIME", value_parser = parse_age, conflicts_with_all = ["key", "orphaned", "cancel", "status"])]
        deleted: Option<Millis>,
        /// With --deleted: include keys that were deleted through a gateway that is revoked now
        #[arg(long, conflicts_with_all = ["key", "orphaned"])]
        revoked_gateways: bool,
        /// With --orphaned or --deleted: destroy only keys of this keyring
        #[arg(long, value_name = "PATH|ID", conflicts_with = "key")]
        keyring: Option<String>,
        /// With --orphaned or --deleted: only name the keys
        #[arg(long, conflicts_with = "key")]
        dry_run: bool,
        #[command(flatten)]
        consent: Consent,
        /// Propose to cancel the destruction, and the ends of its versions
        #[arg(long)]
        cancel: bool,
        /// Show which nodes confirmed that they erased it, without changing anything
        #[arg(long, conflicts_with_all = ["cancel", "yes"])]
        status: bool,
    },
    /// Give names to keys that someone created after losing the right to create keys
    #[command(after_help = "\
Examples:
  keymesh key adopt --by eve --as ann.key
  keymesh key adopt --by eve --keyring payments/volumes --as ann.key

An admin who is removed on one side of a partition can still create keys on the other. They open by id, but have no name
until an admin adopts them. Versions that the person added to other keys cannot be adopted; `keymesh key rotate` replaces
them.")]
    Adopt(Adopt),
    /// Show which keys of Kubernetes volumes a cluster still needs
    #[command(after_help = "\
Example:
  kubectl get persistentvolumes,volumesnapshotcontents -o json > cluster.json
  keymesh key compare cluster.json

A cluster without snapshots may not know the second kind; then leave it out. The command changes nothing.")]
    Compare {
        /// The cluster's volumes and snapshots, as JSON from kubectl
        file: PathBuf,
        /// Name the cluster by its issuer, if the tenant has volumes in several
        #[arg(long, value_name = "NAME")]
        issuer: Option<String>,
    },
    /// Show a key with its versions
    #[command(after_help = "Example:\n  keymesh key show payments/volumes/web-1")]
    Show(Target),
    /// List keys
    #[command(after_help = "\
Examples:
  keymesh key list --tenant acme --keyring payments/volumes
  keymesh key list --limit 100                    # the first hundred by id; the output shows how to continue")]
    List {
        /// List only keys of this keyring, by path or id
        #[arg(long, value_name = "PATH|ID")]
        keyring: Option<String>,
        #[command(flatten)]
        paging: PageArgs,
    },
}

/// Rotate keys.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("several").args(["due", "older_than"]))]
pub(crate) struct Rotate {
    /// The key, by path or id
    #[arg(required_unless_present_any = ["due", "older_than"], conflicts_with_all = ["due", "older_than"])]
    key: Option<String>,
    /// Use the material in this file, or from standard input, instead of generating it
    #[arg(long, value_name = "FILE|-", conflicts_with_all = ["bytes", "due", "older_than"])]
    import: Option<PathBuf>,
    /// With --import: set the encoding of the file, if it is ambiguous
    #[arg(long, requires = "import")]
    encoding: Option<Encoding>,
    /// Rotate every key that is too old or that an expelled node or person could read
    #[arg(long)]
    due: bool,
    /// Rotate every key whose newest version is older than this, such as 90d
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    older_than: Option<Millis>,
    /// With --due or --older-than: rotate only keys in or below this namespace, by path or id
    #[arg(long, value_name = "PATH|ID", requires = "several", conflicts_with = "key")]
    namespace: Option<String>,
    /// With --due or --older-than: rotate only keys of this keyring, by path or id
    #[arg(long, value_name = "PATH|ID", requires = "several", conflicts_with = "key")]
    keyring: Option<String>,
    /// With --due or --older-than: show what would be done, without doing it
    #[arg(long, requires = "several", conflicts_with = "key")]
    dry_run: bool,
    /// Generate data keys of this length, in bytes [default: each key's present length]
    #[arg(long, value_parser = key_bytes::parser())]
    bytes: Option<KeyBytes>,
    /// Seal to an unattested generation if there is no attested one
    #[arg(long, conflicts_with_all = ["due", "older_than"])]
    unattested: bool,
    #[command(flatten)]
    consent: Consent,
}

/// The keys to adopt.
#[derive(Debug, Args)]
pub(crate) struct Adopt {
    /// Adopt the keys that this person created without the right to do so
    #[arg(long, value_name = "NAME|ID")]
    by: String,
    /// Adopt only keys of this keyring, by path or id
    #[arg(long, value_name = "PATH|ID")]
    keyring: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// The end of a key or keyring.
#[derive(Debug, Clone, Copy, Args)]
#[group(id = "end", required = true, multiple = false)]
pub(crate) struct End {
    /// Release it until this time: a UTC time such as 2027-06-30, or a duration such as 90d
    #[arg(long, value_name = "TIME")]
    on: Option<TimeInput>,
    /// Remove the end
    #[arg(long)]
    never: bool,
}

impl End {
    /// Returns the time, or `None` for no end.
    pub fn time(self, env: &Env) -> Result<Option<WallTime>, AdminError> {
        self.on.map(|on| clock::ahead(env, "--on", on)).transpose()
    }
}

/// A key that already exists.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The key, by path or id
    key: String,
}

/// A key that will no longer be released.
#[derive(Debug, Args)]
pub(crate) struct Ending {
    /// The key, by path or id
    key: String,
    #[command(flatten)]
    consent: Consent,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    let end = |Ending { key, consent }, state| consent.apply(env, key::restrict(env, &key, state)?);
    match command {
        Command::Create { path, bytes, unattested } => {
            apply(env, key::create(env, &path, Material::Generated(bytes), caution(unattested))?)
        }
        Command::Import { path, from, encoding, unattested } => {
            let material = Material::Imported(key_material::read(&from, encoding)?);
            apply(env, key::create(env, &path, material, caution(unattested))?)
        }
        Command::Rotate(Rotate { key: Some(key), import, encoding, bytes, unattested, .. }) => {
            let material = match import {
                Some(from) => Some(Material::Imported(key_material::read(&from, encoding)?)),
                None => bytes.map(Material::Generated),
            };
            apply(env, key::rotate(env, &key, material, caution(unattested))?)
        }
        Command::Rotate(Rotate { older_than, namespace, keyring, dry_run, bytes, consent, .. }) => {
            let which = Which { older_than, namespace, keyring, newest: None };
            match dry_run {
                true => Ok(Output::summary(&key::rotate::dry_run(env, &which)?)),
                false => consent.apply(env, key::rotate::several(env, which, bytes)?),
            }
        }
        Command::Assign(assignment) => assign::run(env, assignment),
        Command::Lend(lending) => lend::run(env, lending),
        Command::MaxAge(limit) => max_age::run(env, &limit),
        Command::Expire { key, end } => apply(env, key::expire::key(env, &key, end.time(env)?)?),
        Command::Show(Target { key }) | Command::Destroy { key: Some(key), status: true, .. } => {
            Ok(Output::summary(&keymesh_admin::disk::show_key(env, &key)?))
        }
        Command::Adopt(Adopt { by, keyring, consent }) => {
            consent.apply(env, key::adopt::by(env, &by, keyring.as_deref())?)
        }
        Command::Suspend(ending) => end(ending, KeyState::Suspended),
        Command::Deactivate(ending) => end(ending, KeyState::Deactivated),
        Command::Compromised(ending) => end(ending, KeyState::Compromised),
        Command::Resume(target) => apply(env, lift::key(env, &target.key)?),
        Command::Destroy { key: Some(key), cancel: true, .. } => apply(env, lift::destruction(env, &key)?),
        Command::Destroy { key: Some(key), key_version: Some(version), consent, .. } => {
            consent.apply(env, key::end_version(env, &key, &version)?)
        }
        Command::Destroy { key: Some(key), consent, .. } => end(Ending { key, consent }, KeyState::Destroyed),
        Command::Destroy { orphaned: Some(age), keyring, dry_run, consent, .. } => match dry_run {
            true => Ok(Output::summary(&key::orphans::find(env, age, keyring.as_deref())?)),
            false => consent.apply(env, key::orphans::destroy(env, age, keyring.as_deref())?),
        },
        Command::Destroy { deleted: Some(age), keyring, revoked_gateways, dry_run, consent, .. } => {
            let selection = Selection { age, keyring: keyring.as_deref(), trusts_revoked_gateways: revoked_gateways };
            match dry_run {
                true => Ok(Output::summary(&key::deleted::find(env, selection)?)),
                false => consent.apply(env, key::deleted::destroy(env, selection)?),
            }
        }
        Command::Destroy { key: None, orphaned: None, deleted: None, .. } => {
            unreachable!("the parser requires one of them")
        }
        Command::Compare { file, issuer } => {
            Ok(Output::summary(&key::compare::with_cluster(env, &file, issuer.as_deref())?))
        }
        Command::List { keyring, paging } => Ok(Output::summary(&key::list(env, keyring.as_deref(), &paging.into())?)),
    }
}

fn caution(unattested: bool) -> Caution {
    if unattested { Caution::Unattested } else { Caution::Attested }
}
