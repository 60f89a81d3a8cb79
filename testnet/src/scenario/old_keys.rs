//! Old keys: what a former admin can do when rights are final, with an old key and statements that build on an old
//! state.
//!
//! Ann founds a tenant alone, two others join her, and they remove her. The custodians make that final. Then Ann's key
//! signs as on the first day, with valid signatures, under the threshold of one that applied then. No command does
//! that, so this scenario creates the statements itself and submits them to a node like any others.

use std::time::Instant;

use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::{Body, NewPolicy, Person, Role, RoleGrant, RoleRevocation, Scope};
use keymesh_wire::ids::{DocumentId, PrincipalId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::{TestnetError, promised};
use crate::metadata::wall_now;
use crate::report::Step;
use crate::setup::Tenant;
use crate::testnet::{Testnet, parsed};
use crate::topology::{Place, THREE_NODES};

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct OldKeys {
    mesh: ScenarioMesh,
    /// The rights in the tenant's document before the old key is used.
    before: Value,
}

impl ScenarioSteps for OldKeys {
    const NAME: &'static str = "old-keys";
    const ABOUT: &'static str = "the key of a removed founder has no power, whatever old state its statements name";
    const PLACES: &'static [Place] = &THREE_NODES;
    const STEPS: &'static [Step<Self>] = &[MESH, FINAL, GRANT, OLD_KEY, AFTER];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net), before: Value::Null }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

/// Returns the parts of a tenant that define rights.
fn rights(shown: &Value) -> Value {
    let parts = ["admins", "grants", "policies", "nodes", "namespaces", "keys", "denials", "evidence_roots"];
    parts.into_iter().map(|part| (part.to_owned(), shown[part].clone())).collect()
}

const MESH: Step<OldKeys> = Step {
    name: "mesh",
    title: "Ann founds a tenant alone, Bob and Cem join her, and they remove her",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann"])?;
        let net = &scenario.mesh.net;
        net.create_root(scenario.mesh.tenant()?, &["n1", "n2", "n3"], 2)?;
        net.set_up_releases(scenario.mesh.tenant()?)?;
        scenario.mesh.keyring("vault", None)?;
        for name in ["bob", "cem"] {
            net.new_person(name)?;
            let person = format!("{name}={}", net.key_of(name).display());
            let proposed = scenario.mesh.run_as_admin(&["admin", "add", &person])?;
            net.endorse_all(&proposed, if name == "cem" { &["bob"] } else { &[] })?;
        }
        scenario.mesh.led_by(&["bob", "cem"]);
        let net = &scenario.mesh.net;
        net.run_endorsed(scenario.mesh.tenant()?, &["admin", "remove", "ann"])?;
        net.wait_equal(&net.all(), EQUAL)?;
        report.say("bob and cem are the admins; n1, n2 and n3 are the custodians");
        Ok(())
    },
};

const FINAL: Step<OldKeys> = Step {
    name: "final",
    title: "The custodians have made everything so far final",
    run: |scenario, report| {
        let took = scenario.mesh.wait_block(1)?;
        report.say(format!("after at most {} ms", took.as_millis()));
        Ok(())
    },
};

const GRANT: Step<OldKeys> = Step {
    name: "grant",
    title: "A role takes effect when the custodians confirm it, and the command waits for that",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.new_person("eve")?;
        let eve = format!("eve={}", net.key_of("eve").display());
        let started = Instant::now();
        let granted = scenario.mesh.run_as_admin(&["role", "grant", &eve, "namespace-admin"])?;
        report.say(format!("after {} ms, including the command's own time", started.elapsed().as_millis()));
        let state = granted.list("/statements")?.first().map(|said| said["state"].clone()).unwrap_or_default();
        promised!(state == "effective", "the role is not in effect: {}", granted.value);
        net.cli_as("eve").with(["--tenant", &scenario.mesh.tenant()?.id]).json([
            "key",
            "create",
            "payments/vault/eves",
        ])?;
        net.wait_equal_where_held(&net.all(), EQUAL)?;
        scenario.before = rights(&scenario.mesh.run_as_admin(&["tenant", "show"])?.value);
        Ok(())
    },
};

