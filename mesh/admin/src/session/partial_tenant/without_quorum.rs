//! Reads a tenant if the selected nodes are no quorum of its custodians.
//!
//! Admins and auditors then read the signed statements. Approvers and teams may read only their part, which is not
//! signed, so they always need a quorum to confirm it.

use keymesh_wire::entries::TenantOverview;
use keymesh_wire::ids::{DocumentId, TenantId};

use super::PartialTenant;
use crate::error::AdminError;
use crate::session::connect::{self, NodeSelection};
use crate::session::custodian_quorum::CustodianQuorum;
use crate::session::env::Env;
use crate::session::known_admins::{self, Memory};
use crate::session::tenant_lookup;

impl PartialTenant {
    /// Reads the whole document. If the signer may read only a part and selected nodes with `--node`, lets the other
    /// custodians confirm that part. The command still uses only the selected nodes for everything else.
    pub(super) fn without_quorum(env: &Env, targets: NodeSelection) -> Result<Self, AdminError> {
        let refusal = match Self::whole(env, targets) {
            Err(error) if error.is_denied() => error,
            read => return read,
        };
        let Some(tenant) = tenant_lookup::tenant_id(env, None).ok().filter(|tenant| shows_a_part(env, *tenant)) else {
            return Err(refusal);
        };
        let with_others = || {
            let doors = connect::every_door(env, &env.mesh_document().ok()?.document);
            let quorum = CustodianQuorum::connect_among(env, tenant, doors).filter(CustodianQuorum::agrees)?;
            // Only signed statements explain a tenant that has another name.
            let has_name = |name: &str| name.starts_with("ten_") || name == quorum.overview().name;
            if !env.tenant_flag().is_none_or(has_name) {
                return None;
            }
            Self::of_quorum(env, quorum)
        };
        if let Some(part) = env.has_node_flag().then(with_others).flatten() {
            return Ok(Self { doors: env.doors(), ..part }.noted(env));
        }
        if let Some(doubt) = doubt_about_part(env, tenant) {
            return Err(doubt);
        }
        let message = "your roles show only a part of the tenant, and too few custodians confirm that part".to_owned();
        let error = AdminError { message, hints: Vec::new(), ..refusal };
        Err(error.hint("try again later, or ask an admin, who needs only one node"))
    }
}

/// Returns an error if custodians confirm a history, and only this context's memory contradicts it.
fn doubt_about_part(env: &Env, tenant: TenantId) -> Option<AdminError> {
    let memory = match Memory::read(env, &tenant) {
        Ok(memory) => Some(memory).filter(|memory| memory.known.is_some())?,
        Err(damage) => return Some(damage),
    };
    let doors = connect::all_doors(env, &env.mesh_document().ok()?.document);
    let mut quorum = CustodianQuorum::connect_with(env, tenant, doors, &Memory::default())?;
    let is_doubted =
        quorum.confirmed_history(&Memory::default()).is_some() && quorum.confirmed_history(&memory).is_none();
    let reason = "this context remembers later roots or other admins";
    is_doubted.then(|| known_admins::outdated(&tenant, &quorum.overview().name, reason))
}

/// Returns true if one of the selected nodes shows the signer anything of the tenant.
fn shows_a_part(env: &Env, tenant: TenantId) -> bool {
    let (Ok(mesh), Ok(signer)) = (env.mesh(), env.signer()) else { return false };
    let path = format!("/v1/documents/{}/frame", DocumentId::from(tenant));
    let answers = connect::query_all(env, &env.doors(), |door| {
        connect::open_session(env, door, mesh, &*signer, tenant)?.get_json::<TenantOverview>(&path)
    });
    answers.iter().any(|(_, answer)| answer.is_ok())
}
