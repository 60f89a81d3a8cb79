//! Counts openings, so that an approval for N openings permits N on all nodes together.
//!
//! Such an approval has the numbers from 0 to N − 1. Before a node uses it, custodians give the opening one of them
//! ([`super::collect::OpeningCollector`]). A custodian never gives a number to two openings of one approval. The
//! approval permits an opening once a quorum of custodians gave it the same number. Two quorums have an honest
//! custodian in common, so there is at most one opening for each number, whatever dishonest nodes do.
//!
//! - A lessee asks before it releases a key, and each custodian before it contributes to one. So none of them relies on
//!   another's word.
//! - A machine that repeats its request asks for the same opening, which keeps its number for [`REPEAT_TIME`].
//! - A custodian records a number before it answers. After a restart, it reads its audit log.
//! - Of an approval that has ended, it remembers only a short hash and the count. If such an approval ever counts again, for
//!   example because a later decision was voided, it is used up.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::audit::{AuditKind, AuditRecord, CountedOpening, Outcome};
use keymesh_wire::ids::{BlobHash, NodeId, StatementId, TenantId};
use keymesh_wire::limits::APPROVAL_USES;
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::time::{Millis, Now, WallTime};

use super::memory::CustodianMemory;
use super::message::{CountRequest, CountedNumbers, Refusal, RefusalCode, WantedNumber};
use super::partial::refusal;
use crate::release::opening_id;
use crate::state::tenant::{ApprovalDecision, TenantState};
use crate::view::View;

/// Time after the last use of an approval from which on a block shows that the node knows the approval.
const KNOWN_AFTER: Millis = Millis::seconds(3600);

/// Time for which an opening keeps its number. A copy of the machine could otherwise repeat it until the approval ends.
pub(crate) const REPEAT_TIME: Millis = Millis::seconds(120);

/// The first bytes of an approval's id.
type ShortId = [u8; 8];

fn short_id(approval: &StatementId) -> ShortId {
    std::array::from_fn(|place| approval.as_bytes()[place])
}

/// The openings that a node counted for each approval.
#[derive(Debug, Default)]
pub struct OpeningCounts {
    /// Those to which it gave a number, as a custodian.
    numbered: BTreeMap<StatementId, BTreeMap<u32, Numbered>>,
    /// Those for which a key or a partial left the node.
    released: BTreeMap<StatementId, BTreeSet<BlobHash>>,
    /// The time of the last record about each of these approvals, by tenant.
    last_used: BTreeMap<TenantId, BTreeMap<StatementId, WallTime>>,
    /// The counts of approvals that have ended.
    ended: BTreeMap<ShortId, u16>,
}

#[derive(Debug, Clone, Copy)]
struct Numbered {
    opening: BlobHash,
    /// True if the audit record is durable.
    is_recorded: bool,
    /// The time at which the opening got the number.
    since: WallTime,
}

impl OpeningCounts {
    /// Reads a record of the node's audit log, at start and whenever it has written one.
    pub fn record(&mut self, record: &AuditRecord) {
        let Some(approvals) = record.approvals.as_ref().filter(|_| record.outcome == Outcome::Allowed) else { return };
        if let Some(tenant) = record.tenant.filter(|_| !approvals.is_empty()) {
            self.last_used.entry(tenant).or_default().extend(approvals.iter().map(|approval| (*approval, record.time)));
        }
        let Some(CountedOpening { id, numbers }) = &record.opening else {
            return approvals.iter().for_each(|approval| self.record_earlier(approval, record));
        };
        for (approval, number) in approvals.iter().zip(numbers) {
            let numbered = Numbered { opening: *id, is_recorded: true, since: record.time };
            self.numbered.entry(*approval).or_default().insert(*number, numbered);
        }
        if numbers.is_empty() {
            for approval in approvals {
                let released = self.released.entry(*approval).or_default();
                if released.len() < APPROVAL_USES as usize {
                    released.insert(*id);
                }
            }
        }
    }

    /// Reads the record of a release by an earlier version, which counted only these. It has a number of its own.
    fn record_earlier(&mut self, approval: &StatementId, record: &AuditRecord) {
        let shown = record.receipt.as_deref().and_then(VerifiedReceipt::read_own);
        let opening = opening_id(record.request, shown.map(|shown| shown.receipt.hash()));
        let numbers = self.numbered.entry(*approval).or_default();
        if !numbers.values().any(|numbered| numbered.opening == opening)
            && let Some(number) = (0..APPROVAL_USES).find(|number| !numbers.contains_key(number))
        {
            numbers.insert(number, Numbered { opening, is_recorded: true, since: record.time });
        }
    }

