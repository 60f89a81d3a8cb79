//! Roots get recovery holders, and are refreshed, replaced and retired.

use super::{Step, backups, keys, machines, nodes, production};
use crate::lives::commands::output;
use crate::lives::fault::Fault;
use crate::lives::gateway::CLIENTS;
use crate::lives::life::Life;
use crate::lives::model::{Data, KeyState, Model, Root};

pub(crate) const ADD_COMMITTEE: &str = "add-committee";

pub const STEPS: &[Step] = &[
    Step {
        name: ADD_COMMITTEE,
        weight: |model| model.weight(model.is_production && nodes::has_room(model, 1) && model.unfinished() == 0, 1),
        run: |life| {
            let old = life.model.root().clone();
            let second = [&old.custodians[1..3], &nodes::add(life, 1)?[..]].concat();
            let [first, second] = [&old.custodians, &second].map(|members| nodes::committee(members));
            life.must_agree(&format!("root replace {} {first} {second}{}", old.id, holders_after(&old)))?;
            life.model.has_two_committees = true;
            life.await_roots("new keys still belong to the old root", |model| model.root().id != old.id)?;
            life.await_roots("the root has no recovery holders", |model| model.root().holders.is_some())
        },
    },
    Step { name: "name-holders", weight: |model| model.weight(model.root().holders.is_none(), 16), run: name_holders },
    Step {
        name: "drill",
        weight: |model| model.weight(model.root().holders.is_some() && !model.has_lost_node(), 2),
        run: drill,
    },
    Step {
        name: "refresh-root",
        weight: |model| model.weight(!model.has_lost_node(), 2),
        run: |life| {
            let line = format!("root refresh --root {} --wait", life.model.root().id);
            life.must(&life.founder(), &line).map(drop)
        },
    },
    Step {
        name: "replace-root",
        weight: |model| model.weight(!model.has_lost_node() && model.roots.len() < 3, 6 / model.roots.len()),
        run: replace,
    },
    Step {
        name: "retire-root",
        weight: |model| model.weight(replaced(model).any(|root| !root.is_retired), 6),
        run: |life| {
            let root = replaced(&life.model).find(|root| !root.is_retired).map(|root| root.id.clone());
            let root = life.dice.pick(root);
            keys::rotate_due(life)?;
            if life.may_agree(&format!("root replace {root} --retire"))?.is_some() {
                let is_retired = |model: &Model| model.roots.iter().all(|found| found.id != root || found.is_retired);
                life.await_roots("the root is not retired", is_retired)?;
            }
            Ok(())
        },
    },
    Step {
        name: "end-old-versions",
        weight: |model| model.weight(replaced(model).next().is_some(), 3),
        run: end_old_versions,
    },
];

pub fn drill(life: &mut Life) -> Result<(), Fault> {
    let (person, request) = (life.founder(), life.dice.name("drill"));
    let set = life.dice.pick(&life.model.root().holders);
    life.must(&person, &format!("root drill --set {set} --request {request}.request"))?;
    let answers = backups::answer(life, &request)?;
    life.must(&person, &format!("root drill {answers} --request {request}.request")).map(drop)
}

pub(crate) fn name_holders(life: &mut Life) -> Result<(), Fault> {
    let cards = backups::HOLDERS.map(|holder| format!("{holder}.holder")).join(" ");
    life.must_agree(&format!("root holders {cards} --threshold 2 --root {}", life.model.root().id))?;
    life.await_roots("the root has no recovery holders", |model| model.root().holders.is_some())
}

/// Replaces the root with one on the same custodians, or on new nodes as when a tenant leaves a cloud.
pub fn replace(life: &mut Life) -> Result<(), Fault> {
    production::ensure_holders(life)?;
    let old = life.model.root().clone();
    let moves = life.dice.one_in(3, "move") && nodes::has_room(&life.model, 3);
    let custodians = if moves { nodes::add(life, 3)? } else { old.custodians.clone() };
    let line = format!("root replace {} {}{}", old.id, nodes::committee(&custodians), holders_after(&old));
    if life.model.roots.len() == 1 {
        life.must_agree(&line)?;
    } else if life.may_agree(&line)?.is_none() {
        return Ok(());
    }
    life.await_roots("new keys still belong to the old root", |model| model.root().id != old.id)
}

/// Returns the options for the holders of the root that replaces this one.
fn holders_after(old: &Root) -> String {
    match old.holders {
        Some(_) => " --same-holders".to_owned(),
        None => {
            format!(" --holders {} --threshold 2", backups::HOLDERS.map(|holder| format!("{holder}.holder")).join(" "))
        }
    }
}

/// Follows the advice to end the old versions "when all volumes use the new versions".
fn end_old_versions(life: &mut Life) -> Result<(), Fault> {
    let old = life.dice.pick(replaced(&life.model).next().map(|root| &root.id));
    let hash = life.model.roots.iter().find(|root| root.id == old).map(|root| root.public_hash.clone());
    keys::rotate_due(life)?;
    for path in life.model.keys_in(KeyState::Active) {
        if life.newest(&path)?.root == hash {
            life.say(format!("{path} has no new version, so the old root stays"));
            return Ok(());
        }
    }
    life.model.volumes().iter().try_for_each(|file| machines::rotate_volume(life, file))?;
    let names_client =
        |said: &str| CLIENTS.iter().any(|[keyring, name, _]| said.contains(keyring) || said.contains(name));
    let advice = output(&life.keymesh(&life.founder()).run(["root", "replace", "--status"])?);
    if names_client(&advice) {
        life.say("`keymesh root replace --status` names a client, so the old root stays");
        return Ok(());
    }
    let line = format!("root replace {old} --retire --end-old-versions");
    let Some(ended) = life.may_agree(&line)? else { return Ok(()) };
    // The admins know their machines' data and their refused keys, but not what clients have stored.
    life.model.keys.retain(|_, key| key.state == KeyState::Active);
    life.model.data.retain(|_, data| !matches!(data, Data::Machine(data) if data.version.root == hash));
    life.model.members.retain(|_, member| Some(&member.root) != hash.as_ref());
    life.model.forget_orphans();
    if names_client(&ended.value.to_string()) {
        life.model.give_up_clients();
        life.restart_gateway()?;
    }
    Ok(())
}

fn replaced(model: &Model) -> impl Iterator<Item = &Root> {
    model.roots.iter().filter(|root| root.is_replaced)
}
