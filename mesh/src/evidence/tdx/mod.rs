//! Quotes of Intel TDX: the processor proves that it encrypts a machine's memory, and which software the machine started.
//!
//! Guarantees: `TdxQuote` accepts a quote only if
//!
//! 1. the platform's certificate leads to a trusted root and is not revoked,
//! 2. the platform signed the report of Intel's current quoting enclave, which names the key that signed the quote,
//! 3. Intel rates the platform and its TDX module as up to date, or admins have made an [`Exception`],
//! 4. the machine can be neither debugged nor migrated, and its most privileged software requested the quote, and
//! 5. the quote was made for this enrolment or request ([`super::binding`]).
//!
//! Intel's files are tenant data (`trusted`). They decide whether a quote is accepted, but facts come only from the
//! quote. Otherwise, custodians with different files would vote for different facts. A quote identifies no instance.

mod error;
mod exception;
mod file;
mod lockout;
mod platform;
mod quote;
mod ratings;
mod trusted;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::time::WallTime;
use sha2::{Digest as _, Sha256};

use super::binding::Report;
use super::certificate::CertificateError;
use super::error::EvidenceError;
use super::expectation::EvidenceExpectation;
use super::kind::{Kind, Proof, Trusted};
pub(crate) use error::{TdxError, TdxFileError};
use exception::AcceptedRatings;
pub use exception::{Exception, PlatformName};
use file::File;
pub(super) use file::is_intels;
pub use lockout::Lockout;
use platform::Platform;
use quote::Quote;
use trusted::TrustedFiles;

/// The names of the registers in `context.measured`: the firmware, then those that the machine extends while it starts.
pub const REGISTERS: [&str; 5] = ["mrtd", "rtmr0", "rtmr1", "rtmr2", "rtmr3"];

/// The length of a register in bytes.
pub const REGISTER_BYTES: usize = 48;

/// TDX quotes as a kind of evidence.
pub(super) struct TdxQuote;

impl Kind for TdxQuote {
    fn kind(&self) -> EvidenceKind {
        EvidenceKind::TdxQuote
    }

    fn verify(
        &self,
        parts: &[&[u8]],
        roots: &[Vec<u8>],
        expected: &EvidenceExpectation,
    ) -> Result<Proof, EvidenceError> {
        let [quote, further @ ..] = parts else {
            return Err(EvidenceError::Malformed { part: "the parts of the evidence" });
        };
        let quote = Quote::parse(quote)?;
        let platform = Platform::read(&quote.certificate)?;
        let files = TrustedFiles::selected(roots);
        files.verify_platform(&platform, expected)?;
        verify_signatures(&quote, &platform)?;
        let accepted = AcceptedRatings::new(&platform, &quote, roots, expected);
        files.enclave(expected)?.check(&quote.enclave, &accepted)?;
        files.levels(&platform, expected)?.check(&platform, &quote.machine, &accepted)?;
        if quote.machine.can_be_debugged() {
            return Err(TdxError::Debugging.into());
        }
        if quote.machine.can_be_migrated() {
            return Err(TdxError::Migration.into());
        }
        if quote.machine.partition() != 0 {
            return Err(TdxError::Partition(quote.machine.partition()).into());
        }
        let registers = REGISTERS.into_iter().zip(quote.machine.registers()).collect();
        Report { data: quote.machine.report_data(), registers }.bind(further, expected)
    }

    fn read_trusted(&self, file: &[u8], _: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError> {
        file::read_published(file)
    }

    fn describe(&self, root: &[u8]) -> Result<Trusted, CertificateError> {
        match Exception::from_trusted(root) {
            Some(exception) => Ok(exception.describe()),
            None => Ok(File::parse(root)?.describe()),
        }
    }

    fn renews(&self, known: &[u8], new: &[u8]) -> bool {
        file::vouches(known, new)
    }

    fn in_use(&self, roots: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        let exceptions = roots.iter().map(Vec::as_slice).filter(|root| Exception::from_trusted(root).is_some());
        TrustedFiles::read(&roots).in_use().into_iter().chain(exceptions).map(<[u8]>::to_vec).collect()
    }

    fn is_needed(&self, roots: &[Vec<u8>], new: &[u8], now: WallTime) -> Result<bool, CertificateError> {
        Ok(Exception::from_trusted(new).is_some() || TrustedFiles::read(roots).is_needed(&File::parse(new)?, now)?)
    }

    fn missing(&self, roots: &[Vec<u8>]) -> Vec<String> {
        TrustedFiles::read(roots).missing()
    }
}

/// Follows the signatures from the platform over the quoting enclave and its key to the quote.
fn verify_signatures(quote: &Quote<'_>, platform: &Platform<'_>) -> Result<(), TdxError> {
    if !is_signed(&platform.key, quote.enclave.bytes(), quote.enclave_signature) {
        return Err(TdxError::EnclaveSignature);
    }
    let named = Sha256::new().chain_update(quote.key).chain_update(quote.authentication).finalize();
    if *quote.enclave.report_data() != [&named[..], &[0; 32]].concat() {
        return Err(TdxError::OtherKey);
    }
    // The quote has the key without the byte that marks an uncompressed point.
    let key = [&[4], quote.key].concat();
    if is_signed(&key, quote.signed, quote.signature) { Ok(()) } else { Err(TdxError::QuoteSignature) }
}

/// Verifies a signature in the form that Intel uses outside of X.509: ECDSA on P-256, as two numbers of 32 bytes.
fn is_signed(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key).verify(message, signature).is_ok()
}
