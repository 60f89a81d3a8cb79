//! One fetch of an issuer's keys.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use axum::http::StatusCode;
use keymesh_client::https_url::HttpsUrl;
use keymesh_wire::body::KeyAddress;
use keymesh_wire::printable::printable;
use keymesh_wire::token::{JsonWebKey, clip, read_key_set};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::OnceCell;

use crate::dial;
use crate::https::{HttpsClient, in_time};
use crate::route::{FetchSettings, Proxy, Route};

/// Time limit for resolving a name. The system's resolver asks its second server after five seconds.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(7);
/// Time limit for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a key set, in bytes. A key with its certificate takes 2 KiB.
const MAX_BYTES: usize = 256 * 1024;
/// Maximum size of a proxy's response, in bytes.
const MAX_PROXY_BYTES: u64 = 8 * 1024;

/// The reason why a fetch failed. It contains no names, so every client may see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Problem {
    #[error("the host's name is invalid or does not resolve")]
    Name,
    #[error("the address is neither public nor listed in `issuers.private`")]
    Private,
    #[error("the server cannot be reached")]
    Connection,
    #[error("the proxy opens no tunnel")]
    Proxy,
    #[error("there is no usable certificate authority")]
    Authority,
    #[error("TLS fails, or the server's certificate is not trusted")]
    Tls,
    #[error("the response is too slow, too long or incomplete")]
    Response,
    #[error("the server returns an error or a redirect")]
    Status,
    #[error("the response contains no usable keys")]
    Keys,
}

/// A failed fetch, with details for the operator's log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}: {details}")]
pub struct FetchError {
    pub problem: Problem,
    details: String,
}

impl Problem {
    pub(crate) fn with(self, details: impl Display) -> FetchError {
        FetchError { problem: self, details: printable(&details.to_string()) }
    }
}

impl FetchSettings {
    /// Fetches the usable keys at an address. There can be none.
    pub async fn fetch(&self, address: &KeyAddress) -> Result<Vec<JsonWebKey>, FetchError> {
        let url: HttpsUrl = address.url.parse().map_err(|error| Problem::Name.with(error))?;
        let client = client_for(address).await?;
        let (status, body) = client.get_on(self.connect(&url).await?, &url, MAX_BYTES).await.map_err(|error| {
            let is_tls = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
            if is_tls { Problem::Tls.with(error) } else { Problem::Response.with(error) }
        })?;
        if status != StatusCode::OK {
            return Err(Problem::Status.with(status));
        }
        read_key_set(&body).map_err(|error| Problem::Keys.with(error))
    }

    async fn connect(&self, url: &HttpsUrl) -> Result<TcpStream, FetchError> {
        let resolved = in_time(RESOLVE_TIMEOUT, lookup_host((url.host(), url.port()))).await.map(Vec::from_iter);
        match (self.route(resolved.as_deref().unwrap_or_default()), resolved) {
            (Some(Route::Direct(addresses)), _) => in_time(CONNECT_TIMEOUT, dial::first_of(addresses))
                .await
                .map_err(|error| Problem::Connection.with(error)),
            (Some(Route::Tunnel(proxy)), _) => {
                let tunnel = in_time(RESOLVE_TIMEOUT + CONNECT_TIMEOUT, tunnel(proxy, url)).await;
                tunnel.map_err(|error| Problem::Proxy.with(error))
            }
            (None, Ok(addresses)) => Err(Problem::Private.with(format!("{addresses:?}"))),
            (None, Err(error)) => Err(Problem::Name.with(error)),
        }
    }
}

async fn client_for(address: &KeyAddress) -> Result<HttpsClient, FetchError> {
    static SYSTEM: OnceCell<HttpsClient> = OnceCell::const_new();
    match &address.authority {
        Some(authority) => HttpsClient::trusting([authority.as_slice().into()])
            .ok_or_else(|| Problem::Authority.with("the issuer's authority is not a certificate")),
        None => {
            let client = SYSTEM.get_or_try_init(|| async { HttpsClient::new(None) }).await;
            client.cloned().map_err(|error| Problem::Authority.with(error))
        }
    }
}

