//! Opens, suspends, resumes and closes volumes.

use std::env;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_agent::luks::header::Header;
use keymesh_agent::luks::{Activation, Cryptsetup};
use keymesh_agent::volume::machine::{Machine, Mapping};
use keymesh_agent::volume::{self, VolumeError, disk, sectors, slots};
use keymesh_agent::{config, device, shell, space, systemd};
use serde_json::json;

use super::header::{CopyState, check_copy};
use super::opener::Opener;
use crate::commands::failure::{Failure, Status};
use crate::commands::key::release_json;
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;

/// Selects a volume that is or was open.
#[derive(Debug, Args)]
#[group(required = true, multiple = false, id = "which")]
pub struct OpenVolume {
    /// Select the volume by its name under /dev/mapper
    #[arg(group = "which")]
    pub(super) name: Option<String>,
    /// Select the volume by its file or block device
    #[arg(long, value_name = "PATH", group = "which")]
    pub(super) file: Option<PathBuf>,
}

impl OpenVolume {
    /// Returns the open volume, or `None` if `--file` names a volume that is closed.
    pub(super) fn find(&self, machine: &Machine) -> Result<Option<Mapping>, Failure> {
        if let Some(file) = &self.file {
            let header = Cryptsetup::find()?.header(file)?;
            let is_its_rest = |mapping: &Mapping| mapping.is_detached && mapping.uuid == header.uuid;
            return Ok(machine
                .opened_from(file, &header.uuid)
                .or_else(|| machine.mappings().into_iter().find(is_its_rest)));
        }
        let name = self.name.as_deref().unwrap_or_default();
        let name = name.strip_prefix("/dev/mapper/").unwrap_or(name);
        let missing = || {
            let open: Vec<String> = machine.mappings().into_iter().map(|mapping| shell::word(mapping.name)).collect();
            let open = if open.is_empty() {
                "no volume is open".to_owned()
            } else {
                format!("open volumes: {}", open.join(" "))
            };
            Failure::other(format!("no LUKS volume is open as /dev/mapper/{name}; {open}"))
        };
        machine.named(name).map(Some).ok_or_else(missing)
    }
}

/// Opens a volume. Requests no key if it is already open under this name.
pub(super) fn open(common: &Common, file: &Path, name: &str, how: Activation) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    let machine = Machine::default();
    let refused = |text: String| Err(Failure::new(Status::Refused, text));
    let header = checked_header(&mut settings, &cryptsetup, file, Some(name), how)?;
    match machine.opened_from(file, &header.uuid) {
        Some(mapping) if mapping.suspended => {
            return refused(format!(
                "{} and suspended; run {}",
                is_open(file, &mapping.name),
                resume_command(&mapping)
            ));
        }
        Some(mapping) if mapping.is_named(name) => {
            note_use(&mut settings, &cryptsetup, file, how);
            let text = format!("{} is already open as {}", path(file), path(&device_of(&mapping)));
            return Ok(Report::new(text, json!({ "file": path_json(file), "name": name }), settings.warnings));
        }
        Some(mapping) => return refused(format!("{} is open as {}", path(file), path(&device_of(&mapping)))),
        None => {}
    }
    if let Some(other) = machine.named(name) {
        let what = if other.uuid == header.uuid { "a copy of this volume" } else { "another volume" };
        let on = other.on.as_ref().map_or_else(String::new, |on| format!(", on {}", path(on)));
        return refused(format!("{} is {what}{on}; use another name", path(&device_of(&other))));
    }
    open_or_test(settings, &cryptsetup, file, Some(name), how)
}

/// Opens a volume, or tests whether its key opens it.
pub(super) fn unlock(common: &Common, file: &Path, name: Option<&str>) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    checked_header(&mut settings, &cryptsetup, file, name, Activation::default())?;
    open_or_test(settings, &cryptsetup, file, name, Activation::default())
}

