//! A node's disk: it contains exactly what batches wrote, unless a fault is injected.
//!
//! It models the guarantees of the node's disk for each part of a batch, in the order in which the node writes them:
//!
//! - **Shares** come first, and each is durable on its own. A rewrite goes to the unused half of the slot, so a power
//!   failure leaves either the old or the new share.
//! - **Ciphertexts** follow, one file each. A torn one is an incomplete file that the next start removes.
//! - **Statements** of a batch are then written in one atomic commit of the store. The next start detects a torn commit
//!   and returns to the previous one, which is safe because the torn one was never acknowledged. A torn batch
//!   ([`Reach::Torn`]) therefore leaves shares and some ciphertexts, but no statements.
//! - **Erasures** and **audit records** come last, after the commit. [`Reach::Committed`] is a power failure in
//!   between.
//!
//! Opening the audit log cuts off an incomplete last record, because nothing in it was acknowledged.
//!
//! **Bit rot** is always detected, because everything has a checksum. The simulated node then reacts like the real one.
//! With a damaged store or audit log, it refuses to start until an operator moves the file away ([`Disk::new_store`],
//! [`Disk::new_audit`]). It erases a damaged ciphertext with a warning and fetches it from peers. It warns about a
//! damaged share and uses the others. If only the store is restored from an older copy, the node refuses to start, too,
//! because the number of the last commit is stored separately. Restoring a **backup of the whole disk**
//! ([`Disk::clone`]) cannot be detected locally; see [`World::restore_backup`](crate::world::World::restore_backup).
//!
//! A **full disk** accepts neither batches nor records. A node exits if a batch fails, and releases no key if a record
//! fails.
//!
//! Not simulated: devices that falsely report a completed sync (no guarantee is possible on them), encryption at rest,
//! and the file layout. The node's own tests cut the power at every write of the real store, slots and log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_mesh::archive::Archive;
use keymesh_mesh::cold_store::ColdStore;
use keymesh_mesh::custody::slot::Slot;
use keymesh_mesh::release::Recorded;
use keymesh_mesh::replica::{Stored, Write};
use keymesh_mesh::state::authority::ChainLink;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};
use keymesh_wire::secret::SecretBytes;
use rand_core::Rng;

use crate::cold_store::MemoryColdStore;
use crate::draw;

/// The part of a batch that reaches the disk before the power fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Nothing,
    /// The shares, which are written before the rest.
    SharesOnly,
    /// Shares and every second ciphertext. The commit of the statements is torn and rolled back.
    Torn,
    /// Everything up to and including the commit, but no erasures or audit records.
    Committed,
    /// The whole batch.
    Everything,
}

impl Reach {
    pub const ALL: [Self; 5] = [Self::Nothing, Self::SharesOnly, Self::Torn, Self::Committed, Self::Everything];
}

/// The part of a disk in which a bit flips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rot {
    /// A statement, which damages the whole store.
    Statement,
    Blob,
    Share,
    /// The share in one slot.
    Slot(Slot),
    Audit,
}

/// The reason why a disk rejects an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DiskFault {
    /// The store's checksum is wrong.
    #[error("the store is damaged; move it away and start again")]
    Store,
    /// The audit log's checksum is wrong.
    #[error("the audit log is damaged; keep it as evidence and begin a new one")]
    Audit,
    #[error("no space left; free some room")]
    Full,
}

/// One disk.
#[derive(Debug, Clone)]
pub struct Disk {
    statements: BTreeMap<StatementId, (DocumentId, Vec<u8>)>,
    blobs: MemoryColdStore,
    shares: BTreeMap<String, Vec<u8>>,
    audit: Vec<AuditRecord>,
    /// The first block of the mesh, if an operator authenticated it.
    first_block: Option<StatementId>,
    torn: bool,
    rot: Damage,
    full: bool,
    pace: (u64, u64),
}

/// Parts whose checksums are wrong.
#[derive(Debug, Clone, Default)]
struct Damage {
    /// The original bytes of damaged statements.
    statements: BTreeMap<StatementId, Vec<u8>>,
    audit: bool,
    blobs: BTreeSet<(DocumentId, BlobHash)>,
    shares: BTreeSet<String>,
}

