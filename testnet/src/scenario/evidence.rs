//! Evidence: machines of every cloud prove their identity, each custodian verifies the evidence, and the policy
//! releases keys according to the verified facts. Evidence for one machine cannot be used by another.

use std::fs;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::instance::{Instance, Launch, PROJECT, SUBSCRIPTION};
use crate::metadata::{AZURE_FILE, Authority, Cloud, GOOGLE_FILE, NITRO_TPM_FILE, SPIFFE_FILE};
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};
use crate::tpm::Tpm;

/// The value of the boot loader's register in machines that booted the right software.
const BOOTED: u8 = 4;

/// The register of a TPM after it was extended with 32 bytes of [`BOOTED`].
const BOOTED_TPM: &str = "pcr4:93db88e9a1e1c4f087e6688ac9af5583b4d9899625345acb8bd7fe15589ad823";

/// State that the steps share.
#[derive(Debug)]
pub struct Evidence {
    mesh: ScenarioMesh,
    /// A key of a leased keyring and one of a quorum keyring.
    keys: [(String, &'static str); 2],
}

impl ScenarioSteps for Evidence {
    const NAME: &'static str = "evidence";
    const ABOUT: &'static str =
        "machines of three clouds, with a SPIFFE id or with a TPM prove their identity and get keys";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = Tpm::NEEDS;
    const STEPS: &'static [Step<Self>] = &[MESH, GCP, AZURE, NITRO_TPM, TPM, SPIFFE, REPLAYED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), keys: [(String::new(), "leased"), (String::new(), "quorum")] }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

/// Returns the policy for all steps, with one permit for each kind of evidence.
fn policy() -> String {
    let booted = format!("pcr4:{}", format!("{BOOTED:02x}").repeat(48));
    let conditions = [
        format!(
            "context.attested_by.contains(\"gcp-identity-token\") && context.account == \"{PROJECT}\" &&\n    context has age && \
             context.age < 86400"
        ),
        format!("context.attested_by.contains(\"azure-attested-document\") && context.account == \"{SUBSCRIPTION}\""),
        format!("context.attested_by.contains(\"aws-nitro-tpm\") && context.measured.contains(\"{booted}\")"),
        format!("context.attested_by.contains(\"tpm-quote\") && context.measured.contains(\"{BOOTED_TPM}\")"),
        "context has spiffe_id && context.spiffe_id == \"spiffe://example.org/web\"".to_owned(),
    ];
    let permit = |condition: &String| {
        format!("permit (principal, action == Action::\"release\", resource)\nwhen {{ {condition} }};\n")
    };
    conditions.iter().map(permit).collect()
}

impl Evidence {
    fn launch(&self, cloud: Option<Cloud>, name: &'static str, id: &'static str) -> Result<Instance, TestnetError> {
        let zone = match cloud {
            None => "eu-west-1a",
            Some(Cloud::Gcp) => "europe-west4-b",
            Some(Cloud::Azure) => "westeurope-1",
        };
        let launch =
            Launch { name, id, zone, launcher: "deploy", tenant: &self.mesh.tenant()?.id, nodes: &self.mesh.net.all() };
        Instance::launch_in(cloud, &self.mesh.net, launch)
    }

    /// Enrols with these options in addition to the ticket.
    fn enrol(&self, instance: &Instance, options: &[&str]) -> Result<Value, TestnetError> {
        let ticket = instance.ticket().display().to_string();
        let line = ["enrol", "--ticket", &ticket].into_iter().chain(options.iter().copied());
        let enrolled = instance.agent().json(line)?;
        // Votes are statements, and the next steps send requests to nodes that may not have received all of them yet.
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL)?;
        Ok(enrolled.value)
    }

    /// Issues a ticket for a machine that is identified by a launcher.
    fn ticket(&self, machine: &Instance, name: &str, options: &[&str]) -> Result<String, TestnetError> {
        let ticket = machine.dir.join(format!("{name}.ticket")).display().to_string();
        let instance = format!("join:{name}");
        let issue = ["ticket", "issue", "--instance", &instance, "--out", &ticket];
        let launcher = self.mesh.net.cli_as("deploy").with(["--tenant", &self.mesh.tenant()?.id]);
        launcher.json(issue.iter().chain(options))?;
        Ok(ticket)
    }

    /// Gets both keys for the instance, and reports the facts that policies see.
    fn gets_keys(&self, instance: &Instance, report: &mut Observed) -> Result<(), TestnetError> {
        self.gets_keys_as(&instance.subject, instance, report)
    }

    /// Like [`Evidence::gets_keys`], for an instance with this name from a launcher.
    fn gets_keys_as(&self, subject: &str, instance: &Instance, report: &mut Observed) -> Result<(), TestnetError> {
        for (key, class) in &self.keys {
            instance.get(&self.mesh.net, &self.mesh.net.all(), key, class, 60)?.done()?;
        }
        let facts = self.mesh.run_as_admin(&["evidence", "facts", subject])?.value["facts"].clone();
        report.say(format!("{subject} has both keys, attested by {}", facts["attested_by"]));
        report.note(subject, facts);
        Ok(())
    }
}

const MESH: Step<Evidence> = Step {
    name: "mesh",
    title: "The admins trust the signing keys of each cloud, twice, and set a policy on the verified facts",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let net = &scenario.mesh.net;
        let tenant = scenario.mesh.tenant()?;
        net.create_root(tenant, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(tenant)?;
        let keys = [scenario.mesh.keyring("volumes", Some(60))?.1, scenario.mesh.keyring("vault", None)?.1];
        scenario.mesh.wait_block(1)?;
        Authority::make(&net.dir).map_err(TestnetError::io("write", &net.dir))?;
        let trust = |kind: &str, file: &str| {
            let file = net.dir.join(file).display().to_string();
            let line = ["evidence", "trust", "--kind", kind, "--trust-domain", "example.org", "--cert", &file];
            net.run_endorsed(tenant, &line)
        };
        for _ in 0..2 {
            trust("gcp", GOOGLE_FILE)?;
            trust("azure", AZURE_FILE)?;
            trust("nitro-tpm", NITRO_TPM_FILE)?;
            trust("spiffe", SPIFFE_FILE)?;
            net.wait_equal(&net.all(), EQUAL)?;
        }
        net.run_endorsed(tenant, &["evidence", "trust", "--join-tokens"])?;
        let trusted = scenario.mesh.run_as_admin(&["evidence", "list"])?.list("/evidence")?.len();
        promised!(trusted == 6, "{trusted} certificates and keys are trusted, but there should be one of each kind");
        let file = net.dir.join("evidence.cedar");
        fs::write(&file, policy()).map_err(TestnetError::io("write", &file))?;
        net.run_endorsed(tenant, &["policy", "set", "payments", "--file", &file.display().to_string(), "--yes"])?;
        report.say(scenario.mesh.text_as_admin(&["evidence", "list"])?);
        let [leased, quorum] = keys;
        scenario.keys = [(leased, "leased"), (quorum, "quorum")];
        Ok(())
    },
};

const GCP: Step<Evidence> = Step {
    name: "gcp",
    title: "A machine of Google Cloud enrols: the agent detects the cloud and requests a token for itself",
    run: |scenario, report| {
        let machine = scenario.launch(Some(Cloud::Gcp), "gcp", "1234567890123456789")?;
        scenario.enrol(&machine, &[])?;
        scenario.gets_keys(&machine, report)
    },
};

const AZURE: Step<Evidence> = Step {
    name: "azure",
    title: "A machine of Azure enrols: the agent adds the certificate that Azure's document lacks",
    run: |scenario, report| {
        let machine = scenario.launch(Some(Cloud::Azure), "azure", "02aab8a4-74ef-476e-8182-f6d2ba4166a6")?;
        scenario.enrol(&machine, &[])?;
        scenario.gets_keys(&machine, report)
    },
};

const NITRO_TPM: Step<Evidence> = Step {
    name: "nitro-tpm",
    title: "A machine of AWS proves what it booted and gets its keys; one that booted other software gets none",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let program = |instance: &str| {
            // This replaces the program that queries the TPM. It has the same option and prints the same document.
            let program = net.binaries.metadata.display();
            format!("#!/bin/sh\nexec {program} --authority {} --instance {instance} \"$@\"\n", net.dir.display())
        };
        let mut machine = scenario.launch(None, "measured", "i-0aaaaaaaaaaaaaaa1")?;
        machine.install("nitro-tpm-attest", &program("i-0aaaaaaaaaaaaaaa1"))?;
        scenario.enrol(&machine, &["--evidence", "nitro-tpm"])?;
        scenario.gets_keys(&machine, report)?;

        let other = scenario.launch(None, "altered", "i-0aaaaaaaaaaaaaaa2")?;
        let authority = Authority::load(&net.dir).map_err(TestnetError::io("read", &net.dir))?;
        let ticket = other.ticket().display().to_string();
        let asked = other.agent().json(["enrol", "--ticket", &ticket, "--print-challenge"])?;
        let document =
            authority.nitro_tpm_document("i-0aaaaaaaaaaaaaaa2", asked.text("/nonce")?.as_bytes(), BOOTED + 1);
        let file = other.dir.join("attestation");
        fs::write(&file, document).map_err(TestnetError::io("write", &file))?;
        scenario.enrol(&other, &["--evidence", &format!("nitro-tpm={}", file.display())])?;
        for (key, class) in &scenario.keys {
            let answer = other.get(net, &net.all(), key, class, 3)?;
            promised!(!answer.succeeded(), "a machine that booted other software got a {class} key");
        }
        report.say(format!("{} is enrolled but gets no key", other.subject));
        Ok(())
    },
};

const TPM: Step<Evidence> = Step {
    name: "tpm",
    title: "A machine without a cloud proves its TPM's measurements; its ticket is useless with another TPM",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let mut machine = scenario.launch(None, "hardware", "i-0aaaaaaaaaaaaaaa8")?;
        let tpm = Tpm::start(net, "hardware")?;
        tpm.measure(4, [BOOTED; 32])?;
        machine.plug(&tpm);
        let keys = machine.dir.join("tpm.txt");
        let shown = machine.agent().json(["identity", "tpm"])?;
        // In the format of an editor on Windows.
        let text = format!("\u{feff}{}\r\n", shown.text("/keys")?);
        fs::write(&keys, text).map_err(TestnetError::io("write", &keys))?;
        let keys = keys.display().to_string();
        let other_machine = scenario.ticket(&machine, "rack-8", &["--tpm", &keys, "--endorsement", &"0".repeat(64)]);
        promised!(other_machine.is_err(), "a ticket was issued for another TPM than the expected one");
        let endorsement = shown.text("/endorsement")?.to_uppercase();
        let ticket = scenario.ticket(&machine, "rack-8", &["--tpm", &keys, "--endorsement", &endorsement])?;

        let mut thief = scenario.launch(None, "thief-of-ticket", "i-0aaaaaaaaaaaaaaa9")?;
        let other = Tpm::start(net, "thief-of-ticket")?;
        other.measure(4, [BOOTED; 32])?;
        thief.plug(&other);
        let line = ["enrol", "--ticket", &ticket, "--join", "rack-8"];
        let stolen = thief.agent().run(line)?;
        let told = stolen.printed().value["error"].as_str().unwrap_or_default().to_owned();
        promised!(!stolen.succeeded() && told.contains("TPM"), "the thief sees: {told}");
        report.say(format!("the thief of the ticket sees: {told}"));

        machine.agent().json(line)?;
        net.wait_equal(&net.all(), EQUAL)?;
        scenario.gets_keys_as("join:rack-8", &machine, report)
    },
};

