//! The audit logs of removed nodes, and the records from backups, in files next to the context.
//!
//! A file has one tenant's records from one node, as lines of JSON. Its last line describes it, so a truncated file never counts
//! as a whole log. Files are not signed: the user trusts them like the context. A backup can lack a node's last records, so its
//! records count only as copies, whose keeper is the node itself.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read as _, Write as _};
use std::path::{Path, PathBuf};

use keymesh_advisor::names::of_all_nodes;
use keymesh_advisor::partial_state::PartialState;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::client::Session;
use keymesh_mesh::state::Document;
use keymesh_wire::api::{AuditEntry, AuditQuery};
use keymesh_wire::audit::AuditKind;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, TenantId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use super::copies::{self, Copied, NodeCopies};
use super::{Gathered, MAX_RECORDS, Pages};
use crate::error::{AdminError, ErrorKind};
use crate::session::env::Env;
use crate::warning::WarningKind;

/// The extension of the directory next to the context.
const DIRECTORY: &str = "audit";
/// The number of a node's own records in memory while its log is saved.
const BATCH: usize = 50_000;
const MAX_LINE_BYTES: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Line {
    Record(AuditEntry),
    /// A record that the node kept for another one.
    Copy(AuditEntry),
    End(Summary),
}

/// The description of a saved log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Summary {
    tenant: TenantId,
    node: NodeId,
    /// The time of the node's removal. A later one shows that it has returned and written more records.
    removed: WallTime,
    pub records: usize,
    pub copies: usize,
    head: u64,
    chain: String,
    pub archived: Option<u64>,
}

pub(crate) fn directory(env: &Env) -> Result<PathBuf, AdminError> {
    Ok(env.context_path()?.with_extension(DIRECTORY))
}

/// Returns the file for a node's records about a tenant.
pub(crate) fn path(env: &Env, tenant: TenantId, node: NodeId) -> Result<PathBuf, AdminError> {
    Ok(directory(env)?.join(format!("{tenant}-{node}.jsonl")))
}

/// Returns the file for those of its records that come from backups.
fn backup_path(env: &Env, tenant: TenantId, node: NodeId) -> Result<PathBuf, AdminError> {
    Ok(path(env, tenant, node)?.with_extension("backup.jsonl"))
}

pub(crate) fn exists(env: &Env, tenant: TenantId, node: NodeId) -> bool {
    path(env, tenant, node).is_ok_and(|path| path.exists())
}

/// Returns the nodes that have left the mesh, with the time of their last removal.
pub(crate) fn removals(mesh: &Document) -> BTreeMap<NodeId, WallTime> {
    let mut found = BTreeMap::new();
    for statement in mesh.graph().entries().iter().map(|entry| &entry.statement) {
        if let Some(Body::RemoveNode(node)) = statement.body()
            && !mesh.is_invalid(&statement.id())
        {
            let last = found.entry(*node).or_insert(statement.time());
            *last = statement.time().max(*last);
        }
    }
    found.retain(|node, _| mesh.mesh().is_some_and(|state| !state.nodes.contains_key(node)));
    found
}

/// Writes all records that the session's node has about a tenant. Keeps an earlier file after any error.
pub(crate) fn write(
    env: &Env,
    path: &Path,
    session: &mut Session,
    tenant: TenantId,
    removed: WallTime,
) -> Result<Summary, AdminError> {
    let unread = |error| AdminError::no_node_succeeded("the node did not show its audit log", vec![error]);
    let mut file = Draft::create(path)?;
    let mut add = |line| file.add(&line);
    let (node, all) = (session.client().node(), AuditQuery { tenant: Some(tenant), ..AuditQuery::default() });
    let mut summary =
        Summary { tenant, node, removed, records: 0, copies: 0, head: 0, chain: String::new(), archived: None };
    // A query without a kind leaves out the other two.
    for kind in [None, Some(AuditKind::ApprovalUse), Some(AuditKind::ConsoleQuery)] {
        let mut asked = AuditQuery { kind, ..all.clone() };
        loop {
            let pages = super::read(session, &asked, BATCH).map_err(unread)?;
            if !pages.is_whole() {
                return Err(AdminError::new(ErrorKind::Refused, "the node has not verified its audit log")
                    .hint("keep its disk, and run `keymesh audit verify` on its machine"));
            }
            asked.after = pages.records.last().map(|last| last.sequence);
            summary.records += pages.records.len();
            (summary.head, summary.chain, summary.archived) = (pages.head, pages.chain, pages.archived);
            pages.records.into_iter().map(Line::Record).try_for_each(&mut add)?;
            if !pages.cut {
                break;
            }
        }
    }
    if let Some(kept) = copies::read(session, &all, MAX_RECORDS).map_err(unread)? {
        if kept.is_cut || kept.broken.is_some() {
            env.warn(
                WarningKind::Unread,
                "the node's copies of other nodes' records are too many or damaged, so the file may lack some",
            );
        }
        summary.copies = kept.records.len();
        kept.records.into_iter().map(Line::Copy).try_for_each(&mut add)?;
    }
    file.finish(summary.clone())?;
    Ok(summary)
}

