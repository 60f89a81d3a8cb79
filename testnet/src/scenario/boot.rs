//! Boots: machines with an encrypted root, installed from the agent's package, against real nodes.
//!
//! Every step after the first is an independent case, which `--case` runs alone. Guests are emulated and slow, so the
//! reported times are emulated unless stated otherwise.

mod encrypt_root;
mod tpm;

use std::fs;
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use keymesh_wire::error::AWAITS_APPROVAL;

use super::ScenarioSteps;
use super::scenario_mesh::ScenarioMesh;
use crate::error::{TestnetError, promised};
use crate::guest::image::{Builder, Image, PASSPHRASE, ROOT_RUNS, text};
use crate::guest::machine::{Boot as How, Guest, forwarded};
use crate::guest::{self, Family};
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};

/// Time limit for each event in a guest. Guests are emulated, and other processes may run at the same time.
const TIMEOUT: Duration = Duration::from_secs(1800);

/// State that the steps share.
#[derive(Debug)]
pub struct Boot {
    mesh: ScenarioMesh,
    root_key: String,
    data_key: String,
    images: Vec<Image>,
    booted: usize,
}

impl ScenarioSteps for Boot {
    const NAME: &'static str = "boot";
    const ABOUT: &'static str =
        "machines with an encrypted root boot with keys from the mesh, wait for it, and are refused";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = guest::NEEDS;
    const PREPARES: Option<usize> = Some(1);
    const STEPS: &'static [Step<Self>] = &[
        MESH,
        OPENS,
        NAMES,
        DATA,
        CLOCK,
        DEAD_NODE,
        CUT,
        COPIED_DISK,
        tpm::SEALED_KEY,
        LATE_NETWORK,
        OVERLAY,
        NO_NETWORK,
        REFUSED,
        LATE_NODE,
        REVOKED,
        APPROVED,
        // The last step with these images: after it, their original disks are older than their copies.
        WRONG_KEY,
        encrypt_root::REMOVED,
        encrypt_root::CLOUD_IMAGE,
        encrypt_root::ENCRYPT_ROOT,
        encrypt_root::DRACUT,
        encrypt_root::UEFI,
    ];

    fn new(net: Testnet) -> Self {
        Self {
            mesh: ScenarioMesh::new(net),
            root_key: String::new(),
            data_key: String::new(),
            images: Vec::new(),
            booted: 0,
        }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Boot {
    /// Returns the services that guests can reach: the nodes' HTTPS APIs, then the instance's metadata service.
    fn doors(&self) -> Result<Vec<SocketAddr>, TestnetError> {
        let nodes = self.mesh.net.nodes.iter().map(|node| node.door());
        Ok(nodes.chain(self.mesh.instance()?.metadata_address()).collect())
    }

    fn with_builder<T>(&self, act: impl FnOnce(&Builder<'_>) -> Result<T, TestnetError>) -> Result<T, TestnetError> {
        let nodes = self.mesh.net.nodes.len();
        let doors: Vec<SocketAddr> = (0..nodes).map(forwarded).collect();
        let package = guest::package(&self.mesh.net)?;
        act(&Builder {
            net: &self.mesh.net,
            instance: self.mesh.instance()?,
            tenant: &self.mesh.tenant()?.id,
            doors: &doors,
            metadata: forwarded(nodes),
            package: &package,
            dir: &self.mesh.net.dir.join("images"),
        })
    }

    /// Returns the image of a family, which is built on first use.
    fn image(&mut self, family: Family) -> Result<Image, TestnetError> {
        if let Some(image) = self.images.iter().find(|image| image.family == family) {
            return Ok(image.clone());
        }
        let image = self.with_builder(|builder| builder.build(family, &self.root_key))?;
        self.images.push(image.clone());
        Ok(image)
    }

    /// Boots an image. Its root prints a line and ends the machine.
    fn boot(&mut self, image: &Image, how: &How<'_>) -> Result<Guest, TestnetError> {
        self.booted += 1;
        let dir = self.mesh.net.dir.join("guests").join(self.booted.to_string());
        let own = self.doors()?;
        let doors = if how.doors.is_empty() { &own } else { how.doors };
        Guest::boot(image, &dir, &How { doors, ..how.clone() })
    }

    /// Like [`Boot::boot`], with the family that boots faster.
    fn boot_short(&mut self, how: &How<'_>) -> Result<Guest, TestnetError> {
        let image = self.image(Family::InitramfsTools)?;
        self.boot(&image, how)
    }
}

/// Waits until a guest's root is running, and reports the agent's output.
fn opened(guest: &mut Guest, report: &mut Observed) -> Result<(), TestnetError> {
    let runs = guest.wait_for(ROOT_RUNS, TIMEOUT);
    let lines = guest.agent_lines();
    lines.iter().for_each(|line| report.say(line));
    report.note("agent", lines);
    report.say(runs?);
    Ok(())
}

const MESH: Step<Boot> = Step {
    name: "mesh",
    title: "Three nodes in three clouds, a root (2 of 3), keys for two volumes, and an enrolled instance",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["admin"])?;
        scenario.mesh.net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        (_, scenario.root_key) = scenario.mesh.keyring("disks", Some(3600))?;
        scenario.data_key = scenario.mesh.run_as_admin(&["key", "create", "payments/disks/data"])?.text("/key")?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        report.note("pids", scenario.mesh.net.pids());
        Ok(())
    },
};

