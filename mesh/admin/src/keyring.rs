//! Manages groups of keys with one custody class. A keyring never changes its namespace.

pub mod defaults;
pub mod rotate;

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::{Body, CustodyClass, GenerationRef, NewKeyring, keyring_id};
use keymesh_wire::ids::{KeyringId, NamespaceId, Nonce, RootId};
use keymesh_wire::limits;
use keymesh_wire::time::Millis;
use serde_json::json;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::keyrings::{KeyCounts, KeyringList, KeyringReport};
use crate::report::outcome::{ChangeOutcome, Outcome, SentReport};
use crate::rules::generations::Members;
use crate::session::change_set::{BaseState, ChangeSet};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::{self, principal_names};
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::{generation, root_lookup, sealing};
use crate::text::names::keyring_path;
use crate::text::natural_order::natural_key;
use crate::text::words::class_word;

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

/// Creates a keyring, such as `payments/volumes`. With a `lease`, nodes lease it for this time; without, each release needs
/// the custodians. `root` is the id of its root, if the tenant has several.
pub fn create(
    env: &Env,
    path: &str,
    lease: Option<Millis>,
    root: Option<&str>,
) -> Result<Plan<Outcome<KeyringId>>, AdminError> {
    lease.map(checked_lease).transpose()?;
    let whole = defaults::keyring_path(path);
    let (path, name) = names::new_path(&whole)?;
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let (namespace, root) = place_new(env, &mut changes, path, root)?;
    let tenant = changes.held.tenant();
    let is_chosen = tenant.live_roots().count() > 1;
    let twins = tenant.keyrings().iter().filter(|(_, ring)| ring.namespace == namespace && ring.names.contains(&name));
    names::ensure_free("keyring", &whole, twins.map(|(id, _)| id))?;
    let (id, new) = prepare(env, &mut changes, (namespace, name), root, lease)?;
    let class = new.class.clone();
    changes.add(env, &Body::CreateKeyring(new))?;
    Ok(Draft::of(env, changes.raced()).send(NodeSelection::First, move |_, sent| {
        created(sent.report(), id, &whole, class_word(&class), lease, root, is_chosen).with(id)
    }))
}

/// Returns a new keyring with its id. For a leased one, it adds the first generation's ciphertext to `changes`.
pub(crate) fn prepare<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    (namespace, name): (NamespaceId, String),
    root: RootId,
    lease: Option<Millis>,
) -> Result<(KeyringId, NewKeyring), AdminError> {
    let nonce = Nonce::from_bytes(env.platform.random_bytes());
    let id = keyring_id(&changes.document(), &changes.signer.principal(), &nonce);
    let class = match lease {
        Some(lease) => {
            let (generation, capsule) = sealing::generation(env, changes.held.confirmed_tenant(env)?, root, id, 1)?;
            changes.add_ciphertext(capsule);
            CustodyClass::Leased { generation, lease }
        }
        None => CustodyClass::Quorum,
    };
    Ok((id, NewKeyring { nonce, namespace, name, root, class }))
}

pub(crate) fn checked_lease(lease: Millis) -> Result<Millis, AdminError> {
    match (limits::LEASE_MIN_MS..=limits::LEASE_MAX_MS).contains(&lease.0) {
        true => Ok(lease),
        false => Err(AdminError::new(ErrorKind::Statement, "--lease has to be 1 second to 1 day")),
    }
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
    find: impl Fn(&PartialState) -> Result<T, AdminError>,
) -> Result<(T, RootId), AdminError> {
    let names = principal_names(env, part.tenant());
    let place = |tenant: &PartialState| {
        let found = find(tenant)?;
        let root = match root {
            Some(root) => root_lookup::by_id(tenant, root, &names)?,
            None => root_lookup::for_new_keyring(tenant, &names)?,
        };
        sealing::ensure_not_lost(tenant, &root.id)?;
        if let Some(next) = root.replaced_by {
            return Err(AdminError::usage(format!("root {} was replaced by {next}", root.id)).hint("use that one"));
        }
        Ok::<_, AdminError>((found, root.id))
    };
    let found = place(part.tenant())?;
    part.agree_on_root(found.1, |tenant| place(tenant).is_ok_and(|other| other == found))?;
    Ok(found)
}

/// Opens a new generation of a leased keyring.
pub fn renew(env: &Env, text: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_part(env, PartialTenant::for_sealing(env)?)?;
    let (opened, text) = (generation::renew(env, &mut changes, text)?, text.to_owned());
    Ok(Draft::of(env, changes).send(NodeSelection::First, move |_, sent| renewed(sent.report(), &text, opened)))
}

fn counts(env: &Env, part: &mut PartialTenant) -> Result<KeyCounts, AdminError> {
    Ok(KeyCounts { usage: part.usage()?, members: Members::of_mesh(env) })
}

/// Returns a keyring with its generations.
pub fn show(env: &Env, text: &str) -> Result<KeyringReport, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        let id = names::keyring(part.tenant(), text)?;
        let (counts, tenant) = (counts(env, &mut part)?, part.tenant());
        let Some(keyring) = tenant.keyrings().get(&id) else { unreachable!("a keyring that was found is there") };
        Ok(KeyringReport::of(tenant, (&id, keyring), &counts, &principal_names(env, tenant)))
    })
}

/// Lists the keyrings.
pub fn list(env: &Env) -> Result<KeyringList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |mut part| {
        let (counts, tenant) = (counts(env, &mut part)?, part.tenant());
        let names = principal_names(env, tenant);
        let mut keyrings: Vec<_> = tenant.keyrings().iter().collect();
        keyrings.sort_by_cached_key(|(id, _)| (natural_key(keyring_path(tenant, id)), **id));
        let keyrings =
            keyrings.into_iter().map(|(id, keyring)| KeyringReport::of(tenant, (id, keyring), &counts, &names));
        Ok(KeyringList { keyrings: keyrings.collect() })
    })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::report::outcome::StatementStatus;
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