/// Adds records from backups to a node's file, and returns the number of all in it. It keeps those that newer backups lack.
pub(crate) fn add_backed_up(
    env: &Env,
    tenant: TenantId,
    node: NodeId,
    mut records: Vec<AuditEntry>,
) -> Result<usize, AdminError> {
    let (path, removed) = (backup_path(env, tenant, node)?, WallTime(0));
    let earlier =
        File::open(&path).and_then(|file| read_if(BufReader::new(file), (tenant, node, removed), |_| true, usize::MAX));
    match earlier {
        Ok(earlier) => records.extend(earlier.into_iter().flat_map(|(_, copies)| copies.records)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(source) => return Err(AdminError::file(&path, "read", source).hint("move it away, and repeat this")),
    }
    records.sort_by_cached_key(|entry| (entry.sequence, entry.record.to_payload()));
    records.dedup();
    let (mut file, copies) = (Draft::create(&path)?, records.len());
    records.into_iter().try_for_each(|entry| file.add(&Line::Copy(entry)))?;
    file.finish(Summary { tenant, node, removed, records: 0, copies, head: 0, chain: String::new(), archived: None })?;
    Ok(copies)
}

/// A file that replaces an earlier one only when it is complete.
struct Draft<'p> {
    path: &'p Path,
    draft: AtomicFile,
    file: BufWriter<File>,
}

impl<'p> Draft<'p> {
    fn create(path: &'p Path) -> Result<Self, AdminError> {
        let created = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| AtomicFile::create(path));
        let (draft, file) = created.map_err(|source| AdminError::file(path, "write", source))?;
        Ok(Self { path, draft, file: BufWriter::new(file) })
    }

    fn add(&mut self, line: &Line) -> Result<(), AdminError> {
        let written =
            serde_json::to_writer(&mut self.file, line).map_err(Into::into).and_then(|()| writeln!(self.file));
        written.map_err(|source| AdminError::file(self.path, "write", source))
    }

    fn finish(mut self, summary: Summary) -> Result<(), AdminError> {
        self.add(&Line::End(summary))?;
        let written =
            self.file.flush().and_then(|()| self.file.get_ref().sync_all()).and_then(|()| self.draft.replace());
        written.map_err(|source| AdminError::file(self.path, "write", source))
    }
}

