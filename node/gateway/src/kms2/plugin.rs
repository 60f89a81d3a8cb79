//! Answers the calls of kube-apiserver with a key of the mesh.
//!
//! The `key_id` is the version of the client's key. Ciphertexts are bound to the key and not to the client, so that the
//! plug-ins of other control-plane nodes can open them, and also the client's replacement.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keymesh_wire::body::ClientProtocol;
use keymesh_wire::ids::KeyId;
use keymesh_wire::secret::SecretBytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use super::messages::{DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusResponse};
use crate::cipher::sealed::{OVERHEAD_BYTES, SealedData};
use crate::service::{Caller, Health, Item, KeyService, RegisteredClient, ServiceError};
use crate::unknown_clients;

/// The largest ciphertext that Kubernetes accepts.
const CIPHERTEXT_BYTES: usize = 1024;
/// The largest plaintext whose ciphertext Kubernetes accepts. It sends seeds of 32 bytes.
const PLAINTEXT_BYTES: usize = CIPHERTEXT_BYTES - OVERHEAD_BYTES;
/// Separates these ciphertexts from those of other protocols under the same key.
const CONTEXT: &[u8] = b"kubernetes kms v2";
/// Calls that use the key at the same time.
const MAX_CALLS: usize = 64;
/// Time that a call waits while all others are in use.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers the calls for one registered client.
pub(crate) struct Plugin {
    service: Arc<dyn KeyService>,
    /// The client's name.
    client: String,
    calls: Semaphore,
    /// The key that was found for this registration, so that calls work while the mesh cannot be reached.
    known_key: Mutex<Option<(Arc<RegisteredClient>, KeyId)>>,
    is_unreachable: AtomicBool,
}

impl Plugin {
    pub fn new(service: Arc<dyn KeyService>, client: String) -> Arc<Self> {
        let (calls, known_key) = (Semaphore::new(MAX_CALLS), Mutex::new(None));
        Arc::new(Self { service, client, calls, known_key, is_unreachable: AtomicBool::new(false) })
    }

    pub async fn status(self: Arc<Self>) -> Result<StatusResponse, Status> {
        let caller = self.caller("status".to_owned())?;
        let key = self.key(&caller).await?;
        let version = self.service.current_version(&caller, key).await.map_err(|error| self.refusal(error))?;
        Ok(StatusResponse { version: "v2".to_owned(), healthz: self.healthz(), key_id: version.to_string() })
    }

    pub async fn encrypt(self: Arc<Self>, mut request: EncryptRequest) -> Result<EncryptResponse, Status> {
        let data = SecretBytes::from_vec(mem::take(&mut request.plaintext));
        if data.len() > PLAINTEXT_BYTES {
            let message = format!(
                "the plaintext has {} bytes, but only {PLAINTEXT_BYTES} fit into a ciphertext that Kubernetes accepts",
                data.len()
            );
            return Err(Status::invalid_argument(message));
        }
        let caller = self.caller(format!("uid {}", request.uid))?;
        let key = self.key(&caller).await?;
        let _turn = self.turn().await?;
        let encrypted = self.service.encrypt(&caller, key, vec![item(&key, data)]).await;
        match encrypted.map_err(|error| self.refusal(error))?.pop() {
            Some(encrypted) => {
                Ok(EncryptResponse { ciphertext: encrypted.ciphertext, key_id: encrypted.version.to_string() })
            }
            None => Err(Status::internal("the gateway encrypted nothing")),
        }
    }

    pub async fn decrypt(self: Arc<Self>, request: DecryptRequest) -> Result<DecryptResponse, Status> {
        let Some(version) = SealedData::from_bytes(&request.ciphertext).map(|sealed| sealed.version) else {
            let message =
                "the ciphertext is not from keymesh; keep the provider that encrypted it in the configuration";
            return Err(Status::invalid_argument(message));
        };
        if request.key_id != version.to_string() {
            let message = format!("the ciphertext belongs to the key_id {version}, but the request names another one");
            return Err(Status::invalid_argument(message));
        }
        let caller = self.caller(format!("uid {}", request.uid))?;
        let key = self.key(&caller).await?;
        let _turn = self.turn().await?;
        let item = item(&key, SecretBytes::from_vec(request.ciphertext));
        let decrypted = self.service.decrypt(&caller, key, vec![item]).await.and_then(|mut items| {
            items.pop().unwrap_or_else(|| Err(ServiceError::Unavailable("the gateway decrypted nothing".to_owned())))
        });
        let plaintext = decrypted.map_err(|error| self.refusal(error))?;
        Ok(DecryptResponse { plaintext: plaintext.expose_secret().to_vec() })
    }

