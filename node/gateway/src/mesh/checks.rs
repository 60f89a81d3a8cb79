//! When a gateway checks the version that encrypts new data, and how long a check counts.
//!
//! Guarantee: a version encrypts only while admins cannot have ended it since its last check. Checks are not stored, so
//! nothing is encrypted after a restart until the custodians have answered.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::system::wall;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{KeyId, KeyringId, RootId, VersionId};
use keymesh_wire::time::{DESTROY_DELAY, WallTime};
use tokio::sync::watch;

use super::stored::Stored;
use crate::service::{Caller, ServiceError};

/// Time for which a check counts. A version ends a day after the admins' decision at the earliest, and an hour is left for
/// clocks that differ.
pub(super) const LIFETIME: Duration = Duration::from_millis(DESTROY_DELAY.0).saturating_sub(Duration::from_hours(1));
/// Time after which a request starts the next check.
const INTERVAL: Duration = Duration::from_secs(15);
/// Time without a check after which requests wait for the next one.
const STALE: Duration = Duration::from_secs(60);
/// The same for a version that relies on a waiver, which admins can end at once.
const STALE_IF_WAIVED: Duration = Duration::from_secs(1);
/// Maximum time of that wait, because encryption continues in an outage. Kubernetes gives up after three seconds.
const STALE_WAIT: Duration = Duration::from_secs(2);

/// A time by both clocks. The wall clock can be set back, and the other one stops while the machine is suspended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stamp {
    wall: WallTime,
    instant: Instant,
}

impl Stamp {
    pub fn now() -> Self {
        Self { wall: wall(), instant: Instant::now() }
    }

    fn since(self, earlier: Self) -> Duration {
        between(earlier.wall, self.wall).max(self.instant.saturating_duration_since(earlier.instant))
    }
}

fn between(start: WallTime, end: WallTime) -> Duration {
    Duration::from_millis(end.0.saturating_sub(start.0))
}

/// A version that may encrypt new data, according to a check.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usable {
    pub version: VersionId,
    /// True if no backup is known to have it.
    pub is_provisional: bool,
    /// The time from which it may be lost, if that can be earlier than [`LIFETIME`] after the check.
    pub until: Option<WallTime>,
}

impl Usable {
    /// Shortens the use of an older version under a replaced root. Admins may have ended it as soon as it had a successor.
    pub fn among(self, stored: &Stored, first_root: RootId, present_root: RootId) -> Self {
        let is_doomed = |root: Option<RootId>| root.unwrap_or(first_root) != present_root;
        let mut pairs = stored.versions.array_windows();
        let pair = pairs.find(|[one, _]| one.version == self.version && is_doomed(one.root));
        let end = pair.map(|[_, next]| WallTime(next.time.0.saturating_add(LIFETIME.as_secs() * 1000)));
        Self { until: self.until.into_iter().chain(end).min(), ..self }
    }
}

/// The result of a check, once it has ended.
type Outcome = Option<Result<(), ServiceError>>;

/// A check that has started.
#[derive(Debug, Clone)]
pub(super) struct Attempt {
    started: Stamp,
    is_awaited: bool,
    outcome: watch::Receiver<Outcome>,
}

impl Attempt {
    /// Waits for a short time if the previous check was long ago, or if the key has changed.
    pub async fn wait_if_stale(&mut self) {
        if self.is_awaited {
            let _ = tokio::time::timeout_at((self.started.instant + STALE_WAIT).into(), self.end()).await;
        }
    }

    /// Waits for the result.
    pub async fn end(&mut self) -> Result<(), ServiceError> {
        let outcome = self.outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(ServiceError::Unavailable("the check of the key ended unexpectedly".to_owned())))
    }

    fn is_running(&self) -> bool {
        self.outcome.borrow().is_none() && self.outcome.has_changed().is_ok()
    }
}

