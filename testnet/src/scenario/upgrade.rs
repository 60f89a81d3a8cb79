//! An upgrade from 0.5.0: the nodes switch to today's program one by one, while machines and clients keep requesting keys.
//!
//! Agents, gateways and the command line stay at 0.5.0 until the end, because their owners upgrade them independently.

use std::fs;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::binaries::Binaries;
use crate::clients::{CLUSTER, ClientSite};
use crate::error::{TestnetError, promised};
use crate::load::Load;
use crate::protocols::RequestError;
use crate::released;
use crate::report::{Observed, Step};
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

/// The time for which an agent retries, in seconds.
const RETRY_SECONDS: u32 = 10;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Upgrade {
    mesh: ScenarioMesh,
    today: Binaries,
    site: Option<ClientSite>,
    /// A key of a leased keyring and one of a quorum keyring.
    keys: (String, String),
}

impl ScenarioSteps for Upgrade {
    const NAME: &'static str = "upgrade";
    const ABOUT: &'static str = "a mesh of 0.5.0 is upgraded to today's programs, node by node: every request succeeds";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, FIRST, SHARES, UPGRADED, BACK, CLIENTS];

    fn new(net: Testnet) -> Self {
        let today = net.binaries.clone();
        Self { mesh: ScenarioMesh::new(net), today, site: None, keys: Default::default() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Upgrade {
    /// Restarts a node with another program.
    fn restart(&mut self, node: usize, program: &Binaries) -> Result<(), TestnetError> {
        let net = &mut self.mesh.net;
        net.stop(&[node], TIMEOUT);
        net.nodes[node].program = Some(program.keymesh.clone());
        net.start(&[node])?;
        let all = net.all();
        net.wait_connected(&all, EQUAL)?;
        net.wait_equal(&all, EQUAL)?;
        Ok(())
    }

    /// Verifies that all requests have succeeded so far, that the instance gets a key that was created just now, and that the
    /// gateways serve each client.
    fn expect_uninterrupted(&self, report: &mut Observed, name: &str) -> Result<(), TestnetError> {
        let made = self.mesh.run_as_admin(&["key", "create", &format!("payments/vault/{name}")])?.text("/key")?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL)?;
        self.mesh.released(&self.mesh.net.all(), &made, "quorum")?;
        let site = self.site.as_ref().ok_or_else(|| TestnetError::Unexpected("no gateway runs".to_owned()))?;
        site.wait_answering(&self.mesh.net)?;
        for client in site.settings.clients()? {
            let failed = |error: RequestError| TestnetError::Unexpected(format!("{}: {error}", client.name()));
            client.use_key().map_err(failed)?;
        }
        let load = self.mesh.load()?;
        load.expect_no_failures()?;
        let given = load.given();
        report.say(format!("{} leased and {} quorum keys released so far, no request refused", given[0], given[1]));
        Ok(())
    }
}

/// Lets custodians replace their shares, which needs all of them.
fn refresh(scenario: &Upgrade) -> Result<(), TestnetError> {
    scenario.mesh.run_as_admin(&["root", "refresh", "--wait"]).map(drop)
}

const MESH: Step<Upgrade> = Step {
    name: "mesh",
    title: "Three nodes, a tenant, two machines that request keys, and gateways with clients, all with 0.5.0",
    run: |scenario, report| {
        let released = released::programs(&scenario.today)?;
        scenario.mesh.net.use_programs(released);
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        net.create_root(tenant, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(tenant)?;
        let (_, disks) = scenario.mesh.keyring("disks", Some(3))?;
        let (_, vault) = scenario.mesh.keyring("vault", None)?;
        scenario.keys = (disks, vault);
        let second = scenario.mesh.enrol_two()?;
        let net = &scenario.mesh.net;
        let all = net.all();
        let agents =
            (scenario.mesh.instance()?.agent_at(net, &all, RETRY_SECONDS), second.agent_at(net, &all, RETRY_SECONDS));
        scenario.site = Some(ClientSite::start(net, scenario.mesh.tenant()?)?);
        scenario.mesh.load = Some(Load::start(vec![
            ("web-1", agents.0, scenario.keys.0.clone(), "leased"),
            ("web-2", agents.1, scenario.keys.1.clone(), "quorum"),
        ]));
        scenario.expect_uninterrupted(report, "before")
    },
};

const FIRST: Step<Upgrade> = Step {
    name: "first",
    title: "The first node switches to today's program, and both command lines administer the mesh of two versions",
    run: |scenario, report| {
        let (released, today) = (scenario.mesh.net.binaries.clone(), scenario.today.clone());
        scenario.restart(0, &today)?;
        for (programs, name) in [(today, "by-today"), (released, "by-release")] {
            scenario.mesh.net.use_programs(programs);
            refresh(scenario)?;
            scenario.expect_uninterrupted(report, name)?;
        }
        Ok(())
    },
};

const SHARES: Step<Upgrade> = Step {
    name: "shares",
    title: "A node of each version loses its share, and gets it back from the others",
    run: |scenario, report| {
        for (node, name) in [(0, "repaired-today"), (2, "repaired-release")] {
            let net = &mut scenario.mesh.net;
            let slots = net.nodes[node].dir.join("data/slots");
            let shares = || fs::read_dir(&slots).map(Iterator::count).map_err(TestnetError::io("read", &slots));
            promised!(shares()? > 0, "{} has no share", slots.display());
            net.stop(&[node], TIMEOUT);
            fs::remove_dir_all(&slots).map_err(TestnetError::io("remove", &slots))?;
            net.start(&[node])?;
            net.wait("the repair", TIMEOUT, || Ok(if shares()? > 0 { Ok(()) } else { Err("no share".to_owned()) }))?;
            net.wait_connected(&net.all(), EQUAL)?;
            scenario.expect_uninterrupted(report, name)?;
        }
        Ok(())
    },
};

const UPGRADED: Step<Upgrade> = Step {
    name: "upgraded",
    title: "The other nodes switch one by one",
    run: |scenario, report| {
        for (node, name) in [(1, "second"), (2, "third")] {
            scenario.restart(node, &scenario.today.clone())?;
            scenario.expect_uninterrupted(report, name)?;
        }
        refresh(scenario)
    },
};

const BACK: Step<Upgrade> = Step {
    name: "back",
    title: "One node returns to 0.5.0, serves, and is upgraded again",
    run: |scenario, report| {
        scenario.restart(1, &scenario.mesh.net.binaries.clone())?;
        scenario.mesh.released(&[1], &scenario.keys.1, "quorum")?;
        scenario.expect_uninterrupted(report, "returned")?;
        scenario.restart(1, &scenario.today.clone())?;
        scenario.expect_uninterrupted(report, "again")
    },
};

const CLIENTS: Step<Upgrade> = Step {
    name: "clients",
    title: "The gateways and the command line switch to today's programs",
    run: |scenario, report| {
        scenario.mesh.net.use_programs(scenario.today.clone());
        for gateway in scenario.site.iter_mut().flat_map(|site| &mut site.gateways) {
            gateway.start(&scenario.mesh.net, CLUSTER.name)?;
        }
        scenario.expect_uninterrupted(report, "after")
    },
};
