//! The progress of erasures: which are final, which blocks the others need, and which nodes have confirmed them.
//!
//! Each confirmation is a node's own signed claim. It does not cover copies that others made of its disk before.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use itertools::Itertools as _;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{KeyId, NodeId};
use keymesh_wire::time::{Millis, WallTime};

use super::{ERASURE_NOTICE, Key, TenantState};
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{Graph, Index};

/// For each destroyed key, the nodes that confirmed its erasure, with the times of their first confirmations.
pub(crate) type Erasures = OrdMap<KeyId, Arc<BTreeMap<NodeId, WallTime>>>;

impl TenantState {
    /// Returns true if an erasure with this earliest time is final. `now` matters only where clocks still decide.
    pub fn is_erasure_final(&self, after: WallTime, now: WallTime) -> bool {
        after <= if self.has(Rule::BLOCKS_DECIDE_ERASURES) { self.last_block } else { now }
    }

    /// Returns true if a cancellation can still stop an erasure with this earliest time.
    pub fn can_cancel_erasure(&self, after: WallTime, now: WallTime) -> bool {
        !self.is_erasure_final(after, now.plus(ERASURE_NOTICE))
    }

    /// Returns true if a key is destroyed, and its erasure is final.
    pub fn is_erased(&self, key: &Key, now: WallTime) -> bool {
        key.erase_after.is_some_and(|after| self.is_erasure_final(after, now))
    }

    /// Returns the earliest times of the erasures of keys and versions that are later than `time`, in order, with their keys.
    pub(in crate::state) fn erasures_after(&self, time: WallTime) -> impl Iterator<Item = &(WallTime, KeyId)> {
        let later = (time.plus(Millis(1)), KeyId::from_bytes([0; 32]))..;
        self.indexes.erasures.range(later.clone()).merge(self.indexes.endings.range(later))
    }

    /// Returns the time from which on a block would announce an erasure, or make one final.
    pub fn next_erasure_block(&self) -> Option<WallTime> {
        self.blocks_erase_since?;
        let first_after = |time: WallTime| {
            let roots = self.live_roots().filter_map(|root| root.erase_after).filter(|after| *after > time);
            roots.chain(self.erasures_after(time).next().map(|(after, _)| *after)).min()
        };
        let unannounced = first_after(self.last_block.plus(ERASURE_NOTICE));
        let deadline = unannounced.map(|after| WallTime(after.0 - ERASURE_NOTICE.0));
        first_after(self.last_block).into_iter().chain(deadline).min()
    }

    /// Updates who erased a key. Confirmations for others than destroyed keys do not count, because one node could name any
    /// number of keys that do not exist.
    pub(super) fn put_erasures(&mut self, graph: &Graph, authority: &Authority<'_>, key: KeyId, statements: &[Index]) {
        let mut erased: BTreeMap<NodeId, WallTime> = BTreeMap::new();
        let is_destroyed = self.keys.get(&key).is_some_and(|key| key.state == KeyState::Destroyed);
        for index in statements.iter().filter(|index| is_destroyed && authority.is_effective(**index)) {
            let statement = &graph.entries()[*index].statement;
            let first = erased.entry(statement.author()).or_insert(statement.time());
            *first = statement.time().min(*first);
        }
        if erased.is_empty() {
            self.erasures.remove(&key);
        } else {
            self.erasures.insert(key, Arc::new(erased));
        }
    }

    /// Returns true if a node confirmed that it erased a key.
    pub fn is_erased_by(&self, key: &KeyId, node: &NodeId) -> bool {
        self.erasures.get(key).is_some_and(|erased| erased.contains_key(node))
    }
}
