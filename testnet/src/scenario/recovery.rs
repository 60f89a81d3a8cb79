//! All custodians are destroyed. Two of three recovery holders give the root to other nodes, which release its keys
//! again.
//!
//! For other tenants, the same happens while one of the new custodians ends immediately before or after a write, and is
//! restarted (I8). Each recovery must complete with one certificate. The admin and the holders only repeat their
//! commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh, say_refused};
use crate::epochs::EpochTimeline;
use crate::error::{TestnetError, promised};
use crate::planned_crash::PlannedCrash;
use crate::report::{Observed, Step};
use crate::setup::Tenant;
use crate::testnet::{CaseSelection, TIMEOUT, Testnet};
use crate::topology::{FOUR_CLOUDS, Place};

/// The custodians whose machines are destroyed.
const FORMER: [&str; 3] = ["aws-1", "gcp-1", "azure-1"];
/// The custodians afterwards.
const AFTERWARDS: &str = "2 of aws-2 gcp-2 azure-2";
/// The number of votes that complete an epoch among them.
const QUORUM: usize = 2;
/// The recovery holders. Two of them are enough.
const HOLDERS: [&str; 3] = ["dan", "eve", "fay"];
/// The instance that requests keys.
const INSTANCE: &str = "i-0aaaaaaaaaaaaaaa1";

/// A recovery in which a new custodian ends at a write.
struct Case {
    at: &'static str,
    side: &'static str,
    /// The custodian that makes the write. The first one leads.
    node: &'static str,
}

const fn case(at: &'static str, side: &'static str, node: &'static str) -> Case {
    Case { at, side, node }
}

/// Both sides of every write of a new custodian.
static CASES: [Case; 18] = [
    case("offer-key", "after", "gcp-2"),
    case("call-deals", "before", "aws-2"),
    case("commit", "after", "azure-2"),
    case("key-slot", "before", "gcp-2"),
    case("key-slot", "after", "azure-2"),
    case("offer-key", "before", "azure-2"),
    case("call-deals", "after", "aws-2"),
    case("propose", "before", "aws-2"),
    case("propose", "after", "aws-2"),
    case("prepare", "before", "gcp-2"),
    case("prepare", "after", "azure-2"),
    case("commit", "before", "gcp-2"),
    case("share-slot", "before", "azure-2"),
    case("share-slot", "after", "gcp-2"),
    case("hold", "before", "azure-2"),
    case("hold", "after", "gcp-2"),
    case("key-erased", "before", "azure-2"),
    case("key-erased", "after", "gcp-2"),
];
/// The number of these in a sample.
const SAMPLE: usize = 3;
/// The names of the cases' tenants, and of their only admins. Some are spare: a case is repeated with the next tenant if
/// two new custodians complete the recovery before the third one votes.
static TENANTS: [&str; 24] = [
    "t1", "t2", "t3", "t4", "t5", "t6", "t7", "t8", "t9", "t10", "t11", "t12", "t13", "t14", "t15", "t16", "t17",
    "t18", "t19", "t20", "t21", "t22", "t23", "t24",
];

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Recovery {
    pub(super) mesh: ScenarioMesh,
    pub(super) key: String,
    /// The tenants of the cases.
    tenants: Vec<Tenant>,
}

impl ScenarioSteps for Recovery {
    const NAME: &'static str = "recovery";
    const ABOUT: &'static str = "all custodians are destroyed, and two of three recovery holders recover the root";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, HOLDERS_NAMED, DRILL, DESTROYED, RECOVERED, KILLS];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new(), tenants: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Recovery {
    /// Returns the nodes that are not destroyed.
    pub(super) fn left(&self) -> Vec<usize> {
        let net = &self.mesh.net;
        net.all().into_iter().filter(|node| !FORMER.contains(&net.nodes[*node].place.name)).collect()
    }

    fn folder(&self) -> PathBuf {
        self.mesh.net.dir.join("holders")
    }

