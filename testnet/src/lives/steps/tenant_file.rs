//! An admin exports the tenant, adds a namespace to the file, and applies it.

use serde_json::json;

use super::Step;
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;

pub const STEPS: &[Step] = &[Step { name: "apply-file", weight: |model| model.weight(true, 2), run: apply }];

fn apply(life: &mut Life) -> Result<(), Fault> {
    let (admin, name) = (life.founder(), life.dice.name("team"));
    let exported = life.must(&admin, "export")?.value;
    let file = exported["toml"].as_str().unwrap_or_default();
    life.write("tenant.toml", &file.replacen("namespaces = [", &format!("namespaces = [\"{name}\", "), 1))?;
    let applied = life.must(&admin, "apply tenant.toml --prune")?.value;
    let subjects: Vec<_> = applied["steps"].as_array().into_iter().flatten().map(|step| &step["subject"]).collect();
    Check::Effect.require(subjects == [&json!(format!("namespace {name}"))], format!("the file led to {applied}"))
}
