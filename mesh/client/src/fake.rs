//! A fake node for tests: real TLS on loopback with a real certificate, and any responses that a test needs.

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use keymesh_wire::api::{AuditRef, Membership, Release, Released, SessionOpen, SessionOpened, SignedRoster};
use keymesh_wire::body::{BlockMessage, BlockStatement, Body, MeshGenesis, NodeCard, Person};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{MeshId, NodeId, Nonce, TenantId, VersionId};
use keymesh_wire::membership::Roster;
use keymesh_wire::request::{EXPORTER_LABEL, SessionProof, session_info};
use keymesh_wire::sealing::{SealingPublic, SessionSealer};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;
use rustls::crypto::aws_lc_rs;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde::Serialize;

use crate::system;

/// Returns an identity that is the same in every run.
pub fn identity(number: u8) -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(number)))
}

pub fn tenant() -> TenantId {
    TenantId::from_bytes([9; 32])
}

/// Returns an address at which nothing listens until the process ends.
#[allow(dead_code)] // The tests of the program share this file, and do not need it.
pub fn closed_address() -> SocketAddr {
    // The port of an outgoing connection. Another test could get a port that was only free.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let held = TcpStream::connect(listener.local_addr().expect("its address")).expect("a connection");
    let address = held.local_addr().expect("its address");
    let _ = Box::leak(Box::new((listener, held)));
    address
}

/// Returns a self-signed certificate for an identity's key.
pub fn certificate(identity: &Identity) -> rcgen::CertifiedKey<rcgen::KeyPair> {
    let der = PrivatePkcs8KeyDer::from(pkcs8(identity));
    let signing_key = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&der, &rcgen::PKCS_ED25519).expect("a key");
    let cert = rcgen::CertificateParams::default().self_signed(&signing_key).expect("a certificate");
    rcgen::CertifiedKey { cert, signing_key }
}

/// Encodes the seed as in RFC 8410 section 7.
fn pkcs8(identity: &Identity) -> Vec<u8> {
    let frame = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    [&frame[..], identity.expose_seed()].concat()
}

/// Creates a mesh with one founder and these nodes, each with its zone.
pub fn mesh(nodes: &[(&Identity, &str)]) -> (MeshId, Vec<Vec<u8>>) {
    let founder = identity(200);
    let person = Person { principal: founder.principal(), name: "ann".into() };
    let genesis =
        MeshGenesis { name: "m".into(), founders: vec![person], endorsements: 1, salt: Nonce::from_bytes([0; 16]) };
    let genesis =
        CheckedStatement::sign(&Body::MeshGenesis(genesis), None, vec![], WallTime(0), &founder).expect("valid");
    let mesh = MeshId::from(genesis.id());
    let mut statements = vec![genesis.bytes().to_vec()];
    for (node, zone) in nodes {
        let body = Body::AdmitNode(card(node, zone));
        let admit =
            CheckedStatement::sign(&body, Some(mesh.into()), vec![genesis.id()], WallTime(0), &founder).expect("valid");
        statements.push(admit.bytes().to_vec());
    }
    (mesh, statements)
}

fn card(node: &Identity, zone: &str) -> NodeCard {
    NodeCard {
        node: node.principal(),
        sealing: *node.sealing().public().as_bytes(),
        name: "n".into(),
        zone: zone.into(),
        provider: zone.split('/').next().unwrap_or(zone).into(),
        mesh: vec!["127.0.0.1:1".into()],
        door: vec!["127.0.0.1:2".into()],
    }
}

/// Creates the roster after a block. All members vote, and the nodes in `by` confirm it.
#[allow(dead_code)] // The tests of the agent share this file, and do not need it.
pub fn roster(mesh: MeshId, block: u32, members: &[u8], by: &[u8]) -> SignedRoster {
    let mut nodes: Vec<NodeCard> = members.iter().map(|number| card(&identity(*number), "aws/a")).collect();
    nodes.sort_by_key(|card| card.node);
    let voters = nodes.iter().map(|card| card.node).collect();
    let roster = Roster { suite: Suite::V1, mesh, block, nodes, voters };
    let body = Body::Block(BlockStatement { number: block, act: BlockMessage::Members { roster: roster.hash() } });
    let confirm = |number: &u8| {
        let (document, parents) = (Some(mesh.into()), vec![mesh.into()]);
        let signed = CheckedStatement::sign(&body, document, parents, WallTime(0), &identity(*number));
        signed.expect("valid").bytes().to_vec()
    };
    SignedRoster { roster: codec::encode(&roster), confirmations: by.iter().map(confirm).collect() }
}

