//! The guide's production set-up, and what happens to the destinations of its continuous backups.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Step, disaster, fleets, keys, machines, roots, time};
use crate::clock;
use crate::error::TestnetError;
use crate::lives::commands::output;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::lives::model::{FIRST_MACHINE, Model};

pub(crate) const SET_UP: &str = "set-up-production";
/// The directories to which all nodes back up.
pub(crate) const DESTINATIONS: [&str; 2] = ["east", "west"];

pub const STEPS: &[Step] = &[
    Step { name: SET_UP, weight: |model| model.weight(!model.is_production && !model.has_clients, 1), run: set_up },
    Step { name: "repeat-setup", weight: |model| model.weight(true, 1), run: repeat_setup },
    Step {
        name: "prune-backups",
        weight: |model| model.weight(model.is_production, 5 + model.unfinished()),
        run: |life| {
            let lines = DESTINATIONS.map(|destination| format!("backup prune {destination} --holder safe.holder-key"));
            lines.iter().try_for_each(|line| life.must("ann", line).map(drop))
        },
    },
    Step {
        name: "probe-destinations",
        weight: |model| model.weight(model.is_production, 1),
        run: |life| {
            DESTINATIONS.iter().try_for_each(|name| life.must("ann", &format!("backup probe {name}")).map(drop))
        },
    },
    Step {
        name: "add-recipient",
        weight: |model| model.weight(model.is_production, 2),
        run: |life| {
            let name = life.dice.name("recipient");
            life.must("ann", &format!("holder new {name} --out {name}.holder-key"))?;
            back_up_to(life, &["safe", &name])?;
            ensure_holders(life)?;
            let committee = if life.model.has_two_committees { " --committee 1" } else { "" };
            life.must_agree(&format!("backup require {name}.holder{committee}")).map(drop)
        },
    },
    Step {
        name: "unmount-destination",
        weight: |model| model.weight(can_add_volume(model), 4),
        run: |life| {
            let name = life.dice.pick(DESTINATIONS);
            life.say(format!("{name} is absent for a while"));
            let (path, away) = (life.net.dir.join(name), life.net.dir.join("unmounted"));
            fs::rename(&path, &away).map_err(TestnetError::io("move", &path))?;
            add_volume(life, "pay/disks")?;
            // A write that was in progress may have created the directory again.
            let _ = fs::remove_dir_all(&path);
            Ok(fs::rename(&away, &path).map_err(TestnetError::io("move", &away))?)
        },
    },
    Step {
        name: "outage-of-backups",
        weight: |model| model.weight(can_add_volume(model) && model.has_clients && !model.has_lost_node(), 4),
        run: outage,
    },
    Step { name: "roll-back-destinations", weight: |model| model.weight(can_add_volume(model), 5), run: roll_back },
    Step {
        name: "wrong-clock",
        weight: |model| model.weight(can_add_volume(model) && model.unfinished() == 0, 3),
        run: wrong_clock,
    },
];

/// Names recovery holders if new key slots would wait for them.
pub(crate) fn ensure_holders(life: &mut Life) -> Result<(), Fault> {
    if life.model.is_production && life.model.root().holders.is_none() { roots::name_holders(life) } else { Ok(()) }
}

pub(crate) fn start_backups(life: &mut Life) -> Result<(), Fault> {
    for path in DESTINATIONS.map(|name| life.net.dir.join(name)) {
        fs::create_dir(&path).map_err(TestnetError::io("make", &path))?;
    }
    back_up_to(life, &["safe"])
}

