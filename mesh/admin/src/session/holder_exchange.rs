//! The files that admins exchange with recovery holders: cards, requests, and the holders' answers.

use std::io;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::holder::HolderCard;
use keymesh_mesh::recovery::{HolderAnswer, HolderRequest, HolderTask, VerifiedCall};
use keymesh_wire::body::BackupRequirement;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::codec::base64_list;
use keymesh_wire::sealing::SealingPublic;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::AdminError;

/// Maximum size of a request. It contains the admins' statements that prove who the new custodians are.
pub const REQUEST_BYTES: usize = 64 * 1024 * 1024;
/// Maximum size of an answer.
const ANSWER_BYTES: usize = 4 * 1024 * 1024;
/// Maximum size of a card.
const CARD_BYTES: usize = 64 * 1024;

/// The file of a drill. Earlier programs ignore the second field.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DrillFile {
    #[serde(flatten)]
    pub request: HolderRequest,
    /// The statements from which the present admins follow.
    #[serde(default, with = "base64_list")]
    pub admins: Vec<Vec<u8>>,
}

/// Reads a holder's card.
pub fn read_card(path: &Path) -> Result<HolderCard, AdminError> {
    read(path, CARD_BYTES, "the card of a recovery holder (NAME.holder)")
}

/// Reads a request, with the admins if it is for a drill.
pub(crate) fn read_with_admins(path: &Path) -> Result<DrillFile, AdminError> {
    read(path, REQUEST_BYTES, "a request to recovery holders")
}

/// Reads a request.
pub fn read_request(path: &Path) -> Result<HolderRequest, AdminError> {
    read_with_admins(path).map(|file| file.request)
}

/// Reads the request to which an admin got answers.
pub(crate) fn read_answered_request(path: &Path) -> Result<HolderRequest, AdminError> {
    if matches!(path.try_exists(), Ok(false)) {
        let missing = io::Error::new(io::ErrorKind::NotFound, "it does not exist");
        return Err(AdminError::file(path, "read", missing)
            .hint("name the request that these answers belong to with --request"));
    }
    read_request(path)
}

/// Reads the answers to a request.
pub fn read_answers(paths: &[PathBuf]) -> Result<Vec<HolderAnswer>, AdminError> {
    paths.iter().map(|path| read(path, ANSWER_BYTES, "the answer of a recovery holder")).collect()
}

/// Reads a file of the kind that `expected` names.
pub fn read<T: DeserializeOwned>(path: &Path, limit: usize, expected: &'static str) -> Result<T, AdminError> {
    CarriedText::read(path, limit)?.json().map_err(|damage| AdminError::content(path, expected, damage))
}

/// Writes a file that appears complete or not at all. Replaces an existing one only if asked to.
pub fn write(path: &Path, content: &impl Serialize, replaces: bool) -> Result<(), AdminError> {
    let draft = draft(path, content)?;
    let placed = if replaces { draft.replace() } else { draft.place() };
    placed.map_err(|source| AdminError::file(path, "write", source))
}

/// Writes a file under a temporary name.
pub fn draft(path: &Path, content: &impl Serialize) -> Result<AtomicFile, AdminError> {
    let failed = |source| AdminError::file(path, "write", source);
    let mut bytes = serde_json::to_vec(content).map_err(|error| failed(error.into()))?;
    bytes.push(b'\n');
    AtomicFile::private(path, &bytes).map_err(failed)
}

/// Verifies the calls in a request for a recovery.
pub(crate) fn verified_calls(path: &Path, request: &HolderRequest) -> Result<Vec<VerifiedCall>, AdminError> {
    let HolderTask::Recover { calls, .. } = &request.task else { return Err(other_task(path, "a recovery")) };
    let verified = calls.iter().map(|call| call.verify(request.tenant)).collect::<Result<_, _>>();
    verified.map_err(|error| invalid(path, &error))
}

/// Returns the error for a request of another task.
pub(crate) fn other_task(path: &Path, expected: &str) -> AdminError {
    AdminError::usage(format!("{} is not a request for {expected}", path.display()))
        .hint("name the right file with --request")
}

/// Returns the error for a request that cannot be answered or evaluated.
pub fn invalid(path: &Path, error: &impl std::fmt::Display) -> AdminError {
    let expected = "a valid request to recovery holders";
    AdminError::content(path, expected, format!("{error}; let the admin create a new one"))
}

/// Returns the requirement that the committee with this index writes backups to the holder of a card.
pub(crate) fn backup_requirement(path: &Path, place: u8) -> Result<BackupRequirement, AdminError> {
    let card = read_card(path)?;
    let key = SealingPublic::from_bytes(card.sealing)
        .map_err(|error| AdminError::content(path, "the card of a recovery holder", error))?;
    let hybrid = card.hybrid.ok_or_else(|| {
        AdminError::usage(format!("{} is the card of an earlier version", path.display()))
            .hint("its holder runs `keymesh holder upgrade`")
    })?;
    Ok(BackupRequirement::new(place, &card.name, (&key, &hybrid)))
}
