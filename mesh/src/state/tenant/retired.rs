//! The objects of a tenant that are only in the archive, and the functions that find an object wherever it is.
//!
//! A node *retires* what no release needs: used tickets, revocations of machines that are not enrolled, and destroyed keys
//! that it has erased. They still belong to the state and its digests, but are not in the maps of [`TenantState`]. Before a
//! fold changes such an object, it *recalls* it into its map.
//!
//! Views read the archive while the core changes it, so a view can see a later form of a retired object. This permits no
//! release, because in that view, the machine is not enrolled and the key is destroyed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdSet;
use itertools::Itertools;
use keymesh_wire::body::Subject;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, NodeId, Nonce, StatementId};
use keymesh_wire::time::WallTime;
use minicbor::Encode;

use super::denials::{DenialHolders, status};
use super::indexes::name_hash;
use super::keys::KeyRow;
use super::statement_index::ObjectId;
use super::{Denial, Key, TenantState, TicketUsers};
use crate::archive::{Changes, DocumentArchive, Readable, RowKey, Table, record};
use crate::mutant::{self, Mutant};
use crate::state::fingerprint::{Sum, Summand};

/// The nodes that erased a key, with the times of their confirmations.
type ErasedBy = BTreeMap<NodeId, WallTime>;

/// The custodians who should store revocations, for each live root; `None` until the first fold after a start.
pub(crate) type AllDenialHolders = Option<Arc<Vec<Vec<DenialHolders>>>>;

/// What a tenant's state knows about its retired objects.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::state) struct Retired {
    archive: Option<DocumentArchive>,
    /// The objects that were recalled since the last archiving. Their rows do not count.
    recalled: OrdSet<ObjectId>,
    holders: AllDenialHolders,
    /// The number of revocations with each set of witnesses. There are few such sets.
    witnesses: BTreeMap<BTreeSet<NodeId>, usize>,
    /// The number of erased keys in each keyring.
    keys: BTreeMap<KeyringId, usize>,
    sum_of_denials: Sum,
    sum_of_others: Sum,
}

record!(Retired { witnesses, keys, sum_of_denials, sum_of_others } without { archive, recalled, holders });

impl Retired {
    /// Reads rows from here. Those of recalled objects must have been replaced or deleted.
    pub(super) fn read_from(&mut self, archive: &DocumentArchive) {
        (self.archive, self.recalled) = (Some(archive.clone()), OrdSet::new());
    }

    /// Returns the keys alone, for those who may not read the revocations of all machines.
    pub(super) fn only_keys(&self) -> Self {
        Self { witnesses: BTreeMap::new(), ..self.clone() }
    }

    /// Returns the number of objects that were recalled since the last archiving.
    pub(super) fn recalled(&self) -> usize {
        self.recalled.len()
    }

    /// Sets the custodians who should store revocations. Reads all of these again if that changes their status.
    pub(super) fn set_holders(&mut self, holders: &[Vec<DenialHolders>]) {
        if self.holders.as_deref().is_some_and(|known| known == holders) {
            return;
        }
        let Some(before) = self.holders.replace(Arc::new(holders.to_vec())) else { return };
        if self.witnesses.keys().any(|witnesses| status(&before, witnesses) != status(holders, witnesses)) {
            let mut sum = Sum::default();
            self.denials(None).for_each(|denial| sum.add(Sum::of(Summand::Denial, &denial.statement, &denial)));
            self.sum_of_denials = sum;
        }
    }

    fn has_denials(&self) -> bool {
        !self.witnesses.is_empty()
    }

    fn holders(&self) -> &[Vec<DenialHolders>] {
        self.holders.as_deref().map_or(&[], Vec::as_slice)
    }

    fn row<V: Readable>(&self, object: &ObjectId, key: RowKey) -> Option<V> {
        let is_forgotten = mutant::is(Mutant::RetiredObjectForgotten);
        self.archive.as_ref().filter(|_| !self.recalled.contains(object) && !is_forgotten)?.get(key)
    }

    /// Returns the rows of a table from the id `from` on. `object` is the kind of the ids.
    fn rows<K: Readable + Encode<()> + Copy, V: Readable>(
        &self,
        table: Table,
        from: Option<K>,
        object: fn(K) -> ObjectId,
    ) -> impl Iterator<Item = (K, V)> {
        let rows = self.archive.as_ref().map(|archive| archive.list(table.all(), from.as_ref()));
        rows.into_iter().flatten().filter(move |(id, _)| !self.recalled.contains(&object(*id)))
    }

    fn denial(&self, id: &StatementId) -> Option<Denial> {
        let row = self.has_denials().then(|| self.row(&ObjectId::Denial(*id), Table::Denials.at(id)));
        row.flatten().map(|denial: Denial| denial.held_by(self.holders()))
    }

