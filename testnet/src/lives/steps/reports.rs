//! Reports say what really happened.

use super::{Step, machines};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list};
use crate::lives::model::{FIRST_KEY, NodeState};
use crate::testnet::TIMEOUT;

pub const STEPS: &[Step] = &[Step { name: "ask-who", weight: |model| model.weight(true, 3), run: ask_who }];

/// Returns true if `report access` has a machine in a list about a key: `access` or `heirs`.
pub(super) fn is_listed(life: &Life, kind: &str, instance: &str, key: &str) -> Result<bool, Fault> {
    let report = life.look(&format!("report access {key}"))?;
    Ok(list(&report.value[kind]).iter().any(|entry| entry["instance"] == instance))
}

/// Checks that `report access` and `why` agree with the result of a real request.
pub(super) fn compare_access(life: &Life, instance: &str, key: &str, gets: bool) -> Result<(), Fault> {
    let truth = format!("{instance} {} {key}", if gets { "gets" } else { "does not get" });
    life.soon(|| {
        let is_true = is_listed(life, "access", instance, key)? == gets;
        Check::Effect.require(is_true, format!("{truth}, but `report access` says the opposite"))?;
        let why = life.keymesh("ann").run(["why", instance, key])?;
        Check::Why.require(why.succeeded() == gets, format!("{truth}, but {}", why.failed()))
    })
}

/// Compares `keymesh who` with what a new machine got, because the requests of others are not all known.
fn ask_who(life: &mut Life) -> Result<(), Fault> {
    let machine = life.dice.name("reader");
    machines::enrol(life, &machine)?;
    life.say(format!("{machine} gets {FIRST_KEY}"));
    let got = life.soon(|| life.get(&machine, FIRST_KEY, None))?;
    // An agent may have sent several requests for that.
    let before = life.soon(|| {
        let (releases, uncertain) = counts(life, &machine)?;
        let what = format!("{machine} got {FIRST_KEY}, but `who` shows no release");
        Check::Effect.require(releases + uncertain > 0, what).map(|()| releases + uncertain)
    })?;

    // A single custodian sends its part, but every root needs at least two.
    let root = life.model.roots.iter().find(|root| got.root.as_ref() == Some(&root.public_hash));
    let mut members = life.dice.shuffle(life.model.nodes_in(NodeState::Member));
    members.sort_by_key(|node| root.is_none_or(|root| !root.custodians.contains(node)));
    let left = members.remove(0);
    let others: Vec<String> = life.model.running_nodes().into_iter().filter(|node| *node != left).collect();
    life.say(format!("{machine} asks again while only {left} runs"));
    let others = life.indexes(&others);
    life.net.stop(&others, TIMEOUT);
    let gets = life.get(&machine, FIRST_KEY, None).is_ok();
    life.net.start(&others)?;
    Check::Refusal.require(!gets, format!("{left} alone released {FIRST_KEY}"))?;
    life.soon(|| {
        let (releases, _) = counts(life, &machine)?;
        let what = format!("{machine} got nothing, but its releases in `who` rose from {before} to {releases}");
        Check::Effect.require(releases <= before, what)
    })
}

/// Returns the numbers of a machine's releases, and of its requests that may have been releases.
fn counts(life: &Life, machine: &str) -> Result<(u64, u64), Fault> {
    let report = life.look(&format!("who join:{machine}"))?;
    let entries = report.list("/instances")?;
    let sum = |field: &str| entries.iter().filter_map(|entry| entry[field].as_u64()).sum::<u64>();
    Ok((sum("releases"), sum("uncertain")))
}
