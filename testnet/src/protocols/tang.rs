//! Tang, as clevis uses it: reads the machine's public key and exchanges a point, at two gateways with the same result.

use std::net::SocketAddr;

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey, UnparsedPublicKey, agree};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use keymesh_client::http::Answer;
use serde_json::{Value, json};

use super::connection::{self, send_plain};
use super::{ProtocolClient, RequestError};
use crate::search::Needle;

#[derive(Debug)]
pub struct TangClient {
    name: &'static str,
    /// The addresses of two gateways.
    addresses: [SocketAddr; 2],
    /// The part of the URL after the address: `/TOKEN/MACHINE`.
    path: String,
}

impl TangClient {
    pub fn new(name: &'static str, addresses: [SocketAddr; 2], path: &str) -> Self {
        Self { name, addresses, path: path.to_owned() }
    }

    /// Returns the signed key set that a server advertises.
    fn advertisement(&self, address: SocketAddr) -> Result<Vec<u8>, RequestError> {
        let answer = send_plain(address, ("GET", &format!("{}/adv", self.path)), &[], None)?;
        succeeded(&answer).map(|_| answer.body)
    }

    /// Exchanges a new key with the machine's, and returns the coordinate from which clevis derives the key of the disk.
    fn exchange(&self) -> Result<Vec<u8>, RequestError> {
        let [first, second] = self.addresses.map(|address| self.advertisement(address));
        let (first, second) = (first?, second?);
        if first != second {
            return Err(RequestError::unexpected("the gateways advertise different keys"));
        }
        let exchange = TangBinding::new(&exchange_key(&first)?, &self.path)?;
        for address in self.addresses {
            exchange.send(address)?;
        }
        Ok(exchange.expected)
    }

    /// Binds a new key to the machine's public key at the first address.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn bind(&self) -> Result<TangBinding, RequestError> {
        TangBinding::new(&exchange_key(&self.advertisement(self.addresses[0])?)?, &self.path)
    }

    /// Reads the machine's public key, and returns a function that exchanges a new key at the first address.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn recovery(&self) -> Result<impl Fn() -> Result<(), RequestError> + Sync, RequestError> {
        let key = exchange_key(&self.advertisement(self.addresses[0])?)?;
        Ok(move || TangBinding::new(&key, &self.path)?.send(self.addresses[0]))
    }
}

/// Returns the key for exchanges in an advertisement.
fn exchange_key(advertisement: &[u8]) -> Result<Value, RequestError> {
    let signed: Value = serde_json::from_slice(advertisement).unwrap_or_default();
    let payload = signed["payload"].as_str().and_then(|text| BASE64URL_NOPAD.decode(text.as_bytes()).ok());
    let advertised: Option<Value> = payload.and_then(|payload| serde_json::from_slice(&payload).ok());
    let advertised = advertised.ok_or_else(|| RequestError::unexpected("the advertisement has no payload"))?;
    let keys = advertised["keys"].as_array().map_or(&[][..], Vec::as_slice);
    let exchange = keys.iter().find(|key| key["key_ops"] == json!(["deriveKey"]));
    exchange.cloned().ok_or_else(|| RequestError::unexpected("the advertisement has no exchange key"))
}

/// An exchange of a new key, which a bound disk repeats at every start.
#[derive(Debug, Clone)]
pub struct TangBinding {
    path: String,
    /// The new public key.
    body: String,
    /// The coordinate that the server must return.
    expected: Vec<u8>,
}

impl TangBinding {
    /// Generates a key to exchange with the advertised one. `path` is the part of the URL before `/rec`.
    fn new(advertised: &Value, path: &str) -> Result<Self, RequestError> {
        let private = PrivateKey::generate(&ECDH_P256).map_err(|_| RequestError::unexpected("no random numbers"))?;
        let public = private.compute_public_key().map_err(|_| RequestError::unexpected("the new key is unusable"))?;
        let public: &[u8] = public.as_ref();
        let (x, y) = public[1..].split_at(32);
        let sent = json!({
            "alg": "ECMR", "kty": "EC", "crv": "P-256",
            "x": BASE64URL_NOPAD.encode(x), "y": BASE64URL_NOPAD.encode(y),
        });
        let theirs = UnparsedPublicKey::new(&ECDH_P256, point(advertised)?);
        let expected = agree(&private, &theirs, (), |shared| Ok(shared.to_vec()));
        let expected = expected.map_err(|()| RequestError::unexpected("the advertised key is no point on P-256"))?;
        Ok(Self { path: format!("{path}/rec/{}", thumbprint(advertised)?), body: sent.to_string(), expected })
    }

    /// Sends the key and verifies the answer.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn send(&self, address: SocketAddr) -> Result<(), RequestError> {
        let fields = [("Content-Type", "application/jwk+json")];
        let answer = send_plain(address, ("POST", &self.path), &fields, Some(self.body.as_bytes()))?;
        if point(&succeeded(&answer)?)?[1..33] != self.expected {
            return Err(RequestError::unexpected(format!("{address} returned a wrong point")));
        }
        Ok(())
    }
}

/// Returns the JSON of a successful answer.
fn succeeded(answer: &Answer) -> Result<Value, RequestError> {
    match answer.status {
        200 => Ok(connection::json(answer)),
        // The token, the machine or the client is unknown or revoked.
        401 | 403 | 404 => Err(RequestError::Refused(connection::text(answer))),
        status => Err(RequestError::unexpected(format!("Tang returned {status}: {}", connection::text(answer)))),
    }
}

/// Returns the uncompressed point in a JSON Web Key: its format and two coordinates.
fn point(key: &Value) -> Result<Vec<u8>, RequestError> {
    let coordinate = |name: &str| {
        let bytes = key[name].as_str().and_then(|text| BASE64URL_NOPAD.decode(text.as_bytes()).ok());
        bytes
            .filter(|bytes| bytes.len() == 32)
            .ok_or_else(|| RequestError::unexpected(format!("a key without `{name}`")))
    };
    Ok([vec![4], coordinate("x")?, coordinate("y")?].concat())
}

/// Returns the thumbprint of a JSON Web Key (RFC 7638).
fn thumbprint(key: &Value) -> Result<String, RequestError> {
    let point = point(key)?;
    let (x, y) = point[1..].split_at(32);
    let (x, y) = (BASE64URL_NOPAD.encode(x), BASE64URL_NOPAD.encode(y));
    let members = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
    Ok(BASE64URL_NOPAD.encode(digest(&SHA256, members.as_bytes()).as_ref()))
}

impl ProtocolClient for TangClient {
    fn name(&self) -> &'static str {
        self.name
    }

    fn check(&self) -> Result<(), RequestError> {
        self.exchange().map(drop)
    }

    fn use_key(&self) -> Result<Vec<Needle>, RequestError> {
        Ok(Needle::forms("a point that Tang returned", &self.exchange()?))
    }
}
