//! Collects partials for a blind release or a gateway's request.
//!
//! The nearest custodians that suffice are queried first ([`super::hedge`]), the others after a pause or as soon as one
//! of the first cannot contribute. The collection ends when each committee has enough partials of one epoch. Only the
//! agent can verify them. If some are invalid, it repeats the request without their custodians.
//!
//! A hardware term of the root is treated as a further committee: the nodes that can use its key, of which one is enough.
//! Tang keys are used by custodians with a seat. To learn a public key, f more of them than the threshold must agree on
//! it, so that dishonest ones cannot invent it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keymesh_wire::api::{AuditRef, QuorumReleased, SealedPartial};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::gateway::{GatewayRequest, GatewayTask};
use keymesh_wire::ids::{KeyId, NodeId, TenantId, VersionId};
use keymesh_wire::quorum::Quorum;
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::sealing::hybrid;
use keymesh_wire::time::BootTime;

use super::Next;
use super::hedge::{self, Plan, RecentAnswers};
use super::refusals::{describe_shortfall, missing_term, most_common_refusal, wrong_class_error};
use crate::custody::message::{PartialReply, RefusalCode, Verdict};
use crate::custody::seats::SeatTable;
use crate::state::tenant::ServedTerm;
use crate::view::View;

/// Time that custodians have to contribute.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Larger than any sealed partial. Prevents custodians from making the response larger than agents accept.
const MAX_SEALED: usize = 1024 + hybrid::ENCAPSULATED + 32 * keymesh_custody::mask::plan::MAX_SETS;
/// Larger than the answer to any item of a gateway's request.
const MAX_ITEM: usize = 512;

/// What a node does with an agent's request after it has evaluated the request itself.
#[derive(Debug)]
pub enum Intake {
    /// Query the other custodians.
    Collect {
        /// True if the node contributes, too.
        contributes: bool,
    },
    /// Refuse the request after recording the refusal.
    Refuse,
    /// Return this error. It is not a decision about the agent, so it is not recorded.
    Fail(WireError),
}

/// Returns what the node `me` does after this decision and its record. The agent excludes the custodians `without`.
pub fn intake(refusal: Option<RefusalCode>, record: &AuditRecord, me: &NodeId, without: &[NodeId]) -> Intake {
    match refusal {
        None => Intake::Collect { contributes: !without.contains(me) },
        // A node that is not a custodian has not refused the request.
        Some(RefusalCode::NotReady | RefusalCode::DenialsDiffer | RefusalCode::Throttled) => {
            Intake::Collect { contributes: false }
        }
        Some(RefusalCode::ClockDifference) => Intake::Fail(most_common_refusal(&[RefusalCode::ClockDifference])),
        Some(
            RefusalCode::Refused
            | RefusalCode::Stale
            | RefusalCode::EvidenceInvalid
            | RefusalCode::TicketInvalid
            | RefusalCode::AlreadyBound,
        ) => wrong_class_error(record).map_or(Intake::Refuse, Intake::Fail),
    }
}

/// The partials of one committee, by epoch. The current epoch is last.
#[derive(Debug)]
struct CommitteeParts {
    sharings: Vec<EpochParts>,
}

/// The partials of one epoch, which cannot be combined with those of another.
#[derive(Debug)]
struct EpochParts {
    epoch: u32,
    /// Empty for a hardware term.
    public: Vec<u8>,
    members: BTreeSet<NodeId>,
    threshold: usize,
    parts: BTreeMap<NodeId, PartialReply>,
}

impl EpochParts {
    fn is_enough(&self) -> bool {
        self.parts.len() >= self.threshold
    }
}

impl CommitteeParts {
    fn is_enough(&self) -> bool {
        self.sharings.iter().any(EpochParts::is_enough)
    }

    fn add(&mut self, from: NodeId, part: PartialReply) {
        let sharing = self.sharings.iter_mut().find(|s| s.epoch == part.epoch && s.members.contains(&from));
        if let Some(sharing) = sharing {
            sharing.parts.entry(from).or_insert(part);
        }
    }

