//! The values of versions that gateways use themselves, for example to encrypt data. They stay in locked memory, so that a
//! later use needs no custodian.
//!
//! Only a request keeps a version under a replaced root from ending for lack of use. So the gateway repeats the request for such
//! a version in the background while clients use it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_wire::body::ClientOperation;
use keymesh_wire::ids::{KeyringId, VersionId};
use keymesh_wire::secret::{Secret32, SecretBytes};
use tokio::sync::OnceCell;

use super::objects::TIMEOUT;
use super::requests::{Requests, WantedVersion};
use crate::service::{Caller, ServiceError};

/// Maximum number of values. Locked memory is limited.
const MAX_VALUES: usize = 4096;
/// Minimum time between two requests for a version that can end. Each counts for the client's hourly limit.
const REPEAT_INTERVAL: Duration = Duration::from_mins(5);

/// A client and a version that it uses. Clients do not share values, because each needs its own permission.
type Use = (KeyringId, String, VersionId);

/// A value, or the place for it while it is opened.
#[derive(Debug, Default)]
struct Place {
    /// Concurrent requests share one opening.
    value: OnceCell<Arc<Secret32>>,
    /// The time of the last request since the version's root was replaced.
    requested: Mutex<Option<Instant>>,
}

impl Place {
    /// Returns true if the next request is due, and notes it.
    fn take_turn(&self, now: Instant) -> bool {
        let mut requested = self.requested.lock().unwrap_or_else(PoisonError::into_inner);
        requested.take_if(|last| now.duration_since(*last) >= REPEAT_INTERVAL);
        let is_due = requested.is_none();
        requested.get_or_insert(now);
        is_due
    }
}

/// The values that custodians have released to this gateway.
#[derive(Debug)]
pub(crate) struct Values {
    requests: Requests,
    places: Mutex<BTreeMap<Use, Arc<Place>>>,
}

impl Values {
    pub fn new(requests: Requests) -> Self {
        Self { requests, places: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Use, Arc<Place>>> {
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
        if wanted.can_end && place.take_turn(Instant::now()) && place.value.initialized() {
            let (requests, caller, wanted) = (self.requests.clone(), caller.clone(), wanted.clone());
            // Any node that receives the request reports the need, even if the request then fails.
            tokio::spawn(async move { drop(requests.open(&caller, &wanted, operation, TIMEOUT).await) });
        }
        let opening = place
            .value
            .get_or_try_init(|| async { key(&self.requests.open(caller, wanted, operation, TIMEOUT).await?) });
        // Others may have failed to open it, one after the other.
        match tokio::time::timeout(TIMEOUT, opening).await {
            Ok(value) => value.cloned(),
            Err(_) => Err(ServiceError::Unavailable("the key was not opened in time".to_owned())),
        }
    }

    fn place(&self, usage: Use) -> Arc<Place> {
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
        let _ = self.place(usage(caller, wanted)).value.set(value);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_repeated_once_in_each_interval() {
        let (place, start) = (Place::default(), Instant::now());
        let turns = [0, 4, 5, 9, 60].map(|minutes| place.take_turn(start + Duration::from_mins(minutes)));
        assert_eq!(turns, [true, false, true, false, true]);
    }
}
