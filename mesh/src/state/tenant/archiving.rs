//! Decides which objects of a tenant leave memory, and lists the others in the archive, so that a start finds them.
//!
//! Ended machines keep their votes in the archive and are folded when read, so a change of custodians costs nothing for
//! them. A machine leaves memory only when all its votes have ended. A dishonest custodian can therefore keep it there,
//! but cannot give it access.

use std::collections::BTreeSet;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use keymesh_wire::body::Subject;
use keymesh_wire::ids::{KeyId, NodeId};

use super::keys::KeyRow;
use super::retired::Retired;
use super::statement_index::{AffectedObjects, ObjectId, StatementIndex};
use super::{Denial, FoldCache, TenantState};
use crate::archive::{Changes, DocumentArchive, Table};
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};
use crate::state::proposals::quarantined;

/// Objects that a start folds together.
#[derive(Debug)]
pub(in crate::state) struct LiveObjects(AffectedObjects);

/// The number of objects whose statements a start has in memory at a time.
const FOLDED_TOGETHER: usize = 1024;

impl TenantState {
    /// Moves retired objects and the index of statements to the archive, and lists the live objects there. `me` is this
    /// node.
    pub(in crate::state) fn move_to(
        &mut self,
        archive: &DocumentArchive,
        (graph, authority): (&Graph, &Authority<'_>),
        me: &NodeId,
        fold_cache: &mut FoldCache,
        changes: &mut Changes,
    ) {
        self.delete_recalled(changes);
        let erased: Vec<KeyId> = self.destroyed().map(|(id, _)| *id).filter(|id| self.is_erased_by(id, me)).collect();
        erased.into_iter().for_each(|id| self.retire_key(id, changes));
        // The status of a late revocation depends on more than its witnesses.
        let is_settled = |index: Index| authority.blocks().is_final(index) && !authority.is_late(index);
        for denial in self.denials.clone().values() {
            if !self.has_enrolled_subject(denial) && graph.index(&denial.statement).is_some_and(is_settled) {
                self.retire_denial(denial, changes);
            }
        }
        self.retire_tickets(changes);
        self.former_members.move_to(archive, changes);
        self.retired.read_from(archive);
        fold_cache.statement_index.move_to(archive, changes);
        let listed = fold_cache.listed.take().unwrap_or_else(|| Box::new(self.without_any_objects()));
        self.list_changes_since(&listed, changes);
        fold_cache.listed = Some(Box::new(self.only_objects()));
    }

    /// Estimates the number of objects that could retire. `fold_cache` has the state of the last archiving.
    pub(in crate::state) fn ended_objects(&self, fold_cache: &FoldCache) -> usize {
        let Some(listed) = &fold_cache.listed else { return 0 };
        let forgotten = listed.enrolments.len().saturating_sub(self.enrolments.len());
        let erased = self.erasures.len().saturating_sub(listed.erasures.len());
        forgotten.max(self.former_members.in_memory()) + erased.max(self.retired.recalled())
    }

    /// Returns what a checkpoint contains of this state.
    pub(in crate::state) fn checkpoint(&self) -> Retired {
        self.retired.clone()
    }

    /// Folds everything except single objects into an empty state, and reads the keys. Pass all
    /// [`TenantState::live_objects`] to [`TenantState::resume_objects`] next, and then call [`TenantState::finish_resuming`].
    pub(in crate::state) fn resume(
        &mut self,
        checkpoint: Retired,
        archive: &DocumentArchive,
        (graph, authority): (&Graph, &Authority<'_>),
    ) -> FoldCache {
        self.retired = checkpoint;
        self.former_members.archive = Some(archive.clone());
        self.retired.read_from(archive);
        for (id, key) in archive.list::<KeyId, KeyRow>(Table::LiveKeys.all(), None) {
            self.put_key(id, Some(key.into()));
        }
        let mut fold_cache = FoldCache::after(graph.len(), StatementIndex::archived(archive));
        self.update(graph, authority, &BTreeSet::new(), &mut fold_cache);
        self.quarantined = quarantined(graph, authority);
        fold_cache
    }

    /// Returns the objects besides keys that were in memory at the checkpoint, in parts.
    pub(in crate::state) fn live_objects(archive: &DocumentArchive) -> impl Iterator<Item = LiveObjects> + use<> {
        let mut objects = archive.keys::<ObjectId>(Table::LiveObjects.all()).peekable();
        std::iter::from_fn(move || {
            objects.peek()?;
            let mut part = AffectedObjects::default();
            objects.by_ref().take(FOLDED_TOGETHER).for_each(|object| part.insert(object));
            Some(LiveObjects(part))
        })
    }

    /// Folds a part of the live objects.
    pub(in crate::state) fn resume_objects(
        &mut self,
        (graph, authority): (&Graph, &Authority<'_>),
        LiveObjects(objects): LiveObjects,
        fold_cache: &mut FoldCache,
    ) {
        self.update_touched(graph, authority, fold_cache, objects, false);
    }

    /// Records that the archive lists the objects of this state.
    pub(in crate::state) fn finish_resuming(&self, fold_cache: &mut FoldCache) {
        fold_cache.listed = Some(Box::new(self.only_objects()));
    }

    fn has_enrolled_subject(&self, denial: &Denial) -> bool {
        match &denial.subject {
            Subject::Instance(instance) => self.enrolments.contains_key(instance),
            Subject::Agent(agent) => self.enrolments_of(agent).next().is_some(),
            Subject::Fleet(fleet) => self.fleets.contains_key(fleet),
        }
    }

    fn without_any_objects(&self) -> Self {
        Self::empty(self.tenant, self.mesh, String::new(), 0)
    }

    /// Returns a state with only the maps that [`TenantState::list_changes_since`] compares. It shares their memory.
    fn only_objects(&self) -> Self {
        let mut objects = self.without_any_objects();
        (objects.keys, objects.enrolments) = (self.keys.clone(), self.enrolments.clone());
        (objects.denials, objects.approvals) = (self.denials.clone(), self.approvals.clone());
        (objects.histories, objects.header_copies) = (self.histories.clone(), self.header_copies.clone());
        (objects.expiries, objects.erasures) = (self.expiries.clone(), self.erasures.clone());
        objects.indexes.lifted = self.indexes.lifted.clone();
        objects.indexes.undecided = self.indexes.undecided.clone();
        objects
    }

    /// Updates the archive's list of live objects, which is that of the state `before`.
    fn list_changes_since(&self, before: &Self, changes: &mut Changes) {
        for difference in before.keys.diff(&self.keys) {
            match difference {
                DiffItem::Add(id, key) | DiffItem::Update { new: (id, key), .. } => {
                    changes.put(Table::LiveKeys.at(id), &KeyRow::from(&**key));
                }
                DiffItem::Remove(id, _) => changes.delete(Table::LiveKeys.at(id)),
            }
        }
        list(&before.denials, &self.denials, ObjectId::Denial, changes);
        list(&before.enrolments, &self.enrolments, ObjectId::Instance, changes);
        list(&before.approvals, &self.approvals, |of| ObjectId::Approvals(of.into()), changes);
        list(&before.histories, &self.histories, ObjectId::History, changes);
        list(&before.header_copies, &self.header_copies, |of| ObjectId::Header(of.into()), changes);
        list(&before.expiries, &self.expiries, |of| ObjectId::Expiry(of.into()), changes);
        list(&before.erasures, &self.erasures, ObjectId::Erasures, changes);
        list(&before.indexes.undecided, &self.indexes.undecided, ObjectId::Key, changes);
        list(&before.indexes.lifted, &self.indexes.lifted, |(_, id)| ObjectId::Lifts(id), changes);
    }
}

/// Adds the objects that are new in a map to the list of live objects, and removes those that are gone.
fn list<K: Ord + Clone, V: Clone + PartialEq>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    object: impl Fn(K) -> ObjectId,
    changes: &mut Changes,
) {
    for difference in before.diff(after) {
        match difference {
            DiffItem::Add(id, _) => changes.put(Table::LiveObjects.at(&object(id.clone())), &()),
            DiffItem::Remove(id, _) => changes.delete(Table::LiveObjects.at(&object(id.clone()))),
            DiffItem::Update { .. } => {}
        }
    }
}
