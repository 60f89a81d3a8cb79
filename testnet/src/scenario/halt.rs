//! An emergency stop: while machines request keys, one admin halts all releases at any node. A second one makes the halt
//! last, and both lift it. A machine keeps the volume that it has open, although its policy closes volumes whose access
//! ends.

use std::fs;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh, say_refused};
use crate::error::{TestnetError, promised};
use crate::load::Load;
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};
use crate::volume_machine::VolumeMachine;

const N2: usize = 1;
const N3: usize = 2;

/// A policy that closes volumes as soon as nodes refuse access to their key.
const POLICY: &str = "\
@when_revoked(\"close\")
permit (principal, action == Action::\"release\", resource)
when { context.launched_by == \"deploy\" };
";

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Halt {
    mesh: ScenarioMesh,
    /// The keys of a leased and of a quorum keyring.
    keys: [String; 2],
    machine: Option<VolumeMachine>,
}

impl ScenarioSteps for Halt {
    const NAME: &'static str = "halt";
    const ABOUT: &'static str = "admins stop all key releases in an emergency and resume them; open volumes stay open";
    const PLACES: &'static [Place] = &THREE_NODES;
    const NEEDS: &'static [(&'static str, &'static str)] = &[("cryptsetup", "cryptsetup-bin"), ("keyctl", "keyutils")];
    const STEPS: &'static [Step<Self>] = &[MESH, VOLUME, HALTED, OPEN, SECOND, LIFTED, ALL_TENANTS];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), keys: Default::default(), machine: None }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Halt {
    /// Requests both keys from each node alone, which must refuse them.
    fn all_refuse(&self) -> Result<(), TestnetError> {
        for node in self.mesh.net.all() {
            for (key, class) in self.keys.iter().zip(["leased", "quorum"]) {
                self.mesh.refused(&[node], key, class)?;
            }
        }
        Ok(())
    }

    /// Requests both keys, which a node must release.
    fn are_released(&self) -> Result<(), TestnetError> {
        for (key, class) in self.keys.iter().zip(["leased", "quorum"]) {
            self.mesh.released(&self.mesh.net.all(), key, class)?;
        }
        Ok(())
    }
}

const MESH: Step<Halt> = Step {
    name: "mesh",
    title: "A tenant with two admins, a leased and a quorum keyring, and a machine that gets their keys",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        let file = net.dir.join("closing.cedar");
        fs::write(&file, POLICY).map_err(TestnetError::io("write", &file))?;
        let tenant = scenario.mesh.tenant()?;
        net.run_endorsed(tenant, &["policy", "set", "payments", "--file", &file.to_string_lossy()])?;
        let (_, leased) = scenario.mesh.keyring("disks", Some(5))?;
        let (_, quorum) = scenario.mesh.keyring("vault", None)?;
        scenario.keys = [leased, quorum];
        scenario.mesh.wait_block(1)?;
        scenario.mesh.enrol("web", "i-0aaaaaaaaaaaaaaa1")?;
        scenario.are_released()?;
        report.say("ann and bob are the admins");
        Ok(())
    },
};

const VOLUME: Step<Halt> = Step {
    name: "volume",
    title: "The machine opens a volume, whose policy demands that it is closed when the machine's access ends",
    run: |scenario, _| {
        let folder = scenario.mesh.net.dir.join("machine");
        fs::create_dir(&folder).map_err(TestnetError::io("make", &folder))?;
        let opened = VolumeMachine::open(&scenario.mesh.net, scenario.mesh.instance()?, &scenario.keys[0], &folder)?;
        scenario.machine = Some(opened);
        Ok(())
    },
};

const HALTED: Step<Halt> = Step {
    name: "halted",
    title: "Under load, bob halts all releases at n3; from then on, no node releases a key",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let agent = scenario.mesh.instance()?.agent_at(net, &net.all(), 3);
        let [leased, quorum] = scenario.keys.clone();
        let load = Load::start(vec![("leased", agent.clone(), leased, "leased"), ("quorum", agent, quorum, "quorum")]);
        net.wait("keys for both clients", TIMEOUT, || {
            let given = load.given();
            Ok(if given.iter().all(|keys| *keys > 2) { Ok(()) } else { Err(format!("{given:?} keys")) })
        })?;
        let bob = net.cli_at("bob", &[N3]).with(["--tenant", &scenario.mesh.tenant()?.id]);
        let halted = bob.json(["halt", "--reason", "intrusion at n1"])?;
        promised!(halted.truth("/effective_everywhere")?, "some nodes lack the halt: {}", halted.value);
        let since = load.elapsed();
        net.wait("answers during the halt", TIMEOUT, || {
            let answers = load.answers_since(since);
            Ok(if answers.iter().all(|count| *count > 1) { Ok(()) } else { Err(format!("{answers:?} answers")) })
        })?;
        let mut before = 0;
        for (name, answers) in load.finish()? {
            let (during, earlier): (Vec<_>, Vec<_>) =
                answers.into_iter().filter(|asked| asked.failed.is_none()).partition(|asked| asked.at >= since);
            promised!(during.is_empty(), "{name} got keys during the halt: {during:?}");
            before += earlier.len();
        }
        report.say(format!("{before} keys before the halt, none during it"));
        scenario.all_refuse()?;
        say_refused(report, "the machine's answer", &scenario.mesh.refused(&[N2], &scenario.keys[0], "leased")?);
        let audit = scenario.mesh.run_as_admin(&["audit", "--decision", "refused"])?;
        let mut reasons = audit.list("/records")?.iter().filter_map(|record| record["reason"].as_str());
        let reason = reasons.find(|reason| reason.starts_with("halted"));
        promised!(reason.is_some(), "no audit record contains the reason: {}", audit.value);
        report.say(format!("admins see: {}", reason.unwrap_or_default()));
        Ok(())
    },
};

