//! Nodes that agents ask: they query the custodians and collect their responses.
//!
//! The core decides whom to query, when a collection is complete, and which error the agent gets
//! ([`keymesh_mesh::custody::collect`]). The network and the timers are simulated here.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keymesh_mesh::custody::collect::{
    AddingVersion, Enrolling, Goal, Intake, Next, OpeningCollector, PartialCollector, VoteCollector, intake,
};
use keymesh_mesh::custody::message::{Answer, CustodyMessage, Verdict};
use keymesh_mesh::custody::request::{CustodyRequest, key_to_forward};
use keymesh_mesh::release::ShownQuote;
use keymesh_mesh::release::{CountedApprovals, RequestHistory};
use keymesh_mesh::replica::Channel;
use keymesh_mesh::view::View;
use keymesh_wire::api::{Enrolled, QuorumReleased};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::fleet::{OwnVersionAdded, VersionRequest};
use keymesh_wire::ids::{NodeId, RequestId, TenantId};
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::time::{BootTime, Millis};

use crate::agents::BlindRelease;
use crate::custodian::Asked;
use crate::gateways::ClientRequest;
use crate::openings::{AfterCount, Counting};
use crate::world::{Event, Handle, Outcome, World};

/// What a node returns to an agent after it has collected the custodians' responses.
#[derive(Debug, Clone, PartialEq)]
pub enum Collected {
    Released(Box<QuorumReleased>),
    Enrolled(Box<Enrolled>),
    VersionAdded(OwnVersionAdded),
    /// Only for the node itself.
    Counted(CountedApprovals),
}

/// The custodians' responses to a request that a node forwarded to them.
#[derive(Debug, Default)]
pub struct Gathered {
    pub verdicts: Vec<(NodeId, Verdict)>,
    /// The node's answer to the agent, once there is one.
    pub result: Option<Result<Collected, WireError>>,
}

/// A collection in progress at a node.
#[derive(Debug)]
pub(crate) struct Collection {
    request: RequestId,
    /// The agent's request, as it is forwarded.
    frame: Vec<u8>,
    began: BootTime,
    /// The time of the scheduled wake-up.
    wake: Option<Duration>,
    collector: Collector,
}

#[derive(Debug)]
pub(crate) enum Collector {
    /// With the receipt to announce after the release.
    Partials(Box<PartialCollector>, Option<Box<VerifiedReceipt>>),
    Votes(Box<VoteCollector<Enrolling>>),
    KeyVotes(Box<VoteCollector<AddingVersion>>),
    Openings(Box<OpeningCollector>, Box<Counting>),
}

impl Collector {
    fn next(&mut self, view: &View, elapsed: Duration) -> Next<Collected> {
        match self {
            Self::Partials(collector, _) => {
                converted(collector.next(elapsed), |answer| Collected::Released(Box::new(answer)))
            }
            Self::Votes(collector) => {
                converted(collector.next(view, elapsed), |answer| Collected::Enrolled(Box::new(answer)))
            }
            Self::KeyVotes(collector) => converted(collector.next(view, elapsed), Collected::VersionAdded),
            Self::Openings(collector, _) => converted(collector.next(elapsed), Collected::Counted),
        }
    }

    fn unreachable(&mut self, custodians: &BTreeSet<NodeId>) {
        match self {
            Self::Partials(collector, _) => collector.unreachable(custodians),
            Self::Votes(collector) => collector.unreachable(custodians),
            Self::KeyVotes(collector) => collector.unreachable(custodians),
            Self::Openings(collector, _) => collector.unreachable(custodians),
        }
    }

    fn receive(&mut self, from: NodeId, verdict: Verdict) {
        match self {
            Self::Partials(collector, _) => collector.receive(from, verdict),
            Self::Votes(collector) => collector.receive(from, verdict),
            Self::KeyVotes(collector) => collector.receive(from, verdict),
            Self::Openings(collector, _) => collector.receive(from, verdict),
        }
    }

    /// Takes the responses of the collecting node itself, `me`.
    fn receive_own(&mut self, me: NodeId, verdicts: Vec<Verdict>) {
        match self {
            Self::Partials(collector, _) => collector.receive_own(verdicts),
            Self::Votes(collector) => verdicts.into_iter().for_each(|verdict| collector.receive_own(verdict)),
            Self::KeyVotes(collector) => verdicts.into_iter().for_each(|verdict| collector.receive_own(verdict)),
            Self::Openings(collector, _) => {
                verdicts.into_iter().for_each(|verdict| collector.receive(me, verdict));
            }
        }
    }
}

