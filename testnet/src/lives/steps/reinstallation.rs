//! A machine is reinstalled, and keeps only its data. The checks after the step see whether all of that opens.

use std::fs;
use std::time::Duration;

use super::fleets::{FLEET, start};
use super::machines::revocable;
use super::{Step, disks, production};
use crate::error::TestnetError;
use crate::fleet::FleetMachine;
use crate::lives::commands::words;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, FOUNDERS};

pub const STEPS: &[Step] = &[
    Step { name: "reinstall-machine", weight: |model| model.weight(!revocable(model).is_empty(), 3), run: reinstall },
    Step {
        name: "reinstall-member-and-add-disk",
        weight: |model| model.weight(disks::has_members(model), 2),
        run: add_disk_to_member,
    },
    Step {
        name: "reinstall-and-add-disk",
        weight: |model| model.weight(disks::has_members(model), 2),
        run: add_disk_with_ticket,
    },
];

fn reinstall(life: &mut Life) -> Result<(), Fault> {
    let (person, machine, old) = (life.founder(), life.dice.pick(revocable(&life.model)), life.dice.name("old"));
    let agent = life.agent(&machine).json(["identity", "show", "--json"])?.text("/agent")?;
    life.say(format!("{machine} is reinstalled, and {old} has a copy of its former system"));
    let [folder, copy] = [&machine, &old].map(|name| life.net.dir.join("instances").join(name));
    fs::rename(&folder, copy).map_err(TestnetError::io("move", &folder))?;

    let add = format!("machine add {machine} --key {FIRST_KEY} --launcher-key people/ci.key --out {machine}.join");
    let replace = format!("{add} --replace={agent}");
    life.interrupt(&life.keymesh(&person), &replace)?;
    add_machine(life, &person, &replace)?;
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

/// Runs `machine add`, and lets a colleague endorse its changes.
fn add_machine(life: &mut Life, person: &str, line: &str) -> Result<(), Fault> {
    let added = life.must(person, line)?;
    let waiting =
        list(&added.value["changes"]["statements"]).iter().filter(|one| one["missing_endorsements"].as_u64() > Some(0));
    for statement in waiting {
        let colleague = FOUNDERS.into_iter().find(|other| *other != person).unwrap_or_default();
        life.must(colleague, &format!("endorse {}", text(&statement["statement"])))?;
    }
    Ok(())
}

/// A reinstalled member gets an empty disk, and is interrupted while it creates the key.
fn add_disk_to_member(life: &mut Life) -> Result<(), Fault> {
    production::ensure_holders(life)?;
    life.must("ann", &format!("fleet file {FLEET} --out {FLEET}.join"))?;
    let machine = start(life, life.dice.below(1 << 30, "instance") as u32)?;
    let [old, new] = ["data.img", "new.img"].map(disks::join_line);
    let first = life.soon(|| Ok(machine.agent.json(words(&old))?))?.text("/key")?;
    erase_system(life, &machine)?;
    disks::ask(life, &machine, &old)?;
    life.must_endorse(&format!("approve {}", machine.instance))?;
    life.soon(|| Ok(machine.agent.json(words(&old))?))?;
    for tenths in [2, 4, 8, 16] {
        match machine.agent.within(Duration::from_millis(100 * tenths)).run(words(&new)) {
            Ok(_) | Err(TestnetError::Endless { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    check_second_key(life, &machine, &new, &first)
}

/// A reinstalled machine that creates its keys with a ticket gets an empty disk.
fn add_disk_with_ticket(life: &mut Life) -> Result<(), Fault> {
    production::ensure_holders(life)?;
    let (name, machine) = (life.dice.name("rack"), start(life, life.dice.below(1 << 30, "instance") as u32)?);
    life.net.new_person(&name)?;
    life.must_agree(&format!("role grant {name}=people/{name}.key launcher key-maker --scope default/{FLEET}"))?;
    let add =
        format!("machine add {name} --own-keys default/{FLEET} --launcher-key people/{name}.key --out {name}.join");
    let [old, new] = ["data", "new"].map(|disk| format!("join ../../{name}.join --disk {disk}.img --size 20M"));
    add_machine(life, "ann", &add)?;
    let joined = life.soon(|| Ok(machine.agent.json(words(&old))?))?;
    erase_system(life, &machine)?;
    add_machine(life, "ann", &format!("{add} --replace={}", joined.text("/enrolment/agent")?))?;
    check_second_key(life, &machine, &new, &joined.text("/key")?)
}

fn erase_system(life: &mut Life, FleetMachine { instance, dir, .. }: &FleetMachine) -> Result<(), TestnetError> {
    life.say(format!("{instance} is reinstalled"));
    let (disk, detached) = (dir.join("data.img"), dir.with_extension("img"));
    fs::rename(&disk, &detached)
        .and_then(|()| fs::remove_dir_all(dir))
        .and_then(|()| fs::create_dir(dir))
        .and_then(|()| fs::rename(&detached, &disk))
        .map_err(TestnetError::io("erase", dir))
}

/// Checks that `join` gives a new disk the key after the machine's `first` one.
fn check_second_key(life: &Life, machine: &FleetMachine, join: &str, first: &str) -> Result<(), Fault> {
    let key = life.soon(|| Ok(machine.agent.json(words(join))?))?.text("/key")?;
    Check::Effect.require(key != first, "an empty disk shares the key of a data disk")?;
    let shown = life.soon(|| life.look(&format!("key show {key}")))?.value.to_string();
    Check::Effect.require(shown.contains(".data-2"), format!("interrupted attempts have used up keys: {shown}"))
}
