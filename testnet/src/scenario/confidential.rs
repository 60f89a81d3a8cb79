//! Confidential machines with simulated chips: only a machine that proves encrypted memory and the right software gets
//! the key, while Intel's files expire and are renewed.

use std::fs::{self, File};
use std::path::PathBuf;

use data_encoding::{BASE64, HEXLOWER};
use keymesh_clouds::tdx::{self, Chip, FAMILY, Intel};
use tempfile::TempDir;

use super::ScenarioSteps;
use super::keys_in_memory::plant;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::guest::image::text;
use crate::instance::{Instance, Launch, TICKET_ATTRIBUTE};
use crate::metadata::{Authority, Cloud, GOOGLE_FILE, serve_quotes, wall_now};
use crate::report::Step;
use crate::search::Needle;
use crate::testnet::Testnet;
use crate::tool::{Answer, Tool};
use crate::topology::{Place, THREE_NODES};

const DAY: u64 = 86_400;

/// The key for confidential machines.
const KEY: &str = "secret/disks/db";

/// A mesh whose tenant trusts Google and a simulated Intel, and has a quorum key for confidential machines.
#[derive(Debug)]
pub struct Confidential {
    pub(super) mesh: ScenarioMesh,
    /// The id of the key, and the public hash of its root.
    pub(super) key: (String, String),
    /// The forms of its bytes.
    pub(super) forms: Vec<Needle>,
    /// The machine that has the key.
    machine: Option<Machine>,
}

/// A machine of Google whose agent has its key in memory.
#[derive(Debug)]
struct Machine {
    instance: Instance,
    memory: TempDir,
}

