//! Seals capsules and versions of leased keys, for command lines, gateways and lessees.
//!
//! An envelope has about 1 kB for each set of custodians, so a process uses one for a day. Its secrets open the masks of
//! that day's capsules, and the leased versions themselves, and are wiped afterwards.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_custody::hardware::{StoredCapsule, TermKey};
use keymesh_custody::mask::Author;
use keymesh_custody::{CapsuleError, Ristretto, RootPublic};
use keymesh_wire::body::{EnvelopeRef, Generation, HybridGeneration};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::masks::SetKeys;
use keymesh_wire::sealing::hybrid::{HybridPublic, HybridSecret};
use keymesh_wire::sealing::{SealError, SealingPublic, SealingSecret, seal_to};
use keymesh_wire::secret::{Secret32, wipe_deep_stack_after};
use keymesh_wire::time::{Millis, WallTime};
use rand_core::CryptoRng;

/// Time for which an envelope is used.
const ENVELOPE_LIFE: Millis = Millis::seconds(24 * 3600);

/// The public keys of a root, which the caller has authenticated.
#[derive(Debug, Clone, Copy)]
pub struct Recipient<'r> {
    pub committees: &'r [RootPublic<Ristretto>],
    pub terms: &'r [TermKey],
    /// `None` for a capsule without a mask.
    pub sets: Option<&'r SetKeys>,
}

/// A ciphertext, with the envelope that nodes must store with it.
#[derive(Debug, Clone)]
pub struct Sealed {
    pub ciphertext: Vec<u8>,
    pub envelope: Option<(EnvelopeRef, Vec<u8>)>,
}

impl Sealed {
    /// Returns the envelope, as statements name it.
    pub fn named_envelope(&self) -> Option<EnvelopeRef> {
        self.envelope.as_ref().map(|(named, _)| *named)
    }

    /// Returns the generation whose capsule this is. It is hybrid if it has such a key, and the capsule has a mask.
    pub fn generation(&self, number: u32, public: [u8; 32], key: Option<&HybridPublic>) -> Generation {
        let hybrid = key.cloned().zip(self.named_envelope()).map(|(key, envelope)| HybridGeneration { key, envelope });
        Generation { number, public, capsule: BlobHash::of(&self.ciphertext), hybrid }
    }

    /// Returns the ciphertext and the envelope, to submit them.
    pub fn into_blobs(self) -> impl Iterator<Item = Vec<u8>> {
        [self.ciphertext].into_iter().chain(self.envelope.map(|(_, bytes)| bytes))
    }
}

/// The reason why nothing was sealed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SealingError {
    #[error(transparent)]
    Capsule(#[from] CapsuleError),
    #[error(transparent)]
    Key(#[from] SealError),
}

/// The envelopes with the times of their creation, by the id of their keys.
type Envelopes = BTreeMap<[u8; 32], (WallTime, Arc<Author>)>;

/// The envelopes that a process uses.
#[derive(Debug, Default)]
pub struct Authors(Mutex<Envelopes>);

impl Authors {
    /// Seals a payload to a root.
    ///
    /// # Errors
    /// [`SealingError`] for invalid keys or a payload that is too long.
    pub fn capsule(
        &self,
        to: Recipient<'_>,
        label: &[u8],
        payload: &[u8],
        now: WallTime,
        rng: &mut impl CryptoRng,
    ) -> Result<Sealed, SealingError> {
        let Some(sets) = to.sets else {
            let capsule = wipe_deep_stack_after(|| StoredCapsule::seal(label, to.committees, to.terms, payload, rng))?;
            return Ok(Sealed { ciphertext: capsule.to_bytes(), envelope: None });
        };
        let author = self.author(sets.edition.as_bytes(), &sets.keys, now, rng)?;
        let capsule = wipe_deep_stack_after(|| author.seal(label, to.committees, to.terms, payload, rng))?;
        Ok(with_envelope(capsule.to_bytes(), &author, sets.number))
    }

    /// Generates a generation of a leased keyring, which is hybrid if its capsule gets a mask. `label` returns the capsule's
    /// label for the generation's field `public`. Also returns the secret key.
    ///
    /// # Errors
    /// [`SealingError`] for invalid keys.
    pub fn generation(
        &self,
        to: Recipient<'_>,
        number: u32,
        label: impl FnOnce([u8; 32]) -> Vec<u8>,
        now: WallTime,
        rng: &mut impl CryptoRng,
    ) -> Result<(Generation, Sealed, Secret32), SealingError> {
        let secret = Secret32::random(rng);
        let copy = Secret32::build(|out| out.copy_from_slice(secret.expose_secret()));
        let (public, key) = if to.sets.is_some() {
            let key = HybridSecret::from_secret(copy).public().clone();
            (HybridGeneration::id_of(&key), Some(key))
        } else {
            (*SealingSecret::from_secret(copy).public().as_bytes(), None)
        };
        let sealed = self.capsule(to, &label(public), secret.expose_secret(), now, rng)?;
        Ok((sealed.generation(number, public, key.as_ref()), sealed, secret))
    }

    /// Seals a version of a key to a generation of its leased keyring.
    ///
    /// # Errors
    /// [`SealingError::Key`] if the generation has an invalid key.
    pub fn version(
        &self,
        to: &Generation,
        label: &[u8],
        version: &[u8],
        now: WallTime,
        rng: &mut impl CryptoRng,
    ) -> Result<Sealed, SealingError> {
        let Some(hybrid) = &to.hybrid else {
            let ciphertext = seal_to(&SealingPublic::from_bytes(to.public)?, label, &[], version, rng);
            return Ok(Sealed { ciphertext, envelope: None });
        };
        let author = self.author(&to.public, std::slice::from_ref(&hybrid.key), now, rng)?;
        let ciphertext = wipe_deep_stack_after(|| author.seal_version(label, version));
        Ok(with_envelope(ciphertext, &author, hybrid.envelope.edition))
    }

    /// Wipes the secrets of envelopes that are no longer used.
    pub fn forget_old(&self, now: WallTime) {
        self.lock().retain(|_, (created, _)| created.distance(now) < ENVELOPE_LIFE);
    }

    fn author(
        &self,
        id: &[u8; 32],
        keys: &[HybridPublic],
        now: WallTime,
        rng: &mut impl CryptoRng,
    ) -> Result<Arc<Author>, SealError> {
        self.forget_old(now);
        let mut envelopes = self.lock();
        if let Some((_, author)) = envelopes.get(id) {
            return Ok(author.clone());
        }
        let keys: Vec<&[u8]> = keys.iter().map(HybridPublic::as_bytes).collect();
        let author = Arc::new(wipe_deep_stack_after(|| Author::new(id, &keys, rng)).ok_or(SealError::HybridKey)?);
        envelopes.insert(*id, (now, author.clone()));
        Ok(author)
    }

    fn lock(&self) -> MutexGuard<'_, Envelopes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn with_envelope(ciphertext: Vec<u8>, author: &Author, edition: u32) -> Sealed {
    let named = EnvelopeRef { hash: BlobHash::from_bytes(*author.hash()), edition };
    Sealed { ciphertext, envelope: Some((named, author.envelope().to_vec())) }
}
