//! Creates one of the machine's own keys for a volume that a user makes by hand. No admin can know such a key.

use std::path::Path;

use keymesh_access::{CheckedKey, NewSlot};
use keymesh_agent::prompts::clone_check;
use keymesh_wire::ids::KeyId;

use super::configuration;
use super::disk::{self, Creator};
use super::root::ROOT;
use crate::commands::failure::{Failure, Status};
use crate::commands::joined::{Joined, Record as _};
use crate::commands::options::Common;
use crate::commands::report::path;
use crate::commands::settings::Settings;

/// Refuses a machine that cannot create keys.
pub(in crate::commands) fn ensure_possible(settings: &Settings) -> Result<(), Failure> {
    let text =
        "this machine cannot create keys; name one with --key KEY, or join with a file from `keymesh machine add`";
    Joined::read(settings)?.keyring.map(drop).ok_or_else(|| Failure::new(Status::Usage, text))
}

/// Creates the key for the volume in this file or device.
pub(in crate::commands) fn for_disk(
    common: &Common,
    settings: &mut Settings,
    file: &Path,
) -> Result<(KeyId, CheckedKey<NewSlot>), Failure> {
    create(common, settings, &path(&std::path::absolute(file).map_err(Failure::other)?))
}

/// Creates the key for the machine's root.
pub(in crate::commands) fn for_root(
    common: &Common,
    settings: &mut Settings,
) -> Result<(KeyId, CheckedKey<NewSlot>), Failure> {
    create(common, settings, ROOT)
}

fn create(common: &Common, settings: &mut Settings, disk: &str) -> Result<(KeyId, CheckedKey<NewSlot>), Failure> {
    ensure_possible(settings)?;
    let (config, mut joined) = (common.config_path(), Joined::read(settings)?);
    let _lock = configuration::lock(config)?;
    // The volume that was here keeps its key, because it may move to another machine.
    if disk != ROOT && joined.has_number(disk) {
        joined.abandon_key(disk);
        joined.write(settings)?;
    }
    let instance = clone_check::instance(settings.config.identity_file().0);
    let (key, got) = disk::own_key(settings, &Creator { instance, is_reinstalled: true }, disk, |_| Ok(true))?;
    settings.warn(configuration::add_key(config, &key).unwrap_or_else(|failure| Some(failure.text)));
    Ok((key.id, got))
}
