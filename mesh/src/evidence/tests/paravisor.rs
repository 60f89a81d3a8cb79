//! Each refusal changes one thing about the evidence of a confidential machine on Azure that is accepted otherwise.

use std::sync::LazyLock;

use keymesh_clouds::paravisor::{Tpm, claims, report_data};
use keymesh_clouds::{snp, tdx};

use super::super::*;
use super::snp::{GENOA, trusted};
use super::tdx::{INTEL, ISSUED, files_at};
use super::{expectation, expectation_for};

const MACHINE: &str = "02aab8a4-74ef-476e-8182-f6d2ba4166a6";
const KINDS: [EvidenceKind; 2] = [EvidenceKind::SnpReport, EvidenceKind::TdxQuote];
const REGISTERS: [u8; 8] = [4, 7, 8, 9, 10, 11, 12, 14];

static TPM: LazyLock<Tpm> = LazyLock::new(Tpm::default);

fn roots() -> EvidenceRoots {
    let amd = trusted(&GENOA, &["genoa:23:84"]).into_iter().map(|root| (EvidenceKind::SnpReport, root));
    let intel = files_at(ISSUED).into_iter().map(|root| (EvidenceKind::TdxQuote, root));
    amd.chain(intel).chain([(EvidenceKind::JoinToken, join::TRUSTED.to_vec())]).collect()
}

/// Returns the parts that the processor signs.
fn signed(kind: EvidenceKind, data: &[u8; 64]) -> Vec<Vec<u8>> {
    if kind == EvidenceKind::TdxQuote {
        return vec![INTEL.quote(&tdx::Chip::default(), data)];
    }
    let (chip, key) = (snp::Chip::default(), GENOA.certify(&snp::Chip::default()));
    vec![GENOA.report(&chip, &key, data), key.der().to_vec()]
}

/// The evidence of a machine before its processor signs it.
struct Machine {
    data: [u8; 64],
    claims: Vec<u8>,
    /// The TPM's quote, its signature, and the registers.
    quote: [Vec<u8>; 3],
}

impl Machine {
    fn with_claims(claims: Vec<u8>) -> Self {
        Self {
            data: report_data(&claims),
            claims,
            quote: TPM.quote(&expectation().challenge.report_hash(), &REGISTERS),
        }
    }

    fn good() -> Self {
        Self::with_claims(claims(TPM.modulus(), MACHINE))
    }

    fn verify(&self, kind: EvidenceKind) -> Result<Vec<String>, EvidenceError> {
        let parts = signed(kind, &self.data).into_iter().chain([self.claims.clone()]).chain(self.quote.clone());
        verify_quote(&Piece::new(kind, parts), &format!("azure:1:{MACHINE}"), &roots(), &expectation())
    }

    /// Returns the error, which must be the same on both kinds of processors.
    #[track_caller]
    fn refusal(&self) -> EvidenceError {
        let [amd, intel] = KINDS.map(|kind| self.verify(kind).expect_err("a refusal"));
        assert_eq!(std::mem::discriminant(&amd), std::mem::discriminant(&intel));
        amd
    }
}

#[test]
fn the_facts_are_the_paravisor_and_registers_that_no_policy_mistakes_for_those_of_a_real_tpm() {
    for (kind, paravisor) in KINDS.into_iter().zip(["1a", "91"]) {
        let registers = [(11, 11), (12, 0), (14, 14), (4, 4), (7, 7), (8, 8), (9, 9)];
        let registers =
            registers.map(|(number, byte)| format!("paravisor-pcr{number}:{}", format!("{byte:02x}").repeat(32)));
        let expected = [&registers[..], &[format!("paravisor:{}", paravisor.repeat(48))]].concat();
        assert_eq!(Machine::good().verify(kind), Ok(expected));
    }
}

#[test]
fn the_processor_must_vouch_for_exactly_these_claims() {
    let other = Tpm::default();
    let quote = other.quote(&expectation().challenge.report_hash(), &REGISTERS);
    let replaced = Machine { claims: claims(other.modulus(), MACHINE), quote, ..Machine::good() };
    assert_eq!(replaced.refusal(), EvidenceError::OtherClaims);
    let mut labelled = Machine::good();
    labelled.data[32] = b'k';
    assert_eq!(labelled.refusal(), EvidenceError::OtherClaims);
}

#[test]
fn the_claims_must_name_the_key_that_signed_the_quote_and_this_machine() {
    assert_eq!(Machine::with_claims(claims(Tpm::default().modulus(), MACHINE)).refusal(), EvidenceError::BadSignature);
    let other = Machine::with_claims(claims(TPM.modulus(), "another")).refusal();
    assert!(matches!(other, EvidenceError::OtherInstance { found, .. } if found == "another"));
    let renamed = String::from_utf8_lossy(&Machine::good().claims).replace("HCLAkPub", "other").into_bytes();
    assert_eq!(Machine::with_claims(renamed).refusal(), EvidenceError::MissingField { field: "HCLAkPub" });
    assert!(matches!(Machine::with_claims(b"[]".to_vec()).refusal(), EvidenceError::Fields(_)));
    assert!(matches!(Machine::with_claims(vec![b' '; 5000]).refusal(), EvidenceError::TooLarge { .. }));
}

#[test]
fn the_quote_must_be_for_this_challenge_and_all_of_these_registers() {
    let quote = TPM.quote(&expectation_for(1, 2, 9).challenge.report_hash(), &REGISTERS);
    assert!(matches!(Machine { quote, ..Machine::good() }.refusal(), EvidenceError::OtherEnrolment { .. }));
    let quote = TPM.quote(&expectation().challenge.report_hash(), &REGISTERS[1..]);
    assert_eq!(Machine { quote, ..Machine::good() }.refusal(), EvidenceError::MissingRegister { number: 4 });
    let mut changed = Machine::good();
    changed.quote[2][0] ^= 1;
    assert_eq!(changed.refusal(), EvidenceError::DigestMismatch);
    for part in 0..2 {
        let mut longer = Machine::good();
        longer.quote[part].push(0);
        assert!(matches!(longer.refusal(), EvidenceError::Malformed { .. }));
    }
}

#[test]
fn a_machine_has_one_processor_and_only_that_measures_it() {
    let [amd, intel] = KINDS.map(|kind| Piece::new(kind, signed(kind, &expectation().challenge.report_data())));
    let name = Piece::new(EvidenceKind::JoinToken, [b"db-1".to_vec()]);
    let both = Evidence::Pieces(vec![name.clone(), amd.clone(), intel]).verify(&roots(), &expectation());
    assert_eq!(both, Err(EvidenceError::TwoProcessors));
    let tpm = super::tpm::Tpm::new();
    let quote = Piece::new(EvidenceKind::TpmQuote, tpm.quote(expectation().challenge.text()));
    let facts = Evidence::Pieces(vec![name, amd, quote]).verify(&roots(), &tpm.expectation()).expect("facts");
    assert_eq!(facts.further.expect("further facts").measured, [format!("launch:{}", "1a".repeat(48))]);
}