    /// Forgets the openings of approvals that have ended.
    pub fn forget_ended(&mut self, view: &View) {
        let mut last_used = std::mem::take(&mut self.last_used);
        for (tenant, approvals) in &mut last_used {
            let Some(state) = view.tenant(tenant).map(|held| held.tenant()) else { continue };
            let decisions = state.approvals.values().flat_map(|decisions| decisions.values());
            let lasting: BTreeSet<StatementId> = decisions.map(|decision| decision.statement).collect();
            let has_ended = |approval: &StatementId, used: &mut WallTime| {
                used.plus(KNOWN_AFTER) < state.last_block && !lasting.contains(approval)
            };
            for (approval, _) in approvals.extract_if(.., has_ended) {
                self.ended.insert(short_id(&approval), u16::try_from(self.count(&approval)).unwrap_or(u16::MAX));
                self.numbered.remove(&approval);
                self.released.remove(&approval);
            }
        }
        last_used.retain(|_, approvals| !approvals.is_empty());
        self.last_used = last_used;
    }

    /// Returns the number of openings that an approval was used for.
    pub fn count(&self, approval: &StatementId) -> u32 {
        if let Some(count) = self.ended.get(&short_id(approval)) {
            return u32::from(*count);
        }
        // An opening can have several numbers. One that it got after the time for repetitions is a further use.
        let mut numbered: Vec<&Numbered> = self.numbered.get(approval).into_iter().flat_map(BTreeMap::values).collect();
        numbered.sort_by_key(|one| (one.opening, one.since));
        numbered
            .dedup_by(|later, first| later.opening == first.opening && later.since <= first.since.plus(REPEAT_TIME));
        let counted: BTreeSet<BlobHash> = numbered.iter().map(|one| one.opening).collect();
        let others = self.released.get(approval).map_or(0, |released| released.difference(&counted).count());
        u32::try_from(numbered.len() + others).unwrap_or(u32::MAX)
    }

    /// Returns those of these approvals that are available.
    pub fn available<'s>(&self, decisions: impl Iterator<Item = &'s ApprovalDecision>) -> Vec<StatementId> {
        decisions.filter(|decision| self.is_available(decision)).map(|decision| decision.statement).collect()
    }

    /// Returns true if an approval has openings left, or permits any number.
    pub fn is_available(&self, decision: &ApprovalDecision) -> bool {
        decision
            .max_openings()
            .is_none_or(|most| !self.has_ended(&decision.statement) && self.count(&decision.statement) < most)
    }

    /// Gives an opening the wanted number if it is free and below `most`. Returns all numbers of the approval.
    pub(in crate::custody) fn give(
        &mut self,
        wanted: &WantedNumber,
        opening: BlobHash,
        most: u32,
        now: WallTime,
    ) -> CountedNumbers {
        if self.has_ended(&wanted.approval) {
            return CountedNumbers { own: Vec::new(), others: (0..most).collect() };
        }
        let numbers = self.numbered.entry(wanted.approval).or_default();
        if let Some(number) = wanted.number.filter(|number| *number < most) {
            numbers.entry(number).or_insert(Numbered { opening, is_recorded: false, since: now });
        }
        let is_own = |numbered: &Numbered| numbered.opening == opening && now <= numbered.since.plus(REPEAT_TIME);
        let (own, others) = numbers.iter().partition::<Vec<_>, _>(|(_, numbered)| is_own(numbered));
        let numbers = |of: Vec<(&u32, &Numbered)>| of.into_iter().map(|(number, _)| *number).collect();
        CountedNumbers { own: numbers(own), others: numbers(others) }
    }

    fn has_ended(&self, approval: &StatementId) -> bool {
        self.ended.contains_key(&short_id(approval))
    }

    fn is_recorded(&self, approval: &StatementId, number: u32) -> bool {
        let numbered = self.numbered.get(approval).and_then(|numbers| numbers.get(&number));
        numbered.is_some_and(|numbered| numbered.is_recorded)
    }
}

