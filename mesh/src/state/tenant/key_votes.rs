//! The versions that machines generated for their own keys, by the votes of custodians.
//!
//! A version exists once the custodians of its root have cast as many equal votes as bind an instance. That root must protect
//! the keyring, or have protected it, so the custodians of a weaker root cannot add versions there (I12).
//!
//! A version stays if its voters lose their seats before the votes are final, because a disk may depend on it (I11). It is
//! then late, like that of a removed admin. The same applies if their root is replaced by then, because they may be compromised.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CustodyClass, KeyVote};
use keymesh_wire::codec;
use keymesh_wire::ids::{KeyId, KeyringId, NodeId, RootId};

use super::enrolments::EnrolmentVoters;
use super::{KeyVersion, Keyring, TenantState};
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// The roots that have protected each quorum keyring, starting with its first, and the blocks after which they did.
pub(super) type KeyringRoots = BTreeMap<KeyringId, Vec<(u32, RootId)>>;

/// The result of the votes on one key.
#[derive(Debug, Default)]
pub(super) struct KeyVotes<'g> {
    /// The votes that are enough, each with its version.
    pub(super) decided: Vec<(&'g KeyVote, KeyVersion)>,
    /// True if other votes are too few. They can be enough after a loss of custodians.
    pub(super) has_undecided: bool,
}

/// The custodians who cast one vote.
#[derive(Default)]
struct Voters {
    all: BTreeSet<NodeId>,
    in_time: BTreeSet<NodeId>,
}

impl<'g> KeyVotes<'g> {
    /// Counts the votes among the statements about a key, which must be in effect.
    pub(super) fn count(
        (graph, authority): (&'g Graph, &Authority<'_>),
        statements: &[Index],
        (roots, keyrings): (&[EnrolmentVoters], &KeyringRoots),
    ) -> Self {
        let mut ballots: BTreeMap<Vec<u8>, (&KeyVote, Voters)> = BTreeMap::new();
        for index in statements {
            let statement = &graph.entries()[*index].statement;
            let Some(Body::VoteKey(vote)) = statement.body() else { continue };
            if vote.own.as_ref().is_none_or(|own| own.id(&graph.document().into(), &vote.keyring) == vote.key) {
                let (_, voters) = ballots.entry(codec::encode(vote)).or_insert_with(|| (vote, Voters::default()));
                voters.all.insert(statement.author());
                let is_current =
                    root_before(authority.blocks().since(*index), vote, keyrings) == root_of(vote, keyrings);
                voters.in_time.extend((is_current && !authority.is_late(*index)).then(|| statement.author()));
            }
        }
        let mut counted = Self::default();
        for (vote, voters) in ballots.into_values() {
            let root = root_of(vote, keyrings).and_then(|root| roots.iter().find(|voters| voters.root == root));
            let is_enough =
                |nodes: &BTreeSet<NodeId>| root.is_some_and(|root| root.is_enough(|node| nodes.contains(node)));
            if !is_enough(&voters.all) {
                counted.has_undecided = true;
                continue;
            }
            let (wrapped, author, late) = (vote.version.clone(), Some(vote.agent), !is_enough(&voters.in_time));
            counted.decided.push((
                vote,
                KeyVersion { wrapped, time: vote.time, height: 0, author, late, is_own: true, ending: None },
            ));
        }
        counted.decided.sort_by_key(|(_, version)| (version.late, version.time));
        counted
    }
}

/// Returns the root that a version is sealed to, if it is one of its keyring's.
fn root_of(vote: &KeyVote, keyrings: &KeyringRoots) -> Option<RootId> {
    let mut roots = keyrings.get(&vote.keyring)?.iter().map(|(_, root)| *root);
    roots.find(|root| vote.version.opened.is_none_or(|named| RootId::from(named) == *root))
}

/// Returns the root that a version's keyring had before a block.
fn root_before(block: u32, vote: &KeyVote, keyrings: &KeyringRoots) -> Option<RootId> {
    keyrings.get(&vote.keyring)?.iter().rfind(|(after, _)| *after < block).map(|(_, root)| *root)
}

impl TenantState {
    pub(super) fn keyring_roots(&self, authority: &Authority<'_>) -> KeyringRoots {
        let succession = authority.succession();
        let of_keyring = |keyring: &Keyring| succession.roots_after(keyring.first_root.unwrap_or(keyring.root));
        let quorum = self.keyrings.iter().filter(|(_, keyring)| keyring.class == CustodyClass::Quorum);
        quorum.map(|(id, keyring)| (*id, of_keyring(keyring))).collect()
    }

    /// Returns the keys in memory to which votes have added a version. Reads all keys.
    pub(super) fn voted_keys(&self) -> impl Iterator<Item = &KeyId> {
        self.keys.iter().filter(|(_, key)| key.versions.iter().any(|version| version.is_own)).map(|(id, _)| id)
    }
}
