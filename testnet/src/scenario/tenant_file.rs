//! A CI with delegated roles applies a team's file three times, with a change by hand and a revocation in between.

use std::fs;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_NODES};

/// The exit statuses of `keymesh apply`.
const IN_EFFECT: i32 = 0;
const BLOCKED: i32 = 1;
const NOT_YET: i32 = 7;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct TenantFile {
    mesh: ScenarioMesh,
    /// The content of the team's file.
    file: String,
}

impl ScenarioSteps for TenantFile {
    const NAME: &'static str = "tenant-file";
    const ABOUT: &'static str = "a CI applies a file, repairs a change by hand, and never undoes a revocation";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[APPLIED, REPAIRED, LIMITED, REVOKED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), file: String::new() }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl TenantFile {
    fn write(&self, name: &str, content: &str) -> Result<String, TestnetError> {
        let path = self.mesh.net.dir.join(name);
        fs::write(&path, content).map_err(TestnetError::io("write", &path))?;
        Ok(path.display().to_string())
    }

    fn as_admin(&self, line: &str) -> Result<String, TestnetError> {
        let text = self.mesh.text_as_admin(&line.split(' ').collect::<Vec<_>>())?;
        self.mesh.net.wait_equal(&self.mesh.net.all(), EQUAL)?;
        Ok(text)
    }

    /// Runs `apply`, which has to end with this status and with these subjects in one state.
    fn apply(
        &self,
        report: &mut Observed,
        (person, arguments): (&str, &str),
        (status, state, subjects): (i32, &str, &[&str]),
    ) -> Result<(), TestnetError> {
        let net = &self.mesh.net;
        let tool = net.cli_as(person).working_in(&net.dir).with(["--tenant", "acme", "apply"]);
        let answer = tool.run(arguments.split(' '))?;
        let printed = answer.printed();
        promised!(answer.status == Some(status), "apply {arguments}: {:#}{}", printed.value, answer.stderr);
        let steps = printed.list("/steps")?.iter().filter(|step| step["state"] == state);
        let found: Vec<&str> = steps.filter_map(|step| step["subject"].as_str()).collect();
        promised!(found == subjects, "apply {arguments}: {state} are {found:?} instead of {subjects:?}");
        report.say(format!("{person}: apply {arguments}: status {status}; {state}: {}", found.join(", ")));
        net.wait_equal(&net.all(), EQUAL).map(drop)
    }
}

const APPLIED: Step<TenantFile> = Step {
    name: "applied",
    title: "An admin delegates a namespace to a CI, which applies the team's file",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["admin"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &THREE_NODES.map(|place| place.name), 2)?;
        scenario.mesh.wait_block(1)?;
        let (ci, eve) = (net.new_person("ci")?, net.new_person("eve")?);
        scenario.as_admin("namespace create shop")?;
        scenario
            .as_admin(&format!("role grant ci={ci} namespace-admin policy-maker delegator key-maker --scope shop"))?;
        scenario.file = format!(
            "version = 1\ntenant = 'acme'\n[keyrings.'shop/disks']\nclass = 'quorum'\n[policies.'shop/disks']\n\
             file = 'disks.cedar'\n[[roles]]\nname = 'eve'\nid = '{eve}'\nroles = ['key-maker']\nscope = 'shop/disks'\n"
        );
        scenario
            .write("disks.cedar", "permit (principal, action, resource) when { context.launched_by == \"deploy\" };")?;
        scenario.write("shop.toml", &scenario.file)?;
        let all = ["keyring shop/disks", "policy of shop/disks", "role key-maker of eve in shop/disks"];
        scenario.apply(report, ("ci", "shop.toml"), (IN_EFFECT, "in-effect", &all))
    },
};

const REPAIRED: Step<TenantFile> = Step {
    name: "repaired",
    title: "An admin changes the policy by hand; the second run restores it, and leaves the rest to admins",
    run: |scenario, report| {
        let other = scenario.write("other.cedar", "permit (principal, action, resource);")?;
        scenario.as_admin(&format!("policy set shop/disks --file {other}"))?;
        scenario.apply(report, ("ci", "shop.toml --check"), (NOT_YET, "differs", &["policy of shop/disks"]))?;
        scenario
            .write("more.toml", &format!("{}[quotas]\nshop = 5\n[evidence]\nclouds = ['azure']\n", scenario.file))?;
        scenario.apply(
            report,
            ("ci", "more.toml"),
            (NOT_YET, "waits-for-admins", &["quota of shop", "roots of azure"]),
        )?;
        scenario.apply(report, ("ci", "shop.toml --check"), (IN_EFFECT, "differs", &[]))
    },
};

const LIMITED: Step<TenantFile> = Step {
    name: "limited",
    title: "A key that may not create the keyring skips the steps that need it",
    run: |scenario, report| {
        let pam = scenario.mesh.net.new_person("pam")?;
        scenario.as_admin(&format!("role grant pam={pam} policy-maker --scope shop"))?;
        scenario.write("more.toml", &scenario.file.replace("shop/disks", "shop/new"))?;
        let all = ["keyring shop/new", "policy of shop/new", "role key-maker of eve in shop/new"];
        scenario.apply(report, ("pam", "more.toml"), (NOT_YET, "waits-for-admins", &all))
    },
};

const REVOKED: Step<TenantFile> = Step {
    name: "revoked",
    title: "An admin revokes a role of the file, and the third run does not give it back",
    run: |scenario, report| {
        scenario.as_admin("role revoke eve key-maker --scope shop/disks")?;
        for person in ["ci", "admin"] {
            scenario.apply(
                report,
                (person, "shop.toml"),
                (BLOCKED, "blocked", &["role key-maker of eve in shop/disks"]),
            )?;
        }
        promised!(!scenario.as_admin("role list")?.contains("eve"), "eve has her role again");
        Ok(())
    },
};
