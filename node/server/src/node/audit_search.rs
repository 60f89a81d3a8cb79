//! Finds audit records by subject, one page at a time.
//!
//! Guarantees: a page contains every requested record that the reader may see ([`Readable`]), or says what is wrong with
//! the log. A page that is not full is the last one, however many records the reader may not see.
//! [`crate::disk::audit_log::index`] describes how records are found and when they are verified. [`copies`] finds the
//! records that this node keeps for other nodes.

pub mod day;
pub mod newest;
pub mod record_copies;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use keymesh_mesh::record_copies::RecordCopy;
use keymesh_mesh::record_copies::outbox::{Outgoing, Owner};
use keymesh_mesh::view::TenantView;
use keymesh_wire::api::{AuditEntry, AuditPage, AuditQuery};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::backup::segment::Entry;
use keymesh_wire::body::Scope;
use keymesh_wire::codec;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{MeshId, NodeId, TenantId};
use tokio::sync::{Semaphore, oneshot};

use super::{CORE_REPLY_TIMEOUT, Command, Node, unavailable};
use crate::backup;
use crate::disk::audit_log::index::{Index, IndexQuery, SearchKeys};
use crate::forward;
use crate::forward::changes::{Batch, Position};

/// Maximum number of audit records in a response. Clients request the next ones with `after`.
const PAGE: usize = 10_000;

/// Finds audit records. Executes one query at a time; the others wait without occupying a thread.
#[derive(Debug)]
pub struct Search {
    turn: Semaphore,
    index: Mutex<Index>,
}

impl Search {
    /// Creates a search over a node's own log. Reads nothing yet.
    pub fn records(dir: &Path, log_id: [u8; 32]) -> Self {
        Self::over(Index::new(dir, log_id, describe))
    }

    fn over(index: Index) -> Self {
        Self { turn: Semaphore::new(1), index: Mutex::new(index) }
    }

    /// Runs a query on a separate thread.
    ///
    /// # Errors
    /// If the node is stopping.
    pub async fn ask<T: Send + 'static>(
        self: &Arc<Self>,
        ask: impl FnOnce(&mut Index) -> T + Send + 'static,
    ) -> Result<T, WireError> {
        let _turn = self.turn.acquire().await.map_err(|_| unavailable())?;
        let search = self.clone();
        let asked =
            tokio::task::spawn_blocking(move || ask(&mut search.index.lock().unwrap_or_else(PoisonError::into_inner)));
        asked.await.map_err(|_| unavailable())
    }
}

impl Node {
    /// Indexes the records appended to the audit log, so that the next query need not wait for that. If a record does
    /// not verify, the log accepts no more ([`Auditor::verify`](super::auditor::Auditor::verify)).
    ///
    /// # Errors
    /// If the node is stopping.
    pub(crate) async fn index_audit(self: &Arc<Self>) -> Result<(), WireError> {
        let updated = self.audit_search.ask(|index| index.update(false)).await?;
        if updated.is_err_and(|error| error.is_damage()) {
            let node = self.clone();
            // The result is in the log's state.
            let _ = tokio::task::spawn_blocking(move || node.audit.verify()).await;
        }
        Ok(())
    }

    /// Returns the records between two numbers that are to be copied to other nodes: those of one owner or of all, and
    /// at most `most`. Records that this program cannot decode have no content.
    ///
    /// # Errors
    /// If the node is stopping.
    pub(crate) async fn records_to_copy(
        self: &Arc<Self>,
        owner: Option<Owner>,
        after: u64,
        upto: u64,
        most: usize,
    ) -> Result<Vec<(u64, Option<Outgoing>)>, WireError> {
        let terms = owner.map(|owner| owner.map_or(OWNERLESS_TERM, |tenant| term(&tenant, Field::Tenant, &[])));
        let wanted = IndexQuery { terms: terms.into_iter().collect(), after, ..IndexQuery::default() };
        let read = move |index: &mut Index| {
            // Queries report what is wrong with the log. The records before the damage are copied nevertheless.
            let _ = index.update(false);
            let mut records = Vec::new();
            let found = index.find(&wanted, |stored| {
                // A record that is not on stable storage yet may still be replaced by a different one.
                if stored.seq > upto || records.len() >= most {
                    return ControlFlow::Break(());
                }
                let record = outgoing(stored.seq, stored.previous, stored.payload);
                if owner.is_none_or(|owner| record.as_ref().is_some_and(|record| record.owner == owner)) {
                    records.push((stored.seq, record));
                }
                ControlFlow::Continue(())
            });
            if found.is_err() {
                index.require_full_read();
            }
            records
        };
        self.audit_search.ask(read).await
    }
}

