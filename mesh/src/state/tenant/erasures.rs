//! The nodes that confirmed that they have no ciphertexts of a destroyed key.
//!
//! Each confirmation is a node's own signed claim. It does not cover copies that others made of its disk before.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{KeyId, NodeId};
use keymesh_wire::time::WallTime;

use super::TenantState;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// For each destroyed key, the nodes that confirmed its erasure, with the times of their first confirmations.
pub(crate) type Erasures = OrdMap<KeyId, Arc<BTreeMap<NodeId, WallTime>>>;

impl TenantState {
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
