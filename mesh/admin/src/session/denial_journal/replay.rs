//! Decides what a person signs again in a document that lacks a part of the journal.
//!
//! The original statements cannot return, because their parents are lost. People sign *twins* of them instead, in any order and
//! without each other's journals. A twin of a denial that can be lifted, or of a lift, has the time of the original, by which
//! the others recognise it.
//!
//! - A denial returns, unless the document shows that enough admins had lifted it. So deny wins in doubt.
//! - A lift returns as a proposal, and needs the same endorsements again. It names the original denials and their twins.
//! - An assignment of a key, or a fleet's definition, returns as a proposal, unless it would replace a later one.
//! - The change to a sealed key returns as a revocation of the plain one, which snapshots contain.
//! - A destruction returns as a suspension, because only a new decision may erase a key (I11).
//! - The denials of a removed admin return through those who signed the removal, because this person can sign nothing any more.
//!   Deactivations return as suspensions, because they may be a thief's, and under another name they could not be undone.
//! - An admin who is newer than the backup returns only as a proposal, which makes the document wait for this person's denials.
//!   Endorsing it is a new decision, because one more admin can raise the majority that the rest of the restore needs.

mod halts;
pub mod proposals;

use std::collections::BTreeSet;

use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, KeyState, KeyStateChange, ReplacedAgents, Revocation, Subject, Verdict};
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use keymesh_wire::{limits, rfc3339};

use self::proposals::support;
use super::{Decision, Journal};

/// Maximum number of denials that the journal takes over from one removed admin, so that its owner's own ones keep their space.
const MAX_INHERITED: usize = 2000;

/// A statement to sign for a decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The same content as a new statement, or an endorsement of an equal proposal.
    Sign(Body),
    /// A twin with the time of its original.
    SignAt(WallTime, Body),
    /// An endorsement of the twin that another admin signed.
    Endorse(StatementId),
}

/// Returns true if a statement ends denials.
pub(crate) fn is_lift(body: &Body) -> bool {
    matches!(body, Body::Lift(_) | Body::Resume(_) | Body::LiftSuspension(_))
}

/// Returns the denials in a document that a lift ends.
fn ended_by<'d>(document: &'d Document, lift: &'d CheckedStatement) -> impl Iterator<Item = &'d CheckedStatement> {
    statements(document).filter(move |denial| ends(document, lift, denial))
}

/// Returns true if a decision can have a [`background`].
pub(crate) fn has_background(body: &Body) -> bool {
    is_lift(body) || matches!(body, Body::RemoveAdmin(_))
}

/// Returns the statements that the journal needs in addition to a decision: the denials that it lifts, or the newest ones of the
/// admin that it removes.
pub fn background<'d>(document: &'d Document, decision: &'d CheckedStatement) -> Vec<&'d CheckedStatement> {
    match decision.body() {
        Some(body) if is_lift(body) => ended_by(document, decision).collect(),
        Some(Body::RemoveAdmin(_)) => {
            let lifts = || frame(document).filter(|lift| lift.body().is_some_and(is_lift) && is_agreed(document, lift));
            let stands = |denial: &&CheckedStatement| {
                document.is_in_effect(&denial.id()) && !lifts().any(|lift| ends(document, lift, denial))
            };
            let mut denials: Vec<_> = statements(document).filter(|denial| is_inherited(decision, denial)).collect();
            denials.drain(..denials.len().saturating_sub(MAX_INHERITED));
            denials.retain(stands);
            denials
        }
        _ => Vec::new(),
    }
}

/// Returns true if those who sign this removal of an admin take over a statement. Suspensions of admins and halts are left out,
/// because these are what a thief signs before the removal.
pub(super) fn is_inherited(removal: &CheckedStatement, denial: &CheckedStatement) -> bool {
    let excludes = |body: &Body| match body {
        Body::SetKeyState(change) => change.state != KeyState::Active,
        Body::SetExpiry(_) => body.restricts(),
        other => {
            matches!(other, Body::Revoke(_) | Body::RevokeClient(_) | Body::RevokeGrant(_) | Body::DistrustEvidence(_))
        }
    };
    removal.body() == Some(&Body::RemoveAdmin(denial.author()))
        && removal.document() == denial.document()
        && denial.body().is_some_and(excludes)
}

