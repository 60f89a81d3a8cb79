//! Blind releases: custodians seal their partials to the agent's one-time key, so this node never sees the key.
//!
//! This node first evaluates the request on its own view and refuses what it would not release itself. An unknown key,
//! a forbidden key and an unknown agent therefore cost the same and look the same. Then it collects partials from the
//! custodians ([`keymesh_mesh::custody::collect`]). Only the agent can verify them. If some are invalid, it repeats the
//! request without their custodians.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use keymesh_mesh::custody::answering::Decided;
use keymesh_mesh::custody::collect::{Intake, Next, PartialCollector, intake};
use keymesh_mesh::custody::message::{CustodyMessage, RefusalCode};
use keymesh_mesh::custody::partial::as_release;
use keymesh_mesh::custody::request::{key_to_forward, quote_to_forward};
use keymesh_mesh::release::{Attestation, ShownQuote, Source};
use keymesh_wire::api::{QuorumRelease, QuorumReleased};
use keymesh_wire::envelope::{Signable, Verified};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, RequestId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::sealing::hybrid::HybridPublic;
use tokio::time::Instant;

use super::{Allowance, Caller, Node, REFUSED_BY_CUSTODIANS, served};
use crate::gather::ResponseCollector;
use crate::node::required_backup::BackupWait;
use crate::{clock, custodian};

/// Maximum number of custodians that an agent may exclude: as many as a root has.
const MAX_WITHOUT: usize = limits::COMMITTEE * limits::COMMITTEES;

/// Opens an agent's request to the custodians, which excludes those in `without`. It must belong to the caller's
/// session, if there is one.
///
/// # Errors
/// [`Code::Malformed`], [`Code::SessionInvalid`].
pub(super) fn open_request<T: Signable>(
    envelope: &[u8],
    without: &[NodeId],
    caller: Option<&Caller>,
    tenant: fn(&T) -> TenantId,
) -> Result<Verified<T>, WireError> {
    let malformed = |what: String| WireError::new(Code::Malformed, what);
    if without.len() > MAX_WITHOUT {
        return Err(malformed(format!("at most {MAX_WITHOUT} custodians can be excluded, not {}", without.len())));
    }
    let opened = Verified::<T>::from_bytes(envelope);
    let request = opened.map_err(|error| malformed(format!("the signed request: {error}")))?;
    if caller.is_some_and(|caller| caller.principal != request.signer() || caller.tenant != tenant(&request)) {
        return Err(WireError::new(Code::SessionInvalid, "the request does not belong to this session"));
    }
    Ok(request)
}

