//! Reports of AMD SEV-SNP: the processor proves that it encrypts a machine's memory, and what the machine started first.
//!
//! Guarantees: `SnpReport` accepts a report only if
//!
//! 1. the certificate that the machine brings leads through a trusted authority to a trusted root,
//! 2. its key signed the report, and belongs to this chip (VCEK) or to a cloud (VLEK), and to the reported firmware,
//! 3. admins accept this family of processors with this firmware ([`Firmware`]),
//! 4. the machine can be neither debugged nor migrated, and its most privileged software requested the report, and
//! 5. the report was made for this enrolment or request ([`super::binding`]).
//!
//! From level 5 on, the firmware must also have checked the memory for aliases, and admins must accept it for this very model,
//! also as it was at the machine's launch.
//!
//! AMD revokes only authorities, and publishes no signed ratings of firmware. So admins decide about both.

mod firmware;
mod report;

use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED, UnparsedPublicKey};
use der::Decode as _;
use der::asn1::ObjectIdentifier;
#[cfg(test)]
pub(crate) use firmware::FirmwareError;
use keymesh_wire::body::EvidenceKind;
use rustls_pki_types::CertificateDer;
use x509_cert::{Certificate, TbsCertificate};

use super::binding;
use super::certificate::{CERTIFICATE_LIMIT, CertificateError};
use super::chain;
use super::error::{EvidenceError, clip};
use super::expectation::EvidenceExpectation;
use super::kind::{Kind, Proof, Trusted};
pub use firmware::{Family, Firmware};
use report::{Report, SigningKey};

/// The name in `context.measured` of the memory with which the host launched the machine.
pub const LAUNCH: &str = "launch";

/// The extensions of AMD's certificates that name the chip, and the cloud.
const CHIP: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.4");
const CLOUD: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.5");

/// The extensions with the version of each part of the firmware are below this one.
const VERSIONS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.3704.1.3");

/// A reason to reject a well-formed report.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnpError {
    #[error("the report's certificate is issued by `{issuer}`, which belongs to no known family of AMD's processors")]
    UnknownFamily { issuer: String },
    #[error("the signature of the report is invalid")]
    Signature,
    #[error("the report's certificate belongs to another chip")]
    OtherChip,
    #[error("the report's certificate is for another version of the firmware")]
    OtherFirmware,
    #[error("the tenant does not accept AMD's processors with the firmware {0}")]
    NotAccepted(Firmware),
    #[error("the report names no known model of AMD's processors; its firmware may be too old to name one")]
    UnknownModel,
    /// A changed memory module could give the host a second address for the machine's memory (BadRAM).
    #[error("the firmware has not confirmed that the host's memory has no aliases")]
    MemoryAliases,
    #[error("the machine was launched under the firmware {0}, which the tenant does not accept; restart it")]
    LaunchedEarlier(Firmware),
    #[error("the host can debug the machine")]
    Debugging,
    #[error("the host can migrate the machine")]
    Migration,
    /// Software that is more privileged than the requester could read the keys.
    #[error("the report was requested at privilege level {0} (VMPL), and not at 0")]
    Unprivileged(u32),
}

/// Reports of SEV-SNP as a kind of evidence.
pub(super) struct SnpReport;

impl Kind for SnpReport {
    fn kind(&self) -> EvidenceKind {
        EvidenceKind::SnpReport
    }

