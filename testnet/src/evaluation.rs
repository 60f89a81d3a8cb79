//! The mesh of `keymesh-testnet up`: a tenant with something to see and to decide, and a web console.
//!
//! The first start builds the mesh and ends its processes. Every start then continues from the files, so the first evening
//! and the next day take the same path.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use keymesh_advisor::planner::{Answers, Plan};
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::printable::shell_word;
use keymesh_wire::text;
use serde::{Deserialize, Serialize};

use crate::binaries::Binaries;
use crate::error::{TestnetError, promised};
use crate::instance::{AwsMachine, Instance};
use crate::planned;
use crate::process::Process;
use crate::ready_mesh::{ReadyMesh, WEB};
use crate::testnet::{Node, TIMEOUT, Testnet};
use crate::topology::{self, Addresses, Place, THREE_CLOUDS};

/// The file that describes a complete mesh in its directory.
const FILE: &str = "evaluation.json";
const FILE_BYTES: usize = 1 << 20;
const LEASE: Duration = Duration::from_secs(60);

/// A machine that waits for an approval.
const DB: AwsMachine = AwsMachine { name: "db", id: "i-0bbbbbbbbbbbbbbb2", zone: "eu-west-1a" };
/// A machine that was refused the same key, because it is in another zone.
const BATCH: AwsMachine = AwsMachine { name: "batch", id: "i-0ccccccccccccccc3", zone: "eu-west-1b" };
const MACHINES: [AwsMachine; 3] = [WEB, DB, BATCH];