    /// Returns the count and the threshold of the sharing that is nearest to its threshold by `count`.
    fn nearest(&self, count: impl Fn(&EpochParts) -> usize) -> (usize, usize) {
        let counts = self.sharings.iter().map(|sharing| (count(sharing), sharing.threshold));
        counts.min_by_key(|(count, threshold)| threshold.saturating_sub(*count)).unwrap_or((0, 1))
    }

    /// Returns true if a custodian may still send a partial.
    fn waits_for(&self, from: &NodeId) -> bool {
        self.sharings.iter().any(|sharing| sharing.members.contains(from) && !sharing.parts.contains_key(from))
    }
}

/// The request for which partials are collected.
struct Wanted {
    tenant: TenantId,
    key: KeyId,
    version: Option<VersionId>,
    needed: Needed,
    items: usize,
    max_sealed: usize,
}

/// The partials that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needed {
    /// Partials that open the key's capsule, and the values of its hardware terms.
    Capsule,
    /// Partials of the root's committees.
    Shares,
    /// Partials of custodians with a seat, which use a Tang key.
    Seats,
    /// Public shares of a Tang key, from so many custodians that enough honest ones agree.
    AgreeingSeats,
}

impl Wanted {
    fn by_gateway(request: &GatewayRequest, version: Option<VersionId>) -> Self {
        let needed = match &request.task {
            GatewayTask::Open(_) => Needed::Capsule,
            GatewayTask::Unseal(_) | GatewayTask::Derive(_) => Needed::Shares,
            GatewayTask::Exchange(..) => Needed::Seats,
            GatewayTask::Advertise(_) => Needed::AgreeingSeats,
        };
        let items = request.task.items();
        Self {
            tenant: request.tenant,
            key: request.key,
            version,
            needed,
            items,
            max_sealed: MAX_SEALED + items * MAX_ITEM,
        }
    }
}

/// A request that collects partials.
#[derive(Debug)]
pub struct PartialCollector {
    me: NodeId,
    items: usize,
    /// The maximum size of a custodian's sealed part.
    max_sealed: usize,
    /// The response without its partials.
    answer: QuorumReleased,
    committees: Vec<CommitteeParts>,
    /// The custodians to query now.
    due: BTreeSet<NodeId>,
    /// The custodians to query later.
    rest: BTreeSet<NodeId>,
    /// The custodians that are not needed if all others of the first answer. They are part of `due` or of `rest`.
    spares: BTreeSet<NodeId>,
    /// When more are queried even if none of the first refused.
    hedge_at: Duration,
    /// The custodians that had not answered by then.
    late: BTreeSet<NodeId>,
    /// The custodians that may still contribute.
    pending: BTreeSet<NodeId>,
    /// True if the first custodians do not suffice.
    is_short: bool,
    refusals: BTreeMap<NodeId, RefusalCode>,
}

impl PartialCollector {
    /// Prepares the collection for a version of the requested key. The agent excludes the custodians `without`.
    /// `distance` returns the round trip to another node, if it is known.
    ///
    /// # Errors
    /// [`Code::QuorumUnavailable`] if this node lacks data for the key.
    pub fn start(
        view: &View,
        request: &QuorumRequest,
        version: Option<VersionId>,
        without: &[NodeId],
        distance: impl Fn(&NodeId) -> Option<Duration>,
    ) -> Result<Self, WireError> {
        let (tenant, key, needed) = (request.tenant, request.key, Needed::Capsule);
        let wanted = Wanted { tenant, key, version, needed, items: 1, max_sealed: MAX_SEALED };
        Self::begin(view, &wanted, without, distance)
    }

    /// Like [`PartialCollector::start`], for a gateway's request.
    ///
    /// # Errors
    /// As [`PartialCollector::start`].
    pub fn for_gateway(
        view: &View,
        request: &GatewayRequest,
        version: Option<VersionId>,
        without: &[NodeId],
        distance: impl Fn(&NodeId) -> Option<Duration>,
    ) -> Result<Self, WireError> {
        Self::begin(view, &Wanted::by_gateway(request, version), without, distance)
    }

