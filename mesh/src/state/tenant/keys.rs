//! A key, from the statements about it alone.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use keymesh_wire::body::{Body, Ending, KeyState, KeyStateChange, KeyVote, Owner, WrappedVersion};
use keymesh_wire::ids::{BlobHash, KeyringId, PrincipalId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::attributes::{EarlierAttributes, fold_attributes};
use super::owners;
use super::serialise::is_default;
use super::tenures::{self, Tenure};
use crate::archive::record;
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{Graph, Index};

/// A key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Key {
    pub keyring: KeyringId,
    /// Its names, sorted. A list takes less memory than a set, and a tenant can have millions of keys.
    pub names: Box<[String]>,
    /// Its versions, oldest first by signed time.
    pub versions: Vec<KeyVersion>,
    /// Its state.
    pub state: KeyState,
    /// The earliest time at which its ciphertexts are erased, if it is destroyed; see [`super::TenantState::is_erasure_final`].
    pub erase_after: Option<WallTime>,
    /// The ciphertext of the attributes that gateways store for their clients.
    #[serde(skip_serializing_if = "is_default")]
    pub attributes: Option<BlobHash>,
    /// The ciphertexts of earlier attributes.
    #[serde(skip)]
    pub earlier_attributes: Option<Box<EarlierAttributes>>,
    /// The machine for which `context.owns` is true.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: Option<Box<Owner>>,
    /// True if it has an owner, or lacks one only until admins' assignments are settled.
    #[serde(skip)]
    pub is_reserved: bool,
    /// Absent if there is nothing to say.
    #[serde(skip_serializing_if = "tenures::is_plain")]
    pub tenure: Option<Box<Tenure>>,
}

/// A version of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KeyVersion {
    /// Its ciphertext, and the generation that it is sealed to.
    pub wrapped: WrappedVersion,
    /// The time of its creation, by its author's clock.
    pub time: WallTime,
    /// The height of the statement that created it.
    #[serde(skip)]
    pub height: u64,
    /// The person or program that created it, and so knew its material. Nodes of earlier versions do not show it.
    #[serde(skip)]
    pub author: Option<PrincipalId>,
    /// True if its author has lost the right to create it. It can be opened like any other, but does not count as the
    /// newest.
    #[serde(skip_serializing_if = "is_default")]
    pub late: bool,
    /// True if the key's owner generated it. Its author is then the machine's agent, which needs no role.
    #[serde(skip_serializing_if = "is_default")]
    pub is_own: bool,
    /// The progress of its end, if admins have decided on that.
    #[serde(skip_serializing_if = "is_default")]
    pub ending: Option<Ending>,
}

record!(KeyVersion { wrapped, time, height, author, late, is_own, ending });

/// A key as it is in the archive.
pub(super) struct KeyRow {
    keyring: KeyringId,
    names: Vec<String>,
    versions: Vec<KeyVersion>,
    state: KeyState,
    erase_after: Option<WallTime>,
    attributes: Option<BlobHash>,
    earlier_attributes: Option<Box<EarlierAttributes>>,
    owner: Option<Box<Owner>>,
    is_reserved: bool,
    tenure: Option<Box<Tenure>>,
}

record!(KeyRow {
    keyring,
    names,
    versions,
    state,
    erase_after,
    attributes,
    earlier_attributes,
    owner,
    is_reserved,
    tenure
});

impl From<&Key> for KeyRow {
    fn from(key: &Key) -> Self {
        let Key {
            keyring,
            names,
            versions,
            state,
            erase_after,
            attributes,
            earlier_attributes,
            owner,
            is_reserved,
            tenure,
        } = key.clone();
        Self {
            keyring,
            names: names.into(),
            versions,
            state,
            erase_after,
            attributes,
            earlier_attributes,
            owner,
            is_reserved,
            tenure,
        }
    }
}

impl From<KeyRow> for Key {
    fn from(row: KeyRow) -> Self {
        let KeyRow {
            keyring,
            names,
            mut versions,
            state,
            erase_after,
            attributes,
            earlier_attributes,
            owner,
            is_reserved,
            tenure,
        } = row;
        versions.shrink_to_fit();
        Self {
            keyring,
            names: names.into(),
            versions,
            state,
            erase_after,
            attributes,
            earlier_attributes,
            owner,
            is_reserved,
            tenure,
        }
    }
}

impl Key {
    /// Returns true if it is in this keyring and has this name.
    pub fn has_name(&self, keyring: KeyringId, name: &str) -> bool {
        self.keyring == keyring && self.names.iter().any(|known| known == name)
    }

    /// Returns the version that is released if the request names none: the one with the latest signed time. If several
    /// have the maximum possible time, the latest statement wins, so that a version with this time does not stay the
    /// newest.
    pub fn newest(&self) -> Option<&KeyVersion> {
        let last_time = WallTime(u64::MAX);
        self.versions.iter().max_by_key(|version| {
            let height = if version.time == last_time { version.height } else { 0 };
            (!version.late, version.time, height, version.wrapped.version)
        })
    }

