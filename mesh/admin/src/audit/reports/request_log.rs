//! The log of requests for keys, merged from the audit logs of all nodes. All custodians that were queried record a
//! request for a key in a quorum keyring, but it counts once.

use std::collections::BTreeMap;

use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::ids::{KeyId, NodeId, PrincipalId, RequestId, TenantId, VersionId};
use keymesh_wire::time::{Millis, WallTime};

use super::html::{Event, Mark};
use crate::error::AdminError;
use crate::session::audit_log::{Gathered, gather};
use crate::session::env::{Door, Env};
use crate::text::format::{count, list_words, printable};
use crate::text::names::Names;

/// An instance's request for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The time at the first node that recorded it.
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
    /// True if a node released the key, or a part of it.
    pub released: bool,
    /// The reason for a refusal.
    pub reason: Option<String>,
}

/// Selects the requests to read.
#[derive(Debug, Clone, Default)]
pub struct RequestFilter {
    /// Only requests of this instance.
    pub instance: Option<String>,
    pub key: Option<KeyId>,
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
    /// Like [`gather`].
    pub fn read(
        env: &Env,
        doors: &[Door],
        tenant: &TenantState,
        names: &Names,
        since: WallTime,
        asked: RequestFilter,
    ) -> Result<Self, AdminError> {
        Self::collect(tenant.tenant, since, asked, |query| {
            let mut gathered = gather(env, doors, query)?;
            gathered.expect_from(tenant, names);
            Ok(gathered)
        })
    }

    /// Like [`RequestLog::read`], from the records that `gather` returns.
    ///
    /// # Errors
    /// Those of `gather`.
    pub fn collect(
        tenant: TenantId,
        since: WallTime,
        asked: RequestFilter,
        gather: impl Fn(&AuditQuery) -> Result<Gathered, AdminError>,
    ) -> Result<Self, AdminError> {
        let RequestFilter { instance, key, until, history } = asked;
        let from = Some(WallTime(since.0.saturating_sub(history.0)));
        let mut query = AuditQuery { tenant: Some(tenant), since: from, until, instance, key, ..AuditQuery::default() };
        let (mut ledger, mut records) = (Self::default(), Vec::new());
        for kind in [AuditKind::Release, AuditKind::QuorumPartial] {
            query.kind = Some(kind);
            let gathered = gather(&query)?;
            ledger.silent = gathered.silent.keys().cloned().collect();
            ledger.copied += gathered.copied.len();
            ledger.logs.clear();
            for node in &gathered.nodes {
                let broken = (!node.is_whole()).then(|| node.broken.clone().unwrap_or_default());
                ledger.logs.push(Log { node: node.node, archived: node.archived, broken });
            }
            records.extend(gathered.into_records());
        }
        ledger.earlier = together(records);
        let begin = ledger.earlier.partition_point(|request| request.time < since);
        ledger.requests = ledger.earlier.split_off(begin);
        Ok(ledger)
    }

    /// Returns the requests that were granted.
    pub fn releases(&self) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(|request| request.released)
    }

    /// Returns the nodes that did not return their logs.
    pub fn silent(&self) -> &[String] {
        &self.silent
    }

    /// Returns the nodes whose logs were read.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.logs.iter().map(|log| log.node)
    }

    pub fn has_log_of(&self, node: &NodeId) -> bool {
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

    /// Returns notes on data that may be missing.
    pub fn notes(&self, names: &Names) -> Vec<String> {
        let mut notes = Vec::new();
        for Log { node, archived, broken } in &self.logs {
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
        if self.copied > 0 {
            notes.push(format!(
                "{} come from copies, because their own nodes do not return them",
                count(self.copied, "record")
            ));
        }
        notes
    }

    /// Returns the requests as events on the timeline.
    pub fn marks(&self) -> impl Iterator<Item = Mark> {
        let event = |released| if released { Event::Released } else { Event::Refused };
        self.requests.iter().map(move |request| Mark { time: request.time, event: event(request.released) })
    }
}

/// Merges the records of each request.
pub fn together(records: Vec<AuditRecord>) -> Vec<Request> {
    let mut requests: BTreeMap<(Option<PrincipalId>, RequestId, Option<KeyId>), Request> = BTreeMap::new();
    for record in records {
        let released = record.outcome == Outcome::Allowed;
        let new = Request {
            time: record.time,
            instance: record.instance,
            zone: record.zone,
            launcher: record.launched_by,
            key: record.key,
            version: record.version,
            client: record.client,
            released,
            reason: record.reason,
        };
        let known = requests.entry((record.asker, record.request, record.key)).or_insert_with(|| new.clone());
        known.time = known.time.min(new.time);
        known.released |= released;
        known.reason = known.reason.take().or(new.reason);
        known.instance = known.instance.take().or(new.instance);
        known.version = known.version.or(new.version);
        known.zone = known.zone.take().or(new.zone);
        known.client = known.client.take().or(new.client);
    }
    let mut requests: Vec<Request> = requests.into_values().collect();
    requests.sort_by_key(|request| request.time);
    requests
}
