//! Folds the statements that nodes return into a document, so that no single node is trusted (I2).
//!
//! Guarantees: all signatures are verified. Each answer is a whole document with the requested id, in which no statement lacks a
//! parent.
//!
//! Most of the time is spent on signatures. Statements that several nodes return are therefore verified only once, on all
//! processors.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZero;
use std::panic::resume_unwind;
use std::thread;

use keymesh_mesh::state::Document;
use keymesh_mesh::state::assembly::{Assembled, assemble_by};
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;

/// Minimum number of statements for which another thread is worth starting.
const MIN_PART: usize = 256;

/// A document with the statements of several nodes.
#[derive(Debug)]
pub(crate) struct MergedDocument {
    pub document: Document,
    /// The statements in each answer.
    pub returned: Vec<BTreeSet<StatementId>>,
}

/// An answer that is not a valid, whole document.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidAnswer {
    /// Its index among the answers.
    pub index: usize,
    /// The problem.
    pub what: String,
}

/// Verifies `statements` and folds them into the document with this id. The statements of `nodes` determine what became
/// final first.
///
/// # Errors
/// A description of the problem.
pub fn fold(document: DocumentId, statements: &[Vec<u8>], nodes: &[NodeId]) -> Result<Document, String> {
    let merged = merge(document, &[statements], nodes).map_err(|invalid| invalid.what)?;
    Ok(merged.document)
}

/// Like [`fold`], for the answers of several nodes. There must be at least one.
///
/// # Errors
/// The first invalid answer.
pub fn merge<A: AsRef<[Vec<u8>]>>(
    document: DocumentId,
    answers: &[A],
    nodes: &[NodeId],
) -> Result<MergedDocument, InvalidAnswer> {
    let (distinct, answers) = distinct(answers);
    let verified = verify(&distinct);
    let mut returned = Vec::new();
    for (index, places) in answers.iter().enumerate() {
        let valid = |(number, place): (usize, &usize)| match &verified[*place] {
            Ok(statement) => Ok(statement),
            Err(error) => Err(format!("statement {number}: {error}")),
        };
        let statements: Result<Vec<&CheckedStatement>, String> = places.iter().enumerate().map(valid).collect();
        let ids = statements.and_then(|statements| ids_of_whole(document, &statements));
        returned.push(ids.map_err(|what| InvalidAnswer { index, what })?);
    }
    match assemble_by(nodes.to_vec(), verified.into_iter().flatten().collect()) {
        Some(Assembled { document, orphans, .. }) if orphans.is_empty() => Ok(MergedDocument { document, returned }),
        _ => Err(InvalidAnswer { index: 0, what: "its first statement begins no document".to_owned() }),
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
pub(crate) fn verify(statements: &[&[u8]]) -> Vec<Result<CheckedStatement, String>> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let part = statements.len().div_ceil(threads).max(MIN_PART);
    let verify = |bytes: &&[u8]| CheckedStatement::from_history(bytes).map_err(|error| error.to_string());
    thread::scope(|scope| {
        let parts = statements.chunks(part);
        let started: Vec<_> =
            parts.map(|part| scope.spawn(move || part.iter().map(verify).collect::<Vec<_>>())).collect();
        let results = started.into_iter().flat_map(|part| match part.join() {
            Ok(results) => results,
            Err(panic) => resume_unwind(panic),
        });
        results.collect()
    })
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
        let merged = merge(document, &answers, &[]).expect("merges");
        assert_eq!(merged.document.graph().len(), 4);
        assert_eq!(merged.returned.iter().map(BTreeSet::len).collect::<Vec<_>>(), [2, 4, 3]);
        // The others have the missing statement, but this node withheld it.
        let answers = [all.clone(), vec![all[0].clone(), all[2].clone()]];
        let invalid = merge(document, &answers, &[]).expect_err("a gap");
        assert!(invalid.index == 1 && invalid.what.contains("parent"), "{}", invalid.what);
    }
}
