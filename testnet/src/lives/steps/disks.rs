//! The disks of a fleet's machines are replaced, copied and left unused, and each keeps its own key.

use std::time::Duration;
use std::{fs, process, thread};

use serde_json::{Value, json};

use super::fleets::{FLEET, TEST, join, numbers, pick, start};
use super::{Step, production, reports, time};
use crate::error::TestnetError;
use crate::fleet::{Account, FleetMachine};
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_MACHINE, Member, Model};

/// Custodians count two reports of a machine as one unless they are this far apart.
const BETWEEN_REPORTS: Duration = Duration::from_secs(20);
/// Time for a disk's service to examine the disk, and to report it.
const SERVICE_TIME: Duration = Duration::from_secs(4);

pub const STEPS: &[Step] = &[
    Step {
        name: "rebuild-replica",
        weight: |model| model.weight(has_members(model) && model.members.len() < 3, 8),
        run: rebuild,
    },
    Step { name: "attach-snapshot", weight: |model| model.weight(has_members(model), 4), run: attach_snapshot },
    Step {
        name: "owners-return",
        weight: |model| model.weight(has_members(model) && !model.has_lost_node(), 8),
        run: owners_return,
    },
];

/// Checks that a member does not get the key of another one's volume.
pub fn check(life: &Life) -> Result<(), Fault> {
    let all = numbers(&life.model, |_| true);
    if all.len() < 2 {
        return Ok(());
    }
    let number = pick(life, &all);
    let FleetMachine { agent, instance, .. } = &start(life, number)?;
    for key in all.iter().filter(|other| **other != number).map(|other| &life.model.members[other].key) {
        let gets = agent.run(["--wait=5s", "key", "get", key, "--reveal"])?.succeeded();
        Check::Refusal.require(!gets, format!("{instance} gets {key}, which opens another machine's volume"))?;
    }
    Ok(())
}

/// Lets a machine join with another one's disk, and returns its request in the inbox.
pub(super) fn ask(life: &mut Life, machine: &FleetMachine, line: &str) -> Result<Value, Fault> {
    let FleetMachine { agent, instance, .. } = machine;
    life.say(format!("{instance}$ keymesh-agent {line}"));
    life.soon(|| {
        Check::Refusal.require(!agent.run(words(line))?.succeeded(), format!("{instance} needs no decision"))?;
        let inbox = life.look("inbox")?.value;
        let request = list(&inbox["disks"]).iter().find(|request| request["machine"]["instance"] == *instance);
        let request = request.ok_or_else(|| Check::Effect.fault(format!("the inbox lacks {instance}: {inbox}")))?;
        compare_heir(life, instance, request).map(|()| request.clone())
    })
}

/// Checks that a machine is listed as an heir if custodians only wait for the owner's silence, and never without the fleet's rule.
fn compare_heir(life: &Life, instance: &str, request: &Value) -> Result<(), Fault> {
    let inherits = !request["inherits_at"].is_null();
    // With the rule, a report cannot know that a disk is only a copy.
    if request["wants"] != "key" || life.model.is_production && !inherits {
        return Ok(());
    }
    for key in request["keys"].as_object().into_iter().flat_map(|keys| keys.keys()) {
        let is_true = reports::is_listed(life, "heirs", instance, key)? == inherits;
        Check::Effect.require(is_true, format!("the heirs in `report access` contradict {request}"))?;
    }
    Ok(())
}

/// A member's disk moves to a new machine, and the member gets a used one and then an empty one under the same name.
fn rebuild(life: &mut Life) -> Result<(), Fault> {
    let (old, new) = copy_disk(life)?;
    let (member, disk) = (life.model.members[&old].clone(), start(life, old)?.dir.join("data.img"));
    fs::write(&disk, "unknown data").map_err(TestnetError::io("replace", &disk))?;
    refuse_disk(life, &start(life, old)?)?;
    fs::remove_file(&disk).map_err(TestnetError::io("detach", &disk))?;
    join(life, old)?;
    life.soon(|| Check::Status.require(unformatted(life)?.is_none(), "it warns of a disk that is formatted"))?;
    give(life, member, new)
}

/// Runs the service of a member's disk until `status` names the machine. `join --mount` would need systemd, so this declares the disk.
fn refuse_disk(life: &mut Life, FleetMachine { agent, instance, dir, .. }: &FleetMachine) -> Result<(), Fault> {
    let (folder, volume) = (dir.join("disks"), format!("life{}", process::id()));
    let declaration = json!({
        "disk": "data.img", "mount": format!("/{volume}"), "services": [], "file_system": "ext4", "new_disk": false,
        "temporary_disk": false, "evidence": { "evidence": [], "intermediate": [] },
    });
    fs::create_dir_all(&folder)
        .and_then(|()| fs::copy(life.net.dir.join(format!("{FLEET}.join")), folder.join(format!("{volume}.join"))))
        .and_then(|_| fs::write(folder.join(format!("{volume}.json")), declaration.to_string()))
        .map_err(TestnetError::io("write to", &folder))?;
    life.say(format!("{instance}$ keymesh-agent disk prepare {volume}"));
    let mut time = Duration::ZERO;
    let warned = life.soon(|| {
        time += SERVICE_TIME;
        match agent.within(time).run(["disk", "prepare", &volume]) {
            Err(TestnetError::Endless { .. }) => {}
            ended => return Err(ended?.failed().into()),
        }
        let is_named = unformatted(life)?.is_some_and(|warning| warning.contains(instance));
        Check::Status.require(is_named, format!("it does not warn that the disk of {instance} waits"))?;
        let why = output(&life.keymesh("ann").run(["why", instance])?);
        Check::Why.require(why.contains("disk format"), format!("it omits the disk that waits: {why}"))
    });
    // The service has left its state there if it ran as root.
    let _ = fs::remove_dir_all(format!("/run/keymesh/disks/{volume}"));
    fs::remove_dir_all(&folder).map_err(TestnetError::io("remove", &folder))?;
    warned
}

