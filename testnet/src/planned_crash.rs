//! Lets a node end at a write of a resharing or a recovery, as a power cut would.

use serde_json::{Value, json};

use crate::epochs::EpochTimeline;
use crate::error::TestnetError;
use crate::setup::Tenant;
use crate::testnet::{TIMEOUT, Testnet};

/// The writes that a custodian leaves out if it learns first that a quorum of others has made them.
const VOTES: [&str; 2] = ["prepare", "commit"];

/// A node that ends at its next write of one kind.
#[derive(Debug)]
pub(crate) struct PlannedCrash<'n> {
    net: &'n Testnet,
    node: usize,
    at: &'static str,
}

impl<'n> PlannedCrash<'n> {
    /// Tells a node to end on one `side` of the write `at`. This replaces an earlier plan.
    pub(crate) fn new(net: &'n Testnet, node: usize, at: &'static str, side: &str) -> Result<Self, TestnetError> {
        let plan = json!({ "at": at, "side": side, "nth": 1 });
        let _planned: Value = net.nodes[node].client()?.post_json("/v1/testing/crash", &plan)?;
        Ok(Self { net, node, at })
    }

    /// Returns true if the node's process has ended.
    pub(crate) fn has_ended(&self) -> bool {
        let mut has_ended = false;
        self.net.with_processes(&[self.node], |process| has_ended = process.ended().is_some());
        has_ended
    }

    /// Waits until the node has ended. Returns false if it was to end at a vote, but got its share of `epoch` without
    /// voting.
    ///
    /// # Errors
    /// [`TestnetError::Waited`].
    pub(crate) fn wait(&self, tenant: &Tenant, epoch: u32) -> Result<bool, TestnetError> {
        let node = &self.net.nodes[self.node];
        self.net.wait(&format!("the end of {} at {}", node.place.name, self.at), TIMEOUT, || {
            let has_its_share = || {
                let holders = EpochTimeline::of(&self.net.statements(tenant)?, epoch).holders();
                Ok::<_, TestnetError>(node.id.is_some_and(|id| holders.contains(&id)))
            };
            let is_over = self.has_ended() || (VOTES.contains(&self.at) && has_its_share()?);
            Ok(if is_over { Ok(()) } else { Err("it still runs".to_owned()) })
        })?;
        Ok(self.has_ended())
    }
}
