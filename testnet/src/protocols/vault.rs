//! Vault's HTTP API, as applications use it: logs in with AppRole, writes a secret, and reads it.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use data_encoding::{BASE64, HEXLOWER};
use keymesh_client::http::Answer;
use keymesh_client::system;
use serde_json::{Value, json};

use super::connection::{self, TlsServer};
use super::{ProtocolClient, RequestError};
use crate::error::TestnetError;
use crate::search::Needle;

const SECRET: &str = "shop/database";
/// A key of the transit engine, which the first encryption creates.
const TRANSIT_KEY: &str = "shop";

#[derive(Debug)]
pub struct VaultClient {
    server: TlsServer,
    role: &'static str,
    secret: String,
    /// The request for a login with an issuer's token, which replaces AppRole.
    token_login: Option<Value>,
}

impl VaultClient {
    /// Creates a client with its role, which is its name, and its secret id.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if the file `ca` cannot be used.
    pub fn new(role: &'static str, secret: &str, address: SocketAddr, ca: &Path) -> Result<Self, TestnetError> {
        Ok(Self { server: TlsServer::new(address, ca, None)?, role, secret: secret.to_owned(), token_login: None })
    }

    /// Returns a client that logs in with an issuer's token instead.
    pub(crate) fn with_token(self, role: &str, token: &str) -> Self {
        Self { token_login: Some(json!({ "role": role, "jwt": token })), ..self }
    }

    pub fn server(&self) -> &TlsServer {
        &self.server
    }

    /// Verifies the gateway's certificate by a clock that is ahead of this machine's.
    pub(crate) fn set_clock_ahead(&mut self, ahead: Duration) {
        self.server.set_clock_ahead(ahead);
    }

