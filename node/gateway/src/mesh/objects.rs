//! Reads the objects of a keyring from enough custodians.
//!
//! Lists are kept in memory for a few seconds, and include every change that this gateway has made. An object that is not
//! there is always looked for again: clients create new keys if something does not exist.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_client::system::wall;
use keymesh_wire::body::KeyState;
use keymesh_wire::entries::{KeyEntry, KeyQuery, Page};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{DocumentId, KeyId, KeyringId, NodeId, VersionId};

use super::backups::Backups;
use super::connections::{Answers, Connections};
use super::creations::OpenCreations;
use super::current::CurrentVersions;
use super::custodians::{Custodians, Keyring};
use super::index_keys::IndexKeys;
use super::records::Record;
use super::requests::{Requests, WantedVersion};
use super::stored::Stored;
use super::submissions::Submissions;
use super::survey::{Survey, SurveyedVersion, is_lost};
use super::values::Values;
use crate::service::{Caller, Object, ServiceError};
use keymesh_wire::gateway::index_version;
use keymesh_wire::gateway::names::{is_index, key_names};

/// Time limit for reading objects.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a list can be used.
pub(crate) const LIST_AGE: Duration = Duration::from_secs(2);
/// Time in which custodians must agree.
const AGREEMENT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time in which another gateway should complete a change.
const CHANGE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The delay before the first repetition of a query; it doubles each time.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Time that further custodians have for an answer, in addition to twice the time that the first ones took.
const EXTRA_TIME: Duration = Duration::from_millis(500);
/// The maximum number of objects that a gateway reads from one keyring.
const MAX_OBJECTS: usize = 100_000;