fn converted<T, U>(next: Next<T>, convert: impl FnOnce(T) -> U) -> Next<U> {
    match next {
        Next::Query(custodians) => Next::Query(custodians),
        Next::Wait(until) => Next::Wait(until),
        Next::Done(result) => Next::Done(result.map(convert)),
    }
}

impl World {
    /// Lets an agent request a key of a quorum keyring from a node. The agent excludes the custodians `without`.
    pub fn request_blind_release(&mut self, node: usize, question: &BlindRelease, without: &[NodeId]) -> Handle {
        self.plant_question(question);
        let key = self.key_to_forward(node, question.tenant, &question.recipient);
        let shown =
            ShownQuote::of(&question.signed, question.tenant, question.proof.as_deref()).expect("a small proof");
        self.request_partials(node, CustodyRequest::Quorum(question.signed.clone(), key, shown), without)
    }

    /// Lets a gateway use a key for one of its clients through a node. The gateway excludes the custodians `without`.
    pub(crate) fn use_for_client(&mut self, node: usize, question: &ClientRequest, without: &[NodeId]) -> Handle {
        let key = self.key_to_forward(node, question.signed.tenant, &question.recipient);
        self.request_partials(node, CustodyRequest::Gateway(question.signed.clone(), key, None), without)
    }

    fn key_to_forward(&self, node: usize, tenant: TenantId, keys: &OneTimeKeys) -> Option<HybridPublic> {
        let key =
            key_to_forward(self.tenant(node, tenant)?, (keys.suite(), keys.request()), keys.hybrid_key().cloned());
        key.expect("the request's own key")
    }

    pub(crate) fn request_partials(&mut self, node: usize, request: CustodyRequest, without: &[NodeId]) -> Handle {
        let handle = self.gather(node, request.id());
        if !self.nodes[node].is_paused() {
            let (running, now) = (self.nodes[node].running.as_ref(), self.nodes[node].now(self.at()).wall);
            let asked = running.and_then(|running| request.as_release(&running.memory, running.view.as_ref()?, now));
            if let Some(asked) = asked {
                self.count_first(node, asked, AfterCount::Forward { handle, request, without: without.to_vec() });
            }
        }
        handle
    }

    /// Forwards a request that the custodians have counted.
    pub(crate) fn start_partials(
        &mut self,
        node: usize,
        handle: Handle,
        request: CustodyRequest,
        remembered: RequestHistory,
        without: &[NodeId],
    ) {
        let (tenant, message) = match &request {
            CustodyRequest::Quorum(asked, key, shown) => {
                let proof = shown.as_ref().map(|shown| shown.as_bytes().to_vec().into());
                (asked.tenant, CustodyMessage::QuorumAsk(asked.bytes().to_vec(), key.clone(), proof))
            }
            CustodyRequest::Gateway(asked, key, _) => {
                (asked.tenant, CustodyMessage::GatewayAsk(asked.bytes().to_vec(), key.clone(), None))
            }
            CustodyRequest::Lease(..)
            | CustodyRequest::Seeds(_)
            | CustodyRequest::Count(_)
            | CustodyRequest::Enrolment(_)
            | CustodyRequest::Version(..)
            | CustodyRequest::Disk(..) => return,
        };
        let Some(view) = self.nodes[node].view().filter(|view| view.tenant(&tenant).is_some()).cloned() else {
            return self.collected(node, handle, Err(not_served()));
        };
        let Some(decided) = self.decide(node, &request, remembered) else { return };
        let record = decided.record().clone();
        let own = match intake(decided.refusal(), &record, &view.me, without) {
            Intake::Collect { contributes } => contributes.then_some(decided),
            Intake::Refuse => return self.refuse_blind_release(node, record, handle),
            Intake::Fail(error) => return self.collected(node, handle, Err(error)),
        };
        let round_trip = |custodian: &NodeId| {
            let place = self.index_of(custodian)?;
            let round_trip = Duration::from_millis(self.network.round_trip(node, place));
            self.nodes[node].running.as_ref()?.recent_answers.distance(custodian, Some(round_trip))
        };
        let (collector, receipt) = match &request {
            CustodyRequest::Gateway(asked, ..) => {
                (PartialCollector::for_gateway(&view, asked, record.version, without, round_trip), None)
            }
            CustodyRequest::Quorum(asked, ..) => (
                PartialCollector::start(&view, asked, record.version, without, round_trip),
                VerifiedReceipt::of(asked).map(Box::new),
            ),
            CustodyRequest::Lease(..)
            | CustodyRequest::Seeds(_)
            | CustodyRequest::Count(_)
            | CustodyRequest::Enrolment(_)
            | CustodyRequest::Version(..)
            | CustodyRequest::Disk(..) => return,
        };
        let mut collector = match collector {
            Ok(collector) => Box::new(collector),
            Err(error) => return self.collected(node, handle, Err(error)),
        };
        if own.is_some() {
            collector.expect_own_contribution();
        }
        self.start_collection(node, handle, request.id(), &message, Collector::Partials(collector, receipt));
        if let Some(decided) = own {
            self.contribute(node, Asked { from: view.me, request: Arc::new(request) }, decided);
        }
    }

