//! Manages the Cedar policies of a scope. Policies are checked here, as every node checks them, before they are signed. The
//! modules below test, explain and compare them.

pub(crate) mod approval_logs;
mod cases;
pub mod edit;
pub mod evaluation_context;
pub mod explain;
pub mod extend;
pub mod history;
mod idle_approvals;
pub mod owners;
mod preview;
pub(crate) mod prospect;
mod record_file;
mod render;
pub mod replay;
pub mod requests;
pub mod show;
pub mod test;

use std::path::Path;
use std::sync::Arc;

use evaluation_context::read;
use keymesh_advisor::effects::Warning;
use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_advisor::policy::review::unmeasured;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::tenant::Enrolment;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::{Body, CustodyClass, NewPolicy, Scope};
use keymesh_wire::ids::KeyringId;
use preview::{Preview, ScopeCheck, TextCheck};
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::{clock, names, partial_tenant};
use crate::text::format::list_words;
use crate::text::names::scope_path;
use crate::warning::WarningKind;

/// Proposes the policy in a file for a scope; without a file, the text that admins wrote together. The plan has an impact if the
/// policy looks like a mistake.
pub fn set(env: &Env, scope: &str, file: Option<&Path>) -> Result<Plan, AdminError> {
    propose(env, scope, file.map(read).transpose()?)
}

/// Like [`set`], for a text.
pub(crate) fn set_text(env: &Env, scope: &str, text: String) -> Result<Plan, AdminError> {
    propose(env, scope, Some(evaluation_context::parsed(Path::new(&format!("the text for {scope}")), text)?))
}

fn propose(env: &Env, scope: &str, given: Option<(String, Policy)>) -> Result<Plan, AdminError> {
    let mut changes = match ChangeSet::on_tenant(env) {
        Err(refused @ AdminError { kind: ErrorKind::Refused, .. }) => {
            return given.map_or(Err(refused), |(text, policy)| set_unseen(env, scope, &text, &policy));
        }
        changes => changes?,
    };
    let place = names::scope(changes.held.tenant(), scope)?;
    let (text, policy) = match given {
        Some(given) => given,
        None => evaluation_context::parsed(
            Path::new(&format!("the text for {scope}")),
            edit::written(&changes.held.document, &place, scope)?,
        )?,
    };
    idle_approvals::refuse(changes.held.tenant(), place, &text, &policy, clock::best(env))?;
    let advice = approval_advice(changes.held.tenant(), &place, &policy);
    let logs = approval_logs::read(env, changes.doors(), changes.held.tenant(), None);
    let preview = Preview::of(changes.held.document.state(), place, &text, &policy, clock::best(env), &logs);
    for line in preview.lines().into_iter().chain(advice) {
        env.progress(line);
    }
    changes.leave_to_command(|warning| {
        matches!(warning, Warning::PolicyMistake { .. } | Warning::ForbidRemoved { .. } | Warning::LosesKeys(_))
    });
    changes.decide(env, &Body::SetPolicy(NewPolicy { scope: place, text }))?;
    let (doubts, scope) = (preview.doubts(), scope.to_owned());
    let doubt = (!doubts.is_empty()).then(|| format!("This policy {}.", list_words(&doubts)));
    Ok(Draft::of(env, changes).warn(doubt.into_iter().collect()).send(NodeSelection::All, move |_, sent| {
        let what = if sent.is_effective() { "set" } else { "proposed" };
        let weakens =
            preview.weakens.iter().map(|forbid| format!("WARNING: this removes an existing forbid: {forbid}"));
        sent.outcome(format!("{what} the policy of {scope}")).lines(weakens).facts(&preview)
    }))
}

/// Checks the text of a policy. Needs no node.
pub fn check_text(file: &Path) -> Result<TextCheck, AdminError> {
    let (text, policy) = read(file)?;
    let warnings = unmeasured(&text, &policy).iter().map(ToString::to_string).collect();
    Ok(TextCheck { file: file.display().to_string(), rules: policy.rules(), warnings })
}

