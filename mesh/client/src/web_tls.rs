//! TLS 1.3 connections to servers that a certificate authority identifies, such as a cloud's services.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use keymesh_wire::text;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned, WantsVerifier,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::aws_lc_rs::{
    ECDSA_P256_SHA256, ECDSA_P384_SHA384, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
};

use crate::deadline_stream::DeadlineStream;
use crate::tls;

/// The files in which systems keep the authorities that they trust: Debian, Red Hat, Fedora, openSUSE, Alpine and macOS.
const SYSTEM: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

const MAX_FILE_BYTES: usize = 4 * 1024 * 1024;

/// Only the usual algorithms, so that the agent stays small.
static SIGNATURES: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[ECDSA_P256_SHA256, ECDSA_P384_SHA384, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384],
    mapping: &[
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[ECDSA_P256_SHA256]),
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[ECDSA_P384_SHA384]),
        (SignatureScheme::RSA_PSS_SHA256, &[RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[RSA_PKCS1_2048_8192_SHA256]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[RSA_PKCS1_2048_8192_SHA384]),
    ],
};

/// Returns the file with the authorities that this system trusts.
pub fn system_authorities() -> Option<&'static Path> {
    first_of_system(Path::exists)
}

fn first_of_system(exists: impl Fn(&Path) -> bool) -> Option<&'static Path> {
    SYSTEM.iter().map(Path::new).find(|path| exists(path))
}

/// Completes a configuration that trusts these authorities, unless none is usable. A server may also present one of them as its own
/// certificate, as after a plain `openssl req -x509`.
pub fn trusting<'c>(
    builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    certificates: impl IntoIterator<Item = CertificateDer<'c>>,
) -> Option<ClientConfig> {
    let (named, mut roots) =
        (Vec::from_iter(certificates.into_iter().map(CertificateDer::into_owned)), RootCertStore::empty());
    // Systems also list authorities that the library cannot use.
    roots.add_parsable_certificates(named.iter().cloned());
    let usual =
        WebPkiServerVerifier::builder_with_provider(roots.into(), builder.crypto_provider().clone()).build().ok()?;
    Some(
        builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier { usual, named })).with_no_client_auth(),
    )
}

#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    named: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.usual.verify_server_cert(own, intermediates, name, ocsp, now) {
            // The library reports this only for a certificate that is valid at this time.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if matches!(why.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                if !self.named.contains(own) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(own)?, name).map(|()| ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Trusted certificate authorities.
#[derive(Debug)]
pub struct Authorities(Arc<ClientConfig>);

impl Authorities {
    /// Reads certificates in PEM.
    ///
    /// # Errors
    /// An error that names the file.
    pub fn read(file: &Path) -> io::Result<Self> {
        let content = text::read(file, MAX_FILE_BYTES).map_err(io::Error::other)?;
        let builder = tls::builder(vec![kx_group::X25519, kx_group::SECP256R1], SIGNATURES);
        let config = trusting(builder, CertificateDer::pem_slice_iter(content.as_bytes()).filter_map(Result::ok));
        let none = || io::Error::other(format!("{} contains no complete certificate in PEM", file.display()));
        Ok(Self(Arc::new(config.ok_or_else(none)?)))
    }

    /// Connects to the server `name` at `address`. The stream sends nothing before it has verified the server.
    ///
    /// # Errors
    /// That of the connection.
    pub fn connect(&self, name: &str, address: SocketAddr, deadline: Instant) -> io::Result<impl Read + Write + use<>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(self.0.clone(), name).map_err(io::Error::other)?;
        Ok(StreamOwned::new(connection, DeadlineStream::connect(address, deadline)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_only_file_that_current_fedora_has() {
        let file = Path::new("/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem");
        assert_eq!(first_of_system(|path| path == file), Some(file));
    }

    #[test]
    fn a_named_authority_is_its_own_certificate_only_for_its_name_and_time() {
        let make = || {
            let mut params = rcgen::CertificateParams::new(["vault.example".to_owned()]).expect("a name");
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("signed").der().clone()
        };
        let (named, other, mut roots) = (make(), make(), RootCertStore::empty());
        roots.add(named.clone()).expect("an authority");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build().expect("a verifier");
        let verifier = Verifier { usual, named: vec![named.clone()] };
        let accepts = |(certificate, name, year): (&CertificateDer<'_>, &'static str, u64)| {
            let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(certificate, &[], &name.try_into().expect("a name"), &[], now).is_ok()
        };
        let cases = [
            (&named, "vault.example", 2030),
            (&other, "vault.example", 2030),
            (&named, "other.example", 2030),
            (&named, "vault.example", 5000),
        ];
        assert_eq!(cases.map(accepts), [true, false, false, false]);
    }
}
