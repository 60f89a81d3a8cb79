//! The halts of a tenant's releases, and the custodians that have stored them.

use std::collections::BTreeSet;

use keymesh_wire::body::Scope;
use keymesh_wire::ids::{KeyringId, NodeId};
use keymesh_wire::time::WallTime;

use super::TenantState;
use super::denials::{DenialHolders, is_held};
use super::statement_index::StatementIndex;
use crate::mutant::{self, Mutant};
use crate::state::authority::Authority;
use crate::state::graph::Graph;
use crate::state::halts::{Halt, halts};

impl TenantState {
    /// Returns the halt that stops the releases of a keyring's keys at `now`, if there is one.
    pub fn halt_of(&self, keyring: &KeyringId, now: WallTime) -> Option<&Halt> {
        let place = Scope::Keyring(*keyring);
        let stops = |(scope, halt): &(&Scope, &Halt)| halt.is_active(now) && self.covers(scope, &place);
        self.halts.iter().find(stops).map(|(_, halt)| halt).filter(|_| !mutant::is(Mutant::HaltIgnored))
    }

    /// Returns true if no quorum can open a key without one of these custodians, which have stored a halt (I6).
    pub fn is_stopped_by(&self, custodians: &BTreeSet<NodeId>) -> bool {
        let roots: Vec<Vec<DenialHolders>> =
            self.live_roots().map(|root| DenialHolders::of(root, &self.lost)).collect();
        is_held(&roots, custodians)
    }

    /// Updates the halts. To be called after namespaces and keyrings are folded.
    pub(super) fn fold_halts(&mut self, graph: &Graph, authority: &Authority<'_>, statement_index: &StatementIndex) {
        let mut halts = halts(graph, authority, |scope, place| self.covers(scope, place));
        for halt in halts.values_mut() {
            let witnesses = statement_index.witnesses_of(&halt.statement);
            let witnesses = witnesses.iter().filter(|index| authority.is_effective(**index));
            halt.witnesses = witnesses.map(|index| graph.entries()[*index].statement.author()).collect();
        }
        self.halts = halts;
    }
}