    /// Lets a node collect votes for an agent's enrolment.
    pub(crate) fn collect_votes(&mut self, node: usize, asked: &Verified<EnrolmentRequest>) -> Handle {
        let message = CustodyMessage::EnrolAsk(asked.bytes().to_vec());
        self.ask_for_votes(node, (asked.tenant, asked.request), message, Enrolling::of(asked), Collector::Votes)
    }

    /// Lets a node collect votes for a version that a machine generated.
    pub(crate) fn collect_key_votes(
        &mut self,
        node: usize,
        asked: &Verified<VersionRequest>,
        proof: Option<Vec<u8>>,
    ) -> Handle {
        let message = CustodyMessage::VersionAsk(asked.bytes().to_vec().into(), proof.map(Into::into));
        self.ask_for_votes(node, (asked.tenant, asked.request), message, AddingVersion::of(asked), Collector::KeyVotes)
    }

    fn ask_for_votes<G: Goal>(
        &mut self,
        node: usize,
        (tenant, request): (TenantId, RequestId),
        message: CustodyMessage,
        goal: G,
        kind: fn(Box<VoteCollector<G>>) -> Collector,
    ) -> Handle {
        let handle = self.gather(node, request);
        let Some(view) = self.nodes[node].view().filter(|_| !self.nodes[node].is_paused()).cloned() else {
            return handle;
        };
        let tenant = view.tenant(&tenant).ok_or_else(not_served);
        match tenant.and_then(|tenant| VoteCollector::start(tenant.tenant(), view.me, goal)) {
            Ok(collector) => {
                let needs_own_vote = collector.needs_own_vote();
                self.start_collection(node, handle, request, &message, kind(Box::new(collector)));
                if needs_own_vote {
                    self.custody(node, view.me, message);
                }
            }
            Err(error) => self.collected(node, handle, Err(error)),
        }
        handle
    }

    pub(crate) fn start_collection(
        &mut self,
        node: usize,
        handle: Handle,
        request: RequestId,
        message: &CustodyMessage,
        collector: Collector,
    ) {
        let began = self.nodes[node].now(self.at()).boot;
        let mut collection = Collection { request, frame: message.to_frame(), began, wake: None, collector };
        if let Some(running) = &mut self.nodes[node].running {
            if let Collector::Partials(collector, _) = &mut collection.collector {
                collector.adapt(&mut running.recent_answers, !running.collections.is_empty(), began);
            }
            running.collections.insert(handle, collection);
            self.collect(node, handle);
        }
    }

