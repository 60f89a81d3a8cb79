//! Finds out how long keys are, so that their new versions have the same length.
//!
//! Readers of the tenant get the ciphertexts, which the statements authenticate. Others have to trust the nodes, so all that
//! answer have to agree.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_entries::key_lengths::{self, KeyLength};
use keymesh_wire::api::Blob;
use keymesh_wire::entries::{CiphertextPage, CiphertextQuery};
use keymesh_wire::ids::{BlobHash, KeyId};

use super::change_set::{BaseState, ChangeSet};
use super::connect;
use super::env::{Door, Env};
use super::sealing::KeyBytes;

/// Up to this many keys, ciphertexts are requested one by one.
const MAX_SINGLE_REQUESTS: usize = 100;

/// Returns the lengths of these keys. Leaves out those that no node shows, or that keymesh cannot generate.
pub fn read<G: BaseState>(env: &Env, changes: &ChangeSet<G>, keys: &[KeyId]) -> BTreeMap<KeyId, KeyBytes> {
    let (tenant, signer) = (changes.held.tenant(), &*changes.signer);
    let path = format!("/v1/documents/{}", changes.document());
    let mut lengths: BTreeMap<KeyId, KeyLength> = BTreeMap::new();
    if tenant.may_read(&signer.principal()) {
        for door in changes.doors() {
            let missing = keys.iter().filter(|id| !lengths.contains_key(id));
            let missing: Vec<_> = missing.filter_map(|id| Some((*id, tenant.loaded_keys().get(id)?))).collect();
            if missing.is_empty() {
                break;
            }
            let Ok(mut session) = connect::open_session(env, door, tenant.mesh(), signer, tenant.id()) else {
                continue;
            };
            let wanted = || missing.iter().flat_map(|(_, key)| key.ciphertexts()).collect();
            let are_many = missing.len() > MAX_SINGLE_REQUESTS;
            let all = are_many.then(|| read_pages(&mut session, &path, &wanted()).ok()).flatten();
            let mut read = |hash: &BlobHash| match &all {
                Some(all) => all.get(hash).cloned(),
                None => session.get_json(&format!("{path}/blobs/{hash}")).ok().map(|blob: Blob| blob.bytes),
            };
            let found = missing
                .iter()
                .filter_map(|(id, key)| Some((*id, key_lengths::of_key(tenant.assume_loaded(), key, &mut read)?)));
            lengths.extend(found);
        }
    } else {
        let open = |door: &Door| connect::open_session(env, door, tenant.mesh(), signer, tenant.id()).ok();
        let mut sessions: Vec<Session> = changes.doors().iter().filter_map(open).collect();
        for id in keys {
            let ask = |session: &mut Session| session.get_json(&format!("{path}/keys/{id}/length")).ok();
            let mut answers: Vec<KeyLength> = sessions.iter_mut().filter_map(ask).collect();
            answers.dedup();
            if let [agreed] = answers[..] {
                lengths.insert(*id, agreed);
            }
        }
    }
    lengths.into_iter().filter_map(|(id, length)| Some((id, KeyBytes::of(length.bytes)?))).collect()
}

/// Reads all ciphertexts of a node, and returns the wanted ones.
fn read_pages(
    session: &mut Session,
    path: &str,
    wanted: &BTreeSet<BlobHash>,
) -> Result<BTreeMap<BlobHash, Vec<u8>>, ClientError> {
    let (mut found, mut after) = (BTreeMap::new(), None);
    loop {
        let page: CiphertextPage = session.get_json(&query(&format!("{path}/blobs"), &CiphertextQuery { after }))?;
        let hashed = page.ciphertexts.into_iter().map(|bytes| (BlobHash::of(&bytes), bytes));
        found.extend(hashed.filter(|(hash, _)| wanted.contains(hash)));
        // The last page has no successor, and `None` is the lowest value.
        if page.next <= after {
            return Ok(found);
        }
        after = page.next;
    }
}
