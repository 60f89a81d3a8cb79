//! Random bytes and hashes.

use data_encoding::{BASE64, HEXLOWER};
use keymesh_client::system::randomness;
use keymesh_wire::secret::{SecretBytes, wipe_stack_after};
use rand_core::Rng as _;
use serde_json::json;
use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};

use super::data::base64;
use crate::vault::answer::{Answer, Failure, Outcome};
use crate::vault::fields::Fields;

/// The largest number of random bytes in a response.
const RANDOM_BYTES: u32 = 128 * 1024;

/// Returns random bytes. The path can contain their source and number.
pub(super) fn random(fields: &Fields, parameters: &[&str]) -> Outcome {
    let mut len = fields.number("bytes")?.unwrap_or(32);
    for parameter in parameters {
        match (*parameter, parameter.parse::<u32>()) {
            ("platform" | "seal" | "all", _) => {}
            (_, Ok(number)) => len = number,
            (other, Err(_)) => return Err(Failure::invalid(format!("unsupported entropy source {other:?}"))),
        }
    }
    if !(1..=RANDOM_BYTES).contains(&len) {
        return Err(Failure::invalid(format!("\"bytes\" should be between 1 and {RANDOM_BYTES}")));
    }
    let bytes = SecretBytes::build(len as usize, |out| randomness().fill_bytes(out));
    let text = encode(fields, "base64", bytes.expose_secret())?;
    Answer::data(&json!({ "random_bytes": text }))
}

/// Returns the hash of the input. The path can contain the algorithm.
pub(super) fn hash(fields: &Fields, parameters: &[&str]) -> Outcome {
    let algorithm = match parameters.first() {
        Some(algorithm) => Some((*algorithm).to_owned()),
        None => fields.text("algorithm")?,
    };
    let input = fields.text("input")?.and_then(|input| base64(&input));
    let input = input.ok_or_else(|| Failure::invalid("unable to decode input as base64"))?;
    let input = input.expose_secret();
    let sum = wipe_stack_after(|| match algorithm.as_deref() {
        Some("sha2-224") => Ok(Sha224::digest(input).to_vec()),
        None | Some("sha2-256") => Ok(Sha256::digest(input).to_vec()),
        Some("sha2-384") => Ok(Sha384::digest(input).to_vec()),
        Some("sha2-512") => Ok(Sha512::digest(input).to_vec()),
        Some(other) => Err(Failure::invalid(format!("unsupported algorithm {other}"))),
    })?;
    let text = encode(fields, "hex", &sum)?;
    Answer::data(&json!({ "sum": text }))
}

/// Encodes bytes in the requested format.
fn encode(fields: &Fields, default: &str, bytes: &[u8]) -> Result<String, Failure> {
    match fields.text("format")?.as_deref().unwrap_or(default) {
        "base64" => Ok(BASE64.encode(bytes)),
        "hex" => Ok(HEXLOWER.encode(bytes)),
        other => Err(Failure::invalid(format!("unsupported encoding format {other:?}; must be \"hex\" or \"base64\""))),
    }
}
