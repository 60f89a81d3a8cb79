//! The certificate that the gateway has issued to itself for a protocol.
//!
//! It is kept in the state directory, because some clients, such as vCenter, trust exactly the certificate that they saw
//! first. It changes only if it ends soon, lacks a name, or is from another authority.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::keyfile;
use keymesh_wire::time::{Millis, WallTime};
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use x509_cert::der::Decode as _;
use x509_cert::name::Name;
use x509_cert::time::Time;

use super::{Authority, AuthorityError, authority_name, subject_of};

/// Time before its end at which a certificate is issued again, and from which the log warns about others.
pub(crate) const RENEWAL_MARGIN: Millis = Millis::seconds(30 * 24 * 3600);

/// A chain of certificates, and the key of the first one.
type Chain = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// A certificate of the gateway's own authority.
#[derive(Debug)]
pub struct IssuedCertificate {
    authority: Authority,
    /// The permitted names; the first one is the subject.
    names: Vec<String>,
    path: PathBuf,
}

impl IssuedCertificate {
    /// Describes the certificate of a protocol for those of these host names and addresses that the authority permits.
    /// Clients would reject a certificate that contains others.
    pub fn new(authority: Authority, state: &Path, protocol: &str, mut names: Vec<String>) -> Self {
        names.retain(|name| authority.permits(name));
        Self { authority, names, path: state.join(format!("issued-{protocol}.pem")) }
    }

    /// Returns the stored certificate, or a new one if that cannot be used any longer.
    ///
    /// # Errors
    /// [`AuthorityError::Names`], [`AuthorityError::Ended`].
    pub fn load(&self, now: WallTime) -> Result<Chain, AuthorityError> {
        let stored = keyfile::read(&self.path).ok().and_then(|file| self.parse(file.expose_secret()));
        if let Some(stored) = stored.filter(|(chain, _)| self.is_current(&chain[0], now)) {
            return Ok(stored);
        }
        let issued = self.authority.issue(&self.names, now)?;
        match self.store(issued.as_bytes()) {
            Ok(()) => tracing::info!("issued a new certificate, which is kept in {}", self.path.display()),
            // Clients that trust the authority do not depend on the file.
            Err(error) => {
                let path = self.path.display();
                tracing::warn!("cannot write {path}: {error}; the certificate will change at the next start");
            }
        }
        self.parse(issued.as_bytes()).ok_or(AuthorityError::Names(rcgen::Error::CouldNotParseCertificate))
    }

    /// Returns the time from which clients reject all certificates of the authority.
    pub(crate) fn authority_end(&self) -> Option<WallTime> {
        self.authority.end()
    }

    /// Returns true if a certificate need not be replaced yet.
    pub(crate) fn is_current(&self, certificate: &CertificateDer<'_>, now: WallTime) -> bool {
        let (Ok(parsed), Ok(for_tls)) =
            (x509_cert::Certificate::from_der(certificate), ParsedCertificate::try_from(certificate))
        else {
            return false;
        };
        let content = parsed.tbs_certificate;
        let has_name = |name: &String| {
            let name = ServerName::try_from(name.replace('*', "any"));
            // Clients cannot ask for an invalid name.
            name.ok().is_none_or(|name| verify_server_name(&for_tls, &name).is_ok())
        };
        // A certificate starts in the future if the clock was wrong when it was issued.
        time_of(content.validity.not_before) <= now
            && time_of(content.validity.not_after) >= now.plus(RENEWAL_MARGIN)
            && is_named(&content.issuer, &authority_name(&self.authority.key))
            && is_named(&content.subject, subject_of(&self.names))
            && self.names.iter().all(has_name)
    }

    fn parse(&self, pem: &[u8]) -> Option<Chain> {
        let own = CertificateDer::from_pem_slice(pem).ok()?;
        let chain = [own].into_iter().chain(self.authority.certificate.clone()).collect();
        let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let matching = rustls::sign::CertifiedKey::from_der(chain, key.clone_key(), &provider).ok()?;
        Some((matching.cert, key))
    }

    fn store(&self, pem: &[u8]) -> io::Result<()> {
        let (draft, mut file) = AtomicFile::create(&self.path)?;
        file.write_all(pem)?;
        draft.replace()
    }
}

