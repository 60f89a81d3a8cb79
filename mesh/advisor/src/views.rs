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