const SPIFFE: Step<Evidence> = Step {
    name: "spiffe",
    title: "A machine without a cloud proves its SPIFFE id in addition to the ticket that names it",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let machine = scenario.launch(None, "rack", "i-0aaaaaaaaaaaaaaa7")?;
        let ticket = scenario.ticket(&machine, "rack-7", &[])?;
        let asked = machine.agent().json(["enrol", "--ticket", &ticket, "--print-challenge"])?;
        let authority = Authority::load(&net.dir).map_err(TestnetError::io("read", &net.dir))?;
        let file = machine.dir.join("svid.jwt");
        let token = authority.spiffe_token("web", &asked.text("/audience")?);
        fs::write(&file, token + "\n").map_err(TestnetError::io("write", &file))?;
        let line = ["enrol", "--ticket", &ticket, "--join", "rack-7", "--evidence", &file.display().to_string()];
        machine.agent().json(line)?;
        net.wait_equal(&net.all(), EQUAL)?;
        scenario.gets_keys_as("join:rack-7", &machine, report)
    },
};

const REPLAYED: Step<Evidence> = Step {
    name: "replayed",
    title: "A token that was made for one agent is useless to another, and the message says why",
    run: |scenario, report| {
        let (owner, thief) = (
            scenario.launch(Some(Cloud::Gcp), "owner", "2222222222222222222")?,
            scenario.launch(Some(Cloud::Gcp), "thief", "3333333333333333333")?,
        );
        let service = owner.metadata_address().map(|address| address.to_string()).unwrap_or_default();
        // With its own ticket, the thief uses the owner's metadata service. The token is valid but names another
        // machine.
        let ticket = thief.ticket().display().to_string();
        let refused = |line: &[&str]| {
            let answer = thief.agent().run(["enrol", "--ticket", &ticket].iter().chain(line))?;
            promised!(!answer.succeeded(), "the thief enrolled");
            Ok::<String, TestnetError>(answer.printed().value["error"].as_str().unwrap_or_default().to_owned())
        };
        let other = refused(&["--metadata", &service])?;
        promised!(other.contains("another instance"), "{other}");
        // A token that the owner's agent requested.
        let ticket = owner.ticket().display().to_string();
        let audience = owner.agent().json(["enrol", "--ticket", &ticket, "--print-challenge"])?.text("/audience")?;
        let token = scenario.mesh.net.dir.join("stolen.jwt");
        let authority =
            Authority::load(&scenario.mesh.net.dir).map_err(TestnetError::io("read", &scenario.mesh.net.dir))?;
        fs::write(&token, authority.google_token(PROJECT, "3333333333333333333", &audience))
            .map_err(TestnetError::io("write", &token))?;
        let stolen = refused(&["--evidence", &token.display().to_string()])?;
        promised!(stolen.contains("another agent"), "{stolen}");
        report.say(format!("a token that names another machine: {}", other.lines().next().unwrap_or_default()));
        report.say(format!("a token for another agent: {}", stolen.lines().next().unwrap_or_default()));
        Ok(())
    },
};