const OPENS: Step<Boot> = Step {
    name: "opens",
    title: "Two machines, one with initramfs-tools and one with dracut, open their roots with a key from the mesh",
    run: |scenario, report| {
        let started = Instant::now();
        guest::package(&scenario.mesh.net)?;
        report.say(format!("the agent's package took {} s", started.elapsed().as_secs()));
        let log = &scenario.mesh.net.dir.join("commands.log");
        thread::scope(|scope| {
            let made = Family::ALL.map(|family| scope.spawn(move || guest::base::archive(family, log)));
            made.into_iter().try_for_each(|made| made.join().unwrap_or_else(|panic| resume_unwind(panic)).map(drop))
        })?;
        // Boot one guest while the other's image is built.
        let mut guests = Vec::new();
        for family in Family::ALL {
            let started = Instant::now();
            let image = scenario.image(family)?;
            report.say(format!("{}: installed from the package in {} s", family.name(), started.elapsed().as_secs()));
            guests.push((family, scenario.boot(&image, &How::default())?));
        }
        for (family, mut guest) in guests {
            report.say(format!("{}:", family.name()));
            opened(&mut guest, report)?;
        }
        Ok(())
    },
};

const LATE_NODE: Step<Boot> = Step {
    name: "late-node",
    title: "No node runs for 60 seconds: the console shows that the machine waits for one, then the boot continues",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let all = scenario.mesh.net.all();
        scenario.mesh.net.kill(&all);
        let mut guest = scenario.boot_short(&How::default())?;
        guest.wait_for("waits for its key: too few nodes answer", TIMEOUT)?;
        let outage = Duration::from_secs(60);
        let waiting = guest.waiting("the end of the time without nodes", outage);
        thread::sleep(outage);
        drop(waiting);
        promised!(!guest.shown().contains(ROOT_RUNS), "the root opened without a node");
        scenario.mesh.net.start(&all)?;
        let back = Instant::now();
        opened(&mut guest, report)?;
        report.say(format!("{} s after the nodes were restarted", back.elapsed().as_secs()));
        Ok(())
    },
};

const REFUSED: Step<Boot> = Step {
    name: "refused",
    title: "The policy refuses a machine, which stays closed and continues its boot once the policy permits it",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let before = scenario.mesh.net.dir.join("payments.cedar");
        let never = scenario.mesh.net.dir.join("never.cedar");
        fs::write(&never, "forbid (principal, action == Action::\"release\", resource);\n")
            .map_err(TestnetError::io("write", &never))?;
        set_policy(scenario, &never)?;
        let mut guest = scenario.boot_short(&How::default())?;
        let told = guest.wait_for("waits for its key: the mesh refuses", TIMEOUT);
        set_policy(scenario, &before)?;
        told?;
        opened(&mut guest, report)
    },
};

