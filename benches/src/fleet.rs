//! Starts new machines of a fleet, each of which enrols and creates its own key. Then all get their keys again, as at a boot.
//!
//! Machines are threads that use the agent's library as `keymesh-agent join` does, with empty caches and without `cryptsetup`. The
//! cloud signs their tokens before the clock starts, and they prove their instances only when they enrol.
//! A second mesh with distant zones ([`crate::wan`]) counts round trips.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::{
    AddressCache, Agent, Evidence, KeyRequest, Known, NewVersion, NodePool, OwnedKey, Reading, Times, enrol,
};
use keymesh_client::pins::Pins;
use keymesh_client::system;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::fleet::{Account, authority};
use keymesh_testnet::testnet::{TIMEOUT, Testnet};
use keymesh_testnet::topology::THREE_CLOUDS;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::fleet::{Application, OwnKeys};
use keymesh_wire::ids::{MeshId, Nonce, TenantId};
use keymesh_wire::limits;
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::LEVEL;
use serde::{Deserialize, Serialize};

use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, tenth};
use crate::live::cpu_time;
use crate::wan;

/// The delay between zones. It is so long that computing adds only a fraction of a round trip.
const ONE_WAY: Duration = Duration::from_millis(100);
/// Number of machines whose round trips are counted.
const SAMPLES: usize = 7;

/// The results for many machines.
#[derive(Debug, Clone, Serialize)]
pub struct FleetFigures {
    pub machines: usize,
    /// Time until the last one has its key.
    pub all_s: f64,
    /// Processor time of all nodes together for one machine.
    pub cpu_ms_each: f64,
    /// The growth of one node's data directory for one machine.
    pub stored_kb_each: f64,
    /// Time until the last one has its key again.
    pub boots_s: f64,
    /// Processor time of all nodes together for one such release.
    pub boot_cpu_ms_each: f64,
}

/// The median times of one machine, in round trips between zones.
#[derive(Debug, Clone, Serialize)]
pub struct RoundTrips {
    pub enrolment: f64,
    pub key: f64,
}

/// Measures `machines` new machines, running `concurrent` at a time.
///
/// # Errors
/// [`BenchError`] if one gets no key.
pub fn measure(
    programs: Option<&Path>,
    machines: usize,
    concurrent: usize,
    has_masks: bool,
) -> Result<FleetFigures, BenchError> {
    let binaries = programs.map_or_else(Binaries::build, Binaries::in_folder)?;
    let fleet = Fleet::on(Testnet::new(binaries, &THREE_CLOUDS, None)?, has_masks)?;
    let (all, stored) = (fleet.launch(machines)?, || size_of_folder(&fleet.net.nodes[0].data()));
    let cpu = || fleet.net.nodes.iter().filter_map(|node| node.pid()).map(cpu_time).sum::<Duration>();
    let for_all = |act: &(dyn Fn(&Machine) -> Result<(), BenchError> + Sync)| {
        let (waiting, before, started) = (Mutex::new(all.iter()), cpu(), Instant::now());
        let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
        thread::scope(|scope| {
            let some = || std::iter::from_fn(next).try_for_each(act);
            let threads: Vec<_> = (0..concurrent.min(machines)).map(|_| scope.spawn(some)).collect();
            threads.into_iter().try_for_each(|thread| thread.join().unwrap_or(Err(BenchError::Thread)))
        })?;
        let cpu_ms_each = cpu().saturating_sub(before).as_secs_f64() * 1000.0 / machines as f64;
        Ok::<_, BenchError>((tenth(started.elapsed().as_secs_f64()), tenth(cpu_ms_each)))
    };
    let before = stored();
    let (all_s, cpu_ms_each) = for_all(&|machine| machine.join(&fleet.file).map(drop))?;
    fleet.net.wait_equal(&fleet.net.all(), TIMEOUT)?;
    let stored_kb_each = tenth(stored().saturating_sub(before) as f64 / 1000.0 / machines as f64);
    let (boots_s, boot_cpu_ms_each) = for_all(&|machine| machine.boot(&fleet.file))?;
    Ok(FleetFigures { machines, all_s, cpu_ms_each, stored_kb_each, boots_s, boot_cpu_ms_each })
}

/// Counts the round trips between zones from a machine's start to its key.
///
/// # Errors
/// [`BenchError::Testnet`] without root; [`BenchError`].
pub fn round_trips(programs: Option<&Path>) -> Result<RoundTrips, BenchError> {
    let (_switch, net) = wan::distant_zones(programs, ONE_WAY)?;
    let (fleet, mut samples) = (Fleet::on(net, true)?, [Samples::default(), Samples::default()]);
    for machine in fleet.launch(SAMPLES)? {
        samples.iter_mut().zip(machine.join(&fleet.file)?).for_each(|(samples, took)| samples.add(took));
    }
    let [enrolment, key] = samples.map(|samples| tenth(samples.millis(50) / (ONE_WAY.as_secs_f64() * 2000.0)));
    Ok(RoundTrips { enrolment, key })
}

