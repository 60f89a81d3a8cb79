//! Binds the report of a processor to a challenge, directly or through the TPM of Azure's paravisor.
//!
//! Usually the machine puts the challenge into the report. On Azure only the paravisor, Microsoft's software inside the
//! encrypted memory, gets reports. It puts in the hash of its *claims*, which name the key of the TPM that it emulates.
//! That TPM then signs the challenge and the machine's registers.
//!
//! Any software on such a processor can write claims. So these facts have names that no other evidence uses, and a
//! policy must require the paravisor's measurement before the TPM's registers mean anything.

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::error::{EvidenceError, clip};
use super::expectation::EvidenceExpectation;
use super::kind::Proof;
use super::tpm::{Quoted, fact, sized};

/// The name of the paravisor's measurement in `context.measured`. The registers of its TPM are `paravisor-pcr4` and so on.
pub const PARAVISOR: &str = "paravisor";

/// Maximum length of a part in bytes. Real claims have about 1,100.
const PART_LIMIT: usize = 4096;

/// The name of the attestation key in the claims.
const ATTESTATION_KEY: &str = "HCLAkPub";

/// `TPM2_ALG_RSASSA` and `TPM2_ALG_SHA256`.
const RSASSA: [u8; 4] = [0x00, 0x14, 0x00, 0x0b];

/// The signed content of a processor's report.
pub(super) struct Report<'r> {
    /// The 64 bytes that the machine chose.
    pub data: &'r [u8],
    /// The names and values of its measurements. The first one is that of the software which started first.
    pub registers: Vec<(&'static str, &'r [u8])>,
}

#[derive(Deserialize)]
struct Claims {
    keys: Vec<Key>,
    #[serde(rename = "vm-configuration")]
    machine: Machine,
}

#[derive(Deserialize)]
struct Key {
    kid: String,
    #[serde(default)]
    n: String,
    #[serde(default)]
    e: String,
}

#[derive(Deserialize)]
struct Machine {
    #[serde(rename = "vmUniqueId")]
    id: String,
}

impl Report<'_> {
    /// Returns the measurements if the report was made for the expected challenge. `further` are the parts of the evidence
    /// that only machines with a paravisor have. Registers that are zero are kept, so that policies can require that.
    pub fn bind(&self, further: &[&[u8]], expected: &EvidenceExpectation) -> Result<Proof, EvidenceError> {
        let named = |name: &str, value: &[u8]| format!("{name}:{}", HEXLOWER.encode(value));
        if further.is_empty() {
            expect_same(self.data, &expected.challenge.report_data())?;
            let measured = self.registers.iter().map(|(name, value)| named(name, value)).collect();
            return Ok(Proof { measured, ..Proof::default() });
        }
        let [claims, quote, signature, registers] = further else {
            return Err(EvidenceError::Malformed { part: "the parts of the evidence" });
        };
        if let Some(part) = further.iter().find(|part| part.len() > PART_LIMIT) {
            return Err(EvidenceError::TooLarge { size: part.len(), limit: PART_LIMIT });
        }
        if *self.data != [&Sha256::digest(claims)[..], &[0; 32]].concat() {
            return Err(EvidenceError::OtherClaims);
        }
        let claims: Claims =
            serde_json::from_slice(claims).map_err(|error| EvidenceError::Fields(clip(&error.to_string())))?;
        let quoted = Quoted::parse(quote)?;
        claims.verify(quote, signature)?;
        let registers =
            quoted.registers(registers)?.into_iter().map(|register| format!("{PARAVISOR}-{}", fact(register)));
        expect_same(quoted.challenge, &expected.challenge.report_hash())?;
        let paravisor = self.registers.first().map(|(_, value)| named(PARAVISOR, value));
        let about = Some(claims.machine.id.to_lowercase());
        Ok(Proof { measured: paravisor.into_iter().chain(registers).collect(), about, ..Proof::default() })
    }
}

impl Claims {
    /// Fails unless the TPM's attestation key made this signature (`TPMT_SIGNATURE`).
    fn verify(&self, quote: &[u8], signature: &[u8]) -> Result<(), EvidenceError> {
        let number = |text: &str| BASE64URL_NOPAD.decode(text.trim_end_matches('=').as_bytes()).ok();
        let key = self.keys.iter().find(|key| key.kid == ATTESTATION_KEY);
        let key = key.and_then(|key| Some(RsaPublicKeyComponents { n: number(&key.n)?, e: number(&key.e)? }));
        let key = key.ok_or(EvidenceError::MissingField { field: ATTESTATION_KEY })?;
        let mut rest = signature.strip_prefix(&RSASSA).unwrap_or_default();
        let signature = sized(&mut rest).filter(|_| rest.is_empty());
        let signature = signature.ok_or(EvidenceError::Malformed { part: "the signature of the TPM's quote" })?;
        key.verify(&RSA_PKCS1_2048_8192_SHA256, quote, signature).map_err(|_| EvidenceError::BadSignature)
    }
}

fn expect_same(found: &[u8], challenge: &[u8]) -> Result<(), EvidenceError> {
    if found == challenge {
        Ok(())
    } else {
        Err(EvidenceError::OtherEnrolment { found: clip(&HEXLOWER.encode(found)) })
    }
}
