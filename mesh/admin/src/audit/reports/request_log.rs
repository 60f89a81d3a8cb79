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

use super::html::{Event, Mark};
use crate::error::{AdminError, ErrorKind};
use crate::session::audit_log::{Gathered, Pages, gather_first};
use crate::session::env::{Door, Env};
use crate::text::format::{count, list_words, printable};
use crate::text::names::Names;

/// Maximum number of requests in memory: about a gigabyte.
const MAX_REQUESTS: usize = 2_000_000;

/// An instance's request for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// The requests in the reported period.
    pub requests: Vec<Request>,
    /// The requests in the preceding period.
    pub earlier: Vec<Request>,
    logs: Vec<Log>,
    silent: Vec<String>,
    /// The number of records from copies.
    copied: usize,
}

impl RequestLog {
    /// Reads the logs of all nodes of the tenant that answer.
    ///
    /// # Errors
    /// Like [`gather_first`], or if the requests are too many for the memory.
    pub fn read(
        env: &Env,
        doors: &[Door],
        tenant: &TenantState,
        names: &Names,
        since: WallTime,
        asked: RequestFilter,
    ) -> Result<Self, AdminError> {
        Self::collect(tenant, since, asked, |query| {
            let mut gathered = gather_first(env, (env.mesh()?, &*env.signer()?), doors, query)?;
            gathered.add_saved(env, tenant, query)?;
            gathered.expect_from(tenant, names);
            Ok(gathered)
        })
    }

    /// Like [`RequestLog::read`], from the records that `gather` returns.
    ///
    /// # Errors
    /// Those of `gather`.
    pub fn collect(
        tenant: &TenantState,
        since: WallTime,
        asked: RequestFilter,
        gather: impl Fn(&AuditQuery) -> Result<Gathered, AdminError>,
    ) -> Result<Self, AdminError> {
        let RequestFilter { instance, key, launcher, until, history } = asked;
        let mut query = AuditQuery { tenant: Some(tenant.tenant), instance, key, launcher, ..AuditQuery::default() };
        let (mut ledger, mut merged) = (Self::default(), MergedRequests::new());
        let has_begun = |time: WallTime| time >= since;
        let has_ended = |time: WallTime| until.is_some_and(|until| time >= until);
        // The parts for one request can be recorded on both sides of the period's start or end.
        for (kind, margin) in [(AuditKind::Release, Millis(0)), (AuditKind::QuorumPartial, SAME_REQUEST)] {
            query.kind = Some(kind);
            query.until = until.map(|until| until.plus(margin));
            let (mut next, mut logs) = (Some(WallTime(since.0.saturating_sub(history.0.max(margin.0)))), None);
            while next.is_some() {
                query.since = next;
                let gathered = gather(&query)?;
                next = gathered.ends_early;
                ledger.silent.extend(gathered.silent.keys().cloned());
                ledger.copied += gathered.copied.len();
                logs = Some(Log::in_all(logs, &gathered.nodes));
                let mut records = Vec::from_iter(gathered.into_records());
                records.retain(|one| one.outcome == Outcome::Allowed || (has_begun(one.time) && !has_ended(one.time)));
                merge(&mut merged, records);
                if merged.len() > MAX_REQUESTS {
                    let what = format!("the period has more than {MAX_REQUESTS} requests");
                    return Err(AdminError::new(ErrorKind::TooManyRecords, what)
                        .hint("choose a shorter one, or one key or machine"));
                }
            }
            ledger.logs = logs.unwrap_or_default();
        }
        ledger.silent = Vec::from_iter(BTreeSet::from_iter(std::mem::take(&mut ledger.silent)));
        let mut requests = judge(merged, tenant, |node, time| ledger.lacks_log(node, time));
        requests.retain(|request| !has_ended(request.time));
        let begin = requests.partition_point(|request| !has_begun(request.time));
        ledger.requests = requests.split_off(begin);
        ledger.earlier = requests;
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

    /// Returns the releases and refusals as events on the timeline.
    pub fn marks(&self) -> impl Iterator<Item = Mark> {
        self.requests.iter().filter_map(|request| {
            let event = match request.delivery {
                Delivery::Released => Event::Released,
                Delivery::Refused => Event::Refused,
                Delivery::Uncertain | Delivery::Failed => return None,
            };
            Some(Mark { time: request.time, event })
        })
    }
}

/// The records of one request.
struct Merged {
    /// The request, as far as lessees decided it.
    request: Request,
    /// The custodians that sent their parts.
    senders: BTreeSet<NodeId>,
    task: Option<String>,
    wait: Option<RequestId>,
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
            has_receipt: false,
            delivery: Delivery::Refused,
            reason: None,
        };
        Self { request, senders: BTreeSet::new(), task: record.task.clone(), wait: wait_of(record) }
    }

    fn add(&mut self, record: AuditRecord) {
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

/// Returns the requests with their results. `lacks_log` selects the nodes whose record from a time may be missing.
fn judge(merged: MergedRequests, tenant: &TenantState, lacks_log: impl Fn(&NodeId, WallTime) -> bool) -> Vec<Request> {
    let mut merged: Vec<Merged> = merged.into_values().collect();
    merged.sort_by_key(|one| one.request.time);
    let mut waits = BTreeSet::new();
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
