//! A digest of a folded state whose cost depends on what has changed.
//!
//! The state is a function of the statements, and two nodes compare the ids of these first. The digest only has to
//! reveal faults, such as two versions that fold differently, so an attacker gains nothing from two states with the
//! same digest. It is therefore a sum of the hashes of single keys, instances, tickets and revocations, and an update
//! only hashes those that differ.

use std::sync::{Arc, Mutex, PoisonError};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::document_state::DocumentState;
use super::tenant::TenantState;
use crate::archive::record;

/// A sum of the hashes of objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sum {
    words: [u64; 4],
}

record!(Sum { words });

/// The kinds of objects that are hashed one by one.
#[derive(Debug, Clone, Copy)]
pub(super) enum Summand {
    Key,
    Instance,
    Ticket,
    Denial,
    Expiry,
    Erasure,
}

impl Sum {
    /// Returns the hash of one object.
    pub(super) fn of(kind: Summand, id: &impl Serialize, object: &impl Serialize) -> Self {
        let kind: &[u8] = match kind {
            Summand::Key => b"key",
            Summand::Instance => b"instance",
            Summand::Ticket => b"ticket",
            Summand::Denial => b"denial",
            Summand::Expiry => b"expiry",
            Summand::Erasure => b"erasure",
        };
        let hash = hash(kind, &(id, object));
        Self { words: std::array::from_fn(|place| u64::from_be_bytes(hash.as_chunks().0[place])) }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.words.iter_mut().zip(other.words).for_each(|(word, other)| *word = word.wrapping_add(other));
    }

    pub(super) fn subtract(&mut self, other: Self) {
        self.add(Self { words: other.words.map(u64::wrapping_neg) });
    }
}

/// The last digest.
#[derive(Debug, Default)]
pub(super) struct Fingerprint(Mutex<Option<Last>>);

#[derive(Debug)]
struct Last {
    digest: [u8; 32],
    state: Arc<DocumentState>,
    /// The sum of the objects in memory.
    sum: Sum,
}

impl Clone for Fingerprint {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Fingerprint {
    /// Returns the digest of a state.
    pub(super) fn of(&self, state: &Arc<DocumentState>) -> [u8; 32] {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = last.as_ref().filter(|last| Arc::ptr_eq(&last.state, state)) {
            return last.digest;
        }
        let (sum, digest) = match &**state {
            DocumentState::Mesh(_) => (Sum::default(), hash(b"mesh", &**state)),
            DocumentState::Tenant(tenant) => Self::of_tenant(tenant, last.as_ref()),
        };
        *last = Some(Last { digest, state: state.clone(), sum });
        digest
    }

    fn of_tenant(tenant: &TenantState, last: Option<&Last>) -> (Sum, [u8; 32]) {
        let nothing = TenantState::empty(tenant.tenant, tenant.mesh, String::new(), 0);
        let (before, mut sum) = match last.map(|last| (&*last.state, last.sum)) {
            Some((DocumentState::Tenant(before), sum)) => (before, sum),
            _ => (&nothing, Sum::default()),
        };
        add_differences(&mut sum, Summand::Key, &before.keys, &tenant.keys);
        add_differences(&mut sum, Summand::Instance, &before.enrolments, &tenant.enrolments);
        add_differences(&mut sum, Summand::Ticket, &before.tickets, &tenant.tickets);
        add_differences(&mut sum, Summand::Denial, &before.denials, &tenant.denials);
        add_differences(&mut sum, Summand::Expiry, &before.expiries, &tenant.expiries);
        add_differences(&mut sum, Summand::Erasure, &before.erasures, &tenant.erasures);
        let mut all = sum;
        all.add(tenant.archived_sum());
        (sum, hash(b"tenant", &(all.words, &tenant.without_objects())))
    }
}

fn add_differences<K, V>(sum: &mut Sum, kind: Summand, before: &OrdMap<K, V>, after: &OrdMap<K, V>)
where
    K: Ord + Clone + Serialize,
    V: Clone + PartialEq + Serialize,
{
    for difference in before.diff(after) {
        match difference {
            DiffItem::Add(key, value) => sum.add(Sum::of(kind, key, value)),
            DiffItem::Remove(key, value) => sum.subtract(Sum::of(kind, key, value)),
            DiffItem::Update { old, new } => {
                sum.subtract(Sum::of(kind, old.0, old.1));
                sum.add(Sum::of(kind, new.0, new.1));
            }
        }
    }
}

fn hash(kind: &[u8], what: &impl Serialize) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"keymesh fingerprint v1");
    hash.update(kind);
    // State holds only ordered maps and sets, so its JSON is one text for one state.
    match serde_json::to_vec(what) {
        Ok(text) => hash.update(text),
        Err(never) => unreachable!("state of maps with string keys serialises: {never}"),
    }
    hash.finalize().into()
}