impl ScenarioSteps for Confidential {
    const NAME: &'static str = "confidential";
    const ABOUT: &'static str = "only machines that prove encrypted memory and the right software get a key";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("cryptsetup", "cryptsetup-bin")];
    const STEPS: &'static [Step<Self>] = &[MESH, POLICY, ENROLLED, OTHERS, VOLUME, EXPIRED, RESTART];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: Default::default(), forms: Vec::new(), machine: None }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Confidential {
    /// Starts the mesh. Admins trust only Intel's root, and a timer adds Intel's other files, issued this many days ago.
    pub(super) fn begin(&mut self, age: u64) -> Result<(), TestnetError> {
        self.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let (net, tenant) = (&self.mesh.net, self.mesh.tenant()?);
        net.create_root(tenant, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(tenant)?;
        self.mesh.run_as_admin(&["namespace", "create", "secret"])?;
        self.mesh.run_as_admin(&["keyring", "create", "secret/disks", "--class", "quorum"])?;
        let (key, forms) = plant(&self.mesh, KEY)?;
        let root = self.mesh.run_as_admin(&["root", "status"])?.text("/roots/0/public_hash")?;
        net.new_person("timer")?;
        let timer = format!("timer={}", net.key_of("timer").display());
        net.run_endorsed(tenant, &["role", "grant", &timer, "certificate-renewer"])?;
        Authority::make(&net.dir).map_err(TestnetError::io("write", &net.dir))?;
        net.run_endorsed(tenant, &["evidence", "trust", "--cert", text(&net.dir.join(GOOGLE_FILE))])?;
        let [(name, root_file), others @ ..] = self.intel()?.files(now() - age * DAY);
        expect_refusal(&self.renew(name, &root_file)?, "only an admin")?;
        net.run_endorsed(tenant, &["evidence", "trust", "--cert", text(&net.dir.join(name))])?;
        net.wait_equal(&net.all(), EQUAL)?;
        for (name, file) in others {
            self.renew(name, &file)?.done()?;
        }
        (self.key, self.forms) = ((key, root), forms);
        Ok(())
    }

    /// Writes a policy with this condition to a file, and returns its path.
    fn policy(&self, condition: &str) -> Result<PathBuf, TestnetError> {
        let file = self.mesh.net.dir.join("secret.cedar");
        let policy = format!("permit (principal, action == Action::\"release\", resource)\nwhen {{ {condition} }};\n");
        fs::write(&file, policy).map_err(TestnetError::io("write", &file)).map(|()| file)
    }

    /// Permits the key under this condition, about which the command must have no doubts.
    pub(super) fn permit(&self, condition: &str) -> Result<(), TestnetError> {
        let (net, file) = (&self.mesh.net, self.policy(condition)?);
        self.mesh.run_as_admin(&["policy", "check", "--file", text(&file)])?;
        net.run_endorsed(self.mesh.tenant()?, &["policy", "set", "secret", "--file", text(&file)])?;
        net.wait_equal(&net.all(), EQUAL).map(drop)
    }

    /// Launches a machine of Google with a launch ticket in its metadata.
    pub(super) fn launch(&self, name: &'static str, id: &'static str) -> Result<Instance, TestnetError> {
        let (net, tenant) = (&self.mesh.net, &self.mesh.tenant()?.id);
        let launch = Launch { name, id, zone: "europe-west4-b", launcher: "deploy", tenant, nodes: &net.all() };
        let mut instance = Instance::launch_in(Some(Cloud::Gcp), net, launch)?;
        instance.take_ticket(net, tenant, &["--new-instance"])?;
        let ticket = fs::read(instance.ticket()).map_err(TestnetError::io("read", instance.ticket()))?;
        let attribute = instance.dir.join(TICKET_ATTRIBUTE);
        fs::write(&attribute, BASE64.encode(&ticket)).map_err(TestnetError::io("write", &attribute))?;
        Ok(instance)
    }

    fn intel(&self) -> Result<Intel, TestnetError> {
        let dir = &self.mesh.net.dir;
        Ok(Authority::load(dir).map_err(TestnetError::io("read", dir))?.intel)
    }

    /// Saves a download, and lets the timer trust it.
    fn renew(&self, name: &str, download: &[u8]) -> Result<Answer, TestnetError> {
        let (net, file) = (&self.mesh.net, self.mesh.net.dir.join(name));
        fs::write(&file, download).map_err(TestnetError::io("write", &file))?;
        let line = ["--tenant", &self.mesh.tenant()?.id, "evidence", "trust", "--cert", text(&file)];
        let answer = net.cli_as("timer").run(line)?;
        net.wait_equal(&net.all(), EQUAL).map(|_| answer)
    }

    /// Lets the timer trust the levels of a later review. Returns true if that needed a statement.
    fn renew_levels(&self, review: u64, age: u64) -> Result<bool, TestnetError> {
        let mut levels = tdx::levels(FAMILY, now() - age * DAY);
        levels["tcbEvaluationDataNumber"] = review.into();
        self.renew("levels.json", &tdx::signed(&self.intel()?.signer, "tcbInfo", &levels))?
            .done()?
            .truth("/certificates/0/new")
    }

    fn start(&self, name: &'static str, id: &'static str, chip: Chip) -> Result<Machine, TestnetError> {
        let instance = self.launch(name, id)?;
        let memory = tempfile::tempdir_in("/dev/shm").map_err(TestnetError::io("write in", "/dev/shm"))?;
        let reports = instance.dir.join("tsm");
        serve_quotes(&reports, self.intel()?, chip).map_err(TestnetError::io("make", &reports))?;
        let machine = Machine { instance, memory };
        machine.agent().json(["identity", "new"])?;
        Ok(machine)
    }

    fn machine(&self) -> Result<&Machine, TestnetError> {
        self.machine.as_ref().ok_or_else(|| TestnetError::Unexpected("no machine has enrolled".into()))
    }

    fn enrol(&self, machine: &Machine) -> Result<Answer, TestnetError> {
        let answer = machine.enrol_with(&machine.agent())?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL).map(|_| answer)
    }

    fn gets_key(&self, machine: &Machine) -> Result<bool, TestnetError> {
        let answer =
            machine.agent().run(["key", "get", &self.key.0, "--class", "quorum", "--out-fd", "2", "--wait=60"])?;
        promised!(matches!(answer.status, Some(0 | 1)), "neither a key nor a refusal: {}", answer.error());
        Ok(answer.succeeded())
    }

    /// Returns true if `keymesh status` has this text.
    fn status_says(&self, text: &str) -> Result<bool, TestnetError> {
        Ok(String::from_utf8_lossy(&self.mesh.net.text_cli_as("ann").run(["status"])?.stdout).contains(text))
    }
}

impl Machine {
    fn agent(&self) -> Tool {
        self.instance.agent().with(["--identity", text(&self.memory.path().join("agent.key"))])
    }

