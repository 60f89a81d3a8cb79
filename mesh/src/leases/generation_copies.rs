//! Copies of generations whose root was replaced: a lessee that knows the secret key seals it to the new root.
//!
//! Nothing waits for this, because lessees use the original until enough of them have confirmed the copy. Each lessee that
//! opens a generation is another machine that can read it, so they take turns, those first that have opened it before. A node
//! makes a limited number of copies at a time, so that a large tenant moves in the background.

use std::collections::BTreeMap;

use keymesh_opening::{Authors, Recipient};
use keymesh_wire::body::{Body, GenerationRef, MaskScope, NewGeneration};
use keymesh_wire::ids::{BlobHash, TenantId};
use keymesh_wire::label::CapsuleLabel;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{BootTime, Millis, Now};

use super::Leases;
use super::attestation::{lessees, turn_of};
use super::retry::Retry;
use crate::custody::partial::{generation_purpose, hardware_keys};
use crate::local_node::LocalNode;
use crate::step::Context;
use crate::view::{Lease, LeaseTarget, TenantView, View};

/// Time for each lessee to copy a generation before it is the next one's turn.
const TURN: Millis = Millis::seconds(20);
/// The first delay between two tries of one lessee.
const FIRST_DELAY: Millis = Millis(1_000);
/// The longest delay between two tries of one lessee.
const MAX_DELAY: Millis = Millis::seconds(120);
/// Number of generations that a node handles at a time.
const BATCH_SIZE: usize = 16;
/// Time between two batches.
const BATCH_INTERVAL: Millis = Millis(500);

/// The generations that this node may have to copy to another root.
#[derive(Debug)]
pub(crate) struct GenerationCopies {
    retries: BTreeMap<LeaseTarget, Retry>,
    /// The time of the next batch.
    resume_at: BootTime,
}

impl GenerationCopies {
    pub(crate) fn new(now: BootTime) -> Self {
        Self { retries: BTreeMap::new(), resume_at: now }
    }

    /// Returns the time of the next batch.
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        self.retries.values().map(|retry| retry.due).min().map(|due| due.max(self.resume_at))
    }

    /// Adds a tenant's generations that have to be copied, and removes those that no longer have to.
    pub(crate) fn track(&mut self, view: &View, tenant: TenantId, now: Now) {
        let Some(held) = view.tenants.get(&tenant) else { return };
        let waiting: BTreeMap<GenerationRef, u64> = match held.above {
            None => uncopied(view, held),
            Some(_) => BTreeMap::new(),
        };
        self.retries.retain(|(of, generation), _| *of != tenant || waiting.contains_key(generation));
        for (generation, rank) in waiting {
            let due = now.boot.plus(Millis(TURN.0 * rank));
            self.retries.entry((tenant, generation)).or_insert(Retry::new(due, FIRST_DELAY));
        }
    }

    /// Copies the generations that are due, if this node has a lease. Otherwise requests one.
    pub(crate) fn make(&mut self, leases: &mut Leases, node: &mut LocalNode, cx: &mut Context<'_>) {
        let now = cx.now.boot;
        if now < self.resume_at {
            return;
        }
        let due = self.retries.iter().filter(|(_, retry)| now >= retry.due).map(|(target, _)| *target);
        let due: Vec<LeaseTarget> = due.take(BATCH_SIZE).collect();
        if due.is_empty() {
            return;
        }
        self.resume_at = now.plus(BATCH_INTERVAL);
        for target in due {
            let readable = super::readable(node, &target);
            let held = [target, readable].into_iter().find_map(|target| leases.held().get(&target).cloned());
            match held.filter(|lease| !lease.is_over(cx.now)) {
                Some(lease) => {
                    self.retries.remove(&target);
                    copy(node, target, &lease, cx);
                }
                None => {
                    leases.want(readable, now);
                    if let Some(retry) = self.retries.get_mut(&target) {
                        retry.postpone(now, MAX_DELAY);
                    }
                }
            }
        }
    }
}

/// Returns the generations of a tenant that this node may have to copy, each with the number of lessees before it.
fn uncopied(view: &View, tenant: &TenantView) -> BTreeMap<GenerationRef, u64> {
    let state = tenant.tenant();
    if !state.roots.values().any(|root| root.replaced_by.is_some()) {
        return BTreeMap::new();
    }
    let lessees = lessees(view, tenant);
    let keyrings = state.keyrings.iter().filter(|(_, keyring)| tenant.roots.contains_key(&keyring.root));
    let uncopied = keyrings.flat_map(|(id, keyring)| {
        let open = state.uncopied(keyring).filter(|known| !state.has_copied(keyring, known, &view.me));
        let turns = open.filter_map(|known| Some((known.id, turn_of(&lessees, id, &known.lessees, &view.me)?)));
        turns.collect::<Vec<_>>()
    });
    uncopied.collect()
}

/// Seals the secret key of a generation to the present root of its keyring, and publishes this copy.
fn copy(node: &mut LocalNode, (tenant, generation): LeaseTarget, lease: &Lease, cx: &mut Context<'_>) {
    let Some(view) = node.views.published.tenant(&tenant).cloned() else { return };
    let Some(keyring) = view.tenant().keyrings.get(&generation.keyring) else { return };
    let (Some(known), Some(publics)) = (keyring.generation(&generation), view.roots.get(&keyring.root)) else { return };
    let Ok(terms) = hardware_keys(&view, &keyring.root) else { return };
    let label = CapsuleLabel {
        suite: Suite::V1,
        mesh: node.config.mesh,
        tenant,
        root: keyring.root,
        keyring: generation.keyring,
        purpose: generation_purpose(&known.generation),
    };
    // The copy of a hybrid generation waits for an edition of the new root, because it would otherwise expose the keys.
    let is_hybrid = known.generation.hybrid.is_some();
    let sets = view.tenant().masks.keys_for(&keyring.root, MaskScope::Leased).filter(|_| is_hybrid);
    if is_hybrid && sets.is_none() {
        return;
    }
    let (to, secret) = (Recipient { committees: publics, terms: &terms, sets }, lease.secret.expose_secret());
    let Ok(sealed) = Authors::default().capsule(to, &label.bytes(), secret, cx.now.wall, &mut cx.rng) else { return };
    let copy = NewGeneration {
        keyring: generation.keyring,
        generation: sealed.generation(known.generation.number, known.generation.public, known.generation.hybrid_key()),
        root: Some(keyring.root),
    };
    let document = tenant.into();
    if node.author(document, &Body::CopyGeneration(copy), cx).is_some() {
        // Only ciphertexts that a statement names are stored.
        node.refold_now();
        for blob in sealed.into_blobs() {
            let actions = node.keep_blob(document, BlobHash::of(&blob), blob.into(), None, cx);
            node.carry_out(actions, cx);
        }
    }
}
