//! `keymesh keyring`: manages groups of keys with one custody class. A keyring never changes its namespace.

pub mod defaults;
mod rotate;

use clap::{Args, Subcommand, ValueEnum};
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::report::generations::Members;
use keymesh_admin::report::keyrings::{KeyCounts, KeyringList, KeyringReport};
use keymesh_admin::report::outcome::{ChangeOutcome, SentReport};
use keymesh_admin::session::change_set::{BaseState as _, ChangeSet};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::{self, principal_names};
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::session::{generation, root_lookup, sealing};
use keymesh_admin::text::names::keyring_path;
use keymesh_admin::text::natural_order::natural_key;
use keymesh_admin::text::time::parse_span;
use keymesh_admin::text::view::Detail;
use keymesh_admin::text::words::class_word;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, CustodyClass, GenerationRef, NewKeyring, keyring_id};
use keymesh_wire::ids::{KeyringId, NamespaceId, Nonce, RootId};
use keymesh_wire::limits;
use keymesh_wire::time::Millis;
use serde_json::json;

use super::key::expire;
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
    Rotate(rotate::Rotate),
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
        end: expire::End,
    },
    /// List keyrings
    #[command(after_help = "Example:\n  keymesh keyring list --tenant acme")]
    List,
}

/// A keyring.
#[derive(Debug, Args)]
pub struct Target {
    /// The keyring, by path or id
    keyring: String,
}

/// A keyring to create.
#[derive(Debug, Args)]
pub struct Create {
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

/// The custody class of a keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Class {
    /// Opened by a quorum once per lease.
    Leased,
    /// Opened by a quorum for each release.
    Quorum,
}

const DEFAULT_LEASE: Millis = Millis::seconds(600);

/// Returns the outcome of `keymesh keyring create`. `lease` is its duration; `None` in a quorum keyring. `is_chosen` is true
/// if the tenant has other live roots.
fn created(
    sent: SentReport,
    keyring: KeyringId,
    path: &str,
    class: &str,
    lease: Option<Millis>,
    root: RootId,
    is_chosen: bool,
) -> ChangeOutcome {
    let words = match lease {
        Some(lease) => format!("leased for {lease} at a time"),
        None => "opened by quorum for each release".to_owned(),
    };
    let guard = if is_chosen { format!("; guarded by {root}") } else { String::new() };
    let facts = json!({"keyring": keyring, "path": path, "class": class, "lease_ms": lease, "root": root});
    ChangeOutcome::new(sent, format!("keyring {path} is {keyring}; {words}{guard}")).facts(facts)
}

/// Returns the outcome of `keymesh keyring renew`.
fn renewed(sent: SentReport, path: &str, GenerationRef { keyring, number, opened }: GenerationRef) -> ChangeOutcome {
    let next = "lessees attest it automatically, and new versions are then sealed to it";
    ChangeOutcome::new(sent, format!("keyring {path} has generation {number}; {next}"))
        .facts(json!({"keyring": keyring, "generation": number, "opened": opened}))
}

pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create(create) => begin(env, &create),
        Command::Show(target) => partial_tenant::with(env, NodeSelection::All, |part| show(env, &target.keyring, part)),
        Command::Renew(target) => renew(env, &target.keyring),
        Command::Rotate(rotate) => rotate::run(env, &rotate),
        Command::Expire { keyring, end } => expire::keyring(env, &keyring, end),
        Command::List => partial_tenant::with(env, NodeSelection::All, |part| list(env, part)),
    }
}

fn begin(env: &Env, create: &Create) -> Result<Output, AdminError> {
    if create.class == Class::Quorum && create.lease.is_some() {
        return Err(AdminError::usage("--lease is for leased keyrings; keys of a quorum keyring are never leased")
            .hint("add --class leased, if nodes may read its keys"));
    }
    if create.lease.is_some_and(|lease| !(limits::LEASE_MIN_MS..=limits::LEASE_MAX_MS).contains(&lease.0)) {
        return Err(AdminError::new(ErrorKind::Statement, "--lease has to be 1 second to 1 day"));
    }
    let whole = defaults::keyring_path(&create.path);
    let (path, name) = names::new_path(&whole)?;
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let (namespace, root) = place_new(env, &mut changes, path, create.root.as_deref())?;
    let tenant = changes.held.tenant();
    let is_chosen = tenant.live_roots().count() > 1;
    let twins = tenant.keyrings.iter().filter(|(_, ring)| ring.namespace == namespace && ring.names.contains(&name));
    names::ensure_free("keyring", &whole, twins.map(|(id, _)| id))?;
    let nonce = Nonce::from_bytes(keymesh_client::system::random_bytes());
    let id = keyring_id(&changes.document(), &changes.signer.principal(), &nonce);
    let class = match create.class {
        Class::Leased => {
            let (generation, capsule) = sealing::generation(env, changes.held.confirmed_tenant(env)?, root, id, 1)?;
            changes.add_ciphertext(capsule);
            CustodyClass::Leased { generation, lease: create.lease.unwrap_or(DEFAULT_LEASE) }
        }
        Class::Quorum => CustodyClass::Quorum,
    };
    changes.add(env, &Body::CreateKeyring(NewKeyring { nonce, namespace, name, root, class: class.clone() }))?;
    let sent = changes.send(env, NodeSelection::First)?.report();
    let lease = match &class {
        CustodyClass::Leased { lease, .. } => Some(*lease),
        CustodyClass::Quorum => None,
    };
    Ok(created(sent, id, &whole, class_word(&class), lease, root, is_chosen).into())
}

