//! Creates, reads and changes keys.
//!
//! The number of a version is its place among the key's versions. It is only for display: ciphertexts contain the version's
//! id. In a key that was [imported](super::imported), Vault's versions come first.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use keymesh_client::system::randomness;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{KeyringId, VersionId};
use keymesh_wire::secret::{Secret32, SecretBytes};
use serde_json::{Map, Value, json};

use crate::service::{NewObject, NewValue, Object, ServiceError};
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
        let Some(object) = call.find(&object_name(mount, name)).await? else { return Ok(None) };
        if object.gaps.attributes {
            return Ok(Some(Self { object, settings: new_settings(None)? }));
        }
        match Record::of(&object)? {
            Record::Key(settings) => Ok(Some(Self { object, settings })),
            Record::Plain | Record::Versioned(_) => Err(wrong_kind(&object)),
        }
    }

    /// Returns the key with this name, to encrypt. While too few custodians answer, it is as this gateway last saw it.
    pub(super) async fn find_to_encrypt(call: &Call<'_>, mount: &str, name: &str) -> Result<Option<Self>, Failure> {
        let id = (call.caller.client.keyring, object_name(mount, name));
        match Self::find(call, mount, name).await {
            Ok(found) => {
                call.known_keys.remember(id, found.as_ref());
                Ok(found)
            }
            Err(failure) if failure.is_unavailable() => call.known_keys.get(&id).map(Some).ok_or(failure),
            Err(failure) => Err(failure),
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
                Ok(object) => return Ok((Self { object, settings }, Origin::New)),
                Err(ServiceError::NameTaken) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(too_many_conflicts())
    }

    /// Returns the number of the newest version.
    pub(super) fn latest(&self) -> usize {
        self.imported_numbers() + self.object.versions.len()
    }

    /// Returns the count of the numbers that belong to Vault's versions.
    fn imported_numbers(&self) -> usize {
        self.settings.imported.as_ref().map_or(0, |imported| imported.latest as usize)
    }

    /// Returns the number of a version.
    pub(super) fn number(&self, version: VersionId) -> Option<usize> {
        let place = self.object.versions.iter().position(|known| known.version == version)?;
        Some(self.imported_numbers() + place + 1)
    }

    pub(super) fn min_decryption(&self) -> usize {
        let imported = self.settings.imported.as_ref().map(|imported| imported.oldest().max(imported.min_decryption));
        self.settings.min_decryption.and_then(|version| self.number(version)).unwrap_or(imported.unwrap_or(1) as usize)
    }

    /// Returns true if no version can ever have had this number.
    pub(super) fn is_too_new(&self, number: u32) -> bool {
        number as usize > self.latest().saturating_add(self.object.gaps.versions)
    }

    /// Returns true if a version is too old to decrypt.
    pub(super) fn is_too_old(&self, version: VersionId) -> bool {
        self.number(version).is_some_and(|number| number < self.min_decryption())
    }

    pub(super) fn describe(&self, name: &str) -> Value {
        let versions = self.object.versions.iter().zip(self.imported_numbers() + 1..);
        let versions = versions.map(|(version, number)| (number.to_string(), Value::from(version.created.0 / 1000)));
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

/// The keys under which clients of this gateway encrypted, by keyring and name.
#[derive(Default)]
pub(in crate::vault) struct KnownKeys(Mutex<BTreeMap<(KeyringId, String), Key>>);

impl KnownKeys {
    fn get(&self, id: &(KeyringId, String)) -> Option<Key> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned()
    }

    fn remember(&self, id: (KeyringId, String), key: Option<&Key>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_KNOWN_KEYS {
            known.clear();
        }
        match key {
            Some(key) => known.insert(id, key.clone()),
            None => known.remove(&id),
        };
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
    Key::find(call, mount, name).await?.ok_or_else(missing)
}

pub(super) async fn delete(call: &Call<'_>, mount: &str, name: &str) -> Outcome {
    let _lock = call.lock(&object_name(mount, name)).await;
    let problem = match Key::find(call, mount, name).await? {
        Some(key) if key.settings.deletion_allowed => {
            call.service.set_state(&call.caller, key.object.key, KeyState::Destroyed).await?;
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
        let Key { object, settings } = existing(call, mount, name).await?;
        let last = object.versions.last().map(|version| version.version);
        let attributes = Record::Key(settings.clone()).to_bytes()?;
        match call.service.add_version(&call.caller, object.key, last, new_value(), attributes).await {
            Ok(object) => return Answer::data(&Key { object, settings }.describe(name)),
            Err(ServiceError::Conflict) => {}
            Err(error) => return Err(error.into()),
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
        let place = (number as usize).checked_sub(key.imported_numbers() + 1);
        key.settings.min_decryption = place.map(|place| key.object.versions[place].version);
        if let Some(imported) = &mut key.settings.imported {
            imported.min_decryption = number.min(imported.latest + 1);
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
    let attributes = Record::Key(key.settings.clone()).to_bytes()?;
    key.object = call.service.set_attributes(&call.caller, key.object.key, attributes).await?;
    Answer::data(&key.describe(name))
}
