//! An auditor's `keymesh watch` tells what has happened since it last ran.

use serde_json::Value;

use super::{Step, people};
use crate::lives::commands::output;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};

/// One auditor watches during the whole life, so its state meets replaced nodes and restores.
const WATCHER: &str = "watcher";
const LINE: [&str; 2] = ["watch", "--once"];

pub const STEPS: &[Step] = &[Step { name: "watch", weight: |model| model.weight(true, 3), run: watch }];

fn watch(life: &mut Life) -> Result<(), Fault> {
    if life.look("role list")?.list("/roles")?.iter().all(|role| role["name"] != WATCHER) {
        life.remove(&format!("people/{WATCHER}.key"));
        let id = life.net.new_person(WATCHER)?;
        life.must_agree(&format!("role grant {WATCHER}={id} auditor"))?;
    }
    people::invite(life, WATCHER)?;
    life.must(WATCHER, "context set --default-tenant acme")?;
    life.soon(|| look(life))?;

    let name = life.dice.name("guest");
    let id = life.net.new_person(&name)?;
    let proposal = people::propose(life, &format!("role grant {name}={id} auditor"))?;
    let is_told = |event: &str, kind: &str, told: &Value| {
        let has = |field: &str, value: &str| list(&told["change"][field]).iter().any(|one| text(one).contains(value));
        told["event"] == event && has("subjects", &id) && has("kinds", kind)
    };
    expect(life, "the proposal", |told| is_told("proposal", "", told))?;
    // Both happen while no one watches.
    life.must("bob", &format!("endorse {proposal}"))?;
    life.must(&life.founder(), &format!("role revoke {name} auditor"))?;
    expect(life, "the revocation", |told| is_told("revocation", "revoke-grant", told))?;
    let again = life.soon(|| look(life))?.into_iter().find(|told| is_told("revocation", "revoke-grant", told));
    Check::Effect.require(again.is_none(), format!("`keymesh watch` repeats {again:?}"))
}

/// Runs the command once, and returns its events.
fn look(life: &Life) -> Result<Vec<Value>, Fault> {
    let answer = life.keymesh(WATCHER).run(LINE)?;
    // With status 1, it has told what it could read.
    Check::Manual
        .require(matches!(answer.status, Some(0 | 1)), format!("`keymesh watch` fails: {}", output(&answer)))?;
    let lines = String::from_utf8_lossy(&answer.stdout).into_owned();
    let event = |line| serde_json::from_str(line).map_err(|_| Check::Manual.fault(format!("no JSON: {line}")));
    lines.lines().map(event).collect()
}

fn expect(life: &mut Life, what: &str, is_it: impl Fn(&Value) -> bool) -> Result<(), Fault> {
    life.say(format!("{WATCHER}$ keymesh {}", LINE.join(" ")));
    life.soon(|| Check::Effect.require(look(life)?.iter().any(&is_it), format!("`keymesh watch` does not tell {what}")))
}
