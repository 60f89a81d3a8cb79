//! An emulated `GetWebIdentityToken` of AWS's STS. Like the real one, it needs TLS and a valid signature of the request.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::serve::Listener;
use keymesh_clouds::{KeyType, Purpose, Signer, oidc};
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{InstanceSpec, Running, listen_on, run_with, wall_now};
use crate::protocols::aws_authorization;

/// The IAM role of all instances.
pub const ROLE: &str = "web";
/// The `iss` of the tokens.
pub(crate) const ISSUER: &str = "https://tokens.sts.example";
const ACCESS_KEY: [&str; 2] = ["ASIAEXAMPLE", "example/secret+key"];

/// A running emulator.
#[derive(Debug)]
pub struct Sts {
    pub running: Running,
    /// The authority of its certificate, in PEM.
    pub authority: String,
    account: Arc<Account>,
}

#[derive(Debug)]
struct Account {
    key: Signer,
    is_enabled: AtomicBool,
}

impl Sts {
    /// Starts it on loopback.
    pub fn start() -> io::Result<Self> {
        Self::start_at(Ipv4Addr::LOCALHOST)
    }

    /// Starts it on a free port of this address. Its certificate is still for 127.0.0.1, where a guest finds it.
    pub(crate) fn start_at(host: Ipv4Addr) -> io::Result<Self> {
        let authority = Signer::root("sts-root", KeyType::Rsa);
        let server = authority.signer("sts", KeyType::Rsa, &Purpose { service: &["127.0.0.1"], ..Purpose::default() });
        let key = PrivateKeyDer::from_pem_slice(server.key_pem().as_bytes()).map_err(io::Error::other)?;
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                builder.with_no_client_auth().with_single_cert(vec![server.der().to_vec().into()], key)
            });
        let acceptor = TlsAcceptor::from(Arc::new(config.map_err(io::Error::other)?));
        let account = Arc::new(Account { key: Signer::root("sts-key", KeyType::Rsa), is_enabled: true.into() });
        let (listener, address) = listen_on((host, 0).into())?;
        let app = Router::new().route("/", post(answer)).with_state(account.clone());
        let running = run_with(listener, address, app, |listener| Tls(listener, acceptor))?;
        Ok(Self { running, authority: authority.pem(), account })
    }

    /// Returns the keys of its tokens, as a JSON Web Key Set.
    pub(crate) fn key_set(&self) -> String {
        oidc::key_set(&[&self.account.key])
    }

    /// Switches the account's outbound identity federation on or off.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.account.is_enabled.store(is_enabled, Ordering::Relaxed);
    }
}

/// Returns the credentials that the metadata service gives an instance. Their session token is the instance's ARN.
pub(super) fn credentials(spec: &InstanceSpec) -> String {
    let token = format!("arn:aws:ec2:{}:{}:instance/{}", spec.region, spec.account, spec.instance);
    json!({ "Code": "Success", "AccessKeyId": ACCESS_KEY[0], "SecretAccessKey": ACCESS_KEY[1], "Token": token })
        .to_string()
}

async fn answer(State(account): State<Arc<Account>>, headers: HeaderMap, body: String) -> (StatusCode, String) {
    match token(&account, &headers, &body) {
        Ok(token) => (
            StatusCode::OK,
            format!(
                "<GetWebIdentityTokenResult><WebIdentityToken>{token}</WebIdentityToken></GetWebIdentityTokenResult>"
            ),
        ),
        Err(code) => {
            (StatusCode::FORBIDDEN, format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"))
        }
    }
}

fn token(account: &Account, headers: &HeaderMap, body: &str) -> Result<String, &'static str> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let arn = header("x-amz-security-token");
    let [_, _, _, region, number, _] = arn.split(':').collect::<Vec<_>>()[..] else {
        return Err("InvalidClientTokenId");
    };
    let signed = ["content-type", "host", "x-amz-date", "x-amz-security-token"].map(|name| (name, header(name)));
    if header("authorization") != aws_authorization(ACCESS_KEY, &format!("{region}/sts"), "/", &signed, body) {
        return Err("SignatureDoesNotMatch");
    }
    if !account.is_enabled.load(Ordering::Relaxed) {
        return Err("OutboundWebIdentityFederationDisabledException");
    }
    let field = |name: &str| {
        body.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).ok_or("MissingParameter")
    };
    if [field("Action")?, field("Version")?, field("SigningAlgorithm")?]
        != ["GetWebIdentityToken", "2011-06-15", "RS256"]
    {
        return Err("InvalidAction");
    }
    let (role, now) = (format!("arn:aws:iam::{number}:role/{ROLE}"), wall_now().0 / 1000);
    let mut claims = oidc::claims(ISSUER, &role, &field("Audience.member.1")?.replace("%3A", ":"), now);
    claims["exp"] = (now + 300).into();
    claims["https://sts.amazonaws.com/"] =
        json!({ "aws_account": number, "source_region": region, "ec2_source_instance_arn": arn });
    Ok(oidc::token(&account.key, &claims))
}

struct Tls(TcpListener, TlsAcceptor);

impl Listener for Tls {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            let (stream, address) = Listener::accept(&mut self.0).await;
            if let Ok(stream) = self.1.accept(stream).await {
                return (stream, address);
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
