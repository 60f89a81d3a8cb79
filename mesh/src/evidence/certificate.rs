//! Certificates that a tenant pinned as evidence roots.
//!
//! A pinned certificate carries one RSA key under a name and serial number, and exactly that key must sign the
//! documents. Without a chain, the certificate's own signature, extensions and validity prove nothing and are not
//! checked. It is trusted because it is part of the tenant's own signed document (I2). AWS publishes such certificates
//! per region, valid for a century or more; to retire one, change that document. For providers that change certificates
//! often, the kind of evidence checks the validity.

use std::fmt;

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use data_encoding::HEXLOWER;
use der::asn1::{ObjectIdentifier, UintRef};
use der::{Decode, Sequence};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::certificates::{self, CertificatesError};
use keymesh_wire::time::WallTime;
use serde_json::Value;
use sha2::{Digest, Sha256};
use x509_cert::Certificate;
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;

use super::tdx::TdxFileError;

/// Maximum length of a certificate in bytes of DER.
pub(crate) const CERTIFICATE_LIMIT: usize = 8 * 1024;
/// Minimum size of an RSA modulus in bits.
pub(crate) const MIN_KEY_BITS: usize = 2048;
/// Maximum size of an RSA modulus in bits. Verifying with larger ones takes too long for a document.
pub(crate) const MAX_KEY_BITS: usize = 8192;

/// Maximum number of certificates or keys in one file.
pub(crate) const FILE_LIMIT: usize = 16;

pub(super) const RSA_ENCRYPTION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");

/// An error in a certificate or key that an admin wants to trust.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The text contains several certificates.
    #[error("expected one certificate")]
    Pem,
    /// The certificate is longer than any genuine one.
    #[error("a certificate of {size} bytes is over the limit of {CERTIFICATE_LIMIT}")]
    TooLarge { size: usize },
    /// The bytes are not an X.509 certificate in DER.
    #[error("a certificate in the file is damaged, or of an unusual form ({reason}); download it again")]
    Malformed {
        /// The parser's error.
        reason: der::ErrorKind,
    },
    /// The certificate contains another type of key.
    #[error("the key is of kind {oid}; only RSA keys can be pinned")]
    NotRsa {
        /// The object identifier of the key's algorithm.
        oid: ObjectIdentifier,
    },
    /// The RSA key is too small or too large.
    #[error("an RSA key of {bits} bits; it must have {MIN_KEY_BITS} to {MAX_KEY_BITS}")]
    KeySize {
        /// The size of its modulus in bits.
        bits: usize,
    },
    /// The public exponent is even or below 65537.
    #[error("the RSA public exponent is even or below 65537")]
    Exponent,
    /// The file contains no certificates in a known format.
    #[error(transparent)]
    File(#[from] CertificatesError),
    /// The file has keys without certificates.
    #[error(
        "the file is a set of keys (JWKS). Google publishes its certificates at https://www.googleapis.com/oauth2/v1/certs; \
         the keys of a SPIFFE trust domain need --kind spiffe, and an OIDC issuer's keys need `keymesh issuer trust`"
    )]
    KeySet,
    /// The certificate signs another kind of evidence.
    #[error(
        "the certificate of `{subject}` is for {found} and not for {asked}; leave out --kind, or write --kind {found}"
    )]
    OtherKind {
        /// Its subject, cut after 80 characters.
        subject: String,
        /// The kind that it signs.
        found: EvidenceKind,
        /// The requested kind.
        asked: EvidenceKind,
    },
    /// The certificate does not show which kind of evidence it signs.
    #[error("`{subject}` does not say what the certificate is for; add --kind aws, gcp, azure or nitro-tpm")]
    Unrecognised {
        /// Its subject, cut after 80 characters.
        subject: String,
    },
    #[error("the file has certificates for {first} and for {second}; save each kind in a separate file")]
    SeveralKinds {
        /// One of the kinds.
        first: EvidenceKind,
        second: EvidenceKind,
    },
    /// The file contains more certificates or keys than any provider publishes.
    #[error("the file has {count} certificates or keys; split it into files of at most {FILE_LIMIT}")]
    TooMany { count: usize },
    /// The certificate cannot issue others.
    #[error("this is not the certificate of an authority that issues others")]
    NoAuthority,
    #[error(
        "the certificate is issued by `{issuer}`; trust that root instead, because providers replace the certificates below it"
    )]
    NotRoot {
        /// Its issuer, cut after 80 characters.
        issuer: String,
    },
    /// The keys in the file cannot be used.
    #[error("expected a SPIFFE bundle (JSON with `keys`), as `spire-server bundle show -format spiffe` prints it: {0}")]
    Keys(String),
    /// The trust domain of a bundle is missing.
    #[error("a SPIFFE bundle does not name its trust domain; pass --trust-domain")]
    NoDomain,
    /// This kind of evidence needs no file, or this version does not support it.
    #[error("this kind of evidence needs no certificates or keys from a file")]
    UnknownKind,
    #[error(transparent)]
    Tdx(#[from] TdxFileError),
}

impl From<der::Error> for CertificateError {
    fn from(error: der::Error) -> Self {
        Self::Malformed { reason: error.kind() }
    }
}

/// Returns true if two X.509 certificates have the same subject and issuer, so that one can replace the other.
pub(super) fn has_same_signer(one: &[u8], other: &[u8]) -> bool {
    names(one).is_some_and(|one| Some(one) == names(other))
}