const APPROVED: Step<Boot> = Step {
    name: "approved",
    title: "A policy requires an approval: the machine waits during its boot, and continues when Lea has approved",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        scenario.mesh.wait_block(1)?;
        let net = &scenario.mesh.net;
        net.new_person("lea")?;
        let lea = format!("lea={}", net.key_of("lea").display());
        net.run_endorsed(scenario.mesh.tenant()?, &["role", "grant", &lea, "approver", "--scope", "payments"])?;
        let asking = net.dir.join("asking.cedar");
        let text = "permit (principal, action == Action::\"release\", resource) when { context.approvals >= 1 };\n";
        fs::write(&asking, text).map_err(TestnetError::io("write", &asking))?;
        set_policy(scenario, &asking)?;
        let mut guest = scenario.boot_short(&How::default())?;
        report.say(guest.wait_for(AWAITS_APPROVAL, TIMEOUT)?);
        let tenant = scenario.mesh.tenant()?.id.clone();
        let lea = scenario.mesh.net.cli_as("lea").with(["--tenant", &tenant]);
        let waiting = lea.json(["approval", "list"])?;
        lea.json(["approval", "approve", &waiting.text("/waiting/0/facts/instance")?, "--uses", "1"])?;
        let approved = Instant::now();
        opened(&mut guest, report)?;
        report.say(format!("{} s after the approval", approved.elapsed().as_secs()));
        set_policy(scenario, &scenario.mesh.net.dir.join("payments.cedar"))
    },
};

fn set_policy(scenario: &Boot, file: &Path) -> Result<(), TestnetError> {
    let line = ["policy", "set", "payments", "--file", &file.to_string_lossy()];
    scenario.mesh.net.run_endorsed(scenario.mesh.tenant()?, &line)?;
    scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), super::scenario_mesh::EQUAL)?;
    Ok(())
}

const DEAD_NODE: Step<Boot> = Step {
    name: "dead-node",
    title: "The nearest node accepts connections but never answers: the agent tries the next one in less than a second",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let nearest = scenario.mesh.net.at("n1");
        scenario.mesh.net.pause(&[nearest]);
        let booted = scenario.boot_short(&How::default()).and_then(|mut guest| opened(&mut guest, report));
        scenario.mesh.net.resume(&[nearest]);
        booted
    },
};

const WRONG_KEY: Step<Boot> = Step {
    name: "wrong-key",
    title: "The key from the mesh does not open the disk: the agent tries it once, and a user types the passphrase",
    run: |scenario, report| {
        for family in Family::ALL {
            let image = scenario.image(family)?;
            let disk = scenario.mesh.net.dir.join("images").join("other.img");
            let log = scenario.mesh.net.dir.join("commands.log");
            guest::run(&log, "cp", ["--sparse=always", text(&image.disk), text(&disk)])?;
            let key = format!("--key-file={}", image.disk.with_extension("key").display());
            guest::run(&log, "cryptsetup", ["luksKillSlot", &key, text(&disk), "1"])?;
            let mut guest = scenario.boot(&Image { disk, ..image }, &How::default())?;
            guest.wait_for("; type its passphrase", TIMEOUT)?;
            // The prompt returns shortly afterwards.
            thread::sleep(Duration::from_secs(5));
            guest.type_line(PASSPHRASE)?;
            opened(&mut guest, report)?;
        }
        Ok(())
    },
};

/// Requests a passphrase as systemd does for a volume in `/etc/crypttab`, in a separate `/run`, and tests the answer.
/// Reports the time from the agent's start to its answer.
const PROMPT: &str = r#"
    mount -t tmpfs tmpfs /run
    systemd-ask-password --no-tty --timeout=60 --id="cryptsetup:$2" "Please enter passphrase for disk data" >/run/answer &
    asking=$!
    until ls /run/systemd/ask-password/ask.* >/dev/null 2>&1; do sleep 0.01; done
    began=$(date +%s%N)
    "$0" --config "$1" serve &
    trap "kill $!" EXIT
    wait $asking
    echo "answered $((($(date +%s%N) - began) / 1000000)) ms after the agent's start" >&2
    tr -d '\n' </run/answer | cryptsetup open --test-passphrase --key-file - "$2"
"#;

