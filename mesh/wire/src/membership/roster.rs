//! Rosters: the members of the mesh, confirmed by the nodes that vote on its blocks.
//!
//! Founders can be removed, but their signatures under admissions remain valid for everyone who knows only the mesh id.
//! A client therefore remembers the voters of the last roster that it verified ([`RosterPin`]), and accepts a later one
//! only if enough of these voters confirmed it. Nodes that voted before a change confirm it, too, so a client that was
//! off follows the changes one by one.
//!
//! **Who is enough:** a quorum of the remembered voters. Voters that enough founders removed do not count, because
//! operators replace destroyed nodes without them. Nor do those that more than half of the operators removed or declared
//! lost, if the remembered voters confirmed who the operators are. Of two voters, one is enough if the other no longer
//! belongs to the mesh, because no node can confirm its own removal. After the loss of all voters, the operators name
//! others ([`super::operators`]), even from a backup that is older than the remembered roster ([`OperatorMemory`]).
//!
//! **Without a remembered roster**, a client knows only the founders. It starts with a roster whose voters they admitted,
//! and follows the changes from there, whoever admitted the later nodes.
//!
//! **Freshness.** Such a client can verify that a list of members was true, but not that it still is. A former member can
//! show it the list of an earlier day. A false list takes the keys of enough founders, of a quorum of the nodes that voted
//! at one time, or of more than half of the operators of one time. One former node or operator has these only if the mesh
//! once had no other. A client that remembers a roster accepts no older one. Agents that remember none compare the lists of
//! two nodes.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::operators::{ConfirmedOperators, Decisions};
use super::{MEMBERSHIP_BYTES, Members, OperatorMemory};
use crate::api::{Membership, SignedRoster};
use crate::body::{BlockMessage, BlockStatement, Body, NodeCard};
use crate::codec;
use crate::ids::{BlobHash, MeshId, NodeId};
use crate::limits;
use crate::quorum::Quorum;
use crate::statement::CheckedStatement;
use crate::suite::Suite;
use crate::time::WallTime;

/// Maximum number of rosters that a client verifies in one response, and of lists of operators.
const MAX_ROSTERS: usize = 512;
/// Maximum number of statements about lost nodes that a client verifies in one response.
const MAX_DECISIONS: usize = 4096;
/// Maximum number of confirmations that a client verifies for each: those of the voters before and after the change.
const MAX_CONFIRMATIONS: usize = 2 * limits::VOTERS;

/// The members of a mesh and the nodes that vote on its blocks, after a block.
///
/// Every voter signs the hash of each new roster ([`BlockMessage::Members`]). A client that remembers the voters of the
/// last roster can therefore verify the next one, whatever former founders sign.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Roster {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub mesh: MeshId,
    /// The number of the block that changed the members or the voters.
    #[n(2)]
    pub block: u32,
    /// The members, ordered by id.
    #[n(3)]
    pub nodes: Vec<NodeCard>,
    /// The voters, ordered by id.
    #[n(4)]
    pub voters: Vec<NodeId>,
}

impl Roster {
    /// Returns the hash that voters sign.
    pub fn hash(&self) -> BlobHash {
        let hash = Sha256::new_with_prefix(b"keymesh roster v1").chain_update(codec::encode(self));
        BlobHash::from_bytes(hash.finalize().into())
    }

    /// Returns the number of voters that must have signed a later roster: two sets of this size share an honest one, if
    /// at most a third is dishonest.
    pub fn quorum(&self) -> usize {
        quorum(self.voters.len())
    }

    fn has(&self, node: &NodeId) -> bool {
        self.nodes.iter().any(|card| card.node == *node) || self.voters.contains(node)
    }
}

fn quorum(voters: usize) -> usize {
    Quorum::of_voters(voters).to_agree()
}

/// A roster with the statements by which nodes confirmed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmedRoster {
    pub roster: Roster,
    /// The envelope of each node's confirmation.
    pub confirmations: BTreeMap<NodeId, Vec<u8>>,
}