    fn begin(
        view: &View,
        wanted: &Wanted,
        without: &[NodeId],
        distance: impl Fn(&NodeId) -> Option<Duration>,
    ) -> Result<Self, WireError> {
        let (answer, committees) = prepare(view, wanted, without).ok_or_else(|| {
            let what = "this node has not received all data for this key yet; ask another";
            WireError::new(Code::QuorumUnavailable, what)
        })?;
        // The agent would most likely have to exclude an accused custodian's partial anyway.
        let tenant = view.tenant(&wanted.tenant);
        let is_accused = |member: &NodeId| tenant.is_some_and(|tenant| tenant.tenant().is_accused(member));
        let distance = |member: &NodeId| match *member == view.me {
            _ if is_accused(member) => Some(hedge::LAST),
            true => Some(Duration::ZERO),
            false => distance(member),
        };
        let sharings = committees.iter().flat_map(|committee| &committee.sharings);
        let Plan { first: mut due, mut spares, mut rest, pause } =
            hedge::plan(sharings.map(|sharing| (&sharing.members, sharing.threshold)), distance);
        due.remove(&view.me);
        spares.remove(&view.me);
        rest.remove(&view.me);
        Ok(Self {
            me: view.me,
            items: wanted.items,
            max_sealed: wanted.max_sealed,
            answer,
            committees,
            due,
            rest,
            spares,
            hedge_at: pause.min(TIMEOUT),
            late: BTreeSet::new(),
            pending: BTreeSet::new(),
            is_short: false,
            refusals: BTreeMap::new(),
        })
    }

    /// Also waits for this node's own contribution ([`PartialCollector::receive_own`]). Call it before the first
    /// `next`.
    pub fn expect_own_contribution(&mut self) {
        self.pending.insert(self.me);
    }

    /// Adapts the first queries to the node's situation. It `is_busy` if other collections run. Call it before the first `next`.
    ///
    /// A request with several items counts as several requests.
    pub fn adapt(&mut self, recent: &mut RecentAnswers, is_busy: bool, now: BootTime) {
        if is_busy || self.items > 1 {
            self.due.retain(|custodian| !self.spares.contains(custodian));
            self.rest.extend(&self.spares);
            self.hedge_at = recent.pause(self.items, self.hedge_at);
        }
        self.due.extend(self.rest.extract_if(.., |custodian| recent.take_probe(custodian, now)));
    }

    /// Notes what the finished collection has shown. `took` is its time, if it succeeded.
    pub fn report_to(&self, recent: &mut RecentAnswers, took: Option<Duration>, now: BootTime) {
        let silent = self.late.intersection(&self.pending);
        silent.filter(|custodian| **custodian != self.me).for_each(|custodian| recent.note_overdue(*custodian, now));
        if let Some(took) = took {
            recent.note_time(self.items, took);
        }
    }

    /// Returns what to do at this time.
    pub fn next(&mut self, elapsed: Duration) -> Next<QuorumReleased> {
        if !self.due.is_empty() {
            return self.query();
        }
        if self.committees.iter().all(CommitteeParts::is_enough) {
            return Next::Done(Ok(self.finish()));
        }
        let hopeful = self.count_able(|member| self.pending.contains(member) || self.rest.contains(member));
        if elapsed >= TIMEOUT || hopeful.iter().any(|(may_give, threshold)| may_give < threshold) {
            return Next::Done(Err(self.failure()));
        }
        if self.is_short || self.pending.is_empty() {
            self.due = std::mem::take(&mut self.rest);
        } else if elapsed >= self.hedge_at && !self.rest.is_empty() {
            self.late.extend(&self.pending);
            // Spares that were left out get one more pause before all others are queried.
            let spares: BTreeSet<NodeId> =
                self.rest.extract_if(.., |custodian| self.spares.contains(custodian)).collect();
            self.due = if spares.is_empty() { std::mem::take(&mut self.rest) } else { spares };
            self.hedge_at *= 2;
        }
        if !self.due.is_empty() {
            return self.query();
        }
        if self.pending.is_empty() {
            return Next::Done(Err(self.failure()));
        }
        Next::Wait(if self.rest.is_empty() { TIMEOUT } else { self.hedge_at })
    }

    fn query(&mut self) -> Next<QuorumReleased> {
        let due = std::mem::take(&mut self.due);
        self.pending.extend(&due);
        Next::Query(due)
    }

