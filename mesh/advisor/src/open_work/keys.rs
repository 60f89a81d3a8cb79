//! The keyrings, keys and volumes whose secrets former people and nodes could have known.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{GenerationState, Key, KeyVersion, Keyring};
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};

use super::Named;
use super::exposed_volumes::{Period, Record};
use super::past::{Departure, Outside, Party};
use crate::paths::{key_path, keyring_path};
use crate::situation::is_lost;

/// The paths of the keys that one person or node affects.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub keys: Named<String>,
    pub masks: Named<String>,
    pub volumes: Named<String>,
}

/// The root and number of an edition of set secrets.
type Edition = (RootId, u32);

/// Reads all keys once, for any number of `parties`.
pub(super) fn known_to(
    tenant: &TenantState,
    parties: &BTreeMap<PrincipalId, &Departure>,
) -> BTreeMap<PrincipalId, Known> {
    let custodians = parties.iter().filter(|(_, departure)| departure.party == Party::Node { had_share: true });
    let custodians = Vec::from_iter(custodians.map(|(node, _)| (*node, editions_of(tenant, node))));
    let former_readers = |key: &Key, version: &KeyVersion| -> BTreeSet<PrincipalId> {
        let generation = generation_of(tenant, key, version);
        let readers = generation.into_iter().flat_map(|known| known.lessees.iter().chain([&known.creator]));
        readers.chain(&version.author).filter(|who| parties.contains_key(who)).copied().collect()
    };
    // A lost root gets no new versions.
    let usable = tenant.keyrings.iter().filter(|(_, keyring)| !is_lost(tenant, &keyring.root));
    let usable: BTreeMap<_, _> = usable.collect();
    let mut known: BTreeMap<PrincipalId, Known> = BTreeMap::new();
    for (id, key) in tenant.keys.iter().filter(|(_, key)| key.state < KeyState::Deactivated) {
        let (Some(keyring), Some(newest)) = (usable.get(&key.keyring), key.newest()) else { continue };
        let readers = former_readers(key, newest);
        readers.iter().for_each(|who| known.entry(*who).or_default().keys.push(|| key_path(tenant, id)));
        for (node, editions) in custodians.iter().filter(|(node, _)| !readers.contains(node)) {
            let edition = match generation_of(tenant, key, newest) {
                Some(generation) => edition_of(keyring, generation),
                None => {
                    let root = keyring.root_of(&newest.wrapped.sealed_to(key.keyring));
                    root.zip(newest.wrapped.envelope.map(|envelope| envelope.edition))
                }
            };
            if edition.is_some_and(|edition| editions.contains(&edition)) {
                known.entry(*node).or_default().masks.push(|| key_path(tenant, id));
            }
        }
    }
    for ((id, _), header) in &tenant.header_copies {
        let Some(key) = tenant.keys.get(id).filter(|key| key.state < KeyState::Deactivated) else { continue };
        let (record, agent) = (Record::from(&**header), &header.change.agent);
        let opened = |version: &&KeyVersion| {
            Period::of(key, version.wrapped.version).is_some_and(|period| record.is_exposed_by(period))
        };
        let readers = key.versions.iter().filter(opened).flat_map(|version| former_readers(key, version));
        // The disk of a revoked machine may have moved to the key's present owner.
        let is_in_use = || {
            key.owner.is_some()
                || tenant.enrolments_of(agent).any(|(instance, _)| tenant.denial_of(agent, instance).is_none())
        };
        for who in BTreeSet::from_iter(readers).into_iter().filter(|_| is_in_use()) {
            known.entry(who).or_default().volumes.push(|| key_path(tenant, id));
        }
    }
    known
}

/// Returns the leased keyrings that need a new generation because of a node.
pub(super) fn keyrings_known_to(
    tenant: &TenantState,
    node: &NodeId,
    had_share: bool,
    outside: &Outside,
) -> Named<String> {
    let editions = if had_share { editions_of(tenant, node) } else { BTreeSet::new() };
    let stays = |other: &NodeId| other != node && !outside.removed.contains_key(other);
    let mut known = Named::default();
    for (id, keyring) in tenant.keyrings.iter().filter(|(_, keyring)| !is_lost(tenant, &keyring.root)) {
        let is_masked = |generation| edition_of(keyring, generation).is_some_and(|edition| editions.contains(&edition));
        let is_known = match keyring.awaited(stays).or_else(|| keyring.current(stays)) {
            Some(newest) => is_masked(newest),
            None => keyring.lessees().contains(node) || keyring.generations.last().is_some_and(is_masked),
        };
        if is_known {
            known.push(|| keyring_path(tenant, id));
        }
    }
    known
}

fn generation_of<'t>(tenant: &'t TenantState, key: &Key, version: &KeyVersion) -> Option<&'t GenerationState> {
    tenant.keyrings.get(&key.keyring)?.generation(&version.wrapped.sealed_to(key.keyring))
}

fn edition_of(keyring: &Keyring, generation: &GenerationState) -> Option<Edition> {
    Some((generation.root.unwrap_or(keyring.root), generation.generation.envelope()?.edition))
}

/// Returns the editions of which a node has had secrets.
fn editions_of(tenant: &TenantState, node: &NodeId) -> BTreeSet<Edition> {
    let mut found = BTreeSet::new();
    for root in super::present_roots(tenant) {
        let editions = tenant.masks.editions(&root.id).iter().filter(|edition| edition.sets_of(node) != 0);
        found.extend(editions.map(|edition| (root.id, edition.number())));
    }
    found
}
