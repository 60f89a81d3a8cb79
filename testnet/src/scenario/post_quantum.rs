//! Keys are protected against quantum computers. They open after custodians change, restart, and are destroyed.

use keymesh_wire::suite::Level;
use serde_json::json;

use super::ScenarioSteps;
use super::recovery::{self, Recovery};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{FOUR_CLOUDS, Place};

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct PostQuantum {
    recovery: Recovery,
    /// All keys, each with the class of its keyring.
    keys: Vec<(String, &'static str)>,
}

impl ScenarioSteps for PostQuantum {
    const NAME: &'static str = "post-quantum";
    const ABOUT: &'static str = "keys that are protected against quantum computers survive reshares and a disaster";
    const PLACES: &'static [Place] = &FOUR_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, PROTECTED, RESHARED, RECOVERED];

    fn new(net: Testnet) -> Self {
        Self { recovery: Recovery::new(net), keys: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.recovery.into_net()
    }
}

impl PostQuantum {
    /// Waits until the custodians have all their secrets, and creates a keyring with a key of each class.
    fn add_keys(&mut self, name: &str) -> Result<(), TestnetError> {
        let mesh = &self.recovery.mesh;
        mesh.net.wait("the set secrets", TIMEOUT, || {
            let tenant = mesh.tenant()?;
            let cli = mesh.net.cli_as(tenant.admins[0]).with(["--tenant", &tenant.id]);
            let answer = cli.run(["tenant", "post-quantum"])?;
            let report = answer.printed().value;
            Ok(if answer.succeeded() && report["protects"] == "all" { Ok(()) } else { Err(report.to_string()) })
        })?;
        self.keys.push((mesh.keyring(&format!("{name}-quorum"), None)?.1, "quorum"));
        self.keys.push((mesh.keyring(&format!("{name}-leased"), Some(5))?.1, "leased"));
        Ok(())
    }

    /// Requests all keys from these nodes, once they all know them.
    fn release_all(&self, nodes: &[usize]) -> Result<(), TestnetError> {
        self.recovery.mesh.net.wait_equal(nodes, TIMEOUT)?;
        self.keys.iter().try_for_each(|(key, class)| self.recovery.mesh.released(nodes, key, class).map(drop))
    }
}

const MESH: Step<PostQuantum> = Step {
    name: "mesh",
    title: "Three custodians, recovery holders, and keys without protection",
    run: |scenario, report| {
        let recovery = &mut scenario.recovery;
        recovery.mesh.net.begin(&["founder"])?;
        recovery.mesh.use_tenant(recovery.mesh.net.create_tenant_without_masks("acme", &["ann", "bob"], Level(6))?);
        recovery.set_up(report)?;
        recovery.create_holders(report)?;
        recovery.name_holders(recovery.mesh.tenant()?)?;
        scenario.keys = vec![(recovery.key.clone(), "quorum"), (recovery.mesh.keyring("disks", Some(5))?.1, "leased")];
        Ok(())
    },
};

const PROTECTED: Step<PostQuantum> = Step {
    name: "protected",
    title: "The rise to level 7 turns the protection on, and the admins renew the earlier keys",
    run: |scenario, report| {
        let mesh = &scenario.recovery.mesh;
        mesh.net.run_endorsed(mesh.tenant()?, &["tenant", "upgrade", "--disposable"])?;
        scenario.add_keys("new")?;
        let mesh = &scenario.recovery.mesh;
        let before = mesh.run_as_admin(&["tenant", "post-quantum"])?.value;
        promised!(before["due"] == 2 && before["roots"][0]["q"] == 2, "after the decision: {before}");
        mesh.run_as_admin(&["key", "rotate", "--due"])?;
        let after = mesh.run_as_admin(&["tenant", "post-quantum"])?.value;
        let versions: Vec<_> =
            after["keyrings"].as_array().into_iter().flatten().map(|ring| &ring["versions"]).collect();
        let renewed = versions.iter().filter(|versions| ***versions == json!({"0": 1, "2": 1})).count();
        promised!(after["due"] == 0 && renewed == 2, "after the rotation: {after}");
        report.say(mesh.text_as_admin(&["tenant", "post-quantum"])?);
        scenario.release_all(&mesh.net.all())
    },
};

const RESHARED: Step<PostQuantum> = Step {
    name: "reshared",
    title: "Two custodians are replaced and return, and all nodes restart",
    run: |scenario, _| {
        for (epoch, name, to) in [(1, "away", "2 of aws-2 gcp-2 azure-1"), (2, "back", "2 of aws-1 gcp-1 azure-1")] {
            let mesh = &scenario.recovery.mesh;
            mesh.net.run_endorsed(mesh.tenant()?, &["root", "reshare", "--to", to])?;
            mesh.net.wait_epoch(mesh.tenant()?, &mesh.net.all(), epoch, None, TIMEOUT)?;
            scenario.add_keys(name)?;
            scenario.release_all(&scenario.recovery.mesh.net.all())?;
        }
        let net = &scenario.recovery.mesh.net;
        net.kill(&net.all());
        net.start(&net.all())?;
        scenario.release_all(&net.all())
    },
};

const RECOVERED: Step<PostQuantum> = Step {
    name: "recovered",
    title: "After a drill, all custodians are destroyed, and two holders restore the keys of all three committees",
    run: |scenario, report| {
        for step in [recovery::DRILL, recovery::DESTROYED, recovery::RECOVERED] {
            (step.run)(&mut scenario.recovery, report)?;
        }
        scenario.add_keys("recovered")?;
        scenario.release_all(&scenario.recovery.left())
    },
};
