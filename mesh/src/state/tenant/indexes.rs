//! Indexes for finding a tenant's keys, instances and revocations by other properties than their id.
//!
//! All indexes are derived from the maps of [`super::TenantState`]. Use the functions in [`super::changes`] to change an
//! object in the state, because they also update the indexes.

use std::ops::RangeInclusive;

use imbl::{OrdMap, OrdSet};
use keymesh_wire::body::{Ending, GenerationRef, KeyState, Subject};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use sha2::{Digest, Sha256};

use super::TenantState;
use super::header_copies::StoredHeader;
use super::keys::Key;
use super::members::MemberIndex;

/// The first bytes of a hash of a keyring and a name. Code that finds a key by it must compare the name, too.
type NameHash = [u8; 8];

/// The indexes of a tenant's state.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Indexes {
    /// Number of versions and attributes of live keys that use each ciphertext or envelope.
    pub(super) ciphertexts: OrdMap<BlobHash, u32>,
    /// Number of keys whose attributes used each ciphertext before.
    pub(super) obsolete: OrdMap<BlobHash, u32>,
    /// Number of volumes that name each ciphertext as the copy of their header.
    pub(super) headers: OrdMap<BlobHash, u32>,
    /// Replaced copies of headers, with their volumes.
    pub(super) replaced_headers: OrdMap<(BlobHash, PrincipalId), u32>,
    /// Keys with earlier attributes that can count again until the next block.
    unsettled: OrdSet<KeyId>,
    /// Number of versions of live keys that are sealed to each generation.
    sealed: OrdMap<GenerationRef, u32>,
    /// Number of live keys whose newest version is sealed to each generation.
    newest: OrdMap<GenerationRef, u32>,
    /// Number of keys in each keyring, without destroyed ones.
    counts: OrdMap<KeyringId, u32>,
    names: OrdSet<(NameHash, KeyId)>,
    pub(super) erasures: OrdSet<(WallTime, KeyId)>,
    /// Keys with a version that admins decided to end, each with the earliest time of that. The time is zero once it is decided.
    pub(super) endings: OrdSet<(WallTime, KeyId)>,
    /// Number of older versions of live keys that are sealed to each generation, and have ended.
    ended: OrdMap<GenerationRef, u32>,
    /// The owners' instances and the keys that have [unopposed destructions](Key::unopposed_destructions).
    unused: OrdSet<(String, KeyId)>,
    /// Keys whose state forbids their release.
    withheld: OrdSet<(KeyId, KeyState)>,
    /// Agents' keys, with the instances that custodians voted to bind to them.
    pub(super) agents: OrdSet<(PrincipalId, String)>,
    pub(super) denials: OrdSet<(Subject, StatementId)>,
    /// Revocations that were lifted.
    pub(super) lifted: OrdMap<(Subject, StatementId), ()>,
    pub(super) members: MemberIndex,
    /// Keys with a version that has too few votes, and [contested](super::keys::is_contested) ones, whose value is true.
    pub(super) undecided: OrdMap<KeyId, bool>,
}

impl TenantState {
    /// Returns the keys that were created twice, or that have two versions with one id.
    pub fn contested_keys(&self) -> impl Iterator<Item = &KeyId> {
        self.indexes.undecided.iter().filter(|(_, is_contested)| **is_contested).map(|(id, _)| id)
    }
}

fn as_unused(id: KeyId, key: &Key) -> Option<(String, KeyId)> {
    let owner = key.owner.as_deref().filter(|_| !key.unopposed_destructions().is_empty())?;
    Some((owner.instance.clone(), id))
}

impl Indexes {
    /// Returns the ciphertexts of live keys.
    pub(super) fn ciphertexts(&self) -> impl Iterator<Item = &BlobHash> {
        self.ciphertexts.keys()
    }

    pub(super) fn has_ciphertext(&self, hash: &BlobHash) -> bool {
        self.ciphertexts.contains_key(hash)
    }

    /// Returns the generations that versions of live keys are sealed to.
    pub(super) fn sealed(&self) -> impl Iterator<Item = &GenerationRef> {
        self.sealed.keys()
    }

    pub(super) fn is_sealed_to(&self, generation: &GenerationRef) -> bool {
        self.sealed.contains_key(generation)
    }

    /// Returns how many versions of live keys are sealed to a generation: the newest ones of their keys, and older ones
    /// that have not ended.
    pub(super) fn versions_in(&self, generation: &GenerationRef) -> (usize, usize) {
        let count = |counts: &OrdMap<GenerationRef, u32>| counts.get(generation).map_or(0, |count| *count as usize);
        (count(&self.newest), count(&self.sealed) - count(&self.newest) - count(&self.ended))
    }

