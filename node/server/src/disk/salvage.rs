//! Reads the statements of a store that redb cannot open, and replaces it with a new store.
//!
//! Every value has a checksum over its family, key and content, so a record that matches its checksum is intact
//! wherever it is found. [`read`] therefore ignores the tree and examines every page that may be a leaf. This includes
//! pages that the tree no longer uses, which does no harm, because statements never change and are never deleted. Other
//! records do change, so they are left out, and the node learns them again.
//!
//! The damaged file stays in the directory under another name, because the other nodes may not have the missing data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::error::DiskError;
use super::files;
use super::redb_store::{self, RedbStore, StoreOptions};
use super::store::{Batch, Family, Record, Store, statement_of_key};

/// redb's page size: every page starts at a multiple of it.
pub(super) const PAGE: usize = 4096;
/// Maximum size of a page that is read, far more than a page with the longest statement.
const MAX_PAGE_BYTES: usize = 4 << 20;
/// The first byte of a leaf page.
const LEAF: u8 = 1;
/// Number of records written in one commit.
const BATCH_SIZE: usize = 4096;

/// Returns every intact statement in `dir/store.redb`, by key.
pub(super) fn read(dir: &Path) -> Result<Vec<Record>, DiskError> {
    let path = redb_store::path(dir);
    let found = File::open(&path)
        .and_then(|file| scan(file.metadata()?.len(), |offset, len| read_at(&file, offset, len)))
        .map_err(DiskError::io(&path, "reading"))?;
    Ok(found.into_iter().map(|(key, value)| Record { key, value }).collect())
}

/// Returns the intact statements in a store of this length, by key. `read` gets an offset and a length.
pub(super) fn scan(
    len: u64,
    mut read: impl FnMut(u64, usize) -> io::Result<Vec<u8>>,
) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for offset in (0..len).step_by(PAGE) {
        let mut page = read(offset, PAGE)?;
        match layout(&page).and_then(|(_, keys)| number(&page, keys - 4)) {
            Some(end) if (PAGE..=MAX_PAGE_BYTES).contains(&end) => page = read(offset, end)?,
            Some(_) => {}
            None => continue,
        }
        for (key, stored) in entries(&page) {
            if statement_of_key(key).is_some()
                && let Some(value) = redb_store::intact_value(Family::Statements, key, stored)
            {
                found.entry(key.to_vec()).or_insert_with(|| value.to_vec());
            }
        }
    }
    Ok(found)
}

pub(super) fn read_at(file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let mut read = 0;
    while read < len {
        match file.read_at(&mut bytes[read..], offset + read as u64)? {
            0 => break,
            more => read += more,
        }
    }
    bytes.truncate(read);
    Ok(bytes)
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    let bytes = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?) as usize)
}

/// Returns the number of records in a leaf and the offset of their keys, which follow the type, the number, and two end
/// offsets for each record.
fn layout(page: &[u8]) -> Option<(usize, usize)> {
    let [LEAF, _, low, high, ..] = page else { return None };
    let count = usize::from(u16::from_le_bytes([*low, *high]));
    (count > 0).then_some((count, 4 + 8 * count))
}

/// Returns the keys and values of a leaf, as far as they are inside it.
fn entries(page: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let (count, keys) = layout(page).unwrap_or((0, 0));
    let key_end = move |at: usize| number(page, 4 + 4 * at);
    let value_end = move |at: usize| number(page, 4 + 4 * (count + at));
    (0..count).filter_map(move |at| {
        let (key, value) = match at.checked_sub(1) {
            None => (keys..key_end(0)?, key_end(count - 1)?..value_end(0)?),
            Some(before) => (key_end(before)?..key_end(at)?, value_end(before)?..value_end(at)?),
        };
        Some((page.get(key)?, page.get(value)?))
    })
}

