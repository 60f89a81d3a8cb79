//! Instances, each with its own metadata service, agent key, launch ticket and agent configuration.

use std::ffi::OsStr;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use keymesh_mesh::evidence::rfc3339;
use keymesh_wire::time::WallTime;
use serde_json::Value;

use crate::error::TestnetError;
use crate::metadata::{Cloud, SIGNER_FILE, wall_now};
use crate::process::Process;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::{Answer, Json, Tool};
use crate::tpm::Tpm;
use crate::{ports, wait};

/// The AWS account of all instances.
pub const ACCOUNT: &str = "123456789012";
/// The machine image of all instances.
pub const IMAGE: &str = "ami-0abcdef1234567890";

/// The Google Cloud project of all instances.
pub(crate) const PROJECT: &str = "keymesh-test";
/// The Azure subscription of all instances.
pub const SUBSCRIPTION: &str = "8d10da13-8125-4ba9-a717-bf7490507b3d";

/// The file in an instance's directory that Google's metadata service returns as the attribute `keymesh-ticket`.
pub(crate) const TICKET_ATTRIBUTE: &str = "keymesh-ticket";

/// The file in an instance's directory with what Azure's metadata service returns about its processor.
pub(crate) const CHIP_FILE: &str = "chip";

/// The agent's exit status if no node answered in time.
pub(crate) const NO_ANSWER: i32 = 4;

/// The parameters of a new instance.
#[derive(Debug, Clone, Copy)]
pub struct Launch<'a> {
    /// Its name in this test network.
    pub name: &'static str,
    /// Its instance id, `i-…`.
    pub id: &'static str,
    /// Its AWS zone, such as `eu-west-1a`.
    pub zone: &'static str,
    /// The user who launches it.
    pub launcher: &'a str,
    /// The tenant's id.
    pub tenant: &'a str,
    /// The nodes in the agent's configuration.
    pub nodes: &'a [usize],
}

/// A machine at AWS that the launcher `deploy` starts.
#[derive(Debug, Clone, Copy)]
pub struct AwsMachine {
    pub name: &'static str,
    pub id: &'static str,
    pub zone: &'static str,
}

impl AwsMachine {
    /// Returns the parameters of its launch in the tenant with this id.
    pub fn launch<'a>(self, tenant: &'a str, nodes: &'a [usize]) -> Launch<'a> {
        Launch { name: self.name, id: self.id, zone: self.zone, launcher: "deploy", tenant, nodes }
    }

    /// The configuration of its agent.
    pub fn config(self, net: &Testnet) -> PathBuf {
        net.dir.join("instances").join(self.name).join("agent.toml")
    }

    /// Starts its metadata service after an earlier run has ended, and gives the agent the new address.
    pub fn resume(self, net: &Testnet) -> Result<Process, TestnetError> {
        let (process, url) = Machine::new(None, self.name, self.id, self.zone)?.serve_metadata(net)?;
        let config = self.config(net);
        let text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
        let line = |line: &str| match line.starts_with("metadata =") {
            true => format!("metadata = \"{url}\"\n"),
            false => format!("{line}\n"),
        };
        fs::write(&config, text.lines().map(line).collect::<String>()).map_err(TestnetError::io("write", &config))?;
        Ok(process)
    }
}

/// A running instance, from the mesh's point of view.
#[derive(Debug)]
pub struct Instance {
    /// Its name in evidence, `aws:ACCOUNT:i-…`.
    pub subject: String,
    /// The agent's key file.
    pub identity: PathBuf,
    pub agent_id: String,
    /// The agent's configuration file.
    pub config: PathBuf,
    /// Its directory.
    pub dir: PathBuf,
    ticket: PathBuf,
    agent: Tool,
    metadata: Process,
    machine: Machine,
}

/// An [`Instance`] without its metadata service.
#[derive(Debug, Clone)]
pub(crate) struct StoppedInstance {
    subject: String,
    identity: PathBuf,
    agent_id: String,
    config: PathBuf,
    dir: PathBuf,
    ticket: PathBuf,
    agent: Tool,
    machine: Machine,
}

impl StoppedInstance {
    /// Starts its metadata service, which reports the same facts as before.
    pub(crate) fn start(&self, net: &Testnet) -> Result<Instance, TestnetError> {
        let Self { subject, identity, agent_id, config, dir, ticket, agent, mut machine } = self.clone();
        let (metadata, _) = machine.serve_metadata(net)?;
        Ok(Instance { subject, identity, agent_id, config, dir, ticket, agent, metadata, machine })
    }
}

/// Facts that the metadata service reports.
#[derive(Debug, Clone, Copy)]
struct Machine {
    /// `None` for AWS.
    cloud: Option<Cloud>,
    name: &'static str,
    id: &'static str,
    zone: &'static str,
    launched: WallTime,
    /// The address of its metadata service.
    listen: SocketAddr,
    /// Number of starts of the metadata service.
    starts: u32,
}

