//! Copies of other nodes' audit records that this node keeps.

use std::ops::ControlFlow;
use std::path::Path;

use keymesh_wire::api::{AuditCopies, AuditEntry, AuditQuery};
use keymesh_wire::ids::{NodeId, TenantId};

use super::{PAGE, Readable, Search, describe_record, index_query};
use crate::disk::audit_log::index::Index;
use crate::disk::record_copies::StoredCopy;

impl Search {
    /// Creates a search over a log of copies. Reads nothing yet.
    pub fn copies(dir: &Path, log_id: [u8; 32]) -> Self {
        let describe =
            |payload: &[u8]| describe_record(StoredCopy::from_payload(payload).ok().and_then(|stored| stored.record()));
        Self::over(Index::new(dir, log_id, describe))
    }
}

/// Returns the tenant's records that this node keeps for other nodes, that match the query, and that the reader may see.
pub(crate) fn read_copies(
    node: NodeId,
    index: &mut Index,
    tenant: TenantId,
    query: &AuditQuery,
    readable: &Readable,
) -> AuditCopies {
    let updated = index.update(false);
    let (mut records, mut next) = (Vec::new(), None);
    let found = index.find(&index_query(tenant, query, readable), |stored| {
        let copy = StoredCopy::from_payload(&stored.payload).ok();
        if let Some((sequence, record)) = copy.and_then(|copy| Some((copy.copy.sequence, copy.record()?)))
            && query.wants(&record)
            && readable.contains(&record)
        {
            records.push(AuditEntry { sequence, record });
        }
        if records.len() < PAGE {
            return ControlFlow::Continue(());
        }
        next = Some(stored.seq);
        ControlFlow::Break(())
    });
    if found.is_err() {
        index.require_full_read();
    }
    AuditCopies { node, records, next, broken: updated.and(found).err().map(|error| error.to_string()) }
}
