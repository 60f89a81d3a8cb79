use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use data_encoding::HEXLOWER;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::tpm::{AttestationKey, TpmName};
use sha2::{Digest, Sha256};

use super::super::*;
use super::{expectation, expectation_for, mutate, roots};

const KIND: EvidenceKind = EvidenceKind::TpmQuote;

/// A TPM with an attestation key that has been started six times.
pub(super) struct Tpm(EcdsaKeyPair);

impl Tpm {
    pub(super) fn new() -> Self {
        Self(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key"))
    }

    fn key(&self) -> Vec<u8> {
        let point = self.0.public_key().as_ref();
        let form = b"\x00\x58\x00\x23\x00\x0b\x00\x05\x00\x72\x00\x00\x00\x10\x00\x18\x00\x0b\x00\x03\x00\x10";
        [form, &b"\x00\x20"[..], &point[1..33], b"\x00\x20", &point[33..]].concat()
    }

    /// Returns what a custodian expects if the ticket names this TPM.
    pub(super) fn expectation(&self) -> EvidenceExpectation {
        let attestation = AttestationKey::read(&self.key()).expect("a key").hash();
        EvidenceExpectation {
            tpm: Some(TpmName { endorsement: BlobHash::from_bytes([0xe5; 32]), attestation }),
            ..expectation()
        }
    }

    /// Returns the four parts of a quote of the required registers and of register 10.
    pub(super) fn quote(&self, challenge: &str) -> [Vec<u8>; 4] {
        self.quote_of(&[4, 7, 8, 9, 10, 11, 12, 14], challenge)
    }

    /// Returns the four parts of a quote. Registers 4 and 10 contain their number; the others are zero.
    fn quote_of(&self, numbers: &[u8], challenge: &str) -> [Vec<u8>; 4] {
        let value = |number: &u8| [if matches!(number, 4 | 10) { *number } else { 0 }; 32];
        let registers = numbers.iter().map(value).collect::<Vec<_>>().concat();
        let selected = numbers.iter().fold(0_u32, |selected, number| selected | 1 << number).to_le_bytes();
        let digest = Sha256::digest(&registers);
        let nonce = challenge.as_bytes();
        let quote = [
            b"\xffTCG\x80\x18\x00\x02\x0b\x0b",
            &(nonce.len() as u16).to_be_bytes()[..],
            nonce,
            &[0; 8],
            b"\x00\x00\x00\x06\x00\x00\x00\x00\x01",
            &[0; 8],
            b"\x00\x00\x00\x01\x00\x0b\x03",
            &selected[..3],
            b"\x00\x20",
            &digest,
        ];
        let quote = quote.concat();
        let signature = self.sign(&quote);
        [self.key(), quote, signature, registers]
    }

    fn sign(&self, quote: &[u8]) -> Vec<u8> {
        let signature = self.0.sign(&SystemRandom::new(), quote).expect("a signature");
        let (r, s) = signature.as_ref().split_at(32);
        [b"\x00\x18\x00\x0b\x00\x20", r, b"\x00\x20", s].concat()
    }
}

/// Returns evidence with the parts and a machine's name, which a ticket vouches for.
fn verify(parts: &[Vec<u8>], expectation: &EvidenceExpectation) -> Result<Facts, EvidenceError> {
    let name = Piece::new(EvidenceKind::JoinToken, [b"rack-7".to_vec()]);
    let pieces = vec![name, Piece::new(KIND, parts.to_vec())];
    Evidence::Pieces(pieces).verify(&roots(EvidenceKind::JoinToken, join::TRUSTED), expectation)
}

#[test]
fn a_quote_proves_the_software_the_boot_count_and_the_tpm() {
    let tpm = Tpm::new();
    let facts = verify(&tpm.quote(tpm.expectation().challenge.text()), &tpm.expectation()).expect("good");
    assert_eq!(facts.instance, "join:rack-7");
    let further = facts.further.expect("measurements");
    assert_eq!(further.attested_by, [EvidenceKind::JoinToken, KIND]);
    // Register 7 is zero, and 10 differs with each boot.
    assert_eq!(further.measured, [format!("pcr4:{}", "04".repeat(32)), format!("tpm:{}", "e5".repeat(32))]);
    assert_eq!(further.boot_count, Some(6));
}

#[test]
fn a_quote_must_include_all_registers_that_policies_can_read() {
    let tpm = Tpm::new();
    let needed = [4, 7, 8, 9, 11, 12, 14];
    let verify_registers =
        |numbers: &[u8]| verify(&tpm.quote_of(numbers, tpm.expectation().challenge.text()), &tpm.expectation());
    assert!(verify_registers(&needed).is_ok());
    for left_out in needed {
        let rest: Vec<u8> = needed.into_iter().filter(|number| *number != left_out).collect();
        assert_eq!(verify_registers(&rest), Err(EvidenceError::MissingRegister { number: left_out.into() }));
    }
    assert_eq!(verify_registers(&[]), Err(EvidenceError::MissingRegister { number: 4 }));
}

/// Uses a quote that a TPM emulator made for `Hello`, with tpm2-tools 5.4.
#[test]
fn a_quote_of_tpm2_tools_is_read() {
    let read = |hex: &str| HEXLOWER.decode(hex.as_bytes()).expect("hex");
    let key = read(
        "00580023000b00050072000000100018000b0003001000207a6a5719b1c49f2d274a699556e2702f5831cd10c64421c6d5b5bbfa4f0dd39f0020\
         12451f254690b05cf28e1fae7bede363f3b8d5361bf83fae07b43545e236acb5",
    );
    let quote = read(
        "ff54434780180022000bb0c7d1b3b9664a169eadb0eaeeb9fdf30cc3ba2c188405a81a276d70c2693b01000548656c6c6f000000000000d8dc\
         000000010000000001201910230016363600000001000b03905b00002042a2e84c9f57de1468ee2c1528d20a2099293f53698934f757e4e9513c488762",
    );
    let signature = read(
        "0018000b0020fe72d5d3a10c1dd554adb9423522d78cff3d2124d969b85554a139608a3f51b400201f92c4de59c9e15ad14827636ae76bb3a0e8\
         23c8c22d00c14f11465759ff89e3",
    );
    let attestation = AttestationKey::read(&key).expect("a key").hash();
    let expectation =
        EvidenceExpectation { tpm: Some(TpmName { endorsement: attestation, attestation }), ..expectation() };
    // The signature is valid, but for another enrolment.
    let seen = verify(&[key, quote, signature, vec![0; 224]], &expectation);
    assert_eq!(seen, Err(EvidenceError::OtherEnrolment { found: "Hello".to_owned() }));
}

#[test]
fn a_quote_is_required_from_exactly_the_tpm_that_the_ticket_names() {
    let (tpm, other) = (Tpm::new(), Tpm::new());
    let quote = tpm.quote(expectation().challenge.text());
    assert_eq!(verify(&quote, &expectation()), Err(EvidenceError::NoTpm));
    assert_eq!(verify(&quote, &other.expectation()), Err(EvidenceError::OtherTpm));
    // Another TPM that claims to have this one's key.
    let [_, quoted, signature, registers] = other.quote(expectation().challenge.text());
    let borrowed = [tpm.key(), quoted, signature, registers];
    assert_eq!(verify(&borrowed, &tpm.expectation()), Err(EvidenceError::BadSignature));
    let bare = Evidence::Join { name: "rack-7".to_owned() };
    let trusted = roots(EvidenceKind::JoinToken, join::TRUSTED);
    assert_eq!(bare.verify(&trusted, &tpm.expectation()), Err(EvidenceError::NoQuote));
    assert!(bare.verify(&trusted, &expectation()).is_ok());
}

#[test]
fn a_quote_is_valid_for_one_enrolment_and_its_own_registers() {
    let tpm = Tpm::new();
    let replayed = verify(&tpm.quote(expectation_for(1, 2, 9).challenge.text()), &tpm.expectation());
    assert!(matches!(replayed, Err(EvidenceError::OtherEnrolment { .. })), "{replayed:?}");
    let mut good = tpm.quote(expectation().challenge.text());
    good[3][0] ^= 1;
    assert_eq!(verify(&good, &tpm.expectation()), Err(EvidenceError::DigestMismatch));
    good[3] = vec![0; 2000];
    assert_eq!(verify(&good, &tpm.expectation()), Err(EvidenceError::TooLarge { size: 2000, limit: 1024 }));
}

#[test]
fn altered_quotes_are_refused_without_panics() {
    let tpm = Tpm::new();
    let good = tpm.quote(expectation().challenge.text());
    let facts = verify(&good, &tpm.expectation()).expect("good");
    for part in 0..good.len() {
        mutate(&good[part], |altered| {
            let mut parts = good.clone();
            parts[part] = altered.to_vec();
            let seen = verify(&parts, &tpm.expectation());
            assert!(altered == good[part] || seen.is_err(), "part {part}: {seen:?}");
        });
    }
    // The TPM signs the altered quote, so that it is parsed to the end.
    mutate(&good[1], |altered| {
        let parts = [good[0].clone(), altered.to_vec(), tpm.sign(altered), good[3].clone()];
        if let Ok(seen) = verify(&parts, &tpm.expectation()) {
            assert_eq!(seen.instance, facts.instance);
        }
    });
}
