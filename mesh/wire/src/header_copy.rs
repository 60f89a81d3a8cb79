//! Copies of volumes' headers, which machines store in the mesh so that they can rebuild a destroyed header.
//!
//! A copy contains the volume's own key and the header's metadata, encrypted with the key that the mesh releases for the
//! volume. So only a release opens it. A signing key that is derived from the volume's own key names the copy and signs
//! each change. So a node cannot replace or remove a copy that it cannot open, and a disk keeps its copy when it moves to
//! another machine.

use hkdf::Hkdf;
use minicbor::{Decode, Encode};
use rand_core::CryptoRng;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::codec::base64;
use crate::envelope::{EnvelopeError, Signable, Verified};
use crate::ids::{BlobHash, KeyId, PrincipalId, TenantId, VersionId};
use crate::sealing::{self, SealError};
use crate::secret::{Secret32, SecretBytes, wipe_stack_after};
use crate::sign::{Identity, SIGNATURE_BYTES};
use crate::time::WallTime;

/// The first bytes of a [`SealedHeader`].
const MAGIC: &[u8; 8] = b"kmhdrv1\n";

/// A new copy of a volume's header, or the removal of its copy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeaderChange {
    /// The key that opens the volume.
    #[n(0)]
    pub key: KeyId,
    /// The public half of [`volume_identity`].
    #[n(1)]
    pub volume: PrincipalId,
    /// The agent that makes the change.
    #[n(2)]
    pub agent: PrincipalId,
    /// Of all changes for a key and a volume, the one with the latest time counts.
    #[n(3)]
    pub time: WallTime,
    /// The hash of the [`SealedHeader`], or `None` to remove the copy.
    #[n(4)]
    pub ciphertext: Option<BlobHash>,
}

impl Signable for HeaderChange {
    const DOMAIN: &'static str = "keymesh header copy v1";
    const LIMIT: usize = 256;

    fn signer(&self) -> PrincipalId {
        self.volume
    }
}

/// A change with the volume's signature.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedHeaderChange {
    #[n(0)]
    pub change: HeaderChange,
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "base64")]
    pub signature: Vec<u8>,
}

impl SignedHeaderChange {
    /// Signs a change with the identity of the volume that it names.
    pub fn sign(change: HeaderChange, volume: &Identity) -> Self {
        let signed = Verified::sign(change, volume);
        Self { signature: signed.signature().to_vec(), change: signed.into_payload() }
    }

    /// Verifies the signature.
    ///
    /// # Errors
    /// [`EnvelopeError`].
    pub fn verify(&self) -> Result<(), EnvelopeError> {
        let signature = <&[u8; SIGNATURE_BYTES]>::try_from(&self.signature[..]);
        let signature = signature.map_err(|_| EnvelopeError::Envelope("the signature has a wrong length"))?;
        Verified::from_parts(self.change.clone(), signature).map(drop)
    }
}

/// Returns the identity that signs the changes of a volume's copy under `key`. `volume_key` encrypts the volume's data.
pub fn volume_identity(key: &KeyId, volume_key: &[u8]) -> Identity {
    Identity::from_seed(derive(volume_key, b"keymesh header copy signer v1", key))
}

/// An encrypted copy: a magic number, the volume and the version of the key in plain, then the encrypted content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealedHeader<'b> {
    pub volume: PrincipalId,
    /// The version of the key that opens the copy.
    pub version: VersionId,
    /// The part that is not encrypted. The encryption authenticates it.
    plain: &'b [u8],
    sealed: &'b [u8],
}

impl<'b> SealedHeader<'b> {
    /// Encrypts `content` with `data_key`, which is this version of `key`.
    pub fn seal(
        (key, version): (&KeyId, &VersionId),
        data_key: &[u8],
        volume: &PrincipalId,
        content: &SecretBytes,
        rng: &mut impl CryptoRng,
    ) -> Vec<u8> {
        let plain = [&MAGIC[..], volume.as_bytes(), version.as_bytes()].concat();
        let sealed = sealing::seal_at_rest(&content_key(key, data_key), &plain, content.expose_secret(), rng);
        [plain, sealed].concat()
    }

