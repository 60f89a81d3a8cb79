//! A tenant with a leased key and an enrolled instance.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_documents::*;
use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::assembly::assemble;
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::*;
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::{Millis, WallTime};

/// A time shortly after the last statement.
pub const NOW: WallTime = WallTime(10_000);

/// Folds the statements of a document.
pub fn folded(builder: &DocumentBuilder) -> Document {
    assemble(builder.statements().to_vec()).expect("a whole document").document
}

pub(crate) struct TestTenant {
    pub tenant: DocumentBuilder,
    pub keyring: KeyringId,
    pub key: KeyId,
}

impl TestTenant {
    /// Creates the key `dev/volumes/disk`, a policy that permits everything, and the agent `agent`, bound to `i-1`.
    pub fn new() -> Self {
        let mut tenant = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let root = tenant.root(&["ann", "bob"], 3, 1);
        for node in NODES {
            tenant.sign(node, &vote("agent", "i-1"));
        }
        tenant.sign("ann", &policy("permit(principal, action, resource);"));
        let namespace = tenant.namespace("ann", None, "dev");
        let generation = Generation { number: 1, public: [1; 32], capsule: blob("capsule"), hybrid: None };
        let class = CustodyClass::Leased { generation, lease: Millis::seconds(60) };
        let new = NewKeyring { nonce: nonce("volumes"), namespace, name: "volumes".into(), root, class };
        tenant.sign("ann", &Body::CreateKeyring(new));
        let keyring = keyring_id(&tenant.document(), &who("ann"), &nonce("volumes"));
        let version = WrappedVersion { generation: 1, ..version("disk") };
        let new = NewKey { nonce: nonce("disk"), keyring, name: "disk".into(), version, owner: None };
        tenant.sign("ann", &Body::CreateKey(new));
        let key = key_id(&tenant.document(), &who("ann"), &nonce("disk"));
        Self { tenant, keyring, key }
    }

    /// Returns the tenant as nodes see it.
    pub fn view(&self) -> Arc<TenantView> {
        view(&folded(&self.tenant))
    }
}

/// Returns a tenant as nodes see it.
pub fn view(document: &Document) -> Arc<TenantView> {
    let view = TenantView::build(document.state(), None, Ciphertexts::default(), &mut BTreeMap::new());
    Arc::new(view.expect("a tenant's document"))
}