/// The contents of a disk and warnings, as found by a starting node.
#[derive(Debug)]
pub struct Found {
    /// The data from which its core is restored.
    pub stored: Stored,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            statements: BTreeMap::new(),
            blobs: MemoryColdStore::default(),
            shares: BTreeMap::new(),
            audit: Vec::new(),
            first_block: None,
            torn: false,
            rot: Damage::default(),
            full: false,
            pace: Self::QUICK,
        }
    }
}

impl Disk {
    /// Duration of a write on a healthy disk, in milliseconds.
    pub const QUICK: (u64, u64) = (0, 2);

    /// Creates a disk that contains a document.
    pub fn with(document: DocumentId, statements: impl IntoIterator<Item = (StatementId, Vec<u8>)>) -> Self {
        let statements = statements.into_iter().map(|(id, bytes)| (id, (document, bytes))).collect();
        Self { statements, ..Self::default() }
    }

    // ---- writing ----

    /// Writes a batch up to `reach`.
    ///
    /// # Errors
    /// [`DiskFault::Full`]; nothing was written.
    pub fn write(&mut self, writes: Vec<Write>, reach: Reach) -> Result<(), DiskFault> {
        if self.full && !writes.is_empty() {
            return Err(DiskFault::Full);
        }
        let mut blobs = 0;
        for write in writes {
            match write {
                Write::Share { slot, share } => {
                    if reach != Reach::Nothing {
                        self.rot.shares.remove(&slot);
                        self.shares.insert(slot, share.expose_secret().to_vec());
                    }
                }
                // Slots are rewritten in place, so erasures of shares reach the disk as early as shares.
                Write::EraseShare { slot } => {
                    if reach != Reach::Nothing {
                        self.shares.remove(&slot);
                        self.rot.shares.remove(&slot);
                    }
                }
                Write::Blob { document, hash, bytes } => {
                    let whole = match reach {
                        Reach::Nothing | Reach::SharesOnly => false,
                        Reach::Torn => blobs % 2 == 0,
                        Reach::Committed | Reach::Everything => true,
                    };
                    blobs += 1;
                    if whole {
                        self.rot.blobs.remove(&(document, hash));
                        self.blobs.lock().insert((document, hash), bytes);
                    }
                }
                Write::Statement { document, id, bytes } => {
                    if matches!(reach, Reach::Committed | Reach::Everything) {
                        self.blobs.statements().insert((document, id), bytes.clone());
                        self.statements.insert(id, (document, bytes));
                    }
                }
                Write::EraseStatement { document, id } => {
                    if matches!(reach, Reach::Committed | Reach::Everything) {
                        self.blobs.statements().remove(&(document, id));
                        self.statements.remove(&id);
                    }
                }
                Write::EraseBlob { document, hash } => {
                    if reach == Reach::Everything {
                        self.blobs.lock().remove(&(document, hash));
                    }
                }
                Write::Audit(record) => {
                    if reach == Reach::Everything {
                        self.audit.push(*record);
                    }
                }
                Write::FirstBlock(block) => {
                    if matches!(reach, Reach::Committed | Reach::Everything) {
                        self.first_block = Some(block);
                    }
                }
                Write::ChainLink { document, link } => {
                    if matches!(reach, Reach::Committed | Reach::Everything) {
                        self.blobs.links().insert((document, link.after), link.next);
                    }
                }
            }
        }
        Ok(())
    }

    /// Appends to the audit log. The returned evidence proves that the record is durable.
    ///
    /// # Errors
    /// [`DiskFault::Full`]; nothing was written.
    pub fn record(&mut self, record: AuditRecord) -> Result<Recorded, DiskFault> {
        if self.full {
            return Err(DiskFault::Full);
        }
        let recorded = Recorded::durable(&record, self.audit.len() as u64 + 1);
        self.audit.push(record);
        Ok(recorded)
    }

    /// Simulates a power failure during the write of a record, which leaves a part of it.
    pub(crate) fn tear_record(&mut self) {
        self.torn = true;
    }

    /// Draws the duration of the next write, in milliseconds.
    pub fn delay(&self, rng: &mut impl Rng) -> u64 {
        draw::between(rng, self.pace.0, self.pace.1)
    }

    /// Sets the minimum and maximum duration of writes, in milliseconds.
    pub(crate) fn set_pace(&mut self, pace: (u64, u64)) {
        self.pace = pace;
    }

