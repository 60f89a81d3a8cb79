//! Connections to gateways. Each request has a new one, as with most clients.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use keymesh_client::http::{self, Answer, Request};
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use serde_json::Value;

use crate::error::TestnetError;
use crate::testnet::TIMEOUT;

/// The maximum size of an answer's body.
const BODY_BYTES: usize = 1024 * 1024;

/// A connection with TLS.
pub(crate) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A server with TLS, whose certificate the client verifies.
#[derive(Debug, Clone)]
pub struct TlsServer {
    address: SocketAddr,
    config: Arc<ClientConfig>,
}

impl TlsServer {
    /// Trusts the certificates in the file `ca`. `identity` has the files of the client's certificate and key, if the
    /// server requests one.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if a file cannot be used.
    pub fn new(address: SocketAddr, ca: &Path, identity: Option<(&Path, &Path)>) -> Result<Self, TestnetError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(ca)?);
        let unusable = |error: rustls::Error| TestnetError::Unexpected(format!("cannot use TLS: {error}"));
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(unusable)?.with_root_certificates(roots);
        let mut config = match identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let text = fs::read(key).map_err(TestnetError::io("read", key))?;
                let private = PrivateKeyDer::from_pem_slice(&text).map_err(|error| not_pem(key, &error))?;
                builder.with_client_auth_cert(certificates(certificate)?, private).map_err(unusable)?
            }
        };
        // Gateways do not resume sessions, so a comparison with a server that does would be unfair.
        config.resumption = Resumption::disabled();
        Ok(Self { address, config: Arc::new(config) })
    }

    /// Verifies certificates by a clock that is ahead of this machine's.
    pub(crate) fn set_clock_ahead(&mut self, ahead: Duration) {
        Arc::make_mut(&mut self.config).time_provider = Arc::new(ClockAhead(ahead));
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Connects. The handshake takes place with the first bytes.
    ///
    /// # Errors
    /// [`TestnetError::Io`].
    pub fn connect(&self) -> Result<TlsStream, TestnetError> {
        let name = ServerName::from(self.address.ip());
        let session = ClientConnection::new(self.config.clone(), name)
            .map_err(|error| TestnetError::Unexpected(format!("cannot use TLS: {error}")))?;
        Ok(StreamOwned::new(session, connect(self.address)?))
    }

    /// Sends an HTTP request.
    ///
    /// # Errors
    /// [`TestnetError`] if there is no valid answer. An answer with an error status is no error.
    pub fn send(
        &self,
        (method, path): (&str, &str),
        fields: &[(&str, &str)],
        body: Option<&[u8]>,
    ) -> Result<Answer, TestnetError> {
        exchange(&mut self.connect()?, self.address, (method, path), fields, body)
    }
}

#[derive(Debug)]
struct ClockAhead(Duration);

impl TimeProvider for ClockAhead {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs()) + self.0))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TestnetError> {
    let text = fs::read(path).map_err(TestnetError::io("read", path))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    found.map_err(|error| not_pem(path, &error))
}

fn not_pem(path: &Path, error: &dyn std::fmt::Display) -> TestnetError {
    TestnetError::Unexpected(format!("{} is not a usable PEM file: {error}", path.display()))
}

/// Connects without TLS.
pub fn connect(address: SocketAddr) -> Result<TcpStream, TestnetError> {
    let failed = || TestnetError::io("connect to", address.to_string());
    let stream = TcpStream::connect_timeout(&address, TIMEOUT).map_err(failed())?;
    stream.set_read_timeout(Some(TIMEOUT)).map_err(failed())?;
    stream.set_write_timeout(Some(TIMEOUT)).map_err(failed())?;
    stream.set_nodelay(true).map_err(failed())?;
    Ok(stream)
}

/// Sends an HTTP request without TLS.
pub(crate) fn send_plain(
    address: SocketAddr,
    target: (&str, &str),
    fields: &[(&str, &str)],
    body: Option<&[u8]>,
) -> Result<Answer, TestnetError> {
    exchange(&mut connect(address)?, address, target, fields, body)
}

/// Returns the status and the text of a page.
///
/// # Errors
/// [`TestnetError`] if there is no valid answer.
pub fn get_plain(address: SocketAddr, path: &str) -> Result<(u16, String), TestnetError> {
    let answer = send_plain(address, ("GET", path), &[], None)?;
    Ok((answer.status, text(&answer)))
}

/// Sends an HTTP request over an existing connection.
///
/// # Errors
/// As [`TlsServer::send`].
pub fn exchange(
    stream: &mut (impl Read + Write),
    address: SocketAddr,
    (method, path): (&str, &str),
    fields: &[(&str, &str)],
    body: Option<&[u8]>,
) -> Result<Answer, TestnetError> {
    let host = address.to_string();
    let request = Request { method, path, host: &host, fields, body };
    http::exchange(stream, &request, BODY_BYTES)
        .map_err(|error| TestnetError::Unexpected(format!("{method} {path} at {host}: {error}")))
}

/// Returns the JSON in an answer, or null.
pub fn json(answer: &Answer) -> Value {
    serde_json::from_slice(&answer.body).unwrap_or_default()
}

/// Returns the text of an answer.
pub fn text(answer: &Answer) -> String {
    String::from_utf8_lossy(&answer.body).trim().to_owned()
}
