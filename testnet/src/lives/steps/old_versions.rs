//! Admins end the versions under a replaced root, and something happens between their order and the erasure.

use std::time::Duration;

use super::{Step, backups, fleets, keys, roots, time};
use crate::clock;
use crate::lives::checks;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::gateway::CLIENTS;
use crate::lives::life::{Life, list, text};
use crate::lives::model::{Data, FIRST_MACHINE, KeyState, Model};

/// Nodes refuse the requests of a machine whose clock is this far ahead.
const CLOCK_ERROR: Duration = Duration::from_mins(10);

pub const STEPS: &[Step] = &[
    Step {
        name: "end-old-versions",
        weight: |model| model.weight(roots::replaced(model).next().is_some(), 8),
        run: end_old_versions,
    },
    Step {
        name: "end-wanted-version",
        weight: |model| model.weight(roots::replaced(model).any(|root| root.is_retired) && !model.has_lost_node(), 4),
        run: end_wanted_version,
    },
];

/// Ends the old versions without moving any data. The checks after this step need all of it.
fn end_old_versions(life: &mut Life) -> Result<(), Fault> {
    let old = roots::replaced(&life.model).next().expect("the step's weight needs a replaced root").clone();
    // In the other order, the attributes of the clients' keys still need the old `.index`.
    if life.dice.one_in(2, "admins first") {
        keys::rotate_due(life)?;
    }
    rotate_left_out(life)?;
    keys::rotate_due(life)?;
    if life.may_agree(&format!("root replace {} --retire --end-old-versions", old.id))?.is_none() {
        return Ok(());
    }
    forget_refused(&mut life.model, &old.public_hash);
    if life.model.has_lost_node() {
        // Further outages would stop the blocks.
        return Ok(());
    }
    match life.dice.pick(["request", "outage", "wrong clocks", "custodians down", "restore"]).as_str() {
        "outage" => return time::pass(life, 2),
        "restore" if !life.model.is_production && backups::lose_and_recover(life)? => {}
        "wrong clocks" => {
            life.say("the machines ask for their keys with wrong clocks");
            life.net.use_variables(clock::ahead(time::days(life.model.day) + CLOCK_ERROR)?);
            ask_once(life)?;
            life.net.use_variables(clock::ahead(time::days(life.model.day))?);
        }
        "custodians down" => {
            let down = life.dice.shuffle(&old.custodians)[1..].to_vec();
            life.say(format!("the machines ask for their keys without {}", down.join(" and ")));
            let down = life.indexes(&down);
            life.net.kill(&down);
            ask_once(life)?;
            life.net.start(&down)?;
            // Gateways give up before they ask for a version, because they cannot confirm its key.
            ask_clients(life)?;
        }
        _ => ask_once(life)?,
    }
    time::pass_erasure(life)
}

/// Gives new versions to the keys that `key rotate --due` only lists, in the ways that it advises.
fn rotate_left_out(life: &mut Life) -> Result<(), Fault> {
    let listed = life.may("ann", "key rotate --due --dry-run")?.printed().value;
    for key in list(&listed["of_machines"]) {
        life.may(&life.founder(), &format!("key rotate {}", text(&key["key"])))?;
    }
    if !life.model.has_clients {
        return Ok(());
    }
    // A running gateway needs a minute to change to the new root.
    life.restart_gateway()?;
    life.say("a client of Vault's API rotates its transit key, and writes its secrets again");
    life.soon(|| Ok(life.vault()?.rotate()?))?;
    for (name, _) in life.model.data.iter().filter(|(_, data)| matches!(data, Data::Secret)) {
        life.soon(|| Ok(life.vault()?.write(name, name)?))?;
    }
    for (name, data) in &life.model.data {
        if let Data::VolumeKey(key) = data {
            // This is the request of `keymesh-csi move-keys`.
            life.soon(|| {
                super::logins::ask_as_pod(life, (name, key), ("PATCH", ""), Some(serde_json::json!({})), 200)
            })?;
        }
    }
    // Tang's bindings belong to their root, so the admins give them up.
    for key in list(&listed["of_tang"]) {
        let [keyring, client, _] = CLIENTS[1];
        life.must("ann", &format!("client revoke {keyring} {client}"))?;
        life.must("ann", &format!("key rotate {}", text(&key["key"])))?;
        life.model.has_tang = false;
        life.model.data.retain(|_, data| !matches!(data, Data::Tang(_)));
    }
    Ok(())
}

/// Forgets the data under this root whose machine or key is refused, because no request counts for it.
fn forget_refused(model: &mut Model, root: &str) {
    let before = model.clone();
    model.data.retain(
        |_, data| !matches!(data, Data::Machine(one) if one.version.root.as_deref() == Some(root) && !before.permits(one)),
    );
    model.members.retain(|_, member| !member.is_revoked || member.root != root);
}

/// Lets each machine and client ask for its data once. The requests may fail.
fn ask_once(life: &Life) -> Result<(), Fault> {
    for (name, data) in &life.model.data {
        let _ = checks::open(life, name, data);
    }
    for number in fleets::numbers(&life.model, |_| true) {
        fleets::start(life, number)?.agent.with(["--wait=5s"]).run(words(fleets::TEST))?;
    }
    Ok(())
}

fn ask_clients(life: &Life) -> Result<(), Fault> {
    let mut of_clients = life.model.data.iter().filter(|(_, data)| !matches!(data, Data::Machine(_)));
    of_clients.try_for_each(|(name, data)| life.soon(|| checks::open(life, name, data)).map(drop))
}

/// Ends a version by name although a machine has asked for it, and gives up the data that depends on it.
fn end_wanted_version(life: &mut Life) -> Result<(), Fault> {
    let status = life.look("root replace --status")?;
    let keyrings = status.list("/replaced_roots")?.iter().flat_map(|root| list(&root["older_versions_of"]));
    let wanted =
        keyrings.flat_map(|keyring| list(&keyring["wanted"])).map(|one| (text(&one["key"]), text(&one["version"])));
    let is_active = |path: &String| life.model.keys.get(path).is_some_and(|key| key.state == KeyState::Active);
    let Some((path, version)) = wanted.into_iter().find(|(path, _)| is_active(path)) else { return Ok(()) };
    let advice = output(&life.keymesh("ann").run(words("root replace --status"))?);
    let line = format!("key destroy {path} --key-version {}", &version[.."ver_".len() + 8]);
    Check::Advice
        .require(advice.contains("stays, because a machine may need it"), format!("no version stays: {advice}"))?;
    life.must_agree(&line)?;
    life.model.data.retain(|_, data| !matches!(data, Data::Machine(data) if data.version.id == version));
    // This request comes in time for a block, but stops nothing.
    life.soon(|| life.get(FIRST_MACHINE, &path, Some(&version)))?;
    // The other old versions may be ending, too.
    checks::nothing_is_lost(life).and_then(|()| fleets::check(life))?;
    time::pass_erasure(life)?;
    life.soon(|| {
        Check::Effect.require(life.get(FIRST_MACHINE, &path, Some(&version)).is_err(), "an ended version opens")?;
        let why = output(&life.keymesh("ann").run(["why", FIRST_MACHINE, &path])?);
        Check::Why.require(why.contains("which admins have ended"), format!("it omits the ended version: {why}"))
    })?;
    life.soon(|| {
        let report = life.keymesh("ann").run(words("--json report destroyed"))?.printed().value;
        let is_listed =
            list(&report["ended_versions"]).iter().any(|one| one["version"] == version && one["ends_after"].is_null());
        Check::Effect.require(is_listed, format!("`report destroyed` lacks {version}"))
    })
}
