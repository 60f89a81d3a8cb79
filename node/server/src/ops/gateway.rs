//! Requests of gateways, which use keys for clients that speak other products' protocols.
//!
//! They are served like blind releases ([`super::quorum`]): this node evaluates the request first, so that one without a
//! registered client costs the custodians nothing. The custodians seal their answers to the gateway's one-time key.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keymesh_mesh::custody::answering::Decided;
use keymesh_mesh::custody::collect::{Intake, PartialCollector, intake};
use keymesh_mesh::custody::gateway::{as_release, is_for_client};
use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::custody::request::{key_to_forward, quote_to_forward};
use keymesh_mesh::release::{Attestation, ShownQuote, Source};
use keymesh_wire::api::QuorumReleased;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::gateway::{GatewayRequest, GatewayUse};
use keymesh_wire::ids::NodeId;
use keymesh_wire::reason::Reason;
use keymesh_wire::sealing::hybrid::HybridPublic;

use super::quorum::open_request;
use super::{Allowance, Caller, Node, REFUSED_BY_CUSTODIANS, served};
use crate::clock;

impl Node {
    /// Forwards a gateway's request to the custodians and returns their answers. The gateway can exclude custodians with
    /// `without`.
    ///
    /// `caller` is that of the session, if there is one. The request must then be the caller's own.
    ///
    /// # Errors
    /// [`WireError::refused`]; [`Code::Throttled`] if the client has used up its hourly limit;
    /// [`Code::QuorumUnavailable`], [`Code::ClockDifference`], [`Code::Stale`], [`Code::Malformed`],
    /// [`Code::SessionInvalid`], [`Code::NotServedHere`], [`Code::Unavailable`].
    pub(crate) async fn use_for_client(
        self: &Arc<Self>,
        asked: GatewayUse,
        hybrid: Option<HybridPublic>,
        caller: Option<&Caller>,
        allowance: &Allowance,
    ) -> Result<QuorumReleased, WireError> {
        self.ensure_releasing().await?;
        let GatewayUse { request: envelope, ref without, quote } = asked;
        let request = open_request::<GatewayRequest>(&envelope, without, caller, |request| request.tenant)?;
        let view = self.view();
        let tenant = served(&view, &request.tenant)?.tenant();
        let hybrid = key_to_forward(tenant, (request.suite, request.request), hybrid)?;
        let memory = &self.custodian.memory;
        let mut asked = as_release(&request, memory.history(None));
        let shown = ShownQuote::of(&request, request.tenant, quote.as_deref())?;
        asked.remembered.quote = Attestation::of(shown, request.issued, &view, clock::wall());
        self.count_opening(&view, &mut asked, Source::Custodians).await?;
        let decided =
            Decided::gateway(memory, &view, &request, hybrid.as_ref(), asked.remembered.clone(), clock::now());
        let mut record = decided.record().clone();
        let own = match intake(decided.refusal(), &record, &self.me, without) {
            Intake::Collect { contributes: true } => Some(decided),
            // The custodians may all be down, but the request still shows what the machine needs.
            Intake::Collect { contributes: false } => {
                self.observe_use(&record).await;
                None
            }
            Intake::Fail(error) => {
                self.observe_wrong_clock(&record, allowance).await;
                return Err(error);
            }
            Intake::Refuse => {
                self.observe_use(&record).await;
                self.may_refuse(allowance)?;
                let refusal = if is_for_client(&view, &request, clock::now()) {
                    self.refusal_of(&view, &asked, &mut record)
                } else {
                    WireError::refused()
                };
                self.audit.record(&record).await?;
                self.metrics.gateway_refusals.fetch_add(1, Ordering::Relaxed);
                return Err(refusal);
            }
        };
        let distance = |custodian: &NodeId| self.distance_to(custodian);
        let mut collector = PartialCollector::for_gateway(&view, &request, record.version, without, distance)?;
        let message = CustodyMessage::GatewayAsk(envelope, hybrid, quote_to_forward(tenant, quote));
        let answered = self.gather(request.request, &message, &mut collector, own).await;
        let error = match answered {
            Ok(answer) => {
                self.metrics.gateway_requests.fetch_add(1, Ordering::Relaxed);
                return Ok(answer);
            }
            Err(error) => error,
        };
        let (reason, text) = match error.code {
            Code::Refused => (Reason::RefusedByCustodians, REFUSED_BY_CUSTODIANS),
            Code::Throttled => (Reason::HourlyLimit, "the client has used up its hourly limit at the custodians"),
            _ => return Err(error),
        };
        self.may_refuse(allowance)?;
        record.refuse(reason, text);
        self.audit.record(&record).await?;
        self.metrics.gateway_refusals.fetch_add(1, Ordering::Relaxed);
        Err(error)
    }
}
