//! The workers of a node: they write audit records, and contribute as custodians.
//!
//! [`keymesh_mesh::custody::answering`] decides what to do for each request, as on a real node. A decision goes to the
//! audit log first, and nothing leaves the node until the record is durable (I7). A crash in between discards the
//! decision.

use std::sync::Arc;

use keymesh_mesh::custody::answering::{Decided, Next, Recording, add_version, count, enrol, note_report};
use keymesh_mesh::custody::message::{Answer, CustodyMessage, LeaseRequest, PartialReply, RefusalCode, Verdict};
use keymesh_mesh::custody::partial::refusal;
use keymesh_mesh::custody::request::CustodyRequest;
use keymesh_mesh::custody::succession;
use keymesh_mesh::custody::voting::{Vote, vote_response};
use keymesh_mesh::release::{Grant, RequestHistory};
use keymesh_mesh::replica::{Channel, Input, ReplyTo};
use keymesh_wire::api::Submitted;
use keymesh_wire::audit::{AuditRecord, Outcome as AuditOutcome};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, RequestId, TenantId};
use keymesh_wire::receipt::{Fork, VerifiedReceipt};
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::time::Now;

use crate::draw;
use crate::node::CrashPoint;
use crate::observation::{Boundary, Observation};
use crate::openings::AfterCount;
use crate::world::{Denied, Event, Handle, World};

/// Work that continues once its audit record is durable.
#[derive(Debug)]
pub(crate) struct Job {
    record: AuditRecord,
    then: Then,
}

#[derive(Debug)]
pub(crate) enum Then {
    /// Continues with the answer to a custody request.
    Respond { asked: Asked, recording: Recording },
    /// Releases a key to an agent.
    Release { handle: Handle, grant: Box<Grant> },
    /// Refuses an agent's request.
    Refuse { handle: Handle, reason: String },
    /// Refuses an agent's request for a blind release.
    RefuseBlindly { handle: Handle },
}

/// A request that a custodian answers.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    /// The node that gets the response.
    pub(crate) from: NodeId,
    pub(crate) request: Arc<CustodyRequest>,
}

/// A request that waits until the custodian has answered the same one.
#[derive(Debug)]
pub(crate) struct Retry {
    asked: Asked,
    decided: Decided,
}

impl World {
    /// Continues with a job once its audit record is durable.
    pub(crate) fn later(&mut self, node: usize, record: AuditRecord, then: Then) {
        let delay = draw::between(&mut self.nodes[node].rng, 0, 2);
        let life = self.nodes[node].life;
        self.schedule(delay, Event::Recorded { node, life, job: Box::new(Job { record, then }) });
    }

    pub(crate) fn recorded(&mut self, node: usize, job: Job) {
        self.search(node, "records", &job.record.to_payload());
        if let Some(CrashPoint::Record { durable }) = self.nodes[node].doom {
            self.nodes[node].doom = None;
            let disk = &mut self.nodes[node].disk;
            let boundary = match durable {
                true => match disk.record(job.record.clone()) {
                    Ok(_) => {
                        self.observe(Observation::Recorded { node, record: &job.record });
                        Boundary::AfterRecord
                    }
                    Err(_) => Boundary::BeforeRecord,
                },
                false => {
                    disk.tear_record();
                    Boundary::BeforeRecord
                }
            };
            return self.crash_and_restart(node, boundary);
        }
        self.check_machine(node, &job.record);
        let Ok(recorded) = self.nodes[node].disk.record(job.record.clone()) else {
            return self.unrecorded(node, job.then);
        };
        self.observe(Observation::Recorded { node, record: &job.record });
        let now = self.nodes[node].now(self.at());
        match job.then {
            Then::Respond { asked, recording } => self.respond(node, asked, recording.written(Some(recorded))),
            Then::Release { handle, grant } => {
                let Some(view) = self.nodes[node].view().cloned() else { return };
                let opened = grant.open(&recorded, &view, now).map_err(Denied::from);
                if let Some(running) = self.nodes[node].running.as_ref().filter(|_| opened.is_ok()) {
                    running.memory.note_release(&job.record);
                }
                self.released(node, handle, opened);
            }
            Then::Refuse { handle, reason } => self.released(node, handle, Err(Denied::Refused(reason))),
            Then::RefuseBlindly { handle } => self.collected(node, handle, Err(WireError::refused())),
        }
    }