    /// Reads the plain part of a copy. Returns `None` if the bytes are something else.
    pub fn read(bytes: &'b [u8]) -> Option<Self> {
        let (volume, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (version, sealed) = rest.split_first_chunk()?;
        let (volume, version) = (PrincipalId::from_bytes(*volume), VersionId::from_bytes(*version));
        Some(Self { volume, version, plain: &bytes[..bytes.len() - sealed.len()], sealed })
    }

    /// Returns true if `bytes` are a copy of this volume's header, of a permitted size.
    pub fn is_of(bytes: &[u8], volume: &PrincipalId) -> bool {
        let is_small = bytes.len() <= crate::limits::HEADER_COPY_BYTES;
        is_small && SealedHeader::read(bytes).is_some_and(|copy| copy.volume == *volume)
    }

    /// Decrypts the content.
    ///
    /// # Errors
    /// [`SealError::Refused`] for another key or altered bytes.
    pub fn open(&self, key: &KeyId, data_key: &[u8]) -> Result<SecretBytes, SealError> {
        sealing::open_at_rest(&content_key(key, data_key), self.plain, self.sealed)
    }
}

fn content_key(key: &KeyId, data_key: &[u8]) -> Secret32 {
    derive(data_key, b"keymesh header copy content v1", key)
}

fn derive(secret: &[u8], label: &[u8], key: &KeyId) -> Secret32 {
    Secret32::build(|bytes| {
        let expanded =
            wipe_stack_after(|| Hkdf::<Sha256>::new(None, secret).expand_multi_info(&[label, key.as_bytes()], bytes));
        assert!(expanded.is_ok(), "HKDF can expand to 32 bytes");
    })
}

/// Asks a node to store or remove a copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreHeaderCopy {
    pub tenant: TenantId,
    pub signed: SignedHeaderChange,
    /// The [`SealedHeader`] that the change names; empty for a removal.
    #[serde(with = "base64")]
    pub ciphertext: Vec<u8>,
}

/// Asks a node for the copies under one key, ordered by volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FindHeaderCopies {
    pub tenant: TenantId,
    pub key: KeyId,
    /// The first volume to return, which need not exist.
    #[serde(default)]
    pub from: Option<PrincipalId>,
    /// The maximum number of volumes. Nodes return at most [`crate::limits::HEADER_COPIES_PAGE`].
    pub limit: usize,
}

/// A page of copies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HeaderCopies {
    pub copies: Vec<HeaderCopy>,
    /// The first volume of the next page, if there is one.
    pub next: Option<PrincipalId>,
}

/// The last change of a volume's copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HeaderCopy {
    pub change: HeaderChange,
    /// The [`SealedHeader`]. It is empty if the copy was removed, or if the node has not received it yet.
    #[serde(with = "base64")]
    pub ciphertext: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::SeedableRng as _;

    use super::*;

    const KEY: KeyId = KeyId::from_bytes([1; KeyId::LEN]);
    const OTHER_KEY: KeyId = KeyId::from_bytes([2; KeyId::LEN]);

    #[test]
    fn only_the_released_key_opens_an_unchanged_copy() {
        let (volume, version) =
            (volume_identity(&KEY, &[7; 64]).principal(), VersionId::from_bytes([3; VersionId::LEN]));
        let content = SecretBytes::copy_of(b"the volume's key");
        let bytes =
            SealedHeader::seal((&KEY, &version), &[9; 32], &volume, &content, &mut ChaCha8Rng::seed_from_u64(1));
        let open = |bytes: &[u8], key, data_key: &[u8]| SealedHeader::read(bytes)?.open(key, data_key).ok();
        assert!(open(&bytes, &KEY, &[9; 32]).is_some_and(|opened| opened.ct_eq(&content)));
        assert!(SealedHeader::is_of(&bytes, &volume));
        assert!(open(&bytes, &KEY, &[8; 32]).is_none() && open(&bytes, &OTHER_KEY, &[9; 32]).is_none());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(open(&changed, &KEY, &[9; 32]).is_none(), "byte {at} changed");
            assert!(open(&bytes[..at], &KEY, &[9; 32]).is_none(), "cut at {at}");
        }
    }

    #[test]
    fn a_change_needs_the_volumes_own_key() {
        let (own, other) = (volume_identity(&KEY, &[7; 64]), volume_identity(&KEY, &[8; 64]));
        let (volume, agent, ciphertext) = (own.principal(), other.principal(), Some(BlobHash::of(b"copy")));
        let change = HeaderChange { key: KEY, volume, agent, time: WallTime(5), ciphertext };
        let signed = SignedHeaderChange::sign(change.clone(), &own);
        assert_eq!(signed.verify(), Ok(()));
        let forged = [
            HeaderChange { key: OTHER_KEY, ..change.clone() },
            HeaderChange { volume: other.principal(), ..change.clone() },
            HeaderChange { time: WallTime(6), ..change.clone() },
            HeaderChange { ciphertext: None, ..change },
        ];
        for change in forged {
            assert!(SignedHeaderChange { change, ..signed.clone() }.verify().is_err());
        }
        assert!(SignedHeaderChange { signature: vec![0; 3], ..signed }.verify().is_err());
    }
}
