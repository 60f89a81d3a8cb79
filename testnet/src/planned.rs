//! Meshes from `keymesh plan` on real processes, and the failures that their plans name.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use keymesh_advisor::planner::{Answers, BreakingPoint, Failure, Plan};
use keymesh_advisor::situation::{Operation, Verdict};
use keymesh_wire::text;
use serde_json::Value;

use crate::binaries::Binaries;
use crate::error::{TestnetError, promised};
use crate::ready_mesh::ReadyMesh;
use crate::report::{Observed, Step};
use crate::scenario::scenario_mesh::EQUAL;
use crate::testnet::{CaseSelection, TIMEOUT, Testnet};
use crate::tool::Tool;
use crate::topology::Place;

/// A lease time with which leases end soon after the custodians.
pub const SHORT_LEASE: Duration = Duration::from_secs(5);
/// The time for which the agent retries, in seconds.
const RETRY_SECONDS: u32 = 60;
/// The time for which the agent tries what must be refused, in seconds. It is longer than a node waits for custodians.
const REFUSAL_SECONDS: u32 = 3;
/// The maximum size of a plan or of a file of answers.
const BYTES: usize = 1 << 20;

/// A running mesh with its plan.
#[derive(Debug)]
pub struct PlannedMesh {
    pub mesh: ReadyMesh,
    pub plan: Plan,
}

/// Causes the failures that the plan says the mesh survives.
pub const SURVIVED: Step<PlannedMesh> = Step {
    name: "survived",
    title: "Everything fails that the plan says the mesh survives, one after another: keys are still released",
    run: |planned, report| planned.lose_what_it_survives(report),
};

/// Causes the failure that the mesh does not survive.
pub const ONE_MORE: Step<PlannedMesh> = Step {
    name: "one-more",
    title: "One node more fails than the mesh survives: releases stop, and continue once the nodes are back",
    run: |planned, report| planned.lose_one_more(report),
};

/// Reads a plan that `keymesh plan` wrote, or plans the mesh from a file of answers.
///
/// # Errors
/// [`TestnetError::Unexpected`] if the file is neither, or the mesh is impossible.
pub fn read(binaries: &Binaries, path: &Path) -> Result<Plan, TestnetError> {
    let wrong = TestnetError::Unexpected;
    let text = text::read(path, BYTES).map_err(|error| wrong(error.to_string()))?;
    let saved: Value = match serde_json::from_str(&text) {
        Ok(saved) => saved,
        Err(_) => {
            let keymesh = Tool::new(&binaries.keymesh, Path::new("/dev/null"));
            let line = ["--json".as_ref(), "plan".as_ref(), "--answers".as_ref(), path.as_os_str()];
            let answer = keymesh.run(line)?;
            if !answer.succeeded() {
                return Err(answer.error()["message"]
                    .as_str()
                    .map_or_else(|| answer.failed(), |why| wrong(why.to_owned())));
            }
            answer.printed().value
        }
    };
    let answers: Answers = serde_json::from_value(saved["answers"].clone())
        .map_err(|error| wrong(format!("{} is no plan: {error}; make one with `keymesh plan`", path.display())))?;
    // The plan follows from the answers, so that edited numbers in the file have no effect.
    Plan::of(&answers).map_err(|error| wrong(format!("{}: {error}", path.display())))
}

/// Returns the places of the planned nodes.
pub fn places(plan: &Plan) -> Vec<Place> {
    plan.nodes.iter().map(|node| Place::named(&node.name, &node.zone)).collect()
}

impl PlannedMesh {
    /// Starts a process for each planned node, and sets up a tenant with keys and a machine. `dir` is as for
    /// [`Testnet::new`], `lease` as for [`ReadyMesh::start`].
    pub fn start(binaries: Binaries, plan: Plan, dir: Option<&Path>, lease: Duration) -> Result<Self, TestnetError> {
        let net = Testnet::new(binaries, &places(&plan), dir)?;
        let mesh = ReadyMesh::planned(net, &plan, lease)?;
        // Changes of rights need the first block.
        mesh.net.wait_block(&mesh.tenant, 1)?;
        Ok(Self { mesh, plan })
    }

