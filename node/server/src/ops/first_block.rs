//! The first block of the mesh, which an operator authenticates for a new node.
//!
//! A new node knows only the mesh id. A former founder could show it an invented history with another first block, and
//! nothing in it would be wrong. The operator who admits the node therefore proves the right block with the secret in
//! the node's invite ([`keymesh_wire::invite`]), together with the restores that the mesh followed. The node then leaves
//! every other history, also after a restart.

use keymesh_mesh::replica::Input;
use keymesh_wire::api::{FirstBlock, Submitted};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::invite;

use super::Allowance;
use crate::node::Node;

impl Node {
    /// Lets a block be the first of the mesh if the proof was made with this node's invite. Returns the block if this
    /// node follows that history now; otherwise, the mesh's statements have to be submitted again.
    ///
    /// # Errors
    /// [`Code::NotAuthorised`], [`Code::Throttled`], [`Code::Unavailable`].
    pub(crate) async fn pin_first_block(
        &self,
        allowance: &Allowance,
        first: &FirstBlock,
    ) -> Result<Submitted, WireError> {
        self.spend(&allowance.statements, &self.shared.statements, 1)?;
        let (secret, block, restores) = (invite::invite_secret(&self.identity), first.block, first.restores.clone());
        if !invite::is_first_block_proof(&secret, self.mesh, block, &restores, &first.proof) {
            let what =
                "the proof of the mesh's first block was not made with this node's invite; use its newest invite";
            return Err(WireError::new(Code::NotAuthorised, what));
        }
        let submitted = self.input_with_reply(|reply| Input::PinFirstBlock { block, restores, reply }).await?;
        tracing::info!(%block, "an operator authenticated the first block of the mesh");
        Ok(submitted)
    }
}
