//! Finds the mount in a path, and the object that a mount's secret belongs to.
//!
//! Mounts need no setup. A mount ends before the first segment that names an area of an engine, so `team/a/data/db` is the
//! secret `db` in the mount `team/a`. The name of an object is the path without the area. So `team/data/a/db` is the same
//! secret. In Vault, this cannot be ambiguous, because no mount is inside another one.

use super::answer::Failure;
use super::call::Call;
use super::request::Verb;
use super::{kv2, namespaces, transit};

/// The segment that ends a mount with several parts in version 1 of the key-value engine, which has no areas.
const KV1_END: &str = ".mount";

/// The engine that answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Engine {
    Kv1,
    Kv2,
    Transit,
}

impl Engine {
    /// Returns the key-value engine of an undeclared mount.
    pub(super) fn usual(mount: &str) -> Self {
        if is_kv1(mount) { Self::Kv1 } else { Self::Kv2 }
    }
}

/// The name of a mount, with slashes between its parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mount(String);

/// Splits a path into its mount and the rest; `None` if it is empty.
pub(super) fn split<'p>(path: &'p [&'p str]) -> Option<(Engine, Mount, &'p [&'p str])> {
    split_as(path, Engine::usual(path.first()?))
}

/// Splits a path whose mount has this engine.
pub(super) fn split_as<'p>(path: &'p [&'p str], engine: Engine) -> Option<(Engine, Mount, &'p [&'p str])> {
    let (_, below) = path.split_first()?;
    let mount = |parts: usize| Mount(path[..parts].join("/"));
    if engine == Engine::Kv1 {
        return Some(match below.iter().position(|segment| *segment == KV1_END) {
            Some(end) => (Engine::Kv1, mount(1 + end), &below[end + 1..]),
            None => (Engine::Kv1, mount(1), below),
        });
    }
    let end = below.iter().position(|segment| is_area(segment)).unwrap_or(0);
    let is_transit = below.get(end).is_some_and(|area| transit::has(area) || transit::lacks(area));
    Some((if is_transit { Engine::Transit } else { Engine::Kv2 }, mount(1 + end), &below[end..]))
}

/// Returns true if an undeclared mount has version 1 of the key-value engine.
fn is_kv1(mount: &str) -> bool {
    mount.split('/').next().is_some_and(|first| first == "kv" || first.starts_with("kv1-"))
}

fn is_area(segment: &str) -> bool {
    kv2::has(segment) || transit::has(segment)
}

/// Returns the mount to announce to the command `vault` for a path.
///
/// It asks about `team/a` for both `kv get team/a` and `kv get -mount=team/a db`, and then replaces the mount by the answer.
/// With the answer `team`, all mounts below `team` would be one. With the whole path, its requests keep all parts:
/// `team/a/data` and `team/a/data/db`.
pub(super) fn announced_to_commands(path: &[&str], engine: Engine) -> String {
    match path {
        [_, _, ..] if engine == Engine::Kv1 => format!("{}/{KV1_END}", path.join("/")),
        [first, below @ ..] if below.iter().any(|segment| is_area(segment)) => (*first).to_owned(),
        _ => path.join("/"),
    }
}

impl Mount {
    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns true if a path and this mount are enough to name a secret.
    pub(super) fn has_secret_at(&self, path: &[&str]) -> bool {
        !path.is_empty() || self.0.contains('/')
    }

    /// Returns the name of the object that contains the secret at `path`.
    ///
    /// # Errors
    /// A failure if the secret exists only in the place where earlier releases stored it, and the request may not use it
    /// there. A client would take a 404 for the loss of its data.
    pub(super) async fn secret(&self, call: &Call<'_>, path: &[&str]) -> Result<String, Failure> {
        let own = object_name(&self.0, path);
        let Some(first) = self.shared_part(path) else { return Ok(own) };
        let shared = object_name(first, path);
        let exists =
            async |name: &str| Ok::<_, Failure>(call.caller.client.may_use(name) && call.find(name).await?.is_some());
        if exists(&own).await? || !exists(&shared).await? {
            return Ok(own);
        }
        if call.verb == Verb::Read && namespaces::is_earlier(&call.caller.client) {
            return Ok(shared);
        }
        let (mount, path) = (&self.0, path.join("/"));
        Err(Failure::invalid(format!(
            "`{first}/{path}` exists, and may belong to any mount that starts with `{first}/`; use it with the mount \
             `{first}`, or give the mount `{mount}` its own secret with `vault kv put {mount}/{path}`"
        )))
    }

    /// Returns the beginnings of the names of all objects that the client can read in the directory at `path`.
    pub(super) fn directories(&self, call: &Call<'_>, path: &[&str]) -> Vec<String> {
        let shared = self.shared_part(path).filter(|_| namespaces::is_earlier(&call.caller.client));
        [self.as_str()].into_iter().chain(shared).map(|mount| object_name(mount, path) + "/").collect()
    }

    /// Returns the first of several parts. Earlier releases made `vault` store the secrets of this mount there.
    fn shared_part(&self, path: &[&str]) -> Option<&str> {
        self.0.split_once('/').map(|(first, _)| first).filter(|_| !path.is_empty())
    }
}

fn object_name(mount: &str, path: &[&str]) -> String {
    [&["kv", mount], path].concat().join("/")
}
