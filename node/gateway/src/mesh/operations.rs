//! What each operation of a client checks, and how it uses the custodians.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keymesh_wire::backup::confirmation::BackupConfirmed;
use keymesh_wire::body::{ClientOperation, ClientProtocol, KeyState};
use keymesh_wire::gateway::TangMachine;
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId, VersionId};
use keymesh_wire::secret::SecretBytes;

use super::MeshService;
use super::checks::Stamp;
use super::custodians::Keyring;
use super::objects::{LIST_AGE, TIMEOUT};
use super::rounds::Rounds;
use super::stored::Stored;
use crate::cipher::fixed::{ADDITIONAL_BYTES, Metadata, SelectedKey};
use crate::service::{
    ATTRIBUTE_BYTES, Caller, Encrypted, FixedSize, Item, KeyTest, NewObject, NewValue, Object, ObjectTest,
    ServiceError, VALUE_BYTES, Value, check_length,
};

/// A search for a name, which the requests of one client and session share.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Search {
    client: (KeyringId, String),
    session: Option<PrincipalId>,
    name: String,
}

pub(super) type Searches = Rounds<Search, (Caller, Arc<Keyring>), Vec<Arc<Stored>>>;

impl MeshService {
    /// Returns the objects with this name.
    async fn search(
        &self,
        caller: &Caller,
        keyring: Arc<Keyring>,
        name: &str,
    ) -> Result<Vec<Arc<Stored>>, ServiceError> {
        let (objects, name) = (self.objects.clone(), name.to_owned());
        let search = Search {
            client: (keyring.id, caller.client.name.clone()),
            session: caller.session.as_ref().map(|session| session.content.session),
            name: name.clone(),
        };
        let run = move |waiting: Vec<(Caller, Arc<Keyring>)>| {
            let (objects, name) = (objects.clone(), name.clone());
            async move {
                let (caller, keyring) = &waiting[0];
                Ok(vec![objects.named(caller, keyring, &name).await?; waiting.len()])
            }
        };
        self.searches.join(search, (caller.clone(), keyring), run).await
    }

    /// Returns the object with this name, or `if_reserved` if admins are destroying it.
    pub(super) async fn find_for(
        &self,
        caller: &Caller,
        name: &str,
        if_reserved: Result<Option<Object>, ServiceError>,
    ) -> Result<Option<Object>, ServiceError> {
        let keyring = self.permitted_keyring(caller, &[]).await?;
        let keys = self.clients.keys_of(&caller.client);
        let (asked, mut found) = (Stamp::now(), self.search(caller, keyring, name).await?);
        if !found.is_empty() && found.iter().all(|stored| stored.is_reserved()) {
            return if_reserved;
        }
        found.retain(|stored| !stored.is_reserved());
        let visible = found.iter().find(|stored| is_visible(caller, &keys, stored));
        match visible {
            Some(stored) => {
                self.encryption.checks.found(caller, stored, asked);
                Ok(Some((*stored.object).clone()))
            }
            // The object exists, so the client must not create another one.
            None if !found.is_empty() && !keys.is_empty() => Err(ServiceError::Refused),
            None => Ok(None),
        }
    }

    /// Returns the objects of a client, from a list of at most this age.
    pub(super) async fn list_for(&self, caller: &Caller, age: Duration) -> Result<Vec<Arc<Object>>, ServiceError> {
        let keyring = self.permitted_keyring(caller, &[]).await?;
        let keys = self.clients.keys_of(&caller.client);
        let all = self.objects.all(caller, &keyring, age).await?;
        let visible = all.iter().filter(|stored| !stored.is_reserved() && is_visible(caller, &keys, stored));
        let mut objects: Vec<Arc<Object>> = visible.map(|stored| stored.object.clone()).collect();
        objects.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(objects)
    }

    pub(super) async fn list_reserved_for(&self, caller: &Caller) -> Result<Vec<Arc<Object>>, ServiceError> {
        let keyring = self.permitted_keyring(caller, &[]).await?;
        let all = self.objects.all(caller, &keyring, LIST_AGE).await?;
        Ok(all.iter().filter(|stored| stored.is_reserved()).map(|stored| stored.object.clone()).collect())
    }

