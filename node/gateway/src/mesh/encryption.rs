//! Encrypts and decrypts data under the keys of clients.
//!
//! Encrypting needs no custodian once this gateway has the version's value. A new version of a key is used only after it
//! has been in a backup, and the custodians have decrypted something with it. The gateway returns to an earlier one only if the mesh has
//! lost it, or if a waiver has ended before it reached the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::system::{random_bytes, randomness};
use keymesh_wire::backup::confirmation::BackupConfirmed;
use keymesh_wire::body::{ClientOperation, KeyState};
use keymesh_wire::gateway::MAX_ITEMS;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::secret::{Secret32, SecretBytes};
use tokio::sync::watch;

use super::backups::Backing;
use super::current::CurrentVersions;
use super::custodians::Keyring;
use super::objects::Objects;
use super::requests::WantedVersion;
use super::shared_unsealing::SharedUnsealing;
use super::survey::SurveyedVersion;
use crate::cipher::sealed::{self, SealedData};
use crate::service::{Caller, Encrypted, Item, ServiceError};

/// Time after which a gateway looks for a newer version of a key.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Time without a look after which the present version may have ended. Requests then wait for the next look.
const STALE: Duration = Duration::from_secs(60);
/// Maximum time of that wait, because encryption has to continue in an outage.
const STALE_WAIT: Duration = Duration::from_secs(1);
/// The number of a key's newest versions among which a gateway looks for one that is in a backup.
const MAX_TRIED_VERSIONS: usize = 4;

/// The keys that encrypt data.
#[derive(Debug)]
pub(crate) struct Encryption {
    pub objects: Arc<Objects>,
    current: Arc<CurrentVersions>,
    unsealing: SharedUnsealing,
    checked: Mutex<BTreeMap<KeyId, Check>>,
}

/// The last look for a newer version of a key.
#[derive(Debug, Clone)]
struct Check {
    started: Instant,
    /// If requests wait for it, a channel that closes at its end.
    awaited: Option<watch::Receiver<()>>,
}

impl Encryption {
    pub fn new(objects: Arc<Objects>, current: Arc<CurrentVersions>) -> Self {
        let unsealing = SharedUnsealing::new(objects.requests.clone());
        Self { objects, current, unsealing, checked: Mutex::default() }
    }

    /// Returns the version that encrypts new data. If one is known, it waits for the mesh only briefly, and only after a pause.
    ///
    /// # Errors
    /// [`ServiceError::NotActive`]; for a key that this gateway has never used, also those of [`Objects::get`].
    pub async fn current(self: &Arc<Self>, caller: &Caller, key: KeyId) -> Result<VersionId, ServiceError> {
        if let Some(stored) = self.objects.last_known(&caller.client.keyring, &key)
            && stored.object.state != KeyState::Active
        {
            // It may be active again.
            self.advance(caller, key).await?;
        }
        if self.current.get(&key).is_some()
            && let Check { started, awaited: Some(mut end) } = self.check(caller, key)
        {
            let _ = tokio::time::timeout_at((started + STALE_WAIT).into(), end.changed()).await;
        }
        if let Some(version) = self.current.get(&key) {
            return Ok(version);
        }
        self.advance(caller, key).await?;
        self.current.get(&key).ok_or(ServiceError::NotFound)
    }

    /// Returns the version that encrypts new data, with its root.
    ///
    /// # Errors
    /// Those of [`Encryption::current`] and [`Objects::version`].
    pub(crate) async fn wanted(self: &Arc<Self>, caller: &Caller, key: KeyId) -> Result<WantedVersion, ServiceError> {
        let version = self.current(caller, key).await?;
        let keyring = self.objects.custodians.keyring(&caller.client.keyring).await?;
        match self.objects.version(caller, &keyring, key, Some(version)).await {
            // The key may exist without this version.
            Err(ServiceError::NotFound) => {
                self.advance(caller, key).await?;
                self.objects.version(caller, &keyring, key, Some(self.current(caller, key).await?)).await
            }
            wanted => wanted,
        }
    }

    /// Returns the last look at a key, after starting one if that is due.
    fn check(self: &Arc<Self>, caller: &Caller, key: KeyId) -> Check {
        let mut checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        let age = match checked.get(&key) {
            Some(last) if last.started.elapsed() < CHECK_INTERVAL => return last.clone(),
            last => last.map_or(STALE, |last| last.started.elapsed()),
        };
        let ((running, end), encryption, caller) = (watch::channel(()), self.clone(), caller.clone());
        tokio::spawn(async move {
            if let Err(error) = encryption.advance(&caller, key).await {
                tracing::debug!(%key, %error, "cannot look for a newer version");
            }
            drop(running);
        });
        let check = Check { started: Instant::now(), awaited: (age >= STALE).then_some(end) };
        checked.insert(key, check.clone());
        check
    }

