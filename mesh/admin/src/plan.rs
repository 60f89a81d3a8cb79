//! Plans: operations that are checked and signed, but have changed nothing yet.
//!
//! Every operation returns a [`Plan`]. The caller reads its [`Consequences`], and then applies or drops it. Nodes evaluate
//! the statements again, so a plan that has become outdated cannot do more than its signer may. After an error, plan the
//! operation again: it then leaves out what is done.
//!
//! Planning needs the signer's key, because only the fold can tell whether a statement would be void or lacks
//! endorsements, and it reads signed statements. Changes that build on a node's answer are signed when the plan is
//! applied.

mod procedure;

use std::fmt;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::planner::LayoutChange;
use keymesh_advisor::proposal::summary::describe_body;
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;

pub use self::procedure::Procedure;
pub(crate) use self::procedure::after_earlier_steps;
use crate::change::Change;
use crate::error::AdminError;
use crate::impact::permanent_effect;
use crate::report::outcome::{ChangeOutcome, StatementStatus};
use crate::report::tolerance_change::ToleranceChange;
use crate::session::change_set::{BaseState, ChangeSet, SubmitReport};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::text::names::Names;

/// An operation that is ready. `T` is its result.
#[must_use = "a plan changes nothing until it is applied"]
pub struct Plan<T = ChangeOutcome> {
    consequences: Consequences,
    work: Box<dyn Work<T>>,
}

/// The effects of applying a plan.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Consequences {
    /// The changes, as far as they are known before the first one is made. Empty if nothing is left to do.
    pub changes: Vec<PlannedChange>,
    /// The decisions that a [`Change`] can contain, as one value. Absent if there are none, or if they depend on the results of
    /// earlier steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// The failures that a root survives before and after, if its custodians change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<ToleranceChange>,
    /// The lines of [`Plan::impact`], if they are known without a query.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub impact: Vec<String>,
}

/// One change of a plan.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct PlannedChange {
    /// The kind of its statement.
    pub kind: &'static str,
    /// The line that `keymesh pending` and the console show for it.
    pub summary: String,
    /// The number of other admins or operators who have to agree.
    pub missing_endorsements: usize,
    /// The effect that no later change can undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub irreversible: Option<&'static str>,
}

impl<T> Plan<T> {
    pub fn consequences(&self) -> &Consequences {
        &self.consequences
    }

    /// Describes what a person should know before agreeing, such as the machines that use a key. This can query audit
    /// logs, so it takes time. Returns nothing for an operation that takes nothing away.
    pub fn impact(&mut self, env: &Env) -> Vec<String> {
        self.work.impact(env)
    }

    /// Carries out the plan.
    ///
    /// # Errors
    /// If the nodes refuse it or do not answer. Some changes may be made nevertheless.
    pub fn apply(self, env: &Env) -> Result<T, AdminError> {
        self.work.apply(env)
    }
}

impl<T: 'static> Plan<T> {
    /// Returns the plan of an operation that has nothing left to do.
    #[doc(hidden)]
    pub fn done(result: T) -> Self {
        Draft::with(()).then(|_, ()| Ok(result))
    }

    /// Continues with the result.
    #[doc(hidden)]
    pub fn and_then<U>(mut self, next: impl FnOnce(&Env, T) -> Result<U, AdminError> + 'static) -> Plan<U> {
        let consequences = std::mem::take(&mut self.consequences);
        let draft = Draft { consequences, ..Draft::with(self) };
        draft.impact(|env, plan| plan.impact(env)).then(|env, plan| next(env, plan.apply(env)?))
    }

    /// Changes the result.
    #[doc(hidden)]
    pub fn map<U>(self, change: impl FnOnce(T) -> U + 'static) -> Plan<U> {
        self.and_then(|_, result| Ok(change(result)))
    }
}

impl<T> fmt::Debug for Plan<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan").field("consequences", &self.consequences).finish_non_exhaustive()
    }
}

type Impact<S> = Box<dyn FnMut(&Env, &mut S) -> Vec<String>>;

/// A plan in progress, with the state `S` that it needs later.
pub(crate) struct Draft<S> {
    state: S,
    consequences: Consequences,
    impact: Impact<S>,
}

