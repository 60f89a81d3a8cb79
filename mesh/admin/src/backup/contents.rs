//! Checks everything in a backup: the signature and hash of every statement, the hash of every ciphertext, and that the
//! state which follows from them is the one that the node showed.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_mesh::state::{Document, DocumentState};
use keymesh_wire::backup::Record;
use keymesh_wire::ids::BlobHash;

use super::file::BackupReader;
use crate::error::AdminError;
use crate::report::backup::{BackedUpDocument, Beginning, Outdated};
use crate::report::recovery_sets::unrecoverable_roots;
use crate::session::folding::fold;
use crate::session::snapshot::needed_ciphertexts;

/// An object in a backup, after everything in it was checked.
pub enum Item<'i> {
    Document(&'i Document),
    /// A ciphertext that the last document needs.
    Ciphertext {
        hash: BlobHash,
        bytes: Vec<u8>,
    },
}

/// Reads the first entry of a backup.
pub fn begin(backup: &mut BackupReader) -> Result<Beginning, AdminError> {
    match backup.next_record()? {
        Some(Record::Begin { mesh, time, expected, unread, .. }) => Ok(Beginning { mesh, time, expected, unread }),
        Some(_) | None => Err(backup.invalid("its first entry is missing")),
    }
}

/// Reads the rest of a backup, and passes everything in it to `take`.
pub fn documents(
    backup: &mut BackupReader,
    mut take: impl FnMut(Item<'_>) -> Result<(), AdminError>,
) -> Result<Vec<BackedUpDocument>, AdminError> {
    let mut documents = Vec::new();
    let mut next = backup.next_record()?;
    while let Some(record) = next {
        let Record::Document { document: id, node, digest, is_outdated, .. } = record else {
            return Err(backup.invalid("an entry belongs to no document"));
        };
        let mut statements = Vec::new();
        next = backup.next_record()?;
        while let Some(Record::Statement { envelope }) = next {
            statements.push(envelope);
            next = backup.next_record()?;
        }
        let document = fold(id, &statements, &[node]);
        let document = document.map_err(|what| backup.invalid(format!("{id}: {what}")))?;
        drop(statements);
        take(Item::Document(&document))?;
        let mut missing = needed_ciphertexts(&document);
        let needed = missing.len();
        while let Some(Record::Ciphertext { bytes }) = next {
            let hash = BlobHash::of(&bytes);
            if missing.remove(&hash) {
                take(Item::Ciphertext { hash, bytes })?;
            }
            next = backup.next_record()?;
        }
        let is_same = HEXLOWER.encode(&document.shown_digest()) == digest;
        let outdated = is_outdated.then_some(Outdated::WhenCreated);
        documents.push(BackedUpDocument { outdated, ..describe(&document, needed - missing.len(), &missing, is_same) });
    }
    Ok(documents)
}

/// Describes a document in a backup.
pub fn describe(
    document: &Document,
    ciphertexts: usize,
    missing: &BTreeSet<BlobHash>,
    same_state: bool,
) -> BackedUpDocument {
    // One dishonest node can name copies of headers that do not exist, and that must not make every backup fail.
    let is_of_key = |hash: &&BlobHash| document.tenant().is_some_and(|tenant| tenant.keys_need_blob(hash));
    let name = match &**document.state() {
        DocumentState::Mesh(mesh) => format!("mesh {}", mesh.name),
        DocumentState::Tenant(tenant) => format!("tenant {}", tenant.name),
    };
    BackedUpDocument {
        document: document.id(),
        name,
        tenant: document.tenant().map(|tenant| tenant.name.clone()),
        statements: document.graph().len(),
        keys: document.tenant().map(|tenant| tenant.keys.len()),
        ciphertexts,
        missing_ciphertexts: missing.iter().filter(is_of_key).count(),
        block: document.blocks().number(),
        can_continue: document.blocks().number() > 0 && document.blocks().level() >= EVERY_DOCUMENT,
        last_block: document.blocks().last().map(|block| block.proposal),
        time: document.blocks().last().map(|block| block.time),
        same_state,
        outdated: None,
        unrecoverable: document.tenant().map(unrecoverable_roots).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_client::holder::HolderSecret;
    use keymesh_client::system::randomness;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::backup::file::{BackupWriter, Recipient};
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn a_backup_from_a_node_that_was_cut_off_stays_incomplete() {
        let (folder, secret) = (tempfile::tempdir().expect("a folder"), HolderSecret::generate(&mut randomness()));
        let mesh = TestDocument::mesh().document;
        for is_outdated in [false, true] {
            let path = folder.path().join(format!("{is_outdated}.backup"));
            let to = Recipient { name: "ann".into(), key: secret.sealing().public(), hybrid: None };
            let mut backup = BackupWriter::create(&path, &[to]).expect("started");
            let (document, node, digest) = (mesh.id(), key_of("n1").principal(), HEXLOWER.encode(&mesh.shown_digest()));
            let (time, version, expected) = (WallTime(0), String::new(), Vec::new());
            let records = [
                Record::Begin { mesh: document.into(), time, version, level: EVERY_DOCUMENT, expected, unread: None },
                Record::Document { document, node, digest, audit: None, is_outdated },
                Record::Statement { envelope: mesh.graph().entries()[0].statement.bytes().to_vec() },
            ];
            records.into_iter().for_each(|record| backup.add(record).expect("added"));
            backup.finish().expect("finished");
            let mut backup = BackupReader::open(&path, &secret).expect("opened");
            begin(&mut backup).expect("a beginning");
            let read = documents(&mut backup, |_| Ok(())).expect("documents");
            assert_eq!(read[0].is_complete(), !is_outdated);
        }
    }
}
