//! A connection to one node, and the session that an identity opens on it.
//!
//! - Before the client has verified that the peer is the pinned node, or a node of the mesh ([`Trust`]), it sends only
//!   `GET /v1/membership`.
//! - A session's proof is signed for this connection, node, mesh and tenant, so it cannot be used elsewhere.
//! - A session's [`Pass`] opens further sessions at the same node, which only read.
//! - A released key can be opened only with this session's one-time key and under its request's id.
//! - One request is in flight at a time, except that the first release can be requested together with the session.
//!
//! The agent chooses the node in its `node_pool`.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use keymesh_wire::api::{
    HYBRID_KEY_HEADER, LEVEL_HEADER, Membership, NodeInfo, QuorumReleased, Release, Released, SessionOpen,
    SessionOpened, SessionResume, SessionResumed,
};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::{KeyId, MeshId, NodeId, PrincipalId, RequestId, TenantId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::membership::{ConfirmedRoster, MEMBERSHIP_BYTES, Members, OperatorMemory, RosterError, RosterPin};
use keymesh_wire::request::{Receipt, SessionProof, session_info};
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::sealing::{ENCAPSULATED, SealingSecret, SessionOpener};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::{Identity, Signer};
use keymesh_wire::suite::{LEVEL, Suite};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::asking::SilentNodes;
use crate::data_key::DataKey;
use crate::error::ClientError;
use crate::http::{self, HttpError};
use crate::platform::{Connection, Platform, System};
use crate::roster_file::RosterFile;
use crate::system;

/// Maximum size of the response to a `POST`, in bytes.
pub const ANSWER_BYTES: usize = limits::FRAME_BYTES;

/// Maximum size of the response to a `GET`, in bytes. It is larger because clients read whole documents this way.
pub(crate) const READ_BYTES: usize = 64 * 1024 * 1024;

/// A released key with the node's response, or the reason why there is none.
pub(crate) type ReleaseResult = Result<(DataKey, Released), ClientError>;

/// Verified members, and their roster if voters confirmed them.
type Followed = (Members, Option<RosterPin>);

const SESSION: &str = "/v1/session";
const RESUME: &str = "/v1/session/resume";
const RELEASE: &str = "/v1/release";

/// The rule for authenticating a node.
#[derive(Debug, Clone)]
pub enum Trust {
    /// The node must have this key.
    Pinned(NodeId),
    /// The node must be in the signed membership of this mesh, which it sends first. The client follows the
    /// rosters from the founders' nodes on. Former founders can forge that, so use this only without a place for a [`RosterFile`].
    Mesh(MeshId),
    /// The node must be in the membership of this mesh, which it sends first, and which must follow from the last one
    /// that this machine saw.
    Remembered(RosterFile),
    /// The node must be in this membership, which was verified before. This saves both sides the work on each
    /// connection.
    Members(Arc<Members>),
}

/// A connection to an authenticated node.
#[derive(Debug)]
pub struct Client {
    platform: Arc<dyn Platform>,
    stream: Box<dyn Connection>,
    address: SocketAddr,
    host: String,
    node: NodeId,
    mesh: Option<MeshId>,
    members: Option<Arc<Members>>,
    timeout: Duration,
    opened: Instant,
    round_trip: Duration,
    usable: bool,
    /// Learns of requests that time out.
    silent: Option<Arc<Mutex<SilentNodes<SocketAddr>>>>,
}

impl Client {
    /// Connects to the node at `address`. `timeout` bounds the whole connection setup, and then each request.
    ///
    /// # Errors
    /// [`ClientError`]; the connection is then closed, and no secret or proof was sent.
    pub fn connect(address: SocketAddr, trust: &Trust, timeout: Duration) -> Result<Self, ClientError> {
        Self::connect_on(&System::shared(), address, trust, timeout)
    }

    /// Does the same as [`Client::connect`] on another platform.
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect_on(
        platform: &Arc<dyn Platform>,
        address: SocketAddr,
        trust: &Trust,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let started = platform.instant();
        let (stream, node) =
            platform.connect(address, started + timeout).map_err(|error| connecting(address, timeout, error))?;
        let mut client = Self {
            platform: platform.clone(),
            stream,
            address,
            host: address.to_string(),
            node,
            mesh: None,
            members: None,
            timeout: timeout.saturating_sub(platform.since(started)),
            opened: started,
            round_trip: Duration::ZERO,
            usable: true,
            silent: None,
        };
        match trust {
            Trust::Pinned(expected) => {
                if *expected != node {
                    return Err(ClientError::OtherNode { address, expected: *expected, found: node });
                }
            }
            Trust::Mesh(mesh) => {
                let (members, _) = client.follow_founders(&RosterFile::unsaved(*mesh))?;
                client.admit(Arc::new(members))?;
            }
            Trust::Remembered(file) => {
                let known = file.read_all();
                let (members, newest) = match &known {
                    Some(known) => client.follow(file, known)?,
                    None => client.follow_founders(file)?,
                };
                let newest = newest.map(|pin| (pin, members.memory().clone()));
                client.admit(Arc::new(members))?;
                if let Some((pin, memory)) = newest.filter(|newest| known.as_ref() != Some(newest)) {
                    file.advance(&pin, &memory);
                }
            }
            Trust::Members(members) => client.admit(members.clone())?,
        }
        client.timeout = timeout;
        client.round_trip = platform.since(started);
        Ok(client)
    }

    /// Gets the membership from the node, and verifies which nodes the founders of the mesh admitted.
    fn founders_choice(&mut self, mesh: MeshId, path: &str) -> Result<(Members, Membership), ClientError> {
        let shown: Membership = self.exchange("GET", path, None, MEMBERSHIP_BYTES)?;
        let members = Members::verify(mesh, &shown.statements);
        Ok((members.map_err(|source| ClientError::Membership { address: self.address, source })?, shown))
    }

    /// Gets the members from the node, and verifies that they follow from the last ones that this machine saw.
    fn follow(&mut self, file: &RosterFile, known: &(RosterPin, OperatorMemory)) -> Result<Followed, ClientError> {
        let query = format!("?since={}&operators={}", known.0.block, known.1.block());
        match self.verify_members(file, Some(known), &query) {
            // The mesh may have returned to a backup that lacks the remembered roster.
            Err(ClientError::Roster { .. }) => {
                self.verify_members(file, Some(known), &format!("{query}&restored=true"))
            }
            followed => followed,
        }
        .map(|(followed, _)| followed)
    }

    /// Like [`Client::follow`], for a machine that knows only the founders.
    fn follow_founders(&mut self, file: &RosterFile) -> Result<Followed, ClientError> {
        match self.verify_members(file, None, "")? {
            // The founders admitted most nodes of most meshes. Only otherwise, all changes since then are needed.
            ((_, None), shown) if !shown.rosters.is_empty() => Ok(self.verify_members(file, None, "?since=0")?.0),
            (followed, _) => Ok(followed),
        }
    }

    fn verify_members(
        &mut self,
        file: &RosterFile,
        known: Option<&(RosterPin, OperatorMemory)>,
        query: &str,
    ) -> Result<(Followed, Membership), ClientError> {
        let (address, node) = (self.address, self.node);
        let refused = |source| ClientError::Roster { address, node, source, file: file.path().to_owned() };
        let (members, shown) = self.founders_choice(file.mesh(), &format!("/v1/membership{query}"))?;
        let (pin, memory) = (known.map(|(pin, _)| pin), known.map(|(_, memory)| memory.clone()).unwrap_or_default());
        let (members, newest) = members.follow_with(pin, memory, &shown, file.first_votes()).map_err(refused)?;
        if pin.is_some() && members.node(&node).is_none() && claims_membership(file.mesh(), node, &shown) {
            return Err(refused(RosterError::Unconfirmed));
        }
        Ok(((members.with_addresses(&shown.addresses), newest), shown))
    }

    fn admit(&mut self, members: Arc<Members>) -> Result<(), ClientError> {
        let mesh = members.mesh();
        if members.node(&self.node).is_none() {
            return Err(ClientError::NotAMember { address: self.address, node: self.node, mesh });
        }
        self.mesh = Some(mesh);
        self.members = Some(members);
        Ok(())
    }

    pub fn platform(&self) -> &Arc<dyn Platform> {
        &self.platform
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the node at the other end of the connection.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the membership that contains the node, or `None` for a pinned node.
    pub fn members(&self) -> Option<&Arc<Members>> {
        self.members.as_ref()
    }

    /// Returns the time from the first packet until the node was authenticated, which reflects distance and load.
    pub fn connected_in(&self) -> Duration {
        self.round_trip
    }

    /// Returns the time since the first packet.
    pub fn age(&self) -> Duration {
        self.platform.since(self.opened)
    }

    /// Returns true if another request can be sent.
    pub fn is_usable(&self) -> bool {
        self.usable
    }

    /// Sets the timeout of each later request.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Notes this node in `silent` whenever a request times out.
    pub fn report_timeouts_to(&mut self, silent: Arc<Mutex<SilentNodes<SocketAddr>>>) {
        self.silent = Some(silent);
    }

    /// Returns the mesh: the trusted one, or for a pinned node the one that it names.
    ///
    /// # Errors
    /// [`ClientError`] if a pinned node cannot be queried.
    pub fn mesh(&mut self) -> Result<MeshId, ClientError> {
        match self.mesh {
            Some(mesh) => Ok(mesh),
            None => {
                let info: NodeInfo = self.get_json("/v1/node")?;
                Ok(*self.mesh.insert(info.mesh))
            }
        }
    }

    /// Gets `path` and parses the response as JSON, at most [`READ_BYTES`].
    ///
    /// # Errors
    /// [`ClientError`]; after [`ClientError::Wire`] the connection is still usable.
    pub fn get_json<A: DeserializeOwned>(&mut self, path: &str) -> Result<A, ClientError> {
        self.exchange("GET", path, None, READ_BYTES)
    }

    /// Gets `path` and returns the response as text, at most [`ANSWER_BYTES`]. Health and metrics use it.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub fn get_text(&mut self, path: &str) -> Result<String, ClientError> {
        let answer = self.answer("GET", path, None, ANSWER_BYTES)?;
        String::from_utf8(answer).map_err(|_| self.malformed(format!("the response to {path} is not UTF-8")))
    }

    /// Sends `question` as JSON to `path` and parses the response as JSON, at most [`ANSWER_BYTES`].
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub fn post_json<Q: Serialize, A: DeserializeOwned>(&mut self, path: &str, question: &Q) -> Result<A, ClientError> {
        let body = self.encode(question)?;
        self.exchange("POST", path, Some(&body), ANSWER_BYTES)
    }

    /// Sends a request to custodians like [`Client::post_json`], together with its hybrid one-time key.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub fn post_to_custodians<Q: Serialize>(
        &mut self,
        path: &str,
        question: &Q,
        keys: &OneTimeKeys,
    ) -> Result<QuorumReleased, ClientError> {
        let (body, key) = (self.encode(question)?, keys.hybrid_key().map(ToString::to_string));
        let field = key.as_deref().map(|key| (HYBRID_KEY_HEADER, key));
        let mut responses = self.send(&[("POST", path, Some(&body))], field)?;
        let answer = self.receive(&mut responses, ANSWER_BYTES)?;
        self.decode(path, &answer)
    }

    /// Authenticates `identity` on this connection for one tenant.
    ///
    /// # Errors
    /// [`ClientError`]; [`Code::SessionInvalid`] if mesh, node or clock do not match.
    pub fn open_session(self, identity: &Identity, tenant: TenantId) -> Result<Session, ClientError> {
        self.open_session_by(identity, tenant)
    }

    /// Does the same as [`Client::open_session`] with a signer whose key may be outside this process.
    ///
    /// # Errors
    /// [`ClientError::Unsigned`] if the key cannot sign.
    pub fn open_session_by(mut self, signer: &dyn Signer, tenant: TenantId) -> Result<Session, ClientError> {
        let opening = self.begin_session(signer, tenant)?;
        let opened: SessionOpened = self.post_json(SESSION, &opening.request())?;
        self.finish_session(opening, opened)
    }

    /// Opens a session that only reads, for any tenant, without a signature.
    ///
    /// # Errors
    /// [`ClientError`]; [`Code::SessionInvalid`] if the pass has expired.
    pub fn resume_session(mut self, pass: &Pass, tenant: TenantId) -> Result<Session, ClientError> {
        // Another node could use the pass itself.
        if pass.node != self.node {
            return Err(ClientError::OtherNode { address: self.address, expected: pass.node, found: self.node });
        }
        let resume = SessionResume { pass: pass.secret.expose_secret().to_vec(), tenant };
        let SessionResumed {} = self.post_json(RESUME, &resume)?;
        Ok(Session { client: self, opener: None, pass: None, tenant, agent: pass.principal })
    }

    /// Opens a session like [`Client::open_session`], and requests a key like [`Session::release_as`] in the same round
    /// trip.
    ///
    /// # Errors
    /// As [`Client::open_session`].
    pub fn open_session_with(
        mut self,
        identity: &Identity,
        request: &Release,
    ) -> Result<(Session, ReleaseResult), ClientError> {
        let opening = self.begin_session(identity, request.tenant)?;
        let (open, release) = (self.encode(&opening.request())?, self.encode(request)?);
        let both = [("POST", SESSION, Some(open.as_slice())), ("POST", RELEASE, Some(release.as_slice()))];
        let mut responses = self.send(&both, None)?;
        let opened = self.receive(&mut responses, ANSWER_BYTES)?;
        let opened = self.decode(SESSION, &opened)?;
        // The node writes its audit record in the meantime.
        let mut session = self.finish_session(opening, opened)?;
        let client = &mut session.client;
        let released = client.receive(&mut responses, ANSWER_BYTES).and_then(|body| client.decode(RELEASE, &body));
        let released = released.and_then(|released| session.open(request, released));
        Ok((session, released))
    }

    /// Signs the proof that opens a session.
    fn begin_session(&mut self, signer: &dyn Signer, tenant: TenantId) -> Result<Opening, ClientError> {
        let mesh = self.mesh()?;
        let exporter = self.stream.exporter().map_err(|source| ClientError::Tls { address: self.address, source })?;
        let recipient = SealingSecret::random(&mut self.platform.rng());
        let proof = SessionProof {
            suite: Suite::V1,
            mesh,
            node: self.node,
            tenant,
            agent: signer.principal(),
            exporter,
            recipient: *recipient.public().as_bytes(),
        };
        let address = self.address;
        let proof = Verified::sign_by(proof, signer).map_err(|source| ClientError::Unsigned { address, source })?;
        let quote = signer.quote(&Challenge::of_request(&proof));
        let quote = quote.map_err(|source| ClientError::NoQuote { address, source })?;
        Ok(Opening { recipient, proof, quote })
    }

    fn finish_session(self, opening: Opening, opened: SessionOpened) -> Result<Session, ClientError> {
        let Opening { recipient, proof, quote: _ } = opening;
        let encapsulated: [u8; ENCAPSULATED] = opened
            .encapsulated
            .try_into()
            .map_err(|_| self.malformed("the session's encapsulated key has the wrong length"))?;
        let opener = SessionOpener::new(&recipient, &encapsulated, &session_info(&proof))
            .map_err(|_| self.malformed("the session's encapsulated key is invalid"))?;
        let pass = opened.pass.map(|pass| Pass {
            node: self.node,
            principal: proof.agent,
            secret: SecretBytes::from_vec(pass),
        });
        Ok(Session { client: self, opener: Some(opener), pass, tenant: proof.tenant, agent: proof.agent })
    }

    fn exchange<A: DeserializeOwned>(
        &mut self,
        method: &str,
        path: &str,
        body: Option<&[u8]>,
        limit: usize,
    ) -> Result<A, ClientError> {
        let answer = self.answer(method, path, body, limit)?;
        self.decode(path, &answer)
    }

    fn encode(&self, question: &impl Serialize) -> Result<Vec<u8>, ClientError> {
        serde_json::to_vec(question).map_err(|error| self.malformed(format!("the request cannot be encoded: {error}")))
    }

    fn decode<A: DeserializeOwned>(&self, path: &str, answer: &[u8]) -> Result<A, ClientError> {
        serde_json::from_slice(answer).map_err(|error| self.malformed(format!("invalid response to {path}: {error}")))
    }

    fn answer(&mut self, method: &str, path: &str, body: Option<&[u8]>, limit: usize) -> Result<Vec<u8>, ClientError> {
        let mut responses = self.send(&[(method, path, body)], None)?;
        self.receive(&mut responses, limit)
    }

    /// Sends requests at once: method, path and body of each. Those with a body also get the header `field`.
    fn send(
        &mut self,
        requests: &[(&str, &str, Option<&[u8]>)],
        field: Option<(&str, &str)>,
    ) -> Result<http::Responses, ClientError> {
        if !std::mem::take(&mut self.usable) {
            return Err(ClientError::Closed { address: self.address });
        }
        self.stream.set_deadline(self.platform.instant() + self.timeout);
        let json: Vec<_> = [("Content-Type", "application/json")].into_iter().chain(field).collect();
        let level = LEVEL.to_string();
        let level: &[_] = &[(LEVEL_HEADER, level.as_str())];
        let requests = requests.iter().map(|&(method, path, body)| http::Request {
            method,
            path,
            host: &self.host,
            fields: if body.is_some() { json.as_slice() } else { level },
            body,
        });
        let requests: Vec<_> = requests.collect();
        http::send(&mut self.stream, &requests).map_err(|error| self.failed(error))
    }

    /// Returns the body of the next response.
    fn receive(&mut self, responses: &mut http::Responses, limit: usize) -> Result<Vec<u8>, ClientError> {
        let answer = responses.read(&mut self.stream, limit);
        self.usable = answer.as_ref().is_ok_and(|answer| answer.keeps);
        let answer = answer.map_err(|error| self.failed(error))?;
        if answer.status >= 300 {
            return Err(self.refused(&answer));
        }
        Ok(answer.body)
    }

    fn refused(&self, answer: &http::Answer) -> ClientError {
        #[derive(serde::Deserialize)]
        struct Unknown {
            code: String,
            retryable: bool,
            message: String,
        }

        let address = self.address;
        if let Ok(mut source) = serde_json::from_slice::<WireError>(&answer.body) {
            source.message = printable(&source.message);
            source.retry_after = answer.retry_after;
            return ClientError::Wire { address, source };
        }
        match serde_json::from_slice::<Unknown>(&answer.body) {
            Ok(Unknown { code, retryable, message }) => ClientError::UnknownCode {
                address,
                code: printable(&code).chars().take(40).collect(),
                retryable,
                message: printable(&message),
            },
            Err(_) => self.malformed(format!("status {} without a keymesh error", answer.status)),
        }
    }

    fn failed(&self, error: HttpError) -> ClientError {
        let (address, within) = (self.address, self.timeout);
        let doing = "waiting for a response";
        match error {
            HttpError::Io(source) if source.kind() == io::ErrorKind::TimedOut => {
                if let Some(silent) = &self.silent {
                    silent.lock().unwrap_or_else(PoisonError::into_inner).note(address, self.platform.instant());
                }
                ClientError::Timeout { address, doing, within }
            }
            HttpError::Io(source) => transport(address, doing, source),
            HttpError::Closed | HttpError::Truncated => {
                let source = io::Error::new(io::ErrorKind::UnexpectedEof, error.to_string());
                ClientError::Transport { address, doing, source }
            }
            HttpError::HeadTooLarge | HttpError::BodyTooLarge { .. } => {
                ClientError::TooLarge { address, source: error }
            }
            HttpError::Malformed(_) | HttpError::Request(_) => self.malformed(error.to_string()),
        }
    }

    fn malformed(&self, what: impl Into<String>) -> ClientError {
        ClientError::Malformed { address: self.address, what: what.into() }
    }
}

