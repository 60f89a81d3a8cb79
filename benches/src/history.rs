//! Times everyday work in tenants with many machines, policies, proposals and audit records.
//!
//! Each command and page runs once, as a person would run it. A failure is part of the result, so that one run shows all of them.

mod tenant;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::clients::ClientSite;
use keymesh_testnet::error::TestnetError;
use keymesh_testnet::packages;
use keymesh_testnet::protocols::RequestError;
use keymesh_testnet::ready_mesh::ReadyMesh;
use serde::Serialize;

use self::tenant::{TIMEOUT, key, machine};
use crate::error::BenchError;
use crate::figures::{Figures, Row, Samples, tenth};

/// The commands that change nothing. `MACHINE` and `KEY` stand for one of each.
const COMMANDS: &[&str] = &[
    "status",
    "inbox",
    "pending",
    "why",
    "why MACHINE",
    "why MACHINE KEY",
    "who MACHINE",
    "who KEY",
    "audit --instance MACHINE",
    "audit --since 1h",
    "digest",
    "export",
    "mesh show",
    "tenant list",
    "tenant show",
    "tenant check",
    "tenant trust-report",
    "root status",
    "namespace list",
    "keyring list",
    "key list",
    "key show KEY",
    "role list",
    "machine list",
    "fleet list",
    "client list",
    "approval list",
    "revocation status",
    "halt status",
    "person show admin",
    "person history admin",
    "report changes",
    "report destroyed",
    "report access KEY",
    "report access KEY --until 1s",
];
/// The commands that read every audit record. In a large tenant, each takes minutes.
const LONG_COMMANDS: &[&str] = &["who", "report all", "report usage", "audit --format jsonl"];
const PAGES: [&str; 10] =
    ["/", "/nodes", "/machines", "/fleets", "/releases", "/pending", "/keys", "/clients", "/rights", "/tenants"];
/// Number of requests with each protocol of the gateway.
const GATEWAY_REQUESTS: usize = 21;

/// The results for each size of tenant.
#[derive(Debug, Clone, Serialize)]
pub struct HistoryFigures {
    pub tenants: Vec<TenantTimes>,
}

#[derive(Debug, Clone, Serialize)]
pub struct TenantTimes {
    pub machines: usize,
    pub times: Vec<Timed>,
}

/// One piece of work.
#[derive(Debug, Clone, Serialize)]
pub struct Timed {
    pub what: String,
    pub ms: f64,
    /// The peak resident memory of a command, in MB.
    pub peak_mb: Option<u64>,
    pub failure: Option<String>,
}

/// The options of a run.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Options {
    /// Keep the files of each mesh, for profiles
    #[arg(long)]
    keep: bool,
    /// Leave out the commands that read every audit record
    #[arg(long)]
    short: bool,
}

/// Builds and measures a tenant with each number of machines.
///
/// # Errors
/// [`BenchError`].
pub fn measure(programs: Option<&Path>, sizes: &[usize], options: Options) -> Result<HistoryFigures, BenchError> {
    packages::ensure("time", "time")?;
    packages::ensure("curl", "curl")?;
    let of_size = |machines: &usize| {
        let mut mesh = ReadyMesh::found_small(programs.map_or_else(Binaries::build, Binaries::in_folder)?)?;
        if options.keep {
            mesh.net.keep_folder();
            eprintln!("the mesh is in {}", mesh.net.dir.display());
        }
        mesh.set_defaults()?;
        let proposals = tenant::grow(&mesh, *machines)?;
        let mut run = Run { mesh: &mesh, times: Vec::new() };
        run.all(&proposals, options)?;
        Ok(TenantTimes { machines: *machines, times: run.times })
    };
    Ok(HistoryFigures { tenants: sizes.iter().map(of_size).collect::<Result<_, BenchError>>()? })
}

struct Run<'m> {
    mesh: &'m ReadyMesh,
    times: Vec<Timed>,
}

