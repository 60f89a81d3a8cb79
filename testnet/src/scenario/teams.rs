//! Teams have rights in one namespace, which they can delegate and which end, and do not see the rest of the tenant. An
//! operator of the mesh has no access to a tenant, even with all operators' keys.

use std::fs;
use std::time::Instant;

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::testnet::{TIMEOUT, Testnet};
use crate::topology::{Place, THREE_NODES};

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct Teams {
    mesh: ScenarioMesh,
}

impl ScenarioSteps for Teams {
    const NAME: &'static str = "teams";
    const ABOUT: &'static str =
        "a team manages its own namespace, delegates rights and sees nothing else; operators have no access";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, GIVEN, WORK, HIDDEN, POLICY_TEXT, DELEGATED, QUOTA, REVOKED, OPERATOR];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net) }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

impl Teams {
    /// Runs a command in the tenant as this user.
    fn run_as(&self, who: &str, line: &[&str]) -> Result<Value, TestnetError> {
        let tool = self.mesh.net.cli_as(who).with(["--tenant", &self.mesh.tenant()?.id]);
        tool.json(line.iter().copied()).map(|said| said.value)
    }

    /// Runs a command in the tenant as this user, which must be refused. Returns the message.
    fn refused_as(&self, who: &str, line: &[&str]) -> Result<String, TestnetError> {
        let tool = self.mesh.net.cli_as(who).with(["--tenant", &self.mesh.tenant()?.id]);
        let ran = tool.run(line.iter().copied())?;
        promised!(!ran.succeeded(), "{who} can run `{}`, which should be refused", line.join(" "));
        Ok(ran.error()["message"].as_str().unwrap_or_default().to_owned())
    }

    /// Delegates a role to the junior for some seconds, in which the junior creates a key. Returns the role's duration.
    fn delegate_for(&self, seconds: u64, junior: &str) -> Result<String, TestnetError> {
        let (duration, granted) = (format!("{seconds}s"), Instant::now());
        self.run_as("team", &["role", "grant", junior, "key-maker", "--scope", "payments", "--until", &duration])?;
        let created = self.run_as("junior", &["key", "create", "payments/vault/first"]);
        // On a busy machine, the role can end first.
        if created.is_err() && seconds < 300 && granted.elapsed().as_secs() >= seconds {
            return self.delegate_for(4 * seconds, junior);
        }
        created.map(|_| duration)
    }

    /// Creates a new user's key, and returns the user in the format that commands expect.
    fn new_user(&self, name: &'static str) -> Result<String, TestnetError> {
        let net = &self.mesh.net;
        net.new_person(name)?;
        Ok(format!("{name}={}", net.key_of(name).display()))
    }
}

const MESH: Step<Teams> = Step {
    name: "mesh",
    title: "A tenant with the namespaces payments and secret, whose rights are final",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        scenario.mesh.keyring("vault", None)?;
        for line in [
            &["namespace", "create", "secret"][..],
            &["keyring", "create", "secret/vault", "--class", "quorum"],
            &["key", "create", "secret/vault/crown"],
        ] {
            scenario.mesh.run_as_admin(line)?;
        }
        scenario.mesh.wait_block(1)?;
        report.say("ann and bob are the admins");
        Ok(())
    },
};

const GIVEN: Step<Teams> = Step {
    name: "given",
    title: "Both admins grant a team rights in the namespace payments",
    run: |scenario, report| {
        let team = scenario.new_user("team")?;
        let line =
            ["role", "grant", &team, "keyring-maker", "key-maker", "policy-maker", "delegator", "--scope", "payments"];
        scenario.mesh.net.run_endorsed(scenario.mesh.tenant()?, &line)?;
        report.say(scenario.mesh.text_as_admin(&["role", "list"])?);
        Ok(())
    },
};

const WORK: Step<Teams> = Step {
    name: "work",
    title: "The team creates namespaces, keyrings and keys there, but cannot do so elsewhere",
    run: |scenario, report| {
        for line in [
            &["namespace", "create", "payments/dev"][..],
            &["keyring", "create", "payments/dev/disks", "--class", "quorum"],
            &["key", "create", "payments/dev/disks/boot"],
            &["key", "create", "payments/vault/cards"],
        ] {
            scenario.run_as("team", line)?;
            report.say(format!("keymesh {}", line.join(" ")));
        }
        for line in [
            &["namespace", "create", "more"][..],
            &["key", "create", "secret/vault/mine"],
            &["role", "grant", "team=who_0000000000000000000000000000000000000000000000000000000000000001", "auditor"],
            &[
                "role",
                "grant",
                "eve=who_0000000000000000000000000000000000000000000000000000000000000001",
                "key-maker",
                "--scope",
                "secret",
            ],
        ] {
            report.say(format!("keymesh {}: {}", line.join(" "), scenario.refused_as("team", line)?));
        }
        Ok(())
    },
};

