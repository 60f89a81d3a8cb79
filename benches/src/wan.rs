//! Measures blind releases and lease openings between distant zones.
//!
//! Five real nodes in three zones run on their own hosts ([`crate::switch`]). The agent is on another host in the first
//! zone, which this process joins. Packets within a zone are not delayed, and packets between zones have the requested
//! delay. Whatever needs the custodians takes a round trip to the t-th nearest of them. The measurement shows how much
//! longer it takes.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::client::{Client, Session};
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::testnet::Testnet;
use keymesh_testnet::topology::{Addresses, THREE_CLOUDS};
use keymesh_wire::api::Status;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;
use serde::Serialize;

use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples};
use crate::live::Mesh;
use crate::people::{Committee, Keys, Tenant};
use crate::switch::Switch;
use crate::{quorum, release};

/// Lifetime of leases. It is short, so that a measured lease ends soon and the next one can be opened.
const LEASE: Millis = Millis::seconds(1);
/// Maximum time until a lease ends. It is renewed once if it was used.
const END: Duration = Duration::from_secs(10);
/// Interval between checks whether it has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time before the measurement, in which nodes exchange the new tenant and measure their distances.
const SETTLE: Duration = Duration::from_secs(6);
/// Delay between two blind releases, so that they do not wait for each other's audit records.
const PAUSE: Duration = Duration::from_millis(20);
/// Number of TCP handshakes that measure a round trip.
const HANDSHAKES: usize = 9;
/// Timeout of a handshake.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The ports of all nodes. They can be the same, because every host has its own address.
const MESH_PORT: u16 = 7400;
const DOOR_PORT: u16 = 7401;

/// The distribution of measured times.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Latencies {
    /// The median.
    pub p50_ms: f64,
    /// The 90th percentile.
    pub p90_ms: f64,
    /// The number of samples.
    pub samples: usize,
}

impl Latencies {
    fn of(samples: &Samples) -> Self {
        Self { p50_ms: samples.millis(50), p90_ms: samples.millis(90), samples: samples.len() }
    }
}

/// The results of releases across zones.
#[derive(Debug, Clone, Serialize)]
pub struct WanFigures {
    /// The requested delay between zones, one way.
    pub one_way_ms: u64,
    /// The number of custodians that are needed.
    pub threshold: usize,
    /// Median round trip from the agent to its node, measured with TCP handshakes.
    pub to_node_ms: f64,
    /// The same from that node to the farthest of the custodians that are needed, which include the node itself.
    pub round_trip_ms: f64,
    /// Blind releases, including combining by the agent.
    pub blind: Latencies,
    /// Releases for which the node had to open a lease first.
    pub opening: Latencies,
    /// Releases under a lease that is renewed in the meantime.
    pub served: Latencies,
}

/// Measures `releases` blind releases and as many under a lease, and `openings` lease openings, with zones `one_way`
/// apart.
///
/// # Errors
/// [`BenchError::Testnet`] without root; [`BenchError`].
pub fn measure(
    programs: Option<&Path>,
    one_way: Duration,
    releases: usize,
    openings: usize,
) -> Result<WanFigures, BenchError> {
    let (switch, net) = distant_zones(programs, one_way)?;
    let mut mesh = Mesh::of(net)?;
    mesh.people.lease = LEASE;
    let mut tenant = mesh.tenant("acme")?;
    mesh.root_of(&mut tenant, Committee::FIVE)?;
    let keys = mesh.keys(&mut tenant)?;
    let agent = mesh.agent(&tenant)?;
    thread::sleep(SETTLE);
    let node = mesh.nearest()?;
    let (blind, opening, served) =
        Asker { mesh: &mesh, tenant: &tenant, keys: &keys, agent: &agent, node }.ask(releases, openings)?;
    let threshold = usize::from(Committee::FIVE.threshold);
    Ok(WanFigures {
        one_way_ms: u64::try_from(one_way.as_millis()).unwrap_or(u64::MAX),
        threshold,
        to_node_ms: round_trip(mesh.net.nodes[node].door())?.millis(50),
        round_trip_ms: round_trip_to_nearest(&mesh, &switch, node, threshold)?,
        blind: Latencies::of(&blind),
        opening: Latencies::of(&opening),
        served: Latencies::of(&served),
    })
}

/// Returns five nodes that are not started yet, with zones `one_way` apart. Drop the switch last.
pub(crate) fn distant_zones(programs: Option<&Path>, one_way: Duration) -> Result<(Switch, Testnet), BenchError> {
    // Do this first, so that users without the privilege get the error immediately.
    let switch = connect(one_way)?;
    let binaries = programs.map_or_else(Binaries::build, Binaries::in_folder)?;
    let mut net = Testnet::new(binaries, &THREE_CLOUDS, None)?;
    for (node, host) in net.nodes.iter_mut().zip(&switch.hosts) {
        let at = |port| SocketAddr::from((host.address, port));
        node.addresses = Addresses { mesh: at(MESH_PORT), door: at(DOOR_PORT) };
        node.namespace = Some(host.namespace.clone());
    }
    // Move this process and everything that it starts to the agent's host.
    switch.hosts.last().ok_or(BenchError::Unexpected("the network has no hosts"))?.namespace.enter()?;
    Ok((switch, net))
}

