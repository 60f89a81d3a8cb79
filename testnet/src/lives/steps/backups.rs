//! Backups are made and tested, and restored after the loss of all nodes, as in `docs/reference/recovery.md`.

use std::collections::BTreeSet;

use keymesh_client::holder::PROTECTED_TITLE;

use super::production::DESTINATIONS;
use super::{Step, fleets, machines, nodes, people};
use crate::lives::commands::words;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{HOLDERS_PASSPHRASE, Life, list, text};
use crate::lives::model::{Backup, FOUNDERS, KeyState, Model, NodeState, Root};
use crate::testnet::TIMEOUT;

/// The recovery holders of every root, any two of whom recover it. `status` advises these names.
pub(crate) const HOLDERS: [&str; 3] = ["ann", "bob", "carl"];

pub const STEPS: &[Step] = &[
    Step {
        name: "back-up",
        weight: |model| model.weight(true, if model.backup.is_none() { 10 } else { 4 } + 3 * model.unfinished()),
        run: back_up,
    },
    Step {
        name: "test-backup",
        weight: |model| model.weight(model.backup.is_some(), 3),
        run: |life| {
            let (person, request) = (life.founder(), life.dice.name("test"));
            let Backup { file, model, .. } = *life.model.backup.clone().expect("the step's weight needs a backup");
            life.must(&person, &format!("backup test {file} --holder safe.holder-key --request {request}.request"))?;
            let mut answers = answer(life, &request)?;
            // Each further root has its own request.
            for further in (2..=model.roots.len()).map(|number| format!("{request}-{number}")) {
                if life.read(&format!("{further}.request")).is_ok() {
                    answers = format!("{answers} {}", answer(life, &further)?);
                }
            }
            life.must(&person, &format!("backup test --answers {answers} --request {request}.request")).map(drop)
        },
    },
    Step {
        name: "lose-everything",
        weight: |model| {
            let earlier = model.backup.as_ref().map_or(0, |backup| backup.model.unfinished());
            model.weight(model.backup.is_some() && !model.is_production, 5 + 3 * (model.unfinished() + earlier))
        },
        run: |life| restore(life, None),
    },
    Step {
        name: "lose-all-but-one",
        weight: |model| {
            let is_recoverable = model.roots.iter().all(|root| root.holders.is_some());
            model.weight(model.backup.is_some() && is_recoverable && !model.is_production && model.unfinished() == 0, 4)
        },
        run: restore_with_survivor,
    },
    Step {
        name: "require-backup",
        weight: |model| model.weight(model.backup.is_some() && !model.has_lost_node() && !model.is_production, 1),
        // These nodes have no continuous backups, so new key slots would wait. The production set-up leaves it on.
        run: |life| match life.may_agree("backup require safe.holder")? {
            Some(_) => life.must_agree("backup require --off").map(drop),
            None => Ok(()),
        },
    },
    Step {
        name: "protect-holder",
        weight: |model| model.weight(true, 1),
        // The holder then answers drills and recoveries with the passphrase, until this step removes it again.
        run: |life| {
            let file = format!("{}.holder-key", life.dice.pick(HOLDERS));
            let option = if life.read(&file)?.starts_with(PROTECTED_TITLE) { " --remove" } else { "" };
            life.write(HOLDERS_PASSPHRASE, "correct horse\n")?;
            life.must("ann", &format!("holder protect {file}{option}")).map(drop)
        },
    },
    Step { name: "recover-roots", weight: |model| if model.awaits_recovery { 40 } else { 0 }, run: recover },
];

/// Lets two holders answer `REQUEST.request`, and returns the names of their files.
pub fn answer(life: &mut Life, request: &str) -> Result<String, Fault> {
    let mut files = Vec::new();
    for holder in &life.dice.shuffle(HOLDERS)[..2] {
        let file = format!("{request}-{holder}.answer");
        life.must("ann", &format!("holder open {request}.request --holder {holder}.holder-key --out {file}"))?;
        files.push(file);
    }
    Ok(files.join(" "))
}

