//! The appliance in QEMU: its first start, a restart, an update that fails, one that works, and the way back.
//!
//! The appliance has no login, so every step checks the console, the node's HTTPS API, and the disk of the stopped
//! machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_client::client::{Client, Trust};
use keymesh_wire::ids::NodeId;
use serde_json::Value;

use super::ScenarioSteps;
use crate::binaries;
use crate::error::{TestnetError, promised};
use crate::guest::appliance::{self, Appliance as Machine, PORT, RunningAppliance};
use crate::guest::image::text;
use crate::guest::{self, run};
use crate::imitated_store::{CREDENTIALS, IN_GUEST};
use crate::report::Step;
use crate::testnet::{Testnet, parsed};
use crate::tool::Tool;
use crate::topology::Place;

/// The versions that are built. A damaged copy of the second one gets the number between them.
const FIRST: &str = "1";
const DAMAGED: &str = "2";
const SECOND: &str = "3";

/// Time limit for building an image.
const BUILD: Duration = Duration::from_secs(3600);
/// Time limit for each event in the machine. It is emulated, and some events need several starts.
const TIMEOUT: Duration = Duration::from_secs(1800);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The start of an encrypted partition (LUKS), and what its header says about the key.
const ENCRYPTED: &[u8] = b"LUKS\xba\xbe";
const SEALED: &str = "systemd-tpm2";

/// Makes an update whose root is damaged. Arguments: Debian 13 tree, update, directory, its version, the new version.
const DAMAGE: &str = r#"
    mkdir -p "$0/share" "$2/parts"
    cp "$1" "$2/update"
    mount --bind "$2" "$0/share"
    chroot "$0" fsck.erofs --extract=/share/parts --overwrite /share/update
    cd "$2/parts"
    for part in *; do mv "$part" "keymesh_$4${part#"keymesh_$3"}"; done
    dd if=/dev/zero of="$(echo *.root)" bs=1M count=16 conv=notrunc
    mke2fs -q -t ext4 -L keymesh-update -d . ../damaged.img 1500M
"#;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Appliance {
    net: Testnet,
    machine: Option<Machine>,
    running: Option<RunningAppliance>,
    node: Option<NodeId>,
}

impl ScenarioSteps for Appliance {
    const NAME: &'static str = "appliance";
    const ABOUT: &'static str = "the appliance starts, is updated, and returns to the version that works; needs root";
    const PLACES: &'static [Place] = &[];
    const NEEDS: &'static [(&'static str, &'static str)] = appliance::NEEDS;
    const STEPS: &'static [Step<Self>] =
        &[BUILT, FIRST_START, BACKED_UP, PROTECTED, FAILED_UPDATE, UPDATED, ROLLED_BACK];

    fn new(net: Testnet) -> Self {
        Self { net, machine: None, running: None, node: None }
    }

    fn into_net(self) -> Testnet {
        self.net
    }
}

/// Returns a file that `appliance/build` creates.
fn built(name: &str) -> PathBuf {
    binaries::workspace().join("target/appliance").join(name)
}

impl Appliance {
    fn transcript(&self) -> PathBuf {
        self.net.dir.join("commands.log")
    }

    fn machine(&mut self) -> Result<&mut Machine, TestnetError> {
        self.machine.as_mut().ok_or_else(|| TestnetError::Unexpected("there is no machine yet".into()))
    }

    fn running(&mut self) -> Result<&mut RunningAppliance, TestnetError> {
        self.running.as_mut().ok_or_else(|| TestnetError::Unexpected("the machine is not running".into()))
    }

    /// Starts the machine with these disks.
    fn start(&mut self, disks: &[&Path]) -> Result<(), TestnetError> {
        self.running = Some(self.machine()?.boot(disks)?);
        Ok(())
    }

    fn wait_for(&mut self, line: &str) -> Result<String, TestnetError> {
        self.running()?.guest.wait_for(line, TIMEOUT)
    }

    fn shut_down(&mut self) -> Result<(), TestnetError> {
        let stopped = self.running()?.guest.shut_down(TIMEOUT);
        self.running = None;
        stopped
    }

    /// Waits until the node serves agents.
    fn wait_serving(&mut self) -> Result<Duration, TestnetError> {
        let door = self.machine()?.door;
        let node = self.node.ok_or_else(|| TestnetError::Unexpected("there is no node yet".into()))?;
        self.net.wait("`ok` from /healthz", TIMEOUT, || {
            let mut client = Client::connect(door, &Trust::Pinned(node), REQUEST_TIMEOUT)?;
            let answer = client.get_text("/healthz")?;
            Ok(if answer.starts_with("ok") { Ok(()) } else { Err(answer) })
        })
    }

