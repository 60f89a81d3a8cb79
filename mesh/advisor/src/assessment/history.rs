//! The warnings that follow from other statements of the document.

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Issuer, NewFleet, Person, Scope};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::statement::CheckedStatement;

use crate::effects::{Harm, Warning};
use crate::fleets::{Obstacle, root_kind};
use crate::names::Names;
use crate::paths::key_path;
use crate::proposal::fate::Fates;
use crate::proposal::list::{Proposal, as_steps};
use crate::proposal::summary::{describe, in_words};

/// The number of statements after a destruction in which its declaration is searched. One command signs both.
const MAX_DISTANCE: usize = 5000;

/// Returns the warnings that are the same before and after the decisions are signed.
pub(super) fn of_decisions(fates: &Fates<'_>, decisions: &[&Body], names: &Names) -> Vec<Warning> {
    let document = fates.document;
    let rivals = fates.rivals(decisions).into_iter().map(|(rival, decision)| Warning::Rival {
        proposal: rival.id(),
        what: in_words(decision, document.tenant(), Some(document), names),
    });
    let others = decisions.iter().flat_map(|decision| match (decision, document.tenant()) {
        (Body::AddAdmin(Person { principal, name }), _) => revived_signatures(document, principal, name, names),
        (Body::LiftSuspension(who), _) => revived_signatures(document, who, &names.name(who), names),
        (Body::SetFleet(new), Some(tenant)) => of_fleet(document, tenant, new, decisions),
        (Body::SetEndorsements(number), _) => completed(fates, usize::from(*number), names),
        _ => Vec::new(),
    });
    let steps = Vec::from_iter(decisions.iter().flat_map(|body| as_steps((*body).clone())));
    let equal = Proposal::all(document).find(|one| one.support.is_change() && one.decisions().into_iter().eq(&steps));
    let by = equal.map(|change| fates.abandoned_by(&change)).unwrap_or_default();
    let abandoned = (!by.is_empty()).then(|| Warning::Abandoned { by: names.sorted(&by) });
    abandoned.into_iter().chain(rivals).chain(others).collect()
}

/// Warns if a proposal does not build on a decision in effect that it relies on.
pub(super) fn of_later_decision(fates: &Fates<'_>, id: &StatementId) -> Option<Warning> {
    let document = fates.document;
    let body = document.graph().get(id).and_then(CheckedStatement::body);
    let later = fates.later_decisions(id).into_iter().find(|other| other.body() != body);
    later.map(|later| Warning::Predates {
        decision: document.change_with(&later.id()).unwrap_or(later.id()),
        harm: match body {
            Some(Body::SetFleet(_)) => Harm::ClosesFleet,
            Some(Body::SetOwner(new)) if new.owner.is_some() => Harm::LeavesNoOwner,
            _ => Harm::NoEffect,
        },
    })
}

/// Warns if a node has reported that the key of a destruction for lack of use is wanted.
pub(super) fn of_need(fates: &Fates<'_>, id: &StatementId) -> Option<Warning> {
    let (graph, tenant) = (fates.document.graph(), fates.document.tenant()?);
    let (proposal, index) = (graph.get(id)?, graph.index(id)?);
    let Body::SetKeyState(change) = proposal.body()? else { return None };
    let declares = |other: &CheckedStatement| {
        matches!(other.body(), Some(Body::DeclareUnused(all)) if all.contains(id))
            && other.author() == proposal.author()
    };
    let mut next = (index..graph.len()).take(MAX_DISTANCE).map(|index| &graph.entries()[index].statement);
    let key = tenant.keys.get(&change.key).filter(|key| key.owner.is_some())?;
    let is_wanted = !key.is_unopposed(id) && (change.is_unused || next.any(declares)) && fates.builds_on_all(id);
    is_wanted.then(|| Warning::KeyInUseAgain { key: key_path(tenant, &change.key), tenant: tenant.name.clone() })
}

/// Names the waiting proposals that have enough signatures once a tenant needs only this number.
fn completed(fates: &Fates<'_>, endorsements: usize, names: &Names) -> Vec<Warning> {
    let is_completed = |one: &Proposal<'_>| {
        one.lacks_endorsements()
            && one.support.persons.len() >= endorsements
            && one.statement.body().is_some_and(|body| body.endorsement_rule() == EndorsementRule::Endorsed)
    };
    let warning = |proposal| Warning::Completes {
        proposal,
        what: describe(fates.document, &proposal, names),
        outdated: fates.fate(&proposal).outdated().is_some(),
    };
    Proposal::all(fates.document).filter(is_completed).map(|one| warning(one.id())).collect()
}

/// Names the unfinished proposals that a returning admin had signed. The admin's own proposals become pending again, too.
fn revived_signatures(document: &Document, who: &PrincipalId, name: &str, names: &Names) -> Vec<Warning> {
    let (graph, authority) = (document.graph(), document.authority());
    let statement = |index: usize| &graph.entries()[index].statement;
    let valid = || graph.frame().iter().copied().filter(|index| authority.is_valid(*index));
    let is_withdrawn =
        |index| valid().any(|other| statement(other).body() == Some(&Body::Withdraw(statement(index).id())));
    let is_revived = |index: &usize| {
        let mut signatures = authority.endorsements_of(*index).chain([*index]);
        !statement(*index).is_step()
            && signatures
                .any(|one| statement(one).author() == *who && !authority.is_effective(*index) && !is_withdrawn(one))
            && !is_withdrawn(*index)
            && !authority.support(*index).persons.contains(who)
    };
    let warning = |proposal| Warning::SignatureRevives {
        name: name.to_owned(),
        proposal,
        what: describe(document, &proposal, names),
    };
    valid().filter(is_revived).map(|index| warning(statement(index).id())).collect()
}

/// Returns the obstacles of a fleet that no waiting proposal removes.
fn of_fleet(document: &Document, tenant: &TenantState, new: &NewFleet, decisions: &[&Body]) -> Vec<Warning> {
    let is_removed = |obstacle: &Obstacle| {
        Proposal::all_decisions(document).any(|(_, decision)| match (obstacle, decision) {
            (Obstacle::NoIssuer { issuer }, Body::TrustEvidence(root)) => {
                Issuer::name_in(&root.certificate) == Some(issuer)
            }
            (Obstacle::NoRoots | Obstacle::UnendorsedRoots, Body::TrustEvidence(root)) => {
                root_kind(&new.cloud) == Some(root.kind)
            }
            _ => false,
        })
    };
    let lasting = Obstacle::of_definition(tenant, new).into_iter().filter(|obstacle| !is_removed(obstacle));
    let covers = |scope: &Scope| tenant.covers(scope, &Scope::Keyring(new.keyring));
    let mut proposed = decisions.iter().copied().chain(Proposal::all_decisions(document).map(|(_, decision)| decision));
    let has_policy = tenant.policies.keys().any(covers)
        || proposed.any(|body| matches!(body, Body::SetPolicy(new) if covers(&new.scope)));
    let closed = lasting.map(|obstacle| Warning::FleetClosed { fleet: new.name.clone(), obstacle });
    closed.chain((!has_policy).then(|| Warning::FleetWithoutPolicy { fleet: new.name.clone() })).collect()
}
