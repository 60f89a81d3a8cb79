//! Reads audit records from the nodes: each node's own log, and copies of records that are missing there.

pub mod copies;
pub(crate) mod saved;
pub(crate) mod slices;

use std::collections::BTreeMap;

use copies::Copied;
use keymesh_advisor::partial_state::PartialState;
use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::query::query;
use keymesh_mesh::state::MeshState;
use keymesh_wire::api::{AuditEntry, AuditPage, AuditQuery};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::sign::Signer;
use keymesh_wire::time::WallTime;

use crate::error::{AdminError, ErrorKind, without_address};
use crate::session::connect;
use crate::session::env::{Door, Env};
use crate::text::names::Names;

/// Maximum number of records in memory, for all nodes together: about a gigabyte.
const MAX_RECORDS: usize = 1_000_000;
/// Maximum number of keys whose records are read one by one. For more, a single query is faster.
pub(crate) const MAX_SINGLE_KEYS: usize = 20;

/// The records of one node.
#[derive(Debug)]
pub struct Pages {
    pub node: NodeId,
    /// Its records, by number.
    pub records: Vec<AuditEntry>,
    /// The number of the last record in its log.
    pub head: u64,
    /// The hash of the chain at that record, in hex.
    pub chain: String,
    /// The position at which the chain breaks, if any.
    pub broken: Option<String>,
    /// True if the node verified the chain.
    pub verified: bool,
    /// The last archived record. Archived records were not read.
    pub archived: Option<u64>,
    /// True if there are more records than the limit.
    cut: bool,
}

impl Pages {
    /// Creates a valid log with only these records.
    #[cfg(test)]
    pub fn of(node: NodeId, records: Vec<AuditEntry>) -> Self {
        let head = records.last().map_or(0, |last| last.sequence);
        let (chain, broken, archived) = (String::new(), None, None);
        Self { node, records, head, chain, broken, verified: true, archived, cut: false }
    }

    /// Returns true if the whole chain is valid.
    pub fn is_whole(&self) -> bool {
        self.verified && self.broken.is_none()
    }
}

/// The responses of all nodes.
#[derive(Debug)]
pub struct Gathered {
    /// The nodes that answered.
    pub nodes: Vec<Pages>,
    /// The names of the others, and their errors.
    pub silent: BTreeMap<String, String>,
    /// Nodes that refused, which is normal for nodes without the tenant.
    refused: Vec<(Door, ClientError)>,
    /// Records from copies that are in none of these logs.
    pub copied: Vec<Copied>,
    /// Nodes whose log of copies has a broken chain, and the position.
    pub damaged: BTreeMap<NodeId, String>,
    /// The end of the period that was read, if it is before that of the query.
    pub ends_early: Option<WallTime>,
    /// The number of records in the longest response, of a log or of copies.
    longest: usize,
}

impl Gathered {
    /// Creates the responses of nodes that all answered.
    #[cfg(test)]
    pub fn of(nodes: Vec<Pages>) -> Self {
        Self {
            nodes,
            silent: BTreeMap::new(),
            refused: Vec::new(),
            copied: Vec::new(),
            damaged: BTreeMap::new(),
            ends_early: None,
            longest: 0,
        }
    }

    /// Adds the tenant's nodes that refused or were not queried to those that did not answer, because their records are
    /// missing.
    pub(crate) fn expect_from(&mut self, tenant: &PartialState, names: &Names) {
        let is_placed = |door: &Door| door.node.is_some_and(|node| tenant.nodes().contains_key(&node));
        let missing = self.refused.drain(..).filter(|(door, _)| is_placed(door));
        self.silent.extend(missing.map(|(door, error)| (door.name, without_address(&error))));
        let has_answered = |node: &NodeId| self.nodes.iter().any(|pages| pages.node == *node);
        for node in tenant.nodes().keys().filter(|node| !has_answered(node)) {
            self.silent.entry(names.name(node)).or_insert_with(|| "none of its addresses was queried".to_owned());
        }
    }

    /// Returns true if there are no records.
    pub fn is_empty(&self) -> bool {
        self.copied.is_empty() && self.nodes.iter().all(|node| node.records.is_empty())
    }

    /// Returns all records, including those from copies.
    pub(crate) fn into_records(self) -> impl Iterator<Item = AuditRecord> {
        let own = self.nodes.into_iter().flat_map(|pages| pages.records);
        own.chain(self.copied.into_iter().map(|copied| copied.entry)).map(|entry| entry.record)
    }
}

/// Reads a node's records that match `asked`, stopping after `most`.
pub fn read(session: &mut Session, asked: &AuditQuery, most: usize) -> Result<Pages, ClientError> {
    // Only the connection proves whose log this is. Otherwise, a node could hide the copies of another one's records.
    let node = session.client().node();
    let (mut next, mut pages) = (asked.clone(), None::<Pages>);
    loop {
        let after = next.after.unwrap_or(0);
        let page: AuditPage = session.get_json(&query("/v1/audit", &next))?;
        let AuditPage { node: _, mut records, head, chain, verified, broken, archived } = page;
        // Continue only while pages make progress, so that a node cannot keep the command busy indefinitely.
        records.retain(|entry| entry.sequence > after);
        let last = records.last().map(|entry| entry.sequence);
        records.retain(|entry| asked.wants(&entry.record));
        match &mut pages {
            None => pages = Some(Pages { node, records, head, chain, broken, verified, archived, cut: false }),
            Some(pages) => {
                pages.records.append(&mut records);
                (pages.head, pages.chain) = (head, chain);
                pages.verified &= verified;
                pages.broken = pages.broken.take().or(broken);
            }
        }
        next.after = last;
        match &mut pages {
            Some(pages) if pages.records.len() > most => {
                pages.cut = true;
                break;
            }
            _ if last.is_none_or(|last| last >= head) => break,
            _ => {}
        }
    }
    // The loop ends only after reading a page.
    Ok(pages.unwrap_or_else(|| unreachable!("at least one page was read")))
}