impl Journal {
    /// Returns the twins of lifts that wait for this person. They come first, because they can save signing the denials again.
    pub(crate) fn awaited_endorsements(&self, document: &Document) -> Vec<Step> {
        let lifts = self.in_document(document.id()).filter(|decision| is_lift(&decision.body));
        lifts.flat_map(|lift| self.lift_again(document, lift)).filter(|step| matches!(step, Step::Endorse(_))).collect()
    }

    /// Returns what a document lacks of a decision. Earlier decisions must be in it already.
    pub fn steps(&self, document: &Document, decision: &Decision, now: WallTime) -> Vec<Step> {
        if is_lift(&decision.body) {
            return self.lift_again(document, decision);
        }
        if matches!(decision.body, Body::SetOwner(_) | Body::SetFleet(_)) {
            return self.set_again(document, decision).into_iter().collect();
        }
        if let Body::ReplaceAgents(old) = &decision.body {
            return revoke_plain_keys(document, decision, old);
        }
        if matches!(decision.body, Body::Halt(_)) {
            return self.halt_again(document, &decision.proposal, now);
        }
        if document.graph().contains(&decision.signature.id()) || has_equal(document, decision) {
            return Vec::new();
        }
        let original = &decision.proposal;
        let is_own_deactivation = original.author() == decision.signature.author()
            && matches!(&decision.body, Body::SetKeyState(change) if matches!(change.state, KeyState::Deactivated | KeyState::Compromised));
        let step = match (&decision.body, twin_body(original).filter(|_| !is_own_deactivation)) {
            (Body::Approve(denied), _) if denied.verdict == Verdict::Deny && denied.until <= now => None,
            (Body::Withdraw(signature), _) if !document.graph().contains(signature) => None,
            (body @ Body::AddAdmin(_), _) => {
                let is_again = |other: &CheckedStatement| {
                    other.body() == Some(body)
                        && other.time() > decision.signature.time()
                        && !document.is_invalid(&other.id())
                };
                let is_due = self.lacks_admin(document, decision) && !frame(document).any(is_again);
                is_due.then(|| Step::SignAt(now, body.clone()))
            }
            (_, None) if original.author() != decision.signature.author() && document.is_in_effect(&original.id()) => {
                None
            }
            (body, None) => Some(Step::Sign(body.clone())),
            (_, Some(_)) if document.is_in_effect(&original.id()) || self.was_lifted(document, original) => None,
            (_, Some(_)) if twins(document, original).next().is_some() => None,
            (_, Some(twin)) => Some(Step::SignAt(original.time(), twin)),
        };
        step.into_iter().collect()
    }

    /// Returns true if a document shows that enough admins had lifted a denial.
    fn was_lifted(&self, document: &Document, denial: &CheckedStatement) -> bool {
        let restored = document.followed_restores().filter_map(|restore| document.graph().get(&restore)).last();
        let is_own = |lift: &CheckedStatement| {
            self.decisions.iter().any(|own| own.proposal.time() == lift.time() && Some(&own.body) == lift.body())
        };
        // The author of a new lift did not know the denial, unless the lift names it.
        let knew_it = |lift: &CheckedStatement| {
            matches!(lift.body(), Some(Body::Lift(_)))
                || restored.is_some_and(|restore| lift.time() < restore.time())
                || is_own(lift)
        };
        let mut lifts = frame(document).filter(|lift| ends(document, lift, denial));
        lifts.any(|lift| is_agreed(document, lift) && knew_it(lift))
    }

