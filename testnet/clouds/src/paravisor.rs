//! What Azure's paravisor says about the TPM that it emulates for a confidential machine, and a simulation of that TPM.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use serde_json::json;

use crate::{KeyType, Signer};

/// Returns the claims about a machine whose attestation key has this RSA modulus.
pub fn claims(modulus: &[u8], machine: &str) -> Vec<u8> {
    let key = |name, usage, modulus: &[u8]| json!({"kid": name, "key_ops": [usage], "kty": "RSA", "e": "AQAB", "n": BASE64URL_NOPAD.encode(modulus)});
    let keys = [key("HCLEkPub", "encrypt", &[0xe5; 16]), key("HCLAkPub", "sign", modulus)];
    let configuration = json!({"secure-boot": false, "tpm-enabled": true, "vmUniqueId": machine.to_uppercase()});
    json!({"keys": keys, "vm-configuration": configuration}).to_string().into_bytes()
}

/// Returns the report data by which the processor vouches for claims.
pub fn report_data(claims: &[u8]) -> [u8; 64] {
    let mut data = [0; 64];
    data[..32].copy_from_slice(digest(&SHA256, claims).as_ref());
    data
}

/// Returns what the paravisor stores in the TPM. The type of the report is 2 for SEV-SNP, and 4 for TDX.
pub fn stored(report_type: u32, report: &[u8], claims: &[u8]) -> Vec<u8> {
    let length = claims.len() as u32;
    let header = [u32::from_le_bytes(*b"HCLA"), 1, 1236 + length, 2, 0, 0, 0, 0].map(u32::to_le_bytes);
    let about_claims = [20 + length, 1, report_type, 1, length].map(u32::to_le_bytes);
    [header.as_flattened(), report, &vec![0; 1184 - report.len()], about_claims.as_flattened(), claims].concat()
}

/// A TPM with an RSA attestation key.
#[derive(Debug)]
pub struct Tpm(Signer);

impl Default for Tpm {
    fn default() -> Self {
        Self(Signer::root("attestation", KeyType::Rsa))
    }
}

impl Tpm {
    pub fn modulus(&self) -> &[u8] {
        // The key is a sequence of the modulus with a leading zero, and the exponent.
        &self.0.key.public_key_raw()[9..9 + 256]
    }

    /// Returns a quote of these registers, its signature, and the registers' values. Each consists of its number, except
    /// that of register 12, which is zero.
    pub fn quote(&self, nonce: &[u8], numbers: &[u8]) -> [Vec<u8>; 3] {
        let registers: Vec<u8> =
            numbers.iter().flat_map(|number| [if *number == 12 { 0 } else { *number }; 32]).collect();
        let selected = numbers.iter().fold(0_u32, |selected, number| selected | 1 << number).to_le_bytes();
        let sized = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
        let quote = [
            &b"\xffTCG\x80\x18"[..],
            &sized(b"signer"),
            &sized(nonce),
            &[0; 8 + 4 + 4 + 1 + 8],
            &[0, 0, 0, 1, 0, 0x0b, 3],
            &selected[..3],
            &sized(digest(&SHA256, &registers).as_ref()),
        ]
        .concat();
        let signature = [&[0, 0x14, 0, 0x0b][..], &sized(&self.0.sign_rsa(&quote))].concat();
        [quote, signature, registers]
    }
}
