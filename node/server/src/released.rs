//! Methods of earlier releases.

use keymesh_entries::reader;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{DocumentId, TenantId};
use keymesh_wire::suite::Level;

use crate::node::Node;
use crate::node::health::Health;
use crate::ops::Caller;

impl Node {
    #[doc(hidden)]
    pub fn ensure_client_knows(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        client: Level,
    ) -> Result<(), WireError> {
        reader::ensure_client_knows(&self.view(), caller, document, client)
    }
}

impl Health {
    #[doc(hidden)]
    pub fn had_lease(&self, tenant: &TenantId) {
        self.forget_missed_lease(tenant);
    }
}
