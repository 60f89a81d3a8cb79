//! Conversations with the API, as clients have them.

mod clients;
mod declarations;
mod failures;
mod importer;
mod imports;
mod logins;
mod mounts;
mod outages;
mod paths;
mod refusals;
mod versions;
mod volumes;
mod writes;

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use axum::response::Response;
use keymesh_wire::body::{ClientProtocol, Credential};
use keymesh_wire::gateway::{client_identity, client_token};
use keymesh_wire::ids::KeyringId;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::memory::{MemoryService, TENANT, client};
use crate::service::RegisteredClient;

const SECRET: &str = "dGhpcnR5LXR3byByYW5kb20gYnl0ZXMgYXMgdGV4dCE";

/// A gateway with the client `web`, and a token for the next requests.
struct Scene {
    service: Arc<MemoryService>,
    router: axum::Router,
    token: String,
    /// Further headers of the next requests.
    headers: Vec<(&'static str, &'static str)>,
}

/// Returns a client with this secret.
fn registered(name: &str, keyring: KeyringId, secret: &str) -> RegisteredClient {
    let owner = client_identity(secret.as_bytes(), &TENANT, &keyring, name);
    let credentials = vec![Credential::Secret(owner.principal())];
    RegisteredClient { keyring, credentials, ..client(name, ClientProtocol::Vault) }
}

impl Scene {
    fn new() -> Self {
        let service = MemoryService::new();
        let keyring = KeyringId::from_bytes([0; 32]);
        service.register(registered("web", keyring, SECRET));
        let router = super::router(service.clone());
        Self { service, router, token: client_token(&keyring, "web", SECRET), headers: Vec::new() }
    }

    /// Sends a request such as `GET /v1/secret/data/app`, without a body if it is `null`.
    async fn send(&self, request: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers = [&[("x-vault-token", self.token.as_str())], &self.headers[..]].concat();
        let response = self.send_raw(request, &headers, body).await;
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a complete body");
        let body = if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).expect("JSON") };
        (status, body)
    }

    async fn send_raw(&self, request: &str, headers: &[(&str, &str)], body: String) -> Response {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body)).expect("a valid request");
        self.router.clone().oneshot(request).await.unwrap_or_else(|never| match never {})
    }

    /// Sends requests and checks their status and the fields that are named. The expected value `*` stands for any text that
    /// is not empty, and for any number except 0.
    async fn talk(&self, steps: &[(&str, Value, u16, Value)]) {
        for (request, body, status, expected) in steps {
            let (got, answer) = self.send(request, body).await;
            assert_eq!(got, *status, "{request} {body}: {answer}");
            assert!(contains(&answer, expected), "{request} {body}: {answer} does not contain {expected}");
        }
    }

    /// Uses the token of a new session from now on.
    async fn log_in(&mut self, name: &str, secret: &str) {
        let (status, answer) =
            self.send("POST /v1/auth/approle/login", &json!({ "role_id": name, "secret_id": secret })).await;
        assert_eq!(status, 200, "{answer}");
        self.token = text(&answer, "/auth/client_token");
    }
}

fn text(answer: &Value, pointer: &str) -> String {
    let text = answer.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_else(|| panic!("{answer} has no {pointer}")).to_owned()
}

/// Returns true if `answer` has all fields of `expected`, and equal values in other places.
fn contains(answer: &Value, expected: &Value) -> bool {
    match (answer, expected) {
        (Value::Object(answer), Value::Object(expected)) => {
            expected.iter().all(|(name, expected)| answer.get(name).is_some_and(|answer| contains(answer, expected)))
        }
        (Value::String(answer), Value::String(expected)) if expected == "*" => !answer.is_empty(),
        (Value::Number(answer), Value::String(expected)) if expected == "*" => answer.as_u64() != Some(0),
        (answer, expected) => answer == expected,
    }
}

fn errors(text: &str) -> Value {
    json!({ "errors": [text] })
}

/// The body of a 404 for something that does not exist.
fn absent() -> Value {
    json!({ "errors": [] })
}

#[tokio::test]
async fn responses_are_json_that_nobody_stores() {
    let scene = Scene::new();
    let response = scene.send_raw("GET /v1/sys/health", &[], String::new()).await;
    assert_eq!(response.headers()[header::CONTENT_TYPE], "application/json");
    assert_eq!(response.headers()[header::CACHE_CONTROL], "no-store");
}
