//! Pages of keys, and the number of keys in each keyring.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{Key, KeyVersion, Lookup};
use keymesh_wire::body::{GenerationRef, KeyState};
use keymesh_wire::entries::{KeyEntry, KeyQuery, KeyringUsage, Page, SealedCount, ShownAuthor, Usage, VersionEntry};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId};
use keymesh_wire::time::WallTime;

use super::{beginning, limit};

/// Estimated size in bytes of a key's entry as JSON, without its versions, and of each version.
const BYTES: (usize, usize) = (300, 300);

/// Returns a page of the keys that match the query, without attributes.
///
/// # Errors
/// [`Code::Malformed`], and [`Code::NotFound`] for an unknown keyring.
pub fn page(state: &TenantState, query: &KeyQuery) -> Result<Page<KeyEntry, KeyId>, WireError> {
    page_with(state, &Ciphertexts::default(), query)
}

/// Like [`page`]. If the query asks for attributes, the entries show only content that is among `blobs`.
///
/// # Errors
/// As [`page`].
pub fn page_with(
    state: &TenantState,
    blobs: &Ciphertexts,
    query: &KeyQuery,
) -> Result<Page<KeyEntry, KeyId>, WireError> {
    let limit = limit(query.limit)?;
    let entry = |id: &KeyId, key: &Key| {
        let entry = entry(state, id, key);
        if query.attributes == Some(true) { with_content(entry, key, blobs) } else { entry }
    };
    if let Some(keyring) = query.keyring.filter(|keyring| !state.keyrings.contains_key(keyring)) {
        return Err(WireError::new(Code::NotFound, format!("the tenant has no keyring {keyring}")));
    }
    let after = |id: &KeyId| query.after.is_none_or(|after| *id > after);
    let bytes = |entry: &KeyEntry| {
        let attributes = entry.attributes.as_ref().map_or(0, Vec::len);
        BYTES.0 + BYTES.1 * entry.versions.len() + attributes * 4 / 3
    };
    if let Some(name) = &query.name {
        let keyring = query
            .keyring
            .ok_or_else(|| WireError::new(Code::Malformed, "names belong to a keyring; pass `keyring`, too"))?;
        let named = named(state, keyring, name).into_iter().filter(after);
        let named = named.filter_map(|id| Some((id, Some(entry(&id, &*state.key(&id)?)))));
        return Ok(super::page(limit, named, bytes));
    }
    let (first, last) = match &query.id {
        Some(text) => between(text)?,
        None => (KeyId::from_bytes([0; 32]), KeyId::from_bytes([0xff; 32])),
    };
    let start = match query.after {
        Some(after) if after >= last => return Ok(Page { entries: Vec::new(), next: None }),
        Some(after) if after >= first => Bound::Excluded(after),
        _ => Bound::Included(first),
    };
    let keys = state.keys_from(start).take_while(|(id, _)| *id <= last);
    // A caller that sees only some namespaces sees only the keys in their keyrings.
    let is_asked = |key: &Key| {
        query.keyring.map_or_else(|| state.keyrings.contains_key(&key.keyring), |keyring| key.keyring == keyring)
    };
    Ok(super::page(limit, keys.map(|(id, key)| (id, is_asked(&key).then(|| entry(&id, &key)))), bytes))
}

/// Returns an entry for gateways: with attributes, and without the changes whose ciphertexts this node lacks. These may
/// still be in flight, or exist nowhere.
fn with_content(mut entry: KeyEntry, key: &Key, blobs: &Ciphertexts) -> KeyEntry {
    entry.attributes = key.all_attributes().find_map(|hash| blobs.get(&hash)).map(|bytes| bytes.to_vec());
    if key.state != KeyState::Destroyed {
        entry.versions.retain(|version| blobs.contains_key(&version.wrapped.ciphertext));
        entry.missing_versions = key.versions.len() - entry.versions.len();
        entry.missing_attributes = entry.attributes.is_none() && key.earlier_attributes.is_some();
    }
    entry
}

/// Returns the keys of a keyring that have this name.
fn named(state: &TenantState, keyring: KeyringId, name: &str) -> Vec<KeyId> {
    match state.find_key(keyring, name) {
        Lookup::One(id) => vec![id],
        Lookup::Ambiguous(ids) => ids,
        Lookup::None => Vec::new(),
    }
}

