//! The log of requests for keys, merged from the audit logs of all nodes. All custodians that were queried record a
//! request for a key in a quorum keyring, but it counts once, and as a release only if enough of them answered.
//!
//! No node records that a machine got enough parts: the forwarding node could lie, and earlier nodes keep no copy of a
//! new kind of record. So some requests stay uncertain if logs are missing, and around a reshare.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::requests::{Delivery, SAME_REQUEST, SentParts, wait_of};
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::{KeyId, NodeId, PrincipalId, RequestId, VersionId};
use keymesh_wire::time::{Millis, WallTime};
use keymesh_wire::volumes::Pod;

use crate::error::{AdminError, ErrorKind};
use crate::session::audit_log::slices::Slices;
use crate::session::audit_log::{Gathered, Pages};
use crate::session::env::{Door, Env};
use crate::text::format::{count, list_words, printable};
use crate::text::names::Names;

/// Maximum number of requests in memory: about a gigabyte.
const MAX_REQUESTS: usize = 2_000_000;

/// An instance's request for a key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request {
    /// The time of the first record that allows it, or else of the first refusal.
    pub time: WallTime,
    /// The instance, if the requester was one.
    pub instance: Option<String>,
    pub zone: Option<String>,
    /// The launcher of the instance.
    pub launcher: Option<String>,
    pub key: Option<KeyId>,
    /// The key's version, if a record names it.
    pub version: Option<VersionId>,
    /// The client for which the instance requested the key, if it is a gateway.
    pub client: Option<String>,
    /// The pod whose volume the client opened.
    pub pod: Option<Box<Pod>>,
    /// True if the request had the receipt of a volume.
    pub has_receipt: bool,
    pub delivery: Delivery,
    /// The reason for a refusal.
    pub reason: Option<String>,
}

impl Request {
    /// Returns true if a node sent the key, or a part of it. One part is enough for a machine that has the others from
    /// dishonest custodians, so use this to find out who could know a key.
    pub(crate) fn is_allowed(&self) -> bool {
        self.delivery != Delivery::Refused
    }
}

/// Selects the requests to read.
#[derive(Debug, Clone, Default)]
pub struct RequestFilter {
    /// Only requests of this instance.
    pub instance: Option<String>,
    pub key: Option<KeyId>,
    /// Only requests of this launcher's instances.
    pub launcher: Option<String>,
    /// Only requests before this time.
    pub until: Option<WallTime>,
    /// The length of the preceding period that is read, too.
    pub history: Millis,
}

/// The state of a node's log.
#[derive(Debug, Clone)]
struct Log {
    node: NodeId,
    archived: Option<u64>,
    broken: Option<String>,
    /// The time from which it has all of the node's parts, if there is one.
    whole_since: Option<WallTime>,
}

impl Log {
    /// Returns the logs that were read for all parts of a period so far, with the worst state of each.
    fn in_all(earlier: Option<Vec<Self>>, next: &[Pages]) -> Vec<Self> {
        let Some(earlier) = earlier else { return next.iter().map(Self::of).collect() };
        let combined = |log: Self| {
            let later = Self::of(next.iter().find(|pages| pages.node == log.node)?);
            let broken = log.broken.or(later.broken);
            let whole_since = log.whole_since.or(later.whole_since).filter(|_| broken.is_none());
            Some(Self { broken, whole_since, ..log })
        };
        earlier.into_iter().filter_map(combined).collect()
    }

    fn of(pages: &Pages) -> Self {
        let broken = (!pages.is_whole()).then(|| pages.broken.clone().unwrap_or_default());
        let first = || pages.records.first().map(|entry| entry.record.time);
        let whole_since = if pages.archived.is_some() { first() } else { Some(WallTime(0)) };
        Self {
            node: pages.node,
            archived: pages.archived,
            broken,
            whole_since: whole_since.filter(|_| pages.is_whole()),
        }
    }
}

/// The requests, by time.
#[derive(Debug, Default)]
pub struct RequestLog {
    /// Empty after [`RequestLog::stream`].
    pub requests: Vec<Request>,
    logs: Vec<Log>,
    silent: Vec<String>,
    /// The number of records from copies.
    copied: usize,
}

impl RequestLog {
    /// Reads the logs of all nodes of the tenant that answer.
    ///
    /// # Errors
    /// Like [`Slices::first`], or if the requests are too many for the memory.
    pub fn read(
        env: &Env,
        doors: &[Door],
        tenant: &TenantState,
        names: &Names,
        since: WallTime,
        asked: RequestFilter,
    ) -> Result<Self, AdminError> {
        let signer = env.signer()?;
        Self::collect(
            tenant,
            since,
            asked,
            of_nodes(env, Slices::new(env, (env.mesh()?, &*signer), doors), tenant, names),
        )
    }

