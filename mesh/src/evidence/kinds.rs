//! The table of all kinds of evidence.

use keymesh_wire::body::EvidenceKind;
use keymesh_wire::time::WallTime;

use super::certificate::{CertificateError, has_same_signer, has_same_signer_text, names};
use super::kind::{Kind, Trusted};
use super::{aws, azure, gcp, join, nitro_tpm, oidc, recognise, snp, spiffe, tdx, tpm};

/// All kinds of evidence.
pub(super) const KINDS: &[&dyn Kind] = &[
    &aws::IdentityDocument,
    &join::JoinToken,
    &gcp::IdentityToken,
    &azure::AttestedDocument,
    &nitro_tpm::AttestationDocument,
    &spiffe::JwtSvid,
    &tpm::Quote,
    &tdx::TdxQuote,
    &snp::SnpReport,
    &oidc::OidcToken,
];

pub(super) fn find(kind: EvidenceKind) -> Option<&'static dyn Kind> {
    KINDS.iter().copied().find(|known| known.kind() == kind)
}

/// Returns all kinds that this version supports.
pub fn kinds() -> impl Iterator<Item = EvidenceKind> {
    KINDS.iter().map(|kind| kind.kind())
}

/// Returns the kind of evidence that identifies a provider's instances.
pub(crate) fn identity_kind(provider: &str) -> Option<EvidenceKind> {
    let is_its = |kind: &&&dyn Kind| kind.provider().is_some_and(|known| known.name == provider);
    KINDS.iter().find(is_its).map(|kind| kind.kind())
}

/// Reads the trustable certificates or keys from a file that a provider publishes for a kind of evidence. [`describe`]
/// describes each.
///
/// # Errors
/// [`CertificateError`] if the file is invalid, or if a certificate belongs to another kind.
pub fn read_trusted(kind: EvidenceKind, file: &[u8], domain: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError> {
    let known = find(kind).ok_or(CertificateError::UnknownKind)?;
    recognise::expect(kind, file)?;
    known.read_trusted(file, domain)
}

/// Describes a certificate or key that a tenant trusts for a kind of evidence.
///
/// # Errors
/// [`CertificateError`] if this version cannot read it.
pub fn describe(kind: EvidenceKind, root: &[u8]) -> Result<Trusted, CertificateError> {
    find(kind).ok_or(CertificateError::UnknownKind)?.describe(root)
}

/// Returns true if the role `certificate-renewer` may add `new`, because the tenant trusts `known` for the same kind.
pub fn is_renewal(kind: EvidenceKind, known: &[u8], new: &[u8]) -> bool {
    find(kind).map_or_else(|| has_same_signer(known, new), |kind| kind.renews(known, new))
}

/// Returns true if `new` renews `known` under [`crate::state::authority::Rule::RENEWALS_IGNORE_STRING_TYPES`]. Google changed
/// its names from PrintableString to UTF8String between 2021 and 2022.
pub fn is_reencoded_renewal(kind: EvidenceKind, known: &[u8], new: &[u8]) -> bool {
    kind == EvidenceKind::GcpIdentityToken && has_same_signer_text(known, new)
}

/// Returns true for a certificate that would be an anchor without [`crate::state::authority::Rule::INTERMEDIATES_ARE_HELD`].
pub fn is_azure_intermediate(kind: EvidenceKind, certificate: &[u8]) -> bool {
    kind == EvidenceKind::AzureAttestedDocument && names(certificate).is_some_and(|(subject, issuer)| subject != issuer)
}

/// Returns true for a renewed file that proves nothing unless it leads to another trusted one.
pub(crate) fn needs_anchor(kind: EvidenceKind, file: &[u8]) -> bool {
    kind == EvidenceKind::TdxQuote || is_azure_intermediate(kind, file)
}

/// Returns true if a tenant that trusts `roots` for a kind should also trust `new`, which is not among them.
///
/// # Errors
/// [`CertificateError`] if custodians would ignore it.
pub fn is_needed(kind: EvidenceKind, roots: &[Vec<u8>], new: &[u8], now: WallTime) -> Result<bool, CertificateError> {
    find(kind).ok_or(CertificateError::UnknownKind)?.is_needed(roots, new, now)
}

/// Returns what a tenant has to trust in addition to `roots` before evidence of this kind can be accepted.
pub fn missing(kind: EvidenceKind, roots: &[Vec<u8>]) -> Vec<String> {
    find(kind).map(|kind| kind.missing(roots)).unwrap_or_default()
}