fn is_named(name: &Name, common_name: &str) -> bool {
    name.0.iter().flat_map(|part| part.0.iter()).any(|field| field.value.value() == common_name.as_bytes())
}

/// Returns the start of a certificate's validity.
pub(super) fn start_of(certificate: &CertificateDer<'_>) -> Option<WallTime> {
    let parsed = x509_cert::Certificate::from_der(certificate).ok()?;
    Some(time_of(parsed.tbs_certificate.validity.not_before))
}

/// Returns the end of a certificate's validity.
pub(crate) fn end_of(certificate: &CertificateDer<'_>) -> Option<WallTime> {
    let parsed = x509_cert::Certificate::from_der(certificate).ok()?;
    Some(time_of(parsed.tbs_certificate.validity.not_after))
}

/// Converts a time in a certificate.
pub(crate) fn time_of(time: Time) -> WallTime {
    WallTime(u64::try_from(time.to_unix_duration().as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use keymesh_client::system::wall;

    use super::*;
    use crate::authority::KEY_FILE;

    const NAMES: [&str; 4] = ["gw-1.example", "*.vault.example", "10.0.0.1", "::1"];

    fn days(days: u64) -> Millis {
        Millis::seconds(days * 86_400)
    }

    /// Returns the certificate of a gateway that starts with these names.
    fn start(state: &Path, names: &[&str], now: WallTime) -> x509_cert::Certificate {
        let authority = Authority::open(state, &NAMES.map(str::to_owned)).expect("an authority");
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let (chain, _) = IssuedCertificate::new(authority, state, "kmip", names).load(now).expect("a certificate");
        x509_cert::Certificate::from_der(&chain[0]).expect("valid")
    }

    #[test]
    fn the_certificate_stays_until_a_month_before_its_end() {
        let (folder, now) = (tempfile::tempdir().expect("a folder"), wall());
        let first = start(folder.path(), &NAMES, now);
        assert_eq!(start(folder.path(), &NAMES, now.plus(days(59))), first);
        let renewed = start(folder.path(), &NAMES, now.plus(days(61)));
        assert!(time_of(renewed.tbs_certificate.validity.not_after) > now.plus(days(150)));
        assert_eq!(start(folder.path(), &NAMES, now.plus(days(62))), renewed);
        let mode = fs::metadata(folder.path().join("issued-kmip.pem")).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "it contains the key");
    }

    #[test]
    fn the_subject_is_the_first_name_that_the_authority_permits() {
        let (folder, now) = (tempfile::tempdir().expect("a folder"), wall());
        let long = format!("{}.gw-1.example", "a".repeat(60));
        for (names, subject) in [
            (&NAMES[..], "CN=gw-1.example"),
            (&["other.example", "10.0.0.1", "gw-1.example"], "CN=10.0.0.1"),
            (&[&long, "gw-1.example"], "CN=gw-1.example"),
        ] {
            assert_eq!(start(folder.path(), names, now).tbs_certificate.subject.to_string(), subject);
        }
    }

    #[test]
    fn a_certificate_that_clients_would_reject_is_replaced() {
        let (folder, now) = (tempfile::tempdir().expect("a folder"), wall());
        let (state, file) = (folder.path(), folder.path().join("issued-kmip.pem"));
        let mut last = start(state, &NAMES[..1], now.plus(days(10)));
        let mut expect_another = |names: &[&str], reason: &str| {
            let next = start(state, names, now);
            assert_ne!(next, last, "{reason}");
            assert_eq!(start(state, names, now), next, "{reason}");
            last = next;
        };
        expect_another(&NAMES[..1], "the clock was ahead");
        expect_another(&NAMES, "there are more names");
        fs::remove_file(state.join(KEY_FILE)).expect("removed");
        expect_another(&NAMES, "the authority is new");
        fs::write(&file, "damaged").expect("written");
        expect_another(&NAMES, "the file is damaged");
    }

    #[test]
    fn the_gateway_starts_even_if_it_cannot_keep_the_certificate() {
        let (folder, now) = (tempfile::tempdir().expect("a folder"), wall());
        fs::create_dir(folder.path().join("issued-kmip.pem")).expect("created");
        assert_ne!(start(folder.path(), &NAMES, now), start(folder.path(), &NAMES, now));
    }
}
