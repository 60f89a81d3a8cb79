//! The reasons why evidence is rejected.

use der::asn1::ObjectIdentifier;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use keymesh_wire::token::FormError;
pub(super) use keymesh_wire::token::clip;

use super::ber::BerError;
use super::snp::SnpError;
use super::tdx::TdxError;

/// A reason to reject evidence. Each is the fault of the machine that presents it, and permanent for these bytes and
/// these roots.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvidenceError {
    /// The tenant does not accept machines that only a launch ticket names.
    #[error("the tenant does not accept machines that only a launch ticket names")]
    NoJoins,
    /// The evidence is longer than any genuine document.
    #[error("evidence of {size} bytes is over the limit of {limit}")]
    TooLarge { size: usize, limit: usize },
    /// The text is not base64 in lines.
    #[error("the evidence is not padded base64")]
    Base64,
    /// The decoded bytes are not BER.
    #[error("the evidence is not BER: {0}")]
    Ber(#[from] BerError),
    #[error("{count} bytes follow the signed message")]
    TrailingBytes { count: usize },
    /// A part of the structure does not parse or is not in canonical form.
    #[error("{part} is malformed")]
    Malformed {
        /// The part, as RFC 5652 names it.
        part: &'static str,
    },
    /// A part has a type, version or algorithm that the provider does not use.
    #[error("{part} is {oid}, which is not accepted here")]
    Unsupported {
        part: &'static str,
        /// The identifier found there.
        oid: ObjectIdentifier,
    },
    /// The message has an optional part that could be changed without breaking the signature.
    #[error("{part} is not expected in an identity document")]
    Unexpected { part: &'static str },
    /// The message has no signer or more than one.
    #[error("{count} signers where exactly one is expected")]
    SignerCount { count: usize },
    /// The signature is detached: the document itself is missing.
    #[error("the signed message does not contain the document")]
    Detached,
    #[error("the signed attribute {name} is missing")]
    MissingAttribute {
        /// Its name in RFC 5652.
        name: &'static str,
    },
    /// The signed digest does not match the document.
    #[error("the signed digest is not the document's")]
    DigestMismatch,
    /// The message names a certificate that is not pinned.
    #[error("no pinned certificate is issued by `{issuer}` with serial number {serial}")]
    UnknownSigner {
        /// The issuer in the message, cut after 200 characters.
        issuer: String,
        /// The serial number in the message, in hex pairs.
        serial: String,
    },
    /// The signature is invalid for the pinned key.
    #[error("the signature is invalid for the pinned key")]
    BadSignature,
    /// The signed document is not one JSON object.
    #[error("the signed document is not a JSON object")]
    NotJson,
    /// A field appears twice, so two parsers could read different documents.
    #[error("the document's field `{field}` appears twice")]
    RepeatedField {
        /// The field's name, cut after 80 characters.
        field: String,
    },
    #[error("the document's field `{field}` is missing")]
    MissingField { field: &'static str },
    /// A field is not a string.
    #[error("the document's field `{field}` is not a string")]
    FieldType { field: &'static str },
    /// The value of a field has an invalid form.
    #[error("the document's field `{field}` has the unusable value `{value}`")]
    FieldValue {
        field: &'static str,
        /// Its value, cut after 80 characters.
        value: String,
    },
    /// The signed fields cannot be read.
    #[error("the signed fields cannot be read: {0}")]
    Fields(String),
    /// The token contains no instance, because it was requested in its short form.
    #[error("the token names no instance; request it with format=full")]
    ShortToken,
    /// The signature algorithm is not accepted.
    #[error("the signature is made with `{name}`, which is not accepted here")]
    Algorithm {
        /// Its name, cut after 80 characters.
        name: String,
    },
    /// No trusted key signed the evidence.
    #[error("none of the {trusted} trusted keys signed it; {ended} more are trusted, but not valid at this time")]
    UnknownKey {
        /// Number of trusted keys that were tried.
        trusted: usize,
        /// Number of trusted keys that were skipped because their certificate is not valid now.
        ended: usize,
    },
    /// No chain leads from the signing certificate to a trusted root.
    #[error("the signing certificate does not lead to a trusted root: {0}")]
    Chain(webpki::Error),
    /// The chain of Azure's signing certificate is incomplete.
    #[error("neither the evidence nor the tenant has the certificate of `{issuer}`")]
    MissingIssuer {
        /// The name that the last certificate claims as its issuer, cut after 80 characters.
        issuer: String,
    },
    /// The signing certificate does not belong to the provider's metadata service.
    #[error("the signing certificate is for `{names}` and not for the provider's metadata service")]
    SignerName {
        /// The names in the certificate, cut after 80 characters.
        names: String,
    },
    /// The evidence has expired or is not valid yet.
    #[error("it is valid from {} to {}, and the time is {}", rfc3339::format(*from), rfc3339::format(*until), rfc3339::format(*now))]
    NotNow {
        /// Start of its validity.
        from: WallTime,
        /// End of its validity.
        until: WallTime,
        /// The custodian's time.
        now: WallTime,
    },
    /// The evidence was made for another agent, tenant or launch ticket.
    #[error("it was made for `{found}`, which is not this enrolment or request")]
    OtherEnrolment {
        /// The challenge in the evidence, cut after 80 characters.
        found: String,
    },
    /// The evidence contains a quote, but the launch ticket names no TPM.
    #[error("the launch ticket names no TPM, so a quote proves nothing")]
    NoTpm,
    /// The quote comes from another TPM than the one that the launch ticket names.
    #[error("the quote comes from another TPM than the one that the launch ticket names")]
    OtherTpm,
    /// The launch ticket names a TPM, but the evidence contains no quote.
    #[error("the launch ticket names a TPM, but the evidence contains no quote from it")]
    NoQuote,
    /// The measurements lack a register that policies can read.
    #[error("the evidence lacks register {number} of the TPM; keymesh-agent includes all required registers")]
    MissingRegister { number: i128 },
    #[error(transparent)]
    Tdx(#[from] TdxError),
    #[error(transparent)]
    Snp(#[from] SnpError),
    /// The report of the processor does not cover the paravisor's claims.
    #[error("the processor's report does not name the TPM that made the quote")]
    OtherClaims,
    /// The evidence contains reports of both Intel and AMD.
    #[error("the evidence comes from two kinds of processors")]
    TwoProcessors,
    /// This version does not know this kind of evidence.
    #[error("evidence of kind {0} is not known here")]
    UnknownKind(EvidenceKind),
    /// The evidence contains two pieces of one kind.
    #[error("there are two pieces of kind {0}")]
    Repeated(EvidenceKind),
    /// No piece identifies the instance.
    #[error("no piece of evidence identifies the instance")]
    NoInstance,
    /// Two pieces each identify an instance.
    #[error("{first} and {second} cannot be combined, because each identifies an instance")]
    TwoIdentities {
        /// One of the two kinds.
        first: EvidenceKind,
        second: EvidenceKind,
    },
    /// The pieces refer to different instances.
    #[error("{kind} refers to `{found}`, but the instance is {instance}")]
    OtherInstance {
        /// The kind of the piece that refers to another instance.
        kind: EvidenceKind,
        /// The instance that it refers to, cut after 80 characters.
        found: String,
        /// The instance that the evidence identifies.
        instance: String,
    },
}

impl EvidenceError {
    /// Returns true if the bytes are invalid regardless of who signed them. This depends only on the bytes, so telling
    /// it to the sender reveals nothing about the tenant.
    pub(crate) fn is_unreadable(&self) -> bool {
        match self {
            Self::TooLarge { .. }
            | Self::Base64
            | Self::Ber(_)
            | Self::TrailingBytes { .. }
            | Self::Malformed { .. }
            | Self::Unsupported { .. }
            | Self::Unexpected { .. }
            | Self::SignerCount { .. }
            | Self::Detached
            | Self::MissingAttribute { .. }
            | Self::Algorithm { .. }
            | Self::UnknownKind(_)
            | Self::MissingRegister { .. }
            | Self::Repeated(_) => true,
            Self::NoJoins
            | Self::DigestMismatch
            | Self::UnknownSigner { .. }
            | Self::BadSignature
            | Self::NotJson
            | Self::RepeatedField { .. }
            | Self::MissingField { .. }
            | Self::FieldType { .. }
            | Self::FieldValue { .. }
            | Self::Fields(_)
            | Self::ShortToken
            | Self::UnknownKey { .. }
            | Self::Chain(_)
            | Self::MissingIssuer { .. }
            | Self::SignerName { .. }
            | Self::NotNow { .. }
            | Self::OtherEnrolment { .. }
            | Self::NoTpm
            | Self::OtherTpm
            | Self::NoQuote
            | Self::Tdx(_)
            | Self::Snp(_)
            | Self::OtherClaims
            | Self::TwoProcessors
            | Self::NoInstance
            | Self::TwoIdentities { .. }
            | Self::OtherInstance { .. } => false,
        }
    }
}

impl From<FormError> for EvidenceError {
    fn from(error: FormError) -> Self {
        match error {
            FormError::TooLarge { size, limit } => Self::TooLarge { size, limit },
            FormError::Malformed { part } => Self::Malformed { part },
            FormError::Extension => Self::Unexpected { part: "crit" },
            FormError::Algorithm { name } => Self::Algorithm { name },
            FormError::Claims(problem) => Self::Fields(problem),
            FormError::Missing { .. } => Self::Fields(error.to_string()),
        }
    }
}
