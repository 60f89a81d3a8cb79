//! Roots get recovery holders, and are refreshed, replaced and retired.

use super::{Step, backups, keys, nodes, production};
use crate::lives::fault::Fault;
use crate::lives::life::Life;
use crate::lives::model::{Model, Root};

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

pub(super) fn replaced(model: &Model) -> impl Iterator<Item = &Root> {
    model.roots.iter().filter(|root| root.is_replaced)
}
