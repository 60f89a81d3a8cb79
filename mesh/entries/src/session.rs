//! The node's side of a session: the identity that a client proved on one connection.

use std::sync::Arc;

use keymesh_mesh::release::{Attestation, ReleaseRequest, RequestHistory, ShownQuote};
use keymesh_mesh::view::View;
use keymesh_wire::api::{SessionOpen, SessionOpened, SessionResume};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyId, MeshId, NodeId, PrincipalId, RequestId, TenantId};
use keymesh_wire::request::{SessionProof, session_info};
use keymesh_wire::sealing::{SealingPublic, SessionSealer};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::WallTime;
use rand_core::CryptoRng;

use crate::pass::PassKey;

/// The identity that a session proved, and the tenant for which it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The principal whose key was proved.
    pub principal: PrincipalId,
    /// The tenant the proof names.
    pub tenant: TenantId,
    /// The quote that came with the proof, which confidential machines need.
    pub quote: Attestation,
}

impl Caller {
    /// Returns the request with which a node evaluates the caller's access to the newest version of a key.
    pub fn request_for(&self, key: KeyId, request: RequestId) -> ReleaseRequest {
        let (agent, tenant) = (self.principal, self.tenant);
        let remembered = RequestHistory { quote: self.quote.clone(), ..RequestHistory::default() };
        ReleaseRequest { agent, tenant, key, version: None, request, trace: None, remembered, client: None }
    }
}

/// The node's end of a connection, which the proof of a session has to name.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint<'n> {
    pub mesh: MeshId,
    pub node: NodeId,
    /// The secret that both ends of the connection derive.
    pub exporter: [u8; 32],
    pub passes: &'n PassKey,
    pub now: WallTime,
}

/// A proved identity, and the state that seals released keys to it.
#[derive(Debug)]
pub struct Session {
    principal: PrincipalId,
    tenant: TenantId,
    quote: Option<ShownQuote>,
    /// `None` in a resumed session, which only reads.
    sealer: Option<SessionSealer>,
}

impl Session {
    /// Opens a session. The response does not reveal whether the principal is known.
    ///
    /// # Errors
    /// [`Code::SessionInvalid`], or that of a malformed quote.
    pub fn open(
        open: &SessionOpen,
        at: &Endpoint<'_>,
        rng: &mut impl CryptoRng,
    ) -> Result<(Self, SessionOpened), WireError> {
        let proof = Verified::<SessionProof>::from_bytes(&open.proof)
            .map_err(|error| WireError::new(Code::SessionInvalid, format!("the session's proof: {error}")))?;
        let invalid = |what: &str| WireError::new(Code::SessionInvalid, what);
        if proof.exporter != at.exporter {
            return Err(invalid("the proof was made for another connection"));
        }
        if proof.node != at.node {
            return Err(invalid("the proof was made for another node"));
        }
        if proof.mesh != at.mesh {
            return Err(invalid("the proof was made for another mesh"));
        }
        let recipient = SealingPublic::from_bytes(proof.recipient).map_err(|error| invalid(&error.to_string()))?;
        let (sealer, encapsulated) = SessionSealer::new(&recipient, &session_info(&proof), rng);
        let quote = ShownQuote::of(&proof, proof.tenant, open.quote.as_deref())?;
        let session = Self { principal: proof.agent, tenant: proof.tenant, quote, sealer: Some(sealer) };
        let pass = Some(at.passes.issue(&proof.agent, at.now));
        Ok((session, SessionOpened { encapsulated: encapsulated.to_vec(), pass }))
    }

    /// Opens a session that only reads, for the principal of a pass.
    ///
    /// # Errors
    /// [`Code::SessionInvalid`].
    pub fn resume(resume: &SessionResume, at: &Endpoint<'_>) -> Result<Self, WireError> {
        let invalid = || WireError::new(Code::SessionInvalid, "the pass is invalid or has expired; sign a new proof");
        let principal = at.passes.verify(&resume.pass, at.now).ok_or_else(invalid)?;
        Ok(Self { principal, tenant: resume.tenant, quote: None, sealer: None })
    }

    /// Returns true if the principal signed a proof for this connection. Otherwise, it may only read.
    pub fn is_signed(&self) -> bool {
        self.sealer.is_some()
    }

    pub fn principal(&self) -> PrincipalId {
        self.principal
    }

    pub fn tenant(&self) -> TenantId {
        self.tenant
    }

    /// Returns the caller. The first call verifies the session's quote; without one, `state` is not called.
    pub fn caller(&mut self, state: impl FnOnce() -> (Arc<View>, WallTime)) -> Caller {
        let quote = self.quote.as_mut().map_or(Attestation::default(), |quote| {
            let (view, now) = state();
            quote.status(&view, now)
        });
        Caller { principal: self.principal, tenant: self.tenant, quote }
    }

    /// Seals a released key as the session's next message.
    ///
    /// # Errors
    /// [`Code::SessionRequired`] if the session can seal no more messages.
    pub fn seal(&mut self, request: &RequestId, key: &SecretBytes) -> Result<Vec<u8>, WireError> {
        let sealed = self.sealer.as_mut().ok_or_else(no_session)?.seal(request.as_bytes(), key.expose_secret());
        sealed.map_err(|error| WireError::new(Code::SessionRequired, error.to_string()))
    }
}

/// Returns the error for a request that needs a session.
pub fn no_session() -> WireError {
    WireError::new(Code::SessionRequired, "open a session on this connection first")
}
