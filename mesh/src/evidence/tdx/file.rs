//! One of Intel's files: a certificate, a revocation list, or signed JSON.
//!
//! The root signs authorities, the signer and a revocation list. An authority signs platforms and a revocation list. The
//! signer signs JSON. No other signature counts, so the key of a platform cannot vouch for any file.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use data_encoding::{HEXUPPER, HEXUPPER_PERMISSIVE};
use der::asn1::BitString;
use der::{Decode as _, Encode};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::time::WallTime;
use keymesh_wire::{limits, rfc3339, text};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use x509_cert::Certificate;
use x509_cert::crl::CertificateList;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::name::Name;

use super::error::TdxFileError;
use super::is_signed;
use super::ratings::{Enclave, Hex, Levels};
use crate::evidence::certificate::{self, CertificateError, validity, wall_time};
use crate::evidence::error::clip;
use crate::evidence::kind::{Edition, Trusted};

/// A part of the name of the certificate that signs JSON.
const SIGNER_NAME: &str = "SGX TCB Signing";

const LIST_BEGINS: &str = "-----BEGIN X509 CRL-----";

/// A parsed file whose signature is not verified yet.
pub(super) struct File<'f> {
    pub bytes: &'f [u8],
    pub content: Content<'f>,
    /// The start and the end of its validity.
    pub validity: (WallTime, WallTime),
}

pub(super) enum Content<'f> {
    Certificate(Position, Certificate),
    Revocations(CertificateList),
    Levels(Signed<'f>, Levels),
    Enclave(Signed<'f>, Enclave),
}

/// The position of a certificate in Intel's hierarchy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    Root,
    Authority,
    Signer,
}

/// JSON with Intel's signature over its exact bytes.
pub(super) struct Signed<'f> {
    text: &'f str,
    signature: Vec<u8>,
    /// The number of Intel's security review on which the ratings are based.
    review: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response<'f> {
    #[serde(borrow, alias = "enclaveIdentity")]
    tcb_info: &'f RawValue,
    signature: Hex,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heading {
    id: String,
    version: u64,
    issue_date: String,
    next_update: String,
    tcb_evaluation_data_number: u64,
}

impl<'f> File<'f> {
    /// Parses a file in the form in which tenants store it: JSON or DER.
    pub fn parse(bytes: &'f [u8]) -> Result<Self, CertificateError> {
        if bytes.len() > limits::INTEL_FILE_BYTES {
            return Err(TdxFileError::TooLarge { size: bytes.len() }.into());
        }
        if bytes.starts_with(b"{") {
            return Ok(Self::json(bytes)?);
        }
        if let Ok(list) = CertificateList::from_der(bytes) {
            let from = wall_time(list.tbs_cert_list.this_update);
            let until = list.tbs_cert_list.next_update.map_or(from, wall_time);
            return Ok(Self { bytes, content: Content::Revocations(list), validity: (from, until) });
        }
        let certificate = Certificate::from_der(bytes)?;
        let body = &certificate.tbs_certificate;
        let is_authority = matches!(body.get::<BasicConstraints>(), Ok(Some((_, constraints))) if constraints.ca);
        let position = match (is_authority, body.subject.to_string()) {
            (true, _) if body.subject == body.issuer => Position::Root,
            (true, _) => Position::Authority,
            (false, subject) if subject.contains(SIGNER_NAME) => Position::Signer,
            (false, subject) => return Err(TdxFileError::OtherCertificate { subject: clip(&subject) }.into()),
        };
        Ok(Self { bytes, validity: validity(&certificate), content: Content::Certificate(position, certificate) })
    }

