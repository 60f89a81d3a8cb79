//! Releases: decides which agent receives which key, based only on the published view.
//!
//! [`decide`] makes a lessee's decision about a key of a leased keyring, in the simulator and in every worker of a
//! node. Its result cannot be turned into a key before the audit record that comes with it is on stable storage (I7),
//! because [`Prepared::release`] requires proof of that. It also checks the lease and the permission again, because
//! time has passed: once a node has reported that it knows a denial, it releases nothing that it permitted earlier
//! (I6).
//!
//! An unauthorised client always receives the same [`Decision::Refuse`]; only the audit record contains the reason. The
//! node fetches nothing and requests no lease for such a client.

mod counting;
mod proof;
mod quote;
mod recorded;
mod refused;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use keymesh_wire::audit::{AuditKind, AuditRecord, CountedOpening, Outcome};
use keymesh_wire::body::{CustodyClass, GenerationRef, InstanceFacts, Scope, WrappedVersion};
use keymesh_wire::ids::{
    BlobHash, KeyId, KeyringId, NodeId, PrincipalId, RequestId, RootId, StatementId, TenantId, VersionId,
};
use keymesh_wire::label::VersionLabel;
use keymesh_wire::reason::Reason;
pub use keymesh_wire::reason::texts::RENEWAL_REFUSED;
use keymesh_wire::right::{AccessStatus, AccessTerms};
use keymesh_wire::sealing::SealError;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Now, WallTime};

use crate::mutant::{self, Mutant};
use crate::policy::{self, Action, Permits, RequestFacts, facts};
use crate::state::tenant::{ByRoot, Claim, Key, Keyring, Opening, TenantState, launcher_scope};
use crate::view::{BoundAgent, KeyTarget, Lease, TenantView, View, class_name, releasable};

pub use counting::CountedApprovals;
pub(crate) use counting::opening_id;
pub use quote::{Attestation, ShownQuote};
pub use recorded::Recorded;
pub use refused::{Denied, RefusalReason};

/// The reason why a lessee does not release a key of a quorum keyring to an authorised agent.
pub(crate) const IS_QUORUM: &str = "the keyring is a quorum keyring; send a quorum request";

/// The reason why custodians do not open a key of a leased keyring for an authorised agent.
pub(crate) const IS_LEASED: &str = "the keyring is leased; send the request to a lessee";

/// An agent's request for a key. The session has proved that the agent holds its private key.
#[derive(Debug, Clone)]
pub struct ReleaseRequest {
    pub agent: PrincipalId,
    pub tenant: TenantId,
    pub key: KeyId,
    /// The requested version, or `None` for the newest.
    pub version: Option<VersionId>,
    pub request: RequestId,
    /// The trace that the request belongs to.
    pub trace: Option<String>,
    /// This node's history of the agent and its approvals.
    pub remembered: RequestHistory,
    /// The registered client for which the agent asks, if it is a gateway.
    pub client: Option<String>,
}

/// Facts about a request that this node has established itself, mostly from its own records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestHistory {
    /// True if the agent sent a receipt that continues the known history of its volume.
    pub receipt: bool,
    /// True if the node has seen receipts of this volume before.
    pub is_known_volume: bool,
    /// The link of the agent's receipt, by which an approval can name this request. Absent if another process made it.
    pub link: Option<BlobHash>,
    /// What an agent without a receipt repeats when it signs its request again, with another id.
    pub attempt: Option<BlobHash>,
    /// The approvals for which custodians have counted this opening: see [`approvals_to_count`].
    pub counted: Vec<StatementId>,
    /// Approvals that other openings have used up.
    pub used_up: Vec<StatementId>,
    /// The result of verifying the quote and the proof that came with the request or its session.
    pub quote: Attestation,
}

impl ReleaseRequest {
    /// Returns the id of the opening that approvals are counted for. It stays the same when an agent repeats its
    /// request.
    pub(crate) fn opening_id(&self) -> BlobHash {
        let repeated = self.remembered.link.or(self.remembered.attempt);
        repeated.unwrap_or_else(|| opening_id(self.request, None))
    }
}

impl RequestHistory {
    /// Returns the opening for which approvals are counted at `now`, for a machine with this launcher.
    fn opening<'o>(&'o self, launched_by: &'o str, now: WallTime) -> Opening<'o> {
        Opening { launched_by, receipt: self.link, counted: &self.counted, now }
    }

