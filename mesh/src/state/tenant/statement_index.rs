//! Finds the statements about a single object, such as a key or an instance, and the objects that a statement affects.
//!
//! The index contains all statements, whether they are in effect or not, because a removal can change that. Code that
//! folds an object leaves out those that are not in effect.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, KeyState, key_id};
use keymesh_wire::ids::{KeyId, KeyringId, Nonce, PrincipalId, StatementId};
use keymesh_wire::kinds::Object;
use keymesh_wire::statement::CheckedStatement;
use smallvec::SmallVec;

use crate::state::graph::{Graph, Index};

/// The positions of statements in the graph.
type Positions = SmallVec<[Index; 2]>;

/// The statements of a document, by the objects that they are about.
#[derive(Debug, Clone, Default)]
pub(super) struct StatementIndex {
    keys: BTreeMap<KeyId, Positions>,
    instances: BTreeMap<String, Positions>,
    tickets: BTreeMap<Nonce, Positions>,
    /// Custodians' confirmations that they stored a revocation. They can arrive before it.
    witnesses: BTreeMap<StatementId, Positions>,
    /// Lifts, by the statement that they undo.
    lifts: BTreeMap<StatementId, Positions>,
    /// Decisions of approvers, by agent and key.
    approvals: BTreeMap<(PrincipalId, KeyId), Positions>,
    /// Forks and resets of receipt histories, by agent.
    histories: BTreeMap<PrincipalId, Positions>,
    /// Changes of the copies of headers, by key and volume.
    headers: BTreeMap<(KeyId, PrincipalId), Positions>,
    /// The ends of keyrings and single keys.
    expiries: BTreeMap<(KeyringId, Option<KeyId>), Positions>,
    /// Nodes' confirmations that they erased a key, if one of their ancestors destroys it.
    erasures: BTreeMap<KeyId, Positions>,
}

/// Objects that statements are about.
#[derive(Debug, Clone, Default)]
pub(super) struct AffectedObjects {
    pub(super) keys: BTreeSet<KeyId>,
    pub(super) instances: BTreeSet<String>,
    pub(super) tickets: BTreeSet<Nonce>,
    pub(super) denials: BTreeSet<StatementId>,
    pub(super) approvals: BTreeSet<(PrincipalId, KeyId)>,
    pub(super) histories: BTreeSet<PrincipalId>,
    pub(super) headers: BTreeSet<(KeyId, PrincipalId)>,
    pub(super) expiries: BTreeSet<(KeyringId, Option<KeyId>)>,
    pub(super) erasures: BTreeSet<KeyId>,
}

