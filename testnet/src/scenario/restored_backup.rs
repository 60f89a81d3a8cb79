//! A custodian that is restored from a backup, and one that runs twice (I9).
//!
//! A custodian's directory is copied, the mesh continues, and the copy replaces the directory. While the custodian is
//! alone, it contributes nothing. Once it has received statements from its peers, it reports that its disk is old,
//! stores the missing statements, drops its share of the previous epoch, gets the current share by repair, and takes
//! part again.
//!
//! A second machine with the same identity is detected as soon as both have signed statements, and the identity is
//! fenced. Changes and releases continue without it until another node replaces it.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use keymesh_mesh::warning::OLD_DISK;
use serde_json::json;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh, say_refused};
use crate::error::{TestnetError, promised};
use crate::planned_crash::PlannedCrash;
use crate::process::Process;
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::theft::copy_folder;
use crate::topology::{self, FOUR_CLOUDS, Place};

/// The custodians.
const FIVE: [&str; 5] = ["aws-1", "aws-2", "gcp-1", "gcp-2", "azure-1"];
/// The custodian that is restored from a backup, and later runs twice.
const OLD: &str = "gcp-1";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct RestoredBackup {
    mesh: ScenarioMesh,
    vault: String,
    disks: String,
    epoch: u32,
    clone: Option<Process>,
}

