//! Signs a [`Change`] as a chain of steps with a proposal, and follows up on it.

use keymesh_advisor::proposal::fate::Fate;
use keymesh_advisor::proposal::list::{Proposal, abandonment};
use keymesh_wire::body::{Body, ChangeProposal, Scope, Step};
use keymesh_wire::ids::StatementId;
use keymesh_wire::limits::{CHANGE_STEPS, PARENTS};
use keymesh_wire::statement::CheckedStatement;

use super::{BaseState, ChangeSet, Item, not_entitled, record};
use crate::change::{self, Change};
use crate::error::AdminError;
use crate::session::denial_journal;
use crate::session::env::Env;
use crate::session::equal_proposal::{self, EqualProposal};
use crate::session::names::principal_names;
use crate::session::outdated_proposal;
use crate::session::right::Right;

impl<G: BaseState> ChangeSet<G> {
    /// Signs the only decision of a command. If an equal change is open, it supports that one. A proposer who lacks the right to
    /// the decision proposes it as a change, unless an admin has proposed the same. Otherwise, it is a single statement, which needs
    /// no block to be read.
    pub(crate) fn decide(&mut self, env: &Env, decision: &Body) -> Result<(), AdminError> {
        let (who, tenant) = (self.signer.principal(), self.held.tenant());
        let only_proposes = !Right::to(tenant, decision).is_held(tenant, &who);
        if change::is_operation(decision)
            && change::may_propose(tenant, &who)
            && (only_proposes || self.held.has_open_change())
        {
            let document = self.held.read_whole(env).map_err(|error| match error.is_denied() {
                true => error.hint("a proposer also needs the role auditor"),
                false => error,
            })?;
            let change = Change::new(document, [decision.clone()]);
            let is_done = |body: &Body| equal_proposal::done(document, body).is_some();
            if is_done(decision) {
                return self.add(env, decision).map(drop);
            }
            if change.steps.iter().all(is_done) {
                return self.add_all(env, &change.steps).map(drop);
            }
            if only_proposes || self.equal_change(env, &change).is_some() {
                let warnings = self.assess(env, decision);
                return self.add_change(env, &change, None).map(|()| self.warn(env, warnings));
            }
        }
        self.add(env, decision).map(drop)
    }

    /// Signs a change, which may come from the file with this scope. If an equal proposal waits, an admin endorses that instead, and a
    /// proposer signs nothing. The document is folded once, whatever the number of steps.
    ///
    /// # Errors
    /// If the change has too many steps, or would be void.
    pub(crate) fn add_change(&mut self, env: &Env, change: &Change, file: Option<Scope>) -> Result<(), AdminError> {
        if change.steps.len() > CHANGE_STEPS {
            let what = format!("a change may have {CHANGE_STEPS} steps, and this one has {}", change.steps.len());
            return Err(AdminError::usage(what).hint("split it into files with a `scope`"));
        }
        let who = self.signer.principal();
        let single = || equal_proposal::waiting(self.held.whole_document()?, change);
        let mut equal = self.equal_change(env, change).or_else(single);
        let open = equal.as_ref().and_then(|equal| Proposal::find(self.held.whole_document()?, &equal.statement.id()));
        let has_mark = open.is_some_and(|open| open.abandoned_by().contains(&who));
        // Only a signature ends the signer's mark, and a proposer cannot endorse.
        equal.take_if(|_| has_mark && !self.held.tenant().is_admin(&who));
        let item = match equal {
            Some(equal) => {
                // Signatures under equal changes add up, so a new one could complete the outdated one.
                let id = equal.statement.id();
                if let Some(outdated) =
                    self.held.whole_document().and_then(|document| Fate::of(document, &id).outdated())
                {
                    return Err(outdated_proposal::refusal(
                        &equal.statement,
                        outdated,
                        Some(self.held.tenant().name()),
                    ));
                }
                let endorses = self.held.tenant().is_admin(&who) && !equal.persons.contains(&who);
                let endorsement = Body::Endorse(equal.statement.id());
                let signed = endorses.then(|| self.held.sign(&*self.signer, env.now(), &endorsement)).transpose()?;
                Item { signed, equal: Some(equal) }
            }
            None => Item { signed: Some(self.sign_chain(env, change, file)?), equal: None },
        };
        self.changes.push(item);
        self.whole = Some(change.clone());
        Ok(())
    }

