//! Writes the audit records of continuous backups to a file, one JSON object in each line.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write as _};
use std::path::Path;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::codec;
use keymesh_wire::ids::NodeId;

use super::history::History;
use super::segments::gaps;
use super::union::Union;
use crate::error::AdminError;
use crate::report::audit::RecordReport;
use crate::text::format::count;
use crate::text::names::key_path;

/// Writes each record once, by node and number. Returns warnings about missing and unreadable ones.
pub(super) fn write(path: &Path, union: &Union, history: &History) -> Result<Vec<String>, AdminError> {
    // A node that lost its disk starts with the number 1 again, so a number can have several records.
    let mut logs: BTreeMap<NodeId, BTreeSet<(u64, &[u8])>> = BTreeMap::new();
    for (part, node) in union.parts.iter().filter_map(|part| Some((part, part.node()?))) {
        logs.entry(node).or_default().extend(part.audit_records.iter().map(|(number, record)| (*number, &record[..])));
    }
    let tenants: BTreeMap<_, _> =
        history.documents.iter().filter_map(|folded| folded.document.tenant()).map(|one| (one.tenant, one)).collect();
    let failed = |source| AdminError::file(path, "write", source);
    let (draft, file) = AtomicFile::create(path).map_err(failed)?;
    let (mut file, mut warnings) = (BufWriter::new(file), Vec::new());
    for (node, records) in logs {
        let (node_name, mut numbers) = (history.names.name(&node), Vec::new());
        for (sequence, encoded) in records {
            let record = codec::decode::<AuditRecord>(encoded, AuditRecord::LIMIT).ok();
            let Some(record) = record.filter(|record| record.node == node) else { continue };
            let tenant = record.tenant.and_then(|tenant| tenants.get(&tenant));
            let key_path = tenant.zip(record.key).map(|(tenant, key)| key_path(*tenant, &key));
            let line = RecordReport { node_name: node_name.clone(), sequence, key_path, copied_on: Vec::new(), record };
            serde_json::to_writer(&mut file, &line)
                .map_err(Into::into)
                .and_then(|()| writeln!(file))
                .map_err(failed)?;
            numbers.push(sequence);
        }
        let gaps = gaps(1, numbers.iter().copied());
        let missing = gaps.iter().map(|(first, last)| last - first + 1).sum::<u64>();
        warnings.extend(match (gaps.first(), numbers.is_empty()) {
            (_, true) => Some(format!("no source has audit records of {node_name}")),
            (Some((first, _)), _) => {
                let records = count(usize::try_from(missing).unwrap_or(usize::MAX), "audit record");
                Some(format!("the sources lack {records} of {node_name}, from number {first} on"))
            }
            (None, false) => None,
        });
    }
    file.flush().and_then(|()| draft.place()).map_err(failed)?;
    Ok(warnings)
}
