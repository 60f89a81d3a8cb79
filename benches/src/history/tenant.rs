//! Builds a tenant with a long history on three nodes.
//!
//! Machines, policies and proposals go through the nodes. The audit records are copies of a real one, which are appended while the
//! nodes are stopped. Other nodes get no copies of them.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use keymesh_client::client::{Client, Trust};
use keymesh_client::system::wall;
use keymesh_server::disk::audit_log::{AuditLog, Options, Records, log_id};
use keymesh_server::keyfile::{self, KeyKind};
use keymesh_testnet::metadata::{SIGNER_FILE, Signer};
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::topology::local_addresses;
use keymesh_wire::audit::{AuditKind, AuditRecord};
use keymesh_wire::codec;
use keymesh_wire::ids::{KeyId, KeyringId, NodeId, PrincipalId, RequestId};
use keymesh_wire::time::WallTime;
use serde_json::Value;

use crate::error::BenchError;
use crate::live::{ACCOUNT, enrol};

/// Number of machines for each keyring, which has a policy and a key.
const PER_KEYRING: usize = 20;
/// Number of machines for each proposal.
const PER_PROPOSAL: usize = 100;
/// Number of proposals of one pipeline.
const PER_PROPOSER: usize = 10;
/// Number of requests of each machine. Each node has a record of each.
const REQUESTS: usize = 200;
/// The time over which the requests are spread: 80 days.
const PERIOD_MS: u64 = 80 * 86_400_000;
/// Number of machines that enrol at the same time.
const CONCURRENT: usize = 8;
pub(super) const TIMEOUT: Duration = Duration::from_secs(1800);

/// Returns the full id of a machine.
pub(super) fn machine(number: usize) -> String {
    format!("aws:{ACCOUNT}:{}", cloud_id(number))
}

fn cloud_id(number: usize) -> String {
    format!("i-{:017x}", number + 1)
}

/// Returns the path of a keyring's key.
pub(super) fn key(keyring: usize) -> String {
    format!("team/ring-{keyring}/data")
}

/// Gives a tenant this many machines with their history, and its first node a console. Leaves the nodes stopped. Returns the ids of
/// the proposals.
pub(super) fn grow(mesh: &ReadyMesh, machines: usize) -> Result<Vec<String>, BenchError> {
    let net = &mesh.net;
    let keys = add_keyrings(mesh, machines.div_ceil(PER_KEYRING))?;
    // Each proposer reads the whole document, which is still small now.
    let proposals = (0..machines / PER_PROPOSAL).map(|number| propose(mesh, number)).collect::<Result<_, _>>()?;
    let agents = enrol_all(mesh, machines)?;
    mesh.instance.get(net, &net.all(), &mesh.quorum.to_string(), "quorum", 60)?.done()?;
    net.wait_equal(&net.all(), TIMEOUT)?;
    let ids = net.all().into_iter().map(|node| Ok(net.status(node)?.node)).collect::<Result<Vec<_>, BenchError>>()?;
    net.stop(&net.all(), TIMEOUT);
    add_records(mesh, &ids, &agents, &keys)?;
    let ([console], config) = (local_addresses()?, net.nodes[0].dir.join("node.toml"));
    write(&config, &format!("{}\n[console]\nlisten = \"{console}\"\n", read(&config)?))?;
    Ok(proposals)
}

fn permit(machines: impl Iterator<Item = usize>) -> String {
    let machines = Vec::from_iter(machines.map(machine));
    format!(
        "permit (principal, action == Action::\"release\", resource) when {{ {machines:?}.contains(context.instance) }};"
    )
}

fn add_keyrings(mesh: &ReadyMesh, count: usize) -> Result<Vec<(KeyringId, KeyId)>, BenchError> {
    let (cli, path) = (mesh.net.cli().within(TIMEOUT), mesh.net.dir.join("tenant.toml"));
    let mut file = mesh.net.text_as("admin", &["export"])?;
    for number in 0..count {
        let (name, policy) = (format!("team/ring-{number}"), permit(number * PER_KEYRING..(number + 1) * PER_KEYRING));
        // Writing to a String cannot fail.
        let _ = write!(file, "\n[keyrings.{name:?}]\nclass = \"quorum\"\n[policies.{name:?}]\ntext = '{policy}'\n");
    }
    write(&path, &file)?;
    cli.json(["apply", "--yes", &path.to_string_lossy()])?;
    let create = |number| {
        let created = cli.json(["key", "create", &key(number)])?;
        let ids = created.text("/keyring")?.parse().ok().zip(created.text("/key")?.parse().ok());
        ids.ok_or(BenchError::Unexpected("a new key has no valid id"))
    };
    (0..count).map(create).collect()
}