/// A fake node's reaction to a request.
#[allow(dead_code)] // The tests of the program share this file, and use some of it.
pub enum Reply {
    Json(u16, Vec<u8>),
    /// [`Code::Throttled`], with a `Retry-After` of this many seconds.
    Busy(u64),
    /// These raw bytes instead of a response.
    Raw(Vec<u8>),
    /// No response for this long; then the connection closes.
    Silence(Duration),
}

impl Reply {
    pub fn ok(value: &impl Serialize) -> Self {
        Self::Json(200, serde_json::to_vec(value).expect("JSON"))
    }

    pub fn error(code: Code) -> Self {
        Self::error_with(code, "the message")
    }

    pub fn error_with(code: Code, message: &str) -> Self {
        Self::Json(code.status(), serde_json::to_vec(&WireError::new(code, message)).expect("JSON"))
    }
}

/// The state of one connection in a fake node.
pub struct Conversation {
    pub node: NodeId,
    pub exporter: [u8; 32],
    pub session: Option<(SessionProof, SessionSealer)>,
}

impl Conversation {
    /// Opens a session like an honest node.
    pub fn open_session(&mut self, body: &[u8]) -> Reply {
        let open: SessionOpen = serde_json::from_slice(body).expect("a session's JSON");
        let proof = Verified::<SessionProof>::from_bytes(&open.proof).expect("a signed proof");
        assert_eq!((proof.exporter, proof.node), (self.exporter, self.node), "the proof must be for this connection");
        let recipient = SealingPublic::from_bytes(proof.recipient).expect("a key");
        let (sealer, encapsulated) = SessionSealer::new(&recipient, &session_info(&proof), &mut system::randomness());
        self.session = Some((proof.into_payload(), sealer));
        Reply::ok(&SessionOpened { encapsulated: encapsulated.to_vec(), pass: None })
    }

    /// Releases a key of 32 sevens like an honest node.
    pub fn release(&mut self, body: &[u8]) -> Reply {
        self.release_version(body, 5, |_| [7; 32])
    }

    /// Releases the requested version of a key, or `newest`; `key` returns the bytes of each version.
    pub fn release_version(&mut self, body: &[u8], newest: u8, key: impl FnOnce(VersionId) -> [u8; 32]) -> Reply {
        let request: Release = serde_json::from_slice(body).expect("a release's JSON");
        let Some((_, sealer)) = &mut self.session else { return Reply::error(Code::SessionRequired) };
        let version = request.version.unwrap_or(VersionId::from_bytes([newest; 16]));
        Reply::ok(&Released {
            key: request.key,
            version,
            sealed: sealer.seal(request.request.as_bytes(), &key(version)).expect("sealed"),
            audit: AuditRef { node: self.node, sequence: 1 },
        })
    }

    /// Responds like an honest node.
    pub fn honest(&mut self, call: &str, body: &[u8], statements: &[Vec<u8>]) -> Reply {
        match call {
            "GET /v1/membership" => Reply::ok(&Membership { statements: statements.to_vec(), ..Membership::default() }),
            "POST /v1/session" => self.open_session(body),
            "POST /v1/release" => self.release(body),
            _ => Reply::error(Code::NotFound),
        }
    }
}

/// The requests that a node received, with their bodies.
type Calls = Arc<Mutex<Vec<(String, Vec<u8>)>>>;

/// A fake node that runs until the test process ends.
pub struct FakeNode {
    pub address: SocketAddr,
    pub node: NodeId,
    calls: Calls,
}