    fn enrol_with(&self, agent: &Tool) -> Result<Answer, TestnetError> {
        agent.run([
            "enrol",
            "--ticket-from-metadata",
            "--evidence",
            "tdx",
            "--tsm",
            text(&self.instance.dir.join("tsm")),
        ])
    }
}

fn now() -> u64 {
    wall_now().0 / 1000
}

/// Returns the message of a command that must fail with these words.
fn expect_refusal(answer: &Answer, words: &str) -> Result<String, TestnetError> {
    let said = format!("{}\n{}", answer.stderr, String::from_utf8_lossy(&answer.stdout));
    promised!(!answer.succeeded() && said.contains(words), "`{}` should fail with `{words}`: {said}", answer.command);
    Ok(said.trim_start().lines().next().unwrap_or_default().to_owned())
}

const MESH: Step<Confidential> = Step {
    name: "mesh",
    title: "Admins trust Intel's root. A timer adds and renews Intel's other files, and cannot forge one",
    run: |scenario, report| {
        scenario.begin(20)?;
        promised!(scenario.status_says("expires soon")?, "no warning ten days before Intel's files expire");
        for (name, file) in scenario.intel()?.files(now() - DAY).into_iter().skip(3) {
            scenario.renew(name, &file)?.done()?;
        }
        promised!(!scenario.status_says("expires soon")?, "a warning although Intel's files were renewed");
        promised!(!scenario.renew_levels(17, 0)?, "the timer signed a file in which only the dates changed");
        let [_, (_, signer), .., (_, levels)] = Intel::default().files(now());
        report.say(expect_refusal(&scenario.renew("forged.json", &levels)?, "no trusted certificate has signed")?);
        report.say(expect_refusal(&scenario.renew("forged.headers", &signer)?, "only an admin")?);
        report.say(scenario.mesh.text_as_admin(&["evidence", "list"])?);
        Ok(())
    },
};

const POLICY: Step<Confidential> = Step {
    name: "policy",
    title: "A policy that requires only encrypted memory gets a warning; one with measurements is set",
    run: |scenario, report| {
        let file = scenario.policy("context.memory_encrypted")?;
        let check = scenario.mesh.net.text_cli_as("ann").run(["policy", "check", "--file", text(&file)])?;
        report.say(expect_refusal(&check, "does not require mrtd, rtmr1, rtmr2")?);
        let [mrtd, _, rtmr1, rtmr2, _] = Chip::default().registers.map(|value| HEXLOWER.encode(&value));
        let measured = format!("[\"mrtd:{mrtd}\", \"rtmr1:{rtmr1}\", \"rtmr2:{rtmr2}\"]");
        scenario.permit(&format!("context.memory_encrypted && context.measured.containsAll({measured})"))
    },
};

const ENROLLED: Step<Confidential> = Step {
    name: "enrolled",
    title: "A machine enrols with a quote and gets the key, but only if its agent's key is in memory",
    run: |scenario, report| {
        let machine = scenario.start("db-1", "1000000000000000001", Chip::default())?;
        // The directory of the network may be in memory, too, but that of the programs is not.
        let programs = scenario.mesh.net.binaries.agent.with_file_name("");
        let disk = tempfile::tempdir_in(&programs).or_else(|_| tempfile::tempdir_in("/var/tmp"));
        let disk = disk.map_err(TestnetError::io("write in", &programs))?;
        let on_disk = machine.instance.agent().with(["--identity", text(&disk.path().join("agent.key"))]);
        on_disk.json(["identity", "new"])?;
        report.say(expect_refusal(&machine.enrol_with(&on_disk)?, "is on a disk")?);
        scenario.enrol(&machine)?.done()?;
        promised!(scenario.gets_key(&machine)?, "the confidential machine got no key");
        report.say(scenario.mesh.text_as_admin(&["evidence", "facts", &machine.instance.subject])?);
        scenario.machine = Some(machine);
        Ok(())
    },
};

