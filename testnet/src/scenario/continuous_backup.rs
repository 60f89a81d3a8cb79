//! Nodes back up continuously to a bucket of S3, with the right to write only. The bucket hangs, is pruned, and then is all that is
//! left of the mesh.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::seaweedfs::SeaweedFs;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Json;
use crate::topology::{Place, THREE_NODES};

/// The node that is restored.
const NEW: Place = Place { name: "r1", zone: "aws/eu-west-1a" };
const INSTANCE: &str = "i-0aaaaaaaaaaaaaaa1";

/// State that the steps share.
#[derive(Debug)]
pub struct ContinuousBackup {
    store: Option<SeaweedFs>,
    mesh: ScenarioMesh,
    key: String,
}

impl ScenarioSteps for ContinuousBackup {
    const NAME: &'static str = "continuous-backup";
    const ABOUT: &'static str = "nodes back up to a bucket that hangs and is pruned, and the mesh is restored from it";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("curl", "curl")];
    const STEPS: &'static [Step<Self>] = &[MESH, HANG, PRUNE, LOST];

    fn new(net: Testnet) -> Self {
        Self { store: None, mesh: ScenarioMesh::new(net), key: String::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl ContinuousBackup {
    fn store(&mut self) -> &mut SeaweedFs {
        self.store.as_mut().expect("the first step starts it")
    }

    fn file(&self, name: &str) -> String {
        self.mesh.net.dir.join(name).display().to_string()
    }

    /// Runs a subcommand of `keymesh backup` on the bucket, with the credentials of a user.
    fn on_bucket(&mut self, command: &str, user: &str, options: &[&str]) -> Result<Json, TestnetError> {
        let (location, holder) = (self.store().location(user), self.file("safe.holder-key"));
        self.mesh.net.cli_as("ann").json([&["backup", command, &location, "--holder", &holder], options].concat())
    }

    /// Waits until the status of the mesh is as expected.
    fn wait_for_status(&self, what: &str, is_expected: impl Fn(&Value) -> bool) -> Result<Duration, TestnetError> {
        self.mesh.net.wait(what, 2 * TIMEOUT, || {
            let status = self.mesh.net.cli_as("ann").json(["status"])?.value;
            Ok(if is_expected(&status) { Ok(()) } else { Err(status["warnings"].to_string()) })
        })
    }

    /// Waits until the bucket has everything that the nodes have now.
    fn wait_for_bucket(&self) -> Result<Duration, TestnetError> {
        let net = &self.mesh.net;
        net.wait_equal(&net.all(), EQUAL)?;
        let now = net.status(0)?.time.0;
        // An idle node would confirm that only within a minute.
        self.mesh.run_as_admin(&["key", "create", &format!("payments/vault/at-{now}")])?;
        self.wait_for_status("complete backups", |status| {
            let mut nodes = status["nodes"].as_array().into_iter().flatten();
            nodes.all(|node| node["continuous_backups"][0]["reach"].as_u64() > Some(now))
        })
    }
}

const MESH: Step<ContinuousBackup> = Step {
    name: "mesh",
    title: "Three nodes back up to a bucket, which they cannot read",
    run: |scenario, report| {
        let store = scenario.store.insert(SeaweedFs::start(&scenario.mesh.net.dir.join("store"))?);
        scenario.mesh.net.wait("the object store", TIMEOUT, || Ok(store.create_bucket()))?;
        let (location, key) = (store.location("node"), scenario.file("safe.holder-key"));
        let card = scenario.mesh.net.cli().json(["holder", "new", "safe", "--out", &key])?.text("/card")?;
        for node in &mut scenario.mesh.net.nodes {
            node.sections = format!("[backup]\nto = [{card:?}]\ndestinations = [{location:?}]\n");
        }
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        scenario.mesh.net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        (_, scenario.key) = scenario.mesh.keyring("vault", None)?;
        scenario.mesh.enrol("web-1", INSTANCE)?;
        scenario.wait_for_bucket()?;
        report.say(format!("a new key was in the bucket after {:.1?}", scenario.wait_for_bucket()?));
        let out = scenario.file("stolen.backup");
        let refused =
            scenario.on_bucket("merge", "node", &["--out", &out, "--offline"]).err().map(|error| error.to_string());
        promised!(
            refused.as_ref().is_some_and(|error| error.contains("cannot list it")),
            "a node may read: {refused:?}"
        );
        Ok(())
    },
};

const HANG: Step<ContinuousBackup> = Step {
    name: "hang",
    title: "The bucket hangs: releases continue, the status warns, and the nodes catch up afterwards",
    run: |scenario, report| {
        scenario.store().process.pause();
        scenario.mesh.run_as_admin(&["key", "create", "payments/vault/during-outage"])?;
        scenario.mesh.released(&scenario.mesh.net.all(), &scenario.key, "quorum")?;
        let lags = |status: &Value| status["conditions"].to_string().contains("lagging-backup");
        report.say(format!("the status warned after {:.0?}", scenario.wait_for_status("a warning", lags)?));
        scenario.store().process.resume();
        scenario.wait_for_bucket()?;
        scenario.wait_for_status("the end of the warning", |status| !lags(status)).map(drop)
    },
};

const PRUNE: Step<ContinuousBackup> = Step {
    name: "prune",
    title: "A node restarts and writes a new base, and pruning deletes only its earlier run",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.kill(&[0]);
        net.start(&[0])?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        scenario.wait_for_bucket()?;
        let pruned = scenario.on_bucket("prune", "pruner", &[])?;
        let deleted: Vec<&Value> = pruned.list("/runs")?.iter().filter(|run| run["fate"] == "covered").collect();
        promised!(deleted.len() == 1 && deleted[0]["node"] == "n1", "other runs were deleted: {}", pruned.value);
        let again = scenario.on_bucket("prune", "pruner", &[])?;
        promised!(
            again.list("/runs")?.len() == 3 && again.number("/deleted")? == 0,
            "the run is still there: {}",
            again.value
        );
        report.say(format!("deleted {} objects", pruned.number("/deleted")?));
        Ok(())
    },
};

const LOST: Step<ContinuousBackup> = Step {
    name: "lost",
    title: "An instance is revoked, and all nodes are lost; the bucket has the keys, the revocation and the audit records",
    run: |scenario, report| {
        scenario.mesh.run_as_admin(&["instance", "revoke", INSTANCE, "--reason", "stolen", "--yes"])?;
        scenario.wait_for_bucket()?;
        scenario.mesh.net.kill(&scenario.mesh.net.all());
        let (file, audit) = (scenario.file("all.backup"), scenario.file("audit.jsonl"));
        let merged = scenario.on_bucket("merge", "pruner", &["--out", &file, "--audit", &audit])?;
        promised!(merged.list("/sources")?.len() == 3, "a node is missing: {}", merged.value);
        let records = fs::read_to_string(&audit).map_err(TestnetError::io("read", Path::new(&audit)))?;
        promised!(records.contains("payments/vault/web"), "the audit records lack the release: {records}");

        let holder = scenario.file("safe.holder-key");
        scenario.mesh.net.restore(NEW, file.as_ref(), holder.as_ref())?;
        let (net, invite) = (&scenario.mesh.net, scenario.file("r1/invite.json"));
        for person in ["founder", "ann", "bob"] {
            net.cli_as(person).json(["backup", "activate", &invite])?;
        }
        scenario.mesh.run_as_admin(&["key", "show", "payments/vault/during-outage"])?;
        let revocations = net.cli_as("ann").run(["revocation", "status"])?.printed().value.to_string();
        promised!(revocations.contains(INSTANCE), "the revocation is lost: {revocations}");
        report.say("the revocation returned before any admin signed it again");
        Ok(())
    },
};