impl ScenarioSteps for RestoredBackup {
    const NAME: &'static str = "restored-backup";
    const ABOUT: &'static str =
        "a custodian restored from a backup contributes nothing until it has caught up; a cloned one is fenced";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, BACKUP, ON, ALONE, HEARD, AGAIN, TWICE, ELSEWHERE];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), vault: String::new(), disks: String::new(), epoch: 0, clone: None }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl RestoredBackup {
    fn old(&self) -> usize {
        self.mesh.net.at(OLD)
    }

    fn copy(&self) -> PathBuf {
        self.mesh.net.dir.join("backup")
    }

    /// Returns the warnings in the custodian's status.
    fn warnings(&self) -> Result<Vec<String>, TestnetError> {
        Ok(self.mesh.net.status(self.old())?.warnings)
    }

    /// Refreshes the shares and waits until all custodians except `exempt` have confirmed their new ones.
    fn refresh(&mut self, asked: &[usize], exempt: Option<&str>) -> Result<(), TestnetError> {
        self.epoch += 1;
        let tenant = self.mesh.tenant()?;
        self.mesh.net.cli_at(tenant.admins[0], asked).with(["--tenant", &tenant.id]).json(["root", "refresh"])?;
        self.mesh.net.wait_epoch(tenant, asked, self.epoch.into(), exempt, TIMEOUT)?;
        Ok(())
    }

    /// Checks that no command counts on the fenced custodian, although it runs. This refreshes the shares.
    fn check_reports_of_the_fence(&mut self) -> Result<(), TestnetError> {
        self.epoch += 1;
        let (net, tenant) = (&self.mesh.net, self.mesh.tenant()?);
        let says = |command: &[&str], expected: &str| {
            let answer = net.cli_at(tenant.admins[0], &net.all()).with(["--tenant", &tenant.id]).run(command)?;
            let said = format!("{}{}", answer.printed().value, answer.stderr);
            promised!(said.contains(expected), "`keymesh {}` did not say `{expected}`: {said}", command.join(" "));
            Ok::<_, TestnetError>(())
        };
        let (committee, refusal) = (format!("3 of aws-1 aws-2 {OLD} azure-1 own-1"), format!("without {OLD}"));
        says(&["root", "create", "--committee", &committee], &refusal)?;
        says(&["root", "replace", "--to", &committee], &refusal)?;
        says(&["root", "reshare", "--to", &committee], &refusal)?;
        says(&["root", "status"], r#""releases":1"#)?;
        says(&["tenant", "trust-report"], r#""providers_whose_loss_stops_opening":["aws"]"#)?;
        says(&["root", "refresh", "--wait=20s"], &format!("replace {OLD} with `keymesh root reshare"))?;
        says(&["root", "repair"], r#""fenced":true"#)?;
        let two = [net.at("aws-1"), net.at("aws-2")];
        net.stop(&two, TIMEOUT);
        let (machine, cloned) = (&self.mesh.instance()?.subject, format!("used their identity: {OLD}"));
        says(&["why", machine, &self.vault], &cloned)?;
        let text = self.mesh.text_as_admin(&["root", "status"])?;
        promised!(text.contains("fenced ones do not count"), "three custodians answer, and one is fenced: {text}");
        let rest = "2 of gcp-2 azure-1 own-1";
        says(&["root", "reshare", "--lost", "aws-1", "aws-2", "--to", rest], "2 custodians would be left")?;
        says(&["root", "reshare", "--lost", "aws-1", "--to", rest], &format!("add {OLD} to --lost"))?;
        net.start(&two)?;
        let others = net.others(self.old());
        net.wait_connected(&others, TIMEOUT)?;
        let place = |options: &[&str]| {
            others.iter().try_for_each(|node| {
                self.mesh.run_as_admin(&[&["tenant", "place", net.nodes[*node].place.name], options].concat()).map(drop)
            })
        };
        place(&["--no-lease"])?;
        says(&["why", machine, &self.disks], &cloned)?;
        place(&[])
    }
}

const MESH: Step<RestoredBackup> = Step {
    name: "mesh",
    title: "Seven nodes, a root (3 of 5), a leased and a quorum key, and an instance that may have them",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder-1"], "acme", &["admin-1"])?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        let (root, _) = scenario.mesh.net.create_root(scenario.mesh.tenant()?, &FIVE, 3)?;
        (_, scenario.disks) = scenario.mesh.keyring("disks", Some(3))?;
        (_, scenario.vault) = scenario.mesh.keyring("vault", None)?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        scenario.mesh.released(&scenario.mesh.net.all(), &scenario.vault, "quorum")?;
        report.say(format!("root {root}; the instance got a key"));
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const BACKUP: Step<RestoredBackup> = Step {
    name: "backup",
    title: "A custodian is stopped, its directory is copied, and it is restarted",
    run: |scenario, report| {
        let old = scenario.old();
        let net = &scenario.mesh.net;
        net.stop(&[old], TIMEOUT);
        copy_folder(&net.nodes[old].dir, &scenario.copy())?;
        net.start(&[old])?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        let mut slots = net.nodes[old].slots()?;
        slots.retain(|slot| slot.share().is_some());
        promised!(slots.len() == 1 && slots[0].epoch() == 0, "the copy should contain one share: {slots:?}");
        report.say(format!("the copy contains {OLD}'s share of epoch 0"));
        Ok(())
    },
};

const ON: Step<RestoredBackup> = Step {
    name: "on",
    title: "The mesh continues: an instance enrols with the custodian's vote, and the shares are refreshed",
    run: |scenario, report| {
        let late = scenario.mesh.launch("web-2", "i-0bbbbbbbbbbbbbbb2")?;
        let votes = late.enrol()?.number("/votes")?;
        let all = scenario.mesh.net.all();
        scenario.refresh(&all, None)?;
        let net = &scenario.mesh.net;
        net.wait_slots(&all, &FIVE, scenario.epoch)?;
        net.wait_equal(&all, EQUAL)?;
        report.say(format!("enrolled with {votes} votes; all five custodians have shares of epoch {}", scenario.epoch));
        Ok(())
    },
};

const ALONE: Step<RestoredBackup> = Step {
    name: "alone",
    title: "The copy replaces the directory, and it starts while all others are down: it contributes nothing",
    run: |scenario, report| {
        let (old, others) = (scenario.old(), scenario.mesh.net.others(scenario.old()));
        let net = &scenario.mesh.net;
        net.kill(&others);
        // For comparison, send the same request first to the custodian in its current state, also alone.
        net.wait("the loss of all connections", EQUAL, || {
            let up = net.status(old)?.peers.iter().filter(|peer| peer.reachable).count();
            Ok(if up == 0 { Ok(()) } else { Err(format!("{up} peers")) })
        })?;
        let before = scenario.mesh.refused(&[old], &scenario.vault, "quorum")?;
        promised!(before.message.contains("1 of the 3"), "the request failed for another reason: {before:?}");
        net.kill(&[old]);
        let dir = &net.nodes[old].dir;
        fs::rename(dir, net.dir.join("replaced")).map_err(TestnetError::io("move", dir))?;
        copy_folder(&scenario.copy(), dir)?;
        net.start(&[old])?;
        let after = scenario.mesh.refused(&[old], &scenario.vault, "quorum")?;
        promised!(after.message.contains("0 of the 3"), "the restored custodian contributed: {after:?}");
        let leased = scenario.mesh.refused(&[old], &scenario.disks, "leased")?;
        say_refused(report, "alone, before the backup was put back", &before);
        say_refused(report, "alone, from the backup", &after);
        say_refused(report, "a lease", &leased);
        Ok(())
    },
};

const HEARD: Step<RestoredBackup> = Step {
    name: "heard",
    title: "The others restart: the custodian reports that its disk is old, catches up, and gets its share back",
    run: |scenario, report| {
        let (old, others) = (scenario.old(), scenario.mesh.net.others(scenario.old()));
        let net = &scenario.mesh.net;
        net.start(&others)?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        net.wait("a warning about the old disk", EQUAL, || {
            let warnings = scenario.warnings()?;
            let told = warnings.iter().any(|warning| warning.contains(OLD_DISK));
            Ok(if told { Ok(()) } else { Err(warnings.join("; ")) })
        })?;
        net.wait_equal(&net.all(), EQUAL)?;
        // Its current share was lost with the disk, and the others restore it.
        net.wait_slots(&net.all(), &FIVE, scenario.epoch)?;
        for warning in scenario.warnings()? {
            report.say(format!("{OLD}: {warning}"));
        }
        scenario.mesh.released(&others, &scenario.vault, "quorum")?;
        report.note("slots", json!(net.nodes[old].slots()?.iter().map(ToString::to_string).collect::<Vec<_>>()));
        report.note("warnings", scenario.warnings()?);
        Ok(())
    },
};

const AGAIN: Step<RestoredBackup> = Step {
    name: "again",
    title: "It takes part in the next refresh, and in a release by only three custodians",
    run: |scenario, report| {
        let all = scenario.mesh.net.all();
        scenario.refresh(&all, None)?;
        let net = &scenario.mesh.net;
        net.wait_slots(&all, &FIVE, scenario.epoch)?;
        net.wait_equal(&all, EQUAL)?;
        let (two, three) = ([net.at("aws-2"), net.at("gcp-2")], [net.at("aws-1"), scenario.old(), net.at("azure-1")]);
        net.kill(&two);
        let got = scenario.mesh.released(&three, &scenario.vault, "quorum")?;
        let records = got["audit"].as_array().map_or(0, Vec::len);
        promised!(records == 3, "three custodians are left, but {records} recorded the release");
        net.start(&two)?;
        net.wait_connected(&all, TIMEOUT)?;
        net.wait_equal(&all, EQUAL)?;
        report.say(format!(
            "epoch {}: all five have shares; aws-1, {OLD} and azure-1 alone released a key",
            scenario.epoch
        ));
        Ok(())
    },
};

const TWICE: Step<RestoredBackup> = Step {
    name: "twice",
    title: "Two machines run from its directory: once both have signed statements, the identity is fenced on all nodes",
    run: |scenario, report| {
        let (old, others) = (scenario.old(), scenario.mesh.net.others(scenario.old()));
        let net = &scenario.mesh.net;
        let copy = net.dir.join("clone");
        net.stop(&[old], TIMEOUT);
        copy_folder(&net.nodes[old].dir, &copy)?;
        let config = copy.join("node.toml");
        let text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
        let elsewhere = topology::addresses_of(net.nodes.len())?;
        let here = net.nodes[old].addresses;
        let text = text.replace(&here.mesh.to_string(), &elsewhere.mesh.to_string());
        let text = text.replace(&here.door.to_string(), &elsewhere.door.to_string());
        fs::write(&config, text).map_err(TestnetError::io("write", &config))?;
        net.start(&[old])?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        // The first machine signs a statement and ends before it sends it. Then the second one takes part.
        let crash = PlannedCrash::new(net, old, "offer-key", "after")?;
        scenario.epoch += 1;
        let tenant = scenario.mesh.tenant()?;
        let cli = net.cli_at(tenant.admins[0], &others).with(["--tenant", &tenant.id]);
        cli.json(["root", "refresh"])?;
        crash.wait(tenant, scenario.epoch)?;
        let log = net.dir.join("logs").join("clone.log");
        let run = || {
            let mut command = Command::new(&net.binaries.keymesh);
            command.arg("run").arg("--config").arg(&config);
            Process::spawn("clone", command, &log)
        };
        let mut second = run()?;
        net.wait_epoch(tenant, &others, scenario.epoch.into(), None, TIMEOUT)?;
        report.say(format!("epoch {} is complete, with the second machine instead of the first", scenario.epoch));
        // Peers keep one connection for each identity, so they reliably hear the first machine only without the second.
        second.kill();
        net.start(&[old])?;
        net.wait("the fence for the identity", EQUAL, || {
            let shown = cli.json(["root", "status"])?.value["fenced"].clone();
            let what = "another machine signs with this node's key";
            let knows = scenario.warnings()?.iter().any(|warning| warning.contains(what));
            let known = shown == json!([OLD]) && knows;
            Ok(if known { Ok(()) } else { Err(format!("{shown}; the first machine has the warning: {knows}")) })
        })?;
        scenario.clone = Some(run()?);
        let words = scenario.mesh.text_as_admin(&["root", "status"])?;
        for line in words.lines().filter(|line| line.contains("FENCED")) {
            report.say(line.trim().to_owned());
        }
        report.note("epoch", scenario.epoch);
        Ok(())
    },
};

const ELSEWHERE: Step<RestoredBackup> = Step {
    name: "elsewhere",
    title: "Neither machine contributes any more; the others release keys and replace the custodian",
    run: |scenario, report| {
        let old = scenario.old();
        let others = scenario.mesh.net.others(old);
        let got = scenario.mesh.released(&scenario.mesh.net.all(), &scenario.vault, "quorum")?;
        let old_id = scenario.mesh.net.nodes[old].id.map(|id| json!(id));
        let records = got["audit"].as_array().map(Vec::as_slice).unwrap_or_default();
        let contributed =
            records.iter().any(|record| Some(&record["node"]) == old_id.as_ref() || !record["node"].is_string());
        promised!(records.len() >= 3 && !contributed, "a fenced custodian contributed: {}", got["audit"]);
        if let Some(mut clone) = scenario.clone.take() {
            clone.kill();
        }
        scenario.check_reports_of_the_fence()?;
        scenario.epoch += 1;
        let net = &scenario.mesh.net;
        let tenant = scenario.mesh.tenant()?;
        let cli = net.cli_at(tenant.admins[0], &others).with(["--tenant", &tenant.id]);
        let proposed = cli.json(["root", "reshare", "--to", "3 of aws-1 aws-2 gcp-2 azure-1 own-1"])?;
        net.endorse_all(&proposed, &tenant.admins[1..])?;
        let committee = net.wait_epoch(tenant, &others, scenario.epoch.into(), None, TIMEOUT)?;
        net.wait_slots(&others, &["aws-1", "aws-2", "gcp-2", "azure-1", "own-1"], scenario.epoch)?;
        scenario.mesh.released(&others, &scenario.vault, "quorum")?;
        scenario.mesh.released(&others, &scenario.disks, "leased")?;
        // The refusal has to come before the declaration, which cannot be undone.
        net.stop(&[net.at("aws-1")], TIMEOUT);
        let with_old = format!("3 of aws-2 {OLD} gcp-2 azure-1 own-1");
        let said = cli.run(["root", "reshare", "--lost", "aws-1", "--to", &with_old])?.stderr;
        promised!(said.contains(&format!("without {OLD}")) && !said.contains("declared lost"), "it said: {said}");
        report.say(format!("epoch {}: {}", scenario.epoch, committee["phrase"].as_str().unwrap_or_default()));
        report.note("members", committee["members"].clone());
        Ok(())
    },
};