impl Run<'_> {
    fn all(&mut self, proposals: &[String], options: Options) -> Result<(), BenchError> {
        let net = &self.mesh.net;
        // The first start, and a first query of each log, compute indexes that a running node has.
        self.start(&net.all())?;
        net.wait("the logs' indexes", TIMEOUT, || {
            let logs = net.cli().run(["audit", "--since", "1s"])?.printed().value;
            Ok(if logs["chains"].as_array().is_some_and(|all| all.len() == net.nodes.len()) {
                Ok(())
            } else {
                Err(logs.to_string())
            })
        })?;
        net.stop(&[0], TIMEOUT);
        let took = self.start(&[0])?;
        self.note("a node's start, until it releases a key", took, None, None);
        net.wait_equal(&net.all(), TIMEOUT)?;

        for line in COMMANDS.iter().chain(if options.short { &[] } else { LONG_COMMANDS }) {
            self.command(line, &line.replace("MACHINE", &machine(0)).replace("KEY", &key(0)))?;
        }
        self.pages()?;
        self.command("approve ID", &format!("approve {}", proposals[0]))?;
        self.command("revoke MACHINE", &format!("revoke {} --reason stolen --yes", machine(1)))?;
        let asked = net.text_cli_as("admin").at_terminal(200, "no\n", ["key", "suspend", &key(1)])?;
        self.note("key suspend KEY, until it asks", asked.took, None, None);
        self.gateway()?;

        net.cli().working_in(&net.dir).json(["holder", "new", "safe", "--out", "safe.holder-key"])?;
        self.command("backup create", "backup create all.backup --to safe.holder")?;
        let node = "--dir r1 --name r1 --zone aws/a --mesh-listen 127.0.0.1:7400 --door-listen 127.0.0.1:7401";
        self.command("backup restore", &format!("backup restore all.backup --holder safe.holder-key {node}"))
    }

    /// Starts nodes, and returns the time until the first of them releases a key.
    fn start(&self, nodes: &[usize]) -> Result<Duration, BenchError> {
        let (net, started) = (&self.mesh.net, Instant::now());
        match net.start(nodes) {
            Ok(_) | Err(TestnetError::Waited { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let key = self.mesh.quorum.to_string();
        self.mesh.instance.get(net, &nodes[..1], &key, "quorum", 280)?.done()?;
        Ok(started.elapsed())
    }

    fn command(&mut self, what: &str, line: &str) -> Result<(), BenchError> {
        let net = &self.mesh.net;
        let mut command = Command::new("time");
        command.args(["--quiet", "--format=%M", "--output=peak"]).arg(&net.binaries.keymesh);
        command.args(["--context", "context.toml"]).args(line.split(' '));
        let (took, failure) = self.time(&mut command)?;
        let peak_kib: Option<u64> = tenant::read(&net.dir.join("peak"))?.trim().parse().ok();
        self.note(what, took, peak_kib.map(|kib| kib * 1024 / 1_000_000), failure);
        Ok(())
    }

    fn pages(&mut self) -> Result<(), BenchError> {
        let link = self.mesh.net.cli().json(["console", "login"])?.text("/url")?;
        let (origin, form) = link.split_once("/sign-in?").ok_or(BenchError::Unexpected("the link has no secret"))?;
        let curl = |path: &str| {
            let mut command = Command::new("curl");
            // The node on loopback has created its certificate itself.
            command.args(["--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*"]);
            command.args(["--cookie", "cookies", "--cookie-jar", "cookies"]).arg(format!("{origin}{path}"));
            command
        };
        self.time(curl("/sign-in").args(["--header", "Sec-Fetch-Site: same-origin", "--data", form]))?;
        for path in PAGES {
            let (took, failure) = self.time(&mut curl(path))?;
            self.note(&format!("console {path}"), took, None, failure);
        }
        Ok(())
    }

    fn gateway(&mut self) -> Result<(), BenchError> {
        let site = ClientSite::start(&self.mesh.net, &self.mesh.tenant)?;
        site.wait_answering(&self.mesh.net)?;
        let (kmip, tang, xks) =
            (site.settings.kmip_client()?, site.settings.tang_client(), site.settings.xks_client()?);
        let (kms, vault, key) = (site.settings.kms_client(), site.settings.vault_client()?, kmip.create()?);
        self.requests("KMIP Get", || kmip.get(&key).map(drop))?;
        self.requests("Tang exchange", tang.recovery()?)?;
        self.requests("AWS XKS decrypt", xks.decryption()?)?;
        self.requests("Kubernetes KMS v2 Decrypt", kms.decryption()?)?;
        self.requests("Vault transit decrypt", vault.decryption()?)
    }

    fn requests(&mut self, what: &str, request: impl Fn() -> Result<(), RequestError>) -> Result<(), BenchError> {
        let mut samples = Samples::default();
        for _ in 0..GATEWAY_REQUESTS {
            let started = Instant::now();
            request()?;
            samples.add(started.elapsed());
        }
        self.note(&format!("{what}, median"), Duration::from_secs_f64(samples.millis(50) / 1000.0), None, None);
        Ok(())
    }

    /// Runs a program without its output. Returns its time, and its message if it fails.
    fn time(&self, command: &mut Command) -> Result<(Duration, Option<String>), BenchError> {
        let started = Instant::now();
        let output = command.current_dir(&self.mesh.net.dir).stdin(Stdio::null()).stdout(Stdio::null()).output();
        let output = output.map_err(BenchError::io("run", command.get_program()))?;
        let failure = (!output.status.success()).then(|| {
            format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default())
        });
        Ok((started.elapsed(), failure))
    }

    fn note(&mut self, what: &str, took: Duration, peak_mb: Option<u64>, failure: Option<String>) {
        let timed = Timed { what: what.to_owned(), ms: tenth(took.as_secs_f64() * 1000.0), peak_mb, failure };
        eprintln!("{what}: {}", timed.describe());
        self.times.push(timed);
    }
}

impl Timed {
    fn describe(&self) -> String {
        let peak = self.peak_mb.map(|peak| format!(", {peak} MB")).unwrap_or_default();
        let failure = self.failure.as_ref().map(|failure| format!(" ({failure})")).unwrap_or_default();
        format!("{} ms{peak}{failure}", self.ms)
    }
}

impl Figures for HistoryFigures {
    fn rows(&self) -> Vec<Row> {
        let sizes = Vec::from_iter(self.tenants.iter().map(|tenant| tenant.machines.to_string()));
        let row = |(place, first): (usize, &Timed)| {
            let all = Vec::from_iter(self.tenants.iter().map(|tenant| &tenant.times[place]));
            let factor = all[1..].last().map(|last| format!(": × {}", tenth(last.ms / first.ms))).unwrap_or_default();
            Row::new(first.what.clone(), Vec::from_iter(all.iter().map(|one| one.describe())).join("; ") + &factor)
        };
        let rows = self.tenants.iter().take(1).flat_map(|first| first.times.iter().enumerate()).map(row);
        [Row::new("machines", sizes.join("; "))].into_iter().chain(rows).collect()
    }
}
