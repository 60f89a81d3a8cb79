//! Confidential machines with simulated chips: only a machine that proves encrypted memory and the right software gets
//! the key, while Intel's files expire and are renewed.

mod other_chips;

use std::fs::{self, File};
use std::path::PathBuf;

use data_encoding::{BASE64, HEXLOWER};
use keymesh_clouds::tdx::{self, Chip, FAMILY, Intel};

use super::ScenarioSteps;
use super::keys_in_memory::plant;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::gateways::GatewayMachine;
use crate::guest::image::text;
use crate::instance::{Instance, Launch, TICKET_ATTRIBUTE};
use crate::metadata::{Authority, Cloud, GOOGLE_FILE, serve_quotes, wall_now};
use crate::protocols::{KmsClient, ProtocolClient as _};
use crate::report::Step;
use crate::search::Needle;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Answer;
use crate::topology::{Place, THREE_NODES};
use crate::tpm::Tpm;

const DAY: u64 = 86_400;

/// The key for confidential machines.
const KEY: &str = "secret/disks/db";

/// Google pads quotes to this length.
const PADDED: usize = 8000;

/// A mesh whose tenant trusts Google and a simulated Intel, and has a quorum key for confidential machines.
#[derive(Debug)]
pub(crate) struct Confidential {
    pub(super) mesh: ScenarioMesh,
    /// The id of the key, and the public hash of its root.
    pub(super) key: (String, String),
    /// The forms of its bytes.
    pub(super) forms: Vec<Needle>,
    /// The id of a leased key under the same policy.
    leased: String,
    /// The machine that has the keys.
    machine: Option<Instance>,
}

impl ScenarioSteps for Confidential {
    const NAME: &'static str = "confidential";
    const ABOUT: &'static str = "only machines that prove encrypted memory and the right software get a key";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] =
        &[("cryptsetup", "cryptsetup-bin"), Tpm::NEEDS[0], Tpm::NEEDS[1]];
    const STEPS: &'static [Step<Self>] = &[
        MESH,
        POLICY,
        ENROLLED,
        OTHERS,
        COPIED,
        VOLUME,
        EXPIRED,
        RESTART,
        GATEWAY,
        ROOT,
        other_chips::AMD,
        other_chips::AZURE,
    ];

    fn new(net: Testnet) -> Self {
        Self {
            mesh: ScenarioMesh::new(net),
            key: Default::default(),
            forms: Vec::new(),
            leased: String::new(),
            machine: None,
        }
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
        self.mesh.run_as_admin(&["keyring", "create", "secret/leased", "--class", "leased"])?;
        self.leased = self.mesh.run_as_admin(&["key", "create", "secret/leased/db"])?.text("/key")?;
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

    fn start(&self, name: &'static str, id: &'static str, chip: Chip) -> Result<Instance, TestnetError> {
        let machine = self.launch(name, id)?;
        self.boot(&machine, chip).map(|()| machine)
    }

    /// Puts a machine on this chip. Its register `rtmr3` is the file of that name, once the agent has written it.
    fn boot(&self, machine: &Instance, chip: Chip) -> Result<(), TestnetError> {
        let (intel, rtmr3) = (self.intel()?, machine.dir.join("rtmr3"));
        fs::write(&rtmr3, "").map_err(TestnetError::io("write", &rtmr3))?;
        let reports = offer(machine, "tdx_guest", move |data| {
            let mut chip = chip.clone();
            chip.registers[4] = fs::read(&rtmr3).ok().and_then(|bytes| bytes.try_into().ok()).unwrap_or([0; 48]);
            let mut quote = intel.quote(&chip, data);
            quote.resize(PADDED, 0);
            quote
        })?;
        configure(
            machine,
            &format!(
                "confidential = \"tdx\"
tsm = {reports:?}
"
            ),
        )
    }

    fn machine(&self) -> Result<&Instance, TestnetError> {
        self.machine.as_ref().ok_or_else(|| TestnetError::Unexpected("no machine has enrolled".into()))
    }

    fn enrol(&self, machine: &Instance) -> Result<Answer, TestnetError> {
        let ticket = match machine.dir.join(TICKET_ATTRIBUTE).exists() {
            true => "--ticket-from-metadata".to_owned(),
            false => format!("--ticket={}", text(machine.ticket())),
        };
        let answer = machine.agent().run(["enrol", &ticket])?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL).map(|_| answer)
    }

    /// Returns true if a machine gets the quorum key and the leased one, and false if it gets neither.
    fn gets_key(&self, machine: &Instance) -> Result<bool, TestnetError> {
        let get = |key, class| machine.get(&self.mesh.net, &self.mesh.net.all(), key, class, 60);
        let (quorum, leased) = (get(&self.key.0, "quorum")?, get(&self.leased, "leased")?);
        let is_clear = matches!(quorum.status, Some(0 | 1)) && quorum.status == leased.status;
        promised!(is_clear, "neither two keys nor two refusals: {} and {}", quorum.error(), leased.error());
        Ok(quorum.succeeded())
    }

    /// Fails unless the audit log has a refusal with these words.
    fn expect_recorded(&self, words: &str) -> Result<(), TestnetError> {
        let audit = self.mesh.run_as_admin(&["audit", "--decision", "refused"])?.value.to_string();
        promised!(audit.contains(words), "the audit log has no refusal with `{words}`: {audit}");
        Ok(())
    }

    /// Returns true if `keymesh status` has this text.
    fn status_says(&self, text: &str) -> Result<bool, TestnetError> {
        Ok(String::from_utf8_lossy(&self.mesh.net.text_cli_as("ann").run(["status"])?.stdout).contains(text))
    }
}