    /// Like [`RequestLog::read`], from the records that `gather` returns.
    ///
    /// # Errors
    /// If `gather` fails.
    pub fn collect(
        tenant: &TenantState,
        since: WallTime,
        asked: RequestFilter,
        gather: impl Fn(&AuditQuery) -> Result<Gathered, AdminError>,
    ) -> Result<Self, AdminError> {
        let mut requests = Vec::new();
        let log = Self::stream(tenant, since, asked, gather, &mut |request| {
            requests.extend(Some(request).filter(|request| request.time >= since));
            ensure_fits(requests.len())
        })?;
        requests.sort_by_key(|request| request.time);
        Ok(Self { requests, ..log })
    }

    /// Passes each request to `take` once all its records are read, and keeps none. They come roughly by time. Those before `since`
    /// belong to [`RequestFilter::history`], and may be incomplete.
    ///
    /// # Errors
    /// If `gather` or `take` fails.
    pub(super) fn stream(
        tenant: &TenantState,
        since: WallTime,
        asked: RequestFilter,
        gather: impl Fn(&AuditQuery) -> Result<Gathered, AdminError>,
        take: &mut dyn FnMut(Request) -> Result<(), AdminError>,
    ) -> Result<Self, AdminError> {
        let RequestFilter { instance, key, launcher, until, history } = asked;
        let mut query = AuditQuery { tenant: Some(tenant.tenant), instance, key, launcher, ..AuditQuery::default() };
        let (mut ledger, mut merged, mut waits) = (Self::default(), MergedRequests::new(), BTreeSet::new());
        let has_ended = |time: WallTime| until.is_some_and(|until| time >= until);
        let is_request = |record: &AuditRecord| matches!(record.kind, AuditKind::Release | AuditKind::QuorumPartial);
        // The parts for one request can be recorded on both sides of the period's start or end.
        query.until = until.map(|until| until.plus(SAME_REQUEST));
        let (mut next, mut logs) = (Some(WallTime(since.0.saturating_sub(history.0.max(SAME_REQUEST.0)))), None);
        while next.is_some() {
            query.since = next;
            let gathered = gather(&query)?;
            next = gathered.ends_early;
            ledger.silent =
                Vec::from_iter(BTreeSet::from_iter(ledger.silent.drain(..).chain(gathered.silent.keys().cloned())));
            ledger.copied += gathered.copied.iter().filter(|copied| is_request(&copied.entry.record)).count();
            ledger.logs = Log::in_all(logs, &gathered.nodes);
            logs = Some(ledger.logs.clone());
            let counts =
                |one: &AuditRecord| one.outcome == Outcome::Allowed || (one.time >= since && !has_ended(one.time));
            merge(&mut merged, gathered.into_records().filter(|one| is_request(one) && counts(one)).collect());
            ensure_fits(merged.len())?;
            let complete = merged.extract_if(.., |_, one| next.is_none_or(|next| one.last.plus(SAME_REQUEST) < next));
            let requests = judge(complete.map(|(_, one)| one).collect(), &mut waits, tenant, |node, time| {
                ledger.lacks_log(node, time)
            });
            requests.into_iter().filter(|request| !has_ended(request.time)).try_for_each(&mut *take)?;
        }
        Ok(ledger)
    }

    /// Returns true if a part that a node sent at this time may be missing.
    pub(crate) fn lacks_log(&self, node: &NodeId, time: WallTime) -> bool {
        !self.logs.iter().any(|log| log.node == *node && log.whole_since.is_some_and(|since| since <= time))
    }

    /// Returns the requests that [a node allowed](Request::is_allowed).
    pub fn allowed(&self) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(|request| request.is_allowed())
    }

    /// Returns the nodes that did not return their logs.
    pub(crate) fn silent(&self) -> &[String] {
        &self.silent
    }

    /// Returns the nodes whose logs were read.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.logs.iter().map(|log| log.node)
    }

    pub(crate) fn has_log_of(&self, node: &NodeId) -> bool {
        self.nodes().any(|known| known == *node)
    }

    /// Returns true if every node returned its whole log.
    pub fn is_complete(&self) -> bool {
        self.silent.is_empty() && self.logs.iter().all(|log| log.archived.is_none() && log.broken.is_none())
    }

    /// Returns true if a node's log has a broken chain.
    pub fn is_broken(&self) -> bool {
        self.logs.iter().any(|log| log.broken.is_some())
    }

    /// Returns the [gaps](RequestLog::gaps), and a note on records that come from copies.
    pub fn notes(&self, names: &Names) -> Vec<String> {
        let copied = (self.copied > 0)
            .then(|| format!("copies provide {} that the original nodes do not return", count(self.copied, "record")));
        self.gaps(names).into_iter().chain(copied).collect()
    }

    /// Returns notes on records that may be missing.
    pub fn gaps(&self, names: &Names) -> Vec<String> {
        let mut notes = Vec::new();
        for Log { node, archived, broken, .. } in &self.logs {
            let name = names.name(node);
            if let Some(broken) = broken {
                notes.push(format!("the audit log of {name} does not verify: {}", printable(broken)));
            }
            if let Some(archived) = archived {
                notes.push(format!(
                    "{name} has archived {}, which are not included",
                    count(*archived as usize, "record")
                ));
            }
        }
        // Each record has a copy on one other node.
        let missing = match self.silent.as_slice() {
            [] => None,
            [one] => {
                Some(format!("no answer from {one}: its last records may be missing, which others do not have yet"))
            }
            several => Some(format!(
                "no answer from {}: records of which only these nodes have a copy are missing",
                list_words(several)
            )),
        };
        notes.extend(missing);
        notes
    }
}

