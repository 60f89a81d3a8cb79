//! `volume recovery`: adds a passphrase that opens the volume without the mesh.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keymesh_access::{CheckedKey, Opening};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::luks::header::Header;
use keymesh_agent::luks::marks::Purpose;
use keymesh_agent::volume::key_slots::{self, KeySlotEditor, Owner};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::roles::Roles;
use keymesh_agent::volume::slots::Forms;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::passphrase_input;
use keymesh_client::recovery::Passphrase;
use keymesh_client::system;
use keymesh_wire::secret::SecretBytes;
use serde_json::json;

use super::adopt;
use super::opener::Opener;
use crate::commands::failure::{Failure, Status};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;

/// The options of `volume recovery`.
pub(super) struct Options {
    pub(super) save: Option<PathBuf>,
    pub(super) key_file: Option<PathBuf>,
    pub(super) replace: bool,
}

/// An existing secret that opens the volume.
enum ExistingSecret {
    Passphrase(SecretBytes),
    Key(CheckedKey<Opening>),
}

/// Refuses a file that would be lost with the volume, or with which a snapshot of the machine's disks would open it.
fn check_place(file: &Path, header: &Header, save: &Path) -> Result<(), Failure> {
    let machine = Machine::default();
    let open = machine.opened_from(file, &header.uuid).map(|open| Path::new("/dev/mapper").join(open.name));
    let place = if open.is_some_and(|open| machine.would_store(&open, save).unwrap_or_default()) {
        "inside the volume that the passphrase opens"
    } else if !file.is_file() && machine.would_expose(save) {
        "on the system's unencrypted disk, whose snapshots would then open the volume"
    } else {
        return Ok(());
    };
    let text =
        format!("{} is {place}; save it in memory as /run/recovery.txt, and move it to another machine", path(save));
    Err(Failure::new(Status::Refused, text))
}

/// Adds a key slot for a new recovery passphrase, and shows or saves it.
pub(super) fn recovery(common: &Common, file: &Path, options: &Options) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    cryptsetup.check()?;
    let header = key_slots::adoptable(&cryptsetup, file)?;
    if common.json && options.save.is_none() {
        return Err(Failure::new(Status::Usage, "--json needs a file for the recovery passphrase; pass --save FILE"));
    }
    options.save.iter().try_for_each(|save| check_place(file, &header, save))?;
    // An earlier run may have been interrupted after it saved the passphrase.
    let saved = options.save.as_deref().map(|save| saved_before(&cryptsetup, file, save)).transpose()?.flatten();
    let saved_slot = saved.as_ref().map(|(slot, _)| *slot);
    check_replacement(file, &header, options, saved_slot)?;
    let by = match &options.key_file {
        Some(key_file) => {
            let given = adopt::read(file, Some(key_file))?;
            let (_, opening) = adopt::opening(&cryptsetup, file, &given)?;
            settings.warn(adopt::line_end_hint(&given, &opening));
            ExistingSecret::Passphrase(opening)
        }
        None => {
            let got = Opener::get(&mut settings, &cryptsetup, file)?.got;
            settings.warn(got.warnings().to_vec());
            ExistingSecret::Key(got)
        }
    };
    let forms;
    let by = match &by {
        ExistingSecret::Passphrase(passphrase) => passphrase.into(),
        ExistingSecret::Key(got) => {
            forms = Forms::of(got.key());
            forms.opening(&cryptsetup, file)?.1
        }
    };
    let slots = KeySlotEditor::begin(&cryptsetup, file)?;
    // Another agent may have added a recovery passphrase while this one waited for the key.
    check_replacement(file, &cryptsetup.header(file)?, options, saved_slot)?;
    let (slot, passphrase) = match saved {
        Some(saved) => saved,
        None => {
            let passphrase = Passphrase::random(&mut system::randomness());
            let slot = slots.add_recovery(&by, &passphrase)?;
            if let Err(failure) = hand_over(options.save.as_deref(), &passphrase) {
                // Without its passphrase the slot is useless.
                let _ = cryptsetup.remove_slot(file, slot, &by);
                return Err(failure);
            }
            (slot, passphrase)
        }
    };
    // This removes the slot of the previous recovery passphrase, which may be the only slot that `by` opens.
    slots.record_recovery(&(&passphrase).into(), slot)?;
    let text = match &options.save {
        Some(save) => format!(
            "{} now also opens with the recovery passphrase in {}; move that file away from this machine",
            path(file),
            path(save)
        ),
        None => format!(
            "\nThis is the recovery passphrase of {}, including its spaces. It was tested and is not shown again: \
             write it down and keep it away from this machine",
            path(file)
        ),
    };
    let json = json!({ "file": path_json(file), "slot": slot, "saved": options.save.as_deref().map(path_json) });
    Ok(Report::new(text, json, settings.warnings))
}

