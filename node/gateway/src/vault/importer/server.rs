//! A client of Vault's API, with one kept connection. It follows no redirects, so a token goes only to the given address.

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use keymesh_client::https_url::HttpsUrl;
use keymesh_fetcher::https::HttpsClient;
use keymesh_wire::printable::printable;
use keymesh_wire::secret::SecretBytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;

use super::ImportError;
use crate::service::ServiceError;

/// Time limit for a request. A gateway answers within 25 seconds.
const TIMEOUT: Duration = Duration::from_secs(40);
/// The largest response, which is enough for the longest list.
const RESPONSE_BYTES: usize = 64 * 1024 * 1024;
/// The number of characters that are shown of a server's error.
const ERROR_CHARS: usize = 300;

/// The address of a server. Only one on a loopback address may lack TLS.
#[derive(Debug, Clone)]
pub struct Address {
    url: HttpsUrl,
    has_tls: bool,
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let plain = text.strip_prefix("http://");
        let url = plain.map_or_else(|| text.parse(), |rest| format!("https://{rest}").parse::<HttpsUrl>());
        let url = url.ok().filter(|url| matches!(url.path(), "" | "/"));
        let url = url.ok_or("expected an address such as https://vault.example.com:8200, without a path")?;
        let is_local = url.host().parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) && url.port() != 443;
        if plain.is_some() && !is_local {
            return Err("secrets would travel unencrypted; use https, or a loopback address with its port");
        }
        Ok(Self { url, has_tls: plain.is_none() })
    }
}

/// Vault or a gateway, with the token for it.
pub struct Server {
    role: Role,
    url: HttpsUrl,
    tls: Option<HttpsClient>,
    headers: HeaderMap,
    idle: Mutex<Option<SendRequest<Body>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Vault,
    Gateway,
}

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
}

impl Server {
    /// Returns a client of Vault. It trusts the authorities in the file `ca`, or else those of the system.
    ///
    /// # Errors
    /// [`ImportError::Unsupported`] if the file, the token or the namespace cannot be used.
    pub fn vault(
        address: Address,
        ca: Option<&Path>,
        token: &SecretBytes,
        namespace: Option<&str>,
    ) -> Result<Self, ImportError> {
        let mut server = Self::new(Role::Vault, address, ca, token)?;
        if let Some(namespace) = namespace {
            server.headers.insert("x-vault-namespace", header_value("the namespace", namespace.as_bytes())?);
        }
        Ok(server)
    }

    /// Returns a client of a gateway.
    ///
    /// # Errors
    /// As [`Server::vault`].
    pub fn gateway(address: Address, ca: Option<&Path>, token: &SecretBytes) -> Result<Self, ImportError> {
        Self::new(Role::Gateway, address, ca, token)
    }

