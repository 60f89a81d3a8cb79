//! Finds a permit that seems to require approvals, but gives no key that another permit does not give without them.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_advisor::policy::draft::Draft;
use keymesh_advisor::policy::review::other_facts;
use keymesh_mesh::policy::{Policy, PolicyRequest, evaluate};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::{KeyState, Scope};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::WallTime;

use super::evaluation_context::{DraftFile, EvaluationContext};
use super::test::{APPROVALS, made_up_key};
use crate::error::{AdminError, ErrorKind};

/// Maximum number of keyrings, of keys without an owner in each, and of machines that are tried.
const MAX_TRIED: usize = 12;

/// Refuses a policy with such a permit. It tries a future key with an owner in each keyring, and the keys that have none.
pub(super) fn refuse(
    tenant: &TenantState,
    scope: Scope,
    text: &str,
    policy: &Policy,
    now: WallTime,
) -> Result<(), AdminError> {
    let keyrings: Vec<KeyringId> =
        tenant.keyrings.keys().copied().filter(|id| tenant.covers(&scope, &Scope::Keyring(*id))).collect();
    if !policy.reads("approvals") || keyrings.len() > MAX_TRIED * MAX_TRIED {
        return Ok(());
    }
    let (mut state, mut keys) = (tenant.clone(), Vec::new());
    for keyring in keyrings {
        let unowned = tenant
            .keys
            .iter()
            .filter(|(_, key)| key.keyring == keyring && !key.is_reserved && key.state == KeyState::Active);
        keys.extend(unowned.map(|(id, _)| *id).take(MAX_TRIED));
        let (future, mut key) = (KeyId::from_bytes(*keyring.as_bytes()), made_up_key(keyring, ""));
        key.is_reserved = true;
        state.put_key(future, Some(key));
        keys.push(future);
    }
    let draft = DraftFile {
        path: "the new policy".into(),
        draft: Draft { scope, text: text.to_owned(), policy: policy.clone() },
    };
    let context = EvaluationContext::of_state(&Arc::new(DocumentState::Tenant(state)), now).with(&[draft]);
    let enrolled =
        tenant.enrolments.values().filter_map(|enrolment| enrolment.holder()).map(|claim| claim.facts.clone());
    let machines: Vec<_> = enrolled.take(MAX_TRIED).chain([other_facts()]).collect();
    // For the line of each permit that has applied: the approvals that it names, unless they have mattered.
    let mut idle: BTreeMap<usize, Option<usize>> = BTreeMap::new();
    for (key, facts) in keys.iter().flat_map(|key| machines.iter().map(move |facts| (key, facts))) {
        let is_owned = context.tenant().keys.get(key).is_some_and(|key| key.is_reserved);
        context.ask(key, facts, |scopes, request| {
            for is_owner in [false, is_owned] {
                let with = |approvals| PolicyRequest { approvals, is_owner, ..*request };
                let applying = |approvals| {
                    let policies = context.explainer.explain(scopes, &with(approvals)).policies.into_iter();
                    let rules = policies.filter(|policy| policy.scope == scope).flat_map(|policy| policy.rules);
                    Vec::from_iter(
                        rules
                            .filter(|rule| rule.permits && rule.applies && (is_owner || !rule.is_for_owners))
                            .map(|rule| rule.line),
                    )
                };
                let (without, matter) = (applying(0), !evaluate(scopes, &with(0)).allowed);
                for line in applying(APPROVALS).into_iter().filter(|line| !without.contains(line)) {
                    let named = idle
                        .entry(line)
                        .or_insert_with(|| (1..=APPROVALS).find(|number| applying(*number).contains(&line)));
                    named.take_if(|_| matter);
                }
            }
        });
    }
    let Some((line, number)) = idle.into_iter().find_map(|(line, named)| Some((line, named?))) else { return Ok(()) };
    let what = format!(
        "the approvals in line {line} would never matter, because another permit gives the same keys without them"
    );
    Err(AdminError::new(ErrorKind::Policy, what).hint(format!(
        "to require them, write this instead:\n  \
         forbid (principal, action == Action::\"release\", resource) unless {{ context.approvals >= {number} }};"
    )))
}
