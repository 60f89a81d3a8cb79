//! Approvals: every custodian withholds a machine's key until two users approve, and again after one of them denies.
//! Also a machine without evidence from a cloud, which enrols with a launcher's ticket.

use std::fs;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::instance::Instance;
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};

const INSTANCE: &str = "i-0aaaaaaaaaaaaaaa1";
const POLICY: &str = "permit (principal, action == Action::\"release\", resource) when { context.approvals >= 2 };\n";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Approvals {
    mesh: ScenarioMesh,
    /// A key of a leased keyring and one of a quorum keyring.
    keys: [(String, &'static str); 2],
}

impl ScenarioSteps for Approvals {
    const NAME: &'static str = "approvals";
    const ABOUT: &'static str =
        "a machine waits for its key until two users approve; one denial outweighs the approvals";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, ASKED, APPROVED, DENIED, ONCE, WITHDRAWN, JOINED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), keys: [(String::new(), "leased"), (String::new(), "quorum")] }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Approvals {
    fn run_as(&self, who: &str, line: &[&str]) -> Result<Value, TestnetError> {
        let tool = self.mesh.net.cli_as(who).with(["--tenant", &self.mesh.tenant()?.id]);
        tool.json(line.iter().copied()).map(|said| said.value)
    }

    /// Requests both keys, which must wait for approvals.
    fn waits(&self, report: &mut Observed) -> Result<(), TestnetError> {
        for (key, class) in &self.keys {
            let refused = self.mesh.refused(&self.mesh.net.all(), key, class)?;
            promised!(refused.message.contains("approve"), "{class}: {} ({})", refused.message, refused.code);
            report.say(format!("{class}: {} ({})", refused.message, refused.code));
        }
        Ok(())
    }
}

const MESH: Step<Approvals> = Step {
    name: "mesh",
    title: "A policy requires two approvals; Lea and Mia are approvers",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        let keys = [scenario.mesh.keyring("volumes", Some(60))?.1, scenario.mesh.keyring("vault", None)?.1];
        scenario.mesh.wait_block(1)?;
        let net = &scenario.mesh.net;
        for name in ["lea", "mia"] {
            net.new_person(name)?;
            let person = format!("{name}={}", net.key_of(name).display());
            net.run_endorsed(scenario.mesh.tenant()?, &["role", "grant", &person, "approver", "--scope", "payments"])?;
        }
        let file = net.dir.join("approvals.cedar");
        fs::write(&file, POLICY).map_err(TestnetError::io("write", &file))?;
        let file = file.display().to_string();
        net.run_endorsed(scenario.mesh.tenant()?, &["policy", "set", "payments", "--file", &file, "--yes"])?;
        let [leased, quorum] = keys;
        scenario.keys = [(leased, "leased"), (quorum, "quorum")];
        scenario.mesh.enrol("web-1", INSTANCE)?;
        report.say(POLICY.trim());
        Ok(())
    },
};

const ASKED: Step<Approvals> = Step {
    name: "asked",
    title: "A machine requests its keys and has to wait; Lea sees the request and the facts about the machine",
    run: |scenario, report| {
        scenario.waits(report)?;
        let listed = scenario.run_as("lea", &["approval", "list"])?;
        let waiting = listed["waiting"].as_array().map(Vec::len).unwrap_or_default();
        promised!(waiting == 2, "both keys should wait: {listed}");
        let refused = scenario.run_as("ann", &["audit", "--kind", "release", "--decision", "refused"])?;
        let reasons: Vec<&Value> =
            refused["records"].as_array().into_iter().flatten().map(|one| &one["reason"]).collect();
        promised!(
            reasons.iter().any(|reason| reason.as_str().is_some_and(|reason| reason.contains("0 of 2"))),
            "the audit log gives {reasons:?}"
        );
        let facts = scenario.run_as("ann", &["evidence", "facts", INSTANCE])?;
        promised!(facts["facts"]["launched_by"] == "deploy", "policies see other facts: {facts}");
        let net = &scenario.mesh.net;
        let line = ["--tenant", &scenario.mesh.tenant()?.id, "approval", "show", INSTANCE];
        report.say(net.text_as("lea", &line)?);
        Ok(())
    },
};

