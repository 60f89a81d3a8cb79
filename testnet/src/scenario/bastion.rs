//! A root on the tenant's own hardware, at two sites whose firewalls block inbound connections.
//!
//! Users and machines are in the cloud and reach only two nodes there, the bastions. The custodians connect to these, and
//! the bastions pass on what the custodians send to each other. At the end, this works without UDP.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use keymesh_wire::api::Status;

use super::ScenarioSteps;
use super::scenario_mesh::{ScenarioMesh, root_line};
use crate::error::{TestnetError, promised};
use crate::instance::{Instance, Launch};
use crate::networks::Networks;
use crate::report::{Observed, Step};
use crate::testnet::{TIMEOUT, Testnet, difference};
use crate::topology::{Addresses, Place};

/// The nodes, first those in clouds.
const PLACES: [Place; 5] = [
    Place { name: "b1", zone: "aws/eu-west-1a" },
    Place { name: "b2", zone: "gcp/europe-west4-b" },
    Place { name: "c1", zone: "bank/hall-1" },
    Place { name: "c2", zone: "bank/hall-2" },
    Place { name: "c3", zone: "bank/hall-3" },
];
const BASTIONS: [usize; 2] = [0, 1];
const CUSTODIANS: [usize; 3] = [2, 3, 4];
/// The custodians of each site.
const SITES: [&[usize]; 2] = [&[2, 3], &[4]];
/// The custodian that is alone at its site.
const ALONE: usize = 4;
const ROOT: &str = "2 of c1 c2 c3";
/// The time for which the agent retries, in seconds.
const RETRY_SECONDS: u32 = 60;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Bastion {
    mesh: ScenarioMesh,
    networks: Option<Networks>,
    instance: Option<Instance>,
    /// A key of a leased keyring and one of a quorum keyring.
    keys: (String, String),
}

impl ScenarioSteps for Bastion {
    const NAME: &'static str = "bastion";
    const ABOUT: &'static str =
        "custodians behind firewalls that block inbound connections serve machines in clouds; needs root";
    const PLACES: &'static [Place] = &PLACES;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("ip", "iproute2"), ("nft", "nftables")];
    const STEPS: &'static [Step<Self>] = &[MESH, STATUS, ROOT_CREATED, RELEASED, REPAIRED, WITHOUT_UDP];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), networks: None, instance: None, keys: Default::default() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

/// Returns the address of a node.
fn address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, 11 + u8::try_from(node).unwrap_or_default())
}

fn addresses(nodes: &[usize]) -> Vec<Ipv4Addr> {
    nodes.iter().copied().map(address).collect()
}

impl Bastion {
    fn networks(&self) -> Result<&Networks, TestnetError> {
        self.networks.as_ref().ok_or_else(|| TestnetError::Unexpected("the networks do not exist".into()))
    }

    /// Starts custodians, each at its site.
    fn start_custodians(&self, custodians: &[usize]) -> Result<(), TestnetError> {
        for (site, nodes) in self.networks()?.sites.iter().zip(SITES) {
            let nodes: Vec<usize> = nodes.iter().copied().filter(|node| custodians.contains(node)).collect();
            site.within(|| self.mesh.net.start(&nodes))??;
        }
        Ok(())
    }

    /// Returns the status of a node. Only its own site can reach a custodian.
    fn status(&self, node: usize) -> Result<Status, TestnetError> {
        let net = &self.mesh.net;
        let site = self.networks()?.sites.iter().zip(SITES).find(|(_, nodes)| nodes.contains(&node));
        Ok(match site {
            Some((site, _)) => site.within(|| net.status(node))??,
            None => net.status(node)?,
        })
    }

    /// Like [`Testnet::wait_equal`], for all nodes on both sides of the firewalls.
    fn wait_equal(&self) -> Result<Duration, TestnetError> {
        self.mesh.net.wait("equal digests", TIMEOUT, || {
            let mut held = Vec::new();
            for (node, place) in PLACES.iter().enumerate() {
                held.push((place.name, self.status(node)?.documents));
            }
            Ok(difference(&held))
        })
    }

