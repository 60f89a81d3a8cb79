//! The checks after each step. Each step checks for itself that its commands did what they say.

use super::fault::{Check, Fault};
use super::life::{Life, list, text};
use super::model::{Data, FIRST_KEY, FIRST_MACHINE, KeyState, NodeState};
use super::steps::{answers, disaster, disks, fleets, logins, second_tenant};
use crate::tool::Json;

/// Days after which `status` has to ask for a new backup.
const BACKUP_DAYS: u64 = 7;

pub fn all(life: &mut Life) -> Result<(), Fault> {
    nothing_crashed(life)?;
    second_tenant::check(life)?;
    if life.model.has_ended {
        return nothing_is_lost(life).and_then(|()| fleets::check(life));
    }
    life.read_roots()?;
    if life.model.is_production {
        life.soon(|| disaster::merge(life))?;
    }
    if !life.model.awaits_recovery {
        nothing_is_lost(life)?;
        fleets::check(life)?;
        disks::check(life)?;
    }
    // After the mesh has served others, so that an outage cannot pass for a refusal.
    refusals_have_effect(life)?;
    answers::why_is_true(life)?;
    life.soon(|| status_is_true(life, &life.look("status")?))
}

fn nothing_crashed(life: &mut Life) -> Result<(), Fault> {
    let mut results = Vec::new();
    let nodes = life.indexes(&life.model.running_nodes());
    life.net.with_processes(&nodes, |process| results.push(process.expect_running()));
    results.extend(life.gateway.as_mut().map(|gateway| gateway.expect_running()));
    Ok(results.into_iter().collect::<Result<(), _>>()?)
}

/// I11: everything in use opens, with the same bytes.
pub(crate) fn nothing_is_lost(life: &Life) -> Result<(), Fault> {
    for (name, data) in &life.model.data {
        let lost = |fault: Fault| Check::Lost.fault(format!("{name} does not open: {}", fault.what));
        let is_same = life.soon(|| open(life, name, data)).map_err(lost)?;
        Check::Lost.require(is_same, format!("{name} opens with other bytes than before"))?;
    }
    Ok(())
}

/// Opens data unless it is refused on purpose. Returns false if its bytes have changed.
pub(crate) fn open(life: &Life, name: &str, data: &Data) -> Result<bool, Fault> {
    match data {
        Data::Machine(data) if !life.model.permits(data) => Ok(true),
        Data::Machine(data) if data.is_volume => {
            let line = ["volume", "unlock", "--test", "--json", "--file", name];
            Ok(life.agent(&data.machine).json(line)?.truth("/ok")?)
        }
        Data::Machine(data) => Ok(life.get(&data.machine, &data.key, Some(&data.version.id))?.hex == data.version.hex),
        Data::Ciphertext(ciphertext) => Ok(life.vault()?.decrypt(ciphertext)? == name),
        Data::Secret => Ok(life.vault()?.read(name)?.1 == name),
        Data::VolumeKey(key) => Ok(logins::ask_as_pod(life, (name, key), ("GET", ""), None, 200)?["key"] == name),
        Data::Tang(binding) => Ok(binding.send(life.running_gateway().tang).map(|()| true)?),
    }
}

/// Revoked machines and people get nothing, and no machine gets a destroyed key.
fn refusals_have_effect(life: &Life) -> Result<(), Fault> {
    for person in &life.model.former_admins {
        let reads = life.keymesh(person).run(["key", "list"])?.succeeded();
        Check::Refusal.require(!reads, format!("{person} was revoked, but lists the keys"))?;
    }
    // Without custodians, each request would only wait.
    if life.model.awaits_recovery {
        return Ok(());
    }
    for machine in life.model.revoked_machines() {
        let gets = life.get(&machine, FIRST_KEY, None).is_ok();
        Check::Refusal.require(!gets, format!("{machine} was revoked, but gets {FIRST_KEY}"))?;
    }
    for (path, _) in life.model.keys.iter().filter(|(_, key)| key.state != KeyState::Active) {
        let gets = life.get(FIRST_MACHINE, path, None).is_ok();
        Check::Refusal.require(!gets, format!("{path} was destroyed, but machines get it"))?;
    }
    Ok(())
}

fn status_is_true(life: &Life, status: &Json) -> Result<(), Fault> {
    let model = &life.model;
    let conditions = status.list("/conditions")?;
    let codes: Vec<String> = conditions.iter().map(|condition| text(&condition["code"])).collect();
    let has = |code: &str| codes.iter().any(|found| found == code);
    let require = |is_true, what: &str| Check::Status.require(is_true, format!("{what}; its conditions are {codes:?}"));

    let answer = status.text("/machines_get_keys/acme")?;
    let truth = if model.awaits_recovery { "no root is recovered" } else { "all data opens" };
    require((answer == "yes") != model.awaits_recovery, &format!("{truth}, but `machines_get_keys` is `{answer}`"))?;
    for (name, state) in model.nodes.iter().filter(|(_, state)| **state != NodeState::Removed) {
        let answers =
            list(&status.value["nodes"]).iter().any(|node| node["name"] == *name && node["reachable"] == true);
        require(
            answers == (*state == NodeState::Member),
            &format!("{name} is {state:?}, but `reachable` is {answers}"),
        )?;
    }
    let has_holders = model.root().holders.is_some();
    require(has_holders || has("unrecoverable-root"), "it does not warn of a root without recovery holders")?;
    let has_backup = model.verified_on.is_some_and(|day| model.day <= day + BACKUP_DAYS);
    require(has_backup || has("old-backup"), "it does not warn that no backup was verified within a week")
}
