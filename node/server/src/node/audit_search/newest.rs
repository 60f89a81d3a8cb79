//! The newest requests for keys and refused enrolments in a node's log, for visitors who page back through the logs of all nodes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use keymesh_advisor::paths::key_path;
use keymesh_advisor::requests::wait_of;
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::codec;
use keymesh_wire::ids::{KeyId, NodeId, PrincipalId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};
use serde::{Deserialize, Serialize};

use super::{Field, Readable, index_query, term};
use crate::disk::audit_log::index::{Index, IndexQuery};
use crate::disk::record_copies::StoredCopy;

/// The records of requests for keys: to a lessee, and to a custodian.
pub(super) const KINDS: [AuditKind; 2] = [AuditKind::Release, AuditKind::QuorumPartial];
/// Number of lines at which a window ends. Equal refusals are one line.
pub(super) const MAX_LINES: usize = 1000;
/// Size as JSON at which a window ends, and the size that it never exceeds by much. It has to fit a frame.
const MAX_BYTES: (usize, usize) = (500_000, 900_000);
/// Maximum size of a request's time and number as JSON.
const REQUEST_BYTES: usize = 45;
/// Time for one search. It examines at least [`MAX_LINES`] records, so that it makes progress on a slow machine.
pub(super) const MAX_TIME: Duration = Duration::from_millis(500);
/// Maximum number of records that are passed over because they are too new. A file of the log has fewer.
const MAX_SKIPPED: usize = 1_000_000;
/// Time by which the order of the log can differ from the order of the decisions.
const DISORDER: Millis = Millis::seconds(1);

/// Selects requests.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RequestFilter {
    /// The conditions that the index can use.
    pub exact: AuditQuery,
    /// Parts of the machine's id, the zone, the key's path and the client's name, in lower case.
    pub machine: Option<String>,
    pub zone: Option<String>,
    pub key: Option<String>,
    pub client: Option<String>,
}

impl RequestFilter {
    fn wants(&self, record: &AuditRecord, state: &TenantState) -> bool {
        let has = |part: &Option<String>, text: &Option<String>| {
            part.as_ref().is_none_or(|part| text.as_ref().is_some_and(|text| text.to_lowercase().contains(part)))
        };
        self.exact.wants(record)
            && has(&self.machine, &record.instance)
            && has(&self.zone, &record.zone)
            && has(&self.client, &record.client)
            && (self.key.is_none() || has(&self.key, &record.key.map(|key| key_path(state, &key))))
    }
}

/// Who requested which key, and the decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Decided {
    pub agent: Option<PrincipalId>,
    pub instance: Option<String>,
    pub zone: Option<String>,
    pub key: Option<KeyId>,
    pub client: Option<String>,
    /// The recorded reason, if the request was refused.
    pub refusal: Option<String>,
    /// Its code, if the record is stored with one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// True if the node decided as one of several custodians, each of which records the request.
    pub is_shared: bool,
    /// True if the machine asked to enrol, and not for a key.
    #[serde(default)]
    pub is_enrolment: bool,
    /// The task of a gateway, if it was allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
}

impl Decided {
    fn of(record: AuditRecord) -> Self {
        let AuditRecord { asker, instance, zone, key, client, reason, reason_code, outcome, kind, task, .. } = record;
        let refusal = (outcome == Outcome::Refused).then(|| reason.unwrap_or_default());
        let (is_shared, is_enrolment) = (kind != AuditKind::Release, kind == AuditKind::Enrolment);
        let task = task.filter(|_| refusal.is_none());
        Self { agent: asker, instance, zone, key, client, refusal, reason_code, is_shared, is_enrolment, task }
    }

    /// Returns the reason for a refusal, if this version knows it.
    pub fn cause(&self) -> Option<Reason> {
        Reason::recorded(self.reason_code.as_deref(), self.refusal.as_deref()?)
    }
}

/// The newest matching requests of one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RequestWindow {
    /// Each decision with the times and [numbers](number_of) of its requests.
    pub requests: Vec<(Decided, Vec<(WallTime, u64)>)>,
    /// If the search ended early: the window contains all requests after this time, and only some of the others.
    pub complete_after: Option<WallTime>,
    /// A description of what is wrong with the log.
    pub broken: Option<String>,
}

