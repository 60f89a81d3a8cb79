//! How a custodian answers a request: from its decision to its response.
//!
//! [`Next`] says what the node does next. Each step continues with the result of what was done, so none can be left out:
//!
//! ```text
//! let mut next = Decided::lease(&memory, &view, &request, key, now).begin(now);
//! loop {
//!     next = match next {
//!         Next::Record(recording) => recording.written(proof that the record is durable, if it is),
//!         Next::Wait(decided) => decided.begin(now), after the same request was answered,
//!         …
//!         Next::Answer(verdicts) => return verdicts,
//!     }
//! }
//! ```
//!
//! The steps contain what counts for the request meanwhile: its place among the contributions, and items of a gateway's
//! client. Dropping a step gives all of this back. So a request that fails costs nothing.
//!
//! Before it decides about a request that only approvals permit, the node lets the custodians count them
//! ([`crate::release::approvals_to_count`]).

use std::sync::Arc;

use keymesh_custody::hardware::{TermQuestion, TermValue};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::disks::DiskReport;
use keymesh_wire::envelope::Verified;
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::gateway::GatewayRequest;
use keymesh_wire::ids::{NodeId, RequestId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::{Fork, VerifiedReceipt};
use keymesh_wire::request::{EnrolmentRequest, QuorumRequest};
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::time::{Now, WallTime};

use super::client_rates::{ClientItems, CountedItems};
use super::contributions::{Continuation, Request};
use super::enrolment::{EnrolmentDecision, decide_enrolment};
use super::gateway::decide_gateway;
use super::grant::{PartialDecision, PartialGrant};
use super::memory::CustodianMemory;
use super::message::{
    CountRequest, CountedNumbers, LeaseRequest, PartialReply, Refusal, RefusalCode, SeedRequest, Verdict,
};
use super::openings;
use super::own_keys::decide_version;
use super::partial::{decide_lease, decide_quorum, refusal};
use super::seats::{SeatRef, SeatSeeds};
use super::seeds::decide_seeds;
use super::succession::{self, Reaction};
use super::voting::Vote;
use crate::release::{Attestation, Recorded, RequestHistory, ShownQuote};
use crate::view::View;

/// The next step of a custodian's answer.
#[derive(Debug)]
pub enum Next {
    /// Write an audit record, and continue with [`Recording::written`].
    Record(Recording),
    /// Wait until the same request has been answered, and continue with [`Decided::begin`].
    Wait(Decided),
    /// Let this node's token answer the question, and continue with [`Granted::with_value`].
    AskToken(TermQuestion, Granted),
    /// Get the seeds of this node's seat, and continue with [`Granted::with_seeds`].
    FetchSeeds(SeatRef, Granted),
    /// Compute the contribution with [`PartialGrant::contribute`], and continue with [`Answering::computed`].
    Compute(PartialGrant, Recorded, Answering),
    /// Write the audit record of a refusal, then send these verdicts. Send them even if the log fails, because no key
    /// leaves.
    Refuse(AuditRecord, Vec<Verdict>),
    /// Pass a vote to the core, then send the [response](super::voting::vote_response).
    Vote(TenantId, Vote),
    /// Send these verdicts.
    Answer(Vec<Verdict>),
}

/// The recipient of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recipient {
    /// A node, whose operators learn the reason of a refusal.
    Node,
    /// An agent. The node that forwards the request only learns the code.
    Agent,
}

impl Recipient {
    fn refuse(self, refusal: Refusal) -> Vec<Verdict> {
        self.shown(vec![Verdict::No(refusal)])
    }

    /// Returns the verdicts as the recipient may see them.
    fn shown(self, mut verdicts: Vec<Verdict>) -> Vec<Verdict> {
        for verdict in &mut verdicts {
            if let (Self::Agent, Verdict::No(refusal)) = (self, verdict) {
                refusal.reason.clear();
                refusal.cause = None;
            }
        }
        verdicts
    }
}

/// A custodian's decision about a request for a contribution.
#[derive(Debug)]
pub struct Decided {
    decision: Result<PartialGrant, Refusal>,
    record: AuditRecord,
    request: Request,
    recipient: Recipient,
    memory: CustodianMemory,
}

impl Decided {
    /// Decides about a node's request for a lease.
    pub fn lease(
        memory: &CustodianMemory,
        view: &View,
        request: &Verified<LeaseRequest>,
        hybrid: Option<&HybridPublic>,
        now: Now,
    ) -> Self {
        let asked = Request::new(request, request.request);
        Self::new(memory, asked, Recipient::Node, decide_lease(view, request, hybrid, now))
    }

    /// Decides about a custodian's request for the seeds of its seat.
    pub fn seeds(memory: &CustodianMemory, view: &View, request: &Verified<SeedRequest>, now: Now) -> Self {
        let asked = Request::new(request, request.request);
        Self::new(memory, asked, Recipient::Node, decide_seeds(view, request, now))
    }

