//! Tang, the protocol with which clevis opens encrypted disks. See `docs/reference/clients/tang.md`.
//!
//! Each machine has the URL `http://GATEWAY:PORT/TOKEN/MACHINE` and its own exchange key. Custodians compute their shares of
//! it when it is needed, so no process ever has the whole key. A machine blinds the point that it exchanges, so neither
//! gateways nor eavesdroppers learn the key of its disk.
//!
//! clevis never gives up a request, so every one is answered within `ANSWER_TIME`.

mod advertisement;
mod jose;
mod recent;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use keymesh_client::system::wall;
use keymesh_wire::body::{ClientProtocol, Credential};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId};
use subtle::ConstantTimeEq as _;

use self::advertisement::Advertiser;
use self::jose::{Jwk, KeyUse, Point, Thumbprint};
use self::recent::Recent;
use crate::http::ClientAddress;
use crate::service::{Caller, KeyService, KeyTest, RegisteredClient, ServiceError};
use crate::unknown_clients;

/// Time in which a request is answered.
const ANSWER_TIME: Duration = Duration::from_secs(9);
/// The largest request body. A point takes 200 bytes.
const BODY_BYTES: usize = 4096;
/// The longest name of a machine.
const MACHINE_BYTES: usize = 64;
/// The number of clients whose keys are remembered.
const RECENT_CLIENTS: usize = 1024;

/// Returns a Tang server for the machines of all registered clients.
pub fn router(service: Arc<dyn KeyService>) -> Router {
    Tang::new(service, ANSWER_TIME).into_router()
}

struct Tang {
    service: Arc<dyn KeyService>,
    answer_time: Duration,
    /// The key of a client, by the keyring and objects that the client may use.
    keys: Recent<(KeyringId, BTreeSet<String>), KeyId>,
    advertisers: Recent<KeyId, Arc<Advertiser>>,
}

/// A request by a machine whose URL has a valid token.
struct MachineRequest<'r> {
    caller: Caller,
    token: &'r str,
    machine: &'r str,
    target: Target,
}

/// The target of a URL.
enum Target {
    /// The machine's public key, signed by the key with this thumbprint.
    Advertisement(Option<Thumbprint>),
    /// An exchange with the key that has this thumbprint.
    Exchange(Thumbprint),
}

/// An error in HTTP's terms. clevis shows only that a request failed, so the text is for admins who open the URL.
#[derive(Debug)]
struct Failure {
    status: StatusCode,
    text: String,
}

async fn answer(State(tang): State<Arc<Tang>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let request = match tang.admit(&parts) {
        Ok(request) => request,
        Err(failure) => return failure.into_response(),
    };
    let answer = match tokio::time::timeout(tang.answer_time, tang.serve(&request, body)).await {
        Ok(answer) => answer,
        Err(_) => Err(ServiceError::Unavailable("timeout".to_owned()).into()),
    };
    answer.unwrap_or_else(|failure| {
        let (client, machine, status) = (&request.caller.client.name, request.machine, failure.status.as_u16());
        tracing::warn!(%client, machine, status, reason = %failure.text, "refused a request of a machine that uses Tang");
        failure.into_response()
    })
}

impl Tang {
    fn new(service: Arc<dyn KeyService>, answer_time: Duration) -> Self {
        let (keys, advertisers) = (Recent::new(RECENT_CLIENTS), Recent::new(RECENT_CLIENTS));
        Self { service, answer_time, keys, advertisers }
    }

    fn into_router(self) -> Router {
        Router::new().fallback(answer).with_state(Arc::new(self))
    }

