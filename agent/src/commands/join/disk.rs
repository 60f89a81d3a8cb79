//! Formats the disk of `join`, or tests the volume that is there.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::OwnedKey;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_agent::volume::{NewVolume, read_token};
use keymesh_wire::error::Code;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::Receipt;

use super::configuration;
use super::file::{DiskKey, JoinFile};
use crate::commands::failure::Failure;
use crate::commands::joined::{Joined, Record as _};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, path, print_stderr};
use crate::commands::settings::Settings;
use crate::commands::volume::occupied::{Overwrite, with_advice};
use crate::commands::volume::{format, opening};

/// The pauses before a refused request for the disk's key is repeated.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];
/// Polling interval for a disk that is not attached yet.
const DISK_INTERVAL: Duration = Duration::from_millis(200);

/// Makes sure that the machine can open a volume on `disk`. `size` is that of a new file.
pub(super) fn prepare(common: &Common, file: &JoinFile, disk: &Path, size: u64, wait: Duration) -> CommandResult {
    await_device(disk, wait)?;
    let confirm = || despite_early_refusals(&PAUSES, || opening::confirm(common, disk));
    match (read_token(&Cryptsetup::find()?, disk), &file.key) {
        (Ok((_, token)), _) if file.keys().any(|key| key.id == token.key) => confirm(),
        (Ok((_, token)), _) if file.own_keys.is_some() => confirm().or_else(|mut failure| {
            if failure.code == Some(Code::Refused)
                && !failure.reason.is_some_and(|reason| matches!(reason, Reason::Revoked | Reason::FleetRevoked))
            {
                let machine = shell::word(instance(&Settings::read(common)?, file)?);
                failure.text += &format!(
                    "\nIf the disk is from another machine, admins run: keymesh key assign {} {machine}",
                    token.key
                );
            }
            Err(failure)
        }),
        (_, Some(key)) => {
            despite_early_refusals(&PAUSES, || format::format(common, disk, &file.wanted(key), size, Overwrite::Never))
        }
        (_, None) => format_with_own_key(common, file, disk, size),
    }
}

/// Creates a volume with a version that this process generates. A disk with data is refused first, so that it costs none.
fn format_with_own_key(common: &Common, file: &JoinFile, disk: &Path, size: u64) -> CommandResult {
    let (mut settings, cryptsetup) = (Settings::read(common)?, Cryptsetup::find()?);
    let place = NewVolume::prepare(disk, size, false)
        .map_err(|error| with_advice(error, &cryptsetup, "KEY", Overwrite::Never))?;
    let mut joined = Joined::read(&settings)?;
    let keyring =
        joined.keyring.clone().ok_or_else(|| Failure::other("the record of `join` has no keyring; repeat this"))?;
    let own = loop {
        let (instance, number) = (instance(&settings, file)?, joined.reserve_number(disk)?);
        match keyring.add_version(&mut settings, OwnedKey::Numbered { instance, number }, Receipt::default()) {
            // Admins gave the key to another machine, with the disk that was here.
            Err(failure) if failure.reason == Some(Reason::NotOwner) => joined.give_up_number(number),
            own => break own?,
        }
    };
    joined.write(&settings)?;
    let named =
        DiskKey { id: own.key, path: format!("{}/{}", keyring.path, own.name.unwrap_or_default()), root_public: None };
    settings.warn(configuration::add_key(common.config_path(), &named)?);
    let wanted = file.wanted(&named);
    let mut report = format::complete(settings, place, disk, &wanted, &own.got, Overwrite::Never)?;
    report.text = format!("generated {}\n{}", named.path, report.text);
    report.json["key_path"] = named.path.into();
    Ok(report)
}

fn instance(settings: &Settings, file: &JoinFile) -> Result<String, Failure> {
    let known = file.instance.clone().or_else(|| clone_check::instance(settings.config.identity_file().0));
    known.ok_or_else(|| Failure::other("the machine's name is not stored next to the agent's key; repeat this as root"))
}

/// Waits for a device, or for the target of a link. Clouds often attach a disk after the machine has started.
fn await_device(disk: &Path, wait: Duration) -> Result<(), Failure> {
    let is_device = disk.is_symlink() || (disk.starts_with("/dev") && !disk.starts_with("/dev/shm"));
    if !is_device || disk.exists() {
        return Ok(());
    }
    print_stderr(&format!("{} does not exist yet; waiting for up to {} s", path(disk), wait.as_secs()));
    let until = Instant::now() + wait;
    while !disk.exists() {
        if Instant::now() >= until {
            let text = format!("{} does not exist; attach the disk or correct its name, and repeat this", path(disk));
            return Err(Failure::other(text));
        }
        thread::sleep(DISK_INTERVAL);
    }
    Ok(())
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
    use std::fs;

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

    #[test]
    fn waits_for_a_late_disk_but_not_for_a_new_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let [link, disk] = ["by-id", "disk"].map(|name| folder.path().join(name));
        await_device(&disk, Duration::ZERO).expect("a new file");
        std::os::unix::fs::symlink(&disk, &link).expect("a link");
        assert!(await_device(&link, Duration::ZERO).is_err());
        let cloud = thread::spawn(move || {
            thread::sleep(DISK_INTERVAL);
            fs::write(disk, "").expect("attached");
        });
        await_device(&link, Duration::from_secs(60)).expect("it appears");
        cloud.join().expect("it ends");
    }
}
