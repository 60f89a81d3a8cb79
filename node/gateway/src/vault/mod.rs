//! The HTTP API of HashiCorp Vault and OpenBao: key-value secrets, and encryption under hidden keys.
//!
//! `request.rs` parses the path, `sessions.rs` finds the client by its token, `mounts.rs` finds the mount, and
//! `engines.rs` lets its engine answer: `kv1.rs`, `kv2.rs` or `transit.rs`. [`importer`] copies mounts from Vault, with the
//! help of `imports.rs`. `volumes.rs` has the rules of the mount for Kubernetes volumes.
//!
//! Guarantees: every request except logins and health checks needs a token, and custodians verify each use of a key
//! themselves. A 404 without an error text means that enough custodians agree; if too few answer, the status is 503.
//! A change of a secret that is not stored gets 403 or 503, except for refusals that Vault has, too.
//! Secrets are copied to the buffers of the HTTP server, which are not wiped.

mod answer;
mod auth;
mod call;
pub mod connection;
mod declarations;
mod engines;
mod fields;
pub mod importer;
mod imports;
mod kv1;
mod kv2;
mod merge;
mod mounts;
mod namespaces;
mod record;
mod request;
mod secret;
mod sessions;
mod sys;
#[cfg(test)]
mod tests;
mod token;
mod transit;
mod volumes;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::Response;
use axum::{Extension, Router};
use data_encoding::HEXLOWER;
use keymesh_client::system::{random_bytes, wall};
use keymesh_wire::volumes::MOUNT;

use self::answer::{Failure, Outcome};
use self::call::Call;
use self::fields::Fields;
use self::mounts::Engine;
use self::request::{Path, Query, Verb};
use self::sessions::Sessions;
use self::transit::KnownKeys;
use crate::http::ClientAddress;
use crate::locks::Locks;
use crate::service::{Caller, KeyService, RegisteredClient};

/// The largest body of a request. A value of 64 KiB can take twice that in Base64 and JSON.
const BODY_BYTES: usize = crate::http::BODY_BYTES;
/// The largest body of a request without a valid token, such as a login. It limits the memory that unknown clients can
/// use.
const LOGIN_BYTES: usize = 12 * 1024;
/// Time in which a request is answered. After it, the HTTP server would answer with a status that clients do not retry.
const ANSWER_TIME: Duration = Duration::from_secs(25);

/// Returns the API. Each request should have a [`ClientAddress`] for the audit log.
pub fn router(service: Arc<dyn KeyService>) -> Router {
    router_within(service, ANSWER_TIME)
}

fn router_within(service: Arc<dyn KeyService>, answer_time: Duration) -> Router {
    let (sessions, locks, known_keys) = (Sessions::default(), Locks::default(), KnownKeys::default());
    let vault = Vault { service, answer_time, sessions, locks, known_keys };
    Router::new().fallback(respond).with_state(Arc::new(vault))
}

struct Vault {
    service: Arc<dyn KeyService>,
    answer_time: Duration,
    sessions: Sessions,
    locks: Locks,
    known_keys: KnownKeys,
}

async fn respond(
    State(vault): State<Arc<Vault>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    address: Option<Extension<ClientAddress>>,
    body: Body,
) -> Response {
    let id = request_id();
    let origin = RequestOrigin::of(&id, address.map(|Extension(ClientAddress(address))| address));
    let recognise = |token| vault.sessions.recognise(&*vault.service, token, wall());
    let refusal = token_of(&headers).ok_or_else(Failure::denied).and_then(recognise).err();
    let limit = if refusal.is_none() { BODY_BYTES } else { LOGIN_BYTES };
    let outcome = match (to_bytes(body, limit).await, refusal) {
        (Ok(body), _) => {
            let answer =
                tokio::time::timeout(vault.answer_time, vault.answer(&method, &uri, &headers, &body, origin)).await;
            answer.unwrap_or_else(|_| {
                Err(Failure::unavailable(
                    "the custodians did not answer in time, so a change may still take effect; try again",
                ))
            })
        }
        (Err(_), Some(refusal)) => Err(refusal),
        (Err(_), None) => {
            let error = format!("the request is longer than {BODY_BYTES} bytes, or it ended early");
            Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, error))
        }
    };
    let outcome = outcome.map_err(|failure| if changes_secret(&method, &uri) { failure.of_write() } else { failure });
    outcome.map_or_else(Failure::into_response, |answer| answer.into_response(&id))
}

