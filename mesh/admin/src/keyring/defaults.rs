//! Defaults with which a tenant's first key needs no namespace and no keyring.
//!
//! The default class is `quorum`. A class is permanent: keys that nodes could read once have to be replaced, while a keyring
//! that is too slow only needs a successor. Missing parts of a path are created only while the tenant has nothing that the
//! user could have mistyped. The keyrings of fleets do not count for a key without a path, because it is not meant for them.

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::Lookup;
use keymesh_wire::body::{Body, NewNamespace};
use keymesh_wire::ids::{KeyringId, NamespaceId};

use crate::error::{AdminError, ErrorKind};
use crate::session::change_set::ChangeSet;
use crate::session::env::Env;
use crate::session::fleets;
use crate::session::names;
use crate::session::partial_tenant::PartialTenant;

/// The namespace of keyrings whose path names none.
pub const NAMESPACE: &str = "default";

/// The keyring of keys whose path names none.
pub(crate) const KEYRING: &str = "default/keys";

/// The keyring of a new key.
#[derive(Debug)]
pub(crate) enum KeyringOfKey {
    /// A keyring that should exist, as the user named it.
    Named(String),
    /// The tenant's first keyring for such keys, which the change set creates.
    First { keyring: KeyringId, path: String },
}

/// Returns the keyring and the name for the path of a new key. If the tenant has no keyring, adds its first one to `changes`.
pub(crate) fn keyring_of_key(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    path: &str,
) -> Result<(KeyringOfKey, String), AdminError> {
    let is_bare = !path.contains('/');
    let (ring, name) = if is_bare { (KEYRING, names::new_name(path)?) } else { names::new_path(path)? };
    let tenant = changes.held.tenant();
    let is_first = changes.held.shows_everything()
        && (tenant.keyrings().is_empty() || is_bare && lacks_all_but_fleets(env, tenant)?);
    if !is_first || is_id(ring, KeyringId::PREFIX) {
        if is_bare && names::keyring(tenant, ring).is_err_and(|error| error.kind == ErrorKind::NotFound) {
            return Err(AdminError::usage(format!(
                "`{name}` names no keyring, and tenant {} has no {KEYRING}",
                tenant.name()
            ))
            .hint(format!(
                "write KEYRING/{name} with a keyring of `keymesh keyring list`, or run: keymesh keyring create keys"
            )));
        }
        return Ok((KeyringOfKey::Named(ring.to_owned()), name));
    }
    if !ring.contains('/') && tenant.find_namespace(ring) != Lookup::None {
        return Err(AdminError::usage(format!("{ring} is a namespace, and keys are in keyrings"))
            .hint(format!("write {ring}/keys/{name}")));
    }
    let path = keyring_path(ring);
    Ok((KeyringOfKey::First { keyring: add_quorum_keyring(env, changes, &path)?, path }, name))
}

/// Adds the default keyring to `changes`, if the tenant has none that the user could have meant instead.
pub(crate) fn add_first_keyring(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
) -> Result<Option<KeyringId>, AdminError> {
    let tenant = changes.held.tenant();
    let is_first =
        changes.held.shows_everything() && (tenant.keyrings().is_empty() || lacks_all_but_fleets(env, tenant)?);
    is_first.then(|| add_quorum_keyring(env, changes, KEYRING)).transpose()
}

/// Returns true if the default keyring is missing, and all others belong to fleets.
fn lacks_all_but_fleets(env: &Env, tenant: &PartialState) -> Result<bool, AdminError> {
    if !names::keyring(tenant, KEYRING).is_err_and(|error| error.kind == ErrorKind::NotFound) {
        return Ok(false);
    }
    let of_fleets = fleets::keyrings(env)?;
    Ok(tenant.keyrings().keys().all(|keyring| of_fleets.contains(keyring)))
}

/// Adds a quorum keyring to `changes`, and its namespace if a command [creates that](is_created).
pub(crate) fn add_quorum_keyring(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    path: &str,
) -> Result<KeyringId, AdminError> {
    let (parent, name) = names::new_path(path)?;
    let (namespace, root) = super::place_new(env, changes, parent, None)?;
    let (keyring, new) = super::prepare(env, changes, (namespace, name), root, None)?;
    changes.add(env, &Body::CreateKeyring(new))?;
    Ok(keyring)
}

/// Describes a keyring that a command created for a key.
pub(crate) fn first_keyring_note(path: &str) -> String {
    format!(
        "Created the keyring {path} of class quorum: no node can read its keys, and each release needs the custodians.\n\
         For faster keys that nodes can read, see `keymesh keyring create --help`."
    )
}

/// Returns the whole path of a new keyring.
pub fn keyring_path(text: &str) -> String {
    if text.contains('/') { text.to_owned() } else { format!("{NAMESPACE}/{text}") }
}

/// Returns true if a command creates this namespace for a new keyring: the default one, or the tenant's first.
pub(crate) fn is_created(part: &PartialTenant, namespace: &str) -> bool {
    let tenant = part.tenant();
    let is_missing = tenant.find_namespace(namespace) == Lookup::None && !is_id(namespace, NamespaceId::PREFIX);
    part.shows_everything() && is_missing && (namespace == NAMESPACE || tenant.namespaces().is_empty())
}

/// Adds a namespace and all that contain it to `changes`. None of them may exist.
pub(crate) fn add_namespaces(
    env: &Env,
    changes: &mut ChangeSet<PartialTenant>,
    path: &str,
) -> Result<NamespaceId, AdminError> {
    let (parent, name) = match path.rsplit_once('/') {
        Some((parent, name)) => (Some(add_namespaces(env, changes, parent)?), name),
        None => (None, path),
    };
    Ok(changes.add(env, &Body::CreateNamespace(NewNamespace { parent, name: names::new_name(name)? }))?.into())
}

fn is_id(text: &str, prefix: &str) -> bool {
    names::id_prefix(text, prefix).is_some()
}
