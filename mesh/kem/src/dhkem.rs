//! DHKEM(X25519, HKDF-SHA256) with the curve arithmetic of aws-lc.
//!
//! Guarantees: the results are identical to those of RFC 9180, section 4.1, as implemented by the `hpke` crate (the
//! tests compare both and open the CFRG's vectors), and all copies of private scalars are wiped. This second
//! implementation exists because a lessee opens one grant per release, and X25519 in aws-lc takes a third of the time
//! of `x25519-dalek`. The `hpke` crate still does the key derivation, the key schedule and the encryption.

use aws_lc_rs::agreement::{self, X25519};
use hpke::kdf::{HkdfSha256, Kdf as _};
use hpke::kem::{SharedSecret, X25519HkdfSha256 as Reference};
use hpke::{Deserializable, HpkeError, Kem, Serializable};
use rand_core::CryptoRng;
use subtle::{Choice, ConstantTimeEq};
use zeroize::Zeroizing;

type Public = <Reference as Kem>::PublicKey;
type Encapsulated = <Reference as Kem>::EncappedKey;

/// "KEM" and the mechanism's number (RFC 9180, section 4.1).
const SUITE: [u8; 5] = [b'K', b'E', b'M', 0x00, 0x20];

/// The mechanism.
#[derive(Debug)]
pub struct Dhkem;

/// A private scalar with its public half, which is also needed for receiving.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "it is secret")]
pub struct Private {
    scalar: Zeroizing<[u8; 32]>,
    public: [u8; 32],
    /// An encapsulated key with its shared secret, if that was computed before.
    known: Option<([u8; 32], Zeroizing<[u8; 32]>)>,
}

impl Private {
    /// Creates a key from a scalar and its known public half.
    pub fn with_public(scalar: &[u8; 32], public: [u8; 32]) -> Self {
        Self { scalar: Zeroizing::new(*scalar), public, known: None }
    }

    /// Adds the shared secret that [`Private::shared_with`] returned for `encapsulated`.
    pub fn knowing(self, encapsulated: [u8; 32], shared: Zeroizing<[u8; 32]>) -> Self {
        Self { known: Some((encapsulated, shared)), ..self }
    }

    /// Computes the secret shared with the sender of `encapsulated`; `None` if that is a point of small order.
    pub fn shared_with(&self, encapsulated: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
        let shared = shared_secret(&self.scalar, encapsulated, encapsulated, &self.public)?;
        let mut copy = Zeroizing::new([0; 32]);
        copy.copy_from_slice(&shared.0);
        Some(copy)
    }
}

impl ConstantTimeEq for Private {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.public.ct_eq(&other.public)
    }
}

impl Serializable for Private {
    type OutputSize = <<Reference as Kem>::PrivateKey as Serializable>::OutputSize;

    fn write_exact(&self, to: &mut [u8]) {
        to.copy_from_slice(&*self.scalar);
        to[0] &= 0xf8;
        to[31] = (to[31] & 0x7f) | 0x40;
    }
}

impl Deserializable for Private {
    fn from_bytes(bytes: &[u8]) -> Result<Self, HpkeError> {
        let scalar: Zeroizing<[u8; 32]> =
            Zeroizing::new(bytes.try_into().map_err(|_| HpkeError::IncorrectInputLength(32, bytes.len()))?);
        Ok(Self { public: public_half(&scalar), scalar, known: None })
    }
}

/// Computes the public half of `scalar`, clamped as in RFC 7748.
pub fn public_half(scalar: &[u8; 32]) -> [u8; 32] {
    let key = agreement::PrivateKey::from_private_key(&X25519, scalar).expect("32 bytes");
    let public = key.compute_public_key().expect("the public half of a scalar");
    public.as_ref().try_into().expect("32 bytes")
}

/// Computes the shared secret: ExtractAndExpand of RFC 9180 over X25519(`scalar`, `peer`), bound to both public keys.
///
/// Returns `None` if the peer's point is of small order, because the product is then zero for every scalar.
fn shared_secret(
    scalar: &[u8; 32],
    peer: &[u8; 32],
    encapsulated: &[u8; 32],
    recipient: &[u8; 32],
) -> Option<SharedSecret<Dhkem>> {
    let product = product(scalar, peer)?;
    let context = [&encapsulated[..], recipient].concat();
    let mut shared = SharedSecret::<Dhkem>::default();
    HkdfSha256::extract_and_expand(&*product, &SUITE, &context, &mut shared.0).ok()?;
    Some(shared)
}

/// Computes X25519(`scalar`, `peer`); `None` if it is zero.
///
/// The safe interface accepts only key pairs and recomputes the public half of each, which takes a sixth of the time
/// although it is already known here.
#[allow(unsafe_code)]
pub(crate) fn product(scalar: &[u8; 32], peer: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
    let mut product = Zeroizing::new([0; 32]);
    // SAFETY: the function reads 32 bytes from each of the last two pointers and writes 32 to the first, to which no
    // other reference exists. It keeps none of the pointers.
    let is_some = unsafe { aws_lc_sys::X25519(product.as_mut_ptr(), scalar.as_ptr(), peer.as_ptr()) };
    // aws-lc itself reports a product of zero; check again, because security depends on it.
    (is_some == 1 && !bool::from(product.ct_eq(&[0; 32]))).then_some(product)
}

impl Kem for Dhkem {
    type PublicKey = Public;
    type PrivateKey = Private;
    type EncappedKey = Encapsulated;
    type NSecret = <Reference as Kem>::NSecret;
    const KEM_ID: u16 = Reference::KEM_ID;

    fn sk_to_pk(private: &Private) -> Public {
        Public::from_bytes(&private.public).expect("32 bytes")
    }

