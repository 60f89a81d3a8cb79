//! Encrypts and decrypts data under the keys of clients.
//!
//! Encrypting needs no custodian once this gateway has the version's value, as long as its last check counts ([`super::checks`]).
//! A new version of a key is used only after it has been in a backup, and the custodians have decrypted something with it. The
//! gateway returns to an earlier one only if the mesh has lost it, or if a waiver has ended before it reached the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_client::system::{random_bytes, randomness};
use keymesh_wire::backup::confirmation::BackupConfirmed;
use keymesh_wire::body::{ClientOperation, KeyState};
use keymesh_wire::gateway::MAX_ITEMS;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::secret::{Secret32, SecretBytes};

use super::backups::Backing;
use super::checks::{Checks, LIFETIME, Stamp, Usable};
use super::current::CurrentVersions;
use super::custodians::Keyring;
use super::objects::Objects;
use super::requests::WantedVersion;
use super::shared_unsealing::SharedUnsealing;
use super::stored::Stored;
use super::survey::SurveyedVersion;
use crate::cipher::sealed::{self, SealedData};
use crate::service::{Caller, Encrypted, Item, ServiceError};

/// The number of a key's newest versions among which a gateway looks for one that is in a backup.
const MAX_TRIED_VERSIONS: usize = 4;

/// The keys that encrypt data.
#[derive(Debug)]
pub(crate) struct Encryption {
    pub objects: Arc<Objects>,
    current: Arc<CurrentVersions>,
    unsealing: SharedUnsealing,
    pub(super) checks: Checks,
}

impl Encryption {
    pub fn new(objects: Arc<Objects>, current: Arc<CurrentVersions>) -> Self {
        let unsealing = SharedUnsealing::new(objects.requests.clone());
        Self { objects, current, unsealing, checks: Checks::default() }
    }

