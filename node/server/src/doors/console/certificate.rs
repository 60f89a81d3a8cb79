//! TLS of the console. Browsers do not support the Ed25519 key of the node's other certificate, so the console has its
//! own one: from files, or created at each start. `keymesh console login` shows the fingerprint of a created one.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use data_encoding::HEXLOWER;
use keymesh_listener::BindError;
use keymesh_listener::pem::{self, PemFileError};
use keymesh_listener::renewable::Renewable;
use keymesh_wire::time::WallTime;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};

use super::oidc::ProviderError;
use crate::config::{CertificateFiles, Console, HttpsUrl};
use crate::node::Node;
use crate::node::console::ConsoleCertificate;

/// The interval at which the files of a certificate are read.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The reason why the console cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    File(#[from] PemFileError),
    /// Certificate and key do not belong together, or have an unsupported type.
    #[error("cannot use the certificate {path}: {source}", path = path.display())]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("cannot create a certificate: {0}")]
    Creation(String),
    #[error(transparent)]
    Provider(#[from] ProviderError),
}

/// Returns the TLS configuration, what the node has to know of the certificate, and the files to watch.
pub(super) fn config(
    console: &Console,
) -> Result<(ServerConfig, ConsoleCertificate, Option<Arc<Renewed>>), ConsoleError> {
    let unusable = |source| ConsoleError::Unusable { path: PathBuf::new(), source };
    let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).map_err(unusable)?.with_no_client_auth();
    let (mut config, certificate, files) = match &console.certificate {
        Some(files) => {
            let key = load(files)?;
            let certificate = ConsoleCertificate::FromFile(end_of(&key));
            let renewed = Arc::new(Renewed { files: files.clone(), key: Renewable::new(Arc::new(key)) });
            (builder.with_cert_resolver(renewed.clone()), certificate, Some(renewed))
        }
        None => {
            let (certificate, key) = create(&console.url)?;
            let fingerprint = HEXLOWER.encode(&Sha256::digest(&certificate));
            let config = builder.with_single_cert(vec![certificate], key).map_err(unusable)?;
            (config, ConsoleCertificate::Created(fingerprint), None)
        }
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((config, certificate, files))
}

/// A certificate in files that an operator renews while the node runs, because a restart would end its leases.
#[derive(Debug)]
pub(super) struct Renewed {
    files: CertificateFiles,
    key: Renewable<Arc<CertifiedKey>>,
}

impl Renewed {
    /// Reads the files regularly, and reports the end of each certificate. Returns when the node has stopped.
    pub(super) async fn watch(self: Arc<Self>, node: Weak<Node>) {
        while node.strong_count() > 0 {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let renewed = self.clone();
            let Ok(end) = tokio::task::spawn_blocking(move || renewed.read()).await else { return };
            if let Some(node) = node.upgrade() {
                node.console.get().inspect(|console| console.set_certificate_end(end));
            }
        }
    }

    /// Uses the present files if they are valid. Returns the end of the certificate that is then in use.
    fn read(&self) -> Option<WallTime> {
        self.key.renew(load(&self.files).map(Arc::new));
        end_of(&self.key.get())
    }
}

impl ResolvesServerCert for Renewed {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.key.get())
    }
}

fn load(files: &CertificateFiles) -> Result<CertifiedKey, ConsoleError> {
    let (chain, key) = pem::read(&files.certificate, &files.key)?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
        .map_err(|source| ConsoleError::Unusable { path: files.certificate.clone(), source })
}

fn end_of(key: &CertifiedKey) -> Option<WallTime> {
    key.cert.first().and_then(pem::end_of)
}

fn create(url: &str) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), ConsoleError> {
    let failed = |error: &dyn std::fmt::Display| ConsoleError::Creation(error.to_string());
    let url: HttpsUrl = url.parse().map_err(|error| failed(&error))?;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed(&error))?;
    let mut params = CertificateParams::new([url.host().to_owned()]).map_err(|error| failed(&error))?;
    params.distinguished_name.push(DnType::CommonName, "keymesh console");
    let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
    Ok((certificate.into(), key.into()))
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::time::WallTime;

    use super::*;

    fn console(certificate: Option<CertificateFiles>) -> Console {
        let listen = "127.0.0.1:7480".parse().expect("an address");
        Console { listen, url: "https://127.0.0.1:7480".to_owned(), certificate, oidc: None, proxies: Vec::new() }
    }

    #[test]
    fn a_new_certificate_has_a_fingerprint_and_one_from_files_has_an_end() {
        let (_, certificate, _) = config(&console(None)).expect("a certificate");
        assert!(matches!(certificate, ConsoleCertificate::Created(fingerprint) if fingerprint.len() == 64));
        let folder = tempfile::tempdir().expect("a folder");
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::new(["keymesh.example".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let made = params.self_signed(&key).expect("a certificate");
        let files = CertificateFiles { certificate: folder.path().join("a.pem"), key: folder.path().join("a.key") };
        std::fs::write(&files.certificate, made.pem()).expect("written");
        std::fs::write(&files.key, key.serialize_pem()).expect("written");
        let (_, certificate, renewed) = config(&console(Some(files.clone()))).expect("a certificate");
        assert_eq!(certificate, ConsoleCertificate::FromFile(Some(WallTime(1_893_456_000_000))));

        let renewed = renewed.expect("files to watch");
        let mut params = CertificateParams::new(["keymesh.example".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(2031, 1, 1);
        let next = params.self_signed(&key).expect("a certificate");
        std::fs::write(&files.certificate, next.pem()).expect("written");
        assert_eq!(renewed.read(), Some(WallTime(1_924_992_000_000)));

        std::fs::write(&files.certificate, "nothing").expect("written");
        assert!(renewed.read().is_some() && renewed.key.get().cert == [next.der().clone()]);
        let error = config(&console(Some(files))).expect_err("no certificate").to_string();
        assert_snapshot!("console-certificate", error);
    }
}
