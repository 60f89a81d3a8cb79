//! Report on who proposed and endorsed each change of rights, policies and custody. It comes from the tenant's signed
//! statements, whose signatures are verified here, so no node is trusted.

use std::collections::BTreeMap;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::kinds::{EndorsementRule, Object, Order};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::html::{Event, Mark};
use super::{Entries, Report, Section, Sources};
use crate::report::outcome::StatementStatus;
use crate::report::proposal::summary::describe;
use crate::session::change_set::status_of;
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::table::list_cell;
use crate::text::time::moment;

/// The subject of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Area {
    /// Admins, roles, and limits on keys.
    Right,
    /// Access of machines to keys.
    Policy,
    /// Custodians, placements and destroyed keys.
    Custody,
}

impl Area {
    /// Returns the area of a statement, or `None` for everyday operations and statements of nodes.
    pub fn of(body: &Body) -> Option<Self> {
        let kind = body.properties();
        if kind.order == Order::Chained {
            return None;
        }
        let is_proposal = kind.endorsements != EndorsementRule::Single;
        match kind.object {
            Object::Tenant | Object::Admins | Object::Roles | Object::Quota | Object::Rules => Some(Self::Right),
            Object::Policy
            | Object::Evidence
            | Object::Revocation
            | Object::Halts
            | Object::Client
            | Object::Lifted(_)
            | Object::Machine(_)
            | Object::Instances => Some(Self::Policy),
            Object::Placement | Object::Root => Some(Self::Custody),
            // Nodes report copied machines, and admins decide about them.
            Object::History(_) => is_proposal.then_some(Self::Policy),
            // Of the changes to keys, only destructions are proposals.
            Object::Key(_) => is_proposal.then_some(Self::Custody),
            Object::Mesh
            | Object::Proposal
            | Object::Change
            | Object::Description
            | Object::Custodian
            | Object::Namespace
            | Object::Keyring
            | Object::NewKey(_)
            | Object::Expiry(_)
            | Object::Erased(_)
            | Object::Approval(_)
            | Object::Enrolment(_)
            | Object::Witnessed(_)
            | Object::Header(_)
            | Object::Block => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Right => "right",
            Self::Policy => "policy",
            Self::Custody => "custody",
        }
    }
}

/// An endorsement of a proposal.
#[derive(Debug, Clone, Serialize)]
pub struct Endorsement {
    pub person: PrincipalId,
    pub name: String,
    pub time: WallTime,
}

/// The changes in a period.
#[derive(Debug, Serialize)]
pub(crate) struct ChangeEntries {
    pub changes: Vec<ChangeEntry>,
}

/// A change of rights, policies or custody.
#[derive(Debug, Serialize)]
pub(crate) struct ChangeEntry {
    pub statement: StatementId,
    /// For a step, the id of its change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_of: Option<StatementId>,
    /// The time of signing, by the author's clock.
    pub time: WallTime,
    pub area: Area,
    pub kind: &'static str,
    pub what: String,
    pub proposed_by: PrincipalId,
    pub proposed_by_name: String,
    pub endorsed_by: Vec<Endorsement>,
    pub state: String,
}

impl ChangeEntries {
    pub fn sections(&self) -> Vec<Section> {
        let row = |change: &ChangeEntry| {
            let endorsers: Vec<String> = change.endorsed_by.iter().map(|one| one.name.clone()).collect();
            vec![
                moment(change.time),
                change.area.name().to_owned(),
                change.what.clone(),
                change.proposed_by_name.clone(),
                list_cell(&endorsers),
                change.state.clone(),
                short(&change.step_of.unwrap_or(change.statement)),
            ]
        };
        vec![Section {
            title: "Changes of rights, policies and custody; times are as signed".to_owned(),
            columns: vec!["TIME", "AREA", "CHANGE", "PROPOSED BY", "ENDORSED BY", "STATE", "STATEMENT"],
            rows: self.changes.iter().map(row).collect(),
            empty: "none in this period",
        }]
    }
}

/// Returns the valid endorsements of each proposal, one for each person.
pub fn endorsements(document: &Document, names: &Names) -> BTreeMap<StatementId, Vec<Endorsement>> {
    let mut endorsed: BTreeMap<StatementId, Vec<Endorsement>> = BTreeMap::new();
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    for statement in statements.filter(|statement| !document.is_invalid(&statement.id())) {
        if let Some(Body::Endorse(target)) = statement.body() {
            let person = statement.author();
            let known = endorsed.entry(*target).or_default();
            if !known.iter().any(|known| known.person == person) {
                known.push(Endorsement { person, name: names.name(&person), time: statement.time() });
            }
        }
    }
    // The signatures of a step are under the proposal of its change and the equal ones.
    let (graph, authority) = (document.graph(), document.authority());
    for step in graph.frame().iter().copied().filter(|index| graph.entries()[*index].statement.is_step()) {
        let signatures = authority.signatures_of_step(step).into_iter().map(|index| &graph.entries()[index].statement);
        let by = signatures.map(|one| Endorsement {
            person: one.author(),
            name: names.name(&one.author()),
            time: one.time(),
        });
        endorsed.insert(graph.entries().id(step), by.collect());
    }
    // A closed change has no support any more, but the endorsements of its proposal remain on record.
    for (step, proposal) in closed_steps(document) {
        endorsed.insert(step, endorsed.get(&proposal).cloned().unwrap_or_default());
    }
    endorsed
}

