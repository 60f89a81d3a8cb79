//! The twins of proposals: lifts, assignments of keys, and definitions of fleets.
//!
//! One admin signs a twin, and the others endorse it. Two kinds of races complicate that:
//!
//! - Admins who proposed the same at once have originals with different times, whose signatures added up. They share one twin.
//! - Admins who sign again at once each sign their own twins. When they repeat that, they agree on one and withdraw the others.
//!
//! A lift returns as a proposal, because no journal shows whether it got all its endorsements. Originals share a twin
//! only if they are at most 30 seconds apart, because a longer time could join two changes with another one between
//! them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::document::Pending;
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::{Decision, Journal, Step, frame, is_agreed, is_lift, statements};

/// Maximum time between equal proposals that count as one. It is short, because other admins may have decided something else between
/// the two, which this journal does not show.
const RACE_SPAN: Millis = Millis::seconds(30);

/// The pending twins that a person supports.
#[derive(Debug, Default)]
pub(crate) struct PendingTwins {
    /// The twins that need the endorsements of other admins.
    pub waiting: BTreeSet<StatementId>,
    /// The person's own twins that should be withdrawn, because they would change nothing or cause a conflict.
    pub obsolete: BTreeSet<StatementId>,
}

impl Journal {
    /// Returns what a document lacks of the person's support for the assignment of a key, or for a fleet's definition.
    pub(super) fn set_again(&self, document: &Document, decision: &Decision) -> Option<Step> {
        let has_keyring = match &decision.body {
            Body::SetFleet(new) => document.tenant()?.keyrings.contains_key(&new.keyring),
            _ => true,
        };
        if !changes_restored_object(document, decision) || !has_keyring || self.has_withdrawn(document, decision) {
            return None;
        }
        let twins = self.twins_of(document, decision, &decision.body);
        let usable = twins.iter().copied().filter(|twin| !is_misplaced(document, decision, twin));
        let step = support(document, decision, &decision.body, usable.collect())?;
        (matches!(step, Step::Endorse(_)) || successors(document, decision, &twins).next().is_none()).then_some(step)
    }

    /// Returns true if a decision about an owner or a fleet has neither a twin nor an agreed successor. The backup's state then stays.
    pub(crate) fn is_dropped(&self, document: &Document, decision: &Decision) -> bool {
        changes_restored_object(document, decision)
            && !self.has_withdrawn(document, decision)
            && self.twins_of(document, decision, &decision.body).is_empty()
            && !successors(document, decision, &[]).any(|later| is_agreed(document, later))
    }

    /// Sorts the twins that the person supports, and that lack endorsements.
    pub(crate) fn pending_twins(&self, document: &Document) -> PendingTwins {
        let (graph, mut found) = (document.graph(), PendingTwins::default());
        for decision in self.lost_in(document) {
            let who = decision.signature.author();
            let supported = pending(document).filter(|one| one.persons.contains(&who));
            for twin in supported.filter_map(|one| graph.get(&one.statement)) {
                if !self.is_twin_in_any_form(document, decision, twin) || is_agreed(document, twin) {
                    continue;
                }
                if !self.is_obsolete(document, decision, twin) {
                    found.waiting.insert(twin.id());
                } else if twin.author() == who && twin.time() == decision.proposal.time() {
                    found.obsolete.insert(twin.id());
                }
            }
        }
        found
    }

    /// Returns true if the person withdrew a signature under a twin by hand. The journal does not record the withdrawal of obsolete ones.
    pub(super) fn has_withdrawn(&self, document: &Document, decision: &Decision) -> bool {
        let proposal = |own: &Decision| {
            let Body::Withdraw(signature) = &own.body else { return None };
            let signature = document.graph().get(signature)?;
            match signature.body()? {
                Body::Endorse(proposal) => document.graph().get(proposal),
                _ => Some(signature),
            }
        };
        let later = self.in_document(document.id()).filter(|own| own.signature.time() > decision.signature.time());
        later.filter_map(proposal).any(|twin| self.is_twin_in_any_form(document, decision, twin))
    }

    /// Returns the decisions whose signatures a document lacks.
    fn lost_in(&self, document: &Document) -> impl Iterator<Item = &Decision> {
        self.in_document(document.id()).filter(|decision| !document.graph().contains(&decision.signature.id()))
    }

