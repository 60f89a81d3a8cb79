//! Measures the protocols of a gateway, and compares two of them with other servers that the same clients can use.
//!
//! Each request has a new connection, as with most clients. AWS KMS keeps its connections while it is busy, and so
//! does its client here for encryptions. [`pykmip`] and [`tangd`] have their keys on the local disk, and no custodian has to agree. Only one server is
//! queried at a time.

mod pykmip;
mod tangd;

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::clients::ClientSite;
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::process::{Process, tail};
use keymesh_testnet::protocols::RequestError;
use keymesh_testnet::ready_mesh::ReadyMesh;
use serde::Serialize;

use self::pykmip::PyKmip;
use self::tangd::Tangd;
use crate::error::BenchError;
use crate::figures::{Figures, Row, tenth};
use crate::live::node_pids;
use crate::peers::load::{Ask, Round, turn, turn_with_costs};

/// The lease time of the mesh's leased keyring, which no client uses.
const LEASE: Duration = Duration::from_secs(60);
/// Maximum time for another server to start.
const START: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The results for all protocols.
#[derive(Debug, Clone, Serialize)]
pub struct GatewayFigures {
    /// The number of processors that servers and clients share.
    pub cpus: usize,
    /// The number of clients, each with one request in flight.
    pub connections: usize,
    /// The time for which each server was measured, in seconds.
    pub seconds: u64,
    /// The results for each protocol.
    pub protocols: Vec<ProtocolFigures>,
}

/// The results for one kind of request.
#[derive(Debug, Clone, Serialize)]
pub struct ProtocolFigures {
    /// The protocol and its operation.
    pub request: &'static str,
    /// True if each request needs a new connection.
    #[serde(rename = "anew")]
    pub reconnects: bool,
    /// The gateway's answers.
    pub gateway: Round,
    /// Processor time of the gateway per request, in microseconds.
    pub gateway_cpu_us: f64,
    /// Processor time of all nodes per request, in microseconds.
    pub nodes_cpu_us: f64,
    /// The other server, if there is one for this protocol and it was measured.
    pub peer: Option<Peer>,
}

/// The results of another server.
#[derive(Debug, Clone, Serialize)]
pub struct Peer {
    /// The name of the server, with its version if it reports one.
    pub name: String,
    /// Its answers.
    pub answers: Round,
}

/// The programs of the other servers.
struct PeerPrograms {
    /// A Python that has PyKMIP.
    python: PathBuf,
    pykmip_version: String,
    tangd: PathBuf,
}

/// A gateway with its clients.
struct GatewayBench {
    // Ends before the mesh.
    site: ClientSite,
    mesh: ReadyMesh,
    peers: Option<PeerPrograms>,
    connections: usize,
    length: Duration,
}

/// Starts a mesh with gateways and measures one of them, with `connections` clients for `length` each. `pykmip` is a
/// Python that has PyKMIP; without it, measures only the gateway.
///
/// # Errors
/// [`BenchError`], also if the program of another server is missing.
pub fn measure(
    programs: Option<&Path>,
    pykmip: Option<&Path>,
    connections: usize,
    length: Duration,
) -> Result<GatewayFigures, BenchError> {
    let peers = pykmip.map(PeerPrograms::find).transpose()?;
    let binaries = programs.map_or_else(Binaries::build, Binaries::in_folder)?;
    let mesh = ReadyMesh::start(binaries, None, LEASE)?;
    let site = ClientSite::start(&mesh.net, &mesh.tenant)?;
    site.wait_answering(&mesh.net)?;
    let bench = GatewayBench { site, mesh, peers, connections, length };
    Ok(GatewayFigures {
        cpus: thread::available_parallelism().map_or(1, usize::from),
        connections,
        seconds: length.as_secs(),
        protocols: vec![
            bench.kmip()?,
            bench.tang()?,
            bench.xks()?,
            bench.xks_decryption()?,
            bench.kms()?,
            bench.vault()?,
        ],
    })
}

impl PeerPrograms {
    fn find(python: &Path) -> Result<Self, BenchError> {
        let pykmip_version = pykmip::version(python)?;
        Ok(Self { python: python.to_owned(), pykmip_version, tangd: tangd::find()? })
    }
}

impl GatewayBench {
    fn kmip(&self) -> Result<ProtocolFigures, BenchError> {
        let client = self.site.settings.kmip_client()?;
        let key = client.create()?;
        let gateway = self.gateway("KMIP Get", &|| client.get(&key).map(drop))?;
        let Some(peers) = &self.peers else { return Ok(gateway) };
        let server = PyKmip::start(&peers.python, &self.mesh.net.dir, &self.site.settings)?;
        let answers = self.peer(&|| server.get())?;
        Ok(ProtocolFigures {
            peer: Some(Peer { name: format!("PyKMIP {}", peers.pykmip_version), answers }),
            ..gateway
        })
    }

