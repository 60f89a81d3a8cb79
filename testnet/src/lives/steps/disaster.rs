//! All nodes are lost, and the people restore the mesh from its continuous backups, as the manual describes.

use std::thread;
use std::time::Duration;

use super::production::DESTINATIONS;
use super::{Step, backups, nodes};
use crate::lives::commands::words;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{Data, KeyState, NodeState};
use crate::topology::Place;

pub const LAST_STEP: &str = "end-with-disaster";
/// The time within which running nodes write a change to their destinations.
pub const WRITING_TIME: Duration = Duration::from_secs(3);
const MERGED: &str = "all.backup";
/// The number of rounds within which `keymesh restore` has to end, if all admins run it in each.
const ROUNDS: usize = 6;

pub const STEPS: &[Step] = &[Step { name: LAST_STEP, weight: |model| model.weight(model.is_production, 1), run: end }];

/// Merges the destinations without the nodes, and checks that they lack no statement or ciphertext that a key needs.
pub fn merge(life: &Life) -> Result<(), Fault> {
    life.remove(MERGED);
    let line =
        format!("--json backup merge {} --offline --holder safe.holder-key --out {MERGED}", DESTINATIONS.join(" "));
    let report = life.keymesh("ann").run(words(&line))?.printed().value;
    let tenant = list(&report["documents"]).iter().find(|document| document["name"] == "tenant acme");
    let keys = life.model.keys_in(KeyState::Active).len() + life.model.members.len();
    let is_whole =
        tenant.is_some_and(|one| one["missing_ciphertexts"] == 0 && one["keys"].as_u64() >= Some(keys as u64));
    Check::Lost
        .require(is_whole && list(&report["failures"]).is_empty(), format!("a disaster would lose keys: {report}"))
}

/// Restores the mesh. Only volumes have to open afterwards, because nothing else waits for a backup or for recovery holders.
fn end(life: &mut Life) -> Result<(), Fault> {
    let old = life.indexes(&life.model.root().custodians[..3]);
    life.gateway = None;
    life.model.data.retain(|_, data| matches!(data, Data::Machine(data) if data.is_volume));
    if life.dice.one_in(2, "abandon") {
        let line = replace_nodes(life, &old)?;
        life.say(format!("ann$ keymesh {line}"));
        life.keymesh("ann").run(words(&line))?;
        thread::sleep(WRITING_TIME);
    }
    let line = replace_nodes(life, &old)?;
    restore(life, &line)?;
    let waiting = life.must("bob", "pending")?.value.to_string();
    let is_left = ["\"admit-node\"", "\"place-node\"", "\"restore\""].iter().any(|kind| waiting.contains(kind));
    Check::Advice.require(!is_left, format!("proposals of an abandoned restore wait for endorsements: {waiting}"))?;
    life.model.has_ended = true;
    nodes::configure_machines(life)
}

/// Destroys all nodes, and sets up new ones at the addresses of the `old` ones. Returns the command that restores the mesh there.
fn replace_nodes(life: &mut Life, old: &[usize]) -> Result<String, Fault> {
    life.say("all nodes are lost, and three new ones get the merged backups");
    life.net.kill(&life.indexes(&life.model.running_nodes()));
    life.model.nodes.clear();
    merge(life)?;
    let (file, holder, mut line) =
        (life.net.dir.join(MERGED), life.net.dir.join("safe.holder-key"), "restore".to_owned());
    for (number, index) in (1..).zip(old) {
        let place = Place::named(&format!("r{number}"), life.net.nodes[*index].place.zone);
        life.net.restore_instead_of(*index, place, &file, &holder)?;
        life.model.nodes.insert(place.name.to_owned(), NodeState::Member);
        line += &format!(" {}/invite.json", place.name);
    }
    Ok(line)
}

/// Lets the admins repeat the command, and the holders answer, until only roots without holders are left.
fn restore(life: &mut Life, line: &str) -> Result<(), Fault> {
    let (admins, mut last) = (life.model.admins(), String::new());
    for person in admins.iter().cycle().take(ROUNDS * admins.len()) {
        life.say(format!("{person}$ keymesh {line}"));
        let answer = life.keymesh(person).with(["--json"]).run(words(line))?;
        let report = answer.printed().value;
        let (roots, has_denials) = (list(&report["roots"]), report["resubmitted"].is_object());
        if has_denials && list(&report["awaited"]).is_empty() && roots.iter().all(|root| root["stage"] == "no-holders")
        {
            return Ok(());
        }
        for request in roots.iter().filter(|root| root["stage"] == "holders").map(|root| text(&root["request"])) {
            backups::answer(life, request.trim_end_matches(".request"))?;
        }
        last = format!("{report} {}", answer.stderr);
    }
    Err(Check::Manual.fault(format!("`keymesh {line}` does not end although everyone has run it: {last}")))
}
