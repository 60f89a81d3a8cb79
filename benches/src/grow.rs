//! Measures how costs depend on the number of keys in a tenant: creating keys, one more key, a restart, memory and a
//! release.
//!
//! The keys are submitted to five real nodes in large requests, and the figures are then measured with single keys. All
//! nodes run on this machine, so the figures are only for comparing sizes with each other.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_wire::ids::{DocumentId, KeyId};
use keymesh_wire::sign::Identity;
use serde::Serialize;

use crate::bulk::KeyMaker;
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, hundredth, tenth};
use crate::live::{Mesh, submit};
use crate::people::{Keys, Tenant};
use crate::release::wait_for_first_release;
use crate::start::resident;

/// The node that receives the keys and releases them.
const DOOR: usize = 0;
/// The node that is restarted.
const RESTARTED: usize = 4;
/// Number of single keys that are created after the others.
const SINGLE: usize = 25;
/// Number of releases, each of another key if there are enough.
const RELEASES: usize = 2000;
/// Maximum time until all nodes have the submitted keys: a minute, plus one for every 10,000 keys.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Interval between checks whether they have them.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The results for a number of keys.
#[derive(Debug, Clone, Serialize)]
pub struct GrowFigures {
    /// The number of keys in the tenant.
    pub keys: usize,
    /// Processor time of all nodes together for each key.
    pub create_cpu_ms_each: f64,
    /// Median time from submitting one more key until it was acknowledged.
    pub one_more_ms: f64,
    /// Median time from submitting one more key until all nodes had it.
    pub on_all_ms: f64,
    /// Time from starting a node's process until it released a key.
    pub restart_s: f64,
    /// The largest resident set of the five nodes, in MB (10^6 bytes).
    pub rss_mb: f64,
    /// Median time of a release on one kept connection.
    pub release_p50_us: f64,
}

/// Creates `many` keys in a tenant that has its first ones, and measures with them.
///
/// # Errors
/// [`BenchError`].
pub fn measure(
    mesh: &Mesh,
    tenant: &Tenant,
    keys: &Keys,
    agent: &Arc<Identity>,
    many: usize,
) -> Result<GrowFigures, BenchError> {
    let document = tenant.draft.id();
    let patience = patience(many);
    let (before, cpu) = (most_statements(mesh, document)?, mesh.cpu_time());
    let mut maker = KeyMaker::new(&mesh.people, tenant, keys);
    let ids = maker.create_keys(mesh, DOOR, many)?;
    wait_for_all(mesh, document, before + many, patience)?;
    let create = mesh.cpu_time().saturating_sub(cpu);
    eprintln!("{many} keys are on all nodes");
    let (one_more, on_all) = one_by_one(mesh, &mut maker, tenant)?;
    let release = releases(mesh, tenant, agent, &ids)?;
    let restart = restart(mesh, tenant, agent, keys.leased, patience)?;
    Ok(GrowFigures {
        keys: many,
        create_cpu_ms_each: hundredth(create.as_secs_f64() * 1000.0 / many as f64),
        one_more_ms: one_more.millis(50),
        on_all_ms: on_all.millis(50),
        restart_s: hundredth(restart.as_secs_f64()),
        rss_mb: largest(mesh)?,
        release_p50_us: release.micros(50),
    })
}

/// Returns the maximum time until all nodes have this many new keys.
pub(crate) fn patience(keys: usize) -> Duration {
    TIMEOUT * u32::try_from(1 + keys / 10_000).unwrap_or(u32::MAX)
}

/// Returns the highest number of statements of a document on any node.
pub(crate) fn most_statements(mesh: &Mesh, document: DocumentId) -> Result<usize, BenchError> {
    Ok(mesh.watch()?.held(document)?.into_iter().max().unwrap_or_default())
}

/// Waits until every node has this many statements. Uses new connections for each check, because waiting may exceed
/// their idle timeout.
pub(crate) fn wait_for_all(
    mesh: &Mesh,
    document: DocumentId,
    statements: usize,
    patience: Duration,
) -> Result<(), BenchError> {
    let started = Instant::now();
    while mesh.watch()?.held(document)?.into_iter().any(|held| held < statements) {
        if started.elapsed() > patience {
            let what = format!("{statements} statements on all nodes");
            return Err(BenchError::Waited { what, seconds: patience.as_secs() });
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Submits single keys. Returns how long each took to be acknowledged, and to reach all nodes.
fn one_by_one(mesh: &Mesh, maker: &mut KeyMaker<'_>, tenant: &Tenant) -> Result<(Samples, Samples), BenchError> {
    let (mut client, mut watch) = (mesh.client(DOOR)?, mesh.watch()?);
    let document = tenant.draft.id();
    let (mut one_more, mut on_all) = (Samples::default(), Samples::default());
    for _ in 0..SINGLE {
        let held = watch.held(document)?.into_iter().max().unwrap_or_default();
        let one = maker.make()?.into_submit();
        let started = Instant::now();
        submit(&mut client, &one)?;
        one_more.add(started.elapsed());
        watch.wait(document, held + 1, TIMEOUT)?;
        on_all.add(started.elapsed());
    }
    Ok((one_more, on_all))
}

/// Releases keys spread over all of `ids` on one connection.
pub(crate) fn releases(mesh: &Mesh, tenant: &Tenant, agent: &Identity, ids: &[KeyId]) -> Result<Samples, BenchError> {
    let mut session = mesh.session(DOOR, agent, tenant)?;
    let mut samples = Samples::default();
    let mut spread = ids.iter().step_by((ids.len() / RELEASES).max(1)).cycle().copied();
    if let Some(key) = spread.next() {
        wait_for_first_release(&mut session, key)?;
    }
    for key in spread.take(RELEASES) {
        let asked = Instant::now();
        session.release(key, None)?;
        samples.add(asked.elapsed());
    }
    Ok(samples)
}

/// Kills a node and starts it again. Returns the time from the start until it released a key.
fn restart(
    mesh: &Mesh,
    tenant: &Tenant,
    agent: &Identity,
    key: KeyId,
    patience: Duration,
) -> Result<Duration, BenchError> {
    mesh.net.kill(&[RESTARTED]);
    let started = Instant::now();
    mesh.net.start(&[RESTARTED])?;
    loop {
        // Until the node serves, ignore all errors.
        if mesh.session(RESTARTED, agent, tenant).is_ok_and(|mut session| session.release(key, None).is_ok()) {
            return Ok(started.elapsed());
        }
        if started.elapsed() > patience {
            return Err(BenchError::Waited {
                what: "a release after a restart".to_owned(),
                seconds: patience.as_secs(),
            });
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the largest resident set of the nodes, in MB.
pub(crate) fn largest(mesh: &Mesh) -> Result<f64, BenchError> {
    let mut largest = 0;
    for node in &mesh.net.nodes {
        largest = largest
            .max(resident(node.pid().ok_or(BenchError::Unexpected("a node of the mesh does not run"))?, "VmRSS:")?);
    }
    Ok(tenth(largest as f64 / 1e6))
}

impl Figures for GrowFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("keys", self.keys.to_string()),
            Row::new("processor time of all nodes for one", format!("{} ms", self.create_cpu_ms_each)),
            Row::new("one more key, acknowledged", format!("{} ms", self.one_more_ms)),
            Row::new("one more key, on all five nodes", format!("{} ms", self.on_all_ms)),
            Row::new("node start until it releases", format!("{} s", self.restart_s)),
            Row::new("largest node, resident memory", format!("{} MB", self.rss_mb)),
            Row::new("release, p50 on one connection", format!("{} µs", self.release_p50_us)),
        ]
    }
}
