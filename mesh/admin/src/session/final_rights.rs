//! Asks nodes when the rights of a tenant become final, and when the newest rules apply to it.
//!
//! A new tenant gets its first block within a second, so commands wait for it ([`settled_document`]). In a tenant whose
//! nodes were upgraded, each voter decides independently when to agree to a block, and reports in its status what it
//! waits for.

use std::time::Duration;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_wire::api::FinalityConditions;
use keymesh_wire::ids::{DocumentId, NodeId};

use super::connect::{self, FetchedDocument, FetchedTenant, NodeSelection};
use super::env::Env;
use crate::error::AdminError;
use crate::report::final_rights::{Awaited, AwaitedUpgrade, FIRST_BLOCK_TIME};
use crate::session::names::principal_names;
use crate::session::node_levels::node_levels;

/// Fetches a tenant's document like [`connect::tenant_document`]. If the tenant was just created, waits until its rights
/// are final, because many changes need that.
pub fn settled_document(env: &Env, named: Option<&str>, targets: NodeSelection) -> Result<FetchedTenant, AdminError> {
    let mut pause = Duration::from_millis(50);
    loop {
        let read = connect::tenant_document(env, named, targets)?;
        if !settles_soon(env, &read.held) {
            return Ok(read);
        }
        env.platform.sleep(pause);
        pause = (pause * 2).min(Duration::from_secs(1));
    }
}

/// Returns true if a tenant was just created and its nodes are about to agree on the first block.
fn settles_soon(env: &Env, held: &FetchedDocument) -> bool {
    let created = held.document.graph().entries()[0].statement.time();
    let is_new = held.tenant().block == 0 && env.now().distance(created) < FIRST_BLOCK_TIME;
    is_new && matches!(Awaited::ask(env, held.tenant()), Awaited::Time(at) if at < created.plus(FIRST_BLOCK_TIME))
}

impl Awaited {
    /// Queries the nodes.
    pub fn ask(env: &Env, tenant: &PartialState) -> Self {
        let Ok(mesh) = env.mesh() else { return Self::Unknown };
        let doors = match env.mesh_document() {
            Ok(held) => connect::all_doors(env, &held.document),
            Err(_) => env.doors(),
        };
        // The custodians confirm the rights or, before there is a root, the tenant's nodes.
        let root = tenant.live_root();
        let votes = |node: &NodeId| match root {
            Some(root) => root.committees.iter().any(|committee| committee.spec.members.contains(node)),
            None => tenant.nodes().contains_key(node),
        };
        let document = DocumentId::from(tenant.id());
        let (mut answers, mut has_older) = (Vec::new(), false);
        let statuses = connect::statuses(env, &doors, mesh).into_iter().filter_map(|(_, answer)| answer.ok());
        for status in statuses.filter(|status| votes(&status.node)) {
            has_older |= status.level < EVERY_DOCUMENT;
            let Some(held) = status.documents.into_iter().find(|held| held.document == document) else { continue };
            // This node got the first block after the tenant was read.
            let is_final = (held.block > 0).then(|| FinalityConditions { missing: Vec::new(), at: Some(env.now()) });
            answers.extend(held.awaited_rights.or(is_final).map(|awaited| (status.node, awaited)));
        }
        match Self::from_answers(&answers) {
            Self::Unknown if root.is_none() && has_older => Self::Root,
            awaited => awaited,
        }
    }
}

/// Queries the nodes and explains when the rights of a tenant become final.
fn awaited_words(env: &Env, tenant: &PartialState) -> String {
    Awaited::ask(env, tenant).describe(&principal_names(env, tenant), env.now())
}

/// Returns an error unless the tenant has final rights. Earlier releases cannot read these statements, and without
/// final rights, a node may still be downgraded to one.
pub fn ensure_final_rights(env: &Env, tenant: &PartialState) -> Result<(), AdminError> {
    if tenant.has_block() {
        return Ok(());
    }
    Err(AdminError::usage(format!(
        "this needs final rights, but the rights of tenant {} are not final yet. {}",
        tenant.name(),
        awaited_words(env, tenant)
    )))
}

/// Returns an error unless the rules and statements of this version apply to the tenant, which they do once all of its
/// nodes run it.
pub fn ensure_newest_rules(env: &Env, tenant: &PartialState) -> Result<(), AdminError> {
    if tenant.is_at_level_3() {
        return Ok(());
    }
    Err(AdminError::usage(format!(
        "this needs all nodes of tenant {} to run this version. {}",
        tenant.name(),
        AwaitedUpgrade::ask(env, tenant).describe()
    )))
}

/// Returns the error for a change that needs rules which the tenant's admins have not adopted yet.
pub fn needs_upgrade(tenant: &PartialState) -> AdminError {
    AdminError::usage(format!("tenant {} uses the rules of an earlier version", tenant.name()))
        .hint(format!("first run: keymesh tenant upgrade {}", tenant.name()))
}

impl AwaitedUpgrade {
    /// Queries the nodes.
    pub fn ask(env: &Env, tenant: &PartialState) -> Self {
        Self::new(&tenant.possible_servers(), EVERY_DOCUMENT, &node_levels(env), &principal_names(env, tenant))
    }
}

/// Returns an error unless the rules of this version apply to the mesh, which they do once all of its nodes run it.
pub fn ensure_newest_mesh_rules(document: &Document) -> Result<(), AdminError> {
    if document.blocks().level() >= EVERY_DOCUMENT {
        return Ok(());
    }
    Err(AdminError::usage("this needs all nodes of the mesh to run this version and to be connected")
        .hint("`keymesh status --all` shows the version of each node"))
}
