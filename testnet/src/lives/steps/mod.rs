//! The steps of a life, by topic. **Every command that changes something should have one.**
//!
//! To add a step, append it to `STEPS` in the file of its topic:
//!
//! 1. `weight` says how likely it is. It must be 0 where the manual forbids the step, or where the step has nothing to
//!    choose from, because shrinking runs steps without the earlier ones.
//! 2. `run` takes all choices and new names from `life.dice`, and runs commands with the functions in `commands`.
//! 3. It updates `life.model`, and checks with `Check::Effect` what the checks after each step do not see.

pub mod answers;
pub mod backups;
mod ciphertexts;
mod clients;
mod confidential;
mod confirmations;
pub mod disaster;
pub mod disks;
mod evidence;
pub mod fleets;
pub mod keys;
pub(crate) mod logins;
mod losses;
pub mod machines;
pub mod nodes;
mod old_versions;
mod owners;
pub mod people;
pub mod production;
mod proposals;
pub mod refusals;
mod reinstallation;
mod reports;
mod retirement;
pub mod roots;
pub(crate) mod second_tenant;
mod snapshots;
mod tenant_file;
mod thefts;
pub mod time;
mod watching;

use super::fault::Fault;
use super::life::Life;
use super::model::Model;

/// Something that people do, or that happens to them.
#[derive(Debug)]
pub struct Step {
    /// Its name in scripts.
    pub name: &'static str,
    /// Returns its relative frequency in this situation: 2 is rare, 10 is common, and 0 is impossible.
    pub weight: fn(&Model) -> usize,
    pub run: fn(&mut Life) -> Result<(), Fault>,
}

static TOPICS: &[&[Step]] = &[
    keys::STEPS,
    machines::STEPS,
    reinstallation::STEPS,
    owners::STEPS,
    confidential::STEPS,
    evidence::STEPS,
    fleets::STEPS,
    snapshots::STEPS,
    disks::STEPS,
    people::STEPS,
    clients::STEPS,
    logins::STEPS,
    nodes::STEPS,
    roots::STEPS,
    old_versions::STEPS,
    backups::STEPS,
    production::STEPS,
    second_tenant::STEPS,
    disaster::STEPS,
    confirmations::STEPS,
    reports::STEPS,
    time::STEPS,
    answers::STEPS,
    tenant_file::STEPS,
    refusals::STEPS,
    losses::STEPS,
    ciphertexts::STEPS,
    proposals::STEPS,
    retirement::STEPS,
    thefts::STEPS,
    watching::STEPS,
];

pub fn all() -> impl Iterator<Item = &'static Step> {
    TOPICS.iter().copied().flatten()
}

pub fn named(name: &str) -> Option<&'static Step> {
    all().find(|step| step.name == name)
}