/// Makes a backup. People rely on it if no command says that something is missing.
fn back_up(life: &mut Life) -> Result<(), Fault> {
    let (person, file) = (life.founder(), format!("{}.backup", life.dice.name("demo")));
    let versions = versions(life)?;
    let may_refuse = life.model.has_lost_node() || life.model.roots.iter().any(|root| root.holders.is_none());
    life.model.verified_on = Some(life.model.day);
    // A merge also reads the running nodes, so it has the same result.
    let write = match &life.model.backup {
        Some(last) if !may_refuse => merge(life, last, &file),
        _ => format!("create {file} --to safe.holder"),
    };
    for line in [write, format!("verify {file} --holder safe.holder-key")] {
        let line = format!("backup {line}");
        let report = if may_refuse { life.may(&person, &line)?.done().ok() } else { Some(life.must(&person, &line)?) };
        let Some(report) = report else { return Ok(()) };
        if report.list("/documents")?.iter().any(|document| !list(&document["unrecoverable"]).is_empty()) {
            life.say("  it says that a root cannot be recovered");
            return Ok(());
        }
    }
    let model = Model { backup: None, ..life.model.clone() };
    life.model.backup = Some(Box::new(Backup { file, model, versions }));
    Ok(())
}

/// Returns the subcommand that adds the running nodes and the destinations to a backup.
fn merge(life: &Life, last: &Backup, out: &str) -> String {
    let destinations = if life.model.is_production { DESTINATIONS.join(" ") } else { String::new() };
    format!("merge {} {destinations} --holder safe.holder-key --out {out}", last.file)
}

/// Loses all nodes directly after a backup, and recovers the roots. Returns false, and loses nothing, if the backup is insufficient.
pub(super) fn lose_and_recover(life: &mut Life) -> Result<bool, Fault> {
    let last = life.model.backup.as_ref().map(|backup| backup.file.clone());
    back_up(life)?;
    if life.model.backup.as_ref().map(|backup| &backup.file) == last.as_ref() {
        return Ok(false);
    }
    restore(life, None)?;
    life.read_roots()?;
    recover(life).map(|()| true)
}

/// Returns the ids of all versions of keys.
fn versions(life: &Life) -> Result<BTreeSet<String>, Fault> {
    let keys = life.soon(|| life.look("key list"))?;
    let versions = keys.list("/keys")?.iter().flat_map(|key| list(&key["versions"]));
    Ok(versions.map(|version| text(&version["version"])).collect())
}

/// Destroys all nodes but one, and restores the last backup together with everything that this one has.
fn restore_with_survivor(life: &mut Life) -> Result<(), Fault> {
    let (versions, mut nodes) = (versions(life)?, life.dice.shuffle(life.model.running_nodes()));
    life.net.wait_equal_where_held(&life.indexes(&nodes), TIMEOUT)?;
    let survivor = nodes.pop().expect("the mesh has nodes");
    life.say(format!("only {survivor} survives"));
    life.net.kill(&life.indexes(&nodes));
    let last = life.model.backup.take().expect("the step's weight needs a backup");
    let file = format!("{}.backup", life.dice.name("merged"));
    life.must(&life.founder(), &format!("backup {}", merge(life, &last, &file)))?;
    life.model.backup = Some(Box::new(Backup { file, model: life.model.clone(), versions }));
    restore(life, Some(&survivor))?;
    life.net.kill(&life.indexes(&[survivor]));
    Ok(())
}

/// Destroys all nodes except a `survivor`, and continues on three new ones.
fn restore(life: &mut Life, survivor: Option<&str>) -> Result<(), Fault> {
    let backup = life.model.backup.take().expect("the step's weight needs a backup");
    let has_new_rule = survivor.is_none() && life.may("ann", "tenant set --endorsements 3")?.succeeded();
    life.say(format!("three new nodes are restored from {}, and replace all others", backup.file));
    let mut destroyed = life.model.running_nodes();
    destroyed.retain(|node| Some(node.as_str()) != survivor);
    life.net.kill(&life.indexes(&destroyed));
    life.model.nodes.clear();
    let (file, holder) = (life.net.dir.join(&backup.file), life.net.dir.join("safe.holder-key"));
    let mut line = "backup activate".to_owned();
    for _ in 0..3 {
        let place = life.next_place();
        life.net.restore(place, &file, &holder)?;
        life.model.nodes.insert(place.name.to_owned(), NodeState::Member);
        line += &format!(" {}/invite.json", place.name);
    }
    let order = life.dice.shuffle(FOUNDERS);
    life.interrupt(&life.keymesh(&order[0]), &line)?;
    life.must(&order[0], &line)?;
    life.must(&order[1], &line)?;
    // Machines that know later operators need more signatures than the nodes.
    let last = life.must(&order[2], &line)?.value;
    let has_signed = !list(&last["documents"][0]["statements"]).is_empty();
    Check::Effect.require(has_signed, format!("the last operator did not sign the restore: {last}"))?;
    life.model.restore(&backup);
    resubmit(life, &backup)?;
    let report = life.must("ann", "backup resubmit")?.value.to_string();
    Check::Status
        .require(!has_new_rule || report.contains("require 3 admins"), format!("a lost rule is not named: {report}"))
}

