//! Changes that are signed while nodes have different statements, as during a partition.
//!
//! Such a change builds on the statements of all sides, so no node has all its parents. The command therefore gives each
//! side the statements and ciphertexts of the others.

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_wire::api::Blob;
use keymesh_wire::body::Body;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::sign::Signer;

use super::connect::{self, FetchedDocument};
use super::env::{Door, Env};
use crate::error::{AdminError, ErrorKind};

/// Time for reading the ciphertexts of one node. A revocation must not wait long for a node that is slow on purpose.
const READ_TIME: Duration = Duration::from_secs(10);

/// Returns the statements that a door needs to accept the `signed` ones, including these.
pub fn statements_for(held: &FetchedDocument, door: &Door, signed: &[Vec<u8>]) -> Vec<Vec<u8>> {
    if !held.is_split() {
        return signed.to_vec();
    }
    // A door that was not queried can be on any side.
    let lacking = held.not_everywhere().filter(|statement| !held.has_shown(door, &statement.id()));
    lacking.map(|statement| statement.bytes().to_vec()).collect()
}

/// Reads the ciphertexts that the nodes need to accept each other's statements, as far as they show them in time.
pub fn ciphertexts(env: &Env, held: &FetchedDocument, signer: &dyn Signer) -> Vec<Vec<u8>> {
    let Some(tenant) = held.document.tenant().filter(|_| held.is_split()) else { return Vec::new() };
    let (mut blobs, mut read) = (Vec::new(), BTreeSet::new());
    for door in &held.doors {
        let shown = held.not_everywhere().filter(|statement| held.has_shown(door, &statement.id()));
        let named = shown.filter_map(|statement| statement.body()).flat_map(Body::ciphertexts);
        let wanted: BTreeSet<BlobHash> = named.filter(|hash| !read.contains(hash)).collect();
        if wanted.is_empty() {
            continue;
        }
        let until = env.platform.instant() + READ_TIME;
        let Ok(mut session) = connect::open_session(env, door, tenant.mesh, signer, tenant.tenant) else { continue };
        for hash in wanted.into_iter().take_while(|_| env.platform.instant() < until) {
            let blob = session.get_json(&format!("/v1/documents/{}/blobs/{hash}", held.document.id()));
            if let Some(Blob { bytes }) = blob.ok().filter(|blob: &Blob| BlobHash::of(&blob.bytes) == hash) {
                read.insert(hash);
                blobs.push(bytes);
            }
        }
    }
    blobs
}

/// Adds advice to the error of a change that no node accepted, if the nodes differ. A node can refuse a statement of the
/// other side, for example a key that exceeds a quota.
pub fn advise(held: &FetchedDocument, error: AdminError) -> AdminError {
    if error.kind != ErrorKind::Refused || !held.is_split() {
        return error;
    }
    error.hint(
        "the nodes have different statements, as during a partition (`keymesh digest`). Repeat the command with \
         --node IP:PORT for the nodes of one side; a revocation, suspension or halt once for each side",
    )
}
