//! A root that also needs a key in an HSM: everything opens with the custodians and the token together, and nothing with
//! one of them alone. SoftHSM2 replaces the HSM, and uses only files of this scenario.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, Refused, ScenarioMesh, say_refused};
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::softhsm;
use crate::testnet::{TIMEOUT, Testnet};
use crate::tool::Tool;
use crate::topology::{Place, THREE_NODES_AND_ONE};

/// The node next to the HSM, which has no share.
const TOKEN_NODE: usize = 3;
const CUSTODIANS: [usize; 3] = [0, 1, 2];
const LEASE: Duration = Duration::from_secs(5);
/// The name of the term in messages for users and operators.
const TERM: &str = "hardware term bank";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct HardwareRoot {
    mesh: ScenarioMesh,
    /// The configuration of the tokens.
    tokens: String,
    leased: String,
    quorum: String,
}

impl ScenarioSteps for HardwareRoot {
    const NAME: &'static str = "hardware-root";
    const ABOUT: &'static str = "a root also needs a key in an HSM: neither the custodians nor the token open it alone";
    const PLACES: &'static [Place] = &THREE_NODES_AND_ONE;
    const NEEDS: &'static [(&'static str, &'static str)] = &[softhsm::PROGRAM];
    const STEPS: &'static [Step<Self>] = &[KEY, THEFT, ROOT, BOTH, NO_TOKEN, NO_NODE, TOKEN_ALONE, BACK];

    fn new(net: Testnet) -> Self {
        let (tokens, leased, quorum) = Default::default();
        Self { mesh: ScenarioMesh::new(net), tokens, leased, quorum }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl HardwareRoot {
    fn folder(&self) -> PathBuf {
        self.mesh.net.dir.join(Self::NAME)
    }

    /// Restarts the node next to the HSM with these tokens.
    fn restart_with(&self, tokens: &str) -> Result<(), TestnetError> {
        self.mesh.net.stop(&[TOKEN_NODE], TIMEOUT);
        self.mesh.net.start_by(TOKEN_NODE, &softhsm::with_tokens(tokens))
    }

    fn are_released(&self, nodes: &[usize]) -> Result<(), TestnetError> {
        self.mesh.released(nodes, &self.leased, "leased")?;
        self.mesh.released(nodes, &self.quorum, "quorum").map(drop)
    }

    /// Requests a quorum key from a node, and a leased one after the present leases ended. Both must be refused.
    fn are_refused(&self, node: usize, report: &mut Observed) -> Result<[Refused; 2], TestnetError> {
        let quorum = self.mesh.refused(&[node], &self.quorum, "quorum")?;
        say_refused(report, "quorum", &quorum);
        thread::sleep(LEASE + Duration::from_secs(2));
        let leased = self.mesh.refused(&[node], &self.leased, "leased")?;
        say_refused(report, "leased", &leased);
        Ok([quorum, leased])
    }

    /// Like [`HardwareRoot::are_refused`]. Both messages must name the hardware term.
    fn lack_the_term(&self, node: usize, report: &mut Observed) -> Result<(), TestnetError> {
        for refused in self.are_refused(node, report)? {
            promised!(refused.message.contains(TERM), "the message does not name the term: {}", refused.message);
        }
        Ok(())
    }

    /// Waits until the health check of a node names the hardware term.
    fn reports_the_term(&self, node: usize, report: &mut Observed) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        let mut said = String::new();
        net.wait("a health check that names the term", TIMEOUT, || {
            let (Ok(text) | Err(text)) = net.nodes[node].health()?;
            said = text;
            Ok(if said.contains(TERM) { Ok(()) } else { Err(said.clone()) })
        })?;
        let line = said.lines().find(|line| line.contains(TERM)).unwrap_or_default();
        report.say(format!("{}: {line}", net.nodes[node].place.name));
        Ok(())
    }
}

const KEY: Step<HardwareRoot> = Step {
    name: "key",
    title: "Four nodes run, and the HSM next to one of them generates a key",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let (folder, net) = (scenario.folder(), &scenario.mesh.net);
        scenario.tokens = softhsm::configure(&folder.join("tokens"))?;
        softhsm::create_token(&scenario.tokens, &net.dir.join("commands.log"))?;
        let pin = folder.join("pin");
        fs::write(&pin, softhsm::PIN).map_err(TestnetError::io("write", &pin))?;
        fs::set_permissions(&pin, fs::Permissions::from_mode(0o600)).map_err(TestnetError::io("protect", &pin))?;
        let config = net.nodes[TOKEN_NODE].dir.join("node.toml");
        let mut text = fs::read_to_string(&config).map_err(TestnetError::io("read", &config))?;
        text.push_str(&format!(
            "\n[hardware]\nmodule = {:?}\ntoken = \"hsm\"\nkey = \"bank\"\npin_file = {pin:?}\n",
            softhsm::module()?
        ));
        fs::write(&config, text).map_err(TestnetError::io("write", &config))?;
        let cli = net.cli().setting(softhsm::VARIABLE, &scenario.tokens);
        let public = folder.join("bank.pem").display().to_string();
        let line = ["node", "hardware", "--config", &config.display().to_string(), "--out", &public].map(str::to_owned);
        let first = cli.json(&line)?;
        let second = cli.json(&line)?;
        promised!(first.truth("/generated")? && !second.truth("/generated")?, "the token should generate one key");
        promised!(first.text("/key")? == second.text("/key")?, "the key changed");
        report.note("key", first.value);
        scenario.restart_with(&scenario.tokens)
    },
};