const DISK_KEY: &str = "payments/disks/web";
const GUARDED_KEY: &str = "ledger/archive/main";
const GUARDED_POLICY: &str = "\
permit (principal, action == Action::\"release\", resource)
when { context.zone == \"aws/eu-west-1a\" && context.approvals >= 1 };
";

/// A running evaluation mesh. Dropping it ends all processes and keeps the files.
#[derive(Debug)]
pub struct Evaluation {
    /// True if an earlier run built the mesh.
    pub is_continued: bool,
    /// The machines' metadata services, and the agent that waits.
    machines: Vec<Process>,
    pub net: Testnet,
    /// Keeps a second run out of the directory.
    _lock: File,
}

/// The facts about a mesh that a later run needs.
#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    mesh: MeshId,
    nodes: Vec<SavedNode>,
    /// The answers of its plan, if it has one.
    answers: Option<Answers>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedNode {
    name: String,
    zone: String,
    node: NodeId,
    addresses: Addresses,
}

impl Evaluation {
    /// Starts the mesh in `dir`, and builds it first if the directory is new or empty. Without a plan, a new mesh has five
    /// nodes in three clouds.
    pub fn start(binaries: Binaries, plan: Option<&Plan>, dir: Option<&Path>) -> Result<Self, TestnetError> {
        let earlier = dir.filter(|dir| dir.join(FILE).exists());
        let dir = match earlier {
            Some(dir) => dir.canonicalize().map_err(TestnetError::io("find", dir))?,
            None => build(binaries.clone(), plan, dir)?,
        };
        let (saved, lock) = Saved::open(&dir)?;
        if plan.is_some_and(|plan| saved.answers.as_ref() != Some(&plan.answers)) {
            let other = format!("{} has a mesh of another plan; omit --plan, or use another directory", dir.display());
            return Err(TestnetError::Unexpected(other));
        }
        let node = |saved: &SavedNode| {
            let mut node = Node::new(Place::named(&saved.name, &saved.zone), saved.addresses, &dir);
            node.id = Some(saved.node);
            node
        };
        let mut net = Testnet::of(binaries, dir.clone(), saved.nodes.iter().map(node).collect());
        net.mesh = Some(saved.mesh);
        net.start(&net.all())?;
        let machines = MACHINES.iter().map(|machine| machine.resume(&net)).collect::<Result<_, _>>()?;
        let mut mesh = Self { is_continued: earlier.is_some(), machines, net, _lock: lock };
        mesh.wait_serving()?;
        mesh.ask_for_approval()?;
        Ok(mesh)
    }

    /// Waits until the nodes release keys. The user of an earlier run may have changed the mesh so that they never do.
    fn wait_serving(&self) -> Result<(), TestnetError> {
        let (net, within) = (&self.net, if self.is_continued { Duration::from_secs(20) } else { TIMEOUT });
        let all = net.all();
        let waited = net.wait_connected(&all, within).and_then(|_| net.wait_equal_where_held(&all, within));
        if self.is_continued { Ok(()) } else { waited.map(drop) }
    }

    /// Lets a machine ask for the guarded key in the background, until it is approved or an hour is over.
    fn ask_for_approval(&mut self) -> Result<(), TestnetError> {
        let net = &self.net;
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$@\" 3> /dev/null", "sh"]).arg(&net.binaries.agent).arg("--config");
        command.arg(DB.config(net)).args(["--wait=1h", "key", "get", GUARDED_KEY, "--out-fd=3"]);
        self.machines.push(Process::spawn("agent-db", command, &net.dir.join("logs/agent-db.log"))?);
        if self.is_continued {
            return Ok(());
        }
        let waited = net.wait("the request for an approval", TIMEOUT, || {
            let listed = net.cli().json(["approval", "list"])?.value.to_string();
            Ok(if listed.contains(DB.id) { Ok(()) } else { Err(listed) })
        });
        waited.map(drop)
    }

    /// Explains how to use the mesh from another terminal, and ends with a link to the web console.
    pub fn instructions(&self) -> String {
        let net = &self.net;
        let word = |path: &Path| shell_word(&path.to_string_lossy());
        let (dir, programs) = (word(&net.dir), word(net.binaries.keymesh.parent().unwrap_or(&net.dir)));
        let state = match self.is_continued {
            true => "continues where it ended",
            false => "runs the tenant acme. One of its three machines was refused a key, and one waits for you",
        };
        let last = &net.nodes[net.nodes.len() - 1];
        let (nodes, node, pid) = (net.nodes.len(), last.place.name, last.pid().unwrap_or_default());
        let (web, db, batch) = (WEB.id, DB.id, BATCH.id);
        let console = match net.text_as("admin", &["console", "login"]) {
            Ok(link) => link,
            Err(error) => error.to_string(),
        };
        let tools = crate::packages::user_tools().map(|tools| tools.join("bin").display().to_string());
        let tools = tools.map(|tools| format!(":{}", shell_word(&tools))).unwrap_or_default();
        format!(
            "A mesh of {nodes} nodes {state}.
In another terminal:

  export PATH={programs}:\"$PATH\"{tools} KEYMESH_CONTEXT={dir}/context.toml; cd {dir}
  keymesh status

Decide what waits, and see why a machine got no key:
  keymesh inbox
  keymesh approve {db}
  keymesh why {batch}

Create a key; encrypt a volume, as the machine {web}:
  keymesh key create payments/vault/reports
  keymesh-agent --config instances/web/agent.toml volume format --file web.img --size 32M --key {DISK_KEY}

Add a machine with a key of its own, and encrypt its disk:
  keymesh machine add mail
  keymesh-agent --config mail.toml join mail.join --disk mail.img --without-tpm

Stop the node {node}, see that the volume still opens, and start the node again until ctrl-c:
  kill {pid}
  keymesh-agent --config instances/web/agent.toml volume unlock --file web.img --test
  keymesh run --config {node}/node.toml

See who got which key, and revoke that machine:
  keymesh who
  keymesh revoke {web} --reason \"end of the evaluation\"

The web console; `keymesh console login` prints another link:
{console}

The nodes run until you press ctrl-c here. To continue later: keymesh-testnet up --dir {dir}"
        )
    }
}

impl Saved {
    /// Reads the file in `dir`, and locks it.
    fn open(dir: &Path) -> Result<(Self, File), TestnetError> {
        let path = dir.join(FILE);
        let wrong = TestnetError::Unexpected;
        let lock = File::open(&path).map_err(TestnetError::io("open", &path))?;
        lock.try_lock()
            .map_err(|_| wrong(format!("the mesh in {} runs already; end that run first", dir.display())))?;
        let text = text::read(&path, FILE_BYTES).map_err(|error| wrong(error.to_string()))?;
        let saved = serde_json::from_str::<Self>(&text).map_err(|error| error.to_string());
        let saved = saved.and_then(|saved| if saved.nodes.is_empty() { Err("no nodes".into()) } else { Ok(saved) });
        Ok((saved.map_err(|why| wrong(format!("{} is damaged: {why}; use another directory", path.display())))?, lock))
    }
}

