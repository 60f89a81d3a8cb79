//! Logs in at a gateway with a pod's token, and reads and stores the secrets of volumes. All calls block.
//!
//! Guarantees: only a gateway's own answer that a secret does not exist counts as that. Nothing is cached.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use data_encoding::BASE64;
use keymesh_agent::key_use::ConfirmedKey;
use keymesh_agent::luks::layout::Layout;
use keymesh_agent::volume::header_copy::{Facts, HeaderCopy};
use keymesh_client::data_key::DataKey;
use keymesh_client::system::randomness;
use keymesh_fetcher::https::HttpsClient;
use keymesh_gateway::vault::connection::{Address, Connection, errors_in, is_tls_failure};
use keymesh_wire::secret::{Secret64, SecretBytes};
use keymesh_wire::volumes::MOUNT;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use crate::config::Config;
use crate::failure::{Failure, Kind, Result};

/// The most directories that a list of secrets descends into.
const MAX_DIRECTORIES: usize = 1000;

/// The content of a volume's secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSecret {
    /// The passphrase of the volume, as base64.
    key: String,
    /// Present once the volume may contain data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    header: Option<StoredHeader>,
}

/// The parts of a header from which `header restore` rebuilds it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredHeader {
    /// The key that encrypts the data, as base64.
    volume_key: String,
    layout: Layout,
    /// The disk's size at that time, in bytes.
    size: u64,
}

impl VolumeSecret {
    pub fn generate() -> Self {
        Self { key: BASE64.encode(Secret64::random(&mut randomness()).expose_secret()), header: None }
    }

    pub fn key(&self) -> Result<DataKey> {
        DataKey::new(&decoded(&self.key)?).ok_or_else(invalid_secret)
    }

    pub fn is_used(&self) -> bool {
        self.header.is_some()
    }

    /// Returns a secret with the same key and this header.
    pub fn with_header(&self, copy: Option<HeaderCopy>) -> Self {
        let stored = |HeaderCopy { facts, volume_key }| StoredHeader {
            volume_key: BASE64.encode(volume_key.expose_secret()),
            layout: facts.layout,
            size: facts.size,
        };
        Self { key: self.key.clone(), header: copy.map(stored) }
    }

    pub fn header(&self) -> Result<Option<HeaderCopy>> {
        let Some(StoredHeader { volume_key, layout, size }) = self.header.clone() else { return Ok(None) };
        Ok(Some(HeaderCopy { facts: Facts { layout, path: String::new(), size }, volume_key: decoded(&volume_key)? }))
    }
}

fn decoded(text: &str) -> Result<SecretBytes> {
    BASE64.decode(text.as_bytes()).map(SecretBytes::from_vec).map_err(|_| invalid_secret())
}

fn invalid_secret() -> Failure {
    Failure::refused("its secret was not written by keymesh-csi; an admin finds its author with `keymesh audit`")
}

/// A version of a secret.
pub struct Stored {
    pub secret: VolumeSecret,
    pub version: u64,
    is_confirmed: bool,
}

pub struct Gateways {
    runtime: Handle,
    pub addresses: Vec<Address>,
    /// An unusable file stops only encrypted volumes.
    tls: Result<HttpsClient>,
    /// The position of the gateway that answered last.
    preferred: AtomicUsize,
}

/// A login for one keyring. It works on all gateways of its client.
pub struct Session<'g> {
    gateways: &'g Gateways,
    connections: Vec<Connection>,
    headers: HeaderMap,
    pub keyring: String,
}

/// A gateway's response.
struct Reply {
    status: StatusCode,
    body: Bytes,
}

impl Gateways {
    pub fn new(config: &Config, runtime: Handle) -> Result<Self> {
        let tls = HttpsClient::new(Some(&config.authority)).map_err(|error| {
            Failure::refused(format!("cannot use the gateways' authorities: {error}; run `keymesh-csi setup` again"))
        });
        Ok(Self { runtime, addresses: config.gateways()?, tls, preferred: AtomicUsize::new(0) })
    }

    /// Returns each gateway on its own.
    pub fn each(&self) -> impl Iterator<Item = Self> {
        let (runtime, tls) = (&self.runtime, &self.tls);
        let alone = |address: &Address| Self {
            runtime: runtime.clone(),
            addresses: vec![address.clone()],
            tls: tls.clone(),
            preferred: 0.into(),
        };
        self.addresses.iter().map(alone)
    }

    /// Checks that custodians serve this gateway.
    pub fn probe(&self, address: &Address) -> Result<()> {
        let connection = self.connect(address)?;
        match self.send(&connection, Method::GET, ("sys/health", ""), &HeaderMap::new(), None)?.status {
            StatusCode::OK => Ok(()),
            status => Err(Failure::unavailable(format!(
                "gateway {} does not serve (status {}); run `keymesh-gateway check` there",
                address.authority(),
                status.as_u16()
            ))),
        }
    }

