//! The layout of attestation reports, versions 2 to 6 (AMD's SEV Secure Nested Paging Firmware ABI, publication 56860).
//! All numbers are little-endian. Version 6 only fills reserved bytes, with versions of the family Venice, which is refused.

use crate::evidence::error::EvidenceError;

const LENGTH: usize = 1184;

/// The start of the signature, which covers all bytes before it.
const SIGNATURE: usize = 0x2a0;

/// The space for each of the signature's two numbers, and the length of a number on P-384.
const SLOT: usize = 72;
const NUMBER: usize = 48;

/// A report whose signature is not verified yet.
pub(super) struct Report<'r>(&'r [u8; LENGTH]);

/// The key that a report names as its signer.
pub(super) enum SigningKey {
    /// VCEK.
    OfChip,
    /// VLEK.
    OfCloud,
    Other,
}

impl<'r> Report<'r> {
    pub fn parse(bytes: &'r [u8]) -> Result<Self, EvidenceError> {
        const ECDSA_P384: u32 = 1;
        let is_known = |report: &Self| (2..=6).contains(&report.number(0)) && report.number(0x34) == ECDSA_P384;
        let report = bytes.try_into().ok().map(Self).filter(is_known);
        report.ok_or(EvidenceError::Malformed { part: "the SEV-SNP report (version 2 to 6)" })
    }

    pub fn signed(&self) -> &'r [u8] {
        &self.0[..SIGNATURE]
    }

    /// Returns the signature as two big-endian numbers.
    pub fn signature(&self) -> Vec<u8> {
        [SIGNATURE, SIGNATURE + SLOT].into_iter().flat_map(|at| self.0[at..at + NUMBER].iter().rev()).copied().collect()
    }

    /// Returns true if bit 19 of the machine's policy is set.
    pub(crate) fn can_be_debugged(&self) -> bool {
        self.number(0x08) & 1 << 19 != 0
    }

    /// Returns true if bit 18 of the machine's policy is set, which permits a migration agent.
    pub(crate) fn can_be_migrated(&self) -> bool {
        self.number(0x08) & 1 << 18 != 0
    }

    /// Returns the privilege level (VMPL) of the software that requested the report. The host's requests have the highest
    /// number.
    pub(crate) fn privilege(&self) -> u32 {
        self.number(0x30)
    }

    pub fn signing_key(&self) -> SigningKey {
        match self.number(0x48) >> 2 & 7 {
            0 => SigningKey::OfChip,
            1 => SigningKey::OfCloud,
            _ => SigningKey::Other,
        }
    }

    /// Returns the 64 bytes that the machine chose.
    pub fn data(&self) -> &'r [u8] {
        &self.0[0x50..0x90]
    }

    pub fn measurement(&self) -> &'r [u8] {
        &self.0[0x90..0xc0]
    }

    /// Returns `REPORTED_TCB`: the versions of the firmware's parts for which the signing key was derived.
    pub fn versions(&self) -> [u8; 8] {
        std::array::from_fn(|at| self.0[0x180 + at])
    }

    /// Returns `LAUNCH_TCB`: the versions of the firmware's parts when the machine was launched.
    pub(crate) fn versions_at_launch(&self) -> [u8; 8] {
        std::array::from_fn(|at| self.0[0x1f0 + at])
    }

    /// Returns the processor's family, model and stepping. Reports of version 2 have zeros there.
    pub(crate) fn cpuid(&self) -> [u8; 3] {
        std::array::from_fn(|at| self.0[0x188 + at])
    }

    /// Returns `ALIAS_CHECK_COMPLETE`, bit 5 of `PLATFORM_INFO`.
    pub(crate) fn has_no_aliases(&self) -> bool {
        self.number(0x40) & 1 << 5 != 0
    }

    /// Returns true if the chip has the id in a certificate. Turin's has 8 bytes, and earlier ones have 64.
    pub(crate) fn is_of_chip(&self, id: &[u8]) -> bool {
        let id = match id {
            // The id as an OCTET STRING.
            [4, 8 | 64, rest @ ..] if rest.len() == usize::from(id[1]) => rest,
            id => id,
        };
        let rest = self.0[0x1a0..0x1e0].strip_prefix(id).filter(|_| !id.is_empty());
        rest.is_some_and(|rest| rest.iter().all(|byte| *byte == 0))
    }

    fn number(&self, at: usize) -> u32 {
        u32::from_le_bytes(std::array::from_fn(|byte| self.0[at + byte]))
    }
}
