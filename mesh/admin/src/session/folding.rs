//! Folds the statements that nodes return into a document, so that no single node is trusted (I2).
//!
//! Guarantees: all signatures are verified. Each answer is a whole document with the requested id, in which no statement lacks a
//! parent.
//!
//! Most of the time is spent on signatures. A program therefore verifies each envelope only once, even if several nodes return it or
//! it reads the document again, and it uses all processors.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use keymesh_mesh::state::Document;
use keymesh_mesh::state::assembly::{Assembled, assemble_by};
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, StatementId};
use keymesh_wire::statement::{CheckedStatement, StatementError};

/// Minimum number of statements for which another thread is worth starting.
const MIN_PART: usize = 256;

/// The hashes of the valid envelopes in the last read of each document. Unlike an id, such a hash covers the signature.
#[derive(Debug, Default)]
pub(crate) struct ValidEnvelopes(Mutex<BTreeMap<DocumentId, HashSet<BlobHash>>>);

impl ValidEnvelopes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<DocumentId, HashSet<BlobHash>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The answers of several nodes, with their signatures verified.
#[derive(Debug)]
pub(crate) struct Answers {
    document: DocumentId,
    /// Each envelope once.
    statements: Vec<Result<CheckedStatement, String>>,
    /// For each answer, the places of its statements in that list.
    places: Vec<Vec<usize>>,
}

/// Verifies `statements` and folds them into the document with this id. The statements of `nodes` determine what became
/// final first.
///
/// # Errors
/// A description of the problem.
pub fn fold(document: DocumentId, statements: &[Vec<u8>], nodes: &[NodeId]) -> Result<Document, String> {
    let mut answers = Answers::verify(document, &[statements], &ValidEnvelopes::default());
    answers.accept(0)?;
    answers.fold(nodes)
}

impl Answers {
    pub(crate) fn verify<A: AsRef<[Vec<u8>]>>(document: DocumentId, answers: &[A], known: &ValidEnvelopes) -> Self {
        let (distinct, places) = distinct(answers);
        let earlier = known.lock().remove(&document).unwrap_or_default();
        let (statements, hashes): (Vec<_>, Vec<_>) = on_all_processors(&distinct, |bytes| {
            let hash = BlobHash::of(bytes);
            let read =
                if earlier.contains(&hash) { CheckedStatement::from_own_store } else { CheckedStatement::from_history };
            (read(bytes).map_err(|error| error.to_string()), hash)
        })
        .unzip();
        let valid = hashes.into_iter().zip(&statements).filter_map(|(hash, read)| read.is_ok().then_some(hash));
        known.lock().insert(document, valid.collect());
        Self { document, statements, places }
    }

    /// Returns the ids in one answer. If that is not a valid, whole document, leaves it out and describes the problem.
    pub(crate) fn accept(&mut self, answer: usize) -> Result<BTreeSet<StatementId>, String> {
        let valid = |(number, place): (usize, &usize)| {
            self.statements[*place].as_ref().map_err(|error| format!("statement {number}: {error}"))
        };
        let statements: Result<Vec<&CheckedStatement>, String> =
            self.places[answer].iter().enumerate().map(valid).collect();
        let ids = statements.and_then(|statements| ids_of_whole(self.document, &statements));
        ids.inspect_err(|_| self.places[answer].clear())
    }

    /// Folds the answers that were not left out. Call [`Answers::accept`] for each one first.
    pub(crate) fn fold(self, nodes: &[NodeId]) -> Result<Document, String> {
        let mut is_kept = vec![false; self.statements.len()];
        self.places.into_iter().flatten().for_each(|place| is_kept[place] = true);
        let kept = self.statements.into_iter().zip(is_kept).filter_map(|(read, is_kept)| read.ok().filter(|_| is_kept));
        match assemble_by(nodes.to_vec(), kept.collect()) {
            Some(Assembled { document, orphans, .. }) if orphans.is_empty() => Ok(document),
            _ => Err("its first statement begins no document".to_owned()),
        }
    }
}

/// Returns each statement once, in the order of the answers, and the places of each answer's statements in this list.
fn distinct<A: AsRef<[Vec<u8>]>>(answers: &[A]) -> (Vec<&[u8]>, Vec<Vec<usize>>) {
    let (mut distinct, mut places): (Vec<&[u8]>, HashMap<&[u8], usize>) = Default::default();
    let mut of_answers = Vec::new();
    for answer in answers {
        let mut of_answer = Vec::new();
        for statement in answer.as_ref() {
            let place = *places.entry(statement).or_insert(distinct.len());
            if place == distinct.len() {
                distinct.push(statement);
            }
            of_answer.push(place);
        }
        of_answers.push(of_answer);
    }
    (distinct, of_answers)
}

/// Verifies statements on all processors. Returns the results in the same order.
pub(crate) fn verify(statements: &[&[u8]]) -> impl Iterator<Item = Result<CheckedStatement, StatementError>> + use<> {
    Vec::from_iter(on_all_processors(statements, CheckedStatement::from_history)).into_iter()
}

