//! The keys named [`INDEX_KEY`], which encrypt the records of a keyring's objects.
//!
//! Everyone who may create keys in the keyring can create another one, with any date, and would then know what is encrypted
//! under it. So new records use only the key that the client's registration names, which admins signed. The others are
//! only read.
//!
//! Registrations of earlier releases name no key. For their clients, a gateway continues with the key that it used first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_wire::body::ClientOperation;
use keymesh_wire::entries::KeyQuery;
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::{KeyId, KeyringId, VersionId};

use super::current::CurrentVersions;
use super::custodians::Keyring;
use super::objects::{Objects, TIMEOUT};
use super::records::IndexKey;
use super::survey::{Survey, SurveyedKey, SurveyedVersion};
use crate::service::{Caller, ServiceError};
use keymesh_wire::gateway::names::is_index;

/// The index keys that this gateway has opened.
#[derive(Debug)]
pub(crate) struct IndexKeys {
    opened: Mutex<BTreeMap<(KeyringId, VersionId), Arc<IndexKey>>>,
    /// Remembers which keys encrypted records, even after a restart.
    current: Arc<CurrentVersions>,
}

impl IndexKeys {
    pub fn new(current: Arc<CurrentVersions>) -> Self {
        Self { opened: Mutex::default(), current }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(KeyringId, VersionId), Arc<IndexKey>>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the keys of other keyrings than these.
    pub fn retain(&self, keyrings: &BTreeSet<KeyringId>) {
        self.lock().retain(|(keyring, _), _| keyrings.contains(keyring));
    }

    /// Returns the key that encrypts new records of a client, whose registration names `registered`.
    fn select(&self, keys: Vec<SurveyedKey>, registered: Option<KeyId>) -> Option<SurveyedKey> {
        let (mut used, others): (Vec<_>, Vec<_>) = match registered {
            Some(index) => return keys.into_iter().find(|known| known.key == index),
            None => keys.into_iter().partition(|known| self.current.get(&known.key).is_some()),
        };
        // Without a registered key or a used one, all gateways should still select the same.
        used.sort_by_key(|known| known.key);
        used.into_iter().next().or_else(|| others.into_iter().min_by_key(|known| known.versions.first().copied()))
    }

    /// Remembers that a key encrypts records.
    async fn remember(&self, key: KeyId, version: SurveyedVersion) {
        if self.current.get(&key).is_some() {
            return;
        }
        let current = self.current.clone();
        let stored = tokio::task::spawn_blocking(move || current.advance(key, &version)).await;
        if let Ok(Err(error)) = stored {
            tracing::warn!(%key, "cannot remember the key {INDEX_KEY} in the state directory: {error}");
        }
    }
}

impl Objects {
    /// Returns the index key that encrypts new records of the caller's objects; `None` if there is none.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn index(&self, caller: &Caller, keyring: &Keyring) -> Result<Option<Arc<IndexKey>>, ServiceError> {
        let keys = self.index_keys(keyring).await?.keys;
        let Some(SurveyedKey { key, versions, .. }) = self.indexes.select(keys, caller.client.index) else {
            return Ok(None);
        };
        let Some(newest) = versions.last() else { return Ok(None) };
        let index = self.open_index(caller, keyring, key, newest).await?;
        if caller.client.index.is_none() {
            self.indexes.remember(key, *newest).await;
        }
        Ok(Some(index))
    }

    /// Lets the custodians open the caller's index key again, to see whether they can.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`], [`ServiceError::Throttled`]; [`ServiceError::NotFound`] if
    /// there is no such key.
    pub(crate) async fn try_index(&self, caller: &Caller) -> Result<(), ServiceError> {
        let keyring = self.custodians.keyring(&caller.client.keyring).await?;
        let keys = self.index_keys(&keyring).await?.keys;
        let index = self.indexes.select(keys, caller.client.index).ok_or(ServiceError::NotFound)?;
        let wanted = self.wanted(&keyring, index.key, index.versions.last().ok_or(ServiceError::NotFound)?).await?;
        self.requests.open(caller, &wanted, ClientOperation::Read, TIMEOUT).await.map(drop)
    }

