//! TLS for clients of other products: version 1.2 or 1.3, with a certificate that they can verify.
//!
//! Certificates are read again when their files change, and those of the gateway's own authority are issued again before
//! they end. Clients that present a certificate must have its key. Whether they are registered is for the protocol to
//! decide, because the registration names the key and not an issuer.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use keymesh_client::system::wall;
use keymesh_listener::pem::{self, PemFileError};
use keymesh_listener::renewable::Renewable;
use keymesh_wire::time::WallTime;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoClientAuth, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

use crate::authority::{AuthorityError, IssuedCertificate, RENEWAL_MARGIN, end_of};

/// Interval at which files are checked.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Where a listener's certificate is from.
#[derive(Debug)]
pub enum CertificateSource {
    /// The gateway's own authority issues it.
    Authority(Box<IssuedCertificate>),
    /// Files in PEM.
    Files { certificate: PathBuf, key: PathBuf },
}

/// The reason why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    File(#[from] PemFileError),
    /// Certificate and key do not belong together, or have an unsupported type.
    #[error("cannot use the certificate {path}: {what}", path = path.display())]
    Unusable { path: PathBuf, what: String },
}

/// The certificate of a listener.
#[derive(Debug)]
pub struct ListenerCertificate {
    source: CertificateSource,
    loaded: Renewable<Loaded>,
}

#[derive(Debug, Clone)]
struct Loaded {
    key: Arc<CertifiedKey>,
    until: WallTime,
    /// When the files were changed last.
    changed: Vec<Option<SystemTime>>,
}

impl CertificateSource {
    fn load(&self) -> Result<Loaded, CertificateError> {
        let changed = self.changed();
        let (path, chain, key, limit) = match self {
            Self::Authority(issued) => {
                let (chain, key) = issued.load(wall())?;
                (PathBuf::new(), chain, key, issued.authority_end())
            }
            Self::Files { certificate, key } => {
                let (chain, key) = pem::read(certificate, key)?;
                (certificate.clone(), chain, key, None)
            }
        };
        let unusable = |what: String| CertificateError::Unusable { path: path.clone(), what };
        let until = chain.first().and_then(end_of).ok_or_else(|| unusable("it is damaged".to_owned()))?;
        let until = limit.map_or(until, |limit| limit.min(until));
        let certified = CertifiedKey::from_der(chain, key, &provider());
        let certified = certified.map_err(|error| unusable(error.to_string()))?;
        Ok(Loaded { key: Arc::new(certified), until, changed })
    }

    fn changed(&self) -> Vec<Option<SystemTime>> {
        match self {
            Self::Authority(..) => Vec::new(),
            Self::Files { certificate, key } => {
                let changed = |path: &PathBuf| fs::metadata(path).and_then(|facts| facts.modified()).ok();
                [certificate, key].map(changed).to_vec()
            }
        }
    }
}

impl ListenerCertificate {
    /// Loads a certificate.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub fn open(source: CertificateSource) -> Result<Arc<Self>, CertificateError> {
        let loaded = Renewable::new(source.load()?);
        Ok(Arc::new(Self { source, loaded }))
    }

    fn loaded(&self) -> Loaded {
        self.loaded.get()
    }

    /// Returns the end of the certificate's validity, or of the gateway's authority if that is earlier.
    pub fn until(&self) -> WallTime {
        self.loaded().until
    }

    /// Loads the certificate again if its files have changed or it is about to end. Otherwise, or if that fails, the present
    /// one stays. Blocks.
    pub fn refresh(&self) {
        let present = self.loaded();
        let is_due = match &self.source {
            CertificateSource::Authority(issued) => !issued.is_current(&present.key.cert[0], wall()),
            CertificateSource::Files { .. } => present.changed != self.source.changed(),
        };
        // After a failure, it stays due, because a repair of the permissions leaves the files' times unchanged.
        if is_due && self.loaded.renew(self.source.load()) {
            tracing::info!("using a new certificate");
        }
    }

    /// Returns true if an admin should replace the certificate.
    pub(crate) fn ends_soon(&self) -> bool {
        matches!(self.source, CertificateSource::Files { .. }) && self.until() < wall().plus(RENEWAL_MARGIN)
    }
}

impl ResolvesServerCert for ListenerCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.loaded().key)
    }
}

/// Whether a protocol knows its clients by their certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Clients are not asked for one.
    Ignored,
    Requested,
}

/// Returns the TLS configuration of a listener. `alpn` names the protocol, if it has a name.
///
/// # Errors
/// [`Error`], which does not happen with the algorithms of this program.
pub fn config(
    certificate: Arc<ListenerCertificate>,
    clients: ClientCertificates,
    alpn: Option<&str>,
) -> Result<ServerConfig, Error> {
    let verifier: Arc<dyn ClientCertVerifier> = match clients {
        ClientCertificates::Ignored => Arc::new(NoClientAuth),
        ClientCertificates::Requested => Arc::new(AnyClient),
    };
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(config)
}