    /// Logs in as any client of the keyring that admits the token.
    pub fn log_in(&self, keyring: &str, token: &SecretBytes) -> Result<Session<'_>> {
        let connections = self.addresses.iter().map(|address| self.connect(address)).collect::<Result<_>>()?;
        let mut session =
            Session { gateways: self, connections, headers: HeaderMap::new(), keyring: keyring.to_owned() };
        let login = json!({ "role": keyring, "jwt": token.expose_str() });
        let answer: Value = session.send(Method::POST, ("auth/kubernetes/login", ""), Some(&login))?.json()?;
        // A client elsewhere can have the same path as this keyring.
        let role = answer["auth"]["metadata"]["role"].as_str().and_then(|role| role.rsplit_once('/'));
        if role.is_none_or(|(own, _)| own != keyring) {
            return Err(Failure::refused(format!(
                "{keyring} is the path of a client; have an admin rename its keyring"
            )));
        }
        let token = answer["auth"]["client_token"].as_str().and_then(|token| HeaderValue::from_str(token).ok());
        session.headers.insert("x-vault-token", token.ok_or_else(unexpected)?);
        Ok(session)
    }

    fn connect(&self, address: &Address) -> Result<Connection> {
        Connection::new(address.clone(), || self.tls.clone())
    }

    fn send(
        &self,
        connection: &Connection,
        method: Method,
        path: (&str, &str),
        headers: &HeaderMap,
        body: Option<&Value>,
    ) -> Result<Reply> {
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let sent = self.runtime.block_on(connection.send(method, path, headers, body));
        sent.map(|(status, body)| Reply { status, body }).map_err(|error| {
            let gateway = connection.address.authority();
            Failure::unavailable(match is_tls_failure(&error) {
                true => {
                    format!("TLS with gateway {gateway} fails: {error}; give `keymesh-csi setup` its present ca.pem")
                }
                false => format!("gateway {gateway} does not answer: {error}"),
            })
        })
    }
}

impl Session<'_> {
    /// Returns the newest version of a secret, or `None` if enough custodians agree that it does not exist.
    pub fn read(&self, secret: &str) -> Result<Option<Stored>> {
        self.read_with(secret, "")
    }

    /// Adds a version after the `previous` one, which is 0 for a new secret.
    pub fn write(&self, secret: &str, content: VolumeSecret, previous: u64) -> Result<Stored> {
        let body = json!({ "data": content, "options": { "cas": previous } });
        let answer: Value = self.send(Method::POST, (&data(secret), ""), Some(&body))?.json()?;
        let version = answer["data"]["version"].as_u64().ok_or_else(unexpected)?;
        Ok(Stored { secret: content, version, is_confirmed: false })
    }

    /// Waits until the secret is in the tenant's backup, with this content.
    pub fn confirm(&self, secret: &str, expected: &VolumeSecret) -> Result<ConfirmedKey> {
        let stored = self.read_with(secret, "?confirm=true")?.filter(|stored| stored.secret == *expected);
        let stored = stored.ok_or_else(|| Failure::unavailable("its secret has just changed; kubelet tries again"))?;
        ConfirmedKey::from_answer(stored.secret.key()?, stored.is_confirmed).ok_or_else(|| {
            Failure::unavailable("the gateway cannot confirm that the key is in a backup; upgrade all gateways")
        })
    }

    /// Lets the gateway store a secret again, under the keyring's present root. The key does not leave the gateway.
    pub fn store_again(&self, secret: &str) -> Result<()> {
        self.send(Method::PATCH, (&data(secret), ""), Some(&json!({ "data": {} })))?.json::<Value>().map(drop)
    }

    /// Returns the paths of all secrets in the keyring.
    pub fn list(&self) -> Result<Vec<String>> {
        let (mut secrets, mut directories) = (Vec::new(), vec![String::new()]);
        for _ in 0..MAX_DIRECTORIES {
            let Some(directory) = directories.pop() else { return Ok(secrets) };
            let reply = self.send(Method::GET, (&format!("{MOUNT}/metadata/{directory}"), "?list=true"), None)?;
            let list: Value = if reply.is_absent() { Value::Null } else { reply.json()? };
            for name in list["data"]["keys"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                if name.ends_with('/') { &mut directories } else { &mut secrets }.push(format!("{directory}{name}"));
            }
        }
        Err(Failure::refused(format!("{} has more than {MAX_DIRECTORIES} directories of secrets", self.keyring)))
    }

    fn read_with(&self, secret: &str, query: &str) -> Result<Option<Stored>> {
        let reply = self.send(Method::GET, (&data(secret), query), None)?;
        if reply.is_absent() {
            return Ok(None);
        }
        let found = &reply.json::<Value>()?["data"];
        Ok(Some(Stored {
            secret: VolumeSecret::deserialize(&found["data"]).map_err(|_| invalid_secret())?,
            version: found["metadata"]["version"].as_u64().ok_or_else(unexpected)?,
            is_confirmed: found["confirmed"] == true,
        }))
    }

    /// Tries the gateways until one succeeds. Another one may be newer, or on the custodians' side of a partition.
    fn send(&self, method: Method, path: (&str, &str), body: Option<&Value>) -> Result<Reply> {
        let (Gateways { preferred, .. }, count) = (self.gateways, self.connections.len());
        let (first, mut failures) = (preferred.load(Ordering::Relaxed), Vec::<Failure>::new());
        for place in (first..first + count).map(|place| place % count) {
            let connection = &self.connections[place];
            let failure = match self.gateways.send(connection, method.clone(), path, &self.headers, body) {
                Ok(reply) if reply.status.is_success() || (method == Method::GET && reply.is_absent()) => {
                    preferred.store(place, Ordering::Relaxed);
                    return Ok(reply);
                }
                Ok(reply) => reply.failure(),
                Err(failure) => failure,
            };
            failures.extend(Some(failure).filter(|failure| !failures.contains(failure)));
        }
        // No gateway accepts the sessions of a revoked one, so log in elsewhere next time.
        preferred.store((first + 1) % count, Ordering::Relaxed);
        let is_final = failures.iter().all(|failure| failure.kind == Kind::Refused);
        let text = Vec::from_iter(failures.into_iter().map(|failure| failure.text)).join(". Also, ");
        Err(if is_final { Failure::refused(text) } else { Failure::unavailable(text) })
    }
}