impl forward::Log for Arc<Node> {
    async fn read(&self, after: u64, most: usize) -> Vec<(u64, AuditRecord)> {
        let records = self.records_to_copy(None, after, self.audit.head().seq, most).await.unwrap_or_default();
        let decoded = |(sequence, record): (u64, Option<Outgoing>)| {
            Some((sequence, codec::decode(&record?.copy.record, AuditRecord::LIMIT).ok()?))
        };
        records.into_iter().filter_map(decoded).collect()
    }

    async fn changes(&self, after: Position) -> Option<(MeshId, Batch)> {
        let (to, batch) = oneshot::channel();
        self.send_query(Command::Changes(after, to)).await.ok()?;
        // Records have to be forwarded even if the core hangs.
        Some((self.mesh, tokio::time::timeout(CORE_REPLY_TIMEOUT, batch).await.ok()?.ok()?))
    }
}

impl backup::AuditLog for Arc<Node> {
    fn head(&self) -> u64 {
        self.audit.head().seq
    }

    async fn entries(&self, after: u64, most: usize) -> Vec<(u64, Entry)> {
        let records = self.records_to_copy(None, after, self.audit.head().seq, most).await.unwrap_or_default();
        let entry =
            |RecordCopy { sequence, previous, record }| (sequence, Entry::AuditRecord(sequence, previous, record));
        records.into_iter().filter_map(|(_, record)| Some(entry(record?.copy))).collect()
    }
}

/// Converts a record of the log to the form in which it is sent.
fn outgoing(sequence: u64, previous: [u8; 32], payload: Vec<u8>) -> Option<Outgoing> {
    let record: AuditRecord = codec::decode(&payload, AuditRecord::LIMIT).ok()?;
    let copy = RecordCopy { sequence, previous, record: payload };
    Some(Outgoing { copy, owner: record.tenant, asker: record.asker, time: record.time })
}

/// The records of a tenant that a reader may see.
#[derive(Debug, Clone)]
pub(crate) enum Readable {
    /// All of them.
    All,
    /// Those that belong to some scopes, according to
    /// [`place_of_record`](keymesh_mesh::state::TenantState::place_of_record).
    Within(Arc<TenantView>, BTreeSet<Scope>),
}

impl Readable {
    /// Returns the records that belong to these scopes of a tenant.
    pub fn new(tenant: Arc<TenantView>, scopes: BTreeSet<Scope>) -> Self {
        if scopes.contains(&Scope::Tenant) { Self::All } else { Self::Within(tenant, scopes) }
    }

    fn scopes(&self) -> BTreeSet<Scope> {
        match self {
            Self::All => BTreeSet::from([Scope::Tenant]),
            Self::Within(_, scopes) => scopes.clone(),
        }
    }

    fn contains(&self, record: &AuditRecord) -> bool {
        match self {
            Self::All => true,
            Self::Within(view, scopes) => view.tenant().is_within(&view.tenant().place_of_record(record), scopes),
        }
    }

    /// Returns terms of which each of these records has at least one, so that a search need not read all others. Returns
    /// none if there are no others.
    fn terms(&self) -> Vec<u64> {
        let Self::Within(view, scopes) = self else { return Vec::new() };
        let state = view.tenant();
        let keyrings = state.keyrings.keys().filter(|keyring| state.is_within(&Scope::Keyring(**keyring), scopes));
        let keyrings = keyrings.map(|keyring| term(&state.tenant, Field::Keyring, keyring.as_bytes()));
        // These may name only a machine, or only a key.
        let others = [
            term(&state.tenant, Field::Kind, &[AuditKind::Enrolment as u8]),
            term(&state.tenant, Field::Outcome, &[Outcome::Refused as u8]),
        ];
        keyrings.chain(others).collect()
    }
}

