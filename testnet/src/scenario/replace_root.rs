//! A root may be compromised: all keys move to another root while instances keep requesting them, and the old one is
//! retired.
//!
//! One of the nodes that move the keys is killed. Every request must succeed. In the end, nothing needs the old root,
//! and keys that were created under it still open. Its custodians erase their shares a day later, which the simulator
//! tests.

use std::time::Duration;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::load::Load;
use crate::report::Step;
use crate::setup::waiting;
use crate::testnet::{CaseSelection, TIMEOUT, Testnet};
use crate::tool::Json;
use crate::topology::{FOUR_CLOUDS, Place};

/// The custodians of the old root.
const OLD: [&str; 5] = ["aws-1", "aws-2", "gcp-1", "gcp-2", "azure-1"];
/// The custodians of the new root.
const NEW: [&str; 5] = ["aws-2", "gcp-1", "azure-1", "azure-2", "own-1"];
/// The node that is killed while keys move.
const KILLED: &str = "aws-1";
/// Lease time in seconds. Many leases end while keys move.
const LEASE: u64 = 5;
/// The time for which an agent retries, in seconds.
const RETRY_SECONDS: u32 = 60;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct ReplaceRoot {
    mesh: ScenarioMesh,
    /// A key of a leased and one of a quorum keyring, which instances request all the time.
    keys: [String; 2],
    /// Some of the other keys.
    others: Vec<String>,
}

impl ScenarioSteps for ReplaceRoot {
    const NAME: &'static str = "replace-root";
    const ABOUT: &'static str = "10,000 keys move to another root under load, and the old root is retired";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, KEYS, REPLACED, MOVED, ROTATED, RETIRED, OPEN];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), keys: Default::default(), others: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl ReplaceRoot {
    /// Returns the number of leased keyrings, and of further keys in the first one.
    fn size(&self) -> (usize, usize) {
        if self.mesh.net.extent == CaseSelection::Sample { (3, 200) } else { (24, 10_000) }
    }

    /// Repeats a command until none of its steps needs another admin.
    fn agree(&self, line: &[&str]) -> Result<Json, TestnetError> {
        let tenant = self.mesh.tenant()?;
        for _ in 0..5 {
            let answer = self.mesh.run_as_admin(line)?;
            if waiting(&answer)?.is_empty() {
                return Ok(answer);
            }
            self.mesh.net.endorse_all(&answer, &tenant.admins[1..])?;
        }
        Err(TestnetError::Unexpected(format!("`{}` still needs other admins", line.join(" "))))
    }

    /// Returns the progress of the replacement.
    fn progress(&self) -> Result<Value, TestnetError> {
        let shown = self.mesh.run_as_admin(&["root", "replace", "--status"])?;
        Ok(shown.list("/replaced_roots")?.first().cloned().unwrap_or_default())
    }

    /// Waits until a field of the progress has this value. Every request for a key must have succeeded until then.
    fn wait_for(&self, field: &str, value: &Value) -> Result<Duration, TestnetError> {
        let took = self.mesh.net.wait(&format!("{field} = {value}"), TIMEOUT, || {
            let progress = self.progress()?;
            Ok(if progress[field] == *value { Ok(()) } else { Err(progress.to_string()) })
        })?;
        self.mesh.load()?.expect_no_failures()?;
        Ok(took)
    }
}

const MESH: Step<ReplaceRoot> = Step {
    name: "mesh",
    title: "Seven nodes in four clouds, and a root that 3 of 5 open",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let (root, _) = net.create_root(tenant, &OLD, 3)?;
        net.set_up_releases(tenant)?;
        scenario.mesh.wait_block(1)?;
        report.say(format!("the old root: {root}"));
        Ok(())
    },
};

const KEYS: Step<ReplaceRoot> = Step {
    name: "keys",
    title: "Thousands of keys, two of which instances request all the time",
    run: |scenario, report| {
        let (keyrings, keys) = scenario.size();
        let (first, leased) = scenario.mesh.keyring("disks", Some(LEASE))?;
        for number in 1..keyrings {
            scenario.others.push(scenario.mesh.keyring(&format!("disks-{number}"), Some(LEASE))?.1);
        }
        let (_, quorum) = scenario.mesh.keyring("vault", None)?;
        let created = scenario.mesh.net.create_keys(scenario.mesh.tenant()?, &first, keys)?;
        scenario.others.extend(created.iter().step_by(created.len() / 4).map(ToString::to_string));
        scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), TIMEOUT)?;
        scenario.keys = [leased.clone(), quorum.clone()];
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        let net = &scenario.mesh.net;
        let agent = scenario.mesh.instance()?.agent_at(net, &net.all(), RETRY_SECONDS);
        scenario.mesh.released(&net.all(), &leased, "leased")?;
        scenario.mesh.released(&net.all(), &quorum, "quorum")?;
        scenario.mesh.load = Some(Load::start(vec![
            ("the leased key", agent.clone(), leased, "leased"),
            ("the quorum key", agent, quorum, "quorum"),
        ]));
        report.say(format!("{} keys in {} keyrings", keys + keyrings + 1, keyrings + 1));
        Ok(())
    },
};