    /// Adds what custodians have counted.
    pub fn add(&mut self, approvals: CountedApprovals) {
        self.counted.extend(approvals.counted);
        self.used_up.extend(approvals.used_up);
    }
}

/// The decision about a request.
#[derive(Debug)]
pub enum Decision {
    /// The key may be released once the record is durable.
    Release(Grant),
    /// The request is refused. The record contains the reason.
    Refuse,
    /// The request is permitted, but this node has no lease. Nothing is recorded yet; decide again after obtaining one.
    NeedLease {
        /// The generation to lease.
        generation: GenerationRef,
    },
    /// The request is permitted, but this node cannot serve it now. Another node may be able to, or this one a little
    /// later. Nothing is recorded. Only authorised agents receive this answer.
    Elsewhere {
        /// The reason why this node cannot serve it.
        why: &'static str,
    },
}

/// A permitted release that is not carried out yet.
#[derive(Debug)]
pub struct Grant {
    request: ReleaseRequest,
    decided_on: Arc<TenantView>,
    lease: Arc<Lease>,
    label: VersionLabel,
    ciphertext: Arc<[u8]>,
    envelope: Option<BlobHash>,
}

/// An error that stops a release after it was recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// The lease ended between the decision and the release.
    #[error("the lease ended before the key left")]
    LeaseEnded,
    /// A denial or another change arrived between the decision and the release. Decide again.
    #[error("the permission ended before the key left")]
    NoLongerPermitted,
    /// The stored ciphertext cannot be decrypted with the key of the keyring's generation.
    #[error("the key's ciphertext cannot be decrypted: {0}")]
    Ciphertext(#[from] SealError),
}

/// A grant with the decrypted key, which stays inside until the audit record is durable.
#[derive(Debug)]
pub struct Prepared {
    request: ReleaseRequest,
    decided_on: Arc<TenantView>,
    lease: Arc<Lease>,
    version: VersionId,
    key: Result<SecretBytes, SealError>,
}

impl Grant {
    /// Decrypts and returns the data key after the record is durable, if the current `view` still permits the release.
    pub fn open(self, recorded: &Recorded, view: &View, now: Now) -> Result<SecretBytes, GrantError> {
        self.prepare().release(recorded, view, now)
    }

    /// Decrypts the key, the slowest part of a release, so that it can run while the record is written.
    pub fn prepare(self) -> Prepared {
        Prepared {
            key: self.lease.secret.open(&self.label.bytes(), &self.ciphertext, self.envelope, &self.decided_on.blobs),
            version: self.version(),
            request: self.request,
            decided_on: self.decided_on,
            lease: self.lease,
        }
    }

    /// Returns the version to release.
    pub fn version(&self) -> VersionId {
        self.label.version
    }
}

impl Prepared {
    /// Returns the data key after the record is durable, if the current `view` still permits the release.
    pub fn release(self, recorded: &Recorded, view: &View, now: Now) -> Result<SecretBytes, GrantError> {
        recorded.assert_allows(self.request.request);
        if self.lease.is_over(now) {
            return Err(GrantError::LeaseEnded);
        }
        let lessee = view.tenant(&self.request.tenant).is_some_and(|tenant| may_lease(view, tenant, &view.me));
        if !lessee || !is_still_permitted(view, &self.decided_on, &self.request, now.wall) {
            return Err(GrantError::NoLongerPermitted);
        }
        self.lease.used.store(true, Ordering::Relaxed);
        Ok(self.key?)
    }

    /// Returns the version to release.
    pub fn version(&self) -> VersionId {
        self.version
    }
}

/// Returns true if the current view of a tenant permits a request that an earlier one permitted. This costs nothing if
/// the view is the same and no approval, key, loan or membership can have expired since.
pub(crate) fn is_still_permitted(
    view: &View,
    decided_on: &Arc<TenantView>,
    request: &ReleaseRequest,
    now: WallTime,
) -> bool {
    let Some(current) = view.tenant(&request.tenant) else { return false };
    let state = current.tenant();
    let has_ended = || {
        current.agents.get(&request.agent).is_some_and(|bound| bound.values().any(|agent| agent.claim.has_ended(now)))
    };
    let can_end = state.approvals.contains_key(&(request.agent, request.key))
        || state.expiry_of(&request.key).is_some()
        || state
            .keys
            .get(&request.key)
            .and_then(|key| key.tenure.as_ref())
            .is_some_and(|tenure| !tenure.loans.is_empty())
        || has_ended();
    if Arc::ptr_eq(current, decided_on) && !can_end && view.halt.is_none() {
        return true;
    }
    let mut unused = AuditRecord::new(AuditKind::Release, Outcome::Refused, now, view.me, request.request);
    permit(view, request, &mut unused).is_ok()
}

