//! Changes a volume's key slots: adds a key of the mesh, or replaces an older one.
//!
//! At any time, a secret that opened the volume before or the new key opens it, so the program or machine can stop
//! anywhere. Running the same change again completes it. Only one program at a time can change a volume's key slots.
//!
//! The order is always the same: add new key slots and test them, add the tokens that name them, remove the old token,
//! remove the old key slots. The old slots are recorded as retired ([`Roles`]) before the token that names them is
//! removed. Otherwise an interruption in between would leave slots of unknown purpose. New slots have a mark, in case
//! no token names them yet ([`crate::luks::marks`]), and the next change of the same kind uses or removes them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use keymesh_client::data_key::DataKey;
use keymesh_client::recovery;
use keymesh_wire::ids::VersionId;

use super::disk;
use super::error::VolumeError;
use super::lock::Lock;
use super::roles::{self, Roles};
use super::slots::Forms;
use super::token::{self, Token, TokenFields};
use crate::luks::header::{Header, HeaderError, slots_of};
use crate::luks::marks::Purpose;
use crate::luks::{Credential, Cryptsetup, LuksError};
use crate::passphrase::Passphrase;
use crate::shell;

/// Maximum space in a header for two more tokens and two more key slots, in bytes.
const ROOM: usize = 3072;

/// Exclusive access to the key slots of one volume, until this is dropped.
#[derive(Debug)]
pub struct KeySlotEditor<'a> {
    cryptsetup: &'a Cryptsetup,
    volume: PathBuf,
    _lock: Lock,
}

/// The owner of a key slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Owner {
    /// The mesh's key as bytes.
    Bytes,
    /// The mesh's key as text.
    Text,
    /// The recovery passphrase.
    Recovery,
    /// An earlier key or passphrase, which the next `volume rotate` removes.
    Retired,
    /// A change that was interrupted before a token named the slot.
    Unfinished(Purpose),
    /// Another program, given by the type of its token; or a passphrase or key file, which no token names.
    Other(Option<String>),
}

/// Returns the owner of each key slot of a header.
pub fn owners(header: &Header) -> Vec<(u8, Owner)> {
    let roles = Roles::read(header);
    let named = |number: u8| {
        let tokens = header.tokens.values().filter(|token| slots_of(token).contains(&number));
        let mut kinds = tokens.filter_map(|token| token.get("type")?.as_str());
        kinds.clone().find(|kind| *kind == token::TYPE).or_else(|| kinds.find(|kind| *kind != roles::TYPE))
    };
    let owner = |number: u8| match named(number) {
        Some(token::TYPE) => Owner::Bytes,
        _ if roles.text == Some(number) => Owner::Text,
        _ if roles.recovery == Some(number) => Owner::Recovery,
        _ if roles.retired.contains(&number) => Owner::Retired,
        Some(other) => Owner::Other(Some(other.to_owned())),
        None => {
            let purpose = header.slots[&number].purpose.filter(|_| !roles.slots().contains(&number));
            purpose.map_or(Owner::Other(None), Owner::Unfinished)
        }
    };
    header.slots.keys().map(|number| (*number, owner(*number))).collect()
}

/// Returns true if the volume's tokens are complete for this version of its key, and nothing of an earlier one is left.
pub fn is_complete(volume: &Path, header: &Header, version: VersionId) -> bool {
    let tokens = token::all_in_header(volume, header).unwrap_or_default();
    let [(_, token)] = &tokens[..] else { return false };
    let roles = Roles::read(header);
    token.key_version == version
        && token.slot().is_some()
        && roles.text.is_some()
        && roles.retired.is_empty()
        && owners(header).iter().all(|(_, owner)| *owner != Owner::Unfinished(Purpose::Key))
        && header.tokens_of(roles::TYPE).count() == 1
}

