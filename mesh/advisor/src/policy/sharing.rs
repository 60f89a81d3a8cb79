//! The machines that lose keys when a tenant rises to the level that reserves keys for their owners, and the marks that prevent it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cedar_policy::{Effect, PolicyId, PolicySet};
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::policy::{CedarRequest, Policy, PolicyRequest, SHARED};
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::{PolicyCache, TenantView, with_request};
use keymesh_wire::body::{NewPolicy, Scope};
use keymesh_wire::time::WallTime;

use super::draft::{Draft, with_drafts};
use super::permits;
use crate::access_changes::{AccessChange, AccessChanges};
use crate::effects::Affected;
use crate::outlook::ApprovalLogs;

/// The sharing of keys in a tenant whose rules do not reserve them yet.
#[derive(Debug, Default)]
pub struct Sharing {
    /// The machines that lose keys with the present policies.
    pub loses: Vec<Affected>,
    /// The policies with the marks that keep the sharing.
    pub marked: Vec<NewPolicy>,
    /// The machines that lose keys even with these marks.
    pub still_loses: Vec<Affected>,
    /// True if every machine was tried with every key.
    pub complete: bool,
}

impl Sharing {
    /// Compares a tenant with itself under the rule. Returns nothing if it has the rule already.
    pub fn of(tenant: &TenantState, now: WallTime) -> Self {
        let rule = Rule::OWNED_KEYS_ARE_RESERVED;
        let view = |level| {
            let mut state = tenant.clone();
            state.level = level;
            TenantView::build(
                &Arc::new(DocumentState::Tenant(state)),
                None,
                Ciphertexts::default(),
                &mut PolicyCache::new(),
            )
            .map(Arc::new)
        };
        let is_affected = !tenant.has(rule) && tenant.has(Rule::KEYS_HAVE_OWNERS);
        let Some((before, after)) = is_affected.then(|| view(tenant.level).zip(view(Some(rule.level())))).flatten()
        else {
            return Self { complete: true, ..Self::default() };
        };
        let compare = |after: &Arc<TenantView>| {
            AccessChanges::between(&before, after, &BTreeSet::from([Scope::Tenant]), now, &ApprovalLogs::default())
        };
        let affected =
            |all: Vec<AccessChange>| all.into_iter().map(|one| Affected::of(tenant, one)).collect::<Vec<_>>();
        let AccessChanges { loses, complete, .. } = compare(&after);
        let drafts: Vec<Draft> =
            tenant.policies.keys().filter_map(|scope| marked(tenant, *scope, &loses, now)).collect();
        let loses = affected(loses);
        let still_loses =
            if drafts.is_empty() { loses.clone() } else { affected(compare(&with_drafts(&after, &drafts)).loses) };
        let marked = drafts.into_iter().map(|Draft { scope, text, .. }| NewPolicy { scope, text }).collect();
        Self { loses, marked, still_loses, complete }
    }
}

/// Marks the permits of a scope that give the `lost` keys, and those that commands wrote for sharing. Returns `None` if there are
/// none, or if its policies conflict.
fn marked(tenant: &TenantState, scope: Scope, lost: &[AccessChange], now: WallTime) -> Option<Draft> {
    let [head] = &tenant.policies.get(&scope)?[..] else { return None };
    let policy = Policy::parse(&head.text).ok()?;
    let unmarked =
        || policy.policies().filter(|rule| rule.effect() == Effect::Permit && rule.annotation(SHARED).is_none());
    let sources: BTreeMap<&PolicyId, String> =
        unmarked().filter_map(|rule| Some((rule.id(), rule.to_cedar()?))).collect();
    let unmarked = PolicySet::from_policies(unmarked().cloned()).ok()?;
    let is_owned_by_another = |permit: permits::Permit| {
        tenant
            .keys
            .get(&permit.key)
            .and_then(|key| key.owner.as_deref())
            .is_some_and(|owner| owner.instance != permit.instance)
    };
    let is_for_sharing = |source: &&String| {
        permits::sharing_fleet(source).is_some()
            || !source.contains("context.owns") && permits::in_text(source).any(is_owned_by_another)
    };
    let mut chosen: BTreeSet<&String> = sources.values().filter(is_for_sharing).collect();
    for AccessChange { instance, client, keys, .. } in lost {
        let Some(machine) = tenant.enrolment(instance).and_then(|known| known.holders.values().next().cloned()) else {
            continue;
        };
        for key in keys.iter().filter(|key| tenant.covers(&scope, &tenant.place_of_key(key))) {
            let applying = with_request(tenant, key, &machine.facts, now, |request| {
                let request = PolicyRequest { approvals: u8::MAX.into(), client: client.as_deref(), ..*request };
                let response =
                    CedarRequest::new(request.action, &request.subject(), &request.target()).evaluate(&unmarked);
                response.diagnostics().reason().filter_map(|id| sources.get(id)).collect::<Vec<_>>()
            });
            chosen.extend(
                applying.filter(|_| tenant.keys.get(key).is_some_and(|key| key.is_reserved)).into_iter().flatten(),
            );
        }
    }
    let mark = |text: String, source: &&String| text.replace(source.as_str(), &format!("@{SHARED} {source}"));
    let text = chosen.iter().fold(head.text.clone(), mark);
    Some(Draft { scope, policy: Policy::parse(&text).ok().filter(|_| !chosen.is_empty())?, text })
}

#[cfg(test)]
mod tests;