impl FakeNode {
    /// Starts a node with the key of `identity`, whose responses `behave` returns.
    pub fn start<F>(identity: &Identity, behave: F) -> Self
    where
        F: Fn(&mut Conversation, &str, &[u8]) -> Reply + Send + Sync + 'static,
    {
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pkcs8(identity)));
        Self::start_with(identity.principal(), certificate(identity).cert.der().to_vec(), key, behave)
    }

    /// Starts a node like [`FakeNode::start`], with any certificate and key.
    pub fn start_with<F>(node: NodeId, certificate: Vec<u8>, key: PrivateKeyDer<'static>, behave: F) -> Self
    where
        F: Fn(&mut Conversation, &str, &[u8]) -> Reply + Send + Sync + 'static,
    {
        let signing = aws_lc_rs::sign::any_supported_type(&key).expect("a key");
        let certified = rustls::sign::CertifiedKey::new(vec![certificate.into()], signing);
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("TLS 1.3")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified)));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        let (config, behave, calls) = (Arc::new(config), Arc::new(behave), Arc::new(Mutex::new(Vec::new())));
        let seen = calls.clone();
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let (config, behave, seen) = (config.clone(), behave.clone(), seen.clone());
                thread::spawn(move || converse(socket, node, config, &*behave, &seen));
            }
        });
        Self { address, node, calls }
    }

    /// Starts an honest node of this mesh.
    pub fn honest(identity: &Identity, statements: &[Vec<u8>]) -> Self {
        let statements = statements.to_vec();
        Self::start(identity, move |talk, call, body| talk.honest(call, body, &statements))
    }

    /// Starts an honest node of this mesh that also returns these rosters.
    #[allow(dead_code)] // As above.
    pub fn with_rosters(identity: &Identity, statements: &[Vec<u8>], rosters: &[SignedRoster]) -> Self {
        let (statements, rosters) = (statements.to_vec(), rosters.to_vec());
        Self::start(identity, move |talk, call, body| match call.starts_with("GET /v1/membership") {
            true => Reply::ok(&Membership {
                statements: statements.clone(),
                rosters: rosters.clone(),
                ..Membership::default()
            }),
            false => talk.honest(call, body, &statements),
        })
    }

    /// Returns the requests received so far, in order.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().expect("calls").iter().map(|(call, _)| call.clone()).collect()
    }

    /// Returns the bodies received with this request.
    pub fn bodies(&self, call: &str) -> Vec<Vec<u8>> {
        let calls = self.calls.lock().expect("calls");
        calls.iter().filter(|(name, _)| name == call).map(|(_, body)| body.clone()).collect()
    }
}

fn converse(
    socket: TcpStream,
    node: NodeId,
    config: Arc<ServerConfig>,
    behave: &dyn Fn(&mut Conversation, &str, &[u8]) -> Reply,
    seen: &Mutex<Vec<(String, Vec<u8>)>>,
) -> Option<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(config).ok()?, socket);
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock).ok()?;
    }
    let exporter = stream.conn.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[])).ok()?;
    let mut talk = Conversation { node, exporter, session: None };
    let mut arrived = VecDeque::new();
    loop {
        let (call, body) = read_request(&mut stream, &mut arrived)?;
        seen.lock().expect("calls").push((call.clone(), body.clone()));
        let (reply, field) = match behave(&mut talk, &call, &body) {
            Reply::Busy(seconds) => (Reply::error(Code::Throttled), format!("retry-after: {seconds}\r\n")),
            reply => (reply, String::new()),
        };
        match reply {
            Reply::Json(status, body) => {
                let head = format!("HTTP/1.1 {status} X\r\n{field}content-length: {}\r\n\r\n", body.len());
                stream.write_all(&[head.as_bytes(), &body].concat()).ok()?;
                stream.flush().ok()?;
            }
            Reply::Busy(_) => unreachable!("made an error above"),
            Reply::Raw(bytes) => {
                stream.write_all(&bytes).ok()?;
                stream.conn.send_close_notify();
                stream.flush().ok()?;
                return None;
            }
            Reply::Silence(time) => {
                thread::sleep(time);
                return None;
            }
        }
    }
}

fn read_request(
    stream: &mut StreamOwned<ServerConnection, TcpStream>,
    arrived: &mut VecDeque<u8>,
) -> Option<(String, Vec<u8>)> {
    loop {
        let bytes = arrived.make_contiguous();
        let mut fields = [httparse::EMPTY_HEADER; 16];
        let mut request = httparse::Request::new(&mut fields);
        if let httparse::Status::Complete(head) = request.parse(bytes).expect("a request") {
            let field = request.headers.iter().find(|field| field.name == "content-length");
            let length = field.map_or(0, |field| String::from_utf8_lossy(field.value).parse().expect("a number"));
            if bytes.len() >= head + length {
                let call = format!("{} {}", request.method?, request.path?);
                let body = bytes[head..head + length].to_vec();
                arrived.drain(..head + length);
                return Some((call, body));
            }
        }
        let mut piece = [0; 4096];
        let count = stream.read(&mut piece).ok().filter(|count| *count > 0)?;
        arrived.extend(&piece[..count]);
    }
}
