//! Quotes of a TPM 2.0: measurements taken when a machine booted, signed by the TPM that its launch ticket names.
//!
//! Guarantees: [`Quote`] accepts a quote only if the key that the launcher named signed it, and only for this
//! enrolment. No other root of trust is needed: the ticket's one-time key can only be opened by a TPM that has both
//! this key and the endorsement key. A quote does not identify an instance, so it is used in addition to a cloud's
//! evidence or a launch ticket.
//!
//! The machine chooses which registers it quotes. It must include all registers that become facts, so that it cannot
//! omit one that a policy forbids.
//!
//! The launcher seals the ticket to the TPM, because each custodian would otherwise need its own challenge.
//! Certificates of TPM makers do not help, because many cloud machines have none.
//!
//! Unlike confidential machines, these machines send no quote with later requests. It would add little, because the
//! cloud runs the TPM and can read the memory. Enrolments would also have to store the attestation key, and each
//! initramfs would need tpm2-tools.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use data_encoding::HEXLOWER;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::tpm::AttestationKey;
use sha2::{Digest, Sha256};

use super::certificate::CertificateError;
use super::error::EvidenceError;
use super::expectation::EvidenceExpectation;
use super::kind::{Kind, Proof, Trusted};
use super::nitro_tpm::{REGISTERS, expect_registers};

/// Maximum length of one part in bytes.
const PART_LIMIT: usize = 1024;

/// `TPM2_GENERATED_VALUE` and `TPM2_ST_ATTEST_QUOTE`, the prefix of every quote made by a TPM.
const QUOTE: [u8; 6] = *b"\xffTCG\x80\x18";

/// `TPM2_ALG_ECDSA` and `TPM2_ALG_SHA256`.
const ECDSA: [u8; 4] = [0x00, 0x18, 0x00, 0x0b];

/// The start of a selection of registers (`TPML_PCR_SELECTION`): one bank, SHA-256.
const BANK: [u8; 6] = [0, 0, 0, 1, 0x00, 0x0b];

/// TPM quotes as a kind of evidence.
pub(super) struct Quote;

impl Kind for Quote {
    fn kind(&self) -> EvidenceKind {
        EvidenceKind::TpmQuote
    }

    fn verify(&self, parts: &[&[u8]], _: &[Vec<u8>], expected: &EvidenceExpectation) -> Result<Proof, EvidenceError> {
        let [key, quote, signature, registers] = parts else {
            return Err(EvidenceError::Malformed { part: "the parts of the evidence" });
        };
        if let Some(part) = parts.iter().find(|part| part.len() > PART_LIMIT) {
            return Err(EvidenceError::TooLarge { size: part.len(), limit: PART_LIMIT });
        }
        let key = AttestationKey::read(key).ok_or(EvidenceError::Malformed { part: "the TPM's attestation key" })?;
        let quoted = Quoted::parse(quote)?;
        let signature =
            read_signature(signature).ok_or(EvidenceError::Malformed { part: "the signature of the TPM's quote" })?;
        let named = expected.tpm.ok_or(EvidenceError::NoTpm)?;
        if named.attestation != key.hash() {
            return Err(EvidenceError::OtherTpm);
        }
        let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.point());
        public.verify(quote, &signature).map_err(|_| EvidenceError::BadSignature)?;
        expected.is_for(&String::from_utf8_lossy(quoted.challenge), expected.challenge.text())?;
        let written = quoted.registers(registers)?.into_iter().filter(|(_, value)| **value != [0; 32]);
        let mut measured: Vec<String> = written.map(fact).collect();
        measured.push(format!("tpm:{}", HEXLOWER.encode(named.endorsement.as_bytes())));
        Ok(Proof { measured, boot_count: Some(quoted.boots.into()), ..Proof::default() })
    }

    fn read_trusted(&self, _: &[u8], _: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError> {
        Err(CertificateError::UnknownKind)
    }

    fn describe(&self, _: &[u8]) -> Result<Trusted, CertificateError> {
        Err(CertificateError::UnknownKind)
    }
}

/// The parsed content of a quote (`TPMS_ATTEST`).
pub(super) struct Quoted<'a> {
    pub challenge: &'a [u8],
    /// The number of times that the TPM was reset.
    boots: u32,
    /// A bit for each register, set if its value is signed.
    selected: &'a [u8],
    digest: &'a [u8],
}

impl<'a> Quoted<'a> {
    pub fn parse(quote: &'a [u8]) -> Result<Self, EvidenceError> {
        Self::read(quote).ok_or(EvidenceError::Malformed { part: "the TPM's quote" })
    }

    fn read(quote: &'a [u8]) -> Option<Self> {
        let mut rest = quote.strip_prefix(&QUOTE)?;
        let _signer = sized(&mut rest)?;
        let challenge = sized(&mut rest)?;
        // The clock, followed by the reset count, the restart count, the safe flag of the clock, and the firmware
        // version.
        take(&mut rest, 8)?;
        let boots = u32::from_be_bytes(take(&mut rest, 4)?.try_into().ok()?);
        take(&mut rest, 4 + 1 + 8)?;
        let mut rest = rest.strip_prefix(&BANK)?;
        let length = take(&mut rest, 1)?[0];
        let selected = take(&mut rest, length.into())?;
        let digest = sized(&mut rest)?;
        rest.is_empty().then_some(Self { challenge, boots, selected, digest })
    }

    /// Returns the numbers and values of the registers in [`REGISTERS`]. Fails unless the quote is for these values, and
    /// contains all of these registers.
    pub fn registers<'r>(&self, registers: &'r [u8]) -> Result<Vec<(i128, &'r [u8; 32])>, EvidenceError> {
        if self.digest != Sha256::digest(registers).as_slice() {
            return Err(EvidenceError::DigestMismatch);
        }
        let is_selected = |number: &i128| {
            let (byte, bit) = (number / 8, number % 8);
            usize::try_from(byte).ok().and_then(|byte| self.selected.get(byte)).is_some_and(|byte| byte >> bit & 1 == 1)
        };
        let numbers: Vec<i128> = (0..self.selected.len() as i128 * 8).filter(is_selected).collect();
        let (values, rest) = registers.as_chunks::<32>();
        if values.len() != numbers.len() || !rest.is_empty() {
            return Err(EvidenceError::Malformed { part: "the TPM's registers" });
        }
        expect_registers(&REGISTERS, &numbers)?;
        Ok(numbers.into_iter().zip(values).filter(|(number, _)| REGISTERS.contains(number)).collect())
    }
}

/// Returns a register as policies read it.
pub(super) fn fact((number, value): (i128, &[u8; 32])) -> String {
    format!("pcr{number}:{}", HEXLOWER.encode(value))
}

/// Reads the two halves of a signature (`TPMT_SIGNATURE`), each padded to 32 bytes.
fn read_signature(signature: &[u8]) -> Option<[u8; 64]> {
    let mut rest = signature.strip_prefix(&ECDSA)?;
    let mut halves = [0; 64];
    for half in halves.as_chunks_mut::<32>().0 {
        let number = sized(&mut rest)?;
        half.get_mut(32_usize.checked_sub(number.len())?..)?.copy_from_slice(number);
    }
    rest.is_empty().then_some(halves)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

/// Removes a 16-bit length and that many bytes from the start of `rest`, and returns the bytes.
pub(super) fn sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take(rest, 2)?;
    take(rest, u16::from_be_bytes([length[0], length[1]]).into())
}
