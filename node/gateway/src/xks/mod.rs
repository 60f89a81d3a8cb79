//! The proxy API of AWS KMS for external key stores, version 1.0.3. See `docs/reference/clients/aws-xks.md`.
//!
//! Guarantees: only signed requests use keys. AWS KMS waits at most 250 ms, and connecting takes a part of that, so
//! every request is answered within 100 ms, if necessary with `DependencyTimeoutException`.

mod day_keys;
mod failure;
mod messages;
mod sigv4;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use data_encoding::BASE64;
use keymesh_client::system::wall;
use keymesh_wire::body::{ClientOperation, ClientProtocol, Credential, KeyState};
use keymesh_wire::ids::KeyId;
use keymesh_wire::rfc3339;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::WallTime;
use tokio::time::Instant;

use self::day_keys::DayKeys;
use self::failure::{ErrorName, Failure};
use self::messages::{
    AnyRequest, DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, HealthResponse, KeyManager,
    MetadataResponse,
};
use self::sigv4::{Authorization, SignedRequest, Unauthenticated};
use crate::http::ClientAddress;
use crate::service::{Caller, Health, Item, KeyService, Object, RegisteredClient, ServiceError};
use crate::unknown_clients;

/// Time in which a request is answered, from the arrival of its headers.
const ANSWER_TIME: Duration = Duration::from_millis(100);
/// The largest request. The longest values and names take 30 KiB.
const BODY_BYTES: usize = 64 * 1024;
/// The part of a path that follows the prefix.
const API_PATH: &str = "/kms/xks/v1/";
/// The path for load balancers, which send unsigned requests.
const PING_PATH: &str = "/ping";
/// The longest path. AWS permits 256 characters including the host.
const PATH_BYTES: usize = 256;
/// The longest name of a key.
const KEY_NAME_BYTES: usize = 128;
/// The service that AWS KMS names in its signatures.
const SIGNED_SERVICE: &str = "kms-xks-proxy";

/// Returns the API for all registered clients. The signature shows which client sends a request, so the path before
/// `/kms/xks/v1/` can be chosen freely.
///
/// If it is called within a runtime, it also starts a task that loads signing keys before requests need them.
pub fn router(service: Arc<dyn KeyService>) -> Router {
    let day_keys = DayKeys::new(service.clone());
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(DayKeys::keep_loaded(Arc::downgrade(&day_keys)));
    }
    routes(Proxy { service, day_keys })
}

fn routes(proxy: Proxy) -> Router {
    Router::new().fallback(answer).with_state(Arc::new(proxy))
}

struct Proxy {
    service: Arc<dyn KeyService>,
    day_keys: Arc<DayKeys>,
}

/// The target of a request's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target<'p> {
    Health,
    /// An operation with the key of this name.
    Key(&'p str, Operation),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Metadata,
    Encrypt,
    Decrypt,
}

async fn answer(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let deadline = Instant::now() + ANSWER_TIME;
    if request.uri().path() == PING_PATH {
        let is_serving = proxy.service.health() == Health::Serving;
        let status = if is_serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        return status.into_response();
    }
    let answer = tokio::time::timeout_at(deadline, proxy.respond(request, deadline)).await;
    let answer = answer.unwrap_or_else(|_| {
        let message = format!("the custodians did not answer within {} ms", ANSWER_TIME.as_millis());
        Err(Failure::new(ErrorName::DependencyTimeout, message))
    });
    answer.unwrap_or_else(|failure| {
        tracing::debug!(error = failure.name.on_wire().0, reason = %failure.message, "refused a request of AWS KMS");
        failure.into_response()
    })
}

