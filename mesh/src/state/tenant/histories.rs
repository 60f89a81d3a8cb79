//! Agents whose key was seen on two machines, or on one with a rolled-back disk. They receive no keys until an admin
//! has decided (I9).
//!
//! A fork counts only if both of its receipts are younger than the last reset of the agent's history. A node that has
//! not received the reset yet and reports the old fork again therefore has no effect.

use std::sync::Arc;

use imbl::OrdMap;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::receipt::{DetectedFork, ReceiptSummary, VerifiedReceipt};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::TenantState;
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// Maximum time by which a reset may be later than its own statement.
const AHEAD: Millis = Millis::seconds(3600);

/// The histories of agents that were reset or forked.
pub(crate) type Histories = OrdMap<PrincipalId, Arc<History>>;

/// The resets and forks of an agent's receipts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct History {
    /// Receipts that were signed before this time do not count.
    pub begins: Option<WallTime>,
    /// Conflicting receipts, which show that two machines used the key.
    pub forks: Vec<DetectedFork>,
}

impl TenantState {
    pub(super) fn put_history(&mut self, graph: &Graph, authority: &Authority<'_>, agent: PrincipalId, all: &[Index]) {
        let statements = || {
            let effective = all.iter().filter(|index| authority.is_effective(**index));
            effective.map(|index| &graph.entries()[*index].statement)
        };
        let begins = statements().filter_map(|statement| match statement.body()? {
            Body::BeginHistory(new) => Some(new.until.min(statement.time().plus(AHEAD))),
            _ => None,
        });
        let begins = begins.max();
        let counts =
            |shown: &VerifiedReceipt| shown.tenant == self.tenant && begins.is_none_or(|begins| shown.issued > begins);
        let forks = statements().filter_map(|statement| match statement.body()? {
            Body::ReportFork(fork) => {
                let [known, shown] = fork.receipts().ok().filter(|both| both.iter().all(counts))?;
                let (known, key) = (ReceiptSummary::from(&known), known.key);
                Some(DetectedFork { statement: statement.id(), key, known, shown: (&shown).into() })
            }
            _ => None,
        });
        let mut forks: Vec<DetectedFork> = forks.collect();
        forks.sort_unstable_by_key(|fork| fork.statement);
        let history = History { begins, forks };
        if history == History::default() {
            self.histories.remove(&agent);
        } else {
            self.histories.insert(agent, Arc::new(history));
        }
    }

    /// Returns true if two machines used an agent's key and no admin has decided about it yet.
    pub fn is_held(&self, agent: &PrincipalId) -> bool {
        self.histories.get(agent).is_some_and(|history| !history.forks.is_empty())
    }

    /// Returns true if an agent's forks withhold this key until an admin decides. `is_known` says whether the agent shows
    /// a receipt of a volume that this node has seen before.
    ///
    /// Receipts of two boots come from two machines, or from a disk that was rolled back, so they withhold all keys.
    /// Receipts of one boot most likely come from one machine that opened a copy of a volume next to the volume itself.
    /// Then only that volume's key is withheld. The others stay available to requests whose own receipts are in order. A
    /// clone that shares the boot, because it has the memory of a running machine, is therefore detected again with each
    /// volume that both open.
    pub(crate) fn is_withheld(&self, agent: &PrincipalId, key: &KeyId, is_known: bool) -> bool {
        let forks = self.histories.get(agent).map(|history| &history.forks[..]).unwrap_or_default();
        let is_one_boot = |fork: &DetectedFork| !fork.known.boot.is_empty() && fork.known.boot == fork.shown.boot;
        self.is_held(agent) && !(is_known && forks.iter().all(|fork| fork.key != *key && is_one_boot(fork)))
    }

    /// Returns the time before which the agent's receipts do not count.
    pub fn history_begins(&self, agent: &PrincipalId) -> WallTime {
        self.histories.get(agent).and_then(|history| history.begins).unwrap_or_default()
    }
}
