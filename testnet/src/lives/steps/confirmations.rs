//! People confirm a tenant's history for the clients that remember it.

use super::Step;
use super::backups::HOLDERS;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::lives::model::FOUNDERS;
use crate::tool::Tool;

pub const STEPS: &[Step] = &[Step {
    name: "confirm-history",
    weight: |model| model.weight(!model.has_lost_node(), 2),
    run: |life| {
        for person in FOUNDERS {
            let follows = life.must(person, "tenant confirm")?.truth("/follows_memory")?;
            Check::Effect.require(follows, format!("{person} doubts the true history"))?;
        }
        for_people(life)?;
        for_gateway(life)?;
        let Some(set) = life.model.root().holders.clone() else { return Ok(()) };
        let request = life.dice.name("drill");
        life.must("ann", &format!("root drill --set {set} --request {request}.request"))?;
        for_holders(life, &request)
    },
}];

fn for_people(life: &mut Life) -> Result<(), Fault> {
    let line = format!("tenant confirm --fingerprint {}", fingerprint(life, "history")?);
    FOUNDERS.iter().try_for_each(|person| life.must(person, &line).map(drop))
}

fn for_gateway(life: &mut Life) -> Result<(), Fault> {
    let Some(machine) = life.gateway.as_ref().map(|gateway| gateway.machine.clone()) else { return Ok(()) };
    life.say(format!("{machine}$ keymesh-gateway confirm"));
    let program = Tool::new(&life.net.binaries.gateway, &life.net.dir.join(format!("logs/{machine}-confirm.log")));
    let program = program.settings(life.net.variables()).working_in(&life.net.dir.join("instances").join(machine));
    life.soon(|| {
        let answer =
            program.run(["confirm", "--config", "gateway.toml", "--fingerprint", &fingerprint(life, "history")?])?;
        if answer.succeeded() { Ok(()) } else { Err(answer.failed().into()) }
    })
}

/// Lets all holders accept the admins in `REQUEST.request`.
fn for_holders(life: &mut Life, request: &str) -> Result<(), Fault> {
    let line = format!("holder confirm {request}.request --fingerprint {}", fingerprint(life, "admins")?);
    HOLDERS.iter().try_for_each(|holder| life.must("ann", &format!("{line} --admins {holder}.admins")).map(drop))
}

fn fingerprint(life: &Life, of: &str) -> Result<String, Fault> {
    Ok(life.soon(|| life.look("tenant confirm"))?.text(&format!("/fingerprints/{of}"))?)
}
