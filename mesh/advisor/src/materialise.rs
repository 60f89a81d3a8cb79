//! Descriptive fields of a document, with field-level merge, conflicts and history, by automerge.
//!
//! This view is for display; no decision depends on it. It is a function of the set of valid edits alone (I3) and is
//! rebuilt when an edit loses validity. The fold decides which edits are valid and what their nearest valid ancestors
//! are.
//!
//! The result is deterministic because each edit becomes one change with fixed properties. Its actor is the whole
//! statement id, so two edits never share actor and sequence number. Its time is 0, and it is committed on a document
//! that contains exactly the edit's causal past. Building such a document takes time in proportion to its size, so it
//! is extended along a chain and copied only where the history branches. automerge draws a random actor for each new
//! document; it is replaced before the first commit.
//!
//! **automerge never sees bytes from outside**, because it panics on mutated changes and documents. It only receives
//! typed operations that passed [`keymesh_wire::body::Body::check`]. Its history never shrinks, so data that must be
//! destroyed later does not belong in a descriptive field.
//!
//! Every path is one key of the root map. With nested maps, both sides of a partition could create `nodes`; one of the
//! two maps would win, and all fields of the other would be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use automerge::transaction::{CommitOptions, Transactable, Transaction};
use automerge::{ActorId, Automerge, ObjId, ROOT, ReadDoc, ScalarValue, Value};
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::graph::{Graph, Index};
use keymesh_wire::body::{Body, EditOp};
use keymesh_wire::ids::StatementId;
use serde::Serialize;

/// The maximum number of names in a path; operations with longer paths are skipped.
pub const PATH: usize = 6;

/// Separates the names of a path. Field names (`a-z 0-9 . _ -`) cannot contain it.
const SEPARATOR: char = '/';

/// One valid edit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HumanEdit {
    pub id: StatementId,
    /// Its nearest valid ancestors that are edits. Ancestors that are missing from the input are ignored.
    pub parents: Vec<StatementId>,
    /// The operations, in order.
    pub ops: Vec<ViewOp>,
}

/// One operation on the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ViewOp {
    Put {
        /// Field names from the outside in.
        path: Vec<String>,
        value: String,
    },
    /// Removes the text at a path and everything below it, as far as the edit's causal past contains it.
    Delete {
        /// Field names from the outside in.
        path: Vec<String>,
    },
}

impl From<&EditOp> for ViewOp {
    fn from(op: &EditOp) -> Self {
        match op {
            EditOp::Put { path, value } => Self::Put { path: path.clone(), value: value.clone() },
            EditOp::Delete { path } => Self::Delete { path: path.clone() },
        }
    }
}

/// The fields that result from all valid edits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Materialised {
    /// The fields by name.
    pub fields: BTreeMap<String, Field>,
    /// The automerge heads as sorted hex. Equal heads mean equal histories.
    pub heads: Vec<String>,
    /// All edits, each after the edits that it builds on.
    pub history: Vec<HistoryEntry>,
}

/// A field: a text, nested fields, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Field {
    /// The text that wins among concurrent ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// All concurrent texts with their edits, including the winner, sorted; empty if there is only one text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conflicts: Vec<Contender>,
    /// Nested fields.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, Field>,
}

/// A text that no later edit replaced or deleted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Contender {
    /// The edit that set the text.
    pub by: StatementId,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HistoryEntry {
    /// The statement, which has the author and time.
    pub edit: StatementId,
    pub ops: Vec<ViewOp>,
}

impl Materialised {
    /// Returns the field at a path.
    pub fn field(&self, path: &[&str]) -> Option<&Field> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(self.fields.get(*first)?, |field, name| field.fields.get(*name))
    }
}

/// Merges the descriptive fields of a document.
pub fn fields_of(document: &Document) -> Materialised {
    materialise(&human_edits(document.graph()))
}

/// Like [`fields_of`], but only for the fields whose paths start with `thing`.
pub(crate) fn fields_about(thing: &str, document: &Document) -> Materialised {
    let is_about = |op: &ViewOp| {
        let (ViewOp::Put { path, .. } | ViewOp::Delete { path }) = op;
        path.first().is_some_and(|first| first == thing)
    };
    let mut edits = human_edits(document.graph());
    edits.iter_mut().for_each(|edit| edit.ops.retain(is_about));
    materialise(&edits)
}