    fn cases(&self) -> &'static [Case] {
        if self.mesh.net.extent == CaseSelection::Sample { &CASES[..SAMPLE] } else { &CASES }
    }

    /// Creates the keys and cards of the recovery holders.
    pub(super) fn create_holders(&self, report: &mut Observed) -> Result<(), TestnetError> {
        let folder = self.folder();
        fs::create_dir_all(&folder).map_err(TestnetError::io("create", &folder))?;
        for name in HOLDERS {
            let key = text(&folder.join(format!("{name}.holder-key")));
            let made = self.mesh.net.cli().json(["holder", "new", name, "--out", &key])?;
            report.say(format!("{name}: {}", made.text("/fingerprint")?));
        }
        Ok(())
    }

    /// Gives the tenant a root, and an instance with a key.
    pub(super) fn set_up(&mut self, report: &mut Observed) -> Result<(), TestnetError> {
        let (net, tenant) = (&self.mesh.net, self.mesh.tenant()?);
        net.create_root(tenant, &FORMER, 2)?;
        net.set_up_releases(tenant)?;
        let took = self.mesh.wait_block(1)?;
        report.say(format!("rights are final after at most {} ms", took.as_millis()));
        (_, self.key) = self.mesh.keyring("vault", None)?;
        self.mesh.enrol("web-1", INSTANCE)?;
        self.mesh.released(&self.mesh.net.all(), &self.key, "quorum").map(drop)
    }

    /// Names the recovery holders of a tenant, and waits until the custodians have dealt to them.
    pub(super) fn name_holders(&self, tenant: &Tenant) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        let cards = HOLDERS.map(|name| text(&self.folder().join(format!("{name}.holder"))));
        let mut line = vec!["root", "holders", "--threshold", "2"];
        line.extend(cards.iter().map(String::as_str));
        // The command needs the newest rules, which apply once all nodes confirmed that they support them.
        net.wait("the recovery holders", TIMEOUT, || {
            let answer = net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]).run(&line)?;
            if !answer.succeeded() {
                return Ok(Err(answer.error()["message"].as_str().unwrap_or_default().to_owned()));
            }
            net.endorse_all(&answer.printed(), &tenant.admins[1..])?;
            Ok(Ok(()))
        })?;
        net.wait("the deals to the holders", TIMEOUT, || {
            let status = net.run_as_admin(tenant, &["root", "status"])?.value;
            let set = &status["roots"][0]["recovery_sets"][0];
            Ok(if set["committees_to_deal"] == json!([]) { Ok(()) } else { Err(set.to_string()) })
        })?;
        Ok(())
    }

    /// Lets a holder answer a request. Returns the file with the answer.
    fn answer(&self, request: &Path, holder: &str) -> Result<String, TestnetError> {
        let key = self.folder().join(format!("{holder}.holder-key"));
        let line = ["holder".into(), "open".into(), text(request), "--holder".into(), text(&key)];
        self.mesh.net.cli().json(&line)?.text("/answer")
    }

    /// Repeats the commands of an admin and two holders until a recovery is complete. Calls `meanwhile` before each
    /// round.
    fn recover(
        &self,
        tenant: &Tenant,
        mut meanwhile: impl FnMut() -> Result<(), TestnetError>,
    ) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        let cli = net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]);
        let request = self.folder().join(format!("{}.request", tenant.name));
        let file = text(&request);
        net.wait(&format!("the recovery of {}", tenant.name), TIMEOUT, || {
            meanwhile()?;
            let begun = cli.run(["root", "recover", "--to", AFTERWARDS, "--request", &file, "--wait", "15s"])?;
            if begun.succeeded() {
                net.endorse_all(&begun.printed(), &tenant.admins[1..])?;
            }
            if !request.exists() {
                return Ok(Err(begun.stderr));
            }
            let answers = [self.answer(&request, "dan")?, self.answer(&request, "fay")?];
            let ended = cli.run(["root", "recover", &answers[0], &answers[1], "--request", &file, "--wait", "15s"])?;
            Ok(if ended.printed().value["recovered"] == true { Ok(()) } else { Err(ended.stderr) })
        })?;
        Ok(())
    }

    /// Recovers the root of a tenant while a new custodian ends at a write. Returns a row for the report, or `None` if the
    /// custodian left out that write.
    fn kill(&self, case: &Case, tenant: &Tenant) -> Result<Option<Value>, TestnetError> {
        let net = &self.mesh.net;
        let victim = net.at(case.node);
        let crash = PlannedCrash::new(net, victim, case.at, case.side)?;
        let started = Instant::now();
        let mut has_ended = false;
        self.recover(tenant, || {
            if crash.has_ended() {
                has_ended = true;
                net.start(&[victim])?;
            }
            Ok(())
        })?;
        // The other two can complete the recovery without this custodian, and its last writes follow later.
        if !has_ended && crash.wait(tenant, 1)? {
            has_ended = true;
            net.start(&[victim])?;
        }
        let committee = net.wait_epoch(tenant, &self.left(), 1, None, TIMEOUT)?;
        let certified = EpochTimeline::of(&net.statements(tenant)?, 1).certified(QUORUM).len();
        promised!(certified == 1, "{certified} transcripts have a certificate");
        let took = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let row = json!({ "at": case.at, "side": case.side, "node": case.node, "ms": took, "committee": committee });
        Ok(has_ended.then_some(row))
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

const MESH: Step<Recovery> = Step {
    name: "mesh",
    title: "Seven nodes in four clouds, three of them custodians, and an instance with a key",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        scenario.set_up(report)
    },
};