/// Gives a machine a new directory for reports, and returns it.
fn offer(
    machine: &Instance,
    provider: &str,
    quote: impl Fn(&[u8; 64]) -> Vec<u8> + Send + 'static,
) -> Result<PathBuf, TestnetError> {
    let reports = machine.dir.join(format!("tsm-{}", fs::read_dir(&machine.dir).map_or(0, Iterator::count)));
    serve_quotes(&reports, provider, quote).map_err(TestnetError::io("make", &reports))?;
    Ok(reports)
}

/// Replaces the settings for confidential machines in an agent's configuration.
fn configure(machine: &Instance, settings: &str) -> Result<(), TestnetError> {
    let old = fs::read_to_string(&machine.config).map_err(TestnetError::io("read", &machine.config))?;
    let others = old.split("confidential =").next().unwrap_or_default();
    fs::write(&machine.config, [others, settings].concat()).map_err(TestnetError::io("write", &machine.config))
}

/// Returns the default chip with another image.
fn other_image(byte: u8) -> Chip {
    let mut chip = Chip::default();
    chip.registers[2] = [byte; 48];
    chip
}

/// Returns the condition for the image of a chip's machine.
fn image_of(chip: &Chip) -> String {
    let [mrtd, rtmr0, rtmr1, rtmr2, _] = chip.registers.map(|value| HEXLOWER.encode(&value));
    format!("context.measured.containsAll([\"mrtd:{mrtd}\", \"rtmr0:{rtmr0}\", \"rtmr1:{rtmr1}\", \"rtmr2:{rtmr2}\"])")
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
        report.say(expect_refusal(&check, "does not require mrtd, rtmr0, rtmr1, rtmr2")?);
        scenario.permit(&format!("context.memory_encrypted && {}", image_of(&Chip::default())))
    },
};