/// Returns true if a node may lease a tenant's keyrings.
pub(crate) fn may_lease(view: &View, tenant: &TenantView, node: &NodeId) -> bool {
    let state = tenant.tenant();
    view.counts(state, node) && state.nodes.get(node).is_some_and(|placement| placement.lessee)
}

/// Decides about a release from a leased keyring.
pub fn decide(view: &View, request: &ReleaseRequest, now: Now) -> (Decision, AuditRecord) {
    let mut record = record_of(view, request, now);
    let decision = match permit(view, request, &mut record) {
        Ok(permitted) => release(view, request, &permitted, now, &mut record),
        Err(reason) => Err(reason),
    };
    match decision {
        Ok(decision) => (decision, record),
        Err(Denied { cause, text }) => {
            record.refuse(cause, text);
            (Decision::Refuse, record)
        }
    }
}

/// Returns the status of an agent's access to a key that it already has. Only the rules about who may have a key
/// matter, not leases and halts, which decide who releases or receives one.
///
/// If the agent has lost its access, the record contains the reason. Write it only if that is news.
pub fn access_status(view: &View, request: &ReleaseRequest, now: Now) -> (AccessStatus, AuditRecord) {
    let mut record = record_of(view, request, now);
    let evaluated = match view.tenant(&request.tenant) {
        Some(tenant) => evaluate_request(tenant, request, &mut record, Assume::KeyInUse),
        None => Err(RefusalReason::NotServed.into()),
    };
    match evaluated {
        Ok(permitted) => (AccessStatus::Holds(permitted.demand), record),
        Err(_) if mutant::is(Mutant::RenewalNotJudged) => (AccessStatus::Holds(AccessTerms::default()), record),
        Err(refusal) => {
            record.refuse(refusal.because.cause(), format!("{RENEWAL_REFUSED}{}", refusal.because));
            (AccessStatus::Ended(refusal.demand), record)
        }
    }
}

fn record_of(view: &View, request: &ReleaseRequest, now: Now) -> AuditRecord {
    let mut record = AuditRecord::new(AuditKind::Release, Outcome::Refused, now.wall, view.me, request.request);
    record.tenant = Some(request.tenant);
    record.asker = Some(request.agent);
    record.key = Some(request.key);
    record.version = request.version;
    record.trace = request.trace.clone();
    record
}

/// A request that passed the checks of identity, denials and policy.
pub(crate) struct Permitted<'v> {
    pub(crate) tenant: &'v Arc<TenantView>,
    pub(crate) keyring_id: KeyringId,
    pub(crate) keyring: &'v Keyring,
    pub(crate) version: &'v WrappedVersion,
    pub(crate) demand: AccessTerms,
}

/// The refusal of a request.
struct Refusal {
    because: RefusalReason,
    /// The access terms of the policies, if they permit the request.
    demand: Option<AccessTerms>,
}

impl From<RefusalReason> for Refusal {
    fn from(because: RefusalReason) -> Self {
        Self { because, demand: None }
    }
}

/// Checks identity, denials, key state, policy and halts, in the same way for both custody classes.
pub(crate) fn permit<'v>(
    view: &'v View,
    request: &ReleaseRequest,
    record: &mut AuditRecord,
) -> Result<Permitted<'v>, Denied> {
    let evaluated = match view.tenant(&request.tenant) {
        Some(tenant) => evaluate_request(tenant, request, record, Assume::Nothing),
        None => Err(RefusalReason::NotServed.into()),
    };
    let permitted = evaluated.map_err(|refusal| Denied::from(refusal.because))?;
    // This comes last, so that the record of any other refusal contains its own reason.
    match view.halt_of(permitted.tenant.tenant(), &permitted.keyring_id, record.time) {
        Some(halt) => Err(Denied { cause: Reason::Halted, text: halt.refusal() }),
        None => Ok(permitted),
    }
}

/// The way in which an agent requests a key. The other one is refused for the class of the key's keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Lessee,
    Custodians,
}

