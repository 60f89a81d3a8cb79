//! A custodian's values for the mask of a capsule.
//!
//! They are bound to the context of a capsule that the custodian has verified, so an answer opens one key and not its
//! envelope. They leave only under a hybrid key, because a recording would otherwise reveal them later.

use std::sync::Arc;

use keymesh_custody::mask::{Envelope, MaskContext, SetValues};
use keymesh_wire::body::EnvelopeRef;
use keymesh_wire::ids::{BlobHash, NodeId, RootId};
use keymesh_wire::reason::Reason;
use keymesh_wire::sealing::recipient::RecipientKey;
use keymesh_wire::secret::wipe_stack_after;

use super::message::{Refusal, RefusalCode};
use super::partial::{refusal, refused};
use crate::view::{EnvelopeOpener, TenantView};

/// The mask of a verified capsule.
#[derive(Debug, Clone, Copy)]
pub(super) struct MaskRequest {
    context: MaskContext,
    envelope: BlobHash,
}

/// The values that a custodian has decided to give.
#[derive(Debug)]
pub(super) struct MaskGrant {
    mask: MaskRequest,
    envelope: Arc<[u8]>,
    sets: u64,
    secrets: Vec<Arc<EnvelopeOpener>>,
    /// For each committee, the first epoch whose members have secrets of the edition.
    pub(super) epochs: Vec<u32>,
}

impl MaskRequest {
    pub(super) fn of(context: Option<MaskContext>, envelope: Option<EnvelopeRef>) -> Option<Self> {
        Some(Self { context: context?, envelope: envelope?.hash })
    }

    /// Prepares the values of the sets of `custodian`. That is `None` for a node that only has a hardware token, even if it
    /// once had secrets.
    pub(super) fn grant(
        self,
        tenant: &TenantView,
        root: &RootId,
        custodian: Option<&NodeId>,
        recipient: &RecipientKey,
    ) -> Result<MaskGrant, Refusal> {
        if !matches!(recipient, RecipientKey::Hybrid(_)) {
            let what =
                "the key is protected against quantum computers, and the requester is too old for that; update it";
            return Err(refused(Reason::RequesterTooOld, what));
        }
        let not_ready = |what: &str| refusal(RefusalCode::NotReady, what);
        let bytes = tenant.blobs.get(&self.envelope).ok_or_else(|| not_ready("the envelope has not arrived yet"))?;
        let envelope = Envelope::from_bytes(&bytes)
            .ok_or_else(|| refused(Reason::InvalidCiphertext, "the envelope is malformed"))?;
        let edition = tenant.tenant().masks.edition(root, envelope.keys());
        let edition = edition.ok_or_else(|| not_ready("the envelope is for unknown set secrets"))?;
        if envelope.sets() != edition.sets().count_ones() as usize {
            return Err(refused(Reason::InvalidCiphertext, "the envelope lacks sets, or has too many"));
        }
        let secrets = edition.dealers.iter().filter_map(|dealer| tenant.set_secrets.get(&dealer.offer?));
        let secrets: Vec<Arc<EnvelopeOpener>> = secrets.cloned().collect();
        let sets = custodian.map_or(0, |me| edition.sets_of(me));
        if secrets.iter().fold(sets, |missing, held| missing & !held.sets()) != 0 {
            return Err(not_ready("this custodian lacks set secrets, and is requesting them"));
        }
        Ok(MaskGrant { mask: self, envelope: bytes.clone(), sets, secrets, epochs: edition.epochs.clone() })
    }
}

impl MaskGrant {
    pub(super) fn values(&self) -> Result<SetValues, Refusal> {
        let MaskRequest { context, envelope } = &self.mask;
        let value = |set: u8| {
            let secret =
                self.secrets.iter().find_map(|held| held.open(envelope, set, || Some(self.envelope.clone())))?;
            Some(context.value(&secret))
        };
        wipe_stack_after(|| SetValues::collect(self.sets, value))
            .ok_or_else(|| refusal(RefusalCode::NotReady, "the envelope cannot be opened"))
    }
}
