//! Receipts record the agent's position in the history of each volume. With them, nodes distinguish a cloned machine
//! from one that boots again (see [`keymesh_wire::receipt`]).
//!
//! A receipt is stored in the volume's header (the `keymesh-receipt` token), because nothing else on a boot volume can
//! be written before the volume is open. The machine also stores the latest one next to the agent's key. If a volume's
//! header is older, because the volume is a snapshot or its header was restored from a backup, it therefore continues
//! from the machine's own history.
//!
//! Guarantees:
//! - A receipt is in the header before any node receives it.
//! - A clone gains nothing from the second copy: copying the agent's key from a disk also copies the receipts of that
//!   time. The copy of the key in an initramfs has no receipts, so for a root volume only the header counts.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use keymesh_access::process_key::ProcessKey;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::system;
use keymesh_wire::ids::KeyId;
use keymesh_wire::receipt::NewUse;
use keymesh_wire::request::Receipt;
use serde_json::{Value, json};

use super::lock::{Lock, patiently};
use super::machine::Machine;
use super::{disk, token};
use crate::luks::header::Header;
use crate::luks::{Cryptsetup, LuksError};

/// The type of the token.
pub const TYPE: &str = "keymesh-receipt";

/// Upper limit of the counter. No volume is opened this often, so a higher count was forged to make the counter
/// overflow.
const MAX_COUNTER: u64 = 1 << 48;

/// The receipts of a machine's volumes.
#[derive(Debug, Default)]
pub struct History {
    /// The directory next to the agent's key, with a file for each volume. If it is `None`, only headers count.
    folder: Option<PathBuf>,
    machine: Machine,
}

impl History {
    /// Returns the history of the agent whose key file is at `identity`.
    pub fn beside(identity: &Path) -> Self {
        Self { folder: Some(identity.with_extension("receipts")), ..Self::default() }
    }

    /// Writes the next receipt into the header of `volume`, and returns it. Returns `None` if the header cannot be
    /// written, or must not be because it is on a member of a RAID; the machine then requests its key without a receipt.
    pub fn write_next(&self, volume: &Path) -> Option<Receipt> {
        self.write(volume, |receipt| receipt)
    }

    /// Like [`History::write_next`], for requests whose key will get a key slot.
    pub fn write_next_for_new_slot(&self, volume: &Path) -> Option<Receipt> {
        self.write(volume, |receipt| receipt.for_new_slot(system::random_bytes(), &ProcessKey::current().public()))
    }

    /// Stores the next receipt of a volume that `key` has opened here, and returns it. So an outdated copy of this machine is also
    /// detected if it asks for the key alone. Returns `None` if there is no such volume, or the receipt cannot be stored.
    pub fn write_next_of_key(&self, key: KeyId, new: Option<NewUse>) -> Option<Receipt> {
        let uuid = fs::read_to_string(self.folder.as_ref()?.join(key.to_string())).ok()?;
        self.file(&uuid)?;
        let mark = |receipt: Receipt| match new {
            Some(new) => receipt.for_new_use(new, system::random_bytes(), &ProcessKey::current().public()),
            None => receipt,
        };
        // An initramfs has only the header, which therefore must not fall behind.
        let open = self.machine.open_devices().into_iter().find(|(id, _)| *id == uuid).map(|(_, device)| device);
        if let Some(device) = open.or_else(|| Path::new("/dev/disk/by-uuid").join(&uuid).canonicalize().ok()) {
            return self.write(&device, mark);
        }
        let _lock = patiently(|| Lock::of_receipts(&uuid)).ok()??;
        let receipt = mark(successor(Some(&self.stored(&uuid)?), &uuid));
        self.keep(&uuid, &receipt).ok().map(|()| receipt)
    }

    /// Notes the volume for [`History::write_next_of_key`].
    fn note_key(&self, volume: &Path, header: &Header) {
        for (_, token) in token::in_header(volume, header).unwrap_or_default() {
            let Some(file) = self.folder.as_ref().map(|folder| folder.join(token.key.to_string())) else { return };
            // The first of several volumes stays, so that the original and its copy use the same history.
            if fs::read_to_string(&file).ok().and_then(|uuid| self.stored(&uuid)).is_none() {
                let _ = AtomicFile::private(&file, header.uuid.as_bytes()).and_then(AtomicFile::replace);
            }
        }
    }

