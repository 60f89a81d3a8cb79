//! The importer's client of Vault's API, for Vault and for a gateway.

use std::fmt::Display;
use std::path::Path;

use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use keymesh_fetcher::https::HttpsClient;
use keymesh_wire::printable::printable;
use keymesh_wire::secret::SecretBytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ImportError;
use crate::service::ServiceError;
use crate::vault::connection::{Address, Connection, errors_in, is_tls_failure};

/// Vault or a gateway, with the token for it.
pub struct Server {
    role: Role,
    connection: Connection,
    headers: HeaderMap,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Vault,
    Gateway,
}

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
}

impl Server {
    /// Returns a client of Vault. It trusts the authorities in the file `ca`, or else those of the system.
    ///
    /// # Errors
    /// [`ImportError::Unsupported`] if the file, the token or the namespace cannot be used.
    pub fn vault(
        address: Address,
        ca: Option<&Path>,
        token: &SecretBytes,
        namespace: Option<&str>,
    ) -> Result<Self, ImportError> {
        let mut server = Self::new(Role::Vault, address, ca, token)?;
        if let Some(namespace) = namespace {
            server.headers.insert("x-vault-namespace", header_value("the namespace", namespace.as_bytes())?);
        }
        Ok(server)
    }

    /// Returns a client of a gateway.
    ///
    /// # Errors
    /// As [`Server::vault`].
    pub fn gateway(address: Address, ca: Option<&Path>, token: &SecretBytes) -> Result<Self, ImportError> {
        Self::new(Role::Gateway, address, ca, token)
    }

    fn new(role: Role, address: Address, ca: Option<&Path>, token: &SecretBytes) -> Result<Self, ImportError> {
        let mut headers = HeaderMap::new();
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        headers.insert("x-vault-token", header_value("a token", token.expose_secret())?);
        let connection = Connection::new(address, || HttpsClient::new(ca.map(Path::to_owned).as_ref()));
        let connection = connection.map_err(|error| ImportError::Unsupported(error.to_string()))?;
        Ok(Self { role, connection, headers })
    }

    /// Returns the data at a path; `None` for the status 404.
    pub(super) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ImportError> {
        self.read_with(path, "").await
    }

    pub(super) async fn read_existing<T: DeserializeOwned>(&self, path: &str) -> Result<T, ImportError> {
        self.read(path).await?.ok_or_else(|| ImportError::Failed(format!("{} has no `{path}`", self.name())))
    }

    /// Like [`Server::read_existing`], but returns `None` if the token may not read the path.
    pub(super) async fn read_if_permitted<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, ImportError> {
        match self.send(Method::GET, path, "", Vec::new()).await? {
            (StatusCode::OK, body) => self.data(path, &body).map(Some),
            (StatusCode::FORBIDDEN, _) => Ok(None),
            (status, body) => Err(self.refusal(path, status, &body)),
        }
    }

    /// Like [`Server::read`], with parameters that start with `?`.
    pub(super) async fn read_with<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &str,
    ) -> Result<Option<T>, ImportError> {
        match self.send(Method::GET, path, query, Vec::new()).await? {
            (StatusCode::OK, body) => self.data(path, &body).map(Some),
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, body) => Err(self.refusal(path, status, &body)),
        }
    }

    /// Returns the names in a directory.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<String>, ImportError> {
        #[derive(Deserialize)]
        struct List {
            keys: Vec<String>,
        }
        let list: Option<List> = self.read_with(path, "?list=true").await?;
        Ok(list.map(|list| list.keys).unwrap_or_default())
    }

    pub(super) async fn write(&self, path: &str, fields: &impl Serialize) -> Result<(), ImportError> {
        match self.post(path, fields).await? {
            (StatusCode::OK | StatusCode::NO_CONTENT, _) => Ok(()),
            (status, body) => Err(self.refusal(path, status, &body)),
        }
    }

    /// Sends a batch to the transit engine, and returns one result for each item. Invalid items do not fail the request.
    pub(super) async fn batch<T: DeserializeOwned>(
        &self,
        path: &str,
        items: &[serde_json::Value],
    ) -> Result<Vec<T>, ImportError> {
        #[derive(Deserialize)]
        struct Results<T> {
            batch_results: Vec<T>,
        }
        let (status, body) = self.post(path, &serde_json::json!({ "batch_input": items })).await?;
        match (status, self.data::<Results<T>>(path, &body)) {
            (StatusCode::OK | StatusCode::BAD_REQUEST, Ok(found)) if found.batch_results.len() == items.len() => {
                Ok(found.batch_results)
            }
            _ => Err(self.refusal(path, status, &body)),
        }
    }

    fn name(&self) -> &'static str {
        if self.role == Role::Vault { "Vault" } else { "the gateway" }
    }

    fn data<T: DeserializeOwned>(&self, path: &str, body: &[u8]) -> Result<T, ImportError> {
        // The parser's error can quote a secret.
        let invalid = |_| ImportError::Failed(format!("{} returns unexpected data for `{path}`", self.name()));
        serde_json::from_slice(body).map(|envelope: Envelope<T>| envelope.data).map_err(invalid)
    }

    fn refusal(&self, path: &str, status: StatusCode, body: &[u8]) -> ImportError {
        let errors = errors_in(body).unwrap_or_default();
        let text = printable(&format!("{} answers `{path}` with {}: {errors}", self.name(), status.as_u16()));
        match (status.as_u16(), self.role) {
            (429, Role::Gateway) => ImportError::Throttled,
            (409, Role::Gateway) => ImportError::Differs(text),
            (412 | 429 | 502..=504, _) => ImportError::Unavailable(text),
            (403, Role::Vault) => ImportError::Failed(format!("{text}; check the token and its policy")),
            (403, Role::Gateway) if errors.contains(&ServiceError::QuotaFull.to_string()) => ImportError::Failed(text),
            (403, Role::Gateway) => {
                ImportError::Failed(format!("{text}; check the token, `keymesh client show` and the keyring's policy"))
            }
            (300..=399, _) => ImportError::Failed(format!("{text}; name the active server, which does not redirect")),
            _ => ImportError::Failed(text),
        }
    }

    async fn post(&self, path: &str, fields: &impl Serialize) -> Result<(StatusCode, Bytes), ImportError> {
        let body = serde_json::to_vec(fields).map_err(|_| ImportError::Failed("cannot encode a request".to_owned()))?;
        self.send(Method::POST, path, "", body).await
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        query: &str,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Bytes), ImportError> {
        self.connection.send(method, (path, query), &self.headers, body).await.map_err(|error| {
            let server = format!("{} at {}", self.name(), self.connection.address.authority());
            if is_tls_failure(&error) {
                let flag = if self.role == Role::Vault { "--from-ca" } else { "--to-ca" };
                return ImportError::Failed(format!("TLS with {server} fails: {error}; check the address and {flag}"));
            }
            ImportError::Unavailable(format!("{server} does not answer: {error}"))
        })
    }
}

fn header_value(what: impl Display, bytes: &[u8]) -> Result<HeaderValue, ImportError> {
    let value =
        HeaderValue::from_bytes(bytes).ok().filter(|_| !bytes.is_empty() && bytes.iter().all(u8::is_ascii_graphic));
    value.ok_or_else(|| ImportError::Unsupported(format!("{what} must be one word of printable ASCII characters")))
}
