//! The names and signatures of earlier releases. Each module here adds its items to the module of the same name.

pub mod enrol {
    use std::sync::Arc;

    use keymesh_wire::api::Enrolled;
    use keymesh_wire::ids::TenantId;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::ticket::TicketFile;

    use crate::{Agent, Answered, Evidence, NodePool, NodePoolError};

    pub fn enrol(
        pool: &NodePool,
        identity: &Arc<Identity>,
        tenant: TenantId,
        evidence: &Evidence,
        ticket: TicketFile,
    ) -> Result<Answered<Enrolled>, NodePoolError> {
        Agent::new(pool.clone(), identity.clone()).enrol(tenant, evidence, ticket)
    }
}

pub mod keys {
    use std::sync::Arc;

    use keymesh_wire::sign::Identity;

    use crate::keys::ReleasedKey;
    pub use crate::keys::ReleasedKey as Got;
    use crate::{Agent, Class, KeyRequest, NodePool, NodePoolError};

    pub fn find(
        pool: &NodePool,
        identity: &Arc<Identity>,
        wanted: &KeyRequest,
        first: Class,
    ) -> Result<ReleasedKey, NodePoolError> {
        Agent::new(pool.clone(), identity.clone()).find_key(wanted, first)
    }

    pub fn get(
        pool: &NodePool,
        identity: &Arc<Identity>,
        wanted: &KeyRequest,
        class: Class,
    ) -> Result<ReleasedKey, NodePoolError> {
        Agent::new(pool.clone(), identity.clone()).unchecked_key(wanted, class)
    }
}

pub mod address_cache {
    pub use crate::AddressCache as Memory;
}

pub mod node_pool {
    pub use crate::node_pool::{
        CachedRequest as Renewed, MAX_ADDRESSES as MOST_ADDRESSES, MAX_CONCURRENT as AT_ONCE, NodePool as Fleet,
        NodePoolError as FleetError,
    };
}

pub mod quorum {
    use keymesh_wire::ids::BlobHash;

    pub use crate::quorum::{BlindReleaseRequest as Question, KeyRequest as Wanted};

    pub fn blob_hash(bytes: &[u8]) -> BlobHash {
        BlobHash::of(bytes)
    }
}
