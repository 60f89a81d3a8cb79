//! The state that a node needs to return parts of tenants: see [`crate::ops`].

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use keymesh_wire::entries::{AdminEntry, CustodyProof, RootEntry};
use keymesh_wire::ids::TenantId;
use tokio::sync::Semaphore;

/// Maximum number of searches at the same time.
const MAX_CONCURRENT: usize = 2;

/// The state that a node needs to return parts of tenants.
#[derive(Debug)]
pub(crate) struct Entries {
    /// Permits for searches, each of which may examine many entries.
    pub turns: Arc<Semaphore>,
    /// The permit for assessing a proposal for the console. That can take seconds, which no command may have to wait for.
    pub assessment: Arc<Semaphore>,
    /// Cached custody proofs, with the admins and roots of that time. Building one requires all statements, which takes
    /// long, and it changes only with the admins and roots.
    pub custody: Mutex<BTreeMap<TenantId, (Trust, Arc<CustodyProof>)>>,
    /// True if this node shows false public keys on purpose, which requires that faults are allowed.
    pub shows_false_publics: AtomicBool,
}

/// The admins and roots of a tenant.
pub type Trust = (Vec<AdminEntry>, Vec<RootEntry>);

impl Default for Entries {
    fn default() -> Self {
        Self {
            turns: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            assessment: Arc::new(Semaphore::new(1)),
            custody: Mutex::default(),
            shows_false_publics: AtomicBool::new(false),
        }
    }
}
