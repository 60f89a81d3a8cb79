//! Types for secret bytes (I10).
//!
//! Guarantees: the bytes are wiped on drop; `Debug` prints only the type's name; a secret cannot accidentally be
//! cloned, compared with `==`, ordered or serialised; every read is visible as `expose_secret` at the call site;
//! comparison takes constant time. A [`Secret`] also stays at one address in locked memory that is excluded from dumps
//! ([`arena`]). Moving it moves a pointer, so no copies remain on stacks.
//!
//! Callers are responsible for the copies that they make from `expose_secret`. Cryptographic crates also make copies
//! internally; [`wipe_stack_after`] wipes the stack after them.

use std::convert::Infallible;
use std::fmt;

use rand_core::CryptoRng;
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop};

#[allow(unsafe_code)] // Locked pages exist only through system calls; every block says why it is sound.
pub mod arena;

/// `N` secret bytes in locked memory; `N` is at most 64.
pub struct Secret<const N: usize> {
    slot: arena::Slot,
}

/// 32 secret bytes: a private key, a data key, a seed.
pub type Secret32 = Secret<32>;

/// 64 secret bytes: the longest data key, as two AES-256 keys of XTS.
pub type Secret64 = Secret<64>;

impl<const N: usize> Secret<N> {
    /// Length in bytes.
    pub const LEN: usize = {
        assert!(N <= arena::SLOT, "a secret fits into a slot");
        N
    };

    /// Moves `bytes` to locked memory and wipes the original.
    pub fn from_array(bytes: &mut [u8; N]) -> Self {
        let secret = Self::build(|out| out.copy_from_slice(&*bytes));
        bytes.zeroize();
        secret
    }

    /// Copies the `N` bytes of `bytes`, which the caller keeps; `None` for any other length.
    pub fn from_secret_bytes(bytes: &SecretBytes) -> Option<Self> {
        let bytes: &[u8; N] = bytes.expose_secret().try_into().ok()?;
        Some(Self::build(|out| out.copy_from_slice(bytes)))
    }

    /// Draws `N` bytes from `rng` directly into locked memory.
    pub fn random(rng: &mut impl CryptoRng) -> Self {
        Self::build(|out| rng.fill_bytes(out))
    }

    /// Creates a secret that `fill` writes in place, starting from zero bytes. Key derivation thus leaves no copy
    /// elsewhere.
    pub fn build(fill: impl FnOnce(&mut [u8; N])) -> Self {
        let filled: Result<Self, Infallible> = Self::try_build(|out| {
            fill(out);
            Ok(())
        });
        match filled {
            Ok(secret) => secret,
            Err(never) => match never {},
        }
    }

    /// Creates a secret like [`Secret32::build`], with a `fill` that can fail. After a failure, its partial output is
    /// wiped.
    ///
    /// # Errors
    /// The error of `fill`.
    pub fn try_build<E>(fill: impl FnOnce(&mut [u8; N]) -> Result<(), E>) -> Result<Self, E> {
        let mut slot = arena::Arena::process();
        let (bytes, _) = slot.bytes_mut()[..].split_at_mut(Self::LEN);
        let bytes = bytes.try_into().expect("the length it was split at");
        fill(bytes)?;
        Ok(Self { slot })
    }

    /// Returns the secret bytes. The caller is responsible for every copy.
    pub fn expose_secret(&self) -> &[u8; N] {
        let (bytes, _) = self.slot.bytes().split_at(Self::LEN);
        bytes.try_into().expect("the length it was split at")
    }

    /// Compares two secrets in constant time.
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.expose_secret().ct_eq(other.expose_secret()).into()
    }
}

impl<const N: usize> fmt::Debug for Secret<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret{N}")
    }
}

// The slot wipes itself.
impl<const N: usize> ZeroizeOnDrop for Secret<N> {}

/// Secret bytes of any length, wiped on drop: data keys, passphrases and opened payloads.
///
/// Up to 64 bytes are kept in locked memory, like those of a [`Secret`]; longer secrets are on the heap.
pub struct SecretBytes {
    place: Place,
}

enum Place {
    Locked(arena::Slot, usize),
    // It never grows after construction, because growing would leave an unwiped copy.
    Heap(Vec<u8>),
}

impl SecretBytes {
    /// Takes ownership of `bytes` and wipes their allocation, either now or together with the secret.
    pub fn from_vec(mut bytes: Vec<u8>) -> Self {
        if bytes.len() > arena::SLOT {
            return Self { place: Place::Heap(bytes) };
        }
        let secret = Self::copy_of(&bytes);
        bytes.zeroize();
        secret
    }

    /// Takes ownership of a text such as a passphrase.
    pub fn from_string(text: String) -> Self {
        Self::from_vec(text.into_bytes())
    }

    /// Copies `bytes`, and leaves the original as it is.
    pub fn copy_of(bytes: &[u8]) -> Self {
        Self::build(bytes.len(), |out| out.copy_from_slice(bytes))
    }

    /// Copies `bytes` and wipes the original.
    pub fn from_slice(bytes: &mut [u8]) -> Self {
        let secret = Self::copy_of(bytes);
        bytes.zeroize();
        secret
    }