/// Tests a volume that a repeated command finds. An interruption may have left it without the copy of its header.
pub(in crate::commands) fn confirm(common: &Common, file: &Path) -> CommandResult {
    let (mut settings, cryptsetup) = (Settings::read(common)?, Cryptsetup::find()?);
    checked_header(&mut settings, &cryptsetup, file, None, Activation::default())?;
    settings.warn(sectors::fit(file, Activation::default())?);
    let opener = Opener::get(&mut settings, &cryptsetup, file)?;
    // An admin may have removed the copy on purpose, so only warn.
    if !settings.config.without_header_copies
        && matches!(check_copy(&mut settings, file, opener.token.key, &opener.got), CopyState::Missing)
    {
        settings.warn(Some(format!(
            "the mesh has no copy of the header; to store one: keymesh-agent volume header store --file {}",
            shell::path(file)
        )));
    }
    open_with(settings, &cryptsetup, file, None, Activation::default(), opener)
}

/// Reads the header of a volume that is to be opened, after checking that the whole volume is there and that no rest of
/// a detached one has its name. A volume that is opened read-only need not be whole, so that its data can be rescued.
fn checked_header(
    settings: &mut Settings,
    cryptsetup: &Cryptsetup,
    file: &Path,
    name: Option<&str>,
    how: Activation,
) -> Result<Header, Failure> {
    let mut check = |checked: Result<(), VolumeError>| match checked {
        Err(error) if how.read_only => {
            settings.warn(Some(error.to_string()));
            Ok(())
        }
        checked => checked,
    };
    check(disk::refuse_raid_member(file))?;
    let header = cryptsetup.header(file)?;
    check(disk::refuse_short(file, &header))?;
    let machine = Machine::default();
    for dead in machine.mappings().iter().filter(|mapping| mapping.is_detached) {
        if name.is_some_and(|name| dead.is_named(name)) {
            return Err(Failure::new(Status::Refused, detached(&machine, dead)));
        }
        settings.warn((dead.uuid == header.uuid).then(|| detached(&machine, dead)));
    }
    Ok(header)
}

fn open_or_test(
    mut settings: Settings,
    cryptsetup: &Cryptsetup,
    file: &Path,
    name: Option<&str>,
    how: Activation,
) -> CommandResult {
    match name {
        Some(_) => settings.warn(sectors::fit(file, how)?),
        None => sectors::check(file)?,
    }
    let opener = Opener::get(&mut settings, cryptsetup, file)?;
    open_with(settings, cryptsetup, file, name, how, opener)
}

fn open_with(
    mut settings: Settings,
    cryptsetup: &Cryptsetup,
    file: &Path,
    name: Option<&str>,
    how: Activation,
    Opener { number, token, got, is_tested }: Opener,
) -> CommandResult {
    settings.warn(match name {
        None if is_tested => slots::test_others(cryptsetup, file, got.key(), &number)?,
        _ => slots::open(cryptsetup, file, name, got.key(), &number, how)?,
    });
    let text = match name {
        Some(name) => {
            note_use(&mut settings, cryptsetup, file, how);
            is_open(file, name)
        }
        None => format!("the key from {} opens {}", got.address(), file.display()),
    };
    let mut json = release_json(token.key, &got);
    json["file"] = path_json(file);
    json["name"] = json!(name);
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json, settings.warnings))
}

/// Notes in the header of an open volume that its whole device may contain data.
fn note_use(settings: &mut Settings, cryptsetup: &Cryptsetup, file: &Path, how: Activation) {
    if !how.read_only {
        volume::forget_interruption(cryptsetup, file);
        disk::record_size(cryptsetup, file);
        settings.warn(space::warning(file));
    }
}

/// Says that a volume is open, with its name as the device mapper spells it.
fn is_open(file: &Path, name: &str) -> String {
    let mapping = Machine::default().named(name);
    format!("{} is open as /dev/mapper/{}", path(file), mapping.as_ref().map_or(name, |mapping| &mapping.name))
}

fn resume_command(mapping: &Mapping) -> String {
    format!("`keymesh-agent volume resume {}`", shell::word(&mapping.name))
}