    fn write(&self, volume: &Path, mark: impl FnOnce(Receipt) -> Receipt) -> Option<Receipt> {
        let cryptsetup = Cryptsetup::find().ok()?;
        let header = cryptsetup.header(volume).ok()?;
        let uuid = header.uuid.clone();
        disk::refuse_raid_member(volume).ok()?;
        let _locks = lock(volume, &uuid)?;
        // A snapshot has the same id as its original, which may be open.
        let open: Vec<PathBuf> =
            self.machine.open_devices().into_iter().filter(|(id, _)| *id == uuid).map(|(_, device)| device).collect();
        let in_headers = [volume].into_iter().chain(open.iter().map(PathBuf::as_path));
        let in_headers = in_headers.filter_map(|at| last(&cryptsetup.header(at).ok()?));
        let known = in_headers.chain(self.stored(&uuid)).max_by_key(|receipt| receipt.counter);
        let receipt = mark(successor(known.as_ref(), &uuid));
        write_receipt(&cryptsetup, volume, &receipt).ok()?;
        // One copy is enough to continue from, so ignore errors at read-only places.
        open.iter().for_each(|at| _ = write_receipt(&cryptsetup, at, &receipt));
        let _ = self.keep(&uuid, &receipt);
        self.note_key(volume, &header);
        Some(receipt)
    }

    /// Updates the header of an open volume and the machine's own copy to the later receipt of the two. A header that
    /// was restored from a backup is therefore current before the machine restarts, when a root volume has only its
    /// header.
    pub fn synchronise(&self, volume: &Path) {
        let Ok(cryptsetup) = Cryptsetup::find() else { return };
        let behind = |header: &Header| {
            let (written, kept) = (last(header), self.stored(&header.uuid));
            let count = |receipt: &Option<Receipt>| receipt.as_ref().and_then(|receipt| receipt.counter);
            (count(&written) != count(&kept)).then_some((written, kept))
        };
        let header = cryptsetup.header(volume).ok().filter(|header| header.tokens_of(token::TYPE).next().is_some());
        header.iter().for_each(|header| self.note_key(volume, header));
        let Some(uuid) = header.filter(|header| behind(header).is_some()).map(|header| header.uuid) else { return };
        let Some(_locks) = lock(volume, &uuid) else { return };
        let Some((written, kept)) = cryptsetup.header(volume).ok().as_ref().and_then(behind) else { return };
        // If this fails now, it is tried again a minute later.
        let _ = match (written, kept) {
            (written, Some(kept)) if written.as_ref().and_then(|written| written.counter) < kept.counter => {
                write_receipt(&cryptsetup, volume, &kept).is_ok()
            }
            (Some(written), _) => self.keep(&uuid, &written).is_ok(),
            (None, _) => false,
        };
    }

    /// Returns the machine's own copy of a volume's latest receipt.
    fn stored(&self, uuid: &str) -> Option<Receipt> {
        serde_json::from_slice(&fs::read(self.file(uuid)?).ok()?).ok()
    }

    fn keep(&self, uuid: &str, receipt: &Receipt) -> io::Result<()> {
        let Some(file) = self.file(uuid) else { return Ok(()) };
        match file.parent().map(|folder| DirBuilder::new().mode(0o700).create(folder)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let (draft, mut out) = AtomicFile::create(&file)?;
        out.write_all(json!(receipt).to_string().as_bytes())?;
        draft.replace()
    }

    fn file(&self, uuid: &str) -> Option<PathBuf> {
        // Anyone who can write to the disk can write any id into its header.
        let is_name = !uuid.is_empty() && uuid.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        self.folder.as_ref().filter(|_| is_name).map(|folder| folder.join(uuid))
    }
}

fn successor(known: Option<&Receipt>, uuid: &str) -> Receipt {
    Receipt::of_process(known, (uuid, &boot_id()), system::random_bytes(), &ProcessKey::current().public())
}

/// Writes the next receipt into the header of `volume`, based only on headers: see [`History::write_next`].
pub fn next(volume: &Path) -> Option<Receipt> {
    History::default().write_next(volume)
}

/// Returns the newest receipt in a header. There are two if the agent was interrupted.
pub fn last(header: &Header) -> Option<Receipt> {
    let receipts =
        header.tokens_of(TYPE).filter_map(|(_, token)| serde_json::from_value(token["receipt"].clone()).ok());
    receipts.filter(|receipt: &Receipt| receipt.counter < Some(MAX_COUNTER)).max_by_key(|receipt| receipt.counter)
}

/// Replaces the receipt in the header of `volume`.
fn write_receipt(cryptsetup: &Cryptsetup, volume: &Path, receipt: &Receipt) -> Result<(), LuksError> {
    let header = cryptsetup.header(volume)?;
    if last(&header).as_ref() != Some(receipt) {
        let (mut old, token) = (Vec::from_iter(header.tokens_of(TYPE).map(|(number, _)| number)), json_token(receipt));
        // Earlier versions of `cryptsetup` cannot replace a token.
        if old.pop_if(|number| cryptsetup.replace_token(volume, *number, &token).is_ok()).is_none() {
            cryptsetup.import_token(volume, &token)?;
        }
        for number in old {
            // An old receipt that remains is harmless, because it has a lower count.
            let _ = cryptsetup.remove_token(volume, number);
        }
    }
    Ok(())
}

/// Locks the key slots of the volume at this path, and the receipts of all its copies.
fn lock(volume: &Path, uuid: &str) -> Option<[Lock; 2]> {
    Some([patiently(|| Lock::take(volume)).ok()??, patiently(|| Lock::of_receipts(uuid)).ok()??])
}

fn json_token(receipt: &Receipt) -> Value {
    json!({ "type": TYPE, "keyslots": [], "receipt": receipt })
}

pub(super) fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::testing::{cryptsetup, fields, key};
    use crate::volume::{NewVolume, Token};

