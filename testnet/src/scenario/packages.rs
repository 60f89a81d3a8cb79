//! Three machines with Debian 13 and the packages become a mesh with a volume and a gateway, as in the manual.
//!
//! The first node is set up by hand, and the others by cloud-init from the planner's user data. Their network has no
//! connection to any other. It is a bridge in a network namespace, because QEMU's `restrict=on` would also block DNS and
//! QUIC between them. 192.0.2.0/24 stands for public addresses in it.

use std::net::Ipv4Addr;
use std::time::Instant;

use super::ScenarioSteps;
use crate::error::{TestnetError, promised};
use crate::guest;
use crate::guest::debian::{Machine, System};
use crate::manual;
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::Place;

/// The section of `docs/reference/planning.md` with the commands.
const SECTION: &str = "A first mesh";

/// Writes what `keymesh plan` saves after its questions.
const PLAN: &str = r#"mkdir keymesh-plan
echo 'clouds = ["aws/eu-west-1a", "gcp/europe-west4-b", "azure/westeurope-1"]
dishonest_nodes = 0' > keymesh-plan/answers.toml
"#;

/// Serves the nodes' names and the package.
const SERVERS: &str = "install -D keymesh_*.deb /srv/files/keymesh.deb
busybox httpd -h /srv/files
dnsmasq --user=root --no-resolv --no-hosts --local=/#/ --host-record=files.example.com,10.0.0.1 \
    --host-record=gcp-1.keymesh.example,192.0.2.2 --host-record=azure-1.keymesh.example,192.0.2.3";

/// Replaces Bob's `keymesh approve`, which needs a terminal.
const APPROVE: &str =
    r#"keymesh endorse --as bob.key $(keymesh --json pending | sed -n 's/.*"statement": "\(stm_[0-9a-f]*\).*/\1/p')"#;

/// Lets Bob agree to what each command proposes.
const AGREED: &str = r#"keymesh() {
    command keymesh --timeout 30s "$@"
    ids=$(command keymesh --timeout 30s --json pending | sed -n 's/.*"statement": "\(stm_[0-9a-f]*\).*/\1/p')
    [ -z "$ids" ] || command keymesh --timeout 30s endorse $ids --as bob.key
}"#;

/// Starts the gateway, and stores and reads a secret as a client of Vault.
const CLIENT: &str = r#"systemctl restart keymesh-gateway
trap 'journalctl --unit keymesh-gateway --lines 10 --no-pager' ERR
. ./web.env
vault() {
    curl -fsS --retry 30 --retry-delay 3 --retry-all-errors --resolve keys.example.com:8200:127.0.0.1 \
        --cacert /var/lib/keymesh-gateway/ca.pem -H "X-Vault-Token: $VAULT_TOKEN" "$@" \
        https://keys.example.com:8200/v1/secret/data/app
}
timeout 120 sh -c 'until [ -e /var/lib/keymesh-gateway/ca.pem ]; do sleep 1; done'
vault --json '{"data": {"password": "correct-horse"}}'
vault | grep correct-horse
grep "^Uid:.$(id -u keymesh-gateway)\b" "/proc/$(systemctl show --value --property MainPID keymesh-gateway)/status"
keymesh-gateway check"#;

/// Lets the commands of the manual wait longer, because emulated machines answer slowly.
const PATIENCE: &str = r#"keymesh() { command keymesh --timeout 30s "$@"; }"#;

/// Waits until a node answers. Argument: its address.
const ANSWERS: &str = "for _ in $(seq 600); do\n\
    if (exec 3<>/dev/tcp/ADDRESS/7401) 2>/dev/null; then exit; fi\n\
    sleep 1\n\
    done\n\
    tail /var/log/cloud-init-output.log\n\
    journalctl --unit keymesh --lines 20 --no-pager\n\
    exit 1";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Packages {
    net: Testnet,
    machines: Vec<Machine>,
}

impl ScenarioSteps for Packages {
    const NAME: &'static str = "packages";
    const ABOUT: &'static str =
        "cloud-init and the packages lead to a mesh, a volume and a gateway, as in the manual; needs root";
    const PLACES: &'static [Place] = &[];
    const NEEDS: &'static [(&'static str, &'static str)] = guest::NEEDS;
    const STEPS: &'static [Step<Self>] = &[MACHINES, NODES, MESH, VOLUME, GATEWAY];