/// Checks a policy for a scope: finds likely mistakes, and instances that would lose or gain keys.
pub fn check(env: &Env, scope: &str, file: &Path) -> Result<ScopeCheck, AdminError> {
    let (text, policy) = read(file)?;
    let read = match connect::tenant_document(env, None, NodeSelection::All) {
        Err(AdminError { kind: ErrorKind::Refused, .. }) => return check_unseen(env, scope, file, &text, &policy),
        read => read?,
    };
    let tenant = read.held.tenant();
    let place = names::scope(tenant, scope)?;
    idle_approvals::refuse(tenant, place, &text, &policy, clock::best(env))?;
    let logs = approval_logs::read(env, &read.doors, tenant, None);
    let preview = Preview::of(read.held.document.state(), place, &text, &policy, clock::best(env), &logs);
    Ok(checked(file, &policy, preview))
}

/// Returns a note about a policy that requires approvals, before it is set for a scope.
fn approval_advice(tenant: &TenantState, scope: &Scope, policy: &Policy) -> Option<String> {
    if !policy.reads("approvals") {
        return None;
    }
    let is_there = |id: &KeyringId| tenant.covers(scope, &Scope::Keyring(*id));
    let leased = tenant.keyrings.iter();
    let leased = leased.filter(|(id, ring)| matches!(ring.class, CustodyClass::Leased { .. }) && is_there(id));
    let leased: Vec<String> = leased.map(|(id, _)| scope_path(tenant, &Scope::Keyring(*id))).collect();
    leased.first().map(|first| {
        let more = if leased.len() > 1 { format!(" and {} more", leased.len() - 1) } else { String::new() };
        format!(
            "note: {first}{more}: in a leased keyring, only the lessee checks approvals; in a keyring of class quorum, \
             every custodian does"
        )
    })
}

/// The facts about a policy that was set by a user who cannot see its effect.
#[derive(Debug, Serialize)]
struct UnseenPolicy {
    scope: Scope,
}

/// Sets the policy of a namespace for a user whose roles show no other parts of the tenant, and so no instances.
fn set_unseen(env: &Env, scope: &str, text: &str, policy: &Policy) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| {
        let mut changes = ChangeSet::on_part(env, part)?;
        let place = names::scope(changes.held.tenant(), scope)?;
        idle_approvals::refuse(changes.held.tenant().assume_loaded(), place, text, policy, clock::best(env))?;
        unmeasured(text, policy).iter().for_each(|finding| env.warn(WarningKind::WiderAccess, finding));
        changes.decide(env, &Body::SetPolicy(NewPolicy { scope: place, text: text.to_owned() }))?;
        let what = format!("set the policy of {scope}. Your roles do not show which machines lose or gain keys by it");
        Ok(Draft::of(env, changes)
            .send(NodeSelection::All, move |_, sent| sent.outcome(what).facts(UnseenPolicy { scope: place })))
    })
}

/// Checks a policy for a user whose roles show one namespace and no instances: only the text, and what it replaces.
fn check_unseen(env: &Env, scope: &str, file: &Path, text: &str, policy: &Policy) -> Result<ScopeCheck, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| {
        let tenant = part.tenant();
        let place = names::scope(tenant, scope)?;
        let state = Arc::new(DocumentState::Tenant(tenant.assume_loaded().clone()));
        let preview = Preview::of(&state, place, text, policy, clock::best(env), &ApprovalLogs::default());
        Ok(checked(file, policy, preview.without_instances(tenant)))
    })
}

fn checked(file: &Path, policy: &Policy, preview: Preview) -> ScopeCheck {
    ScopeCheck { file: file.display().to_string(), rules: policy.rules(), preview }
}

/// Returns the instances of a tenant with this full id, or this id in the cloud's console.
fn instances<'t>(tenant: &'t TenantState, text: &str) -> Vec<(&'t String, &'t Arc<Enrolment>)> {
    let text = text.trim();
    if let Some(known) = tenant.enrolments.get_key_value(text) {
        return vec![known];
    }
    tenant.enrolments.iter().filter(|(id, _)| crate::session::subject::is_called(id, text)).collect()
}