/// Explains what to do with a volume whose disk was detached while it was open.
pub(super) fn detached(machine: &Machine, mapping: &Mapping) -> String {
    let unmount = machine.mounted(mapping).map(|(_, place)| format!("umount {} && ", shell::path(place)));
    format!(
        "the disk of {} was detached while the volume was open, so it no longer works; run `{}keymesh-agent volume close \
         {}`, then open it again and check its file system",
        path(&device_of(mapping)),
        unmount.unwrap_or_default(),
        shell::word(&mapping.name)
    )
}

/// Closes a volume. Succeeds if it is already closed.
pub(super) fn close(common: &Common, which: &OpenVolume) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let Some(mapping) = which.find(&Machine::default())? else { return Ok(closed(which, settings)) };
    let device = device_of(&mapping);
    if let Err(error) = Cryptsetup::find()?.close(&mapping.name) {
        let by = device::in_use(&device).ok().flatten();
        return Err(match by {
            Some(by) => Failure::new(Status::Refused, format!("{} is in use: {by}", path(&device))),
            None => error.into(),
        });
    }
    settings.warn(systemd::note_closed(&mapping.name).err().map(|error| format!("the volume is closed, but {error}")));
    let text = format!("{} is closed", path(&device));
    Ok(Report::new(text, json!({ "name": mapping.name, "open": false }), settings.warnings))
}

/// Suspends a volume, unless the machine would hang.
pub(super) fn suspend(common: &Common, which: &OpenVolume) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let machine = Machine::default();
    let Some(mapping) = which.find(&machine)? else { return Ok(closed(which, settings)) };
    let needed = needed_files(common, &mut settings);
    if !mapping.suspended {
        machine.suspend(&Cryptsetup::find()?, &mapping, &needed)?;
    }
    let text = format!(
        "{} is suspended; programs that use it wait until you run {}",
        path(&device_of(&mapping)),
        resume_command(&mapping)
    );
    Ok(Report::new(text, json!({ "name": mapping.name, "suspended": true }), settings.warnings))
}

/// Gets the key of a suspended volume again and resumes it.
pub(super) fn resume(common: &Common, which: &OpenVolume) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let Some(mapping) = which.find(&Machine::default())? else { return Ok(closed(which, settings)) };
    let (on, text) = (device_below(&mapping)?, format!("{} is active", path(&device_of(&mapping))));
    if !mapping.suspended {
        return Ok(Report::new(text, json!({ "name": mapping.name, "suspended": false }), settings.warnings));
    }
    let cryptsetup = Cryptsetup::find()?;
    let Opener { token, got, .. } = Opener::get(&mut settings, &cryptsetup, &on)?;
    cryptsetup.resume(&mapping.name, got.key())?;
    let mut json = release_json(token.key, &got);
    json["name"] = mapping.name.into();
    json["suspended"] = false.into();
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json, settings.warnings))
}

/// Reports that the volume of a file or device is not open.
fn closed(which: &OpenVolume, settings: Settings) -> Report {
    let file = which.file.as_deref().unwrap_or(Path::new(""));
    Report::new(
        format!("{} is not open", path(file)),
        json!({ "file": path_json(file), "open": false }),
        settings.warnings,
    )
}

/// Returns the files that are needed to resume the volume.
fn needed_files(common: &Common, settings: &mut Settings) -> Vec<PathBuf> {
    let config = common.config.clone().unwrap_or_else(|| config::PATH.into());
    let here = env::current_dir().unwrap_or_default();
    [settings.identity_path(), config].map(|file| file.canonicalize().unwrap_or_else(|_| here.join(file))).into()
}

/// Returns the device of an open volume.
pub(super) fn device_of(mapping: &Mapping) -> PathBuf {
    Path::new("/dev/mapper").join(&mapping.name)
}

/// Returns the device or file that contains an open volume.
pub(super) fn device_below(mapping: &Mapping) -> Result<PathBuf, Failure> {
    mapping.on.clone().ok_or_else(|| Failure::other(detached(&Machine::default(), mapping)))
}