/// Builds the mesh and ends its processes. Returns its directory.
fn build(binaries: Binaries, plan: Option<&Plan>, dir: Option<&Path>) -> Result<PathBuf, TestnetError> {
    let mut net = Testnet::new(binaries, &plan.map_or_else(|| THREE_CLOUDS.to_vec(), planned::places), dir)?;
    let [console] = topology::local_addresses()?;
    net.nodes[0].sections = format!("\n[console]\nlisten = \"{console}\"\n");
    let mut mesh = match plan {
        Some(plan) => ReadyMesh::planned(net, plan, LEASE)?,
        None => ReadyMesh::set_up(net, LEASE)?,
    };
    mesh.set_defaults()?;
    add_rules(&mesh)?;
    add_machines(&mesh)?;
    add_proposal(&mesh)?;
    let net = &mut mesh.net;
    net.wait_equal(&net.all(), TIMEOUT)?;
    net.stop(&net.all(), TIMEOUT);
    net.keep_folder();
    let node = |node: &Node| {
        let (name, zone) = (node.place.name.to_owned(), node.place.zone.to_owned());
        Some(SavedNode { name, zone, node: node.id?, addresses: node.addresses })
    };
    let (nodes, answers) = (net.nodes.iter().filter_map(node).collect(), plan.map(|plan| plan.answers.clone()));
    let saved = Saved { mesh: net.mesh.expect("the mesh is founded"), nodes, answers };
    let path = net.dir.join(FILE);
    fs::write(&path, serde_json::to_string_pretty(&saved).expect("JSON")).map_err(TestnetError::io("write", &path))?;
    Ok(net.dir.clone())
}

/// Adds a key that needs the admin's approval, and what new machines without a cloud need.
fn add_rules(ReadyMesh { net, tenant, .. }: &ReadyMesh) -> Result<(), TestnetError> {
    let file = net.dir.join("ledger.cedar");
    fs::write(&file, GUARDED_POLICY).map_err(TestnetError::io("write", &file))?;
    let approver = format!("admin={}", net.key_of("admin").display());
    let lines: [&[&str]; 7] = [
        &["keyring", "create", "keys"],
        &["namespace", "create", "ledger"],
        &["keyring", "create", "ledger/archive"],
        &["key", "create", GUARDED_KEY],
        &["policy", "set", "ledger", "--file", &file.to_string_lossy()],
        &["role", "grant", &approver, "approver"],
        &["evidence", "trust", "--join-tokens"],
    ];
    lines.into_iter().try_for_each(|line| net.run_as_admin(tenant, line).map(drop))
}

/// Enrols two more machines. All three get a key, and one is refused another.
fn add_machines(ReadyMesh { net, tenant, instance, .. }: &ReadyMesh) -> Result<(), TestnetError> {
    let all = net.all();
    let [db, batch] = [DB, BATCH].map(|machine| Instance::launch(net, machine.launch(&tenant.id, &all)));
    let (db, batch) = (db?, batch?);
    db.enrol()?;
    batch.enrol()?;
    net.wait_equal(&all, TIMEOUT)?;
    for (machine, key) in [(instance, DISK_KEY), (&db, "payments/vault/web"), (&batch, DISK_KEY)] {
        // This configuration lets the agent name keys by their paths.
        fs::remove_file(&machine.config).map_err(TestnetError::io("remove", &machine.config))?;
        let metadata = machine.metadata_address().expect("its metadata service runs").to_string();
        let line = ["agent", "config", "--out", &machine.config.to_string_lossy(), "--metadata", &metadata];
        let keys = ["--key", DISK_KEY, "--key", "payments/vault/web", "--key", GUARDED_KEY];
        net.run_as_admin(tenant, &[line, keys].concat())?;
        machine.get(net, &all, key, if key == DISK_KEY { "leased" } else { "quorum" }, 60)?.done()?;
    }
    promised!(!batch.get(net, &all, GUARDED_KEY, "quorum", 60)?.succeeded(), "the policy did not refuse a machine");
    Ok(())
}

/// Adds a second admin, who proposes a third one.
fn add_proposal(ReadyMesh { net, .. }: &ReadyMesh) -> Result<(), TestnetError> {
    for (signer, new) in [("admin", "admin-2"), ("admin-2", "admin-3")] {
        let person = format!("{new}={}", net.new_person(new)?);
        net.cli_as(signer).json(["admin", "add", &person])?;
    }
    Ok(())
}