/// Returns the agents, in the order of their machines.
fn enrol_all(mesh: &ReadyMesh, machines: usize) -> Result<Vec<PrincipalId>, BenchError> {
    let net = &mesh.net;
    let (signer, deploy) =
        (Signer::load(&net.dir.join(SIGNER_FILE))?, keyfile::load(&net.key_of("deploy"), KeyKind::Person)?);
    let tenant = mesh.tenant.id.parse().map_err(|_| BenchError::Unexpected("the tenant has no valid id"))?;
    let trust = Trust::Members(net.members()?);
    let one = |number: &usize| -> Result<PrincipalId, BenchError> {
        let client = Client::connect(net.nodes[number % net.nodes.len()].door(), &trust, TIMEOUT)?;
        Ok(enrol(client, (&signer, &deploy), tenant, &cloud_id(*number))?.principal())
    };
    let numbers = Vec::from_iter(0..machines);
    thread::scope(|scope| {
        let shares = numbers.chunks(machines.div_ceil(CONCURRENT));
        let threads = Vec::from_iter(shares.map(|share| scope.spawn(|| share.iter().map(&one).collect())));
        let agents = threads.into_iter().map(|thread| thread.join().unwrap_or(Err(BenchError::Thread)));
        Ok(agents.collect::<Result<Vec<Vec<_>>, _>>()?.concat())
    })
}

/// Lets a pipeline propose another policy for a keyring.
fn propose(mesh: &ReadyMesh, number: usize) -> Result<String, BenchError> {
    let (net, name) = (&mesh.net, format!("pipeline-{}", number / PER_PROPOSER));
    if number.is_multiple_of(PER_PROPOSER) {
        net.cli().json(["role", "grant", &format!("{name}={}", net.new_person(&name)?), "proposer", "auditor"])?;
    }
    let path = net.dir.join("proposed.cedar");
    write(&path, &permit(number * PER_KEYRING..=(number + 1) * PER_KEYRING))?;
    let line = ["policy", "set", &format!("team/ring-{number}"), "--yes", "--file", &path.to_string_lossy()];
    let proposed = net.cli_as(&name).json(line)?;
    Ok(proposed.text("/change").or_else(|_| proposed.text("/statements/0/statement"))?)
}

fn add_records(
    mesh: &ReadyMesh,
    nodes: &[NodeId],
    agents: &[PrincipalId],
    keys: &[(KeyringId, KeyId)],
) -> Result<(), BenchError> {
    let id = mesh.net.mesh.ok_or(BenchError::Unexpected("the mesh has no id"))?;
    let logs = Vec::from_iter(mesh.net.nodes.iter().zip(nodes).map(|(node, of)| (node.data().join("audit"), *of)));
    let records =
        logs.iter().filter_map(|(dir, node)| Records::open(dir, log_id(&id, node), None).ok()).flatten().flatten();
    let mut decoded =
        records.filter_map(|stored| codec::decode::<AuditRecord>(&stored.payload, AuditRecord::LIMIT).ok());
    let model = decoded.find(|record| record.kind == AuditKind::QuorumPartial && record.key == Some(mesh.quorum));
    let model = model.ok_or(BenchError::Unexpected("no node has recorded the release"))?;
    let (total, start) = (agents.len() * REQUESTS, wall().0 - PERIOD_MS);
    let runtime =
        tokio::runtime::Builder::new_current_thread().build().map_err(BenchError::io("start", "a runtime"))?;
    for (dir, node) in logs {
        let log = AuditLog::open(&dir, &Options::new(log_id(&id, &node)))?;
        let mut last = None;
        for (index, (number, agent)) in agents.iter().enumerate().cycle().take(total).enumerate() {
            let (keyring, key) = keys[number / PER_KEYRING];
            let record = AuditRecord {
                time: WallTime(start + PERIOD_MS * index as u64 / total as u64),
                node,
                request: RequestId::from_bytes((index as u128).to_be_bytes()),
                asker: Some(*agent),
                instance: Some(machine(number)),
                keyring: Some(keyring),
                key: Some(key),
                ..model.clone()
            };
            last = Some(runtime.block_on(log.begin(codec::encode(&record)))?);
        }
        last.map(|pending| pending.wait()).transpose()?;
        let path = dir.join("copied.json");
        let mut note: Value =
            serde_json::from_str(&read(&path)?).map_err(|error| BenchError::Form(error.to_string()))?;
        note["taken"] = log.head().seq.into();
        write(&path, &note.to_string())?;
    }
    Ok(())
}

pub(super) fn read(path: &Path) -> Result<String, BenchError> {
    fs::read_to_string(path).map_err(BenchError::io("read", path))
}

fn write(path: &Path, text: &str) -> Result<(), BenchError> {
    fs::write(path, text).map_err(BenchError::io("write", path))
}
