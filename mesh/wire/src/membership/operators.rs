//! The operators of the mesh, as its voters confirmed them, and what they decided about lost nodes.
//!
//! A roster follows from the previous one by the votes of nodes. Lost nodes cannot vote. More than half of the operators
//! then decide who continues, and a client has to know who the operators are. So the voters confirm the list of
//! operators in the same way as a roster.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::{MEMBERSHIP_BYTES, confirmations};
use crate::api::SignedOperators;
use crate::body::{Body, Restore};
use crate::codec;
use crate::ids::{BlobHash, MeshId, NodeId, PrincipalId, StatementId};
use crate::quorum::{Quorum, majority};
use crate::statement::CheckedStatement;
use crate::suite::Suite;
use crate::time::WallTime;

/// The operators of a mesh after a block.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OperatorList {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub mesh: MeshId,
    /// The number of the block that changed the operators or the roster.
    #[n(2)]
    pub block: u32,
    /// The operators, ordered by id.
    #[n(3)]
    pub operators: Vec<PrincipalId>,
    /// The restores that the mesh followed before, by [`restore_hash`]. They cannot replace its nodes again.
    #[n(4)]
    pub restores: Vec<BlobHash>,
}

impl OperatorList {
    /// Returns the hash that voters sign.
    pub fn hash(&self) -> BlobHash {
        let hash = Sha256::new_with_prefix(b"keymesh operators v1").chain_update(codec::encode(self));
        BlobHash::from_bytes(hash.finalize().into())
    }

    fn is_majority(&self, signers: &BTreeSet<PrincipalId>) -> bool {
        let agreeing = self.operators.iter().filter(|operator| signers.contains(operator)).count();
        agreeing >= majority(self.operators.len())
    }
}

/// Returns the hash that identifies a restore, whoever proposed it.
pub fn restore_hash(restore: &Restore) -> BlobHash {
    BlobHash::of(&codec::encode(restore))
}

/// A list of operators with the statements by which nodes confirmed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmedOperators {
    pub list: OperatorList,
    /// The envelope of each node's confirmation.
    pub confirmations: BTreeMap<NodeId, Vec<u8>>,
}

impl ConfirmedOperators {
    /// Verifies a list that a node sent. Ignores confirmations that are invalid or about something else. Returns `None`
    /// for a list of another mesh, or of an unknown form.
    pub fn verify(mesh: MeshId, sent: &SignedOperators) -> Option<Self> {
        let list: OperatorList = codec::decode(&sent.operators, MEMBERSHIP_BYTES).ok()?;
        let is_ordered = list.operators.is_sorted_by(|a, b| a < b);
        if list.suite != Suite::V1 || list.mesh != mesh || list.operators.is_empty() || !is_ordered {
            return None;
        }
        let confirmations = confirmations(mesh, list.block, list.hash(), &sent.confirmations);
        Some(Self { list, confirmations })
    }

    /// Returns the list with only the confirmations of these voters, if they are a quorum, and if it is not older than `block`.
    pub(super) fn by_quorum(&self, voters: &[NodeId], block: u32) -> Option<Self> {
        let mut known = self.clone();
        known.confirmations.retain(|node, _| voters.contains(node));
        (self.list.block >= block && known.confirmations.len() >= Quorum::of_voters(voters.len()).to_agree())
            .then_some(known)
    }

    /// Returns the list in the form that clients get.
    pub fn to_signed(&self) -> SignedOperators {
        let confirmations = self.confirmations.values().cloned().collect();
        SignedOperators { operators: codec::encode(&self.list), confirmations }
    }

    /// Returns the lower median of the times of its confirmations, which one wrong clock cannot move far.
    pub(super) fn time(&self) -> WallTime {
        let statements = self.confirmations.values().filter_map(|envelope| CheckedStatement::from_bytes(envelope).ok());
        let mut times: Vec<WallTime> = statements.map(|statement| statement.time()).collect();
        times.sort_unstable();
        times.get(times.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Returns the number of these nodes that confirmed the list.
    pub(super) fn count<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> usize {
        nodes.into_iter().filter(|node| self.confirmations.contains_key(*node)).count()
    }
}

/// What operators decided about lost nodes, with everyone who signed it. Equal proposals count together.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    /// The nodes that operators removed or declared lost.
    gone: BTreeMap<NodeId, BTreeSet<PrincipalId>>,
    /// The restores, with the time of each signature.
    restores: Vec<(Restore, Vec<(WallTime, PrincipalId)>)>,
}

impl Decisions {
    /// Reads proposals and endorsements. Ignores invalid statements and those about something else.
    pub fn read(mesh: MeshId, statements: &[Vec<u8>]) -> Self {
        let checked = statements.iter().filter_map(|bytes| CheckedStatement::from_bytes(bytes).ok());
        let checked: Vec<CheckedStatement> = checked.filter(|statement| statement.document() == mesh.into()).collect();
        let mut signers: BTreeMap<StatementId, Vec<(WallTime, PrincipalId)>> = BTreeMap::new();
        for statement in &checked {
            let about = match statement.body() {
                Some(Body::Endorse(target)) => *target,
                _ => statement.id(),
            };
            signers.entry(about).or_default().push((statement.time(), statement.author()));
        }
        let mut decisions = Self::default();
        for statement in &checked {
            let signers = signers.remove(&statement.id()).unwrap_or_default();
            let people = || signers.iter().map(|(_, person)| *person);
            match statement.body() {
                Some(Body::RemoveNode(node)) => decisions.gone.entry(*node).or_default().extend(people()),
                Some(Body::DeclareLost(nodes)) => {
                    nodes.iter().for_each(|node| decisions.gone.entry(*node).or_default().extend(people()));
                }
                Some(Body::Restore(restore)) => match decisions.restores.iter_mut().find(|(known, _)| known == restore)
                {
                    Some((_, known)) => known.extend(signers),
                    None => decisions.restores.push((restore.clone(), signers)),
                },
                _ => {}
            }
        }
        decisions
    }

    /// Returns the nodes that more than half of these operators removed or declared lost.
    pub fn gone<'d>(&'d self, by: &'d OperatorList) -> impl Iterator<Item = &'d NodeId> {
        self.gone.iter().filter(|(_, signers)| by.is_majority(signers)).map(|(node, _)| node)
    }

    /// Returns the nodes of each new restore that more than half of these operators signed, and the latest time since which that
    /// many did.
    pub fn restored<'d>(&'d self, by: &'d OperatorList) -> impl Iterator<Item = (&'d [NodeId], WallTime)> {
        let new = self.restores.iter().filter(|(restore, _)| !by.restores.contains(&restore_hash(restore)));
        new.filter_map(|(restore, signatures)| {
            let latest =
                |operator| signatures.iter().filter(|(_, signer)| signer == operator).map(|(time, _)| *time).max();
            let mut times: Vec<WallTime> = by.operators.iter().filter_map(latest).collect();
            times.sort_unstable();
            Some((restore.nodes.as_slice(), *times.iter().nth_back(majority(by.operators.len()) - 1)?))
        })
    }
}