    fn json(bytes: &'f [u8]) -> Result<Self, TdxFileError> {
        let wrong = |error: serde_json::Error| TdxFileError::Json(clip(&error.to_string()));
        let response: Response<'_> = serde_json::from_slice(bytes).map_err(wrong)?;
        let text = response.tcb_info.get();
        let heading: Heading = serde_json::from_str(text).map_err(wrong)?;
        let time = |text: &str| {
            rfc3339::parse(text).ok_or_else(|| TdxFileError::Json(format!("invalid time `{}`", clip(text))))
        };
        let validity = (time(&heading.issue_date)?, time(&heading.next_update)?);
        let signed = Signed { text, signature: response.signature.0, review: heading.tcb_evaluation_data_number };
        // The same key signs the files for SGX. Only the id tells them apart, because the outer name is not signed.
        let content = match (heading.id.as_str(), heading.version) {
            ("TDX", 3) => Content::Levels(signed, serde_json::from_str(text).map_err(wrong)?),
            ("TD_QE", 2) => Content::Enclave(signed, serde_json::from_str(text).map_err(wrong)?),
            (id, version) => return Err(TdxFileError::OtherProduct { id: clip(id), version }),
        };
        Ok(Self { bytes, content, validity })
    }

    /// Returns what the file contains. All editions of a file have the same subject.
    pub fn subject(&self) -> String {
        match &self.content {
            Content::Certificate(_, certificate) => certificate.tbs_certificate.subject.to_string(),
            Content::Revocations(list) => revocations_by(&list.tbs_cert_list.issuer),
            Content::Levels(_, levels) => levels_of(&levels.fmspc.0),
            Content::Enclave(..) => ENCLAVE.to_owned(),
        }
    }

    /// Returns the edition, or `None` for a certificate. The review counts before the date, because Intel also publishes
    /// the ratings of earlier reviews with new dates.
    pub fn edition(&self) -> Option<Edition> {
        let number = match &self.content {
            Content::Certificate(..) => return None,
            Content::Revocations(_) => 0,
            Content::Levels(signed, _) | Content::Enclave(signed, _) => signed.review,
        };
        Some(Edition { number, issued: self.validity.0 })
    }

    pub fn describe(&self) -> Trusted {
        let edition = self.edition();
        Trusted { subject: self.subject(), validity: Some(self.validity), ends: edition.is_some(), edition }
    }

    /// Returns the file's position and certificate, if it is one.
    pub fn certificate(&self) -> Option<(Position, &Certificate)> {
        match &self.content {
            Content::Certificate(position, certificate) => Some((*position, certificate)),
            Content::Revocations(_) | Content::Levels(..) | Content::Enclave(..) => None,
        }
    }

    /// Returns true if this is a certificate that may sign `other`, and did so. Nothing vouches for a root.
    pub fn has_signed(&self, other: &File<'_>) -> bool {
        let Some((position, certificate)) = self.certificate() else { return false };
        let body = &certificate.tbs_certificate;
        let key = body.subject_public_key_info.subject_public_key.raw_bytes();
        match (position, &other.content) {
            (Position::Root, Content::Certificate(Position::Authority | Position::Signer, issued)) => {
                issued.tbs_certificate.issuer == body.subject
                    && is_issued(key, &issued.tbs_certificate, &issued.signature)
            }
            (Position::Root | Position::Authority, Content::Revocations(list)) => {
                list.tbs_cert_list.issuer == body.subject && is_issued(key, &list.tbs_cert_list, &list.signature)
            }
            (Position::Signer, Content::Levels(signed, _) | Content::Enclave(signed, _)) => {
                is_signed(key, signed.text.as_bytes(), &signed.signature)
            }
            _ => false,
        }
    }

    /// Returns true if two editions of a file differ only in their dates, or two certificates have the same name and key.
    pub(crate) fn says_the_same_as(&self, other: &File<'_>) -> bool {
        let without_dates = |signed: &Signed<'_>| {
            let mut fields: Map<String, Value> = serde_json::from_str(signed.text).ok()?;
            fields.retain(|name, _| !matches!(name.as_str(), "issueDate" | "nextUpdate"));
            Some(fields)
        };
        match (&self.content, &other.content) {
            (Content::Certificate(_, one), Content::Certificate(_, other)) => {
                let (one, other) = (&one.tbs_certificate, &other.tbs_certificate);
                one.subject == other.subject && one.subject_public_key_info == other.subject_public_key_info
            }
            (Content::Revocations(one), Content::Revocations(other)) => serials(one) == serials(other),
            (Content::Levels(one, _), Content::Levels(other, _))
            | (Content::Enclave(one, _), Content::Enclave(other, _)) => without_dates(one) == without_dates(other),
            _ => false,
        }
    }
}