impl ConfirmedRoster {
    /// Verifies a roster that a node sent. Ignores confirmations that are invalid or about something else. Returns
    /// `None` for a roster of another mesh, or of an unknown form.
    pub fn verify(mesh: MeshId, sent: &SignedRoster) -> Option<Self> {
        let roster: Roster = codec::decode(&sent.roster, MEMBERSHIP_BYTES).ok()?;
        let is_ordered = roster.voters.is_sorted_by(|a, b| a < b) && roster.nodes.is_sorted_by(|a, b| a.node < b.node);
        if roster.suite != Suite::V1 || roster.mesh != mesh || roster.voters.is_empty() || !is_ordered {
            return None;
        }
        let confirmations = confirmations(mesh, roster.block, roster.hash(), &sent.confirmations);
        Some(Self { roster, confirmations })
    }

    /// Returns the roster in the form that clients get.
    pub fn to_signed(&self) -> SignedRoster {
        let confirmations = self.confirmations.values().cloned().collect();
        SignedRoster { roster: codec::encode(&self.roster), confirmations }
    }

    /// Returns true if a quorum of this roster's voters confirmed a later one.
    pub(super) fn vouches_for(&self, later: &Self) -> bool {
        later.count(&self.roster.voters) >= self.roster.quorum()
    }

    /// Returns the number of these nodes that confirmed the roster.
    pub(super) fn count<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> usize {
        nodes.into_iter().filter(|node| self.confirmations.contains_key(*node)).count()
    }
}

/// Returns the valid confirmations of a list after a block, by the node that signed them.
pub(super) fn confirmations(
    mesh: MeshId,
    block: u32,
    hash: BlobHash,
    envelopes: &[Vec<u8>],
) -> BTreeMap<NodeId, Vec<u8>> {
    let expected = Body::Block(BlockStatement { number: block, act: BlockMessage::Members { roster: hash } });
    let confirmation = |envelope: &Vec<u8>| {
        let statement = CheckedStatement::from_bytes(envelope).ok()?;
        let is_right = statement.document() == mesh.into() && statement.body() == Some(&expected);
        is_right.then(|| (statement.author(), envelope.clone()))
    };
    envelopes.iter().take(MAX_CONFIRMATIONS).filter_map(confirmation).collect()
}

/// Selects the rosters with which a client can verify the newest one. `all` are ordered by block. `since` is the block
/// of the roster that the client remembers, if any.
pub fn select_rosters(all: &[ConfirmedRoster], since: Option<u32>) -> Vec<&ConfirmedRoster> {
    let Some(since) = since else {
        let is_confirmed = |known: &&ConfirmedRoster| known.count(&known.roster.voters) >= known.roster.quorum();
        return all.iter().rev().find(is_confirmed).into_iter().collect();
    };
    // The client needs the remembered roster again if no later one is confirmed yet.
    select_from(all, all.iter().rposition(|known| known.roster.block <= since).unwrap_or(0))
}

/// Selects the rosters that lead from this one to the newest.
pub(super) fn select_from(all: &[ConfirmedRoster], first: usize) -> Vec<&ConfirmedRoster> {
    let mut last = first;
    let mut selected: Vec<&ConfirmedRoster> = all.get(last).into_iter().collect();
    while last + 1 < all.len() {
        let is_confirmed = |next: &usize| all[last].vouches_for(&all[*next]);
        last = (last + 1..all.len()).rev().find(is_confirmed).unwrap_or(last + 1);
        selected.push(&all[last]);
    }
    selected
}

/// What a client remembers of the last roster that it verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterPin {
    /// The number of the block that changed the members or the voters.
    pub block: u32,
    /// The hash of the roster.
    pub hash: BlobHash,
    pub voters: Vec<NodeId>,
}

