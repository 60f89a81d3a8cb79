//! The epoch whose share is repaired, and what binds messages and secrets to its repair.

use keymesh_custody::epochs::repair::Repair;
use keymesh_custody::{MemberIndex, Ristretto, RootPublic};
use keymesh_wire::body::EpochRef;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{MeshId, NodeId, RequestId, TenantId};
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;

use crate::custody::message::{RepairContent, RepairMessage};

/// The epoch whose share is repaired.
#[derive(Debug, Clone)]
pub(crate) struct RepairTarget {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub sharing: EpochRef,
    /// Its custodians, in the order of their shares.
    pub members: Vec<NodeId>,
    pub public: RootPublic<Ristretto>,
}

impl RepairTarget {
    pub(super) fn index_of(&self, node: &NodeId) -> Option<MemberIndex> {
        let place = self.members.iter().position(|member| member == node)?;
        MemberIndex::new(u8::try_from(place + 1).ok()?)
    }

    pub(super) fn node_of(&self, index: MemberIndex) -> Option<NodeId> {
        self.members.get(usize::from(index.get()) - 1).copied()
    }

    pub(super) fn threshold(&self) -> usize {
        self.public.threshold().t().into()
    }

    /// Prepares one attempt with these helpers. Returns None if they cannot help this member.
    pub(super) fn repair(&self, member: &NodeId, attempt: RequestId, helpers: &[NodeId]) -> Option<Repair<Ristretto>> {
        let EpochRef { root, committee, epoch } = self.sharing;
        let context =
            codec::encode(&("keymesh repair v1", self.mesh, self.tenant, root, committee, epoch, *member, attempt));
        let indexes: Vec<MemberIndex> = helpers.iter().map(|helper| self.index_of(helper)).collect::<Option<_>>()?;
        Repair::new(&self.public, self.index_of(member)?, &indexes, &context).ok()
    }

    pub(super) fn envelope(
        &self,
        member: NodeId,
        attempt: RequestId,
        content: RepairContent,
        identity: &Identity,
    ) -> Verified<RepairMessage> {
        let author = identity.principal();
        let (tenant, sharing) = (self.tenant, self.sharing);
        Verified::sign(RepairMessage { suite: Suite::V1, tenant, sharing, member, attempt, author, content }, identity)
    }
}

/// Returns the info that a secret of a repair is sealed with. The secret does not open in any other context.
fn info(what: &str, session: &[u8; 32], from: &NodeId, to: &NodeId) -> Vec<u8> {
    codec::encode(&(what, minicbor::bytes::ByteArray::from(*session), *from, *to))
}

pub(super) fn sigma_info(session: &[u8; 32], from: &NodeId, to: &NodeId) -> Vec<u8> {
    info("keymesh repair sigma v1", session, from, to)
}

pub(super) fn delta_info(session: &[u8; 32], from: &NodeId, to: &NodeId) -> Vec<u8> {
    info("keymesh repair delta v1", session, from, to)
}
