//! Releases that wait for approvers.
//!
//! A refused request is evaluated again as if enough approvers had approved it. If it then passes, the agent learns how
//! many approvals are missing, and approvers see the request in a list with earlier decisions. Every other request gets
//! the usual refusal.

mod waiting;

use std::collections::BTreeMap;

use keymesh_mesh::custody::memory::CustodianMemory;
use keymesh_mesh::release::{ApprovalNeeded, ReleaseRequest, approvals_needed};
use keymesh_mesh::state::tenant::Opening;
use keymesh_mesh::view::View;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::Role;
use keymesh_wire::entries::{Anomaly, AwaitedEntry, DecisionEntry, PendingApprovals};
use keymesh_wire::error::{AWAITS_APPROVAL, Code, WireError};
use keymesh_wire::ids::{KeyId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Now;

pub use self::waiting::WaitingReleases;
use crate::reader::Reader;
use crate::session::Caller;

/// The query with which a client asks only for the requests.
pub const WITHOUT_DECISIONS: &str = "decisions=none";

/// Returns the error for a refused request. If it lacks only approvals, adds this to its record, and remembers it for the
/// approvers.
pub fn refusal(
    view: &View,
    waiting: &WaitingReleases,
    request: &ReleaseRequest,
    record: &mut AuditRecord,
    now: Now,
) -> WireError {
    let Some(needed) = approvals_needed(view, request, now.wall) else { return WireError::refused() };
    let earlier = record.reason.take().map(|reason| format!("; {reason}")).unwrap_or_default();
    record.refuse(Reason::AwaitsApproval, format!("{} of {} approvals{earlier}", needed.approvals, needed.required));
    let message = waits_for(&needed);
    waiting.note(request, needed, now);
    WireError::new(Code::Unavailable, message).with_reason(Reason::AwaitsApproval)
}

/// A caller who may see waiting requests: those for keys whose audit records they may read, or that they may approve.
pub struct ApprovalReader<'v> {
    view: &'v View,
    reader: Reader<'v>,
}

impl<'v> ApprovalReader<'v> {
    /// # Errors
    /// [`Code::SessionRequired`], [`WireError::refused`].
    pub fn new(view: &'v View, caller: Option<&Caller>, tenant: TenantId) -> Result<Self, WireError> {
        let reader = Reader::new(view, caller, tenant)?;
        let (state, who) = (reader.state(), reader.principal);
        let is_approver = state.grants.iter().any(|grant| grant.principal == who && grant.role == Role::Approver);
        if state.readable_scopes(&who).is_empty() && !is_approver {
            return Err(WireError::refused());
        }
        Ok(Self { view, reader })
    }

    /// Returns the requests that wait at a node, with the [latest decisions](crate::document::decisions).
    pub fn list(
        &self,
        requests: &WaitingReleases,
        memory: &CustodianMemory,
        mut decisions: Vec<DecisionEntry>,
        now: Now,
    ) -> PendingApprovals {
        let (state, who) = (self.reader.state(), self.reader.principal);
        let (tenant, scopes) = (state.tenant, state.readable_scopes(&who));
        let sees = |key: &KeyId| {
            let place = state.place_of_key(key);
            state.is_within(&place, &scopes) || state.holds(&who, Role::Approver, place)
        };
        let mut waiting = requests.of(tenant, sees, now.boot);
        // No approval helps a revoked machine, and most callers have not read the revocations.
        waiting.retain(|entry| state.denial_of(&entry.agent, &entry.facts.instance).is_none());
        let mut waiting = with_anomalies(self.view, tenant, memory, waiting);
        // Approvers may have decided since the machine sent its request.
        for entry in &mut waiting {
            let said = state.approvals.get(&(entry.agent, entry.key)).into_iter().flat_map(|said| said.values());
            let (receipt, launched_by) = (entry.receipt, &entry.facts.launched_by);
            let counted = memory.lock().agents.openings.available(said);
            let opening = Opening { launched_by, receipt, counted: &counted, now: now.wall };
            entry.approvals = state.approvers(&entry.agent, &entry.key, &opening).len();
        }
        decisions.retain(|decision| sees(&decision.key));
        for decision in &mut decisions {
            let bound = self.reader.tenant.agents.get(&decision.agent).and_then(|bound| bound.values().next());
            decision.instance = bound.map(|bound| bound.claim.facts.instance.clone());
            let DecisionEntry { agent, key, approver, statement, .. } = &*decision;
            decision.in_effect = Some(state.is_decision_in_effect(agent, key, approver, statement, now.wall));
            let is_limited = decision.uses.is_some() || decision.request.is_some();
            decision.used = is_limited.then(|| memory.lock().agents.openings.count(&decision.statement));
        }
        PendingApprovals { waiting, decisions, received: requests.received_in(tenant, sees, now.boot) }
    }
}

