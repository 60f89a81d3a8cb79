//! `volume status --check`: tests whether a volume's key slots have the mesh's real key, whether it is the newest, and
//! whether the size of its device lets it open.
//!
//! A dishonest node may have chosen the key, and with it the class, root and version in the token. So the check believes none
//! of them, and gets the key as for a new slot.

use std::path::Path;

use keymesh_access::{Basis, CheckedKey, NewSlot, RootPin};
use keymesh_agent::config::KeyName;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::slots::Forms;
use keymesh_agent::volume::{Token, VolumeError, disk, sectors};
use keymesh_wire::ids::VersionId;

use super::header::{CopyState, check_copy};
use super::opener::{configure, next_receipt};
use crate::commands::failure::{Failure, Status};
use crate::commands::key::get_at_once;
use crate::commands::options::{Common, WantedKey};
use crate::commands::settings::Settings;

/// The result of checking one volume.
pub(super) struct Check {
    /// The newest version of the key.
    pub newest: VersionId,
    /// True if the newest version belongs to another root than the token names.
    pub has_other_root: bool,
    pub verdict: Verdict,
    /// Key slots that the newest version should open but does not. `None` if the volume has an older version.
    pub damaged: Option<Vec<u8>>,
    /// The state of the copy of the header. `None` unless the newest version opens the volume.
    pub copy: Option<CopyState>,
    pub warnings: Vec<String>,
}

/// The answer to whether the key slots have the real key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Real,
    /// The key of one node opens the volume, but no other confirms it.
    Unconfirmed,
    /// The real key opens no slot.
    Other,
    /// The mesh releases the newest version of the key, but not the one in the token.
    UnknownVersion,
}

impl Verdict {
    /// Returns whether the slots have the real key, if that is known.
    pub fn is_real(self) -> Option<bool> {
        match self {
            Self::Real => Some(true),
            Self::Unconfirmed => None,
            Self::Other | Self::UnknownVersion => Some(false),
        }
    }

    pub fn text(self) -> String {
        let cause = match self {
            Self::Real => return "the key slots have the mesh's real key".to_owned(),
            Self::Unconfirmed => {
                return "cannot tell whether the key is real, because only one node released it".to_owned();
            }
            Self::Other => "the mesh's real key opens no key slot. Either the slots are damaged",
            Self::UnknownVersion => {
                "the mesh does not release this version. Either it was ended, or is newer than a restored backup"
            }
        };
        format!(
            "WARNING: {cause}, or a dishonest node chose the key. In that case it can read this disk, even after `volume \
             rotate`; copy the data to a new volume"
        )
    }
}

pub(super) fn check(
    common: &Common,
    cryptsetup: &Cryptsetup,
    file: &Path,
    token: &Token,
    root_public: Option<RootPin>,
) -> Result<Check, Failure> {
    disk::refuse_short(file, &cryptsetup.header(file)?)?;
    sectors::check(file)?;
    // Read the settings for each volume, because volumes may belong to different tenants.
    let mut settings = Settings::read(common)?;
    configure(&mut settings, file, token)?;
    let receipt = next_receipt(&mut settings, file);
    let wanted = WantedKey { key: KeyName::Id(token.key), key_version: None, class: None, root_public, receipt };
    let newest = get_at_once(&mut settings, token.key, &wanted)?;
    let mut warnings = newest.warnings().to_vec();
    let has_other_root = token.root_public.zip(newest.root()).is_some_and(|(known, newest)| known != newest);
    if newest.version() == token.key_version {
        let verdict = verdict(cryptsetup, file, &newest)?;
        let damaged = Some(Forms::of(newest.key()).damaged(cryptsetup, file)?);
        let copy = (verdict != Verdict::Other).then(|| check_copy(&mut settings, file, token.key, &newest));
        return Ok(Check { newest: newest.version(), has_other_root, verdict, damaged, copy, warnings });
    }
    let wanted = WantedKey { key_version: Some(token.key_version), class: Some(newest.class()), ..wanted };
    let verdict = match get_at_once(&mut settings, token.key, &wanted) {
        Ok(present) => {
            warnings.extend(present.warnings().iter().cloned());
            verdict(cryptsetup, file, &present)?
        }
        Err(failure) if failure.status == Status::Refused => Verdict::UnknownVersion,
        Err(failure) => return Err(failure),
    };
    Ok(Check { newest: newest.version(), has_other_root, verdict, damaged: None, copy: None, warnings })
}

fn verdict(cryptsetup: &Cryptsetup, file: &Path, key: &CheckedKey<NewSlot>) -> Result<Verdict, Failure> {
    match Forms::of(key.key()).opening(cryptsetup, file) {
        Ok(_) if *key.basis() == Basis::OnlyConfigured => Ok(Verdict::Unconfirmed),
        Ok(_) => Ok(Verdict::Real),
        Err(VolumeError::WrongKey { .. }) => Ok(Verdict::Other),
        Err(error) => Err(error.into()),
    }
}
