//! Agents store, replace and remove the copies of their volumes' headers.

use keymesh_wire::header_copy::{HeaderChange, SealedHeader, SignedHeaderChange, StoreHeaderCopy, volume_identity};
use keymesh_wire::ids::{BlobHash, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;

use super::{FollowUp, PendingRequest, Run};
use crate::node::EPOCH;

impl Run {
    pub(super) fn copy_header(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        if self.state(node, tenant).is_none_or(|state| state.level < Some(Level(4))) {
            return;
        }
        let Some(key) = self.asked_key(tenant, false) else { return };
        // One volume for each key, so that changes replace each other, also across a partition.
        let identity = volume_identity(&key, b"the volume's own key");
        let (volume, version) = (identity.principal(), VersionId::from_bytes([0; VersionId::LEN]));
        let content = SecretBytes::copy_of(b"header");
        let sealed = SealedHeader::seal((&key, &version), b"the released key", &volume, &content, &mut self.world.rng);
        let sealed = (self.place(4) > 0).then_some(sealed);
        let (agent, time) = (self.tenants[tenant].agents[0].id(), WallTime(EPOCH + self.world.at()));
        let change = HeaderChange { key, volume, agent, time, ciphertext: sealed.as_deref().map(BlobHash::of) };
        self.world
            .describe_act(|| format!("agent {agent:?} changes the copy of a header for {key:?} at n{}", node + 1));
        let signed = SignedHeaderChange::sign(change, &identity);
        let asked = StoreHeaderCopy { tenant: self.tenants[tenant].id, signed, ciphertext: sealed.unwrap_or_default() };
        let handle = self.world.copy_header(node, asked);
        self.wait(handle, PendingRequest::Said { kind: "copy-header", node, then: FollowUp::Nothing });
    }
}
