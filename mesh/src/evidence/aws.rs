//! AWS instance identity documents: a PKCS#7 message (CMS SignedData, RFC 5652) around a JSON document.
//!
//! Guarantees: [`verify`] returns a document only if it has exactly one signer, whose issuer and serial number are
//! those of a pinned certificate. That certificate's RSA key must have signed (PKCS#1 v1.5, SHA-256) attributes that
//! fix the content type and the SHA-256 of the embedded content. No chain is built, and certificates in the message are
//! not used.
//!
//! The format that AWS serves under `/rsa2048`, as seen in documents of two regions: BER with indefinite lengths,
//! content in pieces of a constructed octet string, no certificates, the attributes `contentType`, `signingTime`,
//! `cmsAlgorithmProtection` (RFC 6211) and `messageDigest` in DER order, and the signature algorithm
//! `sha256WithRSAEncryption`. The plain DER of `openssl cms -sign`, which names `rsaEncryption` instead, is accepted
//! too.
//!
//! Everything outside the signature must have its one expected value. A message can therefore be re-encoded only by
//! other line breaks in its base64 and by the two BER forms of [`super::ber`]. This module does not check freshness,
//! replay, or which accounts and regions a tenant accepts.

use aws_lc_rs::digest::{SHA256, digest};
use cms::content_info::{CmsVersion, ContentInfo};
use cms::signed_data::{EncapsulatedContentInfo, SignedAttributes, SignedData, SignerIdentifier, SignerInfo};
use data_encoding::BASE64;
use der::asn1::{ObjectIdentifier, OctetStringRef};
use der::{Any, AnyRef, Decode, Encode, Sequence};
use keymesh_wire::body::EvidenceKind;
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::ber;
use super::certificate::{self, CertificateError, PinnedCertificate, RSA_ENCRYPTION};
use super::document::AwsDocument;
use super::error::EvidenceError;
use super::expectation::EvidenceExpectation;
use super::kind::{Kind, Proof, Trusted};
use super::provider::{Provider, plain};

/// Maximum length of the base64 text in bytes. Real documents have about 1,500.
pub(crate) const DOCUMENT_LIMIT: usize = 16 * 1024;

/// Maximum number of signed attributes. AWS signs four; OpenSSL adds a fifth.
const ATTRIBUTE_LIMIT: usize = 16;

const ID_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ID_SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const CONTENT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.3");
const MESSAGE_DIGEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.4");
const ALGORITHM_PROTECTION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.52");
pub(super) const ID_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
pub(super) const SHA256_WITH_RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.11");

const PROVIDER: Provider = Provider {
    name: "aws",
    is_account: |text| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit()),
    is_id: |text| text.strip_prefix("i-").is_some_and(|id| plain(id, b"-")),
    is_image: |text| text.strip_prefix("ami-").is_some_and(|id| plain(id, b"-")),
    is_zone: Some(|text| plain(text, b"-")),
    signs_launch: true,
    region_of,
    instance: "an AWS instance is called aws:ACCOUNT:ID, where ACCOUNT has 12 digits and ID looks like i-0123456789abcdef0",
};

/// Returns the region of a zone. A region ends with its first number: `eu-west-1a` is in `eu-west-1`, `us-gov-west-1a`
/// in `us-gov-west-1`, and the local zone `us-west-2-lax-1a` in `us-west-2`.
fn region_of(zone: &str) -> String {
    let begins_with_digit = |part: &&str| part.starts_with(|first: char| first.is_ascii_digit());
    let parts = zone.split('-').position(|part| begins_with_digit(&part)).map_or(3, |place| place + 1);
    let parts: Vec<&str> = zone.split('-').take(parts).collect();
    parts.join("-").trim_end_matches(|end: char| end.is_ascii_lowercase()).to_owned()
}

/// AWS instance identity documents as a kind of evidence.
pub(super) struct IdentityDocument;

impl Kind for IdentityDocument {
    fn kind(&self) -> EvidenceKind {
        EvidenceKind::AwsInstanceIdentity
    }

    fn verify(&self, parts: &[&[u8]], roots: &[Vec<u8>], _: &EvidenceExpectation) -> Result<Proof, EvidenceError> {
        let [document] = parts else { return Err(EvidenceError::Malformed { part: "the parts of the evidence" }) };
        let pinned: Vec<_> = roots.iter().filter_map(|der| PinnedCertificate::from_der(der).ok()).collect();
        Ok(Proof::of(verify(document, &pinned)?.facts()))
    }

    fn read_trusted(&self, file: &[u8], _: Option<&str>) -> Result<Vec<Vec<u8>>, CertificateError> {
        certificate::read_pinned(file)
    }

    fn describe(&self, root: &[u8]) -> Result<Trusted, CertificateError> {
        Ok(Trusted::of(&PinnedCertificate::from_der(root)?, false))
    }

    fn provider(&self) -> Option<&'static Provider> {
        Some(&PROVIDER)
    }
}