    /// Returns `ok` unless custodians refuse this gateway. If an outage also made API servers unready, all of them
    /// would stop at once, although they can read and write for a while.
    fn healthz(&self) -> String {
        let health = self.service.health();
        let is_unreachable = matches!(health, Health::Unreachable { .. });
        let was_unreachable = self.is_unreachable.swap(is_unreachable, Ordering::Relaxed);
        match health {
            Health::Rejected { reason } => return format!("custodians refuse this gateway: {reason}"),
            Health::Unreachable { reason } if !was_unreachable => {
                tracing::warn!(client = %self.client, %reason, "Kubernetes continues without the custodians");
            }
            Health::Serving if was_unreachable => {
                tracing::info!(client = %self.client, "the custodians serve Kubernetes again");
            }
            Health::Unreachable { .. } | Health::Serving => {}
        }
        "ok".to_owned()
    }

    /// Returns the client with its present registration. `origin` describes the call in the audit log.
    fn caller(&self, origin: String) -> Result<Caller, Status> {
        let name = &self.client;
        let clients = self.service.clients(ClientProtocol::KmsV2);
        let mut clients = clients.into_iter().filter(|client| client.name == *name);
        match (clients.next(), clients.next()) {
            (Some(client), None) => Ok(Caller { client, session: None, origin: Some(origin), shares_from: None }),
            (None, _) => Err(match unknown_clients::doubt(&*self.service) {
                Some(reason) => {
                    Status::unavailable(format!("this gateway cannot look up the client `{name}`: {reason}"))
                }
                None => Status::permission_denied(format!(
                    "this gateway knows no client `{name}` for Kubernetes: it was not registered, has expired or was \
                     revoked; register it with `keymesh client add`"
                )),
            }),
            (Some(_), Some(_)) => Err(Status::failed_precondition(format!(
                "two keyrings have a client `{name}` for Kubernetes; register one of them under another name"
            ))),
        }
    }

    /// Returns the client's only key.
    async fn key(&self, caller: &Caller) -> Result<KeyId, Status> {
        let client = &caller.client;
        if let Some(key) = self.known_key(client) {
            return Ok(key);
        }
        let mut names = client.objects.iter();
        let (Some(name), None) = (names.next(), names.next()) else {
            return Err(Status::failed_precondition(format!(
                "the client `{}` is not registered for exactly one key; register it again with one",
                client.name
            )));
        };
        unknown_clients::check_key_names(client).map_err(|error| self.refusal(error))?;
        let found = self.service.find(caller, name).await.map_err(|error| self.refusal(error))?;
        let key = found.ok_or_else(|| self.refusal(ServiceError::NotFound))?.key;
        *self.known_key.lock().unwrap_or_else(PoisonError::into_inner) = Some((client.clone(), key));
        Ok(key)
    }

    fn known_key(&self, client: &Arc<RegisteredClient>) -> Option<KeyId> {
        let known = self.known_key.lock().unwrap_or_else(PoisonError::into_inner);
        known.as_ref().filter(|(registration, _)| registration == client).map(|(_, key)| *key)
    }

    /// Waits until the call may use the key.
    async fn turn(&self) -> Result<SemaphorePermit<'_>, Status> {
        match tokio::time::timeout(QUEUE_TIMEOUT, self.calls.acquire()).await {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) | Err(_) => {
                let message =
                    format!("{MAX_CALLS} other calls of kube-apiserver wait for the keymesh custodians; retry");
                Err(Status::resource_exhausted(message))
            }
        }
    }

    /// Translates an error. kube-apiserver writes the message to its log.
    fn refusal(&self, error: ServiceError) -> Status {
        if error == ServiceError::NotFound {
            // A new key may have the same name.
            *self.known_key.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        let message = format!("keymesh client `{}`: {error}", self.client);
        match error {
            ServiceError::Refused | ServiceError::QuotaFull => Status::permission_denied(message),
            ServiceError::Throttled => Status::resource_exhausted(message),
            ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) | ServiceError::OutcomeUnknown(_) => {
                Status::unavailable(message)
            }
            ServiceError::Invalid(_) | ServiceError::TooLarge { .. } => Status::invalid_argument(message),
            ServiceError::NotFound => {
                Status::failed_precondition(format!("{message}: its key or this version does not exist"))
            }
            ServiceError::NotActive(_)
            | ServiceError::NameTaken
            | ServiceError::NameReserved
            | ServiceError::Conflict => Status::failed_precondition(message),
        }
    }
}

fn item(key: &KeyId, data: SecretBytes) -> Item {
    Item { context: CONTEXT.to_vec(), additional: key.as_bytes().to_vec(), data }
}
