//! Shares of a set secret for recovery holders.
//!
//! A backup consists of one Shamir share for each holder, sealed to the holder's X-Wing key. All randomness is derived from
//! the secret, so every member of the set computes the same bytes, and verifies a backup by comparing them.

use curve25519_dalek::Scalar;
use keymesh_kem::xwing::{CIPHERTEXT, decapsulate, encapsulate_to};
use sha2::{Sha256, Sha512};
use zeroize::Zeroizing;

use super::Secret;
use super::cipher::{Cipher, NONCE};
use crate::hash::FramedHash;
use crate::schedule::TAG_LEN;
use crate::suite::Ristretto;

/// Length of the part of a backup for one holder, in bytes.
pub(crate) const SHARE_BYTES: usize = CIPHERTEXT + NONCE + 32 + TAG_LEN;

/// Returns the backup of a secret for holders with these X-Wing keys, or `None` if the secret or a key is invalid. `context`
/// names the secret and the holders.
pub fn create(secret: &[u8; 32], context: &[u8], threshold: u8, holders: &[&[u8]]) -> Option<Vec<u8>> {
    let constant = scalar(secret)?;
    let derive = |purpose: &str, number: u8| {
        let hash = FramedHash::<Sha512>::new::<Ristretto>(purpose).part(secret).part(context).list(holders);
        Zeroizing::new(hash.part(&[threshold, number]).wide())
    };
    let coefficient = |degree| Scalar::from_bytes_mod_order_wide(&derive("backup coefficient", degree));
    let coefficients: Zeroizing<Vec<Scalar>> = Zeroizing::new((1..threshold).map(coefficient).collect());
    let mut backup = Vec::with_capacity(SHARE_BYTES * holders.len());
    for (holder, key) in (1..=u8::MAX).zip(holders) {
        let rest = coefficients.iter().rev().fold(Scalar::ZERO, |sum, next| (sum + next) * Scalar::from(holder));
        let share = Zeroizing::new(rest + *constant);
        let (ciphertext, shared) = encapsulate_to(key, &derive("backup encapsulation", holder))?;
        backup.extend(ciphertext);
        backup.extend(cipher(&shared, context, holder).encrypt(share.as_bytes()));
    }
    Some(backup)
}

/// Opens the share of a holder, counted from 1, with the seed of the holder's X-Wing key.
pub fn open(seed: &[u8; 32], context: &[u8], holder: u8, backup: &[u8]) -> Option<Secret> {
    let part = backup.as_chunks::<SHARE_BYTES>().0.get(usize::from(holder.checked_sub(1)?))?;
    let (ciphertext, sealed) = part.split_first_chunk()?;
    let share = cipher(&*decapsulate(seed, ciphertext)?, context, holder).decrypt(sealed)?;
    <[u8; 32]>::try_from(share.as_slice()).ok().map(Zeroizing::new)
}

/// Combines the shares of distinct holders. The caller compares the result with the set's public key, because too few or
/// false shares give another secret.
pub fn combine(shares: &[(u8, &[u8; 32])]) -> Option<Secret> {
    let mut secret = Zeroizing::new(Scalar::ZERO);
    for (holder, share) in shares {
        let others = shares.iter().filter(|(other, _)| other != holder).map(|(other, _)| Scalar::from(*other));
        let weight: Scalar = others.map(|other| other * (other - Scalar::from(*holder)).invert()).product();
        *secret += weight * *scalar(share)?;
    }
    Some(Zeroizing::new(secret.to_bytes()))
}

fn scalar(bytes: &[u8; 32]) -> Option<Zeroizing<Scalar>> {
    Option::from(Scalar::from_canonical_bytes(*bytes)).map(Zeroizing::new)
}

fn cipher(shared: &[u8; 32], context: &[u8], holder: u8) -> Cipher<NONCE> {
    Cipher::new(shared, FramedHash::<Sha256>::new::<Ristretto>("backup share").part(context).part(&[holder]).digest())
}
