//! Accepts an answer that more nodes give than may be dishonest (I12).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_wire::ids::NodeId;

use crate::agent::Agent;
use crate::keys::Known;
use crate::node_pool::{Answered, NodePoolError};
use crate::roll::Roll;
use crate::tally::{Interest, Tally};

/// An answer that other nodes can confirm.
pub(crate) trait Confirmable: Clone + Send + 'static {
    /// Returns true if both answers have the same meaning.
    fn agrees_with(&self, other: &Self) -> bool;

    /// Returns true if this answer is safe to use in case `other` is the true one. This decides if too few nodes agree.
    fn is_covered_by(&self, other: &Self) -> bool {
        self.agrees_with(other)
    }

    /// Returns true if a false answer of this form would do no harm.
    fn is_enough_alone(&self) -> bool {
        false
    }
}

/// An acknowledgement.
impl Confirmable for () {
    fn agrees_with(&self, (): &Self) -> bool {
        true
    }
}

impl Agent {
    /// Runs `ask` with different nodes until f + 1 agree, or all that can serve the request. Also returns the nodes that answered.
    /// The connection identifies each node, so one with several addresses counts once.
    pub(crate) fn ask_for_agreement<T: Confirmable>(
        &self,
        known: &Known,
        ask: impl Fn(Client) -> Result<T, ClientError> + Send + Sync + 'static,
    ) -> Result<(Answered<T>, BTreeSet<NodeId>), NodePoolError> {
        let needed = known.nodes_to_acknowledge();
        let mut tally = Agreement { needed, roll: Roll::new(&self.pool), answers: BTreeMap::new() };
        let failures = match self.ask_until(ask, &mut tally) {
            Ok(answered) => return Ok((answered, tally.answers.into_keys().collect())),
            Err(error) if tally.answers.is_empty() => return Err(error),
            Err(NodePoolError::Refused { source, failures }) => failures.into_iter().chain([*source]).collect(),
            Err(NodePoolError::Exhausted { failures, .. }) => failures,
            Err(error) => return Err(error),
        };
        let support = tally.answers.values().map(|(answer, _)| tally.covering(answer).len());
        Err(NodePoolError::Unacknowledged { acknowledged: support.max().unwrap_or(0), needed, failures })
    }
}

/// The last answer of each node to one request.
struct Agreement<T> {
    needed: usize,
    roll: Roll,
    answers: BTreeMap<NodeId, (T, SocketAddr)>,
}

impl<T: Confirmable> Agreement<T> {
    fn agreeing(&self, answer: &T) -> usize {
        self.answers.values().filter(|(other, _)| answer.agrees_with(other)).count()
    }

    fn covering(&self, answer: &T) -> BTreeSet<NodeId> {
        self.answers.iter().filter(|(_, (other, _))| answer.is_covered_by(other)).map(|(node, _)| *node).collect()
    }
}

impl<T: Confirmable> Tally<T> for Agreement<T> {
    fn add(&mut self, answer: T, address: SocketAddr) -> Option<(T, SocketAddr)> {
        self.answers.insert(*self.roll.met.get(&address)?, (answer.clone(), address));
        (answer.is_enough_alone() || self.agreeing(&answer) >= self.needed).then_some((answer, address))
    }

    fn meet(&mut self, client: &Client) {
        self.roll.meet(client);
    }

    fn fail(&mut self, failure: &ClientError) {
        self.roll.fail(failure);
    }

    fn interest(&self, client: &Client) -> Interest {
        match self.answers.get(&client.node()) {
            None => Interest::High,
            // It may have been behind.
            Some((answer, _)) if self.agreeing(answer) < self.answers.len() => Interest::Low,
            Some(_) => Interest::None,
        }
    }

    fn settle(&mut self) -> Option<(T, SocketAddr)> {
        let covered = self.answers.values().map(|answer| (self.covering(&answer.0), answer));
        let safe = covered.filter(|(by, _)| by.len() >= self.needed || self.roll.no_other_serves(by));
        // The most cautious answer can be a dishonest one, too.
        safe.min_by_key(|(by, _)| by.len()).map(|(_, answer)| answer.clone())
    }

    fn needs_confirmation(&self) -> bool {
        !self.answers.is_empty()
    }
}
