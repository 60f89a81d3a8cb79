//! `keymesh key`: creates keys and new versions, changes their states, and lists them.
//!
//! Key material is generated or imported, and sealed, here and never shown. It is released only to agents that a policy
//! permits.

pub mod adopt;
pub mod expire;
mod left_out;
pub mod max_age;
pub mod of_clients;
pub mod rotate;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::generations::Members;
use keymesh_admin::report::keys::{DuplicateKeys, KeyList, KeyReport};
use keymesh_admin::report::outcome::{ChangeOutcome, SentReport};
use keymesh_admin::session::change_set::{BaseState, ChangeSet};
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::generation::{self, Caution, Recipient};
use keymesh_admin::session::key_lengths;
use keymesh_admin::session::names::{self, principal_names};
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::session::sealing::{self, KeyBytes, Material};
use keymesh_admin::text::names::{key_path, keyring_path};
use keymesh_admin::text::natural_order::natural_key;
use keymesh_admin::text::time::{moment, parse_age};
use keymesh_admin::text::view::Detail;
use keymesh_admin::text::words::{class_word, state_word};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{DESTROY_DELAY, Key, Keyring};
use keymesh_wire::body::{
    Body, CustodyClass, GenerationRef, KeyOrigin, KeyState, KeyStateChange, NewKey, NewVersion, WrappedVersion, key_id,
};
use keymesh_wire::entries::KeyQuery;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, Nonce, StatementId, VersionId};
use keymesh_wire::time::{Millis, WallTime};
use rotate::Which;
use serde_json::json;

use crate::commands::impact;
use crate::commands::keyring::defaults::{self, KeyringOfKey};
use crate::commands::revocation::lift;
use crate::input::confirm::Consent;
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

Old versions remain, and volumes keep using theirs. But a program that uses a key as a password gets the new version, unless
it names one: keymesh-agent key get KEY --key-version VERSION")]
    Rotate(Rotate),
    /// Propose a maximum age of keys; reports, metrics and `keymesh status` name keys that reach it
    #[command(after_help = "\
Examples:
  keymesh key max-age 90d --scope payments --as ann.key
  keymesh key max-age none --scope payments

Of several scopes around a key, the lowest age counts. Nodes cannot create versions, so rotate old keys regularly:
keymesh key rotate --due --as ann.key")]
    MaxAge(max_age::Limit),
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
        end: expire::End,
    },
    /// Stop releasing a key until it is resumed
    #[command(after_help = "Example:\n  keymesh key suspend payments/volumes/web-1 --as ann.key")]
    Suspend(Ending),
    /// Propose to resume releases of a suspended key
    #[command(alias = "unsuspend", after_help = "Example:\n  keymesh key resume payments/volumes/web-1 --as ann.key")]
    Resume(Target),
    /// Retire a key permanently; its ciphertexts remain
    #[command(after_help = "Example:\n  keymesh key deactivate payments/volumes/web-1 --as ann.key")]
    Deactivate(Ending),
    /// Mark a key as compromised and stop releasing it permanently
    #[command(after_help = "Example:\n  keymesh key compromised payments/volumes/web-1 --as ann.key")]
    Compromised(Ending),
    /// Propose to erase a key's ciphertexts on all nodes
    #[command(after_help = "\
Examples:
  keymesh key destroy payments/volumes/web-1 --as ann.key
  keymesh key destroy payments/volumes/web-1 --as ann.key --yes     # do not ask
  keymesh key destroy payments/volumes/web-1 --as ann.key --cancel  # until an hour before it is erased
  keymesh key destroy payments/volumes/web-1 --status               # the nodes that have erased it