    /// Does what is next for a collection.
    fn collect(&mut self, node: usize, handle: Handle) {
        loop {
            let (at, life, now) = (self.at(), self.nodes[node].life, self.nodes[node].now(self.at()).boot);
            let Some(running) = &mut self.nodes[node].running else { return };
            let (Some(view), Some(collection)) = (&running.view, running.collections.get_mut(&handle)) else { return };
            let elapsed = Duration::from_millis(now.since(collection.began).0);
            match collection.collector.next(view, elapsed) {
                Next::Query(mut custodians) => {
                    let itself = custodians.take(&view.me);
                    if let Collector::Openings(collector, _) = &collection.collector {
                        collection.frame = collector.message().to_frame();
                    }
                    let (reached, others): (Vec<NodeId>, BTreeSet<NodeId>) = (
                        custodians.intersection(&running.linked).copied().collect(),
                        custodians.difference(&running.linked).copied().collect(),
                    );
                    collection.collector.unreachable(&others);
                    let frame = collection.frame.clone();
                    reached.iter().for_each(|custodian| self.send(node, custodian, Channel::Custody, frame.clone()));
                    if let Some(me) = itself
                        && let Ok(message) = CustodyMessage::from_frame(&frame)
                    {
                        self.custody(node, me, message);
                    }
                }
                Next::Wait(until) if collection.wake == Some(until) => return,
                Next::Wait(until) => {
                    collection.wake = Some(until);
                    let boot = collection.began.plus(Millis(until.as_millis() as u64));
                    let delay = self.nodes[node].clocks.when(boot, at).saturating_sub(at).max(1);
                    return self.schedule(delay, Event::Collect { node, life, handle });
                }
                Next::Done(result) => return self.collected(node, handle, result),
            }
        }
    }

    /// Continues a collection at the scheduled time.
    pub(crate) fn wake_collection(&mut self, node: usize, handle: Handle) {
        let running = self.nodes[node].running.as_mut();
        if let Some(collection) = running.and_then(|running| running.collections.get_mut(&handle)) {
            collection.wake = None;
            self.collect(node, handle);
        }
    }

    /// Continues all collections of a node, because it has a new view.
    pub(crate) fn continue_collections(&mut self, node: usize) {
        let running = self.nodes[node].running.as_ref();
        let handles: Vec<Handle> =
            running.into_iter().flat_map(|running| running.collections.keys()).copied().collect();
        handles.into_iter().for_each(|handle| self.collect(node, handle));
    }

    /// Ends a collection with the node's answer to the agent.
    pub(crate) fn collected(&mut self, node: usize, handle: Handle, result: Result<Collected, WireError>) {
        let now = self.nodes[node].now(self.at()).boot;
        let running = self.nodes[node].running.as_mut();
        let ended = running.and_then(|running| {
            let ended = running.collections.remove(&handle)?;
            // The agent does not get partials that arrive later.
            if let Collector::Partials(collector, _) = &ended.collector {
                let took = result.is_ok().then(|| Duration::from_millis(now.since(ended.began).0));
                collector.report_to(&mut running.recent_answers, took, now);
                running.forwarded.remove(&ended.request);
            }
            Some(ended.collector)
        });
        let ended = match ended {
            Some(Collector::Openings(_, counting)) => {
                let result = result.map(|collected| match collected {
                    Collected::Counted(counted) => counted,
                    Collected::Released(_) | Collected::Enrolled(_) | Collected::VersionAdded(_) => {
                        CountedApprovals::default()
                    }
                });
                return self.counted(node, *counting, result);
            }
            ended => ended,
        };
        match &result {
            Ok(Collected::Released(answer)) => {
                answer.partials.iter().for_each(|partial| self.search(node, "answers with", &partial.sealed));
            }
            Ok(Collected::Enrolled(_) | Collected::VersionAdded(_) | Collected::Counted(_)) => {}
            Err(error) => self.search(node, "answers with", format!("{error} {error:?}").as_bytes()),
        }
        let kind = if result.is_ok() { "collected" } else { "not collected" };
        self.trace.event(self.at(), kind, node, &[&handle.0.to_be_bytes()]);
        if let (Ok(_), Some(Collector::Partials(_, Some(shown)))) = (&result, ended) {
            self.announce_receipt(node, &shown);
        }
        if let Some(Outcome::Gathered(gathered)) = self.outcomes.get_mut(&handle) {
            gathered.result = Some(result);
        }
    }

