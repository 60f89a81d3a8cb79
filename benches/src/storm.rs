//! Simulates a zone that boots: many agents start at once, and all need a key from the same node, or from a few.
//!
//! Each agent is already enrolled, and does what an agent does after a boot: it opens a new connection, proves its key
//! and gets a volume's key. If the node is too busy, the agent retries with growing delays. Latency is measured from
//! the common start until the agent has its key, so the last ones include the time of all others. Nodes and agents
//! share this machine, and an agent's half of a handshake costs as much as the node's.

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::node_pool::Times;
use keymesh_client::client::{Client, Trust, request_for};
use keymesh_client::error::ClientError;
use keymesh_client::system::random_bytes;
use keymesh_testnet::testnet::Node;
use keymesh_wire::ids::{KeyId, TenantId};
use keymesh_wire::sign::Identity;
use serde::Serialize;

use crate::enrol::enrol;
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, tenth};
use crate::live::Mesh;
use crate::people::{Keys, Tenant};
use crate::release::wait_for_first_release;
use crate::start::resident;

/// Time after which an agent counts as refused.
const GIVES_UP: Duration = Duration::from_secs(60);
/// Delay after the first failure, and the maximum up to which it doubles, as in an agent.
const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// Stack size of an agent's thread. All threads must fit into memory, and a handshake needs a tenth of this.
const STACK: usize = 512 << 10;
/// Number of files that this program has open in addition to the agents' connections.
const OTHER_FILES: usize = 200;

/// The results of the simulation.
#[derive(Debug, Clone, Serialize)]
pub struct StormFigures {
    /// The number of agents.
    pub agents: usize,
    /// The number of nodes that they query, each agent one.
    pub nodes: usize,
    /// Keys per second, from the common start until the last one was released.
    pub per_s: f64,
    /// Median time until an agent had its key.
    pub p50_ms: f64,
    /// The 99th percentile of these times.
    pub p99_ms: f64,
    /// The number of agents without a key after a minute.
    pub refused: usize,
    /// The number of failed attempts that were repeated.
    pub repeated: usize,
    /// Peak memory of the largest of these nodes, in MB (10^6 bytes).
    pub peak_rss_mb: f64,
}

/// Checks that this program may have a connection for each agent.
///
/// # Errors
/// [`BenchError::OpenFiles`].
pub fn check(agents: usize) -> Result<(), BenchError> {
    let limits = fs::read_to_string("/proc/self/limits").map_err(BenchError::io("read", "/proc/self/limits"))?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    let allowed = line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(usize::MAX);
    let needed = agents.saturating_add(OTHER_FILES);
    if needed > allowed { Err(BenchError::OpenFiles { agents, needed, allowed }) } else { Ok(()) }
}