/// Returns the approvals for which custodians have to count a request before it is permitted. Returns none if it is
/// permitted without them, or refused anyway.
///
/// If there are some, let the custodians count them ([`crate::custody::collect::OpeningCollector`]), add the result to
/// the request's history, and call this again. Approvals that were not counted permit nothing.
pub fn approvals_to_count(
    view: &View,
    request: &mut ReleaseRequest,
    source: Source,
    now: WallTime,
) -> Vec<StatementId> {
    let approvals = missing_counts(view, request, now);
    if approvals.is_empty() {
        return approvals;
    }
    let state = view.tenant(&request.tenant).map(|tenant| tenant.tenant());
    let keyring = state.and_then(|state| state.keyrings.get(&state.keys.get(&request.key)?.keyring));
    let is_blind = keyring.is_some_and(|keyring| keyring.class == CustodyClass::Quorum);
    if is_blind == (source == Source::Custodians) {
        return approvals;
    }
    // The agent learns the right class and gets no key, so this is no opening.
    request.remembered.counted.extend(approvals);
    Vec::new()
}

fn missing_counts(view: &View, request: &ReleaseRequest, now: WallTime) -> Vec<StatementId> {
    let Some(tenant) = view.tenant(&request.tenant) else { return Vec::new() };
    let (state, open) = (tenant.tenant(), uncounted(tenant.tenant(), request));
    if open.is_empty() || refusal(tenant, request, Assume::Nothing, now).is_none() {
        return Vec::new();
    }
    let mut approved = request.clone();
    approved.remembered.counted.extend(&open);
    let facts =
        tenant.agents.get(&request.agent).and_then(|bound| bound.values().next()).map(|agent| &agent.claim.facts);
    let Some(facts) = facts.filter(|_| refusal(tenant, &approved, Assume::Nothing, now).is_none()) else {
        return Vec::new();
    };
    let opening = approved.remembered.opening(&facts.launched_by, now);
    let approvers = state.approvers(&request.agent, &request.key, &opening).into_iter();
    approvers.map(|(_, approval)| approval).filter(|approval| open.contains(approval)).collect()
}

/// Returns the limited approvals for which custodians have not counted this opening, and that others have not used up.
fn uncounted(state: &TenantState, request: &ReleaseRequest) -> Vec<StatementId> {
    let Some(decisions) = state.approvals.get(&(request.agent, request.key)) else { return Vec::new() };
    let RequestHistory { counted, used_up, .. } = &request.remembered;
    let is_open = |approval: &StatementId| !counted.contains(approval) && !used_up.contains(approval);
    let limited = decisions.values().filter(|decision| decision.needs_count());
    limited.map(|decision| decision.statement).filter(is_open).collect()
}

/// A release that lacks only approvals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApprovalNeeded {
    /// The facts about the machine, as custodians attested them.
    pub facts: InstanceFacts,
    /// Number of approvals so far. Custodians count limited ones only once there are enough.
    pub approvals: usize,
    /// Number of approvals that it needs.
    pub required: usize,
}

/// Maximum number of additional approvals to try. A policy that needs more is treated as if no number were enough.
const MAX_APPROVALS: usize = 32;

/// Returns the approvals that a refused request needs, if it lacks nothing else. This takes equally long for a key that
/// does not exist.
pub fn approvals_needed(view: &View, request: &ReleaseRequest, now: WallTime) -> Option<ApprovalNeeded> {
    let tenant = view.tenant(&request.tenant)?;
    // This check is the same for every key of the tenant, so its duration reveals nothing about one of them.
    if !tenant.policies.values().flatten().any(|(_, policy)| policy.reads_approvals) {
        return None;
    }
    let passes = |assumed| refusal(tenant, request, assumed, now).is_none();
    let is_refused = !passes(Assume::Nothing);
    if !passes(Assume::Approvals(usize::MAX)) || !is_refused {
        return None;
    }
    let root = tenant.tenant().keys.get(&request.key).and_then(|key| tenant.tenant().keyrings.get(&key.keyring))?.root;
    let facts =
        request.remembered.quote.machine(tenant.agents.get(&request.agent)?.get(&root)?).ok()?.claim.facts.clone();
    let approvers = |remembered: &RequestHistory| {
        tenant.tenant().approvers(&request.agent, &request.key, &remembered.opening(&facts.launched_by, now)).len()
    };
    let required =
        required_approvals(approvers(&request.remembered), |approvals| passes(Assume::Approvals(approvals)))?;
    let mut if_counted = request.remembered.clone();
    if_counted.counted.extend(uncounted(tenant.tenant(), request));
    let approvals = approvers(&if_counted).min(required - 1);
    Some(ApprovalNeeded { facts, approvals, required })
}

