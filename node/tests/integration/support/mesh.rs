//! Nodes in this process and in separate processes, for tests that block.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use keymesh::config::{Addresses, Config, TenantCreators};
use keymesh::disk::error::DiskError;
use keymesh::disk::lock::DirLock;
use keymesh::keyfile::{self, KeyKind};
use keymesh::runtime::{Running, RuntimeError};
use keymesh::transport::TransportError;
use keymesh_client::client::{Client, Trust};
use keymesh_testnet::process::Process;
use keymesh_testnet::{ports, wait};
use keymesh_wire::api::Status;
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::ids::{DocumentId, NodeId, TenantId};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use tokio::runtime::Runtime;

use super::raw::Raw;
use super::{TIMEOUT, connect, eventually, founder, genesis, identity, mesh_id, submit};

/// The directory and configuration of one node.
pub struct Place {
    pub folder: PathBuf,
    pub config: Config,
    pub identity: Identity,
}

/// Admitted nodes, each of which is stopped, runs in this process, or is a separate process.
pub struct Mesh {
    /// Contains the nodes' directories.
    pub dir: tempfile::TempDir,
    pub places: Vec<Place>,
    admissions: Vec<Vec<u8>>,
    running: BTreeMap<usize, Running>,
    processes: BTreeMap<usize, Process>,
    runtime: Runtime,
}

