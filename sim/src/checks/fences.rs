//! I9: a custodian that has forgotten its last statements publishes and contributes nothing, and neither does one whose
//! identity two machines have used.
//!
//! A node that starts from an older disk lacks statements of its own. It must learn about a missing statement if so
//! many other members of a committee had it on disk at that time that the node cannot query enough members without
//! reaching one of them. Until it has the statement again, it must not publish statements as a custodian, contribute
//! partials, or help in repairs. It need not know statements that too few members received. This check uses only the
//! contents of disks, not the queries between nodes.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::audit::AuditKind;
use keymesh_wire::body::{Body, CommitteeSpec};
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;

use super::{CheckContext, place_of};
use crate::model::facts::Facts;
use crate::model::statement_log::StatementLog;
use crate::observation::Observation;

/// The node's own statements of one document that were missing when it started.
#[derive(Debug, Default)]
struct Owed {
    /// The node's committees according to its disk at that time.
    committees: Vec<CommitteeSpec>,
    /// The missing statements, each with the nodes that have had it on disk since then.
    statements: BTreeMap<StatementId, BTreeSet<usize>>,
}

#[derive(Debug, Default)]
pub(super) struct Fences {
    owed: BTreeMap<(usize, DocumentId), Owed>,
    /// Nodes whose own disk shows that two machines use their identity.
    forked: BTreeSet<(usize, DocumentId)>,
    /// Cloned identities.
    cloned: BTreeSet<usize>,
}

impl Fences {
    pub(super) fn on_observation(&mut self, context: &mut CheckContext<'_>, observation: &Observation<'_>) {
        match observation {
            Observation::Started { node, .. } => self.started(context, *node),
            Observation::RolledBack { node } => self.forget(*node),
            Observation::Cloned { node, twin } => {
                self.cloned.extend([*node, *twin]);
                self.forget(*node);
            }
            Observation::Contributed { node, tenant, .. } => {
                self.evaluate(context, *node, (*tenant).into(), "contributes to a release")
            }
            Observation::UsedForClient { node, request, .. } => {
                self.evaluate(context, *node, request.tenant.into(), "uses a key for a client")
            }
            Observation::Leased { node, tenant, .. } => {
                self.evaluate(context, *node, (*tenant).into(), "contributes to a lease")
            }
            Observation::Recorded { node, record } if record.kind == AuditKind::ShareRepair => {
                if let Some(tenant) = record.tenant {
                    self.evaluate(context, *node, tenant.into(), "helps in a repair");
                }
            }
            _ => {}
        }
    }

    pub(super) fn stored(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        statement: &CheckedStatement,
        new: bool,
    ) {
        let (author, document) = (statement.author(), statement.document());
        if context.model.id(node) != Some(author) || !statement.body().is_some_and(is_custodian_statement) {
            return;
        }
        if new {
            self.evaluate(context, node, document, "speaks as a custodian");
        }
        let Some(log) = context.model.log(&document) else { return };
        let Some(disk) = context.model.disk(node, &document) else { return };
        let Some(place) = log.place(&statement.id()) else { return };
        // The statements of a single machine form a chain, so two unrelated ones prove that there are two machines.
        let apart =
            |other: usize| other != place && !log.ancestors(place).has(other) && !log.ancestors(other).has(place);
        if custodian_statements(log, &author).any(|other| disk.has(other) && apart(other)) {
            self.forked.insert((node, document));
        }
    }

    /// Stops counting a node as a holder of missing statements after it lost data.
    fn forget(&mut self, node: usize) {
        for owed in self.owed.values_mut() {
            owed.statements.values_mut().for_each(|holders| {
                holders.remove(&node);
            });
        }
    }

    fn started(&mut self, context: &mut CheckContext<'_>, node: usize) {
        self.owed.retain(|(of, _), _| *of != node);
        self.forked.retain(|(of, _)| *of != node);
        let Some(me) = context.model.id(node).filter(|_| context.is_honest(node)) else { return };
        for document in context.model.tenants() {
            let Some(log) = context.model.log(&document) else { continue };
            let Some(facts) = context.model.facts(node, &document) else { continue };
            let Some(disk) = context.model.disk(node, &document) else { continue };
            let mine: Vec<usize> = custodian_statements(log, &me).filter(|place| disk.has(*place)).collect();
            let follows = |pair: &[usize]| log.ancestors(pair[1]).has(pair[0]);
            if !mine.windows(2).all(follows) {
                self.forked.insert((node, document));
            }
            let mut owed = Owed { committees: committees(&facts, &me), statements: BTreeMap::new() };
            for place in (0..log.len()).filter(|place| log.author(*place) == me && !disk.has(*place)) {
                let id = log.id(place);
                let members = owed.committees.iter().flat_map(|spec| &spec.members);
                let places =
                    members.filter(|member| **member != me).filter_map(|member| place_of(context.model, member));
                let holders = places.filter(|at| !self.cloned.contains(at) && context.model.holds(*at, &id)).collect();
                owed.statements.insert(id, holders);
            }
            if !owed.statements.is_empty() {
                context.coverage.count("starts without the node's own last statements");
                self.owed.insert((node, document), owed);
            }
        }
    }

    fn evaluate(&mut self, context: &mut CheckContext<'_>, node: usize, document: DocumentId, what: &str) {
        let Some(me) = context.model.id(node).filter(|_| context.is_honest(node)) else { return };
        let n = node + 1;
        if self.forked.contains(&(node, document)) {
            context.wrong.push(format!("I9: n{n} {what}, although it knows that two machines use its identity"));
        }
        let Some(owed) = self.owed.get_mut(&(node, document)) else { return };
        owed.statements.retain(|id, _| !context.model.holds(node, id));
        if owed.statements.is_empty() {
            self.owed.remove(&(node, document));
            return;
        }
        let Some(facts) = context.model.facts(node, &document) else { return };
        let current = committees(&facts, &me);
        for (id, holders) in &owed.statements {
            let must_hear = |spec: &&CommitteeSpec| {
                let others = spec.members.iter().filter(|member| **member != me);
                let tells = |member: &&NodeId| {
                    place_of(context.model, member).is_some_and(|at| context.is_honest(at) && holders.contains(&at))
                };
                let silent = others.filter(|member| !tells(member)).count();
                silent < usize::from(spec.faults + 1).min(usize::from(spec.threshold) - 1)
            };
            if owed.committees.iter().filter(|spec| current.contains(spec)).any(|spec| must_hear(&spec)) {
                context.wrong.push(format!("I9: n{n} {what} without {id}, its own statement, which its peers have"));
                return;
            }
        }
    }
}

/// Returns the committees of sharings in use to which a node belongs.
fn committees(facts: &Facts, node: &NodeId) -> Vec<CommitteeSpec> {
    let parts = facts.roots.values().flat_map(|root| &root.committees);
    parts.flat_map(|part| part.specs_in_use()).filter(|spec| spec.members.contains(node)).cloned().collect()
}

/// Returns a custodian's statements in the order of the log.
fn custodian_statements<'s>(log: &'s StatementLog, author: &NodeId) -> impl Iterator<Item = usize> + use<'s> {
    let author = *author;
    (0..log.len())
        .filter(move |place| log.author(*place) == author && log.body(*place).is_some_and(is_custodian_statement))
}

fn is_custodian_statement(body: &Body) -> bool {
    matches!(
        body,
        Body::AttestRoot(_)
            | Body::VoteEnrolment(_)
            | Body::VoteKey(_)
            | Body::VoteTransfer(_)
            | Body::Witness(_)
            | Body::Sharing(_)
            | Body::SetSecrets(_)
    )
}
