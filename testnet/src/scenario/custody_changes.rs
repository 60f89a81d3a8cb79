//! A root whose shares are refreshed and moved while instances keep requesting keys.
//!
//! Two instances send requests continuously, one for blind releases, one for a key with a lease time of a few seconds.
//! During that time, the shares are refreshed three times, moved to 4 of 6 custodians, two of them new, and moved back.
//! Every request must succeed, and the root's public key must not change. After each change, no disk may contain a
//! share of the previous epoch or a key that decrypts deals (I1, I8, I10).

use serde_json::{Value, json};

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::epochs::{EpochDurations, EpochTimeline, median};
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{FOUR_CLOUDS, Place};

/// The custodians at the start and at the end.
const FIVE: [&str; 5] = ["aws-1", "aws-2", "gcp-1", "gcp-2", "azure-1"];
/// The custodians in between.
const SIX: [&str; 6] = ["aws-1", "aws-2", "gcp-1", "azure-1", "azure-2", "own-1"];
/// The number of second votes that complete an epoch, for 3 of 5 and for 4 of 6 with one dishonest custodian.
const QUORUM: usize = 4;
/// Lease time in seconds. Some leases end during every change.
const LEASE: u64 = 3;
/// The time for which an agent retries, in seconds.
const RETRY_SECONDS: u32 = 10;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct CustodyChanges {
    mesh: ScenarioMesh,
    /// A key of a leased keyring and one of a quorum keyring.
    keys: (String, String),
    /// The hash of the root's public keys, as the agent shows it.
    root: Value,
    epoch: u32,
    refreshes: Vec<EpochDurations>,
}