/// Returns the warning of `status` about disks that are not formatted.
fn unformatted(life: &Life) -> Result<Option<String>, Fault> {
    let status = life.look("status")?;
    Ok(status.list("/conditions")?.iter().find(|one| one["code"] == "unformatted-disks").map(Value::to_string))
}

/// Lets admins approve the request of the machine that has a member's disk.
fn give(life: &mut Life, member: Member, new: u32) -> Result<(), Fault> {
    let successor = start(life, new)?;
    ask(life, &successor, &join_line("data.img"))?;
    life.must_endorse(&format!("approve {}", successor.instance))?;
    life.model.members.insert(new, member);
    join(life, new)
}

/// A machine with a snapshot asks to own the key while the owner runs.
fn attach_snapshot(life: &mut Life) -> Result<(), Fault> {
    let (owner, other) = copy_disk(life)?;
    let (machine, line) = (start(life, other)?, join_line("data.img"));
    ask(life, &machine, &line)?;
    join(life, owner)?;
    thread::sleep(BETWEEN_REPORTS);
    join(life, owner)?;
    let request = ask(life, &machine, &line)?;
    let is_known = request["inherits_at"].is_null() && request["doubts"].to_string().contains("has shown a copy");
    Check::Refusal.require(is_known, format!("a snapshot could inherit the key: {request}"))
}

/// All members stop for months, and admins destroy their keys. No member asks for its volume's key in time, but each shows a sign.
fn owners_return(life: &mut Life) -> Result<(), Fault> {
    let ((chosen, successor), sign) = (copy_disk(life)?, life.dice.pick(["other disk", "successor"]));
    let disk = format!("{}.img", life.dice.name("root"));
    life.soon(|| Ok(start(life, chosen)?.agent.json(words(&join_line(&disk)))?))?;
    time::pass(life, 130)?;
    life.may_agree(&format!("key destroy --orphaned 30d --keyring default/{FLEET}"))?;
    // An outage can outlast the deadline.
    let is_late = life.dice.one_in(2, "outage");
    if is_late {
        time::pass(life, 2)?;
    }
    if life.dice.one_in(3, "loan") {
        let key = life.model.members[&chosen].key.clone();
        life.must(&life.founder(), &format!("key lend {key} join:{FIRST_MACHINE}"))?;
        // A loan that waits for admins causes no block. It counts in the one that would announce the erasure.
        if !is_late {
            time::pass(life, 2)?;
        }
        life.soon(|| Check::Lost.require(key_state(life, chosen)? != "destroyed", "a loan does not save its key"))?;
    }
    let members = numbers(&life.model, |_| true);
    for number in members.iter().copied() {
        let (machine, line) = match sign.as_str() {
            _ if number != chosen => (start(life, number)?, "renew".to_owned()),
            "successor" => (start(life, successor)?, join_line("data.img")),
            _ => (start(life, number)?, TEST.replace("data.img", &disk)),
        };
        life.say(format!("{}$ keymesh-agent {line}", machine.instance));
        life.soon(|| {
            machine.agent.run(words(&line))?;
            Check::Lost.require(key_state(life, number)? != "destroyed", "a key is erased although it is wanted")
        })?;
    }
    check_repeated_search(life, &start(life, chosen)?.instance)?;
    time::pass(life, 2)?;
    for number in members {
        if number == chosen && sign == "successor" {
            let member = life.model.members.remove(&chosen).unwrap_or_default();
            give(life, member, successor)?;
        } else if life.soon(|| key_state(life, number))? == "suspended" {
            life.must_endorse(&format!("approve {}", start(life, number)?.instance))?;
        }
    }
    Ok(())
}

/// Checks that another search for orphans keeps the keys of this owner whose destruction has stopped.
fn check_repeated_search(life: &Life, owner: &str) -> Result<(), Fault> {
    life.soon(|| {
        let found = life.keymesh("ann").run(words("--json key destroy --orphaned 30d --dry-run"))?.printed().value;
        for orphan in list(&found["orphans"]).iter().filter(|orphan| orphan["owner"]["instance"] == owner) {
            let state = life.look(&format!("key show {}", text(&orphan["key"])))?.text("/state")?;
            Check::Lost.require(state != "suspended", format!("a wanted key would be destroyed again: {orphan}"))?;
        }
        Ok(())
    })
}

/// Copies a member's disk for a machine that has not started yet. Returns the numbers of both.
fn copy_disk(life: &mut Life) -> Result<(u32, u32), Fault> {
    let (old, new) = (pick(life, &numbers(&life.model, |_| true)), life.dice.below(1 << 30, "successor") as u32);
    production::ensure_holders(life)?;
    join(life, old)?;
    let [from, to] = [start(life, old)?, start(life, new)?].map(|machine| machine.dir.join("data.img"));
    fs::copy(&from, to).map_err(TestnetError::io("copy", &from))?;
    Ok((old, new))
}

fn key_state(life: &Life, member: u32) -> Result<String, Fault> {
    Ok(life.look(&format!("key show {}", life.model.members[&member].key))?.text("/state")?)
}

pub(super) fn join_line(disk: &str) -> String {
    format!("{} --disk {disk} --size 20M", Account::Gcp.join(FLEET))
}

pub(super) fn has_members(model: &Model) -> bool {
    !numbers(model, |_| true).is_empty()
}
