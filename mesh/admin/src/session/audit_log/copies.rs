//! Records that their own node does not return, because it is down or its log was lost or altered. Other nodes have
//! copies of them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_wire::api::{AuditCopies, AuditEntry, AuditQuery};
use keymesh_wire::error::Code;
use keymesh_wire::ids::NodeId;

use super::Pages;

/// A record that exists only in copies.
#[derive(Debug, Clone, PartialEq)]
pub struct Copied {
    /// The record, with its number in its node's log.
    pub entry: AuditEntry,
    /// The nodes that have a copy.
    pub keepers: BTreeSet<NodeId>,
}

/// The copies that one node returned.
#[derive(Debug)]
pub(super) struct NodeCopies {
    pub(super) keeper: NodeId,
    pub(super) records: Vec<AuditEntry>,
    pub(super) broken: Option<String>,
    /// True if there are more than the limit.
    pub(super) is_cut: bool,
}

/// Reads a node's copies of the records that match `asked`, stopping after `most`. Returns `None` if the node runs a
/// version without copies.
pub(super) fn read(session: &mut Session, asked: &AuditQuery, most: usize) -> Result<Option<NodeCopies>, ClientError> {
    let mut next = AuditQuery { after: None, ..asked.clone() };
    let keeper = session.client().node();
    let mut returned: Option<NodeCopies> = None;
    loop {
        let page: Result<AuditCopies, ClientError> = session.get_json(&query("/v1/audit/copies", &next));
        let AuditCopies { node: _, mut records, next: more, broken } = match page {
            Err(error) if error.code() == Some(Code::NotFound) => return Ok(None),
            page => page?,
        };
        records.retain(|entry| asked.wants(&entry.record));
        let all = returned.get_or_insert(NodeCopies { keeper, records: Vec::new(), broken: None, is_cut: false });
        all.records.append(&mut records);
        all.broken = all.broken.take().or(broken);
        all.is_cut = all.records.len() > most;
        match more {
            // Continue only while pages make progress, so that a node cannot keep the command busy indefinitely.
            Some(after) if next.after.is_none_or(|before| after > before) && !all.is_cut => next.after = Some(after),
            Some(_) | None => return Ok(returned),
        }
    }
}

/// Returns the copied records that are missing in the nodes' own logs. Archived records are not missing.
pub(super) fn missing(nodes: &[Pages], copies: Vec<NodeCopies>) -> Vec<Copied> {
    let is_shown = |entry: &AuditEntry| {
        nodes.iter().filter(|pages| pages.node == entry.record.node).any(|pages| {
            let place = pages.records.binary_search_by_key(&entry.sequence, |entry| entry.sequence);
            let is_archived = pages.archived.is_some_and(|archived| entry.sequence <= archived);
            is_archived || place.is_ok_and(|place| pages.records[place] == *entry)
        })
    };
    let mut missing: BTreeMap<(NodeId, u64), Vec<Copied>> = BTreeMap::new();
    for NodeCopies { keeper, records, .. } in copies {
        for entry in records.into_iter().filter(|entry| !is_shown(entry)) {
            // If a node has had two logs, they may contain different records with the same number.
            let same = missing.entry((entry.record.node, entry.sequence)).or_default();
            match same.iter_mut().find(|known| known.entry == entry) {
                Some(known) => drop(known.keepers.insert(keeper)),
                None => same.push(Copied { entry, keepers: BTreeSet::from([keeper]) }),
            }
        }
    }
    missing.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
    use keymesh_wire::ids::RequestId;
    use keymesh_wire::time::WallTime;

    use super::*;

    fn node(n: u8) -> NodeId {
        NodeId::from_bytes([n; 32])
    }

    fn entry(writer: u8, sequence: u64, time: u64) -> AuditEntry {
        let request = RequestId::from_bytes([0; 16]);
        let record = AuditRecord::new(AuditKind::Release, Outcome::Allowed, WallTime(time), node(writer), request);
        AuditEntry { sequence, record }
    }

    fn kept(keeper: u8, records: Vec<AuditEntry>) -> NodeCopies {
        NodeCopies { keeper: node(keeper), records, broken: None, is_cut: false }
    }

    #[test]
    fn only_records_missing_in_their_own_log_come_from_copies() {
        let mut first = Pages::of(node(1), vec![entry(1, 4, 4), entry(1, 5, 5)]);
        first.archived = Some(3);
        // Node 1 returns 4 and 5, has archived up to 3, and has a different record 6 from that in the copy. Node 2 does
        // not answer.
        let copies = vec![
            kept(3, vec![entry(1, 3, 3), entry(1, 5, 5), entry(1, 6, 6), entry(2, 1, 1)]),
            kept(4, vec![entry(2, 1, 1), entry(2, 1, 1), entry(2, 1, 9)]),
        ];
        let missing = missing(&[first], copies);
        let found: Vec<_> = missing.iter().map(|copied| (copied.entry.clone(), copied.keepers.len())).collect();
        assert_eq!(found, [(entry(1, 6, 6), 1), (entry(2, 1, 1), 2), (entry(2, 1, 9), 1)]);
    }
}
