//! A small HTTPS client for issuers and identity providers. Responses are limited in size and time. It follows no redirects.
//!
//! Imports and buckets keep their connections, so they use only its verification of servers.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use axum::http::request::Builder;
use axum::http::{Request, StatusCode};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use keymesh_client::https_url::HttpsUrl;
use keymesh_client::web_tls::{self, system_authorities};
use keymesh_listener::pem::{self, PemFileError};
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Time limit for a request, including the connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response, in bytes. Entra ID lists up to 11,000 groups.
const MAX_RESPONSE_BYTES: usize = 512 * 1024;

/// The reason why there are no authorities to trust.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error(transparent)]
    File(#[from] PemFileError),
    #[error("this system has no list of certificate authorities; install the package ca-certificates")]
    NoAuthorities,
}

#[derive(Clone)]
pub struct HttpsClient(TlsConnector);

impl HttpsClient {
    /// Creates a client that trusts the authorities in a file, or else those of the system.
    pub fn new(ca_file: Option<&PathBuf>) -> Result<Self, AuthorityError> {
        let path = ca_file.map(PathBuf::as_path).or(system_authorities());
        let path = path.ok_or(AuthorityError::NoAuthorities)?;
        let content = pem::content(path)?;
        let client = Self::trusting(CertificateDer::pem_slice_iter(content.expose_secret()).filter_map(Result::ok));
        let what = "it contains no complete certificate in PEM".to_owned();
        client.ok_or_else(|| PemFileError { path: path.to_owned(), what }.into())
    }

    /// Creates a client that trusts these authorities, unless none is usable.
    pub fn trusting<'c>(certificates: impl IntoIterator<Item = CertificateDer<'c>>) -> Option<Self> {
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let config = web_tls::trusting(builder.with_safe_default_protocol_versions().ok()?, certificates)?;
        Some(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Returns the configuration for a library that opens its own connections.
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(self.0.config())
    }

    /// Verifies that the server at the other end is the host of this address.
    pub async fn secure(&self, url: &HttpsUrl, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.0.connect(ServerName::try_from(url.host().to_owned()).map_err(io::Error::other)?, stream).await
    }

    /// Sends a request, with the value of the `Authorization` field if there is one. With a media type and a body it is
    /// a POST, and otherwise a GET.
    pub async fn send(
        &self,
        url: &HttpsUrl,
        authorization: Option<&str>,
        body: Option<(&'static str, String)>,
    ) -> io::Result<(StatusCode, Vec<u8>)> {
        let (request, body) = match body {
            Some((media, body)) => (Request::post(target(url)).header(CONTENT_TYPE, media), Body::from(body)),
            None => (Request::get(target(url)), Body::empty()),
        };
        let request = match authorization {
            Some(value) => request.header(AUTHORIZATION, value),
            None => request,
        };
        in_time(TIMEOUT, async {
            let stream = crate::dial::name((url.host(), url.port())).await?;
            self.exchange(stream, url, (request.header(ACCEPT, "application/json"), body), MAX_RESPONSE_BYTES).await
        })
        .await
    }

    /// Requests a key set on an open connection, and reads at most `limit` bytes of content.
    pub(crate) async fn get_on(
        &self,
        stream: TcpStream,
        url: &HttpsUrl,
        limit: usize,
    ) -> io::Result<(StatusCode, Vec<u8>)> {
        // Kubernetes offers only the first type.
        let request = Request::get(target(url)).header(ACCEPT, "application/jwk-set+json, application/json");
        in_time(TIMEOUT, self.exchange(stream, url, (request, Body::empty()), limit)).await
    }

    async fn exchange(
        &self,
        stream: TcpStream,
        url: &HttpsUrl,
        (request, body): (Builder, Body),
        limit: usize,
    ) -> io::Result<(StatusCode, Vec<u8>)> {
        let request = request
            .header(HOST, url.authority())
            .header(USER_AGENT, "keymesh")
            .header(CONNECTION, "close")
            .body(body)
            .map_err(io::Error::other)?;
        let stream = self.secure(url, stream).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let answered = async {
            let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
            let body = to_bytes(Body::new(body), limit).await.map_err(io::Error::other)?;
            Ok::<_, io::Error>((head.status, body.to_vec()))
        };
        let mut answered = pin!(answered);
        // The connection only makes progress while it is polled.
        tokio::select! {
            answered = &mut answered => answered,
            _ = connection => answered.await,
        }
    }
}

pub(crate) async fn in_time<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Returns the target of a request, which always starts with a slash.
fn target(url: &HttpsUrl) -> String {
    let path = url.path();
    if path.starts_with('/') { path.to_owned() } else { format!("/{path}") }
}
