//! Three machines with Debian 13 and the packages become a mesh that opens a volume, with the commands of the manual.

use std::net::Ipv4Addr;
use std::time::Instant;

use super::ScenarioSteps;
use crate::error::{TestnetError, promised};
use crate::guest;
use crate::guest::debian::{Machine, System};
use crate::manual;
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};

/// The section of `docs/planning.md` with the commands.
const SECTION: &str = "A first mesh";

/// The line in the manual that differs on each machine.
const OWN: &str = "NAME=n1 ZONE=aws/eu-west-1a ADDRESS=10.0.0.1";

/// Lets the commands of the manual wait longer, because emulated machines answer slowly.
const PATIENCE: &str = r#"keymesh() { command keymesh --timeout 30s "$@"; }"#;

/// Waits until a node answers. Argument: its address.
const ANSWERS: &str = "for _ in $(seq 600); do\n\
    if (exec 3<>/dev/tcp/ADDRESS/7401) 2>/dev/null; then exit; fi\n\
    sleep 1\n\
    done\n\
    journalctl --unit keymesh --lines 20 --no-pager\n\
    exit 1";

/// State that the steps share.
#[derive(Debug)]
pub struct Packages {
    net: Testnet,
    machines: Vec<Machine>,
}

impl ScenarioSteps for Packages {
    const NAME: &'static str = "packages";
    const ABOUT: &'static str =
        "machines with Debian's and keymesh's packages open a volume, as in the manual; needs root";
    const PLACES: &'static [Place] = &[];
    const NEEDS: &'static [(&'static str, &'static str)] = guest::NEEDS;
    const STEPS: &'static [Step<Self>] = &[MACHINES, NODES, MESH, VOLUME];

    fn new(net: Testnet) -> Self {
        Self { net, machines: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.net
    }
}

/// Runs a block of the section on a machine, and reports what it prints.
fn follow(machine: &mut Machine, block: usize, report: &mut Observed) -> Result<(), TestnetError> {
    let page = manual::read("planning.md");
    let blocks = manual::commands(&page, SECTION);
    promised!(blocks.len() == 4, "the section `{SECTION}` has {} blocks, but this scenario runs 4", blocks.len());
    let own = THREE_NODES.iter().zip(addresses()).find(|(_, address)| *address == machine.address);
    let own = own.map(|(place, address)| format!("NAME={} ZONE={} ADDRESS={address}", place.name, place.zone));
    let script = blocks[block].replace(OWN, &own.unwrap_or_default());
    let said = machine.run(&format!("{PATIENCE}\nset -x\n{script}"))?;
    report.say(said.trim());
    Ok(())
}

/// Returns the machines' addresses in the manual.
fn addresses() -> [Ipv4Addr; 3] {
    [1, 2, 3].map(|last| Ipv4Addr::new(10, 0, 0, last))
}

const MACHINES: Step<Packages> = Step {
    name: "machines",
    title: "Three machines with Debian 13 start; they have the packages as files",
    run: |scenario, report| {
        let (dir, log) = (scenario.net.dir.join("machines"), scenario.net.dir.join("commands.log"));
        let packages = [guest::package(&scenario.net)?, guest::node_package(&scenario.net)?];
        let system = System::install(&dir, &packages, &log)?;
        let started = Instant::now();
        scenario.machines = system.boot(&addresses(), &dir, &log)?;
        report.say(format!("they started in {} s", started.elapsed().as_secs()));
        Ok(())
    },
};

const NODES: Step<Packages> = Step {
    name: "nodes",
    title: "The mesh is founded on the first machine, and a node starts on each",
    run: |scenario, report| {
        follow(&mut scenario.machines[0], 0, report)?;
        let genesis = scenario.machines[0].read("mesh.genesis")?;
        for machine in &mut scenario.machines {
            machine.write("mesh.genesis", &genesis)?;
            follow(machine, 1, report)?;
        }
        for machine in &mut scenario.machines {
            let address = machine.address.to_string();
            machine.run(&ANSWERS.replace("ADDRESS", &address))?;
        }
        Ok(())
    },
};

const MESH: Step<Packages> = Step {
    name: "mesh",
    title: "An operator admits the nodes and creates a tenant with a root key, a key and a policy",
    run: |scenario, report| {
        for (number, place) in THREE_NODES.iter().enumerate() {
            let invite = scenario.machines[number].read("/var/lib/keymesh/node/invite.json")?;
            scenario.machines[0].write(&format!("{}.json", place.name), &invite)?;
        }
        follow(&mut scenario.machines[0], 2, report)
    },
};

const VOLUME: Step<Packages> = Step {
    name: "volume",
    title: "The agent enrols, encrypts a disk and opens it with the key from the mesh",
    run: |scenario, report| {
        let machine = &mut scenario.machines[0];
        follow(machine, 3, report)?;
        machine.run("echo kept >/mnt/file && umount /mnt && keymesh-agent volume close data")?;
        let said = machine.run(
            "keymesh-agent volume open --file /dev/disk/by-id/virtio-data data && \
             mount /dev/mapper/data /mnt && cat /mnt/file",
        )?;
        promised!(said.ends_with("kept\n"), "the volume lost its file: {said}");
        Ok(())
    },
};
