//! The ends of keyrings and keys, after which nodes no longer release them.
//!
//! An end is over when the node's own clock or the last block has passed it, whichever comes first. A machine that has
//! the key keeps it, so open volumes stay open. Of several ends, the earliest counts, and a lift reverses one.

use imbl::OrdMap;
use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::WallTime;

use super::TenantState;
use super::lifts::is_lifted;
use super::statement_index::StatementIndex;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// The ends of keys, by keyring and key, and those of whole keyrings, which have no key.
pub(crate) type Expiries = OrdMap<(KeyringId, Option<KeyId>), WallTime>;

pub(super) fn as_pairs<S: serde::Serializer>(expiries: &Expiries, s: S) -> Result<S::Ok, S::Error> {
    s.collect_seq(expiries.iter())
}

impl TenantState {
    /// Updates the end of a key or keyring.
    pub(super) fn put_expiry(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        statement_index: &StatementIndex,
        of: (KeyringId, Option<KeyId>),
    ) {
        let counts =
            |index: &Index| authority.is_effective(*index) && !is_lifted(graph, authority, statement_index, *index);
        let counting = statement_index.expiries_of(&of).into_iter().filter(counts);
        let ends = counting.filter_map(|index| match graph.entries()[index].statement.body() {
            Some(Body::SetExpiry(expiry)) => Some(expiry.until),
            _ => None,
        });
        match ends.min() {
            Some(until) => self.expiries.insert(of, until),
            None => self.expiries.remove(&of),
        };
    }

    /// Returns the time after which a key is not released: its own end or that of its keyring, the earlier one.
    pub fn expiry_of(&self, key: &KeyId) -> Option<WallTime> {
        if self.expiries.is_empty() {
            return None;
        }
        let keyring = self.keys.get(key)?.keyring;
        let ends = [Some(*key), None].map(|key| self.expiries.get(&(keyring, key)).copied());
        ends.into_iter().flatten().min()
    }

    /// Returns the time since which a key is not released any more, if it has expired by the clock of a node, `now`, or
    /// by the last block.
    pub fn expired_since(&self, key: &KeyId, now: WallTime) -> Option<WallTime> {
        self.expiry_of(key).filter(|until| *until <= now.max(self.last_block))
    }

    /// Returns the keyrings and keys that expire after `now` and by `until`, with their ends. Leaves out keys that are
    /// not released anyway.
    pub fn expiring(
        &self,
        now: WallTime,
        until: WallTime,
    ) -> impl Iterator<Item = ((KeyringId, Option<KeyId>), WallTime)> {
        let is_released = move |key: &KeyId| self.keys.get(key).is_some_and(|key| key.state < KeyState::Deactivated);
        let ends = self.expiries.iter().filter(move |((keyring, key), end)| {
            **end > now && **end <= until && self.keyrings.contains_key(keyring) && key.as_ref().is_none_or(is_released)
        });
        ends.map(|(of, end)| (*of, *end))
    }
}
