//! `join --mount` declares a disk, and `disk forget` undoes that.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::enrol;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::{config, systemd};
use keymesh_client::disks::{ServiceName, UNIT_FOLDERS};
use serde_json::json;

use super::declaration::Declaration;
use super::services::{self, Services};
use super::state::{self, DiskState};
use super::units::Units;
use super::{file_system, first_files, mount_point};
use crate::commands::failure::{Failure, Status};
use crate::commands::initramfs;
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, texts};

/// Polling interval for the mount.
const INTERVAL: Duration = Duration::from_millis(250);

/// Returns true if two declarations have the same name for their disks, or two names of one attached device.
fn is_same_disk(one: &Declaration, other: &Declaration) -> bool {
    let device = |declared: &Declaration| declared.target().find().ok()??.device.canonicalize().ok();
    one.disk == other.disk || device(one).is_some_and(|found| Some(found) == device(other))
}

/// Checks, before anything is written, that this machine can mount the disk as declared.
pub fn check(common: &Common, new: &Declaration) -> Result<(), Failure> {
    let usage = |text: String| Err(Failure::new(Status::Usage, text));
    if common.config_path() != Path::new(config::PATH) || common.identity.is_some() || !common.nodes.is_empty() {
        return usage(format!(
            "with --mount, the agent's services use {}; leave out --config, --identity and --node",
            config::PATH
        ));
    }
    if !new.disk.is_stable() {
        return usage(format!(
            "{} may be another disk after a restart, or is no disk; with --mount, write aws:sdf, gcp:NAME, azure:lun0, or a link \
             in /dev/disk/by-id",
            new.disk
        ));
    }
    let others = Declaration::all(common).into_iter().flatten();
    for other in others.filter(|other| other.mount != new.mount || other.disk != new.disk) {
        let forget = format!("to undo that, run `keymesh-agent disk forget {}`", other.mount);
        let is_taken = if other.mount == new.mount { DiskState::of(&other).mounted } else { is_same_disk(&other, new) };
        if is_taken {
            return usage(format!("{} is declared for {}; {forget}", other.disk, other.mount));
        }
        if other.mount != new.mount {
            new.mount.ensure_apart_from(&other.mount).or_else(usage)?;
        }
    }
    mount_point::check(&new.mount)?;
    Units::of_system(&new.mount).check()?;
    let missing = |text: &str| Err(Failure::new(Status::Missing, text));
    if !UNIT_FOLDERS.iter().any(|folder| Path::new(folder).join("keymesh-disk@.service").exists()) {
        return missing("the unit keymesh-disk@.service is missing; install the package keymesh-agent");
    }
    if !initramfs::systemd_opens_volumes() {
        return missing("this machine has no systemd that reads /etc/crypttab; install the package systemd-cryptsetup");
    }
    Cryptsetup::find()?.check()?;
    file_system::maker(new.file_system).map(drop)
}

/// Refuses the first declaration for a directory whose files a blank disk would hide. A boot must not call this, because its services
/// would then start without any disk.
pub fn check_files(common: &Common, new: &Declaration) -> Result<(), Failure> {
    if Declaration::of(common, &new.mount).is_ok() { Ok(()) } else { first_files::ensure_none_hidden(new) }
}

/// Writes the declaration and starts the units, without waiting for them. `joined` is the result of a complete `join`.
pub fn declare(common: &Common, new: &Declaration, join_file: &[u8], joined: Option<Report>) -> CommandResult {
    let (mount, before) = (&new.mount, Declaration::of(common, &new.mount).ok());
    let (units, mut warnings) = (Units::of_system(mount), doubts(new, before.as_ref()));
    warnings.extend(mount_point::protect(mount)?);
    warnings.extend(first_files::warning(new));
    before.iter().filter(|before| before.disk != new.disk).try_for_each(|before| before.give_up_name(common))?;
    let is_changed = new.write(common, join_file)?;
    if joined.is_some() {
        new.note_joined(common, join_file)?;
    }
    let needs_reload = units.write(&new.services)?;
    let mut report = joined.unwrap_or_else(|| Report::new("", json!({}), Vec::new()));
    let when = if systemd::is_running() { "as soon as it can, and at every boot" } else { "at every boot" };
    report.text =
        format!("{}\nThis machine mounts {} at {mount} {when}", report.text, new.disk).trim_start().to_owned();
    if systemd::is_running() {
        let reload = || systemd::control(&["daemon-reload"]).map_err(Failure::other);
        needs_reload.then(reload).transpose()?;
        // An interrupted run may have written the files without telling systemd.
        start(new, is_changed).or_else(|_| reload().and_then(|()| start(new, is_changed)))?;
    }
    warnings.extend(texts(&state::unknown_services(new)));
    report.json["disk"] = json!(DiskState::of(new));
    Ok(Report::new(report.text, report.json, [report.warnings, warnings].concat()))
}