/// Returns a number that identifies a request on all nodes, with its repetitions.
pub(super) fn number_of(record: &AuditRecord) -> u64 {
    let request = wait_of(record).unwrap_or(record.request);
    request.as_bytes().as_chunks().0.iter().fold(0, |number, bytes| number ^ u64::from_be_bytes(*bytes))
}

/// Returns the index search for a tenant's records of these kinds.
pub(super) fn requests_query(
    tenant: TenantId,
    kinds: &[AuditKind],
    query: &AuditQuery,
    readable: &Readable,
) -> IndexQuery {
    let mut wanted = index_query(tenant, query, readable);
    if wanted.any_of.is_empty() {
        wanted.any_of = kinds.iter().map(|kind| term(&tenant, Field::Kind, &[*kind as u8])).collect();
    }
    wanted
}

/// Returns true if a record is about a request for a key of this tenant, and the reader may see it.
pub(super) fn is_request(record: &AuditRecord, tenant: TenantId, readable: &Readable) -> bool {
    record.tenant == Some(tenant) && KINDS.contains(&record.kind) && readable.contains(record)
}

fn is_refused_enrolment(record: &AuditRecord, tenant: TenantId, readable: &Readable) -> bool {
    (record.tenant, record.kind, record.outcome) == (Some(tenant), AuditKind::Enrolment, Outcome::Refused)
        && readable.contains(record)
}

/// Returns the newest requests for a tenant's keys, and its refused enrolments, that match the filter and that the reader may
/// see.
pub(crate) fn read_newest(
    index: &mut Index,
    state: &TenantState,
    filter: &RequestFilter,
    readable: &Readable,
) -> RequestWindow {
    read(index, state, (filter, readable), |payload| codec::decode(payload, AuditRecord::LIMIT).ok())
}

/// Like [`read_newest`], in this node's copies of the records of another one.
pub(crate) fn read_newest_copies(
    index: &mut Index,
    state: &TenantState,
    wanted: (&RequestFilter, &Readable),
    writer: NodeId,
) -> RequestWindow {
    read(index, state, wanted, |payload| {
        StoredCopy::from_payload(payload).ok()?.record().filter(|one| one.node == writer)
    })
}

fn read(
    index: &mut Index,
    state: &TenantState,
    (filter, readable): (&RequestFilter, &Readable),
    record_in: impl Fn(&[u8]) -> Option<AuditRecord>,
) -> RequestWindow {
    let updated = index.update(false);
    let (started, AuditQuery { since, until, .. }) = (Instant::now(), &filter.exact);
    let mut requests: BTreeMap<Decided, Vec<(WallTime, u64)>> = BTreeMap::new();
    let (mut examined, mut skipped, mut lines, mut bytes, mut end) = (0, 0, 0, 0, None);
    let query = requests_query(state.tenant, &[&KINDS[..], &[AuditKind::Enrolment]].concat(), &filter.exact, readable);
    let found = index.find_newest(&query, u64::MAX, |stored| {
        let Some(record) = record_in(&stored.payload) else { return ControlFlow::Continue(()) };
        let (time, number) = (record.time, number_of(&record));
        if until.is_some_and(|until| time >= until) && skipped < MAX_SKIPPED {
            skipped += 1;
            return ControlFlow::Continue(());
        }
        examined += 1;
        if lines >= MAX_LINES || bytes >= MAX_BYTES.0 || examined > MAX_LINES && started.elapsed() > MAX_TIME {
            end.get_or_insert(time);
        }
        if let Some(end) = end.filter(|end| time <= *end) {
            return if time.plus(DISORDER) < end { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        }
        if bytes >= MAX_BYTES.1 {
            end = Some(time);
            return ControlFlow::Break(());
        }
        let is_listed =
            is_request(&record, state.tenant, readable) || is_refused_enrolment(&record, state.tenant, readable);
        if is_listed && filter.wants(&record, state) {
            let decided = Decided::of(record);
            let is_new = !requests.contains_key(&decided);
            lines += usize::from(is_new || decided.refusal.is_none());
            bytes += REQUEST_BYTES + if is_new { serde_json::to_vec(&decided).map_or(0, |json| json.len()) } else { 0 };
            requests.entry(decided).or_default().push((time, number));
        }
        ControlFlow::Continue(())
    });
    if found.is_err() {
        index.require_full_read();
    }
    RequestWindow {
        requests: requests.into_iter().collect(),
        complete_after: end.filter(|end| since.is_none_or(|since| *end >= since)),
        broken: updated.and(found).err().map(|error| error.to_string()),
    }
}
