//! Machines of a fleet on Google Cloud join and create their own keys. They run only for their commands, so their memberships end
//! when months pass.

use std::fs;

use keymesh_wire::time::Millis;

use super::reports::compare_access;
use super::{Step, disks, production};
use crate::error::TestnetError;
use crate::fleet::{Account, FleetMachine};
use crate::lives::commands::words;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::lives::model::{Member, Model};
use crate::metadata::wall_now;

pub(crate) const FLEET: &str = "web";
pub(super) const TEST: &str = "volume unlock --test --file data.img";

pub const STEPS: &[Step] = &[
    Step { name: "launch-fleet-machine", weight: |model| model.weight(model.members.len() < 3, 5), run: launch },
    Step {
        name: "rotate-own-key",
        weight: |model| model.weight(!rotatable(model).is_empty(), 2 + model.unfinished()),
        run: |life| {
            let number = pick(life, &rotatable(&life.model));
            production::ensure_holders(life)?;
            let before = life.model.members[&number].version.clone();
            join(life, number)?;
            // If a key-maker has added a version, the volume only changes to that.
            run(life, number, "volume rotate --file data.img")?;
            life.model.members.entry(number).or_default().rotated_on = Some(life.model.day);
            Check::Effect.require(life.model.members[&number].version != before, "the volume keeps its version")
        },
    },
    Step {
        name: "revoke-fleet-machine",
        weight: |model| model.weight(!numbers(model, |_| true).is_empty(), 1),
        run: |life| {
            let number = pick(life, &numbers(&life.model, |_| true));
            life.must(&life.founder(), &format!("machine revoke {} --reason stolen", start(life, number)?.instance))?;
            life.model.members.entry(number).or_default().is_revoked = true;
            Ok(())
        },
    },
    Step {
        name: "replace-fleet-machine",
        weight: |model| model.weight(!numbers(model, |_| true).is_empty(), 3),
        run: replace,
    },
    Step {
        name: "write-user-data",
        weight: |model| model.weight(model.has_fleet, 1),
        run: |life| {
            let line =
                format!("fleet file {FLEET} --out {FLEET}.join --disk data --new-disk --mount /srv/data --service app");
            life.must(&life.founder(), &format!("{line} --copy-files --encrypt-root"))?;
            edit_user_data(life)?;
            check_user_data(life)
        },
    },
    Step {
        name: "redefine-fleet",
        weight: |model| model.weight(model.has_fleet, 2),
        run: |life| {
            let hourly = 100 + life.dice.below(100, "hourly");
            life.must_agree(&format!("fleet add {FLEET} --hourly {hourly}"))?;
            life.soon(|| {
                let shown = life.look(&format!("fleet show {FLEET}"))?.value;
                Check::Effect
                    .require(shown["hourly"] == hourly && shown["state"] == "open", format!("the fleet is {shown}"))
            })
        },
    },
    Step {
        name: "revoke-and-lift-fleet",
        weight: |model| model.weight(!numbers(model, |_| true).is_empty(), 1),
        run: |life| {
            let FleetMachine { agent, instance, .. } = &start(life, pick(life, &numbers(&life.model, |_| true)))?;
            life.must(&life.founder(), &format!("fleet revoke {FLEET} --reason misused"))?;
            life.soon(|| {
                let opens = agent.with(["--wait=5s"]).run(words(TEST))?.succeeded();
                Check::Refusal.require(!opens, format!("the fleet was revoked, but {instance} opens its volume"))
            })?;
            life.must_agree(&format!("revocation lift fleet:{FLEET}")).map(drop)
        },
    },
    Step {
        name: "destroy-orphans",
        weight: |model| model.weight(!model.members.is_empty(), 2),
        // The last check has renewed all members that are not revoked, and the next one needs their keys.
        run: |life| life.may_agree(&format!("key destroy --orphaned 1s --keyring default/{FLEET}")).map(drop),
    },
];

/// Checks that each volume opens, unless its machine is revoked.
pub fn check(life: &Life) -> Result<(), Fault> {
    for (number, member) in &life.model.members {
        let FleetMachine { agent, instance, .. } = &start(life, *number)?;
        life.soon(|| {
            let answer = agent.with(["--wait=5s"]).run(words(TEST))?;
            match member.is_revoked {
                true => {
                    Check::Refusal.require(!answer.succeeded(), format!("{instance} was revoked, but opens its volume"))
                }
                false => Check::Lost
                    .require(answer.succeeded(), format!("the volume of {instance} does not open: {}", answer.stderr)),
            }
        })?;
    }
    Ok(())
}

/// Checks the predictions about members that have not run for a while. [`check`] then makes their requests.
pub(super) fn predict_access(life: &Life) -> Result<(), Fault> {
    for (number, member) in life.model.members.iter().filter(|_| !life.model.awaits_recovery) {
        compare_access(life, &start(life, *number)?.instance, &member.key, !member.is_revoked)?;
    }
    Ok(())
}

/// Gives the machines a join file with the present nodes.
pub fn reconnect(life: &mut Life) -> Result<(), Fault> {
    numbers(&life.model, |_| true).into_iter().try_for_each(|number| join(life, number))
}