/// What a custodian counted.
#[derive(Debug)]
pub(super) struct Numbers {
    pub(super) numbers: Vec<CountedNumbers>,
    /// The audit record to write before it answers, if the opening has new numbers.
    pub(super) record: Option<AuditRecord>,
}

/// Counts an opening for a lessee or another custodian.
///
/// # Errors
/// [`RefusalCode::NotReady`] if this node does not know the approvals or counts nothing now; [`RefusalCode::Refused`]
/// if the other node may not ask.
pub(super) fn count(
    memory: &CustodianMemory,
    view: &View,
    from: &NodeId,
    request: &CountRequest,
    now: Now,
) -> Result<Numbers, Refusal> {
    let not_ready = |what: &str| refusal(RefusalCode::NotReady, what);
    let tenant = view.tenant(&request.tenant).filter(|_| !view.fenced.contains(&request.tenant));
    let state = tenant.ok_or_else(|| not_ready("this node does not count for the tenant now"))?.tenant();
    if state.cloned.contains(from) || !view.counts(state, from) {
        return Err(refusal(RefusalCode::Refused, "the node is not admitted, or not placed by the tenant"));
    }
    if !is_counter(state, view, request) {
        return Err(not_ready("this node is no custodian of the key, or knows other ones"));
    }
    if request.approvals.len() > CountRequest::MAX_APPROVALS {
        return Err(refusal(RefusalCode::Refused, "too many approvals"));
    }
    let decisions = state.approvals.get(&(request.agent, request.key));
    let limit = |wanted: &WantedNumber| {
        let decision = decisions?.values().find(|decision| decision.statement == wanted.approval)?;
        decision.uses.filter(|_| decision.needs_count() && decision.until > now.wall)
    };
    let limits: Option<Vec<u32>> = request.approvals.iter().map(limit).collect();
    let limits = limits.ok_or_else(|| not_ready("this node does not know the approval, or it has ended"))?;
    let mut remembered = memory.lock();
    let openings = &mut remembered.agents.openings;
    let wanted = request.approvals.iter().zip(limits);
    let numbers: Vec<CountedNumbers> =
        wanted.map(|(wanted, most)| openings.give(wanted, request.opening, most, now.wall)).collect();
    let own = request.approvals.iter().zip(&numbers);
    let own = own.flat_map(|(wanted, numbers)| numbers.own.iter().map(move |number| (wanted.approval, *number)));
    let new = own.filter(|(approval, number)| !openings.is_recorded(approval, *number));
    let (approvals, new): (Vec<StatementId>, Vec<u32>) = new.unzip();
    let record = (!approvals.is_empty()).then(|| AuditRecord {
        tenant: Some(request.tenant),
        asker: Some(request.agent),
        keyring: state.keys.get(&request.key).map(|key| key.keyring),
        key: Some(request.key),
        approvals: Some(approvals),
        opening: Some(CountedOpening { id: request.opening, numbers: new }),
        ..AuditRecord::new(AuditKind::ApprovalUse, Outcome::Allowed, now.wall, view.me, request.request)
    });
    Ok(Numbers { numbers, record })
}

