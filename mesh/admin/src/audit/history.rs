//! Merges the audit records of all nodes by time, and reports the state of each node's hash chain.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::api::{AuditEntry, AuditQuery};
use keymesh_wire::ids::NodeId;
use keymesh_wire::spelling::nearest;
use keymesh_wire::time::WallTime;

use super::filter::{Filter, Resolved};
use crate::error::{AdminError, ErrorKind};
use crate::report::audit::{AuditReport, ChainReport, CopiedLog, LogsReport, RecordReport};
use crate::session::audit_log::copies::Copied;
use crate::session::audit_log::slices::Slices;
use crate::session::audit_log::{Gathered, Pages, gather, placed_doors};
use crate::session::clock;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::partial_tenant;
use crate::session::partial_tenant::PartialTenant;
use crate::text::names::{Names, key_path};

/// Audit records with the names to display.
#[derive(Debug)]
struct History {
    /// The responses of the nodes.
    gathered: Gathered,
    names: Names,
    /// Notes for the user, one line each.
    notes: Vec<String>,
}

impl History {
    /// Completes the responses to a query.
    fn of(
        env: &Env,
        part: &mut PartialTenant,
        Resolved { query, instance }: Resolved,
        mut gathered: Gathered,
    ) -> Result<Self, AdminError> {
        let names = principal_names(env, part.tenant());
        gathered.add_saved(env, part.tenant(), &query)?;
        gathered.expect_from(part.tenant(), &names);
        let own = gathered.nodes.iter().flat_map(|node| &node.records);
        let records = own.chain(gathered.copied.iter().map(|copied| &copied.entry));
        part.load_ids(&records.filter_map(|entry| entry.record.key).collect())?;
        let mut notes = Vec::new();
        if let Some(zone) = query.zone.as_deref().filter(|_| gathered.is_empty()) {
            let zones = part.tenant().nodes().values().map(|placed| placed.zone.as_str());
            let meant = nearest(zone, zones).filter(|near| *near != zone);
            notes.extend(meant.map(|near| format!("NOTE: did you mean zone {near}?")));
        }
        if let Some(found) = instance.filter(|found| !found.is_known() && part.shows_everything()) {
            let meant = found.similar.map(|id| format!(" Did you mean {id}?")).unwrap_or_default();
            notes.push(format!("NOTE: no instance with the id {} has enrolled.{meant}", found.id));
        }
        Ok(Self { gathered, names, notes })
    }

    /// Returns the records with the names of their nodes and keys, sorted by time.
    fn records<'h>(&'h self, tenant: &'h PartialState) -> impl Iterator<Item = RecordReport> + 'h {
        let own = self.gathered.nodes.iter().flat_map(|node| node.records.iter().map(|entry| (node.node, entry, None)));
        let copied = self.gathered.copied.iter();
        let copied = copied.map(|Copied { entry, keepers }| (entry.record.node, entry, Some(keepers)));
        let mut records: Vec<_> = own.chain(copied).collect();
        records.sort_by_key(|(node, entry, _)| (entry.record.time, *node, entry.sequence));
        let report = move |(node, entry, keepers): (NodeId, &AuditEntry, Option<&BTreeSet<NodeId>>)| {
            let key = entry.record.key.map(|key| key_path(tenant, &key));
            let keepers = keepers.map(|keepers| self.keepers(node, keepers)).unwrap_or_default();
            RecordReport::of(entry, self.names.name(&node), key, keepers)
        };
        records.into_iter().map(report)
    }

    /// Names the places that have copies of a node's records.
    fn keepers(&self, writer: NodeId, keepers: &BTreeSet<NodeId>) -> Vec<String> {
        keepers
            .iter()
            .map(|keeper| if *keeper == writer { "backup".to_owned() } else { self.names.name(keeper) })
            .collect()
    }

    /// Returns the state of each node's log.
    fn logs(&self) -> LogsReport {
        let chain = |node: &Pages| ChainReport {
            node: node.node,
            name: self.names.name(&node.node),
            head: node.head,
            chain: node.chain.clone(),
            verified: node.is_whole(),
            broken: node.broken.clone(),
            archived: node.archived,
        };
        let damaged = self.gathered.damaged.iter();
        LogsReport {
            chains: self.gathered.nodes.iter().map(chain).collect(),
            not_reached: self.gathered.silent.clone(),
            copied: self.copied(),
            damaged: damaged.map(|(node, what)| (self.names.name(node), what.clone())).collect(),
        }
    }

    /// Returns the nodes whose records come from copies.
    fn copied(&self) -> Vec<CopiedLog> {
        let mut writers: BTreeMap<NodeId, (usize, BTreeSet<NodeId>)> = BTreeMap::new();
        for Copied { entry, keepers } in &self.gathered.copied {
            let (records, all) = writers.entry(entry.record.node).or_default();
            *records += 1;
            all.extend(keepers);
        }
        let log = |(writer, (records, keepers)): (NodeId, (usize, BTreeSet<NodeId>))| CopiedLog {
            name: self.names.name(&writer),
            records,
            keepers: self.keepers(writer, &keepers),
            answers: self.gathered.nodes.iter().any(|node| node.node == writer),
        };
        writers.into_iter().map(log).collect()
    }
}

/// Shows the records that match the filter.
pub fn show(env: &Env, filter: &Filter) -> Result<AuditReport, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let resolved = filter.resolve(&mut part, clock::best(env))?;
        let gathered = gather(env, &placed_doors(env, part.tenant(), part.doors()), &resolved.query).map_err(
            |error| match error.kind {
                ErrorKind::TooManyRecords => {
                    error.hint("choose a shorter period, or use --format jsonl, which reads the records in slices")
                }
                _ => error,
            },
        )?;
        let history = History::of(env, &mut part, resolved, gathered)?;
        let (records, logs) = (history.records(part.tenant()).collect(), history.logs());
        Ok(AuditReport { records, logs, notes: history.notes })
    })
}

/// Passes the records that match the filter to `take`, by time, until it returns false. Only a slice of them is in memory at a time,
/// so the report has none.
pub fn export(
    env: &Env,
    filter: &Filter,
    take: &mut dyn FnMut(RecordReport) -> Result<bool, AdminError>,
) -> Result<AuditReport, AdminError> {
    let (now, signer) = (clock::best(env), env.signer()?);
    // If the tenant has to be read again, the export continues with the unfinished slice.
    let state = RefCell::new((None::<WallTime>, None::<AuditReport>, take));
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let (resolved, doors) = (filter.resolve(&mut part, now)?, placed_doors(env, part.tenant(), part.doors()));
        let (slices, (next, earlier, take)) =
            (Slices::new(env, (env.mesh()?, &*signer), &doors), &mut *state.borrow_mut());
        loop {
            let query = AuditQuery { since: next.or(resolved.query.since), ..resolved.query.clone() };
            let gathered = slices.first(&query)?;
            let history = History::of(env, &mut part, Resolved { query, ..resolved.clone() }, gathered)?;
            *next = history.gathered.ends_early;
            for record in history.records(part.tenant()) {
                if !take(record)? {
                    *next = None;
                    break;
                }
            }
            let report = match earlier.take() {
                Some(report) => AuditReport { logs: report.logs.followed_by(history.logs()), ..report },
                None => AuditReport { records: Vec::new(), logs: history.logs(), notes: history.notes },
            };
            if next.is_none() {
                return Ok(report);
            }
            *earlier = Some(report);
        }
    })
}