/// Lets everyone sign their denials again.
fn resubmit(life: &mut Life, backup: &Backup) -> Result<(), Fault> {
    let mut resubmitted = life.dice.shuffle(FOUNDERS);
    // A suspension returns at once, and its lift only with all of its signers. So a suspended founder has to come last.
    let mut refused = Vec::new();
    for person in &resubmitted {
        let answer = life.may(person, "backup resubmit")?;
        if !answer.succeeded() {
            let error = answer.error().to_string();
            Check::Advice.require(error.contains("is suspended"), format!("{person} cannot resubmit: {error}"))?;
            refused.push(person.clone());
        }
    }
    if let Some(colleague) = life.model.colleague.clone() {
        people::invite(life, &colleague)?;
        if backup.model.colleague != life.model.colleague {
            let id = life.must("ann", &format!("person show people/{colleague}.key"))?.text("/principal")?;
            life.must_agree(&format!("admin add {colleague}={id}"))?;
        }
        life.must(&colleague, "backup resubmit")?;
        resubmitted.push(colleague);
    }
    for person in &refused {
        life.must(person, "backup resubmit")?;
    }
    for former in life.model.former_admins.clone().difference(&backup.model.former_admins) {
        people::invite(life, former)?;
        life.may_agree(&format!("backup resubmit --waive {former}"))?;
    }
    // The manual says that the newer revocations of the others are lost.
    for (name, machine) in life.model.machines.clone() {
        let is_in_backup = backup.model.machines[&name].revoked_by.is_some() && !machine.was_lifted;
        if !is_in_backup && machine.revoked_by.is_some_and(|person| !resubmitted.contains(&person)) {
            machines::revoke(life, &life.founder(), &name)?;
        }
    }
    Ok(())
}

/// Recovers every root that has holders, and connects the machines to the new nodes.
fn recover(life: &mut Life) -> Result<(), Fault> {
    for (number, root) in life.model.roots.clone().iter().rev().enumerate() {
        recover_root(life, root, &format!("{}-{number}", life.dice.name("recover")))?;
    }
    life.model.awaits_recovery = false;
    nodes::configure_machines(life)?;
    fleets::reconnect(life)?;
    life.restart_gateway()?;
    // In doubt, a refusal that was lifted or only proposed returns.
    let machines = life.model.machines.iter().filter(|(_, machine)| machine.was_lifted && machine.revoked_by.is_none());
    let keys = life.model.keys.iter().filter(|(_, key)| key.is_in_doubt && key.state == KeyState::Active);
    let lifted = machines.map(|(name, _)| format!("join:{name}")).chain(keys.map(|(path, _)| path.clone()));
    for name in lifted.collect::<Vec<_>>() {
        life.may_agree(&format!("lift {name}"))?;
    }
    Ok(())
}

/// Recovers a root. The command may refuse a retired one; the checks then show whether data needs it.
fn recover_root(life: &mut Life, root: &Root, request: &str) -> Result<(), Fault> {
    let Some(set) = &root.holders else { return Ok(()) };
    let committee = nodes::committee(&life.model.running_nodes());
    let line = format!("root recover {committee} --set {set} --request {request}.request");
    if !root.is_retired {
        life.must_agree(&line)?;
    } else if life.may_agree(&line)?.is_none() {
        return Ok(());
    }
    let person = life.founder();
    life.soon(|| {
        // The command writes the request once the agreement is final.
        life.keymesh(&person).json(words(&line))?;
        Ok(life.read(&format!("{request}.request"))?)
    })?;
    let answers = answer(life, request)?;
    life.must(&person, &format!("root recover {answers} --request {request}.request")).map(drop)
}
