//! Decides when to fetch each issuer's keys, and keeps the latest ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keymesh_wire::body::KeyAddress;
use keymesh_wire::printable::printable;
use keymesh_wire::time::{BootTime, Millis, Now};
use keymesh_wire::token::{FetchedKeys, JsonWebKey, KeysByAddress};
use tokio::task::JoinSet;

use crate::fetch::{FetchError, Problem};
use crate::route::FetchSettings;

/// Interval at which [`KeyFetcher::poll`] should be called.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between regular fetches, and so the time for which a withdrawn key still works.
const REFRESH_INTERVAL: Millis = Millis::seconds(600);
/// Minimum time between two fetches for unknown keys, because unauthenticated clients can cause them.
const MISS_INTERVAL: Millis = Millis::seconds(60);
/// Seconds until the next attempt, by the number of earlier failures in a row.
const RETRY_SECONDS: [u64; 4] = [2, 5, 15, 60];
/// Maximum number of fetches at a time.
const MAX_RUNNING: usize = 32;

type Fetched = Result<Vec<JsonWebKey>, FetchError>;

/// The keys of the issuers that a node or gateway needs. Dropping it ends its fetches.
#[derive(Debug)]
pub struct KeyFetcher {
    settings: Arc<FetchSettings>,
    sources: BTreeMap<KeyAddress, Source>,
    /// The keys from an earlier run whose addresses are not wanted yet.
    stored: KeysByAddress,
    running: JoinSet<(KeyAddress, Fetched)>,
}

/// The state of one address.
#[derive(Debug)]
struct Source {
    keys: Option<Arc<FetchedKeys>>,
    /// The time of the next fetch; `None` during one.
    due: Option<BootTime>,
    /// The last time that an unknown key caused a fetch.
    missed: Option<BootTime>,
    /// The error of the last fetch, and the number of failures directly before it.
    failure: Option<(FetchError, usize)>,
}

impl KeyFetcher {
    pub fn new(settings: FetchSettings) -> Self {
        Self::with_keys(settings, KeysByAddress::new())
    }

    /// Starts with the keys of an earlier run, which count until a fetch succeeds.
    pub fn with_keys(settings: FetchSettings, stored: KeysByAddress) -> Self {
        Self { settings: Arc::new(settings), sources: BTreeMap::new(), stored, running: JoinSet::new() }
    }

    /// Collects finished fetches, forgets addresses that are not wanted, and starts the fetches that are due. Returns true if
    /// the keys or failures may have changed.
    pub fn poll(&mut self, wanted: &BTreeSet<KeyAddress>, now: Now) -> bool {
        let mut is_changed = !self.sources.keys().eq(wanted);
        while let Some(ended) = self.running.try_join_next() {
            let (address, fetched) = match ended.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(ended) => ended,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is stopping.
                Err(Err(_)) => continue,
            };
            self.sources.entry(address.clone()).and_modify(|source| source.finish(&address, fetched, now));
            is_changed = true;
        }
        if is_changed {
            self.sources.retain(|address, source| wanted.contains(address) || source.due.is_none());
            for address in wanted {
                let new =
                    Source { keys: self.stored.remove(address), due: Some(now.boot), missed: None, failure: None };
                self.sources.entry(address.clone()).or_insert(new);
            }
        }
        self.start_due(now.boot);
        is_changed
    }

    /// Returns the latest keys of each address. They can be too old.
    pub fn keys(&self) -> Arc<KeysByAddress> {
        let fetched = self.sources.iter().filter_map(|(address, source)| Some((address.clone(), source.keys.clone()?)));
        Arc::new(self.stored.clone().into_iter().chain(fetched).collect())
    }

    /// Returns the addresses whose last fetch failed.
    pub fn failures(&self) -> impl Iterator<Item = (&KeyAddress, Problem)> {
        self.sources.iter().filter_map(|(address, source)| Some((address, source.failure.as_ref()?.0.problem)))
    }

    fn start_due(&mut self, now: BootTime) {
        self.sources.values_mut().for_each(|source| source.notice_miss(now));
        let mut due: Vec<_> =
            self.sources.iter_mut().filter(|(_, source)| source.due.is_some_and(|due| due <= now)).collect();
        due.sort_by_key(|(_, source)| source.due);
        for (address, source) in due.into_iter().take(MAX_RUNNING - self.running.len()) {
            source.due = None;
            let (settings, address) = (self.settings.clone(), address.clone());
            self.running.spawn(async move {
                let fetched = settings.fetch(&address).await;
                (address, fetched)
            });
        }
    }
}

impl Source {
    fn notice_miss(&mut self, now: BootTime) {
        if self.keys.as_ref().is_some_and(|keys| keys.has_missed())
            && self.due.is_some_and(|due| due > now)
            && self.missed.is_none_or(|last| now.since(last) >= MISS_INTERVAL)
        {
            (self.due, self.missed) = (Some(now), Some(now));
        }
    }

    fn finish(&mut self, address: &KeyAddress, fetched: Fetched, now: Now) {
        let (url, earlier) = (printable(&address.url), self.failure.take());
        // An empty list also replaces the previous one, because the issuer may have withdrawn all its keys.
        let error = fetched.map_or_else(Some, |keys| {
            let error =
                keys.is_empty().then(|| Problem::Keys.with("none is an RSA, P-256 or P-384 key for signatures"));
            self.keys = Some(Arc::new(FetchedKeys::new(keys, now.wall)));
            error
        });
        let Some(error) = error else {
            if earlier.is_some() {
                tracing::info!(url, "fetched an issuer's keys again");
            }
            self.due = Some(now.boot.plus(REFRESH_INTERVAL));
            return;
        };
        if earlier.as_ref().is_none_or(|(earlier, _)| earlier.problem != error.problem) {
            tracing::warn!(url, %error, "cannot fetch an issuer's keys");
        }
        let failures = earlier.map_or(0, |(_, failures)| (failures + 1).min(RETRY_SECONDS.len() - 1));
        self.due = Some(now.boot.plus(Millis::seconds(RETRY_SECONDS[failures])));
        self.failure = Some((error, failures));
    }
}

#[cfg(test)]
mod tests;
