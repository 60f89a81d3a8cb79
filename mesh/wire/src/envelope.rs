//! Signed envelopes: COSE_Sign1 (RFC 9052) with one signer and no unprotected headers.
//!
//! A payload can be read only through [`Verified`], which requires a valid signature by the key that the payload itself
//! names. Each kind of payload has a domain string that the signature covers (as COSE's external data), so a signature
//! made for one purpose is invalid for any other.

use std::ops::Deref;

use coset::{CborSerializable, CoseSign1, CoseSign1Builder, Header, HeaderBuilder, iana};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::codec::{self, CodecError};
use crate::ids::PrincipalId;
use crate::sign::{self, Identity, SIGNATURE_BYTES, Signer, SigningError};

/// The maximum number of bytes that an envelope adds to its payload: headers, lengths and the signature.
pub const ENVELOPE_OVERHEAD: usize = 96;

/// A payload that can be signed.
pub trait Signable: Encode<()> + for<'b> Decode<'b, ()> {
    /// Distinguishes this kind of payload from all others.
    const DOMAIN: &'static str;
    /// The maximum size of a payload, in bytes.
    const LIMIT: usize;

    /// Returns the principal that must sign the payload.
    fn signer(&self) -> PrincipalId;
}

/// The reason why an envelope is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// Not a COSE_Sign1 structure in its canonical form.
    #[error("not a canonical COSE_Sign1 envelope: {0}")]
    Envelope(&'static str),
    /// The payload does not decode.
    #[error("payload: {0}")]
    Payload(#[from] CodecError),
    /// The signature was not made by the named signer over this payload for this purpose.
    #[error("the signature of {signer} is invalid for {domain}")]
    Signature {
        /// The principal that should have signed.
        signer: PrincipalId,
        /// The domain string of the expected kind of payload.
        domain: &'static str,
    },
}

/// A payload whose signature has been verified, with the exact bytes of its envelope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified<T> {
    payload: T,
    digest: [u8; 32],
    bytes: Vec<u8>,
}

impl<T: Signable> Verified<T> {
    /// Signs `payload`. The identity must be the signer that the payload names.
    pub fn sign(payload: T, identity: &Identity) -> Self {
        match Self::sign_by(payload, identity) {
            Ok(signed) => signed,
            Err(never) => unreachable!("an identity in memory can always sign: {never}"),
        }
    }

    /// Signs `payload` like [`Verified::sign`], with a key that may be outside this process.
    ///
    /// # Errors
    /// [`SigningError`].
    pub fn sign_by(payload: T, signer: &dyn Signer) -> Result<Self, SigningError> {
        assert_eq!(payload.signer(), signer.principal(), "a payload is signed by the principal it names");
        let encoded = codec::encode(&payload);
        let digest = digest::<T>(&encoded);
        let envelope = unsigned(encoded)
            .try_create_signature(T::DOMAIN.as_bytes(), |message| signer.signature(message).map(Vec::from))?
            .build();
        Ok(Self { payload, digest, bytes: to_bytes(envelope) })
    }