/// Returns warnings about options that are probably a mistake, and about those that a repeated command leaves out.
fn doubts(new: &Declaration, before: Option<&Declaration>) -> Vec<String> {
    let mut dropped = before.map(Declaration::chosen_options).unwrap_or_default();
    dropped.retain(|option| !new.chosen_options().contains(option));
    let dropped = (!dropped.is_empty()).then(|| {
        format!(
            "the new declaration of {} drops {}; to keep an option, repeat this with it",
            new.mount,
            dropped.join(", ")
        )
    });
    let services = new.services.iter().map(ServiceName::doubt);
    [new.disk.doubt(), new.mount.doubt(new.disk.provider()), dropped].into_iter().chain(services).flatten().collect()
}

fn start(new: &Declaration, is_changed: bool) -> Result<(), Failure> {
    let control = |verb: &str, unit: &str| systemd::control(&[verb, "--no-block", "--", unit]).map_err(Failure::other);
    // A service of the image may be running already; the mount starts it again. Check the mount last, because it can start the
    // service at any time.
    let running = Services::of_system(&new.services).running()?;
    if !mount_point::is_mounted(&new.mount) {
        services::stop(&running)?;
    }
    control(if is_changed { "restart" } else { "start" }, &systemd::disk_unit(&new.mount.volume()))?;
    control("start", &new.mount.unit())
}

/// Waits until a declared disk is mounted, and adds that to the report of [`declare`].
pub fn await_mount(common: &Common, declared: &Declaration, mut report: Report) -> CommandResult {
    let until = Instant::now() + common.wait.map_or(enrol::WAIT, |wait| Duration::from_millis(wait.0));
    while systemd::is_running() && !mount_point::is_mounted(&declared.mount) && Instant::now() < until {
        thread::sleep(INTERVAL);
    }
    let state = DiskState::of(declared);
    if systemd::is_running() && !state.mounted {
        return Err(Failure::other(format!(
            "{state}\nThe machine keeps trying; `keymesh-agent status` shows the result"
        )));
    }
    report.text += &format!("\n{state}");
    report.json["disk"] = json!(state);
    Ok(Report::new(report.text, report.json, [report.warnings, state::warnings(&declared.mount.volume())].concat()))
}

/// Runs `keymesh-agent disk forget`.
pub(super) fn forget(common: &Common, declared: &Declaration) -> CommandResult {
    let (mount, volume) = (&declared.mount, declared.mount.volume());
    if mount_point::is_mounted(mount) {
        let text = format!("{mount} is mounted; first stop it and its services with `systemctl stop {mount}`");
        return Err(Failure::new(Status::Refused, text));
    }
    if systemd::is_running() {
        // A unit that systemd has not loaded needs no stop, so check the result instead.
        for unit in [systemd::disk_unit(&volume), mount.unit(), systemd::opening_unit(&volume)] {
            let _ = systemd::control(&["stop", "--", &unit]);
        }
    }
    if Machine::default().named(&volume).is_some() {
        let text = format!("/dev/mapper/{volume} is still open; close it with `keymesh-agent volume close {volume}`");
        return Err(Failure::new(Status::Refused, text));
    }
    Units::of_system(mount).remove()?;
    mount_point::release(mount)?;
    declared.give_up_name(common)?;
    declared.remove(common)?;
    systemd::is_running().then(|| systemd::control(&["daemon-reload"])).transpose().map_err(Failure::other)?;
    let text = format!(
        "{} is no longer declared, and keeps its data. Programs can write to {mount} now, without encryption.\nUser data that \
         declares the disk does so again at the next boot",
        declared.disk
    );
    Ok(Report::new(text, json!({ "mount": mount, "disk": declared.disk }), Vec::new()))
}