const DATA: Step<Boot> = Step {
    name: "data",
    title: "In a running system, the agent's service answers systemd's prompt for a data volume",
    run: |scenario, report| {
        let (net, instance) = (&scenario.mesh.net, scenario.mesh.instance()?);
        let (disk, log) = (net.dir.join("data.img"), net.dir.join("commands.log"));
        instance.agent().json([
            "volume",
            "format",
            "--size",
            "32M",
            "--key",
            &scenario.data_key,
            "--file",
            text(&disk),
        ])?;
        let agent = text(&net.binaries.agent);
        let asked =
            guest::run(&log, "unshare", ["-m", "sh", "-ec", PROMPT, agent, text(&instance.config), text(&disk)])?;
        report.say(asked.stderr);
        Ok(())
    },
};

const LATE_NETWORK: Step<Boot> = Step {
    name: "late-network",
    title: "The network starts 12 seconds late: the machine waits and then continues",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let mut guest = scenario.boot_short(&How { unplugged: true, ..How::default() })?;
        guest.wait_for("waits for its key", TIMEOUT)?;
        thread::sleep(Duration::from_secs(12));
        guest.plug(true)?;
        opened(&mut guest, report)
    },
};

const OVERLAY: Step<Boot> = Step {
    name: "overlay-network",
    title: "The network has an MTU of 1,400 bytes and no default route: the machine applies what DHCP announces",
    run: |scenario, report| {
        for family in Family::ALL {
            let image = scenario.image(family)?;
            let mut guest = scenario.boot(&image, &How { in_overlay: true, ..How::default() })?;
            opened(&mut guest, report)?;
        }
        Ok(())
    },
};

const NO_NETWORK: Step<Boot> = Step {
    name: "no-network",
    title: "There is no network at all: a user types the passphrase, and the boot continues without further delay",
    run: |scenario, report| {
        for family in Family::ALL {
            let image = scenario.image(family)?;
            let mut guest = scenario.boot(&image, &How { unplugged: true, ..How::default() })?;
            guest.wait_for("waits for its key", TIMEOUT)?;
            let typed = Instant::now();
            guest.type_line(PASSPHRASE)?;
            opened(&mut guest, report)?;
            report.say(format!("{}: {} s after the passphrase was typed", family.name(), typed.elapsed().as_secs()));
        }
        Ok(())
    },
};

const CLOCK: Step<Boot> = Step {
    name: "clock",
    title: "The machine's clock is wrong by a day",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let yesterday = guest::day_before();
        let mut guest = scenario.boot_short(&How { clock: Some(&yesterday), ..How::default() })?;
        opened(&mut guest, report)
    },
};

const CUT: Step<Boot> = Step {
    name: "zone-cut",
    title: "A partition isolates the machine's zone: the node in the same zone releases the key under its lease",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let net = &scenario.mesh.net;
        let (near, far) = ([net.at("n1")], net.others(net.at("n1")));
        // Let the node take the lease while the zones are still connected.
        scenario.mesh.released(&near, &scenario.root_key, "leased")?;
        net.cut(&[&near, &far])?;
        net.pause(&far);
        let booted = scenario.boot_short(&How::default()).and_then(|mut guest| opened(&mut guest, report));
        let net = &scenario.mesh.net;
        net.resume(&far);
        net.cut(&[&net.all()])?;
        booted
    },
};

const COPIED_DISK: Step<Boot> = Step {
    name: "copied-disk",
    title: "A copy of the disk starts in a second machine: its evidence differs, so it gets no key and causes an alarm",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let second = scenario.mesh.launch("copy", "i-0ccccccccccccccc3")?;
        let mut doors = scenario.doors()?;
        doors.pop();
        doors.extend(second.metadata_address());
        let mut guest = scenario.boot_short(&How { doors: &doors, ..How::default() })?;
        let told = guest.wait_for("this disk is a copy", TIMEOUT)?;
        promised!(!guest.shown().contains(ROOT_RUNS), "the copy opened its root");
        report.say(format!("its console: {told}"));
        let audit = scenario.mesh.run_as_admin(&["audit", "--instance", &second.subject])?;
        let reasons = audit.list("/records")?.iter().filter(|record| record["outcome"] == "refused");
        let reason = reasons.filter_map(|record| record["reason"].as_str()).find(|reason| reason.starts_with("alarm"));
        promised!(reason.is_some(), "no audit log has an alarm about {}: {}", second.subject, audit.value);
        report.say(format!("operators see: {}", reason.unwrap_or_default()));
        Ok(())
    },
};

