//! An imitation of S3 on loopback, with the faults of real stores. It has one bucket of any name, and checks no signatures.
//!
//! It also accepts the writes of Google and Azure. [`crate::seaweedfs`] is a real implementation.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::TlsAcceptor;

/// The address at which an emulated machine reaches the store.
pub(crate) const IN_GUEST: &str = "10.0.2.100";
/// The content of a file with credentials.
pub const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=test\n";
/// The id of the access key that may only write.
pub(crate) const WRITER: &str = "node";
/// The number of names in one page of a listing.
const PAGE: usize = 1000;
/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

/// A running store, which speaks HTTP and HTTPS at the same port.
#[derive(Debug)]
pub struct ImitatedStore {
    pub address: SocketAddr,
    /// Its self-signed certificate in PEM, as `openssl req -x509` makes it.
    pub certificate: String,
    state: Arc<Mutex<StoreState>>,
    _runtime: Runtime,
}

#[derive(Debug, Default)]
pub struct StoreState {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The status and the code with which requests of one method are refused.
    pub refusal: Option<(Method, u16, &'static str)>,
    pub lacks_conditions: bool,
    /// The time that each request takes.
    pub delay: Duration,
    /// Requests wait while this is true.
    pub(crate) hangs: bool,
    /// The number of requests so far, by method.
    pub requests: BTreeMap<String, usize>,
}

impl ImitatedStore {
    /// Starts an empty store.
    ///
    /// # Errors
    /// If there is no port or thread.
    pub fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let (address, state) = (listener.local_addr()?, Arc::<Mutex<StoreState>>::default());
        let ((certificate, tls), shared) = (self_signed().map_err(io::Error::other)?, state.clone());
        let router = Router::new().fallback(move |request: Parts, body: Bytes| async move {
            let delay = lock(&shared).delay;
            tokio::time::sleep(delay).await;
            while lock(&shared).hangs {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            let (status, body) =
                lock(&shared).answer(&request, &body).map_or_else(refusal, |body| (StatusCode::OK, body));
            let headers =
                [("etag", "\"1\""), ("last-modified", "Mon, 01 Jan 2024 00:00:00 GMT"), ("location", "/other")];
            (status, headers, body)
        });
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, tls.clone(), router.clone()));
            }
        });
        Ok(Self { address, certificate, state, _runtime: runtime })
    }

    pub fn state(&self) -> MutexGuard<'_, StoreState> {
        lock(&self.state)
    }

    /// Returns its bucket with the scheme `http` or `https`, and with credentials in the file `aws.env`.
    pub fn location(&self, scheme: &str) -> String {
        format!("s3://safe?credentials=aws.env&endpoint={scheme}://{}", self.address)
    }
}

impl StoreState {
    fn answer(&mut self, request: &Parts, body: &[u8]) -> Result<Vec<u8>, (u16, &'static str)> {
        *self.requests.entry(request.method.to_string()).or_default() += 1;
        if let Some((_, status, code)) = self.refusal.as_ref().filter(|(method, ..)| *method == request.method) {
            return Err((*status, code));
        }
        let authorization = request.headers.get("authorization").and_then(|value| value.to_str().ok());
        let is_writer = authorization.is_some_and(|value| value.contains(&format!("Credential={WRITER}/")));
        if is_writer && request.method != Method::PUT {
            return Err((403, "AccessDenied"));
        }
        match (request.method.as_str(), request.uri.path().splitn(3, '/').nth(2)) {
            ("PUT", _) if self.lacks_conditions && request.headers.contains_key("if-none-match") => {
                Err((501, "NotImplemented"))
            }
            ("PUT", Some(name)) => {
                self.objects.insert(name.to_owned(), body.to_vec());
                Ok(Vec::new())
            }
            ("GET", Some(name)) => self.objects.get(name).cloned().ok_or((404, "NoSuchKey")),
            ("GET", None) => {
                Ok(self.list(&Query::try_from_uri(&request.uri).map_err(|_| (400, "InvalidArgument"))?.0).into())
            }
            ("POST", None) => {
                let body = String::from_utf8_lossy(body);
                let names = body.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0));
                let rows = names.map(|name| {
                    self.objects.remove(name);
                    format!("<Deleted><Key>{name}</Key></Deleted>")
                });
                Ok(format!("<DeleteResult>{}</DeleteResult>", String::from_iter(rows)).into())
            }
            _ => Err((405, "MethodNotAllowed")),
        }
    }

    fn list(&self, query: &BTreeMap<String, String>) -> String {
        let start = query.get("continuation-token").map_or(Bound::Unbounded, Bound::Included);
        let names = self.objects.range::<String, _>((start, Bound::Unbounded)).map(|(name, _)| name);
        let mut names = names.filter(|name| query.get("prefix").is_none_or(|prefix| name.starts_with(prefix)));
        let facts = "<Size>1</Size><LastModified>2024-01-01T00:00:00Z</LastModified>";
        let rows = String::from_iter(
            names.by_ref().take(PAGE).map(|name| format!("<Contents><Key>{name}</Key>{facts}</Contents>")),
        );
        let next = names.next().map(|name| format!("<NextContinuationToken>{name}</NextContinuationToken>"));
        format!("<ListBucketResult>{rows}{}</ListBucketResult>", next.unwrap_or_default())
    }
}

fn refusal((status, code): (u16, &str)) -> (StatusCode, Vec<u8>) {
    let body = format!("<Error><Code>{code}</Code><Message>Refused.</Message><Token>hidden</Token></Error>");
    (StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST), body.into())
}

fn lock(state: &Mutex<StoreState>) -> MutexGuard<'_, StoreState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn serve(stream: TcpStream, tls: TlsAcceptor, router: Router) -> io::Result<()> {
    let (mut first, http, service) = ([0], http1::Builder::new(), TowerToHyperService::new(router));
    stream.set_nodelay(true)?;
    stream.peek(&mut first).await?;
    let served = match first {
        [HANDSHAKE] => http.serve_connection(TokioIo::new(tls.accept(stream).await?), service).await,
        _ => http.serve_connection(TokioIo::new(stream), service).await,
    };
    served.map_err(io::Error::other)
}

fn self_signed() -> Result<(String, TlsAcceptor), Box<dyn std::error::Error + Send + Sync>> {
    let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(["127.0.0.1", IN_GUEST].map(String::from))?);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key)?;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
    Ok((certificate.pem(), Arc::new(config).into()))
}