    /// Returns the version that encrypts new data. While the last check counts, it waits for the mesh only briefly.
    ///
    /// # Errors
    /// [`ServiceError::NotActive`], and those of [`Objects::get`].
    pub async fn current(self: &Arc<Self>, caller: &Caller, key: KeyId) -> Result<VersionId, ServiceError> {
        let known = self.objects.last_known(&caller.client.keyring, &key);
        if known.is_some_and(|known| known.object.state != KeyState::Active) {
            // It may be active again.
            self.check(caller, key).await?;
        }
        let (mut attempt, new) = self.checks.attempt(caller, key, Stamp::now());
        if let Some(outcome) = new {
            // The check continues if the request gives up.
            let (encryption, caller) = (self.clone(), caller.clone());
            tokio::spawn(async move {
                let checked = encryption.check(&caller, key).await;
                if let Err(error) = &checked {
                    tracing::debug!(%key, %error, "cannot check the version that encrypts new data");
                }
                outcome.send_replace(Some(checked));
            });
        }
        attempt.wait_if_stale().await;
        if let Some(version) = self.checks.usable(caller, key, Stamp::now()) {
            return Ok(version);
        }
        let checked = attempt.end().await;
        self.checks.usable(caller, key, Stamp::now()).ok_or_else(|| match checked {
            Err(ServiceError::Unavailable(reason)) => unconfirmed(&reason),
            Err(error) => error,
            Ok(()) => unconfirmed("the key or its waiver is just changing"),
        })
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
                self.check(caller, key).await?;
                self.objects.version(caller, &keyring, key, Some(self.current(caller, key).await?)).await
            }
            wanted => wanted,
        }
    }

    /// Notes that this gateway has added the newest version, with this value. If the key encrypts data, this becomes its
    /// present version.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`].
    pub async fn added(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        stored: &Stored,
        value: &SecretBytes,
        before: BackupConfirmed,
    ) -> Result<(), ServiceError> {
        let (key, version) = (stored.object.key, stored.newest());
        if self.current.get(&key).is_none() || value.len() != Secret32::LEN {
            return Ok(());
        }
        let wanted = self.objects.wanted(keyring, key, &version).await?;
        self.objects.values.keep(caller, &wanted, value)?;
        let usable = self.switch(key, version, before).await?;
        self.checks.note(caller, key, Stamp::now(), Some(stored), Some(usable));
        Ok(())
    }

    /// Reads a key, notes whether its present version may still encrypt, and changes to a newer one if that works.
    async fn check(&self, caller: &Caller, key: KeyId) -> Result<(), ServiceError> {
        let asked = Stamp::now();
        let keyring = self.objects.custodians.keyring(&caller.client.keyring).await?;
        let stored = match self.objects.get(caller, &keyring, key).await {
            Err(ServiceError::NotFound) => {
                self.checks.note(caller, key, asked, None, None);
                return Err(ServiceError::NotFound);
            }
            stored => stored?,
        };
        let note = |usable: Option<Usable>| {
            let usable = usable.map(|usable| usable.among(&stored, keyring.first_root, keyring.root.id));
            self.checks.note(caller, key, asked, Some(&stored), usable);
        };
        if stored.object.state != KeyState::Active {
            note(None);
            return Err(ServiceError::NotActive(stored.object.state));
        }
        self.current.leave(&key, &stored.late);
        let present = self.review(&keyring, &stored).await?;
        // Without a present version, requests wait for the rest.
        note(present);
        if let Some(newer) = self.advance(caller, &keyring, &stored).await? {
            note(Some(newer));
        }
        Ok(())
    }

    /// Returns the present version if the custodians show it. Confirms a provisional one, or forgets it if it lacks a backup that
    /// is now required.
    async fn review(&self, keyring: &Keyring, stored: &Stored) -> Result<Option<Usable>, ServiceError> {
        let key = stored.object.key;
        let Some(present) = self.current.get(&key).and_then(|present| stored.version(Some(present))) else {
            return Ok(None);
        };
        if !self.current.is_provisional(&key) {
            return Ok(Some(Usable { version: present.version, is_provisional: false, until: None }));
        }
        match self.objects.backups.backing(&self.objects.wanted(keyring, key, &present).await?).await?.permit() {
            Ok(backup) if backup.is_required => self.switch(key, present, backup).await.map(Some),
            Ok(backup) => Ok(Some(usable(&present, backup))),
            Err(_) => {
                self.current.leave(&key, &BTreeSet::from([present.version]));
                Ok(None)
            }
        }
    }

    /// Changes to the newest version that works; `None` if that is the present one. Does not use a version that a gateway is just
    /// adding, because the data would be lost if that gateway withdrew it.
    async fn advance(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        stored: &Stored,
    ) -> Result<Option<Usable>, ServiceError> {
        let (key, newest) = (stored.object.key, stored.newest_settled());
        if !self.current.is_newer(&key, &newest) {
            match self.current.get(&key).filter(|present| stored.version(Some(*present)).is_none()) {
                Some(missing) => self.leave_if_lost(keyring, key, missing).await?,
                // Another client's check may just have changed to it.
                None if self.checks.usable(caller, key, Stamp::now()) != self.current.get(&key) => {
                    return self.review(keyring, stored).await;
                }
                None => return Ok(None),
            }
        }
        // A gateway without a present version may start while the newest ones wait for a backup.
        let is_earlier =
            |one: &&SurveyedVersion| !stored.late.contains(&one.version) && self.current.is_newer(&key, one);
        let earlier = stored.versions.iter().rev().skip_while(|one| **one != newest).skip(1).filter(is_earlier);
        let mut failure = ServiceError::NotFound;
        for version in [&newest].into_iter().chain(earlier).take(MAX_TRIED_VERSIONS) {
            let wanted = self.objects.wanted(keyring, key, version).await?;
            match self.objects.backups.backing(&wanted).await.and_then(Backing::permit) {
                Ok(backup) => {
                    self.try_out(caller, &wanted).await?;
                    return self.switch(key, *version, backup).await.map(Some);
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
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
    async fn switch(
        &self,
        key: KeyId,
        version: SurveyedVersion,
        backup: BackupConfirmed,
    ) -> Result<Usable, ServiceError> {
        let current = self.current.clone();
        let stored = tokio::task::spawn_blocking(move || current.advance_as(key, &version, !backup.is_required)).await;
        let failed = |error: String| {
            tracing::error!(%key, "cannot store the new version of a key in the state directory: {error}");
            ServiceError::Unavailable("the gateway cannot write to its state directory".to_owned())
        };
        stored.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
        tracing::info!(%key, version = %version.version, "new data is encrypted under this version");
        Ok(usable(&version, backup))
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

fn usable(version: &SurveyedVersion, backup: BackupConfirmed) -> Usable {
    Usable { version: version.version, is_provisional: !backup.is_required, until: backup.waived_until }
}

fn unconfirmed(reason: &str) -> ServiceError {
    ServiceError::Unavailable(format!(
        "{reason}; the gateway encrypts only under a version that custodians have confirmed since its start, and in the last {} hours",
        LIFETIME.as_secs() / 3600
    ))
}