    /// Replies when the audit log accepts no records: nothing may happen that needs one.
    fn unrecorded(&mut self, node: usize, then: Then) {
        match then {
            Then::Respond { asked, recording } => self.respond(node, asked, recording.written(None)),
            Then::RefuseBlindly { handle } => {
                let what = "the audit log accepts no records";
                self.collected(node, handle, Err(WireError::new(Code::Unavailable, what)));
            }
            Then::Release { handle, .. } | Then::Refuse { handle, .. } => {
                self.released(node, handle, Err(Denied::NoRecord));
            }
        }
    }

    fn answer(&mut self, node: usize, to: &NodeId, request: RequestId, verdicts: Vec<Verdict>) {
        if *to == self.nodes[node].id() && self.responded_itself(node, request, &verdicts) {
            return;
        }
        for verdict in verdicts {
            let frame = CustodyMessage::Answer(Answer { request, verdict }).to_frame();
            self.send(node, to, Channel::Custody, frame);
        }
    }

    /// Answers an enrolment after the core has cast or refused the node's vote.
    pub(crate) fn voted(&mut self, node: usize, to: NodeId, request: RequestId, cast: &Result<Submitted, WireError>) {
        self.answer(node, &to, request, vec![vote_response(cast)]);
    }

    /// Delivers a message on the custody channel that the sending node's core did not produce.
    pub fn send_custody(&mut self, from: usize, to: usize, message: CustodyMessage) {
        self.custody(to, self.nodes[from].id(), message);
    }

    /// Processes a message on the custody channel.
    pub(crate) fn custody(&mut self, node: usize, from: NodeId, message: CustodyMessage) {
        match message {
            CustodyMessage::LeaseAsk(..)
            | CustodyMessage::QuorumAsk(..)
            | CustodyMessage::GatewayAsk(..)
            | CustodyMessage::SeedAsk(_)
            | CustodyMessage::CountAsk(_)
            | CustodyMessage::EnrolAsk(_)
            | CustodyMessage::VersionAsk(..)
            | CustodyMessage::DiskAsk(..) => {
                let is_of_node = matches!(message, CustodyMessage::LeaseAsk(..) | CustodyMessage::SeedAsk(_));
                match CustodyRequest::open(&from, &message) {
                    Some(request) => self.serve(node, from, request),
                    None if is_of_node && !self.index_of(&from).is_some_and(|from| self.is_byzantine(from)) => {
                        self.violation(format!("{from} sent an unreadable request"));
                    }
                    None => {}
                }
            }
            CustodyMessage::Answer(answer) => {
                if !self.receive_seeds(node, from, &answer) && !self.responded(node, from, &answer) {
                    self.pass_input(node, Input::Custody { from, message: CustodyMessage::Answer(answer) });
                }
            }
            CustodyMessage::Ceremony(_)
            | CustodyMessage::TipsAsk(..)
            | CustodyMessage::Tips(..)
            | CustodyMessage::SecretsAsk(..)
            | CustodyMessage::Repair(_)
            | CustodyMessage::Secrets(..) => self.pass_input(node, Input::Custody { from, message }),
            CustodyMessage::ReceiptSeen(envelope) => {
                let Ok(shown) = VerifiedReceipt::read(&envelope) else { return };
                let Some(running) = &mut self.nodes[node].running else { return };
                let Some(view) = &running.view else { return };
                let fork = running.memory.lock().agents.follow_other(view, &from, &shown);
                self.report_fork(node, shown.tenant, fork);
            }
            CustodyMessage::Hello(_) | CustodyMessage::Copies(_) | CustodyMessage::Kept(_) => {}
        }
    }

    /// Answers a request that the node `from` sent or forwarded.
    pub(crate) fn serve(&mut self, node: usize, from: NodeId, request: CustodyRequest) {
        let now = self.nodes[node].now(self.at());
        let asked = Asked { from, request: Arc::new(request) };
        let Some(view) = self.nodes[node].view().cloned() else { return };
        let Some(memory) = self.nodes[node].running.as_ref().map(|running| running.memory.clone()) else { return };
        if let CustodyRequest::Enrolment(request) = &*asked.request {
            let next = enrol(&memory, &view, request, now);
            if is_accepted(&next) && request.fleet.is_some() {
                self.observe(Observation::AcceptedMember { node, now, request });
            }
            return self.respond(node, asked.clone(), next);
        }
        if let CustodyRequest::Version(request, quote) = &*asked.request {
            let next = add_version(&view, request, quote.clone(), now);
            if is_accepted(&next) {
                self.check_not_stolen(node, &request.request);
                self.observe(Observation::AcceptedVersion { node, now, request });
            }
            return self.respond(node, asked.clone(), next);
        }
        if let CustodyRequest::Disk(report, may_vote) = &*asked.request {
            let (needs, next) = note_report(&memory, &view, report, *may_vote, now);
            needs.into_iter().for_each(|need| self.publish(node, report.tenant, need));
            return self.respond(node, asked.clone(), next);
        }
        if let CustodyRequest::Count(request) = &*asked.request {
            return self.respond(node, asked.clone(), count(&memory, &view, &from, request, now));
        }
        if let Some(release) = asked.request.as_release(&memory, &view, now.wall) {
            return self.count_first(node, release, AfterCount::Serve(asked));
        }
        if let Some(decided) = self.decide(node, &asked.request, RequestHistory::default()) {
            self.contribute(node, asked, decided);
        }
    }