impl Mesh {
    /// Returns `count` admitted nodes that are stopped.
    pub fn at_rest(count: usize) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let dir = tempfile::tempdir().expect("a folder");
        let genesis = genesis();
        let (mut places, mut admissions) = (Vec::new(), Vec::new());
        let mut parent = genesis.id();
        for place in 0..count {
            let identity = node_identity(place);
            let folder = dir.path().join(format!("n{place}"));
            fs::create_dir(&folder).expect("a folder");
            let listen = Addresses { mesh: free_port(), door: free_port() };
            let zone = "aws/a".parse().expect("a zone");
            let mut config = Config::new(&folder, mesh_id(), format!("n{place}"), zone, listen);
            config.new_tenants = TenantCreators::Anyone;
            keyfile::create(&config.key_file, KeyKind::Node, &identity).expect("a key file");
            fs::write(folder.join("mesh.genesis"), genesis.bytes()).expect("written");
            let card = NodeCard {
                node: identity.principal(),
                sealing: *identity.sealing().public().as_bytes(),
                name: config.name.clone(),
                zone: "aws/a".into(),
                provider: "aws".into(),
                mesh: vec![listen.mesh.to_string()],
                door: vec![listen.door.to_string()],
            };
            let admit = Body::AdmitNode(card);
            let admit = CheckedStatement::sign(&admit, Some(mesh_id().into()), vec![parent], WallTime(2), &founder())
                .expect("valid");
            parent = admit.id();
            admissions.push(admit.bytes().to_vec());
            places.push(Place { folder, config, identity });
        }
        Self { dir, places, admissions, running: BTreeMap::new(), processes: BTreeMap::new(), runtime }
    }

    /// Returns `count` running nodes in this process that know each other.
    pub fn of(count: usize) -> Self {
        let mut mesh = Self::at_rest(count);
        mesh.start_all();
        mesh
    }

    /// Starts all nodes in this process and submits the admissions to each.
    pub fn start_all(&mut self) {
        let all: Vec<usize> = (0..self.places.len()).collect();
        all.iter().for_each(|place| self.start(*place));
        self.admit(&all);
    }

    /// Starts a node in this process.
    pub fn start(&mut self, place: usize) {
        let deadline = Instant::now() + Duration::from_secs(10);
        let running = loop {
            match self.open(self.config(place).clone()) {
                // A node that has just stopped in this process keeps its port for a short time.
                Err(RuntimeError::Transport(TransportError::AddressInUse { .. })) if Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(50));
                }
                started => break started.expect("a running node"),
            }
        };
        self.running.insert(place, running);
    }

    /// Starts a node in this process with any configuration.
    pub fn open(&self, config: Config) -> Result<Running, RuntimeError> {
        eventually("the store of a stopped node", || {
            match self.runtime.block_on(Running::open_and_start(config.clone())) {
                // Its lock can outlast the directory's, for example in a process that another test is starting.
                Err(RuntimeError::Disk(DiskError::Locked { path, .. })) if path.ends_with("store.redb") => None,
                opened => Some(opened),
            }
        })
    }

    /// Returns the state of a node that runs in this process.
    pub fn node(&self, place: usize) -> &std::sync::Arc<keymesh::node::Node> {
        self.running[&place].node()
    }

    /// Runs a future on the nodes' runtime and waits for it.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// Runs a future on the nodes' runtime in the background.
    pub fn beside(&self, work: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
        self.runtime.spawn(work)
    }

    /// Stops a node of either kind, as an operator does.
    pub fn stop(&mut self, place: usize) {
        if let Some(running) = self.running.remove(&place) {
            self.runtime.block_on(running.stop()).expect("a clean stop");
            // The node releases these a moment after it has stopped.
            let Config { data_dir, listen, .. } = self.config(place);
            eventually("the lock of the stopped node", || DirLock::take(data_dir).ok());
            eventually("the port of the stopped node", || UdpSocket::bind(listen.mesh).ok());
        }
        if let Some(mut process) = self.processes.remove(&place) {
            assert!(process.stop(TIMEOUT), "it ends when asked");
        }
    }

    pub fn stop_all(&mut self) {
        (0..self.places.len()).for_each(|place| self.stop(place));
    }

    /// Submits the admissions to these nodes, as `keymesh node admit` does.
    pub fn admit(&self, places: &[usize]) {
        for place in places {
            submit(self.door(*place), &self.trust(*place), self.admissions.clone(), vec![]);
        }
    }

    pub fn id(&self, place: usize) -> NodeId {
        self.places[place].identity.principal()
    }

    pub fn door(&self, place: usize) -> SocketAddr {
        self.places[place].config.listen.door
    }

    pub fn trust(&self, place: usize) -> Trust {
        Trust::Pinned(self.id(place))
    }

    /// Opens a session on a raw connection.
    pub fn raw_session(&self, place: usize, tenant: TenantId, who: &Identity) -> Raw {
        let mut raw = Raw::connect(self.door(place));
        let proof = raw.proof(mesh_id(), self.id(place), tenant, who);
        assert_eq!(raw.open(proof, who).status, 200);
        raw
    }

    pub fn config(&self, place: usize) -> &Config {
        &self.places[place].config
    }

    /// Writes the node's configuration file as `keymesh node init` does, and returns its path.
    pub fn config_file(&self, place: usize) -> PathBuf {
        let path = self.places[place].folder.join("node.toml");
        let _ = fs::remove_file(&path);
        self.config(place).write_new(&path).expect("written");
        path
    }

    fn log_file(&self, place: usize) -> PathBuf {
        self.places[place].folder.join("node.log")
    }

    fn run(&self, place: usize) -> Process {
        let log = self.log_file(place);
        let _ = fs::remove_file(&log);
        let mut command = Command::new(env!("CARGO_BIN_EXE_keymesh"));
        command.arg("run").arg("--config").arg(self.places[place].folder.join("node.toml"));
        Process::spawn(&format!("n{place}"), command, &log).expect("a process")
    }

    /// Returns everything that the node's process has logged.
    pub fn log(&self, place: usize) -> String {
        String::from_utf8_lossy(&fs::read(self.log_file(place)).unwrap_or_default()).into_owned()
    }

    /// Starts a node as a process with its existing configuration file, and waits until its door responds.
    pub fn spawn_as_configured(&mut self, place: usize) {
        let mut process = self.run(place);
        let answered = wait::until("an answer", TIMEOUT, || {
            process.expect_running()?;
            Ok(Client::connect(self.door(place), &self.trust(place), TIMEOUT).map_err(|_| self.log(place)))
        });
        answered.expect("a node that stays up");
        self.processes.insert(place, process);
    }

    /// Starts a node as a process.
    pub fn spawn(&mut self, place: usize) {
        self.config_file(place);
        self.spawn_as_configured(place);
    }

    fn until_ended(&self, place: usize, mut process: Process) -> (i32, String) {
        let status = wait::until("the node's end", TIMEOUT, || Ok(process.ended().ok_or_else(|| self.log(place))));
        let status = status.expect("it ends");
        let said = self.log(place);
        let code = status.code().unwrap_or_else(|| panic!("ended by a signal ({status}): {said}"));
        assert!(!said.contains("panicked"), "{said}");
        (code, said)
    }

    /// Starts a node's process, which must fail to start. Returns its exit status and its log.
    pub fn refused(&self, place: usize) -> (i32, String) {
        let (code, said) = self.until_ended(place, self.run(place));
        assert_ne!(code, 0, "{said}");
        (code, said)
    }

    pub fn status(&self, place: usize) -> Status {
        let mut client = connect(self.door(place), &self.trust(place));
        client.get_json("/v1/status").expect("a status")
    }

    /// Returns true if a node runs, whether or not it is admitted.
    pub fn is_live(&self, place: usize) -> bool {
        Raw::connect(self.door(place)).get("/livez").status == 200
    }

    pub fn health(&self, place: usize) -> u16 {
        Raw::connect(self.door(place)).get("/healthz").status
    }

    /// Waits until these nodes have the same digest of every document.
    pub fn until_equal(&self, places: &[usize], documents: usize) {
        eventually("equal digests", || {
            let held: Vec<BTreeMap<DocumentId, String>> = places
                .iter()
                .map(|place| self.status(*place).documents.into_iter().map(|d| (d.document, d.digest)).collect())
                .collect();
            (held[0].len() == documents && held.iter().all(|other| *other == held[0])).then_some(())
        });
    }

    /// Waits for a warning in a node's status that contains `words`, and returns it.
    pub fn warning(&self, place: usize, facts: &[&str]) -> String {
        let found = wait::until(&format!("a warning with {facts:?}"), TIMEOUT, || {
            let warnings = self.status(place).warnings;
            let found = warnings.iter().find(|warning| facts.iter().all(|fact| warning.contains(fact)));
            Ok(found.cloned().ok_or_else(|| format!("{warnings:?}")))
        });
        found.expect("a warning")
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for place in self.processes.keys() {
                eprintln!("n{place} said:\n{}", self.log(*place));
            }
        }
        self.processes.clear();
        for (_, running) in std::mem::take(&mut self.running) {
            let _ = self.runtime.block_on(running.stop());
        }
    }
}

fn node_identity(place: usize) -> Identity {
    identity(u8::try_from(place).expect("few nodes") + 1)
}

/// Returns a free port, and each port only once.
pub fn free_port() -> SocketAddr {
    ports::address(Ipv4Addr::LOCALHOST).expect("a free port")
}