    /// Returns all ciphertexts of the key: those of its versions, and of its present and earlier attributes. Envelopes do
    /// not count, because keys share them.
    pub fn ciphertexts(&self) -> impl Iterator<Item = BlobHash> {
        self.versions.iter().map(|version| version.wrapped.ciphertext).chain(self.all_attributes())
    }

    /// Returns the ciphertexts of its present and earlier attributes, starting with the newest.
    pub fn all_attributes(&self) -> impl Iterator<Item = BlobHash> {
        let earlier = self.earlier_attributes.iter().flat_map(|earlier| earlier.kept.iter().chain(&earlier.obsolete));
        self.attributes.iter().chain(earlier).copied()
    }

    /// Returns the ciphertexts of the attributes that nodes keep as long as the key is not destroyed.
    pub(super) fn kept_attributes(&self) -> impl Iterator<Item = &BlobHash> {
        self.attributes.iter().chain(self.earlier_attributes.iter().flat_map(|earlier| &earlier.kept))
    }

    /// Folds the statements about a key, which must be in effect and in the order of their ids. Returns `None` if none
    /// of them creates it. The result has its first owner. `voted` are the versions that have enough votes. `only_suspends` selects the
    /// deactivations and destructions that have no further effect.
    pub(super) fn fold(
        graph: &Graph,
        authority: &Authority<'_>,
        statements: &[Index],
        voted: Vec<(&KeyVote, KeyVersion)>,
        only_suspends: impl Fn(Index, KeyState) -> bool,
    ) -> Option<Self> {
        let statement = |index: Index| &graph.entries()[index].statement;
        let makes = |index: &Index| match statement(*index).body() {
            Some(Body::CreateKey(new)) => Some((*index, new)),
            _ => None,
        };
        let made: Vec<_> = statements.iter().filter_map(makes).collect();
        let senior = match made.as_slice() {
            [only] => vec![*only],
            others => others.iter().copied().min_set_by_key(|(index, _)| authority.seniority(*index)),
        };
        // If an author used the same nonce several times, the key was created by the statement that precedes the others
        // or, of several concurrent ones, by the one with the lowest id. Later ones do not change it.
        let first = match senior.as_slice() {
            [] | [_] => senior.first(),
            several => {
                let all: BTreeSet<Index> = several.iter().map(|(index, _)| *index).collect();
                let later = graph.descendants_of_any(&all, &all);
                several.iter().find(|(index, _)| !later.contains(index))
            }
        };
        let is_strict = authority.has(Rule::REPEATED_NONCES_GIVE_NOTHING);
        let is_repeated = |index: &Index| makes(index).is_some() && first.is_some_and(|(first, _)| first != index);
        let naming: Vec<Index> =
            statements.iter().copied().filter(|index| !(is_strict && is_repeated(index))).collect();
        let mut names = names(graph, authority, &naming);
        let (keyring, mut signed, owner) = match first {
            Some((first, new)) => (new.keyring, vec![(*first, &new.version)], owners::named_at_creation(&senior)),
            None => {
                let (keyring, own) = voted.iter().find_map(|(vote, _)| Some((vote.keyring, vote.own.as_ref()?)))?;
                names.extend(names.is_empty().then(|| own.name()));
                (keyring, Vec::new(), Some(Box::new(own.owner.clone())))
            }
        };
        // A destruction can name any keyring in which the key was created, so that creating the key again does not undo it.
        // Only admins sign one. For other changes, a role in the named keyring is enough.
        let counts = |change: &KeyStateChange| {
            let may_differ = !is_strict || change.state == KeyState::Destroyed;
            change.keyring == keyring || (may_differ && made.iter().any(|(_, new)| new.keyring == change.keyring))
        };
        let mut key = Self {
            keyring,
            names: names.into_iter().collect(),
            versions: Vec::new(),
            state: KeyState::Active,
            erase_after: None,
            attributes: None,
            earlier_attributes: None,
            is_reserved: false,
            owner,
            tenure: None,
        };
        let mut attributes = Vec::new();
        for index in statements {
            match statement(*index).body() {
                Some(Body::AddVersion(new)) if new.keyring == key.keyring => {
                    signed.push((*index, &new.version));
                }
                Some(Body::SetAttributes(new)) if new.keyring == key.keyring => attributes.push((*index, new.record)),
                Some(Body::SetKeyState(change)) if counts(change) => {
                    let state = if only_suspends(*index, change.state) { KeyState::Suspended } else { change.state };
                    key.state = key.state.max(state);
                    if state == KeyState::Destroyed {
                        let after = Some(authority.erasure_time(*index).after());
                        key.erase_after = [key.erase_after, after].into_iter().flatten().min();
                    }
                }
                _ => {}
            }
        }
        let voted = voted.into_iter().filter(|(vote, _)| vote.keyring == keyring).map(|(_, version)| version);
        key.versions = distinct_versions(graph, authority, signed, voted);
        key.versions.sort_by_key(|version| (version.time, version.wrapped.version));
        key.versions.dedup_by_key(|version| version.wrapped.version);
        (key.attributes, key.earlier_attributes) = fold_attributes(graph, authority, &attributes);
        Some(key)
    }
}