const THEFT: Step<HardwareRoot> = Step {
    name: "theft",
    title: "A thief with the PIN cannot read the private key, make it extractable, or wrap it",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let program = net.binaries.metadata.with_file_name("keymesh-key-thief");
        let thief = Tool::new(&program, &net.dir.join("commands.log")).setting(softhsm::VARIABLE, &scenario.tokens);
        let line = ["--module", softhsm::module()?, "--token", "hsm", "--key", "bank", "--pin", softhsm::PIN];
        let attempts = thief.json(line)?;
        for attempt in ["/made_extractable", "/read", "/wrapped"] {
            promised!(!attempts.truth(attempt)?, "the thief succeeded: {}", attempts.value);
        }
        for control in ["/extractable_key/read", "/extractable_key/wrapped"] {
            promised!(attempts.truth(control)?, "the attempts prove nothing: {}", attempts.value);
        }
        report.note("attempts", attempts.value);
        Ok(())
    },
};

const ROOT: Step<HardwareRoot> = Step {
    name: "root",
    title: "An admin proposes a root that also needs this key; it is live once the node has used the key",
    run: |scenario, report| {
        let (mesh, net) = (&scenario.mesh, &scenario.mesh.net);
        let hardware = format!("bank={}", scenario.folder().join("bank.pem").display());
        let tenant = mesh.tenant()?;
        let cli = net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]);
        let line = ["root", "create", "--committee", "2 of n1 n2 n3", "--hardware", &hardware];
        let mut proposed = None;
        // This needs the newest rules, which apply once all nodes confirmed that they support them.
        net.wait("the proposal", TIMEOUT, || {
            let answer = cli.run(line)?;
            if !answer.succeeded() {
                return Ok(Err(answer.stderr));
            }
            proposed = Some(answer.printed());
            Ok(Ok(()))
        })?;
        if let Some(proposed) = proposed {
            net.agree_on_root(tenant, &proposed)?;
        }
        let shown = mesh.run_as_admin(&["root", "hardware", "show"])?;
        let nodes = &shown.value["roots"][0]["hardware"][0]["nodes"];
        promised!(*nodes == serde_json::json!(["n4"]), "the node next to the HSM is not listed: {}", shown.value);
        report.say(mesh.text_as_admin(&["root", "hardware", "show"])?);
        Ok(())
    },
};

const BOTH: Step<HardwareRoot> = Step {
    name: "both",
    title: "With custodians and token, an instance gets a leased key and a quorum key",
    run: |scenario, _| {
        scenario.mesh.net.set_up_releases(scenario.mesh.tenant()?)?;
        (_, scenario.leased) = scenario.mesh.keyring("disks", Some(LEASE.as_secs()))?;
        (_, scenario.quorum) = scenario.mesh.keyring("vault", None)?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        scenario.are_released(&CUSTODIANS)
    },
};

const NO_TOKEN: Step<HardwareRoot> = Step {
    name: "no-token",
    title: "The token is disconnected: leases end, nothing opens, and all messages name the hardware term",
    run: |scenario, report| {
        let others = softhsm::configure(&scenario.folder().join("other-tokens"))?;
        scenario.restart_with(&others)?;
        scenario.mesh.net.wait_connected(&scenario.mesh.net.all(), EQUAL)?;
        scenario.lack_the_term(CUSTODIANS[0], report)?;
        scenario.reports_the_term(TOKEN_NODE, report)?;
        let audit = scenario.mesh.run_as_admin(&["audit", "--decision", "refused"])?;
        let mut reasons = audit.list("/records")?.iter().filter_map(|record| record["reason"].as_str());
        let reason = reasons.find(|reason| reason.contains(TERM));
        promised!(reason.is_some(), "no audit record names the term: {}", audit.value);
        report.say(format!("admins see: {}", reason.unwrap_or_default()));
        Ok(())
    },
};

const NO_NODE: Step<HardwareRoot> = Step {
    name: "no-node",
    title: "The node next to the HSM is stopped: all custodians together open nothing",
    run: |scenario, report| {
        scenario.mesh.net.stop(&[TOKEN_NODE], TIMEOUT);
        scenario.lack_the_term(CUSTODIANS[1], report)?;
        scenario.reports_the_term(CUSTODIANS[1], report)
    },
};

const TOKEN_ALONE: Step<HardwareRoot> = Step {
    name: "token-alone",
    title: "The custodians are stopped: the token and its node open nothing",
    run: |scenario, report| {
        scenario.mesh.net.start_by(TOKEN_NODE, &softhsm::with_tokens(&scenario.tokens))?;
        scenario.mesh.net.stop(&CUSTODIANS, TIMEOUT);
        scenario.are_refused(TOKEN_NODE, report).map(drop)
    },
};

const BACK: Step<HardwareRoot> = Step {
    name: "back",
    title: "Custodians and token are back, and so are the keys",
    run: |scenario, _| {
        let net = &scenario.mesh.net;
        net.start(&CUSTODIANS)?;
        net.wait_connected(&net.all(), EQUAL)?;
        // Custodians first check that their data is up to date.
        net.wait("the keys", TIMEOUT, || Ok(scenario.are_released(&net.all()).map_err(|error| error.to_string())))?;
        Ok(())
    },
};