/// Returns the proposal of each step whose change was closed.
fn closed_steps(document: &Document) -> BTreeMap<StatementId, StatementId> {
    let (graph, authority) = (document.graph(), document.authority());
    let mut closed = BTreeMap::new();
    for proposal in
        graph.frame().iter().copied().filter(|index| authority.is_valid(*index) && authority.is_closed(*index))
    {
        for step in authority.steps_of(proposal).into_iter().filter(|step| authority.is_closed(*step)) {
            closed.entry(graph.entries().id(step)).or_insert(graph.entries().id(proposal));
        }
    }
    closed
}

/// Returns the status of a change in a few words.
pub(crate) fn state_words(status: &StatementStatus) -> String {
    match status {
        StatementStatus::Effective => "in effect".to_owned(),
        StatementStatus::Waits { have, required } => format!("waits: {have} of {required}"),
        StatementStatus::Agreed => "agreed".to_owned(),
        StatementStatus::Void => "void".to_owned(),
    }
}

/// Returns the state of a statement in a few words. A withdrawn proposal lacks signatures, but no longer waits for them.
pub(crate) fn state_of(document: &Document, id: &StatementId) -> String {
    let is_listed = || Proposal::find(document, &document.change_with(id).unwrap_or(*id)).is_some();
    state_words(&match status_of(document, id) {
        StatementStatus::Waits { .. } if !is_listed() => StatementStatus::Void,
        status => status,
    })
}

pub fn report(sources: &Sources) -> Report {
    let (document, names) = (&sources.held.document, &sources.names);
    let (mut endorsed, closed) = (endorsements(document, names), closed_steps(document));
    let statements = || document.graph().entries().iter().map(|entry| &entry.statement);
    let mut entries = ChangeEntries { changes: Vec::new() };
    let mut changes: Vec<_> = statements()
        .filter(|statement| sources.covers(statement.time()))
        .filter_map(|statement| Some((statement, statement.body()?, Area::of(statement.body()?)?)))
        .collect();
    changes.sort_by_key(|(statement, ..)| (statement.time(), statement.id()));
    for (statement, body, area) in changes {
        let (id, author) = (statement.id(), statement.author());
        let state = state_of(document, &id);
        let by = endorsed.remove(&id).unwrap_or_default();
        entries.changes.push(ChangeEntry {
            statement: id,
            step_of: closed.get(&id).copied().or_else(|| document.change_with(&id)),
            time: statement.time(),
            area,
            kind: body.kind(),
            what: describe(document, &id, names),
            proposed_by: author,
            proposed_by_name: names.name(&author),
            // An author's endorsement of their own proposal adds nothing.
            endorsed_by: by.into_iter().filter(|endorsement| endorsement.person != author).collect(),
            state,
        });
    }
    let marks = entries.changes.iter().map(|change| Mark { time: change.time, event: Event::Changed, count: 1 });
    Report {
        sections: entries.sections(),
        marks: marks.collect(),
        entries: Entries { changes: Some(entries), ..Entries::default() },
        ..Report::default()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{ChangeProposal, NewPolicy, Scope, Step};

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn a_withdrawn_proposal_no_longer_waits() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let proposal = tenant.sign("ann", &Body::SetEndorsements(3));
        assert_eq!(state_of(&tenant.document, &proposal), "waits: 1 of 2");
        tenant.sign("ann", &Body::Withdraw(proposal));
        assert_eq!(state_of(&tenant.document, &proposal), "void");
    }

    #[test]
    fn the_step_of_a_closed_change_keeps_its_proposal_and_its_endorsers() {
        let mut tenant = TestDocument::tenant(3);
        let adoption = tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
        tenant.sign("bob", &Body::Endorse(adoption));
        tenant.sign("cem", &Body::Endorse(adoption));
        tenant.make_block();
        let block = tenant.document.blocks().last().expect("a block").proposal;
        let policy = Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: String::new() });
        let step =
            tenant.sign_after("ann", &[tenant.heads(), vec![block]].concat(), &Body::Step(Step::new(block, policy)));
        let change = tenant.sign("ann", &Body::ProposeChange(ChangeProposal::new(step, None)));
        tenant.sign("bob", &Body::Endorse(change));
        assert!(closed_steps(&tenant.document).is_empty());
        assert_eq!(state_of(&tenant.document, &step), "waits: 2 of 3");
        tenant.sign("ann", &Body::Withdraw(change));
        tenant.make_block();
        assert_eq!(closed_steps(&tenant.document), [(step, change)].into());
        let endorsed = endorsements(&tenant.document, &Names::default());
        assert_eq!(Vec::from_iter(endorsed[&step].iter().map(|one| one.person)), [key_of("bob").principal()]);
    }
}
