//! `volume adopt`: adds the mesh's key to a volume that a passphrase opens.

use std::path::{Path, PathBuf};

use keymesh_agent::luks::header::Header;
use keymesh_agent::luks::{Cryptsetup, LuksError};
use keymesh_agent::volume::header_copy::HeaderCopy;
use keymesh_agent::volume::key_slots::{self, KeySlotEditor, Owner};
use keymesh_agent::volume::{VolumeError, token};
use keymesh_agent::{key_use, shell};
use keymesh_client::passphrase_input;
use keymesh_client::recovery::{Mistyped, Passphrase};
use keymesh_wire::secret::SecretBytes;
use serde_json::json;

use super::header::{keep_copy, older_backups_warning, remove_outdated, remove_replaced};
use super::opener::{checked_key, fields};
use crate::commands::failure::Failure;
use crate::commands::join::own_key;
use crate::commands::key::{get, release_json};
use crate::commands::options::{Common, WantedKey};
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;

/// The options of `volume adopt`.
pub(super) struct Options {
    pub(super) key_file: Option<PathBuf>,
    pub(super) remove_old: bool,
    pub(super) replace: bool,
}

/// Adds the key's slots and tokens to a volume, and removes the passphrase if requested.
pub(super) fn adopt(common: &Common, file: &Path, named: Option<WantedKey>, options: &Options) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    cryptsetup.check()?;
    named.as_ref().map(|wanted| checked_key(&mut settings, wanted)).transpose()?;
    let header = key_slots::adoptable(&cryptsetup, file)?;
    let tokens = token::all_in_header(file, &header)?;
    // Without a name, a repetition continues with the key that the first run has created.
    let wanted =
        named.or_else(|| tokens.first().filter(|_| !options.replace).map(|(_, token)| WantedKey::newest(token.key)));
    let key = wanted.as_ref().map(|wanted| checked_key(&mut settings, wanted)).transpose()?;
    if key.is_none() {
        own_key::ensure_possible(&settings)?;
    }
    if let Some((_, other)) = tokens.iter().find(|(_, token)| Some(token.key) != key).filter(|_| !options.replace) {
        return Err(VolumeError::OtherKey { volume: file.to_owned(), key: other.key }.into());
    }
    let complete = tokens.iter().find(|(_, token)| key_slots::is_complete(file, &header, token.key_version));
    if let Some((_, token)) = complete.filter(|(_, token)| Some(token.key) == key && !options.remove_old) {
        let key = token.key;
        let text = format!(
            "{key} already opens {}; nothing was changed\nto check the copy of its header: keymesh-agent volume status --check --file {}",
            path(file),
            shell::path(file)
        );
        let json = json!({ "file": path_json(file), "key": key, "key_version": token.key_version, "changed": false });
        return Ok(Report::new(text, json, settings.warnings));
    }
    let passphrase = read(file, options.key_file.as_deref())?;
    // Check the passphrase before requesting the key, so that a typing error causes no release.
    let found = opening(&cryptsetup, file, &passphrase);
    let (slot, opening) = match found {
        // The command that removed the passphrase was interrupted afterwards, or runs a second time.
        Err(_) if let Some(key) = key.filter(|_| complete.is_some() && options.remove_old && !has_others(&header)) => {
            settings.warn(only_the_mesh_opens(file, &header));
            let text = format!("{key} already opens {}, and no passphrase is left to remove", path(file));
            let json = json!({ "file": path_json(file), "key": key, "removed": [], "changed": false });
            return Ok(Report::new(text, json, settings.warnings));
        }
        found => found?,
    };
    settings.warn(line_end_hint(&passphrase, &opening));
    let slots = KeySlotEditor::begin(&cryptsetup, file)?;
    let (key, got) = match key.zip(wanted) {
        Some((key, wanted)) => (key, get(&mut settings, key, &wanted)?),
        None => own_key::for_disk(common, &mut settings, file)?,
    };
    // This comes first, because the header names the earlier key only until the new one is installed.
    for (_, replaced) in tokens.iter().filter(|(_, token)| token.key != key) {
        match HeaderCopy::read_by(&cryptsetup, file, &(&opening).into(), slot) {
            Ok(copy) => remove_replaced(&mut settings, &copy, replaced),
            // Such a volume cannot have a copy.
            Err(VolumeError::Unfit { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    key_use::install(&slots, &(&opening).into(), &got, fields(&settings, key, &got)?)?;
    let earlier = tokens.iter().find(|(_, token)| token.key_version != got.version());
    settings.warn(earlier.map(|(_, earlier)| older_backups_warning(file, earlier)));
    let mut json = release_json(key, &got);
    json["file"] = path_json(file);
    json["changed"] = true.into();
    json["header_copy"] = keep_copy(&mut settings, file, key, &got).into();
    remove_outdated(common, &mut settings, file, key, &[got.key()]);
    let mut text = format!("{} is opened by {key}, version {}", path(file), got.version());
    if options.remove_old {
        let removed = slots.remove(&(&opening).into(), got.key())?;
        text.push_str("\nthe passphrase no longer opens it");
        json["removed"] = removed.into();
        settings.warn(only_the_mesh_opens(file, &cryptsetup.header(file)?));
    } else if !cryptsetup.header(file)?.slots.contains_key(&slot) {
        text.push_str("\nthe passphrase no longer opens it, because its key slot was retired");
    } else {
        text.push_str("\nthe passphrase still opens it; --remove-old removes it");
    }
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json, settings.warnings))
}

/// Returns a hint if the given passphrase and the one that opens the volume differ by a line end at their end, because other
/// programs do not ignore it.
pub(super) fn line_end_hint(given: &SecretBytes, opening: &SecretBytes) -> Option<String> {
    let hint = match [given, opening].map(|passphrase| passphrase.expose_secret().ends_with(b"\n")) {
        [true, false] => {
            "the given passphrase ends with a line break that does not belong to it; remove the line break before you use the \
             file with `cryptsetup --key-file`"
        }
        [false, true] => {
            "the volume's passphrase ends with a line break, so nobody can type it at a prompt; set another one with \
             `cryptsetup luksChangeKey`"
        }
        [true, true] | [false, false] => return None,
    };
    Some(hint.to_owned())
}

/// Returns true if a key slot belongs neither to the mesh nor to recovery.
fn has_others(header: &Header) -> bool {
    key_slots::owners(header).iter().any(|(_, owner)| matches!(owner, Owner::Other(_)))
}

/// Returns a warning if all key slots belong to the mesh.
fn only_the_mesh_opens(file: &Path, header: &Header) -> Option<String> {
    let opens = |owner: &Owner| matches!(owner, Owner::Recovery | Owner::Other(_));
    (!key_slots::owners(header).iter().any(|(_, owner)| opens(owner))).then(|| {
        format!(
            "without the mesh, nothing opens {} any more; add a recovery passphrase: keymesh-agent volume recovery \
             --file {}",
            path(file),
            shell::path(file)
        )
    })
}

/// Reads a passphrase of the volume at `file`, from `key_file` or the terminal.
pub(super) fn read(file: &Path, key_file: Option<&Path>) -> Result<SecretBytes, Failure> {
    let read = match key_file {
        Some(key_file) => passphrase_input::from_file(key_file),
        None => passphrase_input::at_terminal(&format!("Passphrase that opens {}", path(file))),
    };
    Ok(read?)
}

/// Returns a key slot and the bytes that open it: the given passphrase, one of its other
/// [`passphrase_input::spellings`], or the passphrase with a line end. `cryptsetup` includes the line end if it reads a
/// passphrase from a file.
pub(super) fn opening(cryptsetup: &Cryptsetup, file: &Path, given: &SecretBytes) -> Result<(u8, SecretBytes), Failure> {
    let with_line_end = SecretBytes::build(given.len() + 1, |out| {
        out[..given.len()].copy_from_slice(given.expose_secret());
        out[given.len()] = b'\n';
    });
    for spelling in passphrase_input::spellings(given).into_iter().chain([with_line_end]) {
        match cryptsetup.slot_of(file, &(&spelling).into(), None) {
            Ok(slot) => return Ok((slot, spelling)),
            Err(LuksError::WrongKey { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let hint = match Passphrase::read(given) {
        Err(mistyped @ Mistyped::Group(_)) => format!(": {mistyped}"),
        _ => String::new(),
    };
    Err(VolumeError::Passphrase { volume: file.to_owned(), hint }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_end_that_only_one_passphrase_has_gets_a_hint() {
        let hint = |given: &str, opening: &str| {
            line_end_hint(&SecretBytes::from_string(given.into()), &SecretBytes::from_string(opening.into()))
        };
        assert!(hint("correct\n", "correct").is_some_and(|hint| hint.contains("--key-file")));
        assert!(hint("correct", "correct\n").is_some_and(|hint| hint.contains("luksChangeKey")));
        assert_eq!((hint("correct", "correct"), hint("correct\n", "correct\n")), (None, None));
    }
}
