//! Reads the objects of a keyring from enough custodians.
//!
//! Lists are kept in memory for a few seconds, and include every change that this gateway has made. An object that is not
//! there is always looked for again: clients create new keys if something does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_client::system::wall;
use keymesh_wire::body::KeyState;
use keymesh_wire::entries::{KeyEntry, KeyQuery, Page};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::{DocumentId, KeyId, KeyringId, NodeId, VersionId};
use keymesh_wire::time::Millis;

use super::connections::Connections;
use super::current::CurrentVersions;
use super::custodians::{Custodians, Keyring};
use super::index_keys::IndexKeys;
use super::names::{has_hash, is_index, key_name};
use super::records::{Record, index_version};
use super::requests::{Requests, WantedVersion};
use super::survey::{Survey, SurveyedKey, SurveyedVersion};
use super::values::Values;
use crate::service::{Caller, Gaps, Object, ObjectVersion, ServiceError};

/// Time limit for reading objects.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a list can be used.
pub const LIST_AGE: Duration = Duration::from_secs(2);
/// Time in which custodians must agree.
const AGREEMENT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time in which another gateway should complete a change.
const CHANGE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The delay before the first repetition of a query; it doubles each time.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Time that further custodians have for an answer, in addition to twice the time that the first ones took.
const EXTRA_TIME: Duration = Duration::from_millis(500);
/// Time for which a version without a record can belong to a change in progress.
const CHANGE_TIME: Millis = Millis(3000);
/// The maximum number of objects that a gateway reads from one keyring.
const MAX_OBJECTS: usize = 100_000;

/// An object with what only the gateway needs.
#[derive(Debug, Clone)]
pub struct Stored {
    pub object: Arc<Object>,
    /// The versions with their roots, in the same order.
    pub versions: Vec<SurveyedVersion>,
    /// Versions that encrypt nothing new.
    pub late: BTreeSet<VersionId>,
    /// Absent for a key that users created.
    pub record: Option<Record>,
}

impl Stored {
    /// Combines an object's key with its record; `None` if the object no longer exists for clients.
    fn new(surveyed: SurveyedKey, record: Option<Record>) -> Option<Self> {
        let plain = surveyed.names.iter().find(|name| *name != INDEX_KEY && !has_hash(name));
        let name = record.as_ref().map(|record| &record.name).or(plain)?.clone();
        let created = surveyed.versions.first()?.time;
        let version =
            |known: &SurveyedVersion| ObjectVersion { version: known.version, created: known.time, is_foreign: false };
        let object = Object {
            key: surveyed.key,
            name,
            state: surveyed.state,
            created,
            versions: surveyed.versions.iter().map(version).collect(),
            attributes: record.as_ref().map(|record| record.attributes.clone()).unwrap_or_default(),
            gaps: Gaps::default(),
        };
        let is_gone = surveyed.state == KeyState::Destroyed || record.as_ref().is_some_and(|record| record.is_hidden);
        (!is_gone).then(|| Self { object: Arc::new(object), versions: surveyed.versions, late: surveyed.late, record })
    }

    /// Returns the newest version.
    pub fn newest(&self) -> SurveyedVersion {
        *self.versions.last().expect("an object has a version")
    }

    /// Returns the newest version that no gateway may still withdraw.
    pub fn newest_settled(&self) -> SurveyedVersion {
        let settled = self.record.as_ref().filter(|_| self.is_in_progress());
        let settled = settled.and_then(|record| self.versions.iter().find(|known| known.version == record.version));
        settled.copied().unwrap_or_else(|| self.newest())
    }

    /// Returns true if a gateway has probably added a version and not written its record yet.
    fn is_in_progress(&self) -> bool {
        let newest = self.newest();
        self.record.as_ref().is_some_and(|record| record.version != newest.version)
            && wall().distance(newest.time) < CHANGE_TIME
    }
}

/// The objects of all keyrings that this gateway uses.
#[derive(Debug)]
pub struct Objects {
    pub connections: Connections,
    pub custodians: Arc<Custodians>,
    pub requests: Requests,
    pub values: Values,
    pub document: DocumentId,
    lists: Mutex<BTreeMap<KeyringId, Arc<List>>>,
    pub(super) indexes: IndexKeys,
}

