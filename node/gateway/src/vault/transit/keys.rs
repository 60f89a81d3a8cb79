//! Creates, reads and changes keys.
//!
//! The number of a version is its place among the key's versions. It is only for display: ciphertexts contain the version's
//! id. A key that was [imported](super::imported) skips numbers, which belong to Vault's versions.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use keymesh_client::system::randomness;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{KeyringId, VersionId};
use keymesh_wire::secret::{Secret32, SecretBytes};
use serde_json::{Map, Value, json};

use super::imported::INCOMPLETE;
use crate::service::{NewObject, NewValue, Object, ObjectVersion, ServiceError};
use crate::vault::answer::{Answer, Failure, Outcome};
use crate::vault::call::{ATTEMPTS, Call, too_many_conflicts};
use crate::vault::record::{Record, TransitKey, wrong_kind};

/// The types of keys that clients may ask for. All encrypt with AES-256-GCM.
const KINDS: [&str; 4] = ["aes256-gcm96", "aes128-gcm96", "chacha20-poly1305", "xchacha20-poly1305"];

/// The maximum number of keys that a gateway remembers.
const MAX_KNOWN_KEYS: usize = 10_000;

/// A stored key.
#[derive(Clone)]
pub(super) struct Key {
    pub(super) object: Object,
    pub(super) settings: TransitKey,
}

impl Key {
    /// Returns the key with this name.
    pub(super) async fn find(call: &Call<'_>, mount: &str, name: &str) -> Result<Option<Self>, Failure> {
        let name = object_name(mount, name);
        let key = call.find(&name).await?.map(Self::of).transpose()?;
        remember(call, &name, key.as_ref());
        Ok(key)
    }

    fn of(object: Object) -> Result<Self, Failure> {
        if object.gaps.attributes {
            return Ok(Self { object, settings: new_settings(None)? });
        }
        match Record::of(&object)? {
            Record::Key(settings) => Ok(Self { object, settings }),
            Record::Plain | Record::Versioned(_) => Err(wrong_kind(&object)),
        }
    }

    /// Returns the key with this name as this gateway last saw it.
    pub(super) fn last_seen(call: &Call<'_>, mount: &str, name: &str) -> Option<Self> {
        call.known_keys.get(&(call.caller.client.keyring, object_name(mount, name)))
    }

    /// Returns the key with this name, to encrypt. While too few custodians answer, it is as this gateway last saw it.
    pub(super) async fn find_to_encrypt(call: &Call<'_>, mount: &str, name: &str) -> Result<Option<Self>, Failure> {
        match Self::find(call, mount, name).await {
            Err(failure) if failure.is_unavailable() => Self::last_seen(call, mount, name).map(Some).ok_or(failure),
            found => found,
        }
    }