    pub(super) async fn create_for(&self, caller: &Caller, new: NewObject) -> Result<Object, ServiceError> {
        new.check()?;
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Write]).await?;
        if !self.clients.keys_of(&caller.client).is_empty() {
            // A client that is restricted to some keys could not use a new one.
            return Err(ServiceError::Refused);
        }
        let before = self.objects.backups.before_write(&keyring).await?;
        let stored = self.in_turn(self.objects.create(caller, &keyring, &new)).await?;
        self.complete_creation(caller, &keyring, before, &stored).await
    }

    /// Returns a new object once it is in the backup. Otherwise, its client can repeat the creation.
    async fn complete_creation(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        before: BackupConfirmed,
        stored: &Stored,
    ) -> Result<Object, ServiceError> {
        let key = stored.object.key;
        let saved = self.objects.backups.after_write(keyring, before, (key, stored.newest().version)).await;
        self.objects.backups.note_creation(key, saved.is_ok());
        saved.map(|()| (*stored.object).clone()).inspect_err(|_| self.objects.open_creations.add(caller, key))
    }

    pub(super) async fn resume_creation_for(
        &self,
        caller: &Caller,
        is_repeated: ObjectTest,
    ) -> Result<Option<Object>, ServiceError> {
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Write]).await?;
        let before = self.objects.backups.before_write(&keyring).await?;
        match self.in_turn(self.objects.resume_creation(caller, &keyring, is_repeated)).await? {
            Some(stored) => self.complete_creation(caller, &keyring, before, &stored).await.map(Some),
            None => Ok(None),
        }
    }

    pub(super) async fn add_version_for(
        &self,
        caller: &Caller,
        key: KeyId,
        last: Option<VersionId>,
        value: NewValue,
        attributes: Vec<u8>,
    ) -> Result<Object, ServiceError> {
        check_length("the value", value.bytes().len(), VALUE_BYTES)?;
        check_length("the attributes", attributes.len(), ATTRIBUTE_BYTES)?;
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Write]).await?;
        self.ensure_key_permitted(caller, &key)?;
        let before = self.objects.backups.before_write(&keyring).await?;
        let stored = self.in_turn(self.objects.add_version(caller, &keyring, key, last, &value, attributes)).await?;
        self.objects.backups.after_write(&keyring, before, (key, stored.newest().version)).await?;
        // The version is stored in any case, and the gateway finds it when it next looks for a newer one.
        if let Err(error) = self.encryption.added(caller, &keyring, &stored, value.bytes(), before).await {
            tracing::warn!(%key, %error, "the new version of a key does not encrypt data yet");
        }
        Ok((*stored.object).clone())
    }

    pub(super) async fn set_attributes_for(
        &self,
        caller: &Caller,
        key: KeyId,
        attributes: Vec<u8>,
    ) -> Result<Object, ServiceError> {
        check_length("the attributes", attributes.len(), ATTRIBUTE_BYTES)?;
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Write]).await?;
        self.ensure_key_permitted(caller, &key)?;
        let stored = self.objects.set_attributes(caller, &keyring, key, attributes).await?;
        Ok((*stored.object).clone())
    }

    pub(super) async fn read_for(
        &self,
        caller: &Caller,
        key: KeyId,
        version: Option<VersionId>,
    ) -> Result<Value, ServiceError> {
        let operation = caller.client.operation_to_read(key).ok_or(ServiceError::Refused)?;
        let keyring = self.permitted_keyring(caller, &[operation]).await?;
        self.ensure_key_permitted(caller, &key)?;
        let version = match (version, caller.client.protocol) {
            _ if caller.client.has_secret_in(key) => {
                Some(only_version(&*self.objects.get(caller, &keyring, key).await?)?)
            }
            // The value of a KMIP object never changes, but earlier releases let admins add versions.
            (None, ClientProtocol::Kmip) => {
                self.objects.known(caller, &keyring, key).await?.versions.first().map(|first| first.version)
            }
            // Another gateway may have replaced the secret since this one read it.
            (None, ClientProtocol::Vault) => {
                self.objects.get(caller, &keyring, key).await?.version(None).map(|newest| newest.version)
            }
            _ => version,
        };
        let wanted = self.objects.version(caller, &keyring, key, version).await?;
        self.objects.backups.before_read(&wanted).await?;
        let bytes = self.objects.requests.open(caller, &wanted, operation, TIMEOUT).await?;
        Ok(Value { version: wanted.version, bytes })
    }

    pub(super) async fn confirm_for(
        &self,
        caller: &Caller,
        key: KeyId,
        version: VersionId,
    ) -> Result<(), ServiceError> {
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Read]).await?;
        self.ensure_key_permitted(caller, &key)?;
        self.objects.backups.confirm(&keyring, (key, version)).await
    }

    pub(super) async fn set_state_for(&self, caller: &Caller, key: KeyId, state: KeyState) -> Result<(), ServiceError> {
        let operation = if state == KeyState::Destroyed { ClientOperation::Destroy } else { ClientOperation::Write };
        let keyring = self.permitted_keyring(caller, &[operation]).await?;
        self.ensure_key_permitted(caller, &key)?;
        self.objects.set_state(caller, &keyring, key, state).await
    }

    pub(super) async fn current_for(&self, caller: &Caller, key: KeyId) -> Result<VersionId, ServiceError> {
        self.ensure_permitted(caller, &[ClientOperation::Encrypt, ClientOperation::Decrypt])?;
        self.ensure_key_permitted(caller, &key)?;
        self.encryption.current(caller, key).await
    }

    pub(super) async fn encrypt_for(
        &self,
        caller: &Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Result<Vec<Encrypted>, ServiceError> {
        self.ensure_permitted(caller, &[ClientOperation::Encrypt])?;
        self.ensure_key_permitted(caller, &key)?;
        self.encryption.encrypt(caller, key, items).await
    }

    pub(super) async fn decrypt_for(
        &self,
        caller: &Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Result<Vec<Result<SecretBytes, ServiceError>>, ServiceError> {
        self.ensure_permitted(caller, &[ClientOperation::Decrypt])?;
        self.ensure_key_permitted(caller, &key)?;
        self.encryption.decrypt(caller, key, items).await
    }

    pub(super) async fn encrypt_fixed_for(
        &self,
        caller: &Caller,
        key: KeyId,
        item: Item,
    ) -> Result<FixedSize, ServiceError> {
        check_length("the additional data", item.additional.len(), ADDITIONAL_BYTES)?;
        self.ensure_permitted(caller, &[ClientOperation::Encrypt])?;
        self.ensure_key_permitted(caller, &key)?;
        let wanted = self.encryption.wanted(caller, key).await?;
        let value = self.encryption.value(caller, &wanted).await?;
        let derived = self.derived.new_key(caller, &wanted).await?;
        let input = self.objects.requests.derivation_input(&wanted, &derived.selector);
        let selected = SelectedKey::new(&value, derived.secret.expose_secret(), &input);
        Ok(selected.encrypt(Metadata::new(&wanted.version, derived.selector), &item.additional, &item.data))
    }

    pub(super) async fn decrypt_fixed_for(
        &self,
        caller: &Caller,
        key: KeyId,
        additional: &[u8],
        data: &FixedSize,
    ) -> Result<SecretBytes, ServiceError> {
        check_length("the additional data", additional.len(), ADDITIONAL_BYTES)?;
        let invalid = || ServiceError::Invalid("ciphertext".to_owned());
        let metadata = Metadata::from_bytes(&data.metadata).ok_or_else(invalid)?;
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Decrypt]).await?;
        self.ensure_key_permitted(caller, &key)?;
        let known = self.objects.known(caller, &keyring, key).await?;
        let mut versions: Vec<VersionId> = known.versions.iter().map(|known| known.version).collect();
        versions.retain(|version| metadata.is_of(version));
        if versions.is_empty() {
            let newer = self.objects.get(caller, &keyring, key).await?;
            versions.extend(newer.versions.iter().map(|known| known.version).filter(|version| metadata.is_of(version)));
        }
        for version in versions {
            let wanted = self.objects.version(caller, &keyring, key, Some(version)).await?;
            let value = self.encryption.value(caller, &wanted).await?;
            let derived = self.derived.key(caller, &wanted, metadata.selector).await?;
            let input = self.objects.requests.derivation_input(&wanted, &metadata.selector);
            let selected = SelectedKey::new(&value, derived.secret.expose_secret(), &input);
            if let Some(opened) = selected.decrypt(additional, data) {
                return Ok(opened);
            }
        }
        Err(invalid())
    }

    pub(super) async fn tang_key_for(
        &self,
        caller: &Caller,
        key: KeyId,
        machine: &str,
        token: &str,
    ) -> Result<[u8; 33], ServiceError> {
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Exchange]).await?;
        self.ensure_key_permitted(caller, &key)?;
        // Only a machine that binds a disk asks for this, and the version that was read last may be outdated.
        self.objects.get(caller, &keyring, key).await?;
        let wanted = self.objects.version(caller, &keyring, key, None).await?;
        self.objects.backups.backing(&wanted).await?.permit()?;
        self.objects.requests.tang_key(caller, &wanted, tang_machine(machine, token), TIMEOUT).await
    }

    pub(super) async fn tang_exchange_for(
        &self,
        caller: &Caller,
        key: KeyId,
        (machine, token): (&str, &str),
        point: [u8; 33],
        is_expected: KeyTest,
    ) -> Result<[u8; 33], ServiceError> {
        let keyring = self.permitted_keyring(caller, &[ClientOperation::Exchange]).await?;
        self.ensure_key_permitted(caller, &key)?;
        let wanted = self.objects.version(caller, &keyring, key, None).await?;
        let machine = tang_machine(machine, token);
        self.objects.requests.tang_exchange(caller, &wanted, machine, point, is_expected, TIMEOUT).await
    }
}