/// Returns a source of records for [`RequestLog::stream`]: the tenant's nodes, and the saved logs of former ones.
pub(super) fn of_nodes(
    env: &Env,
    slices: Slices<'_>,
    tenant: &TenantState,
    names: &Names,
) -> impl Fn(&AuditQuery) -> Result<Gathered, AdminError> {
    move |query| {
        let mut gathered = slices.first(query)?;
        gathered.add_saved(env, tenant, query)?;
        gathered.expect_from(tenant, names);
        Ok(gathered)
    }
}

/// Returns an error if this many requests are too many for the memory.
pub(super) fn ensure_fits(requests: usize) -> Result<(), AdminError> {
    if requests <= MAX_REQUESTS {
        return Ok(());
    }
    Err(AdminError::new(ErrorKind::TooManyRecords, format!("the period has more than {MAX_REQUESTS} requests"))
        .hint("choose a shorter one, or one key or machine"))
}

/// The records of one request.
struct Merged {
    /// The request, as far as lessees decided it.
    request: Request,
    /// The custodians that sent their parts.
    senders: BTreeSet<NodeId>,
    task: Option<String>,
    wait: Option<RequestId>,
    /// The time of its last record.
    last: WallTime,
}

impl Merged {
    fn begin(record: &AuditRecord) -> Self {
        let request = Request {
            time: record.time,
            instance: None,
            zone: None,
            launcher: None,
            key: record.key,
            version: None,
            client: None,
            pod: None,
            has_receipt: false,
            delivery: Delivery::Refused,
            reason: None,
        };
        Self { request, senders: BTreeSet::new(), task: record.task.clone(), wait: wait_of(record), last: record.time }
    }

    fn add(&mut self, record: AuditRecord) {
        self.last = self.last.max(record.time);
        let known = &mut self.request;
        // A refusal from an earlier part of the period does not describe a request that a node allowed.
        if record.outcome == Outcome::Allowed && known.delivery == Delivery::Refused && self.senders.is_empty() {
            (known.time, self.task, self.wait) = (record.time, record.task.clone(), wait_of(&record));
        }
        match (record.outcome, record.kind == AuditKind::QuorumPartial) {
            (Outcome::Allowed, true) => _ = self.senders.insert(record.node),
            (Outcome::Allowed, false) => known.delivery = Delivery::Released,
            (Outcome::Refused, _) => {}
        }
        known.has_receipt |= record.receipt.is_some();
        known.reason = known.reason.take().or(record.reason);
        known.instance = known.instance.take().or(record.instance);
        known.version = known.version.or(record.version);
        known.zone = known.zone.take().or(record.zone);
        known.launcher = known.launcher.take().or(record.launched_by);
        known.pod = known.pod.take().or_else(|| Pod::in_origin(record.origin.as_deref()?).map(Box::new));
        known.client = known.client.take().or(record.client);
    }
}

/// The requests by their agent, id and key.
type MergedRequests = BTreeMap<(Option<PrincipalId>, RequestId, Option<KeyId>), Merged>;

/// Adds records to their requests.
fn merge(merged: &mut MergedRequests, mut records: Vec<AuditRecord>) {
    records.sort_by_cached_key(|record| (record.outcome == Outcome::Refused, record.time));
    for record in records {
        merged.entry((record.asker, record.request, record.key)).or_insert_with(|| Merged::begin(&record)).add(record);
    }
}

/// Returns the requests with their results, except repetitions of known `waits`. `lacks_log` selects the nodes whose record from a time may be missing.
fn judge(
    mut merged: Vec<Merged>,
    waits: &mut BTreeSet<RequestId>,
    tenant: &TenantState,
    lacks_log: impl Fn(&NodeId, WallTime) -> bool,
) -> Vec<Request> {
    merged.sort_by_key(|one| one.request.time);
    merged.retain(|one| one.wait.is_none_or(|wait| waits.insert(wait)));
    let judged = |Merged { mut request, senders, task, .. }: Merged| {
        if !senders.is_empty() {
            let (key, version, time) = (request.key, request.version, request.time);
            let parts = SentParts { key, version, task: task.as_deref(), time, senders: &senders };
            request.delivery = request.delivery.min(parts.delivery(tenant, |node| lacks_log(node, time)));
        }
        request
    };
    merged.into_iter().map(judged).collect()
}

#[cfg(test)]
mod tests;