    /// Fills the disk or frees space.
    pub(crate) fn set_full(&mut self, full: bool) {
        self.full = full;
    }

    // ---- starting ----

    /// Returns what a node finds when it starts, after the repairs that the node makes automatically.
    ///
    /// # Errors
    /// Returns the [`DiskFault`] that an operator must fix first. A full disk is one, because each start writes an
    /// audit record.
    pub fn open(&mut self) -> Result<Found, DiskFault> {
        if let Some(fault) = self.fault() {
            return Err(fault);
        }
        let mut warnings = Vec::new();
        if std::mem::take(&mut self.torn) {
            warnings.push("an unfinished record was cut off; nothing in it had been acknowledged".to_owned());
        }
        for place in std::mem::take(&mut self.rot.blobs) {
            self.blobs.lock().remove(&place);
            warnings
                .push(format!("the ciphertext {:?} was damaged and is erased; it will be fetched from peers", place.1));
        }
        warnings.extend(self.rot.shares.iter().map(|slot| format!("the share in {slot} is damaged")));
        Ok(Found { stored: self.stored(), warnings })
    }

    /// Returns the fault that an operator must fix before a node can start from this disk.
    pub(crate) fn fault(&self) -> Option<DiskFault> {
        if !self.rot.statements.is_empty() {
            Some(DiskFault::Store)
        } else if self.rot.audit {
            Some(DiskFault::Audit)
        } else {
            self.full.then_some(DiskFault::Full)
        }
    }

    /// Returns the data that a running core uses itself. It archives as soon as `batch_size` statements are final.
    pub fn cold_store(&self, batch_size: usize) -> (Arc<dyn ColdStore>, Arc<dyn Archive>) {
        // Damage to statements is detected at the next start.
        let statements = self.statements.iter().map(|(id, (document, bytes))| ((*document, *id), bytes.clone()));
        *self.blobs.statements() = statements.collect();
        self.blobs.for_core(batch_size)
    }

    /// Returns true if the archive has rows of a document.
    pub(crate) fn has_archive_of(&self, document: &DocumentId) -> bool {
        self.blobs.rows().contains_key(document)
    }

    /// Deletes the archive, as a node does with a damaged one.
    pub(crate) fn delete_archive(&mut self) {
        self.blobs.rows().clear();
    }

    /// Returns everything that is undamaged.
    pub fn stored(&self) -> Stored {
        Stored {
            statements: self.statements.values().map(|(_, bytes)| bytes.clone()).collect(),
            blobs: self
                .blobs
                .lock()
                .iter()
                .map(|((document, hash), bytes)| (*document, *hash, bytes.to_vec()))
                .collect(),
            shares: self
                .shares
                .iter()
                .filter(|(slot, _)| self.has_share(slot))
                .map(|(slot, share)| (slot.clone(), SecretBytes::from_vec(share.clone())))
                .collect(),
            first_block: self.first_block,
            chain: self
                .blobs
                .links()
                .iter()
                .map(|((document, after), next)| (*document, ChainLink { after: *after, next: *next }))
                .collect(),
        }
    }

    // ---- faults and their remedies ----

