//! Measures blind releases: three of five custodians send their partials to the agent, which combines them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::quorum::{BlindReleaseRequest, KeyRequest, RootPin};
use keymesh_client::client::Client;
use keymesh_client::system::{randomness, wall};
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;
use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, hundredth};
use crate::live::{Mesh, cpu_time};
use crate::people::{Keys, Tenant};

/// Maximum time for the first release, until the new tenant has reached the custodians.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The results of blind releases.
#[derive(Debug, Clone, Serialize)]
pub struct QuorumFigures {
    /// Blind releases per second.
    pub per_s: f64,
    /// The median, including combining.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The number of connections.
    pub connections: usize,
    /// The number of released keys.
    pub releases: usize,
    /// The processor time of the busiest node for each key. It limits a mesh whose nodes have their own processors.
    pub busiest_node_ms: f64,
    /// The same for all nodes together.
    pub all_nodes_ms: f64,
}

/// When a connection requests the next key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// As soon as it has the previous one, for maximum throughput.
    Closed,
    /// The same on a new connection each time, as machines do after a boot.
    Reconnecting,
    /// When the next of this many requests per second, over all connections, is due. Latency counts from then, so it
    /// includes delays by the previous request.
    Open(u32),
}

/// Measures on `connections` connections, until `is_over` returns true.
///
/// # Errors
/// [`BenchError`].
pub fn measure_until(
    mesh: &Mesh,
    (tenant, keys, agent): (&Tenant, &Keys, &Arc<Identity>),
    connections: usize,
    load: Load,
    is_over: impl Fn() -> bool + Sync,
) -> Result<QuorumFigures, BenchError> {
    let node = mesh.nearest()?;
    let request = key_request(&mut mesh.client(node)?, mesh, tenant, keys, agent)?;
    let clients = (0..connections.max(1)).map(|_| mesh.client(node)).collect::<Result<Vec<_>, _>>()?;
    let cpu_times = || Vec::from_iter(mesh.net.nodes.iter().map(|node| node.pid().map(cpu_time).unwrap_or_default()));
    let before = cpu_times();
    let (started, number) = (Instant::now(), AtomicU32::new(0));
    let due = || match load {
        Load::Closed | Load::Reconnecting => Instant::now(),
        Load::Open(per_s) => {
            let due = started + Duration::from_secs(1) * number.fetch_add(1, Ordering::Relaxed) / per_s.max(1);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            due
        }
    };
    let samples = thread::scope(|scope| {
        let threads = clients.into_iter().map(|mut client| {
            let (request, is_over, due) = (&request, &is_over, &due);
            scope.spawn(move || {
                let mut samples = Samples::default();
                while !is_over() {
                    let asked = due();
                    if load == Load::Reconnecting {
                        client = mesh.client(node)?;
                    }
                    release_once(&mut client, request, agent)?;
                    samples.add(asked.elapsed());
                }
                Ok::<_, BenchError>(samples)
            })
        });
        let mut samples = Samples::default();
        for thread in threads.collect::<Vec<_>>() {
            samples.extend(thread.join().unwrap_or(Err(BenchError::Thread))?);
        }
        Ok::<_, BenchError>(samples)
    })?;
    let used: Vec<Duration> =
        cpu_times().into_iter().zip(before).map(|(after, before)| after.saturating_sub(before)).collect();
    let for_each_key = |time: Duration| hundredth(time.as_secs_f64() * 1e3 / samples.len().max(1) as f64);
    Ok(QuorumFigures {
        busiest_node_ms: for_each_key(used.iter().max().copied().unwrap_or_default()),
        all_nodes_ms: for_each_key(used.iter().sum()),
        per_s: (samples.len() as f64 / started.elapsed().as_secs_f64() * 10.0).round() / 10.0,
        p50_ms: samples.millis(50),
        p99_ms: samples.millis(99),
        connections: connections.max(1),
        releases: samples.len(),
    })
}

/// Returns the request for a key, with the root from a first blind release over `client`. That release waits until the
/// new tenant has reached the custodians.
///
/// # Errors
/// [`BenchError`].
pub(crate) fn key_request(
    client: &mut Client,
    mesh: &Mesh,
    tenant: &Tenant,
    keys: &Keys,
    agent: &Identity,
) -> Result<KeyRequest, BenchError> {
    let request = KeyRequest {
        mesh: mesh.mesh,
        tenant: tenant.id,
        key: keys.quorum,
        version: None,
        root: None,
        receipt: Receipt::default(),
    };
    let root = wait_for_first_release(client, &request, agent)?;
    Ok(KeyRequest { root: Some(root), ..request })
}

/// Runs one blind release: signs the request, sends it, and combines the custodians' partials.
///
/// # Errors
/// [`BenchError`].
pub(crate) fn release_once(client: &mut Client, request: &KeyRequest, agent: &Identity) -> Result<RootPin, BenchError> {
    let question = BlindReleaseRequest::new(request, agent, wall(), &mut randomness());
    Ok(question.ask(client, request.root, wall)?.root)
}

/// Returns the root of the first blind release that succeeds.
pub(crate) fn wait_for_first_release(
    client: &mut Client,
    request: &KeyRequest,
    agent: &Identity,
) -> Result<RootPin, BenchError> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match release_once(client, request, agent) {
            Err(BenchError::Quorum(error)) if client.is_usable() && Instant::now() < until => {
                eprintln!("not yet: {error}");
                thread::sleep(Duration::from_millis(100));
            }
            other => return other,
        }
    }
}

impl Figures for QuorumFigures {
    fn rows(&self) -> Vec<Row> {
        let n = self.connections;
        vec![
            Row::new(format!("blind releases a second, {n} connections"), format!("{:.0}", self.per_s)),
            Row::new(format!("blind release p50, {n} connections"), format!("{} ms", self.p50_ms)),
            Row::new(format!("blind release p99, {n} connections"), format!("{} ms", self.p99_ms)),
            Row::new("processor time of the busiest node for each key", format!("{} ms", self.busiest_node_ms)),
            Row::new("processor time of all nodes for each key", format!("{} ms", self.all_nodes_ms)),
        ]
    }
}