/// Like [`place`], and adds the namespace to `changes` if [`defaults`] permit that.
fn place_new(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    namespace: &str,
    root: Option<&str>,
) -> Result<(NamespaceId, RootId), AdminError> {
    if !defaults::is_created(&changes.held, namespace) {
        return place(env, &mut changes.held, namespace, root);
    }
    let ((), root) = with_root(env, &mut changes.held, root, |_| Ok(()))?;
    Ok((defaults::add_namespaces(env, changes, namespace)?, root))
}

/// Returns the namespace and the root of a new keyring. Custodians that could open the root have to agree on it.
pub fn place(
    env: &Env,
    part: &mut PartialTenant,
    namespace: &str,
    root: Option<&str>,
) -> Result<(NamespaceId, RootId), AdminError> {
    with_root(env, part, root, |tenant| names::namespace_at(tenant, namespace))
}

/// Returns what `find` finds, and the root of a new keyring. Custodians that could open the root have to agree on both.
fn with_root<T: PartialEq>(
    env: &Env,
    part: &mut PartialTenant,
    root: Option<&str>,
    find: impl Fn(&TenantState) -> Result<T, AdminError>,
) -> Result<(T, RootId), AdminError> {
    let names = principal_names(env, part.tenant());
    let place = |tenant: &TenantState| {
        let found = find(tenant)?;
        let root = match root {
            Some(root) => root_lookup::by_id(tenant, root, &names)?,
            None => root_lookup::for_new_keyring(tenant, &names)?,
        };
        if let Some(next) = root.replaced_by {
            return Err(AdminError::usage(format!("root {} was replaced by {next}", root.id)).hint("use that one"));
        }
        Ok::<_, AdminError>((found, root.id))
    };
    let found = place(part.tenant())?;
    part.agree_on_root(found.1, |tenant| place(tenant).is_ok_and(|other| other == found))?;
    Ok(found)
}

fn renew(env: &Env, text: &str) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let opened = generation::renew(env, &mut changes, text)?;
    let sent = changes.send(env, NodeSelection::First)?.report();
    Ok(renewed(sent, text, opened).into())
}

fn counts(env: &Env, part: &mut PartialTenant) -> Result<KeyCounts, AdminError> {
    Ok(KeyCounts { usage: part.usage()?, members: Members::of_mesh(env) })
}

fn show(env: &Env, text: &str, mut part: PartialTenant) -> Result<Output, AdminError> {
    let id = names::keyring(part.tenant(), text)?;
    let (counts, tenant) = (counts(env, &mut part)?, part.tenant());
    let Some(keyring) = tenant.keyrings.get(&id) else { unreachable!("a keyring that was found is there") };
    let report = KeyringReport::of(tenant, (&id, keyring), &counts, &principal_names(env, tenant));
    Ok(Output::of(&report, Detail::Summary))
}

fn list(env: &Env, mut part: PartialTenant) -> Result<Output, AdminError> {
    let (counts, tenant) = (counts(env, &mut part)?, part.tenant());
    let names = principal_names(env, tenant);
    let mut keyrings: Vec<_> = tenant.keyrings.iter().collect();
    keyrings.sort_by_cached_key(|(id, _)| (natural_key(keyring_path(tenant, id)), **id));
    let keyrings = keyrings.into_iter().map(|(id, keyring)| KeyringReport::of(tenant, (id, keyring), &counts, &names));
    Ok(Output::of(&KeyringList { keyrings: keyrings.collect() }, Detail::Summary))
}

#[cfg(test)]
mod tests {
    use keymesh_admin::report::outcome::StatementStatus;
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn changes_of_keyrings() {
        let keyring = KeyringId::from_bytes([3; 32]);
        let created = |path, class, lease, is_chosen| {
            let sent = sent("create-keyring", StatementStatus::Effective);
            created(sent, keyring, path, class, lease, RootId::from_bytes([2; 32]), is_chosen)
        };
        assert_matches("keyring-create", &created("payments/disks", "leased", Some(Millis::seconds(60)), false));
        assert_matches("keyring-create-quorum", &created("payments/vault", "quorum", None, true));
        let generation = GenerationRef { keyring, number: 2, opened: Some(StatementId::from_bytes([5; 32])) };
        let sent = sent("open-generation", StatementStatus::Effective);
        assert_matches("keyring-renew", &renewed(sent, "payments/disks", generation));
    }
}