/// Replaces `dir/store.redb` with a new store that has these records. Returns the new path of the old file.
pub(super) fn replace(dir: &Path, options: &StoreOptions<'_>, records: Vec<Record>) -> Result<PathBuf, DiskError> {
    let path = redb_store::path(dir);
    let unfinished = redb_store::create(dir, options)?;
    let store = RedbStore::open_file(&unfinished, None, options, &mut |_, _, _| ())?;
    let mut records = records.into_iter().peekable();
    while records.peek().is_some() {
        let mut batch = Batch::new();
        for Record { key, value } in records.by_ref().take(BATCH_SIZE) {
            batch.put(Family::Statements, key, value);
        }
        store.commit(&batch)?;
    }
    drop(store);
    let kept = free_name(&path)?;
    // A store must exist under the usual name at all times, because a start without one would create an empty store.
    if fs::hard_link(&path, &kept).is_err() {
        fs::copy(&path, &kept).map_err(DiskError::io(&kept, "copying the damaged store"))?;
    }
    files::rename(&unfinished, &path)?;
    files::sync_dir(dir)?;
    Ok(kept)
}

fn kept_name(path: &Path, number: usize) -> PathBuf {
    path.with_extension(format!("damaged-{number}"))
}

fn free_name(path: &Path) -> Result<PathBuf, DiskError> {
    let mut number = 1;
    while kept_name(path, number).try_exists().map_err(DiskError::io(path, "choosing a name for the damaged store"))? {
        number += 1;
    }
    Ok(kept_name(path, number))
}

/// Returns the old files that [`replace`] kept.
pub(super) fn old_files(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    let mut kept = Vec::new();
    for entry in fs::read_dir(dir).map_err(DiskError::io(dir, "listing"))? {
        let path = entry.map_err(DiskError::io(dir, "listing"))?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        if path.file_stem().is_some_and(|stem| stem == "store")
            && extension.is_some_and(|ext| ext.starts_with("damaged-"))
        {
            kept.push(path);
        }
    }
    kept.sort();
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{DocumentId, MeshId, StatementId};

    use super::*;

    const OPTIONS: StoreOptions<'static> =
        StoreOptions { mesh: MeshId::from_bytes([1; 32]), level: 1, migrations: redb_store::MIGRATIONS };

    /// Fills a store with 300 statements of very different lengths, and returns them.
    fn filled(dir: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let store = RedbStore::open(dir, &OPTIONS).expect("a store");
        let mut put = BTreeMap::new();
        for number in 0..300usize {
            let mut id = [7; 32];
            id[..8].copy_from_slice(&(number as u64).to_be_bytes());
            let value = vec![number as u8; if number % 50 == 0 { 60_000 } else { number * 3 }];
            let mut batch = Batch::new();
            batch.put_statement(DocumentId::from_bytes([2; 32]), StatementId::from_bytes(id), value.clone());
            batch.put_meta("changes", number.to_string());
            put.insert(batch.changes()[0].key.clone(), value);
            store.commit(&batch).expect("written");
        }
        put
    }

    fn statements(store: &RedbStore) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut held = BTreeMap::new();
        store
            .for_each(Family::Statements, &[], &mut |record| drop(held.insert(record.key, record.value)))
            .expect("read");
        held
    }

    #[test]
    fn the_new_store_has_every_intact_statement_and_the_damaged_file_is_kept() {
        let dir = tempfile::tempdir().expect("a folder");
        let (dir, path) = (dir.path(), dir.path().join("store.redb"));
        let put = filled(dir);
        let mut bytes = fs::read(&path).expect("a store");
        bytes[..PAGE].fill(0);
        fs::write(&path, &bytes).expect("its header is gone");
        assert!(matches!(RedbStore::open(dir, &OPTIONS), Err(DiskError::StoreDamaged { .. })));

        let found = read(dir).expect("read");
        assert_eq!(found.len(), put.len());
        let kept = replace(dir, &OPTIONS, found).expect("replaced");
        assert_eq!(fs::read(&kept).expect("the old file"), bytes);
        assert_eq!(statements(&RedbStore::open(dir, &OPTIONS).expect("a store")), put);

        fs::write(&path, b"").expect("emptied");
        assert!(read(dir).expect("read").is_empty());
        assert_eq!(super::old_files(dir).expect("a list"), std::slice::from_ref(&kept));
        assert_ne!(replace(dir, &OPTIONS, Vec::new()).expect("replaced"), kept);
    }
}
