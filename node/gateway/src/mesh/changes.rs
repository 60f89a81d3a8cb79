//! Changes objects, by statements that this gateway signs.
//!
//! A change is complete once enough custodians have stored it that every later survey finds it. Two gateways that change
//! the same object at the same time therefore notice it: each first stores its change, then surveys the custodians, and
//! withdraws if it finds another one. At most one of them succeeds.
//!
//! Every change can also fail with [`ServiceError::OutcomeUnknown`] ([`super::submissions`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keymesh_client::system::{random_bytes, random_fraction, randomness, wall};
use keymesh_opening::Recipient;
use keymesh_wire::body::{Body, KeyOrigin, KeyState, KeyStateChange, NewAttributes, NewVersion, WrappedVersion};
use keymesh_wire::ids::{BlobHash, KeyId, StatementId, VersionId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::{Millis, WallTime};

use super::custodians::Keyring;
use super::index_keys::no_index;
use super::objects::Objects;
use super::records::Record;
use super::requests::WantedVersion;
use super::stored::Stored;
use super::submissions::{Changes, unknown};
use super::survey::{SurveyedVersion, withdrawal_of};
use crate::service::{Caller, Gaps, NewValue, Object, ServiceError};

/// The longest pause after two gateways added a version at the same time.
const CONFLICT_DELAY: Duration = Duration::from_millis(400);

impl Objects {
    /// Adds a version of an object's value and replaces its attributes.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if `last` is not the newest version; [`ServiceError::NotFound`],
    /// [`ServiceError::NotActive`], [`ServiceError::Refused`], [`ServiceError::Unavailable`].
    pub async fn add_version(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        last: Option<VersionId>,
        value: &NewValue,
        attributes: Vec<u8>,
    ) -> Result<Arc<Stored>, ServiceError> {
        self.submissions.complete_earlier(keyring).await?;
        let before = self.get(caller, keyring, key).await?;
        ensure_active(&before)?;
        if last.is_some_and(|last| last != before.newest().version) {
            return Err(ServiceError::Conflict);
        }
        let mut changes = Changes::default();
        let version = self.seal(&mut changes, keyring, key, value)?;
        let added = version.version;
        let time = wall().max(before.newest().time.plus(Millis(1)));
        changes.bodies.push((time, Body::AddVersion(NewVersion { key, keyring: keyring.id, version })));
        // Without the index key, the record could not follow the version.
        self.index(caller, keyring).await?.ok_or_else(|| no_index(keyring))?;
        self.submissions.begin(keyring, changes).await?;
        let completion = async {
            let now = self.get_during_change(caller, keyring, key).await?;
            if now.version(Some(added)).is_none() {
                return Err(ServiceError::Unavailable("the custodians do not show the new version".to_owned()));
            }
            let known: BTreeSet<VersionId> = before.versions.iter().map(|version| version.version).collect();
            let is_other = |version: &SurveyedVersion| version.version != added && !known.contains(&version.version);
            if last.is_some() && now.versions.iter().any(is_other) {
                self.withdraw(keyring, key, added, now.newest().time).await?;
                return Ok(None);
            }
            let (record, mut changes) = (Record { attributes, ..record_of(&now) }, Changes::default());
            self.set_record(&mut changes, caller, keyring, key, &record).await?;
            self.submissions.resume(keyring, changes).await?;
            Ok(Some(self.replaced(keyring, &now, record)))
        };
        if let Some(stored) = completion.await.map_err(unknown)? {
            return Ok(stored);
        }
        self.changed(&keyring.id, key, None);
        // Both gateways may have withdrawn. Then the one that waits for a shorter time succeeds.
        tokio::time::sleep(CONFLICT_DELAY.mul_f64(random_fraction())).await;
        Err(ServiceError::Conflict)
    }

    /// Replaces an object's attributes.
    ///
    /// # Errors
    /// [`ServiceError::NotFound`], [`ServiceError::Refused`], [`ServiceError::Unavailable`].
    pub(crate) async fn set_attributes(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        attributes: Vec<u8>,
    ) -> Result<Arc<Stored>, ServiceError> {
        self.submissions.complete_earlier(keyring).await?;
        let stored = self.get(caller, keyring, key).await?;
        let (record, mut changes) = (Record { attributes, ..record_of(&stored) }, Changes::default());
        self.set_record(&mut changes, caller, keyring, key, &record).await?;
        self.submissions.begin(keyring, changes).await?;
        Ok(self.replaced(keyring, &stored, record))
    }

    /// Changes the state of an object. [`KeyState::Destroyed`] hides it; only admins can have its ciphertexts erased.
    ///
    /// # Errors
    /// [`ServiceError::NotActive`] if the object is in a later state; [`ServiceError::NotFound`],
    /// [`ServiceError::Refused`], [`ServiceError::Unavailable`].
    pub async fn set_state(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        state: KeyState,
    ) -> Result<(), ServiceError> {
        self.submissions.complete_earlier(keyring).await?;
        let stored = self.get(caller, keyring, key).await?;
        let present = stored.object.state;
        if state == KeyState::Destroyed {
            self.submissions.begin(keyring, self.hiding(caller, keyring, &stored).await?).await?;
            self.changed(&keyring.id, key, None);
            return Ok(());
        }
        if state <= present {
            return if state == present { Ok(()) } else { Err(ServiceError::NotActive(present)) };
        }
        let mut changes = Changes::default();
        changes
            .bodies
            .push((wall(), Body::SetKeyState(KeyStateChange { key, keyring: keyring.id, state, is_unused: false })));
        self.submissions.begin(keyring, changes).await?;
        let object = Object { state, ..(*stored.object).clone() };
        let changed = Stored { object: Arc::new(object), ..(*stored).clone() };
        self.changed(&keyring.id, key, Some(Arc::new(changed)));
        Ok(())
    }

    /// Returns the statements that deactivate an object and hide it from clients.
    pub(super) async fn hiding(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        stored: &Stored,
    ) -> Result<Changes, ServiceError> {
        let key = stored.object.key;
        let (time, mut changes) = (next_time(stored), Changes::default());
        if stored.object.state < KeyState::Deactivated {
            let change = KeyStateChange { key, keyring: keyring.id, state: KeyState::Deactivated, is_unused: false };
            changes.bodies.push((time, Body::SetKeyState(change)));
        }
        // The attributes still lack a suffix that admins gave the name.
        let name = stored.record.as_ref().map_or(&stored.object.name, |record| &record.name).clone();
        let record = Record { name, is_hidden: true, time, ..record_of(stored) };
        self.set_record(&mut changes, caller, keyring, key, &record).await?;
        Ok(changes)
    }

    /// Withdraws a version that this gateway has just added.
    async fn withdraw(
        &self,
        keyring: &Keyring,
        key: KeyId,
        version: VersionId,
        newest: WallTime,
    ) -> Result<(), ServiceError> {
        let mut changes = Changes::default();
        let value = NewValue::Secret(SecretBytes::copy_of(&random_bytes::<32>()));
        let by = self.seal_as(&mut changes, keyring, key, withdrawal_of(&version), &value)?;
        let time = wall().max(newest.plus(Millis(1)));
        changes.bodies.push((time, Body::AddVersion(NewVersion { key, keyring: keyring.id, version: by })));
        self.submissions.resume(keyring, changes).await
    }

    /// Notes that this gateway has replaced an object's record, and returns the object.
    fn replaced(&self, keyring: &Keyring, stored: &Stored, record: Record) -> Arc<Stored> {
        let gaps = Gaps { attributes: false, ..stored.object.gaps };
        let object = Object { attributes: record.attributes.clone(), suffix: None, gaps, ..(*stored.object).clone() };
        let changed = Arc::new(Stored { object: Arc::new(object), record: Some(record), ..stored.clone() });
        self.changed(&keyring.id, stored.object.key, Some(changed.clone()));
        changed
    }

    pub(super) async fn set_record(
        &self,
        changes: &mut Changes,
        caller: &Caller,
        keyring: &Keyring,
        key: KeyId,
        record: &Record,
    ) -> Result<(), ServiceError> {
        let index = self.index(caller, keyring).await?.ok_or_else(|| no_index(keyring))?;
        // Its time is after that of the previous record, so it counts even if the parents omit that one.
        let (time, record) = (record.time, changes.ciphertext(record.seal(&key, &index)));
        changes.bodies.push((time, Body::SetAttributes(NewAttributes { key, keyring: keyring.id, record })));
        Ok(())
    }

    pub(super) fn seal(
        &self,
        changes: &mut Changes,
        keyring: &Keyring,
        key: KeyId,
        value: &NewValue,
    ) -> Result<WrappedVersion, ServiceError> {
        self.seal_as(changes, keyring, key, VersionId::from_bytes(random_bytes()), value)
    }

    /// Seals a value to the keyring's root, as a new version.
    fn seal_as(
        &self,
        changes: &mut Changes,
        keyring: &Keyring,
        key: KeyId,
        version: VersionId,
        value: &NewValue,
    ) -> Result<WrappedVersion, ServiceError> {
        let root = &keyring.root;
        root.ensure_present()?;
        let wanted = WantedVersion { keyring: keyring.id, key, version, root: root.clone(), capsule: None };
        let purpose = match value {
            NewValue::Secret(_) if keyring.knows_secrets => CapsulePurpose::Secret { key, version },
            NewValue::Secret(_) | NewValue::Key(_) => CapsulePurpose::Version { key, version },
        };
        let label = self.requests.label(&wanted, purpose);
        let rng = &mut randomness();
        let value = value.bytes().expose_secret();
        let to = Recipient { committees: &root.committees, terms: &root.terms, sets: root.sets.as_ref() };
        let sealed = self.custodians.authors.capsule(to, &label, value, wall(), rng);
        let sealed = sealed.map_err(|error| ServiceError::Invalid(format!("value: {error}")))?;
        let opened = keyring.named_root().map(StatementId::from);
        let (ciphertext, envelope) = (BlobHash::of(&sealed.ciphertext), sealed.named_envelope());
        for blob in sealed.into_blobs() {
            changes.ciphertext(blob);
        }
        // The client decides when another version is needed.
        let origin = Some(KeyOrigin::Imported);
        Ok(WrappedVersion { version, generation: 0, ciphertext, opened, origin, envelope })
    }
}

fn ensure_active(stored: &Stored) -> Result<(), ServiceError> {
    match stored.object.state {
        KeyState::Active => Ok(()),
        state => Err(ServiceError::NotActive(state)),
    }
}

/// Returns the time for the next record of an object.
fn next_time(stored: &Stored) -> WallTime {
    let now = wall();
    Record::next_time(stored.record.as_ref().and_then(|record| record.written(now)), now)
}

/// Returns an object's record as it would be written now.
fn record_of(stored: &Stored) -> Record {
    Record {
        name: stored.object.name.clone(),
        time: next_time(stored),
        version: stored.newest().version,
        is_hidden: false,
        attributes: stored.object.attributes.clone(),
    }
}
