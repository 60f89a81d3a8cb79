//! Queries that need a document's statements. The core thread has these, so it answers.

use std::collections::BTreeSet;

use keymesh_advisor::names::Names;
use keymesh_advisor::proposal::GatheredDetails;
use keymesh_mesh::replica::Replica;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::entries::{DecisionEntry, Stage, StatementPage};
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use tokio::sync::oneshot;

use super::changes::{self, Change};
use super::{PAGE_BYTES, custody, revocations};

/// A query about a document, with the channel for the response.
#[derive(Debug)]
pub enum DocumentQuery {
    /// The statements after the first N, in order of arrival.
    Statements(u64, oneshot::Sender<StatementPage>),
    /// The stage of one statement.
    Stage(StatementId, oneshot::Sender<Stage>),
    /// The parents for this author's next statement.
    Parents(PrincipalId, oneshot::Sender<Vec<StatementId>>),
    /// The statements that prove who the custodians are.
    Custody(oneshot::Sender<Vec<Vec<u8>>>),
    /// The time since which each of these denials has been effective.
    EffectiveSince(Vec<StatementId>, oneshot::Sender<Vec<Option<WallTime>>>),
    /// The latest decisions of approvers, newest first, and all that are in effect.
    Decisions(oneshot::Sender<Vec<DecisionEntry>>),
    /// The latest changes that people made.
    Changes(Names, oneshot::Sender<Vec<Change>>),
    /// What these proposals would change.
    Proposals(Vec<StatementId>, Names, oneshot::Sender<Vec<(Change, GatheredDetails)>>),
}

/// Number of a document's newest statements that are searched for decisions of approvers.
const MAX_SEARCHED: usize = 5_000;
/// Maximum number of the latest decisions in a response.
pub(super) const MAX_DECISIONS: usize = 200;
/// Maximum number of older decisions that are still in effect.
const MAX_IN_EFFECT: usize = 2_000;

impl DocumentQuery {
    /// Answers from a replica's document. If the replica does not have it, the channel closes without a response.
    pub fn answer(self, replica: &Replica, id: &DocumentId) {
        let Some(document) = replica.document(id) else { return };
        // Sending fails only if the caller no longer waits.
        match self {
            Self::Statements(after, to) => {
                if let Some(page) = statements(replica, id, after) {
                    drop(to.send(page));
                }
            }
            Self::Stage(statement, to) => drop(to.send(stage(document, &statement))),
            Self::Parents(author, to) => drop(to.send(document.graph().parents_for(&author))),
            Self::Custody(to) => drop(to.send(custody::custody_proof(document))),
            Self::EffectiveSince(denials, to) => {
                let since = denials.iter().map(|denial| revocations::effective_since(document, denial));
                drop(to.send(since.collect()));
            }
            Self::Decisions(to) => drop(to.send(decisions(document))),
            Self::Changes(names, to) => drop(to.send(changes::latest(document, &names))),
            Self::Proposals(ids, names, to) => {
                let mesh = document.tenant().and_then(|tenant| replica.document(&tenant.mesh.into())?.mesh());
                drop(to.send(changes::proposals(document, &ids, mesh, &names)));
            }
        }
    }
}

/// Returns how far a statement has got in a document.
fn stage(document: &Document, statement: &StatementId) -> Stage {
    match (document.graph().contains(statement), document.is_in_effect(statement)) {
        (false, _) => Stage::Missing,
        (true, false) => Stage::Stored,
        (true, true) => Stage::Effective,
    }
}

/// Returns the latest decisions of approvers, and all that are in effect.
pub(super) fn decisions(document: &Document) -> Vec<DecisionEntry> {
    let mut found = latest_decisions(document);
    let known: BTreeSet<StatementId> = found.iter().map(|decision| decision.statement).collect();
    let in_effect = document.tenant().into_iter().flat_map(|tenant| tenant.approvals.values());
    let in_effect = in_effect.flat_map(|decisions| decisions.values()).map(|decision| decision.statement);
    let others = in_effect.filter(|statement| !known.contains(statement)).take(MAX_IN_EFFECT);
    found.extend(others.filter_map(|statement| decision(document.graph().get(&statement)?)));
    found
}

fn latest_decisions(document: &Document) -> Vec<DecisionEntry> {
    let mut found: Vec<DecisionEntry> = Vec::new();
    let entries = document.graph().entries();
    for index in (0..entries.len()).rev().take(MAX_SEARCHED) {
        let found_here = entries.visit(index, |entry| decision(&entry.statement));
        if let Some(mut decision) = found_here.filter(|one| !document.is_invalid(&one.statement)) {
            let of = |one: &DecisionEntry| (one.approver, one.agent, one.key);
            decision.replaced = found.iter().any(|later| of(later) == of(&decision));
            found.push(decision);
        }
        if found.len() == MAX_DECISIONS {
            break;
        }
    }
    found
}

fn decision(statement: &CheckedStatement) -> Option<DecisionEntry> {
    let Body::Approve(word) = statement.body()? else { return None };
    Some(DecisionEntry {
        statement: statement.id(),
        approver: statement.author(),
        agent: word.agent,
        instance: None,
        key: word.key,
        verdict: word.verdict,
        time: statement.time(),
        until: word.until,
        uses: word.uses,
        used: None,
        replaced: false,
        in_effect: None,
        request: word.request,
    })
}

/// Returns about [`PAGE_BYTES`] of a document's statements. While a node runs, it only appends to its order of
/// statements.
fn statements(replica: &Replica, id: &DocumentId, after: u64) -> Option<StatementPage> {
    let start = usize::try_from(after).unwrap_or(usize::MAX);
    let (mut statements, mut used) = (Vec::new(), 0);
    for envelope in replica.statements_from(id, start)? {
        if used >= PAGE_BYTES {
            return Some(StatementPage { next: Some(after + statements.len() as u64), statements });
        }
        let envelope = envelope?;
        used += envelope.len();
        statements.push(envelope);
    }
    Some(StatementPage { statements, next: None })
}
