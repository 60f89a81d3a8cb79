//! The values of a mask in a custodian's answer. They precede the rest of its plaintext, so one seal covers both.

use keymesh_custody::mask::SetValues;
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::SealError;
use keymesh_wire::sealing::recipient::{Open, Seal};
use keymesh_wire::secret::SecretBytes;
use rand_core::CryptoRng;

/// A recipient's key that adds values to everything that is sealed to it.
#[derive(Debug)]
pub struct WithValues<'a, K> {
    pub key: &'a K,
    /// `None` for a capsule without a mask.
    pub values: Option<&'a SetValues>,
}

impl<K: Seal> Seal for WithValues<'_, K> {
    fn seal(&self, info: &[u8], plaintext: &[u8], rng: &mut impl CryptoRng) -> Vec<u8> {
        match self.values {
            Some(values) => self.key.seal(info, &values.expose_before(plaintext), rng),
            None => self.key.seal(info, plaintext, rng),
        }
    }
}

/// The plaintext of an answer without its values. It stands in for the recipient's key, which has opened it already.
pub(crate) struct Rest(SecretBytes);

impl Open for Rest {
    fn open(&self, _: &[u8], _: &[u8]) -> Result<SecretBytes, SealError> {
        Ok(SecretBytes::copy_of(self.0.expose_secret()))
    }
}

/// Opens an answer and separates its values, of which it has none unless the capsule `is_masked`.
pub(crate) fn split(
    secret: &impl Open,
    binding: &PartialBinding,
    sealed: &[u8],
    is_masked: bool,
) -> Option<(SetValues, Rest)> {
    let plaintext = secret.open(&binding.bytes(), sealed).ok()?;
    if !is_masked {
        return Some((SetValues::default(), Rest(plaintext)));
    }
    let (values, rest) = SetValues::split(plaintext.expose_secret())?;
    Some((values, Rest(SecretBytes::copy_of(rest))))
}
