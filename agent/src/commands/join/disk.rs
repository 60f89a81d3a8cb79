//! Formats the disk of `join`, or tests the volume that is there.

use std::thread;
use std::time::Duration;

use keymesh_access::{CheckedKey, Class, NewSlot, OwnedKey};
use keymesh_agent::config::KeyName;
use keymesh_agent::device::Fill;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_agent::volume::{NewVolume, VolumeError, first_use, read_token};
use keymesh_client::disks::MountPoint;
use keymesh_wire::body::{OwnKey, Owner, launcher_of_fleet};
use keymesh_wire::error::Code;
use keymesh_wire::ids::KeyId;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::Receipt;

use super::configuration;
use super::file::{DiskKey, JoinFile, Source};
use super::target::{Attached, History, Purpose, Target};
use crate::commands::failure::{Failure, Status};
use crate::commands::fleet::succession;
use crate::commands::joined::{Fleet, Joined, OwnKeyring, Record as _};
use crate::commands::key::get;
use crate::commands::options::{Common, WantedKey};
use crate::commands::report::{CommandResult, path};
use crate::commands::settings::Settings;
use crate::commands::volume::occupied::{Overwrite, with_advice};
use crate::commands::volume::opener::checked_key;
use crate::commands::volume::{format, opening};

/// The pauses before a refused request for the disk's key is repeated.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];

/// Makes sure that the machine can open a volume on the disk.
pub(super) fn prepare(common: &Common, file: &JoinFile, target: &Target, disk: &Attached) -> CommandResult {
    let (_lock, cryptsetup) = (configuration::lock(common.config_path())?, Cryptsetup::find()?);
    let new = NewDisk { common, file, target, disk, declared: None };
    let Ok((_, token)) = read_token(&cryptsetup, &disk.device) else { return new.format(|| Ok(())) };
    if !first_use::is_marked(&cryptsetup.header(&disk.device)?) {
        new.complete()?;
    }
    let confirm = || despite_early_refusals(&PAUSES, || opening::confirm(common, &disk.device));
    if file.keys().any(|key| key.id == token.key) {
        return confirm();
    }
    if file.own_keys.is_none() {
        // This refuses the volume, and says which key opens it.
        return new.format(|| Ok(()));
    }
    confirm().or_else(|mut failure| {
        if failure.code == Some(Code::Refused)
            && !failure.reason.is_some_and(|reason| matches!(reason, Reason::Revoked | Reason::FleetRevoked))
        {
            let settings = Settings::read(common)?;
            if Fleet::of(&settings).is_some() {
                let Some(waiting) = target.claim(common, &disk.device) else { return Err(failure) };
                return Err(Failure { text: waiting.describe(), reason: Some(waiting.reason()), ..failure });
            }
            // `join` has formatted this volume here, so it is not from another machine.
            if settings.config.keys.values().any(|key| *key == token.key) {
                return Err(failure);
            }
            let machine = shell::word(Creator::of(&settings, file).instance()?);
            failure.text += &format!(
                "\nIf the disk is from another machine, admins run: keymesh key assign {} {machine}",
                token.key
            );
        }
        Err(failure)
    })
}

/// Formats the disk that is declared for `mount`. Calls `announce` once the disk may be formatted, which stops this if it fails.
pub(in crate::commands) fn format_declared(
    common: &Common,
    source: &Source,
    (target, disk, mount): (&Target, &Attached, &MountPoint),
    announce: impl FnOnce() -> Result<(), Failure>,
) -> CommandResult {
    let (_lock, (file, _)) = (configuration::lock(common.config_path())?, source.parse()?);
    NewDisk { common, file: &file, target, disk, declared: Some(mount) }.format(announce)
}

/// A disk without a volume of this machine.
struct NewDisk<'d> {
    common: &'d Common,
    file: &'d JoinFile,
    target: &'d Target,
    disk: &'d Attached,
    /// The mount point for which the disk is declared already.
    declared: Option<&'d MountPoint>,
}