impl From<&Roster> for RosterPin {
    fn from(roster: &Roster) -> Self {
        Self { block: roster.block, hash: roster.hash(), voters: roster.voters.clone() }
    }
}

/// What operators decided about lost voters, as a node sent it.
struct Replacements {
    operators: Vec<ConfirmedOperators>,
    decisions: Decisions,
    /// The nodes that enough founders removed.
    removed: BTreeSet<NodeId>,
    memory: OperatorMemory,
}

impl Replacements {
    /// Returns the lists of operators that these voters confirmed, except those that the client knows to be outdated.
    fn confirmed_by(&self, pin: &RosterPin) -> impl Iterator<Item = ConfirmedOperators> {
        self.operators.iter().filter_map(|known| known.by_quorum(&pin.voters, pin.block.max(self.memory.block())))
    }

    /// Returns the time of a restore that is new to the client, and whose nodes confirmed this roster.
    fn restore_with(&self, roster: &ConfirmedRoster, trail: &[RosterPin]) -> Option<WallTime> {
        let shown: Vec<ConfirmedOperators> = trail.iter().flat_map(|pin| self.confirmed_by(pin)).collect();
        let restores = self
            .memory
            .deciders(shown.iter())
            .flat_map(|(list, after)| self.decisions.restored(list).filter(move |(_, signed)| *signed > after));
        restores.filter(|(nodes, _)| roster.count(*nodes) >= quorum(nodes.len())).map(|(_, signed)| signed).max()
    }
}

impl RosterPin {
    /// Returns true if enough of the remembered voters confirmed a later roster.
    fn vouches_for(&self, later: &ConfirmedRoster, replacements: &Replacements) -> bool {
        later.roster.block > self.block
            && (later.count(&self.voters) >= quorum(self.voters.len())
                || self.is_confirmed_by_the_others(later, &replacements.removed)
                || self.is_confirmed_by_replacements(later, replacements))
    }

    /// Returns true if enough voters confirmed a later roster, without those that are `gone`.
    fn is_confirmed_by_the_others(&self, later: &ConfirmedRoster, gone: &BTreeSet<NodeId>) -> bool {
        let present: Vec<&NodeId> = self.voters.iter().filter(|voter| !gone.contains(*voter)).collect();
        let remaining: Vec<&NodeId> = self.voters.iter().filter(|voter| later.roster.has(voter)).collect();
        let is_enough =
            |voters: &[&NodeId]| !voters.is_empty() && later.count(voters.iter().copied()) >= quorum(voters.len());
        is_enough(&present) || (self.voters.len() == 2 && remaining.len() == 1 && is_enough(&remaining))
    }

    /// Returns true if more than half of the operators gave up lost voters, and enough of the others confirmed a later roster.
    fn is_confirmed_by_replacements(&self, later: &ConfirmedRoster, replacements: &Replacements) -> bool {
        replacements.confirmed_by(self).any(|known| {
            let gone: BTreeSet<NodeId> = replacements.decisions.gone(&known.list).copied().collect();
            !gone.is_empty() && self.is_confirmed_by_the_others(later, &gone)
        })
    }
}

/// The reason why a client that remembers a roster does not accept the one of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RosterError {
    /// The node sent no roster, or one that other nodes made.
    #[error("the nodes that vote in this mesh have not confirmed its list of members")]
    Unconfirmed,
    /// The node is behind, or it replays an old roster.
    #[error("its list of members is older than the last one that this machine saw")]
    Outdated,
}

impl Members {
    /// Does the same as [`Members::follow`] with rosters alone.
    ///
    /// # Errors
    /// [`RosterError`].
    pub fn confirmed(
        self,
        pin: Option<&RosterPin>,
        sent: &[SignedRoster],
        first_votes: usize,
    ) -> Result<(Self, Option<RosterPin>), RosterError> {
        self.follow(pin, &Membership { rosters: sent.to_vec(), ..Membership::default() }, first_votes)
    }

