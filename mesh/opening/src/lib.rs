//! Opens the answers of custodians, for lessees, agents, gateways and custodians that need seeds.
//!
//! Custodians seal their answers to a one-time key of the recipient. The recipient computes from its own request what an
//! answer must be bound to ([`Request`]), so one for another request, capsule or recipient cannot be opened. If an answer
//! is invalid, the recipient names its custodian and continues with the others.
//!
//! [`Target`] opens the capsule of a lease or a blind release. There, custodians sign their partials, so an invalid one is
//! a proof against them. [`Reply`] combines the answers to a gateway's request, which can have many items.
//!
//! [`Authors`] is the other side: it seals what these open.

mod authors;
mod items;
mod mask_values;
mod reply;
mod tang;
mod target;

use keymesh_wire::api::SealedPartial;
use keymesh_wire::ids::{BlobHash, NodeId, RequestId, RootId, TenantId};
use keymesh_wire::label::{PartialBinding, PartialPurpose};
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;

pub use authors::{Authors, Recipient, Sealed, SealingError};
pub use items::ItemAnswers;
pub use mask_values::WithValues;
pub use reply::{Reply, Unusable};
pub use tang::Point;
pub use target::{Fault, Invalid, Part, SignedPartial, Target};

/// A request to custodians, as their answers are bound to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub purpose: PartialPurpose,
    pub tenant: TenantId,
    pub request: RequestId,
    /// The hash of the capsule to open. For other work, a hash that identifies it.
    pub subject: BlobHash,
    /// The one-time key of the recipient.
    pub recipient: [u8; 32],
    pub root: RootId,
}

/// A custodian's sealed answer. The forwarding node names its origin, so only opening it proves the origin.
#[derive(Debug, Clone, Copy)]
pub struct SealedAnswer<'a> {
    pub custodian: NodeId,
    /// The index of the committee. Hardware terms follow the committees.
    pub committee: u8,
    pub epoch: u32,
    pub expires: WallTime,
    pub sealed: &'a [u8],
}

impl<'a> From<&'a SealedPartial> for SealedAnswer<'a> {
    fn from(partial: &'a SealedPartial) -> Self {
        let SealedPartial { custodian, committee, epoch, expires, sealed, .. } = partial;
        Self { custodian: *custodian, committee: *committee, epoch: *epoch, expires: *expires, sealed }
    }
}

impl Request {
    /// Returns what an answer must be bound to.
    pub fn binding(&self, answer: &SealedAnswer<'_>) -> PartialBinding {
        PartialBinding {
            suite: Suite::V1,
            purpose: self.purpose,
            tenant: self.tenant,
            request: self.request,
            capsule: self.subject,
            recipient: self.recipient,
            root: self.root,
            committee: answer.committee,
            epoch: answer.epoch,
            custodian: answer.custodian,
            expires: answer.expires,
        }
    }
}
