//! Decides whether an instance may have a key, by the Cedar policies that admins signed.
//!
//! This module is a pure function of policies and facts. It implements the policy side of I4 (deny wins). Lessees and
//! custodians call it independently (I5), and it does not know who calls or what others decided.
//!
//! The policy statements in effect at a scope (tenant, namespace, keyring) are its *heads*. Normally there is one, and
//! several after both sides of a partition changed the policy. All scopes that contain the key count:
//!
//! - Nothing is permitted by default.
//! - One `forbid` that applies denies, in any head of any scope.
//! - An error while evaluating any policy denies. Cedar alone would skip that policy, and with it a possible `forbid`.
//! - A scope permits only if each of its heads permits. One permitting scope is enough.
//! - For a key that is reserved for another machine, only permits with the annotation `@shared` count.
//!
//! Permits see only facts that were signed with the necessary authority. Facts that a single admin can change, such as
//! the name of a key, are in `context.claimed`, which does not exist for permits. They are validated against a schema
//! and evaluated in a context without it.
//!
//! The annotations of a permit say what an agent does when its access ends ([`keymesh_wire::right`]). Nodes use the
//! annotations that they understand, and never refuse a stored policy because of others.
//!
//! The fold decides which statements are heads and whether a policy is in effect. The caller parses each statement once
//! and keeps the result. If this version cannot read a policy, it must remain a head as [`Policy::unreadable`].
//! Otherwise, nodes of different versions would permit different requests.

mod error;
mod evaluation;
pub mod facts;
mod request;
mod scan;
mod schema;
mod text;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
#[cfg(test)]
pub(crate) use text::MAX_POLICIES;

use keymesh_wire::body::Scope;
use keymesh_wire::ids::StatementId;
use keymesh_wire::reason::Reason;
use keymesh_wire::right::AccessTerms;

pub use error::{PolicyError, locate};
pub use evaluation::{Answer, CedarRequest, Permit};
pub(crate) use request::RequestFacts;
pub use request::{Action, Permits, PolicyRequest, Subject, Target};
pub use text::{Policy, SHARED};

/// The policies in effect at one scope.
#[derive(Debug, Clone, Copy)]
pub struct ScopeHeads<'a> {
    /// The scope, for the reason given to operators.
    pub scope: Scope,
    /// Its heads, in any order. A scope without heads neither permits nor denies.
    pub heads: &'a [(StatementId, Arc<Policy>)],
}

/// The decision of the policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub allowed: bool,
    /// The statements that led to the decision, sorted: those that permitted, those that denied, or, if nothing
    /// permitted, the heads without a permit that applies.
    pub decided_by: Vec<StatementId>,
    /// The reason, for operators and the audit log. Agents must not see it, because it reveals what the policies check.
    pub reason: String,
    /// The same as a code, if the request is denied.
    pub cause: Option<Reason>,
    /// What all permits that apply demand together when access ends, so that a second permit never relaxes the first
    /// one.
    pub demand: AccessTerms,
}

