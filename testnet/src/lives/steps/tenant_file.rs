//! Admins and a CI apply files.

use serde_json::json;

use super::Step;
use crate::lives::commands::output;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::FOUNDERS;

pub const STEPS: &[Step] = &[
    Step { name: "apply-file", weight: |model| model.weight(true, 2), run: apply },
    Step { name: "propose-file", weight: |model| model.weight(true, 2), run: propose },
    Step { name: "rival-proposals", weight: |model| model.weight(true, 2), run: rivals },
];

/// An admin exports the tenant, adds a namespace to the file, and applies it.
fn apply(life: &mut Life) -> Result<(), Fault> {
    let (admin, name) = (life.founder(), life.dice.name("team"));
    let exported = life.must(&admin, "export")?.value;
    let file = exported["toml"].as_str().unwrap_or_default();
    life.write("tenant.toml", &file.replacen("namespaces = [", &format!("namespaces = [\"{name}\", "), 1))?;
    let applied = life.must(&admin, "apply tenant.toml --prune")?.value;
    let subjects: Vec<_> = applied["steps"].as_array().into_iter().flatten().map(|step| &step["subject"]).collect();
    Check::Effect.require(subjects == [&json!(format!("namespace {name}"))], format!("the file led to {applied}"))
}

/// A CI proposes one file and then another. The admins can agree only to the second one. It then proposes with a command.
fn propose(life: &mut Life) -> Result<(), Fault> {
    let (ci, team) = (life.dice.name("ci"), life.dice.name("team"));
    life.net.new_person(&ci)?;
    life.must_agree(&format!("role grant {ci}=people/{ci}.key proposer auditor"))?;
    life.must("ann", &format!("namespace create {team}"))?;
    let tenant = life.must("ann", "export")?.text("/toml")?.lines().take(2).collect::<Vec<_>>().join("\n");
    let apply = |life: &mut Life, keys: u32, state: &str| {
        life.write("team.toml", &format!("{tenant}\nscope = '{team}'\n[quotas]\n{team} = {keys}\n"))?;
        life.say(format!("{ci} applies a file with a quota of {keys} keys"));
        let key = format!("people/{ci}.key");
        let report = life.keymesh("ann").run(["--json", "apply", "team.toml", "--as", &key])?.printed().value;
        Check::Effect.require(report["state"] == state, format!("the file led to {report}")).map(|()| report)
    };
    apply(life, 1, "waits-for-admins")?;
    let second = apply(life, 2, "waits-for-admins")?;
    let is_replaced = list(&second["other_proposals"]).iter().any(|one| one["state"] == "withdrawn");
    Check::Effect.require(is_replaced, format!("the first change still waits: {second}"))?;
    let proposal = &second["steps"][0]["statements"][0];
    for (admin, _) in FOUNDERS.iter().zip(0..proposal["missing_endorsements"].as_u64().unwrap_or_default()) {
        life.must(admin, &format!("endorse {}", text(&proposal["statement"])))?;
    }
    apply(life, 2, "in-effect")?;

    let line = format!("namespace quota {team} 3");
    life.say(format!("{ci} proposes a quota with a command, and admins run the same"));
    let key = format!("--as=people/{ci}.key");
    life.keymesh("ann").with(["--json", &key]).json(line.split(' '))?;
    life.must_agree(&line)?;
    life.write("team.toml", &format!("{tenant}\nscope = '{team}'\n[quotas]\n{team} = 4\n"))?;
    life.say(format!("ann applies a file with a quota of 4 keys, and {ci} reverts it"));
    let of_admin = life.keymesh("ann").run(["--json", "apply", "team.toml"])?.printed().value;
    if of_admin["state"] == "waits-for-admins" {
        apply(life, 3, "in-effect")?;
        let inbox = life.must("bob", "inbox")?.value.to_string();
        Check::Effect.require(inbox.contains("abandoned"), format!("the inbox does not show the revert: {inbox}"))?;
        // Only the text comes from excerpts.
        life.soon(|| {
            let listed = output(&life.keymesh("bob").run(["inbox"])?);
            Check::Effect.require(listed.contains("LATER FILE"), format!("the list does not show the revert: {listed}"))
        })?;
    }
    life.write("team.toml", &format!("{tenant}\nscope = '{team}'\n[quotas]\n{team} = 3\n"))?;
    life.must("ann", "apply team.toml")?;
    let last = apply(life, 3, "in-effect")?;
    Check::Effect.require(list(&last["other_proposals"]).is_empty(), format!("a proposal remains: {last}"))
}

/// An admin proposes a quota while that of another waits. Once the first one applies, only a repeated command can replace it.
fn rivals(life: &mut Life) -> Result<(), Fault> {
    let team = life.dice.name("team");
    life.must("ann", &format!("namespace create {team}"))?;
    let [first, second] = [1, 2].map(|keys| format!("namespace quota {team} {keys}"));
    life.must("ann", &first)?;
    let rival = life.must("bob", &second)?.value["statements"][0].clone();
    if rival["missing_endorsements"].as_u64() > Some(0) {
        life.must_agree(&first)?;
        let id = text(&rival["statement"]);
        let endorsed = life.keymesh("ann").run(["endorse", &id])?;
        Check::Effect.require(endorsed.stderr.contains("was not endorsed"), "an outdated proposal was endorsed")?;
        life.must("bob", &format!("pending withdraw {id}"))?;
    }
    life.must_agree(&second).map(drop)
}