impl Reply {
    /// A load balancer's 404 has no empty list of errors.
    fn is_absent(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && errors_in(&self.body).is_some_and(|errors| errors.is_empty())
    }

    fn json<T: DeserializeOwned>(&self) -> Result<T> {
        // The parser's error can quote a secret.
        serde_json::from_slice(&self.body).map_err(|_| unexpected())
    }

    fn failure(&self) -> Failure {
        let reason = errors_in(&self.body).unwrap_or_else(|| format!("status {}", self.status.as_u16()));
        // Vault's API has this status for a version that is not the expected one.
        let has_raced = self.status == StatusCode::BAD_REQUEST && reason.starts_with("check-and-set");
        match self.status {
            StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN if !has_raced => {
                Failure::refused(format!("the gateway refuses: {reason}"))
            }
            _ => Failure::unavailable(format!("the gateway cannot serve now: {reason}")),
        }
    }
}

fn data(secret: &str) -> String {
    format!("{MOUNT}/data/{secret}")
}

fn unexpected() -> Failure {
    Failure::unavailable("the gateway's answer is not that of keymesh; check the addresses with `keymesh-csi check`")
}

/// Adds to a refused login how admins admit the namespace.
pub fn advise_admission(failure: Failure, keyring: &str, namespace: &str) -> Failure {
    if failure.kind != Kind::Refused {
        return failure;
    }
    failure.reworded(|text| {
        format!(
            "{text}. Gateways newer than 0.5.0 accept the namespace within a minute after an admin runs: keymesh client add {keyring} volumes \
             --kubernetes-namespace {namespace} --issuer CLUSTER --gateway GATEWAY..."
        )
    })
}

/// Adds to a refused use of a keyring where admins find the reason.
pub fn advise_audit(failure: Failure, keyring: &str) -> Failure {
    if failure.kind != Kind::Refused {
        return failure;
    }
    failure.reworded(|text| {
        format!("{text}. An admin checks the keyring {keyring}: its policy, the key's state in `keymesh key compare`, and `keymesh audit`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gateways_empty_404_means_that_no_secret_exists() {
        for (status, body, is_absent) in [
            (404, r#"{"errors":[]}"#, true),
            (404, r#"{"errors":["unsupported path"]}"#, false),
            (404, r#"{"data":{"data":null}}"#, false),
            (404, "<html>Not Found</html>", false),
            (404, "", false),
            (503, r#"{"errors":[]}"#, false),
        ] {
            let reply = Reply { status: StatusCode::from_u16(status).expect("a status"), body: body.into() };
            assert_eq!(reply.is_absent(), is_absent, "{status} {body}");
        }
    }

    /// Stored secrets have to stay readable, and `keymesh-rescue` hands them to users.
    #[test]
    fn the_format_of_a_secret_is_stable() {
        let layout = json!({ "uuid": "u", "label": "", "cipher": "c", "sector_size": 4096, "data_offset": 16 << 20 });
        let header = json!({ "volume_key": "AQI=", "layout": layout, "size": 9 });
        let stored = json!({ "key": BASE64.encode(&[7; 64]), "header": header });
        let secret = VolumeSecret::deserialize(&stored).expect("a secret");
        assert_eq!(secret.key().expect("a key").expose_secret(), [7; 64]);
        assert_eq!(json!(secret.with_header(secret.header().expect("valid"))), stored);
        assert_eq!(json!(secret.with_header(None)), json!({ "key": stored["key"] }));
    }
}