/// Returns true if a request may be meant to change a secret, even if its path is invalid.
fn changes_secret(method: &Method, uri: &Uri) -> bool {
    let is_for_secret = |path: Path| match &path.segments()[..] {
        ["auth" | "sys", ..] => false,
        path => !matches!(mounts::split(path), Some((Engine::Transit, ..))),
    };
    matches!(Verb::of(method, &Query::default()), Ok(Verb::Write | Verb::Patch | Verb::Delete))
        && Path::parse(uri.path(), Verb::Read).map_or(true, is_for_secret)
}

/// The id and the sender of a request, for the audit log.
struct RequestOrigin {
    text: String,
    address: Option<IpAddr>,
}

impl RequestOrigin {
    fn of(id: &str, address: Option<SocketAddr>) -> Self {
        let text = address.map_or_else(|| id.to_owned(), |address| format!("{id} from {address}"));
        Self { text, address: address.map(|address| address.ip()) }
    }
}

impl Vault {
    async fn answer(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        body: &[u8],
        origin: RequestOrigin,
    ) -> Outcome {
        let query = request::query(uri)?;
        let verb = Verb::of(method, &query)?;
        let path = Path::parse(uri.path(), verb)?;
        let path = path.segments();
        let service = &*self.service;
        if headers.contains_key("x-vault-wrap-ttl") {
            return Err(Failure::invalid(
                "keymesh cannot wrap responses; remove the header `X-Vault-Wrap-TTL` (`VAULT_WRAP_TTL`, or the setting \
                 `wrap_ttl`)",
            ));
        }
        if let Some(outcome) = sys::answer_anyone(service, verb, &query, &path) {
            return outcome;
        }
        let fields = || Fields::from_body(body).map_err(|error| Failure::invalid(error).like_vault());
        let check = |client: &RegisteredClient| namespaces::check(headers, client, verb, &path);
        match (verb, &path[..]) {
            (Verb::Write, ["auth", "approle", "login"]) => return auth::login(service, &fields()?, check),
            (Verb::Write, ["auth", _, .., "login"]) => return auth::login_with_token(service, &fields()?, check).await,
            _ => auth::refuse_other_logins(verb, &path)?,
        }
        let token = token_of(headers).ok_or_else(Failure::denied)?;
        let login = self.sessions.recognise(service, token, wall())?;
        check(&login.client)?;
        volumes::check_path(&login.client, verb, &path)?;
        let session = Some(login.session.clone());
        let caller =
            Caller { client: login.client.clone(), session, origin: Some(origin.text), shares_from: origin.address };
        let fields = if matches!(verb, Verb::Write | Verb::Patch) { fields()? } else { Fields::default() };
        let (locks, known_keys) = (&self.locks, &self.known_keys);
        let call = Call { service, locks, known_keys, login, caller, verb, query, fields };
        match &path[..] {
            ["auth", path @ ..] => auth::answer(&call, &self.sessions, token, path),
            ["sys", "import", path @ ..] => imports::answer(&call, path).await,
            ["sys", path @ ..] => sys::answer(&call, headers, path).await,
            ["identity" | "cubbyhole", ..] => Err(Failure::unknown_path("unsupported path")),
            [MOUNT, path @ ..] => volumes::answer(&call, path).await,
            path => engines::answer(&call, path).await,
        }
    }
}

/// Returns the client's token. Some clients send the header twice.
fn token_of(headers: &HeaderMap) -> Option<&str> {
    let mut tokens = headers.get_all("x-vault-token").iter().filter_map(|token| token.to_str().ok());
    let bearer = || headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ");
    tokens.find(|token| !token.is_empty()).or_else(bearer)
}

/// Returns a random id for a request, in the format of a UUID. The client and the audit log get it.
fn request_id() -> String {
    let mut bytes: [u8; 16] = random_bytes();
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let digits = HEXLOWER.encode(&bytes);
    let parts = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
    parts.join("-")
}