/// The objects of one keyring.
#[derive(Debug, Default)]
struct List {
    content: Mutex<Content>,
    /// Held while the list is read.
    reading: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Content {
    read: Option<Instant>,
    objects: BTreeMap<KeyId, Arc<Stored>>,
    /// The number of changes by this gateway, so that an older list does not replace them.
    changes: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Objects {
    pub fn new(
        document: DocumentId,
        connections: Connections,
        custodians: Arc<Custodians>,
        requests: Requests,
        current: Arc<CurrentVersions>,
    ) -> Self {
        let values = Values::new(requests.clone());
        let (lists, indexes) = (Mutex::default(), IndexKeys::new(current));
        Self { connections, custodians, requests, values, document, lists, indexes }
    }

    fn list(&self, keyring: &KeyringId) -> Arc<List> {
        lock(&self.lists).entry(*keyring).or_default().clone()
    }

    /// Returns all objects of a keyring, from a list of at most this age.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn all(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        age: Duration,
    ) -> Result<Vec<Arc<Stored>>, ServiceError> {
        let (asked_at, list) = (Instant::now(), self.list(&keyring.id));
        let _reading = list.reading.lock().await;
        let changes = {
            let content = lock(&list.content);
            if content.read.is_some_and(|read| read + age >= asked_at) {
                return Ok(content.objects.values().cloned().collect());
            }
            content.changes
        };
        let asked = KeyQuery { keyring: Some(keyring.id), attributes: Some(true), ..KeyQuery::default() };
        let started = Instant::now();
        // In a busy keyring, a statement is always in flight.
        let survey = self.survey_until_settled(keyring, &asked).await?;
        let objects = self.assemble(caller, keyring, survey).await?;
        let objects: BTreeMap<KeyId, Arc<Stored>> =
            objects.into_iter().map(|stored| (stored.object.key, Arc::new(stored))).collect();
        let mut content = lock(&list.content);
        if content.changes == changes {
            (content.read, content.objects) = (Some(started), objects);
            return Ok(content.objects.values().cloned().collect());
        }
        // This gateway changed an object in the meantime, so the next caller reads the list again.
        let newer = content.objects.iter().map(|(key, stored)| (*key, stored.clone()));
        Ok(objects.into_iter().chain(newer).collect::<BTreeMap<_, _>>().into_values().collect())
    }

    /// Returns the object with this name, if it is in a recent list.
    pub fn listed(&self, keyring: &KeyringId, name: &str) -> Option<Arc<Stored>> {
        let list = self.list(keyring);
        let content = lock(&list.content);
        content.read.filter(|read| read.elapsed() < LIST_AGE)?;
        content.objects.values().find(|stored| stored.object.name == name).cloned()
    }

    /// Returns the objects with this name, according to enough custodians. Several exist only while gateways create them at
    /// the same time.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn named(&self, caller: &Caller, keyring: &Keyring, name: &str) -> Result<Vec<Stored>, ServiceError> {
        let asked = KeyQuery {
            keyring: Some(keyring.id),
            name: Some(key_name(name)),
            attributes: Some(true),
            ..KeyQuery::default()
        };
        let mut found = self.read(caller, keyring, &asked, CHANGE_TIMEOUT).await?;
        found.retain(|stored| stored.object.name == name);
        Ok(found)
    }

