//! The signing keys of the present day. Secret access keys are opened once a day, and only these keys stay in memory.
//!
//! A request has too little time to wait for both a secret and a key, so the keys are loaded in advance. If one is still missing,
//! the request starts to load it, and gives up at its deadline.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use keymesh_client::system::wall;
use keymesh_wire::body::ClientProtocol;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::{Millis, WallTime};
use tokio::sync::watch;

use super::sigv4::DayKey;
use super::{day, secrets};
use crate::service::{Caller, KeyService, RegisteredClient, ServiceError};

/// Time limit for opening a secret.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A key can be loaded some minutes before its day, and is needed until some minutes after it.
const LIFETIME: Duration = Duration::from_secs(25 * 60 * 60);
/// Pause after a secret could not be opened. Requests in this time get the same error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Time before midnight in which the keys of the next day are loaded.
const PRELOAD_TIME: Millis = Millis::seconds(10 * 60);
/// Interval at which the list of clients is checked for keys to load.
const PRELOAD_INTERVAL: Duration = Duration::from_millis(200);
/// Pause between attempts to load one key in advance.
const PRELOAD_RETRY_DELAY: Duration = Duration::from_secs(4 * 60);

type Loaded = Result<Arc<DayKey>, ServiceError>;

/// A secret access key, and the day as in signatures.
type Slot = (KeyId, String);

/// The start and the result of the last attempt to load each key in advance.
pub(crate) type Attempts = BTreeMap<Slot, (Instant, watch::Receiver<Option<Loaded>>)>;

pub(crate) struct DayKeys {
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

    /// Loads keys in advance while a router uses them.
    pub(crate) async fn keep_loaded(keys: Weak<Self>) {
        let mut attempts = Attempts::new();
        while keys.upgrade().map(|keys| keys.preload(&mut attempts, Instant::now(), wall())).is_some() {
            tokio::time::sleep(PRELOAD_INTERVAL).await;
        }
    }

    /// Starts to load the keys of all clients for today, and shortly before midnight for tomorrow.
    ///
    /// After a refusal, only a request tries again on that day, because custodians record each attempt and may ask approvers.
    pub(crate) fn preload(self: &Arc<Self>, attempts: &mut Attempts, now: Instant, time: WallTime) {
        let dates = [time, time.plus(PRELOAD_TIME)].map(day);
        attempts.retain(|(_, date), (started, loading)| {
            let is_refused =
                matches!(*loading.borrow(), Some(Err(ServiceError::Refused | ServiceError::AwaitsApproval(_))));
            dates.contains(date) && (is_refused || now < *started + PRELOAD_RETRY_DELAY)
        });
        for client in self.service.clients(ClientProtocol::Xks) {
            for slot in secrets(&client).flat_map(|(_, secret)| dates.clone().map(|date| (secret, date))) {
                attempts.entry(slot).or_insert_with_key(|(secret, date)| (now, self.load(&client, *secret, date)));
            }
        }
    }

    /// Starts to load a key, unless it is known or being loaded.
    fn load(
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
            // The wait must not keep the keys of a dropped router in memory.
            let weak = Arc::downgrade(&keys);
            drop((keys, sender));
            tokio::time::sleep(lifetime).await;
            if let Some(keys) = weak.upgrade() {
                keys.slots.lock().unwrap_or_else(PoisonError::into_inner).remove(&slot);
            }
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