    fn denials(&self, from: Option<StatementId>) -> impl Iterator<Item = Denial> {
        let rows = self.has_denials().then(|| self.rows(Table::Denials, from, ObjectId::Denial));
        rows.into_iter().flatten().map(|(_, denial): (_, Denial)| denial.held_by(self.holders()))
    }

    fn denials_of(&self, subject: &Subject) -> impl Iterator<Item = StatementId> {
        let archive = self.archive.as_ref().filter(|_| self.has_denials());
        let ids = archive.map(|archive| archive.keys(Table::Subjects.at(subject))).into_iter().flatten();
        ids.filter(|id| !self.recalled.contains(&ObjectId::Denial(*id)))
    }

    fn key(&self, id: &KeyId) -> Option<(Key, ErasedBy)> {
        let row = (!self.keys.is_empty()).then(|| self.row(&ObjectId::Key(*id), Table::ErasedKeys.at(id)));
        row.flatten().map(|(key, erased_by): (KeyRow, _)| (key.into(), erased_by))
    }

    fn keys(&self, from: Option<KeyId>) -> impl Iterator<Item = (KeyId, Arc<Key>)> {
        let rows = self.rows(Table::ErasedKeys, from, ObjectId::Key);
        rows.map(|(id, (key, _)): (_, (KeyRow, ErasedBy))| (id, Arc::new(key.into())))
    }

    fn ticket(&self, ticket: &Nonce) -> Option<TicketUsers> {
        self.row(&ObjectId::Ticket(*ticket), Table::Tickets.at(ticket))
    }
}

/// Finds objects in memory or in the archive. Code that runs on nodes uses these functions instead of the maps, unless it
/// needs only live objects.
impl TenantState {
    /// Returns a key, even an erased one.
    pub fn key(&self, id: &KeyId) -> Option<Arc<Key>> {
        self.keys.get(id).cloned().or_else(|| self.retired.key(id).map(|(key, _)| Arc::new(key)))
    }

    /// Returns all keys from this id on, even erased ones, in order.
    pub fn keys_from(&self, start: Bound<KeyId>) -> impl Iterator<Item = (KeyId, Arc<Key>)> {
        let retired = self.retired.keys(first_of(start)).filter(move |(id, _)| start != Bound::Excluded(*id));
        let live = self.keys.range((start, Bound::Unbounded)).map(|(id, key)| (*id, key.clone()));
        live.merge_by(retired, |one, other| one.0 <= other.0).dedup_by(|one, other| one.0 == other.0)
    }

    /// Returns the nodes that confirmed that they erased a key, with the times of their first confirmations.
    pub fn erased_by(&self, id: &KeyId) -> BTreeMap<NodeId, WallTime> {
        match self.keys.contains_key(id) {
            true => self.erasures.get(id).map(|erased| (**erased).clone()).unwrap_or_default(),
            false => self.retired.key(id).map(|(_, erased_by)| erased_by).unwrap_or_default(),
        }
    }

    /// Returns the number of keys in each keyring that are not in [`TenantState::keys`], because this node has erased them.
    pub fn retired_keys(&self) -> &BTreeMap<KeyringId, usize> {
        &self.retired.keys
    }

    /// Returns the ids of the retired keys, in order.
    pub(super) fn retired_key_ids(&self) -> impl Iterator<Item = KeyId> {
        self.retired.keys(None).map(|(id, _)| id)
    }

    /// Returns candidates for the retired keys with this name in this keyring.
    pub(super) fn retired_keys_named(&self, keyring: KeyringId, name: &str) -> Vec<KeyId> {
        let archive = self.retired.archive.as_ref().filter(|_| self.retired.keys.contains_key(&keyring));
        archive.map(|archive| archive.keys(name_row(keyring, name)).collect()).unwrap_or_default()
    }

    /// Returns true if a ciphertext belongs to a retired key.
    pub(crate) fn is_of_retired_key(&self, hash: &BlobHash) -> bool {
        let archive = self.retired.archive.iter().filter(|_| !self.retired.keys.is_empty());
        let mut keys = archive.flat_map(|archive| archive.keys(Table::ErasedCiphertexts.at(hash)));
        keys.any(|id| self.retired.key(&id).is_some())
    }

    /// Returns a revocation.
    pub fn denial(&self, id: &StatementId) -> Option<Arc<Denial>> {
        self.denials.get(id).cloned().or_else(|| self.retired.denial(id).map(Arc::new))
    }

