//! A client's latest requests, from the audit logs of all nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditRecord, Outcome};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::{Millis, WallTime};

use crate::error::AdminError;
use crate::report::clients::ClientUse;
use crate::session::audit_log::{gather, placed_doors};
use crate::session::clock;
use crate::session::env::Env;
use crate::session::partial_tenant::PartialTenant;
use crate::text::names::key_path;

/// The periods to search, until one contains a request. Those of a busy client are in the first one, so few records are
/// read in any case.
const PERIODS: [Millis; 4] =
    [Millis::seconds(60), Millis::seconds(3600), Millis::seconds(86_400), Millis::seconds(30 * 86_400)];
/// The maximum number of requests in the result.
const MAX_LISTED: usize = 8;

/// Returns a client's latest requests, newest first: one for each key, task and outcome.
pub fn latest(
    env: &Env,
    part: &mut PartialTenant,
    keyring: KeyringId,
    client: &str,
) -> Result<Vec<ClientUse>, AdminError> {
    let doors = placed_doors(env, part.tenant(), part.doors());
    let mut asked = query(part.tenant(), keyring, client);
    for period in PERIODS {
        asked.since = Some(WallTime(clock::best(env).0.saturating_sub(period.0)));
        let records: Vec<AuditRecord> = gather(env, &doors, &asked)?.into_records().collect();
        if !records.is_empty() {
            // If their names cannot be loaded, keys are listed by id.
            let _ = part.load_ids(&records.iter().filter_map(|record| record.key).collect());
            return Ok(newest(records, part.tenant()));
        }
    }
    Ok(Vec::new())
}

/// Returns the names with which machines have used a client of Tang. Custodians begin a record's origin with that name.
pub(super) fn machines(
    env: &Env,
    part: &PartialTenant,
    keyring: KeyringId,
    client: &str,
) -> Result<BTreeSet<String>, AdminError> {
    let doors = placed_doors(env, part.tenant(), part.doors());
    let name = |record: AuditRecord| Some(record.origin?.strip_prefix("machine ")?.split(", ").next()?.to_owned());
    Ok(gather(env, &doors, &query(part.tenant(), keyring, client))?.into_records().filter_map(name).collect())
}

fn query(tenant: &PartialState, keyring: KeyringId, client: &str) -> AuditQuery {
    AuditQuery {
        tenant: Some(tenant.id()),
        keyring: Some(keyring),
        client: Some(client.to_owned()),
        ..AuditQuery::default()
    }
}

fn newest(records: Vec<AuditRecord>, tenant: &PartialState) -> Vec<ClientUse> {
    let mut last: BTreeMap<(Option<KeyId>, Option<String>, bool), AuditRecord> = BTreeMap::new();
    for record in records {
        let equal = (record.key, record.task.clone(), record.outcome == Outcome::Allowed);
        if last.get(&equal).is_none_or(|known| known.time < record.time) {
            last.insert(equal, record);
        }
    }
    let mut last: Vec<AuditRecord> = last.into_values().collect();
    last.sort_by_key(|record| Reverse(record.time));
    last.truncate(MAX_LISTED);
    let found = |record: AuditRecord| ClientUse {
        time: record.time,
        key: record.key,
        key_path: record.key.map(|key| key_path(tenant, &key)),
        task: record.task,
        outcome: record.outcome,
        reason: record.reason,
        gateway: record.instance,
        origin: record.origin,
    };
    last.into_iter().map(found).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::TenantState;
    use keymesh_wire::audit::AuditKind;
    use keymesh_wire::ids::{MeshId, NodeId, RequestId, TenantId};

    use super::*;

    #[test]
    fn equal_requests_appear_once_with_the_latest_time() {
        let tenant = TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let record = |time, outcome, task: &str| {
            let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([6; 16]));
            let record = AuditRecord::new(AuditKind::QuorumPartial, outcome, WallTime(time), node, request);
            AuditRecord { task: Some(task.to_owned()), ..record }
        };
        let records = vec![
            record(1, Outcome::Allowed, "open"),
            record(5, Outcome::Allowed, "open"),
            record(4, Outcome::Allowed, "open"),
            record(9, Outcome::Refused, "open"),
            record(7, Outcome::Allowed, "unseal"),
        ];
        let found: Vec<(u64, Option<String>)> =
            newest(records, &tenant).into_iter().map(|latest| (latest.time.0, latest.task)).collect();
        assert_eq!(found, [(9, Some("open".into())), (7, Some("unseal".into())), (5, Some("open".into()))]);
    }
}
