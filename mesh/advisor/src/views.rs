//! Prepares several states of one tenant for decisions.

use std::sync::Arc;

use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::DocumentState;
use keymesh_mesh::view::{PolicyCache, TenantView};

/// Builds each view from the previous one, so that it costs only as much as the states differ.
#[derive(Debug, Default)]
pub struct Views {
    policies: PolicyCache,
    last: Option<Arc<TenantView>>,
}

impl Views {
    /// Returns `None` for the state of a mesh.
    pub fn of(&mut self, state: &Arc<DocumentState>) -> Option<Arc<TenantView>> {
        let (blobs, last) = (Ciphertexts::default(), self.last.as_deref());
        self.last = TenantView::rebuild(state, None, blobs, &mut self.policies, last, |_, _| None).map(Arc::new);
        self.last.clone()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, NewPolicy, Scope};

    use super::*;
    use crate::test_tenant::{TestTenant, folded};

    #[test]
    fn a_policy_is_parsed_once_for_all_proposals() {
        let fixture = TestTenant::new();
        let (document, mut views) = (folded(&fixture.tenant), Views::default());
        let mut parsed = |state| views.of(&state).expect("a tenant").policies[&Scope::Tenant][0].1.clone();
        let first = parsed(document.state().clone());
        for effect in ["permit", "forbid"] {
            let (scope, text) = (Scope::Keyring(fixture.keyring), format!("{effect} (principal, action, resource);"));
            let after = document.after(&[Body::SetPolicy(NewPolicy { scope, text })]).expect("a state");
            assert!(Arc::ptr_eq(&first, &parsed(after)));
        }
    }
}