/// A client and a key. Clients do not share checks, because custodians can refuse one of them.
type Use = (KeyringId, String, KeyId);

#[derive(Debug, Default)]
struct Entry {
    /// Absent if the next request has to check the key.
    attempt: Option<Attempt>,
    /// The newest version that the custodians have shown.
    newest: Option<VersionId>,
    /// The start of the last check that custodians answered, and its result.
    answered: Option<(Stamp, Option<Usable>)>,
}

impl Entry {
    fn usable(&self, now: Stamp) -> Option<Usable> {
        let (at, usable) = self.answered?;
        usable.filter(|usable| now.since(at) < LIFETIME && usable.until.is_none_or(|until| now.wall < until))
    }

    /// Notes an answer, unless a later check was faster.
    fn note(&mut self, asked: Stamp, stored: Option<&Stored>, usable: Option<Usable>) {
        if self.answered.is_none_or(|(at, _)| at.instant <= asked.instant) {
            (self.answered, self.newest) = (Some((asked, usable)), stored.map(|stored| stored.newest().version));
        }
    }
}

/// The checks of the keys that have encrypted data lately.
#[derive(Debug, Default)]
pub(super) struct Checks(Mutex<BTreeMap<Use, Entry>>);

impl Checks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Use, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the version that may encrypt now.
    pub fn usable(&self, caller: &Caller, key: KeyId, now: Stamp) -> Option<VersionId> {
        self.lock().get(&usage(caller, key))?.usable(now).map(|usable| usable.version)
    }

    /// Returns the check on which a request relies. If it is a new one, the caller runs it, and sends its result.
    pub fn attempt(&self, caller: &Caller, key: KeyId, now: Stamp) -> (Attempt, Option<watch::Sender<Outcome>>) {
        let mut all = self.lock();
        let entry = all.entry(usage(caller, key)).or_default();
        let age = entry.attempt.as_ref().map_or(STALE, |last| now.since(last.started));
        let usable = entry.usable(now);
        // In an outage, each wait would last until its limit.
        let is_answered = entry
            .attempt
            .as_ref()
            .zip(entry.answered)
            .is_some_and(|(last, (at, _))| last.started.instant <= at.instant);
        let is_waived = is_answered && usable.is_some_and(|usable| usable.is_provisional && usable.until.is_some());
        let is_stale = age >= if is_waived { STALE_IF_WAIVED } else { STALE };
        let is_recent = age < INTERVAL && usable.is_some();
        if let Some(last) = entry.attempt.as_ref().filter(|last| !is_stale && (is_recent || last.is_running())) {
            return (last.clone(), None);
        }
        let (sender, outcome) = watch::channel(None);
        (entry.attempt.insert(Attempt { started: now, is_awaited: is_stale, outcome }).clone(), Some(sender))
    }

    /// Notes what custodians answered to a check that started at `asked`.
    pub fn note(&self, caller: &Caller, key: KeyId, asked: Stamp, stored: Option<&Stored>, usable: Option<Usable>) {
        self.lock().entry(usage(caller, key)).or_default().note(asked, stored, usable);
    }

    /// Notes a key that a protocol has just read. If it has not changed, that saves a check, for which AWS KMS has no time.
    pub fn found(&self, caller: &Caller, stored: &Stored, asked: Stamp) {
        let (mut all, newest) = (self.lock(), stored.newest().version);
        let Some(entry) = all.get_mut(&usage(caller, stored.object.key)) else { return };
        let known = entry.answered.and_then(|(_, usable)| usable);
        if stored.object.state != KeyState::Active || known.is_some_and(|known| stored.late.contains(&known.version)) {
            entry.note(asked, Some(stored), None);
        } else if entry.newest != Some(newest) {
            (entry.newest, entry.attempt) = (Some(newest), None);
        } else if let Some(known) = known.filter(|known| known.version == newest && !known.is_provisional) {
            entry.note(asked, Some(stored), Some(known));
            entry.attempt =
                Some(Attempt { started: asked, is_awaited: false, outcome: watch::channel(Some(Ok(()))).1 });
        }
    }

    /// Forgets expired checks, and all checks of clients that are no longer registered.
    pub fn retain(&self, is_registered: impl Fn(&KeyringId, &str) -> bool, now: Stamp) {
        self.lock().retain(|(keyring, client, _), entry| {
            let is_recent = entry.attempt.as_ref().is_some_and(|last| now.since(last.started) < STALE);
            is_registered(keyring, client) && (is_recent || entry.usable(now).is_some())
        });
    }
}