fn on_all_processors<T: Send>(envelopes: &[&[u8]], read: impl Fn(&[u8]) -> T + Sync) -> impl Iterator<Item = T> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let parts = envelopes.chunks(envelopes.len().div_ceil(threads).max(MIN_PART));
    let read_all = |part: &[&[u8]]| Vec::from_iter(part.iter().map(|bytes| read(bytes)));
    let results = thread::scope(|scope| {
        let started = Vec::from_iter(parts.map(|part| scope.spawn(|| read_all(part))));
        Vec::from_iter(started.into_iter().map(|part| part.join().unwrap_or_else(|panic| resume_unwind(panic))))
    });
    results.into_iter().flatten()
}

/// Returns the ids of a node's statements, if they are a whole document.
fn ids_of_whole(document: DocumentId, statements: &[&CheckedStatement]) -> Result<BTreeSet<StatementId>, String> {
    if !statements.iter().any(|statement| statement.parents().is_empty() && statement.document() == document) {
        return Err("its first statement is missing".to_owned());
    }
    if let Some(foreign) = statements.iter().find(|statement| statement.document() != document) {
        return Err(format!("{} belongs to another document", foreign.id()));
    }
    let ids: BTreeSet<StatementId> = statements.iter().map(|statement| statement.id()).collect();
    let lacks_parent = |statement: &CheckedStatement| statement.parents().iter().any(|parent| !ids.contains(parent));
    match statements.iter().filter(|statement| lacks_parent(statement)).count() {
        0 => Ok(ids),
        orphans => Err(format!("{orphans} of its statements miss a parent")),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, EditOp, MeshGenesis, Person};
    use keymesh_wire::ids::Nonce;
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::time::WallTime;

    use super::*;

    /// Returns a document with this number of statements, each of which builds on the previous one.
    fn statements(count: usize) -> (DocumentId, Vec<Vec<u8>>) {
        let ann = Identity::from_seed(Secret32::build(|out| out.fill(1)));
        let genesis = MeshGenesis {
            name: "m".into(),
            founders: vec![Person { principal: ann.principal(), name: "ann".into() }],
            endorsements: 1,
            salt: Nonce::from_bytes([0; 16]),
        };
        let genesis =
            CheckedStatement::sign(&Body::MeshGenesis(genesis), None, vec![], WallTime(0), &ann).expect("valid");
        let mut all = vec![genesis.bytes().to_vec()];
        let mut parent = genesis.id();
        while all.len() < count {
            let body = Body::Edit(vec![EditOp::Put { path: vec!["a".into()], value: all.len().to_string() }]);
            let next = CheckedStatement::sign(&body, Some(genesis.document()), vec![parent], WallTime(1), &ann)
                .expect("valid");
            parent = next.id();
            all.push(next.bytes().to_vec());
        }
        (genesis.document(), all)
    }

    #[test]
    fn a_document_folds_from_statements_in_any_order_and_repeated() {
        // Enough for several threads.
        let count = 2 * MIN_PART + 1;
        let (document, mut all) = statements(count);
        all.reverse();
        all.extend(all.clone());
        let folded = fold(document, &all, &[]).expect("folds");
        assert_eq!(folded.graph().len(), count);
        assert_eq!(folded.graph().heads().count(), 1);
    }

    #[test]
    fn a_withheld_statement_a_foreign_one_and_an_altered_one_are_refused() {
        let (document, mut all) = statements(4);
        let error = fold(document, &[all[0].clone(), all[2].clone()], &[]).expect_err("a gap");
        assert!(error.contains("parent"), "{error}");
        let error = fold(DocumentId::from_bytes([9; 32]), &all, &[]).expect_err("another document");
        assert!(error.contains("first statement"), "{error}");
        let last = all[3].len() - 1;
        all[3][last] ^= 1;
        let error = fold(document, &all, &[]).expect_err("altered");
        assert!(error.starts_with("statement 3"), "{error}");
    }

    #[test]
    fn the_statements_of_several_nodes_are_verified_once_and_merged() {
        let (document, all) = statements(4);
        let answers = [all[..2].to_vec(), all.clone(), all[..3].to_vec()];
        assert_eq!(distinct(&answers).0, all);
        let mut answers = Answers::verify(document, &answers, &ValidEnvelopes::default());
        assert_eq!([0, 1, 2].map(|answer| answers.accept(answer).map(|ids| ids.len())), [Ok(2), Ok(4), Ok(3)]);
        assert_eq!(answers.fold(&[]).expect("folds").graph().len(), 4);
    }

    #[test]
    fn an_answer_with_a_gap_adds_nothing() {
        let (document, all) = statements(4);
        let answers = [all[..3].to_vec(), vec![all[0].clone(), all[3].clone()]];
        let mut answers = Answers::verify(document, &answers, &ValidEnvelopes::default());
        assert!(answers.accept(0).is_ok() && answers.accept(1).is_err_and(|what| what.contains("parent")));
        assert_eq!(answers.fold(&[]).expect("folds").graph().len(), 3);
    }

    #[test]
    fn a_second_read_verifies_only_new_envelopes() {
        let ((document, mut all), known) = (statements(3), ValidEnvelopes::default());
        let read = |all: &[Vec<u8>]| Answers::verify(document, &[all], &known).accept(0).map(|ids| ids.len());
        assert_eq!(read(&all), Ok(3));
        *all[2].last_mut().expect("a signature") ^= 1;
        for _ in 0..2 {
            assert!(read(&all).is_err(), "the id is known, but this signature is not");
        }
        known.lock().entry(document).or_default().insert(BlobHash::of(&all[2]));
        assert_eq!(read(&all), Ok(3), "a known envelope was verified again");
    }
}