/// Opens a tunnel to the host of `url` (RFC 9110, section 9.3.6).
async fn tunnel(proxy: &Proxy, url: &HttpsUrl) -> io::Result<TcpStream> {
    let (host, port) = (url.host(), url.port());
    let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut stream = dial::name(&proxy.0).await?;
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes()).await?;
    let (mut head, mut response) = (String::new(), stream.take(MAX_PROXY_BYTES));
    while !head.ends_with("\r\n\r\n") {
        head.push(response.read_u8().await?.into());
    }
    let line = head.lines().next().unwrap_or_default();
    match line.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok()) {
        Some(200..=299) => Ok(response.into_inner()),
        _ => Err(io::Error::other(clip(line))),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use keymesh_clouds::key_server::KeyServer;
    use keymesh_clouds::{KeyType, Signer, oidc};
    use tokio::net::TcpListener;

    use super::*;

    pub(crate) fn loopback() -> FetchSettings {
        FetchSettings { private: vec!["127.0.0.1".parse().expect("an address")], proxy: None }
    }

    pub(crate) fn address_of(server: &KeyServer) -> KeyAddress {
        KeyAddress { url: server.url(), authority: Some(server.authority.der().to_vec()) }
    }

    #[tokio::test]
    async fn each_failure_has_its_problem() {
        let key = Signer::root("one", KeyType::P256);
        let keys = oidc::key_set(&[&key]);
        let server = KeyServer::start(&keys);
        let address = address_of(&server);
        let fetch = async |settings: FetchSettings, address: &KeyAddress| {
            settings.fetch(address).await.map(|keys| keys.len()).map_err(|error| error.problem)
        };
        assert_eq!((fetch(FetchSettings::default(), &address).await, server.connections()), (Err(Problem::Private), 0));
        for (authority, problem) in [(key.der(), Problem::Tls), (b"text", Problem::Authority)] {
            let other = KeyAddress { authority: Some(authority.to_vec()), ..address.clone() };
            assert_eq!(fetch(loopback(), &other).await, Err(problem));
        }
        let padded = |length: usize| format!("{keys}{}", " ".repeat(length - keys.len()));
        for (status, body, expected) in [
            (200, padded(MAX_BYTES), Ok(1)),
            (200, padded(MAX_BYTES + 1), Err(Problem::Response)),
            (302, keys.clone(), Err(Problem::Status)),
            (200, "<html>".to_owned(), Err(Problem::Keys)),
        ] {
            server.respond(status, &body);
            assert_eq!(fetch(loopback(), &address).await, expected);
        }
        let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}", silent.local_addr().expect("an address"));
        assert_eq!(fetch(loopback(), &KeyAddress { url, ..address }).await, Err(Problem::Response));
    }

    #[tokio::test]
    async fn tls_passes_through_a_proxy_that_agrees() {
        let server = KeyServer::start("keys");
        let url: HttpsUrl = server.url().parse().expect("an address");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = Proxy(listener.local_addr().expect("an address").to_string());
        let target = url.authority().to_owned();
        tokio::spawn(async move {
            for status in ["403 Forbidden".to_owned(), format!("200 {}", "a".repeat(9000)), "200 OK".to_owned()] {
                let (mut client, _) = listener.accept().await?;
                let mut request = [0; 256];
                let length = client.read(&mut request).await?;
                assert!(request[..length].starts_with(format!("CONNECT {target} ").as_bytes()));
                client.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await?;
                drop(tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(&target).await?).await);
            }
            io::Result::Ok(())
        });
        assert!(tunnel(&proxy, &url).await.is_err_and(|error| error.to_string().contains("403")));
        assert!(tunnel(&proxy, &url).await.is_err(), "too long");
        let client = client_for(&address_of(&server)).await.expect("a client");
        let response = client.get_on(tunnel(&proxy, &url).await.expect("a tunnel"), &url, MAX_BYTES).await;
        assert_eq!(response.expect("a response"), (StatusCode::OK, b"keys".to_vec()));
    }
}