    fn new(net: Testnet) -> Self {
        Self { net, machines: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.net
    }
}

/// Returns a block of commands in the manual, without the indentation of a list.
pub(super) fn block(page: &str, section: &str, number: usize) -> Result<String, TestnetError> {
    let text = manual::read(page);
    let blocks = manual::commands(&text, section);
    promised!(number < blocks.len(), "the section `{section}` of {page} has only {} blocks", blocks.len());
    Ok(blocks[number].replace("\n   ", "\n"))
}

/// Runs commands on a machine, and reports what they print.
pub(super) fn follow(machine: &mut Machine, script: &str, report: &mut Observed) -> Result<(), TestnetError> {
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
    title: "The mesh is founded and planned, and three machines with Debian 13 and cloud-init start",
    run: |scenario, report| {
        let (dir, log) = (scenario.net.dir.join("machines"), scenario.net.dir.join("commands.log"));
        let packages = [
            guest::package(&scenario.net)?,
            guest::node_package(&scenario.net)?,
            guest::gateway_package(&scenario.net)?,
        ];
        let system = System::install(&dir, &packages, &log)?;
        let plan = block("planning.md", "Start nodes with cloud-init", 0)?.replace("https:", "http:");
        let commands = format!("{}{PLAN}{plan}", block("planning.md", SECTION, 0)?);
        let disk = dir.join("system.img").display().to_string();
        guest::run(&log, "unshare", ["--mount", "sh", "-ec", include_str!("packages_image.sh"), &disk, &commands])?;
        let started = Instant::now();
        scenario.machines = system.boot(&addresses(), &dir, &log)?;
        report.say(format!("they started in {} s", started.elapsed().as_secs()));
        Ok(())
    },
};

const NODES: Step<Packages> = Step {
    name: "nodes",
    title: "A node is started by hand on the first machine, and by the user data on the others",
    run: |scenario, report| {
        for (machine, number) in scenario.machines.iter_mut().zip(1..) {
            machine.run(&format!("busybox ip addr add 192.0.2.{number}/24 dev $(ls /sys/class/net | grep -v lo)"))?;
        }
        let first = &mut scenario.machines[0];
        first.run(SERVERS)?;
        first.run(block("planning.md", SECTION, 0)?.lines().next().unwrap_or_default())?;
        follow(first, &block("planning.md", SECTION, 1)?, report)?;
        for machine in &mut scenario.machines {
            let address = machine.address.to_string();
            machine.run(&ANSWERS.replace("ADDRESS", &address))?;
        }
        let checks = "systemctl start cloud-final\ngrep '^127.0.1.1 gcp-1.keymesh.example' /etc/hosts\n\
            cloud-init schema --config-file keymesh-plan/gcp-1.yaml";
        report.say(scenario.machines[1].run(checks)?.trim());
        Ok(())
    },
};

const MESH: Step<Packages> = Step {
    name: "mesh",
    title: "Two operators add the nodes, a tenant with a root key, and a machine",
    run: |scenario, report| {
        for number in 0..scenario.machines.len() {
            let invite = scenario.machines[number].read("/var/lib/keymesh/node/invite.json")?;
            scenario.machines[0].write(&format!("n{}.json", number + 1), &invite)?;
        }
        let commands = block("planning.md", SECTION, 2)?.replace("n1 n2 n3", "n1 gcp-1 azure-1");
        let commands = commands.replace("keymesh approve --as bob.key", APPROVE);
        follow(&mut scenario.machines[0], &commands, report)
    },
};

const VOLUME: Step<Packages> = Step {
    name: "volume",
    title: "The agent enrols, encrypts a disk and opens it with the key from the mesh",
    run: |scenario, report| {
        let machine = &mut scenario.machines[0];
        follow(machine, &block("planning.md", SECTION, 3)?, report)?;
        machine.run("grep 192.0.2.2:7401 /etc/keymesh/agent.toml | grep 10.0.0.2:7401")?;
        machine.run("echo kept >/mnt/file && umount /mnt && keymesh-agent volume close data")?;
        let said = machine.run(
            "keymesh-agent volume open --file /dev/disk/by-id/virtio-data data && \
             mount /dev/mapper/data /mnt && cat /mnt/file",
        )?;
        promised!(said.ends_with("kept\n"), "the volume lost its file: {said}");
        Ok(())
    },
};

const GATEWAY: Step<Packages> = Step {
    name: "gateway",
    title: "The second machine becomes a gateway, which runs as its own user and keeps a client's secret",
    run: |scenario, report| {
        let [admin, gateway, _] = &mut scenario.machines[..] else { unreachable!("there are three addresses") };
        // One gateway is enough.
        let agreed = |commands: String| format!("{AGREED}\n{}", commands.replace("gw-1 gw-2", "gw-1"));
        follow(admin, &agreed(block("gateways.md", "Set up", 0)?), report)?;
        gateway.write("gw-1.join", &admin.read("gw-1.join")?)?;
        follow(gateway, &block("gateways.md", "Set up", 1)?, report)?;
        follow(admin, &agreed(block("clients/vault.md", "Set up", 0)?), report)?;
        gateway.write("web.env", &admin.read("web.env")?)?;
        let page = manual::read("clients/vault.md");
        let config = page.split("```").find_map(|part| part.strip_prefix("toml\n")).unwrap_or_default();
        gateway.write("/etc/keymesh/gateway.toml", config.as_bytes())?;
        report.say(gateway.run(CLIENT)?.trim());
        Ok(())
    },
};