const ENROLLED: Step<Confidential> = Step {
    name: "enrolled",
    title: "A machine enrols with a quote and gets keys of both classes; its agent explains wrong settings",
    run: |scenario, report| {
        let machine = scenario.launch("db-1", "1000000000000000001")?;
        let by_flag = machine.agent().run(["enrol", "--ticket-from-metadata", "--evidence", "tdx"])?;
        report.say(expect_refusal(&by_flag, "set `confidential`")?);
        let amd = offer(&machine, "sev_guest", |_| Vec::new())?;
        for (settings, words) in [
            (
                "confidential = \"sgx\"
"
                .to_owned(),
                "`tdx`, `snp`, `azure`",
            ),
            (
                "confidential = \"tdx\"
tsm = \"none\"
"
                .to_owned(),
                "needs root on a confidential machine",
            ),
            (
                format!(
                    "confidential = \"tdx\"
tsm = {amd:?}
"
                ),
                "correct `confidential`",
            ),
        ] {
            configure(&machine, &settings)?;
            report.say(expect_refusal(&scenario.enrol(&machine)?, words)?);
        }
        scenario.boot(&machine, Chip::default())?;
        scenario.enrol(&machine)?.done()?;
        promised!(scenario.gets_key(&machine)?, "the confidential machine got no key");
        report.say(scenario.mesh.text_as_admin(&["evidence", "facts", &machine.subject])?);
        scenario.machine = Some(machine);
        Ok(())
    },
};

const OTHERS: Step<Confidential> = Step {
    name: "others",
    title: "Machines without a quote, with other software, with debugging, or on an unknown or old host get no key",
    run: |scenario, report| {
        let plain = scenario.launch("plain", "1000000000000000002")?;
        scenario.enrol(&plain)?.done()?;
        let altered = scenario.start("altered", "1000000000000000003", other_image(0xee))?;
        scenario.enrol(&altered)?.done()?;
        promised!(!scenario.gets_key(&plain)? && !scenario.gets_key(&altered)?, "another machine got the key");
        for (name, id, chip, words) in [
            ("debugged", "1000000000000000004", Chip { attributes: 1, ..Chip::default() }, "can debug or migrate"),
            ("old", "1000000000000000005", Chip { components: [4; 16], ..Chip::default() }, "out of date"),
            ("unknown", "1000000000000000006", Chip { family: [0xb0; 6], ..Chip::default() }, "is missing"),
        ] {
            report.say(expect_refusal(&scenario.enrol(&scenario.start(name, id, chip)?)?, words)?);
        }
        scenario.expect_recorded("(FMSPC) B0B0B0B0B0B0")
    },
};

const COPIED: Step<Confidential> = Step {
    name: "copied",
    title: "The agent's key gets nothing without a quote, with other software, or with debugging",
    run: |scenario, report| {
        let machine = scenario.machine()?;
        configure(machine, "")?;
        promised!(!scenario.gets_key(machine)?, "the agent's key alone got a key");
        scenario.expect_recorded("sent no fresh one")?;
        report.say(expect_refusal(&scenario.enrol(machine)?, "has changed since it enrolled")?);
        for (chip, words) in [
            (other_image(0xbb), "the machine shows rtmr1:bbbb"),
            (Chip { attributes: 1, ..Chip::default() }, "fresh quote is invalid: the host can debug"),
        ] {
            scenario.boot(machine, chip)?;
            promised!(!scenario.gets_key(machine)?, "the agent's key got a key where {words}");
            scenario.expect_recorded(words)?;
        }
        configure(
            machine,
            "confidential = \"tdx\"
tsm = \"none\"
",
        )?;
        for key in [&scenario.key.0, &scenario.leased] {
            let answer = machine.agent().run(["key", "get", key, "--out-fd", "2"])?;
            promised!(answer.status == Some(5), "a missing chip is no refusal: {}", answer.error());
            expect_refusal(&answer, "needs root on a confidential machine")?;
        }
        scenario.boot(machine, Chip::default())?;
        promised!(scenario.gets_key(machine)?, "the copies have cost the machine its keys");
        Ok(())
    },
};