    fn verify(
        &self,
        parts: &[&[u8]],
        roots: &[Vec<u8>],
        expected: &EvidenceExpectation,
    ) -> Result<Proof, EvidenceError> {
        let [report, certificate, further @ ..] = parts else {
            return Err(EvidenceError::Malformed { part: "the parts of the evidence" });
        };
        let report = Report::parse(report)?;
        let signer = verify_certificate(certificate, roots, expected)?;
        let key = signer.subject_public_key_info.subject_public_key.raw_bytes();
        let key = UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, key);
        key.verify(report.signed(), &report.signature()).map_err(|_| SnpError::Signature)?;
        let mut firmware = certified_firmware(&report, &signer)?;
        if expected.checks_platform {
            firmware.family = firmware.family.model(report.cpuid()).ok_or(SnpError::UnknownModel)?;
        }
        let floors = || roots.iter().filter_map(|root| Firmware::from_trusted(root));
        let is_accepted = |firmware: Firmware| floors().any(|lowest| firmware.is_at_least(lowest));
        if !is_accepted(firmware) {
            return Err(SnpError::NotAccepted(firmware).into());
        }
        // An update of the host's firmware does not undo what the earlier one let the host do to a running machine.
        let at_launch = Firmware::of(firmware.family, report.versions_at_launch());
        if expected.checks_platform && !is_accepted(at_launch) {
            return Err(SnpError::LaunchedEarlier(at_launch).into());
        }
        if expected.checks_platform && !report.has_no_aliases() {
            return Err(SnpError::MemoryAliases.into());
        }
        if report.can_be_debugged() {
            return Err(SnpError::Debugging.into());
        }
        if report.can_be_migrated() {
            return Err(SnpError::Migration.into());
        }
        if report.privilege() != 0 {
            return Err(SnpError::Unprivileged(report.privilege()).into());
        }
        binding::Report { data: report.data(), registers: vec![(LAUNCH, report.measurement())] }.bind(further, expected)
    }

    fn read_trusted(&self, file: &[u8], _: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError> {
        chain::read_authorities(file)
    }

    fn describe(&self, root: &[u8]) -> Result<Trusted, CertificateError> {
        let Some(lowest) = Firmware::from_trusted(root) else { return chain::describe(root) };
        let subject = format!("AMD's processors with the firmware {lowest} or later");
        Ok(Trusted { subject, validity: None, ends: false, edition: None })
    }

    /// AMD's certificates last 25 years, and anyone can make one with the same names.
    fn renews(&self, _: &[u8], _: &[u8]) -> bool {
        false
    }

    fn missing(&self, roots: &[Vec<u8>]) -> Vec<String> {
        let (anchors, authorities) = chain::split(roots);
        let has_firmware = roots.iter().any(|root| Firmware::from_trusted(root).is_some());
        let needed = [
            (!anchors.is_empty() && !authorities.is_empty(), "AMD's root and the authority below it"),
            (has_firmware, "the lowest firmware to accept (--amd-firmware)"),
        ];
        needed.into_iter().filter(|(is_there, _)| !is_there).map(|(_, what)| what.to_owned()).collect()
    }
}

/// Returns the content of the certificate that the machine brought, if AMD issued it.
fn verify_certificate(
    der: &[u8],
    roots: &[Vec<u8>],
    expected: &EvidenceExpectation,
) -> Result<TbsCertificate, EvidenceError> {
    if der.len() > CERTIFICATE_LIMIT {
        return Err(EvidenceError::TooLarge { size: der.len(), limit: CERTIFICATE_LIMIT });
    }
    let parsed = Certificate::from_der(der).map_err(|_| EvidenceError::Malformed { part: "the certificate" })?;
    let (anchors, authorities) = chain::split(roots);
    chain::signer(&CertificateDer::from(der), &authorities, &anchors, expected)?;
    Ok(parsed.tbs_certificate)
}

/// Returns the report's firmware, if the certificate is for this firmware and this chip. AMD derives another key for each
/// version, so earlier firmware cannot sign as a later one.
fn certified_firmware(report: &Report<'_>, signer: &TbsCertificate) -> Result<Firmware, SnpError> {
    let issuer = signer.issuer.to_string();
    let family = Family::of_issuer(&issuer).ok_or_else(|| SnpError::UnknownFamily { issuer: clip(&issuer) })?;
    let extension = |id: ObjectIdentifier| {
        let found = signer.extensions.iter().flatten().find(|extension| extension.extn_id == id);
        found.map(|extension| extension.extn_value.as_bytes())
    };
    let is_its = match report.signing_key() {
        SigningKey::OfChip => extension(CHIP).is_some_and(|id| report.is_of_chip(id)),
        SigningKey::OfCloud => extension(CLOUD).is_some(),
        SigningKey::Other => false,
    };
    if !is_its {
        return Err(SnpError::OtherChip);
    }
    let certified = |number| u8::from_der(extension(VERSIONS.push_arc(number).ok()?)?).ok();
    let versions = report.versions();
    if family.parts().iter().any(|(number, at)| certified(*number) != Some(versions[*at])) {
        return Err(SnpError::OtherFirmware);
    }
    Ok(Firmware::of(family, versions))
}