/// Returns true if this node is a custodian of the key's root, in the epochs that the other node knows.
///
/// A custodian that has agreed to hand over to others counts for neither side until all have decided.
fn is_counter(state: &TenantState, view: &View, request: &CountRequest) -> bool {
    let Some(root) = state.counting_root(&request.key).filter(|root| root.has_custodian(&view.me)) else {
        return false;
    };
    let epochs = root.committees.iter().map(|committee| committee.epoch);
    let is_frozen = root.committees.iter().any(|committee| committee.frozen);
    epochs.eq(request.epochs.iter().copied()) && !is_frozen && !state.is_moving(&view.me)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Approval, Body, Role, Scope, Verdict as Opinion};
    use keymesh_wire::ids::RequestId;

    use super::*;
    use crate::custody::answering::{self, Next};
    use crate::custody::message::Verdict;
    use crate::custody::test_mesh::{NOW, TestMesh};
    use crate::release::{Recorded, ReleaseRequest, RequestHistory, Source, approvals_to_count};
    use crate::state::tests::document_builder::*;

    /// A tenant whose policy requires an approval, and the request to count the first opening.
    struct Scene {
        fixture: TestMesh,
        request: CountRequest,
    }

    impl Scene {
        /// Lea approves so many openings.
        fn new(uses: u32) -> Self {
            let mut fixture = TestMesh::new();
            fixture.tenant.sign("ann", &policy("permit(principal, action, resource) when { context.approvals >= 1 };"));
            for name in ["lea", "mo"] {
                fixture.tenant.sign("ann", &grant(name, Role::Approver, Scope::Tenant));
            }
            let mut scene = Self {
                request: CountRequest {
                    request: RequestId::from_bytes([9; 16]),
                    tenant: fixture.tenant_id(),
                    agent: who("agent"),
                    key: fixture.key,
                    opening: BlobHash::from_bytes([1; 32]),
                    epochs: vec![0],
                    approvals: Vec::new(),
                },
                fixture,
            };
            let approval = scene.approve("lea", Some(uses));
            scene.request.approvals = vec![WantedNumber { approval, number: None }];
            scene
        }

        fn approve(&mut self, name: &str, uses: Option<u32>) -> StatementId {
            let (agent, key, keyring) = (who("agent"), self.fixture.key, self.fixture.keyring);
            let until = NOW.wall.plus(Millis::seconds(60));
            let approval = Approval { agent, key, keyring, verdict: Opinion::Approve, until, uses, request: None };
            self.fixture.tenant.sign(name, &Body::Approve(approval))
        }

        fn ask(&self, memory: &CustodianMemory, from: &str, opening: u8, number: Option<u32>) -> Next {
            let mut request = CountRequest { opening: BlobHash::from_bytes([opening; 32]), ..self.request.clone() };
            request.approvals[0].number = number;
            answering::count(memory, self.fixture.node("n3").view(), &who(from), &request, NOW)
        }

        /// Lets the custodian n3 give an opening this number. Returns the opening's numbers, and the audit record if there is a
        /// new one.
        fn count(&self, memory: &CustodianMemory, opening: u8, number: Option<u32>) -> (Vec<u32>, Option<AuditRecord>) {
            let (next, record) = match self.ask(memory, "n2", opening, number) {
                Next::Record(recording) => {
                    let record = recording.record().clone();
                    (recording.written(Some(Recorded::danger_unwritten(1))), Some(record))
                }
                next => (next, None),
            };
            let Next::Answer(verdicts) = next else { panic!("an answer") };
            let [Verdict::Counted(numbers)] = &verdicts[..] else { panic!("{verdicts:?}") };
            (numbers[0].own.clone(), record)
        }
    }

    fn memory() -> CustodianMemory {
        CustodianMemory::new(Millis::seconds(30))
    }

    #[test]
    fn a_number_belongs_to_one_opening_also_after_a_restart() {
        let (scene, first) = (Scene::new(2), memory());
        assert_eq!(scene.count(&first, 1, None), (Vec::new(), None));
        let (own, record) = scene.count(&first, 1, Some(0));
        let record = record.expect("recorded before the answer");
        assert_eq!((own, record.kind), (vec![0], AuditKind::ApprovalUse));
        assert_eq!(scene.count(&first, 1, None), (vec![0], None), "the machine repeats its request");
        assert!(scene.count(&first, 2, Some(0)).0.is_empty(), "it belongs to the first opening");
        assert!(scene.count(&first, 2, Some(2)).0.is_empty(), "only two are approved");
        assert_eq!(scene.count(&first, 2, Some(1)).0, [1]);
        let restarted = memory();
        restarted.load_record(&record, WallTime(0));
        assert!(scene.count(&restarted, 2, Some(0)).0.is_empty());
        assert_eq!(scene.count(&restarted, 1, None).0, [0]);
    }

    #[test]
    fn an_approval_is_forgotten_after_its_end_and_never_permits_an_opening_again() {
        let (scene, memory) = (Scene::new(2), memory());
        let approval = scene.request.approvals[0].approval;
        scene.count(&memory, 1, Some(0));
        let mut later = Scene::new(2);
        let remembered = |scene: &Scene| {
            let openings = &mut memory.lock().agents.openings;
            openings.forget_ended(scene.fixture.node("n3").view());
            (openings.numbered.len() + openings.last_used.len(), openings.count(&approval))
        };
        later.fixture.agree_on_block(1);
        assert_eq!(remembered(&later), (2, 1), "it has not ended");
        later.fixture.tenant.wait(Millis(2 * KNOWN_AFTER.0));
        later.fixture.agree_on_block(2);
        assert_eq!(remembered(&later), (0, 1));
        for number in [0, 1] {
            assert!(scene.count(&memory, 2, Some(number)).0.is_empty(), "in a state in which it counts");
        }
    }

    #[test]
    fn a_late_repetition_is_another_opening() {
        let (mut counts, approval) = (OpeningCounts::default(), StatementId::from_bytes([1; 32]));
        let mut own = |number, seconds| {
            let now = WallTime(0).plus(Millis::seconds(seconds));
            counts.give(&WantedNumber { approval, number: Some(number) }, BlobHash::from_bytes([2; 32]), 2, now).own
        };
        assert_eq!([own(0, 0), own(0, 120), own(0, 121), own(1, 122)], [vec![0], vec![0], vec![], vec![1]]);
        assert_eq!(counts.count(&approval), 2);
    }

    #[test]
    fn a_repeated_request_is_recorded_until_a_record_is_durable() {
        let (scene, memory) = (Scene::new(1), memory());
        let Next::Record(first) = scene.ask(&memory, "n2", 1, Some(0)) else { panic!("a record") };
        assert!(matches!(scene.ask(&memory, "n2", 1, None), Next::Record(_)));
        let Next::Answer(verdicts) = first.written(None) else { panic!("an answer") };
        assert!(matches!(verdicts[..], [Verdict::No(_)]), "nothing counts without a record");
    }

    #[test]
    fn releases_by_earlier_versions_have_numbers() {
        let (scene, memory) = (Scene::new(2), memory());
        let request = RequestId::from_bytes([3; 16]);
        let record = AuditRecord {
            approvals: Some(vec![scene.request.approvals[0].approval]),
            ..AuditRecord::new(AuditKind::Release, Outcome::Allowed, WallTime(0), who("n3"), request)
        };
        memory.load_record(&record, WallTime(0));
        assert!(scene.count(&memory, 1, Some(0)).0.is_empty());
        assert_eq!(scene.count(&memory, 1, Some(1)).0, [1]);
    }

    #[test]
    fn only_nodes_of_the_tenant_ask_custodians_of_the_same_epoch() {
        let (mut scene, memory) = (Scene::new(1), memory());
        let code = |next| match next {
            Next::Answer(verdicts) => match &verdicts[..] {
                [Verdict::No(refusal)] => refusal.code,
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        };
        assert_eq!(code(scene.ask(&memory, "n9", 1, Some(0))), RefusalCode::Refused);
        scene.request.epochs = vec![1];
        assert_eq!(code(scene.ask(&memory, "n2", 1, Some(0))), RefusalCode::NotReady);
        scene.request.epochs = vec![0];
        scene.request.approvals[0].approval = StatementId::from_bytes([7; 32]);
        assert_eq!(code(scene.ask(&memory, "n2", 1, Some(0))), RefusalCode::NotReady);
        let view = scene.fixture.node("n2").view().clone();
        let next = answering::count(&memory, &view, &who("n3"), &scene.request, NOW);
        assert_eq!(code(next), RefusalCode::NotReady, "n2 is no custodian");
    }

    #[test]
    fn only_approvals_that_a_request_needs_are_counted() {
        let mut scene = Scene::new(1);
        let (tenant, key) = (scene.request.tenant, scene.request.key);
        let asked = |remembered| ReleaseRequest {
            agent: who("agent"),
            tenant,
            key,
            version: None,
            request: RequestId::from_bytes([1; 16]),
            trace: None,
            remembered,
            client: None,
        };
        let approval = scene.request.approvals[0].approval;
        let counted = RequestHistory { counted: vec![approval], ..RequestHistory::default() };
        let used_up = RequestHistory { used_up: vec![approval], ..RequestHistory::default() };
        let to_count = |scene: &Scene, remembered, source| {
            approvals_to_count(scene.fixture.node("n2").view(), &mut asked(remembered), source, NOW.wall)
        };
        assert_eq!(to_count(&scene, RequestHistory::default(), Source::Lessee), [approval]);
        assert!(to_count(&scene, RequestHistory::default(), Source::Custodians).is_empty(), "the wrong class");
        assert!(to_count(&scene, counted, Source::Lessee).is_empty());
        assert!(to_count(&scene, used_up, Source::Lessee).is_empty());
        scene.approve("mo", None);
        assert!(to_count(&scene, RequestHistory::default(), Source::Lessee).is_empty(), "Mo permits any number");
    }
}
