//! `keymesh audit --follow`: polls the logs of all nodes for new records. A node that was down is later queried for the
//! records that were missed.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use keymesh_admin::audit::filter::{Filter, Resolved};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::audit::RecordReport;
use keymesh_admin::session::audit_log::{Pages, placed_doors, read};
use keymesh_admin::session::clock;
use keymesh_admin::session::connect;
use keymesh_admin::session::env::{Door, Env};
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::text::names::key_path;
use keymesh_client::client::Session;
use keymesh_wire::api::{AuditEntry, AuditQuery};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::WallTime;

use super::Format;
use super::export::{Lines, line};
use crate::output::Output;

/// Delay between two polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of records from a node in one poll.
const MAX_RECORDS: usize = 10_000;

/// The log of one node.
struct Followed {
    door: Door,
    session: Option<Session>,
    asked: AuditQuery,
    /// True if the user was told that the node does not answer.
    is_silent: bool,
}

/// Prints new records until the reader closes the output.
pub fn run(env: &Env, filter: &Filter, format: Format) -> Result<Output, AdminError> {
    if filter.period.has_end() {
        return Err(
            AdminError::usage("--follow never ends, so it cannot be combined with --until").hint("omit one of them")
        );
    }
    partial_tenant::with(env, connect::NodeSelection::First, |part| follow(env, part, filter, format))
}

fn follow(env: &Env, mut part: PartialTenant, filter: &Filter, format: Format) -> Result<Output, AdminError> {
    let Resolved { query, .. } = filter.resolve(&mut part, clock::best(env))?;
    let (mesh, signer, tenant) = (env.mesh()?, env.signer()?, part.tenant().id());
    let names = principal_names(env, part.tenant());
    let follow = |door: &Door| Followed { door: door.clone(), session: None, asked: query.clone(), is_silent: false };
    let doors = placed_doors(env, part.tenant(), part.doors());
    let mut logs: Vec<Followed> = doors.iter().map(follow).collect();
    let mut lines = Lines::new();
    let mut is_first = true;
    loop {
        let mut new: Vec<(NodeId, AuditEntry)> = Vec::new();
        let only_new = is_first && query.since.is_none();
        let ask = |log: &mut Followed| {
            if log.session.is_none() {
                log.session = Some(connect::open_session(env, &log.door, mesh, &*signer, tenant)?);
            }
            let mut asked = log.asked.clone();
            if only_new {
                // Requests no records, only the end of the log.
                asked.since = Some(WallTime(u64::MAX));
            }
            let session = log.session.as_mut().unwrap_or_else(|| unreachable!("opened above"));
            read(session, &asked, MAX_RECORDS)
        };
        let answers: Vec<_> = thread::scope(|scope| {
            let asked: Vec<_> = logs.iter_mut().map(|log| scope.spawn(move || (ask(log), log))).collect();
            asked.into_iter().filter_map(|thread| thread.join().ok()).collect()
        });
        for (answer, log) in answers {
            match answer {
                Ok(pages) => {
                    let Pages { node, records, head, .. } = pages;
                    // The next poll continues with the remaining records.
                    let last = records.last().filter(|_| records.len() > MAX_RECORDS).map(|entry| entry.sequence);
                    log.asked.after = Some(last.unwrap_or(head));
                    new.extend(records.into_iter().map(|entry| (node, entry)));
                    if std::mem::take(&mut log.is_silent) {
                        env.progress(format!("{}: answers again", log.door.name));
                    }
                }
                Err(error) => {
                    log.session = None;
                    if log.asked.after.is_none() && log.asked.since.is_none() {
                        // When the node answers, all records from now on are new.
                        log.asked.since = Some(clock::best(env));
                    }
                    if !std::mem::replace(&mut log.is_silent, true) {
                        env.progress(format!("{}: does not answer; its records will follow: {error}", log.door.name));
                    }
                }
            }
        }
        if is_first && logs.iter().all(|log| log.is_silent) {
            return Err(AdminError::no_node_succeeded("no node showed its audit log", Vec::new()));
        }
        is_first = false;
        new.sort_by_key(|(node, entry)| (entry.record.time, *node, entry.sequence));
        let keys: BTreeSet<_> = new.iter().filter_map(|(_, entry)| entry.record.key).collect();
        let unknown = keys.into_iter().filter(|key| !part.tenant().loaded_keys().contains_key(key)).collect();
        // If their paths cannot be loaded, keys are listed by id.
        let _ = part.load_ids(&unknown);
        for (node, entry) in &new {
            let key = entry.record.key.map(|key| key_path(part.tenant(), &key));
            lines.write(&line(&RecordReport::of(entry, names.name(node), key, Vec::new()), format))?;
        }
        if !lines.flush()? {
            return Ok(Output::printed());
        }
        thread::sleep(POLL_INTERVAL);
    }
}