impl Proxy {
    async fn respond(&self, request: Request, deadline: Instant) -> Result<Response, Failure> {
        let (parts, body) = request.into_parts();
        let target = Target::of(&parts.uri).ok_or_else(|| {
            let message = "the path must be PREFIX/kms/xks/v1/health or PREFIX/kms/xks/v1/keys/KEY/OPERATION";
            Failure::new(ErrorName::InvalidUriPath, message)
        })?;
        if parts.method != Method::POST {
            return Ok((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")]).into_response());
        }
        let body = to_bytes(body, BODY_BYTES).await.map_err(|_| {
            let message = format!("the body is incomplete or has more than {BODY_BYTES} bytes");
            Failure::new(ErrorName::Validation, message)
        })?;
        let client = self.authenticate(&parts, &body).await?;
        let metadata = messages::parse::<AnyRequest>(&body)?.request_metadata;
        let Target::Key(name, operation) = target else { return self.health() };

        let address = parts.extensions.get::<ClientAddress>().map(|address| address.0.ip().to_string());
        let origin = format!(
            "{} {} by {} from {}",
            metadata.kms_request_id,
            metadata.kms_operation,
            metadata.aws_principal_arn.as_deref().unwrap_or("unknown"),
            address.as_deref().unwrap_or("unknown"),
        );
        tracing::debug!(client = %client.name, key = name, ?operation, ?origin, "a request of AWS KMS");
        let caller = Caller { client, session: None, origin: Some(origin), shares_from: None };
        let object = self.find(&caller, name).await?;
        match operation {
            Operation::Metadata => Ok(metadata_of(&object, &caller.client)),
            Operation::Encrypt => self.encrypt(&caller, object.key, messages::parse(&body)?, deadline).await,
            Operation::Decrypt => self.decrypt(&caller, object.key, messages::parse(&body)?, deadline).await,
        }
    }

    /// Returns the client whose access key signed the request.
    async fn authenticate(&self, parts: &Parts, body: &Bytes) -> Result<Arc<RegisteredClient>, Failure> {
        let now = wall();
        let authorization = Authorization::from_headers(&parts.headers, now)?;
        let clients = self.service.clients(ClientProtocol::Xks);
        let found = clients.into_iter().find_map(|client| {
            let (_, secret) = secrets(&client).find(|(id, _)| *id == authorization.key_id)?;
            Some((client, secret))
        });
        if let (None, Some(reason)) = (&found, unknown_clients::doubt(&*self.service)) {
            return Err(Failure::new(ErrorName::DependencyTimeout, reason));
        }
        let found = found.filter(|_| authorization.service == SIGNED_SERVICE);
        let (client, secret) = found.ok_or(Unauthenticated::Signature)?;
        let key = self.day_keys.get(&client, secret, authorization.date).await.map_err(|error| {
            let is_temporary = matches!(
                error,
                ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) | ServiceError::Throttled
            );
            let message = format!("the secret of the access key cannot be opened: {error}");
            let name = if is_temporary { Failure::from(error).name } else { ErrorName::InvalidState };
            Failure::new(name, message)
        })?;
        let (method, path) = (parts.method.as_str(), parts.uri.path());
        authorization.verify(SignedRequest { method, path, headers: &parts.headers, body }, &key)?;
        Ok(client)
    }

    /// Returns the key with this name. Keys that the client may not use do not exist for it, and neither do its
    /// secrets.
    async fn find(&self, caller: &Caller, name: &str) -> Result<Object, Failure> {
        let client = &caller.client;
        let found = if client.may_use(name) { self.service.find(caller, name).await? } else { None };
        if found.is_none() {
            unknown_clients::check_key_names(client)?;
        }
        found.filter(|object| !client.has_secret_in(object.key)).ok_or_else(|| {
            Failure::new(ErrorName::KeyNotFound, format!("the client `{}` has no key `{name}`", client.name))
        })
    }

    fn health(&self) -> Result<Response, Failure> {
        match self.service.health() {
            Health::Serving => {
                let model = concat!("keymesh ", env!("CARGO_PKG_VERSION"));
                let custodians = KeyManager { id: "custodians", model, health_status: "ACTIVE" };
                Ok(Json(HealthResponse {
                    xks_proxy_fleet_size: 1,
                    xks_proxy_vendor: "keymesh",
                    xks_proxy_model: concat!("keymesh-gateway ", env!("CARGO_PKG_VERSION")),
                    ekm_vendor: "keymesh",
                    ekm_fleet_details: [custodians],
                })
                .into_response())
            }
            Health::Unreachable { reason } => {
                let message = format!("the gateway cannot reach enough custodians: {reason}");
                Err(Failure::new(ErrorName::DependencyTimeout, message))
            }
            Health::Rejected { reason } => {
                Err(Failure::new(ErrorName::InvalidState, format!("custodians refuse this gateway: {reason}")))
            }
        }
    }

    async fn encrypt(
        &self,
        caller: &Caller,
        key: KeyId,
        request: EncryptRequest,
        deadline: Instant,
    ) -> Result<Response, Failure> {
        ensure_permitted(&caller.client, ClientOperation::Encrypt)?;
        let request = request.check()?;
        if request.needs_integrity_value {
            ensure_permitted(&caller.client, ClientOperation::Decrypt)?;
        }
        let copy = SecretBytes::copy_of(request.data.expose_secret());
        let item = Item { context: Vec::new(), additional: request.additional.clone(), data: copy };
        let data = self.service.encrypt_fixed(caller, key, item, time_until(deadline)).await?;
        let mut response = EncryptResponse::new(&data);
        if request.needs_integrity_value {
            // The hash comes first. So damage before it changes the response's hash, which AWS computes again, and
            // damage after it prevents the decryption.
            let parts: [&[u8]; 5] = [&request.additional, &data.metadata, &data.iv, &data.ciphertext, &data.tag];
            let integrity_value = messages::integrity_value(parts);
            let within = time_until(deadline);
            let opened = self.service.decrypt_fixed(caller, key, &request.additional, &data, within).await;
            if matches!(opened, Err(ServiceError::Invalid(_))) || !opened?.ct_eq(&request.data) {
                return Err(Failure::new(ErrorName::Internal, "the ciphertext was damaged in the gateway; retry"));
            }
            response.ciphertext_data_integrity_value = Some(integrity_value);
        }
        Ok(Json(response).into_response())
    }

    async fn decrypt(
        &self,
        caller: &Caller,
        key: KeyId,
        request: DecryptRequest,
        deadline: Instant,
    ) -> Result<Response, Failure> {
        ensure_permitted(&caller.client, ClientOperation::Decrypt)?;
        let request = request.check()?;
        let within = time_until(deadline);
        let opened = self.service.decrypt_fixed(caller, key, &request.additional, &request.data, within).await;
        if let Err(ServiceError::Invalid(_)) = opened {
            let message = "the ciphertext or its additional data was altered, or it belongs to another key";
            return Err(Failure::new(ErrorName::InvalidCiphertext, message));
        }
        let plaintext = BASE64.encode(opened?.expose_secret());
        Ok(Json(DecryptResponse { plaintext }).into_response())
    }
}

impl<'p> Target<'p> {
    /// Parses a path; `None` if it is not part of the API.
    fn of(uri: &'p Uri) -> Option<Self> {
        let path = uri.path();
        let is_valid = path.len() <= PATH_BYTES && uri.query().is_none() && has_only(path, "/-_.");
        let (prefix, rest) = path.rsplit_once(API_PATH).filter(|_| is_valid)?;
        if !has_only(prefix, "/-_") {
            return None;
        }
        if rest == "health" {
            return Some(Self::Health);
        }
        let (name, operation) = rest.strip_prefix("keys/")?.split_once('/')?;
        let operation = match operation {
            "metadata" => Operation::Metadata,
            "encrypt" => Operation::Encrypt,
            "decrypt" => Operation::Decrypt,
            _ => return None,
        };
        (1..=KEY_NAME_BYTES).contains(&name.len()).then_some(Self::Key(name, operation))
    }
}

fn has_only(text: &str, marks: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || marks.contains(letter))
}