    /// Returns what a document lacks of the person's support for a lift.
    fn lift_again(&self, document: &Document, decision: &Decision) -> Vec<Step> {
        let (lift, graph) = (&decision.proposal, document.graph());
        if graph.contains(&decision.signature.id()) || self.has_withdrawn(document, decision) {
            return Vec::new();
        }
        if let Some(lifts) = self.with_returned_targets(document, decision) {
            let step = |body| support(document, decision, &body, self.twins_of(document, decision, &body));
            return lifts.into_iter().filter_map(step).collect();
        }
        // The other lifts end everything that their author has seen.
        let returned = self.returned_denials(document, lift);
        let is_later = |denial: &&CheckedStatement| denial.time() > lift.time() && !returned.contains(&denial.id());
        let concerned = frame(document).filter(|denial| concerns(document, lift, denial));
        if concerned.filter(is_later).any(|denial| document.is_in_effect(&denial.id())) {
            return Vec::new();
        }
        support(document, decision, &decision.body, self.twins_after_denials(document, decision)).into_iter().collect()
    }

    /// Returns the content with which a lift returns, if it names its denials. Their twins can need a further statement.
    fn with_returned_targets(&self, document: &Document, decision: &Decision) -> Option<Vec<Body>> {
        let Body::Lift(originals) = &decision.body else { return None };
        let returned = self.returned_denials(document, &decision.proposal);
        let targets: Vec<StatementId> = originals.iter().chain(&returned).copied().collect();
        Some(targets.chunks(limits::LIFT_TARGETS).map(|targets| Body::Lift(targets.to_vec())).collect())
    }

    /// Returns the twins of the denials that a lift ended.
    fn returned_denials(&self, document: &Document, lift: &CheckedStatement) -> BTreeSet<StatementId> {
        let denials = self.known.iter().filter(|denial| ends(document, lift, denial));
        denials.flat_map(|denial| twins(document, denial)).collect()
    }

    /// Returns the twins of a lift that names no denials, if their authors have seen all that returned.
    fn twins_after_denials<'d>(&self, document: &'d Document, decision: &Decision) -> Vec<&'d CheckedStatement> {
        let (graph, returned) = (document.graph(), self.returned_denials(document, &decision.proposal));
        let has_seen_all = |twin: usize| {
            returned.iter().filter_map(|denial| graph.index(denial)).all(|denial| graph.precedes(denial, twin))
        };
        let mut twins = self.twins_of(document, decision, &decision.body);
        twins.retain(|twin| graph.index(&twin.id()).is_some_and(has_seen_all));
        twins
    }

    /// Returns true if a decision added an admin whom the document lacks, and no removal or suspension of it is known.
    pub(crate) fn lacks_admin(&self, document: &Document, decision: &Decision) -> bool {
        let Body::AddAdmin(person) = &decision.body else { return false };
        let dismisses = |later: &CheckedStatement| match later.body() {
            Some(Body::RemoveAdmin(who) | Body::SuspendAdmin(who)) => {
                *who == person.principal && later.time() > decision.proposal.time()
            }
            _ => false,
        };
        let own = self.in_document(document.id()).map(|decision| &decision.proposal);
        !document.graph().contains(&decision.signature.id())
            && !document.authority().all_admins().contains(&person.principal)
            && !own.chain(frame(document)).any(dismisses)
    }
}

/// Revokes the replaced agents that have a machine with a ticket again. A member's snapshot gets no key, so its agent stays.
fn revoke_plain_keys(document: &Document, decision: &Decision, old: &ReplacedAgents) -> Vec<Step> {
    let is_lost = !document.graph().contains(&decision.proposal.id());
    let enrolment = document.tenant().filter(|_| is_lost).and_then(|tenant| tenant.enrolment(&old.instance));
    let holder = enrolment.as_ref().and_then(|enrolment| enrolment.holder());
    let plain =
        holder.filter(|claim| claim.facts.fleet().is_none() && old.agents.contains(&claim.agent)).zip(old.successor);
    let revocation = plain.map(|(claim, successor)| {
        let reason = format!("a restore has undone its replacement; do not lift this, but run `keymesh agent replace MACHINE --with {successor}`");
        Body::Revoke(Revocation { subject: Subject::Agent(claim.agent), reason })
    });
    // Admins may have lifted it, because the machine never changed its key.
    let is_new = |body: &Body| statements(document).all(|other| other.body() != Some(body));
    Vec::from_iter(revocation.filter(is_new).map(|body| Step::SignAt(decision.proposal.time(), body)))
}

