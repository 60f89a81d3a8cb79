//! The trait that every kind of evidence implements.

use keymesh_wire::body::EvidenceKind;
use keymesh_wire::time::WallTime;

use super::certificate::{CertificateError, PinnedCertificate, has_same_signer};
use super::error::EvidenceError;
use super::expectation::EvidenceExpectation;
use super::facts::Facts;
use super::provider::Provider;

/// One kind of evidence.
pub(super) trait Kind: Sync {
    /// Returns the identifier of this kind in messages.
    fn kind(&self) -> EvidenceKind;

    /// Verifies the parts and returns what they prove to a tenant that trusts these roots, which
    /// [`Kind::in_use`] has selected.
    ///
    /// # Errors
    /// [`EvidenceError`] if they prove nothing.
    fn verify(
        &self,
        parts: &[&[u8]],
        roots: &[Vec<u8>],
        expected: &EvidenceExpectation,
    ) -> Result<Proof, EvidenceError>;

    /// Reads the trustable certificates or keys from a file that the provider publishes, each in the form that
    /// [`Kind::verify`] reads. `domain` is a SPIFFE trust domain.
    ///
    /// # Errors
    /// [`CertificateError`].
    fn read_trusted(&self, file: &[u8], domain: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError>;

    /// Describes a trusted certificate or key for display.
    ///
    /// # Errors
    /// [`CertificateError`].
    fn describe(&self, root: &[u8]) -> Result<Trusted, CertificateError>;

    /// Returns true if `new` may be trusted without an admin, because `known` is. All nodes must agree on this, so it
    /// depends on no clock.
    fn renews(&self, known: &[u8], new: &[u8]) -> bool {
        has_same_signer(known, new)
    }

    /// Removes the roots that others replace, so that they cost no time in [`Kind::verify`].
    fn in_use(&self, roots: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        roots
    }

    /// Implements [`super::is_needed`].
    fn is_needed(&self, _roots: &[Vec<u8>], _new: &[u8], _now: WallTime) -> Result<bool, CertificateError> {
        Ok(true)
    }

    /// Implements [`super::missing`].
    fn missing(&self, _roots: &[Vec<u8>]) -> Vec<String> {
        Vec::new()
    }

    /// Returns the provider whose instances it identifies, if any.
    fn provider(&self) -> Option<&'static Provider> {
        None
    }
}

/// The facts that one piece of evidence proves.
#[derive(Debug, Default)]
pub(super) struct Proof {
    /// The instance that presents it. Only set by kinds that identify an instance including its account.
    pub(super) identity: Option<Facts>,
    /// The instance that it refers to, by the last part of its name or in full. Set by other kinds that know it.
    pub(super) about: Option<String>,
    /// Measurements taken at boot, such as `pcr7:…`.
    pub(super) measured: Vec<String>,
    /// The number of times that the instance has booted.
    pub(super) boot_count: Option<u64>,
    /// Its SPIFFE id.
    pub(super) spiffe_id: Option<String>,
}

impl Proof {
    /// Returns a proof that only identifies the instance.
    pub(super) fn of(identity: Facts) -> Self {
        Self { identity: Some(identity), ..Self::default() }
    }
}

/// A certificate or key that a tenant trusts, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trusted {
    /// The owner.
    pub subject: String,
    /// The start and end of its validity, if it has any.
    pub validity: Option<(WallTime, WallTime)>,
    /// True if evidence is refused after the end of its validity.
    pub ends: bool,
    /// Set for files of which only the highest edition with this subject counts.
    pub edition: Option<Edition>,
}

/// The edition of a file that its publisher replaces regularly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edition {
    pub number: u64,
    pub issued: WallTime,
}

impl Trusted {
    /// Returns true if this is a later edition of `other`.
    pub fn replaces(&self, other: &Self) -> bool {
        other.edition.is_some() && self.edition > other.edition && self.subject == other.subject
    }

    pub(super) fn of(certificate: &PinnedCertificate, ends: bool) -> Self {
        Self { subject: certificate.subject(), validity: Some(certificate.validity()), ends, edition: None }
    }
}