/// Returns the ids and secrets of a client's access keys.
fn secrets(client: &RegisteredClient) -> impl Iterator<Item = (&str, KeyId)> {
    client.credentials.iter().filter_map(|credential| match credential {
        Credential::AccessKey { id, secret } => Some((id.as_str(), *secret)),
        Credential::Certificate { .. } | Credential::Secret(_) | Credential::Token(_) | Credential::Login(_) => None,
    })
}

/// Refuses an operation for which the client is not registered. Custodians cannot distinguish encrypting from
/// decrypting.
fn ensure_permitted(client: &RegisteredClient, operation: ClientOperation) -> Result<(), Failure> {
    if client.operations.contains(&operation) {
        return Ok(());
    }
    let message = format!("the client `{}` is not registered for the operation {operation}", client.name);
    Err(Failure::new(ErrorName::InvalidKeyUsage, message))
}

fn metadata_of(object: &Object, client: &RegisteredClient) -> Response {
    let usages = [(ClientOperation::Encrypt, "ENCRYPT"), (ClientOperation::Decrypt, "DECRYPT")];
    let permitted = usages.into_iter().filter(|(operation, _)| client.operations.contains(operation));
    Json(MetadataResponse {
        key_spec: "AES_256",
        key_usage: permitted.map(|(_, usage)| usage).collect(),
        key_status: if object.state == KeyState::Active { "ENABLED" } else { "DISABLED" },
    })
    .into_response()
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Returns the day of a time as in signatures, such as `20270630`.
fn day(time: WallTime) -> String {
    rfc3339::format(time)[..10].replace('-', "")
}