    fn new(role: Role, address: Address, ca: Option<&Path>, token: &SecretBytes) -> Result<Self, ImportError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, header_value("the address", address.url.authority().as_bytes())?);
        headers.insert(header::USER_AGENT, HeaderValue::from_static("keymesh"));
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        headers.insert("x-vault-token", header_value("a token", token.expose_secret())?);
        let tls = address.has_tls.then(|| HttpsClient::new(ca.map(Path::to_owned).as_ref())).transpose();
        let tls = tls.map_err(|error| ImportError::Unsupported(error.to_string()))?;
        Ok(Self { role, url: address.url, tls, headers, idle: Mutex::default() })
    }

    /// Returns the data at a path; `None` for the status 404.
    pub(super) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ImportError> {
        self.read_with(path, "").await
    }

    pub(super) async fn read_existing<T: DeserializeOwned>(&self, path: &str) -> Result<T, ImportError> {
        self.read(path).await?.ok_or_else(|| ImportError::Failed(format!("{} has no `{path}`", self.name())))
    }

    /// Like [`Server::read_existing`], but returns `None` if the token may not read the path.
    pub(super) async fn read_if_permitted<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ImportError> {
        match self.send(Method::GET, path, "", Vec::new()).await? {
            (StatusCode::OK, body) => self.data(path, &body).map(Some),
            (StatusCode::FORBIDDEN, _) => Ok(None),
            (status, body) => Err(self.refusal(path, status, &body)),
        }
    }

    /// Like [`Server::read`], with parameters that start with `?`.
    pub(super) async fn read_with<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &str,
    ) -> Result<Option<T>, ImportError> {
        match self.send(Method::GET, path, query, Vec::new()).await? {
            (StatusCode::OK, body) => self.data(path, &body).map(Some),
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, body) => Err(self.refusal(path, status, &body)),
        }
    }

    /// Returns the names in a directory.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<String>, ImportError> {
        #[derive(Deserialize)]
        struct List {
            keys: Vec<String>,
        }
        let list: Option<List> = self.read_with(path, "?list=true").await?;
        Ok(list.map(|list| list.keys).unwrap_or_default())
    }

    pub(super) async fn write(&self, path: &str, fields: &impl Serialize) -> Result<(), ImportError> {
        match self.post(path, fields).await? {
            (StatusCode::OK | StatusCode::NO_CONTENT, _) => Ok(()),
            (status, body) => Err(self.refusal(path, status, &body)),
        }
    }

    /// Sends a batch to the transit engine, and returns one result for each item. Invalid items do not fail the request.
    pub(super) async fn batch<T: DeserializeOwned>(
        &self,
        path: &str,
        items: &[serde_json::Value],
    ) -> Result<Vec<T>, ImportError> {
        #[derive(Deserialize)]
        struct Results<T> {
            batch_results: Vec<T>,
        }
        let (status, body) = self.post(path, &serde_json::json!({ "batch_input": items })).await?;
        match (status, self.data::<Results<T>>(path, &body)) {
            (StatusCode::OK | StatusCode::BAD_REQUEST, Ok(found)) if found.batch_results.len() == items.len() => {
                Ok(found.batch_results)
            }
            _ => Err(self.refusal(path, status, &body)),
        }
    }

    fn name(&self) -> &'static str {
        if self.role == Role::Vault { "Vault" } else { "the gateway" }
    }

    fn data<T: DeserializeOwned>(&self, path: &str, body: &[u8]) -> Result<T, ImportError> {
        // The parser's error can quote a secret.
        let invalid = |_| ImportError::Failed(format!("{} returns unexpected data for `{path}`", self.name()));
        serde_json::from_slice(body).map(|envelope: Envelope<T>| envelope.data).map_err(invalid)
    }

    fn refusal(&self, path: &str, status: StatusCode, body: &[u8]) -> ImportError {
        #[derive(Deserialize)]
        struct Errors {
            errors: Vec<String>,
        }
        let errors = serde_json::from_slice(body).map(|found: Errors| found.errors.join(" ")).unwrap_or_default();
        let errors = errors.split_whitespace().collect::<Vec<_>>().join(" ");
        let errors: String = errors.chars().take(ERROR_CHARS).collect();
        let text = printable(&format!("{} answers `{path}` with {}: {errors}", self.name(), status.as_u16()));
        match (status.as_u16(), self.role) {
            (429, Role::Gateway) => ImportError::Throttled,
            (409, Role::Gateway) => ImportError::Differs(text),
            (412 | 429 | 502..=504, _) => ImportError::Unavailable(text),
            (403, Role::Vault) => ImportError::Failed(format!("{text}; check the token and its policy")),
            (403, Role::Gateway) if errors.contains(&ServiceError::QuotaFull.to_string()) => ImportError::Failed(text),
            (403, Role::Gateway) => {
                ImportError::Failed(format!("{text}; check the token, `keymesh client show` and the keyring's policy"))
            }
            (300..=399, _) => ImportError::Failed(format!("{text}; name the active server, which does not redirect")),
            _ => ImportError::Failed(text),
        }
    }

    async fn post(&self, path: &str, fields: &impl Serialize) -> Result<(StatusCode, Bytes), ImportError> {
        let body = serde_json::to_vec(fields).map_err(|_| ImportError::Failed("cannot encode a request".to_owned()))?;
        self.send(Method::POST, path, "", body).await
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        query: &str,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Bytes), ImportError> {
        let exchange = async {
            let request = Request::builder().method(method).uri(format!("/v1/{}{query}", encode(path)));
            let mut request = request.body(Body::from(body)).map_err(io::Error::other)?;
            request.headers_mut().clone_from(&self.headers);
            let mut idle = self.idle.lock().await;
            let mut sender = match idle.take() {
                Some(mut sender) => {
                    if sender.ready().await.is_ok() {
                        sender
                    } else {
                        self.connect().await?
                    }
                }
                None => self.connect().await?,
            };
            let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
            let body = to_bytes(Body::new(body), RESPONSE_BYTES).await.map_err(io::Error::other)?;
            *idle = Some(sender);
            Ok::<_, io::Error>((head.status, body))
        };
        let answered = tokio::time::timeout(TIMEOUT, exchange).await;
        answered.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let server = format!("{} at {}", self.name(), self.url.authority());
            if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) {
                let flag = if self.role == Role::Vault { "--from-ca" } else { "--to-ca" };
                return ImportError::Failed(format!("TLS with {server} fails: {error}; check the address and {flag}"));
            }
            ImportError::Unavailable(format!("{server} does not answer: {error}"))
        })
    }

    async fn connect(&self) -> io::Result<SendRequest<Body>> {
        let stream = keymesh_fetcher::dial::name((self.url.host(), self.url.port())).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return start(stream).await };
        start(tls.secure(&self.url, stream).await?).await
    }
}

async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<SendRequest<Body>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends when the sender is dropped.
    tokio::spawn(connection);
    Ok(sender)
}

fn header_value(what: impl Display, bytes: &[u8]) -> Result<HeaderValue, ImportError> {
    let value =
        HeaderValue::from_bytes(bytes).ok().filter(|_| !bytes.is_empty() && bytes.iter().all(u8::is_ascii_graphic));
    value.ok_or_else(|| ImportError::Unsupported(format!("{what} must be one word of printable ASCII characters")))
}

/// Encodes a path for a request.
pub(super) fn encode(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    path.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
