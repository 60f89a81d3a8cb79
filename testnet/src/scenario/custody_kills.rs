//! A resharing that is interrupted at every write that it makes on a disk (I8).
//!
//! The boundaries are enumerated, not random. For each kind of write there is one refresh in which a custodian ends
//! immediately before it, and one in which the custodian ends immediately after it, before any other node knows of it.
//! Then the custodian is restarted. Each time, the epoch must complete with one certificate and no frozen committee,
//! keys must be released throughout, and the custodian must take part again.
//!
//! A custodian that ends before the others have its epoch key can be left out of the call for deals. It then has no
//! share of that epoch, reports that, and gets the share from the others by repair.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::epochs::EpochTimeline;
use crate::error::{TestnetError, promised};
use crate::planned_crash::PlannedCrash;
use crate::report::{Observed, Step};
use crate::testnet::{CaseSelection, TIMEOUT, Testnet};
use crate::topology::{Place, THREE_CLOUDS};

/// The number of second votes that complete an epoch, with a threshold of 3 of 5 and one dishonest custodian.
const QUORUM: usize = 4;
/// The time for which an agent retries, in seconds.
const RETRY_SECONDS: u32 = 15;
/// The number of refreshes in which a custodian has to reach a write. The others can complete one without its votes.
const ATTEMPTS: usize = 10;
/// The leader of the first ballot, which is the first member of the committee.
const LEADER: &str = THREE_CLOUDS[0].name;
/// The custodian that must send a deal in addition to the leader.
const DEALER: &str = THREE_CLOUDS[1].name;

/// A kind of write: its name in the node, and the custodian that makes it. `None` means all of them.
struct Boundary {
    at: &'static str,
    by: Option<&'static str>,
}

const fn boundary(at: &'static str, by: Option<&'static str>) -> Boundary {
    Boundary { at, by }
}

/// All kinds of writes, in order.
const BOUNDARIES: [Boundary; 12] = [
    boundary("key-slot", None),
    boundary("offer-key", None),
    boundary("call-deals", Some(LEADER)),
    boundary("deal", Some(DEALER)),
    boundary("propose", Some(LEADER)),
    boundary("prepare", None),
    boundary("commit", None),
    boundary("share-slot", None),
    boundary("hold", None),
    boundary("old-share-erased", None),
    boundary("erase", None),
    boundary("key-erased", None),
];
/// The kinds of writes in a sample, which tests only one side of each.
const SAMPLE: [&str; 4] = ["offer-key", "call-deals", "commit", "old-share-erased"];

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct CustodyKills {
    mesh: ScenarioMesh,
    epoch: u32,
    table: Vec<Value>,
}

impl ScenarioSteps for CustodyKills {
    const NAME: &'static str = "custody-kills";
    const ABOUT: &'static str =
        "a custodian is killed before and after every write of a refresh: no epoch is lost or split";
    const PLACES: &'static [Place] = &THREE_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, KILLS, ASKED, AFTER];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), epoch: 0, table: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl CustodyKills {
    /// Refreshes the shares until `victim` ends on one side of one write. Returns when the last refresh began.
    fn refresh_until_end(&mut self, boundary: &Boundary, side: &str, victim: usize) -> Result<Instant, TestnetError> {
        let (net, tenant) = (&self.mesh.net, self.mesh.tenant()?);
        let crash = PlannedCrash::new(net, victim, boundary.at, side)?;
        let cli = net.cli_at(tenant.admins[0], &net.others(victim)).with(["--tenant", &tenant.id]);
        for _ in 0..ATTEMPTS {
            self.epoch += 1;
            let started = Instant::now();
            cli.json(["root", "refresh"])?;
            if crash.wait(tenant, self.epoch)? {
                return Ok(started);
            }
            net.wait_epoch(tenant, &net.all(), self.epoch.into(), None, TIMEOUT)?;
            net.wait_slots(&net.all(), &net.names(&net.all()), self.epoch)?;
        }
        Err(TestnetError::Unexpected(format!("the custodian voted in none of {ATTEMPTS} refreshes")))
    }

