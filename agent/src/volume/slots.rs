//! Finds the key slots that the mesh's key opens, even if some of them are damaged.
//!
//! A volume has two slots for its key: as bytes and as text. A few bad sectors can destroy one of them, and the other
//! still opens the volume. The user then gets a warning that names the damaged slot and the command that replaces it.

use std::path::Path;

use keymesh_client::data_key::DataKey;

use super::error::VolumeError;
use super::roles::Roles;
use super::token;
use crate::luks::{Activation, Credential, Cryptsetup, LuksError};
use crate::passphrase::Passphrase;
use crate::shell;

/// A data key in both forms that open key slots.
pub struct Forms<'a> {
    key: &'a DataKey,
    text: Passphrase,
}

impl<'a> Forms<'a> {
    /// Returns both forms of `key`.
    pub fn of(key: &'a DataKey) -> Self {
        Self { key, text: Passphrase::of(key) }
    }

    /// Returns a key slot of the volume that one of the forms opens, and that form. Slots whose derivation takes seconds
    /// belong to passphrases and are skipped, unless a token names them for the key: `cryptsetup reencrypt` creates such slots.
    ///
    /// # Errors
    /// [`VolumeError::WrongKey`] if there is none, others if that cannot be determined.
    pub fn opening(&self, cryptsetup: &Cryptsetup, volume: &Path) -> Result<(u8, Credential<'_>), VolumeError> {
        let header = cryptsetup.header(volume)?;
        let tokens = token::in_header(volume, &header).unwrap_or_default();
        let named: Vec<u8> =
            tokens.iter().filter_map(|(_, token)| token.slot()).chain(Roles::read(&header).text).collect();
        let slots = header.slots.iter().filter(|(number, slot)| slot.is_quick || named.contains(number));
        let slots: Vec<u8> = slots.map(|(number, _)| *number).collect();
        for slot in &slots {
            for form in [Credential::from(self.key), Credential::from(&self.text)] {
                if opens(cryptsetup, volume, &form, *slot)? {
                    return Ok((*slot, form));
                }
            }
        }
        let token = token::in_header(volume, &header)?.first().map_or(0, |(number, _)| *number);
        Err(VolumeError::WrongKey { volume: volume.to_owned(), token, slots })
    }

    /// Returns the key slots that the volume's tokens name for this key, but that the key does not open.
    ///
    /// # Errors
    /// Errors of reading and testing the volume.
    pub fn damaged(&self, cryptsetup: &Cryptsetup, volume: &Path) -> Result<Vec<u8>, VolumeError> {
        self.damaged_except(cryptsetup, volume, None)
    }

    /// Does the same as [`Forms::damaged`], without a key slot that the key's bytes have just opened.
    fn damaged_except(
        &self,
        cryptsetup: &Cryptsetup,
        volume: &Path,
        tested: Option<u8>,
    ) -> Result<Vec<u8>, VolumeError> {
        let header = cryptsetup.header(volume)?;
        let named = token::in_header(volume, &header)?.first().and_then(|(_, token)| token.slot());
        let bytes = named.filter(|slot| Some(*slot) != tested).map(|slot| (slot, Credential::from(self.key)));
        let text = Roles::read(&header).text.map(|slot| (slot, Credential::from(&self.text)));
        let mut damaged = Vec::new();
        for (slot, form) in bytes.into_iter().chain(text) {
            if !opens(cryptsetup, volume, &form, slot)? {
                damaged.push(slot);
            }
        }
        Ok(damaged)
    }
}

/// Returns false if `key` is certain to open no key slot of a volume. Other errors recur when the caller uses the key.
pub fn may_open(cryptsetup: &Cryptsetup, volume: &Path, key: &DataKey) -> bool {
    !matches!(Forms::of(key).opening(cryptsetup, volume), Err(VolumeError::WrongKey { .. }))
}

/// The result of [`check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fit {
    /// The key opens the key slot that its token names.
    Usual,
    /// It opens another key slot, or that could not be determined.
    Possible,
    Wrong,
}

