//! The statements with which a node proves to clients who belongs to the mesh.

use keymesh_mesh::replica::Replica;
use keymesh_wire::api::Membership;
use keymesh_wire::ids::{MeshId, StatementId};
use keymesh_wire::membership::{self, HistoryQuery, MemberHistory};

/// The members of the mesh, and how they changed, as the mesh's voters confirmed it.
#[derive(Debug, Default)]
pub struct MemberProof {
    statements: Vec<Vec<u8>>,
    history: MemberHistory,
}

impl MemberProof {
    /// Selects the proof from all `statements` of the mesh's document in a replica.
    pub fn of(replica: &Replica, mesh: MeshId, statements: &[Vec<u8>]) -> Self {
        let document = replica.document(&mesh.into());
        let is_valid = |id: &StatementId| document.is_some_and(|document| !document.is_invalid(id));
        let statements = membership::required_from_own_store(mesh, statements, is_valid);
        Self { history: replica.member_history(&statements), statements }
    }

    /// Returns the response without addresses.
    pub fn membership(&self, query: impl Into<HistoryQuery>) -> Membership {
        let query = query.into();
        let mut membership = Membership { statements: self.statements.clone(), ..Membership::default() };
        self.history.answer(&mut membership, query);
        membership
    }
}