    /// Opens an envelope, which must be canonical, of this kind, and signed by the principal that its payload names.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        let limit = T::LIMIT + ENVELOPE_OVERHEAD;
        if bytes.len() > limit {
            return Err(CodecError::TooLong { got: bytes.len(), limit }.into());
        }
        let envelope = CoseSign1::from_slice(bytes).map_err(|_| EnvelopeError::Envelope("malformed"))?;
        if !envelope.unprotected.is_empty() {
            return Err(EnvelopeError::Envelope("unprotected headers present"));
        }
        if envelope.protected.header != protected_header() {
            return Err(EnvelopeError::Envelope("protected header is not exactly EdDSA"));
        }
        let Some(encoded) = envelope.payload.clone() else {
            return Err(EnvelopeError::Envelope("payload missing"));
        };
        let message = envelope.tbs_data(T::DOMAIN.as_bytes());
        let signature = envelope.signature.clone();
        // coset accepts non-minimal heads; accept only the bytes that we would write ourselves.
        let rebuilt = unsigned(encoded.clone()).signature(signature).build();
        if to_bytes(rebuilt) != bytes {
            return Err(EnvelopeError::Envelope("not in canonical form"));
        }
        let payload: T = codec::decode(&encoded, T::LIMIT)?;
        let signer = payload.signer();
        if !sign::verify(&signer, &message, &envelope.signature) {
            return Err(EnvelopeError::Signature { signer, domain: T::DOMAIN });
        }
        Ok(Self { digest: digest::<T>(&encoded), payload, bytes: bytes.to_vec() })
    }

    /// Reads an envelope from this node's own store **without checking its signature**, which would take longer than
    /// everything else that happens during a start.
    ///
    /// Use it only for bytes that this program received through [`Verified::from_bytes`] or [`Verified::sign`], and whose
    /// checksum it has kept since. All other input from peers, users and files must go through [`Verified::from_bytes`].
    /// The digest is computed from the payload as it is read, as in the other constructors.
    ///
    /// # Errors
    /// [`EnvelopeError`] if the bytes are not such an envelope.
    pub fn from_own_store(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        let encoded = payload_of(bytes).ok_or(EnvelopeError::Envelope("malformed"))?;
        let payload = codec::decode(encoded, T::LIMIT)?;
        Ok(Self { digest: digest::<T>(encoded), payload, bytes: bytes.to_vec() })
    }

    /// Reconstructs the envelope of a payload that both sides know, so that only the signature was sent.
    ///
    /// # Errors
    /// [`EnvelopeError::Signature`] if the signature is invalid.
    pub fn from_parts(payload: T, signature: &[u8; SIGNATURE_BYTES]) -> Result<Self, EnvelopeError> {
        let encoded = codec::encode(&payload);
        let digest = digest::<T>(&encoded);
        let envelope = unsigned(encoded).signature(signature.to_vec()).build();
        let signer = payload.signer();
        if !sign::verify(&signer, &envelope.tbs_data(T::DOMAIN.as_bytes()), signature) {
            return Err(EnvelopeError::Signature { signer, domain: T::DOMAIN });
        }
        Ok(Self { payload, digest, bytes: to_bytes(envelope) })
    }

    /// Returns only the signature, for [`Verified::from_parts`].
    pub fn signature(&self) -> [u8; SIGNATURE_BYTES] {
        // The signature is the last element of the array in the canonical form.
        match self.bytes.last_chunk() {
            Some(signature) => *signature,
            None => unreachable!("an envelope holds a signature"),
        }
    }

    /// Returns the SHA-256 over the domain and the exact payload bytes.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Returns the envelope in the form that is sent and stored.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the payload and the envelope.
    pub fn into_parts(self) -> (T, Vec<u8>) {
        (self.payload, self.bytes)
    }

    /// Returns the payload.
    pub fn into_payload(self) -> T {
        self.payload
    }
}

impl<T> Deref for Verified<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.payload
    }
}

/// Returns the only headers that an envelope has.
fn protected_header() -> Header {
    HeaderBuilder::new().algorithm(iana::Algorithm::EdDSA).build()
}

/// Starts an envelope with this payload, which then needs a signature.
fn unsigned(payload: Vec<u8>) -> CoseSign1Builder {
    CoseSign1Builder::new().protected(protected_header()).payload(payload)
}

/// Returns the payload in a COSE_Sign1 array: protected headers, unprotected headers, payload, signature.
fn payload_of(envelope: &[u8]) -> Option<&[u8]> {
    let mut decoder = minicbor::Decoder::new(envelope);
    let array = decoder.array().ok()?;
    decoder.bytes().ok()?;
    let unprotected = decoder.map().ok()?;
    let payload = decoder.bytes().ok()?;
    let signature = decoder.bytes().ok()?;
    let is_whole = decoder.position() == envelope.len() && signature.len() == SIGNATURE_BYTES;
    (is_whole && array == Some(4) && unprotected == Some(0)).then_some(payload)
}

fn to_bytes(envelope: CoseSign1) -> Vec<u8> {
    match envelope.to_vec() {
        Ok(bytes) => bytes,
        Err(never) => unreachable!("an envelope we built can be written: {never}"),
    }
}

fn digest<T: Signable>(encoded: &[u8]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update((T::DOMAIN.len() as u64).to_be_bytes());
    hash.update(T::DOMAIN.as_bytes());
    hash.update(encoded);
    hash.finalize().into()
}
