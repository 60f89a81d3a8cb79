//! Sends the requests of a bucket's client.
//!
//! It verifies servers with the same code as issuers and imports. The operator chooses the addresses, so private ones are allowed,
//! and the proxy comes from the environment. Only reads follow redirects: a redirected write could succeed without storing anything.

use std::path::PathBuf;
use std::time::Duration;

use axum::http::Method;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use keymesh_advisor::conditions::FailureCause;
use keymesh_fetcher::https::HttpsClient;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::path::Path as ObjectPath;
use reqwest::Client;
use reqwest::redirect::Policy;

use super::error::{BucketError, element};

/// Time limit for a write, and for a silence during a read.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for a read, which shares its link with many others.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for connecting. Each address of a name gets a part of it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of an answer that is no object.
const ANSWER_BYTES: usize = 16 * 1024 * 1024;
/// The part of a refusal that is read.
const REFUSAL_BYTES: usize = 64 * 1024;

/// Returns the authorities in a file, or else those of the system, which `SSL_CERT_FILE` and `SSL_CERT_DIR` replace.
pub(super) fn authorities(file: Option<&PathBuf>) -> Result<HttpsClient, BucketError> {
    match file {
        Some(_) => HttpsClient::new(file).map_err(|error| BucketError::new(FailureCause::UnreadableFile, error)),
        None => HttpsClient::trusting(rustls_native_certs::load_native_certs().certs)
            .ok_or_else(|| BucketError::new(FailureCause::NoAuthorities, "")),
    }
}

#[derive(Debug, Clone)]
pub(super) struct Connections {
    for_reads: Client,
    for_writes: Client,
}

impl Connections {
    /// Without authorities, only plain HTTP works.
    pub(super) fn new(authorities: Option<&HttpsClient>) -> Result<Self, BucketError> {
        let client = |redirects, limit| {
            let builder = Client::builder().user_agent("keymesh").referer(false).http1_only().redirect(redirects);
            let builder = match authorities {
                Some(authorities) => builder.tls_backend_preconfigured(authorities.config()),
                None => builder.tls_certs_only([]),
            };
            let built = builder.connect_timeout(CONNECT_TIMEOUT).read_timeout(TIMEOUT).timeout(limit).build();
            built.map_err(|error| BucketError::new(FailureCause::Other, error))
        };
        let without_downgrade = Policy::custom(|attempt| {
            match attempt.url().scheme() != "https" && attempt.previous().iter().any(|url| url.scheme() == "https") {
                true => attempt.stop(),
                false => Policy::default().redirect(attempt),
            }
        });
        Ok(Self { for_reads: client(without_downgrade, READ_TIMEOUT)?, for_writes: client(Policy::none(), TIMEOUT)? })
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut options = request.uri().query().unwrap_or_default().split('&');
        let is_listing = options.any(|option| matches!(option, "list-type=2" | "comp=list"));
        let is_read = request.method() == Method::GET;
        let response = HttpService::call(if is_read { &self.for_reads } else { &self.for_writes }, request).await?;
        let status = response.status();
        if status.is_success() && is_read && !is_listing {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let text = start_of(body, if status.is_success() { ANSWER_BYTES } else { REFUSAL_BYTES }).await?;
        if status.is_redirection() {
            // The library would drop the provider's code.
            return Err(HttpError::new(HttpErrorKind::Unknown, BucketError::of_answer(status.as_u16(), &text)));
        }
        let text = match is_listing {
            true => without_invalid_names(&without_invalid_names(&text, ["Contents", "Key"]), ["Blob", "Name"]),
            false => text,
        };
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}

impl HttpConnector for Connections {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Connections {
    fn call<'s, 'f>(&'s self, request: HttpRequest) -> BoxFuture<'f, Result<HttpResponse, HttpError>>
    where
        's: 'f,
        Self: 'f,
    {
        Box::pin(self.send(request))
    }
}

/// Reads a body until it has reached a size.
async fn start_of(body: HttpResponseBody, limit: usize) -> Result<String, HttpError> {
    let (mut chunks, mut bytes) = (body.bytes_stream(), Vec::new());
    while bytes.len() < limit
        && let Some(chunk) = chunks.try_next().await?
    {
        bytes.extend_from_slice(&chunk);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Removes the entries of a listing whose names no node writes, such as `a//b`. For one of them, the library would refuse the page.
fn without_invalid_names(listing: &str, [entry, name]: [&str; 2]) -> String {
    let (start, end) = (format!("<{entry}>"), format!("</{entry}>"));
    let is_valid = |name: &str| !name.contains("&#") && ObjectPath::parse(name).is_ok();
    let parts = listing.split_inclusive(&end).map(|part| match part.split_once(&start) {
        Some((before, found)) if element(found, name).is_some_and(|name| !is_valid(name)) => before,
        _ => part,
    });
    parts.collect()
}