impl NewDisk<'_> {
    /// Creates the volume. A disk with data is refused first, so that it causes no release and costs no version.
    fn format(&self, announce: impl FnOnce() -> Result<(), Failure>) -> CommandResult {
        let mut settings = Settings::read(self.common)?;
        let place = self.place(&settings)?;
        announce()?;
        let history = History::of(&settings, self.target)?;
        let (wanted, got, own_path) = match &self.file.key {
            Some(key) => {
                let wanted = self.file.wanted(key);
                let id = checked_key(&mut settings, &wanted)?;
                let got = despite_early_refusals(&PAUSES, || get(&mut settings, id, &wanted))?;
                (wanted, got, None)
            }
            None => {
                let (key, got) = self.own_key(&mut settings)?;
                settings.warn(configuration::add_key(self.common.config_path(), &key)?);
                (self.file.wanted(&key), got, Some(key.path))
            }
        };
        self.note(History::begin)?;
        let mut report = format::complete(settings, place, &self.disk.device, &wanted, &got, Overwrite::Never)?;
        // A declared disk is complete only with its file system.
        if self.target.purpose == Purpose::Volume {
            self.complete()?;
        }
        history.withdraw_refusal(self.common);
        if let Some(name) = own_path {
            report.text = format!("generated {name}\n{}", report.text);
            report.json["key_path"] = name.into();
        }
        Ok(report)
    }

    /// Generates the volume's key. A completed volume keeps its own, because it may have moved to another machine.
    fn own_key(&self, settings: &mut Settings) -> Result<(DiskKey, CheckedKey<NewSlot>), Failure> {
        let (mut joined, disk) = (Joined::read(settings)?, self.target.id()?);
        let creator = Creator::of(settings, self.file);
        // A temporary disk keeps its own key, because no other machine gets its volumes.
        if self.disk.is_temporary && joined.has_number(&disk) {
            return own_key(settings, &creator, &disk, |_| Ok(true));
        }
        let (history, name) = (History::of(settings, self.target)?, &self.target.name);
        if joined.has_number(&disk) && !history.has_unused_key() {
            joined.abandon_key(&disk);
            settings.warn(joined.fleet.as_ref().map(|_| format!(
                "{name} had another volume, which keeps its key. As long as this machine owns that key, its reinstallation needs \
                 the approval of admins"
            )));
            joined.write(settings)?;
        }
        history.note_unused_key()?;
        if joined.fleet.is_none() {
            return own_key(settings, &creator, &disk, |_| Ok(true));
        }
        // The key of an interrupted attempt has no volume. Skipping it would use up another key each time.
        let (attempted, owns) = (history.attempted_key(), |key| succession::owns(self.common, key));
        let result = own_key(settings, &creator, &disk, |key| {
            if attempted != Some(key) && owns(key)? {
                return Ok(true);
            }
            history.note_attempted_key(key).map(|()| false)
        });
        // A revocation or a suspension hides a key that has a volume, so the note stays only for a key that has appeared.
        if history.attempted_key().is_some_and(|key| result.is_ok() || matches!(owns(key), Ok(false))) {
            history.forget_attempted_key()?;
        }
        result
    }

    /// Notes that the disk has a volume that can be used.
    fn complete(&self) -> Result<(), Failure> {
        History::of(&Settings::read(self.common)?, self.target)?.note_used_key()?;
        self.note(History::complete)
    }

    fn place(&self, settings: &Settings) -> Result<NewVolume, Failure> {
        let (Self { file, target, disk, .. }, cryptsetup) = (self, Cryptsetup::find()?);
        if target.is_loan {
            let text =
                format!("{} has no volume to borrow, and --loan never formats; attach the copy of a disk", target.name);
            return Err(Failure::new(Status::Refused, text));
        }
        let history = History::of(settings, target)?;
        let is_reinstalled = file.is_reinstalled(settings);
        let mut terms = target.terms(disk, &history, is_reinstalled);
        let may_have_moved = terms.erase != Some(Fill::Mixed) && succession::has_rule(self.common)?;
        terms.erase.take_if(|_| may_have_moved);
        NewVolume::prepare_with(&disk.device, target.size, terms).map_err(|unprepared| {
            if self.waits_for_person(&unprepared.error, &cryptsetup) {
                history.report_refusal(self.common);
            }
            let key = file.key.as_ref().map_or_else(|| "KEY".to_owned(), |key| key.id.to_string());
            let mut failure = with_advice(unprepared.error, &cryptsetup, &key, Overwrite::Never);
            let can_be_new = unprepared.fill == Some(Fill::Random) && !is_reinstalled && !may_have_moved && !history.was_completed();
            let by_hand = match (self.declared, target.purpose) {
                (Some(mount), _) => format!("run `keymesh-agent disk format {mount}`"),
                (None, Purpose::Volume) => {
                    format!("run `keymesh-agent volume format --overwrite --file {} --key {key}`", shell::path(&disk.device))
                }
                (None, _) => "repeat this with --no-block, and then run `keymesh-agent disk format DIRECTORY`".to_owned(),
            };
            failure.text += &match unprepared.fill {
                _ if can_be_new && self.declared.is_some() => {
                    format!("\nIf the cloud has just created this disk empty, {by_hand}; --new-disk declares that for later machines")
                }
                _ if can_be_new => "\nIf the cloud has just created this disk empty, declare that with --new-disk".to_owned(),
                Some(Fill::Random | Fill::Mixed) => {
                    format!("\nThis disk may have had data, so only a person can decide to format it. To lose what it has, {by_hand}")
                }
                _ => String::new(),
            };
            if file.key.is_none() && unprepared.fill.is_some() && history.was_completed() {
                failure.text += &format!("\nKEY is one of the keys in {}", path(self.common.config_path()));
            }
            failure
        })
    }

    /// Returns true if the service of a declared disk has refused its content. Other commands end, and show the error to their user.
    fn waits_for_person(&self, error: &VolumeError, cryptsetup: &Cryptsetup) -> bool {
        let is_service = self.declared.is_some() && self.target.purpose == Purpose::Mount;
        let has_content = matches!(error, VolumeError::Holds { .. } | VolumeError::Exists { .. });
        // `disk format` may have created the volume while the service waited for the lock.
        is_service && has_content && read_token(cryptsetup, &self.disk.device).is_err()
    }

    /// Updates the history of a device. Only a disk that relies on it fails if that is impossible, as in a read-only `/etc`.
    fn note(&self, step: impl FnOnce(&History) -> Result<(), Failure>) -> Result<(), Failure> {
        if self.disk.device.is_file() || !self.disk.device.exists() {
            return Ok(());
        }
        let noted = step(&History::of(&Settings::read(self.common)?, self.target)?);
        if self.target.is_new || self.target.purpose != Purpose::Volume { noted } else { Ok(()) }
    }
}

