//! Machines are added and revoked, and encrypt data.

use std::fs;

use super::{Step, production};
use crate::error::TestnetError;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::lives::model::{Data, FIRST_MACHINE, KeyState, Machine, MachineData, Model};

pub const STEPS: &[Step] = &[
    Step {
        name: "add-machine",
        weight: |model| model.weight(model.machines.len() < 4 && model.has_room(), 6),
        run: |life| {
            let (machine, key) = (life.dice.name("machine"), life.dice.pick(life.model.keys_in(KeyState::Active)));
            add(life, &machine)?;
            format_volume(life, &life.dice.name("volume"), &machine, &key)
        },
    },
    Step {
        name: "format-volume",
        weight: |model| model.weight(model.has_room(), 3),
        run: |life| {
            let (machine, key) = machine_and_key(life);
            format_volume(life, &life.dice.name("volume"), &machine, &key)
        },
    },
    Step {
        name: "encrypt-with-key",
        weight: |model| model.weight(model.has_room(), 3),
        run: |life| {
            let (machine, key) = machine_and_key(life);
            let name = life.dice.name("file");
            life.say(format!("{machine} encrypts {name} with {key}"));
            let version = life.newest(&key)?;
            let data = MachineData { machine, key, version, is_volume: false, was_warned: false };
            life.model.data.insert(name, Data::Machine(data));
            Ok(())
        },
    },
    Step {
        name: "switch-service-key",
        weight: |model| model.weight(!used_by_services(model).is_empty(), 2),
        run: |life| {
            let file = life.dice.pick(used_by_services(&life.model));
            let Data::Machine(MachineData { machine, key, version, .. }) = life.model.data[&file].clone() else {
                unreachable!("only machines have services")
            };
            let (id, newest) = (life.model.keys[&key].id.clone(), life.newest(&key)?);
            for (option, expected) in [(format!(" --key-version {}", version.id), version), (String::new(), newest)] {
                life.on_machine(&machine, &format!("key switch {id}{option}"))?;
                let got = life.soon(|| Ok(life.agent(&machine).json(["key", "get", &id, "--reveal", "--json"])?))?;
                Check::Lost
                    .require(got.text("/revealed")? == expected.hex, format!("a service gets other bytes for {key}"))?;
            }
            Ok(())
        },
    },
    Step {
        name: "rotate-volume",
        weight: |model| model.weight(!model.volumes().is_empty(), 3 + model.unfinished()),
        run: |life| rotate_volume(life, &life.dice.pick(life.model.volumes())),
    },
    Step {
        name: "revoke-machine",
        // Revocations need no root, so they are also possible before a recovery.
        weight: |model| if revocable(model).is_empty() { 0 } else { 5 },
        run: |life| revoke(life, &life.dice.pick(life.model.admins()), &life.dice.pick(revocable(&life.model))),
    },
    Step {
        name: "lift-revocation",
        weight: |model| model.weight(!model.revoked_machines().is_empty(), 4),
        run: |life| {
            let machine = life.dice.pick(life.model.revoked_machines());
            life.must_agree(&format!("lift join:{machine}"))?;
            life.model.machines.insert(machine, Machine { revoked_by: None, was_lifted: true });
            Ok(())
        },
    },
];

/// Enrols a machine with a join token.
pub fn enrol(life: &mut Life, machine: &str) -> Result<(), Fault> {
    let line = launch(life, machine)?;
    life.on_machine(machine, &line).map(drop)
}

/// Gives a new machine its key and a ticket, and returns the command that enrols it.
pub fn launch(life: &mut Life, machine: &str) -> Result<String, Fault> {
    let folder = life.net.dir.join("instances").join(machine);
    fs::create_dir(&folder).map_err(TestnetError::io("make", &folder))?;
    let ticket = format!("instances/{machine}/launch.ticket");
    life.must("ann", &format!("ticket issue --instance join:{machine} --as people/ci.key --out {ticket}"))?;
    life.on_machine(machine, "identity new")?;
    Ok(format!("enrol --join {machine} --ticket {ticket}"))
}

/// Enrols a machine that other steps can use.
pub fn add(life: &mut Life, machine: &str) -> Result<(), Fault> {
    enrol(life, machine)?;
    life.model.machines.insert(machine.to_owned(), Machine::default());
    Ok(())
}

pub fn revoke(life: &mut Life, person: &str, machine: &str) -> Result<(), Fault> {
    life.must(person, &format!("machine revoke join:{machine} --reason stolen"))?;
    life.model.machines.entry(machine.to_owned()).or_default().revoked_by = Some(person.to_owned());
    Ok(())
}

pub(crate) fn format_volume(life: &mut Life, file: &str, machine: &str, key: &str) -> Result<(), Fault> {
    production::ensure_holders(life)?;
    let (version, id) = (life.newest(key)?, life.model.keys[key].id.clone());
    life.on_machine(machine, &format!("volume format --file {file} --size 20M --key {id}"))?;
    let (machine, key) = (machine.to_owned(), key.to_owned());
    note_volume(life, file, MachineData { machine, key, version, is_volume: true, was_warned: false })
}

pub(crate) fn rotate_volume(life: &mut Life, file: &str) -> Result<(), Fault> {
    let Data::Machine(before) = life.model.data[file].clone() else { unreachable!("only machines have volumes") };
    production::ensure_holders(life)?;
    let version = life.newest(&before.key)?;
    let other_root = version.root.as_ref().filter(|_| version.root != before.version.root);
    let accept = other_root.map(|hash| format!(" --root-public {hash}")).unwrap_or_default();
    let line = format!("volume rotate --file {file}{accept}");
    // A command that is killed may not get to its warning.
    let may_miss_warning = life.interruption.is_some();
    life.interrupt(&life.agent(&before.machine), &line)?;
    let warns = life.on_machine(&before.machine, &line)?.contains("backup") || may_miss_warning;
    let checked = life.on_machine(&before.machine, &format!("volume status --check --file {file}"))?;
    Check::Effect
        .require(!checked.contains("dishonest node"), format!("{file} does not have the real key: {checked}"))?;
    let was_warned = warns || (version == before.version && before.was_warned);
    note_volume(life, file, MachineData { version, was_warned, ..before })
}

/// Checks that a volume uses the expected version, and adds it to the model.
fn note_volume(life: &mut Life, file: &str, data: MachineData) -> Result<(), Fault> {
    let status = life.agent(&data.machine).json(["volume", "status", "--json", "--file", file])?;
    let uses_newest = status.text("/volumes/0/key_version")? == data.version.id;
    Check::Effect.require(uses_newest, format!("{file} does not use the newest version of {}", data.key))?;
    life.model.data.insert(file.to_owned(), Data::Machine(data));
    Ok(())
}

/// Returns the files that services of permitted machines have encrypted with active keys.
fn used_by_services(model: &Model) -> Vec<String> {
    let (machines, keys) = (model.permitted_machines(), model.keys_in(KeyState::Active));
    let is_used = |data: &Data| matches!(data, Data::Machine(data) if !data.is_volume && machines.contains(&data.machine) && keys.contains(&data.key));
    model.data.iter().filter(|(_, data)| is_used(data)).map(|(file, _)| file.clone()).collect()
}

fn machine_and_key(life: &Life) -> (String, String) {
    (life.dice.pick(life.model.permitted_machines()), life.dice.pick(life.model.keys_in(KeyState::Active)))
}

pub(crate) fn revocable(model: &Model) -> Vec<String> {
    model.permitted_machines().into_iter().filter(|name| name != FIRST_MACHINE).collect()
}