/// Reads the header of a volume that the mesh should open. If that is impossible, the error says what to do.
///
/// # Errors
/// [`VolumeError::Unfit`], [`VolumeError::RaidMember`], and errors of reading the header.
pub fn adoptable(cryptsetup: &Cryptsetup, volume: &Path) -> Result<Header, VolumeError> {
    disk::refuse_raid_member(volume)?;
    let path = shell::path(volume);
    let not = |what: String| Err(VolumeError::Unfit { volume: volume.to_owned(), what: what.into() });
    let header = match cryptsetup.header(volume) {
        Err(LuksError::Header { source: HeaderError::Luks1, .. }) => {
            return not(format!(
                "is a LUKS1 volume, which cannot hold tokens; close it, back up its header, and convert it:\n  \
                 cryptsetup luksHeaderBackup --header-backup-file FILE {path}\n  cryptsetup convert \
                 --type luks2 {path}"
            ));
        }
        Err(LuksError::Header { source: HeaderError::NotLuks, .. }) => {
            return not(
                "is not a LUKS volume; if it was one, try `keymesh-agent volume header restore` before anything else. A \
                 volume with a detached header cannot be adopted. `keymesh-agent volume format` creates a new volume, \
                 and `cryptsetup reencrypt --encrypt` encrypts existing data"
                    .to_owned(),
            );
        }
        header => header?,
    };
    if header.tokens_of(disk::TYPE).next().is_some() {
        disk::refuse_short(volume, &header)?;
    }
    let size = File::open(volume).and_then(|mut file| file.seek(SeekFrom::End(0)));
    if header.data_offset == 0 || size.is_ok_and(|size| size <= header.data_offset) {
        return not(
            "is a detached header, whose data is on another device; the mesh opens only volumes with both on one device"
                .to_owned(),
        );
    }
    if header.reencryption.is_some() && header.tokens_of(token::TYPE).next().is_some() {
        return not(super::slots::unfinished_reencryption(volume));
    }
    if !header.requirements.is_empty() {
        return not(format!(
            "is being changed by `cryptsetup` ({}); let it finish first: cryptsetup reencrypt --resume-only {path}",
            header.requirements.join(", ")
        ));
    }
    Ok(header)
}

impl<'a> KeySlotEditor<'a> {
    /// Locks the volume's key slots.
    ///
    /// # Errors
    /// [`VolumeError::Busy`] while another program changes the volume's key slots.
    pub fn begin(cryptsetup: &'a Cryptsetup, volume: &Path) -> Result<Self, VolumeError> {
        Ok(Self { cryptsetup, volume: volume.to_owned(), _lock: Lock::of_key_slots(volume)? })
    }

    /// Adds key slots and tokens for `key`, and removes those of earlier keys of the mesh. `by` must already open the
    /// volume. It may be the key itself, if an interrupted change has added its slot.
    ///
    /// # Errors
    /// [`VolumeError`]. The volume then still opens with the earlier secrets or with `key`.
    pub fn install(&self, by: &Credential<'_>, key: &DataKey, fields: TokenFields) -> Result<(), VolumeError> {
        // Do not replace a token that this program does not understand.
        token::all_in_header(&self.volume, &self.header()?)?;
        let text = Passphrase::of(key);
        let slot = self.slot_for(by, &key.into())?;
        let text_slot = self.slot_for(&key.into(), &Credential::from(&text))?;

        let header = self.header()?;
        let token = Token::new(fields).in_slot(slot);
        let (same, old): (Vec<_>, Vec<_>) =
            token::all_in_header(&self.volume, &header)?.into_iter().partition(|(_, found)| *found == token);
        if same.is_empty() {
            self.cryptsetup.import_token(&self.volume, &token.json())?;
        }
        let mut roles = Roles::read(&header);
        let before = roles.text.replace(text_slot);
        roles.retired.extend(old.iter().filter_map(|(_, old)| old.slot()).chain(before));
        roles.retired.retain(|old| ![Some(slot), Some(text_slot), roles.recovery].contains(&Some(*old)));
        self.set_roles(&roles)?;
        for (number, _) in old {
            self.cryptsetup.remove_token(&self.volume, number)?;
        }
        self.remove_slots(&key.into(), |_, owner| matches!(owner, Owner::Retired | Owner::Unfinished(Purpose::Key)))?;
        // Test the way in which the volume will be opened.
        let (number, _) = token::read_token(self.cryptsetup, &self.volume)?;
        self.cryptsetup.test(&self.volume, key, &number)?;
        disk::record_size_locked(self.cryptsetup, &self.volume);
        Ok(())
    }

