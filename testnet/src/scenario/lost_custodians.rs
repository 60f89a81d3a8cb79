//! Two of five custodians are destroyed. Before that, revocations and similar decisions are undone.
//!
//! One of the five may be dishonest, so decisions need four. Without the two, keys are still released and created, but
//! roles cannot take effect and shares cannot be refreshed. The admins declare the two lost. The remaining three then
//! continue without them and create new shares with two other nodes.

use std::time::Instant;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh, say_refused};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{FOUR_CLOUDS, Place};

/// The initial custodians.
const FIVE: &str = "3 of aws-1 aws-2 gcp-1 gcp-2 azure-1";
/// The custodians whose machines are destroyed.
const LOST: [&str; 2] = ["gcp-2", "azure-1"];
/// The final custodians.
const AFTERWARDS: &str = "3 of aws-1 aws-2 gcp-1 azure-2 own-1";
/// The instance that requests keys.
const INSTANCE: &str = "i-0aaaaaaaaaaaaaaa1";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct LostCustodians {
    mesh: ScenarioMesh,
    key: String,
}

impl ScenarioSteps for LostCustodians {
    const NAME: &'static str = "lost-custodians";
    const ABOUT: &'static str = "two of five custodians are destroyed and replaced; revocations are lifted";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, LIFTED, DESTROYED, RESHARED, AFTER];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl LostCustodians {
    /// Returns the remaining nodes.
    fn left(&self) -> Vec<usize> {
        let net = &self.mesh.net;
        net.all().into_iter().filter(|node| !LOST.contains(&net.nodes[*node].place.name)).collect()
    }

    /// Runs a command that all admins must endorse. Describes how long it took to be in effect.
    fn agreed(&self, line: &[&str]) -> Result<String, TestnetError> {
        let started = Instant::now();
        self.mesh.net.run_endorsed(self.mesh.tenant()?, line)?;
        Ok(format!("in effect after {} ms, including the time of three commands", started.elapsed().as_millis()))
    }

    fn given(&self) -> Result<Value, TestnetError> {
        self.mesh.released(&self.left(), &self.key, "quorum")
    }
}

const MESH: Step<LostCustodians> = Step {
    name: "mesh",
    title: "Seven nodes in four clouds, five of them custodians, final rights, and an instance with a key",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let proposed = scenario.mesh.propose_root(&[FIVE])?;
        net.agree_on_root(tenant, &proposed)?;
        net.set_up_releases(tenant)?;
        let took = scenario.mesh.wait_block(1)?;
        report.say(format!("rights are final after at most {} ms", took.as_millis()));
        (_, scenario.key) = scenario.mesh.keyring("vault", None)?;
        scenario.mesh.enrol("web-1", INSTANCE)?;
        scenario.given()?;
        Ok(())
    },
};

const LIFTED: Step<LostCustodians> = Step {
    name: "lifted",
    title: "A revocation, a key's suspension and its destruction are undone, and the instance gets its key again",
    run: |scenario, report| {
        let path = "payments/vault/web";
        for (refuse, back) in [
            (vec!["instance", "revoke", INSTANCE, "--reason", "lost", "--yes"], vec!["revocation", "lift", INSTANCE]),
            (vec!["key", "suspend", path, "--yes"], vec!["key", "resume", path]),
            (vec!["key", "destroy", path, "--yes"], vec!["key", "destroy", path, "--cancel"]),
        ] {
            scenario.mesh.net.run_endorsed(scenario.mesh.tenant()?, &refuse)?;
            scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
            let refused = scenario.mesh.refused(&scenario.left(), &scenario.key, "quorum")?;
            say_refused(report, &refuse[..2].join(" "), &refused);
            let took = scenario.agreed(&back)?;
            scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
            scenario.given()?;
            report.say(format!("{}: {took}", back[..2].join(" ")));
        }
        Ok(())
    },
};

const DESTROYED: Step<LostCustodians> = Step {
    name: "destroyed",
    title: "Two custodians are lost with their disks: keys are released and created, but no role takes effect",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let lost: Vec<usize> = LOST.iter().map(|name| net.at(name)).collect();
        net.kill(&lost);
        for node in &lost {
            let data = net.nodes[*node].data();
            std::fs::remove_dir_all(&data).map_err(TestnetError::io("remove", &data))?;
        }
        scenario.given()?;
        scenario.mesh.run_as_admin(&["key", "create", "payments/vault/other"])?;
        net.new_person("eve")?;
        let eve = format!("eve={}", net.key_of("eve").display());
        net.run_endorsed(scenario.mesh.tenant()?, &["role", "grant", &eve, "auditor"])?;
        let shown = scenario.mesh.run_as_admin(&["tenant", "show"])?.value;
        let has_role =
            shown["grants"].as_array().is_some_and(|grants| grants.iter().any(|grant| grant["name"] == "eve"));
        promised!(!has_role, "a role took effect without the confirmation of four custodians");
        report.say("eve's role has both signatures and waits for the custodians");
        Ok(())
    },
};

const RESHARED: Step<LostCustodians> = Step {
    name: "reshared",
    title: "The admins declare both lost, and the remaining three create new shares with two other nodes",
    run: |scenario, report| {
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let reshare = |lost: &[&'static str]| {
            let line = ["root", "reshare", "--to", AFTERWARDS, "--lost"].into_iter().chain(lost.iter().copied());
            line.collect::<Vec<&str>>()
        };
        let refused = scenario.mesh.refused_command(&reshare(&["aws-2"]))?;
        let why = refused["message"].as_str().unwrap_or_default();
        promised!(why.contains("answers"), "a node that answers was declared lost: {refused}");
        report.say(why);
        // The first run declares the nodes lost, the second one moves the shares. Each needs both admins.
        net.wait("the proposal of the reshare", TIMEOUT, || {
            let said = net.run_endorsed(tenant, &reshare(&LOST))?.value;
            Ok(if said["change"].is_string() { Ok(()) } else { Err("the nodes are declared lost".to_owned()) })
        })?;
        let started = Instant::now();
        net.wait_epoch(tenant, &scenario.left(), 1, None, TIMEOUT)?;
        report.say(format!("new shares after {} ms: {AFTERWARDS}", started.elapsed().as_millis()));
        Ok(())
    },
};

const AFTER: Step<LostCustodians> = Step {
    name: "after",
    title: "Everything works again: the pending role, releases, and one more change",
    run: |scenario, report| {
        scenario.given()?;
        scenario.mesh.net.wait("the pending role", EQUAL, || {
            let shown = scenario.mesh.run_as_admin(&["tenant", "show"])?.value;
            let names = shown["grants"].as_array().into_iter().flatten().filter_map(|grant| grant["name"].as_str());
            Ok(if names.clone().any(|name| name == "eve") { Ok(()) } else { Err(names.collect::<Vec<_>>().join(", ")) })
        })?;
        report.say(scenario.agreed(&["tenant", "set", "--endorsements", "1"])?);
        let shown = scenario.mesh.run_as_admin(&["tenant", "show"])?.value;
        promised!(shown["endorsements"] == 1, "{} endorsements are needed", shown["endorsements"]);
        Ok(())
    },
};