/// Refuses to replace a recovery passphrase without `--replace`, and to call the current one a replacement. `saved` is
/// the key slot that the passphrase in the file of `--save` opens.
fn check_replacement(file: &Path, header: &Header, options: &Options, saved: Option<u8>) -> Result<(), Failure> {
    let is_replaced =
        |(slot, owner): &(u8, Owner)| *owner == Owner::Retired && header.slots[slot].purpose == Some(Purpose::Recovery);
    let is_interrupted = key_slots::owners(header).iter().any(is_replaced);
    match (Roles::read(header).recovery, &options.save) {
        (Some(slot), _) if !options.replace && saved != Some(slot) => {
            let text = "already has a recovery passphrase in key slot";
            Err(Failure::new(Status::Refused, format!("{} {text} {slot}; replace it with --replace", path(file))))
        }
        (Some(slot), Some(save)) if options.replace && saved == Some(slot) && !is_interrupted => Err(exists(save)),
        _ => Ok(()),
    }
}

/// Returns the passphrase in `save` and the key slot that it opens, or `None` if the file does not exist. Refuses a file
/// with other content than a recovery passphrase of this volume that is not being removed.
fn saved_before(cryptsetup: &Cryptsetup, file: &Path, save: &Path) -> Result<Option<(u8, Passphrase)>, Failure> {
    let Some(passphrase) = read_saved(save)? else { return Ok(None) };
    let slot = cryptsetup.slot_of(file, &(&passphrase).into(), None).map_err(|_| exists(save))?;
    if Roles::read(&cryptsetup.header(file)?).retired.contains(&slot) {
        return Err(exists(save));
    }
    Ok(Some((slot, passphrase)))
}

/// Returns the recovery passphrase in the file `save`, or `None` if that does not exist and can be created.
pub(super) fn read_saved(save: &Path) -> Result<Option<Passphrase>, Failure> {
    if save.symlink_metadata().is_err() {
        return check_new(save).map(|()| None);
    }
    let text = save.is_file().then(|| passphrase_input::from_file(save).ok()).flatten();
    text.and_then(|text| Passphrase::read(&text).ok()).map(Some).ok_or_else(|| exists(save))
}

/// Checks that `save` can be created, so that a mistake causes no release and no change.
pub(in crate::commands) fn check_new(save: &Path) -> Result<(), Failure> {
    if save.symlink_metadata().is_ok() {
        return Err(exists(save));
    }
    AtomicFile::create(save).map(drop).map_err(|error| unwritten(Some(save), &error))
}

pub(super) fn exists(save: &Path) -> Failure {
    Failure::new(Status::Refused, format!("{} already exists; name another file with --save", path(save)))
}

fn unwritten(save: Option<&Path>, error: &io::Error) -> Failure {
    let to = save.map_or("standard output".to_owned(), path);
    Failure::other(format!("cannot write the recovery passphrase to {to}: {error}"))
}

/// Saves a new recovery passphrase to the file `save`, or shows it on standard output.
pub(in crate::commands) fn hand_over(save: Option<&Path>, passphrase: &Passphrase) -> Result<(), Failure> {
    let handed_over = match save {
        Some(save) => write_new(save, passphrase),
        None => show(passphrase),
    };
    handed_over.map_err(|error| unwritten(save, &error))
}

/// Writes the passphrase to a new file that only its owner can read. It has no line end, so that the file can be a key
/// file.
fn write_new(save: &Path, passphrase: &Passphrase) -> io::Result<()> {
    let (draft, mut file) = AtomicFile::create(save)?;
    file.write_all(passphrase.expose_secret())?;
    draft.place()
}

fn show(passphrase: &Passphrase) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(passphrase.expose_secret())?;
    out.write_all(b"\n")?;
    out.flush()
}
