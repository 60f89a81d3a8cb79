//! Compares the decisions about machines and keys in two states of a tenant.
//!
//! A tenant can have a hundred million pairs of a machine and a key. So this tries every owner with its own keys, and a bounded
//! number of other pairs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};
use keymesh_wire::time::WallTime;

use crate::access::{Machines, holders};
use crate::outlook::ApprovalLogs;
use crate::policy::candidates::{Candidates, PermitIndex};

/// Maximum number of pairs of an instance and a key that are tried, which takes a second or two.
pub(crate) const MAX_PAIRS: usize = 50_000;

/// The keys that a machine gains or loses, for itself or for one of its clients.
#[derive(Debug)]
pub(crate) struct AccessChange {
    pub instance: String,
    pub agent: PrincipalId,
    pub client: Option<String>,
    pub keys: Vec<KeyId>,
}

/// The differences, each list ordered by agent.
#[derive(Debug, Default)]
pub(crate) struct AccessChanges {
    pub loses: Vec<AccessChange>,
    pub gains: Vec<AccessChange>,
    /// Losses only of requests without a receipt.
    pub loses_without_receipt: Vec<AccessChange>,
    /// The number of pairs that were tried.
    pub tried: usize,
    /// True if these were all pairs.
    pub complete: bool,
}

impl AccessChanges {
    /// Compares the access to the keys in these scopes.
    pub(crate) fn between(
        before: &Arc<TenantView>,
        after: &Arc<TenantView>,
        scopes: &BTreeSet<Scope>,
        now: WallTime,
        logs: &ApprovalLogs,
    ) -> Self {
        Self::of_keys(before, after, interleaved_keys(before.tenant(), scopes), now, logs)
    }

    /// Compares the access to these keys. If there are too many, only owners and borrowers are tried with the last ones.
    pub(crate) fn of_keys(
        before: &Arc<TenantView>,
        after: &Arc<TenantView>,
        mut keys: Vec<KeyId>,
        now: WallTime,
        logs: &ApprovalLogs,
    ) -> Self {
        let tenant = before.tenant();
        let (agents, all) = (before.agents.len(), keys.len());
        // The keys that a machine owns or borrows resemble no others, so they are always tried.
        let mut held: BTreeMap<&str, BTreeSet<KeyId>> = BTreeMap::new();
        for id in &keys {
            let in_states = [tenant, after.tenant()].into_iter().filter_map(|state| state.keys.get(id));
            in_states.flat_map(|key| holders(key)).for_each(|holder| _ = held.entry(holder).or_default().insert(*id));
        }
        keys.truncate((MAX_PAIRS / agents.max(1)).max(1));
        let states = [before, after].map(|view| Machines::with_renewals(view, held.keys().copied(), now));
        let known: BTreeMap<_, _> = states.iter().flat_map(|machines| machines.view.agents.iter()).collect();
        let fits = known.len() * keys.len().max(1) <= MAX_PAIRS;
        // Former members can outnumber the others by far, so they only use what those leave of the limit.
        let (present, former): (Vec<_>, Vec<_>) =
            known.into_iter().partition(|(agent, _)| before.agents.contains_key(*agent));
        let mut permits = PermitIndex::default();
        let sample =
            Vec::from_iter(keys.iter().map(|key| (key, [before, after].map(|view| permits.candidates(view, key)))));
        let mut changes = Self { complete: keys.len() == all && fits, ..Self::default() };
        for (agent, bound) in BTreeMap::from_iter(present.into_iter().chain(former).take(MAX_PAIRS)) {
            let tries_sample = fits || before.agents.contains_key(agent);
            let instance = bound.values().next().map(|bound| bound.claim.facts.instance.clone()).unwrap_or_default();
            let [mut lost, mut gained, mut lost_without] = <[BTreeMap<Option<String>, Vec<KeyId>>; 3]>::default();
            let own = held.get(instance.as_str());
            let is_own = |key: &KeyId| own.is_some_and(|own| own.contains(key));
            let may_get = |candidates: &[Candidates; 2]| {
                let bindings = states.iter().map(|machines| machines.view.agents.get(agent));
                candidates
                    .iter()
                    .zip(bindings)
                    .any(|(candidates, bound)| bound.is_some_and(|bound| candidates.include(bound)))
            };
            let sampled =
                sample.iter().filter(|(key, candidates)| tries_sample && (is_own(key) || may_get(candidates)));
            let sampled = Vec::from_iter(sampled.map(|(key, _)| *key));
            let others = own.into_iter().flatten().filter(|key| !sampled.contains(key));
            for key in sampled.iter().copied().chain(others) {
                changes.tried += 1;
                let [before, after] = states.each_ref().map(|machines| machines.access(*agent, *key, logs));
                let [had, has] = [&before, &after].map(|access| {
                    let itself = (access.outlook.refused.is_none() && access.clients.is_empty()).then_some(None);
                    BTreeSet::from_iter(access.clients.iter().cloned().map(Some).chain(itself))
                });
                let needs_receipt = before.outlook.without_receipt.is_none() && after.outlook.without_receipt.is_some();
                let hindered = if needs_receipt { &had & &has } else { BTreeSet::new() };
                for (list, askers) in
                    [(&mut lost, &had - &has), (&mut gained, &has - &had), (&mut lost_without, hindered)]
                {
                    askers.into_iter().for_each(|client| list.entry(client).or_default().push(*key));
                }
            }
            let change = |(client, keys): (Option<String>, Vec<KeyId>)| AccessChange {
                instance: instance.clone(),
                agent: *agent,
                client,
                keys,
            };
            changes.loses.extend(lost.into_iter().map(change));
            changes.gains.extend(gained.into_iter().map(change));
            changes.loses_without_receipt.extend(lost_without.into_iter().map(change));
        }
        changes
    }
}

/// Returns the keys in some scopes: the first one of every keyring, then the second of each, and so on. So the keys at the
/// end of the list, which may not be tried, resemble the others.
fn interleaved_keys(tenant: &TenantState, scopes: &BTreeSet<Scope>) -> Vec<KeyId> {
    let is_here = |ring: &KeyringId| scopes.iter().any(|scope| tenant.covers(scope, &Scope::Keyring(*ring)));
    let here: BTreeSet<KeyringId> = tenant.keyrings.keys().copied().filter(is_here).collect();
    let mut seen: BTreeMap<KeyringId, usize> = BTreeMap::new();
    let mut keys: Vec<(usize, KeyId)> = Vec::new();
    for (id, key) in tenant.keys.iter().filter(|(_, key)| here.contains(&key.keyring)) {
        let place = seen.entry(key.keyring).or_default();
        keys.push((*place, *id));
        *place += 1;
    }
    keys.sort_unstable();
    keys.into_iter().map(|(_, id)| id).collect()
}