    /// Stops waiting for custodians that cannot be reached.
    pub fn unreachable(&mut self, custodians: &BTreeSet<NodeId>) {
        self.is_short |= !custodians.is_empty();
        self.pending.retain(|custodian| !custodians.contains(custodian));
    }

    /// Records this node's own contribution.
    pub fn receive_own(&mut self, verdicts: Vec<Verdict>) {
        verdicts.into_iter().for_each(|verdict| self.record(self.me, verdict));
        self.pending.remove(&self.me);
    }

    /// Records a response, unless its node is not a custodian or was excluded by the agent. A late response to an
    /// earlier attempt of the agent counts.
    pub fn receive(&mut self, from: NodeId, verdict: Verdict) {
        let mut sharings = self.committees.iter().flat_map(|committee| &committee.sharings);
        if sharings.any(|sharing| sharing.members.contains(&from)) {
            self.record(from, verdict);
        }
    }

    fn record(&mut self, from: NodeId, verdict: Verdict) {
        match verdict {
            Verdict::Partial(part) if part.sealed.len() > self.max_sealed => {
                self.pending.remove(&from);
                self.is_short = true;
            }
            Verdict::Partial(part) => {
                if let Some(committee) = self.committees.get_mut(usize::from(part.committee)) {
                    committee.add(from, part);
                }
                if !self.committees.iter().any(|committee| committee.waits_for(&from)) {
                    self.pending.remove(&from);
                }
            }
            Verdict::No(refusal) => {
                self.refusals.insert(from, refusal.code);
                self.pending.remove(&from);
                self.is_short = true;
            }
            Verdict::Voted | Verdict::Counted(_) => {}
        }
    }

    /// Returns for each committee how many members have contributed or may still do so, and how many are needed.
    fn count_able(&self, may_contribute: impl Fn(&NodeId) -> bool) -> Vec<(usize, usize)> {
        let able = |sharing: &EpochParts| {
            let is_able = |member: &&NodeId| sharing.parts.contains_key(member) || may_contribute(member);
            sharing.members.iter().filter(is_able).count()
        };
        self.committees.iter().map(|committee| committee.nearest(able)).collect()
    }

    /// Returns true if custodians were not ready, and may have been enough with these. `own` is this node, if it was not ready.
    pub fn only_lacks_ready_custodians(&self, own: Option<NodeId>) -> bool {
        let not_ready = self.refusals.iter().filter(|(_, code)| **code == RefusalCode::NotReady).map(|(node, _)| *node);
        let not_ready: BTreeSet<NodeId> = not_ready.chain(own).collect();
        let able =
            self.count_able(|member| [&not_ready, &self.pending, &self.rest].iter().any(|some| some.contains(member)));
        !not_ready.is_empty() && able.iter().all(|(may_give, threshold)| may_give >= threshold)
    }

    fn failure(&self) -> WireError {
        let codes: Vec<RefusalCode> = self.refusals.values().copied().collect();
        let error = most_common_refusal(&codes);
        if error.code != Code::QuorumUnavailable {
            return error;
        }
        // If one committee can no longer reach its threshold, the collection ends without waiting for the others.
        // Custodians that were never queried do not count, because they may be unreachable, too.
        let mut short = self.shortfall(&self.count_able(|member| self.pending.contains(member)));
        if short.is_empty() {
            short = self.shortfall(&self.count_able(|_| false));
        }
        WireError::new(error.code, format!("too few custodians could answer in time: {short}"))
    }

    /// Describes what is missing, from the count and the threshold of each committee and then of each hardware term.
    fn shortfall(&self, counts: &[(usize, usize)]) -> String {
        let terms = &self.answer.hardware;
        let (committees, answers) = counts.split_at(counts.len().saturating_sub(terms.len()));
        let partials = describe_shortfall("partials needed", committees);
        let silent = terms.iter().zip(answers).filter(|(_, (have, needed))| have < needed);
        let silent = silent.map(|(term, _)| missing_term(&term.name));
        [partials].into_iter().filter(|text| !text.is_empty()).chain(silent).collect::<Vec<_>>().join(", ")
    }

