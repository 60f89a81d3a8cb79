//! Keeps a repeated job from undoing a revocation: only admins, whose statements are endorsed, undo those of others.

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;

use super::env::Env;
use super::names::principal_names;
use crate::error::{AdminError, ErrorKind};
use crate::warning::WarningKind;

/// Returns an error if this statement gives `what` again that someone else has revoked, or a warning if the signer may do that.
pub fn check(
    env: &Env,
    tenant: &PartialState,
    signer: &PrincipalId,
    body: &Body,
    what: &str,
) -> Result<(), AdminError> {
    let Some(revoked) = tenant.undone_by(body) else { return Ok(()) };
    let by = principal_names(env, tenant).name(&revoked.by);
    if revoked.by != *signer && !tenant.is_admin(signer) {
        return Err(AdminError::new(
            ErrorKind::NotEntitled,
            format!("{by} has revoked {what}, and only admins undo that"),
        )
        .hint("nothing was changed. If the key was stolen, use a new one; otherwise, let an admin run this command"));
    }
    env.warn(
        WarningKind::WiderAccess,
        format!("{by} has revoked {what}, and this undoes the revocation. If the key was stolen, revoke it again"),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use keymesh_wire::body::{NewRoles, Role, RoleGrant, RoleRevocation, Scope};

    use super::*;
    use crate::role;
    use crate::session::env::{Options, User};
    use crate::testing::document::{TestDocument, key_of};

    #[derive(Debug, Default)]
    struct Reader(Mutex<Vec<String>>);

    impl User for Reader {
        fn progress(&self, text: &str) {
            self.0.lock().expect("a lock").push(text.to_owned());
        }
    }

    /// `machine add` makes an admin a launcher in this way.
    #[test]
    fn no_statement_gives_a_revoked_role_again_without_a_warning() {
        let (folder, reader) = (tempfile::tempdir().expect("a folder"), Arc::new(Reader::default()));
        let options = Options { context: Some(folder.path().join("context.toml")), ..Options::default() };
        let env = Env::open(options, reader.clone()).expect("no context yet");
        let (principal, role, scope) = (key_of("ann").principal(), Role::Launcher, Scope::Tenant);
        let warnings = |tenant: &TestDocument| {
            let new = NewRoles { principal, name: "ann".into(), scope, roles: vec![role], until: None };
            role::statement(&env, tenant.state(), principal, new).expect("admins may do that");
            reader.0.lock().expect("a lock").iter().filter(|text| text.contains("bob has revoked")).count()
        };
        let mut tenant = TestDocument::tenant(1);
        assert_eq!(warnings(&tenant), 0);
        tenant.sign("ann", &Body::Grant(RoleGrant { principal, name: "ann".into(), role, scope }));
        tenant.sign("bob", &Body::RevokeGrant(RoleRevocation { principal, role, scope }));
        assert_eq!(warnings(&tenant), 1);
    }
}
