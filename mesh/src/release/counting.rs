//! What custodians counted for approvals that permit a limited number of openings.

use keymesh_wire::ids::{BlobHash, RequestId, StatementId};

/// The approvals for which custodians counted an opening, and those that other openings have used up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CountedApprovals {
    pub counted: Vec<StatementId>,
    pub used_up: Vec<StatementId>,
}

/// Returns the id of an opening: the link of the agent's receipt, or the hash of the request's id if there is none.
pub(crate) fn opening_id(request: RequestId, receipt: Option<BlobHash>) -> BlobHash {
    receipt.unwrap_or_else(|| BlobHash::of(request.as_bytes()))
}
