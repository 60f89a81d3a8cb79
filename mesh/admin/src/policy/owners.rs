//! The permit that gives machines the keys that they own.

use std::sync::Arc;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::permits::FOR_OWNERS;
use keymesh_advisor::policy::review::other_facts;
use keymesh_advisor::words;
use keymesh_mesh::policy::facts::OWNS;
use keymesh_mesh::policy::{PolicyRequest, evaluate};
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::{Body, InstanceFacts, NewPolicy, Scope};
use keymesh_wire::ids::{KeyId, KeyringId};

use super::evaluation_context::EvaluationContext;
use super::extend;
use super::test::{APPROVALS, made_up_key};
use crate::error::{AdminError, ErrorKind};
use crate::session::env::Env;
use crate::session::partial_tenant::PartialTenant;
use crate::text::format::list_words;
use crate::text::names::{key_path, scope_path};

/// The id under which policies are evaluated for a key that does not exist yet.
const FUTURE_KEY: KeyId = KeyId::from_bytes([0; 32]);

/// The change that a keyring needs so that machines get the keys that they own.
#[derive(Debug, Default)]
pub(crate) struct OwnersPermit {
    /// The policy to propose, unless one in force has a permit for owners.
    pub policy: Option<NewPolicy>,
    /// Lines for the user: about wider permits, and about conditions that apply.
    pub warnings: Vec<String>,
    /// True if the warnings name permits that need no ownership.
    pub(crate) has_wider_permits: bool,
}

/// Makes sure that a permit for owners covers a keyring. Call [`PartialTenant::fix_parents`] before signing the policy.
///
/// # Errors
/// Below level 5; if a person wrote a policy for the keyring without such a permit, unless one `is_wanted`; and as
/// [`extend::with_permits`].
pub(crate) fn ensure_permit(
    env: &Env,
    part: &mut PartialTenant,
    keyring: KeyringId,
    is_wanted: bool,
) -> Result<OwnersPermit, AdminError> {
    let (mut tenant, scope) = (part.tenant().assume_loaded().clone(), Scope::Keyring(keyring));
    let mut future = made_up_key(keyring, "");
    future.is_reserved = true;
    tenant.put_key(FUTURE_KEY, Some(future));
    let context = EvaluationContext::of_state(&Arc::new(DocumentState::Tenant(tenant)), env.now());
    let (tenant, path) = (context.tenant(), scope_path(context.tenant(), &scope));
    let explanation = context.ask(&FUTURE_KEY, &other_facts(), |scopes, request| {
        context.explainer.explain(scopes, &PolicyRequest { is_owner: true, ..*request })
    });
    let explanation = explanation.ok_or_else(|| AdminError::not_found("keyring", &path, tenant.name.clone()))?;
    let mut warnings = Vec::from_iter(context.wider_permits(&explanation, &format!("the keys of {path}")));
    let has_wider_permits = !warnings.is_empty();
    let written = permits::scopes_with_other_rules(tenant, &FUTURE_KEY);
    let permits = explanation.policies.iter().flat_map(|policy| &policy.rules).filter(|rule| rule.permits);
    let for_keyring = permits.filter(|rule| rule.false_conditions().all(|one| !one.text.starts_with("resource")));
    let mut facts = for_keyring.flat_map(|rule| &rule.conditions).flat_map(|condition| &condition.facts);
    // An exception for one machine is no permit for the other owners.
    let mut around =
        tenant.policies.iter().filter(|(outer, _)| tenant.covers(outer, &scope)).flat_map(|(_, heads)| heads);
    let has_rule = around.any(|head| permits::has_rule_about_owners(&head.text));
    let is_written = !written.is_empty() && !is_wanted && has_rule && facts.any(|fact| fact.name == OWNS);
    if is_written || has_permit(tenant, &scope) {
        let note = format!("note: the rules of {} decide whether owners get their keys", paths(tenant, &written));
        warnings.extend((!written.is_empty()).then_some(note));
        return Ok(OwnersPermit { policy: None, warnings, has_wider_permits });
    }
    if !written.is_empty() && !is_wanted {
        let what = format!("a person wrote the policy of {}, and it has no permit for owners", paths(tenant, &written));
        return Err(AdminError::new(ErrorKind::Policy, what).hint(format!(
            "add one that requires context.owns, or make an exception from its conditions in {path}: pass --permit"
        )));
    }
    Ok(OwnersPermit {
        policy: Some(extend::with_permits(part, scope, &[FOR_OWNERS.to_owned()])?),
        warnings,
        has_wider_permits,
    })
}

/// Returns true if the permit for owners is in force in a place.
pub(crate) fn has_permit(tenant: &TenantState, place: &Scope) -> bool {
    let mut around = tenant.policies.iter().filter(|(scope, _)| tenant.covers(scope, place));
    around.any(|(_, heads)| heads.iter().all(|head| permits::has_line(&head.text, FOR_OWNERS)))
}

/// Names these scopes.
pub(crate) fn paths(tenant: &PartialState, scopes: &[Scope]) -> String {
    list_words(&scopes.iter().map(|scope| scope_path(tenant, scope)).collect::<Vec<_>>())
}

/// Names the owner of a key and the commands that lend or move it, if only as its owner a machine would get the key.
pub(super) fn if_assigned(
    context: &EvaluationContext,
    facts: &InstanceFacts,
    key: &KeyId,
) -> Option<(String, Vec<String>)> {
    let helps = context.ask(key, facts, |scopes, request| {
        let permits =
            |is_owner| evaluate(scopes, &PolicyRequest { is_owner, approvals: APPROVALS, ..*request }).allowed;
        !permits(request.is_owner) && permits(true)
    });
    let owner = words::owner(context.tenant().keys.get(key)?.owner.as_deref());
    let (tenant, instance) = (context.tenant(), &facts.instance);
    let path = key_path(tenant, key);
    let lend = format!("a loan, if this machine has a copy of the disk: keymesh key lend {path} {instance}");
    let lend = tenant.has(Rule::DISKS_HAVE_SUCCESSORS).then_some(lend);
    let assign = format!("this machine as its only owner: keymesh key assign {path} {instance}");
    let (why, assign) = match tenant.keys.get(key)?.loan_to(facts) {
        Some(_) => (format!("{owner} owns the key, and the loan to this machine has ended"), None),
        None => (format!("{owner} owns the key"), Some(assign)),
    };
    helps?.then(|| (why, lend.into_iter().chain(assign).collect()))
}

/// Returns the path of the scope to whose policy a proposal adds the permit for owners, if it changes nothing else.
pub(crate) fn permits_owners(body: &Body, tenant: &PartialState) -> Option<String> {
    let Body::SetPolicy(new) = body else { return None };
    let added = permits::added_text(in_force(tenant, &new.scope)?, &new.text)?;
    (added == permits::FOR_OWNERS).then(|| scope_path(tenant, &new.scope))
}

/// Returns the text of a scope's policy, unless it has several.
pub(crate) fn in_force<'t>(tenant: &'t PartialState, scope: &Scope) -> Option<&'t str> {
    match permits::final_policies(tenant, scope)[..] {
        [] => Some(""),
        [text] => Some(text),
        _ => None,
    }
}