/// Returns true if the object exists for a client that is restricted to these keys, or to none. A key without a record may
/// be one that another gateway is creating, or that users created for their machines.
fn is_visible(caller: &Caller, keys: &BTreeSet<KeyId>, stored: &Stored) -> bool {
    let has_records = matches!(caller.client.protocol, ClientProtocol::Kmip | ClientProtocol::Vault);
    let had_record = stored.record.is_some() || stored.object.gaps.attributes;
    keys.contains(&stored.object.key) || (keys.is_empty() && (had_record || !has_records))
}

/// Returns the version of a client's secret access key. Everyone who creates keys in the keyring could add another one, and
/// then act for the client. So admins replace the whole key.
fn only_version(secret: &Stored) -> Result<VersionId, ServiceError> {
    match secret.versions.as_slice() {
        [only] => Ok(only.version),
        _ => {
            let what = "secret access key: it was changed; create another one with `keymesh client add --new-secret`";
            Err(ServiceError::Invalid(what.to_owned()))
        }
    }
}

fn tang_machine(name: &str, token: &str) -> TangMachine {
    TangMachine { name: name.to_owned(), token: token.as_bytes().to_vec() }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::mesh::survey::SurveyedVersion;
    use crate::service::ObjectVersion;

    #[test]
    fn a_secret_access_key_that_was_changed_is_not_used() {
        let stored = |versions: &[u8]| {
            let version = |byte: &u8| SurveyedVersion {
                time: WallTime(1),
                height: 0,
                version: VersionId::from_bytes([*byte; 16]),
                root: None,
                capsule: keymesh_wire::ids::BlobHash::from_bytes([0; 32]),
                is_generated: true,
            };
            let object = Object {
                key: KeyId::from_bytes([1; 32]),
                name: "access-key.km".to_owned(),
                suffix: None,
                state: KeyState::Active,
                created: WallTime(1),
                versions: Vec::<ObjectVersion>::new(),
                attributes: Vec::new(),
                gaps: Default::default(),
            };
            let versions = versions.iter().map(version).collect();
            Stored { object: Arc::new(object), versions, late: BTreeSet::new(), record: None }
        };
        assert_eq!(only_version(&stored(&[2])), Ok(VersionId::from_bytes([2; 16])));
        assert!(only_version(&stored(&[2, 3])).is_err_and(|error| error.to_string().contains("--new-secret")));
    }
}