This needs endorsements. A day after the last one, nodes erase the ciphertexts and confirm it, and all data encrypted with
the key is lost.")]
    Destroy {
        #[command(flatten)]
        ending: Ending,
        /// Propose to cancel the destruction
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
    Adopt(adopt::Adopt),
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
pub struct Rotate {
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

/// A key that already exists.
#[derive(Debug, Args)]
pub struct Target {
    /// The key, by path or id
    key: String,
}

/// A key that will no longer be released.
#[derive(Debug, Args)]
pub struct Ending {
    /// The key, by path or id
    key: String,
    #[command(flatten)]
    consent: Consent,
}

/// Returns the outcome of `keymesh key create`. `class` is that of the keyring.
fn created(
    sent: SentReport,
    tenant: &TenantState,
    (keyring, class): (KeyringId, Option<&str>),
    path: &str,
    (key, version): (KeyId, VersionId),
) -> ChangeOutcome {
    ChangeOutcome::new(sent, format!("key {path} is {key}, version {version}")).facts(json!({
        "key": key,
        "path": path,
        "version": version,
        "keyring": keyring,
        "class": class,
        "tenant": tenant.tenant,
        "mesh": tenant.mesh,
    }))
}

/// Returns the outcome of `keymesh key rotate` for one key, which has this number of versions now.
fn rotated(sent: SentReport, path: &str, (key, version): (KeyId, VersionId), versions: usize) -> ChangeOutcome {
    ChangeOutcome::new(sent, format!("key {path} now has version {version}, of {versions}"))
        .facts(json!({"key": key, "version": version, "versions": versions}))
}

/// Returns the outcome of a command that changes the state of a key. Its ciphertexts are `erased` after this time.
fn changed(sent: SentReport, path: &str, key: KeyId, state: KeyState, erased: Option<WallTime>) -> ChangeOutcome {
    let what = format!("key {path} {} {}", sent.verb(), state_word(state));
    let when = match sent.is_effective() {
        true => "its",
        false => "once enough admins have agreed, it is no longer released; its",
    };
    ChangeOutcome::new(sent, what)
        .lines(erased.map(|erased| format!("  {when} ciphertexts are erased after {}", moment(erased))))
        .facts(json!({"key": key, "state": state}))
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create { path, bytes, unattested } => {
            create(env, &path, &Material::Generated(bytes), caution(unattested))
        }
        Command::Import { path, from, encoding, unattested } => {
            let material = Material::Imported(key_material::read(&from, encoding)?);
            create(env, &path, &material, caution(unattested))
        }
        Command::Rotate(Rotate { key: Some(key), import, encoding, bytes, unattested, .. }) => {
            let material = match import {
                Some(from) => Some(Material::Imported(key_material::read(&from, encoding)?)),
                None => bytes.map(Material::Generated),
            };
            rotate(env, &key, material, caution(unattested))
        }
        Command::Rotate(Rotate { older_than, namespace, keyring, dry_run, bytes, consent, .. }) => {
            let which = Which { older_than, namespace, keyring, newest: None };
            if dry_run { rotate::dry_run(env, &which) } else { rotate::several(env, &which, bytes, consent) }
        }
        Command::MaxAge(limit) => max_age::run(env, &limit),
        Command::Expire { key, end } => expire::key(env, &key, end),
        Command::Show(Target { key }) | Command::Destroy { ending: Ending { key, .. }, status: true, .. } => {
            partial_tenant::with(env, NodeSelection::All, |part| show(env, &key, part))
        }
        Command::Adopt(adopt) => adopt::run(env, &adopt),
        Command::Suspend(ending) => end(env, &ending, KeyState::Suspended),
        Command::Deactivate(ending) => end(env, &ending, KeyState::Deactivated),
        Command::Compromised(ending) => end(env, &ending, KeyState::Compromised),
        Command::Resume(target) => lift::key(env, &target.key),
        Command::Destroy { ending, cancel: true, .. } => lift::destruction(env, &ending.key),
        Command::Destroy { ending, cancel: false, .. } => end(env, &ending, KeyState::Destroyed),
        Command::List { keyring, paging } => {
            partial_tenant::with(env, NodeSelection::All, |part| list(env, part, keyring.as_deref(), &paging))
        }
    }
}

/// Seals a new version and adds its ciphertext to the change set.
pub fn wrap<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    place: (KeyringId, Option<GenerationRef>),
    key: KeyId,
    material: &Material,
) -> Result<WrappedVersion, AdminError> {
    let version = VersionId::from_bytes(keymesh_client::system::random_bytes());
    let sealed = sealing::version(env, changes.held.confirmed_tenant(env)?, place, (key, version), material)?;
    let (ciphertext, envelope) = (BlobHash::of(&sealed.ciphertext), sealed.named_envelope());
    changes.add_ciphertext(sealed);
    let generation = place.1.map_or(0, |generation| generation.number);
    let opened = match place.1 {
        Some(generation) => generation.opened,
        // In a quorum keyring, the version names its root if that is not the first one of the keyring.
        None => changes.held.tenant().keyrings.get(&place.0).and_then(Keyring::named_root).map(StatementId::from),
    };
    // Earlier versions reject statements that name the origin.
    let is_named = matches!(material, Material::Imported(_)) && changes.held.tenant().is_at_level_3();
    let origin = is_named.then_some(KeyOrigin::Imported);
    Ok(WrappedVersion { version, generation, ciphertext, opened, origin, envelope })
}

