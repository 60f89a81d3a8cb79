//! What a tenant has at any time, from its signed statements. The times are those that their authors signed.

use std::collections::BTreeMap;

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, KeyState, Subject};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

/// The time in which something exists. Without an end, it still does.
type Period = (WallTime, Option<WallTime>);

/// The machines, keys and data of a tenant.
#[derive(Debug, Default)]
pub(crate) struct Holdings {
    pub machines: Vec<Period>,
    pub keys: Vec<Period>,
    /// The sizes of statements and ciphertexts, in bytes, with the times since which they are stored.
    pub stored: Vec<(WallTime, u64)>,
}

impl Holdings {
    /// Reads a tenant's document. `ciphertexts` has their sizes.
    pub fn of(document: &Document, tenant: &TenantState, ciphertexts: &BTreeMap<BlobHash, u64>) -> Self {
        let statements = || document.graph().entries().iter().map(|entry| &entry.statement);
        let keys = tenant.keys.values().filter_map(|key| {
            let made = key.versions.first()?.time;
            let is_destroyed = key.state == KeyState::Destroyed;
            Some((made, is_destroyed.then(|| key.erase_after.unwrap_or(made))))
        });
        let versions = tenant.keys.values().flat_map(|key| &key.versions);
        let made: BTreeMap<BlobHash, WallTime> =
            versions.map(|version| (version.wrapped.ciphertext, version.time)).collect();
        // The few ciphertexts of keyrings and attributes count from the tenant's first statement.
        let first = statements().map(CheckedStatement::time).min().unwrap_or_default();
        let ciphertexts = ciphertexts.iter().map(|(hash, size)| (made.get(hash).copied().unwrap_or(first), *size));
        let stored = statements().map(|statement| (statement.time(), statement.bytes().len() as u64));
        Self { machines: machines(document, tenant), keys: keys.collect(), stored: stored.chain(ciphertexts).collect() }
    }

    /// Returns the number of machines, the number of keys, and the size of the stored data just before `time`.
    pub fn at(&self, time: WallTime) -> (usize, usize, u64) {
        let count = |periods: &[Period]| {
            periods.iter().filter(|(begin, end)| *begin < time && end.is_none_or(|end| end >= time)).count()
        };
        let stored = self.stored.iter().filter(|(since, _)| *since < time).map(|(_, size)| *size);
        (count(&self.machines), count(&self.keys), stored.sum())
    }
}

/// Returns when each machine was enrolled, and when it was revoked or its membership ends.
fn machines(document: &Document, tenant: &TenantState) -> Vec<Period> {
    let mut enrolled: BTreeMap<&str, WallTime> = BTreeMap::new();
    for statement in document.graph().entries().iter().map(|entry| &entry.statement) {
        if let Some(Body::VoteEnrolment(vote)) = statement.body() {
            let first = enrolled.entry(vote.facts.instance.as_str()).or_insert(statement.time());
            *first = statement.time().min(*first);
        }
    }
    let mut revoked: BTreeMap<&Subject, WallTime> = BTreeMap::new();
    for denial in tenant.denials.values() {
        let first = revoked.entry(&denial.subject).or_insert(denial.time);
        *first = denial.time.min(*first);
    }
    let period = |(instance, first): (&str, WallTime)| {
        let enrolment = tenant.enrolment(instance)?;
        let claim = enrolment.holder()?;
        let fleet = claim.facts.fleet().map(|fleet| Subject::Fleet(fleet.to_owned()));
        let subjects = [Subject::Instance(instance.to_owned()), Subject::Agent(claim.agent)].into_iter().chain(fleet);
        Some((first, subjects.filter_map(|subject| revoked.get(&subject).copied()).chain(claim.until).min()))
    };
    enrolled.into_iter().filter_map(period).collect()
}