    fn derive_keypair(ikm: &[u8]) -> (Private, Public) {
        // `Reference::derive_keypair` would also compute the public half, which takes longer there.
        let scalar = Zeroizing::new(HkdfSha256::derive_x25519_sk_eph_bytes(&SUITE, ikm));
        let private = Private::from_bytes(&*scalar).expect("32 bytes");
        let public = Self::sk_to_pk(&private);
        (private, public)
    }

    fn decap(
        recipient: &Private,
        sender: Option<&Public>,
        encapsulated: &Encapsulated,
    ) -> Result<SharedSecret<Self>, HpkeError> {
        let encapsulated = encapsulated.to_bytes().into();
        if let Some((known, shared)) = &recipient.known
            && *known == encapsulated
            && sender.is_none()
        {
            let mut secret = SharedSecret::default();
            secret.0.copy_from_slice(&**shared);
            return Ok(secret);
        }
        match sender {
            None => shared_secret(&recipient.scalar, &encapsulated, &encapsulated, &recipient.public)
                .ok_or(HpkeError::DecapError),
            // keymesh uses only base mode; signatures authenticate the sender.
            Some(_) => Err(HpkeError::DecapError),
        }
    }

    fn encap_with_rng(
        recipient: &Public,
        sender: Option<(&Private, &Public)>,
        rng: &mut impl CryptoRng,
    ) -> Result<(SharedSecret<Self>, Encapsulated), HpkeError> {
        if sender.is_some() {
            return Err(HpkeError::EncapError);
        }
        let (ephemeral, _) = Self::gen_keypair_with_rng(rng);
        let recipient = recipient.to_bytes().into();
        let shared =
            shared_secret(&ephemeral.scalar, &recipient, &ephemeral.public, &recipient).ok_or(HpkeError::EncapError)?;
        Ok((shared, Encapsulated::from_bytes(&ephemeral.public)?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    proptest! {
        /// Each implementation opens the other's output, and both produce the same bytes from the same randomness.
        #[test]
        fn results_are_identical_to_those_of_the_hpke_crate(ikm: [u8; 32], seed: u64) {
            let (ours, our_public) = Dhkem::derive_keypair(&ikm);
            let (theirs, their_public) = Reference::derive_keypair(&ikm);
            prop_assert_eq!(our_public.to_bytes(), their_public.to_bytes());
            prop_assert_eq!(ours.to_bytes(), theirs.to_bytes());
            let mut rng = ChaCha20Rng::seed_from_u64(seed);
            let (our_secret, our_key) = Dhkem::encap_with_rng(&our_public, None, &mut rng).expect("a good key");
            let mut rng = ChaCha20Rng::seed_from_u64(seed);
            let (their_secret, their_key) = Reference::encap_with_rng(&our_public, None, &mut rng).expect("a good key");
            prop_assert_eq!(our_secret.0, their_secret.0);
            prop_assert_eq!(our_key.to_bytes(), their_key.to_bytes());
            let opened = Dhkem::decap(&ours, None, &their_key).expect("a good key");
            prop_assert_eq!(opened.0, their_secret.0);
        }

        /// Unclamped scalars, points on the twist and non-canonical points give the same results as in the `hpke`
        /// crate.
        #[test]
        fn unusual_scalars_and_points_give_the_same_secret(scalar: [u8; 32], point: [u8; 32]) {
            let ours = Private::from_bytes(&scalar).expect("32 bytes");
            let theirs = <Reference as Kem>::PrivateKey::from_bytes(&scalar).expect("32 bytes");
            let point = Encapsulated::from_bytes(&point).expect("32 bytes");
            let (our, their) = (Dhkem::decap(&ours, None, &point), Reference::decap(&theirs, None, &point));
            prop_assert_eq!(our.ok().map(|s| s.0), their.ok().map(|s| s.0));
        }
    }

    /// RFC 7748, sections 5.2 and 6.1.
    #[test]
    fn products_match_the_rfc() {
        let bytes = |hex: &str| -> [u8; 32] {
            data_encoding::HEXLOWER.decode(hex.as_bytes()).expect("hex").try_into().expect("32 bytes")
        };
        let alice = "77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a";
        let public = "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a";
        assert_eq!(public_half(&bytes(alice)), bytes(public));
        for [scalar, point, expected] in [
            [
                "a546e36bf0527c9d3b16154b82465edd62144c0ac1fc5a18506a2244ba449ac4",
                "e6db6867583030db3594c1a424b15f7c726624ec26b3353b10a903a6d0ab1c4c",
                "c3da55379de9c6908e94ea4df28d084f32eccf03491c71f754b4075577a28552",
            ],
            [
                "4b66e9d4d1b4673c5ad22691957d6af5c11b6421e0ea01d42ca4169e7918ba0d",
                "e5210f12786811d3f4b7959d0538ae2c31dbe7106fc03c3efc4cd549c715a493",
                "95cbde9476e8907d7aade45cb4b873f88b595a68799fa152e6f8f7647aac7957",
            ],
            [
                alice,
                "de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f",
                "4a5d9d5ba4ce2de1728e3bf480350f25e07e21c947d19e3376f09b3c1e161742",
            ],
        ] {
            assert_eq!(product(&bytes(scalar), &bytes(point)).as_deref(), Some(&bytes(expected)));
        }
    }

    #[test]
    fn authenticated_modes_are_rejected() {
        let (ours, public) = Dhkem::derive_keypair(&[7; 32]);
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        assert!(Dhkem::encap_with_rng(&public, Some((&ours, &public)), &mut rng).is_err());
        let (_, key) = Dhkem::encap_with_rng(&public, None, &mut rng).expect("a good key");
        assert!(Dhkem::decap(&ours, Some(&public), &key).is_err());
    }
}
