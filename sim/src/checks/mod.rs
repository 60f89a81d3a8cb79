//! The invariants as named checks on all observations. Each violation starts with the name of its invariant.
//!
//! - `releases`: I2, I4 and I5 according to the oracle, I7, and that leases end;
//! - `clients`: I2, I5 and I7 for gateways' clients, and limits of approvals;
//! - `blocks`: I3 and I4, voters agree only on blocks that follow the rules;
//! - `revocations`: I6;
//! - `durability` and `epochs`: I8;
//! - `identity`: I9, and that custodians vote only for genuine evidence (I5);
//! - `fleets`: I5 for the machines of fleets and their own keys;
//! - `fences`: I9, a custodian that has forgotten its last statements stays silent;
//! - `placement`: I2, tenants' data reaches only the nodes on which they are placed;
//! - `agree`: I2 and I3, nodes derive the same state as the oracle;
//! - `tally`: no check, but a count of situations in which the rules are hard to apply.
//!
//! The canaries of [`crate::world`] check I1 and the parts of I10 that a simulation can show. The world also checks
//! that no epoch goes back, and the workload that keys open after a disaster (I11).

pub mod agree;
mod blocks;
mod clients;
mod durability;
mod epochs;
mod fences;
mod fleets;
mod identity;
mod placement;
mod releases;
pub(crate) mod restarts;
mod revocations;
mod tally;

use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId};
use keymesh_wire::statement::CheckedStatement;

use crate::coverage::Coverage;
use crate::model::Model;
use crate::model::statement_log::Set;
use crate::observation::Observation;

/// Returns the check that reported a violation: an invariant, `liveness`, `panic`, or `conduct` for forbidden behaviour
/// of nodes towards each other, their runtime or their clients.
pub fn name(violation: &str) -> &str {
    let name = violation.split_once(':').map(|(name, _)| name).unwrap_or_default();
    let invariant =
        name.strip_prefix('I').is_some_and(|number| !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()));
    if invariant || ["liveness", "panic"].contains(&name) { name } else { "conduct" }
}

/// The context in which a check processes an observation.
#[derive(Debug)]
pub(crate) struct CheckContext<'a> {
    pub at: u64,
    /// The oracle, which has already processed the observation.
    pub model: &'a Model,
    /// Byzantine nodes, which are exempt from the checks.
    pub byzantine: &'a BTreeSet<usize>,
    pub coverage: &'a mut Coverage,
    /// The violations found.
    pub wrong: Vec<String>,
}

impl CheckContext<'_> {
    fn is_honest(&self, node: usize) -> bool {
        !self.byzantine.contains(&node)
    }
}

/// All checks with their state.
#[derive(Debug, Default)]
pub struct Checks {
    byzantine: BTreeSet<usize>,
    blocks: blocks::Blocks,
    clients: clients::Clients,
    durability: durability::Durability,
    epochs: epochs::Epochs,
    fences: fences::Fences,
    fleets: fleets::Fleets,
    identity: identity::Identity,
    placement: placement::Placement,
    releases: releases::Releases,
    revocations: revocations::Revocations,
    digests: agree::Digests,
}

impl Checks {
    /// Exempts a Byzantine node from the checks.
    pub(crate) fn distrust(&mut self, node: usize) {
        self.byzantine.insert(node);
    }

    /// Registers the hash of genuine evidence. Custodians may vote only for registered evidence.
    pub(crate) fn genuine(&mut self, evidence: BlobHash) {
        self.identity.genuine(evidence);
    }

    /// Returns true if the checks apply to a node.
    pub(crate) fn trusts(&self, node: usize) -> bool {
        !self.byzantine.contains(&node)
    }

    /// Processes a statement that reached a disk. `new` is true if no disk had it before.
    pub(crate) fn stored(
        &mut self,
        at: u64,
        model: &Model,
        coverage: &mut Coverage,
        node: usize,
        statement: &CheckedStatement,
        new: bool,
    ) -> Vec<String> {
        let mut context = CheckContext { at, model, byzantine: &self.byzantine, coverage, wrong: Vec::new() };
        if new {
            tally::count(&mut context, statement);
        }
        check_place(&mut context, node, statement);
        if new {
            self.durability.stored(&mut context, statement);
            self.fleets.stored(&mut context, node, statement);
        }
        self.placement.stored(statement);
        self.blocks.stored(&mut context, node, statement, new);
        self.epochs.stored(&mut context, node, statement, new);
        self.fences.stored(&mut context, node, statement, new);
        self.identity.stored(&mut context, node, statement, new);
        self.revocations.stored(&mut context, node, statement);
        context.wrong
    }

    /// Processes any other observation.
    pub(crate) fn on_observation(
        &mut self,
        at: u64,
        model: &Model,
        coverage: &mut Coverage,
        observation: &Observation<'_>,
    ) -> Vec<String> {
        let mut context = CheckContext { at, model, byzantine: &self.byzantine, coverage, wrong: Vec::new() };
        self.blocks.on_observation(observation);
        self.clients.on_observation(&mut context, observation);
        self.durability.on_observation(&mut context, observation);
        self.epochs.on_observation(&mut context, observation);
        self.fences.on_observation(&mut context, observation);
        self.fleets.on_observation(&mut context, observation);
        self.identity.on_observation(observation);
        self.placement.on_observation(&mut context, observation);
        self.releases.on_observation(&mut context, observation);
        self.revocations.on_observation(&mut context, observation, &self.releases);
        context.wrong
    }

    /// I3: nodes with the same set of statements have the same digest.
    pub(crate) fn digest(&mut self, node: usize, document: DocumentId, set: &Set, digest: [u8; 32]) -> Option<String> {
        self.digests.note(node, document, set, digest)
    }
}

/// I1: only nodes on which a tenant was placed receive its data, which begins with the genesis. Restored nodes have it from
/// their backup.
fn check_place(context: &mut CheckContext<'_>, node: usize, statement: &CheckedStatement) {
    let document = statement.document();
    if matches!(statement.body(), Some(Body::TenantGenesis(_)))
        && !context.model.id(node).is_some_and(|id| context.model.was_ever_placed(&document, &id))
    {
        context.wrong.push(format!("I1: n{} stores a statement of {document}, which never placed it there", node + 1));
    }
}

fn place_of(model: &Model, id: &NodeId) -> Option<usize> {
    model.place(id)
}
