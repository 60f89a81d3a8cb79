//! Selects among the files that a tenant trusts those that count.
//!
//! Custodians check Intel's signatures themselves, so a renewer decides only which of them the tenant has. Of each file,
//! the newest edition with a valid signature counts. Earlier ones never count again, even after it has expired.

use std::cmp::Reverse;

use keymesh_wire::time::{Millis, WallTime};
use rustls_pki_types::CertificateDer;
use webpki::{BorrowedCertRevocationList, CertRevocationList};
use x509_cert::name::Name;

use super::error::{TdxError, TdxFileError};
use super::file::{Content, ENCLAVE, File, Position, levels_of, revocations_by, serials};
use super::platform::Platform;
use super::ratings::{Enclave, Levels};
use crate::evidence::chain;
use crate::evidence::error::{EvidenceError, clip};
use crate::evidence::expectation::EvidenceExpectation;

/// A file with less time left is replaced even if only its dates have changed. A daily timer then has two attempts
/// before `keymesh status` warns.
const RENEWAL_PERIOD: Millis = Millis::seconds(16 * 24 * 3600);

/// The same for a root, which admins replace.
const ROOT_RENEWAL_PERIOD: Millis = Millis::seconds(90 * 24 * 3600);

/// The files that a tenant trusts with their subjects, the newest editions first.
pub(super) struct TrustedFiles<'f> {
    files: Vec<(String, File<'f>)>,
    /// True if they are the result of [`TrustedFiles::in_use`], whose signatures need no second check.
    are_selected: bool,
}

impl<'f> TrustedFiles<'f> {
    pub fn read(roots: &'f [Vec<u8>]) -> Self {
        let files = roots.iter().filter_map(|root| File::parse(root).ok());
        let mut files: Vec<_> = files.map(|file| (file.subject(), file)).collect();
        files.sort_by_key(|(_, file)| Reverse((file.edition(), file.validity.1, file.bytes)));
        Self { files, are_selected: false }
    }

    /// Reads the files that [`TrustedFiles::in_use`] has returned.
    pub fn selected(in_use: &'f [Vec<u8>]) -> Self {
        Self { are_selected: true, ..Self::read(in_use) }
    }

