//! Runs a server with Vault's API on loopback, and sends requests to it.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::http::{self, Answer, Request};
use keymesh_testnet::ports;
use keymesh_testnet::process::Process;
use rcgen::{CertificateParams, CertifiedKey, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};

use crate::error::BenchError;

/// Maximum time for the server to start.
const START: Duration = Duration::from_secs(60);
/// Maximum size of a response.
const ANSWER: usize = 64 * 1024;
/// The path of the secret.
pub(super) const SECRET: &str = "/v1/secret/volume";

/// The name and the value of the field with which a request proves its sender.
pub(super) type Token<'t> = (&'t str, &'t str);
/// A field without effect, for requests that need no token.
pub(super) const NO_TOKEN: Token<'static> = ("Accept", "application/json");

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Server {
    /// The name and version that the server prints.
    pub(super) version: String,
    /// The directory with its files.
    pub(super) dir: PathBuf,
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    pub(super) process: Process,
}

/// A kept connection.
#[derive(Debug)]
pub(super) struct Connection {
    stream: StreamOwned<ClientConnection, TcpStream>,
    host: String,
}

impl Server {
    /// Starts `program` in the directory `name` below `dir`. `settings` returns its configuration, except the listener.
    pub(super) fn start(
        name: &str,
        program: &Path,
        dir: &Path,
        settings: impl FnOnce(&Path) -> Result<String, BenchError>,
    ) -> Result<Self, BenchError> {
        // The server runs in its own directory, where a relative path would name another file.
        let program = &match program.components().count() {
            1 if !program.exists() => program.to_owned(),
            _ => program.canonicalize().map_err(BenchError::io("find", program))?,
        };
        let (version, dir, address) = (version(program)?, dir.join(name), free_address()?);
        fs::create_dir_all(&dir).map_err(BenchError::io("make", &dir))?;
        let certificate = set_up(&dir, address, &settings(&dir)?)?;
        let mut command = Command::new(program);
        command.arg("server").arg("--config").arg(dir.join("server.hcl")).current_dir(&dir);
        let mut process = Process::spawn(name, command, &dir.join("server.log"))?;
        let until = Instant::now() + START;
        while TcpStream::connect(address).is_err() {
            process.expect_running()?;
            if Instant::now() > until {
                return Err(BenchError::Waited { what: format!("the start of {name}"), seconds: START.as_secs() });
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(Self { version, dir, address, tls: tls(certificate)?, process })
    }

    /// Initialises and unseals the server, and returns its root token.
    pub(super) fn initialise(&self) -> Result<String, BenchError> {
        let (mut connection, shares) = (self.connect()?, json!({ "secret_shares": 1, "secret_threshold": 1 }));
        let made = connection.ask("PUT", "/v1/sys/init", NO_TOKEN, &shares)?;
        connection.ask("PUT", "/v1/sys/unseal", NO_TOKEN, &json!({ "key": text(&made["keys"][0])? }))?;
        text(&made["root_token"])
    }

    /// Opens a new connection, including the handshake.
    pub(super) fn connect(&self) -> Result<Connection, BenchError> {
        let failed = |source| BenchError::Io { doing: "connect to", path: self.address.to_string().into(), source };
        let mut socket = TcpStream::connect(self.address).map_err(failed)?;
        socket.set_nodelay(true).map_err(failed)?;
        let name = ServerName::IpAddress(self.address.ip().into());
        let tls = ClientConnection::new(self.tls.clone(), name).map_err(|error| failed(io::Error::other(error)))?;
        let mut stream = StreamOwned::new(tls, socket.try_clone().map_err(failed)?);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut socket).map_err(failed)?;
        }
        Ok(Connection::over(stream, self.address))
    }
}

impl Connection {
    pub(super) fn over(stream: StreamOwned<ClientConnection, TcpStream>, address: SocketAddr) -> Self {
        Self { stream, host: address.to_string() }
    }

