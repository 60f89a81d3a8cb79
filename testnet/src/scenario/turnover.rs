//! A short form of `keymesh-sim decade` on real nodes: machines and colleagues come and go, and their past moves to the
//! nodes' archives.
//!
//! The reason of a revocation is in `archive.redb` only after the node has retired that revocation. So the file shows that
//! a node refuses the first machine from its archive, and not from its memory.

use std::fs;
use std::path::PathBuf;

use keymesh_server::disk::archive;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::instance::Instance;
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

/// Enough rounds for a node to archive several times.
const ROUNDS: usize = 8;
/// The number of machines in each round.
const MACHINES: usize = 4;
/// The reason for which the first machine is revoked.
const FIRST_REASON: &str = "the first machine is retired";
const NEW_NODE: Place = Place { name: "n4", zone: "aws/eu-west-1b" };

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Turnover {
    mesh: ScenarioMesh,
    key: String,
    /// The first machine that was retired.
    first: Option<Instance>,
}

impl ScenarioSteps for Turnover {
    const NAME: &'static str = "turnover";
    const ABOUT: &'static str = "machines and rights come and go; nodes archive the past, and can lose their archives";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, RETIRED, RESTARTED, DELETED, JOINED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new(), first: None }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Turnover {
    /// Launches and enrols a machine, which gets the key and is then revoked.
    fn use_machine(&self, number: usize, reason: &str) -> Result<Instance, TestnetError> {
        let net = &self.mesh.net;
        let machine = self.mesh.launch(format!("job-{number}").leak(), format!("i-0c{number:015}").leak())?;
        machine.enrol()?;
        net.wait_equal(&net.all(), EQUAL)?;
        machine.get(net, &net.all(), &self.key, "quorum", 60)?.done()?;
        self.mesh.run_as_admin(&["machine", "revoke", &machine.subject, "--reason", reason, "--yes"])?;
        Ok(machine)
    }

    fn archive(&self, node: usize) -> PathBuf {
        self.mesh.net.nodes[node].data().join(archive::FILE)
    }

    /// Checks that a node has archived the first machine, refuses it, and releases the key to the machine that still runs.
    fn check(&self, node: usize) -> Result<(), TestnetError> {
        let (net, path) = (&self.mesh.net, self.archive(node));
        net.wait("the first revocation in the archive", TIMEOUT, || {
            let bytes = fs::read(&path).map_err(TestnetError::io("read", &path))?;
            let found = memchr::memmem::find(&bytes, FIRST_REASON.as_bytes());
            Ok(found.map(drop).ok_or_else(|| format!("{} lacks it", path.display())))
        })?;
        self.mesh.released(&[node], &self.key, "quorum")?;
        let first = self.first.as_ref().ok_or_else(|| TestnetError::Unexpected("no machine was retired".into()))?;
        let (agent, ticket) = (first.agent_at(net, &[node], 60), first.ticket().as_os_str());
        let enrolled = agent.run(["enrol".as_ref(), "--ticket".as_ref(), ticket])?;
        for answer in [first.get(net, &[node], &self.key, "quorum", 60)?, enrolled] {
            let said = answer.printed().value;
            promised!(said["code"] == "refused", "`{}` should be refused: {said}", answer.command);
        }
        Ok(())
    }
}

const MESH: Step<Turnover> = Step {
    name: "mesh",
    title: "Three nodes with a tenant that forgets revoked machines after a second, and a machine that stays",
    run: |scenario, _| {
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        net.create_root(tenant, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(tenant)?;
        scenario.mesh.wait_block(1)?;
        (_, scenario.key) = scenario.mesh.keyring("vault", None)?;
        scenario.mesh.run_as_admin(&["machine", "forget", "--delay", "1s"])?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1").map(drop)
    },
};

const RETIRED: Step<Turnover> = Step {
    name: "retired",
    title: "In each round, machines enrol, get the key and are revoked, and a colleague replaces another one",
    run: |scenario, report| {
        scenario.first = Some(scenario.use_machine(0, FIRST_REASON)?);
        let (mesh, net) = (&scenario.mesh, &scenario.mesh.net);
        for round in 0..ROUNDS {
            for number in 1..=MACHINES {
                scenario.use_machine(round * MACHINES + number, "its job is done")?;
            }
            let name = format!("colleague-{round}");
            net.new_person(&name)?;
            mesh.run_as_admin(&["role", "grant", &format!("{name}={}", net.key_of(&name).display()), "auditor"])?;
            if let Some(previous) = round.checked_sub(1) {
                mesh.run_as_admin(&["role", "revoke", &format!("colleague-{previous}"), "auditor"])?;
            }
        }
        net.wait_equal(&net.all(), EQUAL)?;
        net.all().into_iter().try_for_each(|node| scenario.check(node))?;
        let statements = net.statements(mesh.tenant()?)?.len();
        report.say(format!("{} machines are revoked; the tenant has {statements} statements", ROUNDS * MACHINES + 1));
        report.say("each node has the first machine in its archive, and refuses it");
        report.note("statements", statements);
        Ok(())
    },
};

const RESTARTED: Step<Turnover> = Step {
    name: "restarted",
    title: "A node is killed, and starts with its archive",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.kill(&[0]);
        let took = net.start(&[0])?;
        net.wait_equal(&net.all(), EQUAL)?;
        report.say(format!("n1 answers after {} ms, and has the same digests as the others", took.as_millis()));
        scenario.check(0)
    },
};

const DELETED: Step<Turnover> = Step {
    name: "deleted",
    title: "All archives are deleted, and nothing is lost",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        // A custodian that starts alone gets no statements from peers, and signs none.
        let digests_alone = |node: usize| -> Result<_, TestnetError> {
            net.start(&[node])?;
            let digests = net.digests(&[node])?;
            net.stop(&[node], TIMEOUT);
            Ok(digests)
        };
        net.stop(&net.all(), TIMEOUT);
        for node in net.all() {
            let (before, path) = (digests_alone(node)?, scenario.archive(node));
            fs::remove_file(&path).map_err(TestnetError::io("remove", &path))?;
            let after = digests_alone(node)?;
            promised!(before == after, "with its archive, a node had {before}; without it, {after}");
        }
        report.say("each node computes the same digests from its own store");
        net.start(&net.all())?;
        net.wait_equal(&net.all(), EQUAL)?;
        net.all().into_iter().try_for_each(|node| scenario.check(node))
    },
};

const JOINED: Step<Turnover> = Step {
    name: "joined",
    title: "A new node gets the tenant, and archives its past, too",
    run: |scenario, report| {
        let new = scenario.mesh.net.join(NEW_NODE, "founder")?;
        let net = &scenario.mesh.net;
        net.wait_connected(&net.all(), TIMEOUT)?;
        scenario.mesh.run_as_admin(&["tenant", "place", NEW_NODE.name])?;
        let took = net.wait_equal(&net.all(), EQUAL)?;
        report.say(format!("n4 has the same digests as the others after {} ms", took.as_millis()));
        scenario.check(new)
    },
};