fn launch(life: &mut Life) -> Result<(), Fault> {
    if !life.model.has_fleet {
        for line in Account::Gcp.commands(&life.net, FLEET)? {
            life.must_agree(&line)?;
        }
        life.model.has_fleet = true;
    }
    production::ensure_holders(life)?;
    join(life, life.dice.below(1 << 30, "instance") as u32)
}

/// Gives a member a new system disk, or attaches its data disk to a successor, or a copy to a machine that borrows the key.
fn replace(life: &mut Life) -> Result<(), Fault> {
    let (old, event) =
        (pick(life, &numbers(&life.model, |_| true)), life.dice.pick(["reinstall", "succeed", "borrow"]));
    let new = if event == "reinstall" { old } else { life.dice.below(1 << 30, "successor") as u32 };
    production::ensure_holders(life)?;
    // The owner's membership may have ended.
    join(life, old)?;
    let (from, machine) = (start(life, old)?.dir, start(life, new)?);
    let FleetMachine { agent, instance, dir, .. } = &machine;
    let disk = fs::read(from.join("data.img")).map_err(TestnetError::io("read the disk in", &from))?;
    let moved =
        fs::remove_dir_all(dir).and_then(|()| fs::create_dir(dir)).and_then(|()| fs::write(dir.join("data.img"), disk));
    moved.map_err(TestnetError::io("move the disk to", dir))?;
    let line =
        format!("{} --disk data.img{}", Account::Gcp.join(FLEET), if event == "borrow" { " --loan" } else { "" });
    disks::ask(life, &machine, &line)?;
    life.must_endorse(&format!("approve {instance}"))?;
    if event == "borrow" {
        let formats = agent.run(words(&line.replace("data.img", "absent.img")))?.succeeded();
        Check::Refusal.require(!formats, "a loan has formatted a disk")?;
        let key = life.soon(|| Ok(agent.json(words(&line))?))?.text("/key")?;
        let why = life.keymesh("ann").run(["why", instance])?;
        Check::Why.require(why.succeeded(), format!("{instance} has borrowed {key}, but {}", why.failed()))?;
        compare_access(life, instance, &key, true)?;
        life.must_endorse(&format!("key lend {key} {instance} --end"))?;
        life.soon(|| {
            Check::Refusal.require(!agent.run(words(TEST))?.succeeded(), format!("{instance} keeps the borrowed key"))
        })?;
        return compare_access(life, instance, &key, false);
    }
    let member = life.model.members.remove(&old).unwrap_or_default();
    life.model.members.insert(new, member);
    join(life, new)
}

pub(super) fn join(life: &mut Life, number: u32) -> Result<(), Fault> {
    life.must(&life.founder(), &format!("fleet file {FLEET} --out {FLEET}.join"))?;
    check_user_data(life)?;
    run(life, number, &format!("{} --disk data.img --size 20M", Account::Gcp.join(FLEET)))
}

/// Adds a comment, which must not keep later commands from updating the file.
fn edit_user_data(life: &Life) -> Result<(), TestnetError> {
    let file = life.net.dir.join(format!("{FLEET}.user-data"));
    let edit = |text: String| fs::write(&file, text.replacen("sh\n", "sh\n# Owner: the storage team\n", 1));
    fs::read_to_string(&file).and_then(edit).map_err(TestnetError::io("edit", &file))
}

/// Checks that the fleet's user data, once it exists, has the join file that was written last.
fn check_user_data(life: &Life) -> Result<(), Fault> {
    let [file, user_data] =
        ["join", "user-data"].map(|ending| fs::read_to_string(life.net.dir.join(format!("{FLEET}.{ending}"))).ok());
    let is_current = user_data.is_none_or(|text| file.is_some_and(|file| text.contains(&file)));
    Check::Effect.require(is_current, "the user data has another join file")
}

/// Runs a command on a machine, and notes the version that its volume has then.
fn run(life: &mut Life, number: u32, line: &str) -> Result<(), Fault> {
    let FleetMachine { agent, instance, .. } = &start(life, number)?;
    life.interrupt(agent, line)?;
    life.say(format!("{instance}$ keymesh-agent {line}"));
    life.soon(|| Ok(agent.with(["--wait=20s"]).json(words(line))?))?;
    let opened = life.soon(|| Ok(agent.json(words(TEST))?))?;
    let member = life.model.members.entry(number).or_default();
    member.key = opened.text("/key")?;
    (member.version, member.root) = (opened.text("/key_version")?, opened.text("/root_public")?);
    Ok(())
}

pub(super) fn start(life: &Life, number: u32) -> Result<FleetMachine, Fault> {
    Ok(Account::Gcp.start(&life.net, number, wall_now().plus(Millis::seconds(life.model.day * 24 * 3600)))?)
}

fn rotatable(model: &Model) -> Vec<u32> {
    numbers(model, |member| member.rotated_on != Some(model.day))
}

/// Returns some of the machines that are not revoked.
pub(super) fn numbers(model: &Model, keep: impl Fn(&Member) -> bool) -> Vec<u32> {
    model.members.iter().filter(|(_, member)| !member.is_revoked && keep(member)).map(|(number, _)| *number).collect()
}

pub(super) fn pick(life: &Life, numbers: &[u32]) -> u32 {
    numbers[life.dice.below(numbers.len() as u64, "member") as usize]
}
