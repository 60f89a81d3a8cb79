//! Creates keys and new versions, changes their states, and lists them.
//!
//! Key material is generated or imported, and sealed, here and never shown. It is released only to agents that a policy
//! permits.

pub mod adopt;
pub mod assign;
pub mod compare;
pub mod deleted;
mod destroy_many;
mod end_version;
pub mod expire;
pub(crate) mod index_users;
pub mod last;
pub(crate) mod left_out;
pub mod max_age;
pub mod of_clients;
pub mod orphans;
pub mod rotate;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{DESTROY_DELAY, ERASURE_NOTICE, Key, Keyring};
use keymesh_wire::body::{
    Body, CustodyClass, GenerationRef, KeyOrigin, KeyState, KeyStateChange, NewKey, NewVersion, Owner, Role, Scope,
    WrappedVersion, key_id,
};
use keymesh_wire::entries::KeyQuery;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, Nonce, StatementId, VersionId};
use keymesh_wire::time::{Millis, WallTime};
use serde_json::json;

pub use self::end_version::end_version;
use crate::error::{AdminError, ErrorKind};
use crate::impact;
use crate::keyring::defaults::{self, KeyringOfKey};
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::keys::{DuplicateKeys, KeyList, KeyReport};
use crate::report::outcome::{ChangeOutcome, Outcome, SentReport};
use crate::rules::generations::Members;
use crate::session::change_set::{BaseState, ChangeSet};
use crate::session::connect::{FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::generation::{self, Caution, Recipient};
use crate::session::key_lengths;
use crate::session::names::{self, principal_names};
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::sealing::{self, Material};
use crate::session::{clock, equal_proposal, old_names};
use crate::text::names::{key_path, keyring_path};
use crate::text::natural_order::natural_key;
use crate::text::page::PageRequest;
use crate::text::time::moment;
use crate::text::words::{class_word, state_word};

/// A version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyVersion {
    pub key: KeyId,
    pub version: VersionId,
}

/// A key that a command created, or found from an earlier run.
#[derive(Debug)]
pub(crate) struct CreatedKey {
    pub first: KeyVersion,
    pub path: String,
}

/// Returns the outcome of `keymesh key create`. `class` is that of the keyring.
fn created(
    sent: SentReport,
    tenant: &PartialState,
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
        "tenant": tenant.id(),
        "mesh": tenant.mesh(),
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
        .lines(erased.map(|erased| format!("  {when} ciphertexts are erased at {} at the earliest", moment(erased))))
        .facts(json!({"key": key, "state": state}))
}

/// Seals a new version and adds its ciphertext to the change set.
pub fn wrap<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    place: (KeyringId, Option<GenerationRef>),
    key: KeyId,
    material: &Material,
) -> Result<WrappedVersion, AdminError> {
    let version = VersionId::from_bytes(env.platform.random_bytes());
    let sealed = sealing::version(env, changes.held.confirmed_tenant(env)?, place, (key, version), material)?;
    let (ciphertext, envelope) = (BlobHash::of(&sealed.ciphertext), sealed.named_envelope());
    changes.add_ciphertext(sealed);
    let generation = place.1.map_or(0, |generation| generation.number);
    let opened = match place.1 {
        Some(generation) => generation.opened,
        // In a quorum keyring, the version names its root if that is not the first one of the keyring.
        None => changes.held.tenant().keyrings().get(&place.0).and_then(Keyring::named_root).map(StatementId::from),
    };
    let origin = matches!(material, Material::Imported(_)).then_some(KeyOrigin::Imported);
    Ok(WrappedVersion { version, generation, ciphertext, opened, origin, envelope })
}

/// Adds a statement that creates a key with its first version.
pub(crate) fn add_new<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    (keyring, generation): (KeyringId, Option<GenerationRef>),
    name: String,
    material: &Material,
    owner: Option<Owner>,
) -> Result<(KeyId, VersionId), AdminError> {
    let nonce = Nonce::from_bytes(env.platform.random_bytes());
    let id = key_id(&changes.document(), &changes.signer.principal(), &nonce);
    let version = wrap(env, changes, (keyring, generation), id, material)?;
    let version_id = version.version;
    changes.add(env, &Body::CreateKey(NewKey { nonce, keyring, name, version, owner: owner.map(Box::new) }))?;
    Ok((id, version_id))
}

