//! Predictions of nodes' decisions about hypothetical requests, for explanations and reports.
//!
//! Every answer comes from the code that evaluates real requests. The answer also depends on data that only the nodes
//! have: their audit logs show how often they used approvals, and a receipt exists only once the request is made. An
//! [`Outlook`] states these dependencies, so that a report never promises a key on an assumption.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_mesh::custody::openings::OpeningCounts;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::release::{
    Assume, Attestation, RefusalReason, ReleaseRequest, RequestHistory, refusal, required_approvals,
};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{ApprovalDecision, Opening};
use keymesh_mesh::view::TenantView;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::CustodyClass;
use keymesh_wire::body::Verdict;
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, PrincipalId, RequestId, StatementId};
use keymesh_wire::time::WallTime;

/// The expected decision of the nodes about an agent's request for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outlook {
    /// The reason why they refuse a request for a volume, or `None` if they release the key.
    pub refused: Option<RefusalReason>,
    /// The reason why they refuse a request without a receipt, such as one for a service, if they release the key for a
    /// volume.
    pub without_receipt: Option<RefusalReason>,
    /// Number of approvals that are valid, even if they are used up.
    pub approvals: usize,
    /// True if approvers permitted only the request that waits, so that nodes refuse every other one.
    pub is_for_one_request: bool,
    /// True if it needs approvals whose openings the custodians have to count.
    pub is_counted: bool,
    /// The missing approvals, if a refused request lacks nothing else.
    pub missing: Option<MissingApprovals>,
    /// Nodes that refuse the request because approvals are used up there.
    pub used_up: BTreeSet<NodeId>,
    /// Nodes that may have used approvals but whose audit log is missing. They are counted as refusing.
    pub unknown: BTreeSet<NodeId>,
}

/// The approvals that a request has and needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingApprovals {
    /// Number of approvals that count.
    pub have: usize,
    /// Number of approvals that it needs.
    pub required: usize,
}

/// The openings for which nodes used approvals, from their audit logs.
#[derive(Debug, Default)]
pub struct ApprovalLogs {
    complete: BTreeSet<NodeId>,
    openings: OpeningCounts,
}

impl ApprovalLogs {
    /// Reads the records of several nodes. `complete` are those whose logs are complete.
    pub fn new<'r>(
        complete: impl IntoIterator<Item = NodeId>,
        records: impl IntoIterator<Item = &'r AuditRecord>,
    ) -> Self {
        let mut openings = OpeningCounts::default();
        records.into_iter().for_each(|record| openings.record(record));
        Self { complete: complete.into_iter().collect(), openings }
    }
}

/// Returns the approvers who have denied a release. Until that ends, approvals have no effect.
pub fn denied_by(tenant: &TenantState, agent: PrincipalId, key: KeyId, now: WallTime) -> Vec<PrincipalId> {
    let said = tenant.approvals.get(&(agent, key)).into_iter().flat_map(|said| said.iter());
    said.filter(|(_, said)| said.verdict == Verdict::Deny && said.until > now).map(|(who, _)| *who).collect()
}

/// Returns true if the nodes would release a key to an agent's volume.
pub fn may_have(tenant: &Arc<TenantView>, agent: PrincipalId, key: KeyId, now: WallTime, logs: &ApprovalLogs) -> bool {
    outlook(tenant, agent, key, now, logs).refused.is_none()
}

/// Returns the expected decision of a tenant's nodes about an agent's request for a key.
pub fn outlook(
    tenant: &Arc<TenantView>,
    agent: PrincipalId,
    key: KeyId,
    now: WallTime,
    logs: &ApprovalLogs,
) -> Outlook {
    outlook_for_client(tenant, agent, None, key, now, logs)
}

/// Like [`outlook`], for a gateway's request on behalf of a registered client.
pub fn outlook_for_client(
    tenant: &Arc<TenantView>,
    agent: PrincipalId,
    client: Option<&str>,
    key: KeyId,
    now: WallTime,
    logs: &ApprovalLogs,
) -> Outlook {
    let approvals = tenant.tenant().approvals.get(&(agent, key));
    let decisions =
        || approvals.iter().flat_map(|approvals| approvals.values()).filter(|decision| decision.until > now);
    // If approvers named a request, predict the decision about that one.
    let named: BTreeSet<BlobHash> = decisions().filter_map(|decision| decision.request).collect();
    let names = |link: &BlobHash| decisions().filter(|decision| decision.request == Some(*link)).count();
    let link = named.into_iter().max_by_key(names);
    let request = HypotheticalRequest { tenant, agent, client, key, now, link };
    let other = HypotheticalRequest { link: None, ..request };
    let limited: Vec<&ApprovalDecision> = decisions().filter(|decision| decision.max_openings().is_some()).collect();
    let mut counted: Vec<StatementId> = limited.iter().map(|decision| decision.statement).collect();

    let mut outlook = Outlook {
        refused: request.refusal(true, &counted).or_else(|| unserved(tenant, key, |_| true)),
        without_receipt: None,
        approvals: request.approvals(&counted),
        is_for_one_request: false,
        is_counted: false,
        missing: None,
        used_up: BTreeSet::new(),
        unknown: BTreeSet::new(),
    };
    if let Some(because) = &outlook.refused {
        if matches!(because, RefusalReason::Policy(_)) && has_policy(tenant, key, |policy| policy.reads_approvals) {
            outlook.missing = request.missing_approvals(&counted);
        }
        return outlook;
    }
    if let Some(because) = other.refusal(true, &[]).filter(|_| !limited.is_empty()) {
        outlook.is_counted = true;
        let available = || limited.iter().filter(|decision| logs.openings.is_available(decision));
        counted = available().map(|decision| decision.statement).collect();
        let link = link.filter(|link| available().any(|decision| decision.request == Some(*link)));
        let is_used_up = HypotheticalRequest { link, ..request }.refusal(true, &counted).is_some();
        for node in tenant.tenant().nodes.keys() {
            if is_used_up {
                outlook.used_up.insert(*node);
            } else if !logs.complete.contains(node) {
                outlook.unknown.insert(*node);
            }
        }
        let releases = |node: &NodeId| !outlook.used_up.contains(node) && !outlook.unknown.contains(node);
        outlook.refused = unserved(tenant, key, releases).map(|_| because);
        outlook.missing = outlook.refused.as_ref().and_then(|_| other.missing_approvals(&[]));
    }
    // Policies that read receipts and machines with alarms are rare, but a tenant can have many keys.
    let asks_more = || has_policy(tenant, key, |policy| policy.reads_age_or_receipt);
    if outlook.refused.is_none() && (tenant.tenant().histories.contains_key(&agent) || asks_more()) {
        outlook.without_receipt = request.refusal(false, &counted);
    }
    if outlook.refused.is_none() && link.is_some() {
        outlook.is_for_one_request = other.refusal(true, &counted).is_some();
    }
    outlook
}