    /// Returns the configuration of the machine, with these first lines.
    fn config(&mut self, first: &str) -> Result<String, TestnetError> {
        let door = self.machine()?.door;
        let genesis = self.net.dir.join("mesh.genesis");
        let encoded = run(&self.transcript(), "base64", ["-w0", text(&genesis)])?;
        let genesis = String::from_utf8_lossy(&encoded.stdout).into_owned();
        let (card, certificate) = (self.net.dir.join("safe.holder"), self.machine()?.store.certificate.clone());
        let card = std::fs::read_to_string(&card).map_err(TestnetError::io("read", &card))?;
        let options = format!("endpoint=https://{IN_GUEST}&credentials=files/aws.env");
        Ok(format!(
            "{first}\nversion = 1\nname = \"a1\"\nzone = \"own/hall-1\"\ngenesis = \"{genesis}\"\n\n\
             [listen]\nmesh = \"0.0.0.0:7400\"\ndoor = \"0.0.0.0:{PORT}\"\n\n\
             [advertise]\nmesh = \"10.0.2.15:7400\"\ndoor = \"{door}\"\n\n\
             [backup]\nto = ['files/safe.holder']\n\
             destinations = ['s3://safe?{options}&authority=files/store.pem', 's3://untrusted?{options}']\n\n\
             [files]\n'safe.holder' = '''{card}'''\n'aws.env' = '''{CREDENTIALS}'''\n'store.pem' = '''{certificate}'''\n"
        ))
    }
}

const BUILT: Step<Appliance> = Step {
    name: "build",
    title: "One command builds the appliance, here in two versions",
    run: |scenario, report| {
        let (package, log) = (guest::node_package(&scenario.net)?, scenario.transcript());
        let program = scenario.net.binaries.of_package("keymesh-appliance")?;
        let build = Tool::new(&binaries::workspace().join("appliance/build"), &log).within(BUILD);
        let build = build.with(["--package", text(&package), "--program", text(&program)]);
        for version in [FIRST, SECOND] {
            let answer = build.run(["--version", version])?;
            if !answer.succeeded() {
                return Err(answer.failed());
            }
            report.say(format!("version {version} took {} s", answer.took.as_secs()));
        }
        let image = built(&format!("keymesh_{FIRST}.raw"));
        scenario.machine = Some(Machine::new(&image, &scenario.net.dir.join("appliance"), &log)?);
        Ok(())
    },
};

const FIRST_START: Step<Appliance> = Step {
    name: "first-start",
    title: "The machine reads its configuration from cloud-init's disk, prints the node's invite, and serves agents",
    run: |scenario, report| {
        scenario.net.found("appliance", &["founder"], 1)?;
        scenario.net.cli().working_in(&scenario.net.dir).json(["holder", "new", "safe", "--out", "safe.holder-key"])?;
        // Clouds expect this line. It is a comment in TOML.
        let config = scenario.config("#cloud-config")?;
        let seed = scenario.machine()?.seed(&config)?;
        scenario.start(&[&seed])?;
        let running = scenario.running.as_ref().ok_or_else(|| TestnetError::Unexpected("it does not run".into()))?;
        let mut invite = None;
        scenario.net.wait("the node's invite on the console", TIMEOUT, || {
            invite = appliance::invite(&running.guest.shown());
            Ok(if invite.is_some() { Ok(()) } else { Err("there is no invite yet".to_owned()) })
        })?;
        let (invite, shown) = (invite.unwrap_or_default(), running.guest.shown());
        promised!(!shown.contains("Secure Boot is off"), "the boot loader enrolled no keys for Secure Boot");
        promised!(!shown.contains("login:"), "the console offers a login");
        scenario.node = Some(parsed(invite["card"]["node"].as_str().unwrap_or_default())?);
        let file = scenario.net.dir.join("invite.json");
        std::fs::write(&file, invite.to_string()).map_err(TestnetError::io("write", &file))?;
        // The console shows the invite before the node runs.
        let door = scenario.machine()?.door;
        let node = scenario.node;
        scenario.net.wait("an answer of the node", TIMEOUT, || {
            let trust = node.map(Trust::Pinned).ok_or_else(|| TestnetError::Unexpected("no node".into()))?;
            Client::connect(door, &trust, REQUEST_TIMEOUT)?.get_text("/livez")?;
            Ok(Ok(()))
        })?;
        scenario.net.cli_as("founder").json(["node", "admit", text(&file)])?;
        scenario.wait_serving()?;
        report.say("the node is admitted and serves agents");
        Ok(())
    },
};

