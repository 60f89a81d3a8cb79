//! The audit records in continuous backups: as a file for other programs, or next to the context for reports.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write as _};
use std::path::Path;

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::api::AuditEntry;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::codec;
use keymesh_wire::ids::NodeId;
use serde::Serialize;

use super::history::History;
use super::merge::{Gathered, Merge};
use super::segments::{SegmentReader, gaps};
use super::union::Union;
use crate::error::AdminError;
use crate::report::audit::RecordReport;
use crate::session::audit_log::saved;
use crate::session::env::Env;
use crate::session::tenant_lookup;
use crate::text::Render;
use crate::text::format::{count, path_text, printable};
use crate::text::names::key_path;
use crate::text::view::View;

/// Passes each node's records to `take`, each once and by number. Returns warnings about missing and unreadable ones.
fn for_each_log(
    union: &Union,
    history: &History,
    mut take: impl FnMut(NodeId, &mut dyn Iterator<Item = AuditEntry>) -> Result<(), AdminError>,
) -> Result<Vec<String>, AdminError> {
    // A node that lost its disk starts with the number 1 again, so a number can have several records.
    let mut logs: BTreeMap<NodeId, BTreeSet<(u64, &[u8])>> = BTreeMap::new();
    for (part, node) in union.parts.iter().filter_map(|part| Some((part, part.node()?))) {
        logs.entry(node).or_default().extend(part.audit_records.iter().map(|(number, record)| (*number, &record[..])));
    }
    let mut warnings = Vec::new();
    for (node, records) in logs {
        let (node_name, mut numbers) = (history.names.name(&node), Vec::new());
        let decode = |(sequence, encoded)| {
            let record = codec::decode::<AuditRecord>(encoded, AuditRecord::LIMIT).ok();
            Some(AuditEntry { sequence, record: record.filter(|record| record.node == node)? })
        };
        take(node, &mut records.into_iter().filter_map(decode).inspect(|entry| numbers.push(entry.sequence)))?;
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
    Ok(warnings)
}

/// Writes the records of all tenants to a new file, one JSON object in each line. Returns warnings.
pub(super) fn write(path: &Path, union: &Union, history: &History) -> Result<Vec<String>, AdminError> {
    let tenants: BTreeMap<_, _> =
        history.documents.iter().filter_map(|folded| folded.document.tenant()).map(|one| (one.tenant, one)).collect();
    let failed = |source| AdminError::file(path, "write", source);
    let (draft, file) = AtomicFile::create(path).map_err(failed)?;
    let mut file = BufWriter::new(file);
    let warnings = for_each_log(union, history, |node, entries| {
        for entry in entries {
            let tenant = entry.record.tenant.and_then(|tenant| tenants.get(&tenant));
            let key_path = tenant.zip(entry.record.key).map(|(tenant, key)| key_path(*tenant, &key));
            let line = RecordReport::of(&entry, history.names.name(&node), key_path, Vec::new());
            serde_json::to_writer(&mut file, &line)
                .map_err(Into::into)
                .and_then(|()| writeln!(file))
                .map_err(failed)?;
        }
        Ok(())
    })?;
    file.flush().and_then(|()| draft.place()).map_err(failed)?;
    Ok(warnings)
}

/// The result of `keymesh audit import`.
#[derive(Debug, Serialize)]
pub struct Imported {
    directory: String,
    /// The number of records that each node's file has now, with the node's name.
    records: Vec<(String, usize)>,
    /// The problems that may hide intact records.
    failures: Vec<String>,
    warnings: Vec<String>,
}

/// Adds the selected tenant's records to the files that reports read. Contacts no node if the context knows the tenant.
///
/// # Errors
/// If no source has the tenant.
pub fn import(env: &Env, merge: &Merge) -> Result<Imported, AdminError> {
    let tenant = tenant_lookup::tenant_id(env, None)?;
    let mut gathered =
        Gathered::read_by(env, merge, SegmentReader::new(&merge.secrets, Some(env.mesh()?)).with_audit());
    let history = gathered.fold(env, &merge.choices)?;
    let Gathered { union, failures, mut warnings, .. } = gathered;
    let document = history.documents.iter().map(|folded| &folded.document).find(|one| one.id() == tenant.into());
    let Some((document, state)) = document.and_then(|document| Some((document, document.tenant()?))) else {
        return Err(failures.iter().fold(AdminError::not_found("tenant", tenant, "these backups"), AdminError::hint));
    };
    // Any node of the mesh can sign records about any tenant.
    let mut placed = keymesh_advisor::former_nodes::of(document, state).into_keys().collect::<BTreeSet<_>>();
    placed.extend(state.nodes.keys());
    let mut records = Vec::new();
    warnings.extend(for_each_log(&union, &history, |node, entries| {
        let own = Vec::from_iter(entries.filter(|entry| entry.record.tenant == Some(tenant)));
        if placed.contains(&node) && !own.is_empty() {
            records.push((history.names.name(&node), saved::add_backed_up(env, tenant, node, own)?));
        }
        Ok(())
    })?);
    Ok(Imported { directory: path_text(&saved::directory(env)?), records, failures, warnings })
}

impl Render for Imported {
    fn text(&self, _: &View) -> String {
        let mut lines =
            Vec::from_iter(self.records.iter().map(|(node, all)| format!("{node}: {}", count(*all, "record"))));
        lines.push(match self.records.is_empty() {
            true => "found no audit records of this tenant".to_owned(),
            false => format!("reports with this context now read these records from {}", self.directory),
        });
        lines.extend(self.failures.iter().chain(&self.warnings).map(|problem| format!("WARNING: {problem}")));
        Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.failures.is_empty()
    }
}
