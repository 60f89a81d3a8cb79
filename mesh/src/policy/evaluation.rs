//! The answers of single policies and rules to a request, as Cedar evaluates them.

use std::cell::OnceCell;

use cedar_policy::{Authorizer, Decision, PolicyId, PolicySet, Request, Response};
use keymesh_wire::right::AccessTerms;

use super::request::{self, Action, Permits, Subject, Target};
use super::{Policy, PolicyError};

/// Stack size for an evaluation, in bytes. It is more than the deepest policy needs, because an evaluation that runs
/// out of stack is an error, which denies. Without optimisation, Cedar's evaluator uses tens of kilobytes for each
/// level.
const EVALUATION_STACK: usize = (if cfg!(debug_assertions) { 8 } else { 1 }) << 20;

/// The answer of one policy to a request.
#[derive(Debug)]
pub enum Answer<'p> {
    /// This version cannot read the policy, which refuses the request.
    Unreadable(&'p PolicyError),
    /// The evaluation failed with this message, which refuses the request.
    Fails(String),
    /// A forbid applies. Contains the label of the first one.
    Forbids(&'p str),
    /// A permit applies and no forbid does.
    Permits(Permit<'p>),
    /// Only permits apply that do not share a reserved key. Contains the label of the first one.
    Unmarked(&'p str),
    /// Neither a permit nor a forbid applies.
    Nothing,
}

/// The permits of one policy that apply.
#[derive(Debug, Clone, Copy)]
pub struct Permit<'p> {
    /// The label of the first one.
    pub rule: &'p str,
    /// The combined demands for the end of access.
    pub demand: AccessTerms,
}

/// A request in the forms that Cedar evaluates.
#[derive(Debug)]
pub struct CedarRequest<'r> {
    action: Action,
    subject: &'r Subject,
    target: &'r Target,
    attested: Request,
    with_claims: OnceCell<Request>,
}

impl<'r> CedarRequest<'r> {
    pub fn new(action: Action, subject: &'r Subject, target: &'r Target) -> Self {
        let attested = request::attested(action, subject, target);
        Self { action, subject, target, attested, with_claims: OnceCell::new() }
    }

    /// Evaluates a policy.
    pub fn answer_of<'p>(&self, policy: &'p Policy, permits: Permits) -> Answer<'p> {
        if let Some(error) = policy.unreadable_because() {
            return Answer::Unreadable(error);
        }
        let plain = answer(policy, &self.evaluate(&policy.plain), permits);
        let Some(claim_readers) = &policy.claim_readers else { return plain };
        match (plain, answer(policy, &self.evaluate_with_claims(claim_readers), permits)) {
            (failed @ Answer::Fails(_), _) | (_, failed @ Answer::Fails(_)) => failed,
            (forbidden @ Answer::Forbids(_), _) | (_, forbidden @ Answer::Forbids(_)) => forbidden,
            // Only forbids read claims.
            (plain, _) => plain,
        }
    }

    /// Evaluates rules on the attested facts alone, like permits.
    pub fn evaluate(&self, rules: &PolicySet) -> Response {
        self.authorize(rules, &self.attested)
    }

    /// Evaluates rules that may read claims, like forbids.
    pub fn evaluate_with_claims(&self, rules: &PolicySet) -> Response {
        let with_claims = || request::with_claims(self.action, self.subject, self.target);
        self.authorize(rules, self.with_claims.get_or_init(with_claims))
    }

    /// Calls Cedar with enough stack for the deepest policy.
    fn authorize(&self, rules: &PolicySet, request: &Request) -> Response {
        stacker::maybe_grow(EVALUATION_STACK, 2 * EVALUATION_STACK, || {
            Authorizer::new().is_authorized(request, rules, self.target.entities())
        })
    }
}

fn answer<'p>(policy: &'p Policy, response: &Response, permits: Permits) -> Answer<'p> {
    if let Some(failure) = response.diagnostics().errors().map(ToString::to_string).min() {
        return Answer::Fails(failure);
    }
    // The first rule in the text among those that decided.
    let first = |counts: &dyn Fn(&PolicyId) -> bool| {
        let rules = response.diagnostics().reason().filter(|id| counts(id));
        rules.filter_map(|id| policy.rule(id)).min().map(|(_, label)| label)
    };
    match (response.decision(), first(&|_| true)) {
        (Decision::Allow, Some(any)) => {
            let Some(rule) = first(&|id| permits == Permits::All || policy.shares(id)) else {
                return Answer::Unmarked(any);
            };
            let demands = response.diagnostics().reason().map(|id| policy.demand(id));
            Answer::Permits(Permit { rule, demand: demands.fold(AccessTerms::default(), AccessTerms::and) })
        }
        (Decision::Deny, Some(rule)) => Answer::Forbids(rule),
        (_, None) => Answer::Nothing,
    }
}
