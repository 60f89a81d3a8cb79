//! Measures releases from a leased keyring, with every audit record durable before its key is sent.
//!
//! Each connection is a thread with a kept TLS session of one enrolled agent, and one request in flight. Latency is
//! that of the agent, from building the request to the opened key. Afterwards the node is killed (`SIGKILL`), and its
//! log is read from disk and verified along the hash chain. It must contain each acknowledged release (I7).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_server::disk::audit_log::{Records, log_id};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::codec;
use keymesh_wire::ids::{KeyId, MeshId, NodeId, PrincipalId};
use keymesh_wire::sign::Identity;
use serde::Serialize;

use crate::disk;
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples};
use crate::live::{Mesh, cpu_time};
use crate::people::{Keys, Tenant};

/// Time before the measurement starts, in which the node gets its lease, and code and caches become warm.
const WARM_UP: Duration = Duration::from_secs(1);
/// Number of writes that measure the device itself.
const PROBES: usize = 200;
/// Maximum time for the first release, which waits for the custodians.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The results of releases.
#[derive(Debug, Clone, Serialize)]
pub struct ReleaseFigures {
    /// Releases per second.
    pub per_s: f64,
    /// The median.
    pub p50_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The number of connections.
    pub connections: usize,
    /// The number of acknowledged releases.
    pub releases: usize,
    /// The number of their records in the killed node's log.
    pub audit_records: usize,
    /// Median time of a durable write of about one record, alone on the same file system.
    pub fdatasync_p50_us: f64,
    /// The number of syncs of the log during the measurement.
    pub audit_syncs: u64,
    /// The node's processor time for one release.
    pub node_cpu_us: f64,
    /// The client's processor time for one release.
    pub client_cpu_us: f64,
    /// The number of processors that nodes and clients share.
    pub cpus: usize,
}

/// The results of one connection.
#[derive(Debug, Default)]
struct Run {
    samples: Samples,
    sequences: Vec<u64>,
}

/// Measures on `connections` connections for `length`. Then kills the node, and starts it again for the next
/// measurement.
///
/// # Errors
/// [`BenchError::Unrecorded`] if a release has no record; [`BenchError`].
pub fn measure(
    mesh: &Mesh,
    tenant: &Tenant,
    keys: &Keys,
    agent: &Arc<Identity>,
    connections: usize,
    length: Duration,
) -> Result<ReleaseFigures, BenchError> {
    let node = mesh.nearest()?;
    let data = mesh.net.nodes[node].data();
    let mut device = disk::fdatasync(&data, PROBES)?;
    let open = |_| mesh.session(node, agent, tenant);
    let mut sessions = (0..connections.max(1)).map(open).collect::<Result<Vec<_>, _>>()?;
    wait_for_first_release(&mut sessions[0], keys.leased)?;
    let before = counter(&mut sessions[0], "keymesh_audit_syncs_total")?;
    let pid = mesh.net.nodes[node].pid().ok_or(BenchError::Unexpected("the node does not run"))?;
    let (runs, took, cpu) = run(sessions, keys.leased, length, [pid, std::process::id()])?;
    let after = counter(&mut mesh.session(node, agent, tenant)?, "keymesh_audit_syncs_total")?;
    mesh.net.kill(&[node]);
    device.extend(disk::fdatasync(&data, PROBES)?);

    let (mut samples, mut sequences) = (Samples::default(), BTreeSet::new());
    for run in runs {
        samples.extend(run.samples);
        sequences.extend(run.sequences);
    }
    let (id, releases) = (mesh.net.nodes[node].id, samples.len());
    let id = id.ok_or(BenchError::Unexpected("the node has no id"))?;
    let recorded = recorded(&data.join("audit"), mesh.mesh, id, agent.principal(), &sequences)?;
    mesh.net.start(&[node])?;
    mesh.net.wait_connected(&mesh.net.all(), TIMEOUT)?;
    let missing = sequences.difference(&recorded).count();
    // Two releases with a common record are as bad as one without.
    if missing > 0 || sequences.len() < releases || recorded.len() < releases {
        let missing = missing.max(releases.saturating_sub(recorded.len()));
        return Err(BenchError::Unrecorded { releases, missing });
    }
    Ok(ReleaseFigures {
        per_s: (releases as f64 / took.as_secs_f64() * 10.0).round() / 10.0,
        p50_us: samples.micros(50),
        p99_us: samples.micros(99),
        connections: connections.max(1),
        releases,
        audit_records: recorded.len(),
        fdatasync_p50_us: device.micros(50),
        audit_syncs: after.saturating_sub(before),
        node_cpu_us: each(cpu[0], releases),
        client_cpu_us: each(cpu[1], releases),
        cpus: thread::available_parallelism().map_or(1, usize::from),
    })
}

