//! Decides whether the keys that nodes have released are enough to use one (I12).
//!
//! One answer is enough if the agent can verify it:
//!
//! - custodians proved it under a known root;
//! - it opens the volume that it is for;
//! - it is only read, and equals what nodes agreed on earlier.
//!
//! Otherwise two nodes of different providers have to agree: on version and bytes of a leased key, or on the root of a quorum
//! key. If roots are pinned, only enough of their custodians can confirm another one. If lessees are pinned, a leased key needs one
//! of them, until all have left the mesh or say that they do not serve it.
//!
//! Less is accepted only after all nodes were tried, and none of another provider has refused or sent another key:
//!
//! - two nodes of one provider, so that both sides of a partition keep working;
//! - the only node that can release the key;
//! - for reading, a known lessee of a key that is known to be leased. It could read the real key anyway.
//!
//! No rule depends on the version of a node, or on what it says about others.
//!
//! A leased key has no commitment that an agent could check instead. Adding one would need a new level and a sealed
//! salt, because readers could test guesses of imported keys. Existing versions would still lack it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_client::mutant::{self, Mutant};
use keymesh_wire::ids::{KeyId, NodeId};

use super::ReleasedKey;
use super::checked::{Basis, Check};
use super::known::Known;
use crate::node_pool::NodePool;
use crate::roll::Roll;
use crate::tally::{Interest, Tally};

/// The answers to one request.
pub(super) struct Votes<'v> {
    key: KeyId,
    purpose: Check<'v>,
    known: &'v Known,
    roll: Roll,
    /// The last key from each node, oldest first.
    released: Vec<(NodeId, ReleasedKey)>,
    refusing: BTreeSet<NodeId>,
    /// The reason for the result, once there is one.
    pub basis: Option<Basis>,
}

impl<'v> Votes<'v> {
    pub fn new(pool: &NodePool, key: KeyId, purpose: Check<'v>, known: &'v Known) -> Self {
        let (released, refusing) = Default::default();
        Self { key, purpose, known, roll: Roll::new(pool), released, refusing, basis: None }
    }

    /// Describes the keys that were released, if none was accepted.
    pub fn doubts(&self) -> Vec<String> {
        let doubt = |(node, got): &(NodeId, ReleasedKey)| {
            let what = match (got.root, self.purpose) {
                (Some(root), _) if self.has_pinned_roots() => format!(
                    "a key under the root {root}, which is not pinned, and too few of the pinned custodians confirm it. If \
                     the root was replaced, copy a new agent.pins from `keymesh agent config` to this machine"
                ),
                (Some(root), _) => format!("a key under the root {root}"),
                (None, Check::Volume(_)) => "a key that does not open the volume".to_owned(),
                (None, _) if self.is_disputed() => {
                    format!("a key for {} that differs from another node's", got.version)
                }
                (None, _) if self.lacks_lessee(got, &self.released.iter().map(|(node, _)| *node).collect()) => format!(
                    "a key for {}, which no pinned lessee confirms. If the lessees were replaced, copy a new agent.pins from \
                     `keymesh agent config` to this machine",
                    got.version
                ),
                (None, _) => format!("a key for {}", got.version),
            };
            format!("{}: {} released {what}", got.address, self.name(node))
        };
        self.released.iter().map(doubt).collect()
    }

    /// Returns the key at `place`, with a warning about each node that released another one.
    fn accept(&mut self, place: usize, basis: Basis) -> (ReleasedKey, SocketAddr) {
        let (node, mut got) = self.released.remove(place);
        let others: Vec<_> = self.released.iter().filter(|(_, theirs)| !agree(&got, theirs)).collect();
        for (other, theirs) in others {
            let (address, name) = (theirs.address, self.name(other));
            got.warnings.push(match theirs.version == got.version {
                true => format!(
                    "{address}: {name} released a FALSE key for {}; tell an operator, who should replace this node",
                    self.key
                ),
                false => format!(
                    "{address}: {name} released {}, which no other node confirmed; unless {} was just rotated, that node is \
                     behind or dishonest",
                    theirs.version, self.key
                ),
            });
        }
        if matches!(basis, Basis::OnlyConfigured | Basis::OneLessee) {
            got.warnings.push(format!("no second node confirmed the key from {}", self.name(&node)));
        }
        self.basis = Some(basis);
        let address = got.address;
        (got, address)
    }

    /// Returns the reason why one answer is enough, if it is.
    fn verify(&self, got: &ReleasedKey) -> Option<Basis> {
        match (got.root, self.purpose) {
            (Some(root), _) if self.known.has_root(root) => Some(Basis::Proofs),
            (_, Check::Volume(opens)) if opens(&got.key) => Some(Basis::Volume),
            (None, Check::Reading) if self.known.has_key(&self.key, got) => Some(Basis::Memory),
            (None, Check::NewSlot) if mutant::is(Mutant::OneLesseeEnough) => Some(Basis::OnlyLessee),
            (Some(_), _) if mutant::is(Mutant::RootNotChecked) => Some(Basis::Proofs),
            (_, Check::Volume(_)) if mutant::is(Mutant::NoSecondAttempt) => Some(Basis::Volume),
            _ => None,
        }
    }

    /// Returns the nodes that agree with the answer at `place`, including its own.
    fn agreeing(&self, place: usize) -> BTreeSet<NodeId> {
        let got = &self.released[place].1;
        self.released.iter().filter(|(_, other)| agree(got, other)).map(|(node, _)| *node).collect()
    }