/// Returns the time for a new version: now, but later than all existing versions. Releases return the version with the
/// newest time, and the clock that dated the last one may have been ahead.
pub(crate) fn after_all_versions(env: &Env, tenant: &PartialState, key: &KeyId) -> WallTime {
    let last = tenant.loaded_keys().get(key).and_then(|key| key.newest());
    last.map_or(env.now(), |last| env.now().max(last.time.plus(Millis(1))))
}

/// Creates a key, such as `payments/volumes/web-1`, with its first version. In a tenant without keyrings, also creates the
/// keyring.
pub fn create(
    env: &Env,
    path: &str,
    material: Material,
    caution: Caution,
) -> Result<Plan<Outcome<KeyVersion>>, AdminError> {
    let plan = create_for(env, PartialTenant::for_sealing(env)?, path, material, caution, None)?;
    Ok(plan.map(|created| created.change.with(created.value.first)))
}

/// Like [`create`], for a key that a machine owns. If it has this key already, nothing is left to do.
pub(crate) fn create_for(
    env: &Env,
    part: PartialTenant,
    path: &str,
    material: Material,
    caution: Caution,
    owner: Option<Owner>,
) -> Result<Plan<Outcome<CreatedKey>>, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let (ring, name) = match defaults::keyring_of_key(env, &mut changes, path)? {
        (KeyringOfKey::Named(ring), name) => (ring, name),
        (KeyringOfKey::First { keyring, path: ring }, name) => {
            let path = format!("{ring}/{name}");
            let (key, version) = add_new(env, &mut changes, (keyring, None), name, &material, owner)?;
            return Ok(Draft::of(env, changes.raced()).send(NodeSelection::First, move |_, sent| {
                let class = Some(class_word(&CustodyClass::Quorum));
                let outcome = created(sent.report(), sent.held.tenant(), (keyring, class), &path, (key, version));
                outcome
                    .notes([defaults::first_keyring_note(&ring)])
                    .with(CreatedKey { first: KeyVersion { key, version }, path })
            }));
        }
    };
    let keyring = names::keyring(changes.held.tenant(), &ring)?;
    let path = format!("{}/{name}", keyring_path(changes.held.tenant(), &keyring));
    if owner.is_some()
        && !changes.held.tenant().may(&changes.signer.principal(), Role::Launcher, Scope::Keyring(keyring))
    {
        return Err(AdminError::new(ErrorKind::NotEntitled, format!("your machines cannot get {path}"))
            .hint("name a keyring in which you have the roles launcher and key-maker"));
    }
    changes.held.load_named(keyring, &name)?;
    let same = |key: &Key| key.has_name(keyring, &name);
    let namesakes = changes.held.tenant().loaded_keys().iter().filter(|(_, key)| same(key));
    if let Some((known, key)) = namesakes.min_by_key(|(_, key)| key.state) {
        if key.state == KeyState::Destroyed {
            return Err(old_names::reserved(&path, known));
        }
        if let Some(newest) = key.newest().filter(|_| owner.is_some() && key.owner.as_deref() == owner.as_ref()) {
            let (tenant, version) = (changes.held.tenant(), newest.wrapped.version);
            let class = tenant.keyrings().get(&keyring).map(|keyring| class_word(&keyring.class));
            let outcome = created(SentReport::default(), tenant, (keyring, class), &path, (*known, version));
            return Ok(Plan::done(outcome.with(CreatedKey { first: KeyVersion { key: *known, version }, path })));
        }
        return Err(AdminError::usage(format!(
            "key {path} exists already: {known}; `keymesh key rotate` adds a version"
        )));
    }
    // The key is sealed later, because its keyring may need a new generation first.
    let change = PlannedChange::later("create-key", format!("create key {path}"), 0);
    Ok(Draft::with(changes).changes([change]).then(move |env, changes| {
        let (mut changes, Recipient { keyring, generation, .. }) = generation::ready(env, changes, &ring, caution)?;
        let (key, version) = add_new(env, &mut changes, (keyring, generation), name, &material, owner)?;
        let sent = changes.send(env, NodeSelection::First)?;
        let tenant = sent.held.tenant();
        let class = tenant.keyrings().get(&keyring).map(|keyring| class_word(&keyring.class));
        let outcome = created(sent.report(), tenant, (keyring, class), &path, (key, version));
        Ok(outcome.with(CreatedKey { first: KeyVersion { key, version }, path }))
    }))
}