    /// Flips a bit in a random object of this kind. Returns a description, or `None` if there is no such object.
    pub fn rot(&mut self, what: Rot, rng: &mut impl Rng) -> Option<String> {
        let flip = |bytes: &mut [u8], rng: &mut _| {
            let bit = draw::place(rng, bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
        };
        match what {
            Rot::Statement => {
                let place = (!self.statements.is_empty()).then(|| draw::place(rng, self.statements.len()))?;
                let (id, (_, bytes)) = self.statements.iter_mut().nth(place)?;
                self.rot.statements.entry(*id).or_insert_with(|| bytes.clone());
                flip(bytes, rng);
                Some(format!("a bit of {id}"))
            }
            Rot::Blob => {
                let mut blobs = self.blobs.lock();
                let place = (!blobs.is_empty()).then(|| draw::place(rng, blobs.len()))?;
                let (name, bytes) = blobs.iter_mut().nth(place)?;
                let mut flipped = bytes.to_vec();
                flip(&mut flipped, rng);
                *bytes = flipped.into();
                self.rot.blobs.insert(*name);
                Some(format!("a bit of the ciphertext {:?}", name.1))
            }
            Rot::Share => {
                let place = (!self.shares.is_empty()).then(|| draw::place(rng, self.shares.len()))?;
                let (slot, bytes) = self.shares.iter_mut().nth(place)?;
                flip(bytes, rng);
                self.rot.shares.insert(slot.clone());
                Some(format!("a bit of the share in {slot}"))
            }
            Rot::Slot(slot) => {
                let slot = slot.to_string();
                flip(self.shares.get_mut(&slot)?, rng);
                self.rot.shares.insert(slot.clone());
                Some(format!("a bit of the share in {slot}"))
            }
            Rot::Audit => {
                self.rot.audit = !self.audit.is_empty();
                self.rot.audit.then(|| "a bit of the audit log".to_owned())
            }
        }
    }

    /// Makes a random ciphertext unreadable. Returns `None` if there is none.
    pub fn lose_ciphertext(&mut self, rng: &mut impl Rng) -> Option<(DocumentId, BlobHash)> {
        let mut blobs = self.blobs.lock();
        let place = (!blobs.is_empty()).then(|| draw::place(rng, blobs.len()))?;
        let lost = *blobs.keys().nth(place)?;
        blobs.remove(&lost);
        Some(lost)
    }

    /// Moves the store away, as an operator does with a damaged one. This leaves the mesh document, which has a copy
    /// next to the store, ciphertexts, shares and the audit log. The rest comes back from peers.
    ///
    /// The copy is a separate file, so damage to the store does not affect it.
    pub(crate) fn new_store(&mut self, mesh: DocumentId) {
        for (id, whole) in std::mem::take(&mut self.rot.statements) {
            if let Some((_, bytes)) = self.statements.get_mut(&id) {
                *bytes = whole;
            }
        }
        self.statements.retain(|_, (document, _)| *document == mesh);
        self.blobs.links().clear();
    }

    /// Removes everything that belongs to a single node: shares, ciphertexts, and the audit log.
    pub(crate) fn forget_own(&mut self) {
        *self = Self { statements: std::mem::take(&mut self.statements), ..Self::default() };
    }

    /// Moves the audit log away. Peers notice that the new one is shorter.
    pub(crate) fn new_audit(&mut self) {
        self.audit.clear();
        self.torn = false;
        self.rot.audit = false;
    }

    // ---- inspection ----

    /// Returns true if the disk contains no statements.
    pub fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }

    pub fn has(&self, id: &StatementId) -> bool {
        self.statements.contains_key(id)
    }

    /// Returns the first block of the mesh, if an operator authenticated it.
    pub(crate) fn first_block(&self) -> Option<StatementId> {
        self.first_block
    }

    /// Returns the ids of all statements.
    pub fn ids(&self) -> impl Iterator<Item = StatementId> {
        self.statements.keys().copied()
    }

    /// Returns the envelopes of all statements.
    pub fn statements(&self) -> impl Iterator<Item = &[u8]> {
        self.statements.values().map(|(_, bytes)| bytes.as_slice())
    }

    /// Returns true if a slot contains an undamaged share.
    pub fn has_share(&self, slot: &str) -> bool {
        self.shares.contains_key(slot) && !self.rot.shares.contains(slot)
    }

    /// Returns the slots that contain a share, damaged or not.
    pub fn slots(&self) -> impl Iterator<Item = &str> {
        self.shares.keys().map(String::as_str)
    }

    /// Returns the slots that contain an undamaged share.
    pub(crate) fn whole_slots(&self) -> impl Iterator<Item = &str> {
        self.slots().filter(|slot| self.has_share(slot))
    }

    /// Returns true if the disk contains any share.
    pub fn holds_a_share(&self) -> bool {
        !self.shares.is_empty()
    }

    pub fn audit(&self) -> &[AuditRecord] {
        &self.audit
    }

    /// Returns true if these bytes are anywhere on the disk outside of share slots.
    pub fn contains(&self, needle: &[u8]) -> bool {
        let found = |hay: &[u8]| hay.windows(needle.len()).any(|window| window == needle);
        let is_archived = self.blobs.rows().values().flat_map(BTreeMap::values).any(|row| found(row));
        is_archived || self.statements().any(found) || self.blobs.lock().values().any(|bytes| found(bytes))
    }
}

#[cfg(test)]
#[path = "disk_tests.rs"]
mod tests;