    /// Lets a node state what a decision shows about the use of keys.
    fn observe_use(&mut self, node: usize, record: &AuditRecord) {
        let holder = &self.nodes[node];
        let (Some(running), Some(view), Some(tenant)) = (&holder.running, holder.view(), record.tenant) else { return };
        let reports = succession::observe(&running.memory, view, record, holder.now(self.at()));
        reports.into_iter().for_each(|report| self.publish(node, tenant, report));
    }

    /// Lets a node state something for a machine that needs no other node.
    pub(crate) fn publish(&mut self, node: usize, tenant: TenantId, vote: Vote) {
        let Handle(reply) = self.handle();
        self.pass_input(node, Input::Vote { tenant, vote, reply: ReplyTo(reply) });
    }

    /// Answers that too few custodians could count a request.
    pub(crate) fn refuse_uncounted(&mut self, node: usize, asked: &Asked) {
        let verdict = Verdict::No(refusal(RefusalCode::NotReady, ""));
        self.answer(node, &asked.from, asked.request.id(), vec![verdict]);
    }

    /// Decides about a request for a contribution, based on the node's view and on what it remembers.
    pub(crate) fn decide(
        &mut self,
        node: usize,
        request: &CustodyRequest,
        remembered: RequestHistory,
    ) -> Option<Decided> {
        let now = self.nodes[node].now(self.at());
        let running = self.nodes[node].running.as_ref()?;
        let (memory, view) = (&running.memory, running.view.as_ref()?);
        match request {
            CustodyRequest::Lease(request, hybrid) => Some(Decided::lease(memory, view, request, hybrid.as_ref(), now)),
            CustodyRequest::Gateway(request, hybrid, _) => {
                Some(Decided::gateway(memory, view, request, hybrid.as_ref(), remembered, now))
            }
            CustodyRequest::Seeds(request) => Some(Decided::seeds(memory, view, request, now)),
            CustodyRequest::Quorum(request, hybrid, _) => {
                let QuorumRequest { agent, tenant, key, .. } = **request;
                let (decided, fork) = Decided::quorum(memory, view, request, hybrid.as_ref(), remembered, now);
                self.report_fork(node, tenant, fork);
                let release = decided.refusal().is_none();
                if release {
                    self.check_not_stolen(node, &request.request);
                }
                self.observe(Observation::Decided {
                    node,
                    now,
                    handle: None,
                    agent,
                    tenant,
                    key,
                    release,
                    blind: true,
                });
                Some(decided)
            }
            CustodyRequest::Count(_)
            | CustodyRequest::Enrolment(_)
            | CustodyRequest::Version(..)
            | CustodyRequest::Disk(..) => None,
        }
    }

    /// I9: an honest custodian accepts no request of a snapshot.
    fn check_not_stolen(&mut self, node: usize, request: &RequestId) {
        if self.issuer.stolen.contains(request) && !self.is_byzantine(node) {
            self.violation(format!("I9: n{} accepts the request {request} of a snapshot", node + 1));
        }
    }

    fn report_fork(&mut self, node: usize, tenant: TenantId, fork: Option<Box<Fork>>) {
        if let Some(fork) = fork {
            self.monitor.coverage.count("copies of machines found");
            self.pass_input(node, Input::ReportFork { tenant, fork });
        }
    }

    /// I9: according to its own audit log, a custodian contributes to only one machine of each agent.
    fn check_machine(&mut self, node: usize, record: &AuditRecord) {
        let Some(shown) = record.receipt.as_ref().and_then(|receipt| VerifiedReceipt::read(receipt).ok()) else {
            return;
        };
        if record.outcome != AuditOutcome::Allowed || self.is_byzantine(node) {
            return;
        }
        let state = self.tenant(node, shown.tenant);
        let begins = state.map(|state| state.history_begins(&shown.agent)).unwrap_or_default();
        let earlier = self.nodes[node].disk.audit().iter().filter(|earlier| earlier.outcome == AuditOutcome::Allowed);
        let earlier = earlier.filter(|earlier| (earlier.asker, earlier.key) == (record.asker, record.key));
        let mut earlier = earlier.filter_map(|earlier| VerifiedReceipt::read(earlier.receipt.as_ref()?).ok());
        if earlier.any(|earlier| earlier.issued > begins && earlier.contradicts(&shown)) {
            self.violation(format!("I9: n{} gives {} to two machines of {}", node + 1, shown.key, shown.agent));
        }
    }

