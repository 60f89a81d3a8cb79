//! The steps of a tenant's changes, and the state that a change would lead to.
//!
//! That state comes from folding a copy with the steps. Editing the state directly would repeat the rules, and miss
//! effects such as a role that ends with its delegator's. So a preview needs the whole document.

use std::sync::Arc;

use keymesh_wire::body::{Body, Step};
use keymesh_wire::ids::StatementId;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::{CheckedStatement, StatementError};

use super::Document;
use crate::state::DocumentState;
use crate::state::authority::Authority;

impl Document {
    /// Returns the steps of a change's proposal in their order, or nothing for other statements.
    pub fn steps_of(&self, proposal: &StatementId) -> Vec<&CheckedStatement> {
        let steps = self.graph.index(proposal).map(|proposal| self.authority().steps_of(proposal));
        steps.into_iter().flatten().map(|step| &self.graph.entries()[step].statement).collect()
    }

    /// Returns the id under which a proposal is listed as pending: for an open change the first equal one, and otherwise its own.
    pub fn listed_as(&self, proposal: &StatementId) -> StatementId {
        let index = self.graph.index(proposal).filter(|index| !self.graph.entries()[*index].statement.is_step());
        let first = index.and_then(|index| self.authority().equal_changes(index).first().copied());
        first.map_or(*proposal, |first| self.graph.entries().id(first))
    }

    /// Returns the id under which the change with this step is listed, if it is open or has applied the step.
    pub fn change_with(&self, step: &StatementId) -> Option<StatementId> {
        let proposal = self.authority().proposal_of_step(self.graph.index(step)?)?;
        Some(self.listed_as(&self.graph.entries().id(proposal)))
    }

    /// Returns the state that the tenant would have if these steps took effect now. It folds a copy of the document once, so the
    /// result follows the same rules as the real state. This works at every level, and checks no rights.
    ///
    /// # Errors
    /// If a body is no rename, and cannot be a step.
    pub fn after<'b>(&self, steps: impl IntoIterator<Item = &'b Body>) -> Result<Arc<DocumentState>, StatementError> {
        let (mut graph, mut fold_cache) = (self.graph.clone(), self.fold_cache.clone());
        // This key has no rights, and its statements never leave the copy.
        let author = Identity::from_seed(Secret32::from_array(&mut [0; 32]));
        let (mut parents, time) = (graph.parents_for_new(), self.authority().now());
        for body in steps {
            let step = match body {
                Body::Rename(new) | Body::SetName(new) => Body::SetName(new.clone()),
                _ => Body::Step(Step::new(self.id().into(), body.clone())),
            };
            let statement = CheckedStatement::sign(&step, Some(self.id()), parents, time, &author)?;
            parents = vec![statement.id()];
            graph.insert(statement);
        }
        let (mut authority, changed) = Authority::extend(&graph, self.judgement.clone());
        authority.assume(self.graph.len()..graph.len());
        let mut state = self.state.clone();
        if let DocumentState::Tenant(tenant) = Arc::make_mut(&mut state) {
            tenant.update(&graph, &authority, &changed, &mut fold_cache);
        }
        Ok(state)
    }
}