    fn tang(&self) -> Result<ProtocolFigures, BenchError> {
        let client = self.site.settings.tang_client();
        let gateway = self.gateway("Tang exchange", &client.recovery()?)?;
        let Some(peers) = &self.peers else { return Ok(gateway) };
        let server = Tangd::start(&peers.tangd, &self.mesh.net.dir)?;
        let answers = self.peer(&server.client.recovery()?)?;
        Ok(ProtocolFigures { peer: Some(Peer { name: "tangd".to_owned(), answers }), ..gateway })
    }

    fn xks(&self) -> Result<ProtocolFigures, BenchError> {
        let client = self.site.settings.xks_client()?;
        let connect = |_| -> Result<Ask<'_>, BenchError> {
            let mut connection = client.connect()?;
            // Includes the handshake, which is not measured.
            connection.encrypt()?;
            Ok(Box::new(move || connection.encrypt().map_err(BenchError::from)))
        };
        let clients = (0..self.connections).map(connect).collect::<Result<_, _>>()?;
        Ok(ProtocolFigures { reconnects: false, ..self.turn("AWS XKS encrypt", clients)? })
    }

    fn xks_decryption(&self) -> Result<ProtocolFigures, BenchError> {
        let client = self.site.settings.xks_client()?;
        self.gateway("AWS XKS decrypt", &client.decryption()?)
    }

    fn kms(&self) -> Result<ProtocolFigures, BenchError> {
        let client = self.site.settings.kms_client();
        self.gateway("Kubernetes KMS v2 Decrypt", &client.decryption()?)
    }

    fn vault(&self) -> Result<ProtocolFigures, BenchError> {
        let client = self.site.settings.vault_client()?;
        self.gateway("Vault transit decrypt", &client.decryption()?)
    }

    /// Measures the gateway with clients that all send `request` over new connections.
    fn gateway(
        &self,
        name: &'static str,
        request: &(impl Fn() -> Result<(), RequestError> + Sync),
    ) -> Result<ProtocolFigures, BenchError> {
        self.turn(name, clients(self.connections, request))
    }

    /// Measures another server in the same way.
    fn peer(&self, request: &(impl Fn() -> Result<(), RequestError> + Sync)) -> Result<Round, BenchError> {
        turn(clients(self.connections, request), self.length)
    }

    /// Measures the gateway, and the processor time of gateway and nodes.
    fn turn(&self, request: &'static str, clients: Vec<Ask<'_>>) -> Result<ProtocolFigures, BenchError> {
        let gateway = self.site.gateways[0].pid().ok_or(BenchError::Unexpected("the gateway has stopped"))?;
        let processes = [vec![gateway], node_pids(&self.mesh.net)].concat();
        let (answers, costs) = turn_with_costs(clients, self.length, &processes)?;
        Ok(ProtocolFigures {
            request,
            reconnects: true,
            gateway: answers,
            gateway_cpu_us: costs[0],
            nodes_cpu_us: tenth(costs[1..].iter().sum()),
            peer: None,
        })
    }
}

/// Returns clients that all send `request`.
fn clients<'r>(count: usize, request: &'r (impl Fn() -> Result<(), RequestError> + Sync)) -> Vec<Ask<'r>> {
    (0..count).map(|_| -> Ask<'r> { Box::new(move || request().map_err(BenchError::from)) }).collect()
}

/// Repeats `ask` until the server `name`, which was just started, answers.
fn first_answer<T>(
    name: &str,
    process: &mut Process,
    ask: impl Fn() -> Result<T, RequestError>,
) -> Result<T, BenchError> {
    let until = Instant::now() + START;
    loop {
        process.expect_running()?;
        match ask() {
            Ok(answer) => return Ok(answer),
            Err(error) if Instant::now() > until => {
                let last = format!("{error}; the last lines of its log:\n{}", tail(process.log()));
                let what = format!("an answer of {name}");
                return Err(TestnetError::Waited { what, seconds: START.as_secs(), last }.into());
            }
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}

impl Figures for GatewayFigures {
    fn rows(&self) -> Vec<Row> {
        let setting = format!("{} s each, {} processors", self.seconds, self.cpus);
        let mut rows = vec![Row::new(format!("{} clients in parallel", self.connections), setting)];
        for protocol in &self.protocols {
            let how = if protocol.reconnects { "new connection each" } else { "persistent connections" };
            rows.push(Row::new(format!("{}, {how}", protocol.request), protocol.gateway.to_string()));
            let cpu = format!("gateway {} µs, nodes {} µs", protocol.gateway_cpu_us, protocol.nodes_cpu_us);
            rows.push(Row::new("… processor time per request", cpu));
            if let Some(peer) = &protocol.peer {
                rows.push(Row::new(format!("… {}", peer.name), peer.answers.to_string()));
            }
        }
        rows
    }
}