const HIDDEN: Step<Teams> = Step {
    name: "out-of-sight",
    title: "The team sees its keys, but no other namespaces, no machines and no audit log",
    run: |scenario, report| {
        let listed = scenario.run_as("team", &["key", "list"])?.to_string();
        promised!(listed.contains("cards") && listed.contains("boot"), "the team's own keys are missing: {listed}");
        promised!(!listed.contains("crown"), "the team sees another team's key: {listed}");
        let spaces = scenario.run_as("team", &["namespace", "list"])?.to_string();
        promised!(!spaces.contains("secret"), "the team sees another namespace: {spaces}");
        let tenant = scenario.run_as("team", &["tenant", "show"])?.to_string();
        promised!(
            tenant.contains("payments") && !tenant.contains("secret"),
            "the team sees more than its own part: {tenant}"
        );
        for line in [&["audit"][..], &["key", "show", "secret/vault/crown"]] {
            report.say(format!("keymesh {}: {}", line.join(" "), scenario.refused_as("team", line)?));
        }
        Ok(())
    },
};

const POLICY_TEXT: Step<Teams> = Step {
    name: "policy",
    title: "Two admins write a policy together and propose it; the team sets a policy only for its own part",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        let file = |name: &str, rules: [&str; 2]| {
            let file = net.dir.join(format!("{name}.cedar"));
            let rules = rules
                .map(|zone| format!("permit (principal, action, resource) when {{ context.zone == \"{zone}\" }};"));
            fs::write(&file, rules.join("\n")).map_err(TestnetError::io("write", &file))?;
            Ok::<String, TestnetError>(file.display().to_string())
        };
        scenario
            .run_as("ann", &["policy", "edit", "payments", "--file", &file("first", ["aws/eu-west-1a", "aws/b"])?])?;
        scenario
            .run_as("bob", &["policy", "edit", "payments", "--file", &file("second", ["aws/eu-west-1a", "aws/c"])?])?;
        net.run_endorsed(scenario.mesh.tenant()?, &["policy", "set", "payments", "--edited", "--yes"])?;
        let shown = scenario.run_as("ann", &["policy", "show", "payments"])?.to_string();
        promised!(shown.contains("aws/eu-west-1a") && shown.contains("aws/c"), "the policy has another text: {shown}");
        scenario.run_as("team", &["policy", "set", "payments/dev", "--file", &file("team", ["aws/x", "aws/y"])?])?;
        let outside = file("outside", ["aws/x", "aws/y"])?;
        report.say(scenario.refused_as("team", &["policy", "set", "/", "--file", &outside])?);
        Ok(())
    },
};

const DELEGATED: Step<Teams> = Step {
    name: "handed-on",
    title: "The team delegates a role without an admin, for a limited time after which it ends automatically",
    run: |scenario, report| {
        let junior = scenario.new_user("junior")?;
        let short = scenario.delegate_for(20, &junior)?;
        let more = scenario.refused_as("junior", &["keyring", "create", "payments/more", "--class", "quorum"])?;
        report.say(format!("the junior can create a key, but no keyring: {more}"));
        let net = &scenario.mesh.net;
        net.wait("the end of the role", 3 * TIMEOUT, || {
            let roles = scenario.run_as("ann", &["role", "list"])?.to_string();
            Ok(if roles.contains("junior") { Err(roles) } else { Ok(()) })
        })?;
        net.wait_equal(&net.all(), EQUAL)?;
        let late = scenario.refused_as("junior", &["key", "create", "payments/vault/second"])?;
        report.say(format!("after {short}: {late}"));
        Ok(())
    },
};

const QUOTA: Step<Teams> = Step {
    name: "quota",
    title: "The admins limit the number of keys in payments, and nodes accept no more",
    run: |scenario, report| {
        let tenant = scenario.mesh.tenant()?;
        scenario.mesh.net.run_endorsed(tenant, &["namespace", "quota", "payments", "5"])?;
        scenario.run_as("team", &["key", "create", "payments/vault/fifth"])?;
        report.say(scenario.refused_as("team", &["key", "create", "payments/vault/sixth"])?);
        scenario.mesh.net.run_endorsed(tenant, &["namespace", "quota", "payments", "none"])?;
        Ok(())
    },
};

const REVOKED: Step<Teams> = Step {
    name: "taken-back",
    title: "Delegated roles end immediately when an admin revokes the team's right to delegate them",
    run: |scenario, report| {
        let helper = scenario.new_user("helper")?;
        scenario.run_as("team", &["role", "grant", &helper, "key-maker", "--scope", "payments"])?;
        scenario.run_as("helper", &["key", "create", "payments/vault/third"])?;
        scenario.mesh.run_as_admin(&["role", "revoke", "team", "key-maker", "delegator", "--scope", "payments"])?;
        scenario.mesh.net.wait_equal(&scenario.mesh.net.all(), EQUAL)?;
        for who in ["team", "helper"] {
            report.say(format!("{who}: {}", scenario.refused_as(who, &["key", "create", "payments/vault/fourth"])?));
        }
        Ok(())
    },
};

const OPERATOR: Step<Teams> = Step {
    name: "operator",
    title: "The key of the mesh's only operator can read, grant and release nothing in the tenant",
    run: |scenario, report| {
        let own = format!("founder={}", scenario.mesh.net.key_of("founder").display());
        for line in [
            &["tenant", "show"][..],
            &["key", "list"],
            &["audit"],
            &["instance", "list"],
            &["role", "grant", &own, "namespace-admin"],
            &["admin", "add", &own],
            &["key", "create", "payments/vault/theirs"],
        ] {
            report.say(format!(
                "keymesh {}: {}",
                line[..2.min(line.len())].join(" "),
                scenario.refused_as("founder", line)?
            ));
        }
        Ok(())
    },
};
