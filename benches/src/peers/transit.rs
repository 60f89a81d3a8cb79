//! Decrypts with the transit engine, in the same way at a gateway and at Vault.
//!
//! All connections use one token, as those of a radosgw do. Each request has a ciphertext that no other has at the same time.

use data_encoding::BASE64;
use keymesh_testnet::clients::ClientSite;
use keymesh_testnet::protocols::VaultClient;
use keymesh_testnet::ready_mesh::ReadyMesh;
use serde_json::json;

use super::load::Ask;
use super::server::{Connection, text};
use super::vault::TOKEN;
use crate::error::BenchError;

/// The name of the key.
pub(super) const KEY: &str = "objects";
/// The number of ciphertexts that each connection decrypts in turn.
const CIPHERTEXTS: usize = 8;

/// A gateway and its client. The gateway ends when this is dropped.
pub(super) struct Gateway {
    client: VaultClient,
    token: String,
    site: ClientSite,
}

impl Gateway {
    pub(super) fn start(mesh: &ReadyMesh) -> Result<Self, BenchError> {
        let site = ClientSite::start(&mesh.net, &mesh.tenant)?;
        site.wait_answering(&mesh.net)?;
        let client = site.settings.vault_client()?;
        Ok(Self { token: client.log_in()?, client, site })
    }

    /// Returns the process ids of the gateways.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.site.gateways.iter().filter_map(|gateway| gateway.pid()).collect()
    }

    pub(super) fn decryption(&self) -> Result<Ask<'_>, BenchError> {
        let server = self.client.server();
        decryption(Connection::over(server.connect()?, server.address()), &self.token)
    }
}

/// Encrypts keys of 32 bytes, and returns a client that decrypts and compares them.
pub(super) fn decryption(mut connection: Connection, token: &str) -> Result<Ask<'_>, BenchError> {
    let (encrypt, decrypt) = (format!("/v1/transit/encrypt/{KEY}"), format!("/v1/transit/decrypt/{KEY}"));
    let mut samples = Vec::new();
    for _ in 0..CIPHERTEXTS {
        let plaintext = BASE64.encode(&keymesh_client::system::random_bytes::<32>());
        let answer = connection.ask("POST", &encrypt, (TOKEN, token), &json!({ "plaintext": plaintext }))?;
        samples.push((json!({ "ciphertext": text(&answer["data"]["ciphertext"])? }), plaintext));
    }
    Ok(Box::new(move || {
        samples.rotate_left(1);
        let (request, plaintext) = &samples[0];
        let is_right = connection.ask("POST", &decrypt, (TOKEN, token), request)?["data"]["plaintext"] == **plaintext;
        is_right.then_some(()).ok_or(BenchError::Unexpected("a decryption returned other data than was encrypted"))
    }))
}