    /// Returns all revocations from this id on, in order.
    pub fn denials_from(&self, start: Bound<StatementId>) -> impl Iterator<Item = Arc<Denial>> {
        let live = self.denials.range((start, Bound::Unbounded)).map(|(_, denial)| denial.clone());
        let all = live.merge_by(self.retired_denials(start), |one, other| one.statement <= other.statement);
        all.dedup_by(|one, other| one.statement == other.statement)
    }

    /// Returns the revocations from this id on that are not in [`TenantState::denials`], in order.
    pub(crate) fn retired_denials(&self, start: Bound<StatementId>) -> impl Iterator<Item = Arc<Denial>> {
        let retired = self.retired.denials(first_of(start));
        retired.filter(move |denial| start != Bound::Excluded(denial.statement)).map(Arc::new)
    }

    /// Returns the revocations of an agent's key or an instance, in no particular order.
    pub(super) fn denials_of(&self, subject: &Subject) -> impl Iterator<Item = StatementId> {
        self.indexes.denials_of(subject).copied().chain(self.retired.denials_of(subject))
    }

    /// Returns the number of retired revocations that are not effective, and the custodians that have not stored them.
    pub fn pending_retired_denials(&self) -> (usize, BTreeSet<NodeId>) {
        let (mut pending, mut all_missing) = (0, BTreeSet::new());
        for (witnesses, count) in &self.retired.witnesses {
            if let (false, missing) = status(self.retired.holders(), witnesses) {
                pending += count;
                all_missing.extend(missing);
            }
        }
        (pending, all_missing)
    }

    /// Returns true if a custodian has not stated for some retired revocation that it stores it.
    pub(crate) fn lacks_retired_witnesses_of(&self, custodian: &NodeId) -> bool {
        self.retired.witnesses.keys().any(|witnesses| !witnesses.contains(custodian))
    }

    /// Returns true if a custodian has stated for all revocations that it stores them.
    pub fn is_witnessed_by(&self, custodian: &NodeId) -> bool {
        !self.lacks_retired_witnesses_of(custodian)
            && self.denials.values().all(|denial| denial.witnesses.contains(custodian))
    }

    /// Returns the custodians who should store revocations.
    pub(crate) fn denial_holders(&self) -> AllDenialHolders {
        self.retired.holders.clone()
    }

    /// Returns true if some revocations or keys are only in the archive.
    pub(crate) fn has_retired_objects(&self) -> bool {
        self.retired.has_denials() || !self.retired.keys.is_empty()
    }

    /// Returns the instances that used a launch ticket, with the custodians who voted for them.
    pub(super) fn ticket(&self, ticket: &Nonce) -> Option<Arc<TicketUsers>> {
        self.tickets.get(ticket).cloned().or_else(|| self.retired.ticket(ticket).map(Arc::new))
    }

    /// Returns the sum of the hashes of all retired objects.
    pub(in crate::state) fn archived_sum(&self) -> Sum {
        let mut sum = self.retired.sum_of_denials;
        sum.add(self.retired.sum_of_others);
        sum
    }

    /// Returns the state with all objects in its maps, as a node without an archive has it. Reads all of them.
    pub fn whole(&self) -> Self {
        let (mut whole, retired) = (self.clone(), &self.retired);
        retired.keys(None).for_each(|(id, _)| whole.recall_key(id));
        retired.denials(None).for_each(|denial| whole.recall_denial(denial.statement));
        let tickets = retired.rows::<_, TicketUsers>(Table::Tickets, None, ObjectId::Ticket);
        tickets.for_each(|(ticket, _)| whole.recall_ticket(ticket));
        whole.retired = Retired { holders: retired.holders.clone(), ..Retired::default() };
        whole
    }
}

/// Moves objects between the maps and the archive.
impl TenantState {
    /// Moves a key into its map if it is retired.
    pub(super) fn recall_key(&mut self, id: KeyId) {
        let Some((key, erased_by)) = (!self.keys.contains_key(&id)).then(|| self.retired.key(&id)).flatten() else {
            return;
        };
        self.retired.recalled.insert(ObjectId::Key(id));
        self.retired.sum_of_others.subtract(sum_of_key(&id, &key, &erased_by));
        take_one(&mut self.retired.keys, &key.keyring);
        self.put_key(id, Some(key));
        self.erasures.insert(id, Arc::new(erased_by));
    }

    /// Moves a revocation into its map if it is retired.
    pub(super) fn recall_denial(&mut self, id: StatementId) {
        let Some(denial) = (!self.denials.contains_key(&id)).then(|| self.retired.denial(&id)).flatten() else {
            return;
        };
        self.retired.recalled.insert(ObjectId::Denial(id));
        self.retired.sum_of_denials.subtract(Sum::of(Summand::Denial, &id, &denial));
        take_one(&mut self.retired.witnesses, &denial.witnesses);
        self.put_denial(id, Some(denial));
    }