/// Adds a version to one key. Without `material`, generates one of the key's length.
pub fn rotate(
    env: &Env,
    text: &str,
    material: Option<Material>,
    caution: Caution,
) -> Result<Plan<Outcome<KeyVersion>>, AdminError> {
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let id = changes.held.find_key(text)?;
    let known =
        changes.held.tenant().loaded_keys().get(&id).map(|key| (key.keyring, key.state, key.versions.len() + 1));
    let Some((keyring, state, versions)) = known else { unreachable!("a key that was found is there") };
    if state > KeyState::Suspended {
        return Err(AdminError::usage(format!("key {text} is {}", state_word(state))).hint("create a new key instead"));
    }
    of_clients::check_rotation(&mut changes.held, &id)?;
    let previous =
        changes.held.tenant().loaded_keys().get(&id).and_then(|key| key.newest()).map(|old| old.wrapped.version);
    let as_before = || key_lengths::read(env, &changes, &[id]).remove(&id).map(Material::Generated);
    let material = material.or_else(as_before).ok_or_else(|| {
        AdminError::usage(format!("the nodes do not show how long key {text} is"))
            .hint("try again, or pass --bytes 32 or --bytes 64")
    })?;
    let change = PlannedChange::later(
        "add-version",
        format!("add a version to key {}", key_path(changes.held.tenant(), &id)),
        0,
    );
    let text = text.to_owned();
    Ok(Draft::with(changes).changes([change]).then(move |env, changes| {
        let (mut changes, Recipient { generation, .. }) =
            generation::ready(env, changes, &keyring.to_string(), caution)?;
        let version = wrap(env, &mut changes, (keyring, generation), id, &material)?;
        let version_id = version.version;
        let time = after_all_versions(env, changes.held.tenant(), &id);
        changes.add_at(time, &Body::AddVersion(NewVersion { key: id, keyring, version }))?;
        let sent = changes.send(env, NodeSelection::First)?.report();
        let note = previous
            .map(|previous| format!("{}: keymesh-agent key get {text} --key-version {previous}", rotate::PROGRAMS));
        Ok(rotated(sent, &text, (id, version_id), versions)
            .notes(note)
            .with(KeyVersion { key: id, version: version_id }))
    }))
}

/// Moves a key to a later state: suspends, deactivates or destroys it, or marks it as compromised.
pub fn restrict(env: &Env, text: &str, state: KeyState) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| set_state(env, text, state, part))
}

