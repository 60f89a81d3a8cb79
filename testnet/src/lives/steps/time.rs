//! Time passes: all processes stop, and start again with a later clock.

use std::time::Duration;

use super::{Step, fleets};
use crate::clock;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::testnet::TIMEOUT;

pub const STEPS: &[Step] = &[
    Step { name: "days-pass", weight: |model| 2 + model.unfinished(), run: |life| pass(life, 2) },
    Step {
        name: "months-pass",
        weight: |model| 2 + model.unfinished(),
        run: |life| pass(life, 31 + life.dice.below(170, "days")).and_then(|()| fleets::predict_access(life)),
    },
];

pub fn days(count: u64) -> Duration {
    Duration::from_secs(count * 24 * 3600)
}

/// Lets time pass until the erasures that admins have ordered are announced, and then until they are due.
pub(super) fn pass_erasure(life: &mut Life) -> Result<(), Fault> {
    pass(life, 2)?;
    life.soon(|| {
        let is_late = life.look("status")?.value.to_string().contains("delayed-erasure");
        Check::Effect.require(!is_late, "no block announces an erasure")
    })?;
    pass(life, 1)
}

pub fn pass(life: &mut Life, count: u64) -> Result<(), Fault> {
    life.say(format!("{count} days pass"));
    let nodes = life.indexes(&life.model.running_nodes());
    life.net.stop(&nodes, TIMEOUT);
    life.model.pass(count);
    life.net.use_variables(clock::ahead(days(life.model.day))?);
    life.net.start(&nodes)?;
    // Before a recovery, the gateway's configuration has only destroyed nodes.
    if life.model.awaits_recovery { Ok(()) } else { life.restart_gateway() }
}
