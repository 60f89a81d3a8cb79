//! Nodes back up continuously to a bucket of S3, with the right to write only. The bucket hangs, is pruned, and then is all that is
//! left of the mesh. The disks of a growing fleet wait for it, and open again after the restore.

mod store;

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use self::store::Store;
use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::fleet::{Account, FleetMachine};
use crate::metadata::wall_now;
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Json;
use crate::topology::{Place, THREE_NODES};

/// The names of the nodes that are restored.
const NEW: [&str; 3] = ["r1", "r2", "r3"];
const HOLDERS: [&str; 2] = ["dora", "emil"];
const FLEET: &str = "web";
const TEST: [&str; 5] = ["volume", "unlock", "--test", "--file", "data.img"];
const INSTANCE: &str = "i-0aaaaaaaaaaaaaaa1";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct ContinuousBackup {
    store: Option<Store>,
    mesh: ScenarioMesh,
    key: String,
    /// The members of the fleet that have a volume.
    members: Vec<FleetMachine>,
}

impl ScenarioSteps for ContinuousBackup {
    const NAME: &'static str = "continuous-backup";
    const ABOUT: &'static str = "nodes back up to a bucket that hangs and is pruned, and the mesh is restored from it";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("curl", "curl"), ("cryptsetup", "cryptsetup-bin")];
    const STEPS: &'static [Step<Self>] = &[MESH, REQUIRE, HANG, PRUNE, LOST, RESTORE];

