//! The signing keys of the present day. Secret access keys are opened once a day, and only these keys stay in memory.
//!
//! A request does not wait for the custodians longer than it has time. The key is loaded anyway, for the next request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keymesh_wire::ids::KeyId;
use tokio::sync::watch;

use super::sigv4::DayKey;
use crate::service::{Caller, KeyService, RegisteredClient, ServiceError};

/// Time limit for opening a secret.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A key can be loaded some minutes before its day, and is needed until some minutes after it.
const LIFETIME: Duration = Duration::from_secs(25 * 60 * 60);
/// Pause after a secret could not be opened. Requests in this time get the same error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

type Loaded = Result<Arc<DayKey>, ServiceError>;

/// A secret access key, and the day as in signatures.
type Slot = (KeyId, String);

pub struct DayKeys {
    service: Arc<dyn KeyService>,
    slots: Mutex<BTreeMap<Slot, watch::Receiver<Option<Loaded>>>>,
}

impl DayKeys {
    pub fn new(service: Arc<dyn KeyService>) -> Arc<Self> {
        Arc::new(Self { service, slots: Mutex::default() })
    }

    /// Returns the key that signs the client's requests on a day. Callers ensure that the day is today or next to it,
    /// because each day costs one use of the secret.
    ///
    /// # Errors
    /// The error with which the secret could not be opened.
    pub async fn get(self: &Arc<Self>, client: &Arc<RegisteredClient>, secret: KeyId, date: &str) -> Loaded {
        let mut loading = self.load(client, secret, date);
        let loaded = loading.wait_for(Option::is_some).await.ok().and_then(|loaded| loaded.clone());
        loaded.unwrap_or_else(|| Err(ServiceError::Unavailable("the secret was not loaded".to_owned())))
    }

    /// Starts to load a key, unless it is known or being loaded.
    pub fn load(
        self: &Arc<Self>,
        client: &Arc<RegisteredClient>,
        secret: KeyId,
        date: &str,
    ) -> watch::Receiver<Option<Loaded>> {
        let slot = (secret, date.to_owned());
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = slots.get(&slot) {
            return known.clone();
        }
        let (sender, receiver) = watch::channel(None);
        slots.insert(slot.clone(), receiver.clone());
        let (keys, client) = (self.clone(), client.clone());
        tokio::spawn(async move {
            let loaded = keys.open(client, &slot).await;
            let lifetime = if loaded.is_ok() { LIFETIME } else { RETRY_DELAY };
            sender.send_replace(Some(loaded));
            tokio::time::sleep(lifetime).await;
            keys.slots.lock().unwrap_or_else(PoisonError::into_inner).remove(&slot);
        });
        receiver
    }

    async fn open(&self, client: Arc<RegisteredClient>, (secret, date): &Slot) -> Loaded {
        let caller =
            Caller { client, session: None, origin: Some("signatures of AWS KMS".to_owned()), shares_from: None };
        let value = tokio::time::timeout(LOAD_TIMEOUT, self.service.read(&caller, *secret, None)).await;
        let value = value.unwrap_or_else(|_| Err(ServiceError::Unavailable("timeout".to_owned())))?;
        Ok(Arc::new(DayKey::new(&value.bytes, date)))
    }
}
