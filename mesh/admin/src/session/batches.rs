//! Packs statements and ciphertexts into requests below the size limit of a door.

use std::collections::BTreeMap;

use keymesh_wire::api::Submit;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::limits::BODY_BYTES;
use keymesh_wire::statement::CheckedStatement;

/// Size of the content of one request. Base64 makes it a third longer, and a single statement with its ciphertexts can
/// exceed it.
const BATCH_BYTES: usize = BODY_BYTES / 2;

/// Returns the requests for these statements, in their order.
///
/// A node refuses a statement whose ciphertext it lacks, and keeps no ciphertext that no statement names. So each ciphertext
/// goes with the first statement that names it, and the others are left out.
pub fn pack(statements: &[Vec<u8>], blobs: &[Vec<u8>]) -> Vec<Submit> {
    let mut unsent: BTreeMap<BlobHash, &Vec<u8>> = blobs.iter().map(|blob| (BlobHash::of(blob), blob)).collect();
    let (mut batches, mut batch, mut used) = (Vec::new(), Submit::default(), 0);
    for statement in statements {
        let named = if unsent.is_empty() { Vec::new() } else { ciphertexts_of(statement) };
        let named: Vec<Vec<u8>> = named.iter().filter_map(|hash| unsent.remove(hash).cloned()).collect();
        let size = statement.len() + named.iter().map(Vec::len).sum::<usize>();
        if used > 0 && used + size > BATCH_BYTES {
            batches.push(std::mem::take(&mut batch));
            used = 0;
        }
        used += size;
        batch.statements.push(statement.clone());
        batch.blobs.extend(named);
    }
    batches.extend((!batch.statements.is_empty()).then_some(batch));
    batches
}

fn ciphertexts_of(statement: &[u8]) -> Vec<BlobHash> {
    let statement = CheckedStatement::from_bytes(statement).ok();
    statement.iter().filter_map(CheckedStatement::body).flat_map(|body| body.ciphertexts()).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, NewAttributes};

    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn requests_stay_below_the_size_limit_of_a_door() {
        let statements: Vec<Vec<u8>> = (0..20).map(|_| vec![0; 30_000]).collect();
        let batches = pack(&statements, &[]);
        assert_eq!(batches.iter().map(|batch| batch.statements.len()).sum::<usize>(), 20);
        for batch in &batches {
            assert!(serde_json::to_vec(batch).expect("JSON").len() < BODY_BYTES);
        }
        assert_eq!(pack(&[], &[vec![1]]), []);
    }

    #[test]
    fn a_ciphertext_goes_with_the_first_statement_that_names_it() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "web");
        let blobs: Vec<Vec<u8>> = (0..4).map(|number| vec![number; 60_000]).collect();
        let statements = [2, 0, 1, 0].map(|number: usize| {
            let record = BlobHash::of(&blobs[number]);
            let id = tenant.sign("ann", &Body::SetAttributes(NewAttributes { key, keyring, record }));
            tenant.document.graph().get(&id).expect("signed").bytes().to_vec()
        });
        let batches = pack(&statements, &blobs);
        let numbers = |batch: &Submit| (batch.statements.len(), batch.blobs.iter().map(|blob| blob[0]).collect());
        assert_eq!(batches.iter().map(numbers).collect::<Vec<(_, Vec<u8>)>>(), [(2, vec![2, 0]), (2, vec![1])]);
    }
}
