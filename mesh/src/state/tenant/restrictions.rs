//! The restrictions that a lessee must know before it uses a lease: those in the last block, and those in no block yet.
//!
//! There can be any number of the latter, but few have to be named, because a node that has a statement also has its
//! ancestors. They are kept by scope. Otherwise, a person with a role in one namespace could end the leases of all others
//! with many concurrent changes.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, KeyState, Scope};
use keymesh_wire::ids::{KeyringId, PrincipalId, StatementId};

use super::TenantState;
use super::statement_index::{AffectedObjects, StatementIndex};
use crate::state::authority::{Authority, Rule};
use crate::state::graph::{AncestorSet, Graph, Index};

/// The restrictions that a node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Restrictions {
    /// The proposal of the last block.
    block: StatementId,
    /// The restrictions in no block that are no ancestors of others, by the scope that they restrict.
    pending: BTreeMap<Scope, Vec<StatementId>>,
}

/// Objects that nodes refuse because of statements for which no block is made at once.
#[derive(Debug, Clone, Default)]
pub(super) struct SlowRestrictions {
    /// Agents whose keys two machines use.
    agents: BTreeSet<PrincipalId>,
    /// Revocations whose authors lost the right to them. They count only because of their witnesses.
    late_denials: BTreeSet<StatementId>,
}

impl SlowRestrictions {
    /// Adds the objects that a change can restrict.
    pub(super) fn add(&mut self, touched: &AffectedObjects) {
        self.agents.extend(&touched.histories);
        self.late_denials.extend(&touched.denials);
    }

    /// Returns the statements in no block without which a node would not refuse these objects. Forgets objects that need
    /// none.
    fn pending(
        &mut self,
        tenant: &TenantState,
        graph: &Graph,
        authority: &Authority<'_>,
        statement_index: &StatementIndex,
    ) -> Vec<Index> {
        let mut pending = Vec::new();
        let mut is_pending = |statements: Vec<Index>, authors: usize| {
            let known = pending.len();
            pending.extend(missing_for(graph, authority, statements, authors));
            pending.len() > known
        };
        self.agents.retain(|agent| {
            let forks = tenant.histories.get(agent).into_iter().flat_map(|history| &history.forks);
            is_pending(forks.filter_map(|fork| graph.index(&fork.statement)).collect(), 1)
        });
        self.late_denials.retain(|id| {
            let is_late = tenant.denials.contains_key(id) && graph.index(id).is_some_and(|at| authority.is_late(at));
            let witnesses =
                || statement_index.witnesses_of(id).into_iter().filter(|index| authority.is_effective(*index));
            is_late && is_pending(witnesses().collect(), tenant.witnesses_of_late_denials())
        });
        pending
    }
}

/// Returns which of the statements a node with all blocks may still lack if it needs those of this number of authors.
fn missing_for(graph: &Graph, authority: &Authority<'_>, mut statements: Vec<Index>, authors: usize) -> Vec<Index> {
    let statement = |index: &Index| &graph.entries()[*index].statement;
    let is_final = |index: &Index| authority.blocks().is_final(*index);
    statements.sort_by_key(|index| (!is_final(index), statement(index).id()));
    let mut seen = BTreeSet::new();
    statements.retain(|index| seen.insert(statement(index).author()));
    statements.truncate(authors);
    statements.retain(|index| !is_final(index));
    statements
}

impl TenantState {
    /// Updates the restrictions. To be called after all objects are folded.
    pub(super) fn fold_restrictions(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        statement_index: &StatementIndex,
        slow: &mut SlowRestrictions,
    ) {
        let slow = slow.pending(self, graph, authority, statement_index);
        let blocks = authority.blocks();
        let Some(last) = blocks.last().filter(|_| self.has(Rule::LESSEES_KNOW_RESTRICTIONS)) else {
            self.restrictions = None;
            return;
        };
        let awaited = if blocks.is_awaited() { authority.awaited() } else { Vec::new() };
        let awaited = awaited.into_iter().filter(|index| !blocks.is_final(*index));
        let awaited = awaited.filter_map(|index| Some((self.restricted_scope(graph, index)?, index)));
        let mut by_scope: BTreeMap<Scope, BTreeSet<Index>> = BTreeMap::new();
        for (scope, index) in slow.into_iter().map(|index| (Scope::Tenant, index)).chain(awaited) {
            by_scope.entry(scope).or_default().insert(index);
        }
        let pending = by_scope.into_iter().map(|(scope, statements)| (scope, newest(graph, statements))).collect();
        self.restrictions = Some(Restrictions { block: last.proposal, pending });
    }

    /// Returns the scope in which a statement can make nodes refuse keys, or `None` if it cannot.
    fn restricted_scope(&self, graph: &Graph, index: Index) -> Option<Scope> {
        let statement = &graph.entries()[index].statement;
        match statement.body()? {
            Body::Endorse(proposal) => self.restricted_scope(graph, graph.index(proposal)?),
            // A new policy or owner restricts before its block and permits only afterwards.
            Body::SetPolicy(policy) => Some(policy.scope),
            Body::SetOwner(change) => self.key(&change.key).map(|key| Scope::Keyring(key.keyring)),
            Body::ProposeChange(_) => Some(Scope::Tenant),
            Body::VoteTransfer(_) | Body::DeclareUnused(_) | Body::ReportNeed(_) => None,
            Body::RevokeGrant(gone) => Some(gone.scope),
            Body::Halt(halt) => Some(halt.scope),
            Body::RevokeClient(gone) => Some(Scope::Keyring(gone.keyring)),
            Body::SetKeyState(change) if change.state != KeyState::Destroyed => {
                self.key(&change.key).map(|key| Scope::Keyring(key.keyring))
            }
            Body::SetExpiry(expiry) => Some(Scope::Keyring(expiry.keyring)),
            // A former admin can sign any number of revocations that do not count.
            Body::Revoke(_) => self.denials.contains_key(&statement.id()).then_some(Scope::Tenant),
            body => (!body.waits_for_block()).then_some(Scope::Tenant),
        }
    }

    /// Returns what a lessee of this keyring must know: the proposal of the last block, and restrictions that are in no
    /// block. Returns `None` below level 3.
    pub(crate) fn restrictions_of(&self, keyring: &KeyringId) -> Option<(StatementId, Vec<StatementId>)> {
        let Restrictions { block, pending } = self.restrictions.as_ref()?;
        let namespace = self.keyrings.get(keyring).map(|keyring| keyring.namespace);
        let enclosing = namespace.map(|namespace| self.enclosing(namespace)).unwrap_or_default();
        let concerns = |scope: &Scope| match scope {
            Scope::Tenant => true,
            Scope::Namespace(namespace) => enclosing.contains(namespace),
            Scope::Keyring(other) => other == keyring,
        };
        let pending = pending.iter().filter(|(scope, _)| concerns(scope)).flat_map(|(_, newest)| newest);
        Some((*block, pending.copied().collect()))
    }
}

/// Returns those of the statements that are no ancestors of others, ordered by id.
fn newest(graph: &Graph, statements: BTreeSet<Index>) -> Vec<StatementId> {
    let mut ancestors = AncestorSet::default();
    let mut newest = Vec::new();
    // In the graph, ancestors come first.
    for index in statements.into_iter().rev() {
        if !ancestors.contains(&index) {
            newest.push(graph.entries()[index].statement.id());
            graph.add_past(index, &mut ancestors);
        }
    }
    newest.sort_unstable();
    newest
}
