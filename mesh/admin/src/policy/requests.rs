//! Reads the latest requests for keys from the audit logs of all nodes that answer.
//!
//! Each node returns only the end of a long log. A request that several custodians recorded counts once.

use std::collections::BTreeMap;

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::escaped;
use keymesh_wire::api::{AuditEntry, AuditPage};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::error::Code;
use keymesh_wire::ids::TenantId;

use crate::error::{AdminError, without_address};
use crate::session::connect;
use crate::session::env::{Door, Env};

/// The latest requests for keys.
#[derive(Debug)]
pub struct Requests {
    /// The newest requests, in ascending order of time.
    pub records: Vec<AuditRecord>,
    /// Nodes whose logs are missing, and why.
    pub silent: BTreeMap<String, String>,
}

impl Requests {
    /// Reads at most `most` of the latest requests of a tenant, or of one instance.
    ///
    /// # Errors
    /// If no node returns its log.
    pub fn read(
        env: &Env,
        doors: &[Door],
        tenant: TenantId,
        instance: Option<&str>,
        most: usize,
    ) -> Result<Self, AdminError> {
        let (mesh, signer) = (env.mesh()?, env.signer()?);
        let answers = connect::query_all(env, doors, |door| {
            let mut session = connect::open_session(env, door, mesh, &*signer, tenant)?;
            newest(&mut session, tenant, instance, most)
        });
        let (mut records, mut silent, mut errors, mut answered) = (Vec::new(), BTreeMap::new(), Vec::new(), false);
        for (door, answer) in answers {
            match answer {
                Ok(mut shown) => {
                    records.append(&mut shown);
                    answered = true;
                }
                // The node does not hold the tenant, so its log has no such requests.
                Err(error) if error.code() == Some(Code::Refused) => errors.push(error),
                Err(error) => {
                    silent.insert(door.name, without_address(&error));
                    errors.push(error);
                }
            }
        }
        if !answered {
            return Err(AdminError::no_node_succeeded("no node showed its audit log", errors));
        }
        Ok(Self { records: merged(records, most), silent })
    }

    /// Returns a note that names the nodes whose logs are missing, if any.
    pub fn note(&self) -> Option<String> {
        let nodes: Vec<String> = self.silent.iter().map(|(name, why)| format!("{name} ({why})")).collect();
        (!nodes.is_empty()).then(|| format!("note: the logs of these nodes are missing: {}", nodes.join(", ")))
    }
}

/// Reads the end of one node's log, far enough back to find `most` requests.
fn newest(
    session: &mut Session,
    tenant: TenantId,
    instance: Option<&str>,
    most: usize,
) -> Result<Vec<AuditRecord>, ClientError> {
    let filter = instance.map(|instance| format!("&instance={}", escaped(instance))).unwrap_or_default();
    let mut read = |after: u64| -> Result<AuditPage, ClientError> {
        session.get_json(&format!("/v1/audit?tenant={tenant}&after={after}{filter}"))
    };
    // The log of a small mesh fits on one page, with nothing after its last record.
    let first = read(0)?;
    let head = first.head;
    let is_whole = match first.records.last() {
        Some(last) => last.sequence >= head || read(last.sequence)?.records.is_empty(),
        None => true,
    };
    if is_whole {
        return Ok(requests(first.records));
    }
    let mut back = (most as u64).saturating_mul(2);
    loop {
        let start = head.saturating_sub(back);
        let found = requests(rest(&mut read, start)?);
        if found.len() >= most || start == 0 {
            return Ok(found);
        }
        back = back.saturating_mul(4);
    }
}

/// Reads all pages after a record.
fn rest(
    read: &mut impl FnMut(u64) -> Result<AuditPage, ClientError>,
    mut after: u64,
) -> Result<Vec<AuditEntry>, ClientError> {
    let mut all = Vec::new();
    loop {
        let AuditPage { mut records, head, .. } = read(after)?;
        // Continue only while pages make progress, so that a node cannot keep the command busy indefinitely.
        records.retain(|entry| entry.sequence > after);
        let Some(last) = records.last() else { return Ok(all) };
        after = last.sequence;
        all.append(&mut records);
        if after >= head {
            return Ok(all);
        }
    }
}

fn requests(entries: Vec<AuditEntry>) -> Vec<AuditRecord> {
    let is_request = |record: &AuditRecord| {
        matches!(record.kind, AuditKind::Release | AuditKind::QuorumPartial) && record.key.is_some()
    };
    entries.into_iter().map(|entry| entry.record).filter(is_request).collect()
}

/// Merges the requests and returns the newest ones. A request is allowed if any node allowed it in the end: a node that learns of
/// a denial before the key has left records the request again. Each node's records must be in the order of its log.
fn merged(records: Vec<AuditRecord>, most: usize) -> Vec<AuditRecord> {
    let last_at_each_node: BTreeMap<_, AuditRecord> =
        records.into_iter().map(|record| ((record.node, record.request, record.asker, record.key), record)).collect();
    let mut by_request: BTreeMap<_, AuditRecord> = BTreeMap::new();
    for record in last_at_each_node.into_values() {
        let id = (record.request, record.asker, record.key);
        let known = by_request.entry(id).or_insert_with(|| record.clone());
        if known.outcome == Outcome::Refused && record.outcome == Outcome::Allowed {
            *known = record;
        }
    }
    let mut records: Vec<AuditRecord> = by_request.into_values().collect();
    records.sort_by_key(|record| (record.time, record.request));
    records.split_off(records.len().saturating_sub(most))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyId, NodeId, RequestId};
    use keymesh_wire::time::WallTime;

    use super::*;

    #[test]
    fn requests_are_merged_and_the_newest_are_kept() {
        let record = |request: u8, time: u64, outcome| {
            let node = NodeId::from_bytes([1; 32]);
            let request = RequestId::from_bytes([request; 16]);
            let mut record = AuditRecord::new(AuditKind::QuorumPartial, outcome, WallTime(time), node, request);
            record.key = Some(KeyId::from_bytes([1; 32]));
            record
        };
        let all = vec![
            record(3, 30, Outcome::Refused),
            record(1, 10, Outcome::Allowed),
            record(2, 20, Outcome::Refused),
            record(2, 21, Outcome::Allowed),
        ];
        let kept = merged(all, 2);
        let kept: Vec<_> = kept.iter().map(|record| (record.time.0, record.outcome)).collect();
        assert_eq!(kept, [(21, Outcome::Allowed), (30, Outcome::Refused)]);

        let (allowed, refused) = (record(1, 10, Outcome::Allowed), record(1, 11, Outcome::Refused));
        let elsewhere = AuditRecord { node: NodeId::from_bytes([2; 32]), ..allowed.clone() };
        assert_eq!(merged(vec![allowed, refused.clone()], 1)[0].outcome, Outcome::Refused);
        assert_eq!(merged(vec![elsewhere, refused], 1)[0].outcome, Outcome::Allowed);
    }
}
