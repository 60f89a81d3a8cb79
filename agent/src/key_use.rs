//! The only way by which a key comes to protect a volume, or reaches another program (I12).
//!
//! Each function accepts only a key that was checked for its purpose. The functions below them take any bytes, because earlier
//! releases published them so. `clippy.toml` forbids the other modules to call these.

#![allow(clippy::disallowed_methods, reason = "this is the module that `clippy.toml` names")]

use std::io;
use std::path::Path;

use data_encoding::HEXLOWER;
use keymesh_access::{CheckedKey, NewSlot, Opening, Reading};
use keymesh_client::data_key::DataKey;
use keymesh_client::recovery::Passphrase;
use keymesh_wire::time::Millis;

use crate::handover::{self, HandoverError};
use crate::image::Image;
use crate::keyring;
use crate::luks::{Credential, Cryptsetup};
use crate::volume::checked::CheckedHeader;
use crate::volume::header_copy::HeaderCopy;
use crate::volume::key_slots::KeySlotEditor;
use crate::volume::root::plan::{Plan, Sealed};
use crate::volume::{NewVolume, Token, TokenFields, VolumeError};

/// Creates a volume with [`NewVolume::format`].
pub fn format(
    place: NewVolume,
    cryptsetup: &Cryptsetup,
    got: &CheckedKey<NewSlot>,
    token: &Token,
) -> Result<(), VolumeError> {
    place.format(cryptsetup, got.key(), token)
}

/// Creates a volume on an untrusted disk with [`CheckedHeader::create`].
pub fn format_checked(
    cryptsetup: &Cryptsetup,
    volume: &Path,
    memory: &Path,
    got: &CheckedKey<NewSlot>,
    token: &Token,
) -> Result<CheckedHeader, VolumeError> {
    CheckedHeader::create(cryptsetup, volume, memory, got.key(), token)
}

/// A key that a gateway has returned with the confirmation that it is in the tenant's backup.
#[derive(Debug)]
pub struct ConfirmedKey(DataKey);

impl ConfirmedKey {
    /// Returns the key if the gateway's answer has that confirmation.
    pub fn from_answer(key: DataKey, is_confirmed: bool) -> Option<Self> {
        is_confirmed.then_some(Self(key))
    }

    pub fn key(&self) -> &DataKey {
        &self.0
    }
}

/// Creates a volume for `keymesh-csi` with [`CheckedHeader::create_for_gateway`].
pub fn format_for_gateway(
    cryptsetup: &Cryptsetup,
    volume: &Path,
    memory: &Path,
    key: &ConfirmedKey,
    token: &serde_json::Value,
) -> Result<(), VolumeError> {
    CheckedHeader::create_for_gateway(cryptsetup, volume, memory, &key.0, token)
}

/// Encrypts an image with [`Image::encrypt`].
pub fn encrypt_image<E: From<VolumeError>>(
    image: Image,
    cryptsetup: &Cryptsetup,
    got: &CheckedKey<NewSlot>,
    token: &Token,
    uuid: Option<&str>,
    target: &Path,
    hand_over: impl FnOnce(&Passphrase) -> Result<(), E>,
) -> Result<(), E> {
    image.encrypt(cryptsetup, got.key(), token, uuid, target, hand_over)
}

/// Writes a header from its copy with [`HeaderCopy::rebuild`].
pub fn rebuild(
    copy: &HeaderCopy,
    cryptsetup: &Cryptsetup,
    volume: &Path,
    got: &CheckedKey<NewSlot>,
    token: &Token,
) -> Result<(), VolumeError> {
    copy.rebuild(cryptsetup, volume, got.key(), token)
}

/// Adds key slots with [`KeySlotEditor::install`].
pub fn install(
    slots: &KeySlotEditor<'_>,
    by: &Credential<'_>,
    got: &CheckedKey<NewSlot>,
    fields: TokenFields,
) -> Result<(), VolumeError> {
    slots.install(by, got.key(), fields)
}

/// Adds the key slot for the bytes of a key whose text opens the volume, as after a new encryption.
pub fn reinstall(slots: &KeySlotEditor<'_>, got: &CheckedKey<Opening>, fields: TokenFields) -> Result<(), VolumeError> {
    slots.install(&(&crate::passphrase::Passphrase::of(got.key())).into(), got.key(), fields)
}

/// Seals the recovery passphrase for the plan that encrypts a root.
pub fn seal_for_plan(got: &CheckedKey<NewSlot>, uuid: &str, passphrase: &Passphrase) -> Sealed {
    Sealed::new(got.key(), uuid, passphrase)
}

/// Adds key slots for the key of a plan. Only the key that [`seal_for_plan`] accepted opens the plan's passphrase.
pub fn install_planned(
    slots: &KeySlotEditor<'_>,
    plan: &Plan,
    got: &CheckedKey<Opening>,
    fields: TokenFields,
) -> Result<(), VolumeError> {
    let passphrase = plan
        .recovery
        .open(got.key(), &plan.uuid)
        .ok_or_else(|| VolumeError::Unfit { volume: plan.device(), what: "was prepared for another key".into() })?;
    slots.install(&(&passphrase).into(), got.key(), fields)
}

/// Writes a key to a descriptor with [`handover::to_descriptor`].
pub fn to_descriptor(got: &CheckedKey<Reading>, fd: i32) -> Result<(), HandoverError> {
    handover::to_descriptor(got.key(), fd)
}

/// Puts a key into the user's keyring with [`handover::to_keyring`].
pub fn to_keyring(got: &CheckedKey<Reading>, name: &str) -> Result<i64, HandoverError> {
    handover::to_keyring(got.key(), name)
}

/// Loads a key for a service with [`keyring::load`].
pub fn load(got: &CheckedKey<Reading>, name: &str, user: u32, limit: Millis) -> io::Result<i32> {
    keyring::load(got.key(), name, user, limit)
}

/// Returns a key as hex, for a user who asked to see it.
pub fn reveal(got: &CheckedKey<Reading>) -> String {
    HEXLOWER.encode(got.key().expose_secret())
}