    /// Tells the approvers of an open change that the signer's file does not ask for it.
    pub(crate) fn mark_abandoned(&mut self, env: &Env, change: &StatementId) -> Result<(), AdminError> {
        let document = self.held.read_whole(env)?;
        let block = document.blocks().last().map_or(document.id().into(), |block| block.proposal);
        let mut parents = document.graph().parents_for(&self.signer.principal());
        parents.truncate(PARENTS - 1);
        parents.push(block);
        let step = Body::Step(Step::new(block, abandonment(change)));
        let mark = CheckedStatement::sign_by(&step, Some(document.id()), parents, env.now(), &*self.signer)?;
        document.insert(mark.clone());
        document.refold();
        // In the journal, it would pass for a denial.
        self.is_journaled = false;
        self.changes.push(Item { signed: Some(mark), equal: None });
        Ok(())
    }

    /// Returns the decisions in the set that a change can contain, however they are signed.
    pub(crate) fn as_change(&self) -> Option<Change> {
        let bodies = self.changes.iter().filter_map(|item| item.statement()?.body());
        let decisions = bodies.filter(|body| change::is_operation(body)).cloned();
        let change = self.whole.clone().unwrap_or_else(|| match self.held.whole_document() {
            Some(document) => Change::new(document, decisions),
            None => Change::without_block(self.document(), decisions),
        });
        (!change.steps.is_empty()).then_some(change)
    }

    /// Returns an open proposal with the same steps.
    fn equal_change(&self, env: &Env, change: &Change) -> Option<EqualProposal> {
        let (document, tenant) = (self.held.whole_document()?, self.held.tenant().whole()?);
        let pending = Proposal::all(document).find(|one| change.is_proposed_by(document, &one.id()))?.support;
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
        let (document, mut last) = (self.held.read_whole(env)?, change.block().unwrap_or(id.into()));
        let mut parents = document.graph().parents_for(&who);
        parents.truncate(PARENTS - 1);
        parents.push(last);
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
        document.refold();
        match proposal.body().filter(|_| document.is_invalid(&proposal.id())) {
            Some(body) => Err(not_entitled(self.held.tenant(), who, body)),
            None => Ok(proposal),
        }
    }

    /// Returns true if the set withdraws from a change, and no block has that yet.
    pub(super) fn has_open_withdrawal(&self) -> bool {
        let mut signed = self.changes.iter().filter_map(|change| change.signed.as_ref());
        self.held.whole_document().is_some_and(|document| signed.any(|own| change::is_open_withdrawal(document, own)))
    }

    /// Saves the denials among the steps of a change once it has taken effect, because a restored mesh may lack them. Before that,
    /// `keymesh backup resubmit` would sign them alone, although admins may never agree. Assignments return only as proposals, so
    /// each supporter saves them at once.
    pub(super) fn record_applied_steps(&self, env: &Env) {
        let Some(document) = self.held.whole_document() else { return };
        for own in self.changes.iter().filter_map(|change| change.signed.as_ref()) {
            let proposal = match own.body() {
                Some(Body::Endorse(proposal)) => document.graph().get(proposal).unwrap_or(own),
                _ => own,
            };
            let mut steps = document.steps_of(&proposal.id());
            steps.retain(|step| step.body().is_some_and(denial_journal::is_denial));
            let only_assigns =
                document.steps_of(&proposal.id()).iter().all(|step| matches!(step.body(), Some(Body::SetOwner(_))));
            if !steps.is_empty() && (only_assigns || document.is_in_effect(&proposal.id())) {
                record(env, &[steps, vec![proposal, own]].concat());
            }
        }
    }
}
