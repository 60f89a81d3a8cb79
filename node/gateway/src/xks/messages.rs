//! The requests and responses of the XKS proxy API. Unknown fields are ignored, because AWS adds new ones.

use data_encoding::BASE64;
use keymesh_wire::secret::SecretBytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::failure::{ErrorName, Failure};
use crate::service::FixedSize;

/// The largest data, which AWS encrypts here and decrypts later.
const DATA_BYTES: usize = 4300;
/// The largest additional data.
const ADDITIONAL_BYTES: usize = 8192;
/// The size of a ciphertext's metadata, which is the largest that AWS permits.
const METADATA_BYTES: usize = 20;

/// The field that all requests have.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AnyRequest {
    pub request_metadata: RequestMetadata,
}

/// The origin of a request, as AWS KMS states it in the signed body.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RequestMetadata {
    /// The id in AWS CloudTrail.
    pub kms_request_id: String,
    pub kms_operation: String,
    pub aws_principal_arn: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptRequest {
    plaintext: String,
    encryption_algorithm: String,
    additional_authenticated_data: Option<String>,
    ciphertext_data_integrity_value_algorithm: Option<String>,
}

/// A checked request to encrypt.
pub struct Encrypt {
    pub data: SecretBytes,
    pub additional: Vec<u8>,
    /// Set if AWS requests a hash of the result, which promises that it can be decrypted.
    pub needs_integrity_value: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DecryptRequest {
    ciphertext: String,
    encryption_algorithm: String,
    additional_authenticated_data: Option<String>,
    ciphertext_metadata: Option<String>,
    initialization_vector: String,
    authentication_tag: String,
}

/// A checked request to decrypt.
pub struct Decrypt {
    pub data: FixedSize,
    pub additional: Vec<u8>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptResponse {
    ciphertext: String,
    ciphertext_metadata: String,
    initialization_vector: String,
    authentication_tag: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ciphertext_data_integrity_value: Option<String>,
}

#[derive(Serialize)]
pub struct DecryptResponse {
    pub plaintext: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MetadataResponse {
    pub key_spec: &'static str,
    pub key_usage: Vec<&'static str>,
    pub key_status: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HealthResponse {
    pub xks_proxy_fleet_size: u32,
    pub xks_proxy_vendor: &'static str,
    pub xks_proxy_model: &'static str,
    pub ekm_vendor: &'static str,
    pub ekm_fleet_details: [KeyManager; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyManager {
    pub id: &'static str,
    pub model: &'static str,
    pub health_status: &'static str,
}

/// Parses a request's body.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|error| invalid(format!("the body cannot be parsed: {error}")))
}

impl EncryptRequest {
    pub fn check(self) -> Result<Encrypt, Failure> {
        check_algorithm(&self.encryption_algorithm)?;
        let integrity = self.ciphertext_data_integrity_value_algorithm;
        if integrity.as_ref().is_some_and(|algorithm| algorithm != "SHA_256") {
            return Err(invalid("ciphertextDataIntegrityValueAlgorithm must be SHA_256"));
        }
        Ok(Encrypt {
            data: SecretBytes::from_vec(data("plaintext", &self.plaintext)?),
            additional: additional(self.additional_authenticated_data)?,
            needs_integrity_value: integrity.is_some(),
        })
    }
}

impl DecryptRequest {
    pub fn check(self) -> Result<Decrypt, Failure> {
        check_algorithm(&self.encryption_algorithm)?;
        let ciphertext = data("ciphertext", &self.ciphertext)?;
        let additional = additional(self.additional_authenticated_data)?;
        let tag = decode("authenticationTag", &self.authentication_tag)?;
        let tag: [u8; 16] = tag.try_into().map_err(|_| invalid("authenticationTag must have 16 bytes"))?;
        let iv = decode("initializationVector", &self.initialization_vector)?;
        if iv.len() != 12 && iv.len() != 16 {
            return Err(invalid("initializationVector must have 12 or 16 bytes"));
        }
        let metadata = decode("ciphertextMetadata", &self.ciphertext_metadata.unwrap_or_default())?;
        if metadata.len() > METADATA_BYTES {
            return Err(invalid(format!("ciphertextMetadata must have at most {METADATA_BYTES} bytes")));
        }
        // Other sizes are valid, but gateways do not use them.
        match (<[u8; 12]>::try_from(iv), <[u8; METADATA_BYTES]>::try_from(metadata)) {
            (Ok(iv), Ok(metadata)) => Ok(Decrypt { data: FixedSize { ciphertext, iv, tag, metadata }, additional }),
            _ => Err(Failure::new(ErrorName::InvalidCiphertext, "this ciphertext is not from keymesh")),
        }
    }
}

impl EncryptResponse {
    /// Creates the response without an integrity value.
    pub fn new(data: &FixedSize) -> Self {
        Self {
            ciphertext: BASE64.encode(&data.ciphertext),
            ciphertext_metadata: BASE64.encode(&data.metadata),
            initialization_vector: BASE64.encode(&data.iv),
            authentication_tag: BASE64.encode(&data.tag),
            ciphertext_data_integrity_value: None,
        }
    }
}

/// Returns the hash with which AWS detects damage to encrypted data. The parts are additional data, metadata,
/// initialization vector, ciphertext and tag.
pub(crate) fn integrity_value(parts: [&[u8]; 5]) -> String {
    BASE64.encode(&Sha256::digest(parts.concat()))
}

fn check_algorithm(algorithm: &str) -> Result<(), Failure> {
    if algorithm == "AES_GCM" { Ok(()) } else { Err(invalid("encryptionAlgorithm must be AES_GCM")) }
}

fn additional(text: Option<String>) -> Result<Vec<u8>, Failure> {
    let field = "additionalAuthenticatedData";
    limit(field, decode(field, &text.unwrap_or_default())?, ADDITIONAL_BYTES)
}

fn data(field: &str, text: &str) -> Result<Vec<u8>, Failure> {
    limit(field, decode(field, text)?, DATA_BYTES)
}

fn decode(field: &str, text: &str) -> Result<Vec<u8>, Failure> {
    BASE64.decode(text.as_bytes()).map_err(|_| invalid(format!("{field} is not valid Base64")))
}

/// Refuses a value that is longer than the specification requires.
fn limit(field: &str, value: Vec<u8>, limit: usize) -> Result<Vec<u8>, Failure> {
    if value.len() <= limit {
        return Ok(value);
    }
    let message = format!("{field} has {} bytes, but the gateway supports at most {limit}", value.len());
    Err(Failure::new(ErrorName::UnsupportedOperation, message))
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(ErrorName::Validation, message)
}
