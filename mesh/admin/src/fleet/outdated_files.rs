//! Warns before a change after which the join files of fleets can fail.
//!
//! Nodes do not know when admins wrote these files, or which launch templates have them. A file needs the root of its fleet's
//! keyring, and one of its nodes to be in the mesh. That node names the others, so a change of custodians breaks no file.

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, NewFleet, NodeCard};
use keymesh_wire::ids::RootId;
use keymesh_wire::printable::shell_word;

use crate::session::env::Env;
use crate::session::equal_proposal;
use crate::text::format::printable;
use crate::warning::WarningKind;

/// Warns for the fleets whose keyrings are about to leave this root.
pub(crate) fn before_root_replacement(env: &Env, tenant: &TenantState, root: RootId) {
    let moves = |fleet: &&NewFleet| tenant.keyrings.get(&fleet.keyring).is_some_and(|keyring| keyring.root == root);
    let what = "pin the old root. After the replacement, machines with such a file cannot create keys for new disks";
    fleets(tenant).filter(moves).for_each(|fleet| warn(env, tenant, fleet, what));
}

/// Warns if a node that is about to leave the mesh has ever served this tenant.
pub(crate) fn before_removal(env: &Env, document: &Document, card: &NodeCard) {
    let Some(tenant) = document.tenant() else { return };
    if tenant.nodes.contains_key(&card.node) || equal_proposal::done(document, &Body::DisplaceNode(card.node)).is_some()
    {
        let what = format!("may name {}. New machines cannot join once all nodes in their file have left", card.name);
        fleets(tenant).for_each(|fleet| warn(env, tenant, fleet, &what));
    }
}

/// Warns before a tenant continues on other nodes.
pub(crate) fn before_restore(env: &Env, tenant: &TenantState) {
    let what =
        "name the previous nodes. Machines with such a file find the new ones only if these have the same addresses";
    fleets(tenant).for_each(|fleet| warn(env, tenant, fleet, what));
}

fn fleets(tenant: &TenantState) -> impl Iterator<Item = &NewFleet> {
    tenant.fleets.values().map(|fleet| &fleet.definition).filter(|fleet| tenant.denial_of_fleet(&fleet.name).is_none())
}

fn warn(env: &Env, tenant: &TenantState, NewFleet { name, .. }: &NewFleet, what: &str) {
    let command = format!("keymesh fleet file {name} --tenant {}", shell_word(&tenant.name));
    env.warn(
        WarningKind::JoinFile,
        printable(&format!(
            "the join files of fleet {name} {what}. Afterwards, run `{command}`, and update the launch template"
        )),
    );
}
