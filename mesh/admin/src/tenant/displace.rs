//! Removes a tenant from a node, and says what that means for the node's shares.
//!
//! It refuses to displace a running node without which keys would no longer be released.

use std::collections::BTreeSet;

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, StatementId};
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::{self, principal_names};
use crate::session::{equal_proposal, presence};
use crate::text::names::Names;
use keymesh_advisor::situation::{Operation, Situation, Stop, Surroundings};

/// The fields that the command adds to the JSON of its statement.
#[derive(Debug, Serialize)]
pub(super) struct Displaced {
    pub node: NodeId,
    /// The number of roots with a share on the node.
    pub shares: usize,
}

/// Proposes to displace a node. With `force`, also if keys are not released without it.
pub fn propose(env: &Env, who: &str, force: bool) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let node = match names::placed_node(tenant, &names, who) {
        Err(unknown) => displaced_before(env, &changes.held.document, who).ok_or(unknown)?,
        placed => placed?,
    };
    let name = names.name(&node);
    if !force {
        ensure_releases_continue(env, tenant, &names, &node, "pass --force")?;
    }
    let mut warnings: Vec<String> = Vec::new();
    for root in tenant.kept_roots().filter(|root| root.has_custodian(&node)) {
        let alone = Situation::of_root(tenant, root, &Surroundings::of_document(tenant, &names));
        let opens = alone.after([&Body::DisplaceNode(node)]).shortfall(Operation::BlindRelease).is_none();
        warnings.push(match opens || !tenant.needs_root(root) {
            true => format!("{name} is a custodian of {}; once this takes effect, its share cannot be used", root.id),
            false => format!(
                "without {name}, too few custodians are left to open the keys under {}. Do not erase their disks",
                root.id
            ),
        });
    }
    let displaced = Displaced { node, shares: warnings.len() };
    warnings.extend(tenant.has_last_set_secret(&node).then(|| {
        "the present custodians have not taken over all its set secrets. Keep its disk until `keymesh tenant \
         post-quantum` waits for no one, or protected keys can be lost"
            .to_owned()
    }));
    changes.add(env, &Body::DisplaceNode(node))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
        let outcome = sent.outcome(format!("proposed to displace {name}"));
        outcome.facts(displaced).warnings(&warnings)
    }))
}

/// Returns an error if a proposal displaces a node that the tenant needs. It may not have needed it when that was proposed.
pub(crate) fn ensure_endorsable(env: &Env, document: &Document, proposal: &StatementId) -> Result<(), AdminError> {
    let body = document.graph().get(proposal).and_then(|statement| statement.body());
    let (Some(Body::DisplaceNode(node)), Some(tenant)) = (body, document.tenant()) else { return Ok(()) };
    let names = principal_names(env, tenant);
    ensure_releases_continue(env, tenant, &names, node, &format!("run `keymesh revoke {}`", names.name(node)))
}

/// Returns an error if keys are released now, but not without this node. `to_force` is the advice for forcing it.
fn ensure_releases_continue(
    env: &Env,
    tenant: &TenantState,
    names: &Names,
    node: &NodeId,
    to_force: &str,
) -> Result<(), AdminError> {
    let Some(stop) = stop_without(tenant, names, &[Body::DisplaceNode(*node)]) else { return Ok(()) };
    // Admins have to be able to displace nodes that were destroyed.
    if presence::running(env, env.mesh_document()?, &BTreeSet::from([*node]))?.is_empty() {
        return Ok(());
    }
    let name = names.name(node);
    Err(AdminError::usage(format!("without {name}, {}", stop.effect()))
        .hint(format!("{}; if {name} was stolen, {to_force}", stop.remedy(""))))
}

/// Returns the releases that these displacements would stop. A node that is only stopped can return, so it counts.
pub(crate) fn stop_without(tenant: &TenantState, names: &Names, displacements: &[Body]) -> Option<Stop> {
    let before = Situation::of_tenant(tenant, &Surroundings::of_document(tenant, names));
    // Custodians that count approvals are needed for changes, too, which a displacement may stop.
    let releases = before.releases().filter(|release| *release != Operation::ApprovedRelease);
    Stop::by(&before, displacements, releases.chain([Operation::OldRelease]))
}

/// Returns a member of the mesh that was displaced from the tenant, by its name or id.
fn displaced_before(env: &Env, tenant: &Document, text: &str) -> Option<NodeId> {
    let node = names::node(env.mesh_state()?, text).ok()?.node;
    equal_proposal::done(tenant, &Body::DisplaceNode(node)).map(|_| node)
}