/// Adds to each waiting machine how it differs from the tenant's other machines.
fn with_anomalies(
    view: &View,
    tenant: TenantId,
    memory: &CustodianMemory,
    mut waiting: Vec<AwaitedEntry>,
) -> Vec<AwaitedEntry> {
    let others = view.tenants.get(&tenant).filter(|_| !waiting.is_empty());
    let others = others.into_iter().flat_map(|held| held.tenant().enrolments.iter());
    // Up to two machines with each image, zone and launcher. One of them may be the waiting machine itself.
    let mut machines: [BTreeMap<&str, Vec<&str>>; 3] = Default::default();
    for (instance, enrolment) in others {
        let Some(known) = enrolment.holder().map(|claim| &claim.facts) else { continue };
        for (machines, value) in machines.iter_mut().zip([&known.image, &known.zone, &known.launched_by]) {
            let machines = machines.entry(value).or_default();
            if machines.len() < 2 {
                machines.push(instance);
            }
        }
    }
    for entry in &mut waiting {
        let facts = &entry.facts;
        let is_alone = |(machines, value): (&BTreeMap<&str, Vec<&str>>, &String)| {
            machines.get(value.as_str()).into_iter().flatten().all(|machine| *machine == facts.instance)
        };
        let [images, zones, launchers] = &machines;
        let [image, zone, launch] =
            [(images, &facts.image), (zones, &facts.zone), (launchers, &facts.launched_by)].map(is_alone);
        let first = !memory.lock().agents.knows((tenant, entry.agent, entry.key));
        let found = [
            (first, Anomaly::FirstTime),
            // Not every provider attests an image.
            (image && !entry.facts.image.is_empty(), Anomaly::OnlyImage),
            (zone, Anomaly::OnlyZone),
            (launch, Anomaly::OnlyLaunch),
        ];
        entry.unusual = found.into_iter().filter(|(is_so, _)| *is_so).map(|(_, what)| what.name().to_owned()).collect();
    }
    waiting
}

/// Returns the message for an agent whose request waits, including the command with which an approver approves it.
fn waits_for(needed: &ApprovalNeeded) -> String {
    let ApprovalNeeded { facts, approvals, required } = needed;
    let machine = facts.instance.rsplit(':').next().unwrap_or_default();
    let missing = required - approvals;
    format!(
        "{AWAITS_APPROVAL}: {approvals} of {required} approved, {missing} missing; an approver runs `keymesh approval \
         approve {machine}`"
    )
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::InstanceFacts;
    use keymesh_wire::time::WallTime;

    use super::*;

    #[test]
    fn the_message_names_the_missing_approvals_and_the_command_to_approve() {
        let facts = InstanceFacts {
            instance: "join:rack-7".into(),
            provider: "join".into(),
            account: String::new(),
            region: String::new(),
            zone: "join".into(),
            image: String::new(),
            pending: WallTime(0),
            launched_by: "ci".into(),
            further: None,
        };
        let said = waits_for(&ApprovalNeeded { facts, approvals: 1, required: 3 });
        assert!(said.starts_with(AWAITS_APPROVAL));
        assert!(said.contains("1 of 3") && said.contains("approve rack-7`"), "{said}");
    }
}