const HOLDERS_NAMED: Step<Recovery> = Step {
    name: "holders",
    title: "Three recovery holders get shares from the custodians of every tenant",
    run: |scenario, report| {
        scenario.create_holders(report)?;
        scenario.name_holders(scenario.mesh.tenant()?)?;
        let mut zones: Vec<&str> = scenario.mesh.net.nodes.iter().map(|node| node.place.zone).collect();
        zones.sort_unstable();
        zones.dedup();
        let spare = TENANTS.len() - CASES.len();
        for name in &TENANTS[..scenario.cases().len() + spare] {
            let tenant = scenario.mesh.net.create_tenant(name, &[name], &zones)?;
            scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
            scenario.mesh.net.create_root(&tenant, &FORMER, 2)?;
            scenario.name_holders(&tenant)?;
            scenario.tenants.push(tenant);
        }
        Ok(())
    },
};

pub(super) const DRILL: Step<Recovery> = Step {
    name: "drill",
    title: "One holder is not enough for a drill, two pass it, and nothing of it is left",
    run: |scenario, report| {
        let request = scenario.folder().join("drill.request");
        let file = text(&request);
        scenario.mesh.run_as_admin(&["root", "drill", "--request", &file])?;
        let [dan, fay] = [scenario.answer(&request, "dan")?, scenario.answer(&request, "fay")?];
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let cli = net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]);
        let alone = cli.run(["root", "drill", &dan, "--request", &file])?;
        promised!(!alone.succeeded() && request.exists(), "one holder passed the drill: {}", alone.printed().value);
        let both = cli.json(["root", "drill", &dan, &fay, "--request", &file])?;
        promised!(both.truth("/passed")?, "the drill failed: {}", both.value);
        let left = [request.as_path(), Path::new(&dan), Path::new(&fay)].iter().filter(|file| file.exists()).count();
        promised!(left == 0, "{left} files of the drill are left");
        let status = scenario.mesh.run_as_admin(&["root", "status"])?.value;
        let last = &status["roots"][0]["recovery_sets"][0]["last_drill"];
        promised!(last["holders"] == json!(["dan", "fay"]), "the last drill is {last}");
        report.note("drill", last.clone());
        Ok(())
    },
};

pub(super) const DESTROYED: Step<Recovery> = Step {
    name: "destroyed",
    title: "All custodians are lost with their disks, so no key can be released",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let lost: Vec<usize> = FORMER.iter().map(|name| net.at(name)).collect();
        net.kill(&lost);
        for node in &lost {
            let data = net.nodes[*node].data();
            fs::remove_dir_all(&data).map_err(TestnetError::io("remove", &data))?;
        }
        say_refused(report, "without custodians", &scenario.mesh.refused(&scenario.left(), &scenario.key, "quorum")?);
        Ok(())
    },
};

pub(super) const RECOVERED: Step<Recovery> = Step {
    name: "recovered",
    title: "Two holders give the root to three other nodes, and the instance gets its key again",
    run: |scenario, report| {
        let started = Instant::now();
        scenario.recover(scenario.mesh.tenant()?, || Ok(()))?;
        report.say(format!("recovered after {} ms: {AFTERWARDS}", started.elapsed().as_millis()));
        scenario.mesh.released(&scenario.left(), &scenario.key, "quorum")?;
        let again = scenario.mesh.run_as_admin(&["root", "recover", "--to", AFTERWARDS])?;
        promised!(again.truth("/recovered")?, "a repeated command began another recovery: {}", again.value);
        Ok(())
    },
};

const KILLS: Step<Recovery> = Step {
    name: "kills",
    title: "The same for other tenants, while a new custodian ends at each write and is restarted",
    run: |scenario, report| {
        let (mut table, mut tenants) = (Vec::new(), scenario.tenants.iter());
        for case in scenario.cases() {
            let what = format!("{} ended {} {}", case.node, case.side, case.at);
            let row = tenants.find_map(|tenant| scenario.kill(case, tenant).transpose());
            let row = row.unwrap_or_else(|| Err(TestnetError::Unexpected("no spare tenant is left".to_owned())));
            let row = row.map_err(|error| TestnetError::Unexpected(format!("{what}: {error}")))?;
            report.say(format!("{what}: recovered after {} ms", row["ms"]));
            table.push(row);
        }
        report.note("kills", table);
        Ok(())
    },
};
