//! Keeps a repeated job from undoing a revocation: only admins, whose statements are endorsed, undo those of others.

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;

use super::env::Env;
use super::names::principal_names;
use crate::error::{AdminError, ErrorKind};

/// Returns an error if this statement gives `what` again that someone else has revoked, or a warning if the signer may do that.
pub fn check(env: &Env, tenant: &TenantState, signer: &PrincipalId, body: &Body, what: &str) -> Result<(), AdminError> {
    let Some(revoked) = tenant.undone_by(body) else { return Ok(()) };
    let by = principal_names(env, tenant).name(&revoked.by);
    if revoked.by != *signer && !tenant.is_admin(signer) {
        return Err(AdminError::new(
            ErrorKind::NotEntitled,
            format!("{by} has revoked {what}, and only admins undo that"),
        )
        .hint("nothing was changed. If the key was stolen, use a new one; otherwise, let an admin run this command"));
    }
    env.progress(format!(
        "WARNING: {by} has revoked {what}, and this undoes the revocation. If the key was stolen, revoke it again"
    ));
    Ok(())
}
