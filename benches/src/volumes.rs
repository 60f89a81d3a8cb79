//! Measures volumes: the times of the agent and of `cryptsetup` alone, very many volumes right after all nodes
//! restarted, and the agent's size and memory.
//!
//! Volumes are image files, and their keys are tested without device-mapper (`volume unlock --test`), so this runs
//! anywhere. Times are those of whole processes. Key derivation is cheap, because the mesh's random keys need no
//! expensive one. All agents, their `cryptsetup` and all nodes share this machine.
//!
//! The agent's test also checks both key slots for damage, so it takes longer than opening the volume.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_testnet::packages;
use keymesh_wire::ids::KeyId;
use keymesh_wire::sign::Identity;
use serde::Serialize;

use crate::bulk::KeyMaker;
use crate::enrol::enrol;
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, tenth};
use crate::live::Mesh;
use crate::people::{Keys, Tenant};

/// Maximum time until all nodes have all keys.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the service with a key whose access it renews, with a temporary `/run`, and then prints its memory.
const SERVE: &str = r#"
    mount -t tmpfs tmpfs /run
    "$0" --config "$1" key load "$2" keymesh-benches >/dev/null
    "$0" --config "$1" serve &
    trap "kill $!; \"$0\" key unload keymesh-benches >/dev/null" EXIT
    for _ in $(seq 600); do
        grep -q '"contact": {' /run/keymesh/right.json && break
        sleep 0.1
    done
    grep -q '"contact": {' /run/keymesh/right.json
    cat /proc/$!/status
"#;

/// The results for volumes.
#[derive(Debug, Clone, Serialize)]
pub struct VolumesFigures {
    /// Number of times that a volume was opened in each of the two ways, in turns.
    pub times: usize,
    /// Median time of `cryptsetup` alone.
    pub cryptsetup_ms: f64,
    /// Median time of the agent, with a key from the mesh.
    pub agent_ms: f64,
    /// The number of agents that opened their volumes right after all nodes restarted.
    pub agents: usize,
    /// The number of their volumes.
    pub volumes: usize,
    /// The number of volumes that were not opened.
    pub failed: usize,
    /// Time from the nodes' start until the last volume was open.
    pub all_open_s: f64,
    /// Size of the agent's program, in MB (10^6 bytes).
    pub program_mb: f64,
    /// Resident memory of the agent's service after it has renewed access, in MB.
    pub service_rss_mb: f64,
    /// Peak memory of the agent's service, in MB.
    pub service_peak_mb: f64,
}

/// A machine with an enrolled agent.
#[derive(Debug)]
struct Machine<'p> {
    program: &'p Path,
    config: PathBuf,
    key: KeyId,
    volumes: Vec<PathBuf>,
}

impl<'p> Machine<'p> {
    fn new(
        mesh: &Mesh,
        tenant: &Tenant,
        program: &'p Path,
        dir: &Path,
        (agent, key): (&Identity, KeyId),
        metadata: SocketAddr,
    ) -> Result<Self, BenchError> {
        fs::create_dir_all(dir).map_err(BenchError::io("make", dir))?;
        keyfile::create(&dir.join("agent.key"), KeyKind::Agent, agent)
            .map_err(|error| BenchError::Form(error.to_string()))?;
        let config = dir.join("agent.toml");
        let text = format!(
            "version = 1\nmesh = \"{}\"\ntenant = \"{}\"\nnodes = {:?}\nidentity = \"agent.key\"\nmetadata = \"{metadata}\"\n",
            mesh.mesh,
            tenant.id,
            mesh.net.doors(&mesh.net.all())
        );
        fs::write(&config, text).map_err(BenchError::io("write", &config))?;
        Ok(Self { program, config, key, volumes: Vec::new() })
    }

    fn agent(&self) -> Command {
        let mut command = Command::new(self.program);
        command.arg("--config").arg(&self.config).stdin(Stdio::null());
        command
    }

    /// Formats a volume, and makes copies of it.
    fn format(&mut self, volumes: usize) -> Result<(), BenchError> {
        let path = |number: usize| self.config.with_file_name(format!("{number}.img"));
        let first = path(0);
        let key = self.key.to_string();
        done(self.agent().args(["volume", "format", "--size", "32M", "--key", &key, "--file"]).arg(&first))?;
        for number in 1..volumes {
            done(Command::new("cp").arg("--sparse=always").arg(&first).arg(path(number)))?;
        }
        self.volumes = (0..volumes).map(path).collect();
        Ok(())
    }

    fn open(&self, volume: &Path) -> Result<Output, BenchError> {
        done(self.agent().args(["volume", "unlock", "--test", "--file"]).arg(volume))
    }
}