/// Generates a version of the key that a disk has, or of the machine's next key. A reinstalled machine has lost its
/// records, so it skips the keys of attached volumes, and those that `may_have_volume` elsewhere.
pub(super) fn own_key(
    settings: &mut Settings,
    creator: &Creator,
    disk: &str,
    may_have_volume: impl Fn(KeyId) -> Result<bool, Failure>,
) -> Result<(DiskKey, CheckedKey<NewSlot>), Failure> {
    let mut joined = Joined::read(settings)?;
    let keyring =
        joined.keyring.clone().ok_or_else(|| Failure::other("the record of `join` has no keyring; repeat this"))?;
    let (id, name, got) = loop {
        let is_recorded = joined.has_number(disk);
        let (instance, number) = (creator.instance()?, joined.reserve_number(disk)?);
        if !is_recorded
            && let Some(key) = earlier_key(settings, &joined, instance.clone(), number)?
            && (succession::attached_volumes(key) > 0 || may_have_volume(key)?)
        {
            joined.give_up_number(number);
            continue;
        }
        let key = OwnedKey::Numbered { instance: instance.clone(), number };
        match (keyring.add_version(settings, key, Receipt::default()), &joined.fleet) {
            // Admins gave the key to another machine, with the disk that was here.
            (Err(failure), _) if failure.reason == Some(Reason::NotOwner) => joined.give_up_number(number),
            // The key of a volume from before a reinstallation.
            (
                Err(Failure {
                    reason: Some(Reason::KeyDestroyed | Reason::KeySuspended | Reason::KeyInactive), ..
                }),
                fleet,
            ) if !is_recorded && (fleet.is_some() || creator.is_reinstalled) => {
                joined.give_up_number(number);
            }
            // Failed attempts count, too, so a machine that keeps trying would have to wait for a day.
            (Err(failure), Some(fleet)) if failure.reason == Some(Reason::VersionLimit) => {
                let key = numbered(fleet, instance, number);
                let id = key.id(&settings.tenant()?, &keyring.id);
                let newest = get(settings, id, &newest_version(id, &keyring));
                let both = |other: Failure| Failure { text: format!("{}\n{}", other.text, failure.text), ..other };
                break (id, key.name(), newest.map_err(both)?);
            }
            (Err(failure), _) => return Err(failure),
            (Ok(own), _) => break (own.key, own.name.unwrap_or_default(), own.got),
        }
    };
    joined.write(settings)?;
    Ok((DiskKey { id, path: format!("{}/{name}", keyring.path), root_public: None }, got))
}

