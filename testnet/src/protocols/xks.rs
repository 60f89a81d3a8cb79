//! The proxy API for AWS's external key stores, as AWS KMS uses it: signs its requests, and repeats those that took too long.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use data_encoding::{BASE64, HEXLOWER};
use keymesh_client::http::Answer;
use keymesh_client::system;
use keymesh_wire::rfc3339;
use serde_json::{Value, json};

use super::connection::{self, TlsServer, TlsStream};
use super::{ProtocolClient, RequestError};
use crate::error::TestnetError;
use crate::search::Needle;

/// The time for which callers of AWS KMS repeat a request.
const REPEAT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct XksClient {
    /// Also the name of its key.
    name: &'static str,
    server: TlsServer,
    access_key: String,
    secret: String,
}

impl XksClient {
    /// Creates a client with the id and the secret of its access key.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if the file `ca` cannot be used.
    pub fn new(
        name: &'static str,
        (access_key, secret): (&str, &str),
        address: SocketAddr,
        ca: &Path,
    ) -> Result<Self, TestnetError> {
        let server = TlsServer::new(address, ca, None)?;
        Ok(Self { name, server, access_key: access_key.to_owned(), secret: secret.to_owned() })
    }

    /// Opens a connection for many requests, as AWS KMS does.
    ///
    /// # Errors
    /// [`TestnetError::Io`].
    pub fn connect(&self) -> Result<XksConnection<'_>, TestnetError> {
        Ok(XksConnection { client: self, stream: self.server.connect()? })
    }

    /// Encrypts data, and returns a request that decrypts it over a new connection.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn decryption(&self) -> Result<impl Fn() -> Result<(), RequestError> + Sync, RequestError> {
        let fields = encryption(&system::random_bytes::<32>());
        let encrypted = self.call("encrypt", &fields)?;
        Ok(move || self.decrypt(&encrypted, &fields))
    }

    /// Decrypts the response to an encryption with these `fields`, and compares the result with them.
    fn decrypt(&self, encrypted: &Value, fields: &Value) -> Result<(), RequestError> {
        let request = json!({
            "encryptionAlgorithm": "AES_GCM",
            "ciphertext": encrypted["ciphertext"],
            "ciphertextMetadata": encrypted["ciphertextMetadata"],
            "initializationVector": encrypted["initializationVector"],
            "authenticationTag": encrypted["authenticationTag"],
        });
        if self.call("decrypt", &request)?["plaintext"] != fields["plaintext"] {
            return Err(RequestError::unexpected("the gateway decrypted other data than it encrypted"));
        }
        Ok(())
    }

    /// Calls an operation with the client's key over a new connection. `fields` contains its parameters.
    fn call(&self, operation: &str, fields: &Value) -> Result<Value, RequestError> {
        self.call_with(operation, fields, |target, signed, body| self.server.send(target, signed, Some(body)))
    }

    /// Like [`XksClient::call`]. `send` sends a request with its method and path, header fields and body.
    fn call_with(
        &self,
        operation: &str,
        fields: &Value,
        mut send: impl FnMut((&str, &str), &[(&str, &str)], &[u8]) -> Result<Answer, TestnetError>,
    ) -> Result<Value, RequestError> {
        let mut body = fields.clone();
        body["requestMetadata"] = json!({
            "awsPrincipalArn": "arn:aws:iam::123456789012:user/ann",
            "kmsOperation": if operation == "decrypt" { "Decrypt" } else { "Encrypt" },
            "kmsRequestId": HEXLOWER.encode(&system::random_bytes::<16>()),
        });
        let (path, body) = (format!("/kms/xks/v1/keys/{}/{operation}", self.name), body.to_string());
        let until = Instant::now() + REPEAT;
        loop {
            let time = rfc3339::format(system::wall()).replace(['-', ':'], "");
            let signature = self.sign(&path, &time, &body);
            let signed = [
                ("Content-Type", "application/json"),
                ("X-Amz-Date", time.as_str()),
                ("Authorization", signature.as_str()),
            ];
            let answer = send(("POST", &path), &signed, body.as_bytes())?;
            let said = connection::json(&answer);
            match answer.status {
                200 => return Ok(said),
                503 if Instant::now() < until => thread::sleep(PAUSE),
                401 | 403 => return Err(RequestError::Refused(error(operation, &said))),
                _ => return Err(RequestError::unexpected(error(operation, &said))),
            }
        }
    }

    /// Returns the `Authorization` header of a request at this time, such as `20270630T180000Z`.
    fn sign(&self, path: &str, time: &str, body: &str) -> String {
        let host = self.server.address().to_string();
        aws_authorization(
            [&self.access_key, &self.secret],
            "eu-west-1/kms-xks-proxy",
            path,
            &[("host", &host), ("x-amz-date", time)],
            body,
        )
    }
}

/// Signs a POST with AWS's Signature Version 4, without the code under test. `service` is `REGION/NAME`, and `headers` are sorted.
pub(crate) fn aws_authorization(
    [id, secret]: [&str; 2],
    service: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> String {
    let hash = |text: &str| HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref());
    let time = headers.iter().find(|(name, _)| *name == "x-amz-date").map_or("", |(_, time)| time);
    let scope = format!("{time:.8}/{service}/aws4_request");
    let (names, lines): (Vec<&str>, String) =
        headers.iter().map(|(name, value)| (*name, format!("{name}:{value}\n"))).unzip();
    let names = names.join(";");
    let canonical = format!("POST\n{path}\n\n{lines}\n{names}\n{}", hash(body));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&canonical));
    let mut key = format!("AWS4{secret}").into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
    }
    format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={}", HEXLOWER.encode(&key))
}

/// A connection that is kept for many requests.
#[derive(Debug)]
pub struct XksConnection<'c> {
    client: &'c XksClient,
    stream: TlsStream,
}

impl XksConnection<'_> {
    /// Encrypts new data.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn encrypt(&mut self) -> Result<(), RequestError> {
        let (client, stream) = (self.client, &mut self.stream);
        let fields = encryption(&system::random_bytes::<32>());
        let encrypted = client.call_with("encrypt", &fields, |target, signed, body| {
            let answer = connection::exchange(stream, client.server.address(), target, signed, Some(body))?;
            if !answer.keeps {
                *stream = client.server.connect()?;
            }
            Ok(answer)
        })?;
        if !encrypted["ciphertext"].is_string() {
            return Err(RequestError::unexpected("the gateway returned no ciphertext"));
        }
        Ok(())
    }
}

/// Returns the parameters for encrypting `data`.
fn encryption(data: &[u8]) -> Value {
    json!({ "encryptionAlgorithm": "AES_GCM", "plaintext": BASE64.encode(data) })
}

fn error(operation: &str, said: &Value) -> String {
    let text = |name: &str| said[name].as_str().unwrap_or_default().to_owned();
    format!("{operation}: {} ({})", text("errorMessage"), text("errorName"))
}

impl ProtocolClient for XksClient {
    fn name(&self) -> &'static str {
        self.name
    }

    fn check(&self) -> Result<(), RequestError> {
        self.use_key().map(drop)
    }

    fn use_key(&self) -> Result<Vec<Needle>, RequestError> {
        let data = system::random_bytes::<32>();
        let fields = encryption(&data);
        self.decrypt(&self.call("encrypt", &fields)?, &fields)?;
        let mut secrets = Needle::forms("data of AWS KMS", &data);
        secrets.extend(Needle::forms("the secret of AWS's access key", self.secret.as_bytes()));
        Ok(secrets)
    }
}
