//! A connection and the session that may be opened on it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_client::system::randomness;
use keymesh_mesh::release::{QuoteStatus, ShownQuote};
use keymesh_wire::api::{SessionOpen, SessionOpened};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{PrincipalId, RequestId, TenantId};
use keymesh_wire::request::{SessionProof, session_info};
use keymesh_wire::sealing::{SealingPublic, SessionSealer};
use keymesh_wire::secret::SecretBytes;

use crate::clock;
use crate::node::Node;
use crate::node::allowance::Allowance;
use crate::ops::Caller;

/// A session: the proved identity, and the state that seals released keys to it.
#[derive(Debug)]
struct Session {
    principal: PrincipalId,
    tenant: TenantId,
    quote: Option<ShownQuote>,
    sealer: SessionSealer,
}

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
    pub(super) async fn open(&self, node: &Node, open: &SessionOpen) -> Result<SessionOpened, WireError> {
        let proof = Verified::<SessionProof>::from_bytes(&open.proof)
            .map_err(|error| WireError::new(Code::SessionInvalid, format!("the session's proof: {error}")))?;
        let invalid = |what: &str| WireError::new(Code::SessionInvalid, what);
        if proof.exporter != self.exporter {
            return Err(invalid("the proof was made for another connection"));
        }
        if proof.node != node.me {
            return Err(invalid("the proof was made for another node"));
        }
        if proof.mesh != node.mesh {
            return Err(invalid("the proof was made for another mesh"));
        }
        node.wait_for_votes(proof.tenant, proof.agent).await;
        let recipient = SealingPublic::from_bytes(proof.recipient).map_err(|error| invalid(&error.to_string()))?;
        let (sealer, encapsulated) = SessionSealer::new(&recipient, &session_info(&proof), &mut randomness());
        let quote = ShownQuote::of(&proof, proof.tenant, open.quote.as_deref())?;
        *self.lock() = Some(Session { principal: proof.agent, tenant: proof.tenant, quote, sealer });
        Ok(SessionOpened { encapsulated: encapsulated.to_vec() })
    }

    /// Returns the caller if a session is open. The session's first request verifies its quote.
    pub(super) fn caller(&self, node: &Node) -> Option<Caller> {
        let mut session = self.lock();
        let Session { principal, tenant, quote, .. } = session.as_mut()?;
        let quote = quote.as_mut().map_or(QuoteStatus::Missing, |quote| quote.status(&node.view(), clock::wall()));
        Some(Caller { principal: *principal, tenant: *tenant, quote })
    }

    /// Seals a released key as the session's next message.
    pub(super) fn seal(&self, request: &RequestId, key: &SecretBytes) -> Result<Vec<u8>, WireError> {
        let mut session = self.lock();
        let session = session.as_mut().ok_or_else(no_session)?;
        let sealed = session.sealer.seal(request.as_bytes(), key.expose_secret());
        sealed.map_err(|error| WireError::new(Code::SessionRequired, error.to_string()))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Session>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the error for a request that needs a session.
pub(super) fn no_session() -> WireError {
    WireError::new(Code::SessionRequired, "open a session on this connection first")
}
