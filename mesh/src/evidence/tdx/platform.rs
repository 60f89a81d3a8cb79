//! The certificate of a platform (PCK), in which Intel names its family and the versions of its firmware.

use der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef};
use der::{Decode as _, Sequence};
use x509_cert::Certificate;
use x509_cert::name::Name;

use crate::evidence::error::EvidenceError;

/// Intel's extension. The last number of a field's identifier says what it contains.
const EXTENSION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113741.1.13.1");
const VERSIONS: u32 = 2;
const ENCLAVE_ID: u32 = 3;
const FAMILY: u32 = 4;
/// The field that follows the 16 components in [`VERSIONS`].
const ENCLAVE_VERSION: u32 = 17;

/// The content of a platform's certificate, which is not verified yet.
pub(super) struct Platform<'c> {
    pub der: &'c [u8],
    pub issuer: Name,
    pub key: Vec<u8>,
    /// The FMSPC.
    pub family: Vec<u8>,
    /// The security versions of the processor's components.
    pub components: Vec<u8>,
    /// The id and the security version of the enclave that uses the certificate's key (PCE).
    pub enclave_id: Vec<u8>,
    pub enclave_version: u16,
}

#[derive(Sequence)]
struct Field<'c> {
    id: ObjectIdentifier,
    value: AnyRef<'c>,
}

impl<'c> Platform<'c> {
    pub fn read(der: &'c [u8]) -> Result<Self, EvidenceError> {
        Self::parse(der).ok_or(EvidenceError::Malformed { part: "the platform's certificate" })
    }

    fn parse(der: &'c [u8]) -> Option<Self> {
        let body = Certificate::from_der(der).ok()?.tbs_certificate;
        let extension = body.extensions?.into_iter().find(|extension| extension.extn_id == EXTENSION)?;
        let fields = Vec::<Field<'_>>::from_der(extension.extn_value.as_bytes()).ok()?;
        let bytes = |number| Some(field(&fields, number)?.decode_as::<OctetStringRef<'_>>().ok()?.as_bytes().to_vec());
        let versions: Vec<Field<'_>> = field(&fields, VERSIONS)?.decode_as().ok()?;
        let component = |number| field(&versions, number)?.decode_as::<u8>().ok();
        Some(Self {
            der,
            issuer: body.issuer,
            key: body.subject_public_key_info.subject_public_key.as_bytes()?.to_vec(),
            family: bytes(FAMILY)?,
            components: (1..=16).map(component).collect::<Option<_>>()?,
            enclave_id: bytes(ENCLAVE_ID)?,
            enclave_version: field(&versions, ENCLAVE_VERSION)?.decode_as().ok()?,
        })
    }
}

fn field<'c>(fields: &[Field<'c>], number: u32) -> Option<AnyRef<'c>> {
    fields.iter().find(|field| field.id.arcs().last() == Some(number)).map(|field| field.value)
}