impl<S: 'static> Draft<S> {
    /// Starts a plan without changes.
    pub fn with(state: S) -> Self {
        Self { state, consequences: Consequences::default(), impact: Box::new(|_, _| Vec::new()) }
    }

    /// Adds changes, for an operation that signs in several steps or documents.
    pub fn changes(mut self, changes: impl IntoIterator<Item = PlannedChange>) -> Self {
        self.consequences.changes.extend(changes);
        self
    }

    /// Adds what a change set would send.
    pub(crate) fn sending(mut self, (planned, change): (Vec<PlannedChange>, Option<Change>)) -> Self {
        self.consequences.change = change;
        self.changes(planned)
    }

    /// Adds the change of a root's custodians.
    pub fn layout(mut self, change: &LayoutChange) -> Self {
        self.consequences.tolerance = Some(ToleranceChange::of(change));
        self
    }

    /// Sets the result of [`Plan::impact`]. The command line asks for confirmation if there is one.
    pub fn impact(self, impact: impl FnMut(&Env, &mut S) -> Vec<String> + 'static) -> Self {
        Self { impact: Box::new(impact), ..self }
    }

    /// Like [`Draft::impact`], for lines that are known already.
    pub fn warn(mut self, lines: Vec<String>) -> Self {
        self.consequences.impact.clone_from(&lines);
        self.impact(move |_, _| lines.clone())
    }

    /// Completes the plan with the function that applies it.
    pub fn then<T>(self, apply: impl FnOnce(&Env, S) -> Result<T, AdminError> + 'static) -> Plan<T> {
        let Self { state, consequences, impact } = self;
        Plan { consequences, work: Box::new(Staged { state, impact, apply }) }
    }
}

impl<G: BaseState + 'static> Draft<ChangeSet<G>> {
    /// Starts a plan with the statements of a change set.
    pub fn of(env: &Env, changes: ChangeSet<G>) -> Self {
        let unsent = (PlannedChange::all(env, &changes), changes.as_change());
        Self::with(changes).sending(unsent)
    }

    /// Completes a plan that sends the statements. `result` describes what was sent.
    pub fn send<T>(self, targets: NodeSelection, result: impl FnOnce(&Env, SubmitReport<G>) -> T + 'static) -> Plan<T> {
        self.then(move |env, changes| Ok(result(env, changes.send(env, targets)?)))
    }
}

impl PlannedChange {
    /// Describes a change that can be signed only after earlier ones.
    #[doc(hidden)]
    pub fn later(kind: &'static str, summary: String, missing_endorsements: usize) -> Self {
        Self { kind, summary, missing_endorsements, irreversible: None }
    }

    /// Describes the statements that a change set would send. An endorsement counts as the proposal that it supports.
    ///
    /// The set is complete at this point, so this also warns of the losses that the mesh would no longer survive.
    #[doc(hidden)]
    pub fn all<G: BaseState>(env: &Env, changes: &ChangeSet<G>) -> Vec<Self> {
        changes.warn_of_lost_redundancy(env);
        let document = changes.held.whole_document();
        let (tenant, names) = match document.and_then(|document| document.mesh()) {
            Some(mesh) => (None, Names::of_mesh(mesh)),
            None => (Some(changes.held.tenant()), principal_names(env, changes.held.tenant())),
        };
        let planned = |statement: &CheckedStatement| {
            let (body, status): (_, StatementStatus) = (statement.body()?, changes.held.status(statement));
            Some(Self {
                kind: body.kind(),
                summary: describe_body(body, tenant.map(PartialState::assume_loaded), document, &names),
                missing_endorsements: status.missing_endorsements(),
                irreversible: permanent_effect(body),
            })
        };
        changes.unsent().filter_map(planned).collect()
    }
}

trait Work<T> {
    fn impact(&mut self, env: &Env) -> Vec<String>;

    fn apply(self: Box<Self>, env: &Env) -> Result<T, AdminError>;
}

struct Staged<S, A> {
    state: S,
    impact: Impact<S>,
    apply: A,
}

impl<S, T, A: FnOnce(&Env, S) -> Result<T, AdminError>> Work<T> for Staged<S, A> {
    fn impact(&mut self, env: &Env) -> Vec<String> {
        (self.impact)(env, &mut self.state)
    }

    fn apply(self: Box<Self>, env: &Env) -> Result<T, AdminError> {
        (self.apply)(env, self.state)
    }
}
