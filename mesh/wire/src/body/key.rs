//! Keyrings with their generations, and keys with their versions.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{EnvelopeRef, HybridGeneration, Owner};
use crate::ids::{
    BlobHash, DocumentId, KeyId, KeyringId, NamespaceId, Nonce, PrincipalId, RootId, StatementId, VersionId,
};
use crate::open::open_list;
use crate::sealing::hybrid::HybridPublic;
use crate::time::{Millis, WallTime};

/// The way in which a keyring's keys are protected, which cannot be changed later.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CustodyClass {
    /// Key versions are sealed to a generation's public key. A lessee opens the generation with a quorum of custodians
    /// and then releases keys alone.
    #[n(0)]
    Leased {
        #[n(0)]
        generation: Generation,
        /// The duration of a lease.
        #[n(1)]
        lease: Millis,
    },
    /// Each key version is a separate capsule, which a quorum of custodians opens directly for an agent.
    #[n(1)]
    Quorum,
}

/// One version of a leased keyring's wrapping key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Generation {
    /// Counted from 1.
    #[n(0)]
    pub number: u32,
    /// The X25519 public half, or the id of the hybrid one.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub public: [u8; 32],
    /// The capsule that contains the secret half.
    #[n(2)]
    pub capsule: BlobHash,
    /// Absent for an X25519 key pair, whose capsule has no mask.
    #[n(3)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hybrid: Option<HybridGeneration>,
}

impl Generation {
    pub fn hybrid_key(&self) -> Option<&HybridPublic> {
        self.hybrid.as_ref().map(|hybrid| &hybrid.key)
    }

    /// Returns the envelope of its capsule.
    pub fn envelope(&self) -> Option<EnvelopeRef> {
        self.hybrid.as_ref().map(|hybrid| hybrid.envelope)
    }

    /// Returns its capsule and the capsule's envelope.
    pub fn ciphertexts(&self) -> impl Iterator<Item = BlobHash> + use<> {
        [self.capsule].into_iter().chain(self.envelope().map(|envelope| envelope.hash))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewKeyring {
    /// A random value. Together with the document and the author it determines the keyring's id ([`keyring_id`]). The
    /// capsule can therefore be bound to the id before the statement exists, and no other author can claim the id.
    #[n(0)]
    pub nonce: Nonce,
    /// The namespace, which cannot be changed later.
    #[n(1)]
    pub namespace: NamespaceId,
    /// The name within the namespace.
    #[n(2)]
    pub name: String,
    /// The root that protects the keyring.
    #[n(3)]
    pub root: RootId,
    #[n(4)]
    pub class: CustodyClass,
}

/// A generation to add to a leased keyring. Its id is that of the statement. Its number is only for display, because
/// both sides of a partition may assign the same one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewGeneration {
    #[n(0)]
    pub keyring: KeyringId,
    /// The generation, whose number is above 1. A copy has the number of the original.
    #[n(1)]
    pub generation: Generation,
    /// The root that the capsule is sealed to; absent for the one that the keyring was created under.
    #[n(2)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<RootId>,
}

/// Identifies a generation of a keyring.
///
/// The number alone does not, because both sides of a partition can open a generation with the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
pub struct GenerationRef {
    #[n(0)]
    pub keyring: KeyringId,
    #[n(1)]
    pub number: u32,
    /// The statement that added the generation; absent for the first one, which was created with the keyring.
    #[n(2)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opened: Option<StatementId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewKey {
    /// A random value. Together with the document and the author it determines the key's id ([`key_id`]).
    #[n(0)]
    pub nonce: Nonce,
    #[n(1)]
    pub keyring: KeyringId,
    /// The name within the keyring.
    #[n(2)]
    pub name: String,
    /// The first version.
    #[n(3)]
    pub version: WrappedVersion,
    /// The machine that owns the key. The author must be its launcher, or an admin.
    #[n(4)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Box<Owner>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewVersion {
    #[n(0)]
    pub key: KeyId,
    /// The key's keyring, which determines whether the author may add a version.
    #[n(1)]
    pub keyring: KeyringId,
    #[n(2)]
    pub version: WrappedVersion,
}

/// A version of a key: its ciphertext and the generation that it is sealed to.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct WrappedVersion {
    /// A random id.
    #[n(0)]
    pub version: VersionId,
    /// The number of the generation that the version is sealed to; 0 in a quorum keyring.
    #[n(1)]
    pub generation: u32,
    /// The ciphertext or capsule, which is in the erasable store.
    #[n(2)]
    pub ciphertext: BlobHash,
    /// The statement that added the generation; absent for the first one. In a quorum keyring, the root that the capsule is
    /// sealed to; absent for the one that the keyring was created under.
    #[n(3)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opened: Option<StatementId>,
    /// The origin of the key material; absent if the command line generated it.
    #[n(4)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<KeyOrigin>,
    /// The envelope of the capsule's mask, or the one to a hybrid generation; absent for a version without this protection.
    #[n(5)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub envelope: Option<EnvelopeRef>,
}