/// Makes text from an untrusted peer safe for a terminal: replaces control characters, keeps at most 1024 characters.
fn printable(text: &str) -> String {
    let plain = |c: char| if c.is_control() && c != '\n' { '\u{fffd}' } else { c };
    text.chars().take(limits::TEXT_BYTES).map(plain).collect()
}

/// Returns true if the last roster that a node sent contains that node, as after a restore. This only selects the error for
/// a node that is refused.
fn claims_membership(mesh: MeshId, node: NodeId, shown: &Membership) -> bool {
    let last = shown.rosters.last().and_then(|sent| ConfirmedRoster::verify(mesh, sent));
    last.is_some_and(|last| last.roster.nodes.iter().any(|card| card.node == node))
}

fn connecting(address: SocketAddr, within: Duration, error: io::Error) -> ClientError {
    match error.kind() {
        io::ErrorKind::TimedOut => ClientError::Timeout { address, doing: "connecting", within },
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            ClientError::Transport { address, doing: "connecting", source: error }
        }
        io::ErrorKind::InvalidData | io::ErrorKind::Other => transport(address, "connecting", error),
        _ => ClientError::Connect { address, source: error },
    }
}

/// Converts an error of the stream, and separates TLS errors from others.
fn transport(address: SocketAddr, doing: &'static str, error: io::Error) -> ClientError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(source) => ClientError::Tls { address, source: source.clone() },
        None => ClientError::Transport { address, doing, source: error },
    }
}