/// Returns true if one of the policies that apply to a key passes the test.
fn has_policy(tenant: &TenantView, key: KeyId, test: fn(&Policy) -> bool) -> bool {
    let Some(target) = tenant.target(&key) else { return false };
    tenant.heads_for(&target).iter().flat_map(|scope| scope.heads).any(|(_, policy)| test(policy))
}

/// A request that no agent has made.
#[derive(Clone, Copy)]
struct HypotheticalRequest<'t> {
    tenant: &'t Arc<TenantView>,
    agent: PrincipalId,
    /// The registered client for which the agent asks, if it is a gateway.
    client: Option<&'t str>,
    key: KeyId,
    now: WallTime,
    /// The link of its receipt, if approvers named one.
    link: Option<BlobHash>,
}

impl HypotheticalRequest<'_> {
    const ID: RequestId = RequestId::from_bytes([0; 16]);

    /// Returns the reason why nodes refuse the request if custodians `counted` it for these approvals. `receipt` says
    /// whether the request has a receipt.
    fn refusal(&self, receipt: bool, counted: &[StatementId]) -> Option<RefusalReason> {
        self.refusal_assuming(Assume::Nothing, receipt, counted)
    }

    fn refusal_assuming(&self, assumed: Assume, receipt: bool, counted: &[StatementId]) -> Option<RefusalReason> {
        let request = ReleaseRequest {
            agent: self.agent,
            tenant: self.tenant.tenant().tenant,
            key: self.key,
            version: None,
            request: Self::ID,
            trace: None,
            // Treat a request for a volume as one for a volume that the nodes have seen before.
            remembered: RequestHistory {
                receipt,
                is_known_volume: receipt,
                link: self.link,
                attempt: None,
                counted: counted.to_vec(),
                used_up: Vec::new(),
                quote: Attestation::ASSUMED,
            },
            client: self.client.map(str::to_owned),
        };
        refusal(self.tenant, &request, assumed, self.now)
    }

    /// Returns the number of approvals that count if custodians `counted` the request for these.
    fn approvals(&self, counted: &[StatementId]) -> usize {
        let bound = self.tenant.agents.get(&self.agent).and_then(|bound| bound.values().next());
        let launched_by = bound.map_or("", |bound| bound.claim.facts.launched_by.as_str());
        let opening = Opening { launched_by, receipt: self.link, counted, now: self.now };
        self.tenant.tenant().approvers(&self.agent, &self.key, &opening).len()
    }

    /// Returns the approvals that the request has and needs if custodians `counted` the request for these, or `None` if
    /// no number is enough.
    fn missing_approvals(&self, counted: &[StatementId]) -> Option<MissingApprovals> {
        let have = self.approvals(counted);
        let passes = |approvals| self.refusal_assuming(Assume::Approvals(approvals), true, counted).is_none();
        required_approvals(have, passes).map(|required| MissingApprovals { have, required })
    }
}

/// Returns the reason why the nodes cannot carry out a permitted release, given that only the nodes selected by
/// `releases` permit it.
fn unserved(tenant: &TenantView, key: KeyId, releases: impl Fn(&NodeId) -> bool) -> Option<RefusalReason> {
    let state = tenant.tenant();
    let keyring = state.keys.get(&key).and_then(|key| state.keyrings.get(&key.keyring))?;
    match keyring.class {
        CustodyClass::Leased { .. } => {
            let serves = state.nodes.iter().any(|(node, placement)| placement.lessee && releases(node));
            (!serves).then_some(RefusalReason::NoLessee)
        }
        CustodyClass::Quorum => {
            let contributes = |node: &&NodeId| state.nodes.contains_key(*node) && releases(node);
            let newest = state.keys.get(&key).and_then(|key| Some(key.newest()?.wrapped.sealed_to(key.keyring)));
            let root = newest.and_then(|newest| keyring.root_of(&newest)).unwrap_or(keyring.root);
            let is_enough = tenant.sharings.get(&root).is_some_and(|committees| {
                committees.iter().all(|sharings| {
                    sharings.iter().any(|sharing| {
                        let contributing = sharing.members.iter().filter(contributes).count();
                        contributing >= usize::from(sharing.public.threshold().t())
                    })
                })
            });
            (!is_enough).then_some(RefusalReason::NoCustodians { root })
        }
    }
}

#[cfg(test)]
mod tests;