    /// Returns the key with this name, or creates it. The result says whether it is new.
    pub(super) async fn find_or_create(
        call: &Call<'_>,
        mount: &str,
        name: &str,
        settings: TransitKey,
    ) -> Result<(Self, Origin), Failure> {
        let object_name = object_name(mount, name);
        let attributes = Record::Key(settings.clone()).to_bytes()?;
        let _lock = call.lock(&object_name).await;
        for _ in 0..ATTEMPTS {
            if let Some(key) = Self::find(call, mount, name).await? {
                return Ok((key, Origin::Existing));
            }
            let new = NewObject { name: object_name.clone(), attributes: attributes.clone(), value: new_value() };
            match call.service.create(&call.caller, new).await {
                Ok(object) => {
                    let key = Self { object, settings };
                    remember(call, &object_name, Some(&key));
                    return Ok((key, Origin::New));
                }
                Err(ServiceError::NameTaken) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(too_many_conflicts())
    }

    /// Stores the settings. They replace those that another gateway stores at the same time.
    pub(super) async fn store(&mut self, call: &Call<'_>) -> Result<(), Failure> {
        let attributes = Record::Key(self.settings.clone()).to_bytes()?;
        self.object = call.service.set_attributes(&call.caller, self.object.key, attributes).await?;
        remember(call, &self.object.name, Some(self));
        Ok(())
    }

    /// Adds a version and stores the settings. Returns false, and changes nothing, if another gateway added a version first.
    pub(super) async fn store_with_new_version(&mut self, call: &Call<'_>) -> Result<bool, Failure> {
        let attributes = Record::Key(self.settings.clone()).to_bytes()?;
        match call.service.add_version(&call.caller, self.object.key, self.newest(), new_value(), attributes).await {
            Err(ServiceError::Conflict) => return Ok(false),
            added => self.object = added?,
        }
        remember(call, &self.object.name, Some(self));
        Ok(true)
    }

    pub(super) fn newest(&self) -> Option<VersionId> {
        self.object.versions.last().map(|newest| newest.version)
    }

    /// Returns the key's own versions with their numbers, oldest first.
    fn numbered(&self) -> impl Iterator<Item = (usize, &ObjectVersion)> {
        let starts = self.settings.imported.as_ref().map_or(&[][..], |imported| &imported.starts);
        let (mut number, mut previous) = (0, None);
        self.object.versions.iter().map(move |known| {
            let start = starts.iter().find(|start| start.after == previous).map_or(0, |start| start.number as usize);
            (number, previous) = (start.max(number + 1), Some(known.version));
            (number, known)
        })
    }

    /// Returns the number of the newest version.
    pub(super) fn latest(&self) -> usize {
        self.numbered().last().map_or(0, |(number, _)| number)
    }

    /// Returns the number of a version.
    pub(super) fn number(&self, version: VersionId) -> Option<usize> {
        self.numbered().find(|(_, known)| known.version == version).map(|(number, _)| number)
    }

    pub(super) fn min_decryption(&self) -> usize {
        match &self.settings.imported {
            Some(imported) => imported.oldest().max(imported.min_decryption) as usize,
            None => self.min_own_decryption(),
        }
    }

    fn min_own_decryption(&self) -> usize {
        self.settings.min_decryption.and_then(|version| self.number(version)).unwrap_or(1)
    }

    /// Returns true if no version can ever have had this number.
    pub(super) fn is_too_new(&self, number: u32) -> bool {
        number as usize > self.latest().saturating_add(self.object.gaps.versions)
    }

    /// Returns true if a version is too old to decrypt.
    pub(super) fn is_too_old(&self, version: VersionId) -> bool {
        self.number(version).is_some_and(|number| number < self.min_own_decryption())
    }

    /// Returns true if the key's settings forbid new data under a version.
    pub(super) fn is_too_old_to_encrypt(&self, version: VersionId) -> bool {
        self.is_too_old(version) || self.number(version).is_some_and(|own| own < self.settings.min_encryption as usize)
    }

    pub(super) fn describe(&self, name: &str) -> Value {
        let versions = self.numbered();
        let versions = versions.map(|(number, version)| (number.to_string(), Value::from(version.created.0 / 1000)));
        let settings = &self.settings;
        let mut description = json!({
            "name": name,
            "type": settings.kind,
            "derived": settings.derived,
            "deletion_allowed": settings.deletion_allowed,
            "min_available_version": 0,
            "min_decryption_version": self.min_decryption(),
            "min_encryption_version": settings.min_encryption,
            "latest_version": self.latest(),
            "exportable": false,
            "allow_plaintext_backup": false,
            "supports_encryption": true,
            "supports_decryption": true,
            "supports_signing": false,
            "supports_derivation": true,
            "auto_rotate_period": 0,
            "imported_key": settings.imported.is_some(),
            "keys": versions.collect::<Map<_, _>>(),
        });
        if settings.derived {
            description["kdf"] = "hkdf_sha256".into();
            description["convergent_encryption"] = false.into();
        }
        if let Some(imported) = &settings.imported {
            let numbers = imported.oldest()..=imported.latest;
            for number in numbers.clone() {
                description["keys"][number.to_string()] = (self.object.created.0 / 1000).into();
            }
            description["imported_versions"] = numbers.collect();
        }
        description
    }
}

/// The active keys as this gateway last read or wrote them, by keyring and name.
#[derive(Default)]
pub(in crate::vault) struct KnownKeys(Mutex<BTreeMap<(KeyringId, String), Key>>);

impl KnownKeys {
    fn get(&self, id: &(KeyringId, String)) -> Option<Key> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned()
    }
}

/// Notes the key that has the name of this object, or that there is none.
fn remember(call: &Call<'_>, object_name: &str, key: Option<&Key>) {
    let id = (call.caller.client.keyring, object_name.to_owned());
    let mut known = call.known_keys.0.lock().unwrap_or_else(PoisonError::into_inner);
    known.remove(&id);
    if let Some(key) = key.filter(|key| key.object.state == KeyState::Active) {
        if known.len() >= MAX_KNOWN_KEYS {
            known.pop_first();
        }
        known.insert(id, key.clone());
    }
}

/// Says whether a request created a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    New,
    Existing,
}

pub(super) fn object_name(mount: &str, name: &str) -> String {
    format!("transit/{mount}/{name}")
}

fn new_value() -> NewValue {
    NewValue::Key(SecretBytes::copy_of(Secret32::random(&mut randomness()).expose_secret()))
}

/// Returns the settings of a new key of this type.
pub(super) fn new_settings(kind: Option<String>) -> Result<TransitKey, Failure> {
    let kind = kind.unwrap_or_else(|| KINDS[0].to_owned());
    if !KINDS.contains(&kind.as_str()) {
        return Err(Failure::invalid(format!("unknown key type {kind}; keymesh has {}", KINDS.join(", "))));
    }
    Ok(TransitKey { kind, ..TransitKey::default() })
}