/// The subject of the quoting enclave's identity.
pub(super) const ENCLAVE: &str = "the identity of the quoting enclave";

/// Returns the subject of the levels of a family of platforms.
pub(super) fn levels_of(family: &[u8]) -> String {
    format!("the levels of platform family (FMSPC) {}", HEXUPPER.encode(family))
}

/// Returns the subject of a revocation list.
pub(super) fn revocations_by(issuer: &Name) -> String {
    format!("the revocations by {issuer}")
}

/// Returns the serial numbers that a list revokes, sorted.
pub(super) fn serials(list: &CertificateList) -> Vec<&[u8]> {
    let revoked = list.tbs_cert_list.revoked_certificates.iter().flatten();
    let mut serials: Vec<&[u8]> = revoked.map(|revoked| revoked.serial_number.as_bytes()).collect();
    serials.sort_unstable();
    serials
}

fn is_issued(key: &[u8], body: &impl Encode, signature: &BitString) -> bool {
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key);
    body.to_der().is_ok_and(|body| key.verify(&body, signature.raw_bytes()).is_ok())
}

/// Returns true if `known` is a certificate that vouches for `new`, regardless of any clock.
pub(super) fn vouches(known: &[u8], new: &[u8]) -> bool {
    let known = Some(known).filter(|known| !known.starts_with(b"{")).and_then(|known| File::parse(known).ok());
    let known = known.filter(|known| known.certificate().is_some());
    known.is_some_and(|known| File::parse(new).is_ok_and(|new| known.has_signed(&new)))
}

/// Reads a download from Intel: JSON, a revocation list in DER or PEM, certificates, or the headers of a response,
/// which contain certificates. Returns its files in the form that [`File::parse`] reads, roots first.
pub(super) fn read_published(download: &[u8]) -> Result<Vec<Vec<u8>>, CertificateError> {
    let mut files = unpack(download)?;
    files.iter().try_for_each(|file| File::parse(file).map(drop))?;
    let is_root =
        |file: &[u8]| File::parse(file).is_ok_and(|file| matches!(file.certificate(), Some((Position::Root, _))));
    files.sort_by_cached_key(|file| (!is_root(file), file.clone()));
    files.dedup();
    Ok(files)
}

/// Returns true if a download has a form that only Intel's files have, or names Intel's authorities.
pub(in crate::evidence) fn is_intels(download: &[u8]) -> bool {
    let has = |file: &[u8], part: &str| file.windows(part.len()).any(|found| found == part.as_bytes());
    let is_named =
        |file: &Vec<u8>| ["\"tcbInfo\"", "\"enclaveIdentity\"", "Intel SGX"].iter().any(|part| has(file, part));
    unpack(download).is_ok_and(|files| files.iter().any(is_named))
}

fn unpack(download: &[u8]) -> Result<Vec<Vec<u8>>, CertificateError> {
    let Ok(carried) = CarriedText::decode(download) else { return unpack_der(download) };
    let text = carried.expose_str();
    if carried.is_like_json() {
        return Ok(vec![text.trim().as_bytes().to_vec()]);
    }
    if let Some((_, rest)) = text.split_once(LIST_BEGINS) {
        let list = rest.split_once("-----END").and_then(|(list, _)| text::from_base64(list));
        return Ok(vec![list.ok_or(keymesh_wire::certificates::CertificatesError::Damaged)?]);
    }
    certificate::read_file(unescape(text).as_bytes())
}

/// Resolves the escapes of URLs, with which headers contain PEM.
fn unescape(text: &str) -> String {
    let mut parts = text.split('%');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let byte = part.get(..2).and_then(|digits| HEXUPPER_PERMISSIVE.decode(digits.as_bytes()).ok()?.pop());
        let byte = byte.filter(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
        let (first, rest) = byte.map_or(('%', part), |byte| (char::from(byte), &part[2..]));
        plain.push(first);
        plain.push_str(rest);
    }
    plain
}

fn unpack_der(download: &[u8]) -> Result<Vec<Vec<u8>>, CertificateError> {
    if CertificateList::from_der(download).is_ok() {
        Ok(vec![download.to_vec()])
    } else {
        certificate::read_file(download)
    }
}
