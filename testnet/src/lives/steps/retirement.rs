//! A short-lived tenant gets a key, and is retired. It stays in the mesh during all later steps.

use serde_json::Value;

use super::{Step, time};
use crate::lives::commands::{output, waits, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;

pub const STEPS: &[Step] = &[Step {
    name: "retire-tenant",
    weight: |model| model.weight(model.is_production && model.can_change_nodes() && model.unfinished() == 0, 1),
    run: retire,
}];

fn retire(life: &mut Life) -> Result<(), Fault> {
    let (name, nodes) = (life.dice.name("lab"), life.model.root().custodians[..3].join(" "));
    let admin = &life.founder();
    life.must(admin, &format!("tenant create {name} --admin {admin}=people/{admin}.key --disposable --nodes {nodes}"))?;
    let in_tenant = |line: &str| format!("{line} --tenant {name}");
    for line in [
        &format!("root create --custodians {nodes} --threshold 2"),
        "root status --wait=90s",
        "namespace create lab",
        "keyring create lab/disks --class quorum",
        "key create lab/disks/one",
    ] {
        life.must(admin, &in_tenant(line))?;
    }
    let retirement = format!("tenant retire {name}");
    let is_refused = |life: &mut Life, line: &str, cause: &str| {
        let answer = life.may(admin, line)?;
        let says = output(&answer);
        Check::Effect.require(!answer.succeeded() && says.contains(cause), format!("`{line}` answered: {says}"))
    };
    is_refused(life, &retirement, "still has 1 key")?;
    life.must(admin, &format!("{retirement} --destroy-keys"))?;
    is_refused(life, &retirement, "can still bring back")?;
    time::pass_erasure(life)?;
    life.must(admin, &retirement)?;
    let repeated = life.must(admin, &retirement)?;
    Check::Effect.require(!waits(&repeated.value), "a repeated retirement waits for endorsements")?;
    life.soon(|| shows(life, admin, &in_tenant("status"), "retired-tenant"))?;
    is_refused(life, &in_tenant("key create lab/disks/two"), "is retired")?;
    // `status` omits the erasures of a retired tenant, so wait for the block that announces the root's erasure.
    let block = |life: &Life| look(life, admin, &format!("tenant show {name}")).map(|tenant| tenant["block"].as_u64());
    let before = block(life)?;
    time::pass(life, 2)?;
    life.soon(|| Check::Effect.require(block(life)? > before, "no block announces the root's erasure"))?;
    time::pass(life, 1)?;
    life.soon(|| shows(life, admin, &in_tenant("root status"), r#""live":false"#))
}

fn shows(life: &Life, person: &str, line: &str, expected: &str) -> Result<(), Fault> {
    let found = look(life, person, line)?.to_string();
    Check::Effect.require(found.contains(expected), format!("`{line}` lacks {expected}: {found}"))
}

fn look(life: &Life, person: &str, line: &str) -> Result<Value, Fault> {
    Ok(life.keymesh(person).with(["--json"]).json(words(line))?.value)
}