impl Instance {
    /// Creates the agent's key, issues a ticket for this instance as the launcher, and starts the metadata service that
    /// proves the instance's identity.
    pub fn launch(net: &Testnet, launch: Launch<'_>) -> Result<Self, TestnetError> {
        Self::launch_in(None, net, launch)
    }

    /// Like [`Instance::launch`], in another cloud than AWS. Needs the [`Authority`](crate::metadata::Authority) in the
    /// network's directory.
    pub(crate) fn launch_in(cloud: Option<Cloud>, net: &Testnet, launch: Launch<'_>) -> Result<Self, TestnetError> {
        let dir = net.dir.join("instances").join(launch.name);
        fs::create_dir(&dir).map_err(TestnetError::io("make", &dir))?;
        let (identity, ticket, config) = (dir.join("agent.key"), dir.join("launch.ticket"), dir.join("agent.toml"));
        let bare = Tool::new(&net.binaries.agent, &net.dir.join("commands.log"));
        let made = bare.json([
            "--json".as_ref(),
            "--identity".as_ref(),
            identity.as_os_str(),
            "identity".as_ref(),
            "new".as_ref(),
        ])?;
        let agent_id = made.text("/agent")?;
        let (provider, account) = place(cloud);
        let subject = format!("{provider}:{account}:{}", launch.id);
        net.cli_as(launch.launcher).json([
            "--tenant".as_ref(),
            launch.tenant.as_ref(),
            "ticket".as_ref(),
            "issue".as_ref(),
            "--instance".as_ref(),
            subject.as_ref(),
            "--agent".as_ref(),
            agent_id.as_ref(),
            "--out".as_ref(),
            ticket.as_os_str(),
        ])?;
        let mut machine = Machine::new(cloud, launch.name, launch.id, launch.zone)?;
        let (metadata, url) = machine.serve_metadata(net)?;
        let mesh = net.mesh.map(|mesh| mesh.to_string()).unwrap_or_default();
        let nodes = serde_json::to_string(&net.doors(launch.nodes)).unwrap_or_default();
        let text = format!(
            "version = 1\nmesh = \"{mesh}\"\ntenant = \"{}\"\nnodes = {nodes}\nidentity = {:?}\nzone = \"{provider}/{}\"\nmetadata = \"{url}\"\n",
            launch.tenant, identity, launch.zone
        );
        fs::write(&config, text).map_err(TestnetError::io("write", &config))?;
        let agent = bare.with(["--config".as_ref(), config.as_os_str()]);
        Ok(Self { subject, identity, agent_id, config, dir, ticket, agent, metadata, machine })
    }

    /// Stops and starts the instance, so that its identity document has another launch time.
    pub fn restart(&mut self, net: &Testnet, launched: WallTime) -> Result<(), TestnetError> {
        self.metadata.kill();
        self.machine.launched = launched;
        self.metadata = self.machine.serve_metadata(net)?.0;
        Ok(())
    }

    /// Ends its metadata service.
    pub(crate) fn stop(self) -> StoppedInstance {
        let Self { subject, identity, agent_id, config, dir, ticket, agent, metadata: _, machine } = self;
        StoppedInstance { subject, identity, agent_id, config, dir, ticket, agent, machine }
    }

    /// The address of its metadata service.
    pub fn metadata_address(&self) -> Option<SocketAddr> {
        Some(self.machine.listen)
    }

    /// Deletes the agent's key and creates a new one. Returns the id of the deleted one.
    pub fn replace_key(&mut self) -> Result<String, TestnetError> {
        fs::remove_file(&self.identity).map_err(TestnetError::io("remove", &self.identity))?;
        let made = self.agent().json(["identity", "new"])?.text("/agent")?;
        Ok(std::mem::replace(&mut self.agent_id, made))
    }

    /// Issues a ticket for `whom`, such as `--instance ID`, as a launcher. The next enrolment uses it.
    pub fn take_ticket(&mut self, net: &Testnet, tenant: &str, whom: &[&str]) -> Result<(), TestnetError> {
        let mut names = (0..u32::MAX).map(|number| self.dir.join(format!("{number}.ticket")));
        let ticket = names.find(|name| !name.exists()).unwrap_or_default();
        let line = ["--tenant", tenant, "ticket", "issue"].into_iter().chain(whom.iter().copied()).map(OsStr::new);
        net.cli_as("deploy").json(line.chain(["--out".as_ref(), ticket.as_os_str()]))?;
        self.ticket = ticket;
        Ok(())
    }

    /// The agent's commands on this instance, with JSON output.
    pub fn agent(&self) -> Tool {
        self.agent.with(["--json"])
    }

    /// The agent's commands with text output, the only way to get a key's bytes from standard output.
    pub fn agent_plain(&self) -> Tool {
        self.agent.clone()
    }

    /// The agent's commands with requests to these nodes only, for at most this many seconds.
    pub fn agent_at(&self, net: &Testnet, nodes: &[usize], seconds: u32) -> Tool {
        let doors = net.doors(nodes).into_iter().map(|door| format!("--node={door}"));
        self.agent().with(doors).with([format!("--wait={seconds}")])
    }