fn set_state(env: &Env, text: &str, state: KeyState, part: PartialTenant) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let id = changes.held.find_key(text)?;
    if state == KeyState::Destroyed {
        index_users::check_destruction(env, &mut changes.held, &id)?;
    }
    if state == KeyState::Deactivated
        && changes.held.tenant().loaded_keys().get(&id).is_some_and(|key| key.state == state)
    {
        changes.held.load_owner(&id)?;
    }
    let known =
        changes.held.tenant().loaded_keys().get(&id).map(|key| (key.keyring, key.state, key.attributes.is_some()));
    let Some((keyring, now, is_of_client)) = known else { unreachable!("a key that was found is there") };
    // Nodes on one side of a partition may lack the restriction. A new statement reaches them, or names them.
    let is_about_key = |body: &Body| matches!(body, Body::SetKeyState(change) if change.key == id);
    let is_somewhere_missing = |held: &FetchedDocument| {
        // Only a block shows that nodes have it which do not answer now.
        let mut all = held.document.graph().entries().iter().enumerate();
        held.not_everywhere().any(|one| one.body().is_some_and(is_about_key))
            || all.any(|(index, one)| {
                one.statement.body().is_some_and(is_about_key) && !held.document.blocks().is_final(index)
            })
    };
    // A waiting proposal may take back the earlier restriction, but cannot name a new one.
    let may_be_lifted = ["lift", "undo-deactivations"].iter().any(|kind| changes.held.has_pending(kind));
    let is_needed =
        state != KeyState::Destroyed && (may_be_lifted || changes.held.fetched().is_some_and(is_somewhere_missing));
    let body = Body::SetKeyState(KeyStateChange { key: id, keyring, state, is_unused: false });
    // A request can still stop a destruction for lack of use, so that does not replace one by name.
    let tenant = changes.held.tenant();
    let erasure = tenant.loaded_keys().get(&id).filter(|key| key.owner.is_some()).and_then(|key| key.erase_after);
    let may_stop =
        state == KeyState::Destroyed && erasure.is_some_and(|after| tenant.can_cancel_erasure(after, env.now()));
    let is_needed = is_needed || may_stop && equal_proposal::done(changes.held.read_whole(env)?, &body).is_none();
    // A client's deletion deactivates a key, too. A person's statement keeps it out of `key destroy --deleted`.
    if now == state && !is_needed && !(is_of_client && state == KeyState::Deactivated) {
        let erased = changes.held.tenant().loaded_keys().get(&id).and_then(|key| key.erase_after);
        return Ok(Plan::done(changed(SentReport::default(), text, id, state, erased)));
    }
    if now > state {
        return Err(AdminError::usage(format!(
            "key {text} is {}; this command cannot return it to an earlier state",
            state_word(now)
        )));
    }
    changes.add(env, &body)?;
    let notice = if changes.held.tenant().has(Rule::BLOCKS_DECIDE_ERASURES) { ERASURE_NOTICE } else { Millis(0) };
    let text = text.to_owned();
    let draft = Draft::of(env, changes)
        .impact(move |env, changes| impact::of_key(env, changes, &id, state, &impact::Releases::default()));
    // A restriction should reach all nodes at once.
    Ok(draft.send(NodeSelection::All, move |env, sent| {
        let erased = (state == KeyState::Destroyed).then(|| clock::best(env).plus(DESTROY_DELAY).plus(notice));
        changed(sent.report(), &text, id, state, erased)
    }))
}

/// Returns a key with its versions.
pub fn show(env: &Env, text: &str) -> Result<KeyReport, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| show_in(env, text, &mut part))
}

/// Lists the keys of the tenant or of one keyring.
pub fn list(env: &Env, keyring: Option<&str>, paging: &PageRequest) -> Result<KeyList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| list_in(env, part, keyring, paging))
}

pub(crate) fn show_in(env: &Env, text: &str, part: &mut PartialTenant) -> Result<KeyReport, AdminError> {
    let id = part.find_key(text)?;
    let called = part.tenant().loaded_keys().get(&id).map(|key| (key.keyring, key.names.clone()));
    for (keyring, name) in called.iter().flat_map(|(keyring, names)| names.iter().map(|name| (*keyring, name))) {
        // Load keys with the same name, to detect an ambiguous name.
        part.load_named(keyring, name)?;
    }
    let tenant = part.tenant();
    let Some(key) = tenant.loaded_keys().get(&id) else { unreachable!("a key that was found is there") };
    let (members, names) = (Members::of_mesh(env), principal_names(env, tenant));
    Ok(KeyReport::of(tenant, (&id, key), &DuplicateKeys::of(tenant), &members, &names))
}

fn list_in(
    env: &Env,
    mut part: PartialTenant,
    keyring: Option<&str>,
    paging: &PageRequest,
) -> Result<KeyList, AdminError> {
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
            let keys = tenant.loaded_keys().iter().filter(|(_, key)| only.is_none_or(|only| key.keyring == only));
            let mut ids: Vec<KeyId> = keys.map(|(id, _)| *id).collect();
            ids.sort_by_cached_key(|id| (natural_key(key_path(tenant, id)), *id));
            (ids, None)
        }
    };
    let twins = DuplicateKeys::of(tenant);
    let keys = ids.iter().filter_map(|id| Some((id, tenant.loaded_keys().get(id)?)));
    let keys = keys.map(|(id, key)| KeyReport::of(tenant, (id, key), &twins, &members, &of)).collect();
    Ok(KeyList { keys, page: paging.followed_by(next.as_ref()) })
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::TenantState;
    use keymesh_wire::ids::{MeshId, TenantId};

    use super::*;
    use crate::report::outcome::StatementStatus;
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