/// Returns a page of the tenant's records that match the query and that the reader may see.
pub(crate) fn read_audit(
    node: NodeId,
    index: &mut Index,
    tenant: TenantId,
    query: &AuditQuery,
    readable: &Readable,
) -> AuditPage {
    let mut page = AuditPage {
        node,
        records: Vec::new(),
        head: 0,
        chain: String::new(),
        verified: false,
        broken: None,
        archived: None,
    };
    // A client that requests everything wants to know the state of the log.
    let is_everything = *query == AuditQuery { tenant: Some(tenant), after: query.after, ..AuditQuery::default() };
    let is_first = query.after.is_none_or(|after| after == 0);
    if let Err(error) = index.update(is_everything && is_first) {
        page.broken = Some(error.to_string());
    }
    let head = index.head();
    (page.head, page.chain) = (head.seq, data_encoding::HEXLOWER.encode(&head.chain_hash));
    page.archived = Some(index.archived()).filter(|records| *records > 0);
    let mut wanted = index_query(tenant, query, readable);
    let found = index.find(&wanted, |stored| {
        // A different record may have the same terms by chance.
        if let Ok(record) = codec::decode::<AuditRecord>(&stored.payload, AuditRecord::LIMIT)
            && query.wants(&record)
            && readable.contains(&record)
        {
            page.records.push(AuditEntry { sequence: stored.seq, record });
        }
        if page.records.len() < PAGE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    (wanted.terms, wanted.any_of) = (vec![UNREADABLE_TERM], Vec::new());
    let unreadable = index.find(&wanted, |stored| {
        let what = format!("record {} has a format that this program does not know", stored.seq);
        page.broken.get_or_insert(what);
        ControlFlow::Break(())
    });
    if let Err(error) = found.and(unreadable) {
        index.require_full_read();
        page.broken.get_or_insert(error.to_string());
    }
    page.verified = page.broken.is_none();
    page
}

/// Returns the index search for the records that a query requests and that its reader may see.
fn index_query(tenant: TenantId, query: &AuditQuery, readable: &Readable) -> IndexQuery {
    IndexQuery {
        terms: terms_of(tenant, query),
        any_of: readable.terms(),
        after: query.after.unwrap_or(0),
        since: query.since.map_or(0, |since| since.0),
        until: query.until.map(|until| until.0),
    }
}

/// The term of records that this program cannot decode.
const UNREADABLE_TERM: u64 = 0;
/// The term of records that concern no tenant.
const OWNERLESS_TERM: u64 = 1;

/// An indexed field of records. The numbers are stored in the indexes on disk.
#[derive(Debug, Clone, Copy)]
enum Field {
    Tenant = 1,
    Instance = 2,
    Zone = 3,
    Launcher = 4,
    Image = 5,
    Key = 6,
    Keyring = 7,
    Outcome = 8,
    Kind = 9,
}

/// Returns the number of a value in one field of a tenant's records: FNV-1a, seeded with the tenant's id, which is
/// random.
fn term(tenant: &TenantId, field: Field, value: &[u8]) -> u64 {
    let begin = tenant.as_bytes().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    let mut hash = (begin ^ 0xcbf2_9ce4_8422_2325 ^ field as u64).wrapping_mul(0x100_0000_01b3);
    for byte in value {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    }
    hash.max(OWNERLESS_TERM + 1)
}

fn describe(payload: &[u8]) -> SearchKeys {
    describe_record(codec::decode(payload, AuditRecord::LIMIT).ok())
}

fn describe_record(record: Option<AuditRecord>) -> SearchKeys {
    let Some(record) = record else {
        // It may be from any time.
        return SearchKeys { time: u64::MAX, terms: vec![UNREADABLE_TERM] };
    };
    let Some(tenant) = record.tenant else { return SearchKeys { time: record.time.0, terms: vec![OWNERLESS_TERM] } };
    let query = AuditQuery {
        instance: record.instance,
        zone: record.zone,
        launcher: record.launched_by,
        image: record.image,
        key: record.key,
        keyring: record.keyring,
        outcome: Some(record.outcome),
        kind: Some(record.kind),
        ..AuditQuery::default()
    };
    let mut terms = terms_of(tenant, &query);
    terms.push(term(&tenant, Field::Tenant, &[]));
    SearchKeys { time: record.time.0, terms }
}

/// Returns the terms of the records that a query requests.
fn terms_of(tenant: TenantId, query: &AuditQuery) -> Vec<u64> {
    let AuditQuery { instance, zone, launcher, image, key, keyring, outcome, kind, .. } = query;
    let text = |field, value: &Option<String>| value.as_ref().map(|value| term(&tenant, field, value.as_bytes()));
    let all = [
        text(Field::Instance, instance),
        key.map(|key| term(&tenant, Field::Key, key.as_bytes())),
        text(Field::Image, image),
        keyring.map(|keyring| term(&tenant, Field::Keyring, keyring.as_bytes())),
        text(Field::Launcher, launcher),
        text(Field::Zone, zone),
        outcome.map(|outcome: Outcome| term(&tenant, Field::Outcome, &[outcome as u8])),
        kind.map(|kind: AuditKind| term(&tenant, Field::Kind, &[kind as u8])),
    ];
    let terms: Vec<u64> = all.into_iter().flatten().collect();
    if terms.is_empty() { vec![term(&tenant, Field::Tenant, &[])] } else { terms }
}

#[cfg(test)]
mod tests;