fn provider() -> CryptoProvider {
    aws_lc_rs::default_provider()
}

/// Accepts every certificate whose key the client has.
#[derive(Debug)]
struct AnyClient;

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::authority::Authority;

    fn files(folder: &std::path::Path, name: &str) -> CertificateSource {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
        let (certificate, key) = (folder.join("cert.pem"), folder.join("key.pem"));
        fs::write(&certificate, made.cert.pem()).expect("written");
        fs::write(&key, made.signing_key.serialize_pem()).expect("written");
        CertificateSource::Files { certificate, key }
    }

    fn set_time(path: &std::path::Path, seconds: u64) {
        let file = fs::File::options().write(true).open(path).expect("a file");
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).expect("set");
    }

    #[test]
    fn a_changed_file_is_read_again_and_a_damaged_one_ignored() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("cert.pem");
        let source = files(folder.path(), "one.example");
        set_time(&path, 1);
        let certificate = ListenerCertificate::open(source).expect("a certificate");
        let first = certificate.loaded().key.cert.clone();
        certificate.refresh();
        assert_eq!(certificate.loaded().key.cert, first);
        files(folder.path(), "two.example");
        set_time(&path, 2);
        certificate.refresh();
        let second = certificate.loaded().key.cert.clone();
        assert_ne!(second, first);
        fs::write(&path, "nothing").expect("written");
        set_time(&path, 3);
        certificate.refresh();
        assert_eq!(certificate.loaded().key.cert, second);
    }

    #[test]
    fn a_repair_that_keeps_the_times_of_the_files_is_noticed() {
        let folder = tempfile::tempdir().expect("a folder");
        let certificate = ListenerCertificate::open(files(folder.path(), "one.example")).expect("a certificate");
        let first = certificate.loaded().key.cert.clone();
        for is_readable in [false, true] {
            files(folder.path(), "two.example");
            if !is_readable {
                fs::write(folder.path().join("key.pem"), "nothing").expect("written");
            }
            ["cert.pem", "key.pem"].iter().for_each(|file| set_time(&folder.path().join(file), 1));
            certificate.refresh();
            assert_eq!(certificate.loaded().key.cert != first, is_readable);
        }
    }

    #[test]
    fn quoted_files_are_read_and_errors_quote_no_key() {
        let folder = tempfile::tempdir().expect("a folder");
        let CertificateSource::Files { certificate, key } = files(folder.path(), "one.example") else {
            panic!("files")
        };
        let clean = pem::read(&certificate, &key).expect("a certificate");
        let text = fs::read_to_string(&key).expect("a key");
        for path in [&certificate, &key] {
            let quoted = format!("> {}", fs::read_to_string(path).expect("text").replace('\n', "\n> "));
            fs::write(path, quoted).expect("written");
        }
        assert_eq!(pem::read(&certificate, &key).expect("a certificate"), clean);
        fs::write(&key, text.replace('\n', " ")).expect("written");
        let error = pem::read(&certificate, &key).expect_err("one line").what;
        assert!(error.contains("line breaks") && !error.contains(|letter: char| letter.is_ascii_digit()), "{error}");
    }

    #[test]
    fn errors_name_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let source = files(folder.path(), "one.example");
        fs::write(folder.path().join("cert.pem"), "nothing").expect("written");
        let error = ListenerCertificate::open(source).expect_err("no certificate").to_string();
        assert_snapshot!("listener-certificate", error);
        let missing = folder.path().join("missing.pem");
        let source = CertificateSource::Files { certificate: missing.clone(), key: missing };
        assert!(ListenerCertificate::open(source).expect_err("no file").to_string().contains("missing.pem"));
    }

    #[test]
    fn a_running_gateway_renews_its_own_certificate_early() {
        let folder = tempfile::tempdir().expect("a folder");
        let issued = || {
            let authority = Authority::open(folder.path(), &[]).expect("an authority");
            Box::new(IssuedCertificate::new(authority, folder.path(), "kmip", vec!["localhost".to_owned()]))
        };
        let certificate = ListenerCertificate::open(CertificateSource::Authority(issued())).expect("a certificate");
        let first = certificate.loaded().key.cert.clone();
        certificate.refresh();
        assert_eq!(certificate.loaded().key.cert, first);

        // As if the gateway had started 70 days ago.
        let (chain, key) = issued().load(WallTime(wall().0 - 70 * 86_400_000)).expect("a certificate");
        let old = CertifiedKey::from_der(chain, key, &provider()).expect("a matching key");
        certificate.loaded.renew(Ok::<_, Error>(Loaded { key: Arc::new(old), ..certificate.loaded() }));
        certificate.refresh();
        let until = end_of(&certificate.loaded().key.cert[0]).expect("a certificate");
        assert!(until > wall().plus(RENEWAL_MARGIN) && !certificate.ends_soon());
        assert!(config(certificate, ClientCertificates::Requested, None).is_ok());
    }
}
