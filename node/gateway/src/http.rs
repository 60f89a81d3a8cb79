//! Serves the protocols that use HTTP, with and without TLS.
//!
//! Guarantees: a request's body and duration are limited, and each request has its [`ClientAddress`]. The listener limits
//! connections and headers.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use hyper::Request;
use hyper::body::Incoming;
use keymesh_listener::{Connection, Protocol, http};
use tokio::io::{AsyncRead, AsyncWrite};
use tower::ServiceExt as _;

/// The largest body of a request. Clients encode values of 64 KiB in it, several of them in one batch.
pub const BODY_BYTES: usize = 1024 * 1024;
/// Time in which a request must arrive and be answered.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The client's address, which every request has as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientAddress(pub SocketAddr);

/// A protocol whose requests a router answers.
#[derive(Debug, Clone)]
pub struct HttpProtocol(Router);

impl HttpProtocol {
    pub fn new(router: Router) -> Self {
        Self(router.layer(DefaultBodyLimit::max(BODY_BYTES)))
    }

    async fn answer(self, mut request: Request<Incoming>, client: ClientAddress) -> Response {
        request.extensions_mut().insert(client);
        match tokio::time::timeout(REQUEST_TIMEOUT, self.0.oneshot(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(never)) => match never {},
            Err(_) => StatusCode::REQUEST_TIMEOUT.into_response(),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Protocol<S> for HttpProtocol {
    async fn serve(&self, connection: Connection<S>) {
        let client = ClientAddress(connection.peer);
        http::serve(connection, |request| self.clone().answer(request, client)).await;
    }
}