    /// Returns the response with the partials of each committee's newest epoch that has enough.
    fn finish(&mut self) -> QuorumReleased {
        let newest = |committee: CommitteeParts| committee.sharings.into_iter().rev().find(EpochParts::is_enough);
        let chosen: Vec<EpochParts> = std::mem::take(&mut self.committees).into_iter().filter_map(newest).collect();
        QuorumReleased {
            committees: chosen.iter().map(|of| of.public.clone()).filter(|public| !public.is_empty()).collect(),
            partials: chosen.into_iter().flat_map(|sharing| sharing.parts).map(sealed).collect(),
            ..self.answer.clone()
        }
    }
}

fn sealed((custodian, part): (NodeId, PartialReply)) -> SealedPartial {
    SealedPartial {
        custodian,
        committee: part.committee,
        epoch: part.epoch,
        expires: part.expires,
        sealed: part.sealed,
        audit: AuditRef { node: custodian, sequence: part.audit },
    }
}

/// Returns the response without its partials, and the committees that must contribute. Returns `None` if this node
/// lacks data for the key.
fn prepare(view: &View, wanted: &Wanted, without: &[NodeId]) -> Option<(QuorumReleased, Vec<CommitteeParts>)> {
    let tenant = view.tenant(&wanted.tenant)?;
    let state = tenant.tenant();
    let key = state.keys.get(&wanted.key)?;
    let keyring = state.keyrings.get(&key.keyring)?;
    let version = wanted.version?;
    let wrapped = &key.versions.iter().find(|known| known.wrapped.version == version)?.wrapped;
    let root = state.roots.get(&keyring.root_of(&wrapped.sealed_to(key.keyring))?)?;
    if !tenant.sharings.contains_key(&root.id) {
        return None;
    }
    let (capsule, hardware): (Vec<u8>, &[ServedTerm]) = match wanted.needed {
        Needed::Capsule => (tenant.blobs.get(&wrapped.ciphertext)?.to_vec(), &root.hardware),
        Needed::Shares | Needed::Seats | Needed::AgreeingSeats => (Vec::new(), &[]),
    };
    let seats = match wanted.needed {
        Needed::Capsule | Needed::Shares => None,
        Needed::Seats | Needed::AgreeingSeats => Some(SeatTable::from_root(root)?),
    };
    let has_seat = |member: &NodeId| seats.as_ref().is_none_or(|seats| seats.seat_of(member).is_some());
    let threshold = |spec: &CommitteeSpec| match &seats {
        None => spec.quorum().to_open(),
        Some(seats) if wanted.needed == Needed::AgreeingSeats => {
            let members = seats.holders().iter().flatten().count();
            Quorum { members, threshold: seats.threshold().into(), faults: spec.faults.into() }.to_open_safely()
        }
        Some(seats) => seats.threshold().into(),
    };
    let counts = |member: &&NodeId| has_seat(member) && !without.contains(member);
    let sharing = |(epoch, spec, public): (u32, &CommitteeSpec, &[u8])| EpochParts {
        epoch,
        public: public.to_vec(),
        members: spec.members.iter().filter(counts).copied().collect(),
        threshold: threshold(spec),
        parts: BTreeMap::new(),
    };
    let committees = root
        .committees
        .iter()
        .map(|committee| CommitteeParts { sharings: committee.sharings().map(sharing).collect() });
    let terms = hardware.iter().map(|served| {
        let members = state.servers_of(served).into_iter().filter(|node| !without.contains(node)).collect();
        let parts = BTreeMap::new();
        CommitteeParts { sharings: vec![EpochParts { epoch: 0, public: Vec::new(), members, threshold: 1, parts }] }
    });
    let answer = QuorumReleased {
        key: wanted.key,
        version,
        keyring: key.keyring,
        root: root.id,
        capsule,
        committees: Vec::new(),
        hardware: hardware.iter().map(|served| served.term.clone()).collect(),
        envelope: wrapped.envelope.filter(|_| wanted.needed == Needed::Capsule).map(|envelope| envelope.hash),
        partials: Vec::new(),
    };
    Some((answer, committees.chain(terms).collect()))
}

#[cfg(test)]
mod tests;