    /// Waits until the bastions are connected to all nodes, and all custodians reach each other.
    fn wait_connected(&self) -> Result<Duration, TestnetError> {
        let net = &self.mesh.net;
        net.wait("connections through the firewalls", TIMEOUT, || {
            for node in net.all() {
                let status = self.status(node)?;
                let reached = status.peers.iter().filter(|peer| peer.reachable || peer.relayed).count();
                if reached < PLACES.len() - 1 {
                    return Ok(Err(format!("{} reaches {reached} other nodes", PLACES[node].name)));
                }
            }
            Ok(Ok(()))
        })
    }

    /// Lets the instance request both keys from the bastions.
    fn request_keys(&self, report: &mut Observed) -> Result<(), TestnetError> {
        let instance = self.instance.as_ref();
        let instance = instance.ok_or_else(|| TestnetError::Unexpected("no instance is enrolled".into()))?;
        for (key, class) in [(&self.keys.0, "leased"), (&self.keys.1, "quorum")] {
            let answer = instance.get(&self.mesh.net, &BASTIONS, key, class, RETRY_SECONDS)?;
            let took = answer.took.as_millis();
            answer.done()?;
            report.say(format!("the machine got a key of class {class} in {took} ms"));
        }
        Ok(())
    }
}

const MESH: Step<Bastion> = Step {
    name: "mesh",
    title: "Two bastions in clouds and three custodians behind firewalls, all admitted from the cloud",
    run: |scenario, report| {
        let net = &mut scenario.mesh.net;
        let sites = SITES.map(addresses);
        let sites = sites.each_ref().map(Vec::as_slice);
        let networks = Networks::connect(&addresses(&BASTIONS), &sites, &net.dir.join("commands.log"))?;
        // This thread stays in the cloud, where users and machines are.
        networks.cloud.enter()?;
        scenario.networks = Some(networks);
        for (index, node) in net.nodes.iter_mut().enumerate() {
            let at = |port| SocketAddr::from((address(index), port));
            node.addresses = Addresses { mesh: at(7400), door: at(7401) };
            if CUSTODIANS.contains(&index) {
                let hints = addresses(&BASTIONS).into_iter().map(|bastion| format!("--hint={bastion}:7401"));
                node.options = hints.chain(["--unreachable".to_owned()]).collect();
            }
        }
        net.found("testnet", &["founder"], 1)?;
        net.init_nodes()?;
        net.start(&BASTIONS)?;
        scenario.start_custodians(&CUSTODIANS)?;
        scenario.mesh.net.propose_admission("founder")?;
        let took = scenario.wait_connected()?;
        report.say(format!("all nodes reach each other {} ms after the admission", took.as_millis()));
        Ok(())
    },
};

const STATUS: Step<Bastion> = Step {
    name: "status",
    title: "Seen from the cloud, the custodians are connected",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let mut took = Duration::ZERO;
        net.wait("connections between custodians and bastions", TIMEOUT, || {
            let answer = net.cli().run(["status"])?;
            took = answer.took;
            let shown = answer.printed().value;
            for name in CUSTODIANS.map(|custodian| PLACES[custodian].name) {
                let node = shown["nodes"].as_array().into_iter().flatten().find(|node| node["name"] == name);
                let bastions = node.and_then(|node| node["connected_to"].as_array()).map_or(0, Vec::len);
                if bastions != BASTIONS.len() {
                    return Ok(Err(format!("{name} is connected to {bastions} bastions: {shown}")));
                }
            }
            Ok(Ok(()))
        })?;
        report.say(format!("{}\n(after {} ms)", net.status_text()?, took.as_millis()));
        Ok(())
    },
};

