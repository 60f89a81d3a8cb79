//! The layout of TDX quotes, versions 4 and 5 (Intel's TDX DCAP Quoting Library API, appendix A). All numbers are
//! little-endian.

use keymesh_wire::certificates;

use super::REGISTER_BYTES;
use crate::evidence::error::EvidenceError;

/// Maximum length of a quote in bytes. Real ones have about 5,000, and some hosts pad them with zeros to 8,000.
const QUOTE_LIMIT: usize = 12 * 1024;

/// The header's bytes after the version: ECDSA on P-256, and TDX instead of SGX.
const KEY_AND_TECHNOLOGY: [u8; 6] = [2, 0, 0x81, 0, 0, 0];

/// The lengths of a machine's report in TDX 1.0, in 1.5, and with the extensions of 1.5 (body types 2 to 4).
const REPORT_1_0: usize = 584;
const REPORT_1_5: usize = 648;
const REPORT_EXTENDED: usize = 885;

/// The offsets of the hashes of service machines: of all bound ones, then in the extensions the first and the current one.
const SERVICE_HASHES: [usize; 3] = [600, 729, 829];

/// The types of certification data: the report of the quoting enclave, and within it the platform's certificates.
const ENCLAVE_DATA: usize = 6;
const CERTIFICATES: usize = 5;

/// A quote whose signatures are not verified yet.
pub(super) struct Quote<'q> {
    /// The header and the machine's report.
    pub signed: &'q [u8],
    pub machine: MachineReport<'q>,
    pub signature: &'q [u8],
    /// The key that signed the quote.
    pub key: &'q [u8],
    pub enclave: EnclaveReport<'q>,
    pub enclave_signature: &'q [u8],
    /// Data that the enclave hashes together with the key.
    pub authentication: &'q [u8],
    /// The platform's certificate in DER. Its issuers come from the tenant, and not from the quote.
    pub certificate: Vec<u8>,
}

impl<'q> Quote<'q> {
    pub fn parse(bytes: &'q [u8]) -> Result<Self, EvidenceError> {
        if bytes.len() > QUOTE_LIMIT {
            return Err(EvidenceError::TooLarge { size: bytes.len(), limit: QUOTE_LIMIT });
        }
        let malformed = |part| EvidenceError::Malformed { part };
        let mut rest = Reader(bytes);
        let machine = rest.report().ok_or(malformed("the header of the TDX quote (version 4 or 5)"))?;
        let signed = &bytes[..bytes.len() - rest.0.len()];
        let signatures = rest.sized(4).ok_or(malformed("the length of the TDX quote"))?;
        if rest.0.iter().any(|byte| *byte != 0) {
            return Err(EvidenceError::TrailingBytes { count: rest.0.len() });
        }
        Self::with_signatures(signed, machine, signatures).ok_or(malformed("the signature data of the TDX quote"))
    }

    fn with_signatures(signed: &'q [u8], machine: MachineReport<'q>, mut rest: Reader<'q>) -> Option<Self> {
        let (signature, key) = (rest.take(64)?, rest.take(64)?);
        let mut rest = rest.typed(ENCLAVE_DATA)?;
        let (enclave, enclave_signature) = (EnclaveReport(rest.take(384)?), rest.take(64)?);
        let authentication = rest.sized(2)?.0;
        // The PEM text ends like a string in C.
        let chain = rest.typed(CERTIFICATES)?.0.split(|byte| *byte == 0).next()?;
        let certificate = certificates::read(chain).ok()?.into_iter().next()?;
        Some(Self { signed, machine, signature, key, enclave, enclave_signature, authentication, certificate })
    }
}

/// What the TDX module reports about itself and a machine. It has at least [`REPORT_1_0`] bytes.
pub(super) struct MachineReport<'q>(&'q [u8]);

impl MachineReport<'_> {
    /// Returns `TEE_TCB_SVN`: the module's security version, its major version, then those of other components.
    pub fn versions(&self) -> &[u8] {
        &self.0[..16]
    }

    pub(crate) fn module_signer(&self) -> &[u8] {
        &self.0[64..112]
    }

    pub(crate) fn module_attributes(&self) -> &[u8] {
        &self.0[112..120]
    }

    /// Returns true if one of the first eight attributes is set. Intel reserves them for features that expose the
    /// machine to its host.
    pub(crate) fn can_be_debugged(&self) -> bool {
        self.0[120] != 0
    }

    /// Returns true if attribute 29 is set, or if the host has bound a service machine, as migration needs one.
    pub(crate) fn can_be_migrated(&self) -> bool {
        let hashes = SERVICE_HASHES.into_iter().filter_map(|at| self.0.get(at..at + REGISTER_BYTES));
        self.0[123] & 0x20 != 0 || hashes.flatten().any(|byte| *byte != 0)
    }

    /// Returns `VMID`: the partition that requested the report, or 0 for the machine's most privileged software.
    pub fn partition(&self) -> u8 {
        self.0.get(REPORT_1_5).copied().unwrap_or_default()
    }

    /// Returns the values of [`super::REGISTERS`].
    pub fn registers(&self) -> [&[u8]; 5] {
        [136, 328, 376, 424, 472].map(|at| &self.0[at..at + REGISTER_BYTES])
    }

    /// Returns the 64 bytes that the machine chose.
    pub fn report_data(&self) -> &[u8] {
        &self.0[520..REPORT_1_0]
    }
}

/// What the processor reports about the quoting enclave. It has 384 bytes.
pub(super) struct EnclaveReport<'q>(&'q [u8]);

impl EnclaveReport<'_> {
    pub fn bytes(&self) -> &[u8] {
        self.0
    }

    /// Returns `MISCSELECT`.
    pub(crate) fn features(&self) -> &[u8] {
        &self.0[16..20]
    }

    pub fn attributes(&self) -> &[u8] {
        &self.0[48..64]
    }

    pub fn signer(&self) -> &[u8] {
        &self.0[128..160]
    }

    pub(crate) fn product(&self) -> u16 {
        u16::from_le_bytes([self.0[256], self.0[257]])
    }

    pub fn version(&self) -> u16 {
        u16::from_le_bytes([self.0[258], self.0[259]])
    }

    pub fn report_data(&self) -> &[u8] {
        &self.0[320..]
    }
}

/// The bytes that are not read yet.
struct Reader<'q>(&'q [u8]);

impl<'q> Reader<'q> {
    fn take(&mut self, length: usize) -> Option<&'q [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self, length: usize) -> Option<usize> {
        Some(self.take(length)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Reads a part that follows its length, which has `length` bytes.
    fn sized(&mut self, length: usize) -> Option<Self> {
        let length = self.number(length)?;
        self.take(length).map(Self)
    }

    /// Reads a part that follows its type and its length.
    fn typed(&mut self, expected: usize) -> Option<Self> {
        self.number(2).filter(|found| *found == expected).and_then(|_| self.sized(4))
    }

    /// Reads the header and the machine's report.
    fn report(&mut self) -> Option<MachineReport<'q>> {
        let version = self.number(2)?;
        self.take(46).filter(|header| header.starts_with(&KEY_AND_TECHNOLOGY))?;
        let length = match version {
            4 => REPORT_1_0,
            5 => match (self.number(2)?, self.number(4)?) {
                (2, length @ REPORT_1_0) | (3, length @ REPORT_1_5) | (4, length @ REPORT_EXTENDED) => length,
                _ => return None,
            },
            _ => return None,
        };
        self.take(length).map(MachineReport)
    }
}
