//! `volume reencrypt`: encrypts a volume's data with a new key. A rotation changes only the key slots, so everyone who knew an
//! earlier version can have kept that key.
//!
//! The volume stays in use, and opens at any time with the mesh's key and with its passphrases. The command can be repeated after an
//! interruption.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use keymesh_agent::key_use;
use keymesh_agent::luks::header::Header;
use keymesh_agent::luks::{Credential, Cryptsetup};
use keymesh_agent::passphrase::Passphrase;
use keymesh_agent::shell;
use keymesh_agent::volume::key_slots::{self, KeySlotEditor, Owner};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::read_token;
use keymesh_wire::secret::SecretBytes;
use serde_json::json;

use super::header::{keep_copy, older_backups_warning, record_without_copy, remove_earlier_copies};
use super::opener::{Opener, fields};
use super::{adopt, rotate};
use crate::commands::failure::{Failure, Status};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path, path_json, print_stderr};
use crate::commands::settings::Settings;

pub(super) fn reencrypt(common: &Common, file: &Path, key_files: &[PathBuf]) -> CommandResult {
    let (mut settings, cryptsetup) = (Settings::read(common)?, Cryptsetup::find()?);
    let (_, earlier) = read_token(&cryptsetup, file)?;
    let header = cryptsetup.header(file)?;
    open_name(file, &header)?;
    let passphrases = match header.requirements.is_empty() {
        true => Some(passphrases(&cryptsetup, file, &header, key_files)?),
        false => None,
    };
    // A person who knows the present version could read the new key from the header.
    if passphrases.is_some() {
        let (warnings, outdated) =
            (rotate::rotate(common, file, None)?.warnings, older_backups_warning(file, &earlier));
        settings.warn(warnings.into_iter().filter(|warning| *warning != outdated));
    }
    let Opener { token, got, .. } = Opener::get(&mut settings, &cryptsetup, file)?;
    if passphrases.is_some() {
        record_without_copy(&mut settings, file, token.key, &got)?;
    }
    let (slots, text) = (KeySlotEditor::begin(&cryptsetup, file)?, Passphrase::of(got.key()));
    let open = open_name(file, &header)?;
    if let Some(passphrases) = &passphrases {
        let others = passphrases.iter().map(|(slot, passphrase)| (*slot, Credential::from(passphrase))).collect();
        slots.begin_reencryption(&text, others, open.as_deref())?;
    }
    print_stderr(&format!("encrypting all data of {} again; after an interruption, repeat this command", path(file)));
    cryptsetup.finish_reencryption(file, open.as_deref(), &(&text).into()).map_err(|error| {
        let failure = Failure::from(error);
        Failure { text: format!("{}\n{}", failure.text, outdated_backups(file)), ..failure }
    })?;
    key_use::reinstall(&slots, &got, fields(&settings, token.key, &got)?)?;
    drop(slots);
    let has_copy = keep_copy(&mut settings, file, token.key, &got);
    let recorded = record_without_copy(&mut settings, file, token.key, &got);
    recorded.and_then(|()| remove_earlier_copies(common, &mut settings, file, token.key, &got)).map_err(|failure| Failure {
        text: format!(
            "the data has a new key, but the mesh may not know that, and may have the old copy of the header; repeat this \
             command: {}",
            failure.text
        ),
        ..failure
    })?;
    settings.warn(got.warnings().to_vec());
    settings.warn(Some(outdated_backups(file)));
    let text = format!(
        "the data of {} has a new key, and all passphrases still open it\nEarlier snapshots keep the old key, and earlier backups \
         of the header no longer fit",
        path(file)
    );
    let json =
        json!({ "file": path_json(file), "key": token.key, "key_version": got.version(), "header_copy": has_copy });
    Ok(Report::new(text, json, settings.warnings))
}

fn outdated_backups(file: &Path) -> String {
    format!(
        "earlier backups of the mesh no longer open {}, and neither do their copies of its header; unless the nodes back up \
         continuously, ask an admin to run `keymesh backup create` now",
        path(file)
    )
}

/// Returns the volume's name if it is open. Refuses one in the middle of a part, because a repair would change the data below it.
fn open_name(file: &Path, header: &Header) -> Result<Option<String>, Failure> {
    match Machine::default().opened_from(file, &header.uuid) {
        Some(mapping) if mapping.has_overlay => Err(Failure::other(format!(
            "`cryptsetup` is still encrypting {}; repeat this command when it has ended. If it was killed, access to the volume \
             can hang, so reset the machine first; the volume then opens with all its data",
            path(file)
        ))),
        mapping => Ok(mapping.map(|mapping| mapping.name)),
    }
}

/// Returns the passphrase of each key slot that does not belong to the mesh. `cryptsetup` would remove the others.
fn passphrases(
    cryptsetup: &Cryptsetup,
    file: &Path,
    header: &Header,
    key_files: &[PathBuf],
) -> Result<BTreeMap<u8, SecretBytes>, Failure> {
    let cannot_keep = |slot: u8, why: &str| {
        let remove = format!("cryptsetup luksKillSlot {} {slot}", shell::path(file));
        Failure::new(Status::Refused, format!("key slot {slot} of {} {why}; or remove it with `{remove}`", path(file)))
    };
    let mut needed = Vec::new();
    for (slot, owner) in key_slots::owners(header) {
        match owner {
            Owner::Other(Some(program)) => {
                return Err(cannot_keep(
                    slot,
                    &format!("belongs to {program}; let that program remove it, and add it again afterwards"),
                ));
            }
            Owner::Recovery | Owner::Other(None) | Owner::Unfinished(keymesh_agent::luks::marks::Purpose::Recovery) => {
                needed.push(slot)
            }
            Owner::Bytes | Owner::Text | Owner::Retired | Owner::Unfinished(_) => {}
        }
    }
    let (mut known, mut key_files) = (BTreeMap::new(), key_files.iter().peekable());
    let may_prompt = key_files.peek().is_none();
    while let Some(&slot) = needed.iter().find(|slot| !known.contains_key(*slot)) {
        let lacking = |why: &str| {
            cannot_keep(slot, &format!("needs its passphrase, so that it keeps working{why}; pass --key-file FILE"))
        };
        let given = match key_files.next() {
            Some(key_file) => adopt::read(file, Some(key_file))?,
            None if may_prompt => {
                print_stderr(&format!("key slot {slot} needs its passphrase, so that it keeps working"));
                adopt::read(file, None).map_err(|failure| lacking(&format!(" ({})", failure.text)))?
            }
            None => return Err(lacking("")),
        };
        let (opened, passphrase) = adopt::opening(cryptsetup, file, &given)?;
        if passphrase.expose_secret().iter().any(|byte| b"\n\0".contains(byte)) {
            return Err(cannot_keep(
                opened,
                "has a key that is not one line; replace it by a passphrase with `cryptsetup luksChangeKey`",
            ));
        }
        // Several slots can have the same passphrase.
        for &same in
            needed.iter().filter(|other| cryptsetup.slot_of(file, &(&passphrase).into(), Some(**other)).is_ok())
        {
            known.insert(same, SecretBytes::copy_of(passphrase.expose_secret()));
        }
    }
    Ok(known)
}