fn size_of_folder(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size_of_folder(&entry.path()),
        found => found.map_or(0, |file| file.blocks() * 512),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

struct Fleet {
    net: Testnet,
    file: JoinFile,
}

#[derive(Deserialize)]
struct JoinFile {
    mesh: MeshId,
    tenant: TenantId,
    pins: Pins,
    own_keys: OwnKeys,
}

struct Machine {
    agent: Agent,
    application: Application,
    evidence: Evidence,
    /// The request for its own key, once that exists.
    wanted: OnceLock<KeyRequest>,
}

impl Fleet {
    fn on(mut net: Testnet, has_masks: bool) -> Result<Self, BenchError> {
        net.begin(&["founder"])?;
        let mut zones = THREE_CLOUDS.map(|place| place.zone).to_vec();
        zones.dedup();
        let tenant = match has_masks {
            true => net.create_tenant("acme", &["admin"], &zones)?,
            false => net.create_tenant_without_masks("acme", &["admin"], LEVEL)?,
        };
        let path = net.dir.join("web.join");
        net.create_root(&tenant, &net.names(&net.all()), 3)?;
        let [trust, add] = Account::Gcp.commands(&net, "web")?;
        let waive = "machine waive-proof fleet:web --for 1h --yes".to_owned();
        for line in [trust, format!("{add} --hourly {}", limits::FLEET_HOURLY), waive] {
            net.cli_as("admin").working_in(&net.dir).with(["--tenant", &tenant.id]).json(line.split(' '))?;
        }
        net.wait_equal(&net.all(), TIMEOUT)?;
        let file = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        Ok(Self { file: file.map_err(BenchError::io("read", path))?, net })
    }

    fn launch(&self, count: usize) -> Result<Vec<Machine>, BenchError> {
        let (net, cloud, JoinFile { mesh, tenant, .. }) = (&self.net, authority(&self.net)?, &self.file);
        let times = Times { total: enrol::WAIT, ..Times::default() };
        let pool = NodePool { times, ..NodePool::new(*mesh, net.nodes.iter().map(|node| node.door())) };
        let machine = |number: usize| {
            let identity = Arc::new(Identity::generate(&mut system::randomness()));
            let application =
                Application { fleet: "web".into(), nonce: Nonce::from_bytes(system::random_bytes()), promise: None };
            let audience = Challenge::of_fleet(tenant, &application, &identity.principal()).audience();
            let token = cloud.google_token(Account::Gcp.id()[1], &number.to_string(), &audience);
            let evidence = Evidence::Pieces(vec![Piece::new(EvidenceKind::GcpIdentityToken, [token.into_bytes()])]);
            let folder = net.dir.join(format!("instances/{number}"));
            fs::create_dir(&folder).map_err(BenchError::io("make", &folder))?;
            let memory = Some(AddressCache::beside(&folder.join("agent.key"), *mesh));
            Ok(Machine {
                agent: Agent::new(NodePool { memory, ..pool.clone() }, identity),
                application,
                evidence,
                wanted: OnceLock::new(),
            })
        };
        (1..=count).map(machine).collect()
    }
}

impl Machine {
    /// Returns the times for the enrolment and for the key.
    fn join(&self, file: &JoinFile) -> Result<[Duration; 2], BenchError> {
        let (JoinFile { mesh, tenant, .. }, known, started) =
            (file, Known::new(Some(file.pins.clone())), Instant::now());
        let instance = self.agent.join_fleet(*tenant, &self.application, &self.evidence, &known)?.value.instance;
        let (enrolled, key) = (started.elapsed(), OwnedKey::Numbered { instance, number: 1 });
        let root =
            file.own_keys.root_public.parse().map_err(|_| BenchError::Unexpected("the join file has no root"))?;
        let new = NewVersion {
            mesh: *mesh,
            tenant: *tenant,
            keyring: file.own_keys.keyring,
            root,
            key,
            receipt: Receipt::default(),
        };
        let (key, NewVersion { mesh, tenant, receipt, .. }) = (self.agent.add_version(&new, &known)?.key, new);
        self.wanted.get_or_init(|| KeyRequest { mesh, tenant, key, version: None, root: Some(root), receipt });
        Ok([enrolled, started.elapsed().saturating_sub(enrolled)])
    }

    fn boot(&self, file: &JoinFile) -> Result<(), BenchError> {
        let wanted = self.wanted.get().ok_or(BenchError::Unexpected("the machine has no key"))?;
        Ok(self.agent.key(wanted, None, Reading, &Known::new(Some(file.pins.clone()))).map(drop)?)
    }
}

impl Figures for FleetFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new(format!("{} new machines have their keys", self.machines), format!("{} s", self.all_s)),
            Row::new("processor time of all nodes for one", format!("{} ms", self.cpu_ms_each)),
            Row::new("disk space on a node for one", format!("{} kB", self.stored_kb_each)),
            Row::new("all have their keys again", format!("{} s", self.boots_s)),
            Row::new("processor time of all nodes for one", format!("{} ms", self.boot_cpu_ms_each)),
        ]
    }
}

impl Figures for RoundTrips {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("round trips for the enrolment", self.enrolment.to_string()),
            Row::new("round trips for the key", self.key.to_string()),
            Row::new("together", tenth(self.enrolment + self.key).to_string()),
        ]
    }
}