    /// Returns true if these nodes are enough to confirm a key, whatever others say.
    fn are_enough(&self, got: &ReleasedKey, nodes: &BTreeSet<NodeId>) -> bool {
        if self.needs_custodians(got) {
            return self.known.custodians().flatten().any(|custodians| custodians.can_open(nodes));
        }
        let possible = self.providers(self.roll.members.keys()).len().min(2);
        nodes.len() >= 2 && self.providers(nodes).len() >= possible && !self.lacks_lessee(got, nodes)
    }

    /// Returns the reason for accepting the answer at `place` after all nodes were tried, if there is one.
    fn last_resort(&self, place: usize) -> Option<Basis> {
        let (node, got) = &self.released[place];
        let nodes = self.agreeing(place);
        let others = self.released.iter().map(|(node, _)| node).filter(|node| !nodes.contains(node));
        let dissenting: BTreeSet<NodeId> = others.chain(&self.refusing).copied().collect();
        if self.needs_custodians(got) || self.lacks_lessee(got, &nodes) || self.known.contradicts(&self.key, got) {
            return None;
        }
        if nodes.len() >= 2 {
            return self.providers(&dissenting).is_subset(&self.providers(&nodes)).then_some(Basis::Agreement(nodes));
        }
        if !dissenting.is_empty() {
            return (mutant::is(Mutant::ClassNotChecked) && got.root.is_none() && dissenting == self.refusing)
                .then_some(Basis::OnlyLessee);
        }
        let is_leased = got.root.is_none();
        if (is_leased && self.known.is_only_lessee(node)) || self.roll.no_other_serves(&nodes) {
            Some(Basis::OnlyLessee)
        } else if self.roll.no_other_is_configured(&nodes) && self.known.has_all_lessees() {
            Some(Basis::OnlyConfigured)
        } else {
            let is_read = matches!(self.purpose, Check::Reading);
            (is_leased && is_read && self.known.is_lessee(&self.key, node)).then_some(Basis::OneLessee)
        }
    }

    fn has_pinned_roots(&self) -> bool {
        self.known.custodians().next().is_some()
    }

    /// Returns true for an answer under another root than the pinned ones.
    fn needs_custodians(&self, got: &ReleasedKey) -> bool {
        got.root.is_some() && self.has_pinned_roots()
    }

    /// Returns true for a leased key that only other nodes than the pinned lessees released, while one of these could.
    fn lacks_lessee(&self, got: &ReleasedKey, nodes: &BTreeSet<NodeId>) -> bool {
        got.root.is_none()
            && !self.known.lessees().any(|lessee| nodes.contains(lessee))
            && self.known.lessees().any(|lessee| self.roll.may_serve(lessee))
    }

    fn is_disputed(&self) -> bool {
        self.released.iter().any(|(_, got)| !agree(got, &self.released[0].1))
    }

    fn providers<'n>(&self, nodes: impl IntoIterator<Item = &'n NodeId>) -> BTreeSet<&str> {
        nodes.into_iter().filter_map(|node| self.roll.members.get(node)).map(|card| card.provider.as_str()).collect()
    }

    fn name(&self, node: &NodeId) -> String {
        self.roll.members.get(node).map_or_else(|| format!("node {node}"), |card| format!("node {}", card.name))
    }
}

impl Tally<ReleasedKey> for Votes<'_> {
    fn meet(&mut self, client: &Client) {
        self.roll.meet(client);
    }

    fn interest(&self, client: &Client) -> Interest {
        let (node, asked) = (client.node(), self.released.iter().map(|(node, _)| node));
        if asked.clone().any(|other| *other == node) {
            // One of them may have learnt of a rotation since.
            return if self.is_disputed() { Interest::Low } else { Interest::None };
        }
        let is_new_provider = !self.providers([&node]).is_subset(&self.providers(asked));
        if is_new_provider || self.providers(self.roll.members.keys()).len() < 2 {
            Interest::High
        } else {
            Interest::Low
        }
    }

    fn add(&mut self, got: ReleasedKey, address: SocketAddr) -> Option<(ReleasedKey, SocketAddr)> {
        let node = *self.roll.met.get(&address)?;
        self.refusing.remove(&node);
        self.released.retain(|(other, _)| *other != node);
        let verified = self.verify(&got);
        self.released.push((node, got));
        let last = self.released.len() - 1;
        if let Some(basis) = verified {
            return Some(self.accept(last, basis));
        }
        let nodes = self.agreeing(last);
        let first = self.released.iter().position(|(node, _)| nodes.contains(node))?;
        self.are_enough(&self.released[last].1, &nodes).then(|| self.accept(first, Basis::Agreement(nodes)))
    }

    fn fail(&mut self, failure: &ClientError) {
        self.roll.fail(failure);
        if !failure.retryable() {
            self.refusing.extend(self.roll.met.get(&failure.address()));
        }
    }

    fn settle(&mut self) -> Option<(ReleasedKey, SocketAddr)> {
        let (place, basis) = (0..self.released.len()).find_map(|place| Some((place, self.last_resort(place)?)))?;
        Some(self.accept(place, basis))
    }

    fn needs_confirmation(&self) -> bool {
        !self.released.is_empty()
    }
}

/// Returns true if two answers confirm each other. Under a real root, the proofs show that a key is real, too.
fn agree(one: &ReleasedKey, other: &ReleasedKey) -> bool {
    one.root == other.root && (one.root.is_some() || (one.version == other.version && one.key.ct_eq(&other.key)))
}
