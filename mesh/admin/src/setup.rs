//! Reads how far the set-up of a planned mesh has come. [`SetUpStep`] chooses the next step, and the single operations take it.

use std::path::Path;

use keymesh_advisor::planner::{Milestone, Plan, SetUpStep};
use keymesh_wire::ids::TenantId;

use crate::error::{AdminError, ErrorKind};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::node_reports::query_nodes;
use crate::session::tenant_lookup;
use crate::tenant_file::{self, Extras, State};
use crate::text::format::list_words;

/// Returns the next step towards a plan whose tenant has this file, or `None` at the end. Selects the tenant once it exists.
///
/// # Errors
/// [`ErrorKind::Usage`] if the set-up cannot continue. Other errors can end, because nodes may be starting.
pub fn next(env: &mut Env, plan: &Plan, file: Option<&Path>) -> Result<Option<SetUpStep>, AdminError> {
    if env.context.mesh.is_none() {
        return Ok(Some(SetUpStep::open(Milestone::Mesh)));
    }
    if env.doors().is_empty() {
        return Ok(Some(SetUpStep::open(Milestone::Nodes)));
    }
    let name = &plan.answers.name;
    let id = match env.context.tenants.get(name) {
        Some(id) => *id,
        None => {
            if let Some(other) = env.context.tenants.keys().next() {
                let what = format!("this mesh is set up for the tenant {other}, but the plan is for {name}");
                return Err(AdminError::usage(what)
                    .hint("for another mesh, use a new directory, and name a new context with --context FILE"));
            }
            let step = SetUpStep::before_tenant(plan, env.mesh_document()?.mesh());
            let Some(id) = unsaved_tenant(env, name, step.milestone)? else { return Ok(Some(step)) };
            env.context.tenants.insert(name.clone(), id);
            env.context.tenant.get_or_insert(id);
            env.save()?;
            id
        }
    };
    env.set_tenant_flag(Some(id.to_string()));
    let read = connect::tenant_document(env, None, NodeSelection::All)?;
    if read.held.tenant().is_retired {
        return Err(AdminError::usage(format!("tenant {name} is retired")).hint("give the plan another name"));
    }
    // The step that applies the file reports its errors.
    let is_applied = |file| {
        tenant_file::compare(env, file, Extras::Keep)
            .is_ok_and(|difference| matches!(difference.describe().state, State::Kept | State::InEffect))
    };
    Ok(SetUpStep::in_tenant(read.held.tenant(), plan.accepted_provider.as_deref(), || file.is_none_or(is_applied)))
}

/// Returns the tenant that this user created under this name, if the context lacks it because the command was interrupted.
fn unsaved_tenant(env: &Env, name: &str, next: Milestone) -> Result<Option<TenantId>, AdminError> {
    let id = match tenant_lookup::tenant_id(env, Some(name)) {
        Ok(id) => id,
        Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
        Err(_) if next != Milestone::Tenant => return Ok(None),
        // The only node that got the tenant could be down, and a second tenant of the name would be permanent.
        Err(_) => {
            let silent =
                Vec::from_iter(query_nodes(env)?.1.into_iter().filter(|node| !node.is_up()).map(|node| node.name));
            let what = format!("a new tenant needs all nodes, and no answer comes from {}", list_words(&silent));
            return if silent.is_empty() { Ok(None) } else { Err(AdminError::new(ErrorKind::NoNode, what)) };
        }
    };
    let read = connect::tenant_document(env, Some(&id.to_string()), NodeSelection::First)?;
    let creator = read.held.document.graph().entries().first().map(|entry| entry.statement.author());
    if creator != Some(env.signer()?.principal()) {
        return Err(AdminError::usage(format!("another key has created the tenant {name}, {id}")).hint(format!(
            "check it with `keymesh tenant show {id}`, and continue with the single commands in plan.md"
        )));
    }
    Ok(Some(id))
}

/// Returns true if the set-up of the tenant with this name makes no further proposals. This is for colleagues, who lack the plan.
pub fn is_past_proposals(env: &Env, tenant: &str) -> bool {
    connect::tenant_document(env, Some(tenant), NodeSelection::First).is_ok_and(|read| {
        let tenant = read.held.tenant();
        SetUpStep::in_tenant(tenant, None, || !tenant.fleets.is_empty())
            .is_none_or(|step| step.milestone >= Milestone::Drill)
    })
}