const BACKED_UP: Step<Appliance> = Step {
    name: "backup",
    title: "The node backs up over TLS with the files in its configuration, and has the system's authorities",
    run: |scenario, report| {
        let door = scenario.machine()?.door;
        let trust = scenario.node.map(Trust::Pinned).ok_or_else(|| TestnetError::Unexpected("no node".into()))?;
        scenario.net.wait("a complete backup", TIMEOUT, || {
            let status: Value = Client::connect(door, &trust, REQUEST_TIMEOUT)?.get_json("/v1/status")?;
            let backups = &status["continuous_backups"];
            // Without authorities, the second destination would fail with another cause.
            let is_done = backups[0]["reach"].is_u64() && backups[1]["failure"]["cause"] == "tls";
            Ok(if is_done { Ok(()) } else { Err(backups.to_string()) })
        })?;
        report.say(format!("the store has {} objects", scenario.machine()?.store.state().objects.len()));
        scenario.shut_down()
    },
};

const PROTECTED: Step<Appliance> = Step {
    name: "protected",
    title: "The root is unchanged, the state is encrypted for the TPM, and both survive a restart",
    run: |scenario, report| {
        let machine = scenario.machine()?;
        machine.verify_root(FIRST)?;
        let header = machine.head(&machine.partition("keymesh-state")?, 1 << 20)?;
        promised!(header.starts_with(ENCRYPTED), "the state is not encrypted");
        promised!(String::from_utf8_lossy(&header).contains(SEALED), "the TPM does not protect the state's key");
        // The configuration can also be on the boot partition.
        let config = scenario.config("")?;
        scenario.machine()?.configure(&config)?;
        scenario.start(&[])?;
        scenario.wait_serving()?;
        report.say("the same node serves agents after a restart");
        scenario.shut_down()
    },
};

const FAILED_UPDATE: Step<Appliance> = Step {
    name: "failed-update",
    title: "A damaged update does not start: after three attempts, the machine returns to the earlier version",
    run: |scenario, report| {
        let dir = scenario.net.dir.join("damaged");
        let (tools, update) = (built("tools"), built(&format!("keymesh_{SECOND}.update")));
        let paths = [text(&tools), text(&update), text(&dir)];
        let line = [&["--mount", "sh", "-ec", DAMAGE][..], &paths, &[SECOND, DAMAGED]].concat();
        run(&scenario.transcript(), "unshare", line)?;
        scenario.start(&[&dir.join("damaged.img")])?;
        scenario.wait_for(&format!("restarting with version {DAMAGED}"))?;
        let running = format!("keymesh: version {FIRST}\n");
        let transcript = scenario.transcript();
        let started = std::time::Instant::now();
        // The line appears again when the earlier version starts.
        while scenario.running()?.guest.shown().matches(&running).count() < 2 {
            promised!(started.elapsed() < TIMEOUT, "version {FIRST} did not return; see {}", transcript.display());
            std::thread::sleep(Duration::from_secs(1));
        }
        let shown = scenario.running()?.guest.shown();
        promised!(!shown.contains(&format!("keymesh: version {SECOND}\n")), "the damaged version started");
        scenario.wait_serving()?;
        report.say(format!("version {FIRST} returned after {} s", started.elapsed().as_secs()));
        scenario.shut_down()
    },
};

const UPDATED: Step<Appliance> = Step {
    name: "update",
    title: "The machine installs a new version from an attached disk, and keeps it because the node works",
    run: |scenario, report| {
        let update = built(&format!("keymesh_{SECOND}.update"));
        scenario.start(&[&update])?;
        scenario.wait_for(&format!("restarting with version {SECOND}"))?;
        report.say(scenario.wait_for(&format!("version {SECOND} works and stays"))?);
        scenario.wait_serving()?;
        scenario.shut_down()?;
        scenario.machine()?.verify_root(SECOND)
    },
};

const ROLLED_BACK: Step<Appliance> = Step {
    name: "rollback",
    title: "A line in the configuration returns to the earlier version, with the same node",
    run: |scenario, report| {
        let config = scenario.config(&format!("image = \"{FIRST}\""))?;
        scenario.machine()?.configure(&config)?;
        scenario.start(&[])?;
        scenario.wait_for("restarting, because keymesh.toml chooses another version")?;
        report.say(scenario.wait_for(&format!("keymesh: version {FIRST}"))?);
        scenario.wait_serving()?;
        scenario.shut_down()
    },
};