/// Returns what Ann's key signs as on the first day, when she was the only admin.
fn acts(ann: PrincipalId, others: &[PrincipalId]) -> Vec<(&'static str, Body)> {
    let person = Person { principal: ann, name: "ann".into() };
    let role = |principal, name: &str| RoleGrant {
        principal,
        name: name.into(),
        role: Role::NamespaceAdmin,
        scope: Scope::Tenant,
    };
    vec![
        ("removes Bob", Body::RemoveAdmin(others[0])),
        ("suspends Cem", Body::SuspendAdmin(others[1])),
        ("makes herself an admin", Body::AddAdmin(person)),
        ("gives herself a role", Body::Grant(role(ann, "ann"))),
        (
            "revokes Eve's role, under which a key was created",
            Body::RevokeGrant(RoleRevocation {
                principal: others[2],
                role: Role::NamespaceAdmin,
                scope: Scope::Tenant,
            }),
        ),
        (
            "permits every release",
            Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: "permit (principal, action, resource);".into() }),
        ),
    ]
}

/// Signs a statement as Ann, as if the tenant had no other statements yet, and submits it to a node.
fn submit_as_on_the_first_day(net: &Testnet, tenant: &Tenant, body: &Body) -> Result<String, TestnetError> {
    let document = DocumentId::from(parsed::<TenantId>(&tenant.id)?);
    let statement =
        CheckedStatement::sign(body, Some(document), vec![document.into()], wall_now(), &net.identity_of("ann")?)
            .map_err(|error| TestnetError::Unexpected(error.to_string()))?;
    let submit = Submit { statements: vec![statement.bytes().to_vec()], ..Submit::default() };
    let taken: Result<Submitted, _> = net.nodes[0].client()?.post_json("/v1/statements", &submit);
    Ok(taken.map_or_else(|refused| refused.to_string(), |_| "taken".to_owned()))
}

const OLD_KEY: Step<OldKeys> = Step {
    name: "old-key",
    title: "Once rights are final, Ann's old key signs as on the first day, when she alone decided, without effect",
    run: |scenario, report| {
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let others = [
            net.identity_of("bob")?.principal(),
            net.identity_of("cem")?.principal(),
            net.identity_of("eve")?.principal(),
        ];
        for (what, body) in acts(net.identity_of("ann")?.principal(), &others) {
            let answer = submit_as_on_the_first_day(net, tenant, &body)?;
            promised!(answer.contains("no right"), "she {what}: {answer}");
            report.say(format!("she {what}: refused, because she has no right to do it"));
        }
        net.wait_equal_where_held(&net.all(), EQUAL)?;
        let after = rights(&scenario.mesh.run_as_admin(&["tenant", "show"])?.value);
        promised!(after == scenario.before, "rights changed:\n{}\n{}", scenario.before, after);
        report.say("admins, roles, policies, keys and denials are as they were, on all nodes");
        Ok(())
    },
};

const AFTER: Step<OldKeys> = Step {
    name: "after",
    title: "The next block does not change that, and Bob and Cem continue",
    run: |scenario, report| {
        let block = scenario.mesh.run_as_admin(&["tenant", "show"])?.value["block"].as_u64().unwrap_or_default();
        let net = &scenario.mesh.net;
        net.new_person("dan")?;
        let dan = format!("dan={}", net.key_of("dan").display());
        net.run_endorsed(scenario.mesh.tenant()?, &["admin", "add", &dan])?;
        scenario.mesh.wait_block(block + 1)?;
        let mut after = rights(&scenario.mesh.run_as_admin(&["tenant", "show"])?.value);
        let admins = after["admins"].as_object_mut().map(|admins| {
            admins.retain(|_, admin| admin["person"]["name"] != "dan");
            admins.len()
        });
        promised!(admins == Some(2) && after == scenario.before, "rights changed:\n{}\n{}", scenario.before, after);
        report.say("Dan is an admin, and nothing else has changed");
        Ok(())
    },
};
