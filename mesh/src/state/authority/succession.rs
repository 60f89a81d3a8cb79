//! Which roots replaced others, and which are retired.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, RootReplacement, RootRetirement};
use keymesh_wire::ids::RootId;
use keymesh_wire::time::WallTime;

use super::{Authority, DESTROY_DELAY, Rule, Viewpoint};
use crate::state::graph::Index;

/// The roots that others replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Succession {
    /// For each replaced root, the one that replaced it. There are no cycles: a root that replaces another one is in use
    /// again, whatever replaced it before.
    replaced_by: BTreeMap<RootId, RootId>,
    retired: BTreeMap<RootId, Retirement>,
    /// The first retirement of the whole tenant, which retires every root.
    end: Option<Retirement>,
    /// The value of `replaced_by` after each block that changed it.
    history: BTreeMap<u32, BTreeMap<RootId, RootId>>,
}

/// The admins' decisions to retire a root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Retirement {
    /// True if older versions of keys end with the root.
    ends_versions: bool,
    /// The earliest time of its erasure, which follows from the block of the last decision.
    erase_after: Option<WallTime>,
}

impl Succession {
    /// Returns the root that replaced this one.
    pub fn replaced_by(&self, root: &RootId) -> Option<RootId> {
        self.replaced_by.get(root).copied()
    }

    /// Returns the roots that have protected a keyring, in order, each with the block after which it did. Later decisions only
    /// add entries, even if they return to an earlier root.
    pub(in crate::state) fn roots_after(&self, first: RootId) -> Vec<(u32, RootId)> {
        let later = self.history.iter().flat_map(|(block, replaced_by)| {
            std::iter::successors(Some(first), |root| replaced_by.get(root).copied()).map(|root| (*block, root))
        });
        [(0, first)].into_iter().chain(later).collect()
    }

    /// Returns true if the admins retired a root.
    pub fn is_retired(&self, root: &RootId) -> bool {
        self.retired.contains_key(root) || self.is_tenant_retired()
    }

    pub fn is_tenant_retired(&self) -> bool {
        self.end.is_some()
    }

    /// Returns true if older versions of keys in quorum keyrings end with a retired root.
    pub fn ends_versions(&self, root: &RootId) -> bool {
        self.retired.get(root).is_some_and(|retirement| retirement.ends_versions)
    }

    /// Returns the earliest time at which custodians erase a retired root.
    pub(crate) fn erase_after(&self, root: &RootId) -> Option<WallTime> {
        self.retired.get(root).or(self.end.as_ref())?.erase_after
    }

    /// Applies a decision. Its custodians may have erased their shares of a retired root, so it replaces no other one.
    fn replace(&mut self, new: &RootReplacement, block: Option<u32>) {
        if new.root != new.by && !self.is_retired(&new.by) {
            self.replaced_by.remove(&new.by);
            self.replaced_by.insert(new.root, new.by);
            self.history.insert(block.unwrap_or_default(), self.replaced_by.clone());
        }
    }

    /// Applies a decision. Only a root that another one replaced can be retired, so one is always left.
    fn retire(&mut self, new: &RootRetirement, erase_after: Option<WallTime>) {
        if self.replaced_by.contains_key(&new.root) {
            let retirement = self.retired.entry(new.root).or_default();
            retirement.ends_versions |= new.ends_versions;
            retirement.erase_after = retirement.erase_after.max(erase_after);
        }
    }
}

impl Authority<'_> {
    /// Returns which roots replaced others. The decisions count in the order in which they took effect.
    pub(in crate::state) fn succession(&self) -> Succession {
        let decisions = self.index.succession.iter().filter_map(|index| Some((self.decided_in(*index)?, *index)));
        let mut decisions: Vec<(Option<u32>, Index)> = decisions.collect();
        decisions.sort_by_key(|(block, index)| (*block, self.graph.entries()[*index].statement.id()));
        let mut succession = Succession::default();
        for (block, index) in decisions {
            let erasure = |at: WallTime| self.blocks.erasure_time(Some(at), at.plus(DESTROY_DELAY)).after();
            let erase_after = || self.took_effect(index).map(erasure);
            match self.graph.entries()[index].statement.body() {
                Some(Body::ReplaceRoot(new)) => succession.replace(new, block),
                Some(Body::RetireRoot(new)) => succession.retire(new, erase_after()),
                Some(Body::RetireTenant) => {
                    succession.end.get_or_insert(Retirement { ends_versions: false, erase_after: erase_after() });
                }
                _ => {}
            }
        }
        succession
    }

    /// Returns the block from which a decision counts, if it does. A replacement also waits for the decision about its new root.
    fn decided_in(&self, decision: Index) -> Option<Option<u32>> {
        let block = |index: Index| self.effective(index, Viewpoint::End).then(|| self.blocks.took_effect_in(index));
        match self.graph.entries()[decision].statement.body() {
            Some(Body::ReplaceRoot(new)) if self.has(Rule::DECISIONS_NAME_PROPOSED_ROOTS) => {
                Some(block(decision)?.max(block(self.graph.index(&new.by.into())?)?))
            }
            _ => block(decision),
        }
    }

    /// Returns the decisions in effect by which a root replaced others.
    pub(in crate::state) fn replacements_by(&self, root: &RootId) -> Vec<Index> {
        let is_by_it = |index: &Index| {
            let body = self.graph.entries()[*index].statement.body();
            matches!(body, Some(Body::ReplaceRoot(new)) if new.by == *root) && self.decided_in(*index).is_some()
        };
        self.index.succession.iter().copied().filter(is_by_it).collect()
    }

    /// Returns true if another root replaced this one, as seen from `at`.
    pub(super) fn is_replaced(&self, root: &RootId, at: Viewpoint<'_>) -> bool {
        self.index.replacements.get(root).is_some_and(|all| self.in_effect(all, at).next().is_some())
    }
}