/// Does what a distribution does after the initramfs: makes the root writable and configures the network. Uses the
/// devices that the initramfs has found.
const START: &str = "
    export PATH=/usr/sbin:/usr/bin:/sbin:/bin DM_DISABLE_UDEV=1
    mount -o remount,rw /
    card=$(ls /sys/class/net | grep -v lo)
    busybox ip link set lo up
    busybox ip addr add 10.0.2.15/24 dev $card
    busybox ip link set $card up
";

/// Opens a data volume, starts the agent's service, and waits until the volume is closed. KEY stands for the volume's
/// key, AGENT for the content of the agent's key file.
const OPEN_VOLUME: &str = "
    mkdir -p /run/keymesh
    base64 -d >/run/agent.key <<END
AGENT
END
    chmod 600 /run/agent.key
    agent='keymesh-agent --identity /run/agent.key'
    $agent volume format --file /data.img --size 32M --key KEY
    modprobe -a loop dm_crypt
    $agent volume open --file /data.img data
    mke2fs -q /dev/mapper/data
    mount /dev/mapper/data /mnt
    echo guest: the volume is open
    $agent serve &
    while [ -e /dev/mapper/data ]; do sleep 1; done
    echo guest: the volume is closed
";

const REVOKED: Step<Boot> = Step {
    name: "revoked",
    title: "A machine is revoked while its data volume is open: its service unmounts the volume and closes it",
    run: |scenario, report| {
        scenario.image(Family::InitramfsTools)?;
        let policy = scenario.mesh.net.dir.join("payments.cedar");
        let closing = scenario.mesh.net.dir.join("closing.cedar");
        let text = fs::read_to_string(&policy).map_err(TestnetError::io("read", &policy))?;
        fs::write(&closing, format!("@when_revoked(\"close\")\n{text}"))
            .map_err(TestnetError::io("write", &closing))?;
        set_policy(scenario, &closing)?;
        let machine = scenario.mesh.launch("web-2", "i-0bbbbbbbbbbbbbbb2")?;
        machine.enrol()?;
        let key = fs::read(&machine.identity).map_err(TestnetError::io("read", &machine.identity))?;
        let open = OPEN_VOLUME.replace("KEY", &scenario.data_key).replace("AGENT", &BASE64.encode(&key));
        let mut guest = scenario.boot_short(&How { script: &[START, &open].concat(), ..How::default() })?;
        guest.wait_for("guest: the volume is open", TIMEOUT)?;
        report.say(guest.wait_for("the mesh confirms this machine's access to its keys", TIMEOUT)?);
        scenario.mesh.run_as_admin(&["instance", "revoke", &machine.subject, "--reason", "stolen"])?;
        let revoked = Instant::now();
        guest.wait_for("guest: the volume is closed", TIMEOUT)?;
        report.say(guest.wait_for("data: the mesh refuses", TIMEOUT)?);
        report.say(format!("closed {} s after the revocation", revoked.elapsed().as_secs()));
        set_policy(scenario, &policy)
    },
};

/// Lets the packaged agent resolve a name on a system that has only a name service in a module. Arguments: package, directory,
/// configuration, a node's address.
const LOOK_UP: &str = r#"
    cd "$1"
    dpkg-deb --extract "$0" unpacked
    echo 'hosts: myhostname' >nsswitch.conf
    echo "${3%:*} n1.keymesh.example" >hosts
    for file in nsswitch.conf hosts; do mount --bind $file /etc/$file; done
    unpacked/usr/bin/keymesh-agent --config "$2" --node "n1.keymesh.example:${3#*:}" --wait 60 status
"#;

const NAMES: Step<Boot> = Step {
    name: "names",
    title: "The static agent resolves names without the modules of the system's C library",
    run: |scenario, _| {
        let (net, config) = (&scenario.mesh.net, &scenario.mesh.instance()?.config);
        let (package, door) = (guest::package(net)?, net.nodes[0].door().to_string());
        let line = ["--mount", "sh", "-ec", LOOK_UP, text(&package), text(&net.dir), text(config), &door];
        guest::run(&net.dir.join("commands.log"), "unshare", line).map(drop)
    },
};
