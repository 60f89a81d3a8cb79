//! A connection and the session that may be opened on it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_client::system::randomness;
use keymesh_entries::pass::PassKey;
use keymesh_entries::session::{Endpoint, Session, no_session};
use keymesh_wire::api::{SessionOpen, SessionOpened, SessionResume};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::RequestId;
use keymesh_wire::secret::SecretBytes;

use crate::clock;
use crate::node::Node;
use crate::node::allowance::Allowance;
use crate::ops::Caller;

/// One TLS connection.
#[derive(Debug)]
pub(crate) struct Connection {
    exporter: [u8; 32],
    session: Mutex<Option<Session>>,
    /// The resources that this connection may use.
    pub(crate) allowance: Allowance,
}

impl Connection {
    pub(super) fn new(exporter: [u8; 32]) -> Self {
        Self { exporter, session: Mutex::new(None), allowance: Allowance::of_connection() }
    }

    /// Opens a session, replacing any open one. The response does not reveal whether the principal is known.
    pub(super) async fn open(
        &self,
        node: &Node,
        passes: &PassKey,
        open: &SessionOpen,
    ) -> Result<SessionOpened, WireError> {
        let (session, opened) = Session::open(open, &self.endpoint(node, passes), &mut randomness())?;
        node.wait_for_votes(session.tenant(), session.principal()).await;
        *self.lock() = Some(session);
        Ok(opened)
    }

    /// Opens a session that only reads, replacing any open one.
    pub(super) fn resume(&self, node: &Node, passes: &PassKey, resume: &SessionResume) -> Result<(), WireError> {
        *self.lock() = Some(Session::resume(resume, &self.endpoint(node, passes))?);
        Ok(())
    }

    /// Returns the caller of a request that does more than read, which needs a signature for this connection.
    pub(super) fn signed_caller(&self, node: &Node) -> Option<Caller> {
        let mut session = self.lock();
        Some(session.as_mut().filter(|session| session.is_signed())?.caller(|| (node.view(), clock::wall())))
    }

    /// Returns the caller of a request that only reads. The session's first request verifies its quote.
    pub(super) fn caller(&self, node: &Node) -> Option<Caller> {
        Some(self.lock().as_mut()?.caller(|| (node.view(), clock::wall())))
    }

    /// Seals a released key as the session's next message.
    pub(super) fn seal(&self, request: &RequestId, key: &SecretBytes) -> Result<Vec<u8>, WireError> {
        self.lock().as_mut().ok_or_else(no_session)?.seal(request, key)
    }

    fn endpoint<'n>(&self, node: &Node, passes: &'n PassKey) -> Endpoint<'n> {
        Endpoint { mesh: node.mesh, node: node.me, exporter: self.exporter, passes, now: clock::wall() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Session>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