    fn new(net: Testnet) -> Self {
        Self { store: None, mesh: ScenarioMesh::new(net), key: String::new(), members: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl ContinuousBackup {
    fn store(&mut self) -> &mut Store {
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

    /// Starts the next member of the fleet, and returns it with the command that gives it a volume.
    fn launch(&self) -> Result<(FleetMachine, Vec<String>), TestnetError> {
        let machine = Account::Gcp.start(&self.mesh.net, self.members.len() as u32 + 1, wall_now())?;
        let line = format!("{} --disk data.img --size 20M", Account::Gcp.join(FLEET));
        Ok((machine, line.split(' ').map(str::to_owned).collect()))
    }

    fn add_member(&mut self) -> Result<(), TestnetError> {
        let (machine, join) = self.launch()?;
        machine.agent.json(join)?;
        self.members.push(machine);
        Ok(())
    }

    /// Runs a command in the mesh's directory, and lets a second admin endorse it.
    fn agree(&self, line: &str) -> Result<(), TestnetError> {
        let (net, tenant) = (&self.mesh.net, self.mesh.tenant()?);
        let proposed = net.cli_as("ann").working_in(&net.dir).with(["--tenant", &tenant.id]).json(line.split(' '))?;
        net.endorse_all(&proposed, &["bob"])?;
        net.wait_equal(&net.all(), EQUAL).map(drop)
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
        let store = scenario.store.insert(Store::start(&scenario.mesh.net)?);
        report.say(format!("the store is {}", store.description()));
        let (location, key) = (store.location("node"), scenario.file("safe.holder-key"));
        let card = scenario.mesh.net.cli().json(["holder", "new", "safe", "--out", &key])?.text("/card")?;
        for node in &mut scenario.mesh.net.nodes {
            node.sections = format!("[backup]\nto = [{card:?}]\ndestinations = [{location:?}]\n");
        }
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob", "carl"])?;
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

const REQUIRE: Step<ContinuousBackup> = Step {
    name: "require",
    title: "The tenant requires that keys are in the backup before disks depend on them, and a fleet grows",
    run: |scenario, report| {
        scenario.mesh.net.run_endorsed(scenario.mesh.tenant()?, &["tenant", "set", "--endorsements", "2"])?;
        let cli = scenario.mesh.net.cli().working_in(&scenario.mesh.net.dir);
        for holder in HOLDERS {
            cli.json(["holder", "new", holder, "--out", &format!("{holder}.holder-key")])?;
        }
        let refused = scenario.mesh.refused_command(&["backup", "require", &scenario.file("safe.holder")])?.to_string();
        promised!(refused.contains("root holders"), "a backup is required that recovers nothing: {refused}");
        scenario.agree("root holders dora.holder emil.holder --threshold 2")?;
        let is_accepted = || Ok(scenario.agree("backup require safe.holder").map_err(|error| error.to_string()));
        scenario.mesh.net.wait("the holders' shares", TIMEOUT, is_accepted)?;
        Account::Gcp.commands(&scenario.mesh.net, FLEET)?.iter().try_for_each(|line| scenario.agree(line))?;
        scenario.mesh.run_as_admin(&["fleet", "file", FLEET, "--out", &scenario.file(&format!("{FLEET}.join"))])?;
        let started = Instant::now();
        scenario.add_member()?;
        report.say(format!("a machine joined and formatted its disk in {:.1?}", started.elapsed()));
        Ok(())
    },
};

const HANG: Step<ContinuousBackup> = Step {
    name: "hang",
    title: "The bucket hangs: releases continue, a new disk waits, the status warns, and the nodes catch up afterwards",
    run: |scenario, report| {
        scenario.store().pause();
        scenario.mesh.run_as_admin(&["key", "create", "payments/vault/during-outage"])?;
        scenario.mesh.released(&scenario.mesh.net.all(), &scenario.key, "quorum")?;
        scenario.members[0].agent.json(TEST)?;
        let (machine, join) = scenario.launch()?;
        let agent = machine.agent.within(4 * TIMEOUT);
        let joining = thread::spawn(move || agent.run(join));
        let lags = |status: &Value| status["conditions"].to_string().contains("lagging-backup");
        report.say(format!("the status warned after {:.0?}", scenario.wait_for_status("a warning", lags)?));
        let counts = |status: &Value| status["conditions"].to_string().contains("keys-without-backup");
        scenario.wait_for_status("the number of keys without a backup", counts)?;
        let has_volume = fs::read(machine.dir.join("data.img")).is_ok_and(|disk| disk.starts_with(b"LUKS"));
        promised!(!joining.is_finished() && !has_volume, "a disk did not wait for the backup");
        scenario.store().resume();
        let joined = joining.join().expect("no panic")?;
        promised!(
            joined.stderr.contains("to be in a backup"),
            "the machine did not say why it waits: {}",
            joined.stderr
        );
        let key = joined.done().and_then(|_| machine.agent.json(TEST))?.text("/key")?;
        let versions = scenario.mesh.run_as_admin(&["key", "show", &key])?.value.to_string();
        promised!(versions.matches("\"version\":").count() == 1, "the wait cost further versions: {versions}");
        scenario.members.push(machine);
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
    title: "An admin revokes a member, another member formats its disk, and all nodes are killed at once",
    run: |scenario, _| {
        let stolen = scenario.members[1].instance.clone();
        scenario.mesh.net.cli_as("carl").json(["machine", "revoke", &stolen, "--reason", "stolen", "--yes"])?;
        scenario.wait_for_bucket()?;
        scenario.add_member()?;
        scenario.mesh.net.kill(&scenario.mesh.net.all());
        let (file, audit) = (scenario.file("all.backup"), scenario.file("audit.jsonl"));
        let merged = scenario.on_bucket("merge", "pruner", &["--out", &file, "--audit", &audit])?;
        promised!(merged.list("/sources")?.len() == 3, "a node is missing: {}", merged.value);
        let cutoffs = merged.list("/cutoffs")?;
        promised!(
            cutoffs.len() == 2 && cutoffs.iter().all(|one| one["time"].is_u64()),
            "a cutoff is missing: {cutoffs:?}"
        );
        let records = fs::read_to_string(&audit).map_err(TestnetError::io("read", Path::new(&audit)))?;
        promised!(records.contains("payments/vault/web"), "the audit records lack the release: {records}");
        Ok(())
    },
};

const RESTORE: Step<ContinuousBackup> = Step {
    name: "restore",
    title: "The mesh is restored at the same addresses without that admin; all other disks open without a visit",
    run: |scenario, report| {
        let (file, holder, bucket) =
            (scenario.file("all.backup"), scenario.file("safe.holder-key"), scenario.store().location("pruner"));
        for (index, name) in NEW.into_iter().enumerate() {
            let place = Place { name, ..THREE_NODES[index] };
            scenario.mesh.net.restore_instead_of(index, place, file.as_ref(), holder.as_ref())?;
        }
        let net = &scenario.mesh.net;
        let invites = NEW.map(|name| format!("{name}/invite.json"));
        let line = [
            ["restore", "--from", &bucket, "--holder", &holder, "--waive-absent"].map(str::to_owned).as_slice(),
            &invites,
        ]
        .concat();
        let restore = |person| net.cli_as(person).working_in(&net.dir).run(&line);
        for person in ["founder", "ann", "bob"] {
            restore(person)?;
        }
        let request = restore("ann")?.printed().text("/roots/0/request")?;
        for holder in HOLDERS {
            net.cli().working_in(&net.dir).json([
                "holder",
                "open",
                &request,
                "--holder",
                &format!("{holder}.holder-key"),
            ])?;
        }
        restore("bob")?.done()?;
        report.say("each admin ran `keymesh restore` twice");
        let opens = |member: usize| scenario.members[member].agent.with(["--wait=30s"]).run(TEST);
        [0, 2].into_iter().try_for_each(|member| opens(member)?.done().map(drop))?;
        let refused = opens(1)?.printed().value;
        promised!(refused["code"] == "refused", "the revocation is lost: {refused}");
        scenario.mesh.run_as_admin(&["key", "show", "payments/vault/during-outage"]).map(drop)
    },
};
