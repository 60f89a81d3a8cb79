//! What a decision about a key shows: that its machine runs, that the key is still needed, or that others than its owner use it.
//!
//! Audit logs show the same, but they leave with their nodes. Statements stay, so `key destroy --orphaned` can rely on them.

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::fleet_of_launcher;
use keymesh_wire::time::Now;

use crate::custody::memory::CustodianMemory;
use crate::custody::voting::Vote;
use crate::state::authority::Rule;
use crate::view::View;

/// Notes the machine in the record of a release or renewal. Returns what the node has to state before it answers.
pub fn observe(memory: &CustodianMemory, view: &View, record: &AuditRecord, now: Now) -> Vec<Vote> {
    let AuditRecord {
        kind: AuditKind::Release | AuditKind::QuorumPartial,
        tenant: Some(tenant),
        asker: Some(agent),
        instance: Some(instance),
        launched_by: Some(launcher),
        key: Some(id),
        ..
    } = record
    else {
        return Vec::new();
    };
    if fleet_of_launcher(launcher).is_some() {
        memory.lock().sightings.note_contact(*tenant, *agent, now);
    }
    let state = view.tenant(tenant).map(|held| held.tenant()).filter(|state| state.has(Rule::DISKS_HAVE_SUCCESSORS));
    let Some((state, key)) = state.and_then(|state| Some((state, state.keys.get(id)?))) else { return Vec::new() };
    let Some(owner) = key.owner.as_deref() else { return Vec::new() };
    if (&owner.instance, &owner.launcher, &record.client) != (instance, launcher, &None) {
        let is_new = record.outcome == Outcome::Allowed && !key.was_shared();
        return is_new.then_some(Vote::Use(*id)).into_iter().collect();
    }
    let destructions = key.unopposed_destructions().iter().filter(|_| state.denial_of(agent, instance).is_none());
    destructions.copied().map(Vote::Need).collect()
}