    /// Decides about an agent's request for a blind release, of which this node remembers `remembered`. Also returns
    /// the fork to report to the core, if the agent's receipt reveals two machines.
    pub fn quorum(
        memory: &CustodianMemory,
        view: &View,
        request: &Verified<QuorumRequest>,
        hybrid: Option<&HybridPublic>,
        remembered: RequestHistory,
        now: Now,
    ) -> (Self, Option<Box<Fork>>) {
        let shown = VerifiedReceipt::of(request);
        let decided = decide_quorum(view, request, hybrid, remembered, now);
        let (decided, fork) = memory.lock().agents.complete(view, shown.as_ref(), decided);
        let asked = Request::new(request, request.request);
        (Self::new(memory, asked, Recipient::Agent, decided), fork)
    }

    /// Decides about a gateway's request for one of its clients.
    pub fn gateway(
        memory: &CustodianMemory,
        view: &View,
        request: &Verified<GatewayRequest>,
        hybrid: Option<&HybridPublic>,
        remembered: RequestHistory,
        now: Now,
    ) -> Self {
        let decided = decide_gateway(view, request, hybrid, remembered, now);
        Self::new(memory, Request::new(request, request.request), Recipient::Agent, decided)
    }

    fn new(
        memory: &CustodianMemory,
        request: Request,
        recipient: Recipient,
        (decision, record): PartialDecision,
    ) -> Self {
        Self { decision, record, request, recipient, memory: memory.clone() }
    }

    /// Turns a contribution into a refusal that may pass.
    #[must_use]
    pub fn postponed(self, why: &str) -> Self {
        Self { decision: self.decision.and(Err(refusal(RefusalCode::NotReady, why))), ..self }
    }

    /// Returns the code of a refusal, or `None` if the custodian contributes.
    pub fn refusal(&self) -> Option<RefusalCode> {
        self.decision.as_ref().err().map(|refusal| refusal.code)
    }

    /// Returns the audit record of the decision.
    pub fn record(&self) -> &AuditRecord {
        &self.record
    }

    /// Returns the request's id.
    pub fn id(&self) -> RequestId {
        self.request.id()
    }

    /// Begins to answer the request. A repeated one gets the earlier response (`super::contributions`).
    pub fn begin(self, now: WallTime) -> Next {
        let Self { decision, record, request, recipient, memory } = self;
        let next = memory.lock().contributions.begin(request, decision, now);
        match next {
            Continuation::Answer(verdicts) => Next::Answer(recipient.shown(verdicts)),
            Continuation::Refuse(refusal) => {
                Next::Record(Recording { record, recipient, then: Then::Answer(recipient.refuse(refusal)) })
            }
            Continuation::Wait(grant) => Next::Wait(Self { decision: Ok(grant), record, request, recipient, memory }),
            Continuation::Contribute(grant) => {
                let mut place = Place { memory, request, counted: None, made: None };
                if let Some(Err(refusal)) = grant.client_items().map(|items| place.count(items, now)) {
                    return Next::Answer(recipient.refuse(refusal));
                }
                Next::Record(Recording { record, recipient, then: Then::Contribute(grant, place) })
            }
        }
    }
}

/// A request that is being answered, and what counts for it meanwhile.
#[derive(Debug)]
struct Place {
    memory: CustodianMemory,
    request: Request,
    counted: Option<CountedItems>,
    /// The contribution that leaves.
    made: Option<Vec<PartialReply>>,
}

impl Place {
    fn count(&mut self, items: &ClientItems, now: WallTime) -> Result<(), Refusal> {
        self.counted = Some(self.memory.lock().clients.count(items, now)?);
        Ok(())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut remembered = self.memory.lock();
        remembered.contributions.finish(&self.request, self.made.as_deref());
        if let Some(counted) = self.counted.as_ref().filter(|_| self.made.is_none()) {
            remembered.clients.give_back(counted);
        }
    }
}

/// An audit record that has to be written before anything leaves (I7).
#[derive(Debug)]
pub struct Recording {
    record: AuditRecord,
    recipient: Recipient,
    then: Then,
}

#[derive(Debug)]
enum Then {
    Answer(Vec<Verdict>),
    Vote(TenantId, Vote),
    Contribute(PartialGrant, Place),
    /// Remember the record, and answer with the numbers of an opening.
    Count(CustodianMemory, Vec<CountedNumbers>),
}

impl Recording {
    pub fn record(&self) -> &AuditRecord {
        &self.record
    }

    /// Continues when the record is durable. `None` means that the log accepts no records.
    pub fn written(self, recorded: Option<Recorded>) -> Next {
        let Self { record, recipient, then } = self;
        let Some(recorded) = recorded else {
            let what = "the audit log accepts no records";
            return Next::Answer(recipient.refuse(refusal(RefusalCode::NotReady, what)));
        };
        match then {
            Then::Answer(verdicts) => Next::Answer(verdicts),
            Then::Vote(tenant, vote) => Next::Vote(tenant, vote),
            Then::Count(memory, numbers) => {
                memory.lock().agents.openings.record(&record);
                Next::Answer(vec![Verdict::Counted(numbers)])
            }
            Then::Contribute(grant, place) => {
                let granted = Granted { grant, recorded, answering: Answering { record, recipient, place } };
                match granted.grant.question().cloned() {
                    Some(question) => Next::AskToken(question, granted),
                    None => granted.continued(),
                }
            }
        }
    }
}

