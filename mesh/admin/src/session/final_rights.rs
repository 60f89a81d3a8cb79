//! Asks nodes when the rights of a tenant become final.
//!
//! A new tenant gets its first block within a second, so commands wait for it ([`settled_document`]). Each voter
//! reports in its status what it waits for.

use std::time::Duration;

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::api::FinalityConditions;
use keymesh_wire::ids::{DocumentId, NodeId};

use super::connect::{self, FetchedDocument, FetchedTenant, NodeSelection};
use super::env::Env;
use crate::error::AdminError;
use crate::report::final_rights::{Awaited, FIRST_BLOCK_TIME};

/// Fetches a tenant's document like [`connect::tenant_document`]. If the tenant was just created, waits until its rights
/// are final, because most changes need that.
pub(crate) fn settled_document(
    env: &Env,
    named: Option<&str>,
    targets: NodeSelection,
) -> Result<FetchedTenant, AdminError> {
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
        let mut answers = Vec::new();
        let statuses = connect::statuses(env, &doors, mesh).into_iter().filter_map(|(_, answer)| answer.ok());
        for status in statuses.filter(|status| votes(&status.node)) {
            let Some(held) = status.documents.into_iter().find(|held| held.document == document) else { continue };
            // This node got the first block after the tenant was read.
            let is_final = (held.block > 0).then(|| FinalityConditions { missing: Vec::new(), at: Some(env.now()) });
            answers.extend(held.awaited_rights.or(is_final).map(|awaited| (status.node, awaited)));
        }
        Self::from_answers(&answers)
    }
}