const VOLUME: Step<Confidential> = Step {
    name: "volume",
    title: "The machine creates a volume, and refuses it after the host has changed its cipher",
    run: |scenario, report| {
        let (machine, (key, root)) = (scenario.machine()?, &scenario.key);
        let disk = machine.dir.join("data.img");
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
        let ticket = text(machine.ticket());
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
        scenario.mesh.net.wait_connected(&nodes, TIMEOUT)?;
        scenario.enrol(&new)?.done()?;
        promised!(scenario.gets_key(&new)?, "the new machine got no key after the renewal");
        Ok(())
    },
};

const RESTART: Step<Confidential> = Step {
    name: "restart",
    title: "A machine keeps its agent's key on a partition, and restarts with a new image once the policy permits that",
    run: |scenario, report| {
        let machine = scenario.machine()?;
        let partition = machine.dir.join("key.img");
        let keep = machine.agent().with(["identity", "keep"]);
        File::create(&partition)
            .and_then(|file| file.set_len(1 << 20))
            .map_err(TestnetError::io("write", &partition))?;
        keep.json([&partition])?;
        report.say(expect_refusal(&keep.run([machine.dir.join("data.img")])?, "is not empty")?);
        fs::remove_file(&machine.identity).map_err(TestnetError::io("remove", &machine.identity))?;
        promised!(keep.json([&partition])?.text("/agent")? == machine.agent_id, "the machine has another key");
        scenario.boot(machine, other_image(0xb2))?;
        scenario.enrol(machine)?.done()?;
        promised!(!scenario.gets_key(machine)?, "the measurements of the enrolment still count");
        scenario.permit(&format!("{} || {}", image_of(&Chip::default()), image_of(&other_image(0xb2))))?;
        promised!(scenario.gets_key(machine)?, "the new image got no key");
        Ok(())
    },
};

const GATEWAY: Step<Confidential> = Step {
    name: "gateway",
    title: "A gateway on a confidential machine serves its client only with quotes",
    run: |scenario, _| {
        let (net, machine) = (&scenario.mesh.net, scenario.start("gateway", "1000000000000000008", Chip::default())?);
        scenario.enrol(&machine)?.done()?;
        let client = ["client", "add", "secret/kube", "kube", "--protocol", "kms-v2", "--gateway", &machine.subject];
        net.run_endorsed(scenario.mesh.tenant()?, &client)?;
        let mut gateway = GatewayMachine::on("gateway", machine)?;
        gateway.start(net, "kube")?;
        let client = KmsClient::new("kube", [gateway.kms_socket(), gateway.kms_socket()]);
        let use_key = || client.use_key().map(drop).map_err(|error| error.to_string());
        net.wait("an answer of the gateway", TIMEOUT, || Ok(use_key()))?;
        configure(&gateway.instance, "")?;
        gateway.spawn(net, "kube", &[])?;
        gateway.wait_health(net, 503)?;
        promised!(use_key().is_err(), "the gateway's key alone used the client's key");
        Ok(())
    },
};

const ROOT: Step<Confidential> = Step {
    name: "root",
    title: "A machine gets the key of its root once in each boot",
    run: |scenario, report| {
        let (machine, (key, root)) = (scenario.machine()?, &scenario.key);
        let zero = format!("context.measured.contains(\"rtmr3:{}\")", "00".repeat(48));
        scenario.permit(&format!("{} && {zero}", image_of(&Chip::default())))?;
        let disk = machine.dir.join("root.img");
        File::create(&disk).and_then(|file| file.set_len(32 << 20)).map_err(TestnetError::io("write", &disk))?;
        let open = machine.agent().with(["volume", "open-checked", "--test", "--format", "--file", text(&disk)]);
        let open = |register: &str| {
            open.run(["--key", key, "--root-public", root, &format!("--extend={}", text(&machine.dir.join(register)))])
        };
        for _boot in 0..2 {
            scenario.boot(machine, Chip::default())?;
            expect_refusal(&open("none")?, "Linux 6.16")?;
            open("rtmr3")?.done()?;
            promised!(!scenario.gets_key(machine)?, "the machine got the key of its root again");
        }
        report.say("after each start, the key was released until rtmr3 was extended");
        Ok(())
    },
};
