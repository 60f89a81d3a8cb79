//! Procedures: operations that can plan a step only after the previous one, or that change the context.
//!
//! A procedure stores nothing. It ends when it is complete or has to wait for other people. When it is started again, it finds
//! its next step in the documents.

use std::fmt;

use super::{Draft, Plan};
use crate::error::{AdminError, ErrorKind};
use crate::report::outcome::ChangeOutcome;
use crate::session::env::Env;

/// An operation with a plan for each step. `T` is its result.
#[must_use = "a procedure changes nothing until its steps are applied"]
#[derive(Debug)]
pub enum Procedure<T = ChangeOutcome> {
    /// No step is left for this user.
    Done(T),
    Next(NextStep<T>),
}

/// The step of a procedure that is ready.
pub struct NextStep<T>(Plan<Rest<T>>);

/// Carries out a step, and plans the next one. The plan around it only describes the step, and does nothing itself.
type Rest<T> = Box<dyn FnOnce(&mut Env) -> Result<Procedure<T>, AdminError>>;

impl<T> NextStep<T> {
    /// Returns the plan of this step. It can be without changes, if the step only waits or needs the user's consent.
    pub fn plan(&mut self) -> &mut Plan<impl Sized + use<T>> {
        &mut self.0
    }

    /// Carries out the step, and plans the next one.
    ///
    /// # Errors
    /// As for [`Plan::apply`]. Earlier steps remain in effect.
    pub fn apply(self, env: &mut Env) -> Result<Procedure<T>, AdminError> {
        self.0.apply(env)?(env)
    }
}

impl<T> fmt::Debug for NextStep<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T> Procedure<T> {
    /// Applies all steps, each after `agree` has accepted it.
    ///
    /// # Errors
    /// The first error of `agree` or of a step.
    pub fn finish(
        mut self,
        env: &mut Env,
        mut agree: impl FnMut(&Env, &mut NextStep<T>) -> Result<(), AdminError>,
    ) -> Result<T, AdminError> {
        let mut has_changed = false;
        loop {
            let mut step = match self {
                Self::Done(result) => return Ok(result),
                Self::Next(step) => step,
            };
            agree(env, &mut step).map_err(|error| match error.kind {
                ErrorKind::Declined if has_changed => {
                    after_earlier_steps(AdminError::new(error.kind, "this step was not signed"))
                }
                _ => error,
            })?;
            has_changed |= !step.0.consequences.changes.is_empty();
            self = step.apply(env)?;
        }
    }
}

impl<T: 'static> Procedure<T> {
    /// Continues with the result, at once if there are no steps. So `next` may only plan.
    pub(crate) fn and_then<U: 'static>(
        self,
        env: &mut Env,
        next: impl FnOnce(&mut Env, T) -> Result<Procedure<U>, AdminError> + 'static,
    ) -> Result<Procedure<U>, AdminError> {
        self.on_end(env, |env, result| next(env, result?))
    }

    /// Like [`Procedure::and_then`], but `next` also gets the error of a step.
    pub(crate) fn on_end<U: 'static>(
        self,
        env: &mut Env,
        next: impl FnOnce(&mut Env, Result<T, AdminError>) -> Result<Procedure<U>, AdminError> + 'static,
    ) -> Result<Procedure<U>, AdminError> {
        match self {
            Self::Done(result) => next(env, Ok(result)),
            Self::Next(NextStep(plan)) => Ok(Procedure::Next(NextStep(plan.map(|rest| -> Rest<U> {
                Box::new(|env| match rest(env) {
                    Ok(remaining) => remaining.on_end(env, next),
                    Err(error) => next(env, Err(error)),
                })
            })))),
        }
    }
}

impl<T: 'static> From<Plan<T>> for Procedure<T> {
    fn from(mut plan: Plan<T>) -> Self {
        let consequences = std::mem::take(&mut plan.consequences);
        let draft = Draft { consequences, ..Draft::with(plan) };
        draft.impact(|env, plan| plan.impact(env)).step(|env, plan| plan.apply(env).map(Self::Done))
    }
}

impl<S: 'static> Draft<S> {
    /// Completes a step with the function that applies it and plans the next one.
    pub(crate) fn step<T: 'static>(
        self,
        apply: impl FnOnce(&mut Env, S) -> Result<Procedure<T>, AdminError> + 'static,
    ) -> Procedure<T> {
        Procedure::Next(NextStep(self.then(|_, state| Ok(Box::new(|env: &mut Env| apply(env, state)) as Rest<T>))))
    }
}

/// Adds to an error that earlier steps remain.
pub(crate) fn after_earlier_steps(error: AdminError) -> AdminError {
    error.hint("earlier steps remain in effect, and the same command continues")
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::sync::Arc;

    use keymesh_client::platform::System;

    use super::*;
    use crate::plan::PlannedChange;
    use crate::session::context::Context;
    use crate::session::env::Options;
    use crate::testing::document::key_of;

    type Log = Rc<RefCell<Vec<String>>>;

    fn step(log: &Log, name: &'static str, fails: bool) -> Procedure<()> {
        let draft = Draft::with(log.clone()).changes([PlannedChange::later(name, String::new(), 0)]);
        let plan = draft.warn(vec![name.to_owned()]).then(move |_, log| {
            log.borrow_mut().push(format!("apply {name}"));
            if fails { Err(AdminError::usage("refused")) } else { Ok(()) }
        });
        plan.into()
    }

    /// Runs the steps `a` and `b`. Returns the events and the error.
    fn run(declined: &str, failing: &'static str) -> (String, Option<AdminError>) {
        let mut env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("ann")));
        let log = Log::default();
        let shared = log.clone();
        let both =
            step(&log, "a", failing == "a").and_then(&mut env, move |_, ()| Ok(step(&shared, "b", failing == "b")));
        let result = both.expect("planned").finish(&mut env, |env, step| {
            let name = step.plan().impact(env).concat();
            assert_eq!(step.plan().consequences().changes[0].kind, name);
            log.borrow_mut().push(format!("ask {name}"));
            if name == declined { Err(AdminError::declined()) } else { Ok(()) }
        });
        (log.take().join(", "), result.err())
    }

    #[test]
    fn each_step_is_applied_only_after_its_own_consent() {
        assert_eq!(run("", "").0, "ask a, apply a, ask b, apply b");
        assert_eq!(run("a", "").0, "ask a");
        assert_eq!(run("b", "").0, "ask a, apply a, ask b");
        assert_eq!(run("", "a").0, "ask a, apply a");
    }

    #[test]
    fn a_declined_step_does_not_claim_that_nothing_changed_after_earlier_ones() {
        let [first, second] = ["a", "b"].map(|declined| run(declined, "").1.expect("declined"));
        assert_eq!([first.kind, second.kind], [ErrorKind::Declined; 2]);
        assert_eq!(first.message, AdminError::declined().message);
        assert_ne!(second.message, first.message);
    }
}
