//! What a request shows: that its machine runs, that keys are still wanted, or that others than the owner use a key.
//!
//! Audit logs show the same, but they leave with their nodes. Statements stay, so `key destroy --orphaned` can rely on them.

use std::collections::BTreeSet;

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::fleet_of_launcher;
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::reason::Reason;
use keymesh_wire::right::AccessStatus;
use keymesh_wire::time::Now;

use crate::custody::memory::CustodianMemory;
use crate::custody::voting::Vote;
use crate::release::{RefusalReason, ReleaseRequest, RequestHistory, access_status};
use crate::state::authority::Rule;
use crate::state::tenant::{Key, TenantState};
use crate::view::View;

/// Notes the machine in the record of a decision. Returns what the node has to state before it answers.
pub fn observe(memory: &CustodianMemory, view: &View, record: &AuditRecord, now: Now) -> Vec<Vote> {
    let AuditRecord {
        tenant: Some(tenant),
        asker: Some(agent),
        instance: Some(instance),
        launched_by: Some(launcher),
        ..
    } = record
    else {
        return Vec::new();
    };
    let is_release = matches!(record.kind, AuditKind::Release | AuditKind::QuorumPartial);
    let is_member = fleet_of_launcher(launcher).is_some();
    if is_member && is_release {
        memory.lock().sightings.note_contact(*tenant, *agent, now);
    }
    let state = view.tenant(tenant).map(|held| held.tenant()).filter(|state| state.has(Rule::DISKS_HAVE_SUCCESSORS));
    let Some(state) = state else { return Vec::new() };
    let asked = record.key.filter(|_| is_release).and_then(|id| Some((id, &**state.keys.get(&id)?)));
    let is_allowed = record.outcome == Outcome::Allowed;

    let ends_of = |key: &Key| {
        let ends = key.unopposed_ends().iter().filter(|(version, _)| Some(*version) == record.version);
        Vec::from_iter(ends.map(|(_, end)| Vote::Need(*end)))
    };
    let at_risk = asked.filter(|(_, key)| {
        key.erase_after.is_some() || !key.unopposed_destructions().is_empty() || !ends_of(key).is_empty()
    });
    let wanted = at_risk.filter(|(id, key)| {
        let request = ReleaseRequest {
            agent: *agent,
            tenant: *tenant,
            key: *id,
            version: None,
            request: record.request,
            trace: None,
            remembered: RequestHistory::default(),
            client: record.client.clone(),
        };
        is_member || is_allowed || is_permitted(view, &request, key, now)
    });
    let wanted = wanted.filter(|_| state.denial_of(agent, instance).is_none());
    if let Some((id, _)) = wanted.filter(|(_, key)| key.erase_after.is_some() && !state.is_erased(key, now.wall)) {
        memory.lock().sightings.note_doomed(*tenant, id, instance, now.boot);
    }

    let is_of_other = |key: &Key| {
        key.owner
            .as_deref()
            .is_some_and(|owner| (&owner.instance, &owner.launcher, &record.client) != (instance, launcher, &None))
    };
    let shared = asked.filter(|(_, key)| is_allowed && is_of_other(key) && !key.was_shared());
    let mut reports = needs(state, (agent, instance), wanted.map(|(id, _)| id));
    reports.extend(wanted.into_iter().flat_map(|(_, key)| ends_of(key)));
    reports.extend(shared.map(|(id, _)| Vote::Use(id)));
    reports
}

/// Returns the reports that follow from any request that an agent has signed, even one that nodes refuse for its time. A member's
/// claim `asks` for a key. A replayed request only leaves keys suspended.
pub fn sign_of_life(state: &TenantState, agent: &PrincipalId, asks: Option<KeyId>) -> Vec<Vote> {
    let former = state.former_claim_of(agent);
    let Some(claim) = state.claim_of(agent).or(former.as_deref()) else { return Vec::new() };
    needs(state, (agent, &claim.facts.instance), asks.filter(|_| claim.facts.fleet().is_some()))
}

/// Returns the reports that stop the destruction of all keys that a machine wants: its own ones, the one that it `asks` for, and the
/// other ones of that key's owner.
///
/// A machine that waits for one key may not get as far as its other disks. A false alarm only leaves a key suspended.
pub(super) fn needs(state: &TenantState, (agent, instance): (&PrincipalId, &str), asks: Option<KeyId>) -> Vec<Vote> {
    let asked = asks.and_then(|id| state.keys.get(&id));
    let owners = [instance].into_iter().chain(asked.and_then(|key| Some(key.owner.as_ref()?.instance.as_str())));
    let of_owners = owners.flat_map(|owner| state.unopposed_destructions_of(owner));
    let all: BTreeSet<_> =
        of_owners.chain(asked.into_iter().flat_map(|key| key.unopposed_destructions())).copied().collect();
    if all.is_empty() || state.denial_of(agent, instance).is_some() {
        return Vec::new();
    }
    all.into_iter().map(Vote::Need).collect()
}

/// Returns true if a request would be permitted for an active key. A record has no quote, so every confidential machine counts.
fn is_permitted(view: &View, request: &ReleaseRequest, key: &Key, now: Now) -> bool {
    match access_status(view, request, now) {
        (AccessStatus::Holds(_), _) => true,
        (AccessStatus::Ended(Some(_)), record) => record.cause() == Some(RefusalReason::State(key.state).cause()),
        (AccessStatus::Ended(None), record) => record.cause() == Some(Reason::QuoteMissing),
    }
}
