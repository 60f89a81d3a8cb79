//! A node's key is protected in every way while the node runs: with a passphrase, a credential that a TPM decrypts, and a
//! key in a token. Each wrong secret and each damage has its own error. SoftHSM2 and swtpm replace the hardware, and use
//! only files and ports of this scenario.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_server::config::Config;
use keymesh_server::runtime::open;
use serde_json::json;

use super::ScenarioSteps;
use super::scenario_mesh::ScenarioMesh;
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::softhsm;
use crate::testnet::{TIMEOUT, Testnet};
use crate::theft::copy_folder;
use crate::tool::{Answer, Json, Tool};
use crate::topology::{Place, THREE_NODES};
use crate::tpm::Tpm;

/// The node whose key is protected.
const NODE: &str = "n1";
/// The name of the credential.
const CREDENTIAL: &str = "n1.unlock";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Sealers {
    mesh: ScenarioMesh,
    key: String,
}

impl ScenarioSteps for Sealers {
    const NAME: &'static str = "sealers";
    const ABOUT: &'static str =
        "a node's key is protected by a passphrase, a TPM and an HSM; each failure has its own error";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] =
        &[softhsm::PROGRAM, ("swtpm", "swtpm"), ("tpm2_pcrextend", "tpm2-tools"), ("systemd-creds", "systemd")];
    const STEPS: &'static [Step<Self>] = &[MESH, PASSPHRASE, STOLEN, CREDENTIALS, TOKEN, PIN, KILLS, DAMAGE];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), key: String::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Sealers {
    fn node(&self) -> usize {
        self.mesh.net.at(NODE)
    }

    fn key_file(&self) -> PathBuf {
        self.mesh.net.nodes[self.node()].dir.join("node.key")
    }

    fn config(&self) -> String {
        self.mesh.net.nodes[self.node()].dir.join("node.toml").display().to_string()
    }

    /// Returns a path in the scenario's own directory.
    fn path(&self, name: &str) -> PathBuf {
        self.mesh.net.dir.join(Self::NAME).join(name)
    }

    fn text_of(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn make_folder(&self, name: &str) -> Result<PathBuf, TestnetError> {
        let path = self.path(name);
        fs::create_dir_all(&path).map_err(TestnetError::io("make", &path))?;
        Ok(path)
    }

    /// Writes a file that only its owner can read.
    fn write(&self, name: &str, text: &str) -> Result<(), TestnetError> {
        let path = self.path(name);
        fs::write(&path, text).map_err(TestnetError::io("write", &path))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).map_err(TestnetError::io("protect", &path))
    }

    fn tool(&self, program: impl AsRef<Path>) -> Tool {
        Tool::new(program.as_ref(), &self.mesh.net.dir.join("commands.log"))
    }

    /// Runs a program that must succeed.
    fn run(&self, tool: &Tool, line: &[&str]) -> Result<Answer, TestnetError> {
        let answer = tool.run(line)?;
        if answer.succeeded() { Ok(answer) } else { Err(answer.failed()) }
    }

    /// Protects the node's key with the command line `cli`.
    fn protect(&self, cli: &Tool, with: &[&str]) -> Result<Json, TestnetError> {
        cli.with(["node", "protect", "--config", &self.config()]).json(with)
    }

    fn protect_with_passphrase(&self, cli: &Tool, name: &str) -> Result<Json, TestnetError> {
        self.protect(cli, &["--with", "passphrase", "--passphrase-file", &self.text_of(name)])
    }

    /// Restarts the node through a shell command, in which `"$@"` is the node's command line, and requests a key from it.
    fn restart_by(&self, line: &str) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        net.stop(&[self.node()], TIMEOUT);
        net.start_by(self.node(), line)?;
        self.mesh.released(&[self.node()], &self.key, "leased")?;
        Ok(())
    }

    /// Starts the stopped node with these environment variables. It must end with this status and a message that contains
    /// `expected`.
    fn fails(
        &self,
        variables: &[(&'static str, &str)],
        status: i32,
        expected: &str,
        report: &mut Observed,
    ) -> Result<(), TestnetError> {
        let program = self.tool(&self.mesh.net.binaries.keymesh).within(TIMEOUT);
        let program = variables.iter().fold(program, |program, &(name, value)| program.setting(name, value));
        let answer = program.run(["run", "--config", &self.config()])?;
        let said = answer.stderr.lines().last().unwrap_or_default();
        promised!(
            answer.status == Some(status) && said.contains(expected),
            "the node should end with status {status} and say `{expected}`, but it ended with {:?}: {said}",
            answer.status
        );
        report.say(said);
        Ok(())
    }

    /// Configures SoftHSM for tokens in a directory of this scenario. Returns the path of the configuration.
    fn tokens_in(&self, name: &str) -> Result<String, TestnetError> {
        softhsm::configure(&self.path(name))
    }

    fn new_token(&self, tokens: &str) -> Result<(), TestnetError> {
        softhsm::create_token(tokens, &self.mesh.net.dir.join("commands.log"))
    }
}

const MESH: Step<Sealers> = Step {
    name: "mesh",
    title: "Three nodes release a key, and the key file of one is not protected yet",
    run: |scenario, report| {
        softhsm::module()?;
        scenario.make_folder("")?;
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        (_, scenario.key) = scenario.mesh.keyring("disks", Some(60))?;
        scenario.mesh.enrol("web-1", "i-0aaaaaaaaaaaaaaa1")?;
        scenario.mesh.released(&[scenario.node()], &scenario.key, "leased")?;
        let shown = scenario.protect(scenario.mesh.net.cli(), &["--show"])?;
        promised!(shown.value["protection"] == "none", "a new key file is plain: {}", shown.value);
        report.note("shown", shown.value);
        Ok(())
    },
};

const PASSPHRASE: Step<Sealers> = Step {
    name: "passphrase",
    title: "The key gets a passphrase while the node runs; the next start needs the right one",
    run: |scenario, report| {
        // A thief's copy, for the next step.
        let former = scenario.make_folder("former")?;
        for name in ["node.key", "node.toml"] {
            let from = scenario.key_file().with_file_name(name);
            fs::copy(&from, former.join(name)).map_err(TestnetError::io("copy", from))?;
        }
        scenario.write("passphrase", "correct horse battery staple\n")?;
        let before = scenario.mesh.net.pids();
        scenario.protect_with_passphrase(scenario.mesh.net.cli(), "passphrase")?;
        scenario.mesh.released(&[scenario.node()], &scenario.key, "leased")?;
        promised!(scenario.mesh.net.pids() == before, "the node was restarted");
        scenario.restart_by(r#"exec "$@""#)?;

        scenario.mesh.net.stop(&[scenario.node()], TIMEOUT);
        scenario.write("passphrase", "correct house\n")?;
        scenario.fails(&[], 1, "does not open", report)?;
        scenario.write("right", "correct horse battery staple")?;
        scenario.restart_by(&format!(r#"exec "$@" --passphrase-fd 0 < '{}'"#, scenario.text_of("right")))?;
        scenario.write("passphrase", "correct horse battery staple\n")
    },
};

const STOLEN: Step<Sealers> = Step {
    name: "stolen",
    title: "A thief has the old plain key file and the present disk: the shares stay closed",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.stop(&[scenario.node()], TIMEOUT);
        let stolen = scenario.path("stolen");
        copy_folder(&net.nodes[scenario.node()].dir, &stolen)?;
        let key = scenario.path("former").join("node.key");
        fs::copy(&key, stolen.join("node.key")).map_err(TestnetError::io("copy", &key))?;
        let config = Config::load(&stolen.join("node.toml"));
        let mut config = config.map_err(|error| TestnetError::Unexpected(error.to_string()))?;
        (config.data_dir, config.key_file) = (stolen.join("data"), stolen.join("node.key"));
        let said = open::open(config).err().map(|error| error.to_string()).unwrap_or_default();
        promised!(said.contains("another key"), "the old key should open no share: {said}");
        report.say(said);
        scenario.restart_by(r#"exec "$@""#)
    },
};

const CREDENTIALS: Step<Sealers> = Step {
    name: "credential",
    title: "A TPM decrypts the passphrase, as systemd does for a service, until Secure Boot changes",
    run: |scenario, report| {
        let tpm = Tpm::start(&scenario.mesh.net, NODE)?;
        tpm.measure(7, [1; 32])?;
        scenario.write("secret", "a random text that only the TPM knows\n")?;
        let folder = scenario.make_folder("credentials")?;
        let device = format!("--tpm2-device={}", tpm.address());
        let name = format!("--name={CREDENTIAL}");
        let systemd = scenario.tool("systemd-creds").with([&device, &name]);
        let (secret, sealed) = (scenario.text_of("secret"), scenario.text_of("secret.cred"));
        let opened = folder.join(CREDENTIAL).display().to_string();
        scenario.run(&systemd, &["--with-key=tpm2", "--tpm2-pcrs=7", "encrypt", &secret, &sealed])?;
        tpm.flush()?;
        scenario.run(&systemd, &["decrypt", &sealed, &opened])?;
        tpm.flush()?;
        // systemd makes the file readable for the service only.
        let owner_only = fs::Permissions::from_mode(0o400);
        fs::set_permissions(&opened, owner_only).map_err(TestnetError::io("protect", &opened))?;

        let folder = folder.display().to_string();
        let cli = scenario.mesh.net.cli().setting("CREDENTIALS_DIRECTORY", &folder);
        let changed = scenario.protect(&cli, &["--with", "credential", "--credential", CREDENTIAL])?;
        promised!(changed.value["protection"] == "credential", "{}", changed.value);
        scenario.restart_by(&format!(r#"export CREDENTIALS_DIRECTORY='{folder}'; exec "$@""#))?;

        scenario.mesh.net.stop(&[scenario.node()], TIMEOUT);
        tpm.measure(7, [2; 32])?;
        let refused = systemd.run(["decrypt", &sealed, "-"])?;
        tpm.flush()?;
        promised!(!refused.succeeded(), "the TPM decrypts although Secure Boot changed");
        report.say(refused.stderr);
        fs::remove_file(&opened).map_err(TestnetError::io("remove", &opened))?;
        scenario.fails(&[("CREDENTIALS_DIRECTORY", folder.as_str())], 1, "systemd credential", report)?;

        // With a copy of the secret, the node does not depend on the TPM.
        let line = format!(
            r#"exec "$0" node protect --config '{}' --with passphrase --passphrase-file '{}' --current-passphrase-fd 0 < '{}'"#,
            scenario.config(),
            scenario.text_of("passphrase"),
            secret
        );
        let keymesh = scenario.mesh.net.binaries.keymesh.display().to_string();
        scenario.run(&scenario.tool("/bin/sh"), &["-c", &line, &keymesh])?;
        scenario.restart_by(r#"exec "$@""#)
    },
};

const TOKEN: Step<Sealers> = Step {
    name: "token",
    title: "A key in a token decrypts the key file; a missing token and two other ones do not",
    run: |scenario, report| {
        let tokens = scenario.tokens_in("tokens")?;
        scenario.new_token(&tokens)?;
        scenario.write("pin", "123456\n")?;
        let pin = scenario.text_of("pin");
        let with = ["--with", "pkcs11", "--module", softhsm::module()?, "--token", "hsm", "--pin-file", &pin];
        let changed = scenario.protect(&scenario.mesh.net.cli().setting(softhsm::VARIABLE, &tokens), &with)?;
        promised!(changed.value["token"]["key"] == "keymesh-n1", "{}", changed.value);
        scenario.restart_by(&softhsm::with_tokens(&tokens))?;

        scenario.mesh.net.stop(&[scenario.node()], TIMEOUT);
        let others = scenario.tokens_in("other-tokens")?;
        let other = [(softhsm::VARIABLE, others.as_str())];
        scenario.fails(&other, 1, "is called hsm", report)?;
        scenario.new_token(&others)?;
        scenario.fails(&other, 1, "no secret key keymesh-n1", report)?;
        // Protecting a copy of the old key file generates a key with the same name in the other token.
        let former = scenario.path("former").join("node.toml").display().to_string();
        let cli = scenario.mesh.net.cli().setting(softhsm::VARIABLE, &others);
        cli.with(["node", "protect", "--config", &former]).json(with)?;
        scenario.fails(&other, 1, "with the key keymesh-n1", report)?;
        scenario.restart_by(&softhsm::with_tokens(&tokens))
    },
};

const PIN: Step<Sealers> = Step {
    name: "pin",
    title: "The token rejects a PIN: the node ends with status 6, and does not try that PIN again",
    run: |scenario, report| {
        scenario.mesh.net.stop(&[scenario.node()], TIMEOUT);
        let tokens = scenario.text_of("tokens.conf");
        let variables = [(softhsm::VARIABLE, tokens.as_str())];
        scenario.write("pin", "999999\n")?;
        scenario.fails(&variables, 6, "hsm rejected", report)?;
        scenario.fails(&variables, 6, "already rejected", report)?;
        scenario.write("pin", "123456\n")?;
        scenario.restart_by(&softhsm::with_tokens(&tokens))?;
        let list = scenario.key_file().with_file_name("node.key.rejected-pins");
        promised!(!list.exists(), "the list remains after the right PIN");
        // The next steps need no token.
        let cli = scenario.mesh.net.cli().setting(softhsm::VARIABLE, &tokens);
        scenario.protect_with_passphrase(&cli, "passphrase").map(drop)
    },
};

const KILLS: Step<Sealers> = Step {
    name: "kills",
    title: "The command is killed at 30 different times: the key file always opens",
    run: |scenario, report| {
        scenario.write("other", "another passphrase\n")?;
        let invite = scenario.text_of("invite.json");
        let mut killed = 0;
        for round in 0..30 {
            let cli = scenario.mesh.net.cli().within(Duration::from_millis(25 * round));
            let name = if round % 2 == 0 { "other" } else { "passphrase" };
            match scenario.protect_with_passphrase(&cli, name) {
                Ok(_) => {}
                Err(TestnetError::Endless { .. }) => killed += 1,
                Err(error) => return Err(error),
            }
            // This command needs the node's key.
            let cli = scenario.mesh.net.cli();
            cli.json(["node", "invite", "--config", &scenario.config(), "--out", &invite])?;
        }
        promised!(killed > 0, "no command was killed");
        report.say(format!("{killed} of 30 commands were killed"));
        report.note("killed", json!(killed));
        scenario.protect_with_passphrase(scenario.mesh.net.cli(), "passphrase")?;
        scenario.restart_by(r#"exec "$@""#)
    },
};

const DAMAGE: Step<Sealers> = Step {
    name: "damage",
    title: "One changed byte in the key file is reported as damage, not as a wrong passphrase",
    run: |scenario, report| {
        scenario.mesh.net.stop(&[scenario.node()], TIMEOUT);
        let path = scenario.key_file();
        let whole = fs::read(&path).map_err(TestnetError::io("read", &path))?;
        let mut damaged = whole.clone();
        damaged[whole.len() / 2] ^= 1;
        fs::write(&path, damaged).map_err(TestnetError::io("write", &path))?;
        scenario.fails(&[], 1, "checksum", report)?;
        fs::write(&path, whole).map_err(TestnetError::io("write", &path))?;
        scenario.restart_by(r#"exec "$@""#)
    },
};