const ROOT_CREATED: Step<Bastion> = Step {
    name: "root",
    title: "A root only on the bank's hardware is refused until the tenant declares this hardware its own",
    run: |scenario, report| {
        let mesh = &mut scenario.mesh;
        mesh.create_tenant("acme", &["ann"], &PLACES.map(|place| place.zone))?;
        mesh.wait_block(1)?;
        let refused = mesh.refused_command(&root_line(&[ROOT]))?;
        let why = refused["message"].as_str().unwrap_or_default();
        promised!(why.contains("provider bank"), "refused for another reason: {refused}");
        for node in CUSTODIANS {
            mesh.run_as_admin(&["tenant", "place", PLACES[node].name, "--own"])?;
        }
        let proposed = mesh.propose_root(&[ROOT])?;
        let (_, took) = mesh.net.agree_on_root(mesh.tenant()?, &proposed)?;
        report.say(format!("created in {} ms by custodians that cannot connect to each other", took.as_millis()));
        let trust = mesh.run_as_admin(&["tenant", "trust-report"])?;
        let own = trust.list("/own_hardware")?.len();
        promised!(own == CUSTODIANS.len(), "the trust report names {own} nodes on own hardware: {}", trust.value);
        Ok(())
    },
};

const RELEASED: Step<Bastion> = Step {
    name: "released",
    title: "A machine in the cloud, which knows only the bastions, enrols and gets keys",
    run: |scenario, report| {
        let mesh = &scenario.mesh;
        let tenant = mesh.tenant()?;
        mesh.net.set_up_releases(tenant)?;
        (_, scenario.keys.0) = mesh.keyring("disks", Some(60))?;
        (_, scenario.keys.1) = mesh.keyring("vault", None)?;
        let config = mesh.net.dir.join("agent.toml");
        mesh.run_as_admin(&["agent", "config", "--out", &config.to_string_lossy()])?;
        let text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
        let knows = |nodes: &[usize]| addresses(nodes).iter().filter(|ip| text.contains(&ip.to_string())).count();
        promised!(knows(&BASTIONS) == 2 && knows(&CUSTODIANS) == 0, "the agent's configuration is:\n{text}");
        let launch = Launch {
            name: "web-1",
            id: "i-0aaaaaaaaaaaaaaa1",
            zone: "eu-west-1a",
            launcher: "deploy",
            tenant: &tenant.id,
            nodes: &BASTIONS,
        };
        let instance = Instance::launch(&mesh.net, launch)?;
        instance.enrol()?;
        scenario.wait_equal()?;
        scenario.instance = Some(instance);
        scenario.request_keys(report)
    },
};

const REPAIRED: Step<Bastion> = Step {
    name: "repaired",
    title: "A custodian loses its share and gets it again from the other site",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.wait_slots(&[ALONE], &[PLACES[ALONE].name], 0)?;
        net.stop(&[ALONE], TIMEOUT);
        let slots = net.nodes[ALONE].data().join("slots");
        for slot in fs::read_dir(&slots).map_err(TestnetError::io("list", &slots))? {
            let slot = slot.map_err(TestnetError::io("list", &slots))?.path();
            fs::remove_file(&slot).map_err(TestnetError::io("remove", &slot))?;
        }
        scenario.start_custodians(&[ALONE])?;
        let took = net.wait("the repair of the share", TIMEOUT, || {
            let slots = net.nodes[ALONE].slots()?;
            Ok(if slots.iter().any(|slot| slot.share().is_some()) { Ok(()) } else { Err(format!("{slots:?}")) })
        })?;
        report.say(format!("repaired after {} ms", took.as_millis()));
        Ok(())
    },
};

const WITHOUT_UDP: Step<Bastion> = Step {
    name: "without-udp",
    title: "The firewalls also block outbound UDP: the custodians restart, refresh the shares, and still release keys",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.stop(&CUSTODIANS, TIMEOUT);
        scenario.networks()?.block_udp()?;
        scenario.start_custodians(&CUSTODIANS)?;
        scenario.wait_connected()?;
        scenario.mesh.run_as_admin(&["root", "refresh"])?;
        net.wait_epoch(scenario.mesh.tenant()?, &BASTIONS, 1, None, TIMEOUT)?;
        scenario.request_keys(report)?;
        let blocked = scenario.networks()?.blocked()?;
        promised!(blocked == 0, "nodes or users tried {blocked} times to connect to a custodian");
        report.say("during the whole scenario, no node or user tried to connect to a custodian");
        Ok(())
    },
};
