//! A second tenant has the same names as the first, and is everyone's default. No command for the first one may change it.

use super::{Step, backups};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, list};
use crate::lives::model::{FIRST_KEY, FOUNDERS};

pub(crate) const STEP: &str = "add-second-tenant";
pub(crate) const OPTION: &str = "--tenant twin";

pub const STEPS: &[Step] = &[Step {
    name: STEP,
    weight: |model| model.weight(model.is_production && model.can_change_nodes() && model.unfinished() == 0, 1),
    run: add,
}];

pub fn check(life: &Life) -> Result<(), Fault> {
    let Some(expected) = &life.model.second_tenant else { return Ok(()) };
    let found = life.soon(|| contents(life))?;
    Check::Effect.require(found == *expected, format!("the second tenant had {expected}, and now has {found}"))
}

/// Runs a command in the second tenant, if there is one.
pub fn change(life: &mut Life, line: &str) -> Result<(), Fault> {
    if life.model.second_tenant.is_some() {
        life.must("ann", &format!("{line} {OPTION}"))?;
        life.model.second_tenant = Some(life.soon(|| contents(life))?);
    }
    Ok(())
}

fn add(life: &mut Life) -> Result<(), Fault> {
    let nodes = life.model.root().custodians[..3].join(" ");
    let admins = FOUNDERS.map(|name| format!("--admin {name}=people/{name}.key")).join(" ");
    life.must("ann", &format!("tenant create twin {admins} --disposable --endorsements 1 --nodes {nodes}"))?;
    for person in FOUNDERS {
        life.must(person, "context set --default-tenant twin")?;
    }
    let cards = backups::HOLDERS.map(|holder| format!("{holder}.holder")).join(" ");
    for line in [
        &format!("root create --custodians {nodes} --threshold 2"),
        "root status --wait=90s",
        &format!("root holders {cards} --threshold 2"),
        "namespace create pay",
        "keyring create pay/disks --class quorum",
        &format!("key create {FIRST_KEY}"),
        "key create pay/disks/db",
    ] {
        life.must_agree(line)?;
    }
    life.model.second_tenant = Some(life.soon(|| contents(life))?);
    Ok(())
}

/// Describes its rights and its keys.
fn contents(life: &Life) -> Result<String, Fault> {
    let (file, keys) = (life.look(&format!("export {OPTION}"))?, life.look(&format!("key list {OPTION}"))?);
    let keys = keys
        .list("/keys")?
        .iter()
        .map(|key| format!("{} {} {}", key["path"], key["state"], list(&key["versions"]).len()));
    Ok(format!("{} {:?}", file.text("/toml")?, keys.collect::<Vec<_>>()))
}
