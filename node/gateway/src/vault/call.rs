//! An authenticated request, and functions that all engines use to answer it.

use keymesh_wire::secret::SecretBytes;
use serde_json::json;
use tokio::sync::MutexGuard;

use super::answer::{Answer, Failure, Outcome};
use super::fields::Fields;
use super::request::{Query, Verb};
use super::sessions::Login;
use super::transit::KnownKeys;
use crate::locks::Locks;
use crate::service::{Caller, KeyService, NewValue, Object, ServiceError};

/// The number of times that a change is tried when other gateways change the same object.
pub(super) const ATTEMPTS: usize = 5;

/// A request of a client that has shown a valid token.
pub(super) struct Call<'a> {
    pub(super) service: &'a dyn KeyService,
    pub(super) locks: &'a Locks,
    pub(super) known_keys: &'a KnownKeys,
    pub(super) login: Login,
    pub(super) caller: Caller,
    pub(super) verb: Verb,
    pub(super) query: Query,
    pub(super) fields: Fields,
}

impl Call<'_> {
    pub(super) async fn find(&self, name: &str) -> Result<Option<Object>, Failure> {
        Ok(self.service.find(&self.caller, name).await?)
    }

    /// Waits until no other request of this gateway changes the object with this name.
    pub(super) async fn lock(&self, name: &str) -> MutexGuard<'_, ()> {
        self.locks.lock((&self.caller.client.keyring, name)).await
    }

    /// Lists the names directly below the prefixes, which end with a slash. Those with more names below them end with a
    /// slash, too.
    pub(super) async fn list(&self, prefixes: &[String]) -> Outcome {
        // An older list can lack what another gateway has just stored, and clients copy or delete by this one.
        let objects = self.service.list_now(&self.caller).await?;
        let names = prefixes
            .iter()
            .flat_map(|prefix| objects.iter().filter_map(move |object| object.name.strip_prefix(prefix)));
        let mut keys: Vec<&str> = names.filter_map(|name| name.split_inclusive('/').next()).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys.is_empty() { Err(Failure::absent()) } else { Answer::data(&json!({ "keys": keys })) }
    }
}

/// Returns the failure for a change that lost [`ATTEMPTS`] times.
pub(super) fn too_many_conflicts() -> Failure {
    ServiceError::Conflict.into()
}

/// Copies a text into a value to store.
pub(super) fn value(text: &str) -> NewValue {
    NewValue::Secret(SecretBytes::copy_of(text.as_bytes()))
}
