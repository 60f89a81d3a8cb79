//! `volume header`: stores the copy of a volume's header in the mesh, and rebuilds a destroyed header from it.

mod restore;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use keymesh_access::{CheckedKey, Class, NodePoolError, Times};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::shell;
use keymesh_agent::volume::Token;
use keymesh_agent::volume::header_copy::HeaderCopy;
use keymesh_agent::volume::header_copy::nodes::{Copies, Outcome};
use keymesh_agent::volume::roles::Roles;
use keymesh_client::data_key::DataKey;
use keymesh_wire::error::Code;
use keymesh_wire::header_copy::SealedHeader;
use keymesh_wire::ids::KeyId;
use serde_json::{Value, json};

use super::opener::Opener;
use crate::commands::failure::{Failure, Status};
use crate::commands::fleet::succession;
use crate::commands::joined::Fleet;
use crate::commands::key::get_opening;
use crate::commands::options::{Common, WantedKey};
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;

/// The time that a command with another purpose spends on the copy, unless the user set another time.
const SIDE_WAIT: Duration = Duration::from_secs(10);

/// The commands of `keymesh-agent volume header`.
#[derive(Debug, Subcommand)]
pub enum Header {
    /// Store a copy of the header in the mesh; `format`, `adopt` and `rotate` do this, too
    Store {
        /// Copy the header of the volume in this file or block device
        #[arg(long, value_name = "PATH")]
        file: PathBuf,
    },
    /// Rebuild a destroyed header from its copy in the mesh; the data does not change
    Restore(restore::Restore),
    /// Remove the copy from the mesh, before you erase the header to destroy the data
    Remove {
        /// Remove the copy of the volume in this file or block device
        #[arg(long, value_name = "PATH")]
        file: PathBuf,
    },
}

pub(super) fn run(common: &Common, command: Header) -> CommandResult {
    let (file, removes) = match command {
        Header::Restore(how) => return restore::restore(common, how),
        Header::Store { file } => (file, false),
        Header::Remove { file } => (file, true),
    };
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    let Opener { token, got, .. } = Opener::get(&mut settings, &cryptsetup, &file)?;
    let copy = HeaderCopy::read(&cryptsetup, &file, got.key())?;
    let store = copies(&mut settings, token.key, Times::default().total)?;
    let outcome = if removes { store.remove(&copy) } else { store.store(&copy, &got) };
    let is_confirmed = outcome.is_ok();
    let (text, mut json) = match outcome {
        Ok(outcome) => confirmed(&file, token.key, removes, &outcome),
        Err(error @ NodePoolError::Unacknowledged { .. }) => {
            (error.to_string(), json!({ "header_copy": null, "changed": null, "unconfirmed": error.to_string() }))
        }
        Err(error) => return Err(failure(error)),
    };
    if !removes {
        remove_outdated(common, &mut settings, &file, token.key, &[got.key()]);
    }
    if !removes && Roles::read(&cryptsetup.header(&file)?).text.is_none() {
        settings.warn(Some(format!(
            "the volume has no key slot for prompts, as after `cryptsetup reencrypt`, so the mesh's key cannot open it at \
             boot; add one with `keymesh-agent volume rotate --file {}`",
            shell::path(&file)
        )));
    }
    settings.warn(got.warnings().to_vec());
    (json["file"], json["key"]) = (path_json(&file), json!(token.key));
    let report = Report::new(text, json, settings.warnings);
    Ok(if is_confirmed { report } else { report.failed(Status::Unconfirmed) })
}

/// Describes a copy or a removal that enough nodes have stored, as text and as JSON.
fn confirmed(file: &Path, key: KeyId, removes: bool, Outcome { changed, stored }: &Outcome) -> (String, Value) {
    let file = path(file);
    let text = match (removes, changed) {
        (false, true) => format!("the mesh has a copy of the header of {file}"),
        (false, false) => format!("the mesh already has a copy of the header of {file}"),
        (true, _) => format!(
            "nodes erase the copy of the header of {file} under {key} as soon as they learn of this; earlier backups of the \
             mesh keep it"
        ),
    };
    (text, json!({ "header_copy": !removes, "changed": changed, "stored_by": stored.nodes(), "unconfirmed": null }))
}

