//! Shows invited nodes which history of the mesh is the right one.
//!
//! A new node knows only the mesh id. A former founder who reaches it first could show it an invented history, and
//! nothing in that would be wrong. `keymesh node admit` therefore proves the mesh's first block and its restores with the
//! secret in the node's invite. A node that followed another history leaves it then.

use std::collections::BTreeMap;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_wire::api::{FirstBlock, Submitted};
use keymesh_wire::ids::{MeshId, StatementId};
use keymesh_wire::invite::prove_first_block;
use keymesh_wire::secret::Secret32;

use crate::error::without_address;
use crate::node::invite::Invited;
use crate::session::connect::{self, FetchedDocument};
use crate::session::env::{Door, Env};

/// Proves the first block to each invited node. Returns the names of those that it did not reach, with the reason.
/// Invites of earlier versions contain no secret, so their nodes are left out.
pub(super) fn prove(
    env: &Env,
    mesh: MeshId,
    block: StatementId,
    invited: &[Invited],
    held: &FetchedDocument,
) -> BTreeMap<String, String> {
    let mut failed = BTreeMap::new();
    for Invited { card, secret, doors } in invited {
        let Some(secret) = secret else { continue };
        let mut result = Ok(());
        for door in doors {
            result = prove_at(env, door, (mesh, block), secret, held);
            // A node can have several doors, and one is enough.
            if result.is_ok() {
                break;
            }
        }
        if let Err(error) = result {
            failed.insert(card.name.clone(), without_address(&error));
        }
    }
    failed
}

fn prove_at(
    env: &Env,
    door: &Door,
    (mesh, block): (MeshId, StatementId),
    secret: &Secret32,
    held: &FetchedDocument,
) -> Result<(), ClientError> {
    let mut client = connect::open(env, door, mesh)?;
    let restores: Vec<StatementId> = held.document.followed_restores().collect();
    let proof = prove_first_block(secret, mesh, block, &restores);
    let first = FirstBlock { block, restores, proof };
    let is_known = |client: &mut Client| {
        client.post_json::<_, Submitted>("/v1/first-block", &first).map(|known| known.statements.contains(&block))
    };
    if is_known(&mut client)? {
        return Ok(());
    }
    // By the invented history, the node refused statements of the right one. It no longer follows that.
    connect::submit_again(&mut client, held)?;
    if is_known(&mut client)? {
        return Ok(());
    }
    let what = "it did not accept the history of the mesh".to_owned();
    Err(ClientError::Useless { address: door.address, what, passing: true })
}