/// A permitted contribution that needs a value from outside the core.
#[derive(Debug)]
pub struct Granted {
    grant: PartialGrant,
    recorded: Recorded,
    answering: Answering,
}

impl Granted {
    /// Adds the value that the token computed, or the reason why there is none.
    pub fn with_value(self, value: Result<TermValue, String>) -> Next {
        Self { grant: self.grant.with_value(value), ..self }.continued()
    }

    /// Adds the seeds of this node's seat, or the reason why there are none.
    pub fn with_seeds(self, seeds: Result<Arc<SeatSeeds>, String>) -> Next {
        Next::Compute(self.grant.with_seeds(seeds), self.recorded, self.answering)
    }

    fn continued(self) -> Next {
        match self.grant.seat() {
            Some(seat) => Next::FetchSeeds(seat, self),
            None => Next::Compute(self.grant, self.recorded, self.answering),
        }
    }
}

/// A request whose contribution is being computed.
#[derive(Debug)]
pub struct Answering {
    record: AuditRecord,
    recipient: Recipient,
    place: Place,
}

impl Answering {
    /// Continues with the result of the computation.
    pub fn computed(self, result: Result<Vec<PartialReply>, Refusal>) -> Next {
        let Self { mut record, recipient, mut place } = self;
        match result {
            Ok(made) => {
                place.memory.note_release(&record);
                Next::Answer(place.made.insert(made).iter().cloned().map(Verdict::Partial).collect())
            }
            Err(refusal) => {
                refusal.record_in(&mut record);
                Next::Refuse(record, recipient.refuse(refusal))
            }
        }
    }
}

/// Counts an opening for the node `from`.
pub fn count(memory: &CustodianMemory, view: &View, from: &NodeId, request: &CountRequest, now: Now) -> Next {
    match openings::count(memory, view, from, request, now) {
        Ok(openings::Numbers { numbers, record: Some(record) }) => {
            Next::Record(Recording { record, recipient: Recipient::Node, then: Then::Count(memory.clone(), numbers) })
        }
        Ok(openings::Numbers { numbers, record: None }) => Next::Answer(vec![Verdict::Counted(numbers)]),
        Err(refusal) => Next::Answer(vec![Verdict::No(refusal)]),
    }
}

/// Decides about an enrolment. Refusals contain a hint for the agent, which it may see.
pub fn enrol(memory: &CustodianMemory, view: &View, request: &Verified<EnrolmentRequest>, now: Now) -> Next {
    let (decision, record) = decide_enrolment(memory, view, request, now);
    let vote = decision.map(|decision| match decision {
        EnrolmentDecision::Vote(vote) => Some(Vote::Enrolment(vote)),
        EnrolmentDecision::Known(_) => None,
    });
    record_and_vote(request.tenant, vote, record)
}

/// Decides about a version that a machine generated for its own key. Refusals contain a hint, too.
pub fn add_version(view: &View, request: &Verified<VersionRequest>, quote: Option<ShownQuote>, now: Now) -> Next {
    let (vote, record) = decide_version(view, request, &Attestation::of(quote, request.issued, view, now.wall), now);
    record_and_vote(request.tenant, vote.map(Some), record)
}

/// Notes a machine's report. Also returns what the node has to state first: see [`succession::react`].
pub fn note_report(
    memory: &CustodianMemory,
    view: &View,
    report: &Verified<DiskReport>,
    may_vote: bool,
    now: Now,
) -> (Vec<Vote>, Next) {
    match succession::react(memory, view, report, may_vote, now) {
        Reaction::Answer(verdict) => (Vec::new(), Next::Answer(vec![verdict])),
        Reaction::Report(needs, verdict) => (needs, Next::Answer(vec![verdict])),
        Reaction::Vote(transfer, record) => {
            (Vec::new(), record_and_vote(report.tenant, Ok(Some(Vote::Transfer(transfer))), *record))
        }
    }
}

fn record_and_vote(tenant: TenantId, vote: Result<Option<Vote>, Refusal>, record: AuditRecord) -> Next {
    let then = match vote {
        Ok(Some(vote)) => Then::Vote(tenant, vote),
        Ok(None) => Then::Answer(vec![Verdict::Voted]),
        // Admins need the record of a reached limit or an unreachable issuer, but not that of a node that lags.
        Err(refusal) if refusal.code.is_temporary() && matches!(refusal.hint(), None | Some(Reason::NotEnrolled)) => {
            return Next::Answer(vec![Verdict::No(refusal)]);
        }
        Err(refusal) => Then::Answer(vec![Verdict::No(refusal)]),
    };
    Next::Record(Recording { record, recipient: Recipient::Agent, then })
}

#[cfg(test)]
mod tests;
