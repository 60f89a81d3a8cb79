//! A machine is reinstalled, and keeps only its data. The checks after the step see whether all of that opens.

use std::fs;

use super::Step;
use super::machines::revocable;
use crate::error::TestnetError;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, FOUNDERS};

pub const STEPS: &[Step] = &[Step {
    name: "reinstall-machine",
    weight: |model| model.weight(!revocable(model).is_empty(), 3),
    run: reinstall,
}];

fn reinstall(life: &mut Life) -> Result<(), Fault> {
    let (person, machine, old) = (life.founder(), life.dice.pick(revocable(&life.model)), life.dice.name("old"));
    // Earlier releases lack the option.
    if !output(&life.keymesh(&person).run(["machine", "add", "--help"])?).contains("--replace") {
        return Ok(());
    }
    let agent = life.agent(&machine).json(["identity", "show", "--json"])?.text("/agent")?;
    life.say(format!("{machine} is reinstalled, and {old} has a copy of its former system"));
    let [folder, copy] = [&machine, &old].map(|name| life.net.dir.join("instances").join(name));
    fs::rename(&folder, copy).map_err(TestnetError::io("move", &folder))?;

    let add = format!("machine add {machine} --key {FIRST_KEY} --launcher-key people/ci.key --out {machine}.join");
    let replace = format!("{add} --replace={agent}");
    life.interrupt(&life.keymesh(&person), &replace)?;
    let replaced = life.must(&person, &replace)?;
    let waiting = list(&replaced.value["changes"]["statements"])
        .iter()
        .filter(|one| one["missing_endorsements"].as_u64() > Some(0));
    for statement in waiting {
        let colleague = FOUNDERS.into_iter().find(|other| *other != person).unwrap_or_default();
        life.must(colleague, &format!("endorse {}", text(&statement["statement"])))?;
    }
    life.say(format!("{machine}$ keymesh-agent join {machine}.join"));
    let new = life.agent_with(&machine, &format!("instances/{machine}/agent.toml"));
    life.soon(|| Ok(new.json(["join", "--json", &format!("{machine}.join")])?))?;
    // The new agent is in no earlier backup.
    if let Some(backup) = &mut life.model.backup {
        backup.model.machines.remove(&machine);
    }

    life.say("both commands are repeated, with and without --replace");
    for line in [add, replace] {
        life.keymesh(&person).run(words(&line))?;
    }
    life.soon(|| life.get(&machine, FIRST_KEY, None))?;
    life.soon(|| {
        let gets = life.get(&old, FIRST_KEY, None).is_ok();
        Check::Refusal.require(!gets, format!("the old agent of {machine} gets {FIRST_KEY}"))
    })
}
