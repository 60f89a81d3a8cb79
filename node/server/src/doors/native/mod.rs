//! The native API: JSON over HTTPS (see [`keymesh_wire::api`]).
//!
//! Guarantees: every connection has its own TLS exporter, and its one session is bound to that. Requests on a
//! connection are served sequentially. Bodies are limited in size and time. Every refusal is a
//! [`keymesh_wire::error::WireError`].

mod answer;
mod body;
mod entries;
mod excerpts;
mod handlers;
mod routes;
mod session;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::extract::State;
use axum::http::Method;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use hyper::Request;
use hyper::body::Incoming;
use keymesh_entries::pass::PassKey;
use keymesh_entries::reader;
use keymesh_listener::{BindError, Listener, Protocol, http, tls};
use keymesh_wire::api::LEVEL_HEADER;
use keymesh_wire::error::WireError;
use keymesh_wire::request::EXPORTER_LABEL;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Level;
use tower::ServiceExt as _;

use self::answer::Refused;
use self::session::Connection;
use super::Door;
use crate::config::Config;
use crate::node::Node;

pub use self::routes::paths;

/// The state that all requests share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) node: Arc<Node>,
    /// Maximum size of a request body.
    pub(crate) body_bytes: usize,
    passes: PassKey,
}

/// Binds the port and creates the certificate.
///
/// # Errors
/// [`BindError`].
pub fn bind(identity: &Identity, config: &Config) -> Result<Door, BindError> {
    let listener = Listener::bind(config.listen.door, "listen.door", tls::config(identity, "http/1.1")?)?;
    let (body_bytes, allow_faults) = (config.limits.body_bytes, config.allow_faults);
    let passes = PassKey::of(identity);
    Ok(Door::new(listener, move |node| {
        let shared = Arc::new(Shared { node, body_bytes, passes });
        Api { router: routes::router(shared.clone(), allow_faults), shared }
    }))
}

/// Handles the requests of all connections.
#[derive(Debug, Clone)]
struct Api {
    shared: Arc<Shared>,
    router: Router,
}

impl Protocol for Api {
    async fn serve(&self, client: keymesh_listener::Connection) {
        let exporter = client.stream.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, Some(&[]));
        let Ok(exporter) = exporter else {
            self.shared.node.metrics.clients.handshakes_failed.fetch_add(1, Ordering::Relaxed);
            return;
        };
        let connection = Arc::new(Connection::new(exporter));
        http::serve(client, |request| self.clone().answer(request, connection.clone())).await;
    }
}

impl Api {
    async fn answer(self, mut request: Request<Incoming>, connection: Arc<Connection>) -> Response {
        // Most requests of agents are releases, and routing them would take a tenth of the time that the door spends on
        // them.
        if request.method() == Method::POST && request.uri().path() == routes::RELEASE {
            let body = Body::new(request.into_body());
            return handlers::release(State(self.shared), Extension(connection), body).await.into_response();
        }
        if let Err(refusal) = self.ensure_client_knows_document(&request, &connection) {
            return Refused(refusal).into_response();
        }
        request.extensions_mut().insert(connection);
        match self.router.oneshot(request).await {
            Ok(answer) => answer,
            Err(never) => match never {},
        }
    }

    /// Refuses a request for a document whose rules the client does not know. Clients name their level only in requests
    /// without a body, and they read a tenant's overview before they post a query about it.
    fn ensure_client_knows_document(
        &self,
        request: &Request<Incoming>,
        connection: &Connection,
    ) -> Result<(), WireError> {
        if request.method() == Method::POST {
            return Ok(());
        }
        let path = request.uri().path().strip_prefix("/v1/documents/").and_then(|path| path.split('/').next());
        let Some(document) = path.and_then(|document| document.parse().ok()) else { return Ok(()) };
        let node = &self.shared.node;
        reader::ensure_client_knows(
            &node.view(),
            connection.caller(node).as_ref(),
            document,
            level_of(request.headers()),
        )
    }
}

/// Returns the level that a client names. The first versions name none.
fn level_of(headers: &hyper::HeaderMap) -> Level {
    Level(headers.get(LEVEL_HEADER).and_then(|level| level.to_str().ok()?.parse().ok()).unwrap_or(0))
}