/// A session that the node has not confirmed yet.
struct Opening {
    /// The one-time key to which the node seals released keys.
    recipient: SealingSecret,
    proof: Verified<SessionProof>,
    quote: Option<Vec<u8>>,
}

impl Opening {
    fn request(&self) -> SessionOpen {
        SessionOpen { proof: self.proof.bytes().to_vec(), quote: self.quote.clone() }
    }
}

/// A node's confirmation that a principal has proved its key to it; see [`Client::resume_session`].
#[derive(Debug)]
pub struct Pass {
    node: NodeId,
    principal: PrincipalId,
    secret: SecretBytes,
}

/// A connection on which an identity is authenticated for one tenant.
#[derive(Debug)]
pub struct Session {
    client: Client,
    /// `None` in a resumed session, which gets no keys.
    opener: Option<SessionOpener>,
    pass: Option<Pass>,
    tenant: TenantId,
    agent: PrincipalId,
}

impl Session {
    /// Requests a key of a leased keyring: the given version, or the newest.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal is [`ClientError::Wire`] with [`Code::Refused`] and gives no reason.
    pub fn release(&mut self, key: KeyId, version: Option<VersionId>) -> ReleaseResult {
        self.release_as(&request_for(self.tenant, key, version))
    }

    /// Does the same as [`Session::release`] with a request that the caller fills in, so that a retry can reuse its id.
    ///
    /// # Errors
    /// As [`Session::release`].
    pub fn release_as(&mut self, request: &Release) -> ReleaseResult {
        let released = self.client.post_json(RELEASE, request)?;
        self.open(request, released)
    }

