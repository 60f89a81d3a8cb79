//! Judges what clients accept, send and report, by the disks of the honest nodes.
//!
//! - I12: a key that a machine accepts is a version that exists, with bytes that an admin generated.
//! - I12: an admin seals only to generations that no expelled node could read, even if no node accepts the result.
//! - I12: a change that an admin reports as done is on the disk of an honest node.
//! - I12: lists and backups contain every version, and the time is that of the honest nodes.
//! - Liveness: an operation that is repeated after a crash or failure completes, and does nothing twice.
//! - I11: a reported version opens until the end, always with the same bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_wire::body::{Body, CustodyClass, Named, Subject};
use keymesh_wire::ids::{BlobHash, KeyId, TenantId, VersionId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::NODES;
use super::operations::Operation;
use crate::model::facts::Facts;
use crate::node::EPOCH;
use crate::world::World;

#[derive(Debug)]
pub(super) struct Oracle {
    tenant: TenantId,
    liar: usize,
    /// All random values of admins. They include the keys that admins generated.
    authored: BTreeSet<Vec<u8>>,
    /// The versions that operations reported as stored.
    pub reported: Vec<(KeyId, VersionId)>,
}

impl Oracle {
    pub fn new(tenant: TenantId, liar: usize, keys: impl IntoIterator<Item = Vec<u8>>) -> Self {
        Self { tenant, liar, authored: keys.into_iter().collect(), reported: Vec::new() }
    }

    /// Returns the facts on an honest node. Between steps, all nodes have the same.
    pub fn facts(&self, world: &World) -> Arc<Facts> {
        self.honest_facts(world).next().expect("an honest node")
    }

    /// Checks the statements that an admin sent, given the facts from `before` the operation.
    pub(crate) fn check_sent(
        &mut self,
        world: &mut World,
        before: &Facts,
        sent: &[CheckedStatement],
        drawn: BTreeSet<Vec<u8>>,
    ) {
        self.authored.extend(drawn);
        for statement in sent.iter().filter(|statement| statement.document() == self.tenant.into()) {
            let (keyring, version) = match statement.body() {
                Some(Body::CreateKey(new)) => (new.keyring, &new.version),
                Some(Body::AddVersion(new)) => (new.keyring, &new.version),
                _ => continue,
            };
            let is_old = before.keys.values().any(|key| key.versions.contains(&version.version));
            let generation = before.generations.get(&keyring).and_then(|all| all.get(&version.sealed_to(keyring)));
            if !is_old && generation.is_some_and(|generation| !generation.expelled.is_empty()) {
                let number = version.generation;
                return world
                    .violation(format!("I12: an admin seals to generation {number}, which an expelled node knows"));
            }
        }
    }

    /// Checks a key that a machine accepted.
    pub(crate) fn check_accepted(&self, world: &mut World, key: KeyId, version: VersionId, data: &[u8]) {
        let exists = self.facts(world).keys.get(&key).is_some_and(|key| key.versions.contains(&version));
        if !exists || !self.authored.contains(data) {
            world.violation(format!("I12: a machine accepts a version of {key} that no admin created"));
        } else if world.monitor.model.data(&key, &version).is_some_and(|known| known != data) {
            world.violation(format!("I11: {version} of {key} opens with other bytes than before"));
        } else {
            world.monitor.model.planted(key, version, data);
            world.plant(data);
        }
    }

    /// Checks a version that an operation reports as stored.
    pub(crate) fn check_version(&mut self, world: &mut World, key: KeyId, version: VersionId) {
        let has_version = |facts: &Facts| facts.keys.get(&key).is_some_and(|key| key.versions.contains(&version));
        if !self.honest_facts(world).any(|facts| has_version(&facts)) {
            world.violation(format!("I12: an operation reports {version} of {key}, which no honest node has"));
        } else if !self.has_ciphertext(world, version) {
            world.violation(format!(
                "I11: an operation reports {version} of {key}, whose ciphertext no honest node has"
            ));
        }
        self.reported.push((key, version));
    }

    /// Checks a version that a machine accepted as its own, given all random values of its process.
    pub(crate) fn check_generated(
        &mut self,
        world: &mut World,
        (key, version): (KeyId, VersionId),
        data: &[u8],
        drawn: &BTreeSet<Vec<u8>>,
    ) {
        if !drawn.contains(data) {
            world.violation(format!("I12: a machine accepts a version of {key} that it did not generate"));
        }
        self.authored.insert(data.to_vec());
        world.monitor.model.planted(key, version, data);
        self.check_version(world, key, version);
    }

    /// Checks the end of a membership that a machine accepted.
    pub(crate) fn check_membership(&self, world: &mut World, instance: &str, until: WallTime) {
        let lasts = |facts: Arc<Facts>| facts.ends.iter().any(|((_, of), end)| of == instance && *end >= until);
        if !self.honest_facts(world).any(lasts) {
            world.violation(format!("I12: {instance} accepts a membership that no honest node has"));
        }
    }

    /// Checks a revocation that an operation reports as stored.
    pub(crate) fn check_revocation(&self, world: &mut World, subject: &Subject) {
        if !self.honest_facts(world).any(|facts| facts.is_revoked(subject)) {
            world.violation("I12: an operation reports a revocation that no honest node has");
        }
    }

    /// Checks the result of all attempts at an operation, given the facts from `before` the first.
    pub(crate) fn check_completed(&self, world: &mut World, operation: &Operation, before: &Facts) {
        let after = self.facts(world);
        let added = |key: &KeyId| after.keys[key].versions.len() - before.keys[key].versions.len();
        let is_complete = match operation {
            Operation::CreateKey { name, .. } => keys_named(&after, name) == 1,
            Operation::RotateKey(key) => added(key) > 0,
            Operation::RotateDue => {
                after.due.is_empty()
                    && before.keys.keys().all(|key| added(key) == usize::from(before.due.contains(key)))
            }
            Operation::Revoke(subject) => after.is_revoked(subject),
            Operation::ListKeys | Operation::Snapshot(_) | Operation::ReadClock => true,
        };
        if !is_complete {
            world.violation(format!("liveness: `{operation}` leaves work undone, or does it twice"));
        }
    }

    /// Returns true if an honest node has the ciphertext of a version on its disk.
    fn has_ciphertext(&self, world: &World, version: VersionId) -> bool {
        let hash = world.monitor.statements.values().find_map(|statement| ciphertext(statement, version));
        let has = |node: usize| world.node(node).disk.stored().blobs.iter().any(|(_, stored, _)| Some(*stored) == hash);
        self.honest().any(has)
    }

    fn honest(&self) -> impl Iterator<Item = usize> {
        (0..NODES).filter(|node| *node != self.liar)
    }

    fn honest_facts(&self, world: &World) -> impl Iterator<Item = Arc<Facts>> {
        self.honest().filter_map(|node| world.monitor.model.facts(node, &self.tenant.into()))
    }
}

/// Checks that an operation shows exactly the versions that exist.
pub(super) fn check_shown(world: &mut World, operation: &Operation, facts: &Facts, shown: &BTreeSet<VersionId>) {
    let all: BTreeSet<VersionId> = facts.keys.values().flat_map(|key| key.versions.iter().copied()).collect();
    if *shown != all {
        world.violation(format!("I12: `{operation}` shows {} of {} versions", shown.len(), all.len()));
    }
}

/// Checks a time that an admin would sign.
pub(super) fn check_time(world: &mut World, time: WallTime) {
    let error = time.distance(WallTime(EPOCH + world.at()));
    if error > Millis::seconds(30) {
        world.violation(format!("I12: an admin uses a time that is wrong by {error}"));
    }
}

/// Returns the number of keys with this name.
pub(super) fn keys_named(facts: &Facts, name: &str) -> usize {
    facts.names.iter().filter(|(object, names)| matches!(object, Named::Key(_)) && names.contains(name)).count()
}

pub(super) fn is_leased(facts: &Facts, key: &KeyId) -> bool {
    matches!(facts.keyrings[&facts.keys[key].keyring].class, CustodyClass::Leased { .. })
}

/// Returns the ciphertext of a version if this statement creates it.
fn ciphertext(statement: &CheckedStatement, version: VersionId) -> Option<BlobHash> {
    let wrapped = match statement.body()? {
        Body::CreateKey(new) => &new.version,
        Body::AddVersion(new) => &new.version,
        Body::VoteKey(vote) => &vote.version,
        _ => return None,
    };
    (wrapped.version == version).then_some(wrapped.ciphertext)
}