    /// Sends an agent's receipt to the other nodes of the tenant.
    fn announce_receipt(&mut self, node: usize, shown: &VerifiedReceipt) {
        let Some(running) = &self.nodes[node].running else { return };
        let Some((view, tenant)) = running.view.as_ref().and_then(|view| Some((view, view.tenant(&shown.tenant)?)))
        else {
            return;
        };
        let peers = running.linked.iter().filter(|peer| view.counts(tenant.tenant(), peer));
        let peers: Vec<NodeId> = peers.copied().collect();
        let frame = CustodyMessage::ReceiptSeen(shown.envelope.clone()).to_frame();
        peers.iter().for_each(|peer| self.send(node, peer, Channel::Custody, frame.clone()));
    }

    // ---- responses ----

    /// Prepares the outcome of a request that a node forwards to custodians.
    pub(crate) fn gather(&mut self, node: usize, request: RequestId) -> Handle {
        let handle = self.handle();
        self.outcomes.insert(handle, Outcome::Gathered(Gathered::default()));
        let is_paused = self.nodes[node].is_paused();
        if let Some(running) = self.nodes[node].running.as_mut().filter(|_| !is_paused) {
            running.forwarded.insert(request, handle);
        }
        handle
    }

    /// Lets a node forward an agent's request to these custodians, to learn what each of them decides.
    pub fn forward(&mut self, node: usize, request: RequestId, to: &[NodeId], message: &CustodyMessage) -> Handle {
        let handle = self.gather(node, request);
        if self.nodes[node].running.is_some() && !self.nodes[node].is_paused() {
            to.iter().for_each(|custodian| self.send(node, custodian, Channel::Custody, message.to_frame()));
        }
        handle
    }

    /// Returns the custodians' verdicts on a request so far.
    pub fn gathered(&self, handle: Handle) -> &[(NodeId, Verdict)] {
        match self.outcome(handle) {
            Some(Outcome::Gathered(gathered)) => &gathered.verdicts,
            Some(Outcome::Submitted(_) | Outcome::Released(_)) | None => &[],
        }
    }

    /// Passes a custodian's response to those that wait for it. Returns false if there are none.
    pub(crate) fn responded(&mut self, node: usize, from: NodeId, answer: &Answer) -> bool {
        let is_forwarded = self.note_verdict(node, from, answer.request, &answer.verdict);
        if let (Verdict::Partial(_), Some(running)) = (&answer.verdict, &mut self.nodes[node].running) {
            running.recent_answers.note_partial(&from);
        }
        let waiting = self.collections_of(node, answer.request);
        for handle in &waiting {
            let running = self.nodes[node].running.as_mut();
            if let Some(collection) = running.and_then(|running| running.collections.get_mut(handle)) {
                collection.collector.receive(from, answer.verdict.clone());
                self.collect(node, *handle);
            }
        }
        is_forwarded || !waiting.is_empty()
    }

    /// Like [`World::responded`], for the node's own responses as a custodian.
    pub(crate) fn responded_itself(&mut self, node: usize, request: RequestId, verdicts: &[Verdict]) -> bool {
        let (me, waiting) = (self.nodes[node].id(), self.collections_of(node, request));
        for handle in &waiting {
            for verdict in verdicts {
                self.note_verdict(node, me, request, verdict);
            }
            let running = self.nodes[node].running.as_mut();
            if let Some(collection) = running.and_then(|running| running.collections.get_mut(handle)) {
                collection.collector.receive_own(me, verdicts.to_vec());
                self.collect(node, *handle);
            }
        }
        !waiting.is_empty()
    }

    fn collections_of(&self, node: usize, request: RequestId) -> Vec<Handle> {
        let collections = self.nodes[node].running.iter().flat_map(|running| &running.collections);
        collections.filter(|(_, collection)| collection.request == request).map(|(handle, _)| *handle).collect()
    }

    /// Records a verdict in the outcome of the forwarded request, if there is one.
    fn note_verdict(&mut self, node: usize, from: NodeId, request: RequestId, verdict: &Verdict) -> bool {
        let running = self.nodes[node].running.as_ref();
        let Some(handle) = running.and_then(|running| running.forwarded.get(&request)) else { return false };
        if let Some(Outcome::Gathered(gathered)) = self.outcomes.get_mut(handle)
            && !gathered.verdicts.iter().any(|(who, known)| *who == from && known == verdict)
        {
            gathered.verdicts.push((from, verdict.clone()));
        }
        true
    }
}

fn not_served() -> WireError {
    WireError::new(Code::NotServedHere, "this node does not serve the tenant; ask another")
}