/// Adds a statement that creates a key with its first version.
pub fn add_new<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    (keyring, generation): (KeyringId, Option<GenerationRef>),
    name: String,
    material: &Material,
) -> Result<(KeyId, VersionId), AdminError> {
    let nonce = Nonce::from_bytes(keymesh_client::system::random_bytes());
    let id = key_id(&changes.document(), &changes.signer.principal(), &nonce);
    let version = wrap(env, changes, (keyring, generation), id, material)?;
    let version_id = version.version;
    changes.add(env, &Body::CreateKey(NewKey { nonce, keyring, name, version }))?;
    Ok((id, version_id))
}

/// Returns the time for a new version: now, but later than all existing versions. Releases return the version with the
/// newest time, and the clock that dated the last one may have been ahead.
pub fn after_all_versions(env: &Env, tenant: &TenantState, key: &KeyId) -> WallTime {
    let last = tenant.keys.get(key).and_then(|key| key.newest());
    last.map_or(env.now(), |last| env.now().max(last.time.plus(Millis(1))))
}

fn caution(unattested: bool) -> Caution {
    if unattested { Caution::Unattested } else { Caution::Attested }
}

fn create(env: &Env, path: &str, material: &Material, caution: Caution) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let (ring, name) = match defaults::keyring_of_key(env, &mut changes, path)? {
        (KeyringOfKey::Named(ring), name) => (ring, name),
        (KeyringOfKey::First { keyring, path: ring }, name) => {
            let path = format!("{ring}/{name}");
            let new = add_new(env, &mut changes, (keyring, None), name, material)?;
            let sent = changes.send(env, NodeSelection::First)?;
            let class = Some(class_word(&CustodyClass::Quorum));
            let outcome = created(sent.report(), sent.held.tenant(), (keyring, class), &path, new);
            return Ok(outcome.line(defaults::first_keyring_note(&ring)).into());
        }
    };
    let keyring = names::keyring(changes.held.tenant(), &ring)?;
    let path = &format!("{}/{name}", keyring_path(changes.held.tenant(), &keyring));
    changes.held.load_named(keyring, &name)?;
    let same = |key: &Key| key.has_name(keyring, &name);
    if let Some((known, _)) = changes.held.tenant().keys.iter().find(|(_, key)| same(key)) {
        return Err(AdminError::usage(format!(
            "key {path} exists already: {known}; `keymesh key rotate` adds a version"
        )));
    }
    let (mut changes, Recipient { keyring, generation, .. }) = generation::ready(env, changes, &ring, caution)?;
    let new = add_new(env, &mut changes, (keyring, generation), name, material)?;
    let sent = changes.send(env, NodeSelection::First)?;
    let tenant = sent.held.tenant();
    let class = tenant.keyrings.get(&keyring).map(|keyring| class_word(&keyring.class));
    Ok(created(sent.report(), tenant, (keyring, class), path, new).into())
}

/// Adds a version to one key. Without `material`, generates one of the key's length.
fn rotate(env: &Env, text: &str, material: Option<Material>, caution: Caution) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let id = changes.held.find_key(text)?;
    let known = changes.held.tenant().keys.get(&id).map(|key| (key.keyring, key.state, key.versions.len() + 1));
    let Some((keyring, state, versions)) = known else { unreachable!("a key that was found is there") };
    if state > KeyState::Suspended {
        return Err(AdminError::usage(format!("key {text} is {}", state_word(state))).hint("create a new key instead"));
    }
    of_clients::check_rotation(&mut changes.held, &id)?;
    let previous = changes.held.tenant().keys.get(&id).and_then(|key| key.newest()).map(|old| old.wrapped.version);
    let as_before = || key_lengths::read(env, &changes, &[id]).remove(&id).map(Material::Generated);
    let material = material.or_else(as_before).ok_or_else(|| {
        AdminError::usage(format!("the nodes do not show how long key {text} is"))
            .hint("try again, or pass --bytes 32 or --bytes 64")
    })?;
    let (mut changes, Recipient { generation, .. }) = generation::ready(env, changes, &keyring.to_string(), caution)?;
    let version = wrap(env, &mut changes, (keyring, generation), id, &material)?;
    let version_id = version.version;
    let time = after_all_versions(env, changes.held.tenant(), &id);
    changes.add_at(time, &Body::AddVersion(NewVersion { key: id, keyring, version }))?;
    let sent = changes.send(env, NodeSelection::First)?.report();
    let note =
        previous.map(|previous| format!("{}: keymesh-agent key get {text} --key-version {previous}", rotate::PROGRAMS));
    Ok(rotated(sent, text, (id, version_id), versions).lines(note).into())
}

fn end(env: &Env, ending: &Ending, state: KeyState) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| set_state(env, ending, state, part))
}