/// Returns the lowest and the highest id that start with `text`.
fn between(text: &str) -> Result<(KeyId, KeyId), WireError> {
    let text = beginning(text, KeyId::PREFIX)?;
    let digits = KeyId::PREFIX.len() + 1 + 2 * KeyId::LEN;
    let filled = |digit: char| {
        let id = text.chars().chain(std::iter::repeat(digit)).take(digits).collect::<String>();
        KeyId::from_text(&id).map_err(|error| WireError::new(Code::Malformed, error.to_string()))
    };
    Ok((filled('0')?, filled('f')?))
}

/// Converts a key of this tenant to its entry.
fn entry(state: &TenantState, id: &KeyId, key: &Key) -> KeyEntry {
    let version = |version: &KeyVersion| VersionEntry {
        wrapped: version.wrapped.clone(),
        time: version.time,
        height: if version.time == WallTime(u64::MAX) { version.height } else { 0 },
        late: version.late,
        ending: version.ending,
        // Clients report a version as due if its author has no role, and do not know which agents are revoked.
        author: ShownAuthor(match version.is_own {
            true => state.expelled_author(key.keyring, version),
            false => version.author.filter(|author| !state.is_gateway_of(&key.keyring, author)),
        }),
    };
    KeyEntry {
        key: *id,
        keyring: key.keyring,
        names: key.names.iter().cloned().collect(),
        state: key.state,
        erase_after: key.erase_after,
        erasure_is_final: state.has(Rule::BLOCKS_DECIDE_ERASURES) && state.is_erased(key, state.last_block),
        expires: state.expiries.get(&(key.keyring, Some(*id))).copied(),
        erased_by: state.erased_by(id),
        owner: key.owner.clone(),
        versions: key.versions.iter().map(version).collect(),
        attributes: None,
        missing_versions: 0,
        missing_attributes: false,
    }
}

/// Converts an entry back to a key, and adds it to a state.
pub fn put(state: &mut TenantState, entry: KeyEntry) {
    match entry.expires {
        Some(until) => state.expiries.insert((entry.keyring, Some(entry.key)), until),
        None => state.expiries.remove(&(entry.keyring, Some(entry.key))),
    };
    // Entries lack the time of the last block, but a final erasure shows how late that is at least.
    if let Some(after) = entry.erase_after.filter(|_| entry.erasure_is_final) {
        state.last_block = state.last_block.max(after);
    }
    if entry.erased_by.is_empty() {
        state.erasures.remove(&entry.key);
    } else {
        state.erasures.insert(entry.key, Arc::new(entry.erased_by));
    }
    let version = |VersionEntry { wrapped, time, height, late, author, ending }| KeyVersion {
        ending,
        is_own: false,
        wrapped,
        time,
        height,
        author: author.0,
        late,
    };
    let key = Key {
        keyring: entry.keyring,
        names: entry.names.into_iter().collect(),
        versions: entry.versions.into_iter().map(version).collect(),
        state: entry.state,
        erase_after: entry.erase_after,
        attributes: entry.attributes.as_deref().map(BlobHash::of),
        earlier_attributes: None,
        tenure: None,
        is_reserved: entry.owner.is_some(),
        owner: entry.owner,
    };
    state.put_key(entry.key, Some(key));
}

/// Counts the keys in each keyring.
pub fn usage(state: &TenantState) -> Usage {
    usage_of(state, state)
}

/// Counts the keys in each keyring that is visible in a part of the tenant. Only the whole tenant shows who may still create
/// versions.
pub fn usage_of(state: &TenantState, part: &TenantState) -> Usage {
    let mut keyrings: BTreeMap<KeyringId, (usize, usize, BTreeMap<GenerationRef, usize>)> = BTreeMap::new();
    for key in state.keys.values().filter(|key| part.keyrings.contains_key(&key.keyring)) {
        let (keys, by_former, sealed) = keyrings.entry(key.keyring).or_default();
        *keys += 1;
        match key.newest().filter(|_| key.state < KeyState::Deactivated) {
            Some(newest) if state.expelled_author(key.keyring, newest).is_some() => *by_former += 1,
            Some(newest) => *sealed.entry(newest.wrapped.sealed_to(key.keyring)).or_default() += 1,
            None => {}
        }
    }
    for (keyring, erased) in state.retired_keys().iter().filter(|(keyring, _)| part.keyrings.contains_key(*keyring)) {
        keyrings.entry(*keyring).or_default().0 += erased;
    }
    let sealed = |sealed: BTreeMap<GenerationRef, usize>| {
        sealed.into_iter().map(|(generation, keys)| SealedCount { generation, keys }).collect()
    };
    let usage = keyrings.into_iter().map(|(keyring, (keys, by_former, by))| KeyringUsage {
        keyring,
        keys,
        sealed: sealed(by),
        by_former,
    });
    Usage { keyrings: usage.collect() }
}