const REPLACED: Step<ReplaceRoot> = Step {
    name: "replaced",
    title: "Both admins replace the root by a new one with other custodians",
    run: |scenario, report| {
        let to = format!("3 of {}", NEW.join(" "));
        scenario.agree(&["root", "replace", "--to", &to])?;
        let progress = scenario.progress()?;
        promised!(progress["replaced_by"].is_string(), "no root was replaced: {progress}");
        report.say(scenario.mesh.text_as_admin(&["root", "replace", "--status"])?);
        report.note("progress", progress);
        Ok(())
    },
};

const MOVED: Step<ReplaceRoot> = Step {
    name: "moved",
    title: "Lessees copy all generations to the new root, although one of them is killed and restarted",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let killed = [net.at(KILLED)];
        net.kill(&killed);
        net.start(&killed)?;
        let took = scenario.wait_for("generations_to_copy", &0.into())?;
        report.say(format!("copied after {} ms", took.as_millis()));
        report.note("copied_ms", u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        Ok(())
    },
};

const ROTATED: Step<ReplaceRoot> = Step {
    name: "rotated",
    title: "Keys get new versions, because anyone who opened the old root may know them",
    run: |scenario, report| {
        let before = scenario.progress()?["keys_to_rotate"].as_u64().unwrap_or_default();
        scenario.mesh.run_as_admin(&["key", "rotate", "--due", "--keyring", "payments/vault"])?;
        scenario.mesh.run_as_admin(&["key", "rotate", "--due", "--keyring", "payments/disks-1"])?;
        scenario.wait_for("quorum_keys_to_rotate", &0.into())?;
        scenario.wait_for("keys_to_rotate", &before.saturating_sub(2).into())?;
        report.say(format!("2 of {before} keys are rotated; the others are listed as due"));
        Ok(())
    },
};

const RETIRED: Step<ReplaceRoot> = Step {
    name: "retired",
    title: "Both admins retire the old root, and its custodians announce when they erase their shares",
    run: |scenario, report| {
        scenario.agree(&["root", "replace", "--retire", "--end-old-versions"])?;
        // The load still asks for the old version.
        scenario.mesh.net.wait("a saved version", TIMEOUT, || {
            let progress = scenario.progress()?;
            Ok(if progress["older_versions_of"][0]["wanted"].is_null() { Err(progress.to_string()) } else { Ok(()) })
        })?;
        let progress = scenario.progress()?;
        promised!(progress["progress"] == "moving", "a version in use does not keep its root: {progress}");
        let version = progress["older_versions_of"][0]["wanted"][0]["version"].as_str().unwrap_or_default();
        // The advice shows only the start of the id.
        let start = version.get(..12).unwrap_or(version);
        scenario.agree(&["key", "destroy", "payments/vault/web", "--key-version", start])?;
        let took = scenario.wait_for("ends_older_versions", &true.into())?;
        let progress = scenario.progress()?;
        promised!(!progress["erase_after"].is_null(), "no time is announced for the erasure: {progress}");
        let left = progress["shares_left_at"].as_array().map_or(0, Vec::len);
        promised!(left == OLD.len(), "custodians erased their shares before that time: {progress}");
        report.say(format!("retired after {} ms", took.as_millis()));
        report.say(scenario.mesh.text_as_admin(&["root", "replace", "--status"])?);
        Ok(())
    },
};

const OPEN: Step<ReplaceRoot> = Step {
    name: "open",
    title: "All requests returned keys, and after a restart of all nodes, keys from before still open",
    run: |scenario, report| {
        scenario.mesh.end_load(report)?;
        let net = &scenario.mesh.net;
        net.kill(&net.all());
        net.start(&net.all())?;
        net.wait_connected(&net.all(), EQUAL)?;
        for key in &scenario.others {
            scenario.mesh.released(&net.all(), key, "leased")?;
        }
        scenario.mesh.released(&net.all(), &scenario.keys[1], "quorum")?;
        report.say(format!("{} keys from before were opened", scenario.others.len()));
        Ok(())
    },
};