    /// Returns an object, according to enough custodians. Waits for a short time if another gateway is changing it.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn get(&self, caller: &Caller, keyring: &Keyring, key: KeyId) -> Result<Arc<Stored>, ServiceError> {
        self.get_within(caller, keyring, key, CHANGE_TIMEOUT).await
    }

    /// Returns an object that this gateway is changing. It does not wait for changes in progress, because one of them is the
    /// caller's own.
    ///
    /// # Errors
    /// As [`Objects::get`].
    pub async fn get_during_change(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
    ) -> Result<Arc<Stored>, ServiceError> {
        self.get_within(caller, keyring, key, Duration::ZERO).await
    }

    async fn get_within(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        change_timeout: Duration,
    ) -> Result<Arc<Stored>, ServiceError> {
        let asked = KeyQuery {
            keyring: Some(keyring.id),
            id: Some(key.to_string()),
            attributes: Some(true),
            ..KeyQuery::default()
        };
        let found = self.read(caller, keyring, &asked, change_timeout).await?.pop().map(Arc::new);
        let list = self.list(&keyring.id);
        let mut content = lock(&list.content);
        match &found {
            Some(stored) => drop(content.objects.insert(key, stored.clone())),
            None => drop(content.objects.remove(&key)),
        }
        found.ok_or(ServiceError::NotFound)
    }

    /// Returns an object as it was read last, however long ago.
    pub fn last_known(&self, keyring: &KeyringId, key: &KeyId) -> Option<Arc<Stored>> {
        lock(&self.list(keyring).content).objects.get(key).cloned()
    }

    /// Returns an object as it was read last, or reads it. Custodians check its present state whenever it is used.
    ///
    /// # Errors
    /// As [`Objects::get`].
    pub async fn known(&self, caller: &Caller, keyring: &Keyring, key: KeyId) -> Result<Arc<Stored>, ServiceError> {
        match self.last_known(&keyring.id, &key) {
            Some(stored) => Ok(stored),
            None => self.get(caller, keyring, key).await,
        }
    }

    /// Notes a change by this gateway. `None` if the object is gone.
    pub fn changed(&self, keyring: &KeyringId, key: KeyId, stored: Option<Arc<Stored>>) {
        let list = self.list(keyring);
        let mut content = lock(&list.content);
        content.changes += 1;
        match stored {
            Some(stored) => drop(content.objects.insert(key, stored)),
            None => drop(content.objects.remove(&key)),
        }
    }

    /// Returns a version of an object, or the newest, with the root that it is sealed to.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::NotActive`], [`ServiceError::Refused`], [`ServiceError::Unavailable`].
    pub async fn version(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        version: Option<VersionId>,
    ) -> Result<WantedVersion, ServiceError> {
        let find = |stored: &Stored| {
            let mut versions = stored.versions.iter().rev();
            versions.find(|known| version.is_none_or(|version| version == known.version)).copied()
        };
        let known = self.known(caller, keyring, key).await?;
        let (stored, found) = match find(&known) {
            Some(found) if known.object.state == KeyState::Active => (known, Some(found)),
            // The version may be new, or the key active again.
            _ => {
                let stored = self.get(caller, keyring, key).await?;
                let found = find(&stored);
                (stored, found)
            }
        };
        match stored.object.state {
            KeyState::Active => self.wanted(keyring, key, &found.ok_or(ServiceError::NotFound)?).await,
            state => Err(ServiceError::NotActive(state)),
        }
    }

    /// Returns a version with the root that it is sealed to.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`] if the root's custodians are unknown.
    pub async fn wanted(
        &self,
        keyring: &Keyring,
        key: KeyId,
        version: &SurveyedVersion,
    ) -> Result<WantedVersion, ServiceError> {
        let root = self.custodians.root(&version.root.unwrap_or(keyring.first_root)).await?;
        Ok(WantedVersion { keyring: keyring.id, key, version: version.version, root })
    }

    /// Reads a few objects. Waits while the custodians do not agree about them, and for about `change_timeout` while a gateway
    /// is changing one.
    async fn read(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        asked: &KeyQuery,
        change_timeout: Duration,
    ) -> Result<Vec<Stored>, ServiceError> {
        let (until, mut pause) = (Instant::now() + change_timeout, RETRY_DELAY);
        loop {
            let survey = self.survey_until_settled(keyring, asked).await?;
            if !survey.is_settled {
                let what = asked.name.clone().or_else(|| asked.id.clone()).unwrap_or_default();
                return Err(ServiceError::Unavailable(format!("the custodians do not agree about {what}")));
            }
            let objects = self.assemble(caller, keyring, survey).await?;
            if !objects.iter().any(Stored::is_in_progress) || Instant::now() >= until {
                return Ok(objects);
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
    }

    /// Repeats a query until the custodians agree, for at most [`AGREEMENT_TIMEOUT`]. The repetitions ask so many that a
    /// dishonest one cannot keep the result open.
    pub(super) async fn survey_until_settled(
        &self,
        keyring: &Keyring,
        asked: &KeyQuery,
    ) -> Result<Survey, ServiceError> {
        let (quorums, started) = (&keyring.root.quorums, Instant::now());
        let mut survey = self.survey(keyring, asked, TIMEOUT, |nodes| quorums.can_survey(nodes)).await?;
        let (until, within, mut pause) =
            (Instant::now() + AGREEMENT_TIMEOUT, started.elapsed() * 2 + EXTRA_TIME, RETRY_DELAY);
        while !survey.is_settled && Instant::now() < until {
            tokio::time::sleep(pause).await;
            pause *= 2;
            // If too few answer now, the present result stays.
            let next = self.survey(keyring, asked, within, |nodes| quorums.can_settle(nodes)).await;
            survey = next.unwrap_or(survey);
        }
        Ok(survey)
    }

    /// Merges the responses of custodians, which are asked until `enough` have answered.
    async fn survey(
        &self,
        keyring: &Keyring,
        asked: &KeyQuery,
        within: Duration,
        enough: impl Fn(&BTreeSet<NodeId>) -> bool + Send + Sync,
    ) -> Result<Survey, ServiceError> {
        let (quorums, members) = (&keyring.root.quorums, keyring.root.quorums.members());
        let (path, first) = (format!("/v1/documents/{}/keys", self.document), asked.clone());
        let read = move |session: &mut Session| read_pages(session, &path, &first);
        let answers = self.connections.gather(members.clone(), within, enough, read).await;
        match quorums.can_survey(&answers.nodes()) {
            true => Ok(Survey::of(&answers.shown, quorums)),
            false => Err(answers.error(&members, |nodes| quorums.can_survey(nodes))),
        }
    }

    /// Opens the records of surveyed keys.
    async fn assemble(&self, caller: &Caller, keyring: &Keyring, survey: Survey) -> Result<Vec<Stored>, ServiceError> {
        let records = survey.keys.iter().flat_map(|key| &key.records);
        let needed: BTreeSet<VersionId> = records.filter_map(|record| index_version(record)).collect();
        let indexes = self.indexes(caller, keyring, &needed).await?;
        let now = wall();
        let assembled = survey.keys.into_iter().filter(|key| !is_index(&key.names)).filter_map(|key| {
            let open = |sealed: &Vec<u8>| Record::open(sealed, &key.key, indexes.get(&index_version(sealed)?)?);
            let record = key.records.iter().filter_map(open).max_by_key(|record| record.written(now));
            Stored::new(key, record)
        });
        Ok(assembled.collect())
    }

    /// Forgets the keyrings that have no clients any more.
    pub fn retain(&self, keyrings: &BTreeSet<KeyringId>) {
        lock(&self.lists).retain(|keyring, _| keyrings.contains(keyring));
        self.indexes.retain(keyrings);
    }
}

/// Reads all pages of keys.
fn read_pages(session: &mut Session, path: &str, first: &KeyQuery) -> Result<Vec<KeyEntry>, ClientError> {
    let (mut asked, mut entries) = (first.clone(), Vec::new());
    loop {
        let page: Page<KeyEntry, KeyId> = session.get_json(&query(path, &asked))?;
        entries.extend(page.entries);
        asked.after = page.next;
        if asked.after.is_none() {
            return Ok(entries);
        }
        if entries.len() >= MAX_OBJECTS {
            let what = format!("the keyring has more than {MAX_OBJECTS} keys, which is too many for a gateway");
            return Err(ClientError::Useless { address: session.client().address(), what, passing: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::time::WallTime;

    use super::*;

    #[test]
    fn a_version_that_may_still_be_withdrawn_is_not_settled() {
        let version = |number: u8, time| SurveyedVersion {
            time,
            height: u64::from(number),
            version: VersionId::from_bytes([number; 16]),
            root: None,
        };
        let stored = |second: SurveyedVersion, recorded: Option<&SurveyedVersion>| {
            let first = version(1, WallTime(1));
            let record = recorded.map(|recorded| Record {
                name: "orders".into(),
                time: first.time,
                version: recorded.version,
                is_hidden: false,
                attributes: Vec::new(),
            });
            let surveyed = SurveyedKey {
                key: KeyId::from_bytes([3; 32]),
                names: ["orders".into()].into(),
                state: KeyState::Active,
                versions: vec![first, second],
                late: BTreeSet::new(),
                records: BTreeSet::new(),
            };
            Stored::new(surveyed, record).expect("it exists").newest_settled()
        };
        let (first, new, old) = (version(1, WallTime(1)), version(2, wall()), version(2, WallTime(2)));
        assert_eq!(stored(new, Some(&first)), first, "another gateway is just adding the second version");
        assert_eq!(stored(new, Some(&new)), new, "its record is written");
        assert_eq!(stored(old, Some(&first)), old, "an admin added it long ago");
        assert_eq!(stored(new, None), new, "a key without a record is changed only by admins");
    }
}
