//! Mounts that clients declare with their engine.
//!
//! A declaration is the object `mount/NAME` in the client's keyring, and its attributes name the engine. It never changes, and
//! the mesh lets only one creation of a name succeed. Gateways keep no copy, so they all see it at once.
//!
//! As an object, a declaration needs no new statement, and backups contain it. The price is one more query for each
//! change of a secret, because an outdated copy would choose the wrong engine.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::answer::{Answer, Failure, Outcome};
use super::call::{Call, value};
use super::mounts::Engine;
use super::record::Record;
use crate::service::{NewObject, Object, ServiceError};

/// The beginning of the names of declarations.
const PREFIX: &str = "mount/";
/// The maximum number of declarations in a keyring. Gateways that declare mounts at the same time can each add one more.
const MAX_MOUNTS: usize = 100;
/// The longest name of a declared mount.
const NAME_BYTES: usize = 64;
/// The attributes of declarations. They are stored, so they never change.
const ATTRIBUTES: [(Engine, &[u8]); 3] = [(Engine::Kv1, b"kv1"), (Engine::Kv2, b"kv2"), (Engine::Transit, b"transit")];

/// Returns the declared engine of the mount with this first part.
pub(super) async fn find(call: &Call<'_>, mount: &str) -> Result<Option<Engine>, Failure> {
    if mount.len() > NAME_BYTES {
        return Ok(None);
    }
    if !is_restricted(call) {
        match call.find(&format!("{PREFIX}{mount}")).await? {
            Some(object) if object.gaps.attributes => {}
            found => return Ok(found.and_then(|object| engine_of(&object))),
        }
    }
    // The declaration cannot be read, but the mount's secrets show the engine.
    Ok(shown_by_secrets(&call.service.list_now(&call.caller).await?).remove(mount))
}

/// Returns all declared mounts.
pub(super) async fn all(call: &Call<'_>) -> Result<BTreeMap<String, Engine>, Failure> {
    let objects = call.service.list_now(&call.caller).await?;
    Ok(if is_restricted(call) { shown_by_secrets(&objects) } else { declared(&objects) })
}

/// Declares a mount, unless that would hide secrets or keys.
pub(super) async fn declare(call: &Call<'_>, mount: &str) -> Outcome {
    let engine = requested_engine(call)?;
    if mount.len() > NAME_BYTES || matches!(mount, "auth" | "sys" | "identity" | "cubbyhole") {
        return Err(Failure::invalid(format!(
            "the name of the mount is reserved or longer than {NAME_BYTES} bytes; choose another one"
        )));
    }
    let usual = Engine::usual(mount);
    if (usual, engine) == (Engine::Kv1, Engine::Transit) {
        return Err(Failure::invalid("`kv` and `kv1-…` cannot have the transit engine; choose another name"));
    }
    let in_use = || Failure::invalid(format!("path is already in use at {mount}/"));
    let _lock = call.lock(PREFIX).await;
    let objects = call.service.list_now(&call.caller).await?;
    let mounts = declared(&objects);
    if mounts.contains_key(mount) {
        return Err(in_use());
    }
    if mounts.len() >= MAX_MOUNTS {
        return Err(Failure::invalid(format!("the keyring has {MAX_MOUNTS} declared mounts; use another keyring")));
    }
    let has_keys = objects.iter().any(|object| mount_of(object, "transit/") == Some(mount));
    if (has_keys && engine == Engine::Kv1) || shown_by_secrets(&objects).get(mount).is_some_and(|used| *used != engine)
    {
        return Err(Failure::invalid(format!(
            "`{mount}/` has secrets or keys of another engine; declare that engine, or choose another name"
        )));
    }
    let attributes = ATTRIBUTES.iter().find(|(known, _)| *known == engine).map(|(_, bytes)| bytes.to_vec());
    let new =
        NewObject { name: format!("{PREFIX}{mount}"), attributes: attributes.unwrap_or_default(), value: value("{}") };
    match call.service.create(&call.caller, new).await {
        Ok(_) => Ok(Answer::done()),
        Err(ServiceError::NameTaken) => Err(in_use()),
        Err(error) => Err(error.into()),
    }
}

fn requested_engine(call: &Call<'_>) -> Result<Engine, Failure> {
    let version = call.fields.inner("options")?.unwrap_or_default().text("version")?.unwrap_or_default();
    match (call.fields.text("type")?.unwrap_or_default().as_str(), version.as_str()) {
        ("kv" | "kv-v1", "" | "1") => Ok(Engine::Kv1),
        ("kv", "2") | ("kv-v2", "" | "2") => Ok(Engine::Kv2),
        ("transit", "") => Ok(Engine::Transit),
        _ => Err(Failure::invalid("unsupported engine; use the type `kv` with version 1 or 2, or `transit`")),
    }
}

/// Returns true if the client sees only some keys, and so no declarations.
fn is_restricted(call: &Call<'_>) -> bool {
    !call.caller.client.objects.is_empty()
}

fn engine_of(declaration: &Object) -> Option<Engine> {
    ATTRIBUTES.iter().find(|(_, bytes)| declaration.attributes == *bytes).map(|(engine, _)| *engine)
}

/// Returns the first part of an object's name after `prefix`.
fn mount_of<'o>(object: &'o Object, prefix: &str) -> Option<&'o str> {
    object.name.strip_prefix(prefix)?.split('/').next()
}

fn declared(objects: &[Arc<Object>]) -> BTreeMap<String, Engine> {
    objects.iter().filter_map(|object| Some((mount_of(object, PREFIX)?.to_owned(), engine_of(object)?))).collect()
}

/// Returns the mounts that contain secrets, each with the engine that wrote them.
fn shown_by_secrets(objects: &[Arc<Object>]) -> BTreeMap<String, Engine> {
    let shown = |object: &Arc<Object>| {
        let mount = mount_of(object, "kv/")?.to_owned();
        match Record::of(object).ok()? {
            Record::Plain => Some((mount, Engine::Kv1)),
            Record::Versioned(_) => Some((mount, Engine::Kv2)),
            Record::Key(_) => None,
        }
    };
    objects.iter().filter_map(shown).collect()
}
