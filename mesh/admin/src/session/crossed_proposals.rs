//! Equal proposals that two commands made at the same time, each without having seen the other's.
//!
//! Their signatures add up only if both authors had seen the same state. That is unlikely if two admins run a command with several
//! steps at once, so both would wait for each other. Such a command therefore looks again after its last step. While the nodes
//! are connected, the later of two runs then sees all proposals of the other.
//!
//! Nodes cannot refuse the second proposal instead, because a policy or a quota can take something away (I4).

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;

use super::change_set::{ChangeSet, SubmitReport, status_of};
use super::connect::NodeSelection;
use super::env::Env;
use super::equal_proposal::{self, EqualProposal};
use crate::error::AdminError;
use crate::report::outcome::{SentStatement, StatementStatus};

/// For each sent proposal that still waits, endorses an equal one of another admin, and updates the report. Withdraws the signer's
/// own proposals that this makes unnecessary.
pub fn settle<'s>(env: &Env, sent: impl Iterator<Item = &'s mut SentStatement>) -> Result<(), AdminError> {
    let waiting: Vec<_> = sent.filter(|sent| sent.status.missing_endorsements() > 0).collect();
    if waiting.is_empty() {
        return Ok(());
    }
    let mut changes = ChangeSet::on_tenant(env)?;
    let (me, mut has_progress) = (changes.signer.principal(), false);
    for sent in &waiting {
        let Some(equal) = equal_to(&changes.held.document, &me, &sent.statement) else { continue };
        let is_useful = !equal.persons.contains(&me) || equal.persons.len() >= equal.required;
        if let Some(body) = equal.statement.body().filter(|_| is_useful) {
            changes.add(env, body)?;
            has_progress = true;
        }
    }
    let mut endorsements = BTreeMap::new();
    if has_progress {
        // Without a new endorsement, this only waits until the nodes have confirmed what the admins agreed on.
        let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
        let SubmitReport { statements, held, .. } = changes.send(env, NodeSelection::First)?;
        endorsements.extend(statements.into_iter().filter_map(|one| Some((one.statement, one.supported?))));
        changes = ChangeSet::on(held, doors, signer);
    }

    let (document, mut unnecessary) = (&changes.held.document, BTreeSet::new());
    for sent in waiting.into_iter().filter(|sent| document.graph().contains(&sent.statement)) {
        if let Some(equal) = equal_to(document, &me, &sent.statement) {
            // If both admins withdrew theirs before one is final, neither would take effect.
            unnecessary.extend(Some(sent.statement).filter(|own| equal.is_done && can_withdraw(document, &me, own)));
            unnecessary.extend(repetitions(document, &me, &equal.statement));
            if equal.statement.id() != sent.statement {
                sent.statement = equal.statement.id();
                sent.supported = endorsements.remove(&sent.statement).or_else(|| Some(equal.as_supported(&me, None)));
            }
        }
        sent.status = status_of(document, &sent.statement);
    }
    if !unnecessary.is_empty() {
        for proposal in unnecessary {
            changes.add(env, &Body::Withdraw(proposal))?;
        }
        changes.send(env, NodeSelection::First)?;
    }
    Ok(())
}

/// Returns the proposals that `who` can withdraw, and for which an equal one is in effect.
pub(crate) fn spare<'d>(document: &'d Document, who: &PrincipalId) -> Vec<&'d CheckedStatement> {
    let own = Proposal::all(document).map(|one| one.statement).filter(|one| can_withdraw(document, who, &one.id()));
    own.filter(|one| one.body().is_some_and(|body| equal_proposal::done(document, body).is_some())).collect()
}

/// Returns the best proposal with the content of this one, which can be this one itself.
fn equal_to(document: &Document, who: &PrincipalId, proposal: &StatementId) -> Option<EqualProposal> {
    equal_proposal::find(document, who, document.graph().get(proposal)?.body()?)
}

/// Returns the later proposals with which `who` repeated its `first` one, and that no other admin supports. The earliest one always
/// stays, whatever each command has seen.
fn repetitions(document: &Document, who: &PrincipalId, first: &CheckedStatement) -> Vec<StatementId> {
    let unsupported = Proposal::all(document).filter(|one| first.author() == *who && one.support.persons == [*who]);
    let repeats = |other: &&CheckedStatement| {
        other.body() == first.body() && (other.time(), other.id()) > (first.time(), first.id())
    };
    let repeated = unsupported.map(|proposal| proposal.statement).filter(repeats);
    repeated.map(CheckedStatement::id).filter(|id| can_withdraw(document, who, id)).collect()
}

fn can_withdraw(document: &Document, who: &PrincipalId, proposal: &StatementId) -> bool {
    let is_own = |made: &CheckedStatement| made.author() == *who && made.body().is_some_and(Body::can_be_withdrawn);
    document.blocks().level() >= EVERY_DOCUMENT
        && document.graph().get(proposal).is_some_and(is_own)
        && matches!(status_of(document, proposal), StatementStatus::Waits { .. })
}