    /// Opens the key in the response to a request.
    fn open(&mut self, request: &Release, released: Released) -> ReleaseResult {
        if released.key != request.key || request.version.is_some_and(|version| version != released.version) {
            return Err(self.client.malformed("it sent another key or version than requested"));
        }
        let opened = self.opener.as_mut().map(|opener| opener.open(request.request.as_bytes(), &released.sealed));
        let Some(Ok(bytes)) = opened else {
            // A session's messages can only be opened in order, so after a failure no later one can be opened reliably.
            self.client.usable = false;
            return Err(ClientError::Sealed { address: self.client.address });
        };
        let key = DataKey::new(&bytes).ok_or_else(|| {
            self.client.malformed(format!("it sent a data key of {} bytes; keys have 32 or 64", bytes.len()))
        })?;
        Ok((key, released))
    }

    /// Gets `path` as this session's identity.
    ///
    /// # Errors
    /// As [`Client::get_json`].
    pub fn get_json<A: DeserializeOwned>(&mut self, path: &str) -> Result<A, ClientError> {
        self.client.get_json(path)
    }

    /// Sends `question` to `path` as this session's identity.
    ///
    /// # Errors
    /// As [`Client::post_json`].
    pub fn post_json<Q: Serialize, A: DeserializeOwned>(&mut self, path: &str, question: &Q) -> Result<A, ClientError> {
        self.client.post_json(path, question)
    }

    /// Returns the underlying connection.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the underlying connection.
    pub fn client_mut(&mut self) -> &mut Client {
        &mut self.client
    }

    /// Removes and returns the pass that the node sent when it verified the signature.
    pub fn take_pass(&mut self) -> Option<Pass> {
        self.pass.take()
    }

    pub fn tenant(&self) -> TenantId {
        self.tenant
    }

    /// Returns the identity that opened the session.
    pub fn agent(&self) -> PrincipalId {
        self.agent
    }
}

/// Creates a request for a key of a leased keyring: the given version, or the newest.
pub fn request_for(tenant: TenantId, key: KeyId, version: Option<VersionId>) -> Release {
    let request = RequestId::from_bytes(system::random_bytes());
    Release { tenant, key, version, request, receipt: Receipt::default(), trace: None }
}

/// Returns true if a node refused the request, and false if none could answer it.
pub fn is_refusal(error: &ClientError) -> bool {
    !error.retryable() || error.code() == Some(Code::Refused)
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