    /// Returns the number of keys in each keyring, without destroyed ones.
    pub(super) fn keys_by_keyring(&self) -> impl Iterator<Item = (&KeyringId, &u32)> {
        self.counts.iter()
    }

    /// Returns candidates for the keys with this name in this keyring.
    pub(super) fn keys_named(&self, keyring: KeyringId, name: &str) -> impl Iterator<Item = KeyId> {
        let hash = name_hash(keyring, name);
        let (first, last) = (KeyId::from_bytes([0; 32]), KeyId::from_bytes([u8::MAX; 32]));
        self.names.range((hash, first)..=(hash, last)).map(|(_, id)| *id)
    }

    /// Returns the keys whose state forbids their release, with their states.
    pub(super) fn withheld(&self) -> impl Iterator<Item = &(KeyId, KeyState)> {
        self.withheld.iter()
    }

    pub(super) fn withholds_as(&self, other: &Self) -> bool {
        self.withheld.ptr_eq(&other.withheld)
    }

    /// Returns the keys with earlier attributes that can count again until the next block.
    pub(super) fn unsettled(&self) -> impl Iterator<Item = &KeyId> {
        self.unsettled.iter()
    }

    /// Returns the destroyed keys, ordered by the time after which their ciphertexts are erased.
    pub(super) fn erasures(&self) -> impl Iterator<Item = &(WallTime, KeyId)> {
        self.erasures.iter()
    }

    /// Returns the destroyed keys, and those that admins want to destroy for lack of use.
    pub(super) fn at_risk(&self) -> impl Iterator<Item = KeyId> {
        self.erasures.iter().map(|(_, key)| *key).chain(self.unused.iter().map(|(_, key)| *key))
    }

    /// Returns an instance's keys that admins want to destroy for lack of use.
    pub(super) fn unused_keys_of<'s>(&'s self, instance: &'s str) -> impl Iterator<Item = &'s KeyId> {
        let from_first = self.unused.range((instance.to_owned(), KeyId::from_bytes([0; 32]))..);
        from_first.take_while(move |(of, _)| of == instance).map(|(_, key)| key)
    }

    /// Returns the instances that custodians voted to bind to an agent's key.
    pub(super) fn instances_of(&self, agent: &PrincipalId) -> impl Iterator<Item = &String> {
        let agent = *agent;
        let from_first = self.agents.range((agent, String::new())..);
        from_first.take_while(move |(of, _)| *of == agent).map(|(_, instance)| instance)
    }

    /// Returns the revocations in memory of an agent's key or an instance.
    pub(super) fn denials_of(&self, subject: &Subject) -> impl Iterator<Item = &StatementId> {
        self.denials.range(all_of(subject)).map(|(_, id)| id)
    }

    /// Returns true if a revocation of an agent's key or an instance was lifted.
    pub(super) fn is_lifted(&self, subject: &Subject) -> bool {
        self.lifted.range(all_of(subject)).next().is_some()
    }

    /// Records whether a revocation was lifted.
    pub(super) fn set_lifted(&mut self, id: StatementId, subject: &Subject, is_lifted: bool) {
        match is_lifted {
            true => self.lifted.insert((subject.clone(), id), ()),
            false => self.lifted.remove(&(subject.clone(), id)),
        };
    }

    pub(super) fn add_header_copy(&mut self, stored: &StoredHeader) {
        if let Some(hash) = stored.wanted {
            add_one(&mut self.headers, hash);
        }
        for hash in &stored.replaced {
            add_one(&mut self.replaced_headers, (*hash, stored.change.volume));
        }
    }

    pub(super) fn remove_header_copy(&mut self, stored: &StoredHeader) {
        stored.wanted.iter().for_each(|hash| take_one(&mut self.headers, hash));
        stored.replaced.iter().for_each(|hash| take_one(&mut self.replaced_headers, &(*hash, stored.change.volume)));
    }