/// An object that a statement is about.
enum IndexedObject<'s> {
    Key(KeyId),
    Vote(&'s str, Nonce),
    Revocation(StatementId),
    Witnessed(&'s [StatementId]),
    Lifted(&'s [StatementId]),
    Approved(PrincipalId, KeyId),
    History(PrincipalId),
    Header(KeyId, PrincipalId),
    Expiry(KeyringId, Option<KeyId>),
    Erased(&'s [KeyId]),
}

fn object(statement: &CheckedStatement) -> Option<IndexedObject<'_>> {
    Some(match statement.body()?.properties().object {
        Object::NewKey(nonce) => IndexedObject::Key(key_id(&statement.document(), &statement.author(), nonce)),
        Object::Key(key) => IndexedObject::Key(key),
        Object::Enrolment(vote) => IndexedObject::Vote(&vote.facts.instance, vote.ticket),
        Object::Revocation => IndexedObject::Revocation(statement.id()),
        Object::Witnessed(targets) => IndexedObject::Witnessed(targets),
        Object::Lifted(targets) => IndexedObject::Lifted(targets),
        Object::Approval(approval) => IndexedObject::Approved(approval.agent, approval.key),
        Object::History(agent) => IndexedObject::History(agent),
        Object::Header(change) => IndexedObject::Header(change.key, change.volume),
        Object::Expiry(expiry) => IndexedObject::Expiry(expiry.keyring, expiry.key),
        Object::Erased(keys) => IndexedObject::Erased(keys),
        Object::Mesh
        | Object::Tenant
        | Object::Admins
        | Object::Proposal
        | Object::Description
        | Object::Placement
        | Object::Roles
        | Object::Quota
        | Object::Policy
        | Object::Evidence
        | Object::Root
        | Object::Custodian
        | Object::Namespace
        | Object::Keyring
        | Object::Instances
        | Object::Halts
        | Object::Rules
        | Object::Client
        | Object::Block => return None,
    })
}

/// Returns true if a statement proposes to destroy a key.
fn destroys(graph: &Graph, index: Index) -> bool {
    let body = graph.entries()[index].statement.body();
    matches!(body, Some(Body::SetKeyState(change)) if change.state == KeyState::Destroyed)
}

impl StatementIndex {
    /// Adds a new statement.
    pub(super) fn add(&mut self, graph: &Graph, index: Index) {
        match object(&graph.entries()[index].statement) {
            Some(IndexedObject::Key(key)) => self.keys.entry(key).or_default().push(index),
            Some(IndexedObject::Vote(instance, ticket)) => {
                self.instances.entry(instance.to_owned()).or_default().push(index);
                self.tickets.entry(ticket).or_default().push(index);
            }
            Some(IndexedObject::Witnessed(targets)) => {
                for target in targets {
                    self.witnesses.entry(*target).or_default().push(index);
                }
            }
            Some(IndexedObject::Lifted(targets)) => {
                for target in targets {
                    self.lifts.entry(*target).or_default().push(index);
                }
            }
            Some(IndexedObject::Approved(agent, key)) => self.approvals.entry((agent, key)).or_default().push(index),
            Some(IndexedObject::History(agent)) => self.histories.entry(agent).or_default().push(index),
            Some(IndexedObject::Header(key, volume)) => self.headers.entry((key, volume)).or_default().push(index),
            Some(IndexedObject::Expiry(keyring, key)) => {
                self.expiries.entry((keyring, key)).or_default().push(index);
            }
            Some(IndexedObject::Erased(keys)) => {
                // One statement can name a thousand keys that do not exist, so ignore keys that no ancestor destroys.
                let known = &self.keys;
                let is_destroyed = |key: &&KeyId| {
                    let mut statements = known.get(*key).into_iter().flatten();
                    statements.any(|earlier| destroys(graph, *earlier) && graph.precedes(*earlier, index))
                };
                for key in keys.iter().filter(is_destroyed) {
                    self.erasures.entry(*key).or_default().push(index);
                }
            }
            Some(IndexedObject::Revocation(_)) | None => {}
        }
    }

    pub(super) fn of_key(&self, key: &KeyId) -> &[Index] {
        self.keys.get(key).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn of_instance(&self, instance: &str) -> &[Index] {
        self.instances.get(instance).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn of_ticket(&self, ticket: &Nonce) -> &[Index] {
        self.tickets.get(ticket).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn witnesses_of(&self, revocation: &StatementId) -> &[Index] {
        self.witnesses.get(revocation).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn lifts_of(&self, statement: &StatementId) -> &[Index] {
        self.lifts.get(statement).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn approvals_of(&self, of: &(PrincipalId, KeyId)) -> &[Index] {
        self.approvals.get(of).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn history_of(&self, agent: &PrincipalId) -> &[Index] {
        self.histories.get(agent).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn header_of(&self, of: &(KeyId, PrincipalId)) -> &[Index] {
        self.headers.get(of).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn expiries_of(&self, of: &(KeyringId, Option<KeyId>)) -> &[Index] {
        self.expiries.get(of).map(|positions| &positions[..]).unwrap_or_default()
    }

    pub(super) fn erasures_of(&self, key: &KeyId) -> &[Index] {
        self.erasures.get(key).map(|positions| &positions[..]).unwrap_or_default()
    }

    /// Returns all instances with votes.
    pub(super) fn instances(&self) -> impl Iterator<Item = &String> {
        self.instances.keys()
    }
}

impl AffectedObjects {
    /// Adds what a statement is about.
    pub(super) fn add(&mut self, graph: &Graph, statement: &CheckedStatement) {
        match object(statement) {
            Some(IndexedObject::Key(key)) => drop(self.keys.insert(key)),
            Some(IndexedObject::Vote(instance, ticket)) => {
                self.instances.insert(instance.to_owned());
                self.tickets.insert(ticket);
            }
            Some(IndexedObject::Revocation(id)) => drop(self.denials.insert(id)),
            Some(IndexedObject::Witnessed(targets)) => self.denials.extend(targets),
            Some(IndexedObject::Lifted(targets)) => {
                self.denials.extend(targets);
                for body in targets.iter().filter_map(|target| graph.get(target)?.body()) {
                    match body {
                        Body::SetKeyState(change) => drop(self.keys.insert(change.key)),
                        Body::SetExpiry(expiry) => drop(self.expiries.insert((expiry.keyring, expiry.key))),
                        _ => {}
                    }
                }
            }
            Some(IndexedObject::Approved(agent, key)) => drop(self.approvals.insert((agent, key))),
            Some(IndexedObject::History(agent)) => drop(self.histories.insert(agent)),
            Some(IndexedObject::Header(key, volume)) => drop(self.headers.insert((key, volume))),
            Some(IndexedObject::Expiry(keyring, key)) => drop(self.expiries.insert((keyring, key))),
            Some(IndexedObject::Erased(keys)) => self.erasures.extend(keys),
            None => {}
        }
    }
}