/// Creates a host for each node, and one for the agent in the first node's zone.
fn connect(one_way: Duration) -> Result<Switch, BenchError> {
    let mut zones: Vec<&str> = THREE_CLOUDS.iter().map(|place| place.zone).collect();
    zones.push(THREE_CLOUDS[0].zone);
    let apart = |from: usize, to: usize| if zones[from] == zones[to] { Duration::ZERO } else { one_way };
    Switch::start(u8::try_from(zones.len()).unwrap_or(u8::MAX), apart)
}

/// The parameters of the agent's requests.
struct Asker<'m> {
    mesh: &'m Mesh,
    tenant: &'m Tenant,
    keys: &'m Keys,
    agent: &'m Arc<Identity>,
    node: usize,
}

impl Asker<'_> {
    /// Measures blind releases, lease openings, and releases under leases.
    fn ask(&self, releases: usize, openings: usize) -> Result<(Samples, Samples, Samples), BenchError> {
        let mut session = self.mesh.session(self.node, self.agent, self.tenant)?;
        release::wait_for_first_release(&mut session, self.keys.leased)?;
        let opening = self.openings(&mut session, openings)?;
        let served = self.served(&mut session, releases)?;
        Ok((self.blind(&mut self.mesh.client(self.node)?, releases)?, opening, served))
    }

    fn blind(&self, client: &mut Client, count: usize) -> Result<Samples, BenchError> {
        let request = quorum::key_request(client, self.mesh, self.tenant, self.keys, self.agent)?;
        let mut samples = Samples::default();
        for _ in 0..count {
            thread::sleep(PAUSE);
            let asked = Instant::now();
            quorum::release_once(client, &request, self.agent)?;
            samples.add(asked.elapsed());
        }
        Ok(samples)
    }

    /// Measures lease openings, each after the previous lease has ended.
    fn openings(&self, session: &mut Session, count: usize) -> Result<Samples, BenchError> {
        let mut samples = Samples::default();
        for _ in 0..count {
            self.wait_until_no_lease(session)?;
            let asked = Instant::now();
            session.release(self.keys.leased, None)?;
            samples.add(asked.elapsed());
        }
        Ok(samples)
    }

    fn wait_until_no_lease(&self, session: &mut Session) -> Result<(), BenchError> {
        let until = Instant::now() + END;
        loop {
            let status: Status = session.client_mut().get_json("/v1/status")?;
            if !status.leases.iter().any(|lease| lease.keyring == self.keys.leased_ring) {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(BenchError::Waited { what: "the end of a lease".to_owned(), seconds: END.as_secs() });
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn served(&self, session: &mut Session, count: usize) -> Result<Samples, BenchError> {
        session.release(self.keys.leased, None)?;
        let mut samples = Samples::default();
        for _ in 0..count {
            thread::sleep(PAUSE);
            let asked = Instant::now();
            session.release(self.keys.leased, None)?;
            samples.add(asked.elapsed());
        }
        Ok(samples)
    }
}

/// Returns the round trip from `node` to the `nth` nearest custodian in milliseconds. The node itself counts as the
/// first.
fn round_trip_to_nearest(mesh: &Mesh, switch: &Switch, node: usize, nth: usize) -> Result<f64, BenchError> {
    let from = &switch.hosts[node].namespace;
    let mut round_trips = vec![0.0];
    for other in mesh.net.others(node) {
        let door = mesh.net.nodes[other].door();
        round_trips.push(from.within(|| round_trip(door))??.millis(50));
    }
    round_trips.sort_by(f64::total_cmp);
    round_trips.get(nth - 1).copied().ok_or(BenchError::Unexpected("the root has too few custodians"))
}

/// Measures TCP handshakes: one packet in each direction, without a program in between.
fn round_trip(to: SocketAddr) -> Result<Samples, BenchError> {
    let mut samples = Samples::default();
    for _ in 0..HANDSHAKES {
        let started = Instant::now();
        let connected = TcpStream::connect_timeout(&to, TIMEOUT);
        samples.add(started.elapsed());
        drop(connected.map_err(BenchError::io("connect to", to.to_string()))?);
    }
    Ok(samples)
}

impl Figures for WanFigures {
    fn rows(&self) -> Vec<Row> {
        let nth = self.threshold;
        let mut rows = vec![
            Row::new("round trip to the node", format!("{} ms", self.to_node_ms)),
            Row::new(
                format!("round trip to the custodian needed as number {nth}"),
                format!("{} ms", self.round_trip_ms),
            ),
        ];
        for (what, took) in [
            ("blind release", &self.blind),
            ("release that opens a lease", &self.opening),
            ("release under a lease", &self.served),
        ] {
            rows.push(Row::new(format!("{what} p50"), format!("{} ms", took.p50_ms)));
            rows.push(Row::new(format!("{what} p90"), format!("{} ms", took.p90_ms)));
        }
        rows
    }
}
