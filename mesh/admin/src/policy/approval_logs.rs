//! Reads from the nodes' audit logs how often current approvals were used.

use std::collections::BTreeSet;

use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::Outcome;
use keymesh_wire::ids::{KeyId, NodeId};

use crate::session::audit_log::MAX_SINGLE_KEYS;
use crate::session::audit_log::gather;
use crate::session::env::{Door, Env};

/// Reads the logs for one key or all keys, if a current approval is limited to a number of openings. Omits nodes whose
/// log cannot be read; decisions that depend on them are then reported as unknown.
pub fn read(env: &Env, doors: &[Door], tenant: &TenantState, key: Option<KeyId>) -> ApprovalLogs {
    let limited = tenant.approvals.iter().filter(|(_, all)| all.values().any(|one| one.max_openings().is_some()));
    let keys = BTreeSet::from_iter(limited.map(|((_, of), _)| Some(*of)).filter(|of| key.is_none() || *of == key));
    let keys = if keys.len() > MAX_SINGLE_KEYS { BTreeSet::from([None]) } else { keys };
    let (mut complete, mut records) = (None::<BTreeSet<NodeId>>, Vec::new());
    for key in keys {
        let query =
            AuditQuery { tenant: Some(tenant.tenant), key, outcome: Some(Outcome::Allowed), ..AuditQuery::default() };
        let Ok(gathered) = gather(env, doors, &query) else { return ApprovalLogs::default() };
        let whole = gathered.nodes.iter().filter(|log| log.is_whole()).map(|log| log.node);
        complete = Some(whole.filter(|node| complete.as_ref().is_none_or(|all| all.contains(node))).collect());
        records.extend(gathered.into_records());
    }
    complete.map(|complete| ApprovalLogs::new(complete, &records)).unwrap_or_default()
}
