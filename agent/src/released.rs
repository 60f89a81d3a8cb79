//! The names and signatures of earlier releases. Each module here adds its items to the module of the same path.

pub mod volume_header_copy_nodes {
    use std::sync::Arc;

    use keymesh_access::keys::ReleasedKey;
    use keymesh_access::{Agent, Known, NodePool, NodePoolError};
    use keymesh_wire::ids::{KeyId, TenantId};
    use keymesh_wire::sign::Identity;

    use crate::volume::header_copy::HeaderCopy;
    use crate::volume::header_copy::nodes::{Copies, Found};

    #[derive(Debug, Clone)]
    pub struct CopyStore {
        pub pool: NodePool,
        pub agent: Arc<Identity>,
        pub tenant: TenantId,
        pub key: KeyId,
    }

    impl CopyStore {
        pub fn has(&self, copy: &HeaderCopy, got: &ReleasedKey) -> Result<bool, NodePoolError> {
            self.copies().has(copy, &got.key)
        }

        pub fn store(&self, copy: &HeaderCopy, got: &ReleasedKey) -> Result<bool, NodePoolError> {
            self.copies().store_under(copy, got.version, &got.key).map(|outcome| outcome.changed)
        }

        pub fn remove(&self, copy: &HeaderCopy) -> Result<bool, NodePoolError> {
            self.copies().remove(copy).map(|outcome| outcome.changed)
        }

        pub fn find_all(&self) -> Result<Found, NodePoolError> {
            self.copies().find_all()
        }

        fn copies(&self) -> Copies {
            let agent = Agent::new(self.pool.clone(), self.agent.clone());
            Copies { agent, known: Known::default(), tenant: self.tenant, key: self.key }
        }
    }
}