/// Runs a program that must succeed.
pub(crate) fn done(command: &mut Command) -> Result<Output, BenchError> {
    let output = command.output().map_err(BenchError::io("run", command.get_program()))?;
    if output.status.success() {
        return Ok(output);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(BenchError::Form(format!("{} failed: {}", command.get_program().to_string_lossy(), said.trim())))
}

/// Measures with `agents` agents that have `each` volumes. Uses the agent `program`, or the one that was built with the
/// nodes.
///
/// # Errors
/// [`BenchError`]. If some of the many volumes are not opened, that is a figure and not an error.
pub fn measure(
    mesh: &Mesh,
    (tenant, keys): (&Tenant, &Keys),
    (agents, each, times): (usize, usize, usize),
    program: Option<&Path>,
) -> Result<VolumesFigures, BenchError> {
    packages::ensure("cryptsetup", "cryptsetup-bin")?;
    let program = program.unwrap_or(&mesh.net.binaries.agent);
    let held = mesh.watch()?.held(tenant.draft.id())?.into_iter().max().unwrap_or_default();
    let ids = KeyMaker::new(&mesh.people, tenant, keys).create_keys(mesh, 0, agents)?;
    mesh.watch()?.wait(tenant.draft.id(), held + agents, TIMEOUT)?;
    // These machines need no cloud, but a released agent would use the default address of its metadata service.
    let no_cloud = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(BenchError::io("listen on", "a local port"))?;
    let metadata = no_cloud.local_addr().map_err(BenchError::io("listen on", "a local port"))?;
    let mut machines = Vec::with_capacity(agents);
    for (number, ((_, agent), key)) in enrol(mesh, tenant, agents)?.agents.into_iter().zip(ids).enumerate() {
        let dir = mesh.net.dir.join("machines").join(number.to_string());
        let mut machine = Machine::new(mesh, tenant, program, &dir, (&agent, key), metadata)?;
        machine.format(each)?;
        machines.push(machine);
    }
    let first = machines.first().ok_or(BenchError::Unexpected("there are no agents"))?;
    let (alone, with_agent) = compare_with_cryptsetup(first, times)?;
    let (service_rss_mb, service_peak_mb) = service(first)?;
    let (failed, took) = after_restart(mesh, &machines)?;
    let size = fs::metadata(program).map_err(BenchError::io("read", program))?.len();
    Ok(VolumesFigures {
        times,
        cryptsetup_ms: alone.millis(50),
        agent_ms: with_agent.millis(50),
        agents,
        volumes: agents * each,
        failed,
        all_open_s: tenth(took.as_secs_f64()),
        program_mb: tenth(size as f64 / 1e6),
        service_rss_mb,
        service_peak_mb,
    })
}

/// Opens a volume alternately with `cryptsetup` alone and with the agent.
fn compare_with_cryptsetup(machine: &Machine<'_>, times: usize) -> Result<(Samples, Samples), BenchError> {
    let key = done(machine.agent().args(["key", "get", &machine.key.to_string(), "--out-fd", "1"]))?.stdout;
    let volume = &machine.volumes[0];
    let (mut alone, mut with_agent) = (Samples::default(), Samples::default());
    for _ in 0..times {
        let started = Instant::now();
        let mut command = Command::new("cryptsetup");
        command.args(["open", "--test-passphrase", "--key-file=-"]).arg(volume).stdin(Stdio::piped());
        let mut opening = command.spawn().map_err(BenchError::io("run", "cryptsetup"))?;
        if let Some(mut stdin) = opening.stdin.take() {
            stdin.write_all(&key).map_err(BenchError::io("write to", "cryptsetup"))?;
        }
        if !opening.wait().map_err(BenchError::io("wait for", "cryptsetup"))?.success() {
            return Err(BenchError::Unexpected("the key from the mesh does not open its volume"));
        }
        alone.add(started.elapsed());
        let started = Instant::now();
        machine.open(volume)?;
        with_agent.add(started.elapsed());
    }
    Ok((alone, with_agent))
}

/// Returns the current and the peak memory of the agent's service, in MB.
fn service(machine: &Machine<'_>) -> Result<(f64, f64), BenchError> {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", SERVE]).arg(machine.program).arg(&machine.config);
    let status = done(command.arg(machine.key.to_string()))?.stdout;
    let status = String::from_utf8_lossy(&status);
    let line = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
        kib.map(|kib| tenth(kib * 1.024 / 1000.0))
            .ok_or(BenchError::Unexpected("the service ended before it was measured"))
    };
    Ok((line("VmRSS:")?, line("VmHWM:")?))
}

/// Kills all nodes, starts them again, and lets all agents open their volumes in parallel. Each agent opens its own
/// volumes sequentially. Returns the number of volumes that stayed closed, and the total time.
fn after_restart(mesh: &Mesh, machines: &[Machine<'_>]) -> Result<(usize, Duration), BenchError> {
    let all = mesh.net.all();
    mesh.net.kill(&all);
    let started = Instant::now();
    mesh.net.start(&all)?;
    let failures = thread::scope(|scope| {
        let open = |machine: &Machine<'_>| {
            let opened = machine.volumes.iter().map(|volume| machine.open(volume));
            opened.filter_map(Result::err).map(|error| error.to_string()).collect::<Vec<_>>()
        };
        let threads: Vec<_> = machines.iter().map(|machine| scope.spawn(move || open(machine))).collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| BenchError::Thread)).collect::<Result<Vec<_>, _>>()
    })?
    .concat();
    let took = started.elapsed();
    if let Some(failure) = failures.first() {
        eprintln!("{} volumes were not opened, the first one because {failure}", failures.len());
    }
    Ok((failures.len(), took))
}

impl Figures for VolumesFigures {
    fn rows(&self) -> Vec<Row> {
        vec![
            Row::new("testing one key slot with only cryptsetup, p50", format!("{} ms", self.cryptsetup_ms)),
            Row::new("testing both slots with the agent and the mesh, p50", format!("{} ms", self.agent_ms)),
            Row::new(
                "volumes opened after all nodes restarted",
                format!("{} of {}", self.volumes - self.failed, self.volumes),
            ),
            Row::new(format!("by {} agents at once, until the last", self.agents), format!("{} s", self.all_open_s)),
            Row::new("agent, size of the program", format!("{} MB", self.program_mb)),
            Row::new("agent's service, resident memory", format!("{} MB", self.service_rss_mb)),
            Row::new("agent's service, peak memory", format!("{} MB", self.service_peak_mb)),
        ]
    }
}
