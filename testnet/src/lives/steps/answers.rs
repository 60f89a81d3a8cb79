//! `why` and `status` are compared with what happens when a machine asks for a key.

use super::Step;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list, text};
use crate::lives::model::{FIRST_KEY, FIRST_MACHINE, KeyState, NodeState};

pub const STEPS: &[Step] = &[Step { name: "outage", weight: |model| model.weight(true, 2), run: outage }];

/// Checks the answer of `why` about any machine and active key.
pub(crate) fn why_is_true(life: &Life) -> Result<(), Fault> {
    let machine = life.dice.pick([life.model.permitted_machines(), life.model.revoked_machines()].concat());
    let key = life.dice.pick(life.model.keys_in(KeyState::Active));
    life.soon(|| compare(life, &machine, &key).map(drop))
}

/// Returns true if the machine gets the key.
pub(super) fn compare(life: &Life, machine: &str, key: &str) -> Result<bool, Fault> {
    let why = life.keymesh("ann").run(["why", &format!("join:{machine}"), &life.model.keys[key].id])?;
    // Without custodians, the request would only wait.
    if life.model.awaits_recovery && !why.succeeded() {
        return Ok(false);
    }
    let gets = life.get(machine, key, None).is_ok();
    let (verb, status) = if gets { ("gets", 0) } else { ("does not get", 1) };
    Check::Why.require(why.status == Some(status), format!("{machine} {verb} {key}, but {}", why.failed()))?;
    Ok(gets)
}

/// Stops all members but one for a while.
fn outage(life: &mut Life) -> Result<(), Fault> {
    let members = life.dice.shuffle(life.model.nodes_in(NodeState::Member));
    life.say(format!("all nodes but {} lose power, and start again", members[0]));
    let stopped = life.indexes(&members[1..]);
    life.net.kill(&stopped);
    life.soon(|| {
        let status = life.keymesh("ann").run(["status", "--check"])?;
        Check::Status.require(status.status == Some(1), format!("only one node runs, but {}", status.failed()))?;
        // Nodes that only lost power must not be declared lost, so the first step is to start some of them.
        let conditions = status.printed().value["conditions"].take();
        let short = list(&conditions).iter().find(|condition| condition["code"] == "too-few-custodians");
        let remedy = short.map(|condition| text(&condition["remedy"])).unwrap_or_default();
        let is_unread = list(&conditions).iter().any(|condition| condition["code"] == "unchecked");
        let starts_them = remedy.starts_with("start ") || short.is_none() && is_unread || life.model.unfinished() > 0;
        Check::Advice.require(starts_them, format!("after a power failure, `status` advises: {remedy}"))
    })?;
    let gets = life.soon(|| compare(life, FIRST_MACHINE, FIRST_KEY))?;
    Check::Status.require(!gets, format!("`status --check` fails, but machines get {FIRST_KEY}"))?;
    // The remaining node may be one that the machine's configuration lacks.
    life.soon(|| {
        let [status, doctor] = ["status", "doctor"].map(|command| life.agent(FIRST_MACHINE).run([command]));
        let (status, doctor) = (status?, doctor?);
        Check::Status
            .require(status.succeeded() == doctor.succeeded(), format!("{}, but {}", status.failed(), doctor.failed()))
    })?;
    Ok(life.net.start(&stopped).map(drop)?)
}
