//! Finds the proposals, decisions and revocations that a reader has not been told yet. Nodes forward them to their collectors, and
//! `keymesh watch` streams them.
//!
//! News never depends on the time in a statement, because its author chooses that.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId};
use keymesh_wire::kinds::{EndorsementRule, Object, Order};
use keymesh_wire::printable::printable;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::proposal::fate::Fate;
use crate::proposal::list::{Proposal, decisions_of, given_roles};

/// Maximum number of subjects that are named for one change.
const MAX_SUBJECTS: usize = 20;

/// What has happened to a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// It waits for endorsements.
    Proposal,
    /// It is in effect.
    Decision,
    /// It is in effect, and takes something away.
    Revocation,
    /// It has no effect: it was withdrawn or overtaken, or its author lacks the right.
    Void,
}

/// The facts about a statement that has news. They contain no texts, paths of keys or names of persons, so that the operators of
/// nodes learn no more of these than from audit records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub document: DocumentId,
    pub statement: StatementId,
    /// The kinds of its decisions, such as `set-policy`. Only a change with steps has several.
    pub kinds: BTreeSet<String>,
    /// The first persons, nodes and machines that it is about.
    pub subjects: Vec<String>,
    /// The time of signing, by the author's clock.
    pub signed: WallTime,
    pub author: PrincipalId,
    /// The other admins whose endorsements count.
    pub endorsed_by: Vec<PrincipalId>,
}

impl Change {
    fn of(document: &Document, index: usize, statement: &CheckedStatement) -> Self {
        let (id, author, authority) = (statement.id(), statement.author(), document.authority());
        let decisions = decisions_of(document, &id);
        let author_of = |signature: usize| document.graph().entries()[signature].statement.author();
        let mut endorsed_by: Vec<PrincipalId> = match authority.steps_of(index).first() {
            Some(step) => authority.signatures_of_step(*step).into_iter().map(author_of).collect(),
            None if statement.body().is_some_and(is_proposal) => authority.support(index).persons.into_iter().collect(),
            None => Vec::new(),
        };
        endorsed_by.retain(|person| *person != author);
        Self {
            document: document.id(),
            statement: id,
            kinds: decisions.iter().map(|body| body.kind().to_owned()).collect(),
            subjects: decisions.into_iter().filter_map(subject).take(MAX_SUBJECTS).collect(),
            signed: statement.time(),
            author,
            endorsed_by,
        }
    }
}

fn subject(decision: &Body) -> Option<String> {
    Some(match decision {
        Body::RemoveAdmin(who)
        | Body::SuspendAdmin(who)
        | Body::LiftSuspension(who)
        | Body::RemoveNode(who)
        | Body::DisplaceNode(who) => who.to_string(),
        Body::AddAdmin(person) => person.principal.to_string(),
        Body::RevokeGrant(gone) => gone.principal.to_string(),
        Body::AdmitNode(card) => card.node.to_string(),
        Body::PlaceNode(placed) => placed.node.to_string(),
        Body::Approve(approval) => approval.agent.to_string(),
        Body::Revoke(revocation) => printable(&revocation.subject.to_string()),
        other => given_roles(other).next()?.0.to_string(),
    })
}

fn is_proposal(body: &Body) -> bool {
    body.endorsement_rule() != EndorsementRule::Single
}

/// Returns false for the routine of nodes, agents and gateways, which includes the states of single keys. The proposal of a change
/// stands for its steps.
fn is_of_interest(statement: &CheckedStatement) -> bool {
    let Some(body) = statement.body().filter(|_| !statement.is_step()) else { return false };
    let kind = body.properties();
    let is_denial = body.restricts() && !matches!(kind.object, Object::Key(_) | Object::Expiry(_));
    kind.order != Order::Chained
        && (is_proposal(body) || is_denial || matches!(body, Body::Approve(_) | Body::TenantGenesis(_)))
}

/// Returns the present event of a statement, or `None` while it only waits for a block.
fn event_of(document: &Document, id: &StatementId) -> Option<Event> {
    Some(match Fate::by_signatures(document, id) {
        Fate::Agreed => return None,
        Fate::Lacks { .. } if Proposal::find(document, id).is_some() => Event::Proposal,
        Fate::InEffect | Fate::Overridden if decisions_of(document, id).iter().all(|body| body.restricts()) => {
            Event::Revocation
        }
        Fate::InEffect | Fate::Overridden => Event::Decision,
        Fate::Lacks { .. } | Fate::Outdated(_) | Fate::Closed(_) | Fate::Void => Event::Void,
    })
}

/// The last event that a reader was told of each statement in one document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    events: BTreeMap<StatementId, Event>,
    /// The statements that can still have news without a restore.
    open: BTreeSet<StatementId>,
}

impl Told {
    /// Returns the news about the statement at this index of the document, and remembers it.
    pub fn examine(&mut self, document: &Document, index: usize) -> Option<(Event, Change)> {
        let entries = document.graph().entries();
        if !entries.visit(index, |entry| is_of_interest(&entry.statement)) {
            return None;
        }
        let statement = &entries[index].statement;
        let (id, event) = (statement.id(), event_of(document, &statement.id()));
        if event.is_some_and(|event| event != Event::Proposal) && document.blocks().is_final(index) {
            self.open.remove(&id);
        } else {
            self.open.insert(id);
        }
        let is_news = match (self.events.get(&id), event?) {
            // Nodes that are behind lack the last endorsement.
            (Some(Event::Decision | Event::Revocation), Event::Proposal) => false,
            (told, event) => told != Some(&event),
        };
        let event = event.filter(|_| is_news)?;
        self.events.insert(id, event);
        Some((event, Change::of(document, index, statement)))
    }

    /// Returns the indexes of the statements that can have news although they are not new.
    pub fn open(&self, document: &Document) -> BTreeSet<usize> {
        let ids = self.open.iter().copied().chain(Proposal::all(document).map(|proposal| proposal.id()));
        ids.filter_map(|id| document.graph().index(&id)).collect()
    }

    /// Forgets the statements that the document no longer has, and those before this index that are not open.
    pub fn forget_before(&mut self, document: &Document, first: usize) {
        self.open.retain(|id| document.graph().contains(id));
        let is_recent = |id: &StatementId| document.graph().index(id).is_some_and(|index| index >= first);
        self.events.retain(|id, _| self.open.contains(id) || is_recent(id));
    }
}