/// Stores the copy of a volume that `got` opens, at the end of a command that changed the volume. Returns true if the mesh
/// has it. The volume works without it, so a failure only becomes a warning.
pub(super) fn keep_copy<P>(settings: &mut Settings, file: &Path, key: KeyId, got: &CheckedKey<P>) -> bool {
    if settings.config.without_header_copies {
        // Without receipts, which no leased key has, nothing else would show that the key opens a volume.
        if (got.class() == Class::Leased || settings.config.without_receipts)
            && let Err(Failure { text, .. }) = with_copy(settings, file, key, got, Copies::announce)
        {
            settings.warn(Some(format!("`keymesh person revoke` may not know of this volume: {text}")));
        }
        return false;
    }
    let Err(failure) = with_copy(settings, file, key, got, |copies, copy| copies.store(copy, got)) else { return true };
    settings.warn(Some(format!(
        "the mesh may have no copy of the header, and the data is lost with the header; run `keymesh-agent volume header \
         store --file {}` later, or keep a backup from `cryptsetup luksHeaderBackup`. The reason: {}",
        shell::path(file),
        failure.text
    )));
    false
}

/// Tells the mesh that a volume has no copy, if the configuration wants none. Before and after `volume reencrypt`, this shows
/// `keymesh person revoke` that the data's key has changed.
pub(super) fn record_without_copy<P>(
    settings: &mut Settings,
    file: &Path,
    key: KeyId,
    got: &CheckedKey<P>,
) -> Result<(), Failure> {
    if !settings.config.without_header_copies {
        return Ok(());
    }
    with_copy(settings, file, key, got, Copies::remove).map(drop)
}

/// Removes a volume's copies from before `cryptsetup reencrypt`, because they would count as further volumes and stop the fleet's
/// rule. The first of the `versions` opens the volume.
///
/// A clone has the same UUID, and may need such a copy. So only the key's owner does this, and only if no clone is attached.
pub(super) fn remove_outdated(
    common: &Common,
    settings: &mut Settings,
    file: &Path,
    key: KeyId,
    versions: &[&DataKey],
) {
    if Fleet::of(settings).is_none() || settings.config.without_header_copies {
        return;
    }
    let mut remove = || {
        remove_other_copies(common, settings, (file, key), versions[0], |_, copy| {
            Ok(versions.iter().find_map(|version| HeaderCopy::open(copy, &key, version)))
        })
    };
    if let Err(Failure { text, .. }) = remove() {
        settings.warn(Some(format!(
            "if you have run `cryptsetup reencrypt`, the earlier copy of the header may stay, and only admins can then move the \
             disk: {text}"
        )));
    }
}

/// Like [`remove_outdated`] after `volume reencrypt`, on any machine and for all versions.
pub(super) fn remove_earlier_copies<P>(
    common: &Common,
    settings: &mut Settings,
    file: &Path,
    key: KeyId,
    got: &CheckedKey<P>,
) -> Result<(), Failure> {
    remove_other_copies(common, settings, (file, key), got.key(), |settings, copy| {
        if copy.version == got.version() {
            return Ok(HeaderCopy::open(copy, &key, got.key()));
        }
        let wanted = WantedKey { key_version: Some(copy.version), ..WantedKey::newest(key) };
        match get_opening(settings, key, &wanted, |version| HeaderCopy::open(copy, &key, version).is_some()) {
            // That version has ended, so the copy opens for no one.
            Err(failure) if failure.code == Some(Code::Refused) => Ok(None),
            earlier => Ok(HeaderCopy::open(copy, &key, earlier?.key())),
        }
    })
}

