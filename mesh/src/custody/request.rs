//! The requests that custodians answer.

use keymesh_wire::api::HYBRID_KEY_HEADER;
use keymesh_wire::disks::DiskReport;
use keymesh_wire::envelope::{Signable, Verified};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::gateway::GatewayRequest;
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::request::{EnrolmentRequest, QuorumRequest};
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::sealing::recipient::request_id;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;
use minicbor::bytes::ByteVec;

use super::memory::CustodianMemory;
use super::message::{CountRequest, CustodyMessage, LeaseRequest, SeedRequest};
use super::{gateway, partial};
use crate::release::{Attestation, ReleaseRequest, ShownQuote};
use crate::state::TenantState;
use crate::state::authority::Rule;
use crate::view::View;

/// A request to a custodian. Signatures are valid. Hybrid one-time keys are not yet compared with their requests.
#[derive(Debug)]
pub enum CustodyRequest {
    /// A node requests a lease.
    Lease(Verified<LeaseRequest>, Option<HybridPublic>),
    /// An agent requests a blind release.
    Quorum(Verified<QuorumRequest>, Option<HybridPublic>, Option<ShownQuote>),
    /// A gateway uses a key for one of its clients.
    Gateway(Verified<GatewayRequest>, Option<HybridPublic>, Option<ShownQuote>),
    /// A custodian requests the seeds of its seat.
    Seeds(Verified<SeedRequest>),
    /// A node lets this custodian count an opening. Not signed, because only the answer to this node matters.
    Count(CountRequest),
    /// An agent enrols.
    Enrolment(Verified<EnrolmentRequest>),
    /// An agent adds a version to its own key.
    Version(Verified<VersionRequest>, Option<ShownQuote>),
    /// A machine of a fleet reports that it runs, or claims a key. True asks for a vote.
    Disk(Verified<DiskReport>, bool),
}

impl CustodyRequest {
    /// Opens the request in a message of the node `from`. Agents' requests may come from any node, the others only from
    /// the node that signed them.
    pub fn open(from: &NodeId, message: &CustodyMessage) -> Option<Self> {
        match message {
            CustodyMessage::LeaseAsk(envelope, key) => {
                let asked = verified(envelope).filter(|asked: &Verified<LeaseRequest>| asked.lessee == *from);
                Some(Self::Lease(asked?, key.clone()))
            }
            CustodyMessage::QuorumAsk(envelope, key, quote) => {
                let asked: Verified<QuorumRequest> = verified(envelope)?;
                let quote = ShownQuote::of(&asked, asked.tenant, quote.as_ref().map(|quote| quote.as_slice())).ok()?;
                Some(Self::Quorum(asked, key.clone(), quote))
            }
            CustodyMessage::GatewayAsk(envelope, key, quote) => {
                let asked: Verified<GatewayRequest> = verified(envelope)?;
                let quote = ShownQuote::of(&asked, asked.tenant, quote.as_ref().map(|quote| quote.as_slice())).ok()?;
                Some(Self::Gateway(asked, key.clone(), quote))
            }
            CustodyMessage::SeedAsk(envelope) => {
                verified(envelope).filter(|asked: &Verified<SeedRequest>| asked.custodian == *from).map(Self::Seeds)
            }
            CustodyMessage::CountAsk(request) => Some(Self::Count(request.clone())),
            CustodyMessage::EnrolAsk(envelope) => verified(envelope).map(Self::Enrolment),
            CustodyMessage::VersionAsk(envelope, quote) => {
                let asked: Verified<VersionRequest> = verified(envelope)?;
                let quote = ShownQuote::of(&asked, asked.tenant, quote.as_ref().map(|quote| quote.as_slice())).ok()?;
                Some(Self::Version(asked, quote))
            }
            CustodyMessage::DiskAsk(envelope, may_vote) => Some(Self::Disk(verified(envelope)?, *may_vote)),
            CustodyMessage::Hello(_)
            | CustodyMessage::Ceremony(_)
            | CustodyMessage::Answer(_)
            | CustodyMessage::TipsAsk(..)
            | CustodyMessage::Tips(..)
            | CustodyMessage::Repair(_)
            | CustodyMessage::SecretsAsk(..)
            | CustodyMessage::Secrets(..)
            | CustodyMessage::Copies(_)
            | CustodyMessage::Kept(_)
            | CustodyMessage::ReceiptSeen(_) => None,
        }
    }

    /// Returns the request for a key that this is, with what the node remembers of it, after verifying its quote. Only these
    /// can need approvals.
    pub fn as_release(&self, memory: &CustodianMemory, view: &View, now: WallTime) -> Option<ReleaseRequest> {
        let (mut release, issued, quote) = match self {
            Self::Quorum(request, _, quote) => (
                partial::as_release(request, memory.history(VerifiedReceipt::of(request).as_ref())),
                request.issued,
                quote,
            ),
            Self::Gateway(request, _, quote) => {
                (gateway::as_release(request, memory.history(None)), request.issued, quote)
            }
            Self::Lease(..)
            | Self::Seeds(_)
            | Self::Count(_)
            | Self::Enrolment(_)
            | Self::Version(..)
            | Self::Disk(..) => return None,
        };
        release.remembered.quote = Attestation::of(quote.clone(), issued, view, now);
        Some(release)
    }

    /// Returns the request's id, which the response repeats.
    pub fn id(&self) -> RequestId {
        match self {
            Self::Lease(request, _) => request.request,
            Self::Quorum(request, ..) => request.request,
            Self::Gateway(request, ..) => request.request,
            Self::Seeds(request) => request.request,
            Self::Count(request) => request.request,
            Self::Enrolment(request) => request.request,
            Self::Version(request, _) => request.request,
            Self::Disk(report, _) => report.request,
        }
    }
}

/// Returns the hybrid one-time key with which a node forwards the request of an agent or gateway that has this suite and
/// id. There is none while the tenant can have nodes of earlier versions, which could not read the message.
///
/// # Errors
/// [`Code::Malformed`] if the request needs another key than `given`.
pub fn key_to_forward(
    tenant: &TenantState,
    (suite, request): (Suite, RequestId),
    given: Option<HybridPublic>,
) -> Result<Option<HybridPublic>, WireError> {
    let key = given.filter(|key| request_id(key) == request);
    if suite >= Suite::HYBRID && key.is_none() {
        let what = format!(
            "the request has suite {}; send the key from which its id is derived in the header {HYBRID_KEY_HEADER}",
            suite.0
        );
        return Err(WireError::new(Code::Malformed, what));
    }
    Ok(key.filter(|_| tenant.has(Rule::HYBRID_ANSWERS)))
}

/// Returns the quote with which a node forwards a request. There is none while the tenant can have nodes of earlier
/// versions, which could not read the message. Such a tenant has no confidential machines.
pub fn quote_to_forward(tenant: &TenantState, given: Option<Vec<u8>>) -> Option<ByteVec> {
    given.filter(|_| tenant.has(Rule::QUOTES_ARE_FORWARDED)).map(ByteVec::from)
}

fn verified<T: Signable>(envelope: &[u8]) -> Option<Verified<T>> {
    Verified::from_bytes(envelope).ok()
}