/// Returns the valid edits, each with the nearest earlier edits as its parents.
fn human_edits(graph: &Graph) -> Vec<HumanEdit> {
    let authority = Authority::judge(graph);
    // For each statement, the newest valid edits among its ancestors, or the statement itself if it is one.
    let mut frontier: Vec<Rc<[Index]>> = Vec::with_capacity(graph.len());
    let mut edits = BTreeMap::new();
    for (index, entry) in graph.entries().iter().enumerate() {
        let nearest: Rc<[Index]> = match entry.parents.as_slice() {
            [only] => frontier[*only].clone(),
            parents => {
                let all: BTreeSet<Index> =
                    parents.iter().flat_map(|parent| frontier[*parent].iter().copied()).collect();
                graph.newest(all, |edit| *edit).into()
            }
        };
        match entry.statement.body() {
            Some(Body::Edit(ops)) if authority.is_valid(index) => {
                let parents = nearest.iter().map(|edit| graph.entries()[*edit].statement.id()).collect();
                let ops = ops.iter().map(ViewOp::from).collect();
                edits.insert(entry.statement.id(), HumanEdit { id: entry.statement.id(), parents, ops });
                frontier.push(Rc::from([index]));
            }
            _ => frontier.push(nearest),
        }
    }
    edits.into_values().collect()
}

/// Builds the view from the valid edits in any order; duplicates count once.
///
/// Takes about 0.2 ms per edit in a release build while the history is linear. Each branch or merge takes time in
/// proportion to the size of the document.
pub fn materialise(edits: &[HumanEdit]) -> Materialised {
    build(&causal_order(edits))
}

/// Orders edits so that each follows its parents and chains stay together. The result does not depend on the input
/// order.
fn causal_order(edits: &[HumanEdit]) -> Vec<&HumanEdit> {
    let by_id: BTreeMap<StatementId, &HumanEdit> = edits.iter().map(|edit| (edit.id, edit)).collect();
    let mut children: BTreeMap<StatementId, Vec<StatementId>> = BTreeMap::new();
    let mut missing: BTreeMap<StatementId, usize> = BTreeMap::new();
    let mut ready = Vec::new();
    for (id, edit) in by_id.iter().rev() {
        let parents: BTreeSet<_> = edit.parents.iter().filter(|parent| by_id.contains_key(parent)).collect();
        if parents.is_empty() {
            ready.push(*id);
        }
        missing.insert(*id, parents.len());
        for parent in parents {
            children.entry(*parent).or_default().push(*id);
        }
    }
    let mut order = Vec::with_capacity(by_id.len());
    while let Some(id) = ready.pop() {
        order.push(by_id[&id]);
        for child in children.get(&id).into_iter().flatten() {
            let waiting_for = missing.entry(*child).or_default();
            *waiting_for = waiting_for.saturating_sub(1);
            if *waiting_for == 0 {
                ready.push(*child);
            }
        }
    }
    order
}

/// Applies edits that are sorted so that each follows its parents.
fn build(order: &[&HumanEdit]) -> Materialised {
    let mut whole = Automerge::new();
    let mut branches = Branches::new(order);
    for edit in order {
        let mut document = branches.past_of(edit);
        commit(&mut document, edit);
        if let Some(leaf) = branches.keep(edit.id, document) {
            join(&mut whole, leaf);
        }
    }
    let mut heads: Vec<String> = whole.get_heads().iter().map(ToString::to_string).collect();
    heads.sort_unstable();
    let history = order.iter().map(|edit| HistoryEntry { edit: edit.id, ops: edit.ops.clone() }).collect();
    Materialised { fields: fields(&whole), heads, history }
}

/// Documents at edits that later edits build on, kept until the last of those is applied.
struct Branches {
    followers: BTreeMap<StatementId, usize>,
    documents: BTreeMap<StatementId, Automerge>,
}

impl Branches {
    fn new(order: &[&HumanEdit]) -> Self {
        let ids: BTreeSet<StatementId> = order.iter().map(|edit| edit.id).collect();
        let mut followers = BTreeMap::new();
        for edit in order {
            for parent in edit.parents.iter().filter(|parent| ids.contains(parent)).collect::<BTreeSet<_>>() {
                *followers.entry(*parent).or_insert(0) += 1;
            }
        }
        Self { followers, documents: BTreeMap::new() }
    }