fn usage(caller: &Caller, key: KeyId) -> Use {
    (caller.client.keyring, caller.client.name.clone(), key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use keymesh_wire::body::ClientProtocol;
    use keymesh_wire::ids::BlobHash;

    use super::*;
    use crate::mesh::survey::{SurveyedKey, SurveyedVersion};
    use crate::service::Gaps;

    const KEY: KeyId = KeyId::from_bytes([3; 32]);
    const HOUR: u64 = 3600;

    fn id(number: u8) -> VersionId {
        VersionId::from_bytes([number; 16])
    }

    /// Returns a key with this many versions, each created at the hour of its number.
    fn key(versions: u8, state: KeyState) -> Stored {
        let version = |number| SurveyedVersion {
            time: WallTime(u64::from(number) * HOUR * 1000),
            height: 0,
            version: id(number),
            root: None,
            is_generated: true,
            capsule: BlobHash::from_bytes([0; 32]),
        };
        let surveyed = SurveyedKey {
            key: KEY,
            names: ["orders".into()].into(),
            state,
            is_erased: false,
            versions: (1..=versions).map(version).collect(),
            late: BTreeSet::new(),
            records: BTreeSet::new(),
            gaps: Gaps::default(),
        };
        Stored::new(surveyed, None).expect("it exists")
    }

    fn confirmed(number: u8) -> Usable {
        Usable { version: id(number), is_provisional: false, until: None }
    }

    /// A gateway whose clocks show seconds since its first check.
    struct Gateway {
        checks: Checks,
        caller: Caller,
        start: Instant,
    }

    #[derive(Debug, PartialEq)]
    enum Request {
        Continues,
        StartsCheck,
        WaitsForCheck,
    }

    impl Gateway {
        fn after_check(usable: Usable) -> Self {
            let client = Arc::new(crate::memory::client("web", ClientProtocol::Vault));
            let caller = Caller { client, session: None, origin: None, shares_from: None };
            let gateway = Self { checks: Checks::default(), caller, start: Instant::now() };
            assert_eq!((gateway.usable(0), gateway.request(0)), (None, Request::WaitsForCheck));
            gateway.checks.note(&gateway.caller, KEY, gateway.at(0), Some(&key(1, KeyState::Active)), Some(usable));
            gateway
        }

        fn at(&self, seconds: u64) -> Stamp {
            Stamp { wall: WallTime(seconds * 1000), instant: self.start + Duration::from_secs(seconds) }
        }

        fn usable(&self, seconds: u64) -> Option<VersionId> {
            self.checks.usable(&self.caller, KEY, self.at(seconds))
        }

        /// Makes a request, whose check gets no answer.
        fn request(&self, seconds: u64) -> Request {
            match self.checks.attempt(&self.caller, KEY, self.at(seconds)) {
                (_, None) => Request::Continues,
                (Attempt { is_awaited: false, .. }, Some(_)) => Request::StartsCheck,
                (Attempt { is_awaited: true, .. }, Some(_)) => Request::WaitsForCheck,
            }
        }

        fn finds(&self, seconds: u64, stored: &Stored) {
            self.checks.found(&self.caller, stored, self.at(seconds));
        }
    }

    #[test]
    fn only_the_first_request_after_a_pause_waits() {
        let gateway = Gateway::after_check(confirmed(1));
        let requests = [14, 15, 16, 75, 76].map(|seconds| gateway.request(seconds));
        let (continues, starts, waits) = (Request::Continues, Request::StartsCheck, Request::WaitsForCheck);
        assert_eq!(requests, [continues, starts, Request::Continues, waits, Request::Continues]);
    }

    #[test]
    fn in_an_outage_a_version_serves_until_it_could_have_ended_by_either_clock() {
        let gateway = Gateway::after_check(confirmed(1));
        gateway.request(22 * HOUR);
        assert_eq!([23 * HOUR - 1, 23 * HOUR].map(|seconds| gateway.usable(seconds)), [Some(id(1)), None]);
        let (early, late) = (gateway.at(1), gateway.at(23 * HOUR));
        for now in [Stamp { wall: early.wall, ..late }, Stamp { instant: early.instant, ..late }] {
            assert_eq!(gateway.checks.usable(&gateway.caller, KEY, now), None);
        }
    }

    #[test]
    fn a_search_replaces_the_check_only_of_an_unchanged_key_that_is_in_a_backup() {
        let gateway = Gateway::after_check(confirmed(1));
        gateway.finds(30 * HOUR, &key(1, KeyState::Active));
        assert_eq!((gateway.request(30 * HOUR), gateway.usable(52 * HOUR)), (Request::Continues, Some(id(1))));
        for expected in [Request::WaitsForCheck, Request::Continues] {
            gateway.finds(30 * HOUR + 1, &key(2, KeyState::Active));
            assert_eq!(gateway.request(30 * HOUR + 1), expected);
        }
        gateway.finds(40 * HOUR, &key(2, KeyState::Active));
        assert_eq!(gateway.usable(53 * HOUR), None, "the version is no longer the newest");
        gateway.finds(41 * HOUR, &key(2, KeyState::Suspended));
        assert_eq!(gateway.usable(41 * HOUR), None);

        let waived = Usable { is_provisional: true, until: Some(WallTime(HOUR * 1000)), ..confirmed(1) };
        let gateway = Gateway::after_check(waived);
        gateway.finds(100, &key(1, KeyState::Active));
        assert_eq!(gateway.request(100), Request::WaitsForCheck);
        let gateway = Gateway::after_check(waived);
        assert_eq!([1, 2].map(|seconds| gateway.request(seconds)), [Request::WaitsForCheck, Request::Continues]);
        assert_eq!([HOUR - 1, HOUR].map(|seconds| gateway.usable(seconds)), [Some(id(1)), None]);
    }

    #[test]
    fn an_older_version_under_a_replaced_root_counts_from_its_successor() {
        let [old, new] = [1, 2].map(|byte| RootId::from_bytes([byte; 32]));
        let until = |number, root| confirmed(number).among(&key(2, KeyState::Active), old, root).until;
        assert_eq!([until(1, new), until(2, new), until(1, old)], [Some(WallTime(25 * HOUR * 1000)), None, None]);
    }

    #[test]
    fn a_slow_check_does_not_undo_a_later_one() {
        let gateway = Gateway::after_check(confirmed(1));
        for (asked, number) in [(20, 2), (19, 1)] {
            let stored = key(number, KeyState::Active);
            gateway.checks.note(&gateway.caller, KEY, gateway.at(asked), Some(&stored), Some(confirmed(number)));
        }
        assert_eq!(gateway.usable(21), Some(id(2)));
    }

    #[test]
    fn keys_that_are_no_longer_used_are_forgotten() {
        for (seconds, is_registered, kept) in [(22 * HOUR, true, 1), (23 * HOUR, true, 0), (1, false, 0)] {
            let gateway = Gateway::after_check(confirmed(1));
            gateway.checks.retain(|_, _| is_registered, gateway.at(seconds));
            assert_eq!(gateway.checks.lock().len(), kept);
        }
    }
}