    /// Creates a secret of `len` bytes that `fill` writes in place, starting from zeros.
    pub fn build(len: usize, fill: impl FnOnce(&mut [u8])) -> Self {
        if len > arena::SLOT {
            let mut bytes = vec![0; len];
            fill(&mut bytes);
            return Self { place: Place::Heap(bytes) };
        }
        let mut slot = arena::Arena::process();
        fill(&mut slot.bytes_mut()[..len]);
        Self { place: Place::Locked(slot, len) }
    }

    /// Returns the secret bytes. The caller is responsible for every copy.
    pub fn expose_secret(&self) -> &[u8] {
        match &self.place {
            Place::Locked(slot, len) => &slot.bytes()[..*len],
            Place::Heap(bytes) => bytes,
        }
    }

    /// Returns the secret as text if it is valid UTF-8.
    pub fn expose_str(&self) -> Option<&str> {
        std::str::from_utf8(self.expose_secret()).ok()
    }

    /// Returns the length in bytes, which is not secret.
    pub fn len(&self) -> usize {
        self.expose_secret().len()
    }

    /// Returns true if the secret has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Compares two secrets in a time that depends only on their lengths.
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.expose_secret().ct_eq(other.expose_secret()).into()
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretBytes")
    }
}

impl Drop for SecretBytes {
    fn drop(&mut self) {
        match &mut self.place {
            // The slot wipes itself.
            Place::Locked(..) => {}
            Place::Heap(bytes) => bytes.zeroize(),
        }
    }
}

impl ZeroizeOnDrop for SecretBytes {}

/// Runs `work` and then wipes the 8 KiB of stack below the caller, where cryptographic crates leave blocks of
/// plaintext.
pub fn wipe_stack_after<T>(work: impl FnOnce() -> T) -> T {
    wipe_words_after::<1024, T>(work)
}

/// Like [`wipe_stack_after`], but wipes 128 KiB, because ML-KEM expands its keys on the stack, and opening a capsule
/// takes more than 8 KiB unless it is optimised.
pub fn wipe_deep_stack_after<T>(work: impl FnOnce() -> T) -> T {
    wipe_words_after::<{ 16 * 1024 }, T>(work)
}

fn wipe_words_after<const WORDS: usize, T>(work: impl FnOnce() -> T) -> T {
    #[inline(never)]
    fn apart<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
    #[inline(never)]
    fn wipe<const WORDS: usize>() {
        // `black_box` forces the compiler to write the zeros.
        std::hint::black_box(&mut [0_u64; WORDS]);
    }
    let done = apart(work);
    wipe::<WORDS>();
    done
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    #[test]
    fn the_original_of_a_secret_is_wiped() {
        let mut source = [7; 32];
        let secret = Secret32::from_array(&mut source);
        assert_eq!(secret.expose_secret(), &[7; 32]);
        assert_eq!(source, [0; 32]);

        let mut source = *b"correct horse";
        let secret = SecretBytes::from_slice(&mut source);
        assert_eq!(secret.expose_str(), Some("correct horse"));
        assert_eq!(source, [0; 13]);
    }

    #[test]
    fn short_and_long_secrets_keep_their_bytes() {
        for len in [0, 1, 64, 65, 1000] {
            let bytes: Vec<u8> = (0..=255).cycle().take(len).collect();
            let secret = SecretBytes::from_vec(bytes.clone());
            assert_eq!((secret.expose_secret(), secret.len()), (&*bytes, len));
            assert_eq!(matches!(secret.place, Place::Locked(..)), len <= 64);
        }
    }

    #[test]
    fn printing_a_secret_shows_its_type_only() {
        let secret = Secret32::build(|out| out.fill(0x41));
        assert_eq!(format!("{secret:?} {:?}", SecretBytes::from_string("AAAA".into())), "Secret32 SecretBytes");
    }

    #[test]
    fn comparison_covers_all_bytes() {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let secret = Secret32::random(&mut rng);
        let same = Secret32::build(|out| out.copy_from_slice(secret.expose_secret()));
        let other = Secret32::build(|out| {
            out.copy_from_slice(secret.expose_secret());
            out[31] ^= 1;
        });
        assert!(secret.ct_eq(&same));
        assert!(!secret.ct_eq(&other));
        assert!(!SecretBytes::from_vec(vec![1, 2]).ct_eq(&SecretBytes::from_vec(vec![1, 2, 3])));
    }

    #[test]
    fn a_secret_accepts_only_bytes_of_its_length() {
        assert!(Secret32::from_secret_bytes(&SecretBytes::from_vec(vec![1; 31])).is_none());
        let secret = Secret32::from_secret_bytes(&SecretBytes::from_vec(vec![1; 32])).expect("32 bytes");
        assert_eq!(secret.expose_secret(), &[1; 32]);
        let secret = Secret64::from_secret_bytes(&SecretBytes::from_vec(vec![2; 64])).expect("64 bytes");
        assert_eq!((secret.expose_secret(), format!("{secret:?}").as_str()), (&[2; 64], "Secret64"));
    }

    #[test]
    fn a_failed_build_keeps_nothing() {
        assert_eq!(Secret32::try_build(|_| Err("no")).err(), Some("no"));
    }
}