    /// Adds a key.
    pub(super) fn add_key(&mut self, id: KeyId, key: &Key) {
        self.unused.extend(as_unused(id, key));
        if key.state > KeyState::Active {
            self.withheld.insert((id, key.state));
        }
        if key.state < KeyState::Destroyed {
            add_one(&mut self.counts, key.keyring);
            if let Some(newest) = key.newest() {
                add_one(&mut self.newest, newest.wrapped.sealed_to(key.keyring));
            }
        }
        for name in &key.names {
            self.names.insert((name_hash(key.keyring, name), id));
        }
        if let Some(after) = key.erase_after {
            self.erasures.insert((after, id));
        }
        self.endings.extend(ending_times(key).map(|after| (after, id)));
        ended_generations(key).for_each(|generation| add_one(&mut self.ended, generation));
        for version in live_versions(key) {
            version.ciphertexts().for_each(|hash| add_one(&mut self.ciphertexts, hash));
            add_one(&mut self.sealed, version.sealed_to(key.keyring));
        }
        for hash in key.kept_attributes().filter(|_| key.state < KeyState::Destroyed) {
            add_one(&mut self.ciphertexts, *hash);
        }
        if let Some(earlier) = &key.earlier_attributes {
            for hash in &earlier.obsolete {
                add_one(&mut self.obsolete, *hash);
            }
            if !earlier.kept.is_empty() {
                self.unsettled.insert(id);
            }
        }
    }

    /// Removes a key.
    pub(super) fn remove_key(&mut self, id: KeyId, key: &Key) {
        self.withheld.remove(&(id, key.state));
        if let Some(entry) = as_unused(id, key) {
            self.unused.remove(&entry);
        }
        if key.state < KeyState::Destroyed {
            take_one(&mut self.counts, &key.keyring);
            if let Some(newest) = key.newest() {
                take_one(&mut self.newest, &newest.wrapped.sealed_to(key.keyring));
            }
        }
        for name in &key.names {
            self.names.remove(&(name_hash(key.keyring, name), id));
        }
        if let Some(after) = key.erase_after {
            self.erasures.remove(&(after, id));
        }
        for after in ending_times(key) {
            self.endings.remove(&(after, id));
        }
        ended_generations(key).for_each(|generation| take_one(&mut self.ended, &generation));
        for version in live_versions(key) {
            version.ciphertexts().for_each(|hash| take_one(&mut self.ciphertexts, &hash));
            take_one(&mut self.sealed, &version.sealed_to(key.keyring));
        }
        for hash in key.kept_attributes().filter(|_| key.state < KeyState::Destroyed) {
            take_one(&mut self.ciphertexts, hash);
        }
        if let Some(earlier) = &key.earlier_attributes {
            earlier.obsolete.iter().for_each(|hash| take_one(&mut self.obsolete, hash));
            self.unsettled.remove(&id);
        }
    }
}

fn live_versions(key: &Key) -> impl Iterator<Item = &keymesh_wire::body::WrappedVersion> {
    let is_live = key.state < KeyState::Destroyed;
    key.versions.iter().filter(move |_| is_live).map(|version| &version.wrapped)
}

fn ending_times(key: &Key) -> impl Iterator<Item = WallTime> {
    key.versions.iter().filter_map(|version| version.ending).map(|ending| match ending {
        Ending::After(after) => after,
        Ending::Stopped | Ending::Final => WallTime(0),
    })
}

/// Returns the generation of each older version of a live key that has ended.
fn ended_generations(key: &Key) -> impl Iterator<Item = GenerationRef> {
    let ended = key.versions.iter().filter(|version| version.ending == Some(Ending::Final));
    let older = ended.filter(|version| key.state < KeyState::Destroyed && Some(*version) != key.newest());
    older.map(|version| version.wrapped.sealed_to(key.keyring))
}

fn add_one<K: Ord + Copy>(counts: &mut OrdMap<K, u32>, of: K) {
    // Most entries are new, and `OrdMap::entry` would search for each of them three times.
    if let Some(before) = counts.insert(of, 1) {
        counts.insert(of, before + 1);
    }
}

fn take_one<K: Ord + Clone>(counts: &mut OrdMap<K, u32>, of: &K) {
    if let Some(count) = counts.get_mut(of) {
        *count -= 1;
        if *count == 0 {
            counts.remove(of);
        }
    }
}

pub(super) fn name_hash(keyring: KeyringId, name: &str) -> NameHash {
    let digest: [u8; 32] = Sha256::new().chain_update(keyring.as_bytes()).chain_update(name).finalize().into();
    let (hash, _) = digest.split_first_chunk().expect("a digest is longer than eight bytes");
    *hash
}

/// Returns the range of all revocations of a subject.
fn all_of(subject: &Subject) -> RangeInclusive<(Subject, StatementId)> {
    (subject.clone(), StatementId::from_bytes([0; 32]))..=(subject.clone(), StatementId::from_bytes([u8::MAX; 32]))
}