/// Evaluates a single request. For repeated requests of the same agents and keys, keep [`Subject`] and [`Target`] and
/// call [`evaluate_prepared`].
pub fn evaluate(scopes: &[ScopeHeads<'_>], request: &PolicyRequest<'_>) -> Verdict {
    evaluate_prepared(scopes, request.action, &request.subject(), &request.target(), request.permits())
}

/// Returns whether `subject` may do `action` to `target`. `scopes` must contain the heads of every scope that encloses
/// the target.
///
/// The result depends only on the arguments, and not on the order of scopes or heads.
pub fn evaluate_prepared(
    scopes: &[ScopeHeads<'_>],
    action: Action,
    subject: &Subject,
    target: &Target,
    permits: Permits,
) -> Verdict {
    let request = CedarRequest::new(action, subject, target);
    let mut denials = Denials::default();
    let mut permitting: Vec<(StatementId, Permit<'_>)> = Vec::new();
    let mut without_permit: Vec<StatementId> = Vec::new();
    let mut unmarked: BTreeSet<(StatementId, &str)> = BTreeSet::new();

    for scope in scopes {
        let mut in_this_scope = Vec::with_capacity(scope.heads.len());
        for (statement, policy) in scope.heads {
            match request.answer_of(policy, permits) {
                Answer::Unreadable(error) => denials.unreadable(*statement, error),
                Answer::Fails(failure) => denials.failure(*statement, failure),
                Answer::Forbids(rule) => denials.forbid(*statement, rule),
                Answer::Permits(permit) => in_this_scope.push((*statement, permit)),
                Answer::Unmarked(rule) => {
                    unmarked.insert((*statement, rule));
                    without_permit.push(*statement);
                }
                Answer::Nothing => without_permit.push(*statement),
            }
        }
        let every_head = in_this_scope.len() == scope.heads.len();
        if !scope.heads.is_empty() && every_head {
            permitting.append(&mut in_this_scope);
        }
    }

    if let Some(verdict) = denials.verdict() {
        return verdict;
    }
    if permitting.is_empty() {
        let mut verdict = nothing_permits(without_permit);
        if let Some((statement, rule)) = unmarked.first() {
            verdict.reason =
                format!("the key belongs to another machine, and {rule} of {} lacks @{SHARED}", statement.short());
            verdict.cause = Some(Reason::NotShared);
        }
        return verdict;
    }
    permitting.sort_unstable_by_key(|(statement, permit)| (*statement, permit.rule));
    let (statement, Permit { rule, .. }) = permitting[0];
    let reason = format!("permitted by {rule} of {}", statement.short());
    let demand = permitting.iter().fold(AccessTerms::default(), |all, (_, permit)| all.and(permit.demand));
    Verdict {
        allowed: true,
        decided_by: sorted(permitting.into_iter().map(|(statement, _)| statement)),
        reason,
        cause: None,
        demand,
    }
}

/// The reasons to deny a request. The most important kind comes first: unreadable, failed, forbidden.
#[derive(Default)]
struct Denials {
    statements: BTreeSet<StatementId>,
    reasons: BTreeSet<(u8, StatementId, String, Reason)>,
}

impl Denials {
    fn unreadable(&mut self, statement: StatementId, error: &PolicyError) {
        let reason = format!("denied: {} cannot be read here: {error}", statement.short());
        self.add(0, statement, reason, Reason::PolicyError);
    }

    fn failure(&mut self, statement: StatementId, failure: String) {
        self.add(
            1,
            statement,
            format!("denied: evaluating {} failed: {failure}", statement.short()),
            Reason::PolicyError,
        );
    }

    fn forbid(&mut self, statement: StatementId, rule: &str) {
        self.add(2, statement, format!("forbidden by {rule} of {}", statement.short()), Reason::Forbidden);
    }

    fn add(&mut self, weight: u8, statement: StatementId, reason: String, cause: Reason) {
        self.statements.insert(statement);
        self.reasons.insert((weight, statement, reason, cause));
    }

    fn verdict(self) -> Option<Verdict> {
        let (_, _, reason, cause) = self.reasons.into_iter().next()?;
        Some(Verdict {
            allowed: false,
            decided_by: self.statements.into_iter().collect(),
            reason,
            cause: Some(cause),
            demand: AccessTerms::default(),
        })
    }
}

fn nothing_permits(without_permit: Vec<StatementId>) -> Verdict {
    let decided_by = sorted(without_permit);
    let reason = match decided_by.as_slice() {
        [] => "nothing permits: no policy is set at any scope of this key".to_owned(),
        [one] => format!("nothing permits: no permit of {} applies", one.short()),
        several => format!("nothing permits: no permit applies in each of {}", short_list(several)),
    };
    let cause = Some(if decided_by.is_empty() { Reason::NoPolicy } else { Reason::NoPermit });
    Verdict { allowed: false, decided_by, reason, cause, demand: AccessTerms::default() }
}

fn short_list(statements: &[StatementId]) -> String {
    statements.iter().map(StatementId::short).collect::<Vec<_>>().join(", ")
}

fn sorted(statements: impl IntoIterator<Item = StatementId>) -> Vec<StatementId> {
    statements.into_iter().collect::<BTreeSet<_>>().into_iter().collect()
}