/// Like [`has_same_signer`], but ignores the ASN.1 types of the strings in the names.
pub(super) fn has_same_signer_text(one: &[u8], other: &[u8]) -> bool {
    let text = |name: Name| -> Vec<Vec<_>> {
        let parts = name.0.iter();
        parts.map(|part| part.0.iter().map(|field| (field.oid, field.value.value().to_vec())).collect()).collect()
    };
    let texts = |certificate: &[u8]| names(certificate).map(|(subject, issuer)| (text(subject), text(issuer)));
    texts(one).is_some_and(|one| Some(one) == texts(other))
}

/// Returns the subject and the issuer of an X.509 certificate.
pub(super) fn names(certificate: &[u8]) -> Option<(Name, Name)> {
    let certificate = Certificate::from_der(certificate).ok()?.tbs_certificate;
    Some((certificate.subject, certificate.issuer))
}

/// SHA-256 of a certificate's DER bytes; the text form is lower-case hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

/// A certificate whose key may sign evidence. It is checked once and then immutable.
///
/// Two certificates are equal if their DER bytes are.
#[derive(Clone)]
pub struct PinnedCertificate {
    der: Vec<u8>,
    certificate: Certificate,
}

#[derive(Sequence)]
struct RsaPublicKey<'a> {
    modulus: UintRef<'a>,
    exponent: UintRef<'a>,
}

impl PinnedCertificate {
    /// Reads one certificate from DER and checks that it has an RSA key of an accepted size.
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateError> {
        if der.len() > CERTIFICATE_LIMIT {
            return Err(CertificateError::TooLarge { size: der.len() });
        }
        let certificate = Certificate::from_der(der)?;
        let key_info = &certificate.tbs_certificate.subject_public_key_info;
        if key_info.algorithm.oid != RSA_ENCRYPTION {
            return Err(CertificateError::NotRsa { oid: key_info.algorithm.oid });
        }
        let key = RsaPublicKey::from_der(key_info.subject_public_key.as_bytes().unwrap_or_default())?;
        let modulus = key.modulus.as_bytes();
        let bits = modulus.len() * 8 - modulus.first().map_or(0, |byte| byte.leading_zeros() as usize);
        if !(MIN_KEY_BITS..=MAX_KEY_BITS).contains(&bits) {
            return Err(CertificateError::KeySize { bits });
        }
        let exponent = key.exponent.as_bytes();
        let odd = exponent.last().is_some_and(|byte| byte & 1 == 1);
        if !odd || exponent.len() < 3 {
            return Err(CertificateError::Exponent);
        }
        Ok(Self { der: der.to_vec(), certificate })
    }

    /// Reads the only certificate in the text of a PEM file.
    pub fn from_pem(text: &str) -> Result<Self, CertificateError> {
        match certificates::read(text.as_bytes())?.as_slice() {
            [der] => Self::from_der(der),
            _ => Err(CertificateError::Pem),
        }
    }

    /// Returns the original certificate in DER.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns the subject as RFC 4514 text.
    pub fn subject(&self) -> String {
        self.certificate.tbs_certificate.subject.to_string()
    }

    /// Returns the issuer. Documents identify their signer by issuer and serial number.
    pub fn issuer(&self) -> &Name {
        &self.certificate.tbs_certificate.issuer
    }

    /// Returns its serial number, which prints as hex pairs.
    pub fn serial(&self) -> &SerialNumber {
        &self.certificate.tbs_certificate.serial_number
    }

    /// Returns the SHA-256 of its DER bytes, to compare with the value that a provider publishes.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint(Sha256::digest(&self.der).into())
    }

    /// Returns the start and end of its validity. The module documentation says where it is checked.
    pub fn validity(&self) -> (WallTime, WallTime) {
        validity(&self.certificate)
    }

    /// Returns true if `signature` is this key's PKCS#1 v1.5 signature with SHA-256 over `message`.
    pub fn signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let key = &self.certificate.tbs_certificate.subject_public_key_info.subject_public_key;
        key.as_bytes().is_some_and(|key| {
            UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key).verify(message, signature).is_ok()
        })
    }
}

/// Returns the start and the end of a certificate's validity.
pub(super) fn validity(certificate: &Certificate) -> (WallTime, WallTime) {
    let validity = &certificate.tbs_certificate.validity;
    (wall_time(validity.not_before), wall_time(validity.not_after))
}

pub(super) fn wall_time(time: x509_cert::time::Time) -> WallTime {
    WallTime(time.to_unix_duration().as_secs() * 1000)
}

/// Reads the certificates in a file, as DER, and checks that each can be pinned.
pub(super) fn read_pinned(file: &[u8]) -> Result<Vec<Vec<u8>>, CertificateError> {
    let certificates = read_file(file)?;
    certificates.into_iter().map(|der| PinnedCertificate::from_der(&der).map(|_| der)).collect()
}

/// Reads the certificates in a file, as DER.
pub(super) fn read_file(file: &[u8]) -> Result<Vec<Vec<u8>>, CertificateError> {
    let found = certificates::read(file).map_err(|error| match error {
        CertificatesError::Missing if key_set(file).is_some() => CertificateError::KeySet,
        error => error.into(),
    })?;
    if found.len() > FILE_LIMIT { Err(CertificateError::TooMany { count: found.len() }) } else { Ok(found) }
}

/// Returns the content of a file if it is a JSON key set.
pub(super) fn key_set(file: &[u8]) -> Option<Value> {
    let set: Value = CarriedText::decode(file).ok()?.json().ok()?;
    set["keys"].is_array().then_some(set)
}

impl PartialEq for PinnedCertificate {
    fn eq(&self, other: &Self) -> bool {
        self.der == other.der
    }
}

impl Eq for PinnedCertificate {}

impl fmt::Debug for PinnedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PinnedCertificate")
            .field("subject", &self.subject())
            .field("serial", &self.serial().to_string())
            .field("fingerprint", &self.fingerprint())
            .finish()
    }
}
