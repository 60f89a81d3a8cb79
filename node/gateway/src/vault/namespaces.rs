//! Refuses requests that name a namespace. keymesh has none, so two namespaces would share their secrets.
//!
//! Earlier releases ignored the header. Their clients can still use their data, because an upgrade must not stop a server
//! that needs its key. But they cannot change it, because it may belong to another namespace.
//!
//! One token could use all namespaces, so they would promise a separation that only keyrings give. Making them part of
//! a secret's name would hide the data of existing clients.

use axum::http::HeaderMap;

use super::answer::Failure;
use super::mounts::{self, Engine};
use super::request::Verb;
use crate::service::RegisteredClient;

/// Returns a failure if the request names a namespace, unless it is from an earlier client and replaces nothing.
pub(super) fn check(headers: &HeaderMap, client: &RegisteredClient, verb: Verb, path: &[&str]) -> Result<(), Failure> {
    if !names_one(headers) || (is_earlier(client) && replaces_nothing(verb, path)) {
        return Ok(());
    }
    Err(Failure::invalid(
        "keymesh has no namespaces, so all of them would share their secrets; remove the header `X-Vault-Namespace` \
         (`VAULT_NAMESPACE`, or the setting `namespace`), and separate the secrets by mounts or keyrings",
    ))
}

/// Returns true if a client may be older than the separation of namespaces and mounts. Registrations from the level of that
/// release on name the key for attributes.
pub(super) fn is_earlier(client: &RegisteredClient) -> bool {
    client.index.is_none()
}

fn names_one(headers: &HeaderMap) -> bool {
    let is_root = |name: &str| matches!(name.trim_matches('/'), "" | "root");
    headers.get_all("x-vault-namespace").iter().any(|name| !name.to_str().is_ok_and(is_root))
}

fn replaces_nothing(verb: Verb, path: &[&str]) -> bool {
    matches!(verb, Verb::Read | Verb::List)
        || (matches!(path, ["auth" | "sys", ..]) && !matches!(path, ["sys", "import", ..]))
        || matches!(mounts::split(path), Some((Engine::Transit, _, [area, ..])) if *area != "keys")
}