/// Verifies a document in the form that the metadata service serves, base64 with or without line breaks, and returns
/// its fields.
///
/// This is a pure function: the same bytes and pinned certificates give the same result everywhere.
pub fn verify(pkcs7_base64: &[u8], pinned: &[PinnedCertificate]) -> Result<AwsDocument, EvidenceError> {
    if pkcs7_base64.len() > DOCUMENT_LIMIT {
        return Err(EvidenceError::TooLarge { size: pkcs7_base64.len(), limit: DOCUMENT_LIMIT });
    }
    let signed = signed_data(&unwrap_base64(pkcs7_base64)?)?;
    let content = content(&signed.encap_content_info)?;
    let signer = only_signer(&signed)?;
    let attributes = signed_attributes(signer)?;

    check_content(attributes, content)?;
    algorithm_protection(attributes)?;

    let certificate = check_signature(signer, attributes, pinned)?;
    AwsDocument::parse(content, certificate.fingerprint())
}

fn unwrap_base64(text: &[u8]) -> Result<Vec<u8>, EvidenceError> {
    let mut joined = Vec::with_capacity(text.len());
    for line in text.split(|byte| *byte == b'\n') {
        joined.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line));
    }
    BASE64.decode(&joined).map_err(|_| EvidenceError::Base64)
}

/// Reads the outer structure of a PKCS#7 message, which must contain signed data. Returns it with the message in DER.
pub(super) fn content_info(message: &[u8]) -> Result<(Vec<u8>, ContentInfo), EvidenceError> {
    let ber::Transcoded { der, rest } = ber::to_der(message)?;
    if !rest.is_empty() {
        return Err(EvidenceError::TrailingBytes { count: rest.len() });
    }
    let info = ContentInfo::from_der(&der).map_err(|_| EvidenceError::Malformed { part: "ContentInfo" })?;
    if info.content_type != ID_SIGNED_DATA {
        return Err(EvidenceError::Unsupported { part: "contentType of ContentInfo", oid: info.content_type });
    }
    Ok((der, info))
}

/// Reads the structure of a message, which must be in its canonical form after the conversion from BER.
fn signed_data(message: &[u8]) -> Result<SignedData, EvidenceError> {
    let (der, info) = content_info(message)?;
    let malformed = |_| EvidenceError::Malformed { part: "SignedData" };
    let signed: SignedData = info.content.decode_as().map_err(malformed)?;
    // The parser sorts sets and drops default values. A message that differs from its re-encoding is not canonical.
    let again = ContentInfo { content_type: ID_SIGNED_DATA, content: Any::encode_from(&signed).map_err(malformed)? };
    if again.to_der().map_err(malformed)? != der {
        return Err(EvidenceError::Malformed { part: "SignedData" });
    }

    if signed.version != CmsVersion::V1 {
        return Err(EvidenceError::Malformed { part: "version of SignedData" });
    }
    if signed.certificates.is_some() {
        return Err(EvidenceError::Unexpected { part: "certificates" });
    }
    if signed.crls.is_some() {
        return Err(EvidenceError::Unexpected { part: "crls" });
    }
    match signed.digest_algorithms.as_slice() {
        [algorithm] => expect_algorithm(algorithm, &[ID_SHA256], "digestAlgorithms")?,
        _ => return Err(EvidenceError::Malformed { part: "digestAlgorithms" }),
    }
    Ok(signed)
}

pub(super) fn content(info: &EncapsulatedContentInfo) -> Result<&[u8], EvidenceError> {
    if info.econtent_type != ID_DATA {
        return Err(EvidenceError::Unsupported { part: "eContentType", oid: info.econtent_type });
    }
    let content = info.econtent.as_ref().ok_or(EvidenceError::Detached)?;
    let content = AnyRef::from(content)
        .decode_as::<OctetStringRef<'_>>()
        .map_err(|_| EvidenceError::Malformed { part: "eContent" })?;
    Ok(content.as_bytes())
}

fn only_signer(signed: &SignedData) -> Result<&SignerInfo, EvidenceError> {
    let [signer] = signed.signer_infos.0.as_slice() else {
        return Err(EvidenceError::SignerCount { count: signed.signer_infos.0.len() });
    };
    if signer.version != CmsVersion::V1 {
        return Err(EvidenceError::Malformed { part: "version of SignerInfo" });
    }
    expect_algorithm(&signer.digest_alg, &[ID_SHA256], "digestAlgorithm")?;
    expect_algorithm(&signer.signature_algorithm, &[SHA256_WITH_RSA, RSA_ENCRYPTION], "signatureAlgorithm")?;
    if signer.unsigned_attrs.is_some() {
        return Err(EvidenceError::Unexpected { part: "unsignedAttrs" });
    }
    Ok(signer)
}

