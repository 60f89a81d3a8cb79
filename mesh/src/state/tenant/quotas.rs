//! Limits on the number and the age of keys in the tenant, a namespace or a keyring.
//!
//! Nodes refuse submitted statements that would exceed a quota. Both sides of a partition can exceed it together. Those
//! keys stay, and no more are accepted until enough have been destroyed.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, Scope, keyring_id};
use keymesh_wire::ids::{KeyringId, NamespaceId};
use keymesh_wire::statement::CheckedStatement;

use super::TenantState;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// A quota that a submission would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaExceeded {
    /// The scope of the quota.
    pub scope: Scope,
    /// The maximum number of keys.
    pub quota: u64,
    /// The current number of keys.
    pub keys: u64,
}

impl TenantState {
    /// Returns the number of keys in a scope, without destroyed ones.
    pub fn keys_in(&self, scope: &Scope) -> u64 {
        let counted = self.indexes.keys_by_keyring();
        let is_inside = |keyring: &KeyringId| self.covers(scope, &Scope::Keyring(*keyring));
        counted.filter(|(keyring, _)| is_inside(keyring)).map(|(_, keys)| u64::from(*keys)).sum()
    }

    /// Returns the first quota that the new keys in these statements would exceed. `whole` is an additional limit for
    /// the whole tenant.
    pub(crate) fn exceeded(&self, statements: &[&CheckedStatement], whole: Option<u64>) -> Option<QuotaExceeded> {
        let mut new: BTreeMap<KeyringId, u64> = BTreeMap::new();
        let mut coming: BTreeMap<KeyringId, NamespaceId> = BTreeMap::new();
        for statement in statements {
            match statement.body() {
                Some(Body::CreateKey(key)) => *new.entry(key.keyring).or_default() += 1,
                Some(Body::CreateKeyring(ring)) => {
                    let id = keyring_id(&statement.document(), &statement.author(), &ring.nonce);
                    coming.insert(id, ring.namespace);
                }
                _ => {}
            }
        }
        self.exceeded_by(&new, &coming, whole)
    }

    /// Returns true if one more key in a keyring would exceed no quota.
    pub(crate) fn has_room_for_key(&self, keyring: KeyringId, whole: Option<u64>) -> bool {
        self.exceeded_by(&BTreeMap::from([(keyring, 1)]), &BTreeMap::new(), whole).is_none()
    }

    /// Returns the first quota that these numbers of keys would exceed. The keyrings in `coming` do not exist yet.
    fn exceeded_by(
        &self,
        new: &BTreeMap<KeyringId, u64>,
        coming: &BTreeMap<KeyringId, NamespaceId>,
        whole: Option<u64>,
    ) -> Option<QuotaExceeded> {
        let lies_in = |keyring: &KeyringId, scope: &Scope| match (scope, coming.get(keyring)) {
            (Scope::Namespace(_), Some(namespace)) => self.covers(scope, &Scope::Namespace(*namespace)),
            _ => self.covers(scope, &Scope::Keyring(*keyring)),
        };
        let quotas = self.quotas.iter().map(|(scope, quota)| (*scope, *quota));
        quotas.chain(whole.map(|quota| (Scope::Tenant, quota))).find_map(|(scope, quota)| {
            let more: u64 = new.iter().filter(|(keyring, _)| lies_in(keyring, &scope)).map(|(_, keys)| keys).sum();
            let keys = if more > 0 { self.keys_in(&scope) } else { 0 };
            (more > 0 && keys + more > quota).then_some(QuotaExceeded { scope, quota, keys })
        })
    }

    /// Folds the quotas and maximum ages.
    pub(super) fn fold_quotas(&mut self, graph: &Graph, authority: &Authority<'_>) {
        self.quotas = limits(graph, authority, |body| match body {
            Body::SetQuota(quota) => Some((quota.scope, quota.keys)),
            _ => None,
        });
        self.max_ages = limits(graph, authority, |body| match body {
            Body::SetMaxAge(limit) => Some((limit.scope, limit.age)),
            _ => None,
        });
    }
}

/// Returns the limit of each scope, from the statements that `read` recognises. If several latest statements set the limit
/// of a scope, the lowest wins.
pub(super) fn limits<T: Ord>(
    graph: &Graph,
    authority: &Authority<'_>,
    read: impl Fn(&Body) -> Option<(Scope, Option<T>)>,
) -> BTreeMap<Scope, T> {
    let mut changes: BTreeMap<Scope, Vec<(Index, Option<T>)>> = BTreeMap::new();
    for index in graph.frame().iter().copied() {
        let change = graph.entries()[index].statement.body().and_then(&read);
        if let Some((scope, limit)) = change.filter(|_| authority.is_effective(index)) {
            changes.entry(scope).or_default().push((index, limit));
        }
    }
    let limits = changes.into_iter().filter_map(|(scope, changes)| {
        let latest = graph.newest(changes, |(index, _)| *index);
        Some((scope, latest.into_iter().filter_map(|(_, limit)| limit).min()?))
    });
    limits.collect()
}