/// Returns the content with which a denial returns, if it can be lifted.
fn twin_body(denial: &CheckedStatement) -> Option<Body> {
    match denial.body()? {
        Body::SetKeyState(change) if change.state != KeyState::Active => {
            Some(Body::SetKeyState(KeyStateChange { state: KeyState::Suspended, is_unused: false, ..change.clone() }))
        }
        Body::Halt(halt) => {
            let mut twin = halt.clone();
            twin.reason = format!("at {}: {}", rfc3339::format(denial.time()), halt.reason);
            twin.reason.truncate(twin.reason.floor_char_boundary(limits::TEXT_BYTES));
            Some(Body::Halt(twin))
        }
        body @ (Body::Revoke(_) | Body::SetExpiry(_) | Body::SuspendAdmin(_)) => Some(body.clone()),
        _ => None,
    }
}

/// Returns the twins of a denial that count in a document.
fn twins<'d>(document: &'d Document, denial: &'d CheckedStatement) -> impl Iterator<Item = StatementId> + 'd {
    let body = twin_body(denial);
    let is_twin = move |other: &&CheckedStatement| match &body {
        Some(body @ Body::Halt(_)) => other.author() == denial.author() && other.body() == Some(body),
        Some(body) => other.time() == denial.time() && other.body() == Some(body),
        None => false,
    };
    let others = statements(document).filter(is_twin).map(CheckedStatement::id);
    others.filter(move |id| *id != denial.id() && document.is_in_effect(id))
}

/// Returns true if a lift ends a denial. Where it names none, the authors' clocks decide.
fn ends(document: &Document, lift: &CheckedStatement, denial: &CheckedStatement) -> bool {
    match lift.body() {
        Some(Body::Lift(targets)) => targets.contains(&denial.id()),
        _ => denial.time() <= lift.time() && concerns(document, lift, denial),
    }
}

/// Returns true if a lift is about the same admin as a suspension, or covers the scope of a halt.
fn concerns(document: &Document, lift: &CheckedStatement, denial: &CheckedStatement) -> bool {
    lift.document() == denial.document()
        && match (lift.body(), denial.body()) {
            (Some(Body::Resume(scope)), Some(Body::Halt(halt))) => {
                document.tenant().is_none_or(|tenant| tenant.covers(scope, &halt.scope))
            }
            (Some(Body::LiftSuspension(who)), Some(Body::SuspendAdmin(suspended))) => who == suspended,
            _ => false,
        }
}

/// Returns true if the person has signed the same content again, or endorsed it.
fn has_equal(document: &Document, decision: &Decision) -> bool {
    let (who, since) = (decision.signature.author(), decision.signature.time());
    let mut own = statements(document).filter(|statement| statement.author() == who && statement.time() >= since);
    own.any(|statement| match statement.body() {
        Some(Body::Endorse(proposal)) => {
            document.graph().get(proposal).and_then(CheckedStatement::body) == Some(&decision.body)
        }
        body => body == Some(&decision.body),
    })
}

/// Returns true if a proposal is in effect, or waits only for a block.
fn is_agreed(document: &Document, proposal: &CheckedStatement) -> bool {
    let index = document.graph().index(&proposal.id());
    document.is_in_effect(&proposal.id()) || index.is_some_and(|index| document.authority().is_agreed(index))
}

fn statements(document: &Document) -> impl Iterator<Item = &CheckedStatement> {
    document.graph().entries().iter().map(|entry| &entry.statement)
}

/// Returns the statements that are not about single keys or machines.
fn frame(document: &Document) -> impl Iterator<Item = &CheckedStatement> {
    document.graph().frame().iter().map(|index| &document.graph().entries()[*index].statement)
}

#[cfg(test)]
mod tests;