/// Ann repeats `keymesh setup` long after the founding, with a plan whose nodes the mesh does not have. It must propose nothing.
fn repeat_setup(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("setup");
    let (folder, genesis) = (life.net.dir.join(&name), life.net.dir.join("mesh.genesis"));
    fs::create_dir(&folder)
        .and_then(|()| fs::copy(&genesis, folder.join("mesh.genesis")))
        .map_err(TestnetError::io("copy", &genesis))?;
    life.write(&format!("{name}/answers.toml"), r#"own = ["bank/hall-1", "bank/hall-2", "bank/hall-3"]"#)?;
    let proposals = |life: &Life| -> Result<BTreeSet<String>, Fault> {
        let pending = life.look("pending")?.value.to_string();
        Ok(pending.split('"').filter(|word| word.starts_with("stm_")).map(str::to_owned).collect())
    };
    let (before, context) = (proposals(life)?, life.net.dir.join("people/ann.toml").display().to_string());
    life.say("ann: keymesh setup .");
    let answer = life.plain_keymesh().working_in(&folder).run(["--context", &context, "--json", "setup", "."])?;
    Check::Effect.require(matches!(answer.status, Some(0 | 7)), format!("`setup` says: {}", output(&answer)))?;
    Check::Effect.require(proposals(life)?.is_subset(&before), format!("`setup` has proposed: {}", output(&answer)))
}

/// Adds a leased key, a fleet with the rule, a CI with a file, and a gateway. A disposable tenant first gets its backups.
fn set_up(life: &mut Life) -> Result<(), Fault> {
    life.model.is_production = true;
    if std::mem::take(&mut life.model.is_disposable) {
        start_backups(life)?;
        life.must_agree("backup require safe.holder")?;
    }
    add_volume(life, "pay/fast")?;
    for name in ["launch-fleet-machine", "propose-file", "add-gateway"] {
        (super::named(name).expect("a step").run)(life)?;
    }
    life.must_agree(&format!("fleet add {} --inherit-after 10m", fleets::FLEET)).map(drop)
}

/// Lets present and later nodes back up for these recipients.
fn back_up_to(life: &mut Life, recipients: &[&str]) -> Result<(), Fault> {
    life.say(format!("the nodes restart, and back up for {}", recipients.join(" and ")));
    let path = |name: &str| life.net.dir.join(name).display().to_string();
    let cards: Vec<String> = recipients.iter().map(|name| path(&format!("{name}.holder"))).collect();
    let destinations = DESTINATIONS.map(path);
    let options = cards.iter().map(|card| format!("--backup-to={card}"));
    life.net.node_options = options.chain(destinations.iter().map(|path| format!("--backup={path}"))).collect();
    for node in life.model.running_nodes() {
        let (config, index) = (format!("{node}/node.toml"), [life.net.at(&node)]);
        let (text, is_other) = (life.read(&config)?, |part: &&str| !part.starts_with("backup]"));
        let others = text.split("\n[").filter(is_other).collect::<Vec<_>>().join("\n[");
        life.write(&config, &format!("{others}\n[backup]\nto = {cards:?}\ndestinations = {destinations:?}\n"))?;
        life.net.stop(&index, life.patience);
        life.net.start(&index)?;
    }
    Ok(())
}

/// No node can write its backup. A client's secret is refused, and admins waive the wait for a disk and a rotation.
fn outage(life: &mut Life) -> Result<(), Fault> {
    ensure_holders(life)?;
    // Ciphertexts begin with `vault:v1:`.
    let version = |life: &Life| Ok::<_, Fault>(life.vault()?.encrypt("test")?.split(':').nth(1).map(str::to_owned));
    life.soon(|| version(life))?;
    life.soon(|| Ok(life.vault()?.rotate()?))?;
    let saved = version(life)?;
    life.say("both destinations are absent for a while");
    let moves = DESTINATIONS.map(|name| (life.net.dir.join(name), life.net.dir.join(format!("{name}.away"))));
    for (path, away) in &moves {
        fs::rename(path, away).and_then(|()| fs::write(path, "")).map_err(TestnetError::io("move", path))?;
    }
    let name = life.dice.name("secret");
    Check::Effect
        .require(life.vault()?.write(&name, &name).is_err(), "a gateway confirmed a secret that is in no backup")?;
    Check::Effect.require(life.vault()?.read(&name).is_err(), "a gateway gave out a secret that is in no backup")?;
    life.must_agree("backup waive --for 1h")?;
    add_volume_as(life, "pay/disks", ["waived-key", "waived-volume"])?;
    life.soon(|| Ok(life.vault()?.rotate()?))?;
    life.must(&life.founder(), "backup waive --end")?;
    life.soon(|| {
        Check::Effect.require(version(life)? == saved, "a gateway encrypts under a version that is in no backup")
    })?;
    for (path, away) in &moves {
        fs::remove_file(path).and_then(|()| fs::rename(away, path)).map_err(TestnetError::io("move", away))?;
    }
    // This disk waits until the backups have everything from the outage.
    add_volume(life, "pay/disks")
}

/// The file server returns from a snapshot that lacks a key, while the nodes keep running. A new disk follows.
fn roll_back(life: &mut Life) -> Result<(), Fault> {
    let all =
        |life: &Life| -> BTreeSet<_> { DESTINATIONS.iter().flat_map(|name| files(&life.net.dir.join(name))).collect() };
    let snapshot = all(life);
    keys::create(life, "ann", &format!("pay/disks/{}", life.dice.name("spare")), 32)?;
    life.soon(|| disaster::merge(life))?;
    std::thread::sleep(disaster::WRITING_TIME);
    life.say("both destinations return from a snapshot without that key");
    all(life).difference(&snapshot).for_each(|file| _ = fs::remove_file(file));
    add_volume(life, "pay/disks")
}

/// A node backs up with a clock that is hours ahead, until an operator corrects it. A new disk follows.
fn wrong_clock(life: &mut Life) -> Result<(), Fault> {
    let node = life.dice.pick(&life.model.root().custodians);
    life.say(format!("the clock of {node} is three hours ahead for a while"));
    let (index, right) = ([life.net.at(&node)], life.net.variables().to_vec());
    for variables in [clock::ahead(time::days(life.model.day) + time::days(1) / 8)?, right] {
        life.net.stop(&index, life.patience);
        life.net.use_variables(variables);
        life.net.start(&index)?;
        std::thread::sleep(disaster::WRITING_TIME);
    }
    add_volume(life, "pay/disks")
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn can_add_volume(model: &Model) -> bool {
    model.is_production && model.has_room()
}

/// Formats a volume with a new key.
fn add_volume(life: &mut Life, keyring: &str) -> Result<(), Fault> {
    add_volume_as(life, keyring, ["key", "volume"])
}

/// Like [`add_volume`], with these kinds of names.
fn add_volume_as(life: &mut Life, keyring: &str, [key, volume]: [&str; 2]) -> Result<(), Fault> {
    let key = format!("{keyring}/{}", life.dice.name(key));
    keys::create(life, "ann", &key, 32)?;
    machines::format_volume(life, &life.dice.name(volume), FIRST_MACHINE, &key)
}