const OTHERS: Step<Confidential> = Step {
    name: "others",
    title: "Machines without a quote, with other software, with debugging, or on an unknown or old host get no key",
    run: |scenario, report| {
        let plain = scenario.start("plain", "1000000000000000002", Chip::default())?;
        plain.agent().json(["enrol", "--ticket-from-metadata"])?;
        let mut registers = Chip::default().registers;
        registers[2][0] ^= 1;
        let altered = scenario.start("altered", "1000000000000000003", Chip { registers, ..Chip::default() })?;
        scenario.enrol(&altered)?.done()?;
        promised!(!scenario.gets_key(&plain)? && !scenario.gets_key(&altered)?, "another machine got the key");
        for (name, id, chip, words) in [
            ("debugged", "1000000000000000004", Chip { attributes: 1, ..Chip::default() }, "can debug or migrate"),
            ("old", "1000000000000000005", Chip { components: [4; 16], ..Chip::default() }, "out of date"),
            ("unknown", "1000000000000000006", Chip { family: [0xb0; 6], ..Chip::default() }, "is missing"),
        ] {
            report.say(expect_refusal(&scenario.enrol(&scenario.start(name, id, chip)?)?, words)?);
        }
        let audit = scenario.mesh.run_as_admin(&["audit", "--kind", "enrolment", "--decision", "refused"])?;
        promised!(audit.value.to_string().contains("(FMSPC) B0B0B0B0B0B0"), "the audit log does not name the family");
        Ok(())
    },
};

const VOLUME: Step<Confidential> = Step {
    name: "volume",
    title: "The machine creates a volume, and refuses it after the host has changed its cipher",
    run: |scenario, report| {
        let (machine, (key, root)) = (scenario.machine()?, &scenario.key);
        let disk = machine.instance.dir.join("data.img");
        File::create(&disk).and_then(|file| file.set_len(32 << 20)).map_err(TestnetError::io("write", &disk))?;
        let open = machine.agent().with(["volume", "open-checked", "--test", "--file", text(&disk)]);
        let usual = ["--key", key, "--root-public", root];
        expect_refusal(&open.run(usual)?, "pass --format")?;
        for is_new in [true, false] {
            promised!(open.with(["--format"]).json(usual)?.truth("/formatted")? == is_new, "it is formatted once");
        }
        let other = format!("key_{}", "0".repeat(64));
        expect_refusal(&open.run(["--key", &other, "--root-public", root])?, "attach the right disk")?;
        let header =
            ["luksFormat", "--batch-mode", "--cipher=aes-xts-plain", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"];
        let ticket = text(machine.instance.ticket());
        let log = scenario.mesh.net.dir.join("commands.log");
        crate::guest::run(&log, "cryptsetup", header.into_iter().chain(["--key-file", ticket, text(&disk)]))?;
        report.say(expect_refusal(&open.run(usual)?, "unexpected encryption of the data")?);
        Ok(())
    },
};

const EXPIRED: Step<Confidential> = Step {
    name: "expired",
    title: "Intel's newest file has expired: that stops new machines until it is renewed, but not the enrolled one",
    run: |scenario, report| {
        promised!(scenario.renew_levels(18, 31)?, "the timer skipped a later review");
        promised!(scenario.status_says("has expired")?, "no warning about the expired file");
        let new = scenario.start("db-2", "1000000000000000007", Chip::default())?;
        report.say(expect_refusal(&scenario.enrol(&new)?, "has expired")?);
        scenario.enrol(scenario.machine()?)?.done()?;
        promised!(scenario.gets_key(scenario.machine()?)?, "the enrolled machine lost its key");
        promised!(!scenario.renew_levels(17, 0)?, "the timer returned to an earlier review");
        promised!(scenario.renew_levels(18, 0)?, "the timer did not renew the file");
        let nodes = scenario.mesh.net.all();
        scenario.mesh.net.stop(&nodes, EQUAL);
        scenario.mesh.net.start(&nodes)?;
        scenario.enrol(&new)?.done()?;
        promised!(scenario.gets_key(&new)?, "the new machine got no key after the renewal");
        Ok(())
    },
};

const RESTART: Step<Confidential> = Step {
    name: "restart",
    title: "A machine that restarts has lost its agent's key, and has to be replaced",
    run: |scenario, report| {
        let machine = scenario.machine()?;
        let key = machine.memory.path().join("agent.key");
        fs::remove_file(&key).map_err(TestnetError::io("remove", &key))?;
        machine.agent().json(["identity", "new"])?;
        report.say(expect_refusal(&scenario.enrol(machine)?, "already-bound")?);
        promised!(!scenario.gets_key(machine)?, "a new key of the machine got the data key");
        Ok(())
    },
};