/// Returns the key with this number, if an earlier agent of the machine may have created it.
fn earlier_key(settings: &Settings, joined: &Joined, instance: String, number: u8) -> Result<Option<KeyId>, Failure> {
    let (Some(keyring), tenant) = (&joined.keyring, settings.tenant()?) else { return Ok(None) };
    if let Some(fleet) = &joined.fleet {
        return Ok(joined.is_reinstalled.then(|| numbered(fleet, instance, number).id(&tenant, &keyring.id)));
    }
    // The join file has added these keys to the configuration. Unlike their ids, their names do not depend on the launcher.
    let name = OwnKey { owner: Owner { instance, launcher: String::new() }, number }.name();
    Ok(settings.config.keys.get(&format!("{}/{name}", keyring.path)).copied())
}

fn numbered(fleet: &Fleet, instance: String, number: u8) -> OwnKey {
    OwnKey { owner: Owner { instance, launcher: launcher_of_fleet(&fleet.named.name) }, number }
}

/// Returns the request for the newest version of one of the machine's keys, under the root of the join file.
fn newest_version(key: KeyId, keyring: &OwnKeyring) -> WantedKey {
    let (class, root_public) = (Some(Class::Quorum), Some(keyring.root));
    WantedKey { key: KeyName::Id(key), key_version: None, class, root_public, receipt: Receipt::default() }
}

/// The machine that creates a key.
pub(super) struct Creator {
    pub instance: Option<String>,
    /// True if an earlier agent of this machine may have created keys.
    pub is_reinstalled: bool,
}

impl Creator {
    pub fn of(settings: &Settings, file: &JoinFile) -> Self {
        let instance = file.instance.clone().or_else(|| clone_check::instance(settings.config.identity_file().0));
        Self { instance, is_reinstalled: file.is_reinstalled(settings) }
    }

    fn instance(&self) -> Result<String, Failure> {
        let unknown = "the machine's name is not stored next to the agent's key; repeat this as root";
        self.instance.clone().ok_or_else(|| Failure::other(unknown))
    }
}

/// Repeats a request after each pause while nodes refuse it. Directly after an enrolment, a busy node may not know the
/// machine or its permit yet.
fn despite_early_refusals<T>(
    pauses: &[Duration],
    mut request: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    for pause in pauses {
        match request() {
            Err(failure) if failure.code == Some(Code::Refused) => thread::sleep(*pause),
            result => return result,
        }
    }
    request()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_are_repeated_and_only_a_few_times() {
        let attempts = |code, failures| {
            let mut made = 0;
            let result = despite_early_refusals(&[Duration::ZERO; 2], || {
                made += 1;
                if made > failures { Ok(()) } else { Err(Failure { code: Some(code), ..Failure::other("no") }) }
            });
            (made, result.is_ok())
        };
        assert_eq!(attempts(Code::Refused, 1), (2, true));
        assert_eq!(attempts(Code::Refused, 9), (3, false));
        assert_eq!(attempts(Code::Malformed, 1), (1, false));
    }
}