    /// Notes that this gateway has added a version, with this value. If the key encrypts data, this version does so from now
    /// on.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`].
    pub async fn added(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        version: SurveyedVersion,
        value: &SecretBytes,
        before: BackupConfirmed,
    ) -> Result<(), ServiceError> {
        if self.current.get(&key).is_none() || value.len() != Secret32::LEN {
            return Ok(());
        }
        let wanted = self.objects.wanted(keyring, key, &version).await?;
        self.objects.values.keep(caller, &wanted, value)?;
        self.switch(key, version, before.is_required).await
    }

    /// Reads a key, and changes to its newest version if that works. Does not use a version that a gateway is just adding,
    /// because nobody could decrypt the data if the gateway withdraws it.
    async fn advance(&self, caller: &Caller, key: KeyId) -> Result<(), ServiceError> {
        let keyring = self.objects.custodians.keyring(&caller.client.keyring).await?;
        let stored = self.objects.get(caller, &keyring, key).await?;
        if stored.object.state != KeyState::Active {
            return Err(ServiceError::NotActive(stored.object.state));
        }
        let newest = stored.newest_settled();
        self.current.leave(&key, &stored.late);
        if self.current.is_provisional(&key)
            && let Some(present) = self.current.get(&key).and_then(|present| stored.version(Some(present)))
        {
            self.review(&keyring, key, present).await?;
        }
        if !self.current.is_newer(&key, &newest) {
            match self.current.get(&key).filter(|present| stored.version(Some(*present)).is_none()) {
                Some(missing) => self.leave_if_lost(&keyring, key, missing).await?,
                None => return Ok(()),
            }
        }
        // A gateway without a present version may start while the newest ones wait for a backup.
        let is_earlier =
            |one: &&SurveyedVersion| !stored.late.contains(&one.version) && self.current.is_newer(&key, one);
        let earlier = stored.versions.iter().rev().skip_while(|one| **one != newest).skip(1).filter(is_earlier);
        let mut failure = ServiceError::NotFound;
        for version in [&newest].into_iter().chain(earlier).take(MAX_TRIED_VERSIONS) {
            let wanted = self.objects.wanted(&keyring, key, version).await?;
            match self.objects.backups.backing(&wanted).await.and_then(Backing::permit) {
                Ok(is_confirmed) => {
                    self.try_out(caller, &wanted).await?;
                    return self.switch(key, *version, is_confirmed).await;
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Confirms a provisional version, or forgets it if it lacks a backup that is now required.
    async fn review(&self, keyring: &Keyring, key: KeyId, present: SurveyedVersion) -> Result<(), ServiceError> {
        match self.objects.backups.backing(&self.objects.wanted(keyring, key, &present).await?).await? {
            Backing::Confirmed => self.switch(key, present, true).await?,
            Backing::NotRequired => {}
            Backing::Lacking(_) => self.current.leave(&key, &BTreeSet::from([present.version])),
        }
        Ok(())
    }

    /// Forgets the present version of a key, which a survey did not show, if no custodian has it.
    async fn leave_if_lost(&self, keyring: &Keyring, key: KeyId, version: VersionId) -> Result<(), ServiceError> {
        keyring.root.ensure_present()?;
        if !self.objects.is_lost(keyring, key, version).await {
            return Err(ServiceError::Unavailable(format!(
                "some custodians lack {version}, which encrypts new data; retry when all custodians answer and agree"
            )));
        }
        tracing::warn!(
            %key, %version,
            "no custodian has this version any more, as after a restore; data that was encrypted under it cannot be decrypted"
        );
        self.current.leave(&key, &BTreeSet::from([version]));
        Ok(())
    }

    /// Returns the value of a version that encrypts or decrypts data.
    ///
    /// # Errors
    /// Those of [`Values::get`](super::values::Values::get); [`ServiceError::Refused`] if the client may do neither.
    pub async fn value(&self, caller: &Caller, wanted: &WantedVersion) -> Result<Arc<Secret32>, ServiceError> {
        let operations = &caller.client.operations;
        let uses = [ClientOperation::Encrypt, ClientOperation::Decrypt];
        let operation = uses.into_iter().find(|operation| operations.contains(operation));
        self.objects.values.get(caller, wanted, operation.ok_or(ServiceError::Refused)?).await
    }

    /// Makes a version the present one, which must work. Only keys that have encrypted data have a present version.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`] if it cannot be stored.
    async fn switch(&self, key: KeyId, version: SurveyedVersion, is_confirmed: bool) -> Result<(), ServiceError> {
        let current = self.current.clone();
        let stored = tokio::task::spawn_blocking(move || current.advance_as(key, &version, !is_confirmed)).await;
        let failed = |error: String| {
            tracing::error!(%key, "cannot store the new version of a key in the state directory: {error}");
            ServiceError::Unavailable("the gateway cannot write to its state directory".to_owned())
        };
        stored.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
        tracing::info!(%key, version = %version.version, "new data is encrypted under this version");
        Ok(())
    }

    /// Encrypts and decrypts something with a version.
    async fn try_out(&self, caller: &Caller, wanted: &WantedVersion) -> Result<(), ServiceError> {
        let item = || Item { context: Vec::new(), additional: Vec::new(), data: SecretBytes::build(32, |_| {}) };
        let value = self.value(caller, wanted).await?;
        let encrypted = self.seal(wanted, value, vec![item()]).await?;
        if !caller.client.operations.contains(&ClientOperation::Decrypt) {
            return Ok(());
        }
        let data = encrypted.into_iter().map(|encrypted| SecretBytes::from_vec(encrypted.ciphertext));
        let items: Vec<Item> = data.map(|data| Item { data, ..item() }).collect();
        let places: Vec<usize> = (0..items.len()).collect();
        let opened = self.open(caller, wanted, &items, &places).await?;
        let is_right = |opened: &Option<SecretBytes>| opened.as_ref().is_some_and(|data| data.ct_eq(&item().data));
        match opened.iter().all(is_right) {
            true => Ok(()),
            false => Err(ServiceError::Unavailable("the newest version of the key does not decrypt".to_owned())),
        }
    }

    /// Encrypts data under a key.
    ///
    /// # Errors
    /// Those of [`Encryption::wanted`] and [`Encryption::value`].
    pub async fn encrypt(
        self: &Arc<Self>,
        caller: &Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Result<Vec<Encrypted>, ServiceError> {
        let wanted = self.wanted(caller, key).await?;
        let value = self.value(caller, &wanted).await?;
        self.seal(&wanted, value, items).await
    }

    async fn seal(
        &self,
        wanted: &WantedVersion,
        value: Arc<Secret32>,
        items: Vec<Item>,
    ) -> Result<Vec<Encrypted>, ServiceError> {
        let (version, root) = (wanted.version, wanted.root.clone());
        let label = self.objects.requests.label(wanted, CapsulePurpose::Sealed { key: wanted.key, version });
        let seal_one = move |item: &Item| {
            let capsule = |secret: &[u8; 32]| {
                keymesh_custody::seal(&label, &root.committees, secret, &mut randomness())
                    .map(|capsule| capsule.to_bytes())
            };
            sealed::seal(&value, &version, item, &random_bytes(), capsule)
                .map(|ciphertext| Encrypted { version, ciphertext })
                .map_err(|error| ServiceError::Unavailable(error.to_string()))
        };
        // Each item takes a fifth of a millisecond.
        let seal_all = move || items.iter().map(seal_one).collect::<Result<Vec<Encrypted>, ServiceError>>();
        let sealed = tokio::task::spawn_blocking(seal_all).await;
        sealed.unwrap_or_else(|error| Err(ServiceError::Unavailable(error.to_string())))
    }

    /// Decrypts data with the help of the custodians.
    ///
    /// # Errors
    /// Those of [`Objects::version`] and [`Encryption::value`]. Data that cannot be decrypted is an error in the result.
    pub async fn decrypt(
        &self,
        caller: &Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Result<Vec<Result<SecretBytes, ServiceError>>, ServiceError> {
        let keyring = self.objects.custodians.keyring(&caller.client.keyring).await?;
        let mut places: BTreeMap<VersionId, Vec<usize>> = BTreeMap::new();
        for (place, item) in items.iter().enumerate() {
            if let Some(parts) = SealedData::from_bytes(item.data.expose_secret()) {
                places.entry(parts.version).or_default().push(place);
            }
        }
        let invalid = || Err(ServiceError::Invalid("ciphertext".to_owned()));
        let mut results: Vec<Result<SecretBytes, ServiceError>> = items.iter().map(|_| invalid()).collect();
        for (version, places) in places {
            let wanted = match self.objects.version(caller, &keyring, key, Some(version)).await {
                // The data names a version that the key does not have.
                Err(ServiceError::NotFound) if self.objects.last_known(&keyring.id, &key).is_some() => continue,
                wanted => wanted?,
            };
            for places in places.chunks(MAX_ITEMS) {
                let opened = self.open(caller, &wanted, &items, places).await?;
                for (place, data) in places.iter().zip(opened) {
                    results[*place] = data.map_or_else(invalid, Ok);
                }
            }
        }
        Ok(results)
    }

    /// Decrypts the items in these places, which belong to one version.
    async fn open(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        items: &[Item],
        places: &[usize],
    ) -> Result<Vec<Option<SecretBytes>>, ServiceError> {
        let value = self.value(caller, wanted).await?;
        let parts = |place: &usize| SealedData::from_bytes(items[*place].data.expose_secret());
        let capsules = places.iter().filter_map(parts).map(|parts| parts.capsule.to_vec()).collect();
        let secrets = self.unsealing.unseal(caller, wanted, capsules).await?;
        let open = |(place, secret): (&usize, Option<SecretBytes>)| {
            parts(place)?.open(&value, secret?.expose_secret(), &items[*place])
        };
        Ok(places.iter().zip(secrets).map(open).collect())
    }
}
