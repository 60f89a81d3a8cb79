//! Finds the statements about a single object, such as a key or an instance, and the objects that a statement affects.
//!
//! The index contains all statements, whether they are in effect or not, because a removal can change that. Code that
//! folds an object leaves out those that are not in effect.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, KeyState, key_id};
use keymesh_wire::ids::{KeyId, KeyringId, Nonce, PrincipalId, StatementId};
use keymesh_wire::kinds::Object;
use keymesh_wire::statement::CheckedStatement;
use minicbor::{Decode, Encode};
use smallvec::SmallVec;

use crate::archive::{Changes, DocumentArchive, Table};
use crate::state::graph::{Graph, Index};

/// The positions of statements in the graph.
pub(super) type Positions = SmallVec<Index, 2>;

/// An object that statements are about. A start folds objects in this order, because later ones depend on earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) enum ObjectId {
    #[n(0)]
    Key(#[n(0)] KeyId),
    /// A revocation or halt, with the custodians' confirmations that they stored it. They can arrive before it.
    #[n(1)]
    Denial(#[n(0)] StatementId),
    /// The lifts of a statement, and what else can end its effect.
    #[n(2)]
    Lifts(#[n(0)] StatementId),
    #[n(3)]
    Instance(#[n(0)] String),
    #[n(4)]
    Ticket(#[n(0)] Nonce),
    /// The decisions of approvers about an agent and a key.
    #[n(5)]
    Approvals(#[n(0)] Box<(PrincipalId, KeyId)>),
    /// The forks and resets of an agent's receipts.
    #[n(6)]
    History(#[n(0)] PrincipalId),
    /// The copy of a header, by key and volume.
    #[n(7)]
    Header(#[n(0)] Box<(KeyId, PrincipalId)>),
    /// The end of a keyring or of a single key.
    #[n(8)]
    Expiry(#[n(0)] Box<(KeyringId, Option<KeyId>)>),
    /// Nodes' confirmations that they erased a key, if one of their ancestors destroys it.
    #[n(9)]
    Erasures(#[n(0)] KeyId),
}

/// The statements of a document, by the objects that they are about.
#[derive(Debug, Clone, Default)]
pub(super) struct StatementIndex {
    /// The statements that were added since the last archiving.
    recent: BTreeMap<ObjectId, Positions>,
    archive: Option<DocumentArchive>,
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
    /// An instance, and its ticket unless it is in a fleet.
    Vote(&'s str, Option<Nonce>),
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
        Object::Enrolment(vote) => {
            IndexedObject::Vote(&vote.facts.instance, vote.term.is_none().then_some(vote.ticket))
        }
        Object::Machine(instance) => IndexedObject::Vote(instance, None),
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
        | Object::Change
        | Object::Block => return None,
    })
}

/// Returns true if a statement proposes to destroy a key.
fn destroys(graph: &Graph, index: Index) -> bool {
    let body = graph.entries()[index].statement.body();
    matches!(body, Some(Body::SetKeyState(change)) if change.state == KeyState::Destroyed)
}

impl StatementIndex {
    /// Creates the index of a document whose statements so far are all listed in the archive.
    pub(super) fn archived(archive: &DocumentArchive) -> Self {
        Self { recent: BTreeMap::new(), archive: Some(archive.clone()) }
    }

    /// Adds a new statement.
    pub(super) fn add(&mut self, graph: &Graph, index: Index) {
        let objects: SmallVec<ObjectId, 2> = match object(&graph.entries()[index].statement) {
            Some(IndexedObject::Key(key)) => SmallVec::from([ObjectId::Key(key)]),
            Some(IndexedObject::Vote(instance, ticket)) => {
                [ObjectId::Instance(instance.to_owned())].into_iter().chain(ticket.map(ObjectId::Ticket)).collect()
            }
            Some(IndexedObject::Witnessed(targets)) => targets.iter().copied().map(ObjectId::Denial).collect(),
            Some(IndexedObject::Lifted(targets)) => targets.iter().copied().map(ObjectId::Lifts).collect(),
            Some(IndexedObject::Approved(agent, key)) => SmallVec::from([ObjectId::Approvals((agent, key).into())]),
            Some(IndexedObject::History(agent)) => SmallVec::from([ObjectId::History(agent)]),
            Some(IndexedObject::Header(key, volume)) => SmallVec::from([ObjectId::Header((key, volume).into())]),
            Some(IndexedObject::Expiry(keyring, key)) => SmallVec::from([ObjectId::Expiry((keyring, key).into())]),
            Some(IndexedObject::Erased(keys)) => {
                // One statement can name a thousand keys that do not exist, so ignore keys that no ancestor destroys.
                let is_destroyed = |key: &KeyId| {
                    let statements = self.of_key(key);
                    statements.iter().any(|earlier| destroys(graph, *earlier) && graph.precedes(*earlier, index))
                };
                keys.iter().copied().filter(is_destroyed).map(ObjectId::Erasures).collect()
            }
            Some(IndexedObject::Revocation(_)) | None => SmallVec::new(),
        };
        objects.into_iter().for_each(|object| self.recent.entry(object).or_default().push(index));
    }

    /// Moves the whole index to the archive.
    pub(super) fn move_to(&mut self, archive: &DocumentArchive, changes: &mut Changes) {
        for (object, positions) in std::mem::replace(self, Self::archived(archive)).recent {
            let prefix = Table::Statements.at(&object);
            positions.iter().for_each(|index| changes.put(prefix.clone().and(index), &()));
        }
    }

    /// Returns the statements about an object, in order.
    fn of(&self, object: &ObjectId) -> Positions {
        let archived = self.archive.iter().flat_map(|archive| archive.keys(Table::Statements.at(object)));
        archived.chain(self.recent.get(object).into_iter().flatten().copied()).collect()
    }

    pub(super) fn of_key(&self, key: &KeyId) -> Positions {
        self.of(&ObjectId::Key(*key))
    }

    pub(super) fn of_instance(&self, instance: &str) -> Positions {
        self.of(&ObjectId::Instance(instance.to_owned()))
    }

    pub(super) fn of_ticket(&self, ticket: &Nonce) -> Positions {
        self.of(&ObjectId::Ticket(*ticket))
    }

    pub(super) fn witnesses_of(&self, revocation: &StatementId) -> Positions {
        self.of(&ObjectId::Denial(*revocation))
    }

    pub(super) fn lifts_of(&self, statement: &StatementId) -> Positions {
        self.of(&ObjectId::Lifts(*statement))
    }

    pub(super) fn approvals_of(&self, of: &(PrincipalId, KeyId)) -> Positions {
        self.of(&ObjectId::Approvals((*of).into()))
    }

    pub(super) fn history_of(&self, agent: &PrincipalId) -> Positions {
        self.of(&ObjectId::History(*agent))
    }

    pub(super) fn header_of(&self, of: &(KeyId, PrincipalId)) -> Positions {
        self.of(&ObjectId::Header((*of).into()))
    }

    pub(super) fn expiries_of(&self, of: &(KeyringId, Option<KeyId>)) -> Positions {
        self.of(&ObjectId::Expiry((*of).into()))
    }

    pub(super) fn erasures_of(&self, key: &KeyId) -> Positions {
        self.of(&ObjectId::Erasures(*key))
    }
}

impl AffectedObjects {
    /// Adds an object.
    pub(super) fn insert(&mut self, object: ObjectId) {
        match object {
            ObjectId::Key(key) => self.keys.insert(key),
            ObjectId::Denial(id) | ObjectId::Lifts(id) => self.denials.insert(id),
            ObjectId::Instance(instance) => self.instances.insert(instance),
            ObjectId::Ticket(ticket) => self.tickets.insert(ticket),
            ObjectId::Approvals(of) => self.approvals.insert(*of),
            ObjectId::History(agent) => self.histories.insert(agent),
            ObjectId::Header(of) => self.headers.insert(*of),
            ObjectId::Expiry(of) => self.expiries.insert(*of),
            ObjectId::Erasures(key) => self.erasures.insert(key),
        };
    }

    /// Adds what a statement is about.
    pub(super) fn add(&mut self, graph: &Graph, statement: &CheckedStatement) {
        match object(statement) {
            Some(IndexedObject::Key(key)) => drop(self.keys.insert(key)),
            Some(IndexedObject::Vote(instance, ticket)) => {
                self.instances.insert(instance.to_owned());
                self.tickets.extend(ticket);
            }
            Some(IndexedObject::Revocation(id)) => drop(self.denials.insert(id)),
            Some(IndexedObject::Witnessed(targets)) => self.denials.extend(targets),
            Some(IndexedObject::Lifted(targets)) => {
                self.denials.extend(targets);
                for body in targets.iter().filter_map(|target| graph.get(target)?.body()) {
                    match body {
                        Body::SetKeyState(change) => drop(self.keys.insert(change.key)),
                        Body::EndVersion(end) => drop(self.keys.insert(end.key)),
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