/// Finds out whether `key` opens a volume. `token` is the number of the token that names the key.
pub fn check(cryptsetup: &Cryptsetup, volume: &Path, key: &DataKey, token: &str) -> Fit {
    match cryptsetup.test(volume, key, token) {
        Ok(()) => Fit::Usual,
        Err(_) if may_open(cryptsetup, volume, key) => Fit::Possible,
        Err(_) => Fit::Wrong,
    }
}

/// Tests the other key slots of a volume, after [`check`] returned [`Fit::Usual`]. Returns a warning like [`open`].
///
/// # Errors
/// Errors of reading and testing the volume.
pub fn test_others(
    cryptsetup: &Cryptsetup,
    volume: &Path,
    key: &DataKey,
    token: &str,
) -> Result<Option<String>, VolumeError> {
    let damaged = Forms::of(key).damaged_except(cryptsetup, volume, cryptsetup.slot_named(volume, token)?)?;
    Ok((!damaged.is_empty()).then(|| damage_warning(volume, &damaged)))
}

/// Opens a volume as `/dev/mapper/NAME` with `key`, or tests all its key slots if there is no name. `token` is the
/// number of the token that names the key. Returns a warning if a key slot must be replaced.
///
/// # Errors
/// [`VolumeError::WrongKey`] if the key opens no key slot, others if that cannot be determined.
pub fn open(
    cryptsetup: &Cryptsetup,
    volume: &Path,
    name: Option<&str>,
    key: &DataKey,
    token: &str,
    how: Activation,
) -> Result<Option<String>, VolumeError> {
    let usual = match name {
        Some(name) => cryptsetup.open_with(volume, name, key, token, how),
        None => cryptsetup.test(volume, key, token),
    };
    let forms = Forms::of(key);
    match usual {
        Ok(()) if name.is_some() => return Ok(None),
        Ok(()) => return test_others(cryptsetup, volume, key, token),
        Err(error @ (LuksError::WrongKey { .. } | LuksError::Failed { .. })) => {
            let (slot, form) = match forms.opening(cryptsetup, volume) {
                // An error of `cryptsetup` itself says more than that no slot opens.
                Err(VolumeError::WrongKey { .. }) if !matches!(error, LuksError::WrongKey { .. }) => {
                    return Err(error.into());
                }
                found => found?,
            };
            if let Some(name) = name {
                // If the key slot was not the reason, this fails again with the real error.
                cryptsetup.open_slot(volume, name, &form, (token, slot), how)?;
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(Some(match cryptsetup.header(volume)?.reencryption {
        Some(_) => format!("{} {}", volume.display(), unfinished_reencryption(volume)),
        None => damage_warning(volume, &forms.damaged(cryptsetup, volume)?),
    }))
}

/// Describes a volume whose data is changing to a new key.
pub fn unfinished_reencryption(volume: &Path) -> String {
    format!(
        "is being encrypted again; if that was interrupted, run `keymesh-agent volume reencrypt --file {}`",
        shell::path(volume)
    )
}

/// Describes the first of the `damaged` key slots, or a lost one if there are none.
fn damage_warning(volume: &Path, damaged: &[u8]) -> String {
    let repair = format!("`keymesh-agent volume rotate --file {}` replaces it", shell::path(volume));
    let volume = volume.display();
    let what = match damaged {
        [] => "has lost a key slot of the mesh's key".to_owned(),
        [slot, ..] => format!("has a damaged key slot, {slot}, which the mesh's key should open"),
    };
    format!("{volume} {what}; another one still opens it. {repair}")
}

/// Returns true if `form` opens this key slot. A slot that cannot be read, for example because of bad sectors, opens
/// with nothing.
fn opens(cryptsetup: &Cryptsetup, volume: &Path, form: &Credential<'_>, slot: u8) -> Result<bool, LuksError> {
    match cryptsetup.slot_of(volume, form, Some(slot)) {
        Ok(_) => Ok(true),
        Err(LuksError::WrongKey { .. } | LuksError::Failed { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