    /// Finds out who sends a request, before anything that takes time. Unknown tokens and other paths get the same answer.
    fn admit<'r>(&self, parts: &'r Parts) -> Result<MachineRequest<'r>, Failure> {
        let not_found = || {
            Failure::new(StatusCode::NOT_FOUND, "not found; the URL for clevis is http://GATEWAY:PORT/TOKEN/MACHINE")
        };
        let (token, machine, target) = parse(parts.uri.path()).ok_or_else(not_found)?;
        let client = self.client_with(token).ok_or_else(|| match unknown_clients::doubt(&*self.service) {
            Some(reason) => Failure::new(StatusCode::SERVICE_UNAVAILABLE, reason),
            None => not_found(),
        })?;
        let method = match target {
            Target::Advertisement(_) => Method::GET,
            Target::Exchange(_) => Method::POST,
        };
        if parts.method != method {
            return Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, format!("use the method {method}")));
        }
        let origin = parts.extensions.get::<ClientAddress>().map(|address| address.0.ip().to_string());
        Ok(MachineRequest {
            caller: Caller { client, session: None, origin, shares_from: None },
            token,
            machine,
            target,
        })
    }

    /// Returns the client that has this token.
    fn client_with(&self, token: &str) -> Option<Arc<RegisteredClient>> {
        let given = BlobHash::of(token.as_bytes());
        let is_given = |credential: &Credential| match credential {
            Credential::Token(known) => bool::from(known.as_bytes().ct_eq(given.as_bytes())),
            Credential::Certificate { .. }
            | Credential::Secret(_)
            | Credential::AccessKey { .. }
            | Credential::Login(_) => false,
        };
        let mut clients = self.service.clients(ClientProtocol::Tang).into_iter();
        clients.find(|client| client.credentials.iter().any(is_given))
    }

    async fn serve(&self, request: &MachineRequest<'_>, body: Body) -> Result<Response, Failure> {
        match &request.target {
            Target::Advertisement(signer) => self.advertise(request, signer.as_ref()).await,
            Target::Exchange(wanted) => self.exchange(request, wanted, body).await,
        }
    }

    async fn advertise(&self, request: &MachineRequest<'_>, signer: Option<&Thumbprint>) -> Result<Response, Failure> {
        let MachineRequest { caller, token, machine, .. } = request;
        let key = self.key_of(caller).await?;
        let advertiser = self.advertiser(caller, key).await?;
        if signer.is_some_and(|signer| !signer.is_of(advertiser.public)) {
            let text = "no signing key has this thumbprint; the key may have been rotated";
            return Err(Failure::new(StatusCode::NOT_FOUND, text));
        }
        // Custodians check each request, or a revoked machine could bind a disk that it can never open.
        let exchange = checked(&self.service.tang_key(caller, key, machine, token).await?)?;
        Ok(([(header::CONTENT_TYPE, "application/jose+json")], advertiser.advertise(exchange)).into_response())
    }

    async fn exchange(
        &self,
        request: &MachineRequest<'_>,
        wanted: &Thumbprint,
        body: Body,
    ) -> Result<Response, Failure> {
        let MachineRequest { caller, token, machine, .. } = request;
        let invalid = |text: String| Failure::new(StatusCode::BAD_REQUEST, text);
        let incomplete = |_| invalid(format!("the body is incomplete or has more than {BODY_BYTES} bytes"));
        let body = to_bytes(body, BODY_BYTES).await.map_err(incomplete)?;
        let point = Jwk::from_json(&body).map_err(|error| invalid(error.to_string()))?.point();
        let key = self.key_of(caller).await?;
        let wanted = wanted.clone();
        let is_expected: KeyTest =
            Arc::new(move |public: &Point| Jwk::from_point(public).is_some_and(|public| wanted.is_of(public)));
        let product = self.service.tang_exchange(caller, key, machine, token, point, is_expected).await;
        let product = product.map_err(|error| match error {
            ServiceError::NotFound => {
                let text = "the machine's key has another thumbprint; if the client has a new key, bind the disk again";
                Failure::new(StatusCode::NOT_FOUND, text)
            }
            error => error.into(),
        })?;
        tracing::debug!(client = %caller.client.name, machine, "exchanged a point");
        let product = checked(&product)?.to_json(KeyUse::Exchange);
        Ok(([(header::CONTENT_TYPE, "application/jwk+json")], product).into_response())
    }

    /// Returns the only key that a client may use.
    async fn key_of(&self, caller: &Caller) -> Result<KeyId, Failure> {
        let usable = (caller.client.keyring, caller.client.objects.clone());
        if let Some(key) = self.keys.get(&usable, wall()) {
            return Ok(key);
        }
        unknown_clients::check_key_names(&caller.client)?;
        let (_, names) = &usable;
        let found: Vec<KeyId> = match names.first() {
            Some(name) if names.len() == 1 => {
                self.service.find(caller, name).await?.iter().map(|object| object.key).collect()
            }
            _ => self.service.list_now(caller).await?.iter().map(|object| object.key).collect(),
        };
        let [key] = found[..] else {
            let text = match found.len() {
                // Another key would not open the disks that are bound already.
                0 => "the client's key does not exist; `keymesh key list` shows whether it was destroyed".to_owned(),
                several => format!("the client may use {several} keys; register it again with one"),
            };
            return Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, text));
        };
        self.keys.add(usable, key, wall());
        Ok(key)
    }

    /// Returns the signer of a key's advertisements.
    async fn advertiser(&self, caller: &Caller, key: KeyId) -> Result<Arc<Advertiser>, Failure> {
        if let Some(advertiser) = self.advertisers.get(&key, wall()) {
            return Ok(advertiser);
        }
        let value = self.service.read(caller, key, None).await?;
        let advertiser = Arc::new(Advertiser::new(&value.bytes));
        self.advertisers.add(key, advertiser.clone(), wall());
        Ok(advertiser)
    }
}

/// Splits a path into token, machine and target; `None` if it is not one of Tang. Like tangd, it ignores empty parts, which
/// follow from a URL that ends with `/`.
fn parse(path: &str) -> Option<(&str, &str, Target)> {
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    let (token, machine) = (parts.next()?, parts.next()?);
    let is_permitted = |letter: u8| letter.is_ascii_alphanumeric() || b"._-".contains(&letter);
    if machine.len() > MACHINE_BYTES || !machine.bytes().all(is_permitted) {
        return None;
    }
    let target = match (parts.next()?, parts.next(), parts.next()) {
        ("adv", None, None) => Target::Advertisement(None),
        ("adv", Some(signer), None) => Target::Advertisement(Some(Thumbprint::parse(signer)?)),
        ("rec", Some(wanted), None) => Target::Exchange(Thumbprint::parse(wanted)?),
        _ => return None,
    };
    Some((token, machine, target))
}

/// Parses a point that the custodians returned.
fn checked(point: &Point) -> Result<Jwk, Failure> {
    let invalid = || Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "the custodians returned no point on P-256");
    Jwk::from_point(point).ok_or_else(invalid)
}

impl Failure {
    fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into() }
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Self {
        let status = match error {
            ServiceError::Refused | ServiceError::QuotaFull | ServiceError::NotActive(_) => StatusCode::FORBIDDEN,
            ServiceError::Throttled => StatusCode::TOO_MANY_REQUESTS,
            ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) | ServiceError::OutcomeUnknown(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            ServiceError::NotFound => StatusCode::NOT_FOUND,
            ServiceError::Invalid(_) | ServiceError::TooLarge { .. } => StatusCode::BAD_REQUEST,
            ServiceError::NameTaken | ServiceError::NameReserved | ServiceError::Conflict => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Self::new(status, error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.status, format!("{}\n", self.text)).into_response()
    }
}
