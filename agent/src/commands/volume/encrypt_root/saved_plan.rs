//! The files of the plan to encrypt the root.

use std::fs;
use std::path::Path;

use keymesh_access::{CheckedKey, Opening};
use keymesh_agent::volume::root::plan::{self, Plan, Stage};
use keymesh_agent::volume::root::shrink;
use keymesh_client::data_key::DataKey;
use keymesh_wire::secret::SecretBytes;

use crate::commands::failure::Failure;
use crate::commands::files;
use crate::commands::key::get_opening;
use crate::commands::settings::Settings;
use crate::commands::volume::opener::wanted;

/// The file next to the plan of a root that keeps no recovery passphrase. Released agents refuse further fields in the plan.
const WITHOUT_RECOVERY: &str = "without-recovery";

pub fn folder() -> &'static Path {
    Path::new(plan::FOLDER)
}

pub fn write(plan: &Plan) -> Result<(), Failure> {
    plan.write(folder()).map_err(unwritten)
}

/// Records that no person has the plan's passphrase, so that its key slot is removed in the end.
pub fn renounce_recovery() -> Result<(), Failure> {
    files::update(&folder().join(WITHOUT_RECOVERY), "\n").map(drop)
}

pub fn keeps_recovery() -> bool {
    !folder().join(WITHOUT_RECOVERY).exists()
}

/// Excludes the plan from every initramfs built from now on. The file stays, because the machine may still boot an
/// initramfs that contains the plan.
pub fn withdraw(plan: Plan) -> Result<(), Failure> {
    write(&Plan { stage: Stage::Withdrawn, ..plan })
}

/// Deletes the files of a plan that no initramfs contains. The plan comes last, so that a repeated command finds it.
pub fn delete() -> Result<(), Failure> {
    shrink::clean_up(Path::new("/boot"));
    // The header has a key slot for the recovery passphrase.
    let _ = fs::remove_file(folder().join(plan::HEADER));
    fs::remove_dir_all(folder()).map_err(|error| Failure::other(format!("cannot remove {}: {error}", plan::FOLDER)))
}

/// Gets the key of a plan. If a node's key does not decrypt the plan's passphrase, asks the others.
pub fn key_of(settings: &mut Settings, plan: &Plan) -> Result<CheckedKey<Opening>, Failure> {
    get_opening(settings, plan.token.key, &wanted(&plan.token), |key| unseal(plan, key).is_ok())
}

/// Returns the recovery passphrase in a plan.
pub fn unseal(plan: &Plan, key: &DataKey) -> Result<SecretBytes, Failure> {
    plan.recovery.open(key, &plan.uuid).ok_or_else(|| {
        Failure::other(format!("the key {} cannot decrypt the recovery passphrase in {}", plan.token.key, plan::FOLDER))
    })
}

pub fn unwritten(error: std::io::Error) -> Failure {
    Failure::other(format!("cannot write to {}: {error}", plan::FOLDER))
}
