//! Signs a [`Change`] as a chain of steps with a proposal, and follows up on it.

use keymesh_wire::body::{Body, ChangeProposal, Scope, Step};
use keymesh_wire::ids::StatementId;
use keymesh_wire::limits::{CHANGE_STEPS, PARENTS};
use keymesh_wire::statement::CheckedStatement;

use super::{BaseState, ChangeSet, Item, not_entitled, record};
use crate::change::{self, Change};
use crate::error::AdminError;
use crate::session::denial_journal;
use crate::session::env::Env;
use crate::session::equal_proposal::EqualProposal;
use crate::session::names::principal_names;

impl ChangeSet {
    /// Signs a change from the file with this scope. If an equal one is open, an admin endorses that instead, and a proposer signs
    /// nothing. The document is folded once, whatever the number of steps.
    ///
    /// # Errors
    /// If the change has too many steps, or would be void.
    pub(crate) fn add_change(&mut self, env: &Env, change: &Change, file: Option<Scope>) -> Result<(), AdminError> {
        if change.steps.len() > CHANGE_STEPS {
            let what = format!("a change may have {CHANGE_STEPS} steps, and this one has {}", change.steps.len());
            return Err(AdminError::usage(what).hint("split it into files with a `scope`"));
        }
        let who = self.signer.principal();
        let item = match self.equal_change(env, change) {
            Some(equal) => {
                let endorses = self.held.tenant().is_admin(&who) && !equal.persons.contains(&who);
                let endorsement = Body::Endorse(equal.statement.id());
                let signed = endorses.then(|| self.held.sign(&*self.signer, env.now(), &endorsement)).transpose()?;
                Item { signed, equal: Some(equal) }
            }
            None => Item { signed: Some(self.sign_chain(env, change, file)?), equal: None },
        };
        self.changes.push(item);
        Ok(())
    }

    /// Returns an open proposal with the same steps.
    fn equal_change(&self, env: &Env, change: &Change) -> Option<EqualProposal> {
        let (document, tenant) = (&self.held.document, self.held.tenant());
        let pending =
            tenant.pending.iter().find(|one| one.is_change() && change.is_proposed_by(document, &one.statement))?;
        Some(EqualProposal {
            statement: document.graph().get(&pending.statement)?.clone(),
            by: principal_names(env, tenant).name(&pending.author),
            persons: pending.persons.iter().copied().collect(),
            required: pending.required,
            is_done: false,
        })
    }

    /// Signs the steps, and returns the proposal.
    fn sign_chain(&mut self, env: &Env, change: &Change, file: Option<Scope>) -> Result<CheckedStatement, AdminError> {
        let (who, time, id) = (self.signer.principal(), env.now(), self.document());
        let document = &mut self.held.document;
        let mut parents = document.graph().parents_for(&who);
        parents.truncate(PARENTS - 1);
        parents.push(change.block);
        let mut last = change.block;
        let mut sign = |body: &dyn Fn(StatementId) -> Body| {
            let parents = std::mem::take(&mut parents);
            let parents = if parents.is_empty() { vec![last] } else { parents };
            let statement = CheckedStatement::sign_by(&body(last), Some(id), parents, time, &*self.signer)?;
            last = statement.id();
            document.insert(statement.clone());
            Ok::<_, AdminError>(statement)
        };
        for step in &change.steps {
            self.steps.push(sign(&|last| Body::Step(Step::new(last, step.clone())))?);
        }
        let proposal = sign(&|last| Body::ProposeChange(ChangeProposal::new(last, file)))?;
        self.held.document.refold();
        match proposal.body().filter(|_| self.held.document.is_invalid(&proposal.id())) {
            Some(body) => Err(not_entitled(self.held.tenant(), who, body)),
            None => Ok(proposal),
        }
    }
}

impl<G: BaseState> ChangeSet<G> {
    /// Returns true if the set withdraws from a change, and no block has that yet.
    pub(super) fn has_open_withdrawal(&self) -> bool {
        let mut signed = self.changes.iter().filter_map(|change| change.signed.as_ref());
        self.held.whole_document().is_some_and(|document| signed.any(|own| change::is_open_withdrawal(document, own)))
    }

    /// Saves the denials among the steps of a change once it has taken effect, because a restored mesh may lack them. Before that,
    /// `keymesh backup resubmit` would sign them alone, although admins may never agree.
    pub(super) fn record_applied_steps(&self, env: &Env) {
        let Some(document) = self.held.whole_document() else { return };
        for own in self.changes.iter().filter_map(|change| change.signed.as_ref()) {
            let proposal = match own.body() {
                Some(Body::Endorse(proposal)) => document.graph().get(proposal).unwrap_or(own),
                _ => own,
            };
            let mut steps = document.steps_of(&proposal.id());
            steps.retain(|step| step.body().is_some_and(denial_journal::is_denial));
            if !steps.is_empty() && document.is_in_effect(&proposal.id()) {
                record(env, &[steps, vec![proposal, own]].concat());
            }
        }
    }
}
