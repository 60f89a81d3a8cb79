//! A node's audit log is lost with its disk, but its records are still available as copies on the tenant's other nodes.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use keymesh_wire::ids::TenantId;
use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet, parsed};
use crate::topology::{Place, THREE_NODES_AND_ONE};

/// The node whose disk is lost.
const LOST: &str = "n2";
/// The nodes on which the tenant is placed.
const PLACED: [&str; 3] = ["n1", "n2", "n3"];
/// A node of the mesh on which the tenant is not placed.
const STRANGER: &str = "n4";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct LostAudit {
    mesh: ScenarioMesh,
    key: String,
    /// The sequence numbers of the releases in the log that is lost.
    releases: Vec<u64>,
}

impl ScenarioSteps for LostAudit {
    const NAME: &'static str = "lost-audit";
    const ABOUT: &'static str =
        "a node is killed and loses its disk; its audit records are shown from copies on other nodes";
    const PLACES: &'static [Place] = &THREE_NODES_AND_ONE;
    const STEPS: &'static [Step<Self>] = &[MESH, COPIED, SILENT, DESTROYED, BACK];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new(), releases: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl LostAudit {
    /// Waits until the tenant's nodes have the same data.
    fn wait_equal(&self) -> Result<Duration, TestnetError> {
        self.mesh.net.wait_equal(&PLACED.map(|name| self.mesh.net.at(name)), EQUAL)
    }

    fn lost(&self) -> usize {
        self.mesh.net.at(LOST)
    }

    /// Returns the releases that `keymesh audit` shows for the node. Each has its sequence number and, if only copies
    /// are left, the nodes that have one.
    fn shown(&self) -> Result<Vec<(u64, Vec<String>)>, TestnetError> {
        let shown = self.mesh.run_as_admin(&["audit", "--kind", "release"])?;
        let of_node = shown.list("/records")?.iter().filter(|record| record["node_name"] == LOST);
        let keepers = |record: &Value| -> Vec<String> {
            let names = record["copied_on"].as_array().into_iter().flatten();
            names.filter_map(|name| name.as_str().map(str::to_owned)).collect()
        };
        Ok(of_node.map(|record| (record["sequence"].as_u64().unwrap_or_default(), keepers(record))).collect())
    }

    /// Waits until `keymesh audit` shows exactly these releases of the node: some from copies, others from its own log.
    /// Returns them.
    fn wait_shown(&self, copies: &[u64], own: &[u64]) -> Result<Vec<(u64, Vec<String>)>, TestnetError> {
        let mut shown = Vec::new();
        self.mesh.net.wait("the node's releases", TIMEOUT, || {
            shown = self.shown()?;
            let numbers = |are_copies: bool| -> Vec<u64> {
                let kind = shown.iter().filter(|(_, keepers)| keepers.is_empty() != are_copies);
                kind.map(|(sequence, _)| *sequence).collect()
            };
            let is_expected = numbers(true) == copies && numbers(false) == own;
            let what = || format!("copies of {copies:?} and the records {own:?} should be shown, not {shown:?}");
            Ok(if is_expected { Ok(()) } else { Err(what()) })
        })?;
        Ok(shown)
    }

    /// Releases a key on the node and saves the sequence numbers of all releases in its log. On a busy machine, a
    /// request can be repeated and have several records.
    fn release(&mut self, times: usize) -> Result<(), TestnetError> {
        let mut new = Vec::new();
        for _ in 0..times {
            let got = self.mesh.released(&[self.lost()], &self.key, "leased")?;
            new.push(got["audit"][0]["sequence"].as_u64().unwrap_or_default());
        }
        let mut releases = Vec::new();
        self.mesh.net.wait("the new releases", TIMEOUT, || {
            let own = self.shown()?.into_iter().filter(|(_, keepers)| keepers.is_empty());
            releases = own.map(|(sequence, _)| sequence).collect();
            let is_complete = new.iter().all(|sequence| releases.contains(sequence));
            Ok(if is_complete { Ok(()) } else { Err(format!("{new:?} should be among {releases:?}")) })
        })?;
        self.releases = releases;
        Ok(())
    }
}

/// Waits until every record of a node has a copy, according to its metrics. Returns how long it took, and the number of
/// records.
///
/// # Errors
/// [`TestnetError::Waited`] with the numbers.
pub(crate) fn wait_copied(net: &Testnet, node: usize) -> Result<(Duration, u64), TestnetError> {
    let mut records = 0;
    let took = net.wait("copies of all audit records", TIMEOUT, || {
        let metrics = net.nodes[node].client()?.get_text("/metrics")?;
        let value = |name: &str| -> u64 {
            let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse().ok()).unwrap_or_default()
        };
        records = value("keymesh_audit_sequence");
        let copied = value("keymesh_audit_copied_total");
        Ok(if records > 0 && copied >= records { Ok(()) } else { Err(format!("{copied} of {records}")) })
    })?;
    Ok((took, records))
}

const MESH: Step<LostAudit> = Step {
    name: "mesh",
    title: "Four nodes, a tenant on three of them, and an instance that gets its key from n2",
    run: |scenario, report| {
        let zones: Vec<&str> = THREE_NODES_AND_ONE[..3].iter().map(|place| place.zone).collect();
        scenario.mesh.begin_in(&["founder"], "acme", &["ann"], &zones)?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &PLACED, 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        (_, scenario.key) = scenario.mesh.keyring("disks", Some(60))?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        scenario.release(5)?;
        report.say(format!("{LOST} released keys: records {:?}", scenario.releases));
        Ok(())
    },
};

