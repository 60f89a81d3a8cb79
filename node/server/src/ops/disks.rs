//! Succession: forwards the reports of fleets' machines to the custodians, and lists the machines that wait for a disk.
//!
//! [`keymesh_mesh::custody::succession`] decides what each report means.

use std::sync::Arc;
use std::time::Duration;

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::custody::succession::{self, ReportTally, member};
use keymesh_mesh::custody::voting::Vote;
use keymesh_mesh::release::{Attestation, ShownQuote};
use keymesh_mesh::replica::Input;
use keymesh_mesh::state::TenantState;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::disks::{Content, DiskAnswer, DiskReport, DiskRequests, PredecessorQuery, SendReport};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{DocumentId, KeyId, PrincipalId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::BootTime;
use tokio::time::Instant;

use super::{Allowance, Caller, Node, Reader};
use crate::gather::ResponseCollector;
use crate::{clock, custodian};

/// Time for which a node waits for the custodians' answers to a report.
const TIMEOUT: Duration = Duration::from_millis(1500);

impl Node {
    /// Handles a machine's report. A member's report and an enrolled machine's notice count as renewals, others as enrolments.
    ///
    /// # Errors
    /// [`Code::QuorumUnavailable`] if too few custodians have heard of a machine that could lose its keys, so that it tries
    /// another node; [`WireError::refused`] for strangers; and the errors of invalid or too many requests.
    pub(crate) async fn report_disks(
        self: &Arc<Self>,
        sent: SendReport,
        allowance: &Allowance,
    ) -> Result<DiskAnswer, WireError> {
        let report = Verified::<DiskReport>::from_bytes(&sent.report)
            .map_err(|error| WireError::new(Code::Malformed, format!("the report: {error}")))?;
        let view = self.view();
        let state = match succession::tenant_of(&view, &report, clock::now()) {
            Ok(state) => state,
            Err(error) => {
                self.observe_life(report.tenant, &report.agent, report.claim().map(|claim| claim.key)).await;
                return Err(error);
            }
        };
        if member(state, &report.agent).is_some() {
            // A throttled machine runs, too.
            self.custodian.memory.lock().sightings.note_contact(report.tenant, report.agent, clock::now());
            self.spend(&allowance.renewals, &self.shared.renewals, 1)?;
        } else if succession::format_notice(state, &report).is_some() {
            self.spend(&allowance.renewals, &self.shared.renewals, 1)?;
        } else {
            self.spend(&allowance.enrolments, &self.shared.enrolments, 1)?;
            report.claim().ok_or_else(WireError::refused)?;
        }
        self.ensure_serving()?;
        let answer = succession::answer(state, &report, None);
        match &report.content {
            Content::Presence(_) => {
                let is_enough = |tally: &ReportTally| answer.inherits_after.is_none() || tally.is_heard();
                if !is_enough(&self.forward(state, &report, false, is_enough).await) {
                    let what = "too few custodians have heard that this machine runs; try another node";
                    return Err(WireError::new(Code::QuorumUnavailable, what));
                }
                Ok(answer)
            }
            Content::Mark(signed) => {
                let shown = ShownQuote::of(&report, report.tenant, sent.quote.as_deref())?;
                let shown = Attestation::of(shown, report.issued, &view, clock::wall());
                if let Some(record) = succession::refusal_of_mark(&view, &report, &shown, clock::wall()) {
                    self.may_refuse(allowance)?;
                    self.audit.record(&record).await?;
                    return Err(WireError::refused());
                }
                let (tenant, vote) = (report.tenant, Vote::Mark(signed.clone()));
                self.input_with_reply(|reply| Input::Vote { tenant, vote, reply }).await.map(|_| answer)
            }
            Content::Claim(_) => {
                let tally = self.forward(state, &report, false, ReportTally::is_ready).await;
                if tally.is_ready() {
                    self.forward(state, &report, true, ReportTally::is_ready).await;
                }
                Ok(succession::answer(state, &report, tally.awaited()))
            }
        }
    }

    /// Sends a report to all custodians, and collects their answers until they are enough.
    async fn forward(
        self: &Arc<Self>,
        state: &TenantState,
        report: &Verified<DiskReport>,
        may_vote: bool,
        is_enough: impl Fn(&ReportTally) -> bool,
    ) -> ReportTally {
        let (mut tally, until) = (ReportTally::new(state), Instant::now() + TIMEOUT);
        let mut responses = ResponseCollector::start(self, report.request);
        let message = CustodyMessage::DiskAsk(report.bytes().to_vec().into(), may_vote);
        let others = tally.pending.iter().copied().filter(|custodian| *custodian != self.me).collect();
        tally.pending = &tally.pending - &responses.ask(&others, &message);
        if tally.pending.contains(&self.me) {
            custodian::serve(self, self.me, message);
        }
        while !is_enough(&tally) && !tally.pending.is_empty() {
            let Ok((from, verdict)) = tokio::time::timeout_at(until, responses.next()).await else { break };
            tally.receive(from, &verdict);
        }
        tally
    }

    /// Returns the machines that wait at this node for a decision about a disk.
    ///
    /// # Errors
    /// Unless the caller may read the whole tenant.
    pub(crate) async fn disk_requests(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: PredecessorQuery,
    ) -> Result<DiskRequests, WireError> {
        let view = self.view();
        let reader = Reader::new(&view, caller, document.into())?;
        reader.ensure_document()?;
        let mut requests = self.custodian.memory.lock().sightings.requests(reader.state(), clock::now().boot);
        let key = query.key.and_then(|key| reader.state().keys.get(&key));
        requests.was_lent = key.and_then(|key| key.tenure.as_ref()).is_some_and(|tenure| !tenure.loans.is_empty());
        if let Some(instance) = query.predecessor {
            let tenant = reader.tenant.clone();
            requests.successors = self.search(move || tenant.tenant().successors_of(&instance)).await?;
        }
        Ok(requests)
    }

    /// Returns the number of machines and keys of all tenants that wait for a decision about a disk.
    pub(crate) fn waiting_disks(&self, now: BootTime) -> usize {
        let needed: usize = self.view().tenants.values().map(|held| held.tenant().keys_needed_again().count()).sum();
        needed + self.custodian.memory.lock().sightings.count(now)
    }

    /// Notes what a decision about a key shows of its use. Call this before the key leaves.
    pub(crate) async fn observe_use(&self, record: &AuditRecord) {
        let reports = succession::observe(&self.custodian.memory, &self.view(), record, clock::now());
        if let Some(tenant) = record.tenant {
            self.publish_reports(tenant, reports).await;
        }
    }

    /// Notes a request for a key that failed because of the machine's clock. Unlike other failures, it is recorded, because the
    /// search for orphaned keys has to see it.
    pub(crate) async fn observe_wrong_clock(&self, record: &AuditRecord, allowance: &Allowance) {
        if record.cause() == Some(Reason::ClockDifference) && record.instance.is_some() {
            self.observe_use(record).await;
            if self.may_refuse(allowance).is_ok() {
                let _ = self.audit.record(record).await;
            }
        }
    }

    /// Notes that an agent has signed a request, whatever becomes of it.
    pub(crate) async fn observe_life(&self, tenant: TenantId, agent: &PrincipalId, asks: Option<KeyId>) {
        let reports = self.view().tenant(&tenant).map(|held| succession::sign_of_life(held.tenant(), agent, asks));
        self.publish_reports(tenant, reports.unwrap_or_default()).await;
    }

    /// Publishes reports of need and use. A failure stops no release, and the next request repeats them.
    pub(crate) async fn publish_reports(&self, tenant: TenantId, reports: Vec<Vote>) {
        for vote in reports {
            let published = self.input_with_reply(|reply| Input::Vote { tenant, vote, reply });
            let _ = tokio::time::timeout(TIMEOUT, published).await;
        }
    }
}