    /// Replaces the members that the founders admitted by those of the newest roster that the client can verify.
    ///
    /// A client that remembers a roster accepts only one that follows from it. Otherwise, the client starts with a roster
    /// that a quorum of its own voters confirmed, counting only voters that the founders admitted. `first_votes` is the
    /// least number of voters for that. One dishonest node could claim to be the whole mesh, so it should be 2 unless the
    /// client knows only one node. Without such a roster, the founders' choice remains.
    ///
    /// Also returns what the client has to remember from now on.
    ///
    /// # Errors
    /// [`RosterError`].
    pub fn follow(
        self,
        pin: Option<&RosterPin>,
        shown: &Membership,
        first_votes: usize,
    ) -> Result<(Self, Option<RosterPin>), RosterError> {
        self.follow_with(pin, OperatorMemory::default(), shown, first_votes)
    }

    /// Does the same as [`Members::follow`] for a client that also remembers the operators.
    ///
    /// # Errors
    /// [`RosterError`].
    pub fn follow_with(
        self,
        pin: Option<&RosterPin>,
        memory: OperatorMemory,
        shown: &Membership,
        first_votes: usize,
    ) -> Result<(Self, Option<RosterPin>), RosterError> {
        let verified = shown.rosters.iter().take(MAX_ROSTERS);
        let mut rosters: Vec<ConfirmedRoster> =
            verified.filter_map(|sent| ConfirmedRoster::verify(self.mesh, sent)).collect();
        rosters.sort_by_key(|known| known.roster.block);
        let operators = shown.operators.iter().take(MAX_ROSTERS);
        let mut replacements = Replacements {
            operators: operators.filter_map(|sent| ConfirmedOperators::verify(self.mesh, sent)).collect(),
            decisions: Decisions::read(self.mesh, &shown.decisions[..shown.decisions.len().min(MAX_DECISIONS)]),
            removed: self.removed.clone(),
            memory,
        };
        let is_outdated = pin.is_some_and(|pin| rosters.last().is_some_and(|last| last.roster.block < pin.block));
        let mut trail: Vec<RosterPin> = pin.cloned().into_iter().collect();
        let mut newest = None;
        for known in rosters {
            let next = RosterPin::from(&known.roster);
            if pin.is_some_and(|pin| pin.hash == next.hash) {
                newest.get_or_insert(known.roster);
            } else if (pin.is_none() && self.has_chosen(&known, first_votes))
                || trail.iter().any(|earlier| earlier.vouches_for(&known, &replacements))
            {
                trail.push(next);
                newest = Some(known.roster);
            } else if let Some(signed) = replacements.restore_with(&known, &trail) {
                // The replaced voters vouch for nothing any more.
                (trail, newest) = (vec![next], Some(known.roster));
                replacements.memory.follow_restore(signed);
            }
        }
        match newest {
            Some(roster) => Ok(self.with_roster(roster, replacements)),
            None if pin.is_none() => Ok((self, None)),
            None if is_outdated => Err(RosterError::Outdated),
            None => Err(RosterError::Unconfirmed),
        }
    }

    /// Returns true if a quorum of a roster's voters, and at least `first_votes`, confirmed it and were admitted by the
    /// founders.
    pub(super) fn has_chosen(&self, known: &ConfirmedRoster, first_votes: usize) -> bool {
        let admitted = known.roster.voters.iter().filter(|voter| self.nodes.contains_key(*voter));
        known.count(admitted) >= known.roster.quorum().max(first_votes)
    }

    fn with_roster(self, roster: Roster, replacements: Replacements) -> (Self, Option<RosterPin>) {
        let pin = RosterPin::from(&roster);
        let mut memory = replacements.memory.clone();
        replacements.confirmed_by(&pin).for_each(|known| memory.update(&known));
        let nodes = roster.nodes.into_iter().map(|card| (card.node, card)).collect();
        (Self { nodes, block: Some(pin.block), memory, ..self }, Some(pin))
    }
}