const APPROVED: Step<Approvals> = Step {
    name: "approved",
    title: "One approval is not enough, an admin's does not count, and the second one releases the keys",
    run: |scenario, report| {
        scenario.run_as("lea", &["approval", "approve", INSTANCE])?;
        let admin = scenario.mesh.refused_command(&["approval", "approve", INSTANCE])?;
        report.say(format!("an admin: {}", admin["message"].as_str().unwrap_or_default()));
        scenario.waits(report)?;
        scenario.run_as("mia", &["approval", "approve", INSTANCE])?;
        scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
        for (key, class) in &scenario.keys {
            scenario.mesh.released(&scenario.mesh.net.all(), key, class)?;
            report.say(format!("{class}: released"));
        }
        Ok(())
    },
};

const DENIED: Step<Approvals> = Step {
    name: "denied",
    title: "Mia changes her mind, and Lea's approval no longer has an effect",
    run: |scenario, report| {
        scenario.run_as("mia", &["approval", "deny", INSTANCE])?;
        scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
        scenario.waits(report)
    },
};

const ONCE: Step<Approvals> = Step {
    name: "once",
    title: "Both approve a single release, and the next request waits again",
    run: |scenario, report| {
        for who in ["lea", "mia"] {
            scenario.run_as(who, &["approval", "approve", INSTANCE, "--uses", "1", "--for", "1h"])?;
        }
        let all = scenario.mesh.net.all();
        scenario.mesh.net.wait_equal(&all, EQUAL)?;
        for (key, class) in &scenario.keys {
            // Another node than the one that releases the key knows this, too.
            scenario.mesh.released(&all[..1], key, class)?;
            let refused = scenario.mesh.refused(&all[1..], key, class)?;
            report.say(format!("{class}: released once, then: {} ({})", refused.message, refused.code));
        }
        Ok(())
    },
};

const WITHDRAWN: Step<Approvals> = Step {
    name: "withdrawn",
    title: "Both approve everything for a month, and the machine has to wait again after Lea withdraws that",
    run: |scenario, report| {
        for who in ["lea", "mia"] {
            scenario.run_as(who, &["approval", "approve", INSTANCE, "--any", "--for", "30d"])?;
        }
        let all = scenario.mesh.net.all();
        scenario.mesh.net.wait_equal(&all, EQUAL)?;
        for (key, class) in &scenario.keys {
            scenario.mesh.released(&all, key, class)?;
        }
        let withdrawn = scenario.run_as("lea", &["approval", "withdraw", INSTANCE])?;
        promised!(withdrawn["keys"].as_array().is_some_and(|keys| keys.len() == 2), "both keys: {withdrawn}");
        scenario.mesh.net.wait_equal(&all, EQUAL)?;
        scenario.waits(report)
    },
};

const JOINED: Step<Approvals> = Step {
    name: "joined",
    title: "A machine in a private rack enrols with a ticket that names it, once the admins allow that",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let tenant = scenario.mesh.tenant()?;
        let ticket = net.dir.join("rack-7.ticket").display().to_string();
        let issue = ["ticket", "issue", "--instance", "join:rack-7", "--out", &ticket];
        net.cli_as("deploy").with(["--tenant", &tenant.id]).json(issue)?;
        let (machine, copy) = (
            scenario.mesh.launch("rack-7", "i-0aaaaaaaaaaaaaaa7")?,
            scenario.mesh.launch("copy", "i-0aaaaaaaaaaaaaaa8")?,
        );
        let mut refused = |instance: &Instance, name: &str| {
            let answer = instance.agent().run(["enrol", "--join", name, "--ticket", &ticket])?;
            promised!(!answer.succeeded(), "{name} enrolled");
            let said = answer.printed().value["error"].as_str().unwrap_or_default().to_owned();
            report.say(format!("{name}: {}", said.lines().next().unwrap_or_default()));
            Ok::<(), TestnetError>(())
        };
        refused(&machine, "rack-7")?;
        net.run_endorsed(tenant, &["evidence", "trust", "--join-tokens"])?;
        net.wait_equal(&net.all(), EQUAL)?;
        refused(&machine, "rack-8")?;
        let enrolled = machine.agent().json(["enrol", "--join", "rack-7", "--ticket", &ticket])?;
        refused(&copy, "rack-7")?;
        report.say(format!("enrolled {}", enrolled.text("/facts/instance")?));
        Ok(())
    },
};