/// Returns the number of approvals that is enough, if `have` are not, or `None` if no number is.
pub fn required_approvals(have: usize, passes: impl Fn(usize) -> bool) -> Option<usize> {
    (have + 1..=have + MAX_APPROVALS).find(|approvals| passes(*approvals))
}

/// An assumption under which a request is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assume {
    Nothing,
    /// This many approvers permit the request.
    Approvals(usize),
    /// The machine already has the key. Approvals, receipts and the key's expiry decide who receives it, not who keeps
    /// it. A machine with a clone alarm also keeps its keys until an admin decides.
    KeyInUse,
}

/// Returns the reason why nodes refuse a request under this assumption, whatever their leases and halts. Releases and
/// records nothing.
pub fn refusal(
    tenant: &Arc<TenantView>,
    request: &ReleaseRequest,
    assumed: Assume,
    now: WallTime,
) -> Option<RefusalReason> {
    let mut unused = AuditRecord::new(AuditKind::Release, Outcome::Refused, now, request.agent, request.request);
    evaluate_request(tenant, request, &mut unused, assumed).err().map(|refusal| refusal.because)
}

fn evaluate_request<'v>(
    tenant: &'v Arc<TenantView>,
    request: &ReleaseRequest,
    record: &mut AuditRecord,
    assumed: Assume,
) -> Result<Permitted<'v>, Refusal> {
    let state = tenant.tenant();
    let current = tenant.agents.get(&request.agent);
    let former =
        (current.is_none() && assumed == Assume::KeyInUse).then(|| former_binding(state, &request.agent)).flatten();
    let bound = current.or(former.as_ref()).ok_or_else(|| RefusalReason::of_unbound(state, &request.agent, record))?;
    let known = state.key(&request.key);
    let root = known.as_ref().and_then(|key| state.keyrings.get(&key.keyring)).map(|ring| ring.root);
    let here = root.and_then(|root| bound.get(&root));
    // If the agent is not bound for this key, or if the key does not exist, evaluate another binding of the agent, so
    // that both take as long as a refusal by policy.
    let agent: &BoundAgent = here.or_else(|| bound.values().next()).ok_or(RefusalReason::NotBound)?;
    let facts = &agent.claim.facts;
    record.instance = Some(facts.instance.clone());
    record.zone = Some(facts.zone.clone());
    record.image = Some(facts.image.clone());
    record.launched_by = Some(facts.launched_by.clone());
    record.client.clone_from(&request.client);
    // Evaluate the policies before any check that depends on the key, so that unknown, revoked and forbidden requests
    // take the same time. If the key does not exist, evaluate another one and ignore the result.
    let evaluated = state.keys.get_next(&request.key).or_else(|| state.keys.get_min().map(|(id, key)| (id, key)));
    let target = evaluated.and_then(|(id, _)| tenant.target(id));
    let shown = approvals_and_receipt(state, request, &facts.launched_by, assumed, record);
    let machine = request.remembered.quote.machine(agent)?;
    let verdict = target.map(|target| {
        let evaluate = |machine: &BoundAgent| evaluate_policies(tenant, request, machine, &target, shown, record.time);
        let verdict = evaluate(&machine);
        let may_keep = !verdict.allowed && assumed == Assume::KeyInUse;
        may_keep.then(|| quote::before_extension(&machine)).flatten().map_or(verdict, |before| evaluate(&before))
    });

    let key: &Key = known.as_deref().ok_or(RefusalReason::NoKey)?;
    let keyring = state.keyrings.get(&key.keyring).ok_or(RefusalReason::NoKeyring)?;
    record.keyring = Some(key.keyring);
    record.class = Some(class_name(&keyring.class).to_owned());
    let demand = verdict.as_ref().filter(|verdict| verdict.allowed && here.is_some()).map(|verdict| verdict.demand);
    let other_root = here.is_none().then_some(keyring.root);
    if let Some(because) = refusal_besides_policy(state, request, &agent.claim, key, other_root, assumed, record.time) {
        return Err(Refusal { because, demand });
    }
    // A key that may be released is in memory.
    let key = state.keys.get(&request.key).ok_or(RefusalReason::NoKey)?;
    let version = match request.version {
        None => key.newest(),
        Some(id) => key.versions.iter().find(|version| version.wrapped.version == id),
    };
    let version = version.filter(|version| !state.has_version_ended(key, version, record.time));
    let version = &version.ok_or(RefusalReason::NoVersion)?.wrapped;
    record.version = Some(version.version);
    let verdict = verdict.ok_or(RefusalReason::Unprepared)?;
    record.policies.clone_from(&verdict.decided_by);
    if !verdict.allowed {
        let text = quote::with_changes(verdict.reason, facts, &machine.claim.facts);
        return Err(RefusalReason::Policy(Denied { cause: verdict.cause.unwrap_or(Reason::NoPermit), text }).into());
    }
    if let Some(because) = RefusalReason::of_membership(state, &agent.claim, record.time) {
        return Err(Refusal { because, demand });
    }
    Ok(Permitted { tenant, keyring_id: key.keyring, keyring, version, demand: verdict.demand })
}

