//! Enrolments and own keys: forwards an agent's request to the custodians and waits until they have cast enough votes.
//!
//! [`keymesh_mesh::custody::collect`] decides whom to query, and when the agent gets its response.

use std::sync::Arc;

use keymesh_entries::sealing_keys::sealing_keys;
use keymesh_mesh::custody::answering::enrol;
use keymesh_mesh::custody::collect::{AddingVersion, Enrolling, Goal, Next, VoteCollector};
use keymesh_mesh::custody::enrolment::check_evidence;
use keymesh_mesh::custody::message::{CustodyMessage, Verdict};
use keymesh_mesh::release::ShownQuote;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::api::{CheckEvidence, Enrolled, EvidenceAccepted};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::fleet::{AddOwnVersion, OwnVersionAdded, SealingKeys, VersionRequest};
use keymesh_wire::ids::RequestId;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use tokio::time::Instant;

use super::{Allowance, Caller, Node, served};
use crate::gather::ResponseCollector;
use crate::{clock, custodian};

impl Node {
    /// Verifies evidence on this node's replica, and records nothing. It counts towards the limits of enrolments.
    ///
    /// # Errors
    /// [`Code::EvidenceInvalid`], [`Code::NotServedHere`], [`Code::Throttled`].
    pub fn check_evidence(
        &self,
        request: &CheckEvidence,
        allowance: &Allowance,
    ) -> Result<EvidenceAccepted, WireError> {
        let view = self.view();
        let tenant = served(&view, &request.tenant)?;
        self.spend(&allowance.enrolments, &self.shared.enrolments, 1)?;
        check_evidence(tenant, request, view.clock_tolerance, clock::now().wall)
    }

    /// Binds an instance to its agent's key.
    ///
    /// # Errors
    /// The refusal of most custodians: [`Code::EvidenceInvalid`], [`Code::TicketInvalid`], [`Code::AlreadyBound`],
    /// [`Code::ClockDifference`], [`WireError::refused`]; [`Code::QuorumUnavailable`] if too few can answer;
    /// [`Code::Malformed`], [`Code::NotServedHere`], [`Code::Throttled`].
    pub async fn enrol(self: &Arc<Self>, envelope: Vec<u8>, allowance: &Allowance) -> Result<Enrolled, WireError> {
        let request = Verified::<EnrolmentRequest>::from_bytes(&envelope)
            .map_err(|error| WireError::new(Code::Malformed, format!("the enrolment: {error}")))?;
        let view = self.view();
        let tenant = served(&view, &request.tenant)?;
        self.spend(&allowance.enrolments, &self.shared.enrolments, 1)?;
        self.observe_life(request.tenant, &request.agent, None).await;
        if request.fleet.is_some() && !tenant.tenant().has(Rule::KEYS_HAVE_OWNERS) {
            return Err(WireError::because(Code::Refused, Reason::NoFleet));
        }
        let collector = VoteCollector::start(tenant.tenant(), self.me, Enrolling::of(&request))?;
        let own = async {
            custodian::respond(self, enrol(&self.custodian.memory, &self.view(), &request, clock::now())).await
        };
        self.collect_votes(collector, request.request, CustodyMessage::EnrolAsk(envelope), own).await
    }

    /// Returns the public keys for the caller's own keys. It counts towards the limits of renewals.
    ///
    /// # Errors
    /// Those of [`sealing_keys`]; [`Code::Throttled`].
    pub(crate) fn sealing_keys(&self, caller: &Caller, allowance: &Allowance) -> Result<SealingKeys, WireError> {
        self.spend(&allowance.renewals, &self.shared.renewals, 1)?;
        sealing_keys(&self.view(), caller)
    }

    /// Adds a version that a machine generated to its own key. It counts towards the limits of enrolments.
    ///
    /// # Errors
    /// Like [`Node::enrol`].
    pub(crate) async fn add_own_version(
        self: &Arc<Self>,
        asked: AddOwnVersion,
        allowance: &Allowance,
    ) -> Result<OwnVersionAdded, WireError> {
        let request = Verified::<VersionRequest>::from_bytes(&asked.request)
            .map_err(|error| WireError::new(Code::Malformed, format!("the request: {error}")))?;
        let quote = ShownQuote::of(&request, request.tenant, asked.quote.as_deref())?;
        let view = self.view();
        let tenant = served(&view, &request.tenant)?.tenant();
        self.spare_versions(tenant, request.root)?;
        self.spend(&allowance.enrolments, &self.shared.enrolments, 1)?;
        if !tenant.has(Rule::KEYS_HAVE_OWNERS) {
            return Err(WireError::because(Code::Refused, Reason::NoOwnKeys));
        }
        let collector = VoteCollector::start(tenant, self.me, AddingVersion::of(&request))?;
        let message = CustodyMessage::VersionAsk(asked.request.into(), asked.quote.map(Into::into));
        self.collect_votes(collector, request.request, message, custodian::vote_for_version(self, &request, quote))
            .await
    }

    /// Sends `message` to the other custodians, and runs `own` if this node is one.
    async fn collect_votes<G: Goal>(
        self: &Arc<Self>,
        mut collector: VoteCollector<G>,
        request: RequestId,
        message: CustodyMessage,
        own: impl Future<Output = Vec<Verdict>>,
    ) -> Result<G::Answer, WireError> {
        let started = Instant::now();
        let mut published = self.published();
        let mut responses = ResponseCollector::start(self, request);
        tokio::pin!(own);
        loop {
            match collector.next(&self.view(), started.elapsed()) {
                Next::Query(custodians) => collector.unreachable(&responses.ask(&custodians, &message)),
                Next::Wait(until) => tokio::select! {
                    verdicts = &mut own, if collector.needs_own_vote() => {
                        verdicts.into_iter().for_each(|verdict| collector.receive_own(verdict));
                    }
                    (from, verdict) = responses.next() => collector.receive(from, verdict),
                    // This fails only if the node, which owns the sender, has been dropped.
                    _ = published.changed() => {}
                    () = tokio::time::sleep_until(started + until) => {}
                },
                Next::Done(answer) => return answer,
            }
        }
    }
}