/// The objects of all keyrings that this gateway uses.
#[derive(Debug)]
pub(crate) struct Objects {
    pub connections: Connections,
    pub custodians: Arc<Custodians>,
    pub requests: Requests,
    pub values: Values,
    pub backups: Backups,
    pub document: DocumentId,
    lists: Mutex<BTreeMap<KeyringId, Arc<List>>>,
    pub(super) indexes: IndexKeys,
    pub(super) submissions: Submissions,
    pub(super) open_creations: OpenCreations,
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
    /// The names by which clients found objects whose records are lost.
    recovered_names: BTreeMap<KeyId, String>,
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
        let (values, backups) = (Values::new(requests.clone()), Backups::new(connections.clone()));
        let (lists, indexes) = (Mutex::default(), IndexKeys::new(current));
        let (submissions, open_creations) = (Submissions::new(connections.clone(), document), OpenCreations::default());
        Self {
            connections,
            custodians,
            requests,
            values,
            backups,
            document,
            lists,
            indexes,
            submissions,
            open_creations,
        }
    }

    fn list(&self, keyring: &KeyringId) -> Arc<List> {
        lock(&self.lists).entry(*keyring).or_default().clone()
    }

    /// Returns all objects of a keyring, including reserved ones, from a list of at most this age.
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
        // In a busy keyring, a statement is always in flight. So only the existence of objects has to be certain.
        let survey = self.survey_until_settled(keyring, &asked).await?;
        if let Some(key) = survey.undecided.first() {
            return Err(ServiceError::Unavailable(format!("the custodians do not agree whether {key} exists")));
        }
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

    /// Returns the objects with this name, according to enough custodians. Several exist while gateways create them at
    /// the same time, or if a creation with an unknown outcome arrives after a retry. The one that was written last is first.
    /// The result includes reserved ones.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn named(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        name: &str,
    ) -> Result<Vec<Arc<Stored>>, ServiceError> {
        let mut found = Vec::new();
        for name in key_names(name) {
            let asked =
                KeyQuery { keyring: Some(keyring.id), name: Some(name), attributes: Some(true), ..KeyQuery::default() };
            found.extend(self.read(caller, keyring, &asked, CHANGE_TIMEOUT).await?);
        }
        for stored in found.iter_mut().filter(|stored| stored.object.gaps.attributes) {
            lock(&self.list(&keyring.id).content).recovered_names.insert(stored.object.key, name.to_owned());
            set_name(stored, name);
        }
        found.retain(|stored| stored.object.name == name);
        found.sort_by_key(|stored| Reverse(stored.record.as_ref().map(|record| record.time)));
        Ok(found.into_iter().map(Arc::new).collect())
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
    pub(crate) async fn get_during_change(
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
        let found = self.read(caller, keyring, &asked, change_timeout).await?.pop();
        let found = found.filter(|stored| !stored.is_reserved()).map(Arc::new);
        let list = self.list(&keyring.id);
        let mut content = lock(&list.content);
        match &found {
            Some(stored) => drop(content.objects.insert(key, stored.clone())),
            None => drop(content.objects.remove(&key)),
        }
        found.ok_or(ServiceError::NotFound)
    }

    /// Returns an object as it was read last, however long ago.
    pub(crate) fn last_known(&self, keyring: &KeyringId, key: &KeyId) -> Option<Arc<Stored>> {
        lock(&self.list(keyring).content).objects.get(key).cloned()
    }

    /// Returns an object as it was read last, or reads it. Custodians check its present state whenever it is used.
    ///
    /// # Errors
    /// As [`Objects::get`].
    pub(crate) async fn known(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
    ) -> Result<Arc<Stored>, ServiceError> {
        match self.last_known(&keyring.id, &key) {
            Some(stored) => Ok(stored),
            None => self.get(caller, keyring, key).await,
        }
    }

    /// Notes a change by this gateway. `None` if the object is gone.
    pub(crate) fn changed(&self, keyring: &KeyringId, key: KeyId, stored: Option<Arc<Stored>>) {
        let list = self.list(keyring);
        let mut content = lock(&list.content);
        content.changes += 1;
        match stored {
            Some(stored) => drop(content.objects.insert(key, stored)),
            None => drop(content.objects.remove(&key)),
        }
    }

    /// Returns a version of an object, or the newest that is not foreign, with the root that it is sealed to.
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
        let known = self.known(caller, keyring, key).await?;
        let (stored, found) = match known.version(version) {
            Some(found) if known.object.state == KeyState::Active => (known, Some(found)),
            // The version may be new, or the key active again.
            _ => {
                let stored = self.get(caller, keyring, key).await?;
                let found = stored.version(version);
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
        Ok(WantedVersion { keyring: keyring.id, key, version: version.version, root, capsule: Some(version.capsule) })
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
    /// dishonest one cannot keep the result open. Keys that appear in the meantime are not undecided: they are newer than
    /// the query.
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
            let enough = |nodes: &BTreeSet<NodeId>| quorums.can_settle(nodes) && quorums.can_store(nodes);
            if let Ok(next) = self.survey(keyring, asked, within, enough).await {
                survey = Survey { undecided: &next.undecided & &survey.undecided, ..next };
            }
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
        let answers = self.ask(members.clone(), asked, within, enough).await;
        match quorums.can_survey(&answers.nodes()) {
            true => Ok(Survey::of(&answers.shown, quorums)),
            false => Err(answers.error(&members, |nodes| quorums.can_survey(nodes))),
        }
    }

    /// Returns true if every custodian says that it does not have this version of a key.
    pub(super) async fn is_lost(&self, keyring: &Keyring, key: KeyId, version: VersionId) -> bool {
        let (quorums, members) = (&keyring.root.quorums, keyring.root.quorums.members());
        let asked = KeyQuery { keyring: Some(keyring.id), id: Some(key.to_string()), ..KeyQuery::default() };
        let answers = self.ask(members.clone(), &asked, TIMEOUT, |nodes| *nodes == members).await;
        is_lost(&version, &answers.shown, quorums)
    }

    /// Sends a query to these nodes, until `enough` have answered.
    async fn ask(
        &self,
        nodes: BTreeSet<NodeId>,
        asked: &KeyQuery,
        within: Duration,
        enough: impl Fn(&BTreeSet<NodeId>) -> bool + Send + Sync,
    ) -> Answers<Vec<KeyEntry>> {
        let (path, first) = (format!("/v1/documents/{}/keys", self.document), asked.clone());
        let until = Instant::now() + within;
        let read = move |session: &mut Session| read_pages(session, &path, &first, until);
        self.connections.gather(nodes, within, enough, read).await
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
        let mut objects: Vec<Stored> = assembled.collect();
        for stored in objects.iter_mut().filter(|stored| stored.object.gaps.attributes) {
            if let Some(name) = lock(&self.list(&keyring.id).content).recovered_names.get(&stored.object.key) {
                set_name(stored, name);
            }
        }
        Ok(objects)
    }

    /// Forgets the keyrings that have no clients any more.
    pub fn retain(&self, keyrings: &BTreeSet<KeyringId>) {
        lock(&self.lists).retain(|keyring, _| keyrings.contains(keyring));
        self.indexes.retain(keyrings);
    }
}

fn set_name(stored: &mut Stored, name: &str) {
    stored.object = Arc::new(Object { name: name.to_owned(), ..(*stored.object).clone() });
}

/// Reads all pages of keys. Gives up at `until`, because a node that never sends the last page would occupy a thread.
pub(super) fn read_pages(
    session: &mut Session,
    path: &str,
    first: &KeyQuery,
    until: Instant,
) -> Result<Vec<KeyEntry>, ClientError> {
    let (mut asked, mut entries) = (first.clone(), Vec::new());
    loop {
        let page: Page<KeyEntry, KeyId> =
            session.get_json(&query(path, &asked)).map_err(|error| match error.code() {
                // Keyrings are never removed. Nodes hide one from a gateway that has no client in it any more.
                Some(Code::NotFound) => ClientError::Wire { address: error.address(), source: WireError::refused() },
                _ => error,
            })?;
        if !page.advances(asked.after.as_ref()) || (page.next.is_some() && Instant::now() >= until) {
            let what = "its list of keys does not end".to_owned();
            return Err(ClientError::Useless { address: session.client().address(), what, passing: true });
        }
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
