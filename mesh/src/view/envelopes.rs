//! The secrets with which a node opens envelopes: a custodian's set secrets, and the seed of a leased generation.
//!
//! A decapsulation takes longer than the rest of a release, and many keys share an envelope, so the results are cached in
//! locked memory. They are wiped together with the secrets from which they follow.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use keymesh_custody::mask::{Envelope, Secret, open_version};
use keymesh_wire::body::{Generation, HybridGeneration};
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::sealing::hybrid::HybridSecret;
use keymesh_wire::sealing::{self, SealError, SealingSecret};
use keymesh_wire::secret::{Secret32, SecretBytes, wipe_deep_stack_after, wipe_stack_after};

use crate::cold_store::Ciphertexts;

/// Maximum number of cached results of one opener. A full cache is cleared.
const MAX_OPENED: usize = 1024;

/// A custodian's set secrets, by the statement that offered their public keys.
pub type SetSecrets = BTreeMap<StatementId, Arc<EnvelopeOpener>>;

/// The seeds of some X-Wing keys, by their places in envelopes.
#[derive(Debug, Default)]
pub struct EnvelopeOpener {
    seeds: BTreeMap<u8, Secret32>,
    opened: Mutex<BTreeMap<(BlobHash, u8), Secret32>>,
}

impl EnvelopeOpener {
    pub fn new<'s>(seeds: impl IntoIterator<Item = (u8, &'s [u8; 32])>) -> Self {
        Self { seeds: seeds.into_iter().map(|(set, seed)| (set, locked(seed))).collect(), opened: Mutex::default() }
    }

    /// Returns the sets whose secrets it has, as one bit for each.
    pub fn sets(&self) -> u64 {
        self.seeds.keys().fold(0, |sets, set| sets | 1 << set)
    }

    /// Returns the secrets, to be sealed by the caller.
    pub(crate) fn expose_secrets(&self) -> impl Iterator<Item = (u8, &[u8; 32])> {
        self.seeds.iter().map(|(set, seed)| (*set, seed.expose_secret()))
    }

    /// Returns what the author of an envelope encapsulated to a set. Calls `read` for the envelope unless this is cached.
    pub fn open(&self, envelope: &BlobHash, set: u8, read: impl FnOnce() -> Option<Arc<[u8]>>) -> Option<Secret> {
        let cache = || self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&(*envelope, set)) {
            return Some(Secret::new(*known.expose_secret()));
        }
        let (seed, bytes) = (self.seeds.get(&set)?, read()?);
        let secret = wipe_deep_stack_after(|| Envelope::from_bytes(&bytes)?.open(set, seed.expose_secret()))?;
        let mut cache = cache();
        if cache.len() >= MAX_OPENED {
            cache.clear();
        }
        cache.insert((*envelope, set), locked(&secret));
        Some(secret)
    }
}

/// The secret key of a generation.
#[derive(Debug)]
pub enum GenerationSecret {
    Classical(SealingSecret),
    Hybrid(EnvelopeOpener),
}

impl GenerationSecret {
    /// Reads the content of a generation's capsule. Returns `None` if it does not belong to the published public key.
    pub fn of(generation: &Generation, payload: &[u8]) -> Option<Self> {
        let seed = <&[u8; 32]>::try_from(payload).ok()?;
        if generation.hybrid.is_none() {
            let secret = SealingSecret::from_secret(locked(seed));
            return (*secret.public().as_bytes() == generation.public).then_some(Self::Classical(secret));
        }
        let id = HybridGeneration::id_of(HybridSecret::from_secret(locked(seed)).public());
        (id == generation.public).then(|| Self::Hybrid(EnvelopeOpener::new([(0, seed)])))
    }

    /// Returns the content of the generation's capsule, to be sealed by the caller.
    pub fn expose_secret(&self) -> &[u8; 32] {
        match self {
            Self::Classical(secret) => secret.expose_secret().expose_secret(),
            Self::Hybrid(opener) => opener.seeds[&0].expose_secret(),
        }
    }

    /// Opens a version that is sealed to the generation. Its `envelope` is among `blobs`.
    ///
    /// # Errors
    /// [`SealError::Refused`] for every cause.
    pub fn open(
        &self,
        label: &[u8],
        ciphertext: &[u8],
        envelope: Option<BlobHash>,
        blobs: &Ciphertexts,
    ) -> Result<SecretBytes, SealError> {
        match (self, envelope) {
            (Self::Classical(secret), None) => sealing::open_again_with(secret, label, &[], ciphertext),
            (Self::Hybrid(opener), Some(envelope)) => {
                let secret = opener.open(&envelope, 0, || blobs.get(&envelope)).ok_or(SealError::Refused)?;
                let version = wipe_stack_after(|| open_version(&secret, label, envelope.as_bytes(), ciphertext));
                version.map(|version| SecretBytes::copy_of(&version)).ok_or(SealError::Refused)
            }
            (Self::Classical(_), Some(_)) | (Self::Hybrid(_), None) => Err(SealError::Refused),
        }
    }
}

fn locked(secret: &[u8; 32]) -> Secret32 {
    Secret32::build(|out| out.copy_from_slice(secret))
}
