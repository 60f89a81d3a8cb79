//! `join --encrypt-root`: a new member encrypts its root with its own key (`docs/reference/fleet-machines.md`).
//!
//! The command runs at every boot. It succeeds only once all of the root is encrypted, so workloads can follow it.

use serde_json::json;

use super::file::Source;
use super::{Need, configuration, disk, set_up};
use crate::commands::boot::images;
use crate::commands::fleet::options::JoinEvidence;
use crate::commands::fleet::succession;
use crate::commands::initramfs::{self, Tool};
use crate::commands::joined::{Joined, Record as _};
use crate::commands::options::Common;
use crate::commands::patience::within_wait;
use crate::commands::report::{CommandResult, Report};
use crate::commands::settings::Settings;
use crate::commands::volume::encrypt_root::unattended::{self, Progress};

/// The root's name among the disks for which the machine has keys.
pub(super) const ROOT: &str = "/";

pub(super) fn encrypt(common: &Common, source: &Source, evidence: &JoinEvidence) -> CommandResult {
    match unattended::progress()? {
        Progress::Encrypted => return Ok(keep_current(common, source, evidence)),
        Progress::Prepared => {}
        Progress::Plain => {
            within_wait(common, |common| set_up(common, source, evidence, Need::Disk))?;
            let (_lock, (file, _)) = (configuration::lock(common.config_path())?, source.parse()?);
            unattended::prepare(Settings::read(common)?, |settings| {
                let creator = disk::Creator::of(settings, &file);
                let is_member = Joined::read(settings)?.fleet.is_some();
                let may_have_volume = |key| if is_member { succession::owns(common, key) } else { Ok(true) };
                let (key, got) = disk::own_key(settings, &creator, ROOT, may_have_volume)?;
                settings.warn(configuration::add_key(common.config_path(), &key)?);
                Ok((key.id, got))
            })?;
        }
    }
    Err(unattended::restart())
}

/// Applies a newer join file, and passes its nodes on to the initramfs. A failure must not keep the workloads from starting.
fn keep_current(common: &Common, source: &Source, evidence: &JoinEvidence) -> Report {
    let update = || {
        let report = set_up(common, source, evidence, Need::Disk)?;
        if images::are_outdated(&Settings::read(common)?) {
            initramfs::rebuild(Tool::ready()?)?;
        }
        CommandResult::Ok(report)
    };
    let warnings = update().map_or_else(|failure| vec![failure.text], |report| report.warnings);
    Report::new("the root is encrypted", json!({ "encrypted": true }), warnings)
}