    fn lose_what_it_survives(&self, report: &mut Observed) -> Result<(), TestnetError> {
        let mut failures = self.plan.survived_failures();
        if self.mesh.net.extent == CaseSelection::Sample {
            // The last one is the largest that does not depend on which nodes fail.
            failures.drain(..failures.len() - 1);
        }
        let mut lost: BTreeSet<BTreeSet<&str>> = BTreeSet::new();
        for (number, Failure { what, nodes }) in failures.iter().enumerate() {
            let names: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
            if !lost.insert(names.clone()) {
                continue;
            }
            let (down, up) = self.split(&names);
            self.mesh.net.kill(&down);
            self.expect_releases(&up)?;
            let changes =
                match self.plan.situation().without(|node| names.contains(&*node.name)).works(Operation::RightsChange)
                    == Verdict::Yes
                {
                    true => {
                        self.grant_role(&format!("auditor-{number}"))?;
                        ", and a role is granted"
                    }
                    false => "",
                };
            report.say(format!("{what} ({}): keys are released{changes}", self.mesh.net.names(&down).join(", ")));
            self.restart(&down)?;
        }
        report.note("failures", lost.len());
        Ok(())
    }

    fn lose_one_more(&self, report: &mut Observed) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        let BreakingPoint { survived, one_more } = self.plan.breaking_point();
        let (down, up) = self.split(&survived.iter().chain([&one_more]).map(String::as_str).collect());
        net.kill(&down);
        let killed = Instant::now();
        for class in ["quorum", "leased"] {
            net.wait("a refusal for lack of custodians", TIMEOUT, || {
                // Leases that began earlier end soon.
                let may_be_leased = class == "leased" && killed.elapsed() < 3 * SHORT_LEASE;
                let refused = self.refusal(&up, class)?;
                promised!(refused.is_some() || may_be_leased, "a {class} key was released without a quorum");
                Ok(if refused.as_deref() == Some("quorum-unavailable") { Ok(()) } else { Err(format!("{refused:?}")) })
            })?;
        }
        report.say(format!("without {}, no key is released", net.names(&down).join(", ")));
        report.note("down", net.names(&down));
        self.restart(&down)?;
        self.expect_releases(&net.all())?;
        report.say("with all nodes, keys are released again");
        Ok(())
    }

    /// Returns the indexes of the nodes with these names, and of all others.
    fn split(&self, names: &BTreeSet<&str>) -> (Vec<usize>, Vec<usize>) {
        let net = &self.mesh.net;
        net.all().into_iter().partition(|node| names.contains(net.nodes[*node].place.name))
    }

    fn key(&self, class: &str) -> String {
        if class == "leased" { self.mesh.leased.to_string() } else { self.mesh.quorum.to_string() }
    }

    /// Requests a key of each class from these nodes.
    fn expect_releases(&self, up: &[usize]) -> Result<(), TestnetError> {
        for class in ["leased", "quorum"] {
            self.mesh.instance.get(&self.mesh.net, up, &self.key(class), class, RETRY_SECONDS)?.done()?;
        }
        Ok(())
    }

    /// Requests a key from these nodes. Returns the code of the refusal, or `None` if the key was released.
    fn refusal(&self, up: &[usize], class: &str) -> Result<Option<String>, TestnetError> {
        let answer = self.mesh.instance.get(&self.mesh.net, up, &self.key(class), class, REFUSAL_SECONDS)?;
        let code = answer.printed().value["code"].as_str().unwrap_or_default().to_owned();
        Ok((!answer.succeeded()).then_some(code))
    }

    /// Grants a role to a new person, and waits until it is in effect.
    fn grant_role(&self, name: &str) -> Result<(), TestnetError> {
        let (net, tenant) = (&self.mesh.net, &self.mesh.tenant);
        net.new_person(name)?;
        let person = format!("{name}={}", net.key_of(name).display());
        net.run_as_admin(tenant, &["role", "grant", &person, "auditor"])?;
        net.wait("the role", EQUAL, || {
            let shown = net.run_as_admin(tenant, &["tenant", "show"])?.value;
            let is_granted = shown["grants"].as_array().into_iter().flatten().any(|grant| grant["name"] == name);
            Ok(if is_granted { Ok(()) } else { Err(shown["grants"].to_string()) })
        })?;
        Ok(())
    }

    fn restart(&self, nodes: &[usize]) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        net.start(nodes)?;
        net.wait_connected(&net.all(), TIMEOUT)?;
        net.wait_equal(&net.all(), EQUAL)?;
        Ok(())
    }
}
