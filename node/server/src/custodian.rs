//! Serves the requests of lessees, agents, gateways and other custodians, for other nodes and for this one.
//!
//! [`keymesh_mesh::custody::answering`] decides what to do for each of them. This module carries it out.

mod seeds;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keymesh_client::system::randomness;
use keymesh_mesh::custody::answering::{Decided, Next, add_version, count, enrol, note_report};
use keymesh_mesh::custody::message::{Answer, CustodyMessage, PartialReply, Refusal, RefusalCode, Verdict};
use keymesh_mesh::custody::partial::{PartialGrant, refusal};
use keymesh_mesh::custody::request::CustodyRequest;
use keymesh_mesh::custody::voting::vote_response;
use keymesh_mesh::release::{Recorded, RequestHistory, ShownQuote, Source};
use keymesh_mesh::replica::{Channel, Input};
use keymesh_mesh::view::View;
use keymesh_wire::envelope::Verified;
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::sealing::hybrid::HybridPublic;
use tokio::sync::{Notify, TryAcquireError};

use crate::clock;
use crate::node::Node;
use crate::node::custodian::PeerAllowance;

/// Processes a peer's request and responds to it. Drops requests if too many are already in progress.
pub fn serve(node: &Arc<Node>, from: NodeId, message: CustodyMessage) {
    let permits = match &message {
        CustodyMessage::SeedAsk(_) => &node.custodian.deriving,
        CustodyMessage::CountAsk(_) => &node.custodian.counting,
        _ => &node.custodian.working,
    };
    let permit = match permits.clone().try_acquire_owned() {
        Ok(permit) => permit,
        Err(TryAcquireError::NoPermits | TryAcquireError::Closed) => {
            node.metrics.peer_dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
    };
    let node = node.clone();
    tokio::spawn(async move {
        let _permit = permit;
        let Some((request, verdicts)) = answer(&node, from, &message).await else {
            node.metrics.peer_dropped.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(%from, "an unreadable request");
            return;
        };
        for verdict in verdicts {
            let answer = Answer { request, verdict };
            if from == node.me {
                deliver(&node, from, answer).await;
            } else {
                node.send(from, Channel::Custody, CustodyMessage::Answer(answer).to_frame());
            }
        }
    });
}

/// Passes a custodian's response to the requests that wait for it. Without any, the core gets it, unless it is a late confirmation.
pub async fn deliver(node: &Node, from: NodeId, Answer { request, verdict }: Answer) {
    if let Some(verdict) = node.responses.deliver(request, from, verdict).filter(|verdict| *verdict != Verdict::Voted) {
        let message = CustodyMessage::Answer(Answer { request, verdict });
        node.input(Input::Custody { from, message }).await;
    }
}

/// Handles a receipt that another node received. Each requires a signature verification, so their number per node is
/// limited.
pub(crate) fn serve_receipt(node: &Arc<Node>, from: NodeId, receipt: Vec<u8>) {
    if !node.custodian.allowance(from, |allowance| allowance.receipts.take(1)) {
        return;
    }
    let Ok(permit) = node.custodian.working.clone().try_acquire_owned() else { return };
    let node = node.clone();
    tokio::spawn(async move {
        let _permit = permit;
        node.on_receipt(&from, &receipt);
    });
}

/// Evaluates a request. Returns `None` if it is invalid, or if `from` exceeds its limits.
async fn answer(node: &Arc<Node>, from: NodeId, message: &CustodyMessage) -> Option<(RequestId, Vec<Verdict>)> {
    node.metrics.custodian_requests.fetch_add(1, Ordering::Relaxed);
    let may_open = match message {
        CustodyMessage::SeedAsk(_) => is_within_limit(node, from, |allowance| allowance.seeds.take(1)),
        CustodyMessage::EnrolAsk(_) => is_within_limit(node, from, |allowance| allowance.enrolments.take(1)),
        CustodyMessage::VersionAsk(..) => is_within_limit(node, from, |allowance| allowance.versions.take(1)),
        _ => true,
    };
    let request = may_open.then(|| CustodyRequest::open(&from, message))??;
    if let CustodyRequest::Quorum(request, ..) = &request {
        node.wait_for_votes(request.tenant, request.agent).await;
    }
    let memory = &node.custodian.memory;
    let mut remembered = RequestHistory::default();
    if let Some(mut asked) = request.as_release(memory, &node.view(), clock::wall()) {
        if node.count_opening(&node.view(), &mut asked, Source::Custodians).await.is_err() {
            return Some((request.id(), vec![Verdict::No(refusal(RefusalCode::NotReady, ""))]));
        }
        remembered = asked.remembered;
    }
    let (view, now) = (node.view(), clock::now());
    let decided = match &request {
        CustodyRequest::Lease(request, key) => Decided::lease(memory, &view, request, key.as_ref(), now),
        CustodyRequest::Quorum(request, key, _) => decide_quorum(node, &view, request, key.as_ref(), remembered),
        CustodyRequest::Gateway(request, key, _) => {
            Decided::gateway(memory, &view, request, key.as_ref(), remembered, now)
        }
        CustodyRequest::Seeds(request) => Decided::seeds(memory, &view, request, now),
        CustodyRequest::Count(asked) => {
            return Some((request.id(), respond(node, count(memory, &view, &from, asked, now)).await));
        }
        CustodyRequest::Version(asked, quote) => {
            return Some((request.id(), vote_for_version(node, asked, quote.clone()).await));
        }
        CustodyRequest::Disk(report, may_vote) => {
            let (needs, next) = note_report(memory, &view, report, *may_vote, now);
            node.publish_reports(report.tenant, needs).await;
            return Some((request.id(), respond(node, next).await));
        }
        CustodyRequest::Enrolment(asked) => {
            return Some((request.id(), respond(node, enrol(memory, &view, asked, now)).await));
        }
    };
    // Each refusal costs a record on this node's disk, and honest nodes evaluate requests before they forward them.
    let is_recorded = decided.refusal().is_some_and(|code| !code.is_temporary());
    if is_recorded && !is_within_limit(node, from, |allowance| allowance.refusals.take(1)) {
        return None;
    }
    Some((request.id(), respond(node, decided.begin(clock::wall())).await))
}

/// Decides about a version that a machine generated, and votes for it.
pub(crate) async fn vote_for_version(
    node: &Arc<Node>,
    request: &Verified<VersionRequest>,
    quote: Option<ShownQuote>,
) -> Vec<Verdict> {
    node.wait_for_enrolment(request.tenant, request.agent).await;
    respond(node, add_version(&node.view(), request, quote, clock::now())).await
}

/// Takes from the limits of a peer. This node itself has none.
fn is_within_limit(node: &Node, from: NodeId, take: impl FnOnce(&PeerAllowance) -> bool) -> bool {
    from == node.me || node.custodian.allowance(from, take)
}

/// Decides about an agent's request for a blind release, and reports two machines with one agent's key.
pub(crate) fn decide_quorum(
    node: &Node,
    view: &View,
    request: &Verified<QuorumRequest>,
    hybrid: Option<&HybridPublic>,
    remembered: RequestHistory,
) -> Decided {
    let (decided, fork) = Decided::quorum(&node.custodian.memory, view, request, hybrid, remembered, clock::now());
    if let Some(fork) = fork {
        node.report_fork(request.tenant, fork);
    }
    let new = request.receipt.new_use().filter(|_| decided.refusal().is_none());
    match node.awaited_backup(view, decided.record(), new) {
        Some(wait) => decided.postponed(wait.describe()),
        None => decided,
    }
}

/// Wakes repeated requests when dropped.
struct Wakes<'n>(&'n Notify);