/// Checks that an algorithm is in the list, and that its parameters are NULL, as AWS and OpenSSL write them, or absent
/// (RFC 5754).
pub(super) fn expect_algorithm(
    algorithm: &AlgorithmIdentifierOwned,
    accepted: &[ObjectIdentifier],
    part: &'static str,
) -> Result<(), EvidenceError> {
    if !accepted.contains(&algorithm.oid) {
        return Err(EvidenceError::Unsupported { part, oid: algorithm.oid });
    }
    match &algorithm.parameters {
        None => Ok(()),
        Some(parameters) if *parameters == Any::null() => Ok(()),
        Some(_) => Err(EvidenceError::Malformed { part }),
    }
}

/// Returns the signed attributes after checking that each type occurs at most once.
pub(super) fn signed_attributes(signer: &SignerInfo) -> Result<&SignedAttributes, EvidenceError> {
    let attributes = signer.signed_attrs.as_ref().ok_or(EvidenceError::MissingAttribute { name: "contentType" })?;
    if attributes.len() > ATTRIBUTE_LIMIT {
        return Err(EvidenceError::Malformed { part: "signedAttrs" });
    }
    // In DER order, equal types need not be adjacent, so compare all pairs.
    for (at, attribute) in attributes.iter().enumerate() {
        if attributes.iter().skip(at + 1).any(|later| later.oid == attribute.oid) {
            return Err(EvidenceError::Malformed { part: "signedAttrs" });
        }
    }
    Ok(attributes)
}

/// Checks that the signed attributes contain the type and the digest of the content.
pub(super) fn check_content(attributes: &SignedAttributes, content: &[u8]) -> Result<(), EvidenceError> {
    if attribute(attributes, CONTENT_TYPE, "contentType")?.decode_as::<ObjectIdentifier>() != Ok(ID_DATA) {
        return Err(EvidenceError::Malformed { part: "contentType" });
    }
    let signed_digest = attribute(attributes, MESSAGE_DIGEST, "messageDigest")?
        .decode_as::<OctetStringRef<'_>>()
        .map_err(|_| EvidenceError::Malformed { part: "messageDigest" })?;
    if signed_digest.as_bytes() != digest(&SHA256, content).as_ref() {
        return Err(EvidenceError::DigestMismatch);
    }
    Ok(())
}

fn find(attributes: &SignedAttributes, oid: ObjectIdentifier) -> Option<&[Any]> {
    attributes.iter().find(|attribute| attribute.oid == oid).map(|attribute| attribute.values.as_slice())
}

fn attribute<'a>(
    attributes: &'a SignedAttributes,
    oid: ObjectIdentifier,
    name: &'static str,
) -> Result<AnyRef<'a>, EvidenceError> {
    match find(attributes, oid).ok_or(EvidenceError::MissingAttribute { name })? {
        [value] => Ok(AnyRef::from(value)),
        _ => Err(EvidenceError::Malformed { part: name }),
    }
}

/// The attribute of RFC 6211, which repeats the algorithms under the signature.
#[derive(Sequence)]
struct AlgorithmProtection {
    digest_algorithm: AlgorithmIdentifierOwned,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT")]
    signature_algorithm: AlgorithmIdentifierOwned,
}

fn algorithm_protection(attributes: &SignedAttributes) -> Result<(), EvidenceError> {
    let name = "cmsAlgorithmProtection";
    if find(attributes, ALGORITHM_PROTECTION).is_none() {
        return Ok(());
    }
    let protection = attribute(attributes, ALGORITHM_PROTECTION, name)?
        .decode_as::<AlgorithmProtection>()
        .map_err(|_| EvidenceError::Malformed { part: name })?;
    expect_algorithm(&protection.digest_algorithm, &[ID_SHA256], name)?;
    expect_algorithm(&protection.signature_algorithm, &[SHA256_WITH_RSA, RSA_ENCRYPTION], name)
}

fn check_signature<'a>(
    signer: &SignerInfo,
    attributes: &SignedAttributes,
    pinned: &'a [PinnedCertificate],
) -> Result<&'a PinnedCertificate, EvidenceError> {
    let SignerIdentifier::IssuerAndSerialNumber(name) = &signer.sid else {
        return Err(EvidenceError::Unexpected { part: "subjectKeyIdentifier" });
    };
    let mut named = pinned
        .iter()
        .filter(|pinned| *pinned.issuer() == name.issuer && *pinned.serial() == name.serial_number)
        .peekable();
    if named.peek().is_none() {
        return Err(EvidenceError::UnknownSigner {
            issuer: name.issuer.to_string().chars().take(200).collect(),
            serial: name.serial_number.to_string(),
        });
    }
    // RFC 5652 section 5.4: the signature covers the DER of the attributes as a SET OF, without their implicit tag.
    let message = attributes.to_der().map_err(|_| EvidenceError::Malformed { part: "signedAttrs" })?;
    let signed = |pinned: &&PinnedCertificate| pinned.signed(&message, signer.signature.as_bytes());
    named.find(signed).ok_or(EvidenceError::BadSignature)
}