    /// Completes a refresh in which `victim` ends on one side of one write. Returns a row for the table.
    fn kill(&mut self, boundary: &Boundary, side: &str, victim: usize) -> Result<Value, TestnetError> {
        let started = self.refresh_until_end(boundary, side, victim)?;
        let net = &self.mesh.net;
        let (tenant, others, name) = (self.mesh.tenant()?, net.others(victim), net.nodes[victim].place.name);
        let load = self.mesh.load()?;
        let ended = started.elapsed();
        let before = load.given();
        net.start(&[victim])?;
        let back = started.elapsed();
        net.wait_epoch(tenant, &others, self.epoch.into(), None, TIMEOUT)?;
        load.wait_for_more(net, &before)?;
        net.wait_equal(&net.all(), EQUAL)?;
        let said = EpochTimeline::of(&net.statements(tenant)?, self.epoch);
        let certified = said.certified(QUORUM).len();
        promised!(certified == 1, "{certified} transcripts of epoch {} have a certificate", self.epoch);
        let lacked = format!("no share of epoch {}", self.epoch);
        let repaired = net.status(victim)?.warnings.iter().any(|warning| warning.contains(&lacked));
        net.wait_slots(&net.all(), &net.names(&net.all()), self.epoch)?;
        load.expect_no_failures()?;
        let made = said.made(QUORUM);
        let made = made.ok_or_else(|| TestnetError::Unexpected(format!("epoch {} is not complete", self.epoch)))?;
        Ok(json!({
            "at": boundary.at, "side": side, "node": name, "epoch": self.epoch,
            "ended_ms": ms(ended), "back_ms": ms(back), "made": made.facts(),
            "share": if repaired { "by repair" } else { "dealt" },
        }))
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

const MESH: Step<CustodyKills> = Step {
    name: "mesh",
    title: "Five nodes in three clouds, a root with a threshold of 3, and two instances that request keys continuously",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder-1"], "acme", &["admin-1"])?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        let names = scenario.mesh.net.names(&scenario.mesh.net.all());
        let (root, took) = scenario.mesh.net.create_root(scenario.mesh.tenant()?, &names, 3)?;
        report.say(format!("root {root} created in {} ms", took.as_millis()));
        let (_, disks) = scenario.mesh.keyring("disks", Some(3))?;
        let (_, vault) = scenario.mesh.keyring("vault", None)?;
        let second = scenario.mesh.enrol_two()?;
        scenario.mesh.start_load(&second, &vault, &disks, RETRY_SECONDS)?;
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const KILLS: Step<CustodyKills> = Step {
    name: "kills",
    title: "One refresh for each side of each write, at which one custodian ends and is restarted",
    run: |scenario, report| {
        report.say("killed                      node     after ms  back ms  agreed ms  ballot  held ms  its share");
        let sample = scenario.mesh.net.extent == CaseSelection::Sample;
        let others = scenario.mesh.net.others(scenario.mesh.net.at(LEADER));
        let mut turn = 0;
        for (place, boundary) in BOUNDARIES.iter().enumerate() {
            let sides: &[&str] = match sample {
                true if !SAMPLE.contains(&boundary.at) => &[],
                true if place % 2 == 0 => &["before"],
                true => &["after"],
                false => &["before", "after"],
            };
            for side in sides {
                let victim = boundary.by.map_or(others[turn % others.len()], |name| scenario.mesh.net.at(name));
                turn += 1;
                let line = scenario.kill(boundary, side, victim);
                let line = line.map_err(|error| {
                    TestnetError::Unexpected(format!(
                        "killed {side} {}, epoch {}: {error}",
                        boundary.at, scenario.epoch
                    ))
                })?;
                let number = |pointer: &str| line.pointer(pointer).and_then(Value::as_u64).unwrap_or_default();
                let text = |field: &str| line[field].as_str().unwrap_or_default().to_owned();
                report.say(format!(
                    "{:<27} {:<8} {:>8} {:>8} {:>10} {:>7} {:>8}  {}",
                    format!("{side} {}", boundary.at),
                    text("node"),
                    number("/ended_ms"),
                    number("/back_ms"),
                    number("/made/agreed_ms"),
                    number("/made/ballot"),
                    number("/made/held_ms"),
                    text("share"),
                ));
                scenario.table.push(line);
                report.note("kills", scenario.table.clone());
            }
        }
        Ok(())
    },
};

const ASKED: Step<CustodyKills> = Step {
    name: "asked",
    title: "All requests of the instances returned keys",
    run: |scenario, report| {
        scenario.mesh.end_load(report)?;
        Ok(())
    },
};

const AFTER: Step<CustodyKills> = Step {
    name: "after",
    title: "One more refresh without a kill: all five custodians have shares of the same epoch, and no other slots",
    run: |scenario, report: &mut Observed| {
        // A custodian that ended after its last write may still be catching up.
        thread::sleep(Duration::from_millis(500));
        let net = &scenario.mesh.net;
        let tenant = scenario.mesh.tenant()?;
        net.run_as_admin(tenant, &["root", "refresh"])?;
        scenario.epoch += 1;
        let committee = net.wait_epoch(tenant, &net.all(), scenario.epoch.into(), None, TIMEOUT)?;
        net.wait_slots(&net.all(), &net.names(&net.all()), scenario.epoch)?;
        net.wait_equal(&net.all(), EQUAL)?;
        report.say(format!(
            "epoch {} of one root, one certificate each; frozen: {}",
            scenario.epoch, committee["frozen"]
        ));
        report.note("committee", committee);
        Ok(())
    },
};