    /// Returns a document that contains exactly the edit's causal past.
    fn past_of(&mut self, edit: &HumanEdit) -> Automerge {
        let parents: BTreeSet<StatementId> = edit.parents.iter().copied().collect();
        let mut past: Option<Automerge> = None;
        for parent in parents {
            let Some(document) = self.document_at(parent) else { continue };
            match &mut past {
                None => past = Some(document),
                Some(past) => join(past, document),
            }
        }
        past.unwrap_or_default()
    }

    /// Returns the document at an edit. Moves it out for the last follower, and clones it for the others.
    fn document_at(&mut self, id: StatementId) -> Option<Automerge> {
        let followers = self.followers.get_mut(&id)?;
        *followers = followers.saturating_sub(1);
        if *followers == 0 { self.documents.remove(&id) } else { self.documents.get(&id).cloned() }
    }

    /// Keeps the document if other edits build on it, and returns it otherwise.
    fn keep(&mut self, id: StatementId, document: Automerge) -> Option<Automerge> {
        if self.followers.contains_key(&id) {
            self.documents.insert(id, document);
            None
        } else {
            Some(document)
        }
    }
}

fn join(document: &mut Automerge, mut other: Automerge) {
    if document.is_empty() {
        *document = other;
        return;
    }
    document.merge(&mut other).expect("changes that this module built have their dependencies");
}

fn commit(document: &mut Automerge, edit: &HumanEdit) {
    document.set_actor(ActorId::from(edit.id.as_bytes().as_slice()));
    let options = || CommitOptions::default().with_time(0);
    let mut transaction = document.transaction();
    edit.ops.iter().for_each(|op| apply(&mut transaction, op));
    if let (None, _) = transaction.commit_with(options()) {
        // Deleting a missing field creates no operation, but the edit still belongs to the history.
        document.empty_commit(options());
    }
}

fn apply(transaction: &mut Transaction<'_>, op: &ViewOp) {
    match op {
        ViewOp::Put { path, value } => {
            let Some(key) = key(path) else { return };
            if is_already(transaction, &key, value) {
                // automerge drops a put that changes nothing. An author who confirms a text while another one replaces
                // it disagrees, though, and that conflict must be visible.
                transaction.delete(ROOT, key.as_str()).expect("the root is a map and the key is there");
            }
            transaction.put(ROOT, key, value.as_str()).expect("the root is a map and the key is not empty");
        }
        ViewOp::Delete { path } => {
            let Some(key) = key(path) else { return };
            let beneath = format!("{key}{SEPARATOR}");
            let gone: Vec<String> =
                transaction.keys(ROOT).filter(|seen| *seen == key || seen.starts_with(&beneath)).collect();
            for key in gone {
                transaction.delete(ROOT, key).expect("the root is a map and the key is there");
            }
        }
    }
}

fn is_already(transaction: &Transaction<'_>, key: &str, value: &str) -> bool {
    transaction.get(ROOT, key).ok().flatten().and_then(|(seen, _)| text(seen)).as_deref() == Some(value)
}

fn key(path: &[String]) -> Option<String> {
    let fits =
        (1..=PATH).contains(&path.len()) && path.iter().all(|name| !name.is_empty() && !name.contains(SEPARATOR));
    fits.then(|| path.join(&SEPARATOR.to_string()))
}

fn fields(document: &Automerge) -> BTreeMap<String, Field> {
    let mut top = Field::default();
    for key in document.keys(ROOT) {
        let field = key.split(SEPARATOR).fold(&mut top, |field, name| field.fields.entry(name.to_owned()).or_default());
        field.value = document.get(ROOT, key.as_str()).ok().flatten().and_then(|(value, _)| text(value));
        let mut contenders: Vec<Contender> = document
            .get_all(ROOT, key.as_str())
            .into_iter()
            .flatten()
            .filter_map(|(value, put)| Some(Contender { by: author(&put)?, value: text(value)? }))
            .collect();
        if contenders.len() > 1 {
            contenders.sort_unstable();
            field.conflicts = contenders;
        }
    }
    top.fields
}

fn text(value: Value<'_>) -> Option<String> {
    match value.into_scalar().ok()? {
        ScalarValue::Str(text) => Some(text.to_string()),
        _ => None,
    }
}

/// Returns the edit that created an operation: its actor.
fn author(operation: &ObjId) -> Option<StatementId> {
    match operation {
        ObjId::Root => None,
        ObjId::Id(_, actor, _) => actor.to_bytes().try_into().ok().map(StatementId::from_bytes),
    }
}

#[cfg(test)]
mod tests;