    /// Moves the retired revocations of a subject into their map.
    pub(super) fn recall_denials_of(&mut self, subject: &Subject) {
        let ids: Vec<StatementId> = self.retired.denials_of(subject).collect();
        ids.into_iter().for_each(|id| self.recall_denial(id));
    }

    /// Moves a ticket into its map if it is retired.
    pub(super) fn recall_ticket(&mut self, ticket: Nonce) {
        let Some(users) = (!self.tickets.contains_key(&ticket)).then(|| self.retired.ticket(&ticket)).flatten() else {
            return;
        };
        self.retired.recalled.insert(ObjectId::Ticket(ticket));
        self.retired.sum_of_others.subtract(Sum::of(Summand::Ticket, &ticket, &users));
        self.tickets.insert(ticket, Arc::new(users));
    }

    /// Deletes the rows of recalled objects. Call this before objects are retired again.
    pub(super) fn delete_recalled(&self, changes: &mut Changes) {
        let Some(archive) = &self.retired.archive else { return };
        for object in &self.retired.recalled {
            match object {
                ObjectId::Key(id) => {
                    let (key, _): (KeyRow, ErasedBy) = archive.require(Table::ErasedKeys.at(id));
                    references_to_key(id, &key.into()).into_iter().for_each(|row| changes.delete(row));
                    changes.delete(Table::ErasedKeys.at(id));
                }
                ObjectId::Denial(id) => {
                    let denial: Denial = archive.require(Table::Denials.at(id));
                    changes.delete(Table::Subjects.at(&denial.subject).and(id));
                    changes.delete(Table::Denials.at(id));
                }
                ObjectId::Ticket(ticket) => changes.delete(Table::Tickets.at(ticket)),
                other => unreachable!("{other:?} is never retired"),
            }
        }
    }

    /// Moves a destroyed key to the archive, with the confirmations of its erasure.
    pub(super) fn retire_key(&mut self, id: KeyId, changes: &mut Changes) {
        let (Some(key), Some(erased_by)) = (self.keys.get(&id).cloned(), self.erasures.remove(&id)) else { return };
        self.put_key(id, None);
        self.retired.sum_of_others.add(sum_of_key(&id, &key, &erased_by));
        *self.retired.keys.entry(key.keyring).or_default() += 1;
        references_to_key(&id, &key).into_iter().for_each(|row| changes.put(row, &()));
        changes.put(Table::ErasedKeys.at(&id), &(KeyRow::from(&*key), &*erased_by));
    }

    /// Moves a revocation to the archive.
    pub(super) fn retire_denial(&mut self, denial: &Denial, changes: &mut Changes) {
        let id = denial.statement;
        self.put_denial(id, None);
        self.retired.sum_of_denials.add(Sum::of(Summand::Denial, &id, denial));
        *self.retired.witnesses.entry(denial.witnesses.clone()).or_default() += 1;
        changes.put(Table::Subjects.at(&denial.subject).and(&id), &());
        changes.put(Table::Denials.at(&id), denial);
    }

    /// Moves all tickets to the archive.
    pub(super) fn retire_tickets(&mut self, changes: &mut Changes) {
        for (ticket, users) in std::mem::take(&mut self.tickets) {
            self.retired.sum_of_others.add(Sum::of(Summand::Ticket, &ticket, &users));
            changes.put(Table::Tickets.at(&ticket), &*users);
        }
    }
}

fn first_of<K>(start: Bound<K>) -> Option<K> {
    match start {
        Bound::Included(first) | Bound::Excluded(first) => Some(first),
        Bound::Unbounded => None,
    }
}

fn sum_of_key(id: &KeyId, key: &Key, erased_by: &ErasedBy) -> Sum {
    let mut sum = Sum::of(Summand::Key, id, key);
    sum.add(Sum::of(Summand::Erasure, id, erased_by));
    sum
}

fn name_row(keyring: KeyringId, name: &str) -> RowKey {
    Table::ErasedNames.at(&u64::from_be_bytes(name_hash(keyring, name)))
}

/// Returns the rows by which a retired key is found from its names and ciphertexts.
fn references_to_key(id: &KeyId, key: &Key) -> Vec<RowKey> {
    let names = key.names.iter().map(|name| name_row(key.keyring, name));
    let ciphertexts = key.ciphertexts().map(|hash| Table::ErasedCiphertexts.at(&hash));
    names.chain(ciphertexts).map(|prefix| prefix.and(id)).collect()
}

fn take_one<K: Ord>(counts: &mut BTreeMap<K, usize>, of: &K) {
    match counts.get_mut(of) {
        Some(count @ 2..) => *count -= 1,
        Some(_) | None => drop(counts.remove(of)),
    }
}