    /// Begins to answer a request about which the custodian has decided.
    pub(crate) fn contribute(&mut self, node: usize, asked: Asked, decided: Decided) {
        let next = decided.begin(self.nodes[node].now(self.at()).wall);
        if matches!(&next, Next::Answer(verdicts) if matches!(verdicts[..], [Verdict::Partial(_), ..])) {
            self.monitor.coverage.count("contributions repeated");
        }
        self.respond(node, asked, next);
    }

    /// Does what is next for a request, until it waits or has a response.
    pub(crate) fn respond(&mut self, node: usize, asked: Asked, mut next: Next) {
        loop {
            next = match next {
                Next::Record(recording) => {
                    self.observe_use(node, recording.record());
                    return self.later(node, recording.record().clone(), Then::Respond { asked, recording });
                }
                Next::Wait(decided) => {
                    let Some(running) = &mut self.nodes[node].running else { return };
                    return running.retries.push(Retry { asked, decided });
                }
                Next::AskToken(_, granted) => granted.with_value(Err("there are no tokens".to_owned())),
                Next::FetchSeeds(seat, granted) => return self.fetch_seeds(node, asked, seat, granted),
                Next::Compute(grant, recorded, answering) => {
                    let now = self.nodes[node].now(self.at());
                    let Some(view) = self.nodes[node].view().cloned() else { return };
                    let holder = &mut self.nodes[node];
                    let made = grant.contribute(&recorded, &view, now.wall, &holder.identity, &mut holder.rng);
                    if let Ok(parts) = &made {
                        self.contributed(node, &asked.request, now, parts);
                    }
                    answering.computed(made)
                }
                Next::Refuse(record, verdicts) => {
                    if self.nodes[node].disk.record(record.clone()).is_ok() {
                        self.observe(Observation::Recorded { node, record: &record });
                    }
                    Next::Answer(verdicts)
                }
                Next::Vote(tenant, vote) => {
                    let Handle(reply) = self.handle();
                    if let Some(running) = &mut self.nodes[node].running {
                        running.votes.insert(reply, (asked.from, asked.request.id()));
                    }
                    return self.pass_input(node, Input::Vote { tenant, vote, reply: ReplyTo(reply) });
                }
                Next::Answer(verdicts) => {
                    self.answer(node, &asked.from, asked.request.id(), verdicts);
                    return self.repeat(node);
                }
            };
        }
    }

    fn contributed(&mut self, node: usize, request: &CustodyRequest, now: Now, parts: &[PartialReply]) {
        let shares: Vec<(u8, u32)> = parts.iter().map(|part| (part.committee, part.epoch)).collect();
        let shares = shares.as_slice();
        match request {
            CustodyRequest::Lease(asked, _) => {
                let LeaseRequest { request, issued, lessee, tenant, keyring, .. } = **asked;
                self.observe(Observation::Leased { node, request, issued, lessee, tenant, keyring, now, shares });
            }
            CustodyRequest::Quorum(asked, ..) => {
                let QuorumRequest { request, issued, agent, tenant, key, .. } = **asked;
                self.observe(Observation::Contributed { node, request, issued, agent, tenant, key, now, shares });
            }
            CustodyRequest::Gateway(asked, ..) => {
                self.observe(Observation::UsedForClient { node, request: asked, now, shares });
            }
            CustodyRequest::Seeds(_)
            | CustodyRequest::Count(_)
            | CustodyRequest::Enrolment(_)
            | CustodyRequest::Version(..)
            | CustodyRequest::Disk(..) => {}
        }
    }

    /// Continues with the requests that waited until the same one was answered.
    fn repeat(&mut self, node: usize) {
        let Some(running) = &mut self.nodes[node].running else { return };
        for Retry { asked, decided } in std::mem::take(&mut running.retries) {
            self.contribute(node, asked, decided);
        }
    }

    /// Refuses an agent's request for a blind release once that is recorded.
    pub(crate) fn refuse_blind_release(&mut self, node: usize, record: AuditRecord, handle: Handle) {
        self.later(node, record, Then::RefuseBlindly { handle });
    }
}

fn is_accepted(next: &Next) -> bool {
    matches!(next, Next::Record(recording) if recording.record().outcome == AuditOutcome::Allowed)
}