    #[test]
    fn each_receipt_continues_from_the_one_in_the_header() {
        let folder = tempfile::tempdir().expect("a folder");
        let (cryptsetup, path) = (cryptsetup(), folder.path().join("disk"));
        let place = NewVolume::prepare(&path, 32 << 20, false).expect("a place");
        place.format(&cryptsetup, &key(7, 32), &Token::new(fields(4))).expect("formatted");
        let first = next(&path).expect("a receipt");
        let copy = folder.path().join("copy");
        fs::copy(&path, &copy).expect("copied");
        let (second, copied) = (next(&path).expect("a receipt"), next(&copy).expect("a receipt"));
        assert_eq!((first.counter, second.counter, copied.counter), (Some(1), Some(2), Some(2)));
        assert_eq!(second.previous, Some(first.link()));
        assert_eq!(copied.previous, Some(first.link()));
        assert_ne!(second.link(), copied.link());
        let header = cryptsetup.header(&path).expect("a header");
        assert_eq!(header.tokens_of(TYPE).count(), 1);
        assert_eq!(last(&header), Some(second));
    }

    #[test]
    fn a_snapshot_and_a_restored_header_continue_from_the_machines_own_history() {
        let folder = tempfile::tempdir().expect("a folder");
        let (cryptsetup, path, key_file) = (cryptsetup(), folder.path().join("disk"), folder.path().join("agent.key"));
        let place = NewVolume::prepare(&path, 32 << 20, false).expect("a place");
        place.format(&cryptsetup, &key(7, 32), &Token::new(fields(4))).expect("formatted");
        let machine = History::beside(&key_file);
        let first = machine.write_next(&path).expect("a receipt");
        let snapshot = folder.path().join("snapshot");
        fs::copy(&path, &snapshot).expect("copied");
        // A clone has the disk, the key, and the receipts next to it.
        let clone = History::beside(&folder.path().join("clone.key"));
        fs::create_dir(folder.path().join("clone.receipts")).expect("a folder");
        let uuid = cryptsetup.header(&path).expect("a header").uuid;
        fs::copy(machine.file(&uuid).expect("a file"), clone.file(&uuid).expect("a file")).expect("copied");
        let cloned_disk = folder.path().join("clone");
        fs::copy(&path, &cloned_disk).expect("copied");

        let mut before = first.clone();
        for volume in [&path, &snapshot, &path, &snapshot, &snapshot, &path] {
            let next = machine.write_next(volume).expect("a receipt");
            assert_eq!(next.previous, Some(before.link()), "{}", volume.display());
            before = next;
        }
        let cloned = clone.write_next(&cloned_disk).expect("a receipt");
        assert_eq!(
            (cloned.counter, cloned.previous),
            (Some(2), Some(first.link())),
            "it must conflict with the machine's second"
        );

        // The snapshot is outdated, as after `luksHeaderRestore`.
        fs::copy(&cloned_disk, &snapshot).expect("copied");
        machine.synchronise(&snapshot);
        assert_eq!(last(&cryptsetup.header(&snapshot).expect("a header")), Some(before.clone()));
        fs::remove_dir_all(folder.path().join("agent.receipts")).expect("removed");
        machine.synchronise(&path);
        assert_eq!(
            machine.stored(&uuid),
            Some(before),
            "after a boot, the machine must take the receipt from the header"
        );
    }

    #[test]
    fn an_id_in_a_header_cannot_name_another_file() {
        let history = History::beside(Path::new("/etc/keymesh/agent.key"));
        for uuid in ["", "../agent.key", "a/b", ".", "a\0b"] {
            assert_eq!(history.file(uuid), None, "{uuid}");
        }
        assert_eq!(history.file("0a-1"), Some("/etc/keymesh/agent.receipts/0a-1".into()));
    }

    #[test]
    fn a_file_without_a_volume_has_no_history() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("plain");
        fs::write(&path, [0; 4096]).expect("written");
        assert_eq!(next(&path), None);
        assert_eq!(next(&folder.path().join("missing")), None);
    }
}