impl Drop for Wakes<'_> {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// Does what is next for a request until there is a response.
pub async fn respond(node: &Arc<Node>, next: Next) -> Vec<Verdict> {
    let answered = &node.custodian.answered;
    // Dropped after `next`, which ends the request even if this task is cancelled.
    let _wakes = Wakes(answered);
    let mut next = next;
    loop {
        next = match next {
            Next::Record(recording) => {
                node.custodian.recent_votes.note(recording.record());
                node.observe_use(recording.record()).await;
                let recorded = node.audit.record(recording.record()).await;
                recording.written(recorded.ok())
            }
            Next::Wait(decided) => {
                // The other request may have ended before this one listens.
                let other = answered.notified();
                match decided.begin(clock::wall()) {
                    Next::Wait(decided) => {
                        other.await;
                        decided.begin(clock::wall())
                    }
                    next => next,
                }
            }
            Next::AskToken(question, granted) => granted.with_value(match &node.hardware {
                Some(hardware) => hardware.answer(question).await,
                None => Err("this node has no [hardware] in node.toml any more".to_owned()),
            }),
            Next::FetchSeeds(seat, granted) => granted.with_seeds(seeds::get(node, seat).await),
            Next::Compute(grant, recorded, answering) => answering.computed(compute(node, grant, recorded).await),
            Next::Refuse(record, verdicts) => {
                // The log itself reports that it fails.
                let _ = node.audit.record(&record).await;
                return verdicts;
            }
            Next::Vote(tenant, vote) => {
                // The core replies once the vote is on disk.
                let cast = node.input_with_reply(|reply| Input::Vote { tenant, vote, reply }).await;
                return vec![vote_response(&cast)];
            }
            Next::Answer(verdicts) => return verdicts,
        }
    }
}

/// Makes a contribution, in another thread if it takes long.
async fn compute(node: &Arc<Node>, grant: PartialGrant, recorded: Recorded) -> Result<Vec<PartialReply>, Refusal> {
    let takes_long = grant.takes_long();
    let node = node.clone();
    let compute = move || {
        let grant = if node.sends_false_partials.load(Ordering::Relaxed) { grant.danger_altered() } else { grant };
        grant.contribute(&recorded, &node.view(), clock::wall(), &node.identity, &mut randomness())
    };
    if !takes_long {
        return compute();
    }
    let failed = |_| Err(refusal(RefusalCode::NotReady, "the computation failed"));
    tokio::task::spawn_blocking(compute).await.unwrap_or_else(failed)
}