/// Returns the binding of a fleet's former member. A confidential one has none, because nodes no longer verify its quotes.
fn former_binding(state: &TenantState, agent: &PrincipalId) -> Option<ByRoot<BoundAgent>> {
    let claim = state.former_claim_of(agent).filter(|claim| claim.facts.confidential_kind().is_none())?;
    Some(state.live_roots().map(|root| (root.id, BoundAgent { claim: claim.clone() })).collect())
}

/// Returns the number of approvals for the policies, and whether the request counts as one with a receipt. Adds the
/// approvers to the record.
fn approvals_and_receipt(
    state: &TenantState,
    request: &ReleaseRequest,
    launched_by: &str,
    assumed: Assume,
    record: &mut AuditRecord,
) -> (usize, bool) {
    match assumed {
        Assume::Nothing => {
            let opening = request.remembered.opening(launched_by, record.time);
            let approvers = state.approvers(&request.agent, &request.key, &opening);
            let approvals = approvers.len();
            let (approvers, statements): (Vec<PrincipalId>, Vec<StatementId>) = approvers.into_iter().unzip();
            record.approvers = approvers;
            record.approvals = (approvals > 0).then_some(statements);
            let opening = || CountedOpening { id: request.opening_id(), numbers: Vec::new() };
            record.opening = (approvals > 0).then(opening);
            (approvals, request.remembered.receipt)
        }
        Assume::Approvals(approvals) => (approvals, request.remembered.receipt),
        Assume::KeyInUse => (usize::MAX, true),
    }
}

fn evaluate_policies(
    tenant: &TenantView,
    request: &ReleaseRequest,
    agent: &BoundAgent,
    target: &KeyTarget,
    (approvals, receipt): (usize, bool),
    now: WallTime,
) -> policy::Verdict {
    let heads = tenant.heads_for(target);
    let instance = &agent.claim.facts;
    let machine = tenant.subject(agent);
    let gateway = request.client.as_ref().map(|client| machine.as_gateway_of(client, &instance.instance));
    let mut subject = Cow::Borrowed(gateway.as_ref().unwrap_or(&*machine));
    let state = tenant.tenant();
    let key = state.keys.get(&request.key);
    let owns = request.client.is_none() && key.is_some_and(|key| key.is_held_by(instance, now.max(state.last_block)));
    // The prepared subject is that of a request without approvals, receipt, age and ownership.
    if owns
        || approvals > 0
        || heads.iter().flat_map(|scope| scope.heads).any(|(_, policy)| policy.reads_age_or_receipt)
    {
        let age = facts::age(instance, now);
        subject = Cow::Owned(subject.with_request_facts(RequestFacts { approvals, age, receipt, owns }));
    }
    let permits = Permits::for_key(key.is_some_and(|key| state.is_reserved(key)), owns);
    policy::evaluate_prepared(&heads, Action::Release, &subject, &target.target, permits)
}