    /// Reads the secret.
    pub(super) fn read(&mut self, token: Token<'_>) -> Result<(), BenchError> {
        text(&self.ask("GET", SECRET, token, &Value::Null)?["data"]["key"]).map(drop)
    }

    /// Sends a request, without a body if that is null, and returns the answer.
    pub(super) fn ask(
        &mut self,
        method: &str,
        path: &str,
        token: Token<'_>,
        body: &Value,
    ) -> Result<Value, BenchError> {
        let (fields, body) =
            ([token, ("Content-Type", "application/json")], (!body.is_null()).then(|| body.to_string()));
        let request =
            Request { method, path, host: &self.host, fields: &fields, body: body.as_deref().map(str::as_bytes) };
        let failed = |what: String| BenchError::io("ask the other key manager for", path)(io::Error::other(what));
        let Answer { status, body, .. } =
            http::exchange(&mut self.stream, &request, ANSWER).map_err(|error| failed(error.to_string()))?;
        if status >= 300 {
            return Err(failed(format!("status {status}: {}", String::from_utf8_lossy(&body).trim())));
        }
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }
}

/// Returns a secret that is as long as a released key.
pub(super) fn secret() -> String {
    "5f".repeat(32)
}

/// Returns a text that an answer has to contain.
pub(super) fn text(value: &Value) -> Result<String, BenchError> {
    let unexpected = "unexpected answer of the other key manager; Vault 2.0 and RustyVault 0.2.1 are supported";
    value.as_str().map(str::to_owned).ok_or(BenchError::Unexpected(unexpected))
}

fn version(program: &Path) -> Result<String, BenchError> {
    let output = Command::new(program).arg("--version").output().map_err(BenchError::io("start", program))?;
    // Vault adds its commit and the time of its build.
    Ok(String::from_utf8_lossy(&output.stdout).split([',', '(']).next().unwrap_or_default().trim().to_owned())
}

pub(super) fn free_address() -> Result<SocketAddr, BenchError> {
    Ok(ports::address(Ipv4Addr::LOCALHOST)?)
}

/// Creates a certificate on P-256. rcgen's default, P-384, would slow down the peer's handshakes.
pub(crate) fn certificate_for(address: SocketAddr) -> Result<CertifiedKey<KeyPair>, BenchError> {
    let made = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).and_then(|signing_key| {
        let cert = CertificateParams::new([address.ip().to_string()])?.self_signed(&signing_key)?;
        Ok(CertifiedKey { cert, signing_key })
    });
    made.map_err(|_| BenchError::Unexpected("cannot create a certificate for the other key manager"))
}

/// Writes certificate, key and configuration, and returns the certificate.
fn set_up(dir: &Path, address: SocketAddr, settings: &str) -> Result<CertificateDer<'static>, BenchError> {
    let made = certificate_for(address)?;
    let config = format!(
        r#"{settings}
listener "tcp" {{
  address = "{address}"
  tls_disable = "false"
  tls_cert_file = "{dir}/cert.pem"
  tls_key_file = "{dir}/key.pem"
}}
api_addr = "https://{address}"
log_level = "error"
"#,
        dir = dir.display()
    );
    for (name, text) in
        [("cert.pem", made.cert.pem()), ("key.pem", made.signing_key.serialize_pem()), ("server.hcl", config)]
    {
        let path = dir.join(name);
        fs::write(&path, text).map_err(BenchError::io("write", &path))?;
    }
    Ok(made.cert.der().clone())
}

fn tls(certificate: CertificateDer<'static>) -> Result<Arc<ClientConfig>, BenchError> {
    let failed = |_| BenchError::Unexpected("the other key manager's certificate cannot be trusted");
    let mut roots = RootCertStore::empty();
    roots.add(certificate).map_err(failed)?;
    // Offer only what current distributions' OpenSSL offers, because anything else would cost the server another
    // round trip.
    let provider = CryptoProvider { kx_groups: vec![aws_lc_rs::kx_group::X25519], ..aws_lc_rs::default_provider() };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(failed)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    // Disable resumption, because keymesh sessions are never resumed either.
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}