impl Node {
    /// Forwards an agent's quorum request to the custodians and returns their partials. The agent can exclude
    /// custodians with `without`.
    ///
    /// `caller` is that of the session, if there is one. The request must then be the caller's own.
    ///
    /// # Errors
    /// [`WireError::refused`], [`Code::QuorumUnavailable`], [`Code::ClockDifference`], [`Code::Stale`],
    /// [`Code::Malformed`], [`Code::SessionInvalid`], [`Code::NotServedHere`], [`Code::Throttled`],
    /// [`Code::Unavailable`].
    pub(crate) async fn quorum_release(
        self: &Arc<Self>,
        asked: QuorumRelease,
        hybrid: Option<HybridPublic>,
        caller: Option<&Caller>,
        allowance: &Allowance,
    ) -> Result<QuorumReleased, WireError> {
        let started = Instant::now();
        self.ensure_releasing().await?;
        let QuorumRelease { request: envelope, ref without, quote } = asked;
        let request = open_request::<QuorumRequest>(&envelope, without, caller, |request| request.tenant)?;
        self.wait_for_votes(request.tenant, request.agent).await;
        let view = self.view();
        let tenant = served(&view, &request.tenant)?.tenant();
        let hybrid = key_to_forward(tenant, (request.suite, request.request), hybrid)?;
        let remembered = self.custodian.memory.history(VerifiedReceipt::of(&request).as_ref());
        let mut asked = as_release(&request, remembered);
        let shown = ShownQuote::of(&request, request.tenant, quote.as_deref())?;
        asked.remembered.quote = Attestation::of(shown, request.issued, &view, clock::wall());
        let new = request.receipt.new_use();
        self.spare_approvals(&view, (&asked, new), Source::Custodians)?;
        self.count_opening(&view, &mut asked, Source::Custodians).await?;
        let decided = custodian::decide_quorum(self, &view, &request, hybrid.as_ref(), asked.remembered.clone());
        let mut record = decided.record().clone();
        let is_approved = record.approvals.is_some();
        let is_not_ready = decided.refusal() == Some(RefusalCode::NotReady);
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
                let refusal = self.refusal_for_agent(&view, &asked, &mut record);
                self.audit.record(&record).await?;
                self.metrics.refusals.fetch_add(1, Ordering::Relaxed);
                return Err(refusal);
            }
        };
        let distance = |custodian: &NodeId| self.distance_to(custodian);
        let mut collector = PartialCollector::start(&view, &request, record.version, without, distance)?;
        let message = CustodyMessage::QuorumAsk(envelope, hybrid, quote_to_forward(tenant, quote));
        let answered = self.gather(request.request, &message, &mut collector, own).await;
        if let Err(error) = &answered
            && error.code == Code::Refused
        {
            record.refuse(Reason::RefusedByCustodians, REFUSED_BY_CUSTODIANS);
            self.audit.record(&record).await?;
            self.metrics.refusals.fetch_add(1, Ordering::Relaxed);
        }
        let lacks_quorum = answered.as_ref().is_err_and(|error| error.code == Code::QuorumUnavailable);
        let may_wait = tenant.awaits_backup_for(new, clock::wall());
        if lacks_quorum && may_wait && collector.only_lacks_ready_custodians(is_not_ready.then_some(self.me)) {
            return Err(self.awaited_backup(&view, &record, new).unwrap_or(BackupWait::Pending).into());
        }
        // An agent that excludes custodians could cause the failure itself.
        if lacks_quorum && without.is_empty() {
            self.note_missed_quorum(request.tenant);
        }
        let answer = answered?;
        self.health.missed_quorums.forget(&request.tenant);
        self.waiting.released((request.tenant, request.agent, request.key), is_approved, clock::now());
        if let Some(shown) = VerifiedReceipt::of(&request) {
            self.announce_receipt(&shown);
        }
        self.metrics.quorum_releases.fetch_add(1, Ordering::Relaxed);
        self.metrics.times.release.observe(started.elapsed().as_secs_f64());
        Ok(answer)
    }

    /// Remembers that a release got too few partials. A node that reports its own fault would otherwise blame the custodians,
    /// even after its repair.
    fn note_missed_quorum(&self, tenant: TenantId) {
        match self.not_serving_reason() {
            Some(_) => self.health.missed_quorums.forget(&tenant),
            None => self.health.missed_quorums.note(tenant, clock::now().boot),
        }
    }

    /// Returns the distance that ranks a custodian, if it is known.
    pub(super) fn distance_to(&self, custodian: &NodeId) -> Option<Duration> {
        let round_trip = self.transport.round_trip(custodian);
        self.responses.recent().distance(custodian, round_trip)
    }

    /// Collects partials, including this node's `own` if it has decided to contribute. `message` forwards the request.
    pub(super) async fn gather(
        self: &Arc<Self>,
        request: RequestId,
        message: &CustodyMessage,
        collector: &mut PartialCollector,
        own: Option<Decided>,
    ) -> Result<QuorumReleased, WireError> {
        let started = Instant::now();
        let is_busy = self.responses.is_busy();
        collector.adapt(&mut self.responses.recent(), is_busy, clock::now().boot);
        let mut responses = ResponseCollector::start(self, request);
        let mut contributes = own.is_some();
        if contributes {
            collector.expect_own_contribution();
        }
        // A separate task, which continues if others are faster or the agent disconnects. The record that it writes has
        // to be remembered, because a repeated request would otherwise be recorded again.
        let own = own.map(|decided| {
            let node = self.clone();
            tokio::spawn(async move { custodian::respond(&node, decided.begin(clock::wall())).await })
        });
        let own = async {
            match own {
                Some(contributing) => contributing.await.unwrap_or_default(),
                None => Vec::new(),
            }
        };
        tokio::pin!(own);
        loop {
            match collector.next(started.elapsed()) {
                Next::Query(custodians) => collector.unreachable(&responses.ask(&custodians, message)),
                Next::Wait(until) => tokio::select! {
                    verdicts = &mut own, if contributes => {
                        contributes = false;
                        collector.receive_own(verdicts);
                    }
                    (from, verdict) = responses.next() => collector.receive(from, verdict),
                    () = tokio::time::sleep_until(started + until) => {}
                },
                Next::Done(answer) => {
                    let took = answer.is_ok().then(|| started.elapsed());
                    collector.report_to(&mut self.responses.recent(), took, clock::now().boot);
                    return answer;
                }
            }
        }
    }
}
