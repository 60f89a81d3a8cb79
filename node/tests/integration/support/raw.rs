//! A client that sends exactly the bytes that a test wants.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use keymesh_wire::api::SessionOpen;
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{MeshId, NodeId, TenantId};
use keymesh_wire::request::{EXPORTER_LABEL, SessionProof};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme, StreamOwned};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

/// Accepts every certificate, because these tests know which node they connect to.
#[derive(Debug)]
struct Anybody;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519, SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

/// An HTTPS connection.
pub struct Raw {
    stream: StreamOwned<ClientConnection, TcpStream>,
}

/// A response: the status code, the head and the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Response {
    pub fn error(&self) -> WireError {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no keymesh error: {self:?}"))
    }

    /// Returns head and body without the date, which is the only part that may differ.
    pub fn bytes(&self) -> String {
        let head: Vec<&str> =
            self.head.lines().filter(|line| !line.to_ascii_lowercase().starts_with("date:")).collect();
        format!("{}\n{}", head.join("\n"), String::from_utf8_lossy(&self.body))
    }
}

impl Raw {
    pub fn connect(door: SocketAddr) -> Self {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Anybody))
            .with_no_client_auth();
        let socket = TcpStream::connect(door).expect("a connection");
        socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        socket.set_nodelay(true).expect("no delay");
        let name = ServerName::IpAddress(door.ip().into());
        let connection = ClientConnection::new(Arc::new(config), name).expect("a client");
        let mut stream = StreamOwned::new(connection, socket);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).expect("a handshake");
        }
        Self { stream }
    }

    /// Returns this connection's exporter.
    pub fn exporter(&self) -> [u8; 32] {
        self.stream.conn.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[])).expect("an exporter")
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("written");
        self.stream.flush().expect("flushed");
    }

    /// Sends bytes that the other end may no longer accept. Returns false if it did not.
    pub fn try_send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).and_then(|()| self.stream.flush()).is_ok()
    }

    /// Waits for 200 ms for the other end to close. Data that arrives during that time is discarded.
    pub fn is_closed(&mut self) -> bool {
        self.stream.sock.set_read_timeout(Some(Duration::from_millis(200))).expect("a timeout");
        let heard = self.stream.read(&mut [0; 1024]);
        match heard {
            Ok(read) => read == 0,
            Err(error) => !matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut),
        }
    }

    pub fn get(&mut self, path: &str) -> Response {
        self.send(format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").as_bytes());
        self.read()
    }

    pub fn post(&mut self, path: &str, body: &[u8]) -> Response {
        self.ask(path, body);
        self.read()
    }

    /// Sends a POST request without waiting for the response.
    pub fn ask(&mut self, path: &str, body: &[u8]) {
        let head = format!("POST {path} HTTP/1.1\r\nHost: node\r\nContent-Length: {}\r\n\r\n", body.len());
        self.send(&[head.as_bytes(), body].concat());
    }

    pub fn post_json(&mut self, path: &str, value: &impl serde::Serialize) -> Response {
        self.post(path, &serde_json::to_vec(value).expect("JSON"))
    }

    pub fn read(&mut self) -> Response {
        let mut bytes = Vec::new();
        let mut one = [0];
        while !bytes.ends_with(b"\r\n\r\n") {
            self.hear(&mut one).unwrap_or_else(|error| {
                panic!("no answer: {error}; so far {}", String::from_utf8_lossy(&bytes));
            });
            bytes.push(one[0]);
        }
        let head = String::from_utf8(bytes).expect("a head");
        let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("a status");
        let length = head
            .lines()
            .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok())
            .unwrap_or(0);
        let mut body = vec![0; length];
        self.hear(&mut body).expect("a body");
        Response { status, head, body }
    }

    /// Fills `buffer` with received data, without writing. If the other end did not accept a whole request, the rest is
    /// still pending. A stream would try to write it again before it reads the response that gives the reason.
    pub fn hear(&mut self, mut buffer: &mut [u8]) -> io::Result<()> {
        let StreamOwned { conn, sock } = &mut self.stream;
        while !buffer.is_empty() {
            match conn.reader().read(buffer) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => buffer = &mut buffer[read..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    conn.read_tls(sock)?;
                    conn.process_new_packets().map_err(io::Error::other)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns a proof that is valid on this connection.
    pub fn proof(&self, mesh: MeshId, node: NodeId, tenant: TenantId, who: &Identity) -> SessionProof {
        let recipient = SealingSecret::random(&mut super::rng());
        SessionProof {
            suite: Suite::V1,
            mesh,
            node,
            tenant,
            agent: who.principal(),
            exporter: self.exporter(),
            recipient: *recipient.public().as_bytes(),
        }
    }

    pub fn open(&mut self, proof: SessionProof, who: &Identity) -> Response {
        self.post_json("/v1/session", &SessionOpen { proof: Verified::sign(proof, who).bytes().to_vec(), quote: None })
    }
}
