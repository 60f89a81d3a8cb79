//! One renewal: which nodes to query, and how to combine their answers.
//!
//! A single node must not be able to make all machines close their disks, or to change a policy's terms. Its answer
//! alone therefore counts only if it reports no change, or if no other node is known. Any change (a refusal, or other
//! terms) counts only when a second node confirms it. That node must be in another zone, if there is one, because
//! whoever controls a zone's hardware controls all nodes there. Until then access is not renewed, and the grace period
//! decides.
//!
//! If nodes disagree and no two agree, an answer that permits access counts. A single hostile node can therefore keep
//! the volumes of a revoked machine open while no two honest nodes (of two zones) can be reached. It could also release
//! their keys.
//!
//! This module is pure: the caller sends the queries and reports the results.

use keymesh_wire::ids::NodeId;
use keymesh_wire::right::{AccessStatus, AccessTerms};

/// Maximum number of nodes queried in one round.
pub(crate) const MAX_ASKED: usize = 6;

/// A node, as known before it is queried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's zone, if known.
    pub zone: Option<String>,
}

/// The node that answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    pub node: NodeId,
    /// The node's zone, as signed by the mesh's founders.
    pub zone: Option<String>,
}

/// The result of querying a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The access to each key.
    Rights(Voter, Vec<AccessStatus>),
    /// The node does not serve the tenant, so it cannot answer.
    NotServed,
    /// There was no usable answer.
    Silent,
}

impl Reply {
    /// Returns true if the node refuses a key.
    pub(super) fn ends_access(&self) -> bool {
        matches!(self, Self::Rights(_, rights) if rights.iter().any(|right| matches!(right, AccessStatus::Ended(_))))
    }

    /// Combines a node's replies to both keys of an agent.
    pub(super) fn or(self, other: Self) -> Self {
        let (Self::Rights(_, first), Self::Rights(voter, second)) = (self, &other) else { return other };
        let better = |(first, second): (AccessStatus, &AccessStatus)| {
            if *second == AccessStatus::Ended(None) { first } else { *second }
        };
        Self::Rights(voter.clone(), first.into_iter().zip(second).map(better).collect())
    }
}

/// The combined result for one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// Access is confirmed with these terms, or without terms if only one node has sent them.
    Holds(Option<AccessTerms>),
    /// The mesh refuses access. The terms are included if the nodes agree on them.
    Refused(Option<AccessTerms>),
    /// Access was not renewed.
    Open,
}

/// A round in progress.
#[derive(Debug)]
pub struct Round {
    peers: Vec<Peer>,
    /// The index of the first peer to query; the others follow in order.
    first: usize,
    /// The current terms for each key, if any were received.
    known: Vec<Option<AccessTerms>>,
    replies: Vec<(usize, Reply)>,
}

impl Round {
    /// Creates a round about keys with the terms `known`. `first` should change from round to round, so that not always
    /// the same node is queried.
    pub fn new(peers: Vec<Peer>, first: usize, known: Vec<Option<AccessTerms>>) -> Self {
        Self { peers, first, known, replies: Vec::new() }
    }

    /// Returns the next peer to query, or `None` once the answers suffice or no peer is left.
    pub fn next(&self) -> Option<usize> {
        if self.replies.len() >= MAX_ASKED || (0..self.known.len()).all(|key| self.settled(key).is_some()) {
            return None;
        }
        let count = self.peers.len();
        let in_turn = (0..count).map(|place| (self.first + place) % count);
        let rest: Vec<usize> = in_turn.filter(|peer| !self.replies.iter().any(|(asked, _)| asked == peer)).collect();
        let zone_has_answered = |peer: &&usize| self.voters().any(|voter| voter.zone == self.peers[**peer].zone);
        rest.iter().find(|peer| !zone_has_answered(peer)).or(rest.first()).copied()
    }

    /// Records the reply of a peer.
    pub(crate) fn record_reply(&mut self, peer: usize, reply: Reply) {
        // An answer of another length does not match the query.
        let reply = match reply {
            Reply::Rights(_, rights) if rights.len() != self.known.len() => Reply::Silent,
            reply => reply,
        };
        self.replies.push((peer, reply));
    }

    /// Returns the combined result for each key, in order.
    pub fn findings(&self) -> Vec<Finding> {
        (0..self.known.len()).map(|key| self.settled(key).unwrap_or_else(|| self.unsettled(key))).collect()
    }

