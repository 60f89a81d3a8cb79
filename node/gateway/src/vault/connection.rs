//! A kept connection to a server of Vault's API. It follows no redirects, so a token goes only to the given address.

use std::io;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, Method, Request, StatusCode, header};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use keymesh_client::https_url::HttpsUrl;
use keymesh_fetcher::https::HttpsClient;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;

/// Time limit for a request. A gateway answers within 25 seconds.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Time limit for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response, which is enough for the longest list.
const RESPONSE_BYTES: usize = 64 * 1024 * 1024;
/// The number of characters that are shown of a server's error.
const ERROR_CHARS: usize = 400;

/// The address of a server. Only one on a loopback address may lack TLS.
#[derive(Debug, Clone)]
pub struct Address {
    url: HttpsUrl,
    has_tls: bool,
}

impl Address {
    /// Returns the host with its port.
    pub fn authority(&self) -> &str {
        self.url.authority()
    }

    pub fn has_tls(&self) -> bool {
        self.has_tls
    }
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

/// Opens its connection when a request needs it.
pub struct Connection {
    pub address: Address,
    tls: Option<HttpsClient>,
    idle: Mutex<Option<SendRequest<Body>>>,
}

impl Connection {
    /// Calls `tls` if the address needs it.
    ///
    /// # Errors
    /// Those of `tls`.
    pub fn new<E>(address: Address, tls: impl FnOnce() -> Result<HttpsClient, E>) -> Result<Self, E> {
        Ok(Self { tls: address.has_tls.then(tls).transpose()?, address, idle: Mutex::default() })
    }

    /// Sends a request for the path below `/v1/`. A query starts with `?`.
    ///
    /// # Errors
    /// If no complete response arrives in time; see also [`is_tls_failure`].
    pub async fn send(
        &self,
        method: Method,
        (path, query): (&str, &str),
        headers: &HeaderMap,
        body: Vec<u8>,
    ) -> io::Result<(StatusCode, Bytes)> {
        let exchange = async {
            let request = Request::builder().method(method).uri(format!("/v1/{}{query}", encode(path)));
            let request = request.header(header::HOST, self.address.authority()).header(header::USER_AGENT, "keymesh");
            let mut request = request.body(Body::from(body)).map_err(io::Error::other)?;
            request.headers_mut().extend(headers.clone());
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
            Ok((head.status, body))
        };
        tokio::time::timeout(TIMEOUT, exchange).await?
    }

    async fn connect(&self) -> io::Result<SendRequest<Body>> {
        let url = &self.address.url;
        let connect = async {
            let stream = keymesh_fetcher::dial::name((url.host(), url.port())).await?;
            stream.set_nodelay(true)?;
            let Some(tls) = &self.tls else { return start(stream).await };
            start(tls.secure(url, stream).await?).await
        };
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await?
    }
}

async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<SendRequest<Body>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The task ends when the sender is dropped.
    tokio::spawn(connection);
    Ok(sender)
}

/// Returns true if a request failed because of TLS, for example because of the server's certificate.
pub fn is_tls_failure(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
}

/// Returns the errors in a response as one short line, or `None` if it has no list of errors.
pub fn errors_in(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<String>,
    }
    let errors = serde_json::from_slice::<Errors>(body).ok()?.errors.join(" ");
    Some(errors.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(ERROR_CHARS).collect())
}

/// Encodes a path for a request.
pub(super) fn encode(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    path.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
