//! Creates a document from its statements in any order.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;

use super::Document;
use super::authority::ChainLink;

/// A document created from statements.
#[derive(Debug)]
pub struct Assembled {
    /// The document, with an up-to-date state.
    pub document: Document,
    /// Statements that were left out because one of their ancestors is missing.
    pub orphans: Vec<CheckedStatement>,
    /// The number of times that a statement's parents were looked up, as a measure of the cost.
    pub looks: usize,
}

/// Creates a document from its statements, which may be repeated. Returns `None` if none of them begins a document.
///
/// Takes linear time: a statement with a missing parent waits under that parent's id until the parent has arrived, so
/// it is checked at most once for each parent.
pub fn assemble(statements: Vec<CheckedStatement>) -> Option<Assembled> {
    assemble_by(Vec::new(), statements)
}

/// Like [`assemble`], but lets the statements of these nodes decide which block is the first; see
/// [`Document::trust_first_block_of`].
pub fn assemble_by(trusted_nodes: Vec<NodeId>, statements: Vec<CheckedStatement>) -> Option<Assembled> {
    assemble_on(&[], trusted_nodes, statements)
}

/// Like [`assemble_by`], for a node that remembers this chain of blocks and restores.
pub(crate) fn assemble_on(
    chain: &[ChainLink],
    trusted_nodes: Vec<NodeId>,
    mut statements: Vec<CheckedStatement>,
) -> Option<Assembled> {
    let begins = |statement: &CheckedStatement| statement.body().is_some_and(Body::begins_document);
    let genesis = statements.iter().position(begins)?;
    let mut document = Document::begin(statements.swap_remove(genesis))?;
    document.trust_first_block_of(trusted_nodes);
    document.remember(chain);
    Some(assemble_after(document, statements))
}

/// Adds statements in any order to a document, and folds it.
pub(super) fn assemble_after(mut document: Document, statements: Vec<CheckedStatement>) -> Assembled {
    document.reserve(statements.len());
    let mut waiting: BTreeMap<StatementId, Vec<CheckedStatement>> = BTreeMap::new();
    let mut looks = 0;
    let mut ready = Vec::new();
    for statement in statements {
        ready.push(statement);
        while let Some(statement) = ready.pop() {
            looks += 1;
            let missing = statement.parents().iter().find(|parent| !document.graph().contains(parent)).copied();
            if let Some(missing) = missing {
                waiting.entry(missing).or_default().push(statement);
                continue;
            }
            let id = statement.id();
            document.insert(statement);
            ready.extend(waiting.remove(&id).unwrap_or_default());
        }
    }
    document.refold();
    Assembled { document, orphans: waiting.into_values().flatten().collect(), looks }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{EditOp, MeshGenesis, Person};
    use keymesh_wire::ids::Nonce;
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::time::WallTime;

    use super::*;

    /// Returns a mesh's document with this number of statements. Each except the first two has the previous two as
    /// parents.
    fn statements(count: usize) -> Vec<CheckedStatement> {
        let ann = Identity::from_seed(Secret32::build(|out| out.fill(1)));
        let genesis = MeshGenesis {
            name: "m".into(),
            founders: vec![Person { principal: ann.principal(), name: "ann".into() }],
            endorsements: 1,
            salt: Nonce::from_bytes([0; 16]),
        };
        let mut all =
            vec![CheckedStatement::sign(&Body::MeshGenesis(genesis), None, vec![], WallTime(0), &ann).expect("valid")];
        while all.len() < count {
            let body = Body::Edit(vec![EditOp::Put { path: vec!["a".into()], value: all.len().to_string() }]);
            let parents = all.iter().rev().take(2).map(CheckedStatement::id).collect();
            all.push(
                CheckedStatement::sign(&body, Some(all[0].document()), parents, WallTime(1), &ann).expect("valid"),
            );
        }
        all
    }

    #[test]
    fn the_work_grows_with_the_number_of_statements_and_not_with_its_square() {
        let looks = |count: usize| {
            let mut statements = statements(count);
            // As a store gives them: by id. The worst order, children before parents, is tried as well.
            let reversed = statements.iter().rev().cloned().collect();
            statements.sort_by_key(CheckedStatement::id);
            [statements, reversed].map(|statements| {
                let assembled = assemble(statements).expect("a document");
                assert_eq!((assembled.document.graph().len(), assembled.orphans.len()), (count, 0));
                assembled.looks
            })
        };
        let (few, many) = (looks(100), looks(800));
        for (few, many) in few.into_iter().zip(many) {
            assert!(many < 8 * 2 * few, "{many} looks at 800 statements, {few} at 100");
            assert!(many <= 3 * 800, "{many} looks at 800 statements with two parents each");
        }
    }

    #[test]
    fn what_hangs_on_a_missing_statement_is_left_over() {
        let mut statements = statements(9);
        statements.extend(statements.clone());
        let missing = statements[5].id();
        statements.retain(|statement| statement.id() != missing);
        let assembled = assemble(statements).expect("a document");
        assert_eq!(assembled.document.graph().len(), 5);
        assert_eq!(assembled.orphans.len(), 6, "three statements, twice each");
        assert!(assemble(assembled.orphans).is_none(), "nothing begins a document");
    }
}
