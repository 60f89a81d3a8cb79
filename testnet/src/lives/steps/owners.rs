//! A machine gets a key as its owner, which then moves to another one. An admin launches both, so no other permit covers them.

use super::Step;
use super::reports::compare_access;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, Key, KeyState};
use crate::tool::Json;

pub const STEPS: &[Step] =
    &[Step { name: "move-owned-key", weight: |model| model.weight(model.keys_in(KeyState::Active).len() < 6, 3), run }];

fn run(life: &mut Life) -> Result<(), Fault> {
    let (first, next) = (life.dice.name("owner"), life.dice.name("heir"));
    let path = format!("{}/{first}", life.dice.pick(["pay/disks", "pay/fast"]));
    let disk = life.dice.pick(["", " --disk /dev/disk/by-id/virtio-data --mount /srv/data --without-tpm"]);
    add(life, &first, &format!("--key {path} --permit{disk}"))?;
    add(life, &next, "--no-key")?;
    let id = life.look(&format!("key show {path}"))?.text("/key")?;
    life.model.keys.insert(path.clone(), Key { id, bytes: 32, state: KeyState::Active, is_in_doubt: false });
    let version = life.newest(&path)?;
    let only = |life: &Life, owner: &str, other: &str| {
        let got = life.soon(|| life.get(owner, &path, None))?;
        Check::Lost.require(got.hex == version.hex, format!("{owner} gets other bytes for {path}"))?;
        Check::Refusal.require(life.get(owner, FIRST_KEY, None).is_err(), format!("{owner} gets {FIRST_KEY}"))?;
        life.soon(|| Check::Refusal.require(life.get(other, &path, None).is_err(), format!("{other} gets {path}")))?;
        compare_access(life, &format!("join:{owner}"), &path, true)?;
        compare_access(life, &format!("join:{other}"), &path, false)
    };
    only(life, &first, &next)?;
    life.must_agree(&format!("key assign {path} {next} --permit"))?;
    only(life, &next, &first)
}

pub fn add(life: &mut Life, machine: &str, flags: &str) -> Result<(), Fault> {
    let line = format!("machine add {machine} {flags} --out {machine}.join");
    life.interrupt(&life.keymesh("ann"), &line)?;
    let added = life.must("ann", &line)?;
    endorse(life, &added)?;
    if added.value["user_data"] == true {
        // cloud-init would write the join file that the user data contains.
        let user_data = std::fs::read_to_string(life.net.dir.join(format!("{machine}.join"))).unwrap_or_default();
        let content = user_data.split("machine.join <<'END'\n").nth(1).and_then(|rest| rest.split("\nEND\n").next());
        life.write(&format!("{machine}.join"), content.unwrap_or_default())?;
    }
    life.say(format!("{machine}$ keymesh-agent join {machine}.join"));
    let agent = life.agent_with(machine, &format!("instances/{machine}/agent.toml"));
    life.soon(|| Ok(agent.json(["join", "--json", &format!("{machine}.join")])?)).map(drop)
}

/// Lets Bob endorse what Ann's `machine add` has proposed.
pub fn endorse(life: &mut Life, added: &Json) -> Result<(), Fault> {
    for statement in list(&added.value["changes"]["statements"]) {
        if statement["missing_endorsements"].as_u64() > Some(0) {
            life.must("bob", &format!("approve {}", text(&statement["statement"])))?;
        }
    }
    Ok(())
}
