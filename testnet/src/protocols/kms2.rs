//! Kubernetes' KMS plug-in API, as kube-apiserver uses it: encrypts a seed on one control-plane node, and decrypts it on
//! another.

use std::path::{Path, PathBuf};

use keymesh_client::system;
use keymesh_gateway::kms2::messages::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};
use prost::Message;
use tonic::{Code, Status};

use super::{ProtocolClient, RequestError, grpc};
use crate::search::Needle;

#[derive(Debug)]
pub struct KmsClient {
    name: &'static str,
    /// The sockets of two gateways.
    sockets: [PathBuf; 2],
}

impl KmsClient {
    pub fn new(name: &'static str, sockets: [PathBuf; 2]) -> Self {
        Self { name, sockets }
    }

    /// Encrypts a seed at the first gateway, and returns a function that decrypts it there.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn decryption(&self) -> Result<impl Fn() -> Result<(), RequestError> + Sync, RequestError> {
        let seed = system::random_bytes::<32>();
        let encrypted = encrypt(&self.sockets[0], &seed)?;
        Ok(move || decrypt(&self.sockets[0], &encrypted, &seed))
    }
}

fn encrypt(socket: &Path, seed: &[u8]) -> Result<EncryptResponse, RequestError> {
    call(socket, "Encrypt", EncryptRequest { plaintext: seed.to_vec(), uid: "seed".to_owned() })
}

/// Decrypts a seed. Returns an error if the result is not `seed`.
fn decrypt(socket: &Path, encrypted: &EncryptResponse, seed: &[u8]) -> Result<(), RequestError> {
    let (ciphertext, key_id) = (encrypted.ciphertext.clone(), encrypted.key_id.clone());
    let request = DecryptRequest { ciphertext, uid: "start".to_owned(), key_id };
    let opened: DecryptResponse = call(socket, "Decrypt", request)?;
    if opened.plaintext != seed {
        return Err(RequestError::unexpected(format!("{} returned another seed", socket.display())));
    }
    Ok(())
}

/// Calls a method of the plug-in over a new connection.
fn call<Q, A>(socket: &Path, method: &str, message: Q) -> Result<A, RequestError>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    // kube-apiserver waits for three seconds. The gateway's tests check that it ends each call before that.
    grpc::call(socket, &format!("/v2.KeyManagementService/{method}"), message)
        .map_err(|status| failure(method, &status))
}

fn failure(method: &str, status: &Status) -> RequestError {
    let said = format!("{method}: {}", status.message());
    match status.code() {
        Code::PermissionDenied => RequestError::Refused(said),
        _ => RequestError::unexpected(said),
    }
}

impl ProtocolClient for KmsClient {
    fn name(&self) -> &'static str {
        self.name
    }

    fn check(&self) -> Result<(), RequestError> {
        for socket in &self.sockets {
            let status: StatusResponse = call(socket, "Status", StatusRequest {})?;
            if status.healthz != "ok" {
                return Err(RequestError::unexpected(format!("{}: {}", socket.display(), status.healthz)));
            }
        }
        self.use_key().map(drop)
    }

    fn use_key(&self) -> Result<Vec<Needle>, RequestError> {
        let [first, second] = &self.sockets;
        let seed = system::random_bytes::<32>();
        decrypt(second, &encrypt(first, &seed)?, &seed)?;
        Ok(Needle::forms("a seed of Kubernetes", &seed))
    }
}