    /// Returns these versions of the keyring's index keys. Those that do not exist are missing, because a false record can
    /// name any version.
    pub(super) async fn indexes(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        needed: &BTreeSet<VersionId>,
    ) -> Result<BTreeMap<VersionId, Arc<IndexKey>>, ServiceError> {
        let mut found: BTreeMap<VersionId, Arc<IndexKey>> = {
            let opened = self.indexes.lock();
            let known = |version: &VersionId| Some((*version, opened.get(&(keyring.id, *version))?.clone()));
            needed.iter().filter_map(known).collect()
        };
        if found.len() == needed.len() {
            return Ok(found);
        }
        let survey = self.index_keys(keyring).await?;
        let versions =
            |index: &SurveyedKey| index.versions.iter().map(|version| (index.key, *version)).collect::<Vec<_>>();
        let existing: Vec<(KeyId, SurveyedVersion)> = survey.keys.iter().flat_map(versions).collect();
        for (key, version) in existing {
            if needed.contains(&version.version) && !found.contains_key(&version.version) {
                found.insert(version.version, self.open_index(caller, keyring, key, &version).await?);
            }
        }
        // Without its record, an object would not exist for clients.
        if found.len() == needed.len() {
            Ok(found)
        } else if !survey.is_settled {
            Err(ServiceError::Unavailable(format!("the custodians do not agree about the key {INDEX_KEY}")))
        } else if self.indexes.select(survey.keys, caller.client.index).is_none() {
            Err(no_index(keyring))
        } else {
            Ok(found)
        }
    }

    /// Returns the keys that encrypt records. On both sides of a partition, admins can create one.
    async fn index_keys(&self, keyring: &Keyring) -> Result<Survey, ServiceError> {
        let asked = KeyQuery { keyring: Some(keyring.id), name: Some(INDEX_KEY.to_owned()), ..KeyQuery::default() };
        let mut survey = self.survey_until_settled(keyring, &asked).await?;
        survey.keys.retain(|key| is_index(&key.names) && !key.versions.is_empty());
        Ok(survey)
    }

    async fn open_index(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        version: &SurveyedVersion,
    ) -> Result<Arc<IndexKey>, ServiceError> {
        let id = (keyring.id, version.version);
        let known = self.indexes.lock().get(&id).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let wanted = self.wanted(keyring, key, version).await?;
        // Custodians open this key for every client of the keyring, whatever its operations.
        let value = self.values.get(caller, &wanted, ClientOperation::Read).await?;
        let index = Arc::new(IndexKey { version: version.version, value });
        self.indexes.lock().insert(id, index.clone());
        Ok(index)
    }
}

/// Returns the error for a keyring without the index key that its client needs.
pub(crate) fn no_index(keyring: &Keyring) -> ServiceError {
    tracing::error!(
        keyring = %keyring.id,
        "the keyring has no key `{INDEX_KEY}`; restore its name if it was renamed, or else register the client again"
    );
    ServiceError::Unavailable(format!("the keyring has no key `{INDEX_KEY}`"))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::KeyState;
    use keymesh_wire::time::WallTime;

    use super::*;

    fn index_key(byte: u8, time: u64) -> SurveyedKey {
        let version = SurveyedVersion {
            time: WallTime(time),
            height: 0,
            version: VersionId::from_bytes([byte; 16]),
            root: None,
            capsule: keymesh_wire::ids::BlobHash::from_bytes([0; 32]),
            is_generated: true,
        };
        SurveyedKey {
            key: KeyId::from_bytes([byte; 32]),
            names: [INDEX_KEY.to_owned()].into(),
            state: KeyState::Active,
            is_erased: false,
            versions: vec![version],
            late: BTreeSet::new(),
            records: BTreeSet::new(),
            gaps: Default::default(),
        }
    }

    fn opened_in(folder: &tempfile::TempDir) -> IndexKeys {
        IndexKeys::new(Arc::new(CurrentVersions::open(folder.path().join("versions")).expect("readable")))
    }

    #[test]
    fn a_backdated_index_key_encrypts_no_records() {
        let folder = tempfile::tempdir().expect("a folder");
        let (right, backdated) = (index_key(5, 1000), index_key(1, 1));
        let both = || vec![backdated.clone(), right.clone()];
        assert_eq!(opened_in(&folder).select(both(), Some(right.key)), Some(right.clone()));
        assert_eq!(opened_in(&folder).select(vec![backdated.clone()], Some(right.key)), None, "never another one");
    }

    #[tokio::test]
    async fn without_a_registered_index_key_a_gateway_continues_with_the_first_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let (right, backdated) = (index_key(5, 1000), index_key(1, 1));
        let indexes = opened_in(&folder);
        let first = indexes.select(vec![right.clone()], None).expect("the only one");
        indexes.remember(first.key, first.versions[0]).await;
        for indexes in [indexes, opened_in(&folder)] {
            assert_eq!(indexes.select(vec![backdated.clone(), right.clone()], None), Some(right.clone()));
        }
    }
}
