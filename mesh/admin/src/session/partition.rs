//! Changes that are signed while nodes have different statements, as during a partition.
//!
//! Such a change builds on the statements of all sides, so no node has all its parents. The command therefore gives each
//! side the statements and ciphertexts of the others first. A restriction that was signed on one side's statements gets to
//! the other sides in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keymesh_client::error::ClientError;
use keymesh_wire::api::Blob;
use keymesh_wire::body::Body;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, MeshId, NodeId, StatementId};
use keymesh_wire::sign::Signer;

use super::connect::{self, Delivery, FetchedDocument};
use super::env::{Door, Env};
use crate::error::AdminError;

/// Time for reading the ciphertexts of one node. A revocation must not wait long for a node that is slow on purpose.
const READ_TIME: Duration = Duration::from_secs(10);

/// Pauses in which gossip can bring a node the parents that it lacks. Reading a large document takes much longer.
const GOSSIP_PAUSES: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(200), Duration::from_millis(750)];

/// The statements and ciphertexts that each door needs from the other sides.
#[derive(Debug, Default)]
pub(crate) struct OtherSides {
    statements: BTreeMap<SocketAddr, Vec<Vec<u8>>>,
    blobs: Vec<Vec<u8>>,
    /// True if a node did not get a change because it refused these statements, such as a key that exceeds a quota.
    was_refused: AtomicBool,
}

impl OtherSides {
    /// Collects what `doors` may lack, except the statements that were `signed` here.
    pub fn read(
        env: &Env,
        held: &FetchedDocument,
        doors: &[Door],
        signer: &dyn Signer,
        signed: &BTreeSet<StatementId>,
    ) -> Self {
        // A door that was not queried can be on any side, so it gets the statements of all.
        let needed_by = |door: &Door| {
            let others = held.not_everywhere().filter(|statement| !signed.contains(&statement.id()));
            let lacking = others.filter(|statement| !held.has_shown(door, &statement.id()));
            (door.address, lacking.map(|statement| statement.bytes().to_vec()).collect())
        };
        let statements = doors.iter().map(needed_by).collect();
        Self { statements, blobs: ciphertexts(env, held, signer), was_refused: AtomicBool::default() }
    }

    /// Sends a door what it needs from the other sides, and then a change. Returns the node that accepted the change.
    ///
    /// The two go in separate requests, because a node looks for conflicts only in a request with one author's grants.
    pub(crate) fn deliver_to(
        &self,
        env: &Env,
        door: &Door,
        mesh: MeshId,
        statements: &[Vec<u8>],
        blobs: &[Vec<u8>],
    ) -> Result<NodeId, ClientError> {
        let send = |statements: &[Vec<u8>], blobs: &[Vec<u8>]| connect::deliver_to(env, door, mesh, statements, blobs);
        let Some(others) = self.statements.get(&door.address).filter(|others| !others.is_empty()) else {
            return send(statements, blobs);
        };
        let refusal = match send(others, &self.blobs) {
            Ok(_) => return send(statements, blobs),
            Err(error) if error.code().is_none() => return Err(error),
            Err(refusal) => refusal,
        };
        // Gossip may have brought the parents in the meantime.
        let answer = match send(statements, blobs) {
            Err(error) if may_lack_parents(&error) => match refusal.code() {
                // The sides conflict with each other. That must not hold back a restriction.
                Some(Code::Ambiguous) => send(&[others, statements].concat(), &[&self.blobs, blobs].concat()),
                _ => Err(refusal),
            },
            answer => return answer,
        };
        self.was_refused.fetch_or(answer.is_err(), Ordering::Relaxed);
        answer
    }

    /// Adds advice to the error of a change that no node accepted, if that is because of the other sides.
    pub(crate) fn advise(&self, error: AdminError) -> AdminError {
        if !self.was_refused.load(Ordering::Relaxed) {
            return error;
        }
        error.hint(
            "the nodes have different statements, as during a partition (`keymesh digest`). Repeat the command with \
             --node IP:PORT for the nodes of one side; a revocation, suspension or halt once for each side",
        )
    }
}

/// Returns true for the error with which a node refuses a statement whose parents it lacks.
fn may_lack_parents(error: &ClientError) -> bool {
    error.code() == Some(Code::Malformed)
}

/// Returns those of `doors` that refused a change, apparently because they lack its parents.
pub fn behind(doors: &[Door], delivery: &Delivery) -> Vec<Door> {
    let failed = delivery.failed.iter().filter(|(door, error)| doors.contains(door) && may_lack_parents(error));
    failed.map(|(door, _)| door.clone()).collect()
}

/// Repeats `send` for a second, while doors are [`behind`].
pub(crate) fn wait_for_gossip(
    env: &Env,
    doors: &[Door],
    delivery: &mut Delivery,
    send: impl Fn(&Door) -> Result<NodeId, ClientError> + Sync,
) {
    for pause in GOSSIP_PAUSES {
        if !behind(doors, delivery).is_empty() {
            env.platform.sleep(pause);
            repeat(env, doors, delivery, &send);
        }
    }
}

/// Repeats `send` for the doors that are [`behind`].
pub fn repeat(
    env: &Env,
    doors: &[Door],
    delivery: &mut Delivery,
    send: impl Fn(&Door) -> Result<NodeId, ClientError> + Sync,
) {
    for (door, answer) in connect::query_all(env, &behind(doors, delivery), send) {
        if let Ok(node) = answer {
            delivery.failed.retain(|(failed, _)| *failed != door);
            delivery.add(door, node);
        }
    }
}

/// Reads the ciphertexts that the nodes need to accept each other's statements, as far as they show them in time.
fn ciphertexts(env: &Env, held: &FetchedDocument, signer: &dyn Signer) -> Vec<Vec<u8>> {
    let Some(tenant) = held.document.tenant() else { return Vec::new() };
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