fn set_state(env: &Env, ending: &Ending, state: KeyState, part: PartialTenant) -> Result<Output, AdminError> {
    let text = &ending.key;
    let mut changes = ChangeSet::on_part(env, part)?;
    let id = changes.held.find_key(text)?;
    let Some((keyring, now)) = changes.held.tenant().keys.get(&id).map(|key| (key.keyring, key.state)) else {
        unreachable!("a key that was found is there")
    };
    if now == state {
        let erased = changes.held.tenant().keys.get(&id).and_then(|key| key.erase_after);
        return Ok(changed(SentReport::default(), text, id, state, erased).into());
    }
    if now > state {
        return Err(AdminError::usage(format!(
            "key {text} is {}; this command cannot return it to an earlier state",
            state_word(now)
        )));
    }
    changes.add(env, &Body::SetKeyState(KeyStateChange { key: id, keyring, state }))?;
    ending.consent.ask(env, || impact::of_key(env, &changes, &id, state))?;
    // A restriction should reach all nodes at once.
    let sent = changes.send(env, NodeSelection::All)?.report();
    let erased = (state == KeyState::Destroyed).then(|| env.now().plus(DESTROY_DELAY));
    Ok(changed(sent, text, id, state, erased).into())
}

fn show(env: &Env, text: &str, mut part: PartialTenant) -> Result<Output, AdminError> {
    let id = part.find_key(text)?;
    let called = part.tenant().keys.get(&id).map(|key| (key.keyring, key.names.clone()));
    for (keyring, name) in called.iter().flat_map(|(keyring, names)| names.iter().map(|name| (*keyring, name))) {
        // Load keys with the same name, to detect an ambiguous name.
        part.load_named(keyring, name)?;
    }
    let tenant = part.tenant();
    let Some(key) = tenant.keys.get(&id) else { unreachable!("a key that was found is there") };
    let (members, names) = (Members::of_mesh(env), principal_names(env, tenant));
    let report = KeyReport::of(tenant, (&id, key), &DuplicateKeys::of(tenant), &members, &names);
    Ok(Output::of(&report, Detail::Summary))
}

fn list(env: &Env, mut part: PartialTenant, keyring: Option<&str>, paging: &PageArgs) -> Result<Output, AdminError> {
    let only = keyring.map(|text| names::keyring(part.tenant(), text)).transpose()?;
    let page = if paging.is_all() {
        part.load_keys(only)?;
        None
    } else {
        let asked = KeyQuery { keyring: only, after: paging.after()?, limit: paging.limit(), ..KeyQuery::default() };
        Some(part.load_page(&asked)?)
    };
    part.warn_disagreement(env);
    let tenant = part.tenant();
    let (members, of) = (Members::of_mesh(env), principal_names(env, tenant));
    let (ids, next) = match page {
        Some((ids, next)) => (ids, next),
        None => {
            let keys = tenant.keys.iter().filter(|(_, key)| only.is_none_or(|only| key.keyring == only));
            let mut ids: Vec<KeyId> = keys.map(|(id, _)| *id).collect();
            ids.sort_by_cached_key(|id| (natural_key(key_path(tenant, id)), *id));
            (ids, None)
        }
    };
    let twins = DuplicateKeys::of(tenant);
    let keys = ids.iter().filter_map(|id| Some((id, tenant.keys.get(id)?)));
    let keys = keys.map(|(id, key)| KeyReport::of(tenant, (id, key), &twins, &members, &of)).collect();
    Ok(Output::of(&KeyList { keys, page: paging.followed_by(next.as_ref()) }, Detail::Summary))
}

#[cfg(test)]
mod tests {
    use keymesh_admin::report::outcome::StatementStatus;
    use keymesh_wire::ids::{MeshId, TenantId};

    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn changes_of_keys() {
        let (key, version) = (KeyId::from_bytes([7; 32]), VersionId::from_bytes([8; 16]));
        let (path, keyring) = ("payments/disks/web", (KeyringId::from_bytes([3; 32]), Some("leased")));
        let tenant = TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let sent_key = sent("create-key", StatementStatus::Effective);
        assert_matches("key-create", &created(sent_key, &tenant, keyring, path, (key, version)));
        let sent_version = sent("add-version", StatementStatus::Effective);
        assert_matches("key-rotate", &rotated(sent_version, path, (key, version), 2));
        let changed = |status, state, erased| changed(sent("set-key-state", status), path, key, state, erased);
        assert_matches("key-suspend", &changed(StatementStatus::Effective, KeyState::Suspended, None));
        let waits = StatementStatus::Waits { have: 1, required: 2 };
        let erased = Some(WallTime(1_790_000_000_000));
        assert_matches("key-destroy", &changed(waits, KeyState::Destroyed, erased));
    }
}