const OPEN: Step<Halt> = Step {
    name: "open",
    title: "The machine's service renews its access during the halt, and the volume stays open",
    run: |scenario, report| {
        let Some(mut machine) = scenario.machine.take() else {
            return Err(TestnetError::Unexpected("an earlier step should have opened a volume".into()));
        };
        let state = machine.serve()?;
        let log = machine.service_log();
        promised!(state.is_open && state.has_key, "the machine lost its volume or key: {state:?}\n{log}");
        promised!(log.contains("confirms"), "no node confirmed the access: {log}");
        report.say("the mesh confirms the machine's access");
        Ok(())
    },
};

const SECOND: Step<Halt> = Step {
    name: "second",
    title: "With a second admin, the halt has no end, also for a node that restarts",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let alone = scenario.mesh.run_as_admin(&["halt", "status"])?;
        promised!(alone.value["halts"][0]["until"].is_u64(), "one admin's halt has no end: {}", alone.value);
        let together = scenario.mesh.run_as_admin(&["halt", "--reason", "intrusion at n1"])?;
        promised!(together.value["until"].is_null(), "it still has an end: {}", together.value);
        report.say(scenario.mesh.text_as_admin(&["halt", "status"])?);
        net.kill(&[N2]);
        net.start(&[N2])?;
        net.wait_equal(&net.all(), EQUAL)?;
        scenario.all_refuse()
    },
};

const LIFTED: Step<Halt> = Step {
    name: "lifted",
    title: "Both admins lift the halt, and machines get their keys again",
    run: |scenario, _| {
        let net = &scenario.mesh.net;
        net.run_endorsed(scenario.mesh.tenant()?, &["halt", "lift"])?;
        net.wait_equal(&net.all(), EQUAL)?;
        let left = scenario.mesh.run_as_admin(&["halt", "status"])?;
        promised!(left.list("/halts")?.is_empty(), "a halt is left: {}", left.value);
        scenario.are_released()
    },
};

const ALL_TENANTS: Step<Halt> = Step {
    name: "all-tenants",
    title: "The mesh's only operator halts the releases of all tenants, and resumes them",
    run: |scenario, _| {
        let net = &scenario.mesh.net;
        let founder = net.cli_as("founder");
        let halted = founder.json(["halt", "--mesh", "--reason", "flaw in this version"])?;
        promised!(halted.truth("/effective_everywhere")?, "some nodes lack the halt: {}", halted.value);
        scenario.all_refuse()?;
        founder.json(["halt", "lift", "--mesh"])?;
        net.wait_equal(&net.all(), EQUAL)?;
        scenario.are_released()
    },
};
