//! Keys in the memory of running nodes, agents and gateways (I10), searched as their owner would. Needs root.
//!
//! Swap and core dumps can contain only pages that are not locked, or not excluded from dumps. The search covers all of
//! these, so what it does not find cannot get there.

use std::fs;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use data_encoding::{BASE64_NOPAD, HEXLOWER, HEXUPPER};
use keymesh_client::system::random_bytes;

use super::ScenarioSteps;
use super::scenario_mesh::ScenarioMesh;
use crate::clients::ClientSite;
use crate::error::{TestnetError, promised};
use crate::guest::image::text;
use crate::report::{Observed, Step};
use crate::search::{self, Needle};
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

/// The capacity of a pipe.
const PIPE: usize = 65_536;

/// Time for the gateway to close a connection.
const CLOSING: Duration = Duration::from_secs(20);

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct KeysInMemory {
    mesh: ScenarioMesh,
    /// The ids and classes of the keys that the test has planted.
    keys: Vec<(String, &'static str)>,
    /// All secrets so far, in all forms.
    needles: Vec<Needle>,
}

impl ScenarioSteps for KeysInMemory {
    const NAME: &'static str = "keys-in-memory";
    const ABOUT: &'static str =
        "after a release, no key is in ordinary memory of nodes, agents and gateways; needs root";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[PLANTED, AGENT, GATEWAY, NODES, FILES];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), keys: Vec::new(), needles: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

/// Returns the forms in which a key, or half of it, might be left behind.
pub(super) fn forms(name: &str, key: &[u8]) -> Vec<Needle> {
    let (first, second) = key.split_at(key.len() / 2);
    let more = [
        ("first half", first.to_vec()),
        ("second half", second.to_vec()),
        ("hex in capitals", HEXUPPER.encode(key).into_bytes()),
        ("base64", BASE64_NOPAD.encode(key).into_bytes()),
    ];
    Needle::forms(name, key)
        .into_iter()
        .chain(more.map(|(form, bytes)| Needle::new(format!("{name}, {form}"), bytes)))
        .collect()
}

/// Creates a key with random bytes at this path. Returns its id and the forms of its bytes.
pub(super) fn plant(mesh: &ScenarioMesh, path: &str) -> Result<(String, Vec<Needle>), TestnetError> {
    let (key, file) = (random_bytes::<32>(), mesh.net.dir.join("planted.hex"));
    fs::write(&file, HEXLOWER.encode(&key)).map_err(TestnetError::io("write", &file))?;
    let id = mesh.run_as_admin(&["key", "import", path, "--from", text(&file), "--encoding", "hex"])?.text("/key")?;
    fs::remove_file(&file).map_err(TestnetError::io("remove", &file))?;
    Ok((id, forms(path, &key)))
}

impl KeysInMemory {
    /// Waits until a process is blocked on a pipe.
    fn wait_blocked(&self, pid: u32) -> Result<(), TestnetError> {
        let is_blocked = || about(pid, "wchan").map(|place| if place.contains("pipe") { Ok(()) } else { Err(place) });
        self.mesh.net.wait("a process that waits for its pipe", TIMEOUT, is_blocked).map(drop)
    }
}

/// Fails if a secret is outside of a process's pages for secrets, or if the process can write a core dump.
fn expect_clean(name: &str, pid: u32, secrets: &[Needle], report: &mut Observed) -> Result<(), TestnetError> {
    let mut needles = secrets.to_vec();
    needles.push(Needle::new("the name of the program", *b"keymesh"));
    let mut seen = search::memory_not_for_secrets(pid, &needles)?;
    promised!(seen.found.pop() > Some(0), "the search sees nothing in {name}");
    let found: Vec<_> =
        needles.iter().map(|needle| &needle.name).zip(seen.found).filter(|(_, times)| *times > 0).collect();
    promised!(found.is_empty(), "the memory of {name} contains {found:?}");
    let limits = about(pid, "limits")?;
    let dumps = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap_or_default();
    promised!(dumps.split_whitespace().take(2).eq(["0", "0"]), "{name} may write core dumps: {dumps}");
    let hibernation = match about(pid, "maps")?.contains("/secretmem") {
        true => "the kernel refuses to hibernate",
        false => "this kernel lacks memfd_secret, so hibernation would save its pages for secrets",
    };
    report.say(format!("{name}: no key in {} MiB that could be swapped or dumped; {hibernation}", seen.bytes >> 20));
    Ok(())
}

/// Reads a file in which the kernel describes a process.
fn about(pid: u32, name: &str) -> Result<String, TestnetError> {
    let path = format!("/proc/{pid}/{name}");
    fs::read_to_string(&path).map_err(TestnetError::io("read", &path))
}

/// Returns a pipe that contains these bytes.
fn pipe_with(bytes: &[u8]) -> Result<(io::PipeReader, io::PipeWriter), TestnetError> {
    let filled = io::pipe().and_then(|(reader, mut writer)| writer.write_all(bytes).map(|()| (reader, writer)));
    filled.map_err(TestnetError::io("fill", "a pipe"))
}

const PLANTED: Step<KeysInMemory> = Step {
    name: "planted",
    title: "The test imports keys that it knows, and finds each form of them in a program that keeps its input",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        net.create_root(tenant, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(tenant)?;
        for (class, lease) in [("leased", Some(600)), ("quorum", None)] {
            scenario.mesh.keyring(class, lease)?;
            let (id, forms) = plant(&scenario.mesh, &format!("payments/{class}/planted"))?;
            scenario.keys.push((id, class));
            scenario.needles.extend(forms);
        }
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        let (reader, writer) =
            pipe_with(&scenario.needles.iter().flat_map(|needle| needle.bytes.clone()).collect::<Vec<_>>())?;
        let sort = Command::new("sort").stdin(reader).stdout(Stdio::null()).spawn();
        let mut sort = sort.map_err(TestnetError::io("start", "sort"))?;
        scenario.wait_blocked(sort.id())?;
        let seen = search::memory_not_for_secrets(sort.id(), &scenario.needles)?;
        drop(writer);
        sort.wait().map_err(TestnetError::io("wait for", "sort"))?;
        promised!(seen.found.iter().all(|times| *times > 0), "the search misses planted keys: {:?}", seen.found);
        report.say(format!("all {} forms were found", seen.found.len()));
        Ok(())
    },
};

const AGENT: Step<KeysInMemory> = Step {
    name: "agent",
    title: "An agent that is about to pass on a key has it only in its pages for secrets",
    run: |scenario, report| {
        let program = &scenario.mesh.net.binaries.agent;
        for (key, class) in &scenario.keys {
            let (reader, writer) = pipe_with(&[0; PIPE])?;
            let mut command = Command::new(program);
            command.arg("--config").arg(&scenario.mesh.instance()?.config).stdout(writer).stderr(Stdio::null());
            command.args(["--wait=60", "key", "get", key, "--class", class, "--out-fd", "1"]);
            let mut agent = command.spawn().map_err(TestnetError::io("start", program))?;
            scenario.wait_blocked(agent.id())?;
            expect_clean(&format!("the agent with a {class} key"), agent.id(), &scenario.needles, report)?;
            drop(reader);
            agent.wait().map_err(TestnetError::io("wait for", program))?;
        }
        Ok(())
    },
};

const GATEWAY: Step<KeysInMemory> = Step {
    name: "gateway",
    title: "A gateway keeps no key or secret after it has answered its clients",
    run: |scenario, report| {
        let site = ClientSite::start(&scenario.mesh.net, scenario.mesh.tenant()?)?;
        site.wait_answering(&scenario.mesh.net)?;
        let (kmip, vault) = (site.settings.kmip_client()?, site.settings.vault_client()?);
        let password = HEXLOWER.encode(&random_bytes::<16>());
        vault.write("planted", &password)?;
        promised!(vault.read("planted")?.1 == password, "the gateway returned another secret");
        let key = kmip.get(&kmip.create()?)?;
        scenario
            .needles
            .extend(forms("a key of KMIP", &key).into_iter().chain(forms("a secret of Vault", password.as_bytes())));
        let pid = site.gateways[0].pid().ok_or_else(|| TestnetError::Unexpected("the gateway does not run".into()))?;
        // It may still be closing the last connection.
        let is_clean =
            || Ok(expect_clean("the gateway", pid, &scenario.needles, report).map_err(|error| error.to_string()));
        scenario.mesh.net.wait("a gateway without keys", CLOSING, is_clean).map(drop)
    },
};

const NODES: Step<KeysInMemory> = Step {
    name: "nodes",
    title: "No node keeps a key after it has released it or contributed to it",
    run: |scenario, report| {
        for (number, node) in scenario.mesh.net.nodes.iter().enumerate() {
            for (key, class) in &scenario.keys {
                scenario.mesh.released(&[number], key, class)?;
            }
            let pid = node.pid().ok_or_else(|| TestnetError::Unexpected("a node does not run".into()))?;
            expect_clean(node.place.name, pid, &scenario.needles, report)?;
        }
        Ok(())
    },
};

const FILES: Step<KeysInMemory> = Step {
    name: "files",
    title: "No key is in any log, or in the files of nodes and the agent",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let mut folders = vec![net.dir.join("logs"), scenario.mesh.instance()?.dir.clone()];
        folders.extend(net.nodes.iter().map(|node| node.dir.clone()));
        let mut searched = 0;
        for folder in folders {
            let (sightings, bytes) = search::files(&folder, &scenario.needles)?;
            promised!(sightings.is_empty() && bytes > 0, "{} has {bytes} bytes with {sightings:?}", folder.display());
            searched += bytes;
        }
        report.say(format!("{} KiB searched", searched >> 10));
        Ok(())
    },
};