pub(super) async fn read(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let key = Key::find(call, mount, name).await?.ok_or_else(Failure::absent)?;
    Answer::data(&key.describe(name))
}

pub(super) async fn create(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let fields = &call.fields;
    refuse_unsupported(call)?;
    if fields.flag("convergent_encryption")? == Some(true) {
        return Err(Failure::invalid("keymesh has no convergent encryption"));
    }
    let derived = fields.flag("derived")?.unwrap_or_default();
    let settings = TransitKey { derived, ..new_settings(fields.text("type")?)? };
    match Key::find_or_create(call, mount, name, settings).await? {
        (key, Origin::New) => Answer::data(&key.describe(name)),
        (key, Origin::Existing) => {
            Answer::data_with_warning(&key.describe(name), format!("key {name} already existed"))
        }
    }
}

/// Refuses settings that keymesh does not have, instead of ignoring them.
fn refuse_unsupported(call: &Call<'_>) -> Result<(), Failure> {
    for name in ["exportable", "allow_plaintext_backup"] {
        if call.fields.flag(name)? == Some(true) {
            return Err(Failure::invalid(format!("`{name}` cannot be true: keys never leave keymesh")));
        }
    }
    match call.fields.text("auto_rotate_period")?.as_deref() {
        None | Some("0" | "0s" | "") => Ok(()),
        Some(_) => Err(Failure::invalid("keys are not rotated automatically; leave out `auto_rotate_period`")),
    }
}

/// Returns a key to change.
async fn existing(call: &Call<'_>, mount: &str, name: &str) -> Result<Key, Failure> {
    let missing = || Failure::invalid(format!("no existing key named {name} could be found"));
    let key = Key::find(call, mount, name).await?.ok_or_else(missing)?;
    // The change could replace the versions that another gateway is just storing.
    if key.settings.imported.as_ref().is_some_and(|imported| imported.bundles.is_empty()) {
        return Err(Failure::invalid(INCOMPLETE));
    }
    Ok(key)
}

pub(super) async fn delete(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let _lock = call.lock(&object_name(mount, name)).await;
    let problem = match Key::find(call, mount, name).await? {
        Some(key) if key.settings.deletion_allowed => {
            // Data under a key that may be deleted would be lost, so forget it even if this request is cancelled.
            remember(call, &key.object.name, None);
            let deleted = call.service.set_state(&call.caller, key.object.key, KeyState::Destroyed).await;
            let is_kept = !matches!(deleted, Ok(()) | Err(ServiceError::OutcomeUnknown(_) | ServiceError::NotFound));
            remember(call, &key.object.name, is_kept.then_some(&key));
            deleted?;
            return Ok(Answer::done());
        }
        Some(_) => "deletion is not allowed for this key",
        None => "could not delete key; not found",
    };
    Err(Failure::invalid(format!("error deleting policy {name}: {problem}")))
}

pub(super) async fn rotate(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let _lock = call.lock(&object_name(mount, name)).await;
    for _ in 0..ATTEMPTS {
        let mut key = existing(call, mount, name).await?;
        if key.store_with_new_version(call).await? {
            return Answer::data(&key.describe(name));
        }
    }
    Err(too_many_conflicts())
}

pub(super) async fn configure(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    refuse_unsupported(call)?;
    let fields = &call.fields;
    let _lock = call.lock(&object_name(mount, name)).await;
    let mut key = existing(call, mount, name).await?;
    let latest = key.latest();
    let check = |what: &str, number: u32| {
        let problem = || format!("cannot set min {what} version of {number}, latest key version is {latest}");
        if number as usize > latest { Err(Failure::invalid(problem())) } else { Ok(()) }
    };
    if let Some(number) = fields.number("min_decryption_version")? {
        check("decryption", number)?;
        let oldest = key.numbered().find(|(own, _)| *own >= number as usize).map(|(_, known)| known.version);
        key.settings.min_decryption = oldest.filter(|_| number > 0);
        if let Some(imported) = &mut key.settings.imported {
            imported.min_decryption = number;
        }
    }
    if let Some(number) = fields.number("min_encryption_version")? {
        check("encryption", number)?;
        key.settings.min_encryption = number;
    }
    let (encryption, decryption) = (key.settings.min_encryption, key.min_decryption());
    if encryption > 0 && (encryption as usize) < decryption {
        return Err(Failure::invalid(format!(
            "cannot set min encryption/decryption values; min encryption version of {encryption} must be greater than or \
             equal to min decryption version of {decryption}"
        )));
    }
    if let Some(is_allowed) = fields.flag("deletion_allowed")? {
        key.settings.deletion_allowed = is_allowed;
    }
    key.store(call).await?;
    Answer::data(&key.describe(name))
}
