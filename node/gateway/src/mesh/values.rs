//! The values of versions that gateways use themselves, for example to encrypt data. They stay in locked memory, so that a
//! later use needs no custodian.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_wire::body::ClientOperation;
use keymesh_wire::ids::{KeyringId, VersionId};
use keymesh_wire::secret::{Secret32, SecretBytes};
use tokio::sync::OnceCell;

use super::objects::TIMEOUT;
use super::requests::{Requests, WantedVersion};
use crate::service::{Caller, ServiceError};

/// Maximum number of values. Locked memory is limited.
const MAX_VALUES: usize = 4096;

/// A client and a version that it uses. Clients do not share values, because each needs its own permission.
type Use = (KeyringId, String, VersionId);

/// A value, or the place for it while it is opened. Each is opened only once, whoever waits for it.
type Place = Arc<OnceCell<Arc<Secret32>>>;

/// The values that custodians have released to this gateway.
#[derive(Debug)]
pub(crate) struct Values {
    requests: Requests,
    places: Mutex<BTreeMap<Use, Place>>,
}

impl Values {
    pub fn new(requests: Requests) -> Self {
        Self { requests, places: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Use, Place>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value of a version. If it is not known yet, custodians open it for this operation.
    ///
    /// # Errors
    /// [`ServiceError::Refused`], [`ServiceError::Throttled`], [`ServiceError::Unavailable`]; [`ServiceError::Invalid`] if
    /// the value is no key.
    pub async fn get(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        operation: ClientOperation,
    ) -> Result<Arc<Secret32>, ServiceError> {
        let place = self.place(usage(caller, wanted));
        let opening =
            place.get_or_try_init(|| async { key(&self.requests.open(caller, wanted, operation, TIMEOUT).await?) });
        // Others may have failed to open it, one after the other.
        match tokio::time::timeout(TIMEOUT, opening).await {
            Ok(value) => value.cloned(),
            Err(_) => Err(ServiceError::Unavailable("the key was not opened in time".to_owned())),
        }
    }

    fn place(&self, usage: Use) -> Place {
        let mut places = self.lock();
        if places.len() >= MAX_VALUES && !places.contains_key(&usage) {
            places.pop_first();
        }
        places.entry(usage).or_default().clone()
    }

    /// Keeps the value of a version that this gateway has just created.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] if the value is no key.
    pub fn keep(&self, caller: &Caller, wanted: &WantedVersion, value: &SecretBytes) -> Result<(), ServiceError> {
        let value = key(value)?;
        // If it is known already, it is the same.
        let _ = self.place(usage(caller, wanted)).set(value);
        Ok(())
    }

    /// Forgets the values of clients that are no longer registered.
    pub fn retain(&self, is_registered: impl Fn(&KeyringId, &str) -> bool) {
        self.lock().retain(|(keyring, client, _), _| is_registered(keyring, client));
    }
}

fn usage(caller: &Caller, wanted: &WantedVersion) -> Use {
    (wanted.keyring, caller.client.name.clone(), wanted.version)
}

fn key(value: &SecretBytes) -> Result<Arc<Secret32>, ServiceError> {
    let length = || ServiceError::Invalid("key: it does not have 32 bytes, so it cannot encrypt data".to_owned());
    Secret32::from_secret_bytes(value).map(Arc::new).ok_or_else(length)
}