/// Runs the first release. It waits until the custodians have granted a lease, and until the new tenant has reached
/// them all.
pub(crate) fn wait_for_first_release(session: &mut Session, key: KeyId) -> Result<(), BenchError> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match session.release(key, None) {
            Ok(_) => return Ok(()),
            Err(error) if session.client().is_usable() && Instant::now() < until => {
                eprintln!("not yet: {error}");
                thread::sleep(Duration::from_millis(100));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns one of a node's counters.
fn counter(session: &mut Session, name: &str) -> Result<u64, BenchError> {
    let text = session.client_mut().get_text("/metrics")?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.ok_or(BenchError::Unexpected("the node's metrics lack a counter"))
}

/// Runs all sessions in parallel: first to warm up, then for the figures. Returns the figures, the time from the common
/// start until the last session ended, and the processor time of `processes` during that time.
fn run(
    sessions: Vec<Session>,
    key: KeyId,
    length: Duration,
    processes: [u32; 2],
) -> Result<(Vec<Run>, Duration, [Duration; 2]), BenchError> {
    let (start, end) = (Arc::new(Barrier::new(sessions.len() + 1)), Arc::new(Barrier::new(sessions.len() + 1)));
    let spawn = |mut session: Session| {
        let (start, end) = (start.clone(), end.clone());
        thread::spawn(move || {
            let warm = releases(&mut session, key, WARM_UP);
            start.wait();
            let measured = releases(&mut session, key, length);
            end.wait();
            // Close the session only after all others have been measured.
            warm.and(measured)
        })
    };
    let threads: Vec<_> = sessions.into_iter().map(spawn).collect();
    start.wait();
    let (started, before) = (Instant::now(), processes.map(cpu_time));
    end.wait();
    let (took, after) = (started.elapsed(), processes.map(cpu_time));
    let cpu = [0, 1].map(|which: usize| after[which].saturating_sub(before[which]));
    let runs = threads.into_iter().map(|thread| thread.join().unwrap_or(Err(BenchError::Thread)));
    Ok((runs.collect::<Result<_, _>>()?, took, cpu))
}

/// Returns `whole` divided by `parts`, in microseconds and rounded to a tenth.
fn each(whole: Duration, parts: usize) -> f64 {
    (whole.as_secs_f64() * 1e7 / parts.max(1) as f64).round() / 10.0
}

fn releases(session: &mut Session, key: KeyId, length: Duration) -> Result<Run, BenchError> {
    let mut run = Run::default();
    let until = Instant::now() + length;
    loop {
        let asked = Instant::now();
        if asked >= until {
            return Ok(run);
        }
        let (_key, released) = session.release(key, None)?;
        run.samples.add(asked.elapsed());
        run.sequences.push(released.audit.sequence);
    }
}

/// Returns the records of permitted releases to `agent` in the log at `dir`, starting with the first of `sequences`.
fn recorded(
    dir: &Path,
    mesh: MeshId,
    node: NodeId,
    agent: PrincipalId,
    sequences: &BTreeSet<u64>,
) -> Result<BTreeSet<u64>, BenchError> {
    let first = sequences.first().copied().unwrap_or_default();
    let mut found = BTreeSet::new();
    for stored in Records::open(dir, log_id(&mesh, &node), None)? {
        let stored = stored?;
        let record = codec::decode::<AuditRecord>(&stored.payload, AuditRecord::LIMIT);
        let record = record.map_err(|_| BenchError::Unexpected("an audit record does not decode"))?;
        let release = record.kind == AuditKind::Release && record.outcome == Outcome::Allowed;
        if release && record.asker == Some(agent) && stored.seq >= first {
            found.insert(stored.seq);
        }
    }
    Ok(found)
}

impl Figures for ReleaseFigures {
    fn rows(&self) -> Vec<Row> {
        let n = self.connections;
        let shared = self.releases as f64 / self.audit_syncs.max(1) as f64;
        vec![
            Row::new(format!("releases a second, {n} connections"), format!("{:.0}", self.per_s)),
            Row::new(format!("release p50, {n} connections"), format!("{} us", self.p50_us)),
            Row::new(format!("release p99, {n} connections"), format!("{} us", self.p99_us)),
            Row::new("fdatasync p50 without load", format!("{} us", self.fdatasync_p50_us)),
            Row::new("processor time of a release", format!("{} us", self.node_cpu_us)),
            Row::new("releases that shared one fdatasync", format!("{shared:.1}")),
            Row::new("audit records after SIGKILL", format!("{} for {} releases", self.audit_records, self.releases)),
        ]
    }
}