const COPIED: Step<LostAudit> = Step {
    name: "copied",
    title: "Within seconds, each of its records has a copy, but never on the node without the tenant",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let (took, records) = wait_copied(net, scenario.lost())?;
        report.say(format!("{records} records of {LOST} have copies, {} ms after the last release", took.as_millis()));
        let tenant: TenantId = parsed(&scenario.mesh.tenant()?.id)?;
        let holds = |name: &str| contains(&net.nodes[net.at(name)].data().join("copies"), tenant.as_bytes());
        let keepers: Vec<&str> = PLACED.into_iter().filter(|name| holds(name).unwrap_or_default()).collect();
        promised!(!keepers.is_empty(), "no node has copies of the tenant's records");
        promised!(!holds(STRANGER)?, "{STRANGER} has records of a tenant that is not placed on it");
        report.say(format!("copies of the tenant's records are on {}, but not on {STRANGER}", keepers.join(", ")));
        Ok(())
    },
};

const SILENT: Step<LostAudit> = Step {
    name: "silent",
    title: "While the node is down, the copies of its records are shown; once it answers, each record is shown once",
    run: |scenario, report| {
        scenario.mesh.net.kill(&[scenario.lost()]);
        let shown = scenario.wait_shown(&scenario.releases, &[])?;
        scenario.mesh.net.start(&[scenario.lost()])?;
        scenario.wait_equal()?;
        scenario.wait_shown(&[], &scenario.releases)?;
        report.say(format!("{} releases are shown from copies, then from the node's own log", shown.len()));
        Ok(())
    },
};

const DESTROYED: Step<LostAudit> = Step {
    name: "destroyed",
    title: "The node is killed and its disk is lost: its records are still shown",
    run: |scenario, report| {
        scenario.release(2)?;
        let net = &scenario.mesh.net;
        wait_copied_until(net, scenario.lost(), scenario.releases.last().copied().unwrap_or_default())?;
        net.kill(&[scenario.lost()]);
        let data = net.nodes[scenario.lost()].data();
        fs::remove_dir_all(&data).map_err(TestnetError::io("remove", &data))?;
        let shown = scenario.wait_shown(&scenario.releases, &[])?;
        let words = scenario.mesh.text_as_admin(&["audit", "--kind", "release"])?;
        promised!(words.contains(&format!("{LOST} (copy)")), "no record is marked as a copy:\n{words}");
        for line in words.lines() {
            report.say(line);
        }
        report.note("records", json!(shown));
        Ok(())
    },
};

const BACK: Step<LostAudit> = Step {
    name: "back",
    title: "The node restarts with an empty disk: old records are shown from copies, new ones from its log, none twice",
    run: |scenario, report| {
        let lost = scenario.lost();
        let net = &scenario.mesh.net;
        net.start(&[lost])?;
        let invite = net.nodes[lost].dir.join("invite.json");
        net.cli_as("founder").json(["node".as_ref(), "admit".as_ref(), invite.as_os_str()])?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        scenario.wait_equal()?;
        let old = std::mem::take(&mut scenario.releases);
        scenario.release(1)?;
        scenario.wait_shown(&old, &scenario.releases)?;
        let net = &scenario.mesh.net;
        let sound = net.cli().json(["audit", "verify", "--dir", &net.nodes[net.at("n1")].dir.display().to_string()])?;
        promised!(sound.truth("/verified")?, "the log of n1 does not verify: {}", sound.value);
        report.say(format!("n1 has copies of {} records of other nodes", sound.value["copies"]["records"]));
        Ok(())
    },
};

/// Like [`wait_copied`], for a restarted node, whose counters start at zero: waits until its progress file shows that
/// every record up to `last` has a copy.
///
/// # Errors
/// [`TestnetError::Waited`] with the progress.
pub(crate) fn wait_copied_until(net: &Testnet, node: usize, last: u64) -> Result<(), TestnetError> {
    let note = net.nodes[node].data().join("audit").join("copied.json");
    net.wait("copies of the new records", TIMEOUT, || {
        let text = fs::read(&note).unwrap_or_default();
        let noted: Value = serde_json::from_slice(&text).unwrap_or_default();
        let is_done = noted["taken"].as_u64() >= Some(last) && noted["gaps"] == json!([]);
        Ok(if is_done { Ok(()) } else { Err(noted.to_string()) })
    })?;
    Ok(())
}

/// Returns true if a file in this directory contains these bytes.
fn contains(folder: &Path, wanted: &[u8]) -> Result<bool, TestnetError> {
    let Ok(entries) = fs::read_dir(folder) else { return Ok(false) };
    for entry in entries {
        let path = entry.map_err(TestnetError::io("list", folder))?.path();
        let bytes = match fs::read(&path) {
            // The node has just replaced it.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read.map_err(TestnetError::io("read", &path))?,
        };
        if bytes.windows(wanted.len()).any(|bytes| bytes == wanted) {
            return Ok(true);
        }
    }
    Ok(false)
}
