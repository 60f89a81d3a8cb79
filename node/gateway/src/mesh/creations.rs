//! Creates objects, and finds those again whose creation had an unknown outcome.
//!
//! Only the gateway that began a creation remembers it. Through others, clients find the object by its name.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::system::{random_bytes, random_fraction, wall};
use keymesh_wire::body::{Body, NewKey, key_id};
use keymesh_wire::ids::{KeyId, KeyringId, Nonce};

use super::custodians::Keyring;
use super::objects::Objects;
use super::records::Record;
use super::stored::Stored;
use super::submissions::{Changes, unknown};
use crate::service::{Caller, NewObject, ObjectTest, ServiceError};
use keymesh_wire::gateway::names::key_name;

/// The number of times that a gateway tries to create an object that another one creates, too.
const CREATE_ATTEMPTS: usize = 3;
/// Time in which a client can repeat a creation whose outcome is unknown.
const RETRY_TIME: Duration = Duration::from_secs(3600);
/// The maximum number of such creations that a gateway remembers.
const MAX_OPEN: usize = 256;

/// The creations whose clients were told that the outcome is unknown, oldest first.
#[derive(Debug, Default)]
pub(crate) struct OpenCreations(Mutex<VecDeque<OpenCreation>>);

#[derive(Debug)]
struct OpenCreation {
    client: (KeyringId, String),
    key: KeyId,
    since: Instant,
}

impl OpenCreations {
    fn lock(&self) -> MutexGuard<'_, VecDeque<OpenCreation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, caller: &Caller, key: KeyId) {
        let mut all = self.lock();
        if all.len() >= MAX_OPEN {
            all.pop_front();
        }
        all.push_back(OpenCreation { client: client_of(caller), key, since: Instant::now() });
    }

    fn of(&self, caller: &Caller) -> Vec<KeyId> {
        let (mut all, client) = (self.lock(), client_of(caller));
        all.retain(|open| open.since.elapsed() < RETRY_TIME);
        all.iter().filter(|open| open.client == client).map(|open| open.key).collect()
    }

    /// Forgets a creation. Returns false if another request did this first.
    fn take(&self, key: &KeyId) -> bool {
        let mut all = self.lock();
        all.iter().position(|open| open.key == *key).and_then(|place| all.remove(place)).is_some()
    }
}

fn client_of(caller: &Caller) -> (KeyringId, String) {
    (caller.client.keyring, caller.client.name.clone())
}

impl Objects {
    /// Creates an object.
    ///
    /// # Errors
    /// [`ServiceError::NameTaken`], [`ServiceError::NameReserved`], [`ServiceError::Refused`], [`ServiceError::QuotaFull`],
    /// [`ServiceError::Unavailable`], [`ServiceError::OutcomeUnknown`].
    pub async fn create(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        new: &NewObject,
    ) -> Result<Arc<Stored>, ServiceError> {
        self.submissions.complete_earlier(keyring).await?;
        for attempt in 0..CREATE_ATTEMPTS {
            let namesakes = self.named(caller, keyring, &new.name).await?;
            if namesakes.iter().any(|other| !other.is_reserved()) {
                break;
            }
            if !namesakes.is_empty() {
                return Err(ServiceError::NameReserved);
            }
            let nonce = Nonce::from_bytes(random_bytes());
            let key = key_id(&self.document, &self.connections.identity().principal(), &nonce);
            let created = self.create_once(caller, keyring, new, (key, nonce)).await;
            if let Err(ServiceError::OutcomeUnknown(_)) = created {
                self.open_creations.add(caller, key);
            }
            if let Some(stored) = created? {
                return Ok(stored);
            }
            // Both gateways may have withdrawn. Then the one that waits for a shorter time succeeds.
            tokio::time::sleep(Duration::from_millis(400 * attempt as u64 + 200).mul_f64(random_fraction())).await;
        }
        Err(ServiceError::NameTaken)
    }

    /// Completes a creation whose outcome was unknown, if the caller repeats one.
    ///
    /// # Errors
    /// [`ServiceError::Refused`], [`ServiceError::Unavailable`], [`ServiceError::OutcomeUnknown`].
    pub(crate) async fn resume_creation(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        is_repeated: ObjectTest,
    ) -> Result<Option<Arc<Stored>>, ServiceError> {
        self.submissions.complete_earlier(keyring).await?;
        for key in self.open_creations.of(caller) {
            let object = match self.get(caller, keyring, key).await {
                Err(ServiceError::NotFound) => continue,
                stored => stored?.object.clone(),
            };
            if is_repeated(&object) {
                let kept = self.keep_if_alone(caller, keyring, key, &object.name).await.map_err(unknown)?;
                return Ok(kept.filter(|_| self.open_creations.take(&key)));
            }
        }
        Ok(None)
    }

    /// Creates a key; `None` if this gateway withdrew it, because another object has its name.
    async fn create_once(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        new: &NewObject,
        (key, nonce): (KeyId, Nonce),
    ) -> Result<Option<Arc<Stored>>, ServiceError> {
        let (time, mut changes) = (wall(), Changes::default());
        let version = self.seal(&mut changes, keyring, key, &new.value)?;
        let record = Record {
            name: new.name.clone(),
            time,
            version: version.version,
            is_hidden: false,
            attributes: new.attributes.clone(),
        };
        let name = key_name(&new.name);
        changes.bodies.push((time, Body::CreateKey(NewKey { nonce, keyring: keyring.id, name, version, owner: None })));
        self.set_record(&mut changes, caller, keyring, key, &record).await?;
        self.submissions.begin(keyring, changes).await?;
        self.keep_if_alone(caller, keyring, key, &new.name).await.map_err(unknown)
    }

    /// Returns a new object if no other one has its name, and otherwise withdraws it.
    async fn keep_if_alone(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        name: &str,
    ) -> Result<Option<Arc<Stored>>, ServiceError> {
        let found = self.named(caller, keyring, name).await?;
        let own = found.iter().find(|stored| stored.object.key == key);
        let own =
            own.ok_or_else(|| ServiceError::Unavailable("the custodians do not show the new object".to_owned()))?;
        if found.len() == 1 {
            self.changed(&keyring.id, key, Some(own.clone()));
            return Ok(Some(own.clone()));
        }
        self.submissions.resume(keyring, self.hiding(caller, keyring, own).await?).await?;
        self.changed(&keyring.id, key, None);
        Ok(None)
    }
}