impl Gathered {
    /// Adds the matching records from the saved logs of the tenant's former nodes, and from backups. Warns of files that it cannot use.
    ///
    /// # Errors
    /// If a file has too many matching records for this machine's memory.
    pub(crate) fn add_saved(&mut self, env: &Env, tenant: &PartialState, asked: &AuditQuery) -> Result<(), AdminError> {
        let has_files = directory(env).is_ok_and(|directory| directory.exists());
        let Some(mesh) = has_files.then(|| env.mesh_document().ok()).flatten() else { return Ok(()) };
        let asked = &AuditQuery { until: self.ends_early.or(asked.until), ..asked.clone() };
        let mut saved = removals(&mesh.document);
        saved.retain(|node, _| {
            let is_read = self.nodes.iter().any(|pages| pages.node == *node);
            !is_read && !tenant.nodes().contains_key(node) && exists(env, tenant.id(), *node)
        });
        let (mut kept, mut left) = (Vec::new(), MAX_RECORDS);
        for (node, removed) in saved {
            let path = path(env, tenant.id(), node)?;
            match File::open(&path).and_then(|file| read(BufReader::new(file), (node, removed), asked, left)) {
                Ok(Some((pages, copies))) => {
                    left -= pages.records.len() + copies.records.len();
                    self.nodes.push(pages);
                    kept.push(copies);
                    // A context can still name the node.
                    for door in env.doors().iter().filter(|door| door.node == Some(node)) {
                        self.silent.remove(&door.name);
                    }
                }
                Ok(None) => return Err(super::too_many(left)),
                Err(error) => env.warn(
                    WarningKind::Damage,
                    format_args!(
                        "cannot use the saved audit log {}: {error}; save it again, or copy a colleague's",
                        path.display()
                    ),
                ),
            }
        }
        for node in of_all_nodes(&mesh.document).into_keys() {
            let path = backup_path(env, tenant.id(), node)?;
            match File::open(&path).and_then(|file| read(BufReader::new(file), (node, WallTime(0)), asked, left)) {
                Ok(Some((_, copies))) => {
                    left -= copies.records.len();
                    kept.push(copies);
                }
                Ok(None) => return Err(super::too_many(left)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => env.warn(
                    WarningKind::Damage,
                    format_args!(
                        "cannot use {}: {error}; move it away, and repeat `keymesh audit import`",
                        path.display()
                    ),
                ),
            }
        }
        for Copied { entry, keepers } in self.copied.drain(..) {
            kept.extend(keepers.into_iter().map(|keeper| NodeCopies {
                keeper,
                records: vec![entry.clone()],
                broken: None,
                is_cut: false,
            }));
        }
        self.copied = copies::missing(&self.nodes, kept);
        Ok(())
    }
}

/// Reads the matching records of a file. Returns `None` if there are more than `most`.
fn read(
    file: impl BufRead,
    (node, removed): (NodeId, WallTime),
    asked: &AuditQuery,
    most: usize,
) -> io::Result<Option<(Pages, NodeCopies)>> {
    let tenant = asked.tenant.ok_or_else(|| io::Error::other("no tenant is selected"))?;
    read_if(file, (tenant, node, removed), |entry| asked.wants(&entry.record), most)
}

fn read_if(
    mut file: impl BufRead,
    (tenant, node, removed): (TenantId, NodeId, WallTime),
    is_wanted: impl Fn(&AuditEntry) -> bool,
    most: usize,
) -> io::Result<Option<(Pages, NodeCopies)>> {
    let (mut records, mut copies, mut number, mut line) = (Vec::new(), Vec::new(), 0, String::new());
    let end = loop {
        line.clear();
        file.by_ref().take(MAX_LINE_BYTES).read_line(&mut line)?;
        let damaged = |_| io::Error::other(format!("line {} is missing or damaged", number + 1));
        let (list, entry) = match serde_json::from_str(&line).map_err(damaged)? {
            Line::Record(entry) => (&mut records, entry),
            Line::Copy(entry) => (&mut copies, entry),
            Line::End(summary) => break summary,
        };
        number += 1;
        list.extend(is_wanted(&entry).then_some(entry));
        if records.len() + copies.len() > most {
            return Ok(None);
        }
    };
    let problems = [
        (end.node != node || end.tenant != tenant, "it belongs to another node or tenant"),
        (end.records.checked_add(end.copies) != Some(number), "lines were added or removed"),
        (end.removed < removed, "it was saved before the node's last removal"),
    ];
    if let Some((_, problem)) = problems.into_iter().find(|(applies, _)| *applies) {
        return Err(io::Error::other(problem));
    }
    let Summary { head, chain, archived, .. } = end;
    let pages = Pages { node, records, head, chain, broken: None, verified: true, archived, cut: false };
    Ok(Some((pages, NodeCopies { keeper: node, records: copies, broken: None, is_cut: false })))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::audit::{AuditRecord, Outcome};
    use keymesh_wire::ids::RequestId;

    use super::*;

    #[test]
    fn only_a_whole_and_current_file_counts() {
        let (tenant, node) = (TenantId::from_bytes([1; 32]), NodeId::from_bytes([2; 32]));
        let record = |sequence| {
            let mut record = AuditRecord::new(
                AuditKind::Release,
                Outcome::Allowed,
                WallTime(sequence),
                node,
                RequestId::from_bytes([0; 16]),
            );
            record.tenant = Some(tenant);
            serde_json::json!({"record": AuditEntry { sequence, record }}).to_string()
        };
        let end = format!(
            r#"{{"end":{{"tenant":"{tenant}","node":"{node}","removed":5,"records":2,"copies":0,"head":2,"chain":""}}}}"#
        );
        let lines = [record(1), record(2), end];
        let asked = AuditQuery { tenant: Some(tenant), since: Some(WallTime(2)), ..AuditQuery::default() };
        let found = |lines: &[String], node, removed, most| {
            let read = read(lines.join("\n").as_bytes(), (node, WallTime(removed)), &asked, most);
            read.ok().map(|log| log.map(|(pages, _)| pages.records.len()))
        };
        assert_eq!(found(&lines, node, 5, 9), Some(Some(1)));
        assert_eq!(found(&lines, node, 5, 0), Some(None), "too many records");
        assert_eq!(found(&lines[..2], node, 5, 9), None, "truncated");
        assert_eq!(found(&lines[1..], node, 5, 9), None, "a record is missing");
        assert_eq!(found(&lines, node, 6, 9), None, "the node returned");
        assert_eq!(found(&lines, NodeId::from_bytes([3; 32]), 5, 9), None, "another node");
    }
}