/// Removes the copies with the UUID of a volume that `present` opens, but with another key for the data.
fn remove_other_copies(
    common: &Common,
    settings: &mut Settings,
    (file, key): (&Path, KeyId),
    present: &DataKey,
    open: impl Fn(&mut Settings, &SealedHeader<'_>) -> Result<Option<HeaderCopy>, Failure>,
) -> Result<(), Failure> {
    let (present, store) = (HeaderCopy::read(&Cryptsetup::find()?, file, present)?, copies(settings, key, SIDE_WAIT)?);
    let (found, own) = (store.find_all().map_err(failure)?, present.identity(&key).principal());
    for other in
        found.copies.iter().filter_map(|copy| SealedHeader::read(&copy.ciphertext)).filter(|copy| copy.volume != own)
    {
        if let Some(outdated) =
            open(settings, &other)?.filter(|copy| copy.facts.layout.uuid == present.facts.layout.uuid)
            && succession::attached_volumes(key) <= 1
            && (Fleet::of(settings).is_none() || succession::owns(common, key)?)
        {
            store.remove(&outdated).map_err(failure)?;
        }
    }
    Ok(())
}

/// Returns the warning for a volume whose key slots for `earlier` were just removed. They cannot wait for the next backup,
/// because removing them also ends a thief's access.
pub(super) fn older_backups_warning(file: &Path, earlier: &Token) -> String {
    format!(
        "backups of the mesh that are older than the new key version no longer open {}; unless the nodes back up \
         continuously, ask an admin to run `keymesh backup create` now. {}",
        path(file),
        way_back(file, earlier.key)
    )
}

/// Explains what opens a volume after the mesh was restored from a backup that has only earlier versions of `key`.
pub(super) fn way_back(file: &Path, key: KeyId) -> String {
    format!(
        "After a restore from such a backup, use the volume's recovery passphrase. Without one, save the header with `cryptsetup \
         luksHeaderBackup`, and replace it by the copy in that backup: `keymesh-agent volume header restore --file {} --key {key} \
         --overwrite`. That is impossible after `volume reencrypt`",
        shell::path(file)
    )
}

/// Returns true if [`way_back`] can help. Nodes list copies only for a machine that may use the key.
pub(super) fn has_copy_under_other_version(settings: &mut Settings, token: &Token) -> bool {
    let found = copies(settings, token.key, SIDE_WAIT).ok().and_then(|store| store.find_all().ok()).unwrap_or_default();
    let mut sealed = found.copies.iter().filter_map(|copy| SealedHeader::read(&copy.ciphertext));
    sealed.any(|copy| copy.version != token.key_version)
}

/// Removes the copy under a key that will no longer open the volume, because it would let that key open the data. `copy`
/// identifies the volume.
pub(super) fn remove_replaced(settings: &mut Settings, copy: &HeaderCopy, replaced: &Token) {
    let is_here = (settings.config.mesh, settings.config.tenant) == (Some(replaced.mesh), Some(replaced.tenant));
    let removed = match is_here {
        true => copies(settings, replaced.key, SIDE_WAIT).and_then(|store| store.remove(copy).map_err(failure)),
        false => Err(Failure::other("it belongs to another tenant")),
    };
    // Nodes and tenants that are too old have no copies.
    if let Some(failure) =
        removed.err().filter(|failure| !matches!(failure.code, Some(Code::NotFound | Code::UpgradeRequired)))
    {
        settings.warn(Some(format!(
            "the copy of the header under {} may still exist: {}. If it does, that key can decrypt the volume until you \
             destroy it",
            replaced.key, failure.text
        )));
    }
}

/// The state of a volume's copy in the mesh.
pub(super) enum CopyState {
    Current,
    /// It has no copy, or one under an earlier version of the key.
    Missing,
    /// The question failed for this reason.
    Unknown(String),
}

impl CopyState {
    pub(super) fn is_current(&self) -> Option<bool> {
        match self {
            Self::Current => Some(true),
            Self::Missing => Some(false),
            Self::Unknown(_) => None,
        }
    }
}

/// Returns the state of the copy of a volume that `got` opens.
pub(super) fn check_copy<P>(settings: &mut Settings, file: &Path, key: KeyId, got: &CheckedKey<P>) -> CopyState {
    match with_copy(settings, file, key, got, |copies, copy| copies.has(copy, got.key())) {
        Ok(true) => CopyState::Current,
        Ok(false) => CopyState::Missing,
        Err(failure) => CopyState::Unknown(failure.text),
    }
}

/// Runs `work` with the copy of a volume that `got` opens.
fn with_copy<P, T>(
    settings: &mut Settings,
    file: &Path,
    key: KeyId,
    got: &CheckedKey<P>,
    work: impl FnOnce(&Copies, &HeaderCopy) -> Result<T, NodePoolError>,
) -> Result<T, Failure> {
    let copy = HeaderCopy::read(&Cryptsetup::find()?, file, got.key())?;
    work(&copies(settings, key, SIDE_WAIT)?, &copy).map_err(failure)
}

fn copies(settings: &mut Settings, key: KeyId, wait: Duration) -> Result<Copies, Failure> {
    let (agent, tenant) = (settings.agent(wait)?, settings.tenant()?);
    Ok(Copies { agent, known: settings.known(tenant)?, tenant, key })
}

fn failure(error: NodePoolError) -> Failure {
    let is_old = error.code() == Some(Code::NotFound);
    let failure = Failure::from(error);
    let text = "the nodes run a version without copies of headers; ask their operators to upgrade them";
    if is_old { Failure { text: text.to_owned(), ..failure } } else { failure }
}