/// Returns the first reason why the agent may not have an existing key, whatever the policies say. `other_root` is the
/// key's root if its custodians have not bound the agent.
fn refusal_besides_policy(
    state: &TenantState,
    request: &ReleaseRequest,
    machine: &Claim,
    key: &Key,
    other_root: Option<RootId>,
    assumed: Assume,
    now: WallTime,
) -> Option<RefusalReason> {
    let is_in_use = assumed == Assume::KeyInUse;
    // An open volume treats an ended membership as an outage, so every other reason has to come first.
    let is_postponed = |reason: &RefusalReason| is_in_use && matches!(reason, RefusalReason::MembershipEnded { .. });
    if let Some(reason) = RefusalReason::of_machine(state, machine, now).filter(|reason| !is_postponed(reason)) {
        return Some(reason);
    }
    // An open volume needs no proof, or an outage of the cloud would end its access.
    if !is_in_use && let Some(reason) = request.remembered.quote.doubt(state, machine, now) {
        return Some(reason);
    }
    if !is_in_use && state.is_withheld(&request.agent, &request.key, request.remembered.is_known_volume) {
        return Some(RefusalReason::Held);
    }
    if !is_in_use && let Some(reason) = RefusalReason::after_restore(state) {
        return Some(reason);
    }
    if let Some(root) = other_root {
        return Some(RefusalReason::OtherRoot { root });
    }
    let launcher_scope = launcher_scope(&machine.facts);
    if !state.covers(&launcher_scope, &Scope::Keyring(key.keyring)) {
        return Some(RefusalReason::OtherScope { launcher_scope });
    }
    match &request.client {
        Some(name) => {
            let client = state.client(&key.keyring, name);
            let now = now.max(state.last_block);
            if !client.is_some_and(|client| client.has_gateway(&request.agent) && client.is_valid_at(now)) {
                return Some(RefusalReason::NoClient { client: name.clone() });
            }
        }
        None if state.is_gateway_of(&key.keyring, &request.agent) => return Some(RefusalReason::OnlyForClients),
        None if state.is_for_clients(&request.key, key)
            && !key.is_held_by(&machine.facts, now.max(state.last_block)) =>
        {
            return Some(RefusalReason::KeyOfClients);
        }
        None => {}
    }
    if !releasable(key.state) {
        return Some(RefusalReason::State(key.state));
    }
    let expired = state.expired_since(&request.key, now).filter(|_| !is_in_use);
    expired.map(|since| RefusalReason::Expired { since })
}

fn release(
    view: &View,
    request: &ReleaseRequest,
    permitted: &Permitted<'_>,
    now: Now,
    record: &mut AuditRecord,
) -> Result<Decision, Denied> {
    match &permitted.keyring.class {
        CustodyClass::Leased { .. } => {}
        CustodyClass::Quorum => return Err(Denied { cause: Reason::KeyIsQuorum, text: IS_QUORUM.to_owned() }),
    }
    if !may_lease(view, permitted.tenant, &view.me) {
        return Ok(Decision::Elsewhere { why: "this node may not lease keyrings of the tenant" });
    }
    let (blobs, envelope) = (&permitted.tenant.blobs, permitted.version.envelope.map(|envelope| envelope.hash));
    let has_envelope = envelope.is_none_or(|envelope| blobs.contains_key(&envelope));
    let Some(ciphertext) = blobs.get(&permitted.version.ciphertext).filter(|_| has_envelope) else {
        return Ok(Decision::Elsewhere { why: "the key's ciphertext has not arrived here yet" });
    };
    let sealed_to = permitted.version.sealed_to(permitted.keyring_id);
    let generation = permitted.tenant.tenant().to_lease(&sealed_to);
    // A lease of the original opens its keys, too, so nothing waits while nodes move to a copy.
    let held = [generation, sealed_to].map(|generation| view.leases.get(&(request.tenant, generation)));
    let Some(lease) = held.into_iter().flatten().find(|lease| !lease.is_over(now)) else {
        return Ok(Decision::NeedLease { generation });
    };
    if !mutant::is(Mutant::AuditAfterKey) {
        record.outcome = Outcome::Allowed;
    }
    record.custodians.clone_from(&lease.custodians);
    Ok(Decision::Release(Grant {
        request: ReleaseRequest { version: Some(permitted.version.version), ..request.clone() },
        decided_on: permitted.tenant.clone(),
        lease: lease.clone(),
        label: VersionLabel {
            suite: Suite::V1,
            mesh: view.mesh,
            tenant: request.tenant,
            keyring: permitted.keyring_id,
            generation: permitted.version.generation,
            key: request.key,
            version: permitted.version.version,
        },
        ciphertext: ciphertext.clone(),
        envelope,
    }))
}

#[cfg(test)]
mod tests;
