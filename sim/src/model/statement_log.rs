//! The statement log of one document: every statement that ever reached a disk, each with the set of all its ancestors.
//!
//! Both the ancestors of a statement and the knowledge of a node are plain sets of indices.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, key_id, keyring_id};
use keymesh_wire::ids::{DocumentId, KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::kinds::Order;
use keymesh_wire::statement::CheckedStatement;

/// The kind under which statements are listed that this software does not understand.
pub(crate) const STRANGE: &str = "strange";

/// A set of indices into a log. Equal sets are equal values.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Set(Vec<u64>);

impl Set {
    pub fn insert(&mut self, place: usize) {
        if self.0.len() <= place / 64 {
            self.0.resize(place / 64 + 1, 0);
        }
        self.0[place / 64] |= 1 << (place % 64);
    }

    /// Returns true if the set contains an index.
    pub fn has(&self, place: usize) -> bool {
        self.0.get(place / 64).is_some_and(|word| word & (1 << (place % 64)) != 0)
    }

    /// Adds all elements of another set.
    pub fn add(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    /// Returns true if two sets have the same elements among those of a third one.
    pub(crate) fn agrees_with(&self, other: &Self, among: &Self) -> bool {
        let word = |set: &Self, at: usize| set.0.get(at).copied().unwrap_or(0);
        among.0.iter().enumerate().all(|(at, bits)| (word(self, at) ^ word(other, at)) & bits == 0)
    }

    /// Returns the indices in ascending order.
    pub(crate) fn places(&self) -> impl Iterator<Item = usize> {
        let words = self.0.iter().enumerate();
        words.flat_map(|(word, bits)| (0..64).filter(move |bit| bits & (1 << bit) != 0).map(move |bit| word * 64 + bit))
    }
}

/// The reason why a statement cannot be added to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoPart {
    /// A parent is missing or belongs to another document.
    #[error("its parent {0} is not there")]
    Parent(StatementId),
}

/// The statements of one document, parents before children.
#[derive(Debug, Default)]
pub struct StatementLog {
    statements: Vec<CheckedStatement>,
    places: BTreeMap<StatementId, usize>,
    pasts: Vec<Set>,
    /// Length of the longest path from the genesis to each statement.
    heights: Vec<u64>,
    kinds: BTreeMap<&'static str, Vec<usize>>,
    /// The messages about each block, by its number.
    blocks: BTreeMap<u32, Vec<usize>>,
    /// The statements on which the rights of others can depend.
    pivotal: Set,
    endorsements: BTreeMap<usize, Vec<usize>>,
    withdrawals: BTreeMap<usize, Vec<usize>>,
    keyrings: BTreeMap<KeyringId, Vec<usize>>,
    keys: BTreeMap<KeyId, Vec<usize>>,
}

impl StatementLog {
    /// Adds a statement and returns its index.
    ///
    /// # Errors
    /// Returns an error if a parent is missing.
    pub fn add(&mut self, statement: CheckedStatement) -> Result<usize, NoPart> {
        if let Some(known) = self.places.get(&statement.id()) {
            return Ok(*known);
        }
        let (mut past, mut height) = (Set::default(), 0);
        for parent in statement.parents() {
            let place = self.place(parent).ok_or(NoPart::Parent(*parent))?;
            past.insert(place);
            past.add(&self.pasts[place]);
            height = height.max(self.heights[place] + 1);
        }
        let place = self.statements.len();
        let (document, author) = (statement.document(), statement.author());
        match statement.body() {
            Some(Body::Endorse(target)) => {
                if let Some(target) = self.place(target).filter(|target| past.has(*target)) {
                    self.endorsements.entry(target).or_default().push(place);
                }
            }
            Some(Body::Withdraw(target)) => {
                if let Some(target) = self.place(target).filter(|target| past.has(*target)) {
                    self.withdrawals.entry(target).or_default().push(place);
                }
            }
            Some(Body::Block(word)) => self.blocks.entry(word.number).or_default().push(place),
            Some(Body::CreateKeyring(new)) => {
                self.keyrings.entry(keyring_id(&document, &author, &new.nonce)).or_default().push(place);
            }
            Some(Body::CreateKey(new)) => {
                self.keys.entry(key_id(&document, &author, &new.nonce)).or_default().push(place);
            }
            _ => {}
        }
        if statement.signed_body().is_some_and(|body| body.properties().order == Order::Pivotal) {
            self.pivotal.insert(place);
        }
        self.kinds.entry(statement.body().map_or(STRANGE, Body::kind)).or_default().push(place);
        self.places.insert(statement.id(), place);
        self.statements.push(statement);
        self.pasts.push(past);
        self.heights.push(height);
        Ok(place)
    }

    /// Returns the document's id, unless the log is empty.
    pub fn document(&self) -> Option<DocumentId> {
        self.statements.first().map(CheckedStatement::document)
    }

    /// Returns the index of a statement.
    pub fn place(&self, id: &StatementId) -> Option<usize> {
        self.places.get(id).copied()
    }

    pub fn len(&self) -> usize {
        self.statements.len()
    }

    pub fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }

    pub fn at(&self, place: usize) -> &CheckedStatement {
        &self.statements[place]
    }

    pub fn body(&self, place: usize) -> Option<&Body> {
        self.statements[place].body()
    }

    /// Returns true for a step, and for the proposal of a change.
    pub(crate) fn is_of_change(&self, place: usize) -> bool {
        matches!(self.at(place).signed_body(), Some(Body::Step(_) | Body::ProposeChange(_)))
    }

    pub fn author(&self, place: usize) -> PrincipalId {
        self.statements[place].author()
    }

    pub fn id(&self, place: usize) -> StatementId {
        self.statements[place].id()
    }

    /// Returns all ancestors of a statement.
    pub(crate) fn ancestors(&self, place: usize) -> &Set {
        &self.pasts[place]
    }

    /// Returns the length of the longest path from the genesis to a statement.
    pub(crate) fn height(&self, place: usize) -> u64 {
        self.heights[place]
    }

    /// Returns true if neither of two statements is an ancestor of the other.
    pub fn concurrent(&self, one: usize, other: usize) -> bool {
        one != other && !self.pasts[one].has(other) && !self.pasts[other].has(one)
    }

    /// Returns the kinds of all statements.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.kinds.keys().copied()
    }

    /// Returns the statements of a kind.
    pub(crate) fn of_kind(&self, kind: &str) -> impl Iterator<Item = usize> + '_ {
        self.kinds.get(kind).into_iter().flatten().copied()
    }

    /// Returns the messages about the block with this number.
    pub(crate) fn about_block(&self, number: u32) -> impl Iterator<Item = usize> + '_ {
        self.blocks.get(&number).into_iter().flatten().copied()
    }

    /// Returns true if the authors of two statements had seen the same rights: the same statements except votes, keys
    /// and others of which there are many.
    pub(crate) fn saw_the_same(&self, one: usize, other: usize) -> bool {
        self.pasts[one].agrees_with(&self.pasts[other], &self.pivotal)
    }

    /// Returns the statements that withdraw a proposal or an endorsement and have it as an ancestor.
    pub(crate) fn withdrawals(&self, target: usize) -> impl Iterator<Item = usize> + '_ {
        self.withdrawals.get(&target).into_iter().flatten().copied()
    }

    /// Returns the endorsements of a proposal that have it as an ancestor.
    pub(crate) fn endorsements(&self, proposal: usize) -> impl Iterator<Item = usize> + '_ {
        self.endorsements.get(&proposal).into_iter().flatten().copied()
    }

    /// Returns the statements that create the keyring with this id.
    pub(crate) fn creators_of_keyring(&self, keyring: &KeyringId) -> impl Iterator<Item = usize> + '_ {
        self.keyrings.get(keyring).into_iter().flatten().copied()
    }

    /// Returns the ids of all keyrings that any statement creates, valid or not.
    pub fn keyrings(&self) -> impl Iterator<Item = KeyringId> + '_ {
        self.keyrings.keys().copied()
    }

    /// Returns the ids of all keys that any statement creates, valid or not, with these statements.
    pub fn keys(&self) -> impl Iterator<Item = (KeyId, &[usize])> {
        self.keys.iter().map(|(id, places)| (*id, places.as_slice()))
    }
}