impl ScenarioSteps for CustodyChanges {
    const NAME: &'static str = "custody-changes";
    const ABOUT: &'static str =
        "shares are refreshed, moved and moved back while instances request keys: every request succeeds";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, ROOT, REFUSED, REFRESH, TWICE, MOVED, BACK, ASKED, OPEN];

    fn new(net: Testnet) -> Self {
        Self {
            mesh: ScenarioMesh::new(net),
            keys: Default::default(),
            root: Value::Null,
            epoch: 0,
            refreshes: Vec::new(),
        }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl CustodyChanges {
    /// Waits until the next epoch is complete and all earlier shares are erased, and reports the durations. Both
    /// instances must get keys during that time.
    fn next(&mut self, report: &mut Observed, what: &str, custodians: &[&str]) -> Result<EpochDurations, TestnetError> {
        let net = &self.mesh.net;
        let tenant = self.mesh.tenant()?;
        let load = self.mesh.load()?;
        let before = load.given();
        self.epoch += 1;
        net.wait_epoch(tenant, &net.all(), self.epoch.into(), None, TIMEOUT)?;
        net.wait_slots(&net.all(), custodians, self.epoch)?;
        load.wait_for_more(net, &before)?;
        net.wait_equal_where_held(&net.all(), EQUAL)?;
        load.expect_no_failures()?;
        let made = EpochTimeline::of(&net.statements(tenant)?, self.epoch).made(QUORUM);
        let made = made.ok_or_else(|| TestnetError::Unexpected(format!("epoch {} has no certificate", self.epoch)))?;
        let EpochDurations { dealt, agreed, held, erased, ballot } = made;
        report.say(format!(
            "epoch {}, {what}: dealt after {dealt} ms, agreed after {agreed} ms in ballot {ballot}, all new shares \
             confirmed after {held} ms, all old ones erased after {erased} ms",
            self.epoch
        ));
        report.note(&format!("epoch_{}", self.epoch), made.facts());
        report.note("disks", json!({ "shares_of_epoch": self.epoch, "at": custodians, "other_slots": 0 }));
        Ok(made)
    }

    fn refresh(&mut self, report: &mut Observed) -> Result<(), TestnetError> {
        self.mesh.run_as_admin(&["root", "refresh"])?;
        let made = self.next(report, "refreshed", &FIVE)?;
        self.refreshes.push(made);
        Ok(())
    }

    fn reshare(&mut self, report: &mut Observed, threshold: u8, to: &[&str]) -> Result<(), TestnetError> {
        let spec = format!("{threshold} of {}", to.join(" "));
        self.mesh.net.run_endorsed(self.mesh.tenant()?, &["root", "reshare", "--to", &spec])?;
        self.next(report, &format!("moved to {spec}"), to)?;
        Ok(())
    }

    /// Gets the key from the quorum keyring. Returns the root's public hash.
    fn opened(&self) -> Result<Value, TestnetError> {
        Ok(self.mesh.released(&self.mesh.net.all(), &self.keys.1, "quorum")?["root_public"].clone())
    }
}

const MESH: Step<CustodyChanges> = Step {
    name: "mesh",
    title: "Seven nodes in four clouds with a tenant on all of them, and a second tenant that will have no root",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder-1", "founder-2"], "acme", &["admin-1", "admin-2"])?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        for node in &scenario.mesh.net.nodes {
            let pid = node.pid().unwrap_or_default();
            report.say(format!("{:<8} {:<20} pid {pid}", node.place.name, node.place.zone));
        }
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const ROOT: Step<CustodyChanges> = Step {
    name: "root",
    title: "A root (3 of 5), a leased and a quorum key; two instances start to request them continuously",
    run: |scenario, report| {
        let proposed = scenario.mesh.propose_root(&[&format!("3 of {}", FIVE.join(" "))])?;
        let (root, took) = scenario.mesh.net.agree_on_root(scenario.mesh.tenant()?, &proposed)?;
        report.say(format!("root {root} created in {} ms", took.as_millis()));
        let (_, disks) = scenario.mesh.keyring("disks", Some(LEASE))?;
        let (_, vault) = scenario.mesh.keyring("vault", None)?;
        scenario.keys = (disks, vault);
        let second = scenario.mesh.enrol_two()?;
        let all = scenario.mesh.net.all();
        scenario.root = scenario.opened()?;
        scenario.mesh.released(&all, &scenario.keys.0, "leased")?;
        scenario.mesh.net.wait_slots(&all, &FIVE, 0)?;
        scenario.mesh.start_load(&second, &scenario.keys.1, &scenario.keys.0, RETRY_SECONDS)?;
        report.say(format!("the root's public hash: {}", scenario.root.as_str().unwrap_or_default()));
        report.note("root_public", scenario.root.clone());
        Ok(())
    },
};

const REFUSED: Step<CustodyChanges> = Step {
    name: "refused",
    title: "Impossible changes are refused, each with the reason, and have no effect",
    run: |scenario, report| {
        let lines: [(&str, &[&str], &str); 5] = [
            ("to one provider", &["root", "reshare", "--to", "2 of aws-1 aws-2 gcp-1"], "aws"),
            ("committee 2 of 1", &["root", "refresh", "--of-committee", "2"], "has no committee 2"),
            ("committee 0", &["root", "refresh", "--of-committee", "0"], "has no committee 0"),
            ("to a node that there is not", &["root", "reshare", "--to", "2 of aws-1 gcp-1 nowhere"], "nowhere"),
            ("one custodian enough", &["root", "reshare", "--to", "1 of aws-1 gcp-1 azure-1"], "1"),
        ];
        for (what, line, reason) in lines {
            let error = scenario.mesh.refused_command(line)?;
            let said = error["message"].as_str().unwrap_or_default().to_owned();
            promised!(said.contains(reason), "`{}` was refused for another reason: {error}", line.join(" "));
            report.say(format!("{what}: {said}"));
            report.note(what, error);
        }
        let net = &scenario.mesh.net;
        let empty = net.create_tenant("empty", &["admin-9"], &["aws/eu-west-1a"])?;
        let answer = net.cli_as("admin-9").with(["--tenant", &empty.id]).run(["root", "refresh"])?;
        let error = answer.error();
        promised!(error["message"].to_string().contains("has no live root"), "a tenant without a root: {error}");
        report.say(format!("a tenant without a root: {}", error["message"]));
        let shown = scenario.mesh.run_as_admin(&["root", "status"])?;
        promised!(shown.value["roots"][0]["changes"] == json!([]), "a change is pending: {}", shown.value);
        Ok(())
    },
};

const REFRESH: Step<CustodyChanges> = Step {
    name: "refresh",
    title: "New shares for the same five custodians: the old ones are erased, and every request succeeds",
    run: |scenario, report| scenario.refresh(report),
};

const TWICE: Step<CustodyChanges> = Step {
    name: "twice-more",
    title: "Two more refreshes",
    run: |scenario, report| {
        scenario.refresh(report)?;
        scenario.refresh(report)?;
        let of = |part: fn(&EpochDurations) -> u64| median(scenario.refreshes.iter().map(part).collect());
        let medians = [of(|made| made.dealt), of(|made| made.agreed), of(|made| made.held), of(|made| made.erased)];
        let medians = medians.map(Option::unwrap_or_default);
        report.say(format!(
            "median of three refreshes: dealt {} ms, agreed {} ms, confirmed {} ms, erased {} ms",
            medians[0], medians[1], medians[2], medians[3]
        ));
        report.note(
            "median_ms",
            json!({ "dealt": medians[0], "agreed": medians[1], "held": medians[2], "erased": medians[3] }),
        );
        Ok(())
    },
};

const MOVED: Step<CustodyChanges> = Step {
    name: "moved",
    title: "The shares move to 4 of 6 custodians; two of these are new, and one of the first five is removed",
    run: |scenario, report| {
        scenario.reshare(report, 4, &SIX)?;
        let shown = scenario.mesh.run_as_admin(&["root", "status"])?;
        let phrase = shown.text("/roots/0/committees/0/phrase")?;
        report.say(format!("keymesh root status: {phrase}"));
        Ok(())
    },
};

const BACK: Step<CustodyChanges> = Step {
    name: "back",
    title: "The shares move back to 3 of 5",
    run: |scenario, report| scenario.reshare(report, 3, &FIVE),
};

const ASKED: Step<CustodyChanges> = Step {
    name: "asked",
    title: "All requests of the instances returned keys",
    run: |scenario, report| {
        for (name, answers) in scenario.mesh.end_load(report)? {
            let other = answers.iter().filter_map(|asked| asked.root.as_deref()).find(|root| scenario.root != **root);
            promised!(other.is_none(), "{name} got another public key: {other:?}");
        }
        Ok(())
    },
};

const OPEN: Step<CustodyChanges> = Step {
    name: "open",
    title: "All nodes are killed and restarted: the public key is still the same, and the keys still open",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.kill(&net.all());
        net.start(&net.all())?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        let root = scenario.opened()?;
        promised!(root == scenario.root, "the root's public key changed from {} to {root}", scenario.root);
        scenario.mesh.released(&net.all(), &scenario.keys.0, "leased")?;
        net.wait_equal_where_held(&net.all(), EQUAL)?;
        report.say("both keys, sealed under the first epoch, open under the sixth");
        report.note("digests", net.digests(&net.all())?);
        Ok(())
    },
};