/// Enrols `many` agents, and lets all of them request a key at once. They query the first `nodes` nodes in turn.
///
/// # Errors
/// [`BenchError`].
pub fn measure(
    mesh: &Mesh,
    tenant: &Tenant,
    keys: &Keys,
    many: usize,
    nodes: usize,
) -> Result<StormFigures, BenchError> {
    let asked = mesh.net.nodes.get(..nodes).ok_or(BenchError::Unexpected("the mesh has fewer nodes"))?;
    let enrolled = enrol(mesh, tenant, many)?;
    if let Some((_, agent)) = enrolled.agents.last() {
        // The nodes should already be serving when the storm starts, so make them get their leases and learn of the
        // newest agent.
        for node in 0..nodes {
            wait_for_first_release(&mut mesh.session(node, agent, tenant)?, keys.leased)?;
        }
    }
    let machine = Arc::new(Machine {
        trust: Trust::Members(mesh.members.clone()),
        tenant: tenant.id,
        key: keys.leased,
        start: Barrier::new(many + 1),
    });
    let spawn = |((_, agent), node): ((_, Arc<Identity>), &Node)| {
        let (machine, address) = (machine.clone(), node.door());
        let thread = thread::Builder::new().stack_size(STACK).spawn(move || machine.boot(address, &agent));
        thread.map_err(BenchError::io("start a thread for", "an agent"))
    };
    let threads = enrolled.agents.into_iter().zip(asked.iter().cycle()).map(spawn).collect::<Result<Vec<_>, _>>()?;
    machine.start.wait();
    let joined = threads.into_iter().map(|thread| Ok(thread.join().map_err(|_| BenchError::Thread)??));
    let boots = joined.collect::<Result<Vec<Boot>, BenchError>>()?;
    // With few processors, most agents get one only later, and that is a part of their time.
    let started = boots.iter().map(|boot| boot.started).min().unwrap_or_else(Instant::now);
    let mut samples = Samples::default();
    boots.iter().filter_map(|boot| boot.served).for_each(|served| samples.add(served - started));
    let repeated = boots.iter().map(|boot| boot.repeated).sum();
    let took = boots.iter().filter_map(|boot| boot.served).max().map_or(GIVES_UP, |last| last - started);
    let mut peak_rss = 0;
    for node in asked {
        let pid = node.pid().ok_or(BenchError::Unexpected("a node did not outlive the storm"))?;
        peak_rss = peak_rss.max(resident(pid, "VmHWM:")?);
    }
    Ok(StormFigures {
        agents: many,
        nodes,
        per_s: tenth(samples.len() as f64 / took.as_secs_f64()),
        p50_ms: samples.millis(50),
        p99_ms: samples.millis(99),
        refused: many - samples.len(),
        repeated,
        peak_rss_mb: tenth(peak_rss as f64 / 1e6),
    })
}

/// The parameters that all agents share.
#[derive(Debug)]
struct Machine {
    trust: Trust,
    tenant: TenantId,
    key: KeyId,
    start: Barrier,
}

/// The result of one agent.
#[derive(Debug)]
struct Boot {
    started: Instant,
    /// When it had its key, if it got one.
    served: Option<Instant>,
    repeated: usize,
}

impl Machine {
    fn boot(&self, address: SocketAddr, agent: &Identity) -> Result<Boot, ClientError> {
        self.start.wait();
        let started = Instant::now();
        let (mut pause, mut repeated) = (PAUSES.0, 0);
        loop {
            match self.fetch(address, agent) {
                Ok(()) => return Ok(Boot { started, served: Some(Instant::now()), repeated }),
                Err(error) if !error.is_transient() => return Err(error),
                Err(_) if started.elapsed() > GIVES_UP => return Ok(Boot { started, served: None, repeated }),
                Err(_) => repeated += 1,
            }
            let [jitter] = random_bytes::<1>();
            thread::sleep(pause + pause * u32::from(jitter) / 512);
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    fn fetch(&self, address: SocketAddr, agent: &Identity) -> Result<(), ClientError> {
        let times = Times::default();
        let mut client = Client::connect(address, &self.trust, times.connect)?;
        client.set_timeout(times.request);
        client.open_session_with(agent, &request_for(self.tenant, self.key, None))?.1.map(drop)
    }
}

impl Figures for StormFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("agents that start simultaneously", self.agents.to_string()),
            Row::new("nodes that they query", self.nodes.to_string()),
            Row::new("new connection, proof and release", format!("{} a second", self.per_s)),
            Row::new("from the start until the key, p50", format!("{} ms", self.p50_ms)),
            Row::new("from the start until the key, p99", format!("{} ms", self.p99_ms)),
            Row::new("agents without a key after a minute", self.refused.to_string()),
            Row::new("repeated attempts", self.repeated.to_string()),
            Row::new("largest of these nodes, peak memory", format!("{} MB", self.peak_rss_mb)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_more_agents_than_open_files_before_starting() {
        check(1).expect("one agent fits");
        let error = check(usize::MAX).expect_err("more open files than any system allows").to_string();
        assert!(error.contains("ulimit -n"), "{error}");
    }
}