    /// Returns the pending and agreed twins of a decision that have this content.
    pub(super) fn twins_of<'d>(
        &self,
        document: &'d Document,
        decision: &Decision,
        body: &Body,
    ) -> Vec<&'d CheckedStatement> {
        let is_twin = |other: &&CheckedStatement| {
            other.body() == Some(body) && is_live(document, other) && self.is_same_change(document, decision, other)
        };
        frame(document).filter(is_twin).collect()
    }

    /// Returns true for a twin of a decision. That of a lift can also name twins of the original denials.
    fn is_twin_in_any_form(&self, document: &Document, decision: &Decision, other: &CheckedStatement) -> bool {
        let has_content = match (&decision.body, other.body()) {
            (Body::Lift(originals), Some(Body::Lift(targets))) => originals.iter().any(|one| targets.contains(one)),
            (body, of_other) => of_other == Some(body) && (is_lift(body) || is_about_same(decision, other)),
        };
        has_content && self.is_same_change(document, decision, other)
    }

    /// Returns true if a proposal with a decision's content has the original's time, or that of one which was made at once.
    fn is_same_change(&self, document: &Document, decision: &Decision, twin: &CheckedStatement) -> bool {
        let time = decision.proposal.time();
        let (distance, between) = (twin.time().distance(time), twin.time().min(time)..=twin.time().max(time));
        let own = || self.lost_in(document).map(|own| &own.proposal);
        let separates = |other: &CheckedStatement| is_rival(decision, other) && between.contains(&other.time());
        let is_nearer = |other: &CheckedStatement| {
            other.body() == Some(&decision.body)
                && other.time() != time
                && twin.time().distance(other.time()) <= distance
        };
        // A lift that names no denials could end another one if it had another time.
        let can_differ = matches!(decision.body, Body::Lift(_) | Body::SetOwner(_) | Body::SetFleet(_));
        twin.time() == time
            || can_differ
                && distance <= RACE_SPAN
                && was_undecided(document, twin, decision.signature.time())
                && !own().chain(frame(document)).any(separates)
                && !own().any(is_nearer)
    }

    /// Returns true if a pending twin would change nothing, or cause a conflict.
    fn is_obsolete(&self, document: &Document, decision: &Decision, twin: &CheckedStatement) -> bool {
        let is_in_effect = |other: &&CheckedStatement| document.is_in_effect(&other.id());
        if let Some(lifts) = self.with_returned_targets(document, decision) {
            let current = lifts.iter().find(|body| twin.body() == Some(body));
            return current.is_none_or(|body| self.twins_of(document, decision, body).iter().any(is_in_effect));
        }
        if is_lift(&decision.body) {
            return self.twins_after_denials(document, decision).iter().any(is_in_effect);
        }
        let twins = self.twins_of(document, decision, &decision.body);
        is_misplaced(document, decision, twin)
            || twins.iter().filter(|other| !is_misplaced(document, decision, other)).any(is_in_effect)
            || successors(document, decision, &twins).any(|later| is_in_effect(&later))
    }
}

/// Returns how the person supports one of these twins, or signs the first, unless that is done.
pub(super) fn support(
    document: &Document,
    decision: &Decision,
    body: &Body,
    twins: Vec<&CheckedStatement>,
) -> Option<Step> {
    if twins.is_empty() {
        return Some(Step::SignAt(decision.proposal.time(), body.clone()));
    }
    if twins.iter().any(|twin| is_agreed(document, twin)) {
        return None;
    }
    let is_of_others = |one: &&Pending| {
        twins.iter().any(|twin| twin.id() == one.statement) && !one.persons.contains(&decision.signature.author())
    };
    // All admins choose alike, so that their endorsements meet.
    let best = pending(document).filter(is_of_others).max_by_key(|one| (one.persons.len(), Reverse(one.statement)));
    best.map(|one| Step::Endorse(one.statement))
}

/// Returns true if a twin would undo a later decision about the same object, or apply together with another one. Of two pending
/// ones that were signed at once, the later gives way, because it has to build on the earlier one.
fn is_misplaced(document: &Document, decision: &Decision, twin: &CheckedStatement) -> bool {
    let graph = document.graph();
    let clashes = |other: &CheckedStatement| {
        let Some((own, rival)) = graph.index(&twin.id()).zip(graph.index(&other.id())) else { return false };
        if graph.precedes(own, rival) || graph.is_aside(rival) {
            return false;
        }
        if graph.precedes(rival, own) {
            // Only a dishonest admin signs such a twin, to reuse the signatures under an old decision.
            return other.time() > decision.proposal.time() && is_live(document, other);
        }
        is_agreed(document, other)
            || other.time() < twin.time() && is_pending(document, other) && !is_agreed(document, twin)
    };
    twin.id() != decision.proposal.id() && frame(document).any(|other| is_rival(decision, other) && clashes(other))
}

/// Returns the later decisions about the same object that are pending or agreed, except its `twins`.
fn successors<'d>(
    document: &'d Document,
    decision: &'d Decision,
    twins: &'d [&CheckedStatement],
) -> impl Iterator<Item = &'d CheckedStatement> {
    frame(document).filter(move |other| {
        is_about_same(decision, other)
            && other.time() > decision.proposal.time()
            && is_live(document, other)
            && twins.iter().all(|twin| twin.id() != other.id())
    })
}

/// Returns true if a proposal is pending, or was endorsed after this time. Others were decided in the backup already.
fn was_undecided(document: &Document, proposal: &CheckedStatement, time: WallTime) -> bool {
    let endorsement = Body::Endorse(proposal.id());
    is_pending(document, proposal)
        || statements(document).any(|other| other.time() > time && other.body() == Some(&endorsement))
}

/// Returns true if the document lacks a decision about one of its keys' owners or its fleets. A new fleet does not return, because
/// the policy that limited it may be lost.
fn changes_restored_object(document: &Document, decision: &Decision) -> bool {
    let has_object = document.tenant().is_some_and(|tenant| match &decision.body {
        Body::SetOwner(change) => tenant.keys.contains_key(&change.key),
        Body::SetFleet(new) => tenant.fleets.contains_key(&new.name),
        _ => false,
    });
    has_object && !document.graph().contains(&decision.signature.id())
}

fn is_about_same(decision: &Decision, other: &CheckedStatement) -> bool {
    match (&decision.body, other.body()) {
        (Body::SetOwner(one), Some(Body::SetOwner(other))) => one.key == other.key,
        (Body::SetFleet(one), Some(Body::SetFleet(other))) => one.name == other.name,
        _ => false,
    }
}

fn is_rival(decision: &Decision, other: &CheckedStatement) -> bool {
    is_about_same(decision, other) && other.body() != Some(&decision.body)
}

fn is_live(document: &Document, proposal: &CheckedStatement) -> bool {
    is_agreed(document, proposal) || is_pending(document, proposal)
}

fn is_pending(document: &Document, proposal: &CheckedStatement) -> bool {
    pending(document).any(|one| one.statement == proposal.id())
}

fn pending(document: &Document) -> impl Iterator<Item = &Pending> {
    Proposal::all(document).map(|proposal| proposal.support)
}