    /// Installs a program that the agent uses instead of the operating system's.
    ///
    /// # Errors
    /// [`TestnetError::Io`].
    pub(crate) fn install(&mut self, program: &str, script: &str) -> Result<(), TestnetError> {
        let folder = self.dir.join("bin");
        fs::create_dir_all(&folder).map_err(TestnetError::io("make", &folder))?;
        let path = folder.join(program);
        fs::write(&path, script).map_err(TestnetError::io("write", &path))?;
        let mode = fs::Permissions::from_mode(0o755);
        fs::set_permissions(&path, mode).map_err(TestnetError::io("make executable", &path))?;
        self.agent = self.agent.looking_in(&folder);
        Ok(())
    }

    /// Connects a TPM to the machine.
    pub fn plug(&mut self, tpm: &Tpm) {
        self.agent = tpm.plugged_into(&self.agent);
    }

    pub fn ticket(&self) -> &Path {
        &self.ticket
    }

    ///
    /// # Errors
    /// [`TestnetError::Command`] if the nodes refuse it.
    pub fn enrol(&self) -> Result<Json, TestnetError> {
        self.agent().json(["enrol".as_ref(), "--ticket".as_ref(), self.ticket.as_os_str()])
    }

    /// Requests a key from these nodes, for at most this many seconds. The key is removed from the returned output.
    ///
    /// # Errors
    /// [`TestnetError`] if the agent cannot be run. A refusal is no error.
    pub fn get(
        &self,
        net: &Testnet,
        nodes: &[usize],
        key: &str,
        class: &str,
        seconds: u32,
    ) -> Result<Answer, TestnetError> {
        self.agent_at(net, nodes, seconds).run(["key", "get", key, "--class", class, "--out-fd", "2"]).map(without_key)
    }

    /// The process id of its metadata service.
    pub fn metadata_pid(&self) -> u32 {
        self.metadata.pid()
    }
}

/// Returns a cloud's name and the account of all instances in it.
fn place(cloud: Option<Cloud>) -> (&'static str, &'static str) {
    match cloud {
        None => ("aws", ACCOUNT),
        Some(Cloud::Gcp) => ("gcp", PROJECT),
        Some(Cloud::Azure) => ("azure", SUBSCRIPTION),
    }
}

/// Removes the key, which the agent wrote to standard error, from a successful answer.
fn without_key(mut answer: Answer) -> Answer {
    if answer.succeeded() {
        answer.stderr = String::new();
    }
    answer
}

impl Machine {
    /// Returns a machine that is launched now.
    fn new(
        cloud: Option<Cloud>,
        name: &'static str,
        id: &'static str,
        zone: &'static str,
    ) -> Result<Self, TestnetError> {
        let listen = ports::address(Ipv4Addr::LOCALHOST)?;
        Ok(Self { cloud, name, id, zone, launched: wall_now(), listen, starts: 0 })
    }

    /// Starts the metadata service, at the same address each time.
    fn serve_metadata(&mut self, net: &Testnet) -> Result<(Process, String), TestnetError> {
        let mut command = Command::new(&net.binaries.metadata);
        command.arg("--key-file").arg(net.dir.join(SIGNER_FILE));
        let (region, zone) = match self.cloud {
            // Azure numbers the zones of a region.
            Some(Cloud::Azure) => self.zone.rsplit_once('-').unwrap_or((self.zone, "")),
            _ => (self.zone.trim_end_matches(|c: char| c.is_ascii_lowercase()).trim_end_matches('-'), self.zone),
        };
        if let Some(cloud) = self.cloud {
            command.arg("--cloud").arg(place(Some(cloud)).0).arg("--authority").arg(&net.dir);
            let dir = net.dir.join("instances").join(self.name);
            command.arg("--ticket").arg(dir.join(TICKET_ATTRIBUTE)).arg("--chip").arg(dir.join(CHIP_FILE));
        }
        for (flag, value) in [
            ("--account", place(self.cloud).1),
            ("--region", region),
            ("--zone", zone),
            ("--instance", self.id),
            ("--image", IMAGE),
            ("--pending", &rfc3339::format(self.launched)),
            ("--listen", &self.listen.to_string()),
        ] {
            command.arg(flag).arg(value);
        }
        self.starts += 1;
        let name = match self.starts {
            1 => format!("metadata-{}", self.name),
            again => format!("metadata-{}-{again}", self.name),
        };
        let log = net.dir.join("logs").join(format!("{name}.log"));
        // Its first line has the address.
        fs::write(&log, "").map_err(TestnetError::io("write", &log))?;
        let mut process = Process::spawn(&name, command, &log)?;
        let url = wait::until(&format!("the address of {name}"), TIMEOUT, || {
            process.expect_running()?;
            let said = fs::read_to_string(&log).unwrap_or_default();
            let first: Value = said.lines().next().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default();
            Ok(first["url"].as_str().map(str::to_owned).ok_or(said))
        })?;
        Ok((process, url))
    }
}
