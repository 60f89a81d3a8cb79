//! The passes that nodes gave this command, so that the user's key signs only once for each node.
//!
//! They stay in memory. A node that sends no pass needs a signature for each session.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_client::client::{Client, Pass, Session};
use keymesh_client::error::ClientError;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{NodeId, PrincipalId, TenantId};
use keymesh_wire::sign::Signer;

/// The pass of one principal at one node. It is locked during a signature, so that parallel queries wait for its pass.
type Slot = Mutex<Option<Arc<Pass>>>;

#[derive(Debug, Default)]
pub(super) struct Passes(Mutex<BTreeMap<(NodeId, PrincipalId), Arc<Slot>>>);

impl Passes {
    /// Opens a session on a connection from `connect`. Signs only if the node accepts no pass.
    pub(super) fn open_session(
        &self,
        connect: impl Fn() -> Result<Client, ClientError>,
        signer: &dyn Signer,
        tenant: TenantId,
    ) -> Result<Session, ClientError> {
        let mut refused: Option<Arc<Pass>> = None;
        loop {
            let client = connect()?;
            let slot = lock(&self.0).entry((client.node(), signer.principal())).or_default().clone();
            let mut known = lock(&slot);
            let is_new = |pass: &Arc<Pass>| refused.as_ref().is_none_or(|refused| !Arc::ptr_eq(refused, pass));
            let Some(pass) = known.clone().filter(is_new) else {
                *known = None;
                let mut session = client.open_session_by(signer, tenant)?;
                *known = session.take_pass().map(Arc::new);
                return Ok(session);
            };
            drop(known);
            match client.resume_session(&pass, tenant) {
                // The pass has expired, or the node has returned to an earlier version.
                Err(error)
                    if refused.is_none() && matches!(error.code(), Some(Code::SessionInvalid | Code::NotFound)) =>
                {
                    refused = Some(pass);
                }
                resumed => return resumed,
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