    /// Returns the certificates, and of the other files the editions that count.
    pub fn in_use(&self) -> Vec<&'f [u8]> {
        let mut subjects: Vec<&str> = self.files.iter().map(|(subject, _)| subject.as_str()).collect();
        subjects.sort_unstable();
        subjects.dedup();
        let editions = subjects.into_iter().filter_map(|subject| self.newest(subject));
        self.files().filter(|file| file.edition().is_none()).chain(editions).map(|file| file.bytes).collect()
    }

    /// Returns true if `new` should be trusted, too.
    pub fn is_needed(&self, new: &File<'_>, now: WallTime) -> Result<bool, TdxFileError> {
        let is_root = matches!(new.certificate(), Some((Position::Root, _)));
        // Intel's responses contain the root, and a timer may add no root. So it must not need another certificate for that key.
        let lasts = |known: &File<'_>| known.validity.1 > now.plus(ROOT_RENEWAL_PERIOD);
        if is_root && self.at(Position::Root).any(|known| lasts(known) && known.says_the_same_as(new)) {
            return Ok(false);
        }
        if !is_root && !self.is_valid(new) {
            return Err(TdxFileError::NotSigned { file: new.subject() });
        }
        Ok(self.newest(&new.subject()).is_none_or(|known| {
            let is_due = known.validity.1 < now.plus(RENEWAL_PERIOD);
            new.edition() > known.edition() && (is_due || !new.says_the_same_as(known))
        }))
    }

    /// Returns the files without which no machine can enrol.
    pub fn missing(&self) -> Vec<String> {
        let has = |position| self.at(position).any(|file| position == Position::Root || self.is_valid(file));
        let has_levels = self.files().any(|file| matches!(file.content, Content::Levels(..)) && self.is_valid(file));
        let needed = [
            (has(Position::Root), "Intel's root"),
            (has(Position::Authority), "the authority for platforms"),
            (has(Position::Signer), "the signer of Intel's files"),
            (self.newest(ENCLAVE).is_some(), ENCLAVE),
            (has_levels, "the levels of a platform family"),
        ];
        let issuers = self.at(Position::Root).chain(self.at(Position::Authority)).filter_map(File::certificate);
        let lists = issuers.map(|(_, issuer)| revocations_by(&issuer.tbs_certificate.subject));
        let missing = needed.into_iter().filter(|(is_there, _)| !is_there).map(|(_, what)| what.to_owned());
        missing.chain(lists.filter(|list| self.newest(list).is_none())).collect()
    }

    /// Fails unless a trusted authority below a trusted root issued the platform's certificate, and neither is revoked.
    pub(crate) fn verify_platform(
        &self,
        platform: &Platform<'_>,
        expected: &EvidenceExpectation,
    ) -> Result<(), EvidenceError> {
        let issuer = platform.issuer.to_string();
        let authorities = self.at(Position::Authority).filter(|authority| authority.subject() == issuer);
        let authorities: Vec<&File<'_>> = authorities.collect();
        let Some((_, authority)) = authorities.first().and_then(|authority| authority.certificate()) else {
            return Err(TdxError::Missing { file: format!("the certificate of {}", clip(&issuer)) }.into());
        };
        let list = |issuer: &Name| -> Result<CertRevocationList<'f>, EvidenceError> {
            let list = self.current(&revocations_by(issuer), expected)?;
            Ok(BorrowedCertRevocationList::from_der(list.bytes).map_err(EvidenceError::Chain)?.into())
        };
        // Without this order, a revoked authority would be reported as a missing list.
        let of_root = list(&authority.tbs_certificate.issuer)?;
        if authorities.iter().all(|authority| self.is_revoked(authority)) {
            return Err(TdxError::Revoked.into());
        }
        let of_authority = list(&platform.issuer)?;
        let authorities: Vec<_> = authorities.iter().map(|authority| CertificateDer::from(authority.bytes)).collect();
        let roots: Vec<Vec<u8>> = self.at(Position::Root).map(|root| root.bytes.to_vec()).collect();
        let certificate = CertificateDer::from(platform.der);
        match chain::unrevoked_signer(&certificate, &authorities, &roots, &[&of_root, &of_authority], expected) {
            Err(EvidenceError::Chain(webpki::Error::CertRevoked)) => Err(TdxError::Revoked.into()),
            verified => verified.map(drop),
        }
    }

    /// Returns the identity of the quoting enclave.
    pub(crate) fn enclave(&self, expected: &EvidenceExpectation) -> Result<&Enclave, TdxError> {
        match &self.current(ENCLAVE, expected)?.content {
            Content::Enclave(_, enclave) => Ok(enclave),
            _ => Err(TdxError::Missing { file: ENCLAVE.to_owned() }),
        }
    }

    /// Returns the levels of the platform's family.
    pub fn levels(&self, platform: &Platform<'_>, expected: &EvidenceExpectation) -> Result<&Levels, TdxError> {
        let subject = levels_of(&platform.family);
        match &self.current(&subject, expected)?.content {
            Content::Levels(_, levels) => Ok(levels),
            _ => Err(TdxError::Missing { file: subject }),
        }
    }

    /// Returns the edition that counts. If it has expired, it counts only for machines that are enrolled already.
    fn current(&self, subject: &str, expected: &EvidenceExpectation) -> Result<&File<'f>, TdxError> {
        let file = self.newest(subject).ok_or_else(|| TdxError::Missing { file: subject.to_owned() })?;
        let until = file.validity.1;
        if !expected.is_enrolled && until.plus(expected.tolerance) < expected.now {
            return Err(TdxError::Expired { file: subject.to_owned(), until });
        }
        Ok(file)
    }

    /// Returns the edition that counts, even if it has expired.
    pub fn newest(&self, subject: &str) -> Option<&File<'f>> {
        let editions = self.files.iter().filter(|(known, file)| known == subject && file.edition().is_some());
        editions.map(|(_, file)| file).find(|file| self.are_selected || self.is_valid(file))
    }

    /// Returns true if signatures lead from a trusted root to the file, through a certificate that is not revoked and
    /// had not expired when it signed.
    fn is_valid(&self, file: &File<'_>) -> bool {
        let is_by_root = |file: &File<'_>| self.at(Position::Root).any(|root| root.has_signed(file));
        let mut others = self.at(Position::Authority).chain(self.at(Position::Signer));
        is_by_root(file)
            || others.any(|other| {
                file.validity.0 <= other.validity.1
                    && other.has_signed(file)
                    && is_by_root(other)
                    && !self.is_revoked(other)
            })
    }

    /// Returns true if the newest list of a root revokes a certificate.
    fn is_revoked(&self, file: &File<'_>) -> bool {
        let Some((_, certificate)) = file.certificate() else { return false };
        let body = &certificate.tbs_certificate;
        let subject = revocations_by(&body.issuer);
        let mut lists = self.files.iter().filter(|(known, _)| *known == subject).map(|(_, list)| list);
        let newest = lists.find(|list| self.are_selected || self.at(Position::Root).any(|root| root.has_signed(list)));
        matches!(newest.map(|list| &list.content), Some(Content::Revocations(list)) if serials(list).contains(&body.serial_number.as_bytes()))
    }

    fn files(&self) -> impl Iterator<Item = &File<'f>> {
        self.files.iter().map(|(_, file)| file)
    }

    fn at(&self, position: Position) -> impl Iterator<Item = &File<'f>> {
        self.files().filter(move |file| file.certificate().is_some_and(|(found, _)| found == position))
    }
}