    /// Returns true if nodes disagreed about a key.
    pub(crate) fn is_disputed(&self) -> bool {
        let disputed = |key: usize| {
            let holds = |(_, right): (&Voter, AccessStatus)| matches!(right, AccessStatus::Holds(_));
            self.votes(key).any(holds) && !self.votes(key).all(holds)
        };
        (0..self.known.len()).any(disputed)
    }

    fn voters(&self) -> impl Iterator<Item = &Voter> {
        self.replies.iter().filter_map(|(_, reply)| match reply {
            Reply::Rights(voter, _) => Some(voter),
            Reply::NotServed | Reply::Silent => None,
        })
    }

    fn votes(&self, key: usize) -> impl Iterator<Item = (&Voter, AccessStatus)> {
        self.replies.iter().filter_map(move |(_, reply)| match reply {
            Reply::Rights(voter, rights) => Some((voter, rights[key])),
            Reply::NotServed | Reply::Silent => None,
        })
    }

    /// Returns the result for a key if it is already certain.
    fn settled(&self, key: usize) -> Option<Finding> {
        let votes: Vec<_> = self.votes(key).collect();
        if let [(_, right @ AccessStatus::Holds(demand)), others @ ..] = &*votes
            && Some(*demand) == self.known[key]
            && others.iter().all(|(_, other)| other == right)
        {
            return Some(finding(*right));
        }
        self.agreed(&votes, |one, other| one == other).map(finding)
    }

    /// Returns an answer that two independent nodes agree on.
    fn agreed(
        &self,
        votes: &[(&Voter, AccessStatus)],
        is_alike: impl Fn(&AccessStatus, &AccessStatus) -> bool,
    ) -> Option<AccessStatus> {
        let agreed = votes.iter().enumerate().find(|(place, (voter, right))| {
            votes[..*place].iter().any(|(other, same)| is_alike(same, right) && self.independent(voter, other))
        });
        agreed.map(|(_, (_, right))| *right)
    }

    /// Returns the result for a key if the answers do not suffice for certainty.
    fn unsettled(&self, key: usize) -> Finding {
        let votes: Vec<_> = self.votes(key).collect();
        if let [(_, right)] = *votes
            && self.serving().count() == 1
        {
            return finding(right);
        }
        let refuse = |one: &AccessStatus, other: &AccessStatus| {
            matches!((one, other), (AccessStatus::Ended(_), AccessStatus::Ended(_)))
        };
        if self.agreed(&votes, refuse).is_some() {
            // The nodes agree only on the refusal, so keep the previous terms.
            let demands = votes.iter().filter_map(|(_, right)| match right {
                AccessStatus::Ended(demand) => *demand,
                AccessStatus::Holds(_) => None,
            });
            return Finding::Refused(self.known[key].or_else(|| mildest(demands)));
        }
        let permits = votes.iter().filter_map(|(_, right)| match right {
            AccessStatus::Holds(demand) => Some(*demand),
            AccessStatus::Ended(_) => None,
        });
        let permits: Vec<AccessTerms> = permits.collect();
        match &*permits {
            [] => Finding::Open,
            [_] => Finding::Holds(self.known[key]),
            several => Finding::Holds(self.known[key].or_else(|| mildest(several.iter().copied()))),
        }
    }

    /// Returns the peers that may serve the tenant.
    fn serving(&self) -> impl Iterator<Item = &Peer> {
        let serves =
            |peer: usize| !self.replies.iter().any(|(asked, reply)| *asked == peer && *reply == Reply::NotServed);
        self.peers.iter().enumerate().filter(move |(peer, _)| serves(*peer)).map(|(_, peer)| peer)
    }

    /// Returns true if two nodes are independent, so that one can confirm the other.
    fn independent(&self, one: &Voter, other: &Voter) -> bool {
        let elsewhere = self.serving().any(|peer| peer.zone.is_some() && peer.zone != one.zone);
        one.node != other.node && (one.zone != other.zone || !elsewhere)
    }
}

fn finding(right: AccessStatus) -> Finding {
    match right {
        AccessStatus::Holds(demand) => Finding::Holds(Some(demand)),
        AccessStatus::Ended(demand) => Finding::Refused(demand),
    }
}

/// Returns the mildest combination of several terms. Returns `None` if there is only one, because a single node does
/// not suffice.
fn mildest(demands: impl Iterator<Item = AccessTerms>) -> Option<AccessTerms> {
    let demands: Vec<AccessTerms> = demands.collect();
    demands.iter().copied().reduce(AccessTerms::or).filter(|_| demands.len() > 1)
}

#[cfg(test)]
#[path = "round_tests.rs"]
mod tests;