    /// Encrypts text with the transit engine.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn encrypt(&self, plaintext: &str) -> Result<String, RequestError> {
        let request = json!({ "plaintext": BASE64.encode(plaintext.as_bytes()) });
        let encrypted = self.transit(&format!("encrypt/{TRANSIT_KEY}"), &request)?;
        let ciphertext = encrypted["ciphertext"].as_str().map(str::to_owned);
        ciphertext.ok_or_else(|| RequestError::unexpected("the encryption returned no ciphertext"))
    }

    /// Decrypts what [`VaultClient::encrypt`] returned.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn decrypt(&self, ciphertext: &str) -> Result<String, RequestError> {
        let decrypted = self.transit(&format!("decrypt/{TRANSIT_KEY}"), &json!({ "ciphertext": ciphertext }))?;
        let bytes = decrypted["plaintext"].as_str().and_then(|text| BASE64.decode(text.as_bytes()).ok());
        let plaintext = bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        plaintext.ok_or_else(|| RequestError::unexpected("the decryption returned no plaintext"))
    }

    /// Decrypts in an existing session, and returns the whole answer.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn decrypt_in(&self, session: &str, ciphertext: &str) -> Result<Value, RequestError> {
        let (path, body) = (format!("/v1/transit/decrypt/{TRANSIT_KEY}"), json!({ "ciphertext": ciphertext }));
        succeeded(&self.send(("POST", &path), Some(session), Some(&body))?)
    }

    /// Gives the key of the transit engine a new version.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn rotate(&self) -> Result<(), RequestError> {
        self.transit(&format!("keys/{TRANSIT_KEY}/rotate"), &json!({})).map(drop)
    }

    /// Gives the key of the transit engine a new version, and forbids new data under earlier ones. Returns its number.
    pub(crate) fn rotate_and_require(&self) -> Result<Value, RequestError> {
        let latest = self.transit(&format!("keys/{TRANSIT_KEY}/rotate"), &json!({}))?["latest_version"].take();
        self.transit(&format!("keys/{TRANSIT_KEY}/config"), &json!({ "min_encryption_version": latest }))
            .map(|_| latest)
    }

    /// Logs in, sends a request to the transit engine, and returns the data of the answer.
    fn transit(&self, path: &str, body: &Value) -> Result<Value, RequestError> {
        let answer = self.send(("POST", &format!("/v1/transit/{path}")), Some(&self.log_in()?), Some(body))?;
        Ok(succeeded(&answer)?["data"].take())
    }

    /// Logs in, encrypts data with the transit engine, and returns a function that decrypts it.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn decryption(&self) -> Result<impl Fn() -> Result<(), RequestError> + Sync, RequestError> {
        let token = self.log_in()?;
        let transit = move |operation: &str, fields: &Value| {
            let path = format!("/v1/transit/{operation}/{TRANSIT_KEY}");
            succeeded(&self.send(("POST", &path), Some(&token), Some(fields))?)
        };
        let plaintext = BASE64.encode(&system::random_bytes::<32>());
        let encrypted = transit("encrypt", &json!({ "plaintext": plaintext }))?;
        let request = json!({ "ciphertext": encrypted["data"]["ciphertext"] });
        Ok(move || {
            if transit("decrypt", &request)?["data"]["plaintext"] != plaintext {
                return Err(RequestError::unexpected("Vault's API decrypted other data than it encrypted"));
            }
            Ok(())
        })
    }

    /// Writes a password to the secret with this path, and returns the number of the new version.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn write(&self, path: &str, password: &str) -> Result<u64, RequestError> {
        let written = self.use_secret("POST", path, Some(&json!({ "data": { "password": password } })))?;
        written["version"].as_u64().ok_or_else(|| RequestError::unexpected("the write returned no version"))
    }

    /// Returns the number and the password of a secret's newest version.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn read(&self, path: &str) -> Result<(u64, String), RequestError> {
        let read = self.use_secret("GET", path, None)?;
        let found = read["metadata"]["version"].as_u64().zip(read["data"]["password"].as_str().map(str::to_owned));
        found.ok_or_else(|| RequestError::unexpected("the secret has no password"))
    }

    /// Returns the password in the first version of a secret.
    pub(crate) fn read_first(&self, path: &str) -> Result<String, RequestError> {
        self.read(&format!("{path}?version=1")).map(|(_, password)| password)
    }

    /// Deletes a secret with all its versions.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn delete(&self, path: &str) -> Result<(), RequestError> {
        succeeded(&self.send(("DELETE", &format!("/v1/secret/metadata/{path}")), Some(&self.log_in()?), None)?)
            .map(drop)
    }

    /// Logs in, sends a request about a secret, and returns the data of the answer.
    fn use_secret(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value, RequestError> {
        let answer = self.send((method, &format!("/v1/secret/data/{path}")), Some(&self.log_in()?), body)?;
        Ok(succeeded(&answer)?["data"].take())
    }

    /// Reads a secret in an existing session.
    pub(crate) fn read_in(&self, session: &str, path: &str) -> Result<Value, RequestError> {
        succeeded(&self.send(("GET", &format!("/v1/secret/data/{path}")), Some(session), None)?)
    }

    /// Returns the token of a new session.
    pub fn log_in(&self) -> Result<String, RequestError> {
        let login = json!({ "role_id": self.role, "secret_id": self.secret });
        let (mount, login) = self.token_login.as_ref().map_or(("approle", &login), |login| ("jwt", login));
        let answer = self.send(("POST", &format!("/v1/auth/{mount}/login")), None, Some(login))?;
        // Vault's answer to a wrong secret.
        if answer.status == 400 {
            return Err(RequestError::Refused(errors(&answer)));
        }
        let token = succeeded(&answer)?["auth"]["client_token"].as_str().map(str::to_owned);
        token.ok_or_else(|| RequestError::unexpected("the login returned no token"))
    }

    pub(crate) fn send(
        &self,
        target: (&str, &str),
        token: Option<&str>,
        body: Option<&Value>,
    ) -> Result<Answer, TestnetError> {
        let fields: Vec<(&str, &str)> = token.into_iter().map(|token| ("X-Vault-Token", token)).collect();
        let body = body.map(Value::to_string);
        self.server.send(target, &fields, body.as_deref().map(str::as_bytes))
    }
}

/// Returns the JSON of a successful answer.
fn succeeded(answer: &Answer) -> Result<Value, RequestError> {
    match answer.status {
        200..=299 => Ok(connection::json(answer)),
        403 => Err(RequestError::Refused(errors(answer))),
        status => Err(RequestError::unexpected(format!("Vault's API returned {status}: {}", errors(answer)))),
    }
}

fn errors(answer: &Answer) -> String {
    let body = connection::json(answer);
    let errors = &body["errors"];
    errors[0].as_str().map_or_else(|| errors.to_string(), str::to_owned)
}

impl ProtocolClient for VaultClient {
    fn name(&self) -> &'static str {
        self.role
    }

    fn check(&self) -> Result<(), RequestError> {
        let token = self.log_in()?;
        let answer = self.send(("GET", "/v1/secret/data/a/path/without/secret"), Some(&token), None)?;
        // Only if enough custodians agree that there is none.
        if answer.status == 404 { Ok(()) } else { succeeded(&answer).map(drop) }
    }

    fn use_key(&self) -> Result<Vec<Needle>, RequestError> {
        let password = HEXLOWER.encode(&system::random_bytes::<16>());
        self.write(SECRET, &password)?;
        if self.read(SECRET)?.1 != password {
            return Err(RequestError::unexpected("Vault's API returned another value than was written"));
        }
        let mut secrets = Needle::forms("a value of Vault's API", password.as_bytes());
        secrets.extend(Needle::forms("the secret id of AppRole", self.secret.as_bytes()));
        Ok(secrets)
    }
}