/// Returns one version for each id, because a disk depends on its bytes (I11). Timely votes prevail over a statement, and that
/// over late votes.
fn distinct_versions(
    graph: &Graph,
    authority: &Authority<'_>,
    mut signed: Vec<(Index, &WrappedVersion)>,
    voted: impl Iterator<Item = KeyVersion>,
) -> Vec<KeyVersion> {
    let is_strict = authority.has(Rule::FINAL_CREATIONS_STAY);
    // Ranks may have to be read from the archive.
    if signed.iter().map(|(_, wrapped)| wrapped.version).collect::<BTreeSet<_>>().len() < signed.len() {
        signed.sort_by_cached_key(|(index, _)| authority.seniority(*index));
    }
    let signed = signed.into_iter().map(|(index, wrapped)| version_of(graph, authority, index, wrapped));
    let (late, timely): (Vec<_>, Vec<_>) = voted.partition(|version| version.late);
    let (mut versions, mut ids) = (timely.into_iter().chain(signed).chain(late).collect_vec(), BTreeSet::new());
    versions.retain(|version| ids.insert(version.wrapped.version) || !is_strict);
    versions.shrink_to_fit();
    versions
}

/// Returns true if these statements create a key or a version twice. A block can then change which one counts.
pub(super) fn is_contested(graph: &Graph, statements: &[Index]) -> bool {
    let (mut is_created, mut ids) = (false, BTreeSet::new());
    statements.iter().any(|index| match graph.entries()[*index].statement.body() {
        Some(Body::CreateKey(new)) => std::mem::replace(&mut is_created, true) || !ids.insert(new.version.version),
        Some(Body::AddVersion(new)) => !ids.insert(new.version.version),
        _ => false,
    })
}

fn version_of(graph: &Graph, authority: &Authority<'_>, made: Index, wrapped: &WrappedVersion) -> KeyVersion {
    let entry = &graph.entries()[made];
    KeyVersion {
        wrapped: wrapped.clone(),
        time: entry.statement.time(),
        height: entry.height(),
        author: Some(entry.statement.author()),
        late: authority.is_late(made),
        is_own: false,
        ending: None,
    }
}

/// Returns the names of a namespace, keyring or key: those of its latest renamings, including concurrent ones, or the
/// original names if it was never renamed. Late statements give no name.
pub(super) fn names(graph: &Graph, authority: &Authority<'_>, statements: &[Index]) -> BTreeSet<String> {
    let (mut original, mut renamings) = (Vec::new(), Vec::new());
    for index in statements.iter().copied().filter(|index| !authority.is_late(*index)) {
        match graph.entries()[index].statement.body() {
            Some(Body::CreateNamespace(new)) => original.push(&new.name),
            Some(Body::CreateKeyring(new)) => original.push(&new.name),
            Some(Body::CreateKey(new)) => original.push(&new.name),
            Some(Body::Rename(renaming) | Body::SetName(renaming)) => renamings.push((index, &renaming.name)),
            _ => {}
        }
    }
    if renamings.is_empty() {
        return original.into_iter().cloned().collect();
    }
    graph.newest(renamings, |(index, _)| *index).into_iter().map(|(_, name)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use keymesh_wire::body::{Named, Renaming};

    use super::*;
    use crate::state::authority::AuthorityState;
    use crate::state::tests::document_builder::{identity, signed, tenant_genesis};

    /// Folds the names of an object after these concurrent renamings several `times`, and returns how long it took. Only
    /// the test reads a clock, not the code under test.
    #[allow(clippy::disallowed_methods)]
    fn time_of_names(graph: &Graph, renamings: &[Index], times: usize) -> Duration {
        let judgement = AuthorityState::default();
        let authority = Authority::made(graph, &judgement);
        let started = Instant::now();
        for _ in 0..times {
            assert_eq!(names(graph, &authority, renamings).len(), renamings.len());
        }
        started.elapsed()
    }

    #[test]
    fn the_time_for_names_does_not_grow_with_the_square_of_concurrent_renamings() {
        let author = identity("ann");
        let genesis = tenant_genesis(&["ann"], 1);
        let (document, parents) = (genesis.document(), vec![genesis.id()]);
        let object = Named::Namespace(genesis.id().into());
        let mut graph = Graph::begin(genesis);
        for number in 0..20_000 {
            let renaming = Body::Rename(Renaming { object, name: number.to_string() });
            graph.insert(signed(&author, &renaming, Some(document), parents.clone(), 1));
        }
        let renamings: Vec<Index> = (1..graph.len()).collect();
        let tenth = &renamings[..renamings.len() / 10];
        // All at once should take about as long as ten times a tenth. If each is compared with every other, it takes
        // ten times as long. Other programs can interrupt one of the two measurements, so there are several attempts.
        let is_linear = |_| time_of_names(&graph, &renamings, 1) < time_of_names(&graph, tenth, 10) * 5;
        assert!((0..5).any(is_linear), "the time grows with the square of their number");
    }
}