    /// Prepares to encrypt the data with a new key. `text` is the mesh's key, and `others` has the passphrases of all other key slots.
    /// `cryptsetup` reads those as lines, so the slot for the key's bytes is removed until [`KeySlotEditor::install`].
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn begin_reencryption<'c>(
        &self,
        text: &'c Passphrase,
        mut others: BTreeMap<u8, Credential<'c>>,
        open: Option<&str>,
    ) -> Result<(), VolumeError> {
        others.insert(
            self.cryptsetup.slot_of(&self.volume, &text.into(), Roles::read(&self.header()?).text)?,
            text.into(),
        );
        if owners(&self.header()?).iter().any(|(slot, owner)| *owner != Owner::Bytes && !others.contains_key(slot)) {
            return Err(VolumeError::Unfit {
                volume: self.volume.clone(),
                what: "has got another key slot; repeat this command".into(),
            });
        }
        self.remove_slots(&text.into(), |_, owner| *owner == Owner::Bytes)?;
        Ok(self.cryptsetup.begin_reencryption(&self.volume, open, &Vec::from_iter(others.into_values()))?)
    }

    /// Returns true if `key` opens a key slot, such as one that an interrupted change left.
    ///
    /// # Errors
    /// Errors of reading and testing the volume.
    pub fn opens_with(&self, key: &DataKey) -> Result<bool, VolumeError> {
        match Forms::of(key).opening(self.cryptsetup, &self.volume) {
            Ok(_) => Ok(true),
            Err(VolumeError::WrongKey { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns true if `key` opens every key slot that the tokens name for it.
    ///
    /// # Errors
    /// Errors of reading and testing the volume.
    pub fn is_sound(&self, key: &DataKey) -> Result<bool, VolumeError> {
        Ok(Forms::of(key).damaged(self.cryptsetup, &self.volume)?.is_empty())
    }

    /// Removes every key slot that `passphrase` opens, after testing that `key` opens another one. Returns their
    /// numbers.
    ///
    /// # Errors
    /// [`VolumeError::Unfit`] if it is the recovery passphrase or the key itself, others if a slot cannot be removed.
    pub fn remove(&self, passphrase: &Credential<'_>, key: &DataKey) -> Result<Vec<u8>, VolumeError> {
        let mut removed = Vec::new();
        loop {
            match self.cryptsetup.slot_of(&self.volume, passphrase, None) {
                Ok(slot) => {
                    let owner = owners(&self.header()?).into_iter().find(|(number, _)| *number == slot);
                    if !owner.is_some_and(|(_, owner)| matches!(owner, Owner::Other(_))) {
                        let what = format!(
                            "keeps key slot {slot}, which this passphrase opens, because it belongs to the mesh or to \
                             the recovery passphrase"
                        );
                        return Err(VolumeError::Unfit { volume: self.volume.clone(), what: what.into() });
                    }
                    // `cryptsetup` wipes a slot before it deletes it from the header, and can be interrupted in between.
                    let mut roles = Roles::read(&self.header()?);
                    roles.retired.insert(slot);
                    self.set_roles(&roles)?;
                    self.cryptsetup.remove_slot(&self.volume, slot, &key.into())?;
                    removed.push(slot);
                }
                Err(LuksError::WrongKey { .. }) => return Ok(removed),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Adds a key slot for a new recovery passphrase, and tests it. Call [`KeySlotEditor::record_recovery`] after the
    /// passphrase was shown or saved. Otherwise, the header could name a recovery passphrase that no one has.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn add_recovery(&self, by: &Credential<'_>, passphrase: &recovery::Passphrase) -> Result<u8, VolumeError> {
        self.new_slot(&self.header()?, Purpose::Recovery, by, &passphrase.into())
    }

    /// Records that `slot` is for the recovery passphrase, and removes the slots of the previous one and of
    /// interrupted attempts. `by` must open the volume.
    ///
    /// # Errors
    /// [`VolumeError`].
    pub fn record_recovery(&self, by: &Credential<'_>, slot: u8) -> Result<(), VolumeError> {
        let header = self.header()?;
        let mut roles = Roles::read(&header);
        let before = roles.recovery.replace(slot).filter(|before| *before != slot);
        roles.retired.extend(before);
        roles.retired.remove(&slot);
        self.set_roles(&roles)?;
        // During a rotation, the old token is still in use, and boot prompts need its retired slot.
        let is_rotating = header.tokens_of(token::TYPE).count() > 1;
        self.remove_slots(by, |slot, owner| match owner {
            Owner::Retired => !is_rotating || Some(slot) == before,
            owner => *owner == Owner::Unfinished(Purpose::Recovery),
        })
    }

    /// Removes the key slots that `is_unused` selects, and their roles. `by` must open another one.
    fn remove_slots(&self, by: &Credential<'_>, is_unused: impl Fn(u8, &Owner) -> bool) -> Result<(), VolumeError> {
        for (slot, _) in owners(&self.header()?).into_iter().filter(|(slot, owner)| is_unused(*slot, owner)) {
            self.cryptsetup.remove_slot(&self.volume, slot, by)?;
        }
        self.set_roles(&Roles::read(&self.header()?))
    }

    fn header(&self) -> Result<Header, VolumeError> {
        Ok(self.cryptsetup.header(&self.volume)?)
    }

    /// Returns the key slot that `new` opens: an existing one, or a new one that was tested.
    fn slot_for(&self, by: &Credential<'_>, new: &Credential<'_>) -> Result<u8, VolumeError> {
        let header = self.header()?;
        let slot = match self.leftover_slot(&header, new)? {
            Some(slot) => slot,
            None => self.new_slot(&header, Purpose::Key, by, new)?,
        };
        // Boot programs and older agents try all slots in order, and those of passphrases take seconds each.
        let is_slow = header.slots.values().any(|slot| !slot.is_quick);
        if is_slow && !header.slots.get(&slot).is_some_and(|slot| slot.is_preferred) {
            self.cryptsetup.prefer_slot(&self.volume, slot)?;
        }
        Ok(slot)
    }

    /// Returns the key slot that `credential` opens, among those that an interrupted change may have left: made for a
    /// random key, and not belonging to the recovery passphrase or another program.
    fn leftover_slot(&self, header: &Header, credential: &Credential<'_>) -> Result<Option<u8>, VolumeError> {
        let ours = |owner: &Owner| {
            matches!(owner, Owner::Bytes | Owner::Text | Owner::Unfinished(Purpose::Key) | Owner::Other(None))
        };
        let quick = owners(header).into_iter().filter(|(slot, owner)| ours(owner) && header.slots[slot].is_quick);
        for (slot, _) in quick {
            match self.cryptsetup.slot_of(&self.volume, credential, Some(slot)) {
                Ok(slot) => return Ok(Some(slot)),
                // A slot with bad sectors cannot be opened at all.
                Err(LuksError::WrongKey { .. } | LuksError::Failed { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    fn new_slot(
        &self,
        header: &Header,
        purpose: Purpose,
        by: &Credential<'_>,
        new: &Credential<'_>,
    ) -> Result<u8, VolumeError> {
        let full = |what| VolumeError::Full { volume: self.volume.clone(), what };
        if header.slot_room == 0 {
            return Err(full("another key slot"));
        }
        if header.token_room < ROOM || header.tokens.len() > 30 {
            return Err(full("another token"));
        }
        let slot = header.free_slot().ok_or_else(|| full("another key slot"))?;
        self.cryptsetup.add_slot_for(purpose, &self.volume, slot, by, new)?;
        Ok(self.cryptsetup.slot_of(&self.volume, new, Some(slot))?)
    }

    /// Writes the roles as the only token of their type, unless that is already in the header.
    fn set_roles(&self, roles: &Roles) -> Result<(), VolumeError> {
        let (header, new) = (self.header()?, roles.token());
        let old: Vec<(u8, bool)> =
            header.tokens_of(roles::TYPE).map(|(number, token)| (number, *token == new)).collect();
        let same = old.iter().find(|(_, same)| *same).map(|(number, _)| *number);
        if same.is_none() {
            self.cryptsetup.import_token(&self.volume, &new)?;
        }
        for (number, _) in old.into_iter().filter(|(number, _)| Some(*number) != same) {
            self.cryptsetup.remove_token(&self.volume, number)?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "key_slots_tests.rs"]
mod tests;
