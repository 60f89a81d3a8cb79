//! Two teams work on both sides of a long partition, and the result is predicted in advance.
//!
//! Neither side has the four custodians that must confirm new rights. All other work continues.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::ScenarioSteps;
use super::scenario_mesh::{EQUAL, ScenarioMesh};
use crate::error::promised;
use crate::report::Step;
use crate::testnet::Testnet;
use crate::topology::{Place, THREE_CLOUDS};

/// The nodes on the side of Ann's team, and on that of Bob's.
const SIDES: [&[&str]; 2] = [&["aws-1", "aws-2", "gcp-1"], &["gcp-2", "azure-1"]];

/// The commands on each side, with the reason for the predicted result.
const DONE: [(&str, &[&str], &str); 9] = [
    ("ann", &["key", "create", "payments/vault/new-a"], "both new keys exist"),
    ("bob", &["key", "create", "payments/vault/new-b"], "both new keys exist"),
    ("ann", &["rename", "payments/vault/shared", "left"], "the key has both names"),
    ("bob", &["rename", "payments/vault/shared", "right"], "the key has both names"),
    ("ann", &["key", "rotate", "payments/vault/web"], "the key has two versions and is suspended"),
    ("bob", &["key", "suspend", "payments/vault/web", "--yes"], "the key has two versions and is suspended"),
    ("ann", &["role", "grant", "DAN", "auditor"], "dan has the role once the custodians have confirmed it"),
    ("ann", &["role", "grant", "EVE", "auditor"], "eve loses it, because a revocation wins"),
    ("bob", &["role", "revoke", "eve", "auditor"], "eve loses it, because a revocation wins"),
];

/// The predicted result: the names of each key with its state and number of versions, and the users with the role.
const PREDICTED: ([(&str, &str, usize); 4], &[&str]) =
    ([("left,right", "active", 1), ("new-a", "active", 1), ("new-b", "active", 1), ("web", "suspended", 2)], &["dan"]);

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct LongCut {
    mesh: ScenarioMesh,
}

impl ScenarioSteps for LongCut {
    const NAME: &'static str = "long-cut";
    const ABOUT: &'static str =
        "two teams work on both sides of a partition; afterwards, all nodes have the predicted result";
    const PLACES: &'static [Place] = &THREE_CLOUDS;
    const STEPS: &'static [Step<Self>] = &[MESH, WORK, HEALED];

    fn new(net: Testnet) -> Self {
        Self { mesh: ScenarioMesh::new(net) }
    }

    fn into_net(self) -> Testnet {
        self.mesh.net
    }
}

const MESH: Step<LongCut> = Step {
    name: "mesh",
    title: "Five nodes in three clouds with final rights, two keys, and the auditor eve",
    run: |scenario, report| {
        scenario.mesh.begin(&["founder"], "acme", &["ann", "bob"])?;
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        net.create_root(tenant, &["aws-1", "aws-2", "gcp-1", "gcp-2", "azure-1"], 3)?;
        net.set_up_releases(tenant)?;
        scenario.mesh.wait_block(1)?;
        net.run_endorsed(tenant, &["tenant", "set", "--endorsements", "1"])?;
        scenario.mesh.keyring("vault", None)?;
        scenario.mesh.run_as_admin(&["key", "create", "payments/vault/shared"])?;
        for name in ["dan", "eve"] {
            net.new_person(name)?;
        }
        let eve = format!("eve={}", net.key_of("eve").display());
        scenario.mesh.run_as_admin(&["role", "grant", &eve, "auditor"])?;
        net.wait_equal(&net.all(), EQUAL)?;
        for (who, line, why) in DONE {
            report.say(format!("{who} will `{}`: {why}", line.join(" ")));
        }
        Ok(())
    },
};

const WORK: Step<LongCut> = Step {
    name: "work",
    title: "The partition starts, and both teams work",
    run: |scenario, report| {
        let (net, tenant) = (&scenario.mesh.net, scenario.mesh.tenant()?);
        let sides = SIDES.map(|side| side.iter().map(|name| net.at(name)).collect::<Vec<usize>>());
        net.cut(&[&sides[0], &sides[1]])?;
        for (who, line, _) in DONE {
            let person = |name: &str| format!("{}={}", name.to_lowercase(), net.key_of(&name.to_lowercase()).display());
            let line = line.iter().map(|word| match *word {
                "DAN" | "EVE" => person(word),
                word => word.to_owned(),
            });
            let side = &sides[usize::from(who == "bob")];
            net.cli_at(who, side).with(["--tenant", &tenant.id]).json(line)?;
        }
        report.say("every command succeeded on its side");
        Ok(())
    },
};

const HEALED: Step<LongCut> = Step {
    name: "healed",
    title: "The partition heals, and all nodes have the predicted result",
    run: |scenario, report| {
        let net = &scenario.mesh.net;
        net.cut(&[&net.all()])?;
        let wanted: BTreeMap<String, (String, usize)> = PREDICTED
            .0
            .iter()
            .map(|(names, state, versions)| ((*names).into(), ((*state).into(), *versions)))
            .collect();
        let roles: BTreeSet<String> = PREDICTED.1.iter().map(|name| (*name).to_owned()).collect();
        let took = net.wait("the predicted result", EQUAL * 2, || {
            let shown = scenario.mesh.run_as_admin(&["tenant", "show"])?.value;
            let found = (keys(&shown), auditors(&shown));
            Ok(if found == (wanted.clone(), roles.clone()) { Ok(()) } else { Err(format!("{found:?}")) })
        })?;
        net.wait_equal(&net.all(), EQUAL)?;
        let waiting = scenario.mesh.run_as_admin(&["pending"])?;
        promised!(waiting.list("/pending")?.is_empty(), "some changes are still pending: {}", waiting.value);
        report.say(format!("after {} ms on all nodes", took.as_millis()));
        Ok(())
    },
};

/// Returns the keys by their names, each with its state and number of versions.
fn keys(shown: &Value) -> BTreeMap<String, (String, usize)> {
    let of = |key: &Value| {
        let names = key["names"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let state = key["state"].as_str().unwrap_or_default().to_owned();
        (names.collect::<Vec<_>>().join(","), (state, key["versions"].as_array().map_or(0, Vec::len)))
    };
    shown["keys"].as_object().into_iter().flat_map(|keys| keys.values()).map(of).collect()
}

/// Returns the users who may read the audit log.
fn auditors(shown: &Value) -> BTreeSet<String> {
    let grants = shown["grants"].as_array().into_iter().flatten().filter(|grant| grant["role"] == "auditor");
    grants.filter_map(|grant| grant["name"].as_str()).map(str::to_owned).collect()
}
