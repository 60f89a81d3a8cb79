//! Reads from the nodes' audit logs how often current approvals were used.

use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::Outcome;
use keymesh_wire::ids::KeyId;

use crate::session::audit_log::gather;
use crate::session::env::{Door, Env};

/// Reads the logs for one key or all keys, if a current approval is limited to a number of openings. Omits nodes whose
/// log cannot be read; decisions that depend on them are then reported as unknown.
pub fn read(env: &Env, doors: &[Door], tenant: &TenantState, key: Option<KeyId>) -> ApprovalLogs {
    let is_selected = |of: &KeyId| key.is_none_or(|key| key == *of);
    let mut approvals = tenant.approvals.iter().filter(|((_, of), _)| is_selected(of));
    if !approvals.any(|(_, decisions)| decisions.values().any(|said| said.max_openings().is_some())) {
        return ApprovalLogs::default();
    }
    let outcome = Some(Outcome::Allowed);
    let query = AuditQuery { tenant: Some(tenant.tenant), key, outcome, ..AuditQuery::default() };
    let Ok(gathered) = gather(env, doors, &query) else { return ApprovalLogs::default() };
    let complete: Vec<_> = gathered.nodes.iter().filter(|log| log.is_whole()).map(|log| log.node).collect();
    let records: Vec<_> = gathered.into_records().collect();
    ApprovalLogs::new(complete, &records)
}
