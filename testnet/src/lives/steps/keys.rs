//! Keys are created, rotated and destroyed.

use super::Step;
use crate::lives::commands::waits;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list};
use crate::lives::model::{FIRST_KEY, FIRST_MACHINE, Key, KeyState, Model};

pub const STEPS: &[Step] = &[
    Step {
        name: "create-key",
        weight: |model| model.weight(model.keys_in(KeyState::Active).len() < 6, 6),
        run: |life| {
            let path = format!("{}/{}", life.dice.pick(["pay/disks", "pay/fast"]), life.dice.name("key"));
            let bytes = if life.dice.one_in(4, "long") { 64 } else { 32 };
            create(life, &life.dice.pick(life.model.admins()), &path, bytes)
        },
    },
    Step {
        name: "rotate-key",
        weight: |model| model.weight(true, 4),
        run: |life| {
            let path = life.dice.pick(life.model.keys_in(KeyState::Active));
            let before = life.newest(&path)?;
            life.must(&life.dice.pick(life.model.admins()), &format!("key rotate {path}"))?;
            let unchanged = format!("machines still get the old version of {path}");
            life.soon(|| Check::Effect.require(life.get(FIRST_MACHINE, &path, None)?.hex != before.hex, &unchanged))?;
            life.newest(&path).map(drop)
        },
    },
    Step { name: "rotate-due-keys", weight: |model| model.weight(true, 2 + 3 * model.unfinished()), run: rotate_due },
    Step {
        name: "destroy-key",
        weight: |model| model.weight(!destructible(model).is_empty(), 5),
        run: |life| {
            let path = life.dice.pick(destructible(&life.model));
            life.must_agree(&format!("key destroy {path}"))?;
            note_destruction(life, &path)
        },
    },
    Step {
        name: "propose-destruction",
        weight: |model| model.weight(!destructible(model).is_empty(), 1),
        run: |life| {
            let path = life.dice.pick(destructible(&life.model));
            let proposed = life.must(&life.founder(), &format!("key destroy {path}"))?;
            life.model.keys.entry(path.clone()).and_modify(|key| key.is_in_doubt = true);
            // Another admin may have proposed the same before.
            if waits(&proposed.value) { Ok(()) } else { note_destruction(life, &path) }
        },
    },
    Step {
        name: "cancel-destruction",
        weight: |model| model.weight(!model.keys_in(KeyState::Doomed).is_empty(), 14),
        run: |life| {
            let path = life.dice.pick(life.model.keys_in(KeyState::Doomed));
            life.must_agree(&format!("key destroy {path} --cancel"))?;
            set_state(life, &path, KeyState::Active);
            Ok(())
        },
    },
    Step {
        name: "lift-refusal-of-key",
        weight: |model| model.weight(!model.keys_in(KeyState::Withheld).is_empty(), 8),
        run: |life| {
            let path = life.dice.pick(life.model.keys_in(KeyState::Withheld));
            life.must_agree(&format!("lift {path}"))?;
            set_state(life, &path, KeyState::Active);
            life.model.keys.entry(path.clone()).and_modify(|key| key.is_in_doubt = true);
            life.newest(&path).map(drop)
        },
    },
    Step {
        name: "undo-compromise",
        weight: |model| model.weight(model.keys_in(KeyState::Active).len() > 1 && !model.has_lost_node(), 2),
        run: |life| {
            let path = life.dice.pick(life.model.keys_in(KeyState::Active));
            life.must(&life.founder(), &format!("key compromised {path}"))?;
            // The first decision only turns the mark into a suspension.
            life.must_endorse(&format!("key resume {path}"))?;
            life.must_agree(&format!("lift {path}")).map(drop)
        },
    },
];

pub fn create(life: &mut Life, person: &str, path: &str, bytes: usize) -> Result<(), Fault> {
    let id = life.must(person, &format!("key create {path} --bytes {bytes}"))?.text("/key")?;
    life.model.keys.insert(path.to_owned(), Key { id, bytes, state: KeyState::Active, is_in_doubt: false });
    life.newest(path).map(drop)
}

/// Runs `key rotate --due`, which fails while keys remain due.
pub fn rotate_due(life: &mut Life) -> Result<(), Fault> {
    let (person, line) = (life.founder(), "key rotate --due");
    life.interrupt(&life.keymesh(&person), line)?;
    let printed = life.may(&person, line)?.printed();
    for path in life.model.keys_in(KeyState::Active) {
        let id = &life.model.keys[&path].id;
        if let Some(rotated) = list(&printed.value["rotated"]).iter().find(|rotated| rotated["key"] == *id) {
            let unchanged = format!("machines do not get the new version of {path}");
            let is_new = || life.get(FIRST_MACHINE, &path, None).map(|version| rotated["version"] == version.id);
            life.soon(|| Check::Effect.require(is_new()?, &unchanged))?;
        }
        life.newest(&path)?;
    }
    Ok(())
}

fn destructible(model: &Model) -> Vec<String> {
    model.keys_in(KeyState::Active).into_iter().filter(|path| path != FIRST_KEY).collect()
}

/// Waits until an endorsed destruction is final.
fn note_destruction(life: &mut Life, path: &str) -> Result<(), Fault> {
    set_state(life, path, KeyState::Doomed);
    life.soon(|| Check::Effect.require(life.get(FIRST_MACHINE, path, None).is_err(), format!("machines get {path}")))
}

fn set_state(life: &mut Life, path: &str, state: KeyState) {
    life.model.announced.remove(path);
    life.model.keys.entry(path.to_owned()).and_modify(|key| key.state = state);
}