/// Returns `doors`, and those of other nodes on which the tenant is placed, because a context may contain only some of
/// them.
pub fn placed_doors(env: &Env, tenant: &PartialState, doors: &[Door]) -> Vec<Door> {
    let mesh = if env.has_node_flag() { None } else { env.mesh_state() };
    placed_doors_in(env, mesh, tenant, doors)
}

/// Like [`placed_doors`], with the nodes of this mesh.
pub(crate) fn placed_doors_in(env: &Env, mesh: Option<&MeshState>, tenant: &PartialState, doors: &[Door]) -> Vec<Door> {
    let mut all = doors.to_vec();
    for card in mesh.into_iter().flat_map(|mesh| mesh.nodes.values()) {
        if tenant.nodes().contains_key(&card.node) && !all.iter().any(|door| door.node == Some(card.node)) {
            let address = env.addresses.doors(card).into_iter().next();
            all.extend(address.map(|address| Door { address, node: Some(card.node), name: card.name.clone() }));
        }
    }
    all
}

/// Reads the matching records from every node that answers, and copies of those that are missing in all logs.
///
/// # Errors
/// If no node answers, or if there are too many records for this machine's memory.
pub fn gather(env: &Env, doors: &[Door], asked: &AuditQuery) -> Result<Gathered, AdminError> {
    let most = MAX_RECORDS / doors.len().max(1);
    gather_up_to(env, (env.mesh()?, &*env.signer()?), doors, asked, most)?.map_err(|_| too_many(most))
}

/// Reads at most this many records of each node. If there are more, the inner error is a time before which fewer are.
fn gather_up_to(
    env: &Env,
    (mesh, signer): (MeshId, &dyn Signer),
    doors: &[Door],
    asked: &AuditQuery,
    most: usize,
) -> Result<Result<Gathered, WallTime>, AdminError> {
    let tenant = asked.tenant.ok_or_else(AdminError::no_tenant)?;
    // Read all copies before the logs, so that every copied record is in its log, unless it was lost.
    let with_copies = connect::query_all(env, doors, |door| {
        let mut session = connect::open_session(env, door, mesh, signer, tenant)?;
        let copies = copies::read(&mut session, asked, most)?;
        Ok((session, copies))
    });
    let answers = env.platform.map_all(with_copies, |(door, copies)| {
        (door, copies.and_then(|(mut session, copies)| Ok((read(&mut session, asked, most)?, copies))))
    });
    let (mut nodes, mut silent, mut errors) = (Vec::new(), BTreeMap::new(), Vec::new());
    let (mut copies, mut refused) = (Vec::new(), Vec::new());
    for (door, answer) in answers {
        match answer {
            Ok((pages, kept)) => {
                nodes.push(pages);
                copies.extend(kept);
            }
            Err(error) if error.code() == Some(Code::Refused) => refused.push((door, error)),
            Err(error) => {
                silent.insert(door.name, error.to_string());
                errors.push(error);
            }
        }
    }
    if nodes.is_empty() {
        errors.extend(refused.into_iter().map(|(_, error)| error));
        return Err(AdminError::no_node_succeeded("no node showed its audit log", errors));
    }
    let of_logs = nodes.iter().filter(|pages| pages.cut).map(|pages| &pages.records);
    let cut = of_logs.chain(copies.iter().filter(|kept| kept.is_cut).map(|kept| &kept.records));
    if let Some(time) =
        cut.map(|records| records.get(most - 1).map(|entry| entry.record.time).unwrap_or_default()).min()
    {
        return Ok(Err(time));
    }
    let damaged = copies.iter().filter_map(|kept| Some((kept.keeper, kept.broken.clone()?))).collect();
    let lengths = nodes.iter().map(|pages| pages.records.len()).chain(copies.iter().map(|kept| kept.records.len()));
    let (longest, copied) = (lengths.max().unwrap_or(0), copies::missing(&nodes, copies));
    Ok(Ok(Gathered { nodes, silent, refused, copied, damaged, ends_early: None, longest }))
}

fn too_many(most: usize) -> AdminError {
    AdminError::new(ErrorKind::TooManyRecords, format!("a node has more than {most} matching records"))
        .hint("limit the time with --since and --until, or filter by --instance, --key or --decision")
}

/// Returns the matching releases of keys in the logs of the nodes that answer.
///
/// # Errors
/// As [`gather`].
pub fn releases(env: &Env, doors: &[Door], asked: &AuditQuery) -> Result<Vec<AuditRecord>, AdminError> {
    let asked = AuditQuery { outcome: Some(Outcome::Allowed), ..asked.clone() };
    Ok(gather(env, doors, &asked)?.into_records().filter(is_release).collect())
}

/// Returns true if the record is about a key, or a part of one, that left the node.
pub fn is_release(record: &AuditRecord) -> bool {
    record.outcome == Outcome::Allowed && matches!(record.kind, AuditKind::Release | AuditKind::QuorumPartial)
}
