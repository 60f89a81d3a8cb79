//! TLS 1.3 connections to servers that a certificate authority identifies, such as a cloud's services.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use keymesh_wire::text;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::{ClientConfig, ClientConnection, RootCertStore, SignatureScheme, StreamOwned};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use webpki::aws_lc_rs::{
    ECDSA_P256_SHA256, ECDSA_P384_SHA384, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
};

use crate::deadline_stream::DeadlineStream;
use crate::tls;

/// The files in which systems keep the authorities that they trust: Debian, Red Hat, Fedora, openSUSE, Alpine.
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
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(content.as_bytes()).filter_map(Result::ok));
        if roots.is_empty() {
            return Err(io::Error::other(format!("{} contains no complete certificate in PEM", file.display())));
        }
        let builder = tls::builder(vec![kx_group::X25519, kx_group::SECP256R1], SIGNATURES);
        Ok(Self(Arc::new(builder.with_root_certificates(roots).with_no_client_auth())))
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
}