open_list! {
    /// The origin of key material that the command line did not generate.
    KeyOrigin, others "origin";
    /// A user imported it, and decides when another version is needed. No fingerprint is stored, because readers of the
    /// document could test guesses with it.
    0 Imported "imported";
}

impl WrappedVersion {
    /// Returns its ciphertext and its envelope.
    pub fn ciphertexts(&self) -> impl Iterator<Item = BlobHash> + use<> {
        [self.ciphertext].into_iter().chain(self.envelope.map(|envelope| envelope.hash))
    }

    /// Returns the generation that the version is sealed to. A quorum keyring has one for each root, with the number 0.
    pub fn sealed_to(&self, keyring: KeyringId) -> GenerationRef {
        GenerationRef { keyring, number: self.generation, opened: self.opened }
    }
}

/// The states of a key (NIST SP 800-57 part 1, section 7), in the only order in which they can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub enum KeyState {
    /// Released if a policy permits it.
    #[n(0)]
    Active,
    /// Temporarily not released.
    #[n(1)]
    Suspended,
    /// No longer released, but its ciphertexts are kept.
    #[n(2)]
    Deactivated,
    /// Known to an unauthorised party, or suspected to be.
    #[n(3)]
    Compromised,
    /// All its ciphertexts are erased and never accepted again.
    #[n(4)]
    Destroyed,
}

/// A change of a key's state.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct KeyStateChange {
    #[n(0)]
    pub key: KeyId,
    /// The key's keyring, which determines whether the author may change the state.
    #[n(1)]
    pub keyring: KeyringId,
    /// The new state.
    #[n(2)]
    pub state: KeyState,
    /// True for a destruction that rests only on a lack of use. A sign that the key is wanted turns it into a suspension.
    #[n(3)]
    #[cbor(default, skip_if = "super::is_false")]
    #[serde(default, skip_serializing_if = "super::is_false")]
    pub is_unused: bool,
}

/// The end of one version of a key, which then no longer keeps its root in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct VersionEnd {
    #[n(0)]
    pub key: KeyId,
    #[n(1)]
    pub version: VersionId,
    /// True if it rests only on a lack of use, so that a request for the version stops it.
    #[n(2)]
    pub is_unused: bool,
}

/// The progress of a [`VersionEnd`] that is in effect. Of several for one version, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// A request for the version has stopped it.
    #[n(0)]
    Stopped,
    /// The version ends with the first block from this time on, or with a later one.
    #[n(1)]
    After(#[n(0)] WallTime),
    /// The version has ended, and nodes refuse it.
    #[n(2)]
    Final,
}

/// Returns the id of the keyring that `author` creates with `nonce` in `document`.
pub fn keyring_id(document: &DocumentId, author: &PrincipalId, nonce: &Nonce) -> KeyringId {
    KeyringId::from_bytes(claimed_id("keymesh keyring id v1", document, author, nonce))
}

/// Returns the id of the key that `author` creates with `nonce` in `document`.
pub fn key_id(document: &DocumentId, author: &PrincipalId, nonce: &Nonce) -> KeyId {
    KeyId::from_bytes(claimed_id("keymesh key id v1", document, author, nonce))
}

fn claimed_id(domain: &str, document: &DocumentId, author: &PrincipalId, nonce: &Nonce) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(domain.as_bytes());
    hash.update(document.as_bytes());
    hash.update(author.as_bytes());
    hash.update(nonce.as_bytes());
    hash.finalize().into()
}

/// Statements of one author that deactivated keys, or marked them as compromised.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Deactivations {
    #[n(0)]
    pub author: PrincipalId,
    #[n(1)]
    pub statements: Vec<StatementId>,
}

impl Deactivations {
    pub fn new(author: PrincipalId, statements: Vec<StatementId>) -> Self {
        Self { author, statements }
    }
}
